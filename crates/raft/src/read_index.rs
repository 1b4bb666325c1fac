//! Linearizable reads by read indexes (Raft thesis, section 6.4). Reads that wait together share one request to the leader, a *round*.
//!
//! Always: a read is answered only by a round that began after the read arrived. A [`Mark`] has the time at which its round began, by this node's own
//! monotonic clock: no clock is compared with another node's.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::errors::LinearizableReadError;
use proto::peer;
use proto::peer::read_index_response::Outcome;
use storage::TableView;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use types::{Index, NodeId};

use crate::cluster_view::{ClusterView, Route};
use crate::codec;
use crate::config::LogId;
use crate::handle::{LEADER_WAIT_MAX, OpenRaft, Raft};
use crate::inbound;
use crate::lease::LeaderLease;
use crate::network::Network;
use crate::replica::Replica;
use crate::tasks::Tasks;
use crate::transport::TransportError;

/// Reads that wait for the next round, at most; further readers wait for a place.
const WAITING_MAX: usize = 4096;
/// Marks that wait until they are applied, at most; the newest is dropped when there are more.
const MARKS_MAX: usize = 64;

/// How the leader makes sure that no other node leads before it answers a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum ReadConsistency {
    /// By its lease: no other can have been elected yet, if clocks run at about the same speed.
    #[default]
    Lease,
    /// By asking a quorum, in each round: no clock matters.
    Quorum,
}

/// Why a linearizable read failed.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ReadError {
    /// No leader with a quorum was found in time.
    #[error("no leader with a quorum")]
    NoLeader,
    /// Raft has ended; the process is about to.
    #[error("raft has stopped")]
    Stopped,
    /// The table cannot be read.
    #[error("read the table")]
    Table(#[source] Arc<storage::table::ReadError>),
}

impl Raft {
    /// A view of the table that holds every write acknowledged before this call, on any node.
    ///
    /// Waits up to [`LEADER_WAIT_MAX`] for a leader. Nothing is lost when the call is dropped.
    pub async fn read(&self) -> Result<Arc<dyn TableView>, ReadError> {
        self.read_by(ReadConsistency::default()).await
    }

    /// Like [`Raft::read`], with `consistency` or the configured one, whichever is stricter.
    pub async fn read_by(&self, consistency: ReadConsistency) -> Result<Arc<dyn TableView>, ReadError> {
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        let index = self.reads.read_index(consistency, deadline).await?;
        if !self.core.cluster.wait_applied(index, deadline).await {
            return Err(ReadError::NoLeader);
        }
        self.local()
    }

    /// Like [`Raft::read`], and waits for the entries of this node's log that are not committed yet, up to [`LEADER_WAIT_MAX`] more.
    ///
    /// A write whose caller gave up for lack of a quorum stays in the log. It takes effect a moment after the quorum is back, which may be after
    /// the first read.
    pub async fn read_after_pending(&self) -> Result<Arc<dyn TableView>, ReadError> {
        self.read().await?;
        let last = self.core.cluster.metrics().last_log_index;
        if let Some(last) = last {
            // If it takes too long, the view is still as good as that of any read.
            self.core.cluster.wait_applied(Index(last), Instant::now() + LEADER_WAIT_MAX).await;
        }
        self.local()
    }

    /// A view that holds every write acknowledged more than `staleness_max` ago, and an upper limit of its age. Uses this node's table, without a
    /// message to any other node, if that is known to be fresh enough; otherwise reads like [`Raft::read`], and the age is zero.
    ///
    /// Time is this node's monotonic time since it last asked the leader, so that no clock of another node matters.
    pub async fn read_stale(&self, staleness_max: Duration) -> Result<(Arc<dyn TableView>, Duration), ReadError> {
        if let Some(age) = self.reads.age(self.core.cluster.applied())
            && age <= staleness_max
        {
            if age > staleness_max / 2 {
                self.reads.refresh();
            }
            return Ok((self.local()?, age));
        }
        Ok((self.read().await?, Duration::ZERO))
    }

    /// A view of this node's table, which may lag behind. For reads that need no more (seal records, progress).
    pub fn local(&self) -> Result<Arc<dyn TableView>, ReadError> {
        self.core.replica.view().map_err(|error| ReadError::Table(Arc::new(error)))
    }
}

