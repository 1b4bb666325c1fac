//! One version of a key, ready for use.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType as HkdfLength, Salt};
use aws_lc_rs::kem::{Ciphertext, DecapsulationKey, EncapsulationKey};
use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, ParsedPublicKey, PqdsaKeyPair, UnparsedPublicKey};
use aws_lc_rs::{cmac, rsa::OAEP_SHA256_MGF1SHA256};
use backend::{Context, Error, compute};
use crypto::rng::generate_bytes;
use crypto::{Rng, SecretBytes, Zeroizing};
use prost::Message;
use proto::stored::{TransitKey, TransitKeyVersion};

use crate::cipher::{Cipher, CipherType};
use crate::ecdsa::{self, EcdsaKey, Marshaling};
use crate::external::ExternalVersion;
use crate::hash::HashFunction;
use crate::invalid;
use crate::key_type::{HMAC_KEY_BYTES_MAX, HMAC_KEY_BYTES_MIN, KeyType, MlDsa, MlKem};
use crate::ml_dsa::{self, MU_BYTES};
use crate::rsa_key::{self, Padding, RsaKey};
use crate::slh_dsa::SlhDsa;

const MISSING_CONTEXT: &str = "missing 'context' for key derivation; the key was created using a derived key, which means additional, \
                               per-request information must be included in order to perform operations with the key";
/// Keeps the keys that are derived from shared secrets of ML-KEM apart from all others.
const ML_KEM_LABEL: &[u8] = b"conclave transit ml-kem aes256-gcm v1";
/// Keeps nonces that depend on associated data apart from all others.
const CONVERGENT_LABEL: &[u8] = b"conclave transit convergent associated data v1";
/// Bytes that follow the key for encryption when a convergent key is derived: the key by which nonces are computed.
const NONCE_KEY_BYTES: usize = 32;

/// What is done with a version.
pub(crate) struct KeyVersion {
    pub(crate) number: u32,
    pub(crate) stored: TransitKeyVersion,
    material: Material,
    pub(crate) uses: Uses,
}

enum Material {
    Cipher(CipherType, Cipher),
    Rsa(Box<RsaKey>),
    Ecdsa(Box<EcdsaKey>),
    Ed25519,
    Secret,
    Cmac(cmac::Key),
    MlDsa(MlDsa),
    SlhDsa(SlhDsa),
    MlKem(MlKem),
    External(Box<ExternalVersion>),
}

/// Messages that this node has encrypted with a version since they were last counted in its record.
#[derive(Default)]
pub(crate) struct Uses {
    count: AtomicU64,
    is_saving: AtomicBool,
}

impl Uses {
    pub(crate) fn add(&self, count: u64) -> u64 {
        self.count.fetch_add(count, Ordering::Relaxed) + count
    }

    /// The right to write the count into the record, until it is dropped; `None`: another request is doing so.
    pub(crate) fn begin_saving(version: &Arc<KeyVersion>) -> Option<Saving> {
        let was_saving = version.uses.is_saving.swap(true, Ordering::Relaxed);
        (!was_saving).then(|| Saving(Arc::clone(version)))
    }
}

/// See [`Uses::begin_saving`].
pub(crate) struct Saving(Arc<KeyVersion>);

impl Drop for Saving {
    fn drop(&mut self) {
        self.0.uses.is_saving.store(false, Ordering::Relaxed);
    }
}

/// How a signature is made.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SignatureOptions {
    /// `None`: the input is signed as it is.
    pub(crate) hash: Option<HashFunction>,
    /// The input is a digest already.
    pub(crate) is_prehashed: bool,
    /// The input is the μ of ML-DSA.
    pub(crate) is_mu: bool,
    pub(crate) padding: Padding,
    pub(crate) marshaling: Marshaling,
}

/// What is signed or verified.
pub(crate) struct Signable {
    pub(crate) bytes: Zeroizing<Vec<u8>>,
    /// For keys with derivation.
    pub(crate) derivation: Zeroizing<Vec<u8>>,
    /// Of ML-DSA and SLH-DSA: what the signature is for. Empty for all other types.
    pub(crate) signature_context: Zeroizing<Vec<u8>>,
}

/// A signature, and of derived keys the public key that belongs to it.
pub(crate) struct Signature {
    pub(crate) bytes: Vec<u8>,
    pub(crate) public_key: Option<Vec<u8>>,
}

struct Length(usize);

impl HkdfLength for Length {
    fn len(&self) -> usize {
        self.0
    }
}

