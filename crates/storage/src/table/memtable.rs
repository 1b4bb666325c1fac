//! [`Memtable`]: changes in memory that are not yet in the table's files.
//!
//! Always: a key keeps every version it had in this memtable, by the moment it came, so that a view of an earlier moment finds
//! what was there then; versions are only added, so that reading piece by piece is as good as reading at once.
//! Knows no file.

use std::collections::VecDeque;
use std::ops::{Bound, RangeBounds};
use std::sync::{RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::{Bytes, BytesMut};
use foldhash::fast::RandomState;
use indexmap::IndexMap;

use super::Cell;
use super::crit_bit::CritBitTree;

/// Cells taken from a memtable at once while scanning.
const CHUNK_CELLS: usize = 256;
/// Memory of a version beside key and value, roughly, in bytes.
const VERSION_BYTES: usize = 128;

/// Small keys and values share buffers of this size. So they are written and freed in order, and not all over the heap.
const ARENA_BYTES: usize = 32 << 10;
/// New keys are added to the tree when a scan needs them, or when there are this many. The tree then stays in the processor's cache from key to key.
const UNORDERED_KEYS_MAX: usize = 2048;

const LOCK: &str = "no code panics while it holds a memtable";
const SAME_KEYS: &str = "the map has every key of the tree";

/// A key that a cursor shares with its memtable.
pub(super) type MemtableKey = Bytes;

/// Changes of cells since some moment. `None` is a delete.
#[derive(Default)]
pub(super) struct Memtable(RwLock<Changes>);

#[derive(Default)]
struct Changes {
    /// In the order in which they were first written.
    keys: IndexMap<MemtableKey, Versions, RandomState>,
    /// The order of the first `order.len()` keys by their bytes, for scans and the flush.
    order: CritBitTree,
    arena: Arena,
    bytes: usize,
}

/// The unused end of the current buffer. A buffer is freed with the last of its parts.
#[derive(Default)]
struct Arena(BytesMut);

impl Arena {
    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > ARENA_BYTES / 8 {
            return Bytes::copy_from_slice(bytes);
        }
        if bytes.len() > self.0.capacity() {
            self.0 = BytesMut::with_capacity(ARENA_BYTES);
        }
        self.0.extend_from_slice(bytes);
        self.0.split().freeze()
    }
}

impl Changes {
    fn unordered_keys(&self) -> usize {
        self.keys.len() - self.order.len()
    }

    fn order_keys(&mut self) {
        let key_of = |number| &self.keys.get_index(number).expect(SAME_KEYS).0[..];
        (self.order.len()..self.keys.len()).for_each(|number| self.order.push(key_of(number), key_of));
    }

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
        Memtable(RwLock::new(Changes { keys, order: CritBitTree::with_capacity(capacity), ..Changes::default() }))
    }

    /// What this memtable says of a key at a moment: a cell, its absence, or nothing.
    pub(super) fn get(&self, key: &[u8], moment: u64) -> Option<Option<Cell>> {
        self.0.read().expect(LOCK).keys.get(key)?.at(moment).cloned()
    }

    /// Adds a copy of a version. Moments never go back.
    pub(super) fn put(&self, key: &[u8], moment: u64, cell: Option<&Cell>) {
        let mut changes = self.0.write().expect(LOCK);
        let Changes { keys, arena, bytes, .. } = &mut *changes;
        *bytes += VERSION_BYTES + key.len() + cell.map_or(0, |cell| cell.value.len());
        let version = Version { moment, cell: cell.map(|cell| Cell { revision: cell.revision, value: arena.copy(&cell.value) }) };
        match keys.get_mut(key) {
            Some(versions) => {
                let old = std::mem::replace(&mut versions.newest, version);
                // Within one moment only the last counts.
                if old.moment < moment {
                    versions.older.push(old);
                }
            }
            None => _ = keys.insert(arena.copy(key), Versions { newest: version, older: Vec::new() }),
        }
        if changes.unordered_keys() >= UNORDERED_KEYS_MAX {
            changes.order_keys();
        }
    }

    /// The changes, with all keys in the tree.
    fn ordered(&self) -> RwLockReadGuard<'_, Changes> {
        let ordered = Some(self.0.read().expect(LOCK)).filter(|changes| changes.unordered_keys() == 0);
        ordered.unwrap_or_else(|| {
            let mut changes = self.0.write().expect(LOCK);
            changes.order_keys();
            RwLockWriteGuard::downgrade(changes)
        })
    }

    /// Memory held, roughly.
    pub(super) fn bytes(&self) -> usize {
        self.0.read().expect(LOCK).bytes
    }

    /// Goes through what this memtable says of the keys between two bounds at a moment.
    pub(super) fn cursor<'a>(&'a self, start: Bound<&[u8]>, end: Bound<&'a [u8]>, moment: u64) -> Cursor<'a> {
        Cursor { memtable: self, moment, from: Some(start.map(MemtableKey::copy_from_slice)), end, chunk: VecDeque::new() }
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
            let changes = self.memtable.ordered();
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
        memtable.put(&key, 2, cell("two").as_ref());
        memtable.put(&key, 4, cell("lost").as_ref());
        memtable.put(&key, 4, cell("four").as_ref());
        memtable.put(&key, 6, None);
        memtable.put(&key, 8, cell("eight").as_ref());
        for (moment, want) in [(1, None), (2, Some(cell("two"))), (3, Some(cell("two"))), (5, Some(cell("four"))), (7, Some(None))] {
            assert_eq!(memtable.get(b"k", moment), want, "{moment}");
        }
        assert_eq!(memtable.get(b"k", u64::MAX), Some(cell("eight")));
        assert_eq!(memtable.get(b"other", 9), None);
    }

    #[test]
    fn a_scan_finds_keys_that_are_not_in_the_tree_yet() {
        let (memtable, mut model) = (Memtable::default(), std::collections::BTreeMap::new());
        for count in [1, 2, UNORDERED_KEYS_MAX - 1, UNORDERED_KEYS_MAX + 1] {
            for number in model.len()..model.len() + count {
                let key = Bytes::copy_from_slice(&number.to_le_bytes());
                // From empty to too large for the arena.
                let cell = Some(Cell { revision: Revision(1), value: vec![key[0]; number * 7 % 5000].into() });
                memtable.put(&key, 1, cell.as_ref());
                model.insert(key, cell);
            }
            assert!(memtable.0.read().unwrap().unordered_keys() < UNORDERED_KEYS_MAX);
            let mut cursor = memtable.cursor(Bound::Unbounded, Bound::Unbounded, 1);
            assert!(std::iter::from_fn(|| cursor.next()).eq(model.clone()), "after {count} more keys");
        }
    }

    #[test]
    fn a_cursor_passes_chunks_and_keys_that_came_later() {
        let memtable = Memtable::default();
        let key = |number: u32| MemtableKey::from(format!("{number:05}").into_bytes());
        for number in 0..1000 {
            memtable.put(&key(number), u64::from(number % 3), cell("v").as_ref());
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
        (0..1000).for_each(|number| nothing_yet.put(&key(number), 5, cell("v").as_ref()));
        assert!(nothing_yet.cursor(Bound::Unbounded, Bound::Unbounded, 4).next().is_none());
    }
}
