//! The seal in an HSM with a real library, SoftHSM's: each mechanism, the check of its health, and what is said when something is missing.
//!
//! Always: this program is its own worker, as `conclave` is. It starts itself once more to have SoftHSM's variable in its environment.

#![allow(clippy::disallowed_methods, clippy::unwrap_used, reason = "test files need not be durable; a test may unwrap")]

use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use backend::{HsmKey, KeyUse};
use barrier::{Seal, SealError, WrappedKey};
use crypto::{OsRng, RootKey, Zeroizing};
use seals::{HsmKeys, KeyName, Mechanism, OaepHash, Pkcs11Seal, Pkcs11Settings, TokenName};
use types::ClusterId;
use uuid::Uuid;

const LIBRARIES: [&str; 2] = ["/usr/lib/softhsm/libsofthsm2.so", "/usr/lib64/pkcs11/libsofthsm2.so"];
const PIN: &str = "834521";
const CONFIG: &str = "SOFTHSM2_CONF";
/// The folder of this test, in the environment of the second start.
const FOLDER: &str = "CONCLAVE_TEST_FOLDER";
const NAME: &str = "an_hsm_wraps_by_each_mechanism";

fn main() {
    let arguments: Vec<String> = std::env::args().collect();
    if arguments.get(1).is_some_and(|first| first == "pkcs11-worker") {
        return seals::run_worker().unwrap();
    }
    // What cargo-nextest asks for.
    if arguments.iter().any(|argument| argument == "--list") {
        if !arguments.iter().any(|argument| argument == "--ignored") {
            println!("{NAME}: test");
        }
        return;
    }
    let runs = |program: &str, argument: &str| Command::new(program).arg(argument).output().is_ok_and(|output| output.status.success());
    let has_programs = runs("softhsm2-util", "--version") && runs("openssl", "version");
    let Some(library) = LIBRARIES.into_iter().find(|path| has_programs && Path::new(path).is_file()) else {
        let text = "SoftHSM or openssl is missing (apt-get install softhsm2 openssl)";
        assert!(std::env::var_os("CONCLAVE_TEST_NEEDS").is_none_or(|needs| needs != "required"), "{text}");
        return std::io::stderr().write_all(format!("\nSKIPPED: {text}\n\n").as_bytes()).unwrap();
    };
    if let Some(folder) = std::env::var_os(FOLDER) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        return runtime.block_on(check(library, Path::new(&folder)));
    }
    let folder = tempfile::tempdir().unwrap();
    let config = folder.path().join("softhsm2.conf");
    std::fs::create_dir(folder.path().join("tokens")).unwrap();
    std::fs::write(&config, format!("directories.tokendir = {}\n", folder.path().join("tokens").display())).unwrap();
    let status = Command::new("/proc/self/exe").arg0("softhsm").env(CONFIG, config).env(FOLDER, folder.path()).status().unwrap();
    assert!(status.success());
    println!("test {NAME} ... ok");
}

fn run(program: &str, line: &str) {
    let output = Command::new(program).args(line.split(' ')).output().unwrap_or_else(|error| panic!("{program}: {error}"));
    assert!(output.status.success(), "{program} {line}: {output:?}");
}

fn seal(library: &str, key: &str, mechanism: Mechanism, change: impl FnOnce(&mut Pkcs11Settings)) -> Pkcs11Seal {
    let mut settings = Pkcs11Settings {
        library: PathBuf::from(library),
        token: TokenName { label: Some("t".into()), ..TokenName::default() },
        key: KeyName { label: Some(key.into()), id: None },
        mechanism,
        disable_software_encryption: false,
        generate_key: false,
    };
    change(&mut settings);
    Pkcs11Seal::new("hsm-1".into(), settings, Some(Box::new(|| Ok(Zeroizing::new(PIN.as_bytes().to_vec())))))
}

