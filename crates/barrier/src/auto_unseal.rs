//! Auto-unseal: a node unseals itself by the seals in its configuration, after its start and after the cluster's init.
//!
//! Always: a seal that does not answer is asked again until it does, and one that refuses too, but more slowly: an operator may have repaired it. A node that
//! somebody else unseals or seals meanwhile is left alone.
//! Knows nothing of shares ([`crate::unseal`]) or of open peers ([`crate::peer_unseal`]).

use std::sync::Arc;
use std::time::Duration;

use crypto::RootKey;
use tokio::time::Instant;

use crate::barrier::Barrier;
use crate::journal::OpenedBy;
use crate::records::{self, Records};
use crate::seals::{Seal, UnsealError, within_limit};
use crate::unseal::LOOK_PAUSE;

/// How long a node waits for the cluster's newest records, before it uses its own.
const NEWEST_RECORDS_MAX: Duration = Duration::from_secs(10);
/// Pause before seals that did not answer are asked again. It doubles each time, up to [`RETRY_PAUSE_MAX`].
const RETRY_PAUSE_MIN: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// Pause before seals are asked again that refuse. They do not send a PIN twice that was refused.
const REFUSED_PAUSE: Duration = Duration::from_secs(60);
/// Time between two checks of a seal that answers.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(10 * 60);
/// Time between two checks of a seal that does not answer.
const HEALTH_RETRY_INTERVAL: Duration = Duration::from_secs(60);

