//! Deployments on the leader: requests are checked and stored here, and a [`reconciler`] carries them out.

mod observe;
mod reconciler;
mod standby;

use std::sync::Arc;
use std::time::Duration;

use perennial_base::{boxed, spawn_blocking, unix_ms};
use perennial_coordination::checkpoint::{OperatorFit, Values};
use perennial_coordination::deployment::{self, JobState};
use perennial_coordination::validate;
use perennial_meta::{Command, DEPLOYMENTS, Outcome, ReadError};
use perennial_rpc::dispatcher::{ApplyDeployment, DeploymentError, RequestSnapshotError, SubmitJob, Unavailable};
use perennial_state::check_files;
use perennial_types::deployment::record::{Deployment, Rollout, Version};
use perennial_types::deployment::{
    DeploymentAction, DeploymentPlan, DeploymentStatus, OperatorPlan, Revision, RolloutPhase, StateFit, UpgradeMode,
    is_valid_name,
};
use perennial_types::{ClaimMode, JobId, Parallelism, RequestId, RestoreSettings};

use super::Leader;
use super::jobs::{to_the_end, unexpected, unreadable, unwritten};
use crate::checkpoints::{self, CannotStart};
use crate::job_master::crash_points;
use crate::settings::checkpointing;

pub(super) use observe::unverified_jobs;
pub(super) use reconciler::supervise;

/// Attempts at a request whose inputs change while it is checked.
const ATTEMPTS: usize = 5;

