//! HTTP: reads a request into what the service understands, and writes its answer as Vault's clients expect it.

mod error;
mod form;
mod joining;
mod login_page;
mod read;
mod reading;
mod render;
mod system;
mod ui;
mod upload;
mod websocket;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use backend::{Answer, ClientCertificates, Download};
use barrier::Barrier;
use crypto::{Rng, SecretBytes};
use futures::StreamExt;
use http::request::Parts;
use raft::Raft;
use service::RefusedShares;
use tokio_util::sync::CancellationToken;
use types::json::JsonLimits;
use types::{Clock, NodeId, Path, RequestId};

use crate::lifecycle::Serving;
use crate::listener::Ending;
use crate::room::{BodyError, Gate, Held, Room};

pub(crate) use error::Failure;
pub(crate) use joining::Joining;
pub(crate) use read::{ShownHeaders, all_tokens, check_json, namespace, reading, token};
pub(crate) use reading::read_whole;
pub(crate) use render::AGE_HEADER;
pub(crate) use system::ROUTES as SYSTEM_ROUTES;
pub(crate) use websocket::Messages;

/// What a request may cost before anybody is known to ask.
#[derive(Clone)]
pub(crate) struct Limits {
    pub(crate) body_bytes_max: usize,
    pub(crate) duration_max: Duration,
    pub(crate) json: JsonLimits,
    /// The most staleness that a read may ask for.
    pub(crate) stale_max: Duration,
    /// Room for the bodies of all requests together.
    pub(crate) room: Room,
}

/// How long a snapshot may take to arrive and to be put in place. One that stops arriving ends long before.
const TRANSFER_DURATION_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// The namespace that a request is for; the answer repeats it.
static NAMESPACE_HEADER: http::HeaderName = http::HeaderName::from_static("x-vault-namespace");
/// Of a method's name an audit record shows so much.
const METHOD_BYTES_MAX: usize = 16;
/// The largest body of a route that is served without a token.
const SYSTEM_BODY_BYTES_MAX: usize = crate::room::FREE_BYTES;

/// What listeners hold of the floors below.
#[derive(Clone)]
pub(crate) struct AppState {
    pub(crate) raft: Raft,
    pub(crate) barrier: Barrier,
    pub(crate) serving: Serving,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) limits: Limits,
    pub(crate) cluster_name: String,
    pub(crate) node_id: NodeId,
    /// Whether the web interface is served.
    pub(crate) has_ui: bool,
    pub(crate) node_info: Arc<crate::node_info::NodeInfo>,
    /// Who has entered wrong shares.
    pub(crate) refused_shares: Arc<RefusedShares>,
    pub(crate) peering: crate::peers::Peering,
    pub(crate) joining: Arc<Joining>,
    /// Cancelled when the node begins to stop: it answers on for a while, and asks to be left alone.
    pub(crate) stopping: CancellationToken,
}

impl AppState {
    /// Finds out, when asked, whether there is such a token.
    pub(crate) fn knows(&self, token: &SecretBytes) -> Gate {
        let serving = self.serving.clone();
        // EXPOSE: a copy of the token, to be looked up when the body turns out to be large.
        let token = SecretBytes::with_len(token.len(), |buffer| buffer.copy_from_slice(token.expose()));
        Box::pin(async move {
            match serving.service() {
                Some(service) => service.knows(&token).await,
                None => false,
            }
        })
    }
}

/// A connection of a client: who asks over it, and when it ends.
pub(crate) struct Caller {
    pub(crate) remote: SocketAddr,
    pub(crate) client_certificates: ClientCertificates,
    pub(crate) ending: Ending,
}

