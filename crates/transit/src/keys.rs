//! Keys as people manage them: create, read, configure, rotate, trim, delete.

use std::time::Duration;

use backend::{Answer, Context, Error, Operation, Outcome, Page, Worker, request, shown_time};
use barrier::{Name, Plan};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use proto::stored::TransitKey;
use serde_json::{Map, Value, json};
use types::Timestamp;

use crate::Transit;
use crate::encoding::{decode_context, pem_text};
use crate::external::HsmKeyName;
use crate::key::{Key, key_record, schedule, version_record};
use crate::key_type::{HMAC_KEY_BYTES_MAX, HMAC_KEY_BYTES_MIN, KeyType, MANAGED_KEY};
use crate::{external, invalid, slh_dsa, version};

const AUTO_ROTATE_MIN: Duration = Duration::from_secs(3600);
const DEFAULT_TYPE: &str = "aes256-gcm96";

request! {
    /// Lists the names of all keys.
    pub(super) struct List {
        paging page: Page,
    }

    /// Reads a key's settings and the public keys of its versions.
    pub(super) struct Read {
        path name: String,
        /// For a key with derivation that has a public half: the context, in base64, whose public key is shown.
        query context: Option<String>,
    }

    /// Creates a key. One that exists is left as it is.
    pub(super) struct Create {
        path name: String,
        /// aes256-gcm96 (the default), aes128-gcm96, chacha20-poly1305, xchacha20-poly1305, rsa-2048, rsa-3072, rsa-4096, ecdsa-p256, ecdsa-p384, ecdsa-p521, ed25519, hmac, aes128-cmac, aes192-cmac, aes256-cmac, ml-dsa (or mldsa-44, mldsa-65, mldsa-87), slh-dsa, ml-kem, or external-key, which Vault calls managed_key.
        body r#type: Option<String>,
        /// Of ml-dsa 44, 65 or 87; of slh-dsa such as slh-dsa-sha2-128s; of ml-kem 512, 768 or 1024.
        body parameter_set: Option<String>,
        /// Whether each request must give a context, from which its own key is derived. False by default.
        body derived: Option<bool>,
        /// Whether the same text and context always give the same ciphertext. Needs derived. False by default.
        body convergent_encryption: Option<bool>,
        /// Whether the key can be exported. It cannot be switched off later. False by default.
        body exportable: Option<bool>,
        /// Whether the key can be saved in plain text. It cannot be switched off later. False by default.
        body allow_plaintext_backup: Option<bool>,
        /// How long after its latest version a key is rotated by itself: at least an hour, or 0, which is the default: never.
        body auto_rotate_period: Option<Duration>,
        /// Bytes of an HMAC key, 32 to 512. 32 by default.
        body key_size: Option<u64>,
        group hsm_key: HsmKeyName,
        /// Of no effect here: for clients that send it with every request.
        body context: std::marker::PhantomData<String>,
    }

    /// Deletes a key with all its versions. Its deletion_allowed must be set.
    pub(super) struct Delete {
        path name: String,
    }

    /// Changes a key's settings. What is not given stays as it is.
    pub(super) struct Configure {
        path name: String,
        /// The oldest version that may decrypt and verify.
        body min_decryption_version: Option<i64>,
        /// The oldest version that may encrypt and sign; 0: only the latest, unless a request names another.
        body min_encryption_version: Option<i64>,
        /// Whether the key can be deleted.
        body deletion_allowed: Option<bool>,
        /// Whether the key can be exported. It cannot be switched off.
        body exportable: Option<bool>,
        /// Whether the key can be saved in plain text. It cannot be switched off.
        body allow_plaintext_backup: Option<bool>,
        /// How long after its latest version the key is rotated by itself: at least an hour, or 0: never.
        body auto_rotate_period: Option<Duration>,
    }

    /// Adds a new version, which encrypts and signs from now on.
    pub(super) struct Rotate {
        path name: String,
        group hsm_key: HsmKeyName,
    }

    /// Deletes old versions for good.
    pub(super) struct Trim {
        path name: String,
        /// The oldest version that is kept.
        body min_available_version: Option<i64>,
    }

    /// Stops all use of a key until it is restored. Nothing is deleted.
    pub(super) struct SoftDelete {
        path name: String,
    }

    /// Allows the use of a key again that was soft-deleted.
    pub(super) struct SoftDeleteRestore {
        path name: String,
    }
}

