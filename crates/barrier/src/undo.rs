//! Undoing a forced restore: what it has replaced comes back, as long as the snapshot's own keys have not authenticated the snapshot.
//!
//! Always: the replaced records are kept beside the new ones until then ([`storage::Adoption::replaced`]), and one entry puts them back on every node.
//! A quorum of the replaced cluster's shares is the proof; they are entered at one node, which keeps them in memory. A node that finds the snapshot
//! changed puts the records back by itself.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use crypto::Share;
use prost::Message;
use proto::stored;
use raft::ProposeError;
use storage::adoption::{Adoption, KeyEncoding, first_cells, staged_below};
use storage::feature_level::FEATURE_LEVEL_KEY;
use storage::proof::{PROOF_KEY_KEY, ProofKey};
use storage::table::ReadError;
use storage::{Batch, Expectation, TableView, Write};
use types::{Index, Revision};

use crate::barrier::{AccessError, Barrier, SealStatus};
use crate::ceremony::driver::ShareError;
use crate::journal::{Act, Entry};
use crate::key::AREA_CLEAR;
use crate::keyring::{Keyring, KeyringError};
use crate::proposals::plain_until;
use crate::records::{self, RecordError};
use crate::restore::{ATTEMPT_PAUSE, ATTEMPTS_MAX, HEADER_KEY, RestoreError};
use crate::rotation::commit_error;
use crate::seals::{Seals, Split, UnsealError};

/// Below it lie the pieces of what a forced restore has replaced.
pub(crate) const REPLACED_PREFIX: u8 = 0xf2;

