//! [`BlockIndex`]: finds the one block of a run that can hold a key. Kept in memory, at about 1.5 % of the run's size.
//!
//! Always: it has an entry for each block, with a key above all keys of earlier blocks and not above the block's first. A last entry has a key above
//! all keys of the run, and the offset where the blocks end. Offsets rise.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::entry::{Entry, Search};
use crate::codec::common_prefix_bytes;

/// Entries from one whole key to the next. A search bisects the whole keys, and walks from there.
const RESTART_INTERVAL: usize = 8;

/// Builds an index, block by block.
#[derive(Default)]
pub(super) struct IndexBuilder {
    bytes: Vec<u8>,
    last_separator: Vec<u8>,
    count: usize,
}

impl IndexBuilder {
    /// Adds the block at `offset`, which begins with `first_key`. `previous_key` ends the block before; `None` for the first block.
    pub(super) fn add(&mut self, previous_key: Option<&[u8]>, first_key: &[u8], offset: u64) {
        let separator = previous_key.map_or(first_key, |previous| &first_key[..=common_prefix_bytes(previous, first_key)]);
        if self.count.is_multiple_of(RESTART_INTERVAL) {
            self.last_separator.clear();
        }
        Entry::new(&self.last_separator, separator, offset, None).encode(&mut self.bytes);
        separator.clone_into(&mut self.last_separator);
        self.count += 1;
    }

    /// The stored form, for a run that ends with `last_key` at the offset `end`.
    pub(super) fn finish(mut self, last_key: &[u8], end: u64) -> Vec<u8> {
        self.add(None, &[last_key, &[0]].concat(), end);
        self.bytes
    }
}

/// Where a key lies in a run.
pub(super) enum Location {
    /// Before the first block, which is this one.
    Before(Range<u64>),
    /// In this block, if anywhere.
    Within(Range<u64>),
    /// After the last block.
    After,
}

/// The index of one run.
pub(super) struct BlockIndex {
    bytes: Bytes,
    /// Where in `bytes` the entries with a whole key begin.
    restarts: Vec<usize>,
}

impl BlockIndex {
    /// `None`: the bytes are not an index of blocks that fill `blocks`.
    pub(super) fn decode(bytes: Bytes, blocks: Range<u64>) -> Option<BlockIndex> {
        let (mut rest, mut restarts, mut count, mut last_offset) = (&bytes[..], Vec::new(), 0_usize, None);
        while !rest.is_empty() {
            let start = bytes.len() - rest.len();
            let entry = Entry::decode(&mut rest)?;
            if count.is_multiple_of(RESTART_INTERVAL) {
                restarts.push((entry.shared == 0).then_some(start)?);
            }
            if last_offset.map_or(entry.number != blocks.start, |last| entry.number <= last) {
                return None;
            }
            (count, last_offset) = (count + 1, Some(entry.number));
        }
        restarts.shrink_to_fit();
        (count >= 2 && last_offset == Some(blocks.end)).then_some(BlockIndex { bytes, restarts })
    }

    pub(super) fn locate(&self, key: &[u8]) -> Location {
        let after = self.restarts.partition_point(|start| self.entries(*start).next().is_some_and(|entry| entry.suffix <= key));
        let mut entries = self.entries(self.restarts[after.saturating_sub(1)]);
        let (mut search, mut block_start) = (Search::new(key), None);
        while let Some(entry) = entries.next() {
            if search.compare(&entry) == Ordering::Greater {
                return match block_start {
                    Some(start) => Location::Within(start..entry.number),
                    None => Location::Before(entry.number..entries.next().expect("an index has two entries").number),
                };
            }
            block_start = Some(entry.number);
        }
        Location::After
    }

    fn entries(&self, start: usize) -> impl Iterator<Item = Entry<'_>> {
        let mut rest = &self.bytes[start..];
        std::iter::from_fn(move || Entry::decode(&mut rest))
    }
}
