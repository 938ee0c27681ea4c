//! Finds and counts damage to the state files on this machine. A restore then downloads them from the JobManagers.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use perennial_types::frozen_text::FailureCause;
use perennial_types::planted::Bug;
use perennial_types::{CheckpointId, Declined, JobId, StateFile};
use tracing::warn;

use super::{Courier, Parcel, lock};

/// Restores of one checkpoint that may find its local copies damaged. Copies that are damaged every time were written that way.
const DAMAGED_RESTORES_MAX: usize = 3;

impl Courier {
    /// How often damage was found since the process started.
    pub(crate) fn damaged_count(&self) -> u64 {
        self.damaged_count.load(Ordering::Relaxed)
    }

    pub(super) fn count_damage(&self, damage: &str) {
        self.damaged_count.fetch_add(1, Ordering::Relaxed);
        warn!(damage, "a local state file is damaged or missing");
    }

    /// Refuses a file whose length or CRC-32 is not what its task reported.
    pub(super) fn verify(&self, job: JobId, of: &Parcel, bytes: u64, crc: u32) -> Result<(), Declined> {
        if (bytes, crc) == (of.bytes, of.crc) || Bug::UploadUnverified.is_planted() {
            return Ok(());
        }
        let problem = if bytes == of.bytes { "checksum" } else { "length" };
        let damage = format!("state file {} is damaged: its {problem} is wrong", of.path.display());
        self.distrust(job);
        // An upload is tried several times.
        if self.job(job, |job| job.damage.replace(damage.clone())).is_none() {
            self.count_damage(&damage);
        }
        Err(Declined::Failed(damage))
    }

    /// Describes a damaged file that an upload of this job has found, once.
    pub(crate) fn take_damage(&self, job: JobId) -> Option<String> {
        lock(&self.jobs).get_mut(&job)?.damage.take()
    }

    /// Counts the damage that a task has failed for, if any.
    pub(crate) fn task_failed(&self, job: JobId, failure: &str) {
        let is_local = self.dir.parent().is_some_and(|working_dir| failure.contains(&*working_dir.to_string_lossy()));
        let cause = FailureCause::decode(failure);
        if is_local && matches!(cause, Some(FailureCause::DamagedCheckpoint | FailureCause::DamagedFile)) {
            self.distrust(job);
            self.count_damage(failure);
        }
    }

    /// A task is about to restore local copies of this checkpoint's files.
    pub(super) fn note_restore(&self, job: JobId, checkpoint: CheckpointId) {
        self.job(job, |job| {
            job.restored.take_if(|(restored, _)| *restored != checkpoint);
            job.restored.get_or_insert((checkpoint, BTreeSet::new()));
        });
    }

    /// Whether a failure that its executor calls final may come from a copy that was damaged after its download. The JobManagers have
    /// the file, so the next attempt can succeed.
    pub(crate) fn can_restore_again(&self, job: JobId, attempt: u32, failure: &str) -> bool {
        let is_of_file = FailureCause::decode(failure) == Some(FailureCause::DamagedCheckpoint);
        let count = |job: &mut super::Job| {
            let (_, attempts) = job.restored.as_mut()?;
            attempts.insert(attempt);
            Some(attempts.len())
        };
        let can_retry = is_of_file && self.job(job, count).is_some_and(|count| count <= DAMAGED_RESTORES_MAX);
        if can_retry {
            self.distrust(job);
        }
        can_retry
    }

    /// Before a restore, counts a file that was uploaded from here and has been deleted or truncated since.
    pub(super) fn check_local_copy(&self, job: JobId, path: &Path, file: &StateFile) {
        let is_damaged = match fs::metadata(path) {
            Ok(found) => found.len() != file.bytes,
            // A savepoint that was made of a checkpoint has its files under another path.
            Err(_) => file.shared,
        };
        if is_damaged && self.job(job, |job| job.sent.remove(&file.name)).is_some() {
            self.count_damage(&format!("{} is missing or has the wrong length", path.display()));
        }
    }

    /// Files of earlier checkpoints may be hard links to a damaged one, so a restore trusts none of them.
    fn distrust(&self, job: JobId) {
        self.job(job, |job| {
            job.sent.values_mut().for_each(|digest| *digest = None);
            job.runs.clear();
        });
    }
}
