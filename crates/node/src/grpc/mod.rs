//! The native gRPC API: KV v2 and transit. Each call becomes the request that its HTTP form would be, and goes the same way.

use std::sync::Arc;
use std::time::Duration;

use backend::{Answer, Error};
use crypto::{SecretBytes, Zeroizing};
use proto::kv;
use proto::kv::kv_server::Kv;
use serde::Deserialize;
use serde_json::value::RawValue;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};
use types::Path;
use types::capability::Verb;

use crate::http::{AGE_HEADER, AppState, Failure};

mod servers;
mod transact;
mod transit;

use servers::Arrival;
pub(crate) use servers::Servers;

/// Serves `conclave.kv.v1.Kv` and `conclave.transit.v1.Transit`.
#[derive(Clone)]
struct GrpcService {
    app: Arc<AppState>,
}

impl GrpcService {
    /// Sends a call that has no use for an age.
    async fn ask<T>(
        &self,
        call: &Request<T>,
        verb: Verb,
        parts: &[&str],
        query: Vec<(String, String)>,
        body: Result<SecretBytes, Status>,
    ) -> Result<Answer, Status> {
        self.ask_aged(call, verb, parts, query, body).await.map(|(answer, _)| answer)
    }

    /// Sends a call the way of every request. `parts` of the path: mount, area and what is below. Of a bounded-stale read also its age.
    async fn ask_aged<T>(
        &self,
        call: &Request<T>,
        verb: Verb,
        parts: &[&str],
        query: Vec<(String, String)>,
        body: Result<SecretBytes, Status>,
    ) -> Result<(Answer, Option<Duration>), Status> {
        let service = self.app.serving.service_of(&self.app.barrier).await.ok_or_else(|| Status::unavailable("sealed"))?;
        let Arrival { id, remote } = Arrival::of(call);
        let headers = call.metadata().as_ref();
        let path = Zeroizing::new(parts.join("/"));
        let read = || -> Result<service::Request, Status> {
            let invalid = |failure: Failure| Status::invalid_argument(failure.to_string());
            let token = crate::http::token(headers).map_err(invalid)?;
            let path = Path::parse(&path).map_err(|error| Status::invalid_argument(error.to_string()))?;
            let path = if verb == Verb::List { path.as_folder() } else { path };
            let body = body?;
            // EXPOSE: the body's shape is checked.
            crate::http::check_json(body.expose(), &self.app.limits.json).map_err(invalid)?;
            if headers.contains_key("x-vault-wrap-ttl") {
                let text = "x-vault-wrap-ttl is not available here: answers are wrapped by the HTTP API only (leave it out)";
                return Err(Status::invalid_argument(text));
            }
            Ok(service::Request {
                id,
                verb,
                namespace: crate::http::namespace(headers).map_err(invalid)?,
                path,
                body: backend::Body::new(body),
                query,
                token,
                remote: Some(remote),
                // Nobody logs in by gRPC.
                client_certificates: Default::default(),
                headers: service::Headers::new(crate::http::ShownHeaders(headers.clone())),
                wrap_ttl: None,
                reading: crate::http::reading(headers, verb, self.app.limits.stale_max).map_err(invalid)?,
                upload: None,
            })
        };
        let request = match read() {
            Ok(request) => request,
            Err(status) => {
                let operation = if verb == Verb::Write { "update" } else { verb.as_str() };
                Box::pin(self.record_refused(&service, call, operation, &path, &status)).await?;
                return Err(status);
            }
        };
        let response = service.handle(request).await;
        let age = response.age;
        if let Ok(Answer::Wrapped(_)) = &response.outcome {
            // Nobody can ask for wrapping here: the request waits, and nothing was done.
            return Err(Status::failed_precondition("a control group must approve this: send it over HTTP"));
        }
        response.outcome.map(|answer| (answer, age)).map_err(|error| {
            let mut status = status(&error);
            if let Ok(id) = MetadataValue::try_from(id.to_string()) {
                status.metadata_mut().insert("x-conclave-request-id", id);
            }
            status
        })
    }

    /// Leaves an audit record of a call that cannot be read, if its caller is known.
    async fn record_refused<T>(
        &self,
        service: &service::Service,
        call: &Request<T>,
        operation: &str,
        path: &str,
        refused: &Status,
    ) -> Result<(), Status> {
        let (Arrival { id, remote }, headers) = (Arrival::of(call), call.metadata().as_ref());
        let unreadable = service::UnreadableRequest {
            id,
            operation,
            namespace: crate::http::namespace(headers).unwrap_or_else(|_| Path::root()),
            path,
            tokens: crate::http::all_tokens(headers),
            remote: Some(remote),
            headers: service::Headers::new(crate::http::ShownHeaders(headers.clone())),
            error: refused.message().to_owned(),
        };
        service.record_unreadable(unreadable).await.map_err(|error| status(&error))
    }
}

/// An answer that tells its age, if it has one.
fn aged<T>(message: T, age: Option<Duration>) -> Response<T> {
    let mut response = Response::new(message);
    if let Some(value) = age.and_then(|age| MetadataValue::try_from(types::duration::print(age)).ok()) {
        response.metadata_mut().insert(AGE_HEADER, value);
    }
    response
}

/// The gRPC form of an error. `unavailable` and `aborted` may be retried; `unknown` only after a read.
fn status(error: &Error) -> Status {
    let text = error.to_string();
    match error {
        Error::Denied | Error::Forbidden(_) => Status::permission_denied(text),
        Error::NoMount(_) | Error::NotFound(_) | Error::UnsupportedPath => Status::not_found(text),
        Error::UnsupportedOperation => Status::unimplemented(text),
        Error::Invalid(_) => Status::failed_precondition(text),
        Error::TooLarge | Error::DiskFull | Error::TooMany(_) => Status::resource_exhausted(text),
        Error::Gone(_) | Error::Failed(_) => Status::failed_precondition(text),
        Error::Contended => Status::aborted(text),
        Error::Sealed | Error::NoLeader | Error::Unavailable(_) => Status::unavailable(text),
        Error::Indeterminate => Status::unknown(text),
        Error::Audit | Error::Internal | Error::Malformed => Status::internal(text),
    }
}

