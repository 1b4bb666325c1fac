//! [`TransitSeal`]: wraps the root key by a key in the transit engine of another cluster, or of an OpenBao or Vault.
//!
//! Always: the token is read for each call. Its period is renewed when it unseals a node, and with each check of the seal's health, so that it outlives an idle cluster.
//! Knows nothing of how that cluster is unsealed: it must not need this one.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use barrier::{Seal, SealError, WrappedKey};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use client::{Client, Method, SecretString};
use crypto::rng::generate_bytes;
use crypto::{Rng, RootKey, Zeroizing, constant_time_eq};
use serde::{Deserialize, Serialize};
use types::ClusterId;

use crate::{SealFailure, SecretSource};

const KIND: &str = "transit";
/// Ends before the barrier's own limit, so that the error says what did not answer.
const CALL_MAX: Duration = Duration::from_secs(12);
/// How long an unseal waits for the renewal of the token.
const RENEWAL_MAX: Duration = Duration::from_secs(2);

/// Where the key is. Nothing here is secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransitSettings {
    /// URL of the other cluster.
    pub address: String,
    /// Where its transit engine is mounted, without slashes at the ends.
    pub mount_path: String,
    /// Name of the key: letters, digits, `_`, `-` and `.`.
    pub key_name: String,
    /// The namespace of the engine and the token; empty for the root.
    pub namespace: String,
    /// Whether somebody else renews the token.
    pub disable_renewal: bool,
    /// Authorities of the other cluster's certificate; the system's where there is none.
    pub tls_ca_cert: Option<PathBuf>,
    /// Certificate and private key that are shown to the other cluster.
    pub tls_client: Option<(PathBuf, PathBuf)>,
    /// The name that the certificate must carry, if it is not the address's.
    pub tls_server_name: Option<String>,
    /// Whether any certificate will do.
    pub tls_skip_verify: bool,
}

/// A key in another cluster.
pub struct TransitSeal {
    id: String,
    settings: TransitSettings,
    token: SecretSource,
}

#[derive(Serialize)]
struct Encrypt<'a> {
    plaintext: &'a str,
}

#[derive(Deserialize)]
struct Encrypted {
    ciphertext: String,
}

#[derive(Serialize)]
struct Decrypt<'a> {
    ciphertext: &'a str,
}

#[derive(Deserialize)]
struct Decrypted {
    plaintext: String,
}

impl TransitSeal {
    /// The seal that the configuration calls `id`.
    pub fn new(id: String, settings: TransitSettings, token: SecretSource) -> TransitSeal {
        TransitSeal { id, settings, token }
    }

    /// Reads the certificates and the token again each time: they may have been renewed.
    fn client(&self) -> Result<Client, SealError> {
        let settings = &self.settings;
        let token = (self.token)().map_err(|error| self.refused(format!("read the token: {error}")))?;
        let token = std::str::from_utf8(&token).map_err(|_| self.refused("the token is no text".to_owned()))?;
        let mut builder = Client::builder()
            .addresses([&settings.address])
            .token(SecretString::from(token.to_owned()))
            .discover(false)
            .timeout(CALL_MAX)
            .dangerous_tls_skip_verify(settings.tls_skip_verify);
        if !settings.namespace.is_empty() {
            builder = builder.namespace(&settings.namespace);
        }
        if let Some(file) = &settings.tls_ca_cert {
            builder = builder.ca_file(file);
        }
        if let Some((certificate, key)) = &settings.tls_client {
            builder = builder.client_cert(certificate).client_key(key);
        }
        if let Some(name) = &settings.tls_server_name {
            builder = builder.tls_server_name(name);
        }
        builder.build().map_err(|error| self.refused(error.to_string()))
    }

    async fn call<A: for<'de> Deserialize<'de>>(&self, client: &Client, path: &str, body: &impl Serialize) -> Result<A, SealError> {
        // Whether it was carried out once or twice makes no difference.
        let sent = client.request(Method::Put, path).body(body).idempotent().send().await;
        sent.and_then(|response| response.data()).map_err(|error| self.failure(&error))
    }

    async fn encrypt(&self, client: &Client, payload: &[u8]) -> Result<WrappedKey, SealError> {
        let plaintext = Zeroizing::new(BASE64.encode(payload));
        let TransitSettings { mount_path, key_name, .. } = &self.settings;
        let Encrypted { ciphertext } =
            self.call(client, &format!("{mount_path}/encrypt/{key_name}"), &Encrypt { plaintext: &plaintext }).await?;
        Ok(WrappedKey { ciphertext: ciphertext.into_bytes(), key_reference: key_name.clone().into_bytes() })
    }

