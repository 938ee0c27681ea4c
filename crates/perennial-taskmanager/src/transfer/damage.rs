//! Finds and counts damage to the state files on this machine. A restore then downloads them from the JobManagers.

use std::fs;
use std::path::Path;
use std::sync::atomic::Ordering;

use perennial_types::frozen_text::{FailureCause, IS_DAMAGED};
use perennial_types::planted::Bug;
use perennial_types::{Declined, StateFile};
use tracing::warn;

use super::cache::Holder;
use super::disk::Checksum;
use super::job::{FileState, JobTransfer};

/// Restores of one checkpoint that may find its local copies damaged. Copies that are damaged every time were written that way.
const DAMAGED_RESTORES_MAX: usize = 3;

impl JobTransfer {
    pub(super) fn count_damage(&self, damage: &str) {
        self.transfer.damaged_count.fetch_add(1, Ordering::Relaxed);
        warn!(damage, "a local state file is damaged or missing");
    }

    /// Refuses to upload a file whose checksum is not the one that its task reported.
    pub(super) fn verify(&self, path: &Path, reported: Checksum, found: Checksum) -> Result<(), Declined> {
        if found == reported || Bug::UploadUnverified.is_planted() {
            return Ok(());
        }
        let problem = if found.bytes == reported.bytes { "checksum" } else { "length" };
        let damage = format!("state file {} {IS_DAMAGED}: its {problem} is wrong", path.display());
        self.distrust_files();
        // An upload is tried several times.
        if self.state().damage.replace(damage.clone()).is_none() {
            self.count_damage(&damage);
        }
        Err(Declined::Failed(damage))
    }

    /// Counts the damage that a task has failed for, if any.
    pub(crate) fn on_task_failed(&self, failure: &str) {
        let working_dir = self.transfer.dir.parent();
        let is_local = working_dir.is_some_and(|dir| failure.contains(&*dir.to_string_lossy()));
        let cause = FailureCause::decode(failure);
        if is_local && matches!(cause, Some(FailureCause::DamagedCheckpoint | FailureCause::DamagedFile)) {
            self.distrust_files();
            self.count_damage(failure);
        }
    }

    /// A task, a snapshot or the executor has failed, and a restored run or a prefetched index may be the cause.
    pub(crate) fn evict_unverified(&self) {
        let suspects = [Holder::Job(self.id), Holder::PrefetchedIndex];
        self.transfer.cache.evict(|_, holder, entry| suspects.contains(&holder) && !entry.is_verified);
    }

    /// Whether a failure that its executor calls final may come from a copy that was damaged after its download. The JobManagers have
    /// the file, so the next attempt can succeed.
    pub(crate) fn can_restore_again(&self, attempt: u32, failure: &str) -> bool {
        let can_retry = FailureCause::decode(failure) == Some(FailureCause::DamagedCheckpoint)
            && self.state().restored.as_mut().is_some_and(|(_, attempts)| {
                attempts.insert(attempt);
                attempts.len() <= DAMAGED_RESTORES_MAX
            });
        if can_retry {
            self.distrust_files();
        }
        can_retry
    }

    /// Before a restore, counts a file that was uploaded from here and has been deleted or truncated since.
    pub(super) fn check_length(&self, path: &Path, file: &StateFile) {
        // A savepoint that was made of a checkpoint has its files under another path.
        let is_damaged = fs::metadata(path).map_or(file.shared, |found| found.len() != file.bytes);
        if is_damaged && self.state().files.remove(path).is_some() {
            self.count_damage(&format!("{} is missing or has the wrong length", path.display()));
        }
    }

    /// Files of earlier checkpoints may be hard links to a damaged one, so a restore trusts none of them.
    fn distrust_files(&self) {
        let mut state = self.state();
        state.files.values_mut().for_each(|file| *file = FileState::Unverified);
        state.generation += 1;
        self.transfer.cache.evict(|_, holder, _| holder == Holder::Job(self.id));
    }
}
