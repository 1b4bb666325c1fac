//! Snapshot files: the whole table in one stream, checked whole before any of it is used.
//!
//! Always: equal tables give equal files; a file under its final name was complete, verified and synced; a reader hands out
//! records only after header, every record, counts, state hash and the SHA-256 over all were found right, and checks the
//! checksums again while it hands them out. One snapshot is kept.
//! Knows nothing of keys' meaning; the SHA-256 is against damage, not against forgery. Layout: `docs/storage-format.md`, "Snapshot".

mod hasher;
#[cfg(test)]
mod tests;

use std::io;
use std::ops::{Bound, ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use crypto::digest::Sha256;
use types::{Index, Position, Revision, Term};

use self::hasher::Hasher;
use crate::backup_archive::PackError;
use crate::batch::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::codec::{POSITION_BYTES, Reader, common_prefix_bytes, length_field, put_position};
use crate::disk::{
    Disk, DiskFile, OpenMode, Priority, SpaceGuard, TEMPORARY_SUFFIX, WHOLE_FILE, WriteBack, is_missing, remove_temporary, restore_folder,
};
use crate::gzip::{GzipWriter, REPEAT_BYTES_MIN, REPEAT_DISTANCE_MAX, Repeat};
use crate::hash::StateHash;
use crate::scrub::{IoThrottle, Stopped};
use crate::table::{Applied, Cell, MEMBERSHIP_BYTES_MAX, ReadError, TableView};

/// The version in the header.
pub const SNAPSHOT_VERSION: u32 = 1;
/// The longest snapshot file that is written or received unless the caller says less, in bytes.
pub const SNAPSHOT_BYTES_MAX: u64 = 64 << 30;
/// The longest piece that [`SnapshotSource::read_chunk`] gives, in bytes.
pub const CHUNK_BYTES_MAX: usize = 4 << 20;

const MAGIC: &[u8; 8] = b"CNCLVSNP";
const SUFFIX: &str = ".snapshot";
/// Magic, version, length of the membership.
const HEAD_BYTES: usize = 8 + 4 + 4;
/// Position, membership's position, keys, bytes, hash.
const TOTALS_BYTES: usize = 2 * POSITION_BYTES + 8 + 8 + 32;
/// Checksum, key length, value length, revision.
const RECORD_HEAD_BYTES: usize = 4 + 4 + 4 + 8;
/// In the place of a record's key length: no more records, the SHA-256 follows.
const END: u32 = u32::MAX;
const SHA_BYTES: usize = 32;
const BUFFER_BYTES: usize = 256 << 10;
/// A snapshot is background work if the disk has space for so many of its size.
const AMPLE_SPACE_FACTOR: u64 = 8;
const LOCK: &str = "no code panics while it holds the snapshots";

/// What a snapshot is of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The table's totals: where it stood, its membership, counts and hash.
    pub applied: Applied,
    /// The length of the file, in bytes.
    pub file_bytes: u64,
}

/// A cell with its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The encrypted name.
    pub key: Bytes,
    /// Revision and encrypted value.
    pub cell: Cell,
}

/// What is wrong with a snapshot.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The file is cut short or not as it was written. It must not be used; take another from a peer.
    #[error("{} is corrupt at byte {offset}: {what}", file.display())]
    Corrupt {
        /// The file.
        file: PathBuf,
        /// Where the first wrong part begins.
        offset: u64,
        /// What is wrong with it.
        what: &'static str,
    },
    /// Written by a newer release.
    #[error("{} has version {version}, this release reads up to {SNAPSHOT_VERSION}", file.display())]
    Version {
        /// The file.
        file: PathBuf,
        /// The version found.
        version: u32,
    },
    /// More bytes came than were allowed.
    #[error("snapshot is longer than the {bytes_max} bytes allowed")]
    TooLong {
        /// The limit.
        bytes_max: u64,
    },
    /// A newer one is kept already.
    #[error("snapshot at {position:?} is older than the kept one at {kept:?}")]
    Stale {
        /// Of the refused one.
        position: Option<Position>,
        /// Of the kept one.
        kept: Option<Position>,
    },
    /// The disk failed. A full disk is no more than that: nothing was changed.
    #[error("snapshot file {}", file.display())]
    Io {
        /// The file or folder.
        file: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
}

