//! One job, from its slots to its end: the core of a JobMaster.
//!
//! A [`Job`] is told what happened ([`Event`]) and answers what has to be done about it ([`Effect`]), in order. The order
//! law is *durable first, then committed, then told*: a placement is recorded before any TaskManager hears of it, that tasks
//! are about to be deployed is recorded while executors start, and every command names the log index of a committed entry.
//!
//! ```text
//! job:     ── Start ──> Active ── all FINISHED ──────────────────────> Recording ──> Stopping ──> Ended
//!                         └─ cancel, failure ──> Ending ─ all terminal ─┘   EndJob committed
//!
//! region:  Unplaced ── slots ──> Placing ── recorded ──> Deploying ── all RUNNING ──> Running
//!             ▲                                              ▲                           │
//!             │                                recovered ─ Reconciling                   │ failure or loss
//!             └── attempts renewed ── Restarting <───────────┴───────────────────────────┘
//!                          all tasks terminal, the strategy's wait over
//! ```
//! Tasks that are connected form a [region](crate::region) and restart together; the others hear nothing of it. Start,
//! take-over and restart share one path: *desired job, assignments, deploy what is missing*. A region that restarts keeps
//! the slots that are still there, asks for those that are not, and uses the executors that run. It leaves
//! slots in which it would fail again (`relocate.rs`).
//!
//! After a change of leader the executions of the log are compared with those the TaskManagers report: what runs is adopted
//! and hears nothing; what was placed but never told is deployed as if the leader had never changed; a region of which
//! something is missing restarts. The same comparison runs whenever a TaskManager connects again, so a command lost with a
//! broken connection is repeated and a report lost with it is made up for.
//!
//! A failure that the [restart strategy](crate::restart_strategy) suppresses fails the job: all tasks are cancelled, then
//! the end is recorded with that failure's text. An executor is stopped only after the end of its job is committed, so a
//! leader that dies in between leaves nothing its successor could mistake for a loss.
//!
//! A user may want another parallelism for a job that runs (`rescale.rs`): that is one more way to regions without a place.
//!
//! A task that has finished is not looked for and not started again, unless a task of its region fails: what it wrote to
//! that one is lost with it, and nobody else can say it again.

mod checkpoints;
mod deploy;
mod directory;
mod drain;
mod end;
mod exceptions;
mod host;
mod loss;
mod message;
mod place;
mod progress;
mod reconcile;
mod recorded;
mod regions;
mod relocate;
mod report;
mod rescale;
mod restart;
mod startability;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use perennial_types::{
    AllocationId, ExceptionKind, ExecutionAttemptId, ExecutionState, JobGraph, JobStatus, RequestId, Rescale,
    TaskManagerId, WaitCause,
};

use crate::checkpoint::{self, CheckpointRecord, Coordinator};
use crate::execution_graph::{Assignment, ExecutionGraph, Recovered, Transition};
use crate::region::Task;
use crate::restart_strategy::RestartStrategy;
use crate::slot::{Fault, SharedSlot, sharing};

use directory::Access;
pub use directory::Directory;
use drain::Drain;
use exceptions::Exceptions;
use host::{Host, Stage};
pub use message::{
    Command, CommandKind, Effect, Event, ExecutionUpdate, ExecutorState, Intent, IntentKind, Liveness, Timer,
};
use regions::{Regions, Step};
use relocate::Relocation;
use rescale::Rescaling;
use startability::Startability;

/// How long a job waits for things.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Patience {
    /// For its slots (`slot.request.timeout`).
    pub slots: Duration,
    /// For TaskManagers to come to a new leader.
    pub reconciliation: Duration,
}

/// What the metadata log says of a job that a new leader takes over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// Last status recorded.
    pub status: JobStatus,
    /// Why it is failing, when that was recorded.
    pub failure: Option<String>,
    /// Whether a user asked to cancel it.
    pub cancel_requested: bool,
    /// Its executions; none before its first placement.
    pub executions: Vec<Recovered>,
    /// Promises that hold no slot: it was given away after an earlier leader had lost what ran there.
    pub lost_slots: BTreeSet<AllocationId>,
    /// When its tasks were deployed, in milliseconds of the Unix epoch: adopted tasks keep their start.
    pub deployed_ms: Option<u64>,
    /// When a region restarted last: the start of tasks that are not at their first attempt.
    pub restarted_ms: Option<u64>,
    /// How often it was restarted.
    pub restarts: u32,
    /// Its checkpoints.
    pub checkpoints: CheckpointRecord,
    /// The newest wish for another parallelism, with the attempt number that every subtask began with at the newest one.
    pub rescale: Option<(Rescale, u32)>,
    /// Index of the newest entry about the job: the intent behind every command until a newer one is committed.
    pub index: u64,
}

