//! What is printed, and the same as JSON.
//!
//! Always: a figure that is not known is shown as `-`, and a cell with failures says so below its row. Ratios are ours to theirs: above 1
//! is better.

use std::fmt::Write as _;

use hdrhistogram::Histogram;
use serde::Serialize;

use super::cells::Cell;
use super::scenarios::Outcomes;
use crate::load::Measured;
use crate::load::SLOW_ANSWER;
use crate::machine::{Floor, Machine, Pauses, Percentiles};
use crate::periods::Periods;
use crate::report::{milliseconds, ratio};
use crate::servers::Maker;

/// The form of the JSON file.
pub(super) const FORMAT: u32 = 2;

const WRITES: &str = "writing to a String cannot fail";

/// All of a run.
#[derive(Serialize)]
pub(super) struct Report {
    pub(super) format: u32,
    /// UTC.
    pub(super) began: String,
    /// Whether clients spoke TLS.
    pub(super) tls: bool,
    pub(super) secrets: u32,
    pub(super) seconds: f64,
    /// How often each cell was measured for so long.
    pub(super) rounds: u8,
    pub(super) machine: Machine,
    pub(super) servers: Vec<Server>,
    /// Measured around the single client's writes.
    pub(super) floor: Option<Floor>,
    pub(super) rows: Vec<Row>,
    /// In the order of the servers; empty when none was asked for.
    pub(super) scenarios: Vec<Outcomes>,
}

/// One server, and what it costs to keep.
#[derive(Serialize)]
pub(super) struct Server {
    pub(super) maker: Maker,
    pub(super) version: String,
    /// Processor time for each second in which nobody asks, all nodes together.
    pub(super) idle_processors: f64,
    /// All nodes together, with the secrets written.
    pub(super) resident_bytes: u64,
    /// All nodes together, with the secrets written.
    pub(super) disk_bytes: u64,
}

/// The same work on each server, in the order of [`Report::servers`]; nothing where a server has no such thing.
#[derive(Serialize)]
pub(super) struct Row {
    pub(super) cell: Cell,
    pub(super) figures: Vec<Option<Figures>>,
}

/// One server's figures.
#[derive(Serialize)]
pub(super) struct Figures {
    /// Answers a second.
    pub(super) rate: f64,
    pub(super) latency_seconds: Percentiles,
    pub(super) failures: u64,
    pub(super) first_failure: Option<String>,
    /// Of an open loop: requests that were not answered until long after the end.
    pub(super) unanswered: u64,
    /// Processor time of all nodes for each answer.
    pub(super) servers_seconds: f64,
    /// Processor time of the load generator for each answer.
    pub(super) generator_seconds: f64,
    /// How many processors nodes and generator kept busy together.
    pub(super) processors_busy: f64,
}

impl From<Measured> for Figures {
    fn from(measured: Measured) -> Figures {
        let answers = measured.latencies.len().max(1) as f64;
        let (servers, own) = (measured.servers_time.seconds(), measured.own_time.as_secs_f64());
        Figures {
            rate: measured.rate(),
            latency_seconds: Percentiles::of(&measured.latencies),
            failures: measured.failures,
            first_failure: measured.first_failure,
            unanswered: measured.unanswered,
            servers_seconds: servers / answers,
            generator_seconds: own / answers,
            processors_busy: (servers + own) / measured.window.as_secs_f64(),
        }
    }
}

impl Report {
    /// The machine, the servers and the table's head.
    pub(super) fn head(&self) -> String {
        let mut text = format!("{}\n{}", self.began, crate::report::machine(&self.machine));
        for server in &self.servers {
            let (idle, memory) = (server.idle_processors * 100.0, server.resident_bytes as f64 / 1_048_576.0);
            let (name, version) = (server.maker.name(), &server.version);
            writeln!(text, "server     {name} ({version}), three nodes: idle {idle:.1} % of a processor, {memory:.0} MiB").expect(WRITES);
        }
        let access = if self.tls { "TLS" } else { "plain TCP" };
        writeln!(
            text,
            "work       {} secrets of 256 B unless said otherwise; clients by HTTP/1.1 over {access}; mutual TLS between nodes",
            self.secrets
        )
        .expect(WRITES);
        let (rounds, seconds) = (self.rounds, self.seconds);
        writeln!(text, "           each cell {rounds} x {seconds} s on one cluster after another, while the others stand idle")
            .expect(WRITES);
        writeln!(
            text,
            "columns    answers/s; latency in ms; us of processor time for each answer: nodes + load generator; processors kept busy"
        )
        .expect(WRITES);
        let (mut names, mut columns) = (format!("\n{:<42} ", ""), format!("{:<10} {:<8} {:>7} {:<14} ", "what", "via", "clients", ""));
        for server in &self.servers {
            write!(names, "| {:<43} ", server.maker.name()).expect(WRITES);
            write!(columns, "| {:>7} {:>7} {:>7} {:>13} {:>5} ", "rate/s", "p50", "p99", "us each", "busy").expect(WRITES);
        }
        for server in self.servers.iter().skip(1) {
            write!(names, "| to {:<8} ", server.maker.name()).expect(WRITES);
            write!(columns, "| {:>5} {:>5} ", "rate", "p99").expect(WRITES);
        }
        let line = "-".repeat(columns.chars().count());
        text + &format!("{names}\n{columns}\n{line}\n")
    }
}

