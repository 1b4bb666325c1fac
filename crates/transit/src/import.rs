//! Keys that were made elsewhere, and keys for another service: each wrapped by RSA-OAEP and AES-KWP (RFC 5649), as PKCS #11 calls `CKM_RSA_AES_KEY_WRAP`.

use std::time::Duration;

use aws_lc_rs::encoding::AsBigEndian;
use aws_lc_rs::encoding::Curve25519SeedBin;
use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded};
use aws_lc_rs::rsa::OaepAlgorithm;
use aws_lc_rs::signature::Ed25519KeyPair;
use backend::{Answer, Context, Error, Operation, Outcome, put, request};
use barrier::{Name, Plan};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::Zeroizing;
use proto::stored::TransitKeyVersion;
use serde_json::{Map, json};
use types::Revision;

use crate::encoding::{decode, pem_text};
use crate::export::{ED25519_PREFIX, pkcs8_of};
use crate::key::{Key, version_record};
use crate::key_type::KeyType;
use crate::keys::NewKey;
use crate::rsa_key::{RsaKey, oaep};
use crate::version::{self, KeyVersion};
use crate::{invalid, post_quantum, slh_dsa};

const WRAPPING_KEY: KeyType = KeyType::Rsa(4096);
/// Bytes of what RSA-4096 has encrypted: the key that wraps the imported one.
const WRAPPED_KEY_BYTES: usize = 512;

request! {
    /// Reads the public key for which keys are wrapped before they are imported. It is created by the first call.
    pub(super) struct ReadWrappingKey {}

    /// Imports a key that was made elsewhere.
    pub(super) struct Import {
        path name: String,
        /// The key: base64 of an AES-256 key that is encrypted for the wrapping key by RSA-OAEP, followed by the key that this one wraps by AES-KWP. Keys with a public half are in PKCS #8, others as they are.
        body ciphertext: Option<String>,
        /// A public key in PEM, instead of ciphertext: the key can then only encrypt, or verify.
        body public_key: Option<String>,
        /// The hash function of RSA-OAEP: SHA256 (the default), SHA1, SHA384 or SHA512.
        body hash_function: Option<String>,
        /// The key's type. aes256-gcm96 by default.
        body r#type: Option<String>,
        /// Of ml-dsa 44, 65 or 87; of slh-dsa such as slh-dsa-sha2-128s; of ml-kem 512, 768 or 1024.
        body parameter_set: Option<String>,
        /// Whether the key can be rotated here, which makes a new version that the other side does not have. False by default.
        body allow_rotation: Option<bool>,
        /// Whether each request must give a context, from which its own key is derived. False by default.
        body derived: Option<bool>,
        /// Whether the key can be exported. False by default.
        body exportable: Option<bool>,
        /// Whether the key can be saved in plain text. False by default.
        body allow_plaintext_backup: Option<bool>,
        /// How long after its latest version the key is rotated by itself. Needs allow_rotation.
        body auto_rotate_period: Option<Duration>,
        /// Not possible for imported keys.
        body convergent_encryption: Option<bool>,
    }

    /// Imports a further version of an imported key.
    pub(super) struct ImportVersion {
        path name: String,
        /// The key, wrapped as for import.
        body ciphertext: Option<String>,
        /// A public key in PEM, instead of ciphertext.
        body public_key: Option<String>,
        /// The hash function of RSA-OAEP: SHA256 (the default), SHA1, SHA384 or SHA512.
        body hash_function: Option<String>,
        /// A version that has only its public half, for which this is the private one. By default a new version is made.
        body version: Option<u64>,
    }

    /// Exports a key, wrapped for the public key of another one, so that it can be imported where that one is from.
    pub(super) struct ByokExport {
        path destination: String,
        path source: String,
        path version: Option<String>,
        /// The hash function of RSA-OAEP: SHA256 (the default), SHA1, SHA384 or SHA512.
        query hash: Option<String>,
    }
}

/// The mount's own RSA key; made if there is none.
fn wrapping_key(context: &Context<'_>, plan: &mut Plan) -> Result<TransitKeyVersion, Error> {
    let record = Name::new("wrapping-key");
    let (_, found) = context.read::<TransitKeyVersion>(&record)?;
    if let Some(found) = found {
        return Ok(found);
    }
    let made = version::generate(context, WRAPPING_KEY, 0)?;
    plan.expect(record.clone(), Revision::ABSENT);
    put(plan, record, &made);
    Ok(made)
}

#[boxed::boxed]
impl Operation for ReadWrappingKey {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let mut plan = Plan::new();
        let key = wrapping_key(context, &mut plan)?;
        Ok(Outcome::written(plan, Answer::data(&json!({ "public_key": pem_text("PUBLIC KEY", &key.public_key) }))))
    }
}

/// What is imported, in one of its two forms.
struct Imported<'a> {
    ciphertext: Option<&'a String>,
    public_key: Option<&'a String>,
    hash_function: Option<&'a String>,
}