async fn check(library: &str, folder: &Path) {
    run("softhsm2-util", &format!("--init-token --free --label t --so-pin 12345678 --pin {PIN}"));
    let pem = folder.join("rsa.pem").display().to_string();
    run("openssl", &format!("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out {pem}"));
    run("softhsm2-util", &format!("--import {pem} --token t --label rsa --id 0A --pin {PIN}"));
    let (cluster, other, rng) = (ClusterId(Uuid::from_bytes([7; 16])), ClusterId(Uuid::from_bytes([8; 16])), OsRng::new());
    let root = RootKey::generate(&rng);
    let refused = |error: SealError, words: &str| {
        assert!(!error.is_temporary() && error.to_string().contains(words), "{error}");
    };

    // A key is generated only to wrap the root key, not to check whether one could.
    let aes = seal(library, "aes", Mechanism::AesGcm, |settings| settings.generate_key = true);
    refused(aes.health(&rng).await.unwrap_err(), "has no key with label \"aes\"");
    let oaep = Mechanism::RsaOaep(OaepHash::Sha1);
    let software = seal(library, "rsa", oaep, |_| {});
    let hardware = seal(library, "rsa", oaep, |settings| settings.disable_software_encryption = true);
    for (name, seal) in [("AES-GCM", &aes), ("RSA, encrypted in software", &software), ("RSA, encrypted in the HSM", &hardware)] {
        let wrapped = seal.wrap_key(cluster, &root, &rng).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        // EXPOSE: the test compares the root key, and looks for it.
        let unwrapped = seal.unwrap_key(cluster, &wrapped).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(unwrapped.expose(), root.expose(), "{name}");
        assert!(!wrapped.ciphertext.windows(32).any(|part| part == root.expose()), "{name}");
        assert!(seal.is_current(&wrapped), "{name}");
        seal.health(&rng).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        let mut changed = wrapped.clone();
        changed.ciphertext[20] ^= 1;
        assert!(seal.unwrap_key(cluster, &changed).await.is_err(), "{name}");
    }

    // Old keys unwrap whatever the settings are; another cluster's wrapped key does not open.
    let wrapped = aes.wrap_key(cluster, &root, &rng).await.unwrap();
    assert!(!software.is_current(&wrapped));
    assert_eq!(software.unwrap_key(cluster, &wrapped).await.unwrap().expose(), root.expose());
    assert!(aes.unwrap_key(other, &wrapped).await.is_err());
    let later = WrappedKey { key_reference: b"\x08\x02".to_vec(), ..wrapped.clone() };
    refused(aes.unwrap_key(cluster, &later).await.err().unwrap(), "upgrade this node");

    // What is missing is named, and what may come back is asked for again.
    let missing = seal(library, "aes", Mechanism::AesGcm, |settings| settings.token.label = Some("x".into()));
    let error = missing.unwrap_key(cluster, &wrapped).await.err().unwrap();
    assert!(error.is_temporary() && error.to_string().contains("the library lists \"t\" in slot"), "{error}");
    let no_library = seal("/proc/self/exe", "aes", Mechanism::AesGcm, |_| {});
    refused(no_library.health(&rng).await.unwrap_err(), "load the library /proc/self/exe");
    let sha256 = seal(library, "rsa", Mechanism::RsaOaep(OaepHash::Sha256), |settings| settings.disable_software_encryption = true);
    assert!(sha256.health(&rng).await.is_err(), "SoftHSM knows SHA-1 only");

    keys_serve_requests(library).await;
}

/// One worker after the other key: what one operation leaves behind must not disturb the next.
async fn keys_serve_requests(library: &str) {
    let keys = HsmKeys::new(Vec::new());
    let key = |label: &str| HsmKey {
        library: String::new(),
        slot: None,
        token_label: Some("t".into()),
        serial: None,
        pin: Some(Zeroizing::new(PIN.as_bytes().to_vec())),
        revisions: backend::HsmRevisions { settings: 1, state: 1 },
        label: Some(label.into()),
        id: None,
        oaep_hash: "sha1".into(),
        disable_software_encryption: false,
    };
    for round in 0..3 {
        for (label, kind) in [("rsa", "rsa-2048"), ("aes", "aes256-gcm96")] {
            let described = keys.use_key(Path::new(library), "", &key(label), KeyUse::Describe).await;
            let described = described.unwrap_or_else(|error| panic!("round {round}, {label}: {error}"));
            assert_eq!((described.kind.as_str(), described.signs_only), (kind, false));
        }
    }

    // A PIN that was refused at revision 10 is tried again only by settings that were written later, whichever key they are for, and whatever
    // another namespace does. A library that is not there tells an attempt from a refusal that is remembered.
    let wrong = |pin: &str, label: &str, settings| HsmKey {
        pin: Some(Zeroizing::new(pin.as_bytes().to_vec())),
        revisions: backend::HsmRevisions { settings, state: settings.max(10) },
        ..key(label)
    };
    let folder = tempfile::tempdir().unwrap();
    let link = folder.path().join("library.so");
    std::os::unix::fs::symlink(library, &link).unwrap();
    let error = async |namespace, key: HsmKey| keys.use_key(&link, namespace, &key, KeyUse::Describe).await.err().unwrap().to_string();
    assert!(error("", wrong("000000", "aes", 1)).await.contains("the PIN is wrong"));
    drop(folder);
    for number in 0..70 {
        error("team/", wrong(&format!("{number}"), "aes", 1)).await;
    }
    for (label, settings) in [("rsa", 2), ("aes", 1), ("rsa", 10)] {
        assert!(error("", wrong("000000", label, settings)).await.contains("the PIN is wrong"), "{label} of revision {settings}");
    }
    assert!(error("", wrong("000000", "rsa", 11)).await.contains("load the library"));
}
