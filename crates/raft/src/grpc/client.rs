//! The client side: one connection to each peer, opened when needed and kept.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use hyper_util::rt::TokioIo;
use proto::peer;
use proto::peer::raft_client::RaftClient;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Code, Response, Status, Streaming};
use types::NodeId;

use super::{MESSAGE_BYTES_MAX, PeerIdentity, PeerTls};
use crate::config::Member;
use crate::transport::{AppendStream, Peer, Transport, TransportError};

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// How long the TLS handshake may take. The kernel accepts connections for a process that hangs, and pings begin only after the handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// A connection on which a ping is not answered for [`PING_TIMEOUT`] is closed: so a paused or vanished peer is noticed.
const PING_INTERVAL: Duration = Duration::from_millis(500);
const PING_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a follower waits for a read index before it looks for another leader.
const READ_INDEX_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a follower waits for its batches to be committed before their fate is unknown.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a change of the members may take: longer than the leader works at it.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(27);
/// How long a node waits for what another holds at a check: the other may have to apply it first.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a node that asks what there was before it waits for one answer.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(1);

/// Further addresses of members, from the configuration: all nodes may have moved at once, and then no address in the membership works. One is used only
/// while the address in the membership refuses connections: a configuration may be out of date.
#[derive(Default)]
pub struct OtherAddresses {
    places: BTreeMap<NodeId, String>,
    reached: Mutex<BTreeSet<NodeId>>,
}

impl OtherAddresses {
    /// `places`: URLs of peers' listeners.
    pub fn new(places: BTreeMap<NodeId, String>) -> OtherAddresses {
        OtherAddresses { places, ..OtherAddresses::default() }
    }

