//! The client listener: TCP, TLS, time limits; HTTP/1.1, HTTP/2 and gRPC on one port.
//!
//! Always: a connection on which nothing happens is closed, however it is silent; one that carried a share ends after its answer,
//! and all end when the node is sealed, since what went over them is still in their buffers; certificates can be changed while
//! connections go on. A client's certificate is asked for and, unless an authority is configured, believed by nobody: who
//! relies on it must verify it. The certificate of a proxy is not that of the clients whose requests it passes on.

mod activity;
mod ending;
mod files;
mod origin;
pub(crate) mod proxy_protocol;
mod tls;
mod unread;

use std::convert::Infallible;
use std::future::Future;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use backend::ClientCertificates;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use tonic_health::pb::health_server::{Health, HealthServer};
use types::RequestId;

use crate::config::ListenerConfig;
use crate::grpc;
use crate::http::{AppState, Caller, Limits, Messages};
use crate::room::Room;

use activity::Activity;
use ending::EndAll;
use origin::Origin;
use unread::Unread;

pub(crate) use ending::Ending;
pub(crate) use tls::ListenerTls;

/// How long a TLS handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// After a plain HTTP request at a TLS port was answered, the rest of it is read for so long, and in so many reads, at most.
const CLEAR_LINGER: Duration = Duration::from_secs(1);
const CLEAR_READS_MAX: usize = 16;
/// Streams that one HTTP/2 connection may have open at once.
const STREAMS_MAX: u32 = 256;
/// Bytes of headers of one HTTP/2 request.
const HEADER_LIST_BYTES_MAX: u32 = 64 * 1024;
/// Bytes of headers of one HTTP/1.1 request.
const HEADER_BUFFER_BYTES_MAX: usize = 64 * 1024;
/// How long a connection stays open after it was told to end, for a request that is on its way.
const LINGER: Duration = Duration::from_millis(300);
/// How long a client may leave an answer unread.
const UNREAD_MAX: Duration = Duration::from_secs(60);
/// How long a request goes on after its client has stopped sending. Clients like `nc` do that at once, and still wait for the answer.
const HALF_CLOSED_MAX: Duration = Duration::from_millis(250);
/// How often a connection with a request is left some more time to end.
const CLOSES_MAX: usize = 20;
/// How long a connection may take to end once it is told to.
const CLOSE_MAX: Duration = Duration::from_secs(8);
/// Connections that the system keeps until they are accepted. Beyond them it drops what asks for one, and who asked waits a second
/// (Linux cuts this to `net.core.somaxconn`, 4096 by default).
const BACKLOG: u32 = 4_096;
/// Pause after an accept that failed for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// What the HTTP side must hold to.
pub(crate) fn limits(config: &ListenerConfig, stale_max: Duration) -> Limits {
    Limits {
        stale_max,
        body_bytes_max: usize::try_from(config.request_size_bytes_max).unwrap_or(usize::MAX),
        duration_max: config.request_duration_max,
        json: config.json,
        room: Room::default(),
    }
}

