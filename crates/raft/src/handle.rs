//! [`Raft`]: the handle that upper floors hold, and [`Core`], the parts behind it.
//!
//! Every node serves: a follower sends its batches to the leader ([`crate::forward`]) and asks it for read indexes ([`crate::read_index`]).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::InitializeError;
use types::NodeId;

use crate::check::ReplicaCheck;
use crate::cluster_view::{ClusterView, Status};
use crate::commit_notices::CommitNotices;
use crate::config::{Member, TypeConfig};
use crate::data_folder::DataFolder;
use crate::forward::Forwarder;
use crate::inbound::{self, Inbound};
use crate::known::KnownMembers;
use crate::leaderless::LeaderContact;
use crate::lease::LeaderLease;
use crate::level::AppliedLevel;
use crate::machine::Machine;
use crate::membership::Members;
use crate::participation::Participation;
use crate::proofs::Proofs;
use crate::propose::Proposer;
use crate::read_index::{LeaderReads, ReadIndexer};
use crate::replica::Replica;
use crate::replica::compaction::Sizes;
use crate::tasks::Tasks;
use crate::termination::Termination;
use crate::transport::Peer;

/// How long a proposal or a read waits for a leader.
pub const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) type OpenRaft = openraft::Raft<TypeConfig, Machine>;

/// Why the first membership was not written.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    /// This node is not in the list.
    #[error("node {0} is not among the members")]
    NotAMember(NodeId),
    /// Raft has ended.
    #[error("raft has stopped")]
    Stopped,
}

/// Why Raft did not carry out a request.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// It is not possible.
    #[error("refused: {0}")]
    Refused(String),
    /// Raft has ended.
    #[error("raft has stopped")]
    Stopped,
}

/// The parts of a node's Raft. Each owns its state and is made by itself; only functions that need several of them take the whole.
pub(crate) struct Core {
    pub(crate) raft: OpenRaft,
    pub(crate) tasks: Tasks,
    pub(crate) cluster: ClusterView,
    pub(crate) data_folder: Arc<DataFolder>,
    pub(crate) replica: Replica,
    pub(crate) participation: Arc<Participation>,
    pub(crate) termination: Arc<Termination>,
    pub(crate) proofs: Arc<Proofs>,
    pub(crate) proposer: Proposer,
    pub(crate) commit_notices: Arc<CommitNotices>,
    pub(crate) lease: LeaderLease,
    pub(crate) leader_reads: Arc<LeaderReads>,
    pub(crate) leader_contact: LeaderContact,
    pub(crate) members: Arc<Members>,
    pub(crate) known_members: Arc<KnownMembers>,
    pub(crate) check: Arc<ReplicaCheck>,
    pub(crate) level: AppliedLevel,
}

/// Raft on this node. Cheap to clone; ends with [`Raft::shutdown`].
#[derive(Clone)]
pub struct Raft {
    pub(crate) core: Arc<Core>,
    pub(crate) forwarder: Forwarder,
    pub(crate) reads: ReadIndexer,
}

#[boxed::boxed]
impl Raft {
    /// Writes the first membership, unless this node already has one. Every first member calls it with the same list.
    pub async fn bootstrap(&self, members: BTreeMap<NodeId, Member>) -> Result<(), BootstrapError> {
        if !members.contains_key(self.node_id()) {
            return Err(BootstrapError::NotAMember(self.node_id().clone()));
        }
        match self.core.raft.initialize(members).await.map_err(inbound::api_error) {
            Ok(()) | Err(Some(InitializeError::NotAllowed(_))) => Ok(()),
            Err(Some(InitializeError::NotInMembers(_))) => Err(BootstrapError::NotAMember(self.node_id().clone())),
            Err(None) => Err(BootstrapError::Stopped),
        }
    }

    /// Statistics of the log.
    pub fn log_stats(&self) -> storage::log::LogStats {
        self.core.replica.log_stats()
    }

    /// Disk usage of this node's data.
    pub fn sizes(&self) -> Sizes {
        self.core.replica.sizes()
    }

    /// This node.
    pub fn node_id(&self) -> &NodeId {
        self.core.cluster.node_id()
    }

    /// This node's state in Raft.
    pub fn status(&self) -> Status {
        self.core.cluster.status()
    }

    /// Waits until this node knows another leader than `known`, and returns it.
    pub async fn leader_changed(&self, known: Option<&NodeId>) -> Option<NodeId> {
        let mut changes = self.core.cluster.changes();
        loop {
            let leader = changes.borrow().current_leader.clone();
            if leader.as_ref() != known || changes.changed().await.is_err() {
                return leader;
            }
        }
    }

    /// Waits until Raft ends (a disk that does not sync, a broken invariant) and returns the reason. The process must end.
    pub async fn failed(&self) -> String {
        self.core.termination.wait().await
    }

    /// The incoming side, for the peers' listener.
    pub fn inbound(&self) -> Inbound {
        Inbound::new(Arc::clone(&self.core))
    }

    /// How to reach a member; `None` if there is none of that id.
    pub fn peer(&self, id: &NodeId) -> Option<Arc<Peer>> {
        self.core.cluster.peer(id)
    }

    /// Makes a snapshot. Returns once that has been requested.
    pub async fn trigger_snapshot(&self) -> Result<(), MembershipError> {
        self.core.raft.trigger().snapshot().await.map_err(|_| MembershipError::Stopped)
    }

    /// Stops Raft and its tasks, and makes the table durable.
    pub async fn shutdown(&self) {
        self.core.tasks.stop();
        if self.core.raft.shutdown().await.is_err() {
            tracing::warn!("raft did not stop cleanly");
        }
        self.core.tasks.join().await;
        if let Err(error) = self.core.replica.close().await {
            tracing::error!(error = &error as &dyn std::error::Error, "cannot close the table");
        }
    }
}
