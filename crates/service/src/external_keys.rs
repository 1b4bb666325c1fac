//! `sys/external-keys`: keys in HSMs, and which mounts may use them.
//!
//! Always: a PIN is never shown. The library of an HSM is named, and only the configuration of a node says where it is. A grant is for the mount itself, not for
//! its path: whoever mounts something else there later does not have it.

pub(crate) mod managed;

use backend::route::{Field, FieldKind};
use backend::{
    Answer, Error, ExternalKeys, HsmKey, HsmRevisions, KeyAnswer, KeyUse, Operation, Outbound, Outcome, PathParameter, parameter_group,
    request,
};
use barrier::{Name, Plan};
use crypto::{SecretBytes, Zeroizing};
use prost::Message;
use proto::stored::{ExternalKey, ExternalKeyConfig};
use serde_json::json;
use types::{Path, Revision};

use crate::managed::MountHost;
use crate::mount::Mount;
use crate::namespace::Namespace;
use crate::outcome::{Scope, ServiceContext, SystemRoute, delete, list, patch, read, write};
use crate::records::{Records, of_namespace};

const PLUGIN: &str = "pkcs11";
const REDACTED: &str = "(redacted)";
/// Stands for the revision of settings that are being written. It is newer than all, so their PIN is tried also if it was refused before.
const UNWRITTEN: Revision = Revision(u64::MAX);
const NAME_BYTES_MAX: usize = 64;
const OAEP_HASHES: [&str; 4] = ["sha1", "sha256", "sha384", "sha512"];

parameter_group! {
    /// How a token of an HSM is reached.
    struct ConfigSettings {
        /// What speaks to the HSM: pkcs11.
        body plugin: Option<String>,
        /// The name of a library that the configuration of every node has as a kms_library.
        body lib: Option<String>,
        /// The slot of the token, in decimal, or in hex after 0x. One of slot, token_label and serial is needed; the token must fit all that are given.
        body slot: Option<String>,
        /// The label of the token.
        body token_label: Option<String>,
        /// The serial number of the token.
        body serial: Option<String>,
        /// The user's PIN. Not needed where the token has a keypad of its own. It is never shown.
        body pin: Option<Zeroizing<String>>,
        /// Whether the token encrypts with an RSA key's public half, too. False by default: the node does.
        body disable_software_encryption: Option<bool>,
        /// Whether to log in to the token before anything is stored. True by default.
        body verify: Option<bool>,
    }
}

parameter_group! {
    /// Which key of a token it is.
    struct KeySettings {
        /// CKA_LABEL of the key. One of label and id is needed.
        body label: Option<String>,
        /// CKA_ID of the key: in hex after 0x, or as a text.
        body id: Option<String>,
        /// The hash function of RSA-OAEP: sha256 (the default), sha384, sha512 or sha1.
        body rsa_oaep_hash: Option<String>,
        /// Whether to look for the key before anything is stored. True by default.
        body verify: Option<bool>,
    }
}

request! {
    /// Lists the names of all configurations.
    struct ListConfigs {}

    /// Reads a configuration, without its PIN.
    struct ReadConfig {
        path config: ShortName,
    }

    /// Creates a configuration, or replaces one.
    struct WriteConfig {
        path config: ShortName,
        group settings: ConfigSettings,
    }

    /// Changes what is given of a configuration.
    struct PatchConfig {
        path config: ShortName,
        group settings: ConfigSettings,
    }

    /// Deletes a configuration that has no keys.
    struct DeleteConfig {
        path config: ShortName,
    }

    /// Lists the names of a configuration's keys.
    struct ListKeys {
        path config: ShortName,
    }

    /// Reads which key it is.
    struct ReadKey {
        path config: ShortName,
        path key: ShortName,
    }

    /// Gives a key of the HSM a name, or that name to another key. Grants stay.
    struct WriteKey {
        path config: ShortName,
        path key: ShortName,
        group settings: KeySettings,
    }

    /// Changes what is given.
    struct PatchKey {
        path config: ShortName,
        path key: ShortName,
        group settings: KeySettings,
    }

    /// Forgets a key. It stays in the HSM.
    struct DeleteKey {
        path config: ShortName,
        path key: ShortName,
    }

    /// Lists the paths of the mounts that may use a key.
    struct ListGrants {
        path config: ShortName,
        path key: ShortName,
    }

    /// Allows a mount of the same namespace to use a key.
    struct WriteGrant {
        path config: ShortName,
        path key: ShortName,
        path mount: Path,
    }

    /// Allows it no longer.
    struct DeleteGrant {
        path config: ShortName,
        path key: ShortName,
        path mount: Path,
    }
}

