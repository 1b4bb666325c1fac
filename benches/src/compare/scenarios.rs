//! What is not a rate: memory and disk, failover, restart, snapshot. One cluster after another; the last things that are done to them.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};
use serde::Serialize;

use super::failover;
use super::report::Server;
use super::restart::{self, Restarted};
use super::snapshot::{self, Saved, Snapshot};
use crate::load::requests::Secrets;
use crate::process::Processes;
use crate::report::{milliseconds, ratio};
use crate::servers::{Cluster, Maker, NODES};

const WRITES: &str = "writing to a String cannot fail";
const MEBIBYTE: f64 = 1_048_576.0;

/// Which of them are run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Scenario {
    /// Snapshot and restore
    Snapshot,
    /// Cold start of all nodes
    Restart,
    /// `kill -9` of the leader
    Failover,
}

/// One server's.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Outcomes {
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) restart: Option<Restarted>,
    /// Seconds without a write, of each trial.
    pub(crate) failover_seconds: Vec<f64>,
    /// What went wrong, if something did.
    pub(crate) failures: Vec<String>,
}

/// Runs those that are asked for on one cluster. One that fails is told, and the others go on.
///
/// `saved` is there if a snapshot is asked for.
pub(super) async fn run(
    cluster: &mut Cluster,
    chosen: &[Scenario],
    trials: usize,
    secrets: Secrets,
    mut saved: Option<Result<Saved>>,
    processes: &mut Processes,
) -> Outcomes {
    let mut outcomes = Outcomes::default();
    let name = cluster.maker.name();
    for scenario in chosen {
        eprintln!("{name}: {scenario:?}");
        let done: Result<()> = match scenario {
            Scenario::Snapshot => match saved.take() {
                Some(Ok(saved)) => snapshot::restore(cluster, saved, trials, processes).await.map(|done| outcomes.snapshot = Some(done)),
                Some(Err(error)) => Err(error),
                None => Ok(()),
            },
            Scenario::Restart => restart::run(cluster, secrets, processes).await.map(|done| outcomes.restart = Some(done)),
            Scenario::Failover => failover::run(cluster, trials, secrets, processes).await.map(|done| outcomes.failover_seconds = done),
        };
        if let Err(error) = done.with_context(|| format!("{scenario:?}")) {
            outcomes.failures.push(format!("{error:#}"));
        }
    }
    outcomes
}

/// One figure of all servers, of which less is better.
pub(super) struct Row {
    pub(super) what: &'static str,
    /// As it is shown, and as it is compared; nothing where it is not known.
    pub(super) cells: Vec<Option<(String, f64)>>,
}

/// All that is known.
pub(super) fn rows(servers: &[Server], outcomes: &[Outcomes]) -> Vec<Row> {
    let mebibytes = |bytes: u64| {
        let each = bytes as f64 / NODES as f64 / MEBIBYTE;
        Some((format!("{each:.0} MiB"), each))
    };
    let snapshot = |shown: fn(&Snapshot) -> (String, f64)| outcomes.iter().map(|of| of.snapshot.as_ref().map(shown)).collect::<Vec<_>>();
    let restart = |shown: fn(&Restarted) -> (String, f64)| outcomes.iter().map(|of| of.restart.as_ref().map(shown)).collect::<Vec<_>>();
    let time = |seconds: f64| (format!("{} ms", milliseconds(seconds)), seconds);
    let gaps = |of: &Outcomes| {
        let mut sorted = of.failover_seconds.clone();
        sorted.sort_by(f64::total_cmp);
        let (middle, last) = (*sorted.get(sorted.len() / 2)?, *sorted.last()?);
        let shown = if sorted.len() == 1 { format!("{middle:.2} s") } else { format!("{middle:.2} s, max {last:.2}") };
        Some((shown, middle))
    };
    let memory = servers.iter().map(|server| mebibytes(server.resident_bytes)).collect();
    let disk = servers.iter().map(|server| mebibytes(server.disk_bytes)).collect();
    let rows = vec![
        Row { what: "resident memory of a node, just written", cells: memory },
        Row { what: "disk of a node, just written", cells: disk },
        Row { what: "snapshot: size", cells: snapshot(|it| (format!("{:.1} MiB", it.bytes as f64 / MEBIBYTE), it.bytes as f64)) },
        Row { what: "snapshot: save", cells: outcomes.iter().map(|of| of.snapshot.as_ref().map(|it| time(it.save_seconds))).collect() },
        Row {
            what: "snapshot: restore until the cluster serves",
            cells: outcomes.iter().map(|of| of.snapshot.as_ref().map(|it| time(it.restore_seconds))).collect(),
        },
        Row {
            what: "snapshot: the slowest of these restores",
            cells: outcomes.iter().map(|of| of.snapshot.as_ref().map(|it| time(it.slowest_restore_seconds))).collect(),
        },
        Row {
            what: "restart of all nodes until the first read",
            cells: outcomes.iter().map(|of| of.restart.as_ref().map(|it| time(it.seconds))).collect(),
        },
        Row { what: "restart of all nodes: share entries", cells: restart(|it| (it.share_entries.to_string(), it.share_entries as f64)) },
        Row { what: "kill -9 of the leader: no write for", cells: outcomes.iter().map(gaps).collect() },
    ];
    rows.into_iter().filter(|row| row.cells.iter().any(Option::is_some)).collect()
}

/// The second table.
pub(super) fn told(servers: &[Server], outcomes: &[Outcomes], secrets: u32) -> String {
    let mut text = format!("\n{:<46}", format!("with {secrets} secrets of 256 B"));
    for server in servers {
        write!(text, "| {:>18} ", server.maker.name()).expect(WRITES);
    }
    for server in servers.iter().skip(1) {
        write!(text, "| {:>11} ", format!("to {}", server.maker.name())).expect(WRITES);
    }
    let line = "-".repeat(text.trim_start().chars().count());
    writeln!(text, "\n{line}").expect(WRITES);
    for row in rows(servers, outcomes) {
        write!(text, "{:<46}", row.what).expect(WRITES);
        for cell in &row.cells {
            write!(text, "| {:>18} ", cell.as_ref().map_or("-", |(shown, _)| shown.as_str())).expect(WRITES);
        }
        let ours = row.cells.first().and_then(Option::as_ref).map(|(_, figure)| *figure);
        for theirs in row.cells.iter().skip(1) {
            let compared = match (ours, theirs) {
                (Some(ours), Some((_, theirs))) => ratio(*theirs, ours),
                _ => "-".to_owned(),
            };
            write!(text, "| {compared:>11} ").expect(WRITES);
        }
        text.truncate(text.trim_end().len());
        text.push('\n');
    }
    for (server, outcomes) in servers.iter().zip(outcomes) {
        for failure in &outcomes.failures {
            writeln!(text, "{}: {failure}", server.maker.name()).expect(WRITES);
        }
        if let Some(seconds) = outcomes.snapshot.as_ref().and_then(|snapshot| snapshot.one_folder_seconds) {
            writeln!(text, "etcdctl alone restores the folder of one stopped node in {} ms", milliseconds(seconds)).expect(WRITES);
        }
        if server.maker == Maker::Etcd && outcomes.restart.is_some() {
            writeln!(text, "etcd keeps its data in clear: nobody enters a share").expect(WRITES);
        }
    }
    text
}
