//! SLH-DSA (FIPS 205): signatures that rest on hash functions only. Pure signatures only.
//!
//! Always: a private key is SK.seed ‖ SK.prf ‖ PK.seed ‖ PK.root, and its second half is the public key (section 9.1). Work with a private key
//! takes up to seconds, so it keeps no other request waiting, and it leaves no copy of the key on the stack.

use std::sync::LazyLock;

use backend::compute;
use crypto::Rng;
use crypto::rng::LegacyRng;
use fips205::traits::{KeyGen as _, SerDes as _, Signer as _, Verifier as _};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::key_type::KeyType;

/// Inputs that one request may have signed: each takes up to five seconds, and its signature up to 50 KB.
pub(crate) const BATCH_INPUTS_MAX: usize = 16;
/// More than signing uses, with several copies of the largest signature.
const STACK_BYTES: usize = 512 << 10;

/// Parameter sets (table 2). `S` has smaller signatures, `F` makes them faster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SlhDsa {
    Sha2_128S,
    Sha2_128F,
    Sha2_192S,
    Sha2_192F,
    Sha2_256S,
    Sha2_256F,
    Shake128S,
    Shake128F,
    Shake192S,
    Shake192F,
    Shake256S,
    Shake256F,
}

/// Evaluates `$body` with `$module` as the library's module of a parameter set. Each has types of its own.
macro_rules! with_module {
    ($set:expr, $module:ident => $body:expr) => {
        with_module!($set, $module => $body;
            Sha2_128S slh_dsa_sha2_128s, Sha2_128F slh_dsa_sha2_128f, Sha2_192S slh_dsa_sha2_192s, Sha2_192F slh_dsa_sha2_192f,
            Sha2_256S slh_dsa_sha2_256s, Sha2_256F slh_dsa_sha2_256f, Shake128S slh_dsa_shake_128s, Shake128F slh_dsa_shake_128f,
            Shake192S slh_dsa_shake_192s, Shake192F slh_dsa_shake_192f, Shake256S slh_dsa_shake_256s, Shake256F slh_dsa_shake_256f)
    };
    ($set:expr, $module:ident => $body:expr; $($variant:ident $name:ident),+) => {
        match $set {
            // A function of its own for each, or one stack frame would have room for all twelve signatures.
            $(SlhDsa::$variant => apart(|| {
                use fips205::$name as $module;
                $body
            }),)+
        }
    };
}

#[inline(never)]
fn apart<T>(work: impl FnOnce() -> T) -> T {
    work()
}

/// For a key of SLH-DSA: waits until fewer than half of this process's processors work with such keys, and holds a place. Requests take turns, a
/// signature or a new key at a time. Read the key afterwards: that fails if the node was sealed meanwhile.
pub(crate) async fn take_turn(kind: KeyType) -> Option<SemaphorePermit<'static>> {
    static TURNS: LazyLock<Semaphore> =
        LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2))));
    let KeyType::SlhDsa(_) = kind else { return None };
    // Without a runtime there are no other requests.
    tokio::runtime::Handle::try_current().ok()?;
    // Here a request ends that took too long, or whose client has gone.
    tokio::task::yield_now().await;
    Some(TURNS.acquire().await.expect("it is never closed"))
}

/// Does long work beside the other requests, and wipes the stack after it.
pub(crate) fn with_private_key<T>(work: impl FnOnce() -> T) -> T {
    compute(|| {
        let result = apart(work);
        zeroize::zeroize_stack::<STACK_BYTES>();
        result
    })
}

impl SlhDsa {
    /// A new private key.
    pub(crate) fn generate(self, rng: &dyn Rng) -> Option<Vec<u8>> {
        with_private_key(
            || with_module!(self, set => Some(set::KG::try_keygen_with_rng(&mut LegacyRng(rng)).ok()?.1.into_bytes().to_vec())),
        )
    }

