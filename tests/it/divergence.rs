//! A replica that really holds something else than the others: it is found, named, and rebuilt from them.
//!
//! The difference is made as a fault of the software would make it: a value of the stopped node's table is changed, and every checksum,
//! total and hash in it is right for what it holds now. Only the comparison with the others can tell.

use std::ops::Bound;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use prost::bytes::Bytes;
use storage::table::{ReadError, Visitor};
use storage::{Applied, Cell, Disk, FsDisk, LsmTable, SnapshotStore, Table, TableView};
use tests::{Cluster, Load, eventually};
use tokio::time::sleep;

const CAUGHT_UP_MAX: Duration = Duration::from_secs(20);

/// A table with another value in one cell.
struct Changed {
    of: Arc<dyn TableView>,
    key: Vec<u8>,
}

impl Changed {
    /// A value of the cluster's in which one bit is another: the largest one, which is nothing that a sealed node reads.
    fn one_value(of: Arc<dyn TableView>) -> Changed {
        let cells = of.scan(Bound::Included(&[1]), Bound::Unbounded, usize::MAX).unwrap();
        let (key, _) = cells.iter().max_by_key(|(_, cell)| cell.value.len()).unwrap();
        Changed { of, key: key.to_vec() }
    }

    fn value<'a>(&self, key: &[u8], value: &'a [u8]) -> std::borrow::Cow<'a, [u8]> {
        let mut value = std::borrow::Cow::Borrowed(value);
        if key == self.key {
            value.to_mut()[0] ^= 1;
        }
        value
    }
}

impl TableView for Changed {
    fn applied(&self) -> Result<Applied, ReadError> {
        let mut applied = self.of.applied()?;
        let cell = self.of.get(&self.key)?.unwrap();
        applied.hash.remove(&self.key, cell.revision, &cell.value);
        applied.hash.add(&self.key, cell.revision, &self.value(&self.key, &cell.value));
        Ok(applied)
    }

    fn get(&self, key: &[u8]) -> Result<Option<Cell>, ReadError> {
        let changed = |cell: Cell| Cell { value: Bytes::copy_from_slice(&self.value(key, &cell.value)), ..cell };
        Ok(self.of.get(key)?.map(changed))
    }

    fn visit(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: &mut Visitor<'_>) -> Result<(), ReadError> {
        self.of.visit(start, end, &mut |key, revision, value| visit(key, revision, &self.value(key, value)))
    }
}

/// Changes a value in the table of a stopped node.
fn diverge(data: &Path) {
    let disk: Arc<dyn Disk> = Arc::new(FsDisk);
    let table = LsmTable::open(Arc::clone(&disk), &data.join("table")).unwrap();
    let before = table.applied();
    let scratch = tempfile::tempdir().unwrap();
    let snapshots = SnapshotStore::open(disk, scratch.path()).unwrap();
    snapshots.create(&Changed::one_value(table.view().unwrap())).unwrap();
    table.replace(&mut snapshots.reader().unwrap().unwrap()).unwrap();
    let after = table.applied();
    assert_eq!((after.position, after.keys, after.bytes), (before.position, before.keys, before.bytes));
    assert_ne!(after.hash, before.hash);
    table.view().unwrap().verify().unwrap();
}

/// Stops the follower after the leader, changes its table, and starts it again; answers which it is.
async fn with_diverged_follower(cluster: &mut Cluster) -> usize {
    let victim = (cluster.leader().await + 1) % 3;
    cluster.nodes[victim].stop();
    diverge(&cluster.nodes[victim].data_dir);
    cluster.restart(victim).await;
    cluster.await_caught_up(victim, CAUGHT_UP_MAX).await;
    victim
}

fn check(cluster: &Cluster, at: usize) -> tests::Output {
    tests::Command::new("operator check -format=json").to(&cluster.nodes[at].api_address(), &cluster.keys().root_token).run()
}

