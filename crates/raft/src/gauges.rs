//! [`Raft::gauges`]: figures of Raft, its log, its table and its disk, for monitoring.
//!
//! Always: cheap, from memory and one call of the file system; nothing waits. Only the leader has figures of the other members.
//! Knows nothing of how they are exported.

use std::time::Duration;

use openraft::Instant as _;
use types::{Index, NodeId};

use crate::handle::{Core, Raft};

/// The figures at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gauges {
    /// The newest entry in the log; `None`: there is none.
    pub last: Option<Index>,
    /// The newest entry that was purged from the log.
    pub purged: Option<Index>,
    /// The newest entry that the kept snapshot holds.
    pub snapshot: Option<Index>,
    /// How many keys the table has.
    pub table_keys: u64,
    /// Free bytes on the disk; `None`: the system does not report them.
    pub disk_free_bytes: Option<u64>,
    /// Whether there is so little free space that the node takes no writes.
    pub disk_is_full: bool,
    /// Proposals and entries that this node has refused since its start, because they came from no member with the cluster's keys.
    pub unproven: u64,
    /// At the leader: the time since a quorum last answered it. `None` elsewhere.
    pub quorum_silence: Option<Duration>,
    /// The time since this node last took a request of another leader. `None`: it has taken none since its start.
    pub leader_silence: Option<Duration>,
    /// At the leader: the other members, in the order of their ids. Empty elsewhere.
    pub followers: Vec<Follower>,
}

/// Another member, as the leader knows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Follower {
    /// Which.
    pub id: NodeId,
    /// The newest entry that it has on its disk; `None`: nothing is known yet.
    pub matched: Option<Index>,
    /// The time since it last answered; `None`: it has not answered since this node leads.
    pub silence: Option<Duration>,
}

impl Raft {
    /// Figures of this node for monitoring.
    pub fn gauges(&self) -> Gauges {
        let Core { cluster, replica, data_folder, proofs, participation, .. } = &*self.core;
        let table = replica.applied();
        let disk_free_bytes = data_folder.free_bytes().ok();
        let metrics = cluster.metrics();
        let position = |id: &crate::config::LogId| Index(id.index());
        let heartbeat = metrics.heartbeat.as_ref();
        let followers = metrics.replication.iter().flatten().filter(|(id, _)| *id != cluster.node_id()).map(|(id, matched)| Follower {
            id: id.clone(),
            matched: matched.as_ref().map(position),
            silence: heartbeat.and_then(|heard| heard.get(id)?.as_ref()).map(|heard| heard.elapsed()),
        });
        Gauges {
            last: metrics.last_log_index.map(Index),
            purged: metrics.purged.as_ref().map(position),
            snapshot: metrics.snapshot.as_ref().map(position),
            table_keys: table.keys,
            disk_free_bytes,
            disk_is_full: data_folder.is_full(),
            unproven: proofs.refused(),
            // A single voter is its own quorum, and asks nobody.
            quorum_silence: metrics
                .last_quorum_acked
                .as_ref()
                .map(|heard| if metrics.membership_config.membership().voter_ids().count() > 1 { heard.elapsed() } else { Duration::ZERO }),
            leader_silence: participation.leader_heard().map(|heard| heard.elapsed()),
            followers: followers.collect(),
        }
    }
}
