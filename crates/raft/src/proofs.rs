//! Proofs that proposals come from members with the cluster's keys: made here, checked by the leader before it appends, by each follower before
//! it acknowledges, and, for the records in clear, by every replica when it applies.
//!
//! Always: no proofs are asked for while the table holds no [`ProofKey`]. What a replica decides when it applies depends on the table and the
//! entry only, so that nodes with keys and without decide alike. A proposal is valid once: its anchor names an entry that was committed before,
//! it is refused where the log has gone [`WINDOW`] entries further, and the ids of that many entries are remembered.
//! Knows neither keys nor what they are made of: that is [`ProposalKeys`].

use std::collections::{BTreeMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use bytes::Bytes;
use storage::proof::{Draft, Need, PROOF_KEY_KEY, ProofKey, Proven};
use storage::{Adoption, Batch, Change, Log, TableView, Write};
use types::{Index, NodeId, Timestamp};

use crate::codec;

/// So many entries after its anchor a proposal may be appended by the leader.
const WINDOW: u64 = 16_384;
/// The ids of so many entries are remembered; and so many entries after its anchor a follower still takes a proposal: more than [`WINDOW`], as
/// the leader looks a moment before it appends.
const REMEMBERED: u64 = 2 * WINDOW;
/// How much of the log is read at the start to remember its ids, in bytes.
const READ_BYTES_MAX: usize = 64 << 20;
/// So many changes of the proof key that are not applied yet are remembered: the newest ones.
const PENDING_MAX: usize = 256;

/// What the keys of a node say of a proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It was made by a node with the keys.
    Genuine,
    /// It was not.
    Forged,
    /// This node is sealed.
    Sealed,
    /// It names a key that this node has not got yet.
    NewerKey,
}

/// The cluster's keys, as far as proposals need them. The floor above has them while it is open.
pub trait ProposalKeys: Send + Sync + 'static {
    /// Proves a draft by the newest key, with a signature if `signed`. `None`: this node has no keys.
    fn prove(&self, draft: Draft<'_>, signed: bool) -> Option<Bytes>;
    /// Looks at the tag of a proof.
    fn check(&self, proven: &Proven) -> Verdict;
    /// Looks at its signature. Needs no keys but the public one.
    fn check_signature(&self, public_key: &[u8; 32], proven: &Proven) -> bool;
    /// An entry that is committed was proposed by nobody with the keys: what this node holds is not what the cluster's open members wrote.
    fn found_forged(&self, index: Index);
}

/// For clusters without keys: nothing is proven, and nothing has to be.
pub struct NoKeys;

impl ProposalKeys for NoKeys {
    fn prove(&self, _draft: Draft<'_>, _signed: bool) -> Option<Bytes> {
        None
    }

    fn check(&self, _proven: &Proven) -> Verdict {
        Verdict::Sealed
    }

    fn check_signature(&self, _public_key: &[u8; 32], _proven: &Proven) -> bool {
        false
    }

    fn found_forged(&self, _index: Index) {}
}

/// Why a leader does not append a proposal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refused {
    #[error("the leader is sealed, and takes signed proposals only")]
    NeedsSignature,
    #[error("it is too old, or signed by a key of before")]
    Stale,
    #[error("it was proposed before")]
    Repeated,
    #[error("there is no proof that it comes from a member with the cluster's keys")]
    Unproven,
}

/// What this node knows of proofs, shared by those who propose, append and apply.
pub(crate) struct Proofs {
    keys: Arc<dyn ProposalKeys>,
    records: RwLock<Records>,
    recent: Mutex<Recent>,
    /// Told apart from other nodes, and from earlier processes of this one.
    id_prefix: u64,
    id_next: AtomicU64,
    /// Entries up to this one may have been appended while this node had no key to look at them.
    unchecked_until: AtomicU64,
    /// A leader that has sent a forged entry, and in which term.
    distrusted: Mutex<Option<(u64, NodeId)>>,
    refused: AtomicU64,
}

/// The record of the proof key, and what entries that are not applied yet would make of it.
#[derive(Clone, Default)]
struct Records {
    /// As the table has it, and the entry that wrote it.
    applied: Option<(ProofKey, Index)>,
    /// Each may still turn out void, or be cut from the log. `None`: no proofs are asked for after it, as after a forced restore.
    pending: VecDeque<(Index, Option<ProofKey>)>,
}

impl Records {
    /// Returns every proof key that may be in force when the entry at `index` is applied.
    fn possible_at(&self, index: Index) -> impl Iterator<Item = Option<&ProofKey>> {
        let pending = self.pending.iter().filter(move |(at, _)| *at < index).map(|(_, record)| record.as_ref());
        pending.chain([self.applied.as_ref().map(|(record, _)| record)])
    }

    /// Whether the entry at `index` may turn out to need no proof.
    fn may_be_plain(&self, index: Index) -> bool {
        self.possible_at(index).any(|record| record.is_none_or(|record| index <= record.plain_until))
    }

    /// Whether this key version may exist by the time the entry at `index` is applied.
    fn may_have(&self, key_version: u32, index: Index) -> bool {
        self.possible_at(index).flatten().any(|record| key_version <= record.key_version)
    }

    fn add_pending(&mut self, index: Index, record: Option<ProofKey>) {
        let pending = (index, record);
        if !self.pending.contains(&pending) {
            self.pending.push_back(pending);
        }
        if self.pending.len() > PENDING_MAX {
            self.pending.pop_front();
        }
    }
}

