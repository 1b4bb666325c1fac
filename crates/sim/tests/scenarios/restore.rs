//! The power is cut at every step of a restore: at the node that carries it out, at the leader, at a follower, at all of them. Afterwards the
//! cluster is wholly what it was, or wholly what the snapshot holds; nothing that was staged stays; and the next restore works.
//!
//! `CONCLAVE_RESTORE_SEEDS=100..200`: the long run. One seed is one cut, at a place of the dice.
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use barrier::{Barrier, CommitError, Name, Plan, Reencryption, ReencryptionState, RestoreError, ShareError, UndoError};
use crypto::{SecretBytes, Share};
use sim::cluster::Cluster;
use sim::dice::Dice;
use sim::disk::Honesty;
use sim::node::Life;
use sim::trace::{Shown, Trace};
use storage::backup_archive::{BackupArchive, Unpacker};
use storage::disk::{Fault, FaultPoint, TEMPORARY_SUFFIX};
use storage::snapshot::SNAPSHOT_BYTES_MAX;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Large records, so that there are several pieces to stage.
const BULK: usize = 6;
const BULK_BYTES: usize = 400 << 10;
/// Small ones, of which every other is there in the later state only.
const MARKS: usize = 24;
/// How long the restore may go on after a cut, and how long until what it left is gone: longer than it has to be old.
const SETTLE_MAX: Duration = Duration::from_secs(200);
const PAUSE: Duration = Duration::from_millis(100);
/// Where staged records and their header lie, and what a forced restore has replaced.
const STAGING: Range<&[u8]> = b"\xf0".as_slice()..b"\xf3".as_slice();
/// The seeds of a short run.
const SEEDS: Range<u64> = 0..8;
/// The leader's cuts of a foreign restore go on while the shares are entered: changes of its disk that may come before.
const FINISHING: Range<u64> = 0..40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// As when the restore was asked for.
    Later,
    /// As the snapshot has it.
    Saved,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Victim {
    Asked,
    Leader,
    Follower,
    All,
}

const VICTIMS: [Victim; 4] = [Victim::Asked, Victim::Leader, Victim::Follower, Victim::All];

fn simulated(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(test);
}

fn life(cluster: &Cluster, at: usize) -> Arc<Life> {
    cluster.nodes[at].life().expect("it runs")
}

fn barrier(cluster: &Cluster, at: usize) -> Barrier {
    life(cluster, at).barrier.clone()
}

async fn open(dice: &mut Dice) -> Cluster {
    let mut cluster = Cluster::start(3, Honesty::Honest, dice.fork(), Trace::new(Shown::Nothing)).await.expect("it starts");
    cluster.initialize().await.expect("it can be initialised");
    cluster.heal().await.expect("it serves");
    cluster
}

fn name(kind: &str, number: usize) -> Name {
    Name::new(&format!("sim/{kind}/{number}"))
}

/// Makes every record one of `state`, each in a write of its own.
async fn write(cluster: &Cluster, state: State) {
    let barrier = barrier(cluster, 0);
    let commit = async |plan: Plan| {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            let view = barrier.view().await.expect("it is open");
            match barrier.commit(&view, &plan).await {
                Ok(_) => return,
                Err(error) if Instant::now() > deadline => panic!("write: {error}"),
                Err(_) => sleep(PAUSE).await,
            }
        }
    };
    let value = |bytes: usize| SecretBytes::from(vec![state as u8; bytes]);
    for number in 0..BULK {
        let mut plan = Plan::new();
        plan.put(name("bulk", number), value(BULK_BYTES));
        commit(plan).await;
    }
    for number in 0..MARKS {
        let mut plan = Plan::new();
        if number % 2 == 0 || state == State::Later {
            plan.put(name("mark", number), value(16));
        } else {
            plan.delete(name("mark", number));
        }
        commit(plan).await;
    }
}

