//! A key: its settings, its versions, and which of them may be used for what.
//!
//! Always: both are read through caches that the table itself invalidates, so that every node uses what was last written; each version is prepared once, and
//! wiped when the node is sealed.

use std::sync::Arc;

use backend::{Context, Error, Job, put};
use barrier::{Cache, Name, Plan};
use prost::Message;
use proto::stored::{TransitKey, TransitKeyVersion};
use types::{Revision, Timestamp};

use crate::invalid;
use crate::key_type::KeyType;
use crate::version::{self, KeyVersion};

/// Keys, and versions, that a node keeps ready.
const CACHED_KEYS_MAX: usize = 4096;
const CACHED_VERSIONS_MAX: usize = 4096;

pub(crate) const SOFT_DELETED: &str = "refusing to use soft-deleted key";
const TOO_OLD: &str = "ciphertext or signature version is disallowed by policy (too old)";

struct Caches {
    keys: Cache<TransitKey>,
    versions: Cache<KeyVersion>,
}

impl Default for Caches {
    fn default() -> Caches {
        Caches { keys: Cache::new(CACHED_KEYS_MAX), versions: Cache::new(CACHED_VERSIONS_MAX) }
    }
}

/// A key that exists, or will when the request is committed.
pub(crate) struct Key {
    pub(crate) name: String,
    pub(crate) revision: Revision,
    pub(crate) kind: KeyType,
    pub(crate) settings: Arc<TransitKey>,
    /// The latest version, while it is not committed yet.
    new_version: Option<Arc<KeyVersion>>,
}

/// A version, with the revision of its record.
pub(crate) struct FoundVersion {
    pub(crate) revision: Revision,
    pub(crate) version: Arc<KeyVersion>,
}

pub(crate) fn key_record(name: &str) -> Name {
    Name::of(["keys", name])
}

pub(crate) fn version_record(name: &str, number: u32) -> Name {
    Name::of(["versions", name, &number.to_string()])
}

/// Names of keys are those of Vault, so that every client can use each key that it finds in a list.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let bytes = name.as_bytes();
    let has_ends = [bytes.first(), bytes.last()].into_iter().all(|byte| byte.is_some_and(|byte| is_word(*byte)));
    if has_ends && bytes.iter().all(|byte| is_word(*byte) || matches!(byte, b'.' | b'-')) {
        return Ok(());
    }
    invalid("names of keys have letters, digits and _, and between them also . and -")
}

