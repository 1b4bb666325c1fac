//! Openraft's outgoing calls, over a [`Transport`].

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures::future::Either;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendError, StreamAppendResult, TransferLeaderError, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use proto::peer;
use types::{NodeId, Term};

use crate::addresses::Addresses;
use crate::codec::{self, CodecError};
use crate::commit_notices::CommitNotices;
use crate::config::{Member, TypeConfig, Vote};
use crate::leaderless::PeerErrors;
use crate::machine::blocking;
use crate::peer_progress::PeerProgress;
use crate::quorum_acks::{QuorumAcks, Unanswered};
use crate::removal_detector::RemovalDetector;
use crate::replica::snapshots::Snapshot;
use crate::transport::{AppendStream, Peer, Transport, TransportError};

/// An append stream on which nothing comes back for so long is given up and opened again.
const APPEND_STALL: Duration = Duration::from_secs(5);
/// Bytes of a snapshot in one message.
const SNAPSHOT_CHUNK_BYTES: usize = 256 * 1024;
/// A snapshot that is not acknowledged for so long is given up.
const SNAPSHOT_STALL: Duration = Duration::from_secs(600);

/// Makes the outgoing side of each connection, and holds what all of them share. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) peer_errors: Arc<PeerErrors>,
    pub(crate) removal: Arc<RemovalDetector>,
    pub(crate) peer_progress: Arc<PeerProgress>,
    pub(crate) quorum_acks: Arc<QuorumAcks>,
    pub(crate) commit_notices: Arc<CommitNotices>,
}

impl Network {
    pub(crate) fn new(transport: Arc<dyn Transport>) -> Network {
        Network {
            transport,
            addresses: Arc::default(),
            peer_errors: Arc::default(),
            removal: Arc::new(RemovalDetector::new()),
            peer_progress: Arc::default(),
            quorum_acks: Arc::default(),
            commit_notices: Arc::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: NodeId, node: &Member) -> Connection {
        Connection { peer: Arc::new(Peer { id: target, member: node.clone() }), network: self.clone() }
    }
}

/// The outgoing side to one peer.
pub(crate) struct Connection {
    /// As it was when the connection was made.
    peer: Arc<Peer>,
    network: Network,
}

/// This node does not speak as a leader now ([`check_quorum`](crate::check_quorum)).
#[derive(Debug, thiserror::Error)]
#[error("no quorum answers this leader, which lets the others elect one")]
struct Silent;

fn rpc_error(error: TransportError) -> RPCError<TypeConfig> {
    match error {
        TransportError::Unreachable { .. } => RPCError::Unreachable(Unreachable::new(&error)),
        TransportError::Lost { .. } | TransportError::Refused { .. } | TransportError::NotAdmitted { .. } => {
            RPCError::Network(NetworkError::new(&error))
        }
    }
}

fn malformed(error: CodecError) -> RPCError<TypeConfig> {
    RPCError::Network(NetworkError::new(&error))
}

/// The answer to an append request that was sent in `term`.
fn appended(response: peer::AppendResponse, term: u64) -> Result<StreamAppendResult<TypeConfig>, CodecError> {
    let result = codec::appended_from_peer(response)?;
    if let Err(StreamAppendError::HigherVote(vote)) = &result {
        codec::check_leap(vote, term)?;
    }
    Ok(result)
}

/// What the requests of one stream come to, until the first error. A stream that ends although a request is unanswered is one: openraft would take up
/// again what it had been told of last, which may be to send entries that this leader no longer has.
fn answers(
    peer: NodeId,
    responses: AppendStream,
    unanswered: Unanswered,
) -> impl Stream<Item = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>> {
    let broken = |text: String| Some((Err(RPCError::Network(NetworkError::from_string(text))), None));
    futures::stream::unfold(Some(responses), move |state| {
        let (peer, unanswered) = (peer.clone(), unanswered.clone());
        async move {
            let mut responses = state?;
            match tokio::time::timeout(APPEND_STALL, responses.next()).await {
                Ok(Some(Ok(response))) => {
                    let sent = unanswered.take();
                    match appended(response, sent.map_or(0, |sent| sent.term)) {
                        Ok(result) => {
                            if !matches!(result, Err(StreamAppendError::HigherVote(_))) {
                                unanswered.acknowledge(sent);
                            }
                            Some((Ok(result), Some(responses)))
                        }
                        Err(error) => Some((Err(malformed(error)), None)),
                    }
                }
                Ok(Some(Err(error))) => Some((Err(rpc_error(error)), None)),
                Ok(None) if unanswered.take().is_none() => None,
                Ok(None) => broken(format!("{peer}: the append stream ended before it was answered")),
                Err(_) => broken(format!("{peer}: append stalled for {APPEND_STALL:?}")),
            }
        }
    })
}

impl Connection {
    /// Whom to call now: it may have moved.
    fn to(&self) -> Arc<Peer> {
        self.network.addresses.now(&self.peer)
    }

