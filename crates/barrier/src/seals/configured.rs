//! [`ConfiguredSeals`]: the seals that this node can use, and those that the next migration removes.

use std::sync::Arc;

use super::{Seal, Seals};

/// The seals in this node's configuration. No two have the same id.
#[derive(Default)]
pub struct ConfiguredSeals {
    /// Seals that wrap the root key at init and at a migration, and unseal this node.
    pub current: Vec<Arc<dyn Seal>>,
    /// Seals that are being replaced. They unseal this node by what they have wrapped already.
    pub previous: Vec<Arc<dyn Seal>>,
    /// Ids of seals that the next migration removes from the record.
    pub disabled: Vec<String>,
}

impl ConfiguredSeals {
    /// Every seal that can unseal this node, the current ones first.
    pub(crate) fn usable(&self) -> impl Iterator<Item = &Arc<dyn Seal>> {
        self.current.iter().chain(&self.previous)
    }

    /// The seal of this id.
    pub(crate) fn find(&self, id: &str) -> Option<&dyn Seal> {
        self.usable().find(|seal| seal.id() == id).map(|seal| &**seal)
    }

    /// Whether the seal of this id is being replaced.
    pub(crate) fn is_previous(&self, id: &str) -> bool {
        self.previous.iter().any(|seal| seal.id() == id)
    }

    /// Current seals that have not wrapped the root key yet.
    pub(crate) fn missing_in(&self, seals: &Seals) -> Vec<Arc<dyn Seal>> {
        self.current.iter().filter(|seal| !seals.has(&***seal)).cloned().collect()
    }

    /// Those of [`ConfiguredSeals::missing_in`] that follow `seal`: itself with a new key, or the current one of its kind if it is being replaced.
    /// Never one that a quorum has removed.
    pub(crate) fn successors_missing_in(&self, seals: &Seals, seal: &dyn Seal) -> Vec<Arc<dyn Seal>> {
        let is_replaced = self.is_previous(seal.id());
        let follows = |other: &Arc<dyn Seal>| match is_replaced {
            true => other.kind() == seal.kind() && !seals.removed().iter().any(|removed| removed == other.id()),
            false => other.id() == seal.id(),
        };
        self.missing_in(seals).into_iter().filter(follows).collect()
    }

    /// Whether a migration would change `seals`.
    pub(crate) fn differ_from(&self, seals: &Seals) -> bool {
        !self.missing_in(seals).is_empty() || self.disabled.iter().any(|id| seals.has_id(id))
    }
}
