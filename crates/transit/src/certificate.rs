//! Certificates of keys that sign.

use backend::{Answer, Context, Error, Operation, Outcome, put, request};
use barrier::Plan;
use crypto::Rng;
use proto::stored::TransitKeyVersion;
use rcgen::{CertificateParams, CertificateSigningRequestParams, KeyPair};
use serde_json::json;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::encoding::pem_text;
use crate::export::pkcs8_of;
use crate::invalid;
use crate::key::{FoundVersion, Key, version_record};
use crate::key_type::{KeyType, MlDsa};
use crate::ml_dsa::Message;

/// Certificates of one chain, at most.
const CHAIN_MAX: usize = 16;

request! {
    /// Creates a certificate signing request (PKCS #10), signed with the key.
    pub(super) struct CreateCsr {
        path name: String,
        /// The version of the key. By default the latest.
        body version: Option<i64>,
        /// A signing request in PEM whose subject, names and extensions are taken over. By default it is empty.
        body csr: Option<String>,
    }

    /// Stores the certificate of a key, with the authorities that have signed it.
    pub(super) struct SetCertificate {
        path name: String,
        /// The certificates in PEM: first that of the key, then each issuer.
        body certificate_chain: String,
        /// The version of the key. By default the latest.
        body version: Option<i64>,
    }
}

fn signing_version(context: &Context<'_>, name: &str, version: Option<i64>) -> Result<(Key, FoundVersion), Error> {
    let key = Key::existing(context, name, &format!("key with provided name '{name}' not found"))?;
    if !key.kind.signs() || matches!(key.kind, KeyType::SlhDsa(_)) {
        return invalid(format!("key type '{}' does not support certificates", key.kind.name().0));
    }
    if key.settings.derived {
        return invalid("operation not supported on keys with derivation enabled");
    }
    let found = key.version_for(context, version, "signing")?;
    Ok((key, found))
}

#[boxed::boxed]
impl Operation for CreateCsr {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let (key, found) = signing_version(context, &self.name, self.version)?;
        let params = match self.csr.as_deref().filter(|text| !text.is_empty()) {
            None => {
                let mut params = CertificateParams::default();
                params.distinguished_name = rcgen::DistinguishedName::new();
                params
            }
            Some(text) => {
                let template = CertificateSigningRequestParams::from_pem(text);
                template.map_err(|error| Error::Invalid(format!("csr: this template cannot be used: {error}")))?.params
            }
        };
        let stored = &found.version.stored;
        let pkcs8 = pkcs8_of(key.kind, stored)?;
        let csr = match key.kind {
            KeyType::MlDsa(set) => params.serialize_request(&MlDsaSigner { set, stored, rng: context.rng }),
            _ => params.serialize_request(&KeyPair::try_from(pkcs8.as_slice()).map_err(|error| Error::internal(&error))?),
        };
        let csr = csr.map_err(|error| Error::Invalid(format!("could not create the CSR: {error}")))?;
        Ok(Outcome::data(&json!({ "csr": pem_text("CERTIFICATE REQUEST", csr.der()), "name": key.name, "type": key.settings.r#type })))
    }
}

/// A key of ML-DSA for rcgen, which cannot load one.
struct MlDsaSigner<'a> {
    set: MlDsa,
    stored: &'a TransitKeyVersion,
    rng: &'a dyn Rng,
}

impl rcgen::PublicKeyData for MlDsaSigner<'_> {
    fn der_bytes(&self) -> &[u8] {
        &self.stored.public_key
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        match self.set {
            MlDsa::MlDsa44 => &rcgen::PKCS_ML_DSA_44,
            MlDsa::MlDsa65 => &rcgen::PKCS_ML_DSA_65,
            MlDsa::MlDsa87 => &rcgen::PKCS_ML_DSA_87,
        }
    }
}

impl rcgen::SigningKey for MlDsaSigner<'_> {
    fn sign(&self, bytes: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.set.sign(&self.stored.key, self.rng, Message::Plain { bytes, context: &[] }).ok_or(rcgen::Error::RemoteKeyError)
    }
}

/// The public key in the form in which versions have it.
fn public_key_of(kind: KeyType, certificate: &X509Certificate<'_>) -> Vec<u8> {
    let info = certificate.public_key();
    if matches!(kind, KeyType::Ed25519 | KeyType::MlDsa(_)) { info.subject_public_key.data.to_vec() } else { info.raw.to_vec() }
}

#[boxed::boxed]
impl Operation for SetCertificate {
    async fn plan(&self, context: &Context<'_>) -> Result<Outcome, Error> {
        let (key, found) = signing_version(context, &self.name, self.version)?;
        let wrong = || Error::Invalid("certificate_chain must be certificates in PEM".into());
        let blocks = pem::parse_many(&self.certificate_chain).map_err(|_| wrong())?;
        let chain: Vec<Vec<u8>> = blocks.into_iter().filter(|block| block.tag() == "CERTIFICATE").map(pem::Pem::into_contents).collect();
        if chain.is_empty() || chain.len() > CHAIN_MAX {
            return invalid(format!("certificate_chain must have 1 to {CHAIN_MAX} certificates in PEM"));
        }
        for (at, der) in chain.iter().enumerate() {
            let (rest, certificate) = X509Certificate::from_der(der).map_err(|_| wrong())?;
            if !rest.is_empty() {
                return Err(wrong());
            }
            match at {
                0 if certificate.is_ca() => return invalid("certificate in the first element is not a valid leaf certificate"),
                0 if public_key_of(key.kind, &certificate) != found.version.stored.public_key => {
                    return invalid("leaf certificate public key does not match the selected key version");
                }
                0 => {}
                _ if !certificate.is_ca() => return invalid(format!("certificate {} of the chain is not that of an authority", at + 1)),
                _ => {}
            }
        }
        let record = version_record(&key.name, found.version.number);
        let mut plan = Plan::new();
        plan.expect(record.clone(), found.revision);
        put(&mut plan, record, &TransitKeyVersion { certificate_chain: chain, ..found.version.stored.clone() });
        Ok(Outcome::written(plan, Answer::Done))
    }
}
