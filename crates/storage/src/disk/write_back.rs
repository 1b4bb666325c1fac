//! [`WriteBack`]: syncs a large file in steps while it is written. The log shares the disk, and its syncs wait for whatever is being written.
//!
//! Always: background work takes small steps and rests after each, so it is spread out and slows many writes a little, not a few by much (ADR 57).
//! Knows no format. The writer makes the end of the file durable itself.

use std::io;
use std::time::{Duration, Instant};

use super::DiskFile;

const STEP_BYTES: usize = 1 << 20;
const SMALL_STEP_BYTES: usize = 256 << 10;
/// After a step of this length the next one is not small: on a disk with slow syncs, small steps would not keep up with the writes.
const SLOW_STEP: Duration = Duration::from_millis(25);
/// The longest rest.
const REST_MAX: Duration = Duration::from_millis(10);

/// How urgent a file is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Requests wait for it, or it must keep up with many writes.
    Foreground,
    /// It has time: usually a flush, a merge, the node's own snapshot.
    Background,
}

/// The current step of one file.
pub(crate) struct WriteBack {
    priority: Priority,
    bytes_left: usize,
    began: Instant,
}

impl WriteBack {
    pub(crate) fn new(priority: Priority) -> WriteBack {
        let bytes_left = if priority == Priority::Background { SMALL_STEP_BYTES } else { STEP_BYTES };
        WriteBack { priority, bytes_left, began: Instant::now() }
    }

    /// Makes the rest of the file foreground work.
    pub(crate) fn hurry(&mut self) {
        self.priority = Priority::Foreground;
    }

    /// Counts bytes that were written to `file`, and syncs it if they complete a step. Returns whether it did.
    pub(crate) fn advance(&mut self, file: &dyn DiskFile, bytes: usize) -> io::Result<bool> {
        self.bytes_left = self.bytes_left.saturating_sub(bytes);
        if self.bytes_left > 0 {
            return Ok(false);
        }
        file.sync_data()?;
        let took = self.began.elapsed();
        // A simulated disk does not rest, so its steps do not depend on the time.
        let has_rested = self.priority == Priority::Background && file.rest(rest_after(took));
        self.bytes_left = if has_rested && took < SLOW_STEP { SMALL_STEP_BYTES } else { STEP_BYTES };
        self.began = Instant::now();
        Ok(true)
    }
}

/// How long background work rests after a step that took this long: it then uses a third of the time.
pub(super) fn rest_after(step: Duration) -> Duration {
    (2 * step).min(REST_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{Disk, FsDisk, OpenMode};

    #[test]
    fn background_steps_are_small_unless_the_last_one_was_slow() {
        let folder = tempfile::tempdir().unwrap();
        let file = FsDisk.open(&folder.path().join("large"), OpenMode::Create).unwrap();
        // A step that began in the future has taken no time.
        let (fast, slow) = (Instant::now() + Duration::from_secs(3600), Instant::now().checked_sub(SLOW_STEP).unwrap());
        for (priority, wanted_kib) in [(Priority::Background, [256, 256, 1024, 256]), (Priority::Foreground, [1024; 4])] {
            let mut write_back = WriteBack::new(priority);
            let steps_kib = [fast, slow, fast, fast].map(|began| {
                write_back.began = began;
                (1..=2048).find(|_| write_back.advance(&*file, 1024).unwrap()).unwrap()
            });
            assert_eq!(steps_kib, wanted_kib, "{priority:?}");
        }
    }
}