/// HKDF-SHA256 without a salt (RFC 5869).
pub(crate) fn derive(secret: &[u8], info: &[u8], length: usize) -> Zeroizing<Vec<u8>> {
    let mut derived = Zeroizing::new(vec![0; length]);
    let info = [info];
    let key = Salt::new(HKDF_SHA256, &[]).extract(secret);
    let filled = key.expand(&info, Length(length)).and_then(|output| output.fill(&mut derived));
    filled.expect("keys are shorter than 255 blocks");
    derived
}

/// Generates a version; `key_bytes` is the length of an HMAC key.
pub(crate) fn generate(context: &Context<'_>, kind: KeyType, key_bytes: u32) -> Result<TransitKeyVersion, Error> {
    let random = |length: usize| {
        let mut bytes = vec![0; length];
        context.rng.fill(&mut bytes);
        bytes
    };
    let key = match kind {
        KeyType::Cipher(cipher) => random(cipher.key_bytes()),
        KeyType::Hmac => random(key_bytes as usize),
        KeyType::Cmac(bytes) => random(bytes),
        KeyType::Ed25519 | KeyType::MlDsa(_) => random(32),
        KeyType::SlhDsa(set) => set.generate(context.rng).ok_or(Error::Internal)?,
        KeyType::Rsa(bits) => compute(|| rsa_key::generate(bits))?,
        KeyType::Ecdsa(curve) => ecdsa::generate(curve)?,
        KeyType::MlKem(set) => {
            let pair = DecapsulationKey::generate(set.algorithm()).map_err(|_| Error::Internal)?;
            let public = pair.encapsulation_key().and_then(|key| key.key_bytes()).map_err(|_| Error::Internal)?;
            let key = pair.key_bytes().map_err(|_| Error::Internal)?.as_ref().to_vec();
            return Ok(new_version(context, kind, key, public.as_ref().to_vec()));
        }
        KeyType::External => return invalid("a key in an HSM gets a new version by external_key_ref, which names the new key"),
    };
    from_private(context, kind, key)
}

/// A version of a private key, or of a symmetric one, in the form of [`TransitKeyVersion::key`]; of Ed25519 and ML-DSA, its seed.
pub(crate) fn from_private(context: &Context<'_>, kind: KeyType, mut key: Vec<u8>) -> Result<TransitKeyVersion, Error> {
    let wrong = || Error::Invalid(format!("this is no private key of the type {}", kind.name().0));
    let public = match kind {
        KeyType::Cipher(_) | KeyType::Hmac | KeyType::Cmac(_) => Vec::new(),
        KeyType::Rsa(bits) => {
            let public = rsa_key::public_of(&key).ok_or_else(wrong)?;
            RsaKey::new(bits, &key, &public).ok_or_else(wrong)?;
            public
        }
        KeyType::Ecdsa(curve) => ecdsa::public_of(curve, &key).ok_or_else(wrong)?,
        KeyType::Ed25519 => {
            let pair = Ed25519KeyPair::from_seed_unchecked(&key).map_err(|_| wrong())?;
            let public = pair.public_key().as_ref().to_vec();
            key.extend_from_slice(&public);
            public
        }
        KeyType::MlDsa(set) => {
            let pair = PqdsaKeyPair::from_seed(set.signing(), &key).map_err(|_| {
                Error::Invalid(
                    "this is no private key of the type ml-dsa: it needs its seed, and an expanded form must follow from it".into(),
                )
            })?;
            pair.public_key().as_ref().to_vec()
        }
        KeyType::SlhDsa(set) => set.public_of(&key).ok_or_else(wrong)?,
        KeyType::MlKem(set) => {
            let is_short =
                || Error::Invalid("a private key of the type ml-kem must have its expanded form: a seed alone cannot be imported".into());
            let public_key = set.public_of(&key).ok_or_else(is_short)?.to_vec();
            let pair = TransitKeyVersion { key: key.clone(), public_key, ..TransitKeyVersion::default() };
            KeyVersion::new(kind, 1, pair).ok_or_else(wrong)?.stored.public_key
        }
        KeyType::External => return Err(wrong()),
    };
    Ok(new_version(context, kind, key, public))
}

/// A version of which only the public half is known.
pub(crate) fn from_public(context: &Context<'_>, kind: KeyType, public_key: Vec<u8>) -> Result<TransitKeyVersion, Error> {
    let version = new_version(context, kind, Vec::new(), public_key);
    let is_key = kind.is_asymmetric() && KeyVersion::new(kind, 1, version.clone()).is_some();
    if is_key { Ok(version) } else { invalid(format!("this is no public key of the type {}", kind.name().0)) }
}