/// Why the kept snapshot could not be verified.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// It was told to end before it was done.
    #[error(transparent)]
    Stopped(#[from] Stopped),
    /// It is not as it was written, or cannot be read.
    #[error(transparent)]
    Damaged(#[from] SnapshotError),
}

/// Why no snapshot was made. The kept one is still there.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// The table could not be read, or its cells are not what its totals say.
    #[error("read the table")]
    Table(#[from] ReadError),
    /// The file could not be written.
    #[error(transparent)]
    File(#[from] SnapshotError),
}

impl CreateError {
    /// Whether the snapshot did not fit on the disk. It can be tried again later.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, CreateError::File(SnapshotError::Io { source, .. }) if source.kind() == io::ErrorKind::StorageFull)
    }
}

/// The folder of snapshots: one kept, others on their way in.
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Held while the kept snapshot is replaced, which waits for the disk.
    keeping: Mutex<()>,
    /// Never held while the disk is written to: Raft's thread takes it.
    inner: Mutex<Inner>,
}

struct Inner {
    /// Kept open, so that it can still be sent after another program has removed it.
    current: Option<SnapshotSource>,
    temporary_next: u64,
}

impl SnapshotStore {
    /// Opens the folder, or makes it; removes what was half written and all but the newest snapshot.
    ///
    /// Reads no more than the headers, and compares the files' lengths with them: [`SnapshotStore::reader`] verifies the rest.
    pub fn open(disk: Arc<dyn Disk>, dir: &Path) -> Result<SnapshotStore, SnapshotError> {
        let io = |source| SnapshotError::Io { file: dir.to_owned(), source };
        disk.create_dir_all(dir).map_err(io)?;
        remove_temporary(&*disk, dir).map_err(io)?;
        let mut found = Vec::new();
        for name in disk.list(dir).map_err(io)?.into_iter().filter(|name| name.ends_with(SUFFIX)) {
            let path = dir.join(name);
            let file = open_file(&*disk, &path)?;
            let info = Scan::start(Arc::clone(&file), &path, Pass::first())?.info()?;
            let whole = file_bytes(&info.applied);
            if info.file_bytes != whole {
                let what = if info.file_bytes < whole { "it is cut short" } else { "bytes after the trailer" };
                return Err(SnapshotError::Corrupt { file: path, offset: whole.min(info.file_bytes), what });
            }
            found.push(SnapshotSource { file, path, info });
        }
        found.sort_by_key(|current| current.info.applied.position);
        let current = found.pop();
        for old in &found {
            disk.remove(&old.path).map_err(io)?;
        }
        if !found.is_empty() {
            disk.sync_dir(dir).map_err(io)?;
        }
        Ok(SnapshotStore { disk, dir: dir.to_owned(), keeping: Mutex::new(()), inner: Mutex::new(Inner { current, temporary_next: 0 }) })
    }

    /// The kept snapshot.
    pub fn current(&self) -> Option<SnapshotInfo> {
        self.lock().current.as_ref().map(|current| current.info.clone())
    }

    /// Where snapshots are kept.
    pub fn folder(&self) -> &Path {
        &self.dir
    }

    /// The file of the kept snapshot.
    pub fn current_path(&self) -> Option<PathBuf> {
        self.lock().current.as_ref().map(|current| current.path.clone())
    }

    /// Writes a view to a new file and keeps that in the place of the older one; if a newer one is kept by then, that stays
    /// and is returned.
    ///
    /// The view's cells are added up on the way: a table whose totals are wrong makes no snapshot. If an older snapshot is kept, it stops before
    /// it fills the disk: see [`CreateError::is_disk_full`].
    pub fn create(&self, view: &dyn TableView) -> Result<SnapshotInfo, CreateError> {
        // The log grows while a snapshot is written, and must not fill the disk meanwhile.
        let ample_bytes = file_bytes(&view.applied()?).saturating_mul(AMPLE_SPACE_FACTOR);
        let has_time = !view.is_under_write_pressure() && self.disk.free_bytes(&self.dir).is_ok_and(|free| free >= ample_bytes);
        match self.write(view, if has_time { Priority::Background } else { Priority::Foreground }) {
            // Another program has removed the unfinished file.
            Err(CreateError::File(SnapshotError::Io { source, .. })) if source.kind() == io::ErrorKind::NotFound => {
                self.write(view, Priority::Foreground)
            }
            written => written,
        }
    }

