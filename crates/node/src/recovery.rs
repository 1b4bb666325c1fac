//! Opening log, table and snapshot, and what to do where one of them is damaged.
//!
//! Always: damage is named, with file and offset, and moved aside, never deleted; a node with peers then begins anew with what they
//! have, and does not vote until it has caught up ([`raft::Raft::begin`]); one without peers gives up only what the rest of its files
//! holds as well, and else refuses to start.
//! What an operator does: `docs/operate/repair.md`.

#[cfg(test)]
mod rot;

use std::sync::Arc;

use raft::{Raft, StartError};
use storage::datadir::{DataDir, OpenError as FolderError, given_up};
use storage::log::OpenError as LogError;
use storage::quarantine::{self, Quarantined, Scope};
use storage::snapshot::SnapshotError;
use storage::table::OpenError as TableError;
use storage::{Disk, Flusher, Log, LogOptions, LsmTable, SnapshotStore, Table};
use types::FeatureLevels;

use crate::boot::RunError;
use crate::config::Config;
use crate::peers;

/// Table, snapshot and all: more cannot be moved aside one after the other.
const ATTEMPTS_MAX: usize = 4;

/// What Raft is started over.
pub(crate) struct State {
    pub(crate) log: (Log, Flusher),
    pub(crate) table: Arc<dyn Table>,
    pub(crate) snapshots: SnapshotStore,
}

/// Whether another node has what this one has.
fn has_peers(config: &Config, disk: &dyn Disk, folder: &std::path::Path) -> bool {
    peers::knows_others(config, disk, folder)
}

/// Opens the data folder; one whose identity is damaged begins anew, where there are peers.
pub(crate) fn open_folder(
    config: &Config,
    disk: &Arc<dyn Disk>,
    folder: &std::path::Path,
    levels: FeatureLevels,
) -> Result<DataDir, RunError> {
    if let Some(why) = given_up(&**disk, folder).map_err(RunError::Quarantine)? {
        return Err(RunError::GivenUp { folder: folder.to_owned(), why });
    }
    let node = &config.storage.node_id;
    let open = || DataDir::open_at(Arc::clone(disk), folder, node, None, levels);
    match open() {
        Err(error @ FolderError::Corrupt { .. }) if has_peers(config, &**disk, folder) => {
            DataDir::abandon(&**disk, folder, node, &error.to_string()).map_err(RunError::Quarantine)?;
            Ok(open()?)
        }
        Err(error @ FolderError::Corrupt { .. }) => Err(RunError::Damaged(error.into())),
        opened => Ok(opened?),
    }
}

