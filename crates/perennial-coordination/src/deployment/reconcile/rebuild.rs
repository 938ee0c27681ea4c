//! The steps that a rollout has only if it rebuilds a materialized table.
//!
//! ```text
//! inputs rebuilt ─> old job ends ─> backfill job ─ first checkpoint ─> final commit ─> regular job
//! ```
//! The backfill job starts without state, and takes its first checkpoint only when it has read its existing input. Until then the
//! ordinary rollback applies. It is then stopped, because only a final commit proves that the new rows are visible. The catalog and
//! the dependents switch to them afterwards.

use std::time::Duration;

use perennial_types::config::options::{CHECKPOINTING_TIMEOUT, PIPELINE_SQL_BACKFILL, PIPELINE_SQL_BACKFILL_FORCED};
use perennial_types::deployment::record::{Deployment, Rollout, Version};
use perennial_types::deployment::{DeploymentState, RevisionOutcome, RolloutPhase, UpgradeMode};
use perennial_types::{JobStatus, RequestId};

use super::{Decision, JobState, RequestState, Step, latest_state, revise, store};

/// Limit for the backfill, and for the commit of its rows. Both grow with the input, and a user can abort them.
pub(super) const BACKFILL_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// The version that the first job of a rollout runs.
pub fn first_version(rollout: &Rollout) -> Version {
    let mut version = rollout.target.clone();
    if let Some(rebuild) = &rollout.rebuild {
        for (key, value) in [
            (PIPELINE_SQL_BACKFILL.key, true.to_string()),
            (PIPELINE_SQL_BACKFILL_FORCED.key, rebuild.is_forced.to_string()),
            (CHECKPOINTING_TIMEOUT.key, format!("{} s", BACKFILL_TIMEOUT.as_secs())),
        ] {
            version.spec.plan.config.insert(key.to_owned(), value.clone());
            version.spec.graph.config.insert(key.to_owned(), value);
        }
    }
    version
}

/// How far the inputs are that `request` rebuilds before their reader.
pub fn rebuild_progress(request: RequestId, inputs: &[Deployment]) -> RequestState {
    let mut progress = RequestState::Completed(None);
    for input in inputs {
        match input.history.iter().find(|revision| revision.request == request) {
            Some(revision) if revision.outcome == RevisionOutcome::InProgress => progress = RequestState::Pending,
            Some(revision) if revision.outcome == RevisionOutcome::Deployed && revision.reason.is_none() => {}
            _ => return RequestState::Failed(format!("the rebuild of its input `{}` was not completed", input.name)),
        }
    }
    progress
}

impl Decision<'_> {
    pub(super) fn is_rebuild(&self) -> bool {
        self.rollout.rebuild.is_some()
    }

    /// The step of a rebuild that has not started yet. The timeouts of its inputs bound the wait.
    pub(super) fn wait_for_inputs(&self) -> Option<Step> {
        self.rollout.rebuild.as_ref().filter(|rebuild| !rebuild.inputs.is_empty())?;
        Some(match &self.observed.request {
            RequestState::Failed(reason) => store(self.failed(reason)),
            RequestState::Completed(_) => {
                let mut next = self.enter(RolloutPhase::Preparing);
                if let Some(rebuild) = next.rollout.as_mut().and_then(|rollout| rollout.rebuild.as_mut()) {
                    rebuild.inputs.clear();
                }
                store(next)
            }
            _ => Step::Wait,
        })
    }

    /// The step after the first checkpoint of the backfill job, when no rollback is possible any more.
    pub(super) fn commit_backfill(&self, job: &JobState) -> Step {
        if job.has_final_commit {
            return self.resume_rebuilt(None);
        }
        if !job.is_live() {
            let problem = job.failure.clone().unwrap_or_else(|| format!("the job reached the status {}", job.status));
            return store(self.rebuilt(Some(problem).filter(|_| job.status != JobStatus::Finished)));
        }
        if self.rollout.next_job == job.id {
            return store(self.with_new_stop(true));
        }
        let timeout = if job.failure.is_some() { self.timeout() } else { BACKFILL_TIMEOUT };
        match self.observed.request {
            _ if job.status == JobStatus::Cancelling => Step::Wait,
            _ if self.elapsed() >= timeout => {
                store(self.roll_back(job.failure.as_deref().unwrap_or("the final commit timed out")))
            }
            _ if job.status != JobStatus::Running => Step::Wait,
            RequestState::Absent => Step::Stop {
                job: job.id,
                request: self.rollout.request,
                successor: (!self.was_suspended()).then_some(self.rollout.next_job),
            },
            RequestState::Failed(_) => store(self.with_new_stop(false)),
            _ => Step::Wait,
        }
    }

    /// Whether the backfill job has ended after its first checkpoint.
    pub(super) fn has_backfill_ended(&self) -> bool {
        self.is_rebuild() && self.has_target_committed() && self.live_job().is_none()
    }

    /// The step after a rollback that came too late. The regular job commits the rows when it restores them.
    pub(super) fn end_cancelled_backfill(&self, job: &JobState) -> Step {
        if job.has_final_commit || job.status == JobStatus::Finished {
            return self.commit_backfill(job);
        }
        self.resume_rebuilt(self.deployment.history.last().and_then(|revision| revision.reason.clone()))
    }

    /// Assigns an id to the next attempt at stopping the backfill job. The first attempt also names the successor.
    fn with_new_stop(&self, is_first: bool) -> Deployment {
        let mut next = self.deployment.clone();
        if let Some(rollout) = &mut next.rollout {
            rollout.request = RequestId::from_bytes(*self.observed.fresh_job.as_bytes());
            if is_first {
                rollout.next_job = self.observed.fresh_job;
                rollout.since_ms = self.observed.now_ms;
            }
        }
        next
    }

    /// Starts the regular job from the state of the backfill job, unless the table is suspended.
    fn resume_rebuilt(&self, problem: Option<String>) -> Step {
        let next = self.rebuilt(problem);
        let Some(version) = next.current.clone().filter(|_| !self.was_suspended()) else { return store(next) };
        let restore = latest_state(self.deployment, self.observed.job.as_ref()).map(|restore| restore.location);
        self.submit(revise(next, |revision| revision.job = Some(self.rollout.next_job)), &version, restore)
    }

    /// The deployment after the rebuild. `problem` says why its rows may not be committed.
    pub(super) fn rebuilt(&self, problem: Option<String>) -> Deployment {
        let mut next = revise(self.verified(), |revision| revision.reason = problem);
        // An earlier version would continue the new state in the old output.
        next.previous.clear();
        if let Some(current) = &mut next.current {
            current.spec.upgrade_mode = UpgradeMode::LastState;
            if self.was_suspended() {
                current.spec.state = DeploymentState::Suspended;
            }
        }
        next
    }

    fn was_suspended(&self) -> bool {
        self.deployment.current.as_ref().is_some_and(|current| current.spec.state == DeploymentState::Suspended)
    }
}
