//! Keys that two sides agree on: elliptic-curve Diffie-Hellman (NIST SP 800-56A), and HKDF-SHA256 of what results.

use aws_lc_rs::agreement::{ECDH_P256, ECDH_P384, ECDH_P521, PrivateKey, UnparsedPublicKey, agree};
use backend::{Answer, Context, Error, Operation, Outcome, request};
use barrier::Plan;
use rsa::pkcs8::SubjectPublicKeyInfoRef;

use crate::ecdsa::Curve;
use crate::invalid;
use crate::key::Key;
use crate::key_type::KeyType;
use crate::keys::NewKey;
use crate::version::{derive, from_private};

request! {
    /// Creates a key from an ECDSA key of this mount and the public key of somebody else, who derives the same key from his own.
    pub(super) struct DeriveKey {
        path name: String,
        /// The key of this mount.
        body base_key_name: String,
        /// The version of it. By default the latest.
        body base_key_version: Option<i64>,
        /// The other side's public key in PEM, on the same curve.
        body peer_public_key: String,
        /// The type of the new key. aes256-gcm96 by default.
        body derived_key_type: Option<String>,
    }
}

#[boxed::boxed]
impl Operation for DeriveKey {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let base = Key::existing(context, &self.base_key_name, "base key not found")?;
        let KeyType::Ecdsa(curve) = base.kind else {
            return invalid(format!("base key type {} does not support key agreement", base.kind.name().0));
        };
        let new = NewKey {
            kind: self.derived_key_type.as_deref().unwrap_or("aes256-gcm96"),
            parameter_set: "",
            derived: false,
            convergent: false,
            auto_rotate_period: std::time::Duration::ZERO,
            key_bytes: None,
        };
        let (kind, mut settings) = new.check()?;
        let KeyType::Cipher(cipher) = kind else { return invalid("derived_key_type must be a symmetric type that encrypts") };
        if Key::find(context, &self.name)?.is_some() {
            return invalid(format!("key {} already exists", self.name));
        }
        let version = base.version_for(context, self.base_key_version, "key agreement")?.version;
        if version.stored.key.is_empty() {
            return invalid("this version of the base key has no private part");
        }
        let wrong = || Error::Invalid(format!("peer_public_key must be a public key in PEM on the curve {}", curve.name()));
        let peer = pem::parse(&self.peer_public_key).map_err(|_| wrong())?;
        // A key must name its curve, not spell out its parameters (RFC 5480, section 2.1.1).
        let info = SubjectPublicKeyInfoRef::try_from(peer.contents()).map_err(|_| wrong())?;
        info.algorithm.parameters_oid().map_err(|_| wrong())?;
        let algorithm = match curve {
            Curve::P256 => &ECDH_P256,
            Curve::P384 => &ECDH_P384,
            Curve::P521 => &ECDH_P521,
        };
        let peer = UnparsedPublicKey::new(algorithm, peer.contents());
        let own = PrivateKey::from_private_key_der(algorithm, &version.stored.key).map_err(|_| Error::Malformed)?;
        let key = agree(&own, peer, wrong(), |secret| Ok(derive(secret, &[], cipher.key_bytes())))?;
        // The other side would not have a version that is made here.
        settings.imported = true;
        let first = from_private(context, kind, key.to_vec())?;
        let mut plan = Plan::new();
        Key::create(context, &self.name, settings, first, &mut plan)?;
        Ok(Outcome::written(plan, Answer::Done))
    }
}
