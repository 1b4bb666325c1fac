//! [`Filter`]: a run's Bloom filter. Lets a lookup skip the runs that do not have its key.
//!
//! Always: it contains every key that it was built from, and about one in 200 others.
//! A split block Bloom filter, as in Apache Parquet's format ("BloomFilter.md"): a lookup reads one cache line.

use bytes::Bytes;

use super::chunks::Chunks;

/// Eight words of 32 bits. A key sets one bit in each word of one block.
const BLOCK_BYTES: usize = 32;
const BITS_PER_KEY: usize = 12;
/// Parquet's odd constants, one for each word.
const SALT: [u32; 8] = [0x47b6_137b, 0x4497_4d91, 0x8824_ad5b, 0xa2b7_289d, 0x7054_95c7, 0x2df1_424b, 0x9efc_4947, 0x5c6b_fb31];

/// The hash of a key, computed once for the filters of all runs. Keys are ciphertext, so nobody can choose keys that collide.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash(pub(super) u32);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> KeyHash {
        KeyHash(crc32c::crc32c(key))
    }

    /// The offset of the key's block in a filter of `filter_bytes`, and the bit in each of its words.
    fn bits(self, filter_bytes: usize) -> (usize, [u32; 8]) {
        // 2^64 divided by the golden ratio (Knuth, The Art of Computer Programming, section 6.4).
        let spread = u64::from(self.0).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let block = (spread * (filter_bytes / BLOCK_BYTES) as u64) >> 32;
        (block as usize * BLOCK_BYTES, SALT.map(|salt| 1 << (self.0.wrapping_mul(salt) >> 27)))
    }
}

/// One or more blocks, as they are stored.
pub(super) struct Filter(Bytes);

impl Filter {
    /// The length of the stored form of a filter of so many keys.
    pub(super) fn encoded_bytes(keys: usize) -> usize {
        (keys * BITS_PER_KEY).div_ceil(8 * BLOCK_BYTES).max(1) * BLOCK_BYTES
    }

    /// Appends the stored form of a filter of these keys.
    pub(super) fn encode(keys: Chunks<KeyHash>, out: &mut Vec<u8>) {
        let start = out.len();
        out.resize(start + Filter::encoded_bytes(keys.len()), 0);
        let filter = &mut out[start..];
        for key in keys.into_chunks().flatten() {
            let (offset, bits) = key.bits(filter.len());
            for (word, bit) in filter[offset..].as_chunks_mut().0.iter_mut().zip(bits) {
                *word = (u32::from_le_bytes(*word) | bit).to_le_bytes();
            }
        }
    }

    /// `None`: the bytes are not a whole number of blocks.
    pub(super) fn decode(bytes: Bytes) -> Option<Filter> {
        (!bytes.is_empty() && bytes.len().is_multiple_of(BLOCK_BYTES)).then_some(Filter(bytes))
    }

    /// Loads the key's block into the processor's cache. Nothing waits for the result, so the cache misses of several filters overlap.
    #[inline]
    pub(super) fn prefetch(&self, key: KeyHash) {
        let (offset, _) = key.bits(self.0.len());
        std::hint::black_box(self.0[offset]);
    }

    pub(super) fn may_contain(&self, key: KeyHash) -> bool {
        let (offset, bits) = key.bits(self.0.len());
        self.0[offset..].as_chunks().0.iter().zip(bits).all(|(word, bit)| u32::from_le_bytes(*word) & bit != 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_contains_its_keys_and_few_others() {
        let hash = |number: u32| KeyHash::of(format!("a long folder name/{number}").as_bytes());
        for count in [0, 1, 20_000] {
            let (mut keys, mut stored) = (Chunks::default(), Vec::new());
            keys.extend((0..count).map(hash));
            Filter::encode(keys, &mut stored);
            let filter = Filter::decode(stored.into()).unwrap();
            assert!((0..count).all(|number| filter.may_contain(hash(number))));
            let others = (count..count + 20_000).filter(|number| filter.may_contain(hash(*number))).count();
            assert!(others < 200, "{others} of 20 000 in a filter of {count}");
        }
    }
}
