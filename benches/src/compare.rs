//! `benches compare`: the same work on Conclave and its peers, in turn, in one run on one machine.
//!
//! Always: every cell runs on one cluster after another before the next cell begins, so that a machine whose speed drifts favours nobody;
//! the other clusters stand idle meanwhile, and what that costs is told; what a server has no call for is said, not left out in silence.

pub(crate) mod args;
mod cells;
mod failover;
mod floor;
mod picture;
mod report;
pub(crate) mod restart;
mod scenarios;
mod snapshot;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use tokio::time::sleep;

use crate::load::requests::{Dialect, Operation, Secrets, TRANSACTION_KEYS};
use crate::load::{self, Measured, Pace, Protocol, Work};
use crate::process::Processes;
use crate::servers::{self, Cluster, Maker, NODES, Node, Site, Via};
use crate::wire::Access;
use crate::{conclave, machine};
use args::Compare;
use cells::Cell;
use report::{Figures, Report, Row, Server};
use scenarios::Scenario;

/// How long each of the machine's own limits is measured.
const PROBE_DURATION: Duration = Duration::from_secs(1);
/// How long nobody asks, to see what an idle cluster costs.
const IDLE_DURATION: Duration = Duration::from_secs(2);
/// Clients that write all secrets for the first time.
const FILL_CLIENTS: usize = 128;
/// How often that is begun anew when a server refused some.
const FILL_TRIES: usize = 3;

/// Runs what was asked for.
pub(crate) async fn run(args: &Compare, folder: &Path, processes: &mut Processes) -> Result<()> {
    let begin = Instant::now();
    let programs = programs(args).await?;
    let began = jiff::Timestamp::now().strftime("%Y-%m-%d %H:%M:%S UTC").to_string();
    eprintln!("measuring the machine");
    let mut machine = machine::measure(folder, PROBE_DURATION)?;
    for clients in [1, 64] {
        machine.ceilings.push(crate::ceiling::measure(clients).await?);
    }
    let conclave = programs.iter().find(|(maker, _)| *maker == Maker::Conclave).map(|(_, program)| program.clone());
    let conclave = match conclave {
        Some(program) => program,
        // For the certificates.
        None => conclave::program(args.conclave.as_deref()).await?,
    };
    let certs = servers::certificates(&conclave, folder, NODES).await?;
    let access = if args.tls { Access::tls(&certs.join("ca.pem"))? } else { Access::default() };
    let site = Site { folder, certs: &certs, access, nodes: NODES };
    let mut clusters = Vec::new();
    for (maker, program) in &programs {
        eprintln!("starting {}", maker.name());
        clusters.push(Cluster::start(*maker, program, &site, processes).await?);
    }
    let cells = cells::chosen(args);
    for secrets in cells::secrets(args, &cells) {
        for cluster in &clusters {
            let begin = Instant::now();
            fill(cluster, secrets).await?;
            let (name, took) = (cluster.maker.name(), begin.elapsed().as_secs_f64());
            eprintln!("wrote {} secrets of {} B to {name} in {took:.1} s", secrets.count, secrets.value_bytes);
        }
    }
    let servers = idle(&clusters).await;
    let chosen = args.scenarios();
    let mut snapshots = Vec::new();
    for cluster in &clusters {
        snapshots.push(if chosen.contains(&Scenario::Snapshot) { Some(snapshot::save(cluster, folder).await) } else { None });
    }
    // The first cell is not to pay for what the snapshots left to be done.
    sleep(IDLE_DURATION / 2).await;
    let seconds = args.seconds();
    let mut report = Report {
        format: report::FORMAT,
        began,
        tls: args.tls,
        secrets: args.secrets(),
        seconds,
        rounds: args.rounds,
        machine,
        servers,
        floor: None,
        rows: Vec::new(),
        scenarios: Vec::new(),
    };
    crate::print(&report.head())?;
    let mut audit = false;
    for (number, cell) in (0..).zip(cells) {
        if cell.audit != audit {
            audit = cell.audit;
            for cluster in clusters.iter().filter(|cluster| cluster.maker != Maker::Etcd) {
                cluster.set_audit(audit).await.with_context(|| format!("turn the audit device of {} on or off", cluster.maker.name()))?;
            }
        }
        let concerns_floor = floor::concerns(cell);
        if concerns_floor {
            report.floor = floor::measure(folder, report.floor)?;
        }
        let (row, histograms) = measure(args, cell, number, &clusters, folder, processes).await?;
        if concerns_floor {
            report.floor = floor::measure(folder, report.floor)?;
        }
        crate::print(&(row.line(&report.servers) + &histograms))?;
        report.rows.push(row);
    }
    crate::print(&floor::told(&report))?;
    if let Some(seconds) = args.idle {
        print_memory_after_idling(&clusters, seconds).await?;
    }
    if audit {
        for cluster in clusters.iter().filter(|cluster| cluster.maker != Maker::Etcd) {
            cluster.set_audit(false).await.with_context(|| format!("turn the audit device of {} off", cluster.maker.name()))?;
        }
    }
    if !chosen.is_empty() {
        let secrets = cells::secrets_of(args, cells::VALUE_BYTES);
        for (cluster, saved) in clusters.iter_mut().zip(snapshots) {
            let outcomes = scenarios::run(cluster, &chosen, args.trials(), secrets, saved, processes).await;
            report.scenarios.push(outcomes);
        }
    }
    crate::print(&scenarios::told(&report.servers, &report.scenarios, report.secrets))?;
    if let Some(file) = &args.json {
        let text = serde_json::to_string_pretty(&report).context("a report is JSON")?;
        std::fs::write(file, text + "\n").with_context(|| format!("write {}", file.display()))?;
    }
    if let Some(file) = &args.svg {
        std::fs::write(file, picture::draw(&report)?).with_context(|| format!("write {}", file.display()))?;
    }
    eprintln!("all took {:.0} s", begin.elapsed().as_secs_f64());
    Ok(())
}

