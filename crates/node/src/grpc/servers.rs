//! The gRPC services of the clients' listener, found by the path of a call, and the limits that hold for all of them.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use futures::TryStreamExt as _;
use proto::kv::kv_server::KvServer;
use proto::transit::transit_server::TransitServer;
use tonic::Status;
use tonic::codegen::{BoxFuture, Service};
use tonic::server::NamedService;
use tonic_health::pb::health_server::{Health, HealthServer};
use types::RequestId;

use super::GrpcService;
use crate::http::AppState;
use crate::room::{BodyError, FREE_BYTES, Framing, Gate};

/// What the code that tonic generates returns for a call.
type Answering = BoxFuture<http::Response<tonic::body::Body>, Infallible>;

/// KV, transit and health.
pub(crate) struct Servers([Server; 3]);

/// One gRPC service.
pub(crate) struct Server {
    name: &'static str,
    call: Box<dyn Fn(Request) -> Answering + Send + Sync>,
}

/// What the listener knows about a call.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) id: RequestId,
    pub(super) remote: SocketAddr,
}

impl Arrival {
    pub(super) fn of<T>(call: &tonic::Request<T>) -> Arrival {
        *call.extensions().get().expect("`Server::answer` adds it to every call")
    }
}

impl Servers {
    pub(crate) fn new<H: Health>(app: Arc<AppState>, health: HealthServer<H>) -> Servers {
        let limit = app.limits.body_bytes_max;
        let service = GrpcService { app };
        let kv = KvServer::new(service.clone()).max_decoding_message_size(limit).max_encoding_message_size(limit);
        let transit = TransitServer::new(service).max_decoding_message_size(limit).max_encoding_message_size(limit);
        Servers([Server::new(kv), Server::new(transit), Server::new(health)])
    }

    /// The service that a path of the form `/SERVICE/METHOD` names.
    pub(crate) fn find(&self, path: &str) -> Option<&Server> {
        let (name, _method) = path.strip_prefix('/')?.split_once('/')?;
        self.0.iter().find(|server| server.name == name)
    }
}

impl Server {
    fn new<S>(server: S) -> Server
    where
        S: NamedService + Service<Request, Future = Answering> + Clone + Send + Sync + 'static,
    {
        // Generated servers are always ready.
        Server { name: S::NAME, call: Box::new(move |call| server.clone().call(call)) }
    }

    /// Answers a call within the limits of all requests: the room for its message, and its time.
    pub(crate) async fn answer(&self, app: &AppState, id: RequestId, remote: SocketAddr, call: Request) -> Response {
        let (mut head, body) = call.into_parts();
        let (bytes_max, gate): (usize, Gate) = match crate::http::token(&head.headers) {
            Ok(Some(token)) => (app.limits.body_bytes_max, app.knows(&token)),
            // Nothing will be done for this caller, so little is read from it.
            Ok(None) => (FREE_BYTES, Box::pin(async { false })),
            Err(failure) => return Status::invalid_argument(failure.to_string()).into_http(),
        };
        let (stream, _held) = app.limits.room.meter(body, bytes_max, Framing::Grpc, gate);
        let body = Body::from_stream(stream.map_err(|error| match error {
            BodyError::UnknownCaller => Status::permission_denied(error.to_string()),
            BodyError::NoRoom | BodyError::TooLarge(_) => Status::resource_exhausted(error.to_string()),
            BodyError::Lost => Status::cancelled(error.to_string()),
        }));
        head.extensions.insert(Arrival { id, remote });
        match tokio::time::timeout(app.limits.duration_max, (self.call)(Request::from_parts(head, body))).await {
            Ok(Ok(response)) => response.map(Body::new),
            Err(_) => Status::deadline_exceeded("the request took too long; if it was a write, read before you try again").into_http(),
        }
    }
}
