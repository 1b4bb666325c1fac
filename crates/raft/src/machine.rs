//! Openraft's view of the table: applies committed entries, makes and installs snapshots.
//!
//! Always: what an observer hears comes after the table has applied it and before anyone can wait for it to be applied.
//! Apply sees only the entry: no clock, no randomness. What is of a feature level that this release does not know ends Raft before it
//! changes anything.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use storage::feature_level::{LevelError, LevelRecord};
use storage::proof::Need;
use storage::quarantine::{Scope, mark_corrupt};
use storage::snapshot::CreateError;
use storage::table::{ApplyError, ReadError};
use storage::{Batch, Change, Committed, Outcome, Table, TableView};
use types::{FeatureLevels, Index, Position, Revision};

use crate::check::Checkpoints;
use crate::codec;
use crate::config::{Answer, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::data_folder::DataFolder;
use crate::proofs::Proofs;
use crate::replica::snapshots::{SharedSnapshots, Snapshot};
use crate::start::StartError;
use crate::watch;

/// Entries applied in one transaction of the table, at most.
const APPLY_ENTRIES_MAX: usize = 1024;

/// Hears what was applied. Called inside apply: it must be quick, and must not call back into Raft.
pub trait Observer: Send + Sync + 'static {
    /// A batch was applied by this entry (conflicts are not told).
    fn applied(&self, index: Index, batch: &Batch);
    /// The whole table is about to be replaced, unless the entry that does it turns out void: this is one of the cells in clear that it would have.
    /// Told before anybody can read the new table.
    fn replacing(&self, _key: &[u8], _revision: Revision, _value: &[u8]) {}
    /// The whole table was replaced, by a snapshot's content or by what was staged: `table` is the state after it.
    fn replaced(&self, table: &dyn TableView);
}