const CONFIG: Field = Field::required("config", FieldKind::Text, "The configuration's name.");
const KEY: Field = Field::required("key", FieldKind::Text, "The key's name.");
const MOUNT: Field = Field::required("mount", FieldKind::Path, "The path of the mount.");

pub(crate) const ROUTES: &[SystemRoute] = &[
    SystemRoute::new("external-keys/configs", "How tokens of HSMs are reached.", &[], &[list::<ListConfigs>()]).sudo(),
    SystemRoute::new(
        "external-keys/configs/{config}",
        "How a token of an HSM is reached.",
        &[CONFIG],
        &[read::<ReadConfig>(), write::<WriteConfig>(), patch::<PatchConfig>(), delete::<DeleteConfig>()],
    )
    .sudo()
    .strict(),
    SystemRoute::new("external-keys/configs/{config}/keys", "Keys in an HSM.", &[CONFIG], &[list::<ListKeys>()]).sudo(),
    SystemRoute::new(
        "external-keys/configs/{config}/keys/{key}",
        "A key in an HSM. Transit keys name it as <config>:<key>.",
        &[CONFIG, KEY],
        &[read::<ReadKey>(), write::<WriteKey>(), patch::<PatchKey>(), delete::<DeleteKey>()],
    )
    .sudo()
    .strict(),
    SystemRoute::new(
        "external-keys/configs/{config}/keys/{key}/grants",
        "The mounts that may use a key.",
        &[CONFIG, KEY],
        &[list::<ListGrants>()],
    )
    .sudo(),
    SystemRoute::new(
        "external-keys/configs/{config}/keys/{key}/grants/{mount...}",
        "Whether a mount may use a key.",
        &[CONFIG, KEY, MOUNT],
        &[write::<WriteGrant>(), delete::<DeleteGrant>()],
    )
    .sudo(),
];

/// The name of a configuration or a key. Without a colon, which stands between both in a reference.
struct ShortName(String);

impl PathParameter for ShortName {
    fn read(name: &'static str, text: &str) -> Result<ShortName, Error> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
        if text.len() <= NAME_BYTES_MAX && text.bytes().all(is_allowed) {
            return Ok(ShortName(text.to_owned()));
        }
        Err(Error::in_field(name, &format!("must have at most {NAME_BYTES_MAX} letters, digits, '_', '-' and '.'")))
    }
}

fn configs_folder(namespace: &Namespace) -> Name {
    of_namespace(&namespace.id).join("external-key-config")
}

fn keys_folder(namespace: &Namespace, config: &str) -> Name {
    of_namespace(&namespace.id).join("external-key").join(config)
}

/// A record that must be there; `what` names it in the error.
fn existing<M: Message + Default>(records: &Records, name: &Name, what: &str) -> Result<(M, Revision), Error> {
    match records.view.record(name)? {
        (_, Revision::ABSENT) => Err(Error::NotFound(format!("there is no {what}"))),
        found => Ok(found),
    }
}

fn find_config(scope: &Scope<'_>, config: &ShortName) -> Result<(ExternalKeyConfig, Revision), Error> {
    existing(&scope.records, &configs_folder(&scope.namespace).join(&config.0), &format!("configuration {}", config.0))
}

fn find_key(scope: &Scope<'_>, config: &ShortName, key: &ShortName) -> Result<(ExternalKey, Revision), Error> {
    existing(&scope.records, &keys_folder(&scope.namespace, &config.0).join(&key.0), &format!("key {}:{}", config.0, key.0))
}

fn some(text: &str) -> Option<String> {
    Some(text.to_owned()).filter(|text| !text.is_empty())
}

