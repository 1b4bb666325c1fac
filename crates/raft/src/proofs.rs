//! Proofs that proposals come from members with the cluster's keys: made here, checked by the leader before it appends, by each follower before
//! it acknowledges, and, for the records in clear, by every replica when it applies.
//!
//! Always: no proofs are asked for while the table holds no [`ProofKey`]. What a replica decides when it applies depends on the table and the
//! entry only, so that nodes with keys and without decide alike. A proposal is valid once: its anchor names an entry that was committed before,
//! it is refused where the log has gone [`WINDOW`] entries further, and the ids of that many entries are remembered.
//! Knows neither keys nor what they are made of: that is [`ProposalKeys`].

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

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

/// What the keys of a node say of a proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It was made by a node with the keys.
    Genuine {
        /// By the newest of them.
        by_newest: bool,
    },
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
    /// As the table has it, and the entry that wrote it.
    record: RwLock<Option<(ProofKey, Index)>>,
    recent: Mutex<Recent>,
    /// Told apart from other nodes, and from earlier processes of this one.
    id_prefix: u64,
    id_next: AtomicU64,
    /// Entries up to this one may have been appended while this node had no key to look at them.
    unchecked_until: AtomicU64,
    /// The newest entry appended that may bring another keyring.
    keys_change_until: AtomicU64,
    /// The newest entry that was applied here, as far as proofs go.
    applied: AtomicU64,
    /// A leader that has sent a forged entry, and in which term.
    distrusted: Mutex<Option<(u64, NodeId)>>,
    refused: AtomicU64,
}

