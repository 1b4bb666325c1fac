//! The peers' protocol, as a member uses it that is in other hands: what it can do at worst in each role is the table "A member in other hands" of
//! `docs/threat-model.md`. A removed member is answered by nobody: `raft::grpc` and `tests::a_removed_member_is_answered_by_nobody…`.

use std::sync::Arc;
use std::time::Duration;

use barrier::CeremonyPeers;
use bytes::Bytes;
use crypto::Share;
use futures::StreamExt;
use prost::Message;
use proto::peer::purpose;
use proto::{peer, stored};
use raft::{Peer, Transport};
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::network::SimPeers;
use sim::trace::{Shown, Trace};
use storage::proof::Draft;
use storage::{Batch, Write};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const RECORDS: [&[u8]; 4] = [b"\0seals", b"\0keyring", b"\0epoch", b"\0proof-key"];
const MAX: Duration = Duration::from_secs(60);

fn with_cluster(seed: u64, check: impl AsyncFnOnce(&mut Cluster)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let mut cluster = Cluster::start(3, Honesty::Honest, Dice::new(seed), Trace::new(Shown::Nothing)).await.expect("it starts");
        cluster.initialize().await.expect("it can be initialised");
        cluster.heal().await.expect("it serves");
        check(&mut cluster).await;
    });
}

/// The wires of a node, in the hands of somebody who has its certificate and no keys.
fn stolen(cluster: &Cluster, at: usize) -> SimPeers {
    cluster.network.peers(cluster.nodes[at].id.clone(), CancellationToken::new())
}

fn peer(cluster: &Cluster, at: usize) -> Arc<Peer> {
    Arc::new(Peer { id: cluster.nodes[at].id.clone(), member: raft::Member::default() })
}

fn batch(writes: Vec<Write>) -> Bytes {
    Batch { expectations: vec![], writes }.encode().expect("a batch")
}

/// What would leave nothing to open.
fn removal_of_keys() -> Bytes {
    batch(RECORDS.iter().map(|key| Write { key: Bytes::from_static(key), value: None }).collect())
}

/// A change with a proof that anybody can make, for the entry after the last one of a node.
fn forgery(cluster: &Cluster, at: usize, change: &[u8], key_version: u32) -> Bytes {
    let anchor = cluster.nodes[at].life().expect("it runs").raft.gauges().last.expect("there is a log");
    Draft { id: 1, anchor, change }.prove(key_version, |_| [0; 32], Some(|_: &[u8]| [0; 64]))
}

fn is_whole(cluster: &Cluster, at: usize) -> bool {
    let table = cluster.nodes[at].life().expect("it runs").table().expect("it can be read");
    RECORDS.iter().all(|key| table.get(key).expect("it can be read").is_some())
}

async fn leader(cluster: &Cluster) -> usize {
    let led = async {
        loop {
            match cluster.leader() {
                Some(at) => return at,
                None => sleep(Duration::from_millis(50)).await,
            }
        }
    };
    timeout(MAX, led).await.expect("somebody leads")
}

/// Proposes as `thief`; what each batch came to.
async fn propose(cluster: &Cluster, thief: usize, batches: Vec<Bytes>) -> Vec<peer::propose_outcome::Outcome> {
    let to = peer(cluster, leader(cluster).await);
    let request = peer::ProposeRequest { batches, from_reserve: true };
    let answered = stolen(cluster, thief).propose(to, request).await.expect("it is answered");
    answered.outcomes.into_iter().map(|outcome| outcome.outcome.expect("one for each")).collect()
}

/// Fills the first entries of a new cluster, which need no proof.
async fn pass_entries_without_proof(cluster: &Cluster) {
    propose(cluster, (leader(cluster).await + 1) % 3, vec![batch(vec![]); 20]).await;
    sleep(Duration::from_secs(1)).await;
}

