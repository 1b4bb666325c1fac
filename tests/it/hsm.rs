//! Seals in an HSM, which SoftHSM plays: nodes unseal themselves by it, and nothing that happens to it or its library costs more than that.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use client::Method;
use serde_json::{Value, json};
use tests::{Cluster, THRESHOLD, eventually, fields, seal_status};
use tokio::time::sleep;

use crate::seals::{assert_stays_sealed, key_file, static_seal};

const OPEN_MAX: Duration = Duration::from_secs(120);
const PIN: &str = "834521-test";
const WRONG_PIN: &str = "912345-test";
const LIBRARIES: [&str; 2] = ["/usr/lib/softhsm/libsofthsm2.so", "/usr/lib64/pkcs11/libsofthsm2.so"];
/// A test without SoftHSM fails if this is "required", as in `.ci/run`.
const NEEDS_VARIABLE: &str = "CONCLAVE_TEST_NEEDS";

/// Tokens of a test.
struct SoftHsm {
    folder: tempfile::TempDir,
    library: &'static str,
    /// For the environment of whatever loads the library. Tests are processes of their own: it lives as long as they do.
    config: &'static str,
}

impl SoftHsm {
    /// `None`: it is not installed, and the test is skipped.
    fn start() -> Option<SoftHsm> {
        let library = LIBRARIES.into_iter().find(|path| Path::new(path).is_file());
        let is_installed = std::process::Command::new("softhsm2-util").arg("--version").stdout(Stdio::null()).status().is_ok();
        let Some(library) = library.filter(|_| is_installed) else {
            let text = "SoftHSM is missing (apt-get install softhsm2)";
            assert!(std::env::var_os(NEEDS_VARIABLE).is_none_or(|needs| needs != "required"), "{text}");
            let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("\nSKIPPED: {text}\n\n").as_bytes());
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        fs::create_dir(folder.path().join("tokens")).unwrap();
        let config = folder.path().join("softhsm2.conf");
        fs::write(&config, format!("directories.tokendir = {}\nlog.level = ERROR\n", folder.path().join("tokens").display())).unwrap();
        let config = Box::leak(config.display().to_string().into_boxed_str());
        let hsm = SoftHsm { folder, library, config };
        hsm.write_pin(PIN);
        Some(hsm)
    }

