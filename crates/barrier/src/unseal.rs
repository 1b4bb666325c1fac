//! How nodes get their keys: from a quorum of shares, from a seal, or from a member that is open.
//!
//! The node at which a quorum has come together opens, and hands the key of the keyring to every sealed member. Shares are gathered by
//! [`crate::ceremony`]; after a restart a seal ([`crate::auto_unseal`]) or open peers ([`crate::peer_unseal`]) may give the keys too. An open
//! node gets the key of a rekey by [`crate::catch_up`].

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crypto::{KeyringKey, RootKey, Share};
use proto::peer;
use raft::Peer;
use tokio::time::Instant;
use types::NodeId;

use crate::barrier::{Barrier, SealStatus};
use crate::ceremony::driver::{ShareError, UnsealOptions};
use crate::ceremony::{Event, Purpose};
use crate::journal::{Act, Entry, OpenedBy};
use crate::keyring::Keyring;
use crate::keys::Grant;
use crate::records::{RecordError, Records};

/// How long the coordinator tries to hand the keys to a member that does not answer.
const HAND_OVER_MAX: Duration = Duration::from_secs(30);
pub(crate) const HAND_OVER_PAUSE: Duration = Duration::from_millis(200);
/// How long the answer to the last share waits for the keys to be handed to this node, and how long the key of a rekey is offered.
const HAND_OVER_WAIT: Duration = Duration::from_secs(3);
/// How often a sealed leader looks whether another member could lead, and a node behind asks for the keys again.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_secs(1);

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

impl Barrier {
    /// Takes a share. At the threshold every sealed node opens. Answers the status after it. With `migrate` the seals become those of the
    /// coordinator's configuration.
    ///
    /// At an open node it counts towards opening the members that are sealed; when there is none, it begins no ceremony.
    pub async fn enter_share(&self, share: Share, migrate: bool) -> Result<SealStatus, ShareError> {
        self.enter_share_to_unseal(share, &UnsealOptions { migrate, ..UnsealOptions::default() }).await
    }

    async fn enter_share_to_unseal(&self, share: Share, options: &UnsealOptions) -> Result<SealStatus, ShareError> {
        if !self.is_sealed() {
            return self.enter_share_while_open(share, options).await;
        }
        let forced_restore = self.last_restore().filter(|restore| restore.unfinished);
        let entered = self.enter(Purpose::Unseal, share, options).await?;
        let progress = entered.progress;
        if progress.open {
            // The coordinator is about to hand the keys over; the answer should already show it.
            let mut open = self.watch_open();
            let opened = tokio::time::timeout(HAND_OVER_WAIT, open.wait_for(|open| *open)).await;
            if opened.is_err() {
                // Undoing a restore brings back the previous restore's record, which has another id.
                if forced_restore.zip(self.last_restore()).is_some_and(|(forced, last)| forced.id != last.id) {
                    return Err(ShareError::SnapshotChanged);
                }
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

    /// Opens this node, and hands the keys to every other one but those that are left out. A node that an operator has sealed since `granted_at` stays sealed.
    pub(crate) fn open_by(
        &self,
        root: &RootKey,
        records: &Records,
        by: OpenedBy,
        granted_at: Instant,
        left_out: &BTreeSet<NodeId>,
    ) -> Result<(), ShareError> {
        let grant = Grant { epoch: records.epoch, at: granted_at };
        let keyring_key = root.derive_keyring_key();
        let cluster = records.seals.cluster_id;
        let keyring = Keyring::open(&keyring_key, cluster, &records.keyring)?;
        // An open node that has missed a rekey needs the new key too: the old one would open no other member.
        if self.is_sealed() || self.keys().is_behind() {
            if !self.keys().open(keyring, keyring_key, cluster, grant) {
                return Err(ShareError::SealedMeanwhile);
            }
            tracing::info!(?by, "unsealed");
            self.journal(Entry::new(Act::Opened { by }));
        }
        let mut unwanted = Vec::new();
        for peer in self.inner.members.others() {
            if left_out.contains(&peer.id) {
                self.journal(Entry::new(Act::LeftOut { member: peer.id.clone() }));
                unwanted.push(peer);
            } else {
                let barrier = self.clone();
                self.inner.tasks.spawn(async move { barrier.hand_over(peer, grant, false).await });
            }
        }
        let barrier = self.clone();
        self.inner.tasks.spawn(async move { barrier.leave_out(unwanted).await });
        Ok(())
    }

    /// Hands the keys to a member, again and again until it has taken or declined them, the time is over, or the cluster is sealed.
    ///
    /// `only_if_open`: the member has asked for the key of a rekey. Retries end early, since the member asks again.
    pub(crate) async fn hand_over(&self, peer: Arc<Peer>, grant: Grant, only_if_open: bool) {
        if self.is_left_out(&peer) {
            return tracing::warn!(member = %peer.id, "a holder of a share has left it out: it gets no keys (remove it: conclave operator members remove)");
        }
        let attempts = async {
            // EXPOSE: the key of the keyring goes to a member of the cluster, under mutual TLS that ends there.
            let request = || {
                let key =
                    self.keys().with_all(|held| (held.epoch <= grant.epoch).then(|| Bytes::copy_from_slice(held.keyring_key.expose())));
                let age_ms = milliseconds_since(grant.at);
                key.flatten().map(|keyring_key| peer::HandOverRequest { keyring_key, seal_epoch: grant.epoch, only_if_open, age_ms })
            };
            while let Some(request) = request() {
                match self.inner.members.peers.hand_over(Arc::clone(&peer), request).await {
                    Ok(answer) if answer.declined => return tracing::info!(peer = %peer.id, "it was sealed since, and declines the keys"),
                    Ok(_) => return tracing::info!(peer = %peer.id, "handed the keys over"),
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

    /// Takes the keys that the coordinator sends after a ceremony, or any member after a rekey, if they are this cluster's and nobody has sealed it since.
    /// After such a seal the answer is `declined`, which ends the sender's retries.
    pub fn peer_hand_over(&self, caller: &NodeId, request: &peer::HandOverRequest) -> Result<peer::HandOverResponse, HandOverError> {
        match self.accept_hand_over(caller, request) {
            Ok(()) => Ok(peer::HandOverResponse { declined: false }),
            Err(HandOverError::Stale) => Ok(peer::HandOverResponse { declined: true }),
            Err(error) => Err(error),
        }
    }

    fn accept_hand_over(&self, caller: &NodeId, request: &peer::HandOverRequest) -> Result<(), HandOverError> {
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
        if let Some(granted_at) = milliseconds_ago(request.age_ms) {
            self.feed(Event::Unsealed { granted_at });
        }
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
        let is_taken = if request.only_if_open {
            self.keys().replace(keyring, keyring_key, cluster, request.seal_epoch)
        } else {
            let at = milliseconds_ago(request.age_ms).ok_or(HandOverError::Stale)?;
            self.keys().open(keyring, keyring_key, cluster, Grant { epoch: request.seal_epoch, at })
        };
        if is_taken { Ok(()) } else { Err(HandOverError::Stale) }
    }
}

/// Converts a local time to an age for a message, since nodes share no clock.
pub(crate) fn milliseconds_since(moment: Instant) -> u64 {
    u64::try_from(moment.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Converts an age in a message to a local time, which is too late by the message's transit time. `None`: it is too long ago for this clock.
pub(crate) fn milliseconds_ago(age_ms: u64) -> Option<Instant> {
    Instant::now().checked_sub(Duration::from_millis(age_ms))
}
