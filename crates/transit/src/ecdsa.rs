//! ECDSA keys (FIPS 186-5).

use aws_lc_rs::digest::{Digest, SHA256, SHA384, SHA512};
use aws_lc_rs::encoding::{AsDer, EcPrivateKeyRfc5915Der, PublicKeyX509Der};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING,
    ECDSA_P384_SHA384_ASN1, ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_P384_SHA384_FIXED, ECDSA_P384_SHA384_FIXED_SIGNING,
    ECDSA_P521_SHA512_ASN1, ECDSA_P521_SHA512_ASN1_SIGNING, ECDSA_P521_SHA512_FIXED, ECDSA_P521_SHA512_FIXED_SIGNING, EcdsaKeyPair,
    EcdsaSigningAlgorithm, EcdsaVerificationAlgorithm, KeyPair, ParsedPublicKey,
};
use backend::Error;
use rsa::pkcs8::der::Decode as _;
use rsa::pkcs8::der::asn1::IntRef;

use crate::invalid;

/// A curve of NIST SP 800-186.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Curve {
    P256,
    P384,
    P521,
}

/// How a signature is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Marshaling {
    /// A DER sequence, as X.509 and OpenSSL have it.
    Asn1,
    /// Both numbers, each as long as the curve's order (RFC 7518, section 3.4).
    Jws,
}

impl Curve {
    /// As clients know it.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Curve::P256 => "P-256",
            Curve::P384 => "P-384",
            Curve::P521 => "P-521",
        }
    }

    fn signing(self, marshaling: Marshaling) -> &'static EcdsaSigningAlgorithm {
        match (self, marshaling) {
            (Curve::P256, Marshaling::Asn1) => &ECDSA_P256_SHA256_ASN1_SIGNING,
            (Curve::P256, Marshaling::Jws) => &ECDSA_P256_SHA256_FIXED_SIGNING,
            (Curve::P384, Marshaling::Asn1) => &ECDSA_P384_SHA384_ASN1_SIGNING,
            (Curve::P384, Marshaling::Jws) => &ECDSA_P384_SHA384_FIXED_SIGNING,
            (Curve::P521, Marshaling::Asn1) => &ECDSA_P521_SHA512_ASN1_SIGNING,
            (Curve::P521, Marshaling::Jws) => &ECDSA_P521_SHA512_FIXED_SIGNING,
        }
    }

    fn verification(self, marshaling: Marshaling) -> &'static EcdsaVerificationAlgorithm {
        match (self, marshaling) {
            (Curve::P256, Marshaling::Asn1) => &ECDSA_P256_SHA256_ASN1,
            (Curve::P256, Marshaling::Jws) => &ECDSA_P256_SHA256_FIXED,
            (Curve::P384, Marshaling::Asn1) => &ECDSA_P384_SHA384_ASN1,
            (Curve::P384, Marshaling::Jws) => &ECDSA_P384_SHA384_FIXED,
            (Curve::P521, Marshaling::Asn1) => &ECDSA_P521_SHA512_ASN1,
            (Curve::P521, Marshaling::Jws) => &ECDSA_P521_SHA512_FIXED,
        }
    }

    /// For calls that need some algorithm on this curve.
    pub(crate) fn fixed_signing(self) -> &'static EcdsaSigningAlgorithm {
        self.signing(Marshaling::Jws)
    }

    /// The SubjectPublicKeyInfo of a point in its uncompressed form (SEC 1); `None`: it is not on the curve.
    pub(crate) fn public_key_info(self, point: &[u8]) -> Option<Vec<u8>> {
        let key = ParsedPublicKey::new(self.verification(Marshaling::Jws), point).ok()?;
        let der: PublicKeyX509Der<'_> = key.as_der().ok()?;
        Some(der.as_ref().to_vec())
    }

    /// The digest in the length that AWS-LC wants for this curve. ECDSA takes a digest as a number, of which it uses as many bits as the curve's order has
    /// (FIPS 186-5, section 6.4.1): a longer one is cut, and a shorter one gets zeros in front, which does not change the number.
    fn digest(self, digest: &[u8]) -> Result<Digest, Error> {
        let (length, algorithm) = match self {
            Curve::P256 => (32, &SHA256),
            Curve::P384 => (48, &SHA384),
            Curve::P521 => (64, &SHA512),
        };
        if self == Curve::P521 && digest.len() > length {
            return invalid(format!("the input has {} bytes: longer than any digest", digest.len()));
        }
        let used = &digest[..digest.len().min(length)];
        let mut fitted = vec![0; length - used.len()];
        fitted.extend_from_slice(used);
        Digest::import_less_safe(&fitted, algorithm).map_err(|_| Error::Internal)
    }
}

/// A key, or its public half.
pub(crate) struct EcdsaKey {
    curve: Curve,
    /// One for each [`Marshaling`].
    private: Option<[EcdsaKeyPair; 2]>,
    public: [ParsedPublicKey; 2],
}

