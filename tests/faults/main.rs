//! Three real nodes under load are broken in one way, again and again, and nothing acknowledged may be lost, nothing stale be told: the rows of the
//! fault matrix that need real files, sockets and processes (`docs/testing.md`, "Faults").
//!
//! Each test does one round; `CONCLAVE_ROUNDS=1000` more, and `cargo xtask prove` also writes down what came of them.

#![expect(clippy::unwrap_used, clippy::disallowed_methods, reason = "what goes wrong ends the test, and its files need not be durable")]

mod round;
mod votes;

use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use client::Method;
use futures::FutureExt;
use round::{Failure, ROUNDS, keep_versions, rounds};
use rustix::process::Resource;
use serde_json::json;
use sim::dice::Dice;
use tests::{BlockLog, Cluster, Command, ControlGroup, Controller, Disk, Network, Node, Strace, eventually, fields, pass_over};
use tokio::task::block_in_place;
use tokio::time::sleep;

/// How long a node that has to end may take.
const END_MAX: Duration = Duration::from_secs(20);

/// So many milliseconds.
fn millis(dice: &mut Dice, from: u64, to: u64) -> Duration {
    Duration::from_millis(dice.within(from..to))
}

fn any(cluster: &Cluster, dice: &mut Dice) -> usize {
    usize::try_from(dice.within(0..cluster.nodes.len() as u64)).unwrap()
}

/// Three nodes, each with a disk of its own. `None`, and that is said, where there are no such disks.
async fn on_disks() -> Option<(Cluster, Vec<Disk>, tempfile::TempDir)> {
    let folder = tempfile::Builder::new().prefix("conclave-disks-").tempdir().unwrap();
    let disks: Result<Vec<Disk>, String> = (1..=3).map(|number| Disk::make(&folder.path().join(number.to_string()))).collect();
    let disks = disks.map_err(|why| pass_over(&why)).ok()?;
    let builder = (0..3).fold(Cluster::builder().alone(), |builder, at| builder.data_dir(at, &disks[at].folder().join("data")));
    Some((builder.open().await, disks, folder))
}

/// Three nodes, each with a network of its own.
async fn on_networks() -> Option<Cluster> {
    let network = Network::make(3).map_err(|why| pass_over(&format!("a network for each node (as root it works): {why}"))).ok()?;
    Some(Cluster::builder().alone().network(network).open().await)
}

/// F3: `kill -9` of one node, two, or all.
#[tokio::test(flavor = "multi_thread")]
async fn kill() {
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let (first, count) = (any(cluster, dice), usize::try_from(dice.within(1..4)).unwrap());
        for step in 0..count {
            cluster.nodes[(first + step) % 3].kill();
            sleep(millis(dice, 0, 50)).await;
        }
        sleep(millis(dice, 0, 300)).await;
    })
    .await;
}

/// F4: a node is killed as one of its threads makes its N-th call that changes the disk: while clients write and snapshots are made, as it starts,
/// or as it starts with an empty folder.
#[tokio::test(flavor = "multi_thread")]
async fn kill_at_any_call() {
    // Not every system has those with a question mark.
    const CALLS: &str = "pwrite64,fdatasync,fsync,ftruncate,renameat2,unlinkat,mkdirat,?rename,?renameat,?unlink,?mkdir";
    const CALL_MAX: u64 = 30;
    const WAIT: Duration = Duration::from_secs(3);
    if let Err(why) = Strace::is_there() {
        return pass_over(&why);
    }
    let settings = "snapshot_interval = \"1s\"\n  snapshot_threshold = 100\n  trailing_logs = 0";
    rounds(Cluster::builder().alone().storage(settings).open().await, async |cluster, dice| {
        let (at, call) = (any(cluster, dice), dice.within(1..CALL_MAX));
        let moment = *dice.pick(&["at work", "as it starts", "as it starts with nothing"]);
        let node = &mut cluster.nodes[at];
        if moment != "at work" {
            node.kill();
            if moment == "as it starts with nothing" {
                fs::remove_dir_all(&node.data_dir).unwrap();
            }
            node.start_stopped();
        }
        let strace = Strace::calls(node.pid(), CALLS, &format!("signal=KILL:when={call}"));
        node.resume();
        let end = async {
            while node.is_running() {
                sleep(Duration::from_millis(10)).await;
            }
        };
        let is_killed = tokio::time::timeout(WAIT, end).await.is_ok();
        drop(strace);
        println!("{} {moment}, call {call}: {}", node.id, if is_killed { "killed" } else { "did not make as many" });
    })
    .await;
}

