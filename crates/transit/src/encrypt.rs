//! Encryption and decryption.
//!
//! Always: a nonce is never the caller's (CVE-2023-4680). A key whose nonces are 96 random bits is rotated long before it has encrypted 2³² messages (NIST SP
//! 800-38D, section 8.3): each node counts them, and adds its count to the version's record from time to time.

use std::sync::{Mutex, PoisonError};

use backend::route::FieldKind;
use backend::{Answer, Context, Error, Fields, Job, Operation, OptionalParameter, Outcome, parameter_group, put, request};
use barrier::Plan;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::Zeroizing;
use serde::Serialize;

use crate::batch::{Batch, Inputs, PartialStatus};
use crate::encoding::{decode, decode_context, split_version, versioned};
use crate::invalid;
use crate::key::{FoundVersion, Key, version_record};
use crate::key_type::KeyType;
use crate::keys::NewKey;
use crate::version::{self, Content, Uses};

const NOT_FOUND: &str = "encryption key not found";
/// A node adds its count to the version's record when it has reached this. What it has not added is lost when it stops.
const USES_SAVED_AT: u64 = 1 << 16;
/// A version that has encrypted so many messages is replaced: half of what is allowed, since some are not counted.
const USES_MAX: u64 = 1 << 31;

parameter_group! {
    /// What is encrypted.
    pub(super) struct Plaintext {
        /// The text, in base64.
        body plaintext: Option<Zeroizing<String>>,
        /// For a key with derivation: the context, in base64. Decryption needs the same.
        body context: Option<Zeroizing<String>>,
        /// Data in base64 that are not encrypted, but without which the ciphertext cannot be decrypted.
        body associated_data: Option<Zeroizing<String>>,
        /// The version of the key. By default the latest.
        body key_version: Option<i64>,
        /// Of RSA keys: only oaep, which is the default.
        body padding_scheme: Option<Oaep>,
    }
}

parameter_group! {
    /// What is decrypted.
    pub(super) struct Ciphertext {
        /// The ciphertext, as it was returned.
        body ciphertext: Option<Zeroizing<String>>,
        /// The context with which it was encrypted, in base64.
        body context: Option<Zeroizing<String>>,
        /// The associated data with which it was encrypted, in base64.
        body associated_data: Option<Zeroizing<String>>,
        /// Of RSA keys: only oaep, which is the default.
        body padding_scheme: Option<Oaep>,
    }
}

parameter_group! {
    /// What is encrypted again.
    pub(super) struct Rewrapped {
        /// The ciphertext, as it was returned.
        body ciphertext: Option<Zeroizing<String>>,
        /// The context with which it was encrypted, in base64.
        body context: Option<Zeroizing<String>>,
        /// The associated data with which it was encrypted, in base64.
        body associated_data: Option<Zeroizing<String>>,
        /// The new version of the key. By default the latest.
        body key_version: Option<i64>,
        /// Of RSA keys: only oaep, which is the default.
        body decrypt_padding_scheme: Option<Oaep>,
        /// Of RSA keys: only oaep, which is the default.
        body encrypt_padding_scheme: Option<Oaep>,
    }
}

request! {
    /// Encrypts. Creates the key if there is none, which needs the capability create.
    pub(super) struct Encrypt {
        path name: String,
        group input: Plaintext,
        /// Several texts, each with the parameters of a single one and a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
        /// The HTTP status if some texts of a batch were encrypted and others were not. 400 by default.
        body partial_failure_response_code: Option<i64>,
        /// The type of a key that is created. aes256-gcm96 by default.
        body r#type: Option<String>,
        /// Whether a key that is created is convergent: the same text and context always give the same ciphertext.
        body convergent_encryption: Option<bool>,
    }

    /// Decrypts.
    pub(super) struct Decrypt {
        path name: String,
        group input: Ciphertext,
        /// Several ciphertexts, each with the parameters of a single one and a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
        /// The HTTP status if some ciphertexts of a batch were decrypted and others were not. 400 by default.
        body partial_failure_response_code: Option<i64>,
    }

    /// Encrypts ciphertexts with a newer version of the key, without showing the text.
    pub(super) struct Rewrap {
        path name: String,
        group input: Rewrapped,
        /// Several ciphertexts, each with the parameters of a single one and a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
    }

    /// Generates a key for use elsewhere, and returns it encrypted.
    pub(super) struct DataKey {
        path kind: String,
        path name: String,
        /// The key's length: 128, 256 (the default) or 512.
        body bits: Option<u64>,
        /// For a key with derivation: the context, in base64.
        body context: Option<Zeroizing<String>>,
        /// Data in base64 without which the ciphertext cannot be decrypted.
        body associated_data: Option<Zeroizing<String>>,
        /// The version of the key that encrypts. By default the latest.
        body key_version: Option<i64>,
        /// Of RSA keys: only oaep, which is the default.
        body padding_scheme: Option<Oaep>,
    }
}