/// Which key of which token it is.
fn hsm_key(records: &Records, config: &ExternalKeyConfig, revision: Revision, key: &ExternalKey) -> Result<HsmKey, Error> {
    Ok(HsmKey {
        library: config.library.clone(),
        slot: config.slot.parse().ok(),
        token_label: some(&config.token_label),
        serial: some(&config.serial),
        pin: Some(Zeroizing::new(config.pin.clone())).filter(|pin| !pin.is_empty()),
        revisions: HsmRevisions { settings: revision.0, state: records.view.revision()?.0 },
        label: some(&key.label),
        id: Some(key.id.clone()).filter(|id| !id.is_empty()),
        oaep_hash: key.oaep_hash.clone(),
        disable_software_encryption: config.disable_software_encryption,
    })
}

/// Refuses settings that lead to another key than those before: what was encrypted and signed by its name would be lost.
async fn check_same_key(scope: &Scope<'_>, name: &str, before: &HsmKey, after: &HsmKey) -> Result<(), Error> {
    let token = |key: &HsmKey| (key.library.clone(), key.slot, key.token_label.clone(), key.serial.clone());
    if token(before) == token(after) {
        return Ok(());
    }
    let ask = async |key: &HsmKey, usage: KeyUse<'_>| scope.node.outbound().use_hsm_key(scope.namespace.path.as_str(), key, usage).await;
    let is_same = async {
        let (old, new) = (ask(before, KeyUse::Describe).await?, ask(after, KeyUse::Describe).await?);
        // EXPOSE: public keys, and a ciphertext of nothing secret.
        if !old.bytes.expose().is_empty() {
            return Ok(old.bytes.expose() == new.bytes.expose());
        }
        let probe = ask(before, KeyUse::Encrypt { associated_data: &[], plaintext: b"probe" }).await?;
        // EXPOSE: as above.
        ask(after, KeyUse::Decrypt { associated_data: &[], ciphertext: probe.bytes.expose() }).await.map(|_| true)
    };
    let reason = match is_same.await {
        Ok(true) => return Ok(()),
        Ok(false) => "its public key differs".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Error::Invalid(format!(
        "mounts use {name}, and the new token was not found to have the same key: {reason} (if the old token is gone and the new one is its copy, add \
         verify=false)"
    )))
}

impl ConfigSettings {
    /// The configuration as it is to be. `before`: what stays where nothing is given.
    fn apply(&self, before: ExternalKeyConfig) -> Result<ExternalKeyConfig, Error> {
        let chosen = |given: &Option<String>, before: &str| given.clone().unwrap_or_else(|| before.to_owned());
        if self.plugin.as_deref().is_some_and(|plugin| plugin != PLUGIN) {
            return Err(Error::in_field("plugin", "must be pkcs11: keys in other systems are not supported"));
        }
        let slot = match self.slot.as_deref().filter(|slot| !slot.is_empty()) {
            Some(text) => {
                let number = text.strip_prefix("0x").map_or_else(|| text.parse::<u64>(), |hex| u64::from_str_radix(hex, 16));
                number.map_err(|_| Error::in_field("slot", "must be a number, in decimal or after 0x in hex"))?.to_string()
            }
            None if self.slot.is_some() => String::new(),
            None => before.slot.clone(),
        };
        let config = ExternalKeyConfig {
            library: chosen(&self.lib, &before.library),
            slot,
            token_label: chosen(&self.token_label, &before.token_label),
            serial: chosen(&self.serial, &before.serial),
            // `bao` sends the end of the line that it has read.
            pin: self.pin.as_ref().map_or_else(|| before.pin.clone(), |pin| pin.trim_end_matches(['\r', '\n']).as_bytes().to_vec()),
            disable_software_encryption: self.disable_software_encryption.unwrap_or(before.disable_software_encryption),
            ..before
        };
        if config.library.is_empty() {
            return Err(Error::in_field("lib", "is missing: name a kms_library of the nodes' configuration"));
        }
        if [&config.slot, &config.token_label, &config.serial].into_iter().all(String::is_empty) {
            return Err(Error::Invalid("give one of token_label, serial and slot: which token is it?".into()));
        }
        Ok(config)
    }