/// Where the job stands, beside its regions.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Phase {
    /// Made, not started.
    Fresh,
    /// Its regions are placed, deployed, run and restart.
    Active,
    /// Tasks are cancelled; the job will end like this.
    Ending { outcome: Outcome },
    /// The end is on its way into the log.
    Recording { outcome: Outcome },
    /// The end is committed; executors are stopped.
    Stopping { outcome: Outcome },
    /// Nothing is left to do.
    Ended { outcome: Outcome },
}

/// How a job ends.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Outcome {
    Finished,
    Canceled,
    Failed { cause: String },
}

impl Outcome {
    fn status(&self) -> JobStatus {
        match self {
            Self::Finished => JobStatus::Finished,
            Self::Canceled => JobStatus::Canceled,
            Self::Failed { .. } => JobStatus::Failed,
        }
    }

    fn status_until_recorded(&self) -> JobStatus {
        match self {
            Self::Finished => JobStatus::Running,
            Self::Canceled => JobStatus::Cancelling,
            Self::Failed { .. } => JobStatus::Failing,
        }
    }
}

/// One job. See the [module](self).
#[derive(Debug)]
pub struct Job {
    graph: Arc<JobGraph>,
    executions: ExecutionGraph,
    regions: Regions,
    phase: Phase,
    patience: Patience,
    strategy: RestartStrategy,
    checkpoints: Coordinator,
    /// Whether it may run as far as the directory of its checkpoints is concerned.
    access: Access,
    startability: Startability,
    exceptions: Exceptions,
    /// Why every task has to run again, other than for its own failure, until something is done about it.
    exhausted: Option<String>,
    /// The slots it needs, each with the one it holds.
    slots: Vec<SharedSlot>,
    held: Vec<Option<Assignment>>,
    relocation: Relocation,
    drain: Drain,
    /// Slots asked for and not granted.
    wanted: u32,
    /// Number of the wait for slots, and whether it goes on.
    slot_wait: u32,
    waits_for_slots: bool,
    /// Whether they are wanted for another parallelism, and the job runs without.
    wanted_for_rescale: bool,
    /// The TaskManagers that have or had to do with it and are not lost.
    hosts: BTreeMap<TaskManagerId, Host>,
    /// What it waits for, with a text for people.
    wait: Option<(WaitCause, String)>,
    /// Log index behind the next command.
    index: u64,
    /// Placements on their way into the log: regions with the attempt each is placed under.
    placing: VecDeque<Vec<(usize, u32)>>,
    /// Regions with a task that changed since they were looked at.
    touched: BTreeSet<usize>,
    /// Finished executions that are not recorded yet, and whether a record of others is on its way.
    unrecorded: Vec<ExecutionAttemptId>,
    recording_finished: bool,
    /// Newest status in the log or on its way there.
    logged: JobStatus,
    /// Whether the log says that tasks may have been told to run under the first attempts.
    is_told: bool,
    /// Whether the log says that they ran.
    has_run: bool,
    restarts: u32,
    /// Number of the newest wait of a restart.
    restart_wait: u32,
    /// The wish for another parallelism that is under way, and the number of its newest wait.
    rescaling: Option<Rescaling>,
    rescale_wait: u32,
    /// The rescale that was given up last. Until that is committed, the log still has it as wanted.
    given_up_rescale: Option<RequestId>,
}

