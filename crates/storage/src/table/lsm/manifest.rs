//! [`Manifest`]: the small file that says which runs are the table, and which entries they are the result of.
//!
//! Always: it is replaced as a whole, so a crash leaves the old one or the new one. A run that it does not name is not part of the table.
//! Layout: `docs/storage-format.md`, "Table".

use std::io;
use std::path::{Path, PathBuf};

use bytes::{BufMut, Bytes};

use super::{FileError, OpenError};
use crate::codec::{Malformed, Reader, length_field, put_position};
use crate::disk::{Disk, read_whole, write_whole};
use crate::hash::StateHash;
use crate::table::{Applied, MEMBERSHIP_BYTES_MAX};

/// The version of the manifest and of the runs that it names. Version 1 was a redb file.
pub const TABLE_VERSION: u32 = 2;

const MAGIC: &[u8; 8] = b"CNCLVTBL";
const FILE: &str = "manifest";
/// The membership, and thousands of runs.
const FILE_BYTES_MAX: usize = 2 * MEMBERSHIP_BYTES_MAX;

/// The manifest's file in a table's folder.
pub(super) fn manifest_path(folder: &Path) -> PathBuf {
    folder.join(FILE)
}

/// What the manifest says of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct RunInfo {
    pub(super) number: u64,
    /// The lengths of the file's three parts.
    pub(super) blocks_bytes: u64,
    pub(super) index_bytes: u64,
    pub(super) filter_bytes: u64,
    /// The sum of the lengths of its whole keys and its values, as in [`Applied::bytes`].
    pub(super) content_bytes: u64,
    /// Over the checksums of all blocks.
    pub(super) blocks_checksum: u32,
    /// Over index and filter.
    pub(super) tail_checksum: u32,
}

impl RunInfo {
    pub(super) fn file_bytes(&self) -> u64 {
        self.blocks_bytes.saturating_add(self.index_bytes).saturating_add(self.filter_bytes)
    }
}

/// The durable state of a table.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Manifest {
    pub(super) applied: Applied,
    /// Newest first.
    pub(super) runs: Vec<RunInfo>,
}

impl Manifest {
    pub(super) fn read(disk: &dyn Disk, folder: &Path) -> Result<Manifest, OpenError> {
        let path = manifest_path(folder);
        let bytes = Bytes::from(read_whole(disk, &path, FILE_BYTES_MAX).map_err(|source| match source.kind() {
            io::ErrorKind::NotFound => FileError::corrupt(&path, "it is missing"),
            io::ErrorKind::FileTooLarge => FileError::corrupt(&path, "it is too long"),
            _ => FileError::io(&path, source),
        })?);
        // The checksum comes first, so that a damaged version is not taken for a newer one.
        let content = match bytes.split_last_chunk() {
            Some((content, checksum)) if content.starts_with(MAGIC) && crc32c::crc32c(content) == u32::from_le_bytes(*checksum) => content,
            _ => return Err(FileError::corrupt(&path, "it fails its checksum").into()),
        };
        let malformed = |error: Malformed| OpenError::from(FileError::corrupt(&path, error.to_string()));
        let mut reader = Reader::new(&bytes.slice_ref(content));
        reader.bytes(MAGIC.len(), "magic").map_err(malformed)?;
        match reader.u32("version").map_err(malformed)? {
            TABLE_VERSION => Manifest::decode(&mut reader).map_err(malformed),
            version => Err(OpenError::Version { file: path, version }),
        }
    }

    /// Replaces the manifest. Durable on return.
    pub(super) fn write(&self, disk: &dyn Disk, folder: &Path) -> Result<(), FileError> {
        let path = manifest_path(folder);
        write_whole(disk, &path, &self.encode()).map_err(|source| FileError::io(&path, source))
    }

    fn encode(&self) -> Vec<u8> {
        let Applied { position, membership, keys, bytes, hash } = &self.applied;
        let mut out = MAGIC.to_vec();
        out.put_u32_le(TABLE_VERSION);
        put_position(&mut out, *position);
        out.put_u64_le(*keys);
        out.put_u64_le(*bytes);
        out.put_slice(&hash.to_bytes());
        put_position(&mut out, membership.as_ref().map(|(position, _)| *position));
        let membership = membership.as_ref().map_or(&[][..], |(_, membership)| membership);
        out.put_u32_le(length_field(membership.len()));
        out.put_slice(membership);
        for run in &self.runs {
            for field in [run.number, run.blocks_bytes, run.index_bytes, run.filter_bytes, run.content_bytes] {
                out.put_u64_le(field);
            }
            out.put_u32_le(run.blocks_checksum);
            out.put_u32_le(run.tail_checksum);
        }
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Reads what follows the version.
    fn decode(reader: &mut Reader) -> Result<Manifest, Malformed> {
        let position = reader.position("applied position")?;
        let (keys, bytes) = (reader.u64("count of keys")?, reader.u64("count of bytes")?);
        let hash = StateHash::from_bytes(reader.array("state hash")?);
        let membership_position = reader.position("membership's position")?;
        let membership_bytes = reader.u32("membership's length")? as usize;
        let membership = membership_position.zip(Some(reader.bytes(membership_bytes, "membership")?));
        let mut runs = Vec::new();
        while reader.remaining() > 0 {
            runs.push(RunInfo {
                number: reader.u64("run's number")?,
                blocks_bytes: reader.u64("length of blocks")?,
                index_bytes: reader.u64("length of index")?,
                filter_bytes: reader.u64("length of filter")?,
                content_bytes: reader.u64("length of content")?,
                blocks_checksum: reader.u32("checksum of blocks")?,
                tail_checksum: reader.u32("checksum of index and filter")?,
            });
        }
        Ok(Manifest { applied: Applied { position, membership, keys, bytes, hash }, runs })
    }
}
