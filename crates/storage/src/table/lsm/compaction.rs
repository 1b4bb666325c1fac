//! Merges runs of an [`LsmTable`], which removes overwritten and deleted cells and keeps lookups short.
//!
//! Always: a merge changes no cell. Its inputs are the table until the manifest names its output. Every block is verified on the way, so damage
//! is found and not copied. Applies, flushes and reads go on meanwhile.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::folder::Flushed;
use super::merge::merge;
use super::policy;
use super::run::Run;
use super::{Files, LOCK, LsmTable};
use crate::disk::Priority;
use crate::table::{CompactError, CompactOptions, EngineError};

/// After so many cells a merge checks whether it is still wanted.
const CHECK_INTERVAL_CELLS: usize = 1024;
/// Runs that wait for a merge, at which a flush merges them itself.
pub(super) const WAITING_RUNS_MAX: usize = 48;

impl LsmTable {
    /// Does one merge, if one is due. See [`crate::Table::compact`].
    pub(super) fn merge_if_due(&self, options: CompactOptions) -> Result<bool, CompactError> {
        let Ok(_compacting) = self.compacting.try_lock() else { return Ok(false) };
        let (inputs, are_oldest) = {
            let mut files = self.files();
            let Flushed { applied, runs } = &files.flushed;
            let Some(count) = policy::choose(&files.flushed.manifest().runs, applied.bytes, options) else { return Ok(false) };
            let chosen = (runs[..count].to_vec(), count == runs.len());
            files.merging = Some(runs[0].info.number);
            chosen
        };
        let merged = self.write_merged(&inputs, are_oldest, self.priority());
        let mut files = self.files();
        files.merging = None;
        let Some(output) = merged? else { return Ok(false) };
        Ok(self.install_merged(&mut files, &inputs, output)?)
    }

    /// Merges the newest runs if [`crate::Table::compact`] does not keep up: it is busy with a long merge, or nobody calls it.
    pub(super) fn limit_runs(&self, files: &mut Files) -> Result<(), CompactError> {
        let runs = &files.flushed.runs;
        let waiting: Vec<_> = runs.iter().map(|run| run.info).take_while(|run| Some(run.number) != files.merging).collect();
        if waiting.len() < WAITING_RUNS_MAX {
            return Ok(());
        }
        // The other half is for the log.
        let Some(count) = policy::choose_by_size(&waiting, self.folder.free_bytes() / 2) else { return Ok(()) };
        let inputs = runs[..count].to_vec();
        if let Some(output) = self.write_merged(&inputs, count == runs.len(), Priority::Foreground)? {
            self.install_merged(files, &inputs, output)?;
        }
        Ok(())
    }

    /// Writes what `inputs` add up to: one run, or none if all their cells are deleted. `None`: the table was replaced or closed meanwhile.
    ///
    /// `are_oldest`: no run is older, so a tombstone has nothing left to hide.
    fn write_merged(&self, inputs: &[Arc<Run>], are_oldest: bool, priority: Priority) -> Result<Option<Option<Run>>, CompactError> {
        let mut writer = self.folder.create_run(priority).map_err(EngineError::from)?;
        let is_wanted = || self.current().is_ok_and(|view| view.runs.iter().any(|run| Arc::ptr_eq(run, &inputs[0])));
        let (mut visited, mut admit) = (0_usize, self.folder.guard_space());
        let stopped = merge([], inputs, (Bound::Unbounded, Bound::Unbounded), |key, cell| {
            if visited.is_multiple_of(CHECK_INTERVAL_CELLS) && !is_wanted() {
                return ControlFlow::Break(Ok(()));
            }
            visited += 1;
            if cell.is_none() && are_oldest {
                return ControlFlow::Continue(());
            }
            let written = admit(key.len() + cell.map_or(0, |(_, value)| value.len())).and_then(|()| writer.put(key, cell));
            written.map_or_else(|error| ControlFlow::Break(Err(error)), ControlFlow::Continue)
        });
        match stopped.map_err(|error| CompactError::Read(error.into()))? {
            None => Ok(Some(writer.finish().map_err(EngineError::from)?)),
            Some(Ok(())) => Ok(None),
            Some(Err(error)) => Err(EngineError::from(error).into()),
        }
    }

    /// Puts `output` in the place of `inputs`. `false`: they are no longer part of the table.
    fn install_merged(&self, files: &mut Files, inputs: &[Arc<Run>], output: Option<Run>) -> Result<bool, EngineError> {
        let mut runs = files.flushed.runs.to_vec();
        let Some(first) = runs.iter().position(|run| Arc::ptr_eq(run, &inputs[0])).filter(|_| self.current().is_ok()) else {
            output.iter().for_each(|run| self.folder.remove(run));
            return Ok(false);
        };
        runs.splice(first..first + inputs.len(), output.map(Arc::new));
        let next = Flushed { applied: files.flushed.applied.clone(), runs: runs.into() };
        self.commit(files, next, |_| {})?;
        Ok(true)
    }

    /// Waits until no merge is under way.
    pub(super) fn await_merge(&self) {
        drop(self.compacting.lock().expect(LOCK));
    }
}