/// F23: nodes are stopped in order and started again, one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart() {
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let first = any(cluster, dice);
        for at in (0..3).map(|step| (first + step) % 3) {
            cluster.nodes[at].stop();
            cluster.restart(at).await;
            cluster.unseal_at(&[at]).await;
        }
    })
    .await;
}

/// F22: any node is killed or stopped, and started again, over and over, before the others have made up for the last. What nodes keep does not grow.
#[tokio::test(flavor = "multi_thread")]
async fn restart_loop() {
    const RESTARTS: usize = 8;
    // 7 files of 0.7 MB after the first round; each adds what its clients write.
    const FILES_MAX: usize = 20;
    const BYTES_MAX: u64 = 64 << 20;
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        for _ in 0..RESTARTS {
            let node = any(cluster, dice);
            let node = &mut cluster.nodes[node];
            if dice.chance(50) {
                node.terminate();
                node.wait(END_MAX);
            } else {
                node.kill();
            }
            node.start();
            sleep(millis(dice, 200, 1_500)).await;
        }
        for node in &cluster.nodes {
            let (files, bytes) = size(&node.data_dir);
            assert!(files <= FILES_MAX && bytes <= BYTES_MAX, "{} keeps {files} files of {bytes} bytes", node.id);
        }
    })
    .await;
}

/// How many files are below a folder, and their bytes. One may go meanwhile.
fn size(folder: &Path) -> (usize, u64) {
    let entries = fs::read_dir(folder).unwrap().flatten();
    entries.fold((0, 0), |(files, bytes), entry| match entry.metadata() {
        Ok(found) if found.is_dir() => {
            let below = size(&entry.path());
            (files + below.0, bytes + below.1)
        }
        Ok(found) => (files + 1, bytes + found.len()),
        Err(_) => (files, bytes),
    })
}

/// F5: one node loses its power, and with it what it did not sync.
#[tokio::test(flavor = "multi_thread")]
async fn power() {
    let Some((cluster, disks, _folder)) = on_disks().await else { return };
    rounds(cluster, async |cluster, dice| {
        let at = any(cluster, dice);
        cut(cluster, &disks, &[at]);
    })
    .await;
}

/// F6: all nodes lose their power at once.
#[tokio::test(flavor = "multi_thread")]
async fn power_of_all() {
    let Some((cluster, disks, _folder)) = on_disks().await else { return };
    rounds(cluster, async |cluster, _| cut(cluster, &disks, &[0, 1, 2])).await;
}

fn cut(cluster: &mut Cluster, disks: &[Disk], nodes: &[usize]) {
    nodes.iter().for_each(|&at| disks[at].cut());
    nodes.iter().for_each(|&at| cluster.nodes[at].kill());
    nodes.iter().for_each(|&at| disks[at].mend());
}