    fn create_token(&self, label: &str) {
        let mut command = std::process::Command::new("softhsm2-util");
        command.args(["--init-token", "--free", "--label", label, "--pin", PIN, "--so-pin", "12345678"]);
        let output = command.env("SOFTHSM2_CONF", self.config).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    fn pin_file(&self) -> PathBuf {
        self.folder.path().join("pin")
    }

    fn write_pin(&self, pin: &str) {
        fs::write(self.pin_file(), format!("{pin}\n")).unwrap();
        fs::set_permissions(self.pin_file(), fs::Permissions::from_mode(0o600)).unwrap();
    }

    /// Takes all tokens away, or brings them back.
    fn unplug(&self, is_away: bool) {
        let (here, away) = (self.folder.path().join("tokens"), self.folder.path().join("away"));
        if is_away {
            fs::rename(&here, &away).unwrap();
            fs::create_dir(here).unwrap();
        } else {
            fs::remove_dir(&here).unwrap();
            fs::rename(away, here).unwrap();
        }
    }

    /// A seal that makes its key. `lines`: more settings.
    fn seal(&self, token: &str, key: &str, lines: &str) -> String {
        let (library, pin) = (self.library, self.pin_file());
        format!(
            "seal \"pkcs11\" {{\n  name = {token:?}\n  lib = {library:?}\n  token_label = {token:?}\n  pin = \"file://{}\"\n  \
             key_label = {key:?}\n  generate_key = true\n  {lines}\n}}\n",
            pin.display()
        )
    }

    /// Nodes that find the tokens; not started yet.
    fn lay_out(&self, nodes: usize, seals: &str) -> Cluster {
        let mut cluster = Cluster::builder().nodes(nodes).more(seals).lay_out();
        for node in &mut cluster.nodes {
            node.environment = vec![("SOFTHSM2_CONF", self.config)];
        }
        cluster
    }
}

fn all(cluster: &Cluster) -> Vec<usize> {
    (0..cluster.nodes.len()).collect()
}

async fn restart_all(cluster: &mut Cluster) {
    cluster.kill_all();
    for node in &mut cluster.nodes {
        node.start();
    }
    for at in all(cluster) {
        cluster.await_answer(at).await;
    }
}

async fn await_open(cluster: &Cluster) {
    cluster.await_sealed(&all(cluster), false, OPEN_MAX).await;
}

/// Unseals a cluster of one node by its shares, and has the seals changed to those of the configuration.
async fn unseal_migrating(cluster: &Cluster) {
    for share in &cluster.keys().shares[..THRESHOLD as usize] {
        let request = cluster.client().request(Method::Put, "sys/unseal").body(&json!({ "key": share, "migrate": true })).send().await;
        request.unwrap_or_else(|error| panic!("{error}"));
    }
    await_open(cluster).await;
    await_migrated(cluster).await;
}

async fn await_migrated(cluster: &Cluster) {
    eventually("the seals are those of the configuration", OPEN_MAX, async || {
        match seal_status(&cluster.client()).await["migration"].clone() {
            Value::Bool(false) => Ok(()),
            other => Err(other.to_string()),
        }
    })
    .await;
}

/// How long a process has been there.
fn age(pid: u32) -> Duration {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The 22nd field, in hundredths of a second since the machine's start.
    let started = stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(19)?.parse::<f64>().ok()).unwrap_or(f64::MAX);
    let uptime = fs::read_to_string("/proc/uptime").unwrap();
    let now: f64 = uptime.split(' ').next().and_then(|seconds| seconds.parse().ok()).unwrap();
    Duration::from_secs_f64((now - started / 100.0).max(0.0))
}

/// Whether a process exists and has not ended. One that has ended is listed until its parent asks for its exit status.
fn is_running(pid: u32) -> bool {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    stat.rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().next()).is_some_and(|state| !matches!(state, "Z" | "X"))
}

