//! Deletes what no checkpoint needs any more.
//!
//! What is discarded is deleted by name. The rest is found by looking ([`RetainedFiles`]), and with it what was written by an executor or a leader that
//! has died since.
//!
//! A checkpoint of another job that was claimed lies elsewhere. It takes the shared files with it that no checkpoint beside it names.

use perennial_meta::{DiscardedCheckpoint, StateReader};
use perennial_storage::{RetainedFiles, StorageResolver, delete_checkpoint, shared_names};
use perennial_types::{CheckpointId, ClusterId, JobId, Location, error_chain};
use tracing::warn;

use super::owner::{self, CannotClaim};
use super::{CannotRecover, stored};

/// Where the checkpoints of a job are, and whose they are.
#[derive(Debug, Clone)]
pub(crate) struct JobDirectory {
    pub(crate) job: JobId,
    pub(crate) cluster: ClusterId,
    /// The directory of this job alone; empty when none was chosen.
    pub(crate) path: Location,
    pub(crate) resolver: StorageResolver,
}

/// How many retained checkpoints a sweep reads on average.
const READS_PER_SWEEP: u32 = 4;

/// Whether a sweep also looks for files that no checkpoint names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Orphans {
    Delete,
    Leave,
}

/// Spaces out the searches for orphans, each of which reads the metadata of all retained checkpoints.
#[derive(Debug, Default)]
pub(crate) struct OrphanSchedule {
    sweeps_to_skip: u32,
    failed_checkpoints: u64,
}

impl OrphanSchedule {
    /// Decides for the next sweep. After a failed checkpoint it searches at once, because the storage may be full.
    pub(crate) fn next(&mut self, retained: u32, failed_checkpoints: u64) -> Orphans {
        let has_failed = std::mem::replace(&mut self.failed_checkpoints, failed_checkpoints) != failed_checkpoints;
        if self.sweeps_to_skip > 0 && !has_failed {
            self.sweeps_to_skip -= 1;
            return Orphans::Leave;
        }
        self.sweeps_to_skip = retained.saturating_sub(1) / READS_PER_SWEEP;
        Orphans::Delete
    }
}

/// Deletes what is not needed any more in the directory of a job that has not ended. What is in the way is left for the next time. Returns
/// the discarded checkpoints that are gone, or the error when another cluster has taken the directory. Blocks.
pub(crate) fn sweep(
    state: &StateReader,
    at: &JobDirectory,
    orphans: Orphans,
) -> Result<Vec<CheckpointId>, CannotClaim> {
    // Also when somebody has removed the directory meanwhile, and its tasks have made it again.
    let claimed = match owner::claim(&at.resolver, &at.path, at.cluster) {
        Err(taken) if taken.is_taken() => return Err(taken),
        claimed => claimed.map(|()| true),
    };
    let gone = delete(discarded(state, at, true), at, &claimed);
    if orphans == Orphans::Delete && claimed.is_ok() && !at.path.is_cluster() {
        match retained(&at.resolver, state, at.job) {
            Ok(retained) => at.delete_orphans(&retained),
            Err(error) => warn!(%error, "cannot read the list of retained checkpoints"),
        }
    }
    Ok(gone)
}

/// The same of what is not in the directory of the job: a checkpoint that was claimed or lies where the job had them before, and what is left
/// of savepoints that were not completed. Blocks.
pub(crate) fn sweep_elsewhere(state: &StateReader, at: &JobDirectory) -> Vec<CheckpointId> {
    delete(discarded(state, at, false), at, &Ok(false))
}

/// Discarded checkpoints, either those in the directory of the job or the others.
fn discarded(state: &StateReader, at: &JobDirectory, are_here: bool) -> Vec<DiscardedCheckpoint> {
    let mut discarded = state.discarded(at.job).unwrap_or_else(|error| {
        warn!(%error, "cannot read the list of discarded checkpoints, whose files are to be deleted");
        Vec::new()
    });
    discarded.retain(|discarded| at.path.contains(&discarded.location) == are_here);
    discarded
}