/// F7: power goes the moment that a node has voted; who got the vote dies too, and the two others elect, in the same term if the vote is forgotten.
/// Every other fault looks for second votes too.
#[tokio::test(flavor = "multi_thread")]
async fn votes_survive() {
    /// In microseconds: longer than it takes to hear of a vote and to cut the power.
    const SLOW_SYNCS: &str = "delay_enter=1000000";
    const EARLY_VOTE_MAX: Duration = Duration::from_secs(2);
    if let Err(why) = Strace::is_there() {
        return pass_over(&why);
    }
    let Some((cluster, disks, _folder)) = on_disks().await else { return };
    let told = |cluster: &Cluster| cluster.nodes.iter().map(|node| fs::metadata(node.trace_file()).unwrap().len()).collect::<Vec<_>>();
    let somebody_votes = async |cluster: &Cluster, told: &[u64]| {
        let voter = || (0..3).find(|&at| votes::has_voted(&cluster.nodes[at], told[at]));
        eventually("somebody votes for a new leader", END_MAX, async || voter().ok_or("nobody has")).await
    };
    rounds(cluster, async |cluster, dice| {
        let leader = cluster.leader().await;
        let before = told(cluster);
        // A vote that one of them gives before it is synced is lost when the power goes. The other has to be quick, or nobody could be elected.
        let slow = (leader + 1 + usize::try_from(dice.within(0..2)).unwrap()) % 3;
        let mut slow = Some(Strace::syncs(cluster.nodes[slow].pid(), SLOW_SYNCS));
        cluster.nodes[leader].kill();
        let voter = if let Ok(voter) = tokio::time::timeout(EARLY_VOTE_MAX, somebody_votes(cluster, &before)).await {
            voter
        } else {
            // It syncs first, as it should, and no candidate has the patience.
            slow = None;
            somebody_votes(cluster, &before).await
        };
        cut(cluster, &disks, &[voter]);
        drop(slow);
        cluster.nodes[3 - leader - voter].kill();
        let before = told(cluster);
        for at in [leader, voter] {
            cluster.nodes[at].start();
            sleep(millis(dice, 0, 300)).await;
        }
        somebody_votes(cluster, &before).await;
        votes::assert_one_a_term(cluster);
    })
    .await;
}

/// F8: power goes between two flushes of a disk, and of what was written since the first each write is there, or is not, or is torn. A node of its own,
/// whose disk has remembered everything from its first start on, so that every such moment can be had.
#[tokio::test(flavor = "multi_thread")]
async fn torn_writes() {
    /// Twice as many entries as a snapshot waits for.
    const WRITES: u64 = 200;
    let (folder, log) = (tempfile::Builder::new().prefix("conclave-disks-").tempdir().unwrap(), BlockLog::default());
    let mut disk = match Disk::make_watched(folder.path(), &log) {
        Ok(disk) => disk,
        Err(why) => return pass_over(&why),
    };
    let settings = "snapshot_interval = \"1s\"\n  snapshot_threshold = 100\n  trailing_logs = 0";
    let mut cluster = Cluster::builder().alone().nodes(1).storage(settings).data_dir(0, &disk.folder().join("data")).open().await;
    let open = log.moment();
    // The moment at which each was acknowledged.
    let mut acknowledged = Vec::new();
    for number in 0..WRITES {
        cluster.client().kv("secret").put(&format!("torn/{number}"), fields(json!({ "value": number })), None).await.unwrap();
        acknowledged.push(log.moment());
        sleep(Duration::from_millis(25)).await;
    }
    let snapshots = fs::read_dir(disk.folder().join("data/snapshots")).unwrap().count();
    assert!(snapshots > 0, "no snapshot was made, and nothing purged: there is too little to tear");
    cluster.nodes[0].kill();
    let flushes = log.flushes();
    println!("{} writes and flushes, {} flushes; open since {open}", log.moment(), flushes.len());
    for round in tests::rounds(ROUNDS) {
        let mut dice = Dice::new(round);
        let at = usize::try_from(dice.within(0..flushes.len() as u64 - 1)).unwrap();
        let (flushed, cut) = (flushes[at], flushes[at + 1]);
        disk.replay(|image| {
            log.play_back(image, flushed, cut, |sectors| match dice.within(0..3) {
                0 => 0,
                1 => sectors,
                _ => usize::try_from(dice.within(0..sectors as u64)).unwrap(),
            });
        });
        cluster.restart(0).await;
        let written = acknowledged.iter().filter(|moment| **moment <= cut).count();
        if cut >= open {
            cluster.unseal_at(&[0]).await;
            for number in 0..written {
                let found = cluster.client().kv("secret").get(&format!("torn/{number}")).await;
                let found = found.unwrap_or_else(|error| panic!("round {round}: write {number} of {written} is lost: {error}"));
                assert_eq!(found.data.unwrap().expose()["value"], json!(number));
            }
            // The next may have been on its way. Of the one after that nobody knew yet: this disk does not come from later.
            let unborn = cluster.client().kv("secret").get(&format!("torn/{}", written + 1)).await;
            assert!(unborn.is_err_and(|error| error.is_not_found()), "round {round}: a write from after the cut");
        }
        cluster.nodes[0].kill();
        println!("round {round}: cut between {flushed} and {cut}, {written} writes are there");
    }
}

