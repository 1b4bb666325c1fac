//! Keeps this node's files in proportion to the data in them. When the log has grown by entries or by size, a snapshot is made and the log is purged
//! up to its newest entries. The table is flushed, and its files are merged.
//!
//! Always: the log keeps what the newest snapshot does not hold. A snapshot copies the whole table, so the larger the table, the rarer snapshots
//! are: what they add to the cost of a write does not grow with the table.
//! However little is written, a periodic cleanup removes deleted and overwritten cells from all three kinds of files.
//! Knows nothing of what is stored.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use storage::Table;
use storage::disk::GUARDED_BYTES;
use storage::table::{CompactMode, CompactOptions};
use tokio::time::Instant;
use types::Index;

use super::Replica;
use crate::data_folder::{DISK_RESERVE_BYTES, DataFolder, FLUSH_RESERVE_BYTES};
use crate::handle::OpenRaft;
use crate::start::Flushing;
use crate::tasks::Tasks;

/// How often the table is made durable, if it has changed.
const TABLE_FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// How often the log is checked for a size that must not wait for the interval.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The same while the log is large. It grows until a snapshot has begun, and until the end of that snapshot is noticed.
const LARGE_LOG_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A log of fewer bytes than this is not purged.
pub const LOG_BYTES_MIN: u64 = 2 << 20;
/// A log of so many bytes, and of twice what the table holds, is purged at once and not only at the interval.
pub const LOG_BYTES_PRESSING: u64 = 64 << 20;
/// The expansion factor of Ongaro, "Consensus: Bridging Theory and Practice", section 5.1.2.
const LOG_GROWTH_MAX: u64 = 2;
/// While the node takes writes, snapshots at the interval copy at most so many bytes a second on average.
const SNAPSHOT_BYTES_PER_SECOND: u64 = 2 << 20;
/// Lengths, revisions and checksums add at most this fraction to the bytes that a snapshot holds.
const SNAPSHOT_FRAMING_SHARE: u64 = 4;
/// The log may reach this fraction of the table's bytes before it is purged at the interval.
const LOG_SHARE: u64 = 8;
/// The fraction of that size which a purge keeps, for followers that lag.
const KEPT_SHARE: u64 = 4;
/// A table is idle if at most one entry was applied before each of so many checks. The leader writes one now and then by itself.
const IDLE_CHECKS: u32 = 5;
/// The first cleanup comes so long after the start at the latest, so that daily restarts do not prevent it.
const FIRST_CLEANUP_MAX: Duration = Duration::from_hours(1);
/// The pause after a merge that failed.
const MERGE_RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Free space that a merge or a snapshot leaves on the disk. Less than that at which writes stop: these two are what makes space again.
const COMPACTION_RESERVE_BYTES: u64 = DISK_RESERVE_BYTES / 2;
const _: () = assert!(FLUSH_RESERVE_BYTES < GUARDED_BYTES && GUARDED_BYTES < COMPACTION_RESERVE_BYTES);

/// When a node makes snapshots and what it keeps of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Compaction {
    /// How often it is checked whether a snapshot is due: the shortest time between two that are not urgent.
    pub interval: Duration,
    /// A snapshot is due after so many entries (or bytes: an eighth of what the table holds, at least [`LOG_BYTES_MIN`]).
    pub entries: u64,
    /// So many entries that a snapshot holds stay in the log, at most.
    pub entries_kept: u64,
    /// How often all deleted and overwritten cells are removed from log, snapshot and table. They may be destroyed secrets or replaced seals.
    pub cleanup_interval: Duration,
}

impl Default for Compaction {
    fn default() -> Compaction {
        Compaction { interval: Duration::from_secs(30), entries: 50_000, entries_kept: 10_000, cleanup_interval: Duration::from_hours(24) }
    }
}

/// Disk usage in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Sizes {
    /// Names and values, as ciphertext: what the rest should be in proportion to.
    pub live: u64,
    /// The log.
    pub log: u64,
    /// The table.
    pub table: u64,
    /// The kept snapshot.
    pub snapshot: u64,
}

/// The largest size of the log, and what a purge keeps of it, in bytes.
fn log_bytes(live: u64) -> (u64, u64) {
    let most = (live / LOG_SHARE).max(LOG_BYTES_MIN);
    (most, most / KEPT_SHARE)
}

/// Whether a snapshot is due. `entries`: those that the last one does not hold.
fn is_snapshot_due(entries: u64, log: u64, live: u64, limits: &Compaction, at_interval: bool) -> bool {
    let (most, _) = log_bytes(live);
    match at_interval {
        true => entries >= limits.entries || log >= most,
        false => log >= LOG_BYTES_PRESSING.max(live.saturating_mul(LOG_GROWTH_MAX)),
    }
}

