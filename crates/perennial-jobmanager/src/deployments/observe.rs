//! Reads the inputs of a deployment's decisions from the log.

use perennial_base::unix_ms;
use perennial_coordination::deployment::{
    JobState, Observed, RequestState, deletion_request, latest_state, rebuild_progress,
};
use perennial_meta::{ReadError, RequestedSnapshot, SnapshotOutcome, StateReader};
use perennial_types::deployment::RolloutPhase;
use perennial_types::deployment::record::{Deployment, Rollout};
use perennial_types::{ExceptionKind, JobId, JobStatus, OperatorInfo, RequestId, RescaleStep, SnapshotKind};

use crate::checkpoints::final_checkpoint;

/// Characters of a failure that a revision keeps. The whole history is rewritten with each step.
const FAILURE_CHARS_MAX: usize = 1000;

pub(super) fn all(state: &StateReader, deployment: &Deployment, is_prepared: bool) -> Result<Observed, ReadError> {
    let (request, requested_ms) = match (deployment.job, &deployment.rollout) {
        (Some(job), _) if deployment.is_deleting => snapshot(state, job, deletion_request(job))?,
        (_, Some(Rollout { rebuild: Some(rebuild), .. })) if !rebuild.inputs.is_empty() => {
            (rebuilt_inputs(state, deployment, &rebuild.inputs)?, None)
        }
        (Some(job), Some(rollout)) => match rollout.phase {
            RolloutPhase::Rescaling => (rescale(state, job, rollout.request)?, None),
            RolloutPhase::Savepoint => snapshot(state, job, rollout.request)?,
            RolloutPhase::Verifying if rollout.rebuild.is_some() => snapshot(state, job, rollout.request)?,
            RolloutPhase::Checkpoint => snapshot(state, job, rollout.checkpoint_request)?,
            _ => (RequestState::Absent, None),
        },
        _ => (RequestState::Absent, None),
    };
    let job = job(state, deployment)?;
    let pending_sinks = pending_sinks(state, deployment, job.as_ref())?;
    Ok(Observed {
        now_ms: unix_ms(),
        job,
        pending_sinks,
        request,
        requested_ms,
        is_prepared,
        fresh_job: JobId::random(),
    })
}

fn rebuilt_inputs(state: &StateReader, reader: &Deployment, names: &[String]) -> Result<RequestState, ReadError> {
    let Some(revision) = reader.history.last() else { return Ok(RequestState::Absent) };
    let mut inputs = Vec::new();
    for name in names {
        inputs.push(
            state.deployment(name)?.unwrap_or_else(|| Deployment { name: name.clone(), ..Deployment::default() }),
        );
    }
    Ok(rebuild_progress(revision.request, &inputs))
}

/// The sinks of the live job, or else of the job that has taken the latest state.
pub(super) fn pending_sinks(
    state: &StateReader,
    deployment: &Deployment,
    job: Option<&JobState>,
) -> Result<Vec<OperatorInfo>, ReadError> {
    match job {
        // If it has ended since it was read, it must not look like a live job without sinks, which would be cancelled.
        Some(job) if job.is_live() => final_checkpoint::transactional_sinks(state, job.id),
        Some(job) if job.status == JobStatus::Finished => Ok(Vec::new()),
        _ => match latest_state(deployment, job).and_then(|latest| latest.job) {
            Some(owner) => final_checkpoint::pending_sinks(state, owner),
            None => Ok(Vec::new()),
        },
    }
}

pub(super) fn job(state: &StateReader, deployment: &Deployment) -> Result<Option<JobState>, ReadError> {
    use ExceptionKind::{ExecutorFailed, TaskFailed};

    let Some(id) = deployment.job else { return Ok(None) };
    let Some(record) = state.job(id)? else { return Ok(None) };
    // What the job was started from is listed as a savepoint, which is no recovery point.
    let checkpoint = state.recovery_points(id)?.pop();
    let mut causes = state.exceptions(id)?.unwrap_or_default().entries.into_iter().map(|entry| entry.root);
    let own = causes.find(|cause| matches!(cause.kind, TaskFailed | ExecutorFailed));
    let failure = own.map(|cause| cause.text).or(record.failure.filter(|_| record.status == JobStatus::Failed));
    let entered = record.status_times.iter().find(|(status, _)| *status == record.status);
    Ok(Some(JobState {
        id,
        status: record.status,
        running_since_ms: entered.filter(|(status, _)| *status == JobStatus::Running).map(|(_, at_ms)| *at_ms),
        is_stopped: checkpoint.as_ref().is_some_and(|last| last.kind == SnapshotKind::Suspend { drain: false }),
        has_final_commit: record.status == JobStatus::Canceled && final_checkpoint::committed(state, id)?.is_some(),
        parallelism: record.graph.parallelism(),
        checkpoint: checkpoint.map(|checkpoint| checkpoint.location.into()),
        failure: failure.map(|text| text.chars().take(FAILURE_CHARS_MAX).collect()),
        restarts: record.restarts,
    }))
}

/// The name of each deployment that has state, with the location of that state, and of a savepoint that it is about to restore.
pub(crate) fn deployment_states(state: &StateReader) -> Result<Vec<(String, String)>, ReadError> {
    let mut states = Vec::new();
    for known in state.deployments()? {
        let latest = latest_state(&known, job(state, &known)?.as_ref());
        let wanted = known.rollout.and_then(|rollout| rollout.target.savepoint);
        let locations = latest.map(|latest| latest.location).into_iter().chain(wanted);
        states.extend(locations.map(|location| (known.name.clone(), location)));
    }
    Ok(states)
}

/// The jobs of revisions that are still in progress.
pub(crate) fn unverified_jobs(state: &StateReader) -> Result<Vec<JobId>, ReadError> {
    let changing = state.deployments()?.into_iter().filter(|deployment| deployment.rollout.is_some());
    Ok(changing.filter_map(|deployment| deployment.history.last()?.job).collect())
}

/// The state of a request, and its time.
fn snapshot(state: &StateReader, job: JobId, request: RequestId) -> Result<(RequestState, Option<u64>), ReadError> {
    let known = state.snapshot_requests(job)?.into_iter().find(|known| known.request.request == request);
    let at_ms = known.as_ref().map(|known| known.at_ms);
    Ok((known.map_or(RequestState::Absent, request_state), at_ms))
}

pub(crate) fn request_state(known: RequestedSnapshot) -> RequestState {
    match known.outcome {
        None => RequestState::Pending,
        Some(SnapshotOutcome::Completed { location, .. }) => RequestState::Completed(Some(location)),
        Some(SnapshotOutcome::Failed { reason }) => RequestState::Failed(reason),
    }
}

fn rescale(state: &StateReader, job: JobId, request: RequestId) -> Result<RequestState, ReadError> {
    if !state.knows_rescale(job, request)? {
        return Ok(RequestState::Absent);
    }
    let Some((rescale, _)) = state.rescale(job)?.filter(|(newest, _)| newest.request == request) else {
        // A later rescale has superseded it.
        return Ok(RequestState::Completed(None));
    };
    Ok(match (rescale.given_up, rescale.step) {
        (Some(reason), _) => RequestState::Failed(reason),
        (None, RescaleStep::Done) => RequestState::Completed(None),
        (None, RescaleStep::Reshaped) => RequestState::Reshaped,
        (None, RescaleStep::Wanted | RescaleStep::Stopping) => RequestState::Pending,
    })
}
