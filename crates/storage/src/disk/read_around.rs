//! [`ReadAround`]: decides what to load when a small read misses the page cache.
//!
//! Always: at most about the file's length is loaded in one [`PERIOD`]. More would mean that the cache is too small for the file, and drops what is loaded.
//! Knows no files.

use std::ops::Range;
use std::time::{Duration, Instant};

/// What one miss loads, in bytes. Linux loads as much by default for a mapped file.
pub(super) const READ_AROUND_BYTES: u64 = 128 << 10;
const PERIOD: Duration = Duration::from_secs(60);

/// What was loaded of one file in the current period.
#[derive(Default)]
pub(super) struct ReadAround {
    period_end: Option<Instant>,
    loaded_bytes: u64,
}

impl ReadAround {
    /// The range to load for a miss at `offset`, if any.
    pub(super) fn after_miss(&mut self, offset: u64, file_bytes: u64, now: Instant) -> Option<Range<u64>> {
        if self.period_end.is_none_or(|end| now >= end) {
            *self = ReadAround { period_end: Some(now + PERIOD), loaded_bytes: 0 };
        }
        if self.loaded_bytes >= file_bytes {
            return None;
        }
        self.loaded_bytes += READ_AROUND_BYTES;
        let start = offset - offset % READ_AROUND_BYTES;
        Some(start..start + READ_AROUND_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_does_not_stay_cached_is_loaded_once_in_a_period() {
        let (mut around, start) = (ReadAround::default(), Instant::now());
        for (seconds, loads) in [(0, true), (1, true), (2, false), (59, false), (60, true)] {
            let range = around.after_miss(130 << 10, 200 << 10, start + Duration::from_secs(seconds));
            assert_eq!(range, loads.then_some(128 << 10..256 << 10), "{seconds}");
        }
    }
}
