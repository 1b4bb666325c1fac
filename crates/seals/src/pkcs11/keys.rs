//! [`HsmKeys`]: keys in HSMs for the requests of many.
//!
//! Always: workers stay logged in, and are shared by all requests for their token. One that has ended or has lost its device is replaced, and the request goes
//! on with the next: nobody notices. A PIN is tried by one login at a time, and one that the token has refused is not tried again until somebody has written the
//! settings. The key of a seal serves no requests.

use std::collections::HashMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use backend::{Error, HsmKey, HsmRevisions, KeyAnswer, KeyUse};
use crypto::rng::generate_bytes;
use crypto::{MacKey, SecretBytes, Zeroizing};
use tokio::sync::Semaphore;
use tokio_util::task::TaskTracker;

use super::message::{Answer, Call, Outcome, PAYLOAD_BYTES_MAX, Request, ReservedKey};
use super::{KeyName, Mechanism, OaepHash, Pkcs11Settings, TokenName, Worker};

/// Workers, and so sessions, for each token at this node.
const WORKERS_MAX: usize = 4;
/// Tokens that are remembered for each namespace. Of more, those that nobody uses are forgotten.
const TOKENS_MAX: usize = 64;
/// How long a request waits for its turn and its answer.
const CALL_MAX: Duration = Duration::from_secs(15);
/// How many workers are started for one request. A library that was killed may leave the token unreadable for a moment.
const FRESH_WORKERS_MAX: u32 = 6;
/// The pause before the second one; it doubles each time.
const FRESH_PAUSE: Duration = Duration::from_millis(50);
/// By so much a ciphertext of AES-GCM is longer than its text.
const NONCE_AND_TAG_BYTES: usize = 12 + 16;

/// The keys in HSMs that this node uses for requests.
pub struct HsmKeys {
    reserved: Vec<ReservedKey>,
    /// Recognises a token and its PIN without keeping them.
    mark: MacKey,
    /// By namespace, so that none can push out the sessions and refusals of another.
    tokens: Mutex<HashMap<String, Tokens>>,
}

/// By the mark of token and PIN.
type Tokens = HashMap<[u8; 32], Arc<Token>>;

/// A token, with one PIN.
struct Token {
    turns: Semaphore,
    idle: Mutex<Vec<Worker>>,
    /// Held by who tries the PIN.
    login: tokio::sync::Mutex<()>,
    logins: TaskTracker,
    refusal: Mutex<Option<Refusal>>,
}

/// A PIN that the token has refused.
struct Refusal {
    /// Of the cluster's state at that time. Only settings that were written later make a node try again, whichever key they are for.
    revision: u64,
    text: String,
}

impl HsmKeys {
    /// `seal_keys`: those that unseal nodes.
    pub fn new(seal_keys: Vec<KeyName>) -> HsmKeys {
        let reserved = seal_keys.into_iter().map(|KeyName { label, id }| ReservedKey { label, id }).collect();
        HsmKeys { reserved, mark: MacKey::new(&generate_bytes(&crypto::OsRng::new())), tokens: Mutex::default() }
    }

    /// Has a key used, by the library at this path. Errors name the other tokens only in the root namespace, whose path is empty.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the HSM or its settings refuse. [`Error::Unavailable`]: the HSM is away.
    pub async fn use_key(&self, library: &Path, namespace: &str, key: &HsmKey, usage: KeyUse<'_>) -> Result<KeyAnswer, Error> {
        let mut request = request(library, key, usage)?;
        request.shows_tokens = namespace.is_empty();
        request.reserved.clone_from(&self.reserved);
        let token = self.token(library, namespace, key);
        let answered = tokio::time::timeout(CALL_MAX, token.ask(&request, key.revisions)).await;
        let answer = answered.unwrap_or_else(|_| Err(format!("no answer within {} s", CALL_MAX.as_secs())));
        let mut answer = answer.map_err(|text| Error::Unavailable(format!("the HSM is not available: {text}")))?;
        let text = std::mem::take(&mut answer.text);
        match answer.outcome() {
            Some(Outcome::Done) => Ok(KeyAnswer {
                bytes: SecretBytes::from(std::mem::take(&mut answer.payload)),
                kind: std::mem::take(&mut answer.key_type),
                signs_only: answer.signs_only,
            }),
            Some(Outcome::PinRefused) => Err(Error::Invalid(format!("the HSM: {text} (correct it, and write the configuration again)"))),
            Some(Outcome::Mismatch) => Err(Error::Invalid("cipher: message authentication failed".into())),
            // When a key is configured, a missing key is the caller's mistake. Later it is a fault of the HSM: the key existed before.
            Some(Outcome::KeyMissing) if !matches!(usage, KeyUse::Describe) => {
                Err(Error::Unavailable(format!("the HSM is not available: {text}")))
            }
            Some(Outcome::Refused | Outcome::KeyMissing) => Err(Error::Invalid(format!("the HSM: {text}"))),
            Some(Outcome::Unavailable) => Err(Error::Unavailable(format!("the HSM is not available: {text}"))),
            Some(Outcome::Unknown) | None => Err(Error::Unavailable("the HSM's worker is of another release (restart the node)".into())),
        }
    }

