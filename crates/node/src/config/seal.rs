//! The shape of `seal` blocks: the seals by which a node unseals itself, and whether open peers open it.
//!
//! Always: a static key, a PIN or a token is named by file or environment variable, and checked when the configuration is; it is read again whenever it is
//! needed, kept nowhere, and in no message. Only a PIN that is typed at the start is kept in memory.
//! Knows nothing of what the seals open. A new kind is one line in [`seals()`], and a function that makes a [`ConfiguredSeal`] of its block.

mod device;
pub(super) mod pkcs11;
pub(super) mod transit;

use std::ffi::OsStr;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use ::seals::{KeyName, SecretSource};
use barrier::{ConfiguredSeals, KeySource, Rejoin, SEALS_OF_ONE_KIND_MAX, Seal, StaticSeal};
use crypto::{SealKey, Zeroizing};
use types::hcl::Body;

use super::diagnostics::shown;
use super::files::{self, Secrecy};
use super::section::{Keys, Section};
use super::{REJOIN_COUNT_DEFAULT, REJOIN_WITHIN_DEFAULT};
use device::{Block, add};

pub(super) const STATIC_KEYS: Keys =
    Keys { own: &["current_key_id", "current_key", "previous_key_id", "previous_key", "disabled"], repeatable: &[], foreign: &[] };
pub(super) const SHAMIR_KEYS: Keys = Keys { own: &["rejoin", "rejoin_within", "rejoin_count"], repeatable: &[], foreign: &[] };

/// The longest id of a key, in bytes.
const KEY_ID_BYTES_MAX: usize = 128;
/// The bytes of a key.
const KEY_BYTES: usize = 32;
/// The most that is read of a secret's file: more than any spelling of a key, PIN or token takes.
const SECRET_FILE_BYTES_MAX: usize = 4096;

/// How this node opens, besides by the shares that are entered.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct SealConfig {
    /// The seals by which it unseals itself.
    pub seals: Vec<ConfiguredSeal>,
    /// The seals that go with the next migration.
    pub disabled: Vec<DisabledSeal>,
    /// Whether open peers open it, and it them.
    pub rejoin: Option<Rejoin>,
}

/// A seal, ready for use. Equal to another one if their settings are.
#[derive(Clone)]
pub struct ConfiguredSeal {
    seal: Arc<dyn Seal>,
    /// All settings but the id, for comparison and for people. Nothing in them is secret.
    settings: String,
    is_previous: bool,
    /// Seals with a smaller number are asked first. Static keys have 0: they are in this machine.
    priority: u64,
    /// Of a seal in an HSM: its key there.
    hsm_key: Option<KeyName>,
    /// Of a seal with `pin = "prompt://"`.
    pin_prompt: Option<PinPrompt>,
}

/// The PIN of a seal that an operator types when the node starts. Clones share it.
#[derive(Clone, Default)]
pub struct PinPrompt(Arc<OnceLock<Zeroizing<Vec<u8>>>>);

impl PinPrompt {
    /// Keeps what was typed, for as long as the node runs. Only the first answer counts.
    pub fn answer(&self, pin: &[u8]) {
        self.0.get_or_init(|| Zeroizing::new(pin.to_vec()));
    }

    fn into_source(self) -> SecretSource {
        Box::new(move || Ok(self.0.get().ok_or("no PIN was typed (restart the node)")?.clone()))
    }
}

/// A seal that the next migration removes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DisabledSeal {
    /// The label of its block.
    pub kind: &'static str,
    /// Its name.
    pub id: String,
}

/// Where a static key, a PIN or a token is.
#[derive(Debug, Clone, PartialEq, Eq)]
enum KeyPlace {
    /// In a file that others cannot read.
    File(PathBuf),
    /// In a variable of the process's environment.
    Environment(String),
}

