//! A log of the most recent record changes at this node, for subscribers.
//!
//! Always: a change is here before anybody can learn that it was applied, and stays as encrypted as the table has it. The oldest changes are dropped
//! when the log exceeds its memory limit, and all of them when a snapshot replaces the table. Reading from a revision that was dropped returns `None`.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use crypto::SecretBytes;
use raft::watch;
use storage::{Batch, Write};
use types::{Index, Revision};

use crate::barrier::{AccessError, Barrier};
use crate::key::AREA_SEALED;
use crate::keys::Keys;
use crate::name::Name;
use crate::view::{View, ViewError, open_name, unopened};

/// Bytes of names and values that are remembered, about.
const BYTES_MAX: usize = 8 << 20;
/// What a change takes beside its encoded writes, about.
const CHANGE_BYTES: usize = 72;
/// The maximum number of changes that one read returns.
const CHANGES_MAX: usize = 500;

/// What one commit has written.
pub struct Change {
    /// The revision of everything that it wrote.
    pub revision: Revision,
    /// The records, in the order in which they were written.
    pub records: Vec<ChangedRecord>,
}

/// A record that was written or deleted.
pub struct ChangedRecord {
    /// Its name from the root.
    pub name: Name,
    write: Write,
    keys: Arc<Keys>,
}

impl ChangedRecord {
    /// What was written; `None`: the record was deleted.
    pub fn value(&self) -> Result<Option<SecretBytes>, ViewError> {
        let Some(value) = &self.write.value else { return Ok(None) };
        let opened = self.keys.with(|keyring| keyring.open_value(&self.write.key, value)).ok_or(ViewError::Sealed)?;
        opened.map(Some).map_err(unopened)
    }
}

#[derive(Clone)]
struct SealedChange {
    revision: Revision,
    /// An encoded [`Batch`]. It is a copy, because the applied writes are parts of a much larger message.
    writes: Bytes,
}

impl SealedChange {
    fn bytes(&self) -> usize {
        CHANGE_BYTES + self.writes.len()
    }
}

#[derive(Default)]
struct Recent {
    changes: VecDeque<SealedChange>,
    bytes: usize,
    /// Every change after this revision is here. `None`: nothing was applied since the node started.
    complete_after: Option<Revision>,
}

impl Recent {
    fn forget_all(&mut self, until: Revision) {
        *self = Recent { complete_after: Some(until), ..Recent::default() };
    }
}

/// The most recent changes. The apply observer appends to it.
pub(crate) struct ChangeLog {
    recent: Mutex<Recent>,
    newest: watch::Sender<Revision>,
}

impl ChangeLog {
    pub(crate) fn new() -> ChangeLog {
        ChangeLog { recent: Mutex::default(), newest: watch::Sender::new(Revision::ABSENT) }
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A batch is being applied.
    pub(crate) fn applied(&self, index: Index, batch: &Batch) {
        let records = batch.writes.iter().filter(|write| write.key.first() == Some(&AREA_SEALED));
        let records = Batch { expectations: Vec::new(), writes: records.cloned().collect() };
        let revision = Revision::at(index);
        // Encoded before the lock is taken: subscribers must not wait for a large copy.
        let writes = (!records.writes.is_empty()).then(|| records.encode().expect("a part of an applied batch keeps all limits"));
        {
            let mut recent = self.recent();
            recent.complete_after.get_or_insert(Revision(index.0));
            let Some(writes) = writes else { return };
            let change = SealedChange { revision, writes };
            recent.bytes += change.bytes();
            recent.changes.push_back(change);
            while recent.bytes > BYTES_MAX
                && let Some(forgotten) = recent.changes.pop_front()
            {
                recent.bytes -= forgotten.bytes();
                recent.complete_after = Some(forgotten.revision);
            }
        }
        self.newest.send_replace(revision);
    }

    /// The table is another one, applied up to `index`.
    pub(crate) fn replaced(&self, index: Index) {
        self.recent().forget_all(Revision::at(index));
        self.newest.send_replace(Revision::at(index));
    }

    /// The revision of the newest change, and each later one.
    pub(crate) fn watch(&self) -> watch::Receiver<Revision> {
        self.newest.subscribe()
    }

    /// The first changes after `after` that `view` has, the oldest first. `None`: some of them were forgotten.
    pub(crate) fn after(&self, view: &View, after: Revision) -> Result<Option<Vec<Change>>, ViewError> {
        let here = view.revision()?;
        let sealed: Vec<SealedChange> = {
            let recent = self.recent();
            if after < recent.complete_after.unwrap_or(here) {
                return Ok(None);
            }
            let from = recent.changes.partition_point(|change| change.revision <= after);
            let known = recent.changes.range(from..).take_while(|change| change.revision <= here);
            known.take(CHANGES_MAX).cloned().collect()
        };
        let open = |write: Write| {
            let name = view.keys().with(|keyring| open_name(keyring, &write.key, 1)).ok_or(ViewError::Sealed)??;
            Ok(ChangedRecord { name, write, keys: Arc::clone(view.keys()) })
        };
        let changes = sealed.into_iter().map(|SealedChange { revision, writes }| {
            let writes = Batch::decode(&writes).expect("it was encoded here").writes;
            let records = writes.into_iter().map(open).collect::<Result<_, ViewError>>()?;
            Ok(Change { revision, records })
        });
        match changes.collect() {
            // Every record is under new keys since.
            Err(ViewError::Name(_)) => Ok(None),
            changes => changes.map(Some),
        }
    }
}

impl Barrier {
    /// The first changes after `after` that `view` has, the oldest first. Empty: there is none. `None`: this node does not remember some of them.
    pub fn changes_after(&self, view: &View, after: Revision) -> Result<Option<Vec<Change>>, AccessError> {
        match self.inner.apply_observer.changes.after(view, after) {
            Ok(changes) => Ok(changes),
            Err(ViewError::Sealed) => Err(AccessError::Sealed),
            Err(error) => {
                tracing::warn!(%error, "read the last changes");
                Ok(None)
            }
        }
    }

