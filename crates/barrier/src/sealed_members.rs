//! Members that are sealed while this node is open: shares that are entered here open them too, by the same ceremony as any other.
//!
//! Always: an open node takes a first share only while it sees a sealed member that it could open, and throws away what was given for members that
//! have opened since, or were not seen for some minutes.

use std::time::Duration;

use crypto::Share;
use tokio::time::Instant;
use types::NodeId;

use crate::barrier::{Barrier, SealStatus};
use crate::ceremony::driver::{ShareError, UnsealOptions};
use crate::ceremony::{Event, Purpose};

/// How long the answer to the last share waits for the members to open.
const OPEN_MAX: Duration = Duration::from_secs(1);
const OPEN_PAUSE: Duration = Duration::from_millis(20);

/// What the other members say.
struct Said {
    sealed: Vec<NodeId>,
    /// Those that do not answer.
    silent: Vec<NodeId>,
}

impl Said {
    /// The sealed members, and those of `awaited` that do not answer.
    fn not_open(self, awaited: &[NodeId]) -> Vec<NodeId> {
        self.sealed.into_iter().chain(self.silent.into_iter().filter(|id| awaited.contains(id))).collect()
    }
}

impl Barrier {
    /// A share at a node that is open: it counts towards opening the members that are sealed. When there is none, it begins no ceremony.
    pub(crate) async fn enter_share_while_open(&self, share: Share, options: &UnsealOptions) -> Result<SealStatus, ShareError> {
        let records = self.records_for_share().await?;
        let Said { sealed, silent } = self.sealed_members().await;
        // The member for which a ceremony was begun may not answer just now.
        let awaited = if sealed.is_empty() && !silent.is_empty() && !self.progress().await.shares.is_empty() { silent } else { sealed };
        if awaited.is_empty() {
            return Ok(self.status().await?);
        }
        let progress = match self.enter(Purpose::Unseal, share, options).await {
            Ok(entered) => entered.progress,
            // Vault's clients give every share to each node in turn, and this one is open: that is no fault of theirs.
            Err(ShareError::Repeated { .. }) => self.progress().await,
            Err(error) => return Err(error),
        };
        let sealed_members = if progress.open {
            self.feed(Event::Unsealed { granted_at: Instant::now() });
            self.still_sealed(&awaited).await
        } else {
            self.sealed_members().await.not_open(&awaited)
        };
        let mut status = self.status().await?;
        if !progress.open {
            status.take(progress, Some(&records.seals));
        }
        Ok(SealStatus { sealed_members, ..status })
    }

    async fn sealed_members(&self) -> Said {
        let mut said = Said { sealed: Vec::new(), silent: Vec::new() };
        for (info, answer) in self.members().await {
            match answer {
                Some(status) if status.sealed && info.id != self.inner.members.facts.node_id => said.sealed.push(info.id),
                Some(_) => {}
                None => said.silent.push(info.id),
            }
        }
        said
    }

    /// The keys are on their way to the sealed members: who of them has not taken them in time.
    async fn still_sealed(&self, awaited: &[NodeId]) -> Vec<NodeId> {
        let deadline = Instant::now() + OPEN_MAX;
        loop {
            let sealed = self.sealed_members().await.not_open(awaited);
            if sealed.is_empty() || Instant::now() >= deadline {
                return sealed;
            }
            tokio::time::sleep(OPEN_PAUSE).await;
        }
    }

    /// Looks whether a member is sealed that the shares to unseal could open, if there are any: else they are thrown away.
    pub(crate) async fn look_for_sealed_members(&self) {
        let has_shares = || self.ceremony().purposes().contains(&Purpose::Unseal);
        if !has_shares() {
            return;
        }
        if self.is_sealed() {
            self.feed(Event::MembersSeen { is_any_sealed: true, is_any_silent: false });
            return;
        }
        let Said { sealed, silent } = self.sealed_members().await;
        self.feed(Event::MembersSeen { is_any_sealed: !sealed.is_empty(), is_any_silent: !silent.is_empty() });
        if !has_shares() {
            tracing::info!("no member is sealed that the entered shares could open: they are thrown away");
        }
    }
}
