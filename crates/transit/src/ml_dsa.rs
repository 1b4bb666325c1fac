//! ML-DSA (FIPS 204): signatures on lattices. A private key is its seed of 32 bytes.
//!
//! Always: signatures are hedged (section 3.4). AWS-LC makes and verifies the usual ones. It offers no context and no external μ, so the `ml-dsa` crate does these.

use std::convert::Infallible;

use aws_lc_rs::signature::{ParsedPublicKey, PqdsaKeyPair};
use crypto::Rng;
use ml_dsa::signature::rand_core::{TryCryptoRng, TryRng};
use ml_dsa::{ExpandedSigningKey, MlDsa44, MlDsa65, MlDsa87, MlDsaParams, Signature, VerifyingKey};

use crate::key_type::MlDsa;
use crate::slh_dsa::with_private_key;

/// Bytes of μ, the hash of public key, context and message (algorithm 7, line 6).
pub(crate) const MU_BYTES: usize = 64;

/// What is signed.
#[derive(Clone, Copy)]
pub(crate) enum Message<'a> {
    /// A message, in a context of at most 255 bytes.
    Plain { bytes: &'a [u8], context: &'a [u8] },
    /// μ, which the caller has computed, so that a large message need not be sent.
    Mu(&'a [u8; MU_BYTES]),
}

impl MlDsa {
    /// `None`: `seed` is not a key.
    pub(crate) fn sign(self, seed: &[u8], rng: &dyn Rng, message: Message<'_>) -> Option<Vec<u8>> {
        if let Message::Plain { bytes, context: [] } = message {
            let mut signature = vec![0; self.signing().signature_len()];
            PqdsaKeyPair::from_seed(self.signing(), seed).ok()?.sign(bytes, &mut signature).ok()?;
            return Some(signature);
        }
        with_private_key(|| match self {
            MlDsa::MlDsa44 => sign::<MlDsa44>(seed, rng, message),
            MlDsa::MlDsa65 => sign::<MlDsa65>(seed, rng, message),
            MlDsa::MlDsa87 => sign::<MlDsa87>(seed, rng, message),
        })
    }

    /// Whether `expanded` is the private key that follows from `seed` (algorithms 6 and 24).
    pub(crate) fn expands_to(self, seed: &[u8], expanded: &[u8]) -> bool {
        with_private_key(|| match self {
            MlDsa::MlDsa44 => expands_to::<MlDsa44>(seed, expanded),
            MlDsa::MlDsa65 => expands_to::<MlDsa65>(seed, expanded),
            MlDsa::MlDsa87 => expands_to::<MlDsa87>(seed, expanded),
        })
    }

    pub(crate) fn verify(self, public_key: &[u8], message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        let verified = match self {
            _ if context.is_empty() => {
                ParsedPublicKey::new(self.verification(), public_key).ok().map(|key| key.verify_sig(message, signature).is_ok())
            }
            MlDsa::MlDsa44 => verify::<MlDsa44>(public_key, message, context, signature),
            MlDsa::MlDsa65 => verify::<MlDsa65>(public_key, message, context, signature),
            MlDsa::MlDsa87 => verify::<MlDsa87>(public_key, message, context, signature),
        };
        verified == Some(true)
    }
}

// Not inlined, here and below: one stack frame would have room for the keys of all three parameter sets.
#[inline(never)]
fn sign<P: MlDsaParams>(seed: &[u8], rng: &dyn Rng, message: Message<'_>) -> Option<Vec<u8>> {
    let key = ExpandedSigningKey::<P>::from_seed(seed.try_into().ok()?);
    let signature = match message {
        Message::Plain { bytes, context } => key.sign_randomized(bytes, context, &mut LibraryRng(rng)),
        Message::Mu(mu) => key.sign_mu_randomized(mu.into(), &mut LibraryRng(rng)),
    };
    Some(signature.ok()?.encode().to_vec())
}

#[inline(never)]
#[expect(deprecated, reason = "the expanded form is only compared, not kept")]
fn expands_to<P: MlDsaParams>(seed: &[u8], expanded: &[u8]) -> bool {
    seed.try_into().is_ok_and(|seed| crypto::constant_time_eq(&ExpandedSigningKey::<P>::from_seed(seed).to_expanded(), expanded))
}

#[inline(never)]
fn verify<P: MlDsaParams>(public_key: &[u8], message: &[u8], context: &[u8], signature: &[u8]) -> Option<bool> {
    let key = VerifyingKey::<P>::decode(public_key.try_into().ok()?);
    Some(key.verify_with_context(message, context, &Signature::try_from(signature).ok()?))
}

/// Our generator, with the traits that the library asks for.
struct LibraryRng<'a>(&'a dyn Rng);

impl TryRng for LibraryRng<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_le_bytes(crypto::rng::generate_bytes(self.0)))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_le_bytes(crypto::rng::generate_bytes(self.0)))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill(bytes);
        Ok(())
    }
}

impl TryCryptoRng for LibraryRng<'_> {}