/// The proposals in the newest entries of the log.
///
/// Each node's ids rise. So a sorted map changes in few places, which stay in the processor's cache; a hash map would not.
#[derive(Default)]
struct Recent {
    entries: BTreeMap<u128, Index>,
    order: VecDeque<(Index, u128)>,
    /// Being appended by this leader, with their anchors.
    under_way: BTreeMap<u128, Index>,
    /// Taken by this follower, and not appended yet. Apart from the others: made-up ones must not push those out.
    taken: BTreeMap<u128, Index>,
    taken_order: VecDeque<u128>,
    /// The ids of all entries after this one are remembered.
    covered_from: Index,
    last: Option<Index>,
}

impl Recent {
    fn append(&mut self, index: Index, id: Option<u128>) {
        if self.last.is_none_or(|last| index.0 > last.0 + 1) {
            // A snapshot took the place of what was between.
            self.covered_from = Index(index.0.saturating_sub(1)).max(self.covered_from);
        }
        self.last = Some(index);
        // A call that was cancelled does not report the end of its proposals. These are too old to be begun again.
        if index.0.is_multiple_of(WINDOW) {
            self.under_way.retain(|_, anchor| anchor.0.saturating_add(REMEMBERED) >= index.0);
        }
        if let Some(id) = id {
            self.under_way.remove(&id);
            self.taken.remove(&id);
            self.remember(index, id);
        }
        while let Some(&(oldest, id)) = self.order.front()
            && (oldest.0 + REMEMBERED < index.0 || self.order.len() as u64 > 2 * REMEMBERED)
        {
            self.order.pop_front();
            if self.entries.get(&id) == Some(&oldest) {
                self.entries.remove(&id);
            }
            self.covered_from = self.covered_from.max(oldest);
        }
    }

    fn remember(&mut self, index: Index, id: u128) {
        if self.entries.insert(id, index) != Some(index) {
            self.order.push_back((index, id));
        }
    }

    fn take(&mut self, index: Index, id: u128) {
        if self.taken.insert(id, index).is_none() {
            self.taken_order.push_back(id);
        }
        while let Some(&oldest) = self.taken_order.front()
            && (!self.taken.contains_key(&oldest) || self.taken_order.len() as u64 > REMEMBERED)
        {
            self.taken_order.pop_front();
            self.taken.remove(&oldest);
        }
    }

    /// Whether the leader may append it: it has not done so before.
    fn begin(&mut self, proven: &Proven) -> Result<(), Refused> {
        let last = self.last.unwrap_or_default();
        if self.entries.contains_key(&proven.id) || self.under_way.contains_key(&proven.id) {
            return Err(Refused::Repeated);
        }
        let is_fresh = proven.anchor >= self.covered_from && proven.anchor.0.saturating_add(WINDOW) >= last.0;
        if !is_fresh {
            return Err(Refused::Stale);
        }
        self.under_way.insert(proven.id, proven.anchor);
        Ok(())
    }

    fn is_repeated(&self, proven: &Proven, index: Index) -> bool {
        is_over(proven, index) || [&self.entries, &self.taken].iter().any(|ids| ids.get(&proven.id).is_some_and(|known| *known != index))
    }
}

/// Whether an entry is so far behind the anchor that its proposal is not valid any more.
fn is_over(proven: &Proven, index: Index) -> bool {
    proven.anchor >= index || proven.anchor.0.saturating_add(REMEMBERED) < index.0
}

impl Proofs {
    pub(crate) fn new(keys: Arc<dyn ProposalKeys>, node: &NodeId, started: Timestamp, log: &Log) -> Proofs {
        let mut hasher = DefaultHasher::new();
        (node.as_str(), started.0).hash(&mut hasher);
        let last = log.bounds().last.map_or(0, |last| last.index.0);
        let proofs = Proofs {
            keys,
            records: RwLock::default(),
            recent: Mutex::default(),
            id_prefix: hasher.finish(),
            id_next: AtomicU64::new(0),
            unchecked_until: AtomicU64::new(last),
            distrusted: Mutex::default(),
            refused: AtomicU64::new(0),
        };
        proofs.remember(log, last);
        proofs
    }

    /// Without a log and without keys.
    #[cfg(test)]
    pub(crate) fn none() -> Arc<Proofs> {
        Arc::new(Proofs {
            keys: Arc::new(NoKeys),
            records: RwLock::default(),
            recent: Mutex::default(),
            id_prefix: 0,
            id_next: AtomicU64::new(0),
            unchecked_until: AtomicU64::new(0),
            distrusted: Mutex::default(),
            refused: AtomicU64::new(0),
        })
    }

    /// Takes notice of the newest entries of the log.
    fn remember(&self, log: &Log, last: u64) {
        let mut next = last.saturating_sub(REMEMBERED);
        while next <= last {
            let entries = match log.read(Index(next)..Index(last + 1), READ_BYTES_MAX / 16) {
                Ok(entries) => entries,
                // Whoever opens the log for replication finds the same, and says so.
                Err(_) => break,
            };
            let Some(newest) = entries.last().map(|entry| entry.position.index.0) else { break };
            for entry in entries {
                let index = entry.position.index;
                let batch = codec::decode_entry(entry.position, entry.payload).ok().and_then(codec::batch_of);
                self.appended(index, batch.as_ref());
            }
            next = newest + 1;
        }
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn records(&self) -> RwLockReadGuard<'_, Records> {
        self.records.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn records_mut(&self) -> RwLockWriteGuard<'_, Records> {
        self.records.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self) -> Option<(ProofKey, Index)> {
        self.records().applied.clone()
    }

