//! [`RunWriter`]: writes a run in one pass.
//!
//! Always: the file is synced piece by piece, so that a sync of the log never waits for much of it. A writer that is dropped before its end removes
//! its file.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use types::Revision;

use super::FileError;
use super::chunks::Chunks;
use super::entry::Entry;
use super::filter::{Filter, KeyHash};
use super::index::IndexBuilder;
use super::manifest::RunInfo;
use super::run::{FIELD_BYTES, Run, block_checksum, run_path};
use crate::batch::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::codec::length_field;
use crate::disk::{Disk, DiskFile, OpenMode, Priority, WriteBack};

/// A block ends before the value that would make it larger than this, in bytes. A lookup reads and verifies one block.
pub(super) const BLOCK_BYTES: usize = 2 << 10;
/// No block is larger, in bytes.
pub(super) const BLOCK_BYTES_MAX: usize = 2 * BLOCK_BYTES + KEY_BYTES_MAX + VALUE_BYTES_MAX;
/// Bytes of blocks that are written at once.
const BUFFER_BYTES: usize = 128 << 10;

/// Takes cells and tombstones by rising keys.
pub(super) struct RunWriter {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
    /// `blocks_bytes` counts what is written to the file.
    info: RunInfo,
    write_back: WriteBack,
    buffer: Vec<u8>,
    /// Where in the buffer the open block begins.
    block_start: Option<usize>,
    last_key: Vec<u8>,
    index: IndexBuilder,
    hashes: Chunks<KeyHash>,
    is_finished: bool,
}

impl RunWriter {
    pub(super) fn create(disk: &Arc<dyn Disk>, folder: &Path, number: u64, priority: Priority) -> Result<RunWriter, FileError> {
        let path = run_path(folder, number);
        let file = disk.open(&path, OpenMode::Create).map_err(|source| FileError::io(&path, source))?;
        Ok(RunWriter {
            disk: Arc::clone(disk),
            path,
            file,
            info: RunInfo { number, ..RunInfo::default() },
            write_back: WriteBack::new(priority),
            buffer: Vec::new(),
            block_start: None,
            last_key: Vec::new(),
            index: IndexBuilder::default(),
            hashes: Chunks::default(),
            is_finished: false,
        })
    }

    /// See [`WriteBack::hurry`].
    pub(super) fn hurry(&mut self) {
        self.write_back.hurry();
    }

    /// Whether `key` is above all keys so far.
    pub(super) fn accepts(&self, key: &[u8]) -> bool {
        self.hashes.is_empty() || key > &self.last_key[..]
    }

    /// Adds a cell, or a tombstone for `None`.
    pub(super) fn put(&mut self, key: &[u8], cell: Option<(Revision, &[u8])>) -> Result<(), FileError> {
        assert!(self.accepts(key), "the keys of a run rise");
        let (revision, value) = cell.unzip();
        let value_bytes = value.map_or(0, <[u8]>::len);
        if self.block_start.is_some_and(|start| self.buffer.len() - start + value_bytes > BLOCK_BYTES) {
            self.end_block();
            if self.buffer.len() >= BUFFER_BYTES {
                self.write_blocks()?;
            }
        }
        if self.block_start.is_none() {
            let previous = (!self.hashes.is_empty()).then_some(&self.last_key[..]);
            self.index.add(previous, key, self.info.blocks_bytes + self.buffer.len() as u64);
            self.block_start = Some(self.buffer.len());
            self.buffer.extend_from_slice(&[0; FIELD_BYTES]);
            // A block is read by itself, so it begins with a whole key.
            self.last_key.clear();
        }
        Entry::new(&self.last_key, key, revision.map_or(0, |revision| revision.0), value).encode(&mut self.buffer);
        key.clone_into(&mut self.last_key);
        self.hashes.push(KeyHash::of(key));
        self.info.content_bytes += (key.len() + value_bytes) as u64;
        Ok(())
    }

    /// Writes the rest and syncs the file, but not its folder. `None`: nothing was put, and the file is removed.
    pub(super) fn finish(mut self) -> Result<Option<Run>, FileError> {
        if self.hashes.is_empty() {
            return Ok(None);
        }
        self.end_block();
        self.write_blocks()?;
        let index = std::mem::take(&mut self.index).finish(&self.last_key, self.info.blocks_bytes);
        // Of the exact size, because it stays in memory.
        let mut tail = Vec::with_capacity(index.len() + Filter::encoded_bytes(self.hashes.len()));
        index.into_chunks().for_each(|chunk| tail.extend_from_slice(&chunk));
        self.info.index_bytes = tail.len() as u64;
        Filter::encode(std::mem::take(&mut self.hashes), &mut tail);
        self.info.filter_bytes = tail.len() as u64 - self.info.index_bytes;
        self.info.tail_checksum = crc32c::crc32c(&tail);
        let written = self.file.write_at(&tail, self.info.blocks_bytes).and_then(|()| self.file.sync_data());
        written.map_err(|source| FileError::io(&self.path, source))?;
        let run = Run::new(self.info, self.path.clone(), Arc::clone(&self.file), tail.into())?;
        self.is_finished = true;
        Ok(Some(run))
    }

    fn end_block(&mut self) {
        let Some(start) = self.block_start.take() else { return };
        let length = length_field(self.buffer.len() - start - FIELD_BYTES);
        self.buffer[start..][..FIELD_BYTES].copy_from_slice(&length.to_le_bytes());
        let checksum = block_checksum(self.info.blocks_bytes + start as u64, &self.buffer[start..]).to_le_bytes();
        self.buffer.extend_from_slice(&checksum);
        self.info.blocks_checksum = crc32c::crc32c_append(self.info.blocks_checksum, &checksum);
    }

    fn write_blocks(&mut self) -> Result<(), FileError> {
        let io = |source| FileError::io(&self.path, source);
        self.file.write_at(&self.buffer, self.info.blocks_bytes).map_err(io)?;
        self.info.blocks_bytes += self.buffer.len() as u64;
        self.write_back.advance(&*self.file, self.buffer.len()).map_err(io)?;
        self.buffer.clear();
        Ok(())
    }
}

impl Drop for RunWriter {
    fn drop(&mut self) {
        if !self.is_finished {
            // If this fails, the next open removes the file.
            _ = self.disk.discard(&self.path);
        }
    }
}
