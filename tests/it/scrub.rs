//! Rot in the files of a running node: it is found before it is needed, named, shown, and mended.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use tests::{Cluster, Load, eventually};
use tokio::time::sleep;

const FOUND_MAX: Duration = Duration::from_secs(20);

fn first_in(folder: &Path, suffix: &str) -> PathBuf {
    let mut found: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
    found.retain(|path| path.to_string_lossy().ends_with(suffix));
    found.sort();
    found.into_iter().next().unwrap_or_else(|| panic!("no {suffix} in {}", folder.display()))
}

/// Turns a bit over at each of `offsets`, in place: the node has the file open.
fn flip(file: &Path, offsets: impl IntoIterator<Item = u64>) {
    let open = fs::OpenOptions::new().read(true).write(true).open(file).unwrap();
    for offset in offsets {
        let mut byte = [0];
        open.read_exact_at(&mut byte, offset).unwrap();
        open.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
    }
}

fn metric(cluster: &Cluster, at: usize, name: &str) -> Option<f64> {
    let token = format!("X-Vault-Token: {}", cluster.keys().root_token);
    let answer = tests::raw::request(cluster.nodes[at].api_port, "GET /v1/sys/metrics?format=prometheus", &[&token], "");
    answer.body.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
}

/// Of the member at `at`, what a check shows that another node asks for.
fn checked(cluster: &Cluster, at: usize) -> Value {
    let other = (at + 1) % 3;
    let check =
        tests::Command::new("operator check -format=json").to(&cluster.nodes[other].api_address(), &cluster.keys().root_token).run();
    let data = check.json();
    let members = data["data"]["members"].as_array().unwrap();
    members.iter().find(|member| member["node_id"] == *cluster.nodes[at].id).unwrap().clone()
}

/// Waits until the trace says of what is new in it that something of `name` was found and `told`.
async fn await_found(cluster: &Cluster, at: usize, from: usize, name: &str, told: &str) {
    let node = &cluster.nodes[at];
    eventually(&format!("{name} is found: {told}"), FOUND_MAX, async || {
        let trace = node.trace()[from..].to_owned();
        let is_told = |text: &str| trace.lines().any(|line| line.contains(text) && line.contains(name));
        if is_told("data on the disk is damaged") && is_told(told) { Ok(()) } else { Err(trace) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rot_in_a_running_node_is_found_named_and_mended() {
    let lines = "snapshot_interval = \"2s\"\n  snapshot_threshold = 100\n  scrub_interval = \"1s\"";
    let mut cluster = Cluster::builder().storage(lines).open().await;
    let load = Load::start(&cluster, 2);
    sleep(Duration::from_secs(3)).await;
    eventually("every node has made a snapshot", FOUND_MAX, async || {
        let has_one = |node: &tests::Node| fs::read_dir(node.data_dir.join("snapshots")).unwrap().next().is_some();
        if cluster.nodes.iter().all(has_one) { Ok(()) } else { Err("not yet") }
    })
    .await;
    let report = load.stop().await;
    let victim = (cluster.leader().await + 1) % 3;
    let data = cluster.nodes[victim].data_dir.clone();
    // One that is replaced at the next look would take the rot with it.
    let snapshots = || fs::read_dir(data.join("snapshots")).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>();
    eventually("a snapshot that stays", FOUND_MAX, async || {
        let before = snapshots();
        sleep(Duration::from_secs(3)).await;
        if before.len() == 1 && before == snapshots() { Ok(()) } else { Err(format!("{before:?}")) }
    })
    .await;
    eventually("a complete scrub without a fault", FOUND_MAX, async || match metric(&cluster, victim, "conclave_scrub_faults ") {
        Some(0.0) => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    let before = metric(&cluster, victim, "conclave_scrub_last_complete_timestamp_seconds ").unwrap();

    for file in ["snapshots", "identity", "log"] {
        let from = cluster.nodes[victim].trace().len();
        let (path, offset) = match file {
            "snapshots" => (first_in(&data.join("snapshots"), ".snapshot"), 300),
            "identity" => (data.join("identity"), 20),
            _ => (first_in(&data.join("log"), ".log"), 200),
        };
        flip(&path, [offset]);
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        await_found(&cluster, victim, from, &name, if file == "identity" { "mended=true" } else { "repaired:" }).await;
        eventually("the next scrub finds nothing", FOUND_MAX, async || match checked(&cluster, victim)["scrub"].clone() {
            found if found["faults"] == 0 && found["unmended"] == 0 => Ok(()),
            found => Err(found),
        })
        .await;
        assert!(cluster.nodes[victim].is_running(), "{file}");
    }
    assert!(metric(&cluster, victim, "conclave_scrub_last_complete_timestamp_seconds ").unwrap() > before);
    assert!(data.join("quarantine/000001/reason").exists(), "the damaged snapshot is kept for people");

    // What a table has lost its own node cannot make anew while it runs: it ends, and is rebuilt.
    let from = cluster.nodes[victim].trace().len();
    flip(&first_in(&data.join("table"), ".run"), [33]);
    assert!(!cluster.nodes[victim].wait(FOUND_MAX).success(), "it ends loudly");
    let said = cluster.nodes[victim].trace()[from..].to_owned();
    assert!(said.contains(".run is corrupt") && said.contains("the node ends, and is rebuilt when it is started again"), "{said}");
    cluster.restart(victim).await;
    let said = cluster.nodes[victim].trace()[from..].to_owned();
    assert!(said.contains("what was found damaged is moved aside"), "{said}");
    cluster.await_caught_up(victim, FOUND_MAX).await;
    cluster.unseal_at(&[victim]).await;
    report.assert_all_kept(&cluster.client_at(victim)).await;
    let check =
        tests::Command::new("operator check -format=json").to(&cluster.nodes[victim].api_address(), &cluster.keys().root_token).run();
    assert_eq!(check.expect_code(0).json()["data"]["equal"], true);
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_are_removed_under_a_running_node_are_noticed_and_nothing_is_lost() {
    let mut cluster = Cluster::builder().open().await;
    let load = Load::start(&cluster, 2);
    sleep(Duration::from_secs(2)).await;
    let report = load.stop().await;
    let victim = (cluster.leader().await + 1) % 3;
    // The repair of the log makes the first snapshot.
    for (folder, suffix) in [("log", ".log"), ("snapshots", ".snapshot")] {
        let from = cluster.nodes[victim].trace().len();
        let path = first_in(&cluster.nodes[victim].data_dir.join(folder), suffix);
        fs::remove_file(&path).unwrap();
        await_found(&cluster, victim, from, &path.file_name().unwrap().to_string_lossy(), "repaired: the damaged part").await;
    }
    let from = cluster.nodes[victim].trace().len();
    cluster.nodes[victim].kill();
    cluster.restart(victim).await;
    cluster.await_caught_up(victim, FOUND_MAX).await;
    cluster.unseal_at(&[victim]).await;
    assert!(!cluster.nodes[victim].trace()[from..].contains("moved aside"), "its own files were enough");
    report.assert_all_kept(&cluster.client_at(victim)).await;
    cluster.assert_sound();
}
