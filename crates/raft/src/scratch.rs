//! [`Scratch`]: space on this node's disk for snapshots that do not come from Raft, such as an uploaded backup or a restore drill.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use storage::datadir::scratch_folder;
use storage::snapshot::{Receiver, SnapshotError};
use storage::{Disk, LsmTable, Table};

use crate::data_folder::{DISK_RESERVE_BYTES, DataFolder};
use crate::handle::Raft;
use crate::replica::Replica;

/// Receives snapshot files, and makes tables, beside those that Raft keeps. Each is removed when it is dropped.
#[derive(Clone)]
pub struct Scratch {
    folder: Arc<DataFolder>,
    replica: Replica,
}

impl Scratch {
    /// Makes room for a file of `bytes` bytes, if they fit on the disk beside the reserve ([`DISK_RESERVE_BYTES`]).
    pub fn receive(&self, bytes: u64) -> Result<Receiver, SnapshotError> {
        self.check_space(bytes).map_err(|source| SnapshotError::Io { file: self.folder.path().to_owned(), source })?;
        self.replica.receive_upload(bytes)
    }

    /// Refuses `bytes` that do not fit beside the reserve, without which this node would take no writes.
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        let free = self.folder.free_bytes()?;
        if bytes > free.saturating_sub(DISK_RESERVE_BYTES) {
            let text = format!("{bytes} bytes do not fit: {free} bytes are free, of which {DISK_RESERVE_BYTES} are reserved");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Ok(())
    }
}

/// A temporary table. Its files are removed when this is dropped.
pub struct ScratchTable {
    table: Option<LsmTable>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl ScratchTable {
    /// The table.
    pub fn table(&self) -> &dyn Table {
        self.table.as_ref().expect("it goes when this is dropped")
    }
}

impl Drop for ScratchTable {
    fn drop(&mut self) {
        self.table = None;
        if let Err(error) = LsmTable::remove(&*self.disk, &self.path) {
            // The next start removes it.
            tracing::warn!(%error, "cannot remove a temporary table");
        }
    }
}

impl Scratch {
    /// An empty temporary table for the content of a snapshot of `bytes` bytes, if as many fit on the disk beside the reserve. One at a time for
    /// each `name`.
    pub fn table(&self, name: &str, bytes: u64) -> Result<ScratchTable, storage::table::OpenError> {
        let disk = self.folder.disk();
        let path = scratch_folder(self.folder.path()).join(name);
        let io = |source| storage::table::OpenError::Io { file: path.clone(), source };
        LsmTable::remove(&**disk, &path).map_err(io)?;
        self.check_space(bytes).map_err(io)?;
        let table = LsmTable::open(Arc::clone(disk), &path)?;
        Ok(ScratchTable { table: Some(table), disk: Arc::clone(disk), path })
    }
}

impl Raft {
    /// Space on this node's disk for files that do not belong to Raft.
    pub fn scratch(&self) -> Scratch {
        Scratch { folder: Arc::clone(&self.core.data_folder), replica: self.core.replica.clone() }
    }

    /// The disk of this node's files.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(self.core.data_folder.disk())
    }
}
