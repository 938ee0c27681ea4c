//! Finds the jobs in the metadata that a new job conflicts with. The rules are in `perennial_coordination::conflicts`.

use perennial_coordination::conflicts::{Conflict, Program, skips_output, starts_at_group_offsets};
use perennial_meta::ReadError;
use perennial_types::config::options::{PIPELINE_ALLOW_DUPLICATE, STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT};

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
        let state = self.meta.state();
        let (heads, continued) = (state.job_heads()?, final_checkpoint::continued_locations(&state)?);
        for job in heads.iter().filter(|head| head.desired.ends(head.status)).map(|head| head.job) {
            let Some(newest) = final_checkpoint::newest_snapshot(&state, job)? else { continue };
            if continued.contains(&newest.location) || final_checkpoint::pending_sinks(&state, job)?.is_empty() {
                continue;
            }
            // A checkpoint that cannot be read offers no way to commit its output.
            if let Ok(newest) = checkpoints::stored(&self.settings.places, newest)
                && skips_output(new.graph, &newest.metadata)
            {
                return Ok(Some(Conflict::SkippedOutput { job, location: newest.location }));
            }
        }
        Ok(None)
    }
}
