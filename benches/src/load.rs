//! The load: who asks what, how often, and what came of it.
//!
//! Closed loop: a client sends, waits for the whole answer, looks whether it is the right one, and sends again; a slow answer delays its
//! next request, as it would delay a real client's. Open loop: requests are due at a constant rate, whether answers come or not, and
//! latency counts from when a request was due, so that a server that stalls is charged for all who would have asked meanwhile.
//!
//! Always: no two clients write the same secret, so no server has to settle conflicts that were not asked for; each answer is looked at.

pub(crate) mod generator;
mod grpc;
pub(crate) mod requests;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, Result};
use hdrhistogram::Histogram;
use tokio::sync::oneshot;

use crate::machine::ProcessorTime;
use crate::periods::Periods;
use crate::wire::Access;
use requests::{Dialect, Operation, Secrets};

/// Latencies are kept in nanoseconds, to three digits, up to a minute.
const LATENCY_MAX: Duration = Duration::from_secs(60);
const DIGITS: u8 = 3;
/// An answer that takes longer counts as a pause.
pub(crate) const SLOW_ANSWER: Duration = Duration::from_millis(50);

/// When a client asks.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Pace {
    /// As soon as it was answered.
    Closed,
    /// So many requests a second, of all clients together.
    Open { rate: f64 },
    /// As [`Pace::Closed`], until each secret was asked for once.
    Once,
}

/// How a server is asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Protocol {
    Http,
    /// Conclave's own API.
    Grpc,
}

/// One cell.
#[derive(Clone)]
pub(crate) struct Work {
    pub(crate) protocol: Protocol,
    pub(crate) operation: Operation,
    pub(crate) dialect: Dialect,
    pub(crate) pace: Pace,
    pub(crate) clients: usize,
    /// Each client asks them in turn.
    pub(crate) addresses: Vec<SocketAddr>,
    pub(crate) access: Access,
    pub(crate) token: String,
    pub(crate) secrets: Secrets,
    /// Decides which secrets are asked for. Equal seeds ask for the same ones, which a server may still have in its caches.
    pub(crate) seed: u64,
    pub(crate) warm_up: Duration,
    pub(crate) duration: Duration,
    /// The servers' processes, to see what they cost.
    pub(crate) processes: Vec<u32>,
}

/// What a cell gave.
pub(crate) struct Measured {
    /// Nanoseconds.
    pub(crate) latencies: Histogram<u64>,
    /// When clients waited for answers slower than [`SLOW_ANSWER`].
    pub(crate) slow: Periods,
    /// How long the window really was.
    pub(crate) window: Duration,
    /// Requests inside the window that failed; they count nowhere else.
    pub(crate) failures: u64,
    pub(crate) first_failure: Option<String>,
    /// Of an open loop: requests that had no answer when nobody waited any more. They stand among the latencies with how long that was.
    pub(crate) unanswered: u64,
    /// Processor time of the servers' processes in the window.
    pub(crate) servers_time: ProcessorTime,
    /// Processor time of the load generator in the window.
    pub(crate) own_time: Duration,
}

impl Measured {
    /// Answers a second.
    pub(crate) fn rate(&self) -> f64 {
        (self.latencies.len() - self.unanswered) as f64 / self.window.as_secs_f64()
    }

    /// Two measurements of the same work, as one.
    pub(crate) fn plus(mut self, more: Measured) -> Measured {
        self.latencies += more.latencies;
        Measured {
            latencies: self.latencies,
            slow: self.slow.followed_by(more.slow),
            window: self.window + more.window,
            failures: self.failures + more.failures,
            first_failure: self.first_failure.or(more.first_failure),
            unanswered: self.unanswered + more.unanswered,
            servers_time: self.servers_time.plus(more.servers_time),
            own_time: self.own_time + more.own_time,
        }
    }
}

/// Runs one cell on a thread of its own. Dropped half-way, the thread still finishes the cell.
pub(crate) async fn measure(work: Work) -> Result<Measured> {
    let run = match work.protocol {
        Protocol::Http => generator::run,
        Protocol::Grpc => grpc::run,
    };
    on_a_thread("load", move || run(&work)).await
}

/// Runs what blocks on a thread of its own.
pub(crate) async fn on_a_thread<T: Send + 'static>(name: &str, run: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
    let (give, wait) = oneshot::channel();
    // Nobody waits any more when the run was interrupted.
    let run = move || drop(give.send(run()));
    std::thread::Builder::new().name(name.to_owned()).spawn(run).context("start a thread")?;
    wait.await.with_context(|| format!("the thread {name} has died"))?
}

