//! Repeats a request to a database after a transient failure.

use std::error::Error;

use perennial::{Counter, RuntimeContext};

use crate::pauses::{PAUSES, wait};

#[derive(Default)]
pub(crate) struct Retries {
    counter: Option<Counter>,
    task: Option<RuntimeContext>,
}

impl Retries {
    /// Exports the metric `retries`.
    pub(crate) fn count(&mut self, context: &RuntimeContext) {
        self.counter = Some(context.metrics().counter("retries"));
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
}
