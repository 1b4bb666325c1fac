//! Keys in an HSM: this engine knows their references and public halves, and has the HSM do the rest.

use backend::{Context, Error, KeyUse, SignatureScheme, parameter_group, put};
use barrier::{Name, Plan};
use crypto::SecretBytes;
use proto::stored::{TransitKeyOwner, TransitKeyVersion};
use types::Revision;

use crate::ecdsa::{Marshaling, to_asn1};
use crate::invalid;
use crate::key::Key;
use crate::key_type::KeyType;
use crate::version::{Content, KeyVersion, SignatureOptions};

parameter_group! {
    /// Which key in an HSM a new version is.
    pub(crate) struct HsmKeyName {
        /// Only for a key in an HSM: the key there, as <config>:<key> of sys/external-keys.
        body external_key_ref: Option<String>,
        /// In place of external_key_ref: the name of a key of sys/managed-keys.
        body managed_key_name: Option<String>,
    }
}

/// Whether a reference is the name of a managed key, and not `<config>:<key>`.
pub(crate) fn is_managed(reference: &str) -> bool {
    !reference.contains(':')
}

impl HsmKeyName {
    /// `None`: no key is named.
    pub(crate) fn reference(&self) -> Result<Option<&str>, Error> {
        match [&self.external_key_ref, &self.managed_key_name].map(|text| text.as_deref().filter(|text| !text.is_empty())) {
            [Some(_), Some(_)] => invalid("give external_key_ref or managed_key_name, not both"),
            [Some(reference), None] if is_managed(reference) => {
                invalid(format!("unknown external key reference: {reference} (write <config>:<key>)"))
            }
            [None, Some(name)] if !is_managed(name) => invalid("managed_key_name must not have a colon"),
            [reference, name] => Ok(reference.or(name)),
        }
    }
}

/// One version of such a key.
pub(crate) struct ExternalVersion {
    /// The type of the key in the HSM.
    pub(crate) kind: KeyType,
    reference: String,
    signs_only: bool,
    /// The public half: what needs no secret needs no HSM.
    pub(crate) public: Option<KeyVersion>,
}

/// Records that a version of the transit key `name` is the HSM key. Fails if a version of any key of this mount is, or ever was.
///
/// Policies match the names of transit keys, and a ciphertext is not bound to the number of its version. So a second use of a reference would give its
/// key to a caller with the rights to another name, or bring back a version that was retired, trimmed or deleted.
pub(crate) fn claim(context: &Context<'_>, name: &str, version: &TransitKeyVersion, plan: &mut Plan) -> Result<(), Error> {
    let reference = &version.external_key_ref;
    let record = Name::of(["external", reference]);
    if context.view.contains(&record)? || is_in_a_version(context, reference)? {
        return invalid(format!(
            "{reference} was used for a version of a key of this mount already (use a new key in the HSM; to use the same again, give it a second name)"
        ));
    }
    plan.expect(record.clone(), Revision::ABSENT);
    put(plan, record, &TransitKeyOwner { name: name.to_owned(), ..TransitKeyOwner::default() });
    Ok(())
}