    pub(crate) fn is_asked_for(&self) -> bool {
        self.records().applied.is_some()
    }

    /// How many proposals and entries were refused here for want of a proof.
    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Proves a change, if that is asked for and not done yet. `None`: this node has no keys.
    pub(crate) fn prove(&self, change: &Bytes, need: Need, anchor: Index, signed: bool) -> Option<Bytes> {
        if need == Need::Nothing || Proven::is_one(change) || !self.is_asked_for() {
            return Some(change.clone());
        }
        let id = u128::from(self.id_prefix) << 64 | u128::from(self.id_next.fetch_add(1, Ordering::Relaxed));
        self.keys.prove(Draft { id, anchor, change }, signed || need == Need::Signature)
    }

    /// Whether this node, which leads, may append a member's proposal. If so, [`Proofs::ended`] is called when that has come to its end.
    pub(crate) fn begin(&self, proposed: &Bytes, change: &Change) -> Result<Option<u128>, Refused> {
        let need = Need::of(change);
        // Followers look at every proof that there is, needed or not.
        if need == Need::Nothing && !Proven::is_one(proposed) {
            return Ok(None);
        }
        let Some((record, written)) = self.record() else { return Ok(None) };
        let judged = self.judge(proposed, need, &record, written);
        if let Err(refused) = &judged
            && *refused == Refused::Unproven
        {
            self.refused.fetch_add(1, Ordering::Relaxed);
        }
        judged.map(Some)
    }

    fn judge(&self, proposed: &Bytes, need: Need, record: &ProofKey, written: Index) -> Result<u128, Refused> {
        let last = self.recent().last.unwrap_or_default();
        // Its sender may not have heard yet that the cluster asks for proofs, or that every key is another one.
        let plain = if last <= record.plain_until { Refused::Stale } else { Refused::Unproven };
        let proven = Proven::decode(proposed).map_err(|_| plain)?;
        let is_signed = || proven.signature.is_some() && self.keys.check_signature(&record.public_key, &proven);
        match self.keys.check(&proven) {
            Verdict::Forged => return Err(plain),
            Verdict::Genuine => {
                if proven.key_version < record.key_version && last.0 > written.0 + WINDOW {
                    return Err(Refused::Unproven);
                }
                if need == Need::Signature && !is_signed() {
                    return Err(Refused::Stale);
                }
            }
            Verdict::Sealed | Verdict::NewerKey if proven.signature.is_none() => return Err(Refused::NeedsSignature),
            // A member may have applied a new keyring before this leader.
            Verdict::NewerKey if self.records().may_have(proven.key_version, Index(last.0 + 1)) => return Err(Refused::Stale),
            Verdict::Sealed | Verdict::NewerKey if !is_signed() => return Err(Refused::Unproven),
            Verdict::Sealed | Verdict::NewerKey => {}
        }
        self.recent().begin(&proven).map(|()| proven.id)
    }

    /// Proves that a request to another member is one of a node with the keys. Empty where no proof is asked for; `None`: this node has no keys.
    pub(crate) fn prove_request(&self, to: &NodeId, request: &[u8], anchor: Index) -> Option<Bytes> {
        if self.is_asked_for() { self.prove(&request_to(to, request), Need::Signature, anchor, true) } else { Some(Bytes::new()) }
    }

    /// Whether a request to this node comes from a member with the keys, who has asked for just this, here, and once.
    pub(crate) fn check_request(&self, here: &NodeId, request: &[u8], proof: &Bytes) -> Result<(), Refused> {
        let Some((record, written)) = self.record() else { return Ok(()) };
        let is_for_this = Proven::decode(proof).is_ok_and(|proven| proven.change == request_to(here, request));
        let judged = if is_for_this { self.judge(proof, Need::Signature, &record, written) } else { Err(Refused::Unproven) };
        match judged {
            Ok(id) => {
                let mut recent = self.recent();
                recent.under_way.remove(&id);
                let last = recent.last.unwrap_or_default();
                recent.remember(last, id);
                Ok(())
            }
            Err(why) => {
                self.refused.fetch_add(u64::from(why == Refused::Unproven), Ordering::Relaxed);
                Err(why)
            }
        }
    }

    /// A proposal that was begun is in the log, or will not be.
    pub(crate) fn ended(&self, id: u128) {
        self.recent().under_way.remove(&id);
    }

