//! Acts on the keys in a simulated cluster: at every moment the old shares or the new ones open it, and every node goes on.

use std::sync::Arc;
use std::time::Duration;

use barrier::{Act, ActError, Barrier, KeyRefusal, NewSplit, ReencryptionState, SealedState, ShareError, Step, Verified};
use crypto::{OsRng, Quorum, Share, Zeroizing};
use proto::peer::{KeyringKeyRequest, ProgressRequest, Purpose, purpose};
use sim::client::Outcome;
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::linearizability::register::{Action, Answer};
use sim::node::Life;
use sim::trace::{Shown, Trace};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// How long anything may take in a healthy cluster.
const MAX: Duration = Duration::from_secs(60);

type Texts = Vec<Zeroizing<Vec<u8>>>;

fn with_cluster(seed: u64, check: impl AsyncFnOnce(&mut Cluster)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let mut cluster = Cluster::start(3, Honesty::Honest, Dice::new(seed), Trace::new(Shown::Nothing)).await.expect("it starts");
        cluster.initialize().await.expect("it can be initialised");
        cluster.heal().await.expect("it serves");
        check(&mut cluster).await;
    });
}

fn life(cluster: &Cluster, at: usize) -> Arc<Life> {
    cluster.nodes[at].life().expect("it runs")
}

fn barrier(cluster: &Cluster, at: usize) -> Barrier {
    life(cluster, at).barrier.clone()
}

fn split(shares: u64, threshold: u64) -> NewSplit {
    NewSplit::nameless(Quorum::new(shares, threshold).expect("a quorum"))
}

fn share(bytes: &[u8]) -> Share {
    Share::from_bytes(bytes).expect("a share")
}

/// Again and again until it is done, as an operator would.
async fn done<T, E: std::fmt::Display>(what: &str, mut act: impl AsyncFnMut() -> Result<T, E>) -> T {
    let attempts = async {
        loop {
            match act().await {
                Ok(done) => return done,
                Err(error) => println!("{what}: {error}"),
            }
            sleep(Duration::from_millis(500)).await;
        }
    };
    timeout(MAX, attempts).await.unwrap_or_else(|_| panic!("{what} is not done"))
}

/// Starts a rekey, and enters old shares at one node after the other until the new ones are given out.
async fn rekeyed(cluster: &Cluster, old: &Texts, new: &NewSplit) -> (Texts, Uuid) {
    let started = done("start", async || barrier(cluster, 0).start_attempt(Act::Rekey, Vec::new(), "a test").await).await;
    assert!(matches!(barrier(cluster, 1).start_attempt(Act::Rekey, Vec::new(), "a test").await, Err(ActError::UnderWay { .. })));
    Box::pin(given(cluster, old, new, started.attempt.nonce)).await
}

/// Enters old shares for a rekey that was started, at one node after the other, until the new ones are given out.
async fn given(cluster: &Cluster, old: &Texts, new: &NewSplit, nonce: Uuid) -> (Texts, Uuid) {
    for (at, text) in [(0, 0), (2, 1), (1, 2)] {
        match barrier(cluster, at).enter_share_for(Act::Rekey, nonce, share(&old[text])).await.unwrap_or_else(|error| panic!("{error}")) {
            Step::Waiting(status) => {
                assert_eq!((status.entered.len(), status.needed), (text + 1, 3), "the progress is the cluster's");
                let again = barrier(cluster, 1).enter_share_for(Act::Rekey, nonce, share(&old[text])).await;
                assert!(matches!(again, Err(ActError::Share(ShareError::Repeated { .. } | ShareError::Refused(_)))), "entered twice");
            }
            Step::Proven(proof) => {
                let made = barrier(cluster, at).rekey(&proof, new).await.unwrap_or_else(|error| panic!("{error}"));
                return (made.shares.iter().map(|share| Zeroizing::new(share.expose().to_vec())).collect(), made.verification_nonce);
            }
            Step::Finished => panic!("nobody else gives a share"),
        }
    }
    panic!("three of five shares are a quorum");
}

async fn verified(cluster: &Cluster, new: &Texts, nonce: Uuid, needed: usize) {
    for (at, text) in new.iter().enumerate().take(needed) {
        let verified = barrier(cluster, at % 3).verify_share_of_rekey(nonce, share(text)).await.unwrap_or_else(|error| panic!("{error}"));
        match verified {
            Verified::Waiting(status) => assert_eq!(status.entered.len(), at + 1),
            Verified::InForce => assert_eq!(at + 1, needed),
        }
    }
}

async fn restart_all(cluster: &mut Cluster) {
    for at in 0..3 {
        cluster.crash(at).await.expect("it ran");
    }
    for at in 0..3 {
        cluster.restart(at).await.expect("it starts");
    }
}

async fn open_with(cluster: &Cluster, shares: &Texts, needed: usize) {
    for (at, text) in shares.iter().enumerate().take(needed) {
        done("unseal", async || match barrier(cluster, at % 3).enter_share(share(text), false).await {
            // It was taken the first time.
            Ok(_) | Err(ShareError::Repeated { .. }) => Ok(()),
            Err(error) => Err(error),
        })
        .await;
    }
    all_open(cluster).await;
}