    /// Waits until a record was written after `after`, or this node is sealed.
    pub async fn changed(&self, after: Revision) {
        let (mut newest, mut open) = (self.inner.apply_observer.changes.watch(), self.watch_open());
        tokio::select! {
            _ = newest.wait_for(|newest| *newest > after) => {}
            _ = open.wait_for(|open| !*open) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Plan;
    use crate::testing::MemoryBarrier;

    fn put(barrier: &MemoryBarrier, name: &str, bytes: usize) -> Revision {
        let mut plan = Plan::new();
        plan.put(Name::new(name), SecretBytes::from(vec![7; bytes]));
        barrier.commit_at(&barrier.view(), &plan).unwrap()
    }

    fn names(changes: &[Change]) -> Vec<(u64, &str)> {
        changes.iter().flat_map(|change| change.records.iter().map(|record| (change.revision.0, record.name.as_str()))).collect()
    }

    #[test]
    fn changes_are_told_in_their_order_with_names_and_values() {
        let barrier = MemoryBarrier::new(1);
        let first = put(&barrier, "a/b", 3);
        let mut plan = Plan::new();
        plan.delete(Name::new("a/b"));
        plan.put(Name::new("c"), SecretBytes::from(vec![1]));
        let second = barrier.commit_at(&barrier.view(), &plan).unwrap();
        let changes = barrier.changes_after(&barrier.view(), Revision(first.0 - 1)).unwrap();
        assert_eq!(names(&changes), [(first.0, "a/b"), (second.0, "a/b"), (second.0, "c")]);
        assert_eq!(changes[0].records[0].value().unwrap().unwrap().expose(), [7, 7, 7]);
        assert!(changes[1].records[0].value().unwrap().is_none(), "deleted");
        assert!(barrier.changes_after(&barrier.view(), second).unwrap().is_empty());
    }

    #[test]
    fn a_view_from_before_has_no_later_change() {
        let barrier = MemoryBarrier::new(1);
        let first = put(&barrier, "a", 1);
        let view = barrier.view();
        put(&barrier, "b", 1);
        assert!(barrier.changes_after(&view, first).unwrap().is_empty());
        assert_eq!(barrier.changes_after(&barrier.view(), first).unwrap().len(), 1);
    }

    #[test]
    fn who_asks_for_what_was_forgotten_is_told_so() {
        let barrier = MemoryBarrier::new(1);
        let first = put(&barrier, "a", 1);
        let large: Vec<Revision> = (0..9).map(|_| put(&barrier, "large", 1 << 20)).collect();
        assert!(barrier.changes_after(&barrier.view(), first).is_none());
        let last = large[7];
        assert_eq!(barrier.changes_after(&barrier.view(), last).unwrap().len(), 1);
    }
}
