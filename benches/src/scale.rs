//! `benches scale`: how Conclave's cost grows with clients, with the size of values, with secrets stored, with leases, with nodes; and a model of it.
//!
//! Always: one thing changes at a time, all else as usual (64 clients at the leader, 256 B, three nodes); the tables are Markdown, for
//! docs/performance.md.
//!
//! The model is the one that the measurements fit: with enough clients, a rate is bound by processor time, so rate = processors / time of
//! all nodes and the load generator for each answer; with one client, a write takes its floor and what threads hand over to one another.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use client::{Client, Method};
use serde_json::json;

use crate::compare::{self, restart};
use crate::load::requests::{Operation, SECRETS_MAX, Secrets};
use crate::load::{self, Measured, Pace, Protocol, Work};
use crate::machine::Percentiles;
use crate::process::Processes;
use crate::report::milliseconds;
use crate::servers::{self, Cluster, Maker, Site, Via};
use crate::wire::Access;
use crate::{conclave, flame, machine};

const CLIENTS: [usize; 6] = [1, 4, 16, 64, 256, 1024];
const VALUE_BYTES: [usize; 6] = [64, 256, 1024, 4096, 16_384, 65_536];
const NODES: [usize; 3] = [1, 3, 5];
const USUAL_CLIENTS: usize = 64;
const USUAL_BYTES: usize = 256;
/// Large values are for the way, not to fill the disk.
const LARGE_FROM: usize = 4096;
const LARGE_COUNT: u32 = 512;
/// Restarts for each number of leases: the median counts.
const RESTARTS: usize = 3;
/// Rotated secrets that are added at the same time.
const WRITERS: u32 = 32;
/// Until a cluster has nothing left to do after writes, and for how long it is watched then.
const SETTLE: Duration = Duration::from_secs(15);
const IDLE: Duration = Duration::from_secs(30);
/// Enough for the last flush and its merge. Longer, and an idle table would begin to collect all of its garbage.
const GROWTH_AFTERMATH: Duration = Duration::from_secs(3);
const WARM_UP: Duration = Duration::from_millis(500);

/// How far it goes.
#[derive(Debug, clap::Args)]
pub(crate) struct Scale {
    /// The most secrets: 1000, 10000, … up to this
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1000..=SECRETS_MAX as i64))]
    secrets: u32,
    /// Leases, each of a token, that a cluster has when it is restarted; the time is told beside that without any. 0: no restart
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(0..=SECRETS_MAX as i64))]
    leases: u32,
    /// Only the restarts with and without leases
    #[arg(long)]
    only_leases: bool,
    /// Only the processor time of a cluster that does nothing: without rotated secrets, and with so many
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    rotations: Option<u32>,
    /// Only the cost of a write with --secrets, relative to that with 1000: two clusters take turns for so many rounds. A million secrets
    /// are written to a snapshot every six minutes, so a shorter run may miss that cost
    #[arg(long, value_name = "ROUNDS", conflicts_with_all = ["rotations", "only_leases"], value_parser = clap::value_parser!(u16).range(1..=1000))]
    growth: Option<u16>,
    /// With --growth: also show what the time of a write is spent on. Needs perf, and the right to sample the whole machine
    #[arg(long, requires = "growth")]
    profile: bool,
    /// How long each cell is measured
    #[arg(long, value_name = "SECONDS", default_value_t = 2.0, value_parser = crate::args::seconds)]
    seconds: f64,
    /// Conclave's program [default: built first, and taken from beside this one]
    #[arg(long, value_name = "FILE")]
    conclave: Option<PathBuf>,
}

/// One row: the thing that changes, and what came of it.
struct Row {
    what: String,
    write: Measured,
    read: Measured,
}

