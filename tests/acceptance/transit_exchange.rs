//! Keys, ciphertexts, signatures and HMACs go from OpenBao to Conclave and back.

use client::{Client, Method, SecretString};
use serde_json::{Value, json};

use crate::needs;
use crate::openbao::OpenBao;
use crate::subject::Subject;

const TEXT: &str = "dGV4dA==";

/// The types that both have, and what they are for.
const TYPES: [(&str, &str); 14] = [
    ("aes256-gcm96", "encrypt"),
    ("aes128-gcm96", "encrypt"),
    ("chacha20-poly1305", "encrypt"),
    ("xchacha20-poly1305", "encrypt"),
    ("rsa-2048", "encrypt"),
    ("rsa-3072", "sign"),
    ("ecdsa-p256", "sign"),
    ("ecdsa-p384", "sign"),
    ("ecdsa-p521", "sign"),
    ("ed25519", "sign"),
    ("mldsa-44", "sign"),
    ("mldsa-87", "sign"),
    ("hmac", "hmac"),
    ("aes256-gcm96", "derived"),
];

async fn write(client: &Client, path: &str, body: Value) -> Value {
    let answer = client.request(Method::Post, path).body(&body).send().await.unwrap_or_else(|error| panic!("{path} {body}: {error}"));
    answer.data().unwrap_or_default()
}

/// What one server makes with a version of a key, the other one can use.
async fn use_both(kind: &str, purpose: &str, name: &str, version: u32, first: &Client, second: &Client) {
    let context = if purpose == "derived" { "YQ==" } else { "" };
    let body = json!({ "plaintext": TEXT, "input": TEXT, "key_version": version, "context": context });
    match purpose {
        "encrypt" | "derived" => {
            let ciphertext = write(first, &format!("transit/encrypt/{name}"), body.clone()).await["ciphertext"].clone();
            let line = format!("transit/decrypt/{name}");
            let opened = write(second, &line, json!({ "ciphertext": ciphertext, "context": context })).await;
            assert_eq!(opened["plaintext"], TEXT, "{kind}");
            if purpose == "derived" {
                assert_eq!(write(second, &format!("transit/encrypt/{name}"), body).await["ciphertext"], ciphertext, "convergent");
            }
        }
        "sign" => {
            let signature = write(first, &format!("transit/sign/{name}"), body).await["signature"].clone();
            let verified = write(second, &format!("transit/verify/{name}"), json!({ "input": TEXT, "signature": signature })).await;
            assert_eq!(verified["valid"], true, "{kind}");
        }
        _ => {
            let line = format!("transit/hmac/{name}");
            assert_eq!(write(first, &line, body.clone()).await, write(second, &line, body).await, "{kind}");
        }
    }
}

/// Creates keys at one server, takes them along to the other, and uses them at both.
async fn exchange(from: &Client, to: &Client, place: &str) {
    for (number, (kind, purpose)) in TYPES.into_iter().enumerate() {
        let name = format!("{place}{number}");
        let mut body = json!({ "type": kind, "exportable": true, "allow_plaintext_backup": true });
        if purpose == "derived" {
            body["derived"] = json!(true);
            body["convergent_encryption"] = json!(true);
        }
        if kind == "hmac" {
            body["key_size"] = json!(64);
        }
        write(from, &format!("transit/keys/{name}"), body).await;
        write(from, &format!("transit/keys/{name}/rotate"), json!({})).await;
        let backup: Value = from.request(Method::Get, &format!("transit/backup/{name}")).send().await.unwrap().data().unwrap();
        write(to, &format!("transit/restore/{name}"), backup).await;
        for version in [1, 2] {
            use_both(kind, purpose, &name, version, from, to).await;
            // OpenBao 2.7.2 panics when it signs with a restored key of ML-DSA, also with its own.
            if !(kind.starts_with("mldsa") && place == "ours") {
                use_both(kind, purpose, &name, version, to, from).await;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_move_between_openbao_and_conclave_with_all_that_they_have_made() {
    let Some(program) = needs::bao() else { return };
    let theirs = OpenBao::start(&program);
    let ours = Subject::start(&program).await;
    let client = |addresses: Vec<String>, token: &str| {
        Client::builder().addresses(addresses).token(SecretString::from(token.to_owned())).build().unwrap()
    };
    let their_client = client(vec![theirs.address().to_owned()], theirs.token());
    let our_client = client(ours.addresses(), ours.token());
    for client in [&their_client, &our_client] {
        write(client, "sys/mounts/transit", json!({ "type": "transit" })).await;
    }
    exchange(&their_client, &our_client, "theirs").await;
    exchange(&our_client, &their_client, "ours").await;
}