/// The one padding of RSA encryption. Vault also has PKCS #1 v1.5, with which a caller who may decrypt can sign (Bleichenbacher, CRYPTO 1998).
#[derive(Clone, Copy)]
pub(super) struct Oaep;

impl OptionalParameter for Oaep {
    const KIND: FieldKind = FieldKind::Text;

    fn read_optional(fields: &Fields<'_>, name: &'static str) -> Result<Option<Oaep>, Error> {
        match fields.text(name)? {
            None | Some("") => Ok(None),
            Some("oaep") => Ok(Some(Oaep)),
            Some(_) => Err(Error::in_field(name, "must be oaep: pkcs1v15 is not supported, because it is not safe")),
        }
    }
}

/// The answer to an encryption.
#[derive(Serialize)]
struct Encrypted {
    ciphertext: String,
    key_version: u32,
}

fn text(text: &Option<Zeroizing<String>>) -> &str {
    text.as_ref().map_or("", |text| text.as_str())
}

/// Encryptions of one request: which versions they used, and how often.
#[derive(Default)]
struct Used {
    versions: Mutex<Vec<(FoundVersion, u64)>>,
}

impl Used {
    fn note(&self, found: FoundVersion) {
        let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        match versions.iter_mut().find(|(known, _)| known.version.number == found.version.number) {
            Some((_, count)) => *count += 1,
            None => versions.push((found, 1)),
        }
    }

    /// Counts them. From time to time, this plans to add the count to the record, and to rotate a key that was used too often.
    fn finish(self, context: &Context<'_>, key: &Key, mut outcome: Outcome) -> Result<Outcome, Error> {
        if !key.kind.has_short_nonces() || key.settings.derived {
            return Ok(outcome);
        }
        let versions = self.versions.into_inner().unwrap_or_else(PoisonError::into_inner);
        let counted = versions.into_iter().map(|(found, count)| (found.version.uses.add(count), found));
        // One at a time: the others are counted by the next requests.
        let Some((uses, found)) = counted.max_by_key(|(uses, _)| *uses).filter(|(uses, _)| *uses >= USES_SAVED_AT) else {
            return Ok(outcome);
        };
        if !outcome.plan.is_empty() {
            return Ok(outcome);
        }
        let Some(saving) = Uses::begin_saving(&found.version) else { return Ok(outcome) };
        let mut stored = found.version.stored.clone();
        stored.encryptions += uses;
        let record = version_record(&key.name, found.version.number);
        let is_worn = stored.encryptions >= USES_MAX && found.version.number == key.settings.latest_version;
        outcome.plan.expect(record.clone(), found.revision);
        put(&mut outcome.plan, record, &stored);
        if is_worn {
            if key.settings.imported && !key.settings.imported_rotation_allowed {
                tracing::warn!(
                    mount = context.mount.path,
                    "an imported key has encrypted more than 2^31 messages and does not allow rotation: import a new version"
                );
            } else {
                let (_, jobs): (_, Vec<Job>) = key.rotate(context, false, &mut outcome.plan)?;
                outcome.jobs.extend(jobs);
            }
        }
        // Whether it is committed or not: another request can save the count then.
        outcome.continues = Some(Box::new(move || {
            drop(saving);
            false
        }));
        Ok(outcome)
    }
}

