//! `kill -9` at a moment of the dice while a snapshot is restored: of the node that was asked, of the leader, of all. What comes back is wholly the
//! state of before or wholly the snapshot's; nothing of the restore is left; and the next one works.
//!
//! The cut at every step of a simulated disk is in `crates/sim/tests/restore.rs`; here table, files and processes are the real ones.

use std::path::Path;
use std::time::Duration;

use client::Method;
use serde_json::{Value, json};
use sim::dice::Dice;
use tests::{Cluster, Command, eventually, fields};

/// `cargo xtask prove` asks for more.
const ROUNDS: u64 = 3;
/// Records of which a state is made: enough for several pieces.
const RECORDS: usize = 12;
const RECORD_BYTES: usize = 300_000;
const SETTLE_MAX: Duration = Duration::from_secs(120);
/// A restore of this size takes about as long, on a machine that has nothing else to do.
const RESTORE: Duration = Duration::from_millis(1_500);

async fn write(cluster: &Cluster, state: &str) {
    let client = cluster.client();
    let padding = "x".repeat(RECORD_BYTES);
    for number in 0..RECORDS {
        let secret = fields(json!({ "state": state, "padding": padding }));
        client.kv("secret").put(&format!("r/{number}"), secret, None).await.unwrap_or_else(|error| panic!("write {number}: {error}"));
    }
}

/// The state that every node has, by every record of it.
async fn state(cluster: &Cluster) -> String {
    let mut found = Vec::new();
    for at in 0..cluster.nodes.len() {
        let client = cluster.client_at(at);
        for number in 0..RECORDS {
            let path = format!("r/{number}");
            let secret = client.kv("secret").get(&path).await.unwrap_or_else(|error| panic!("read {path} at node {at}: {error}"));
            found.push(secret.data.as_ref().unwrap().expose()["state"].as_str().unwrap().to_owned());
        }
    }
    assert!(found.iter().all(|state| *state == found[0]), "half of one state, half of another: {found:?}");
    found.remove(0)
}

async fn progress(cluster: &Cluster) -> Result<Value, String> {
    let answer = cluster.client().request(Method::Get, "sys/storage/raft/snapshot/progress").send().await;
    Ok(answer.map_err(|error| error.to_string())?.json::<Value>().map_err(|error| error.to_string())?["data"].clone())
}

fn restore(address: &str, token: &str, snapshot: &Path) -> tests::Output {
    Command::new("operator snapshot restore").to(address, token).arg(snapshot).run()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_is_killed_at_any_moment_is_done_or_undone() {
    let mut cluster = Cluster::builder().open().await;
    write(&cluster, "saved").await;
    let snapshot = cluster.folder().join("a.snap");
    Command::new("operator snapshot save")
        .to(&cluster.nodes[0].api_address(), &cluster.keys().root_token)
        .arg(&snapshot)
        .run()
        .expect_code(0);
    for round in tests::rounds(ROUNDS) {
        let mut dice = Dice::new(round);
        write(&cluster, "later").await;
        let leader = cluster.leader().await;
        let asked = usize::try_from(dice.within(0..3)).unwrap();
        let victims = match round % 3 {
            0 => vec![0, 1, 2],
            1 => vec![leader],
            _ => vec![asked],
        };
        let (address, token, file) = (cluster.nodes[asked].api_address(), cluster.keys().root_token.clone(), snapshot.clone());
        let restoring = std::thread::spawn(move || restore(&address, &token, &file));
        let after = dice.duration(Duration::ZERO..RESTORE);
        tokio::time::sleep(after).await;
        for &at in &victims {
            cluster.nodes[at].kill();
        }
        let said = tokio::task::block_in_place(|| restoring.join()).unwrap();
        for &at in &victims {
            cluster.restart(at).await;
        }
        cluster.unseal_at(&victims).await;
        let found = state(&cluster).await;
        let what = format!("round {round}: node {asked} is asked, {victims:?} are killed after {after:.0?}: {found}, exit {:?}", said.code);
        if said.code == Some(0) {
            assert_eq!(found, "saved", "{what}: it was said to be done");
        }

        // What is left keeps others waiting until somebody cancels it, or it is old.
        let client = cluster.client();
        eventually("nothing is under way", SETTLE_MAX, async || {
            if progress(&cluster).await?["restore"].is_null() {
                return Ok(());
            }
            let cancelled = client.request(Method::Delete, "sys/storage/raft/snapshot/progress").send().await;
            Err(format!("{:?}", cancelled.map(|answer| answer.status())))
        })
        .await;
        assert_eq!(state(&cluster).await, found, "what is left is removed, and nothing else");
        restore(&cluster.nodes[asked].api_address(), &cluster.keys().root_token, &snapshot).expect_code(0);
        assert_eq!(state(&cluster).await, "saved");
        for node in &cluster.nodes {
            // Raft's own snapshots have such a name while they are written.
            eventually(&format!("{} keeps no temporary file", node.id), Duration::from_secs(20), async || {
                let files = std::fs::read_dir(node.data_dir.join("snapshots")).unwrap();
                let left: Vec<_> =
                    files.map(|file| file.unwrap().file_name().into_string().unwrap()).filter(|name| name.ends_with(".tmp")).collect();
                if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
            })
            .await;
        }
        println!("{what}");
    }
    cluster.assert_sound();
}
