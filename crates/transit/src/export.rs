//! Keys in the clear, for those who may have them.

use std::ops::RangeInclusive;

use aws_lc_rs::signature::Ed25519KeyPair;
use backend::{Answer, Context, Error, Operation, Outcome, request};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::Zeroizing;
use proto::stored::TransitKeyVersion;
use rsa::pkcs8::PrivateKeyInfo;
use serde_json::{Map, json};

use crate::ecdsa::to_sec1;
use crate::encoding::pem_text;
use crate::key::Key;
use crate::key_type::KeyType;
use crate::version::KeyVersion;
use crate::{invalid, post_quantum};

/// A SubjectPublicKeyInfo of Ed25519 up to the key (RFC 8410, section 4).
pub(crate) const ED25519_PREFIX: [u8; 12] = [0x30, 0x2a, 0x30, 0x05, 0x06, 0x03, 0x2b, 0x65, 0x70, 0x03, 0x21, 0x00];

request! {
    /// Exports a key, or the public half of one. Private parts need the key's exportable.
    pub(super) struct Export {
        path kind: String,
        path name: String,
        path version: Option<String>,
        /// raw, der or pem. Without it, the form that is usual for the type.
        query format: Option<String>,
    }
}

/// What is exported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    EncryptionKey,
    SigningKey,
    HmacKey,
    CmacKey,
    PublicKey,
    CertificateChain,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    Usual,
    Raw,
    Der,
    Pem,
}

/// The versions that a request asks for: one, `latest`, or all that are usable.
pub(crate) fn asked_versions(key: &Key, version: Option<&str>) -> Result<RangeInclusive<u32>, Error> {
    let usable = key.usable_versions();
    let number = match version {
        None => return Ok(usable),
        Some("latest") => *usable.end(),
        Some(text) => {
            let number = text.strip_prefix('v').unwrap_or(text).parse::<u32>();
            number.map_err(|_| Error::Invalid("invalid key version (use a number, or latest)".into()))?
        }
    };
    if number < *usable.start() {
        return invalid("version for export is below minimum decryption version");
    }
    if number > *usable.end() {
        return invalid("version does not exist or cannot be found");
    }
    Ok(number..=number)
}

/// A private key in PKCS #8.
pub(crate) fn pkcs8_of(kind: KeyType, stored: &TransitKeyVersion) -> Result<Zeroizing<Vec<u8>>, Error> {
    if stored.key.is_empty() {
        return invalid("this version of the key has no private part");
    }
    match kind {
        KeyType::Rsa(_) | KeyType::Ecdsa(_) => Ok(Zeroizing::new(stored.key.clone())),
        KeyType::Ed25519 => {
            let pair = Ed25519KeyPair::from_seed_unchecked(&stored.key[..32]).map_err(|_| Error::Malformed)?;
            Ok(Zeroizing::new(pair.to_pkcs8v1().map_err(|_| Error::Internal)?.as_ref().to_vec()))
        }
        _ => post_quantum::encode_private(kind, &stored.key).ok_or(Error::Malformed),
    }
}

impl Part {
    fn of(&self, key: &Key, version: &KeyVersion, format: Format) -> Result<String, Error> {
        let stored = &version.stored;
        let is_structured = matches!(format, Format::Der | Format::Pem);
        match (self, version.external().map_or(key.kind, |external| external.kind)) {
            (Part::HmacKey, _) if is_structured => invalid("unknown format for HMAC key; supported values are `` or `raw`"),
            (Part::HmacKey, _) => Ok(STANDARD.encode(version.hmac_key()?)),
            (Part::CertificateChain, _) if stored.certificate_chain.is_empty() => {
                invalid("selected key version does not have a certificate chain imported")
            }
            (Part::CertificateChain, _) => {
                let chain: String = stored.certificate_chain.iter().map(|certificate| pem_text("CERTIFICATE", certificate)).collect();
                Ok(chain.trim_end().to_owned())
            }
            (Part::PublicKey, kind) if !kind.is_asymmetric() => {
                invalid(format!("unknown key type {} for export type public-key", kind.name().0))
            }
            (Part::PublicKey, kind) => public_part(kind, &stored.public_key, format),
            (_, kind) if kind.is_asymmetric() => private_part(kind, stored, format),
            (..) if is_structured => invalid("unknown format for a symmetric key; supported values are `` or `raw`"),
            (..) => Ok(STANDARD.encode(&stored.key)),
        }
    }
}

