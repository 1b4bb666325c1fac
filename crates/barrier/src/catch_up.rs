//! How an open node gets the key of a keyring that another node has rekeyed: the side that asks, and the side that answers (ADR 55).
//!
//! Always: a node seals itself unless a member or one of its seals gives it the key in time. A member gets the key only if it proves that it is open.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crypto::constant_time_eq;
use crypto::rng::generate_bytes;
use futures::future::{join, join_all};
use proto::peer;
use raft::Peer;
use types::NodeId;

use crate::barrier::Barrier;
use crate::journal::{Act, Entry};
use crate::keyring::{Keyring, KeyringError};
use crate::keys::Grant;
use crate::peers::PeerCallError;
use crate::records::RecordError;
use crate::seals::{Seal, UnsealError};
use crate::unseal::{HAND_OVER_PAUSE, KeyRefusal, LOOK_PAUSE};

/// Number of [`LOOK_PAUSE`]s before a node without the key of a rekey seals itself. Together they are longer than a call to a silent member.
const CATCH_UP_PAUSES_MAX: u32 = 20;
/// How long it waits before it asks a member again that has refused. That member journals each refusal.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);
/// How long members have to give the key before the node's own seals are asked too. Usually they answer within milliseconds, and no HSM is called.
const SEALS_DELAY: Duration = Duration::from_secs(1);
/// Pause before a seal is asked again. An HSM's seal remembers a PIN that was refused, and does not send it again.
const SEAL_RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Why a seal did not give the key of a rekey.
#[derive(Debug, thiserror::Error)]
enum SealKeyError {
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Seal(#[from] UnsealError),
    #[error(transparent)]
    Keyring(#[from] KeyringError),
    #[error("the stored keyring does not follow this node's keyring: has the leader sent an old or forged snapshot?")]
    NoSuccessor,
}

/// What members were asked that want the key of the keyring: one challenge for each.
#[derive(Default)]
pub(crate) struct Challenges(Mutex<BTreeMap<NodeId, [u8; 32]>>);

impl Challenges {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, [u8; 32]>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Barrier {
    /// Gets the key of a keyring that another node has rekeyed, from any open member or from a seal of this node's configuration.
    ///
    /// If none gives it in time, this node seals itself. Left open, it would look healthy and read no new record.
    pub(crate) async fn catch_up(&self) {
        let mut behind = self.keys().watch_behind();
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                waited = behind.wait_for(|behind| *behind) => if waited.is_err() { return },
            }
            let missed = self.with_keyring(Keyring::newest);
            // Several short sleeps, so that a process that was paused still has time to ask.
            let patience = async {
                for _ in 0..CATCH_UP_PAUSES_MAX {
                    tokio::time::sleep(LOOK_PAUSE).await;
                }
            };
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                _ = behind.wait_for(|behind| !*behind) => continue,
                () = patience => {}
                () = self.keep_asking_for_keys() => {}
            }
            // If the keys have changed, the node caught up and then missed another rekey: start again.
            if self.with_keyring(Keyring::newest) == missed {
                tracing::error!(
                    "neither a member nor a seal has given this node the keys of the last rekey: it is sealed, and has to be unsealed"
                );
                self.inner.apply_observer.seal_itself("it did not get the keys of the last rekey");
            }
        }
    }

    /// Asks each member and each seal independently, so that a silent one delays no other. Never returns.
    async fn keep_asking_for_keys(&self) {
        let ask_member = async |peer: Arc<Peer>| {
            loop {
                let pause = match self.ask_member_for_keys(&peer).await {
                    // The keys may be on their way to this node's address.
                    Ok(()) => LOOK_PAUSE,
                    Err(PeerCallError::Lost(why)) => {
                        tracing::debug!(from = %peer.id, why, "ask for the keys of the last rekey");
                        HAND_OVER_PAUSE
                    }
                    Err(PeerCallError::Refused(why)) => {
                        tracing::warn!(from = %peer.id, why, "a member refuses this node the keys of the last rekey");
                        REFUSED_PAUSE
                    }
                };
                tokio::time::sleep(pause).await;
            }
        };
        let members = self.inner.members.others().into_iter().map(ask_member);
        let seals = self.inner.opening.seals.usable().map(|seal| self.keep_asking_seal(seal));
        join(join_all(members), join_all(seals)).await;
        std::future::pending().await
    }

    async fn keep_asking_seal(&self, seal: &Arc<dyn Seal>) {
        tokio::time::sleep(SEALS_DELAY).await;
        loop {
            let (barrier, seal) = (self.clone(), Arc::clone(seal));
            let ask = async move {
                if let Err(error) = barrier.ask_seal_for_keys(&*seal).await {
                    tracing::warn!(%error, kind = seal.kind(), id = seal.id(), "ask a seal for the keys of the last rekey");
                }
            };
            // In a task, so that the seal learns of a refused PIN even if a member gives the key first.
            _ = self.inner.tasks.spawn(self.inner.stop.clone().run_until_cancelled_owned(ask)).await;
            tokio::time::sleep(SEAL_RETRY_PAUSE).await;
        }
    }

