//! [`LsmTable`]: the table as a log-structured merge tree (O'Neil, Cheng, Gawlick, O'Neil, Acta Informatica 33, 1996). The default.
//!
//! Always: an apply changes memory only; Raft's log is the write-ahead log. A flush writes the changes as one sorted run and names it in the
//! manifest, together with the totals and the applied position. So after a crash the table is as some flush left it: it may lag the log, never
//! lead it. Files are written once, from start to end. Reads never wait for a flush or a merge, and applies only if the memtable is full.
//! Knows nothing of what keys and values mean. Layout: `docs/storage-format.md`, "Table". Reasons: ADR 51.

mod cache;
mod chunks;
mod compaction;
mod entry;
mod filter;
mod folder;
mod index;
mod manifest;
mod merge;
mod policy;
mod run;
#[cfg(test)]
mod tests;
mod view;
mod writer;

use std::io;
use std::ops::{Bound, ControlFlow};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};

use types::{Index, Position};

use self::folder::{Flushed, TableFolder};
use self::run::{ReadFrom, Run};
use self::view::{Applying, View};
use super::memtable::Memtable;
use super::revision_cache::RevisionCache;
use super::{
    Applied, ApplyError, Committed, CompactError, CompactOptions, EngineError, FlushError, Outcome, ReadError, ReplaceError, ScrubError,
    Table, TableView, apply_all, apply_in_turn,
};
use crate::adoption::{Adoption, Put};
use crate::disk::{Disk, Priority};
use crate::scrub::IoThrottle;
use crate::snapshot::{Record, SnapshotReader};

pub use self::manifest::TABLE_VERSION;

/// Changes in memory at which an apply waits for a flush, in bytes.
const MEMTABLE_BYTES_MAX: usize = 64 << 20;

const LOCK: &str = "no code panics while it holds the table";

/// Why a table did not open.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// A file is not as it was written. Remove the table: it is rebuilt from snapshot and log, or from a peer.
    #[error("{} is corrupt: {reason}", file.display())]
    Corrupt {
        /// The manifest or a run.
        file: PathBuf,
        /// What is wrong, and where.
        reason: String,
    },
    /// Written by a newer release.
    #[error("{} has version {version}, this release reads up to {TABLE_VERSION}", file.display())]
    Version {
        /// The manifest.
        file: PathBuf,
        /// The version found.
        version: u32,
    },
    /// The disk failed.
    #[error("open {}", file.display())]
    Io {
        /// The file or folder.
        file: PathBuf,
        /// The disk's error.
        #[source]
        source: io::Error,
    },
}

/// Why one of the table's files could not be read or written.
#[derive(Debug)]
enum FileError {
    Corrupt { file: PathBuf, reason: String },
    Io { file: PathBuf, source: io::Error },
}

impl FileError {
    fn corrupt(file: &Path, reason: impl Into<String>) -> FileError {
        FileError::Corrupt { file: file.to_owned(), reason: reason.into() }
    }

    fn io(file: &Path, source: io::Error) -> FileError {
        FileError::Io { file: file.to_owned(), source }
    }
}

impl From<FileError> for OpenError {
    fn from(error: FileError) -> OpenError {
        match error {
            FileError::Corrupt { file, reason } => OpenError::Corrupt { file, reason },
            FileError::Io { file, source } => OpenError::Io { file, source },
        }
    }
}

impl From<FileError> for EngineError {
    fn from(error: FileError) -> EngineError {
        match error {
            FileError::Corrupt { file, reason } => EngineError::Engine(format!("{}: {reason}", file.display())),
            FileError::Io { file, source } => EngineError::Io { file, source },
        }
    }
}

impl From<FileError> for ReadError {
    fn from(error: FileError) -> ReadError {
        match error {
            FileError::Corrupt { file, reason } => ReadError::Corrupt(format!("{}: {reason}", file.display())),
            error @ FileError::Io { .. } => ReadError::Engine(error.into()),
        }
    }
}

/// A table in a folder of sorted runs. Its locks are taken in the order of its fields.
pub struct LsmTable {
    folder: TableFolder,
    /// Held by a merge, from start to end.
    compacting: Mutex<()>,
    /// Held while the manifest changes: by a flush or a replacement from start to end, and by a merge at its end.
    files: Mutex<Files>,
    /// Callers that wait for `files` while no entry is applied. A flush does not rest meanwhile.
    urgent_waiters: AtomicUsize,
    /// Held by an apply or a replacement, and by a flush while it freezes the active memtable.
    applying: Mutex<RevisionCache>,
    /// Held for a few lines.
    published: Mutex<Published>,
}