impl Job {
    /// A job just submitted; `index` is that of the entry that submitted it.
    pub fn new(
        graph: JobGraph,
        patience: Patience,
        strategy: RestartStrategy,
        checkpoints: checkpoint::Settings,
        index: u64,
    ) -> Self {
        let checkpoints = Coordinator::new(checkpoints, CheckpointRecord::default());
        let slots = sharing(&graph);
        Self {
            executions: ExecutionGraph::new(&graph),
            regions: Regions::new(&graph),
            graph: Arc::new(graph),
            phase: Phase::Fresh,
            patience,
            strategy,
            checkpoints,
            access: Access::Granted,
            startability: Startability::Unproven,
            exceptions: Exceptions::new(),
            exhausted: None,
            held: vec![None; slots.len()],
            slots,
            relocation: Relocation::default(),
            drain: Drain::default(),
            wanted: 0,
            slot_wait: 0,
            waits_for_slots: false,
            wanted_for_rescale: false,
            hosts: BTreeMap::new(),
            wait: None,
            index,
            placing: VecDeque::new(),
            touched: BTreeSet::new(),
            unrecorded: Vec::new(),
            recording_finished: false,
            logged: JobStatus::Initializing,
            is_told: false,
            has_run: false,
            restarts: 0,
            restart_wait: 0,
            rescaling: None,
            rescale_wait: 0,
            given_up_rescale: None,
        }
    }

    /// A job that another leader ran.
    pub fn recover(
        graph: JobGraph,
        patience: Patience,
        strategy: RestartStrategy,
        checkpoints: checkpoint::Settings,
        record: Record,
    ) -> Self {
        let mut this = Self::new(graph, patience, strategy, checkpoints, record.index);
        this.checkpoints = Coordinator::new(checkpoints, record.checkpoints);
        this.logged = record.status;
        this.restarts = record.restarts;
        this.has_run = record.executions.iter().any(|execution| execution.finished)
            || !matches!(record.status, JobStatus::Initializing | JobStatus::Created);
        this.is_told = this.has_run || record.status == JobStatus::Created;
        let first_attempt = record.rescale.as_ref().map_or(0, |(_, first_attempt)| *first_attempt);
        this.executions = ExecutionGraph::starting_at(&this.graph, first_attempt);
        if !record.executions.is_empty() {
            let lost = record.lost_slots;
            let held = record.executions.iter().filter(|recovered| !lost.contains(&recovered.assignment.allocation));
            this.hosts = held.map(|at| (at.assignment.taskmanager.clone(), Host::new(Stage::Unknown))).collect();
            let (deployed_ms, restarted_ms) = (record.deployed_ms, record.restarted_ms);
            this.executions.recover(record.executions, &lost, |attempt| {
                if attempt == 0 { deployed_ms } else { restarted_ms.or(deployed_ms) }
            });
            this.recover_slots(&lost);
            this.recover_replaced_slots(&lost);
            for region in this.regions.all() {
                // Of a job that was divided anew some regions may have no place yet. Of a large one a placement has several entries, and
                // nobody was told of a region before the last of them.
                if this.executions.withdraw_partial_placement(this.regions.tasks(region)) {
                    this.regions.set(region, Step::Reconciling);
                }
            }
        }
        if record.cancel_requested || record.status == JobStatus::Cancelling {
            this.phase = Phase::Ending { outcome: Outcome::Canceled };
        } else if record.status == JobStatus::Failing {
            let cause = record.failure.unwrap_or_else(|| "the cause was not recorded".to_owned());
            this.phase = Phase::Ending { outcome: Outcome::Failed { cause } };
        } else if let Some((rescale, _)) = record.rescale {
            this.recover_rescale(rescale);
        }
        this
    }