/// Which state a node has, by every record of it.
async fn state_at(cluster: &Cluster, at: usize) -> State {
    let deadline = Instant::now() + SETTLE_MAX;
    let view = loop {
        match barrier(cluster, at).view().await {
            Ok(view) => break view,
            Err(error) if Instant::now() > deadline => panic!("node {at} does not serve: {error}"),
            Err(_) => sleep(PAUSE).await,
        }
    };
    let of = |kind: &str, number: usize| {
        let found = view.read(&name(kind, number)).expect("it can be read").value;
        // EXPOSE: the first byte says which state it is of.
        found.map(|value| value.expose()[0])
    };
    let state = if of("bulk", 0) == Some(State::Saved as u8) { State::Saved } else { State::Later };
    for number in 0..BULK {
        assert_eq!(of("bulk", number), Some(state as u8), "node {at}: bulk {number} in a state that is {state:?}");
    }
    for number in 0..MARKS {
        let want = (number % 2 == 0 || state == State::Later).then_some(state as u8);
        assert_eq!(of("mark", number), want, "node {at}: mark {number} in a state that is {state:?}");
    }
    state
}

/// Which state all nodes have.
async fn state_everywhere(cluster: &Cluster) -> State {
    let first = state_at(cluster, 0).await;
    for at in 1..cluster.nodes.len() {
        assert_eq!(state_at(cluster, at).await, first, "node {at}");
    }
    first
}

async fn saved(cluster: &Cluster) -> Vec<u8> {
    let backup = barrier(cluster, 1).backup().await.expect("it can be saved");
    let mut file = Vec::new();
    backup.write(&mut file).expect("memory does not fail");
    file
}

fn archive(barrier: &Barrier, file: &[u8]) -> Result<BackupArchive, storage::backup_archive::ArchiveError> {
    let scratch = barrier.scratch();
    let mut unpacker = Unpacker::new(SNAPSHOT_BYTES_MAX, Box::new(move |bytes| scratch.receive(bytes)));
    unpacker.write(file)?;
    unpacker.finish()
}

async fn restore(barrier: &Barrier, file: &[u8], force: bool) -> Result<(), RestoreError> {
    let archive = archive(barrier, file)?;
    barrier.restore(archive, force, "a test", CancellationToken::new()).await.map(drop)
}

/// Lets the disk of a node fail after so many changes, and all of it with it; answers once it has.
async fn strike(life: &Life, node: &sim::node::Node, after: u64) {
    life.doom(true);
    node.disk.memory().fail(Fault { point: FaultPoint::Change, after, error: std::io::ErrorKind::Other, forever: true });
    drop(life.raft.failed().await);
}

/// Whether an error says that nothing was changed.
fn is_certain(error: &RestoreError) -> bool {
    !matches!(error, RestoreError::Indeterminate | RestoreError::Commit(CommitError::Indeterminate(_)))
}

/// What the restore answered, if whoever asked heard of it.
type Heard = Option<Result<(), RestoreError>>;

/// Restores `file` at one node and cuts the power of `victim` at its `after`th change of a disk.
async fn cut(cluster: &mut Cluster, file: &[u8], force: bool, victim: Victim, after: u64) -> Heard {
    let leader = cluster.leader().expect("a healthy cluster has a leader");
    let asked = usize::try_from(cluster.dice().within(0..3)).expect("small");
    let follower = (0..3).find(|at| *at != leader && *at != asked).expect("there are three");
    let struck = match victim {
        Victim::Asked => asked,
        Victim::Leader | Victim::All => leader,
        Victim::Follower => follower,
    };
    let restoring = {
        let (barrier, file) = (barrier(cluster, asked), file.to_vec());
        async move { restore(&barrier, &file, force).await }
    };
    let mut running = JoinSet::new();
    running.spawn(restoring);
    let (life, nodes) = (life(cluster, struck), Arc::clone(&cluster.nodes));
    let ended = tokio::select! {
        () = strike(&life, &nodes[struck], after) => None,
        // It had no more to write than that.
        ended = running.join_next() => ended,
    };
    drop(life);
    let crashed: Vec<usize> = if victim == Victim::All { vec![0, 1, 2] } else { vec![struck] };
    for &at in &crashed {
        cluster.crash(at).await.expect("its tasks end");
    }
    match ended {
        Some(ended) => Some(ended.expect("it does not panic")),
        None if crashed.contains(&asked) => {
            running.abort_all();
            running.join_next().await.and_then(Result::ok)
        }
        // The others go on, or give up by themselves.
        None => {
            let heard = timeout(SETTLE_MAX, running.join_next()).await.expect("a restore ends");
            Some(heard.expect("it was started").expect("it does not panic"))
        }
    }
}

