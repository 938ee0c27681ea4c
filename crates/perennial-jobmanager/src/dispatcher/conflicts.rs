//! Finds the jobs in the metadata that a new job conflicts with. The rules are in `perennial_coordination::conflicts`.

use perennial_coordination::conflicts::{Conflict, Program, skips_output, skips_state, starts_at_group_offsets};
use perennial_meta::{JobHead, ReadError};
use perennial_types::config::options::{PIPELINE_ALLOW_DUPLICATE, STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT};
use perennial_types::{JobGraph, JobId, JobStatus, SnapshotKind};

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

    /// The conflict with an ended job's snapshot whose rows `graph` would skip, unless a later job has restored or skipped it.
    fn skipped_snapshot(&self, graph: &JobGraph, ended: &JobHead) -> Result<Option<Conflict>, ReadError> {
        let (state, job) = (self.meta.state(), ended.job);
        let Some(newest) = final_checkpoint::newest_snapshot(&state, job)? else { return Ok(None) };
        let has_output = !final_checkpoint::pending_sinks(&state, job)?.is_empty();
        let has_ended_input = match newest.kind {
            SnapshotKind::Suspend { drain } => drain,
            _ => ended.status == JobStatus::Finished,
        };
        let stateful = state.job(job)?.map(|it| it.graph).filter(|old| !has_ended_input && skips_state(graph, old));
        if !has_output && stateful.is_none()
            || final_checkpoint::continued_locations(&state)?.contains(&newest.location)
        {
            return Ok(None);
        }
        // A checkpoint that cannot be read offers no way to continue.
        let Ok(stored) = checkpoints::stored(&self.settings.places, newest) else { return Ok(None) };
        let conflict = |graph: &JobGraph| {
            let location = stored.location.clone();
            if has_output && skips_output(graph, &stored.metadata) {
                Some(Conflict::SkippedOutput { job, location })
            } else {
                stateful
                    .as_ref()
                    .is_some_and(|old| skips_state(graph, old))
                    .then_some(Conflict::SkippedState { job, location })
            }
        };
        let Some(found) = conflict(graph) else { return Ok(None) };
        for later in state.job_heads()?.into_iter().filter(|head| head.submitted_ms > ended.submitted_ms) {
            let has_run_afresh = state.checkpoint_head(later.job)?.is_some_and(|head| head.restored.is_none());
            if has_run_afresh && state.job(later.job)?.is_some_and(|it| conflict(&it.graph).is_some()) {
                return Ok(None);
            }
        }
        Ok(Some(found))
    }
}
