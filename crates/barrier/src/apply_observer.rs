//! What the barrier hears from apply: that the cluster was sealed, and that the keyring is another one.
//!
//! Always: both are heard before anybody can learn that they were applied.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use prost::Message;
use proto::stored;
use raft::Observer;
use storage::{Batch, TableView};
use tokio::time::Instant;
use types::{Index, Revision};

use crate::ceremony::{Ceremony, Effect, Event, Splits};
use crate::changes::ChangeLog;
use crate::journal::{Act, Entry, Journal, SealScope};
use crate::key::AREA_SEALED;
use crate::keys::{EpochEffect, Keys};
use crate::records;
use crate::seals::Seals;

/// Hears every applied change, on behalf of one barrier. Made before Raft starts, and given to it.
pub struct ApplyObserver {
    pub(crate) keys: Arc<Keys>,
    pub(crate) journal: Arc<dyn Journal>,
    /// The shares that were entered here: a seal throws them away, and other seals make some of them void.
    ceremony: Mutex<Ceremony>,
    pub(crate) changes: ChangeLog,
    /// Which records were written since somebody began to follow them; `None`: nobody does.
    followed: Mutex<Option<Followed>>,
}

/// Records that were written.
#[derive(Default)]
struct Followed {
    keys: HashSet<Bytes>,
    /// There were more than are remembered, or the table is another one.
    is_lost: bool,
}

/// Records that are remembered for who follows them, at most.
const FOLLOWED_MAX: usize = 1_000_000;

/// Follows which records are written, until it is dropped.
pub(crate) struct Follower(Arc<ApplyObserver>);

impl Follower {
    /// The storage keys of the records that were written or deleted since the last call; `None` if that cannot be told.
    pub(crate) fn take(&self) -> Option<HashSet<Bytes>> {
        let mut followed = self.0.followed();
        let followed = followed.as_mut()?;
        (!followed.is_lost).then(|| std::mem::take(&mut followed.keys))
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        *self.0.followed() = None;
    }
}

impl ApplyObserver {
    /// For a barrier that is sealed, and records acts on the keys in `journal`.
    pub fn new(journal: Arc<dyn Journal>) -> Arc<ApplyObserver> {
        Arc::new(ApplyObserver {
            keys: Arc::new(Keys::sealed()),
            journal,
            ceremony: Mutex::default(),
            changes: ChangeLog::new(),
            followed: Mutex::default(),
        })
    }

    fn followed(&self) -> MutexGuard<'_, Option<Followed>> {
        self.followed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers which records are written from now on. One follower at a time.
    pub(crate) fn follow(self: &Arc<ApplyObserver>) -> Follower {
        *self.followed() = Some(Followed::default());
        Follower(Arc::clone(self))
    }

    pub(crate) fn ceremony(&self) -> MutexGuard<'_, Ceremony> {
        self.ceremony.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the ceremonies what has happened.
    pub(crate) fn feed(&self, event: Event) -> Vec<Effect> {
        self.ceremony().step(event, Instant::now())
    }

    /// Writes an act down. One that cannot be written down happens all the same: a cluster that does not open because a disk is full helps
    /// nobody, and what an open cluster does to its keys is in the audit log as well, without which it is not done.
    pub(crate) fn record(&self, entry: Entry) {
        if let Err(error) = self.journal.record(entry) {
            tracing::error!(%error, "an act on the keys is NOT in this node's journal");
        }
    }

    /// Seals this node although nobody has asked for it, and journals the reason. Does nothing if the node has no keys.
    pub(crate) fn seal_itself(&self, reason: &str) {
        if self.keys.seal() {
            self.feed(Event::Sealed);
            self.record(Entry::new(Act::Sealed { scope: SealScope::Node }).outcome(format!("done by itself: {reason}")));
        }
    }

