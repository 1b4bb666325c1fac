//! The service's own records: where each lies, and decoded ones kept for the next request.
//!
//! | name | what |
//! |---|---|
//! | `ns/<id>/mounts` | the namespace's mounts, in one record |
//! | `ns/<id>/policy/<name>`, `ns/<id>/password-policy/<name>` | policies' texts |
//! | `ns/<id>/token/<tag>` | tokens, by the keyed hash of their text, in hex |
//! | `ns/<id>/accessor/<accessor>` | accessors |
//! | `ns/<id>/child/<tag>/<namespace id>/<tag>` | a token's children |
//! | `ns/<id>/role/<name>` | roles of the token method |
//! | `ns/<id>/lease/<lease id>` | leases |
//! | `ns/<id>/ended-lease/<lease id>` | leases that have ended and have to be undone yet |
//! | `ns/<id>/token-lease/<tag>/<lease id>` | leases that end with a token |
//! | `mount-lease/<mount uuid>/<hash>` | credentials of a mount that are not revoked yet |
//! | `ns/<id>/cubbyhole/<tag>/…` | a token's own secrets; below a wrapping token `response`, the wrapped answer |
//! | `ns/<id>/external-key-config/<config>`, `ns/<id>/external-key/<config>/<key>`, `ns/<id>/managed-key/<name>` | keys in HSMs |
//! | `ns/<id>/moves` | the last moves of mounts |
//! | `ns/<id>/identity/…` | entities and groups: see `identity/store.rs` |
//! | `ns/<id>/access-…` | requests for access: see `access/mod.rs` |
//! | `core/audit` | audit devices |
//! | `core/audit-tree/<node>` | the Merkle trees over the node's audit logs |
//! | `core/config/control-group` | settings of control groups |
//! | `core/quotas` | all quotas, in one record |
//! | `core/journal/<node>` | how much of a node's journal is in the audit log |
//! | `core/leaks/…` | the search by value: see `leaks/mod.rs` |
//! | `core/namespace/<path>`, `core/namespace-id/<id>` | namespaces below the root, whose id is `root` |
//! | `core/due/<day>/<hour>/<minute>/<second>/<id>` | jobs, by when they are due (UTC) |
//! | `core/failing/<id>` | jobs that were tried in vain |
//! | `core/webhook/<namespace id>/<name>`, `core/webhook-progress/<namespace id>/<name>` | webhooks, and how far each has come |
//! | `core/alert/<number>`, `core/alert-mute/<name>`, `core/alert-baseline/<shard>`, `core/decoy/<name>` | alerts, what is muted, what is usual, and decoys |
//! | `core/usage-tracking`, `core/usage/<part>` | since when use is tracked, and last uses |
//! | `core/restored` | the last restore: which tokens are of a history that is gone (the barrier writes it) |
//! | `mount/<uuid>/…` | what an engine or an auth method keeps |

use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use backend::Error;
use barrier::{Cache, Cached, Fork, Name, View, hex_segment};
use prost::Message;
use proto::stored;
use types::{LruMap, Revision};

use crate::audit::AuditTable;
use crate::identity::{Identity, groups_record};
use crate::mount::{Mount, MountTable};
use crate::namespace::Namespace;
use crate::permit::StoredPolicy;
use crate::policy::acl::ROOT;
use crate::policy::{builtin, text::Policy};
use crate::quotas::QuotaTable;
use crate::usage::{Usage, UsageKey};

/// Decoded tokens that are kept, at most (twice as many for a while).
const TOKENS_KEPT_MAX: usize = 20_000;
/// As above, of each other kind.
const RECORDS_KEPT_MAX: usize = 4_000;

/// Decoded records of every kind.
pub(crate) struct Caches {
    mounts: Cache<MountTable>,
    audit: Cache<AuditTable>,
    quotas: Cache<QuotaTable>,
    mfa_rules: Cache<stored::MfaRules>,
    tokens: Cache<stored::Token>,
    policies: Cache<StoredPolicy>,
    namespaces: Cache<Namespace>,
    namespace_paths: Cache<stored::NamespacePath>,
    fork: Cache<Fork>,
    entities: Cache<stored::Entity>,
    groups: Cache<stored::Group>,
    groups_changed: Cache<()>,
    /// By the entity's id.
    identities: Mutex<LruMap<String, Arc<Identity>>>,
    /// What was used at this node, as far as the records do not say so yet.
    usage: Usage,
    usage_parts: Cache<stored::UsagePart>,
}