/// The processes that a node has started.
fn workers(node: u32) -> Vec<u32> {
    let stat = |pid: u32| fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    let parent = |pid: u32| stat(pid).rsplit_once(')').and_then(|(_, rest)| rest.split_whitespace().nth(1)?.parse::<u32>().ok());
    let processes = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    processes.filter(|pid| parent(*pid) == Some(node)).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_unseal_themselves_by_an_hsm_and_wait_for_one_that_is_away() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("conclave");
    // As with Vault and OpenBao, the settings may stand in the environment.
    let mut cluster = hsm.lay_out(3, "seal \"pkcs11\" {\n  generate_key = true\n}\n");
    let pin = Box::leak(format!("file://{}", hsm.pin_file().display()).into_boxed_str());
    for node in &mut cluster.nodes {
        node.environment.extend([("BAO_HSM_LIB", hsm.library), ("BAO_HSM_TOKEN_LABEL", "conclave")]);
        node.environment.extend([("VAULT_HSM_KEY_LABEL", "root-1"), ("BAO_HSM_PIN", &*pin)]);
    }
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;
    cluster.mount("secret").await;
    cluster.client().kv("secret").put("x", fields(json!({"a": 1})), None).await.unwrap();
    restart_all(&mut cluster).await;
    await_open(&cluster).await;
    // One was unsealed by the HSM, and may have handed its keys to the others before they had an answer.
    let mut seals = Vec::new();
    for at in all(&cluster) {
        seals.extend(seal_status(&cluster.client_at(at)).await.remove("seals"));
    }
    assert!(seals.iter().any(|seals| *seals == json!([{ "type": "pkcs11", "healthy": true }])), "{seals:?}");

    // While it is away, nodes serve on. Those that restart wait for it.
    hsm.unplug(true);
    cluster.client_at(0).kv("secret").get("x").await.unwrap();
    restart_all(&mut cluster).await;
    cluster.nodes[2].await_trace("no token in the HSM fits the configuration").await;
    assert_stays_sealed(&cluster, 2, "without its HSM").await;
    let status = seal_status(&cluster.client_at(2)).await;
    assert_eq!((&status["seals"][0]["healthy"], status["seals"][0]["unhealthy_since"].is_string()), (&json!(false), true));
    hsm.unplug(false);
    await_open(&cluster).await;

    // Lost, it loses nothing.
    hsm.unplug(true);
    restart_all(&mut cluster).await;
    cluster.unseal_everywhere().await;
    cluster.client_at(1).kv("secret").get("x").await.unwrap();
    for node in &cluster.nodes {
        assert!(!node.trace().contains(PIN), "a trace repeats the PIN");
    }
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_pin_is_tried_once() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("conclave");
    let mut cluster = hsm.lay_out(1, &hsm.seal("conclave", "root-1", ""));
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;
    hsm.write_pin(WRONG_PIN);
    restart_all(&mut cluster).await;
    cluster.nodes[0].await_trace("the PIN is wrong").await;
    assert_stays_sealed(&cluster, 0, "by a wrong PIN").await;
    cluster.unseal_everywhere().await;
    // Whatever else needs the HSM does not send it again.
    let client = cluster.client();
    let started = client.request(Method::Put, "sys/rekey/init").body(&json!({ "secret_shares": 3, "secret_threshold": 2 }));
    let nonce = started.send().await.unwrap().json::<Value>().unwrap()["nonce"].clone();
    let mut refused = String::new();
    for share in &cluster.keys().shares[..THRESHOLD as usize] {
        let sent = client.request(Method::Put, "sys/rekey/update").body(&json!({ "key": share, "nonce": nonce })).send().await;
        refused = sent.err().map(|error| error.to_string()).unwrap_or_default();
    }
    assert!(refused.contains("refused this PIN") && refused.contains("not tried again"), "{refused}");
    let trace = cluster.nodes[0].trace();
    assert_eq!(trace.matches("the PIN is wrong").count(), 1, "{trace}");
    assert!(!trace.contains(PIN) && !trace.contains(WRONG_PIN), "a trace repeats the PIN");
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rekey_names_the_hsm_that_is_away_and_continues_when_it_is_back() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("conclave");
    let mut cluster = hsm.lay_out(1, &hsm.seal("conclave", "root-1", ""));
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;
    let client = cluster.client();
    let started = client.request(Method::Put, "sys/rekey/init").body(&json!({ "secret_shares": 3, "secret_threshold": 2 }));
    let nonce = started.send().await.unwrap().json::<Value>().unwrap()["nonce"].clone();
    let enter = async |at: usize| {
        let body = json!({ "key": cluster.keys().shares[at], "nonce": nonce });
        let sent = client.request(Method::Put, "sys/rekey/update").body(&body).send().await;
        sent.map(|answer| answer.json::<Value>().unwrap()).map_err(|error| error.to_string())
    };
    let last = THRESHOLD as usize - 1;
    for at in 0..last {
        enter(at).await.unwrap();
    }
    hsm.unplug(true);
    let refused = enter(last).await.unwrap_err();
    assert!(refused.contains("no token in the HSM") && refused.contains("enter the last one again"), "{refused}");
    hsm.unplug(false);
    assert_eq!(enter(last).await.unwrap()["complete"], true);
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pin_is_typed_when_the_node_starts() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("conclave");
    let from_file = hsm.seal("conclave", "root-1", "");
    let mut cluster = hsm.lay_out(1, &from_file);
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;
    cluster.kill_all();
    cluster.reconfigure(&[0], &from_file.replace(&format!("file://{}", hsm.pin_file().display()), "prompt://"));
    let server = tests::Command::new("server -config").arg(cluster.nodes[0].config_file()).env("SOFTHSM2_CONF", hsm.config);
    let mut terminal = server.at_terminal(200);
    terminal.wait_for("PIN of the seal \"conclave\"");
    terminal.type_line(PIN);
    terminal.wait_for("unsealed");
    assert!(!terminal.shown().contains(PIN), "the screen shows the PIN");
}

