//! `benches`: figures of a three-node cluster, beside those of its peers on the same machine in the same run.
//!
//! Always: everything that was started is ended, and the data folder removed, also after Ctrl-C or an error. Nothing here is asserted:
//! figures are for people (docs/performance.md).
#![expect(clippy::disallowed_methods, reason = "a tool beside the house: its few files need no durability, and its clock is the real one")]

mod args;
mod availability;
mod ceiling;
mod compare;
mod conclave;
mod detection;
mod fingerprints;
mod flame;
mod load;
mod machine;
mod periods;
mod process;
mod report;
mod scale;
mod servers;
mod stalls;
mod timing;
mod wire;

use std::env;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Parser as _;
use tokio::signal::unix::{SignalKind, signal};

use args::{Args, Command};
use process::Processes;

/// How long a thread that still asks may hold up the end.
const END_TIMEOUT: Duration = Duration::from_secs(1);

fn main() -> ExitCode {
    let args = Args::parse();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("make a runtime");
    let outcome = runtime.and_then(|runtime| {
        let outcome = runtime.block_on(run(&args));
        runtime.shutdown_timeout(END_TIMEOUT);
        outcome
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("benches: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs until done, failed or told to stop; ends what it started in any case.
async fn run(args: &Args) -> Result<()> {
    // Before anything is started: a signal from now on is an orderly stop.
    let listen = |kind| signal(kind).context("listen for signals");
    let (mut interrupt, mut terminate, mut hangup) =
        (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?, listen(SignalKind::hangup())?);
    if cfg!(debug_assertions) {
        eprintln!("a debug build: its figures say nothing (use cargo run --release)");
    }
    let parent = match &args.dir {
        Some(dir) => dir.clone(),
        // More often on a real disk than the system's temporary folder is.
        None => env::current_exe().context("find our own program")?.parent().context("a program lies in a folder")?.to_owned(),
    };
    // Made with mode 0700.
    let folder = tempfile::Builder::new().prefix("benches-").tempdir_in(&parent);
    let folder = folder.with_context(|| format!("make a folder in {}", parent.display()))?;
    let mut processes = Processes::default();
    let outcome = tokio::select! {
        outcome = chosen(args, folder.path(), &mut processes) => outcome,
        _ = interrupt.recv() => Err(anyhow::anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow::anyhow!("terminated")),
        _ = hangup.recv() => Err(anyhow::anyhow!("hung up")),
    };
    processes.stop().await;
    folder.close().context("remove the data folder").and(outcome)
}

async fn chosen(args: &Args, folder: &Path, processes: &mut Processes) -> Result<()> {
    match &args.command {
        Command::Compare(compare) => compare::run(compare, folder, processes).await,
        Command::Fingerprints(args) => fingerprints::run(args),
        Command::Flame(flame) => flame::run(flame, folder, processes).await,
        Command::Scale(scale) => scale::run(scale, folder, processes).await,
        Command::Stalls => stalls::run(folder).await,
        Command::Timing(timing) => timing::run(timing, folder, processes).await,
        Command::Detection(detection) => detection::run(detection),
        Command::Availability(availability) => availability::run(availability, folder, processes).await,
    }
}

/// A reader of our output that went away is an error, not a panic.
fn print(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush()).context("write to stdout")
}