/// Why a key cannot be had. Holds nothing of it.
#[derive(Debug, thiserror::Error)]
enum KeyError {
    /// The file cannot be read.
    #[error("{} cannot be read: {source}", quoted(.path))]
    File {
        /// Which.
        path: PathBuf,
        /// What the system said.
        source: io::Error,
    },
    /// There is no such variable.
    #[error("the environment variable {name} is not set (set it for this process, or name a file by \"file:///…\")")]
    Unset {
        /// Which.
        name: String,
    },
    /// It is no key.
    #[error("{place} holds no key of {KEY_BYTES} bytes in hex or base64 (make one: openssl rand -hex {KEY_BYTES})")]
    Malformed {
        /// Where.
        place: String,
    },
    /// There is nothing.
    #[error("{place} holds no text")]
    Empty {
        /// Where.
        place: String,
    },
}

fn quoted(path: &std::path::Path) -> String {
    format!("{:?}", path.display().to_string())
}

impl ConfiguredSeal {
    /// `settings` says where the seal is, never what its key or PIN is.
    fn new(seal: impl Seal + 'static, settings: &impl fmt::Debug, is_previous: bool) -> ConfiguredSeal {
        ConfiguredSeal {
            seal: Arc::new(seal),
            settings: format!("{settings:?}"),
            is_previous,
            priority: 0,
            hsm_key: None,
            pin_prompt: None,
        }
    }

    /// The label of its block.
    pub fn kind(&self) -> &'static str {
        self.seal.kind()
    }

    /// Its name.
    pub fn id(&self) -> &str {
        self.seal.id()
    }

    /// Whether it is being replaced: it unseals the node by what it has wrapped already, and wraps nothing else.
    pub fn is_previous(&self) -> bool {
        self.is_previous
    }

    fn compared(&self) -> (&str, &str, &str, bool) {
        (self.kind(), self.id(), &self.settings, self.is_previous)
    }
}

impl PartialEq for ConfiguredSeal {
    fn eq(&self, other: &ConfiguredSeal) -> bool {
        self.compared() == other.compared()
    }
}

impl Eq for ConfiguredSeal {}

impl fmt::Debug for ConfiguredSeal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ConfiguredSeal").field(&self.compared()).finish()
    }
}

impl SealConfig {
    /// The keys in HSMs that unseal this node.
    pub fn hsm_keys(&self) -> impl Iterator<Item = &KeyName> {
        self.seals.iter().filter_map(|seal| seal.hsm_key.as_ref())
    }

    /// The seals whose PIN must be asked for before the node starts, by their names.
    pub fn pin_prompts(&self) -> impl Iterator<Item = (&str, &PinPrompt)> {
        self.seals.iter().filter_map(|seal| Some((seal.id(), seal.pin_prompt.as_ref()?)))
    }

    /// The same as the barrier takes it.
    pub fn opening(&self) -> barrier::Opening {
        let seals = |is_previous: bool| {
            let chosen = self.seals.iter().filter(move |seal| seal.is_previous == is_previous);
            chosen.map(|seal| Arc::clone(&seal.seal)).collect()
        };
        let disabled = self.disabled.iter().map(|seal| seal.id.clone()).collect();
        barrier::Opening { seals: ConfiguredSeals { current: seals(false), previous: seals(true), disabled }, rejoin: self.rejoin }
    }
}

impl KeyPlace {
    fn shown(&self) -> String {
        match self {
            KeyPlace::File(path) => quoted(path),
            KeyPlace::Environment(name) => format!("the environment variable {name}"),
        }
    }

    /// A static key.
    fn read(&self) -> Result<SealKey, KeyError> {
        parse_key(&self.read_bytes()?).ok_or_else(|| KeyError::Malformed { place: self.shown() })
    }

    /// A PIN or a token, without the white space around it.
    fn read_text(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        let text = Zeroizing::new(self.read_bytes()?.trim_ascii().to_vec());
        if text.is_empty() { Err(KeyError::Empty { place: self.shown() }) } else { Ok(text) }
    }

