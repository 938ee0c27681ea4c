//! Runs the subtasks of one job on slot threads.
//!
//! A [`TaskExecutor`] is told what to do and what its threads have done, and gathers what there is to say about it. It knows neither sockets
//! nor a process around it: an executor passes what is said to its TaskManager, and a job that runs in one process hears it itself.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use perennial_exchange::{Barrier, Guarantee, Network};
use perennial_rpc::executor::{ExecutorAction, FromExecutor};
use perennial_rpc::taskmanager::{CheckpointReport, CommandError, NotifyCheckpoint, TriggerCheckpoint};
use perennial_storage::StorageResolver;
use perennial_types::{ClusterId, ExecutionAttemptId, ExecutionState, JobId, SlotIndex, error_chain};

use super::checkpoints::Checkpoints;
use super::executions::Executions;
use crate::event_time::WatermarkGroups;
use crate::lease::Leases;
use crate::mailbox::TaskCommand;
use crate::settings::TaskSettings;
use crate::slot::{Slot, TaskEvent};
use crate::state_memory::StateMemory;
use crate::upload::{Taken, Uploaded, Uploads};
use crate::wiring::Wiring;
use crate::{ExecutableJob, TaskClock, TaskError, panics};

/// Starts a slot of this name.
pub(crate) type StartSlot = Box<dyn Fn(&str) -> io::Result<Slot>>;

/// Whose subtasks are run, and as whom.
pub(crate) struct About {
    pub(crate) id: JobId,
    /// The cluster that runs it, if one does.
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) job: ExecutableJob,
    /// Name of the TaskManager, which names the executor among those of the job.
    pub(crate) taskmanager: String,
    /// Effective options of the job, under Flink's keys.
    pub(crate) config: Arc<BTreeMap<String, String>>,
    /// Where the files lie that tasks start from.
    pub(crate) resolver: StorageResolver,
    pub(crate) memory: StateMemory,
}

/// The runner of one job's subtasks. See the [module](self).
pub(crate) struct TaskExecutor {
    pub(super) about: About,
    pub(super) settings: TaskSettings,
    pub(super) wiring: Wiring,
    pub(super) slots: BTreeMap<SlotIndex, Slot>,
    pub(super) start_slot: StartSlot,
    /// What all tasks take for the time, if it is not that of the machine.
    pub(super) clock: Option<TaskClock>,
    pub(super) executions: Executions,
    pub(super) watermark_groups: WatermarkGroups,
    /// `None` without a cluster.
    pub(super) leases: Option<Arc<Leases>>,
    checkpoints: Checkpoints,
    uploads: Uploads,
    pub(super) stopping: bool,
    said: Vec<FromExecutor>,
}

impl TaskExecutor {
    /// Runs nothing yet. What its threads tell, be it of `uploads` or of slots, has to be told this. There is a network when other executors
    /// run subtasks of the job, too.
    pub(crate) fn new(
        about: About,
        settings: TaskSettings,
        network: Option<Network>,
        uploads: Uploads,
        start_slot: StartSlot,
    ) -> Self {
        Self {
            wiring: Wiring::new(Arc::clone(&about.job.graph), settings.writer, network),
            settings,
            slots: BTreeMap::new(),
            start_slot,
            clock: None,
            executions: Executions::new(about.id),
            watermark_groups: WatermarkGroups::default(),
            leases: None,
            about,
            checkpoints: Checkpoints::new(),
            uploads,
            stopping: false,
            said: Vec::new(),
        }
    }

    /// Gives the tasks that are started from now on a clock that stands.
    pub(crate) fn stop_clock(&mut self, clock: TaskClock) {
        self.clock = Some(clock);
    }

    /// What there is to say since this was asked last, oldest first.
    pub(crate) fn take_said(&mut self) -> Vec<FromExecutor> {
        std::mem::take(&mut self.said)
    }

    /// Whether it was told to stop, and nothing runs any more.
    pub(crate) fn has_stopped(&self) -> bool {
        self.stopping && self.executions.all_ended()
    }

    /// Whether the tasks have done all that they were told of checkpoints.
    pub(crate) fn have_obeyed(&self) -> bool {
        self.executions.alive().all(|(_, execution)| execution.mailbox.is_worked_off())
    }

    /// Waits for its threads. All tasks have to have ended.
    pub(crate) fn join(mut self) {
        self.join_slots();
        self.uploads.join();
    }

    /// Waits for the threads of its slots, and with them for sinks that end their transactions. All tasks have to have ended.
    pub(crate) fn join_slots(&mut self) {
        std::mem::take(&mut self.slots).into_values().for_each(Slot::join);
    }

    /// Does what it is told. Again it is without effect.
    pub(crate) fn obey(&mut self, action: ExecutorAction) -> Result<(), CommandError> {
        match action {
            ExecutorAction::Deploy(deploy) => return self.deploy(&deploy),
            ExecutorAction::Cancel { attempts } => attempts.into_iter().for_each(|attempt| self.cancel(attempt)),
            ExecutorAction::Stop => self.stop(),
            ExecutorAction::Heartbeat { .. } | ExecutorAction::GroupWatermark(_) | ExecutorAction::Lease(_) => {}
            ExecutorAction::TriggerCheckpoint(trigger) => self.trigger(&trigger),
            ExecutorAction::NotifyCheckpoint(notice) => self.notify(&notice),
        }
        Ok(())
    }