    /// The members whose last connection went to the further address.
    fn reached(&self) -> BTreeSet<NodeId> {
        self.reached.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Where `peer` may be as well.
    fn of(&self, peer: &Peer) -> Option<&str> {
        self.places.get(&peer.id).map(String::as_str).filter(|place| *place != peer.member.cluster_address)
    }

    /// Connects to `id` at the address in the membership or, if that fails, at the further one.
    async fn connect(&self, id: &NodeId, [known, further]: [&Uri; 2]) -> io::Result<TcpStream> {
        let reached = || self.reached.lock().unwrap_or_else(PoisonError::into_inner);
        // The connection as a whole has `CONNECT_TIMEOUT`: an address that does not answer leaves time for the other.
        if let Ok(Ok(stream)) = tokio::time::timeout(CONNECT_TIMEOUT / 2, connect(known)).await {
            reached().remove(id);
            return Ok(stream);
        }
        let stream = connect(further).await?;
        reached().insert(id.clone());
        Ok(stream)
    }
}

async fn connect(address: &Uri) -> io::Result<TcpStream> {
    let (host, port) = (address.host().unwrap_or_default().trim_matches(['[', ']']), address.port_u16().unwrap_or(443));
    let stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connections to peers, by node. Cheap to clone; other services on the peers' port share them.
#[derive(Clone)]
pub struct Channels {
    others: Arc<OtherAddresses>,
    identity: PeerIdentity,
    runtime: Handle,
    open: Arc<Mutex<HashMap<NodeId, Open>>>,
}

/// A connection, and what it was made by.
struct Open {
    member: Member,
    tls: PeerTls,
    channel: Channel,
    asks: Asks,
}

/// Streams over one connection on which nobody waits for an answer. Whoever asks takes one out and puts it back once it has answered, so
/// that asks and answers cannot be mixed up, and one that is given up half-way is closed.
type Asks = Arc<Mutex<Vec<Ask>>>;

/// Streams that are kept, at most: rounds of one kind run one after another, and there are two kinds.
const ASKS_KEPT_MAX: usize = 2;

/// A stream of asks for read indexes.
struct Ask {
    requests: mpsc::Sender<peer::ReadIndexRequest>,
    answers: Streaming<peer::ReadIndexResponse>,
}

impl Ask {
    async fn open(mut client: RaftClient<Channel>) -> Result<Ask, Status> {
        let (requests, queue) = mpsc::channel(1);
        let answers = client.read_indexes(ReceiverStream::new(queue)).await?.into_inner();
        Ok(Ask { requests, answers })
    }

    async fn ask(&mut self, request: peer::ReadIndexRequest) -> Result<peer::ReadIndexResponse, Status> {
        let closed = || Status::unavailable("the stream has ended");
        self.requests.send(request).await.map_err(|_| closed())?;
        self.answers.message().await?.ok_or_else(closed)
    }
}

/// Asks over a stream that is open, or over a new one; a peer of an older release knows only calls.
async fn read_index(
    client: RaftClient<Channel>,
    asks: Asks,
    request: peer::ReadIndexRequest,
) -> Result<Response<peer::ReadIndexResponse>, Status> {
    let kept = || asks.lock().unwrap_or_else(PoisonError::into_inner);
    let keep = |ask: Ask| {
        let mut asks = kept();
        if asks.len() < ASKS_KEPT_MAX {
            asks.push(ask);
        }
    };
    let known = kept().pop();
    if let Some(mut ask) = known
        && let Ok(answer) = ask.ask(request).await
    {
        keep(ask);
        return Ok(Response::new(answer));
    }
    // What was open may have broken long ago; to ask twice does no harm.
    match Ask::open(client.clone()).await {
        Ok(mut ask) => {
            let answer = ask.ask(request).await?;
            keep(ask);
            Ok(Response::new(answer))
        }
        Err(status) if status.code() == Code::Unimplemented => {
            let mut client = client;
            client.read_index(request).await
        }
        Err(status) => Err(status),
    }
}

impl Channels {
    /// No connection yet. Those that are kept live on `runtime`, whoever calls first: on Raft's own.
    pub fn new(identity: PeerIdentity, others: Arc<OtherAddresses>, runtime: Handle) -> Channels {
        Channels { others, identity, runtime, open: Arc::default() }
    }

    /// A connection to `peer`; it is made at the first call, and made anew when its address or key or this node's identity has changed.
    pub fn to(&self, peer: &Peer) -> Result<Channel, TransportError> {
        self.open(peer).map(|(channel, _)| channel)
    }

    fn open(&self, peer: &Peer) -> Result<(Channel, Asks), TransportError> {
        let tls = self.tls(peer)?;
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(open) = open.get(&peer.id)
            && open.member == peer.member
            && open.tls.is(&tls)
        {
            return Ok((open.channel.clone(), Arc::clone(&open.asks)));
        }
        let (channel, asks) = {
            let _there = self.runtime.enter();
            (self.connection(peer, &tls)?, Asks::default())
        };
        let made = Open { member: peer.member.clone(), tls, channel: channel.clone(), asks: Arc::clone(&asks) };
        open.insert(peer.id.clone(), made);
        Ok((channel, asks))
    }

    fn tls(&self, peer: &Peer) -> Result<PeerTls, TransportError> {
        let reason = || "this node has no certificate for its peers yet".to_owned();
        self.identity.borrow().clone().ok_or_else(|| TransportError::Unreachable { peer: peer.id.clone(), reason: reason() })
    }

    /// A connection of its own to `peer`, made at the first call, which ends when it is dropped. For keys: the buffers of a connection
    /// hold what went over it last.
    pub fn fresh(&self, peer: &Peer) -> Result<Channel, TransportError> {
        self.connection(peer, &self.tls(peer)?)
    }

    /// The members whose last connection went to the address in the configuration.
    pub fn reached_elsewhere(&self) -> BTreeSet<NodeId> {
        self.others.reached()
    }

    /// Whether `peer` itself, as its certificate proves, answers at the address in `peer`.
    pub async fn is_there(&self, peer: &Peer) -> bool {
        let Ok(channel) = self.fresh(peer) else { return false };
        let mut client = raft_client(channel);
        matches!(tokio::time::timeout(REJOIN_TIMEOUT, client.read_index(peer::ReadIndexRequest::default())).await, Ok(Ok(_)))
    }

    fn connection(&self, peer: &Peer, tls: &PeerTls) -> Result<Channel, TransportError> {
        let unusable = |error: tonic::transport::Error| TransportError::Unreachable { peer: peer.id.clone(), reason: chain(&error) };
        let (config, verifier) = tls.client(&peer.id, peer.member.key);
        let endpoint = Endpoint::from_shared(peer.member.cluster_address.clone())
            .map_err(unusable)?
            .tls_config_with_verifier(config.timeout(HANDSHAKE_TIMEOUT), verifier)
            .map_err(unusable)?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .tcp_nodelay(true)
            .initial_stream_window_size(8 * 1024 * 1024)
            .initial_connection_window_size(16 * 1024 * 1024);
        let Some(other) = self.others.of(peer) else { return Ok(endpoint.connect_lazy()) };
        let other =
            Uri::try_from(other).map_err(|error| TransportError::Unreachable { peer: peer.id.clone(), reason: error.to_string() })?;
        let (others, id) = (Arc::clone(&self.others), peer.id.clone());
        Ok(endpoint.connect_with_connector_lazy(tower::service_fn(move |place: Uri| {
            let (others, id, places) = (Arc::clone(&others), id.clone(), [place, other.clone()]);
            async move { others.connect(&id, places.each_ref()).await.map(TokioIo::new) }
        })))
    }
}

/// The whole story of an error: what tonic says alone is "transport error".
fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

/// Tells a call that never left from one whose answer was lost.
///
/// Tonic reports both as statuses; only a failed connect attempt says surely that nothing was sent.
pub(crate) fn transport_error(peer: &NodeId, status: &Status) -> TransportError {
    let peer = peer.clone();
    let source = std::error::Error::source(status);
    let reason = source.map_or_else(|| status.message().to_owned(), chain);
    let never_sent = source.is_some_and(is_connect_error);
    match status.code() {
        _ if never_sent => TransportError::Unreachable { peer, reason },
        Code::PermissionDenied => TransportError::NotAdmitted { peer, reason: status.message().to_owned() },
        Code::InvalidArgument | Code::Unimplemented | Code::FailedPrecondition => {
            TransportError::Refused { peer, reason: status.message().to_owned() }
        }
        _ => TransportError::Lost { peer, reason },
    }
}

fn is_connect_error(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| {
        error.is::<tonic::ConnectError>()
            || error.downcast_ref::<std::io::Error>().is_some_and(|io| io.kind() == std::io::ErrorKind::ConnectionRefused)
    })
}

/// A stream of requests of a nameable type: the compiler cannot prove a call future with a bare boxed stream in it `Send`.
struct Outgoing<T>(BoxStream<'static, T>);

impl<T> Stream for Outgoing<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_next_unpin(context)
    }
}

