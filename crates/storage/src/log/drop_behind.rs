//! [`DropBehind`]: takes the log out of the page cache as it is written. Only a restart, a scrub or a follower that lags reads older entries.
//!
//! The system then uses the same pages again and again. Otherwise the log would push the table out of the cache, and a purge would free all of its pages at
//! once (ADR 58).
//!
//! Always: it spares the newest [`STEPS_KEPT`] steps. The short end of a segment counts as one. No segment is kept open for this.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use crate::disk::DiskFile;

/// What is dropped at once, in bytes. The log's writer does it between two rounds.
const STEP_BYTES: u64 = 1 << 20;
const STEPS_KEPT: usize = 8;

/// The cached steps, oldest first: a file, and where in it the step ends.
#[derive(Default)]
pub(super) struct DropBehind(VecDeque<(Weak<dyn DiskFile>, u64)>);

impl DropBehind {
    /// Notes bytes that were appended to a segment.
    pub(super) fn note_written(&mut self, file: &Arc<dyn DiskFile>, written: Range<u64>) {
        let file = Arc::downgrade(file);
        for step in written.start / STEP_BYTES..written.end.div_ceil(STEP_BYTES) {
            let end = (step + 1) * STEP_BYTES;
            if !self.0.back().is_some_and(|(last_file, last_end)| last_file.ptr_eq(&file) && *last_end == end) {
                self.0.push_back((Weak::clone(&file), end));
            }
        }
    }

    /// Drops all but the newest steps. Call it after a sync.
    pub(super) fn drop_old(&mut self) {
        for (file, end) in self.0.drain(..self.0.len().saturating_sub(STEPS_KEPT)) {
            if let Some(file) = file.upgrade() {
                // From the start, because the cache may hold a file in pieces that are larger than a step.
                file.forget_cached(0..end);
            }
        }
    }
}
