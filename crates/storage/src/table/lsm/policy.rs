//! Which runs to merge: size-tiered compaction, with a limit on the space that overwritten and deleted cells take.
//!
//! Always: a merge takes the newest runs, without a gap, so the result has a place in the order of age.
//! Knows only sizes.

use super::manifest::RunInfo;
use crate::table::{CompactMode, CompactOptions};

/// A run is merged with all newer ones when together they are this many times its size. So a cell is copied about once each time that the table
/// grows by this factor, and there are at most five runs of similar size.
const GROWTH: u64 = 6;
/// Smaller runs count as this size, in bytes. Copying them costs less than keeping many of them.
const RUN_BYTES_MIN: u64 = 256 << 10;
/// Garbage that is never worth a merge of all runs, in bytes.
const GARBAGE_BYTES_MIN: u64 = 1 << 20;
/// An idle table keeps garbage up to this fraction of its content. A busy one keeps as much garbage as content.
const IDLE_GARBAGE_SHARE: u64 = 10;

/// How many of the newest runs to merge now, if any. `live_bytes`: the content that all `runs` add up to.
pub(super) fn choose(runs: &[RunInfo], live_bytes: u64, options: CompactOptions) -> Option<usize> {
    let content_bytes = runs.iter().map(|run| run.content_bytes).sum::<u64>();
    let garbage = content_bytes.saturating_sub(live_bytes);
    let tolerated = match options.mode {
        CompactMode::Busy => GARBAGE_BYTES_MIN + live_bytes,
        CompactMode::Idle => GARBAGE_BYTES_MIN + live_bytes / IDLE_GARBAGE_SHARE,
        CompactMode::Full => 0,
    };
    // A merge of all runs writes only what is live. Filters and indexes take about the same share as now.
    let file_bytes = runs.iter().map(RunInfo::file_bytes).sum::<u64>();
    let merged_bytes = (u128::from(file_bytes) * u128::from(live_bytes)).checked_div(content_bytes.into()).unwrap_or(0);
    let fits = merged_bytes <= options.space_bytes.into();
    if garbage > tolerated && fits { Some(runs.len()) } else { choose_by_size(runs, options.space_bytes) }
}

/// How many of the newest runs have outgrown the oldest of them, if any have: the most that fit into `space_bytes`.
pub(super) fn choose_by_size(runs: &[RunInfo], space_bytes: u64) -> Option<usize> {
    let (mut chosen, mut total) = (None, 0);
    for (at, run) in runs.iter().enumerate() {
        let bytes = run.file_bytes().max(RUN_BYTES_MIN);
        total += bytes;
        if total >= GROWTH * bytes && total <= space_bytes {
            chosen = Some(at + 1);
        }
    }
    chosen
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::Dice;

    const MIB: u64 = 1 << 20;

    fn run(bytes: u64) -> RunInfo {
        RunInfo { blocks_bytes: bytes, content_bytes: bytes, ..RunInfo::default() }
    }

    #[test]
    fn runs_of_similar_size_and_garbage_are_merged_if_there_is_space() {
        use CompactMode::{Busy, Full, Idle};
        for (sizes, live, mode, space, want) in [
            (&[][..], 0, Idle, 999, None),
            (&[2, 2, 2, 2, 2, 100], 110, Busy, 999, None),
            (&[2, 2, 2, 2, 2, 2, 100], 112, Busy, 999, Some(6)),
            (&[2, 2, 2, 2, 2, 2, 100], 112, Busy, 11, None),
            (&[10, 10, 10, 2, 10, 10, 10, 100], 162, Busy, 999, Some(7)),
            // Garbage.
            (&[20, 100], 100, Busy, 999, None),
            (&[20, 100], 100, Idle, 999, Some(2)),
            (&[20, 100], 50, Busy, 999, Some(2)),
            (&[1, 100], 100, Idle, 999, None),
            (&[1, 100], 100, Full, 999, Some(2)),
            (&[1, 100], 101, Full, 999, None),
            // It needs space for what is live, however much garbage there is.
            (&[2, 2, 2, 2, 2, 2, 100], 10, Busy, 11, Some(7)),
            (&[2, 2, 2, 2, 2, 2, 100], 40, Busy, 30, Some(6)),
            (&[20, 100], 0, Busy, 0, Some(2)),
        ] {
            let runs: Vec<_> = sizes.iter().map(|size| run(size * MIB)).collect();
            assert_eq!(choose(&runs, live * MIB, CompactOptions { mode, space_bytes: space * MIB }), want, "{sizes:?} for {live}");
        }
    }

    #[test]
    fn runs_stay_few_and_each_byte_is_copied_a_few_times() {
        for spread in [1, 20] {
            let mut dice = Dice::new(spread);
            let (mut runs, mut flushed, mut copied) = (Vec::new(), 0, 0);
            for _ in 0..5_000 {
                let bytes = (8 * MIB) >> dice.below(spread);
                runs.insert(0, run(bytes));
                flushed += bytes;
                while let Some(count) = choose_by_size(&runs, u64::MAX) {
                    let merged = runs.drain(..count).map(|run| run.file_bytes()).sum();
                    runs.insert(0, run(merged));
                    copied += merged;
                }
                assert!(runs.len() <= 30);
            }
            assert!(copied < 7 * flushed, "{copied} bytes were copied for {flushed}");
        }
    }
}
