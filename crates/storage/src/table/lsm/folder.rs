//! [`TableFolder`]: the table's files: a manifest, and the runs that it names.
//!
//! Always: a run and its name are durable before a manifest names it, and a run is removed only after a manifest without it is durable. So a crash
//! can leave runs that no manifest names, and the next open removes them. An open that finds damage changes nothing.
//! Knows no memtables and no locks: one caller at a time commits.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::manifest::{Manifest, manifest_path};
use super::run::{ReadFrom, Run, run_number, run_path};
use super::writer::RunWriter;
use super::{FileError, OpenError};
use crate::disk::{Disk, Priority, SpaceGuard, is_missing, parent, remove_temporary, restore_folder};
use crate::scrub::IoThrottle;
use crate::table::{Applied, ScrubError};

/// An open folder.
pub(super) struct TableFolder {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    next_number: AtomicU64,
}

/// The durable state of a table, with its runs open.
#[derive(Clone)]
pub(super) struct Flushed {
    pub(super) applied: Applied,
    /// Newest first.
    pub(super) runs: Arc<[Arc<Run>]>,
}

impl Flushed {
    pub(super) fn manifest(&self) -> Manifest {
        Manifest { applied: self.applied.clone(), runs: self.runs.iter().map(|run| run.info).collect() }
    }
}

impl TableFolder {
    /// Opens the folder and verifies all of its files, or makes an empty table in it.
    pub(super) fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<(TableFolder, Flushed), OpenError> {
        let io = |source| FileError::io(path, source);
        disk.create_dir_all(path).map_err(io)?;
        let found: Vec<u64> = disk.list(path).map_err(io)?.iter().filter_map(|name| run_number(name)).collect();
        if found.is_empty() && !disk.exists(&manifest_path(path)).map_err(io)? {
            disk.sync_dir(parent(path)).map_err(io)?;
            Manifest::default().write(&*disk, path)?;
        }
        let manifest = Manifest::read(&*disk, path)?;
        let open = |info| -> Result<Arc<Run>, OpenError> {
            let run = Run::open(&*disk, path, info)?;
            match run.verify(&IoThrottle::unbounded(), ReadFrom::Cache) {
                Err(ScrubError::File(error)) => Err(error),
                Err(error) => unreachable!("an unbounded check of a file fails for that file only: {error}"),
                Ok(()) => Ok(Arc::new(run)),
            }
        };
        let runs = manifest.runs.iter().copied().map(open).collect::<Result<_, _>>().map_err(|error| match error {
            // Either file may be the wrong one.
            OpenError::Corrupt { file, reason } => {
                OpenError::Corrupt { file, reason: format!("{reason} (according to {})", manifest_path(path).display()) }
            }
            error => error,
        })?;
        // The last process may have ended between the manifest's rename and this sync.
        disk.sync_dir(path).map_err(io)?;
        remove_temporary(&*disk, path).map_err(io)?;
        for number in found.iter().filter(|number| manifest.runs.iter().all(|run| run.number != **number)) {
            disk.remove(&run_path(path, *number)).map_err(io)?;
        }
        let next_number = AtomicU64::new(found.iter().max().map_or(1, |number| number.wrapping_add(1)));
        Ok((TableFolder { disk, path: path.to_owned(), next_number }, Flushed { applied: manifest.applied, runs }))
    }

    /// Removes all files of a table that is not open. If it is interrupted, the rest may be a damaged table.
    pub(super) fn clear(disk: &dyn Disk, path: &Path) -> io::Result<()> {
        if !disk.exists(path)? {
            return Ok(());
        }
        disk.list(path)?.iter().try_for_each(|name| disk.remove(&path.join(name)))?;
        disk.sync_dir(path)
    }

    /// Free space on the disk; 0 if that is not known.
    pub(super) fn free_bytes(&self) -> u64 {
        self.disk.free_bytes(&self.path).unwrap_or(0)
    }

    /// Returns [`SpaceGuard::admit`] for one file of this folder.
    pub(super) fn guard_space(&self) -> impl FnMut(usize) -> Result<(), FileError> {
        let mut guard = SpaceGuard::new(&*self.disk, &self.path);
        move |bytes| guard.admit(bytes).map_err(|source| FileError::io(&self.path, source))
    }

    pub(super) fn create_run(&self, priority: Priority) -> Result<RunWriter, FileError> {
        restore_folder(&*self.disk, &self.path).map_err(|source| FileError::io(&self.path, source))?;
        RunWriter::create(&self.disk, &self.path, self.next_number.fetch_add(1, Ordering::Relaxed), priority)
    }

    /// Makes `next` the durable state. After an error, the next open may find either state.
    pub(super) fn commit(&self, next: &Flushed) -> Result<(), FileError> {
        self.disk.sync_dir(&self.path).map_err(|source| FileError::io(&self.path, source))?;
        next.manifest().write(&*self.disk, &self.path)
    }

    /// Removes the file of a run that the manifest does not name.
    pub(super) fn remove(&self, run: &Run) {
        if let Err(error) = self.disk.discard(&run.path) {
            tracing::warn!(%error, file = %run.path.display(), "cannot remove a run that is no longer needed: the next start does");
        }
    }

    /// Checks that the manifest on the disk, if it is still there, is that of `flushed`.
    pub(super) fn verify_manifest(&self, flushed: &Flushed) -> Result<(), OpenError> {
        let path = manifest_path(&self.path);
        if !is_missing(&*self.disk, &path) && Manifest::read(&*self.disk, &self.path)? != flushed.manifest() {
            return Err(FileError::corrupt(&path, "it is not the one that was written last").into());
        }
        Ok(())
    }

    /// The first file of `flushed` that is not in the folder.
    pub(super) fn missing_file(&self, flushed: &Flushed) -> Option<PathBuf> {
        let runs = flushed.runs.iter().rev().map(|run| run.path.clone());
        runs.chain([manifest_path(&self.path)]).find(|path| is_missing(&*self.disk, path))
    }
}