impl Default for Caches {
    fn default() -> Caches {
        Caches {
            mounts: Cache::new(RECORDS_KEPT_MAX),
            // Names that only who may issue tokens or change policies can choose.
            audit: Cache::with_absent(1),
            quotas: Cache::with_absent(1),
            mfa_rules: Cache::with_absent(RECORDS_KEPT_MAX),
            tokens: Cache::new(TOKENS_KEPT_MAX),
            policies: Cache::with_absent(RECORDS_KEPT_MAX),
            namespaces: Cache::new(RECORDS_KEPT_MAX),
            namespace_paths: Cache::new(RECORDS_KEPT_MAX),
            fork: Cache::new(1),
            entities: Cache::new(TOKENS_KEPT_MAX),
            groups: Cache::new(RECORDS_KEPT_MAX),
            groups_changed: Cache::with_absent(RECORDS_KEPT_MAX),
            identities: Mutex::new(LruMap::new(TOKENS_KEPT_MAX)),
            usage: Usage::default(),
            usage_parts: Cache::with_absent(RECORDS_KEPT_MAX),
        }
    }
}

impl Caches {
    /// What was used at this node, as far as the records do not say so yet.
    pub(crate) fn usage(&self) -> &Usage {
        &self.usage
    }
}

/// A mount, and the namespace that it is in.
pub(crate) type MountPlace = (Arc<Namespace>, Arc<Mount>);

/// The records at one applied state.
#[derive(Clone)]
pub(crate) struct Records {
    /// Everything, from the root.
    pub(crate) view: View,
    caches: Arc<Caches>,
    finds_blocked: bool,
}

/// The folder of a namespace's own records.
pub(crate) fn of_namespace(id: &str) -> Name {
    Name::new("ns").join(id)
}

/// The record of all quotas.
pub(crate) fn quotas_name() -> Name {
    Name::new("core/quotas")
}

/// The record of the settings of control groups.
pub(crate) fn control_group_settings_name() -> Name {
    Name::new("core/config/control-group")
}

/// The record of a token.
pub(crate) fn token_name(namespace_id: &str, tag: &[u8]) -> Name {
    Name::of(["ns", namespace_id, "token", &hex_segment(tag)])
}

/// The record of a policy.
pub(crate) fn policy_name(namespace_id: &str, name: &str) -> Name {
    Name::of(["ns", namespace_id, "policy", name])
}

/// The record of a password policy.
pub(crate) fn password_policy_name(namespace_id: &str, name: &str) -> Name {
    of_namespace(namespace_id).join("password-policy").join(name)
}

/// The record of an accessor.
pub(crate) fn accessor_name(namespace_id: &str, accessor: &str) -> Name {
    of_namespace(namespace_id).join("accessor").join(accessor)
}

/// The folder of what a token is the parent of.
pub(crate) fn children_folder(namespace_id: &str, tag: &[u8]) -> Name {
    of_namespace(namespace_id).join("child").join(&hex_segment(tag))
}

/// The record that says that one token is another's child.
pub(crate) fn child_name(parent: &stored::TokenParent, namespace_id: &str, tag: &[u8]) -> Name {
    children_folder(&parent.namespace_id, &parent.tag).join(namespace_id).join(&hex_segment(tag))
}

/// The record of a lease.
pub(crate) fn lease_name(namespace_id: &str, lease_id: &str) -> Name {
    of_namespace(namespace_id).join("lease").join(lease_id)
}

/// The record of a lease that has ended and has to be undone yet.
pub(crate) fn ended_lease_name(namespace_id: &str, lease_id: &str) -> Name {
    of_namespace(namespace_id).join("ended-lease").join(lease_id)
}