/// Encrypts with one version of a key.
async fn encrypt(context: &Context<'_>, key: &Key, input: &Plaintext, plaintext: &[u8], used: &Used) -> Result<Encrypted, Error> {
    if !key.kind.encrypts() {
        return invalid(format!("message encryption not supported for key type {}", key.kind.name().0));
    }
    check_associated_data(key, &input.associated_data)?;
    check_padding(key, input.padding_scheme)?;
    let found = key.version_for(context, input.key_version, "encryption")?;
    let is_old = found.version.number < key.settings.latest_version;
    if is_old && found.version.stored.encryptions >= USES_MAX {
        return invalid("this version has encrypted as many messages as is safe: use the latest one");
    }
    let content = Content {
        context: &decode_context(input.context.as_ref().map(|text| text.as_str()))?,
        associated_data: &decode(text(&input.associated_data))?,
        text: plaintext,
    };
    let sealed = match found.version.external() {
        Some(external) => external.encrypt(context, &content).await?,
        None => found.version.encrypt(&key.settings, context.rng, &content)?,
    };
    let number = found.version.number;
    used.note(found);
    Ok(Encrypted { ciphertext: versioned(number, &sealed), key_version: number })
}

async fn decrypt(context: &Context<'_>, key: &Key, input: &Ciphertext) -> Result<crypto::SecretBytes, Error> {
    key.check_not_deleted()?;
    if !key.kind.encrypts() {
        return invalid(format!("message decryption not supported for key type {}", key.kind.name().0));
    }
    check_associated_data(key, &input.associated_data)?;
    check_padding(key, input.padding_scheme)?;
    let ciphertext = text(&input.ciphertext);
    if ciphertext.is_empty() {
        return invalid("missing ciphertext to decrypt");
    }
    let (number, encoded) = split_version(ciphertext, "ciphertext")?;
    let found = key.version_of(context, number, "ciphertext")?;
    let sealed = decode(encoded).map_err(|_| Error::Invalid("invalid ciphertext: could not decode base64".into()))?;
    let content = Content {
        context: &decode_context(input.context.as_ref().map(|text| text.as_str()))?,
        associated_data: &decode(text(&input.associated_data))?,
        text: &sealed,
    };
    if let Some(external) = found.version.external() {
        return external.decrypt(context, &content).await;
    }
    let plaintext = found.version.decrypt(&key.settings, &content)?;
    plaintext.ok_or_else(|| Error::Invalid("cipher: message authentication failed".into()))
}

fn check_padding(key: &Key, padding: Option<Oaep>) -> Result<(), Error> {
    match (padding, key.kind) {
        (None, _) | (_, KeyType::Rsa(_) | KeyType::External) => Ok(()),
        (Some(Oaep), kind) => invalid(format!("padding_scheme is for RSA keys, and this one is of the type {}", kind.name().0)),
    }
}

fn check_associated_data(key: &Key, associated_data: &Option<Zeroizing<String>>) -> Result<(), Error> {
    if text(associated_data).is_empty() || key.kind.takes_associated_data() {
        return Ok(());
    }
    invalid(format!("associated_data provided for non-AEAD cipher suite {}", key.kind.name().0))
}

/// All inputs have a context, or none: a batch is for one kind of key.
fn have_context<'a>(mut contexts: impl Iterator<Item = &'a Option<Zeroizing<String>>>) -> Result<bool, Error> {
    let first = contexts.next().is_some_and(|context| !text(context).is_empty());
    if contexts.any(|context| text(context).is_empty() == first) {
        return invalid("context should be set either in all the request blocks or in none");
    }
    Ok(first)
}

impl Plaintext {
    fn decode(&self) -> Result<Zeroizing<Vec<u8>>, Error> {
        decode(self.plaintext.as_ref().ok_or_else(|| Error::Invalid("missing plaintext to encrypt".into()))?)
    }
}

impl Encrypt {
    /// Plans the key, which does not exist yet.
    fn create_key(&self, context: &Context<'_>, has_context: bool, plan: &mut Plan) -> Result<(Key, Vec<Job>), Error> {
        if crate::settings::is_upsert_disabled(context)? {
            return invalid(NOT_FOUND);
        }
        let convergent = self.convergent_encryption.unwrap_or_default();
        if convergent && !has_context {
            return invalid("convergent encryption requires derivation to be enabled, so context is required");
        }
        let kind = self.r#type.as_deref().unwrap_or("aes256-gcm96");
        let new =
            NewKey { kind, parameter_set: "", derived: has_context, convergent, auto_rotate_period: Default::default(), key_bytes: None };
        let (kind, settings) = new.check()?;
        if !matches!(kind, KeyType::Cipher(_)) {
            return invalid(format!("key type {} not supported for this operation", kind.name().0));
        }
        let first = version::generate(context, kind, 0)?;
        Key::create(context, &self.name, settings, first, plan)
    }
}