/// Whether a version names this key in an HSM. Earlier releases made such versions without a claim.
fn is_in_a_version(context: &Context<'_>, reference: &str) -> Result<bool, Error> {
    for name in context.view.children(&Name::new("keys"))? {
        let Some(key) = Key::find(context, name.as_str())?.filter(|key| key.kind == KeyType::External) else { continue };
        for number in key.settings.min_available_version.max(1)..=key.settings.latest_version {
            if key.version(context, number)?.version.stored.external_key_ref == reference {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// A further version of a key, which must be of the same kind: whoever encrypts must not get a key that signs.
pub(crate) async fn next_version(context: &Context<'_>, kind: KeyType, reference: Option<&str>) -> Result<TransitKeyVersion, Error> {
    let version = new_version(context, reference).await?;
    let new = KeyType::parse(&version.external_type, "")?;
    if std::mem::discriminant(&new) != std::mem::discriminant(&kind) {
        return invalid(format!("the new version would be of the type {}, and the key is of the type {}", new.name().0, kind.name().0));
    }
    Ok(version)
}

/// A version that is the key of this reference, which must be there.
pub(crate) async fn new_version(context: &Context<'_>, reference: Option<&str>) -> Result<TransitKeyVersion, Error> {
    let Some(reference) = reference else {
        return invalid("a key of the type external-key needs external_key_ref (<config>:<key> of sys/external-keys), or managed_key_name");
    };
    let described = context.use_external_key(reference, KeyUse::Describe).await?;
    let unknown = || Error::Invalid(format!("the key {reference} is of a type that transit does not know: {}", described.kind));
    let kind = KeyType::parse(&described.kind, "").map_err(|_| unknown())?;
    // EXPOSE: it is a public key.
    let public = described.bytes.expose();
    let public_key = match kind {
        KeyType::Ecdsa(curve) => curve.public_key_info(public).ok_or_else(unknown)?,
        _ => public.to_vec(),
    };
    let version = TransitKeyVersion {
        public_key,
        external_key_ref: reference.to_owned(),
        external_type: described.kind.clone(),
        external_signs_only: described.signs_only,
        created_ms: context.now.0,
        ..TransitKeyVersion::default()
    };
    ExternalVersion::new(1, &version).map(|_| version).ok_or_else(unknown)
}

impl ExternalVersion {
    /// `None`: what is stored is no such version.
    pub(crate) fn new(number: u32, stored: &TransitKeyVersion) -> Option<ExternalVersion> {
        let kind = KeyType::parse(&stored.external_type, "").ok().filter(|kind| *kind != KeyType::External)?;
        let public = match kind.is_asymmetric() {
            true => {
                let public = TransitKeyVersion { public_key: stored.public_key.clone(), ..TransitKeyVersion::default() };
                Some(KeyVersion::new(kind, number, public)?)
            }
            false => None,
        };
        let (reference, signs_only) = (stored.external_key_ref.clone(), stored.external_signs_only);
        (!reference.is_empty()).then_some(ExternalVersion { kind, reference, signs_only, public })
    }

    pub(crate) fn encrypts(&self) -> bool {
        self.kind.encrypts() && !self.signs_only
    }

    fn check_encrypts(&self, input: &Content<'_>) -> Result<(), Error> {
        match self.kind {
            _ if self.signs_only => invalid(
                "this key signs only: the HSM does not decrypt with it (is CKA_DECRYPT set, and does the HSM know the key's rsa_oaep_hash?)",
            ),
            KeyType::Cipher(_) => Ok(()),
            KeyType::Rsa(_) if input.associated_data.is_empty() => Ok(()),
            KeyType::Rsa(_) => invalid("associated_data provided for non-AEAD cipher suite RSA"),
            _ => invalid(format!("message encryption not supported for key type {}", self.kind.name().0)),
        }
    }

    /// Encrypts. The result is what follows the version's number in a ciphertext.
    pub(crate) async fn encrypt(&self, context: &Context<'_>, input: &Content<'_>) -> Result<Vec<u8>, Error> {
        self.check_encrypts(input)?;
        let usage = KeyUse::Encrypt { associated_data: input.associated_data, plaintext: input.text };
        // EXPOSE: it is a ciphertext.
        Ok(context.use_external_key(&self.reference, usage).await?.bytes.expose().to_vec())
    }

    /// Decrypts.
    pub(crate) async fn decrypt(&self, context: &Context<'_>, input: &Content<'_>) -> Result<SecretBytes, Error> {
        self.check_encrypts(input)?;
        let usage = KeyUse::Decrypt { associated_data: input.associated_data, ciphertext: input.text };
        Ok(context.use_external_key(&self.reference, usage).await?.bytes)
    }

    /// Signs.
    pub(crate) async fn sign(&self, context: &Context<'_>, input: &[u8], options: SignatureOptions) -> Result<Vec<u8>, Error> {
        let (scheme, input) = match (self.kind, &self.public) {
            (KeyType::Rsa(_), Some(public)) => {
                let rsa = public.rsa().ok_or(Error::Internal)?;
                rsa.external_scheme(options.hash, options.padding, &options.digest(input)?)?
            }
            (KeyType::Ecdsa(_), _) => (SignatureScheme::Ecdsa, options.digest(input)?),
            (KeyType::Ed25519, _) => (SignatureScheme::Ed25519, input.to_vec()),
            _ => return invalid(format!("key type {} does not support signing", self.kind.name().0)),
        };
        let answer = context.use_external_key(&self.reference, KeyUse::Sign { scheme, input: &input }).await?;
        // EXPOSE: it is a signature.
        let signature = answer.bytes.expose();
        let is_asn1 = scheme == SignatureScheme::Ecdsa && options.marshaling == Marshaling::Asn1;
        Ok(if is_asn1 { to_asn1(signature) } else { signature.to_vec() })
    }
}
