//! Audit devices that send their records to other systems: sockets, syslog, HTTP. A request waits for none of them, and none misses a record.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tests::raw::request;
use tests::{Cluster, eventually, fields, free_ports, pass_over};

const CANARY: &str = "canary-7d20c4";
/// How long records may be on their way.
const ARRIVE_MAX: Duration = Duration::from_secs(60);

/// What a sink has received.
#[derive(Clone, Default)]
struct Received(Arc<Mutex<Vec<u8>>>);

impl Received {
    fn add(&self, bytes: &[u8]) {
        self.0.lock().unwrap().extend_from_slice(bytes);
    }

    fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    /// The records, whatever stands before each: the type, the request's id and the path.
    fn records(&self) -> Vec<(String, String, String)> {
        let text = self.text();
        // The last line may not be there as a whole yet.
        let records = text.split("{\"time\"").skip(1).filter_map(|rest| {
            let record = format!("{{\"time\"{rest}");
            let record = serde_json::Deserializer::from_str(&record).into_iter::<Value>().next()?.ok()?;
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            Some((text(&record["type"]), text(&record["request"]["id"]), text(&record["request"]["path"])))
        });
        records.collect()
    }

    /// Waits for the records of a request and of its answer.
    async fn await_path(&self, what: &str, path: &str) {
        eventually(&format!("{what} has the records of {path}"), ARRIVE_MAX, async || {
            let found = self.records();
            let has = |kind: &str| found.iter().any(|(found, _, at)| found == kind && at == path);
            if has("request") && has("response") { Ok(()) } else { Err(format!("{} records", found.len())) }
        })
        .await;
    }
}

/// Copies what comes by each connection, one after another. Ends with the test's process.
fn serve_tcp(listener: TcpListener) -> Received {
    let received = Received::default();
    let shared = received.clone();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                shared.add(&buffer[..count]);
            }
        }
    });
    received
}

/// Answers each POST with 200, and copies its body and the header `authorization`.
fn serve_http(listener: TcpListener) -> Received {
    let received = Received::default();
    let shared = received.clone();
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let shared = shared.clone();
            thread::spawn(move || {
                let (mut lines, mut writer) = (BufReader::new(stream.try_clone().unwrap()), stream);
                loop {
                    let (mut length, mut line) = (0, String::new());
                    while lines.read_line(&mut line).is_ok_and(|count| count > 2) {
                        let lower = line.to_ascii_lowercase();
                        if let Some(number) = lower.strip_prefix("content-length: ") {
                            length = number.trim().parse().unwrap();
                        }
                        if lower.starts_with("authorization") {
                            shared.add(line.as_bytes());
                        }
                        line.clear();
                    }
                    let mut body = vec![0; length];
                    if length == 0 || lines.read_exact(&mut body).is_err() {
                        return;
                    }
                    shared.add(&body);
                    writer.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").unwrap();
                }
            });
        }
    });
    received
}

async fn enable(cluster: &Cluster, path: &str, kind: &str, options: &[(&str, &str)]) {
    let enabled = cluster.client().sys().audit_enable(path, kind, options).await;
    enabled.unwrap_or_else(|error| panic!("{path}: {error}"));
}