#[tokio::test(flavor = "multi_thread")]
async fn seals_migrate_to_an_hsm_to_a_new_key_to_a_second_hsm_and_back() {
    let Some(hsm) = SoftHsm::start() else { return };
    let keys = tempfile::tempdir().unwrap();
    let static_seal = static_seal("2026-a", &key_file(keys.path(), "a.key", 0xA1));
    hsm.create_token("one");
    hsm.create_token("two");
    let mut cluster = hsm.lay_out(1, &static_seal);
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;

    // From a static key to the HSM.
    let without_static = "seal \"static\" {\n  current_key_id = \"2026-a\"\n  disabled = true\n}\n";
    cluster.reconfigure(&[0], &(without_static.to_owned() + &hsm.seal("one", "root-1", "")));
    restart_all(&mut cluster).await;
    assert_stays_sealed(&cluster, 0, "by a seal that has not wrapped the root key").await;
    unseal_migrating(&cluster).await;
    restart_all(&mut cluster).await;
    await_open(&cluster).await;

    // Key rotation: the node unseals with the old key and rewraps the root key with the new one. It must not add the second configured seal.
    let other = hsm.seal("two", "root-1", "priority = 2");
    cluster.reconfigure(&[0], &(hsm.seal("one", "root-2", "priority = 1") + &other));
    let before = cluster.nodes[0].trace().len() as u64;
    restart_all(&mut cluster).await;
    eventually("the new key has wrapped the root key", OPEN_MAX, async || {
        if cluster.nodes[0].trace_after(before).contains("the seals are changed") { Ok(()) } else { Err(cluster.nodes[0].tail()) }
    })
    .await;
    cluster.reconfigure(&[0], &other);
    restart_all(&mut cluster).await;
    cluster.nodes[0].await_trace("has not wrapped the root key yet (unseal with -migrate adds it) kind=\"pkcs11\" id=\"two\"").await;
    cluster.reconfigure(&[0], &hsm.seal("one", "root-2", ""));
    restart_all(&mut cluster).await;
    await_open(&cluster).await;
    await_migrated(&cluster).await;

    // A second HSM. The first one to be asked is lost.
    let (one, two) = (hsm.seal("one", "root-2", "priority = 1"), hsm.seal("two", "root-1", "priority = 2"));
    cluster.reconfigure(&[0], &(two.clone() + &one));
    restart_all(&mut cluster).await;
    await_open(&cluster).await;
    cluster.client().sys().seal().await.unwrap();
    unseal_migrating(&cluster).await;
    let mut deleted = std::process::Command::new("softhsm2-util");
    let deleted = deleted.args(["--delete-token", "--token", "one"]).env("SOFTHSM2_CONF", hsm.config).output().unwrap();
    assert!(deleted.status.success(), "{deleted:?}");
    restart_all(&mut cluster).await;
    await_open(&cluster).await;
    let seals = seal_status(&cluster.client()).await["seals"].clone();
    assert_eq!((&seals[0]["healthy"], &seals[1]["healthy"]), (&json!(false), &json!(true)), "{seals}");

    // Back to shares alone.
    let disabled = |name: &str| format!("seal \"pkcs11\" {{\n  name = {name:?}\n  disabled = true\n}}\n");
    cluster.reconfigure(&[0], &(disabled("one") + &disabled("two")));
    restart_all(&mut cluster).await;
    unseal_migrating(&cluster).await;
    cluster.reconfigure(&[0], &two);
    restart_all(&mut cluster).await;
    assert_stays_sealed(&cluster, 0, "by a seal that was removed").await;
    cluster.unseal_everywhere().await;
    cluster.assert_sound();
}