impl Imported<'_> {
    /// The version that it is.
    fn version(&self, context: &Context<'_>, kind: KeyType, derived: bool) -> Result<TransitKeyVersion, Error> {
        match (self.ciphertext, self.public_key) {
            (Some(_), Some(_)) => invalid("only one of the following fields, ciphertext and public_key, can be set"),
            (None, None) => invalid("a key is needed: ciphertext, or public_key"),
            (None, Some(_)) if !kind.is_asymmetric() || (kind == KeyType::Ed25519 && derived) => {
                invalid("provided type does not support public_key import")
            }
            (None, Some(text)) => version::from_public(context, kind, parse_public(kind, text)?),
            (Some(text), None) => {
                let hash = oaep(self.hash_function.map_or("", String::as_str))?;
                from_target(context, kind, &unwrap(context, text, hash)?)
            }
        }
    }
}

/// The public key in the form in which versions have it.
fn parse_public(kind: KeyType, text: &str) -> Result<Vec<u8>, Error> {
    let wrong = || Error::Invalid(format!("public_key must be a public key of the type {} in PEM (\"BEGIN PUBLIC KEY\")", kind.name().0));
    let der = pem::parse(text).ok().filter(|block| block.tag() == "PUBLIC KEY").ok_or_else(wrong)?.into_contents();
    match kind {
        // A private key in the same form would be shown to everybody.
        KeyType::Ed25519 => der.strip_prefix(&ED25519_PREFIX).map(<[u8]>::to_vec).ok_or_else(wrong),
        KeyType::MlDsa(_) => post_quantum::decode_public(kind, &der).ok_or_else(wrong),
        KeyType::SlhDsa(_) | KeyType::MlKem(_) => invalid("provided type does not support public_key import"),
        _ => Ok(der),
    }
}

fn unwrap(context: &Context<'_>, text: &str, hash: &'static OaepAlgorithm) -> Result<Zeroizing<Vec<u8>>, Error> {
    let wrong = || {
        Error::Invalid(
            "the ciphertext was not made for this mount's wrapping key (read it at wrapping_key), or with another hash_function".into(),
        )
    };
    let ciphertext = decode(text)?;
    let Some((wrapped_key, wrapped)) = ciphertext.split_at_checked(WRAPPED_KEY_BYTES).filter(|(_, wrapped)| !wrapped.is_empty()) else {
        return invalid("provided ciphertext is too short");
    };
    // One that is made now is not what the ciphertext was made for.
    let own = wrapping_key(context, &mut Plan::new())?;
    let own = RsaKey::new(4096, &own.key, &own.public_key).ok_or(Error::Malformed)?;
    let key = own.decrypt(hash, wrapped_key)?.ok_or_else(wrong)?;
    // EXPOSE: it unwraps the imported key.
    let key = AesKek::new(&AES_256, key.expose()).map_err(|_| Error::Invalid("expected ephemeral AES key to be 256-bit".into()))?;
    let mut target = Zeroizing::new(vec![0; wrapped.len()]);
    let length = key.unwrap_with_padding(wrapped, &mut target).map_err(|_| wrong())?.len();
    target.truncate(length);
    Ok(target)
}

/// The version that an unwrapped key makes.
fn from_target(context: &Context<'_>, kind: KeyType, target: &[u8]) -> Result<TransitKeyVersion, Error> {
    let expected = match kind {
        KeyType::Cipher(cipher) => Some(cipher.key_bytes()..=cipher.key_bytes()),
        KeyType::Cmac(bytes) => Some(bytes..=bytes),
        KeyType::Hmac => Some(crate::key_type::HMAC_KEY_BYTES_MIN as usize..=crate::key_type::HMAC_KEY_BYTES_MAX as usize),
        _ => None,
    };
    if expected.is_some_and(|expected| !expected.contains(&target.len())) {
        return invalid(format!("invalid key size {} bytes for key type {}", target.len(), kind.name().0));
    }
    if kind != KeyType::Ed25519 {
        // Post-quantum keys are also taken as they are.
        return version::from_private(context, kind, post_quantum::decode_private(kind, target).unwrap_or(target).to_vec());
    }
    let wrong = |_| Error::Invalid("this is no private key of the type ed25519 in PKCS #8".into());
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(target).map_err(wrong)?;
    let seed: Curve25519SeedBin<'_> = pair.seed().and_then(|seed| seed.as_be_bytes()).map_err(|_| Error::Internal)?;
    version::from_private(context, kind, seed.as_ref().to_vec())
}