/// The shortest time between two snapshots of a busy node, unless the log presses.
fn snapshot_pause(live: u64) -> Duration {
    Duration::from_secs(live / SNAPSHOT_BYTES_PER_SECOND)
}

impl Replica {
    /// Disk usage of this node's copy.
    pub(crate) fn sizes(&self) -> Sizes {
        Sizes {
            live: self.table.applied().bytes,
            log: self.log.stats().bytes,
            table: self.table.disk_bytes(),
            snapshot: self.snapshots.store().current().map_or(0, |info| info.file_bytes),
        }
    }

    /// The last entry that the log need not keep. Where nothing was applied for an interval nobody lags: then it keeps none.
    fn purgeable(&self, limits: &Compaction, live: u64, snapshot: Option<Index>, is_quiet: bool) -> Option<Index> {
        let (_, kept) = log_bytes(live);
        let surplus = if is_quiet { self.log.surplus(0, 0) } else { self.log.surplus(limits.entries_kept, kept) };
        surplus.min(snapshot)
    }
}

/// Says when a cleanup is due.
struct CleanupTimer {
    interval: Duration,
    next: Instant,
}

impl CleanupTimer {
    fn new(interval: Duration) -> CleanupTimer {
        CleanupTimer { interval, next: Instant::now() + interval.min(FIRST_CLEANUP_MAX) }
    }

    /// Returns `true` once in each interval.
    fn take_due(&mut self) -> bool {
        let now = Instant::now();
        let is_due = now >= self.next;
        if is_due {
            self.next = now + self.interval;
        }
        is_due
    }
}

/// The three tasks that keep this node's files in order.
#[derive(Clone)]
pub(crate) struct Compactor {
    replica: Replica,
    raft: OpenRaft,
    folder: Arc<DataFolder>,
    tasks: Tasks,
    flushing: Flushing,
}

impl Compactor {
    pub(crate) fn new(replica: Replica, raft: OpenRaft, folder: Arc<DataFolder>, tasks: Tasks, flushing: Flushing) -> Compactor {
        Compactor { replica, raft, folder, tasks, flushing }
    }

