//! Finds the jobs in the metadata that a new job conflicts with. The rules are in `perennial_coordination::conflicts`.

use std::collections::BTreeSet;

use perennial_coordination::conflicts::{
    Conflict, Program, has_state_from_kafka, skips_output, skips_state, starts_at_group_offsets,
};
use perennial_meta::{CompletedCheckpoint, JobHead, ReadError, StateReader};
use perennial_types::config::options::{PIPELINE_ALLOW_DUPLICATE, STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT};
use perennial_types::{CheckpointMetadata, JobGraph, JobId, JobStatus, Location, SnapshotKind};

use super::Dispatcher;
use crate::checkpoints::{self, final_checkpoint};

impl Dispatcher {
    /// The running job whose output a new one would write again.
    pub(crate) fn running_duplicate(&self, new: &Program<'_>) -> Result<Option<Conflict>, ReadError> {
        if new.graph.is_bounded() || self.settings.allows(&PIPELINE_ALLOW_DUPLICATE, new.plan, new.graph) {
            return Ok(None);
        }
        let state = self.meta.state();
        for head in state.job_heads()?.into_iter().filter(|head| !head.desired.ends(head.status)) {
            let Some(other) = state.job(head.job)? else { continue };
            if new.duplicates(&Program { artifact: other.artifact, plan: &other.plan, graph: &other.graph }) {
                return Ok(Some(Conflict::Duplicate { job: head.job, name: head.name }));
            }
        }
        Ok(None)
    }

    /// The ended or ending job whose uncommitted output or state a new one would skip if it started without state.
    pub(crate) fn skipped_output(&self, new: &Program<'_>) -> Result<Option<Conflict>, ReadError> {
        if !starts_at_group_offsets(new.graph)
            || self.settings.allows(&STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT, new.plan, new.graph)
        {
            return Ok(None);
        }
        for head in self.meta.state().job_heads()?.iter().filter(|head| head.desired.ends(head.status)) {
            if let Some(conflict) = self.skipped_snapshot(new.graph, head)? {
                return Ok(Some(conflict));
            }
        }
        Ok(None)
    }

    /// Whether an ended job has to stay in the log, because the same job would skip rows of its snapshot if it were submitted again.
    pub(super) fn prevents_skipping(&self, job: JobId) -> Result<bool, ReadError> {
        let state = self.meta.state();
        let Some((head, record)) = state.job_head(job)?.zip(state.job(job)?) else { return Ok(false) };
        Ok(starts_at_group_offsets(&record.graph) && self.skipped_snapshot(&record.graph, &head)?.is_some())
    }

    /// The jobs that have to stay in the log, because each is the first to have restored or skipped the snapshot of a logged job. Without
    /// them, a refusal would name that outdated snapshot, whose restore repeats their output.
    pub(super) fn successors(&self) -> Result<BTreeSet<JobId>, ReadError> {
        let state = self.meta.state();
        let (continued, mut jobs) = (final_checkpoint::continued_locations(&state)?, BTreeSet::new());
        for head in state.job_heads()?.iter().filter(|head| head.desired.ends(head.status)) {
            let Some(last) = LastSnapshot::of(&state, head)? else { continue };
            if let Some(job) = continued.get(&last.checkpoint.location) {
                jobs.insert(*job);
                continue;
            }
            let starts = later_starts_at_group_offsets(&state, head)?;
            if !starts.is_empty()
                && let Ok(stored) = checkpoints::stored(&self.settings.resolver, last.checkpoint.clone())
            {
                let skips = |graph: &JobGraph| last.conflict(graph, &stored.location, &stored.metadata).is_some();
                jobs.extend(starts.iter().find(|(_, graph)| skips(graph)).map(|(job, _)| *job));
            }
        }
        Ok(jobs)
    }

    /// The conflict with an ended job's snapshot whose rows `graph` would skip, unless a later job has restored or skipped it.
    fn skipped_snapshot(&self, graph: &JobGraph, ended: &JobHead) -> Result<Option<Conflict>, ReadError> {
        let state = self.meta.state();
        let Some(mut last) = LastSnapshot::of(&state, ended)? else { return Ok(None) };
        last.stateful = last.stateful.filter(|old| skips_state(graph, old));
        if !last.has_output && last.stateful.is_none()
            || final_checkpoint::continued_locations(&state)?.contains_key(&last.checkpoint.location)
        {
            return Ok(None);
        }
        // A checkpoint that cannot be read offers no way to continue.
        let Ok(stored) = checkpoints::stored(&self.settings.resolver, last.checkpoint.clone()) else { return Ok(None) };
        let conflict = |graph: &JobGraph| last.conflict(graph, &stored.location, &stored.metadata);
        let Some(found) = conflict(graph) else { return Ok(None) };
        let is_skipped = later_starts_at_group_offsets(&state, ended)?.iter().any(|(_, it)| conflict(it).is_some());
        Ok((!is_skipped).then_some(found))
    }
}

/// The newest snapshot of an ended job, with rows that a new job could skip.
struct LastSnapshot {
    job: JobId,
    checkpoint: CompletedCheckpoint,
    /// Whether it may have uncommitted output.
    has_output: bool,
    /// The job's graph, if the snapshot has state from Kafka.
    stateful: Option<JobGraph>,
}

impl LastSnapshot {
    fn of(state: &StateReader, ended: &JobHead) -> Result<Option<Self>, ReadError> {
        let job = ended.job;
        let Some(checkpoint) = final_checkpoint::newest_snapshot(state, job)? else { return Ok(None) };
        let has_output = !final_checkpoint::pending_sinks(state, job)?.is_empty();
        let has_ended_input = match checkpoint.kind {
            SnapshotKind::Suspend { drain } => drain,
            _ => ended.status == JobStatus::Finished,
        };
        let stateful = state.job(job)?.map(|it| it.graph).filter(|old| !has_ended_input && has_state_from_kafka(old));
        Ok((has_output || stateful.is_some()).then_some(Self { job, checkpoint, has_output, stateful }))
    }

    /// What `graph` would skip if it started without state.
    fn conflict(&self, graph: &JobGraph, location: &Location, metadata: &CheckpointMetadata) -> Option<Conflict> {
        let (job, location) = (self.job, location.to_string());
        if self.has_output && skips_output(graph, metadata) {
            return Some(Conflict::SkippedOutput { job, location });
        }
        let has_state = self.stateful.as_ref().is_some_and(|old| skips_state(graph, old));
        has_state.then_some(Conflict::SkippedState { job, location })
    }
}

/// The jobs after `ended` that have run from a group's offsets without state, oldest first.
fn later_starts_at_group_offsets(state: &StateReader, ended: &JobHead) -> Result<Vec<(JobId, JobGraph)>, ReadError> {
    let (mut starts, mut heads) = (Vec::new(), state.job_heads()?);
    heads.sort_by_key(|head| head.submitted_ms);
    for later in heads.iter().filter(|head| head.submitted_ms > ended.submitted_ms) {
        if state.checkpoint_head(later.job)?.is_some_and(|head| head.restored.is_none()) {
            let graph = state.job(later.job)?.map(|it| it.graph).filter(starts_at_group_offsets);
            starts.extend(graph.map(|graph| (later.job, graph)));
        }
    }
    Ok(starts)
}
