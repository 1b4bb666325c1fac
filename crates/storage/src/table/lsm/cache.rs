//! [`CellCache`]: cells that were read from runs a moment ago. A write reads its records several times, and some secrets are read all the time.
//!
//! Always: it says of a run only what that run holds. Runs never change, so nothing in it gets out of date. At most [`SLOTS`] cells of at most
//! [`CELL_BYTES_MAX`] bytes.

use std::sync::{Mutex, MutexGuard};

use super::LOCK;
use super::filter::KeyHash;
use crate::table::Cell;

/// Each key has one slot, and replaces the key that was in it.
const SLOTS: usize = 2048;
/// Of key and value together.
const CELL_BYTES_MAX: usize = 2048;

/// Shared by all views of a table.
pub(super) struct CellCache(Box<[Mutex<Slot>]>);

#[derive(Default)]
struct Slot {
    run: u64,
    key: Vec<u8>,
    cell: Option<Cell>,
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
        slot.cell.as_ref().filter(|_| slot.run == run && slot.key == key).cloned()
    }

    pub(super) fn keep(&self, run: u64, key: &[u8], hash: KeyHash, cell: &Cell) {
        if key.len() + cell.value.len() <= CELL_BYTES_MAX {
            let mut slot = self.slot(hash);
            key.clone_into(&mut slot.key);
            (slot.run, slot.cell) = (run, Some(cell.clone()));
        }
    }
}
