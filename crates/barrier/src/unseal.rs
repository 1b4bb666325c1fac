//! How nodes get their keys: from a quorum of shares, from a seal, or from a member that is open.
//!
//! The node at which a quorum has come together opens, and hands the key of the keyring to every sealed member. Shares are gathered by
//! [`crate::ceremony`]; after a restart a seal ([`crate::auto_unseal`]) or open peers ([`crate::peer_unseal`]) may give the keys too.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use crypto::rng::generate_bytes;
use crypto::{KeyringKey, RootKey, Share, constant_time_eq};
use futures::future::join_all;
use proto::peer;
use raft::Peer;
use types::NodeId;

use crate::barrier::{Barrier, SealStatus};
use crate::ceremony::driver::{ShareError, UnsealOptions};
use crate::ceremony::{Event, Purpose};
use crate::journal::{Act, Entry, OpenedBy};
use crate::keyring::Keyring;
use crate::keys::Keys;
use crate::peers::PeerCallError;
use crate::records::{RecordError, Records};

/// How long the coordinator tries to hand the keys to a member that does not answer.
const HAND_OVER_MAX: Duration = Duration::from_secs(30);
const HAND_OVER_PAUSE: Duration = Duration::from_millis(200);
/// How long the answer to the last share waits for the keys to be handed to this node, and how long the key of a rekey is offered.
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);
/// How often a sealed leader looks whether another member could lead, and a node behind asks for the keys again.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_secs(1);
/// Number of [`LOOK_PAUSE`]s before a node without the key of a rekey seals itself. Together they are longer than a call to a silent member.
const CATCH_UP_PAUSES_MAX: u32 = 20;
/// How long it waits before it asks a member again that has refused. That member journals each refusal.
const REFUSED_PAUSE: Duration = Duration::from_secs(5);

/// Why keys that a peer handed over were not taken.
#[derive(Debug, thiserror::Error)]
pub enum HandOverError {
    /// This replica has not come so far yet.
    #[error("this replica has not applied what the coordinator has")]
    NotYet,
    /// The cluster, or this node, has been sealed since.
    #[error("the cluster, or this node, has been sealed since")]
    Stale,
    /// Not the key of this cluster's keyring.
    #[error("not the key of this cluster's keyring")]
    Wrong,
    /// The records cannot be read.
    #[error("read the seal record")]
    Record(#[from] RecordError),
}

/// Why a peer did not get the key of the keyring.
#[derive(Debug, thiserror::Error)]
pub enum KeyRefusal {
    /// This node is sealed, or has not got the newest key itself.
    #[error("this node has not got the keys either")]
    NotHere,
    /// The asker did not prove that it is an open node.
    #[error("only open nodes are given the keys")]
    NotOpen,
    /// This node's configuration lets nobody rejoin.
    #[error("no node is opened by its peers here (rejoin is off)")]
    NotOn,
    /// The asker is no member.
    #[error("it is not a member")]
    NoMember,
    /// The member of this name is open.
    #[error("the node of this name is open already: is its certificate used by somebody else?")]
    IsOpen,
    /// The member of this name does not answer.
    #[error("the node of this name does not answer at its address")]
    NotReached,
    /// It has never been open with rejoin on.
    #[error("it was never open while rejoin was on")]
    NeverOpen,
    /// It, or the whole cluster, was sealed on purpose.
    #[error("it was sealed on purpose since it was open")]
    SealedOnPurpose,
    /// It was away for too long.
    #[error("it was not open within the last {within:?} (rejoin_within)")]
    TooLate {
        /// The limit.
        within: Duration,
    },
    /// A holder of a share has left it out of an unseal.
    #[error("a holder of a share wants it to stay sealed: remove it, and let it join again")]
    LeftOut,
    /// It was opened too often.
    #[error("its peers have opened it {count} times within a day (rejoin_count)")]
    TooOften {
        /// The limit.
        count: u32,
    },
}

impl KeyRefusal {
    /// Whether another ask, or another node, may have another answer.
    pub fn is_temporary(&self) -> bool {
        matches!(self, KeyRefusal::NotHere | KeyRefusal::NotReached)
    }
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
    /// Takes a share. At the threshold every sealed node opens. Answers the status after it. With `migrate` the seals become those of the
    /// coordinator's configuration.
    ///
    /// At an open node it counts towards opening the members that are sealed; when there is none, nothing is taken.
    pub async fn enter_share(&self, share: Share, migrate: bool) -> Result<SealStatus, ShareError> {
        self.enter_share_to_unseal(share, &UnsealOptions { migrate, ..UnsealOptions::default() }).await
    }

