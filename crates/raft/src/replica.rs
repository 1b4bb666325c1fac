//! [`Replica`]: this node's copy of the cluster's data: the log, the table and the kept snapshot.
//!
//! Always: log and snapshot together hold all that the table holds, so that each can be made again from the others.
//! Openraft writes them through [`crate::log_store`] and [`crate::machine`]. What this node does to them by itself is here: it keeps them small
//! ([`compaction`]) and repairs them ([`scrub`]).

pub mod compaction;
pub(crate) mod scrub;
pub(crate) mod snapshots;

use std::io;
use std::sync::Arc;

use storage::log::LogStats;
use storage::snapshot::{Receiver, SnapshotError};
use storage::{Applied, Log, Table, TableView};
use tokio_util::sync::CancellationToken;
use types::{Index, Position};

use crate::machine::blocking;
use crate::proofs::Proofs;
use snapshots::{Incoming, SharedSnapshots};

/// Cheap to clone; clones share the same files.
#[derive(Clone)]
pub(crate) struct Replica {
    log: Log,
    table: Arc<dyn Table>,
    snapshots: SharedSnapshots,
}

impl Replica {
    pub(crate) fn new(log: Log, table: Arc<dyn Table>, snapshots: SharedSnapshots) -> Replica {
        Replica { log, table, snapshots }
    }

    /// The table as it is now.
    pub(crate) fn view(&self) -> Result<Arc<dyn TableView>, storage::table::ReadError> {
        self.table.view()
    }

    /// What the table has applied, and how much it holds.
    pub(crate) fn applied(&self) -> Applied {
        self.table.applied()
    }

    pub(crate) fn log_stats(&self) -> LogStats {
        self.log.stats()
    }

    pub(crate) fn is_in_log(&self, position: Position) -> bool {
        self.log.position(position.index) == Some(position)
    }

    /// The newest entry that is kept in any form.
    pub(crate) fn last(&self) -> Option<Position> {
        let bounds = self.log.bounds();
        bounds.last.max(bounds.purged).max(self.table.applied().position)
    }

    /// The last entry of the kept snapshot.
    pub(crate) fn snapshot_position(&self) -> Option<Position> {
        self.snapshots.store().current().and_then(|info| info.applied.position)
    }

    /// Makes room for a snapshot that a leader sends. It takes the place of one that is still arriving, and gives way to the next one or when `stop`
    /// is cancelled: the returned token tells.
    pub(crate) fn receive_snapshot(&self, size_bytes: u64, stop: CancellationToken) -> io::Result<(Incoming, CancellationToken)> {
        self.snapshots.supersede(&stop);
        Ok((self.snapshots.receive(size_bytes)?, stop))
    }

    /// Makes room for a snapshot that does not come from a leader.
    pub(crate) fn receive_upload(&self, size_bytes: u64) -> Result<Receiver, SnapshotError> {
        self.snapshots.store().receive(size_bytes)
    }

    /// The first entry, of those that are applied and still in the log, that no member with the cluster's keys has proposed.
    pub(crate) async fn find_forged(&self, proofs: &Arc<Proofs>, applied: Index) -> Option<Index> {
        let (log, proofs) = (self.log.clone(), Arc::clone(proofs));
        blocking(move || Ok(proofs.find_forged(&log, applied))).await.ok().flatten()
    }

    /// Makes the table durable and closes it.
    pub(crate) async fn close(&self) -> io::Result<()> {
        let table = Arc::clone(&self.table);
        blocking(move || table.close().map_err(io::Error::other)).await
    }
}
