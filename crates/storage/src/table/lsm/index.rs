//! [`BlockIndex`]: finds the one block of a run that can hold a key. Kept in memory, at about 1.5 % of the run's size.
//!
//! Always: it has an entry for each block, with a key above all keys of earlier blocks and not above the block's first. A last entry has a key above
//! all keys of the run, and the offset where the blocks end. Keys and offsets rise.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;

use super::chunks::Chunks;
use super::entry::{Entry, Search};
use super::writer::BLOCK_BYTES_MAX;
use crate::codec::common_prefix_bytes;
use crate::table::crit_bit::CritBitTree;

/// Entries from one whole key to the next. A search finds the last whole key that is not above the wanted one, and walks from there.
const RESTART_INTERVAL: usize = 8;

/// Builds an index, block by block.
#[derive(Default)]
pub(super) struct IndexBuilder {
    bytes: Chunks<u8>,
    /// The buffer in which an entry is encoded.
    entry: Vec<u8>,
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
        Entry::new(&self.last_separator, separator, offset, None).encode(&mut self.entry);
        self.bytes.extend(self.entry.drain(..));
        separator.clone_into(&mut self.last_separator);
        self.count += 1;
    }

    /// The stored form, for a run that ends with `last_key` at the offset `end`.
    pub(super) fn finish(mut self, last_key: &[u8], end: u64) -> Chunks<u8> {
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
    /// A search tree over their keys.
    order: CritBitTree,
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
        if count < 2 || last_offset != Some(blocks.end) {
            return None;
        }
        restarts.shrink_to_fit();
        let key_of = |number: usize| whole_key(&bytes[restarts[number]..]);
        let mut order = CritBitTree::with_capacity(restarts.len());
        for number in 0..restarts.len() {
            let key = key_of(number);
            if key.len() > BLOCK_BYTES_MAX || (number > 0 && key <= key_of(number - 1)) {
                return None;
            }
            order.push(key, key_of);
        }
        Some(BlockIndex { bytes, restarts, order })
    }

    pub(super) fn locate(&self, key: &[u8]) -> Location {
        let after = self.order.first_above(key, |number| whole_key(&self.bytes[self.restarts[number]..])).unwrap_or(self.restarts.len());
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

/// The key of the restart that `bytes` begin with.
fn whole_key(mut bytes: &[u8]) -> &[u8] {
    Entry::decode(&mut bytes).expect("every entry was decoded before").suffix
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An index whose block `n` is at offset `n`, and has the key `keys[n]`. The last key ends it.
    fn decode(keys: &[Vec<u8>]) -> Option<BlockIndex> {
        let mut builder = IndexBuilder::default();
        (0..).zip(keys).for_each(|(offset, key)| builder.add(None, key, offset));
        BlockIndex::decode(builder.bytes.into_chunks().flatten().collect(), 0..keys.len() as u64 - 1)
    }

    #[test]
    fn each_key_is_located_in_its_block() {
        for count in [2, 8, 9, 17, 100] {
            let index = decode(&(0..count).map(|block| vec![7, 2 * block + 1]).collect::<Vec<_>>()).unwrap();
            assert!(matches!(index.locate(&[7]), Location::Before(Range { start: 0, end: 1 })));
            for byte in 1..2 * count - 1 {
                let start = u64::from(byte - 1) / 2;
                assert!(matches!(index.locate(&[7, byte]), Location::Within(block) if block == (start..start + 1)), "{byte} of {count}");
            }
            assert!(matches!(index.locate(&[7, 2 * count - 1]), Location::After));
            assert!(matches!(index.locate(&[8]), Location::After));
        }
    }

    #[test]
    fn an_index_whose_whole_keys_do_not_rise_or_fit_no_block_is_malformed() {
        for last in [vec![0], vec![1], vec![9; BLOCK_BYTES_MAX + 1]] {
            let keys: Vec<_> = (1..=8).map(|byte| vec![byte]).chain([last]).collect();
            assert!(decode(&keys).is_none());
        }
    }
}