    /// Applies one event and returns what has to be done, in order.
    ///
    /// Never blocks and never panics, whatever the order of events. `now_ms` is the time of the event in milliseconds of
    /// the Unix epoch; it becomes part of what people see, and the restart strategy measures how often failures come by it.
    pub fn apply(&mut self, now_ms: u64, event: Event) -> Vec<Effect> {
        let mut effects = Vec::new();
        let out = &mut effects;
        self.end_drain_before(&event, now_ms, out);
        match event {
            Event::Start => {
                // First of all: before anything is placed, it is decided what an earlier leader has left.
                if self.may_run() {
                    self.coordinate(checkpoint::Event::Started, out);
                }
                self.start(now_ms, out);
            }
            Event::Directory(directory) => self.on_directory(directory, now_ms, out),
            Event::SlotsGranted(slots) => self.take_slots(slots, out),
            Event::SlotsMissing(reason) => self.note_shortage(reason),
            Event::SlotsReclaimed => self.release_idle_slots(out),
            Event::SlotsRelocated(moves) => self.on_relocated(moves, out),
            Event::Recorded { kind, index } => self.on_recorded(kind, index, now_ms, out),
            Event::NotRecorded { kind, reason } => self.on_not_recorded(kind, reason, now_ms, out),
            Event::ExecutorReady { taskmanager, data_address } => self.on_executor_ready(&taskmanager, data_address),
            Event::CommandDone { taskmanager, command } => self.on_done(&taskmanager, command, now_ms, out),
            Event::CommandFailed { taskmanager, command, reason } => {
                self.on_command_failed(&taskmanager, command, &reason, now_ms, out);
            }
            Event::Execution { taskmanager, update } => self.on_report(&taskmanager, update, now_ms, out),
            Event::Progress { attempt, metrics } => {
                self.executions.measure(attempt, *metrics);
                // Metrics decide nothing. Every task reports them each second, and settling may visit every task.
                if self.touched.is_empty() {
                    return effects;
                }
            }
            Event::ExecutorLost { taskmanager, cause, own_doing } => {
                self.on_executor_lost(&taskmanager, &cause, own_doing, now_ms, out);
            }
            Event::TaskManagerDetached { taskmanager } => self.on_detached(&taskmanager, now_ms, out),
            Event::TaskManagerAbsent { taskmanager, data_address } => self.on_absent(taskmanager, data_address, out),
            Event::TaskManagerSuspected { taskmanager, silence } => {
                self.on_suspected(&taskmanager, silence, now_ms, out)
            }
            Event::Probed { taskmanager, data_address, liveness } => {
                self.on_probed(&taskmanager, &data_address, liveness, now_ms, out);
            }
            Event::TaskManagerLost { taskmanager, reason } => {
                let cause = format!("TaskManager {taskmanager} was lost: {reason}");
                self.lose_taskmanager(&taskmanager, ExceptionKind::TaskManagerLost, &cause, now_ms, out);
            }
            Event::TaskManagerUnfit { taskmanager, reason } => {
                // What was not started there is no failure of the job: it starts elsewhere.
                if self.stage(&taskmanager) == Some(&Stage::Starting) {
                    let cause = format!("TaskManager {taskmanager} cannot start executor processes: {reason}");
                    self.lose_taskmanager(&taskmanager, ExceptionKind::TaskManagerDrained, &cause, now_ms, out);
                }
            }
            Event::ArtifactTooOld { taskmanager } => self.on_artifact_too_old(&taskmanager, now_ms, out),
            Event::TaskManagerWithdrawn { taskmanager } => self.note_fault(Fault::TaskManager(taskmanager), now_ms),
            Event::TaskManagerDrained { taskmanager } => self.on_drained(taskmanager, now_ms, out),
            Event::TaskManagerHere { taskmanager, executor } => {
                let has_executor = executor.is_some();
                // Under this leader, a job that is ending never gets to run.
                if has_executor && self.phase != Phase::Active {
                    self.note_startability(Startability::Proven);
                }
                // Before it is heard what has become of its tasks: one that gave a checkpoint up without a leader may have finished.
                self.checkpoints_without(&taskmanager, out);
                self.compare(&taskmanager, executor, now_ms, out);
                if has_executor && self.phase == Phase::Active {
                    self.repeat_checkpoints(taskmanager, out);
                }
            }
            Event::Snapshot { taskmanager, attempt, checkpoint, result } => {
                self.on_snapshot(&taskmanager, attempt, checkpoint, result, out);
            }
            Event::MetadataWritten { checkpoint, result } => self.on_metadata(checkpoint, result, out),
            Event::SnapshotRequested(request) => self.on_snapshot_requested(request, out),
            Event::CancelRequested { index } => self.cancel(index, now_ms, out),
            Event::RescaleRequested { index, wish } => self.want_rescale(index, wish),
            Event::RescaleWithdrawn { request, step } => self.withdraw_rescale(request, step, out),
            Event::TimerFired(Timer::Slots(wait)) => self.on_slots_timeout(wait, now_ms, out),
            Event::TimerFired(Timer::Reconciliation) => self.on_reconciliation_over(now_ms, out),
            Event::TimerFired(Timer::Restart(wait)) => self.on_restart_due(wait),
            Event::TimerFired(Timer::Rescale(wait)) => self.on_rescale_timeout(wait, now_ms, out),
            Event::TimerFired(Timer::Drain(wait)) => self.on_drain_timeout(wait, now_ms, out),
            Event::TimerFired(Timer::Checkpoint(timer)) => self.coordinate(checkpoint::Event::TimerFired(timer), out),
        }
        self.settle(now_ms, out);
        self.assert_invariants(&effects);
        effects
    }

