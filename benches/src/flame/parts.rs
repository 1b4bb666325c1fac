//! Whose code the samples are in, and the rate that would be left as a limit if Conclave's own code took no time (Amdahl's law).
//!
//! Always: what Conclave's code calls counts as Conclave's, also libraries and the kernel; only the log's writes and syncs are counted apart.
//! Code of Conclave that the compiler has inlined into a library's function counts as that library's, which makes the limit somewhat too low.
//! Requests share syncs and messages, so the limit holds only for the number of clients that was measured.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::stacks::Stacks;

/// The crates of this workspace that a node runs.
const OWN_CRATES: [&str; 15] = [
    "backend",
    "barrier",
    "crypto",
    "detection",
    "directory",
    "engine",
    "kms",
    "node",
    "raft",
    "rotation",
    "seals",
    "service",
    "storage",
    "transit",
    "types",
];
const NETWORK_CRATES: [&str; 9] = ["h2", "http", "http_body_util", "hyper", "hyper_util", "prost", "rustls", "tokio_rustls", "tonic"];

/// A share of the nodes' processor time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Part {
    Own,
    Log,
    Network,
    Openraft,
    Runtime,
}

impl Part {
    /// `stack`: the thread's name, then its functions from the outermost on.
    fn of(stack: &[String]) -> Part {
        let Some((thread, functions)) = stack.split_first() else { return Part::Runtime };
        let is_in =
            |crates: &[&str]| functions.iter().filter_map(|function| function.split_once("::")).any(|(name, _)| crates.contains(&name));
        if thread == "log-flusher" && functions.iter().any(|function| function.starts_with("storage::disk::")) {
            Part::Log
        } else if is_in(&OWN_CRATES) {
            Part::Own
        } else if is_in(&NETWORK_CRATES) {
            Part::Network
        } else if is_in(&["openraft"]) {
            Part::Openraft
        } else {
            Part::Runtime
        }
    }

    fn name(self) -> &'static str {
        match self {
            Part::Own => "Conclave, with all that it calls",
            Part::Log => "the kernel, writing and syncing the log",
            Part::Network => "HTTP, gRPC and TLS, with the kernel's TCP",
            Part::Openraft => "openraft",
            Part::Runtime => "tokio, and threads that sleep and wake",
        }
    }
}

/// Processor time for one answer, in seconds.
#[derive(Debug, Clone, Copy)]
pub(super) struct Cost {
    /// Of all nodes.
    pub(super) nodes: f64,
    /// Of the load generator, which shares their processors.
    pub(super) generator: f64,
}

/// A table of the parts, and the limit on so many processors. `stacks` are those of all nodes, and not empty.
pub(super) fn report(stacks: &Stacks, cost: Cost, processors: usize) -> String {
    let all: u64 = stacks.values().sum();
    let mut shares = BTreeMap::<Part, f64>::new();
    for (stack, count) in stacks {
        *shares.entry(Part::of(stack)).or_default() += *count as f64 / all as f64;
    }
    let mut text = String::from("by part:\n");
    for (part, share) in &shares {
        _ = writeln!(text, "  {:>5.1} %  {:>7.1} us  {}", share * 100.0, share * cost.nodes * 1e6, part.name());
    }
    let rest = cost.nodes * (1.0 - shares.get(&Part::Own).unwrap_or(&0.0)) + cost.generator;
    // The generator is one thread.
    let interval = (rest / processors as f64).max(cost.generator);
    _ = writeln!(text, "           {:>7.1} us  the load generator", cost.generator * 1e6);
    _ = writeln!(
        text,
        "with these costs, but none for Conclave's part, and {processors} processors that never wait: {:.0} answers/s, one in {:.3} ms",
        interval.recip(),
        interval * 1e3
    );
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stack(folded: &str) -> Vec<String> {
        folded.split(';').map(str::to_owned).collect()
    }

    #[test]
    fn what_conclave_calls_is_conclaves() {
        for (folded, part) in [
            ("raft;openraft::core::Worker::apply;storage::hash::lanes;ring::digest::update", Part::Own),
            ("worker;hyper::proto::poll;node::http::route;__libc_pread;vfs_read_[k]", Part::Own),
            ("log-flusher;storage::log::flusher::Writer::put", Part::Own),
            ("raft;storage::disk::DiskFile::read_exact_at", Part::Own),
            ("log-flusher;storage::log::flusher::Writer::sync;storage::disk::fs::FsFile::sync_data", Part::Log),
            ("worker;hyper::proto::poll;writev", Part::Network),
            ("raft;openraft::raft::stream_append;tonic::codec::decode", Part::Network),
            ("raft;openraft::core::RaftCore::flush_metrics", Part::Openraft),
            ("raft;epoll_wait", Part::Runtime),
        ] {
            assert_eq!(Part::of(&stack(folded)), part, "{folded}");
        }
    }

    #[test]
    fn the_limit_is_what_all_other_parts_and_the_generator_allow() {
        let stacks = Stacks::from([(stack("worker;engine::kv::plan"), 1), (stack("raft;h2::poll"), 3)]);
        let text = report(&stacks, Cost { nodes: 400e-6, generator: 100e-6 }, 2);
        assert!(text.contains(" 25.0 %    100.0 us  Conclave") && text.contains(": 5000 answers/s, one in 0.200 ms"), "{text}");
        let text = report(&stacks, Cost { nodes: 400e-6, generator: 100e-6 }, 64);
        assert!(text.contains(": 10000 answers/s"), "{text}");
    }
}
