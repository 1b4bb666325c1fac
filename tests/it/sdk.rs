//! A service that is written with the Rust SDK alone, and never notices that its token ends, its secret changes and the leader dies.

use std::time::{Duration, Instant};

use client::{Credentials, Method};
use serde::Deserialize;
use serde_json::json;
use tests::{Cluster, fields};

const WAIT: Duration = Duration::from_secs(60);
/// In seconds: the token of the service is renewed, and then replaced. A third of its time is left for a renewal, and an election fits into that.
const TOKEN_TTL: u64 = 15;
const TOKEN_TTL_MAX: u64 = 25;

#[derive(Deserialize)]
struct Database {
    url: String,
    password: String,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_outlives_its_token_a_rotation_and_the_leader() {
    let mut cluster = Cluster::builder().open().await;
    let admin = cluster.client();
    let write = async |path: &str, body: serde_json::Value| {
        let sent = admin.request(Method::Post, path).body(&body).send().await;
        sent.unwrap_or_else(|error| panic!("{path}: {error}"))
    };
    let put = async |password: &str| {
        admin.kv("secret").put("app", fields(json!({ "url": "postgres://db", "password": password })), None).await.unwrap();
    };
    put("one").await;
    let policy = r#"path "secret/data/app" { capabilities = ["read"] } path "sys/events/stream" { capabilities = ["read"] }"#;
    write("sys/policies/acl/app", json!({ "policy": policy })).await;
    write("sys/auth/approle", json!({ "type": "approle" })).await;
    write("auth/approle/role/app", json!({ "token_policies": "app", "token_ttl": TOKEN_TTL, "token_max_ttl": TOKEN_TTL_MAX })).await;
    let role: serde_json::Value = admin.request(Method::Get, "auth/approle/role/app/role-id").send().await.unwrap().data().unwrap();
    let made: serde_json::Value = write("auth/approle/role/app/secret-id", json!({})).await.data().unwrap();
    let secret_id = made["secret_id"].as_str().unwrap().to_owned();

    let credentials = Credentials::app_role(role["role_id"].as_str().unwrap(), secret_id.into());
    let service = admin.with_token(None).log_in(credentials).await.unwrap();
    let mut database = service.kv("secret").watch::<Database>("app").await.unwrap();
    assert_eq!((database.get().url.as_str(), database.get().password.as_str()), ("postgres://db", "one"));

    put("two").await;
    let changed = tokio::time::timeout(WAIT, database.changed()).await.unwrap();
    assert_eq!(changed.password, "two");

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let began = Instant::now();
    // Longer than any of its tokens lives.
    while began.elapsed() < Duration::from_secs(TOKEN_TTL_MAX + 2) {
        let read: Database = service.kv("secret").read("app").await.unwrap();
        assert_eq!(read.password, "two");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    put("three").await;
    let began = Instant::now();
    while database.get().password != "three" {
        assert!(began.elapsed() < WAIT);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