#[derive(Deserialize)]
struct Versioned<'a> {
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    metadata: VersionJson,
}

#[derive(Deserialize)]
struct VersionJson {
    version: u64,
    created_time: String,
    deletion_time: String,
    destroyed: bool,
}

impl From<VersionJson> for kv::Version {
    fn from(json: VersionJson) -> kv::Version {
        kv::Version { number: json.version, created_time: json.created_time, deletion_time: json.deletion_time, destroyed: json.destroyed }
    }
}

fn malformed(error: serde_json::Error) -> Status {
    tracing::error!(%error, "an engine's answer is not what it should be");
    Status::internal("internal error")
}

/// The caller's own data, as JSON; else what is wrong with it. Whether it is an object the engine says.
fn object(data: &[u8]) -> Result<&RawValue, &'static str> {
    serde_json::from_slice(data).map_err(|_| "data must be a JSON object")
}

#[tonic::async_trait]
impl Kv for GrpcService {
    async fn transact(&self, call: Request<kv::TransactRequest>) -> Result<Response<kv::TransactResponse>, Status> {
        let operations = &call.get_ref().operations;
        let body = transact::body(operations);
        match self.ask(&call, Verb::Write, &["sys", "transaction"], Vec::new(), body).await? {
            // EXPOSE: the answer leaves for the caller who may have it; its audit records are durable.
            Answer::Data(data) => Ok(Response::new(transact::response(operations, data.expose())?)),
            _ => Err(Status::internal("internal error")),
        }
    }

    async fn get(&self, call: Request<kv::GetRequest>) -> Result<Response<kv::GetResponse>, Status> {
        let ask = call.get_ref();
        let query = if ask.version == 0 { Vec::new() } else { vec![("version".into(), ask.version.to_string())] };
        let (answer, age) =
            self.ask_aged(&call, Verb::Read, &[&ask.mount, "data", &ask.path], query, Ok(SecretBytes::from(Vec::new()))).await?;
        match answer {
            Answer::Data(data) => {
                // EXPOSE: the answer leaves for the caller who may have it; its audit record is durable.
                let found: Versioned<'_> = serde_json::from_slice(data.expose()).map_err(malformed)?;
                let data = found.data.map(|data| data.get().as_bytes().to_vec()).unwrap_or_default();
                Ok(aged(kv::GetResponse { data, version: Some(found.metadata.into()) }, age))
            }
            Answer::Gone(_) => Err(Status::not_found("this version is deleted")),
            _ => Err(Status::not_found("no such secret")),
        }
    }

    async fn put(&self, call: Request<kv::PutRequest>) -> Result<Response<kv::PutResponse>, Status> {
        let ask = call.get_ref();
        // EXPOSE: the caller's own data becomes part of the body.
        let body = object(&ask.data).map_err(Status::invalid_argument).map(|data| {
            let mut body = Vec::with_capacity(ask.data.len() + 64);
            body.extend_from_slice(b"{\"data\":");
            body.extend_from_slice(data.get().as_bytes());
            if let Some(cas) = ask.cas {
                body.extend_from_slice(format!(",\"options\":{{\"cas\":{cas}}}").as_bytes());
            }
            body.push(b'}');
            SecretBytes::from(body)
        });
        match self.ask(&call, Verb::Write, &[&ask.mount, "data", &ask.path], Vec::new(), body).await? {
            Answer::Data(data) => {
                // EXPOSE: holds the new version's number and times.
                let version: VersionJson = serde_json::from_slice(data.expose()).map_err(malformed)?;
                Ok(Response::new(kv::PutResponse { version: Some(version.into()) }))
            }
            _ => Err(Status::internal("internal error")),
        }
    }

    async fn delete(&self, call: Request<kv::DeleteRequest>) -> Result<Response<kv::DeleteResponse>, Status> {
        let ask = call.get_ref();
        let answer = if ask.versions.is_empty() {
            self.ask(&call, Verb::Delete, &[&ask.mount, "data", &ask.path], Vec::new(), Ok(SecretBytes::from(Vec::new()))).await?
        } else {
            let body = backend::json(&serde_json::json!({ "versions": ask.versions }));
            self.ask(&call, Verb::Write, &[&ask.mount, "delete", &ask.path], Vec::new(), Ok(body)).await?
        };
        match answer {
            Answer::Done | Answer::Data(_) => Ok(Response::new(kv::DeleteResponse {})),
            _ => Err(Status::not_found("no such secret")),
        }
    }

    async fn list(&self, call: Request<kv::ListRequest>) -> Result<Response<kv::ListResponse>, Status> {
        #[derive(Deserialize)]
        struct Keys {
            keys: Vec<String>,
        }
        let ask = call.get_ref();
        let (answer, age) =
            self.ask_aged(&call, Verb::List, &[&ask.mount, "metadata", &ask.path], Vec::new(), Ok(SecretBytes::from(Vec::new()))).await?;
        match answer {
            Answer::Data(data) => {
                // EXPOSE: the names leave for the caller who may have them; the audit record is durable.
                let Keys { keys } = serde_json::from_slice(data.expose()).map_err(malformed)?;
                Ok(aged(kv::ListResponse { keys }, age))
            }
            _ => Ok(aged(kv::ListResponse { keys: Vec::new() }, age)),
        }
    }
}
