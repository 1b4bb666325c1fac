//! A stream of cells that is stored in pieces: [`StreamEncoder`] cuts it, and [`StreamDecoder`] joins it.
//!
//! Always: keys rise; a piece may end anywhere; every length is checked before it is used. Each side holds at most one piece and one cell.
//! Knows no table. Layout: `docs/storage-format.md`, "Adoption".

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::batch::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::codec::{common_prefix_bytes, length_field};

/// The length of every piece but the last, in bytes.
const PIECE_BYTES: usize = (1 << 20) - 1024;

/// How a stream stores its keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyEncoding {
    /// Each key in full.
    Whole,
    /// Each key without the prefix that it shares with the previous one. Needs [`crate::feature_level::COMPRESSED_STAGING`].
    PrefixCompressed,
}

/// Takes cells by rising keys, and returns pieces.
pub struct StreamEncoder {
    keys: KeyEncoding,
    last_key: Vec<u8>,
    /// What is in no piece yet.
    rest: BytesMut,
}

impl StreamEncoder {
    /// An empty stream.
    pub fn new(keys: KeyEncoding) -> StreamEncoder {
        StreamEncoder { keys, last_key: Vec::new(), rest: BytesMut::new() }
    }

    /// Adds a cell. Its key must be above the previous one, or no decoder accepts the stream.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        // A buffer that grows step by step is copied and wiped each time.
        self.rest.reserve(PIECE_BYTES.next_power_of_two().saturating_sub(self.rest.len()));
        let mut suffix = key;
        if self.keys == KeyEncoding::PrefixCompressed {
            let shared = u16::try_from(common_prefix_bytes(&self.last_key, key)).unwrap_or(u16::MAX);
            self.rest.put_u16_le(shared);
            suffix = &key[shared.into()..];
            key.clone_into(&mut self.last_key);
        }
        self.rest.put_u32_le(length_field(suffix.len()));
        self.rest.put_u32_le(length_field(value.len()));
        self.rest.put_slice(suffix);
        self.rest.put_slice(value);
    }

    /// Takes the next piece, if it is full: a little less than 1 MiB.
    pub fn full_piece(&mut self) -> Option<Bytes> {
        (self.rest.len() >= PIECE_BYTES).then(|| self.rest.split_to(PIECE_BYTES).freeze())
    }

    /// Takes what is left after the last full piece, if anything.
    pub fn last_piece(&mut self) -> Option<Bytes> {
        (!self.rest.is_empty()).then(|| self.rest.split().freeze())
    }
}

/// Takes pieces in order, and returns cells.
pub(super) struct StreamDecoder {
    keys: KeyEncoding,
    last_key: Vec<u8>,
    /// The beginning of a cell that ends in a later piece.
    rest: Vec<u8>,
    is_malformed: bool,
}

impl StreamDecoder {
    pub(super) fn new(keys: KeyEncoding) -> StreamDecoder {
        StreamDecoder { keys, last_key: Vec::new(), rest: Vec::new(), is_malformed: false }
    }

    /// Visits the cells that end in this piece. After a malformed cell it visits no more.
    pub(super) fn push<E>(&mut self, piece: &[u8], visit: &mut impl FnMut(&[u8], &[u8]) -> Result<(), E>) -> Result<(), E> {
        if self.is_malformed {
            return Ok(());
        }
        let mut buffer = std::mem::take(&mut self.rest);
        buffer.extend_from_slice(piece);
        let mut unread = &buffer[..];
        while let Some((value, following)) = self.decode(unread) {
            visit(&self.last_key, value)?;
            unread = following;
        }
        buffer.drain(..buffer.len() - unread.len());
        self.rest = buffer;
        Ok(())
    }

