//! Alerts and other events by mail and by syslog: from a real node to servers that speak SMTP, with and without TLS.

use std::io::{BufRead, BufReader, Read as _, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use client::{Client, Method};
use serde_json::{Value, json};
use tests::{Cluster, eventually, fields, free_ports, pass_over};

/// How long a message may be on its way. A mail that was not accepted is sent again after 5 s.
const ARRIVE_MAX: Duration = Duration::from_secs(60);

/// Speaks SMTP with one client, and passes on what it is sent. Does not confirm the mail unless `accepts`: the connection ends instead.
fn serve(mut reader: impl BufRead, mut writer: impl Write, accepts: bool, mails: &Sender<String>) -> std::io::Result<()> {
    writer.write_all(b"220 test\r\n")?;
    let mut envelope = String::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Ok(());
        }
        let answer: &[u8] = match line.get(..4).unwrap_or_default() {
            "EHLO" => b"250-test\r\n250 AUTH PLAIN\r\n",
            "AUTH" => b"235 ok\r\n",
            "DATA" => {
                writer.write_all(b"354 go on\r\n")?;
                let mut text = std::mem::take(&mut envelope);
                while !text.ends_with("\r\n.\r\n") {
                    reader.read_line(&mut text)?;
                }
                // The test may have ended.
                let _ = mails.send(text);
                if !accepts {
                    return Ok(());
                }
                b"250 queued\r\n"
            }
            "QUIT" => return writer.write_all(b"221 bye\r\n"),
            _ => b"250 ok\r\n",
        };
        envelope += &line;
        writer.write_all(answer)?;
    }
}

fn serve_plain(listener: TcpListener) -> Receiver<String> {
    let (mails, received) = channel();
    thread::spawn(move || {
        for (at, stream) in listener.incoming().flatten().enumerate() {
            let reader = BufReader::new(TcpStream::try_clone(&stream).unwrap());
            // Whatever goes wrong, the node has to try again.
            let _ = serve(reader, stream, at > 0, &mails);
        }
    });
    received
}

/// `None` where there is no openssl.
fn serve_tls(cluster: &Cluster, port: u16) -> Option<(Child, Receiver<String>)> {
    let (certs, (mails, received)) = (cluster.certs(), channel());
    let mut command = Command::new("openssl");
    command.args(["s_server", "-quiet", "-accept", &port.to_string(), "-cert"]).arg(certs.join("n1.pem"));
    command.arg("-key").arg(certs.join("n1-key.pem"));
    match command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn() {
        Ok(mut server) => {
            let (reader, writer) = (BufReader::new(server.stdout.take().unwrap()), server.stdin.take().unwrap());
            thread::spawn(move || serve(reader, writer, true, &mails));
            Some((server, received))
        }
        Err(error) => {
            pass_over(&format!("openssl: {error}"));
            None
        }
    }
}

async fn write(client: &Client, path: &str, body: &Value) {
    let written = client.request(Method::Post, path).body(body).send().await;
    written.unwrap_or_else(|error| panic!("{path}: {error}"));
}

async fn next(what: &str, mails: &Receiver<String>) -> String {
    eventually(what, ARRIVE_MAX, async || mails.try_recv()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn events_arrive_by_mail_and_by_syslog() {
    let mut cluster = Cluster::builder().nodes(1).lay_out();
    let authority = cluster.certs().join("ca.pem");
    cluster.reconfigure(&[0], &format!("outbound {{\n  allowed_addresses = [\"127.0.0.1\"]\n  ca_file = {authority:?}\n}}"));
    cluster.start().await;
    cluster.init().await;
    cluster.unseal_everywhere().await;
    cluster.mount("secret").await;
    let client = cluster.client_at(0);
    // Asked with the root token, which is an alert itself: once it is there, the node raises alerts.
    eventually("the node raises alerts", ARRIVE_MAX, async || client.request(Method::List, "sys/alerts").send().await.map(drop)).await;

    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("smtp://{}", listener.local_addr().unwrap());
    let mails = serve_plain(listener);
    let mail = json!({ "url": url, "types": "alert/*", "from": "conclave@example.com", "to": "ann@example.com,ops@example.com" });
    write(&client, "sys/events/webhooks/mail", &mail).await;

    let syslog = UdpSocket::bind("127.0.0.1:0").unwrap();
    syslog.set_read_timeout(Some(ARRIVE_MAX)).unwrap();
    let udp = json!({ "url": format!("syslog+udp://{}", syslog.local_addr().unwrap()), "types": "alert/*" });
    write(&client, "sys/events/webhooks/udp", &udp).await;

    let log = cluster.folder().join("audit.log");
    client.sys().audit_enable("file", "file", &[("file_path", log.to_str().unwrap())]).await.unwrap();
    let mut mail = next("an alert is mailed", &mails).await;
    assert_eq!(next("what was not confirmed is mailed again", &mails).await, mail, "with the same Message-ID");
    // The use of the root token and the new webhooks are alerts too, which may come first.
    while !mail.contains(": audit-changed about ") {
        mail = next("the alert is mailed", &mails).await;
    }
    assert!(
        mail.starts_with("EHLO example.com\r\nMAIL FROM:<conclave@example.com>\r\nRCPT TO:<ann@example.com>\r\nRCPT TO:<ops@"),
        "{mail}"
    );
    for part in ["\r\nSubject: [critical] ", "\r\nMessage-ID: <", "\r\nWhat you can do:\r\n  conclave "] {
        assert!(mail.contains(part), "{part}: {mail}");
    }

    let (mut buffer, mut message) = (vec![0; 1 << 16], String::new());
    while !message.contains("audit-changed") {
        let length = syslog.recv(&mut buffer).unwrap();
        message = String::from_utf8(buffer[..length].to_vec()).unwrap();
    }
    assert!(message.starts_with("<34>1 20") && message.contains(" alert/open - {"), "{message}");

    // One connection for each event, which ends when the server has read it.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let tcp = json!({ "url": format!("syslog+tcp://{}", listener.local_addr().unwrap()), "types": "kv-v2/data-write" });
    write(&client, "sys/events/webhooks/tcp", &tcp).await;
    let port = free_ports(1)[0];
    let mut tls = serve_tls(&cluster, port);
    if tls.is_some() {
        let login = json!({
            "url": format!("smtps://127.0.0.1:{port}"), "types": "kv-v2/data-write", "from": "conclave@example.com", "to": "ann@example.com",
            "username": "user", "password": "canary",
        });
        write(&client, "sys/events/webhooks/tls", &login).await;
    }
    client.kv("secret").put("app", fields(json!({ "a": "b" })), None).await.unwrap();
    let mut received = String::new();
    listener.accept().unwrap().0.read_to_string(&mut received).unwrap();
    let (length, message) = received.split_once(' ').unwrap();
    assert!(
        message.len() == length.parse::<usize>().unwrap() && message.starts_with("<38>1 ") && message.contains("secret/data/app"),
        "{received}"
    );
    if let Some((server, mails)) = &mut tls {
        let mail = next("the event is mailed over TLS", mails).await;
        assert!(mail.contains("AUTH PLAIN AHVzZXIAY2FuYXJ5\r\n") && mail.contains(": kv-v2/data-write secret/data/app\r\n"), "{mail}");
        let shown = client.request(Method::Get, "sys/events/webhooks/tls").send().await.unwrap().data::<Value>().unwrap();
        assert!(shown["username"] == "user" && !shown.to_string().contains("canary"), "{shown}");
        server.kill().unwrap();
        server.wait().unwrap();
    }
    cluster.assert_sound();
}
