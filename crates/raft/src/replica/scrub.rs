//! Verifies log, snapshot and table on this node's disk, and repairs what is damaged ([`Raft::scrub`]).
//!
//! Always: nothing is given up that only this node may have. A damaged log is purged up to a new snapshot; a damaged snapshot is made again from the
//! table; a damaged table is given up, and rebuilt at the next start from snapshot and log, or from the peers. Damage that cannot be repaired in this
//! way is reported and left alone: the next start finds it again, and handles it.
//! Knows nothing of when a scrub runs, nor of the node's other files. For operators: `docs/operate/repair.md`.

use std::collections::BTreeMap;
use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use storage::IoThrottle;
use storage::log::VerifyError as LogError;
use storage::quarantine::{self, Scope};
use storage::snapshot::VerifyError as SnapshotError;
use storage::table::ScrubError as TableError;
use tokio::time::Instant;
use types::{Index, Timestamp};

use super::Replica;
use crate::cluster_view::ClusterView;
use crate::data_folder::DataFolder;
use crate::handle::{Core, LEADER_WAIT_MAX, OpenRaft, Raft};
use crate::machine::blocking;
use crate::tasks::Tasks;

/// Time limit of a repair of the log: for the snapshot up to which it is purged, and for the purge.
const PURGE_MAX: Duration = Duration::from_secs(600);
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How often a purged log is verified before its repair counts as failed, and the pause after each time.
const REMOVAL_CHECKS_MAX: usize = 5;
const REMOVAL_PAUSE: Duration = Duration::from_secs(1);

/// Damage on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// What is wrong, with file and offset where they are known.
    pub what: String,
    /// Whether it was repaired.
    pub mended: bool,
}

/// The result of a scrub.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Scrub {
    /// How many bytes were read.
    pub bytes: u64,
    /// All damage.
    pub faults: Vec<Fault>,
    /// What must be given up, and why: [`Raft::give_up`] does it.
    pub condemned: Option<(Scope, String)>,
}

/// Summary of the newest complete scrub.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Scrubbed {
    /// When it was complete.
    pub at: Timestamp,
    /// How many faults were found.
    pub faults: u64,
    /// How many of them were not repaired.
    pub unmended: u64,
}

/// The damage in each of the three parts; `None`: it has none.
struct Damage {
    log: Option<String>,
    snapshot: Option<String>,
    table: Option<String>,
    /// A file of the table is gone. The table is not given up for that: its open files may be the last copy.
    removed_from_table: Option<String>,
}

/// A sign of damage that is known without a scrub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Symptom {
    /// A read or a merge has found a damaged block of the table.
    BadBlock,
    /// Another program has removed this file.
    MissingFile(PathBuf),
}

