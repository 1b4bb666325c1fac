//! Auto-unseal by a device, an HSM say, in a simulated cluster: nodes wait for it while it is away, and leave it alone once it refuses.

use std::sync::Arc;
use std::time::Duration;

use barrier::testing::{DeviceState, MemoryDevice};
use barrier::{Act, ActError, Barrier, NewSplit, Seal, Step};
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

#[test]
fn a_rekey_needs_the_device_which_opens_the_cluster_after_it() {
    with_device(4, async |cluster, device| {
        let barrier = cluster.nodes[0].life().expect("it runs").barrier.clone();
        let nonce = barrier.start_attempt(Act::Rekey, Vec::new(), "a test").await.unwrap().attempt.nonce;
        let mut proof = None;
        for share in cluster.shares().iter().take(3) {
            let step = barrier.enter_share_for(Act::Rekey, nonce, Share::from_bytes(share).unwrap()).await;
            if let Step::Proven(proven) = step.unwrap_or_else(|error| panic!("{error}")) {
                proof = Some(proven);
            }
        }
        let (proof, split) = (proof.expect("three of five shares are a quorum"), NewSplit::nameless(Quorum::new(3, 2).unwrap()));
        device.set(DeviceState::Hangs);
        assert!(matches!(barrier.rekey(&proof, &split).await, Err(ActError::Seal(error)) if error.is_temporary()));
        device.set(DeviceState::Works);
        let made = barrier.rekey(&proof, &split).await.unwrap_or_else(|error| panic!("{error}"));
        // EXPOSE: the test plays the holders, who enter their shares again.
        let shares: Vec<_> = made.shares.iter().map(|share| Zeroizing::new(share.expose().to_vec())).collect();
        for share in &shares[..2] {
            let verified = barrier.verify_share_of_rekey(made.verification_nonce, Share::from_bytes(share).unwrap()).await;
            verified.map(drop).unwrap_or_else(|error| panic!("{error}"));
        }
        cluster.set_shares(shares);
        restart_all(cluster).await;
        all_open(cluster).await;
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