#[boxed::boxed]
impl Operation for Import {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        if self.convergent_encryption.is_some() {
            return invalid("import cannot be used on keys with convergent encryption enabled");
        }
        let allow_rotation = self.allow_rotation.unwrap_or_default();
        let auto_rotate_period = self.auto_rotate_period.unwrap_or_default();
        if !auto_rotate_period.is_zero() && !allow_rotation {
            return invalid("allow_rotation must be set to true if auto-rotation is enabled");
        }
        let derived = self.derived.unwrap_or_default();
        let new = NewKey {
            kind: &self.r#type.as_deref().unwrap_or("aes256-gcm96").to_ascii_lowercase(),
            parameter_set: self.parameter_set.as_deref().unwrap_or_default(),
            derived,
            convergent: false,
            auto_rotate_period,
            key_bytes: None,
        };
        let (kind, mut settings) = new.check()?;
        let _turn = slh_dsa::take_turn(kind).await;
        if Key::find(context, &self.name)?.is_some() {
            return invalid("the import path cannot be used with an existing key; use import-version to rotate an existing imported key");
        }
        let imported = Imported {
            ciphertext: self.ciphertext.as_ref(),
            public_key: self.public_key.as_ref(),
            hash_function: self.hash_function.as_ref(),
        };
        let first = imported.version(context, kind, derived)?;
        if kind == KeyType::Hmac {
            settings.key_bytes = u32::try_from(first.key.len()).unwrap_or_default();
        }
        settings.imported = true;
        settings.imported_rotation_allowed = allow_rotation;
        settings.exportable = self.exportable.unwrap_or_default();
        settings.plaintext_backup_allowed = self.allow_plaintext_backup.unwrap_or_default();
        let mut plan = Plan::new();
        let (_, jobs) = Key::create(context, &self.name, settings, first, &mut plan)?;
        Ok(Outcome { jobs, ..Outcome::written(plan, Answer::Done) })
    }
}

#[boxed::boxed]
impl Operation for ImportVersion {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let missing = format!("no key found with name {}; to import a new key, use the import/ endpoint", self.name);
        let key = Key::existing(context, &self.name, &missing)?;
        key.check_not_deleted()?;
        if !key.settings.imported {
            return invalid("the import_version endpoint can only be used with an imported key");
        }
        let imported = Imported {
            ciphertext: self.ciphertext.as_ref(),
            public_key: self.public_key.as_ref(),
            hash_function: self.hash_function.as_ref(),
        };
        let _turn = slh_dsa::take_turn(key.kind).await;
        let version = imported.version(context, key.kind, key.settings.derived)?;
        let mut plan = Plan::new();
        let asked = self.version.map(|version| u32::try_from(version).unwrap_or(u32::MAX));
        let found = key.version(context, asked.unwrap_or(key.settings.latest_version))?;
        let is_half = found.version.stored.key.is_empty();
        let is_match = !version.key.is_empty() && version.public_key == found.version.stored.public_key;
        match asked {
            Some(_) if !is_half => return invalid("private key imported, key version cannot be updated"),
            Some(_) if version.key.is_empty() => {
                return invalid("cannot add a public key to a key version that already has a public key set");
            }
            Some(_) if !is_match => return invalid("cannot import key, key pair does not match"),
            // The private half of what is there already makes no new version.
            _ if is_half && is_match => {
                let record = version_record(&key.name, found.version.number);
                plan.expect(record.clone(), found.revision);
                put(&mut plan, record, &TransitKeyVersion { key: version.key, ..found.version.stored.clone() });
            }
            _ => {
                key.add_version((*key.settings).clone(), version, &mut plan)?;
            }
        }
        Ok(Outcome::written(plan, Answer::Done))
    }
}

/// A key in the form in which it is imported, wrapped for `destination`.
fn wrap(
    context: &Context<'_>,
    destination: &RsaKey,
    hash: &'static OaepAlgorithm,
    kind: KeyType,
    source: &KeyVersion,
) -> Result<String, Error> {
    let target = if kind.is_asymmetric() { pkcs8_of(kind, &source.stored)? } else { Zeroizing::new(source.stored.key.clone()) };
    let key = Zeroizing::new(crypto::rng::generate_bytes::<32>(context.rng));
    let mut wrapped = destination.encrypt(hash, &*key)?;
    let mut output = vec![0; target.len().next_multiple_of(8) + 8];
    let length = AesKek::new(&AES_256, &*key).and_then(|key| Ok(key.wrap_with_padding(&target, &mut output)?.len()));
    output.truncate(length.map_err(|_| Error::Internal)?);
    wrapped.extend(output);
    Ok(STANDARD.encode(wrapped))
}

#[boxed::boxed]
impl Operation for ByokExport {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let destination = Key::existing(context, &self.destination, "no such destination key to export to")?;
        let source = Key::existing(context, &self.source, "no such source key for export")?;
        if !source.settings.exportable {
            return invalid("key is not exportable");
        }
        source.check_not_deleted()?;
        let to = destination.version_for(context, None, "key wrapping")?.version;
        let Some(rsa) = to.rsa() else { return invalid("unsupported key type in use; must be a rsa key") };
        let hash = oaep(self.hash.as_deref().unwrap_or_default())?;
        let mut keys = Map::new();
        for number in crate::export::asked_versions(&source, self.version.as_deref())? {
            let version = source.version(context, number)?.version;
            keys.insert(number.to_string(), json!(wrap(context, rsa, hash, source.kind, &version)?));
        }
        Ok(Outcome::data(&json!({ "keys": keys, "name": source.name, "type": source.settings.r#type })))
    }
}
