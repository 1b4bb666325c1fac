//! Restoring: a backup on its way from a caller into a temporary file, checked whole, and then in the place of every record.

use std::time::Duration;

use backend::{Answer, Error, Operation, Outcome, Pieces, request, shown_time};
use barrier::{Barrier, RestoreError};
use bytes::Bytes;
use futures::StreamExt;
use serde_json::json;
use storage::backup_archive::{ArchiveError, BackupArchive, Unpacker};
use storage::snapshot::SNAPSHOT_BYTES_MAX;
use tokio::sync::mpsc;

use super::{Begun, barrier, caller_name};
use crate::outcome::{Scope, ServiceContext};

/// Pieces that wait for the disk.
const PIECES_MAX: usize = 4;
/// A caller who sends nothing for so long has gone.
const STALL_MAX: Duration = Duration::from_secs(60);

request! {
    /// Replaces every record by the snapshot in the body, which must be one of this cluster.
    pub(super) struct Restore {}

    /// Replaces every record by the snapshot in the body, of whichever cluster it is.
    pub(super) struct RestoreForce {}

    /// Reads the progress of the restore, and the result of the last one at the node that answers.
    pub(super) struct ReadProgress {}

    /// Cancels the restore, as long as nothing was replaced.
    pub(super) struct CancelRestore {}
}

#[boxed::boxed]
impl Operation<ServiceContext> for Restore {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        restore(scope, false).await
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for RestoreForce {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        restore(scope, true).await
    }
}

async fn restore(scope: &Scope<'_>, force: bool) -> Result<Outcome, Error> {
    let barrier = barrier(scope)?;
    let upload = scope.request.upload.as_ref().ok_or_else(|| Error::Invalid("the body must be a snapshot".into()))?;
    let begun = scope.snapshots.begin(scope.now)?;
    let by = caller_name(scope)?;
    let restored = async {
        let archive = receive(barrier, upload, &begun).await?;
        begun.begin_replacing(barrier.restore_epoch().await.map_err(of_restore)?);
        barrier.restore(archive, force, &by, begun.cancel.clone()).await.map_err(of_restore)
    };
    match restored.await {
        Ok(restored) => {
            begun.ended(json!({
                "snapshot_id": restored.snapshot_id,
                "records": restored.records,
                "cluster_epoch": restored.epoch,
                "of_another_cluster": restored.is_foreign,
                "by": by,
            }));
            Ok(Outcome::answer(Answer::Done))
        }
        Err(error) => {
            begun.ended(json!({ "error": error.to_string(), "by": by }));
            Err(error)
        }
    }
}

/// Takes a snapshot in and checks it whole. What has come goes when the caller does.
pub(super) async fn receive(barrier: &Barrier, upload: &Pieces, begun: &Begun<'_>) -> Result<BackupArchive, Error> {
    let mut body = upload.take().ok_or_else(|| Error::Invalid("the snapshot was read already: send it again".into()))?;
    let scratch = barrier.scratch();
    let (sender, mut pieces) = mpsc::channel::<Bytes>(PIECES_MAX);
    let unpacking = barrier.run_blocking(move || -> Result<BackupArchive, ArchiveError> {
        let mut unpacker = Unpacker::new(SNAPSHOT_BYTES_MAX, Box::new(move |bytes| scratch.receive(bytes)));
        while let Some(piece) = pieces.blocking_recv() {
            unpacker.write(&piece)?;
        }
        unpacker.finish()
    });
    let mut received = 0;
    loop {
        let next = tokio::select! {
            biased;
            () = begun.cancel.cancelled() => return Err(of_restore(RestoreError::Cancelled)),
            next = tokio::time::timeout(STALL_MAX, body.next()) => next,
        };
        match next {
            Ok(Some(Ok(piece))) => {
                received += piece.len() as u64;
                begun.received(received);
                // Refused already: the answer says why.
                if sender.send(piece).await.is_err() {
                    break;
                }
            }
            Ok(None) => break,
            Ok(Some(Err(_))) => return Err(Error::Invalid("the snapshot did not arrive whole; nothing was changed".into())),
            Err(_) => return Err(Error::Invalid("the snapshot stopped arriving; nothing was changed".into())),
        }
    }
    drop(sender);
    begun.step("checking");
    let unpacked = unpacking.await.map_err(|_| Error::Unavailable("the node is stopping".into()))?;
    unpacked.map_err(|error| of_restore(error.into()))
}