    /// Stores the configuration, after the token has let this node in.
    async fn store(&self, scope: &Scope<'_>, name: &ShortName, before: ExternalKeyConfig, revision: Revision) -> Result<Outcome, Error> {
        let (record, config) = (configs_folder(&scope.namespace).join(&name.0), self.apply(before)?);
        if self.verify.unwrap_or(true) {
            // No revision: whoever corrects a PIN has it tried.
            let key = hsm_key(&scope.records, &config, UNWRITTEN, &ExternalKey::default())?;
            scope.node.outbound().use_hsm_key(scope.namespace.path.as_str(), &key, KeyUse::LogIn).await?;
            let (stored, _) = scope.records.view.record(&record)?;
            let keys = keys_folder(&scope.namespace, &name.0);
            for key_name in scope.records.view.children(&keys)? {
                let (key, _) = scope.records.view.record::<ExternalKey>(&keys.join(key_name.as_str()))?;
                if scope.records.mounts(&scope.namespace)?.iter().any(|mount| key.mounts.contains(&mount.uuid)) {
                    let (before, after) =
                        (hsm_key(&scope.records, &stored, revision, &key)?, hsm_key(&scope.records, &config, UNWRITTEN, &key)?);
                    check_same_key(scope, &format!("{}:{}", name.0, key_name.as_str()), &before, &after).await?;
                }
            }
        }
        let mut plan = Plan::new();
        plan.expect(record.clone(), revision);
        plan.put(record, SecretBytes::from(config.encode_to_vec()));
        Ok(Outcome::written(plan, Answer::Done))
    }
}

impl KeySettings {
    fn apply(&self, before: ExternalKey) -> Result<ExternalKey, Error> {
        let id = match self.id.as_deref() {
            None => before.id.clone(),
            Some(text) => match text.strip_prefix("0x") {
                Some(digits) => hex::decode(digits).map_err(|_| Error::in_field("id", "must be hex after 0x, such as 0x0a1b"))?,
                None => text.as_bytes().to_vec(),
            },
        };
        let oaep_hash = match self.rsa_oaep_hash.as_deref() {
            None if before.oaep_hash.is_empty() => "sha256".to_owned(),
            None => before.oaep_hash.clone(),
            Some(name) if OAEP_HASHES.contains(&name) => name.to_owned(),
            Some(_) => return Err(Error::in_field("rsa_oaep_hash", "must be sha256, sha384, sha512 or sha1")),
        };
        let key = ExternalKey { label: self.label.clone().unwrap_or_else(|| before.label.clone()), id, oaep_hash, ..before };
        if key.label.is_empty() && key.id.is_empty() {
            return Err(Error::Invalid("give one of label and id: which key of the token is it?".into()));
        }
        Ok(key)
    }

    /// Stores the key, after it was found in the HSM.
    async fn store(
        &self,
        scope: &Scope<'_>,
        (config_name, name): (&ShortName, &ShortName),
        (before, revision): (ExternalKey, Revision),
        is_patch: bool,
    ) -> Result<Outcome, Error> {
        let (config, config_revision) = find_config(scope, config_name)?;
        let which = |key: &ExternalKey| (key.label.clone(), key.id.clone(), key.oaep_hash.clone());
        let known = scope.records.mounts(&scope.namespace)?;
        let is_used = known.iter().any(|mount| before.mounts.contains(&mount.uuid));
        let old = which(&before);
        let key = self.apply(if is_patch { before } else { replaced(before) })?;
        // What was encrypted and signed by this name would belong to another key.
        if is_used && which(&key) != old {
            return Err(Error::Invalid(format!(
                "mounts use {}:{}: give the other key a name of its own, and rotate the transit keys to it",
                config_name.0, name.0
            )));
        }
        if self.verify.unwrap_or(true) {
            let key = hsm_key(&scope.records, &config, config_revision, &key)?;
            scope.node.outbound().use_hsm_key(scope.namespace.path.as_str(), &key, KeyUse::Describe).await?;
        }
        let record = keys_folder(&scope.namespace, &config_name.0).join(&name.0);
        let mut plan = Plan::new();
        // The configuration must not be deleted meanwhile.
        plan.expect(configs_folder(&scope.namespace).join(&config_name.0), config_revision);
        plan.expect(record.clone(), revision);
        plan.put(record, SecretBytes::from(key.encode_to_vec()));
        Ok(Outcome::written(plan, Answer::Done))
    }
}

fn shown_id(key: &ExternalKey) -> String {
    if key.id.is_empty() { String::new() } else { format!("0x{}", hex::encode(&key.id)) }
}