    fn sealed_at(&self, value: &Bytes) {
        let epoch = match stored::SealEpoch::decode(value.clone()) {
            Ok(record) => record.epoch,
            Err(error) => {
                tracing::error!(%error, "the seal epoch is malformed: sealing");
                self.seal_itself("the seal epoch is malformed");
                // A malformed epoch may be a seal, so discard the entered shares even if this node is sealed.
                self.feed(Event::Sealed);
                return;
            }
        };
        let effect = self.keys.seal_before(epoch);
        if effect != EpochEffect::Known {
            self.feed(Event::Sealed);
        }
        if effect == EpochEffect::Wiped {
            let sealed = Entry::new(Act::Sealed { scope: SealScope::Cluster });
            self.record(sealed.outcome("done by an entry in the log: a seal at another node, a forced restore or its undoing"));
            tracing::info!(epoch, "sealed by an entry in the log");
        }
    }
}

impl ApplyObserver {
    /// Whether the names in a table open by the keys that are here, as far as the first one tells.
    fn knows_names(&self, table: &dyn TableView) -> bool {
        let first = table.scan(Bound::Included(&[AREA_SEALED]), Bound::Excluded(&[AREA_SEALED + 1]), 1);
        let Ok([(first, _)]) = first.as_deref() else { return true };
        self.keys.with(|keyring| keyring.open_child(first, 1).is_ok()).unwrap_or(true)
    }

    /// Takes notice of a restore, also of one before this node's start.
    pub(crate) fn restored(&self, value: Option<&Bytes>) {
        let is_unfinished = |value: &Bytes| match stored::RestoredCluster::decode(value.clone()) {
            Ok(record) => record.unfinished,
            Err(error) => {
                tracing::error!(%error, "the record of the last restore is malformed: this node does not open");
                true
            }
        };
        self.keys.set_unfinished(value.is_some_and(is_unfinished));
    }
}

impl Observer for ApplyObserver {
    fn applied(&self, index: Index, batch: &Batch) {
        self.changes.applied(index, batch);
        if let Some(followed) = &mut *self.followed() {
            let records = batch.writes.iter().filter(|write| write.key.first() == Some(&AREA_SEALED));
            followed.keys.extend(records.map(|write| write.key.clone()));
            followed.is_lost |= followed.keys.len() > FOLLOWED_MAX;
        }
        for write in &batch.writes {
            if write.key == records::restored_key() {
                self.restored(write.value.as_ref());
            }
            let Some(value) = &write.value else { continue };
            if write.key == records::epoch_key() {
                self.sealed_at(value);
            } else if write.key == records::keyring_key() {
                self.keys.renew(value, Revision::at(index));
            } else if write.key == records::seals_key()
                && let Ok(seals) = Seals::decode(value.clone())
            {
                self.feed(Event::SealsRead(Splits::of(&seals, Revision::at(index))));
            }
        }
    }

    fn replacing(&self, key: &[u8], revision: Revision, value: &[u8]) {
        if key == records::keyring_key() {
            self.keys.expect_table(value, revision);
        }
    }

    fn replaced(&self, table: &dyn TableView) {
        self.changes.replaced(table.index().ok().flatten().unwrap_or_default());
        if let Some(followed) = &mut *self.followed() {
            followed.is_lost = true;
        }
        match table.get(&records::restored_key()) {
            Ok(cell) => self.restored(cell.map(|cell| cell.value).as_ref()),
            Err(error) => {
                tracing::error!(%error, "the record of the last restore cannot be read: sealing");
                self.seal_itself("the record of the last restore cannot be read");
            }
        }
        match (table.get(&records::epoch_key()), table.get(&records::keyring_key())) {
            (Ok(epoch), Ok(keyring)) => {
                if let Some(epoch) = epoch {
                    self.sealed_at(&epoch.value);
                }
                if let Some(keyring) = keyring {
                    self.keys.renew(&keyring.value, keyring.revision);
                    if self.keys.is_behind() && !self.knows_names(table) {
                        tracing::error!(
                            "every record is under keys that this node has not got, as it was cut off: it is sealed, and has to be unsealed"
                        );
                        self.seal_itself("it has missed a rekey and a re-encryption");
                    }
                }
            }
            (Err(error), _) | (_, Err(error)) => {
                tracing::error!(%error, "the seal epoch or the keyring cannot be read: sealing");
                self.seal_itself("the seal epoch or the keyring cannot be read");
            }
        }
    }
}