async fn all_open(cluster: &Cluster) {
    for at in 0..3 {
        let mut open = barrier(cluster, at).watch_open();
        timeout(MAX, open.wait_for(|open| *open)).await.unwrap_or_else(|_| panic!("node {at} stays sealed")).expect("it runs");
    }
}

async fn refused(cluster: &Cluster, shares: &Texts) {
    let known = done("ask of a share", async || match barrier(cluster, 1).know_share(&share(&shares[0])).await {
        Err(ShareError::OtherSplit { .. }) => Ok(false),
        Ok(_) => Ok(true),
        Err(error) => Err(error),
    })
    .await;
    assert!(!known, "an old share is known still");
}

#[test]
fn after_a_rekey_the_new_shares_open_and_the_old_ones_are_refused() {
    with_cluster(1, async |cluster| {
        let old = cluster.shares();
        let (new, nonce) = rekeyed(cluster, &old, &split(4, 2)).await;
        verified(cluster, &new, nonce, 2).await;
        refused(cluster, &old).await;
        assert!(barrier(cluster, 1).attempt(Act::Rekey).await.unwrap().is_none(), "the attempt has ended");
        // Every node follows a rotation that comes after it, so each has got the key of the new keyring.
        for at in 0..3 {
            let rotated = done("rotate", async || barrier(cluster, at).rotate("a test").await).await;
            assert_eq!(rotated.version, u32::try_from(at).unwrap() + 3, "the rekey has rotated once");
        }
        cluster.heal().await.unwrap();
        restart_all(cluster).await;
        open_with(cluster, &new, 2).await;
        cluster.set_shares(new);
        cluster.heal().await.unwrap();
        cluster.check_convergence().await.unwrap();
    });
}

/// What three holders are told who give their shares at once, each at a node, while leadership is handed on after `delay`.
async fn give_while_leadership_moves(cluster: &Cluster, nonce: Uuid, shares: &Texts, delay: Duration) -> Vec<Result<Step, ActError>> {
    let moves = async {
        sleep(delay).await;
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        // Who leads next is not what this is about, nor whether the hand-over works at the first attempt.
        drop(life(cluster, leader).raft.step_down(&raft::Heirs::default()).await);
    };
    let give = |at: usize| async move {
        sleep(Duration::from_millis(at as u64)).await;
        barrier(cluster, at).enter_share_for(Act::GenerateRoot, nonce, share(&shares[at])).await
    };
    let (given, ()) = tokio::join!(futures::future::join_all((0..3).map(give)), moves);
    given
}

#[test]
fn the_last_shares_bring_their_result_at_whatever_moment_leadership_moves() {
    with_cluster(11, async |cluster| {
        let shares = cluster.shares();
        for millis in 0..120 {
            let started = done("start", async || barrier(cluster, 0).start_attempt(Act::GenerateRoot, Vec::new(), "a test").await).await;
            let nonce = started.attempt.nonce;
            let given = give_while_leadership_moves(cluster, nonce, &shares, Duration::from_millis(millis)).await;
            let is_proven = |given: &&Result<Step, ActError>| matches!(given, Ok(Step::Proven(_)));
            let told: Vec<String> = given
                .iter()
                .map(|given| match given {
                    Ok(Step::Proven(_)) => "proven".to_owned(),
                    Ok(Step::Finished) => "finished".to_owned(),
                    Ok(Step::Waiting(status)) => format!("{} of {}", status.entered.len(), status.needed),
                    Err(error) => error.to_string(),
                })
                .collect();
            assert!(
                given.iter().filter(is_proven).count() >= 1,
                "leadership moved after {millis} ms, and nobody was told the result: {told:?}"
            );
            done("cancel", async || barrier(cluster, 0).cancel_attempt(Act::GenerateRoot, Some(nonce), "a test").await).await;
        }
    });
}

/// The old share opens nothing any more, and the new ones must not be counted or combined with it.
#[test]
fn a_share_from_before_a_rekey_does_not_stand_in_the_way_of_a_new_root_token() {
    with_cluster(9, async |cluster| {
        let old = cluster.shares();
        let started = done("start", async || barrier(cluster, 0).start_attempt(Act::GenerateRoot, Vec::new(), "a test").await).await;
        let enter = async |at: usize, text: &[u8]| {
            barrier(cluster, at).enter_share_for(Act::GenerateRoot, started.attempt.nonce, share(text)).await
        };
        for (at, share) in old.iter().enumerate().take(2) {
            assert!(matches!(enter(at, share).await, Ok(Step::Waiting(_))));
        }
        let (new, nonce) = rekeyed(cluster, &old, &split(3, 2)).await;
        verified(cluster, &new, nonce, 2).await;
        let first = enter(2, &new[1]).await.unwrap_or_else(|error| panic!("{error}"));
        assert!(matches!(first, Step::Waiting(status) if status.entered == [2]), "the old ones count no more");
        let last = enter(0, &new[2]).await.unwrap_or_else(|error| panic!("{error}"));
        assert!(matches!(last, Step::Proven(_)));
    });
}

