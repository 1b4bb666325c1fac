//! [`View`]: the table at one moment, and [`Applying`], which makes the next moment.
//!
//! Always: a key is looked for in the active memtable, the frozen one, and the runs from the newest to the oldest. The first that knows it decides.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;
use types::{Index, Revision};

use super::cache::CellCache;
use super::filter::KeyHash;
use super::merge::merge;
use super::run::Run;
use crate::table::memtable::Memtable;
use crate::table::revision_cache::RevisionCache;
use crate::table::write_filter::WriteFilter;
use crate::table::{Applied, ApplyError, Cell, Cells, ReadError, TableView, Visitor, is_empty_range};

/// A flush of so many bytes, or of this fraction of the table, is a sign of write pressure.
const PRESSURE_BYTES: u64 = 20 << 20;
const PRESSURE_SHARE: u64 = 4;

/// The places that hold the cells of one moment.
#[derive(Clone)]
pub(super) struct View {
    pub(super) applied: Applied,
    /// Counts applies. Later changes in the memtables are not seen.
    pub(super) moment: u64,
    /// Receives applies.
    pub(super) active: Arc<Memtable>,
    /// Is being flushed.
    pub(super) frozen: Option<Arc<Memtable>>,
    /// The size of the largest recent flush. Each later flush takes an eighth off it.
    pub(super) flush_peak_bytes: usize,
    /// Newest first.
    pub(super) runs: Arc<[Arc<Run>]>,
    pub(super) cache: Arc<CellCache>,
    pub(super) write_filter: Arc<WriteFilter>,
}

impl TableView for View {
    fn applied(&self) -> Result<Applied, ReadError> {
        Ok(self.applied.clone())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Cell>, ReadError> {
        if let Some(cell) = self.active.get(key, self.moment).or_else(|| self.frozen.as_ref()?.get(key, self.moment)) {
            return Ok(cell);
        }
        let hash = KeyHash::of(key);
        self.runs.iter().for_each(|run| run.prefetch_filter(hash));
        for run in self.runs.iter().filter(|run| run.may_contain(hash)) {
            if let Some(cell) = self.cache.find(run.info.number, key, hash) {
                return Ok(Some(cell));
            }
            if let Some(cell) = run.get(key)? {
                cell.iter().for_each(|cell| self.cache.keep(run.info.number, key, hash, cell));
                return Ok(cell);
            }
        }
        Ok(None)
    }

    fn index(&self) -> Result<Option<Index>, ReadError> {
        Ok(self.applied.position.map(|position| position.index))
    }

    fn is_same_as_at(&self, key: &[u8], then: Index) -> bool {
        self.applied.position.is_some_and(|position| self.write_filter.is_unwritten_since(key, then.min(position.index)))
    }

    fn is_under_write_pressure(&self) -> bool {
        self.flush_peak_bytes as u64 >= PRESSURE_BYTES.min(self.applied.bytes / PRESSURE_SHARE)
    }

    fn visit(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: &mut Visitor<'_>) -> Result<(), ReadError> {
        if is_empty_range(start, end) {
            return Ok(());
        }
        let memtables = std::iter::once(&self.active).chain(&self.frozen).map(|memtable| memtable.cursor(start, end, self.moment));
        merge(memtables, &self.runs, (start, end), |key, cell| match cell {
            Some((revision, value)) => visit(key, revision, value),
            None => ControlFlow::Continue(()),
        })?;
        Ok(())
    }
}

/// Changes the active memtable, at a moment that no reader sees yet.
pub(super) struct Applying<'a> {
    pub(super) view: &'a View,
    pub(super) known: &'a mut RevisionCache,
}

impl Cells for Applying<'_> {
    fn revision(&mut self, key: &[u8]) -> Result<Revision, ApplyError> {
        if let Some(revision) = self.known.find(key) {
            return Ok(revision);
        }
        let revision = self.view.get(key)?.map_or(Revision::ABSENT, |cell| cell.revision);
        self.known.learn(key, revision);
        Ok(revision)
    }

    fn visit(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: &mut Visitor<'_>) -> Result<(), ReadError> {
        self.view.visit(start, end, visit)
    }

    fn put(&mut self, key: &Bytes, cell: &Cell, old: &mut dyn FnMut(Revision, &[u8])) -> Result<(), ApplyError> {
        if let Some(cell) = self.view.get(key)? {
            old(cell.revision, &cell.value);
        }
        self.known.change(key, cell.revision);
        self.view.active.put(key, self.view.moment, Some(cell));
        Ok(())
    }

    fn delete(&mut self, key: &Bytes, old: &mut dyn FnMut(Revision, &[u8])) -> Result<(), ApplyError> {
        if let Some(cell) = self.view.get(key)? {
            old(cell.revision, &cell.value);
            self.known.change(key, Revision::ABSENT);
            self.view.active.put(key, self.view.moment, None);
        }
        Ok(())
    }
}
