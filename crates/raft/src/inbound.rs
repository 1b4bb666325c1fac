//! [`Inbound`]: answers the requests of peers. The gRPC service and the simulator's network both call it.

use std::sync::Arc;
use std::time::Duration;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::{AppendEntriesRequest, TransferLeaderError};
use openraft::vote::RaftLeaderId as _;
use proto::peer;
use types::{Index, NodeId};

use crate::check;
use crate::codec::{self, CodecError};
use crate::config::{Answer, LogId, TypeConfig};
use crate::handle::Core;
use crate::machine::blocking;
use crate::proofs::Refused;
use crate::read_index::ReadConsistency;

/// Time limit between two parts of an arriving snapshot.
const SNAPSHOT_CHUNK_STALL: Duration = Duration::from_secs(30);

/// Why a peer's call was refused.
#[derive(Debug, thiserror::Error)]
pub enum InboundError {
    /// The message makes no sense.
    #[error("malformed request")]
    Malformed(#[from] CodecError),
    /// This node's Raft has ended; the process is about to.
    #[error("raft has stopped")]
    Stopped,
    /// This node has lost its data, and with it its votes and what it had acknowledged.
    #[error("this node has lost its folder, and abstains until it has caught up")]
    Abstains,
    /// The snapshot did not arrive whole, or is not what it should be.
    #[error("snapshot refused")]
    Snapshot(#[source] Box<dyn std::error::Error + Send + Sync>),
}

/// The incoming side: answers peers. Cheap to clone.
#[derive(Clone)]
pub struct Inbound {
    pub(crate) core: Arc<Core>,
}

impl Inbound {
    pub(crate) fn new(core: Arc<Core>) -> Inbound {
        Inbound { core }
    }

    pub(crate) fn core(&self) -> &Core {
        &self.core
    }

    /// Appends what `requests` bring, in order, and answers each once it is durable. Ends at the first refusal or malformed request.
    pub fn append<S, E>(&self, requests: S) -> BoxStream<'static, Result<peer::AppendResponse, InboundError>>
    where
        S: Stream<Item = Result<peer::AppendRequest, E>> + Send + 'static,
        E: std::fmt::Display + Send,
    {
        let core = Arc::clone(&self.core);
        // The last entry that this stream has handed to Raft: it may not be in the log yet.
        let mut handed_on = None;
        let mut decode = move |request: Result<peer::AppendRequest, E>| {
            // Ends without an answer: the sender tries again.
            let request = request.ok()?;
            match codec::append_from_peer(request).and_then(|request| core.cluster.check_term(&request.vote).map(|()| request)) {
                Ok(request) if !core.participation.takes(&request) || !core.data_folder.has_space_to_append(&request) => None,
                Ok(mut request) => {
                    // A new leader probes with entries from anywhere in its log. They cannot be judged without those before them, which may
                    // change the keys. Raft answers with a conflict.
                    if request.prev_log_id != handed_on && !core.has_entry(request.prev_log_id.as_ref()) {
                        request.entries.clear();
                    }
                    if !core.is_proven(&request) {
                        return None;
                    }
                    if let Some(last) = request.entries.last() {
                        handed_on = Some(last.log_id);
                    }
                    core.cluster.hear_leader();
                    core.participation.hear_leader();
                    Some(request)
                }
                Err(error) => {
                    tracing::warn!(%error, "malformed append request");
                    None
                }
            }
        };
        // A peer that is paused keeps its stream open and silent; that must not keep the task that reads it.
        let ended = self.core.tasks.stop_token();
        let answered = ended.clone().drop_guard();
        let requests = requests.take_until(ended.cancelled_owned()).scan((), move |(), request| std::future::ready(decode(request)));
        self.core
            .raft
            .stream_append(requests)
            .map(move |result| {
                let _while_there_are_answers = &answered;
                result.map(|appended| codec::appended_to_peer(&appended)).map_err(|_| InboundError::Stopped)
            })
            .boxed()
    }

    /// Answers a candidate.
    pub async fn vote(&self, request: peer::VoteRequest) -> Result<peer::VoteResponse, InboundError> {
        let vote = codec::vote_request_from_peer(&request)?;
        self.core.cluster.check_term(&vote.vote)?;
        if !self.core.participation.votes() {
            return Err(InboundError::Abstains);
        }
        let (term, candidate) = (codec::term_of(&vote.vote), vote.vote.leader_id.node_id().clone());
        let response = if request.pre_vote { self.core.raft.pre_vote(vote).await } else { self.core.raft.vote(vote).await };
        let response = response.map_err(|_| InboundError::Stopped)?;
        if response.vote_granted && !request.pre_vote {
            tracing::info!(term, %candidate, "voted");
        }
        Ok(codec::vote_response_to_peer(&response))
    }

    /// Receives a snapshot into a temporary file, checks it whole, and only then lets it replace the table.
    pub async fn snapshot<S, E>(&self, chunks: S) -> Result<peer::SnapshotResponse, InboundError>
    where
        S: Stream<Item = Result<peer::SnapshotChunk, E>> + Send + 'static,
        E: std::fmt::Display + Send,
    {
        use peer::snapshot_chunk::Part;
        let mut chunks = std::pin::pin!(chunks);
        let Some(Ok(peer::SnapshotChunk { part: Some(Part::Header(header)) })) = chunks.next().await else {
            return Err(CodecError::Missing("snapshot header").into());
        };
        let vote = codec::vote_from_peer(header.vote.as_ref())?;
        self.core.cluster.check_term(&vote)?;
        if !self.core.participation.admits(codec::term_of(&vote)) {
            return Err(InboundError::Abstains);
        }
        let refuse = |error: std::io::Error| InboundError::Snapshot(Box::new(error));
        // One at a time: a newer one comes from a newer leader, or from the same leader's next attempt.
        let (mut incoming, superseded) =
            self.core.replica.receive_snapshot(header.size_bytes, self.core.tasks.stop_token()).map_err(refuse)?;
        loop {
            let next = tokio::select! {
                biased;
                () = superseded.cancelled() => return Err(InboundError::Snapshot("another one is being received".into())),
                next = tokio::time::timeout(SNAPSHOT_CHUNK_STALL, chunks.next()) => next,
            };
            match next {
                Ok(None) => break,
                Ok(Some(Ok(peer::SnapshotChunk { part: Some(Part::Data(bytes)) }))) => {
                    incoming = blocking(move || incoming.write(&bytes).map(|()| incoming)).await.map_err(refuse)?;
                }
                Ok(Some(Ok(_))) => return Err(CodecError::Missing("snapshot data").into()),
                Ok(Some(Err(error))) => return Err(InboundError::Snapshot(error.to_string().into())),
                Err(_) => return Err(InboundError::Snapshot("it stopped arriving".into())),
            }
        }
        // Syncs and reads the whole file, so not on a thread that answers heartbeats.
        let snapshot = blocking(move || incoming.finish()).await.map_err(refuse)?;
        self.core.cluster.check_snapshot(&vote, &snapshot.meta)?;
        let response = self.core.raft.install_full_snapshot(vote, snapshot).await.map_err(|_| InboundError::Stopped)?;
        Ok(peer::SnapshotResponse { vote: Some(codec::vote_to_peer(&response.vote)) })
    }

    /// Learns that leadership is handed over, perhaps to this node.
    pub async fn transfer_leader(&self, request: peer::TransferLeaderRequest) -> Result<peer::TransferLeaderResponse, InboundError> {
        use peer::transfer_leader_response::Outcome;
        let request = codec::transfer_from_peer(&request)?;
        self.core.cluster.check_term(request.from_leader())?;
        if !self.core.participation.votes() {
            return Err(InboundError::Abstains);
        }
        let response = self.core.raft.handle_transfer_leader(request).await.map_err(|_| InboundError::Stopped)?;
        let outcome = match response {
            Ok(()) => Outcome::Accepted(peer::Accepted {}),
            Err(TransferLeaderError::VoteChanged { actual, .. }) => Outcome::VoteChanged(codec::vote_to_peer(&actual)),
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                Outcome::LogBehind(peer::LogBehind { last: actual.as_ref().map(codec::position_to_peer) })
            }
        };
        Ok(peer::TransferLeaderResponse { outcome: Some(outcome) })
    }

    /// Returns a summary of this node's table at a check.
    pub async fn check(&self, request: peer::CheckRequest) -> peer::CheckResponse {
        self.core.check.answer(&request).await
    }

    /// Tells a member that was started, or has lost its data, what this node remembers. The leader sends it the log again, if it asks for that.
    pub async fn rejoin(&self, request: peer::RejoinRequest) -> Result<peer::RejoinResponse, InboundError> {
        let response = self.core.participation.answer(&request).await?;
        if response.granted && request.feed && request.nudge && !self.core.data_folder.is_full() {
            let proposer = self.core.proposer.clone();
            self.core.tasks.spawn(async move { drop(proposer.propose(check::entry()).await) });
        }
        Ok(response)
    }

    /// Returns the index that a linearizable read at `caller` must have applied, if this node leads.
    pub async fn read_index(&self, caller: &NodeId, request: peer::ReadIndexRequest) -> peer::ReadIndexResponse {
        use peer::read_index_response::Outcome;
        let consistency = if request.quorum { ReadConsistency::Quorum } else { ReadConsistency::Lease };
        let outcome = match self.core.leader_reads.read_index(consistency).await {
            Ok(position) => {
                self.core.commit_notices.of(caller).hurry(Index(position.index()));
                Outcome::ReadIndex(peer::ReadIndex { position: Some(codec::position_to_peer(&position)) })
            }
            Err(leader) => Outcome::Leader(leader.map(|id| id.to_string()).unwrap_or_default()),
        };
        peer::ReadIndexResponse { outcome: Some(outcome) }
    }

    /// Proposes a member's batches; each succeeds, conflicts, is refused or fails by itself.
    pub async fn propose(&self, caller: &NodeId, request: peer::ProposeRequest) -> Result<peer::ProposeResponse, InboundError> {
        if self.core.data_folder.is_full() && !request.from_reserve {
            let full = || peer::ProposeOutcome { outcome: Some(peer::propose_outcome::Outcome::DiskFull(peer::DiskFull {})) };
            return Ok(peer::ProposeResponse { outcomes: request.batches.iter().map(|_| full()).collect() });
        }
        let mut changes = Vec::with_capacity(request.batches.len());
        for batch in &request.batches {
            let change = storage::Change::decode(batch);
            changes.push(change.map_err(|error| CodecError::Invalid { field: "batches", problem: error.to_string() })?);
        }
        let (mut results, mut begun, mut refused) = (Vec::with_capacity(changes.len()), Vec::new(), Vec::new());
        for (place, (batch, change)) in request.batches.into_iter().zip(&changes).enumerate() {
            match self.core.proofs.begin(&batch, change) {
                Ok(id) => {
                    begun.extend(id);
                    results.push(self.core.proposer.submit(batch).await);
                }
                Err(why) => {
                    if why == Refused::Unproven {
                        tracing::error!(%caller, %why, "A MEMBER PROPOSES WITHOUT THE KEYS: it is refused (is that node in other hands?)");
                    }
                    refused.push((place, why));
                }
            }
        }
        let mut outcomes = Vec::with_capacity(changes.len());
        for result in results {
            let outcome = match result.await {
                Ok(Ok(response)) => {
                    self.core.commit_notices.of(caller).hurry(Index(response.log_id.index()));
                    outcome_to_peer(response.log_id.index(), response.response)
                }
                Ok(Err(error)) => refusal_to_peer(error),
                Err(_) => peer::propose_outcome::Outcome::Unknown("raft has stopped".into()),
            };
            outcomes.push(peer::ProposeOutcome { outcome: Some(outcome) });
        }
        begun.into_iter().for_each(|id| self.core.proofs.ended(id));
        for (place, why) in refused {
            let outcome = match why {
                // The result of the first attempt is not known here.
                Refused::Repeated => peer::propose_outcome::Outcome::Unknown(why.to_string()),
                _ => peer::propose_outcome::Outcome::Unproven(peer::Unproven { needs_signature: why == Refused::NeedsSignature }),
            };
            outcomes.insert(place, peer::ProposeOutcome { outcome: Some(outcome) });
        }
        Ok(peer::ProposeResponse { outcomes })
    }
}

impl Core {
    /// Whether this node has applied an entry, or has it in its log. `None` stands before the first one.
    fn has_entry(&self, id: Option<&LogId>) -> bool {
        id.map(codec::position_of).is_none_or(|position| self.replica.is_in_log(position) || Some(position.index) <= self.cluster.applied())
    }