fn new_version(context: &Context<'_>, kind: KeyType, key: Vec<u8>, public_key: Vec<u8>) -> TransitKeyVersion {
    let hmac_key = if kind == KeyType::Hmac { Vec::new() } else { generate_bytes::<32>(context.rng).to_vec() };
    TransitKeyVersion { key, public_key, hmac_key, created_ms: context.now.0, ..TransitKeyVersion::default() }
}

impl KeyVersion {
    /// Reads a record.
    pub(crate) fn decode(kind: KeyType, number: u32, record: &[u8]) -> Option<KeyVersion> {
        KeyVersion::new(kind, number, TransitKeyVersion::decode(record).ok()?)
    }

    /// Prepares a version; `None`: what is stored is no key of this type.
    pub(crate) fn new(kind: KeyType, number: u32, stored: TransitKeyVersion) -> Option<KeyVersion> {
        let material = match kind {
            KeyType::Cipher(cipher) => Material::Cipher(cipher, Cipher::new(cipher, &stored.key)?),
            KeyType::Rsa(bits) => Material::Rsa(Box::new(RsaKey::new(bits, &stored.key, &stored.public_key)?)),
            KeyType::Ecdsa(curve) => Material::Ecdsa(Box::new(EcdsaKey::new(curve, &stored.key, &stored.public_key)?)),
            KeyType::Ed25519 => {
                match stored.key.split_at_checked(32) {
                    Some((seed, public)) => {
                        Ed25519KeyPair::from_seed_and_public_key(seed, public).ok().filter(|_| public == stored.public_key)?;
                    }
                    None if !stored.key.is_empty() || stored.public_key.len() != 32 => return None,
                    None => {}
                }
                Material::Ed25519
            }
            KeyType::Hmac if !(HMAC_KEY_BYTES_MIN as usize..=HMAC_KEY_BYTES_MAX as usize).contains(&stored.key.len()) => return None,
            KeyType::Hmac => Material::Secret,
            KeyType::Cmac(bytes) => {
                let algorithm = match bytes {
                    16 => cmac::AES_128,
                    24 => cmac::AES_192,
                    _ => cmac::AES_256,
                };
                Material::Cmac(cmac::Key::new(algorithm, &stored.key).ok()?)
            }
            KeyType::MlDsa(set) => {
                ParsedPublicKey::new(set.verification(), &stored.public_key).ok()?;
                if !stored.key.is_empty() {
                    let pair = PqdsaKeyPair::from_seed(set.signing(), &stored.key).ok()?;
                    Some(pair).filter(|pair| pair.public_key().as_ref() == stored.public_key)?;
                }
                Material::MlDsa(set)
            }
            KeyType::SlhDsa(set) => set.is_pair(&stored.key, &stored.public_key).then_some(Material::SlhDsa(set))?,
            KeyType::MlKem(set) => {
                let (encapsulated, secret) = EncapsulationKey::new(set.algorithm(), &stored.public_key).ok()?.encapsulate().ok()?;
                let own = DecapsulationKey::new(set.algorithm(), &stored.key).ok()?.decapsulate(encapsulated).ok()?;
                Some(Material::MlKem(set)).filter(|_| own.as_ref() == secret.as_ref())?
            }
            KeyType::External => Material::External(Box::new(ExternalVersion::new(number, &stored)?)),
        };
        Some(KeyVersion { number, stored, material, uses: Uses::default() })
    }

    /// The key by which this version authenticates with HMAC. Old ones of other services have none: an empty one would be known to everybody.
    pub(crate) fn hmac_key(&self) -> Result<&[u8], Error> {
        match self.material {
            Material::Secret => Ok(&self.stored.key),
            _ if self.stored.hmac_key.is_empty() => invalid("no HMAC key exists for that key version"),
            _ => Ok(&self.stored.hmac_key),
        }
    }

    /// The key that a context gives (HKDF), in so many bytes.
    fn derived(&self, context: &[u8], length: usize) -> Result<Zeroizing<Vec<u8>>, Error> {
        if context.is_empty() {
            return invalid(MISSING_CONTEXT);
        }
        Ok(derive(&self.stored.key, context, length))
    }

