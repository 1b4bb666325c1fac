//! Transit: encrypts, signs and authenticates for callers who never see the keys. With Vault's API, formats and error texts.
//!
//! Always: every node can do all of it, with what was last written; a key leaves the mount only by an export that the key itself allows; no request chooses a
//! nonce.
//!
//! | record of the mount | value |
//! |---|---|
//! | `keys/<name>` | protobuf `conclave.stored.v1.TransitKey`: settings |
//! | `versions/<name>/<number>` | `TransitKeyVersion`: the key itself |
//! | `external/<reference>` | `TransitKeyOwner`: which transit key has used a key in an HSM |
//! | `wrapping-key` | `TransitKeyVersion`: RSA-4096, for keys that are imported |
//! | `settings` | `TransitSettings` |
//!
//! | module | what |
//! |---|---|
//! | `key`, `keys` | a key and its versions; the requests that manage them |
//! | `version` | one version, ready for use; on `cipher`, `rsa_key`, `ecdsa`, `ml_dsa`, `slh_dsa` and `hash` |
//! | `external` | a version that is in an HSM |
//! | `encrypt`, `sign` | what keys are for; several inputs in one request by `batch` |
//! | `import`, `export`, `backup`, `agreement`, `certificate` | keys from and for others; `post_quantum` has the formats of those types |

mod agreement;
mod backup;
mod batch;
mod certificate;
mod cipher;
mod ecdsa;
mod encoding;
mod encrypt;
mod export;
mod external;
mod hash;
mod import;
mod key;
mod key_type;
mod keys;
mod ml_dsa;
mod post_quantum;
mod rsa_key;
mod settings;
mod sign;
mod slh_dsa;
#[cfg(test)]
mod tests;
mod version;

use backend::route::{Field, FieldKind, Route, delete, list, read, write};
use backend::tools::{BYTES, GenerateRandom, HASH_NAME, Hash, SOURCE};
use backend::{Backend, Class, Error, NAME, Worker};

/// The engine.
#[derive(Debug, Clone, Copy, Default)]
pub struct Transit;

const URL_ALGORITHM: Field =
    Field::required("url_algorithm", FieldKind::Text, "The hash function. It takes precedence over that in the body.");
const URL_MAC_LENGTH: Field = Field::required("url_mac_length", FieldKind::Integer, "Bytes of the CMAC, 8 to 16.");
const DATA_KEY_KIND: Field =
    Field::required("kind", FieldKind::Text, "plaintext: the key is also returned as it is; wrapped: only encrypted.");
const EXPORT_KIND: Field =
    Field::required("kind", FieldKind::Text, "encryption-key, signing-key, hmac-key, public-key or certificate-chain.");
const VERSION: Field = Field::required("version", FieldKind::Text, "A version, or latest. Without it: all that can still decrypt.");
const DESTINATION: Field = Field::required("destination", FieldKind::Text, "The RSA key for which the other one is wrapped.");
const SOURCE_KEY: Field = Field::required("source", FieldKind::Text, "The key that is exported.");

