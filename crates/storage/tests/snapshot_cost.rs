//! What each step of a snapshot and of a restore costs one node. By hand, for it takes a minute and a gigabyte:
//! `cargo nextest run --release -p storage --test snapshot_cost --run-ignored all --no-capture`

#![expect(clippy::unwrap_used, clippy::print_stdout, reason = "a measurement: it shows figures, and what goes wrong ends it")]

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use storage::adoption::{Adoption, KeyEncoding, Staged, StreamEncoder};
use storage::backup_archive::{About, Unpacker, pack};
use storage::table::CompactOptions;
use storage::{Batch, Change, Committed, FsDisk, LsmTable, Outcome, SnapshotStore, Table, Write};
use types::{Index, Position, Term};

/// As the program's own: freed memory is wiped.
#[global_allocator]
static HEAP: crypto::WipingAllocator = crypto::WipingAllocator;

const SECRETS: u64 = 100_000;
const LARGE: u64 = 6_000;

fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut out = Vec::with_capacity(length + 8);
    while out.len() < length {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        out.extend(state.wrapping_mul(0x2545_f491_4f6c_dd1d).to_le_bytes());
    }
    out.truncate(length);
    out
}

/// Keys of `length` bytes, the last 24 of their own.
fn key(folder: u64, number: u64, length: usize) -> Bytes {
    [&[1][..], &noise(folder, length - 25), &noise(number + 1000, 24)].concat().into()
}

fn cells() -> impl Iterator<Item = (Bytes, Bytes)> {
    let metadata = (0..SECRETS).map(|number| (key(1, number, 147), noise(number, 180).into()));
    let data = (0..2 * SECRETS).map(|number| {
        let key = [&[1][..], &noise(2, 122), &noise(number / 2 + 1000, 34), &noise(number + 9, 24)].concat();
        (key.into(), noise(number, 310).into())
    });
    metadata.chain(data).chain((0..LARGE).map(|number| (key(3, number, 181), noise(number, 16_500).into())))
}

fn position(index: u64) -> Position {
    Position { term: Term(1), index: Index(index) }
}

fn processor_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap();
    let fields: Vec<&str> = stat.rsplit(')').next().unwrap().split_whitespace().collect();
    (fields[11].parse::<f64>().unwrap() + fields[12].parse::<f64>().unwrap()) / 100.0
}

fn timed<T>(what: &str, act: impl FnOnce() -> T) -> T {
    let (begin, processor) = (Instant::now(), processor_seconds());
    let done = act();
    println!("{what:44} {:6.2} s, {:6.2} s of a processor", begin.elapsed().as_secs_f64(), processor_seconds() - processor);
    done
}

#[test]
#[ignore = "takes a minute, and prints figures for people"]
fn cost_of_each_step() {
    let folder = tempfile::tempdir().unwrap();
    let disk = Arc::new(FsDisk);
    let open = |name: &str| LsmTable::open(disk.clone(), &folder.path().join(name)).unwrap();
    let table = open("table");
    let mut index = 0;
    timed("fill the table", || {
        let cells: Vec<_> = cells().collect();
        for cells in cells.chunks(1000) {
            index += 1;
            let writes = cells.iter().map(|(key, value)| Write { key: key.clone(), value: Some(value.clone()) }).collect();
            let batch = Batch { expectations: Vec::new(), writes };
            table.apply(&[Committed { position: position(index), change: Change::Batch(batch) }]).unwrap();
        }
        table.flush().unwrap();
    });
    println!("{} cells, {} MiB", table.applied().keys, table.applied().bytes >> 20);
    timed("merge the table's runs", || {
        table.compact(CompactOptions { mode: storage::table::CompactMode::Idle, space_bytes: u64::MAX }).unwrap()
    });
    let about = About {
        id: "cost".into(),
        cluster_id: "00000000-0000-0000-0000-000000000001".into(),
        cluster_name: "cost".into(),
        node_id: "n1".into(),
        software: "0".into(),
        saved_ms: 0,
        members: Vec::new(),
    };
    let mut file = Vec::with_capacity(300 << 20);
    timed("save", || pack(&*table.view().unwrap(), b"\xf0", &about, &mut |_| Ok(vec![1]), &mut file).unwrap());
    println!("{} MiB", file.len() >> 20);
    let store = SnapshotStore::open(disk.clone(), &folder.path().join("snapshots")).unwrap();
    timed("make a snapshot file", || store.create(&*table.view().unwrap()).unwrap());
    let archive = timed("receive", || {
        let mut unpacker = Unpacker::new(u64::MAX, Box::new(|bytes| store.receive(bytes)));
        file.chunks(64 << 10).for_each(|piece| unpacker.write(piece).unwrap());
        unpacker.finish().unwrap()
    });
    let pieces = timed("cut into pieces", || {
        let (mut stream, mut pieces) = (StreamEncoder::new(KeyEncoding::PrefixCompressed), Vec::new());
        for record in archive.state.records().unwrap() {
            let record = record.unwrap();
            stream.push(&record.key, &record.cell.value);
            pieces.extend(std::iter::from_fn(|| stream.full_piece()));
        }
        pieces.extend(stream.last_piece());
        pieces
    });
    let mut staged = Staged::default();
    let keyed: Vec<_> = (0_u64..).zip(pieces).map(|(number, piece)| (number.to_be_bytes(), piece)).collect();
    timed("hash the pieces", || keyed.iter().for_each(|(number, piece)| staged.add(number, piece)));
    timed("apply the pieces", || {
        for (number, piece) in keyed {
            index += 1;
            let key = [&[0xf0], &number[..]].concat().into();
            let batch = Batch { expectations: Vec::new(), writes: vec![Write { key, value: Some(piece) }] };
            table.apply(&[Committed { position: position(index), change: Change::Batch(batch) }]).unwrap();
            if index % 32 == 0 {
                table.flush().unwrap();
            }
        }
        table.flush().unwrap();
    });
    let before = table.applied();
    let adoption = Adoption {
        from: Bytes::from_static(b"\xf0"),
        stream: Some(KeyEncoding::PrefixCompressed),
        staged,
        kept: Vec::new(),
        replaced: None,
        batch: Batch { expectations: Vec::new(), writes: Vec::new() },
    };
    let outcome = timed("adopt", || table.apply(&[Committed { position: position(index + 1), change: Change::Adopt(adoption) }]).unwrap());
    assert_eq!(outcome, [Outcome::Applied]);
    assert!(table.applied().keys < before.keys);
    let copy = open("copy");
    timed("replace by a snapshot", || copy.replace(&mut store.reader().unwrap().unwrap()).unwrap());
}
