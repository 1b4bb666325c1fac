//! Staging: replicates a snapshot's records in pieces, which an adoption joins again.
//!
//! Always: one piece is under way at a time, so other writes wait for at most one. Each piece expects the header that the previous one wrote.

use bytes::Bytes;
use proto::stored;
use storage::Write;
use storage::adoption::{KeyEncoding, Staged, StreamEncoder};
use storage::snapshot::{Record, Records, SnapshotReader};
use tokio_util::sync::CancellationToken;
use types::Revision;

use super::{RestoreError, STAGED_PREFIX, check_area};
use crate::barrier::Barrier;

impl Barrier {
    /// Stages every record. Returns the header's last revision, and what is staged.
    pub(super) async fn stage(
        &self,
        header: &mut stored::Staging,
        state: SnapshotReader,
        keys: KeyEncoding,
        cancel: &CancellationToken,
    ) -> Result<(Revision, Staged), RestoreError> {
        let mut revision = self.begin_staging(header).await?;
        // The next piece is read and hashed while this one is replicated.
        let read_ahead = |mut cutter: Cutter| self.run_blocking(move || (cutter.next(), cutter));
        let mut reading =
            read_ahead(Cutter { records: state.records()?, taken: 0, stream: StreamEncoder::new(keys), staged: Staged::default() });
        loop {
            let (piece, cutter) = reading.await.expect("reading a snapshot does not panic, and is not cancelled");
            let Some(piece) = piece? else { return Ok((revision, cutter.staged)) };
            if cancel.is_cancelled() {
                return Err(RestoreError::Cancelled);
            }
            header.staged = cutter.taken;
            reading = read_ahead(cutter);
            revision = self.write_staged(header, revision, vec![piece]).await?;
        }
    }
}

/// Cuts a snapshot's records into numbered pieces.
struct Cutter {
    records: Records,
    /// Records that were read.
    taken: u64,
    stream: StreamEncoder,
    /// The pieces that were cut.
    staged: Staged,
}

impl Cutter {
    /// The write that stages the next piece. `None` at the end.
    fn next(&mut self) -> Result<Option<Write>, RestoreError> {
        let Some(piece) = self.next_piece()? else { return Ok(None) };
        let number = self.staged.keys.to_be_bytes();
        self.staged.add(&number, &piece);
        Ok(Some(Write { key: [&[STAGED_PREFIX], &number[..]].concat().into(), value: Some(piece) }))
    }

    fn next_piece(&mut self) -> Result<Option<Bytes>, RestoreError> {
        loop {
            if let Some(piece) = self.stream.full_piece() {
                return Ok(Some(piece));
            }
            let Some(Record { key, cell }) = self.records.next().transpose()? else { return Ok(self.stream.last_piece()) };
            check_area(&key)?;
            self.stream.push(&key, &cell.value);
            self.taken += 1;
        }
    }
}
