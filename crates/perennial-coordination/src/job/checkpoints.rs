//! The job's checkpoints: what its [`Coordinator`] is told, and what becomes of what it answers.

use std::sync::Arc;

use perennial_types::config::options::CHECKPOINTING_TIMEOUT;
use perennial_types::{
    CheckpointCause, CheckpointId, Declined, ExceptionKind, ExecutionAttemptId, ExecutionState, SnapshotRequest,
    TaskManagerId, TaskSnapshot,
};

use super::{Command, Coordinator, Effect, Intent, Job, Phase, Stage, Timer};
use crate::checkpoint::{self, Participant, Reason, Snapshot, StoredCheckpoint};

fn cause_of(reason: &Reason) -> CheckpointCause {
    match reason {
        Reason::TimedOut { .. } => CheckpointCause::Timeout,
        Reason::Declined { .. } => CheckpointCause::Declined,
        Reason::NotWritten(_) | Reason::Refused => CheckpointCause::Storage,
        Reason::NotTriggered(_) | Reason::TasksLost | Reason::TaskManagerAway(_) | Reason::LeaderChanged => {
            CheckpointCause::Interrupted
        }
    }
}

impl Job {
    /// Its checkpoints, for people.
    pub fn checkpoints(&self) -> &Coordinator {
        &self.checkpoints
    }

    /// Lets the tasks run for one interval, at most ten seconds, before the first periodic checkpoint. Otherwise that checkpoint
    /// may precede the first record, and would not show that a new version works.
    pub fn delay_first_checkpoint(&mut self) {
        self.checkpoints.delay_first();
    }

    /// Tells the coordinator something, and does what it wants done.
    pub(super) fn coordinate(&mut self, event: checkpoint::Event, out: &mut Vec<Effect>) {
        for effect in self.checkpoints.apply(event) {
            match effect {
                checkpoint::Effect::Reserve(snapshot) => {
                    out.push(Effect::Record(Intent::ReserveCheckpoint(snapshot)));
                }
                checkpoint::Effect::Trigger { to, snapshot: Snapshot { checkpoint, kind, location, .. } } => {
                    self.send(&to, Command::TriggerCheckpoint { checkpoint, kind, location }, out);
                }
                checkpoint::Effect::Write { snapshot, started_ms, snapshots } => {
                    let vertices = checkpoint::by_vertex(&self.graph, snapshots);
                    out.push(Effect::WriteMetadata { snapshot, started_ms, vertices });
                }
                checkpoint::Effect::Copy { savepoint, of } => out.push(Effect::CopyCheckpoint { savepoint, of }),
                checkpoint::Effect::Complete(stored) => {
                    out.push(Effect::Record(Intent::CompleteCheckpoint(stored)));
                }
                checkpoint::Effect::Abort { checkpoint, reason, fails } => {
                    let (cause, reason) = (cause_of(&reason), self.describe_abort(&reason));
                    out.push(Effect::Record(Intent::AbortCheckpoint { checkpoint, reason, cause, fails }));
                }
                checkpoint::Effect::FailJob { checkpoint, reason, tolerated } => {
                    let reason = self.describe_abort(&reason);
                    self.exhausted = Some(format!(
                        "checkpoint {checkpoint} failed, which exceeds the limit of {tolerated} consecutive failures \
                         (execution.checkpointing.tolerable-failed-checkpoints): {reason}"
                    ));
                }
                checkpoint::Effect::Rewind { checkpoint, reason } => {
                    let reason = self.describe_abort(&reason);
                    self.exhausted = Some(format!(
                        "the job was being stopped with --drain, but its savepoint {checkpoint} failed: {reason}"
                    ));
                }
                checkpoint::Effect::Notify { to, completed, aborted } => {
                    self.notify_checkpoint(to, completed, &aborted, out);
                }
                checkpoint::Effect::SetTimer(timer, after) => {
                    out.push(Effect::SetTimer(Timer::Checkpoint(timer), after));
                }
            }
        }
    }

    fn notify_checkpoint(
        &self,
        to: Option<TaskManagerId>,
        completed: Option<CheckpointId>,
        aborted: &[CheckpointId],
        out: &mut Vec<Effect>,
    ) {
        if self.is_over() {
            return;
        }
        for (name, host) in &self.hosts {
            if to.as_ref().is_none_or(|to| to == name) && matches!(host.stage, Stage::Ready { .. }) {
                self.send(name, Command::NotifyCheckpoint { completed, aborted: aborted.to_vec() }, out);
            }
        }
    }

