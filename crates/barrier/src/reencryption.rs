//! Re-encryption: every record is put under keys that nobody had before, its name too. For when a key has become known, or may have.
//!
//! The leader writes a re-encrypted copy of each record beside the original, repeats that for what changes meanwhile, and swaps all of them in one entry,
//! as a restore does ([`storage::adoption`]). For the last records writes wait, a moment.
//!
//! Always: what is asked for is a record, so that the next leader begins anew when this one stops half-way; nothing that was written is lost: the
//! entry is void unless writes still wait as they were told to, and no batch that is made from a state at which they wait is proposed. Whoever has
//! the keys of before opens nothing that is there afterwards, and no token, snapshot or proof that was made with them is taken.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crypto::SecretBytes;
use futures::future::BoxFuture;
use prost::Message;
use proto::stored;
use raft::{LevelTooLow, ProposeError};
use storage::adoption::{Adoption, staged_below};
use storage::feature_level::PROOF_LEVEL;
use storage::{Batch, Expectation, TableView, Write};
use tokio::time::Instant;
use types::{Revision, Timestamp};

use crate::apply_observer::Follower;
use crate::barrier::{AccessError, Barrier, CommitError};
use crate::identity::Authority;
use crate::journal::{Act, Entry};
use crate::key::{AREA_CLEAR, AREA_SEALED};
use crate::keyring::{Keyring, KeyringError, Successor, ValueError};
use crate::name::Name;
use crate::plan::Plan;
use crate::proposals::{plain_until, proof_key_write};
use crate::records::{self, RecordError, Records};
use crate::restore::{ATTEMPT_PAUSE, ATTEMPTS_MAX, HEADER_KEY, REMOVED_MAX, RestoreError, STAGED_PREFIX, read_header};
use crate::rotation::encryptions_name;
use crate::view::{View, ViewError, open_name, seal_plan};

/// What a re-encryption shows as where a restore shows which snapshot it is of.
pub(crate) const STAGED_AS: &str = "re-encryption";
/// How often the leader looks whether one is asked for.
const LOOK_PAUSE: Duration = Duration::from_secs(2);
/// Records that one batch stages, at most, and about how many bytes.
const CELLS_MAX: usize = 4_096;
const BYTES_MAX: usize = 1 << 20;
/// Writes wait once no more records than this have changed since they were staged,
const FEW: usize = 256;
/// or after so many rounds in which there were more.
const ROUNDS_MAX: usize = 8;
/// Writes wait no longer than this for who has stopped meanwhile.
const WRITES_WAIT_MAX: Duration = Duration::from_secs(10);
const WRITES_WAIT_PAUSE: Duration = Duration::from_millis(20);

/// The last re-encryption that was asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reencryption {
    /// When it was asked for.
    pub requested: Timestamp,
    /// By whom, for people.
    pub requested_by: String,
    /// How far it has come.
    pub state: ReencryptionState,
}

/// How far a re-encryption has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReencryptionState {
    /// It is under way, or about to begin.
    UnderWay {
        /// Records that are under new keys.
        staged: u64,
        /// Records in all, as far as that is known.
        records: u64,
    },
    /// It is done.
    Finished {
        /// When.
        finished: Timestamp,
        /// The value keys before this version are gone, with all that was under them.
        oldest_version: u32,
        /// Records that it has put under new keys.
        records: u64,
    },
}