#[boxed::boxed]
impl Operation<ServiceContext> for ReadProgress {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let barrier = barrier(scope)?;
        let running = barrier.restore_progress().await.map_err(of_restore)?;
        let running = running.map(|running| {
            json!({
                "snapshot_id": running.snapshot_id,
                "node_id": running.node_id,
                "records": running.records,
                "staged": running.staged,
                "touched": shown_time(running.touched),
            })
        });
        let (here, last) = scope.snapshots.show();
        let epoch = barrier.restore_epoch().await.map_err(of_restore)?;
        Ok(Outcome::data(&json!({ "restore": running, "receiving": here, "last": last, "cluster_epoch": epoch })))
    }
}

#[boxed::boxed]
impl Operation<ServiceContext> for CancelRestore {
    async fn plan(&self, scope: &Scope<'_>) -> Result<Outcome, Error> {
        let here = scope.snapshots.cancel();
        let barrier = barrier(scope)?;
        let cancelled = barrier.cancel_restore().await;
        // Nothing is staged before a restore's first step, but neither after its last.
        if let (Ok(false), Some(before)) = (&cancelled, here.as_ref().and_then(|running| running.epoch_before))
            && barrier.restore_epoch().await.map_err(of_restore)? != before
        {
            return Err(Error::NotFound("too late to cancel: the restore has replaced the records".into()));
        }
        match cancelled {
            Ok(false) if here.is_none() => Err(Error::NotFound(
                "no restore is under way (while a snapshot is uploaded and checked, cancel it at the node that receives it)".into(),
            )),
            Ok(_) => Ok(Outcome::answer(Answer::Done)),
            Err(RestoreError::Busy(_)) => {
                Err(Error::Unavailable("the restore may have ended meanwhile: see `conclave operator snapshot progress`".into()))
            }
            Err(error) => Err(of_restore(error)),
        }
    }
}

/// What the caller is told.
pub(super) fn of_restore(error: RestoreError) -> Error {
    let text = || {
        let mut text = error.to_string();
        let mut source = std::error::Error::source(&error);
        while let Some(cause) = source {
            text = format!("{text}: {cause}");
            source = cause.source();
        }
        text
    };
    match error {
        RestoreError::Commit(error) => error.into(),
        RestoreError::Busy(_) | RestoreError::Indeterminate => Error::Unavailable(text()),
        RestoreError::Snapshot(error) => of_restore(ArchiveError::from(error).into()),
        RestoreError::BackupArchive(ArchiveError::Disk(_)) => {
            tracing::error!(error = text(), "restore a snapshot");
            Error::Invalid(text())
        }
        RestoreError::Record(_) | RestoreError::Table(_) | RestoreError::Keyring(_) => {
            tracing::error!(error = text(), "restore a snapshot");
            Error::Malformed
        }
        RestoreError::BackupArchive(_)
        | RestoreError::NoCluster(_)
        | RestoreError::Foreign { .. }
        | RestoreError::Unknown { .. }
        | RestoreError::NotAuthentic
        | RestoreError::NothingKept
        | RestoreError::Name { .. }
        | RestoreError::Level(_)
        | RestoreError::ClusterLevel { .. }
        | RestoreError::Cancelled
        | RestoreError::Staged => Error::Invalid(text()),
    }
}

#[cfg(test)]
mod tests {
    use storage::snapshot::SnapshotError;

    use super::*;

    #[test]
    fn errors_about_a_snapshot_name_no_file_of_the_node() {
        let file = || std::path::PathBuf::from("/data/snapshots/incoming-1.tmp");
        let errors = [
            (
                SnapshotError::Corrupt { file: file(), offset: 7, what: "wrong checksum" },
                "byte 7 of state.bin (failed check: wrong checksum)",
            ),
            (SnapshotError::Version { file: file(), version: 9 }, "version 9"),
            (SnapshotError::Io { file: file(), source: std::io::Error::other("no space") }, "no space"),
        ];
        for (error, expected) in errors {
            let text = of_restore(error.into()).to_string();
            assert!(text.contains(expected) && !text.contains("incoming"), "{text}");
        }
    }
}
