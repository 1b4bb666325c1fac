//! Rot in every file that a node keeps: a stopped node's folder, in which one file is changed as disks change files, is opened as a node
//! opens it.
//!
//! Each case must end in one of these ways, and in no other: the node holds exactly what it held; or the damage is named and the node
//! refuses to start, with its files as they were (without peers); or the damage is named, what it touched is moved aside, and the node is
//! noted as one to be fed again by its peers. `CONCLAVE_ROT=CASES[:SEED]` runs more of them, or others.

use std::collections::BTreeMap;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use raft::{Compaction, Flushing, Observer, Parts, Raft, ReadConsistency, Timing};
use storage::datadir::is_rejoining;
use storage::feature_level::FEATURE_LEVELS;
use storage::journal::{Field, Journal, NewEntry, Verifier, file_number};
use storage::{Batch, Cell, Disk, Log, LogOptions, MemoryDisk, Table, TableView, quarantine};
use types::{Index, NodeId, Position, SystemClock};

use super::{State, chain, open_folder, start};
use crate::boot::RunError;
use crate::config::{ClusterConfig, ClusterIdentity, Config, PeerTlsFiles};
use crate::peers::{self, TestTransport};

const FOLDER: &str = "/n1";
const CASES_DEFAULT: u64 = 240;
const SEED_DEFAULT: u64 = 20_261_124;
/// Small, so that there are several.
const SEGMENT_BYTES: u64 = 24 << 10;

/// SplitMix64 (Steele, Lea, Flood, OOPSLA 2014).
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % end as u64).unwrap()
    }
}

struct Deaf;

impl Observer for Deaf {
    fn applied(&self, _: Index, _: &Batch) {}
    fn replaced(&self, _: &dyn TableView) {}
}

fn config(has_peers: bool) -> Config {
    let text = "cluster_name = \"blue\"\napi_addr = \"http://127.0.0.1:8200\"\n\
                listener \"tcp\" {\n address = \"127.0.0.1:8200\"\n tls_disable = true\n}\n\
                storage \"raft\" {\n path = \"/n1\"\n node_id = \"n1\"\n}\n";
    let mut config = Config::parse(text, "n1.hcl", Path::new("/")).unwrap();
    config.storage.compaction = Compaction { interval: Duration::from_millis(50), entries: 50, entries_kept: 60, ..Compaction::default() };
    if has_peers {
        let file = || PathBuf::from("/dev/null");
        let address = config.api_addr.clone();
        let member = |id| (NodeId::parse(id).unwrap(), crate::config::Member { cluster_addr: address.clone(), api_addr: address.clone() });
        let members = ["n1", "n2", "n3"].map(member);
        config.cluster = Some(ClusterConfig {
            listen: "127.0.0.1:8201".parse().unwrap(),
            identity: ClusterIdentity::Brought {
                tls: PeerTlsFiles { ca: file(), cert: file(), key: file() },
                members: BTreeMap::from(members),
            },
            moved: BTreeMap::new(),
        });
    }
    config
}

/// What a node holds.
#[derive(Debug, PartialEq)]
struct Held {
    cells: Vec<(Bytes, Cell)>,
    vote: Option<Bytes>,
    last: Option<Position>,
    entries: BTreeMap<u64, Bytes>,
    journal: Vec<Vec<u8>>,
    peer: (String, Option<String>),
}

/// A node that was opened.
struct Node {
    raft: Raft,
    table: Arc<dyn Table>,
    log: Log,
    /// As the disk had them, before Raft went on.
    vote: Option<Bytes>,
    last: Option<Position>,
    entries: BTreeMap<u64, Bytes>,
    journal: Journal,
    peer: (String, Option<String>),
    is_rejoining: bool,
    _folder: Arc<storage::DataDir>,
}