/// Nothing a vendor's library does may end a node, or keep it from its work.
#[tokio::test(flavor = "multi_thread")]
async fn a_library_that_crashes_or_hangs_takes_only_its_worker_with_it() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("conclave");
    let mut cluster = hsm.lay_out(1, &hsm.seal("conclave", "root-1", ""));
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;

    let library = |name: &str, body: &str| {
        let (source, library) = (hsm.folder.path().join(format!("{name}.c")), hsm.folder.path().join(format!("{name}.so")));
        fs::write(
            &source,
            format!("#include <stdlib.h>\n#include <unistd.h>\nunsigned long C_GetFunctionList(void **list) {{ {body} }}\n"),
        )
        .unwrap();
        let output = std::process::Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        hsm.seal("conclave", "root-1", "").replace(hsm.library, &library.display().to_string())
    };
    cluster.reconfigure(&[0], &library("crashes", "abort();"));
    restart_all(&mut cluster).await;
    cluster.nodes[0].await_trace("the library has crashed").await;
    cluster.unseal_everywhere().await;

    cluster.reconfigure(&[0], &library("hangs", "for (;;) pause();"));
    restart_all(&mut cluster).await;
    let node = cluster.nodes[0].pid();
    let worker = async || {
        let mut found = 0;
        eventually("the worker runs", OPEN_MAX, async || workers(node).first().copied().ok_or("none").map(|pid| found = pid)).await;
        found
    };
    let killed = worker().await;
    let status = std::process::Command::new("kill").args(["-9", &killed.to_string()]).status().unwrap();
    assert!(status.success());
    cluster.nodes[0].await_trace("signal: 9").await;
    assert_ne!(worker().await, killed, "it is started again");
    cluster.nodes[0].await_trace("did not answer within").await;
    cluster.unseal_everywhere().await;
    cluster.mount("secret").await;
    // The worker ends with its node, also if that has no time to say so.
    restart_all(&mut cluster).await;
    let (node, last) = (cluster.nodes[0].pid(), cluster.nodes[0].pid());
    eventually("the worker runs", OPEN_MAX, async || if workers(node).is_empty() { Err("none") } else { Ok(()) }).await;
    let left = workers(last);
    cluster.nodes[0].kill();
    sleep(Duration::from_secs(3)).await;
    for pid in left {
        assert!(
            !Path::new(&format!("/proc/{pid}/exe")).exists()
                || fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default().contains(") Z "),
            "worker {pid} is left"
        );
    }
}