/// The proposals in the newest entries of the log.
#[derive(Default)]
struct Recent {
    entries: HashMap<u128, Index>,
    order: VecDeque<(Index, u128)>,
    /// Being appended by this leader.
    under_way: HashSet<u128>,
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
        if let Some(id) = id {
            self.under_way.remove(&id);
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

    /// Whether the leader may append it: it has not done so before.
    fn begin(&mut self, proven: &Proven) -> Result<(), Refused> {
        let last = self.last.unwrap_or_default();
        if self.entries.contains_key(&proven.id) || !self.under_way.insert(proven.id) {
            return Err(Refused::Repeated);
        }
        let is_fresh = proven.anchor >= self.covered_from && proven.anchor.0.saturating_add(WINDOW) >= last.0;
        if !is_fresh {
            self.under_way.remove(&proven.id);
            return Err(Refused::Stale);
        }
        Ok(())
    }

    fn is_repeated(&self, proven: &Proven, index: Index) -> bool {
        is_over(proven, index) || self.entries.get(&proven.id).is_some_and(|known| *known != index)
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
            record: RwLock::new(None),
            recent: Mutex::default(),
            id_prefix: hasher.finish(),
            id_next: AtomicU64::new(0),
            unchecked_until: AtomicU64::new(last),
            keys_change_until: AtomicU64::new(last),
            applied: AtomicU64::new(0),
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
            record: RwLock::new(None),
            recent: Mutex::default(),
            id_prefix: 0,
            id_next: AtomicU64::new(0),
            unchecked_until: AtomicU64::new(0),
            keys_change_until: AtomicU64::new(0),
            applied: AtomicU64::new(0),
            distrusted: Mutex::default(),
            refused: AtomicU64::new(0),
        })
    }

    /// Reads the ids of the newest entries of the log.
    fn remember(&self, log: &Log, last: u64) {
        let mut next = last.saturating_sub(REMEMBERED);
        let mut recent = self.recent();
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
                recent.append(index, batch.as_ref().and_then(id_of));
            }
            next = newest + 1;
        }
    }

    fn recent(&self) -> MutexGuard<'_, Recent> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn record(&self) -> Option<(ProofKey, Index)> {
        self.record.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn is_asked_for(&self) -> bool {
        self.record.read().unwrap_or_else(PoisonError::into_inner).is_some()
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
        if need == Need::Nothing {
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
            Verdict::Genuine { by_newest } => {
                if !by_newest && last.0 > written.0 + WINDOW {
                    return Err(Refused::Unproven);
                }
                if need == Need::Signature && !is_signed() {
                    return Err(Refused::Stale);
                }
            }
            Verdict::Sealed | Verdict::NewerKey if proven.signature.is_none() => return Err(Refused::NeedsSignature),
            // A member may have applied a new keyring before this leader.
            Verdict::NewerKey if self.applied.load(Ordering::Acquire) < self.keys_change_until.load(Ordering::Acquire) => {
                return Err(Refused::Stale);
            }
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
    pub(crate) fn takes(&self, index: Index, batch: &Bytes, applied: Option<Index>) -> bool {
        let Some((record, written)) = self.record() else { return true };
        if applied.is_some_and(|applied| index <= applied) {
            return true;
        }
        if index <= record.plain_until {
            // It needs no proof, but may change the keys for what follows in the same message.
            Proven::decode(batch).iter().for_each(|proven| self.note_change_of_keys(index, proven));
            return true;
        }
        // What is in the log and not applied yet may bring another key, or end the proofs, as a forced restore does until its keys have come.
        let may_change_before = applied.unwrap_or_default().0 < self.keys_change_until.load(Ordering::Acquire);
        let Ok(proven) = Proven::decode(batch) else {
            if may_change_before {
                self.unchecked_until.fetch_max(index.0, Ordering::AcqRel);
            }
            return may_change_before || Change::decode(batch).is_ok_and(|change| Need::of(&change) == Need::Nothing);
        };
        let is_genuine = match self.keys.check(&proven) {
            Verdict::Forged => false,
            Verdict::Genuine { by_newest } => by_newest || index.0 <= written.0 + REMEMBERED,
            verdict @ (Verdict::Sealed | Verdict::NewerKey) => {
                self.unchecked_until.fetch_max(index.0, Ordering::AcqRel);
                verdict == Verdict::Sealed || may_change_before
            }
        };
        if !is_genuine || self.recent().is_repeated(&proven, index) {
            return false;
        }
        // At once: what follows in the same message is judged by it.
        self.note_change_of_keys(index, &proven);
        self.recent().remember(index, proven.id);
        true
    }

    fn note_change_of_keys(&self, index: Index, proven: &Proven) {
        // What changes the keyring is signed.
        if proven.signature.is_some() {
            self.keys_change_until.fetch_max(index.0, Ordering::AcqRel);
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
        let writes = match change {
            Change::Batch(batch) | Change::Adopt(Adoption { batch, .. }) => &batch.writes[..],
            Change::Blank | Change::Membership(_) => &[],
        };
        let is_broken =
            |write: &Write| write.key == PROOF_KEY_KEY && write.value.as_ref().is_some_and(|value| ProofKey::decode(value).is_err());
        if writes.iter().any(is_broken) {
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
        if self.record().is_none_or(|(record, _)| index <= record.plain_until) {
            return false;
        }
        match Proven::decode(batch) {
            Ok(proven) => self.keys.check(&proven) == Verdict::Forged,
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
        self.applied.fetch_max(index.0, Ordering::AcqRel);
        let Some(write) = batch.writes.iter().rev().find(|write| write.key == PROOF_KEY_KEY) else { return };
        let record = write.value.as_ref().and_then(|value| ProofKey::decode(value).ok());
        self.set(record.map(|record| (record, index)));
    }

    /// Takes notice of a table that was replaced, or that is there at the start.
    pub(crate) fn replaced(&self, table: &dyn TableView) -> Result<(), storage::table::ReadError> {
        self.set(ProofKey::of_table(table)?);
        self.applied.fetch_max(table.index()?.unwrap_or_default().0, Ordering::AcqRel);
        Ok(())
    }

    fn set(&self, record: Option<(ProofKey, Index)>) {
        *self.record.write().unwrap_or_else(PoisonError::into_inner) = record;
    }
}

/// What a proof of a request is for. No change of the table begins so.
fn request_to(to: &NodeId, request: &[u8]) -> Bytes {
    let id = to.as_str().as_bytes();
    let length = u32::try_from(id.len()).expect("node ids are short");
    [&[u8::MAX][..], &length.to_le_bytes(), id, request].concat().into()
}

fn id_of(batch: &Bytes) -> Option<u128> {
    if Proven::is_one(batch) { Proven::decode(batch).ok().map(|proven| proven.id) } else { None }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::atomic::AtomicBool;

    use storage::{LogOptions, MemoryDisk};

    use super::*;

    /// A tag is the key's version over and over, a signature the public key twice.
    #[derive(Default)]
    struct Keys {
        newest: AtomicU64,
        is_sealed: AtomicBool,
        found: AtomicU64,
    }

    const PUBLIC: [u8; 32] = [9; 32];

    impl ProposalKeys for Keys {
        fn prove(&self, draft: Draft<'_>, signed: bool) -> Option<Bytes> {
            let version = self.newest.load(Ordering::Relaxed);
            let tag = [u8::try_from(version).unwrap(); 32];
            let sign = signed.then_some(|_: &[u8]| [9; 64]);
            (!self.is_sealed.load(Ordering::Relaxed)).then(|| draft.prove(u32::try_from(version).unwrap(), |_| tag, sign))
        }

        fn check(&self, proven: &Proven) -> Verdict {
            let newest = self.newest.load(Ordering::Relaxed);
            match u64::from(proven.key_version) {
                _ if self.is_sealed.load(Ordering::Relaxed) => Verdict::Sealed,
                version if version > newest => Verdict::NewerKey,
                version if proven.tag == [u8::try_from(version).unwrap(); 32] => Verdict::Genuine { by_newest: version == newest },
                _ => Verdict::Forged,
            }
        }

        fn check_signature(&self, public_key: &[u8; 32], proven: &Proven) -> bool {
            *public_key == PUBLIC && proven.signature == Some([9; 64])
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
        let record = ProofKey { key_version: 1, public_key: PUBLIC, plain_until: Index(20) };
        proofs.set(Some((record, Index(10))));
        proofs.appended(Index(10), None);
        Node { keys, proofs }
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
        assert!(follower.proofs.takes(Index(20), &proven(&member, &secret, 15, true), applied));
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
        leader.proofs.appended(Index(13), Some(&proven(&node("n3"), &change(b"\0keyring"), 11, true)));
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
        let rotation = proven(&member, &change(b"\0keyring"), 15, true);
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
        follower.proofs.set(None);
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
        open.proofs.set(None);
        assert!(open.proofs.permits(Index(30), &encoded(&seals), &seals), "before the cluster asks for proofs");
    }
}