    /// Ends the workers that wait for requests, and so their sessions.
    pub fn log_out(&self) {
        for token in self.tokens.lock().unwrap_or_else(PoisonError::into_inner).values().flat_map(Tokens::values) {
            // A worker ends when its connection is closed.
            token.idle.lock().unwrap_or_else(PoisonError::into_inner).clear();
        }
    }

    fn token(&self, library: &Path, namespace: &str, key: &HsmKey) -> Arc<Token> {
        let mut name = Zeroizing::new(Vec::new());
        let text = |text: &Option<String>| text.as_ref().map(|text| text.as_bytes().to_vec());
        let parts = [
            Some(library.as_os_str().as_encoded_bytes().to_vec()),
            key.slot.map(|slot| slot.to_be_bytes().to_vec()),
            text(&key.token_label),
            text(&key.serial),
            key.pin.as_ref().map(|pin| pin.to_vec()),
        ];
        for part in parts {
            let part = part.map(Zeroizing::new);
            let length = part.as_ref().map_or(u64::MAX, |part| part.len() as u64);
            name.extend(length.to_be_bytes());
            name.extend(part.iter().flat_map(|part| part.iter()));
        }
        let mut namespaces = self.tokens.lock().unwrap_or_else(PoisonError::into_inner);
        let tokens = namespaces.entry(namespace.to_owned()).or_default();
        if tokens.len() >= TOKENS_MAX {
            tokens.retain(|_, token| Arc::strong_count(token) > 1);
        }
        let new = || Token {
            turns: Semaphore::new(WORKERS_MAX),
            idle: Mutex::default(),
            login: tokio::sync::Mutex::default(),
            logins: TaskTracker::new(),
            refusal: Mutex::default(),
        };
        Arc::clone(tokens.entry(self.mark.tag(&name)).or_insert_with(|| Arc::new(new())))
    }
}

impl Token {
    /// An error text if no worker answers.
    async fn ask(self: &Arc<Token>, request: &Request, revisions: HsmRevisions) -> Result<Answer, String> {
        let _turn = self.turns.acquire().await.map_err(|error| error.to_string())?;
        let mut fresh = 0;
        loop {
            let answer = match self.take_idle() {
                Some(worker) => self.ask_by(worker, request).await,
                None => {
                    if fresh > 0 {
                        tokio::time::sleep(FRESH_PAUSE * (1 << (fresh - 1))).await;
                    }
                    fresh += 1;
                    // It goes on if nobody waits any more: SoftHSM writes its token at each login, and loses it if it is killed then.
                    let (token, first) = (Arc::clone(self), request.log_in());
                    let login = self.logins.spawn(tokio::time::timeout(CALL_MAX, async move { token.log_in(&first, revisions).await }));
                    match login.await.map_err(|error| error.to_string())?.map_err(|_| "the login takes too long".to_owned())? {
                        Ok(Ok(worker)) => self.ask_by(worker, request).await,
                        Ok(Err(answer)) => Ok(answer),
                        Err(error) => Err(error),
                    }
                }
            };
            let may_be_worker = matches!(&answer, Ok(answer) if matches!(answer.outcome(), Some(Outcome::Unavailable | Outcome::KeyMissing)))
                || answer.is_err();
            // What a fresh one does not find is not there.
            let is_missing = fresh > 0 && matches!(&answer, Ok(answer) if answer.outcome() == Some(Outcome::KeyMissing));
            if !may_be_worker || is_missing || fresh >= FRESH_WORKERS_MAX {
                return answer;
            }
        }
    }

