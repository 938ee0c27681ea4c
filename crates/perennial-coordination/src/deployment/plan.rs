//! Compares a spec with what is deployed.

use perennial_types::config::options::PARALLELISM_DEFAULT;
use perennial_types::deployment::record::{Deployment, RestorePoint, Rollout, Version};
use perennial_types::deployment::{DeploymentAction, DeploymentSpec, DeploymentState, Revision, UpgradeMode};
use perennial_types::{JobStatus, Parallelism};

use super::{JobState, latest_state};

/// Revisions in a deployment's history.
pub(super) const HISTORY_MAX: usize = 64;

/// What applying a spec does; `None` if it has to wait for another change.
///
/// It is compared with the stored spec and not with the running job, so that an unchanged file does not undo a rescale.
pub fn action(deployment: &Deployment, job: Option<&JobState>, spec: &DeploymentSpec) -> Option<DeploymentAction> {
    let is_same = |other: &DeploymentSpec| {
        other.artifact == spec.artifact && other.plan == spec.plan && other.state == spec.state
    };
    if deployment.is_deleting {
        return None;
    }
    if let Some(rollout) = &deployment.rollout {
        return is_same(&rollout.target.spec).then_some(DeploymentAction::Unchanged);
    }
    let current = deployment.current.as_ref().map(|current| &current.spec);
    let is_unchanged = current.is_some_and(is_same);
    if spec.state == DeploymentState::Suspended {
        return Some(if is_unchanged { DeploymentAction::Unchanged } else { DeploymentAction::Suspend });
    }
    Some(match job.map(|job| job.status) {
        None | Some(JobStatus::Failing | JobStatus::Failed | JobStatus::Cancelling | JobStatus::Canceled) => {
            DeploymentAction::Start
        }
        Some(_) if job.is_some_and(|job| job.is_stopped) => DeploymentAction::Start,
        Some(_) if is_unchanged => DeploymentAction::Unchanged,
        Some(JobStatus::Finished) => DeploymentAction::Start,
        Some(_) if current.is_some_and(|current| differs_only_in_parallelism(current, spec)) => {
            DeploymentAction::Rescale
        }
        Some(_) => DeploymentAction::Upgrade,
    })
}

/// Chaining and exchanges depend on the parallelism, and a rescale can change neither.
fn differs_only_in_parallelism(old: &DeploymentSpec, new: &DeploymentSpec) -> bool {
    let shape = |spec: &DeploymentSpec| {
        let mut plan = spec.plan.clone();
        plan.config.remove(PARALLELISM_DEFAULT.key);
        let chains: Vec<_> = spec.graph.vertices.iter().map(|vertex| (vertex.id, vertex.operators.clone())).collect();
        (spec.artifact, plan, chains)
    };
    shape(old) == shape(new) && old.graph.edges == new.graph.edges
}

/// The next version. If the spec does not change the parallelism, it keeps what the job has been rescaled to.
pub fn version(deployment: &Deployment, job: Option<&JobState>, spec: DeploymentSpec) -> Version {
    let planned = spec.graph.parallelism();
    let current = current(deployment, job).filter(|current| current.spec.graph.parallelism() == planned);
    let rescaled = current.map(|current| Parallelism::Vertices(current.parallelism.into_iter().collect()));
    let parallelism = rescaled.and_then(|rescaled| spec.graph.at_parallelism(&rescaled).ok()).unwrap_or(planned);
    Version { revision: deployment.history.last().map_or(1, |last| last.number + 1), spec, parallelism }
}

/// The deployed version, at the parallelism that its job has now.
fn current(deployment: &Deployment, job: Option<&JobState>) -> Option<Version> {
    let mut current = deployment.current.clone()?;
    // An ended job may be of a version that has failed.
    if let Some(job) = job.filter(|job| job.is_live()) {
        current.parallelism.clone_from(&job.parallelism);
    }
    Some(current)
}

/// What a spec would start from now.
pub fn restore_point(deployment: &Deployment, job: Option<&JobState>, spec: &DeploymentSpec) -> Option<RestorePoint> {
    if !deployment.has_run {
        return spec.initial_savepoint.clone().map(|location| RestorePoint { location, job: None });
    }
    latest_state(deployment, job).filter(|_| spec.upgrade_mode != UpgradeMode::Stateless)
}

/// The deployment once a change is accepted.
pub fn begin(mut deployment: Deployment, job: Option<&JobState>, revision: Revision, rollout: Rollout) -> Deployment {
    deployment.current = current(&deployment, job);
    if !deployment.has_run {
        deployment.restore = restore_point(&deployment, job, &rollout.target.spec);
    }
    let deployed = deployment.current.as_ref().map(|current| current.revision);
    if deployment.history.len() >= HISTORY_MAX
        && let Some(oldest) = deployment.history.iter().position(|revision| Some(revision.number) != deployed)
    {
        deployment.history.remove(oldest);
    }
    deployment.history.push(revision);
    deployment.rollout = Some(rollout);
    deployment
}
