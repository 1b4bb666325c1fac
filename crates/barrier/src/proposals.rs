//! Proofs of proposals, by the keyring: [`raft::ProposalKeys`] of this node.
//!
//! Always: the tag's key and the signing key are derived from the newest value key, and so change with each rotation; the public half of the
//! latter lies in the table in clear, in the same batch as the keyring that it belongs to. A node that finds an entry in its log that nobody with
//! the keys has proposed seals itself.

use std::time::Duration;

use bytes::Bytes;
use crypto::KeyringKey;
use proto::peer;
use raft::{ProposalKeys, Raft, Verdict};
use storage::proof::{Draft, PROOF_KEY_KEY, ProofKey, Proven};
use storage::{TableView, Write};
use types::{ClusterId, Index, NodeId};

use crate::apply_observer::ApplyObserver;
use crate::barrier::Barrier;
use crate::journal::{Act, Entry};
use crate::keyring::{Keyring, KeyringError, order_message};

/// So many entries after the cluster begins to ask for proofs there may still be some without: they were on their way.
const PLAIN_ENTRIES_MAX: u64 = 4096;
/// The same after an initialization: another one may have been on its way.
const PLAIN_ENTRIES_AT_INIT_MAX: u64 = 16;
/// How long a node may take to catch up before it refuses an order. The sender waits for a second.
const ORDER_WAIT_MAX: Duration = Duration::from_millis(700);

impl ProposalKeys for ApplyObserver {
    fn prove(&self, draft: Draft<'_>, signed: bool) -> Option<Bytes> {
        self.keys.with(|keyring| keyring.prove(draft, signed))
    }

    fn check(&self, proven: &Proven) -> Verdict {
        match self.keys.with(|keyring| keyring.check_proof(proven)) {
            None => Verdict::Sealed,
            // The newest keyring is still to be got.
            Some(Verdict::NewerKey) if self.keys.is_behind() => Verdict::Sealed,
            Some(verdict) => verdict,
        }
    }

    fn check_signature(&self, public_key: &[u8; 32], proven: &Proven) -> bool {
        proven.signature.is_some_and(|signature| crypto::signature::verify(public_key, &proven.claim, &signature))
    }

    fn found_forged(&self, index: Index) {
        tracing::error!(
            index = index.0,
            "THE LOG HOLDS WHAT NO MEMBER WITH THE KEYS HAS PROPOSED: this node is sealed (a sealed member is in other hands: find it by the \
             traces of the others, remove it, and restore a snapshot from before)"
        );
        self.seal_itself(&format!("entry {index} of its log was proposed by no member with the keys"));
    }
}

/// The record that goes with a keyring; `before`: the record that it replaces.
pub(crate) fn proof_key_write(keyring: &Keyring, plain_until: Index) -> Write {
    let record = ProofKey { key_version: keyring.newest().version, public_key: keyring.proof_public_key(), plain_until };
    Write { key: Bytes::from_static(PROOF_KEY_KEY), value: Some(record.encode()) }
}

/// Up to which entry some may lack a proof, if proofs are asked for from now on.
pub(crate) fn plain_until(raft: &Raft) -> Index {
    Index(raft.status().applied.unwrap_or_default().0 + PLAIN_ENTRIES_MAX)
}

/// As [`plain_until`], of a new cluster.
pub(crate) fn plain_until_at_init(raft: &Raft) -> Index {
    Index(raft.status().applied.unwrap_or_default().0 + PLAIN_ENTRIES_AT_INIT_MAX)
}

/// What an open node wants of another.
pub(crate) enum OrderedAct {
    /// It is to seal itself, unless it was opened after this seal.
    Seal(u64),
    /// It is to throw the shares of a purpose away.
    Reset(peer::Purpose),
}

impl Barrier {
    fn order(from: &NodeId, to: &NodeId, wanted: OrderedAct) -> peer::Order {
        let act = match wanted {
            OrderedAct::Seal(epoch) => peer::order::Act::Seal(epoch),
            OrderedAct::Reset(purpose) => peer::order::Act::Reset(purpose),
        };
        peer::Order { from: from.to_string(), to: to.to_string(), act: Some(act) }
    }

    /// Signs what this node, which is open, wants of another. Empty: it is sealed.
    pub(crate) fn sign_order(&self, to: &NodeId, wanted: OrderedAct) -> Bytes {
        let order = Barrier::order(&self.inner.members.facts.node_id, to, wanted);
        self.with_keyring(|keyring| keyring.sign_order(&order)).unwrap_or_default()
    }