/// The folder of what is issued outside for a mount and not revoked yet.
pub(crate) fn mount_leases_folder(mount_uuid: &str) -> Name {
    Name::new("mount-lease").join(mount_uuid)
}

/// The folder of the leases that end with a token.
pub(crate) fn token_leases_folder(namespace_id: &str, tag: &[u8]) -> Name {
    of_namespace(namespace_id).join("token-lease").join(&hex_segment(tag))
}

/// The folder of a token's own secrets.
pub(crate) fn cubbyhole_folder(namespace_id: &str, tag: &[u8]) -> Name {
    of_namespace(namespace_id).join("cubbyhole").join(&hex_segment(tag))
}

impl Records {
    /// As `view` has them.
    pub(crate) fn new(view: View, caches: Arc<Caches>) -> Records {
        Records { view, caches, finds_blocked: false }
    }

    /// The same records, for revocations: tokens are found though their entity is disabled or deleted.
    pub(crate) fn with_blocked_tokens(&self) -> Records {
        Records { finds_blocked: true, ..self.clone() }
    }

    /// See [`Records::with_blocked_tokens`].
    pub(crate) fn finds_blocked_tokens(&self) -> bool {
        self.finds_blocked
    }

    /// See [`Caches::usage`].
    pub(crate) fn usage(&self) -> &Usage {
        self.caches.usage()
    }

    /// One part of the last uses, by its record.
    pub(crate) fn usage_part(&self, name: &Name) -> Result<Option<Arc<stored::UsagePart>>, Error> {
        Ok(self.view.read_cached(&self.caches.usage_parts, name, |bytes| stored::UsagePart::decode(bytes).ok())?.value)
    }

    /// Where the last restore ended a history; `None`: there was none.
    pub(crate) fn fork(&self) -> Result<Option<Arc<Fork>>, Error> {
        Ok(self.view.fork(&self.caches.fork)?.value)
    }

    /// The number of the last restore, as [`backend::Context::restore_epoch`].
    pub(crate) fn restore_epoch(&self) -> Result<u64, Error> {
        Ok(self.fork()?.map_or(0, |fork| fork.epoch))
    }

    /// Whether a record of this revision was brought back by a restore, and not written since. What may be used a limited number of times is not good
    /// then: it may have been used after the snapshot was made.
    pub(crate) fn is_from_snapshot(&self, revision: Revision) -> Result<bool, Error> {
        let restored = self.view.fork(&self.caches.fork)?;
        Ok(restored.value.is_some() && revision <= restored.revision)
    }

    /// A namespace's mounts, and the revision of their record.
    pub(crate) fn mounts(&self, namespace: &Namespace) -> Result<Arc<MountTable>, Error> {
        if namespace.is_missing() {
            return Ok(Arc::clone(MountTable::of_missing_namespace()));
        }
        let name = MountTable::name(&namespace.id);
        let found = self.view.read_cached(&self.caches.mounts, &name, MountTable::decode)?;
        match found.value {
            Some(table) => Ok(table),
            // Found in an earlier state, and deleted since.
            None if !self.is_there(namespace)? => Err(Error::NotFound(Namespace::NOT_FOUND.into())),
            None => Err(Error::Malformed),
        }
    }

    /// Whether this very namespace is still there, and can be used.
    pub(crate) fn is_there(&self, namespace: &Namespace) -> Result<bool, Error> {
        let found = self.namespace(&namespace.path)?;
        Ok(found.is_some_and(|found| found.id == namespace.id && !found.tainted))
    }

    /// The revision of a namespace's mounts, without reading them.
    pub(crate) fn mounts_revision(&self, namespace: &Namespace) -> Result<Revision, Error> {
        let name = MountTable::name(&namespace.id);
        Ok(self.view.read_cached(&self.caches.mounts, &name, MountTable::decode)?.revision)
    }

    /// The audit devices; `None` when there never was one.
    pub(crate) fn audit(&self) -> Result<Option<Arc<AuditTable>>, Error> {
        Ok(self.view.read_cached(&self.caches.audit, &AuditTable::name(), AuditTable::decode)?.value)
    }

