//! Auto-unseal by a device, an HSM say, in a simulated cluster: nodes wait for it while it is away, and leave it alone once it refuses.

use std::sync::Arc;
use std::time::Duration;

use barrier::testing::{DeviceState, MemoryDevice};
use barrier::{Act, ActError, Barrier, NewSplit, Proof, Seal, Step};
use crypto::{Quorum, Share, Zeroizing};
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::trace::{Shown, Trace};
use tokio::time::{sleep, timeout};

/// Longer than a call that hangs and the longest pause after it.
const A_WHILE: Duration = Duration::from_secs(90);
/// How long nodes may take to unseal themselves once the device answers.
const MAX: Duration = Duration::from_secs(180);

/// A cluster of three nodes that share a device.
fn with_device(seed: u64, check: impl AsyncFnOnce(&mut Cluster, &MemoryDevice)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let mut cluster = Cluster::start(3, Honesty::Honest, Dice::new(seed), Trace::new(Shown::Nothing)).await.expect("it starts");
        let device = Arc::new(MemoryDevice::new("hsm-1", 1));
        cluster.configure_seal(Arc::clone(&device) as Arc<dyn Seal>).await.expect("it starts again");
        cluster.initialize().await.expect("it can be initialised");
        cluster.heal().await.expect("it serves");
        check(&mut cluster, &device).await;
        cluster.heal().await.expect("it serves again");
        assert_eq!(cluster.witness.violation(), None);
        cluster.stop().await.expect("nothing is left running");
    });
}

fn barrier(cluster: &Cluster, at: usize) -> Barrier {
    cluster.nodes[at].life().expect("it runs").barrier.clone()
}

async fn restart_all(cluster: &mut Cluster) {
    for at in 0..3 {
        cluster.crash(at).await.expect("it ran");
    }
    for at in 0..3 {
        cluster.restart(at).await.expect("it starts");
    }
}

fn count_sealed(cluster: &Cluster) -> usize {
    cluster.nodes.iter().filter(|node| node.life().expect("it runs").barrier.is_sealed()).count()
}

async fn all_open(cluster: &Cluster) {
    for node in cluster.nodes.iter() {
        let mut open = node.life().expect("it runs").barrier.watch_open();
        timeout(MAX, open.wait_for(|open| *open)).await.unwrap_or_else(|_| panic!("{} stays sealed", node.id)).expect("it runs");
    }
}

#[test]
fn nodes_unseal_themselves_once_their_device_answers() {
    with_device(1, async |cluster, device| {
        for state in [DeviceState::IsAway, DeviceState::Hangs] {
            device.set(state);
            restart_all(cluster).await;
            sleep(A_WHILE).await;
            assert_eq!(count_sealed(cluster), 3, "{state:?}");
            device.set(DeviceState::Works);
            all_open(cluster).await;
        }
    });
}

/// Restarts the first node, which then waits for the device.
async fn restart_without_device(cluster: &mut Cluster, device: &MemoryDevice) {
    // So that it is not offered the keys of the init.
    sleep(MAX).await;
    device.set(DeviceState::IsAway);
    cluster.crash(0).await.expect("it ran");
    cluster.restart(0).await.expect("it starts");
    sleep(A_WHILE).await;
}

#[test]
fn a_device_that_answers_late_neither_opens_a_node_that_was_sealed_meanwhile_nor_ends_its_ceremony() {
    with_device(11, async |cluster, device| {
        let shares = cluster.shares();
        restart_without_device(cluster, device).await;
        barrier(cluster, 1).seal_this_node("a test").await;
        for text in &shares[..2] {
            barrier(cluster, 2).enter_share(Share::from_bytes(text).unwrap(), false).await.unwrap();
        }
        device.set(DeviceState::Works);
        sleep(A_WHILE).await;
        assert_eq!([0, 1, 2].map(|at| barrier(cluster, at).is_sealed()), [false, true, false]);
        barrier(cluster, 2).enter_share(Share::from_bytes(&shares[2]).unwrap(), false).await.unwrap();
        all_open(cluster).await;
    });
}