async fn print_memory_after_idling(clusters: &[Cluster], seconds: f64) -> Result<()> {
    tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
    for cluster in clusters {
        let (name, nodes) = (cluster.maker.name(), cluster.processes());
        let [peak, now] = [machine::peak_resident_bytes(&nodes), machine::resident_bytes(&nodes)].map(|bytes| (bytes / NODES as u64) >> 20);
        crate::print(&format!("memory     {name}: a node had {peak} MiB at its peak, and has {now} MiB after {seconds} idle seconds\n"))?;
    }
    Ok(())
}

/// Measures the cell with this number on each cluster in turn, in as many rounds as were asked for. Returns its row and the text of its histograms.
async fn measure(
    args: &Compare,
    cell: Cell,
    number: u64,
    clusters: &[Cluster],
    folder: &Path,
    processes: &mut Processes,
) -> Result<(Row, String)> {
    let mut sums: Vec<Option<Measured>> = clusters.iter().map(|_| None).collect();
    let mut histograms = String::new();
    let mut longest_pauses = vec![machine::Pauses::default(); clusters.len()];
    for round in 1..=args.rounds {
        let mut turns: Vec<_> = clusters.iter().enumerate().filter(|(_, cluster)| cell.refusal(cluster.maker).is_none()).collect();
        // What a cluster leaves to be done in the background does not always weigh on the same successor.
        if round % 2 == 0 {
            turns.reverse();
        }
        for (at, cluster) in turns {
            processes.all_run()?;
            let work = work(args, cluster, cell, number << u8::BITS | u64::from(round)).await?;
            let (probed, duration) = (folder.to_owned(), if args.histogram { work.warm_up + work.duration } else { Duration::ZERO });
            let probe = load::on_a_thread("probe", move || machine::Pauses::watch(&probed, duration));
            let (measured, pauses) =
                tokio::try_join!(load::measure(work), probe).with_context(|| format!("{}: {}", cluster.maker.name(), cell.title()))?;
            longest_pauses[at] = std::mem::take(&mut longest_pauses[at]).plus(pauses);
            let sum = sums[at].take().into_iter().fold(measured, Measured::plus);
            if args.histogram && round == args.rounds {
                let resident_bytes = machine::resident_bytes(&cluster.processes()) / NODES as u64;
                histograms += &report::histogram(cluster.maker, &sum.latencies, &longest_pauses[at], resident_bytes);
                histograms += &report::longest_pauses(&sum.slow, &longest_pauses[at]);
            }
            sums[at] = Some(sum);
        }
    }
    Ok((Row { cell, figures: sums.into_iter().map(|sum| sum.map(Figures::from)).collect() }, histograms))
}