/// Why a version cannot start from a deployment's state.
#[derive(Debug, thiserror::Error)]
enum FitError {
    #[error(transparent)]
    CannotStart(#[from] CannotStart),
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl From<FitError> for DeploymentError {
    fn from(error: FitError) -> Self {
        match error {
            FitError::CannotStart(error) => Self::CannotRestore { reason: error.to_string() },
            FitError::Unavailable(error) => error.into(),
        }
    }
}

impl Leader {
    /// Checks a spec and stores it as the next revision.
    pub(crate) async fn apply_deployment(
        self: &Arc<Self>,
        apply: ApplyDeployment,
    ) -> Result<DeploymentPlan, DeploymentError> {
        let this = Arc::clone(self);
        to_the_end(boxed(async move {
            this.meta.read_barrier().await.map_err(unwritten)?;
            this.check_members().await?;
            for _ in 0..ATTEMPTS {
                let (plan, next) = this.plan_deployment(&apply).await?;
                let Some(next) = next.filter(|_| !apply.dry_run) else { return Ok(plan) };
                if this.store_deployment(next, None, false).await? {
                    return Ok(plan);
                }
            }
            Err(DeploymentError::Busy { name: apply.name })
        }))
        .await
    }

    /// Marks a deployment for deletion. Returns whether it exists.
    pub(crate) async fn delete_deployment(self: &Arc<Self>, name: String) -> Result<bool, DeploymentError> {
        let this = Arc::clone(self);
        to_the_end(boxed(async move {
            this.meta.read_barrier().await.map_err(unwritten)?;
            for _ in 0..ATTEMPTS {
                let Some(known) = this.meta.state().deployment(&name).map_err(unreadable)? else { return Ok(false) };
                if this.store_deployment(Box::new(Deployment { is_deleting: true, ..known }), None, false).await? {
                    return Ok(true);
                }
            }
            Err(Unavailable::Store { reason: format!("deployment {name} keeps changing") }.into())
        }))
        .await
    }

    /// All deployments, ordered by name.
    pub(crate) async fn deployments(&self) -> Result<Vec<DeploymentStatus>, Unavailable> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        let state = self.meta.state();
        let status = |deployment: Deployment| {
            let head = deployment.job.map(|job| state.job_head(job)).transpose()?.flatten();
            Ok(deployment.into_status(head.map(|head| head.status)))
        };
        state.deployments().and_then(|all| all.into_iter().map(status).collect()).map_err(unreadable)
    }

    /// The name of each deployment that is replacing a job, with that job.
    pub(crate) fn switching_deployments(&self) -> Result<Vec<(String, JobId)>, Unavailable> {
        let switching = |known: Deployment| {
            matches!(known.rollout?.phase, RolloutPhase::Switching | RolloutPhase::RollingBack)
                .then_some((known.name, known.job?))
        };
        Ok(self.meta.state().deployments().map_err(unreadable)?.into_iter().filter_map(switching).collect())
    }

    /// The name of each deployment that has state, with the location of that state.
    pub(super) fn deployment_states(&self) -> Result<Vec<(String, String)>, ReadError> {
        let state = self.meta.state();
        let mut states = Vec::new();
        for known in state.deployments()? {
            let latest = deployment::latest_state(&known, observe::job(&state, &known)?.as_ref());
            states.extend(latest.map(|latest| (known.name, latest.location)));
        }
        Ok(states)
    }

    async fn check_members(&self) -> Result<(), DeploymentError> {
        self.cluster_places.known().await;
        if self.meta.state().level().map_err(unreadable)? >= DEPLOYMENTS {
            return Ok(());
        }
        if let Some(member) = checkpoints::outdated_member(&self.meta, DEPLOYMENTS).await {
            return Err(DeploymentError::Unsupported { reason: format!("{member} is of an older version") });
        }
        let reason = "not every JobManager has confirmed that it supports deployments; is one down?".to_owned();
        Err(Unavailable::Store { reason }.into())
    }

    /// What a request does, and the deployment to store for it unless it changes nothing.
    async fn plan_deployment(
        self: &Arc<Self>,
        apply: &ApplyDeployment,
    ) -> Result<(DeploymentPlan, Option<Box<Deployment>>), DeploymentError> {
        let ApplyDeployment { request, name, spec, .. } = apply;
        if !is_valid_name(name) {
            return Err(refused(
                "a deployment's name has 1 to 63 letters, digits, `-`, `_` or `.`, and starts with a letter or digit",
            ));
        }
        let state = self.meta.state();
        let known = state.deployment(name).map_err(unreadable)?;
        let known = known.unwrap_or_else(|| Deployment { name: name.clone(), ..Deployment::default() });
        if let Some(revision) = known.history.iter().find(|revision| revision.request == *request) {
            return Ok((DeploymentPlan::new(revision.action, revision.number), None));
        }
        let job = observe::job(&state, &known).map_err(unreadable)?;
        let job = job.as_ref();
        let target = deployment::version(&known, job, spec.clone());
        let action = match deployment::action(&known, job, spec) {
            None => return Err(DeploymentError::Busy { name: name.clone() }),
            Some(action @ DeploymentAction::Unchanged) => {
                let same = known.rollout.map(|rollout| rollout.target).or(known.current);
                return Ok((DeploymentPlan::new(action, same.map_or(0, |same| same.revision)), None));
            }
            Some(DeploymentAction::Rescale) if !self.can_rescale(job, &target)? => DeploymentAction::Upgrade,
            Some(action) => action,
        };
        let is_rescale = action == DeploymentAction::Rescale;
        let checkpoint_interval = self.check_version(&target, job.filter(|_| !is_rescale)).await?;
        let mut plan = DeploymentPlan::new(action, target.revision);
        if !is_rescale && let Some((location, fits)) = self.check_fit(&known, &target).await? {
            plan.checked_against = Some(location);
            plan.operators = fits.into_iter().map(operator_plan).collect();
        }
        let revision = Revision::new(target.revision, *request, unix_ms(), action, spec);
        let rollout = Rollout {
            target,
            checkpoint_interval,
            phase: if is_rescale { RolloutPhase::Rescaling } else { RolloutPhase::Preparing },
            since_ms: revision.at_ms,
            next_job: JobId::random(),
            request: RequestId::random(),
            checkpoint_request: RequestId::random(),
            cluster: self.cluster,
        };
        Ok((plan, Some(Box::new(deployment::begin(known, job, revision, rollout)))))
    }

    fn can_rescale(&self, job: Option<&JobState>, target: &Version) -> Result<bool, Unavailable> {
        let record = job.map(|job| self.meta.state().job(job.id)).transpose().map_err(unreadable)?.flatten();
        let wanted = Parallelism::Vertices(target.parallelism.iter().copied().collect());
        Ok(record.is_some_and(|record| self.plan_rescale(&record, &wanted).is_ok()))
    }

    /// Refuses a version that could not be submitted, or could not replace a job. Returns its checkpoint interval.
    async fn check_version(
        self: &Arc<Self>,
        version: &Version,
        replaced: Option<&JobState>,
    ) -> Result<Option<Duration>, DeploymentError> {
        let mode = version.spec.upgrade_mode;
        let submit = submission(version, None, None);
        validate(&submit.graph).map_err(|error| refused(format!("the job graph is not valid: {error}")))?;
        self.check_checkpoint_directory(JobId::random(), &submit).await.map_err(refused)?;
        let slots = submit.graph.slots_needed();
        if self.settings.provisioning.as_ref().is_some_and(|it| slots > it.policy.headroom(0)) {
            return Err(refused(format!("the job needs {slots} slots, which exceeds slotmanager.number-of-slots.max")));
        }
        if version.spec.timeout.is_zero() {
            return Err(refused("the timeout must be greater than 0"));
        }
        let config = self.effective_config(&submit.plan, &submit.graph);
        let interval = checkpointing(&config, &self.settings.checkpoint_dir).when.interval;
        if interval.is_none() && mode != UpgradeMode::Stateless {
            return Err(refused(format!(
                "the upgrade mode {mode} needs checkpoints; set execution.checkpointing.interval, or use the mode stateless"
            )));
        }
        if let Some(job) = replaced.filter(|_| mode == UpgradeMode::Savepoint) {
            match self.savepoint_directory(job.id, None).await {
                Ok(_) | Err(RequestSnapshotError::AlreadyEnded { .. }) => {}
                Err(RequestSnapshotError::Unavailable(error)) => return Err(error.into()),
                Err(error) => return Err(refused(format!("the running job cannot take a savepoint: {error}"))),
            }
        }
        Ok(interval)
    }

    /// Compares a version with the state that it would start from now, and returns the location of that state.
    async fn check_fit(
        &self,
        known: &Deployment,
        version: &Version,
    ) -> Result<Option<(String, Vec<OperatorFit>)>, FitError> {
        let latest = || -> Result<_, Unavailable> {
            let job = observe::job(&self.meta.state(), known).map_err(unreadable)?;
            Ok(deployment::restore_point(known, job.as_ref(), &version.spec).map(|restore| restore.location))
        };
        for attempt in 0..ATTEMPTS {
            // Over a slow link, reading every file may take longer than a running job keeps a checkpoint. The submission checks all.
            let read_states = if attempt == 0 { check_files } else { checkpoints::sample_files };
            let Some(location) = latest()? else { return Ok(None) };
            let places = self.settings.places.clone();
            let restore = restore_settings(version, location.clone());
            let mut graph = version.graph();
            let opened =
                spawn_blocking(move || checkpoints::open_and_compare(&places, &restore, &mut graph, read_states)).await;
            match opened.map_err(|panic| Unavailable::Store { reason: panic.to_string() })? {
                Ok((_, fits)) => return Ok(Some((location, fits))),
                // A newer checkpoint has replaced it.
                Err(CannotStart::Metadata(_)) if latest()?.as_ref() != Some(&location) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Err(Unavailable::Store { reason: "the job's checkpoints are replaced faster than they can be read".to_owned() }
            .into())
    }

    /// Returns false if the deployment has changed since it was read.
    async fn store_deployment(
        &self,
        deployment: Box<Deployment>,
        submit: Option<Box<Command>>,
        retain_checkpoints: bool,
    ) -> Result<bool, DeploymentError> {
        let phase = deployment.rollout.as_ref().map_or_else(|| "done".to_owned(), |rollout| rollout.phase.to_string());
        let written = self.write(Command::StoreDeployment { deployment, submit, retain_checkpoints }).await;
        self.deployment_changed.notify_one();
        match written?.outcome {
            Outcome::Done => {
                crash_points::reach(&format!("deploy-{phase}"));
                Ok(true)
            }
            Outcome::Ignored => Ok(false),
            Outcome::UnknownArtifact(digest) => Err(DeploymentError::UnknownArtifact { digest }),
            outcome => Err(unexpected(&outcome).into()),
        }
    }
}

fn refused(reason: impl std::fmt::Display) -> DeploymentError {
    DeploymentError::Refused { reason: reason.to_string() }
}

fn submission(version: &Version, job: Option<JobId>, restore: Option<String>) -> SubmitJob {
    SubmitJob {
        request: RequestId::random(),
        job,
        artifact: version.spec.artifact,
        plan: version.spec.plan.clone(),
        graph: version.graph(),
        restore: restore.map(|location| restore_settings(version, location)),
    }
}

/// The job does not claim its restore point, because a rollback needs it after the job has ended.
fn restore_settings(version: &Version, path: String) -> RestoreSettings {
    RestoreSettings { path, allow_non_restored: version.spec.allow_non_restored_state, claim: ClaimMode::NoClaim }
}

fn operator_plan(fit: OperatorFit) -> OperatorPlan {
    let state = match fit {
        OperatorFit { wanted: None, .. } => StateFit::Dropped,
        OperatorFit { taken: None, .. } => StateFit::Empty,
        OperatorFit { values: Values::Converted, .. } => StateFit::Converted,
        _ => StateFit::Restored,
    };
    OperatorPlan::new(fit.uid, state)
}
