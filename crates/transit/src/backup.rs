//! Whole keys in plain text, in the form of Vault and OpenBao, so that a key can move between them and here.
//!
//! Their form is JSON of Go's types: keys as numbers of hundreds of digits, which no JSON parser for numbers may touch, and each version twice: as a key, if it
//! is usable, and in an archive, by its number.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::encoding::{AsBigEndian, EcPrivateKeyBin};
use aws_lc_rs::signature::EcdsaKeyPair;
use backend::{Answer, Context, Error, Operation, Outcome, request, shown_time};
use barrier::Plan;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::Zeroizing;
use num_bigint_dig::BigUint;
use proto::stored::{TransitKey, TransitKeyVersion};
use rsa::pkcs8::{DecodePrivateKey, DecodePublicKey, EncodePrivateKey, EncodePublicKey};
use rsa::traits::{PrivateKeyParts, PublicKeyParts};
use rsa::{RsaPrivateKey, RsaPublicKey};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use types::{Revision, Timestamp};

use crate::cipher::CipherType;
use crate::ecdsa::Curve;
use crate::encoding::{decode, pem_text};
use crate::key::{Key, check_name, key_record, schedule, version_record};
use crate::key_type::{KeyType, MlDsa};
use crate::keys::auto_rotate_seconds;
use crate::version::KeyVersion;

/// Versions of a key that is restored, at most: each is a record of one commit.
const VERSIONS_MAX: usize = 10_000;

request! {
    /// Returns a key with all its versions in plain text. Needs the key's exportable and allow_plaintext_backup.
    pub(super) struct Backup {
        path name: String,
    }

    /// Restores a key from its backup, also from one of Vault or OpenBao.
    pub(super) struct Restore {
        path name: Option<String>,
        /// The backup, as it was returned.
        body backup: Zeroizing<String>,
        /// Whether a key that exists is replaced. False by default.
        body force: Option<bool>,
    }
}

/// Their numbers for types of keys. 11 is HMAC in Vault and XChaCha20 in OpenBao: only the first has a length.
const TYPES: &[(i64, KeyType)] = &[
    (0, KeyType::Cipher(CipherType::Aes256Gcm)),
    (1, KeyType::Ecdsa(Curve::P256)),
    (2, KeyType::Ed25519),
    (3, KeyType::Rsa(2048)),
    (4, KeyType::Rsa(4096)),
    (5, KeyType::Cipher(CipherType::ChaCha20Poly1305)),
    (6, KeyType::Ecdsa(Curve::P384)),
    (7, KeyType::Ecdsa(Curve::P521)),
    (8, KeyType::Cipher(CipherType::Aes128Gcm)),
    (9, KeyType::Rsa(3072)),
    (10, KeyType::Hmac),
    (11, KeyType::Cipher(CipherType::XChaCha20Poly1305)),
    (12, KeyType::MlDsa(MlDsa::MlDsa44)),
    (13, KeyType::MlDsa(MlDsa::MlDsa65)),
    (14, KeyType::MlDsa(MlDsa::MlDsa87)),
];

#[derive(Serialize, Deserialize)]
struct KeyData {
    policy: Policy,
    archived_keys: Option<ArchivedKeys>,
}

#[derive(Serialize, Deserialize)]
struct ArchivedKeys {
    keys: Option<Vec<Entry>>,
}

#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Policy {
    name: String,
    #[serde(skip_serializing_if = "is_zero")]
    key_size: i64,
    keys: BTreeMap<String, Entry>,
    derived: bool,
    /// 1: HKDF.
    kdf: i64,
    convergent_encryption: bool,
    exportable: bool,
    min_decryption_version: i64,
    min_encryption_version: i64,
    latest_version: i64,
    archive_version: i64,
    /// The number of the archive's first entry.
    archive_min_version: i64,
    min_available_version: i64,
    deletion_allowed: bool,
    convergent_version: i64,
    r#type: i64,
    backup_info: Option<Moment>,
    restore_info: Option<Moment>,
    allow_plaintext_backup: bool,
    version_template: String,
    storage_prefix: String,
    /// Nanoseconds.
    auto_rotate_period: i64,
    #[serde(rename = "Imported")]
    imported: bool,
    #[serde(rename = "AllowImportedKeyRotation")]
    imported_rotation_allowed: bool,
    soft_deleted: bool,
    /// Of types that OpenBao does not have by this name: the name and the parameter set.
    #[serde(skip_serializing_if = "Option::is_none")]
    conclave_type: Option<(String, String)>,
}

