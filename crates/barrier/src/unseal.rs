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
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use proto::peer;
use raft::Peer;
use storage::ProofKey;
use types::NodeId;

use crate::barrier::{Barrier, SealStatus};
use crate::ceremony::driver::{ShareError, UnsealOptions};
use crate::ceremony::{Event, Purpose};
use crate::journal::{Act, Entry, OpenedBy, SealScope};
use crate::keyring::Keyring;
use crate::records::{RecordError, Records};

/// How long the coordinator tries to hand the keys to a member that does not answer.
const HAND_OVER_MAX: Duration = Duration::from_secs(30);
const HAND_OVER_PAUSE: Duration = Duration::from_millis(200);
/// How long the answer to the last share waits for the keys to be handed to this node.
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);
/// How often a sealed leader looks whether another member could lead, and a node behind asks for the keys again.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_secs(1);

/// Why keys that a peer handed over were not taken.
#[derive(Debug, thiserror::Error)]
pub enum HandOverError {
    /// This replica has not come so far yet.
    #[error("this replica has not applied what the coordinator has")]
    NotYet,
    /// The cluster has been sealed since.
    #[error("the cluster has been sealed since")]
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
    pub(crate) fn is_passing(&self) -> bool {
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
        if self.is_sealed() {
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
                self.inner.tasks.spawn(async move { barrier.hand_over(peer, epoch).await });
            }
        }
        let barrier = self.clone();
        self.inner.tasks.spawn(async move { barrier.leave_out(unwanted).await });
        Ok(())
    }

    /// Hands the keys to a member, again and again until it has taken them, the time is over, or the cluster is sealed.
    async fn hand_over(&self, peer: Arc<Peer>, epoch: u64) {
        if self.is_left_out(&peer) {
            return tracing::warn!(member = %peer.id, "a holder of a share has left it out: it gets no keys (remove it: conclave operator members remove)");
        }
        let attempts = async {
            // EXPOSE: the key of the keyring goes to a member of the cluster, under mutual TLS that ends there.
            let request = || {
                let key = self.keys().with_all(|held| (held.epoch <= epoch).then(|| Bytes::copy_from_slice(held.keyring_key.expose())));
                key.flatten().map(|keyring_key| peer::HandOverRequest { keyring_key, seal_epoch: epoch })
            };
            while let Some(request) = request() {
                match self.inner.members.peers.hand_over(Arc::clone(&peer), request).await {
                    Ok(()) => return tracing::info!(peer = %peer.id, "handed the keys over"),
                    Err(error) => tracing::debug!(peer = %peer.id, %error, "hand the keys over"),
                }
                tokio::time::sleep(HAND_OVER_PAUSE).await;
            }
        };
        tokio::select! {
            biased;
            () = self.inner.stop.cancelled() => {}
            () = tokio::time::sleep(HAND_OVER_MAX) => tracing::warn!(peer = %peer.id, "it did not take the keys in time and stays sealed"),
            () = attempts => {}
        }
    }

    /// Gets the key of a keyring that another node has rekeyed, from any open member.
    pub(crate) async fn catch_up(&self) {
        let mut behind = self.keys().watch_behind();
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                waited = behind.wait_for(|behind| *behind) => if waited.is_err() { return },
            }
            if self.is_sealed() || self.ask_for_keys().await {
                tracing::debug!("the key of the newest keyring is at hand, or the node is sealed");
            } else if self.is_too_far_behind() && tokio::time::timeout(HAND_OVER_WAIT, behind.wait_for(|behind| !*behind)).await.is_err() {
                // Keys that it had asked for in time have not come either. Left open, it would look healthy and read no new record.
                tracing::error!("this node has missed a rekey and a later change of the keyring: it is sealed, and has to be unsealed");
                self.inner.sealing_here.note();
                self.keys().seal();
                self.feed(Event::Sealed);
                self.journal(Entry::new(Act::Sealed { scope: SealScope::Node }).outcome("done by itself: it has missed new keys"));
            }
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                () = tokio::time::sleep(HAND_OVER_PAUSE) => {}
            }
        }
    }

    /// Whether this node is two or more key versions behind. Other members then refuse to give it the new keys (ADR 35).
    fn is_too_far_behind(&self) -> bool {
        let record = self.inner.raft.local().ok().and_then(|table| ProofKey::of_table(&*table).ok().flatten());
        let own = self.with_keyring(|keyring| keyring.newest().version);
        record.zip(own).is_some_and(|((record, _), own)| record.key_version.saturating_sub(own) > 1)
    }

    /// Asks one member after another, but does not wait long for one that is silent.
    pub(crate) async fn ask_for_keys(&self) -> bool {
        let mut asks = FuturesUnordered::new();
        for peer in self.inner.members.others() {
            asks.push(self.ask_member_for_keys(peer));
            if tokio::time::timeout(HAND_OVER_PAUSE, asks.next()).await == Ok(Some(true)) {
                return true;
            }
        }
        asks.any(std::future::ready).await
    }

    async fn ask_member_for_keys(&self, peer: Arc<Peer>) -> bool {
        let this = self.inner.members.facts.node_id.as_str();
        let challenge = if self.has_proofs() {
            let request = peer::KeyringKeyRequest { asks_for_challenge: true, ..Default::default() };
            let Ok(answer) = self.inner.members.peers.keyring_key(Arc::clone(&peer), request).await else { return false };
            Some(answer.challenge)
        } else {
            None
        };
        let prove = |keyring: &Keyring| match &challenge {
            Some(challenge) => keyring.answer_challenge(this, peer.id.as_str(), challenge),
            None => keyring.peer_proof(this, peer.id.as_str()),
        };
        let Some((proof, key_version)) = self.keys().with(|keyring| (prove(keyring), keyring.newest().version)) else { return false };
        let request = peer::KeyringKeyRequest { proof: Bytes::copy_from_slice(&proof), key_version, asks_for_challenge: false };
        let Ok(answer) = self.inner.members.peers.keyring_key(Arc::clone(&peer), request).await else { return false };
        if answer.keyring_key.is_empty() {
            // They are on their way to this node's address.
            let mut behind = self.keys().watch_behind();
            let caught_up = tokio::time::timeout(LOOK_PAUSE, behind.wait_for(|behind| !*behind)).await;
            return matches!(caught_up, Ok(Ok(_)));
        }
        let handed = peer::HandOverRequest { keyring_key: answer.keyring_key, seal_epoch: answer.seal_epoch };
        match self.take_keys(&handed, true) {
            Ok(()) => {
                tracing::info!(from = %peer.id, "took the keys of the newest keyring");
                return true;
            }
            Err(error) => tracing::debug!(from = %peer.id, %error, "take the keys of the newest keyring"),
        }
        false
    }

    /// What the coordinator asks: takes the keys, if they are this cluster's and nobody has sealed it since.
    pub fn peer_hand_over(&self, caller: &NodeId, request: &peer::HandOverRequest) -> Result<(), HandOverError> {
        if self.is_sealed() {
            self.take_keys(request, false)?;
            tracing::info!(from = %caller, "unsealed by a member");
            self.journal(Entry::new(Act::Opened { by: OpenedBy::HandOver { from: caller.clone() } }));
        } else if *self.keys().watch_behind().borrow() {
            // Asked for, after a rekey that another member has finished.
            self.take_keys(request, true)?;
            tracing::info!(from = %caller, "took the keys of the newest keyring");
            return Ok(());
        } else {
            // Who has no keys to hand over has no shares thrown away either.
            let keyring_key = KeyringKey::from_slice(&request.keyring_key).ok_or(HandOverError::Wrong)?;
            let records = self.records_here()?.ok_or(HandOverError::NotYet)?;
            records.seals.check(&keyring_key).map_err(|_| HandOverError::Wrong)?;
        }
        self.feed(Event::Unsealed);
        Ok(())
    }

    /// Takes keys that a member handed over; `is_open`: in place of older ones, and only while the node is open.
    pub(crate) fn take_keys(&self, request: &peer::HandOverRequest, is_open: bool) -> Result<(), HandOverError> {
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
        if is_open && self.is_sealed() {
            return Err(HandOverError::Stale);
        }
        if self.keys().open(keyring, keyring_key, cluster, request.seal_epoch) { Ok(()) } else { Err(HandOverError::Stale) }
    }

    /// What an open node asks that has not got the key of the newest keyring, with a proof that it is open; without one, what a node asks
    /// that has restarted, and would rejoin.
    pub async fn peer_keyring_key(
        &self,
        caller: &NodeId,
        request: &peer::KeyringKeyRequest,
    ) -> Result<peer::KeyringKeyResponse, KeyRefusal> {
        if *self.keys().watch_behind().borrow() {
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
                    self.inner.tasks.spawn(async move { barrier.hand_over(member, epoch).await });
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
