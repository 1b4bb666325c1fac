//! A quota is one for the whole cluster, whichever nodes a client speaks to.
//!
//! Intervals are so long that none ends in a test. Of what is let through only so much is certain: a node that does not hear from the leader in time has a part
//! of the limit for itself.

use std::time::{Duration, Instant};

use client::Method;
use serde_json::json;
use tests::Cluster;
use tests::raw::{Answer, request};

/// A hundred years: none ends before 2070.
const INTERVAL: &str = "876000h";

async fn limited(rate: u64) -> Cluster {
    let cluster = Cluster::builder().open().await;
    let quota = json!({ "rate": rate, "interval": INTERVAL, "path": "secret" });
    cluster.client_at(0).request(Method::Post, "sys/quotas/rate-limit/secret").body(&quota).send().await.unwrap();
    cluster
}

/// The answers to `count` requests, sent to all nodes in turn, and how many of them may have been counted twice: by the leader, and by a node that
/// stopped waiting for its answer.
fn send(cluster: &Cluster, count: usize) -> (Vec<Answer>, usize) {
    let token = format!("X-Vault-Token: {}", cluster.keys().root_token);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.api_port).collect();
    let (mut answers, mut slow) = (Vec::new(), 0);
    for port in ports.iter().cycle().take(count) {
        let began = Instant::now();
        answers.push(request(*port, "GET /v1/secret/data/none", &[&token], ""));
        slow += usize::from(began.elapsed() >= Duration::from_millis(500));
    }
    (answers, slow)
}

fn passed(answers: &[Answer]) -> usize {
    answers.iter().filter(|answer| answer.status == 404).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_asks_all_nodes_has_one_limit_and_not_three() {
    let mut cluster = limited(30).await;
    let (answers, slow) = send(&cluster, 150);
    let passed = passed(&answers);
    assert!(passed + slow >= 30 && passed <= 60, "{passed} of 150 were let through");
    let refused: Vec<&Answer> = answers.iter().filter(|answer| answer.status == 429).collect();
    assert_eq!(refused.len() + passed, 150);
    for answer in refused {
        assert_eq!(answer.error(), r#"request path "secret/data/none": rate limit quota exceeded"#);
        let number = |name: &str| answer.header(name).and_then(|value| value.parse::<u64>().ok());
        assert!(number("retry-after").is_some_and(|seconds| seconds > 0), "{answer:?}");
        assert_eq!(number("x-ratelimit-limit"), Some(30));
        assert!(number("x-ratelimit-reset").is_some());
    }
    // By gRPC too.
    let channel = tonic::transport::Endpoint::from_shared(format!("http://127.0.0.1:{}", cluster.nodes[0].api_port)).unwrap();
    let mut call = tonic::Request::new(proto::kv::GetRequest { mount: "secret".into(), path: "none".into(), version: 0 });
    call.metadata_mut().insert("x-vault-token", cluster.keys().root_token.parse().unwrap());
    let refused = proto::kv::kv_client::KvClient::new(channel.connect().await.unwrap()).get(call).await.err().unwrap();
    assert_eq!(refused.code(), tonic::Code::ResourceExhausted, "{refused}");
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn another_leader_goes_on_counting_where_the_last_one_was() {
    let mut cluster = limited(90).await;
    let (before, slow_before) = send(&cluster, 60);
    assert_eq!(passed(&before), 60);
    let old = cluster.leader().await;
    cluster.client_at(old).request(Method::Post, "sys/step-down").send().await.unwrap();
    assert_ne!(cluster.leader().await, old);
    let (after, slow_after) = send(&cluster, 200);
    let after = passed(&after);
    assert!(after + slow_before + slow_after >= 30 && after <= 75, "{after} more were let through");
    cluster.assert_sound();
}
