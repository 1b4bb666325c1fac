//! Keys of ML-DSA, SLH-DSA and ML-KEM as PKCS #8 and SubjectPublicKeyInfo (RFC 9881, RFC 9909, RFC 9935).
//!
//! Always: what is decoded has the algorithm of the type that was asked for. Whether the bytes are a key is for `version` to say.

use crypto::Zeroizing;
use rsa::pkcs8::der::asn1::{AnyRef, BitStringRef, OctetStringRef};
use rsa::pkcs8::der::{Decode as _, Encode as _, Reader as _};
use rsa::pkcs8::{AlgorithmIdentifierRef, ObjectIdentifier, PrivateKeyInfo, SubjectPublicKeyInfoRef};

use crate::key_type::KeyType;

/// NIST's arc for algorithms (Computer Security Objects Register).
const NIST: [u32; 7] = [2, 16, 840, 1, 101, 3, 4];
/// Tag and length of a seed of ML-DSA: `[0] IMPLICIT OCTET STRING`, of 32 bytes.
const SEED_HEADER: [u8; 2] = [0x80, 32];

/// `None`: the type is not one of these three.
fn algorithm(kind: KeyType) -> Option<AlgorithmIdentifierRef<'static>> {
    // Parameter sets are declared in the order of their numbers.
    let arcs = match kind {
        KeyType::MlDsa(set) => [3, 17 + set as u32],
        KeyType::SlhDsa(set) => [3, 20 + set as u32],
        KeyType::MlKem(set) => [4, 1 + set as u32],
        _ => return None,
    };
    Some(AlgorithmIdentifierRef { oid: ObjectIdentifier::from_arcs(NIST.into_iter().chain(arcs)).ok()?, parameters: None })
}

/// The SubjectPublicKeyInfo of a public key.
pub(crate) fn encode_public(kind: KeyType, public_key: &[u8]) -> Option<Vec<u8>> {
    SubjectPublicKeyInfoRef { algorithm: algorithm(kind)?, subject_public_key: BitStringRef::from_bytes(public_key).ok()? }.to_der().ok()
}

/// The public key in a SubjectPublicKeyInfo.
pub(crate) fn decode_public(kind: KeyType, der: &[u8]) -> Option<Vec<u8>> {
    let info = SubjectPublicKeyInfoRef::from_der(der).ok().filter(|info| Some(info.algorithm) == algorithm(kind))?;
    info.subject_public_key.as_bytes().map(<[u8]>::to_vec)
}

/// The PKCS #8 of a private key as it is stored: of ML-DSA the seed, of ML-KEM the expanded key.
pub(crate) fn encode_private(kind: KeyType, key: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let content = Zeroizing::new(match kind {
        KeyType::MlDsa(_) => [&SEED_HEADER, key].concat(),
        KeyType::MlKem(_) => OctetStringRef::new(key).ok()?.to_der().ok()?,
        _ => key.to_vec(),
    });
    PrivateKeyInfo::new(algorithm(kind)?, &content).to_der().ok().map(Zeroizing::new)
}

/// The private key in a PKCS #8, as it is stored. OpenSSL writes both seed and expanded key; those of ML-DSA must agree (RFC 9881, section 8.2).
pub(crate) fn decode_private(kind: KeyType, der: &[u8]) -> Option<&[u8]> {
    let content = PrivateKeyInfo::from_der(der).ok().filter(|info| Some(info.algorithm) == algorithm(kind))?.private_key;
    let both = || {
        let both = AnyRef::from_der(content).ok()?;
        both.sequence(|fields| Ok([fields.decode::<OctetStringRef<'_>>()?, fields.decode()?].map(|field| field.as_bytes()))).ok()
    };
    match kind {
        KeyType::MlDsa(set) => content
            .strip_prefix(&SEED_HEADER)
            .or_else(|| both().filter(|[seed, expanded]| set.expands_to(seed, expanded)).map(|[seed, _]| seed)),
        KeyType::MlKem(_) => OctetStringRef::from_der(content).map(|key| key.as_bytes()).ok().or_else(|| both().map(|[_, key]| key)),
        _ => Some(content),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn algorithms_have_the_numbers_of_nist() {
        for (name, set, want) in [
            ("ml-dsa", "44", "3.17"),
            ("ml-dsa", "87", "3.19"),
            ("slh-dsa", "slh-dsa-sha2-128s", "3.20"),
            ("slh-dsa", "slh-dsa-sha2-256f", "3.25"),
            ("slh-dsa", "slh-dsa-shake-192s", "3.28"),
            ("slh-dsa", "slh-dsa-shake-256f", "3.31"),
            ("ml-kem", "512", "4.1"),
            ("ml-kem", "1024", "4.3"),
        ] {
            let found = algorithm(KeyType::parse(name, set).unwrap()).unwrap();
            assert_eq!(found.oid.to_string(), format!("2.16.840.1.101.3.4.{want}"));
        }
    }

    #[test]
    fn a_private_key_is_read_in_each_form_and_only_for_its_type() {
        let [ml_dsa, other, ml_kem] =
            [("ml-dsa", "44"), ("ml-dsa", "65"), ("ml-kem", "512")].map(|(name, set)| KeyType::parse(name, set).unwrap());
        let seed: Vec<u8> = (0..32).collect();
        // RFC 9881, appendix C.1.1.1.
        let written = [&b"\x30\x34\x02\x01\x00\x30\x0b\x06\x09\x60\x86\x48\x01\x65\x03\x04\x03\x11\x04\x22\x80\x20"[..], &seed].concat();
        assert_eq!(*encode_private(ml_dsa, &seed).unwrap(), written);
        assert_eq!((decode_private(ml_dsa, &written), decode_private(other, &written)), (Some(&seed[..]), None));
        assert_eq!(decode_private(ml_kem, &with_both(ml_kem, &[1], &[2])), Some(&[2][..]));
    }

    fn with_both(kind: KeyType, seed: &[u8], expanded: &[u8]) -> Vec<u8> {
        let content = [seed, expanded].map(|part| OctetStringRef::new(part).unwrap()).to_der().unwrap();
        PrivateKeyInfo::new(algorithm(kind).unwrap(), &content).to_der().unwrap()
    }

    #[test]
    fn an_ml_dsa_key_is_refused_if_its_seed_and_its_expanded_form_differ() {
        use aws_lc_rs::encoding::AsRawBytes as _;
        for name in ["44", "65", "87"] {
            let kind @ KeyType::MlDsa(set) = KeyType::parse("ml-dsa", name).unwrap() else { panic!("another type") };
            // By another library than the one that checks it.
            let pair = aws_lc_rs::signature::PqdsaKeyPair::from_seed(set.signing(), &[7; 32]).unwrap();
            let mut expanded = pair.private_key().as_raw_bytes().unwrap().as_ref().to_vec();
            assert_eq!(decode_private(kind, &with_both(kind, &[7; 32], &expanded)), Some(&[7; 32][..]));
            assert_eq!(decode_private(kind, &with_both(kind, &[8; 32], &expanded)), None);
            *expanded.last_mut().unwrap() ^= 1;
            assert_eq!(decode_private(kind, &with_both(kind, &[7; 32], &expanded)), None);
        }
    }
}
