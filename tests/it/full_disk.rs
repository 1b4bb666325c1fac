//! Disks that fill up (reference F11). Needs root, to mount small ones; without it the tests say so and pass over.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use client::{Error, Method};
use serde_json::json;
use tests::{Cluster, Disk, eventually, fields, pass_over};

/// How soon a node must see that its disk is full, or has room again.
const NOTICE_MAX: Duration = Duration::from_secs(10);

/// `None`, and that is said, where this process may not mount.
fn disk(folder: PathBuf) -> Option<Disk> {
    Disk::make(&folder).map_err(|why| pass_over(&why)).ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn full_disks_stop_writes_only_and_room_brings_them_back() {
    let mounts = tempfile::tempdir().unwrap();
    let disks: Option<Vec<Disk>> = (0..3).map(|at| disk(mounts.path().join(at.to_string()))).collect();
    let Some(disks) = disks else { return };
    let builder = (0..3).fold(Cluster::builder(), |builder, at| builder.data_dir(at, &disks[at].folder().join("data")));
    let mut cluster = builder.open().await;
    let client = cluster.client();
    client.kv("secret").put("app", fields(json!({"x": "before"})), None).await.unwrap();

    // All of them.
    disks.iter().for_each(Disk::fill_into_the_reserve);
    for at in 0..3 {
        let node = cluster.client_at(at);
        let full = eventually("a write is refused", NOTICE_MAX, async || {
            match node.kv("secret").put("full", fields(json!({"x": 1})), None).await {
                Err(error) if error.status() == Some(507) => Ok(error),
                Err(error) => Err(error.to_string()),
                Ok(_) => Err("it was written".to_owned()),
            }
        })
        .await;
        assert!(full.to_string().contains("the disk is almost full; nothing was written"), "{full}");
        let read = node.kv("secret").get("app").await.unwrap_or_else(|error| panic!("reads go on: {error}"));
        assert_eq!(read.data.unwrap().expose()["x"], json!("before"));
    }
    let versions = client.kv("secret").get("full").await.map(|secret| secret.version.number).unwrap_or(0);
    // That is what the reserve is for: an operator can still seal, and open.
    client.sys().seal().await.unwrap_or_else(|error| panic!("seal with full disks: {error}"));
    cluster.await_sealed(&[0, 1, 2], true, NOTICE_MAX).await;
    cluster.unseal_everywhere().await;
    cluster.assert_sound();

    // Now to the last byte: still nobody dies, and reads go on.
    disks.iter().for_each(Disk::fill_until_no_flush_begins);
    tokio::time::sleep(Duration::from_secs(2)).await;
    disks.iter().for_each(Disk::fill);
    for at in 0..3 {
        let node = cluster.client_at(at);
        let refused = node.kv("secret").put("full", fields(json!({"x": 1})), None).await.expect_err("there is no room");
        assert_eq!(refused.status(), Some(507), "{refused}");
        node.kv("secret").get("app").await.unwrap_or_else(|error| panic!("reads go on: {error}"));
    }
    cluster.assert_sound();

    disks.iter().for_each(Disk::free);
    let freed = Instant::now();
    eventually("a write is taken", NOTICE_MAX, async || client.kv("secret").put("app", fields(json!({"x": "after"})), None).await).await;
    println!("writes went on {:?} after there was room", freed.elapsed());
    let now = client.kv("secret").get("full").await.map(|secret| secret.version.number).unwrap_or(0);
    assert_eq!(now, versions, "what was refused was not written later");

    // Only a follower: the others go on. Only the leader: its writes are refused, or another leads.
    let leader = cluster.leader().await;
    for (what, at) in [("a follower", (leader + 1) % 3), ("the leader", leader)] {
        disks[at].fill_into_the_reserve();
        let mut acknowledged = 0;
        let until = Instant::now() + Duration::from_secs(3);
        while Instant::now() < until {
            match client.kv("secret").put("partly", fields(json!({"x": acknowledged})), None).await {
                Ok(_) => acknowledged += 1,
                Err(error) => assert!(error.status() == Some(507) || matches!(error, Error::Indeterminate { .. }), "{what}: {error}"),
            }
        }
        println!("with the disk of {what} full, {acknowledged} writes were acknowledged in 3 s");
        assert!(acknowledged > 0 || what == "the leader", "{what} alone stops nothing");
        client.kv("secret").get("app").await.unwrap_or_else(|error| panic!("{what}: reads go on: {error}"));
        cluster.assert_sound();
        disks[at].free();
        let again = async || client.kv("secret").put("partly", fields(json!({"x": "again"})), None).await;
        eventually("a write is taken", NOTICE_MAX, again).await;
    }
    for at in 0..3 {
        cluster.await_caught_up(at, NOTICE_MAX).await;
        let read = cluster.client_at(at).kv("secret").get("app").await.unwrap();
        assert_eq!(read.data.unwrap().expose()["x"], json!("after"));
    }
    cluster.assert_sound();
    drop(cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn with_little_space_old_values_are_still_removed_and_a_snapshot_that_does_not_fit_waits() {
    let mounts = tempfile::tempdir().unwrap();
    let Some(disk) = disk(mounts.path().join("0")) else { return };
    // The leader writes an entry at each interval, and a table is idle only after five seconds without one.
    let mut cluster =
        Cluster::builder().nodes(1).storage("snapshot_interval = \"10s\"").data_dir(0, &disk.folder().join("data")).open().await;
    let client = cluster.client();
    client.request(Method::Post, "sys/mounts/kv").body(&json!({ "type": "kv" })).send().await.unwrap();
    let value = json!({ "x": "x".repeat(500_000) });
    let write = async |name: &str| client.request(Method::Put, &format!("kv/{name}")).body(&value).send().await.map(drop);
    let table_bytes = || {
        let files = fs::read_dir(disk.folder().join("data/table")).unwrap().flatten();
        files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum::<u64>()
    };

    // Writes go on with 64 MiB.
    disk.fill_but(100 << 20);
    for round in 0..3 {
        for name in 0..8 {
            write(&name.to_string()).await.unwrap_or_else(|error| panic!("round {round}: {error}"));
        }
        // Until a flush has written them.
        tokio::time::sleep(Duration::from_millis(1200)).await;
    }
    let is_small = async || Some(table_bytes()).filter(|bytes| *bytes < 6 << 20).ok_or_else(table_bytes);
    eventually("the table holds each value once", 6 * NOTICE_MAX, is_small).await;

    // Again, if the snapshot was made before the disk was full.
    let is_said = async || cluster.nodes[0].trace().contains("a snapshot does not fit").then_some(()).ok_or("not yet");
    eventually("the node says that a snapshot waits", 12 * NOTICE_MAX, async || {
        disk.free();
        for name in 0..5 {
            eventually("a write is taken", NOTICE_MAX, async || write(&name.to_string()).await).await;
        }
        disk.fill_but(25 << 20);
        let until = Instant::now() + Duration::from_secs(25);
        while is_said().await.is_err() && Instant::now() < until {
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        is_said().await
    })
    .await;
    client.request(Method::Get, "kv/0").send().await.unwrap();
    disk.free();
    eventually("a write is taken", NOTICE_MAX, async || write("0").await).await;
    cluster.assert_sound();
    drop(cluster);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_audit_disk_stops_answers_until_there_is_room() {
    let mounts = tempfile::tempdir().unwrap();
    let Some(disk) = disk(mounts.path().join("audit")) else { return };
    let mut cluster = Cluster::builder().nodes(1).open().await;
    let client = cluster.client();
    let file: &Path = &disk.folder().join("audit.log");
    client.sys().audit_enable("file", "file", &[("file_path", file.to_str().unwrap())]).await.unwrap();
    client.kv("secret").put("app", fields(json!({"x": "before"})), None).await.unwrap();
    disk.fill();
    // What is left of the file's last page may take a few more records.
    let answered = async || match client.kv("secret").get("app").await {
        Err(error) => Ok(error),
        Ok(_) => Err("a secret was told"),
    };
    eventually("there is no room for a record", NOTICE_MAX, answered).await;
    for _ in 0..3 {
        let read = client.kv("secret").get("app").await.err().expect("without a record there is no answer");
        assert_eq!(read.status(), Some(500), "{read}");
        let write = client.kv("secret").put("app", fields(json!({"x": "unrecorded"})), None).await;
        assert_eq!(write.expect_err("without a record nothing changes").status(), Some(500));
    }
    disk.free();
    let secret = eventually("requests are answered again", NOTICE_MAX, async || client.kv("secret").get("app").await).await;
    assert_eq!((secret.version.number, secret.data.unwrap().expose()["x"].clone()), (1, json!("before").into()));
    // Whatever the full disk has cut off, a record begins on a line of its own.
    let text = fs::read_to_string(file).unwrap();
    let last = text.lines().last().unwrap_or_default();
    assert!(serde_json::from_str::<serde_json::Value>(last).is_ok(), "the record after the gap cannot be read: {last}");
    cluster.assert_sound();
}
