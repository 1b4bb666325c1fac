//! What only the LSM table promises: what a crash leaves, what damage does, what merges keep, and who waits for whom.
//!
//! `CONCLAVE_CRASH_SEEDS=N` tries N outcomes of each power loss, not 4.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};

use bytes::Bytes;
use types::Revision;

use super::compaction::WAITING_RUNS_MAX;
use super::manifest::{Manifest, manifest_path};
use super::*;
use crate::batch::{Batch, Write};
use crate::disk::observed::{DiskCall, ObservedDisk};
use crate::disk::{Dice, Fault, FaultPoint, FsDisk, MemoryDisk, OpenMode};
use crate::snapshot::SnapshotStore;
use crate::table::conformance::{all, at, batch, cells, history};
use crate::table::{Cell, Change, CompactMode, MemoryTable};

const BUSY: CompactOptions = CompactOptions { mode: CompactMode::Busy, space_bytes: u64::MAX };
const IDLE: CompactOptions = CompactOptions { mode: CompactMode::Idle, space_bytes: u64::MAX };

fn folder() -> &'static Path {
    Path::new("/n1/table")
}

fn open(disk: &MemoryDisk) -> Result<LsmTable, OpenError> {
    LsmTable::open(Arc::new(disk.clone()), folder())
}

fn content(table: &dyn Table) -> BTreeMap<Bytes, Cell> {
    cells(&*table.view().unwrap())
}

fn run_count(table: &LsmTable) -> usize {
    table.files().flushed.runs.len()
}

/// The next entry of a table, with these writes.
fn next_entry(table: &dyn Table, writes: Vec<Write>) -> [Committed; 1] {
    let position = table.applied().position.map_or(at(1, 0), |last| at(last.term.0, last.index.0 + 1));
    [Committed { position, change: Change::Batch(Batch { expectations: Vec::new(), writes }) }]
}

/// A key as the barrier makes them: a long prefix that a whole folder shares, and a few random bytes.
fn long_key(number: u64) -> Bytes {
    let hash = crypto::digest::sha256(&number.to_le_bytes());
    [&[number as u8 % 3; 100][..], &hash[..1 + number as usize % 20]].concat().into()
}

/// Puts and deletes among `keys` keys. Some values are larger than a block.
fn random_writes(dice: &mut Dice, keys: u64, count: usize) -> Vec<Write> {
    let write = |_| {
        let bytes_max = if dice.below(30) == 0 { 9_000 } else { 400 };
        let value = (dice.below(4) > 0).then(|| Bytes::from(vec![dice.next() as u8; dice.below(bytes_max) as usize]));
        Write { key: long_key(dice.below(keys)), value }
    };
    (0..count).map(write).collect()
}

/// A table with `runs` runs, and with changes that are only in memory.
fn table_in_use(disk: &MemoryDisk, runs: usize) -> LsmTable {
    let (table, mut dice) = (open(disk).unwrap(), Dice::new(5));
    for _ in 0..runs {
        table.apply(&next_entry(&table, random_writes(&mut dice, 60, 16))).unwrap();
        table.flush().unwrap();
    }
    table.apply(&next_entry(&table, random_writes(&mut dice, 60, 3))).unwrap();
    table
}

#[test]
fn conforms_in_memory() {
    all(&|| Arc::new(open(&MemoryDisk::new()).unwrap()));
}

#[test]
fn conforms_on_a_real_disk() {
    let (root, number) = (tempfile::tempdir().unwrap(), AtomicU32::new(0));
    all(&|| Arc::new(LsmTable::open(Arc::new(FsDisk), &root.path().join(number.fetch_add(1, Ordering::Relaxed).to_string())).unwrap()));
}

