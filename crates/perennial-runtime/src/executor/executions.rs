//! What an executor was given to run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use perennial_exchange::Peer;
use perennial_rpc::taskmanager::{
    CheckpointReport, Deploy, ExecutionReport, ExecutorAddress, NotifyCheckpoint, TaskProgress,
};
use perennial_types::{
    CheckpointId, ExecutionAttemptId, ExecutionState, JobGraph, JobId, SlotIndex, TaskManagerId, TaskMetrics,
};

use super::samples::{Samples, sample_slot};
use super::stuck::Watch;
use crate::cancellation::Cancellation;
use crate::clock::unix_ms;
use crate::mailbox::Mailbox;
use crate::slot::NewTask;
use crate::wiring::{Place, Placement};

/// One execution as its executor knows it.
pub(super) struct Execution {
    pub(super) slot: SlotIndex,
    start_ms: u64,
    pub(super) state: ExecutionState,
    /// Whether it waits for its last checkpoint.
    pub(super) input_ended: bool,
    pub(super) failure: Option<String>,
    /// Whether it failed because another executor is gone.
    pub(super) peer_lost: bool,
    /// The TaskManager that it could not reach.
    pub(super) unreachable: Option<TaskManagerId>,
    /// Whether it would fail again.
    pub(super) unrecoverable: bool,
    pub(super) samples: Samples,
    pub(super) cancelled: Arc<Cancellation>,
    pub(super) mailbox: Arc<Mailbox>,
    /// What it has said of checkpoints that are not settled: a few, since none begins while many are under way.
    checkpoints: Vec<CheckpointReport>,
    /// Checkpoints whose snapshots it has taken and that are not written yet.
    pub(super) writing: BTreeSet<CheckpointId>,
}

/// Executions by attempt. Of each subtask the newest attempt is remembered after its end.
pub(super) struct Executions {
    job: JobId,
    all: BTreeMap<ExecutionAttemptId, Execution>,
}

impl Executions {
    pub(super) fn new(job: JobId) -> Self {
        Self { job, all: BTreeMap::new() }
    }

    pub(super) fn knows(&self, attempt: ExecutionAttemptId) -> bool {
        self.all.contains_key(&attempt)
    }

    /// Adds an execution and forgets earlier attempts of its subtask that have ended.
    pub(super) fn add(&mut self, attempt: ExecutionAttemptId, slot: SlotIndex, task: &NewTask) {
        self.all.retain(|old, execution| {
            (old.vertex, old.subtask) != (attempt.vertex, attempt.subtask) || !execution.state.is_terminal()
        });
        let (state, input_ended) = (ExecutionState::Deploying, false);
        let (cancelled, mailbox) = (Arc::clone(&task.cancelled), Arc::clone(&task.mailbox));
        let checkpoints = Vec::new();
        let execution = Execution {
            slot,
            start_ms: unix_ms(),
            state,
            input_ended,
            failure: None,
            peer_lost: false,
            unreachable: None,
            unrecoverable: false,
            samples: Samples::of(task.builder.meters(), task.builder.clock()),
            cancelled,
            mailbox,
            checkpoints,
            writing: BTreeSet::new(),
        };
        self.all.insert(attempt, execution);
    }

    pub(super) fn get_mut(&mut self, attempt: ExecutionAttemptId) -> Option<&mut Execution> {
        self.all.get_mut(&attempt)
    }

    pub(super) fn attempts(&self) -> impl Iterator<Item = ExecutionAttemptId> {
        self.all.keys().copied()
    }

    /// Those that have not ended.
    pub(super) fn alive(&self) -> impl Iterator<Item = (ExecutionAttemptId, &Execution)> {
        let alive = self.all.iter().filter(|(_, execution)| !execution.state.is_terminal());
        alive.map(|(attempt, execution)| (*attempt, execution))
    }

    /// Those whose threads still read what they are told: also some that have failed just now.
    pub(super) fn listening(&self) -> impl Iterator<Item = &Execution> {
        self.all.values().filter(|execution| Arc::strong_count(&execution.mailbox) > 1)
    }

    pub(super) fn all_ended(&self) -> bool {
        self.all.values().all(|execution| execution.state.is_terminal())
    }