/// Measures all, prints the tables.
pub(crate) async fn run(args: &Scale, folder: &Path, processes: &mut Processes) -> Result<()> {
    let program = conclave::program(args.conclave.as_deref()).await?;
    let largest = NODES.iter().copied().max().unwrap_or(1);
    let certs = servers::certificates(&program, folder, largest).await?;
    if let Some(count) = args.rotations {
        let site = Site { folder, certs: &certs, access: Access::default(), nodes: servers::NODES };
        let cluster = Cluster::start(Maker::Conclave, &program, &site, processes).await?;
        return by_rotations(count, &cluster).await;
    }
    if let Some(rounds) = args.growth {
        let site = Site { folder, certs: &certs, access: Access::default(), nodes: servers::NODES };
        return growth(args, rounds, &program, &site, processes).await;
    }
    if args.leases > 0 {
        let below = folder.join("leases");
        std::fs::create_dir(&below).with_context(|| format!("make {}", below.display()))?;
        let site = Site { folder: &below, certs: &certs, access: Access::default(), nodes: servers::NODES };
        let cluster = Cluster::start(Maker::Conclave, &program, &site, processes).await?;
        by_leases(args.leases, cluster, processes).await?;
        processes.stop().await;
    }
    for nodes in NODES.into_iter().filter(|_| !args.only_leases) {
        let below = folder.join(format!("{nodes}-nodes"));
        std::fs::create_dir(&below).with_context(|| format!("make {}", below.display()))?;
        let site = Site { folder: &below, certs: &certs, access: Access::default(), nodes };
        eprintln!("{nodes} nodes");
        let cluster = Cluster::start(Maker::Conclave, &program, &site, processes).await?;
        let usual = Secrets { count: 1000, value_bytes: USUAL_BYTES };
        compare::fill(&cluster, usual).await?;
        let row = row(args, &cluster, format!("{nodes}"), USUAL_CLIENTS, usual).await?;
        let single = row_of_one(args, &cluster, usual).await?;
        crate::print(&table("nodes", &[row]))?;
        crate::print(&format!("one client's write with {nodes} nodes: p50 {} ms\n", milliseconds(Percentiles::of(&single.latencies).p50)))?;
        if nodes == servers::NODES {
            // Large values last: what they leave to be done would weigh on the rest.
            by_secrets(args, &cluster).await?;
            by_clients(args, &cluster, usual).await?;
            by_size(args, &cluster).await?;
        }
        processes.stop().await;
    }
    Ok(())
}

async fn by_clients(args: &Scale, cluster: &Cluster, secrets: Secrets) -> Result<()> {
    // Each client writes a share of its own.
    let secrets = Secrets { count: secrets.count.max(2048), ..secrets };
    compare::fill(cluster, secrets).await?;
    let mut rows = Vec::new();
    for clients in CLIENTS {
        rows.push(row(args, cluster, clients.to_string(), clients, secrets).await?);
    }
    crate::print(&table("clients", &rows))
}

async fn by_size(args: &Scale, cluster: &Cluster) -> Result<()> {
    let mut rows = Vec::new();
    for value_bytes in VALUE_BYTES {
        let secrets = Secrets { count: if value_bytes >= LARGE_FROM { LARGE_COUNT } else { 1000 }, value_bytes };
        compare::fill(cluster, secrets).await?;
        rows.push(row(args, cluster, format!("{value_bytes} B"), USUAL_CLIENTS, secrets).await?);
    }
    crate::print(&table("size of a value", &rows))
}

async fn by_secrets(args: &Scale, cluster: &Cluster) -> Result<()> {
    let (mut rows, mut count, mut weights) = (Vec::new(), 1000, String::new());
    while count <= args.secrets {
        let secrets = Secrets { count, value_bytes: USUAL_BYTES };
        compare::fill(cluster, secrets).await?;
        rows.push(row(args, cluster, count.to_string(), USUAL_CLIENTS, secrets).await?);
        let nodes = cluster.nodes.len() as f64;
        let memory = machine::resident_bytes(&cluster.processes()) as f64 / nodes / 1_048_576.0;
        let disk = cluster.nodes.iter().map(servers::Node::disk_bytes).sum::<u64>() as f64 / nodes / 1_048_576.0;
        weights.push_str(&format!("| {count} | {memory:.0} | {disk:.0} |\n"));
        count *= 10;
    }
    crate::print(&table("secrets", &rows))?;
    crate::print(&format!("\n| secrets | memory of a node, MiB | disk of a node, MiB |\n|---|---|---|\n{weights}"))
}

/// What a write costs in a cluster with few secrets and in one with many. They take turns, so that a machine whose speed changes favours neither. A
/// cluster is also charged for the merges and snapshots that it does during the other's turn, and right after the last one.
async fn growth(args: &Scale, rounds: u16, program: &Path, site: &Site<'_>, processes: &mut Processes) -> Result<()> {
    let recording = site.folder.join("perf.data");
    let record = async |duration| if args.profile { flame::record_machine(duration, &recording).await } else { Ok(()) };
    // Fails now if perf does not work, and not after all secrets are written.
    record(Duration::ZERO).await?;
    let mut clusters = Vec::new();
    for (name, count) in [("few", 1000), ("many", args.secrets)] {
        let folder = site.folder.join(name);
        std::fs::create_dir(&folder).with_context(|| format!("make {}", folder.display()))?;
        let site = Site { folder: &folder, access: site.access.clone(), ..*site };
        let cluster = Cluster::start(Maker::Conclave, program, &site, processes).await?;
        // The same work in both. Otherwise only the few secrets would reach their limit of versions, and each write there would delete one.
        let one_version = json!({ "max_versions": 1 });
        let config = leader_client(&cluster).await?.request(Method::Post, "secret/config").body(&one_version).send().await;
        config.context("limit the versions of secrets")?;
        let secrets = Secrets { count, value_bytes: USUAL_BYTES };
        eprintln!("writing {count} secrets");
        compare::fill(&cluster, secrets).await?;
        clusters.push((cluster, secrets));
    }
    tokio::time::sleep(SETTLE).await;
    let duration = Duration::from_secs_f64(args.seconds * 2.0) * rounds.into() + GROWTH_AFTERMATH;
    let (costs, ()) = tokio::try_join!(write_in_turns(args, rounds, &clusters), record(duration))?;
    if args.profile {
        let mut columns = Vec::new();
        for ((cluster, _), cost) in clusters.iter().zip(costs) {
            let stacks = flame::read_stacks(&recording, &cluster.processes()).await?;
            columns.push(flame::table_work::shares(&stacks).map(|(kind, share)| (kind, share * cost * 1e6)));
        }
        crate::print(&format!("\n| us of all nodes for each write | 1000 secrets | {} secrets |\n|---|---|---|\n", args.secrets))?;
        for ((kind, few), (_, many)) in columns[0].into_iter().zip(columns[1]) {
            crate::print(&format!("| {kind} | {few:.0} | {many:.0} |\n"))?;
        }
    }
    Ok(())
}

