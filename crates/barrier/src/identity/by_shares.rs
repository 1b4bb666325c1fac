//! A node that joins by the cluster's shares, in place of a token: they are entered at it, checked against the seals that a node of the cluster
//! has sent once it was shown one of them, and never leave it. What they open derives the secret of the join.
//!
//! Always: seals that were made up open by nothing that the holders of shares have; a share of other seals is refused before it is kept.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crypto::kdf::{derive_key, label};
use crypto::{KeyringKey, MacKey, Quorum, Share, ShareTag, SigningKey, constant_time_eq};
use prost::Message;
use proto::peer;
use types::ClusterId;
use uuid::Uuid;

use super::JoinSecret;
use super::admit::JoinRefusal;
use super::wire::is_fresh;
use crate::barrier::Barrier;
use crate::ceremony::driver::ShareError;
use crate::journal::{Act, Entry, OpenedBy};
use crate::records::RecordError;
use crate::seals::{Seals, Split};
use crate::unseal::{HandOverError, milliseconds_since};

/// For how long a node that has joined waits for the cluster's records, to open itself by the shares that were entered.
const OPEN_MAX: Duration = Duration::from_secs(600);
const OPEN_PAUSE: Duration = Duration::from_millis(100);

/// What a node is told of a cluster that it would join by shares, before it has shown one.
#[derive(Clone)]
pub struct JoinOutline {
    cluster: (ClusterId, String),
    quorum: Quorum,
    salts: Vec<[u8; 16]>,
}

impl JoinOutline {
    /// As [`Barrier::join_challenge`] gave it; `None`: it is none.
    pub fn decode(bytes: &Bytes) -> Option<JoinOutline> {
        let message = peer::JoinOutline::decode(bytes.clone()).ok().filter(|message| message.version == 1)?;
        let in_force = message.splits.first()?;
        Some(JoinOutline {
            cluster: (ClusterId(Uuid::from_slice(&message.cluster_id).ok()?), message.cluster_name),
            quorum: Quorum::new(in_force.shares.into(), in_force.threshold.into()).ok()?,
            salts: message.splits.iter().take(2).map(|split| split.digest_salt[..].try_into().ok()).collect::<Option<_>>()?,
        })
    }

    /// The cluster and its name.
    pub fn cluster(&self) -> (ClusterId, &str) {
        (self.cluster.0, &self.cluster.1)
    }

    /// How many shares are needed, of how many.
    pub fn quorum(&self) -> Quorum {
        self.quorum
    }

    /// Shows a node of the cluster that this one was given a share, without a word of the share: for [`Barrier::seals_for_join`].
    ///
    /// # Errors
    /// The share says itself that it is another cluster's.
    pub fn prove(&self, share: &Share, challenge: &[u8]) -> Result<Vec<u8>, ShareError> {
        if share.tag() != ShareTag::of(self.cluster.0.0.as_bytes()) {
            return Err(ShareError::OtherCluster { number: share.number() });
        }
        Ok(self.salts.iter().flat_map(|salt| share_proof(&share.digest(salt).0, challenge)).collect())
    }
}

/// Shows that somebody knows a share of this digest. The digest is as good as a secret: strangers are not told it, and who has the disk of a node
/// has the seals as well.
fn share_proof(digest: &[u8; 32], challenge: &[u8]) -> [u8; 32] {
    MacKey::new(&derive_key(digest, label::JOIN_SHARE, b"")).tag(challenge)
}

/// The shares that were entered so far at a node that would join.
pub struct JoinShares {
    seals: Seals,
    shares: Vec<(Split, Share)>,
}

/// The keys that a quorum of shares opened. Confidential: no `Debug`.
pub struct JoinKeys {
    keyring_key: KeyringKey,
    join_key: Arc<SigningKey>,
}

impl JoinKeys {
    /// By which the join is authenticated.
    pub fn secret(&self) -> JoinSecret {
        JoinSecret::of_shares(&self.keyring_key, Arc::clone(&self.join_key))
    }
}

impl JoinShares {
    /// For a cluster's seals, as [`Barrier::seals_for_join`] gave them.
    ///
    /// # Errors
    /// They are none.
    pub fn new(seals: Bytes) -> Result<JoinShares, RecordError> {
        Ok(JoinShares { seals: Seals::decode(seals)?, shares: Vec::new() })
    }

    /// The cluster and its name.
    pub fn cluster(&self) -> (ClusterId, &str) {
        (self.seals.cluster_id, &self.seals.cluster_name)
    }

    /// How many shares are needed, of how many.
    pub fn quorum(&self) -> Quorum {
        self.shares.last().and_then(|(split, _)| self.seals.quorum_of(*split)).unwrap_or(self.seals.quorum)
    }

    /// The numbers of the shares so far.
    pub fn entered(&self) -> Vec<u8> {
        let Some((last, _)) = self.shares.last() else { return Vec::new() };
        self.shares.iter().filter(|(split, _)| split == last).map(|(_, share)| share.number()).collect()
    }

