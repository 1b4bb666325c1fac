//! A snapshot of all secrets, and its way back into the running cluster.
//!
//! Always: it is saved before any cell has run, when all servers hold the same. Afterwards the fastest one has been given the most.
//!
//! Vault's API for Conclave and OpenBao: the restore is over when a secret that was written after the snapshot is gone at the leader.
//! etcd has no restore into a running cluster. As its documentation says, all nodes are stopped, `etcdctl` restores each data folder, and all are
//! started. The restore is over when they are healthy. What `etcdctl` alone takes for one folder is reported too.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use serde::Serialize;
use serde_json::json;
use tokio::process::Command;
use tokio::time::{sleep, timeout};

use crate::load::on_a_thread;
use crate::process::Processes;
use crate::servers::{Cluster, Maker, Node};
use crate::wire::{Stream, ask, call, done, download, request};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(120);
/// Before each restore, so that it does not pay for the background work of the previous one.
const TRIAL_PAUSE: Duration = Duration::from_secs(3);
const MARKER: &str = "/v1/secret/data/marker";
const SNAPSHOT: &str = "/v1/sys/storage/raft/snapshot";
/// The options of an etcd node that `etcdctl snapshot restore` takes too.
const ETCD_RESTORE_OPTIONS: [&str; 5] =
    ["--name", "--data-dir", "--initial-cluster", "--initial-cluster-token", "--initial-advertise-peer-urls"];

/// What it took.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Snapshot {
    pub(crate) bytes: u64,
    pub(crate) save_seconds: f64,
    /// Until the cluster serves the restored state: the median of all trials.
    pub(crate) restore_seconds: f64,
    pub(crate) slowest_restore_seconds: f64,
    /// etcd only: the time to restore the folder of a single stopped node.
    pub(crate) one_folder_seconds: Option<f64>,
}

/// A snapshot that waits to be restored.
pub(super) struct Saved {
    file: PathBuf,
    seconds: f64,
}

/// Saves a snapshot in `folder`.
pub(super) async fn save(cluster: &Cluster, folder: &Path) -> Result<Saved> {
    let file = folder.join(format!("{}.snapshot", cluster.maker.name()));
    let leader = cluster.nodes[cluster.leader().await?].address;
    if cluster.maker == Maker::Etcd {
        let mut options = vec![format!("--endpoints={}://{leader}", cluster.access.scheme())];
        options.extend(cluster.access.authority().map(|file| format!("--cacert={}", file.display())));
        return Ok(Saved { seconds: etcdctl_snapshot("save", &file, options).await?, file });
    }
    let (access, request) = (cluster.access.clone(), request("GET", SNAPSHOT, Some(&cluster.token), b""));
    // Like etcdctl, it writes the file while the snapshot arrives, and syncs it.
    let save = move || {
        let begin = Instant::now();
        let mut out = BufWriter::new(File::create(&file).with_context(|| format!("create {}", file.display()))?);
        download(&mut Stream::open(leader, &access)?, &request, &mut out)?;
        out.flush().and_then(|()| out.get_ref().sync_all()).with_context(|| format!("write {}", file.display()))?;
        Ok(Saved { file, seconds: begin.elapsed().as_secs_f64() })
    };
    on_a_thread("save", save).await.context("save a snapshot")
}

/// Restores a snapshot `trials` times (at least once), and removes its file.
pub(super) async fn restore(cluster: &mut Cluster, saved: Saved, trials: usize, processes: &mut Processes) -> Result<Snapshot> {
    let Saved { file, seconds: save_seconds } = saved;
    let bytes = std::fs::metadata(&file).with_context(|| format!("look at {}", file.display()))?.len();
    let one_folder_seconds = if cluster.maker == Maker::Etcd { Some(restore_one_folder(&file).await?) } else { None };
    let mut seconds = Vec::new();
    for _ in 0..trials {
        sleep(TRIAL_PAUSE).await;
        seconds.push(match cluster.maker {
            Maker::Etcd => restore_all_folders(cluster, &file, processes).await?,
            Maker::Conclave | Maker::Baseline | Maker::Openbao => restore_by_api(cluster, &file, processes).await?,
        });
    }
    seconds.sort_by(f64::total_cmp);
    let (restore_seconds, slowest_restore_seconds) = (seconds[trials / 2], seconds[trials - 1]);
    std::fs::remove_file(&file).with_context(|| format!("remove {}", file.display()))?;
    Ok(Snapshot { bytes, save_seconds, restore_seconds, slowest_restore_seconds, one_folder_seconds })
}

