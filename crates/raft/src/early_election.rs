//! If the leader's process has ended, starts an election as soon as its lease has run out.
//!
//! Raft's timer adds a random time to the lease, which gives a slow leader another chance and keeps candidates apart (Ongaro, "Consensus: Bridging
//! Theory and Practice", 2014, section 3.4). A leader that refuses connections is not slow, and its followers can take turns in the order of their ids.
//!
//! Always: this only asks Raft for a pre-vote, which no voter grants within a lease. So a leader that a quorum hears stays. A leader that is
//! merely silent, as after a power cut, is left to Raft's timer.

use std::sync::Arc;

use openraft::vote::RaftLeaderId as _;
use proto::peer;
use tokio::time::{Instant, sleep_until, timeout_at};
use types::Term;

use crate::cluster_view::{ClusterView, Route};
use crate::handle::OpenRaft;
use crate::participation::Participation;
use crate::start::Timing;
use crate::tasks::Tasks;
use crate::transport::{Peer, Transport, TransportError};

/// Turns of all followers together, one heartbeat apart. With three nodes each has two, since a voter refuses until its own wait for the lease ends.
const TURNS_MAX: usize = 4;

/// Watches the leader of this node.
pub(crate) struct EarlyElection {
    pub(crate) raft: OpenRaft,
    pub(crate) cluster: ClusterView,
    pub(crate) participation: Arc<Participation>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) timing: Timing,
}

impl EarlyElection {
    /// Runs until the node stops.
    pub(crate) async fn run(self, tasks: Tasks) {
        while tasks.sleep(self.timing.election / 2).await {
            tasks.until_stop(self.replace_ended_leader()).await;
        }
    }

    async fn replace_ended_leader(&self) {
        let Some(heard) = self.participation.leader_heard() else { return };
        let lease_end = heard + self.timing.election * 2;
        if !(heard + self.timing.election..lease_end).contains(&Instant::now()) {
            return;
        }
        let Route::There(leader) = self.cluster.route() else { return };
        let status = self.cluster.status();
        let successors: Vec<_> = status.members.iter().filter(|member| member.voter && member.id != leader.id).collect();
        if !self.is_unreachable(Arc::clone(&leader), lease_end).await {
            return;
        }
        // Even the first waits a little, since the others may have heard the leader a moment later.
        let mut turn = lease_end + self.timing.heartbeat / 2;
        for successor in successors.iter().cycle().take(TURNS_MAX) {
            if successor.id == *self.cluster.node_id() {
                sleep_until(turn).await;
                if !self.may_stand(status.term, heard).await {
                    return;
                }
                tracing::info!(leader = %leader.id, "the leader cannot be reached and its lease has ended: this node stands for election");
                // An error means that Raft has ended, and this task with it.
                _ = self.raft.trigger().elect(true).await;
            }
            turn += self.timing.heartbeat;
        }
    }

    /// Whether this node could lead, and nothing has happened since it `heard` the leader of `term`.
    async fn may_stand(&self, term: Term, heard: Instant) -> bool {
        // Not from the metrics: they show a vote only after it is synced, and this node would stand against the one that it has just voted for.
        let term_now = self.raft.with_raft_state(|state| Term(state.vote_ref().leader_id.term())).await;
        term_now.is_ok_and(|now| now == term)
            && self.participation.leader_heard() == Some(heard)
            && self.participation.votes()
            && !self.participation.is_leaving()
    }

    /// Whether a call that changes nothing has certainly failed to reach the leader by the deadline.
    async fn is_unreachable(&self, leader: Arc<Peer>, deadline: Instant) -> bool {
        let call = self.transport.read_index(leader, peer::ReadIndexRequest::default());
        matches!(timeout_at(deadline, call).await, Ok(Err(TransportError::Unreachable { .. })))
    }
}