/// The runs on the disk.
struct Files {
    flushed: Flushed,
    /// The number of the newest run that a merge is reading.
    merging: Option<u64>,
}

/// What readers see.
struct Published {
    view: Arc<View>,
    durable: Option<Position>,
    /// After an error or a close, nothing is read or changed.
    is_unusable: bool,
}

impl LsmTable {
    /// Opens the table in `folder`, or makes an empty one.
    ///
    /// Reads every file and verifies its checksums: damage is an error now, when the table can be rebuilt, and not later for a request.
    pub fn open(disk: Arc<dyn Disk>, folder: &Path) -> Result<LsmTable, OpenError> {
        let (folder, flushed) = TableFolder::open(disk, folder)?;
        let Flushed { applied, runs } = flushed.clone();
        let durable = applied.position;
        let view = View {
            applied,
            moment: 0,
            active: Arc::default(),
            frozen: None,
            flush_peak_bytes: 0,
            runs,
            cache: Arc::default(),
            write_filter: Arc::default(),
        };
        Ok(LsmTable {
            folder,
            compacting: Mutex::new(()),
            files: Mutex::new(Files { flushed, merging: None }),
            urgent_waiters: AtomicUsize::new(0),
            applying: Mutex::default(),
            published: Mutex::new(Published { view: Arc::new(view), durable, is_unusable: false }),
        })
    }

    /// Removes the files of a table that is not open, so that the next open starts with an empty one. Call it again if it is interrupted.
    pub fn remove(disk: &dyn Disk, folder: &Path) -> io::Result<()> {
        TableFolder::clear(disk, folder)
    }