    fn too_late(&self, call: &'static str) -> RPCError<TypeConfig> {
        RPCError::Network(NetworkError::from_string(format!("{}: no answer to {call} in time", self.peer.id)))
    }

    async fn ask_for_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let term = codec::term_of(&request.vote);
        if !pre_vote {
            tracing::info!(term, voter = %self.peer.id, "asks for a vote");
        }
        let (to, request) = (self.to(), codec::vote_request_to_peer(&request, pre_vote));
        self.network.peer_errors.ask();
        let call = self.network.transport.vote(Arc::clone(&to), request);
        let trouble = |why: &dyn std::fmt::Display| self.network.peer_errors.note(&to, why);
        let response = tokio::time::timeout(option.soft_ttl(), call).await;
        let response = response.map_err(|_| self.too_late("vote")).inspect_err(|error| trouble(error))?;
        if let Err(TransportError::NotAdmitted { .. }) = &response {
            self.network.removal.refused();
        }
        let response = response.inspect_err(|error| trouble(error)).map_err(rpc_error)?;
        let response = codec::vote_response_from_peer(&response).map_err(malformed)?;
        codec::check_leap(&response.vote, term).map_err(malformed)?;
        self.network.peer_progress.voted(&self.peer.id, Term(codec::term_of(&response.vote)));
        Ok(response)
    }
}

impl NetBackoff<TypeConfig> for Connection {
    fn backoff(&self) -> Option<Backoff> {
        None
    }
}

impl NetStreamAppend<TypeConfig> for Connection {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> futures::future::BoxFuture<
        's,
        Result<BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>, RPCError<TypeConfig>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let Network { transport, addresses, peer_errors, quorum_acks, commit_notices, .. } = self.network.clone();
        let mut input = commit_notices.of(&self.peer.id).coalesce(input).boxed();
        let unanswered = Unanswered::new(self.peer.id.clone(), &quorum_acks);
        let (sending, peer) = (unanswered.clone(), Arc::clone(&self.peer));
        async move {
            // Openraft waits between its attempts inside this stream: so a request is taken from it before the peer is called.
            // A call that fails before it looked at the stream would be tried again at once, without end.
            let Some(first) = input.next().await else { return Ok(futures::stream::empty().boxed()) };
            if quorum_acks.is_silent() {
                return Err(RPCError::Unreachable(Unreachable::new(&Silent)));
            }
            let (to, id) = (addresses.now(&peer), peer.id.clone());
            let there = Arc::clone(&to);
            let spoken = input.take_while(move |_| std::future::ready(!quorum_acks.is_silent() && addresses.is_there(&there)));
            let requests = futures::stream::iter([first]).chain(spoken).map(move |request| {
                sending.send(codec::term_of(&request.vote));
                codec::append_to_peer(&request)
            });
            // A hung peer may never accept the stream, and openraft purges nothing that is in flight.
            let opened = tokio::time::timeout(APPEND_STALL, transport.append(Arc::clone(&to), requests.boxed())).await;
            let stalled = |_| Err(TransportError::Lost { peer: id.clone(), reason: format!("no answer for {APPEND_STALL:?}") });
            let responses = opened.unwrap_or_else(stalled);
            let responses = responses.inspect_err(|error| peer_errors.note(&to, error)).map_err(rpc_error)?;
            Ok(answers(id, responses, unanswered).boxed())
        }
        .boxed()
    }
}