    /// Encrypts. The result is what follows the version's number in a ciphertext.
    pub(crate) fn encrypt(&self, key: &TransitKey, rng: &dyn Rng, input: &Content<'_>) -> Result<Vec<u8>, Error> {
        match &self.material {
            Material::Cipher(kind, cipher) => {
                let mut nonce = vec![0; kind.nonce_bytes()];
                if !key.derived {
                    rng.fill(&mut nonce);
                    return Ok(cipher.encrypt(&nonce, input.associated_data, input.text));
                }
                let more = if key.convergent { NONCE_KEY_BYTES } else { 0 };
                let derived = self.derived(input.context, kind.key_bytes() + more)?;
                let (own, nonce_key) = derived.split_at(kind.key_bytes());
                if key.convergent {
                    let mac = convergent_mac(nonce_key, input);
                    nonce.copy_from_slice(&mac[..kind.nonce_bytes()]);
                } else {
                    rng.fill(&mut nonce);
                }
                let cipher = Cipher::new(*kind, own).ok_or(Error::Internal)?;
                Ok(cipher.encrypt(&nonce, input.associated_data, input.text))
            }
            Material::Rsa(rsa) => rsa.encrypt(&OAEP_SHA256_MGF1SHA256, input.text),
            Material::MlKem(set) => {
                let public = EncapsulationKey::new(set.algorithm(), &self.stored.public_key).map_err(|_| Error::Malformed)?;
                let (encapsulated, secret) = public.encapsulate().map_err(|_| Error::Internal)?;
                let mut sealed = encapsulated.as_ref().to_vec();
                let nonce: [u8; 12] = generate_bytes(rng);
                sealed.extend(ml_kem_cipher(secret.as_ref()).encrypt(&nonce, input.associated_data, input.text));
                Ok(sealed)
            }
            _ => Err(Error::Internal),
        }
    }

    /// Decrypts; `None`: it was not encrypted with this version, or for this context and these associated data.
    pub(crate) fn decrypt(&self, key: &TransitKey, input: &Content<'_>) -> Result<Option<SecretBytes>, Error> {
        match &self.material {
            Material::Cipher(kind, _) if key.derived => {
                let derived = self.derived(input.context, kind.key_bytes())?;
                let cipher = Cipher::new(*kind, &derived).ok_or(Error::Internal)?;
                Ok(cipher.decrypt(input.associated_data, input.text))
            }
            Material::Cipher(_, cipher) => Ok(cipher.decrypt(input.associated_data, input.text)),
            Material::Rsa(rsa) => rsa.decrypt(&OAEP_SHA256_MGF1SHA256, input.text),
            Material::MlKem(set) => {
                let Some((encapsulated, sealed)) = input.text.split_at_checked(set.ciphertext_bytes()) else { return Ok(None) };
                let own = DecapsulationKey::new(set.algorithm(), &self.stored.key).map_err(|_| Error::Malformed)?;
                let Ok(secret) = own.decapsulate(Ciphertext::from(encapsulated)) else { return Ok(None) };
                Ok(ml_kem_cipher(secret.as_ref()).decrypt(input.associated_data, sealed))
            }
            _ => Err(Error::Internal),
        }
    }

    /// Signs.
    pub(crate) fn sign(&self, key: &TransitKey, rng: &dyn Rng, input: &Signable, options: SignatureOptions) -> Result<Signature, Error> {
        let Signable { bytes: input, derivation: context, signature_context } = input;
        if self.stored.key.is_empty() {
            return invalid("requested version for signing does not contain a private part");
        }
        let alone = |bytes| Signature { bytes, public_key: None };
        match &self.material {
            Material::Rsa(rsa) => rsa.sign(rng, options.hash, options.padding, &options.digest(input)?).map(alone),
            Material::Ecdsa(ecdsa) => ecdsa.sign(options.marshaling, &options.digest(input)?).map(alone),
            Material::Ed25519 if key.derived => {
                let pair = self.derived_pair(context)?;
                let public_key = Some(pair.public_key().as_ref().to_vec());
                Ok(Signature { bytes: pair.sign(input).as_ref().to_vec(), public_key })
            }
            Material::Ed25519 => {
                let pair = Ed25519KeyPair::from_seed_unchecked(&self.stored.key[..32]).map_err(|_| Error::Malformed)?;
                Ok(alone(pair.sign(input).as_ref().to_vec()))
            }
            Material::MlDsa(set) => {
                let wrong_length = |_| Error::Invalid(format!("external ML-DSA mu must be {MU_BYTES} bytes, got {}", input.len()));
                let message = match options.is_mu {
                    true => ml_dsa::Message::Mu(input.as_slice().try_into().map_err(wrong_length)?),
                    false => ml_dsa::Message::Plain { bytes: input, context: signature_context },
                };
                set.sign(&self.stored.key, rng, message).map(alone).ok_or(Error::Malformed)
            }
            Material::SlhDsa(set) => set.sign(&self.stored.key, rng, input, signature_context, true).map(alone).ok_or(Error::Malformed),
            _ => Err(Error::Internal),
        }
    }

