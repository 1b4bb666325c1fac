//! [`Run`]: a file of sorted cells and tombstones that never changes once it is written.
//!
//! Always: no byte is used before its checksum was found right. A block's checksum covers its offset, and the manifest has the checksum of all the
//! rest, so a block or a file in the wrong place is damage too. Index and filter are in memory; blocks are cached by the operating system only.
//! Knows no other runs. Layout: `docs/storage-format.md`, "Table".

use std::cmp::Ordering;
use std::io;
use std::ops::{Bound, Range};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use bytes::Bytes;
use rustix::io::Errno;
use types::Revision;

use super::entry::{Entry, Search};
use super::filter::{Filter, KeyHash};
use super::index::{BlockIndex, Location};
use super::manifest::RunInfo;
use super::writer::{BLOCK_BYTES, BLOCK_BYTES_MAX};
use super::{FileError, OpenError};
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::scrub::IoThrottle;
use crate::table::{Cell, ScrubError};

/// A block's length before its entries, and its checksum after them, in bytes each.
pub(super) const FIELD_BYTES: usize = 4;
/// The most that a scan reads ahead, in bytes. It begins with one block, and doubles with each read.
const READ_AHEAD_BYTES_MAX: usize = 128 << 10;
/// A lookup reads a block of up to this size to the stack, which is in the processor's cache. Only a large value or key makes a larger one.
const STACK_BLOCK_BYTES: usize = BLOCK_BYTES + 512;
/// What a scrub drops from the page cache at once, in bytes. The cache holds a file in aligned pieces of up to this size, where pages have 4 KiB.
pub(super) const UNCACHED_STEP_BYTES: u64 = 2 << 20;

const SUFFIX: &str = ".run";

/// The file of the run with this number.
pub(super) fn run_path(folder: &Path, number: u64) -> PathBuf {
    folder.join(format!("{number:012}{SUFFIX}"))
}

/// The number of a run's file, if the name is one.
pub(super) fn run_number(name: &str) -> Option<u64> {
    name.strip_suffix(SUFFIX)?.parse().ok()
}

/// The checksum of the block at `offset`, over its length and its entries.
pub(super) fn block_checksum(offset: u64, content: &[u8]) -> u32 {
    crc32c::crc32c_append(offset as u32 ^ (offset >> 32) as u32, content)
}

/// Which copy of a run is verified.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadFrom {
    /// The page cache's, if it has one.
    Cache,
    /// The disk's.
    Disk,
}

/// An open run. It stays readable after its file is removed.
pub(super) struct Run {
    pub(super) info: RunInfo,
    pub(super) path: PathBuf,
    file: Arc<dyn DiskFile>,
    index: BlockIndex,
    filter: Filter,
    has_bad_block: AtomicBool,
}