impl NetVote<TypeConfig> for Connection {
    async fn vote(&mut self, rpc: VoteRequest<TypeConfig>, option: RPCOption) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(rpc, option, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.ask_for_vote(rpc, option, true).await
    }
}

impl NetSnapshot<TypeConfig> for Connection {
    type SnapshotData = Snapshot;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, Snapshot>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        use peer::snapshot_chunk::Part;
        if self.network.quorum_acks.is_silent() {
            return Err(StreamingError::Unreachable(Unreachable::new(&Silent)));
        }
        let header = peer::SnapshotHeader { vote: Some(codec::vote_to_peer(&vote)), size_bytes: snapshot.snapshot.size_bytes() };
        let file = Arc::new(snapshot.snapshot);
        let data = futures::stream::unfold((file, 0u64), |(file, offset)| async move {
            let read = Arc::clone(&file);
            // A short read ends the stream; the receiver finds the file incomplete and refuses it.
            let bytes = blocking(move || read.read_at(offset, SNAPSHOT_CHUNK_BYTES)).await.ok().filter(|bytes| !bytes.is_empty())?;
            let next = offset + bytes.len() as u64;
            Some((peer::SnapshotChunk { part: Some(Part::Data(bytes)) }, (file, next)))
        });
        let chunks = futures::stream::iter([peer::SnapshotChunk { part: Some(Part::Header(header)) }]).chain(data).boxed();
        let call = tokio::time::timeout(SNAPSHOT_STALL, self.network.transport.snapshot(self.to(), chunks));
        let response = match futures::future::select(call.boxed(), std::pin::pin!(cancel)).await {
            Either::Left((Ok(response), _)) => response.map_err(rpc_error)?,
            Either::Left((Err(_), _)) => return Err(self.too_late("snapshot").into()),
            Either::Right((closed, _)) => return Err(StreamingError::Closed(closed)),
        };
        let sent_term = codec::term_of(&vote);
        let vote = codec::vote_from_peer(response.vote.as_ref()).map_err(malformed)?;
        codec::check_leap(&vote, sent_term).map_err(malformed)?;
        Ok(SnapshotResponse::new(vote))
    }
}

impl NetTransferLeader<TypeConfig> for Connection {
    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        use peer::transfer_leader_response::Outcome;
        let call = self.network.transport.transfer_leader(self.to(), codec::transfer_to_peer(&req));
        let response =
            tokio::time::timeout(option.soft_ttl(), call).await.map_err(|_| self.too_late("transfer_leader"))?.map_err(rpc_error)?;
        Ok(match response.outcome.ok_or(CodecError::Missing("outcome")).map_err(malformed)? {
            Outcome::Accepted(_) => Ok(()),
            Outcome::VoteChanged(vote) => Err(TransferLeaderError::VoteChanged {
                expected: req.from_leader().clone(),
                actual: codec::vote_from_peer(Some(&vote)).map_err(malformed)?,
            }),
            Outcome::LogBehind(behind) => Err(TransferLeaderError::LogNotFlushed {
                expected: req.last_log_id().cloned(),
                actual: behind.last.as_ref().map(codec::position_from_peer).transpose().map_err(malformed)?,
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Found by `faults::snapshot_install`: a leader went on to send entries from before its log, and the follower was left behind for ever.
    #[tokio::test]
    async fn a_stream_that_ends_before_it_was_answered_is_an_error() {
        let matching = || Ok(codec::appended_to_peer(&Ok(None)));
        for (sent, answered, wanted) in [(0, 0, ""), (1, 1, "+"), (1, 0, "-"), (3, 2, "++-")] {
            let unanswered = Unanswered::new(2.into(), &Arc::default());
            (0..sent).for_each(|_| unanswered.send(7));
            let responses = futures::stream::iter((0..answered).map(move |_| matching())).boxed();
            let seen = answers(2.into(), responses, unanswered).map(|answer| if answer.is_ok() { '+' } else { '-' });
            assert_eq!(seen.collect::<String>().await, wanted, "{sent} sent, {answered} answered");
        }
    }
}
