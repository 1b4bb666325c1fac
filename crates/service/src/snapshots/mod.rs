//! Snapshots of the cluster: `sys/storage/raft/snapshot…`. Saved, restored and watched at any node.
//!
//! Always: who may not is refused before a byte of a snapshot is read or written; none is held in memory; a restore replaces nothing before
//! the whole file was checked. What a snapshot is, and how one takes the place of every record, is the barrier's.

mod extract;
mod restore;
mod save;
pub(crate) mod schedule;
mod verify;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use backend::{Error, shown_time};
use barrier::Barrier;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use types::capability::Verb;
use types::{Path, Timestamp};

use self::extract::ExtractSnapshot;
use self::restore::{CancelRestore, ReadProgress, Restore, RestoreForce};
use self::save::Save;
use self::verify::Verify;
use crate::outcome::{Scope, SystemRoute, delete, read, write};
use crate::request::Request;

/// Snapshots that one node writes at once.
const SAVES_MAX: usize = 2;

/// The routes of snapshots.
pub(crate) static ROUTES: &[SystemRoute] = &[
    SystemRoute::new(
        "storage/raft/snapshot",
        "The whole cluster as a file: a gzipped tar in the format of Vault's tools. It contains only ciphertext.",
        &[],
        &[read::<Save>(), write::<Restore>()],
    )
    .sudo(),
    SystemRoute::new(
        "storage/raft/snapshot-force",
        "A restore that also accepts a snapshot of another cluster. The shares of that cluster unseal this one from then on.",
        &[],
        &[write::<RestoreForce>()],
    )
    .sudo(),
    SystemRoute::new(
        "storage/raft/snapshot-extract",
        "A secret, a folder or a whole KV mount from a snapshot of this cluster, restored in place or to another path. A mount that does \
         not exist any more is created again.",
        &[],
        &[write::<ExtractSnapshot>()],
    )
    .sudo(),
    SystemRoute::new(
        "storage/raft/snapshot-verify",
        "Whether a snapshot is one of this cluster, and unchanged. Only the cluster's keyring can tell.",
        &[],
        &[write::<Verify>()],
    )
    .sudo(),
    SystemRoute::new(
        "storage/raft/snapshot/progress",
        "The restore in progress, at whichever node it was requested.",
        &[],
        &[read::<ReadProgress>(), delete::<CancelRestore>()],
    )
    .sudo(),
];

/// Whether a request is for a snapshot of what the answering node has. Without a quorum it is answered by the tokens and policies that the node knows.
pub(crate) fn takes_what_is_here(request: &Request) -> bool {
    let is_asked_for = |(name, value): &(String, String)| name == "stale" && value != "false";
    request.verb == Verb::Read
        && request.namespace.is_root()
        && request.path.as_str() == "sys/storage/raft/snapshot"
        && request.query.iter().any(is_asked_for)
}

/// Whether what is written there is too large for memory: it comes as a stream, and is no JSON.
pub fn takes_upload(path: &Path) -> bool {
    matches!(path.as_str(), "sys/storage/raft/snapshot" | "sys/storage/raft/snapshot-force" | "sys/storage/raft/snapshot-extract")
}

/// Whether an answer there, or what is sent there, may take long.
pub fn takes_long(path: &Path) -> bool {
    takes_upload(path) || path.starts_with(["sys", "storage", "raft", "snapshot-auto", "drill"])
}

fn barrier<'a>(scope: &'a Scope<'_>) -> Result<&'a Barrier, Error> {
    scope.store.keys().ok_or_else(|| Error::Invalid("this server has no cluster that could be saved".into()))
}

/// The caller, as the journal and other operators are told.
fn caller_name(scope: &Scope<'_>) -> Result<String, Error> {
    let token = &scope.caller()?.token;
    Ok(format!("{} (accessor {})", token.display_name, token.accessor))
}

/// What this node does with snapshots now, and how the last restore here ended.
pub(crate) struct Snapshots {
    saves: Arc<Semaphore>,
    restore: Mutex<Restoring>,
    /// Held by who restores into the scratch table.
    drilling: tokio::sync::Mutex<()>,
    /// Held by who reads out of a snapshot.
    extracting: Arc<Semaphore>,
    pub(crate) figures: schedule::Figures,
    /// How schedules went that could not be written down.
    unwritten: Mutex<schedule::Unwritten>,
}