/// Handles a request of the HTTP API. `id`: how its answer and its audit records name it. `request` may be empty afterwards; it is borrowed
/// because each future on the way would otherwise hold two copies of it.
pub(crate) async fn handle(app: &AppState, id: RequestId, caller: &Caller, request: &mut Request) -> Response {
    let is_http1 = request.version() <= http::Version::HTTP_11;
    let namespace = request.headers().get(&NAMESPACE_HEADER).cloned();
    let is_page = is_page(request.uri().path());
    let path = read::path(request.uri());
    let takes_long = path.as_ref().is_ok_and(service::takes_long);
    let duration_max = if takes_long { app.limits.duration_max.max(TRANSFER_DURATION_MAX) } else { app.limits.duration_max };
    // Pinned here, so that the time limit does not copy it.
    let answered = std::pin::pin!(async {
        if let Some(path) = login_page::path(request.uri()) {
            // Boxed: only few requests need it.
            return Box::pin(login_page::handle(app, id, caller, &path, std::mem::take(request))).await;
        }
        match ui::target(request.uri()).filter(|_| app.has_ui) {
            Some(target) => ui::handle(&*app.rng, target, request),
            None => shared(app, id, caller, path, request).await,
        }
    });
    let handled = tokio::time::timeout(duration_max, answered).await;
    let mut response = match handled {
        Ok(Ok(response)) => response,
        Ok(Err(failure)) => render::failure(&failure),
        Err(_) => render::failure(&Failure::TookTooLong),
    };
    if is_page && let Some(headers) = page_headers(app).await {
        render::add(&mut response, &headers);
    }
    render::name(&mut response, id);
    if let Some(namespace) = namespace {
        // As it came: clients compare it.
        response.headers_mut().insert(&NAMESPACE_HEADER, namespace);
    }
    if response.status() == http::StatusCode::SERVICE_UNAVAILABLE && app.barrier.is_sealed() {
        // The buffers of the connection hold the token and the body of the refused request.
        drop(caller.ending.after_answer());
    }
    if is_http1 && response.status() != http::StatusCode::SWITCHING_PROTOCOLS && (caller.ending.is_asked() || app.stopping.is_cancelled()) {
        // So that the client sends no further request on a connection that is about to close. (HTTP/2 has a frame for that.)
        response.headers_mut().insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
    }
    response
}

/// The answer to a request that is not even looked at.
pub(crate) fn refuse(id: RequestId, failure: &Failure) -> Response {
    let mut response = render::failure(failure);
    render::name(&mut response, id);
    response
}

/// Whether a path is where browsers are served. All answers there have the headers that are set for pages.
fn is_page(path: &str) -> bool {
    path == "/ui" || path.starts_with("/ui/")
}

async fn page_headers(app: &AppState) -> Option<service::UiHeaders> {
    let service = app.serving.service()?;
    tokio::time::timeout(app.limits.duration_max, service.ui_headers()).await.ok().flatten()
}

/// Answers, and lets the script of a web page read the answer if its page may call (Fetch standard, CORS protocol).
async fn shared(
    app: &AppState,
    id: RequestId,
    caller: &Caller,
    path: Result<Path, Failure>,
    request: &mut Request,
) -> Result<Response, Failure> {
    // Pages of this node need nobody's permission, nor do answers of OpenID providers.
    let is_own = |request: &Request| ui::is_same_origin(request.headers()) || ui::is_callback(request.uri());
    let Some(origin) = request.headers().get(http::header::ORIGIN).filter(|_| !is_own(request)).cloned() else {
        return route(app, id, caller, path, request).await;
    };
    let cors = match app.serving.service() {
        Some(service) => service.cors().await,
        None => None,
    };
    let Some(cors) = cors else {
        if ui::is_blind_write(request) {
            return Err(Failure::Origin);
        }
        return route(app, id, caller, path, request).await;
    };
    if !origin.to_str().is_ok_and(|origin| cors.allows(origin)) {
        return Err(Failure::Origin);
    }
    let mut response = match *request.method() {
        http::Method::OPTIONS => render::preflight(&cors),
        _ => route(app, id, caller, path, request).await.unwrap_or_else(|failure| render::failure(&failure)),
    };
    render::share(&mut response, &origin);
    Ok(response)
}

