//! Snapshots as they are written, kept, received and damaged.

use super::*;
use crate::disk::{Fault, FaultPoint, MemoryDisk};
use crate::table::conformance::{at, batch, history};
use crate::table::{Change, Committed, MemoryTable, Table};

fn dir() -> &'static Path {
    Path::new("/n1/snapshots")
}

fn open(disk: &MemoryDisk) -> SnapshotStore {
    SnapshotStore::open(Arc::new(disk.clone()), dir()).unwrap()
}

fn table(seed: u64, calls: u64) -> MemoryTable {
    let table = MemoryTable::new();
    history(seed, calls).iter().for_each(|call| _ = table.apply(call).unwrap());
    table
}

fn small_table() -> MemoryTable {
    let table = MemoryTable::new();
    let membership = Committed { position: at(1, 0), change: Change::Membership(Bytes::from_static(b"members")) };
    let cells = batch(1, &[], &[("a", Some("1")), ("b", Some("")), ("b/c", Some("three"))]);
    table.apply(&[membership, cells]).unwrap();
    table
}

#[test]
fn golden_bytes_of_version_1() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    store.create(&*small_table().view().unwrap()).unwrap();
    let path = store.current_path().unwrap();
    let golden = crate::golden::check("golden/storage/snapshot-v1.bin", &disk.content(&path).unwrap());
    disk.set_content(&path, golden);
    let reader = store.reader().unwrap().unwrap();
    assert_eq!(*reader.applied(), small_table().applied());
    let records: Vec<_> = reader.records().unwrap().map(|record| record.unwrap().key).collect();
    assert_eq!(records, ["a", "b", "b/c"]);
}

#[test]
fn equal_tables_give_equal_files_which_are_kept_over_a_crash() {
    let (disk, other) = (MemoryDisk::new(), MemoryDisk::new());
    let info = open(&disk).create(&*table(3, 50).view().unwrap()).unwrap();
    open(&other).create(&*table(3, 50).view().unwrap()).unwrap();
    disk.crash(0);
    let store = open(&disk);
    assert_eq!(store.current().unwrap(), info);
    assert_eq!(info.applied, table(3, 50).applied());
    let path = store.current_path().unwrap();
    let content = disk.content(&path).unwrap();
    assert_eq!(content, other.content(&path).unwrap());
    assert_eq!(content.len() as u64, info.file_bytes);
}

#[test]
fn an_empty_table_has_a_snapshot_too() {
    let store = open(&MemoryDisk::new());
    assert!(store.current().is_none() && store.reader().unwrap().is_none() && store.source().is_none());
    store.create(&*MemoryTable::new().view().unwrap()).unwrap();
    let reader = store.reader().unwrap().unwrap();
    assert_eq!(*reader.applied(), Applied::default());
    assert_eq!(reader.records().unwrap().count(), 0);
}

#[test]
fn every_flipped_bit_and_every_cut_is_an_error_that_names_the_place() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    store.create(&*small_table().view().unwrap()).unwrap();
    let path = store.current_path().unwrap();
    let content = disk.content(&path).unwrap();
    let check = |content: Vec<u8>, at: usize, what: &str| {
        disk.set_content(&path, content);
        match store.reader().err().unwrap_or_else(|| panic!("{what} {at} was not noticed")) {
            SnapshotError::Corrupt { file, offset, .. } => {
                assert_eq!(file, path);
                assert!(offset <= at as u64, "{what} {at}: {offset}");
            }
            error => panic!("{what} {at}: {error}"),
        }
    };
    for bit in 0..content.len() * 8 {
        let mut flipped = content.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        check(flipped, bit / 8, "flip at");
    }
    for length in 0..content.len() {
        check(content[..length].to_vec(), length, "cut to");
    }
    check([&content[..], &[0]].concat(), content.len(), "byte added at");
}

/// A file as the writer would write it, but of `records` under the totals of `applied`.
fn forged(applied: &Applied, records: &[(&[u8], &[u8])]) -> Vec<u8> {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    let mut writer = Writer::new(store.temporary(Priority::Foreground).unwrap(), Hasher::inline());
    writer.header(applied).unwrap();
    records.iter().for_each(|(key, value)| writer.record(key, Revision(1), value).unwrap());
    let (temporary, _) = writer.end().unwrap();
    disk.content(&temporary.path).unwrap()
}