/// The programs of those who are asked for; one that is not there is said, and left out unless it was named.
async fn programs(args: &Compare) -> Result<Vec<(Maker, PathBuf)>> {
    let mut found = Vec::new();
    for maker in args.targets() {
        let program = match maker {
            Maker::Conclave => Some(conclave::program(args.conclave.as_deref()).await?),
            Maker::Baseline => args.baseline.as_deref().map(std::path::absolute).transpose().context("resolve --baseline")?,
            Maker::Openbao => servers::program(args.bao.as_deref(), "bao"),
            Maker::Etcd => servers::program(args.etcd.as_deref(), "etcd"),
        };
        match program {
            Some(program) => found.push((maker, program)),
            None if args.target.contains(&maker) => bail!("{} is not on PATH (try: {})", maker.name(), maker.source()),
            None => eprintln!("{} is left out: it is not on PATH (try: {})", maker.name(), maker.source()),
        }
    }
    Ok(found)
}

/// Writes every secret once, through the leader.
pub(crate) async fn fill(cluster: &Cluster, secrets: Secrets) -> Result<()> {
    for _ in 0..FILL_TRIES {
        let measured = once(cluster, Operation::Write, secrets).await?;
        let Some(failure) = measured.first_failure else { return Ok(()) };
        eprintln!("{}: {} writes failed, the first with: {failure}; all are written again", cluster.maker.name(), measured.failures);
    }
    bail!("{} does not take all secrets", cluster.maker.name())
}

/// Does something as often as there are `secrets`, through the leader.
pub(crate) async fn once(cluster: &Cluster, operation: Operation, secrets: Secrets) -> Result<Measured> {
    load::measure(Work {
        protocol: Protocol::Http,
        operation,
        dialect: cluster.maker.dialect(),
        pace: Pace::Once,
        clients: FILL_CLIENTS.min(secrets.count as usize),
        addresses: cluster.addresses(Via::Leader).await?,
        access: cluster.access.clone(),
        token: cluster.token.clone(),
        secrets,
        seed: 0,
        warm_up: Duration::ZERO,
        duration: Duration::ZERO,
        processes: Vec::new(),
    })
    .await
}

async fn work(args: &Compare, cluster: &Cluster, cell: Cell, seed: u64) -> Result<Work> {
    let secrets = cells::secrets_of(args, cell.value_bytes);
    let needed = cell.clients * if cell.operation == Operation::Transaction { TRANSACTION_KEYS } else { 1 };
    if (secrets.count as usize) < needed {
        bail!(
            "{}: {} secrets are too few for clients that share none (at least {needed}: --secrets, fewer --clients)",
            cell.title(),
            secrets.count
        );
    }
    Ok(Work {
        protocol: cell.protocol,
        operation: cell.operation,
        dialect: cluster.maker.dialect(),
        pace: cell.pace(),
        clients: cell.clients,
        addresses: cluster.addresses(cell.via).await?,
        access: cluster.access.clone(),
        token: cluster.token.clone(),
        secrets,
        seed,
        warm_up: args.warm_up(),
        duration: Duration::from_secs_f64(args.seconds()),
        processes: cluster.processes(),
    })
}

/// Looks at all clusters while nobody asks.
async fn idle(clusters: &[Cluster]) -> Vec<Server> {
    // What the last writes left to be done is not idleness.
    sleep(IDLE_DURATION / 2).await;
    let before: Vec<_> = clusters.iter().map(|cluster| machine::processor_time(&cluster.processes())).collect();
    let begin = Instant::now();
    sleep(IDLE_DURATION).await;
    let passed = begin.elapsed().as_secs_f64();
    let server = |(cluster, before): (&Cluster, _)| Server {
        maker: cluster.maker,
        version: cluster.version.clone(),
        idle_processors: machine::processor_time(&cluster.processes()).since(before).seconds() / passed,
        resident_bytes: machine::resident_bytes(&cluster.processes()),
        disk_bytes: cluster.nodes.iter().map(Node::disk_bytes).sum(),
    };
    clusters.iter().zip(before).map(server).collect()
}

impl Cell {
    /// Why a server is not asked this.
    fn refusal(self, maker: Maker) -> Option<&'static str> {
        match maker.dialect() {
            _ if !self.operation.is_known_to(maker.dialect()) => Some("it has no such thing"),
            _ if self.protocol == Protocol::Grpc && maker.dialect() != Dialect::Conclave => Some("it has no such API"),
            Dialect::Etcd if self.audit => Some("it has no audit"),
            _ => None,
        }
    }
}
