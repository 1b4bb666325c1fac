//! The ceremony while nodes die, restart and lose each other, and what others could learn of it (reference T9, T10).

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::{Error, Method, SealStatus, SecretString};
use serde_json::{Value, json};
use tests::raw::request;
use tests::{Capture, Cluster, Network, eventually, fields, pass_over};
use tokio::time::sleep;

use crate::seals::restart_after_unseal;

const OPEN_MAX: Duration = Duration::from_secs(120);
/// A leader that is cut off steps down, and another one is elected.
const ELECTION_MAX: Duration = Duration::from_secs(20);
/// How long something that must not happen is waited for.
const NEVER: Duration = Duration::from_secs(3);
/// Rounds of concurrent shares.
const ROUNDS: usize = 10;

async fn status(cluster: &Cluster, at: usize) -> SealStatus {
    eventually(&format!("n{} tells its status", at + 1), OPEN_MAX, async || cluster.client_at(at).sys().seal_status().await).await
}

/// Until the nodes at `places` tell so of the progress.
async fn await_progress(cluster: &Cluster, places: &[usize], progress: u32) {
    for &at in places {
        eventually(&format!("n{} tells progress {progress}", at + 1), ELECTION_MAX, async || {
            let status = status(cluster, at).await;
            if status.sealed && status.progress == progress { Ok(()) } else { Err(format!("{status:?}")) }
        })
        .await;
    }
}

/// Enters a share, and tries again while there is nobody to hand it to.
pub(crate) async fn enter(cluster: &Cluster, at: usize, share: usize) -> SealStatus {
    let mut is_repeated = false;
    eventually(&format!("share {share} at n{}", at + 1), ELECTION_MAX, async || match cluster.give_share(at, share).await {
        Err(error @ Error::Unavailable { .. }) => {
            is_repeated = true;
            Err(error)
        }
        // A node keeps a share that it could not hand on.
        Err(error) if is_repeated && error.to_string().contains("entered already") => Ok(status(cluster, at).await),
        other => Ok(other.unwrap_or_else(|error| panic!("share {share} at n{}: {error}", at + 1))),
    })
    .await
}

fn others(of: usize) -> [usize; 2] {
    [(of + 1) % 3, (of + 2) % 3]
}