/// F15, the positive control: disks that do not sync lose writes when power goes, and these tests must see it.
///
/// Raft promises nothing on such disks. A node that kept an entry which the others lost may end, and then no client gets the answer that would
/// show the loss. Such a round does not count, and the next one has a new cluster.
#[tokio::test(flavor = "multi_thread")]
async fn lying_disks_are_caught() {
    const CUTS_MAX: u64 = 8;
    if let Err(why) = Strace::is_there() {
        return pass_over(&why);
    }
    for round in 0..CUTS_MAX {
        let Some((mut cluster, disks, _folder)) = on_disks().await else { return };
        keep_versions(&cluster).await;
        let mut strike = async |cluster: &mut Cluster, dice: &mut Dice| {
            let liars: Vec<Strace> = cluster.nodes.iter().map(|node| Strace::syncs(node.pid(), "retval=0")).collect();
            sleep(millis(dice, 300, 600)).await;
            cut(cluster, &disks, &[0, 1, 2]);
            drop(liars);
        };
        let outcome = AssertUnwindSafe(round::one(&mut cluster, round, &mut strike)).catch_unwind().await;
        // Before its disks.
        drop(cluster);
        match outcome {
            Ok(Err(Failure::Violation(what))) => return println!("caught in round {round}: {what}"),
            Ok(Ok(_)) => println!("round {round}: nothing was lost"),
            Ok(Err(Failure::Silence(_))) | Err(_) => println!("round {round}: the cluster did not recover"),
        }
    }
    panic!("power was cut {CUTS_MAX} times at nodes that had not synced, and no checker saw a loss");
}

/// F16: the leader is cut off from the others; clients still reach it.
#[tokio::test(flavor = "multi_thread")]
async fn isolation() {
    let Some(cluster) = on_networks().await else { return };
    rounds(cluster, async |cluster, dice| {
        let leader = cluster.leader().await;
        cluster.network().cut_off(leader);
        sleep(millis(dice, 500, 4_000)).await;
        cluster.network().mend(leader);
    })
    .await;
}

/// F17: a node hears no other, or no other hears it.
#[tokio::test(flavor = "multi_thread")]
async fn one_way_loss() {
    let Some(cluster) = on_networks().await else { return };
    rounds(cluster, async |cluster, dice| {
        let at = if dice.chance(70) { cluster.leader().await } else { any(cluster, dice) };
        let hears = dice.chance(50);
        cluster.network().silence(at, hears);
        sleep(millis(dice, 500, 4_000)).await;
        cluster.network().mend_silence(at, hears);
    })
    .await;
}

/// F18: the leader stands still, and is asked the moment it goes on.
#[tokio::test(flavor = "multi_thread")]
async fn pause() {
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let leader = cluster.leader().await;
        cluster.nodes[leader].pause();
        sleep(millis(dice, 300, 4_000)).await;
        cluster.nodes[leader].resume();
    })
    .await;
}

/// F18 once more: the system lets no thread of the leader run, as it does to a container that is moved.
#[tokio::test(flavor = "multi_thread")]
async fn freeze() {
    let cluster = Cluster::builder().alone().open().await;
    if let Err(why) = ControlGroup::of(cluster.nodes[0].pid(), Controller::Freezer) {
        return pass_over(&why);
    }
    rounds(cluster, async |cluster, dice| {
        let leader = cluster.leader().await;
        let group = ControlGroup::of(cluster.nodes[leader].pid(), Controller::Freezer).unwrap();
        group.freeze(true).unwrap();
        sleep(millis(dice, 300, 4_000)).await;
        group.freeze(false).unwrap();
    })
    .await;
}

