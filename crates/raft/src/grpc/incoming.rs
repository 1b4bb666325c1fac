//! The peers' listener: TCP connections become TLS ones, each by the identity that the node has when it comes.
//!
//! Always: at most [`HANDSHAKES_MAX`] handshakes are under way, [`HANDSHAKES_PER_PLACE_MAX`] with one address, each at most [`HANDSHAKE_MAX`] long.
//! Where there is no room the oldest makes it: a peer's takes milliseconds, and who says nothing keeps nobody out. While the node has no
//! identity, connections end at once, so that callers need not wait to find out.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;

use super::buffered_stream::BufferedStream;
use super::identity::Members;
use super::{PeerIdentity, PeerTls};

/// Handshakes at once: a cluster has few nodes, each with few connections.
const HANDSHAKES_MAX: usize = 256;
/// Handshakes at once with one address, of IPv6 with one network of 64 bits.
const HANDSHAKES_PER_PLACE_MAX: usize = 16;
/// How long a handshake may take.
const HANDSHAKE_MAX: Duration = Duration::from_secs(3);
/// A pause after an accept that failed: the process may be out of files for a while.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

type Handshake = BoxFuture<'static, (u64, Option<TlsStream<BufferedStream>>)>;

struct Incoming {
    listener: TcpListener,
    identity: PeerIdentity,
    members: Members,
    /// The identity that was last shown, and how.
    shown: Option<(PeerTls, Arc<ServerConfig>)>,
    handshakes: FuturesUnordered<Handshake>,
    room: Room,
}

/// The connections of peers who have shown a certificate of the cluster's CA, or that they hold a member's pinned key. Whether who calls is
/// answered is for [`super::Admission`] to say, at each call.
pub fn incoming(
    listener: TcpListener,
    identity: PeerIdentity,
    members: Members,
) -> impl Stream<Item = Result<TlsStream<BufferedStream>, Infallible>> + Send {
    let incoming = Incoming { listener, identity, members, shown: None, handshakes: FuturesUnordered::new(), room: Room::default() };
    futures::stream::unfold(incoming, |mut incoming| async move {
        let stream = incoming.next().await;
        Some((Ok(stream), incoming))
    })
}

impl Incoming {
    async fn next(&mut self) -> TlsStream<BufferedStream> {
        loop {
            tokio::select! {
                Some((number, shaken)) = self.handshakes.next() => {
                    self.room.leave(number);
                    if let Some(stream) = shaken {
                        return stream;
                    }
                }
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, from)) => self.begin(stream, from.ip()),
                    Err(error) => {
                        tracing::warn!(%error, "accept a peer's connection");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                },
            }
        }
    }

    /// How the node shows itself now; `None`: it has no identity.
    fn server(&mut self) -> Option<Arc<ServerConfig>> {
        let tls = self.identity.borrow().clone()?;
        if self.shown.as_ref().is_none_or(|(shown, _)| !shown.is(&tls)) {
            let server = tls.server(&self.members);
            self.shown = Some((tls, server));
        }
        self.shown.as_ref().map(|(_, server)| Arc::clone(server))
    }

    fn begin(&mut self, stream: TcpStream, from: IpAddr) {
        let Some(server) = self.server() else { return };
        // With Nagle's algorithm an answer waits for the acknowledgement of the one before it, which the peer delays by 40 ms.
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "set no delay for a peer's connection");
        }
        let (number, ended) = self.room.enter(from);
        let handshake = async move {
            let shaken = tokio::select! {
                biased;
                () = ended.cancelled() => Err(io::Error::other("others needed the room")),
                shaken = tokio::time::timeout(HANDSHAKE_MAX, TlsAcceptor::from(server).accept(BufferedStream::new(stream))) => {
                    shaken.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake took too long")))
                }
            };
            (number, shaken.inspect_err(|error| tracing::debug!(%error, "a peer's handshake")).ok())
        };
        self.handshakes.push(handshake.boxed());
    }
}

/// The handshakes that are under way, oldest first.
#[derive(Default)]
struct Room {
    inside: VecDeque<Guest>,
    entered: u64,
}

struct Guest {
    number: u64,
    place: IpAddr,
    ended: CancellationToken,
}

impl Room {
    /// Room for a handshake with `from`; what tells that it is to end for another's sake.
    fn enter(&mut self, from: IpAddr) -> (u64, CancellationToken) {
        let place = place(from);
        let alike = self.inside.iter().filter(|guest| guest.place == place).count();
        let goes = match alike >= HANDSHAKES_PER_PLACE_MAX {
            true => self.inside.iter().position(|guest| guest.place == place),
            false => (self.inside.len() >= HANDSHAKES_MAX).then_some(0),
        };
        if let Some(guest) = goes.and_then(|at| self.inside.remove(at)) {
            guest.ended.cancel();
        }
        self.entered += 1;
        let (number, ended) = (self.entered, CancellationToken::new());
        self.inside.push_back(Guest { number, place, ended: ended.clone() });
        (number, ended)
    }

    fn leave(&mut self, number: u64) {
        self.inside.retain(|guest| guest.number != number);
    }
}

/// Whom an address counts for: of IPv6, whoever has one has 2⁶⁴ of them.
fn place(from: IpAddr) -> IpAddr {
    match from.to_canonical() {
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() >> 64 << 64)),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_callers_make_room_and_those_of_one_address_for_each_other() {
        let mut room = Room::default();
        let peer: IpAddr = "10.0.0.2".parse().unwrap();
        let (first, _) = room.enter(peer);
        // One host, with all the addresses that it likes.
        let flood: Vec<_> =
            (0..10_000u64).map(|at| room.enter(IpAddr::V6(Ipv6Addr::from_bits((0xfd00 << 112) | u128::from(at))))).collect();
        assert_eq!(flood.iter().filter(|(_, ended)| !ended.is_cancelled()).count(), HANDSHAKES_PER_PLACE_MAX);
        assert!(room.inside.iter().any(|guest| guest.number == first), "nobody else goes for them");
        assert!(!flood[9_999].1.is_cancelled() && flood[0].1.is_cancelled(), "the oldest goes");
        // Many hosts: the newest always has room.
        for at in 0..1_000u32 {
            let (_, ended) = room.enter(IpAddr::V4(std::net::Ipv4Addr::from_bits(at)));
            assert!(!ended.is_cancelled() && room.inside.len() <= HANDSHAKES_MAX);
        }
        let last = room.entered;
        room.leave(last);
        assert_eq!(room.inside.len(), HANDSHAKES_MAX - 1);
    }
}