impl SoftHsm {
    /// Imports a new key of this kind, as openssl names it. Its private number, if it is on a curve.
    fn import(&self, token: &str, label: &str, id: &str, kind: &str) -> Vec<u8> {
        let file = self.folder.path().join(format!("{label}.pem")).display().to_string();
        let run = |program: &str, line: &str| {
            let output = std::process::Command::new(program).args(line.split(' ')).env("SOFTHSM2_CONF", self.config).output().unwrap();
            assert!(output.status.success(), "{program} {line}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        run("openssl", &format!("genpkey {kind} -out {file}"));
        run("softhsm2-util", &format!("--import {file} --token {token} --label {label} --id {id} --pin {PIN}"));
        let text = run("openssl", &format!("pkey -in {file} -text -noout"));
        let number = text.split_once("priv:").and_then(|(_, rest)| rest.split_once("pub:")).map_or("", |(number, _)| number);
        number.split([':', ' ', '\n']).filter(|digits| !digits.is_empty()).map(|digits| u8::from_str_radix(digits, 16).unwrap()).collect()
    }

    fn import_aes(&self, token: &str, label: &str, id: &str, key: &[u8]) {
        let file = self.folder.path().join(label);
        fs::write(&file, key).unwrap();
        let line = format!("--import {} --aes --token {token} --label {label} --id {id} --pin {PIN}", file.display());
        let output = std::process::Command::new("softhsm2-util").args(line.split(' ')).env("SOFTHSM2_CONF", self.config).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
}

/// Nobody but the HSM's library has the keys, and no request fails because that has ended.
#[tokio::test(flavor = "multi_thread")]
async fn transit_keys_in_an_hsm_sign_and_encrypt_though_their_library_is_killed() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("keys");
    let number = hsm.import("keys", "signer", "0A", "-algorithm EC -pkeyopt ec_paramgen_curve:P-256");
    hsm.import("keys", "rsa", "0B", "-algorithm RSA -pkeyopt rsa_keygen_bits:2048");
    // Without white space, which softhsm2-util leaves out.
    let aes: [u8; 32] = std::array::from_fn(|at| (at as u8).wrapping_mul(37) | 0x80);
    hsm.import_aes("keys", "data", "0C", &aes);
    let library = format!("kms_library \"pkcs11\" {{\n  name = \"softhsm\"\n  library = {:?}\n}}\n", hsm.library);
    let mut cluster = hsm.lay_out(3, &library);
    cluster.start().await;
    cluster.init().await;
    cluster.unseal_everywhere().await;
    let ask = async |at: usize, path: &str, body: Value| {
        let sent = cluster.client_beginning_at(at).request(Method::Post, path).body(&body).send().await;
        sent.map(|answer| answer.json::<Value>().unwrap_or_default()["data"].clone()).map_err(|error| error.to_string())
    };
    let refused = |answer: Result<Value, String>, words: &str| {
        let text = answer.expect_err(words);
        assert!(text.contains(words), "{text}");
    };
    let config = |pin: &str| json!({ "plugin": "pkcs11", "lib": "softhsm", "token_label": "keys", "pin": pin });
    ask(0, "sys/mounts/transit", json!({ "type": "transit" })).await.unwrap();
    ask(0, "sys/mounts/other", json!({ "type": "transit" })).await.unwrap();
    refused(ask(0, "sys/external-keys/configs/hsm", config(WRONG_PIN)).await, "the PIN is wrong");
    refused(ask(0, "sys/external-keys/configs/hsm", json!({ "lib": "/etc/x.so", "token_label": "keys" })).await, "has no kms_library");
    ask(1, "sys/external-keys/configs/hsm", config(PIN)).await.unwrap();
    refused(ask(1, "sys/external-keys/configs/hsm/keys/none", json!({ "label": "none" })).await, "has no key with label \"none\"");
    // With a hash that the HSM does not know, an RSA key only signs: nobody could decrypt.
    ask(0, "sys/external-keys/configs/hsm/keys/sha256", json!({ "label": "rsa" })).await.unwrap();
    ask(0, "sys/external-keys/configs/hsm/keys/sha256/grants/transit", json!({})).await.unwrap();
    ask(0, "transit/keys/sha256", json!({ "type": "external-key", "external_key_ref": "hsm:sha256" })).await.unwrap();
    refused(ask(0, "transit/encrypt/sha256", json!({ "plaintext": "" })).await, "this key signs only");
    for (name, kind) in [("signer", "ecdsa-p256"), ("rsa", "rsa-2048"), ("data", "aes256-gcm96")] {
        // SoftHSM knows OAEP with SHA-1 only.
        let key = json!({ "label": name, "rsa_oaep_hash": "sha1" });
        ask(2, &format!("sys/external-keys/configs/hsm/keys/{name}"), key).await.unwrap();
        let new = json!({ "type": "external-key", "external_key_ref": format!("hsm:{name}") });
        refused(ask(0, &format!("transit/keys/{name}"), new.clone()).await, "unknown external key reference");
        ask(0, &format!("sys/external-keys/configs/hsm/keys/{name}/grants/transit"), json!({})).await.unwrap();
        let shown = ask(1, &format!("transit/keys/{name}"), new.clone()).await.unwrap();
        assert_eq!((&shown["type"], &shown["external_key_ref"]), (&json!("external-key"), &json!(format!("hsm:{name}"))));
        assert_eq!(shown["supports_encryption"], json!(name != "signer"), "{kind}: {shown}");
        refused(ask(0, &format!("other/keys/{name}"), new).await, "unknown external key reference");
    }

    // The same by Vault's API.
    let managed = json!({ "library": "softhsm", "token_label": "keys", "pin": PIN, "key_label": "signer", "mechanism": "0x1041" });
    ask(0, "sys/managed-keys/pkcs11/managed", managed).await.unwrap();
    let new = json!({ "type": "managed_key", "managed_key_name": "managed" });
    refused(ask(1, "transit/keys/managed", new.clone()).await, "allowed_managed_keys");
    let tune = tests::Command::new("secrets tune -allowed-managed-keys=other -allowed-managed-keys=managed transit/");
    tune.to(&cluster.nodes[1].api_address(), &cluster.keys().root_token).run().expect_code(0);
    ask(2, "transit/keys/managed", new).await.unwrap();
    let signed = ask(0, "transit/sign/managed", json!({ "input": "YQ==" })).await.unwrap();
    let verified = ask(1, "transit/verify/signer", json!({ "input": "YQ==", "signature": signed["signature"] })).await.unwrap();
    assert_eq!(verified["valid"], true, "both name the same key");

    // Every node uses them, and what is public needs no HSM.
    let clients: Vec<_> = (0..3).map(|at| cluster.client_beginning_at(at)).collect();
    for at in 0..3 {
        let (here, there) = (clients[at].transit("transit"), clients[(at + 1) % 3].transit("transit"));
        for key in ["signer", "rsa"] {
            let signature = here.sign(key, b"text").await.unwrap();
            assert!(there.verify(key, b"text", &signature).await.unwrap());
            assert!(!there.verify(key, b"other", &signature).await.unwrap());
        }
        for key in ["rsa", "data"] {
            let ciphertext = here.encrypt(key, b"text").await.unwrap();
            assert_eq!(**there.decrypt(key, &ciphertext).await.as_ref().unwrap(), *b"text", "{key}");
        }
        let good = here.encrypt("data", b"text").await.unwrap();
        let bound = here.associated_data(b"row 1").encrypt("data", b"text").await.unwrap();
        let results = there.decrypt_all("data", &[&bound, &good]).await.unwrap();
        assert!(matches!(results.as_slice(), [Err(text), Ok(_)] if text.contains("authentication failed")), "{results:?}");
    }
    let largest = vec![7; 256 * 1024];
    let ciphertext = clients[0].transit("transit").encrypt("data", &largest).await.unwrap();
    assert!(
        **clients[0].transit("transit").decrypt("data", &ciphertext).await.as_ref().unwrap() == *largest,
        "what encrypts also decrypts"
    );
    for (path, words) in
        [("keys/data/config", "cannot be exported"), ("hmac/data", "no HMAC key"), ("keys/data/rotate", "needs external_key_ref")]
    {
        refused(ask(0, &format!("transit/{path}"), json!({ "exportable": true, "input": "" })).await, words);
    }

    // Its processes are killed while it is used.
    let until = std::time::Instant::now() + Duration::from_secs(12);
    let load = (0..6).map(|at| {
        let client = clients[at % 3].clone();
        tokio::spawn(async move {
            let mut done = 0;
            while std::time::Instant::now() < until {
                client.transit("transit").sign("signer", b"text").await.unwrap_or_else(|error| panic!("after {done}: {error}"));
                done += 1;
            }
            done
        })
    });
    let load: Vec<_> = load.collect();
    let mut killed = 0;
    while std::time::Instant::now() < until {
        sleep(Duration::from_millis(300)).await;
        // SoftHSM writes its token at each login, and loses it if it is killed then.
        let pids = cluster.nodes.iter().flat_map(|node| workers(node.pid())).filter(|pid| age(*pid) > Duration::from_secs(2));
        for pid in pids.filter_map(|pid| rustix::process::Pid::from_raw(pid as i32)) {
            killed += usize::from(rustix::process::kill_process(pid, rustix::process::Signal::KILL).is_ok());
        }
    }
    for task in load {
        assert!(task.await.unwrap() > 10);
    }
    assert!(killed >= 6, "{killed}");

    // Away, it is missed only by who needs it.
    hsm.unplug(true);
    for pid in cluster.nodes.iter().flat_map(|node| workers(node.pid())).filter_map(|pid| rustix::process::Pid::from_raw(pid as i32)) {
        let _ = rustix::process::kill_process(pid, rustix::process::Signal::KILL);
    }
    let error = clients[0].transit("transit").sign("signer", b"text").await.unwrap_err().to_string();
    assert!(error.contains("the HSM is not available"), "{error}");
    hsm.unplug(false);
    clients[0].transit("transit").sign("signer", b"text").await.unwrap();

    if crate::memory::may_look() {
        for (what, secret) in [("the private number", &number[number.len() - 32..]), ("the AES key", &aes[..])] {
            for node in &cluster.nodes {
                let look = |place: &str, _, bytes: &[u8]| {
                    assert!(memchr::memmem::find(bytes, secret).is_none(), "{what} is in the memory of a node, in {place}");
                };
                assert!(crate::memory::each_piece(node.pid(), look) > 0);
            }
        }
    }
    // A seal also ends a worker that does not end by itself. The client has moved on from each node that answered 503, so any node may have it.
    clients[0].transit("transit").sign("signer", b"text").await.unwrap();
    let running = cluster.nodes.iter().flat_map(|node| workers(node.pid())).filter(|pid| is_running(*pid));
    let stopped = running.min_by_key(|pid| age(*pid)).expect("the worker that has just signed");
    rustix::process::kill_process(rustix::process::Pid::from_raw(stopped as i32).unwrap(), rustix::process::Signal::STOP).unwrap();
    ask(0, "sys/seal", json!({})).await.unwrap();
    eventually("a sealed node has no session with the HSM", Duration::from_secs(30), async || {
        let left: Vec<_> = cluster.nodes.iter().flat_map(|node| workers(node.pid())).collect();
        if left.is_empty() { Ok(()) } else { Err(format!("{left:?}")) }
    })
    .await;
    for node in &cluster.nodes {
        assert!(!node.trace().contains(PIN) && !node.trace().contains(WRONG_PIN), "a trace repeats the PIN");
    }
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn the_key_that_unseals_serves_no_requests_and_a_wrong_pin_is_tried_by_one_of_many() {
    let Some(hsm) = SoftHsm::start() else { return };
    hsm.create_token("both");
    let library = format!("kms_library \"pkcs11\" {{\n  name = \"softhsm\"\n  library = {:?}\n}}\n", hsm.library);
    let mut cluster = hsm.lay_out(1, &(hsm.seal("both", "root-1", "") + &library));
    cluster.start().await;
    cluster.init().await;
    await_open(&cluster).await;
    let client = cluster.client();
    let ask = async |path: &str, body: Value| {
        let sent = client.request(Method::Post, path).body(&body).send().await;
        sent.map(drop).map_err(|error| error.to_string())
    };
    ask("sys/mounts/transit", json!({ "type": "transit" })).await.unwrap();
    let config = |pin: &str, verify: bool| json!({ "lib": "softhsm", "token_label": "both", "pin": pin, "verify": verify });
    ask("sys/external-keys/configs/hsm", config(PIN, true)).await.unwrap();
    let refused = ask("sys/external-keys/configs/hsm/keys/seal", json!({ "label": "root-1" })).await.unwrap_err();
    assert!(refused.contains("unseals the nodes"), "{refused}");

    hsm.import_aes("both", "data", "0C", &[7; 32]);
    ask("sys/external-keys/configs/hsm/keys/data", json!({ "label": "data" })).await.unwrap();
    ask("sys/external-keys/configs/hsm/keys/data/grants/transit", json!({})).await.unwrap();
    ask("transit/keys/data", json!({ "type": "external-key", "external_key_ref": "hsm:data" })).await.unwrap();
    ask("sys/external-keys/configs/hsm", config(WRONG_PIN, false)).await.unwrap();
    let transit = client.transit("transit");
    let many = (0..20).map(|_| {
        let client = client.clone();
        tokio::spawn(async move { client.transit("transit").encrypt("data", b"text").await.unwrap_err().to_string() })
    });
    for answer in many.collect::<Vec<_>>() {
        let error = answer.await.unwrap();
        assert!(error.contains("the PIN is wrong"), "{error}");
    }
    ask("sys/external-keys/configs/hsm", config(PIN, true)).await.unwrap();
    transit.encrypt("data", b"text").await.unwrap();
    assert!(workers(cluster.nodes[0].pid()).len() <= 8, "each configuration has left its workers");
}