/// Opens what is in the folder and starts Raft over it, as `start` does.
pub(crate) async fn start<F>(config: &Config, data_dir: &DataDir, mut start: impl FnMut(State) -> F) -> Result<Raft, RunError>
where
    F: Future<Output = Result<Raft, StartError>>,
{
    let is_log_new = match data_dir.disk().list(&data_dir.log()) {
        Ok(files) => files.is_empty(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    let mut attempts = 0;
    loop {
        attempts += 1;
        let error = match open(config, data_dir).and_then(|state| require_log(config, state, data_dir, is_log_new)) {
            Ok(state) => match start(state).await {
                Ok(raft) => return data_dir.remove_redb_table().map(|()| raft).map_err(RunError::Conversion),
                Err(error) => error.into(),
            },
            Err(error) => error,
        };
        let Some(scope) = damage(&error) else { return Err(error) };
        // The table is in snapshot and log, and the snapshot in the table: if not, the next attempt tells.
        if attempts == ATTEMPTS_MAX || (scope == Scope::Everything && !has_peers(config, &*data_dir.disk(), data_dir.path())) {
            return Err(RunError::Damaged(error.into()));
        }
        let (disk, folder) = (data_dir.disk(), data_dir.path());
        let reason = chain(&error);
        tracing::error!(?scope, reason, "damage is found");
        quarantine::mark_corrupt(&*disk, folder, scope, &reason).map_err(RunError::Quarantine)?;
        if let Some(Quarantined { place, .. }) = quarantine::carry_out(&*disk, folder).map_err(RunError::Quarantine)? {
            tracing::error!(place = %place.display(), "what was found damaged is moved aside");
        }
    }
}

/// Refuses a new log beside older data. The log that was removed may have held acknowledged writes that the table lacks.
///
/// `is_new`: this start has created all files of the log.
fn require_log(config: &Config, state: State, data_dir: &DataDir, is_new: bool) -> Result<State, RunError> {
    let (log, _) = &state.log;
    if log.vote().is_some() || log.bounds().last.is_some() {
        return Ok(state);
    }
    let applied = state.table.applied().position.max(state.snapshots.current().and_then(|info| info.applied.position));
    let evidence = match (applied, data_dir.cluster()) {
        (Some(applied), _) => format!("entry {applied} was applied"),
        // Until the first flush, only the log has the data. Without it and without peers, anyone could initialise the node again.
        (None, Some(cluster)) if is_new && !has_peers(config, &*data_dir.disk(), data_dir.path()) => {
            format!("the data folder belongs to cluster {cluster}")
        }
        (None, _) => return Ok(state),
    };
    drop(state);
    // Its files would be in the way of those that an operator copies back.
    if is_new && let Err(error) = remove_files(&*data_dir.disk(), &data_dir.log()) {
        tracing::warn!(%error, "cannot remove the empty log that this start has created");
    }
    let reason = format!("the log in {} is empty, but {evidence}: its files were removed", data_dir.log().display());
    Err(StartError::Incomplete(reason.into()).into())
}

fn remove_files(disk: &dyn Disk, folder: &std::path::Path) -> std::io::Result<()> {
    disk.list(folder)?.iter().try_for_each(|name| disk.remove(&folder.join(name)))?;
    disk.sync_dir(folder)
}

/// Opens what is in the folder.
pub(crate) fn open(config: &Config, data_dir: &DataDir) -> Result<State, RunError> {
    let log = Log::open(data_dir.disk(), &data_dir.log(), LogOptions::default())?;
    let snapshots = SnapshotStore::open(data_dir.disk(), &data_dir.snapshots())?;
    let table = match data_dir.has_redb_table().map_err(RunError::Conversion)? {
        true => convert_table(config, data_dir, &log.0, &snapshots)?,
        false => crate::boot::open_table(config, data_dir)?,
    };
    Ok(State { log, table, snapshots })
}

/// Makes the table of a folder that an earlier release has used. It begins as the snapshot, and Raft applies the log to it.
///
/// The redb file is not read, and stays until Raft has started. If snapshot and log are not enough, no table is touched: either may be the only copy.
fn convert_table(config: &Config, data_dir: &DataDir, log: &Log, snapshots: &SnapshotStore) -> Result<Arc<dyn Table>, RunError> {
    let snapshot = snapshots.reader()?;
    let snapshot_end = snapshot.as_ref().and_then(|snapshot| snapshot.applied().position);
    if log.bounds().purged.map(|position| position.index) > snapshot_end.map(|position| position.index) {
        return Err(RunError::NoSnapshotToConvert { folder: data_dir.path().to_owned() });
    }
    tracing::info!("the table has the format of an earlier release: rebuilding it from snapshot and log");
    LsmTable::remove(&*data_dir.disk(), &data_dir.table()).map_err(RunError::Conversion)?;
    let table = crate::boot::open_table(config, data_dir)?;
    if let Some(mut snapshot) = snapshot {
        table.replace(&mut snapshot).map_err(|error| RunError::Table(error.into()))?;
    }
    Ok(table)
}

/// What cannot be trusted after an error that is damage.
fn damage(error: &RunError) -> Option<Scope> {
    match error {
        RunError::Log(LogError::Corrupt { .. } | LogError::Missing { .. } | LogError::NoSegments { .. }) => Some(Scope::Everything),
        RunError::Snapshots(SnapshotError::Corrupt { .. }) => Some(Scope::Snapshot),
        RunError::Raft(StartError::Incomplete(_)) => Some(Scope::Everything),
        RunError::Raft(StartError::Snapshot(_)) => Some(Scope::Snapshot),
        RunError::Table(source) => match source.downcast_ref() {
            Some(TableError::Corrupt { .. }) => Some(Scope::Table),
            Some(TableError::Version { .. } | TableError::Io { .. }) | None => None,
        },
        _ => None,
    }
}

/// The whole story of an error.
fn chain(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
