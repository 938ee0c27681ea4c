//! Rules about jobs that make no progress.

use perennial_rpc::dispatcher::query::{Reason, ReasonKind};
use perennial_rpc::dispatcher::{ExecutionSummary, JobSummary};
use perennial_types::metrics::DROP_WINDOW_MS;
use perennial_types::sql_result::SINK_UID;
use perennial_types::{
    CheckpointCause, CheckpointProgress, CheckpointStats, ExceptionKind, ExecutionState, JobException, JobStatus,
    WaitCause,
};

use super::barrier::Holder;
use crate::bad_records::OperatorDrops;
use crate::tasks::{self, Vertex};
use crate::{
    CHECKPOINTS_FAILED, RECENT_MS, RESUME_WITH_NEW_ARTIFACT, SLOW_CHECKPOINT_MS, Symptoms, describe_wait, first_line,
    short_id, span,
};

/// How long tasks may wait for slots, a restart or their checkpoint directory.
const WAIT_MAX_MS: u64 = 10_000;

/// How long tasks may take to start or to be cancelled. Restoring large state takes minutes.
const START_MAX_MS: u64 = 300_000;

/// Failures within [`RECENT_MS`] that make a restart loop.
const LOOP_FAILURES: usize = 3;

/// How long a job has to run after its last failure to end a restart loop.
const STABLE_MS: u64 = 60_000;

/// How long a call of the job's code may take, and checkpoints that usually are quick.
const STUCK_MS: u64 = 60_000;

/// How long a failed job is mentioned.
const FAILED_MS: u64 = 3_600_000;

fn reason(kind: ReasonKind, job: &JobSummary, problem: impl Into<String>, command: &str) -> Reason {
    let mut reason = Reason::new(kind, &job.name, problem);
    reason.job = Some(job.job);
    reason.wait_cause = job.wait_cause.filter(|_| kind == ReasonKind::JobDown);
    reason.next_step(format!("Find the cause: `perennial {command} {}`.", short_id(job.job)))
}

/// A job that has ended needs nothing from the cluster, so its failure is only a warning.
pub(super) fn failed(job: &JobSummary, now_ms: u64) -> Option<Reason> {
    let is_recent = job.end_ms.is_some_and(|end| now_ms.saturating_sub(end) < FAILED_MS);
    let has_failed = job.status == JobStatus::Failing || (job.status == JobStatus::Failed && is_recent);
    has_failed.then(|| reason(ReasonKind::JobFailed, job, "has failed", "exceptions").detail(first_line(&job.failure)))
}

/// Without checkpoints a job restarts empty, while its sources may continue where they were.
pub(super) fn unprotected(job: &Symptoms<'_>) -> Option<Reason> {
    let operators = job.graph.vertices.iter().flat_map(|vertex| &vertex.operators);
    // The rows of a `SELECT` go to a client, which could not resume from a checkpoint.
    if operators.clone().any(|operator| operator.uid == SINK_UID) {
        return None;
    }
    let has_keyed_state = operators.flat_map(|operator| &operator.states).any(|state| state.key.is_some());
    (has_keyed_state && !job.takes_checkpoints && job.summary.status == JobStatus::Running).then(|| {
        let detail = match job.summary.restarts {
            0 => "a restart would lose the job's state",
            _ => "the job has restarted without its state, so its results may be wrong",
        };
        let mut reason = Reason::new(ReasonKind::NoCheckpoints, &job.summary.name, "takes no checkpoints");
        reason.job = Some(job.summary.job);
        reason.detail(detail).next_step("Set `execution.checkpointing.interval`.")
    })
}

/// A job with an operator that drops a large share of its recent input.
pub(super) fn dropping(job: &Symptoms<'_>) -> Option<Reason> {
    // The rows of a `SELECT` go to a client, whose experiment is no fault of the cluster.
    if job.graph.vertices.iter().flat_map(|vertex| &vertex.operators).any(|operator| operator.uid == SINK_UID) {
        return None;
    }
    let operators = OperatorDrops::all(&Vertex::all(job.graph, job.executions));
    let worst = operators.iter().filter(|one| one.drops_much());
    let worst = worst.max_by(|one, other| one.recent_share().total_cmp(&other.recent_share()))?;
    // A source that passes unreadable records on as errors counts them twice as input.
    let detail = format!(
        "at least {:.0} % in the last {}, at {}; since its tasks started: {}",
        (worst.recent_share() * 100.0).floor(),
        span(DROP_WINDOW_MS),
        worst.name,
        worst.counts
    );
    Some(reason(ReasonKind::DroppedRecords, job.summary, "drops much of its input", "job explain").detail(detail))
}

