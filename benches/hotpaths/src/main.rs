//! `hotpaths NAME COUNT`: walks one hot path so often, in one thread, from one seed. `cargo xtask instructions` counts what that takes.
//!
//! Always: what COUNT has no part in is the same for every COUNT, so that the difference of two runs is the path itself; every answer is
//! looked at. Real parts all the way: the service's pipeline over the barrier and a table in memory, the log over a disk in memory, the
//! LSM table. Knows nothing of how instructions are counted.

mod floors;
mod world;

use std::process::ExitCode;

use anyhow::{Context as _, Result, bail};

/// As the program's own: freed memory is wiped.
#[global_allocator]
static HEAP: crypto::WipingAllocator = crypto::WipingAllocator;

/// One hot path.
struct HotPath {
    name: &'static str,
    about: &'static str,
    walk: fn(u32) -> Result<()>,
}

const HOT_PATHS: [HotPath; 10] = [
    HotPath {
        name: "kv-write",
        about: "a new version of a secret of 256 B, by the pipeline, with a token of one policy",
        walk: world::kv_write,
    },
    HotPath { name: "kv-read", about: "a secret of 256 B, by the pipeline, with a token of one policy", walk: world::kv_read },
    HotPath { name: "kv-list", about: "a page of 100 of 500 names, by the pipeline", walk: world::kv_list },
    HotPath { name: "kv-transaction", about: "ten new versions of ten secrets, by the pipeline", walk: world::kv_transaction },
    HotPath {
        name: "transit-encrypt",
        about: "a text of 255 B is encrypted with a transit key, by the pipeline, with a token of one policy",
        walk: world::transit_encrypt,
    },
    HotPath { name: "token-lookup", about: "a token looks itself up, by the pipeline: token, policies, answer", walk: world::token_lookup },
    HotPath { name: "record-seal", about: "a plan of one record of 256 B becomes a batch of ciphertext", walk: world::record_seal },
    HotPath { name: "record-open", about: "a record of 256 B is looked up by its encrypted name, and opened", walk: world::record_open },
    HotPath { name: "log-append", about: "an entry of 400 B is framed and written to a disk in memory", walk: floors::log_append },
    HotPath {
        name: "table-apply",
        about: "an entry of one write is applied to the LSM table, with its part of a flush",
        walk: floors::table_apply,
    },
];

fn main() -> ExitCode {
    // As on the threads of a node.
    crypto::WipingAllocator::enable_thread_cache();
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("hotpaths: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["list"] => {
            for path in &HOT_PATHS {
                println!("{}\t{}", path.name, path.about);
            }
            Ok(())
        }
        [name, count] => {
            let path = HOT_PATHS.iter().find(|path| path.name == *name).with_context(|| format!("no hot path is called {name}"))?;
            (path.walk)(count.parse().context("COUNT is a number")?)
        }
        _ => bail!("usage: hotpaths list, or hotpaths NAME COUNT"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_can_be_walked() {
        for path in &HOT_PATHS {
            (path.walk)(3).unwrap_or_else(|error| panic!("{}: {error:#}", path.name));
        }
    }
}
