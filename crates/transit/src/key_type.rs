//! Types of keys: what the API calls them, and what each can do.

use aws_lc_rs::kem::{self, ML_KEM_512, ML_KEM_768, ML_KEM_1024};
use aws_lc_rs::signature::{
    ML_DSA_44, ML_DSA_44_SIGNING, ML_DSA_65, ML_DSA_65_SIGNING, ML_DSA_87, ML_DSA_87_SIGNING, PqdsaSigningAlgorithm,
    PqdsaVerificationAlgorithm,
};
use backend::Error;

use crate::cipher::CipherType;
use crate::ecdsa::Curve;
use crate::invalid;
use crate::slh_dsa::SlhDsa;

/// Bytes of an HMAC key.
pub(crate) const HMAC_KEY_BYTES_MIN: u32 = 32;
pub(crate) const HMAC_KEY_BYTES_MAX: u32 = 512;

/// Vault's name of the type `external-key`.
pub(crate) const MANAGED_KEY: &str = "managed_key";

/// What a key is for, and how long it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyType {
    /// Encrypts.
    Cipher(CipherType),
    /// Encrypts and signs; with so many bits.
    Rsa(usize),
    /// Signs.
    Ecdsa(Curve),
    /// Signs.
    Ed25519,
    /// Authenticates.
    Hmac,
    /// Authenticates; with so many bytes.
    Cmac(usize),
    /// Signs, also against quantum computers (FIPS 204).
    MlDsa(MlDsa),
    /// Signs, also against quantum computers, by hash functions only (FIPS 205).
    SlhDsa(SlhDsa),
    /// Encrypts, also against quantum computers (FIPS 203).
    MlKem(MlKem),
    /// In an HSM. Each version says what it can.
    External,
}

/// Parameter sets of ML-DSA.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MlDsa {
    MlDsa44,
    MlDsa65,
    MlDsa87,
}

/// Parameter sets of ML-KEM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MlKem {
    MlKem512,
    MlKem768,
    MlKem1024,
}

impl MlDsa {
    pub(crate) fn signing(self) -> &'static PqdsaSigningAlgorithm {
        match self {
            MlDsa::MlDsa44 => &ML_DSA_44_SIGNING,
            MlDsa::MlDsa65 => &ML_DSA_65_SIGNING,
            MlDsa::MlDsa87 => &ML_DSA_87_SIGNING,
        }
    }

    pub(crate) fn verification(self) -> &'static PqdsaVerificationAlgorithm {
        match self {
            MlDsa::MlDsa44 => &ML_DSA_44,
            MlDsa::MlDsa65 => &ML_DSA_65,
            MlDsa::MlDsa87 => &ML_DSA_87,
        }
    }
}

impl MlKem {
    pub(crate) fn algorithm(self) -> &'static kem::Algorithm<kem::AlgorithmId> {
        match self {
            MlKem::MlKem512 => &ML_KEM_512,
            MlKem::MlKem768 => &ML_KEM_768,
            MlKem::MlKem1024 => &ML_KEM_1024,
        }
    }

    /// The public key, which is a part of the expanded private one (FIPS 203, algorithm 16).
    pub(crate) fn public_of(self, key: &[u8]) -> Option<&[u8]> {
        let vector_bytes = 384 * (2 + self as usize);
        key.get(vector_bytes..2 * vector_bytes + 32)
    }

    /// FIPS 203, table 3.
    pub(crate) fn ciphertext_bytes(self) -> usize {
        match self {
            MlKem::MlKem512 => 768,
            MlKem::MlKem768 => 1088,
            MlKem::MlKem1024 => 1568,
        }
    }
}

