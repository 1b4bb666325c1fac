//! [`Raft::start`]: makes the parts of a node's Raft from its files and settings, and starts its tasks.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use storage::feature_level::LevelRecord;
use storage::log::Step;
use storage::{Disk, Flusher, Log, Table};
use tokio::time::Instant;
use types::{Clock, FeatureLevels, NodeId};

use crate::addresses;
use crate::check::{self, Checkpoints, ReplicaCheck};
use crate::cluster_view::ClusterView;
use crate::data_folder::{self, DataFolder};
use crate::early_election::EarlyElection;
use crate::forward::Forwarder;
use crate::handle::{Core, OpenRaft, Raft};
use crate::known::KnownMembers;
use crate::leaderless::LeaderContact;
use crate::lease::LeaderLease;
use crate::level::AppliedLevel;
use crate::log_store::LogStore;
use crate::machine::{Level, Machine, Observer};
use crate::membership::Members;
use crate::membership::leader::MemberChanger;
use crate::network::Network;
use crate::participation::{Part, Participation};
use crate::proofs::{Proofs, ProposalKeys};
use crate::propose::Proposer;
use crate::read_index::{LeaderReads, ReadConsistency, ReadIndexer};
use crate::replica::Replica;
use crate::replica::compaction::{Compaction, Compactor};
use crate::replica::snapshots::Snapshots;
use crate::survivor::{self, LostMemberCaller};
use crate::tasks::Tasks;
use crate::termination::Termination;
use crate::transport::Transport;
use crate::{check_quorum, watch};

/// Raft's timers. Nodes of one cluster may differ in all but `lease`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// How often the leader sends a heartbeat, and how soon it must be answered.
    pub heartbeat: Duration,
    /// A follower that has heard its leader elects no other for twice this long, and stands for election once to twice this long after that. So a silent
    /// leader is replaced after three to four times this long. One whose process has ended is replaced after little more than twice this long.
    pub election: Duration,
    /// For how long an acknowledgement of a quorum lets the leader answer reads. No longer than any node of the cluster waits before it elects another,
    /// and so not scaled with the other two.
    pub lease: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        let election = Duration::from_millis(150);
        Timing { heartbeat: Duration::from_millis(50), election, lease: election * 2 }
    }
}

impl Timing {
    /// For disks and networks that are `factor` times as slow as [`Timing::default`] assumes.
    pub fn patient(factor: u32) -> Timing {
        let Timing { heartbeat, election, lease } = Timing::default();
        Timing { heartbeat: heartbeat * factor, election: election * factor, lease }
    }
}

/// Who drives the log's flusher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flushing {
    /// A thread of its own, in a node.
    Thread,
    /// A task on the same runtime, in a simulation.
    Task {
        /// How long the disk takes to sync. Entries that arrive meanwhile are not durable, and share the next sync.
        latency: Duration,
    },
}

/// What [`Raft::start`] needs.
pub struct Parts {
    /// This node.
    pub node_id: NodeId,
    /// Raft's timers.
    pub timing: Timing,
    /// When snapshots are made, and how much of the log is kept.
    pub compaction: Compaction,
    /// The durable log and its flusher.
    pub log: (Log, Flusher),
    /// Who drives the flusher.
    pub flushing: Flushing,
    /// The state machine's table.
    pub table: Arc<dyn Table>,
    /// The disk and the folder that hold all of it. The free space is watched.
    pub disk: (Arc<dyn Disk>, PathBuf),
    /// When this process had locked the folder. The process before it has answered no leader since then.
    pub locked_at: Instant,
    /// Where snapshots are kept.
    pub snapshots: storage::SnapshotStore,
    /// The way to the peers.
    pub transport: Arc<dyn Transport>,
    /// The time that is written into entries while this node leads.
    pub clock: Arc<dyn Clock>,
    /// Called for every applied change, inside apply.
    pub observer: Arc<dyn Observer>,
    /// Proves proposals and checks them: [`crate::NoKeys`] where a cluster has none.
    pub keys: Arc<dyn ProposalKeys>,
    /// The feature levels that this binary knows: [`storage::feature_level::FEATURE_LEVELS`], except in tests of upgrades.
    pub feature_levels: FeatureLevels,
    /// The consistency of reads that do not ask for a stricter one.
    pub read_consistency: ReadConsistency,
}

