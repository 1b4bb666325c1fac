//! `benches flame`: where the nodes' processor time goes while they do one kind of work, as a flame graph.
//!
//! Always: samples are taken of the nodes' processes only, by `perf`, after a warm-up; what is kernel is told by its colour.

mod parts;
mod picture;
mod stacks;
pub(crate) mod table_work;

use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::process::Command;
use tokio::time::sleep;

use crate::load::requests::{Operation, Secrets, VALUE_BYTES_MIN};
use crate::load::{self, Pace, Protocol, Work};
use crate::process::Processes;
use crate::servers::{self, Cluster, Maker, NODES, Site, Via};
use crate::wire::Access;
use crate::{compare, conclave};

/// Samples a second of each processor.
const FREQUENCY: &str = "499";
/// How much of a stack is kept of each sample: deep enough for most futures.
const STACK_BYTES: &str = "dwarf,16384";
/// The load runs so much longer than it is looked at.
const MARGIN: Duration = Duration::from_secs(1);

/// What is done, and how long it is looked at.
#[derive(Debug, clap::Args)]
pub(crate) struct Flame {
    /// What is asked
    #[arg(long, value_enum, default_value_t = Operation::Write)]
    operation: Operation,
    /// Which nodes are asked
    #[arg(long, value_enum, default_value_t = Via::Leader)]
    via: Via,
    /// Clients at once
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    clients: u16,
    /// Size of a secret's one value
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u32).range(VALUE_BYTES_MIN as i64..=262_144))]
    value_bytes: u32,
    /// How many secrets there are
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    secrets: u32,
    /// How long it is looked at
    #[arg(long, value_name = "SECONDS", default_value_t = 4.0, value_parser = crate::args::seconds)]
    seconds: f64,
    /// By Conclave's gRPC API: writes and reads only
    #[arg(long)]
    grpc: bool,
    /// Only the node that leads
    #[arg(long)]
    leader_only: bool,
    /// Where the picture goes
    #[arg(long, value_name = "FILE", default_value = "flame.svg")]
    svg: std::path::PathBuf,
    /// The folded stacks too, for other programs
    #[arg(long, value_name = "FILE")]
    folded: Option<std::path::PathBuf>,
    /// Conclave's program [default: built first, and taken from beside this one]
    #[arg(long, value_name = "FILE")]
    conclave: Option<std::path::PathBuf>,
}

/// Starts three nodes, has them work, looks, draws.
pub(crate) async fn run(args: &Flame, folder: &Path, processes: &mut Processes) -> Result<()> {
    ensure!(!args.grpc || matches!(args.operation, Operation::Write | Operation::Read), "--grpc needs --operation write or read");
    let program = conclave::program(args.conclave.as_deref()).await?;
    let certs = servers::certificates(&program, folder, NODES).await?;
    let site = Site { folder, certs: &certs, access: Access::default(), nodes: NODES };
    eprintln!("starting Conclave");
    let cluster = Cluster::start(Maker::Conclave, &program, &site, processes).await?;
    let secrets = Secrets { count: args.secrets, value_bytes: args.value_bytes as usize };
    compare::fill(&cluster, secrets).await?;
    let (warm_up, looked_at) = (Duration::from_secs(1), Duration::from_secs_f64(args.seconds));
    let work = Work {
        protocol: if args.grpc { Protocol::Grpc } else { Protocol::Http },
        operation: args.operation,
        dialect: cluster.maker.dialect(),
        pace: Pace::Closed,
        clients: args.clients.into(),
        addresses: cluster.addresses(args.via).await?,
        access: cluster.access.clone(),
        token: cluster.token.clone(),
        secrets,
        seed: 0,
        warm_up,
        duration: looked_at + MARGIN,
        processes: cluster.processes(),
    };
    let watched = if args.leader_only { vec![cluster.nodes[cluster.leader().await?].id] } else { cluster.processes() };
    eprintln!("{} clients: {} via {}", args.clients, args.operation.name(), args.via.name());
    let recording = folder.join("perf.data");
    let (measured, recorded) = tokio::join!(load::measure(work), async {
        sleep(warm_up).await;
        record(&["--freq", FREQUENCY, "--pid", &listed(&watched)], looked_at, &recording).await
    });
    recorded?;
    let measured = measured?;
    if let Some(failure) = &measured.first_failure {
        bail!("{} requests failed, the first with: {failure}", measured.failures);
    }
    eprintln!("reading the stacks");
    let stacks = read_stacks(&recording, &watched).await?;
    if let Some(file) = &args.folded {
        let text: String = stacks.iter().map(|(stack, count)| format!("{} {count}\n", stack.join(";"))).collect();
        std::fs::write(file, text).with_context(|| format!("write {}", file.display()))?;
    }
    let nodes = if args.leader_only { "the leader" } else { "all nodes" };
    let answers = measured.latencies.len().max(1) as f64;
    let cost = parts::Cost { nodes: measured.servers_time.seconds() / answers, generator: measured.own_time.as_secs_f64() / answers };
    let each = cost.nodes * 1e6;
    let title = format!(
        "{}, {} B, {} clients via {}: processor time of {nodes} ({:.0} answers/s, {each:.0} us each on all nodes)",
        args.operation.name(),
        args.value_bytes,
        args.clients,
        args.via.name(),
        measured.rate()
    );
    let root = stacks::Frame::tree(&stacks);
    crate::print(&format!("{title}\n{}", stacks::told(&stacks)))?;
    if !args.leader_only {
        let processors = std::thread::available_parallelism().context("count the processors")?;
        crate::print(&parts::report(&stacks, cost, processors.get()))?;
    }
    std::fs::write(&args.svg, picture::draw(&title, &root)).with_context(|| format!("write {}", args.svg.display()))
}

fn listed(processes: &[u32]) -> String {
    processes.iter().map(u32::to_string).collect::<Vec<_>>().join(",")
}

/// Samples the whole machine for so long, rarely enough not to change what is measured. Sampling only some processes would add to each of their thread switches.
pub(crate) async fn record_machine(duration: Duration, into: &Path) -> Result<()> {
    record(&["--freq", "19", "--all-cpus"], duration, into).await
}

/// Takes samples for so long. `options` tell `perf record` of what, and how often.
async fn record(options: &[&str], duration: Duration, into: &Path) -> Result<()> {
    let mut perf = Command::new("perf");
    perf.args(["record", "--quiet", "--event", "cpu-clock", "--call-graph", STACK_BYTES, "--output"]);
    perf.arg(into).args(options).args(["--", "sleep", &duration.as_secs_f64().to_string()]);
    let output = perf.kill_on_drop(true).output().await.context("perf does not start (Debian: apt-get install linux-perf)")?;
    if !output.status.success() {
        bail!("perf record: {} {}", output.status, String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}

/// The samples of these processes in a recording.
pub(crate) async fn read_stacks(recording: &Path, processes: &[u32]) -> Result<stacks::Stacks> {
    let mut perf = Command::new("perf");
    perf.args(["script", "--no-inline", "--fields", "comm,ip,sym", "--pid", &listed(processes), "--input"]).arg(recording);
    let output = perf.stderr(Stdio::null()).kill_on_drop(true).output().await.context("run perf script")?;
    if !output.status.success() {
        bail!("perf script: {}", output.status);
    }
    let stacks = stacks::folded(&String::from_utf8_lossy(&output.stdout));
    ensure!(!stacks.is_empty(), "perf has taken no sample");
    Ok(stacks)
}