/// F11: the disks of one node, two, or all are full to the last byte, for a while.
#[tokio::test(flavor = "multi_thread")]
async fn full_disk() {
    let Some((cluster, disks, _folder)) = on_disks().await else { return };
    rounds(cluster, async |cluster, dice| {
        let (first, count) = (any(cluster, dice), usize::try_from(dice.within(1..4)).unwrap());
        let full: Vec<usize> = (0..count).map(|step| (first + step) % 3).collect();
        // Not at once: a node looks twice a second, and ends when an entry does not fit.
        full.iter().for_each(|&at| disks[at].fill_into_the_reserve());
        sleep(millis(dice, 1_000, 1_500)).await;
        full.iter().for_each(|&at| disks[at].fill_until_no_flush_begins());
        sleep(Duration::from_secs(2)).await;
        full.iter().for_each(|&at| disks[at].fill());
        sleep(millis(dice, 200, 1_500)).await;
        full.iter().for_each(|&at| disks[at].free());
        cluster.assert_sound();
    })
    .await;
}

/// F12: a sync fails once. The node must not believe the disk again: it ends.
#[tokio::test(flavor = "multi_thread")]
async fn failed_sync() {
    if let Err(why) = Strace::is_there() {
        return pass_over(&why);
    }
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let at = any(cluster, dice);
        let _strace = Strace::syncs(cluster.nodes[at].pid(), &format!("error=EIO:when={}", dice.within(1..12)));
        assert!(!cluster.nodes[at].wait(END_MAX).success(), "a node that cannot sync ends with an error");
    })
    .await;
}

/// F13: the file system finds an error in itself and turns read-only.
#[tokio::test(flavor = "multi_thread")]
async fn read_only_disk() {
    let Some((cluster, disks, _folder)) = on_disks().await else { return };
    rounds(cluster, async |cluster, dice| {
        let at = any(cluster, dice);
        disks[at].break_down();
        assert!(!cluster.nodes[at].wait(END_MAX).success(), "a node that cannot write ends with an error");
        disks[at].mend();
    })
    .await;
}

/// F14: every sync of one node takes half a second.
#[tokio::test(flavor = "multi_thread")]
async fn slow_disk() {
    if let Err(why) = Strace::is_there() {
        return pass_over(&why);
    }
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let at = if dice.chance(50) { cluster.leader().await } else { any(cluster, dice) };
        let _strace = Strace::syncs(cluster.nodes[at].pid(), "delay_enter=500000");
        sleep(millis(dice, 1_000, 4_000)).await;
    })
    .await;
}

/// F19: a node's wall clock jumps by an hour or by a year, there and back.
#[tokio::test(flavor = "multi_thread")]
async fn clock_jump() {
    const HOUR: i64 = 3_600;
    let Some(library) = faketime() else { return pass_over("libfaketime is not there: install the package faketime") };
    let folder = tempfile::tempdir().unwrap();
    let clocks: Vec<PathBuf> = (0..3).map(|at| folder.path().join(at.to_string())).collect();
    let set = |at: usize, seconds: i64| fs::write(&clocks[at], format!("{seconds:+}")).unwrap();
    let mut cluster = Cluster::builder().alone().lay_out();
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        set(at, 0);
        let text = |text: &Path| -> &'static str { text.to_str().unwrap().to_owned().leak() };
        node.environment = vec![
            ("LD_PRELOAD", text(&library)),
            ("FAKETIME_TIMESTAMP_FILE", text(&clocks[at])),
            ("FAKETIME_NO_CACHE", "1"),
            // The monotonic clock is the kernel's, and nobody sets it.
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
    }
    cluster.start().await;
    cluster.init().await;
    cluster.unseal_everywhere().await;
    cluster.mount("secret").await;
    rounds(cluster, async |cluster, dice| {
        let at = if dice.chance(50) { cluster.leader().await } else { any(cluster, dice) };
        let jump = *dice.pick(&[HOUR, -HOUR, 365 * 24 * HOUR, -365 * 24 * HOUR]);
        set(at, jump);
        // Followers say 429 and 473 unless they are asked not to.
        let client = cluster.client_at(at);
        let health = client.request(client::Method::Get, "sys/health").query("standbyok", "true").query("perfstandbyok", "true");
        let health = health.send().await.unwrap();
        let told = health.json::<serde_json::Value>().unwrap()["server_time_utc"].as_i64().unwrap();
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() as i64;
        assert!((told - now - jump).abs() < 60, "the node says {told}, {jump} s from {now}: its clock was not set");
        sleep(millis(dice, 500, 3_000)).await;
        set(at, 0);
    })
    .await;
}

