//! Whether a job advances between its failures, for `restart-strategy.attempts-without-progress`.
//!
//! A completed checkpoint alone does not show that: checkpoints also complete while a lookup waits for a database that is down.

use perennial_types::layout::SPLITS;
use perennial_types::{ExecutionState, OperatorSnapshot};

use super::Job;
use crate::checkpoint::StoredCheckpoint;
use crate::region::Task;

/// An overdue checkpoint starts as soon as the tasks run, and covers their first few records. If that counted, a job could approach a bad
/// record in thousands of restarts.
const RUNNING_MIN_MS: u64 = 1000;

/// The sources of other regions count only after so long, when the failed region is idle rather than about to fail again. A lookup
/// waits for up to three minutes.
const RECOVERED_MS: u64 = 300_000;

impl Job {
    /// Whether the job has advanced between `previous` and the latest checkpoint.
    pub(super) fn has_progressed_since(&self, previous: Option<&StoredCheckpoint>) -> bool {
        let Some(latest) = self.checkpoints.completed() else { return false };
        let last_failure = self.regions.all().filter_map(|region| self.regions.exception(region)).max();
        let has_failed = |region: &usize| self.regions.exception(*region) == last_failure;
        let restarted = self.regions.all().filter(has_failed).flat_map(|region| self.regions.tasks(region));
        let starts = restarted.filter_map(|task| self.executions.at(*task)?.1.times().at(ExecutionState::Running));
        let running_ms = latest.started_ms.saturating_sub(starts.max().unwrap_or(0));
        let counts = |region: &usize| running_ms >= if has_failed(region) { RUNNING_MIN_MS } else { RECOVERED_MS };
        let mut tasks = self.regions.all().filter(counts).flat_map(|region| self.regions.tasks(region));
        tasks.any(|task| previous.and_then(|it| self.source_state(it, *task)) != self.source_state(latest, *task))
    }

    /// The read positions of a task, if it has a source.
    fn source_state<'a>(
        &self,
        checkpoint: &'a StoredCheckpoint,
        (vertex, subtask): Task,
    ) -> Option<&'a OperatorSnapshot> {
        let id = self.graph.vertices.get(vertex)?.id;
        let vertex = checkpoint.metadata.vertices.iter().find(|it| it.vertex == id)?;
        let source = vertex.operators.iter().find(|it| it.states.iter().any(|state| state.name == SPLITS))?;
        vertex.subtasks.get(subtask as usize)?.operators.iter().find(|it| it.operator == source.id)
    }
}
