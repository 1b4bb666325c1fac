//! [`CellCache`]: cells that were read from runs a moment ago. A write reads its records several times, and some secrets are read all the time.
//!
//! Always: it says of a run only what that run holds. Runs never change, so nothing in it gets out of date. At most [`SLOTS`] cells of at most
//! [`CELL_BYTES_MAX`] bytes.

use std::sync::{Mutex, MutexGuard};

use bytes::Bytes;
use types::Revision;

use super::LOCK;
use super::filter::KeyHash;
use crate::table::Cell;

/// Each key has one slot, and replaces the key that was in it.
const SLOTS: usize = 2048;
/// Of key and value together.
const CELL_BYTES_MAX: usize = 2048;

/// Shared by all views of a table.
pub(super) struct CellCache(Box<[Mutex<Slot>]>);

/// Keeps its buffer for the next cell: most cells are replaced before they are read again.
#[derive(Default)]
struct Slot {
    /// `None`: the slot is empty.
    head: Option<Head>,
    /// The key, and then the value.
    bytes: Vec<u8>,
}

/// Rules out nearly all other keys without a look at a slot's bytes.
#[derive(Clone, Copy)]
struct Head {
    run: u64,
    hash: KeyHash,
    key_bytes: usize,
    revision: Revision,
}

impl Default for CellCache {
    fn default() -> CellCache {
        CellCache((0..SLOTS).map(|_| Mutex::default()).collect())
    }
}

impl CellCache {
    fn slot(&self, hash: KeyHash) -> MutexGuard<'_, Slot> {
        self.0[hash.0 as usize % SLOTS].lock().expect(LOCK)
    }

    /// The cell of `key` in the run with this number, if it is kept.
    pub(super) fn find(&self, run: u64, key: &[u8], hash: KeyHash) -> Option<Cell> {
        let slot = self.slot(hash);
        let head = slot.head.filter(|head| head.run == run && head.hash == hash)?;
        let (kept, value) = slot.bytes.split_at(head.key_bytes);
        (kept == key).then(|| Cell { revision: head.revision, value: Bytes::copy_from_slice(value) })
    }

    pub(super) fn keep(&self, run: u64, key: &[u8], hash: KeyHash, cell: &Cell) {
        let bytes = key.len() + cell.value.len();
        if bytes <= CELL_BYTES_MAX {
            let mut slot = self.slot(hash);
            slot.head = Some(Head { run, hash, key_bytes: key.len(), revision: cell.revision });
            slot.bytes.clear();
            slot.bytes.reserve_exact(bytes);
            slot.bytes.extend_from_slice(key);
            slot.bytes.extend_from_slice(&cell.value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cell_is_found_only_by_its_run_and_its_whole_key() {
        let (cache, hash) = (CellCache::default(), KeyHash(7));
        let cell = Cell { revision: Revision(3), value: Bytes::from_static(b"cd") };
        cache.keep(1, b"ab", hash, &cell);
        assert_eq!(cache.find(1, b"ab", hash), Some(cell));
        for (run, key) in [(2, "ab"), (1, "a"), (1, "abc"), (1, "ax")] {
            assert_eq!(cache.find(run, key.as_bytes(), hash), None, "{key} in run {run}");
        }
    }
}