/// Listens. A port that a process before this one used can be used again at once.
pub(crate) fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Serves until `stop`, then lets requests under way end.
pub(crate) fn serve<H: Health>(
    listener: TcpListener,
    tls: Option<ListenerTls>,
    app: AppState,
    health: HealthServer<H>,
    config: &ListenerConfig,
    stop: CancellationToken,
) -> impl Future<Output = ()> + Send + use<H> {
    let mut open = app.barrier.watch_open();
    let dispatcher = Arc::new(Dispatcher::new(app, health, config));
    let (header_max, idle_max) = (config.header_read_timeout, config.idle_timeout);
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // Hyper's own limit for headers would also end connections that wait for their next request.
    builder.http1().timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(HEADER_BUFFER_BYTES_MAX);
    // `Watched` notices a client that has gone. Hyper would allocate a second read buffer for that, in each request.
    builder.http1().half_close(true);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .keep_alive_interval(Some(Duration::from_secs(20)))
        .keep_alive_timeout(Duration::from_secs(20));
    let server = Arc::new(builder);
    async move {
        let mut connections = JoinSet::new();
        let places = Arc::new(Semaphore::new(files::connections_max()));
        let end_all = EndAll::default();
        let mut late = 0;
        loop {
            // Connections that the system has made already: their clients may have asked, and would not know what became of it.
            let is_late = stop.is_cancelled();
            if is_late {
                late += 1;
                if late > BACKLOG {
                    break;
                }
            }
            let accepted = tokio::select! {
                biased;
                accepted = accept(&listener, &places), if is_late => accepted,
                () = std::future::ready(()), if is_late => break,
                () = stop.cancelled(), if !is_late => continue,
                Some(_) = connections.join_next() => continue,
                Ok(()) = open.changed() => {
                    if !*open.borrow_and_update() {
                        end_all.now();
                    }
                    continue;
                }
                accepted = accept(&listener, &places) => accepted,
            };
            let Some((mut stream, peer, place)) = accepted else { continue };
            let ending = end_all.ending();
            let dispatcher = Arc::clone(&dispatcher);
            let (acceptor, server, stop) = (tls.as_ref().map(ListenerTls::acceptor), Arc::clone(&server), stop.clone());
            connections.spawn(async move {
                let remote = match tokio::time::timeout(header_max, dispatcher.origin.of_connection(&mut stream, peer)).await {
                    Ok(Ok(remote)) => remote,
                    Ok(Err(error)) => return tracing::debug!(%error, %peer, "a connection is refused"),
                    Err(_) => return tracing::debug!(%peer, "nothing came over a connection"),
                };
                let caller = |client_certificates| Arc::new(Caller { remote, client_certificates, ending });
                let (activity, serving) = (Activity::new(header_max, idle_max), dispatcher.app.serving.clone());
                let is_busy = move || serving.is_busy();
                match acceptor {
                    None => {
                        let caller = caller(ClientCertificates::default());
                        serve_connection(
                            &server,
                            Watched::new(stream, header_max, activity.clone(), is_busy),
                            dispatcher,
                            activity,
                            caller,
                            stop,
                        )
                        .await
                    }
                    Some(acceptor) => match tokio::time::timeout(HANDSHAKE_MAX, shake_hands(&acceptor, stream)).await {
                        Ok(Ok(None)) => {}
                        Ok(Ok(Some(stream))) => {
                            let caller = caller(tls::client_certificates(&stream));
                            serve_connection(
                                &server,
                                Watched::new(stream, header_max, activity.clone(), is_busy),
                                dispatcher,
                                activity,
                                caller,
                                stop,
                            )
                            .await;
                        }
                        Ok(Err(error)) => tracing::debug!(%error, %remote, "TLS handshake"),
                        Err(_) => tracing::debug!(%remote, "TLS handshake took too long"),
                    },
                }
                drop(place);
            });
        }
        drop(listener);
        if tokio::time::timeout(CLOSE_MAX, async { while connections.join_next().await.is_some() {} }).await.is_err() {
            tracing::warn!("connections were still open and are cut off");
            connections.shutdown().await;
        }
    }
}

/// The TLS handshake. `None`: a plain HTTP request came in its place, and is answered. (A method begins with a capital letter, a handshake with the byte
/// 22: RFC 8446, section 5.1.)
async fn shake_hands(acceptor: &TlsAcceptor, stream: TcpStream) -> io::Result<Option<TlsStream<TcpStream>>> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0].is_ascii_uppercase() {
        refuse_http(stream).await;
        return Ok(None);
    }
    acceptor.accept(stream).await.map(Some)
}

/// Answers a client that has `http://` in its address in place of `https://`.
async fn refuse_http(mut stream: TcpStream) {
    const BODY: &str = "{\"errors\":[\"this port speaks HTTPS, and got a plain HTTP request (write https:// in the address)\"]}\n";
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\ncontent-type: application/json\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{BODY}",
        BODY.len()
    );
    let refusing = async {
        stream.write_all(answer.as_bytes()).await?;
        stream.shutdown().await?;
        // A connection that is closed with something unread is reset, and the answer may be lost with it.
        let mut unread = [0; 4096];
        for _ in 0..CLEAR_READS_MAX {
            if stream.read(&mut unread).await? == 0 {
                break;
            }
        }
        Ok::<_, io::Error>(())
    };
    if !matches!(tokio::time::timeout(CLEAR_LINGER, refusing).await, Ok(Ok(()))) {
        tracing::debug!("a plain HTTP request at the TLS port was not answered");
    }
}

