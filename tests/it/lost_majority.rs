//! The days on which a cluster cannot come back by itself: most of its members are lost for good, or all of them are elsewhere.

use std::os::unix::fs::MetadataExt as _;
use std::time::Duration;

use client::Method;
use serde_json::json;
use tests::raw::request;
use tests::{Cluster, Command, Output, eventually, fields};

/// Longer than a survivor takes to call those that were given up.
const TOLD_MAX: Duration = Duration::from_secs(60);

/// A user that owns nothing.
const NOBODY: u32 = 65_534;

fn recover(cluster: &Cluster, at: usize) -> Output {
    let node = &cluster.nodes[at];
    let command = Command::new("operator members recover").arg(&node.id).arg(format!("-config={}", node.config_file().display()));
    tokio::task::block_in_place(|| command.run())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_survivor_goes_on_alone_and_tells_the_lost_members_should_they_come_back() {
    let mut cluster = Cluster::builder().open().await;
    cluster.client().kv("secret").put("x", fields(json!({ "a": 1 })), None).await.unwrap();
    cluster.await_caught_up(0, TOLD_MAX).await;
    let token = cluster.keys().root_token.clone();

    // With two of three there is no need.
    cluster.nodes[0].stop();
    let refused = recover(&cluster, 0).expect_code(1);
    assert!(refused.stderr.contains("n2 at https://") && refused.stderr.contains("members remove"), "{refused:?}");
    cluster.restart(0).await;
    cluster.unseal_at(&[0]).await;

    // Without a quorum there is what this node has, and a trace that says what is wrong.
    cluster.nodes[1].kill();
    cluster.nodes[2].kill();
    let saved = cluster.folder().join("stale.snap");
    let save = Command::new("operator snapshot save -stale").arg(&saved).to(&cluster.nodes[0].api_address(), &token);
    tokio::task::block_in_place(|| save.run().expect_code(0));
    let told = request(cluster.nodes[0].api_port, "GET /v1/sys/host-info", &[&format!("X-Vault-Token: {token}")], "");
    assert_eq!(told.status, 200, "{told:?}");
    cluster.nodes[0].await_trace_after(0, "there is no leader with a quorum", TOLD_MAX).await;
    cluster.nodes[0].await_trace_after(0, "n2 cannot be reached", TOLD_MAX).await;

    cluster.nodes[0].stop();
    // Only root can change the owner of a folder; for other users this part is left out.
    let folder = cluster.nodes[0].data_dir.clone();
    let owner = std::fs::metadata(&folder).unwrap().uid();
    if std::os::unix::fs::chown(&folder, Some(NOBODY), None).is_ok() {
        assert!(recover(&cluster, 0).expect_code(1).stderr.contains("belongs to the user 65534"));
        std::os::unix::fs::chown(&folder, Some(owner), None).unwrap();
    }
    let done = recover(&cluster, 0).expect_code(0);
    assert!(done.stdout.contains("n1 is the only member") && done.stdout.contains("n2 at https://"), "{done:?}");
    assert!(recover(&cluster, 0).expect_code(1).stderr.contains("the only voter already"));
    cluster.restart(0).await;
    cluster.unseal_at(&[0]).await;
    let survivor = cluster.client_at(0);
    let kv = survivor.kv("secret");
    eventually("what it had is there", TOLD_MAX, async || kv.get("x").await.map(drop)).await;
    kv.put("y", fields(json!({ "b": 2 })), None).await.unwrap();

    // The lost ones do not know a key of later times.
    let rotate = Command::new("operator rotate").to(&cluster.nodes[0].api_address(), &token);
    tokio::time::sleep(Duration::from_secs(3)).await;
    tokio::task::block_in_place(|| rotate.run().expect_code(0));
    // Together they would be a majority of the members that they know.
    for at in [1, 2] {
        cluster.nodes[at].start();
    }
    for at in [1, 2] {
        cluster.nodes[at].wait(TOLD_MAX);
        cluster.nodes[at].await_trace_after(0, "THE CLUSTER HAS GONE ON WITHOUT THIS NODE", TOLD_MAX).await;
        cluster.nodes[at].start();
        cluster.nodes[at].wait(TOLD_MAX);
        assert!(cluster.nodes[at].tail().contains("does not start any more"), "{}", cluster.nodes[at].tail());
    }
    kv.get("y").await.unwrap();
    // After a rest, too.
    tokio::time::sleep(Duration::from_secs(12)).await;
    kv.put("z", fields(json!({ "c": 3 })), None).await.unwrap();
}

/// They serve already when the survivor starts.
#[tokio::test(flavor = "multi_thread")]
async fn a_survivor_serves_after_it_has_ended_lost_members_that_were_open() {
    let mut cluster = Cluster::builder().open().await;
    cluster.client().kv("secret").put("x", fields(json!({ "a": 1 })), None).await.unwrap();
    cluster.await_caught_up(0, TOLD_MAX).await;
    cluster.kill_all();
    recover(&cluster, 0).expect_code(0);
    for at in [1, 2] {
        cluster.restart(at).await;
    }
    cluster.unseal_at(&[1, 2]).await;
    cluster.restart(0).await;
    cluster.unseal_at(&[0]).await;
    for at in [1, 2] {
        cluster.nodes[at].wait(TOLD_MAX);
    }
    tokio::time::sleep(Duration::from_secs(12)).await;
    let client = cluster.client_at(0);
    let write = client.kv("secret");
    tests::within("a write", Duration::from_secs(10), write.put("y", fields(json!({ "b": 2 })), None)).await.unwrap();
}

/// An operator's mistake: the node was only cut off.
#[tokio::test(flavor = "multi_thread")]
async fn members_that_were_never_lost_go_on_whoever_says_that_they_were() {
    let mut cluster = Cluster::builder().open().await;
    cluster.nodes[2].stop();
    let client = cluster.client_at(0);
    client.kv("secret").put("x", fields(json!({ "a": 1 })), None).await.unwrap();
    let node = &cluster.nodes[2];
    let forced = Command::new("operator members recover -force").arg(&node.id).arg(format!("-config={}", node.config_file().display()));
    tokio::task::block_in_place(|| forced.run().expect_code(0));
    cluster.restart(2).await;
    cluster.unseal_at(&[2]).await;
    cluster.nodes[2].await_trace_after(0, "DOES NOT END", TOLD_MAX).await;
    for at in [0, 1] {
        cluster.nodes[at].await_trace_after(0, "A MEMBER HAS GONE ON ALONE", TOLD_MAX).await;
        assert!(cluster.nodes[at].is_running());
        cluster.client_at(at).kv("secret").get("x").await.unwrap();
    }
    client.kv("secret").put("y", fields(json!({ "b": 2 })), None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_may_move_at_once() {
    let mut cluster = Cluster::builder().open().await;
    cluster.client().kv("secret").put("x", fields(json!({ "a": 1 })), None).await.unwrap();
    cluster.kill_all();
    cluster.move_nodes(&[0, 1, 2]);
    for at in 0..3 {
        cluster.nodes[at].start();
    }
    for at in 0..3 {
        cluster.await_answer(at).await;
    }
    cluster.unseal_everywhere().await;
    eventually("the secret is read", TOLD_MAX, async || cluster.client().kv("secret").get("x").await.map(drop)).await;
    eventually("the cluster knows where its members are", TOLD_MAX, async || {
        let told = cluster.client().request(Method::Get, "sys/ha-status").send().await.map_err(|error| error.to_string())?;
        let text = String::from_utf8_lossy(told.body()).into_owned();
        let is_known = cluster.nodes.iter().all(|node| text.contains(&node.cluster_address()) && text.contains(&node.api_address()));
        if is_known { Ok(()) } else { Err(text) }
    })
    .await;
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_leader_follows_who_has_moved_alone() {
    let mut cluster = Cluster::builder().open().await;
    let leader = cluster.leader().await;
    let moved = (leader + 1) % 3;
    cluster.nodes[moved].kill();
    cluster.move_nodes(&[moved]);
    let node = &cluster.nodes[moved];
    let update = Command::new("operator members update").arg(&node.id);
    let update = update.arg(format!("-cluster-addr={}", node.cluster_address())).arg(format!("-api-addr={}", node.api_address()));
    let update = update.to(&cluster.nodes[leader].api_address(), &cluster.keys().root_token);
    tokio::task::block_in_place(|| update.run().expect_code(0));
    cluster.restart(moved).await;
    cluster.client_at(leader).kv("secret").put("x", fields(json!({ "a": 1 })), None).await.unwrap();
    cluster.await_caught_up(moved, TOLD_MAX).await;
    assert_eq!(cluster.leader().await, leader, "nobody else had to lead first");
}
