//! Writes answers: Vault's envelope, its error bodies, its headers.

use axum::body::Body;
use axum::response::Response;
use backend::{Answer, Lease};
use http::StatusCode;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderName, HeaderValue, REFERRER_POLICY, RETRY_AFTER, X_CONTENT_TYPE_OPTIONS,
};
use proto::http::Errors;
use serde::Serialize;
use serde_json::value::RawValue;
use types::Path;

use super::error::{Failure, status_of_error, status_of_failure};

/// A request's id as text.
const ID_BYTES: usize = 36;

/// Which request this answers, for who asks about it.
pub(super) fn name(response: &mut Response, id: types::RequestId) {
    static REQUEST_ID: HeaderName = HeaderName::from_static("x-conclave-request-id");
    if let Ok(value) = HeaderValue::from_str(id.0.hyphenated().encode_lower(&mut [0; ID_BYTES])) {
        response.headers_mut().insert(&REQUEST_ID, value);
    }
}

/// Headers that an operator has set: in place of the answer's own of these names.
pub(super) fn add(response: &mut Response, headers: &service::UiHeaders) {
    for (name, values) in headers.iter() {
        let Ok(name) = HeaderName::from_bytes(name.as_bytes()) else { continue };
        response.headers_mut().remove(&name);
        for value in values.iter().filter_map(|value| HeaderValue::from_str(value).ok()) {
            response.headers_mut().append(&name, value);
        }
    }
}

/// What a browser asks before a script's request, for a page that may call.
pub(super) fn preflight(cors: &service::Cors) -> Response {
    let mut response = no_content();
    let headers = response.headers_mut();
    headers.insert("access-control-allow-methods", HeaderValue::from_static("DELETE, GET, OPTIONS, POST, PUT, LIST, SCAN, PATCH"));
    headers.insert("access-control-max-age", HeaderValue::from_static("300"));
    if let Ok(value) = HeaderValue::from_str(&cors.headers.join(",")) {
        headers.insert("access-control-allow-headers", value);
    }
    response
}

/// Lets the page's script read an answer.
pub(super) fn share(response: &mut Response, origin: &HeaderValue) {
    let headers = response.headers_mut();
    headers.insert("access-control-allow-origin", origin.clone());
    headers.insert("vary", HeaderValue::from_static("Origin"));
}

/// Of a bounded-stale read: nothing that was acknowledged longer ago is lacking.
pub(crate) const AGE_HEADER: &str = "x-conclave-age";

/// Paths whose data Vault repeats at the top level of the answer.
const TOP_LEVEL: &[&[&str]] = &[
    &["auth"],
    &["mounts"],
    &["policy"],
    &["audit"],
    &["audit-hash"],
    &["config", "auditing"],
    &["capabilities"],
    &["capabilities-self"],
    &["capabilities-accessor"],
    &["key-status"],
    &["rekey"],
    &["generate-root"],
    &["rotate"],
    &["ha-status"],
    &["in-flight-req"],
    &["remount"],
    &["config", "cors"],
];

/// The media type is exactly this: hvac compares it.
const JSON: &str = "application/json";

/// Whether clients also look for this path's data at the top level.
pub(super) fn is_top_level(path: &Path) -> bool {
    let mut segments = path.segments();
    if segments.next() != Some("sys") {
        return false;
    }
    let rest: Vec<&str> = segments.collect();
    TOP_LEVEL.iter().any(|known| rest.starts_with(known))
}

/// A JSON answer.
pub(super) fn json(status: StatusCode, body: &impl Serialize) -> Response {
    match serde_json::to_vec(body) {
        Ok(bytes) => bytes_response(status, bytes, JSON),
        Err(error) => {
            tracing::error!(%error, "an answer does not serialise");
            failure(&Failure::Internal)
        }
    }
}

/// No content.
pub(super) fn no_content() -> Response {
    bytes_response(StatusCode::NO_CONTENT, Vec::new(), JSON)
}