/// Where requests go: gRPC by its paths, metrics if anybody may have them, and all else to the HTTP API.
struct Dispatcher {
    app: Arc<AppState>,
    origin: Origin,
    grpc: grpc::Servers,
    metrics_without_token: bool,
}

const METRICS: &str = "/v1/sys/metrics";

impl Dispatcher {
    fn new<H: Health>(app: AppState, health: HealthServer<H>, config: &ListenerConfig) -> Dispatcher {
        let app = Arc::new(app);
        let grpc = grpc::Servers::new(Arc::clone(&app), health);
        Dispatcher { app, origin: Origin::new(config), grpc, metrics_without_token: config.metrics_without_token }
    }

    /// Answers a request.
    async fn answer(&self, caller: Arc<Caller>, request: &mut Request) -> Response {
        let (app, id) = (&*self.app, RequestId::generate());
        let (caller, refusal) = match self.origin.of_request(caller.remote, request.headers()) {
            Ok(None) => (caller, None),
            Ok(Some(client)) => (passed_on(&caller, client), None),
            Err(failure) => (caller, Some(crate::http::refuse(id, &failure))),
        };
        let observed = app.node_info.observe(id, Some(caller.remote), request.method(), request.uri());
        let path = request.uri().path();
        let is_head = request.method() == http::Method::HEAD;
        let response = if let Some(refusal) = refusal {
            refusal
        } else if self.metrics_without_token && path == METRICS {
            crate::node_info::serve_metrics(&app.node_info, request)
        } else if let Some(server) = self.grpc.find(path) {
            server.answer(app, id, caller.remote, std::mem::take(request)).await
        } else {
            // Pinned in place: a plain `await` copies this large future twice.
            std::pin::pin!(crate::http::handle(app, id, &caller, request)).await
        };
        observed.answered(if is_head { response.map(|_| Body::empty()) } else { response })
    }
}

/// Who sends a request that a proxy has passed on. Not whose certificate the proxy has: all its clients could log in as the proxy.
fn passed_on(proxy: &Caller, client: SocketAddr) -> Arc<Caller> {
    Arc::new(Caller { remote: client, client_certificates: ClientCertificates::default(), ending: proxy.ending.clone() })
}

/// Serves one connection to its end.
async fn serve_connection<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    server: &auto::Builder<TokioExecutor>,
    stream: Watched<S>,
    dispatcher: Arc<Dispatcher>,
    activity: Activity,
    caller: Arc<Caller>,
    stop: CancellationToken,
) {
    let (remote, ending) = (caller.remote, caller.ending.clone());
    let counted = activity.clone();
    // What the connection carries once it is a WebSocket.
    let websocket = Arc::new(Mutex::new(None));
    let upgraded = Arc::clone(&websocket);
    let service = hyper::service::service_fn(move |mut request: http::Request<hyper::body::Incoming>| {
        let upgrade = request.extensions_mut().remove::<OnUpgrade>();
        if upgrade.is_some() {
            counted.note_upgrade();
        }
        let upgraded = Arc::clone(&upgraded);
        // Over HTTP/2, a request that is not read ends alone. Who asks before sending a body (`Expect`) need not send it.
        let is_kept = request.version() < http::Version::HTTP_2 && !hyper::body::Body::is_end_stream(request.body());
        let unread = is_kept.then(|| (Unread::default(), request.headers().contains_key(http::header::EXPECT)));
        let mut request = request.map(|body| match &unread {
            Some((unread, _)) => Body::new(unread.lend(body)),
            None => Body::new(body),
        });
        let (dispatcher, caller) = (Arc::clone(&dispatcher), Arc::clone(&caller));
        let request_of = counted.begin();
        async move {
            // Called in here: a future that is moved into another takes its room twice, and is copied with it.
            let mut response = dispatcher.answer(caller, &mut request).await;
            // A body that nobody has taken comes back to `unread`.
            drop(request);
            if let Some((unread, is_asked_for)) = unread
                && (if is_asked_for { !unread.is_read() } else { !unread.finish().await })
            {
                response.headers_mut().insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
            }
            if let Some(upgrade) = upgrade
                && let Some(messages) = response.extensions_mut().remove::<Messages>()
            {
                *upgraded.lock().unwrap_or_else(PoisonError::into_inner) = Some((upgrade, messages, request_of));
                return Ok(response);
            }
            if response.extensions().get::<crate::http::Streamed>().is_none() {
                return Ok::<_, Infallible>(response);
            }
            // It runs until its body is sent.
            Ok(response.map(|body| {
                Body::new(http_body_util::BodyExt::map_frame(body, move |frame| {
                    let _request_of = &request_of;
                    frame
                }))
            }))
        }
    });
    let connection = server.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    let told = async {
        tokio::select! { () = stop.cancelled() => {}, () = ending.asked() => {} }
        // A request may be on its way: it is answered, and ends the connection.
        tokio::time::sleep(LINGER).await;
    };
    let served = tokio::select! {
        biased;
        served = connection.as_mut() => Some(served),
        () = only_when_woken(async { tokio::select! { () = told => {}, () = activity.idle() => {} } }) => {
            connection.as_mut().graceful_shutdown();
            let mut times = 0;
            loop {
                times += 1;
                match tokio::time::timeout(CLOSE_MAX, connection.as_mut()).await {
                    Ok(served) => break Some(served),
                    // A request has a limit of its own; an answer that nobody reads has none.
                    Err(_) if activity.is_busy() && times < CLOSES_MAX => {}
                    Err(_) => break None,
                }
            }
        }
    };
    let Some(served) = served else { return tracing::debug!(%remote, "a connection did not close and is cut off") };
    if let Err(error) = served {
        return tracing::debug!(error, %remote, "connection ended");
    }
    let websocket = websocket.lock().unwrap_or_else(PoisonError::into_inner).take();
    if let Some((upgrade, messages, _request_of)) = websocket {
        let end = async {
            tokio::select! { () = ending.asked() => {}, () = stop.cancelled() => {} }
        };
        messages.send(upgrade, end).await;
    }
}