/// A request that changed a key, answered with the key as it is then.
fn changed(context: &Context<'_>, plan: Plan, key: &Key) -> Result<Outcome, Error> {
    Ok(Outcome::written(plan, Answer::data(&describe(context, key, &[])?)))
}

/// What a read shows of a key.
fn describe(context: &Context<'_>, key: &Key, derivation: &[u8]) -> Result<Value, Error> {
    let settings = &key.settings;
    let (name, parameter_set) = (settings.r#type.as_str(), &settings.parameter_set);
    let in_use = key.kind_in_use(context)?;
    let latest = key.version(context, settings.latest_version)?.version;
    let encrypts = latest.external().map_or(in_use.encrypts(), |external| external.encrypts());
    let mut shown = json!({
        "allow_plaintext_backup": settings.plaintext_backup_allowed,
        "auto_rotate_period": settings.auto_rotate_period_s,
        "deletion_allowed": settings.deletion_allowed,
        "derived": settings.derived,
        "exportable": settings.exportable,
        "imported_key": settings.imported,
        "latest_version": settings.latest_version,
        "min_available_version": settings.min_available_version,
        "min_decryption_version": settings.min_decryption_version,
        "min_encryption_version": settings.min_encryption_version,
        "name": key.name,
        "soft_deleted": settings.soft_deleted,
        "supports_decryption": encrypts,
        "supports_derivation": key.kind.derives(),
        "supports_encryption": encrypts,
        "supports_signing": in_use.signs(),
        "type": name,
    });
    let mut show = |name: &str, value: Value| shown[name] = value;
    if !parameter_set.is_empty() {
        show("parameter_set", json!(parameter_set));
    }
    if settings.key_bytes != 0 {
        show("key_size", json!(settings.key_bytes));
    }
    if settings.imported {
        show("imported_key_allow_rotation", json!(settings.imported_rotation_allowed));
    }
    if settings.derived {
        show("kdf", json!("hkdf_sha256"));
        show("convergent_encryption", json!(settings.convergent));
    }
    if settings.convergent {
        show("convergent_encryption_version", json!(-1));
    }
    for (name, at, version) in
        [("backup_info", settings.backup_ms, settings.backup_version), ("restore_info", settings.restore_ms, settings.restore_version)]
    {
        if at != 0 {
            show(name, json!({ "time": shown_time(Timestamp(at)), "version": version }));
        }
    }
    let mut versions = Map::new();
    for number in key.usable_versions() {
        let version = key.version(context, number)?.version;
        let created = Timestamp(version.stored.created_ms);
        if key.kind == KeyType::External {
            versions.insert(number.to_string(), json!(version.stored.external_key_ref));
            continue;
        }
        let public_key = match key.kind {
            KeyType::Ed25519 if settings.derived && derivation.is_empty() => String::new(),
            KeyType::Ed25519 => STANDARD.encode(version.ed25519_public(settings, derivation)?),
            KeyType::MlDsa(_) | KeyType::SlhDsa(_) | KeyType::MlKem(_) => STANDARD.encode(&version.stored.public_key),
            KeyType::Rsa(_) | KeyType::Ecdsa(_) => pem_text("PUBLIC KEY", &version.stored.public_key),
            KeyType::Cipher(_) | KeyType::Hmac | KeyType::Cmac(_) | KeyType::External => {
                versions.insert(number.to_string(), json!(created.seconds()));
                continue;
            }
        };
        let name = if let KeyType::Ecdsa(curve) = key.kind { curve.name() } else { name };
        let chain: Vec<String> = version.stored.certificate_chain.iter().map(|certificate| pem_text("CERTIFICATE", certificate)).collect();
        let version =
            json!({ "certificate_chain": chain.concat(), "creation_time": shown_time(created), "name": name, "public_key": public_key });
        versions.insert(number.to_string(), version);
    }
    show("keys", Value::Object(versions));
    if key.kind == KeyType::External {
        let reference = &latest.stored.external_key_ref;
        if external::is_managed(reference) {
            show("type", json!(MANAGED_KEY));
            show("managed_key_name", json!(reference));
        } else {
            show("external_key_ref", json!(reference));
        }
    }
    Ok(shown)
}

const NOT_EXTERNAL: &str = "external_key_ref and managed_key_name are for keys of the type external-key only";

/// A key in an HSM does not leave it, and nobody here can make a new one there.
fn check_external(kind: KeyType, settings: &TransitKey) -> Result<(), Error> {
    let has_copies = settings.exportable || settings.plaintext_backup_allowed;
    match kind == KeyType::External && (has_copies || settings.auto_rotate_period_s != 0) {
        true => invalid("a key in an HSM cannot be exported, saved in plain text, or rotated by itself"),
        false => Ok(()),
    }
}

pub(crate) fn auto_rotate_seconds(period: Duration) -> Result<u64, Error> {
    if !period.is_zero() && period < AUTO_ROTATE_MIN {
        return invalid("auto rotate period must be 0 to disable or at least an hour");
    }
    Ok(period.as_secs())
}

/// The settings of a new key, checked.
pub(crate) struct NewKey<'a> {
    pub(crate) kind: &'a str,
    pub(crate) parameter_set: &'a str,
    pub(crate) derived: bool,
    pub(crate) convergent: bool,
    pub(crate) auto_rotate_period: Duration,
    /// `None`: the default.
    pub(crate) key_bytes: Option<u64>,
}

