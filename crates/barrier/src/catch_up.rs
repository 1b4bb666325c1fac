//! How an open node gets the key of a keyring that another node has rekeyed: the side that asks, and the side that answers (ADR 55).
//!
//! Always: a node that does not get the key in time seals itself. A member gets the key only if it proves that it is open.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crypto::constant_time_eq;
use crypto::rng::generate_bytes;
use futures::future::join_all;
use proto::peer;
use raft::Peer;
use types::NodeId;

use crate::barrier::Barrier;
use crate::journal::{Act, Entry};
use crate::keyring::Keyring;
use crate::keys::Grant;
use crate::peers::PeerCallError;
use crate::unseal::{HAND_OVER_PAUSE, KeyRefusal, LOOK_PAUSE};

/// Number of [`LOOK_PAUSE`]s before a node without the key of a rekey seals itself. Together they are longer than a call to a silent member.
const CATCH_UP_PAUSES_MAX: u32 = 20;
/// How long it waits before it asks a member again that has refused. That member journals each refusal.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// What members were asked that want the key of the keyring: one challenge for each.
#[derive(Default)]
pub(crate) struct Challenges(Mutex<BTreeMap<NodeId, [u8; 32]>>);

impl Challenges {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, [u8; 32]>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Barrier {
    /// Gets the key of a keyring that another node has rekeyed, from any open member.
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
                tracing::error!("no member has given this node the keys of the last rekey: it is sealed, and has to be unsealed");
                self.inner.apply_observer.seal_itself("no member has given it the keys of the last rekey");
            }
        }
    }

    /// Asks each member independently, so that a silent one delays no other. Never returns.
    async fn keep_asking_for_keys(&self) {
        let ask = async |peer: Arc<Peer>| {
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
        join_all(self.inner.members.others().into_iter().map(ask)).await;
        std::future::pending().await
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