/// Waits for `future`, but polls it only when it has asked for that. For what waits beside a connection, which is polled several times for each request.
async fn only_when_woken(future: impl Future<Output = ()>) {
    FuturesUnordered::from_iter([future]).next().await;
}

/// How an HTTP/2 connection begins (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// A connection that is closed when a request's headers do not come in time, or when its client has gone while a request runs.
///
/// Until it is clear whether it speaks HTTP/1.1 or HTTP/2, something must come. Over HTTP/1.1 a request must begin in time
/// after its first byte. (Over HTTP/2 headers are bounded by their frames, and the peer must answer pings.)
struct Watched<S> {
    stream: S,
    /// When headers must be there; `None` while none are being waited for.
    deadline: Option<Instant>,
    /// Wakes the connection at the deadline. Set only when headers do not come at once.
    timer: Option<Pin<Box<tokio::time::Sleep>>>,
    /// When a request is dropped whose client has stopped sending.
    half_closed: Option<Pin<Box<tokio::time::Sleep>>>,
    /// A byte that came while a request ran, and that hyper has not got yet.
    read_ahead: Option<u8>,
    within: Duration,
    /// When the client must have read some of what is sent; `None` while it does.
    unread: Option<Pin<Box<tokio::time::Sleep>>>,
    protocol: Protocol,
    activity: Activity,
    /// Whether the node has several requests under way, on any connections.
    is_node_busy: Box<dyn Fn() -> bool + Send>,
    /// Whether other tasks have had their turn before the next write.
    has_given_way: bool,
}

/// What a connection speaks.
enum Protocol {
    /// So many bytes of the preface have come.
    Unclear(usize),
    Http1,
    Http2,
}

impl<S> Watched<S> {
    fn new(stream: S, within: Duration, activity: Activity, is_node_busy: impl Fn() -> bool + Send + 'static) -> Watched<S> {
        let deadline = Some(Instant::now() + within);
        Watched {
            stream,
            deadline,
            timer: None,
            half_closed: None,
            read_ahead: None,
            within,
            unread: None,
            protocol: Protocol::Unclear(0),
            activity,
            is_node_busy: Box::new(is_node_busy),
            has_given_way: false,
        }
    }