/// A non-voter that joined by a token, and a voter whose key files were taken while it was sealed, have the same to show: a certificate.
#[test]
fn a_member_without_keys_proposes_nothing_to_an_open_cluster() {
    with_cluster(401, async |cluster| {
        pass_entries_without_proof(cluster).await;
        let thief = (leader(cluster).await + 1) % 3;
        let old: Vec<Write> = {
            let table = cluster.nodes[thief].life().expect("it runs").table().expect("it can be read");
            let mut old = Vec::new();
            let from = std::ops::Bound::Included(&[1_u8][..]);
            let to = std::ops::Bound::Excluded(&[2_u8][..]);
            table
                .visit(from, to, &mut |key, _, value| {
                    old.push(Write { key: Bytes::copy_from_slice(key), value: Some(Bytes::copy_from_slice(value)) });
                    std::ops::ControlFlow::Continue(())
                })
                .expect("it can be read");
            old
        };
        assert!(old.len() > 3, "there are records");
        cluster.crash(thief).await.expect("it ran");
        cluster.restart(thief).await.expect("it starts, sealed");

        let epoch = Write {
            key: Bytes::from_static(b"\0epoch"),
            value: Some(stored::SealEpoch { epoch: 99, writes_wait: false }.encode_to_vec().into()),
        };
        let wrong_proof = forgery(cluster, thief, &batch(vec![]), 1);
        let outcomes = propose(cluster, thief, vec![removal_of_keys(), batch(old), batch(vec![epoch]), wrong_proof, batch(vec![])]).await;
        for outcome in &outcomes[..4] {
            assert!(matches!(outcome, peer::propose_outcome::Outcome::Unproven(peer::Unproven { needs_signature: false })));
        }
        assert!(matches!(outcomes[4], peer::propose_outcome::Outcome::Applied(_)), "what changes nothing takes no proof");
        assert!(!cluster.nodes[leader(cluster).await].life().expect("it runs").barrier.is_sealed(), "the cluster was sealed");
        cluster.heal().await.expect("it serves as before");
        assert_eq!(cluster.witness.violation(), None);
    });
}

#[test]
fn a_member_without_keys_proposes_nothing_to_a_sealed_cluster() {
    with_cluster(402, async |cluster| {
        for at in 0..3 {
            cluster.crash(at).await.expect("it ran");
        }
        for at in 0..3 {
            cluster.restart(at).await.expect("it starts, sealed");
        }
        let thief = (leader(cluster).await + 1) % 3;
        for outcome in
            propose(cluster, thief, vec![removal_of_keys(), batch(vec![Write { key: Bytes::from_static(b"\x01x"), value: None }])]).await
        {
            assert!(matches!(outcome, peer::propose_outcome::Outcome::Unproven(_)));
        }
        assert!((0..3).all(|at| is_whole(cluster, at)));
        cluster.heal().await.expect("the shares open it");
        assert_eq!(cluster.witness.violation(), None);
    });
}

/// Sends one entry as the leader of a later term, and says that it is committed. Answers whether it was acknowledged.
async fn append_as_leader(cluster: &Cluster, thief: usize, to: usize, change: Bytes) -> bool {
    let target = cluster.nodes[to].life().expect("it runs");
    let status = target.barrier.peer_status();
    let last = target.raft.gauges().last.expect("there is a log").0;
    let term = status.term + 10;
    let vote = Some(peer::Vote { term, node_id: cluster.nodes[thief].id.to_string(), committed: true });
    let proposal = stored::Proposal { time_ms: 1, batch: change };
    let payload = stored::Entry { change: Some(stored::entry::Change::Proposal(proposal)) }.encode_to_vec();
    let position = peer::Position { term, index: last + 1 };
    let request = peer::AppendRequest {
        vote,
        previous: Some(peer::Position { term: status.term, index: last }),
        entries: vec![peer::Entry { position: Some(position), payload: payload.into() }],
        committed: Some(position),
    };
    let requests = futures::stream::iter([request]).chain(futures::stream::pending()).boxed();
    let mut answers = stolen(cluster, thief).append(peer(cluster, to), requests).await.expect("it is connected");
    let answer = timeout(Duration::from_secs(2), answers.next()).await;
    matches!(answer, Ok(Some(Ok(peer::AppendResponse { outcome: Some(peer::append_response::Outcome::Success(_)) }))))
}