/// The diverged node ends by itself, is started again as its supervisor would, and holds what the others hold.
async fn await_rebuilt(cluster: &mut Cluster, victim: usize, report: &tests::Report) {
    assert!(!cluster.nodes[victim].wait(CAUGHT_UP_MAX).success(), "it ends loudly");
    let trace = cluster.nodes[victim].trace();
    let id = cluster.nodes[victim].id.clone();
    assert!(trace.contains("REPLICAS DIVERGE") && trace.contains("differs at entry"), "{trace}");
    let others: Vec<usize> = (0..3).filter(|at| *at != victim).collect();
    eventually("the others name it", CAUGHT_UP_MAX, async || {
        let names_it = |line: &str| line.contains("REPLICAS DIVERGE") && line.contains(&format!("member={id}"));
        let traces = others.iter().map(|&other| cluster.nodes[other].trace()).collect::<Vec<_>>();
        if traces.iter().all(|trace| trace.lines().any(names_it)) { Ok(()) } else { Err(traces.concat()) }
    })
    .await;
    for &other in &others {
        assert!(cluster.nodes[other].is_running(), "{id} alone ends");
    }
    cluster.restart(victim).await;
    let node = &cluster.nodes[victim];
    eventually("it has caught up", CAUGHT_UP_MAX, async || {
        if node.trace().contains("caught up: this node votes again") { Ok(()) } else { Err("not yet") }
    })
    .await;
    assert!(node.data_dir.join("quarantine/000001/table/manifest").exists(), "what it held is kept for people");
    cluster.await_caught_up(victim, CAUGHT_UP_MAX).await;
    cluster.unseal_at(&[victim]).await;
    report.assert_all_kept(&cluster.client_at(victim)).await;
    let data = check(cluster, victim).expect_code(0).json();
    assert_eq!((&data["data"]["equal"], data["data"]["members"].as_array().map(Vec::len)), (&true.into(), Some(3)), "{data}");
    cluster.assert_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_replica_is_found_by_a_check_named_and_rebuilt_from_its_peers() {
    let mut cluster = Cluster::builder().open().await;
    let load = Load::start(&cluster, 2);
    sleep(Duration::from_millis(700)).await;
    let report = load.stop().await;
    let victim = with_diverged_follower(&mut cluster).await;
    let leader = cluster.leader().await;
    let output = check(&cluster, leader).expect_code(2);
    assert!(
        output.stderr.contains(&format!("not known to hold the same as the majority: {}", cluster.nodes[victim].id)),
        "{}",
        output.stderr
    );
    let data = output.json();
    assert_eq!((&data["data"]["equal"], &data["data"]["divergent"]), (&false.into(), &true.into()), "{data}");
    for member in data["data"]["members"].as_array().unwrap() {
        assert_eq!(member["equal"], member["node_id"] != *cluster.nodes[victim].id, "{data}");
    }
    await_rebuilt(&mut cluster, victim, &report).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_diverged_replica_is_found_after_the_leaders_snapshot_without_anybody_asking() {
    // More entries than the first load can write: no snapshot comes before the follower has diverged.
    let mut cluster = Cluster::builder().storage("snapshot_interval = \"2s\"\n  snapshot_threshold = 1000").open().await;
    let load = Load::start(&cluster, 2);
    sleep(Duration::from_millis(700)).await;
    let first = load.stop().await;
    let victim = with_diverged_follower(&mut cluster).await;
    // Until there is enough for the leader to make a snapshot of.
    let leader = cluster.leader().await;
    let load = Load::start(&cluster, 2);
    let snapshots = cluster.nodes[leader].data_dir.join("snapshots");
    eventually("the leader has made a snapshot", Duration::from_secs(120), async || match std::fs::read_dir(&snapshots).unwrap().count() {
        0 => Err("not yet"),
        _ => Ok(()),
    })
    .await;
    load.stop().await;
    await_rebuilt(&mut cluster, victim, &first).await;
}