/// Why a job makes no progress. Only the first reason counts: a job that is down completes no checkpoints either.
pub(super) fn stalled(job: &Symptoms<'_>) -> Option<Reason> {
    let status = job.summary.status;
    if status.is_globally_terminal() || matches!(status, JobStatus::Failing | JobStatus::Cancelling) {
        return None;
    }
    // This wait never ends by itself, so it counts at once, whatever state the tasks are in.
    if let Some(cause @ WaitCause::ArtifactTooOld) = job.summary.wait_cause {
        let detail = format!("it {}", describe_wait(cause, &job.summary.waiting_for));
        let reason = reason(ReasonKind::JobDown, job.summary, "cannot start", "job explain");
        return Some(reason.detail(detail).next_step(RESUME_WITH_NEW_ARTIFACT));
    }
    // Earlier failures do not explain a job that now waits for something else than its restart.
    let is_blocked = job.summary.wait_cause.is_some_and(|cause| cause != WaitCause::Restart);
    let blocked = down(job).filter(|_| is_blocked);
    blocked.or_else(|| restart_loop(job)).or_else(|| down(job)).or_else(|| hung(job)).or_else(|| checkpoints(job))
}

/// Since when a task of the job has not run. A new leader gives up the tasks that it reconciles after `heartbeat.timeout`.
fn down_since(job: &Symptoms<'_>) -> Option<u64> {
    use ExecutionState::{Finished, Reconciling, Running};
    let since = |task: &ExecutionSummary| task.times.at(task.state).unwrap_or(job.summary.modified_ms);
    let since_ms = job
        .executions
        .iter()
        .filter(|task| !matches!(task.state, Running | Finished | Reconciling))
        .map(since)
        .min()?;
    // Each refused deployment resets the times of the tasks.
    Some(if job.summary.status == JobStatus::Restarting { since_ms.min(job.summary.modified_ms) } else { since_ms })
}

fn restart_loop(job: &Symptoms<'_>) -> Option<Reason> {
    let progress_ms = job.checkpoints.latest_completed.as_ref().map_or(0, |completed| completed.trigger_ms);
    let counts = |failure: &&JobException| match failure.kind {
        ExceptionKind::TaskManagerDrained | ExceptionKind::RescaleGivenUp => false,
        // A job that fails on a record may well complete a checkpoint before it reaches the record again.
        ExceptionKind::TaskFailed | ExceptionKind::ExecutorFailed => true,
        // A rolling restart of TaskManagers causes these, with checkpoints in between.
        _ => failure.at_ms > progress_ms,
    };
    let age_ms = |failure: &JobException| job.now_ms.saturating_sub(failure.at_ms);
    let recent = job.exceptions.iter().map(|entry| &entry.root).filter(|failure| age_ms(failure) < RECENT_MS);
    let failures: Vec<&JobException> = recent.filter(counts).collect();
    let newest = failures.iter().max_by_key(|failure| failure.at_ms)?;
    let is_loop = failures.len() >= LOOP_FAILURES && (age_ms(newest) < STABLE_MS || down_since(job).is_some());
    is_loop.then(|| {
        let detail = format!("{} restarts, the last caused by: {}", job.summary.restarts, first_line(&newest.text));
        reason(ReasonKind::JobRestarting, job.summary, "keeps restarting", "exceptions").detail(detail)
    })
}

fn down(job: &Symptoms<'_>) -> Option<Reason> {
    let down_ms = job.now_ms.saturating_sub(down_since(job)?);
    let waits = &job.summary.waiting_for;
    let (limit_ms, detail) = match job.summary.wait_cause {
        None => (START_MAX_MS, "the job's tasks are still starting or stopping".to_owned()),
        Some(cause) => (WAIT_MAX_MS, format!("it {}", describe_wait(cause, &first_line(waits)))),
    };
    (down_ms >= limit_ms).then(|| {
        let problem = format!("has been down for {}", span(down_ms));
        reason(ReasonKind::JobDown, job.summary, problem, "job explain").detail(detail)
    })
}

pub(super) fn not_replaced(deployment: &str, job: &JobSummary, now_ms: u64) -> Option<Reason> {
    let down_ms = now_ms.saturating_sub(job.end_ms?);
    (down_ms >= WAIT_MAX_MS).then(|| {
        let mut reason = Reason::new(ReasonKind::JobDown, &job.name, format!("has been down for {}", span(down_ms)));
        reason.job = Some(job.job);
        reason.detail(format!("deployment {deployment} has not started the next version of the job")).next_step(
            "The next version needs the job's checkpoint, which may be unreadable or slow to read. See the leader's \
             log: `perennial log tail NAME`.",
        )
    })
}

fn hung(job: &Symptoms<'_>) -> Option<Reason> {
    let hung = tasks::hung(&Vertex::all(job.graph, job.executions), STUCK_MS)?;
    Some(reason(ReasonKind::JobHung, job.summary, "hangs", "job explain").detail(hung.cause))
}

