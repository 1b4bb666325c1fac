//! How soon a leader is replaced: right after its lease if its process has ended, and by Raft's timer if it is only silent.

use std::time::Duration;

use raft::{Role, Timing};
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::network::Weather;
use sim::node::Node;
use sim::trace::{Shown, Trace};
use tokio::time::{Instant, sleep};

const SEEDS: std::ops::Range<u64> = 560..566;
const QUICK_SYNC: Duration = Duration::from_millis(1);

/// Lends an idle cluster on a fast network, and its leader, to `test`. Each sync of a disk takes `sync`.
fn with_leader(nodes: u64, sync: Duration, seed: u64, test: impl AsyncFnOnce(&mut Cluster, usize)) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let mut cluster = Cluster::start(nodes, Honesty::Honest, Dice::new(seed), Trace::new(Shown::Nothing)).await.expect("it starts");
        cluster.initialize().await.expect("it can be initialised");
        for at in 0..cluster.nodes.len() {
            cluster.crash(at).await.expect("its tasks end");
            cluster.slow_disk(at, sync);
        }
        cluster.heal().await.expect("it serves");
        cluster.network.set_weather(Weather { delay: Duration::ZERO..Duration::from_millis(1), loss_percent: 0 });
        // So that the fault falls at different times between two heartbeats.
        sleep(Duration::from_millis(500 + seed % 7 * 9)).await;
        let leader = cluster.leader().expect("a cluster that serves has a leader");
        test(&mut cluster, leader).await;
        cluster.stop().await.expect("all ends");
    });
}

/// Drops all messages from and to a node, which goes on running.
fn isolate(cluster: &Cluster, at: usize) {
    for other in cluster.nodes.iter() {
        cluster.network.cut(&cluster.nodes[at].id, &other.id);
        cluster.network.cut(&other.id, &cluster.nodes[at].id);
    }
}

async fn wait_for_successor(cluster: &Cluster, old: usize) {
    let leads = |at: usize| at != old && cluster.nodes[at].life().is_some_and(|life| life.raft.status().role == Role::Leader);
    let deadline = Instant::now() + Duration::from_secs(10);
    while !(0..cluster.nodes.len()).any(leads) {
        assert!(Instant::now() < deadline, "nobody else leads");
        sleep(Duration::from_millis(1)).await;
    }
}

/// The earliest moment after a fault at which Raft's timer starts an election: the last heartbeat came up to one interval and a tick before the fault.
fn timer_min() -> Duration {
    let timing = Timing::default();
    timing.election * 3 - timing.heartbeat * 5 / 4
}

#[test]
fn a_leader_whose_process_has_ended_is_replaced_right_after_its_lease() {
    for (nodes, seed) in [3, 5].into_iter().cycle().zip(SEEDS) {
        with_leader(nodes, QUICK_SYNC, seed, async |cluster, leader| {
            let began = Instant::now();
            cluster.crash(leader).await.expect("its tasks end");
            wait_for_successor(cluster, leader).await;
            assert!(began.elapsed() < timer_min(), "{nodes} nodes, seed {seed}: {:?}", began.elapsed());
        });
    }
}

#[test]
fn the_next_follower_stands_if_the_first_has_ended_too() {
    for seed in SEEDS.take(3) {
        with_leader(5, QUICK_SYNC, seed, async |cluster, leader| {
            cluster.crash(usize::from(leader == 0)).await.expect("its tasks end");
            let began = Instant::now();
            cluster.crash(leader).await.expect("its tasks end");
            wait_for_successor(cluster, leader).await;
            assert!(began.elapsed() < timer_min(), "seed {seed}: {:?}", began.elapsed());
        });
    }
}

/// The second follower's turn comes while the first one's election is still being written.
#[test]
fn one_election_is_enough_with_slow_disks() {
    for (sync_ms, seed) in [30, 40, 60].into_iter().zip(SEEDS) {
        with_leader(3, Duration::from_millis(sync_ms), seed, async |cluster, leader| {
            let term = |cluster: &Cluster| cluster.nodes.iter().filter_map(Node::life).map(|life| life.raft.status().term.0).max();
            let before = term(cluster).expect("nodes run");
            cluster.crash(leader).await.expect("its tasks end");
            sleep(Duration::from_secs(2)).await;
            assert_eq!(term(cluster), Some(before + 1), "syncs of {sync_ms} ms");
        });
    }
}

#[test]
fn a_leader_that_is_only_silent_keeps_the_time_that_the_timer_gives_it() {
    for seed in SEEDS.take(3) {
        with_leader(3, QUICK_SYNC, seed, async |cluster, leader| {
            isolate(cluster, leader);
            let began = Instant::now();
            wait_for_successor(cluster, leader).await;
            assert!(began.elapsed() >= timer_min(), "seed {seed}: {:?}", began.elapsed());
            cluster.network.heal();
        });
    }
}

/// Found by a review from outside: reads waited until their request to the old leader had timed out.
#[test]
fn a_read_does_not_wait_for_a_silent_leader_that_has_a_successor() {
    for seed in SEEDS.take(3) {
        with_leader(3, QUICK_SYNC, seed, async |cluster, leader| {
            isolate(cluster, leader);
            // Shortly before the earliest election.
            sleep(timer_min() - QUICK_SYNC).await;
            let follower = &cluster.nodes[(leader + 1) % 3].life().expect("it runs").raft;
            let (elected, read) = tokio::join!(
                async {
                    wait_for_successor(cluster, leader).await;
                    Instant::now()
                },
                async { follower.read().await.map(|_| Instant::now()).expect("the successor answers") }
            );
            assert!(read < elected + Duration::from_millis(100), "seed {seed}: {:?} after the election", read - elected);
            cluster.network.heal();
        });
    }
}
