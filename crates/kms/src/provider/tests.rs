//! The provider against a stand-in for a node, which "encrypts" by naming the version.

use std::sync::Mutex;

use axum::Router;
use axum::body::Bytes;
use axum::http::{HeaderMap, StatusCode, Uri};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::*;
use crate::limit;

struct Node {
    token: &'static str,
    version: u32,
    created: u64,
    can_decrypt: bool,
    renewals: u32,
}

type SharedNode = Arc<Mutex<Node>>;

fn answer(node: &mut Node, path: &str, token: &str, body: &Value) -> (StatusCode, Value) {
    let denied = || (StatusCode::FORBIDDEN, json!({ "errors": ["permission denied"] }));
    if token != node.token {
        return denied();
    }
    let data = match path {
        "/v1/team/transit/encrypt/k8s" => {
            json!({ "ciphertext": format!("vault:v{}:{}", node.version, body["plaintext"].as_str().unwrap()) })
        }
        "/v1/team/transit/decrypt/k8s" if node.can_decrypt => {
            let text = body["ciphertext"].as_str().unwrap().rsplit_once(':').unwrap().1;
            if text == "b3RoZXI=" {
                return (StatusCode::BAD_REQUEST, json!({ "errors": ["cipher: message authentication failed"] }));
            }
            json!({ "plaintext": text })
        }
        "/v1/team/transit/keys/k8s" => json!({ "keys": { "1": 5, node.version.to_string(): node.created } }),
        "/v1/auth/token/lookup-self" => json!({ "ttl": 2, "renewable": true, "period": 2 }),
        "/v1/auth/token/renew-self" => {
            node.renewals += 1;
            json!({})
        }
        _ => return denied(),
    };
    (StatusCode::OK, json!({ "request_id": "r", "data": data }))
}

/// The node, its address, and the task that serves it.
async fn node() -> (SharedNode, String, JoinSet<()>) {
    let node = Arc::new(Mutex::new(Node { token: "first", version: 1, created: 5, can_decrypt: true, renewals: 0 }));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    let shared = node.clone();
    let handler = async move |uri: Uri, headers: HeaderMap, body: Bytes| {
        let token = headers.get("x-vault-token").map_or("", |token| token.to_str().unwrap());
        let (status, answer) = answer(&mut shared.lock().unwrap(), uri.path(), token, &serde_json::from_slice(&body).unwrap_or_default());
        (status, answer.to_string())
    };
    let mut tasks = JoinSet::new();
    tasks.spawn(async move { axum::serve(listener, Router::new().fallback(handler)).await.unwrap() });
    (node, address, tasks)
}

fn provider(address: &str, token_file: Option<std::path::PathBuf>) -> Provider {
    let client = limit(Client::builder().addresses([address]).token("first".to_owned().into()).retries_max(2)).build().unwrap();
    let key = KeyPath::new(None, "/team/transit/", "k8s").unwrap();
    Provider::new(Session::open(client, token_file, |_| {}).unwrap(), key, |_| {})
}

async fn status_of(provider: &Provider) -> StatusResponse {
    provider.status(Request::new(StatusRequest {})).await.unwrap().into_inner()
}

async fn encrypt(provider: &Provider, plaintext: &[u8]) -> Result<EncryptResponse, Status> {
    let request = EncryptRequest { plaintext: plaintext.to_vec(), uid: "u".to_owned() };
    provider.encrypt(Request::new(request)).await.map(Response::into_inner)
}

async fn decrypt(provider: &Provider, ciphertext: &[u8], key_id: &str) -> Result<Vec<u8>, Status> {
    let request = DecryptRequest { ciphertext: ciphertext.to_vec(), key_id: key_id.to_owned(), ..DecryptRequest::default() };
    provider.decrypt(Request::new(request)).await.map(|response| response.into_inner().plaintext)
}

