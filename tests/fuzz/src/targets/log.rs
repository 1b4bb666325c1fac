//! Segments of the log whose checksums are right: these have no key, and whoever can write the disk can make them so.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use storage::log::Step;
use storage::{Flusher, Log, LogEntry, LogOptions, MemoryDisk};
use types::{Index, Position, Term};

use crate::driver::Subject;

const FOLDER: &str = "/fuzz";
/// Where a segment's header ends, and its checksum begins (docs/storage-format.md, "Log").
const HEADER_BYTES: usize = 36;
const CHECKSUM_BYTES: usize = 4;
/// Of a frame: checksum, length, the checksum of the frame before, and so on.
const FRAME_HEADER_BYTES: usize = 29;

fn options() -> LogOptions {
    LogOptions { segment_bytes: 300, segment_growth_max: 1, room_bytes: 0, ..LogOptions::default() }
}

fn settle(flusher: &mut Flusher) {
    while matches!(flusher.step(), Step::Flushed(_)) {}
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let disk = MemoryDisk::new();
    let (log, mut flusher) = Log::open(Arc::new(disk.clone()), Path::new(FOLDER), options()).expect("an empty folder");
    let at = |term, index| Position { term: Term(term), index: Index(index) };
    let entries = |term, indexes: std::ops::Range<u64>| {
        indexes.map(|index| LogEntry { position: at(term, index), payload: Bytes::from(vec![7; 40]) }).collect()
    };
    log.save_vote(Bytes::from_static(b"a vote"), Box::new(drop));
    for index in 0..12 {
        log.append(entries(1, index..index + 1), Box::new(drop));
        settle(&mut flusher);
    }
    log.truncate_after(Some(Index(9)), Box::new(drop));
    log.append(entries(2, 10..14), Box::new(drop));
    log.save_committed(Some(at(2, 11)));
    settle(&mut flusher);
    log.purge_through(at(1, 2), Box::new(drop));
    settle(&mut flusher);
    let segments = disk.paths().into_iter().filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    segments.filter_map(|path| disk.content(&path)).collect()
}

/// Makes every checksum the right one, as far as there are frames.
fn repair(segment: &mut [u8]) {
    let Some((header, mut rest)) = segment.split_at_mut_checked(HEADER_BYTES) else { return };
    let (fields, checksum) = header.split_at_mut(HEADER_BYTES - CHECKSUM_BYTES);
    checksum.copy_from_slice(&crc32c::crc32c(fields).to_le_bytes());
    let mut previous: [u8; CHECKSUM_BYTES] = *fields.last_chunk().expect("the header ends with the checksum before it");
    while let Some(length) = rest.get(4..8).and_then(|length| length.first_chunk()).map(|length| u32::from_le_bytes(*length)) {
        let frame_bytes = FRAME_HEADER_BYTES.saturating_add(usize::try_from(length).expect("32 bits fit"));
        let Some((frame, next)) = std::mem::take(&mut rest).split_at_mut_checked(frame_bytes) else { return };
        frame[8..12].copy_from_slice(&previous);
        previous = crc32c::crc32c(&frame[CHECKSUM_BYTES..]).to_le_bytes();
        frame[..CHECKSUM_BYTES].copy_from_slice(&previous);
        rest = next;
    }
}

/// The file that a segment says it is.
fn path(segment: &[u8]) -> PathBuf {
    let number = segment.get(12..16).and_then(|number| number.first_chunk()).map_or(1, |number| u32::from_le_bytes(*number));
    Path::new(FOLDER).join(format!("{number:020}.log"))
}

pub(super) fn subject() -> Box<Subject> {
    Box::new(|input| {
        let mut segment = input.to_vec();
        repair(&mut segment);
        let disk = MemoryDisk::new();
        disk.set_content(&path(&segment), segment);
        let open = || Log::open(Arc::new(disk.clone()), Path::new(FOLDER), options());
        let held = |log: &Log| (log.vote(), log.committed(), log.bounds(), log.read(Index(0)..Index(u64::MAX), usize::MAX).ok());
        let first = match open() {
            Ok((log, mut flusher)) => {
                settle(&mut flusher);
                held(&log)
            }
            Err(error) => return error.to_string(),
        };
        assert!(first.3.is_some(), "what was found whole can be read");
        let (log, _flusher) = open().unwrap_or_else(|error| panic!("it was opened before: {error}"));
        assert_eq!(held(&log), first, "it holds what it held");
        format!(
            "a log, {} its vote, {} entries",
            if first.0.is_some() { "with" } else { "without" },
            first.3.map_or(0, |all| all.len().min(1))
        )
    })
}