/// An empty one of the shape that all have.
pub(crate) fn histogram() -> Histogram<u64> {
    let most = u64::try_from(LATENCY_MAX.as_nanos()).expect("a minute of nanoseconds");
    Histogram::new_with_bounds(1, most, DIGITS).expect("the bounds are in order")
}

/// Which secret comes next: at random (SplitMix64), or each once; from all for a read, from the client's own share for a write.
struct Choice {
    state: u64,
    first: u64,
    step: u64,
    count: u64,
    /// How many were chosen, when each is to come once.
    taken: Option<u64>,
}

impl Choice {
    fn new(work: &Work, client: usize, is_write: bool) -> Choice {
        let secrets = u64::from(work.secrets.count);
        let (client, clients) = (client as u64, work.clients as u64);
        let (first, step) = if is_write { (client % secrets, clients) } else { (0, 1) };
        let state = (work.seed * clients + client).wrapping_mul(0xA076_1D64_78BD_642F) ^ u64::from(is_write);
        let taken = (work.pace == Pace::Once).then_some(0);
        Choice { state, first, step, count: (secrets - first).div_ceil(step), taken }
    }

    /// The next number, and those behind it in the same share; nothing when all were taken.
    fn next(&mut self, numbers: &mut [u32]) -> Option<()> {
        let at = match &mut self.taken {
            Some(taken) if *taken == self.count => return None,
            Some(taken) => {
                *taken += 1;
                *taken - 1
            }
            None => self.random() % self.count,
        };
        for (more, number) in numbers.iter_mut().enumerate() {
            *number = (self.first + (at + more as u64) % self.count * self.step) as u32;
        }
        Some(())
    }

    fn random(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn work(pace: Pace) -> Work {
        Work {
            protocol: Protocol::Http,
            operation: Operation::Write,
            dialect: Dialect::Vault,
            pace,
            clients: 8,
            addresses: Vec::new(),
            access: Access::default(),
            token: String::new(),
            secrets: Secrets { count: 100, value_bytes: 256 },
            seed: 0,
            warm_up: Duration::ZERO,
            duration: Duration::ZERO,
            processes: Vec::new(),
        }
    }

    fn chosen(pace: Pace, client: usize, is_write: bool, at_once: usize) -> Vec<u32> {
        let (mut choice, mut numbers, mut all) = (Choice::new(&work(pace), client, is_write), vec![0; at_once], Vec::new());
        for _ in 0..5000 {
            if choice.next(&mut numbers).is_some() {
                all.extend_from_slice(&numbers);
            }
        }
        all
    }

    #[test]
    fn writers_share_nothing_and_together_write_all() {
        for (pace, at_once) in [(Pace::Closed, 1), (Pace::Closed, 10), (Pace::Once, 1)] {
            let mut all = BTreeSet::new();
            for client in 0..8 {
                for number in chosen(pace, client, true, at_once).into_iter().collect::<BTreeSet<_>>() {
                    assert!(all.insert(number), "{number} is written by two");
                }
            }
            assert_eq!(all, (0..100).collect());
        }
        assert_eq!(chosen(Pace::Once, 3, true, 1).len(), 13, "each once");
    }

    #[test]
    fn a_transaction_writes_ten_different_secrets() {
        for ten in chosen(Pace::Closed, 5, true, 10).chunks(10) {
            assert_eq!(ten.iter().collect::<BTreeSet<_>>().len(), 10);
        }
    }

    #[test]
    fn rounds_add_up_by_time_and_not_by_rate() {
        let round = |answers, seconds| {
            let mut latencies = histogram();
            latencies.saturating_record_n(1000, answers);
            let (window, servers_time) = (Duration::from_secs(seconds), ProcessorTime::default());
            Measured {
                latencies,
                slow: Periods::default(),
                window,
                failures: 1,
                first_failure: None,
                unanswered: 0,
                servers_time,
                own_time: window,
            }
        };
        let sum = round(100, 1).plus(round(100, 3));
        assert_eq!((sum.rate(), sum.failures, sum.own_time.as_secs()), (50.0, 2, 4));
    }

    #[test]
    fn readers_read_all() {
        assert_eq!(chosen(Pace::Closed, 3, false, 1).into_iter().collect::<BTreeSet<_>>(), (0..100).collect());
    }
}