/// Deletes what is left of a job that has ended, but for the checkpoints that the log has retained. Doing it again does no harm.
/// Blocks.
pub(crate) fn clean_up(state: &StateReader, at: &JobDirectory) {
    // The cluster that the backup came from may still use these files, or have replaced them with newer ones.
    if state.is_as_restored(at.job) != Ok(false) {
        return;
    }
    let is_own = if at.path.is_empty() { Ok(false) } else { owner::check(&at.resolver, &at.path, at.cluster) };
    if is_own.as_ref().is_err_and(CannotClaim::is_taken) {
        // What is known here of its checkpoints, also of those elsewhere, is the other cluster's.
        return;
    }
    match (state.discarded(at.job), retained(&at.resolver, state, at.job)) {
        (Ok(discarded), Ok(retained)) => {
            delete(discarded, at, &is_own);
            if matches!(is_own, Ok(true)) {
                at.delete_orphans(&RetainedFiles { newest: CheckpointId(u64::MAX), ..retained });
            }
        }
        (Err(error), _) => warn!(%error, "cannot read the discarded checkpoints of an ended job"),
        (_, Err(error)) => warn!(%error, "cannot read the retained checkpoints of an ended job"),
    }
}

/// Deletes the files of checkpoints. Returns which are gone; the others are tried again with the next.
fn delete(
    discarded: Vec<DiscardedCheckpoint>,
    at: &JobDirectory,
    is_own: &Result<bool, CannotClaim>,
) -> Vec<CheckpointId> {
    let is_gone = |discarded: &DiscardedCheckpoint| {
        let location = &discarded.location;
        let deleted = match is_own {
            // Each member deletes what its log does not name.
            _ if location.is_cluster() => Ok(()),
            _ if !at.path.contains(location) => delete_checkpoint(&at.resolver, location),
            Ok(true) => at.resolver.open(location).and_then(|storage| storage.delete_all("")),
            // Nothing was written there.
            Ok(false) | Err(CannotClaim::Other { .. } | CannotClaim::Predecessor { .. }) => Ok(()),
            Err(CannotClaim::Storage(_) | CannotClaim::Unreadable { .. }) => return false,
        };
        if let Err(error) = &deleted {
            warn!(%location, error = error_chain(error), "cannot delete a discarded checkpoint");
        }
        deleted.is_ok()
    };
    discarded.into_iter().filter(is_gone).map(|discarded| discarded.id).collect()
}

/// What the log says is to be kept of a job's checkpoints. Reads metadata.
fn retained(resolver: &StorageResolver, state: &StateReader, job: JobId) -> Result<RetainedFiles, CannotRecover> {
    let mut retained = RetainedFiles::default();
    let in_flight = state.checkpoint_head(job)?.map(|head| head.in_flight).unwrap_or_default();
    retained.checkpoints.extend(in_flight.iter().map(|reserved| reserved.id));
    retained.checkpoints.extend(state.checkpoint_ids(job));
    for completed in state.recovery_points(job)? {
        // It may have been completed since the numbers were read.
        retained.checkpoints.insert(completed.id);
        // A savepoint stands alone.
        if !completed.kind.is_savepoint() {
            retained.newest = retained.newest.max(completed.id);
            retained.shared.extend(shared_names(&stored(resolver, completed)?.metadata));
        }
    }
    Ok(retained)
}

impl JobDirectory {
    /// Deletes the directory if it is this cluster's and has no checkpoint. Its job must have ended. Blocks.
    pub(crate) fn delete_if_unused(&self) {
        let names = self.resolver.open(&self.path).and_then(|storage| storage.list(""));
        let is_unused = names.is_ok_and(|names| !names.iter().any(|name| name.starts_with("chk-")));
        if is_unused && matches!(owner::check(&self.resolver, &self.path, self.cluster), Ok(true)) {
            self.delete_orphans(&RetainedFiles { newest: CheckpointId(u64::MAX), ..RetainedFiles::default() });
        }
    }

    /// Deletes what is not kept here; with it the directory, if nothing is. What is in the way is left for the next time.
    fn delete_orphans(&self, retained: &RetainedFiles) {
        if self.path.is_cluster() {
            return;
        }
        let deleted = self.resolver.open(&self.path).and_then(|storage| retained.delete_orphans(&*storage));
        if let Err(error) = deleted {
            warn!(directory = %self.path, error = error_chain(&error), "cannot delete unused checkpoint files");
        }
    }
}

#[cfg(test)]
mod tests;