    /// All quotas; `None` when there never was one.
    pub(crate) fn quotas(&self) -> Result<Option<Arc<QuotaTable>>, Error> {
        static NAME: LazyLock<Name> = LazyLock::new(quotas_name);
        Ok(self.view.read_cached(&self.caches.quotas, &NAME, QuotaTable::decode)?.value)
    }

    /// Second factors at the logins of a namespace; without a value when it never had any.
    pub(crate) fn mfa_rules(&self, namespace_id: &str) -> Result<Cached<stored::MfaRules>, Error> {
        let decode = |bytes: &[u8]| stored::MfaRules::decode(bytes).ok();
        Ok(self.view.read_cached(&self.caches.mfa_rules, &crate::identity::mfa::rules_name(namespace_id), decode)?)
    }

    /// A token, by its [`token_name`].
    pub(crate) fn token(&self, name: &Name) -> Result<Cached<stored::Token>, Error> {
        Ok(self.view.read_cached(&self.caches.tokens, name, |bytes| stored::Token::decode(bytes).ok())?)
    }

    /// The entity of a token's user with its groups; `None` if it does not exist any more, or is disabled.
    pub(crate) fn identity(&self, login: &stored::TokenIdentity) -> Result<Option<Arc<Identity>>, Error> {
        let read = |id: &str| {
            let decode = |bytes: &[u8]| stored::Entity::decode(bytes).ok();
            self.view.read_cached(&self.caches.entities, &Identity::record_of(id), decode)
        };
        let mut id = login.entity_id.clone();
        let mut found = read(&id)?;
        if found.value.is_none()
            && let Some(merged) = Identity::merged_into(&self.view, &id)?
        {
            found = read(&merged)?;
            id = merged;
        }
        let Some(entity) = found.value.filter(|entity| !entity.disabled) else { return Ok(None) };
        let kept = self.caches.identities.lock().unwrap_or_else(PoisonError::into_inner).find(&id);
        if let Some(identity) = kept
            && identity.is_of(self, found.revision)?
        {
            return Ok(Some(identity));
        }
        let identity = Identity::read(self, &id, (found.revision, entity))?.map(Arc::new);
        if let Some(identity) = &identity {
            self.caches.identities.lock().unwrap_or_else(PoisonError::into_inner).insert(id, Arc::clone(identity));
        }
        Ok(identity)
    }

    /// When a group of the namespace was last changed, or what its entities belong to.
    pub(crate) fn groups_changed(&self, namespace_id: &str) -> Result<Revision, Error> {
        Ok(self.view.read_cached(&self.caches.groups_changed, &groups_record(namespace_id), |_| Some(()))?.revision)
    }

    /// A group of entities, by its id.
    pub(crate) fn group(&self, id: &str) -> Result<Option<Arc<stored::Group>>, Error> {
        let decode = |bytes: &[u8]| stored::Group::decode(bytes).ok();
        Ok(self.view.read_cached(&self.caches.groups, &Identity::group_record(id), decode)?.value)
    }

    /// A policy; `None` when there is no such policy. `root` has no text and is none.
    pub(crate) fn policy(&self, namespace_id: &str, name: &str) -> Result<Option<Arc<StoredPolicy>>, Error> {
        static DEFAULT: LazyLock<Arc<StoredPolicy>> = LazyLock::new(|| built_in(builtin::DEFAULT_TEXT));
        static RESPONSE_WRAPPING: LazyLock<Arc<StoredPolicy>> = LazyLock::new(|| built_in(builtin::RESPONSE_WRAPPING_TEXT));
        if name == ROOT {
            return Ok(None);
        }
        if name == builtin::RESPONSE_WRAPPING {
            return Ok(Some(Arc::clone(&RESPONSE_WRAPPING)));
        }
        let decode = |bytes: &[u8]| {
            let text = stored::Policy::decode(bytes).ok()?.text;
            // It was read before it was stored.
            let mut policy = Policy::parse(&text).ok()?;
            policy.count_with(|rule| {
                self.caches.usage.part_counter(UsageKey::rule(namespace_id, name, rule), UsageKey::policy(namespace_id, name))
            });
            Some(StoredPolicy { text, policy })
        };
        let found = self.view.read_cached(&self.caches.policies, &policy_name(namespace_id, name), decode)?.value;
        // Until somebody writes it, it is what every namespace begins with.
        Ok(found.or_else(|| (name == builtin::DEFAULT).then(|| Arc::clone(&DEFAULT))))
    }