/// Why a share did not bring the replaced records back.
#[derive(Debug, thiserror::Error)]
pub enum UndoError {
    /// There was no forced restore, or its own shares have come.
    #[error("no forced restore waits for its shares, so there is nothing to undo")]
    Nothing,
    /// Not one of those that are asked for.
    #[error("{0}; the shares of the cluster that was replaced are asked for here")]
    Share(ShareError),
    /// A quorum came, and did not open what was replaced.
    #[error("the shares are right, but do not open the records that were replaced")]
    Unseal(#[from] UnsealError),
    /// As above.
    #[error("the shares are right, but the replaced keyring does not open")]
    Keyring(#[from] KeyringError),
    /// It was not done, or nobody knows.
    #[error(transparent)]
    Restore(#[from] RestoreError),
}

/// Shares of a replaced cluster that were entered here.
#[derive(Default)]
pub(crate) struct Entered(Mutex<Vec<Share>>);

impl Entered {
    fn lock(&self) -> MutexGuard<'_, Vec<Share>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The records in clear that a forced restore has replaced.
struct Replaced {
    seals: Seals,
    keyring: Bytes,
    epoch: u64,
    restored: stored::RestoredCluster,
    proof_key: Option<ProofKey>,
}

impl Replaced {
    /// `None`: nothing is kept.
    fn read(table: &dyn TableView) -> Result<Option<Replaced>, RecordError> {
        let cells = first_cells(table, &[REPLACED_PREFIX], |key| key.first() == Some(&AREA_CLEAR))?;
        let find = |key: &Bytes| cells.iter().find(|(found, _)| found == key).map(|(_, value)| value.clone());
        let (Some(seals), Some(keyring), Some(epoch)) =
            (find(&records::seals_key()), find(&records::keyring_key()), find(&records::epoch_key()))
        else {
            return Ok(None);
        };
        let restored = find(&records::restored_key()).map(stored::RestoredCluster::decode).transpose();
        let proof_key = find(&Bytes::from_static(PROOF_KEY_KEY)).as_ref().map(ProofKey::decode).transpose();
        Ok(Some(Replaced {
            proof_key: proof_key.map_err(|_| RecordError::Malformed("proof key"))?,
            seals: Seals::decode(seals)?,
            keyring,
            epoch: stored::SealEpoch::decode(epoch).map_err(|_| RecordError::Malformed("seal epoch"))?.epoch,
            restored: restored.map_err(|_| RecordError::Malformed("restored cluster"))?.unwrap_or_default(),
        }))
    }
}

/// Whether something is kept that a forced restore has replaced.
pub(crate) fn is_kept(table: &dyn TableView) -> Result<bool, ReadError> {
    let (start, end) = ([REPLACED_PREFIX], [REPLACED_PREFIX + 1]);
    Ok(!table.scan(std::ops::Bound::Included(&start), std::ops::Bound::Excluded(&end), 1)?.is_empty())
}

impl Barrier {
    /// Takes a share of the cluster that a forced restore has replaced. A quorum of them brings its records back, and opens it. Answers how far that has
    /// come.
    pub async fn undo_restore(&self, share: Share) -> Result<SealStatus, UndoError> {
        let replaced = {
            let table = self.inner.raft.read().await.map_err(|error| RestoreError::from(AccessError::from(error)))?;
            let is_unfinished = records::read_restored(&*table).map_err(RestoreError::from)?.is_some_and(|(record, _)| record.unfinished);
            let replaced = if is_unfinished { Replaced::read(&*table).map_err(RestoreError::from)? } else { None };
            replaced.ok_or(UndoError::Nothing)?
        };
        let seals = &replaced.seals;
        let refused = |error: ShareError| {
            self.journal(Entry::new(Act::ShareRefused { reason: format!("to undo a restore: {error}") }).share(share.number(), None));
            UndoError::Share(error)
        };
        let recognised = seals.recognise(&share).map_err(|unrecognised| refused(unrecognised.of_share(&share, seals)))?;
        if recognised.split != Split::InForce {
            let (number, holder) = (share.number(), recognised.holder.clone());
            return Err(refused(ShareError::WrongSplit { number, holder, given: "new", wanted: "old" }));
        }
        let accepted = Entry::new(Act::ShareAccepted).share(share.number(), None).holder(&recognised.holder);
        self.journal(accepted.outcome("done, to undo a restore"));
        let shares = {
            let mut entered = self.inner.undoing.lock();
            // Those of an earlier restore are none of these.
            entered.retain(|known| known.number() != share.number() && seals.recognise(known).is_ok());
            entered.push(share);
            if entered.len() < usize::from(seals.quorum.threshold()) { None } else { Some(std::mem::take(&mut *entered)) }
        };
        let Some(shares) = shares else {
            let mut status = self.status().await.map_err(RestoreError::from)?;
            let mut numbers: Vec<u8> = self.inner.undoing.lock().iter().map(Share::number).collect();
            numbers.sort_unstable();
            status.quorum = Some(seals.quorum);
            status.progress = u8::try_from(numbers.len()).unwrap_or(u8::MAX);
            status.entered = numbers;
            return Ok(status);
        };
        let opened = seals.open(Split::InForce, &shares)?;
        Keyring::open(&opened.root.derive_keyring_key(), seals.cluster_id, &replaced.keyring)?;
        self.put_back().await?;
        // They open what has come back, as they would if they were entered again.
        let mut status = self.status().await.map_err(RestoreError::from)?;
        for share in shares {
            status = self.enter_share(share, false).await.map_err(UndoError::Share)?;
        }
        Ok(status)
    }

    /// Puts back what a forced restore has replaced, if its snapshot was not authenticated yet. Every node seals itself.
    pub(crate) async fn put_back(&self) -> Result<(), RestoreError> {
        for _ in 0..ATTEMPTS_MAX {
            let table = self.inner.raft.read().await.map_err(AccessError::from)?;
            // Somebody else was faster.
            let Some((record, revision)) = records::read_restored(&*table)?.filter(|(record, _)| record.unfinished) else { return Ok(()) };
            let replaced = Replaced::read(&*table)?.ok_or(RestoreError::NothingKept)?;
            let foreign = records::read(&*table)?.ok_or(RestoreError::NothingKept)?;
            let adoption = back(&*table, &replaced, &foreign, &record, revision, plain_until(&self.inner.raft))?;
            match self.inner.raft.propose(adoption.encode()?).await {
                Ok(_) => {
                    tracing::warn!(restored_by = record.actor, "the forced restore was undone: the records of before are back");
                    self.journal(Entry::new(Act::RestoreUndone));
                    return Ok(());
                }
                Err(ProposeError::NoLeader | ProposeError::Conflict { .. } | ProposeError::Indeterminate(_)) => {}
                Err(error) => return Err(commit_error(error).into()),
            }
            tokio::time::sleep(ATTEMPT_PAUSE).await;
        }
        Err(RestoreError::Indeterminate)
    }
}

/// The entry that puts the replaced records back.
fn back(
    table: &dyn TableView,
    replaced: &Replaced,
    foreign: &records::Records,
    record: &stored::RestoredCluster,
    revision: Revision,
    plain_until: Index,
) -> Result<Adoption, RestoreError> {
    let mut ids = replaced.restored.replaced_cluster_ids.clone();
    let foreign_id = foreign.seals.cluster_id.0.as_bytes().to_vec();
    // Data folders may have taken its id meanwhile.
    if foreign.seals.cluster_id != replaced.seals.cluster_id && !ids.contains(&foreign_id) {
        ids.push(foreign_id);
    }
    let restored = stored::RestoredCluster { epoch: record.epoch, replaced_cluster_ids: ids, ..replaced.restored.clone() };
    let epoch = replaced.epoch.max(foreign.epoch) + 1;
    let mut writes = vec![
        Write { key: records::epoch_key(), value: Some(records::encode_epoch(epoch)) },
        Write { key: records::restored_key(), value: Some(restored.encode_to_vec().into()) },
        // That of the restore which is undone.
        Write { key: Bytes::from_static(HEADER_KEY), value: None },
    ];
    // No entry since the restore has a proof by the keyring that comes back, nor has one that is on its way.
    let proof_key = replaced.proof_key.clone().map(|before| ProofKey { plain_until, ..before });
    writes.extend(proof_key.map(|record| Write { key: Bytes::from_static(PROOF_KEY_KEY), value: Some(record.encode()) }));
    Ok(Adoption {
        from: Bytes::from_static(&[REPLACED_PREFIX]),
        stream: Some(KeyEncoding::Whole),
        staged: staged_below(table, &[REPLACED_PREFIX])?,
        kept: vec![Bytes::from_static(FEATURE_LEVEL_KEY)],
        replaced: None,
        batch: Batch { expectations: vec![Expectation { key: records::restored_key(), revision }], writes },
    })
}
