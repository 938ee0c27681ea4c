//! Repeats a request to a database after a transient failure.

use std::error::Error;

use perennial::{Counter, RuntimeContext};

use crate::pauses::{PAUSES, wait};

#[derive(Default)]
pub(crate) struct Retries {
    counter: Option<Counter>,
    task: Option<RuntimeContext>,
    is_parallel: bool,
}

impl Retries {
    /// Exports the metric `retries`, and notes whether the task has other subtasks.
    pub(crate) fn count(&mut self, context: &RuntimeContext) {
        self.counter = Some(context.metrics().counter("retries"));
        self.is_parallel = context.parallelism() > 1;
    }

    /// Stops retrying once the task has ended.
    pub(crate) fn end_with(&mut self, task: &RuntimeContext) {
        self.task = Some(task.clone());
    }

    /// Waits after the failed attempt with this index. False if no further attempt is allowed.
    pub(crate) fn back_off(&self, attempt: usize, server: &str, failure: &(dyn Error + 'static)) -> bool {
        let is_allowed = PAUSES.get(attempt).is_some_and(|pause| wait(*pause, server, failure, self.task.as_ref()));
        self.counter.iter().filter(|_| is_allowed).for_each(Counter::inc);
        is_allowed
    }

    /// The same after a collision of keys. If a key has changed from `a` to `A`, another subtask may be about to delete the old row.
    pub(crate) fn back_off_from_collision(
        &self,
        attempt: usize,
        server: &str,
        failure: &(dyn Error + 'static),
    ) -> bool {
        self.is_parallel && self.back_off(attempt, server, failure)
    }
}
