//! Whether the job's executable can be started.
//!
//! A job that cannot start cannot take a savepoint either, so its checkpoint is the only copy of its state, and is retained when it ends.

use std::time::Duration;

use perennial_types::{ExceptionKind, OLDEST_JOB, TaskManagerId};

use super::{Effect, Intent, Job, Phase, Stage, Step};

/// What this leader has seen of the job. It is not in the log, so each leader begins without proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Startability {
    /// The job has not run yet, or not since it lost an executor, a TaskManager or a deployment.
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

    /// Whether the job ends without having been able to start, or to start again.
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
        let is_placed =
            |region: &usize| !matches!(self.regions.step(*region), Step::Unplaced | Step::Restarting { .. });
        let regions: Vec<usize> = self.regions.all().filter(is_placed).collect();
        if self.phase != Phase::Active || regions.is_empty() {
            return;
        }
        // The log has to name a task of each region, or the next leader takes its placement for a loss, which costs a restart attempt.
        let tasks: Vec<_> = regions
            .iter()
            .filter_map(|region| self.attempts_of(self.regions.tasks(*region)).first().copied())
            .collect();
        let cause = format!("TaskManager {taskmanager} does not run jobs that were built before {OLDEST_JOB}");
        let failure = self.describe_failure(ExceptionKind::DeploymentFailed, cause.clone(), &tasks);
        let number = self.open_exception(&failure, &cause, now_ms);
        if self.restart_is_logged() {
            out.push(Effect::Record(Intent::Exceptions));
        }
        self.restart(&regions, &cause, Some(number), Duration::ZERO, now_ms, out);
    }

    /// Frees each slot of a job that waits for a newer executable, once no task is in it.
    pub(super) fn release_slots_if_too_old(&mut self) {
        if self.is_artifact_too_old() {
            self.relocation.release(self.held.iter_mut().filter_map(Option::take).collect());
        }
    }
}