#[test]
fn lookups_and_scans_equal_the_model_across_flushes_merges_and_restarts() {
    for seed in 0..3 {
        let (disk, model, mut dice) = (MemoryDisk::new(), MemoryTable::new(), Dice::new(seed));
        let (mut table, mut views, mut merges) = (open(&disk).unwrap(), Vec::new(), 0);
        for step in 0..120 {
            let entry = next_entry(&model, random_writes(&mut dice, 1_500, 100));
            assert_eq!(table.apply(&entry).unwrap(), model.apply(&entry).unwrap());
            match dice.below(12) {
                0..7 => _ = table.flush().unwrap(),
                7..9 => merges += usize::from(table.compact(IDLE).unwrap()),
                9 => {
                    table.close().unwrap();
                    table = open(&disk).unwrap();
                }
                _ => {}
            }
            if step % 20 == 19 {
                views.push((table.view().unwrap(), model.view().unwrap()));
            }
        }
        assert!(merges > 3, "{merges}");
        for (view, want) in views {
            assert_eq!(cells(&*view), cells(&*want));
            for number in 0..1_600 {
                assert_eq!(view.get(&long_key(number)).unwrap(), want.get(&long_key(number)).unwrap());
            }
            for _ in 0..100 {
                let keys = [long_key(dice.below(1_600)), long_key(dice.below(1_600))];
                let [start, end] = keys.each_ref().map(|key| match dice.below(4) {
                    0 => Bound::Unbounded,
                    1 => Bound::Included(&key[..dice.below(key.len() as u64) as usize]),
                    2 => Bound::Included(&key[..]),
                    _ => Bound::Excluded(&key[..]),
                });
                assert_eq!(view.scan(start, end, 40).unwrap(), want.scan(start, end, 40).unwrap());
            }
        }
    }
}

#[test]
fn the_longest_key_and_value_are_stored() {
    let disk = MemoryDisk::new();
    let table = open(&disk).unwrap();
    let long = Write { key: vec![7; crate::batch::KEY_BYTES_MAX].into(), value: Some(vec![1; crate::batch::VALUE_BYTES_MAX].into()) };
    let short = |byte| Write { key: vec![byte].into(), value: Some(Bytes::new()) };
    table.apply(&next_entry(&table, vec![short(7), long.clone(), short(8)])).unwrap();
    table.close().unwrap();
    let view = open(&disk).unwrap().view().unwrap();
    assert!(view.get(&long.key).unwrap().map(|cell| cell.value) == long.value);
    assert_eq!(view.verify().unwrap().keys, 3);
}

/// Power is lost at each operation of a table's making, of flushes, merges and a replacement. What was not synced is kept, lost or torn, sector by
/// sector. The table is then as a flush left it, and no older than the last one that returned.
#[test]
fn a_power_loss_at_any_operation_leaves_a_flushed_state() {
    let snapshots = SnapshotStore::open(Arc::new(MemoryDisk::new()), Path::new("/s")).unwrap();
    let other = MemoryTable::new();
    history(77, 30).iter().for_each(|call| _ = other.apply(call).unwrap());
    snapshots.create(&*other.view().unwrap()).unwrap();
    // `states`: the last state that is known to be durable, and all later ones.
    let script = |disk: &MemoryDisk, states: &mut Vec<Applied>| -> Option<usize> {
        let (table, mut dice, mut merges) = (open(disk).ok()?, Dice::new(3), 0);
        for step in 0..16 {
            if step == 8 {
                states.push(other.applied());
                table.replace(&mut snapshots.reader().unwrap().unwrap()).ok()?;
                *states = vec![table.applied()];
            }
            table.apply(&next_entry(&table, random_writes(&mut dice, 40, 8))).ok()?;
            states.push(table.applied());
            table.flush().ok()?;
            *states = vec![table.applied()];
            merges += usize::from(table.compact(BUSY).ok()?);
        }
        table.close().ok().map(|()| merges)
    };
    let whole = MemoryDisk::new();
    assert_eq!(script(&whole, &mut Vec::new()), Some(2), "two merges are part of it");
    let seeds = std::env::var("CONCLAVE_CRASH_SEEDS").map_or(4, |seeds| seeds.parse().unwrap());
    for operation in 0..whole.operations() {
        let (failed, mut states) = (MemoryDisk::new(), vec![Applied::default()]);
        failed.fail(Fault { point: FaultPoint::Change, after: operation, error: io::ErrorKind::Other, forever: true });
        script(&failed, &mut states);
        for seed in 0..seeds {
            let disk = failed.fork();
            disk.crash(seed * 1000 + operation);
            let table = open(&disk).unwrap_or_else(|error| panic!("{operation} {seed}: {error}"));
            assert!(states.contains(&table.applied()), "{operation} {seed}: {} is not among {states:?}", table.applied());
            table.view().unwrap().verify().unwrap();
            assert_eq!(disk.list(folder()).unwrap().len(), 1 + run_count(&table), "{operation} {seed}: nothing else is left");
        }
    }
    println!("{} crash states", whole.operations() * seeds);
}