#[test]
fn an_open_node_acknowledges_nothing_that_no_member_with_keys_has_proposed() {
    with_cluster(403, async |cluster| {
        let thief = leader(cluster).await;
        let to = (thief + 1) % 3;
        cluster.crash(thief).await.expect("it ran");
        sleep(Duration::from_secs(5)).await;
        for change in [removal_of_keys(), batch(vec![Write { key: Bytes::from_static(b"\x01x"), value: None }])] {
            assert!(!append_as_leader(cluster, thief, to, change).await);
        }
        assert!(cluster.nodes[to].life().expect("it runs").raft.gauges().unproven >= 1, "the operator is told");
        cluster.heal().await.expect("the others elect another leader");
    });
}

/// Nobody is open to look at tags: what a sealed member that leads can do to records of clients, the threat model says. The records by which the
/// cluster is opened it cannot change.
#[test]
fn a_sealed_leader_changes_no_record_by_which_the_cluster_is_opened() {
    with_cluster(404, async |cluster| {
        for at in 0..3 {
            cluster.crash(at).await.expect("it ran");
        }
        for at in 0..3 {
            cluster.restart(at).await.expect("it starts, sealed");
        }
        let thief = leader(cluster).await;
        // Both others have the same log: a forged entry that only one takes would part them.
        sleep(Duration::from_secs(1)).await;
        cluster.crash(thief).await.expect("it ran");
        for to in (0..3).filter(|to| *to != thief) {
            append_as_leader(cluster, thief, to, removal_of_keys()).await;
            sleep(Duration::from_millis(10)).await;
            assert!(is_whole(cluster, to));
        }
        cluster.heal().await.expect("the shares open it");
    });
}

#[test]
fn a_node_that_opens_finds_a_forgery_that_it_took_while_sealed() {
    for key_version in [1, u32::MAX] {
        with_cluster(409, async |cluster| {
            pass_entries_without_proof(cluster).await;
            for at in 0..3 {
                cluster.crash(at).await.expect("it ran");
            }
            for at in 0..3 {
                cluster.restart(at).await.expect("it starts, sealed");
            }
            let thief = leader(cluster).await;
            sleep(Duration::from_secs(1)).await;
            cluster.crash(thief).await.expect("it ran");
            let to = (thief + 1) % 3;
            let removal = batch(vec![Write { key: Bytes::from_static(b"\x01x"), value: None }]);
            assert!(append_as_leader(cluster, thief, to, forgery(cluster, to, &removal, key_version)).await, "it cannot tell");
            cluster.unseal_within(MAX).await;
            sleep(Duration::from_secs(1)).await;
            let life = cluster.nodes[to].life().expect("it runs");
            assert!(life.raft.gauges().unproven >= 1, "key {key_version}: the operator is told");
            assert!(life.barrier.is_sealed(), "key {key_version}");
        });
    }
}

/// The new leader probes from the middle of its log, with entries under a key that the follower has not heard of.
#[test]
fn a_follower_that_has_missed_a_rotation_does_not_take_a_new_leader_for_a_forger() {
    with_cluster(410, async |cluster| {
        pass_entries_without_proof(cluster).await;
        let first = leader(cluster).await;
        let (second, away) = ((first + 1) % 3, (first + 2) % 3);
        for other in [first, second] {
            cluster.network.cut(&cluster.nodes[away].id, &cluster.nodes[other].id);
            cluster.network.cut(&cluster.nodes[other].id, &cluster.nodes[away].id);
        }
        let life = cluster.nodes[first].life().expect("it runs");
        life.barrier.rotate("a test").await.expect("a majority is there");
        for _ in 0..200 {
            let removal = batch(vec![Write { key: Bytes::from_static(b"\x01x"), value: None }]);
            life.raft.propose(removal).await.expect("a majority is there");
        }
        life.raft.step_down(&raft::Heirs::default()).await.expect("the other one takes over");
        cluster.network.heal();
        sleep(Duration::from_secs(10)).await;
        assert_eq!(cluster.nodes[away].life().expect("it runs").raft.gauges().unproven, 0);
        cluster.check_convergence().await.expect("it catches up");
    });
}

