//! [`Pkcs11Seal`]: wraps the root key by a key in an HSM.
//!
//! Always: each call of a seal has a worker process of its own, which loads the vendor's library, logs in once, and ends. A library that crashes or hangs ends
//! with its process, and one that has lost its device starts afresh with the next call. A PIN that the token has refused is not tried again.
//! [`HsmKeys`] has workers that stay, for keys that are used by requests.
//! Knows nothing of PKCS#11 itself: `device` does, in the worker.

mod device;
mod key_reference;
mod keys;
mod message;
mod worker;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as StdStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use barrier::{Seal, SealError, WrappedKey};
use crypto::rng::generate_bytes;
use crypto::{MacKey, Rng, RootKey, Zeroizing};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use types::ClusterId;

use key_reference::KeyReference;
pub use key_reference::{Mechanism, OaepHash};
pub use keys::HsmKeys;
use message::{Answer, Call, FRAME_BYTES_MAX, Outcome, Request};
pub use worker::run_worker;

use crate::{SealFailure, SecretSource};

const KIND: &str = "pkcs11";
/// The running program, even if its file was replaced by an upgrade.
const PROGRAM: &str = "/proc/self/exe";
/// The hidden command that runs the worker.
const WORKER_COMMAND: &str = "pkcs11-worker";
/// How long a worker that has answered may take to close its session. After that, it is left to end itself.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Much longer than a worker takes to end by itself.
const KILL_AFTER: Duration = Duration::from_secs(3);

/// Which token. At least one is given, and the token must fit all that are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TokenName {
    /// Number of the slot. Some libraries, such as SoftHSM's, change it when a token is initialised.
    pub slot: Option<u64>,
    /// Label of the token.
    pub label: Option<String>,
    /// Serial number of the token.
    pub serial: Option<String>,
}

/// Which key of the token. At least one is given.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyName {
    /// `CKA_LABEL`.
    pub label: Option<String>,
    /// `CKA_ID`.
    pub id: Option<Vec<u8>>,
}

/// Where the key is, and how it is used. Nothing here is secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pkcs11Settings {
    /// The vendor's library.
    pub library: PathBuf,
    /// Which token.
    pub token: TokenName,
    /// Which key wraps. Keys that wrapped before are found by the reference that is stored with what they have wrapped.
    pub key: KeyName,
    /// How it wraps.
    pub mechanism: Mechanism,
    /// Whether the token encrypts with an RSA key's public half, too, and not the worker.
    pub disable_software_encryption: bool,
    /// Whether a key that is not there is generated when it is to wrap the root key.
    pub generate_key: bool,
}

/// A key in an HSM.
pub struct Pkcs11Seal {
    id: String,
    settings: Pkcs11Settings,
    /// `None`: the token has a keypad of its own.
    pin: Option<SecretSource>,
    refused_pin: Mutex<Option<PinMark>>,
}

/// Recognises a PIN without keeping it.
struct PinMark {
    key: MacKey,
    tag: [u8; 32],
}

impl Pkcs11Seal {
    /// The seal that the configuration calls `id`.
    pub fn new(id: String, settings: Pkcs11Settings, pin: Option<SecretSource>) -> Pkcs11Seal {
        Pkcs11Seal { id, settings, pin, refused_pin: Mutex::new(None) }
    }

    async fn call(&self, call: Call, cluster: ClusterId, payload: &[u8], key_reference: &[u8]) -> Result<Answer, SealError> {
        let pin = self.read_pin()?;
        let pin = pin.as_ref().map(|pin| pin.as_slice());
        let request = Request::new(&self.settings, pin, call, cluster.0.as_bytes(), payload, key_reference);
        let answer = ask_worker(&request).await.map_err(|error| self.unavailable(error.to_string()))?;
        match answer.outcome() {
            Some(Outcome::Done) => Ok(answer),
            Some(Outcome::Unavailable) => Err(self.unavailable(answer.text.clone())),
            Some(Outcome::Refused | Outcome::KeyMissing) => Err(self.refused(answer.text.clone())),
            Some(Outcome::PinRefused) => {
                self.remember_refused(pin);
                Err(self.refused(format!("{} (correct the PIN, then restart the node)", answer.text)))
            }
            Some(Outcome::Mismatch) => {
                Err(SealError::Mismatch("the HSM's key does not decrypt what is stored: another key has wrapped it"))
            }
            Some(Outcome::Unknown) | None => Err(self.refused("the worker's answer is not known: it is of another release".to_owned())),
        }
    }

