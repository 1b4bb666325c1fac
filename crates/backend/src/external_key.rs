//! Keys in HSMs: how a backend has them used, and never sees them.
//!
//! Always: a backend names a key by its reference, `config:key` of `sys/external-keys`, and may use it only if its mount was granted the key.

use crypto::{SecretBytes, Zeroizing};

use crate::Error;

/// Where a key is. Confidential: no `Debug`.
#[derive(Clone)]
pub struct HsmKey {
    /// The name of the PKCS #11 library in the node's configuration.
    pub library: String,
    /// The slot of the token.
    pub slot: Option<u64>,
    /// The label of the token.
    pub token_label: Option<String>,
    /// The serial number of the token.
    pub serial: Option<String>,
    /// `None`: the token has a keypad of its own.
    pub pin: Option<Zeroizing<Vec<u8>>>,
    /// How new these settings are.
    pub revisions: HsmRevisions,
    /// `CKA_LABEL` of the key.
    pub label: Option<String>,
    /// `CKA_ID` of the key.
    pub id: Option<Vec<u8>>,
    /// The hash of RSA-OAEP: `sha1`, `sha256`, `sha384` or `sha512`.
    pub oaep_hash: String,
    /// Whether the token encrypts with an RSA key's public half, too.
    pub disable_software_encryption: bool,
}

/// Decides whether a PIN that a token has refused is tried again: only with settings that were written after the refusal.
#[derive(Debug, Clone, Copy)]
pub struct HsmRevisions {
    /// At which the settings were written; `u64::MAX` while they are being written.
    pub settings: u64,
    /// Of the state that the request sees.
    pub state: u64,
}

/// What a key is to do. Confidential: no `Debug`.
#[derive(Clone, Copy)]
pub enum KeyUse<'a> {
    /// Nothing: only log in to the token.
    LogIn,
    /// Say what it is: the answer has the public half.
    Describe,
    /// Encrypt. AES: nonce, ciphertext and tag of GCM. RSA: OAEP, without associated data.
    Encrypt {
        /// Authenticated, but not in the ciphertext.
        associated_data: &'a [u8],
        /// What is encrypted.
        plaintext: &'a [u8],
    },
    /// Decrypt what it has encrypted.
    Decrypt {
        /// As when it was encrypted.
        associated_data: &'a [u8],
        /// What is decrypted.
        ciphertext: &'a [u8],
    },
    /// Sign.
    Sign {
        /// How.
        scheme: SignatureScheme,
        /// A digest, or with [`SignatureScheme::Ed25519`] the message.
        input: &'a [u8],
    },
}

/// How a key in an HSM signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SignatureScheme {
    /// RSASSA-PKCS1-v1_5 of the input as it is: a DigestInfo, for most.
    Pkcs1v15,
    /// RSASSA-PSS of a digest of this hash function: `sha1`, `sha224`, `sha256`, `sha384` or `sha512`.
    Pss {
        /// The hash function, also of the mask.
        hash: &'static str,
        /// Bytes of the salt.
        salt_bytes: usize,
    },
    /// ECDSA of a digest. The signature is both numbers, each as long as the curve's order.
    Ecdsa,
    /// Ed25519 of a message.
    Ed25519,
}

/// What a key has answered. Confidential: no `Debug`.
pub struct KeyAnswer {
    /// What was asked for. Of a description: the public key, as SubjectPublicKeyInfo of RSA, as a point of ECDSA, as it is of Ed25519.
    pub bytes: SecretBytes,
    /// Of a description: `aes256-gcm96`, `rsa-2048`, `ecdsa-p256`, `ed25519` and so on. Else empty.
    pub kind: String,
    /// Of a description: the key does not decrypt what was encrypted for it.
    pub signs_only: bool,
}

/// The keys that the mounts of a namespace may use.
#[async_trait::async_trait]
pub trait ExternalKeys: Send + Sync {
    /// Has a key used for the mount with this UUID.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the mount may not use such a key, or the HSM refuses. [`Error::Unavailable`]: the HSM is away.
    async fn use_key(&self, mount_uuid: &str, reference: &str, usage: KeyUse<'_>) -> Result<KeyAnswer, Error>;
}