impl Barrier {
    /// Unseals this node by the first of its seals that returns the root key.
    pub(crate) async fn unseal_by_seals(&self) {
        let mut seals: Vec<Arc<dyn Seal>> = self.inner.opening.seals.usable().cloned().collect();
        // A node that an operator seals from now on stays sealed, however long the quorum or the HSM takes to answer.
        let granted_at = Instant::now();
        let (mut first_epoch, mut pause, mut refusing) = (None, RETRY_PAUSE_MIN, Vec::new());
        while !seals.is_empty() {
            let Some(Some(records)) = self.while_sealed(self.newest_records()).await else { return };
            if *first_epoch.get_or_insert(records.epoch) < records.epoch {
                return tracing::warn!(
                    "the cluster was sealed while this node waited for its seals: it stays sealed until shares are entered"
                );
            }
            let Some(answers) = self.try_seals(&records, granted_at, &seals, &mut refusing).await else { return };
            seals.retain(|seal| answers.iter().any(|id| id == seal.id()));
            let is_refused = seals.iter().all(|seal| refusing.iter().any(|id| id == seal.id()));
            let now = if is_refused { REFUSED_PAUSE } else { pause };
            if !seals.is_empty() && self.while_sealed(tokio::time::sleep(now)).await.is_none() {
                return;
            }
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// The cluster's records once it has some. A node that was away must not use the seals of that time, nor miss a seal that was requested
    /// meanwhile.
    async fn newest_records(&self) -> Option<Records> {
        let deadline = Instant::now() + NEWEST_RECORDS_MAX;
        loop {
            let newest = match self.inner.raft.read().await {
                Ok(table) => Some(records::read(&*table)),
                Err(_) if Instant::now() >= deadline => Some(self.records_here()),
                Err(_) => None,
            };
            match newest {
                Some(Ok(Some(records))) => return Some(records),
                Some(Err(error)) => {
                    tracing::error!(%error, "unseal by the seals of the configuration");
                    return None;
                }
                Some(Ok(None)) | None => {}
            }
            tokio::time::sleep(LOOK_PAUSE / 5).await;
        }
    }

    /// Asks one seal after the other. Returns the ids of those to ask again, and adds those that refuse to `refusing`; `None` once this node is unsealed
    /// or stops.
    async fn try_seals(
        &self,
        records: &Records,
        granted_at: Instant,
        seals: &[Arc<dyn Seal>],
        refusing: &mut Vec<String>,
    ) -> Option<Vec<String>> {
        let mut again = Vec::new();
        for seal in seals {
            let answer = self.while_sealed(records.seals.open_by(&**seal)).await?;
            let (kind, id) = (seal.kind(), seal.id());
            self.keep_health(&**seal, answer.as_ref().err().map(UnsealError::is_temporary));
            let was_refusing = refusing.iter().any(|known| known == id);
            refusing.retain(|known| known != id);
            match answer {
                Ok(Some(root)) => {
                    if self.unseal_with(&root, records, granted_at, &**seal).await {
                        return None;
                    }
                }
                Ok(None) => tracing::warn!(kind, id, "this seal has not wrapped the root key yet (unseal with -migrate adds it)"),
                Err(error) if error.is_temporary() => {
                    tracing::warn!(%error, kind, id, "the seal does not answer: this node stays sealed, and asks again");
                    again.push(id.to_owned());
                }
                Err(error) => {
                    if !was_refusing {
                        tracing::error!(%error, kind, id, "the seal does not open this cluster (the shares do)");
                    }
                    refusing.push(id.to_owned());
                    again.push(id.to_owned());
                }
            }
        }
        Some(again)
    }

    /// What `call` returns; `None` if this node is unsealed or stops before that.
    async fn while_sealed<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let mut open = self.watch_open();
        tokio::select! {
            biased;
            () = self.inner.stop.cancelled() => None,
            _ = open.wait_for(|open| *open) => None,
            returned = call => Some(returned),
        }
    }

    /// Unseals this node by the root key that `seal` has returned. False if that key does not do it.
    async fn unseal_with(&self, root: &RootKey, records: &Records, granted_at: Instant, seal: &dyn Seal) -> bool {
        // As holders of shares want that have come meanwhile.
        let left_out = self.ceremony().left_out().clone();
        let (kind, id) = (seal.kind(), seal.id());
        if let Err(error) = self.open_by(root, records, OpenedBy::Seal { kind, name: id.to_owned() }, granted_at, &left_out) {
            tracing::error!(%error, kind, id, "unseal by the root key that the seal has returned");
            return false;
        }
        // A seal, or a key of a seal, that follows the one before it needs no ceremony.
        if (self.inner.opening.seals.is_previous(id) || !records.seals.has(seal))
            && let Err(error) = self.add_successor(root, seal).await
        {
            tracing::error!(%error, "unsealed by the previous key, but the current one has not wrapped the root key yet");
        }
        true
    }

    /// Reports when a seal stops answering, while there is time to repair it: an unsealed node seldom needs its seals before it restarts.
    pub(crate) async fn watch_seals(&self) {
        let checks = self.inner.opening.seals.usable().map(|seal| self.watch_health(&**seal));
        tokio::select! {
            biased;
            () = self.inner.stop.cancelled() => {}
            _ = futures::future::join_all(checks) => {}
        }
    }

    /// Whether a seal works, and still returns the root key. It may encrypt while the key is gone that has wrapped that.
    async fn check_seal(&self, seal: &dyn Seal) -> Result<(), UnsealError> {
        within_limit(seal, seal.health(&*self.inner.rng)).await?;
        match self.records_here() {
            Ok(Some(records)) => records.seals.open_by(seal).await.map(drop),
            Ok(None) | Err(_) => Ok(()),
        }
    }

    /// Checks a seal for as long as this node runs. One that refuses is checked as seldom as one that works, and must not try a wrong PIN again.
    async fn watch_health(&self, seal: &dyn Seal) {
        let (kind, id) = (seal.kind(), seal.id());
        // The first check comes soon: a seal that did not unseal this node was not called yet.
        let mut due = Instant::now();
        loop {
            tokio::time::sleep(HEALTH_RETRY_INTERVAL).await;
            // An unseal or a migration may have found it failing too.
            let known = self.seal_health().into_iter().find(|known| known.id == id);
            if !known.as_ref().is_some_and(|known| known.may_recover) && Instant::now() < due {
                continue;
            }
            let was_healthy = known.is_none_or(|known| known.failing_since.is_none());
            let checked = self.check_seal(seal).await;
            due = Instant::now() + HEALTH_CHECK_INTERVAL;
            self.keep_health(seal, checked.as_ref().err().map(UnsealError::is_temporary));
            match checked {
                Ok(()) if !was_healthy => tracing::info!(kind, id, "the seal answers again"),
                Err(error) if was_healthy && error.is_temporary() => {
                    tracing::warn!(%error, kind, id, "the seal does not answer: a node that restarts stays sealed until it does");
                }
                Err(error) if was_healthy => {
                    tracing::error!(%error, kind, id, "the seal fails: a node that restarts needs another one, or shares");
                }
                Ok(()) | Err(_) => {}
            }
        }
    }
}
