//! [`IoThrottle`]: how fast files at rest are read again, to find what has rotted before it is needed.
//!
//! Always: whoever reads tells the pace of each piece, and ends when it says so. Knows no files.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Rests are taken after so many bytes.
const REST_BYTES: u64 = 256 << 10;

/// The scrub was told to end before it was done: nothing is known.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("stopped")]
pub struct Stopped;

/// Bounds the rate of a scrub, counts what it has read, and ends it when it is told to.
pub struct IoThrottle {
    bytes_per_second: Option<u64>,
    is_stopped: Box<dyn Fn() -> bool + Send + Sync>,
    bytes: AtomicU64,
    since_rest: Mutex<u64>,
}

impl IoThrottle {
    /// At most `bytes_per_second` (`None`: as fast as it goes), until `is_stopped` says so. It sleeps on the thread that reads.
    pub fn new(bytes_per_second: Option<u64>, is_stopped: impl Fn() -> bool + Send + Sync + 'static) -> IoThrottle {
        IoThrottle { bytes_per_second, is_stopped: Box::new(is_stopped), bytes: AtomicU64::new(0), since_rest: Mutex::new(0) }
    }

    /// Without bound or end.
    pub fn unbounded() -> IoThrottle {
        IoThrottle::new(None, || false)
    }

    /// How many bytes were read so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts bytes that were read, and sleeps if they came too fast.
    pub(crate) fn pass(&self, bytes: u64) -> Result<(), Stopped> {
        if (self.is_stopped)() {
            return Err(Stopped);
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let Some(rate) = self.bytes_per_second else { return Ok(()) };
        let read = {
            let mut since_rest = self.since_rest.lock().expect("no code panics while it counts");
            *since_rest += bytes;
            if *since_rest < REST_BYTES {
                return Ok(());
            }
            std::mem::take(&mut *since_rest)
        };
        std::thread::sleep(Duration::from_secs_f64(read as f64 / rate.max(1) as f64));
        Ok(())
    }
}