/// A process that is killed leaves changes that are visible and not durable. The next one must not rely on them.
#[test]
fn a_power_loss_after_a_kill_and_a_start_loses_nothing_that_the_start_found() {
    let whole = MemoryDisk::new();
    let table = table_in_use(&whole, 6);
    let before = whole.operations();
    assert!(table.flush().is_ok() && table.compact(BUSY).unwrap());
    for operation in 0..whole.operations() - before {
        let disk = MemoryDisk::new();
        let table = table_in_use(&disk, 6);
        disk.fail(Fault { point: FaultPoint::Change, after: operation, error: io::ErrorKind::Other, forever: true });
        let _either = table.flush().is_ok() && table.compact(BUSY).is_ok();
        disk.kill();
        drop(table);
        let found = open(&disk).unwrap().applied();
        for seed in 0..8 {
            let disk = disk.fork();
            disk.crash(seed);
            assert_eq!(open(&disk).unwrap_or_else(|error| panic!("{operation} {seed}: {error}")).applied(), found);
        }
    }
}

/// A table of six runs. `action` runs inside its next flush or merge, on the same thread: if it waited for that, it would wait for ever.
fn interrupted(disk: &MemoryDisk, action: impl FnOnce(&LsmTable) + Send + 'static) -> Arc<LsmTable> {
    drop(table_in_use(disk, 6));
    let (disk, slot) = ObservedDisk::interrupting(disk, DiskCall::Create);
    let table = Arc::new(LsmTable::open(disk, folder()).unwrap());
    let same = Arc::clone(&table);
    *slot.lock().unwrap() = Some(Box::new(move || action(&same)));
    table
}

#[test]
fn applies_and_reads_do_not_wait_for_a_flush() {
    let disk = MemoryDisk::new();
    let table = interrupted(&disk, |table| {
        table.apply(&[batch(101, &[("a", 101)], &[("a", Some("2")), ("b", None)])]).unwrap();
        assert_eq!(content(table)[&b"a"[..]].value, "2");
    });
    table.apply(&[batch(100, &[], &[("a", Some("1")), ("b", Some("1"))])]).unwrap();
    let flushed = content(&*table);
    assert_eq!(table.flush().unwrap(), Some(at(1, 100)));
    assert_eq!((table.applied().position, table.durable()), (Some(at(1, 101)), Some(at(1, 100))));
    assert!(!content(&*table).contains_key(&b"b"[..]));
    disk.crash(0);
    assert_eq!(content(&open(&disk).unwrap()), flushed);
}

#[test]
fn flushes_during_a_merge_are_kept_and_their_runs_are_bounded() {
    let disk = MemoryDisk::new();
    let table = interrupted(&disk, |table| {
        let mut dice = Dice::new(9);
        for _ in 0..3 * WAITING_RUNS_MAX {
            table.apply(&next_entry(table, random_writes(&mut dice, 60, 4))).unwrap();
            table.flush().unwrap();
            assert!(run_count(table) < 6 + WAITING_RUNS_MAX);
        }
    });
    assert!(table.compact(BUSY).unwrap());
    assert_eq!(table.durable(), Some(at(1, 5 + 3 * WAITING_RUNS_MAX as u64)));
    let want = content(&*table);
    disk.crash(0);
    assert_eq!(content(&open(&disk).unwrap()), want);
}

