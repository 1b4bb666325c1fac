//! [`Entry`]: the encoding of sorted keys in a run's blocks and in its index. A key is stored without the prefix that it shares with the key before.
//!
//! Always: every length is compared with the bytes that are left before it is used.
//! Knows no files and no checksums. Layout: `docs/storage-format.md`, "Table".

use std::cmp::Ordering;

use crate::codec::common_prefix_bytes;

/// One stored key with its number and value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Entry<'a> {
    /// Length of the prefix that the key shares with the previous key.
    pub(super) shared: usize,
    /// The rest of the key.
    pub(super) suffix: &'a [u8],
    /// In a block, the cell's revision. In the index, the block's offset.
    pub(super) number: u64,
    /// `None` in a tombstone, and in the index.
    pub(super) value: Option<&'a [u8]>,
}

impl<'a> Entry<'a> {
    /// The entry of `key`, which follows `previous`. With an empty `previous` it holds the whole key.
    pub(super) fn new(previous: &[u8], key: &'a [u8], number: u64, value: Option<&'a [u8]>) -> Entry<'a> {
        let shared = common_prefix_bytes(previous, key);
        Entry { shared, suffix: &key[shared..], number, value }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, self.shared as u64);
        put_varint(out, self.suffix.len() as u64);
        put_varint(out, self.number);
        put_varint(out, self.value.map_or(0, |value| value.len() as u64 + 1));
        out.extend_from_slice(self.suffix);
        out.extend_from_slice(self.value.unwrap_or_default());
    }

    /// Takes an entry off the front of `bytes`. `None`: they end, or are malformed.
    pub(super) fn decode(bytes: &mut &'a [u8]) -> Option<Entry<'a>> {
        let shared = usize::try_from(take_varint(bytes)?).ok()?;
        let suffix_bytes = usize::try_from(take_varint(bytes)?).ok()?;
        let number = take_varint(bytes)?;
        let value_bytes = usize::try_from(take_varint(bytes)?).ok()?.checked_sub(1);
        let suffix = bytes.split_off(..suffix_bytes)?;
        let value = match value_bytes {
            Some(length) => Some(bytes.split_off(..length)?),
            None => None,
        };
        Some(Entry { shared, suffix, number, value })
    }
}

/// Compares consecutive entries with one key, without assembling their keys.
pub(super) struct Search<'a> {
    wanted: &'a [u8],
    /// Length of the prefix that `wanted` shares with the last compared key.
    matched: usize,
}

impl Search<'_> {
    pub(super) fn new(wanted: &[u8]) -> Search<'_> {
        Search { wanted, matched: 0 }
    }

    /// Orders the entry's key against the wanted one. The first entry must hold a whole key, and no earlier entry may have been greater.
    pub(super) fn compare(&mut self, entry: &Entry<'_>) -> Ordering {
        if entry.shared > self.matched {
            // It has the byte that made the previous key smaller.
            return Ordering::Less;
        }
        let rest = &self.wanted[entry.shared..];
        let common = common_prefix_bytes(entry.suffix, rest);
        self.matched = entry.shared + common;
        entry.suffix.get(common).cmp(&rest.get(common))
    }
}

/// Unsigned LEB128 (DWARF 5, section 7.6).
fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    while shift < u64::BITS {
        let byte = *bytes.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All strings of up to four bytes from three letters, in order.
    fn keys() -> Vec<Vec<u8>> {
        let mut keys = vec![Vec::new()];
        for at in 0..40 {
            let key = keys[at].clone();
            keys.extend([0, 7, 255].map(|byte| [&key[..], &[byte]].concat()));
        }
        keys.sort();
        keys
    }

    #[test]
    fn a_search_orders_like_whole_keys() {
        let keys = keys();
        for (step, restart) in [(1, 1000), (2, 5), (7, 3)] {
            let stored: Vec<_> = keys.iter().step_by(step).collect();
            for wanted in &keys {
                let mut search = Search::new(wanted);
                for (at, key) in stored.iter().enumerate() {
                    let previous = if at % restart == 0 { &[][..] } else { stored[at - 1] };
                    let order = search.compare(&Entry::new(previous, key, 0, None));
                    assert_eq!(order, (*key).cmp(wanted), "{key:?} after {previous:?} against {wanted:?}");
                    if order == Ordering::Greater {
                        break;
                    }
                }
            }
        }
    }

    #[test]
    fn an_entry_decodes_to_itself_and_a_part_of_it_to_nothing() {
        for (number, value) in [(0, None), (127, Some(&[][..])), (128, Some(&[9; 200][..])), (u64::MAX, None)] {
            let entry = Entry::new(b"abc", b"abde", number, value);
            let mut bytes = Vec::new();
            entry.encode(&mut bytes);
            assert_eq!(Entry::decode(&mut &bytes[..]), Some(entry));
            (0..bytes.len()).for_each(|length| assert_eq!(Entry::decode(&mut &bytes[..length]), None, "{length}"));
        }
        assert_eq!(Entry::decode(&mut &[0xff; 64][..]), None);
    }
}