    pub(super) fn report(&self, attempt: ExecutionAttemptId) -> Option<ExecutionReport> {
        let execution = self.all.get(&attempt)?;
        let (state, failure) = (execution.state, execution.failure.clone());
        let progress = state.is_terminal().then(|| self.progress_of(attempt, execution));
        Some(ExecutionReport {
            job: self.job,
            attempt,
            state,
            failure,
            progress,
            peer_lost: execution.peer_lost,
            unreachable: execution.unreachable.clone(),
            unrecoverable: execution.unrecoverable,
            start_ms: Some(execution.start_ms),
            checkpoints: execution.checkpoints.clone(),
            ended: execution.input_ended,
        })
    }

    /// Keeps what an execution says of a checkpoint until that is settled. Returns whether it is known, and has not said so before.
    pub(super) fn keep(&mut self, report: &CheckpointReport) -> bool {
        let Some(execution) = self.all.get_mut(&report.attempt) else { return false };
        let is_new = execution.checkpoints.iter().all(|kept| kept.checkpoint != report.checkpoint);
        if is_new {
            execution.checkpoints.push(report.clone());
        }
        is_new
    }

    /// What was said of a checkpoint that is not settled.
    pub(super) fn said_of(&self, checkpoint: CheckpointId) -> Vec<CheckpointReport> {
        let all = self.all.values().flat_map(|execution| &execution.checkpoints);
        all.filter(|kept| kept.checkpoint == checkpoint).cloned().collect()
    }

    /// Forgets what was said of checkpoints that are settled.
    pub(super) fn settle(&mut self, notice: &NotifyCheckpoint) {
        for execution in self.all.values_mut() {
            execution.checkpoints.retain(|kept| !notice.settles(kept.checkpoint));
        }
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = ExecutionReport> {
        self.attempts().filter_map(|attempt| self.report(attempt))
    }

    /// Samples what has not ended.
    pub(super) fn progress(&mut self, now: Instant, watch: &Watch) -> Vec<TaskProgress> {
        let mut slots = BTreeMap::<SlotIndex, Vec<_>>::new();
        for (attempt, execution) in self.all.iter_mut().filter(|(_, execution)| !execution.state.is_terminal()) {
            slots.entry(execution.slot).or_default().push((&mut execution.samples, watch.in_call(*attempt)));
        }
        slots.into_values().for_each(|mut tasks| sample_slot(&mut tasks, now));
        self.alive().map(|(attempt, execution)| self.progress_of(attempt, execution)).collect()
    }

    fn progress_of(&self, attempt: ExecutionAttemptId, execution: &Execution) -> TaskProgress {
        let writing = execution.writing.first().copied();
        let metrics = TaskMetrics { writing, ..execution.samples.last().clone() };
        TaskProgress { job: self.job, attempt, metrics: Box::new(metrics) }
    }
}

/// Where every subtask runs, or what is missing.
pub(super) fn placement_of(graph: &JobGraph, deploy: &Deploy, me: &str) -> Result<Placement, String> {
    let mut by_subtask = BTreeMap::<_, Vec<_>>::new();
    for at in &deploy.placement {
        by_subtask.entry((at.attempt.vertex, at.attempt.subtask)).or_default().push(at);
    }
    let mut vertices = Vec::new();
    for vertex in &graph.vertices {
        let mut places = Vec::new();
        for subtask in 0..vertex.parallelism {
            let Some([at]) = by_subtask.get(&(vertex.id, subtask)).map(Vec::as_slice) else {
                return Err(format!(
                    "internal error: subtask {subtask} of `{}` is not assigned to exactly one \
                    slot",
                    vertex.name
                ));
            };
            let executor = at.executor as usize;
            if executor >= deploy.executors.len() {
                return Err(format!(
                    "internal error: subtask {subtask} of `{}` is not assigned to any \
                    TaskManager",
                    vertex.name
                ));
            }
            places.push(Place { attempt: at.attempt, executor });
        }
        vertices.push(places);
    }
    let here = deploy.executors.iter().position(|executor| executor.taskmanager.0 == me);
    let here = here.ok_or_else(|| {
        format!(
            "internal error: the task deployment does not list the job's process on \
        TaskManager {me}"
        )
    })?;
    let peer = |at: &ExecutorAddress| Peer { name: at.taskmanager.0.clone(), address: at.data_address.clone() };
    Ok(Placement { places: vertices, executors: deploy.executors.iter().map(peer).collect(), here })
}