/// F20: a member is removed, loses its vote or is to lead, and somebody dies meanwhile; all come back.
#[tokio::test(flavor = "multi_thread")]
async fn membership() {
    let cluster = Cluster::builder().alone().open().await;
    block_in_place(|| operator(&cluster, 0, "raft autopilot set-config -server-stabilization-time=1s").run().expect_code(0));
    rounds(cluster, async |cluster, dice| {
        let asked = any(cluster, dice);
        let others = [(asked + 1) % 3, (asked + 2) % 3];
        let (changed, dies) = (*dice.pick(&others), *dice.pick(&others));
        let change = dice.pick(&["members remove", "members demote", "members transfer"]);
        let change = operator(cluster, asked, &format!("{change} {}", cluster.nodes[changed].id));
        let change = tokio::task::spawn_blocking(move || change.run());
        sleep(millis(dice, 0, 300)).await;
        cluster.nodes[dies].kill();
        sleep(millis(dice, 0, 300)).await;
        cluster.restart(dies).await;
        // Whatever came of it.
        let change = change.await.unwrap();
        println!("{}: {}", change.line, change.stderr.lines().next().unwrap_or("done"));
        all_vote(cluster, asked).await;
    })
    .await;
}

/// `conclave operator WORDS`, at a node.
fn operator(cluster: &Cluster, at: usize, words: &str) -> Command {
    let command = Command::new("operator").to(&cluster.nodes[at].api_address(), &cluster.keys().root_token);
    words.split_whitespace().fold(command, Command::arg)
}

/// Adds who is missing, and gives back who has lost it a vote.
async fn all_vote(cluster: &Cluster, asked: usize) {
    eventually("all are voters again", END_MAX, async || {
        block_in_place(|| {
            let shown = operator(cluster, asked, "members -format=json").run();
            if shown.code != Some(0) {
                return Err(shown.stderr);
            }
            let shown = shown.json();
            let role = |node: &Node| shown["nodes"].as_array()?.iter().find(|member| member["node_id"] == node.id)?["role"].as_str();
            let mut said = String::new();
            for node in &cluster.nodes {
                let words = match role(node) {
                    Some("voter") => continue,
                    Some(_) => format!("raft promote {}", node.id),
                    None => {
                        format!("members add {} -cluster-addr={} -api-addr={}", node.id, node.cluster_address(), node.api_address())
                    }
                };
                said += &format!("{words}: {}\n", operator(cluster, asked, &words).run().stderr);
            }
            if said.is_empty() { Ok(()) } else { Err(said) }
        })
    })
    .await;
}

