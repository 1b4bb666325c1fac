//! Signatures, HMACs and CMACs, and whether they are right.

use backend::{Context, Error, Operation, Outcome, parameter_group, request};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use crypto::Zeroizing;
use serde::Serialize;

use crate::batch::{Batch, Inputs, PartialStatus};
use crate::ecdsa::Marshaling;
use crate::encoding::{decode, decode_context, decode_url, split_version, versioned};
use crate::hash::HashFunction;
use crate::invalid;
use crate::key::Key;
use crate::key_type::KeyType;
use crate::rsa_key::{Padding, Salt};
use crate::slh_dsa;
use crate::version::{Signable, Signature, SignatureOptions};

const DEFAULT_HASH: &str = "sha2-256";
/// OpenBao's name for an input that is the μ of ML-DSA.
const MU: &str = "mldsa-mu";
/// FIPS 204, algorithm 2, and FIPS 205, algorithm 22.
const SIGNATURE_CONTEXT_BYTES_MAX: usize = 255;

parameter_group! {
    /// What is signed.
    pub(super) struct Signed {
        /// The input, in base64.
        body input: Option<Zeroizing<String>>,
        /// For a key with derivation: the context, in base64.
        body context: Option<Zeroizing<String>>,
        /// For ml-dsa and slh-dsa: what the signature is for, in base64, up to 255 bytes. It is valid only with the same. Beside batch_input, it is for all inputs that have none.
        body signature_context: Option<String>,
    }
}

parameter_group! {
    /// What is authenticated.
    pub(super) struct Authenticated {
        /// The input, in base64.
        body input: Option<Zeroizing<String>>,
    }
}

parameter_group! {
    /// What is verified.
    pub(super) struct Verified {
        /// The input, in base64.
        body input: Option<Zeroizing<String>>,
        /// For a key with derivation: the context, in base64.
        body context: Option<Zeroizing<String>>,
        /// For ml-dsa and slh-dsa: what the signature is for, in base64, up to 255 bytes. It is valid only with the same. Beside batch_input, it is for all inputs that have none.
        body signature_context: Option<String>,
        /// The signature, as it was returned.
        body signature: Option<String>,
        /// The HMAC, as it was returned.
        body hmac: Option<String>,
        /// The CMAC, as it was returned.
        body cmac: Option<String>,
    }
}

parameter_group! {
    /// How signatures are made.
    pub(super) struct Options {
        /// The hash function: sha1, sha2-224, sha2-256 (the default), sha2-384, sha2-512, sha3-224, sha3-256, sha3-384 or sha3-512. With none, an RSA key signs the input as it is: this needs prehashed and pkcs1v15. Keys that hash by themselves, such as ed25519, ignore it. With mldsa-mu and prehashed, an ML-DSA key signs the external mu of FIPS 204.
        body hash_algorithm: Option<String>,
        /// The old name of hash_algorithm.
        body algorithm: Option<String>,
        /// Whether the input is a digest already. False by default.
        body prehashed: Option<bool>,
        /// Of RSA keys: pss, which is the default, or pkcs1v15.
        body signature_algorithm: Option<String>,
        /// How the signature is written: asn1, which is the default, or jws, as JSON Web Signatures have it.
        body marshaling_algorithm: Option<String>,
        /// The length of the salt with pss: auto (the default: as long as possible; when verifying, any), hash (as long as the digest), or a number of bytes.
        body salt_length: Option<String>,
    }
}

