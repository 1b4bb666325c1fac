//! Peers over gRPC with mutual TLS: the client side ([`GrpcTransport`]), the server side ([`RaftService`]), and who is who
//! ([`PeerTls`], [`Admission`]).
//!
//! A node's certificate carries the name `<node_id>.<cluster_name>.conclave.internal`. The caller demands that name of
//! whoever answers; the callee reads the caller's name out of its certificate and admits only members (and the leader: [`Leaders`]). So a foreign or
//! removed node is refused on both sides, and so is an expired certificate, unless it is for a key that the membership pins: such a key stands
//! for itself, and both sides demand it.

mod buffered_stream;
mod client;
mod identity;
mod incoming;
mod server;

pub use client::{Channels, GrpcTransport, OtherAddresses};
pub use identity::{
    Admission, INTERMEDIATES_MAX, Leaders, Members, PeerIdentity, PeerTls, PeerTlsError, RefusedPeer, certificate_key, certificate_names,
    check_chain_length, peer_name, pin,
};
pub use incoming::incoming;
pub use server::RaftService;

/// The largest message that a peer may send: a batch of the largest size and some more.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