#[derive(Default)]
struct Restoring {
    running: Option<Running>,
    last: Option<Value>,
}

/// A restore that was asked for here.
#[derive(Clone)]
struct Running {
    since: Timestamp,
    received: u64,
    step: &'static str,
    cancel: CancellationToken,
    /// The cluster's restore epoch before this restore, from the moment that it can replace records.
    epoch_before: Option<u64>,
}

impl Default for Snapshots {
    fn default() -> Snapshots {
        Snapshots {
            saves: Arc::new(Semaphore::new(SAVES_MAX)),
            restore: Mutex::default(),
            drilling: tokio::sync::Mutex::default(),
            extracting: Arc::new(Semaphore::new(1)),
            figures: schedule::Figures::default(),
            unwritten: Mutex::default(),
        }
    }
}

impl Snapshots {
    fn unwritten(&self) -> MutexGuard<'_, schedule::Unwritten> {
        self.unwritten.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn restoring(&self) -> MutexGuard<'_, Restoring> {
        self.restore.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins a restore; one at a time.
    fn begin(&self, now: Timestamp) -> Result<Begun<'_>, Error> {
        let mut restoring = self.restoring();
        if restoring.running.is_some() {
            return Err(Error::Unavailable(
                "this node is restoring a snapshot now: wait until it has ended, or run `conclave operator snapshot cancel`".into(),
            ));
        }
        let cancel = CancellationToken::new();
        restoring.running = Some(Running { since: now, received: 0, step: "receiving", cancel: cancel.clone(), epoch_before: None });
        Ok(Begun { snapshots: self, cancel })
    }

    fn show(&self) -> (Value, Value) {
        let restoring = self.restoring();
        let running = restoring
            .running
            .as_ref()
            .map(|running| json!({ "step": running.step, "since": shown_time(running.since), "received_bytes": running.received }));
        (running.unwrap_or_default(), restoring.last.clone().unwrap_or_default())
    }

    /// Tells this node's restore to stop, and returns it. It may be past its last step already.
    fn cancel(&self) -> Option<Running> {
        let restoring = self.restoring();
        restoring.running.clone().inspect(|running| running.cancel.cancel())
    }
}

/// A restore that runs here, until this is dropped.
struct Begun<'a> {
    snapshots: &'a Snapshots,
    cancel: CancellationToken,
}

impl Begun<'_> {
    fn received(&self, bytes: u64) {
        if let Some(running) = &mut self.snapshots.restoring().running {
            running.received = bytes;
        }
    }

    fn step(&self, step: &'static str) {
        if let Some(running) = &mut self.snapshots.restoring().running {
            running.step = step;
        }
    }

    fn begin_replacing(&self, epoch_before: u64) {
        if let Some(running) = &mut self.snapshots.restoring().running {
            (running.step, running.epoch_before) = ("restoring", Some(epoch_before));
        }
    }

    fn ended(&self, last: Value) {
        self.snapshots.restoring().last = Some(last);
    }
}

impl Drop for Begun<'_> {
    fn drop(&mut self) {
        // While it arrives, who sends it may go; what is being restored goes on.
        self.snapshots.restoring().running = None;
    }
}

/// An error with its causes.
fn chain(error: &dyn std::error::Error) -> String {
    std::iter::successors(Some(error), |error| error.source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_well_formed() {
        assert_eq!(backend::route::check(ROUTES), Vec::<String>::new());
    }

    #[test]
    fn one_restore_at_a_time_and_none_is_left_behind() {
        let snapshots = Snapshots::default();
        let begun = snapshots.begin(Timestamp(0)).expect("the first");
        begun.received(7);
        begun.step("checking");
        assert!(snapshots.begin(Timestamp(1)).is_err());
        assert_eq!((snapshots.show().0["received_bytes"].clone(), snapshots.show().0["step"].clone()), (7.into(), "checking".into()));
        assert!(snapshots.cancel().is_some() && begun.cancel.is_cancelled());
        begun.ended(json!("x"));
        drop(begun);
        assert_eq!((snapshots.show(), snapshots.cancel().is_some()), ((Value::Null, json!("x")), false));
        assert!(snapshots.begin(Timestamp(2)).is_ok());
    }
}