#[test]
fn totals_and_order_are_checked_though_all_checksums_are_right() {
    let table = MemoryTable::new();
    table.apply(&[batch(0, &[], &[("a", Some("1")), ("b", Some("2"))])]).unwrap();
    let applied = table.applied();
    let disk = MemoryDisk::new();
    let store = open(&disk);
    let whole: [(&[u8], &[u8]); 2] = [(b"a", b"1"), (b"b", b"2")];
    let receive = |content: &[u8]| {
        let mut receiver = store.receive(1 << 20).unwrap();
        receiver.write(content).unwrap();
        receiver.finish().map(|reader| reader.info().clone())
    };
    assert_eq!(receive(&forged(&applied, &whole)).unwrap().applied, applied);
    for (records, what) in [
        (vec![whole[0]], "one is missing"),
        (vec![whole[1], whole[0]], "wrong order"),
        (vec![whole[0], whole[0], whole[1]], "one twice"),
        (vec![whole[0], (b"b", b"3")], "another value"),
    ] {
        assert!(matches!(receive(&forged(&applied, &records)), Err(SnapshotError::Corrupt { .. })), "{what}");
    }
    let counted = Applied { bytes: applied.bytes + 1, ..applied.clone() };
    assert!(receive(&forged(&counted, &whole)).is_err());
    assert!(disk.paths().is_empty(), "refused ones leave nothing behind");
}

fn content_of(table: &MemoryTable) -> Vec<u8> {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    store.create(&*table.view().unwrap()).unwrap();
    disk.content(&store.current_path().unwrap()).unwrap()
}

#[test]
fn every_flipped_byte_of_what_is_received_is_refused_in_whatever_pieces() {
    let (content, store) = (content_of(&small_table()), open(&MemoryDisk::new()));
    let receive = |content: &[u8], piece: usize| {
        let mut receiver = store.receive(1 << 20).unwrap();
        content.chunks(piece).for_each(|chunk| receiver.write(chunk).unwrap());
        assert_eq!(receiver.sha256(), crypto::digest::sha256(content), "{piece}");
        receiver.finish().map(drop)
    };
    for piece in [1, 7, SHA_BYTES - 1, SHA_BYTES, SHA_BYTES + 1, content.len() - 1, content.len()] {
        receive(&content, piece).unwrap();
        for at in 0..content.len() {
            let mut flipped = content.clone();
            flipped[at] ^= 1;
            assert!(matches!(receive(&flipped, piece), Err(SnapshotError::Corrupt { .. })), "{at} in pieces of {piece}");
        }
    }
}

#[test]
fn a_snapshot_longer_than_the_buffer_is_received_in_whatever_pieces() {
    let table = MemoryTable::new();
    let value = "v".repeat(BUFFER_BYTES);
    table.apply(&[batch(0, &[], &[("a", Some(&value)), ("b", Some(&value))])]).unwrap();
    let (content, store) = (content_of(&table), open(&MemoryDisk::new()));
    for piece in [4096, BUFFER_BYTES - SHA_BYTES, BUFFER_BYTES - 1, BUFFER_BYTES, content.len() - 1, content.len()] {
        let mut receiver = store.receive(content.len() as u64).unwrap();
        content.chunks(piece).for_each(|chunk| receiver.write(chunk).unwrap());
        assert_eq!((receiver.received(), receiver.sha256()), (content.len() as u64, crypto::digest::sha256(&content)), "{piece}");
        assert!(matches!(receiver.write(&[0]), Err(SnapshotError::TooLong { .. })), "{piece}");
        assert_eq!(*receiver.finish().unwrap().applied(), table.applied(), "{piece}");
    }
}

#[test]
fn records_end_with_an_error_when_the_file_has_changed_since_it_was_verified() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    store.create(&*small_table().view().unwrap()).unwrap();
    let (reader, path) = (store.reader().unwrap().unwrap(), store.current_path().unwrap());
    let (content, file) = (disk.content(&path).unwrap(), disk.open(&path, OpenMode::Write).unwrap());
    let read_after_writing = |content: &[u8]| {
        file.write_at(content, 0).unwrap();
        reader.records().and_then(Iterator::collect::<Result<Vec<_>, _>>)
    };
    read_after_writing(&content).unwrap();
    for at in 0..content.len() - SHA_BYTES {
        let mut flipped = content.clone();
        flipped[at] ^= 1;
        assert!(read_after_writing(&flipped).is_err(), "{at}");
    }
    let error = read_after_writing(&content_of(&table(1, 60))).unwrap_err();
    assert!(error.to_string().contains("another snapshot"), "{error}");
}

