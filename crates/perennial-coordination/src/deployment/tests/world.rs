//! A model of the log, the leader and the jobs of one deployment.

use std::time::Duration;

use perennial_types::deployment::record::{Deployment, Rebuild, Rollout};
use perennial_types::deployment::{DeploymentAction, DeploymentSpec, Revision, RolloutPhase, UpgradeMode};
use perennial_types::{ArtifactDigest, ClusterId, JobId, JobStatus, OperatorInfo, RequestId};

use crate::deployment::reconcile::PREVIOUS_MAX;
use crate::deployment::{
    JobState, Observed, RequestState, Step, abort, action, begin, deletion_request, reconcile, step_failed, version,
};

/// What happens between the leader's steps.
#[derive(Debug, Clone, Copy)]
pub(super) enum Event {
    Runs,
    Checkpoints,
    Fails,
    /// The restart strategy gives up.
    FailsForGood,
    LosesMachine,
    Finishes,
    /// A user stops the job with a savepoint.
    Stopped,
    /// A user cancels the job.
    Cancelled,
    /// A rescale has changed the graph.
    Reshaped,
    /// A cancellation takes effect, or the sinks commit a final checkpoint.
    Ends,
    RequestCompletes,
    RequestFails,
    Prepared,
    LeaderLost,
    Seconds(u64),
}

#[derive(Default)]
pub(super) struct World {
    pub(super) deployment: Deployment,
    pub(super) job: Option<JobState>,
    /// Artifact and restore point of each submitted job.
    pub(super) submitted: Vec<(ArtifactDigest, Option<String>)>,
    /// The last checkpoint that sinks have committed, with its job.
    committed: Option<(String, JobId)>,
    request: Option<(RequestId, RequestState)>,
    /// The job that the request stops, and since when.
    stopping: Option<(JobId, u64)>,
    /// The job that has completed a final checkpoint.
    stopped: Option<JobId>,
    /// The sinks with transactions of the latest job, and the uncommitted ones of the latest state.
    sinks: Vec<OperatorInfo>,
    uncommitted: Vec<OperatorInfo>,
    prepared: Option<JobId>,
    /// Whether a user has stopped the job since the last accepted change.
    pub(super) is_stopped_by_user: bool,
    checkpoints: u32,
    now_ms: u64,
    ids: u128,
}

impl World {
    fn id(&mut self) -> [u8; 16] {
        self.ids += 1;
        self.ids.to_be_bytes()
    }

    pub(super) fn apply(&mut self, spec: &DeploymentSpec) -> Option<DeploymentAction> {
        self.apply_from(spec, None)
    }

    /// Rebuilds the table with this spec, which a new generation makes differ from all earlier ones.
    pub(super) fn rebuild(&mut self, spec: &DeploymentSpec) {
        let mut spec = spec.clone();
        spec.upgrade_mode = UpgradeMode::Stateless;
        spec.plan.args.push(format!("{:?}", self.id()));
        if self.apply(&spec).is_some() {
            self.deployment.rollout.as_mut().unwrap().rebuild = Some(Rebuild::default());
        }
    }

    pub(super) fn abort(&mut self) {
        let observed = self.observe();
        let revision = self.deployment.history.last().map_or(0, |last| last.number);
        if let Ok(Some(next)) = abort(&self.deployment, &observed, revision) {
            self.perform(Step::Store(Box::new(next)));
        }
    }

    pub(super) fn apply_from(&mut self, spec: &DeploymentSpec, savepoint: Option<&str>) -> Option<DeploymentAction> {
        let mut target = version(&self.deployment, self.job.as_ref(), spec.clone(), Some(u32::MAX));
        target.savepoint = savepoint.map(str::to_owned);
        let action = action(&self.deployment, self.job.as_ref(), &target)?;
        if action != DeploymentAction::Unchanged {
            self.is_stopped_by_user = false;
            let revision = Revision::new(target.revision, RequestId::from_bytes(self.id()), self.now_ms, action, spec);
            let rollout = Rollout {
                target,
                checkpoint_interval: Some(Duration::from_secs(10)),
                phase: if action == DeploymentAction::Rescale {
                    RolloutPhase::Rescaling
                } else {
                    RolloutPhase::Preparing
                },
                since_ms: self.now_ms,
                next_job: JobId::from_bytes(self.id()),
                request: RequestId::from_bytes(self.id()),
                checkpoint_request: RequestId::from_bytes(self.id()),
                cluster: ClusterId::from_bytes([1; 16]),
                rebuild: None,
            };
            self.deployment = begin(self.deployment.clone(), self.job.as_ref(), revision, rollout);
        }
        Some(action)
    }

