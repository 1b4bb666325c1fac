//! The load generator: one thread, nonblocking sockets, epoll. What it costs is time taken from the servers, so it does little:
//! one write, one read and a look at the answer for each request, and one wait for all that are ready.
//!
//! Always: a client has one request on its way at most; what is answered inside the window counts (closed loop), or what was due inside it
//! (open loop).

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use hdrhistogram::Histogram;
use rustix::buffer::spare_capacity;
use rustix::event::epoll::{self, Event, EventData, EventFlags};
use rustix::fd::OwnedFd;
use rustix::time::{Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime};

use super::requests::{Dialect, Operation, TRANSACTION_KEYS, Template};
use super::{Choice, Measured, Pace, SLOW_ANSWER, Work, histogram};
use crate::machine::{ProcessorTime, own_thread_time, processor_time};
use crate::periods::Periods;
use crate::wire::{self, Stream};

/// A client that fails waits this long, so that a broken server is not hammered.
const FAILURE_PAUSE: Duration = Duration::from_millis(20);
/// The longest wait for events: what is due by the clock is late by this much at most.
const WAIT_MAX: Duration = Duration::from_millis(20);
/// How long answers are waited for once the window has ended.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How often an open loop looks what is due, at most.
const TICK_MIN: Duration = Duration::from_micros(50);
const EVENTS_MAX: usize = 512;
const READ_BYTES: usize = 256 * 1024;
/// What a timer's event is marked with; links are marked with their number.
const TIMER: u64 = u64::MAX;
/// Of ten requests of a mix, so many write.
const MIX_WRITES: u64 = 1;

/// A connection to one node.
struct Link {
    stream: Stream,
    address: SocketAddr,
    /// The beginning of an answer.
    held: Vec<u8>,
    /// The rest of a request.
    unsent: Vec<u8>,
    /// Where the value stood in the last answer.
    hint: usize,
}

struct Client {
    reads: Choice,
    writes: Choice,
    numbers: [u32; TRANSACTION_KEYS],
    is_write: bool,
    /// Which of its links is asked.
    turn: usize,
    state: State,
}

#[derive(Clone, Copy)]
enum State {
    Idle,
    /// Since when, or since when it was due; and how many of the operation's requests were answered.
    Waiting {
        since: Instant,
        step: usize,
    },
    Resting {
        until: Instant,
    },
    Done,
}

struct Generator<'a> {
    work: &'a Work,
    epoll: OwnedFd,
    clients: Vec<Client>,
    /// Those of client 0, then those of client 1, …
    links: Vec<Link>,
    read: Template,
    write: Template,
    /// Requests that make one operation.
    steps: usize,
    sequence: u64,
    idle: Vec<usize>,
    arrivals: Option<Arrivals>,
    begin: Instant,
    end: Instant,
    latencies: Histogram<u64>,
    slow: Periods,
    failures: u64,
    first_failure: Option<String>,
    scratch: Vec<u8>,
}

/// When requests are due: number n at `from` + n × `every`.
struct Arrivals {
    from: Instant,
    every: Duration,
    next: u32,
    timer: OwnedFd,
}

impl Arrivals {
    /// The next request's time, if that has come and lies before `end`.
    fn due(&mut self, now: Instant, end: Instant) -> Option<Instant> {
        let at = self.from + self.every * self.next;
        (at <= now && at < end).then(|| {
            self.next += 1;
            at
        })
    }

    /// Sets the timer going again: one that repeats waits until it has been read.
    fn ticked(&self) {
        // Nothing to read is as good.
        let _ = rustix::io::read(&self.timer, &mut [0_u8; 8]);
    }

    fn are_over(&self, end: Instant) -> bool {
        self.from + self.every * self.next >= end
    }
}