#[test]
fn a_node_rotates_right_after_a_rekey_that_another_one_has_finished() {
    for seed in 20..24 {
        with_cluster(seed, async |cluster| {
            let old = cluster.shares();
            let (new, nonce) = rekeyed(cluster, &old, &split(3, 2)).await;
            verified(cluster, &new, nonce, 2).await;
            // The second new share came back at node 1: the others have not got the new key yet.
            for at in [0, 2] {
                barrier(cluster, at).rotate("a test").await.unwrap_or_else(|error| panic!("node {at}: {error:?}"));
            }
        });
    }
}

#[test]
fn new_shares_that_were_never_verified_open_the_cluster_and_are_in_force_then() {
    with_cluster(2, async |cluster| {
        let old = cluster.shares();
        let (new, _) = rekeyed(cluster, &old, &split(3, 2)).await;
        restart_all(cluster).await;
        open_with(cluster, &new, 2).await;
        let settled = async || {
            let seals = barrier(cluster, 0).seals().await.map_err(|error| error.to_string())?;
            if seals.next.is_none() && seals.shamir.quorum.threshold() == 2 { Ok(()) } else { Err("both splits are at hand".to_owned()) }
        };
        done("the new shares come into force", settled).await;
        refused(cluster, &old).await;
        restart_all(cluster).await;
        open_with(cluster, &new, 2).await;
        cluster.set_shares(new);
        cluster.heal().await.unwrap();
    });
}

#[test]
fn until_the_new_shares_have_come_back_the_old_ones_open_and_a_cancelled_rekey_leaves_them() {
    with_cluster(3, async |cluster| {
        let old = cluster.shares();
        let (new, nonce) = rekeyed(cluster, &old, &split(3, 2)).await;
        verified(cluster, &new, nonce, 1).await;
        restart_all(cluster).await;
        open_with(cluster, &old, 3).await;
        let status = done("status", async || barrier(cluster, 2).attempt(Act::Rekey).await).await.expect("it is under way still");
        assert_eq!(
            (status.attempt.verification_nonce, status.entered.len()),
            (Some(nonce), 0),
            "what had come is lost with the coordinator"
        );
        done("cancel", async || barrier(cluster, 2).cancel_attempt(Act::Rekey, None, "a test").await).await;
        refused(cluster, &new).await;
        let late = barrier(cluster, 1).verify_share_of_rekey(nonce, share(&new[0])).await;
        assert!(matches!(late, Err(ActError::NotUnderWay { .. })));
        restart_all(cluster).await;
        open_with(cluster, &old, 3).await;
        cluster.heal().await.unwrap();
    });
}

/// Enters the first two new shares at one node, which puts them in force. Only that node has the new key then.
async fn finish_rekey_at(cluster: &Cluster, at: usize, new: &Texts, nonce: Uuid) {
    for text in &new[..2] {
        done("verify", async || match barrier(cluster, at).verify_share_of_rekey(nonce, share(text)).await {
            Ok(_) | Err(ActError::NotUnderWay { .. } | ActError::Share(ShareError::Repeated { .. })) => Ok(()),
            Err(error) => Err(error),
        })
        .await;
    }
}

/// The version of each node's newest key; `None` for a sealed node.
fn versions(cluster: &Cluster) -> [Option<u32>; 3] {
    [0, 1, 2].map(|at| barrier(cluster, at).with_keyring(|keyring| keyring.newest().version))
}

/// Whether a node's journal says that a member is compromised.
fn has_accused(cluster: &Cluster, at: usize) -> bool {
    life(cluster, at).journal.after(0, 1000).expect("the journal can be read").iter().any(|line| line.act == "order_refused")
}

/// Scope and outcome of each seal in a node's journal.
fn seals_in_journal(cluster: &Cluster, at: usize) -> Vec<String> {
    let lines = life(cluster, at).journal.after(0, 1000).expect("the journal can be read");
    let seals = lines.iter().filter(|line| line.act == "sealed");
    seals.map(|line| format!("{}: {}", line.text("scope").unwrap_or_default(), line.outcome)).collect()
}

#[test]
fn a_node_that_was_cut_off_from_a_rekey_and_a_rotation_gets_the_new_keys() {
    with_cluster(14, async |cluster| {
        let (new, nonce) = rekeyed(cluster, &cluster.shares(), &split(3, 2)).await;
        let [away, _, leader] = roles(cluster);
        cut_off(cluster, away);
        finish_rekey_at(cluster, leader, &new, nonce).await;
        done("rotate", async || barrier(cluster, leader).rotate("a test").await).await;
        cluster.network.heal();
        sleep(Duration::from_secs(30)).await;
        assert_eq!(versions(cluster), [Some(3); 3]);
    });
}