    pub(super) fn happen(&mut self, event: Event) {
        match (event, &mut self.request, self.job.as_mut().filter(|job| job.is_live())) {
            (Event::Seconds(seconds), ..) => self.now_ms += seconds * 1000,
            (Event::LeaderLost, ..) => self.prepared = None,
            (Event::Prepared, ..) => self.prepared = self.deployment.rollout.as_ref().map(|rollout| rollout.next_job),
            (Event::RequestCompletes, Some((_, state @ RequestState::Pending)), job) => {
                *state = RequestState::Completed(Some("snapshot".to_owned()));
                if let Some(id) = job.map(|job| job.id).filter(|id| self.stopping.is_some_and(|(job, _)| job == *id)) {
                    self.happen(Event::Checkpoints);
                    self.stopped = Some(id);
                }
            }
            (Event::RequestFails, Some((_, state @ RequestState::Pending)), _) => {
                *state = RequestState::Failed("disk full".to_owned());
            }
            (Event::Reshaped, Some((_, state @ RequestState::Pending)), _) => *state = RequestState::Reshaped,
            // Also while the job is being cancelled, as in the log.
            (Event::Checkpoints, _, Some(job)) if self.stopped != Some(job.id) => {
                self.uncommitted.clone_from(&self.sinks);
                self.checkpoints += 1;
                job.checkpoint = Some(format!("chk-{}", self.checkpoints));
                self.committed = job.checkpoint.clone().zip(Some(job.id));
            }
            (Event::Ends, _, Some(job)) if job.status == JobStatus::Cancelling => job.status = JobStatus::Canceled,
            (_, _, Some(job)) if job.status == JobStatus::Cancelling => {}
            (Event::Ends, _, Some(job)) if self.stopped == Some(job.id) => {
                (job.status, job.has_final_commit) = (JobStatus::Canceled, true);
                self.uncommitted.clear();
            }
            (Event::FailsForGood, _, Some(job)) => job.status = JobStatus::Failed,
            (Event::Runs, _, Some(job)) => job.status = JobStatus::Running,
            (Event::Cancelled, _, Some(job)) => job.status = JobStatus::Cancelling,
            (Event::Stopped, _, Some(job)) => {
                self.checkpoints += 1;
                job.checkpoint = Some(format!("stop-{}", self.checkpoints));
                (job.status, job.is_stopped) = (JobStatus::Finished, true);
                self.committed = job.checkpoint.clone().zip(Some(job.id));
                self.is_stopped_by_user = true;
                self.uncommitted.clear();
            }
            (Event::Finishes, _, Some(job)) => job.status = JobStatus::Finished,
            (Event::Fails | Event::LosesMachine, _, Some(job)) => {
                job.status = JobStatus::Restarting;
                job.restarts += 1;
                if matches!(event, Event::Fails) {
                    job.failure = Some("division by zero".to_owned());
                }
            }
            _ => {}
        }
    }

    pub(super) fn observe(&mut self) -> Observed {
        let fresh_job = JobId::from_bytes(self.id());
        let rollout = self.deployment.rollout.as_ref();
        let awaited =
            rollout.map(|it| if it.phase == RolloutPhase::Checkpoint { it.checkpoint_request } else { it.request });
        let awaited = if self.deployment.is_deleting { self.deployment.job.map(deletion_request) } else { awaited };
        let request = self.request.clone().filter(|(id, _)| Some(*id) == awaited);
        let is_live = self.job.as_ref().is_some_and(JobState::is_live);
        Observed {
            now_ms: self.now_ms,
            job: self.job.clone(),
            pending_sinks: if is_live { self.sinks.clone() } else { self.uncommitted.clone() },
            requested_ms: self.stopping.filter(|_| request.is_some()).map(|(_, since_ms)| since_ms),
            request: request.map_or(RequestState::Absent, |(_, state)| state),
            is_prepared: rollout.is_some_and(|rollout| Some(rollout.next_job) == self.prepared),
            fresh_job,
        }
    }