    /// The PIN, unless the token has refused it already: tokens lock after a few wrong ones.
    fn read_pin(&self) -> Result<Option<Zeroizing<Vec<u8>>>, SealError> {
        let Some(source) = &self.pin else { return Ok(None) };
        let pin = source().map_err(|error| self.refused(format!("read the PIN: {error}")))?;
        let refused = self.refused_pin.lock().unwrap_or_else(PoisonError::into_inner);
        if refused.as_ref().is_some_and(|mark| mark.key.verify(&pin, &mark.tag)) {
            return Err(
                self.refused("the token has refused this PIN, so it is not tried again (correct the PIN, then restart the node)".into())
            );
        }
        Ok(Some(pin))
    }

    fn remember_refused(&self, pin: Option<&[u8]>) {
        let Some(pin) = pin else { return };
        let key = MacKey::new(&generate_bytes(&crypto::OsRng::new()));
        let mark = PinMark { tag: key.tag(pin), key };
        *self.refused_pin.lock().unwrap_or_else(PoisonError::into_inner) = Some(mark);
    }

    fn failure(&self, text: String) -> Box<SealFailure> {
        Box::new(SealFailure { kind: KIND, id: self.id.clone(), text })
    }

    fn refused(&self, text: String) -> SealError {
        SealError::Refused(self.failure(text))
    }

    fn unavailable(&self, text: String) -> SealError {
        SealError::Unavailable(self.failure(text))
    }
}

#[async_trait]
impl Seal for Pkcs11Seal {
    fn kind(&self) -> &'static str {
        KIND
    }

    fn id(&self) -> &str {
        &self.id
    }

    fn is_current(&self, wrapped: &WrappedKey) -> bool {
        KeyReference::decode(&wrapped.key_reference).is_some_and(|reference| reference.is_of(&self.settings))
    }

    async fn wrap_key(&self, cluster: ClusterId, root: &RootKey, _: &dyn Rng) -> Result<WrappedKey, SealError> {
        // EXPOSE: the root key is what the HSM encrypts.
        let answer = self.call(Call::Wrap, cluster, root.expose(), &[]).await?;
        Ok(WrappedKey { ciphertext: answer.payload.clone(), key_reference: answer.key_reference.clone() })
    }

    async fn unwrap_key(&self, cluster: ClusterId, wrapped: &WrappedKey) -> Result<RootKey, SealError> {
        let answer = self.call(Call::Unwrap, cluster, &wrapped.ciphertext, &wrapped.key_reference).await?;
        RootKey::from_slice(&answer.payload).ok_or(SealError::Mismatch("what the HSM has decrypted is not a root key"))
    }

    /// One login for both halves. Never generates a key.
    async fn health(&self, rng: &dyn Rng) -> Result<(), SealError> {
        let probe: [u8; 32] = generate_bytes(rng);
        self.call(Call::Check, ClusterId(uuid::Uuid::nil()), &probe, &[]).await.map(drop)
    }
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
enum WorkerError {
    #[error("start a process for the library: {0}")]
    Start(#[source] io::Error),
    #[error("the process of the library ended without an answer ({0}): the library has crashed")]
    Ended(String),
    #[error("the process of the library has sent something else than an answer")]
    Malformed,
}

/// A process with a vendor's library. Dropped, it ends itself soon, whatever its library does.
struct Worker {
    stream: UnixStream,
    process: Process,
}

/// A child that is killed if it has not ended [`KILL_AFTER`] after this was dropped: it is stopped, or its library has taken all of it down.
struct Process(Option<Child>);

impl Process {
    fn child(&mut self) -> &mut Child {
        self.0.as_mut().expect("it is taken only by the drop")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let (Some(mut child), Ok(runtime)) = (self.0.take(), tokio::runtime::Handle::try_current()) else { return };
        // Nobody joins this task: it ends by itself, and must outlive the request or the seal that has dropped the worker.
        runtime.spawn(async move {
            if tokio::time::timeout(KILL_AFTER, child.wait()).await.is_err() {
                let _ = child.start_kill();
            }
        });
    }
}

impl Worker {
    fn start() -> Result<Worker, WorkerError> {
        let (stream, child) = start_worker().map_err(WorkerError::Start)?;
        Ok(Worker { stream, process: Process(Some(child)) })
    }