/// F21: a follower is away until the others' logs begin after the end of its own, so that it is sent a snapshot. It may die as it takes it, or
/// the leader as it sends it.
#[tokio::test(flavor = "multi_thread")]
async fn snapshot_install() {
    const INSTALLED: &str = "the leader has sent its snapshot";
    /// A snapshot is due after so many entries, and then the log is cut: no fewer can be asked for.
    const DUE: usize = 100;
    let settings = format!("snapshot_interval = \"1s\"\n  snapshot_threshold = {DUE}\n  trailing_logs = 0");
    let cluster = Cluster::builder().alone().storage(&settings).open().await;
    // Without versions, so that the table grows little from round to round: the larger it is, the rarer are snapshots.
    let mount = json!({ "type": "kv", "options": { "version": "1" } });
    cluster.client().request(Method::Post, "sys/mounts/weight").body(&mount).send().await.unwrap();
    // Some megabytes, so that a snapshot takes a while.
    let write = async |client: client::Client, numbers: std::ops::Range<usize>| {
        let body = json!({ "value": "x".repeat(32 << 10) });
        for number in numbers {
            // One may be refused while the leader changes.
            let _ = client.request(Method::Post, &format!("weight/{number}")).body(&body).send().await;
        }
    };
    let snapshot_of = |node: &Node| {
        let files = fs::read_dir(node.data_dir.join("snapshots")).unwrap().map(|file| file.unwrap().path());
        files.filter(|file| file.extension().is_some_and(|extension| extension == "snapshot")).max()
    };
    rounds(cluster, async |cluster, dice| {
        let leader = cluster.leader().await;
        let away = (leader + 1 + usize::try_from(dice.within(0..2)).unwrap()) % 3;
        let installed = |cluster: &Cluster| cluster.nodes[away].trace().matches(INSTALLED).count();
        let before = installed(cluster);
        cluster.nodes[away].kill();
        let others = || cluster.nodes.iter().enumerate().filter(|(at, _)| *at != away).map(|(_, node)| snapshot_of(node));
        // Twice, because the first new snapshot may have begun before the kill.
        for numbers in [0..DUE, DUE..2 * DUE] {
            let earlier: Vec<_> = others().collect();
            write(cluster.client_at(leader), numbers).await;
            // A busy node makes snapshots of 2 MiB a second at most.
            let bytes = others().flatten().filter_map(|file| fs::metadata(file).ok()).map(|file| file.len()).max().unwrap_or(0);
            let patience = END_MAX + Duration::from_secs(bytes / (2 << 20));
            let are_newer = async || if others().zip(&earlier).all(|(now, then)| now > *then) { Ok(()) } else { Err("not yet") };
            eventually("the others make new snapshots", patience, are_newer).await;
        }
        // They purge their logs at the next interval.
        sleep(millis(dice, 2_500, 4_000)).await;
        cluster.nodes[away].start();
        let dies = *dice.pick(&[None, Some(away), Some(leader)]);
        if let Some(dies) = dies {
            sleep(millis(dice, 100, 1_000)).await;
            cluster.nodes[dies].kill();
        } else {
            let taken = async || if installed(cluster) > before { Ok(()) } else { Err("it has not taken one") };
            eventually("the follower takes the leader's snapshot", END_MAX, taken).await;
        }
    })
    .await;
}

/// F24: a node loses its folder and comes back in the same name; or two of them, one after the other.
#[tokio::test(flavor = "multi_thread")]
async fn lost_folder() {
    const CAUGHT_UP: &str = "caught up: this node votes again";
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let (first, count) = (any(cluster, dice), usize::try_from(dice.within(1..3)).unwrap());
        for at in (0..count).map(|step| (first + step) % 3) {
            let before = cluster.nodes[at].trace().matches(CAUGHT_UP).count();
            cluster.nodes[at].kill();
            fs::remove_dir_all(&cluster.nodes[at].data_dir).unwrap();
            sleep(millis(dice, 0, 1_000)).await;
            cluster.restart(at).await;
            let node = &cluster.nodes[at];
            eventually("the node has all again", END_MAX, async || {
                if node.trace().matches(CAUGHT_UP).count() > before { Ok(()) } else { Err(node.tail()) }
            })
            .await;
            cluster.unseal_at(&[at]).await;
        }
    })
    .await;
}