static ROUTES: &[Route] = &[
    Route::new("keys", "The keys of this mount.", &[], &[list::<keys::List>()]),
    Route::new("keys/{name}", "A key.", &[NAME], &[read::<keys::Read>(), write::<keys::Create>(), delete::<keys::Delete>()]),
    Route::new("keys/{name}/config", "A key's settings.", &[NAME], &[write::<keys::Configure>()]),
    Route::new("keys/{name}/rotate", "New versions of a key.", &[NAME], &[write::<keys::Rotate>()]),
    Route::new("keys/{name}/trim", "Old versions of a key.", &[NAME], &[write::<keys::Trim>()]),
    Route::new("keys/{name}/soft-delete", "Stops the use of a key.", &[NAME], &[delete::<keys::SoftDelete>()]),
    Route::new("keys/{name}/soft-delete-restore", "Allows the use of a key again.", &[NAME], &[write::<keys::SoftDeleteRestore>()]),
    Route::new("keys/{name}/import", "Keys that were made elsewhere.", &[NAME], &[write::<import::Import>()]),
    Route::new("keys/{name}/import_version", "Further versions of imported keys.", &[NAME], &[write::<import::ImportVersion>()]),
    Route::new("keys/{name}/csr", "Certificate signing requests.", &[NAME], &[write::<certificate::CreateCsr>()]),
    Route::new("keys/{name}/set-certificate", "The certificate of a key.", &[NAME], &[write::<certificate::SetCertificate>()]),
    Route::new("wrapping_key", "For whom keys are wrapped before they are imported.", &[], &[read::<import::ReadWrappingKey>()]),
    Route::new("encrypt/{name}", "Encryption.", &[NAME], &[write::<encrypt::Encrypt>()]).with_large_body(),
    Route::new("decrypt/{name}", "Decryption.", &[NAME], &[write::<encrypt::Decrypt>()]).with_large_body(),
    Route::new("rewrap/{name}", "Encryption with a newer version of the key.", &[NAME], &[write::<encrypt::Rewrap>()]).with_large_body(),
    Route::new("datakey/{kind}/{name}", "Keys for use elsewhere.", &[DATA_KEY_KIND, NAME], &[write::<encrypt::DataKey>()]),
    Route::new("sign/{name}", "Signatures.", &[NAME], &[write::<sign::Sign>()]).with_large_body(),
    Route::new("sign/{name}/{url_algorithm}", "Signatures.", &[NAME, URL_ALGORITHM], &[write::<sign::Sign>()]).with_large_body(),
    Route::new("verify/{name}", "Whether signatures are right.", &[NAME], &[write::<sign::Verify>()]).with_large_body(),
    Route::new("verify/{name}/{url_algorithm}", "Whether signatures are right.", &[NAME, URL_ALGORITHM], &[write::<sign::Verify>()])
        .with_large_body(),
    Route::new("hmac/{name}", "HMACs.", &[NAME], &[write::<sign::ComputeHmac>()]).with_large_body(),
    Route::new("hmac/{name}/{url_algorithm}", "HMACs.", &[NAME, URL_ALGORITHM], &[write::<sign::ComputeHmac>()]).with_large_body(),
    Route::new("cmac/{name}", "CMACs.", &[NAME], &[write::<sign::ComputeCmac>()]).with_large_body(),
    Route::new("cmac/{name}/{url_mac_length}", "CMACs.", &[NAME, URL_MAC_LENGTH], &[write::<sign::ComputeCmac>()]).with_large_body(),
    Route::new("export/{kind}/{name}", "Keys in the clear.", &[EXPORT_KIND, NAME], &[read::<export::Export>()]),
    Route::new("export/{kind}/{name}/{version}", "Keys in the clear.", &[EXPORT_KIND, NAME, VERSION], &[read::<export::Export>()]),
    Route::new("byok-export/{destination}/{source}", "Keys, wrapped.", &[DESTINATION, SOURCE_KEY], &[read::<import::ByokExport>()]),
    Route::new(
        "byok-export/{destination}/{source}/{version}",
        "Keys, wrapped.",
        &[DESTINATION, SOURCE_KEY, VERSION],
        &[read::<import::ByokExport>()],
    ),
    Route::new("backup/{name}", "Whole keys in the clear.", &[NAME], &[read::<backup::Backup>()]),
    Route::new("restore", "Keys from a backup.", &[], &[write::<backup::Restore>()]).with_large_body(),
    Route::new("restore/{name}", "Keys from a backup.", &[NAME], &[write::<backup::Restore>()]).with_large_body(),
    Route::new("derive-key/{name}", "Keys that two sides agree on.", &[NAME], &[write::<agreement::DeriveKey>()]),
    Route::new("random", "Random bytes from the operating system.", &[], &[write::<GenerateRandom>()]),
    Route::new("random/{url_source}", "Random bytes from the operating system.", &[SOURCE], &[write::<GenerateRandom>()]),
    Route::new(
        "random/{url_source}/{url_bytes}",
        "Random bytes from the operating system.",
        &[SOURCE, BYTES],
        &[write::<GenerateRandom>()],
    ),
    Route::new("hash", "Digests.", &[], &[write::<Hash>()]),
    Route::new("hash/{url_algorithm}", "Digests.", &[HASH_NAME], &[write::<Hash>()]),
    Route::new("config/keys", "How keys are created.", &[], &[read::<settings::ReadKeySettings>(), write::<settings::WriteKeySettings>()]),
    Route::new("cache-config", "For scripts written for Vault.", &[], &[read::<settings::ReadCache>(), write::<settings::WriteCache>()]),
];

impl Backend for Transit {
    fn kind(&self) -> &'static str {
        "transit"
    }

    fn class(&self) -> Class {
        Class::Secret
    }

    fn routes(&self) -> &'static [Route] {
        ROUTES
    }

    fn worker(&self) -> Option<&'static dyn Worker> {
        Some(&Transit)
    }
}

fn invalid<T>(text: impl Into<String>) -> Result<T, Error> {
    Err(Error::Invalid(text.into()))
}