    /// Makes snapshots and purges the log, until the node stops.
    pub(crate) async fn compact_log(self, limits: Compaction) {
        let mut checked_at = Instant::now();
        let mut snapshot_at = Instant::now();
        let (mut applied_before, mut lacks_space) = (None, false);
        let (mut cleanup, mut cleanup_through) = (CleanupTimer::new(limits.cleanup_interval), None);
        let pause = || if self.replica.log.stats().bytes < LOG_BYTES_PRESSING / 4 { CHECK_INTERVAL } else { LARGE_LOG_CHECK_INTERVAL };
        while self.tasks.sleep(limits.interval.min(pause())).await {
            let at_interval = checked_at.elapsed() >= limits.interval;
            if at_interval {
                checked_at = Instant::now();
            }
            let Progress { applied, snapshot, purged } = self.progress();
            let sizes = self.replica.sizes();
            let is_quiet = at_interval && std::mem::replace(&mut applied_before, applied) == applied;
            let is_routine = at_interval && (is_quiet || snapshot_at.elapsed() >= snapshot_pause(sizes.live));
            let entries = applied.map_or(0, |applied| applied.0 + 1).saturating_sub(snapshot.map_or(0, |snapshot| snapshot.0 + 1));
            let purgeable = self.replica.purgeable(&limits, sizes.live, snapshot, is_quiet).filter(|through| Some(*through) > purged);
            let purge = purgeable.filter(|_| at_interval || sizes.log >= LOG_BYTES_PRESSING);
            let purge = purge.max(cleanup_through.filter(|_| purged < cleanup_through && cleanup_through <= snapshot));
            // A log that is about to be purged presses no more.
            let log = if purge.is_some() && !is_routine { 0 } else { sizes.log };
            let is_cleanup = snapshot < cleanup_through && cleanup_through <= applied;
            let is_due = is_cleanup || (entries > 0 && is_snapshot_due(entries, log, sizes.live, &limits, is_routine));
            if is_due && self.space_bytes() < sizes.live + sizes.live / SNAPSHOT_FRAMING_SHARE {
                if !std::mem::replace(&mut lacks_space, true) {
                    tracing::error!(needed_bytes = sizes.live, "a snapshot does not fit on the disk: the log grows until there is space");
                }
            } else if is_due {
                lacks_space = false;
                snapshot_at = Instant::now();
                // Raft has ended: so does the node.
                if self.raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
            if let Some(through) = purge
                && self.raft.trigger().purge_log(through.0).await.is_err()
            {
                return;
            }
            if !is_cleanup && !self.folder.is_full() && cleanup.take_due() {
                cleanup_through = self.end_segment();
            }
        }
    }

    /// Begins a new log segment, and returns the entry whose purge removes all earlier segments.
    fn end_segment(&self) -> Option<Index> {
        self.replica.log.roll(Box::new(drop));
        self.replica.log.bounds().last.map(|last| last.index)
    }

    /// How much a merge or a snapshot may write.
    fn space_bytes(&self) -> u64 {
        self.folder.free_bytes().unwrap_or(0).saturating_sub(COMPACTION_RESERVE_BYTES)
    }

    fn progress(&self) -> Progress {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<crate::config::LogId>| id.as_ref().map(|id| Index(id.index()));
        Progress { applied: index(&metrics.last_applied), snapshot: index(&metrics.snapshot), purged: index(&metrics.purged) }
    }

    /// Merges the table's files whenever that is due, until the node stops.
    pub(crate) async fn compact_table(self, limits: Compaction) {
        let mut cleanup = CleanupTimer::new(limits.cleanup_interval);
        let (mut applied_before, mut quiet_checks, mut pause) = (0, 0_u32, CHECK_INTERVAL);
        while self.tasks.sleep(pause).await {
            let applied = self.replica.table.applied().position.map_or(0, |position| position.index.0);
            quiet_checks = if applied <= std::mem::replace(&mut applied_before, applied) + 1 { quiet_checks.saturating_add(1) } else { 0 };
            let space_bytes = self.space_bytes();
            let mode = match quiet_checks {
                // It stays due until it fits.
                _ if space_bytes >= self.replica.table.disk_bytes() && cleanup.take_due() => CompactMode::Full,
                IDLE_CHECKS.. => CompactMode::Idle,
                _ => CompactMode::Busy,
            };
            let options = CompactOptions { mode, space_bytes };
            // Closing the table ends a merge.
            let Some(Some(merged)) = self.tasks.until_stop(self.on_table(move |table| table.compact(options))).await else { return };
            pause = match merged {
                Ok(true) => Duration::ZERO,
                Ok(false) => CHECK_INTERVAL,
                Err(error) => {
                    tracing::error!(error = &error as &dyn std::error::Error, "cannot merge the table's files");
                    if mode == CompactMode::Full {
                        cleanup.next = Instant::now();
                    }
                    MERGE_RETRY_INTERVAL
                }
            };
        }
    }

    /// Makes the table durable from time to time, until the node stops, so that the log can be purged and a restart replays little.
    pub(crate) async fn flush_table(self) {
        let mut began = Instant::now();
        while self.tasks.sleep(TABLE_FLUSH_INTERVAL.saturating_sub(began.elapsed())).await {
            began = Instant::now();
            let table = &self.replica.table;
            let needed_bytes = FLUSH_RESERVE_BYTES.max(table.unflushed_bytes() + FLUSH_RESERVE_BYTES / 2);
            // Waiting loses nothing: the log holds what the table lacks after a crash.
            if table.durable() == table.applied().position || !self.folder.has_space_for(needed_bytes) {
                continue;
            }
            let Some(result) = self.on_table(|table| table.flush()).await else { return };
            if let Err(error) = result {
                // A later sync could report success although data is lost: the process ends, and the next one rebuilds the table.
                tracing::error!(error = &error as &dyn std::error::Error, "cannot make the table durable");
                if self.raft.shutdown().await.is_err() {
                    tracing::warn!("raft did not stop cleanly");
                }
                return;
            }
        }
    }

    /// Runs `work` on a thread that may wait for the disk; in a simulation, at once. `None`: the runtime stops.
    async fn on_table<T: Send + 'static>(&self, work: impl FnOnce(&dyn Table) -> T + Send + 'static) -> Option<T> {
        let table = Arc::clone(&self.replica.table);
        match self.flushing {
            Flushing::Thread => tokio::task::spawn_blocking(move || work(&*table)).await.ok(),
            Flushing::Task { .. } => Some(work(&*table)),
        }
    }
}

struct Progress {
    applied: Option<Index>,
    snapshot: Option<Index>,
    purged: Option<Index>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_by_count_or_by_size() {
        let limits = Compaction::default();
        const MIB: u64 = 1 << 20;
        for (entries, log, live, at_interval, want) in [
            (49_999, MIB, 0, true, false),
            (50_000, MIB, 0, true, true),
            // Few large values.
            (100, 2 * MIB, 0, true, true),
            (100, 2 * MIB, 100 * MIB, true, false),
            (100, 13 * MIB, 100 * MIB, true, true),
            // Between the intervals only when it presses.
            (50_000, 2 * MIB, 0, false, false),
            (4_000, 64 * MIB, 0, false, true),
            (4_000, 199 * MIB, 100 * MIB, false, false),
            (4_000, 200 * MIB, 100 * MIB, false, true),
        ] {
            let due = is_snapshot_due(entries, log, live, &limits, at_interval);
            assert_eq!(due, want, "{entries} entries, {log} bytes for {live}, at the interval: {at_interval}");
        }
    }
}