/// Runs one cell, on this thread.
pub(super) fn run(work: &Work) -> Result<Measured> {
    let epoll = epoll::create(epoll::CreateFlags::CLOEXEC).context("make an epoll")?;
    let mut links = Vec::with_capacity(work.clients * work.addresses.len());
    for client in 0..work.clients {
        for step in 0..work.addresses.len() {
            let address = work.addresses[(client + step) % work.addresses.len()];
            links.push(Link::open(work, &epoll, address, links.len())?);
        }
    }
    let template = |operation| Template::of(operation, work.dialect, work.secrets, &work.token);
    let is_write = matches!(work.operation, Operation::Write | Operation::Transaction | Operation::Token);
    let client = |client| Client {
        reads: Choice::new(work, client, false),
        writes: Choice::new(work, client, true),
        numbers: [0; TRANSACTION_KEYS],
        is_write,
        turn: 0,
        state: State::Idle,
    };
    let started = Instant::now();
    let arrivals = match work.pace {
        Pace::Open { rate } => Some(arrivals(&epoll, started, rate)?),
        _ => None,
    };
    let (begin, end) = match work.pace {
        Pace::Once => (started, started + Duration::from_secs(3600)),
        _ => (started + work.warm_up, started + work.warm_up + work.duration),
    };
    let mut generator = Generator {
        work,
        epoll,
        clients: (0..work.clients).map(client).collect(),
        links,
        read: template(work.operation),
        write: template(if work.operation == Operation::Mix { Operation::Write } else { work.operation }),
        steps: if work.operation == Operation::Transaction && work.dialect == Dialect::Vault { TRANSACTION_KEYS } else { 1 },
        sequence: 1,
        idle: Vec::new(),
        arrivals,
        begin,
        end,
        latencies: histogram(),
        slow: Periods::default(),
        failures: 0,
        first_failure: None,
        scratch: vec![0; READ_BYTES],
    };
    generator.all()
}

/// A timer that wakes an open loop whenever a request is due.
fn arrivals(epoll: &OwnedFd, from: Instant, rate: f64) -> Result<Arrivals> {
    let every = Duration::from_secs_f64(1.0 / rate);
    let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK).context("make a timer")?;
    let tick = every.max(TICK_MIN);
    let tick = Timespec { tv_sec: tick.as_secs() as i64, tv_nsec: tick.subsec_nanos().into() };
    timerfd_settime(&timer, TimerfdTimerFlags::empty(), &Itimerspec { it_interval: tick, it_value: tick }).context("set a timer")?;
    epoll::add(epoll, &timer, EventData::new_u64(TIMER), EventFlags::IN).context("watch a timer")?;
    Ok(Arrivals { from, every, next: 0, timer })
}

impl Link {
    fn open(work: &Work, epoll: &OwnedFd, address: SocketAddr, mark: usize) -> Result<Link> {
        let stream = Stream::open(address, &work.access)?;
        stream.set_nonblocking()?;
        epoll::add(epoll, &stream, EventData::new_u64(mark as u64), EventFlags::IN).context("watch a socket")?;
        Ok(Link { stream, address, held: Vec::new(), unsent: Vec::new(), hint: 0 })
    }

    /// Sends what the socket takes at once; keeps the rest.
    fn send(&mut self, epoll: &OwnedFd, mark: usize, request: &[u8]) -> Result<()> {
        let sent = write(&mut self.stream, request)?;
        if sent < request.len() {
            self.unsent.extend_from_slice(&request[sent..]);
            let flags = EventFlags::IN | EventFlags::OUT;
            epoll::modify(epoll, &self.stream, EventData::new_u64(mark as u64), flags).context("watch a socket")?;
        }
        Ok(())
    }

    fn send_rest(&mut self, epoll: &OwnedFd, mark: usize) -> Result<()> {
        let sent = write(&mut self.stream, &self.unsent)?;
        self.unsent.drain(..sent);
        if self.unsent.is_empty() {
            epoll::modify(epoll, &self.stream, EventData::new_u64(mark as u64), EventFlags::IN).context("watch a socket")?;
        }
        Ok(())
    }
}

/// How much of `bytes` a socket takes without waiting.
fn write(stream: &mut Stream, bytes: &[u8]) -> Result<usize> {
    let mut sent = 0;
    while sent < bytes.len() {
        match stream.write(&bytes[sent..]) {
            Ok(0) => bail!("the connection takes nothing"),
            Ok(count) => sent += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error).context("send"),
        }
    }
    Ok(sent)
}