#[tokio::test(flavor = "multi_thread")]
async fn records_reach_sinks_of_every_type() {
    let mut cluster = Cluster::builder().nodes(1).open().await;
    let local = || TcpListener::bind("127.0.0.1:0").unwrap();
    let port = |listener: &TcpListener| listener.local_addr().unwrap().port();
    let mut sinks: BTreeMap<&str, Received> = BTreeMap::new();

    let listener = local();
    let address = listener.local_addr().unwrap().to_string();
    sinks.insert("tcp", serve_tcp(listener));
    enable(&cluster, "tcp", "socket", &[("address", &address)]).await;

    let listener = local();
    let uri = format!("http://127.0.0.1:{}/audit", port(&listener));
    sinks.insert("http", serve_http(listener));
    enable(&cluster, "http", "http", &[("uri", &uri), ("headers", r#"{"Authorization": ["Splunk header-canary"]}"#)]).await;

    let path = cluster.folder().join("stream.sock");
    let (listener, received) = (UnixListener::bind(&path).unwrap(), Received::default());
    let shared = received.clone();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut buffer = [0; 4096];
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                shared.add(&buffer[..count]);
            }
        }
    });
    sinks.insert("unix", received);
    enable(&cluster, "unix", "socket", &[("address", path.to_str().unwrap()), ("socket_type", "unix")]).await;

    let path = cluster.folder().join("log.sock");
    let (socket, received) = (UnixDatagram::bind(&path).unwrap(), Received::default());
    let shared = received.clone();
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count) = socket.recv(&mut buffer) {
            shared.add(&buffer[..count]);
        }
    });
    sinks.insert("local syslog", received);
    enable(&cluster, "local-syslog", "syslog", &[("address", path.to_str().unwrap()), ("tag", "conclave")]).await;

    let (socket, received) = (UdpSocket::bind("127.0.0.1:0").unwrap(), Received::default());
    let (address, shared) = (socket.local_addr().unwrap().to_string(), received.clone());
    thread::spawn(move || {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count) = socket.recv(&mut buffer) {
            shared.add(&buffer[..count]);
        }
    });
    sinks.insert("udp syslog", received);
    enable(&cluster, "udp-syslog", "syslog", &[("address", &address), ("socket_type", "udp"), ("facility", "LOCAL0")]).await;

    let mut tls = syslog_over_tls(&cluster).await;
    if let Some((_, received)) = &tls {
        sinks.insert("tls syslog", received.clone());
    }

    let client = cluster.client();
    client.kv("secret").put("app", fields(json!({"password": CANARY})), None).await.unwrap();
    for (what, received) in &sinks {
        received.await_path(what, "secret/data/app").await;
        let text = received.text();
        assert!(!text.contains(CANARY) && text.contains("hmac-sha256:"), "{what}");
        let first = &received.records()[0];
        assert_eq!((&*first.0, &*first.2), ("request", "sys/audit/test"), "{what}");
    }
    assert!(sinks["http"].text().contains("header-canary"), "the sink gets the header");
    // AUTH and LOCAL0, informational.
    assert!(sinks["local syslog"].text().contains("<38>conclave["), "{}", sinks["local syslog"].text());
    let udp = sinks["udp syslog"].text();
    let message = udp.split("<134>1 ").nth(1).unwrap();
    let parts: Vec<&str> = message.splitn(7, ' ').collect();
    assert!(
        parts[0].ends_with('Z') && parts[2] == "vault" && parts[4] == "audit" && parts[5] == "-" && parts[6].starts_with('{'),
        "{message}"
    );
    if let Some(received) = sinks.get("tls syslog") {
        let text = received.text();
        let (length, message) = text.split_once(' ').unwrap();
        assert!(message.is_char_boundary(length.parse().unwrap()) && message.starts_with("<38>1 "), "octet counting: {text}");
    }

    // The journal's records go there too. Only the root may read the settings, and even it is not shown the header.
    eventually("the journal is in a sink", ARRIVE_MAX, async || {
        let has = sinks["tcp"].records().iter().any(|(kind, ..)| kind == "journal");
        if has { Ok(()) } else { Err("not there") }
    })
    .await;
    let token = format!("X-Vault-Token: {}", cluster.keys().root_token);
    let shown = request(cluster.nodes[0].api_port, "GET /v1/sys/audit", &[&token], "");
    assert!(shown.body.contains(&uri) && !shown.body.contains("header-canary"), "{shown:?}");
    if let Some((server, _)) = &mut tls {
        server.kill().unwrap();
        server.wait().unwrap();
    }
    cluster.assert_sound();
}

