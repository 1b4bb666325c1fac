//! [`Participation`]: whether this node votes and takes entries, or has to find out first what it has lost; and what it remembers.
//!
//! Always: it stands for election only while it votes; it takes entries only from a leader that knows what this node lacks.
//! How a node that has lost its data gets it back is in [`crate::rejoin`].

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use openraft::raft::AppendEntriesRequest;
use proto::peer;
use proto::peer::rejoin_response::Past as PeerPast;
use storage::Disk;
use storage::datadir::{is_rejoining, joining};
use tokio::time::Instant;
use types::{NodeId, Term, Timestamp};

use crate::cluster_view::{ClusterView, Role};
use crate::codec;
use crate::config::{KeyPin, LogId, TypeConfig};
use crate::handle::OpenRaft;
use crate::inbound::InboundError;
use crate::log_throttle::LogThrottle;
use crate::peer_progress::PeerProgress;
use crate::start::Timing;
use crate::transport::{Peer, Transport};

/// How often a leader traces that it feeds the same member again: the member asks ten times a second.
const FED_TRACE_INTERVAL: Duration = Duration::from_secs(60);

/// What a node takes part in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Part {
    /// Everything.
    Whole,
    /// Nothing: it does not know yet whether it has lost anything; or, where its folder is empty, whether the cluster is new.
    Waiting,
    /// It has lost its data. It replicates from the leader that agreed to this in the term `granted`, and does not vote.
    Rejoining { granted: Option<Term> },
    /// It has joined a cluster with this key, and reads the log from its beginning. Until the log names it by that key, the memberships in the log are
    /// older than its joining: where it takes the place of the founder, the first one names its id alone, and it would lead a cluster of its own.
    Joining { key: KeyPin },
}

impl Part {
    /// Reads the notes in the data folder.
    pub(crate) fn at_start(disk: &dyn Disk, folder: &Path) -> io::Result<Part> {
        if let Some(key) = joining(disk, folder)? {
            let bytes = (0..key.len() / 2).map(|at| key.get(2 * at..2 * at + 2).and_then(|digits| u8::from_str_radix(digits, 16).ok()));
            let key = bytes.collect::<Option<Vec<u8>>>().and_then(|bytes| bytes.try_into().ok());
            return key.map(|key| Part::Joining { key: KeyPin(key) }).ok_or_else(|| io::Error::other("the file `joining` holds no key"));
        }
        Ok(if is_rejoining(disk, folder)? { Part::Rejoining { granted: None } } else { Part::Whole })
    }

    /// Whether it votes and stands for election.
    pub(crate) fn votes(self) -> bool {
        self == Part::Whole
    }

    /// Whether it takes entries and snapshots from the leader of `term`.
    fn admits(self, term: u64) -> bool {
        match self {
            Part::Whole | Part::Joining { .. } => true,
            Part::Waiting => false,
            Part::Rejoining { granted } => granted == Some(Term(term)),
        }
    }
}

/// What a node remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Past {
    /// Nothing: it is new, or has lost its data.
    Empty,
    /// The first membership; it has never heard of a leader.
    Unled,
    /// The log of a cluster that has had a leader.
    Led,
    /// It had lost its data, and has not caught up yet.
    Rejoining,
}

impl From<PeerPast> for Past {
    fn from(past: PeerPast) -> Past {
        match past {
            PeerPast::Empty => Past::Empty,
            PeerPast::Unled => Past::Unled,
            PeerPast::Led => Past::Led,
            PeerPast::Rejoining => Past::Rejoining,
        }
    }
}

impl From<Past> for PeerPast {
    fn from(past: Past) -> PeerPast {
        match past {
            Past::Empty => PeerPast::Empty,
            Past::Unled => PeerPast::Unled,
            Past::Led => PeerPast::Led,
            Past::Rejoining => PeerPast::Rejoining,
        }
    }
}

/// What this node takes part in, and what it tells the other members of it.
pub(crate) struct Participation {
    part: Mutex<Part>,
    /// This process is about to stop.
    is_leaving: AtomicBool,
    /// Whether there was no state at all when this process was started: the node is new, or has lost its data.
    is_pristine: bool,
    /// When this process was started. Tells apart two processes that run in one node's name.
    started: Timestamp,
    raft: OpenRaft,
    cluster: ClusterView,
    transport: Arc<dyn Transport>,
    peer_progress: Arc<PeerProgress>,
    fed_traces: LogThrottle<NodeId>,
    /// When this node last took a request of a leader.
    leader_heard: Mutex<Option<Instant>>,
    /// A leader that was not heard for so long may be gone.
    leader_silence_max: Duration,
}

impl Participation {
    pub(crate) fn new(
        (part, is_pristine, started): (Part, bool, Timestamp),
        raft: OpenRaft,
        cluster: ClusterView,
        transport: Arc<dyn Transport>,
        peer_progress: Arc<PeerProgress>,
        timing: Timing,
    ) -> Participation {
        let fed_traces = LogThrottle::every(FED_TRACE_INTERVAL);
        Participation {
            part: Mutex::new(part),
            is_leaving: AtomicBool::new(false),
            is_pristine,
            started,
            raft,
            cluster,
            transport,
            peer_progress,
            fed_traces,
            leader_heard: Mutex::new(None),
            leader_silence_max: timing.election * 2,
        }
    }