    async fn enter_share_to_unseal(&self, share: Share, options: &UnsealOptions) -> Result<SealStatus, ShareError> {
        if !self.is_sealed() {
            return self.enter_share_while_open(share, options).await;
        }
        let entered = self.enter(Purpose::Unseal, share, options).await?;
        let progress = entered.progress;
        if progress.open {
            // The coordinator is about to hand the keys over; the answer should already show it.
            let mut open = self.watch_open();
            let opened = tokio::time::timeout(HAND_OVER_WAIT, open.wait_for(|open| *open)).await;
            if opened.is_err() {
                tracing::warn!("the coordinator is open, but has not handed the keys over yet");
            }
        }
        let mut status = self.status().await?;
        if status.sealed && !progress.open {
            status.take(progress, None);
        }
        Ok(status)
    }

    /// As [`Barrier::enter_share`], and the shares do not open these members, once a quorum has come: they are in other hands, say. One share is enough for
    /// that, as it keeps a member sealed and no more.
    pub async fn enter_share_without(&self, share: Share, migrate: bool, without: &[String]) -> Result<SealStatus, ShareError> {
        let members = self.inner.raft.status().members;
        let find = |name: &String| {
            let found = members.iter().find(|info| info.id.as_str() == name).ok_or_else(|| ShareError::NoMember(name.clone()))?;
            let is_here = found.id == self.inner.members.facts.node_id;
            let coordinates = self.inner.members.coordinator().is_some_and(|coordinator| coordinator.id == found.id);
            if is_here || coordinates { Err(ShareError::CannotLeaveOut(found.id.clone())) } else { Ok(found.id.clone()) }
        };
        let left_out = without.iter().map(find).collect::<Result<_, _>>()?;
        self.enter_share_to_unseal(share, &UnsealOptions { migrate, left_out }).await
    }

    /// Opens this node, and hands the keys to every other one but those that are left out.
    pub(crate) fn open_by(&self, root: &RootKey, records: &Records, by: OpenedBy, left_out: &BTreeSet<NodeId>) -> Result<(), ShareError> {
        let keyring_key = root.derive_keyring_key();
        let cluster = records.seals.cluster_id;
        let keyring = Keyring::open(&keyring_key, cluster, &records.keyring)?;
        // An open node that has missed a rekey needs the new key too: the old one would open no other member.
        if self.is_sealed() || self.keys().is_behind() {
            if !self.keys().open(keyring, keyring_key, cluster, records.epoch) {
                return Err(ShareError::SealedMeanwhile);
            }
            tracing::info!(?by, "unsealed");
            self.journal(Entry::new(Act::Opened { by }));
        }
        let mut unwanted = Vec::new();
        for peer in self.inner.members.others() {
            let (barrier, epoch) = (self.clone(), records.epoch);
            if left_out.contains(&peer.id) {
                self.journal(Entry::new(Act::LeftOut { member: peer.id.clone() }));
                unwanted.push(peer);
            } else {
                self.inner.tasks.spawn(async move { barrier.hand_over(peer, epoch, false).await });
            }
        }
        let barrier = self.clone();
        self.inner.tasks.spawn(async move { barrier.leave_out(unwanted).await });
        Ok(())
    }

