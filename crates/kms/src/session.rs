//! Session: the client with its current token, which is renewed, or taken from a file again.
//!
//! Always: a token file is looked at before each call, and once more when the server refuses the token. A file that cannot be read changes nothing.

use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use client::{Client, Error, Method, SecretString};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;
use tokio::time::timeout;
use zeroize::Zeroizing;

use crate::condition::Condition;

/// The largest token file.
const TOKEN_FILE_BYTES_MAX: usize = 16 * 1024;
/// The pause after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Renewals are no more frequent than this, however short the token's time is.
const RENEWAL_INTERVAL_MIN: Duration = Duration::from_secs(1);

/// Why a token file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileError {
    /// The system's refusal.
    #[error("read the token file {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Its reason.
        source: io::Error,
    },
    /// Empty, too large, or not text.
    #[error("the token file {} does not contain a token", path.display())]
    Content {
        /// The file.
        path: PathBuf,
    },
}

/// See the module. Shared by the service and the renewal.
pub(crate) struct Session {
    file: Option<PathBuf>,
    current: Mutex<Current>,
    /// Wakes the renewal when there is another token.
    replaced: Notify,
    condition: Condition,
}

struct Current {
    client: Client,
    stamp: Option<Stamp>,
    /// Counts the tokens.
    number: u64,
}

/// What changes with a file's content: device, inode, size, and the times of the last change.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Stamp([i64; 7]);

impl Stamp {
    fn of(found: &Metadata) -> Stamp {
        let [device, inode, size] = [found.dev(), found.ino(), found.size()].map(u64::cast_signed);
        Stamp([device, inode, size, found.mtime(), found.mtime_nsec(), found.ctime(), found.ctime_nsec()])
    }
}

/// `auth/token/lookup-self`.
#[derive(Deserialize)]
struct TokenState {
    /// Seconds. 0: the token does not expire.
    ttl: u64,
    #[serde(default)]
    renewable: bool,
    /// Seconds. Only periodic tokens can be renewed for ever.
    #[serde(default)]
    period: Option<u64>,
}

#[derive(Serialize)]
struct NoParameters {}

impl Session {
    /// Reads the token file, if there is one.
    pub(crate) fn open(client: Client, file: Option<PathBuf>, log: fn(&str)) -> Result<Arc<Session>, TokenFileError> {
        let mut current = Current { client, stamp: None, number: 0 };
        if let Some(file) = &file {
            current.take(read(file)?);
        }
        Ok(Arc::new(Session { file, current: Mutex::new(current), replaced: Notify::new(), condition: Condition::new(log) }))
    }

    /// The client with the newest token, and the token's number.
    fn current(&self) -> (Client, u64) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(file) = &self.file
            && fs::metadata(file).ok().map(|found| Stamp::of(&found)) != current.stamp
        {
            match read(file) {
                Ok(token) => {
                    current.take(token);
                    self.replaced.notify_one();
                    self.condition.report(format!("took a new token from {}", file.display()));
                }
                Err(error) => self.condition.report(format!("{error}: the previous token stays in use")),
            }
        }
        (current.client.clone(), current.number)
    }

    /// Sends a request. If the server refuses the token, and there is a newer one by now, sends it once more.
    pub(crate) async fn call<T, F>(&self, ask: impl Fn(Client) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (client, number) = self.current();
        match ask(client).await {
            Err(error) if error.status() == Some(403) => {
                let (client, newest) = self.current();
                if newest == number { Err(error) } else { ask(client).await }
            }
            result => result,
        }
    }

    /// Renews the token at half of its time, for ever.
    pub(crate) async fn keep_renewed(&self) {
        loop {
            let Some(pause) = self.time_to_renewal().await else {
                self.replaced.notified().await;
                continue;
            };
            if self.is_replaced_within(pause).await {
                continue;
            }
            while let Err(error) = self.renew().await {
                self.condition.report(format!("cannot renew the token: {error}"));
                if self.is_replaced_within(RETRY_INTERVAL).await {
                    break;
                }
            }
        }
    }

    /// `None`: this token cannot be renewed, or does not have to be.
    pub(crate) async fn time_to_renewal(&self) -> Option<Duration> {
        let state = loop {
            match self.look_up().await {
                Ok(state) => break state,
                Err(error) => self.condition.report(format!("cannot look up the token, so it is not renewed: {error}")),
            }
            self.is_replaced_within(RETRY_INTERVAL).await;
        };
        if state.ttl == 0 {
            return None;
        }
        // Somebody else takes care of a token in a file.
        if self.file.is_none() && (!state.renewable || state.period.is_none()) {
            self.condition.report("the token expires, and cannot be renewed for ever: use a periodic token, or a token file".to_owned());
        }
        state.renewable.then(|| (Duration::from_secs(state.ttl) / 2).max(RENEWAL_INTERVAL_MIN))
    }

    async fn look_up(&self) -> Result<TokenState, Error> {
        self.call(|client| async move { client.request(Method::Get, "auth/token/lookup-self").send().await?.data() }).await
    }

    async fn renew(&self) -> Result<(), Error> {
        let renew = |client: Client| async move {
            client.request(Method::Post, "auth/token/renew-self").body(&NoParameters {}).idempotent().send().await.map(drop)
        };
        self.call(renew).await
    }

    async fn is_replaced_within(&self, pause: Duration) -> bool {
        timeout(pause, self.replaced.notified()).await.is_ok()
    }
}

impl Current {
    fn take(&mut self, (token, stamp): (SecretString, Stamp)) {
        self.client = self.client.with_token(Some(token));
        self.stamp = Some(stamp);
        self.number += 1;
    }
}

fn read(path: &Path) -> Result<(SecretString, Stamp), TokenFileError> {
    let io = |source| TokenFileError::Read { path: path.to_owned(), source };
    let file = File::open(path).map_err(io)?;
    // Before the content: what changes meanwhile is read again.
    let stamp = Stamp::of(&file.metadata().map_err(io)?);
    let mut bytes = Zeroizing::new(Vec::with_capacity(TOKEN_FILE_BYTES_MAX + 1));
    file.take(TOKEN_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(io)?;
    let text = std::str::from_utf8(&bytes).ok().map(str::trim).filter(|text| !text.is_empty() && bytes.len() <= TOKEN_FILE_BYTES_MAX);
    let text = text.ok_or_else(|| TokenFileError::Content { path: path.to_owned() })?;
    Ok((SecretString::from(text.to_owned()), stamp))
}
