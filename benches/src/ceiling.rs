//! How much the load generator could do: its rate against a server that answers at once with a fixed text.
//!
//! A measured rate near this one says more of the generator than of the server.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use serde::Serialize;

use crate::load::requests::{Dialect, Operation, Secrets, Template};
use crate::load::{self, Pace, Protocol, Work};
use crate::wire::Access;

/// How long it is measured.
const DURATION: Duration = Duration::from_millis(1000);
const WARM_UP: Duration = Duration::from_millis(250);
const VALUE_BYTES: usize = 256;
/// The largest request the server takes; a read's has no body.
const REQUEST_BYTES_MAX: usize = 4096;

/// The generator's ceiling with so many clients.
#[derive(Serialize)]
pub(crate) struct Ceiling {
    pub(crate) clients: usize,
    /// Reads a second.
    pub(crate) rate: f64,
    /// What the generator itself uses for each.
    pub(crate) own_seconds: f64,
}

/// Measures it with one secret.
pub(crate) async fn measure(clients: usize) -> Result<Ceiling> {
    let secrets = Secrets { count: 1, value_bytes: VALUE_BYTES };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("listen on loopback")?;
    let address = listener.local_addr().context("a listener has an address")?;
    let answer = answer(secrets);
    // Ends with the connections.
    let server = std::thread::Builder::new().name("nothing".to_owned()).spawn(move || serve(&listener, clients, &answer));
    let server = server.context("start a thread")?;
    let measured = load::measure(Work {
        protocol: Protocol::Http,
        operation: Operation::Read,
        dialect: Dialect::Vault,
        pace: Pace::Closed,
        clients,
        addresses: vec![address],
        access: Access::default(),
        token: "none".to_owned(),
        secrets,
        seed: 0,
        warm_up: WARM_UP,
        duration: DURATION,
        processes: Vec::new(),
    })
    .await?;
    drop(server.join());
    if let Some(failure) = measured.first_failure {
        bail!("the load generator fails against a server that does nothing: {failure}");
    }
    let own_seconds = measured.own_time.as_secs_f64() / measured.latencies.len().max(1) as f64;
    Ok(Ceiling { clients, rate: measured.rate(), own_seconds })
}

/// About what a KV v2 read answers.
fn answer(secrets: Secrets) -> Vec<u8> {
    let mut write = Template::of(Operation::Write, Dialect::Vault, secrets, "none");
    let written = String::from_utf8_lossy(write.fill(&[0], 0)).into_owned();
    let data = written.split("\r\n\r\n").nth(1).and_then(|body| body.strip_prefix('{')?.strip_suffix('}')).unwrap_or_default();
    let body = format!(
        r#"{{"request_id":"00000000-0000-0000-0000-000000000000","lease_id":"","renewable":false,"lease_duration":0,"data":{{{data},"metadata":{{"created_time":"2026-01-01T00:00:00.000000000Z","custom_metadata":null,"deletion_time":"","destroyed":false,"version":1}}}},"wrap_info":null,"warnings":null,"auth":null}}"#,
    );
    format!("HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

/// A thread for all connections: whoever has sent a request is answered.
fn serve(listener: &TcpListener, clients: usize, answer: &[u8]) -> Result<()> {
    use rustix::event::{PollFd, PollFlags, poll};
    let mut streams: Vec<TcpStream> = Vec::with_capacity(clients);
    for _ in 0..clients {
        let (stream, _) = listener.accept().context("accept")?;
        stream.set_nodelay(true).context("set TCP_NODELAY")?;
        streams.push(stream);
    }
    let mut request = [0; REQUEST_BYTES_MAX];
    while !streams.is_empty() {
        let mut watched: Vec<PollFd<'_>> = streams.iter().map(|stream| PollFd::new(stream, PollFlags::IN)).collect();
        poll(&mut watched, None).context("wait for requests")?;
        let ready: Vec<bool> = watched.iter().map(|watched| !watched.revents().is_empty()).collect();
        let mut at = 0;
        streams.retain_mut(|stream| {
            at += 1;
            // A request without a body comes whole over loopback.
            !ready[at - 1] || (stream.read(&mut request).is_ok_and(|count| count > 0) && stream.write_all(answer).is_ok())
        });
    }
    Ok(())
}