/// The type that a key's record names.
pub(crate) fn type_of(settings: &TransitKey) -> Result<KeyType, Error> {
    KeyType::parse(&settings.r#type, &settings.parameter_set).map_err(|_| Error::Malformed)
}

impl Key {
    /// `None`: there is no such key.
    pub(crate) fn find(context: &Context<'_>, name: &str) -> Result<Option<Key>, Error> {
        let caches = context.host.memory().of::<Caches>();
        let found = context.view.read_cached(&caches.keys, &key_record(name), |record| TransitKey::decode(record).ok())?;
        let Some(settings) = found.value else { return Ok(None) };
        Ok(Some(Key { name: name.to_owned(), revision: found.revision, kind: type_of(&settings)?, settings, new_version: None }))
    }

    /// A key that must exist; `missing` is the error otherwise.
    pub(crate) fn existing(context: &Context<'_>, name: &str, missing: &str) -> Result<Key, Error> {
        Key::find(context, name)?.ok_or_else(|| Error::Invalid(missing.to_owned()))
    }

    /// Plans a new key with its first version. Someone else's key of this name is left alone: the plan cannot be committed then.
    pub(crate) fn create(
        context: &Context<'_>,
        name: &str,
        mut settings: TransitKey,
        first: TransitKeyVersion,
        plan: &mut Plan,
    ) -> Result<(Key, Vec<Job>), Error> {
        check_name(name)?;
        let kind = type_of(&settings)?;
        settings.latest_version = 1;
        settings.min_decryption_version = 1;
        let jobs = schedule(name, &mut settings, Timestamp(first.created_ms), context.now);
        plan.expect(key_record(name), Revision::ABSENT);
        put(plan, key_record(name), &settings);
        put(plan, version_record(name, 1), &first);
        let version = KeyVersion::new(kind, 1, first).ok_or(Error::Internal)?;
        let new_version = Some(Arc::new(version));
        Ok((Key { name: name.to_owned(), revision: Revision::ABSENT, kind, settings: Arc::new(settings), new_version }, jobs))
    }

    /// A version, without asking whether it may be used.
    pub(crate) fn version(&self, context: &Context<'_>, number: u32) -> Result<FoundVersion, Error> {
        if let Some(version) = self.new_version.as_ref().filter(|version| version.number == number) {
            return Ok(FoundVersion { revision: Revision::ABSENT, version: Arc::clone(version) });
        }
        let caches = context.host.memory().of::<Caches>();
        let decode = |record: &[u8]| KeyVersion::decode(self.kind, number, record);
        let found = context.view.read_cached(&caches.versions, &version_record(&self.name, number), decode)?;
        let version = found.value.ok_or_else(|| Error::Invalid("no such key version".into()))?;
        Ok(FoundVersion { revision: found.revision, version })
    }

    /// The type; of a key in an HSM, the one that its latest version has there.
    pub(crate) fn kind_in_use(&self, context: &Context<'_>) -> Result<KeyType, Error> {
        if self.kind != KeyType::External {
            return Ok(self.kind);
        }
        let latest = self.version(context, self.settings.latest_version)?.version;
        Ok(latest.external().map_or(self.kind, |external| external.kind))
    }

    /// The numbers of the versions that can still decrypt.
    pub(crate) fn usable_versions(&self) -> std::ops::RangeInclusive<u32> {
        self.settings.min_decryption_version.max(1)..=self.settings.latest_version
    }

    pub(crate) fn check_not_deleted(&self) -> Result<(), Error> {
        if self.settings.soft_deleted { invalid(SOFT_DELETED) } else { Ok(()) }
    }

    /// The version that a request asks for to encrypt or to sign; `purpose` is one of these words.
    pub(crate) fn version_for(&self, context: &Context<'_>, requested: Option<i64>, purpose: &str) -> Result<FoundVersion, Error> {
        self.check_not_deleted()?;
        let key = &*self.settings;
        let number = match u32::try_from(requested.unwrap_or_default()) {
            Ok(0) => key.latest_version,
            Ok(number) if number <= key.latest_version => number,
            _ if requested < Some(0) => return invalid(format!("requested version for {purpose} is negative")),
            _ => return invalid(format!("requested version for {purpose} is higher than the latest key version")),
        };
        if number < key.min_encryption_version {
            return invalid(format!("requested version for {purpose} is less than the minimum encryption key version"));
        }
        self.version(context, number)
    }

    /// The version of a ciphertext, signature or HMAC; `what` is one of these words.
    pub(crate) fn version_of(&self, context: &Context<'_>, number: u32, what: &str) -> Result<FoundVersion, Error> {
        if number > self.settings.latest_version {
            return invalid(format!("invalid {what}: version is too new"));
        }
        if number < self.settings.min_decryption_version {
            return invalid(TOO_OLD);
        }
        self.version(context, number)
    }

    /// Plans a further version, which is the latest then. The key as it will be.
    pub(crate) fn add_version(&self, mut settings: TransitKey, version: TransitKeyVersion, plan: &mut Plan) -> Result<Key, Error> {
        settings.latest_version = settings
            .latest_version
            .checked_add(1)
            .ok_or_else(|| Error::Invalid("this key has no version numbers left (create another key)".into()))?;
        put(plan, version_record(&self.name, settings.latest_version), &version);
        let version = KeyVersion::new(self.kind, settings.latest_version, version).ok_or(Error::Internal)?;
        Ok(Key { new_version: Some(Arc::new(version)), ..self.with(plan, settings) })
    }

    /// Plans changed settings. The key as it will be.
    pub(crate) fn with(&self, plan: &mut Plan, settings: TransitKey) -> Key {
        plan.expect(key_record(&self.name), self.revision);
        put(plan, key_record(&self.name), &settings);
        Key { name: self.name.clone(), revision: self.revision, kind: self.kind, settings: Arc::new(settings), new_version: None }
    }

    /// Plans a rotation. `is_due`: its job is being done, and needs no cancelling.
    pub(crate) fn rotate(&self, context: &Context<'_>, is_due: bool, plan: &mut Plan) -> Result<(Key, Vec<Job>), Error> {
        self.check_not_deleted()?;
        let mut settings = (*self.settings).clone();
        if settings.imported && !settings.imported_rotation_allowed {
            return Err(Error::Failed(format!("imported key {} does not allow rotation within Vault", self.name)));
        }
        let version = version::generate(context, self.kind, settings.key_bytes)?;
        settings.imported = false;
        if is_due {
            settings.next_rotation_ms = 0;
        }
        let jobs = schedule(&self.name, &mut settings, context.now, context.now);
        Ok((self.add_version(settings, version, plan)?, jobs))
    }
}

/// Plans the next automatic rotation: a period after the latest version was created.
pub(crate) fn schedule(name: &str, settings: &mut TransitKey, latest: Timestamp, now: Timestamp) -> Vec<Job> {
    let period = std::time::Duration::from_secs(settings.auto_rotate_period_s);
    // In whole seconds, and not in this one: its job must not replace one that is being done.
    let due = latest.after(period).0.max(now.0 + 1000).div_ceil(1000) * 1000;
    let due = if settings.auto_rotate_period_s == 0 || settings.soft_deleted { 0 } else { due };
    if due == settings.next_rotation_ms {
        return Vec::new();
    }
    let before = std::mem::replace(&mut settings.next_rotation_ms, due);
    let cancelled = (before != 0).then(|| Job::CancelRun { id: name.to_owned(), time: Timestamp(before) });
    let planned = (due != 0).then(|| Job::Run { id: name.to_owned(), time: Timestamp(due) });
    cancelled.into_iter().chain(planned).collect()
}
