//! The engine as its callers see it, and each algorithm against a second implementation.

use backend::testing::{Seen, TestMount};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use p256::ecdsa::signature::hazmat::PrehashVerifier;
use p256::pkcs8::DecodePublicKey;
use prost::Message;
use proto::stored::{TransitKey, TransitKeyOwner, TransitKeyVersion, TransitSettings};
use serde_json::{Value, json};

use crate::Transit;
use crate::hash::HashFunction;

mod vectors;

/// Types whose keys are made quickly, with their parameter sets.
const TYPES: [(&str, &str); 18] = [
    ("aes256-gcm96", ""),
    ("aes128-gcm96", ""),
    ("chacha20-poly1305", ""),
    ("xchacha20-poly1305", ""),
    ("ed25519", ""),
    ("ecdsa-p256", ""),
    ("ecdsa-p384", ""),
    ("ecdsa-p521", ""),
    ("rsa-2048", ""),
    ("hmac", ""),
    ("aes128-cmac", ""),
    ("aes256-cmac", ""),
    ("ml-dsa", "44"),
    ("ml-dsa", "87"),
    ("slh-dsa", "slh-dsa-sha2-128f"),
    ("ml-kem", "512"),
    ("ml-kem", "768"),
    ("ml-kem", "1024"),
];

fn mount() -> TestMount {
    TestMount::new(&Transit)
}

#[track_caller]
fn data(mount: &TestMount, line: &str, body: Value) -> Value {
    let Seen { status, body: text, .. } = mount.send(line, &body.to_string());
    assert_eq!(status, 200, "{line} {body}: {text}");
    serde_json::from_str(&text).unwrap()
}

#[track_caller]
fn refused(mount: &TestMount, line: &str, body: Value, want: &str) {
    let seen = mount.send(line, &body.to_string());
    assert!(seen.status >= 400 && seen.body.contains(want), "{line} {body}: {} {}", seen.status, seen.body);
}

#[track_caller]
fn done(mount: &TestMount, line: &str, body: Value) {
    let seen = mount.send(line, &body.to_string());
    assert_eq!((seen.status, seen.body.as_str()), (204, ""), "{line} {body}");
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}")).to_owned()
}

fn create(mount: &TestMount, name: &str, kind: &str, more: Value) {
    let mut body = more;
    body["type"] = json!(kind);
    data(mount, &format!("POST keys/{name}"), body);
}

fn encrypt(mount: &TestMount, name: &str, plaintext: &str) -> String {
    text(&data(mount, &format!("POST encrypt/{name}"), json!({ "plaintext": STANDARD.encode(plaintext) }))["ciphertext"])
}

fn decrypt(mount: &TestMount, name: &str, ciphertext: &str) -> String {
    let plaintext = data(mount, &format!("POST decrypt/{name}"), json!({ "ciphertext": ciphertext }));
    String::from_utf8(STANDARD.decode(text(&plaintext["plaintext"])).unwrap()).unwrap()
}

#[test]
fn the_table_is_well_formed() {
    assert_eq!(backend::route::check(super::ROUTES), Vec::<String>::new());
}

#[test]
fn records_of_version_1_are_read_and_written() {
    let key = TransitKey {
        r#type: "ml-dsa".into(),
        parameter_set: "65".into(),
        derived: true,
        convergent: true,
        exportable: true,
        plaintext_backup_allowed: true,
        deletion_allowed: true,
        imported: true,
        imported_rotation_allowed: true,
        soft_deleted: true,
        latest_version: 9,
        min_available_version: 2,
        min_decryption_version: 3,
        min_encryption_version: 4,
        key_bytes: 64,
        auto_rotate_period_s: 3600,
        next_rotation_ms: 1_795_510_800_000,
        backup_ms: 1_795_510_700_000,
        backup_version: 8,
        restore_ms: 1_795_510_600_000,
        restore_version: 7,
        unknown_fields: None,
    };
    let version = TransitKeyVersion {
        key: vec![1; 32],
        public_key: vec![2; 32],
        hmac_key: vec![3; 32],
        created_ms: 1_795_510_800_000,
        certificate_chain: vec![vec![4; 3], vec![5; 3]],
        encryptions: 65_536,
        ..TransitKeyVersion::default()
    };
    let external = TransitKeyVersion {
        public_key: vec![2],
        created_ms: 1,
        external_key_ref: "c:k".into(),
        external_type: "rsa-2048".into(),
        external_signs_only: true,
        ..TransitKeyVersion::default()
    };
    let settings = TransitSettings { upsert_disabled: true, unknown_fields: None };
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/golden/transit");
    for (name, bytes) in [
        ("key-v1.bin", key.encode_to_vec()),
        ("key-version-v1.bin", version.encode_to_vec()),
        ("key-version-external-v1.bin", external.encode_to_vec()),
        ("key-owner-v1.bin", TransitKeyOwner { unknown_fields: None, name: "k".into() }.encode_to_vec()),
        ("settings-v1.bin", settings.encode_to_vec()),
    ] {
        let golden = std::fs::read(format!("{folder}/{name}")).unwrap_or_default();
        assert_eq!(bytes, golden, "{name}");
    }
    assert!(TransitKey::decode(key.encode_to_vec().as_slice()).unwrap() == key);
    assert!(TransitKeyVersion::decode(version.encode_to_vec().as_slice()).unwrap() == version);
}