/// Why it has to begin anew. Nothing was changed.
#[derive(Debug, thiserror::Error)]
enum ReencryptError {
    #[error(transparent)]
    Staging(#[from] RestoreError),
    #[error("a record does not open: scrub this node")]
    Value(#[from] ValueError),
    #[error(transparent)]
    Name(#[from] ViewError),
    #[error("draw new keys")]
    Keyring(#[from] KeyringError),
    #[error("seals or keyring were changed meanwhile, or writes went on")]
    Changed,
    #[error("more was written meanwhile than can be followed")]
    TooMuch,
}

impl From<AccessError> for ReencryptError {
    fn from(error: AccessError) -> ReencryptError {
        RestoreError::from(error).into()
    }
}

impl From<storage::table::ReadError> for ReencryptError {
    fn from(error: storage::table::ReadError) -> ReencryptError {
        RestoreError::from(error).into()
    }
}

impl From<RecordError> for ReencryptError {
    fn from(error: RecordError) -> ReencryptError {
        RestoreError::from(error).into()
    }
}

impl From<raft::ReadError> for ReencryptError {
    fn from(error: raft::ReadError) -> ReencryptError {
        AccessError::from(error).into()
    }
}

fn name() -> Name {
    Name::new("core/reencryption")
}

/// Where a record is staged.
fn staged_key(key: &[u8]) -> Bytes {
    [&[STAGED_PREFIX], key].concat().into()
}

/// Records that were put under new keys.
struct Piece {
    writes: Vec<Write>,
    /// The key of the last, as it is served; `None`: there are no more.
    last: Option<Bytes>,
}

impl Piece {
    fn new() -> Piece {
        Piece { writes: Vec::new(), last: None }
    }
}

impl Barrier {
    /// Asks for a re-encryption, which the leader begins within seconds. To ask again while one is under way changes nothing.
    pub async fn request_reencryption(&self, by: &str) -> Result<(), CommitError> {
        self.require_reencryption_level().map_err(CommitError::FeatureLevel)?;
        let view = self.view().await?;
        let mut plan = Plan::new();
        self.plan_reencryption(&view, &mut plan, by)?;
        if plan.is_empty() { Ok(()) } else { self.commit(&view, &plan).await.map(drop) }
    }

    /// The last one that was asked for; `None`: there was none.
    pub async fn reencryption(&self) -> Result<Option<Reencryption>, CommitError> {
        let view = self.view().await?;
        let (record, _) = view.record::<stored::Reencryption>(&name())?;
        if record.requested_ms == 0 {
            return Ok(None);
        }
        let state = if record.finished_ms == 0 {
            let header = view.table().get(HEADER_KEY)?.and_then(|cell| stored::Staging::decode(cell.value).ok()).unwrap_or_default();
            let is_its_own = header.snapshot_id == STAGED_AS;
            let [staged, records] = [header.staged, header.records].map(|count| if is_its_own { count } else { 0 });
            ReencryptionState::UnderWay { staged, records }
        } else {
            let finished = Timestamp(record.finished_ms);
            ReencryptionState::Finished { finished, oldest_version: record.oldest_version, records: record.records }
        };
        Ok(Some(Reencryption { requested: Timestamp(record.requested_ms), requested_by: record.requested_by, state }))
    }

    pub(crate) fn require_reencryption_level(&self) -> Result<(), LevelTooLow> {
        self.inner.raft.require_feature_level(PROOF_LEVEL)
    }

    /// Plans to ask for one, over a view of everything, unless one is under way.
    pub(crate) fn plan_reencryption(&self, view: &View, plan: &mut Plan, by: &str) -> Result<(), ViewError> {
        let (record, _) = view.record::<stored::Reencryption>(&name())?;
        if record.requested_ms != 0 && record.finished_ms == 0 {
            return Ok(());
        }
        let now = self.inner.clock.now();
        view.replace(plan, name(), |before: stored::Reencryption| stored::Reencryption {
            requested_ms: now.0.max(1),
            requested_by: by.to_owned(),
            finished_ms: 0,
            ..before
        })
    }

    /// On the leader, while it is open: carries out what was asked for.
    pub(crate) async fn reencrypt_when_asked(&self) {
        let mut last_seen = None;
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                () = tokio::time::sleep(LOOK_PAUSE) => {}
            }
            if !self.leads() || self.is_sealed() {
                continue;
            }
            let Ok(asked) =
                self.view_here().map_err(CommitError::from).and_then(|view| Ok(view.record::<stored::Reencryption>(&name())?.0))
            else {
                continue;
            };
            if asked.requested_ms == 0 || asked.finished_ms != 0 {
                continue;
            }
            // Wait one more interval. After a rekey the other members need time to get the new keys, or the re-encryption seals them.
            let seen = Some((asked.requested_ms, self.with_keyring(Keyring::newest)));
            if std::mem::replace(&mut last_seen, seen) != seen {
                continue;
            }
            match self.reencrypt(&asked).await {
                Ok((version, records)) => {
                    tracing::warn!(
                        records,
                        version,
                        "every record is under new keys; those of before open nothing, and prove nothing any more"
                    );
                    self.journal(Entry::new(Act::Reencrypted { version }).actor(&asked.requested_by));
                }
                Err(error) => tracing::warn!(%error, "re-encrypt every record (it begins anew)"),
            }
        }
    }

    /// The version of the new value key, and how many records are under it.
    async fn reencrypt(&self, asked: &stored::Reencryption) -> Result<(u32, u64), ReencryptError> {
        // From before the first record is read: what is written from now on is put under the new keys once more.
        let follower = self.inner.apply_observer.follow();
        let (view, records) = self.view_and_newest_keys().await.map_err(|_| ReencryptError::Changed)?;
        let cluster = records.seals.cluster_id;
        let draw = |held: crate::keys::Held<'_>| {
            Keyring::succeed(held.keyring_key, cluster, &records.keyring, self.inner.clock.now(), &*self.inner.rng)
        };
        let next = Arc::new(self.keys().with_all(draw).ok_or(AccessError::Sealed)??);
        let id = uuid::Builder::from_random_bytes(crypto::rng::generate_bytes(&*self.inner.rng)).into_uuid().to_string();
        let mut header = stored::Staging {
            unknown_fields: None,
            id: id.clone(),
            node_id: self.inner.members.facts.node_id.to_string(),
            snapshot_id: STAGED_AS.into(),
            records: view.table().applied()?.keys,
            staged: 0,
            touched_ms: 0,
        };
        drop(view);
        tracing::info!(records = header.records, by = asked.requested_by, "re-encrypting every record");
        self.remove_unfinished().await?;
        let revision = self.begin_staging(&mut header).await?;
        let done = self.stage_and_adopt(&next, &follower, &mut header, revision, asked).await;
        if done.is_err() {
            if let Ok(Some(records)) = self.records_here() {
                self.let_writes_go_on(&records).await;
            }
            self.give_up(&id).await;
        }
        done
    }

    /// Only who leads re-encrypts: what another node has staged for it is left over, and that node finds out.
    async fn remove_unfinished(&self) -> Result<(), ReencryptError> {
        let table = self.inner.raft.read().await?;
        match read_header(&*table)? {
            Some((header, revision)) if header.snapshot_id == STAGED_AS => Ok(self.unstage(Some(revision)).await?),
            _ => Ok(()),
        }
    }

    async fn stage_and_adopt(
        &self,
        next: &Arc<Successor>,
        follower: &Follower,
        header: &mut stored::Staging,
        mut revision: Revision,
        asked: &stored::Reencryption,
    ) -> Result<(u32, u64), ReencryptError> {
        let mut after = Bytes::from_static(&[AREA_SEALED]);
        loop {
            let (barrier, keys, from) = (self.clone(), Arc::clone(next), after.clone());
            let piece = self.run_blocking(move || barrier.reseal_after(&keys, &from)).await.map_err(|_| ReencryptError::Changed)??;
            let Some(last) = piece.last else { break };
            after = last;
            header.staged += piece.writes.len() as u64;
            revision = self.write_staged(header, revision, piece.writes).await?;
        }
        let mut writes_wait = None;
        for round in 0.. {
            // What was answered anywhere is applied here after this, and so was told to the follower.
            self.inner.raft.read().await?;
            let written = follower.take().ok_or(ReencryptError::TooMuch)?;
            let is_little = written.len() <= FEW || round >= ROUNDS_MAX;
            let mut written = written.into_iter().peekable();
            while written.peek().is_some() {
                let piece = self.reseal(next, &mut written)?;
                revision = self.write_staged(header, revision, piece.writes).await?;
            }
            if let Some(epoch) = writes_wait {
                return self.adopt_resealed(next, revision, epoch, asked).await;
            }
            if is_little {
                writes_wait = Some(self.let_writes_wait().await?);
            }
        }
        unreachable!("the rounds end once writes wait")
    }

    /// Puts the records that follow `after` under new keys: as many as one batch takes.
    fn reseal_after(&self, next: &Successor, after: &[u8]) -> Result<Piece, ReencryptError> {
        let table = self.inner.raft.local()?;
        let (mut piece, mut bytes, mut failed) = (Piece::new(), 0, None);
        table.visit(Bound::Excluded(after), Bound::Excluded(&[AREA_SEALED + 1]), &mut |key, _, value| {
            match self.resealed(next, key, Some(value)) {
                Ok(write) => {
                    bytes += write.key.len() + value.len();
                    piece.writes.push(write);
                    piece.last = Some(Bytes::copy_from_slice(key));
                }
                Err(error) => failed = Some(error),
            }
            let is_full = piece.writes.len() >= CELLS_MAX || bytes >= BYTES_MAX;
            if failed.is_some() || is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        failed.map_or(Ok(piece), Err)
    }

    /// As [`Barrier::reseal_after`], of records that were written meanwhile, or deleted.
    fn reseal(&self, next: &Successor, written: &mut impl Iterator<Item = Bytes>) -> Result<Piece, ReencryptError> {
        let table = self.inner.raft.local()?;
        let (mut piece, mut bytes) = (Piece::new(), 0);
        while piece.writes.len() < CELLS_MAX && bytes < BYTES_MAX {
            let Some(key) = written.next() else { break };
            let cell = table.get(&key)?;
            bytes += key.len() + cell.as_ref().map_or(0, |cell| cell.value.len());
            piece.writes.push(self.resealed(next, &key, cell.as_ref().map(|cell| &cell.value[..]))?);
            piece.last = Some(key);
        }
        Ok(piece)
    }

    /// What stages one record under new keys.
    fn resealed(&self, next: &Successor, key: &[u8], value: Option<&[u8]>) -> Result<Write, ReencryptError> {
        let reseal = |keyring: &Keyring| {
            let key_then = next.keyring().seal_name(&open_name(keyring, key, 1)?);
            let value = value.map(|value| keyring.open_value(key, value)).transpose()?;
            // EXPOSE: the value is encrypted anew.
            let value = value.map(|value| next.keyring().seal_value(&key_then, value.expose(), &*self.inner.rng).into());
            Ok(Write { key: staged_key(&key_then), value })
        };
        self.with_keyring(reseal).ok_or(AccessError::Sealed)?
    }

    /// Lets nothing but what is staged be written; answers the revision of the mark.
    async fn let_writes_wait(&self) -> Result<Revision, ReencryptError> {
        let (_, records) = self.view_and_records().await.map_err(|_| ReencryptError::Changed)?;
        self.mark_epoch(&records, true).await.map_err(|_| ReencryptError::Changed)
    }

    /// Ends that, if it is still so.
    async fn let_writes_go_on(&self, records: &Records) {
        if records.writes_wait
            && let Err(error) = self.mark_epoch(records, false).await
        {
            tracing::debug!(%error, "let writes go on");
        }
    }

    async fn mark_epoch(&self, records: &Records, writes_wait: bool) -> Result<Revision, CommitError> {
        let record = stored::SealEpoch { epoch: records.epoch, writes_wait };
        let batch = Batch {
            expectations: records.expectations(),
            writes: vec![Write { key: records::epoch_key(), value: Some(record.encode_to_vec().into()) }],
        };
        self.inner.raft.propose(batch.encode()?).await.map(Revision::at).map_err(crate::rotation::commit_error)
    }

    /// Waits until writes go on. Should who lets them wait have stopped, this node ends it. Boxed: few writes ever come here.
    pub(crate) fn wait_for_new_keys(&self) -> BoxFuture<'_, ()> {
        let begin = Instant::now();
        Box::pin(async move {
            loop {
                tokio::time::sleep(WRITES_WAIT_PAUSE).await;
                let Ok(Some(records)) = self.records_here() else { return };
                if !records.writes_wait || self.is_sealed() {
                    return;
                }
                if begin.elapsed() >= WRITES_WAIT_MAX {
                    return self.let_writes_go_on(&records).await;
                }
            }
        })
    }

    /// Puts what is staged in place, with the keys that it is under.
    async fn adopt_resealed(
        &self,
        next: &Arc<Successor>,
        header: Revision,
        writes_wait: Revision,
        asked: &stored::Reencryption,
    ) -> Result<(u32, u64), ReencryptError> {
        let newest = next.keyring().newest();
        for _ in 0..ATTEMPTS_MAX {
            let table = self.inner.raft.read().await?;
            if self.with_keyring(Keyring::oldest) == Some(newest.version) {
                let record = View::new(table, Arc::clone(self.keys())).record::<stored::Reencryption>(&name())?.0;
                return Ok((newest.version, record.records));
            }
            let records = records::read(&*table)?.ok_or(AccessError::Sealed)?;
            if records.epoch_revision != writes_wait {
                return Err(ReencryptError::Changed);
            }
            let counted = Arc::clone(&table);
            let staged =
                self.run_blocking(move || staged_below(&*counted, &[STAGED_PREFIX])).await.map_err(|_| ReencryptError::Changed)??;
            let batch = self.closing_batch(next, &table, &records, header, staged.keys, asked)?;
            let expectations = batch.expectations.len();
            let adoption = Adoption {
                from: Bytes::from_static(&[STAGED_PREFIX]),
                stream: None,
                staged,
                kept: vec![Bytes::from_static(&[AREA_CLEAR])],
                replaced: None,
                batch,
            };
            match self.inner.raft.propose(adoption.encode().map_err(RestoreError::from)?).await {
                Ok(_) => return Ok((newest.version, staged.keys)),
                Err(ProposeError::Conflict { expectation, .. }) if expectation == expectations => return Err(RestoreError::Staged.into()),
                Err(ProposeError::NoLeader | ProposeError::Conflict { .. } | ProposeError::Indeterminate(_)) => {}
                Err(error) => return Err(RestoreError::from(crate::rotation::commit_error(error)).into()),
            }
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
        Err(RestoreError::Indeterminate.into())
    }

    /// What is written with it: the keyring, that writes go on, and that it is done. The authority for certificates and the join tokens go: whoever
    /// had the keys could sign with the one, and use the others.
    fn closing_batch(
        &self,
        next: &Successor,
        table: &Arc<dyn TableView>,
        records: &Records,
        header: Revision,
        count: u64,
        asked: &stored::Reencryption,
    ) -> Result<Batch, ReencryptError> {
        let (cluster, newest) = (records.seals.cluster_id, next.keyring().newest());
        let seal = |held: crate::keys::Held<'_>| {
            (held.keyring.newest().version < newest.version).then(|| next.seal(held.keyring_key, cluster, &*self.inner.rng))
        };
        let keyring = self.keys().with_all(seal).ok_or(AccessError::Sealed)?.ok_or(ReencryptError::Changed)?;
        let mut plan = Plan::new();
        let tokens = Name::new("core/join");
        for token in View::new(Arc::clone(table), Arc::clone(self.keys())).names_below(&tokens, REMOVED_MAX)? {
            plan.delete(tokens.join(token.as_str()));
        }
        plan.delete(Authority::name());
        let finished = stored::Reencryption {
            finished_ms: self.inner.clock.now().0.max(1),
            oldest_version: newest.version,
            records: count,
            ..asked.clone()
        };
        plan.put(name(), SecretBytes::from(finished.encode_to_vec()));
        // Each record was encrypted once, and some of them again.
        let reserved = count.saturating_mul(2).saturating_add(u64::try_from(REMOVED_MAX).unwrap_or(u64::MAX));
        let encryptions = stored::Encryptions { unknown_fields: None, key_version: newest.version, reserved };
        plan.put(encryptions_name(), SecretBytes::from(encryptions.encode_to_vec()));
        let mut batch = seal_plan(next.keyring(), &Name::root(), &plan, &*self.inner.rng);
        batch.expectations = records.expectations();
        batch.expectations.push(Expectation { key: Bytes::from_static(HEADER_KEY), revision: header });
        batch.writes.extend([
            Write { key: records::keyring_key(), value: Some(keyring.into()) },
            Write { key: records::epoch_key(), value: Some(records::encode_epoch(records.epoch)) },
            proof_key_write(next.keyring(), plain_until(&self.inner.raft)),
        ]);
        Ok(batch)
    }
}
