//! The command line of `benches compare`.
//!
//! Always: every number is within its limit once parsed.

use std::path::PathBuf;
use std::time::Duration;

use super::scenarios::Scenario;
use crate::load::requests::{Operation, SECRETS_MAX, VALUE_BYTES_MIN};
use crate::servers::{Maker, Via};

/// What is measured, and how. Without --operation, --clients, --via, --value-bytes, --rate, --audit or --grpc: a set of cells that tells most; with
/// any of them, all combinations of what they say.
#[derive(Debug, clap::Args)]
pub(crate) struct Compare {
    /// Fewer cells, shorter, with fewer secrets: under five minutes
    #[arg(long)]
    pub(crate) quick: bool,
    /// Whose clusters [default: all whose programs are there]
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) target: Vec<Maker>,
    /// Which operations
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) operation: Vec<Operation>,
    /// Clients at once
    #[arg(long, value_name = "N,…", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub(crate) clients: Vec<u16>,
    /// Which nodes are asked
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) via: Vec<Via>,
    /// Sizes of a secret's one value
    #[arg(long, value_name = "BYTES,…", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(VALUE_BYTES_MIN as i64..=262_144))]
    pub(crate) value_bytes: Vec<u32>,
    /// Open loop: requests a second that are due, of all clients together [default: closed loop, each client asks when it was answered]
    #[arg(long, value_name = "N,…", value_delimiter = ',', value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: Vec<u32>,
    /// With an audit device: a file on each node
    #[arg(long)]
    pub(crate) audit: bool,
    /// By Conclave's gRPC API: writes and reads, in a closed loop; the others have none
    #[arg(long, conflicts_with_all = ["tls", "rate"])]
    pub(crate) grpc: bool,
    /// Clients speak TLS, with all servers; nodes do so among themselves in any case
    #[arg(long)]
    pub(crate) tls: bool,
    /// How many secrets there are [default: 100000, or 10000 with --quick]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=SECRETS_MAX as i64))]
    secrets: Option<u32>,
    /// How long each cell is measured, after its warm-up [default: 2, or 1 with --quick]
    #[arg(long, value_name = "SECONDS", value_parser = crate::args::seconds)]
    seconds: Option<f64>,
    /// How often each cell is measured, on one cluster after another; a row is the sum. More rounds even out a machine whose speed changes
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=100))]
    pub(crate) rounds: u8,
    /// What is done to the clusters besides [default: all; none when cells are asked for by name]
    #[arg(long, value_enum, value_delimiter = ',')]
    scenario: Vec<Scenario>,
    /// How often the leader is killed, and the snapshot restored [default: 3, or 1 with --quick]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=100))]
    trials: Option<u8>,
    /// OpenBao's program [default: `bao` on PATH]
    #[arg(long, value_name = "FILE")]
    pub(crate) bao: Option<PathBuf>,
    /// etcd's program [default: `etcd` on PATH]
    #[arg(long, value_name = "FILE")]
    pub(crate) etcd: Option<PathBuf>,
    /// Conclave's program [default: built first, and taken from beside this one]
    #[arg(long, value_name = "FILE")]
    pub(crate) conclave: Option<PathBuf>,
    /// Another build of Conclave, which gets a cluster and a column of its own: shows what a change has gained
    #[arg(long, value_name = "FILE")]
    pub(crate) baseline: Option<PathBuf>,
    /// Below each row, show how many answers took how long, the longest pauses of the disk and of a processor meanwhile, and the memory of a node afterwards
    #[arg(long)]
    pub(crate) histogram: bool,
    /// After the last cell, leave the servers idle for so long, and show how much of their peak memory they have returned
    #[arg(long, value_name = "SECONDS", value_parser = crate::args::seconds)]
    pub(crate) idle: Option<f64>,
    /// Write all figures here too
    #[arg(long, value_name = "FILE")]
    pub(crate) json: Option<PathBuf>,
    /// Draw them as an SVG
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
}

impl Compare {
    /// Whose clusters, in the order of the columns.
    pub(crate) fn targets(&self) -> Vec<Maker> {
        let is_chosen = |maker: &Maker| match maker {
            Maker::Baseline => self.baseline.is_some(),
            _ => self.target.is_empty() || self.target.contains(maker),
        };
        [Maker::Conclave, Maker::Baseline, Maker::Openbao, Maker::Etcd].into_iter().filter(is_chosen).collect()
    }

    pub(crate) fn secrets(&self) -> u32 {
        self.secrets.unwrap_or(if self.quick { 10_000 } else { 100_000 })
    }

    pub(crate) fn seconds(&self) -> f64 {
        self.seconds.unwrap_or(if self.quick { 1.0 } else { 2.0 })
    }

    /// Long enough that connections, caches and the processors' clocks are warm.
    pub(crate) fn warm_up(&self) -> Duration {
        Duration::from_secs_f64(self.seconds() / 6.0).max(Duration::from_millis(250))
    }

    pub(crate) fn scenarios(&self) -> Vec<Scenario> {
        let all = [Scenario::Snapshot, Scenario::Restart, Scenario::Failover];
        let is_default = self.scenario.is_empty() && !self.is_product();
        all.into_iter().filter(|scenario| is_default || self.scenario.contains(scenario)).collect()
    }

    pub(crate) fn trials(&self) -> usize {
        self.trials.map_or(if self.quick { 1 } else { 3 }, usize::from)
    }

    /// Whether some cells were asked for by name.
    pub(crate) fn is_product(&self) -> bool {
        let is_named = !(self.operation.is_empty() && self.clients.is_empty() && self.via.is_empty());
        is_named || !(self.value_bytes.is_empty() && self.rate.is_empty()) || self.audit || self.grpc
    }
}