    /// The namespace at a path, if there is one that can be used.
    pub(crate) fn namespace(&self, path: &types::Path) -> Result<Option<Arc<Namespace>>, Error> {
        if path.is_root() {
            return Ok(Some(Namespace::root()));
        }
        let found = self.view.read_cached(&self.caches.namespaces, &Namespace::name(path), |bytes| Namespace::decode(path, bytes))?;
        Ok(found.value)
    }

    /// The namespace below `outer` that a path begins with, and the rest of the path; `None` when there is none, or it is being deleted.
    pub(crate) fn inner_namespace(&self, outer: &Namespace, path: &types::Path) -> Result<Option<(Arc<Namespace>, types::Path)>, Error> {
        let (first, rest) = path.as_str().split_once('/').unwrap_or((path.as_str(), ""));
        // A path that is too long is none that a namespace has.
        let inner = types::Path::parse(first).and_then(|first| outer.path.join(&first));
        let (Ok(inner), Ok(rest), false) = (inner, types::Path::parse(rest), first.is_empty()) else { return Ok(None) };
        let found = self.namespace(&inner)?.filter(|namespace| !namespace.tainted);
        Ok(found.map(|namespace| (namespace, rest)))
    }

    /// A namespace with all around it, the outermost first.
    ///
    /// # Errors
    /// [`Error::NotFound`]: one of them was deleted.
    pub(crate) fn namespaces_to(&self, inner: &Namespace) -> Result<Vec<Arc<Namespace>>, Error> {
        let mut found = vec![Namespace::root()];
        for segment in inner.path.segments().filter(|segment| !segment.is_empty()) {
            let outer = &found[found.len() - 1];
            let path = types::Path::parse(segment).and_then(|segment| outer.path.join(&segment)).map_err(|_| Error::Malformed)?;
            found.push(self.namespace(&path)?.ok_or_else(|| Error::NotFound(Namespace::NOT_FOUND.into()))?);
        }
        Ok(found)
    }

    /// The namespace of an id, if there is one that can be used.
    pub(crate) fn namespace_by_id(&self, id: &str) -> Result<Option<Arc<Namespace>>, Error> {
        if id == Namespace::ROOT_ID {
            return Ok(Some(Namespace::root()));
        }
        let decode = |bytes: &[u8]| stored::NamespacePath::decode(bytes).ok();
        let found = self.view.read_cached(&self.caches.namespace_paths, &Namespace::id_name(id), decode)?;
        match found.value {
            Some(record) => self.namespace(&types::Path::parse(&record.path).map_err(|_| Error::Malformed)?),
            None => Ok(None),
        }
    }

    /// The ids of all namespaces, the root's first.
    pub(crate) fn namespace_ids(&self) -> Result<Vec<String>, Error> {
        let inner = self.view.names_below(&Namespace::id_name(""), usize::MAX)?;
        Ok([Namespace::ROOT_ID.to_owned()].into_iter().chain(inner.iter().map(|id| id.as_str().to_owned())).collect())
    }

    /// A mount by its UUID, with its namespace; `None`: it is not there.
    pub(crate) fn mount_by_uuid(&self, namespace_id: &str, uuid: &str) -> Result<Option<MountPlace>, Error> {
        let Some(namespace) = self.namespace_by_id(namespace_id)? else { return Ok(None) };
        let mounts = match self.mounts(&namespace) {
            // The namespace is being deleted.
            Err(Error::NotFound(_) | Error::Malformed) => return Ok(None),
            mounts => mounts?,
        };
        Ok(mounts.iter().find(|mount| mount.uuid == uuid).map(|mount| (namespace, Arc::clone(mount))))
    }
}

fn built_in(text: &str) -> Arc<StoredPolicy> {
    Arc::new(StoredPolicy { text: text.to_owned(), policy: Policy::parse(text).expect("every built-in text parses") })
}