fn no_raw(kind: KeyType) -> Error {
    Error::Invalid(format!("unknown key format for {} keys; supported values are ``, `der`, or `pem`", kind.name().0))
}

fn public_part(kind: KeyType, public_key: &[u8], format: Format) -> Result<String, Error> {
    let der = match kind {
        KeyType::Ed25519 | KeyType::MlDsa(_) | KeyType::SlhDsa(_) | KeyType::MlKem(_) if matches!(format, Format::Usual | Format::Raw) => {
            return Ok(STANDARD.encode(public_key));
        }
        KeyType::Ed25519 => [&ED25519_PREFIX[..], public_key].concat(),
        _ if kind.is_post_quantum() => post_quantum::encode_public(kind, public_key).ok_or(Error::Malformed)?,
        _ if format == Format::Raw => return Err(no_raw(kind)),
        _ => public_key.to_vec(),
    };
    let text = if format == Format::Der { STANDARD.encode(der) } else { pem_text("PUBLIC KEY", &der) };
    // As the peers: only RSA keys keep the last newline.
    Ok(if matches!(kind, KeyType::Rsa(_)) { text } else { text.trim_end().to_owned() })
}

fn private_part(kind: KeyType, stored: &TransitKeyVersion, format: Format) -> Result<String, Error> {
    if stored.key.is_empty() {
        return Ok(String::new());
    }
    let (tag, der) = match (kind, format) {
        (KeyType::Ed25519 | KeyType::MlDsa(_) | KeyType::SlhDsa(_) | KeyType::MlKem(_), Format::Usual | Format::Raw) => {
            return Ok(STANDARD.encode(&stored.key));
        }
        (_, Format::Raw) => return Err(no_raw(kind)),
        (KeyType::Rsa(_), Format::Usual) => {
            let inner = PrivateKeyInfo::try_from(stored.key.as_slice()).map_err(|_| Error::Malformed)?;
            ("RSA PRIVATE KEY", Zeroizing::new(inner.private_key.to_vec()))
        }
        (KeyType::Ecdsa(curve), Format::Usual) => ("EC PRIVATE KEY", Zeroizing::new(to_sec1(curve, &stored.key).ok_or(Error::Malformed)?)),
        _ => ("PRIVATE KEY", pkcs8_of(kind, stored)?),
    };
    let text = if format == Format::Der { STANDARD.encode(&*der) } else { pem_text(tag, &der) };
    Ok(if matches!(kind, KeyType::Rsa(_)) { text } else { text.trim_end().to_owned() })
}

#[boxed::boxed]
impl Operation for Export {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let part = match self.kind.as_str() {
            "encryption-key" => Part::EncryptionKey,
            "signing-key" => Part::SigningKey,
            "hmac-key" => Part::HmacKey,
            "cmac-key" => Part::CmacKey,
            "public-key" => Part::PublicKey,
            "certificate-chain" => Part::CertificateChain,
            other => return invalid(format!("invalid export type: {other}")),
        };
        let format = match self.format.as_deref().unwrap_or_default() {
            "" => Format::Usual,
            "raw" => Format::Raw,
            "der" => Format::Der,
            "pem" => Format::Pem,
            other => return invalid(format!("invalid format: {other}")),
        };
        let Some(key) = Key::find(context, &self.name)? else { return Ok(Outcome::answer(Answer::NotFound)) };
        if !key.settings.exportable && !matches!(part, Part::PublicKey | Part::CertificateChain) {
            return invalid("private key material is not exportable");
        }
        key.check_not_deleted()?;
        match part {
            Part::EncryptionKey if !key.kind.encrypts() => return invalid("encryption not supported for the key"),
            Part::CmacKey if !matches!(key.kind, KeyType::Cmac(_)) => return invalid("CMAC not supported for the key"),
            Part::SigningKey if !key.kind.signs() => return invalid("signing not supported for the key"),
            Part::CertificateChain if !key.kind.signs() => {
                return invalid("certificate chain not supported for keys that do not support signing");
            }
            // The public half of the key from which others are derived is half of a secret.
            Part::PublicKey if key.settings.derived => {
                return invalid("a key with derivation has no public key of its own: read the key with a context");
            }
            _ => {}
        }
        let mut keys = Map::new();
        for number in asked_versions(&key, self.version.as_deref())? {
            keys.insert(number.to_string(), json!(part.of(&key, &key.version(context, number)?.version, format)?));
        }
        Ok(Outcome::data(&json!({ "keys": keys, "name": key.name, "type": key.settings.r#type })))
    }
}