impl Node {
    async fn open(config: &Config, disk: &MemoryDisk, make: bool) -> Result<Node, RunError> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let folder = Arc::new(open_folder(config, &disk, Path::new(FOLDER), FEATURE_LEVELS)?);
        let (pin, shown) = peers::test_identity(&folder, make)?;
        let journal = Journal::open(Arc::clone(&disk), &folder.journal(), folder.node(), folder.cluster(), Arc::new(SystemClock))?;
        let mut seen = None;
        let raft = start(config, &folder, |mut state| {
            if make {
                let options = LogOptions { segment_bytes: SEGMENT_BYTES, segment_growth_max: 1, ..LogOptions::default() };
                drop(state.log);
                state.log = Log::open(Arc::clone(&disk), &folder.log(), options).unwrap();
            }
            seen =
                Some((state.log.0.clone(), Arc::clone(&state.table), state.log.0.vote(), state.log.0.bounds().last, entries(&state.log.0)));
            Raft::start(parts(config, Arc::clone(&disk), state, make))
        })
        .await?;
        let (log, table, vote, last, entries) = seen.unwrap();
        let is_rejoining = is_rejoining(&*disk, Path::new(FOLDER)).unwrap();
        let peer = (pin.to_string(), shown);
        let node = Node { raft, table, log, vote, last, entries, journal, peer, is_rejoining, _folder: folder };
        if !node.is_rejoining {
            // As a node does that has peers or not: its membership names it alone.
            let members = peers::configured_members(&self::config(false)).unwrap();
            node.raft.begin(members).await?;
            drop(node.raft.read().await.unwrap());
        }
        Ok(node)
    }

    fn held(&self) -> Held {
        use std::ops::Bound::Unbounded;
        let view = self.table.view().unwrap();
        view.verify().unwrap();
        let journal = self.journal.after(0, 10_000).unwrap();
        Held {
            cells: view.scan(Unbounded, Unbounded, usize::MAX).unwrap(),
            vote: self.vote.clone(),
            last: self.last,
            entries: self.entries.clone(),
            journal: journal.iter().map(|line| line.sequence.to_string().into_bytes()).collect(),
            peer: self.peer.clone(),
        }
    }

    /// Stops it in order.
    async fn stop(self) {
        self.raft.shutdown().await;
    }
}

fn entries(log: &Log) -> BTreeMap<u64, Bytes> {
    let read = log.read(Index(0)..Index(u64::MAX), usize::MAX).unwrap();
    read.into_iter().map(|entry| (entry.position.index.0, entry.payload)).collect()
}

/// `unhurried`: with a node's own timers, as what it is asked must succeed on a busy machine too.
fn parts(config: &Config, disk: Arc<dyn Disk>, state: State, unhurried: bool) -> Parts {
    let hurried = Timing { heartbeat: Duration::from_millis(2), election: Duration::from_millis(6), lease: Duration::from_millis(12) };
    Parts {
        node_id: config.storage.node_id.clone(),
        timing: if unhurried { Timing::default() } else { hurried },
        compaction: config.storage.compaction,
        log: state.log,
        flushing: Flushing::Task { latency: Duration::from_micros(100) },
        table: state.table,
        disk: (disk, FOLDER.into()),
        locked_at: tokio::time::Instant::now(),
        snapshots: state.snapshots,
        transport: Arc::new(TestTransport),
        clock: Arc::new(SystemClock),
        observer: Arc::new(Deaf),
        keys: Arc::new(raft::NoKeys),
        feature_levels: FEATURE_LEVELS,
        read_consistency: ReadConsistency::Lease,
    }
}

type Files = BTreeMap<PathBuf, Vec<u8>>;

fn files(disk: &MemoryDisk) -> Files {
    disk.paths().into_iter().map(|path| (path.clone(), disk.content(&path).unwrap())).collect()
}

fn disk_of(files: &Files) -> MemoryDisk {
    let disk = MemoryDisk::new();
    files.iter().for_each(|(path, content)| disk.set_content(path, content.clone()));
    disk
}

/// A stopped node's files, and what it holds.
struct Base {
    name: &'static str,
    files: Files,
    held: Held,
    /// It has given its table up already.
    is_condemned: bool,
}