impl Generator<'_> {
    fn all(&mut self) -> Result<Measured> {
        let mut events: Vec<Event> = Vec::with_capacity(EVENTS_MAX);
        let mut before: Option<(ProcessorTime, Duration, Instant)> = None;
        let mut after = None;
        let look = |work: &Work| (processor_time(&work.processes), own_thread_time(), Instant::now());
        let now = Instant::now();
        for client in 0..self.clients.len() {
            match self.arrivals {
                None => self.start(client, now),
                Some(_) => self.idle.push(client),
            }
        }
        loop {
            let now = Instant::now();
            if before.is_none() && now >= self.begin {
                before = Some(look(self.work));
            }
            if after.is_none() && now >= self.end {
                after = Some(look(self.work));
            }
            if self.is_over(now) {
                break;
            }
            let boundary = if now < self.begin { self.begin } else { self.end };
            let wait = boundary.saturating_duration_since(now).clamp(Duration::from_millis(1), WAIT_MAX);
            let wait = Timespec { tv_sec: 0, tv_nsec: wait.subsec_nanos().into() };
            events.clear();
            match epoll::wait(&self.epoll, spare_capacity(&mut events), Some(&wait)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(error).context("wait for sockets"),
            }
            for event in &events {
                let (mark, flags) = (event.data.u64(), event.flags);
                match &self.arrivals {
                    Some(arrivals) if mark == TIMER => arrivals.ticked(),
                    _ => self.ready(mark as usize, flags),
                }
            }
            self.look_at_clock();
        }
        let (before, after) = (before.unwrap_or_else(|| look(self.work)), after.unwrap_or_else(|| look(self.work)));
        let unanswered = self.count_unanswered();
        let really = after.2 - before.2;
        let window = if self.work.pace == Pace::Once { really } else { self.work.duration };
        Ok(Measured {
            latencies: std::mem::replace(&mut self.latencies, histogram()),
            slow: std::mem::take(&mut self.slow),
            window,
            failures: self.failures,
            first_failure: self.first_failure.take(),
            unanswered,
            servers_time: after.0.since(before.0).over(window, really),
            own_time: after.1.saturating_sub(before.1),
        })
    }

    /// Whether nothing is to come any more, or nobody waits for it.
    fn is_over(&self, now: Instant) -> bool {
        let is_waiting = |client: &Client| matches!(client.state, State::Waiting { .. });
        if self.work.pace == Pace::Once {
            return self.clients.iter().all(|client| matches!(client.state, State::Done));
        }
        now >= self.end
            && (now >= self.end + DRAIN_MAX
                || (self.arrivals.as_ref().is_none_or(|arrivals| arrivals.are_over(self.end)) && !self.clients.iter().any(is_waiting)))
    }

    /// Of an open loop: what is still not answered, with the time that this took so far.
    fn count_unanswered(&mut self) -> u64 {
        let now = Instant::now();
        let Some(mut arrivals) = self.arrivals.take() else { return 0 };
        let waiting = self.clients.iter().filter_map(|client| match client.state {
            State::Waiting { since, .. } => Some(since),
            _ => None,
        });
        let mut lost: Vec<Instant> = waiting.collect();
        lost.extend(std::iter::from_fn(|| arrivals.due(now, self.end)));
        lost.retain(|since| *since >= self.begin);
        for since in &lost {
            self.latencies.saturating_record(nanoseconds(now - *since));
        }
        lost.len() as u64
    }

    /// Starts what is due by now, and wakes who has rested.
    fn look_at_clock(&mut self) {
        let now = Instant::now();
        for client in 0..self.clients.len() {
            if matches!(self.clients[client].state, State::Resting { until } if until <= now) {
                self.next(client, now);
            }
        }
        while let Some(&client) = self.idle.last() {
            let Some(due) = self.arrivals.as_mut().and_then(|arrivals| arrivals.due(now, self.end)) else { break };
            self.idle.pop();
            self.start(client, due);
        }
    }

    /// What a client does that has nothing to do.
    fn next(&mut self, client: usize, now: Instant) {
        match &mut self.arrivals {
            Some(arrivals) => match arrivals.due(now, self.end) {
                Some(due) => self.start(client, due),
                None => {
                    self.clients[client].state = State::Idle;
                    self.idle.push(client);
                }
            },
            None if now < self.end => self.start(client, now),
            None => self.clients[client].state = State::Idle,
        }
    }

    /// Begins an operation.
    fn start(&mut self, at: usize, since: Instant) {
        let client = &mut self.clients[at];
        if self.work.operation == Operation::Mix {
            client.is_write = client.reads.random() % 10 < MIX_WRITES;
        }
        let count = if self.work.operation == Operation::Transaction { TRANSACTION_KEYS } else { 1 };
        let choice = if client.is_write { &mut client.writes } else { &mut client.reads };
        if choice.next(&mut client.numbers[..count]).is_none() {
            client.state = State::Done;
            return;
        }
        client.turn = (client.turn + 1) % self.work.addresses.len();
        self.send(at, since, 0);
    }

    fn send(&mut self, at: usize, since: Instant, step: usize) {
        let client = &mut self.clients[at];
        client.state = State::Waiting { since, step };
        let template = if client.is_write { &mut self.write } else { &mut self.read };
        let request = template.fill(&client.numbers[step..], self.sequence);
        self.sequence += 1;
        let mark = at * self.work.addresses.len() + client.turn;
        if let Err(error) = self.links[mark].send(&self.epoll, mark, request) {
            self.failed(mark, &error);
        }
    }

    /// A socket can be read or written.
    fn ready(&mut self, mark: usize, flags: EventFlags) {
        if flags.contains(EventFlags::OUT)
            && !self.links[mark].unsent.is_empty()
            && let Err(error) = self.links[mark].send_rest(&self.epoll, mark)
        {
            return self.failed(mark, &error);
        }
        if flags.intersects(EventFlags::IN | EventFlags::HUP | EventFlags::ERR)
            && let Err(error) = self.receive(mark)
        {
            self.failed(mark, &error);
        }
    }

    /// Reads what is there; when an answer is whole, looks at it and goes on.
    fn receive(&mut self, mark: usize) -> Result<()> {
        let (at, turn) = (mark / self.work.addresses.len(), mark % self.work.addresses.len());
        loop {
            let link = &mut self.links[mark];
            let count = match link.stream.read(&mut self.scratch) {
                Ok(0) => bail!("the server has closed the connection"),
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(error).context("receive"),
            };
            let bytes = if link.held.is_empty() {
                &self.scratch[..count]
            } else {
                link.held.extend_from_slice(&self.scratch[..count]);
                link.held.as_slice()
            };
            let Some(answer) = wire::answer(bytes)? else {
                if link.held.is_empty() {
                    link.held.extend_from_slice(&self.scratch[..count]);
                }
                // What rustls has decrypted already is told by no event.
                continue;
            };
            let client = &mut self.clients[at];
            let State::Waiting { since, step } = client.state else { bail!("an answer that was not asked for") };
            if client.turn != turn || answer.length != bytes.len() {
                bail!("more was answered than was asked for");
            }
            if !answer.is_success() {
                let said = answer.failure();
                link.held.clear();
                self.refused(at, said);
                return Ok(());
            }
            let proof = if client.is_write { &self.write.proof } else { &self.read.proof };
            if !proof.holds(&answer.body, client.numbers[step], &mut link.hint) {
                let number = client.numbers[step];
                link.held.clear();
                self.refused(at, format!("the answer is not that of secret {number}"));
                return Ok(());
            }
            let closes = answer.closes;
            link.held.clear();
            if closes {
                self.reopen(mark)?;
            }
            self.answered(at, since, step);
            return Ok(());
        }
    }

    fn answered(&mut self, at: usize, since: Instant, step: usize) {
        if step + 1 < self.steps {
            return self.send(at, since, step + 1);
        }
        let now = Instant::now();
        let counts = if self.arrivals.is_some() { since } else { now };
        if counts >= self.begin && counts < self.end {
            self.latencies.saturating_record(nanoseconds(now - since));
            self.slow.add_if_over(SLOW_ANSWER, since..now);
        }
        self.next(at, now);
    }

    /// The server said no, or something wrong.
    fn refused(&mut self, at: usize, said: String) {
        let now = Instant::now();
        if now >= self.begin && now < self.end {
            self.failures += 1;
            self.first_failure.get_or_insert(said);
        }
        self.clients[at].state = State::Resting { until: now + FAILURE_PAUSE };
    }

    /// A connection has broken: a new one takes its place.
    fn failed(&mut self, mark: usize, error: &anyhow::Error) {
        let (at, turn) = (mark / self.work.addresses.len(), mark % self.work.addresses.len());
        if matches!(self.clients[at].state, State::Waiting { .. }) && self.clients[at].turn == turn {
            self.refused(at, format!("{error:#}"));
        }
        if self.reopen(mark).is_err() {
            // Asked again after the pause, it fails again, and this is tried again.
            let _ = epoll::delete(&self.epoll, &self.links[mark].stream);
        }
    }

    fn reopen(&mut self, mark: usize) -> Result<()> {
        let anew = Link::open(self.work, &self.epoll, self.links[mark].address, mark)?;
        // Dropped, the old one is watched no more.
        self.links[mark] = anew;
        Ok(())
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
