//! [`SealHealth`]: whether each of this node's seals has answered its last call.
//!
//! Always: only calls to unseal this node, migrations and the periodic checks count. A seal that was not called yet is not listed.

use std::sync::{Mutex, PoisonError};

use types::Timestamp;

use crate::barrier::Barrier;
use crate::seals::Seal;

/// One seal of this node's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealHealth {
    /// Kind of the seal.
    pub kind: &'static str,
    /// Its name.
    pub id: String,
    /// Since when it has failed; `None`: it works.
    pub failing_since: Option<Timestamp>,
    /// Whether it may work again without anybody's help.
    pub may_recover: bool,
}

/// The health of all seals that were called.
#[derive(Default)]
pub(crate) struct HealthOfSeals(Mutex<Vec<SealHealth>>);

impl Barrier {
    /// The seals that were called since this node started.
    pub fn seal_health(&self) -> Vec<SealHealth> {
        self.inner.health_of_seals.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Keeps how a call of `seal` has ended: `None` if it succeeded, else whether another attempt may.
    pub(crate) fn keep_health(&self, seal: &dyn Seal, failed_temporarily: Option<bool>) {
        let now = self.inner.clock.now();
        let mut seals = self.inner.health_of_seals.0.lock().unwrap_or_else(PoisonError::into_inner);
        let at = seals.iter().position(|known| known.id == seal.id()).unwrap_or_else(|| {
            seals.push(SealHealth { kind: seal.kind(), id: seal.id().to_owned(), failing_since: None, may_recover: false });
            seals.len() - 1
        });
        let health = &mut seals[at];
        health.failing_since = failed_temporarily.and(health.failing_since.or(Some(now)));
        health.may_recover = failed_temporarily.unwrap_or_default();
    }
}
