//! [`Memtable`]: changes in memory that are not yet in the table's files.
//!
//! Always: a key keeps every version it had in this memtable, by the moment it came, so that a view of an earlier moment finds
//! what was there then; versions are only added, so that reading piece by piece is as good as reading at once.
//! Knows no file.

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, RwLock};

use foldhash::fast::RandomState;
use indexmap::IndexMap;

use super::Cell;
use super::crit_bit::CritBitTree;

/// Cells taken from a memtable at once while scanning.
const CHUNK_CELLS: usize = 256;
/// Memory of a version beside key and value, roughly, in bytes.
const VERSION_BYTES: usize = 128;

const LOCK: &str = "no code panics while it holds a memtable";
const SAME_KEYS: &str = "map and tree have the same keys";

/// A key that a cursor shares with its memtable.
pub(super) type MemtableKey = Arc<[u8]>;

/// Changes of cells since some moment. `None` is a delete.
#[derive(Default)]
pub(super) struct Memtable(RwLock<Changes>);

#[derive(Default)]
struct Changes {
    /// In the order in which they were first written.
    keys: IndexMap<MemtableKey, Versions, RandomState>,
    /// The order of the same keys by their bytes, for scans and the flush.
    order: CritBitTree,
    bytes: usize,
}

impl Changes {
    fn iter_from(&self, start: Bound<&[u8]>) -> impl Iterator<Item = (&MemtableKey, &Versions)> {
        let entries = self.keys.as_slice();
        let entry = |number| entries.get_index(number).expect(SAME_KEYS);
        self.order.iter_from(start, move |number| &entry(number).0[..]).map(entry)
    }
}

struct Versions {
    newest: Version,
    /// Oldest first.
    older: Vec<Version>,
}

struct Version {
    moment: u64,
    cell: Option<Cell>,
}

impl Versions {
    fn at(&self, moment: u64) -> Option<&Option<Cell>> {
        let versions = std::iter::once(&self.newest).chain(self.older.iter().rev());
        versions.into_iter().find(|version| version.moment <= moment).map(|version| &version.cell)
    }
}

impl Memtable {
    /// An empty memtable with room for a quarter more keys than this one has, so that no apply waits for its map to grow.
    pub(super) fn successor(&self) -> Memtable {
        let capacity = self.0.read().expect(LOCK).keys.len() * 5 / 4;
        let keys = IndexMap::with_capacity_and_hasher(capacity, RandomState::default());
        Memtable(RwLock::new(Changes { keys, order: CritBitTree::with_capacity(capacity), bytes: 0 }))
    }

    /// What this memtable says of a key at a moment: a cell, its absence, or nothing.
    pub(super) fn get(&self, key: &[u8], moment: u64) -> Option<Option<Cell>> {
        self.0.read().expect(LOCK).keys.get(key)?.at(moment).cloned()
    }

    /// Adds a version. Moments never go back.
    pub(super) fn put(&self, key: &[u8], moment: u64, cell: Option<Cell>) {
        let Changes { keys, order, bytes } = &mut *self.0.write().expect(LOCK);
        *bytes += VERSION_BYTES + key.len() + cell.as_ref().map_or(0, |cell| cell.value.len());
        let version = Version { moment, cell };
        match keys.get_mut(key) {
            Some(versions) => {
                let old = std::mem::replace(&mut versions.newest, version);
                // Within one moment only the last counts.
                if old.moment < moment {
                    versions.older.push(old);
                }
            }
            None => {
                order.push(key, |number| keys.get_index(number).expect(SAME_KEYS).0);
                keys.insert(key.into(), Versions { newest: version, older: Vec::new() });
            }
        }
    }

    /// Memory held, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.0.read().expect(LOCK).bytes
    }

    /// Lends the newest version of each key, in order, until `visit` fails.
    pub(super) fn newest<E>(&self, mut visit: impl FnMut(&[u8], &Option<Cell>) -> Result<(), E>) -> Result<(), E> {
        let changes = self.0.read().expect(LOCK);
        changes.iter_from(Bound::Unbounded).try_for_each(|(key, versions)| visit(key, &versions.newest.cell))
    }

    /// Goes through what this memtable says of the keys between two bounds at a moment.
    pub(super) fn cursor<'a>(&'a self, start: Bound<&[u8]>, end: Bound<&'a [u8]>, moment: u64) -> Cursor<'a> {
        Cursor { memtable: self, moment, from: Some(start.map(MemtableKey::from)), end, chunk: VecDeque::new() }
    }
}