/// What a node leaves that was opened, written to, stopped, damaged, rebuilt and written to again; and its files at an earlier moment.
async fn build() -> (Vec<Base>, Files) {
    let (config, disk) = (config(false), MemoryDisk::new());
    let node = Node::open(&config, &disk, true).await.unwrap();
    write(&node, 0..120).await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    write(&node, 100..160).await;
    note(&node);
    let earlier = files(&disk);
    node.stop().await;
    disk.kill();
    quarantine::mark_corrupt(&disk, Path::new(FOLDER), quarantine::Scope::Table, "a try").unwrap();
    let node = Node::open(&config, &disk, true).await.unwrap();
    write(&node, 150..260).await;
    tokio::time::sleep(Duration::from_millis(400)).await;
    write(&node, 240..330).await;
    note(&node);
    // What was committed is in the log with the next write.
    tokio::time::sleep(Duration::from_millis(1500)).await;
    write(&node, 330..400).await;
    let killed = files(&disk);
    let held = |node: &Node| Held { vote: node.log.vote(), last: node.log.bounds().last, entries: entries(&node.log), ..node.held() };
    let at_kill = held(&node);
    node.stop().await;
    let (clean, at_stop) = {
        let files = files(&disk);
        let again = Node::open(&config, &disk_of(&files), false).await.unwrap();
        let held = again.held();
        again.stop().await;
        (files, held)
    };
    let mut condemned = clean.clone();
    condemned.insert(Path::new(FOLDER).join("condemned"), b"table\nthe table is corrupt\n".to_vec());
    let condemned_held = {
        let again = Node::open(&config, &disk_of(&condemned), false).await.unwrap();
        let held = again.held();
        again.stop().await;
        held
    };
    let bases = vec![
        Base { name: "stopped in order", files: clean, held: at_stop, is_condemned: false },
        Base { name: "killed", files: killed, held: at_kill, is_condemned: false },
        Base { name: "about to rebuild its table", files: condemned, held: condemned_held, is_condemned: true },
    ];
    (bases, earlier)
}

async fn write(node: &Node, numbers: std::ops::Range<u64>) {
    for number in numbers {
        let key = Bytes::from(format!("key {:03}", number % 200));
        let value = (number % 7 != 3).then(|| Bytes::from(vec![number as u8; 40 + (number * 37 % 900) as usize]));
        let batch = Batch { expectations: vec![], writes: vec![storage::Write { key, value }] };
        node.raft.propose(batch.encode().unwrap()).await.unwrap();
    }
}

fn note(node: &Node) {
    for number in 0..5 {
        let fields = vec![("number", Field::Number(number))];
        node.journal.append(NewEntry { act: "try", outcome: "done".into(), fields, is_refusal: false }).unwrap();
    }
}

#[test]
fn the_table_of_an_earlier_release_is_replaced_only_if_snapshot_and_log_hold_everything() {
    run(&Trace::default(), async {
        let (bases, _) = build().await;
        let (base, redb) = (&bases[0], Path::new(FOLDER).join("table.redb"));
        let is_in = |path: &Path, folder: &str| path.starts_with(Path::new(FOLDER).join(folder));
        let mut old = base.files.clone();
        old.insert(redb.clone(), b"never read".to_vec());

        let disk = disk_of(&old);
        let node = Node::open(&config(false), &disk, false).await.unwrap();
        assert!(node.held().cells == base.held.cells && disk.content(&redb).is_none());
        node.stop().await;

        let mut flipped = old.clone();
        let (_, snapshot) = flipped.iter_mut().find(|(path, _)| is_in(path, "snapshots")).unwrap();
        let middle = snapshot.len() / 2;
        snapshot[middle] ^= 1;
        old.retain(|path, _| !is_in(path, "snapshots"));
        for (damaged, has_peers) in [(&old, false), (&old, true), (&flipped, false), (&flipped, true)] {
            let disk = disk_of(damaged);
            let refused = Node::open(&config(has_peers), &disk, false).await.err().unwrap();
            assert!(matches!(refused, RunError::NoSnapshotToConvert { .. }), "{}", chain(&refused));
            for (path, content) in damaged.iter().filter(|(path, _)| is_in(path, "table") || **path == redb) {
                assert!(disk.content(path).as_ref() == Some(content), "{}", path.display());
            }
        }
    });
}

/// What became of a file.
#[derive(Debug)]
enum Damage {
    Flips(Vec<usize>),
    Sector {
        at: usize,
        zeros: bool,
    },
    Cut(usize),
    Longer {
        by: usize,
        zeros: bool,
    },
    /// Two blocks of so many bytes, where each was.
    Exchanged {
        one: usize,
        other: usize,
        bytes: usize,
    },
    Swapped(PathBuf),
    /// The same file of another node.
    Foreign,
    Older,
    Removed,
}