    /// Whether this node, which follows, may acknowledge an entry. `applied`: the newest entry that it has applied.
    ///
    /// What it takes without having checked the tag is looked at again when it is applied.
    pub(crate) fn takes(&self, index: Index, batch: &Bytes, applied: Option<Index>) -> bool {
        if applied.is_some_and(|applied| index <= applied) {
            return true;
        }
        // Read before the keys, which apply changes after it: so it knows of every key that they have.
        let records = self.records().clone();
        let proven = Proven::decode(batch).ok();
        let take_unchecked = || {
            self.unchecked_until.fetch_max(index.0, Ordering::AcqRel);
            true
        };
        let is_taken = match (records.applied.as_ref().filter(|(record, _)| index > record.plain_until), &proven) {
            (None, _) => take_unchecked(),
            (Some(_), None) if records.may_be_plain(index) => take_unchecked(),
            (Some(_), None) => Change::decode(batch).is_ok_and(|change| Need::of(&change) == Need::Nothing),
            (Some(_), Some(proven)) if self.recent().is_repeated(proven, index) => false,
            (Some((record, written)), Some(proven)) => match self.keys.check(proven) {
                Verdict::Genuine => proven.key_version >= record.key_version || index.0 <= written.0 + REMEMBERED,
                Verdict::Sealed => take_unchecked(),
                Verdict::NewerKey if records.may_have(proven.key_version, index) => take_unchecked(),
                // After a forced restore, a version names a key of another keyring.
                Verdict::NewerKey | Verdict::Forged => records.may_be_plain(index) && take_unchecked(),
            },
        };
        if let Some(proven) = proven.filter(|_| is_taken) {
            // At once: what follows in the same message is judged by it.
            self.note_change_of_keys(index, &proven);
            self.recent().take(index, proven.id);
        }
        is_taken
    }

    /// Remembers which record of the proof key an entry would leave, if it changes that and may do so.
    ///
    /// Entries without a signature change it only where no proofs are asked for, and then everything after them is taken anyway.
    fn note_change_of_keys(&self, index: Index, proven: &Proven) {
        if proven.signature.is_none() || is_over(proven, index) {
            return;
        }
        let Some(next) = Change::decode(&proven.change).ok().and_then(|change| record_after(writes_of(&change))) else { return };
        let is_signed_by = |record: Option<&ProofKey>| record.is_none_or(|record| self.keys.check_signature(&record.public_key, proven));
        let records = self.records().clone();
        if records.possible_at(index).any(is_signed_by) {
            self.records_mut().add_pending(index, next);
        }
    }

    /// Takes notice that the leader of a term has sent an entry that was refused; true for the first.
    pub(crate) fn distrust(&self, term: u64, leader: &NodeId) -> bool {
        self.refused.fetch_add(1, Ordering::Relaxed);
        let found = Some((term, leader.clone()));
        let mut distrusted = self.distrusted.lock().unwrap_or_else(PoisonError::into_inner);
        std::mem::replace(&mut *distrusted, found.clone()) != found
    }

    /// Whether this leader has sent a forged entry in this term: it is not followed any more. The term alone says nothing: whoever forges entries chooses it,
    /// and the next leader can be elected in the same one.
    pub(crate) fn is_distrusted(&self, term: u64, leader: &NodeId) -> bool {
        let distrusted = self.distrusted.lock().unwrap_or_else(PoisonError::into_inner);
        distrusted.as_ref().is_some_and(|(known, forger)| *known == term && forger == leader)
    }

    /// Takes notice of an entry that is being written to the log.
    pub(crate) fn appended(&self, index: Index, batch: Option<&Bytes>) {
        let proven = batch.filter(|batch| Proven::is_one(batch)).and_then(|batch| Proven::decode(batch).ok());
        if let Some(proven) = &proven {
            self.note_change_of_keys(index, proven);
        }
        self.recent().append(index, proven.map(|proven| proven.id));
    }

    /// Whether an entry may change what it changes, by the table as it is before it. The same at every replica.
    pub(crate) fn permits(&self, index: Index, batch: &Bytes, change: &Change) -> bool {
        if Need::of(change) != Need::Signature {
            return true;
        }
        let is_broken =
            |write: &Write| write.key == PROOF_KEY_KEY && write.value.as_ref().is_some_and(|value| ProofKey::decode(value).is_err());
        if writes_of(change).iter().any(is_broken) {
            return false;
        }
        let Some((record, _)) = self.record() else { return true };
        Proven::decode(batch).is_ok_and(|proven| !is_over(&proven, index) && self.keys.check_signature(&record.public_key, &proven))
    }

    /// Looks at the tag of a committed entry that this node may have appended without keys.
    pub(crate) fn look_again(&self, index: Index, batch: &Bytes) {
        if index.0 > self.unchecked_until.load(Ordering::Acquire) {
            return;
        }
        if self.is_forged(index, batch) {
            self.refused.fetch_add(1, Ordering::Relaxed);
            self.keys.found_forged(index);
        }
    }

    /// Whether an entry has a tag that cannot be right.
    fn is_forged(&self, index: Index, batch: &Bytes) -> bool {
        let checked = Proven::decode(batch).map(|proven| (self.keys.check(&proven), proven.key_version));
        // Read after the keys, which apply changes after it: so it is not older than they are.
        let Some((record, _)) = self.record().filter(|(record, _)| index > record.plain_until) else { return false };
        match checked {
            // Every keyring before the entry is applied, so a newer key than the record's was never made.
            Ok((verdict, key_version)) => verdict == Verdict::Forged || (verdict == Verdict::NewerKey && key_version > record.key_version),
            Err(_) => Change::decode(batch).is_ok_and(|change| Need::of(&change) == Need::Tag),
        }
    }

    /// Goes through what is left of the log up to `applied`: the first entry that was proposed by nobody with the keys.
    pub(crate) fn find_forged(&self, log: &Log, applied: Index) -> Option<Index> {
        let mut next = log.bounds().purged.map_or(0, |purged| purged.index.0 + 1);
        while next <= applied.0 {
            let entries = log.read(Index(next)..Index(applied.0 + 1), READ_BYTES_MAX / 16).ok()?;
            next = entries.last()?.position.index.0 + 1;
            for entry in entries {
                let index = entry.position.index;
                let batch = codec::decode_entry(entry.position, entry.payload).ok().and_then(codec::batch_of);
                if batch.is_some_and(|batch| self.is_forged(index, &batch)) {
                    self.refused.fetch_add(1, Ordering::Relaxed);
                    return Some(index);
                }
            }
        }
        None
    }