impl NewKey<'_> {
    /// The type, and the settings to store.
    pub(crate) fn check(&self) -> Result<(KeyType, TransitKey), Error> {
        let kind = KeyType::parse(self.kind, self.parameter_set)?;
        let auto_rotate_period_s = auto_rotate_seconds(self.auto_rotate_period)?;
        if self.convergent && !self.derived {
            return invalid("convergent encryption requires derivation to be enabled");
        }
        if self.derived && !kind.derives() {
            return Err(Error::Failed(format!("key derivation and convergent encryption not supported for keys of type {}", self.kind)));
        }
        if self.convergent && !matches!(kind, KeyType::Cipher(_)) {
            return Err(Error::Failed(format!("convergent encryption not supported for keys of type {}", self.kind)));
        }
        let key_bytes = match (kind, self.key_bytes.filter(|&bytes| bytes != 0)) {
            (KeyType::Hmac, None) => HMAC_KEY_BYTES_MIN,
            (KeyType::Hmac, Some(bytes)) => match u32::try_from(bytes) {
                Ok(bytes) if (HMAC_KEY_BYTES_MIN..=HMAC_KEY_BYTES_MAX).contains(&bytes) => bytes,
                _ => return invalid(format!("invalid key_size {bytes} (use {HMAC_KEY_BYTES_MIN} to {HMAC_KEY_BYTES_MAX} bytes)")),
            },
            (_, None) => 0,
            (_, Some(_)) => return invalid(format!("key_size is not valid for algorithm {}", self.kind)),
        };
        // A key keeps the name by which it was created, since clients compare it.
        let (name, parameter_set) = if kind.openbao_name() == Some(self.kind) { (self.kind, "") } else { kind.name() };
        let settings = TransitKey {
            r#type: name.to_owned(),
            parameter_set: parameter_set.to_owned(),
            derived: self.derived,
            convergent: self.convergent,
            key_bytes,
            auto_rotate_period_s,
            ..TransitKey::default()
        };
        Ok((kind, settings))
    }
}

#[boxed::boxed]
impl Operation for List {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        Ok(Outcome::list(self.page.children(&context.view, &Name::new("keys"))?))
    }
}

#[boxed::boxed]
impl Operation for Read {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let Some(key) = Key::find(context, &self.name)? else { return Ok(Outcome::answer(Answer::NotFound)) };
        let derivation = decode_context(self.context.as_deref())?;
        Ok(Outcome::data(&describe(context, &key, &derivation)?))
    }
}

#[boxed::boxed]
impl Operation for Create {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let new = NewKey {
            kind: self.r#type.as_deref().unwrap_or(DEFAULT_TYPE),
            parameter_set: self.parameter_set.as_deref().unwrap_or_default(),
            derived: self.derived.unwrap_or_default(),
            convergent: self.convergent_encryption.unwrap_or_default(),
            auto_rotate_period: self.auto_rotate_period.unwrap_or_default(),
            key_bytes: self.key_size,
        };
        let (kind, mut settings) = new.check()?;
        let _turn = slh_dsa::take_turn(kind).await;
        if let Some(key) = Key::find(context, &self.name)? {
            let outcome = Outcome::data(&describe(context, &key, &[])?);
            return Ok(outcome.with_warning(format!("key {} already existed", self.name)));
        }
        settings.exportable = self.exportable.unwrap_or_default();
        settings.plaintext_backup_allowed = self.allow_plaintext_backup.unwrap_or_default();
        check_external(kind, &settings)?;
        let mut plan = Plan::new();
        let first = match kind {
            KeyType::External => {
                let first = external::new_version(context, self.hsm_key.reference()?).await?;
                external::claim(context, &self.name, &first, &mut plan)?;
                first
            }
            _ if self.hsm_key.reference()?.is_some() => return invalid(NOT_EXTERNAL),
            _ => version::generate(context, kind, settings.key_bytes)?,
        };
        let (key, jobs) = Key::create(context, &self.name, settings, first, &mut plan)?;
        Ok(Outcome { jobs, ..changed(context, plan, &key)? })
    }
}