fn checkpoints(job: &Symptoms<'_>) -> Option<Reason> {
    let history = job.checkpoints.history.iter();
    let since_completed = history.take_while(|one| one.progress != CheckpointProgress::Completed);
    // A savepoint may fail for its target directory, which says nothing about the job.
    let attempts: Vec<&CheckpointStats> = since_completed.filter(|one| !one.savepoint).collect();
    let failed: Vec<_> = attempts.iter().filter(|one| one.progress == CheckpointProgress::Failed).collect();
    let duration_ms = |one: &CheckpointStats| one.end_ms.unwrap_or(job.now_ms).saturating_sub(one.trigger_ms);
    // The sum, so that the job does not look healthy each time a checkpoint expires and the next one starts.
    let spent_ms = attempts.iter().map(|one| duration_ms(one)).fold(0, u64::saturating_add);
    let usual_ms = job.checkpoints.latest_completed.as_ref().filter(|one| one.end_ms.is_some()).map_or(0, duration_ms);
    let storing_ms =
        attempts.iter().filter_map(|one| acknowledged_ms(one)).min().map_or(0, |at| job.now_ms.saturating_sub(at));
    // The oldest: concurrent checkpoints wait behind it.
    let pending = attempts.iter().copied().rfind(|one| one.progress == CheckpointProgress::InProgress);
    let (cause, detail) = match failed.first() {
        _ if !job.takes_checkpoints => return None,
        Some(newest) if failed.len() >= CHECKPOINTS_FAILED as usize => {
            let why = first_line(newest.failure.as_deref().unwrap_or_default());
            (newest.failure_cause, format!("the last {} checkpoints have failed: {why}", failed.len()))
        }
        _ if storing_ms >= WAIT_MAX_MS.max(usual_ms.saturating_mul(3)) => {
            let waited = span(storing_ms);
            let detail =
                format!("the leader has waited {waited} for a write to the checkpoint storage or its own disk");
            (Some(CheckpointCause::Storage), detail)
        }
        _ if spent_ms >= STUCK_MS.max(usual_ms.saturating_mul(3)) => {
            let holder = pending.and_then(|pending| Holder::of(job, pending));
            let holder = holder.map(|holder| format!("; {}", holder.describe())).unwrap_or_default();
            let detail = format!("the job has been trying to complete a checkpoint for {}{holder}", span(spent_ms));
            (Some(CheckpointCause::Stuck), detail)
        }
        _ => return slow_checkpoint(job, pending?),
    };
    let mut reason = reason(ReasonKind::Checkpoints, job.summary, "completes no checkpoints", "job explain");
    reason.checkpoint_cause = cause;
    Some(reason.detail(detail))
}

/// A checkpoint that waits for a subtask much longer than the job's checkpoints usually take.
fn slow_checkpoint(job: &Symptoms<'_>, pending: &CheckpointStats) -> Option<Reason> {
    let (age_ms, median_ms) = (job.now_ms.saturating_sub(pending.trigger_ms), median_duration_ms(job));
    if age_ms < SLOW_CHECKPOINT_MS.max(median_ms.unwrap_or(0).saturating_mul(3)) {
        return None;
    }
    // Without an earlier checkpoint to compare with, a subtask that is not busy may just be uploading large state.
    let holder = Holder::of(job, pending).filter(|holder| median_ms.is_some() || holder.is_busy())?;
    let detail = format!("checkpoint {} has run for {}; {}", pending.checkpoint, span(age_ms), holder.describe());
    let mut reason = Reason::new(ReasonKind::Checkpoints, &job.summary.name, "has a slow checkpoint");
    reason.checkpoint_cause =
        Some(if holder.is_busy() { CheckpointCause::BusySubtask } else { CheckpointCause::SilentSubtask });
    reason.job = Some(job.summary.job);
    Some(reason.detail(detail).next_step(holder.advice(&short_id(job.summary.job))))
}

/// The median over the history, so that one slow checkpoint does not hide the next.
fn median_duration_ms(job: &Symptoms<'_>) -> Option<u64> {
    let duration_ms = |one: &CheckpointStats| Some(one.end_ms?.saturating_sub(one.trigger_ms));
    let history = job.checkpoints.history.iter();
    let completed = history.filter(|one| one.progress == CheckpointProgress::Completed && !one.savepoint);
    let mut durations: Vec<u64> = completed.filter_map(duration_ms).collect();
    durations.sort_unstable();
    durations.get(durations.len() / 2).copied().or_else(|| duration_ms(job.checkpoints.latest_completed.as_ref()?))
}

/// When the last subtask acknowledged a checkpoint that the leader has yet to store.
fn acknowledged_ms(checkpoint: &CheckpointStats) -> Option<u64> {
    let subtasks = checkpoint.vertices.iter().flat_map(|vertex| &vertex.subtasks);
    let acks: Option<Vec<u64>> = subtasks.map(|(_, ack)| ack.map(|ack| ack.ack_ms)).collect();
    acks?.into_iter().max().filter(|_| checkpoint.progress == CheckpointProgress::InProgress)
}
