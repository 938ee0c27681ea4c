//! The next step of a deployment.

mod rebuild;

use std::time::Duration;

use perennial_types::deployment::record::{Deployment, RestorePoint, Rollout, Version};
use perennial_types::deployment::{
    DeploymentAction, DeploymentState, Revision, RevisionOutcome, RolloutPhase, UpgradeMode,
};
use perennial_types::{JobId, JobStatus, OperatorInfo, RequestId, SnapshotKind, VertexParallelism, format_duration};

use self::rebuild::BACKFILL_TIMEOUT;
pub use self::rebuild::{first_version, rebuild_progress};
use super::commit::{continues_state, end_deleted_job, successor, uncommitted_output, unrestored_sinks};
use super::plan::is_same_program;
use super::{JobState, latest_state, restore_point};

/// Restarts after which a new version is rolled back whatever their cause: a kill for lack of memory looks like any other loss.
const RESTARTS_MAX: u32 = 3;

/// How long a version without checkpoints must not fail.
const PROBATION: Duration = Duration::from_secs(3);

/// How long a suspension waits for a job to start. A rebuild or a rollback ends when its last job is submitted.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The way out of a change that waits for a sink.
const CANCEL_FIRST: &str = "to apply the change anyway, cancel the job first";

/// Earlier versions that a deployment stores. Each pins its artifact, and is rewritten with every step.
pub(super) const PREVIOUS_MAX: usize = 3;

/// The inputs of a decision, besides the deployment.
#[derive(Debug, Clone)]
pub struct Observed {
    /// Milliseconds of the Unix epoch.
    pub now_ms: u64,
    /// The deployment's latest job.
    pub job: Option<JobState>,
    /// The sinks that may have uncommitted output in the deployment's state.
    pub pending_sinks: Vec<OperatorInfo>,
    /// The savepoint, checkpoint or rescale of the current phase, the stop of a deletion, or the rebuild of the inputs.
    pub request: RequestState,
    /// When the stop of a deletion was requested.
    pub requested_ms: Option<u64>,
    /// Whether this leader has completed [`Step::Prepare`].
    pub is_prepared: bool,
    /// An unused job id.
    pub fresh_job: JobId,
}

/// What the log says of a request to a job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestState {
    /// It is not recorded.
    Absent,
    /// It has no result yet.
    Pending,
    /// A rescale has changed the graph, but not all tasks run yet.
    Reshaped,
    /// It has succeeded; a snapshot has a location.
    Completed(Option<String>),
    /// It has failed for this reason.
    Failed(String),
}

/// What the leader does next. Every step can be repeated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Nothing, until a user changes the deployment.
    Idle,
    /// Nothing, until the log changes or time passes.
    Wait,
    /// Reserve the slots that the new version needs beyond those of this job, and start its executors.
    Prepare(JobId),
    /// Request a savepoint or checkpoint.
    Snapshot(JobId, RequestId, SnapshotKind),
    /// Request a final checkpoint. The job ends when its sinks have committed it.
    Stop {
        /// The job.
        job: JobId,
        /// The id of the request.
        request: RequestId,
        /// The job that gets its slots.
        successor: Option<JobId>,
    },
    /// Request a rescale.
    Rescale(JobId, RequestId, VertexParallelism),
    /// Store the deployment.
    Store(Box<Deployment>),
    /// Store the deployment if the new version fits the latest state.
    StoreIfFits(Box<Deployment>),
    /// Cancel a job.
    Cancel {
        /// The job.
        job: JobId,
        /// The job that gets its slots.
        successor: Option<JobId>,
    },
    /// Submit a job and store the deployment, in one log entry.
    Submit {
        /// The deployment, which has the id of the job.
        next: Box<Deployment>,
        /// What to run.
        version: Box<Version>,
        /// The location to start from.
        restore: Option<String>,
    },
    /// Remove the deployment.
    Remove,
}

