//! A snapshot of all secrets, and its way back into the running cluster.
//!
//! Vault's API for Conclave and OpenBao: the restore is over when a secret that was written after the snapshot is gone at the leader.
//! etcd has no restore into a running cluster. As its documentation says, all nodes are stopped, `etcdctl` restores each data folder, and all are
//! started. The restore is over when they are healthy. What `etcdctl` alone takes for one folder is reported too.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use futures::future::try_join_all;
use rustix::process::Signal;
use serde::Serialize;
use serde_json::json;
use tokio::process::Command;
use tokio::time::sleep;

use crate::process::Processes;
use crate::servers::{Cluster, Maker, Node};
use crate::wire::{ask, call, done, request};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
const PATIENCE: Duration = Duration::from_secs(120);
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
    /// Until the cluster serves the restored state.
    pub(crate) restore_seconds: f64,
    /// etcd only: the time to restore the folder of a single stopped node.
    pub(crate) one_folder_seconds: Option<f64>,
}

/// Saves, and restores.
pub(super) async fn run(cluster: &mut Cluster, folder: &Path, processes: &mut Processes) -> Result<Snapshot> {
    if cluster.maker == Maker::Etcd {
        return by_etcdctl(cluster, folder, processes).await;
    }
    let to = (cluster.nodes[cluster.leader().await?].address, &cluster.access);
    let token = Some(cluster.token.as_str());
    let begin = Instant::now();
    let (status, snapshot) = ask(to, request("GET", SNAPSHOT, token, b"")).await.context("save a snapshot")?;
    let save_seconds = begin.elapsed().as_secs_f64();
    ensure!(status == 200, "save a snapshot: {status}");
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
    let restore_seconds = begin.elapsed().as_secs_f64();
    cluster.settle(processes).await.context("settle after a restore")?;
    Ok(Snapshot { bytes: snapshot.len() as u64, save_seconds, restore_seconds, one_folder_seconds: None })
}

async fn by_etcdctl(cluster: &mut Cluster, folder: &Path, processes: &mut Processes) -> Result<Snapshot> {
    let (file, restored_folder) = (folder.join("etcd-snapshot"), folder.join("etcd-restored"));
    let endpoint = format!("{}://{}", cluster.access.scheme(), cluster.nodes[cluster.leader().await?].address);
    let authority = cluster.access.authority().map(|file| format!("--cacert={}", file.display()));
    let etcdctl = |arguments: Vec<String>| {
        let authority = authority.clone();
        async move {
            let mut command = Command::new("etcdctl");
            command.env("ETCDCTL_API", "3").args(authority).args(&arguments).kill_on_drop(true);
            let begin = Instant::now();
            let output = command.output().await.context("etcdctl does not start (Debian: etcd-client)")?;
            if !output.status.success() {
                bail!("etcdctl {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr));
            }
            anyhow::Ok(begin.elapsed().as_secs_f64())
        }
    };
    let file_text = file.display().to_string();
    let save_seconds = etcdctl(vec![format!("--endpoints={endpoint}"), "snapshot".into(), "save".into(), file_text.clone()]).await?;
    let bytes = std::fs::metadata(&file).context("look at etcd's snapshot")?.len();
    let restore = |options: Vec<String>| etcdctl([vec!["snapshot".into(), "restore".into(), file_text.clone()], options].concat());
    let one_folder_seconds = restore(vec![format!("--data-dir={}", restored_folder.display())]).await?;
    std::fs::remove_dir_all(&restored_folder).context("remove the folder that etcdctl restored")?;
    // Stopping the nodes and removing their folders is not timed.
    for at in 0..cluster.nodes.len() {
        cluster.stop(at, Signal::TERM, processes).await?;
        std::fs::remove_dir_all(cluster.nodes[at].data()).context("remove the data of an etcd node")?;
    }
    let begin = Instant::now();
    let options = |node: &Node| node.options(&ETCD_RESTORE_OPTIONS);
    try_join_all(cluster.nodes.iter().map(options).map(restore)).await?;
    for at in 0..cluster.nodes.len() {
        cluster.respawn(at, processes)?;
    }
    cluster.settle(processes).await.context("settle after a restore")?;
    let restore_seconds = begin.elapsed().as_secs_f64();
    std::fs::remove_file(&file).context("remove etcd's snapshot")?;
    Ok(Snapshot { bytes, save_seconds, restore_seconds, one_folder_seconds: Some(one_folder_seconds) })
}