/// Writes to the clusters in turns, and prints a row for each. Returns their processor time for one write, in seconds.
async fn write_in_turns(args: &Scale, rounds: u16, clusters: &[(Cluster, Secrets)]) -> Result<Vec<f64>> {
    let used = |cluster: &Cluster| (machine::processor_time(&cluster.processes()), machine::disk_read_bytes(&cluster.processes()));
    let before: Vec<_> = clusters.iter().map(|(cluster, _)| used(cluster)).collect();
    let mut turns: Vec<Vec<Measured>> = clusters.iter().map(|_| Vec::new()).collect();
    for round in 0..rounds {
        for ((cluster, secrets), turns) in clusters.iter().zip(&mut turns) {
            // Without a warm-up, because its writes would be paid for and not counted.
            let work = work(args, cluster, Operation::Write, USUAL_CLIENTS, *secrets).await?;
            turns.push(measure(Work { seed: round.into(), warm_up: Duration::ZERO, ..work }).await?);
        }
    }
    tokio::time::sleep(GROWTH_AFTERMATH).await;
    crate::print(
        "\n| secrets | writes/s | p99 ms | us each | relative | memory of a node, MiB | read from its disk, MiB |\n|---|---|---|---|---|---|---|\n",
    )?;
    let mut costs = Vec::new();
    for (((cluster, secrets), turns), (time_before, read_before)) in clusters.iter().zip(turns).zip(before) {
        let sum = turns.into_iter().reduce(Measured::plus).context("there is at least one round")?;
        let (time, read) = used(cluster);
        let each = time.since(time_before).seconds() / sum.latencies.len().max(1) as f64;
        costs.push(each);
        let (relative, p99) = (each / costs[0], milliseconds(Percentiles::of(&sum.latencies).p99));
        let [memory, read] = [machine::resident_bytes(&cluster.processes()), read.saturating_sub(read_before)]
            .map(|bytes| (bytes / cluster.nodes.len() as u64) >> 20);
        crate::print(&format!(
            "| {} | {:.0} | {p99} | {:.0} | {relative:.2} | {memory} | {read} |\n",
            secrets.count,
            sum.rate(),
            each * 1e6
        ))?;
    }
    Ok(costs)
}

/// How long a cluster takes from its start to the first read, with no leases and with many: they are kept in the order of their ends, so that
/// nobody has to go through them.
async fn by_leases(leases: u32, mut cluster: Cluster, processes: &mut Processes) -> Result<()> {
    let secrets = Secrets { count: 1000, value_bytes: USUAL_BYTES };
    compare::fill(&cluster, secrets).await?;
    let mut rows = String::new();
    for count in [0, leases] {
        if count > 0 {
            eprintln!("{count} leases");
            let made = compare::once(&cluster, Operation::Token, Secrets { count, ..secrets }).await?;
            eprintln!("made in {:.0} s; {} failed", made.window.as_secs_f64(), made.failures);
        }
        let mut seconds = Vec::new();
        for _ in 0..RESTARTS {
            seconds.push(restart::run(&mut cluster, secrets, processes).await?.seconds);
        }
        seconds.sort_by(f64::total_cmp);
        let memory = machine::resident_bytes(&cluster.processes()) as f64 / cluster.nodes.len() as f64 / 1_048_576.0;
        rows.push_str(&format!("| {count} | {:.2} | {memory:.0} |\n", seconds[seconds.len() / 2]));
    }
    crate::print(&format!(
        "\n| leases | restart of all nodes to the first read, s | memory of a node after it, MiB |\n|---|---|---|\n{rows}"
    ))
}

