//! The paths below the barrier: an entry into the log, an entry into the table.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use storage::log::Step;
use storage::{Batch, Change, Committed, Log, LogEntry, LogOptions, LsmTable, Outcome, RamDisk, Table as _, Write};
use types::{Index, Position, Term};

/// Entries that are written, or applied, at once.
const ENTRIES_AT_ONCE: u32 = 8;
/// Entries between two flushes of the table.
const ENTRIES_A_FLUSH: u32 = 512;
/// About what a sealed write of 256 B takes.
const ENTRY_BYTES: usize = 400;
/// Keys that are written over and over.
const KEYS: u32 = 1000;

fn position(number: u32) -> Position {
    Position { term: Term(1), index: Index(u64::from(number) + 1) }
}

/// Frames and writes `count` entries.
pub(crate) fn log_append(count: u32) -> Result<()> {
    let (log, mut flusher) = Log::open(Arc::new(RamDisk::new()), Path::new("/log"), LogOptions::default()).context("open a log")?;
    let payload = Bytes::from(vec![0xA5; ENTRY_BYTES]);
    let done = Arc::new(AtomicU32::new(0));
    for first in (0..count).step_by(ENTRIES_AT_ONCE as usize) {
        let last = (first + ENTRIES_AT_ONCE).min(count);
        let entries = (first..last).map(|number| LogEntry { position: position(number), payload: payload.clone() }).collect();
        let counted = Arc::clone(&done);
        let count_them = move |outcome: Result<(), _>| {
            counted.fetch_add(outcome.map_or(0, |()| last - first), Ordering::Relaxed);
        };
        log.append(entries, Box::new(count_them));
        ensure!(flusher.step() == Step::Flushed(1), "the log takes the entries");
    }
    ensure!(done.load(Ordering::Relaxed) == count, "every entry was said to be durable");
    Ok(())
}

/// Applies `count` entries of one write each.
pub(crate) fn table_apply(count: u32) -> Result<()> {
    let table = LsmTable::open(Arc::new(RamDisk::new()), Path::new("/table")).context("open a table")?;
    let value = Bytes::from(vec![0xA5; ENTRY_BYTES]);
    let entry = |number: u32| {
        // Spread as ciphertext is.
        let key = (u64::from(number % KEYS) + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15).to_be_bytes();
        let key = Bytes::from(key.repeat(6));
        let batch = Batch { expectations: Vec::new(), writes: vec![Write { key, value: Some(value.clone()) }] };
        Committed { position: position(number), change: Change::Batch(batch) }
    };
    // What is counted writes over; it does not grow the table.
    let applied = |from: u32, until: u32| -> Result<()> {
        for first in (from..until).step_by(ENTRIES_AT_ONCE as usize) {
            let entries: Vec<Committed> = (first..(first + ENTRIES_AT_ONCE).min(until)).map(entry).collect();
            let outcomes = table.apply(&entries).context("apply")?;
            ensure!(outcomes.iter().all(|outcome| *outcome == Outcome::Applied), "every entry is applied");
            if first % ENTRIES_A_FLUSH == 0 {
                table.flush().context("flush")?;
            }
        }
        Ok(())
    };
    applied(0, KEYS)?;
    applied(KEYS, KEYS + count)
}