    /// Reads the first cell's key into `last_key`, and returns its value and the bytes after it. `None`: it is incomplete or malformed.
    fn decode<'a>(&mut self, mut bytes: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let shared = match self.keys {
            KeyEncoding::Whole => 0,
            KeyEncoding::PrefixCompressed => usize::from(bytes.try_get_u16_le().ok()?),
        };
        let (suffix_bytes, value_bytes) = (bytes.try_get_u32_le().ok()? as usize, bytes.try_get_u32_le().ok()? as usize);
        self.require(shared <= self.last_key.len() && suffix_bytes <= KEY_BYTES_MAX - shared && value_bytes <= VALUE_BYTES_MAX)?;
        let (suffix, value) = (bytes.split_off(..suffix_bytes)?, bytes.split_off(..value_bytes)?);
        // This also refuses an empty key.
        self.require(suffix > &self.last_key[shared..])?;
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(suffix);
        Some((value, bytes))
    }

    fn require(&mut self, holds: bool) -> Option<()> {
        self.is_malformed |= !holds;
        holds.then_some(())
    }

    /// Whether the pieces so far are a valid stream that ends between two cells.
    pub(super) fn is_complete(&self) -> bool {
        !self.is_malformed && self.rest.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::KeyEncoding::{PrefixCompressed, Whole};
    use super::*;

    type Cells = Vec<(Vec<u8>, Vec<u8>)>;

    fn cells(pairs: &[(&str, &str)]) -> Cells {
        pairs.iter().map(|&(key, value)| (key.into(), value.into())).collect()
    }

    fn sample() -> Cells {
        cells(&[("a", "1"), ("ab", ""), ("b", "three")])
    }

    fn encode(keys: KeyEncoding, cells: &Cells) -> Vec<Bytes> {
        let (mut encoder, mut pieces) = (StreamEncoder::new(keys), Vec::new());
        for (key, value) in cells {
            encoder.push(key, value);
            pieces.extend(std::iter::from_fn(|| encoder.full_piece()));
        }
        pieces.extend(encoder.last_piece());
        pieces
    }

    fn decode(keys: KeyEncoding, stream: &[u8], piece_bytes: usize) -> Option<Cells> {
        let (mut decoder, mut found) = (StreamDecoder::new(keys), Vec::new());
        for piece in stream.chunks(piece_bytes) {
            let mut keep = |key: &[u8], value: &[u8]| {
                found.push((key.to_vec(), value.to_vec()));
                Ok::<_, ()>(())
            };
            decoder.push(piece, &mut keep).unwrap();
        }
        decoder.is_complete().then_some(found)
    }

    #[test]
    fn golden_streams_decode_however_they_are_cut_and_end_only_between_cells() {
        for (keys, file, ends) in [
            (Whole, "golden/storage/adoption-v3.stream.bin", [10, 20]),
            (PrefixCompressed, "golden/storage/adoption-v6.stream.bin", [12, 23]),
        ] {
            let stream = crate::golden::check(file, &encode(keys, &sample()).concat());
            for piece_bytes in 1..=stream.len() {
                assert_eq!(decode(keys, &stream, piece_bytes), Some(sample()), "{keys:?}, {piece_bytes}");
            }
            assert!((1..stream.len()).filter(|length| decode(keys, &stream[..*length], 100).is_some()).eq(ends), "{keys:?}");
        }
    }

    #[test]
    fn the_longest_keys_and_values_of_several_pieces_come_back() {
        let key = |last| [vec![7; KEY_BYTES_MAX - 1], vec![last]].concat();
        let cells = vec![(key(1), vec![1; 2 * PIECE_BYTES]), (key(2), vec![2])];
        for keys in [Whole, PrefixCompressed] {
            let pieces = encode(keys, &cells);
            assert!(pieces.iter().map(|piece| piece.len() == PIECE_BYTES).eq([true, true, false]));
            assert!(decode(keys, &pieces.concat(), PIECE_BYTES).unwrap() == cells);
        }
    }

    #[test]
    fn keys_that_are_empty_or_too_long_or_do_not_rise_are_refused() {
        let too_long = "a".repeat(KEY_BYTES_MAX + 1);
        for keys in [Whole, PrefixCompressed] {
            for (first, second) in [("", "a"), ("a", "a"), ("ab", "a"), ("ab", "aa"), ("b", "a"), ("aa", &too_long)] {
                let stream = encode(keys, &cells(&[(first, "1"), (second, "2"), ("z", "3")])).concat();
                assert!(decode(keys, &stream, 7).is_none(), "{keys:?}, after {first:?}");
            }
        }
    }

    #[test]
    fn a_stream_with_any_byte_changed_is_refused_or_has_rising_keys_however_it_is_cut() {
        for keys in [Whole, PrefixCompressed] {
            let stream = encode(keys, &sample()).concat();
            for (at, byte) in (0..stream.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut changed = stream.clone();
                changed[at] = byte;
                let cells = decode(keys, &changed, changed.len());
                assert_eq!(decode(keys, &changed, 1), cells, "{keys:?}, {byte} at {at}");
                assert!(cells.is_none_or(|cells| cells.is_sorted_by(|one, next| one.0 < next.0)), "{keys:?}, {byte} at {at}");
            }
        }
    }

    #[test]
    fn nothing_is_buffered_after_an_impossible_length() {
        for head in [[1, 0, 1, 0, 0, 0, 0, 0, 0, 0], [0, 0, 1, 0, 1, 0, 0, 0, 0, 0], [0, 0, 1, 0, 0, 0, 1, 0, 0, 1]] {
            let mut decoder = StreamDecoder::new(PrefixCompressed);
            for piece in [&head[..], &[1; 100]] {
                decoder.push(piece, &mut |_, _| Err("a cell")).unwrap();
            }
            assert!(decoder.is_malformed && decoder.rest.len() <= head.len(), "{head:?}");
        }
    }
}