    fn write(&self, view: &dyn TableView, priority: Priority) -> Result<SnapshotInfo, CreateError> {
        let applied = view.applied()?;
        let mut temporary = self.temporary(priority)?;
        temporary.is_read_soon = false;
        let mut writer = Writer::new(temporary, Hasher::inline());
        writer.header(&applied)?;
        let mut found = Applied { position: applied.position, membership: applied.membership.clone(), ..Applied::default() };
        let mut failed = None;
        let mut guard = self.current().map(|_| SpaceGuard::new(&*self.disk, &self.dir));
        view.visit(Bound::Unbounded, Bound::Unbounded, &mut |key, revision, value| {
            found.count(key, revision, value);
            let admitted = guard.as_mut().map_or(Ok(()), |guard| guard.admit(key.len() + value.len()));
            let admitted = admitted.map_err(|source| SnapshotError::Io { file: self.dir.clone(), source });
            match admitted.and_then(|()| writer.record(key, revision, value)) {
                Ok(()) => ControlFlow::Continue(()),
                Err(error) => {
                    failed = Some(error);
                    ControlFlow::Break(())
                }
            }
        })?;
        if let Some(error) = failed {
            return Err(error.into());
        }
        if found != applied {
            return Err(ReadError::Diverged { kept: Box::new(applied), found: Box::new(found) }.into());
        }
        let (temporary, _) = writer.end()?;
        temporary.file.sync_data().map_err(|source| temporary.io(source))?;
        let info = SnapshotInfo { applied, file_bytes: temporary.written };
        match self.keep_file(&temporary, info.clone()) {
            // One was received meanwhile that is newer: what was asked for is there.
            Err(SnapshotError::Stale { .. }) => Ok(self.current().expect("something newer is kept")),
            kept => Ok(kept.map(|()| info)?),
        }
    }

    /// Opens the kept snapshot and verifies all of it.
    pub fn reader(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        let Some(SnapshotSource { file, path, .. }) = self.reopen()? else { return Ok(None) };
        SnapshotReader::verify(file, path, Pass::first()).map(Some)
    }

    /// Reads the kept snapshot once more and verifies all of it; whether there is one.
    ///
    /// # Errors
    /// [`VerifyError::Damaged`] with file and offset.
    pub fn verify(&self, pace: &IoThrottle) -> Result<bool, VerifyError> {
        let Some(SnapshotSource { file, path, info }) = self.reopen()? else { return Ok(false) };
        file.forget_cached(WHOLE_FILE);
        let mut scan = Scan::start(file, &path, Pass::first())?;
        loop {
            let offset = scan.offset;
            let record = scan.next()?;
            pace.pass(scan.offset - offset)?;
            if record.is_none() {
                break;
            }
        }
        scan.file.forget_cached(WHOLE_FILE);
        match scan.applied == info.applied {
            true => Ok(true),
            false => Err(scan.corrupt("it is another snapshot than the one that was kept").into()),
        }
    }

    /// Puts a snapshot of `view` in the place of the kept one, which is damaged and goes to `aside`, a folder.
    pub fn renew(&self, view: &dyn TableView, aside: &Path) -> Result<SnapshotInfo, CreateError> {
        if let Some(SnapshotSource { file, path, .. }) = self.source()
            && let Some(name) = path.file_name()
        {
            let io = |source| SnapshotError::Io { file: path.clone(), source };
            // Under both names until the new one is there: one is always kept.
            copy(&*self.disk, &*file, &aside.join(name)).map_err(io)?;
        }
        self.write(view, Priority::Foreground)
    }

    /// The kept snapshot's bytes, to be sent. It stays readable when a newer one takes its place.
    pub fn source(&self) -> Option<SnapshotSource> {
        self.lock().current.clone()
    }

    /// The file of the kept snapshot, if another program has removed it.
    pub fn missing_file(&self) -> Option<PathBuf> {
        let _keeping = self.keeping.lock().expect(LOCK);
        self.current_path().filter(|path| is_missing(&*self.disk, path))
    }

    /// Opens the kept snapshot by its name, as the next start would.
    fn reopen(&self) -> Result<Option<SnapshotSource>, SnapshotError> {
        // Opened under the lock, so that it is not replaced and removed in between.
        let inner = self.lock();
        let Some(SnapshotSource { info, path, .. }) = inner.current.clone() else { return Ok(None) };
        Ok(Some(SnapshotSource { file: open_file(&*self.disk, &path)?, path, info }))
    }

    /// Begins to take in a snapshot of at most `bytes_max` bytes.
    pub fn receive(&self, bytes_max: u64) -> Result<Receiver, SnapshotError> {
        Ok(Receiver { temporary: self.temporary(Priority::Foreground)?, bytes_max, sha: Sha256::new(), pending: Vec::new() })
    }