#[boxed::boxed]
impl Operation for Encrypt {
    fn is_create(&self, context: &Context<'_>) -> Result<Option<bool>, Error> {
        Ok(Some(Key::find(context, &self.name)?.is_none()))
    }

    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let status = PartialStatus::asked(self.partial_failure_response_code)?;
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        let has_context = have_context(inputs.iter().map(|input| &input.context))?;
        let mut plan = Plan::new();
        let (key, jobs) = match Key::find(context, &self.name)? {
            Some(key) => (key, Vec::new()),
            None => {
                // No key is generated for what cannot be encrypted.
                if let Inputs::Single(input) = &inputs {
                    input.decode()?;
                }
                self.create_key(context, has_context, &mut plan)?
            }
        };
        let (key, used) = (&key, Used::default());
        let note = &used;
        let answer =
            inputs.answer(status, || None, |input| async move { encrypt(context, key, input, &input.decode()?, note).await }).await?;
        used.finish(context, key, Outcome { jobs, ..Outcome::written(plan, answer) })
    }
}

#[boxed::boxed]
impl Operation for Decrypt {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        #[derive(Serialize)]
        struct Decrypted {
            plaintext: String,
        }
        let status = PartialStatus::asked(self.partial_failure_response_code)?;
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        have_context(inputs.iter().map(|input| &input.context))?;
        let key = Key::existing(context, &self.name, NOT_FOUND)?;
        let key = &key;
        let failed = || Some(Decrypted { plaintext: String::new() });
        let answer = inputs
            .answer(status, failed, |input| async move {
                // EXPOSE: the caller may decrypt it.
                Ok(Decrypted { plaintext: STANDARD.encode(decrypt(context, key, input).await?.expose()) })
            })
            .await?;
        Ok(Outcome::answer(answer))
    }
}

#[boxed::boxed]
impl Operation for Rewrap {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        have_context(inputs.iter().map(|input| &input.context))?;
        let key = Key::existing(context, &self.name, NOT_FOUND)?;
        let (key, used) = (&key, Used::default());
        let note = &used;
        let answer = inputs
            .answer(
                PartialStatus::Success,
                || None,
                |input| async move {
                    let Rewrapped {
                        ciphertext,
                        context: derivation,
                        associated_data,
                        key_version,
                        decrypt_padding_scheme,
                        encrypt_padding_scheme,
                    } = input;
                    let old = Ciphertext {
                        ciphertext: ciphertext.clone(),
                        context: derivation.clone(),
                        associated_data: associated_data.clone(),
                        padding_scheme: *decrypt_padding_scheme,
                    };
                    let plaintext = decrypt(context, key, &old).await?;
                    let new = Plaintext {
                        plaintext: None,
                        context: derivation.clone(),
                        associated_data: associated_data.clone(),
                        key_version: *key_version,
                        padding_scheme: *encrypt_padding_scheme,
                    };
                    // EXPOSE: it is encrypted again.
                    encrypt(context, key, &new, plaintext.expose(), note).await
                },
            )
            .await?;
        used.finish(context, key, Outcome::answer(answer))
    }
}

#[boxed::boxed]
impl Operation for DataKey {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        #[derive(Serialize)]
        struct Generated {
            #[serde(flatten)]
            encrypted: Encrypted,
            #[serde(skip_serializing_if = "Option::is_none")]
            plaintext: Option<String>,
        }
        let is_shown = match self.kind.as_str() {
            "plaintext" => true,
            "wrapped" => false,
            _ => return invalid("Invalid path, must be 'plaintext' or 'wrapped'"),
        };
        let length = match self.bits.unwrap_or(256) {
            128 => 16,
            256 => 32,
            512 => 64,
            _ => return invalid("invalid bit length (use 128, 256 or 512)"),
        };
        let key = Key::existing(context, &self.name, NOT_FOUND)?;
        let mut generated = Zeroizing::new(vec![0; length]);
        context.rng.fill(&mut generated);
        let input = Plaintext {
            plaintext: None,
            context: self.context.clone(),
            associated_data: self.associated_data.clone(),
            key_version: self.key_version,
            padding_scheme: self.padding_scheme,
        };
        let used = Used::default();
        let encrypted = encrypt(context, &key, &input, &generated, &used).await?;
        let plaintext = is_shown.then(|| STANDARD.encode(&*generated));
        let answer = Answer::data(&Generated { encrypted, plaintext });
        used.finish(context, &key, Outcome::answer(answer))
    }
}
