//! Proposals: batches on their way into the log, from any node ([`Raft::propose`]).
//!
//! Always: a batch that is not certainly rejected is never sent twice. A call that cannot say whether its batch took effect reports that
//! ([`ProposeError::Indeterminate`]).

use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use openraft::errors::ClientWriteError;
use openraft::raft::WriteResult;
use storage::Change;
use storage::proof::{Need, Proven};
use tokio::sync::oneshot;
use tokio::time::Instant;
use types::{Clock, Index, Revision};

use crate::cluster_view::Route;
use crate::codec;
use crate::config::{Answer, Proposal, TypeConfig};
use crate::data_folder::DISK_RESERVE_BYTES;
use crate::group_commit::GroupCommit;
use crate::handle::{LEADER_WAIT_MAX, OpenRaft, Raft};
use crate::level::LevelTooLow;
use crate::tasks::Tasks;

/// Why a proposal did not take effect, or why its result is unknown.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// An expected revision did not hold; nothing was written. `index` is the entry that found it so.
    #[error("expectation {expectation}: found revision {found}")]
    Conflict {
        /// Which expectation of the batch, counted from 0.
        expectation: usize,
        /// What was found instead.
        found: Revision,
        /// The refused entry.
        index: Index,
    },
    /// No leader was found in time; nothing was proposed.
    #[error("no leader")]
    NoLeader,
    /// Proposed, and then lost from sight: it may take effect, now or later.
    #[error("the fate of the write is unknown: {0}")]
    Indeterminate(String),
    /// The disk of this node or of the leader is almost full; nothing was proposed.
    #[error("the disk is almost full (less than {} MiB are free): make room, and try again", DISK_RESERVE_BYTES >> 20)]
    DiskFull,
    /// Not a batch; nothing was proposed.
    #[error("malformed batch")]
    Malformed(#[from] storage::batch::DecodeError),
    /// Not every member can be sure to read it; nothing was proposed.
    #[error(transparent)]
    FeatureLevel(#[from] LevelTooLow),
    /// This node is sealed, or its keys are not the cluster's newest; nothing was proposed.
    #[error("this node cannot prove that it has the cluster's keys: unseal it")]
    Unproven,
    /// Raft has ended; the process is about to.
    #[error("raft has stopped")]
    Stopped,
}

/// The result of one attempt at a proposal, unless it failed.
pub(crate) enum Attempt {
    /// Applied by the leader at this index.
    Applied(Index),
    /// Certainly not proposed: it may be tried again.
    NotProposed,
    /// Not proposed: the leader asks for another proof.
    Unproven {
        /// A signature, because it is sealed.
        needs_signature: bool,
    },
}

pub(crate) fn settle(index: Index, answer: Answer) -> Result<Attempt, ProposeError> {
    match answer {
        Answer::Nothing | Answer::Applied => Ok(Attempt::Applied(index)),
        Answer::Conflict { expectation, found } => Err(ProposeError::Conflict { expectation, found, index }),
    }
}

/// Proposes batches while this node leads. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Proposer {
    groups: GroupCommit<Proposal, WriteResult<TypeConfig>>,
    clock: Arc<dyn Clock>,
}

impl Proposer {
    pub(crate) fn start(raft: OpenRaft, clock: Arc<dyn Clock>, tasks: &Tasks) -> Proposer {
        let append = move |group: Vec<Proposal>| {
            let raft = raft.clone();
            // Both kinds of error mean that Raft has ended, and end the results.
            async move {
                futures::stream::iter(raft.client_write_many(group).await)
                    .flatten()
                    .scan((), |(), result| std::future::ready(result.ok()))
                    .boxed()
            }
        };
        Proposer { groups: GroupCommit::start(tasks, append), clock }
    }

    /// Queues a batch with the leader's time. See [`GroupCommit::submit`].
    pub(crate) async fn submit(&self, batch: Bytes) -> oneshot::Receiver<WriteResult<TypeConfig>> {
        self.groups.submit(codec::propose(self.clock.now(), batch)).await
    }