/// Why Raft did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The timers contradict each other.
    #[error("raft timing")]
    Timing(#[source] openraft::ConfigError),
    /// The log or the table cannot be used.
    #[error("raft state on disk")]
    State(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The table ends before the log begins, and no snapshot fills the gap: a part of this node's state is lost.
    #[error("this node's data is incomplete")]
    Incomplete(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The kept snapshot, which the table must be rebuilt from, is damaged.
    #[error("rebuild the table from the kept snapshot")]
    Snapshot(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// No thread for the log's flusher.
    #[error("start the log flusher")]
    Flusher(#[source] io::Error),
}

// Boxed, so that openraft is compiled in this crate, with its optimisation level, and not again in each crate that starts a node.
#[boxed::boxed]
impl Raft {
    /// Starts openraft on the given parts, and this node's tasks. Applies the entries that the table lacks before it returns.
    pub async fn start(parts: Parts) -> Result<Raft, StartError> {
        let state = |error: Box<dyn std::error::Error + Send + Sync>| StartError::State(error);
        let Parts { node_id, timing, compaction, flushing, transport, clock, table, .. } = parts;
        let (log, flusher) = parts.log;
        let tasks = Tasks::default();
        let has_voted = log.vote().is_some();
        drive(flusher, &log, flushing, &tasks).map_err(StartError::Flusher)?;

        let data_folder = Arc::new(DataFolder::new(parts.disk));
        let (disk, folder) = (&**data_folder.disk(), data_folder.path());
        let part = Part::at_start(disk, folder).map_err(|error| state(error.into()))?;
        let lost = survivor::lost_ids(disk, folder).map_err(|error| state(error.into()))?;
        let snapshots = Arc::new(Snapshots::new(parts.snapshots));
        let (applied_sender, applied) = watch::channel(None);
        let (level_sender, level_record) = watch::channel(LevelRecord::first());
        let level = Level { known: parts.feature_levels, record: level_sender };
        let bounds = log.bounds();
        let is_pristine = !has_voted && bounds.last.or(bounds.purged).is_none() && table.applied().position.is_none();
        let started = clock.now();
        let proofs = Arc::new(Proofs::new(parts.keys, &node_id, started, &log));
        let checkpoints = Checkpoints::new();
        let shared = (checkpoints.clone(), Arc::clone(&proofs));
        let machine =
            Machine::open(Arc::clone(&table), Arc::clone(&snapshots), parts.observer, applied_sender, level, shared, bounds.purged)?
                .in_folder(Arc::clone(&data_folder));
        let config = openraft_config(timing, &compaction, part)?;
        if has_voted {
            // Before it ended, this node may have answered a leader that counts on it for the time of a lease. Openraft forgets that,
            // and would vote at once: the old leader could then answer reads while a new one takes writes.
            tokio::time::sleep_until(parts.locked_at + timing.lease).await;
        }
        let network = Network::new(Arc::clone(&transport));
        let log_store = LogStore::new(log.clone(), Arc::clone(&proofs));
        let raft = OpenRaft::new(node_id.clone(), config, network.clone(), log_store, machine).await;
        let raft = raft.map_err(|error| state(Box::new(error)))?;
        // Openraft publishes the state from the disk only once its task runs. Until then [`Raft::status`] would return no members, and a node that was
        // set back would take itself for a new one and answer the leader, which ends when it gets that answer.
        raft.with_raft_state(|_| ()).await.map_err(|error| state(Box::new(error)))?;

        let cluster = ClusterView::new(node_id.clone(), &raft, applied, Arc::clone(&network.removal));
        let replica = Replica::new(log, table, snapshots);
        let lease = LeaderLease::new(cluster.clone(), raft.clone(), tasks.clone(), Arc::clone(&network.quorum_acks), timing.lease);
        let leader_reads = LeaderReads::new(raft.clone(), lease.clone(), replica.clone(), parts.read_consistency, timing.election * 2);
        let participation = Arc::new(Participation::new(
            (part, is_pristine, started),
            raft.clone(),
            cluster.clone(),
            Arc::clone(&transport),
            Arc::clone(&network.peer_progress),
            timing,
        ));
        let changer = MemberChanger::new(cluster.clone(), raft.clone(), lease.clone(), Arc::clone(&participation), Arc::clone(&clock));
        let members = Members::new(cluster.clone(), Arc::clone(&transport), Arc::clone(&proofs), changer);
        let core = Arc::new(Core {
            proposer: Proposer::start(raft.clone(), clock, &tasks),
            termination: Arc::new(Termination::new(node_id, raft.clone(), Arc::clone(&data_folder))),
            leader_contact: LeaderContact::new(cluster.clone(), lease.clone(), Arc::clone(&network.peer_errors)),
            known_members: Arc::new(KnownMembers::new(cluster.clone(), Arc::clone(&transport), tasks.clone(), lost)),
            check: Arc::new(ReplicaCheck::new(cluster.clone(), transport, checkpoints)),
            commit_notices: Arc::clone(&network.commit_notices),
            level: AppliedLevel::new(level_record, parts.feature_levels),
            raft,
            tasks,
            cluster,
            data_folder,
            replica,
            participation,
            proofs,
            lease,
            leader_reads: Arc::new(leader_reads),
            members: Arc::new(members),
        });
        core.data_folder.check_space();
        core.spawn_tasks(&network, timing, compaction, flushing);
        let forwarder = Forwarder::start(&network, &core.tasks);
        let reads = ReadIndexer::start(&core.cluster, &core.leader_reads, &network, &core.tasks);
        Ok(Raft { core, forwarder, reads })
    }
}

impl Core {
    /// Starts the tasks that run until the node stops.
    fn spawn_tasks(&self, network: &Network, timing: Timing, compaction: Compaction, flushing: Flushing) {
        let Core { tasks, cluster, data_folder, replica, participation, termination, proofs, lease, leader_contact, check, .. } = self;
        let Network { transport, addresses, peer_progress, quorum_acks, .. } = network;
        tasks.spawn(data_folder::watch_space(Arc::clone(data_folder), tasks.clone()));
        tasks.spawn(leader_contact.clone().trace_leaders(Arc::clone(peer_progress), tasks.clone()));
        tasks.spawn(addresses::follow(Arc::clone(addresses), cluster.clone(), tasks.clone()));
        tasks.spawn(leader_contact.clone().trace_missing_leader(tasks.clone()));
        let caller = LostMemberCaller::new(Arc::clone(data_folder), cluster.clone(), Arc::clone(proofs), Arc::clone(transport));
        tasks.spawn(caller.run(tasks.clone()));
        tasks.spawn(check_quorum::run(cluster.clone(), lease.clone(), Arc::clone(quorum_acks), timing.election, tasks.clone()));
        let early_election = EarlyElection {
            raft: self.raft.clone(),
            cluster: cluster.clone(),
            participation: Arc::clone(participation),
            transport: Arc::clone(transport),
            timing,
        };
        tasks.spawn(early_election.run(tasks.clone()));
        tasks.spawn(Arc::clone(&self.members).watch_health(Arc::clone(peer_progress), tasks.clone()));
        let compactor = Compactor::new(replica.clone(), self.raft.clone(), Arc::clone(data_folder), tasks.clone(), flushing);
        tasks.spawn(compactor.clone().flush_table());
        tasks.spawn(check::watch_checks(Arc::clone(check), Arc::clone(participation), Arc::clone(termination), tasks.clone()));
        let (folder, proposer) = (Arc::clone(data_folder), self.proposer.clone());
        tasks.spawn(check::check_at_snapshots(cluster.clone(), replica.clone(), folder, proposer, tasks.clone()));
        tasks.spawn(compactor.clone().compact_table(compaction));
        tasks.spawn(compactor.compact_log(compaction));
    }
}

fn openraft_config(timing: Timing, compaction: &Compaction, part: Part) -> Result<Arc<openraft::Config>, StartError> {
    let config = openraft::Config {
        cluster_name: "conclave".into(),
        heartbeat_interval: millis(timing.heartbeat),
        election_timeout_min: millis(timing.election),
        election_timeout_max: millis(timing.election) * 2,
        enable_pre_vote: Some(true),
        // See `replica::compaction`.
        snapshot_policy: openraft::SnapshotPolicy::Never,
        // Done by `replica::compaction` too: a purge that waits for a replication must not be queued behind another.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: compaction.entries.saturating_mul(2),
        enable_leader_restore: Some(false),
        enable_elect: part.votes(),
        backoff: "50ms 100ms 200ms ...500ms".into(),
        ..openraft::Config::default()
    };
    let config = config.validate().map_err(StartError::Timing)?;
    assert!(timing.lease <= timing.election * 2, "this node would elect another leader while the old one still has a lease");
    Ok(Arc::new(config))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Starts the task or thread that writes the log to the disk.
fn drive(mut flusher: Flusher, log: &Log, flushing: Flushing, tasks: &Tasks) -> io::Result<()> {
    match flushing {
        Flushing::Thread => std::thread::Builder::new().name("log-flusher".into()).spawn(move || flusher.run()).map(drop),
        Flushing::Task { latency } => {
            let wake = Arc::new(tokio::sync::Notify::new());
            let waker = Arc::clone(&wake);
            log.set_waker(Box::new(move || waker.notify_one()));
            let stopping = tasks.clone();
            tasks.spawn(async move {
                while stopping.until_stop(wake.notified()).await.is_some() {
                    tokio::time::sleep(latency).await;
                    while let Step::Flushed(_) = flusher.step() {}
                }
            });
            Ok(())
        }
    }
}
