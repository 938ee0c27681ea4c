//! Finds the jobs in the metadata that a new job conflicts with. The rules are in `perennial_coordination::conflicts`.

use perennial_coordination::conflicts::{Conflict, Program, skips_output, starts_at_group_offsets};
use perennial_meta::{JobHead, ReadError};
use perennial_types::config::options::{PIPELINE_ALLOW_DUPLICATE, STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT};
use perennial_types::{JobGraph, JobId};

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

    /// The ended or ending job whose uncommitted output a new one would skip if it started without state.
    pub(crate) fn skipped_output(&self, new: &Program<'_>) -> Result<Option<Conflict>, ReadError> {
        if !starts_at_group_offsets(new.graph)
            || self.settings.allows(&STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT, new.plan, new.graph)
        {
            return Ok(None);
        }
        for head in self.meta.state().job_heads()?.iter().filter(|head| head.desired.ends(head.status)) {
            if let Some(location) = self.skipped_snapshot(new.graph, head)? {
                return Ok(Some(Conflict::SkippedOutput { job: head.job, location }));
            }
        }
        Ok(None)
    }

    /// Whether an ended job has to stay in the log, because the same job would skip its uncommitted output if it were submitted again.
    pub(super) fn prevents_skipping(&self, job: JobId) -> Result<bool, ReadError> {
        let state = self.meta.state();
        let Some((head, record)) = state.job_head(job)?.zip(state.job(job)?) else { return Ok(false) };
        Ok(starts_at_group_offsets(&record.graph) && self.skipped_snapshot(&record.graph, &head)?.is_some())
    }

    /// The location of an ended job's snapshot with output that `graph` would skip, unless a later job has restored or skipped it.
    fn skipped_snapshot(&self, graph: &JobGraph, ended: &JobHead) -> Result<Option<String>, ReadError> {
        let state = self.meta.state();
        let Some(newest) = final_checkpoint::newest_snapshot(&state, ended.job)? else { return Ok(None) };
        if final_checkpoint::pending_sinks(&state, ended.job)?.is_empty()
            || final_checkpoint::continued_locations(&state)?.contains(&newest.location)
        {
            return Ok(None);
        }
        // A checkpoint that cannot be read offers no way to commit its output.
        let stored = checkpoints::stored(&self.settings.places, newest).ok();
        let Some(stored) = stored.filter(|stored| skips_output(graph, &stored.metadata)) else { return Ok(None) };
        for later in state.job_heads()?.into_iter().filter(|head| head.submitted_ms > ended.submitted_ms) {
            let has_run_afresh = state.checkpoint_head(later.job)?.is_some_and(|head| head.restored.is_none());
            if has_run_afresh && state.job(later.job)?.is_some_and(|it| skips_output(&it.graph, &stored.metadata)) {
                return Ok(None);
            }
        }
        Ok(Some(stored.location))
    }
}