/// Each type by its name, and its parameter set where it has several.
const TYPES: &[(&str, &str, KeyType)] = &[
    ("aes256-gcm96", "", KeyType::Cipher(CipherType::Aes256Gcm)),
    ("aes128-gcm96", "", KeyType::Cipher(CipherType::Aes128Gcm)),
    ("chacha20-poly1305", "", KeyType::Cipher(CipherType::ChaCha20Poly1305)),
    ("xchacha20-poly1305", "", KeyType::Cipher(CipherType::XChaCha20Poly1305)),
    ("ed25519", "", KeyType::Ed25519),
    ("ecdsa-p256", "", KeyType::Ecdsa(Curve::P256)),
    ("ecdsa-p384", "", KeyType::Ecdsa(Curve::P384)),
    ("ecdsa-p521", "", KeyType::Ecdsa(Curve::P521)),
    ("rsa-2048", "", KeyType::Rsa(2048)),
    ("rsa-3072", "", KeyType::Rsa(3072)),
    ("rsa-4096", "", KeyType::Rsa(4096)),
    ("hmac", "", KeyType::Hmac),
    ("aes128-cmac", "", KeyType::Cmac(16)),
    ("aes192-cmac", "", KeyType::Cmac(24)),
    ("aes256-cmac", "", KeyType::Cmac(32)),
    ("ml-dsa", "44", KeyType::MlDsa(MlDsa::MlDsa44)),
    ("ml-dsa", "65", KeyType::MlDsa(MlDsa::MlDsa65)),
    ("ml-dsa", "87", KeyType::MlDsa(MlDsa::MlDsa87)),
    // OpenBao's names of the same.
    ("mldsa-44", "", KeyType::MlDsa(MlDsa::MlDsa44)),
    ("mldsa-65", "", KeyType::MlDsa(MlDsa::MlDsa65)),
    ("mldsa-87", "", KeyType::MlDsa(MlDsa::MlDsa87)),
    ("slh-dsa", "slh-dsa-sha2-128s", KeyType::SlhDsa(SlhDsa::Sha2_128S)),
    ("slh-dsa", "slh-dsa-sha2-128f", KeyType::SlhDsa(SlhDsa::Sha2_128F)),
    ("slh-dsa", "slh-dsa-sha2-192s", KeyType::SlhDsa(SlhDsa::Sha2_192S)),
    ("slh-dsa", "slh-dsa-sha2-192f", KeyType::SlhDsa(SlhDsa::Sha2_192F)),
    ("slh-dsa", "slh-dsa-sha2-256s", KeyType::SlhDsa(SlhDsa::Sha2_256S)),
    ("slh-dsa", "slh-dsa-sha2-256f", KeyType::SlhDsa(SlhDsa::Sha2_256F)),
    ("slh-dsa", "slh-dsa-shake-128s", KeyType::SlhDsa(SlhDsa::Shake128S)),
    ("slh-dsa", "slh-dsa-shake-128f", KeyType::SlhDsa(SlhDsa::Shake128F)),
    ("slh-dsa", "slh-dsa-shake-192s", KeyType::SlhDsa(SlhDsa::Shake192S)),
    ("slh-dsa", "slh-dsa-shake-192f", KeyType::SlhDsa(SlhDsa::Shake192F)),
    ("slh-dsa", "slh-dsa-shake-256s", KeyType::SlhDsa(SlhDsa::Shake256S)),
    ("slh-dsa", "slh-dsa-shake-256f", KeyType::SlhDsa(SlhDsa::Shake256F)),
    ("ml-kem", "512", KeyType::MlKem(MlKem::MlKem512)),
    ("ml-kem", "768", KeyType::MlKem(MlKem::MlKem768)),
    ("ml-kem", "1024", KeyType::MlKem(MlKem::MlKem1024)),
    ("external-key", "", KeyType::External),
    (MANAGED_KEY, "", KeyType::External),
];

impl KeyType {
    /// The type of this name. Of a type with several parameter sets, one must be named.
    pub(crate) fn parse(name: &str, parameter_set: &str) -> Result<KeyType, Error> {
        if let Some((.., found)) = TYPES.iter().find(|(known, set, _)| (*known, *set) == (name, parameter_set)) {
            return Ok(*found);
        }
        let sets: Vec<&str> = TYPES.iter().filter(|(known, ..)| *known == name).map(|(_, set, _)| *set).collect();
        match sets[..] {
            [] => {
                let mut names: Vec<&str> = TYPES.iter().map(|(name, ..)| *name).collect();
                names.dedup();
                invalid(format!("unknown key type {name} (known: {})", names.join(", ")))
            }
            [""] => invalid(format!("parameter_set is not valid for the key type {name}")),
            _ => invalid(format!("the key type {name} needs a parameter_set: {}", sets.join(", "))),
        }
    }

    /// The name, and the parameter set.
    pub(crate) fn name(self) -> (&'static str, &'static str) {
        TYPES.iter().find(|(.., known)| *known == self).map(|(name, set, _)| (*name, *set)).expect("each type has a name")
    }

    /// OpenBao's name of the type, where it differs from Vault's.
    pub(crate) fn openbao_name(self) -> Option<&'static str> {
        TYPES.iter().find(|(name, _, known)| *known == self && name.starts_with("mldsa-")).map(|(name, ..)| *name)
    }

    /// Whether it is one of NIST's types against quantum computers.
    pub(crate) fn is_post_quantum(self) -> bool {
        matches!(self, KeyType::MlDsa(_) | KeyType::SlhDsa(_) | KeyType::MlKem(_))
    }

    pub(crate) fn encrypts(self) -> bool {
        matches!(self, KeyType::Cipher(_) | KeyType::Rsa(_) | KeyType::MlKem(_) | KeyType::External)
    }

    pub(crate) fn signs(self) -> bool {
        matches!(self, KeyType::Rsa(_) | KeyType::Ecdsa(_) | KeyType::Ed25519 | KeyType::MlDsa(_) | KeyType::SlhDsa(_) | KeyType::External)
    }

    pub(crate) fn derives(self) -> bool {
        matches!(self, KeyType::Cipher(_) | KeyType::Ed25519)
    }

    pub(crate) fn takes_associated_data(self) -> bool {
        matches!(self, KeyType::Cipher(_) | KeyType::MlKem(_) | KeyType::External)
    }

    /// Whether it has a public half.
    pub(crate) fn is_asymmetric(self) -> bool {
        !matches!(self, KeyType::Cipher(_) | KeyType::Hmac | KeyType::Cmac(_) | KeyType::External)
    }

    /// Whether the same key must not encrypt more than 2³² messages, since its nonces are 96 random bits (NIST SP 800-38D, section 8.3).
    pub(crate) fn has_short_nonces(self) -> bool {
        matches!(self, KeyType::Cipher(cipher) if cipher.nonce_bytes() == 12)
    }
}