#[boxed::boxed]
impl Operation for Delete {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let missing = format!("error deleting policy {}: could not delete key; not found", self.name);
        let key = Key::existing(context, &self.name, &missing)?;
        if !key.settings.deletion_allowed {
            return invalid(format!("error deleting policy {}: deletion is not allowed for this key", self.name));
        }
        let mut plan = Plan::new();
        plan.expect(key_record(&self.name), key.revision);
        plan.delete(key_record(&self.name));
        for number in key.settings.min_available_version.max(1)..=key.settings.latest_version {
            plan.delete(version_record(&self.name, number));
        }
        let mut settings = TransitKey { auto_rotate_period_s: 0, ..(*key.settings).clone() };
        let jobs = schedule(&self.name, &mut settings, context.now, context.now);
        Ok(Outcome { jobs, ..Outcome::written(plan, Answer::Done) })
    }
}

impl Configure {
    /// The changed settings, and a warning.
    fn apply(&self, key: &Key) -> Result<(TransitKey, Option<&'static str>), Error> {
        let mut settings = (*key.settings).clone();
        let latest = settings.latest_version;
        let mut warning = None;
        let version = |given: i64, what: &str| match u32::try_from(given) {
            Ok(version) if version <= latest => Ok(version),
            Ok(_) => invalid(format!("cannot set min {what} version of {given}, latest key version is {latest}")),
            Err(_) if given < 0 => invalid(format!("min {what} version cannot be negative")),
            Err(_) => invalid(format!("cannot set min {what} version of {given}, latest key version is {latest}")),
        };
        if let Some(given) = self.min_decryption_version {
            settings.min_decryption_version = version(given, "decryption")?;
            if given == 0 {
                settings.min_decryption_version = 1;
                warning = Some("since Vault 0.3 (prior to the OpenBao fork), transit key numbering starts at 1; forcing minimum to 1");
            }
        }
        if let Some(given) = self.min_encryption_version {
            settings.min_encryption_version = version(given, "encryption")?;
        }
        let (encryption, decryption) = (settings.min_encryption_version, settings.min_decryption_version);
        if encryption > 0 && encryption < decryption {
            return invalid(format!(
                "cannot set min encryption/decryption values; min encryption version of {encryption} must be greater than or equal to min \
                 decryption version of {decryption}"
            ));
        }
        if settings.min_available_version > encryption {
            return invalid("min encryption version should not be less than min available version");
        }
        if settings.min_available_version > decryption {
            return invalid("min decryption version should not be less then min available version");
        }
        settings.deletion_allowed = self.deletion_allowed.unwrap_or(settings.deletion_allowed);
        settings.exportable |= self.exportable.unwrap_or_default();
        settings.plaintext_backup_allowed |= self.allow_plaintext_backup.unwrap_or_default();
        if let Some(period) = self.auto_rotate_period {
            settings.auto_rotate_period_s = auto_rotate_seconds(period)?;
            if settings.auto_rotate_period_s != 0 && settings.imported && !settings.imported_rotation_allowed {
                return invalid("this imported key does not allow rotation, so that it cannot be rotated automatically");
            }
        }
        check_external(key.kind, &settings)?;
        Ok((settings, warning))
    }
}

#[boxed::boxed]
impl Operation for Configure {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let key = Key::existing(context, &self.name, &format!("no existing key named {} could be found", self.name))?;
        let (mut settings, warning) = self.apply(&key)?;
        let latest = key.version(context, settings.latest_version)?.version;
        let jobs = schedule(&self.name, &mut settings, Timestamp(latest.stored.created_ms), context.now);
        let mut plan = Plan::new();
        let key = key.with(&mut plan, settings);
        let outcome = Outcome { jobs, ..changed(context, plan, &key)? };
        Ok(match warning {
            Some(warning) => outcome.with_warning(warning),
            None => outcome,
        })
    }
}

