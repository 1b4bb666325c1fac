//! Keys and shares: the whole walk by hand, restarts, and everything that can be wrong with a share.

use std::time::{Duration, Instant};

use client::{Error, SealStatus, SecretString};
use serde_json::{Value, json};
use tests::{Cluster, Command, Keys, Load, Output, eventually, fields};
use tokio::time::sleep;

/// The issue says a second; a machine that is busy with other tests may take a little longer.
const SEAL_ALL_MAX: Duration = Duration::from_secs(3);
const OPEN_MAX: Duration = Duration::from_secs(20);
/// A well-formed share of no cluster.
const SOME_SHARE: &str = "AgHyBskAAQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eH29H";
/// How long the first leader may take.
const ELECTION_MAX: Duration = Duration::from_secs(20);

/// What a person does by the book (`docs/operate/by-hand.md`), with the binary alone.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_started_opened_used_and_sealed_by_hand() {
    let mut cluster = Cluster::builder().start().await;
    let addresses: Vec<String> = cluster.nodes.iter().map(|node| node.api_address()).collect();
    let at = |node: usize, args: &str| Command::new(args).env("CONCLAVE_ADDR", &addresses[node]);

    at(0, "operator init -status").run().expect_code(2);
    let status = at(1, "status -format=json").run().expect_code(2).json();
    assert_eq!((&status["initialized"], &status["sealed"]), (&json!(false), &json!(true)));

    let init = eventually("operator init", ELECTION_MAX, async || {
        let output = at(0, "operator init -key-shares=5 -key-threshold=3 -format=json").run();
        if output.code == Some(0) { Ok(output.json()) } else { Err(output.stderr) }
    })
    .await;
    let shares = texts(&init["unseal_keys_b64"]);
    let token = init["root_token"].as_str().expect("init tells a token").to_owned();
    assert_eq!((shares.len(), init["unseal_threshold"].as_u64()), (5, Some(3)));
    at(2, "operator init -status").run().expect_code(0);
    at(2, "status").run().expect_code(2);

    let unseal = |first: usize| {
        for step in 0..3 {
            let output = at(step, "operator unseal -format=json").stdin(&format!("{}\n", shares[first + step])).run().expect_code(0);
            let progress = output.json()["progress"].as_u64();
            assert_eq!(progress, Some([1, 2, 0][step]), "the progress is the cluster's, whichever node is asked");
        }
    };
    unseal(0);
    let all_open = async || {
        for node in 0..3 {
            eventually("status tells that the node is open", OPEN_MAX, async || code(at(node, "status").run(), 0)).await;
        }
    };
    all_open().await;

    let with = |node: usize, args: &str| Command::new(args).to(&addresses[node], &token);
    with(0, "secrets enable -path=secret kv-v2").run().expect_code(0);
    with(0, "kv put secret/app/db user=app").arg("password=pass word").run().expect_code(0);
    let read = |node: usize| with(node, "kv get -field=password secret/app/db").run().expect_code(0).stdout;
    assert_eq!((read(0), read(1), read(2)), ("pass word".into(), "pass word".into(), "pass word".into()));
    with(1, "kv put -cas=1 secret/app/db user=app password=second").run().expect_code(0);
    assert_eq!(with(2, "kv get -version=1 -field=password secret/app/db").run().expect_code(0).stdout, "pass word");
    let stale = with(2, "kv put -cas=1 secret/app/db user=app password=third").run().expect_code(2);
    assert!(stale.stderr.contains("check-and-set"), "{stale:?}");
    assert_eq!(with(2, "kv list -format=json secret/app").run().expect_code(0).json(), json!(["db"]));
    with(1, "kv delete secret/app/db").run().expect_code(0);
    // As Vault's: the metadata tells that it is deleted, and the value is not there.
    let deleted = with(0, "kv get -format=json secret/app/db").run().expect_code(0);
    assert!(!deleted.stdout.contains("second") && deleted.stdout.contains("deletion_time"), "{deleted:?}");
    with(0, "kv get -field=password secret/app/db").run().expect_code(2);
    with(2, "kv undelete -versions=2 secret/app/db").run().expect_code(0);
    assert_eq!(read(0), "second");

    let members = with(2, "operator members -format=json").run().expect_code(0).json();
    let nodes = members["nodes"].as_array().expect("there are members");
    assert_eq!(nodes.iter().map(|node| node["node_id"].as_str().unwrap_or_default()).collect::<Vec<_>>(), ["n1", "n2", "n3"]);
    assert_eq!(nodes.iter().filter(|node| node["active_node"] == json!(true)).count(), 1, "{members}");
    assert!(nodes.iter().all(|node| node["sealed"] == json!(false)), "{members}");

    with(1, "operator seal").run().expect_code(0);
    let sealed = Instant::now();
    cluster.await_sealed(&[0, 1, 2], true, SEAL_ALL_MAX).await;
    println!("one command sealed every node; the last was seen sealed {:?} after it", sealed.elapsed());
    let refused = with(2, "kv get secret/app/db").run().expect_code(2);
    assert!(refused.stderr.contains("Vault is sealed") && refused.stderr.contains("operator unseal"), "{refused:?}");

    unseal(2);
    all_open().await;
    assert_eq!(read(2), "second");
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn after_all_were_killed_three_shares_open_all_and_every_acknowledged_secret_is_there() {
    let mut cluster = Cluster::builder().open().await;
    let load = Load::start(&cluster, 2);
    sleep(Duration::from_secs(1)).await;
    cluster.kill_all();
    let report = load.stop().await;
    assert!(!report.writes.is_empty(), "failures: {:?}", report.failures_by_text());
    println!("{} writes were acknowledged before all nodes were killed", report.writes.len());

    for node in &mut cluster.nodes {
        node.start();
    }
    for at in 0..3 {
        cluster.await_answer(at).await;
        assert!(status(&cluster, at).await.sealed, "a node that restarts is sealed");
    }
    let refused = cluster.client_at(1).kv("secret").get("load/n0w0/0").await.err().expect("a sealed node serves no secret");
    assert!(refused.is_sealed(), "{refused}");
    cluster.unseal_everywhere().await;
    for at in 0..3 {
        report.assert_all_kept(&cluster.client_at(at)).await;
    }
    // And it goes on.
    cluster.client().kv("secret").put("after", fields(json!({"x": 1})), None).await.unwrap();
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn of_inits_at_all_nodes_at_once_one_wins_and_the_others_are_told() {
    let mut cluster = Cluster::builder().start().await;
    cluster.leader().await;
    let early = cluster.client_at(0).sys().unseal(&SecretString::from(SOME_SHARE.to_owned())).await.unwrap_err();
    assert!(refusal(&early).contains("not initialized"), "{early}");

    let clients: Vec<_> = (0..3).map(|at| cluster.client_at(at)).collect();
    let systems: Vec<_> = clients.iter().map(|client| client.sys()).collect();
    let (first, second, third) = tokio::join!(systems[0].init(5, 3), systems[1].init(5, 3), systems[2].init(5, 3));
    let mut keys = Vec::new();
    for outcome in [first, second, third] {
        match outcome {
            Ok(init) => keys.push(Keys {
                shares: init.shares.iter().map(|share| share.expose().to_owned()).collect(),
                root_token: init.root_token.expose().to_owned(),
            }),
            Err(error) => assert_eq!(refusal(&error), "Vault is already initialized"),
        }
    }
    assert_eq!(keys.len(), 1, "exactly one init wins");
    cluster.set_keys(keys.remove(0));
    // Its shares are the ones that open.
    cluster.unseal_everywhere().await;
    for at in 0..3 {
        let again = cluster.client_at(at).sys().init(5, 3).await.err().expect("a cluster is initialised once");
        assert_eq!(refusal(&again), "Vault is already initialized");
    }
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_share_is_named_when_it_is_entered_and_the_progress_is_kept() {
    let mut cluster = Cluster::builder().start().await;
    cluster.init().await;
    let foreign = {
        let mut other = Cluster::builder().nodes(1).lay_out_beside(&cluster);
        other.start().await;
        other.init().await;
        other.keys().shares[3].clone()
    };
    let good = cluster.keys().shares.clone();
    assert_eq!(crate::ceremony_faults::enter(&cluster, 0, 0).await.progress, 1);

    let mistyped = mistype(&good[1]);
    let long = "A".repeat(10_000);
    for (what, share, says) in [
        ("foreign", foreign.as_str(), "another cluster"),
        ("mistyped", mistyped.as_str(), "mistyped"),
        ("repeated", good[0].as_str(), "share 1 was entered already"),
        ("no base64", &"!".repeat(52), "look at character"),
        ("too short", "AQFC2lSG", "8 characters"),
        ("too long", long.as_str(), "10000 characters"),
        ("of Vault", "mCTTHnlRvqDvVrrTWHqDwTRkUbZyg9Vl8hCy0m2V3rUB", "share"),
        ("of another version", &hex_share(1, 1), "first byte"),
        ("number 0", &hex_share(2, 0), "number is 0"),
        ("empty", "", "must be specified"),
    ] {
        for at in 0..3 {
            let error = cluster.client_at(at).sys().unseal(&SecretString::from(share.to_owned())).await;
            let error = error.err().unwrap_or_else(|| panic!("a share that is {what} was taken at n{}", at + 1));
            let said = refusal(&error);
            assert!(said.contains(says), "{what}: {said}");
            assert!(share.is_empty() || !said.contains(share), "an error repeats a share");
            assert_eq!(status(&cluster, at).await.progress, 1, "{what}: the progress is kept");
        }
    }

    // A reset needs a share of this cluster, so that nobody else can cancel a ceremony.
    for proof in [foreign.as_str(), ""] {
        let error = cluster.client_at(1).sys().unseal_reset(&SecretString::from(proof.to_owned())).await.err();
        refusal(&error.expect("a reset without a share of this cluster is refused"));
        assert_eq!(status(&cluster, 1).await.progress, 1);
    }
    // At another node than the one that took the share; then none counts.
    cluster.client_at(2).sys().unseal_reset(&SecretString::from(good[4].clone())).await.unwrap();
    for at in 0..3 {
        assert_eq!(status(&cluster, at).await.progress, 0);
    }
    for (at, share, progress) in [(1, 0, 1), (0, 4, 2)] {
        assert_eq!(cluster.give_share(at, share).await.unwrap().progress, progress);
    }
    assert!(status(&cluster, 2).await.sealed, "two of three shares open nothing");
    cluster.give_share(2, 1).await.unwrap();
    cluster.await_sealed(&[0, 1, 2], false, OPEN_MAX).await;
    // What comes late does no harm.
    let late = cluster.give_share(0, 2).await;
    assert!(late.is_ok_and(|status| !status.sealed), "an open node stays open");
    cluster.assert_sound();
}

/// One node restarts later than the others: its holders need not find out which, nor reach it.
#[tokio::test(flavor = "multi_thread")]
async fn shares_at_open_nodes_open_one_that_restarted() {
    let mut cluster = Cluster::builder().open().await;
    let leader = cluster.leader().await;
    let (late, other) = ((leader + 1) % 3, (leader + 2) % 3);
    // With nobody to open, an open node answers as Vault does, and takes nothing, right or wrong.
    for share in [cluster.keys().shares[0].clone(), SOME_SHARE.to_owned()] {
        let idle = cluster.client_at(other).sys().unseal(&SecretString::from(share)).await.unwrap();
        assert_eq!((idle.sealed, idle.progress, idle.nonce.as_str(), idle.sealed_members.len()), (false, 0, "", 0));
    }

    crate::seals::restart_after_unseal(&mut cluster, late).await;
    let late_id = cluster.nodes[late].id.clone();
    // Until the others reach it again, they know of nobody to open. To give a share again is no error at an open node.
    let first = eventually("a share at an open node counts", OPEN_MAX, async || {
        let status = cluster.give_share(other, 0).await.map_err(|error| error.to_string())?;
        if status.progress == 1 { Ok(status) } else { Err(format!("{status:?}")) }
    })
    .await;
    assert_eq!((first.sealed, first.t, &first.sealed_members), (false, 3, &vec![late_id.to_string()]));
    assert_eq!(status(&cluster, late).await.progress, 1, "the progress is the cluster's");
    let wrong = cluster.client_at(leader).sys().unseal(&SecretString::from(SOME_SHARE.to_owned())).await.unwrap_err();
    assert!(refusal(&wrong).contains("another cluster"), "{wrong}");

    // Another node comes to lead; what was given is not lost with the first.
    Command::new("operator step-down").to(&cluster.nodes[leader].api_address(), &cluster.keys().root_token).run().expect_code(0);
    let give = |at: usize, share: usize| {
        let command = Command::new("operator unseal").env("CONCLAVE_ADDR", cluster.nodes[at].api_address());
        command.stdin(&format!("{}\n", cluster.keys().shares[share])).run()
    };
    eventually("what was given is with the new coordinator", OPEN_MAX, async || {
        let progress = status(&cluster, late).await.progress;
        if progress == 1 { Ok(()) } else { Err(progress) }
    })
    .await;
    let second = give(leader, 1).expect_code(0);
    let says = format!("This node is open. Sealed: {late_id}.\n2 of 3 shares have come; 1 more is needed.");
    assert!(second.stdout.contains(&says), "{second:?}");
    let third = give(other, 2).expect_code(0);
    assert!(third.stdout.contains("open"), "{third:?}");
    cluster.await_sealed(&[late], false, OPEN_MAX).await;
    cluster.client_at(late).kv("secret").put("after", fields(json!({"x": 1})), None).await.unwrap();

    // Each act is where it was done.
    let journal = |at: usize| {
        let data = format!("-data={}", cluster.nodes[at].data_dir.display());
        let shown = Command::new("operator journal show -format=json").arg(data).run().expect_code(0).json();
        shown.as_array().unwrap().iter().map(|entry| entry["act"].as_str().unwrap_or_default().to_owned()).collect::<Vec<_>>()
    };
    let count = |acts: &[String], act: &str| acts.iter().filter(|found| *found == act).count();
    let (at_other, at_late) = (journal(other), journal(late));
    assert!(count(&at_other, "share_accepted") >= 3, "{at_other:?}");
    assert_eq!(count(&at_late, "opened"), 2, "at the start and now: {at_late:?}");
    cluster.assert_sound();
}

async fn status(cluster: &Cluster, at: usize) -> SealStatus {
    cluster.client_at(at).sys().seal_status().await.unwrap_or_else(|error| panic!("seal status of n{}: {error}", at + 1))
}

/// The words of a node's 400; panics when the error is another.
fn refusal(error: &Error) -> String {
    match error {
        Error::Refused(refusal) if refusal.status == 400 => refusal.errors.join("; "),
        other => panic!("not a refusal with 400: {other}"),
    }
}

/// The share with one character of its middle changed.
fn mistype(share: &str) -> String {
    let middle = share.len() / 2;
    let other = if &share[middle..=middle] == "A" { "B" } else { "A" };
    format!("{}{other}{}", &share[..middle], &share[middle + 1..])
}

/// A share of 39 bytes in hex: version, number, and 37 bytes of nothing.
fn hex_share(version: u8, number: u8) -> String {
    format!("{version:02x}{number:02x}{}", "00".repeat(37))
}

fn texts(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|text| text.as_str().map(str::to_owned)).collect()
}

fn code(output: Output, code: i32) -> Result<(), String> {
    if output.code == Some(code) { Ok(()) } else { Err(format!("{output:?}")) }
}