impl Run {
    /// Opens the run that a manifest describes. Reads index and filter, and no block.
    pub(super) fn open(disk: &dyn Disk, folder: &Path, info: RunInfo) -> Result<Run, FileError> {
        let path = run_path(folder, info.number);
        let file = disk.open(&path, OpenMode::Read).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => FileError::corrupt(&path, "it is missing"),
            _ => FileError::io(&path, source),
        })?;
        let tail = read_tail(&*file, &path, &info)?;
        Run::new(info, path, file, tail)
    }

    /// `tail`: index and filter, as they are stored.
    pub(super) fn new(info: RunInfo, path: PathBuf, file: Arc<dyn DiskFile>, mut tail: Bytes) -> Result<Run, FileError> {
        let index = BlockIndex::decode(tail.split_to(info.index_bytes as usize), 0..info.blocks_bytes);
        match index.zip(Filter::decode(tail)) {
            Some((index, filter)) => Ok(Run { info, path, file, index, filter, has_bad_block: AtomicBool::new(false) }),
            None => Err(FileError::corrupt(&path, "its index or filter is malformed")),
        }
    }

    /// See [`Filter::prefetch`].
    pub(super) fn prefetch_filter(&self, key: KeyHash) {
        self.filter.prefetch(key);
    }

    /// `false`: this run certainly says nothing of the key.
    pub(super) fn may_contain(&self, key: KeyHash) -> bool {
        self.filter.may_contain(key)
    }

    /// What this run says of a key: a cell, that it was deleted, or nothing. Reads one block.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Option<Cell>>, FileError> {
        let Location::Within(block) = self.index.locate(key) else { return Ok(None) };
        let length = (block.end - block.start) as usize;
        let (mut on_stack, mut on_heap) = ([0; STACK_BLOCK_BYTES], Vec::new());
        let bytes = on_stack.get_mut(..length).unwrap_or_else(|| {
            on_heap = vec![0; length];
            &mut on_heap
        });
        self.file.read_around(bytes, block.start).map_err(|source| self.unreadable_block(source))?;
        let mut entries = self.check_block(bytes, block.start)?;
        let mut search = Search::new(key);
        while !entries.is_empty() {
            let entry = Entry::decode(&mut entries).ok_or_else(|| self.corrupt_block(block.start))?;
            match search.compare(&entry) {
                Ordering::Less => {}
                Ordering::Equal => {
                    let cell = |value| Cell { revision: Revision(entry.number), value: Bytes::copy_from_slice(value) };
                    return Ok(Some(entry.value.map(cell)));
                }
                Ordering::Greater => break,
            }
        }
        Ok(None)
    }

    /// A cursor at the first key from `start` on. `None`: the run has no such key.
    pub(super) fn cursor(&self, start: Bound<&[u8]>) -> Result<Option<RunCursor<'_>>, FileError> {
        let from = match start {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        let (Location::Before(block) | Location::Within(block)) = self.index.locate(from) else { return Ok(None) };
        let mut cursor =
            RunCursor { blocks: Blocks::new(self, block), entries: 0..0, key: Vec::new(), revision: Revision::ABSENT, value: None };
        while cursor.advance()? {
            if &cursor.key[..] > from || (cursor.key == from && !matches!(start, Bound::Excluded(_))) {
                return Ok(Some(cursor));
            }
        }
        Ok(None)
    }

    /// Reads the whole file and verifies every checksum.
    pub(super) fn verify(&self, throttle: &IoThrottle, source: ReadFrom) -> Result<(), ScrubError> {
        // Step by step, just ahead of the reading: lookups need the rest of the file in the cache.
        let mut dropped = 0;
        let mut drop_cached = |until: u64| {
            let end = until.next_multiple_of(UNCACHED_STEP_BYTES);
            if source == ReadFrom::Disk && end > dropped {
                self.file.forget_cached(std::mem::replace(&mut dropped, end)..end);
            }
        };
        let (mut blocks, mut checksum) = (Blocks::new(self, 0..READ_AHEAD_BYTES_MAX as u64), 0);
        while let Some(entries) = blocks.next(&mut drop_cached).map_err(OpenError::from)? {
            checksum = crc32c::crc32c_append(checksum, &blocks.buffer[entries.end..][..FIELD_BYTES]);
            throttle.pass((entries.len() + 2 * FIELD_BYTES) as u64)?;
        }
        drop_cached(self.info.file_bytes());
        let tail = read_tail(&*self.file, &self.path, &self.info).map_err(OpenError::from)?;
        throttle.pass(tail.len() as u64)?;
        if checksum != self.info.blocks_checksum {
            return Err(OpenError::from(FileError::corrupt(&self.path, "it has blocks of another run")).into());
        }
        Ok(())
    }

    /// Returns the entries of a whole block.
    fn check_block<'a>(&self, block: &'a [u8], offset: u64) -> Result<&'a [u8], FileError> {
        let (content, checksum) = block.split_last_chunk().ok_or_else(|| self.corrupt_block(offset))?;
        let entries = content.get(FIELD_BYTES..).filter(|_| u32::from_le_bytes(*checksum) == block_checksum(offset, content));
        entries.ok_or_else(|| self.corrupt_block(offset))
    }

    /// Whether any read has found a damaged block.
    pub(super) fn has_bad_block(&self) -> bool {
        self.has_bad_block.load(Relaxed)
    }

    fn unreadable_block(&self, source: io::Error) -> FileError {
        let error = read_error(&self.path, source);
        self.has_bad_block.fetch_or(matches!(error, FileError::Corrupt { .. }), Relaxed);
        error
    }

    fn corrupt_block(&self, offset: u64) -> FileError {
        self.has_bad_block.store(true, Relaxed);
        FileError::corrupt(&self.path, format!("the block at byte {offset} is not as it was written"))
    }
}

/// Reads index and filter, and compares them and the file's length with the manifest.
fn read_tail(file: &dyn DiskFile, path: &Path, info: &RunInfo) -> Result<Bytes, FileError> {
    let length = file.len().map_err(|source| FileError::io(path, source))?;
    if length != info.file_bytes() {
        return Err(FileError::corrupt(path, format!("it has {length} bytes, not {}", info.file_bytes())));
    }
    let mut tail = vec![0; (length - info.blocks_bytes) as usize];
    file.read_exact_at(&mut tail, info.blocks_bytes).map_err(|source| read_error(path, source))?;
    if crc32c::crc32c(&tail) != info.tail_checksum {
        return Err(FileError::corrupt(path, format!("index and filter at byte {} fail their checksum", info.blocks_bytes)));
    }
    Ok(tail.into())
}