    /// Proposes a batch, and waits until this node has applied it.
    pub(crate) async fn propose(&self, batch: Bytes) -> Result<Attempt, ProposeError> {
        match self.submit(batch).await.await {
            Ok(Ok(response)) => settle(Index(response.log_id.index()), response.response),
            Ok(Err(ClientWriteError::ForwardToLeader(_))) => Ok(Attempt::NotProposed),
            Ok(Err(error @ ClientWriteError::LogEntryDiscarded(_))) => Err(ProposeError::Indeterminate(error.to_string())),
            Ok(Err(ClientWriteError::ChangeMembershipError(_) | ClientWriteError::PreconditionFailed(_))) => {
                unreachable!("a batch changes no membership and has no precondition")
            }
            // It may be in the log, and be committed by others or after a restart.
            Err(_) => Err(ProposeError::Indeterminate("raft has stopped".into())),
        }
    }
}

impl Raft {
    /// Replicates a batch and applies it. Returns its index once this node has applied it, so that a later read sees it.
    ///
    /// Waits up to [`LEADER_WAIT_MAX`] for a leader. If the call is dropped half-way, the batch may still take effect.
    pub async fn propose(&self, batch: Bytes) -> Result<Index, ProposeError> {
        self.propose_into(batch, false).await
    }

    /// Like [`Raft::propose`], but also when disks are almost full: the batch may use the [`DISK_RESERVE_BYTES`]. For the few small batches that must
    /// not wait for space, such as one that seals the cluster.
    pub async fn propose_from_reserve(&self, batch: Bytes) -> Result<Index, ProposeError> {
        self.propose_into(batch, true).await
    }

    /// Adds the proof that this node has the cluster's keys to a batch, which can then be proposed soon after this node has lost them. Returns the batch
    /// unchanged in a cluster that needs no proofs.
    ///
    /// # Errors
    /// `batch` is not a batch, or this node has no keys now.
    pub fn prove(&self, batch: Bytes) -> Result<Bytes, ProposeError> {
        let need = Need::of(&Change::decode(&batch)?);
        self.core.proofs.prove(&batch, need, self.core.cluster.committed(), true).ok_or(ProposeError::Unproven)
    }

    async fn propose_into(&self, batch: Bytes, from_reserve: bool) -> Result<Index, ProposeError> {
        // A replica stops when it applies a batch that it cannot read, so none may get into the log.
        let change = Change::decode(&batch)?;
        self.require_feature_level(storage::feature_level::needed_by(&change))?;
        if self.core.data_folder.is_full() && !from_reserve {
            return Err(ProposeError::DiskFull);
        }
        let need = Need::of(&change);
        drop(change);
        let deadline = Instant::now() + LEADER_WAIT_MAX;
        let mut is_signed = false;
        loop {
            let proven = || self.core.proofs.prove(&batch, need, self.core.cluster.committed(), is_signed).ok_or(ProposeError::Unproven);
            let attempt = match self.core.cluster.route() {
                Route::Here => self.core.proposer.propose(proven()?).await?,
                Route::There(leader) => self.forwarder.propose(leader, proven()?, from_reserve).await?,
                Route::Nowhere => Attempt::NotProposed,
            };
            match attempt {
                Attempt::Applied(index) => {
                    self.core.cluster.wait_applied(index, deadline).await;
                    return Ok(index);
                }
                Attempt::NotProposed => {
                    if !self.core.cluster.wait_for_leader(deadline).await {
                        return Err(ProposeError::NoLeader);
                    }
                }
                // A sealed leader can check signatures only.
                Attempt::Unproven { needs_signature: true } if !is_signed && !Proven::is_one(&batch) => is_signed = true,
                // The keyring was rotated a moment ago, or this node is far behind.
                Attempt::Unproven { .. } => {
                    if !self.core.cluster.wait_for_leader(deadline).await {
                        return Err(ProposeError::Unproven);
                    }
                }
            }
        }
    }

    /// Searches the applied part of the log for an entry that no member with the cluster's keys has proposed, and returns the first. Such an entry can only
    /// have been accepted while this node was sealed.
    pub async fn find_forged(&self) -> Option<Index> {
        self.core.replica.find_forged(&self.core.proofs, self.core.cluster.applied()?).await
    }
}