impl Damage {
    fn draw(dice: &mut Dice, path: &Path, base: &Files, earlier: &Files, foreign: &Files) -> (Damage, Option<Vec<u8>>) {
        loop {
            let mut content = base[path].clone();
            let length = content.len();
            // A bit is what rots most often.
            let damage = match dice.below(19) {
                0..=5 if length > 0 => Damage::Flips(vec![dice.below(length * 8)]),
                6 if length > 0 => Damage::Flips((0..2 + dice.below(7)).map(|_| dice.below(length * 8)).collect()),
                7 | 8 if length > 0 => Damage::Sector { at: dice.below(length.div_ceil(512)), zeros: dice.below(2) == 0 },
                9 | 10 if length > 0 => Damage::Cut(dice.below(length)),
                11 => Damage::Cut(0),
                12 => Damage::Longer { by: 1 + dice.below(2000), zeros: dice.below(2) == 0 },
                13 => Damage::Swapped(base.keys().nth(dice.below(base.len())).unwrap().clone()),
                14 if earlier.contains_key(path) => Damage::Older,
                15 => return (Damage::Removed, None),
                16 | 17 => {
                    let bytes = if dice.below(2) == 0 { 512 } else { 4096 };
                    let blocks = length / bytes;
                    if blocks < 2 {
                        continue;
                    }
                    Damage::Exchanged { one: dice.below(blocks) * bytes, other: dice.below(blocks) * bytes, bytes }
                }
                18 if foreign.contains_key(path) && !is_whole_by_itself(path) => Damage::Foreign,
                _ => continue,
            };
            match &damage {
                Damage::Flips(bits) => bits.iter().for_each(|bit| content[bit / 8] ^= 1 << (bit % 8)),
                Damage::Sector { at, zeros } => {
                    for byte in content.iter_mut().skip(at * 512).take(512) {
                        *byte = if *zeros { 0 } else { dice.next() as u8 };
                    }
                }
                Damage::Cut(to) => content.truncate(*to),
                Damage::Longer { by, zeros } => (0..*by).for_each(|_| content.push(if *zeros { 0 } else { dice.next() as u8 })),
                Damage::Exchanged { one, other, bytes } => {
                    content[*one..one + bytes].copy_from_slice(&base[path][*other..other + bytes]);
                    content[*other..other + bytes].copy_from_slice(&base[path][*one..one + bytes]);
                }
                Damage::Swapped(with) => content.clone_from(&base[with]),
                Damage::Foreign => content.clone_from(&foreign[path]),
                Damage::Older => content.clone_from(&earlier[path]),
                Damage::Removed => {}
            }
            if content != base[path] {
                return (damage, Some(content));
            }
        }
    }
}

/// Whether another cluster's file in this place is as valid as this node's own, so that only others notice the exchange: the peers know
/// this node's key and refuse another.
fn is_whole_by_itself(path: &Path) -> bool {
    path.starts_with(Path::new(FOLDER).join("peer"))
}

/// How a case ended.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Clone, Copy)]
enum End {
    /// Everything is there.
    Whole,
    /// So it is, and the trace names the file.
    Healed,
    /// Named, to be fed by the peers.
    Rebuilt,
    /// Named, and nothing was changed.
    Refused,
}

#[derive(Clone, Default)]
struct Trace(Arc<Mutex<Vec<u8>>>);

impl Trace {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.0.lock().unwrap()).into_owned()
    }
}

impl Write for Trace {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Runs what a node does on one thread.
fn run<T>(trace: &Trace, act: impl Future<Output = T>) -> T {
    let trace = trace.clone();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false).with_writer(move || trace.clone()).finish();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    tracing::subscriber::with_default(subscriber, || runtime.block_on(act))
}