    /// The job's status, in Flink's words.
    pub fn status(&self) -> JobStatus {
        match &self.phase {
            // Of a job that was taken over nothing is known before its TaskManagers have come, its start included.
            Phase::Fresh | Phase::Active if self.regions.any_reconciling() => JobStatus::Reconciling,
            Phase::Fresh => JobStatus::Initializing,
            Phase::Active if self.regions.any_restarting() => JobStatus::Restarting,
            Phase::Active if self.regions.all_running() => JobStatus::Running,
            Phase::Active => JobStatus::Created,
            Phase::Ending { outcome } | Phase::Recording { outcome } => outcome.status_until_recorded(),
            Phase::Stopping { outcome } | Phase::Ended { outcome } => outcome.status(),
        }
    }

    /// Why the job fails or failed; empty when it does not.
    pub fn failure(&self) -> &str {
        match &self.phase {
            Phase::Ending { outcome: Outcome::Failed { cause } }
            | Phase::Recording { outcome: Outcome::Failed { cause } }
            | Phase::Stopping { outcome: Outcome::Failed { cause } }
            | Phase::Ended { outcome: Outcome::Failed { cause } } => cause,
            _ => "",
        }
    }

    /// How often it was restarted, under earlier leaders too: as often as the log says, once what is on its way is there.
    pub fn restarts(&self) -> u32 {
        self.restarts
    }

    /// What the job waits for, with a text for people.
    pub fn wait(&self) -> Option<(WaitCause, &str)> {
        match &self.access {
            _ if self.is_artifact_too_old() => Some((WaitCause::ArtifactTooOld, "a newer executable")),
            Access::Denied(reason) if self.phase == Phase::Active => Some((WaitCause::CheckpointDirectory, reason)),
            Access::Awaited(cause, reason) if self.phase == Phase::Active => Some((*cause, reason)),
            Access::Sought if self.wait.is_none() && !self.regions.all_running() => {
                Some((WaitCause::CheckpointDirectory, "a check of its checkpoint directory"))
            }
            _ => self.wait.as_ref().map(|(cause, text)| (*cause, text.as_str())),
        }
    }

    /// The text of the [`wait`](Self::wait); empty when it waits for nothing.
    pub fn waiting_for(&self) -> &str {
        self.wait().map_or("", |(_, text)| text)
    }

    /// What the user asked for, at the parallelism it has now.
    pub fn graph(&self) -> &Arc<JobGraph> {
        &self.graph
    }

    /// Its tasks.
    pub fn executions(&self) -> &ExecutionGraph {
        &self.executions
    }

    fn start(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        let recovered = self.hosts.values().any(|host| host.stage == Stage::Unknown);
        if self.phase == Phase::Fresh {
            self.phase = Phase::Active;
            self.executions.begin(now_ms);
        } else if !matches!(self.phase, Phase::Ending { .. }) {
            return;
        }
        if recovered {
            out.push(Effect::SetTimer(Timer::Reconciliation, self.patience.reconciliation));
            if self.phase == Phase::Active {
                self.wait =
                    Some((WaitCause::Reconciliation, "its TaskManagers to register with the new leader".to_owned()));
            }
        }
        self.stop_for_rescale(now_ms, out);
        self.touched.extend(self.regions.all());
        // What was placed nowhere ends at once; the rest when its TaskManagers have come.
        self.cancel_all_if_ending(now_ms, out);
    }

    /// Moves regions and the job on as far as their tasks allow. The one place where steps are taken.
    fn settle(&mut self, now_ms: u64, out: &mut Vec<Effect>) {
        self.fail_if_exhausted(now_ms, out);
        self.end_drain_if_due(now_ms, out);
        while self.phase == Phase::Active && !self.touched.is_empty() {
            let touched = std::mem::take(&mut self.touched);
            self.reconcile(&touched, now_ms, out);
            for region in touched {
                self.settle_region(region, now_ms);
            }
        }
        match &self.phase {
            // Somebody waits for a savepoint that was taken of the last records.
            Phase::Active if self.regions.all_finished() && self.checkpoints.is_copying() => {}
            Phase::Active if self.regions.all_finished() => self.finish(out),
            Phase::Active => {
                if matches!(self.wait, Some((WaitCause::Reconciliation, _))) && !self.regions.any_reconciling() {
                    self.wait = None;
                }
                self.rescale(now_ms, out);
                self.place(now_ms, out);
                self.deploy(now_ms, out);
                if self.regions.all_running() {
                    self.note_startability(Startability::Proven);
                }
                self.note_running(out);
                self.record_finished(out);
                self.trigger_checkpoint_if_due(now_ms, out);
            }
            Phase::Ending { outcome } if self.executions.have_ended() => {
                let outcome = outcome.clone();
                self.record_end(outcome, out);
            }
            _ => {}
        }
    }