/// Decides the next step.
pub fn reconcile(deployment: &Deployment, observed: &Observed) -> Step {
    let job = observed.job.as_ref();
    if deployment.is_deleting {
        return match job.filter(|job| job.is_live()) {
            Some(job) => end_deleted_job(job, observed),
            // The entry that unpins the jobs says whether their checkpoints are retained.
            None if deployment.pinned_jobs().next().is_some() => {
                store(Deployment { job: None, restore: None, superseded: None, ..deployment.clone() })
            }
            None => Step::Remove,
        };
    }
    if let Some(rollout) = &deployment.rollout {
        return Decision { deployment, rollout, observed }.step();
    }
    // After a rollback, the restore point is needed until the job has its own checkpoint.
    match job.filter(|_| deployment.restore.is_some()) {
        Some(job) if job.checkpoint.is_some() => store(Deployment { restore: None, ..deployment.clone() }),
        Some(job) if job.is_live() => Step::Wait,
        _ => Step::Idle,
    }
}

/// The deployment after its step has failed; `None` if the step should be retried.
pub fn step_failed(
    deployment: &Deployment,
    observed: &Observed,
    reason: &str,
    is_transient: bool,
) -> Option<Deployment> {
    let rollout = deployment.rollout.as_ref().filter(|_| !deployment.is_deleting)?;
    let decision = Decision { deployment, rollout, observed };
    if is_transient && !decision.has_timed_out() {
        return None;
    }
    match rollout.phase {
        // The regular job cannot be submitted.
        RolloutPhase::Verifying | RolloutPhase::RollingBack if !is_transient && decision.has_backfill_ended() => {
            Some(decision.rebuilt(Some(reason.to_owned())))
        }
        RolloutPhase::Verifying => None,
        RolloutPhase::Switching | RolloutPhase::RollingBack if decision.live_job().is_some() => None,
        RolloutPhase::Switching if decision.should_run() => Some(decision.roll_back(reason)),
        // Giving up would leave no job to recover when the storage is back.
        RolloutPhase::RollingBack if is_transient => None,
        RolloutPhase::RollingBack if decision.has_target_committed() => Some(decision.verified()),
        RolloutPhase::RollingBack => {
            let cause = deployment.history.last().and_then(|revision| revision.reason.as_deref()).unwrap_or_default();
            Some(decision.failed(&format!("{cause}; the rollback failed too: {reason}")))
        }
        _ => Some(decision.give_up(reason)),
    }
}

/// Why a revision cannot be aborted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum AbortError {
    /// The job carries out the rescale, not the deployment.
    #[error("a rescale cannot be aborted; it fails by itself if it gets no slots within slot.request.timeout")]
    Rescaling,
    /// The job is already being cancelled.
    #[error("the job is already being suspended; deploy it with `state: running` to resume it")]
    Suspending,
}

/// The deployment after a user has aborted a revision; `None` if that revision has ended or is already being rolled back.
pub fn abort(deployment: &Deployment, observed: &Observed, revision: u64) -> Result<Option<Deployment>, AbortError> {
    const REASON: &str = "a user has aborted the change";
    let rollout = deployment.rollout.as_ref().filter(|it| it.target.revision == revision && !deployment.is_deleting);
    let Some(rollout) = rollout else { return Ok(None) };
    let decision = Decision { deployment, rollout, observed };
    Ok(match rollout.phase {
        RolloutPhase::Rescaling => return Err(AbortError::Rescaling),
        RolloutPhase::Switching if !decision.should_run() => return Err(AbortError::Suspending),
        RolloutPhase::RollingBack => None,
        // A rebuild stops waiting for its commit, but keeps the new version.
        RolloutPhase::Verifying if decision.is_rebuild() && !decision.has_backfill_ended() => {
            Some(decision.roll_back(REASON))
        }
        RolloutPhase::Verifying if decision.has_target_committed() => None,
        RolloutPhase::Switching | RolloutPhase::Verifying => Some(decision.roll_back(REASON)),
        _ => Some(decision.give_up(REASON)),
    })
}

struct Decision<'a> {
    deployment: &'a Deployment,
    rollout: &'a Rollout,
    observed: &'a Observed,
}