#[boxed::boxed]
impl Operation for Rotate {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let key = Key::existing(context, &self.name, "key not found")?;
        let mut plan = Plan::new();
        if key.kind == KeyType::External {
            key.check_not_deleted()?;
            let version = external::next_version(context, key.kind_in_use(context)?, self.hsm_key.reference()?).await?;
            external::claim(context, &self.name, &version, &mut plan)?;
            let key = key.add_version((*key.settings).clone(), version, &mut plan)?;
            return changed(context, plan, &key);
        }
        if self.hsm_key.reference()?.is_some() {
            return invalid(NOT_EXTERNAL);
        }
        let _turn = slh_dsa::take_turn(key.kind).await;
        let (key, jobs) = Key::existing(context, &self.name, "key not found")?.rotate(context, false, &mut plan)?;
        Ok(Outcome { jobs, ..changed(context, plan, &key)? })
    }
}

#[boxed::boxed]
impl Operation for Trim {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let key = Key::existing(context, &self.name, "invalid key name")?;
        let mut settings = (*key.settings).clone();
        let Some(given) = self.min_available_version else { return invalid("missing min_available_version") };
        let before = settings.min_available_version;
        let oldest = match u32::try_from(given) {
            Err(_) if given < 0 => return invalid("minimum available version cannot be negative"),
            Ok(0) if before == 0 => return invalid("minimum available version should be positive"),
            Ok(oldest) if oldest < before => return invalid("minimum available version cannot be decremented"),
            _ if settings.min_encryption_version == 0 => {
                return invalid("minimum available version cannot be set when minimum encryption version is not set");
            }
            Ok(oldest) if oldest <= settings.min_encryption_version && oldest <= settings.min_decryption_version => oldest,
            Ok(oldest) if oldest <= settings.min_encryption_version => {
                return invalid("minimum available version cannot be greater than minimum decryption version");
            }
            _ => return invalid("minimum available version cannot be greater than minmum encryption version"),
        };
        settings.min_available_version = oldest;
        let mut plan = Plan::new();
        let trimmed = before.max(1)..oldest;
        let key = key.with(&mut plan, settings);
        trimmed.for_each(|number| plan.delete(version_record(&self.name, number)));
        changed(context, plan, &key)
    }
}

/// Switches the use of a key off or on.
fn set_soft_deleted(context: &Context<'_>, name: &str, soft_deleted: bool) -> Result<Outcome, Error> {
    let key = Key::existing(context, name, "key not found")?;
    let mut settings = TransitKey { soft_deleted, ..(*key.settings).clone() };
    let latest = key.version(context, settings.latest_version)?.version;
    let jobs = schedule(name, &mut settings, Timestamp(latest.stored.created_ms), context.now);
    let mut plan = Plan::new();
    let key = key.with(&mut plan, settings);
    Ok(Outcome { jobs, ..changed(context, plan, &key)? })
}

#[boxed::boxed]
impl Operation for SoftDelete {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        set_soft_deleted(context, &self.name, true)
    }
}

#[boxed::boxed]
impl Operation for SoftDeleteRestore {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        set_soft_deleted(context, &self.name, false)
    }
}

/// Rotates a key whose time has come.
struct AutoRotate {
    name: String,
    due_ms: u64,
}

#[async_trait::async_trait]
impl Worker for Transit {
    async fn run(&self, context: &Context<'_>, id: &str) -> Result<Box<dyn Operation>, Error> {
        let due_ms = Key::find(context, id)?.map_or(0, |key| key.settings.next_rotation_ms);
        Ok(Box::new(AutoRotate { name: id.to_owned(), due_ms }))
    }
}

#[boxed::boxed]
impl Operation for AutoRotate {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let nothing = || Ok(Outcome::answer(Answer::Done));
        let Some(key) = Key::find(context, &self.name)? else { return nothing() };
        // Whoever has rotated or configured it meanwhile has planned the next job.
        if self.due_ms == 0 || key.settings.next_rotation_ms != self.due_ms {
            return nothing();
        }
        let mut plan = Plan::new();
        let (_, jobs) = key.rotate(context, true, &mut plan)?;
        Ok(Outcome { jobs, ..Outcome::written(plan, Answer::Done) })
    }
}
