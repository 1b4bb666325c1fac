//! Sealing: wipes the keys of this node, or of every node.
//!
//! One write to the log (the seal epoch) seals all nodes: each wipes its keys when it applies it. Nodes that can be reached are asked besides, so that
//! a cluster without a quorum can be sealed. A sealed leader hands leadership to an open member.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::peer;
use raft::{Heirs, Peer, ProposeError, Role};
use storage::{Batch, Expectation, Write};
use tokio::time::Instant;
use types::NodeId;

use crate::barrier::Barrier;
use crate::ceremony::{Event, Purpose};
use crate::journal::{Act, Entry, SealScope};
use crate::proposals::OrderedAct;
use crate::records;
use crate::unseal::LOOK_PAUSE;

/// How long a node that is to seal the others waits for the cluster's new keys.
const NEW_KEYS_MAX: Duration = Duration::from_secs(2);
/// How long a seal waits for the other nodes to say that they are sealed, and for its entry in the log.
const SEAL_MAX: Duration = Duration::from_secs(3);
const SEAL_PAUSE: Duration = Duration::from_millis(50);

/// What became of a node when every node was to seal itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealedNode {
    /// Its id.
    pub node_id: NodeId,
    /// What is known of it.
    pub state: SealedState,
}

/// What is known of a node that was to seal itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealedState {
    /// It says that it is sealed.
    Confirmed,
    /// It has not said so. The seal is in the log: it seals itself when it hears of that.
    Pending,
    /// It has not said so, and nothing will tell it, as there was no quorum for an entry in the log: it may be open.
    NotReached,
}

/// A member wants what only open members may.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the caller did not show that it is open, or that a holder of a share wants this")]
pub struct OrderRefused;

impl Barrier {
    /// Seals this node at once, and every other: those that can be reached are asked, and an entry in the log, at which each wipes its keys,
    /// tells the others. Without a quorum there is no such entry. Tells what became of each.
    ///
    /// When the call is dropped half-way, the sealing goes on: this node is sealed in any case.
    pub async fn seal(&self, by: &str) -> Vec<SealedNode> {
        let (barrier, actor) = (self.clone(), by.to_owned());
        let sealing = self.inner.tasks.spawn(async move {
            // After a rekey this node may not have the new keys yet, and an entry in the log that is signed with the old ones is refused.
            let mut behind = barrier.keys().watch_behind();
            let _ = tokio::time::timeout(NEW_KEYS_MAX, behind.wait_for(|behind| !*behind)).await;
            // The requests to the other nodes are signed with the keys, so they are made before the keys are wiped.
            let (order, orders) = (barrier.order_seal(), barrier.orders_to_seal());
            barrier.wipe();
            barrier.journal(Entry::new(Act::Sealed { scope: SealScope::Cluster }).actor(&actor));
            barrier.seal_others(order, orders).await
        });
        let nodes = sealing.await.unwrap_or_default();
        // Keys that a ceremony handed over before the entry was applied are gone as well.
        if self.keys().seal_on_purpose() {
            self.journal(Entry::new(Act::Sealed { scope: SealScope::Cluster }).actor(by));
        }
        tracing::info!(all = nodes.iter().all(|node| node.state == SealedState::Confirmed), "sealed");
        nodes
    }

    /// Seals this node and no other. It goes on to vote and to replicate; a leader hands leadership to a member that is open.
    ///
    /// When the call is dropped half-way, the sealing goes on.
    pub async fn seal_this_node(&self, by: &str) {
        let (barrier, by) = (self.clone(), by.to_owned());
        let sealing = self.inner.tasks.spawn(async move {
            let mark = barrier.mark_of_seal().await;
            barrier.wipe();
            barrier.journal(Entry::new(Act::Sealed { scope: SealScope::Node }).actor(&by));
            tracing::info!("sealed, this node only");
            if let Some(mark) = mark {
                barrier.write_mark_of_seal(mark).await;
            }
            barrier.step_aside().await;
        });
        if sealing.await.is_err() {
            self.wipe();
        }
    }

    fn wipe(&self) {
        self.keys().seal_on_purpose();
        self.feed(Event::Sealed);
    }

    /// The entry that seals the cluster, with its proof.
    fn order_seal(&self) -> Result<Bytes, String> {
        let records = self.records_here().map_err(|error| error.to_string())?.ok_or("the cluster is not initialized")?;
        let batch = Batch {
            expectations: vec![Expectation { key: records::epoch_key(), revision: records.epoch_revision }],
            writes: vec![Write { key: records::epoch_key(), value: Some(records::encode_epoch(records.epoch + 1)) }],
        };
        let encoded = batch.encode().map_err(|error| error.to_string())?;
        self.inner.raft.prove(encoded).map_err(|error| error.to_string())
    }