fn bytes_response(status: StatusCode, bytes: Vec<u8>, content_type: &str) -> Response {
    let is_empty = status == StatusCode::NO_CONTENT;
    let mut response = Response::new(if is_empty { Body::empty() } else { Body::from(bytes) });
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, const { HeaderValue::from_static("no-store") });
    if !is_empty {
        let content_type = match content_type {
            JSON => const { HeaderValue::from_static(JSON) },
            other => HeaderValue::from_str(other).unwrap_or(HeaderValue::from_static("application/octet-stream")),
        };
        headers.insert(CONTENT_TYPE, content_type);
    }
    response
}

fn errors(status: StatusCode, texts: Vec<String>) -> Response {
    json(status, &Errors { errors: texts })
}

/// A failure of the HTTP layer itself.
pub(super) fn failure(failure: &Failure) -> Response {
    let status = status_of_failure(failure);
    let texts = if matches!(failure, Failure::Method) { Vec::new() } else { vec![failure.to_string()] };
    errors(status, texts)
}

/// What the service answered.
pub(super) fn response(response: service::Response, is_top_level: bool) -> Response {
    let (age, quota) = (response.age, response.quota);
    let mut answered = answer(response, is_top_level);
    limits(&mut answered, quota);
    if let Some(value) = age.and_then(|age| HeaderValue::from_str(&types::duration::print(age)).ok()) {
        answered.headers_mut().insert(AGE_HEADER, value);
    }
    answered
}

/// What a quota leaves to the caller, and when to come again after a refusal: clients wait for so long.
fn limits(response: &mut Response, quota: Option<service::RequestQuota>) {
    let seconds = |time: std::time::Duration| time.as_millis().div_ceil(1000).min(u128::from(u64::MAX)) as u64;
    let is_refused = response.status() == StatusCode::TOO_MANY_REQUESTS;
    let headers = response.headers_mut();
    if is_refused {
        let wait = quota.map_or(1, |quota| seconds(quota.retry_after).max(1));
        headers.insert(RETRY_AFTER, HeaderValue::from(wait));
    }
    if let Some(quota) = quota {
        headers.insert("x-ratelimit-limit", HeaderValue::from(quota.limit));
        headers.insert("x-ratelimit-remaining", HeaderValue::from(quota.remaining));
        headers.insert("x-ratelimit-reset", HeaderValue::from(seconds(quota.resets_in)));
    }
}

fn answer(response: service::Response, is_top_level: bool) -> Response {
    let mut id = [0; ID_BYTES];
    let id = &*response.id.0.hyphenated().encode_lower(&mut id);
    let response = match response.outcome {
        Ok(Answer::Stream(download)) => return stream(download),
        _ => response,
    };
    let warnings = if response.warnings.is_empty() { None } else { Some(response.warnings) };
    let whole = |status, parts| envelope(status, id, parts, warnings.clone(), is_top_level);
    match &response.outcome {
        Ok(Answer::Done) if warnings.is_none() => no_content(),
        Ok(Answer::Done) => whole(StatusCode::OK, Parts::default()),
        Ok(Answer::Accepted) => whole(StatusCode::ACCEPTED, Parts::default()),
        // EXPOSE: the answer leaves for the caller who may have it; its audit record is durable.
        Ok(Answer::Data(data)) => whole(StatusCode::OK, Parts { data: Some(data.expose()), ..Parts::default() }),
        // EXPOSE: as above.
        Ok(Answer::Leased(data, lease)) => {
            whole(StatusCode::OK, Parts { data: Some(data.expose()), lease: Some(lease), ..Parts::default() })
        }
        // EXPOSE: as above.
        Ok(Answer::Auth(auth)) => whole(StatusCode::OK, Parts { auth: Some(auth.json().expose()), ..Parts::default() }),
        // EXPOSE: as above.
        Ok(Answer::Wrapped(wrapped)) => whole(StatusCode::OK, Parts { wrap_info: Some(wrapped.json().expose()), ..Parts::default() }),
        // EXPOSE: as above.
        Ok(Answer::Raw(raw)) => {
            let status = StatusCode::from_u16(raw.status).unwrap_or(StatusCode::BAD_REQUEST);
            let mut response = bytes_response(status, raw.body.expose().to_vec(), &raw.content_type);
            protect_page(&mut response);
            for (name, value) in &raw.headers {
                if let Ok(value) = HeaderValue::from_str(value) {
                    response.headers_mut().insert(*name, value);
                }
            }
            response
        }
        Ok(Answer::Stream(_) | Answer::Messages(_)) => unreachable!("taken out before"),
        // EXPOSE: as above.
        Ok(Answer::Gone(data)) => whole(StatusCode::NOT_FOUND, Parts { data: Some(data.expose()), ..Parts::default() }),
        // EXPOSE: as above.
        Ok(Answer::Partial { status, data }) => {
            let status = StatusCode::from_u16(*status).unwrap_or(StatusCode::BAD_REQUEST);
            whole(status, Parts { data: Some(data.expose()), ..Parts::default() })
        }
        Ok(Answer::NotFound) if warnings.is_none() => errors(StatusCode::NOT_FOUND, Vec::new()),
        Ok(Answer::NotFound) => whole(StatusCode::NOT_FOUND, Parts::default()),
        Err(refusal) => {
            let (status, text) = status_of_error(refusal);
            errors(status, vec![text])
        }
    }
}

