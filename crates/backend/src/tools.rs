//! Random bytes and digests, for callers without such tools: below `sys/tools`, and in mounts that offer them too.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use crypto::digest::Digest;
use crypto::{Rng, Zeroizing};
use serde_json::json;

use crate::route::{Field, FieldKind};
use crate::{Context, Error, Operation, Outcome, request};

/// Random bytes in one answer, at most, as in Vault.
const RANDOM_BYTES_MAX: u64 = 128 * 1024;
const RANDOM_BYTES_DEFAULT: u64 = 32;

request! {
    /// Generates random bytes.
    pub struct GenerateRandom {
        path url_source: Option<String>,
        path url_bytes: Option<String>,
        /// The number of bytes, 1 to 131072. By default that in the path, or 32.
        body bytes: Option<u64>,
        /// The encoding of the bytes: base64, which is the default, or hex.
        body format: Option<String>,
        /// The source of the bytes: platform, the operating system, which is the default. seal and all mean the same here.
        body source: Option<String>,
    }

    /// Computes the digest of the input.
    pub struct Hash {
        path url_algorithm: Option<String>,
        /// The input, in base64.
        body input: Option<Zeroizing<String>>,
        /// sha2-224, sha2-256 (the default), sha2-384, sha2-512, sha3-224, sha3-256, sha3-384 or sha3-512.
        body algorithm: Option<String>,
        /// The encoding of the digest: hex, which is the default, or base64.
        body format: Option<String>,
    }
}

/// The parameter of a path for [`GenerateRandom`].
pub const SOURCE: Field = Field::required("url_source", FieldKind::Text, "platform, seal or all, or the number of bytes.");
/// As [`SOURCE`].
pub const BYTES: Field = Field::required("url_bytes", FieldKind::Integer, "The number of bytes, 1 to 131072.");
/// The parameter of a path for [`struct@Hash`].
pub const HASH_NAME: Field = Field::required("url_algorithm", FieldKind::Text, "The algorithm. It takes precedence over that in the body.");
fn encode(bytes: &[u8], format: &str) -> Result<String, Error> {
    match format {
        "base64" => Ok(STANDARD.encode(bytes)),
        "hex" => Ok(hex::encode(bytes)),
        _ => Err(Error::Invalid("unsupported encoding format; must be \"hex\" or \"base64\"".into())),
    }
}

impl GenerateRandom {
    /// The answer, whatever the context.
    ///
    /// # Errors
    /// A parameter is wrong.
    pub fn answer(&self, rng: &dyn Rng) -> Result<Outcome, Error> {
        let number =
            |text: &str| text.parse::<u64>().map_err(|_| Error::Invalid("error parsing url bytes: a whole number is needed".into()));
        let (source, bytes) = match (self.url_source.as_deref(), &self.url_bytes) {
            (Some(source), Some(bytes)) => (source, Some(number(bytes)?)),
            // As in Vault, a single segment is a source or a number.
            (Some(source), None) if source.starts_with(|first: char| first.is_ascii_digit()) => ("platform", Some(number(source)?)),
            (source, _) => (source.or(self.source.as_deref()).unwrap_or("platform"), None),
        };
        if !["", "platform", "seal", "all"].contains(&source) {
            return Err(Error::Invalid(format!("unsupported entropy source {source:?}; must be \"platform\" or \"seal\", or \"all\"")));
        }
        let bytes = bytes.or(self.bytes).unwrap_or(RANDOM_BYTES_DEFAULT);
        if !(1..=RANDOM_BYTES_MAX).contains(&bytes) {
            return Err(Error::Invalid(format!("\"bytes\" must be 1 to {RANDOM_BYTES_MAX}")));
        }
        let length = usize::try_from(bytes).expect("within the limit");
        let random = crypto::SecretBytes::with_len(length, |buffer| rng.fill(buffer));
        // EXPOSE: they were generated for the caller.
        let text = encode(random.expose(), self.format.as_deref().unwrap_or("base64"))?;
        let outcome = Outcome::data(&json!({ "random_bytes": text }));
        Ok(if matches!(source, "seal" | "all") {
            outcome.with_warning("no seal/entropy augmentation available, using platform entropy source")
        } else {
            outcome
        })
    }
}

impl Hash {
    /// The answer, whatever the context.
    ///
    /// # Errors
    /// A parameter is wrong.
    pub fn answer(&self) -> Result<Outcome, Error> {
        let name = self.url_algorithm.as_deref().or(self.algorithm.as_deref()).unwrap_or("sha2-256");
        let algorithm = Digest::by_name(name).ok_or_else(|| Error::Invalid(format!("unsupported algorithm {name}")))?;
        let input = self.input.as_ref().map(|text| crate::base64_input::decode(text)).transpose();
        let input = input.map_err(|_| Error::Invalid("unable to decode input as base64".into()))?.unwrap_or_default();
        let sum = encode(&algorithm.of(&input), self.format.as_deref().unwrap_or("hex"))?;
        Ok(Outcome::data(&json!({ "sum": sum })))
    }
}

#[boxed::boxed]
impl Operation for GenerateRandom {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        self.answer(context.rng)
    }
}

#[boxed::boxed]
impl Operation for Hash {
    async fn plan(&self, _: &Context<'_>) -> Result<Outcome, Error> {
        self.answer()
    }
}