    /// A user wants a snapshot: it is taken as soon as every task can take part.
    pub(super) fn on_snapshot_requested(&mut self, request: SnapshotRequest, out: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Fresh | Phase::Active) {
            self.coordinate(checkpoint::Event::Requested(request), out);
        }
    }

    /// Takes the next checkpoint if it is time and every task can take part: all run, and all can be told.
    pub(super) fn trigger_checkpoint_if_due(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        let inputs_ended = self.executions.all_inputs_ended();
        if self.checkpoints.is_due(inputs_ended) && self.can_checkpoint() {
            self.coordinate(checkpoint::Event::MayTrigger { now_ms, inputs_ended }, out);
        }
    }

    /// Too many checkpoints have failed: so has every task.
    pub(super) fn fail_if_exhausted(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        if let Some(cause) = self.exhausted.take() {
            let all = self.regions.all().collect();
            let failure = self.describe_failure(ExceptionKind::JobFailed, cause, &[]);
            self.fail_regions(&all, failure, now_ms, out);
        }
    }

    /// Why a checkpoint was given up, for people.
    fn describe_abort(&self, reason: &Reason) -> String {
        let place = |attempt: &ExecutionAttemptId| {
            let at = self.executions.get(*attempt).and_then(|execution| execution.assignment());
            let at = at.map_or_else(String::new, |at| format!(" on TaskManager {}", at.taskmanager));
            format!("{}{at}", self.executions.describe(*attempt))
        };
        match reason {
            Reason::Declined { attempt, reason } => format!("{} could not take its snapshot: {reason}", place(attempt)),
            Reason::TimedOut { checkpoint, missing, after } => {
                let waited = perennial_types::format_duration(*after);
                let writes = |attempt: &&ExecutionAttemptId| {
                    let execution = self.executions.get(**attempt);
                    execution
                        .and_then(|execution| execution.metrics().writing)
                        .is_some_and(|oldest| oldest <= *checkpoint)
                };
                // Who waits for the storage is the news: whoever has no snapshot may wait for it, too.
                let writing = missing.iter().find(writes);
                let others = match missing.len() {
                    0 | 1 => String::new(),
                    count => format!(" and {} more", count - 1),
                };
                let who = match (writing, missing.first()) {
                    (Some(writing), _) => {
                        let writing = place(writing);
                        format!("{writing}{others} did not answer: its snapshot was not written to storage")
                    }
                    (None, Some(first)) => format!("{}{others} did not answer", place(first)),
                    (None, None) => "the checkpoint's files were not all written".to_owned(),
                };
                format!("{who} within {waited} ({})", CHECKPOINTING_TIMEOUT.key)
            }
            Reason::NotWritten(reason) => format!("the checkpoint cannot be written: {reason}"),
            Reason::Refused => "the checkpoint could not be recorded in the Raft log".to_owned(),
            Reason::NotTriggered(reason) => reason.clone(),
            Reason::TasksLost => "a task was lost".to_owned(),
            Reason::TaskManagerAway(taskmanager) => format!("TaskManager {taskmanager} lost its connection"),
            Reason::LeaderChanged => "the JobManager leader has changed".to_owned(),
        }
    }

    /// Whether every task runs, or has finished, and every TaskManager is connected.
    pub(super) fn can_checkpoint(&self) -> bool {
        let all_there = self.regions.all_running() && !self.hosts.values().any(|host| host.detached);
        self.phase == Phase::Active && self.may_run() && all_there
    }

    pub(super) fn on_reserved(&mut self, checkpoint: CheckpointId, out: &mut Vec<Effect>) {
        let participants = self.participants();
        self.coordinate(checkpoint::Event::Reserved { checkpoint, participants }, out);
    }

    /// Every execution that has not finished.
    fn participants(&self) -> Vec<Participant> {
        let alive = self.executions.executions().filter(|(_, at)| at.state() != ExecutionState::Finished);
        let participants = alive.filter_map(|(attempt, execution)| {
            Some(Participant { attempt, taskmanager: execution.assignment()?.taskmanager.clone() })
        });
        participants.collect()
    }

    /// An execution has answered.
    pub(super) fn on_snapshot(
        &mut self,
        from: &TaskManagerId,
        attempt: ExecutionAttemptId,
        checkpoint: CheckpointId,
        result: Result<TaskSnapshot, Declined>,
        out: &mut Vec<Effect>,
    ) {
        let on = self.executions.get(attempt).and_then(|execution| execution.assignment());
        if self.phase != Phase::Active || on.is_none_or(|at| at.taskmanager != *from) {
            return;
        }
        let event = match result {
            Ok(snapshot) => checkpoint::Event::Acked { attempt, checkpoint, snapshot },
            Err(reason) => checkpoint::Event::Declined { attempt, checkpoint, reason },
        };
        self.coordinate(event, out);
    }

    pub(super) fn on_metadata(
        &mut self,
        checkpoint: CheckpointId,
        result: Result<Arc<StoredCheckpoint>, String>,
        out: &mut Vec<Effect>,
    ) {
        let event = match result {
            Ok(stored) => checkpoint::Event::Written(stored),
            Err(reason) => checkpoint::Event::NotWritten { checkpoint, reason },
        };
        self.coordinate(event, out);
    }

    /// A TaskManager cannot be told anything for now.
    pub(super) fn checkpoints_without(&mut self, taskmanager: &TaskManagerId, out: &mut Vec<Effect>) {
        if self.phase == Phase::Active {
            self.coordinate(checkpoint::Event::Away(taskmanager.clone()), out);
        }
    }

    /// A TaskManager with an executor of the job has come, and may have missed something.
    pub(super) fn repeat_checkpoints(&mut self, taskmanager: TaskManagerId, out: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Active | Phase::Ending { .. }) {
            self.coordinate(checkpoint::Event::Here(taskmanager), out);
        }
    }
}