    /// Reports a PIN or token that cannot be read now.
    fn check_text(&self, section: &Section<'_>, key: &str) -> Option<()> {
        if let KeyPlace::File(path) = self
            && !files::usable(section, key, path, Secrecy::Secret)
        {
            return None;
        }
        self.read_text().map(drop).map_err(|error| section.mistake(key, error.to_string())).ok()
    }

    fn into_source(self) -> SecretSource {
        Box::new(move || Ok(self.read_text()?))
    }

    /// What is there, in a buffer of its final size at once: one that grew would leave copies behind.
    fn read_bytes(&self) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        match self {
            KeyPlace::File(path) => {
                let cannot = |source| KeyError::File { path: path.clone(), source };
                let mut text = Zeroizing::new(vec![0; SECRET_FILE_BYTES_MAX]);
                let mut file = File::open(path).map_err(cannot)?;
                let mut length = 0;
                while length < text.len() {
                    match file.read(&mut text[length..]) {
                        Ok(0) => break,
                        Ok(count) => length += count,
                        Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                        Err(error) => return Err(cannot(error)),
                    }
                }
                text.truncate(length);
                Ok(text)
            }
            KeyPlace::Environment(name) => {
                let value = std::env::var_os(name).ok_or_else(|| KeyError::Unset { name: name.clone() })?;
                Ok(Zeroizing::new(value.into_vec()))
            }
        }
    }
}

/// A key as it is, in hex, or in base64 (padded or not); white space around the text does not count.
fn parse_key(text: &[u8]) -> Option<SealKey> {
    if text.len() == KEY_BYTES {
        return SealKey::from_slice(text);
    }
    let text = text.trim_ascii();
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    if text.len() == 2 * KEY_BYTES {
        hex::decode_to_slice(text, &mut *key).ok()?;
    } else {
        let engine = base64::engine::GeneralPurpose::new(&base64::alphabet::STANDARD, BASE64);
        // The decoder wants room for whole groups of its own.
        let mut room = Zeroizing::new([0; KEY_BYTES + 4]);
        let length = base64::Engine::decode_slice(&engine, text, &mut *room).ok()?;
        if length != KEY_BYTES {
            return None;
        }
        key.copy_from_slice(&room[..KEY_BYTES]);
    }
    SealKey::from_slice(&*key)
}

const BASE64: base64::engine::GeneralPurposeConfig =
    base64::engine::GeneralPurposeConfig::new().with_decode_padding_mode(base64::engine::DecodePaddingMode::Indifferent);

/// Reads all blocks `seal`; `None` only after a mistake was reported.
pub(super) fn seals(root: &Section<'_>) -> Option<SealConfig> {
    let mut config = SealConfig::default();
    let mut is_whole = true;
    let (mut first_active, mut first_shamir) = (None, None);
    let is_first = |config: &SealConfig, kind: &str| config.seals.iter().all(|seal| seal.kind() != kind);
    for (label, line, body) in root.labels("seal") {
        let read = match label {
            "static" => static_seal(root, line, body, &mut config, &mut first_active),
            "pkcs11" => {
                let section = root.labelled("seal".to_owned(), line, body, pkcs11::KEYS);
                pkcs11::seal(&Block { section: &section, is_first: is_first(&config, label) }, &mut config)
            }
            "transit" => {
                let section = root.labelled("seal".to_owned(), line, body, transit::KEYS);
                transit::seal(&Block { section: &section, is_first: is_first(&config, label) }, &mut config)
            }
            "shamir" => match first_shamir.replace(line) {
                Some(first) => {
                    root.twice(line, "seal", first);
                    None
                }
                None => rejoin(&root.labelled("seal".to_owned(), line, body, SHAMIR_KEYS)).map(|rejoin| config.rejoin = rejoin),
            },
            other => {
                let text = format!(
                    "{} is not supported (write seal \"static\", \"pkcs11\" or \"transit\", or remove this block: shares always open it)",
                    shown(other)
                );
                root.mistake_at(line, "seal", text);
                None
            }
        };
        is_whole &= read.is_some();
    }
    let count = |kind: &str| config.seals.iter().filter(|seal| seal.kind() == kind).count();
    if let Some(kind) = config.seals.iter().map(ConfiguredSeal::kind).find(|kind| count(kind) > SEALS_OF_ONE_KIND_MAX) {
        root.mistake("seal", format!("{} {kind} seals are too many (at most {SEALS_OF_ONE_KIND_MAX})", count(kind)));
        return None;
    }
    (is_whole && (config != SealConfig::default() || !root.has("seal") || first_shamir.is_some())).then_some(config)
}