#[test]
fn a_node_that_comes_back_too_long_after_a_rekey_seals_itself_and_can_be_unsealed() {
    with_cluster(15, async |cluster| {
        let (new, nonce) = rekeyed(cluster, &cluster.shares(), &split(3, 2)).await;
        let [away, _, leader] = roles(cluster);
        cut_off(cluster, away);
        finish_rekey_at(cluster, leader, &new, nonce).await;
        sleep(Duration::from_secs(1)).await;
        cluster.nodes.iter().for_each(|node| node.clock.jump(11 * 60 * 1000));
        cluster.network.heal();
        sleep(Duration::from_secs(30)).await;
        assert_eq!((0..3).filter(|at| barrier(cluster, *at).is_sealed()).collect::<Vec<_>>(), [away]);
        assert_eq!(seals_in_journal(cluster, away), ["node: done by itself: it did not get the keys of the last rekey"]);
        open_with(cluster, &new, 2).await;
        assert_eq!(versions(cluster), [Some(2); 3]);
    });
}

/// Finishes a rekey at a follower, which crashes before it has given the new key to anybody. Returns the new shares and that node.
async fn lose_the_only_new_key(cluster: &mut Cluster) -> (Texts, usize) {
    let (new, nonce) = rekeyed(cluster, &cluster.shares(), &split(3, 2)).await;
    let [holder, other, leader] = roles(cluster);
    finish_rekey_at(cluster, holder, &new, nonce).await;
    cluster.crash(holder).await.expect("it ran");
    sleep(Duration::from_secs(1)).await;
    for at in [other, leader] {
        assert_eq!(barrier(cluster, at).with_keyring(|keyring| keyring.newest().version), Some(1), "node {at} was given the key in time");
    }
    (new, holder)
}

#[test]
fn nodes_seal_themselves_when_the_only_one_with_the_new_key_is_gone() {
    with_cluster(16, async |cluster| {
        let (new, holder) = lose_the_only_new_key(cluster).await;
        sleep(Duration::from_secs(30)).await;
        assert!((0..3).filter(|at| *at != holder).all(|at| barrier(cluster, at).is_sealed()));
        cluster.restart(holder).await.unwrap();
        open_with(cluster, &new, 2).await;
        assert_eq!(versions(cluster), [Some(2); 3]);
    });
}

#[test]
fn nodes_that_wait_for_the_key_of_a_rekey_can_be_sealed_and_accuse_nobody() {
    with_cluster(16, async |cluster| {
        let (_, holder) = lose_the_only_new_key(cluster).await;
        cluster.restart(holder).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        let nodes = barrier(cluster, (holder + 1) % 3).seal("a test").await;
        assert!(nodes.iter().all(|node| node.state == SealedState::Confirmed), "{nodes:?}");
        assert!((0..3).all(|at| barrier(cluster, at).is_sealed() && !has_accused(cluster, at)));
    });
}

/// The log takes no seal that is signed with the old key, so nothing will tell the member that is away.
#[test]
fn a_seal_at_a_node_that_waits_for_the_key_of_a_rekey_reports_an_absent_member_as_not_reached() {
    with_cluster(16, async |cluster| {
        let (_, holder) = lose_the_only_new_key(cluster).await;
        let nodes = barrier(cluster, (holder + 1) % 3).seal("a test").await;
        let expected = [0, 1, 2].map(|at| if at == holder { SealedState::NotReached } else { SealedState::Confirmed });
        assert_eq!(nodes.iter().map(|node| node.state).collect::<Vec<_>>(), expected);
    });
}

#[test]
fn the_new_shares_open_a_member_while_the_leader_still_has_the_old_key() {
    with_cluster(16, async |cluster| {
        let (new, holder) = lose_the_only_new_key(cluster).await;
        cluster.restart(holder).await.unwrap();
        sleep(Duration::from_secs(2)).await;
        open_with(cluster, &new, 2).await;
        sleep(Duration::from_secs(2)).await;
        assert_eq!(versions(cluster), [Some(2); 3]);
    });
}

#[test]
fn a_silent_member_does_not_keep_a_node_from_the_new_keys() {
    with_cluster(17, async |cluster| {
        let (new, nonce) = rekeyed(cluster, &cluster.shares(), &split(3, 2)).await;
        let [asker, silent, leader] = roles(cluster);
        cut_off(cluster, silent);
        finish_rekey_at(cluster, leader, &new, nonce).await;
        sleep(Duration::from_millis(150)).await;
        assert_eq!(versions(cluster)[asker], Some(2));
    });
}

#[test]
fn the_key_of_a_rekey_does_not_open_a_node_that_was_sealed_after_it_had_asked() {
    // The seal comes before, while and after the key is on its way.
    for delay_ms in 0..20 {
        with_cluster(19, async |cluster| {
            let (new, nonce) = rekeyed(cluster, &cluster.shares(), &split(3, 2)).await;
            let [asker, _, leader] = roles(cluster);
            finish_rekey_at(cluster, leader, &new, nonce).await;
            sleep(Duration::from_millis(delay_ms)).await;
            barrier(cluster, asker).seal_this_node("a test").await;
            sleep(Duration::from_secs(1)).await;
            assert!(barrier(cluster, asker).is_sealed(), "sealed after {delay_ms} ms");
        });
    }
}