    /// Takes notice of a batch that was applied.
    pub(crate) fn applied(&self, index: Index, batch: &Batch) {
        match record_after(&batch.writes) {
            Some(record) => self.set(record.map(|record| (record, index)), index),
            None if self.records().pending.is_empty() => {}
            None => self.records_mut().pending.retain(|(at, _)| *at > index),
        }
    }

    /// Takes notice of a table that was replaced, or that is there at the start.
    pub(crate) fn replaced(&self, table: &dyn TableView) -> Result<(), storage::table::ReadError> {
        self.set(ProofKey::of_table(table)?, table.index()?.unwrap_or_default());
        Ok(())
    }

    /// The table has applied all up to `applied`, and holds this record.
    fn set(&self, record: Option<(ProofKey, Index)>, applied: Index) {
        let mut records = self.records_mut();
        records.applied = record;
        records.pending.retain(|(at, _)| *at > applied);
    }
}

fn writes_of(change: &Change) -> &[Write] {
    match change {
        Change::Batch(batch) | Change::Adopt(Adoption { batch, .. }) => &batch.writes,
        Change::Blank | Change::Membership(_) => &[],
    }
}

/// The record of the proof key after these writes, if they write or remove it.
fn record_after(writes: &[Write]) -> Option<Option<ProofKey>> {
    let write = writes.iter().rev().find(|write| write.key == PROOF_KEY_KEY)?;
    Some(write.value.as_ref().and_then(|value| ProofKey::decode(value).ok()))
}