request! {
    /// Signs.
    pub(super) struct Sign {
        path name: String,
        path url_algorithm: Option<String>,
        group input: Signed,
        group options: Options,
        /// The version of the key. By default the latest.
        body key_version: Option<i64>,
        /// Several inputs, each with the parameters of a single one and a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
    }

    /// Verifies a signature, an HMAC or a CMAC.
    pub(super) struct Verify {
        path name: String,
        path url_algorithm: Option<String>,
        group input: Verified,
        group options: Options,
        /// Bytes of the CMAC, if it was made shorter. 16 by default.
        body mac_length: Option<u64>,
        /// Several inputs, each with the parameters of a single one and a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
    }

    /// Computes the HMAC of an input. Keys of every type can.
    pub(super) struct ComputeHmac {
        path name: String,
        path url_algorithm: Option<String>,
        group input: Authenticated,
        /// The hash function: sha2-256 by default.
        body algorithm: Option<String>,
        /// The version of the key. By default the latest.
        body key_version: Option<i64>,
        /// Several inputs, each with a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
    }

    /// Computes the CMAC of an input.
    pub(super) struct ComputeCmac {
        path name: String,
        path url_mac_length: Option<String>,
        group input: Authenticated,
        /// Bytes of the CMAC, 8 to 16. 16 by default.
        body mac_length: Option<u64>,
        /// The version of the key. By default the latest.
        body key_version: Option<i64>,
        /// Several inputs, each with a reference of your choice, which comes back with its result.
        body batch_input: Option<Batch>,
    }
}

impl Options {
    /// What applies to a key. `url_algorithm` goes before the parameters.
    fn check(&self, kind: KeyType, url_algorithm: Option<&str>) -> Result<SignatureOptions, Error> {
        let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
        let name = url_algorithm.map(str::to_owned).or(given(&self.hash_algorithm)).or(given(&self.algorithm));
        let name = name.unwrap_or_else(|| DEFAULT_HASH.to_owned());
        let hash = match name.as_str() {
            "none" | MU => None,
            name => Some(HashFunction::by_name(name).ok_or_else(|| Error::Invalid(format!("invalid hash algorithm {name:?}")))?),
        };
        let marshaling = match self.marshaling_algorithm.as_deref().unwrap_or_default() {
            "" | "asn1" => Marshaling::Asn1,
            "jws" => Marshaling::Jws,
            other => return invalid(format!("invalid marshaling type {other:?}")),
        };
        let salt = self.salt()?;
        let is_prehashed = self.prehashed.unwrap_or_default();
        let is_mu = name == MU;
        if is_mu && !(is_prehashed && matches!(kind, KeyType::MlDsa(_))) {
            return invalid("hash_algorithm=mldsa-mu requires prehashed=true and a ML-DSA compatible key");
        }
        if is_prehashed && matches!(kind, KeyType::SlhDsa(_)) {
            return invalid("an slh-dsa key signs messages, not digests (leave out prehashed)");
        }
        let algorithm = self.signature_algorithm.as_deref().unwrap_or_default();
        if hash.is_none() && matches!(kind, KeyType::Rsa(_) | KeyType::Ecdsa(_)) && (!is_prehashed || algorithm != "pkcs1v15") {
            return invalid("hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15");
        }
        let padding = match algorithm {
            "" | "pss" => Padding::Pss(salt),
            "pkcs1v15" => Padding::Pkcs1v15,
            other if matches!(kind, KeyType::Rsa(_)) => {
                return Err(Error::Failed(format!("unsupported rsa signature algorithm {other}")));
            }
            _ => Padding::Pkcs1v15,
        };
        Ok(SignatureOptions { hash, is_prehashed, is_mu, padding, marshaling })
    }

    /// The length of the salt. As with Go's library, 0 means auto, and -1 hash.
    fn salt(&self) -> Result<Salt, Error> {
        let text = self.salt_length.as_deref().unwrap_or_default().to_ascii_lowercase();
        match text.as_str() {
            "" | "auto" => return Ok(Salt::Auto),
            "hash" => return Ok(Salt::Digest),
            _ => {}
        }
        match text.parse::<i64>() {
            Ok(0) => Ok(Salt::Auto),
            Ok(-1) => Ok(Salt::Digest),
            Ok(bytes) => usize::try_from(bytes).map(Salt::Bytes).map_err(|_| Error::Invalid(format!("salt length is invalid: {bytes}"))),
            Err(_) => invalid(format!("salt length neither 'auto', 'hash', nor an int: {text}")),
        }
    }
}

impl Marshaling {
    fn encode(self, signature: &[u8]) -> String {
        match self {
            Marshaling::Asn1 => STANDARD.encode(signature),
            Marshaling::Jws => URL_SAFE_NO_PAD.encode(signature),
        }
    }