    /// Keeps a received snapshot in the place of the older one: durable on return. One kept already stays as it is.
    pub fn keep(&self, reader: &SnapshotReader) -> Result<SnapshotInfo, SnapshotError> {
        if let Some(temporary) = &reader.temporary {
            self.keep_file(temporary, reader.info.clone())?;
        }
        Ok(reader.info.clone())
    }

    fn keep_file(&self, temporary: &Temporary, info: SnapshotInfo) -> Result<(), SnapshotError> {
        let _keeping = self.keeping.lock().expect(LOCK);
        if !temporary.armed.load(std::sync::atomic::Ordering::Acquire) {
            return Ok(());
        }
        let (position, kept) = (info.applied.position, self.current().and_then(|info| info.applied.position));
        if position < kept {
            return Err(SnapshotError::Stale { position, kept });
        }
        let Position { term, index } = position.unwrap_or(Position { term: Term(0), index: Index(0) });
        let path = self.dir.join(format!("{index:020}-{term}{SUFFIX}"));
        let io = |source| SnapshotError::Io { file: path.clone(), source };
        self.disk.rename(&temporary.path, &path).map_err(io)?;
        temporary.armed.store(false, std::sync::atomic::Ordering::Release);
        self.disk.sync_dir(&self.dir).map_err(io)?;
        let old = self.lock().current.replace(SnapshotSource { file: Arc::clone(&temporary.file), path: path.clone(), info });
        if let Some(old) = old.filter(|old| old.path != path) {
            self.disk.discard(&old.path).map_err(io)?;
            self.disk.sync_dir(&self.dir).map_err(io)?;
        }
        Ok(())
    }

    fn temporary(&self, priority: Priority) -> Result<Temporary, SnapshotError> {
        let number = {
            let mut inner = self.lock();
            inner.temporary_next += 1;
            inner.temporary_next
        };
        let path = self.dir.join(format!("incoming-{number}{TEMPORARY_SUFFIX}"));
        let created = restore_folder(&*self.disk, &self.dir).and_then(|()| self.disk.open(&path, OpenMode::Create));
        let file = created.map_err(|source| SnapshotError::Io { file: path.clone(), source })?;
        Ok(Temporary {
            disk: Arc::clone(&self.disk),
            file,
            path,
            written: 0,
            write_back: WriteBack::new(priority),
            is_read_soon: true,
            armed: true.into(),
        })
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Inner> {
        self.inner.lock().expect(LOCK)
    }
}

fn copy(disk: &dyn Disk, from: &dyn DiskFile, to: &Path) -> io::Result<()> {
    let file = disk.open(to, OpenMode::Create)?;
    let (mut buffer, mut offset) = (vec![0; BUFFER_BYTES], 0);
    loop {
        match from.read_at(&mut buffer, offset)? {
            0 => break,
            count => {
                file.write_at(&buffer[..count], offset)?;
                offset += count as u64;
            }
        }
    }
    file.sync_data()?;
    disk.sync_dir(crate::disk::parent(to))
}

fn open_file(disk: &dyn Disk, path: &Path) -> Result<Arc<dyn DiskFile>, SnapshotError> {
    disk.open(path, OpenMode::Read).map_err(|source| SnapshotError::Io { file: path.to_owned(), source })
}

/// A file that is removed unless it gets a final name.
struct Temporary {
    disk: Arc<dyn Disk>,
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    written: u64,
    write_back: WriteBack,
    /// If not, it is kept out of the system's cache, where it would take the place of the table.
    is_read_soon: bool,
    armed: std::sync::atomic::AtomicBool,
}

impl Temporary {
    fn io(&self, source: io::Error) -> SnapshotError {
        SnapshotError::Io { file: self.path.clone(), source }
    }
}

/// Takes a file's bytes, in order.
trait Sink {
    type Error;
    /// `repeats` are for who compresses.
    fn append(&mut self, bytes: &[u8], repeats: &[Repeat]) -> Result<(), Self::Error>;
}

impl Sink for Temporary {
    type Error = SnapshotError;

    fn append(&mut self, bytes: &[u8], _: &[Repeat]) -> Result<(), SnapshotError> {
        self.file.write_at(bytes, self.written).map_err(|source| self.io(source))?;
        self.written += bytes.len() as u64;
        let is_synced = self.write_back.advance(&*self.file, bytes.len()).map_err(|source| self.io(source))?;
        if is_synced && !self.is_read_soon {
            self.file.forget_cached(WHOLE_FILE);
        }
        Ok(())
    }
}

impl<W: io::Write> Sink for &mut GzipWriter<W> {
    type Error = io::Error;