    fn settle_region(&mut self, region: usize, now_ms: u64) {
        let reached = |state| matches!(state, ExecutionState::Running | ExecutionState::Finished);
        match self.regions.step(region) {
            Step::Restarting { .. } if self.is_stopped_for_rescale() => {}
            Step::Restarting { waits: false, .. }
                if self.may_run() && self.all_in(region, ExecutionState::is_terminal) =>
            {
                for task in self.regions.tasks(region).to_vec() {
                    self.executions.renew(task, now_ms);
                }
                self.regions.set(region, Step::Unplaced);
            }
            Step::Deploying if self.all_in(region, reached) => {
                self.regions.set(region, Step::Running);
                self.touched.insert(region);
            }
            Step::Running if self.all_in(region, |state| state == ExecutionState::Finished) => {
                self.regions.finish(region);
            }
            _ => {}
        }
    }

    /// Moves an execution, and remembers to look at its region.
    fn transition(
        &mut self,
        attempt: ExecutionAttemptId,
        state: ExecutionState,
        failure: Option<String>,
        now_ms: u64,
    ) -> bool {
        let changed = matches!(self.executions.transition(attempt, state, failure, now_ms), Transition::Changed { .. });
        if changed && let Some(region) = self.region_of(attempt) {
            self.touched.insert(region);
        }
        changed
    }

    fn region_of(&self, attempt: ExecutionAttemptId) -> Option<usize> {
        self.regions.of(self.executions.task_of(attempt)?)
    }

    /// Whether the current execution of every task of a region is in such a state.
    fn all_in(&mut self, region: usize, holds: impl Fn(ExecutionState) -> bool) -> bool {
        let Self { regions, executions, .. } = self;
        regions.all_tasks(region, |task| executions.at(task).is_none_or(|(_, execution)| holds(execution.state())))
    }

    /// Current executions of some tasks.
    fn attempts_of(&self, tasks: &[Task]) -> Vec<ExecutionAttemptId> {
        tasks.iter().filter_map(|task| Some(self.executions.at(*task)?.0)).collect()
    }

    /// Current executions on a TaskManager that have not ended.
    fn alive_on(&self, taskmanager: &TaskManagerId) -> Vec<(ExecutionAttemptId, ExecutionState)> {
        let alive = self.executions.executions_on(taskmanager).map(|(attempt, execution)| (attempt, execution.state()));
        alive.filter(|(_, state)| !state.is_terminal()).collect()
    }

    /// Whether the end of the job is decided and recorded, or about to be.
    fn is_over(&self) -> bool {
        matches!(self.phase, Phase::Recording { .. } | Phase::Stopping { .. } | Phase::Ended { .. })
    }

    /// Whether `attempt` is the current execution of its subtask, runs on this TaskManager and has not ended.
    fn expects(&self, taskmanager: &TaskManagerId, attempt: ExecutionAttemptId) -> bool {
        self.executions.get(attempt).is_some_and(|execution| {
            !execution.state().is_terminal() && execution.assignment().is_some_and(|at| at.taskmanager == *taskmanager)
        })
    }

    fn send(&self, to: &TaskManagerId, command: Command, out: &mut Vec<Effect>) {
        out.push(Effect::Send { taskmanager: to.clone(), index: self.index, command });
    }

    /// Cheap things that hold after every event.
    fn assert_invariants(&self, effects: &[Effect]) {
        debug_assert!(
            !self.is_over() || !effects.iter().any(Effect::starts_something),
            "a job that is over starts nothing"
        );
        debug_assert!(
            !matches!(self.phase, Phase::Ended { .. }) || self.hosts.is_empty(),
            "an ended job has no executor left"
        );
    }
}