    fn files(&self) -> MutexGuard<'_, Files> {
        self.files.lock().expect(LOCK)
    }

    /// Like [`LsmTable::files`], but a flush that is under way goes on at full speed.
    fn files_urgently(&self) -> MutexGuard<'_, Files> {
        self.urgent_waiters.fetch_add(1, Relaxed);
        let files = self.files();
        self.urgent_waiters.fetch_sub(1, Relaxed);
        files
    }

    fn published(&self) -> MutexGuard<'_, Published> {
        self.published.lock().expect(LOCK)
    }

    fn current(&self) -> Result<Arc<View>, EngineError> {
        let published = self.published();
        if published.is_unusable { Err(EngineError::Failed) } else { Ok(Arc::clone(&published.view)) }
    }

    /// The priority of a flush or a merge that begins now.
    fn priority(&self) -> Priority {
        if self.published().view.is_under_write_pressure() { Priority::Foreground } else { Priority::Background }
    }

    /// Shows readers a changed view.
    fn publish(&self, change: impl FnOnce(&mut View)) {
        let mut published = self.published();
        let mut view = View::clone(&published.view);
        change(&mut view);
        let old = std::mem::replace(&mut published.view, Arc::new(view));
        // It may be the last holder of a memtable, which takes long to free.
        drop((published, old));
    }

    /// Makes the table unusable until it is opened again.
    fn fail(&self, error: impl Into<EngineError>) -> EngineError {
        self.published().is_unusable = true;
        error.into()
    }

    /// Makes `next` durable, shows its runs to readers together with `change`, and removes the runs that it does not have.
    fn commit(&self, files: &mut Files, next: Flushed, change: impl FnOnce(&mut View)) -> Result<(), EngineError> {
        self.folder.commit(&next).map_err(|error| self.fail(error))?;
        self.publish(|view| {
            view.runs = Arc::clone(&next.runs);
            change(view);
        });
        self.published().durable = next.applied.position;
        let old = std::mem::replace(&mut files.flushed, next);
        for run in old.runs.iter().filter(|run| !files.flushed.runs.iter().any(|kept| Arc::ptr_eq(kept, run))) {
            self.folder.remove(run);
        }
        Ok(())
    }

    /// Applies entries that are not adoptions.
    fn apply_to_memtable(&self, committed: &[Committed]) -> Result<Vec<Outcome>, ApplyError> {
        if self.is_full() {
            self.flush().map_err(|FlushError(error)| error)?;
        }
        let mut known = self.applying.lock().expect(LOCK);
        let mut next = View::clone(&*self.current()?);
        next.moment += 1;
        let mut applied = next.applied.clone();
        let outcomes = apply_all(&mut Applying { view: &next, known: &mut known }, &mut applied, committed);
        match &outcomes {
            Ok(_) => self.publish(|view| (view.applied, view.moment) = (applied, next.moment)),
            Err(ApplyError::Order { .. } | ApplyError::Membership { .. }) => {}
            // The memtable holds a part of it.
            Err(ApplyError::Read(_) | ApplyError::Engine(_)) => self.published().is_unusable = true,
        }
        outcomes
    }

    /// Carries out an adoption. Its cells go straight into runs, so memory holds none of them.
    fn adopt(&self, position: Position, adoption: &Adoption) -> Result<Outcome, ApplyError> {
        let mut files = self.files_urgently();
        let mut known = self.applying.lock().expect(LOCK);
        known.clear();
        let view = self.current()?;
        let outcome = match adoption.check(&*view)? {
            Some(conflict) => conflict,
            None => match self.replace_all(&mut files, |put| Ok(adoption.carry_out(&*view, &view.applied, position, put)?)) {
                Ok(true) => return Ok(Outcome::Applied),
                Ok(false) => adoption.not_staged(),
                Err(error) => {
                    self.published().is_unusable = true;
                    return Err(error);
                }
            },
        };
        self.publish(|view| view.applied.position = Some(position));
        Ok(outcome)
    }

    /// Puts other cells in the place of all, durably, and returns whether it did. The caller holds `applying`.
    ///
    /// `fill` hands over each key once, and returns the totals, or `None` to change nothing. A key that does not rise begins another run.
    fn replace_all<E: From<EngineError>>(
        &self,
        files: &mut Files,
        fill: impl FnOnce(&mut Put<'_>) -> Result<Option<Applied>, E>,
    ) -> Result<bool, E> {
        let mut runs = Vec::new();
        let write = || -> Result<Option<Applied>, E> {
            let mut writer = self.folder.create_run(Priority::Foreground).map_err(EngineError::from)?;
            let applied = fill(&mut |key, revision, value| {
                if !writer.accepts(key) {
                    runs.extend(std::mem::replace(&mut writer, self.folder.create_run(Priority::Foreground)?).finish()?);
                }
                Ok(writer.put(key, Some((revision, value)))?)
            })?;
            if applied.is_some() {
                runs.extend(writer.finish().map_err(EngineError::from)?);
            }
            Ok(applied)
        };
        let written = write();
        let Ok(Some(applied)) = written else {
            runs.iter().for_each(|run| self.folder.remove(run));
            return written.map(|_| false);
        };
        let next = Flushed { applied: applied.clone(), runs: runs.into_iter().rev().map(Arc::new).collect() };
        self.commit(files, next, |view| (view.applied, view.active, view.frozen) = (applied, Arc::default(), None))?;
        Ok(true)
    }

    /// Writes the newest version of each key. `None`: the memtable is empty.
    fn write_memtable(&self, memtable: &Memtable) -> Result<Option<Run>, FileError> {
        let mut writer = self.folder.create_run(self.priority())?;
        let mut changes = memtable.cursor(Bound::Unbounded, Bound::Unbounded, u64::MAX);
        while let Some((key, cell)) = changes.next() {
            if self.urgent_waiters.load(Relaxed) > 0 {
                writer.hurry();
            }
            writer.put(&key, cell.as_ref().map(|cell| (cell.revision, &cell.value[..])))?;
        }
        writer.finish()
    }
}

impl Table for LsmTable {
    fn view(&self) -> Result<Arc<dyn TableView>, ReadError> {
        Ok(self.current()?)
    }

    fn apply(&self, committed: &[Committed]) -> Result<Vec<Outcome>, ApplyError> {
        let position = {
            let view = self.current()?;
            view.write_filter.note(committed);
            view.applied.position
        };
        apply_in_turn(position, committed, &mut |part| self.apply_to_memtable(part), &mut |position, adoption| {
            self.adopt(position, adoption)
        })
    }

    fn applied(&self) -> Applied {
        self.published().view.applied.clone()
    }