#[test]
fn a_ceremony_does_not_open_a_node_that_was_sealed_after_it() {
    for is_whole_cluster in [false, true] {
        with_cluster(27, async |cluster| {
            let [away, other, leader] = roles(cluster);
            barrier(cluster, other).seal_this_node("a test").await;
            // The leader offers the keys to every member, and tries again where that fails.
            cut_off(cluster, away);
            for text in &cluster.shares()[..3] {
                barrier(cluster, leader).enter_share(share(text), false).await.unwrap();
            }
            sleep(Duration::from_secs(1)).await;
            assert!(!barrier(cluster, other).is_sealed());
            match is_whole_cluster {
                false => barrier(cluster, away).seal_this_node("a test").await,
                // It has no quorum, so nothing gets into the log.
                true => drop(barrier(cluster, away).seal("a test").await),
            }
            // Until the seal has given up looking for a leader.
            sleep(Duration::from_secs(5)).await;
            cluster.network.heal();
            sleep(Duration::from_secs(5)).await;
            assert!(barrier(cluster, away).is_sealed(), "whole cluster: {is_whole_cluster}");

            // It has declined the keys, so they are not offered to its next process.
            cluster.crash(away).await.unwrap();
            cluster.restart(away).await.unwrap();
            sleep(Duration::from_secs(5)).await;
            assert!(barrier(cluster, away).is_sealed(), "whole cluster: {is_whole_cluster}");
            open_with(cluster, &cluster.shares(), 3).await;
        });
    }
}

#[test]
fn shares_that_are_submitted_again_do_not_open_a_node_that_was_sealed_since() {
    with_cluster(28, async |cluster| {
        let [away, other, leader] = roles(cluster);
        let shares = cluster.shares();
        barrier(cluster, away).seal_this_node("a test").await;
        for text in &shares[..2] {
            barrier(cluster, away).enter_share(share(text), false).await.unwrap();
        }
        // The last share is kept where it was entered.
        cut_off(cluster, away);
        assert!(barrier(cluster, away).enter_share(share(&shares[2]), false).await.is_err());
        sleep(Duration::from_secs(5)).await;
        barrier(cluster, other).seal_this_node("a test").await;
        sleep(Duration::from_secs(1)).await;
        cluster.network.heal();
        sleep(Duration::from_secs(10)).await;
        assert_eq!([away, other, leader].map(|at| barrier(cluster, at).is_sealed()), [false, true, false]);
        open_with(cluster, &shares, 3).await;
    });
}

#[test]
fn an_open_node_counts_the_last_share_while_the_sealed_member_is_silent() {
    with_cluster(29, async |cluster| {
        let [away, other, _] = roles(cluster);
        let shares = cluster.shares();
        barrier(cluster, away).seal_this_node("a test").await;
        for text in &shares[..2] {
            barrier(cluster, other).enter_share(share(text), false).await.unwrap();
        }
        cut_off(cluster, away);
        let status = barrier(cluster, other).enter_share(share(&shares[2]), false).await.unwrap();
        assert_eq!(status.sealed_members, [cluster.nodes[away].id.clone()]);
        cluster.network.heal();
        sleep(Duration::from_secs(10)).await;
        assert!(!barrier(cluster, away).is_sealed());
    });
}

#[test]
fn a_sealed_node_tells_a_member_that_asks_for_the_key_of_a_rekey_that_it_has_none() {
    with_cluster(25, async |cluster| {
        barrier(cluster, 0).seal_this_node("a test").await;
        let request = KeyringKeyRequest { proof: vec![7; 32].into(), key_version: 1, asks_for_challenge: false };
        let refusal = barrier(cluster, 0).peer_keyring_key(&cluster.nodes[1].id, &request).await.err();
        assert!(matches!(refusal, Some(KeyRefusal::NotHere)), "{refusal:?}");
    });
}

#[test]
fn a_node_that_has_not_applied_a_rotation_yet_does_not_accuse_the_member_that_seals_it() {
    with_cluster(26, async |cluster| {
        let [late, _, leader] = roles(cluster);
        cut_off(cluster, late);
        barrier(cluster, leader).rotate("a test").await.unwrap();
        cluster.network.heal();
        assert_eq!(versions(cluster)[late], Some(1));
        barrier(cluster, leader).seal("a test").await;
        assert!(barrier(cluster, late).is_sealed() && !has_accused(cluster, late));
    });
}

#[test]
fn a_seal_of_the_cluster_is_journaled_once_at_each_node() {
    with_cluster(18, async |cluster| {
        let [away, _, leader] = roles(cluster);
        // A node that is sealed twice must still journal the next seal.
        for _ in 0..2 {
            barrier(cluster, away).seal_this_node("a test").await;
        }
        open_with(cluster, &cluster.shares(), 3).await;
        let before = seals_in_journal(cluster, away).len();
        cut_off(cluster, away);
        barrier(cluster, leader).seal("a test").await;
        cluster.network.heal();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(
            seals_in_journal(cluster, away)[before..],
            ["cluster: done by an entry in the log: a seal at another node, a forced restore or its undoing"]
        );
        assert!((0..3).filter(|at| *at != away).all(|at| seals_in_journal(cluster, at).len() == 1));
    });
}