/// A key without its settings.
fn replaced(before: ExternalKey) -> ExternalKey {
    ExternalKey { unknown_fields: before.unknown_fields, mounts: before.mounts, ..ExternalKey::default() }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ListConfigs {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let names = scope.records.view.children(&configs_folder(&scope.namespace))?;
        Ok(Outcome::list(names.iter().map(|name| name.as_str().to_owned()).collect()))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadConfig {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (config, _) = find_config(scope, &self.config)?;
        let pin = if config.pin.is_empty() { "" } else { REDACTED };
        Ok(Outcome::data(&json!({
            "disable_software_encryption": config.disable_software_encryption,
            "lib": config.library,
            "pin": pin,
            "plugin": PLUGIN,
            "serial": config.serial,
            "slot": config.slot,
            "token_label": config.token_label,
        })))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteConfig {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let record = configs_folder(&scope.namespace).join(&self.config.0);
        let (before, revision) = scope.records.view.record::<ExternalKeyConfig>(&record)?;
        let empty = ExternalKeyConfig { unknown_fields: before.unknown_fields, ..ExternalKeyConfig::default() };
        self.settings.store(scope, &self.config, empty, revision).await
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for PatchConfig {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (before, revision) = find_config(scope, &self.config)?;
        self.settings.store(scope, &self.config, before, revision).await
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for DeleteConfig {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let record = configs_folder(&scope.namespace).join(&self.config.0);
        let (_, revision) = scope.records.view.record::<ExternalKeyConfig>(&record)?;
        if !scope.records.view.children(&keys_folder(&scope.namespace, &self.config.0))?.is_empty() {
            return Err(Error::Invalid(format!("the configuration {} has keys: delete them first", self.config.0)));
        }
        let mut plan = Plan::new();
        if revision != Revision::ABSENT {
            // A key that is added now changes nothing here, but expects this record.
            plan.expect(record.clone(), revision);
            plan.delete(record);
        }
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ListKeys {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let names = scope.records.view.children(&keys_folder(&scope.namespace, &self.config.0))?;
        Ok(Outcome::list(names.iter().map(|name| name.as_str().to_owned()).collect()))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (key, _) = find_key(scope, &self.config, &self.key)?;
        Ok(Outcome::data(&json!({ "id": shown_id(&key), "label": key.label, "rsa_oaep_hash": key.oaep_hash })))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let record = keys_folder(&scope.namespace, &self.config.0).join(&self.key.0);
        let (before, revision) = scope.records.view.record::<ExternalKey>(&record)?;
        self.settings.store(scope, (&self.config, &self.key), (before, revision), false).await
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for PatchKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (before, revision) = find_key(scope, &self.config, &self.key)?;
        self.settings.store(scope, (&self.config, &self.key), (before, revision), true).await
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for DeleteKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let record = keys_folder(&scope.namespace, &self.config.0).join(&self.key.0);
        let (key, revision) = scope.records.view.record::<ExternalKey>(&record)?;
        let known = scope.records.mounts(&scope.namespace)?;
        if known.iter().any(|mount| key.mounts.contains(&mount.uuid)) {
            return Err(Error::Invalid(format!(
                "mounts use {}:{}, perhaps for old versions of their keys: delete its grants first",
                self.config.0, self.key.0
            )));
        }
        let mut plan = Plan::new();
        if revision != Revision::ABSENT {
            plan.expect(record.clone(), revision);
            plan.delete(record);
        }
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ListGrants {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (key, _) = find_key(scope, &self.config, &self.key)?;
        let mounts = scope.records.mounts(&scope.namespace)?;
        Ok(Outcome::list(mounts.iter().filter(|mount| key.mounts.contains(&mount.uuid)).map(|mount| mount.path.clone()).collect()))
    }
}

/// The mount at this path, in the scope's namespace.
fn mount_at(scope: &Scope<'_>, path: &Path) -> Result<std::sync::Arc<Mount>, Error> {
    let route = scope.records.mounts(&scope.namespace)?.route(path).filter(|route| route.rest.is_root());
    Ok(route.ok_or_else(|| Error::Invalid(format!("nothing is mounted at {:?} in this namespace", path.as_str())))?.mount)
}

/// Writes a key whose grants were changed.
fn change_grants(
    scope: &Scope<'_>,
    (config, name): (&ShortName, &ShortName),
    change: impl FnOnce(&mut Vec<String>),
) -> Result<Outcome, Error> {
    let (mut key, revision) = find_key(scope, config, name)?;
    change(&mut key.mounts);
    let record = keys_folder(&scope.namespace, &config.0).join(&name.0);
    let mut plan = Plan::new();
    plan.expect(record.clone(), revision);
    plan.put(record, SecretBytes::from(key.encode_to_vec()));
    Ok(Outcome::written(plan, Answer::Done))
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteGrant {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let mount = mount_at(scope, &self.mount)?;
        let known = scope.records.mounts(&scope.namespace)?;
        change_grants(scope, (&self.config, &self.key), |mounts| {
            // Those of mounts that are gone go with the next change.
            mounts.retain(|uuid| *uuid != mount.uuid && known.iter().any(|mount| mount.uuid == *uuid));
            mounts.push(mount.uuid.clone());
        })
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for DeleteGrant {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let mount = mount_at(scope, &self.mount)?;
        change_grants(scope, (&self.config, &self.key), |mounts| mounts.retain(|uuid| *uuid != mount.uuid))
    }
}

/// Uses a key for the mount with this UUID, if that may. `reference` is `<config>:<key>`, or the name of a managed key.
async fn use_key(
    (records, namespace): (&Records, &Namespace),
    outbound: &dyn Outbound,
    mount_uuid: &str,
    reference: &str,
    usage: KeyUse<'_>,
) -> Result<KeyAnswer, Error> {
    // One answer for a key that is not there, and for one that is not for this mount.
    let unknown = || Error::Invalid(format!("unknown external key reference: {reference} (is the key granted to this mount?)"));
    let is_name = |name: &str| <ShortName as PathParameter>::read("name", name).is_ok() && !name.is_empty();
    let Some((config_name, name)) = reference.split_once(':') else {
        let key = if is_name(reference) { managed::find_allowed(records, namespace, mount_uuid, reference, usage)? } else { None };
        let unknown = || Error::Invalid(format!("unknown managed key: {reference} (is it in this mount's allowed_managed_keys?)"));
        return outbound.use_hsm_key(namespace.path.as_str(), &key.ok_or_else(unknown)?, usage).await;
    };
    if !is_name(config_name) || !is_name(name) {
        return Err(unknown());
    }
    let (key, _) = records.view.record::<ExternalKey>(&keys_folder(namespace, config_name).join(name))?;
    if !key.mounts.iter().any(|granted| granted == mount_uuid) {
        return Err(unknown());
    }
    let (config, revision) = records.view.record::<ExternalKeyConfig>(&configs_folder(namespace).join(config_name))?;
    outbound.use_hsm_key(namespace.path.as_str(), &hsm_key(records, &config, revision, &key)?, usage).await
}

#[async_trait::async_trait]
impl ExternalKeys for Scope<'_> {
    async fn use_key(&self, mount_uuid: &str, reference: &str, usage: KeyUse<'_>) -> Result<KeyAnswer, Error> {
        use_key((&self.records, &self.namespace), self.node.outbound(), mount_uuid, reference, usage).await
    }
}

#[async_trait::async_trait]
impl ExternalKeys for MountHost<'_> {
    async fn use_key(&self, mount_uuid: &str, reference: &str, usage: KeyUse<'_>) -> Result<KeyAnswer, Error> {
        use_key((&self.records, &self.namespace), self.outbound, mount_uuid, reference, usage).await
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use std::sync::{Arc, Mutex};

    use backend::{Call, CallAnswer, CallError};
    use serde_json::Value;
    use types::capability::Verb;

    use super::*;
    use crate::testing::World;

    /// An HSM that has each key it is asked for, and remembers who has asked with which PIN.
    #[derive(Default)]
    pub(crate) struct Hsm(Mutex<Vec<String>>);

    #[async_trait::async_trait]
    impl Outbound for Hsm {
        async fn call(&self, _: Call) -> Result<CallAnswer, CallError> {
            Err(CallError::NotSent(String::new()))
        }

        async fn use_hsm_key(&self, namespace: &str, key: &HsmKey, usage: KeyUse<'_>) -> Result<KeyAnswer, Error> {
            let pin = key.pin.as_ref().map(|pin| String::from_utf8_lossy(pin).into_owned()).unwrap_or_default();
            let label = key.label.clone().unwrap_or_default();
            self.0.lock().unwrap().push(format!("{namespace}:{}:{pin}:{label}", key.library));
            let bytes = match usage {
                KeyUse::Decrypt { .. } if key.token_label.as_deref() == Some("other") => return Err(Error::Invalid("another key".into())),
                KeyUse::Encrypt { plaintext, .. } => plaintext.iter().rev().copied().collect(),
                KeyUse::Decrypt { ciphertext, .. } => ciphertext.iter().rev().copied().collect(),
                _ => Vec::new(),
            };
            Ok(KeyAnswer { bytes: SecretBytes::from(bytes), kind: "aes256-gcm96".into(), signs_only: false })
        }
    }

    pub(super) async fn granted() -> (World, Arc<Hsm>) {
        let hsm = Arc::new(Hsm::default());
        let world = World::connected(7, Arc::<Hsm>::clone(&hsm));
        let write =
            async |path: &str, body: Value| world.ask(Verb::Write, path, body).await.unwrap_or_else(|error| panic!("{path}: {error}"));
        write("sys/mounts/transit", json!({ "type": "transit" })).await;
        write("sys/external-keys/configs/hsm", json!({ "lib": "l", "token_label": "t", "pin": "1234" })).await;
        write("sys/external-keys/configs/hsm/keys/k", json!({ "label": "k-1" })).await;
        write("sys/external-keys/configs/hsm/keys/k/grants/transit", Value::Null).await;
        write("transit/keys/k", json!({ "type": "external-key", "external_key_ref": "hsm:k" })).await;
        (world, hsm)
    }

    #[tokio::test]
    async fn a_key_in_an_hsm_belongs_to_one_transit_key_even_after_that_is_deleted() {
        let (world, _) = granted().await;
        let write = async |path: &str, body: Value| world.ask(Verb::Write, path, body).await.map_err(|error| error.to_string());
        let new = json!({ "type": "external-key", "external_key_ref": "hsm:k" });
        write("sys/external-keys/configs/hsm/keys/own", json!({ "label": "own" })).await.unwrap();
        write("sys/external-keys/configs/hsm/keys/own/grants/transit", Value::Null).await.unwrap();
        write("transit/keys/own", json!({ "type": "external-key", "external_key_ref": "hsm:own" })).await.unwrap();
        assert!(
            write("transit/keys/own/rotate", json!({ "external_key_ref": "hsm:k" })).await.unwrap_err().contains("was used for a version")
        );

        write("transit/keys/k/config", json!({ "deletion_allowed": true })).await.unwrap();
        world.ask(Verb::Delete, "transit/keys/k", Value::Null).await.unwrap();
        assert!(write("transit/keys/thief", new.clone()).await.unwrap_err().contains("was used for a version"));
        assert!(write("transit/keys/k", new).await.unwrap_err().contains("was used for a version"));
    }

    #[tokio::test]
    async fn keys_that_are_used_move_only_to_a_token_that_has_the_same() {
        let (world, _) = granted().await;
        let write = async |path: &str, body: Value| world.ask(Verb::Write, path, body).await.map_err(|error| error.to_string());
        let managed = json!({ "library": "l", "token_label": "t", "key_label": "k", "any_mount": true });
        write("sys/managed-keys/pkcs11/m", managed.clone()).await.unwrap();
        for (path, mut body) in [("sys/external-keys/configs/hsm", json!({ "lib": "l" })), ("sys/managed-keys/pkcs11/m", managed)] {
            body["token_label"] = json!("copy");
            write(path, body.clone()).await.unwrap();
            body["token_label"] = json!("other");
            assert!(write(path, body.clone()).await.unwrap_err().contains("the same key: another key"), "{path}");
            body["verify"] = json!(false);
            write(path, body).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_key_is_used_by_the_mounts_that_were_granted_it_and_its_pin_is_never_shown() {
        let (world, hsm) = granted().await;
        let config = world.ask(Verb::Read, "sys/external-keys/configs/hsm", Value::Null).await.unwrap();
        assert_eq!((&config["pin"], &config["lib"]), (&json!("(redacted)"), &json!("l")));
        let encrypted = world.ask(Verb::Write, "transit/encrypt/k", json!({ "plaintext": "YWJj" })).await.unwrap();
        assert_eq!(encrypted["ciphertext"], "vault:v1:Y2Jh");
        let decrypted = world.ask(Verb::Write, "transit/decrypt/k", json!({ "ciphertext": "vault:v1:Y2Jh" })).await.unwrap();
        assert_eq!(decrypted["plaintext"], "YWJj");
        assert_eq!(hsm.0.lock().unwrap().last().unwrap(), ":l:1234:k-1");

        // While it is used, the name stays that of the same key.
        for verb in [Verb::Write, Verb::Patch] {
            let refused = world.ask(verb, "sys/external-keys/configs/hsm/keys/k", json!({ "label": "other" })).await.unwrap_err();
            assert!(refused.to_string().contains("mounts use hsm:k"), "{refused}");
        }
        world.ask(Verb::Write, "sys/external-keys/configs/hsm/keys/k", json!({ "label": "k-1" })).await.unwrap();

        // A grant goes with the mount, not with its path.
        world.ask(Verb::Write, "sys/remount", json!({ "from": "transit", "to": "moved" })).await.unwrap();
        world.ask(Verb::Write, "sys/mounts/transit", json!({ "type": "transit" })).await.unwrap();
        world.ask(Verb::Write, "moved/encrypt/k", json!({ "plaintext": "YWJj" })).await.unwrap();
        let new = json!({ "type": "external-key", "external_key_ref": "hsm:k" });
        let refused = world.ask(Verb::Write, "transit/keys/k", new.clone()).await.unwrap_err().to_string();
        assert!(refused.contains("unknown external key reference"), "{refused}");
        let grants = world.ask(Verb::List, "sys/external-keys/configs/hsm/keys/k/grants", Value::Null).await.unwrap();
        assert_eq!(grants["keys"], json!(["moved/"]));
        world.ask(Verb::Delete, "sys/external-keys/configs/hsm/keys/k/grants/moved", Value::Null).await.unwrap();
        assert!(world.ask(Verb::Write, "moved/encrypt/k", json!({ "plaintext": "YWJj" })).await.is_err());

        // Nor does another namespace reach it.
        world.ask(Verb::Write, "sys/namespaces/team", Value::Null).await.unwrap();
        world.ask_in("team", &world.root_token, Verb::Write, "sys/mounts/moved", json!({ "type": "transit" })).await.unwrap();
        assert!(world.ask_in("team", &world.root_token, Verb::Write, "moved/keys/k", new).await.is_err());
        let refused = world.ask(Verb::Delete, "sys/external-keys/configs/hsm", Value::Null).await.unwrap_err().to_string();
        assert!(refused.contains("delete them first"), "{refused}");
    }

    #[tokio::test]
    async fn what_a_configuration_cannot_mean_is_refused() {
        let (world, _) = granted().await;
        for (path, body, words) in [
            ("hsm", json!({ "lib": "l", "token_label": "t", "plugin": "awskms" }), "plugin must be pkcs11"),
            ("hsm", json!({ "token_label": "t" }), "lib is missing"),
            ("hsm", json!({ "lib": "l" }), "which token is it"),
            ("hsm", json!({ "lib": "l", "slot": "first" }), "slot must be a number"),
            ("hsm", json!({ "lib": "l", "token_label": "t", "pim": "1" }), "unknown parameter"),
            ("a:b", json!({ "lib": "l", "token_label": "t" }), "config must have"),
            ("hsm/keys/x", json!({}), "which key of the token"),
            ("hsm/keys/x", json!({ "id": "0xzz" }), "id must be hex"),
            ("hsm/keys/x", json!({ "label": "x", "rsa_oaep_hash": "md5" }), "rsa_oaep_hash must be"),
            ("none/keys/x", json!({ "label": "x" }), "there is no configuration none"),
            ("hsm/keys/k/grants/nowhere", json!({}), "nothing is mounted"),
        ] {
            let refused = world.ask(Verb::Write, &format!("sys/external-keys/configs/{path}"), body).await.unwrap_err().to_string();
            assert!(refused.contains(words), "{path}: {refused}");
        }
    }
}