async fn case(
    config: &Config,
    has_peers: bool,
    base: &Base,
    path: &Path,
    damage: &Damage,
    damaged: &Files,
    trace: &Trace,
) -> Result<End, String> {
    let disk = disk_of(damaged);
    let relative = path.strip_prefix(FOLDER).unwrap();
    let name = path.file_name().unwrap().to_str().unwrap();
    let is_log = relative.starts_with("log");
    // One file's damage may show in the next one of the log; and of a snapshot that is gone nobody knows the name.
    let is_gone_snapshot = relative.starts_with("snapshots") && matches!(damage, Damage::Removed);
    let place = path.parent().unwrap().to_str().unwrap();
    let is_named = |text: &str| text.contains(name) || (is_log && text.contains("/log/")) || (is_gone_snapshot && text.contains(place));
    let node = match Node::open(config, &disk, false).await {
        Ok(node) => node,
        Err(error) => {
            let said = chain(&error) + &trace.text();
            if has_peers {
                return Err(format!("refused, though there are peers: {said}"));
            }
            if !is_named(&said) {
                return Err(format!("refused without a name: {said}"));
            }
            // With its table given up already, the snapshot is all there is; and what cannot be read is not guessed.
            let is_last = base.is_condemned && (relative.starts_with("snapshots") || relative.ends_with("condemned"));
            if !is_log && !is_last {
                return Err(format!("refused, though the rest of the folder holds the same: {said}"));
            }
            let mut changed = changes(damaged, &files(&disk));
            changed.retain(|path| !path.ends_with("lock"));
            if base.is_condemned {
                // As was decided before. Nothing is gone.
                let moved = |path: &PathBuf| path.strip_prefix(FOLDER).is_ok_and(|path| path.starts_with("quarantine"));
                let aside: Vec<_> = changed.iter().filter(|path| moved(path)).map(|path| path.file_name().unwrap().to_owned()).collect();
                changed
                    .retain(|path| !moved(path) && !path.ends_with("condemned") && !aside.contains(&path.file_name().unwrap().to_owned()));
            }
            return if changed.is_empty() { Ok(End::Refused) } else { Err(format!("refused, and yet changed {changed:?}")) };
        }
    };
    let text = trace.text();
    if node.is_rejoining {
        let is_aside = files(&disk).keys().any(|path| path.to_string_lossy().contains("/quarantine/") && path.ends_with(relative));
        node.stop().await;
        return match (has_peers, is_named(&text), is_aside || matches!(damage, Damage::Removed)) {
            (true, true, true) => Ok(End::Rebuilt),
            (peers, named, aside) => Err(format!("begins anew; with peers: {peers}, named: {named}, aside: {aside}: {text}")),
        };
    }
    let found = node.held();
    let mut lost = Vec::new();
    if found.cells != base.held.cells {
        lost.push(format!("table: {} cells, not {}", found.cells.len(), base.held.cells.len()));
    }
    if found.vote != base.held.vote {
        lost.push(format!("vote: {:?}, not {:?}", found.vote, base.held.vote));
    }
    if found.last != base.held.last {
        lost.push(format!("log: ends with {:?}, not {:?}", found.last, base.held.last));
    }
    if let Some((index, _)) = found.entries.iter().find(|(index, entry)| base.held.entries.get(index).is_some_and(|held| held != *entry)) {
        lost.push(format!("log: entry {index} is another"));
    }
    if found.peer != base.held.peer {
        lost.push(format!("peers: {:?}, not {:?}", found.peer, base.held.peer));
    }
    let is_newest_journal =
        base.files.keys().rfind(|path| path.extension().is_some_and(|extension| extension == "jsonl")) == Some(&path.to_owned());
    let is_told = is_named(&text) || (is_newest_journal && is_cut(damage));
    if !found.journal.starts_with(&base.held.journal) && !is_told {
        let faults = journal_faults(&files(&disk));
        if faults.is_empty() {
            lost.push(format!("journal: {} entries, not {}", found.journal.len(), base.held.journal.len()));
        }
    }
    // What a start does not read, a scrub does: it is named, and made anew.
    let scrub = node.raft.scrub(None).await.ok_or("the scrub was stopped")?;
    let again = node.raft.scrub(None).await.ok_or("the scrub was stopped")?;
    node.stop().await;
    if !lost.is_empty() {
        return Err(format!("{lost:?}; the trace: {text}"));
    }
    if let Some(fault) = scrub.faults.iter().find(|fault| !fault.mended || !fault.what.contains(name)) {
        return Err(format!("not mended, or another file's: {fault:?}"));
    }
    if !again.faults.is_empty() {
        return Err(format!("mended, and yet there: {:?}", again.faults));
    }
    Ok(if is_named(&text) || !scrub.faults.is_empty() { End::Healed } else { End::Whole })
}