#[test]
fn a_member_without_keys_seals_nobody_and_gets_no_keys() {
    with_cluster(405, async |cluster| {
        let thief = (leader(cluster).await + 1) % 3;
        cluster.crash(thief).await.expect("it ran");
        cluster.restart(thief).await.expect("it starts, sealed");
        let wires = stolen(cluster, thief);
        for at in (0..3).filter(|at| *at != thief) {
            let request = peer::SealRequest { seal_epoch: u64::MAX, order: Bytes::from_static(&[7; 64]) };
            assert!(wires.seal(peer(cluster, at), request).await.is_err());
            let journal = cluster.nodes[at].life().expect("it runs").journal.after(0, 1000).expect("it can be read");
            assert_eq!(journal.last().map(|line| line.act.as_str()), Some("order_refused"));
            let asked = peer::KeyringKeyRequest { asks_for_challenge: true, ..Default::default() };
            let challenge = wires.keyring_key(peer(cluster, at), asked).await.expect("a challenge tells nothing").challenge;
            assert_eq!(challenge.len(), 32);
            for proof in [Bytes::from_static(&[7; 32]), challenge] {
                let asked = peer::KeyringKeyRequest { proof, key_version: 1, asks_for_challenge: false };
                assert!(wires.keyring_key(peer(cluster, at), asked).await.is_err());
            }
            assert!(!cluster.nodes[at].life().expect("it runs").barrier.is_sealed());
        }
        cluster.heal().await.expect("it serves as before");
    });
}

#[test]
fn a_member_without_keys_throws_no_shares_away() {
    with_cluster(406, async |cluster| {
        for at in 0..3 {
            cluster.crash(at).await.expect("it ran");
        }
        for at in 0..3 {
            cluster.restart(at).await.expect("it starts, sealed");
        }
        let leads = leader(cluster).await;
        let coordinator = cluster.nodes[leads].life().expect("it runs").barrier.clone();
        let shares: Vec<Share> = cluster.shares().iter().map(|share| Share::from_bytes(share).expect("a share")).collect();
        let [first, second, ..] = &shares[..] else { panic!("there are five") };
        let copy = |share: &Share| Share::from_bytes(share.expose()).expect("a share");
        coordinator.enter_share(copy(first), false).await.expect("it is right");
        let wires = stolen(cluster, (leads + 1) % 3);
        let nonce = coordinator.status().await.expect("it can be read").nonce;
        let purpose = peer::Purpose { act: purpose::Act::Unseal.into(), nonce: Bytes::new() };
        let reset = peer::ResetRequest { purpose: Some(purpose), nonce, order: Bytes::from_static(&[7; 64]), share: Bytes::new() };
        assert!(wires.reset(peer(cluster, leads), reset).await.is_err());
        let seal = peer::SealRequest { seal_epoch: u64::MAX, order: Bytes::new() };
        assert!(wires.seal(peer(cluster, leads), seal).await.is_err());
        let handed = peer::HandOverRequest { keyring_key: Bytes::from_static(&[7; 32]), seal_epoch: 1, only_if_open: false, age_ms: 0 };
        assert!(wires.hand_over(peer(cluster, leads), handed).await.is_err());
        assert_eq!(coordinator.status().await.expect("it can be read").progress, 1, "the share is still there");
        // A holder's word is enough.
        coordinator.reset_ceremony(second).await.expect("a share is shown");
        assert_eq!(coordinator.status().await.expect("it can be read").progress, 0);
        cluster.heal().await.expect("the shares open it");
    });
}

#[test]
fn a_member_without_keys_changes_no_member() {
    with_cluster(407, async |cluster| {
        let leads = leader(cluster).await;
        let thief = (leads + 1) % 3;
        cluster.crash(thief).await.expect("it ran");
        cluster.restart(thief).await.expect("it starts, sealed");
        let other = cluster.nodes[(leads + 2) % 3].id.to_string();
        let change = peer::MemberChange { change: Some(peer::member_change::Change::Remove(other)) };
        let request = peer::MembershipRequest { change: Some(change), force: true, ..Default::default() };
        let answer = stolen(cluster, thief).membership(peer(cluster, leads), request).await.expect("it is answered");
        assert!(matches!(answer.outcome, Some(peer::membership_response::Outcome::Refused(_))));
        assert_eq!(cluster.nodes[leads].life().expect("it runs").raft.status().members.len(), 3);
        cluster.heal().await.expect("it serves as before");
    });
}