/// What a proof of a request is for. No change of the table begins so.
fn request_to(to: &NodeId, request: &[u8]) -> Bytes {
    let id = to.as_str().as_bytes();
    let length = u32::try_from(id.len()).expect("node ids are short");
    [&[u8::MAX][..], &length.to_le_bytes(), id, request].concat().into()
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::AtomicBool;

    use storage::{LogOptions, MemoryDisk};

    use super::*;

    /// A tag is the key's version over and over, and so are a public key and a signature.
    #[derive(Default)]
    struct Keys {
        newest: AtomicU64,
        is_sealed: AtomicBool,
        found: AtomicU64,
    }

    impl ProposalKeys for Keys {
        fn prove(&self, draft: Draft<'_>, signed: bool) -> Option<Bytes> {
            let version = self.newest.load(Ordering::Relaxed);
            let tag = [u8::try_from(version).unwrap(); 32];
            let sign = signed.then_some(|_: &[u8]| [tag[0]; 64]);
            (!self.is_sealed.load(Ordering::Relaxed)).then(|| draft.prove(u32::try_from(version).unwrap(), |_| tag, sign))
        }

        fn check(&self, proven: &Proven) -> Verdict {
            let newest = self.newest.load(Ordering::Relaxed);
            match u64::from(proven.key_version) {
                _ if self.is_sealed.load(Ordering::Relaxed) => Verdict::Sealed,
                version if version > newest => Verdict::NewerKey,
                version if proven.tag == [u8::try_from(version).unwrap(); 32] => Verdict::Genuine,
                _ => Verdict::Forged,
            }
        }

        fn check_signature(&self, public_key: &[u8; 32], proven: &Proven) -> bool {
            proven.signature == Some([public_key[0]; 64])
        }

        fn found_forged(&self, index: Index) {
            self.found.store(index.0, Ordering::Relaxed);
        }
    }

    struct Node {
        keys: Arc<Keys>,
        proofs: Proofs,
    }

    /// Proofs are asked for since entry 10.
    fn node(id: &str) -> Node {
        let keys = Arc::new(Keys { newest: AtomicU64::new(1), ..Keys::default() });
        let (log, _) = Log::open(Arc::new(MemoryDisk::new()), Path::new("/log"), LogOptions::default()).unwrap();
        let proofs = Proofs::new(Arc::clone(&keys) as Arc<dyn ProposalKeys>, &NodeId::parse(id).unwrap(), Timestamp(1), &log);
        proofs.set(Some((record(1), Index(10))), Index(10));
        proofs.appended(Index(10), None);
        Node { keys, proofs }
    }

    fn record(key_version: u8) -> ProofKey {
        ProofKey { key_version: key_version.into(), public_key: [key_version; 32], plain_until: Index(20) }
    }

    fn rotation(key_version: u8) -> Change {
        let write = Write { key: Bytes::from_static(PROOF_KEY_KEY), value: Some(record(key_version).encode()) };
        Change::Batch(Batch { expectations: vec![], writes: vec![write] })
    }

    /// What somebody without the keys can make.
    fn forgery(change: &Change, key_version: u32) -> Bytes {
        let draft = Draft { id: key_version.into(), anchor: Index(15), change: &encoded(change) };
        draft.prove(key_version, |_| [0xff; 32], Some(|_: &[u8]| [0xff; 64]))
    }

    /// The same proposal with a signature that anybody can make: the tag is not over it.
    fn with_wrong_signature(proposal: &Bytes) -> Bytes {
        let Proven { id, anchor, change, key_version, tag, .. } = Proven::decode(proposal).unwrap();
        Draft { id, anchor, change: &change }.prove(key_version, |_| tag, Some(|_: &[u8]| [0xff; 64]))
    }

    fn change(key: &'static [u8]) -> Change {
        Change::Batch(Batch { expectations: vec![], writes: vec![Write { key: Bytes::from_static(key), value: None }] })
    }

    fn encoded(change: &Change) -> Bytes {
        let Change::Batch(batch) = change else { panic!("a batch") };
        batch.encode().unwrap()
    }

    fn proven(by: &Node, change: &Change, anchor: u64, signed: bool) -> Bytes {
        by.proofs.prove(&encoded(change), Need::of(change), Index(anchor), signed).unwrap()
    }

    #[test]
    fn a_proposal_of_a_cancelled_call_is_forgotten_once_it_is_too_old_to_repeat() {
        let (leader, secret) = (node("n1"), change(b"\x01name"));
        let proposal = proven(&node("n2"), &secret, 15, false);
        leader.proofs.begin(&proposal, &secret).unwrap();
        for index in 16..=REMEMBERED + WINDOW {
            leader.proofs.appended(Index(index), None);
            assert!(!index.is_multiple_of(1024) || leader.proofs.begin(&proposal, &secret).is_err(), "{index}");
        }
        assert!(leader.proofs.recent().under_way.is_empty());
    }

    #[test]
    fn a_leader_appends_what_is_proven_and_each_proposal_once() {
        let (leader, member) = (node("n1"), node("n2"));
        let secret = change(b"\x01name");
        let proposal = proven(&member, &secret, 15, false);
        assert_eq!(leader.proofs.begin(&encoded(&secret), &secret), Err(Refused::Stale), "its sender is to look again");
        let id = leader.proofs.begin(&proposal, &secret).unwrap().unwrap();
        assert_eq!(leader.proofs.begin(&proposal, &secret), Err(Refused::Repeated), "while it is being appended");
        leader.proofs.appended(Index(16), Some(&proposal));
        leader.proofs.ended(id);
        assert_eq!(leader.proofs.begin(&proposal, &secret), Err(Refused::Repeated), "once it is in the log");
        // Long after, nobody remembers it, and it is too old.
        for index in 17..17 + REMEMBERED + 1 {
            leader.proofs.appended(Index(index), None);
        }
        assert_eq!(leader.proofs.begin(&proposal, &secret), Err(Refused::Stale));
        assert_eq!(leader.proofs.begin(&encoded(&secret), &secret), Err(Refused::Unproven), "without a proof");
        let fresh = proven(&member, &secret, 17 + REMEMBERED, false);
        assert!(leader.proofs.begin(&fresh, &secret).is_ok());
        assert_eq!(leader.proofs.begin(&encoded(&change(b"x")).slice(..0), &Change::Blank), Ok(None), "what changes nothing");

        let mut forged = proven(&member, &secret, 17 + REMEMBERED, true).to_vec();
        forged[1] ^= 1;
        assert_eq!(leader.proofs.begin(&forged.into(), &secret), Err(Refused::Unproven));
        assert_eq!(leader.proofs.refused(), 2);
    }

    #[test]
    fn a_sealed_leader_asks_for_signatures() {
        let (leader, member) = (node("n1"), node("n2"));
        leader.keys.is_sealed.store(true, Ordering::Relaxed);
        let secret = change(b"\x01name");
        assert_eq!(leader.proofs.begin(&proven(&member, &secret, 15, false), &secret), Err(Refused::NeedsSignature));
        assert!(leader.proofs.begin(&proven(&member, &secret, 15, true), &secret).is_ok());
        assert_eq!(leader.proofs.prove(&encoded(&secret), Need::Tag, Index(15), true), None, "it proposes nothing itself");
    }

    /// A forced restore ends the proofs. It may be the last entry that needs none, and come in one message with the next.
    #[test]
    fn a_follower_notices_a_change_of_keys_among_the_entries_that_need_no_proof() {
        let (follower, member) = (node("n1"), node("n2"));
        let (secret, applied) = (change(b"\x01name"), Some(Index(19)));
        assert!(!follower.proofs.takes(Index(21), &encoded(&secret), applied), "while no change of keys waits");
        assert!(follower.proofs.takes(Index(20), &proven(&member, &change(PROOF_KEY_KEY), 15, true), applied));
        assert!(follower.proofs.takes(Index(21), &encoded(&secret), applied));
    }

    /// Who leads could else pass a request on, or keep it for later.
    #[test]
    fn a_request_for_a_change_of_the_members_is_for_one_node_and_good_once() {
        let (leader, member) = (node("n1"), node("n2"));
        let [here, elsewhere] = ["n1", "n3"].map(|id| NodeId::parse(id).unwrap());
        let proof = member.proofs.prove_request(&here, b"remove n4", Index(10)).unwrap();
        assert_eq!(leader.proofs.check_request(&elsewhere, b"remove n4", &proof), Err(Refused::Unproven));
        assert_eq!(leader.proofs.check_request(&here, b"remove n5", &proof), Err(Refused::Unproven));
        assert_eq!(leader.proofs.check_request(&here, b"remove n4", &Bytes::new()), Err(Refused::Unproven));
        assert_eq!(leader.proofs.check_request(&here, b"remove n4", &proof), Ok(()));
        assert_eq!(leader.proofs.check_request(&here, b"remove n4", &proof), Err(Refused::Repeated));
        member.keys.is_sealed.store(true, Ordering::Relaxed);
        assert_eq!(member.proofs.prove_request(&here, b"remove n4", Index(10)), None);
    }

    #[test]
    fn after_a_rotation_the_key_of_before_is_good_for_what_is_on_its_way() {
        let (leader, member) = (node("n1"), node("n2"));
        let secret = change(b"\x01name");
        leader.keys.newest.store(2, Ordering::Relaxed);
        leader.proofs.set(Some((record(2), Index(10))), Index(10));
        assert!(leader.proofs.begin(&proven(&member, &secret, 15, false), &secret).is_ok());
        for index in 11..WINDOW + 20 {
            leader.proofs.appended(Index(index), None);
        }
        assert_eq!(leader.proofs.begin(&proven(&member, &secret, WINDOW + 10, false), &secret), Err(Refused::Unproven));
        member.keys.newest.store(2, Ordering::Relaxed);
        assert!(leader.proofs.begin(&proven(&member, &secret, WINDOW + 10, false), &secret).is_ok());
    }

    /// It would else be said of a healthy member that it is in other hands.
    #[test]
    fn a_member_that_has_a_new_keyring_before_its_leader_is_told_to_look_again() {
        let (leader, member) = (node("n1"), node("n2"));
        let secret = change(b"\x01name");
        leader.proofs.applied(Index(12), &Batch::default());
        member.keys.newest.store(2, Ordering::Relaxed);
        let proposal = proven(&member, &secret, 11, true);
        leader.proofs.appended(Index(13), Some(&proven(&node("n3"), &rotation(2), 11, true)));
        assert_eq!(leader.proofs.begin(&proposal, &secret), Err(Refused::Stale));
        assert_eq!(leader.proofs.refused(), 0);
    }

    #[test]
    fn a_follower_acknowledges_what_an_honest_leader_sends_and_nothing_else() {
        let (follower, member) = (node("n1"), node("n2"));
        let takes = |index: u64, batch: &Bytes| follower.proofs.takes(Index(index), batch, Some(Index(10)));
        let secret = change(b"\x01name");
        assert!(takes(20, &encoded(&secret)), "it was on its way when the cluster began to ask for proofs");
        assert!(!takes(21, &encoded(&secret)));
        assert!(takes(21, &encoded(&Change::Batch(Batch::default()))), "a check");
        let proposal = proven(&member, &secret, 15, false);
        assert!(takes(22, &proposal) && takes(22, &proposal), "sent again");
        assert!(!takes(23, &proposal), "put into the log once more");
        assert!(!takes(16 + REMEMBERED, &proven(&member, &secret, 15, false)), "kept for later");

        // A key that the follower has not got: only after an entry that may bring it.
        let rotation = proven(&member, &rotation(2), 15, true);
        member.keys.newest.store(2, Ordering::Relaxed);
        assert!(!takes(24, &proven(&member, &secret, 15, false)));
        assert!(takes(24, &rotation));
        assert!(takes(25, &proven(&member, &secret, 15, false)));

        let [forger, other] = [1, 2].map(NodeId::from);
        assert!(follower.proofs.distrust(7, &forger) && !follower.proofs.distrust(7, &forger));
        assert!(follower.proofs.is_distrusted(7, &forger) && !follower.proofs.is_distrusted(8, &forger));
        assert!(!follower.proofs.is_distrusted(7, &other), "another one can be elected in the term that a forger has named");
    }

    /// A node that joins after a forced restore gets the entries of before and after it in one message.
    #[test]
    fn what_follows_the_end_of_the_proofs_is_taken_before_that_is_applied_and_looked_at_after_it() {
        let (follower, member) = (node("n1"), node("n2"));
        let takes = |index: u64, batch: &Bytes| follower.proofs.takes(Index(index), batch, Some(Index(29)));
        let plain = encoded(&change(b"\x01name"));
        assert!(!takes(30, &plain));
        assert!(takes(30, &proven(&member, &change(PROOF_KEY_KEY), 25, true)));
        assert!(takes(31, &plain), "it may be right");
        follower.proofs.look_again(Index(31), &plain);
        assert_eq!(follower.keys.found.load(Ordering::Relaxed), 31, "proofs are asked for still");
        follower.proofs.set(None, Index(30));
        follower.keys.found.store(0, Ordering::Relaxed);
        follower.proofs.look_again(Index(31), &plain);
        assert_eq!(follower.keys.found.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn what_came_in_while_sealed_is_looked_at_once_there_are_keys() {
        let (follower, secret) = (node("n1"), change(b"\x01name"));
        let mut forged = proven(&node("n2"), &secret, 25, false).to_vec();
        forged[1] ^= 1;
        let forged = Bytes::from(forged);
        follower.keys.is_sealed.store(true, Ordering::Relaxed);
        assert!(follower.proofs.takes(Index(30), &forged, Some(Index(10))), "nobody can tell");
        follower.keys.is_sealed.store(false, Ordering::Relaxed);
        follower.proofs.look_again(Index(30), &forged);
        assert_eq!(follower.keys.found.load(Ordering::Relaxed), 30);
    }

    #[test]
    fn a_key_that_was_never_made_is_found_once_there_are_keys() {
        let (follower, forged) = (node("n1"), forgery(&change(b"\x01name"), u32::MAX));
        follower.keys.is_sealed.store(true, Ordering::Relaxed);
        assert!(follower.proofs.takes(Index(30), &forged, Some(Index(10))));
        follower.keys.is_sealed.store(false, Ordering::Relaxed);
        follower.proofs.look_again(Index(30), &forged);
        assert_eq!(follower.keys.found.load(Ordering::Relaxed), 30);
    }

    #[test]
    fn only_a_signed_change_of_the_keys_lets_a_follower_take_what_it_cannot_check() {
        let (member, secret) = (node("n2"), change(b"\x01name"));
        for (what, index, before) in [
            ("a signed write of something else", 30, proven(&member, &change(b"\0seals"), 15, true)),
            ("a signature that was added", 30, with_wrong_signature(&proven(&member, &secret, 15, false))),
            ("a signature that was replaced", 30, with_wrong_signature(&proven(&member, &change(PROOF_KEY_KEY), 15, true))),
            ("an entry that needs no proof", 20, forgery(&change(PROOF_KEY_KEY), 1)),
            ("a rotation to another key", 30, proven(&member, &rotation(2), 15, true)),
            ("the end of the proofs, but later", 32, proven(&member, &change(PROOF_KEY_KEY), 15, true)),
        ] {
            let follower = node("n1");
            assert!(follower.proofs.takes(Index(index), &before, Some(Index(10))), "{what}");
            follower.proofs.appended(Index(index), Some(&before));
            for forged in [encoded(&secret), forgery(&secret, 3), forgery(&secret, u32::MAX)] {
                assert!(!follower.proofs.takes(Index(31), &forged, Some(Index(10))), "after {what}");
            }
        }
    }

    #[test]
    fn a_follower_takes_one_rotation_after_another_before_it_has_applied_any() {
        let (follower, member) = (node("n1"), node("n2"));
        let takes = |index: u64, change: &Change| follower.proofs.takes(Index(index), &proven(&member, change, 25, false), Some(Index(29)));
        for version in 2..6 {
            assert!(takes(30 + 2 * u64::from(version), &rotation(version)));
            member.keys.newest.store(version.into(), Ordering::Relaxed);
            assert!(takes(31 + 2 * u64::from(version), &change(b"\x01name")));
        }
        // They were all void.
        follower.proofs.applied(Index(50), &Batch::default());
        assert!(!takes(51, &change(b"\x01name")));
    }

    #[test]
    fn a_follower_takes_what_has_the_version_of_its_own_key_after_a_forced_restore() {
        let (follower, member) = (node("n1"), node("n2"));
        let of_other_keyring = forgery(&change(b"\x01name"), 1);
        assert!(!follower.proofs.takes(Index(31), &of_other_keyring, Some(Index(29))));
        assert!(follower.proofs.takes(Index(30), &proven(&member, &change(PROOF_KEY_KEY), 25, true), Some(Index(29))));
        assert!(follower.proofs.takes(Index(31), &of_other_keyring, Some(Index(29))));
    }

    /// A sealed node cannot tell them from real ones, and Raft need not append them.
    #[test]
    fn made_up_ids_push_no_real_one_out_and_are_bounded() {
        let (follower, secret) = (node("n1"), change(b"\x01name"));
        let real = proven(&node("n2"), &secret, 25, false);
        follower.proofs.appended(Index(29), Some(&real));
        follower.keys.is_sealed.store(true, Ordering::Relaxed);
        for id in 0..=2 * u32::try_from(REMEMBERED).unwrap() {
            assert!(follower.proofs.takes(Index(30), &forgery(&secret, id), Some(Index(29))));
        }
        follower.proofs.appended(Index(30), None);
        assert!(!follower.proofs.takes(Index(31), &real, Some(Index(29))));
        assert_eq!(follower.proofs.recent().taken.len() as u64, REMEMBERED);
    }

    /// Its followers would take the leader for the forger.
    #[test]
    fn a_leader_appends_no_wrong_proof_of_what_needs_none() {
        let (leader, nothing) = (node("n1"), Change::Batch(Batch::default()));
        leader.proofs.appended(Index(21), None);
        assert_eq!(leader.proofs.begin(&forgery(&nothing, 1), &nothing), Err(Refused::Unproven));
    }

    #[test]
    fn every_replica_permits_the_same_sealed_or_not() {
        let (open, sealed, member) = (node("n1"), node("n2"), node("n3"));
        sealed.keys.is_sealed.store(true, Ordering::Relaxed);
        let (seals, secret) = (change(b"\0seals"), change(b"\x01name"));
        let broken = Change::Batch(Batch {
            expectations: vec![],
            writes: vec![Write { key: Bytes::from_static(PROOF_KEY_KEY), value: Some(Bytes::from_static(b"none")) }],
        });
        for (index, batch, change, permitted) in [
            (30, encoded(&secret), &secret, true),
            (30, encoded(&seals), &seals, false),
            (30, proven(&member, &seals, 15, true), &seals, true),
            (15, proven(&member, &seals, 15, true), &seals, false),
            (16 + REMEMBERED, proven(&member, &seals, 15, true), &seals, false),
            (30, proven(&member, &broken, 15, true), &broken, false),
        ] {
            for node in [&open, &sealed] {
                assert_eq!(node.proofs.permits(Index(index), &batch, change), permitted, "{index} {change:?}");
            }
        }
        open.proofs.set(None, Index(29));
        assert!(open.proofs.permits(Index(30), &encoded(&seals), &seals), "before the cluster asks for proofs");
    }
}