#[test]
fn a_merge_of_a_table_that_was_replaced_meanwhile_is_dropped() {
    let disk = MemoryDisk::new();
    let table = interrupted(&disk, |table| {
        let snapshots = SnapshotStore::open(Arc::new(MemoryDisk::new()), Path::new("/s")).unwrap();
        let other = MemoryTable::new();
        other.apply(&[batch(500, &[], &[("only", Some("this"))])]).unwrap();
        snapshots.create(&*other.view().unwrap()).unwrap();
        table.replace(&mut snapshots.reader().unwrap().unwrap()).unwrap();
    });
    assert!(!table.compact(BUSY).unwrap());
    assert_eq!(content(&*table).into_keys().collect::<Vec<_>>(), ["only"]);
    assert_eq!(disk.list(folder()).unwrap().len(), 2, "the manifest and one run");
}

#[test]
fn flushes_and_merges_on_other_threads_write_whole_applies_only() {
    let disk = MemoryDisk::new();
    let (table, stop) = (open(&disk).unwrap(), AtomicBool::new(false));
    // Bounded, so that a failed check below is not waited on for ever.
    let turns = || (0..100_000).take_while(|_| !stop.load(Ordering::Relaxed));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let keys: Vec<String> = (0..200).map(|key| key.to_string()).collect();
            for index in turns() {
                let value = index.to_string();
                table.apply(&[batch(index, &[], &keys.iter().map(|key| (&key[..], Some(&value[..]))).collect::<Vec<_>>())]).unwrap();
            }
        });
        scope.spawn(|| turns().for_each(|_| _ = table.compact(IDLE).unwrap()));
        for _ in 0..40 {
            table.flush().unwrap();
            let lost = disk.fork();
            lost.crash(0);
            let values: BTreeSet<_> = content(&open(&lost).unwrap()).into_values().map(|cell| cell.value).collect();
            assert!(values.len() <= 1, "all keys have the value of one apply");
        }
        stop.store(true, Ordering::Relaxed);
    });
}

#[test]
fn changes_in_memory_are_bounded() {
    let table = open(&MemoryDisk::new()).unwrap();
    let write = Write { key: Bytes::from_static(b"k"), value: Some(vec![1; 8 << 20].into()) };
    (0..12).for_each(|_| _ = table.apply(&next_entry(&table, vec![write.clone()])).unwrap());
    assert!(!table.is_full());
    assert!(table.durable().is_some(), "an apply that found it full flushed");
}

#[test]
fn merges_free_the_space_of_overwritten_and_deleted_cells() {
    let disk = MemoryDisk::new();
    let table = open(&disk).unwrap();
    let write_all = |value: Option<Bytes>| {
        table.apply(&next_entry(&table, (0..2_000).map(|number| Write { key: long_key(number * 20 + 19), value: value.clone() }).collect()))
    };
    for round in 0..3 {
        write_all(Some(vec![round; 600].into())).unwrap();
        table.flush().unwrap();
    }
    let (before, want) = (table.view().unwrap(), content(&table));
    assert!(!table.compact(CompactOptions { space_bytes: 1 << 20, ..IDLE }).unwrap(), "it would not fit");
    assert!(table.compact(IDLE).unwrap() && !table.compact(IDLE).unwrap());
    assert!(table.disk_bytes() < table.applied().bytes, "{} bytes for {}", table.disk_bytes(), table.applied());
    assert_eq!(content(&table), want);
    write_all(None).unwrap();
    table.flush().unwrap();
    assert!(table.compact(BUSY).unwrap());
    assert_eq!((table.disk_bytes(), disk.list(folder()).unwrap()), (0, vec!["manifest".to_owned()]));
    assert_eq!(cells(&*before), want, "a view outlives its files");
}

