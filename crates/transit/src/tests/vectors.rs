//! Published vectors, as requests to the engine. `vectors/wycheproof.py` describes the file, and writes one with all cases for `CONCLAVE_VECTORS`.

use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded as _};
use aws_lc_rs::rsa::OAEP_SHA256_MGF1SHA256;

use super::*;
use crate::rsa_key::RsaKey;

#[derive(serde::Deserialize)]
struct Line {
    file: String,
    import: Value,
    cases: Vec<Case>,
}

#[derive(serde::Deserialize)]
struct Case {
    id: u32,
    steps: Vec<(String, Value)>,
    want: Option<Value>,
}

/// The body of an import, with its key wrapped. `wrapped_aes_key` holds the AES key of 32 sevens.
fn wrapped(mut import: Value, wrapped_aes_key: &[u8]) -> String {
    if let Some(key) = import.as_object_mut().unwrap().remove("key") {
        let key = hex::decode(text(&key)).unwrap();
        let mut buffer = vec![0; key.len() + 16];
        let key = AesKek::new(&AES_256, &[7; 32]).unwrap().wrap_with_padding(&key, &mut buffer).unwrap();
        import["ciphertext"] = json!(STANDARD.encode([wrapped_aes_key, key].concat()));
    }
    import.to_string()
}

#[test]
fn the_vectors_of_wycheproof_hold() {
    let usual = concat!(env!("CARGO_MANIFEST_DIR"), "/vectors/wycheproof.jsonl");
    let lines = std::fs::read_to_string(std::env::var("CONCLAVE_VECTORS").as_deref().unwrap_or(usual)).unwrap();
    let mount = mount();
    let wrapping_key = pem::parse(text(&data(&mount, "GET wrapping_key", Value::Null)["public_key"])).unwrap();
    let aes_key = RsaKey::new(4096, &[], wrapping_key.contents()).unwrap().encrypt(&OAEP_SHA256_MGF1SHA256, &[7; 32]).unwrap();
    let (mut checked, mut wrong) = (0, Vec::new());
    for (at, line) in lines.lines().enumerate() {
        let Line { file, import, cases } = serde_json::from_str(line).unwrap();
        let imported = mount.send(&format!("POST keys/k{at}/import"), &wrapped(import, &aes_key));
        for Case { id, steps, want } in cases {
            let named = |text: &str| text.replace("\"KEY\"", &format!("\"k{at}\""));
            let path = |path: &str| path.replace("KEY", &format!("k{at}")).replace("NEW", &format!("k{at}-{id}"));
            let answers: Vec<Seen> =
                steps.iter().map(|(step, body)| mount.send(&format!("POST {}", path(step)), &named(&body.to_string()))).collect();
            let Seen { status, body, .. } = answers.last().unwrap();
            let answer = serde_json::from_str::<Value>(body).ok().filter(|_| *status == 200);
            let holds = match want {
                Some(want) => answer == Some(want),
                None => *status == 400 || answer == Some(json!({ "valid": false })),
            };
            checked += 1;
            wrong.extend((!holds).then(|| format!("{file}, case {id}: {status} {body} (import: {} {})", imported.status, imported.body)));
        }
    }
    println!("{checked} cases");
    assert!(checked > 150 && wrong.is_empty(), "of {checked} cases:\n{}", wrong.join("\n"));
}

/// RFC 5869, appendix A.3.
#[test]
fn keys_are_derived_by_hkdf() {
    let want = "8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d9d201395faa4b61a96c8";
    assert_eq!(hex::encode(&*crate::version::derive(&[0x0b; 22], &[], 42)), want);
}
