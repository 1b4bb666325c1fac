//! `sys/managed-keys`: Vault Enterprise's API for keys in HSMs. One record says which token and which key it is.
//!
//! Always: a mount may use a key only if its `allowed_managed_keys` names it, or if the key has `any_mount`. While any mount may, the name stays that
//! of the same key. These keys and those of `sys/external-keys` are separate, so a right to one API gives none to the keys of the other.

use backend::route::{Field, FieldKind};
use backend::{Answer, Error, HsmKey, KeyUse, Operation, Outcome, request};
use barrier::{Name, Plan};
use crypto::{SecretBytes, Zeroizing};
use prost::Message;
use proto::stored::ManagedKey;
use serde_json::json;
use types::Revision;

use super::{ConfigSettings, KeySettings, PLUGIN, ShortName, UNWRITTEN, check_same_key, hsm_key};
use crate::mount::Mount;
use crate::namespace::Namespace;
use crate::outcome::{Scope, ServiceContext, SystemRoute, delete, list, read, write};
use crate::records::{Records, of_namespace};

/// Vault's mechanisms (PKCS #11, version 2.40, section 2), and how the names of the key types for each begin.
const MECHANISMS: [(&str, u64, &str); 5] = [
    ("CKM_RSA_PKCS", 0x0001, "rsa"),
    ("CKM_RSA_PKCS_OAEP", 0x0009, "rsa"),
    ("CKM_RSA_PKCS_PSS", 0x000d, "rsa"),
    ("CKM_ECDSA", 0x1041, "ecdsa"),
    ("CKM_AES_GCM", 0x1087, "aes"),
];

/// What Vault can allow a key. Only `encrypt`, `decrypt` and `sign` reach an HSM here.
const USAGES: [&str; 8] = ["encrypt", "decrypt", "sign", "verify", "wrap", "unwrap", "mac", "generate_random"];
/// What is shown in place of a PIN, as in Vault.
const REDACTED: &str = "redacted";

request! {
    /// Lists the names of all managed keys.
    struct ListKeys {}

    /// Reads which key it is, without the PIN.
    struct ReadKey {
        path name: ShortName,
    }

    /// Gives a name to a key that is in an HSM, or changes what is given.
    struct WriteKey {
        path name: ShortName,
        /// The name of a library that the configuration of every node has as a kms_library.
        body library: Option<String>,
        /// The slot of the token, in decimal, or in hex after 0x. One of slot and token_label is needed.
        body slot: Option<String>,
        /// The label of the token.
        body token_label: Option<String>,
        /// The user's PIN. It is never shown.
        body pin: Option<Zeroizing<String>>,
        /// CKA_LABEL of the key. One of key_label and key_id is needed.
        body key_label: Option<String>,
        /// CKA_ID of the key: in hex after 0x, or as a text.
        body key_id: Option<String>,
        /// A mechanism that the key must be able to use, by name or in hex: CKM_RSA_PKCS, CKM_RSA_PKCS_OAEP, CKM_RSA_PKCS_PSS, CKM_ECDSA or CKM_AES_GCM. The padding of a signature is chosen by each request.
        body mechanism: Option<String>,
        /// The hash function of RSA-OAEP: sha256 (the default), sha384, sha512 or sha1.
        body rsa_oaep_hash: Option<String>,
        /// Whether every mount of this namespace may use the key. False by default: only those whose allowed_managed_keys names it.
        body any_mount: Option<bool>,
        /// Only false: create the key with the vendor's tool.
        body allow_generate_key: Option<bool>,
        /// Only false: keys are never written to the HSM.
        body allow_store_key: Option<bool>,
        /// Only false.
        body allow_replace_key: Option<bool>,
        /// What the HSM may be asked to do with the key: encrypt, decrypt and sign. By default all of it. Vault's other usages are accepted, and allow nothing.
        body usages: Option<Vec<String>>,
        /// The bits that the key must have, if it is one of AES or RSA.
        body key_bits: Option<u64>,
        /// The curve that the key must have: P256, P384 or P521.
        body curve: Option<String>,
        /// Whether the key is looked for in the HSM first. True by default.
        body verify: Option<bool>,
    }

    /// Forgets a key that no mount may use. It stays in the HSM.
    struct DeleteKey {
        path name: ShortName,
    }
}