    /// What each other node is asked.
    fn orders_to_seal(&self) -> Vec<(Arc<Peer>, peer::SealRequest)> {
        // What was opened after a later seal than this node knows of is not meant.
        let seal_epoch = self.records_here().ok().flatten().map_or(u64::MAX, |records| records.epoch);
        let order = |peer: Arc<Peer>| {
            let order = self.sign_order(&peer.id, OrderedAct::Seal(seal_epoch));
            (peer, peer::SealRequest { seal_epoch, order })
        };
        self.inner.members.others().into_iter().map(order).collect()
    }

    async fn seal_others(&self, order: Result<Bytes, String>, orders: Vec<(Arc<Peer>, peer::SealRequest)>) -> Vec<SealedNode> {
        let deadline = Instant::now() + SEAL_MAX;
        let asks = orders.into_iter().map(|(peer, request)| async move {
            while Instant::now() < deadline {
                let status = self.inner.members.peers.seal(Arc::clone(&peer), request.clone()).await;
                if matches!(&status, Ok(status) if status.sealed) {
                    return (peer.id.clone(), true);
                }
                tokio::time::sleep(SEAL_PAUSE).await;
            }
            (peer.id.clone(), false)
        });
        let (asked, written) = tokio::join!(futures::future::join_all(asks), tokio::time::timeout_at(deadline, self.write_seal(order)));
        let why = match written {
            Ok(Ok(())) => None,
            Ok(Err(why)) => Some(why),
            Err(_) => Some("no quorum in time".to_owned()),
        };
        if let Some(why) = &why {
            tracing::warn!(why, "the seal is not in the log: only nodes that could be asked are sealed");
        }
        let state = |confirmed| match (confirmed, &why) {
            (true, _) => SealedState::Confirmed,
            (false, None) => SealedState::Pending,
            (false, Some(_)) => SealedState::NotReached,
        };
        let mut nodes: Vec<SealedNode> =
            asked.into_iter().map(|(node_id, confirmed)| SealedNode { node_id, state: state(confirmed) }).collect();
        nodes.push(SealedNode { node_id: self.inner.members.facts.node_id.clone(), state: SealedState::Confirmed });
        nodes.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        nodes
    }

    /// Raises the seal epoch, or says why that is not certain.
    async fn write_seal(&self, order: Result<Bytes, String>) -> Result<(), String> {
        // A full disk must not keep a cluster open.
        match self.inner.raft.propose_from_reserve(order?).await {
            Ok(_) => Ok(()),
            Err(ProposeError::Conflict { .. }) => Err("another seal, a restore or a new key came at the same moment".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// What another node asks when the whole cluster is to be sealed; without effect when the cluster was sealed since.
    ///
    /// # Errors
    /// It did not show that it was open when somebody asked for that.
    pub async fn peer_seal(&self, caller: &NodeId, request: &peer::SealRequest) -> Result<peer::MemberStatus, OrderRefused> {
        let is_outdated = || matches!(self.records_here(), Ok(Some(records)) if records.epoch > request.seal_epoch);
        if is_outdated() {
            return Ok(self.peer_status());
        }
        let order = OrderedAct::Seal(request.seal_epoch);
        let has_nothing_to_wipe = self.keys().with(|_| ()).is_none() && self.ceremony().purposes().is_empty();
        if has_nothing_to_wipe {
            // It may be too far behind to judge the order, so it refuses none. A genuine one still counts: keys may be on their way to it.
            if !self.is_ordered_by_known_keys(caller, order, &request.order) {
                return Ok(self.peer_status());
            }
        } else if !self.is_ordered(caller, order, &request.order).await {
            return Err(OrderRefused);
        }
        // Check again: the node may have applied a later seal while it verified the order.
        if is_outdated() {
            return Ok(self.peer_status());
        }
        // The log entry may arrive at the same time. Only the one that wipes the keys writes to the journal.
        if self.keys().seal_on_purpose() {
            self.feed(Event::Sealed);
            self.journal(Entry::new(Act::Sealed { scope: SealScope::Cluster }).caller(caller));
            tracing::info!(from = %caller, "sealed by a member");
        } else if !self.ceremony().progress(Purpose::Unseal).numbers.is_empty() {
            self.wipe();
            self.journal(Entry::new(Act::CeremonyReset).caller(caller).outcome("done, as the cluster was sealed"));
        }
        Ok(self.peer_status())
    }

    /// Hands leadership to an open member, if this node leads and is sealed: so that the cluster's work is done by who can.
    async fn step_aside(&self) {
        if self.inner.raft.status().role != Role::Leader || !self.is_sealed() {
            return;
        }
        let prefer = self.inner.members.open().await;
        if prefer.is_empty() {
            return;
        }
        match self.inner.raft.step_down(&Heirs { prefer, no_others: true }).await {
            Ok(()) => tracing::info!("sealed, so leadership went to an open member"),
            Err(error) => tracing::warn!(%error, "hand leadership to an open member"),
        }
    }

    /// Looks now and then whether this node should not lead.
    pub(crate) async fn lead_open_only(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.inner.stop.cancelled() => return,
                () = tokio::time::sleep(LOOK_PAUSE) => self.step_aside().await,
            }
        }
    }
}