    /// A worker that has served before. Those that have ended are forgotten.
    fn take_idle(&self) -> Option<Worker> {
        let mut idle = self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        idle.retain_mut(|worker| matches!(worker.process.child().try_wait(), Ok(None)));
        idle.pop()
    }

    async fn ask_by(&self, mut worker: Worker, request: &Request) -> Result<Answer, String> {
        let answer = worker.ask(request).await.map_err(|error| error.to_string())?;
        // A worker that has lost its device is not used again: the next request starts a new one.
        if !matches!(answer.outcome(), Some(Outcome::Unavailable | Outcome::KeyMissing) | None) {
            self.idle.lock().unwrap_or_else(PoisonError::into_inner).push(worker);
        }
        Ok(answer)
    }

    /// A new worker, logged in; or what the token has answered instead.
    async fn log_in(&self, first: &Request, revisions: HsmRevisions) -> Result<Result<Worker, Answer>, String> {
        // The others wait: tokens lock after a few wrong PINs.
        let _login = self.login.lock().await;
        if let Some(refusal) = &*self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
            && refusal.revision >= revisions.settings
        {
            return Ok(Err(Answer::failed(Outcome::PinRefused, refusal.text.clone())));
        }
        let mut worker = Worker::start().map_err(|error| error.to_string())?;
        let answer = worker.ask(first).await.map_err(|error| error.to_string())?;
        match answer.outcome() {
            Some(Outcome::Done) => {
                *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = None;
                return Ok(Ok(worker));
            }
            Some(Outcome::PinRefused) => {
                let refusal = Refusal { revision: revisions.state, text: answer.text.clone() };
                *self.refusal.lock().unwrap_or_else(PoisonError::into_inner) = Some(refusal);
            }
            _ => {}
        }
        Ok(Err(answer))
    }
}

fn request(library: &Path, key: &HsmKey, usage: KeyUse<'_>) -> Result<Request, Error> {
    let hash = match key.oaep_hash.as_str() {
        "sha1" => OaepHash::Sha1,
        "" | "sha256" => OaepHash::Sha256,
        "sha384" => OaepHash::Sha384,
        "sha512" => OaepHash::Sha512,
        _ => return Err(Error::Malformed),
    };
    let settings = Pkcs11Settings {
        library: library.to_owned(),
        token: TokenName { slot: key.slot, label: key.token_label.clone(), serial: key.serial.clone() },
        key: KeyName { label: key.label.clone(), id: key.id.clone() },
        // Of an AES key, it does not matter.
        mechanism: Mechanism::RsaOaep(hash),
        disable_software_encryption: key.disable_software_encryption,
        generate_key: false,
    };
    let pin = key.pin.as_ref().map(|pin| pin.as_slice());
    let (call, associated_data, payload) = match usage {
        KeyUse::LogIn => (Call::LogIn, &[][..], &[][..]),
        KeyUse::Describe => (Call::Describe, &[][..], &[][..]),
        KeyUse::Encrypt { associated_data, plaintext } => (Call::Encrypt, associated_data, plaintext),
        KeyUse::Decrypt { associated_data, ciphertext } => (Call::Decrypt, associated_data, ciphertext),
        KeyUse::Sign { input, .. } => (Call::Sign, &[][..], input),
    };
    let added = if call == Call::Decrypt { NONCE_AND_TAG_BYTES } else { 0 };
    if payload.len().saturating_sub(added).max(associated_data.len()) > PAYLOAD_BYTES_MAX {
        let text = format!("a key in an HSM takes at most {PAYLOAD_BYTES_MAX} bytes (encrypt a data key, and the data with it)");
        return Err(Error::Invalid(text));
    }
    let request = Request::new(&settings, pin, call, associated_data, payload, &[]);
    Ok(match usage {
        KeyUse::Sign { scheme, .. } => request.with_scheme(scheme),
        _ => request,
    })
}