    pub(super) fn decide(&mut self) -> Step {
        let observed = self.observe();
        reconcile(&self.deployment, &observed)
    }

    pub(super) fn fail_step(&mut self, is_transient: bool) {
        let observed = self.observe();
        if let Some(next) = step_failed(&self.deployment, &observed, "it does not fit", is_transient) {
            self.perform(Step::Store(Box::new(next)));
        }
    }

    /// Performs a step, and checks what exact output depends on.
    pub(super) fn perform(&mut self, step: Step) {
        match step {
            Step::Idle | Step::Wait | Step::Prepare(_) | Step::Remove => {}
            Step::Snapshot(_, id, _) | Step::Rescale(_, id, _) | Step::Stop { request: id, .. } => {
                self.stopping = if let Step::Stop { job, .. } = step { Some((job, self.now_ms)) } else { None };
                let before = self.request.replace((id, RequestState::Pending));
                assert!(before.is_none_or(|(before, _)| before != id), "requested twice");
            }
            Step::Store(next) | Step::StoreIfFits(next) => self.deployment = *next,
            Step::Cancel { .. } => {
                if let Some(job) = self.job.as_mut().filter(|job| job.is_live()) {
                    job.status = JobStatus::Cancelling;
                }
            }
            Step::Submit { next, version, restore } => {
                let id = next.job.unwrap();
                assert!(self.job.as_ref().is_none_or(|job| !job.is_live() && job.id != id), "two jobs at once");
                let is_stateless = next.rollout.is_some() && version.spec.upgrade_mode == UpgradeMode::Stateless;
                assert!(!self.is_stopped_by_user, "a stopped job is started again");
                if let Some(savepoint) = version.savepoint.as_ref().filter(|_| next.rollout.is_some()) {
                    assert_eq!(restore.as_ref(), Some(savepoint));
                } else if let Some((committed, _)) = &self.committed {
                    assert_eq!(restore.as_ref(), (!is_stateless).then_some(committed));
                }
                let operators = version.spec.graph.vertices.iter().flat_map(|vertex| &vertex.operators);
                self.sinks = operators.filter(|operator| operator.has_transactions()).cloned().collect();
                let is_latest = restore.as_ref() == self.committed.as_ref().map(|(location, _)| location);
                let is_restored = |sink| is_latest && self.sinks.contains(sink);
                let is_reported = next.history.last().is_some_and(|last| last.uncommitted_output.is_some());
                assert!(
                    self.uncommitted.iter().all(is_restored) || is_reported,
                    "uncommitted output is dropped silently"
                );
                self.submitted.push((version.spec.artifact, restore));
                self.deployment = *next;
                self.job = Some(JobState {
                    id,
                    status: JobStatus::Initializing,
                    is_stopped: false,
                    has_final_commit: false,
                    running_since_ms: None,
                    parallelism: version.parallelism,
                    checkpoint: None,
                    failure: None,
                    restarts: 0,
                });
            }
        }
        assert!(self.deployment.pinned_jobs().count() <= 3 && self.deployment.previous.len() <= PREVIOUS_MAX);
        if let Some((_, owner)) = self.committed.as_ref().filter(|_| !self.deployment.is_deleting) {
            assert!(self.deployment.pinned_jobs().any(|job| job == *owner), "the latest state is not protected");
        }
    }

    /// After each event, the leader takes all steps that it can.
    pub(super) fn play(&mut self, events: &[Event]) {
        for event in [Event::Seconds(0)].iter().chain(events) {
            self.happen(*event);
            for _ in 0..8 {
                let step = self.decide();
                self.perform(step);
            }
        }
    }

    /// Nothing fails any more.
    pub(super) fn settle(&mut self) {
        for _ in 0..3 {
            self.play(&[Event::Prepared, Event::RequestCompletes, Event::Ends, Event::Runs, Event::Checkpoints]);
        }
        assert_eq!(self.decide(), Step::Idle);
    }
}