/// Waits until no node has anything that was staged, in its table or as a file.
async fn await_no_leavings(cluster: &Cluster) {
    let deadline = Instant::now() + SETTLE_MAX;
    for at in 0..cluster.nodes.len() {
        loop {
            let table = life(cluster, at).table().expect("it can be read");
            let keys = table.scan(std::ops::Bound::Included(STAGING.start), std::ops::Bound::Excluded(STAGING.end), 1);
            if keys.expect("it can be read").is_empty() {
                break;
            }
            assert!(Instant::now() < deadline, "node {at} keeps what was staged");
            sleep(Duration::from_secs(1)).await;
        }
        let files = cluster.nodes[at].disk.memory().paths();
        let left: Vec<_> = files.iter().filter(|path| path.to_string_lossy().ends_with(TEMPORARY_SUFFIX)).collect();
        assert!(left.is_empty(), "node {at} keeps {left:?}");
    }
}

/// As who is told that another one is under way, and waits.
async fn restored_in_the_end(cluster: &Cluster, at: usize, file: &[u8], force: bool) {
    let deadline = Instant::now() + SETTLE_MAX;
    loop {
        match restore(&barrier(cluster, at), file, force).await {
            Ok(()) => return,
            Err(error) if Instant::now() > deadline => panic!("a later restore fails: {error}"),
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
    }
}

async fn check_end(cluster: &mut Cluster) {
    cluster.check_convergence().await.expect("all hold the same");
    cluster.check_disks().expect("no plaintext");
    assert_eq!(cluster.witness.violation(), None);
    cluster.stop().await.expect("all ends");
}

/// How many changes of its disk the leader makes for a whole restore: where a cut can be.
async fn changes_of_a_restore(cluster: &Cluster, file: &[u8], force: bool) -> u64 {
    let leader = cluster.leader().expect("it has one");
    let count = || cluster.nodes[leader].disk.memory().operations();
    let before = count();
    restore(&barrier(cluster, leader), file, force).await.expect("nothing hinders it");
    count() - before
}

fn seeds() -> Range<u64> {
    let text = std::env::var("CONCLAVE_RESTORE_SEEDS").unwrap_or_default();
    let parsed = text.split_once("..").and_then(|(first, end)| Some(first.parse().ok()?..end.parse().ok()?));
    parsed.unwrap_or(SEEDS)
}

async fn cut_a_restore_of_its_own(seed: u64) -> (Victim, u64, u64, State) {
    let mut dice = Dice::new(seed);
    let mut cluster = open(&mut dice).await;
    write(&cluster, State::Saved).await;
    let file = saved(&cluster).await;
    let changes = changes_of_a_restore(&cluster, &file, false).await;
    write(&cluster, State::Later).await;
    assert_eq!(state_everywhere(&cluster).await, State::Later);

    let (victim, after) = (VICTIMS[usize::try_from(seed % 4).expect("small")], dice.within(0..changes));
    let heard = cut(&mut cluster, &file, false, victim, after).await;
    cluster.heal().await.expect("it serves again");
    let state = state_everywhere(&cluster).await;
    match &heard {
        Some(Ok(())) => assert_eq!(state, State::Saved, "it was said to be done"),
        Some(Err(error)) if is_certain(error) => assert_eq!(state, State::Later, "{error}"),
        Some(Err(_)) | None => {}
    }
    await_no_leavings(&cluster).await;
    assert_eq!(state_everywhere(&cluster).await, state, "what is left is removed, and nothing else");
    write(&cluster, State::Later).await;
    let at = usize::try_from(dice.within(0..3)).expect("small");
    restored_in_the_end(&cluster, at, &file, false).await;
    assert_eq!(state_everywhere(&cluster).await, State::Saved);
    await_no_leavings(&cluster).await;
    check_end(&mut cluster).await;
    (victim, after, changes, state)
}

#[test]
fn a_restore_that_is_cut_anywhere_is_done_or_undone() {
    let mut states = Vec::new();
    for seed in seeds() {
        simulated(async {
            println!("seed {seed}");
            let (victim, after, changes, state) = cut_a_restore_of_its_own(seed).await;
            println!("seed {seed}: {victim:?} at change {after} of {changes}: {state:?}");
            states.push(state);
        });
    }
    let both = [State::Later, State::Saved].iter().all(|state| states.contains(state));
    assert!(both || states.len() < 8, "cuts were on one side of the last step only: {states:?}");
}

#[test]
fn a_restore_is_cancelled_at_another_node_while_its_pieces_are_staged() {
    simulated(async {
        let mut cluster = open(&mut Dice::new(5)).await;
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        let (staging, other) = (barrier(&cluster, leader), barrier(&cluster, (leader + 1) % 3));
        // Enough pieces to outlast the cancellation.
        for number in 0..16 {
            let mut plan = Plan::new();
            plan.put(name("padding", number), SecretBytes::from(vec![0; 1 << 20]));
            staging.commit(&staging.view().await.expect("it is open"), &plan).await.expect("it serves");
        }
        let file = saved(&cluster).await;
        write(&cluster, State::Later).await;
        let (restored, cancelled) = tokio::join!(restore(&staging, &file, false), async {
            while other.restore_progress().await.expect("it serves").is_none() {
                sleep(Duration::from_millis(1)).await;
            }
            other.cancel_restore().await
        });
        assert!(matches!((&restored, &cancelled), (Err(RestoreError::Cancelled), Ok(true))), "{restored:?}, {cancelled:?}");
        assert_eq!(state_everywhere(&cluster).await, State::Later);
        check_end(&mut cluster).await;
    });
}

#[test]
fn a_cluster_of_a_lower_level_restores_its_own_snapshots_but_no_newer_ones() {
    simulated(async {
        let mut newer = open(&mut Dice::new(6)).await;
        let newer_file = saved(&newer).await;
        newer.stop().await.expect("all ends");
        let levels = types::FeatureLevels { min: types::FeatureLevel::FIRST, max: types::FeatureLevel(5) };
        let mut cluster =
            Cluster::start_release(3, levels, Honesty::Honest, Dice::new(5), Trace::new(Shown::Nothing)).await.expect("it starts");
        cluster.initialize().await.expect("it can be initialised");
        cluster.heal().await.expect("it serves");
        write(&cluster, State::Saved).await;
        let file = saved(&cluster).await;
        write(&cluster, State::Later).await;
        let refused = restore(&barrier(&cluster, 0), &newer_file, true).await;
        assert!(matches!(refused, Err(RestoreError::ClusterLevel { .. })), "{refused:?}");
        restore(&barrier(&cluster, 0), &file, false).await.expect("it is staged with whole keys");
        assert_eq!((state_everywhere(&cluster).await, life(&cluster, 0).raft.feature_level()), (State::Saved, levels.max));
        check_end(&mut cluster).await;
    });
}

/// Otherwise who comes next would wait until what was left is old.
#[test]
fn a_restore_that_was_cut_off_and_is_cancelled_makes_room_for_the_next() {
    simulated(async {
        let mut cluster = open(&mut Dice::new(5)).await;
        write(&cluster, State::Saved).await;
        let file = saved(&cluster).await;
        write(&cluster, State::Later).await;
        let leader = cluster.leader().expect("a healthy cluster has a leader");
        let (cut_off, other) = ((leader + 1) % 3, barrier(&cluster, (leader + 2) % 3));
        let mut running = JoinSet::new();
        running.spawn({
            let (barrier, file) = (barrier(&cluster, cut_off), file.clone());
            async move { restore(&barrier, &file, false).await }
        });
        while other.restore_progress().await.expect("it serves").is_none() {
            sleep(Duration::from_millis(1)).await;
        }
        cluster.crash(cut_off).await.expect("its tasks end");
        running.shutdown().await;
        let refused = restore(&other, &file, false).await;
        assert!(matches!(refused, Err(RestoreError::Busy(_))), "{refused:?}");
        assert!(other.cancel_restore().await.expect("it serves"), "there was one");
        assert!(!other.cancel_restore().await.expect("it serves"), "there is none any more");
        assert_eq!(state_at(&cluster, leader).await, State::Later, "nothing was replaced");
        restore(&other, &file, false).await.expect("there is room");
        cluster.heal().await.expect("it serves again");
        assert_eq!(state_everywhere(&cluster).await, State::Saved);
        check_end(&mut cluster).await;
    });
}

/// Another cluster's: sealed by it, opened by its shares; the power is cut once more while those are entered.
async fn cut_a_restore_of_another_cluster(seed: u64) -> State {
    let mut dice = Dice::new(seed);
    let mut old = open(&mut dice).await;
    write(&old, State::Saved).await;
    let file = saved(&old).await;
    old.stop().await.expect("all ends");
    let mut cluster = open(&mut dice).await;
    write(&cluster, State::Later).await;
    let own = barrier(&cluster, 0).cluster_id().expect("it can be read").expect("it has keys");

    let (victim, after) = (VICTIMS[usize::try_from(seed % 4).expect("small")], dice.within(0..60));
    let heard = cut(&mut cluster, &file, true, victim, after).await;
    for at in 0..3 {
        cluster.restart(at).await.expect("it starts");
    }
    // Until all have applied what is in the logs, nobody knows whose shares are asked for.
    sleep(Duration::from_secs(10)).await;
    let deadline = Instant::now() + SETTLE_MAX;
    let is_restored = loop {
        let ids: Vec<_> = (0..3).map(|at| barrier(&cluster, at).cluster_id().expect("it can be read")).collect();
        let has_leader = cluster.leader().is_some();
        if has_leader && ids.iter().all(|id| *id == ids[0]) && ids[0].is_some() {
            break ids[0] != Some(own);
        }
        assert!(Instant::now() < deadline, "they differ: {ids:?}");
        sleep(PAUSE).await;
    };
    if let Some(heard) = &heard {
        assert!(heard.is_ok() == is_restored || heard.as_ref().is_err_and(|error| !is_certain(error)), "{heard:?}");
    }
    if is_restored {
        cluster.take_keys_of(&old);
        let struck = usize::try_from(dice.within(0..3)).expect("small");
        let (life, nodes, after) = (life(&cluster, struck), Arc::clone(&cluster.nodes), dice.within(FINISHING));
        tokio::select! {
            () = strike(&life, &nodes[struck], after) => {}
            () = cluster.unseal_within(Duration::from_secs(10)) => {}
        }
        drop(life);
        cluster.crash(struck).await.expect("its tasks end");
    }
    cluster.heal().await.expect("it serves again");
    let state = state_everywhere(&cluster).await;
    assert_eq!(state == State::Saved, is_restored);
    await_no_leavings(&cluster).await;
    if !is_restored {
        restored_in_the_end(&cluster, 0, &file, true).await;
        sleep(Duration::from_secs(2)).await;
        cluster.take_keys_of(&old);
        cluster.heal().await.expect("the old shares open it");
        assert_eq!(state_everywhere(&cluster).await, State::Saved);
    }
    let epochs = [barrier(&cluster, 0).restore_epoch().await, barrier(&cluster, 2).restore_epoch().await];
    assert!(epochs.iter().all(|epoch| *epoch.as_ref().expect("it serves") == 1), "{epochs:?}");
    await_no_leavings(&cluster).await;
    check_end(&mut cluster).await;
    state
}

#[test]
fn another_clusters_restore_that_is_cut_anywhere_is_done_or_undone() {
    let seeds = seeds();
    for seed in seeds.start..seeds.end.min(seeds.start + (seeds.end - seeds.start).div_ceil(2)) {
        simulated(async {
            println!("seed {seed}");
            let state = cut_a_restore_of_another_cluster(seed).await;
            println!("seed {seed}: {state:?}");
        });
    }
}

/// As after a change of `meta.json` whose sums were made again: nobody but the keyring can tell.
#[test]
fn a_changed_snapshot_that_is_forced_costs_no_record() {
    simulated(async {
        let mut cluster = open(&mut Dice::new(6)).await;
        write(&cluster, State::Saved).await;
        let file = saved(&cluster).await;
        write(&cluster, State::Later).await;
        let asked = barrier(&cluster, 0);
        let forced = async |force: bool| {
            let mut changed = archive(&asked, &file).expect("it is whole");
            changed.sealed[0] ^= 1;
            asked.restore(changed, force, "a test", CancellationToken::new()).await.map(drop)
        };
        let refused = forced(false).await.expect_err("it is not authentic").to_string();
        assert!(refused.contains("would replace all") && refused.contains("-undo-restore"), "{refused}");
        forced(true).await.expect("that is what force is for");
        // Its shares are those of now. They open it, and so find that it was changed.
        cluster.unseal_within(Duration::from_secs(20)).await;
        cluster.heal().await.expect("the records that were replaced are back, and open");
        assert_eq!(state_everywhere(&cluster).await, State::Later);
        await_no_leavings(&cluster).await;
        check_end(&mut cluster).await;
    });
}

#[test]
fn the_last_share_holder_is_told_that_a_forced_snapshot_was_changed() {
    for at in 0..3 {
        simulated(async {
            let mut cluster = open(&mut Dice::new(6)).await;
            let asked = barrier(&cluster, 0);
            let mut changed = archive(&asked, &saved(&cluster).await).expect("it is whole");
            changed.sealed[0] ^= 1;
            asked.restore(changed, true, "a test", CancellationToken::new()).await.expect("that is what force is for");
            sleep(Duration::from_secs(2)).await;
            let node = barrier(&cluster, at);
            let threshold = node.status().await.expect("it can be read").quorum.expect("it is initialized").threshold();
            let mut answers = Vec::new();
            for bytes in &cluster.shares()[..threshold.into()] {
                answers.push(node.enter_share(Share::from_bytes(bytes).expect("it is one"), false).await);
            }
            assert!(matches!(answers.pop(), Some(Err(ShareError::SnapshotChanged))), "at node {at}");
            assert!(answers.iter().all(Result::is_ok), "{answers:?}");
            cluster.heal().await.expect("the records that were replaced are back, and open");
            check_end(&mut cluster).await;
        });
    }
}

/// The wrong file, of which nobody has the shares.
#[test]
fn a_forced_restore_is_undone_by_the_shares_from_before() {
    simulated(async {
        let mut dice = Dice::new(7);
        let mut old = open(&mut dice).await;
        write(&old, State::Saved).await;
        let file = saved(&old).await;
        old.stop().await.expect("all ends");
        let mut cluster = open(&mut dice).await;
        write(&cluster, State::Later).await;
        let own = barrier(&cluster, 0).cluster_id().expect("it can be read");
        restore(&barrier(&cluster, 1), &file, true).await.expect("nothing hinders it");
        sleep(Duration::from_secs(2)).await;
        // Entries without a proof, as of writes that were on their way. They must not pass for forged once the proof key is back.
        let plain = storage::Batch { expectations: vec![], writes: vec![storage::Write { key: b"\x01x".to_vec().into(), value: None }] };
        let raft = cluster.nodes[0].life().expect("it runs").raft.clone();
        for _ in 0..20 {
            raft.propose(plain.encode().expect("a batch")).await.expect("no proofs are asked for now");
        }
        assert_ne!(barrier(&cluster, 0).cluster_id().expect("it can be read"), own);

        let asked = barrier(&cluster, 2);
        let share = |bytes: &[u8]| Share::from_bytes(bytes).expect("it is one");
        let stranger = asked.undo_restore(share(&old.shares()[0])).await;
        assert!(matches!(stranger, Err(UndoError::Share(_))), "{stranger:?}");
        for bytes in cluster.shares() {
            let status = asked.undo_restore(share(&bytes)).await.expect("it is one of those that are asked for");
            if !status.sealed {
                break;
            }
        }
        cluster.heal().await.expect("it serves again");
        assert_eq!(barrier(&cluster, 0).cluster_id().expect("it can be read"), own);
        assert_eq!(state_everywhere(&cluster).await, State::Later);
        let again = asked.undo_restore(share(&cluster.shares()[0])).await;
        assert!(matches!(again, Err(UndoError::Nothing)), "{again:?}");
        await_no_leavings(&cluster).await;
        check_end(&mut cluster).await;
    });
}

/// A re-encryption that comes while a snapshot is saved, and while one is restored: the restore begins so long after it was asked for.
async fn reencrypt_meanwhile(delay: Duration) -> State {
    let mut cluster = open(&mut Dice::new(900)).await;
    write(&cluster, State::Saved).await;
    let half_saved = barrier(&cluster, 1).backup().await.unwrap_or_else(|_| panic!("it is open"));
    let file = saved(&cluster).await;
    write(&cluster, State::Later).await;
    let (asked, other) = (barrier(&cluster, 1), barrier(&cluster, 0));
    let reencrypted = async {
        other.request_reencryption("a test").await.expect("it is open");
        loop {
            if let Ok(Some(Reencryption { state: ReencryptionState::Finished { .. }, .. })) = other.reencryption().await {
                return;
            }
            sleep(PAUSE).await;
        }
    };
    let restored = async {
        sleep(delay).await;
        restore(&asked, &file, false).await
    };
    let (restored, done) = tokio::join!(restored, timeout(SETTLE_MAX, reencrypted));
    done.expect("it ends");
    let state = state_everywhere(&cluster).await;
    assert_eq!(state, if restored.is_ok() { State::Saved } else { State::Later }, "{restored:?}");
    assert!(half_saved.write(&mut Vec::new()).is_err(), "its records are under other keys than the ones that would authenticate it");
    assert!(matches!(restore(&asked, &file, false).await, Err(RestoreError::Unknown { .. })));
    assert_eq!(state_everywhere(&cluster).await, state);
    cluster.stop().await.expect("all ends");
    state
}

#[test]
fn a_snapshot_from_before_a_reencryption_never_takes_the_place_of_what_is_under_new_keys() {
    simulated(async {
        let mut seen = Vec::new();
        // The leader looks every two seconds, and begins at its second look.
        for step in 0..5 {
            seen.push(reencrypt_meanwhile(Duration::from_millis(2000 + step * 440)).await);
        }
        println!("{seen:?}");
        assert!(seen.contains(&State::Saved) && seen.contains(&State::Later), "all came at the same moment: {seen:?}");
    });
}
