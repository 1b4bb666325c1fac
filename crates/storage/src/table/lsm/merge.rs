//! [`merge`]: reads memtables and runs as one sorted sequence. Scans and compactions both use it.
//!
//! Always: each key is visited once, with what the newest source says of it.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use types::Revision;

use super::FileError;
use super::run::{Run, RunCursor};
use crate::table::Cell;
use crate::table::memtable::{Cursor as MemtableCursor, MemtableKey};

/// Visits the keys between two bounds until `visit` breaks, and returns what it broke with. A deleted key comes with `None`.
///
/// `memtables` begin at `start`. They and `runs` are ordered newest first, and every memtable is newer than every run.
pub(super) fn merge<'a, B>(
    memtables: impl IntoIterator<Item = MemtableCursor<'a>>,
    runs: &'a [Arc<Run>],
    (start, end): (Bound<&[u8]>, Bound<&[u8]>),
    mut visit: impl FnMut(&[u8], Option<(Revision, &[u8])>) -> ControlFlow<B>,
) -> Result<Option<B>, FileError> {
    let mut sources: Vec<_> = memtables.into_iter().filter_map(|mut rest| Some(Source::Memtable { change: rest.next()?, rest })).collect();
    for run in runs {
        sources.extend(run.cursor(start)?.map(Source::Run));
    }
    let mut heads: BinaryHeap<_> = sources.iter_mut().enumerate().map(|(age, source)| Head { source, age }).collect();
    let mut visited: Option<Vec<u8>> = None;
    while let Some(mut head) = heads.peek_mut() {
        let key = head.source.key();
        let is_past_end = match end {
            Bound::Included(end) => key > end,
            Bound::Excluded(end) => key >= end,
            Bound::Unbounded => false,
        };
        if is_past_end {
            break;
        }
        if visited.as_deref() != Some(key) {
            if let ControlFlow::Break(result) = visit(key, head.source.cell()) {
                return Ok(Some(result));
            }
            key.clone_into(visited.get_or_insert_default());
        }
        if !head.source.advance()? {
            PeekMut::pop(head);
        }
    }
    Ok(None)
}

/// A memtable or a run, at one of its keys.
enum Source<'a> {
    Memtable { change: (MemtableKey, Option<Cell>), rest: MemtableCursor<'a> },
    Run(RunCursor<'a>),
}

impl Source<'_> {
    fn key(&self) -> &[u8] {
        match self {
            Source::Memtable { change: (key, _), .. } => key,
            Source::Run(cursor) => cursor.key(),
        }
    }

    fn cell(&self) -> Option<(Revision, &[u8])> {
        match self {
            Source::Memtable { change: (_, cell), .. } => cell.as_ref().map(|cell| (cell.revision, &cell.value[..])),
            Source::Run(cursor) => cursor.cell(),
        }
    }

    /// Moves to the next key. `false`: there is none.
    fn advance(&mut self) -> Result<bool, FileError> {
        match self {
            Source::Memtable { change, rest } => Ok(rest.next().map(|next| *change = next).is_some()),
            Source::Run(cursor) => cursor.advance(),
        }
    }
}

/// A source in the heap. The greatest has the smallest key, and is the newest of those that have it.
struct Head<'a, 'b> {
    source: &'a mut Source<'b>,
    age: usize,
}

impl Ord for Head<'_, '_> {
    fn cmp(&self, other: &Self) -> Ordering {
        (other.source.key(), other.age).cmp(&(self.source.key(), self.age))
    }
}

impl PartialOrd for Head<'_, '_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head<'_, '_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Head<'_, '_> {}