fn raft_client(channel: Channel) -> RaftClient<Channel> {
    RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// [`Transport`] over gRPC with mutual TLS.
pub struct GrpcTransport {
    channels: Channels,
}

impl GrpcTransport {
    /// Calls go over `channels`.
    pub fn new(channels: Channels) -> GrpcTransport {
        GrpcTransport { channels }
    }

    fn client(&self, peer: &Peer) -> Result<RaftClient<Channel>, TransportError> {
        Ok(raft_client(self.channels.to(peer)?))
    }

    fn call<R, F, C>(&self, to: Arc<Peer>, timeout: Option<Duration>, call: C) -> BoxFuture<'static, Result<R, TransportError>>
    where
        R: Send + 'static,
        F: Future<Output = Result<tonic::Response<R>, Status>> + Send + 'static,
        C: FnOnce(RaftClient<Channel>) -> F + Send + 'static,
    {
        let client = self.client(&to);
        async move {
            let call = call(client?);
            let response = match timeout {
                None => call.await,
                Some(timeout) => match tokio::time::timeout(timeout, call).await {
                    Ok(response) => response,
                    Err(_) => return Err(TransportError::Lost { peer: to.id.clone(), reason: format!("no answer in {timeout:?}") }),
                },
            };
            response.map(tonic::Response::into_inner).map_err(|status| transport_error(&to.id, &status))
        }
        .boxed()
    }
}

impl Transport for GrpcTransport {
    fn append(
        &self,
        to: Arc<Peer>,
        requests: BoxStream<'static, peer::AppendRequest>,
    ) -> BoxFuture<'static, Result<AppendStream, TransportError>> {
        let id = to.id.clone();
        let call = self.call(to, None, |mut client| async move { client.append(Outgoing(requests)).await });
        async move {
            let responses = call.await?;
            Ok(responses.map(move |response| response.map_err(|status| transport_error(&id, &status))).boxed())
        }
        .boxed()
    }

    fn vote(&self, to: Arc<Peer>, request: peer::VoteRequest) -> BoxFuture<'static, Result<peer::VoteResponse, TransportError>> {
        self.call(to, None, |mut client| async move { client.vote(request).await })
    }

    fn snapshot(
        &self,
        to: Arc<Peer>,
        chunks: BoxStream<'static, peer::SnapshotChunk>,
    ) -> BoxFuture<'static, Result<peer::SnapshotResponse, TransportError>> {
        self.call(to, None, |mut client| async move { client.snapshot(Outgoing(chunks)).await })
    }

    fn transfer_leader(
        &self,
        to: Arc<Peer>,
        request: peer::TransferLeaderRequest,
    ) -> BoxFuture<'static, Result<peer::TransferLeaderResponse, TransportError>> {
        self.call(to, None, |mut client| async move { client.transfer_leader(request).await })
    }

    fn read_index(
        &self,
        to: Arc<Peer>,
        request: peer::ReadIndexRequest,
    ) -> BoxFuture<'static, Result<peer::ReadIndexResponse, TransportError>> {
        let open = self.channels.open(&to);
        async move {
            let (channel, asks) = open?;
            let asked = read_index(raft_client(channel), asks, request);
            match tokio::time::timeout(READ_INDEX_TIMEOUT, asked).await {
                Ok(answer) => answer.map(tonic::Response::into_inner).map_err(|status| transport_error(&to.id, &status)),
                Err(_) => Err(TransportError::Lost { peer: to.id.clone(), reason: format!("no answer in {READ_INDEX_TIMEOUT:?}") }),
            }
        }
        .boxed()
    }

    fn propose(&self, to: Arc<Peer>, request: peer::ProposeRequest) -> BoxFuture<'static, Result<peer::ProposeResponse, TransportError>> {
        self.call(to, Some(PROPOSE_TIMEOUT), |mut client| async move { client.propose(request).await })
    }

    fn membership(
        &self,
        to: Arc<Peer>,
        request: peer::MembershipRequest,
    ) -> BoxFuture<'static, Result<peer::MembershipResponse, TransportError>> {
        let timeout = if request.change.is_some() { CHANGE_TIMEOUT } else { READ_INDEX_TIMEOUT };
        self.call(to, Some(timeout), |mut client| async move { client.membership(request).await })
    }

    fn check(&self, to: Arc<Peer>, request: peer::CheckRequest) -> BoxFuture<'static, Result<peer::CheckResponse, TransportError>> {
        self.call(to, Some(CHECK_TIMEOUT), move |mut client: RaftClient<Channel>| async move { client.check(request).await })
    }

    fn rejoin(&self, to: Arc<Peer>, request: peer::RejoinRequest) -> BoxFuture<'static, Result<peer::RejoinResponse, TransportError>> {
        self.call(to, Some(REJOIN_TIMEOUT), |mut client| async move { client.rejoin(request).await })
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    /// Found by reading: an outdated configuration undid `members update` where the old address still answered.
    #[tokio::test]
    async fn the_address_in_the_membership_is_used_as_long_as_it_answers() {
        let (known, further) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), TcpListener::bind("127.0.0.1:0").await.unwrap());
        let uri = |listener: &TcpListener| format!("https://{}", listener.local_addr().unwrap()).parse::<Uri>().unwrap();
        let (at, addresses) = ([uri(&known), uri(&further)], OtherAddresses::default());
        let id = NodeId::parse("n2").unwrap();
        for _ in 0..4 {
            let stream = addresses.connect(&id, at.each_ref()).await.unwrap();
            assert_eq!(stream.peer_addr().unwrap(), known.local_addr().unwrap());
            assert!(addresses.reached().is_empty());
        }
        let place = known.local_addr().unwrap();
        drop(known);
        let stream = addresses.connect(&id, at.each_ref()).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), further.local_addr().unwrap());
        assert!(addresses.reached().contains(&id));
        let _known = TcpListener::bind(place).await.unwrap();
        addresses.connect(&id, at.each_ref()).await.unwrap();
        assert!(addresses.reached().is_empty());
    }
}