/// Headers of a page that brings none of its own: it loads nothing, runs no script and cannot be framed, and its address, which may hold a secret, is sent
/// nowhere.
fn protect_page(response: &mut Response) {
    let headers = response.headers_mut();
    if !headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"text/html")) {
        return;
    }
    let policy = "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'";
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(policy));
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
}

fn stream(download: backend::Download) -> Response {
    let mut response = Response::new(download.body.take().map_or_else(Body::empty, Body::from_stream));
    let headers = response.headers_mut();
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    let octets = HeaderValue::from_static("application/octet-stream");
    headers.insert(CONTENT_TYPE, HeaderValue::from_str(&download.content_type).unwrap_or(octets));
    if download.file_name.is_empty() {
        // A stream to read as it comes: proxies must not collect it first.
        headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    } else if let Ok(value) = HeaderValue::from_str(&format!("attachment; filename={}", download.file_name)) {
        headers.insert(http::header::CONTENT_DISPOSITION, value);
    }
    response.extensions_mut().insert(super::Streamed);
    response
}

/// What fills an envelope: JSON texts.
#[derive(Default)]
struct Parts<'a> {
    data: Option<&'a [u8]>,
    auth: Option<&'a [u8]>,
    wrap_info: Option<&'a [u8]>,
    lease: Option<&'a Lease>,
}

/// The envelope, with every part as it is: engines answer in JSON. One allocation of the final size.
fn envelope(status: StatusCode, request_id: &str, parts: Parts<'_>, warnings: Option<Vec<String>>, is_top_level: bool) -> Response {
    debug_assert!([parts.data, parts.auth, parts.wrap_info].iter().flatten().all(|part| serde_json::from_slice::<&RawValue>(part).is_ok()));
    let Some(bytes) = envelope_bytes(request_id, &parts, warnings.as_deref(), is_top_level) else { return failure(&Failure::Internal) };
    bytes_response(status, bytes, JSON)
}