    fn append(&mut self, bytes: &[u8], repeats: &[Repeat]) -> Result<(), io::Error> {
        self.write_with(bytes, repeats)
    }
}

/// How long the snapshot of a table with these totals is, in bytes.
pub(crate) fn file_bytes(applied: &Applied) -> u64 {
    let membership = applied.membership.as_ref().map_or(0, |(_, membership)| membership.len());
    let header = (HEAD_BYTES + TOTALS_BYTES + membership + 4) as u64;
    header + applied.keys * RECORD_HEAD_BYTES as u64 + applied.bytes + 8 + 32
}

/// Writes a view, without cells whose keys are `end` or greater, as the snapshot of a table with these totals; answers the SHA-256 of it
/// all. Fails when the totals are not those of the cells.
pub(crate) fn write_state(
    view: &dyn TableView,
    end: &[u8],
    applied: &Applied,
    out: &mut GzipWriter<impl io::Write>,
) -> Result<[u8; 32], PackError> {
    let mut writer = Writer::new(out, Hasher::parallel());
    writer.header(applied)?;
    let mut found = Applied { position: applied.position, membership: applied.membership.clone(), ..Applied::default() };
    let mut failed = None;
    view.visit(Bound::Unbounded, Bound::Excluded(end), &mut |key, revision, value| {
        found.count(key, revision, value);
        match writer.record(key, revision, value) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    if let Some(error) = failed {
        return Err(error.into());
    }
    if found != *applied {
        return Err(ReadError::Diverged { kept: Box::new(applied.clone()), found: Box::new(found) }.into());
    }
    Ok(writer.end()?.1)
}

impl Drop for Temporary {
    fn drop(&mut self) {
        if *self.armed.get_mut() {
            // Else the next open removes it.
            _ = self.disk.discard(&self.path);
        }
    }
}

/// Writes header, records and trailer.
struct Writer<S> {
    out: S,
    buffer: Vec<u8>,
    /// Where in the buffer the last record's key is; empty at its beginning.
    last_key: Range<usize>,
    /// Beginnings of keys that are those of the key before.
    repeats: Vec<Repeat>,
    hasher: Hasher,
    crc: u32,
}

impl<S: Sink> Writer<S> {
    fn new(out: S, hasher: Hasher) -> Writer<S> {
        Writer { out, buffer: Vec::with_capacity(BUFFER_BYTES), last_key: 0..0, repeats: Vec::new(), hasher, crc: 0 }
    }

    fn header(&mut self, applied: &Applied) -> Result<(), S::Error> {
        let membership = applied.membership.as_ref().map_or(&[][..], |(_, membership)| membership);
        let buffer = &mut self.buffer;
        buffer.put_slice(MAGIC);
        buffer.put_u32_le(SNAPSHOT_VERSION);
        buffer.put_u32_le(length_field(membership.len()));
        put_position(buffer, applied.position);
        put_position(buffer, applied.membership.as_ref().map(|(position, _)| *position));
        buffer.put_u64_le(applied.keys);
        buffer.put_u64_le(applied.bytes);
        buffer.put_slice(&applied.hash.to_bytes());
        buffer.put_slice(membership);
        self.crc = crc32c::crc32c(buffer);
        buffer.put_u32_le(self.crc);
        self.drain(0)
    }

    fn record(&mut self, key: &[u8], revision: Revision, value: &[u8]) -> Result<(), S::Error> {
        let mut head = [0; RECORD_HEAD_BYTES];
        head[4..8].copy_from_slice(&length_field(key.len()).to_le_bytes());
        head[8..12].copy_from_slice(&length_field(value.len()).to_le_bytes());
        head[12..].copy_from_slice(&revision.0.to_le_bytes());
        for part in [&head[4..], key, value] {
            self.crc = crc32c::crc32c_append(self.crc, part);
        }
        head[..4].copy_from_slice(&self.crc.to_le_bytes());
        let at = self.buffer.len() + RECORD_HEAD_BYTES;
        let (bytes, distance) = (common_prefix_bytes(&self.buffer[self.last_key.clone()], key), at - self.last_key.start);
        if bytes >= REPEAT_BYTES_MIN && distance <= REPEAT_DISTANCE_MAX {
            self.repeats.push(Repeat { at, bytes, distance });
        }
        self.last_key = at..at + key.len();
        for part in [&head[..], key, value] {
            self.buffer.extend_from_slice(part);
        }
        self.drain(BUFFER_BYTES)
    }

    fn drain(&mut self, above: usize) -> Result<(), S::Error> {
        if self.buffer.len() > above {
            self.out.append(&self.buffer, &self.repeats)?;
            self.hasher.take(&mut self.buffer);
            self.repeats.clear();
            self.last_key = 0..0;
        }
        Ok(())
    }

    /// Writes the trailer; answers the SHA-256 of the whole file.
    fn end(mut self) -> Result<(S, [u8; 32]), S::Error> {
        self.crc = crc32c::crc32c_append(self.crc, &END.to_le_bytes());
        self.buffer.put_u32_le(self.crc);
        self.buffer.put_u32_le(END);
        self.drain(0)?;
        let mut whole = self.hasher.finish();
        let sum = whole.clone().finish();
        self.out.append(&sum, &[])?;
        whole.update(&sum);
        Ok((self.out, whole.finish()))
    }
}

/// Takes in a snapshot's bytes, in order. Dropped before [`Receiver::finish`], it leaves nothing behind.
pub struct Receiver {
    temporary: Temporary,
    bytes_max: u64,
    /// Over all that is in the file.
    sha: Sha256,
    /// What has come and is not in the file yet. It holds at least the last [`SHA_BYTES`], which may be the trailer's SHA-256.
    pending: Vec<u8>,
}

impl Receiver {
    /// How many bytes have come so far: where the next piece belongs.
    pub fn received(&self) -> u64 {
        self.temporary.written + self.pending.len() as u64
    }

    /// Appends the next piece. Small pieces are buffered, so a later call may report that the disk is full. After an error, drop the receiver.
    pub fn write(&mut self, chunk: &[u8]) -> Result<(), SnapshotError> {
        if chunk.len() as u64 > self.bytes_max - self.received() {
            return Err(SnapshotError::TooLong { bytes_max: self.bytes_max });
        }
        self.pending.extend_from_slice(chunk);
        if self.pending.len() >= BUFFER_BYTES { self.write_pending() } else { Ok(()) }
    }

    /// Writes and hashes all that is pending, except the last [`SHA_BYTES`].
    fn write_pending(&mut self) -> Result<(), SnapshotError> {
        let count = self.pending.len().saturating_sub(SHA_BYTES);
        let bytes = self.pending.drain(..count);
        self.sha.update(bytes.as_slice());
        self.temporary.append(bytes.as_slice(), &[])
    }

    /// The SHA-256 of all that has come.
    pub(crate) fn sha256(&self) -> [u8; SHA_BYTES] {
        let mut whole = self.sha.clone();
        whole.update(&self.pending);
        whole.finish()
    }

    /// Syncs and verifies all of it. It replaces nothing until [`SnapshotStore::keep`].
    pub fn finish(mut self) -> Result<SnapshotReader, SnapshotError> {
        self.write_pending()?;
        let Receiver { mut temporary, sha, pending, .. } = self;
        temporary.append(&pending, &[])?;
        temporary.file.sync_data().map_err(|source| temporary.io(source))?;
        let reader = SnapshotReader::verify(Arc::clone(&temporary.file), temporary.path.clone(), Pass::Received { sha: sha.finish() })?;
        Ok(SnapshotReader { temporary: Some(temporary), ..reader })
    }
}

/// The bytes of a snapshot file, to be sent.
#[derive(Clone)]
pub struct SnapshotSource {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    info: SnapshotInfo,
}

impl SnapshotSource {
    /// What it is of.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// Up to `bytes_max` bytes (at most [`CHUNK_BYTES_MAX`]) from `offset`; none at the end.
    pub fn read_chunk(&self, offset: u64, bytes_max: usize) -> Result<Bytes, SnapshotError> {
        let left = self.info.file_bytes.saturating_sub(offset);
        let length = usize::try_from(left).unwrap_or(usize::MAX).min(bytes_max).min(CHUNK_BYTES_MAX);
        let mut chunk = BytesMut::zeroed(length);
        self.file.read_exact_at(&mut chunk, offset).map_err(|source| SnapshotError::Io { file: self.path.clone(), source })?;
        Ok(chunk.freeze())
    }
}

/// A snapshot file that was verified whole.
pub struct SnapshotReader {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    info: SnapshotInfo,
    /// The trailer's checksum, which is over the whole file.
    crc: u32,
    temporary: Option<Temporary>,
}

impl SnapshotReader {
    /// Opens a file and verifies all of it: reads it once.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::verify(open_file(disk, path)?, path.to_owned(), Pass::first())
    }

    fn verify(file: Arc<dyn DiskFile>, path: PathBuf, pass: Pass) -> Result<SnapshotReader, SnapshotError> {
        let mut scan = Scan::start(Arc::clone(&file), &path, pass)?;
        while scan.next()?.is_some() {}
        Ok(SnapshotReader { file, path, info: scan.info()?, crc: scan.crc, temporary: None })
    }

    /// What it is of.
    pub fn info(&self) -> &SnapshotInfo {
        &self.info
    }

    /// The totals of the table it holds.
    pub fn applied(&self) -> &Applied {
        &self.info.applied
    }

    /// Hands out the records in the order of their keys, and checks by their checksums that they are those that were verified. What was
    /// taken may be used only when the end came without an error.
    pub fn records(&self) -> Result<Records, SnapshotError> {
        Ok(Records { scan: Scan::start(Arc::clone(&self.file), &self.path, Pass::Again { crc: self.crc })?, done: false })
    }
}

/// The records of a snapshot. Ends after the first error.
pub struct Records {
    scan: Scan,
    done: bool,
}

impl Iterator for Records {
    type Item = Result<Record, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.done {
            return None;
        }
        let next = self.scan.next().transpose();
        self.done = !matches!(next, Some(Ok(_)));
        next
    }
}

/// What is known of a file before it is read. Without the processor's SHA instructions, most of the time of reading is that of hashing.
enum Pass {
    /// Nothing: both hashes are computed, the state's and this one over the file.
    First(Box<Sha256>),
    /// The SHA-256 that its trailer must have, computed while it came in. The state's hash is computed.
    Received { sha: [u8; SHA_BYTES] },
    /// It was verified, and its trailer had this checksum. No hash is computed.
    Again { crc: u32 },
}

impl Pass {
    fn first() -> Pass {
        Pass::First(Box::default())
    }
}

/// Reads a file from front to end, checking all that can be checked at each place.
struct Scan {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    buffer: BytesMut,
    /// Where in the file `buffer` begins.
    offset: u64,
    pass: Pass,
    crc: u32,
    applied: Applied,
    found: Applied,
    last_key: Bytes,
}

impl Scan {
    fn start(file: Arc<dyn DiskFile>, path: &Path, pass: Pass) -> Result<Scan, SnapshotError> {
        let mut scan = Scan {
            file,
            path: path.to_owned(),
            buffer: BytesMut::new(),
            offset: 0,
            pass,
            crc: 0,
            applied: Applied::default(),
            found: Applied::default(),
            last_key: Bytes::new(),
        };
        scan.header()?;
        Ok(scan)
    }