/// F29: a node gets no more files, or no more memory, than it has. It may end; then as if it were killed.
#[tokio::test(flavor = "multi_thread")]
async fn exhaustion() {
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let at = any(cluster, dice);
        let process = PathBuf::from(format!("/proc/{}", cluster.nodes[at].pid()));
        let (resource, has) = if dice.chance(50) {
            (Resource::Nofile, fs::read_dir(process.join("fd")).unwrap().count() as u64)
        } else {
            // The first number of the file: pages of address space.
            let text = fs::read_to_string(process.join("statm")).unwrap();
            (Resource::As, text.split(' ').next().unwrap().parse::<u64>().unwrap() * rustix::param::page_size() as u64)
        };
        cluster.nodes[at].limit(resource, Some(has));
        sleep(millis(dice, 1_000, 4_000)).await;
        if cluster.nodes[at].is_running() {
            cluster.nodes[at].limit(resource, None);
        }
    })
    .await;
}

/// F29: a node gets no more threads than it has.
#[tokio::test(flavor = "multi_thread")]
async fn no_more_threads() {
    let cluster = Cluster::builder().alone().open().await;
    if let Err(why) = ControlGroup::of(cluster.nodes[0].pid(), Controller::Threads) {
        return pass_over(&why);
    }
    rounds(cluster, async |cluster, dice| {
        let at = any(cluster, dice);
        let pid = cluster.nodes[at].pid();
        let group = ControlGroup::of(pid, Controller::Threads).unwrap();
        group.limit_threads(fs::read_dir(format!("/proc/{pid}/task")).unwrap().count()).unwrap();
        sleep(millis(dice, 1_000, 4_000)).await;
    })
    .await;
}

/// F29: a node needs more memory than its container has, and the system kills it.
#[tokio::test(flavor = "multi_thread")]
async fn out_of_memory() {
    const MORE: std::ops::Range<u64> = 0..(2 << 20);
    let cluster = Cluster::builder().alone().open().await;
    if let Err(why) = ControlGroup::of(cluster.nodes[0].pid(), Controller::Memory) {
        return pass_over(&why);
    }
    rounds(cluster, async |cluster, dice| {
        let at = any(cluster, dice);
        let group = ControlGroup::of(cluster.nodes[at].pid(), Controller::Memory).unwrap();
        group.limit_memory(dice.within(MORE)).unwrap();
        sleep(millis(dice, 1_000, 3_000)).await;
        let node = &mut cluster.nodes[at];
        let end = if node.is_running() { "had enough" } else { "was killed" };
        println!("{} {end}", node.id);
    })
    .await;
}

fn faketime() -> Option<PathBuf> {
    let folders = fs::read_dir("/usr/lib").ok()?.flatten();
    folders.map(|folder| folder.path().join("faketime/libfaketime.so.1")).find(|library| library.is_file())
}

/// F25: somebody seals the cluster while it is written to, and it is opened again.
#[tokio::test(flavor = "multi_thread")]
async fn seal() {
    rounds(Cluster::builder().alone().open().await, async |cluster, dice| {
        let at = any(cluster, dice);
        let report = cluster.client_at(at).request(client::Method::Put, "sys/seal").body(&json!({ "report": true })).send().await.unwrap();
        let report: serde_json::Value = report.json().unwrap();
        let is_refused = async |at: usize| {
            let client = cluster.client_at(at);
            let answer = client.request(client::Method::Get, "auth/token/lookup-self").accept_any_status().send().await.unwrap();
            assert_eq!(answer.status(), 503, "n{} is sealed, and answers", at + 1);
        };
        // Nobody is let in, whatever he asks, by a node that has confirmed it; until there are shares again.
        for node in report["data"]["nodes"].as_array().unwrap().iter().filter(|node| node["confirmed"] == true) {
            is_refused(cluster.nodes.iter().position(|known| node["node_id"] == known.id).unwrap()).await;
        }
        cluster.await_sealed(&[0, 1, 2], true, END_MAX).await;
        for _ in 0..20 {
            is_refused(any(cluster, dice)).await;
        }
    })
    .await;
}