#[tokio::test]
async fn status_and_encrypt_name_the_same_version() {
    let (node, address, _tasks) = node().await;
    let provider = provider(&address, None);
    let mut seen = Vec::new();
    // The last one is a key that was deleted and created again.
    for (version, created) in [(1, 5), (2, 70), (2, 90)] {
        {
            let mut node = node.lock().unwrap();
            (node.version, node.created) = (version, created);
        }
        let status = status_of(&provider).await;
        assert_eq!((status.version.as_str(), status.healthz.as_str()), ("v2", "ok"));
        assert!(!seen.contains(&status.key_id), "{}", status.key_id);
        let encrypted = encrypt(&provider, b"data key").await.unwrap();
        assert_eq!(encrypted.key_id, status.key_id);
        assert_eq!(decrypt(&provider, &encrypted.ciphertext, &encrypted.key_id).await.unwrap(), b"data key");
        seen.push(status.key_id);
    }
    assert_eq!(seen[0], "team/transit/k8s#1@5");
}

#[tokio::test]
async fn a_provider_that_cannot_decrypt_is_not_healthy() {
    let (node, address, _tasks) = node().await;
    node.lock().unwrap().can_decrypt = false;
    let status = status_of(&provider(&address, None)).await;
    assert!(status.healthz.contains("permission denied") && status.key_id.is_empty(), "{}", status.healthz);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_is_away_is_reported_before_kubernetes_gives_up() {
    let closed = "127.0.0.1:1".parse().unwrap();
    // This one accepts connections, and never answers.
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for address in [closed, silent.local_addr().unwrap()] {
        let begin = Instant::now();
        let provider = provider(&format!("http://{address}"), None);
        let status = status_of(&provider).await;
        assert!(begin.elapsed() < Duration::from_secs(3) && status.healthz != "ok" && !status.healthz.is_empty());
        let code = encrypt(&provider, b"data key").await.err().unwrap().code();
        assert!(matches!(code, Code::Unavailable | Code::DeadlineExceeded), "{code}");
    }
}

#[tokio::test]
async fn what_is_too_large_or_of_another_key_is_refused_with_the_reason() {
    let (_node, address, _tasks) = node().await;
    let provider = provider(&address, None);
    let refused = encrypt(&provider, &[0; 1000]).await.err().unwrap();
    assert!(refused.message().contains("1024"), "{refused}");
    assert_eq!(decrypt(&provider, b"k8s:enc", "").await.unwrap_err().code(), Code::InvalidArgument);
    let refused = decrypt(&provider, b"vault:v1:b3RoZXI=", "transit/old#1@5").await.unwrap_err();
    assert!(refused.message().starts_with("encrypted by transit/old, but"), "{refused}");
}

#[tokio::test]
async fn a_token_is_renewed_and_taken_from_its_file_again() {
    let (node, address, _tasks) = node().await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let write = |token: &str| {
        #[expect(clippy::disallowed_methods, reason = "a test file")]
        std::fs::write(&file, token).unwrap();
    };
    write("first\n");
    let provider = provider(&address, Some(file.clone()));
    assert_eq!(provider.session.time_to_renewal().await, Some(Duration::from_secs(1)), "at half of two seconds");
    let begin = Instant::now();
    let twice = async {
        while node.lock().unwrap().renewals < 2 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        () = provider.session.keep_renewed() => panic!("it never ends"),
        waited = tokio::time::timeout(Duration::from_secs(30), twice) => waited.expect("it is renewed twice"),
    }
    assert!(begin.elapsed() >= Duration::from_secs(2), "and no sooner");
    node.lock().unwrap().token = "second";
    assert!(status_of(&provider).await.healthz.contains("permission denied"));
    write("second\n");
    assert_eq!(status_of(&provider).await.healthz, "ok");
    // The old one stays in use.
    write("");
    assert_eq!(status_of(&provider).await.healthz, "ok");
}

#[test]
fn a_key_has_one_name_however_its_namespace_is_given() {
    for (namespace, mount) in [(Some("team"), "transit"), (Some("team/"), "/transit/"), (None, "team/transit")] {
        assert_eq!(KeyPath::new(namespace, mount, "k8s").unwrap().whole, "team/transit/k8s");
    }
    assert!(matches!(KeyPath::new(None, "transit", "a/b"), Err(KeyPathError::Name(_))));
    assert!(matches!(KeyPath::new(None, &"m".repeat(1000), "a"), Err(KeyPathError::TooLong(_))));
}