    fn decode(self, text: &str) -> Result<Vec<u8>, Error> {
        let decoded = match self {
            Marshaling::Asn1 => decode(text).ok().map(|signature| signature.to_vec()),
            Marshaling::Jws => decode_url(text),
        };
        decoded.ok_or_else(|| Error::Invalid("invalid base64 signature value".into()))
    }
}

fn decode_input(text: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    decode(text).map_err(|error| Error::Invalid(format!("unable to decode input as base64: {error}")))
}

/// The input of a request, which may be empty; in a batch, it must be there.
fn input_of(text: &Option<Zeroizing<String>>, is_batch: bool, missing: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    match text {
        Some(text) => decode_input(text),
        None if is_batch => invalid(missing),
        None => Ok(Zeroizing::default()),
    }
}

/// An input with its two contexts, which are given in base64.
fn signable(
    kind: KeyType,
    options: SignatureOptions,
    bytes: Zeroizing<Vec<u8>>,
    derivation: &Option<Zeroizing<String>>,
    signature_context: Option<&String>,
) -> Result<Signable, Error> {
    let wrong = |text| Error::in_field("signature_context", text);
    let signature_context = decode(signature_context.map_or("", String::as_str)).map_err(|_| wrong("must be base64"))?;
    match signature_context.len() {
        0 => {}
        _ if !matches!(kind, KeyType::MlDsa(_) | KeyType::SlhDsa(_)) => {
            return Err(wrong("is for keys of the types ml-dsa and slh-dsa only"));
        }
        _ if options.is_mu => return Err(wrong("is a part of mu already (leave it out)")),
        1..=SIGNATURE_CONTEXT_BYTES_MAX => {}
        _ => return Err(wrong("must have at most 255 bytes")),
    }
    Ok(Signable { bytes, derivation: decode_context(derivation.as_ref().map(|text| text.as_str()))?, signature_context })
}

#[boxed::boxed]
impl Operation for Sign {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        #[derive(Serialize)]
        struct Made {
            key_version: u32,
            #[serde(skip_serializing_if = "Option::is_none")]
            signature: Option<String>,
            #[serde(skip_serializing_if = "Option::is_none")]
            public_key: Option<String>,
            /// As it is called in a batch.
            #[serde(skip_serializing_if = "Option::is_none")]
            publickey: Option<String>,
        }
        let key = Key::existing(context, &self.name, "signing key not found")?;
        if !key.kind.signs() {
            return invalid(format!("key type {} does not support signing", key.kind.name().0));
        }
        let options = self.options.check(key.kind_in_use(context)?, self.url_algorithm.as_deref())?;
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        if matches!(key.kind, KeyType::SlhDsa(_)) && inputs.iter().count() > slh_dsa::BATCH_INPUTS_MAX {
            return invalid(format!(
                "an slh-dsa key signs at most {} inputs in one request (send smaller batches)",
                slh_dsa::BATCH_INPUTS_MAX
            ));
        }
        let is_batch = self.batch_input.is_some();
        let failed = || Some(Made { key_version: 0, signature: None, public_key: None, publickey: None });
        let key = &key;
        let answer = inputs
            .answer(PartialStatus::Success, failed, |input| async move {
                let bytes = input_of(&input.input, is_batch, "missing input")?;
                let purpose = input.signature_context.as_ref().or(self.input.signature_context.as_ref());
                let signed = signable(key.kind, options, bytes, &input.context, purpose)?;
                let _turn = slh_dsa::take_turn(key.kind).await;
                let version = key.version_for(context, self.key_version, "signing")?.version;
                let signature = match version.external() {
                    Some(external) => {
                        let signature = external.sign(context, &signed.bytes, options).await?;
                        if !version.verify(&key.settings, &signed, &signature, options)? {
                            return Err(Error::Failed(
                                "the HSM has signed with another key than this version's (was it replaced there?)".into(),
                            ));
                        }
                        Signature { bytes: signature, public_key: None }
                    }
                    None => version.sign(&key.settings, context.rng, &signed, options)?,
                };
                let public_key = signature.public_key.map(|key| STANDARD.encode(key));
                let (public_key, publickey) = if is_batch { (None, public_key) } else { (public_key, None) };
                let text = format!("vault:v{}:{}", version.number, options.marshaling.encode(&signature.bytes));
                Ok(Made { key_version: version.number, signature: Some(text), public_key, publickey })
            })
            .await?;
        Ok(Outcome::answer(answer))
    }
}