#[tokio::test(flavor = "multi_thread")]
async fn shares_entered_while_one_node_is_dead_and_another_cut_off_open_all_that_come_back() {
    let network = match Network::make(3) {
        Ok(network) => network,
        Err(why) => return pass_over(&format!("a network for each node (as root it works): {why}")),
    };
    let mut cluster = Cluster::builder().network(network).open().await;
    cluster.client().kv("secret").put("x", fields(json!({"a": 1})), None).await.unwrap();
    cluster.client_at(0).sys().seal().await.unwrap();
    cluster.await_sealed(&[0, 1, 2], true, OPEN_MAX).await;

    let leader = cluster.leader().await;
    let [dead, cut] = others(leader);
    cluster.nodes[dead].kill();
    cluster.network().cut_off(cut);
    // Neither of the two that run reaches another. Each keeps what it is given.
    for (at, share) in [(leader, 0), (cut, 1), (leader, 2)] {
        let given = cluster.impatient_client_at(at).sys().unseal(&SecretString::from(cluster.keys().shares[share].clone())).await;
        match given {
            Ok(status) => assert!(status.sealed, "two shares opened n{}", at + 1),
            Err(error) => assert!(!matches!(error, Error::Refused(_)), "share {share} at n{}: {error}", at + 1),
        }
    }
    sleep(NEVER).await;
    assert!(status(&cluster, leader).await.sealed && status(&cluster, cut).await.sealed, "no node has a quorum of shares");

    // Nobody enters anything any more: what was kept comes together.
    cluster.network().mend(cut);
    cluster.await_sealed(&[leader, cut], false, OPEN_MAX).await;
    cluster.restart(dead).await;
    cluster.await_sealed(&[dead], false, OPEN_MAX).await;
    for at in 0..3 {
        cluster.client_at(at).kv("secret").get("x").await.unwrap_or_else(|error| panic!("n{}: {error}", at + 1));
    }

    // The same with the leader cut off: the two others go on without it, and it is handed the keys once it is back.
    cluster.client_at(0).sys().seal().await.unwrap();
    cluster.await_sealed(&[0, 1, 2], true, OPEN_MAX).await;
    let leader = cluster.leader().await;
    let [first, second] = others(leader);
    enter(&cluster, first, 3).await;
    cluster.network().cut_off(leader);
    eventually("the others have a leader", ELECTION_MAX, async || {
        let said = cluster.client_at(first).sys().leader().await.map_err(|error| error.to_string())?.leader_address;
        if [first, second].iter().any(|&at| said == cluster.nodes[at].api_address()) { Ok(()) } else { Err(said) }
    })
    .await;
    await_progress(&cluster, &[first, second], 1).await;
    enter(&cluster, second, 0).await;
    enter(&cluster, first, 1).await;
    cluster.await_sealed(&[first, second], false, OPEN_MAX).await;
    assert!(status(&cluster, leader).await.sealed, "whoever is cut off has got no keys");
    cluster.network().mend(leader);
    cluster.await_sealed(&[leader], false, OPEN_MAX).await;
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ceremony_outlives_its_leader_and_restarts_of_nodes() {
    let mut cluster = Cluster::builder().start().await;
    cluster.init().await;
    let leader = cluster.leader().await;
    let [first, second] = others(leader);

    // The leader dies between two shares. What a follower was given is handed on to the next one; what only the dead one had is lost.
    enter(&cluster, first, 0).await;
    enter(&cluster, leader, 1).await;
    await_progress(&cluster, &[0, 1, 2], 2).await;
    cluster.nodes[leader].kill();
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    await_progress(&cluster, &[first, second], 1).await;
    assert_eq!(enter(&cluster, second, 1).await.progress, 2, "the lost share is entered again");

    // A node that restarts has forgotten its shares; the coordinator has not.
    cluster.restart(leader).await;
    let follower = if next == first { second } else { first };
    cluster.nodes[follower].kill();
    cluster.restart(follower).await;
    await_progress(&cluster, &[0, 1, 2], 2).await;
    let again = cluster.give_share(follower, 0).await.expect_err("a restart makes no share count twice");
    assert!(matches!(&again, Error::Refused(refusal) if refusal.status == 400), "{again}");
    enter(&cluster, leader, 2).await;
    cluster.await_sealed(&[0, 1, 2], false, OPEN_MAX).await;
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seal_throws_the_shares_away_that_were_entered_at_any_node() {
    let mut cluster = Cluster::builder().open().await;
    // At one sealed node among open ones.
    restart_after_unseal(&mut cluster, 2).await;
    enter(&cluster, 2, 0).await;
    enter(&cluster, 2, 1).await;
    await_progress(&cluster, &[2], 2).await;
    cluster.client_at(0).sys().seal().await.unwrap();
    cluster.await_sealed(&[0, 1, 2], true, OPEN_MAX).await;
    await_progress(&cluster, &[0, 1, 2], 0).await;
    // Nor do they come back with another leader.
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    let [first, second] = others(leader);
    cluster.leader().await;
    sleep(NEVER).await;
    await_progress(&cluster, &[first, second], 0).await;
    cluster.restart(leader).await;
    for (at, share, progress) in [(0, 2, 1), (1, 3, 2)] {
        assert_eq!(enter(&cluster, at, share).await.progress, progress);
    }
    sleep(NEVER).await;
    assert!(status(&cluster, 2).await.sealed, "two shares and two thrown away opened the cluster");
    enter(&cluster, 2, 4).await;
    cluster.await_sealed(&[0, 1, 2], false, OPEN_MAX).await;
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_sealed_alone_lets_an_open_member_lead_and_goes_on_to_vote() {
    let mut cluster = Cluster::builder().open().await;
    let sealed = cluster.leader().await;
    let id = cluster.nodes[sealed].id.clone();
    cluster.client_at(sealed).request(Method::Put, "sys/seal").body(&json!({ "node": id })).send().await.unwrap();
    cluster.await_sealed(&[sealed], true, OPEN_MAX).await;
    eventually("an open node leads", ELECTION_MAX, async || {
        let leader = cluster.leader().await;
        if leader == sealed { Err("the sealed one leads") } else { Ok(()) }
    })
    .await;
    // With its vote alone there is a quorum: of the two that are open, the one that does not lead goes.
    let leader = cluster.leader().await;
    let other = others(sealed).into_iter().find(|&at| at != leader).unwrap();
    assert!(!status(&cluster, leader).await.sealed && !status(&cluster, other).await.sealed, "the others stay open");
    cluster.nodes[other].kill();
    let client = cluster.client_at(leader);
    eventually("it writes", ELECTION_MAX, async || client.kv("secret").put("x", fields(json!({"a": 1})), None).await.map(drop)).await;
    cluster.restart(other).await;
    cluster.assert_sound();
}

/// What came of one share among several at once.
#[derive(Debug, PartialEq, Eq)]
enum Came {
    Taken,
    Repeated,
}

/// Enters shares at once, each at a node.
async fn at_once(cluster: &Cluster, entries: &[(usize, usize)]) -> Vec<Came> {
    let mut tasks = tokio::task::JoinSet::new();
    for (place, &(at, share)) in entries.iter().enumerate() {
        let (client, share) = (cluster.client_at(at), SecretString::from(cluster.keys().shares[share].clone()));
        tasks.spawn(async move {
            let came = match client.sys().unseal(&share).await {
                Ok(_) => Came::Taken,
                Err(Error::Refused(refusal)) if refusal.errors.join("").contains("entered already") => Came::Repeated,
                Err(error) => panic!("{error}"),
            };
            (place, came)
        });
    }
    let mut came = tasks.join_all().await;
    came.sort_by_key(|(place, _)| *place);
    came.into_iter().map(|(_, came)| came).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn shares_entered_at_once_at_all_nodes_count_once_each() {
    let mut cluster = Cluster::builder().start().await;
    cluster.init().await;
    cluster.leader().await;
    let proof = SecretString::from(cluster.keys().shares[4].clone());
    for round in 0..ROUNDS {
        // One share three times.
        let share = round % 5;
        let came = at_once(&cluster, &[(0, share), (1, share), (2, share)]).await;
        assert_eq!(came.iter().filter(|came| **came == Came::Taken).count(), 1, "round {round}: {came:?}");
        await_progress(&cluster, &[0, 1, 2], 1).await;
        // Another one, beside wrong ones: those say the same whatever was entered, and change nothing.
        let before = wrong_share_says(&cluster, 1).await;
        let another = [(round % 3, (share + 1) % 5)];
        let (one, beside) = tokio::join!(at_once(&cluster, &another), wrong_share_says(&cluster, (round + 1) % 3));
        assert_eq!((one, &beside), (vec![Came::Taken], &before), "round {round}");
        assert_eq!(wrong_share_says(&cluster, 2).await, before, "a wrong share tells nothing of the progress");
        await_progress(&cluster, &[0, 1, 2], 2).await;
        cluster.client_at(round % 3).sys().unseal_reset(&proof).await.unwrap();
        await_progress(&cluster, &[0, 1, 2], 0).await;
    }
    // All five, each at a node of its own: the cluster opens by three of them.
    at_once(&cluster, &[(0, 0), (1, 1), (2, 2), (0, 3), (1, 4)]).await;
    cluster.await_sealed(&[0, 1, 2], false, OPEN_MAX).await;
    cluster.assert_sound();
}

/// The words for a share whose check sum is right, and which is of no cluster.
async fn wrong_share_says(cluster: &Cluster, at: usize) -> String {
    let wrong = SecretString::from("AgHyBskAAQIDBAUGBwgJCgsMDQ4PEBESExQVFhcYGRobHB0eH29H".to_owned());
    match cluster.client_at(at).sys().unseal(&wrong).await {
        Err(Error::Refused(refusal)) if refusal.status == 400 => refusal.errors.join("; "),
        other => panic!("a share of no cluster: {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_share_can_be_read_on_the_wire() {
    let mut cluster = Cluster::builder().alone().tls().start().await;
    let capture = match Capture::start() {
        Ok(capture) => capture,
        Err(error) => return pass_over(&format!("capture packets (as root it works): {error}")),
    };
    cluster.init().await;
    cluster.unseal_everywhere().await;
    // The leader goes between two shares, so that shares go from node to node once more.
    cluster.client_at(0).sys().seal().await.unwrap();
    cluster.await_sealed(&[0, 1, 2], true, OPEN_MAX).await;
    let leader = cluster.leader().await;
    let [first, second] = others(leader);
    enter(&cluster, first, 3).await;
    cluster.nodes[leader].kill();
    cluster.leader().await;
    await_progress(&cluster, &[first, second], 1).await;
    enter(&cluster, second, 1).await;
    enter(&cluster, first, 4).await;
    cluster.await_sealed(&[first, second], false, OPEN_MAX).await;
    // The control: what is sent in clear is found.
    let canary = format!("canary-{}", std::process::id());
    request(cluster.nodes[first].api_port, &format!("GET /{canary}"), &[], "");
    let wire = capture.stop();

    assert!(contains(&wire, canary.as_bytes()), "the capture saw nothing ({} bytes)", wire.len());
    for (at, share) in cluster.keys().shares.iter().enumerate() {
        let raw = STANDARD.decode(share).unwrap();
        let hex: String = raw.iter().map(|byte| format!("{byte:02x}")).collect();
        // Whatever stands before it in a message, one of three alignments of base64 holds its middle.
        let secret = &raw[8..32];
        let aligned: BTreeSet<String> = (0..3).map(|skip| STANDARD.encode(&raw[8 + skip..8 + skip + 21])).collect();
        for (what, needle) in [("raw", secret), ("base64", share.as_bytes()), ("hex", hex.as_bytes())] {
            assert!(!contains(&wire, needle), "share {} is on the wire, {what}", at + 1);
        }
        for part in &aligned {
            assert!(!contains(&wire, part.as_bytes()), "a part of share {} is on the wire, in base64", at + 1);
        }
        assert!(!contains(&wire, hex.to_uppercase().as_bytes()), "share {} is on the wire, in hex", at + 1);
    }
    let token = cluster.keys().root_token.clone();
    assert!(!contains(&wire, token.as_bytes()), "the root token is on the wire");
}

fn contains(haystack: &[u8], needle: &[u8]) -> bool {
    memchr::memmem::find(haystack, needle).is_some()
}

/// The kill switch needs nobody who is gone: the node that is asked goes by what it knew last of tokens and policies.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_a_quorum_is_sealed_as_far_as_it_can_be_reached() {
    let mut cluster = Cluster::builder().nodes(4).open().await;
    let ask = |cluster: &Cluster, at: usize, token: &str, body: Value| {
        request(cluster.nodes[at].api_port, "PUT /v1/sys/seal", &[&format!("X-Vault-Token: {token}")], &body.to_string())
    };
    let root = cluster.keys().root_token.clone();
    let states = |cluster: &Cluster, at: usize| -> Vec<String> {
        let answer = ask(cluster, at, &root, json!({ "report": true }));
        let nodes = answer.json()["data"]["nodes"].as_array().unwrap_or_else(|| panic!("{answer:?}")).clone();
        nodes.iter().map(|node| node["state"].as_str().unwrap().to_owned()).collect()
    };
    // One that does not answer hears of it, as long as there is a quorum to write it down.
    cluster.nodes[3].kill();
    cluster.leader().await;
    assert_eq!(states(&cluster, 0), ["sealed", "sealed", "sealed", "pending"]);
    cluster.restart(3).await;
    cluster.unseal_everywhere().await;

    // Without one, whoever can be reached is asked directly.
    cluster.nodes[2].kill();
    cluster.nodes[3].kill();
    let nobody = ask(&cluster, 1, "hvs.nobody", json!({}));
    assert_eq!(nobody.status, 403, "{nobody:?}");
    assert!(!status(&cluster, 0).await.sealed && !status(&cluster, 1).await.sealed);
    assert_eq!(states(&cluster, 1), ["sealed", "sealed", "not_reached", "not_reached"]);
    assert!(status(&cluster, 0).await.sealed && status(&cluster, 1).await.sealed);
    cluster.restart(2).await;
    cluster.restart(3).await;
    cluster.unseal_everywhere().await;

    // Nor does a node that is sealed alone need one.
    cluster.nodes[2].kill();
    cluster.nodes[3].kill();
    let one = ask(&cluster, 1, &root, json!({ "node": "n2" }));
    assert_eq!(one.status, 204, "{one:?}");
    assert!(!status(&cluster, 0).await.sealed && status(&cluster, 1).await.sealed);
    let rest = ask(&cluster, 0, &root, json!({}));
    assert!(rest.status == 400 && rest.error().contains("n3, n4 could not be asked"), "{rest:?}");
    assert!(status(&cluster, 0).await.sealed);
    cluster.restart(2).await;
    cluster.restart(3).await;
    cluster.assert_sound();
}