#[test]
fn sent_in_pieces_it_arrives_whole_and_takes_its_place_once_kept() {
    let (from, to) = (open(&MemoryDisk::new()), MemoryDisk::new());
    let store = open(&to);
    store.create(&*table(1, 3).view().unwrap()).unwrap();
    let old = store.current_path().unwrap();
    let info = from.create(&*table(1, 60).view().unwrap()).unwrap();
    let source = from.source().unwrap();
    let mut receiver = store.receive(info.file_bytes).unwrap();
    loop {
        let chunk = source.read_chunk(receiver.received(), 1000).unwrap();
        if chunk.is_empty() {
            break;
        }
        receiver.write(&chunk).unwrap();
    }
    let reader = receiver.finish().unwrap();
    assert_eq!(store.current_path().unwrap(), old, "not before it is kept");
    assert_eq!(store.keep(&reader).unwrap(), info);
    assert_eq!(store.keep(&reader).unwrap(), info, "twice does no harm");
    drop(reader);
    assert_eq!(to.paths(), [store.current_path().unwrap()]);
    for seed in 0..16 {
        let lost = to.fork();
        lost.crash(seed);
        let kept = open(&lost).reader().unwrap().expect("it was kept durably");
        assert_eq!(kept.info(), &info, "{seed}");
    }
}

#[test]
fn what_is_too_long_older_or_dropped_changes_nothing() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    let info = store.create(&*table(1, 60).view().unwrap()).unwrap();
    let kept = disk.paths();
    let mut receiver = store.receive(10).unwrap();
    receiver.write(&[0; 10]).unwrap();
    assert!(matches!(receiver.write(&[0]), Err(SnapshotError::TooLong { bytes_max: 10 })));
    drop(receiver);
    assert_eq!(store.create(&*table(1, 3).view().unwrap()).unwrap(), info, "a newer one is kept");
    let older = open(&MemoryDisk::new());
    older.create(&*table(1, 3).view().unwrap()).unwrap();
    let source = older.source().unwrap();
    let mut receiver = store.receive(1 << 20).unwrap();
    receiver.write(&source.read_chunk(0, 1 << 20).unwrap()).unwrap();
    let error = store.keep(&receiver.finish().unwrap()).unwrap_err();
    assert!(matches!(error, SnapshotError::Stale { .. }), "{error}");
    assert_eq!(disk.paths(), kept);
    assert_eq!(store.current().unwrap(), info);
}

#[test]
fn a_table_whose_totals_are_wrong_makes_none() {
    struct Wrong(Arc<dyn TableView>);
    impl TableView for Wrong {
        fn applied(&self) -> Result<Applied, ReadError> {
            let applied = self.0.applied()?;
            Ok(Applied { keys: applied.keys + 1, ..applied })
        }
        fn get(&self, key: &[u8]) -> Result<Option<Cell>, ReadError> {
            self.0.get(key)
        }
        fn visit(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: &mut crate::table::Visitor<'_>) -> Result<(), ReadError> {
            self.0.visit(start, end, visit)
        }
    }
    let disk = MemoryDisk::new();
    let error = open(&disk).create(&Wrong(small_table().view().unwrap())).unwrap_err();
    assert!(matches!(error, CreateError::Table(ReadError::Diverged { .. })), "{error}");
    assert!(disk.paths().is_empty());
}

#[test]
fn power_may_go_at_any_operation() {
    let script = |disk: &MemoryDisk, kept: &mut Vec<SnapshotInfo>| -> Option<()> {
        let store = SnapshotStore::open(Arc::new(disk.clone()), dir()).ok()?;
        for calls in [5, 10, 15] {
            kept.push(store.create(&*table(1, calls).view().unwrap()).ok()?);
        }
        Some(())
    };
    let whole = MemoryDisk::new();
    script(&whole, &mut Vec::new()).unwrap();
    for operation in 0..whole.operations() {
        for seed in 0..6 {
            let disk = MemoryDisk::new();
            let mut kept = Vec::new();
            disk.fail(Fault { point: FaultPoint::Change, after: operation, error: io::ErrorKind::StorageFull, forever: true });
            script(&disk, &mut kept);
            disk.crash(seed);
            let store = open(&disk);
            let found = store.reader().unwrap().map(|reader| reader.info().clone());
            let position = |info: &SnapshotInfo| info.applied.position;
            assert!(found.as_ref().map(position) >= kept.last().map(position), "{operation} {seed}");
            assert!(disk.paths().len() <= 1, "{operation} {seed}: {:?}", disk.paths());
        }
    }
}

