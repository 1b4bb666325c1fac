//! Slow disks and slow wires change no leader, or few, and hold up nobody who does not need them.

use std::time::Duration;

use crypto::Share;
use raft::Timing;
use sim::client::{Client, Outcome};
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::linearizability::register::Action;
use sim::network::Weather;
use sim::node::Node;
use sim::trace::{Shown, Trace};
use tokio::time::{Instant, sleep};

const KEY: usize = 7;
const MINUTE: Duration = Duration::from_secs(60);
/// A leader may be unlucky once or twice, but not again and again.
const ELECTIONS_A_MINUTE_MAX: u64 = 3;

fn simulated<F: Future<Output = ()>>(test: F) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(test);
}

/// Three open nodes, the first of which leads, with `disks` and `timing`.
async fn serving(seed: u64, disks: [Option<u64>; 3], timing: Timing) -> Cluster {
    let mut cluster = Cluster::start(3, Honesty::Honest, Dice::new(seed), Trace::new(Shown::Nothing)).await.expect("it starts");
    cluster.initialize().await.expect("it can be initialised");
    for (at, sync_ms) in disks.into_iter().enumerate() {
        cluster.crash(at).await.expect("its tasks end");
        cluster.set_timing(at, timing);
        if let Some(sync_ms) = sync_ms {
            cluster.slow_disk(at, Duration::from_millis(sync_ms));
        }
        cluster.heal().await.expect("it serves");
    }
    lead(&cluster, 0).await;
    cluster
}

async fn lead(cluster: &Cluster, at: usize) {
    let deadline = Instant::now() + MINUTE;
    while cluster.leader() != Some(at) {
        assert!(Instant::now() < deadline, "n{} never leads", at + 1);
        if let Some(life) = cluster.leader().and_then(|leader| cluster.nodes[leader].life()) {
            drop(life.raft.transfer_leader(cluster.nodes[at].id.clone()).await);
        }
        sleep(Duration::from_secs(2)).await;
    }
}

fn term(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().filter_map(Node::life).map(|life| life.raft.status().term.0).max().unwrap_or_default()
}

/// A minute of writes at the nodes `asked`: how many terms began, how many writes failed, and how long the slowest took.
async fn minute(cluster: &Cluster, client: &Client, asked: &[usize]) -> (u64, usize, Duration) {
    let (before, began) = (term(cluster), Instant::now());
    let (mut failed, mut slowest) = (0, Duration::ZERO);
    for value in 1.. {
        if began.elapsed() >= MINUTE {
            break;
        }
        let (node, asked) = (&cluster.nodes[asked[value % asked.len()]], Instant::now());
        if let Outcome::NothingDone(why) | Outcome::Unknown(why) = client.operate(node, KEY, Action::Write(value as u64)).await {
            println!("{}: {why}", node.id);
            failed += 1;
        }
        slowest = slowest.max(asked.elapsed());
        sleep(Duration::from_millis(200)).await;
    }
    (term(cluster) - before, failed, slowest)
}

#[test]
fn slow_wires_within_what_the_timers_allow_change_no_leader() {
    // A heartbeat must be answered before the next one is due: 50 ms later, or so many times that.
    for (factor, delay) in [(1, 0..24), (5, 60..75)] {
        simulated(async {
            let mut cluster = serving(196, [None; 3], Timing::patient(factor)).await;
            let client = cluster.client();
            let delay = Duration::from_millis(delay.start)..Duration::from_millis(delay.end);
            cluster.network.set_weather(Weather { delay: delay.clone(), loss_percent: 0 });
            let (elections, failed, slowest) = minute(&cluster, &client, &[0, 1, 2]).await;
            println!("{delay:?} at {factor}: {elections} elections, {failed} writes failed, the slowest took {slowest:?}");
            assert_eq!((elections, failed), (0, 0), "{delay:?} at {factor}");
            cluster.stop().await.expect("all ends");
        });
    }
}

#[test]
fn a_slow_disk_changes_few_leaders_and_holds_up_nobody_else() {
    // The leader's disk, then a follower's. One with a disk of 500 ms never comes to lead: another is faster.
    for (slow, sync_ms) in [(0, 200), (1, 200), (1, 500)] {
        simulated(async {
            let mut disks = [None; 3];
            disks[slow] = Some(sync_ms);
            let mut cluster = serving(197, disks, Timing::default()).await;
            let client = cluster.client();
            let others: Vec<usize> = (0..3).filter(|at| *at != slow).collect();
            let (elections, failed, slowest) = minute(&cluster, &client, &others).await;
            println!("syncs of {sync_ms} ms at n{}: {elections} elections, {failed} writes failed, the slowest took {slowest:?}", slow + 1);
            assert!(elections <= if slow == 0 { ELECTIONS_A_MINUTE_MAX } else { 0 }, "{elections} elections");
            assert_eq!(failed, 0);
            assert!(slow == 0 || slowest < Duration::from_millis(200), "{slowest:?}");
            cluster.stop().await.expect("all ends");
        });
    }
}

/// Where every disk is slow a vote takes longer to be written than the usual timers wait for it.
#[test]
fn a_cluster_of_slow_disks_replaces_its_leader_if_it_is_patient() {
    simulated(async {
        let mut cluster = serving(198, [Some(300); 3], Timing::patient(8)).await;
        let client = cluster.client();
        let (elections, failed, _) = minute(&cluster, &client, &[0, 1, 2]).await;
        assert_eq!((elections, failed), (0, 0));
        cluster.crash(0).await.expect("its tasks end");
        let crashed = Instant::now();
        while cluster.leader().is_none() {
            assert!(crashed.elapsed() < Duration::from_secs(15), "nobody leads");
            sleep(Duration::from_millis(50)).await;
        }
        println!("another led after {:?}", crashed.elapsed());
        cluster.stop().await.expect("all ends");
    });
}

/// A seal without a quorum stays in the leader's log. When the followers are back, they confirm the leader before they have that entry.
#[test]
fn a_seal_that_is_committed_late_does_not_undo_the_next_ceremony() {
    for pause_ms in [0, 100, 300, 600, 1_000, 1_500] {
        simulated(async {
            let mut cluster = serving(199, [None, Some(200), Some(200)], Timing::patient(8)).await;
            for follower in [1, 2] {
                cluster.crash(follower).await.expect("its tasks end");
            }
            cluster.seal(0).await;
            for follower in [1, 2] {
                cluster.restart(follower).await.expect("it starts");
            }
            sleep(Duration::from_millis(pause_ms)).await;
            let barrier = cluster.nodes[0].life().expect("it runs").barrier.clone();
            for share in cluster.shares() {
                barrier.enter_share(Share::from_bytes(&share).expect("it is a share"), false).await.expect("it is accepted");
                if !barrier.is_sealed() {
                    break;
                }
            }
            sleep(Duration::from_secs(10)).await;
            assert!(cluster.nodes.iter().filter_map(Node::life).all(|life| !life.barrier.is_sealed()), "after {pause_ms} ms");
            drop(barrier);
            cluster.stop().await.expect("all ends");
        });
    }
}