/// By what an input is verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Proof {
    Signature,
    Hmac,
    Cmac,
}

impl Proof {
    const ALL: [(Proof, &'static str); 3] = [(Proof::Signature, "signature"), (Proof::Hmac, "hmac"), (Proof::Cmac, "cmac")];

    fn of(self, input: &Verified) -> Option<&str> {
        match self {
            Proof::Signature => input.signature.as_deref(),
            Proof::Hmac => input.hmac.as_deref(),
            Proof::Cmac => input.cmac.as_deref(),
        }
    }

    /// The one kind of proof that all inputs bring.
    fn find(inputs: &Inputs<'_, Verified>) -> Result<Proof, Error> {
        let brings = |proof: Proof| inputs.iter().any(|input| proof.of(input).is_some());
        let found: Vec<_> = Proof::ALL.into_iter().filter(|(proof, _)| brings(*proof)).collect();
        let is_batch = matches!(inputs, Inputs::Batch(_));
        match (found.as_slice(), is_batch) {
            ([(proof, name)], _) => {
                if inputs.iter().any(|input| proof.of(input).is_none()) {
                    return invalid(format!("some elements of batch_input are missing '{name}'"));
                }
                Ok(*proof)
            }
            ([], false) => invalid("neither a 'signature' nor an 'hmac' were given to verify"),
            ([], true) => invalid("no batch_input elements have 'signature' or 'hmac'"),
            (_, false) => invalid("provide one of 'signature' or 'hmac'"),
            (_, true) => invalid("elements of batch_input must all provide 'signature' or all provide 'hmac'"),
        }
    }
}

#[boxed::boxed]
impl Operation for Verify {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        #[derive(Serialize)]
        struct Checked {
            valid: bool,
        }
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        let proof = Proof::find(&inputs)?;
        let missing = if proof == Proof::Signature { "signature verification key not found" } else { "encryption key not found" };
        let key = Key::existing(context, &self.name, missing)?;
        key.check_not_deleted()?;
        let is_batch = self.batch_input.is_some();
        let verify = &self.verifier(context, &key, proof)?;
        let answer = inputs
            .answer(
                PartialStatus::Success,
                || Some(Checked { valid: false }),
                |input| async move {
                    let bytes = input_of(&input.input, is_batch, "missing input")?;
                    Ok(Checked { valid: verify(input, bytes, proof.of(input).unwrap_or_default())? })
                },
            )
            .await?;
        Ok(Outcome::answer(answer))
    }
}

type Verifier<'a> = Box<dyn Fn(&Verified, Zeroizing<Vec<u8>>, &str) -> Result<bool, Error> + Send + Sync + 'a>;

impl Verify {
    /// Checks what all inputs have in common, and returns what verifies one.
    fn verifier<'a>(&'a self, context: &'a Context<'_>, key: &'a Key, proof: Proof) -> Result<Verifier<'a>, Error> {
        match proof {
            Proof::Signature => {
                if !key.kind.signs() {
                    return invalid(format!("key type {} does not support verification", key.kind.name().0));
                }
                let options = self.options.check(key.kind_in_use(context)?, self.url_algorithm.as_deref())?;
                if options.is_mu {
                    return invalid("hash_algorithm=mldsa-mu does not support verification");
                }
                Ok(Box::new(move |input, bytes, signature| {
                    let (number, encoded) = split_version(signature, "signature")?;
                    let version = key.version_of(context, number, "signature")?.version;
                    let signature = options.marshaling.decode(encoded)?;
                    let purpose = input.signature_context.as_ref().or(self.input.signature_context.as_ref());
                    version.verify(&key.settings, &signable(key.kind, options, bytes, &input.context, purpose)?, &signature, options)
                }))
            }
            Proof::Hmac => {
                let name = [self.url_algorithm.as_deref(), self.options.hash_algorithm.as_deref(), self.options.algorithm.as_deref()];
                let hash = hmac_hash(name.into_iter().flatten().find(|name| !name.is_empty()))?;
                Ok(Box::new(move |_, bytes, hmac| {
                    let (number, encoded) = split_version(hmac, "HMAC to verify")?;
                    let version = key.version_of(context, number, "HMAC")?.version;
                    let hmac = decode(encoded)
                        .map_err(|error| Error::Invalid(format!("unable to decode verification HMAC as base64: {error}")))?;
                    Ok(crypto::constant_time_eq(&hash.hmac(version.hmac_key()?, &bytes), &hmac))
                }))
            }
            Proof::Cmac => {
                check_cmac(key)?;
                Ok(Box::new(move |_, bytes, cmac| {
                    let (number, encoded) = split_version(cmac, "CMAC to verify")?;
                    let version = key.version_of(context, number, "CMAC")?.version;
                    let cmac = decode(encoded)
                        .map_err(|error| Error::Invalid(format!("unable to decode verification CMAC as base64: {error}")))?;
                    let computed = version.cmac(&bytes)?;
                    // A caller who has asked for a shorter one must say so: else one byte would be enough.
                    let length = cmac_length(self.url_algorithm.as_deref(), self.mac_length)?;
                    Ok(crypto::constant_time_eq(&computed[..length], &cmac))
                }))
            }
        }
    }
}

fn hmac_hash(name: Option<&str>) -> Result<HashFunction, Error> {
    let name = name.unwrap_or(DEFAULT_HASH);
    HashFunction::by_name(name)
        .ok_or_else(|| Error::Invalid(format!("unsupported algorithm {name:?} (use one of {})", HashFunction::NAMES.join(", "))))
}

#[boxed::boxed]
impl Operation for ComputeHmac {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        #[derive(Serialize)]
        struct Made {
            hmac: String,
        }
        let key = Key::existing(context, &self.name, "encryption key not found")?;
        let hash =
            hmac_hash([self.url_algorithm.as_deref(), self.algorithm.as_deref()].into_iter().flatten().find(|name| !name.is_empty()))?;
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        let key = &key;
        let answer = inputs
            .answer(
                PartialStatus::Success,
                || None,
                |input| async move {
                    let bytes = input_of(&input.input, true, "missing input for HMAC")?;
                    let version = key.version_for(context, self.key_version, "HMAC")?.version;
                    Ok(Made { hmac: versioned(version.number, &hash.hmac(version.hmac_key()?, &bytes)) })
                },
            )
            .await?;
        Ok(Outcome::answer(answer))
    }
}

