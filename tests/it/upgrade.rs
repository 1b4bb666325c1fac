//! Releases of two feature levels on real nodes: a debug build plays the older one. With `CONCLAVE_OLD_BINARY` a real one is taken.

use std::path::PathBuf;
use std::time::Duration;

use client::Method;
use serde_json::{Value, json};
use tests::raw::request;
use tests::{Cluster, Command, Load, eventually, fields};

/// Plays a release that knows the first level only.
const OLD_RELEASE: (&str, &str) = ("CONCLAVE_TEST_FEATURE_LEVEL_MAX", "1");
/// A program of a release before levels.
const OLD_BINARY: &str = "CONCLAVE_OLD_BINARY";
/// The highest feature level that this release knows.
const NEWEST: u32 = 6;
const END_MAX: Duration = Duration::from_secs(20);

async fn status(cluster: &Cluster, at: usize) -> Value {
    let response = cluster.client_at(at).request(Method::Get, "sys/storage/raft/feature-level").send().await.unwrap();
    response.json::<Value>().unwrap()["data"].clone()
}

fn play_old(cluster: &mut Cluster, at: usize, old: bool) {
    let node = &mut cluster.nodes[at];
    node.environment = if old { vec![OLD_RELEASE] } else { Vec::new() };
    node.program = std::env::var_os(OLD_BINARY).map(PathBuf::from).filter(|_| old);
}

async fn exchange(cluster: &mut Cluster, at: usize, old: bool) {
    cluster.nodes[at].terminate();
    tokio::task::block_in_place(|| cluster.nodes[at].wait(END_MAX));
    play_old(cluster, at, old);
    cluster.restart(at).await;
    cluster.unseal_at(&[at]).await;
    cluster.client_at(at).kv("secret").put("upgrade", fields(json!({ "at": at })), None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_upgraded_node_by_node_and_an_older_release_then_refuses_its_data() {
    let mut cluster = Cluster::builder().more("feature_level_raise_after = \"never\"").lay_out();
    (0..3).for_each(|at| play_old(&mut cluster, at, true));
    // A release before this one does not know the key.
    if std::env::var_os(OLD_BINARY).is_some() {
        cluster.reconfigure(&[0, 1, 2], "");
    }
    cluster.start().await;
    cluster.init().await;
    cluster.unseal_everywhere().await;
    cluster.mount("secret").await;

    // From here on both releases serve side by side, with writers and readers at each node.
    let load = Load::start(&cluster, 1);
    exchange(&mut cluster, 0, false).await;
    let shown = status(&cluster, 0).await;
    assert_eq!((&shown["level"], &shown["level_common"]), (&json!(1), &json!(1)), "{shown}");
    let raise = |cluster: &Cluster, at: usize| {
        let client = cluster.client_at(at);
        async move { client.request(Method::Post, "sys/storage/raft/feature-level").body(&json!({ "level": 2 })).send().await }
    };
    let refused = raise(&cluster, 0).await.err().unwrap().to_string();
    assert!(refused.contains("n2") && refused.contains("upgrade them first"), "{refused}");
    // The older nodes would let people in without it.
    let second_factor = json!({ "issuer": "Acme" });
    let create = |cluster: &Cluster| {
        let (client, body) = (cluster.client_at(0), second_factor.clone());
        async move { client.request(Method::Post, "identity/mfa/method/totp").body(&body).send().await }
    };
    let refused = create(&cluster).await.err().unwrap().to_string();
    assert!(refused.contains("feature level"), "{refused}");
    for at in 1..3 {
        exchange(&mut cluster, at, false).await;
    }
    // Back, and forth again: nothing has been written that the older release could not read.
    exchange(&mut cluster, 1, true).await;
    exchange(&mut cluster, 1, false).await;
    let report = load.stop().await;
    println!("{} writes were acknowledged meanwhile, {} calls failed", report.writes.len(), report.failures.len());
    report.assert_all_kept(&cluster.client()).await;
    assert!(report.writes.len() > 50, "{:?}", report.failures_by_text());

    let told = Command::new("operator upgrade raise")
        .arg(format!("-address={}", cluster.nodes[2].api_address()))
        .env("CONCLAVE_TOKEN", &cluster.keys().root_token)
        .run()
        .expect_code(0);
    assert!(told.stdout.contains("Feature Level"), "{}", told.stdout);
    for at in 0..3 {
        eventually("the level is applied", Duration::from_secs(5), async || {
            let shown = status(&cluster, at).await;
            if shown["level"] == NEWEST { Ok(()) } else { Err(shown.to_string()) }
        })
        .await;
    }

    assert!(create(&cluster).await.is_ok());

    cluster.nodes[2].terminate();
    tokio::task::block_in_place(|| cluster.nodes[2].wait(END_MAX));
    play_old(&mut cluster, 2, true);
    cluster.nodes[2].start();
    let ended = tokio::task::block_in_place(|| cluster.nodes[2].wait(END_MAX));
    assert_ne!(ended.code(), Some(0));
    let trace = cluster.nodes[2].trace();
    if std::env::var_os(OLD_BINARY).is_none() {
        assert!(trace.contains(&format!("feature level {NEWEST}")) && trace.contains("or newer here"), "{}", cluster.nodes[2].tail());
    } else {
        assert!(trace.contains("has version 2, this release reads up to 1"), "{}", cluster.nodes[2].tail());
    }
    play_old(&mut cluster, 2, false);
    cluster.restart(2).await;
    cluster.unseal_at(&[2]).await;
    report.assert_all_kept(&cluster.client_at(2)).await;
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_that_does_not_fit_is_refused_before_it_is_a_member() {
    let mut cluster = Cluster::builder().managed("").nodes(2).lay_out();
    cluster.nodes[1].environment = vec![OLD_RELEASE];
    cluster.start().await;
    cluster.init().await;
    cluster.unseal_at(&[0]).await;
    let first = &cluster.nodes[0];
    let made = Command::new("operator join-token -format=json").to(&first.api_address(), &cluster.keys().root_token).run();
    let made = made.expect_code(0).json();
    let join = |cluster: &Cluster| {
        let body = json!({ "leader_api_addr": cluster.nodes[0].api_address(), "join_token": made["join_token"] });
        let answer = request(cluster.nodes[1].api_port, "PUT /v1/sys/storage/raft/join", &[], &body.to_string());
        (answer.status, answer.body)
    };
    let (status, says) = join(&cluster);
    assert!(status == 400 && says.contains(&format!("feature level {NEWEST}")) && says.contains("or newer here"), "{status} {says}");
    let voters = async |cluster: &Cluster| {
        let answer = cluster.client_at(0).request(Method::Get, "sys/ha-status").send().await.unwrap();
        let answer: Value = answer.json().unwrap();
        answer["data"]["nodes"].as_array().unwrap().iter().map(|node| node["feature_level_max"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(voters(&cluster).await, [json!(NEWEST)], "it is no member");

    // The token was not used up: the same node joins with another release.
    cluster.nodes[1].kill();
    cluster.nodes[1].environment.clear();
    cluster.restart(1).await;
    assert_eq!(join(&cluster).0, 200);
    eventually("the seals have come", END_MAX, async || match cluster.client_at(1).sys().seal_status().await {
        Ok(status) if status.initialized => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
    cluster.unseal_at(&[1]).await;
    assert_eq!(voters(&cluster).await, [json!(NEWEST), json!(NEWEST)]);
    cluster.assert_sound();
}