/// GHSA-8w8f-r2xv-4q4j: a peer's server died of RSA with derivation.
#[test]
fn every_operation_answers_for_every_type_and_setting() {
    let mount = mount();
    let input = STANDARD.encode([7; 32]);
    for (at, (kind, parameter_set)) in TYPES.into_iter().enumerate() {
        for (derived, convergent) in [(false, false), (true, false), (true, true), (false, true)] {
            let name = format!("k{at}{derived}{convergent}");
            let key = json!({ "type": kind, "parameter_set": parameter_set, "derived": derived, "convergent_encryption": convergent, "exportable": true, "allow_plaintext_backup": true });
            mount.send(&format!("POST keys/{name}"), &key.to_string());
            for context in ["", "Y29udGV4dA==", "%"] {
                let body = json!({ "plaintext": input, "input": input, "context": context, "associated_data": "YQ==", "prehashed": true });
                let answer = |line: String, body: &Value| mount.send(&line, &body.to_string());
                let ciphertext = answer(format!("POST encrypt/{name}"), &body).body;
                let signature = answer(format!("POST sign/{name}"), &body).body;
                for (line, made) in [("decrypt", &ciphertext), ("rewrap", &ciphertext), ("verify", &signature), ("sign", &signature)] {
                    let mut body: Value = serde_json::from_str(made)
                        .unwrap_or_else(|_| json!({ "ciphertext": "vault:v1:AAAA", "signature": "vault:v1:AAAA" }));
                    body["input"] = json!(input);
                    body["context"] = json!(context);
                    answer(format!("POST {line}/{name}"), &body);
                }
                for line in ["hmac", "cmac", "datakey/plaintext"] {
                    answer(format!("POST {line}/{name}"), &body);
                }
                answer(format!("GET keys/{name}?context={context}"), &Value::Null);
            }
            for line in ["export/encryption-key", "export/signing-key", "export/hmac-key", "export/public-key", "backup"] {
                for format in ["", "raw", "der", "pem"] {
                    mount.send(&format!("GET {line}/{name}?format={format}"), "");
                }
            }
            for line in ["rotate", "csr", "soft-delete-restore"] {
                mount.send(&format!("POST keys/{name}/{line}"), "{}");
            }
        }
    }
}

#[test]
fn what_was_encrypted_is_decrypted_also_by_old_versions() {
    let mount = mount();
    for (kind, parameter_set) in
        TYPES.into_iter().filter(|(kind, _)| kind.contains("gcm") || kind.contains("poly") || kind.contains("rsa") || kind.contains("kem"))
    {
        let name = format!("{kind}{parameter_set}");
        create(&mount, &name, kind, json!({ "parameter_set": parameter_set }));
        let first = encrypt(&mount, &name, "one");
        assert!(first.starts_with("vault:v1:"));
        assert_ne!(first, encrypt(&mount, &name, "one"));
        data(&mount, &format!("POST keys/{name}/rotate"), json!({}));
        assert!(encrypt(&mount, &name, "").starts_with("vault:v2:"));
        assert_eq!(decrypt(&mount, &name, &first), "one");
        let rewrapped = text(&data(&mount, &format!("POST rewrap/{name}"), json!({ "ciphertext": first }))["ciphertext"]);
        assert!(rewrapped.starts_with("vault:v2:"));
        assert_eq!(decrypt(&mount, &name, &rewrapped), "one");
        data(&mount, &format!("POST keys/{name}/config"), json!({ "min_decryption_version": 2 }));
        refused(&mount, &format!("POST decrypt/{name}"), json!({ "ciphertext": first }), "too old");
        let mut damaged = rewrapped.into_bytes();
        let at = damaged.len() - 10;
        damaged[at] = if damaged[at] == b'A' { b'B' } else { b'A' };
        refused(
            &mount,
            &format!("POST decrypt/{name}"),
            json!({ "ciphertext": String::from_utf8(damaged).unwrap() }),
            "authentication failed",
        );
    }
}

/// CVE-2023-4680.
#[test]
fn no_request_chooses_a_nonce() {
    let mount = mount();
    create(&mount, "a", "aes256-gcm96", json!({}));
    let body = json!({ "plaintext": "YQ==", "nonce": STANDARD.encode([7; 12]) });
    let ciphertext = text(&data(&mount, "POST encrypt/a", body)["ciphertext"]);
    let sealed = STANDARD.decode(ciphertext.strip_prefix("vault:v1:").unwrap()).unwrap();
    assert_ne!(sealed[..12], [7; 12]);
}

#[test]
fn contexts_and_associated_data_belong_to_their_ciphertext() {
    let mount = mount();
    for (name, convergent) in [("derived", false), ("convergent", true)] {
        create(&mount, name, "aes256-gcm96", json!({ "derived": true, "convergent_encryption": convergent }));
        let line = format!("POST encrypt/{name}");
        let body = json!({ "plaintext": "YQ==", "context": "YQ==", "associated_data": "Yg==" });
        let ciphertext = data(&mount, &line, body.clone())["ciphertext"].clone();
        assert_eq!(data(&mount, &line, body)["ciphertext"] == ciphertext, convergent);
        let line = format!("POST decrypt/{name}");
        let opened = data(&mount, &line, json!({ "ciphertext": ciphertext, "context": "YQ==", "associated_data": "Yg==" }));
        assert_eq!(opened["plaintext"], "YQ==");
        for other in [json!({ "context": "Yg==", "associated_data": "Yg==" }), json!({ "context": "YQ==" })] {
            let mut body = other;
            body["ciphertext"] = ciphertext.clone();
            refused(&mount, &line, body, "authentication failed");
        }
        refused(&mount, &line, json!({ "ciphertext": ciphertext }), "missing 'context'");
    }
}