#[test]
fn a_failed_flush_makes_nothing_durable_and_a_failed_merge_changes_nothing() {
    for point in [FaultPoint::Write, FaultPoint::Sync] {
        let disk = MemoryDisk::new();
        let table = table_in_use(&disk, 6);
        let (durable, want, files) = (table.durable(), content(&table), disk.list(folder()).unwrap());
        disk.fail(Fault { point, after: 0, error: io::ErrorKind::StorageFull, forever: true });
        assert!(matches!(table.compact(BUSY), Err(CompactError::Write(_))), "{point:?}");
        assert_eq!((content(&table), disk.list(folder()).unwrap()), (want, files));
        assert!(table.flush().is_err() && table.view().is_err(), "{point:?}");
        assert_eq!(table.durable(), durable);
        disk.kill();
        assert_eq!(open(&disk).unwrap().applied().position, durable);
    }
}

/// Calls `check` with each seventh byte of each file changed, and returns how often.
fn with_each_flipped_bit(disk: &MemoryDisk, mut check: impl FnMut(&Path)) -> usize {
    let mut flips = 0;
    for path in disk.paths() {
        let (content, file) = (disk.content(&path).unwrap(), disk.open(&path, OpenMode::Write).unwrap());
        for byte in (0..content.len()).step_by(7) {
            file.write_at(&[content[byte] ^ (1 << (byte % 8))], byte as u64).unwrap();
            check(&path);
            file.write_at(&content[byte..=byte], byte as u64).unwrap();
            flips += 1;
        }
    }
    flips
}

#[test]
fn every_flipped_bit_is_named_by_an_open_and_by_a_scrub_and_never_returned() {
    let disk = MemoryDisk::new();
    let table = table_in_use(&disk, 3);
    let want = content(&table);
    let flips = with_each_flipped_bit(&disk, |path| {
        assert!(matches!(open(&disk), Err(OpenError::Corrupt { file, .. }) if file == path), "{path:?}");
        let scrubbed = table.scrub(&Arc::new(IoThrottle::unbounded()));
        assert!(matches!(scrubbed, Err(ScrubError::File(OpenError::Corrupt { file, .. })) if file == path), "{path:?}");
        let view = View { cache: Arc::default(), ..View::clone(&table.current().unwrap()) };
        for (key, cell) in &want {
            assert!(view.get(key).map_or_else(|error| error.is_damage(), |found| found.as_ref() == Some(cell)), "{path:?}");
        }
    });
    assert!(flips > 1_000, "{flips}");
    table.scrub(&Arc::new(IoThrottle::unbounded())).unwrap();
}

#[test]
fn a_merge_does_not_copy_damage() {
    let disk = MemoryDisk::new();
    let table = table_in_use(&disk, 6);
    let path = table.files().flushed.runs[3].path.clone();
    disk.open(&path, OpenMode::Write).unwrap().write_at(b"rot", 30).unwrap();
    assert!(!table.has_found_damage());
    assert!(matches!(table.compact(BUSY), Err(CompactError::Read(error)) if error.is_damage()));
    assert!(table.has_found_damage());
    assert_eq!(disk.list(folder()).unwrap().len(), 7);
}

#[test]
fn a_file_that_is_missing_or_in_the_wrong_place_is_named_and_nothing_is_removed() {
    let sound = MemoryDisk::new();
    drop(table_in_use(&sound, 3));
    for (path, other) in sound.paths().iter().flat_map(|path| sound.paths().into_iter().map(move |other| (path, other))) {
        let disk = sound.fork();
        match *path == other {
            true => disk.remove(path).unwrap(),
            false => disk.set_content(path, sound.content(&other).unwrap()),
        }
        let files = disk.paths();
        assert!(matches!(open(&disk), Err(OpenError::Corrupt { file, .. }) if file == *path), "{path:?} {other:?}");
        assert_eq!(disk.paths(), files);
        LsmTable::remove(&disk, folder()).unwrap();
        assert_eq!(open(&disk).unwrap().applied(), Applied::default());
    }
}