    async fn decrypt(&self, client: &Client, wrapped: &WrappedKey) -> Result<Zeroizing<Vec<u8>>, SealError> {
        const MISMATCH: SealError = SealError::Mismatch("what the transit seal has wrapped was changed");
        let text = |bytes| std::str::from_utf8(bytes).map_err(|_| MISMATCH);
        let (key_name, ciphertext) = (text(&wrapped.key_reference)?, text(&wrapped.ciphertext)?);
        // It is stored in clear: it must not lead to another path.
        if !is_key_name(key_name) {
            return Err(MISMATCH);
        }
        let path = format!("{}/decrypt/{key_name}", self.settings.mount_path);
        let Decrypted { plaintext } = self.call(client, &path, &Decrypt { ciphertext }).await?;
        let plaintext = Zeroizing::new(plaintext);
        BASE64.decode(plaintext.as_bytes()).map(Zeroizing::new).map_err(|_| MISMATCH)
    }

    async fn renew_token(&self, client: &Client) -> Result<(), SealError> {
        if self.settings.disable_renewal {
            return Ok(());
        }
        let renewed = client.request(Method::Put, "auth/token/renew-self").body(&serde_json::json!({})).idempotent().send().await;
        renewed.map(drop).map_err(|error| match error {
            client::Error::Refused(refusal) => {
                self.refused(format!("renew the token: {refusal} (create a periodic one, or set disable_renewal = true)"))
            }
            error => self.failure(&error),
        })
    }

    /// A cluster that is sealed, busy or away may answer later; one that refuses needs an operator.
    fn failure(&self, error: &client::Error) -> SealError {
        match error {
            client::Error::Refused(refusal) => {
                let cure = match refusal.status {
                    403 => " (the token has expired, or its policy lacks update on encrypt and decrypt of this key)",
                    404 => " (is there a transit engine at mount_path, in this namespace?)",
                    _ => "",
                };
                self.refused(format!("{error}{cure}"))
            }
            client::Error::Input { .. } | client::Error::Malformed { .. } => self.refused(error.to_string()),
            client::Error::Unavailable { .. } | client::Error::Indeterminate { .. } => {
                SealError::Unavailable(self.named(error.to_string()))
            }
        }
    }

    fn named(&self, text: String) -> Box<SealFailure> {
        Box::new(SealFailure { kind: KIND, id: self.id.clone(), text })
    }

    fn refused(&self, text: String) -> SealError {
        SealError::Refused(self.named(text))
    }
}

#[async_trait]
impl Seal for TransitSeal {
    fn kind(&self) -> &'static str {
        KIND
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn is_current(&self, wrapped: &WrappedKey) -> bool {
        wrapped.key_reference == self.settings.key_name.as_bytes()
    }

    async fn wrap_key(&self, _: ClusterId, root: &RootKey, _: &dyn Rng) -> Result<WrappedKey, SealError> {
        // EXPOSE: the root key is what the other cluster encrypts.
        self.encrypt(&self.client()?, root.expose()).await
    }

    async fn unwrap_key(&self, _: ClusterId, wrapped: &WrappedKey) -> Result<RootKey, SealError> {
        let client = self.client()?;
        let root = self.decrypt(&client, wrapped).await?;
        // The token may be about to expire after the node was down. If this fails, the next check reports it.
        let _ = tokio::time::timeout(RENEWAL_MAX, self.renew_token(&client)).await;
        RootKey::from_slice(&root).ok_or(SealError::Mismatch("what the transit seal has decrypted is not a root key"))
    }

    /// Renews the token, too.
    async fn health(&self, rng: &dyn Rng) -> Result<(), SealError> {
        let client = self.client()?;
        self.renew_token(&client).await?;
        let probe: [u8; 32] = generate_bytes(rng);
        let wrapped = self.encrypt(&client, &probe).await?;
        let is_same = constant_time_eq(&self.decrypt(&client, &wrapped).await?, &probe);
        if is_same { Ok(()) } else { Err(SealError::Mismatch("the transit seal does not return what it has encrypted")) }
    }
}

/// Whether the transit engine takes `name` for a key, so that it is one segment of a path.
pub fn is_key_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b'.');
    !name.is_empty() && name.bytes().all(is_allowed) && !name.starts_with('.') && !name.ends_with('.')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_key_name_leads_to_no_other_path() {
        for name in ["autounseal", "a-1_b.c"] {
            assert!(is_key_name(name), "{name}");
        }
        for name in ["", "..", ".", "a/b", "../../secret/data/x", "a?b", "a%2Fb", "ü"] {
            assert!(!is_key_name(name), "{name}");
        }
    }
}
