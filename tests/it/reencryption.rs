//! Every record under new keys, in a cluster that serves: nothing is lost, whoever is killed meanwhile, and what the old keys have made is refused.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use crypto::{AeadKey, OsRng, aead};
use prost::Message;
use proto::stored;
use serde_json::{Value, json};
use tests::raw::request;
use tests::{Cluster, Command, Load, eventually};

/// How long it may take on a busy machine.
const DONE_MAX: Duration = Duration::from_secs(120);

fn ask(cluster: &Cluster, at: usize, line: &str, token: &str, body: &Value) -> (u16, Value) {
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = request(cluster.nodes[at].api_port, line, &[&format!("X-Vault-Token: {token}")], &body);
    (answer.status, if answer.status == 200 { answer.json() } else { Value::Null })
}

/// An open cluster whose members have all told what they know, which they may not have on a busy machine when it was made.
async fn open() -> Cluster {
    let cluster = Cluster::builder().open().await;
    eventually("the cluster is at the newest feature level", DONE_MAX, async || {
        let raised = Command::new("operator upgrade raise").to(&cluster.nodes[0].api_address(), &cluster.keys().root_token).run();
        if raised.code == Some(0) { Ok(()) } else { Err(raised.stderr) }
    })
    .await;
    cluster
}

fn token(cluster: &Cluster, kind: &str) -> String {
    let body = json!({ "type": kind, "policies": ["default"], "ttl": "1h" });
    let (_, made) = ask(cluster, 0, "POST /v1/auth/token/create", &cluster.keys().root_token, &body);
    made["auth"]["client_token"].as_str().unwrap_or_else(|| panic!("no token: {made}")).to_owned()
}

/// What nodes say of a token: 200 where it is good.
fn known(cluster: &Cluster, token: &str) -> Vec<u16> {
    (0..cluster.nodes.len()).map(|at| ask(cluster, at, "GET /v1/auth/token/lookup-self", token, &Value::Null).0).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_record_is_under_new_keys_while_clients_write() {
    let mut cluster = open().await;
    let (service, batch) = (token(&cluster, "service"), token(&cluster, "batch"));
    assert_eq!((known(&cluster, &service), known(&cluster, &batch)), (vec![200; 3], vec![200; 3]));
    let load = Load::start(&cluster, 2);
    let address = cluster.nodes[1].api_address();
    let run = || Command::new("operator reencrypt").to(&address, &cluster.keys().root_token).within(DONE_MAX);
    let done = run().run().expect_code(0);
    assert!(done.stdout.contains("finished") && done.stdout.contains("opens no record"), "{}", done.stdout);
    let shown = run().arg("-status").arg("-format=json").run().expect_code(0).json();
    assert_eq!(shown["oldest_key"], json!(2), "{shown}");
    assert_eq!(known(&cluster, &service), [200; 3], "nobody has to log in again");
    assert_eq!(known(&cluster, &batch), [403; 3], "who had the old keys could have made it");
    assert_eq!(known(&cluster, &token(&cluster, "batch")), [200; 3]);
    let report = load.stop().await;
    assert!(report.failures.is_empty(), "{:?}", report.failures_by_text());
    report.assert_all_kept(&cluster.client()).await;
    // All that there is opens after a restart, whose log holds entries of both times.
    for at in 0..3 {
        cluster.nodes[at].kill();
    }
    cluster.start().await;
    cluster.unseal_everywhere().await;
    report.assert_all_kept(&cluster.client()).await;
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_killed_meanwhile_costs_nothing_and_the_next_one_begins_anew() {
    let mut cluster = open().await;
    let load = Load::start(&cluster, 1);
    for pause in [0, 2300, 3500, 4500] {
        let leader = cluster.leader().await;
        let (status, _) = ask(&cluster, (leader + 1) % 3, "PUT /v1/sys/rotate/reencrypt", &cluster.keys().root_token, &Value::Null);
        assert_eq!(status, 200);
        // The leader looks every two seconds, and begins at its second look.
        tokio::time::sleep(Duration::from_millis(pause)).await;
        cluster.nodes[leader].kill();
        let other = (leader + 1) % 3;
        eventually("the next leader ends it", DONE_MAX, async || {
            match ask(&cluster, other, "GET /v1/sys/rotate/reencrypt", &cluster.keys().root_token, &Value::Null) {
                (200, shown) if shown["data"]["state"] == "finished" => Ok(()),
                (status, shown) => Err(format!("{status}: {shown}")),
            }
        })
        .await;
        cluster.restart(leader).await;
        cluster.unseal_at(&[leader]).await;
    }
    let report = load.stop().await;
    assert!(report.writes.len() > 100, "{:?}", report.failures_by_text());
    report.assert_all_kept(&cluster.client()).await;
    cluster.assert_sound();
}

/// A batch token as docs/storage-format.md describes it, made by who has a keyring and nothing else.
fn forge(keys: &[(String, Vec<u8>)], policy: &str, lives: Duration) -> String {
    let (_, key) = keys.iter().rfind(|(name, _)| name == "the key of batch tokens").expect("a keyring has a value key");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let ends = if lives.is_zero() { 0 } else { (now + lives).as_millis() as u64 };
    let token = stored::Token {
        policies: vec![policy.to_owned()],
        display_name: "forged".to_owned(),
        created_ms: now.as_millis() as u64,
        expires_ms: ends,
        path: "auth/token/create".to_owned(),
        orphan: true,
        namespace_id: "root".to_owned(),
        batch: true,
        ..Default::default()
    };
    let header = [1, 0, 0, 0, 1];
    let key = AeadKey::new(&key[..].try_into().unwrap());
    let sealed = aead::seal(&key, &OsRng::new(), &header, &token.encode_to_vec());
    format!("hvb.{}", URL_SAFE_NO_PAD.encode([&header[..], &sealed].concat()))
}

#[tokio::test(flavor = "multi_thread")]
async fn who_had_the_keyring_is_not_root_and_after_a_reencryption_is_nobody() {
    let mut cluster = open().await;
    let root = cluster.keys().root_token.clone();
    let policy = json!({ "policy": "path \"*\" { capabilities = [\"read\", \"list\"] }" });
    assert_eq!(ask(&cluster, 0, "PUT /v1/sys/policies/acl/reader", &root, &policy).0, 204);
    // A disk and a quorum of the shares of its time.
    let keys = crate::memory::keys(&mut cluster);
    cluster.restart(0).await;
    cluster.unseal_at(&[0]).await;
    let hour = Duration::from_secs(3600);
    let forged = forge(&keys, "reader", hour);
    assert_eq!(known(&cluster, &forged), [200; 3], "this is what such a key is worth");
    for (policy, lives) in [("root", Duration::ZERO), ("root", hour), ("reader", Duration::ZERO)] {
        assert_eq!(known(&cluster, &forge(&keys, policy, lives)), [403; 3], "{policy}, for {lives:?}");
    }
    Command::new("operator reencrypt").to(&cluster.nodes[1].api_address(), &root).within(DONE_MAX).run().expect_code(0);
    assert_eq!(known(&cluster, &forged), [403; 3]);
    assert_eq!(known(&cluster, &forge(&keys, "reader", hour)), [403; 3]);
    cluster.assert_sound();
}