async fn route(
    app: &AppState,
    id: RequestId,
    caller: &Caller,
    path: Result<Path, Failure>,
    request: &mut Request,
) -> Result<Response, Failure> {
    let (head, body) = std::mem::take(request).into_parts();
    if let Ok(path) = &path
        && let Some(route) = system::find(path)
    {
        // Boxed, here and below: a compiler follows futures inside each other to a limited depth.
        return Box::pin(serve_system(app, route, &head, body, caller)).await;
    }
    // Refused before the body is read: a sealed node holds nothing in memory for anybody.
    if app.serving.service_of(&app.barrier).await.is_none() {
        return Err(Failure::Sealed);
    }
    let asked = match path {
        Ok(path) => Box::pin(read_request(app, &head, body, path)).await,
        Err(failure) => Err(failure),
    };
    let Asked { verb, namespace, path, query, token, wrap_ttl, reading, body, held: _held, upload } = match asked {
        Ok(asked) => asked,
        Err(failure) => {
            Box::pin(record_refused(app, id, caller, &head, &failure)).await?;
            return Err(failure);
        }
    };
    // Taken only now: a slow body must not keep the service, and its keys, beyond a seal.
    let service = app.serving.service_of(&app.barrier).await.ok_or(Failure::Sealed)?;
    let path = if matches!(verb, types::capability::Verb::List | types::capability::Verb::Scan) { path.as_folder() } else { path };
    let is_top_level = render::is_top_level(&path);
    let (upload, rest) = upload.unzip();
    let websocket_key = websocket::key(&head.headers);
    let headers = service::Headers::new(read::ShownHeaders(head.headers));
    let request = service::Request {
        id,
        verb,
        namespace,
        path,
        body: backend::Body::new(body),
        query,
        token,
        remote: Some(caller.remote),
        client_certificates: Arc::clone(&caller.client_certificates),
        headers,
        wrap_ttl,
        reading,
        upload,
    };
    let response = service.handle(request).await;
    if let Some(rest) = rest {
        rest.discard().await;
    }
    let response = match response.outcome {
        Ok(Answer::Messages(messages)) => return Ok(websocket::accept(websocket_key.as_ref(), messages)),
        Ok(Answer::Stream(download)) if download.file_name.is_empty() => {
            service::Response { outcome: Ok(Answer::Stream(until_the_end(app, caller, download))), ..response }
        }
        _ => response,
    };
    Ok(render::response(response, is_top_level))
}

/// A stream without an end of its own: it ends when its connection or the node is about to.
fn until_the_end(app: &AppState, caller: &Caller, download: Download) -> Download {
    let (stopping, ending) = (app.stopping.clone(), caller.ending.clone());
    let end = async move {
        tokio::select! { () = stopping.cancelled() => {}, () = ending.asked() => {} }
    };
    let body = download.body.take().map_or_else(|| futures::stream::empty().boxed(), |body| body.take_until(end).boxed());
    Download { body: backend::Pieces::new(body), ..download }
}

/// Answers on a route that works while sealed.
async fn serve_system(
    app: &AppState,
    route: &backend::route::Route<system::Act>,
    head: &Parts,
    body: Body,
    caller: &Caller,
) -> Result<Response, Failure> {
    if !system::is_in_every_namespace(route) && !read::namespace(&head.headers)?.is_root() {
        return Err(Failure::Header("operation unavailable in namespaces".into()));
    }
    // What is written without a token is a share, and what is answered may be all of them.
    let _ends = (!matches!(head.method, http::Method::GET | http::Method::HEAD)).then(|| caller.ending.after_answer());
    let bytes_max = system::body_bytes_max(route).min(app.limits.body_bytes_max);
    // Larger than what anybody may send is only what makes the first keys: there is nobody yet who could be known.
    let barrier = app.barrier.clone();
    let gate: Gate = Box::pin(async move { matches!(barrier.is_initialized().await, Ok(false)) });
    let (body, _held) = read::body(head, body, bytes_max, &app.limits, gate).await?;
    system::handle(app, route, head, body, caller.remote).await
}

