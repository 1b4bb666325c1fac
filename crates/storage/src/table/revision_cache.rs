//! [`RevisionCache`]: the cells of the keys that batches expected of late.
//!
//! Most of what a batch expects is what the batch before it expected (the caller's token, the mounts, the seal epoch), or what it writes
//! itself, which must be looked at once more to be counted out. A look here costs a tenth of a search of layers and file.
//!
//! Always: what it says of a key is what the table holds after all that was applied; a key that it does not know says nothing. At most
//! twice [`KEYS_MAX`] keys of at most [`KEY_BYTES_MAX`] bytes, with values of at most [`VALUE_BYTES_MAX`].
//! Knows no file, and no moments: it is for applies only, of which there is one at a time.

use bytes::Bytes;
use types::{LruMap, Revision};

use super::Cell;

/// Keys that are kept, and at most as many again that were used before those. Few enough to stay in the processor's cache.
const KEYS_MAX: usize = 512;
/// Longer keys are looked up each time.
const KEY_BYTES_MAX: usize = 512;
/// Of a cell with a longer value only the revision is kept.
const VALUE_BYTES_MAX: usize = 1024;

/// What a key holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fact {
    /// There is certainly no such key.
    Absent,
    /// All of it.
    Cell(Cell),
    /// A cell too large to keep.
    Large(Revision),
}

impl Fact {
    fn of(cell: Option<&Cell>) -> Fact {
        match cell {
            None => Fact::Absent,
            Some(cell) if cell.value.len() <= VALUE_BYTES_MAX => Fact::Cell(cell.clone()),
            Some(cell) => Fact::Large(cell.revision),
        }
    }

    /// [`Revision::ABSENT`] when there is no such key.
    pub(super) fn revision(&self) -> Revision {
        match self {
            Fact::Absent => Revision::ABSENT,
            Fact::Cell(cell) => cell.revision,
            Fact::Large(revision) => *revision,
        }
    }
}

/// What is known of the keys that were expected last.
pub(super) struct RevisionCache(LruMap<Bytes, Fact>);

impl Default for RevisionCache {
    fn default() -> RevisionCache {
        RevisionCache(LruMap::new(KEYS_MAX))
    }
}

impl RevisionCache {
    /// What a key holds, if that is known.
    pub(super) fn find(&mut self, key: &[u8]) -> Option<Fact> {
        self.0.find(key)
    }

    /// Learns what a key holds that somebody expected.
    pub(super) fn learn(&mut self, key: &[u8], cell: Option<&Cell>) {
        if key.len() <= KEY_BYTES_MAX {
            // A copy, because the key may be a small part of a large message.
            self.0.insert(Bytes::copy_from_slice(key), Fact::of(cell));
        }
    }

    /// A key was written or deleted: what is known of it changes, and what is not known stays so.
    pub(super) fn change(&mut self, key: &[u8], cell: Option<&Cell>) {
        if let Some(known) = self.0.get_mut(key) {
            *known = Fact::of(cell);
        }
    }

    /// Forgets all: the table was replaced.
    pub(super) fn clear(&mut self) {
        *self = RevisionCache::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cell(revision: u64) -> Cell {
        Cell { revision: Revision(revision), value: Bytes::from_static(b"v") }
    }

    #[test]
    fn what_changes_is_known_only_if_it_was() {
        let mut known = RevisionCache::default();
        known.change(b"a", Some(&cell(1)));
        assert_eq!(known.find(b"a"), None);
        known.learn(b"a", None);
        assert_eq!(known.find(b"a"), Some(Fact::Absent));
        known.change(b"a", Some(&cell(7)));
        assert_eq!(known.find(b"a"), Some(Fact::Cell(cell(7))));
        let large = Cell { revision: Revision(8), value: Bytes::from(vec![0; VALUE_BYTES_MAX + 1]) };
        known.change(b"a", Some(&large));
        assert_eq!(known.find(b"a"), Some(Fact::Large(Revision(8))));
        known.change(b"a", None);
        assert_eq!(known.find(b"a").map(|fact| fact.revision()), Some(Revision::ABSENT));
        known.clear();
        assert_eq!(known.find(b"a"), None);
        known.learn(&[0; KEY_BYTES_MAX + 1], None);
        assert_eq!(known.find(&[0; KEY_BYTES_MAX + 1]), None);
    }
}