    fn info(&self) -> Result<SnapshotInfo, SnapshotError> {
        let file_bytes = self.file.len().map_err(|source| self.io(source))?;
        Ok(SnapshotInfo { applied: self.applied.clone(), file_bytes })
    }

    fn io(&self, source: io::Error) -> SnapshotError {
        SnapshotError::Io { file: self.path.clone(), source }
    }

    fn corrupt(&self, what: &'static str) -> SnapshotError {
        SnapshotError::Corrupt { file: self.path.clone(), offset: self.offset, what }
    }

    /// Makes at least `bytes` available in the buffer.
    fn fill(&mut self, bytes: usize, what: &'static str) -> Result<(), SnapshotError> {
        while self.buffer.len() < bytes {
            let have = self.buffer.len();
            self.buffer.resize(bytes.max(BUFFER_BYTES), 0);
            let read = self.file.read_at(&mut self.buffer[have..], self.offset + have as u64);
            self.buffer.truncate(have + *read.as_ref().unwrap_or(&0));
            if read.map_err(|source| self.io(source))? == 0 {
                return Err(self.corrupt(what));
            }
        }
        Ok(())
    }

    /// Takes bytes that [`Scan::fill`] made available.
    fn take(&mut self, bytes: usize) -> Bytes {
        let taken = self.buffer.split_to(bytes).freeze();
        self.offset += bytes as u64;
        if let Pass::First(sha) = &mut self.pass {
            sha.update(&taken);
        }
        taken
    }