fn static_seal(root: &Section<'_>, line: usize, body: &Body, config: &mut SealConfig, first_active: &mut Option<usize>) -> Option<()> {
    let section = root.labelled("seal".to_owned(), line, body, STATIC_KEYS);
    let disabled = section.boolean("disabled", false);
    let current_id = key_id(&section, "current_key_id", config);
    let wants_previous = section.has("previous_key_id") || section.has("previous_key");
    if disabled? {
        // The keys themselves may be gone already; those that are there must still be no secrets in the file.
        for key in ["current_key", "previous_key"].into_iter().filter(|key| section.has(key)) {
            key_place(&section, key)?;
        }
        config.disabled.push(DisabledSeal { kind: "static", id: current_id? });
        if section.has("previous_key_id") {
            let id = key_id(&section, "previous_key_id", config)?;
            config.disabled.push(DisabledSeal { kind: "static", id });
        }
        return Some(());
    }
    if let Some(first) = first_active.replace(line) {
        root.twice(line, "seal", first);
        return None;
    }
    let current = key(&section, "current_key");
    let current_id = current_id?;
    add(config, static_key(current_id, current?, false));
    if wants_previous {
        let previous_id = key_id(&section, "previous_key_id", config);
        let previous = key(&section, "previous_key");
        add(config, static_key(previous_id?, previous?, true));
    }
    Some(())
}

/// The seal of a static key: the key is read when it is needed, and not before.
fn static_key(id: String, place: KeyPlace, is_previous: bool) -> ConfiguredSeal {
    let known = place.clone();
    let source: KeySource = Box::new(move || Ok(place.read()?));
    ConfiguredSeal::new(StaticSeal::new(id, source), &known, is_previous)
}

/// The id of a seal, which no other seal has.
fn key_id(section: &Section<'_>, key: &str, config: &SealConfig) -> Option<String> {
    let id = section.required_text(key, "2026-1")?;
    checked_id(section, key, id, config)
}

/// `id`, if it can be the name of one more seal.
fn checked_id(section: &Section<'_>, key: &str, id: &str, config: &SealConfig) -> Option<String> {
    if id.is_empty() || id.len() > KEY_ID_BYTES_MAX || id.chars().any(char::is_control) {
        section.mistake(key, format!("must be 1 to {KEY_ID_BYTES_MAX} bytes without control characters"));
        return None;
    }
    if config.seals.iter().any(|other| other.id() == id) || config.disabled.iter().any(|other| other.id == id) {
        section.mistake(key, format!("{} names another key already (give each key an id of its own)", shown(id)));
        return None;
    }
    Some(id.to_owned())
}

/// Where a key is that can be read now.
fn key(section: &Section<'_>, key: &str) -> Option<KeyPlace> {
    if !section.has(key) {
        section.missing(key, &format!("{key} = \"file:///etc/conclave/seal.key\" or \"env://NAME\""));
    }
    let place = key_place(section, key)?;
    if let KeyPlace::File(path) = &place
        && !files::usable(section, key, path, Secrecy::Private)
    {
        return None;
    }
    place.read().map_err(|error| section.mistake(key, error.to_string())).ok()?;
    Some(place)
}

