//! Events and rotations on real nodes: what changes is told at every node, also when nodes are killed; and secrets are rotated without a refused call.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Stdio;
use std::time::{Duration, Instant};

use client::{Client, Method, StreamItem};
use serde_json::json;
use tests::{Cluster, conclave, fields, turn};

const WAIT: Duration = Duration::from_secs(30);

/// The path of the next event.
async fn next_path(events: &mut client::Events<'_>) -> String {
    loop {
        match tokio::time::timeout(WAIT, events.next()).await.expect("something is told").unwrap() {
            StreamItem::Event(event) => return event.path,
            StreamItem::Connected => {}
            StreamItem::Lost => panic!("nothing was lost"),
        }
    }
}

async fn write(client: &Client, path: &str) {
    client.kv("secret").put(path, fields(json!({ "a": "b" })), None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_are_followed_from_node_to_node() {
    let mut cluster = Cluster::builder().open().await;
    let (follower, writer) = (cluster.client_beginning_at(0), cluster.client_beginning_at(1));
    let mut events = follower.events().of_type("kv-v2/*").below("secret/data/app/");
    assert!(matches!(tokio::time::timeout(WAIT, events.next()).await, Ok(Ok(StreamItem::Connected))));
    write(&writer, "other").await;
    for name in ["app/1", "app/2"] {
        write(&writer, name).await;
        assert_eq!(next_path(&mut events).await, format!("secret/data/{name}"));
    }
    cluster.nodes[0].kill();
    // A write that is forwarded to a dead leader has an unknown outcome.
    cluster.leader().await;
    write(&writer, "app/3").await;
    write(&writer, "app/4").await;
    assert_eq!(next_path(&mut events).await, "secret/data/app/3", "another node continues where that one has ended");
    assert_eq!(next_path(&mut events).await, "secret/data/app/4");
}

#[tokio::test(flavor = "multi_thread")]
async fn vaults_clients_follow_by_websocket() {
    let cluster = Cluster::builder().open().await;
    let mut socket = TcpStream::connect((Ipv4Addr::LOCALHOST, cluster.nodes[0].api_port)).unwrap();
    socket.set_read_timeout(Some(WAIT)).unwrap();
    // The key and its answer are those of RFC 6455, section 1.3.
    let request = format!(
        "GET /v1/sys/events/subscribe/kv*?json=true HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nX-Vault-Token: {}\r\n\r\n",
        cluster.keys().root_token
    );
    socket.write_all(request.as_bytes()).unwrap();
    let mut reader = BufReader::new(socket);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert!(reader.read_line(&mut head).unwrap() > 0, "{head}");
    }
    assert!(
        head.starts_with("HTTP/1.1 101 ") && head.to_lowercase().contains("sec-websocket-accept: s3pplmbitxaq9kygzzhzrbk+xoo="),
        "{head}"
    );
    write(&cluster.client_at(1), "app").await;
    // A text in one frame, with its length in 16 bits.
    let mut frame = [0; 4];
    reader.read_exact(&mut frame).unwrap();
    assert_eq!(frame[..2], [0x81, 126]);
    let mut text = vec![0; usize::from(u16::from_be_bytes([frame[2], frame[3]]))];
    reader.read_exact(&mut text).unwrap();
    let event: serde_json::Value = serde_json::from_slice(&text).unwrap();
    let metadata = &event["data"]["event"]["metadata"];
    assert_eq!(
        (&event["data"]["event_type"], &metadata["path"], &metadata["modified"]),
        (&json!("kv-v2/data-write"), &json!("secret/data/app"), &json!("true"))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_asks_for_a_rotation_and_sees_what_it_waits_for() {
    let cluster = Cluster::builder().open().await;
    let client = cluster.client_at(0);
    write(&client, "login").await;
    for (path, body) in [
        ("sys/mounts/rotation", json!({ "type": "rotation" })),
        ("rotation/providers/google", json!({ "type": "google-console" })),
        (
            "rotation/secrets/login",
            json!({ "provider": "google", "target": "secret/login", "oauth_client": "id", "rotation_period": "720h" }),
        ),
    ] {
        client.request(Method::Post, path).body(&body).send().await.unwrap();
    }
    let rotation = client.rotation("rotation");
    let status = rotation.status("login").await.unwrap();
    assert!(status.state == "new" && status.next_rotation_time.is_some() && status.current.is_none(), "{status:?}");
    rotation.rotate("login").await.unwrap();
    let begin = Instant::now();
    while rotation.status("login").await.unwrap().state != "waiting for a person" {
        assert!(begin.elapsed() < WAIT, "{:?}", rotation.status("login").await);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(rotation.acknowledge("login", "nobody", None).await.is_err_and(|error| error.to_string().contains("no consumer is called")));
}

/// The demonstration is the whole product: real nodes, a provider over HTTP, a consumer that never pauses, and a leader that is killed.
#[test]
fn secrets_are_rotated_without_a_refused_call_while_the_leader_is_killed() {
    let _turn = turn();
    let mut demo = std::process::Command::new(conclave())
        .args(["dev", "--demo", "rotation", "--port", "0"])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let (begin, mut kills, mut is_published, mut is_deleted, mut lines) = (Instant::now(), 0, false, false, Vec::new());
    for line in BufReader::new(demo.stdout.take().unwrap()).lines() {
        let line = line.unwrap();
        kills += usize::from(line.contains("leads, and is killed"));
        // After a kill: the next one would come while a secret is created now and then, which takes minutes to find out about.
        is_published |= kills > 0 && line.contains("published version");
        is_deleted |= kills > 0 && line.contains(" deleted ");
        let refused = line.split_once("accepted, ").map(|(_, rest)| rest.to_owned());
        lines.push(line);
        assert!(refused.is_none_or(|refused| refused == "0 refused"), "{}", lines.join("\n"));
        if is_published && is_deleted || begin.elapsed() > Duration::from_secs(400) {
            break;
        }
    }
    rustix::process::kill_process(rustix::process::Pid::from_child(&demo), rustix::process::Signal::INT).unwrap();
    demo.wait().unwrap();
    assert!(is_published && is_deleted, "{}", lines.join("\n"));
}