const NAME: Field = Field::required("name", FieldKind::Text, "The key's name.");

pub(crate) const ROUTES: &[SystemRoute] = &[
    SystemRoute::new("managed-keys/pkcs11", "Keys in HSMs, by Vault's API.", &[], &[list::<ListKeys>()]).sudo(),
    SystemRoute::new(
        "managed-keys/pkcs11/{name}",
        "A key in an HSM. Transit keys name it as managed_key_name.",
        &[NAME],
        &[read::<ReadKey>(), write::<WriteKey>(), delete::<DeleteKey>()],
    )
    .sudo(),
];

fn folder(namespace: &Namespace) -> Name {
    of_namespace(&namespace.id).join("managed-key")
}

fn is_allowed(key: &ManagedKey, name: &str, mount: &Mount) -> bool {
    key.any_mount || mount.allowed_managed_keys.iter().any(|allowed| allowed == name)
}

/// The key of this name, if the mount with this UUID may use it.
pub(super) fn find_allowed(
    records: &Records,
    namespace: &Namespace,
    mount_uuid: &str,
    name: &str,
    usage: KeyUse<'_>,
) -> Result<Option<HsmKey>, Error> {
    let (managed, revision) = records.view.record::<ManagedKey>(&folder(namespace).join(name))?;
    let may_use = records.mounts(namespace)?.iter().any(|mount| mount.uuid == mount_uuid && is_allowed(&managed, name, mount));
    let Some((config, key)) = managed.config.zip(managed.key).filter(|_| may_use) else { return Ok(None) };
    let needed = match usage {
        KeyUse::LogIn | KeyUse::Describe => None,
        KeyUse::Encrypt { .. } => Some("encrypt"),
        KeyUse::Decrypt { .. } => Some("decrypt"),
        KeyUse::Sign { .. } => Some("sign"),
    };
    if let Some(needed) = needed.filter(|needed| !managed.usages.is_empty() && !managed.usages.iter().any(|allowed| allowed == needed)) {
        return Err(Error::Invalid(format!("the managed key {name} may not {needed} (add that to its usages)")));
    }
    hsm_key(records, &config, revision, &key).map(Some)
}

/// Refuses a key of the type `kind` if the settings describe another one.
fn check_fits(managed: &ManagedKey, kind: &str) -> Result<(), Error> {
    let bits = managed.key_bits;
    let fits = [
        ("mechanism", kind.starts_with(key_types_of(&managed.mechanism)?)),
        ("key_bits", bits == 0 || kind == format!("rsa-{bits}") || kind.starts_with(&format!("aes{bits}-"))),
        ("curve", managed.curve.is_empty() || kind == format!("ecdsa-{}", managed.curve.to_ascii_lowercase())),
    ];
    match fits.into_iter().find(|(_, fits)| !fits) {
        Some((name, _)) => Err(Error::in_field(name, &format!("does not fit the key, which is of the type {kind}"))),
        None => Ok(()),
    }
}

fn is_used(scope: &Scope<'_>, name: &str, key: &ManagedKey) -> Result<bool, Error> {
    Ok(key.key.is_some() && scope.records.mounts(&scope.namespace)?.iter().any(|mount| is_allowed(key, name, mount)))
}

/// Refuses to let go of a stored key while a mount may use it: what was encrypted and signed by its name would be lost.
fn check_unused(scope: &Scope<'_>, name: &str, key: &ManagedKey) -> Result<(), Error> {
    if is_used(scope, name, key)? {
        return Err(Error::Invalid(format!(
            "mounts may use the managed key {name}, perhaps for old versions of their keys: first set any_mount to false, and remove it from their \
             allowed_managed_keys (give another key a name of its own, and rotate to it)"
        )));
    }
    Ok(())
}

