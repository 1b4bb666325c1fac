//! `benches stalls`: what holds up the syncs of a log on this machine. No node runs.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use storage::disk::{Disk, FsDisk, OpenMode};

use crate::{load, machine};

const MIB: usize = 1 << 20;
/// About a snapshot of 100 000 secrets.
const FILE_MIB: usize = 200;
const MEMORY_MIB: usize = 2048;
/// How long the probe runs: several times as long as freeing the file in steps takes.
const PROBE_DURATION: Duration = Duration::from_secs(3);
/// A virtual machine may return freed memory to its host some seconds later.
const MEMORY_PROBE_DURATION: Duration = Duration::from_secs(10);
const TRIALS: usize = 5;

/// Prints the slowest sync of each trial, for each thing that happens meanwhile.
pub(crate) async fn run(folder: &Path) -> Result<()> {
    let file = folder.join("large");
    let [mut idle, mut removed, mut discarded, mut freed] = [const { Vec::new() }; 4];
    for _ in 0..TRIALS {
        idle.push(slowest_sync(folder, PROBE_DURATION, || Ok(())).await?);
        write_large(&file)?;
        removed.push(slowest_sync(folder, PROBE_DURATION, || FsDisk.remove(&file)).await?);
        write_large(&file)?;
        discarded.push(slowest_sync(folder, PROBE_DURATION, || FsDisk.discard(&file)).await?);
    }
    for _ in 0..TRIALS {
        let memory = std::hint::black_box(vec![1_u8; MEMORY_MIB * MIB]);
        let free = || {
            drop(memory);
            Ok(())
        };
        freed.push(slowest_sync(folder, MEMORY_PROBE_DURATION, free).await?);
    }
    crate::print(&format!("the slowest small append with fdatasync in each of {TRIALS} trials, in ms, while\n"))?;
    for (what, times) in [
        ("nothing happens".to_owned(), idle),
        (format!("a file of {FILE_MIB} MiB is freed at once"), removed),
        ("it is freed in steps, as nodes do".to_owned(), discarded),
        (format!("{MEMORY_MIB} MiB of memory are freed"), freed),
    ] {
        let times: String = times.iter().map(|time| format!("{:>6}", time.as_millis())).collect();
        crate::print(&format!("{what:<40}{times}\n"))?;
    }
    Ok(())
}

async fn slowest_sync(folder: &Path, duration: Duration, action: impl FnOnce() -> std::io::Result<()>) -> Result<Duration> {
    let folder = folder.to_owned();
    let probe = load::on_a_thread("probe", move || machine::Pauses::watch(&folder, duration));
    let action = async {
        // Until the probe runs.
        tokio::time::sleep(duration / 10).await;
        action().context("free the file")
    };
    Ok(tokio::try_join!(probe, action)?.0.sync)
}

fn write_large(path: &Path) -> Result<()> {
    let write = || {
        let (file, piece) = (FsDisk.open(path, OpenMode::Create)?, vec![0xA5; MIB]);
        (0..FILE_MIB).try_for_each(|at| file.write_at(&piece, (at * MIB) as u64).and_then(|()| file.sync_data()))
    };
    write().with_context(|| format!("write {}", path.display()))
}