/// Whether a file ends earlier than it did, as if what is missing had never been written.
fn is_cut(damage: &Damage) -> bool {
    matches!(damage, Damage::Cut(_) | Damage::Older | Damage::Removed)
}

fn changes(before: &Files, after: &Files) -> Vec<PathBuf> {
    let paths = before.keys().chain(after.keys()).collect::<std::collections::BTreeSet<_>>();
    paths.into_iter().filter(|path| before.get(*path) != after.get(*path)).cloned().collect()
}

fn journal_faults(files: &Files) -> Vec<String> {
    let mut verifier = Verifier::new();
    let is_journal = |path: &Path| path.file_name().and_then(|name| file_number(name.to_str()?)).is_some();
    let reports = files.iter().filter(|(path, _)| is_journal(path)).map(|(_, content)| verifier.file(content));
    reports.flat_map(|report| report.faults).map(|fault| fault.to_string()).collect()
}

#[test]
fn rot_in_any_file_is_healed_or_named_and_never_believed() {
    let told = std::env::var("CONCLAVE_ROT").unwrap_or_default();
    let mut told = told.split(':').map(|part| part.parse::<u64>().ok());
    let (cases, seed) = (told.next().flatten().unwrap_or(CASES_DEFAULT), told.next().flatten().unwrap_or(SEED_DEFAULT));
    let segments = |base: &Base| base.files.keys().filter(|path| path.extension().is_some_and(|extension| extension == "log")).count();
    // A log that was compacted a moment ago has one.
    let mut built = (0..10).map(|_| run(&Trace::default(), build()));
    let (bases, earlier) = built.find(|(bases, _)| bases.iter().all(|base| segments(base) > 1)).expect("a log of several segments");
    let (others, _) = run(&Trace::default(), build());
    let mut failures: Vec<String> = Vec::new();
    let mut ends: BTreeMap<(String, End), u64> = BTreeMap::new();
    let configs = [config(false), config(true)];
    let panics = Arc::new(Mutex::new(Vec::new()));
    let noted = Arc::clone(&panics);
    std::panic::set_hook(Box::new(move |info| noted.lock().unwrap().push(info.to_string())));
    for number in 0..cases {
        let mut dice = Dice(seed.wrapping_add(number.wrapping_mul(0x1_0000_0001)));
        let base = &bases[dice.below(bases.len())];
        let path = base.files.keys().nth(dice.below(base.files.len())).unwrap();
        let (damage, content) = Damage::draw(&mut dice, path, &base.files, &earlier, &others[0].files);
        let mut damaged = base.files.clone();
        match content {
            Some(content) => _ = damaged.insert(path.clone(), content),
            None => _ = damaged.remove(path),
        }
        let has_peers = dice.below(2) == 0;
        let trace = Trace::default();
        let what = format!("case {number}, {}, {}, peers {has_peers}: {damage:?}", base.name, path.display());
        let act = case(&configs[usize::from(has_peers)], has_peers, base, path, &damage, &damaged, &trace);
        let end = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(&trace, act)));
        let panics = std::mem::take(&mut *panics.lock().unwrap());
        match end {
            Ok(Ok(end)) if panics.is_empty() => {
                let folder = path.strip_prefix(FOLDER).unwrap().to_string_lossy().trim_start_matches("quarantine/").to_owned();
                *ends.entry((folder, end)).or_default() += 1;
            }
            Ok(Ok(_)) | Err(_) => failures.push(format!("{what}: {panics:?}")),
            Ok(Err(error)) => failures.push(format!("{what}: {error}")),
        }
    }
    drop(std::panic::take_hook());
    for ((file, end), count) in &ends {
        println!("{file}: {end:?} {count}");
    }
    assert!(failures.is_empty(), "{} of {cases} cases of seed {seed}:\n{}", failures.len(), failures.join("\n"));
    let total = |wanted: End| ends.iter().filter(|((_, end), _)| *end == wanted).map(|(_, count)| count).sum::<u64>();
    assert!([End::Whole, End::Healed, End::Rebuilt, End::Refused].into_iter().all(|end| total(end) > 0), "each way was seen: {ends:?}");
}