    pub(crate) fn part(&self) -> Part {
        *self.part.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes this part from now on.
    pub(crate) fn set(&self, part: Part) {
        if !part.votes() {
            self.raft.runtime_config().elect(false);
        }
        *self.part.lock().unwrap_or_else(PoisonError::into_inner) = part;
        if part.votes() {
            self.raft.runtime_config().elect(true);
        }
    }

    pub(crate) fn is_pristine(&self) -> bool {
        self.is_pristine
    }

    pub(crate) fn started(&self) -> Timestamp {
        self.started
    }

    /// Whether this node answers candidates.
    pub(crate) fn votes(&self) -> bool {
        self.part().votes()
    }

    /// Whether this node takes entries and snapshots from the leader of `term`.
    pub(crate) fn admits(&self, term: u64) -> bool {
        self.part().admits(term)
    }

    /// Whether this node answers an append request.
    ///
    /// While it rejoins it does not answer an empty one that builds on entries that it lacks. That is a heartbeat, and openraft would learn of the same
    /// gap from heartbeats and from replication, perhaps from the one after the other has closed it.
    pub(crate) fn takes(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let part = self.part();
        part.admits(codec::term_of(&request.vote))
            && (!matches!(part, Part::Rejoining { .. })
                || !request.entries.is_empty()
                || request.prev_log_id.as_ref().map(LogId::index) <= self.cluster.last_index())
    }

    /// This node has taken a request of a leader.
    pub(crate) fn hear_leader(&self) {
        *self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// When this node last took a request of a leader.
    pub(crate) fn leader_heard(&self) -> Option<Instant> {
        *self.leader_heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hears_leader(&self) -> bool {
        self.leader_heard().is_some_and(|at| at.elapsed() < self.leader_silence_max)
    }

    fn past(&self) -> Past {
        match (self.part(), self.cluster.last_index()) {
            (Part::Rejoining { .. }, _) => Past::Rejoining,
            // The first membership has index 0; the first leader's first entry has 1.
            (_, Some(1..)) => Past::Led,
            (Part::Waiting | Part::Whole | Part::Joining { .. }, None) if self.is_pristine => Past::Empty,
            (Part::Waiting | Part::Whole | Part::Joining { .. }, _) => Past::Unled,
        }
    }

    /// Answers a member that was started, or has lost its data; also this node itself.
    pub(crate) async fn answer(&self, request: &peer::RejoinRequest) -> Result<peer::RejoinResponse, InboundError> {
        let caller = codec::node_id(&request.node_id, "node_id")?;
        if caller == *self.cluster.node_id() && request.started_ms != self.started.0 {
            tracing::error!("another process runs in the name of this node, with its key (a copy of its folder?): it is told to end");
        }
        let before = self.cluster.status();
        let allowed = match before.role {
            Role::Leader if caller != *self.cluster.node_id() => {
                self.raft.trigger().allow_next_revert(&caller, request.feed).await.map_err(|_| InboundError::Stopped)?.is_ok()
            }
            Role::Leader | Role::Follower | Role::Candidate | Role::Learner => false,
        };
        self.peer_progress.update(&self.cluster);
        let seen = self.peer_progress.of(&caller);
        let status = self.cluster.status();
        let granted = allowed && status.role == Role::Leader && status.term == before.term;
        if granted
            && request.feed
            && let Some(asked) = self.fed_traces.news(&caller)
        {
            tracing::info!(member = %caller, asked, "a member has lost its data: it gets the log again from the beginning");
        }
        Ok(peer::RejoinResponse {
            past: PeerPast::from(self.past()).into(),
            term: status.term.0,
            last: self.cluster.last_index().unwrap_or_default(),
            granted,
            seen_term: seen.term.0,
            seen_last: seen.last.map(|last| peer::Position { term: last.term.0, index: last.index.0 }),
            started_ms: self.started.0,
            leaving: self.is_leaving(),
            leader: status.leader.filter(|_| self.hears_leader()).map(|id| id.to_string()).unwrap_or_default(),
        })
    }

    /// Nobody hands leadership over to this node any more.
    pub(crate) fn leave(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    /// Whether this process is about to stop.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Asks members what they remember, of themselves and of this node. `feed`: asks the leader for the log from the beginning; `nudge`: and to append an
    /// entry now. Returns the answers that came.
    pub(crate) async fn ask(&self, peers: &[Arc<Peer>], feed: bool, nudge: bool) -> Vec<(NodeId, peer::RejoinResponse)> {
        let ask = |to: &Arc<Peer>| {
            let request = peer::RejoinRequest { node_id: self.cluster.node_id().to_string(), feed, nudge, started_ms: self.started.0 };
            let (id, asked) = (to.id.clone(), self.transport.rejoin(Arc::clone(to), request));
            async move { asked.await.ok().map(|answer| (id, answer)) }
        };
        join_all(peers.iter().map(ask)).await.into_iter().flatten().collect()
    }

    /// Whether `peer` says that it can take leadership over: it votes, and is not about to stop.
    pub(crate) async fn would_lead(&self, peer: Arc<Peer>) -> bool {
        self.ask(&[peer], false, false).await.iter().any(|(_, answer)| answer.past() == PeerPast::Led && !answer.leaving)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_rejoins_listens_to_the_leader_that_granted_it_only() {
        let part = Part::Rejoining { granted: Some(Term(4)) };
        assert!(part.admits(4) && !part.admits(3) && !part.admits(5) && !part.votes());
        assert!(!Part::Rejoining { granted: None }.admits(4) && !Part::Waiting.admits(4) && !Part::Waiting.votes());
        assert!(Part::Whole.admits(4) && Part::Whole.votes());
        let joining = Part::Joining { key: KeyPin([7; 32]) };
        assert!(joining.admits(4) && !joining.votes(), "it may find memberships that name another one of its id");
    }
}