fn read_error(path: &Path, source: io::Error) -> FileError {
    match source.kind() {
        io::ErrorKind::UnexpectedEof => FileError::corrupt(path, "it is cut short"),
        // A bad sector would fail every start. Like other damage, it is repaired by rebuilding the table.
        _ if Errno::from_io_error(&source) == Some(Errno::IO) => FileError::corrupt(path, format!("the disk cannot read it: {source}")),
        _ => FileError::io(path, source),
    }
}

/// Reads the blocks of a run in order.
struct Blocks<'a> {
    run: &'a Run,
    buffer: Vec<u8>,
    /// The part of the file that `buffer` begins with.
    buffered: Range<u64>,
    /// The offset of the next block.
    offset: u64,
    read_ahead_bytes: usize,
}

impl<'a> Blocks<'a> {
    /// `first_read` begins with a block.
    fn new(run: &'a Run, first_read: Range<u64>) -> Blocks<'a> {
        let Range { start, end } = first_read;
        Blocks { run, buffer: Vec::new(), buffered: start..start, offset: start, read_ahead_bytes: (end - start) as usize }
    }

    /// Verifies the next block, and returns where in the buffer its entries are. `None` at the end of the run.
    /// `before_read` is called with the end of each part of the file that is about to be read.
    fn next(&mut self, mut before_read: impl FnMut(u64)) -> Result<Option<Range<usize>>, FileError> {
        if self.offset == self.run.info.blocks_bytes {
            return Ok(None);
        }
        let start = self.fill(FIELD_BYTES, &mut before_read)?;
        let length = u32::from_le_bytes(*self.buffer[start..].first_chunk().expect("the buffer was filled")) as usize;
        let block_bytes = length + 2 * FIELD_BYTES;
        // The length is not verified yet, and must not decide on an allocation of any size.
        if block_bytes > BLOCK_BYTES_MAX {
            return Err(self.run.corrupt_block(self.offset));
        }
        let start = self.fill(block_bytes, before_read)?;
        self.run.check_block(&self.buffer[start..][..block_bytes], self.offset)?;
        self.offset += block_bytes as u64;
        Ok(Some(start + FIELD_BYTES..start + FIELD_BYTES + length))
    }

    /// Buffers `bytes` bytes from the next block's offset on, and returns where in the buffer they begin.
    fn fill(&mut self, bytes: usize, before_read: impl FnOnce(u64)) -> Result<usize, FileError> {
        if self.offset + bytes as u64 > self.buffered.end {
            let left = self.run.info.blocks_bytes - self.offset;
            if bytes as u64 > left {
                return Err(self.run.corrupt_block(self.offset));
            }
            let length = left.min(bytes.max(self.read_ahead_bytes) as u64) as usize;
            if self.buffer.len() < length {
                self.buffer = vec![0; length];
            }
            before_read(self.offset + length as u64);
            self.run.file.read_exact_at(&mut self.buffer[..length], self.offset).map_err(|source| self.run.unreadable_block(source))?;
            self.buffered = self.offset..self.offset + length as u64;
            self.read_ahead_bytes = (2 * length).min(READ_AHEAD_BYTES_MAX);
        }
        Ok((self.offset - self.buffered.start) as usize)
    }
}

/// A position at an entry of a run.
pub(super) struct RunCursor<'a> {
    blocks: Blocks<'a>,
    /// The entries of the current block that follow this one, in the buffer.
    entries: Range<usize>,
    key: Vec<u8>,
    revision: Revision,
    /// In the buffer. `None`: a tombstone.
    value: Option<Range<usize>>,
}

impl RunCursor<'_> {
    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    /// `None`: a tombstone.
    pub(super) fn cell(&self) -> Option<(Revision, &[u8])> {
        Some((self.revision, &self.blocks.buffer[self.value.clone()?]))
    }

    /// Moves to the next entry. `false`: there is none, and the cursor must not be used again.
    pub(super) fn advance(&mut self) -> Result<bool, FileError> {
        while self.entries.is_empty() {
            let Some(entries) = self.blocks.next(drop)? else { return Ok(false) };
            self.entries = entries;
        }
        let mut rest = &self.blocks.buffer[self.entries.clone()];
        let Some(entry) = Entry::decode(&mut rest).filter(|entry| entry.shared <= self.key.len()) else {
            return Err(FileError::corrupt(&self.blocks.run.path, format!("the block before byte {} is malformed", self.blocks.offset)));
        };
        self.entries.start = self.entries.end - rest.len();
        self.key.truncate(entry.shared);
        self.key.extend_from_slice(entry.suffix);
        self.revision = Revision(entry.number);
        self.value = entry.value.map(|value| self.entries.start - value.len()..self.entries.start);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_sector_is_damage_and_a_lack_of_memory_is_not() {
        assert!(matches!(read_error(Path::new("run"), Errno::IO.into()), FileError::Corrupt { .. }));
        assert!(matches!(read_error(Path::new("run"), Errno::NOMEM.into()), FileError::Io { .. }));
    }
}
