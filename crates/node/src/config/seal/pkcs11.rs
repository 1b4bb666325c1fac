//! Blocks `seal "pkcs11"`: a key in an HSM. Names of settings and variables are those of OpenBao and Vault.

use seals::{KeyName, Mechanism, OaepHash, Pkcs11Seal, Pkcs11Settings, TokenName};

use super::device::{Block, Common, add};
use super::{ConfiguredSeal, SealConfig};
use crate::config::diagnostics::shown;
use crate::config::files::{self, Secrecy};
use crate::config::section::Foreign::{Idle, Refused};
use crate::config::section::Keys;

pub(in crate::config) const KEYS: Keys = Keys {
    own: &[
        "name",
        "priority",
        "disabled",
        "lib",
        "slot",
        "token_label",
        "serial",
        "pin",
        "key_label",
        "key_id",
        "mechanism",
        "rsa_oaep_hash",
        "disable_software_encryption",
        "generate_key",
    ],
    repeatable: &[],
    foreign: &[
        ("hmac_key_label", Idle("AES-GCM and RSA-OAEP need no second key")),
        ("hmac_key_id", Idle("AES-GCM and RSA-OAEP need no second key")),
        ("hmac_mechanism", Idle("AES-GCM and RSA-OAEP need no second key")),
        ("max_parallel", Idle("calls are rare, and each has a session of its own")),
        ("default_key_label", Refused("write key_label: the name of each key is stored with what it has wrapped")),
        ("default_hmac_key_label", Refused("remove this line: no second key is needed")),
        ("force_rw_session", Refused("remove this line: a session can write only if generate_key is on")),
    ],
};

/// Reads one block.
pub(super) fn seal(block: &Block<'_, '_>, config: &mut SealConfig) -> Option<()> {
    let Common { id, priority } = match block.common("pkcs11", config)? {
        Ok(common) => common,
        Err(disabled) => {
            config.disabled.push(disabled);
            return Some(());
        }
    };
    if cfg!(target_feature = "crt-static") {
        let text =
            "this program is linked statically, and cannot load a library (build it with `cargo build --release`: docs/operate/hsm.md)";
        block.section.wrong(text);
    }
    // Each is read before any is missed, so that all mistakes are reported together.
    let (library, token, key) = (library(block), token(block), key(block));
    let pin_prompt = (block.section.has("pin") && block.section.text("pin") == Some("prompt://")).then(super::PinPrompt::default);
    let (mechanism, pin) = (mechanism(block), if pin_prompt.is_some() { Some(None) } else { block.secret("pin", "HSM_PIN") });
    let disable_software_encryption = block.boolean("disable_software_encryption", "HSM_DISABLE_SOFTWARE_ENCRYPTION");
    let generate_key = block.boolean("generate_key", "HSM_GENERATE_KEY");
    let settings = Pkcs11Settings {
        library: library?,
        token: token?,
        key: key?,
        mechanism: mechanism?,
        disable_software_encryption: disable_software_encryption?,
        generate_key: generate_key?,
    };
    if settings.generate_key && settings.mechanism != Mechanism::AesGcm {
        block.section.mistake("generate_key", "makes AES keys only (create the RSA key with the vendor's tool)");
        return None;
    }
    let pin = pin?;
    let (shown, hsm_key) = ((settings.clone(), pin.clone(), pin_prompt.is_some(), priority), Some(settings.key.clone()));
    let source = pin.map(|place| place.into_source()).or_else(|| pin_prompt.clone().map(|prompt| prompt.into_source()));
    let seal = Pkcs11Seal::new(id, settings, source);
    add(config, ConfiguredSeal { priority, hsm_key, pin_prompt, ..ConfiguredSeal::new(seal, &shown, false) });
    Some(())
}

fn library(block: &Block<'_, '_>) -> Option<std::path::PathBuf> {
    let Some(path) = block.text("lib", "HSM_LIB")? else {
        block.section.missing("lib", "lib = \"/usr/lib/softhsm/libsofthsm2.so\"");
        return None;
    };
    let path = std::path::PathBuf::from(path);
    if !path.is_absolute() {
        block.section.mistake("lib", format!("{} is no full path (libraries are not searched for)", shown(&path.display().to_string())));
        return None;
    }
    files::usable(block.section, "lib", &path, Secrecy::Public).then_some(path)
}

fn token(block: &Block<'_, '_>) -> Option<TokenName> {
    let (slot, label, serial) =
        (block.number("slot", "HSM_SLOT"), block.text("token_label", "HSM_TOKEN_LABEL"), block.text("serial", "HSM_SERIAL"));
    let token = TokenName { slot: slot?, label: label?, serial: serial? };
    if token == TokenName::default() {
        block.section.missing("token_label", "token_label = \"conclave\", or serial, or slot,");
        return None;
    }
    Some(token)
}

fn key(block: &Block<'_, '_>) -> Option<KeyName> {
    let (label, id) = (block.text("key_label", "HSM_KEY_LABEL"), block.text("key_id", "HSM_KEY_ID"));
    let (label, id) = (label?, id?);
    let id = match id {
        None => None,
        Some(text) => match hex::decode(text.strip_prefix("0x").unwrap_or(&text)) {
            Ok(id) if !id.is_empty() => Some(id),
            _ => {
                block.section.mistake("key_id", format!("{} is no id in hex (write \"0x0a1b\")", shown(&text)));
                return None;
            }
        },
    };
    if label.is_none() && id.is_none() {
        block.section.missing("key_label", "key_label = \"conclave-1\", or key_id,");
        return None;
    }
    Some(KeyName { label, id })
}

fn mechanism(block: &Block<'_, '_>) -> Option<Mechanism> {
    let (mechanism, hash) = (block.text("mechanism", "HSM_MECHANISM")?, block.text("rsa_oaep_hash", "HSM_RSA_OAEP_HASH")?);
    let name = mechanism.as_deref().unwrap_or("AES_GCM").to_ascii_uppercase();
    let is_rsa = match name.strip_prefix("CKM_").unwrap_or(&name) {
        "AES_GCM" | "0X1087" | "4231" => false,
        "RSA_PKCS_OAEP" | "0X0009" | "0X9" | "9" => true,
        _ => {
            let text =
                "is not supported (write \"AES_GCM\" or \"RSA_PKCS_OAEP\": others do not show whether what they wrapped was changed)";
            block.section.mistake("mechanism", format!("{} {text}", shown(&name)));
            return None;
        }
    };
    if !is_rsa {
        for key in ["rsa_oaep_hash", "disable_software_encryption"].into_iter().filter(|key| block.section.has(key)) {
            block.section.warning(key, "does nothing here: the mechanism is AES_GCM (remove this line)");
        }
        return Some(Mechanism::AesGcm);
    }
    let hash = match hash.as_deref().unwrap_or("sha256").to_ascii_lowercase().as_str() {
        "sha1" => OaepHash::Sha1,
        "sha256" => OaepHash::Sha256,
        "sha384" => OaepHash::Sha384,
        "sha512" => OaepHash::Sha512,
        other => {
            block.section.mistake("rsa_oaep_hash", format!("{} is not one of \"sha256\", \"sha384\", \"sha512\", \"sha1\"", shown(other)));
            return None;
        }
    };
    Some(Mechanism::RsaOaep(hash))
}