#[test]
fn a_full_disk_leaves_the_kept_one() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    let info = store.create(&*table(1, 10).view().unwrap()).unwrap();
    disk.set_capacity(Some(info.file_bytes + 100));
    let view = table(1, 60).view().unwrap();
    assert!(matches!(store.create(&*view), Err(CreateError::File(SnapshotError::Io { .. }))));
    assert_eq!(store.reader().unwrap().unwrap().info(), &info);
    disk.set_capacity(None);
    store.create(&*view).unwrap();
}

/// Raft's thread asks for the kept snapshot. While it waits for the disk, it sends no heartbeat and commits nothing.
#[test]
fn nobody_waits_for_the_disk_to_learn_which_snapshot_is_kept() {
    /// Before each change of a folder, checks that the store can be asked.
    struct Asking(MemoryDisk, std::sync::OnceLock<std::sync::Weak<SnapshotStore>>);
    impl Asking {
        fn ask(&self) -> &MemoryDisk {
            assert!(self.1.get().is_none_or(|store| store.upgrade().unwrap().inner.try_lock().is_ok()));
            &self.0
        }
    }
    impl Disk for Asking {
        fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
            self.0.create_dir_all(dir)
        }
        fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
            self.0.open(path, mode)
        }
        fn exists(&self, path: &Path) -> io::Result<bool> {
            self.0.exists(path)
        }
        fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
            self.0.list(dir)
        }
        fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
            self.ask().rename(from, to)
        }
        fn remove(&self, path: &Path) -> io::Result<()> {
            self.ask().remove(path)
        }
        fn sync_dir(&self, dir: &Path) -> io::Result<()> {
            self.ask().sync_dir(dir)
        }
        fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
            self.0.free_bytes(dir)
        }
        fn try_lock(&self, path: &Path) -> io::Result<Option<crate::disk::DiskLock>> {
            self.0.try_lock(path)
        }
    }
    let disk = Arc::new(Asking(MemoryDisk::new(), std::sync::OnceLock::new()));
    let store = Arc::new(SnapshotStore::open(Arc::clone(&disk) as Arc<dyn Disk>, dir()).unwrap());
    disk.1.set(Arc::downgrade(&store)).unwrap();
    for calls in [5, 10] {
        store.create(&*table(1, calls).view().unwrap()).unwrap();
    }
    assert_eq!(disk.0.paths(), [store.current_path().unwrap()]);
}

#[test]
fn a_removed_snapshot_is_reported_and_can_still_be_sent_and_replaced() {
    let disk = MemoryDisk::new();
    let store = open(&disk);
    store.create(&*table(3, 10).view().unwrap()).unwrap();
    let path = store.current_path().unwrap();
    let content = disk.content(&path).unwrap();
    assert_eq!(store.missing_file(), None);
    disk.remove(&path).unwrap();
    assert_eq!(store.missing_file(), Some(path));
    assert!(store.verify(&IoThrottle::unbounded()).is_err());
    assert_eq!(store.source().unwrap().read_chunk(0, CHUNK_BYTES_MAX).unwrap(), content);
    store.create(&*table(3, 50).view().unwrap()).unwrap();
    assert_eq!(store.missing_file(), None);
    assert!(store.verify(&IoThrottle::unbounded()).unwrap());
}

#[test]
fn a_snapshot_whose_folder_is_removed_while_it_is_written_is_written_again() {
    /// Removes a folder when it is first read.
    struct Removing(Arc<dyn TableView>, Mutex<Option<PathBuf>>);

    impl TableView for Removing {
        fn applied(&self) -> Result<Applied, ReadError> {
            self.0.applied()
        }

        fn get(&self, key: &[u8]) -> Result<Option<Cell>, ReadError> {
            self.0.get(key)
        }

        fn visit(&self, start: Bound<&[u8]>, end: Bound<&[u8]>, visit: &mut crate::table::Visitor<'_>) -> Result<(), ReadError> {
            if let Some(folder) = self.1.lock().unwrap().take() {
                std::fs::remove_dir_all(folder).unwrap();
            }
            self.0.visit(start, end, visit)
        }
    }

    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("snapshots");
    let store = SnapshotStore::open(Arc::new(crate::FsDisk), &folder).unwrap();
    store.create(&Removing(small_table().view().unwrap(), Mutex::new(Some(folder)))).unwrap();
    assert!(store.verify(&IoThrottle::unbounded()).unwrap());
}