fn is_zero(number: &i64) -> bool {
    *number == 0
}

#[derive(Serialize, Deserialize)]
struct Moment {
    time: String,
    version: i64,
}

/// A version. Numbers are kept as they are written.
#[derive(Serialize, Deserialize, Default)]
#[serde(default)]
struct Entry {
    key: Option<String>,
    hmac_key: Option<String>,
    time: String,
    ec_x: Option<Box<RawValue>>,
    ec_y: Option<Box<RawValue>>,
    ec_d: Option<Box<RawValue>>,
    rsa_key: Option<RsaPrivate>,
    rsa_public_key: Option<RsaPublic>,
    public_key: String,
    convergent_version: i64,
    /// Seconds.
    creation_time: i64,
    certificate_chain: Option<Vec<String>>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RsaPublic {
    n: Box<RawValue>,
    e: u64,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RsaPrivate {
    n: Box<RawValue>,
    e: u64,
    d: Box<RawValue>,
    primes: Vec<Box<RawValue>>,
    #[serde(default)]
    precomputed: Option<Precomputed>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Precomputed {
    dp: Option<Box<RawValue>>,
    dq: Option<Box<RawValue>>,
    qinv: Option<Box<RawValue>>,
    /// Of keys with more than two primes, which there are none of.
    #[serde(rename = "CRTValues")]
    crt_values: Option<Vec<Box<RawValue>>>,
}

fn number(value: &BigUint) -> Box<RawValue> {
    RawValue::from_string(value.to_str_radix(10)).expect("digits are JSON")
}

fn parse(number: &RawValue) -> Option<BigUint> {
    BigUint::parse_bytes(number.get().as_bytes(), 10)
}

fn base64_of(bytes: &[u8]) -> Option<String> {
    (!bytes.is_empty()).then(|| STANDARD.encode(bytes))
}

impl Curve {
    /// Bytes of a coordinate.
    fn bytes(self) -> usize {
        match self {
            Curve::P256 => 32,
            Curve::P384 => 48,
            Curve::P521 => 66,
        }
    }
}

impl Entry {
    /// A version in their form; `None`: what is stored is damaged.
    fn of(kind: KeyType, convergent: bool, version: &KeyVersion) -> Option<Entry> {
        let stored = &version.stored;
        let created = Timestamp(stored.created_ms);
        let mut entry = Entry {
            hmac_key: version.hmac_key().ok().and_then(base64_of),
            time: shown_time(created),
            convergent_version: if convergent { 3 } else { 0 },
            creation_time: i64::try_from(created.seconds()).unwrap_or_default(),
            certificate_chain: (!stored.certificate_chain.is_empty())
                .then(|| stored.certificate_chain.iter().map(|certificate| STANDARD.encode(certificate)).collect()),
            ..Entry::default()
        };
        match kind {
            KeyType::Ecdsa(curve) => {
                // The point is the end of a SubjectPublicKeyInfo.
                let point = stored.public_key.len().checked_sub(2 * curve.bytes()).map(|start| &stored.public_key[start..])?;
                let (x, y) = point.split_at(curve.bytes());
                entry.ec_x = Some(number(&BigUint::from_bytes_be(x)));
                entry.ec_y = Some(number(&BigUint::from_bytes_be(y)));
                entry.public_key = pem_text("PUBLIC KEY", &stored.public_key);
                if !stored.key.is_empty() {
                    let pair = EcdsaKeyPair::from_pkcs8(curve.fixed_signing(), &stored.key).ok()?;
                    let secret: EcPrivateKeyBin<'_> = pair.private_key().as_be_bytes().ok()?;
                    entry.ec_d = Some(number(&BigUint::from_bytes_be(secret.as_ref())));
                }
            }
            KeyType::Rsa(_) => {
                let public = RsaPublicKey::from_public_key_der(&stored.public_key).ok()?;
                let e = public.e().to_str_radix(10).parse().ok()?;
                entry.rsa_public_key = Some(RsaPublic { n: number(public.n()), e });
                if !stored.key.is_empty() {
                    let mut private = RsaPrivateKey::from_pkcs8_der(&stored.key).ok()?;
                    private.precompute().ok()?;
                    let precomputed = Precomputed {
                        dp: private.dp().map(number),
                        dq: private.dq().map(number),
                        qinv: private.crt_coefficient().as_ref().map(number),
                        crt_values: Some(Vec::new()),
                    };
                    entry.rsa_key = Some(RsaPrivate {
                        n: number(private.n()),
                        e,
                        d: number(private.d()),
                        primes: private.primes().iter().map(number).collect(),
                        precomputed: Some(precomputed),
                    });
                }
            }
            _ => {
                entry.key = base64_of(&stored.key);
                entry.public_key = STANDARD.encode(&stored.public_key);
            }
        }
        Some(entry)
    }

    /// The version as it is stored here; `None`: it is no key of this type.
    fn version(&self, kind: KeyType) -> Option<TransitKeyVersion> {
        let bytes = |text: &Option<String>| match text {
            None => Some(Vec::new()),
            Some(text) => STANDARD.decode(text).ok(),
        };
        let created =
            self.time.parse::<jiff::Timestamp>().map(|time| time.as_millisecond()).unwrap_or(self.creation_time.saturating_mul(1000));
        let mut stored = TransitKeyVersion {
            hmac_key: if kind == KeyType::Hmac { Vec::new() } else { bytes(&self.hmac_key)? },
            created_ms: u64::try_from(created).unwrap_or_default(),
            ..TransitKeyVersion::default()
        };
        for certificate in self.certificate_chain.iter().flatten() {
            stored.certificate_chain.push(STANDARD.decode(certificate).ok()?);
        }
        match kind {
            KeyType::Ecdsa(curve) => {
                let padded = |number: &RawValue| {
                    let bytes = parse(number)?.to_bytes_be();
                    let mut padded = vec![0; curve.bytes().checked_sub(bytes.len())?];
                    padded.extend(bytes);
                    Some(padded)
                };
                let point = [vec![4], padded(self.ec_x.as_deref()?)?, padded(self.ec_y.as_deref()?)?].concat();
                stored.public_key = curve.public_key_info(&point)?;
                if let Some(secret) = &self.ec_d {
                    let secret = Zeroizing::new(padded(secret)?);
                    let pair = EcdsaKeyPair::from_private_key_and_public_key(curve.fixed_signing(), &secret, &point).ok()?;
                    stored.key = pair.to_pkcs8v1().ok()?.as_ref().to_vec();
                }
            }
            KeyType::Rsa(_) => {
                let public = match (&self.rsa_key, &self.rsa_public_key) {
                    (Some(key), _) => {
                        let primes = key.primes.iter().map(|prime| parse(prime)).collect::<Option<_>>()?;
                        let private = RsaPrivateKey::from_components(parse(&key.n)?, key.e.into(), parse(&key.d)?, primes).ok()?;
                        stored.key = private.to_pkcs8_der().ok()?.as_bytes().to_vec();
                        private.to_public_key()
                    }
                    (None, Some(key)) => RsaPublicKey::new(parse(&key.n)?, key.e.into()).ok()?,
                    (None, None) => return None,
                };
                stored.public_key = public.to_public_key_der().ok()?.as_bytes().to_vec();
            }
            _ => {
                stored.key = bytes(&self.key)?;
                stored.public_key = STANDARD.decode(&self.public_key).ok()?;
            }
        }
        // What cannot be used must not be stored.
        KeyVersion::new(kind, 1, stored.clone()).map(|_| stored)
    }
}

#[boxed::boxed]
impl Operation for Backup {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let key = Key::existing(context, &self.name, "key not found")?;
        key.check_not_deleted()?;
        if !key.settings.exportable {
            return Err(Error::Failed("exporting is disallowed on the policy".into()));
        }
        if !key.settings.plaintext_backup_allowed {
            return Err(Error::Failed("plaintext backup is disallowed on the policy".into()));
        }
        let mut settings = (*key.settings).clone();
        settings.backup_ms = context.now.0;
        settings.backup_version = settings.latest_version;
        let moment = |at: u64, version: u32| (at != 0).then(|| Moment { time: shown_time(Timestamp(at)), version: version.into() });
        let known = TYPES.iter().find(|(_, kind)| *kind == key.kind);
        let mut policy = Policy {
            name: key.name.clone(),
            key_size: settings.key_bytes.into(),
            derived: settings.derived,
            kdf: 1,
            convergent_encryption: settings.convergent,
            exportable: true,
            min_decryption_version: settings.min_decryption_version.into(),
            min_encryption_version: settings.min_encryption_version.into(),
            latest_version: settings.latest_version.into(),
            archive_version: settings.latest_version.into(),
            archive_min_version: settings.min_available_version.into(),
            min_available_version: settings.min_available_version.into(),
            deletion_allowed: settings.deletion_allowed,
            convergent_version: if settings.convergent { -1 } else { 0 },
            r#type: known.map_or(-1, |(number, _)| *number),
            backup_info: moment(settings.backup_ms, settings.backup_version),
            restore_info: moment(settings.restore_ms, settings.restore_version),
            allow_plaintext_backup: true,
            auto_rotate_period: i64::try_from(Duration::from_secs(settings.auto_rotate_period_s).as_nanos()).unwrap_or_default(),
            imported: settings.imported,
            imported_rotation_allowed: settings.imported_rotation_allowed,
            conclave_type: (known.is_none() || !settings.parameter_set.is_empty())
                .then(|| (settings.r#type.clone(), settings.parameter_set.clone())),
            ..Policy::default()
        };
        let entry = |number: u32| {
            let version = key.version(context, number)?.version;
            Entry::of(key.kind, settings.convergent, &version).ok_or(Error::Malformed)
        };
        for number in key.usable_versions() {
            policy.keys.insert(number.to_string(), entry(number)?);
        }
        // Its place is the version's number, or what that is above the oldest version.
        let mut archive = Vec::new();
        if settings.min_available_version == 0 {
            archive.push(Entry { time: "0001-01-01T00:00:00Z".into(), ..Entry::default() });
        }
        for number in settings.min_available_version.max(1)..=settings.latest_version {
            archive.push(entry(number)?);
        }
        let data = KeyData { policy, archived_keys: Some(ArchivedKeys { keys: Some(archive) }) };
        // EXPOSE: the caller may have it.
        let backup = Zeroizing::new(STANDARD.encode(backend::json(&data).expose()));
        let mut plan = Plan::new();
        key.with(&mut plan, settings);
        Ok(Outcome::written(plan, Answer::data(&json!({ "backup": *backup }))))
    }
}

/// A key from a backup: its settings, and its versions by their numbers.
struct Restored {
    name: String,
    settings: TransitKey,
    versions: BTreeMap<u32, TransitKeyVersion>,
}

impl Restored {
    fn read(backup: &str) -> Result<Restored, Error> {
        let wrong = |what: &str| Error::Invalid(format!("backup: {what} (give the text that a backup has returned)"));
        let text = decode(backup).map_err(|_| wrong("this is not base64"))?;
        let data: KeyData = serde_json::from_slice(&text).map_err(|error| {
            // serde's text could show a value.
            wrong(&format!("the JSON in it cannot be read at line {}, column {}", error.line(), error.column()))
        })?;
        let policy = data.policy;
        let kind = match &policy.conclave_type {
            Some((name, parameter_set)) => KeyType::parse(name, parameter_set)?,
            None if policy.r#type == 11 && policy.key_size != 0 => KeyType::Hmac,
            None => TYPES
                .iter()
                .find(|(number, _)| *number == policy.r#type)
                .map(|(_, kind)| *kind)
                .ok_or_else(|| wrong("its type of key is not supported"))?,
        };
        if policy.derived && policy.kdf != 1 {
            return Err(wrong("its keys are derived by a function that is not supported any more"));
        }
        let count = |number: i64| u32::try_from(number).map_err(|_| wrong("a version number in it is wrong"));
        let latest = count(policy.latest_version)?;
        let oldest = count(policy.min_available_version)?;
        let mut versions = BTreeMap::new();
        let archived = data.archived_keys.and_then(|archive| archive.keys).unwrap_or_default();
        if archived.len().max(policy.keys.len()) > VERSIONS_MAX {
            return Err(wrong(&format!("it has more than {VERSIONS_MAX} versions")));
        }
        let archived = (oldest..).zip(&archived).filter(|(number, _)| (1..=latest).contains(number));
        let usable = policy.keys.iter().filter_map(|(number, entry)| Some((number.parse::<u32>().ok()?, entry)));
        for (number, entry) in archived.chain(usable) {
            let is_old = policy.convergent_encryption && (1..3).contains(&entry.convergent_version);
            let version = entry.version(kind).filter(|_| !is_old).ok_or_else(|| wrong(&format!("its version {number} cannot be used")))?;
            versions.insert(number, version);
        }
        // Whatever the numbers in it say: there must be one row of versions, up to the latest.
        versions.retain(|number, _| (oldest.max(1)..=latest).contains(number));
        let first = versions.keys().next().copied().unwrap_or_default();
        let min_decryption = count(policy.min_decryption_version)?.max(1);
        let min_encryption = count(policy.min_encryption_version)?;
        if first == 0 || versions.len() as u64 != u64::from(latest) - u64::from(first) + 1 || !(first..=latest).contains(&min_decryption) {
            return Err(wrong("it lacks a version"));
        }
        if min_encryption > latest || (min_encryption != 0 && min_encryption < min_decryption) {
            return Err(wrong("its min_encryption_version is wrong"));
        }
        // Versions that were not trimmed can be missing all the same.
        let (oldest, min_encryption) = if first > 1 { (first, min_encryption.max(first)) } else { (oldest, min_encryption) };
        let (name, parameter_set) = kind.openbao_name().filter(|_| policy.conclave_type.is_none()).map_or(kind.name(), |name| (name, ""));
        let moment = |moment: &Option<Moment>| {
            let Some(moment) = moment else { return (0, 0) };
            let at = moment.time.parse::<jiff::Timestamp>().ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
            (at.unwrap_or_default(), u32::try_from(moment.version).unwrap_or_default())
        };
        let (backup_ms, backup_version) = moment(&policy.backup_info);
        let period = Duration::from_nanos(u64::try_from(policy.auto_rotate_period).unwrap_or_default());
        let auto_rotate_period_s = auto_rotate_seconds(period)?;
        if auto_rotate_period_s != 0 && policy.imported && !policy.imported_rotation_allowed {
            return Err(wrong("it is to be rotated, and does not allow it"));
        }
        let settings = TransitKey {
            r#type: name.to_owned(),
            parameter_set: parameter_set.to_owned(),
            derived: policy.derived,
            convergent: policy.convergent_encryption,
            exportable: policy.exportable,
            plaintext_backup_allowed: policy.allow_plaintext_backup,
            deletion_allowed: policy.deletion_allowed,
            imported: policy.imported,
            imported_rotation_allowed: policy.imported_rotation_allowed,
            soft_deleted: policy.soft_deleted,
            latest_version: latest,
            min_available_version: oldest,
            min_decryption_version: min_decryption,
            min_encryption_version: min_encryption,
            key_bytes: if kind == KeyType::Hmac { count(policy.key_size)? } else { 0 },
            auto_rotate_period_s,
            backup_ms,
            backup_version,
            ..TransitKey::default()
        };
        Ok(Restored { name: policy.name, settings, versions })
    }
}

#[boxed::boxed]
impl Operation for Restore {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let mut restored = Restored::read(&self.backup)?;
        let name = self.name.clone().unwrap_or_else(|| restored.name.clone());
        check_name(&name)?;
        let mut plan = Plan::new();
        let mut jobs = Vec::new();
        let revision = match Key::find(context, &name)? {
            None => Revision::ABSENT,
            Some(_) if !self.force.unwrap_or_default() => return Err(Error::Failed(format!("key {name:?} already exists"))),
            Some(old) => {
                for number in old.settings.min_available_version.max(1)..=old.settings.latest_version {
                    if !restored.versions.contains_key(&number) {
                        plan.delete(version_record(&name, number));
                    }
                }
                restored.settings.next_rotation_ms = old.settings.next_rotation_ms;
                old.revision
            }
        };
        restored.settings.restore_ms = context.now.0;
        restored.settings.restore_version = restored.settings.latest_version;
        let latest = restored.versions.get(&restored.settings.latest_version).map_or(0, |version| version.created_ms);
        jobs.extend(schedule(&name, &mut restored.settings, Timestamp(latest), context.now));
        plan.expect(key_record(&name), revision);
        backend::put(&mut plan, key_record(&name), &restored.settings);
        for (number, version) in &restored.versions {
            backend::put(&mut plan, version_record(&name, *number), version);
        }
        Ok(Outcome { jobs, ..Outcome::written(plan, Answer::Done) })
    }
}