#[test]
fn encryption_creates_a_key_unless_that_is_switched_off() {
    let mount = mount();
    assert_eq!(decrypt(&mount, "new", &encrypt(&mount, "new", "text")), "text");
    data(&mount, "POST encrypt/derived", json!({ "plaintext": "YQ==", "context": "YQ==", "type": "chacha20-poly1305" }));
    let key = data(&mount, "GET keys/derived", Value::Null);
    assert_eq!((&key["derived"], &key["type"]), (&json!(true), &json!("chacha20-poly1305")));
    refused(&mount, "POST encrypt/bad", json!({ "plaintext": "%" }), "illegal base64 data at input byte 0");
    refused(&mount, "POST encrypt/bad", json!({ "plaintext": "YQ==", "type": "ecdsa-p256" }), "not supported for this operation");
    data(&mount, "POST config/keys", json!({ "disable_upsert": true }));
    refused(&mount, "POST encrypt/bad", json!({ "plaintext": "YQ==" }), "encryption key not found");
    mount.check("LIST keys", "", 200, r#"["derived","new"]"#);
}

#[test]
fn a_batch_has_a_result_for_each_input() {
    let mount = mount();
    create(&mount, "a", "aes256-gcm96", json!({}));
    let batch = json!({ "batch_input": [{ "plaintext": "YQ==", "reference": "x" }, { "plaintext": "%" }, {}] });
    let seen = mount.send("POST encrypt/a", &batch.to_string());
    assert_eq!(seen.status, 400);
    let results: Value = serde_json::from_str(&seen.body).unwrap();
    let results = results["batch_results"].as_array().unwrap();
    assert_eq!((&results[0]["reference"], &results[1]["error"]), (&json!("x"), &json!("illegal base64 data at input byte 0")));
    assert_eq!(results[2]["error"], "missing plaintext to encrypt");
    let mut accepted = batch;
    accepted["partial_failure_response_code"] = json!(202);
    assert_eq!(mount.send("POST encrypt/a", &accepted.to_string()).status, 202);
    let opened = data(&mount, "POST decrypt/a", json!({ "batch_input": [{ "ciphertext": results[0]["ciphertext"] }] }));
    assert_eq!(opened["batch_results"], json!([{ "plaintext": "YQ==", "reference": "" }]));
    for (batch, want) in [
        (json!([]), "missing batch input to process"),
        (json!([1]), "must be a list of objects"),
        (json!({}), "must be a list of objects"),
        (json!([{ "plaintext": "YQ==", "context": "YQ==" }, { "plaintext": "YQ==" }]), "either in all the request blocks or in none"),
    ] {
        refused(&mount, "POST encrypt/a", json!({ "batch_input": batch }), want);
    }
}

fn public_key(mount: &TestMount, name: &str) -> String {
    text(&data(mount, &format!("GET keys/{name}"), Value::Null)["keys"]["1"]["public_key"])
}

/// Against RustCrypto's curves, with digests that are shorter and longer than the curve's order.
#[test]
fn ecdsa_signatures_are_those_of_another_implementation() {
    let mount = mount();
    for curve in ["p256", "p384", "p521"] {
        create(&mount, curve, &format!("ecdsa-{curve}"), json!({}));
        let public = public_key(&mount, curve);
        for hash in HashFunction::NAMES {
            for marshaling in ["asn1", "jws"] {
                let digest = HashFunction::by_name(hash).unwrap().digest(b"message");
                let options = json!({ "input": STANDARD.encode("message"), "hash_algorithm": hash, "marshaling_algorithm": marshaling });
                let signed = data(&mount, &format!("POST sign/{curve}"), options.clone());
                let signature = text(&signed["signature"]);
                let encoded = signature.strip_prefix("vault:v1:").unwrap();
                let bytes = if marshaling == "jws" { URL_SAFE_NO_PAD.decode(encoded) } else { STANDARD.decode(encoded) }.unwrap();
                // RustCrypto refuses digests of less than half the order's length: with zeros in front they are the same number.
                let padded = |length: usize| [vec![0; length.saturating_sub(digest.len())], digest.clone()].concat();
                let is_valid = match (curve, marshaling) {
                    ("p256", "jws") => verify_p256(&public, &padded(32), p256::ecdsa::Signature::from_slice(&bytes).unwrap()),
                    ("p256", _) => verify_p256(&public, &padded(32), p256::ecdsa::Signature::from_der(&bytes).unwrap()),
                    ("p384", "jws") => verify_p384(&public, &padded(48), p384::ecdsa::Signature::from_slice(&bytes).unwrap()),
                    ("p384", _) => verify_p384(&public, &padded(48), p384::ecdsa::Signature::from_der(&bytes).unwrap()),
                    (_, "jws") => verify_p521(&public, &padded(66), p521::ecdsa::Signature::from_slice(&bytes).unwrap()),
                    _ => verify_p521(&public, &padded(66), p521::ecdsa::Signature::from_der(&bytes).unwrap()),
                };
                assert!(is_valid, "{curve} {hash} {marshaling}");
                let mut options = options;
                options["signature"] = json!(signature);
                assert_eq!(data(&mount, &format!("POST verify/{curve}"), options.clone()), json!({ "valid": true }));
                options["input"] = json!("YQ==");
                assert_eq!(data(&mount, &format!("POST verify/{curve}"), options), json!({ "valid": false }));
            }
        }
    }
}

fn verify_p256(public: &str, digest: &[u8], signature: p256::ecdsa::Signature) -> bool {
    p256::ecdsa::VerifyingKey::from_public_key_der(pem::parse(public).unwrap().contents())
        .unwrap()
        .verify_prehash(digest, &signature)
        .is_ok()
}

fn verify_p384(public: &str, digest: &[u8], signature: p384::ecdsa::Signature) -> bool {
    p384::ecdsa::VerifyingKey::from_public_key_der(pem::parse(public).unwrap().contents())
        .unwrap()
        .verify_prehash(digest, &signature)
        .is_ok()
}

fn verify_p521(public: &str, digest: &[u8], signature: p521::ecdsa::Signature) -> bool {
    let der = pem::parse(public).unwrap().into_contents();
    // The point is its end.
    let key = p521::ecdsa::VerifyingKey::from_sec1_bytes(&der[der.len() - 133..]).unwrap();
    key.verify_prehash(digest, &signature).is_ok()
}

/// AWS-LC and the `rsa` crate check each other: the first signs with the common hashes, the second verifies all.
#[test]
fn rsa_signatures_have_every_hash_padding_and_salt() {
    let mount = mount();
    create(&mount, "a", "rsa-2048", json!({}));
    for hash in HashFunction::NAMES {
        for (algorithm, salt) in [("pkcs1v15", "auto"), ("pss", "auto"), ("pss", "hash"), ("pss", "-1"), ("pss", "0"), ("pss", "17")] {
            let options = json!({ "input": "YQ==", "hash_algorithm": hash, "signature_algorithm": algorithm, "salt_length": salt });
            let signature = data(&mount, "POST sign/a", options.clone())["signature"].clone();
            for (input, salt, valid) in
                [("YQ==", salt, true), ("YQ==", "auto", true), ("Yg==", "auto", false), ("YQ==", "19", algorithm == "pkcs1v15")]
            {
                let mut options = options.clone();
                options["signature"] = signature.clone();
                options["input"] = json!(input);
                options["salt_length"] = json!(salt);
                assert_eq!(data(&mount, "POST verify/a", options.clone()), json!({ "valid": valid }), "{options}");
            }
        }
    }
    let raw = json!({ "input": "YQ==", "hash_algorithm": "none", "prehashed": true, "signature_algorithm": "pkcs1v15" });
    let signature = data(&mount, "POST sign/a", raw.clone())["signature"].clone();
    let mut verified = raw;
    verified["signature"] = signature;
    assert_eq!(data(&mount, "POST verify/a", verified), json!({ "valid": true }));
    for (options, want) in [
        (json!({ "hash_algorithm": "none" }), "requires both prehashed=true and signature_algorithm=pkcs1v15"),
        (json!({ "hash_algorithm": "md5" }), "invalid hash algorithm"),
        (json!({ "salt_length": "foo" }), "salt length neither 'auto', 'hash', nor an int"),
        (json!({ "salt_length": -2 }), "salt length is invalid"),
        (json!({ "salt_length": 10000 }), "requested salt length 10000 is invalid"),
        (json!({ "signature_algorithm": "x" }), "unsupported rsa signature algorithm"),
        (json!({ "prehashed": true }), "the input has 1 bytes: that is no digest"),
        (json!({ "key_version": 2 }), "higher than the latest key version"),
    ] {
        let mut body = options;
        body["input"] = json!("YQ==");
        refused(&mount, "POST sign/a", body, want);
    }
}

#[test]
fn other_signatures_and_macs_are_verified() {
    let mount = mount();
    for (kind, set) in [("ed25519", ""), ("ml-dsa", "44"), ("ml-dsa", "65"), ("ml-dsa", "87"), ("slh-dsa", "slh-dsa-sha2-128f")] {
        let name = format!("{kind}{set}");
        create(&mount, &name, kind, json!({ "parameter_set": set }));
        let signature = data(&mount, &format!("POST sign/{name}"), json!({ "input": "YQ==" }))["signature"].clone();
        for (input, valid) in [("YQ==", true), ("Yg==", false)] {
            let body = json!({ "input": input, "signature": signature });
            assert_eq!(data(&mount, &format!("POST verify/{name}"), body), json!({ "valid": valid }));
        }
    }
    let many = json!({ "batch_input": vec![json!({ "input": "YQ==" }); 17] });
    refused(&mount, "POST sign/slh-dsaslh-dsa-sha2-128f", many, "at most 16 inputs");
    create(&mount, "derived", "ed25519", json!({ "derived": true }));
    let signed = data(&mount, "POST sign/derived", json!({ "input": "YQ==", "context": "YQ==" }));
    assert_eq!(signed["public_key"], data(&mount, "GET keys/derived?context=YQ==", Value::Null)["keys"]["1"]["public_key"]);
    let verified = json!({ "input": "YQ==", "context": "YQ==", "signature": signed["signature"] });
    assert_eq!(data(&mount, "POST verify/derived", verified), json!({ "valid": true }));

    create(&mount, "cmac", "aes128-cmac", json!({}));
    let whole = text(&data(&mount, "POST cmac/cmac", json!({ "input": "YQ==" }))["cmac"]);
    assert_eq!(data(&mount, "POST verify/cmac", json!({ "input": "YQ==", "cmac": whole })), json!({ "valid": true }));
    let short = text(&data(&mount, "POST cmac/cmac/8", json!({ "input": "YQ==" }))["cmac"]);
    assert_eq!(
        data(&mount, "POST verify/cmac", json!({ "input": "YQ==", "cmac": short })),
        json!({ "valid": false }),
        "4 bytes are not enough"
    );
    assert_eq!(data(&mount, "POST verify/cmac/8", json!({ "input": "YQ==", "cmac": short })), json!({ "valid": true }));
    refused(&mount, "POST verify/cmac", json!({ "input": "YQ==", "cmac": "vault:v1:YQ==", "mac_length": 1 }), "8 to 16 bytes");

    for hash in HashFunction::NAMES {
        let hmac = data(&mount, &format!("POST hmac/derived/{hash}"), json!({ "input": "YQ==" }))["hmac"].clone();
        for (input, valid) in [("YQ==", true), ("Yg==", false)] {
            let body = json!({ "input": input, "hmac": hmac });
            assert_eq!(data(&mount, &format!("POST verify/derived/{hash}"), body), json!({ "valid": valid }));
        }
    }
    refused(&mount, "POST verify/derived", json!({ "input": "YQ==" }), "neither a 'signature' nor an 'hmac'");
    refused(&mount, "POST verify/derived", json!({ "input": "YQ==", "hmac": "x", "signature": "x" }), "provide one of");
}

#[test]
fn a_signature_is_valid_only_in_its_context() {
    let mount = mount();
    for (kind, set) in [("mldsa-44", ""), ("mldsa-87", ""), ("slh-dsa", "slh-dsa-sha2-128f")] {
        create(&mount, kind, kind, json!({ "parameter_set": set }));
        let batch = json!({ "signature_context": "YQ==", "batch_input": [{ "input": "YQ==" }] });
        let signature = data(&mount, &format!("POST sign/{kind}"), batch)["batch_results"][0]["signature"].clone();
        for (context, valid) in [("YQ==", true), ("Yg==", false), ("", false)] {
            let body = json!({ "input": "YQ==", "signature": signature, "signature_context": context });
            assert_eq!(data(&mount, &format!("POST verify/{kind}"), body), json!({ "valid": valid }), "{kind} in {context:?}");
        }
    }
    create(&mount, "ecdsa", "ecdsa-p256", json!({}));
    for (line, body, want) in [
        ("sign/ecdsa", json!({ "signature_context": "YQ==" }), "ml-dsa and slh-dsa only"),
        ("sign/mldsa-44", json!({ "signature_context": STANDARD.encode([0; 256]) }), "at most 255 bytes"),
        ("sign/slh-dsa", json!({ "prehashed": true }), "not digests"),
        ("verify/ecdsa", json!({ "signature": "vault:v1:aGk=" }), "supplied signature is invalid"),
        ("encrypt/any", json!({ "plaintext": "", "padding_scheme": "pkcs1v15" }), "must be oaep"),
    ] {
        refused(&mount, &format!("POST {line}"), body, want);
    }
}

/// One library signs μ, and the other verifies the message.
#[test]
fn an_external_mu_is_signed_as_its_message_would_be() {
    use sha3::digest::ExtendableOutput as _;
    let shake = |parts: &[&[u8]]| {
        let mut digest = [0; 64];
        sha3::Shake256::digest_xof(parts.concat(), &mut digest);
        digest
    };
    let mount = mount();
    create(&mount, "k", "mldsa-65", json!({}));
    let mu = shake(&[&shake(&[&STANDARD.decode(public_key(&mount, "k")).unwrap()]), &[0, 0], b"a"]);
    let sign = |input: &[u8], prehashed| json!({ "input": STANDARD.encode(input), "hash_algorithm": "mldsa-mu", "prehashed": prehashed });
    let signature = data(&mount, "POST sign/k", sign(&mu, true))["signature"].clone();
    assert_eq!(data(&mount, "POST verify/k", json!({ "input": "YQ==", "signature": signature })), json!({ "valid": true }));
    refused(&mount, "POST sign/k", sign(&mu, false), "requires prehashed=true");
    refused(&mount, "POST sign/k", sign(b"abc", true), "must be 64 bytes, got 3");
}

#[test]
fn ml_dsa_keeps_the_name_of_openbao_or_of_vault_and_has_the_backup_of_openbao() {
    let mount = mount();
    for (kind, set) in [("mldsa-65", ""), ("ml-dsa", "65")] {
        create(&mount, kind, kind, json!({ "parameter_set": set, "exportable": true, "allow_plaintext_backup": true }));
        let backup = text(&data(&mount, &format!("GET backup/{kind}"), Value::Null)["backup"]);
        assert_eq!(serde_json::from_slice::<Value>(&STANDARD.decode(&backup).unwrap()).unwrap()["policy"]["type"], 13);
        done(&mount, "POST restore/copy", json!({ "backup": backup, "force": true }));
        let copy = data(&mount, "GET keys/copy", Value::Null);
        assert_eq!((text(&copy["type"]), copy["parameter_set"].as_str().unwrap_or_default()), (kind.to_owned(), set));
        let public = data(&mount, "GET export/public-key/copy?format=pem", Value::Null)["keys"]["1"].clone();
        done(&mount, &format!("POST keys/public-{kind}/import"), json!({ "type": "mldsa-65", "public_key": public }));
        assert_eq!(public_key(&mount, &format!("public-{kind}")), public_key(&mount, kind));
    }
}

#[test]
fn settings_of_a_key_keep_their_rules() {
    let mount = mount();
    create(&mount, "a", "aes256-gcm96", json!({}));
    let existing = mount.send("POST keys/a", r#"{"type":"ed25519"}"#);
    assert_eq!(existing.warnings, ["key a already existed"]);
    assert!(existing.body.contains("aes256-gcm96"));
    data(&mount, "POST keys/a/rotate", json!({}));
    for (line, body, want) in [
        ("POST keys/b", json!({ "type": "x" }), "unknown key type x"),
        ("POST keys/b", json!({ "type": "ml-dsa" }), "needs a parameter_set: 44, 65, 87"),
        ("POST keys/b", json!({ "convergent_encryption": true }), "requires derivation"),
        ("POST keys/b", json!({ "type": "rsa-2048", "derived": true }), "not supported for keys of type rsa-2048"),
        ("POST keys/b", json!({ "auto_rotate_period": "59m" }), "at least an hour"),
        ("POST encrypt/b", json!({ "type": "rsa-4096", "plaintext": "" }), "not supported for this operation"),
        ("POST keys/b", json!({ "key_size": 32 }), "key_size is not valid"),
        ("POST keys/b", json!({ "type": "hmac", "key_size": 31 }), "invalid key_size 31"),
        ("POST keys/a/config", json!({ "min_decryption_version": 3 }), "latest key version is 2"),
        ("POST keys/a/config", json!({ "min_decryption_version": 2, "min_encryption_version": 1 }), "must be greater than or equal"),
        ("POST keys/a/config", json!({ "min_encryption_version": -1 }), "cannot be negative"),
        ("POST keys/a/trim", json!({ "min_available_version": 1 }), "minimum encryption version is not set"),
        ("DELETE keys/a", json!({}), "deletion is not allowed for this key"),
        ("GET export/encryption-key/a", json!({}), "not exportable"),
        ("GET backup/a", json!({}), "exporting is disallowed"),
    ] {
        refused(&mount, line, body, want);
    }
    data(&mount, "POST keys/a/config", json!({ "min_decryption_version": 2, "min_encryption_version": 2, "exportable": true }));
    let kept = data(&mount, "POST keys/a/config", json!({ "exportable": false }));
    assert_eq!((&kept["exportable"], kept["keys"].as_object().unwrap().len()), (&json!(true), 1));
    data(&mount, "POST keys/a/trim", json!({ "min_available_version": 2 }));
    assert!(!mount.records().contains_key("versions/a/1"));
    refused(&mount, "POST keys/a/config", json!({ "min_decryption_version": 1 }), "min available version");
    assert_eq!(data(&mount, "DELETE keys/a/soft-delete", json!({}))["soft_deleted"], true);
    refused(&mount, "POST encrypt/a", json!({ "plaintext": "YQ==" }), "refusing to use soft-deleted key");
    assert_eq!(data(&mount, "POST keys/a/soft-delete-restore", json!({}))["soft_deleted"], false);
    encrypt(&mount, "a", "text");
    data(&mount, "POST keys/a/config", json!({ "deletion_allowed": true }));
    done(&mount, "DELETE keys/a", json!({}));
    assert!(mount.records().is_empty());
}

#[test]
fn keys_move_to_another_mount_whole() {
    let (from, to) = (mount(), mount());
    for (kind, set) in TYPES {
        let name = format!("{kind}{set}");
        create(&from, &name, kind, json!({ "parameter_set": set, "exportable": true, "allow_plaintext_backup": true }));
        data(&from, &format!("POST keys/{name}/rotate"), json!({}));
        let backup = data(&from, &format!("GET backup/{name}"), Value::Null);
        done(&to, "POST restore", backup.clone());
        for number in 1..=2 {
            let record = format!("versions/{name}/{number}");
            let read = |mount: &TestMount| TransitKeyVersion::decode(mount.records()[&record].as_slice()).unwrap();
            let (mut old, new) = (read(&from), read(&to));
            old.encryptions = 0;
            assert!(old == new, "{record}");
        }
        refused(&to, "POST restore", backup.clone(), "already exists");
        done(&to, &format!("POST restore/{name}"), json!({ "backup": backup["backup"], "force": true }));
    }
    for backup in ["%", "YQ==", "e30="] {
        refused(&to, "POST restore", json!({ "backup": backup }), "backup: ");
    }
}

#[test]
fn the_backup_of_a_trimmed_key_says_where_its_archive_begins() {
    let mount = mount();
    create(&mount, "a", "aes256-gcm96", json!({ "exportable": true, "allow_plaintext_backup": true }));
    for _ in 2..=4 {
        data(&mount, "POST keys/a/rotate", json!({}));
    }
    data(&mount, "POST keys/a/config", json!({ "min_decryption_version": 3, "min_encryption_version": 3 }));
    data(&mount, "POST keys/a/trim", json!({ "min_available_version": 2 }));
    let backup = text(&data(&mount, "GET backup/a", Value::Null)["backup"]);
    let backup: Value = serde_json::from_slice(&STANDARD.decode(backup).unwrap()).unwrap();
    // OpenBao finds version N at the index N - archive_min_version.
    assert_eq!(backup["policy"]["archive_min_version"], 2);
    assert_eq!(backup["archived_keys"]["keys"][4 - 2]["key"], backup["policy"]["keys"]["4"]["key"]);
}

#[test]
fn keys_are_imported_as_they_are_exported() {
    let (from, to) = (mount(), mount());
    let wrapping_key = data(&to, "GET wrapping_key", Value::Null)["public_key"].clone();
    done(&from, "POST keys/other/import", json!({ "type": "rsa-4096", "public_key": wrapping_key }));
    for (kind, set) in TYPES {
        let (name, kind) = (kind, &format!("{kind}{set}"));
        create(&from, kind, name, json!({ "parameter_set": set, "exportable": true }));
        let wrapped = data(&from, &format!("GET byok-export/other/{kind}"), Value::Null)["keys"]["1"].clone();
        done(&to, &format!("POST keys/{kind}/import"), json!({ "type": name, "parameter_set": set, "ciphertext": wrapped }));
        let read = |mount: &TestMount| TransitKeyVersion::decode(mount.records()[&format!("versions/{kind}/1")].as_slice()).unwrap();
        assert!(read(&from).key == read(&to).key && read(&from).public_key == read(&to).public_key, "{kind}");
        refused(&to, &format!("POST keys/{kind}/rotate"), json!({}), "does not allow rotation");
    }
    let wrapped = data(&from, "GET byok-export/other/ed25519", Value::Null)["keys"]["1"].clone();
    refused(&to, "POST keys/x/import", json!({ "type": "aes256-gcm96", "ciphertext": wrapped }), "invalid key size");
    refused(&to, "POST keys/x/import", json!({ "type": "ed25519", "ciphertext": "YQ==" }), "too short");
    refused(&to, "POST keys/x/import", json!({ "type": "ed25519" }), "a key is needed");
    // The public half first, then the private one: still one version.
    let public = data(&from, "GET export/public-key/ed25519?format=pem", Value::Null)["keys"]["1"].clone();
    done(&to, "POST keys/half/import", json!({ "type": "ed25519", "public_key": public }));
    refused(&to, "POST sign/half", json!({ "input": "YQ==" }), "does not contain a private part");
    done(&to, "POST keys/half/import_version", json!({ "ciphertext": wrapped }));
    data(&to, "POST sign/half", json!({ "input": "YQ==" }));
    assert_eq!(data(&to, "GET keys/half", Value::Null)["latest_version"], 1);
}

#[test]
fn two_sides_agree_on_a_key() {
    let (here, there) = (mount(), mount());
    for curve in ["p256", "p384", "p521"] {
        for mount in [&here, &there] {
            create(mount, curve, &format!("ecdsa-{curve}"), json!({}));
        }
        for (mount, other) in [(&here, &there), (&there, &here)] {
            let body = json!({ "base_key_name": curve, "peer_public_key": public_key(other, curve) });
            done(mount, &format!("POST derive-key/shared-{curve}"), body);
        }
        let name = format!("shared-{curve}");
        assert_eq!(decrypt(&there, &name, &encrypt(&here, &name, "text")), "text");
    }
    let wrong = json!({ "base_key_name": "p256", "peer_public_key": public_key(&there, "p384") });
    refused(&here, "POST derive-key/x", wrong, "on the curve P-256");
}

#[test]
fn a_key_has_its_certificate() {
    let mount = mount();
    for kind in ["rsa-2048", "ecdsa-p256", "ecdsa-p384", "ed25519"] {
        create(&mount, kind, kind, json!({}));
        let request = text(&data(&mount, &format!("POST keys/{kind}/csr"), json!({}))["csr"]);
        let request = rcgen::CertificateSigningRequestParams::from_pem(&request).unwrap();
        let authority = rcgen::KeyPair::generate().unwrap();
        let issuer = rcgen::Issuer::new(rcgen::CertificateParams::default(), &authority);
        let certificate = request.signed_by(&issuer).unwrap().pem();
        done(&mount, &format!("POST keys/{kind}/set-certificate"), json!({ "certificate_chain": certificate }));
        let exported = data(&mount, &format!("GET export/certificate-chain/{kind}"), Value::Null);
        assert_eq!(exported["keys"]["1"].as_str().unwrap().replace('\r', ""), certificate.trim_end().replace('\r', ""));
        create(&mount, "other", "ecdsa-p256", json!({}));
        refused(&mount, "POST keys/other/set-certificate", json!({ "certificate_chain": certificate }), "does not match");
    }
}

#[test]
fn an_ml_dsa_key_signs_its_request_and_has_its_certificate() {
    use x509_parser::prelude::{FromDer as _, X509CertificationRequest};
    struct Public(Vec<u8>);
    impl rcgen::PublicKeyData for Public {
        fn der_bytes(&self) -> &[u8] {
            &self.0
        }

        fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
            &rcgen::PKCS_ML_DSA_65
        }
    }
    let mount = mount();
    create(&mount, "k", "mldsa-65", json!({}));
    let der = pem::parse(text(&data(&mount, "POST keys/k/csr", json!({}))["csr"])).unwrap().into_contents();
    let request = X509CertificationRequest::from_der(&der).unwrap().1;
    let signature = format!("vault:v1:{}", STANDARD.encode(&request.signature_value.data));
    let signed = json!({ "input": STANDARD.encode(request.certification_request_info.raw), "signature": signature });
    assert_eq!(data(&mount, "POST verify/k", signed), json!({ "valid": true }));

    let public = Public(request.certification_request_info.subject_pki.subject_public_key.data.to_vec());
    let authority = rcgen::KeyPair::generate().unwrap();
    let issuer = rcgen::Issuer::new(rcgen::CertificateParams::default(), &authority);
    let certificate = rcgen::CertificateParams::default().signed_by(&public, &issuer).unwrap().pem();
    done(&mount, "POST keys/k/set-certificate", json!({ "certificate_chain": certificate }));
}

/// With Ed25519, a private key in PKCS #8 ends in 32 bytes like a public one.
#[test]
fn a_private_key_is_no_public_key() {
    let mount = mount();
    create(&mount, "a", "ed25519", json!({ "exportable": true }));
    let private = data(&mount, "GET export/signing-key/a?format=pem", Value::Null)["keys"]["1"].clone();
    create(&mount, "b", "ecdsa-p256", json!({}));
    for (kind, key) in [("ed25519", private), ("ed25519", json!(public_key(&mount, "b"))), ("ml-dsa", json!(public_key(&mount, "b")))] {
        let set = if kind == "ml-dsa" { "44" } else { "" };
        refused(&mount, "POST keys/x/import", json!({ "type": kind, "parameter_set": set, "public_key": key }), "must be a public key");
    }
}

/// Two ciphertexts with one nonce and different tags give the key for authentication.
#[test]
fn convergent_texts_with_other_associated_data_have_other_nonces() {
    let mount = mount();
    create(&mount, "a", "aes256-gcm96", json!({ "derived": true, "convergent_encryption": true }));
    let nonce = |associated_data: &str| {
        let body = json!({ "plaintext": "YQ==", "context": "YQ==", "associated_data": associated_data });
        let ciphertext = text(&data(&mount, "POST encrypt/a", body)["ciphertext"]);
        STANDARD.decode(ciphertext.strip_prefix("vault:v1:").unwrap()).unwrap()[..12].to_vec()
    };
    let nonces = [nonce(""), nonce("YQ=="), nonce("Yg==")];
    assert!(nonces[0] != nonces[1] && nonces[1] != nonces[2] && nonces[0] != nonces[2]);
    assert_eq!(nonces[2], nonce("Yg=="));
}

#[test]
fn a_cmac_key_is_exported_only_if_it_is_exportable() {
    let mount = mount();
    for (name, kind, exportable) in [("open", "aes192-cmac", true), ("closed", "aes192-cmac", false), ("other", "aes256-gcm96", true)] {
        create(&mount, name, kind, json!({ "exportable": exportable }));
    }
    let key = text(&data(&mount, "GET export/cmac-key/open", Value::Null)["keys"]["1"]);
    assert_eq!(STANDARD.decode(key).unwrap().len(), 24);
    refused(&mount, "GET export/cmac-key/closed", Value::Null, "not exportable");
    refused(&mount, "GET export/cmac-key/other", Value::Null, "CMAC not supported");
}

/// The calls of SPIRE's KeyManager plugin for Vault, in their order.
#[test]
fn spire_manages_its_keys() {
    let mount = mount();
    data(&mount, "GET wrapping_key", Value::Null);
    for (kind, hash) in [("ecdsa-p256", "sha2-256"), ("ecdsa-p384", "sha2-384"), ("rsa-2048", "sha2-256")] {
        create(&mount, "spire-x509-CA-A", kind, json!({ "exportable": "false" }));
        // It reads every key that is listed.
        mount.check("LIST keys", "", 200, r#"["spire-x509-CA-A"]"#);
        assert!(public_key(&mount, "spire-x509-CA-A").starts_with("-----BEGIN PUBLIC KEY-----"));
        let digest = STANDARD.encode(HashFunction::by_name(hash).unwrap().digest(b"text"));
        let asked = json!({ "input": digest, "prehashed": "true", "signature_algorithm": "pkcs1v15", "marshaling_algorithm": "asn1" });
        let signature = text(&data(&mount, &format!("POST sign/spire-x509-CA-A/{hash}"), asked)["signature"]);
        assert!(signature.starts_with("vault:v1:"), "it strips exactly this");
        let whole = json!({ "input": STANDARD.encode("text"), "signature": signature, "signature_algorithm": "pkcs1v15" });
        assert_eq!(data(&mount, &format!("POST verify/spire-x509-CA-A/{hash}"), whole)["valid"], true, "{kind}");
        data(&mount, "POST keys/spire-x509-CA-A/config", json!({ "deletion_allowed": "true" }));
        done(&mount, "DELETE keys/spire-x509-CA-A", Value::Null);
    }
}

#[test]
fn base64_is_read_as_command_line_tools_write_it() {
    let mount = mount();
    for plaintext in ["dGV4\ndA==\n", "dGV4\r\ndA==", "dGV4dB=="] {
        let ciphertext = text(&data(&mount, "POST encrypt/a", json!({ "plaintext": plaintext }))["ciphertext"]);
        assert_eq!(decrypt(&mount, "a", &format!("{ciphertext}\n")), "text");
    }
}

#[test]
fn a_backup_that_somebody_has_changed_is_refused() {
    let mount = mount();
    let backup_of = |kind: &str| {
        create(&mount, kind, kind, json!({ "exportable": true, "allow_plaintext_backup": true }));
        let backup = text(&data(&mount, &format!("GET backup/{kind}"), Value::Null)["backup"]);
        String::from_utf8(STANDARD.decode(backup).unwrap()).unwrap()
    };
    let cipher = backup_of("aes256-gcm96");
    let signer = backup_of("ed25519");
    let key = signer.split(r#""key":""#).nth(1).unwrap().split('"').next().unwrap().to_owned();
    for (backup, old, new) in [
        (&cipher, r#""latest_version":1"#, r#""latest_version":4294967295"#),
        (&cipher, r#""latest_version":1"#, r#""latest_version":2"#),
        (&cipher, r#""auto_rotate_period":0"#, r#""auto_rotate_period":1000000000"#),
        (&cipher, r#""min_encryption_version":0"#, r#""min_encryption_version":7"#),
        (&signer, key.as_str(), "AAAA"),
    ] {
        let changed = backup.replace(old, new);
        assert_ne!(*backup, changed, "{old}");
        let seen = mount.send("POST restore/x", &json!({ "backup": STANDARD.encode(&changed) }).to_string());
        assert_eq!(seen.status, 400, "{new}: {}", seen.body);
    }
    for name in ["a b", "-a", "ü"] {
        refused(&mount, &format!("POST restore/{name}"), json!({ "backup": STANDARD.encode(&cipher) }), "names of keys");
    }
    // A version without a key for HMACs must not use an empty one.
    let hmac_key = cipher.split(r#""hmac_key":""#).nth(1).unwrap().split('"').next().unwrap();
    let without = cipher.replace(&format!(r#""hmac_key":"{hmac_key}""#), r#""hmac_key":null"#);
    done(&mount, "POST restore/old", json!({ "backup": STANDARD.encode(without) }));
    refused(&mount, "POST hmac/old", json!({ "input": "YQ==" }), "no HMAC key exists");
}

#[test]
fn only_digests_are_signed_as_digests() {
    let mount = mount();
    create(&mount, "a", "ecdsa-p256", json!({}));
    for input in ["", "YQ==", &STANDARD.encode([0; 100])] {
        refused(&mount, "POST sign/a", json!({ "input": input, "prehashed": true }), "no digest");
        let signature = "vault:v1:MAYCAQECAQE=";
        refused(&mount, "POST verify/a", json!({ "input": input, "prehashed": true, "signature": signature }), "no digest");
    }
}

/// NIST SP 800-38D allows a key 2³² random nonces.
#[test]
fn a_key_is_rotated_long_before_its_nonces_could_repeat() {
    let mount = mount();
    create(&mount, "a", "aes256-gcm96", json!({}));
    let inputs = vec![json!({ "plaintext": "" }); 10_000];
    let batch = json!({ "batch_input": inputs });
    for _ in 0..7 {
        data(&mount, "POST encrypt/a", batch.clone());
    }
    let read = |number: u32| TransitKeyVersion::decode(mount.records()[&format!("versions/a/{number}")].as_slice()).unwrap();
    let mut version = read(1);
    assert_eq!(version.encryptions, 70_000);
    version.encryptions = (1 << 31) - 10_000;
    let mut plan = barrier::Plan::new();
    backend::put(&mut plan, crate::key::version_record("a", 1), &version);
    assert!(mount.commit(&mount.view(), &plan));
    for _ in 0..7 {
        data(&mount, "POST encrypt/a", batch.clone());
    }
    assert_eq!(data(&mount, "GET keys/a", Value::Null)["latest_version"], 2);
}