/// Gives read indexes while this node leads.
pub(crate) struct LeaderReads {
    raft: OpenRaft,
    lease: LeaderLease,
    replica: Replica,
    consistency_min: ReadConsistency,
    /// How long a read index waits for a quorum: longer where members are far away.
    quorum_wait: Duration,
}

impl LeaderReads {
    pub(crate) fn new(
        raft: OpenRaft,
        lease: LeaderLease,
        replica: Replica,
        consistency_min: ReadConsistency,
        quorum_wait: Duration,
    ) -> LeaderReads {
        LeaderReads { raft, lease, replica, consistency_min, quorum_wait }
    }

    /// The read index, if this node leads with a lease or a quorum; otherwise the leader, if it is known.
    pub(crate) async fn read_index(&self, consistency: ReadConsistency) -> Result<LogId, Option<NodeId>> {
        let began = Instant::now();
        if consistency.max(self.consistency_min) == ReadConsistency::Lease
            && let Some(position) = self.lease.index().and_then(|_| self.replica.applied().position)
        {
            return Ok(codec::log_id_of(position));
        }
        match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await.map_err(inbound::api_error) {
            // That openraft reports an answer of a quorum is not enough: see `quorum_acks`.
            Ok(_) if !self.lease.wait_for_quorum(began, self.quorum_wait).await => Err(None),
            Ok(linearizer) => Ok(*linearizer.read_log_id().log_id()),
            Err(Some(LinearizableReadError::ForwardToLeader(forward))) => Err(forward.leader_id),
            Err(Some(LinearizableReadError::QuorumNotEnough(_)) | None) => Err(None),
        }
    }
}

/// At `began` no entry after `index` was acknowledged.
#[derive(Debug, Clone, Copy)]
struct Mark {
    began: Instant,
    index: Index,
}

/// The results of rounds, oldest first.
#[derive(Default)]
struct Marks(Mutex<VecDeque<Mark>>);

impl Marks {
    fn lock(&self) -> MutexGuard<'_, VecDeque<Mark>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, mark: Mark) {
        let mut marks = self.lock();
        // Rounds of both kinds run at the same time, so that one may end before another that began earlier.
        if marks.len() < MARKS_MAX && marks.back().is_none_or(|newest| newest.began < mark.began) {
            marks.push_back(mark);
        }
    }

    /// The last moment at which no entry after `applied` was acknowledged. Forgets older marks.
    fn fresh_at(&self, applied: Option<Index>) -> Option<Instant> {
        let mut marks = self.lock();
        let is_applied = |mark: &Mark| applied.is_some_and(|applied| mark.index <= applied);
        while marks.get(1).is_some_and(is_applied) {
            marks.pop_front();
        }
        marks.front().filter(|mark| is_applied(mark)).map(|mark| mark.began)
    }
}

type Waiting = oneshot::Sender<Option<Index>>;

/// Brings a read index to each read of this node. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndexer {
    /// Queues of reads, one for each kind of round.
    by_lease: mpsc::Sender<Waiting>,
    by_quorum: mpsc::Sender<Waiting>,
    marks: Arc<Marks>,
    cluster: ClusterView,
    lease: LeaderLease,
    consistency_min: ReadConsistency,
}

impl ReadIndexer {
    pub(crate) fn start(cluster: &ClusterView, leader_reads: &Arc<LeaderReads>, network: &Network, tasks: &Tasks) -> ReadIndexer {
        let marks = Arc::new(Marks::default());
        let queue = |consistency| {
            let (queue, inbox) = mpsc::channel(WAITING_MAX);
            let (cluster, leader_reads, network) = (cluster.clone(), Arc::clone(leader_reads), network.clone());
            tasks.spawn(Rounds { consistency, cluster, leader_reads, network }.run(Arc::clone(&marks), inbox, tasks.clone()));
            queue
        };
        let (by_lease, by_quorum) = (queue(ReadConsistency::Lease), queue(ReadConsistency::Quorum));
        let (lease, consistency_min) = (leader_reads.lease.clone(), leader_reads.consistency_min);
        ReadIndexer { by_lease, by_quorum, marks, cluster: cluster.clone(), lease, consistency_min }
    }