fn chain(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| (**error).source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

impl Replica {
    /// Reads everything. `None`: it was stopped.
    fn verify(&self, throttle: &Arc<IoThrottle>) -> Option<Damage> {
        let log = match self.log.verify(throttle) {
            Ok(()) => None,
            Err(LogError::Stopped(_)) => return None,
            Err(error @ LogError::Damaged(_)) => Some(chain(&error)),
        };
        let snapshot = match self.snapshots.store().verify(throttle) {
            Ok(_) => None,
            Err(SnapshotError::Stopped(_)) => return None,
            Err(error @ SnapshotError::Damaged(_)) => Some(chain(&error)),
        };
        let (table, removed_from_table) = match self.table.scrub(throttle) {
            Ok(()) => (None, None),
            Err(TableError::Stopped(_)) => return None,
            Err(error @ TableError::Missing(_)) => (None, Some(format!("table: {error}"))),
            Err(error @ (TableError::File(_) | TableError::Read(_))) => (Some(format!("table: {}", chain(&error))), None),
        };
        Some(Damage { log, snapshot, table, removed_from_table })
    }

    fn symptoms(&self) -> Vec<Symptom> {
        let missing = [self.log.missing_file(), self.snapshots.store().missing_file(), self.table.missing_file()];
        missing.into_iter().flatten().map(Symptom::MissingFile).chain(self.table.has_found_damage().then_some(Symptom::BadBlock)).collect()
    }

    /// Makes a snapshot of all that is applied and purges the log up to it, so that its damaged part is not needed. Returns whether that part is gone.
    async fn purge_damage(&self, raft: &OpenRaft, cluster: &ClusterView, tasks: &Tasks) -> bool {
        // New entries go into another file, so that the damaged one can be removed as a whole.
        self.log.roll(Box::new(drop));
        if let Some(last) = self.log.bounds().last {
            cluster.wait_applied(last.index, Instant::now() + LEADER_WAIT_MAX).await;
        }
        let applied = cluster.applied();
        let deadline = Instant::now() + PURGE_MAX;
        let index = |id: &Option<crate::config::LogId>| id.as_ref().map(|id| Index(id.index()));
        let mut requested = None;
        while Instant::now() < deadline && !tasks.is_stopping() {
            let (snapshot, purged) = {
                let metrics = cluster.metrics();
                (index(&metrics.snapshot), index(&metrics.purged))
            };
            let next = match snapshot {
                Some(snapshot) if Some(snapshot) >= applied && purged >= applied => break,
                Some(snapshot) if Some(snapshot) >= applied => Some(snapshot),
                _ => None,
            };
            // Requested again after each snapshot: openraft ignores a request while it builds an earlier one.
            if requested != Some(snapshot) {
                let trigger = raft.trigger();
                let done = match next {
                    Some(snapshot) => trigger.purge_log(snapshot.0).await,
                    None => trigger.snapshot().await,
                };
                if done.is_err() {
                    return false;
                }
                requested = Some(snapshot);
            }
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        // The flusher removes the purged files one by one.
        for _ in 0..REMOVAL_CHECKS_MAX {
            let log = self.log.clone();
            if blocking(move || Ok(log.verify(&IoThrottle::unbounded()).is_ok())).await.unwrap_or(false) {
                return true;
            }
            if !tasks.sleep(REMOVAL_PAUSE).await {
                break;
            }
        }
        false
    }

    /// Makes the kept snapshot again from the table. The damaged one is moved aside.
    async fn renew_snapshot(&self, folder: &Arc<DataFolder>, reason: &str) -> bool {
        let (replica, reason) = (self.clone(), reason.to_owned());
        let renewed = folder.run(move |disk, folder| {
            let place = quarantine::place_for(disk, folder, &reason)?;
            // The log is purged up to the snapshot: from then on the table must not need the purged entries.
            replica.table.flush().map_err(std::io::Error::other)?;
            let view = replica.table.view().map_err(std::io::Error::other)?;
            let info = replica.snapshots.store().renew(&*view, &place).map_err(std::io::Error::other)?;
            if let Some(position) = info.applied.position {
                replica.table.note_snapshot(position);
            }
            Ok(())
        });
        match renewed.await {
            Ok(()) => true,
            Err(error) => {
                tracing::error!(error = &error as &dyn Error, "cannot make the snapshot again");
                false
            }
        }
    }
}

impl Raft {
    /// Looks for signs of damage without reading any file. A new one is a reason for a [`Raft::scrub`].
    pub async fn symptoms(&self) -> Vec<Symptom> {
        let replica = self.core.replica.clone();
        blocking(move || Ok(replica.symptoms())).await.unwrap_or_default()
    }

    /// Reads log, snapshot and table, at most `bytes_per_second` (`None`: without a limit), and repairs what can be repaired while the node runs.
    /// Returns `None` if the node stops before the end.
    ///
    /// When the call is dropped, the reading goes on to its end.
    pub async fn scrub(&self, bytes_per_second: Option<u64>) -> Option<Scrub> {
        let Core { raft, cluster, replica, data_folder, tasks, .. } = &*self.core;
        // Without its data folder, a repair would end a node whose open files may be the last copy.
        let can_repair = async || !data_folder.is_full() && data_folder.run(|disk, folder| disk.exists(folder)).await.unwrap_or(false);
        // A removed segment is repaired before the slow reading: a crash would lose what is acknowledged meanwhile.
        let (log, mut faults) = (replica.log.clone(), Vec::new());
        if let Ok(Some(file)) = blocking(move || Ok(log.missing_file())).await
            && !replica.table.has_found_damage()
            && can_repair().await
        {
            let what = format!("segment {} is missing", file.display());
            tracing::error!(what, "data on the disk is damaged");
            faults.extend(replica.purge_damage(raft, cluster, tasks).await.then_some(Fault { what, mended: true }));
        }
        let stop = tasks.stop_token();
        let throttle = Arc::new(IoThrottle::new(bytes_per_second, move || stop.is_cancelled()));
        let (reading, pace) = (replica.clone(), Arc::clone(&throttle));
        let Damage { log, snapshot, table, removed_from_table } = blocking(move || Ok(reading.verify(&pace))).await.ok().flatten()?;
        let mut scrub = Scrub { bytes: throttle.bytes(), faults, condemned: None };
        for what in [&log, &snapshot, &table, &removed_from_table].into_iter().flatten() {
            tracing::error!(what, "data on the disk is damaged");
        }
        if let Some(what) = &table {
            // No snapshot can be made from a damaged table.
            let rest_is_whole = log.is_none() && snapshot.is_none();
            let has_other_voters = !cluster.other_voters(&BTreeMap::new()).is_empty();
            let scope = match (rest_is_whole, has_other_voters) {
                (true, _) => Some(Scope::Table),
                (false, true) => Some(Scope::Everything),
                (false, false) => None,
            };
            scrub.condemned = scope.map(|scope| (scope, what.clone()));
            let faults = [log, snapshot, table].into_iter().flatten();
            scrub.faults.extend(faults.map(|what| Fault { what, mended: false }));
            return Some(scrub);
        }
        if let Some(what) = snapshot {
            let mended = can_repair().await && replica.renew_snapshot(data_folder, &what).await;
            scrub.faults.push(Fault { what, mended });
        }
        if let Some(what) = log {
            let mended = can_repair().await && replica.purge_damage(raft, cluster, tasks).await;
            scrub.faults.push(Fault { what, mended });
        }
        scrub.faults.extend(removed_from_table.map(|what| Fault { what, mended: false }));
        for Fault { what, mended } in &scrub.faults {
            match mended {
                true => tracing::warn!(what, "repaired: the damaged part was made again, or is no longer needed"),
                false => tracing::error!(what, "not repaired: restart this node, which rebuilds it from its other files or from its peers"),
            }
        }
        Some(scrub)
    }

    /// Keeps the result of a complete scrub of all of the node's files, for other members and for metrics.
    pub fn note_scrubbed(&self, scrubbed: Scrubbed) {
        self.core.check.note_scrubbed(scrubbed);
    }

    /// The result of the newest complete scrub.
    pub fn scrubbed(&self) -> Option<Scrubbed> {
        self.core.check.scrubbed()
    }

    /// Gives up this node's data, or a part of it. Raft ends, and with it the process; the next start moves the data aside and rebuilds it.
    pub async fn give_up(&self, scope: Scope, reason: String) {
        self.core.termination.end_corrupt(scope, reason).await;
    }
}