impl Row {
    /// One line; and one below for each server that failed.
    pub(super) fn line(&self, servers: &[Server]) -> String {
        let cell = self.cell;
        let mut text = format!("{:<10} {:<8} {:>7} {:<14} ", cell.operation.name(), cell.via.name(), cell.clients, cell.remarks());
        for figures in &self.figures {
            let Some(figures) = figures else {
                write!(text, "| {:>43} ", "no such thing").expect(WRITES);
                continue;
            };
            let (p50, p99) = (milliseconds(figures.latency_seconds.p50), milliseconds(figures.latency_seconds.p99));
            let each = format!("{:.0} + {:.1}", figures.servers_seconds * 1e6, figures.generator_seconds * 1e6);
            write!(text, "| {:>7.0} {p50:>7} {p99:>7} {each:>13} {:>5.2} ", figures.rate, figures.processors_busy).expect(WRITES);
        }
        if let Some((ours, theirs)) = self.figures.split_first() {
            for theirs in theirs {
                let (rate, p99) = match (ours, theirs) {
                    (Some(ours), Some(theirs)) => {
                        (ratio(ours.rate, theirs.rate), ratio(theirs.latency_seconds.p99, ours.latency_seconds.p99))
                    }
                    _ => ("-".to_owned(), "-".to_owned()),
                };
                write!(text, "| {rate:>5} {p99:>5} ").expect(WRITES);
            }
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
        for (figures, server) in self.figures.iter().zip(servers) {
            let Some(figures) = figures else { continue };
            let name = server.maker.name();
            if figures.failures > 0 {
                let first = figures.first_failure.as_deref().unwrap_or_default();
                writeln!(text, "           {name}: {} requests failed, the first with: {first}", figures.failures).expect(WRITES);
            }
            if figures.unanswered > 0 {
                writeln!(text, "           {name}: {} requests were not answered in time: it cannot keep up", figures.unanswered)
                    .expect(WRITES);
            }
        }
        text
    }
}

/// How many of a server's answers took how long. `latencies` are in nanoseconds; `pauses` are the machine's meanwhile; `resident_bytes` is a
/// node's memory afterwards.
pub(super) fn histogram(maker: Maker, latencies: &Histogram<u64>, pauses: &Pauses, resident_bytes: u64) -> String {
    const LIMITS_MS: [u64; 11] = [1, 2, 5, 10, 15, 20, 30, 50, 100, 1_000, 60_000];
    let (name, longest, total) = (maker.name(), milliseconds(latencies.max() as f64 / 1e9), latencies.len());
    let (sync, steal, mebibytes) = (milliseconds(pauses.sync.as_secs_f64()), pauses.steal.as_millis(), resident_bytes >> 20);
    let mut text = format!("           {name}: {total} answers, the slowest in {longest} ms; a node then has {mebibytes} MiB\n");
    writeln!(text, "           the disk's slowest sync: {sync} ms; the host took a processor away for up to {steal} ms").expect(WRITES);
    let mut counted = 0;
    for limit in LIMITS_MS {
        let up_to = latencies.count_between(0, limit * 1_000_000);
        if up_to > counted {
            let share = 100.0 * up_to as f64 / total as f64;
            writeln!(text, "           up to {limit:>5} ms {:>10} {share:>9.3} %", up_to - counted).expect(WRITES);
        }
        counted = up_to;
    }
    text
}

/// The longest periods with `slow` answers, and what the machine did during each.
pub(super) fn longest_pauses(slow: &Periods, machine: &Pauses) -> String {
    const SHOWN_MAX: usize = 20;
    let mut pauses: Vec<_> = slow.overlaps(&machine.stalls).zip(slow.overlaps(&machine.page_reports)).collect();
    pauses.sort_unstable();
    let mut text = format!("           pauses over {SLOW_ANSWER:?}: {}\n", pauses.len());
    for ((length, stalled), (_, reported)) in pauses.iter().rev().take(SHOWN_MAX) {
        let report = if reported.is_zero() { "" } else { ", during a free page report" };
        writeln!(text, "           {:>5} ms, with disk or processor stalled for {} ms{report}", length.as_millis(), stalled.as_millis())
            .expect(WRITES);
    }
    let reported = machine.page_reports.total();
    if !reported.is_zero() {
        writeln!(text, "           probes with a free page report: {} ms in all", reported.as_millis()).expect(WRITES);
    }
    text
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::load::Protocol;
    use crate::load::requests::Operation;
    use crate::servers::Via;

    fn figures(rate: f64, p99: f64, failures: u64) -> Option<Figures> {
        Some(Figures {
            rate,
            latency_seconds: Percentiles { p50: p99 / 2.0, p90: p99, p99, max: p99 },
            failures,
            first_failure: (failures > 0).then(|| "503 sealed".to_owned()),
            unanswered: 0,
            servers_seconds: 25e-6,
            generator_seconds: 10e-6,
            processors_busy: 1.5,
        })
    }

    fn server(maker: Maker) -> Server {
        Server { maker, version: "v1".to_owned(), idle_processors: 0.01, resident_bytes: 1 << 20, disk_bytes: 1 << 20 }
    }

    #[test]
    fn a_histogram_shows_the_ranges_that_have_answers() {
        let mut latencies = crate::load::histogram();
        [500_000, 700_000, 900_000, 40_000_000].into_iter().for_each(|nanoseconds| latencies.saturating_record(nanoseconds));
        let pauses = Pauses { sync: Duration::from_millis(30), steal: Duration::from_millis(20), ..Pauses::default() };
        let text = histogram(Maker::Conclave, &latencies, &pauses, 3 << 20);
        let lines: Vec<String> = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(lines[0], "Conclave: 4 answers, the slowest in 40.0 ms; a node then has 3 MiB");
        assert_eq!(lines[1], "the disk's slowest sync: 30.0 ms; the host took a processor away for up to 20 ms");
        assert_eq!(lines[2..], ["up to 1 ms 3 75.000 %", "up to 50 ms 1 100.000 %"]);
    }

    #[test]
    fn slow_answers_at_the_same_time_are_one_pause() {
        let start = std::time::Instant::now();
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let (mut slow, mut machine) = (Periods::default(), Pauses::default());
        for (from, to) in [(10, 90), (0, 100), (200, 250), (300, 360)] {
            slow.add_if_over(SLOW_ANSWER, at(from)..at(to));
        }
        machine.page_reports.add_if_over(Duration::ZERO, at(20)..at(230));
        machine.stalls.add_if_over(Duration::ZERO, at(30)..at(220));
        let text = longest_pauses(&slow, &machine);
        let wanted = [
            "pauses over 50ms: 2",
            "100 ms, with disk or processor stalled for 70 ms, during a free page report",
            "60 ms, with disk or processor stalled for 0 ms",
            "probes with a free page report: 210 ms in all",
        ];
        assert_eq!(text.lines().map(str::trim).collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn a_row_shows_all_and_how_they_compare() {
        let cell = Cell {
            operation: Operation::Write,
            via: Via::All,
            clients: 8,
            value_bytes: 16384,
            audit: true,
            protocol: Protocol::Http,
            rate: Some(500),
        };
        let servers = [server(Maker::Conclave), server(Maker::Openbao), server(Maker::Etcd)];
        let row = Row { cell, figures: vec![figures(1000.0, 0.002, 0), figures(100.0, 0.03, 2), None] };
        let line = row.line(&servers);
        assert!(line.contains("16 KiB, audit, 500/s due") && line.contains("|  10.0  15.0 |     -     -\n"), "{line}");
        assert!(line.contains("no such thing") && line.ends_with("OpenBao: 2 requests failed, the first with: 503 sealed\n"), "{line}");
    }
}