/// A place in a memtable. Holds no lock between calls.
pub(super) struct Cursor<'a> {
    memtable: &'a Memtable,
    moment: u64,
    /// Where to go on when the chunk is used up; `None` at the end.
    from: Option<Bound<MemtableKey>>,
    end: Bound<&'a [u8]>,
    chunk: VecDeque<(MemtableKey, Option<Cell>)>,
}

impl Cursor<'_> {
    /// The next key, without moving on.
    pub(super) fn peek(&mut self) -> Option<&(MemtableKey, Option<Cell>)> {
        while self.chunk.is_empty() {
            let from = self.from.take()?;
            let changes = self.memtable.0.read().expect(LOCK);
            let following = changes.iter_from(from.as_ref().map(|key| &key[..]));
            let within = following.take_while(|(key, _)| RangeBounds::<[u8]>::contains(&(Bound::Unbounded, self.end), &key[..]));
            for (seen, (key, versions)) in (1..=CHUNK_CELLS).zip(within) {
                if let Some(cell) = versions.at(self.moment) {
                    self.chunk.push_back((key.clone(), cell.clone()));
                }
                if seen == CHUNK_CELLS {
                    self.from = Some(Bound::Excluded(key.clone()));
                }
            }
        }
        self.chunk.front()
    }

    /// Moves on.
    pub(super) fn next(&mut self) -> Option<(MemtableKey, Option<Cell>)> {
        self.peek()?;
        self.chunk.pop_front()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::Revision;

    use super::*;

    fn cell(value: &'static str) -> Option<Cell> {
        Some(Cell { revision: Revision(1), value: Bytes::from_static(value.as_bytes()) })
    }

    #[test]
    fn each_moment_sees_its_own_version() {
        let memtable = Memtable::default();
        let key = Bytes::from_static(b"k");
        memtable.put(&key, 2, cell("two"));
        memtable.put(&key, 4, cell("lost"));
        memtable.put(&key, 4, cell("four"));
        memtable.put(&key, 6, None);
        memtable.put(&key, 8, cell("eight"));
        for (moment, want) in [(1, None), (2, Some(cell("two"))), (3, Some(cell("two"))), (5, Some(cell("four"))), (7, Some(None))] {
            assert_eq!(memtable.get(b"k", moment), want, "{moment}");
        }
        assert_eq!(memtable.get(b"k", u64::MAX), Some(cell("eight")));
        assert_eq!(memtable.get(b"other", 9), None);
    }

    #[test]
    fn a_cursor_passes_chunks_and_keys_that_came_later() {
        let memtable = Memtable::default();
        let key = |number: u32| MemtableKey::from(format!("{number:05}").as_bytes());
        for number in 0..1000 {
            memtable.put(&key(number), u64::from(number % 3), cell("v"));
        }
        let keys = |start: Bound<&[u8]>, end, moment| {
            let mut cursor = memtable.cursor(start, end, moment);
            std::iter::from_fn(|| cursor.next()).map(|(key, _)| key).collect::<Vec<_>>()
        };
        let all: Vec<_> = (0..1000).map(key).collect();
        assert_eq!(keys(Bound::Unbounded, Bound::Unbounded, 2), all);
        assert_eq!(keys(Bound::Unbounded, Bound::Unbounded, 0), all.iter().step_by(3).cloned().collect::<Vec<_>>());
        assert_eq!(keys(Bound::Excluded(b"00100"), Bound::Included(b"00700"), 2), all[101..=700]);
        assert!(keys(Bound::Included(b"00700"), Bound::Excluded(b"00100"), 2).is_empty());
        let nothing_yet = Memtable::default();
        (0..1000).for_each(|number| nothing_yet.put(&key(number), 5, cell("v")));
        assert!(nothing_yet.cursor(Bound::Unbounded, Bound::Unbounded, 4).next().is_none());
    }
}