    /// Whether this node may acknowledge a leader's request: every proposal in it comes from a member with the cluster's keys, as far as this node can
    /// check. If one does not, this node no longer follows that leader, so that the others elect another.
    fn is_proven(&self, request: &AppendEntriesRequest<TypeConfig>) -> bool {
        let term = codec::term_of(&request.vote);
        let leader = request.vote.leader_id.node_id();
        if self.proofs.is_distrusted(term, leader) {
            return false;
        }
        let applied = self.cluster.applied();
        for entry in &request.entries {
            let openraft::EntryPayload::Normal(proposal) = &entry.payload else { continue };
            let index = codec::position_of(&entry.log_id).index;
            if self.proofs.takes(index, &proposal.batch, applied) {
                continue;
            }
            if self.proofs.distrust(term, leader) {
                tracing::error!(
                    %leader, term, index = index.0,
                    "THE LEADER SENDS WHAT NO MEMBER WITH THE KEYS HAS PROPOSED: it is refused, and not followed (is that node in other hands?)"
                );
            }
            return false;
        }
        true
    }
}

fn outcome_to_peer(index: u64, answer: Answer) -> peer::propose_outcome::Outcome {
    use peer::propose_outcome::Outcome;
    match answer {
        Answer::Nothing | Answer::Applied => Outcome::Applied(index),
        Answer::Conflict { expectation, found } => {
            Outcome::Conflict(peer::Conflict { expectation: u32::try_from(expectation).unwrap_or(u32::MAX), found: found.0, index })
        }
    }
}

fn refusal_to_peer(error: ClientWriteError<TypeConfig>) -> peer::propose_outcome::Outcome {
    use peer::propose_outcome::Outcome;
    match error {
        ClientWriteError::ForwardToLeader(forward) => Outcome::Leader(forward.leader_id.map(|id| id.to_string()).unwrap_or_default()),
        ClientWriteError::LogEntryDiscarded(_) => Outcome::Unknown("the leader lost its office before the entry was committed".into()),
        ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_) => {
            Outcome::Unknown("the leader refused the entry".into())
        }
    }
}

/// Keeps the error types of openraft in one place.
pub(crate) fn api_error<E: std::error::Error>(error: RaftError<TypeConfig, E>) -> Option<E> {
    match error {
        RaftError::APIError(error) => Some(error),
        RaftError::Fatal(_) => None,
    }
}
