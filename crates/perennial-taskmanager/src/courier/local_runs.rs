//! Finds a job's runs on this machine by digest, because each attempt gives the runs that it inherits new names.
//!
//! A restore does not read these files: the task verifies them while it works. If anything fails before that, the next attempt reads
//! them from the JobManagers. So a damaged file causes one restart, whatever error it leads to.

use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use perennial_types::{CheckpointId, FileDigest, JobId, StateFile};

use super::{Courier, PARTIAL, lock};

/// One local copy of each unpacked run of a job.
#[derive(Default)]
pub(super) struct LocalRuns {
    runs: HashMap<FileDigest, LocalRun>,
    /// Counts the calls of `clear`, so that an upload from before cannot add a damaged file again.
    generation: u64,
}

struct LocalRun {
    /// Does not exist while a task is still downloading the run.
    path: PathBuf,
    /// The newest checkpoint that names the run.
    checkpoint: CheckpointId,
    /// Whether a task has written or verified the file since it was last restored.
    is_verified: bool,
}

impl LocalRuns {
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    pub(super) fn clear(&mut self) {
        self.runs.clear();
        self.generation += 1;
    }

    /// Forgets the runs that only checkpoints before `newest` name.
    pub(super) fn prune(&mut self, newest: CheckpointId) {
        self.runs.retain(|_, run| run.checkpoint >= newest);
    }

    pub(super) fn paths(&self) -> HashMap<PathBuf, FileDigest> {
        self.runs.iter().map(|(digest, run)| (run.path.clone(), *digest)).collect()
    }

    fn insert(&mut self, digest: FileDigest, mut run: LocalRun) {
        run.checkpoint = self.runs.get(&digest).map_or(run.checkpoint, |old| old.checkpoint.max(run.checkpoint));
        self.runs.insert(digest, run);
    }
}

impl Courier {
    /// Records a file of an uploaded snapshot, if it is an unpacked run. `generation` is from before the upload.
    pub(super) fn record_run(&self, job: JobId, checkpoint: CheckpointId, file: &StateFile, generation: u64) {
        let Some(digest) = file.digest.filter(|_| file.is_run() && file.packed.is_none()) else { return };
        let path = self.path(job, checkpoint, file);
        // A task creates the new name of an inherited run once it has verified the run. Until then, the old name is kept.
        let is_verified = path.exists();
        self.job(job, |job| match job.runs.runs.get_mut(&digest) {
            _ if job.runs.generation != generation => {}
            Some(old) if !is_verified => old.checkpoint = old.checkpoint.max(checkpoint),
            _ => job.runs.insert(digest, LocalRun { path, checkpoint, is_verified }),
        });
    }

    /// Gives the local copy of a run the name `path`. Returns whether there is one.
    pub(super) fn link_run(&self, job: JobId, path: &Path, run: &StateFile) -> bool {
        let source = self.job(job, |job| Some(job.runs.runs.get(&run.digest?)?.path.clone()));
        let source = source.filter(|source| fs::metadata(source).is_ok_and(|found| found.len() == run.bytes));
        source.is_some_and(|source| source == path || link(&source, path).is_ok())
    }

    /// Records that a task restores the run at `path`, which nothing has verified for it.
    pub(super) fn record_restored_run(&self, job: JobId, checkpoint: CheckpointId, path: &Path, digest: FileDigest) {
        let run = LocalRun { path: path.to_owned(), checkpoint, is_verified: false };
        self.job(job, |job| job.runs.insert(digest, run));
    }

    /// A task, a snapshot or the executor has failed here, and a restored run or a prefetched index may be the cause.
    pub(crate) fn forget_unverified_runs(&self, job: JobId) {
        lock(&self.prefetched_indexes).clear();
        if let Some(job) = lock(&self.jobs).get_mut(&job) {
            job.runs.runs.retain(|_, run| run.is_verified);
        }
    }
}

/// Makes a hard link, and atomically replaces any file at `path`.
fn link(source: &Path, path: &Path) -> io::Result<()> {
    let partial = path.with_extension(PARTIAL);
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let linked = fs::hard_link(source, &partial).and_then(|()| fs::rename(&partial, path));
    // Renaming does nothing if both names are links to one file.
    _ = fs::remove_file(partial);
    linked
}