/// A request for the service, as it was read.
struct Asked {
    verb: types::capability::Verb,
    namespace: Path,
    path: Path,
    query: Vec<(String, String)>,
    token: Option<SecretBytes>,
    wrap_ttl: Option<Duration>,
    reading: service::Reading,
    body: SecretBytes,
    /// The body's room.
    held: Held,
    upload: Option<(backend::Pieces, upload::Rest)>,
}

async fn read_request(app: &AppState, head: &Parts, body: Body, path: Path) -> Result<Asked, Failure> {
    let namespace = read::namespace(&head.headers)?;
    let wrap_ttl = read::wrap_ttl(&head.headers)?;
    let (verb, query) = read::verb(head)?;
    let reading = read::reading(&head.headers, verb, app.limits.stale_max)?;
    let token = read::token(&head.headers)?;
    let may_be_large = hyper::body::Body::size_hint(&body).upper().is_none_or(|bytes| bytes > crate::room::FREE_BYTES as u64);
    let gate = || -> Gate {
        match token.as_ref().filter(|_| may_be_large) {
            Some(token) => app.knows(token),
            // A login's body is small.
            None => Box::pin(async { false }),
        }
    };
    let is_upload = verb == types::capability::Verb::Write && service::takes_upload(&path);
    let mut upload = None;
    let read = if is_upload {
        // Read by whom it is for, once it is clear that the caller may.
        upload = Some(upload::lend(body));
        Ok((SecretBytes::from(Vec::new()), Held::default()))
    } else if head.method == http::Method::DELETE && service::takes_share_in_delete(&path) {
        // A share, perhaps.
        read::any_body(head, body, SYSTEM_BODY_BYTES_MAX.min(app.limits.body_bytes_max), &app.limits, gate()).await
    } else if read::has_no_body(head) {
        Ok((SecretBytes::from(Vec::new()), Held::default()))
    } else {
        read::any_body(head, body, app.limits.body_bytes_max, &app.limits, gate()).await
    };
    let (body, held) = match read {
        // Denied as any unknown caller is, and recorded.
        Err(Failure::Upload(BodyError::UnknownCaller)) => (SecretBytes::from(Vec::new()), Held::default()),
        read => read?,
    };
    Ok(Asked { verb, namespace, path, query, token, wrap_ttl, reading, body, held, upload })
}

/// Leaves an audit record of a request that cannot be read, if its caller is known: nobody looks around unseen by way of paths that are refused.
async fn record_refused(app: &AppState, id: RequestId, caller: &Caller, head: &Parts, failure: &Failure) -> Result<(), Failure> {
    let tokens = read::all_tokens(&head.headers);
    if tokens.is_empty() {
        return Ok(());
    }
    let service = app.serving.service_of(&app.barrier).await.ok_or(Failure::Sealed)?;
    let path = head.uri.path();
    let method = head.method.as_str().to_lowercase();
    let operation = match &head.method {
        &http::Method::GET | &http::Method::HEAD => "read",
        &http::Method::POST | &http::Method::PUT => "update",
        _ => &method,
    };
    let unreadable = service::UnreadableRequest {
        id,
        operation: operation.get(..METHOD_BYTES_MAX).unwrap_or(operation),
        namespace: read::namespace(&head.headers).unwrap_or_else(|_| Path::root()),
        path: path.strip_prefix("/v1/").unwrap_or(path),
        tokens,
        remote: Some(caller.remote),
        headers: service::Headers::new(read::ShownHeaders(head.headers.clone())),
        error: failure.to_string(),
    };
    service.record_unreadable(unreadable).await.map_err(Failure::Audit)
}

/// Marks an answer whose body is made while it is sent: its connection is busy until then.
#[derive(Clone, Copy)]
pub(crate) struct Streamed;