    /// Whether `from` was open when it wanted this. Where the cluster does not ask for proofs yet, everybody is believed.
    pub(crate) async fn is_ordered(&self, from: &NodeId, wanted: OrderedAct, signature: &[u8]) -> bool {
        let (barrier, from, signature) = (self.clone(), from.clone(), signature.to_vec());
        // In a task, so that a sender cannot keep a forged order out of the journal by hanging up.
        self.inner.tasks.spawn(async move { barrier.judge_order(&from, wanted, &signature).await }).await.unwrap_or(false)
    }

    /// As [`Barrier::is_ordered`], by the keys that this node knows now. Asks nobody, and journals no refusal.
    pub(crate) fn is_ordered_by_known_keys(&self, from: &NodeId, wanted: OrderedAct, signature: &[u8]) -> bool {
        let order = Barrier::order(from, &self.inner.members.facts.node_id, wanted);
        self.inner.raft.local().is_ok_and(|table| self.is_signed(&*table, &order, signature))
    }

    /// Whether `order` was signed with the cluster's keys, as `table` has them.
    fn is_signed(&self, table: &dyn TableView, order: &peer::Order, signature: &[u8]) -> bool {
        match ProofKey::of_table(table) {
            Ok(Some((record, _))) => {
                // The sender may still be waiting for the key of a rekey, and have signed with the one before.
                crypto::signature::verify(&record.public_key, &order_message(order), signature)
                    || self.with_keyring(|keyring| keyring.check_order(order, signature, self.inner.clock.now())) == Some(true)
            }
            Ok(None) => true,
            Err(_) => false,
        }
    }

    async fn judge_order(&self, from: &NodeId, wanted: OrderedAct, signature: &[u8]) -> bool {
        let order = Barrier::order(from, &self.inner.members.facts.node_id, wanted);
        let is_signed = |table: &dyn TableView| self.is_signed(table, &order, signature);
        if self.inner.raft.local().is_ok_and(|table| is_signed(&*table)) {
            return true;
        }
        // The sender may have applied a new keyring before this node.
        let newest = tokio::time::timeout(ORDER_WAIT_MAX, self.inner.raft.read()).await.ok().and_then(Result::ok);
        let knows_all_keys = newest.is_some() && !self.keys().is_behind();
        if newest.is_some_and(|table| is_signed(&*table)) {
            return true;
        }
        if knows_all_keys {
            tracing::error!(%from, "A MEMBER WITHOUT THE KEYS GIVES ORDERS: they are refused (is that node in other hands?)");
            self.journal(Entry::new(Act::OrderRefused { from: from.clone() }));
        } else {
            tracing::warn!(%from, "an order is refused: it is signed with a key that this node does not know, but this node may be behind");
        }
        false
    }

    /// Whether the cluster's feature level has proofs.
    pub(crate) fn has_proofs(&self) -> bool {
        self.inner.raft.feature_level() >= storage::feature_level::PROOF_LEVEL
    }

    /// What goes with a keyring that is about to be written, sealed by `keyring_key` as given, in place of that in `table`.
    pub(crate) fn proof_key_of(
        &self,
        keyring_key: &KeyringKey,
        cluster: ClusterId,
        sealed: &[u8],
        table: &dyn TableView,
    ) -> Result<Option<Write>, KeyringError> {
        let before = ProofKey::of_table(table).ok().flatten();
        // The table shows a raise of the level a moment before Raft tells of it.
        if before.is_none() && !self.has_proofs() {
            return Ok(None);
        }
        let keyring = Keyring::open(keyring_key, cluster, sealed)?;
        let plain_until = before.map_or_else(|| plain_until(&self.inner.raft), |(record, _)| record.plain_until);
        Ok(Some(proof_key_write(&keyring, plain_until)))
    }

    /// Each time that this node opens, or gets the key of a rekeyed keyring: looks whether its log holds what it could not check until then.
    pub(crate) async fn check_log_when_open(&self) {
        let (mut open, mut behind) = (self.watch_open(), self.keys().watch_behind());
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                waited = open.wait_for(|open| *open) => if waited.is_err() { return },
            }
            let (was_behind, newest) = (self.keys().is_behind(), self.with_keyring(Keyring::newest));
            if let Some(index) = self.inner.raft.find_forged().await {
                self.inner.apply_observer.found_forged(index);
            }
            // It may have been behind, and have caught up, while it looked.
            if self.with_keyring(Keyring::newest) != newest {
                continue;
            }
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                waited = open.wait_for(|open| !*open) => if waited.is_err() { return },
                waited = behind.wait_for(|behind| *behind != was_behind) => if waited.is_err() { return },
            }
        }
    }
}