    /// The index that a read must have applied. Asks again, until the deadline, while no leader answers.
    async fn read_index(&self, consistency: ReadConsistency, deadline: Instant) -> Result<Index, ReadError> {
        let queue = match consistency.max(self.consistency_min) {
            ReadConsistency::Lease => match self.lease.index() {
                Some(index) => return Ok(index),
                None => &self.by_lease,
            },
            ReadConsistency::Quorum => &self.by_quorum,
        };
        loop {
            let (reply, answer) = oneshot::channel();
            queue.send(reply).await.map_err(|_| ReadError::Stopped)?;
            match tokio::time::timeout_at(deadline, answer).await {
                Ok(Ok(Some(index))) => return Ok(index),
                Ok(Ok(None)) => {
                    if !self.cluster.wait_for_leader(deadline).await {
                        return Err(ReadError::NoLeader);
                    }
                }
                Ok(Err(_)) => return Err(ReadError::Stopped),
                Err(_) => return Err(ReadError::NoLeader),
            }
        }
    }

    /// The greatest age that the entries up to `applied` can have; `None` before the first round has ended. Every write that was acknowledged earlier is
    /// among them.
    fn age(&self, applied: Option<Index>) -> Option<Duration> {
        self.marks.fresh_at(applied).map(|fresh| fresh.elapsed())
    }

    /// Starts a round for later reads, unless reads are waiting for one.
    fn refresh(&self) {
        let queue = match self.consistency_min {
            ReadConsistency::Lease => &self.by_lease,
            ReadConsistency::Quorum => &self.by_quorum,
        };
        if queue.capacity() == WAITING_MAX {
            // Nobody waits for the answer: only the mark is needed.
            drop(queue.try_send(oneshot::channel().0));
        }
    }
}

/// The task behind one queue: asks the leader for read indexes.
struct Rounds {
    consistency: ReadConsistency,
    cluster: ClusterView,
    leader_reads: Arc<LeaderReads>,
    network: Network,
}

impl Rounds {
    async fn run(self, marks: Arc<Marks>, mut inbox: mpsc::Receiver<Waiting>, tasks: Tasks) {
        let mut waiting = Vec::new();
        while let Some(1..) = tasks.until_stop(inbox.recv_many(&mut waiting, WAITING_MAX)).await {
            let began = Instant::now();
            let index = self.round().await;
            if let Some(index) = index {
                marks.add(Mark { began, index });
            }
            for read in waiting.drain(..) {
                // The reader may have gone; nobody else needs the answer.
                let _ = read.send(index);
            }
        }
    }

    async fn round(&self) -> Option<Index> {
        match self.cluster.route() {
            Route::Here => self.leader_reads.read_index(self.consistency).await.ok().map(|id| codec::position_of(&id).index),
            Route::There(leader) => {
                let request = peer::ReadIndexRequest { quorum: self.consistency == ReadConsistency::Quorum };
                let mut changes = self.cluster.changes();
                let answer = tokio::select! {
                    biased;
                    answer = self.network.transport.read_index(Arc::clone(&leader), request) => answer,
                    // A leader that has gone silent must not hold up the reads that its successor can answer.
                    _ = changes.wait_for(|now| now.current_leader.as_ref() != Some(&leader.id)) => return None,
                };
                if let Err(TransportError::NotAdmitted { .. }) = &answer {
                    self.network.removal.refused();
                }
                match answer.ok()?.outcome? {
                    Outcome::ReadIndex(index) => index.position.map(|position| Index(position.index)),
                    Outcome::Leader(_) => None,
                }
            }
            Route::Nowhere => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_applied_is_as_fresh_as_the_newest_mark_it_covers() {
        let marks = Marks::default();
        assert_eq!(marks.fresh_at(Some(Index(9))), None, "no round has ended yet");
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        for (seconds, index) in [(1, 5), (2, 5), (3, 8), (2, 7)] {
            marks.add(Mark { began: at(seconds), index: Index(index) });
        }
        assert_eq!(marks.fresh_at(None), None);
        assert_eq!(marks.fresh_at(Some(Index(4))), None);
        assert_eq!(marks.fresh_at(Some(Index(6))), Some(at(2)));
        assert_eq!(marks.fresh_at(Some(Index(8))), Some(at(3)));
        assert_eq!(marks.lock().len(), 1, "the older ones are forgotten");
        for seconds in 4..200 {
            marks.add(Mark { began: at(seconds), index: Index(1000) });
        }
        assert_eq!(marks.lock().len(), MARKS_MAX);
        assert_eq!(marks.fresh_at(Some(Index(8))), Some(at(3)), "a node that lags keeps what it can use");
    }
}