    /// Pending once before each write of HTTP/1.1 while the service is busy. Sending is a stage of its own, since the kernel's code evicts all of ours
    /// from the processor's caches (ADR 52).
    fn poll_turn(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // A write that waits for the client has had its turn: to wake the task again would keep it spinning.
        let is_new = !self.has_given_way && self.unread.is_none();
        self.has_given_way = is_new && matches!(self.protocol, Protocol::Http1) && (self.is_node_busy)() && !self.activity.may_upgrade();
        if !self.has_given_way {
            return Poll::Ready(());
        }
        // A task that wakes itself goes to the end of its worker's queue.
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Ends a write that has waited for too long.
    fn watch_write<T>(&mut self, context: &mut Context<'_>, written: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if written.is_ready() {
            // A client that has sent several requests and then its last byte gets time for each.
            (self.unread, self.half_closed) = (None, None);
            return written;
        }
        let unread = self.unread.get_or_insert_with(|| Box::pin(tokio::time::sleep(UNREAD_MAX)));
        match unread.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client does not read its answer"))),
            Poll::Pending => Poll::Pending,
        }
    }

    fn note(&mut self, bytes: &[u8]) {
        match self.protocol {
            Protocol::Unclear(matched) => {
                let rest = &PREFACE[matched..];
                let compared = rest.len().min(bytes.len());
                if rest[..compared] != bytes[..compared] {
                    // The deadline goes on: these are the first headers.
                    self.protocol = Protocol::Http1;
                } else if matched + compared == PREFACE.len() {
                    self.protocol = Protocol::Http2;
                    self.deadline = None;
                } else {
                    self.protocol = Protocol::Unclear(matched + compared);
                }
            }
            Protocol::Http1 if self.deadline.is_none() && !self.activity.is_busy() => {
                self.deadline = Some(Instant::now() + self.within);
            }
            Protocol::Http1 | Protocol::Http2 => {}
        }
    }

    /// Whether headers should have come by now.
    fn is_late(&mut self, context: &mut Context<'_>) -> bool {
        // Once a request has begun, its headers were there.
        if matches!(self.protocol, Protocol::Http1) && self.activity.take_began() {
            self.deadline = None;
        }
        self.timer.take_if(|timer| Some(timer.deadline()) != self.deadline);
        let Some(deadline) = self.deadline else { return false };
        self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline))).as_mut().poll(context).is_ready()
    }
}

