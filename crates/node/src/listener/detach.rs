//! Copies the head of an HTTP/1.1 request out of its connection's read buffer.
//!
//! hyper hands over target and header values as parts of that buffer. While a request runs, hyper reads on, to notice a client that goes away. If
//! anybody still holds a part of the buffer then, it allocates another one of 8 KiB, and the old one has to be wiped (ADR 52).
//!
//! Always: the request means the same afterwards. What cannot be copied stays as it is.

use bytes::Bytes;
use http::{HeaderValue, Request, Uri};

/// Lets `request` share no memory with its connection, apart from its body.
pub(super) fn detach_head<B>(request: &mut Request<B>) {
    // Only proxies get a target with a host.
    if let (None, Some(target)) = (request.uri().authority(), request.uri().path_and_query())
        && let Ok(uri) = Uri::from_maybe_shared(Bytes::copy_from_slice(target.as_str().as_bytes()))
    {
        *request.uri_mut() = uri;
    }
    for value in request.headers_mut().values_mut() {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_detached_head_is_the_same_and_holds_nothing_of_the_buffer() {
        for target in ["/v1/a%2Fb//c?list=true&x", "//v1/a", "/", "/?", "*"] {
            let buffer = Bytes::from(format!("{target} one caf\u{e9}").into_bytes());
            let build = || {
                let value = |range| HeaderValue::from_maybe_shared(buffer.slice(target.len()..).slice(range)).unwrap();
                let uri = Uri::from_maybe_shared(buffer.slice(..target.len())).unwrap();
                Request::get(uri).header("x", value(1..4)).header("x", value(5..10)).body(()).unwrap()
            };
            let mut request = build();
            detach_head(&mut request);
            assert!(buffer.is_unique(), "{target}");
            assert_eq!((request.uri(), request.headers()), (build().uri(), build().headers()));
        }
    }
}