/// How the names of the key types begin that can use a mechanism; the empty text fits all.
fn key_types_of(mechanism: &str) -> Result<&'static str, Error> {
    let number = mechanism.strip_prefix("0x").map_or_else(|| mechanism.parse(), |hex| u64::from_str_radix(hex, 16)).ok();
    match MECHANISMS.iter().find(|(name, known, _)| *name == mechanism || Some(*known) == number) {
        Some((.., types)) => Ok(types),
        None if mechanism.is_empty() => Ok(""),
        None => Err(Error::in_field("mechanism", &format!("must be one of {}", MECHANISMS.map(|(name, ..)| name).join(", ")))),
    }
}

impl WriteKey {
    /// The record as it is to be. What is not given stays.
    fn apply(&self, before: ManagedKey) -> Result<ManagedKey, Error> {
        let writes = [
            ("allow_generate_key", self.allow_generate_key),
            ("allow_store_key", self.allow_store_key),
            ("allow_replace_key", self.allow_replace_key),
        ];
        if let Some((name, _)) = writes.into_iter().find(|(_, allowed)| *allowed == Some(true)) {
            return Err(Error::in_field(name, "is not supported: create the key with the vendor's tool, and leave this out"));
        }
        let usages: Vec<String> = self.usages.as_ref().unwrap_or(&before.usages).iter().map(|usage| usage.to_ascii_lowercase()).collect();
        if !usages.iter().all(|usage| USAGES.contains(&usage.as_str())) {
            return Err(Error::in_field("usages", &format!("must be among {}", USAGES.join(", "))));
        }
        let (config, key) = (before.config.unwrap_or_default(), before.key.unwrap_or_default());
        if self.library.as_ref().unwrap_or(&config.library).is_empty() {
            return Err(Error::in_field("library", "is missing: name a kms_library of the nodes' configuration"));
        }
        let token = ConfigSettings {
            plugin: None,
            lib: self.library.clone(),
            slot: self.slot.clone(),
            token_label: self.token_label.clone(),
            serial: None,
            pin: self.pin.clone(),
            disable_software_encryption: None,
            verify: None,
        };
        let which =
            KeySettings { label: self.key_label.clone(), id: self.key_id.clone(), rsa_oaep_hash: self.rsa_oaep_hash.clone(), verify: None };
        Ok(ManagedKey {
            config: Some(token.apply(config)?),
            key: Some(which.apply(key)?),
            mechanism: self.mechanism.clone().unwrap_or(before.mechanism),
            any_mount: self.any_mount.unwrap_or(before.any_mount),
            usages,
            key_bits: self.key_bits.unwrap_or(before.key_bits),
            curve: self.curve.clone().unwrap_or(before.curve),
            unknown_fields: before.unknown_fields,
        })
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ListKeys {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        Ok(Outcome::list(scope.records.view.children(&folder(&scope.namespace))?.into_iter().map(|name| name.into_string()).collect()))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let (managed, _) = scope.records.view.record::<ManagedKey>(&folder(&scope.namespace).join(&self.name.0))?;
        let Some((config, key)) = managed.config.zip(managed.key) else { return Ok(Outcome::answer(Answer::NotFound)) };
        Ok(Outcome::data(&json!({
            "allow_generate_key": false,
            "allow_replace_key": false,
            "allow_store_key": false,
            "any_mount": managed.any_mount,
            "curve": managed.curve,
            "key_bits": managed.key_bits,
            "key_id": super::shown_id(&key),
            "key_label": key.label,
            "library": config.library,
            "mechanism": managed.mechanism,
            "name": self.name.0,
            "pin": if config.pin.is_empty() { "" } else { REDACTED },
            "rsa_oaep_hash": key.oaep_hash,
            "slot": config.slot,
            "token_label": config.token_label,
            "type": PLUGIN,
            "usages": managed.usages,
        })))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for WriteKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let record = folder(&scope.namespace).join(&self.name.0);
        let (before, revision) = scope.records.view.record::<ManagedKey>(&record)?;
        let managed = self.apply(before.clone())?;
        if managed.key != before.key {
            check_unused(scope, &self.name.0, &before)?;
        }
        key_types_of(&managed.mechanism)?;
        let in_hsm = |managed: &ManagedKey, revision| {
            let both = managed.config.as_ref().zip(managed.key.as_ref());
            both.map(|(config, key)| hsm_key(&scope.records, config, revision, key)).transpose()
        };
        if let Some(key) = in_hsm(&managed, UNWRITTEN)?.filter(|_| self.verify.unwrap_or(true)) {
            let found = scope.node.outbound().use_hsm_key(scope.namespace.path.as_str(), &key, KeyUse::Describe).await?;
            check_fits(&managed, &found.kind)?;
            if let Some(old) = in_hsm(&before, revision)?
                && is_used(scope, &self.name.0, &before)?
            {
                check_same_key(scope, &self.name.0, &old, &key).await?;
            }
        }
        let mut plan = Plan::new();
        plan.expect(record.clone(), revision);
        plan.put(record, SecretBytes::from(managed.encode_to_vec()));
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for DeleteKey {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let record = folder(&scope.namespace).join(&self.name.0);
        let (managed, revision) = scope.records.view.record::<ManagedKey>(&record)?;
        check_unused(scope, &self.name.0, &managed)?;
        let mut plan = Plan::new();
        if revision != Revision::ABSENT {
            plan.expect(record.clone(), revision);
            plan.delete(record);
        }
        Ok(Outcome::written(plan, Answer::Done))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;
    use types::capability::Verb;

    use super::super::tests::granted;
    use super::*;

    const KEY: &str = "sys/managed-keys/pkcs11/m";

    #[tokio::test]
    async fn a_managed_key_is_used_by_the_mounts_that_may_and_stays_the_same_meanwhile() {
        let (world, _) = granted().await;
        let write = async |path: &str, body: Value| world.ask(Verb::Write, path, body).await.map_err(|error| error.to_string());
        let new = json!({ "type": "managed_key", "managed_key_name": "m" });
        let text = json!({ "plaintext": "YWJj" });
        write(KEY, json!({ "library": "l", "slot": "0x10", "pin": "1234", "key_label": "m-1", "mechanism": "0x1087" })).await.unwrap();
        let shown = world.ask(Verb::Read, KEY, Value::Null).await.unwrap();
        assert_eq!((&shown["pin"], &shown["slot"], &shown["key_label"]), (&json!(REDACTED), &json!("16"), &json!("m-1")));
        assert_eq!(world.ask(Verb::List, "sys/managed-keys/pkcs11", Value::Null).await.unwrap()["keys"], json!(["m"]));

        assert!(write("transit/keys/m", new.clone()).await.unwrap_err().contains("allowed_managed_keys"));
        write("sys/mounts/transit/tune", json!({ "allowed_managed_keys": "m" })).await.unwrap();
        assert_eq!(write("transit/keys/m", new.clone()).await.unwrap()["type"], "managed_key");
        assert_eq!(write("transit/encrypt/m", text.clone()).await.unwrap()["ciphertext"], "vault:v1:Y2Jh");
        write(KEY, json!({ "usages": "encrypt" })).await.unwrap();
        write("transit/encrypt/m", text.clone()).await.unwrap();
        assert!(write("transit/decrypt/m", json!({ "ciphertext": "vault:v1:Y2Jh" })).await.unwrap_err().contains("may not decrypt"));
        assert!(write(KEY, json!({ "key_label": "other" })).await.unwrap_err().contains("mounts may use"));
        assert!(world.ask(Verb::Delete, KEY, Value::Null).await.is_err());
        write(KEY, json!({ "pin": "5678" })).await.unwrap();

        // The list of a mount opens no key of the other API, and no key of another namespace.
        write("sys/mounts/other", json!({ "type": "transit", "config": { "allowed_managed_keys": ["hsm:k", "k"] } })).await.unwrap();
        for name in ["hsm:k", "k", "m"] {
            assert!(write("other/keys/x", json!({ "type": "managed_key", "managed_key_name": name })).await.is_err(), "{name}");
        }
        write(KEY, json!({ "any_mount": true })).await.unwrap();
        write("other/keys/x", new.clone()).await.unwrap();
        write("sys/namespaces/team", Value::Null).await.unwrap();
        let mount = json!({ "type": "transit", "config": { "allowed_managed_keys": "m" } });
        world.ask_in("team", &world.root_token, Verb::Write, "sys/mounts/transit", mount).await.unwrap();
        assert!(world.ask_in("team", &world.root_token, Verb::Write, "transit/keys/m", new).await.is_err());

        write(KEY, json!({ "any_mount": false })).await.unwrap();
        write("sys/mounts/transit/tune", json!({ "allowed_managed_keys": [] })).await.unwrap();
        assert!(write("transit/encrypt/m", text).await.is_err());
        world.ask(Verb::Delete, KEY, Value::Null).await.unwrap();
    }

    #[tokio::test]
    async fn a_key_in_an_hsm_does_not_come_back_after_it_was_retired_trimmed_or_deleted() {
        let (world, _) = granted().await;
        let write = async |path: &str, body: Value| world.ask(Verb::Write, path, body).await.map_err(|error| error.to_string());
        let named = |name: &str| json!({ "type": "managed_key", "managed_key_name": name });
        let is_refused = async |path: &str, name: &str| write(path, named(name)).await.unwrap_err().contains("was used for a version");
        for name in ["old", "new"] {
            let key = json!({ "library": "l", "token_label": "t", "key_label": name, "any_mount": true });
            write(&format!("sys/managed-keys/pkcs11/{name}"), key).await.unwrap();
        }
        write("transit/keys/pay", named("old")).await.unwrap();
        assert!(is_refused("transit/keys/pay/rotate", "old").await);
        assert_eq!(write("transit/keys/pay/rotate", named("new")).await.unwrap()["latest_version"], 2);
        let settings = json!({ "min_decryption_version": 2, "min_encryption_version": 2, "deletion_allowed": true });
        write("transit/keys/pay/config", settings).await.unwrap();
        write("transit/keys/pay/trim", json!({ "min_available_version": 2 })).await.unwrap();
        assert!(is_refused("transit/keys/pay/rotate", "old").await);
        world.ask(Verb::Delete, "transit/keys/pay", Value::Null).await.unwrap();
        assert!(is_refused("transit/keys/pay", "old").await && is_refused("transit/keys/pay", "new").await);
    }

    #[tokio::test]
    async fn what_a_managed_key_cannot_mean_is_refused() {
        let (world, _) = granted().await;
        for (name, value, words) in [
            ("library", "", "library is missing"),
            ("mechanism", "CKM_ECDSA", "does not fit the key"),
            ("mechanism", "0x9999", "must be one of"),
            ("allow_generate_key", "true", "vendor's tool"),
            ("allow_store_key", "true", "vendor's tool"),
            ("usages", "encrypt,fly", "must be among"),
            ("key_bits", "128", "key_bits does not fit"),
            ("curve", "P256", "curve does not fit"),
        ] {
            let mut body = json!({ "library": "l", "token_label": "t", "key_label": "k" });
            body[name] = json!(value);
            let refused = world.ask(Verb::Write, KEY, body).await.unwrap_err().to_string();
            assert!(refused.contains(words), "{name}: {refused}");
        }
    }
}