/// `None` where there is no openssl.
async fn syslog_over_tls(cluster: &Cluster) -> Option<(Child, Received)> {
    let port = free_ports(1)[0];
    let certs = cluster.certs();
    let mut command = std::process::Command::new("openssl");
    command
        .args(["s_server", "-quiet", "-accept", &port.to_string(), "-cert"])
        .arg(certs.join("n1.pem"))
        .arg("-key")
        .arg(certs.join("n1-key.pem"));
    let mut server = match command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn() {
        Ok(server) => server,
        Err(error) => {
            pass_over(&format!("openssl: {error}"));
            return None;
        }
    };
    let (mut output, received) = (server.stdout.take().unwrap(), Received::default());
    let shared = received.clone();
    thread::spawn(move || {
        let mut buffer = [0; 4096];
        while let Ok(count @ 1..) = output.read(&mut buffer) {
            shared.add(&buffer[..count]);
        }
    });
    let authority = fs::read_to_string(certs.join("ca.pem")).unwrap();
    let address = format!("127.0.0.1:{port}");
    eventually("the sink takes the test record", ARRIVE_MAX, async || {
        let options = [("address", &*address), ("tls_ca", &authority)];
        cluster.client().sys().audit_enable("tls-syslog", "syslog", &options).await
    })
    .await;
    Some((server, received))
}

/// The gauges of this device.
fn lag(cluster: &Cluster, name: &str) -> f64 {
    let token = format!("X-Vault-Token: {}", cluster.keys().root_token);
    let metrics: Value = serde_json::from_str(&request(cluster.nodes[0].api_port, "GET /v1/sys/metrics", &[&token], "").body).unwrap();
    let gauge = metrics["Gauges"].as_array().unwrap().iter().find(|gauge| gauge["Name"] == name);
    gauge.unwrap_or_else(|| panic!("{name}: {metrics}"))["Value"].as_f64().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_sink_stops_nobody_and_gets_every_record_later_also_after_a_kill() {
    let mut cluster = Cluster::builder().nodes(1).open().await;
    let address = format!("127.0.0.1:{}", free_ports(1)[0]);
    let options = [("address", &*address)];
    let refused = cluster.client().sys().audit_enable("dead", "socket", &options).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("failed test message")), "a sink that does not work is not enabled");
    enable(&cluster, "socket", "socket", &[options[0], ("skip_test", "true")]).await;
    // It is the only device: without the spool nothing could be answered.
    let client = cluster.client();
    for at in 0..20 {
        client.kv("secret").put(&format!("a{at}"), fields(json!({"password": CANARY})), None).await.unwrap();
    }
    assert!(lag(&cluster, "conclave_audit_sink_lag_records") >= 40.0 && lag(&cluster, "conclave_audit_sink_lag_bytes") > 0.0);
    let spool = cluster.nodes[0].data_dir.join("audit-spool");
    let files: Vec<_> = fs::read_dir(&spool).unwrap().map(|entry| fs::read(entry.unwrap().path()).unwrap()).collect();
    assert!(!files.is_empty());
    for secret in [CANARY, "secret/data", "hmac-sha256"] {
        assert!(!files.iter().any(|file| memchr::memmem::find(file, secret.as_bytes()).is_some()), "the spool shows {secret}");
    }

    cluster.nodes[0].kill();
    let received = serve_tcp(TcpListener::bind(&address).unwrap());
    cluster.restart(0).await;
    cluster.unseal_everywhere().await;
    client.kv("secret").get("a19").await.unwrap();
    received.await_path("the sink", "secret/data/a19").await;
    eventually("nothing waits", ARRIVE_MAX, async || {
        let waiting = lag(&cluster, "conclave_audit_sink_lag_records");
        // The request for the metrics has records of its own.
        if waiting <= 2.0 { Ok(()) } else { Err(waiting) }
    })
    .await;
    let records = received.records();
    let mut paths: Vec<&str> = records.iter().filter(|(kind, ..)| kind == "request").map(|(.., path)| &**path).collect();
    paths.dedup();
    let want: Vec<String> = (0..20).map(|at| format!("secret/data/a{at}")).collect();
    let first = paths.iter().position(|path| *path == want[0]).expect("the first one is there");
    assert_eq!(paths[first..first + 20], want, "in their order");

    // Everything was sent: disabled, it leaves nothing behind.
    client.sys().audit_disable("socket").await.unwrap();
    client.kv("secret").get("a19").await.unwrap();
    cluster.assert_sound();
}