impl<S: AsyncRead + Unpin> Watched<S> {
    /// Fails once the client of a running HTTP/1.1 request has sent its last byte [`HALF_CLOSED_MAX`] ago. That ends the request.
    fn watch_client(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if !matches!(self.protocol, Protocol::Http1) || self.read_ahead.is_some() || !self.activity.is_busy() {
            return Ok(());
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        match Pin::new(&mut self.stream).poll_read(context, &mut buffer) {
            Poll::Pending => return Ok(()),
            // TLS reports it so if the client ends without `close_notify`.
            Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Poll::Ready(read) => read?,
        }
        if let [byte] = *buffer.filled() {
            // Of the body, which hyper may be waiting for, or of the next request.
            self.read_ahead = Some(byte);
            context.waker().wake_by_ref();
            return Ok(());
        }
        match self.half_closed.get_or_insert_with(|| Box::pin(tokio::time::sleep(HALF_CLOSED_MAX))).as_mut().poll(context) {
            Poll::Pending => Ok(()),
            Poll::Ready(()) => Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the client has gone")),
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let before = buffer.filled().len();
        let read_ahead = this.read_ahead.take_if(|_| buffer.remaining() > 0);
        buffer.put_slice(read_ahead.as_slice());
        let polled = match Pin::new(&mut this.stream).poll_read(context, buffer) {
            Poll::Pending if read_ahead.is_some() => Poll::Ready(Ok(())),
            polled => polled,
        };
        match &polled {
            Poll::Pending if this.is_late(context) => {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "no request came")));
            }
            Poll::Ready(Ok(())) => {
                // A byte at a time must not win more of it.
                if this.is_late(context) {
                    return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "a request's headers took too long")));
                }
                this.note(&buffer.filled()[before..]);
            }
            Poll::Pending | Poll::Ready(Err(_)) => {}
        }
        polled
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(context));
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.watch_write(context, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // Hyper flushes whenever it is polled.
        self.watch_client(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_write_vectored(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        ready!(self.poll_turn(context));
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        self.watch_write(context, written)
    }
}

type Accepted = (TcpStream, SocketAddr, tokio::sync::OwnedSemaphorePermit);

async fn accept(listener: &TcpListener, places: &Arc<Semaphore>) -> Option<Accepted> {
    let place = Arc::clone(places).acquire_owned().await.ok()?;
    match listener.accept().await {
        Ok((stream, remote)) => {
            if let Err(error) = stream.set_nodelay(true) {
                tracing::debug!(%error, "set TCP_NODELAY");
            }
            Some((stream, remote, place))
        }
        Err(error) => {
            tracing::warn!(%error, "accept");
            tokio::time::sleep(ACCEPT_PAUSE).await;
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proxys_certificate_is_not_that_of_its_clients() {
        let remote = "10.0.0.1:1".parse().unwrap();
        let proxy = Caller { remote, client_certificates: Arc::new([vec![1]]), ending: EndAll::default().ending() };
        // Also a client on the proxy's own machine.
        assert!(passed_on(&proxy, remote).client_certificates.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn who_does_not_read_an_answer_is_disconnected() {
        let (_client, server) = tokio::io::duplex(1024);
        let mut server = Watched::new(server, HEADER_MAX, activity(), || false);
        let error = server.write_all(&[0; 4096]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    /// The client's end of a connection, and what serves it: each request is answered with its path, after so many milliseconds as that says.
    fn served_slowly() -> (tokio::io::DuplexStream, impl Future<Output = hyper::Result<()>>) {
        let ((client, server), activity) = (tokio::io::duplex(1024), activity());
        let server = TokioIo::new(Watched::new(server, HEADER_MAX, activity.clone(), || false));
        let service = hyper::service::service_fn(move |request: http::Request<hyper::body::Incoming>| {
            let running = activity.begin();
            async move {
                let path = request.uri().path().to_owned();
                tokio::time::sleep(Duration::from_millis(path[1..].parse().unwrap())).await;
                drop(running);
                Ok::<_, Infallible>(Response::new(Body::from(path)))
            }
        });
        (client, hyper::server::conn::http1::Builder::new().half_close(true).serve_connection(server, service))
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_outlives_its_clients_last_byte_only_for_a_moment() {
        for (millis, is_answered) in [(200, true), (300, false), (60_000, false)] {
            let ((mut client, served), began) = (served_slowly(), Instant::now());
            client.write_all(format!("GET /{millis} HTTP/1.1\r\n\r\n").as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            let mut answer = String::new();
            let _ = tokio::join!(served, client.read_to_string(&mut answer));
            assert_eq!(answer.starts_with("HTTP/1.1 200"), is_answered, "{millis} ms");
            assert!(began.elapsed() < 2 * HALF_CLOSED_MAX, "{millis} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_tls_client_that_ends_without_close_notify_gets_the_same_moment() {
        struct Truncated;
        impl AsyncRead for Truncated {
            fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
            }
        }
        let (activity, mut context) = (activity(), Context::from_waker(std::task::Waker::noop()));
        let _running = activity.begin();
        let mut server = Watched::new(Truncated, HEADER_MAX, activity.clone(), || false);
        server.protocol = Protocol::Http1;
        assert!(server.watch_client(&mut context).is_ok());
        tokio::time::sleep(2 * HALF_CLOSED_MAX).await;
        assert!(server.watch_client(&mut context).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn what_comes_while_a_request_runs_is_the_next_one_and_has_its_time_limit() {
        for (next, last_answer) in [("GET /7 HTTP/1.1\r\nconnection: close\r\n\r\n", "/7"), ("G", "/100")] {
            let (mut client, served) = served_slowly();
            let ask = async {
                client.write_all(b"GET /100 HTTP/1.1\r\n\r\n").await.unwrap();
                tokio::time::sleep(Duration::from_millis(10)).await;
                client.write_all(next.as_bytes()).await.unwrap();
                let mut answers = String::new();
                client.read_to_string(&mut answers).await.unwrap();
                answers
            };
            let (_, answers) = tokio::time::timeout(Duration::from_secs(1), async { tokio::join!(served, ask) }).await.expect("it ends");
            assert!(answers.ends_with(last_answer), "{answers}");
        }
    }

    const HEADER_MAX: Duration = Duration::from_millis(50);

    fn activity() -> Activity {
        Activity::new(HEADER_MAX, Duration::from_secs(9))
    }

    /// What a reader gets that waits for `sent` and more: bytes, or the error's kind.
    async fn read(sent: &[u8], activity: Activity) -> Result<usize, io::ErrorKind> {
        let (mut client, server) = tokio::io::duplex(1024);
        let mut server = Watched::new(server, HEADER_MAX, activity.clone(), || false);
        client.write_all(sent).await.unwrap();
        let mut got = 0;
        loop {
            match tokio::time::timeout(HEADER_MAX * 6, server.read(&mut [0; 7])).await {
                Ok(Ok(count)) => got += count,
                Ok(Err(error)) => return Err(error.kind()),
                Err(_) => return Ok(got),
            }
        }
    }

    #[tokio::test]
    async fn a_silent_connection_does_not_keep_its_place() {
        for silent in [&b""[..], b"P", b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r", b"G", b"GET / HTTP/1.1\r\nhost:"] {
            assert_eq!(read(silent, activity()).await, Err(io::ErrorKind::TimedOut), "{silent:?}");
        }
        assert_eq!(read(PREFACE, activity()).await, Ok(PREFACE.len()), "other limits hold from here on");
    }

    #[tokio::test]
    async fn a_request_that_has_begun_has_other_limits() {
        let activity = activity();
        let _request = activity.begin();
        assert_eq!(read(b"GET / HTTP/1.1\r\n\r\n", activity).await, Ok(18));
    }

    #[tokio::test]
    async fn the_next_requests_headers_must_come_in_time_too_but_may_begin_late() {
        let activity = activity();
        let (mut client, server) = tokio::io::duplex(1024);
        let mut server = Watched::new(server, HEADER_MAX, activity.clone(), || false);
        client.write_all(b"GET").await.unwrap();
        assert_eq!(server.read(&mut [0; 9]).await.unwrap(), 3);
        drop(activity.begin());
        let idle = tokio::time::timeout(HEADER_MAX * 4, server.read(&mut [0; 9])).await;
        assert!(idle.is_err(), "between two requests a connection may rest");
        client.write_all(b"GET").await.unwrap();
        assert_eq!(server.read(&mut [0; 9]).await.unwrap(), 3);
        let late = tokio::time::timeout(HEADER_MAX * 4, server.read(&mut [0; 9])).await.expect("it does not wait for ever");
        assert_eq!(late.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }

    #[tokio::test]
    async fn a_busy_node_gives_way_once_before_a_write_and_not_while_the_client_does_not_read() {
        #[derive(Default)]
        struct Wakes(std::sync::atomic::AtomicUsize);
        impl std::task::Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            }
        }
        let (_client, server) = tokio::io::duplex(4);
        let mut server = Watched::new(server, HEADER_MAX, activity(), || true);
        server.note(b"GET");
        let wakes = Arc::new(Wakes::default());
        let waker = std::task::Waker::from(Arc::clone(&wakes));
        let mut write = || {
            let is_written = Pin::new(&mut server).poll_write(&mut Context::from_waker(&waker), b"full").is_ready();
            (is_written, wakes.0.load(std::sync::atomic::Ordering::Relaxed))
        };
        assert_eq!([write(), write()], [(false, 1), (true, 1)]);
        assert_eq!([write(), write(), write(), write()], [(false, 2); 4]);
    }

    #[tokio::test]
    async fn a_connection_that_may_be_upgraded_writes_at_once() {
        let ((_client, server), activity) = (tokio::io::duplex(4), activity());
        activity.note_upgrade();
        let mut server = Watched::new(server, HEADER_MAX, activity, || true);
        server.note(b"GET");
        assert!(Pin::new(&mut server).poll_write(&mut Context::from_waker(std::task::Waker::noop()), b"full").is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn each_request_of_a_client_that_has_stopped_sending_has_its_time() {
        let ((mut client, server), activity) = (tokio::io::duplex(64), activity());
        let mut server = Watched::new(server, HEADER_MAX, activity.clone(), || false);
        server.note(b"GET");
        client.shutdown().await.unwrap();
        for _ in 0..3 {
            let _running = activity.begin();
            server.flush().await.unwrap();
            tokio::time::sleep(HALF_CLOSED_MAX * 2 / 3).await;
            server.flush().await.unwrap();
            server.write_all(b"answer").await.unwrap();
        }
    }
}
