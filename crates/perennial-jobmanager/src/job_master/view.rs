//! A job as clients see it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_coordination::execution_graph::Execution;
use perennial_coordination::job::Job;
use perennial_rpc::dispatcher::{ExecutionSummary, JobSummary};
use perennial_types::{ExecutionAttemptId, TaskManagerId};

use super::masters::JobView;
use super::{About, Place};

/// A view that takes longer to make is not made after each event.
const TIME_MAX: Duration = Duration::from_millis(2);

/// Pause after such a view, as a multiple of the time that it took.
const PAUSE: u32 = 4;

/// The longest pause: the machine may have stood still meanwhile.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// When views are made: those of a large job come a little later, and cost a share of a core at most.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// None is made before.
    next: Option<Instant>,
    /// Whether there is something new to be shown then.
    has_news: bool,
}

impl Pace {
    /// Whether it is too early for a view of something new.
    pub(super) fn has_to_wait(&mut self, now: Instant) -> bool {
        self.has_news = self.next.is_some_and(|next| now < next);
        self.has_news
    }

    /// Notes how long a view took.
    pub(super) fn made(&mut self, begun: Instant, took: Duration) {
        self.next = (took > TIME_MAX).then(|| begun + took + (took * PAUSE).min(PAUSE_MAX));
    }

    /// Resolves when what is new can be shown.
    pub(super) async fn due(&self) {
        match self.next.filter(|_| self.has_news) {
            Some(next) => tokio::time::sleep_until(next.into()).await,
            None => std::future::pending().await,
        }
    }
}

/// What is shown of a job now; `before` is what was shown last.
pub(super) fn of(
    about: &About,
    job: &Job,
    places: &HashMap<TaskManagerId, Place>,
    ended_ms: Option<u64>,
    first_checkpoint: Option<Instant>,
    before: Option<&JobView>,
) -> JobView {
    let status = job.status();
    let executions = job.executions();
    let shown = |(attempt, execution)| summary(attempt, execution, places);
    let previous = match before {
        Some(before) if before.previous.0 == executions.renewals() => before.previous.clone(),
        _ => (executions.renewals(), Arc::new(executions.previous().map(shown).collect())),
    };
    JobView {
        executions: executions.executions().map(shown).collect(),
        previous,
        graph: Arc::clone(job.graph()),
        exceptions: Arc::clone(job.exceptions()),
        checkpoints: Arc::default(),
        checkpoint_directory: String::new(),
        first_checkpoint,
        newest_checkpoint: job.checkpoints().completed().cloned(),
        requested: job.checkpoints().progress(),
        summary: JobSummary {
            job: about.job,
            name: job.graph().name.clone(),
            status,
            start_ms: about.submitted_ms,
            end_ms: ended_ms.filter(|_| status.is_globally_terminal()),
            modified_ms: about.submitted_ms,
            tasks: executions.count_by_state(),
            slots_needed: if status.is_globally_terminal() { 0 } else { job.graph().slots_needed() },
            waiting_for: job.waiting_for().to_owned(),
            wait_cause: job.wait().map(|(cause, _)| cause),
            failure: job.failure().to_owned(),
            restarts: job.restarts(),
        },
    }
}

fn summary(
    attempt: ExecutionAttemptId,
    execution: &Execution,
    places: &HashMap<TaskManagerId, Place>,
) -> ExecutionSummary {
    let taskmanager = execution.assignment().map(|at| at.taskmanager.clone());
    let place = taskmanager.as_ref().and_then(|id| places.get(id));
    ExecutionSummary {
        vertex: attempt.vertex,
        subtask: attempt.subtask,
        attempt: attempt.attempt,
        state: execution.state(),
        host: place.map_or_else(String::new, |place| place.host.clone()),
        endpoint: place.map_or_else(String::new, |place| place.data_address.clone()),
        taskmanager,
        times: execution.times(),
        start_ms: execution.start_ms(),
        end_ms: execution.end_ms(),
        metrics: execution.metrics().clone(),
        failure: execution.failure().unwrap_or_default().to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_views_that_take_long_are_rare() {
        let (mut pace, now) = (Pace::default(), Instant::now());
        let ms = |ms| now + Duration::from_millis(ms);
        pace.made(now, Duration::from_micros(50));
        assert!(!pace.has_to_wait(now));
        pace.made(now, Duration::from_millis(10));
        assert!(pace.has_to_wait(ms(49)));
        assert!(!pace.has_to_wait(ms(50)));
        pace.made(now, Duration::from_secs(20));
        assert!(!pace.has_to_wait(ms(21_000)));
    }
}