    /// Hands the keys to a member, again and again until it has taken them, the time is over, or the cluster is sealed.
    ///
    /// `only_if_open`: the member has asked for the key of a rekey. Retries end early, since the member asks again.
    async fn hand_over(&self, peer: Arc<Peer>, epoch: u64, only_if_open: bool) {
        if self.is_left_out(&peer) {
            return tracing::warn!(member = %peer.id, "a holder of a share has left it out: it gets no keys (remove it: conclave operator members remove)");
        }
        let attempts = async {
            // EXPOSE: the key of the keyring goes to a member of the cluster, under mutual TLS that ends there.
            let request = || {
                let key = self.keys().with_all(|held| (held.epoch <= epoch).then(|| Bytes::copy_from_slice(held.keyring_key.expose())));
                key.flatten().map(|keyring_key| peer::HandOverRequest { keyring_key, seal_epoch: epoch, only_if_open })
            };
            while let Some(request) = request() {
                match self.inner.members.peers.hand_over(Arc::clone(&peer), request).await {
                    Ok(()) => return tracing::info!(peer = %peer.id, "handed the keys over"),
                    Err(error) => tracing::debug!(peer = %peer.id, %error, "hand the keys over"),
                }
                tokio::time::sleep(HAND_OVER_PAUSE).await;
            }
        };
        let time_max = if only_if_open { HAND_OVER_WAIT } else { HAND_OVER_MAX };
        tokio::select! {
            biased;
            () = self.inner.stop.cancelled() => {}
            () = tokio::time::sleep(time_max) => tracing::warn!(peer = %peer.id, "it did not take the keys in time"),
            () = attempts => {}
        }
    }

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
            let handed = peer::HandOverRequest { keyring_key: answer.keyring_key, seal_epoch: answer.seal_epoch, only_if_open: true };
            match self.take_keys(&handed) {
                Ok(()) => tracing::info!(from = %peer.id, "took the keys of the newest keyring"),
                Err(error) => tracing::debug!(from = %peer.id, %error, "take the keys of the newest keyring"),
            }
        }
        Ok(())
    }

    /// Takes the keys that the coordinator sends after a ceremony, or any member after a rekey, if they are this cluster's and nobody has sealed it since.
    pub fn peer_hand_over(&self, caller: &NodeId, request: &peer::HandOverRequest) -> Result<(), HandOverError> {
        let is_behind = self.keys().is_behind();
        if request.only_if_open || (is_behind && !self.is_sealed()) {
            self.take_keys(&peer::HandOverRequest { only_if_open: true, ..request.clone() })?;
            if is_behind {
                tracing::info!(from = %caller, "took the keys of the newest keyring");
            }
            return Ok(());
        }
        if self.is_sealed() {
            self.take_keys(request)?;
            tracing::info!(from = %caller, "unsealed by a member");
            self.journal(Entry::new(Act::Opened { by: OpenedBy::HandOver { from: caller.clone() } }));
        } else {
            // Who has no keys to hand over has no shares thrown away either.
            let keyring_key = KeyringKey::from_slice(&request.keyring_key).ok_or(HandOverError::Wrong)?;
            let records = self.records_here()?.ok_or(HandOverError::NotYet)?;
            records.seals.check(&keyring_key).map_err(|_| HandOverError::Wrong)?;
        }
        self.feed(Event::Unsealed);
        Ok(())
    }

    /// Takes keys that a member handed over.
    pub(crate) fn take_keys(&self, request: &peer::HandOverRequest) -> Result<(), HandOverError> {
        let keyring_key = KeyringKey::from_slice(&request.keyring_key).ok_or(HandOverError::Wrong)?;
        let records = self.records_here()?.ok_or(HandOverError::NotYet)?;
        match request.seal_epoch.cmp(&records.epoch) {
            Ordering::Less => return Err(HandOverError::Stale),
            // Taken at its word, an epoch that never was would outlive every seal.
            Ordering::Greater => return Err(HandOverError::NotYet),
            Ordering::Equal => {}
        }
        records.seals.check(&keyring_key).map_err(|_| HandOverError::Wrong)?;
        let cluster = records.seals.cluster_id;
        let keyring = Keyring::open(&keyring_key, cluster, &records.keyring).map_err(|_| HandOverError::Wrong)?;
        let take = if request.only_if_open { Keys::replace } else { Keys::open };
        if take(self.keys(), keyring, keyring_key, cluster, request.seal_epoch) { Ok(()) } else { Err(HandOverError::Stale) }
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
                    let (barrier, epoch) = (self.clone(), given.seal_epoch);
                    self.inner.tasks.spawn(async move { barrier.hand_over(member, epoch, true).await });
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