#[test]
fn a_node_that_slept_through_a_rekey_is_opened_by_the_new_shares() {
    with_cluster(4, async |cluster| {
        let old = cluster.shares();
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        let (new, nonce) = rekeyed(cluster, &old, &split(3, 2)).await;
        let away = (leader + 1) % 3;
        cluster.crash(away).await.unwrap();
        finish_rekey_at(cluster, leader, &new, nonce).await;
        done("rotate", async || barrier(cluster, leader).rotate("a test").await).await;
        cluster.restart(away).await.unwrap();
        for text in &new[..2] {
            done("unseal", async || match barrier(cluster, away).enter_share(share(text), false).await {
                Ok(_) | Err(ShareError::Repeated { .. }) => Ok(()),
                Err(error) => Err(error),
            })
            .await;
        }
        all_open(cluster).await;
        cluster.set_shares(new);
        cluster.heal().await.unwrap();
        cluster.check_convergence().await.unwrap();
    });
}

/// Cuts a node off from all others, both ways.
fn cut_off(cluster: &Cluster, at: usize) {
    for other in (0..3).filter(|other| *other != at) {
        cluster.network.cut(&cluster.nodes[at].id, &cluster.nodes[other].id);
        cluster.network.cut(&cluster.nodes[other].id, &cluster.nodes[at].id);
    }
}

/// A follower, another one, and the leader.
fn roles(cluster: &Cluster) -> [usize; 3] {
    let leader = cluster.leader().expect("a healthy cluster has a leader");
    [(leader + 1) % 3, (leader + 2) % 3, leader]
}

#[test]
fn shares_for_an_act_outlive_the_leader_and_end_with_the_attempt() {
    with_cluster(6, async |cluster| {
        let old = cluster.shares();
        let [first, second, leader] = roles(cluster);
        let started = barrier(cluster, first).start_attempt(Act::GenerateRoot, Vec::new(), "a test").await.unwrap();
        let nonce = started.attempt.nonce;
        let enter = async |cluster: &Cluster, at: usize, text: usize| {
            barrier(cluster, at).enter_share_for(Act::GenerateRoot, nonce, share(&old[text])).await
        };
        assert!(matches!(enter(cluster, first, 0).await, Ok(Step::Waiting(_))));
        assert!(matches!(enter(cluster, second, 1).await, Ok(Step::Waiting(_))));
        cluster.crash(leader).await.unwrap();
        let came = async |cluster: &Cluster, at: usize| match barrier(cluster, at).attempt(Act::GenerateRoot).await {
            Ok(Some(status)) if status.entered == [1, 2] => Ok(()),
            other => Err(format!("{:?}", other.map(|status| status.map(|status| status.entered)))),
        };
        done("the next leader has both shares", async || came(cluster, first).await).await;
        done("and says so elsewhere", async || came(cluster, second).await).await;
        cluster.restart(leader).await.unwrap();
        cluster.heal().await.unwrap();

        // Where it was entered a share is kept until a quorum has come, or the attempt is cancelled: also where nobody hears of that.
        let purpose = |act: purpose::Act| Purpose { act: act.into(), nonce: nonce.as_bytes().to_vec().into() };
        let kept = |cluster: &Cluster, at: usize| {
            let request = ProgressRequest { purpose: Some(purpose(purpose::Act::GenerateRoot)) };
            barrier(cluster, at).peer_watch(&request).shares
        };
        assert!(!kept(cluster, first).is_empty() && !kept(cluster, second).is_empty());
        let away = if cluster.leader() == Some(first) { second } else { first };
        let there = (0..3).find(|at| *at != away && *at != leader).unwrap();
        cut_off(cluster, away);
        done("cancel", async || barrier(cluster, there).cancel_attempt(Act::GenerateRoot, Some(nonce), "a test").await).await;
        assert_eq!(kept(cluster, there), [] as [u32; 0]);
        assert!(!kept(cluster, away).is_empty(), "it has not heard of it");
        cluster.heal().await.unwrap();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(kept(cluster, away), [] as [u32; 0]);
    });
}