/// Returns the seconds until the leader serves the restored state.
async fn restore_by_api(cluster: &mut Cluster, file: &Path, processes: &mut Processes) -> Result<f64> {
    let to = (cluster.nodes[cluster.leader().await?].address, &cluster.access);
    let token = Some(cluster.token.as_str());
    let snapshot = std::fs::read(file).with_context(|| format!("read {}", file.display()))?;
    done(to, token, "POST", MARKER, Some(json!({"data": {"written": "after the snapshot"}}))).await?;
    let begin = Instant::now();
    let (status, said) = ask(to, request("POST", SNAPSHOT, token, &snapshot)).await.context("restore a snapshot")?;
    ensure!((200..300).contains(&status), "restore a snapshot: {status} {}", String::from_utf8_lossy(&said[..said.len().min(300)]));
    // Deleted or never there: 404. While it is restored a node may refuse or close connections.
    while !call(to, token, "GET", MARKER, None).await.is_ok_and(|(status, _)| status == 404) {
        if begin.elapsed() > PATIENCE {
            bail!("{}: the restore does not end", cluster.maker.name());
        }
        sleep(POLL_INTERVAL).await;
    }
    let seconds = begin.elapsed().as_secs_f64();
    cluster.settle(processes).await.context("settle after a restore")?;
    Ok(seconds)
}

/// Returns the seconds that `etcdctl` takes for one data folder.
async fn restore_one_folder(file: &Path) -> Result<f64> {
    let folder = file.with_extension("restored");
    let seconds = etcdctl_snapshot("restore", file, vec![format!("--data-dir={}", folder.display())]).await?;
    std::fs::remove_dir_all(&folder).context("remove the folder that etcdctl restored")?;
    Ok(seconds)
}

/// Returns the seconds until all nodes of etcd are healthy again.
async fn restore_all_folders(cluster: &mut Cluster, file: &Path, processes: &mut Processes) -> Result<f64> {
    // Stopping the nodes and removing their folders is not timed.
    for at in 0..cluster.nodes.len() {
        cluster.stop(at, Signal::TERM, processes).await?;
        std::fs::remove_dir_all(cluster.nodes[at].data()).context("remove the data of an etcd node")?;
    }
    let begin = Instant::now();
    let restore = |node: &Node| etcdctl_snapshot("restore", file, node.options(&ETCD_RESTORE_OPTIONS));
    try_join_all(cluster.nodes.iter().map(restore)).await?;
    for at in 0..cluster.nodes.len() {
        cluster.respawn(at, processes)?;
    }
    cluster.settle(processes).await.context("settle after a restore")?;
    Ok(begin.elapsed().as_secs_f64())
}

/// Runs `etcdctl snapshot ACTION FILE`, and returns the seconds that it took.
async fn etcdctl_snapshot(action: &str, file: &Path, options: Vec<String>) -> Result<f64> {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").args(["snapshot", action]).arg(file).args(options).kill_on_drop(true);
    let begin = Instant::now();
    let output = timeout(PATIENCE, command.output()).await.with_context(|| format!("etcdctl snapshot {action} does not end"))?;
    let output = output.context("etcdctl does not start (Debian: etcd-client)")?;
    ensure!(output.status.success(), "etcdctl snapshot {action}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(begin.elapsed().as_secs_f64())
}