    fn cancel(&mut self, attempt: ExecutionAttemptId) {
        if let Some(execution) = self.executions.get_mut(attempt)
            && !execution.state.is_terminal()
        {
            execution.state = ExecutionState::Canceling;
            execution.cancelled.request();
            if let Some(slot) = self.slots.get(&execution.slot) {
                slot.signal().wake();
            }
        }
    }

    /// Cancels everything, and takes no more.
    pub(crate) fn stop(&mut self) {
        self.stopping = true;
        let attempts: Vec<ExecutionAttemptId> = self.executions.attempts().collect();
        attempts.into_iter().for_each(|attempt| self.cancel(attempt));
    }

    /// A slot's thread says how far a task is.
    pub(crate) fn on_task(&mut self, event: &TaskEvent) {
        let TaskEvent { attempt, state, input_ended, ref error } = *event;
        let Some(execution) = self.executions.get_mut(attempt) else { return };
        let new_state = execution.state.may_become(state);
        if !new_state && (!input_ended || execution.state.is_terminal()) {
            return;
        }
        execution.input_ended |= input_ended;
        if new_state {
            execution.state = state;
        }
        execution.peer_lost = matches!(error, Some(TaskError::Exchange { .. } | TaskError::Unreachable { .. }));
        execution.unreachable = match error {
            Some(TaskError::Unreachable { taskmanager, .. }) => Some(taskmanager.clone()),
            _ => None,
        };
        execution.unrecoverable = error.as_ref().is_some_and(TaskError::is_unrecoverable);
        execution.failure = error.as_ref().map(|error| match panics::take_elsewhere() {
            Some(panic) => format!("{}; before that, {panic}", error_chain(error)),
            None => error_chain(error),
        });
        if state.is_terminal() {
            execution.samples.end(std::time::Instant::now());
            self.wiring.forget(attempt);
        }
        self.said.extend(self.executions.report(attempt).map(FromExecutor::Execution));
    }

    /// Has the tasks that no barrier reaches make their own. A second time changes nothing, but that what was said of it is said
    /// again.
    fn trigger(&mut self, trigger: &TriggerCheckpoint) {
        let TriggerCheckpoint { checkpoint, kind, exactly_once, ref directory, at_ms, .. } = *trigger;
        let guarantee = if exactly_once { Guarantee::ExactlyOnce } else { Guarantee::AtLeastOnce };
        let barrier = Barrier { checkpoint, kind, guarantee, triggered_ms: at_ms };
        for (taken, directory) in self.checkpoints.triggered(checkpoint, kind, directory) {
            self.upload(taken, directory);
        }
        self.said.extend(self.executions.said_of(checkpoint).into_iter().map(FromExecutor::Checkpoint));
        if !self.checkpoints.is_over(checkpoint) {
            self.post(TaskCommand::Trigger(barrier));
        }
    }

    /// A checkpoint is complete, and others are given up.
    fn notify(&mut self, notice: &NotifyCheckpoint) {
        self.executions.settle(notice);
        for checkpoint in notice.aborted.iter().copied() {
            if !self.checkpoints.is_over(checkpoint) {
                self.uploads.give_up(checkpoint, self.checkpoints.aborted(checkpoint));
                self.post(TaskCommand::Aborted(checkpoint));
            }
        }
        if let Some(completed) = notice.completed.filter(|completed| !self.checkpoints.is_over(*completed)) {
            self.checkpoints.completed(completed);
            self.post(TaskCommand::Completed(completed));
        }
    }

    /// Tells tasks whatever listens.
    pub(crate) fn post(&self, command: TaskCommand) {
        for execution in self.executions.listening() {
            execution.mailbox.post(command);
            if let Some(slot) = self.slots.get(&execution.slot) {
                slot.signal().wake();
            }
        }
    }

    /// A task has taken a snapshot.
    pub(crate) fn on_taken(&mut self, taken: Taken) {
        if let Some((taken, directory)) = self.checkpoints.taken(taken) {
            self.upload(taken, directory);
        }
    }

    fn upload(&mut self, taken: Taken, directory: String) {
        if let Some(execution) = self.executions.get_mut(taken.of.attempt) {
            execution.writing.insert(taken.writer.checkpoint());
        }
        if let Err(refused) = self.uploads.submit(taken, directory) {
            self.on_uploaded(refused);
        }
    }

    /// A snapshot is durable, or there is none.
    pub(crate) fn on_uploaded(&mut self, Uploaded { attempt, checkpoint, result }: Uploaded) {
        if let Some(execution) = self.executions.get_mut(attempt) {
            execution.writing.remove(&checkpoint);
        }
        if self.checkpoints.is_over(checkpoint) {
            return;
        }
        let report = CheckpointReport { job: self.about.id, attempt, checkpoint, result };
        if self.executions.keep(&report) {
            self.said.push(FromExecutor::Checkpoint(report));
        }
    }
}
