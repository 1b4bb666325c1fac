//! Encryption as a service on real nodes: each uses what was last written, at whichever node.

use client::Method;
use serde_json::json;
use tests::Cluster;

#[tokio::test(flavor = "multi_thread")]
async fn every_node_encrypts_signs_and_decrypts() {
    let cluster = Cluster::builder().open().await;
    let clients: Vec<_> = (0..3).map(|at| cluster.client_beginning_at(at)).collect();
    let write =
        async |at: usize, path: &str, body: serde_json::Value| clients[at].request(Method::Post, path).body(&body).send().await.unwrap();
    write(0, "sys/mounts/transit", json!({ "type": "transit" })).await;
    write(1, "transit/keys/data", json!({ "derived": true })).await;
    write(2, "transit/keys/signer", json!({ "type": "ecdsa-p256" })).await;
    let transit = |at: usize| clients[at].transit("transit");
    for round in 1..20 {
        // A ciphertext of a version that was made a moment ago is known everywhere.
        let ciphertext = transit(round % 3).context(b"customer 1").encrypt("data", b"text").await.unwrap();
        assert!(ciphertext.starts_with(&format!("vault:v{round}:")), "{ciphertext}");
        let plaintext = transit((round + 1) % 3).context(b"customer 1").decrypt("data", &ciphertext).await.unwrap();
        assert_eq!(*plaintext, b"text");
        write((round + 2) % 3, "transit/keys/data/rotate", json!({})).await;
    }
    let other = transit(0).context(b"customer 2");
    let ciphertext = other.encrypt("data", b"text").await.unwrap();
    let results = transit(1).context(b"customer 1").decrypt_all("data", &[&ciphertext]).await.unwrap();
    assert!(matches!(results.as_slice(), [Err(text)] if text.contains("authentication failed")));
    let results = other.decrypt_all("data", &[&ciphertext, "x"]).await.unwrap();
    assert!(matches!(results.as_slice(), [Ok(text), Err(error)] if **text == b"text" && error.contains("no prefix")));
    let signatures = transit(0).sign_all("signer", &[b"a", b"b"]).await.unwrap();
    let [Ok(a), Ok(b)] = signatures.as_slice() else { panic!("{signatures:?}") };
    let verified = transit(1).verify_all("signer", &[(b"a", a), (b"a", b)]).await.unwrap();
    assert_eq!(verified, [Ok(true), Ok(false)]);
    assert!(transit(2).encrypt("none/such", b"").await.is_err());

    // The command line shows the results of a batch of which a part has failed.
    let command = tests::Command::new("write -format=json transit/encrypt/plain -");
    let command = command.to(&cluster.nodes[0].api_address(), &cluster.keys().root_token);
    let shown =
        tokio::task::block_in_place(|| command.stdin(r#"{"batch_input":[{"plaintext":"aGk="},{"plaintext":"!"}]}"#).run().expect_code(2));
    let results = &shown.json()["data"]["batch_results"];
    assert!(results[0]["ciphertext"].is_string() && results[1]["error"].is_string(), "{results}");
}

/// As a program in another language would, by the calls of `/proto`.
#[tokio::test(flavor = "multi_thread")]
async fn grpc_encrypts_and_signs_in_batches() {
    use proto::transit::transit_client::TransitClient;
    use proto::transit::{
        DecryptInput, DecryptRequest, EncryptInput, EncryptRequest, SignInput, SignRequest, VerifyInput, VerifyRequest, decrypt_result,
        encrypt_result, sign_result, verify_result,
    };
    let cluster = Cluster::builder().nodes(1).open().await;
    let client = cluster.client();
    client.request(Method::Post, "sys/mounts/transit").body(&json!({ "type": "transit" })).send().await.unwrap();
    client.request(Method::Post, "transit/keys/signer").body(&json!({ "type": "ed25519" })).send().await.unwrap();
    let channel = tonic::transport::Endpoint::from_shared(format!("http://127.0.0.1:{}", cluster.nodes[0].api_port)).unwrap();
    let token: tonic::metadata::AsciiMetadataValue = cluster.keys().root_token.parse().unwrap();
    let mut transit = TransitClient::with_interceptor(channel.connect().await.unwrap(), move |mut call: tonic::Request<()>| {
        call.metadata_mut().insert("x-vault-token", token.clone());
        Ok(call)
    });
    let (mount, key) = ("transit".to_owned(), "data".to_owned());

    let inputs = [&b"one"[..], b"", b"two"].map(|text| EncryptInput { plaintext: text.to_vec(), ..EncryptInput::default() });
    let request = EncryptRequest { mount: mount.clone(), key: key.clone(), key_version: 0, inputs: inputs.into() };
    let encrypted = transit.encrypt(request).await.unwrap().into_inner().results;
    let mut inputs: Vec<_> = encrypted
        .into_iter()
        .map(|result| match result.outcome {
            Some(encrypt_result::Outcome::Ciphertext(ciphertext)) => DecryptInput { ciphertext, ..DecryptInput::default() },
            _ => panic!("no ciphertext"),
        })
        .collect();
    inputs[1].ciphertext = "vault:v1:AAAA".into();
    let decrypted = transit.decrypt(DecryptRequest { mount: mount.clone(), key, inputs }).await.unwrap().into_inner().results;
    let [one, wrong, two] = decrypted.try_into().unwrap_or_else(|_| panic!("as many results as inputs"));
    assert!(one.outcome == Some(decrypt_result::Outcome::Plaintext(b"one".to_vec())));
    assert!(matches!(wrong.outcome, Some(decrypt_result::Outcome::Error(text)) if text.contains("authentication failed")));
    assert!(two.outcome == Some(decrypt_result::Outcome::Plaintext(b"two".to_vec())));

    let input = |text: &[u8]| SignInput { input: text.to_vec(), context: Vec::new() };
    let request = SignRequest { mount: mount.clone(), key: "signer".into(), inputs: vec![input(b"a")], ..SignRequest::default() };
    let signed = transit.sign(request).await.unwrap().into_inner().results.remove(0);
    let Some(sign_result::Outcome::Signature(signature)) = signed.outcome else { panic!("no signature") };
    let inputs = [b"a", b"b"].map(|text| VerifyInput { input: text.to_vec(), signature: signature.clone(), context: Vec::new() });
    let request = VerifyRequest { mount: mount.clone(), key: "signer".into(), options: None, inputs: inputs.into() };
    let valid = transit.verify(request).await.unwrap().into_inner().results;
    let valid: Vec<_> = valid.into_iter().map(|result| result.outcome).collect();
    assert!(valid == [true, false].map(|valid| Some(verify_result::Outcome::Valid(valid))));

    let nobody = SignRequest { mount, key: "none".into(), inputs: vec![input(b"a")], ..SignRequest::default() };
    assert_eq!(transit.sign(nobody).await.err().map(|status| status.code()), Some(tonic::Code::FailedPrecondition));
}