/// Where a key is, as it is written. Nothing of the text is repeated unless it names a place: it may be the key.
fn key_place(section: &Section<'_>, key: &str) -> Option<KeyPlace> {
    place_of(section, key, section.text(key)?)
}

/// As [`key_place`], of a PIN or a token.
fn secret_place(section: &Section<'_>, key: &str) -> Option<KeyPlace> {
    let text = section.text(key)?;
    if !text.starts_with("file://") && !text.starts_with("env://") {
        section.mistake(key, format!("must say where it is, not hold it (write \"file:///etc/conclave/{key}\" or \"env://NAME\")"));
        return None;
    }
    place_of(section, key, text)
}

fn place_of(section: &Section<'_>, key: &str, text: &str) -> Option<KeyPlace> {
    if let Some(path) = text.strip_prefix("file://").filter(|path| !path.is_empty()) {
        return Some(KeyPlace::File(section.folder(key).join(path)));
    }
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if let Some(name) = text.strip_prefix("env://") {
        if is_name(name) {
            ::seals::hide_variable(name);
            return Some(KeyPlace::Environment(OsStr::new(name).to_string_lossy().into_owned()));
        }
        section.mistake(key, "names no environment variable (write \"env://NAME\": letters, digits and '_')");
        return None;
    }
    section.mistake(key, "must say where the key is, not hold it (write \"file:///etc/conclave/seal.key\" or \"env://NAME\")");
    None
}

fn rejoin(section: &Section<'_>) -> Option<Option<Rejoin>> {
    let is_on = section.choice("rejoin", &[("off", false), ("peers", true)]);
    let within = section.duration("rejoin_within", REJOIN_WITHIN_DEFAULT, barrier::REJOIN_WITHIN_MIN..=barrier::REJOIN_WITHIN_MAX);
    let count = section.integer("rejoin_count", REJOIN_COUNT_DEFAULT.into(), 1..=barrier::REJOIN_COUNT_MAX.into());
    let (is_on, within, count) = (is_on?, within?, u32::try_from(count?).expect("within the range"));
    if !is_on {
        for key in ["rejoin_within", "rejoin_count"].into_iter().filter(|key| section.has(key)) {
            section.warning(key, "does nothing here: rejoin is off (write rejoin = \"peers\", or remove this line)");
        }
    }
    Some(is_on.then_some(Rejoin { within, count }))
}

/// Peers that are to open a node must be there.
pub(super) fn fits_cluster(root: &Section<'_>, config: &SealConfig, has_peers: bool) {
    if config.rejoin.is_some() && !has_peers {
        root.mistake("seal", "rejoin = \"peers\" takes peers (add a cluster block, or remove that line)");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_may_be_raw_hex_or_base64_and_nothing_else() {
        let key: [u8; 32] = std::array::from_fn(|at| u8::try_from(at).unwrap() ^ 0xA5);
        let hex = hex::encode(key);
        let base64 = "paSnpqGgo6Ktr6+uqairqrW0t7axsLOyvby/vrm4u7o=";
        assert_eq!(base64::Engine::decode(&base64::engine::general_purpose::STANDARD, base64).map(|key| key.len()), Ok(32));
        for text in [key.to_vec(), hex.clone().into_bytes(), format!(" {}\r\n", hex.to_uppercase()).into_bytes()] {
            assert_eq!(parse_key(&text).unwrap().expose(), &key);
        }
        for text in [base64.to_owned(), format!("{base64}\n"), base64.trim_end_matches('=').to_owned()] {
            assert!(parse_key(text.as_bytes()).is_some(), "{text}");
        }
        for text in ["", "\n", &hex[..62], &format!("{hex}00"), &hex.replace('a', "g"), "AAAA", &"A".repeat(44), &"A".repeat(500), "ü"] {
            assert!(parse_key(text.as_bytes()).is_none(), "{text}");
        }
    }
}
