//! [`SpaceGuard`]: stops a large file that can wait before it fills the disk. On a full disk the next append to the log would end the node.
//!
//! A merge and a snapshot each begin only if they fit, but the other one, the log or another program can take that space meanwhile.
//! Knows no format.

use std::io;
use std::path::Path;

use super::Disk;

/// Free bytes that a merge or a snapshot leaves to the log and to flushes.
pub const GUARDED_BYTES: u64 = 24 << 20;
/// Bytes that are written between two checks.
const CHECK_INTERVAL_BYTES: usize = 1 << 20;

/// Watches the free space while one file is written.
pub(crate) struct SpaceGuard<'a> {
    disk: &'a dyn Disk,
    folder: &'a Path,
    unchecked_bytes: usize,
}

impl<'a> SpaceGuard<'a> {
    pub(crate) fn new(disk: &'a dyn Disk, folder: &'a Path) -> SpaceGuard<'a> {
        SpaceGuard { disk, folder, unchecked_bytes: 0 }
    }

    /// Counts bytes that are about to be written. Fails with [`io::ErrorKind::StorageFull`] if less than [`GUARDED_BYTES`] are free.
    pub(crate) fn admit(&mut self, bytes: usize) -> io::Result<()> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < CHECK_INTERVAL_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        match self.disk.free_bytes(self.folder) {
            Ok(free) if free < GUARDED_BYTES => {
                Err(io::Error::new(io::ErrorKind::StorageFull, format!("only {} MiB of the disk are free", free >> 20)))
            }
            // If the disk has failed, the write reports it.
            Ok(_) | Err(_) => Ok(()),
        }
    }
}
