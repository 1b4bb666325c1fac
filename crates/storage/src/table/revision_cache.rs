//! [`RevisionCache`]: the revisions of the keys that recent batches expected.
//!
//! Most of what a batch expects is what the batch before it expected: the caller's token, the mounts, the seal epoch.
//!
//! Always: a cached revision is the table's, after all that was applied. At most twice [`KEYS_MAX`] keys of at most [`KEY_BYTES_MAX`] bytes.
//! Knows no file, and no moments: it is for applies only, of which there is one at a time.

use types::{LruMap, Revision};

/// Keys that are kept, and at most as many again that were used before those. Few enough to stay in the processor's cache.
const KEYS_MAX: usize = 128;
/// Longer keys are looked up each time.
const KEY_BYTES_MAX: usize = 512;

/// Revisions by key. [`Revision::ABSENT`]: the key does not exist.
pub(super) struct RevisionCache(LruMap<Box<[u8]>, Revision>);

impl Default for RevisionCache {
    fn default() -> RevisionCache {
        RevisionCache(LruMap::new(KEYS_MAX))
    }
}

impl RevisionCache {
    /// The revision of a key, if it is cached.
    pub(super) fn find(&mut self, key: &[u8]) -> Option<Revision> {
        self.0.find(key)
    }

    /// Caches the revision of an expected key.
    pub(super) fn learn(&mut self, key: &[u8], revision: Revision) {
        if key.len() <= KEY_BYTES_MAX {
            self.0.insert(key.into(), revision);
        }
    }

    /// Updates a key that was written or deleted, if it is cached.
    pub(super) fn change(&mut self, key: &[u8], revision: Revision) {
        if let Some(known) = self.0.get_mut(key) {
            *known = revision;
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

    #[test]
    fn what_changes_is_known_only_if_it_was() {
        let mut known = RevisionCache::default();
        known.change(b"a", Revision(1));
        assert_eq!(known.find(b"a"), None);
        known.learn(b"a", Revision::ABSENT);
        assert_eq!(known.find(b"a"), Some(Revision::ABSENT));
        known.change(b"a", Revision(7));
        assert_eq!(known.find(b"a"), Some(Revision(7)));
        known.clear();
        assert_eq!(known.find(b"a"), None);
        known.learn(&[0; KEY_BYTES_MAX + 1], Revision(1));
        assert_eq!(known.find(&[0; KEY_BYTES_MAX + 1]), None);
    }
}