#[test]
fn a_scrub_finds_cells_that_are_whole_and_yet_not_those_that_were_counted() {
    let disk = MemoryDisk::new();
    drop(table_in_use(&disk, 3));
    // As a defect of this program or of its memory would leave it: every checksum is right.
    let mut manifest = Manifest::read(&disk, folder()).unwrap();
    manifest.applied.count(b"a stranger", Revision(1), b"");
    manifest.write(&disk, folder()).unwrap();
    let scrubbed = open(&disk).unwrap().scrub(&Arc::new(IoThrottle::unbounded()));
    assert!(matches!(scrubbed, Err(ScrubError::Read(ReadError::Diverged { kept, found })) if kept.keys == found.keys + 1));
}

#[test]
fn a_scrub_tells_a_removed_file_from_a_damaged_one() {
    let sound = MemoryDisk::new();
    drop(table_in_use(&sound, 3));
    for path in sound.paths() {
        let disk = sound.fork();
        let table = open(&disk).unwrap();
        disk.remove(&path).unwrap();
        assert!(matches!(table.scrub(&Arc::new(IoThrottle::unbounded())), Err(ScrubError::Missing(file)) if file == path), "{path:?}");
    }
}

#[test]
fn a_scrub_ends_when_it_is_told_to() {
    let table = table_in_use(&MemoryDisk::new(), 3);
    for stop_after in [0, 3, 30] {
        let asked = AtomicUsize::new(0);
        let throttle = IoThrottle::new(None, move || asked.fetch_add(1, Ordering::Relaxed) >= stop_after);
        assert!(matches!(table.scrub(&Arc::new(throttle)), Err(ScrubError::Stopped(_))), "{stop_after}");
    }
}

#[test]
fn golden_bytes_of_version_2() {
    let disk = MemoryDisk::new();
    let table = open(&disk).unwrap();
    let large = "v".repeat(2_100);
    let membership = Committed { position: at(1, 1), change: Change::Membership(Bytes::from_static(b"members")) };
    let writes = [("key/a", Some("1")), ("key/b", Some("")), ("key/c", Some("gone")), ("key/d", Some(&*large))];
    table.apply(&[batch(0, &[], &writes), membership, batch(2, &[], &[("key/c", None)])]).unwrap();
    let want = (table.applied(), content(&table));
    table.close().unwrap();
    let golden = MemoryDisk::new();
    for (name, path) in
        [("golden/storage/table-manifest-v2.bin", manifest_path(folder())), ("golden/storage/table-run-v2.bin", run::run_path(folder(), 1))]
    {
        golden.set_content(&path, crate::golden::check(name, &disk.content(&path).unwrap()));
    }
    let table = open(&golden).unwrap();
    assert_eq!((table.applied(), content(&table)), want);
    assert_eq!(table.view().unwrap().get(b"key/d").unwrap().unwrap().value, large);
}

#[test]
fn a_newer_version_is_refused() {
    let disk = MemoryDisk::new();
    drop(open(&disk).unwrap());
    let mut bytes = disk.content(&manifest_path(folder())).unwrap();
    bytes.truncate(bytes.len() - 4);
    bytes[8] += 1;
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    disk.set_content(&manifest_path(folder()), bytes);
    assert!(matches!(open(&disk), Err(OpenError::Version { version: 3, .. })));
}

/// Writes this many MiB, always to the same keys.
fn write_mib(table: &dyn Table, mib: u8) {
    let writes = (0..mib * 8).map(|number| Write { key: vec![number].into(), value: Some(vec![number; 128 << 10].into()) });
    table.apply(&next_entry(table, writes.collect())).unwrap();
}

