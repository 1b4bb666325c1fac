//! [`Scrubber`]: reads the node's own files once more, slowly, so that rot is found while the other members still have what is lost.
//!
//! Always: one pass at a time, at a bounded rate; each fault is named in the trace; small files are written anew from what is in memory;
//! log, snapshot and table as [`raft::Raft::scrub`] says. What must be given up is given up as at a start: written down, and the node
//! ends, after another leads.
//! What an operator does: `docs/operate/repair.md`.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use barrier::Barrier;
use raft::{Raft, Scrubbed, Symptom};
use storage::disk::read_whole;
use storage::journal::{FILE_BYTES_MAX, FileFault, LINE_BYTES_MAX, Verifier, file_number};
use storage::{DataDir, Disk};
use tokio_util::sync::CancellationToken;
use types::Clock;

use crate::peers::Peering;

/// Bytes read in a second, at most.
const BYTES_PER_SECOND: u64 = 32 << 20;
/// The first pass begins so long after the start, or after the interval, if that is shorter: a start reads all but snapshots by itself.
const FIRST_AFTER: Duration = Duration::from_secs(600);
/// The next pass after one that has left a symptom: the disk may have space again, for example.
const RETRY_AFTER: Duration = Duration::from_secs(600);
/// How often the node looks for missing files, and for damage that a read has found.
const DAMAGE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a leader that gives up what it has waits for another to lead.
const STEP_DOWN_MAX: Duration = Duration::from_secs(3);

/// What is scrubbed, and how often.
pub(crate) struct Scrubber {
    pub(crate) interval: Duration,
    pub(crate) raft: Raft,
    pub(crate) barrier: Barrier,
    pub(crate) data_dir: Arc<DataDir>,
    pub(crate) peering: Peering,
    pub(crate) clock: Arc<dyn Clock>,
}

/// What is wrong, and whether it was mended.
type Faults = Vec<(String, bool)>;

impl Scrubber {
    /// Scrubs until `stop`.
    pub(crate) async fn run(self, stop: CancellationToken) {
        let (mut pause, mut known) = (self.interval.min(FIRST_AFTER), Vec::new());
        loop {
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                () = tokio::time::sleep(pause) => {}
                // Damage that the last pass has left as it is starts no other.
                () = self.new_symptom(&known) => {}
            }
            pause = self.interval;
            // A node that is being fed has nothing at rest yet.
            if self.raft.takes_part() {
                let before = self.raft.symptoms().await;
                let Some(()) = self.pass().await else { return };
                known = self.raft.symptoms().await;
                known.retain(|symptom| before.contains(symptom));
                if !known.is_empty() {
                    pause = pause.min(RETRY_AFTER);
                }
            }
        }
    }

    /// Waits until there is a sign of damage that is not among the `known` ones.
    async fn new_symptom(&self, known: &[Symptom]) {
        loop {
            tokio::time::sleep(DAMAGE_CHECK_INTERVAL).await;
            if self.raft.symptoms().await.iter().any(|symptom| !known.contains(symptom)) {
                return;
            }
        }
    }

    /// `None`: the node ends.
    async fn pass(&self) -> Option<()> {
        let (data_dir, peering) = (Arc::clone(&self.data_dir), self.peering.clone());
        let mut faults = tokio::task::spawn_blocking(move || small_files(&data_dir, &peering)).await.ok()?;
        for (what, mended) in &faults {
            tracing::error!(what, mended, "data on the disk is damaged");
        }
        let found = self.raft.scrub(Some(BYTES_PER_SECOND)).await?;
        faults.extend(found.faults.into_iter().map(|fault| (fault.what, fault.mended)));
        let unmended = faults.iter().filter(|(_, mended)| !mended).count() as u64;
        self.raft.note_scrubbed(Scrubbed { at: self.clock.now(), faults: faults.len() as u64, unmended });
        tracing::info!(bytes = found.bytes, faults = faults.len(), unmended, "read all files of this node once more");
        let Some((scope, reason)) = found.condemned else { return Some(()) };
        // So that no election has to find out. Without another that can lead, it goes as it is.
        if !matches!(tokio::time::timeout(STEP_DOWN_MAX, self.barrier.step_down()).await, Ok(Ok(()))) {
            tracing::warn!("nobody took the leadership over");
        }
        self.raft.give_up(scope, reason).await;
        None
    }
}

fn small_files(data_dir: &DataDir, peering: &Peering) -> Faults {
    let mut faults = Faults::new();
    match data_dir.scrub() {
        Ok(damage) => faults.extend(damage.into_iter().map(|what| (what, true))),
        Err(error) => faults.push((chain(&error), false)),
    }
    match peering.managed().map(|managed| managed.scrub()) {
        Some(Ok(damage)) => faults.extend(damage.into_iter().map(|what| (what, true))),
        Some(Err(error)) => faults.push((chain(&error), false)),
        None => {}
    }
    match journal(&*data_dir.disk(), &data_dir.journal()) {
        Ok(damage) => faults.extend(damage.into_iter().map(|what| (what, false))),
        Err(error) => faults.push((format!("{}: {error}", data_dir.journal().display()), false)),
    }
    faults
}

/// What is wrong with the journal. Nobody can mend it: it is there to show what was changed. A break that the journal itself has noted, in
/// the file after it, is known.
fn journal(disk: &dyn Disk, folder: &Path) -> std::io::Result<Vec<String>> {
    let mut numbered: Vec<_> = disk.list(folder)?.into_iter().filter_map(|name| Some((file_number(&name)?, name))).collect();
    numbered.sort();
    let bytes_max = usize::try_from(FILE_BYTES_MAX).expect("it fits memory") + 2 * LINE_BYTES_MAX;
    let mut verifier = Verifier::new();
    let mut reports = Vec::new();
    for (_, name) in numbered {
        let path = folder.join(name);
        disk.open(&path, storage::disk::OpenMode::Read)?.forget_cached(storage::disk::WHOLE_FILE);
        reports.push((verifier.file(&read_whole(disk, &path, bytes_max)?), path));
    }
    let mut damage = Vec::new();
    for (at, (report, path)) in reports.iter().enumerate() {
        let next = reports.get(at + 1).and_then(|(report, _)| report.header.as_ref());
        let is_noted = next.is_some_and(|header| header.broken.is_some());
        let told = report.faults.iter().filter(|fault| !(is_noted && matches!(fault, FileFault::Broken(_))));
        damage.extend(told.map(|fault| format!("{}: {fault}", path.display())));
    }
    Ok(damage)
}

fn chain(error: &(dyn Error + 'static)) -> String {
    std::iter::successors(Some(error), |error| (**error).source()).map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