    fn flush(&self) -> Result<Option<Position>, FlushError> {
        let mut files = if self.is_full() { self.files_urgently() } else { self.files() };
        let (memtable, applied) = {
            let _applying = self.applying.lock().expect(LOCK);
            let view = self.current()?;
            if view.applied.position == files.flushed.applied.position {
                return Ok(view.applied.position);
            }
            let next = Arc::new(view.active.successor());
            let flush_peak_bytes = view.active.bytes().max(view.flush_peak_bytes / 8 * 7);
            self.publish(|view| {
                view.frozen = Some(std::mem::replace(&mut view.active, next));
                view.flush_peak_bytes = flush_peak_bytes;
            });
            (Arc::clone(&view.active), view.applied.clone())
        };
        let run = self.write_memtable(&memtable).map_err(|error| self.fail(error))?;
        let runs = run.map(Arc::new).into_iter().chain(files.flushed.runs.iter().cloned()).collect();
        self.commit(&mut files, Flushed { applied, runs }, |view| view.frozen = None)?;
        match self.limit_runs(&mut files) {
            Ok(()) => {}
            Err(CompactError::Read(error)) => return Err(self.fail(EngineError::Engine(error.to_string())).into()),
            // A full disk, for example. The flush is done, and the next one tries again.
            Err(CompactError::Write(error)) => tracing::warn!(error = &error as &dyn std::error::Error, "cannot merge the table's runs"),
        }
        Ok(files.flushed.applied.position)
    }

    fn close(&self) -> Result<(), FlushError> {
        let flushed = self.flush();
        self.published().is_unusable = true;
        self.await_merge();
        flushed.map(drop)
    }

    fn is_full(&self) -> bool {
        self.unflushed_bytes() >= MEMTABLE_BYTES_MAX as u64
    }

    fn unflushed_bytes(&self) -> u64 {
        self.current().map_or(0, |view| view.active.bytes() as u64)
    }

    fn has_found_damage(&self) -> bool {
        self.published().view.runs.iter().any(|run| run.has_bad_block())
    }

    fn missing_file(&self) -> Option<PathBuf> {
        self.folder.missing_file(&self.files().flushed)
    }

    fn durable(&self) -> Option<Position> {
        self.published().durable
    }

    fn note_snapshot(&self, _: Position) {}

    fn disk_bytes(&self) -> u64 {
        self.published().view.runs.iter().map(|run| run.info.file_bytes()).sum()
    }

    fn scrub(&self, throttle: &Arc<IoThrottle>) -> Result<(), ScrubError> {
        let Flushed { applied, runs } = {
            let files = self.files();
            self.folder.verify_manifest(&files.flushed)?;
            files.flushed.clone()
        };
        for run in runs.iter() {
            run.verify(throttle, ReadFrom::Disk)?;
        }
        // Right checksums do not show a defect of this program or of its memory. The totals do.
        let mut found = Applied { position: applied.position, membership: applied.membership.clone(), ..Applied::default() };
        let stopped = merge::merge([], &runs, (Bound::Unbounded, Bound::Unbounded), |key, cell| {
            if let Some((revision, value)) = cell {
                found.count(key, revision, value);
            }
            let bytes = key.len() + cell.map_or(0, |(_, value)| value.len());
            throttle.pass(bytes as u64).map_or_else(ControlFlow::Break, ControlFlow::Continue)
        });
        match stopped.map_err(OpenError::from)? {
            Some(stopped) => Err(stopped.into()),
            None if found == applied => self.missing_file().map_or(Ok(()), |file| Err(ScrubError::Missing(file))),
            None => Err(ReadError::Diverged { kept: Box::new(applied), found: Box::new(found) }.into()),
        }
    }

    fn compact(&self, options: CompactOptions) -> Result<bool, CompactError> {
        self.merge_if_due(options)
    }

    fn replace(&self, snapshot: &mut SnapshotReader) -> Result<(), ReplaceError> {
        let mut files = self.files_urgently();
        let mut known = self.applying.lock().expect(LOCK);
        known.clear();
        let (view, applied) = (self.current()?, snapshot.applied().clone());
        view.write_filter.note_all(applied.position.max(view.applied.position).map_or(Index(0), |position| position.index));
        let fill = |put: &mut Put<'_>| {
            for record in snapshot.records()? {
                let Record { key, cell } = record?;
                put(&key, cell.revision, &cell.value)?;
            }
            Ok(Some(applied))
        };
        self.replace_all(&mut files, fill).map(drop)
    }
}