    fn header(&mut self) -> Result<(), SnapshotError> {
        self.fill(HEAD_BYTES, "header cut short")?;
        if &self.buffer[..8] != MAGIC {
            return Err(self.corrupt("not a snapshot"));
        }
        let mut head = &self.buffer[8..HEAD_BYTES];
        let (version, membership_bytes) = (head.get_u32_le(), head.get_u32_le() as usize);
        if membership_bytes > MEMBERSHIP_BYTES_MAX {
            return Err(self.corrupt("length of the membership"));
        }
        let length = HEAD_BYTES + TOTALS_BYTES + membership_bytes;
        self.fill(length + 4, "header cut short")?;
        self.crc = crc32c::crc32c(&self.buffer[..length]);
        if self.buffer[length..length + 4] != self.crc.to_le_bytes() {
            return Err(self.corrupt("header fails its checksum"));
        }
        // After the checksum, whose place every version keeps: rot does not pass for a newer release.
        if version != SNAPSHOT_VERSION {
            return Err(SnapshotError::Version { file: self.path.clone(), version });
        }
        let start = self.corrupt("header's fields");
        let header = self.take(length + 4);
        self.applied = decode_totals(&header.slice(HEAD_BYTES..length)).ok_or(start)?;
        self.found = Applied { position: self.applied.position, membership: self.applied.membership.clone(), ..Applied::default() };
        Ok(())
    }