/// As [`proto::http::Envelope`] serialises.
fn envelope_bytes(request_id: &str, parts: &Parts<'_>, warnings: Option<&[String]>, is_top_level: bool) -> Option<Vec<u8>> {
    let (lease_id, renewable, lease_duration) = match parts.lease {
        Some(lease) => (serde_json::to_vec(&lease.id).ok()?, lease.renewable, lease.duration.as_secs()),
        None => (b"\"\"".to_vec(), false, 0),
    };
    let warnings = warnings.map(serde_json::to_vec).transpose().ok()?;
    let null = &b"null"[..];
    let repeated = parts.data.filter(|_| is_top_level).and_then(fields);
    let lease_duration = lease_duration.to_string();
    let pieces: [&[u8]; 16] = [
        b"{",
        repeated.unwrap_or_default(),
        if repeated.is_some() { b"," } else { b"" },
        b"\"request_id\":\"",
        request_id.as_bytes(),
        b"\",\"lease_id\":",
        &lease_id,
        if renewable { b",\"renewable\":true,\"lease_duration\":" } else { b",\"renewable\":false,\"lease_duration\":" },
        lease_duration.as_bytes(),
        b",\"data\":",
        parts.data.unwrap_or(null),
        b",\"wrap_info\":",
        parts.wrap_info.unwrap_or(null),
        b",\"warnings\":",
        warnings.as_deref().unwrap_or(null),
        b",\"auth\":",
    ];
    let auth = parts.auth.unwrap_or(null);
    let mut bytes = Vec::with_capacity(pieces.iter().map(|piece| piece.len()).sum::<usize>() + auth.len() + 1);
    pieces.iter().for_each(|piece| bytes.extend_from_slice(piece));
    bytes.extend_from_slice(auth);
    bytes.push(b'}');
    Some(bytes)
}

/// What is between the braces of an object with members; `None` of all else.
fn fields(data: &[u8]) -> Option<&[u8]> {
    let fields = data.trim_ascii().strip_prefix(b"{")?.strip_suffix(b"}")?;
    (!fields.trim_ascii().is_empty()).then_some(fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_repeated_at_the_top_level_where_clients_look_for_it() {
        for (path, want) in [
            ("sys/mounts", true),
            ("sys/mounts/secret", true),
            ("sys/ha-status", true),
            ("sys/internal/ui/mounts", false),
            ("secret/mounts", false),
        ] {
            assert_eq!(is_top_level(&Path::parse(path).unwrap()), want, "{path}");
        }
    }

    #[test]
    fn an_envelope_is_written_as_it_serialises() {
        let lease = Lease { id: "a\"b".into(), duration: std::time::Duration::from_secs(7), renewable: true };
        let raw = |text: &str| RawValue::from_string(text.into()).unwrap();
        for (data, auth, wrap_info, lease, warnings) in [
            (Some(r#"{"a": 1.0}"#), None, None, None, None),
            (None, Some("{}"), None, Some(&lease), Some(vec!["mind \"this\"".to_owned()])),
            (None, None, Some(r#"{"token":"t"}"#), None, None),
        ] {
            let parts =
                Parts { data: data.map(str::as_bytes), auth: auth.map(str::as_bytes), wrap_info: wrap_info.map(str::as_bytes), lease };
            let written = envelope_bytes("id", &parts, warnings.as_deref(), false).unwrap();
            let envelope: proto::http::Envelope = proto::http::Envelope {
                request_id: "id".into(),
                lease_id: lease.map(|lease| lease.id.clone()).unwrap_or_default(),
                renewable: lease.is_some_and(|lease| lease.renewable),
                lease_duration: lease.map_or(0, |lease| lease.duration.as_secs()),
                data: data.map(raw),
                wrap_info: wrap_info.map(raw),
                warnings,
                auth: auth.map(raw),
            };
            assert_eq!(String::from_utf8(written).unwrap(), serde_json::to_string(&envelope).unwrap());
        }
    }

    #[test]
    fn members_of_the_data_come_before_the_envelopes_own() {
        let written = |data: &str| {
            let parts = Parts { data: Some(data.as_bytes()), ..Parts::default() };
            serde_json::from_slice::<serde_json::Value>(&envelope_bytes("r", &parts, None, true).unwrap()).unwrap()
        };
        let merged = written(r#"{"secret/":{"type":"kv"}}"#);
        assert_eq!((&merged["secret/"]["type"], &merged["request_id"]), (&"kv".into(), &"r".into()));
        assert_eq!(merged["data"]["secret/"]["type"], "kv");
        for nothing in ["{}", " { } ", "[1]"] {
            assert_eq!(written(nothing)["request_id"], "r", "{nothing}");
        }
    }
}
