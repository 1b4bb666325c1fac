//! Transit by `bao`: keys, encryption, signatures, and keys that move between the two servers' forms.

use crate::check::Want::{Json, Says, Warns};
use crate::step::{Step, step};

const BATCH: &str = r#"{"batch_input":[{"plaintext":"b25l","reference":"a"},{"plaintext":"dHdv"}]}"#;
const BAD_BATCH: &str = r#"{"batch_input":[{"plaintext":"b25l","reference":"a"},{"plaintext":"%"}]}"#;
const VERIFIED_BATCH: &str = r#"{"batch_input":[{"input":"b25l"}]}"#;

pub(super) const STEPS: &[Step] = &[
    step("enable", "secrets enable transit", 0).wants(&[Says("Success! Enabled the transit secrets engine at: transit/")]),
    // Keys.
    step("create", "write -format=json -f transit/keys/aes", 0)
        .wants(&[Json("/data/type", r#""aes256-gcm96""#), Json("/data/latest_version", "1"), Json("/data/supports_signing", "false")]),
    step("create again", "write -format=json transit/keys/aes type=ed25519", 0).wants(&[Json("/data/type", r#""aes256-gcm96""#)]),
    step("an unknown type", "write transit/keys/x type=des", 2).wants(&[Warns("Code: 400"), Warns("unknown key type des")]),
    step("read", "read -format=json transit/keys/aes", 0).wants(&[Json("/data/min_decryption_version", "1")]),
    step("no such key", "read transit/keys/none", 2).wants(&[Warns("No value found at transit/keys/none")]),
    step("rotate", "write -format=json -f transit/keys/aes/rotate", 0).wants(&[Json("/data/latest_version", "2")]),
    step("list", "list -format=json transit/keys", 0).wants(&[Json("", r#"["aes"]"#)]),
    step("convergent without derivation", "write transit/keys/x convergent_encryption=true", 2).wants(&[Warns("Code: 400")]),
    step("an RSA key", "write -format=json transit/keys/rsa type=rsa-2048 exportable=true allow_plaintext_backup=true", 0)
        .arbitrary(&["/data/keys/1/public_key"]),
    step("a curve", "write -format=json transit/keys/p384 type=ecdsa-p384 exportable=true allow_plaintext_backup=true", 0)
        .wants(&[Json("/data/keys/1/name", r#""P-384""#)])
        .arbitrary(&["/data/keys/1/public_key"]),
    step("an Edwards curve", "write -format=json transit/keys/ed type=ed25519", 0).arbitrary(&["/data/keys/1/public_key"]),
    step("a key with derivation", "write -format=json transit/keys/derived derived=true convergent_encryption=true", 0),
    step("an HMAC key", "write -format=json transit/keys/mac type=hmac key_size=32", 0),
    step("RSA has no derivation", "write transit/keys/x type=rsa-2048 derived=true", 2),
    // Encryption.
    step("encrypt", "write -format=json transit/encrypt/aes plaintext=dGV4dA==", 0)
        .keep(&[("ciphertext", "/data/ciphertext")])
        .wants(&[Json("/data/key_version", "2")])
        .arbitrary(&["/data/ciphertext"]),
    step("decrypt", "write -format=json transit/decrypt/aes ciphertext={ciphertext}", 0).wants(&[Json("/data/plaintext", r#""dGV4dA==""#)]),
    step("encrypt with the old version", "write -format=json transit/encrypt/aes plaintext=dGV4dA== key_version=1", 0)
        .keep(&[("old", "/data/ciphertext")])
        .wants(&[Json("/data/key_version", "1")])
        .arbitrary(&["/data/ciphertext"]),
    step("rewrap", "write -format=json transit/rewrap/aes ciphertext={old}", 0)
        .wants(&[Json("/data/key_version", "2")])
        .arbitrary(&["/data/ciphertext"]),
    step("a version that is not there", "write transit/encrypt/aes plaintext=dGV4dA== key_version=3", 2)
        .wants(&[Warns("requested version for encryption is higher than the latest key version")]),
    step("no base64", "write transit/encrypt/aes plaintext=%", 2).wants(&[Warns("illegal base64 data at input byte 0")]),
    step("no plaintext", "write -f transit/encrypt/aes", 2).wants(&[Warns("missing plaintext to encrypt")]),
    step("no ciphertext", "write -f transit/decrypt/aes", 2).wants(&[Warns("missing ciphertext to decrypt")]),
    step("no prefix", "write transit/decrypt/aes ciphertext=abc", 2).wants(&[Warns("invalid ciphertext: no prefix")]),
    step("too new", "write transit/decrypt/aes ciphertext=vault:v9:abcd", 2).wants(&[Warns("invalid ciphertext: version is too new")]),
    step("a damaged ciphertext", "write transit/decrypt/aes ciphertext=vault:v1:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA", 2)
        .wants(&[Warns("cipher: message authentication failed")]),
    step("with associated data", "write -format=json transit/encrypt/aes plaintext=dGV4dA== associated_data=YQ==", 0)
        .keep(&[("bound", "/data/ciphertext")])
        .arbitrary(&["/data/ciphertext"]),
    step("without them", "write transit/decrypt/aes ciphertext={bound}", 2).wants(&[Warns("message authentication failed")]),
    step("a batch", "write -format=json transit/encrypt/aes -", 0)
        .stdin(BATCH)
        .wants(&[Json("/data/batch_results/0/reference", r#""a""#), Json("/data/batch_results/1/key_version", "2")])
        .arbitrary(&["/data/batch_results"]),
    step("a batch with a mistake", "write -format=json transit/encrypt/aes -", 2).stdin(BAD_BATCH),
    step("derived", "write -format=json transit/encrypt/derived plaintext=dGV4dA== context=Y29udGV4dA==", 0)
        .keep(&[("convergent", "/data/ciphertext")])
        .arbitrary(&["/data/ciphertext"]),
    step("convergent", "write -format=json transit/encrypt/derived plaintext=dGV4dA== context=Y29udGV4dA==", 0)
        .wants(&[Json("/data/ciphertext", r#""{convergent}""#)])
        .arbitrary(&["/data/ciphertext"]),
    step("without a context", "write transit/encrypt/derived plaintext=dGV4dA==", 2).wants(&[Warns("missing 'context' for key derivation")]),
    step("a curve does not encrypt", "write transit/encrypt/p384 plaintext=dGV4dA==", 2)
        .wants(&[Warns("message encryption not supported for key type ecdsa-p384")]),
    step("RSA encrypts", "write -format=json transit/encrypt/rsa plaintext=dGV4dA==", 0)
        .keep(&[("rsa", "/data/ciphertext")])
        .arbitrary(&["/data/ciphertext"]),
    step("and decrypts", "write -format=json transit/decrypt/rsa ciphertext={rsa}", 0).wants(&[Json("/data/plaintext", r#""dGV4dA==""#)]),
    step("a data key", "write -format=json -f transit/datakey/plaintext/aes", 0).arbitrary(&["/data/ciphertext", "/data/plaintext"]),
    step("a wrapped one", "write -format=json transit/datakey/wrapped/aes bits=512", 0).arbitrary(&["/data/ciphertext"]),
    step("of a length that there is not", "write transit/datakey/wrapped/aes bits=100", 2).wants(&[Warns("invalid bit length")]),
    // Signatures.
    step("sign", "write -format=json transit/sign/p384 input=dGV4dA==", 0)
        .keep(&[("signature", "/data/signature")])
        .wants(&[Json("/data/key_version", "1")])
        .arbitrary(&["/data/signature"]),
    step("verify", "write -format=json transit/verify/p384 input=dGV4dA== signature={signature}", 0).wants(&[Json("/data/valid", "true")]),
    step("verify something else", "write -format=json transit/verify/p384 input=YQ== signature={signature}", 0)
        .wants(&[Json("/data/valid", "false")]),
    step("sign for a JWT", "write -format=json transit/sign/rsa/sha2-512 input=dGV4dA== signature_algorithm=pkcs1v15 marshaling_algorithm=jws", 0)
        .keep(&[("jws", "/data/signature")])
        .arbitrary(&["/data/signature"]),
    step(
        "verify for a JWT",
        "write -format=json transit/verify/rsa/sha2-512 input=dGV4dA== signature={jws} signature_algorithm=pkcs1v15 marshaling_algorithm=jws",
        0,
    )
    .wants(&[Json("/data/valid", "true")]),
    step("AES does not sign", "write transit/sign/aes input=dGV4dA==", 2).wants(&[Warns("key type aes256-gcm96 does not support signing")]),
    step("no key to sign with", "write transit/sign/none input=dGV4dA==", 2).wants(&[Warns("signing key not found")]),
    step("a malformed signature", "write transit/verify/p384 input=dGV4dA== signature=x", 2).wants(&[Warns("invalid signature: no prefix")]),
    step("nothing to verify", "write transit/verify/p384 input=dGV4dA==", 2)
        .wants(&[Warns("neither a 'signature' nor an 'hmac' were given to verify")]),
    step("nothing to verify in a batch", "write transit/verify/p384 -", 2).stdin(VERIFIED_BATCH),
    step("hmac", "write -format=json transit/hmac/mac/sha3-256 input=dGV4dA==", 0)
        .keep(&[("hmac", "/data/hmac")])
        .arbitrary(&["/data/hmac"]),
    step("verify the hmac", "write -format=json transit/verify/mac/sha3-256 input=dGV4dA== hmac={hmac}", 0).wants(&[Json("/data/valid", "true")]),
    step("an unknown hash", "write transit/hmac/mac/md5 input=dGV4dA==", 2).wants(&[Warns("unsupported algorithm")]),
    // Settings.
    step("a minimum", "write -format=json transit/keys/aes/config min_decryption_version=2 min_encryption_version=2", 0)
        .wants(&[Json("/data/min_decryption_version", "2")]),
    step("too old", "write transit/decrypt/aes ciphertext={old}", 2)
        .wants(&[Warns("ciphertext or signature version is disallowed by policy (too old)")]),
    step("a minimum above the latest", "write transit/keys/aes/config min_decryption_version=5", 2)
        .wants(&[Warns("cannot set min decryption version of 5, latest key version is 2")]),
    step("trim", "write -format=json transit/keys/aes/trim min_available_version=2", 0).wants(&[Json("/data/min_available_version", "2")]),
    step("a period that is too short", "write transit/keys/aes/config auto_rotate_period=60s", 2)
        .wants(&[Warns("auto rotate period must be 0 to disable or at least an hour")]),
    step("a period", "write -format=json transit/keys/aes/config auto_rotate_period=24h", 0).wants(&[Json("/data/auto_rotate_period", "86400")]),
    step("delete without permission", "delete transit/keys/aes", 2).wants(&[Warns("deletion is not allowed for this key")]),
    step("allow it", "write -format=json transit/keys/aes/config deletion_allowed=true", 0),
    step("delete", "delete transit/keys/aes", 0),
    step("delete what is not there", "delete transit/keys/aes", 2),
    step("it is gone", "write transit/decrypt/aes ciphertext={ciphertext}", 2).wants(&[Warns("encryption key not found")]),
    // Keys in the clear.
    step("export", "read -format=json transit/export/signing-key/rsa", 0).arbitrary(&["/data/keys/1"]),
    step("export a public key", "read -format=json transit/export/public-key/ed/latest", 0).arbitrary(&["/data/keys/1"]),
    step("export what is not exportable", "read transit/export/signing-key/ed", 2).wants(&[Warns("private key material is not exportable")]),
    step("an export of no kind", "read transit/export/x/rsa", 2).wants(&[Warns("invalid export type: x")]),
    step("back up", "read -format=json transit/backup/p384", 0).keep(&[("backup", "/data/backup")]).arbitrary(&["/data/backup"]),
    step("restore under another name", "write transit/restore/copy backup={backup}", 0),
    step("the copy verifies", "write -format=json transit/verify/copy input=dGV4dA== signature={signature}", 0)
        .wants(&[Json("/data/valid", "true")]),
    step("restore over it", "write transit/restore/copy backup={backup}", 2).wants(&[Warns("already exists")]),
    step("the wrapping key", "read -format=json transit/wrapping_key", 0).arbitrary(&["/data/public_key"]),
    // Tools.
    step("random", "write -format=json -f transit/random/16", 0).arbitrary(&["/data/random_bytes"]),
    step("hash", "write -format=json transit/hash/sha2-512 input=dGV4dA== format=base64", 0),
    step("a hash of base64 with a line break", "write -format=json transit/hash input=-", 0).stdin("dGV4\ndA==\n"),
    step("soft delete", "delete -format=json transit/keys/derived/soft-delete", 0).wants(&[Json("/data/soft_deleted", "true")]),
    step("undo it", "write -format=json -f transit/keys/derived/soft-delete-restore", 0).wants(&[Json("/data/soft_deleted", "false")]),
    step("settings for keys", "write -format=json transit/config/keys disable_upsert=true", 0),
    step("no new keys by encryption", "write transit/encrypt/new plaintext=dGV4dA==", 2).wants(&[Warns("encryption key not found")]),
    step("read the settings for keys", "read -format=json transit/config/keys", 0).wants(&[Json("/data/disable_upsert", "true")]),
];