#[test]
fn a_reset_begins_anew_and_a_node_that_did_not_hear_of_it_brings_nothing_back() {
    with_cluster(7, async |cluster| {
        let shares = cluster.shares();
        restart_all(cluster).await;
        let status = async |cluster: &Cluster, at: usize| barrier(cluster, at).status().await.map_err(|error| error.to_string());
        let enter = async |cluster: &Cluster, at: usize, text: usize| {
            done("a share", async || match barrier(cluster, at).enter_share(share(&shares[text]), false).await {
                Ok(_) | Err(ShareError::Repeated { .. }) => Ok(()),
                Err(error) => Err(error),
            })
            .await;
        };
        enter(cluster, 0, 0).await;
        let [away, there, leader] = roles(cluster);
        enter(cluster, away, 1).await;
        let before = status(cluster, leader).await.unwrap();
        assert_eq!((before.entered.as_slice(), before.nonce.is_empty()), ([1, 2].as_slice(), false));
        for at in 0..3 {
            let named = async || match status(cluster, at).await {
                Ok(status) if status.nonce == before.nonce => Ok(()),
                other => Err(format!("{other:?}")),
            };
            done("an attempt has one name everywhere", named).await;
        }

        cut_off(cluster, away);
        done("the reset", async || barrier(cluster, there).reset_ceremony(&share(&shares[4])).await).await;
        enter(cluster, there, 2).await;
        let after = status(cluster, there).await.unwrap();
        assert_eq!(after.entered, [3]);
        assert!(!after.nonce.is_empty() && after.nonce != before.nonce, "the nonce is fresh");
        cluster.network.heal();
        sleep(Duration::from_secs(20)).await;
        for at in 0..3 {
            let status = status(cluster, at).await.unwrap();
            assert_eq!((status.entered, status.nonce), (vec![3], after.nonce.clone()), "node {at}: the share of before came back");
        }
        for text in [0, 1] {
            enter(cluster, away, text).await;
        }
        all_open(cluster).await;
    });
}

/// The numbers of the shares that a node keeps to open the cluster.
fn kept(cluster: &Cluster, at: usize) -> Vec<u32> {
    let purpose = Purpose { act: purpose::Act::Unseal.into(), ..Default::default() };
    barrier(cluster, at).peer_watch(&ProgressRequest { purpose: Some(purpose) }).shares
}

#[test]
fn a_member_that_a_holder_leaves_out_gets_no_keys() {
    with_cluster(23, async |cluster| {
        let shares = cluster.shares();
        restart_all(cluster).await;
        let leader = done("elect", async || cluster.leader().ok_or("nobody leads")).await;
        let (asked, stolen) = ((leader + 1) % 3, (leader + 2) % 3);
        let name = |at: usize| vec![cluster.nodes[at].id.to_string()];
        let give = async |at: usize, text: usize, without: &[String]| {
            barrier(cluster, at).enter_share_without(share(&shares[text]), false, without).await
        };
        assert!(matches!(give(asked, 0, &name(leader)).await, Err(ShareError::CannotLeaveOut(_))), "the share would go there");
        assert!(matches!(give(asked, 0, &["n9".to_owned()]).await, Err(ShareError::NoMember(_))));
        give(asked, 0, &name(stolen)).await.unwrap();
        give(leader, 1, &[]).await.unwrap();
        give(leader, 2, &[]).await.unwrap();
        for at in [leader, asked] {
            let mut open = barrier(cluster, at).watch_open();
            timeout(MAX, open.wait_for(|open| *open)).await.expect("it opens").expect("it runs");
        }
        sleep(MAX).await;
        assert!(barrier(cluster, stolen).is_sealed());
        // Nor by the next ceremony, of holders who have not heard of it.
        cluster.crash(asked).await.unwrap();
        cluster.restart(asked).await.unwrap();
        for text in shares.iter().take(3) {
            done("a share", async || match barrier(cluster, leader).enter_share(share(text), false).await {
                Ok(_) | Err(ShareError::Repeated { .. }) => Ok(()),
                Err(error) => Err(error),
            })
            .await;
        }
        let mut open = barrier(cluster, asked).watch_open();
        timeout(MAX, open.wait_for(|open| *open)).await.expect("it opens").expect("it runs");
        sleep(MAX).await;
        assert!(barrier(cluster, stolen).is_sealed());
    });
}