    /// Takes a copy of a share. At the threshold it answers the keys, and the shares are wiped.
    ///
    /// # Errors
    /// It is none of this cluster's, or was entered before.
    pub fn enter(&mut self, share: &Share) -> Result<Option<JoinKeys>, ShareError> {
        let number = share.number();
        let recognised = self.seals.recognise(share).map_err(|unrecognised| unrecognised.of_share(share, &self.seals))?;
        let split = recognised.split;
        if self.shares.iter().any(|(known, share)| *known == split && share.number() == number) {
            return Err(ShareError::Repeated { number, holder: recognised.holder });
        }
        // EXPOSE: a copy for these seals; it is wiped with them.
        self.shares.push((split, Share::from_bytes(share.expose()).expect("it is a share")));
        let threshold = self.seals.quorum_of(split).map_or(u8::MAX, |quorum| quorum.threshold());
        if self.entered().len() < usize::from(threshold) {
            return Ok(None);
        }
        let (quorum, _others): (Vec<_>, Vec<_>) = self.shares.drain(..).partition(|(known, _)| *known == split);
        let quorum: Vec<Share> = quorum.into_iter().map(|(_, share)| share).collect();
        let opened = self.seals.open(split, &quorum)?;
        Ok(Some(JoinKeys { keyring_key: opened.root.derive_keyring_key(), join_key: Arc::new(self.seals.join_key(opened)) }))
    }
}

impl Barrier {
    /// The seals by which shares open the cluster, for a node that would join by them and has shown that it was given one, share `number`.
    pub fn seals_for_join(&self, challenge: &[u8], number: u8, proof: &[u8]) -> Result<Bytes, JoinRefusal> {
        let seals = self.records_here()?.ok_or(JoinRefusal::Sealed)?.seals;
        let now = self.inner.clock.now();
        let given = self.keys().with_all(|held| {
            if !is_fresh(held.keyring_key, challenge, now) {
                return Err(JoinRefusal::Challenge);
            }
            let is_shown = |digest: &[u8]| {
                let Ok(digest) = <&[u8; 32]>::try_from(digest) else { return false };
                let right = share_proof(digest, challenge);
                proof.chunks_exact(right.len()).any(|proof| constant_time_eq(proof, &right))
            };
            if !seals.digests(number).any(is_shown) {
                return Err(JoinRefusal::Share(number));
            }
            seals.check(held.keyring_key).map_err(|error| JoinRefusal::Failed(error.to_string()))?;
            Ok(seals.for_joining(held.keyring_key).encode())
        });
        given.ok_or(JoinRefusal::Sealed)?
    }

    /// Opens this node by the keys with which it has joined, once it has the cluster's records; `seal_epoch`: as the cluster said it then.
    /// Goes on by itself, for ten minutes at most.
    pub fn open_once_replicated(&self, keys: JoinKeys, seal_epoch: u64) {
        let barrier = self.clone();
        let opening = async move {
            let joined_at = tokio::time::Instant::now();
            while joined_at.elapsed() < OPEN_MAX && barrier.is_sealed() {
                // EXPOSE: the key stays in this process.
                let keyring_key = Bytes::copy_from_slice(keys.keyring_key.expose());
                let age_ms = milliseconds_since(joined_at);
                match barrier.take_keys(&peer::HandOverRequest { keyring_key, seal_epoch, only_if_open: false, age_ms }) {
                    Ok(()) => {
                        tracing::info!("unsealed by the shares with which this node has joined");
                        return barrier.journal(Entry::new(Act::Opened { by: OpenedBy::Shares }));
                    }
                    Err(HandOverError::NotYet) => {}
                    Err(error) => return tracing::warn!(%error, "this node has joined, and stays sealed: enter the shares again"),
                }
                tokio::select! {
                    biased;
                    () = barrier.inner.stop.cancelled() => return,
                    () = tokio::time::sleep(OPEN_PAUSE) => {}
                }
            }
        };
        self.inner.tasks.spawn(opening);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of three shares, two are needed: `crates/barrier/src/golden.rs`.
    const SEALS: &[u8] = include_bytes!("../../../../tests/golden/barrier/seals-v1.bin");
    const SHARES: [&str; 2] =
        ["AgG/jvRuMR82PxU70vXubiQL/45N/IuZ7VhB8mgEyzbW0PKwI3bR", "AgK/jvRNyHyQHEtcS4vmfkEOnaJjC+DJdrAEg0a+EEu/u36fX0M/"];

    #[test]
    fn a_share_is_shown_without_a_word_of_it() {
        let seals = Seals::decode(Bytes::from_static(SEALS)).unwrap();
        let outline = JoinOutline::decode(&seals.outline().encode_to_vec().into()).unwrap();
        assert_eq!((outline.cluster().0, outline.quorum()), (seals.cluster_id, seals.quorum));
        let [first, second] = SHARES.map(|text| Share::parse_text(text).unwrap());
        let proof = outline.prove(&first, b"challenge").unwrap();
        let knows = |number: u8, challenge: &[u8]| {
            let right = |digest: &[u8]| share_proof(digest.try_into().unwrap(), challenge);
            seals.digests(number).any(|digest| proof.chunks(32).any(|proof| proof == right(digest)))
        };
        assert!(knows(first.number(), b"challenge"));
        assert!(!knows(second.number(), b"challenge") && !knows(first.number(), b"another") && !knows(9, b"challenge"));
        assert!(JoinOutline::decode(&Bytes::new()).is_none());
    }
}