async fn leader_client(cluster: &Cluster) -> Result<Client> {
    let address = cluster.addresses(Via::Leader).await?.first().context("a cluster has a leader")?.to_string();
    let builder = Client::builder().addresses([format!("http://{address}")]).token(cluster.token.clone().into());
    builder.build().context("make a client")
}

/// What rotated secrets cost while none of them is due.
async fn by_rotations(rotations: u32, cluster: &Cluster) -> Result<()> {
    let client = leader_client(cluster).await?;
    let write = async |path: &str, body: serde_json::Value| {
        client.request(Method::Post, path).body(&body).send().await.map(drop).with_context(|| format!("write {path}"))
    };
    write("sys/mounts/rotation", json!({ "type": "rotation" })).await?;
    // A person creates these secrets, so that no provider is called.
    write("rotation/providers/google", json!({ "type": "google-console" })).await?;
    let add = async |number: u32| {
        write(&format!("secret/data/rotated/{number}"), json!({ "data": { "client_secret": "first" } })).await?;
        let secret = json!({
            "provider": "google",
            "target": format!("secret/rotated/{number}"),
            "oauth_client": number.to_string(),
            "rotation_period": "8760h",
        });
        write(&format!("rotation/secrets/{number}"), secret).await
    };
    let mut rows = String::new();
    let mut made = 0;
    for count in [0, rotations] {
        while made < count {
            let end = count.min(made + WRITERS);
            futures::future::try_join_all((made..end).map(&add)).await?;
            made = end;
        }
        eprintln!("{count} rotated secrets");
        tokio::time::sleep(SETTLE).await;
        let before = machine::processor_time(&cluster.processes());
        tokio::time::sleep(IDLE).await;
        let idle = machine::processor_time(&cluster.processes()).since(before).seconds() / IDLE.as_secs_f64();
        let memory = machine::resident_bytes(&cluster.processes()) as f64 / cluster.nodes.len() as f64 / 1_048_576.0;
        rows.push_str(&format!("| {count} | {:.1} | {memory:.0} |\n", idle * 1000.0));
    }
    crate::print(&format!("\n| rotated secrets | processor time of all nodes, ms/s | memory of a node, MiB |\n|---|---|---|\n{rows}"))
}

async fn row(args: &Scale, cluster: &Cluster, what: String, clients: usize, secrets: Secrets) -> Result<Row> {
    eprintln!("{what}");
    let write = cell(args, cluster, Operation::Write, clients, secrets).await?;
    let read = cell(args, cluster, Operation::Read, clients, secrets).await?;
    Ok(Row { what, write, read })
}

async fn row_of_one(args: &Scale, cluster: &Cluster, secrets: Secrets) -> Result<Measured> {
    cell(args, cluster, Operation::Write, 1, secrets).await
}

async fn cell(args: &Scale, cluster: &Cluster, operation: Operation, clients: usize, secrets: Secrets) -> Result<Measured> {
    measure(work(args, cluster, operation, clients, secrets).await?).await
}

async fn work(args: &Scale, cluster: &Cluster, operation: Operation, clients: usize, secrets: Secrets) -> Result<Work> {
    Ok(Work {
        protocol: Protocol::Http,
        operation,
        dialect: cluster.maker.dialect(),
        pace: Pace::Closed,
        clients,
        addresses: cluster.addresses(Via::Leader).await?,
        access: cluster.access.clone(),
        token: cluster.token.clone(),
        secrets,
        seed: 0,
        warm_up: WARM_UP,
        duration: Duration::from_secs_f64(args.seconds),
        processes: cluster.processes(),
    })
}

async fn measure(work: Work) -> Result<Measured> {
    let measured = load::measure(work).await?;
    if let Some(failure) = &measured.first_failure {
        eprintln!("{} requests failed, the first with: {failure}", measured.failures);
    }
    Ok(measured)
}

/// A table in Markdown.
fn table(what: &str, rows: &[Row]) -> String {
    let mut text = format!(
        "\n| {what} | writes/s | p50, p99 ms | us each | by the model /s | reads/s | p50, p99 ms | us each | by the model /s |\n\
         |---|---|---|---|---|---|---|---|---|\n"
    );
    let processors = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    let figures = |measured: &Measured| {
        let latency = Percentiles::of(&measured.latencies);
        let answers = measured.latencies.len().max(1) as f64;
        let (servers, own) = (measured.servers_time.seconds() / answers, measured.own_time.as_secs_f64() / answers);
        format!(
            "{:.0} | {}, {} | {:.0} + {:.0} | {:.0}",
            measured.rate(),
            milliseconds(latency.p50),
            milliseconds(latency.p99),
            servers * 1e6,
            own * 1e6,
            processors / (servers + own)
        )
    };
    for row in rows {
        text.push_str(&format!("| {} | {} | {} |\n", row.what, figures(&row.write), figures(&row.read)));
    }
    text
}