    fn next(&mut self) -> Result<Option<Record>, SnapshotError> {
        self.fill(8, "ends without a trailer")?;
        let mut head = &self.buffer[..8];
        let (checksum, key_bytes) = (head.get_u32_le(), head.get_u32_le());
        if key_bytes == END {
            return self.trailer(checksum).map(|()| None);
        }
        let key_bytes = key_bytes as usize;
        if key_bytes == 0 || key_bytes > KEY_BYTES_MAX {
            return Err(self.corrupt("length of a key"));
        }
        self.fill(RECORD_HEAD_BYTES, "record cut short")?;
        let mut head = &self.buffer[8..RECORD_HEAD_BYTES];
        let (value_bytes, revision) = (head.get_u32_le() as usize, Revision(head.get_u64_le()));
        if value_bytes > VALUE_BYTES_MAX {
            return Err(self.corrupt("length of a value"));
        }
        let length = RECORD_HEAD_BYTES + key_bytes + value_bytes;
        self.fill(length, "record cut short")?;
        self.crc = crc32c::crc32c_append(self.crc, &self.buffer[4..length]);
        if self.crc != checksum {
            return Err(self.corrupt("record fails its checksum"));
        }
        let key = &self.buffer[RECORD_HEAD_BYTES..RECORD_HEAD_BYTES + key_bytes];
        if *key <= self.last_key[..] {
            return Err(self.corrupt("keys are out of order"));
        }
        if !matches!(self.pass, Pass::Again { .. }) {
            self.found.count(key, revision, &self.buffer[RECORD_HEAD_BYTES + key_bytes..length]);
        }
        let record = self.take(length);
        let key = record.slice(RECORD_HEAD_BYTES..RECORD_HEAD_BYTES + key_bytes);
        self.last_key = key.clone();
        Ok(Some(Record { key, cell: Cell { revision, value: record.slice(RECORD_HEAD_BYTES + key_bytes..) } }))
    }

    fn trailer(&mut self, checksum: u32) -> Result<(), SnapshotError> {
        self.crc = crc32c::crc32c_append(self.crc, &END.to_le_bytes());
        if self.crc != checksum {
            return Err(self.corrupt("trailer fails its checksum"));
        }
        self.take(8);
        self.fill(SHA_BYTES, "trailer cut short")?;
        let sha = match &self.pass {
            Pass::First(sha) => sha.clone().finish(),
            Pass::Received { sha } => *sha,
            Pass::Again { crc } if *crc == checksum => return Ok(()),
            Pass::Again { .. } => return Err(self.corrupt("it is another snapshot than the one that was verified")),
        };
        if self.buffer[..SHA_BYTES] != sha {
            return Err(self.corrupt("SHA-256 over the file"));
        }
        self.take(SHA_BYTES);
        if self.found != self.applied {
            return Err(self.corrupt("counts or state hash are not those of the header"));
        }
        if self.file.len().map_err(|source| self.io(source))? != self.offset {
            return Err(self.corrupt("bytes after the trailer"));
        }
        Ok(())
    }
}

fn decode_totals(bytes: &Bytes) -> Option<Applied> {
    let mut reader = Reader::new(bytes);
    let position = reader.position("position").ok()?;
    let membership_position = reader.position("membership's position").ok()?;
    let (keys, table_bytes) = (reader.u64("keys").ok()?, reader.u64("bytes").ok()?);
    let hash = StateHash::from_bytes(reader.array("hash").ok()?);
    let membership = match (membership_position, reader.rest()) {
        (Some(position), membership) => Some((position, membership)),
        (None, membership) if membership.is_empty() => None,
        (None, _) => return None,
    };
    Some(Applied { position, membership, keys, bytes: table_bytes, hash })
}