    /// Whether a signature is that of the input.
    pub(crate) fn verify(&self, key: &TransitKey, signed: &Signable, signature: &[u8], options: SignatureOptions) -> Result<bool, Error> {
        let Signable { bytes: input, derivation: context, signature_context } = signed;
        match &self.material {
            Material::Rsa(rsa) => rsa.verify(options.hash, options.padding, &options.digest(input)?, signature),
            Material::Ecdsa(ecdsa) => ecdsa.verify(options.marshaling, &options.digest(input)?, signature),
            Material::Ed25519 => {
                let public = self.ed25519_public(key, context)?;
                Ok(UnparsedPublicKey::new(&ED25519, public).verify(input, signature).is_ok())
            }
            Material::MlDsa(set) => Ok(set.verify(&self.stored.public_key, input, signature_context, signature)),
            Material::SlhDsa(set) => Ok(set.verify(&self.stored.public_key, input, signature_context, signature)),
            Material::External(external) => match &external.public {
                Some(public) => public.verify(key, signed, signature, options),
                None => invalid(format!("key type {} does not support verification", external.kind.name().0)),
            },
            _ => Err(Error::Internal),
        }
    }

    fn derived_pair(&self, context: &[u8]) -> Result<Ed25519KeyPair, Error> {
        Ed25519KeyPair::from_seed_unchecked(&self.derived(context, 32)?).map_err(|_| Error::Internal)
    }

    /// The public key of an Ed25519 key: of a derived one, the one that belongs to the context.
    pub(crate) fn ed25519_public(&self, key: &TransitKey, context: &[u8]) -> Result<Vec<u8>, Error> {
        if key.derived { Ok(self.derived_pair(context)?.public_key().as_ref().to_vec()) } else { Ok(self.stored.public_key.clone()) }
    }

    /// The CMAC of the input (NIST SP 800-38B).
    pub(crate) fn cmac(&self, input: &[u8]) -> Result<Vec<u8>, Error> {
        let Material::Cmac(key) = &self.material else { return Err(Error::Internal) };
        Ok(cmac::sign(key, input).map_err(|_| Error::Internal)?.as_ref().to_vec())
    }

    /// The key in an HSM; `None`: it is here.
    pub(crate) fn external(&self) -> Option<&ExternalVersion> {
        match &self.material {
            Material::External(external) => Some(external),
            _ => None,
        }
    }

    /// The RSA key; `None`: it is of another type.
    pub(crate) fn rsa(&self) -> Option<&RsaKey> {
        match &self.material {
            Material::Rsa(rsa) => Some(rsa),
            _ => None,
        }
    }
}

/// What is encrypted or decrypted.
pub(crate) struct Content<'a> {
    /// For keys with derivation.
    pub(crate) context: &'a [u8],
    pub(crate) associated_data: &'a [u8],
    pub(crate) text: &'a [u8],
}

impl SignatureOptions {
    pub(crate) fn digest(&self, input: &[u8]) -> Result<Vec<u8>, Error> {
        match self.hash {
            Some(hash) if !self.is_prehashed => Ok(hash.digest(input)),
            // Anybody can make a signature of no digest.
            Some(_) if !HashFunction::LENGTHS.contains(&input.len()) => {
                invalid(format!("the input has {} bytes: that is no digest", input.len()))
            }
            _ => Ok(input.to_vec()),
        }
    }
}

/// The nonce of a convergent encryption is the beginning of this. Without associated data it is that of Vault. With them it depends on them too: else the same text
/// with other data would have the same nonce, and two such ciphertexts are enough to forge others.
fn convergent_mac(nonce_key: &[u8], input: &Content<'_>) -> Vec<u8> {
    if input.associated_data.is_empty() {
        return HashFunction::Sha2_256.hmac(nonce_key, input.text);
    }
    let length = (input.associated_data.len() as u64).to_be_bytes();
    let bound = Zeroizing::new([&length[..], input.associated_data, input.text].concat());
    HashFunction::Sha2_256.hmac(&derive(nonce_key, CONVERGENT_LABEL, 32), &bound)
}

fn ml_kem_cipher(secret: &[u8]) -> Cipher {
    Cipher::new(CipherType::Aes256Gcm, &derive(secret, ML_KEM_LABEL, 32)).expect("32 bytes were derived")
}
