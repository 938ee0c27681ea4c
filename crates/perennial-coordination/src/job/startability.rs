//! Whether the job's executable can be started.
//!
//! A job that cannot start cannot take a savepoint either, so its checkpoint is the only copy of its state, and is retained when it ends.

use perennial_types::{OLDEST_JOB, TaskManagerId};

use super::{Effect, Job, Phase, Stage};

/// What this leader has seen of the job's executors. It is not in the log, so each leader begins without proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Startability {
    /// None has started or was adopted, or the last start has failed.
    Unproven,
    Proven,
    /// A TaskManager has refused the executable. That is final, because a job never changes its executable.
    ArtifactTooOld,
}

impl Job {
    /// Whether the job waits to be replaced by one with a newer executable. It holds no slots, and uses no restart attempts.
    pub fn is_artifact_too_old(&self) -> bool {
        self.phase == Phase::Active && self.startability == Startability::ArtifactTooOld
    }

    /// Whether the job ends without having been able to start.
    pub fn ends_unstarted(&self) -> bool {
        self.startability != Startability::Proven && !self.has_finished()
    }

    pub(super) fn note_startability(&mut self, seen: Startability) {
        if self.startability != Startability::ArtifactTooOld {
            self.startability = seen;
        }
    }

    pub(super) fn on_artifact_too_old(&mut self, taskmanager: &TaskManagerId, now_ms: u64, out: &mut Vec<Effect>) {
        if self.stage(taskmanager) == Some(&Stage::Starting) {
            self.set_stage(taskmanager, Stage::Empty);
        }
        self.startability = Startability::ArtifactTooOld;
        if self.phase == Phase::Active {
            let cause = format!("TaskManager {taskmanager} does not run jobs that were built before {OLDEST_JOB}");
            self.stop_regions(&cause, now_ms, out);
        }
    }

    /// Frees each slot of a job that waits for a newer executable, once no task is in it.
    pub(super) fn release_slots_if_too_old(&mut self) {
        if self.is_artifact_too_old() {
            self.relocation.release(self.held.iter_mut().filter_map(Option::take).collect());
        }
    }
}