/// A signature of both numbers, each in half of the bytes, as a DER sequence (RFC 3279, section 2.2.3).
pub(crate) fn to_asn1(fixed: &[u8]) -> Vec<u8> {
    let (r, s) = fixed.split_at(fixed.len() / 2);
    let mut numbers = Vec::with_capacity(fixed.len() + 6);
    for number in [r, s] {
        let number = &number[number.iter().take_while(|byte| **byte == 0).count()..];
        // Without a zero in front, a number whose first bit is set would be negative.
        let zeros = usize::from(number.first().is_none_or(|byte| *byte >= 0x80));
        numbers.extend([0x02, (zeros + number.len()) as u8]);
        numbers.extend(std::iter::repeat_n(0, zeros));
        numbers.extend(number);
    }
    // Of P-521, it is longer than a length of one byte can say.
    let header: &[u8] = if numbers.len() < 0x80 { &[0x30] } else { &[0x30, 0x81] };
    [header, &[numbers.len() as u8], &numbers].concat()
}

/// Generates a key, as PKCS #8.
pub(crate) fn generate(curve: Curve) -> Result<Vec<u8>, Error> {
    let pair = EcdsaKeyPair::generate(curve.signing(Marshaling::Asn1)).map_err(|_| Error::Internal)?;
    Ok(pair.to_pkcs8v1().map_err(|_| Error::Internal)?.as_ref().to_vec())
}

/// The public half of a private key, as SubjectPublicKeyInfo; `None`: it is no key of this curve.
pub(crate) fn public_of(curve: Curve, pkcs8: &[u8]) -> Option<Vec<u8>> {
    let pair = EcdsaKeyPair::from_pkcs8(curve.signing(Marshaling::Asn1), pkcs8).ok()?;
    let der: PublicKeyX509Der<'_> = pair.public_key().as_der().ok()?;
    Some(der.as_ref().to_vec())
}

/// A private key in the form of RFC 5915, which OpenSSL calls `EC PRIVATE KEY`.
pub(crate) fn to_sec1(curve: Curve, pkcs8: &[u8]) -> Option<Vec<u8>> {
    let pair = EcdsaKeyPair::from_pkcs8(curve.signing(Marshaling::Asn1), pkcs8).ok()?;
    let der: EcPrivateKeyRfc5915Der<'_> = pair.private_key().as_der().ok()?;
    Some(der.as_ref().to_vec())
}

impl EcdsaKey {
    /// `None`: it is no key of this curve.
    pub(crate) fn new(curve: Curve, pkcs8: &[u8], public_key: &[u8]) -> Option<EcdsaKey> {
        let pair = |marshaling| EcdsaKeyPair::from_pkcs8(curve.signing(marshaling), pkcs8).ok();
        let public = |marshaling| ParsedPublicKey::new(curve.verification(marshaling), public_key).ok();
        let private = match pkcs8 {
            [] => None,
            _ => Some([pair(Marshaling::Asn1)?, pair(Marshaling::Jws)?]),
        };
        Some(EcdsaKey { curve, private, public: [public(Marshaling::Asn1)?, public(Marshaling::Jws)?] })
    }

    pub(crate) fn sign(&self, marshaling: Marshaling, digest: &[u8]) -> Result<Vec<u8>, Error> {
        let Some(pairs) = &self.private else { return invalid("this version of the key has no private part") };
        let signature = pairs[marshaling as usize].sign_digest(&self.curve.digest(digest)?).map_err(|_| Error::Internal)?;
        Ok(signature.as_ref().to_vec())
    }

    pub(crate) fn verify(&self, marshaling: Marshaling, digest: &[u8], signature: &[u8]) -> Result<bool, Error> {
        if marshaling == Marshaling::Asn1 && <[IntRef<'_>; 2]>::from_der(signature).is_err() {
            return Err(Error::Invalid("supplied signature is invalid".into()));
        }
        Ok(self.public[marshaling as usize].verify_digest_sig(&self.curve.digest(digest)?, signature).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_signature_is_written_as_aws_lc_writes_it() {
        for curve in [Curve::P256, Curve::P384, Curve::P521] {
            let pkcs8 = generate(curve).unwrap();
            let key = EcdsaKey::new(curve, &pkcs8, &public_of(curve, &pkcs8).unwrap()).unwrap();
            // Numbers with zeros in front are one in 256.
            for digest in 0..600_u32 {
                let digest = crypto::digest::sha256(&digest.to_be_bytes());
                let fixed = key.sign(Marshaling::Jws, &digest).unwrap();
                assert!(key.verify(Marshaling::Asn1, &digest, &to_asn1(&fixed)).unwrap(), "{curve:?} {fixed:?}");
            }
        }
    }
}
