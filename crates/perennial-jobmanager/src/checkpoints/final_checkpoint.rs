//! The checkpoint with which a deployment or a cancellation stops a job, so that the job's sinks commit all their output.
//!
//! To the coordinator and the tasks it is a stop. To the log and the storage it is a full checkpoint, so it is retained, followed after
//! a restore and deleted like any other.

use std::collections::BTreeMap;

use perennial_meta::{CompletedCheckpoint, DesiredState, ReadError, SnapshotOutcome, StateReader};
use perennial_types::{
    CheckpointId, JobId, JobStatus, Location, OperatorInfo, RequestId, SnapshotKind, SnapshotRequest,
};

/// Marks the request. Only savepoints use their salt, and the log cannot gain a kind while older members read it.
const SALT: u64 = u64::from_be_bytes(*b"finalchk");

/// What it is to the coordinator.
pub(super) const STOP: SnapshotKind = SnapshotKind::Suspend { drain: false };

/// The request as the log stores it.
pub(crate) fn request(request: RequestId) -> SnapshotRequest {
    SnapshotRequest { request, kind: SnapshotKind::FullCheckpoint, directory: None, salt: SALT }
}

fn is_final(logged: &SnapshotRequest) -> bool {
    *logged == request(logged.request)
}

/// A logged request as the coordinator gets it.
pub(super) fn for_coordinator(logged: SnapshotRequest) -> SnapshotRequest {
    if is_final(&logged) { SnapshotRequest { kind: STOP, ..logged } } else { logged }
}

/// The kind under which a snapshot of the coordinator is stored. Every other stop has a location of its own.
pub(crate) fn stored_kind(kind: SnapshotKind, location: Option<&str>) -> SnapshotKind {
    if kind.ends_job() && location.is_none() { SnapshotKind::FullCheckpoint } else { kind }
}

/// The final checkpoint of a job, once it is complete.
pub(super) fn completed(state: &StateReader, job: JobId) -> Result<Option<CheckpointId>, ReadError> {
    let requests = state.snapshot_requests(job)?.into_iter().filter(|known| is_final(&known.request));
    Ok(requests.rev().find_map(|known| match known.outcome? {
        SnapshotOutcome::Completed { checkpoint, .. } => Some(checkpoint),
        SnapshotOutcome::Failed { .. } => None,
    }))
}

/// The final checkpoint of a job that has ended by itself after committing it. A cancellation may have interrupted the commit.
pub(crate) fn committed(state: &StateReader, job: JobId) -> Result<Option<CheckpointId>, ReadError> {
    let head = state.job_head(job)?;
    let has_ended =
        head.is_some_and(|head| head.status == JobStatus::Canceled && head.desired != DesiredState::Canceled);
    if has_ended { completed(state, job) } else { Ok(None) }
}

/// The sinks of a job whose output waits for checkpoints.
pub(crate) fn transactional_sinks(state: &StateReader, job: JobId) -> Result<Vec<OperatorInfo>, ReadError> {
    let vertices = state.job(job)?.into_iter().flat_map(|record| record.graph.vertices);
    Ok(vertices.flat_map(|vertex| vertex.operators).filter(OperatorInfo::has_transactions).collect())
}

/// The sinks of a job that may have uncommitted output in its newest checkpoint.
pub(crate) fn pending_sinks(state: &StateReader, job: JobId) -> Result<Vec<OperatorInfo>, ReadError> {
    let has_finished = state.job_head(job)?.is_some_and(|head| head.status == JobStatus::Finished);
    if has_finished || committed(state, job)?.is_some() { Ok(Vec::new()) } else { transactional_sinks(state, job) }
}

/// The newest checkpoint or savepoint that a job has taken or claimed. A savepoint that later checkpoints have followed does not count,
/// even if those are deleted.
pub(crate) fn newest_snapshot(state: &StateReader, job: JobId) -> Result<Option<CompletedCheckpoint>, ReadError> {
    let head = state.checkpoint_head(job)?.unwrap_or_default();
    let restored = head.restored.map(|from| from.checkpoint);
    // The end of the job may have aborted one more checkpoint.
    let is_last = |savepoint: CheckpointId| Some(savepoint) != restored && savepoint.0 + 1 >= head.counter.0;
    Ok(state.checkpoints(job)?.pop().filter(|newest| !newest.kind.is_savepoint() || is_last(newest.id)))
}

/// The snapshots whose output a later job has taken over: it has started from one, and has its own since or has finished.
/// Each has the first such job.
pub(crate) fn continued_locations(state: &StateReader) -> Result<BTreeMap<Location, JobId>, ReadError> {
    let (mut locations, mut heads) = (BTreeMap::new(), state.job_heads()?);
    heads.sort_by_key(|head| head.submitted_ms);
    for head in heads {
        let Some(from) = state.checkpoint_head(head.job)?.and_then(|it| it.restored) else { continue };
        if state.checkpoint_ids(head.job).last() > Some(&from.checkpoint) || pending_sinks(state, head.job)?.is_empty()
        {
            locations.entry(from.location).or_insert(head.job);
        }
    }
    Ok(locations)
}

/// Whether a job may have uncommitted output that only its newest checkpoint holds. A later savepoint would hold it too.
pub(crate) fn has_output_in_checkpoint(state: &StateReader, job: JobId) -> Result<bool, ReadError> {
    let is_checkpoint = newest_snapshot(state, job)?.is_some_and(|newest| !newest.kind.is_savepoint());
    Ok(is_checkpoint && !pending_sinks(state, job)?.is_empty())
}