    /// Unlike an auto-unseal, this opens no sealed node: neither this one nor another member.
    async fn ask_seal_for_keys(&self, seal: &dyn Seal) -> Result<(), SealKeyError> {
        let Some(records) = self.records_here()? else { return Ok(()) };
        let Some(root) = records.seals.open_by(seal).await? else { return Ok(()) };
        let keyring_key = root.derive_keyring_key();
        let keyring = Keyring::open(&keyring_key, records.seals.cluster_id, &records.keyring)?;
        if !self.keys().advance(keyring, keyring_key) {
            return if self.keys().is_behind() { Err(SealKeyError::NoSuccessor) } else { Ok(()) };
        }
        tracing::info!(kind = seal.kind(), id = seal.id(), "took the keys of the newest keyring from a seal");
        self.journal(Entry::new(Act::KeysUnwrapped { name: seal.id().to_owned() }));
        Ok(())
    }

    async fn ask_member_for_keys(&self, peer: &Arc<Peer>) -> Result<(), PeerCallError> {
        let this = self.inner.members.facts.node_id.as_str();
        let ask = |request| self.inner.members.peers.keyring_key(Arc::clone(peer), request);
        let challenge = if self.has_proofs() {
            Some(ask(peer::KeyringKeyRequest { asks_for_challenge: true, ..Default::default() }).await?.challenge)
        } else {
            None
        };
        let prove = |keyring: &Keyring| match &challenge {
            Some(challenge) => keyring.answer_challenge(this, peer.id.as_str(), challenge),
            None => keyring.peer_proof(this, peer.id.as_str()),
        };
        let Some((proof, key_version)) = self.keys().with(|keyring| (prove(keyring), keyring.newest().version)) else { return Ok(()) };
        let answer = ask(peer::KeyringKeyRequest { proof: Bytes::copy_from_slice(&proof), key_version, asks_for_challenge: false }).await?;
        // Only below feature level 3 does the answer itself hold the key.
        if !answer.keyring_key.is_empty() {
            let handed =
                peer::HandOverRequest { keyring_key: answer.keyring_key, seal_epoch: answer.seal_epoch, only_if_open: true, age_ms: 0 };
            match self.take_keys(&handed) {
                Ok(()) => tracing::info!(from = %peer.id, "took the keys of the newest keyring"),
                Err(error) => tracing::debug!(from = %peer.id, %error, "take the keys of the newest keyring"),
            }
        }
        Ok(())
    }

    /// What an open node asks that has not got the key of the newest keyring, with a proof that it is open; without one, what a node asks
    /// that has restarted, and would rejoin.
    pub async fn peer_keyring_key(
        &self,
        caller: &NodeId,
        request: &peer::KeyringKeyRequest,
    ) -> Result<peer::KeyringKeyResponse, KeyRefusal> {
        if self.keys().is_behind() {
            return Err(KeyRefusal::NotHere);
        }
        if request.asks_for_challenge {
            let challenge = generate_bytes(&*self.inner.rng);
            self.inner.challenges.lock().insert(caller.clone(), challenge);
            return Ok(peer::KeyringKeyResponse { challenge: Bytes::copy_from_slice(&challenge), ..Default::default() });
        }
        if request.proof.is_empty() {
            return self.grant_peer_unseal(caller).await;
        }
        // Without the keys, the list of members that are left out cannot be read.
        if self.is_sealed() {
            return Err(KeyRefusal::NotHere);
        }
        let (this, now) = (self.inner.members.facts.node_id.as_str(), self.inner.clock.now());
        let challenge = self.inner.challenges.lock().remove(caller);
        let has_proofs = self.has_proofs();
        let member = self.inner.raft.peer(caller).ok_or(KeyRefusal::NoMember)?;
        if self.is_left_out(&member) {
            return Err(KeyRefusal::LeftOut);
        }
        let held = self.keys().with_all(|held| {
            let is_open = match challenge {
                Some(challenge) => {
                    held.keyring.check_challenge(caller.as_str(), this, &challenge, (request.key_version, &request.proof[..]), now)
                }
                // As releases ask that know nothing of challenges.
                None => !has_proofs && constant_time_eq(&held.keyring.peer_proof(caller.as_str(), this), &request.proof),
            };
            // Not in this answer: an attacker with a member's certificate and an old key could ask too. The keys are sent to the member's own address.
            // EXPOSE: the key of the keyring goes to an open member of the cluster, under mutual TLS that ends there.
            let keyring_key = if has_proofs { Bytes::new() } else { Bytes::copy_from_slice(held.keyring_key.expose()) };
            is_open.then(|| peer::KeyringKeyResponse { keyring_key, seal_epoch: held.epoch, challenge: Bytes::new() })
        });
        match held.ok_or(KeyRefusal::NotHere)? {
            Some(given) => {
                self.journal(Entry::new(Act::KeysGiven { to: caller.clone() }));
                if has_proofs {
                    let (barrier, grant) = (self.clone(), Grant::now(given.seal_epoch));
                    self.inner.tasks.spawn(async move { barrier.hand_over(member, grant, true).await });
                }
                Ok(given)
            }
            None => {
                tracing::warn!(node = %caller, "asked for the keys, and did not show that it is open");
                self.journal(Entry::new(Act::RejoinRefused { to: caller.clone(), reason: KeyRefusal::NotOpen.to_string() }));
                Err(KeyRefusal::NotOpen)
            }
        }
    }
}
