//! The load by Conclave's gRPC API: a closed loop of tonic's clients, each with a connection of its own, on one thread.
//!
//! Always: as the other generator, but dearer: HTTP/2 and protobuf are done by libraries here, and what that costs is told beside the
//! servers' own cost. Writes and reads only.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use hdrhistogram::Histogram;
use proto::kv::kv_client::KvClient;
use proto::kv::{GetRequest, PutRequest};
use tokio::task::JoinSet;
use tokio::time::sleep_until;
use tonic::Request;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};

use super::requests::{self, Operation};
use super::{Choice, Measured, Pace, SLOW_ANSWER, Work, histogram};
use crate::machine::{own_thread_time, processor_time};
use crate::periods::Periods;

/// How long one answer may take.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const FAILURE_PAUSE: Duration = Duration::from_millis(20);

/// A connection of its own (HTTP/2 in the clear), with one request at a time.
struct Connection {
    client: KvClient<Channel>,
    token: MetadataValue<Ascii>,
    folder: String,
}

impl Connection {
    async fn open(work: &Work, address: SocketAddr) -> Result<Connection> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).context("an address is an endpoint")?;
        let channel = endpoint.tcp_nodelay(true).timeout(ANSWER_TIMEOUT).connect().await.context("connect")?;
        let mut token: MetadataValue<Ascii> = work.token.parse().context("a token is a metadata value")?;
        token.set_sensitive(true);
        Ok(Connection { client: KvClient::new(channel), token, folder: work.secrets.folder() })
    }

    async fn put(&mut self, number: u32, data: Vec<u8>) -> Result<()> {
        let path = format!("{}/{number:06}", self.folder);
        self.client.put(self.request(PutRequest { mount: "secret".to_owned(), path, data, cas: None })).await?;
        Ok(())
    }

    /// The secret's data: a JSON object.
    async fn get(&mut self, number: u32) -> Result<Vec<u8>> {
        let path = format!("{}/{number:06}", self.folder);
        let response = self.client.get(self.request(GetRequest { mount: "secret".to_owned(), path, version: 0 })).await?;
        Ok(response.into_inner().data)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        request.metadata_mut().insert("x-vault-token", self.token.clone());
        request
    }
}

/// What all clients of the thread count together.
struct Tally {
    latencies: Histogram<u64>,
    slow: Periods,
    failures: u64,
    first_failure: Option<String>,
    sequence: u64,
}

/// Runs one cell, on this thread.
pub(super) fn run(work: &Work) -> Result<Measured> {
    ensure!(work.pace == Pace::Closed && !work.access.is_tls(), "by gRPC the load is a closed loop over plain TCP");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("make a runtime")?;
    tokio::task::LocalSet::new().block_on(&runtime, window(work))
}

async fn window(work: &Work) -> Result<Measured> {
    let mut connections = Vec::with_capacity(work.clients);
    for client in 0..work.clients {
        connections.push(Connection::open(work, work.addresses[client % work.addresses.len()]).await?);
    }
    let begin = Instant::now() + work.warm_up;
    let end = begin + work.duration;
    let tally = std::rc::Rc::new(RefCell::new(Tally {
        latencies: histogram(),
        slow: Periods::default(),
        failures: 0,
        first_failure: None,
        sequence: 1,
    }));
    let mut clients = JoinSet::new();
    for (client, connection) in connections.into_iter().enumerate() {
        clients.spawn_local(client_loop(work.clone(), connection, client, tally.clone(), begin..end));
    }
    sleep_until(begin.into()).await;
    let (servers_before, own_before, really_begun) = (processor_time(&work.processes), own_thread_time(), Instant::now());
    sleep_until(end.into()).await;
    let (servers_after, own_after, really_ended) = (processor_time(&work.processes), own_thread_time(), Instant::now());
    while let Some(client) = clients.join_next().await {
        client.context("a client panicked")?;
    }
    let mut tally = tally.borrow_mut();
    Ok(Measured {
        latencies: std::mem::replace(&mut tally.latencies, histogram()),
        slow: std::mem::take(&mut tally.slow),
        window: work.duration,
        failures: tally.failures,
        first_failure: tally.first_failure.take(),
        unanswered: 0,
        servers_time: servers_after.since(servers_before).over(work.duration, really_ended - really_begun),
        own_time: own_after.saturating_sub(own_before),
    })
}

async fn client_loop(
    work: Work,
    mut connection: Connection,
    client: usize,
    tally: std::rc::Rc<RefCell<Tally>>,
    window: std::ops::Range<Instant>,
) {
    let is_write = work.operation == Operation::Write;
    let (mut choice, mut number) = (Choice::new(&work, client, is_write), [0]);
    while Instant::now() < window.end && choice.next(&mut number).is_some() {
        let sequence = {
            let mut tally = tally.borrow_mut();
            tally.sequence += 1;
            tally.sequence
        };
        let sent = Instant::now();
        let outcome = ask(&work, &mut connection, number[0], sequence).await;
        let answered = Instant::now();
        let failed = outcome.is_err();
        if window.contains(&answered) {
            let mut tally = tally.borrow_mut();
            match outcome {
                Ok(()) => {
                    tally.latencies.saturating_record(u64::try_from((answered - sent).as_nanos()).unwrap_or(u64::MAX));
                    tally.slow.add_if_over(SLOW_ANSWER, sent..answered);
                }
                Err(error) => {
                    tally.failures += 1;
                    tally.first_failure.get_or_insert_with(|| format!("{error:#}"));
                }
            }
        }
        if failed {
            // The channel connects anew by itself.
            tokio::time::sleep(FAILURE_PAUSE).await;
        }
    }
}

async fn ask(work: &Work, connection: &mut Connection, number: u32, sequence: u64) -> Result<()> {
    if work.operation == Operation::Write {
        return connection.put(number, requests::data(number, sequence, work.secrets.value_bytes)).await;
    }
    let answer = connection.get(number).await?;
    if !requests::value_proof(work.secrets.value_bytes).holds(&answer, number, &mut 0) {
        bail!("the answer is not that of secret {number}");
    }
    Ok(())
}