    /// The public key of a private one. `None`: it is not a key of this parameter set.
    pub(crate) fn public_of(self, key: &[u8]) -> Option<Vec<u8>> {
        with_private_key(|| with_module!(self, set => set::PrivateKey::try_from_bytes(key.try_into().ok()?).ok().map(drop)))?;
        Some(key[key.len() / 2..].to_vec())
    }

    /// Whether these have the shape of a key pair. Quick: it computes nothing.
    pub(crate) fn is_pair(self, key: &[u8], public_key: &[u8]) -> bool {
        public_key.len() == with_module!(self, set => set::PK_LEN) && key.get(public_key.len()..) == Some(public_key)
    }

    /// Signs, with fresh randomness if `is_hedged` (section 9.2). `None`: it is not a key of this parameter set.
    pub(crate) fn sign(self, key: &[u8], rng: &dyn Rng, message: &[u8], context: &[u8], is_hedged: bool) -> Option<Vec<u8>> {
        with_private_key(|| {
            with_module!(self, set => {
                let key = set::PrivateKey::try_from_bytes(key.try_into().ok()?).ok()?;
                Some(key.try_sign_with_rng(&mut LegacyRng(rng), message, context, is_hedged).ok()?.to_vec())
            })
        })
    }

    pub(crate) fn verify(self, public_key: &[u8], message: &[u8], context: &[u8], signature: &[u8]) -> bool {
        let verified = with_module!(self, set => {
            let public_key = set::PublicKey::try_from_bytes(public_key.try_into().ok()?).ok()?;
            Some(public_key.verify(message, signature.try_into().ok()?, context))
        });
        verified == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use crypto::SeededRng;

    use crate::key_type::KeyType;

    fn check_vectors(is_chosen: impl Fn(&str) -> bool) -> usize {
        let bytes =
            |text: &str| (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect::<Vec<_>>();
        let lines = include_str!("../vectors/slh_dsa.txt").lines().filter(|line| !line.starts_with('#'));
        let mut checked = 0;
        for fields in lines.map(|line| line.split(' ').collect::<Vec<_>>()).filter(|fields| is_chosen(fields[0])) {
            let (name, mut key) = (fields[0], bytes(fields[1]));
            let Ok(KeyType::SlhDsa(set)) = KeyType::parse("slh-dsa", name) else { panic!("{name}") };
            let public_key = set.public_of(&key).expect("its seeds give NIST's root");
            let signature = set.sign(&key, &SeededRng::dangerous_from_seed(1), b"abc", &[], false).unwrap();
            assert_eq!(crypto::digest::sha256(&signature)[..], bytes(fields[2]), "{name}");
            assert!(set.is_pair(&key, &public_key) && set.verify(&public_key, b"abc", &[], &signature), "{name}");
            assert!(!set.verify(&public_key, b"abd", &[], &signature) && !set.verify(&public_key, b"abc", &[], &signature[1..]), "{name}");
            key[0] ^= 1;
            assert!(set.public_of(&key).is_none() && set.public_of(&key[1..]).is_none(), "{name}");
            checked += 1;
        }
        checked
    }

    #[test]
    fn keys_are_those_of_nist_and_signatures_those_of_openssl() {
        assert_eq!(check_vectors(|name| name.ends_with("128f")), 2);
    }

    #[tokio::test]
    async fn signatures_leave_processors_to_other_requests() {
        let (processors, mut turns) = (std::thread::available_parallelism().unwrap().get(), Vec::new());
        while let Ok(turn) =
            tokio::time::timeout(std::time::Duration::from_millis(20), super::take_turn(KeyType::SlhDsa(super::SlhDsa::Sha2_128F))).await
        {
            turns.push(turn);
            assert!(turns.len() <= processors.div_ceil(2));
        }
    }

    #[test]
    #[ignore = "takes minutes in a debug build"]
    fn so_it_is_in_every_parameter_set() {
        assert_eq!(check_vectors(|_| true), 12);
    }
}
