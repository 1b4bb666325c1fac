//! The command line: what is measured, on what, for how long.
//!
//! Always: every number is within its limit once parsed. Starts nothing.

use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::compare::args::Compare;
use crate::flame::Flame;
use crate::scale::Scale;

/// Conclave's figures: beside its peers', of the time that its answers take, of a cluster that is disturbed.
#[derive(Debug, Parser)]
#[command(name = "benches", version)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Where the data folders are made, and removed at the end; its disk is what is measured [default: beside this program]
    #[arg(long, global = true, value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,
}

/// What can be measured.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Conclave beside OpenBao and etcd: rates, latencies, costs
    Compare(Box<Compare>),
    /// How Conclave's cost grows with clients, sizes, secrets and nodes
    Scale(Scale),
    /// Where the nodes' processor time goes, as a flame graph
    Flame(Flame),
    /// What holds up the syncs of a log on this machine: freeing a large file, or much memory
    Stalls,
    /// Whether time tells a secret: shares, tokens, tags, logins
    Timing(Timing),
    /// How often alerts are wrong in a month of normal work, and how soon they notice attacks
    Detection(Detection),
    /// How fast values are searched for: fingerprints for the index, evaluations, and what the client computes
    Fingerprints(Fingerprints),
    /// What clients notice of a rolling restart and of a leader that is killed
    Availability(Availability),
}

/// The simulated company, for `detection`.
#[derive(Debug, clap::Args)]
pub(crate) struct Detection {
    /// Services
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(10..=100_000))]
    pub(crate) workloads: u32,
    /// Days of normal work
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=365))]
    pub(crate) days: u64,
    /// Another history
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) seed: u64,
}

/// How much is measured, for `fingerprints`.
#[derive(Debug, clap::Args)]
pub(crate) struct Fingerprints {
    /// Values in one batch
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(crate) batch: u16,
    /// How long each step is measured
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = seconds)]
    pub(crate) seconds: f64,
}

/// How the cluster is treated, for `availability`.
#[derive(Debug, clap::Args)]
pub(crate) struct Availability {
    /// Clients at once: each writes a secret, reads it back, and rests a moment
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) clients: u16,
    /// How long each client rests between two requests
    #[arg(long, value_name = "MILLISECONDS", default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=1000))]
    pub(crate) rest: u64,
    /// Draw what happened as an SVG
    #[arg(long, value_name = "FILE")]
    pub(crate) svg: Option<PathBuf>,
    /// Conclave's program [default: built first, and taken from beside this one]
    #[arg(long, value_name = "FILE")]
    pub(crate) conclave: Option<PathBuf>,
}

/// How much is measured, for `timing`.
#[derive(Debug, clap::Args)]
pub(crate) struct Timing {
    /// Measurements of each operation, both classes of inputs together
    #[arg(long, value_name = "N", default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=1_000_000_000))]
    pub(crate) measurements: u32,
    /// Logins, of users who are there and who are not together; 0 for none
    #[arg(long, value_name = "N", default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(0..=1_000_000))]
    pub(crate) logins: u32,
    /// Conclave's program [default: built first, and taken from beside this one]
    #[arg(long, value_name = "FILE")]
    pub(crate) conclave: Option<PathBuf>,
}

/// A time that a measurement may take.
pub(crate) fn seconds(text: &str) -> Result<f64, String> {
    match text.parse::<f64>() {
        Ok(seconds) if (0.1..=600.0).contains(&seconds) => Ok(seconds),
        _ => Err("0.1 to 600 seconds".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::{Maker, Via};

    #[test]
    fn the_command_line_is_consistent() {
        use clap::CommandFactory as _;
        Args::command().debug_assert();
        let args = Args::try_parse_from(["benches", "compare", "--clients", "2,4", "--via", "all", "--seconds", "0.6"]).unwrap();
        let Command::Compare(compare) = args.command else { panic!("another command") };
        assert_eq!((compare.clients.as_slice(), compare.via.as_slice()), (&[2, 4][..], &[Via::All][..]));
        let args = Args::try_parse_from(["benches", "timing", "--measurements", "1000", "--logins", "0"]).unwrap();
        assert!(matches!(args.command, Command::Timing(Timing { measurements: 1000, logins: 0, .. })));
        for wrong in [["--clients", "0"], ["--seconds", "0"], ["--seconds", "nan"], ["--value-bytes", "8"], ["--secrets", "0"]] {
            assert!(Args::try_parse_from(["benches", "compare", wrong[0], wrong[1]]).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn cells_that_are_named_stand_alone() {
        let parsed = |words: &[&str]| {
            let words = ["benches", "compare"].iter().chain(words);
            let Command::Compare(compare) = Args::try_parse_from(words).unwrap().command else { panic!("another command") };
            compare
        };
        assert!(!parsed(&["--quick"]).is_product() && parsed(&["--quick"]).scenarios().len() == 3);
        assert!(parsed(&["--audit"]).is_product() && parsed(&["--audit"]).scenarios().is_empty());
        assert_eq!(parsed(&["--audit", "--scenario", "failover"]).scenarios().len(), 1);
        assert!(Args::try_parse_from(["benches", "compare", "--grpc", "--tls"]).is_err());
        assert_eq!(parsed(&[]).targets(), [Maker::Conclave, Maker::Openbao, Maker::Etcd]);
        assert_eq!(parsed(&["--target", "conclave", "--baseline", "old"]).targets(), [Maker::Conclave, Maker::Baseline]);
    }
}