    async fn ask(&mut self, request: &Request) -> Result<Answer, WorkerError> {
        let frame = message::frame(request);
        // One that has ended already says so by its exit.
        let _ = self.stream.write_all(&frame).await;
        match read_frame(&mut self.stream).await {
            Ok(Some(frame)) => message::decode::<Answer>(&frame).ok_or(WorkerError::Malformed),
            Ok(None) => Err(WorkerError::Malformed),
            Err(_) => {
                let status = tokio::time::timeout(CLOSE_MAX, self.process.child().wait()).await;
                Err(WorkerError::Ended(
                    status.map_or_else(|_| "it hangs".into(), |ended| ended.map_or_else(|e| e.to_string(), |s| s.to_string())),
                ))
            }
        }
    }

    /// Lets it close its session.
    async fn close(mut self) {
        let _ = self.stream.shutdown().await;
        let _ = tokio::time::timeout(CLOSE_MAX, self.process.child().wait()).await;
    }
}

/// Starts a worker for one request.
async fn ask_worker(request: &Request) -> Result<Answer, WorkerError> {
    let mut worker = Worker::start()?;
    let answer = worker.ask(request).await;
    worker.close().await;
    answer
}

/// Variables that a vendor's library has no use for, and that may hold secrets.
fn hidden_variables() -> Vec<OsString> {
    let is_own =
        |name: &OsString| ["CONCLAVE_", "BAO_", "VAULT_"].iter().any(|prefix| name.as_encoded_bytes().starts_with(prefix.as_bytes()));
    let secret = SECRET_VARIABLES.lock().unwrap_or_else(PoisonError::into_inner).clone();
    std::env::vars_os().map(|(name, _)| name).filter(is_own).chain(secret).collect()
}

/// Those that hold a PIN, a token or a key.
static SECRET_VARIABLES: Mutex<BTreeSet<OsString>> = Mutex::new(BTreeSet::new());

/// Keeps a variable that holds a secret from the processes of the vendors' libraries.
pub fn hide_variable(name: &str) {
    SECRET_VARIABLES.lock().unwrap_or_else(PoisonError::into_inner).insert(name.into());
}

fn start_worker() -> io::Result<(UnixStream, Child)> {
    // Not by standard output: libraries print.
    let (ours, theirs) = StdStream::pair()?;
    ours.set_nonblocking(true)?;
    let mut command = Command::new(PROGRAM);
    command.arg0("conclave").arg(WORKER_COMMAND).stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null());
    for name in hidden_variables() {
        command.env_remove(name);
    }
    let child = command.spawn()?;
    Ok((UnixStream::from_std(ours)?, child))
}

/// The next frame's content; `None` if it is too large.
async fn read_frame(stream: &mut UnixStream) -> io::Result<Option<Zeroizing<Vec<u8>>>> {
    let length = stream.read_u32().await?;
    let Some(length) = usize::try_from(length).ok().filter(|length| *length <= FRAME_BYTES_MAX) else { return Ok(None) };
    let mut content = Zeroizing::new(vec![0; length]);
    stream.read_exact(&mut content).await?;
    Ok(Some(content))
}