impl Decision<'_> {
    fn step(&self) -> Step {
        let phase = self.rollout.phase;
        // The clock of an earlier leader was far ahead, and the timeout would be as late.
        if Duration::from_millis(self.rollout.since_ms.saturating_sub(self.observed.now_ms)) > self.timeout() {
            return store(self.enter(phase));
        }
        if let Some(step) = self.wait_for_inputs() {
            return step;
        }
        match (phase, self.live_job()) {
            (RolloutPhase::Verifying, _) => self.verify(),
            _ if self.is_interrupted() => {
                store(self.failed("the job was stopped or cancelled, or finished, during the change"))
            }
            // A failing job ends by itself, and a cancellation would record it as CANCELED.
            (RolloutPhase::RollingBack, Some(job)) if job.status == JobStatus::Failing => Step::Wait,
            (RolloutPhase::Switching | RolloutPhase::RollingBack, Some(job)) => {
                let has_successor = self.should_run() || phase == RolloutPhase::RollingBack;
                Step::Cancel { job: job.id, successor: has_successor.then_some(self.rollout.next_job) }
            }
            (RolloutPhase::Switching, None) => self.start_target(),
            (RolloutPhase::RollingBack, None) => self.start_previous(),
            (RolloutPhase::Rescaling, Some(job)) => self.rescale(job),
            (RolloutPhase::Rescaling, None) => store(self.failed("the job ended before it was rescaled")),
            (RolloutPhase::Checkpoint, None) if self.has_failed_to_commit() => {
                store(self.roll_back(&format!("the job failed before {} had committed", self.sink_names())))
            }
            (_, None) => self.switch(),
            (_, Some(job)) if self.should_run() && !self.observed.is_prepared => self.prepare(job),
            (RolloutPhase::Preparing, Some(job)) if !self.should_run() && self.is_starting(job) => Step::Wait,
            (RolloutPhase::Savepoint, Some(job)) => self.savepoint(job),
            (RolloutPhase::Checkpoint, Some(job)) if self.needs_final_commit() => self.stop(job),
            (RolloutPhase::Checkpoint, Some(job)) => self.checkpoint(job),
            (_, Some(_)) => self.leave_preparing(),
        }
    }

    /// Whether the job that an upgrade replaces has ended for another reason than the upgrade or a failure. Neither the new version nor a
    /// rollback may start it again.
    fn is_interrupted(&self) -> bool {
        let Some(job) = self.observed.job.as_ref().filter(|_| self.is_upgrade()) else { return false };
        match self.rollout.phase {
            RolloutPhase::Preparing | RolloutPhase::Savepoint | RolloutPhase::Checkpoint => {
                job.has_ended_without_failure()
            }
            RolloutPhase::Switching => job.is_stopped && !job.is_live(),
            _ => false,
        }
    }

    fn is_starting(&self, job: &JobState) -> bool {
        matches!(job.status, JobStatus::Initializing | JobStatus::Created) && self.elapsed() < START_TIMEOUT
    }

    fn is_upgrade(&self) -> bool {
        self.deployment.history.last().is_some_and(|last| last.action == DeploymentAction::Upgrade)
    }

    fn unrestored_sinks(&self) -> Vec<&str> {
        unrestored_sinks(&self.observed.pending_sinks, &self.rollout.target)
    }

    fn sink_names(&self) -> String {
        Vec::from_iter(self.unrestored_sinks().iter().map(|uid| format!("`{uid}`"))).join(", ")
    }

    fn needs_final_commit(&self) -> bool {
        !self.unrestored_sinks().is_empty()
    }

    /// Whether the new version runs without the latest state, or only moves sinks. Both are ways out of a broken job, so they wait for
    /// no such job.
    fn may_skip_commit(&self) -> bool {
        let has_successor = |sink| successor(sink, &self.rollout.target).is_some();
        self.should_run() && (!self.continues_state() || self.observed.pending_sinks.iter().all(has_successor))
    }

    fn has_failed_to_commit(&self) -> bool {
        let has_failed = self.observed.job.as_ref().is_some_and(|job| job.status == JobStatus::Failed);
        let has_checkpoint = matches!(self.observed.request, RequestState::Completed(_));
        has_failed && self.needs_final_commit() && (has_checkpoint || !self.may_skip_commit())
    }

    fn rescale(&self, job: &JobState) -> Step {
        match &self.observed.request {
            RequestState::Absent => {
                Step::Rescale(job.id, self.rollout.request, self.rollout.target.parallelism.clone())
            }
            // A rescale has its own timeouts, but never ends in a job that keeps failing.
            RequestState::Pending => Step::Wait,
            RequestState::Reshaped if !self.has_timed_out() => Step::Wait,
            RequestState::Reshaped => {
                let timeout = format_duration(self.timeout());
                store(self.failed(&format!(
                    "the job did not run at the new parallelism within {timeout}; its status was {}",
                    job.status
                )))
            }
            RequestState::Completed(_) => store(revise(self.deployed(), |revision| revision.job = Some(job.id))),
            RequestState::Failed(reason) => store(self.failed(reason)),
        }
    }

    fn prepare(&self, job: &JobState) -> Step {
        if !self.has_timed_out() {
            return Step::Prepare(job.id);
        }
        let timeout = format_duration(self.timeout());
        store(self.give_up(&format!("the new version did not get its slots and job processes within {timeout}")))
    }

    fn leave_preparing(&self) -> Step {
        match self.rollout.target.spec.upgrade_mode {
            UpgradeMode::Savepoint => store(self.enter(RolloutPhase::Savepoint)),
            UpgradeMode::Stateless if !self.needs_final_commit() => self.switch(),
            _ => store(self.enter(RolloutPhase::Checkpoint)),
        }
    }

    fn savepoint(&self, job: &JobState) -> Step {
        let problem = match &self.observed.request {
            RequestState::Completed(location) => {
                let next = self.enter(RolloutPhase::Checkpoint);
                return store(revise(next, |revision| revision.savepoint.clone_from(location)));
            }
            RequestState::Failed(reason) => format!("the savepoint failed: {reason}"),
            _ if self.has_timed_out() => {
                format!("no savepoint was completed within {}", format_duration(self.timeout()))
            }
            RequestState::Absent => return Step::Snapshot(job.id, self.rollout.request, SnapshotKind::Savepoint),
            _ => return Step::Wait,
        };
        store(self.failed(&format!(
            "{problem}; to continue from the latest checkpoint instead, use the upgrade mode last-state"
        )))
    }

    /// Waits until the job has committed a final checkpoint and ended.
    fn stop(&self, job: &JobState) -> Step {
        let is_running = job.status == JobStatus::Running;
        let failed = |problem: &str| {
            let sinks = self.sink_names();
            store(self.failed(&format!("{problem}, so {sinks} cannot commit its output; {CANCEL_FIRST}")))
        };
        match &self.observed.request {
            // A rollback would restart the job that a user has cancelled.
            _ if job.status == JobStatus::Cancelling => Step::Wait,
            RequestState::Absent | RequestState::Pending if self.may_skip_commit() && !is_running => self.switch(),
            RequestState::Failed(_) if self.may_skip_commit() => self.switch(),
            RequestState::Failed(reason) => failed(&format!("the final checkpoint failed ({reason})")),
            RequestState::Absent if !self.should_run() && !is_running => failed("the job does not run"),
            _ if self.has_timed_out() => store(self.roll_back(&format!(
                "{} did not commit its output within {}; {CANCEL_FIRST}",
                self.sink_names(),
                format_duration(self.timeout())
            ))),
            RequestState::Absent => Step::Stop {
                job: job.id,
                request: self.rollout.checkpoint_request,
                successor: self.should_run().then_some(self.rollout.next_job),
            },
            _ => Step::Wait,
        }
    }

    /// Before an upgrade, the fresh checkpoint only shortens the replay, so a job that cannot take one is replaced without it. After
    /// a suspension no restore follows at once, so the job has to have one.
    fn checkpoint(&self, job: &JobState) -> Step {
        let can_wait = job.status == JobStatus::Running && !self.has_timed_out();
        match self.observed.request {
            RequestState::Absent if can_wait => {
                Step::Snapshot(job.id, self.rollout.checkpoint_request, SnapshotKind::Checkpoint)
            }
            RequestState::Pending if can_wait => Step::Wait,
            RequestState::Completed(_) if job.status == JobStatus::Running => self.switch(),
            _ if self.should_run() => self.switch(),
            _ => store(self.failed(
                "the job took no final checkpoint, so output may be uncommitted; to suspend it anyway, cancel it first",
            )),
        }
    }

    fn switch(&self) -> Step {
        let needs_state = self.deployment.has_run && self.continues_state();
        if needs_state && latest_state(self.deployment, self.observed.job.as_ref()).is_none() {
            return store(self.failed(
                "the job has no checkpoint to continue from; to start without state, use the upgrade mode stateless",
            ));
        }
        Step::StoreIfFits(Box::new(self.enter(RolloutPhase::Switching)))
    }

    fn start_target(&self) -> Step {
        let latest = latest_state(self.deployment, self.observed.job.as_ref()).filter(|_| self.needs_final_commit());
        if !self.should_run() {
            let warning = latest.map(|_| {
                let sinks = self.sink_names();
                format!(
                    "the job has ended without a final commit, so output of {sinks} may be missing until it resumes"
                )
            });
            return store(revise(self.deployed(), |revision| revision.uncommitted_output = warning));
        }
        let Rollout { target, next_job, .. } = self.rollout;
        let restore = restore_point(self.deployment, self.observed.job.as_ref(), target);
        let next = revise(self.enter(RolloutPhase::Verifying), |revision| {
            revision.job = Some(*next_job);
            revision.uncommitted_output = latest.map(|it| uncommitted_output(&self.unrestored_sinks(), &it.location));
        });
        self.submit(next, &first_version(self.rollout), restore.map(|restore| restore.location))
    }

    fn verify(&self) -> Step {
        let Some(job) = &self.observed.job else { return store(self.roll_back("the job is not known to the cluster")) };
        let interval = self.rollout.checkpoint_interval;
        let timeout = if self.is_rebuild() {
            BACKFILL_TIMEOUT
        } else {
            self.timeout().saturating_add(interval.unwrap_or(PROBATION))
        };
        let running_for = job.running_since_ms.map(|since| Duration::from_millis(self.observed.now_ms.abs_diff(since)));
        let problem = if job.has_committed() {
            return if self.is_rebuild() { self.commit_backfill(job) } else { store(self.verified()) };
        } else if let Some(failure) = &job.failure {
            failure.clone()
        } else if !job.is_live() {
            format!("the job reached the status {} before its first checkpoint", job.status)
        } else if job.restarts >= RESTARTS_MAX {
            format!("the job restarted before its first checkpoint (restarts: {})", job.restarts)
        } else if interval.is_none() && running_for >= Some(PROBATION) {
            return store(self.verified());
        } else if self.elapsed() >= timeout {
            format!(
                "the job completed no checkpoint within {}; its status was {}",
                format_duration(timeout),
                job.status
            )
        } else {
            return Step::Wait;
        };
        store(self.roll_back(&problem))
    }

    fn start_previous(&self) -> Step {
        let job = self.observed.job.as_ref();
        let restore = latest_state(self.deployment, job).map(|restore| restore.location);
        if let Some(job) = job.filter(|_| self.has_backfill_ended()) {
            return self.end_cancelled_backfill(job);
        }
        // Its first checkpoint was committed before the cancellation took effect.
        if self.has_target_committed() {
            if job.is_some_and(|job| job.status == JobStatus::Finished) {
                return store(self.verified());
            }
            let next = revise(self.verified(), |revision| revision.job = Some(self.rollout.next_job));
            return self.submit(next, &self.rollout.target, restore);
        }
        let was_stopped = job.is_some_and(|job| job.is_stopped);
        // A suspension is rolled back only while it stops a running job.
        let was_running = self.is_upgrade() || !self.should_run();
        match self.deployment.current.as_ref().filter(|_| was_running && !was_stopped) {
            Some(previous) => self.submit(self.conclude(RevisionOutcome::RolledBack), previous, restore),
            None => store(self.conclude(RevisionOutcome::Failed)),
        }
    }

    fn submit(&self, mut next: Deployment, version: &Version, restore: Option<String>) -> Step {
        // Also for a stateless version, which may be rolled back.
        next.restore = latest_state(self.deployment, self.observed.job.as_ref());
        next.job = Some(self.rollout.next_job);
        Step::Submit { next: Box::new(next), version: Box::new(version.clone()), restore }
    }

    fn enter(&self, phase: RolloutPhase) -> Deployment {
        let mut next = self.deployment.clone();
        if let Some(rollout) = &mut next.rollout {
            rollout.phase = phase;
            rollout.since_ms = self.observed.now_ms;
            if phase == RolloutPhase::RollingBack {
                rollout.next_job = self.observed.fresh_job;
            }
        }
        next
    }

    fn roll_back(&self, reason: &str) -> Deployment {
        revise(self.enter(RolloutPhase::RollingBack), |revision| revision.reason = Some(reason.to_owned()))
    }

    /// Ends the change before the new version was submitted. A final checkpoint cannot be withdrawn, so its job has to be restarted.
    fn give_up(&self, reason: &str) -> Deployment {
        let has_ended = self.observed.job.as_ref().is_some_and(|job| job.has_final_commit);
        let may_end =
            self.live_job().is_some_and(|job| job.status != JobStatus::Cancelling) && self.needs_final_commit();
        if self.rollout.phase == RolloutPhase::Checkpoint && (has_ended || may_end) && !self.is_interrupted() {
            self.roll_back(reason)
        } else {
            self.failed(reason)
        }
    }

    fn conclude(&self, outcome: RevisionOutcome) -> Deployment {
        revise(Deployment { rollout: None, ..self.deployment.clone() }, |revision| {
            revision.outcome = outcome;
            // The previous version still has its sinks.
            revision.uncommitted_output.take_if(|_| outcome != RevisionOutcome::Deployed);
        })
    }

    fn failed(&self, reason: &str) -> Deployment {
        revise(self.conclude(RevisionOutcome::Failed), |revision| revision.reason = Some(reason.to_owned()))
    }

    fn deployed(&self) -> Deployment {
        let next = revise(self.conclude(RevisionOutcome::Deployed), |revision| revision.reason = None);
        let current = Version { savepoint: None, ..self.rollout.target.clone() };
        let mut previous = next.previous.clone();
        previous.extend(next.current.clone());
        previous.retain(|version| !is_same_program(&version.spec, &current.spec));
        previous.drain(..previous.len().saturating_sub(PREVIOUS_MAX));
        Deployment { current: Some(current), previous, ..next }
    }

    fn verified(&self) -> Deployment {
        let has_uncommitted = self.deployment.history.last().is_some_and(|last| last.uncommitted_output.is_some());
        let discontinued = self.deployment.restore.as_ref().filter(|_| !self.continues_state() || has_uncommitted);
        let superseded = discontinued.and_then(|restore| restore.job).or(self.deployment.superseded);
        Deployment { has_run: true, restore: self.unreplaced_state(), superseded, ..self.deployed() }
    }

    /// The state that the new job has started from, if the job has finished without a checkpoint because that state had no input left.
    fn unreplaced_state(&self) -> Option<RestorePoint> {
        let job =
            self.observed.job.as_ref().filter(|job| job.status == JobStatus::Finished && job.checkpoint.is_none());
        restore_point(self.deployment, job, &self.rollout.target).filter(|_| job.is_some())
    }

    fn continues_state(&self) -> bool {
        continues_state(&self.rollout.target)
    }

    fn has_target_committed(&self) -> bool {
        let started = self.deployment.history.last().and_then(|revision| revision.job);
        self.observed.job.as_ref().is_some_and(|job| Some(job.id) == started && job.has_committed())
    }

    fn live_job(&self) -> Option<&JobState> {
        self.observed.job.as_ref().filter(|job| job.is_live())
    }

    fn should_run(&self) -> bool {
        self.rollout.target.spec.state == DeploymentState::Running
    }

    fn timeout(&self) -> Duration {
        self.rollout.target.spec.timeout
    }

    fn elapsed(&self) -> Duration {
        Duration::from_millis(self.observed.now_ms.saturating_sub(self.rollout.since_ms))
    }

    fn has_timed_out(&self) -> bool {
        self.elapsed() >= self.timeout()
    }
}

fn store(next: Deployment) -> Step {
    Step::Store(Box::new(next))
}

/// Changes the newest revision.
fn revise(mut deployment: Deployment, change: impl FnOnce(&mut Revision)) -> Deployment {
    if let Some(revision) = deployment.history.last_mut() {
        change(revision);
    }
    deployment
}