#[test]
fn a_node_that_waits_for_its_device_obeys_a_seal_that_is_not_in_the_log() {
    with_device(12, async |cluster, device| {
        restart_without_device(cluster, device).await;
        let leader = cluster.leader().expect("an open node leads");
        let sealer = 3 - leader;
        // The sealer's requests reach the first node, but nothing reaches the sealer, and so it finds no quorum.
        for (from, to) in [(sealer, leader), (leader, sealer), (0, sealer)] {
            cluster.network.cut(&cluster.nodes[from].id, &cluster.nodes[to].id);
        }
        sleep(Duration::from_secs(5)).await;
        barrier(cluster, sealer).seal("a test").await;
        device.set(DeviceState::Works);
        sleep(A_WHILE).await;
        assert_eq!([0, sealer, leader].map(|at| barrier(cluster, at).is_sealed()), [true, true, false]);
    });
}

#[test]
fn a_node_that_waits_for_a_quorum_after_its_start_obeys_a_seal() {
    with_device(13, async |cluster, _| {
        sleep(MAX).await;
        cluster.crash(2).await.expect("it ran");
        cluster.crash(0).await.expect("it ran");
        cluster.network.cut(&cluster.nodes[0].id, &cluster.nodes[1].id);
        cluster.restart(0).await.expect("it starts");
        sleep(Duration::from_secs(2)).await;
        barrier(cluster, 1).seal("a test").await;
        sleep(A_WHILE).await;
        assert!(barrier(cluster, 0).is_sealed());
    });
}

/// Its PIN may have been wrong, and an operator has corrected it. Nobody restarts the nodes for that.
#[test]
fn a_device_that_refuses_is_asked_once_a_minute_and_opens_the_nodes_when_it_is_repaired() {
    const MINUTE: Duration = Duration::from_secs(60);
    with_device(2, async |cluster, device| {
        device.set(DeviceState::Refuses);
        let before = device.calls();
        restart_all(cluster).await;
        sleep(5 * MINUTE).await;
        let calls = device.calls() - before;
        assert!((12..=20).contains(&calls) && count_sealed(cluster) == 3, "{calls} calls");
        device.set(DeviceState::Works);
        sleep(MINUTE + Duration::from_secs(10)).await;
        assert_eq!(count_sealed(cluster), 0);

        device.set(DeviceState::Refuses);
        restart_all(cluster).await;
        cluster.unseal().await.expect("the shares open it");
    });
}

/// An operator who seals the cluster does not know which nodes still wait for a device.
#[test]
fn a_node_that_waits_for_its_device_stays_sealed_when_the_cluster_is_sealed() {
    with_device(3, async |cluster, device| {
        // Nodes that were just unsealed may still hand their keys over.
        sleep(A_WHILE).await;
        device.set(DeviceState::IsAway);
        let before = device.calls();
        cluster.crash(2).await.expect("it ran");
        cluster.restart(2).await.expect("it starts");
        sleep(A_WHILE).await;
        assert!(device.calls() > before + 1, "it asks again");
        assert_eq!(count_sealed(cluster), 1);
        cluster.seal(0).await;
        device.set(DeviceState::Works);
        sleep(A_WHILE).await;
        assert_eq!(count_sealed(cluster), 3);
    });
}

/// Begins a rekey at the first node, and enters a quorum of shares.
async fn proof_of_rekey(cluster: &Cluster) -> Proof {
    let barrier = barrier(cluster, 0);
    let nonce = barrier.start_attempt(Act::Rekey, Vec::new(), "a test").await.expect("an attempt starts").attempt.nonce;
    for share in cluster.shares().iter().take(3) {
        let step = barrier.enter_share_for(Act::Rekey, nonce, Share::from_bytes(share).expect("a share")).await;
        if let Step::Proven(proof) = step.unwrap_or_else(|error| panic!("{error}")) {
            return proof;
        }
    }
    panic!("three of five shares are a quorum");
}

fn new_split() -> NewSplit {
    NewSplit::nameless(Quorum::new(3, 2).expect("a quorum"))
}

/// Makes new shares, and puts them in force at one node. Only that node has the new key then.
async fn finish_rekey_at(cluster: &mut Cluster, at: usize, proof: &Proof) {
    let made = barrier(cluster, 0).rekey(proof, &new_split()).await.unwrap_or_else(|error| panic!("{error}"));
    // EXPOSE: the test plays the holders, who enter their shares again.
    let shares: Vec<_> = made.shares.iter().map(|share| Zeroizing::new(share.expose().to_vec())).collect();
    for share in &shares[..2] {
        let verified =
            barrier(cluster, at).verify_share_of_rekey(made.verification_nonce, Share::from_bytes(share).expect("a share")).await;
        verified.map(drop).unwrap_or_else(|error| panic!("{error}"));
    }
    cluster.set_shares(shares);
}