fn check_cmac(key: &Key) -> Result<(), Error> {
    match key.kind {
        KeyType::Cmac(_) => Ok(()),
        _ => invalid(format!("CMAC is not supported for the key type {}", key.kind.name().0)),
    }
}

/// The length that the path or the body asks for.
fn cmac_length(url: Option<&str>, body: Option<u64>) -> Result<usize, Error> {
    let asked = match url {
        Some(text) => text.parse().map_err(|_| ()),
        None => Ok(body.unwrap_or(16)),
    };
    match asked {
        // A shorter one can be guessed (NIST SP 800-38B, appendix A.2).
        Ok(length @ 8..=16) => Ok(length as usize),
        _ => invalid("the length of a CMAC must be 8 to 16 bytes"),
    }
}

#[boxed::boxed]
impl Operation for ComputeCmac {
    fn serialize_writes(&self) -> bool {
        false
    }

    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        #[derive(Serialize)]
        struct Made {
            cmac: String,
        }
        let key = Key::existing(context, &self.name, "encryption key not found")?;
        check_cmac(&key)?;
        let length = cmac_length(self.url_mac_length.as_deref(), self.mac_length)?;
        let inputs = Inputs::new(&self.input, self.batch_input.as_ref())?;
        let key = &key;
        let answer = inputs
            .answer(
                PartialStatus::Success,
                || None,
                |input| async move {
                    let bytes = input_of(&input.input, true, "missing input for CMAC")?;
                    let version = key.version_for(context, self.key_version, "CMAC")?.version;
                    Ok(Made { cmac: versioned(version.number, &version.cmac(&bytes)?[..length]) })
                },
            )
            .await?;
        Ok(Outcome::answer(answer))
    }
}