#[test]
fn an_open_node_keeps_shares_for_a_sealed_member_only() {
    with_cluster(5, async |cluster| {
        let shares = cluster.shares();
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        let (late, asked) = ((leader + 1) % 3, (leader + 2) % 3);
        let first = barrier(cluster, asked).enter_share(share(&shares[0]), false).await;
        assert!(first.unwrap().entered.is_empty(), "nobody is to be opened");
        assert_eq!(kept(cluster, asked), [] as [u32; 0]);
        cluster.crash(late).await.unwrap();
        cluster.restart(late).await.unwrap();
        let barrier_asked = barrier(cluster, asked);
        let give = async |text: usize| barrier_asked.enter_share(share(&shares[text]), false).await;
        done("the first share", async || match give(0).await {
            Ok(status) if status.entered == [1] => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        assert_eq!((kept(cluster, asked), kept(cluster, leader)), (vec![1], vec![1]));
        sleep(Duration::from_secs(60)).await;
        assert_eq!(kept(cluster, leader), [1], "its member is sealed still");
        // It goes for good: nobody needs the share any more.
        cluster.crash(late).await.unwrap();
        sleep(Duration::from_secs(60)).await;
        assert_eq!(kept(cluster, leader), [1], "it may come back");
        sleep(Duration::from_secs(300)).await;
        assert_eq!((kept(cluster, asked), kept(cluster, leader)), (vec![], vec![]));

        cluster.restart(late).await.unwrap();
        for text in 1..4 {
            let status = done("a share", async || match give(text).await {
                Ok(status) if text == 3 || status.entered.len() == text => Ok(status),
                other => Err(format!("{other:?}")),
            })
            .await;
            assert_eq!(status.sealed_members.is_empty(), text == 3, "{:?}", status.sealed_members);
        }
        all_open(cluster).await;
        sleep(Duration::from_secs(5)).await;
        assert_eq!((kept(cluster, asked), kept(cluster, leader)), (vec![], vec![]));
    });
}

/// Waits until the re-encryption that was asked for is done: the oldest key that there is since.
async fn reencrypted(cluster: &Cluster) -> u32 {
    done("re-encrypt", async || match barrier(cluster, 0).reencryption().await.map_err(|error| error.to_string())?.map(|last| last.state) {
        Some(ReencryptionState::Finished { oldest_version, .. }) => Ok(oldest_version),
        state => Err(format!("{state:?}")),
    })
    .await
}

#[test]
fn who_had_the_keyring_before_a_reencryption_has_nothing_after_it() {
    with_cluster(21, async |cluster| {
        let client = cluster.client();
        for key in 0..5 {
            assert!(matches!(client.operate(&cluster.nodes[0], key, Action::Write(7)).await, Outcome::Answered(_)));
        }
        // All that can be made with the keys of a node that was open once, its memory read.
        let made = |node: usize| {
            let make = |keyring: &barrier::Keyring| (keyring.seal_batch_token(b"root", &OsRng::new()), keyring.seal_snapshot(b"sums"));
            barrier(cluster, node).with_keyring(make).expect("it is open")
        };
        let (token, snapshot) = made(1);
        let opens = |node: usize| barrier(cluster, node).with_keyring(|keyring| keyring.open_batch_token(&token).is_ok());
        assert_eq!([0, 1, 2].map(opens), [Some(true); 3]);

        barrier(cluster, 1).request_reencryption("a test").await.unwrap();
        let oldest = reencrypted(cluster).await;
        assert_eq!([0, 1, 2].map(opens), [Some(false); 3]);
        for node in 0..3 {
            let known = barrier(cluster, node).knows_backup(b"sums", &snapshot);
            assert_eq!((known, barrier(cluster, node).with_keyring(barrier::Keyring::oldest)), (Some(false), Some(oldest)));
            for key in 0..5 {
                let Outcome::Answered(found) = client.operate(&cluster.nodes[node], key, Action::Read).await else { panic!("no answer") };
                assert!(matches!(found, Answer::Found(Some((1, 7)))), "{found:?}");
            }
        }
        // Restarts read the log, which holds entries from before.
        restart_all(cluster).await;
        open_with(cluster, &cluster.shares(), 3).await;
        assert!(matches!(client.operate(&cluster.nodes[2], 0, Action::Write(8)).await, Outcome::Answered(Answer::Written(2))));
        assert_eq!(cluster.witness.violation(), None);
    });
}

#[test]
fn a_rekey_rotates_and_where_a_key_is_known_reencrypts_too() {
    for is_known in [false, true] {
        with_cluster(22, async |cluster| {
            let old = cluster.shares();
            let version = || barrier(cluster, 0).with_keyring(barrier::Keyring::newest).expect("it is open").version;
            let before = version();
            if is_known {
                let started = barrier(cluster, 0).start_rekey_and_reencryption(Vec::new(), "a test").await.unwrap();
                let (new, nonce) = Box::pin(given(cluster, &old, &split(2, 2), started.attempt.nonce)).await;
                verified(cluster, &new, nonce, 2).await;
                assert!(reencrypted(cluster).await > before + 1);
            } else {
                let (new, nonce) = rekeyed(cluster, &old, &split(2, 2)).await;
                verified(cluster, &new, nonce, 2).await;
                // What is written from now on is closed to the old shares.
                done("hear of the new key", async || if version() == before + 1 { Ok(()) } else { Err("it is the old one") }).await;
                assert_eq!(barrier(cluster, 0).reencryption().await.unwrap(), None);
            }
            refused(cluster, &old).await;
        });
    }
}

#[test]
fn a_reencryption_leaves_members_time_to_get_the_keys_of_its_rekey() {
    // The leader looks for requests every two seconds: the rekey ends at several moments in between.
    for delay_ms in [0, 700, 1400] {
        with_cluster(24, async |cluster| {
            let started = barrier(cluster, 0).start_rekey_and_reencryption(Vec::new(), "a test").await.unwrap();
            let (new, nonce) = Box::pin(given(cluster, &cluster.shares(), &split(2, 2), started.attempt.nonce)).await;
            sleep(Duration::from_millis(delay_ms)).await;
            let [slow, _, leader] = roles(cluster);
            cut_off(cluster, slow);
            finish_rekey_at(cluster, leader, &new, nonce).await;
            sleep(Duration::from_secs(1)).await;
            cluster.network.heal();
            sleep(Duration::from_secs(10)).await;
            assert_eq!(versions(cluster), [Some(3); 3], "after {delay_ms} ms");
        });
    }
}