#[test]
fn a_scrub_reads_all_from_the_disk_but_keeps_the_rest_of_a_run_cached() {
    let (disk, calls) = ObservedDisk::recording();
    let table = LsmTable::open(disk, folder()).unwrap();
    write_mib(&table, 9);
    table.flush().unwrap();
    calls.lock().unwrap().clear();
    table.scrub(&Arc::new(IoThrottle::unbounded())).unwrap();
    let (mut dropped, mut read) = (0, 0);
    // The manifest is read first.
    for call in calls.lock().unwrap().iter().skip_while(|call| matches!(call, DiskCall::Read(_))) {
        match call {
            DiskCall::ForgetCached(range) => assert_eq!(range.start, std::mem::replace(&mut dropped, range.end)),
            DiskCall::Read(range) => read = read.max(range.end),
            other => panic!("{other:?}"),
        }
        assert!(read <= dropped && dropped < read + 2 * run::UNCACHED_STEP_BYTES, "{read} read, {dropped} dropped");
    }
    assert_eq!(read, table.disk_bytes());
}

#[test]
fn a_flush_stops_resting_when_a_replacement_waits_for_it() {
    let (disk, slot) = ObservedDisk::interrupting(&MemoryDisk::new(), DiskCall::Rest);
    let table = Arc::new(LsmTable::open(disk, folder()).unwrap());
    let (source, store) = (MemoryTable::new(), SnapshotStore::open(Arc::new(MemoryDisk::new()), Path::new("/snapshots")).unwrap());
    write_mib(&source, 12);
    store.create(&*source.view().unwrap()).unwrap();
    let mut snapshot = store.reader().unwrap().unwrap();
    table.replace(&mut snapshot).unwrap();
    // Too little for write pressure, and enough for two rests.
    write_mib(&*table, 2);
    let (resting, rests) = std::sync::mpsc::channel();
    let (same_table, same_slot) = (Arc::clone(&table), Arc::clone(&slot));
    *slot.lock().unwrap() = Some(Box::new(move || {
        resting.send(()).unwrap();
        let began = std::time::Instant::now();
        while same_table.urgent_waiters.load(Ordering::Relaxed) == 0 && began.elapsed().as_secs() < 60 {
            std::thread::yield_now();
        }
        *same_slot.lock().unwrap() = Some(Box::new(|| panic!("it rests again")));
    }));
    std::thread::scope(|scope| {
        scope.spawn(|| table.flush().unwrap());
        rests.recv_timeout(std::time::Duration::from_secs(60)).unwrap();
        table.replace(&mut snapshot).unwrap();
    });
    assert_eq!(table.applied(), source.applied());
}

#[test]
fn a_merge_stops_before_it_fills_the_disk() {
    let disk = MemoryDisk::new();
    let table = open(&disk).unwrap();
    for _ in 0..2 {
        write_mib(&table, 4);
        let (estimate, before) = (table.unflushed_bytes(), table.disk_bytes());
        table.flush().unwrap();
        assert!(table.disk_bytes() - before <= estimate);
    }
    let (files, want) = (disk.paths(), content(&table));
    // The options still promise the space that something else has taken.
    disk.set_capacity(Some(table.disk_bytes() + crate::disk::GUARDED_BYTES + (1 << 20)));
    assert!(matches!(table.compact(IDLE), Err(CompactError::Write(_))));
    assert!(disk.paths() == files && content(&table) == want);
    disk.set_capacity(None);
    assert!(table.compact(IDLE).unwrap());
}

#[test]
fn a_run_that_is_cut_short_while_open_is_reported_as_damage() {
    let disk = MemoryDisk::new();
    let table = table_in_use(&disk, 6);
    let path = table.files().flushed.runs[3].path.clone();
    disk.open(&path, OpenMode::Write).unwrap().set_len(30).unwrap();
    assert!(table.compact(BUSY).is_err() && table.has_found_damage());
}