/// Why the table cannot be used together with the log.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OpenError {
    #[error("{}, the log begins after {purged}, and no snapshot in {} fills the gap", standing(applied), folder.display())]
    Gap { applied: Option<Position>, purged: Position, folder: PathBuf },
    #[error("read the kept snapshot")]
    Snapshot(#[source] storage::snapshot::SnapshotError),
    #[error("restore the table from the kept snapshot")]
    Restore(#[source] storage::table::ReplaceError),
    #[error(transparent)]
    Level(#[from] LevelError),
    #[error("read the table")]
    Table(#[source] storage::table::ReadError),
}

fn standing(applied: &Option<Position>) -> String {
    applied.map_or_else(|| "the table is empty".to_owned(), |applied| format!("the table stands at {applied}"))
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> StartError {
        use storage::snapshot::SnapshotError;
        use storage::table::ReplaceError;
        match error {
            OpenError::Gap { .. } => StartError::Incomplete(error.into()),
            OpenError::Snapshot(SnapshotError::Corrupt { .. })
            | OpenError::Restore(ReplaceError::Snapshot(SnapshotError::Corrupt { .. })) => StartError::Snapshot(error.into()),
            OpenError::Snapshot(_) | OpenError::Restore(_) | OpenError::Level(_) | OpenError::Table(_) => StartError::State(error.into()),
        }
    }
}

/// The cluster's feature level as the table has it.
pub(crate) struct Level {
    /// What this binary knows.
    pub(crate) known: FeatureLevels,
    pub(crate) record: watch::Sender<LevelRecord>,
}

/// The state machine.
pub(crate) struct Machine {
    table: Arc<dyn Table>,
    snapshots: SharedSnapshots,
    observer: Arc<dyn Observer>,
    applied: watch::Sender<Option<Index>>,
    level: Level,
    checkpoints: Checkpoints,
    proofs: Arc<Proofs>,
    damage: Damage,
}

/// Where it is written down that the table is damaged: the next start moves it aside and rebuilds it.
#[derive(Clone, Default)]
struct Damage(Option<Arc<DataFolder>>);

impl Damage {
    fn note(&self, error: &ReadError) {
        let Some(folder) = self.0.as_ref().filter(|_| error.is_damage()) else { return };
        let reason = error.to_string();
        tracing::error!(reason, "the table is damaged: the node ends, and rebuilds it when it is started again");
        if let Err(error) = mark_corrupt(&**folder.disk(), folder.path(), Scope::Table, &reason) {
            tracing::error!(%error, "the damage could not be written down");
        }
    }

    fn of_apply(&self, error: ApplyError) -> io::Error {
        if let ApplyError::Read(error) = &error {
            self.note(error);
        }
        io::Error::other(error)
    }
}

impl Machine {
    /// Brings the table at least to where the log begins, from the kept snapshot if need be.
    pub(crate) fn open(
        table: Arc<dyn Table>,
        snapshots: SharedSnapshots,
        observer: Arc<dyn Observer>,
        applied: watch::Sender<Option<Index>>,
        level: Level,
        (checkpoints, proofs): (Checkpoints, Arc<Proofs>),
        purged: Option<Position>,
    ) -> Result<Machine, OpenError> {
        LevelRecord::of_table(&*table.view().map_err(OpenError::Table)?)?.check(level.known)?;
        let kept = snapshots.store().current().and_then(|info| info.applied.position);
        if kept > table.applied().position
            && let Some(mut reader) = snapshots.store().reader().map_err(OpenError::Snapshot)?
        {
            LevelRecord::of_snapshot(&reader)?.check(level.known)?;
            tracing::info!("{}: rebuilding it from snapshot and log", standing(&table.applied().position));
            table.replace(&mut reader).map_err(OpenError::Restore)?;
        }
        if let Some(kept) = kept {
            table.note_snapshot(kept);
        }
        let position = table.applied().position;
        match purged {
            Some(purged) if position < Some(purged) => {
                let folder = snapshots.store().folder().to_owned();
                Err(OpenError::Gap { applied: position, purged, folder })
            }
            _ => {
                let view = table.view().map_err(OpenError::Table)?;
                level.record.send_replace(LevelRecord::of_table(&*view)?);
                proofs.replaced(&*view).map_err(OpenError::Table)?;
                applied.send_replace(position.map(|position| position.index));
                Ok(Machine { table, snapshots, observer, applied, level, checkpoints, proofs, damage: Damage::default() })
            }
        }
    }

    /// With the data folder, in which it is written down when the table turns out to be damaged.
    pub(crate) fn in_folder(self, folder: Arc<DataFolder>) -> Machine {
        Machine { damage: Damage(Some(folder)), ..self }
    }

    fn publish(&self, index: Option<Index>) {
        self.applied.send_replace(index);
    }

    /// The level that an entry raises the cluster to, if it does and if this binary knows it.
    fn raised(&self, change: &Change) -> Result<Option<LevelRecord>, LevelError> {
        let Change::Batch(batch) = change else { return Ok(None) };
        let record = LevelRecord::of_batch(batch)?;
        if let Some(record) = &record {
            record.check(self.level.known)?;
        }
        Ok(record)
    }
}

/// An entry that was read and is to be applied.
struct Next {
    committed: Committed,
    /// What was proposed, with its proof.
    batch: Bytes,
    /// Whether it changes what the entries after it are judged by. It is applied by itself.
    is_alone: bool,
    responder: Option<ApplyResponder<TypeConfig>>,
}

/// The entry as the table takes it.
fn read_next((entry, responder): EntryResponder<TypeConfig>) -> Result<Next, io::Error> {
    let position = codec::position_of(&entry.log_id);
    let (change, batch) = match entry.payload {
        EntryPayload::Blank => (Change::Blank, Bytes::new()),
        EntryPayload::Membership(membership) => (Change::Membership(codec::encode_membership(&membership)), Bytes::new()),
        // Proposals were decoded once before they were proposed: one that cannot be now is damage or a newer format.
        EntryPayload::Normal(proposal) => (Change::decode(&proposal.batch).map_err(io::Error::other)?, proposal.batch),
    };
    let is_alone = Need::of(&change) == Need::Signature;
    Ok(Next { committed: Committed { position, change }, batch, is_alone, responder })
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotData = Snapshot;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.table.applied();
        let membership = codec::decode_membership(applied.membership.as_ref()).map_err(io::Error::other)?;
        Ok((applied.position.map(codec::log_id_of), membership))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let mut entries = entries.fuse();
        let mut next = entries.next().await.transpose()?.map(read_next).transpose()?;
        while next.is_some() {
            let (mut changes, mut responders, mut raised) = (Vec::new(), Vec::new(), Vec::new());
            // An entry without the proof that it needs changes nothing, at any replica.
            let mut is_refused = false;
            // What is there already: mostly one entry, or what was committed together.
            while let Some(item) = next.take() {
                if item.is_alone && !changes.is_empty() {
                    next = Some(item);
                    break;
                }
                let Next { mut committed, batch, is_alone, responder } = item;
                let index = committed.position.index;
                if is_alone && !self.proofs.permits(index, &batch, &committed.change) {
                    tracing::error!(
                        index = index.0,
                        "an entry would change records in clear, and has no proof by the keyring: it is ignored"
                    );
                    committed.change = Change::Blank;
                    is_refused = true;
                } else if !batch.is_empty() {
                    self.proofs.look_again(index, &batch);
                }
                if let Some(record) = self.raised(&committed.change).map_err(io::Error::other)? {
                    raised.push((changes.len(), record));
                }
                changes.push(committed);
                responders.push(responder);
                if is_alone {
                    break;
                }
                if changes.len() < APPLY_ENTRIES_MAX {
                    next = entries.next().now_or_never().flatten().transpose()?.map(read_next).transpose()?;
                }
            }
            if self.table.is_full() {
                // Applying would wait for the disk, and so would everything else on this thread.
                let table = Arc::clone(&self.table);
                blocking(move || table.flush().map(drop).map_err(io::Error::other)).await?;
            }
            let outcomes = if changes.iter().any(|change| matches!(change.change, Change::Adopt(_))) {
                for change in &changes {
                    if let Change::Adopt(adoption) = &change.change {
                        let written = adoption.batch.writes.iter().filter_map(|write| Some((&write.key, write.value.as_ref()?)));
                        written.for_each(|(key, value)| self.observer.replacing(key, Revision::at(change.position.index), value));
                    }
                }
                // It moves every cell there is: on a thread for such work, so that the leader's heartbeat goes on.
                let (table, checkpoints, moved) = (Arc::clone(&self.table), self.checkpoints.clone(), changes.clone());
                let damage = self.damage.clone();
                blocking(move || checkpoints.apply(&*table, &moved).map_err(|error| damage.of_apply(error))).await?
            } else {
                self.checkpoints.apply(&*self.table, &changes).map_err(|error| self.damage.of_apply(error))?
            };
            for (change, outcome) in changes.iter().zip(&outcomes) {
                match (&change.change, outcome) {
                    (Change::Batch(batch), Outcome::Applied) => {
                        self.proofs.applied(change.position.index, batch);
                        self.observer.applied(change.position.index, batch);
                    }
                    (Change::Adopt(_), Outcome::Applied) => {
                        let view = self.table.view().map_err(io::Error::other)?;
                        self.proofs.replaced(&*view).map_err(io::Error::other)?;
                        self.observer.replaced(&*view);
                    }
                    _ => {}
                }
            }
            for (place, record) in raised {
                if outcomes[place] == Outcome::Applied {
                    self.level.record.send_replace(record);
                }
            }
            self.publish(changes.last().map(|change| change.position.index));
            for ((change, outcome), responder) in changes.iter().zip(outcomes).zip(responders) {
                if let Some(responder) = responder {
                    responder.send(if is_refused { REFUSED } else { answer(&change.change, outcome) });
                }
            }
            if next.is_none() {
                next = entries.next().await.transpose()?.map(read_next).transpose()?;
            }
        }
        Ok(())
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { table: Arc::clone(&self.table), snapshots: Arc::clone(&self.snapshots), damage: self.damage.clone() }
    }

    async fn install_snapshot(&mut self, _meta: &SnapshotMeta, snapshot: Snapshot) -> Result<(), io::Error> {
        let (table, snapshots, known) = (Arc::clone(&self.table), Arc::clone(&self.snapshots), self.level.known);
        let observer = Arc::clone(&self.observer);
        blocking(move || {
            let mut reader = snapshots.checked(snapshot)?;
            LevelRecord::of_snapshot(&reader).and_then(|record| record.check(known)).map_err(io::Error::other)?;
            for record in reader.records().map_err(io::Error::other)? {
                let record = record.map_err(io::Error::other)?;
                // What is in clear comes first.
                if record.key.first() != Some(&0) {
                    break;
                }
                observer.replacing(&record.key, record.cell.revision, &record.cell.value);
            }
            snapshots.store().keep(&reader).map_err(io::Error::other)?;
            table.replace(&mut reader).map_err(io::Error::other)
        })
        .await?;
        let applied = self.table.applied();
        if let Some(position) = applied.position {
            tracing::info!(%position, bytes = applied.bytes, "the leader has sent its snapshot: this node goes on from there");
            self.table.note_snapshot(position);
        }
        let view = self.table.view().map_err(io::Error::other)?;
        self.level.record.send_replace(LevelRecord::of_table(&*view).map_err(io::Error::other)?);
        self.proofs.replaced(&*view).map_err(io::Error::other)?;
        self.observer.replaced(&*view);
        self.publish(applied.position.map(|position| position.index));
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<openraft::type_config::alias::SnapshotOf<TypeConfig, Snapshot>>, io::Error> {
        self.snapshots.current()
    }
}

/// Runs what waits for the disk, on a thread for such work if the runtime has several.
pub(crate) async fn blocking<T: Send + 'static>(act: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    if tokio::runtime::Handle::current().runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread {
        tokio::task::spawn_blocking(act).await.map_err(io::Error::other)?
    } else {
        act()
    }
}

/// What is answered to who proposed an entry without the proof that it needs: as if something had changed meanwhile, since what has changed with
/// an honest node is the keyring.
const REFUSED: Answer = Answer::Conflict { expectation: u32::MAX as usize, found: Revision::ABSENT };

fn answer(change: &Change, outcome: Outcome) -> Answer {
    match (change, outcome) {
        (Change::Blank | Change::Membership(_), _) => Answer::Nothing,
        (Change::Batch(_) | Change::Adopt(_), Outcome::Applied) => Answer::Applied,
        (Change::Batch(_) | Change::Adopt(_), Outcome::Conflict { expectation, found }) => Answer::Conflict { expectation, found },
    }
}

/// Makes a snapshot file without stopping writes.
pub(crate) struct Builder {
    table: Arc<dyn Table>,
    snapshots: SharedSnapshots,
    damage: Damage,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Snapshot;

    async fn build_snapshot(&mut self) -> Result<openraft::type_config::alias::SnapshotOf<TypeConfig, Snapshot>, io::Error> {
        let table = Arc::clone(&self.table);
        let (snapshots, damage) = (Arc::clone(&self.snapshots), self.damage.clone());
        let build = move || -> Result<(), io::Error> {
            // The log is purged up to the snapshot: a table that is behind it after a crash must be rebuilt from the snapshot.
            table.flush().map_err(io::Error::other)?;
            let view = table.view().map_err(io::Error::other)?;
            let info = match snapshots.store().create(&*view) {
                Ok(info) => info,
                // An error would end Raft. It gets the older snapshot instead, which it ignores.
                Err(error) if error.is_disk_full() && snapshots.store().current().is_some() => {
                    tracing::error!(
                        error = &error as &dyn std::error::Error,
                        "a snapshot was given up: the log grows until there is space"
                    );
                    return Ok(());
                }
                Err(error) => {
                    if let CreateError::Table(error) = &error {
                        damage.note(error);
                    }
                    return Err(io::Error::other(error));
                }
            };
            if let Some(position) = info.applied.position {
                table.note_snapshot(position);
            }
            Ok(())
        };
        blocking(build).await?;
        self.snapshots.current()?.ok_or_else(|| io::Error::other("the snapshot just made is gone"))
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use storage::disk::GUARDED_BYTES;
    use storage::{MemoryDisk, MemoryTable, SnapshotStore, Write};
    use types::Term;

    use super::*;
    use crate::replica::snapshots::Snapshots;

    #[tokio::test]
    async fn a_snapshot_that_would_fill_the_disk_is_given_up_and_raft_goes_on() {
        let disk = MemoryDisk::new();
        let store = SnapshotStore::open(Arc::new(disk.clone()), Path::new("/snapshots")).unwrap();
        let mut builder =
            Builder { table: Arc::new(MemoryTable::new()), snapshots: Arc::new(Snapshots::new(store)), damage: Damage::default() };
        // The first has no older one to fall back on, so it may use the guarded space.
        for (index, capacity, kept) in [(1, Some(GUARDED_BYTES), 1), (2, Some(GUARDED_BYTES), 1), (3, Some(0), 1), (4, None, 4)] {
            let writes = vec![Write { key: Bytes::from_static(b"k"), value: Some(vec![0; 2 << 20].into()) }];
            let change = Change::Batch(Batch { expectations: Vec::new(), writes });
            builder.table.apply(&[Committed { position: Position { term: Term(1), index: Index(index) }, change }]).unwrap();
            disk.set_capacity(capacity);
            let snapshot = builder.build_snapshot().await.unwrap();
            assert_eq!((snapshot.meta.last_log_id.unwrap().index(), disk.paths().len()), (kept, 1), "{index}");
        }
    }
}