#[test]
fn a_rekey_needs_the_device_which_opens_the_cluster_after_it() {
    with_device(4, async |cluster, device| {
        let proof = proof_of_rekey(cluster).await;
        device.set(DeviceState::Hangs);
        assert!(matches!(barrier(cluster, 0).rekey(&proof, &new_split()).await, Err(ActError::Seal(error)) if error.is_temporary()));
        device.set(DeviceState::Works);
        finish_rekey_at(cluster, 0, &proof).await;
        restart_all(cluster).await;
        all_open(cluster).await;
    });
}

/// Finishes a rekey at a follower, which crashes before it has given the new key to anybody. Returns the two other nodes.
async fn lose_the_only_new_key(cluster: &mut Cluster) -> [Barrier; 2] {
    // So that nobody is offered the keys of the init any more.
    sleep(MAX).await;
    let proof = proof_of_rekey(cluster).await;
    let holder = (cluster.leader().expect("an open node leads") + 1) % 3;
    finish_rekey_at(cluster, holder, &proof).await;
    cluster.crash(holder).await.expect("it ran");
    sleep(Duration::from_millis(500)).await;
    let others = [1, 2].map(|step| barrier(cluster, (holder + step) % 3));
    assert_eq!(versions(&others), [Some(1); 2], "a node was given the key in time");
    others
}

/// The version of each node's newest key; `None` for a sealed node.
fn versions(nodes: &[Barrier; 2]) -> [Option<u32>; 2] {
    nodes.each_ref().map(|node| node.with_keyring(|keyring| keyring.newest().version))
}

#[test]
fn nodes_get_the_key_of_a_rekey_from_their_device_when_no_member_has_it() {
    with_device(14, async |cluster, device| {
        let others = lose_the_only_new_key(cluster).await;
        device.set(DeviceState::IsAway);
        sleep(Duration::from_secs(8)).await;
        assert_eq!(versions(&others), [Some(1); 2]);
        device.set(DeviceState::Works);
        sleep(A_WHILE).await;
        assert_eq!(versions(&others), [Some(2); 2]);
        let mut lines = cluster.nodes.iter().filter_map(|node| node.life()).flat_map(|life| life.journal.after(0, 1000).unwrap());
        assert!(lines.any(|line| line.act == "keys_unwrapped" && line.text("seal") == Some("hsm-1")));
    });
}

#[test]
fn the_key_of_a_rekey_from_a_device_is_not_handed_to_a_sealed_member() {
    with_device(15, async |cluster, device| {
        let others = lose_the_only_new_key(cluster).await;
        device.set(DeviceState::IsAway);
        others[0].seal_this_node("a test").await;
        device.set(DeviceState::Works);
        sleep(A_WHILE).await;
        assert_eq!(versions(&others), [None, Some(2)]);
    });
}

#[test]
fn nodes_without_the_key_of_a_rekey_seal_themselves_while_their_device_hangs() {
    with_device(16, async |cluster, device| {
        let others = lose_the_only_new_key(cluster).await;
        device.set(DeviceState::Hangs);
        sleep(Duration::from_secs(21)).await;
        assert_eq!(versions(&others), [None; 2]);
        device.set(DeviceState::Works);
    });
}

/// So that an operator hears of a lost device before a node needs it.
#[test]
fn the_health_of_a_device_is_checked_every_ten_minutes_and_every_minute_while_it_is_away() {
    const CHECKED: Duration = Duration::from_secs(11 * 60);
    const CHECKED_AGAIN: Duration = Duration::from_secs(80);
    with_device(5, async |cluster, device| {
        let is_failing = |cluster: &Cluster| {
            let health = cluster.nodes[0].life().expect("it runs").barrier.seal_health();
            health.first().expect("it was checked").failing_since.is_some()
        };
        sleep(CHECKED).await;
        assert!(!is_failing(cluster));
        device.set(DeviceState::IsAway);
        sleep(CHECKED).await;
        assert!(is_failing(cluster));
        device.set(DeviceState::Works);
        sleep(CHECKED_AGAIN).await;
        assert!(!is_failing(cluster));
    });
}
