//! A small world around one job: a log, a slot ledger, three TaskManagers with executors, and faults at any time.
//!
//! Everything on its way is kept in order for each pair of ends, and what is delivered next is chosen at random. Executors
//! outlive their TaskManager's connection and the leader. Each has a data port of its own, by which its TaskManager refuses what
//! was meant for the one before. After the faults everything is delivered, and then the job runs whole or has ended, and
//! nothing runs that should not.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use perennial_test_seeds::seeded;
use perennial_types::{
    AllocationId, CheckpointId, Declined, ExecutionAttemptId, ExecutionState, JobId, JobStatus, Parallelism, RequestId,
    Rescale, RescaleMove, RescaleStep, SnapshotKind, SnapshotRequest, TaskManagerId, TaskSnapshot, VertexSnapshot,
};
use proptest::prelude::*;

use super::fixture::*;
use crate::checkpoint::{self, CheckpointRecord, Snapshot, StoredCheckpoint};
use crate::execution_graph::{Assignment, Placement, Recovered};
use crate::job::*;
use crate::slot::{Fault, Ledger};

const JOB: JobId = JobId::from_bytes([7; 16]);
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Debug, Clone, Copy)]
enum Act {
    /// The oldest entry on its way is committed.
    Commit,
    /// A TaskManager takes its next command.
    Obey(usize),
    /// An executor that starts takes commands from now on.
    GetReady(usize),
    /// The job takes a TaskManager's next event.
    Hear(usize),
    /// The ledger serves the job.
    Grant,
    /// The oldest wait of a restart is over.
    Wake,
    /// An executor is killed.
    KillExecutor(usize),
    /// A connection breaks.
    Break(usize),
    /// A TaskManager that is not connected comes.
    Return(usize),
    /// A TaskManager that is not connected is given up.
    GiveUp(usize),
    /// A task fails.
    Fail(usize, bool),
    /// A task fails because it cannot reach the next TaskManager.
    Cut(usize),
    /// A TaskManager becomes unfit.
    Withdraw(usize),
    /// The input of a task ends: from now on it waits for a checkpoint.
    EndInput(usize),
    /// Another leader takes over.
    TakeOver,
    /// The same while a TaskManager passes a deployment on, so its registration lacks those tasks.
    TakeOverWhileDeploying(usize),
    /// What a TaskManager's tasks were asked to write of a checkpoint is written.
    Ack(usize),
    /// A task there cannot write it.
    Decline(usize),
    /// Metadata on its way is durable.
    Write,
    /// The oldest timer of checkpoints is over.
    Due,
    /// It waits no longer for TaskManagers.
    EndReconciliation,
    Cancel,
    /// A user wants this parallelism. The largest needs more slots than there are.
    Rescale(u32),
    /// A user wants to replace the newest rescale.
    WithdrawRescale,
    /// The newest wait for slots is over, while a rescale is under way.
    EndSlotWait,
    /// A user wants a snapshot.
    Ask(SnapshotKind),
}

fn act() -> impl Strategy<Value = Act> {
    let tm = || 0usize..3;
    prop_oneof![
        12 => Just(Act::Commit),
        20 => tm().prop_map(Act::Obey),
        10 => tm().prop_map(Act::GetReady),
        20 => tm().prop_map(Act::Hear),
        6 => Just(Act::Grant),
        4 => Just(Act::Wake),
        2 => tm().prop_map(Act::KillExecutor),
        2 => tm().prop_map(Act::Break),
        3 => tm().prop_map(Act::Return),
        1 => tm().prop_map(Act::GiveUp),
        2 => tm().prop_map(Act::EndInput),
        2 => (tm(), any::<bool>()).prop_map(|(tm, peer_lost)| Act::Fail(tm, peer_lost)),
        2 => tm().prop_map(Act::Cut),
        1 => tm().prop_map(Act::Withdraw),
        1 => Just(Act::TakeOver),
        1 => Just(Act::EndReconciliation),
        12 => tm().prop_map(Act::Ack),
        1 => tm().prop_map(Act::Decline),
        6 => Just(Act::Write),
        4 => Just(Act::Due),
        2 => (1u32..8).prop_map(Act::Rescale),
        2 => Just(Act::WithdrawRescale),
        1 => Just(Act::EndSlotWait),
        3 => asked().prop_map(Act::Ask),
    ]
}

/// Stops are rare: few acts come after one.
fn asked() -> impl Strategy<Value = SnapshotKind> {
    prop_oneof![
        6 => Just(SnapshotKind::Savepoint),
        3 => Just(SnapshotKind::FullCheckpoint),
        1 => any::<bool>().prop_map(|drain| SnapshotKind::Suspend { drain }),
    ]
}

/// A task as its executor knows it.
#[derive(Debug, Clone, Copy)]
struct Running {
    state: ExecutionState,
    input_ended: bool,
    /// The first and the newest checkpoint it has taken after that: with the end of one of them it finishes.
    last: Option<(CheckpointId, CheckpointId)>,
    /// The savepoint that it stops with, unless that comes to nothing.
    suspended: Option<CheckpointId>,
}

impl Running {
    fn is_alive(&self) -> bool {
        !self.state.is_terminal()
    }

    /// Takes its part of a checkpoint.
    fn take(&mut self, checkpoint: CheckpointId, kind: SnapshotKind) -> TaskSnapshot {
        self.input_ended |= kind == SnapshotKind::Suspend { drain: true };
        if self.input_ended {
            self.last = Some((self.last.map_or(checkpoint, |(first, _)| first), checkpoint));
        } else if kind.ends_job() {
            self.suspended = Some(checkpoint);
        }
        TaskSnapshot { finished: self.input_ended, ..TaskSnapshot::default() }
    }

    /// Whether it ends when this checkpoint is complete.
    fn ends_with(&self, completed: CheckpointId) -> bool {
        let is_last = self.last.is_some_and(|(first, newest)| (first..=newest).contains(&completed));
        self.is_alive() && (is_last || self.suspended == Some(completed))
    }

    fn update(&self, attempt: ExecutionAttemptId) -> ExecutionUpdate {
        ExecutionUpdate { input_ended: self.input_ended, ..update(attempt, self.state) }
    }
}

#[derive(Debug, Default)]
struct Tm {
    connected: bool,
    /// Counts its connections.
    session: u32,
    /// The one by which the job has heard last what it runs, or has told it something for the first time.
    heard: Option<u32>,
    /// What the executor has and knows of, when there is one.
    executor: Option<BTreeMap<ExecutionAttemptId, Running>>,
    /// Executors started so far: the number of the newest is its port.
    port: u32,
    /// How many orders to start it wait for an answer.
    starting: u32,
    commands: VecDeque<Command>,
    events: VecDeque<Event>,
    /// Attempts that ran here when the job gave this TaskManager up.
    zombies: BTreeSet<ExecutionAttemptId>,
    /// The checkpoints its executor was asked to take part in.
    asked: BTreeMap<CheckpointId, SnapshotKind>,
}

#[derive(Debug)]
struct Log {
    status: JobStatus,
    restarts: u32,
    placed: BTreeMap<(perennial_types::VertexId, u32), (Placement, bool)>,
    index: u64,
    counter: u64,
    in_flight: BTreeMap<CheckpointId, Snapshot>,
    completed: Option<Arc<StoredCheckpoint>>,
    /// The job's own checkpoints whose files are there.
    kept: Vec<CheckpointId>,
    /// What users wait for.
    asked: Vec<SnapshotRequest>,
    graph: JobGraph,
    rescale: Option<Rescale>,
    first_attempt: u32,
}

struct World {
    job: Job,
    strategy: RestartStrategy,
    tms: Vec<Tm>,
    ledger: Ledger,
    allocations: u128,
    /// The request for replacements that the ledger has not served yet.
    relocation: Option<(Vec<Assignment>, Vec<Fault>)>,
    on_its_way: VecDeque<Intent>,
    log: Log,
    waits: VecDeque<u32>,
    slot_wait: Option<u32>,
    requests: u8,
    reconciles: bool,
    /// Metadata on its way, of a savepoint with the checkpoint that it is a copy of.
    writes: VecDeque<(Snapshot, Vec<VertexSnapshot>, Option<CheckpointId>)>,
    timers: VecDeque<Timer>,
    tasks_fail_at_start: bool,
    closed: bool,
    now_ms: u64,
}

impl Tm {
    /// Has an executor that was ordered, unless one is there.
    fn start(&mut self) {
        if self.executor.is_none() {
            self.executor = Some(BTreeMap::new());
            self.port += 1;
        }
    }

    /// Where the data port of its executor listens.
    fn data_address(&self, taskmanager: &TaskManagerId) -> String {
        format!("{}:{}", taskmanager.0, self.port)
    }
}

fn index_of(name: &TaskManagerId) -> usize {
    NAMES.iter().position(|known| *known == name.0).expect("there are three TaskManagers")
}

impl Log {
    /// As the metadata log does it: what is older is subsumed by what the job can go on from, and with it who waits for that.
    fn complete(&mut self, stored: Arc<StoredCheckpoint>, retained: u32) {
        let id = stored.checkpoint();
        let taken = self.in_flight.remove(&id).expect("it is in flight");
        let subsumed = |at: &CheckpointId, older: &mut Snapshot| {
            stored.kind.is_recovery_point() && *at < id && !older.kind.is_savepoint()
        };
        let subsumed: Vec<_> = self.in_flight.extract_if(.., subsumed).map(|(_, snapshot)| snapshot).collect();
        let answered = subsumed.iter().chain([&taken]).find_map(|snapshot| snapshot.request);
        self.asked.retain(|asked| Some(asked.request) != answered);
        if stored.kind.is_recovery_point() {
            assert!(self.completed.as_ref().is_none_or(|newest| !newest.kind.ends_job()), "nothing comes after a stop");
            self.completed = Some(stored);
            self.kept.push(id);
        }
        self.kept.drain(..self.kept.len().saturating_sub(retained as usize));
    }

    fn place(&mut self, placements: impl IntoIterator<Item = Placement>) {
        for placement in placements {
            let task = (placement.attempt.vertex, placement.attempt.subtask);
            self.placed.insert(task, (placement, false));
        }
    }
}

impl World {
    fn new(shape: Shape, strategy: RestartStrategy) -> Self {
        let job = Job::new(shape.graph(), PATIENCE, strategy.clone(), every_second(), 1);
        let log = Log {
            status: JobStatus::Initializing,
            restarts: 0,
            placed: BTreeMap::new(),
            index: 1,
            counter: 0,
            in_flight: BTreeMap::new(),
            completed: None,
            kept: Vec::new(),
            asked: Vec::new(),
            graph: shape.graph(),
            rescale: None,
            first_attempt: 0,
        };
        let mut this = Self {
            job,
            strategy,
            tms: (0..3).map(|_| Tm { connected: true, ..Tm::default() }).collect(),
            ledger: Ledger::default(),
            allocations: 0,
            relocation: None,
            on_its_way: VecDeque::new(),
            log,
            waits: VecDeque::new(),
            slot_wait: None,
            requests: 0,
            reconciles: false,
            writes: VecDeque::new(),
            timers: VecDeque::new(),
            tasks_fail_at_start: false,
            closed: false,
            now_ms: 0,
        };
        for name in NAMES {
            this.ledger.register(tm(name), 2);
        }
        this.tell(Event::Start);
        this
    }

    fn tell(&mut self, event: Event) {
        if self.closed {
            return;
        }
        self.now_ms += 10;
        for effect in self.job.apply(self.now_ms, event) {
            self.perform(effect);
        }
        // SeaTunnel #10675. After the savepoint of a stop there is none to come.
        let checkpoints = self.job.checkpoints();
        let is_stopped = checkpoints.completed().is_some_and(|newest| newest.kind.ends_job());
        assert!(
            !self.job.can_checkpoint() || checkpoints.is_armed() || is_stopped,
            "it runs, and nobody will ask for a checkpoint: {:#?}",
            self.job.checkpoints()
        );
    }

    fn perform(&mut self, effect: Effect) {
        match effect {
            Effect::Record(intent) => {
                if matches!(intent, Intent::End { .. }) {
                    self.on_its_way.clear();
                }
                self.on_its_way.push_back(intent);
            }
            Effect::RequestSlots(count) => self.ledger.request(JOB, count),
            Effect::RelocateSlots { slots, faults } => self.relocation = Some((slots, faults)),
            Effect::ReleaseSlot(slot) => self.ledger.release_slot(JOB, &slot),
            Effect::ReleaseSlotsOn(name) => {
                self.ledger.release_on(JOB, &name);
                // The job has given the TaskManager up, or its executor there has stopped.
                let tm = &mut self.tms[index_of(&name)];
                let alive = tm.executor.iter().flatten().filter(|(_, task)| task.is_alive());
                tm.zombies.extend(alive.map(|(attempt, _)| *attempt).collect::<Vec<_>>());
            }
            Effect::ReleaseSlots => self.ledger.release(JOB),
            Effect::Send { taskmanager, command, index } => {
                assert!(index <= self.log.index, "told before it was committed");
                self.check_checkpoints(&command);
                if let Command::Deploy { tasks, .. } = &command {
                    self.check_deployment(tasks);
                }
                let tm = &mut self.tms[index_of(&taskmanager)];
                if tm.connected && *tm.heard.get_or_insert(tm.session) == tm.session {
                    tm.commands.push_back(command);
                }
            }
            Effect::Probe { taskmanager, data_address } => {
                let tm = &mut self.tms[index_of(&taskmanager)];
                let liveness = if tm.executor.is_some() { Liveness::Alive } else { Liveness::Gone };
                tm.events.push_back(Event::Probed { taskmanager, data_address, liveness });
            }
            Effect::SetTimer(Timer::Restart(wait), _) => self.waits.push_back(wait),
            Effect::SetTimer(Timer::Reconciliation, _) => self.reconciles = true,
            Effect::SetTimer(Timer::Slots(wait), _) => self.slot_wait = Some(wait),
            Effect::SetTimer(Timer::Checkpoint(timer), _) => self.timers.push_back(Timer::Checkpoint(timer)),
            Effect::SetTimer(timer @ (Timer::Rescale(_) | Timer::Drain(_)), _) => self.timers.push_back(timer),
            Effect::WriteMetadata { snapshot, vertices, .. } => self.writes.push_back((snapshot, vertices, None)),
            Effect::CopyCheckpoint { savepoint, of } => {
                self.writes.push_back((savepoint, of.metadata.vertices.clone(), Some(of.checkpoint())));
            }
            Effect::Close => self.closed = true,
        }
    }

    /// Nothing is told to run of which another attempt runs, except on a TaskManager that was given up.
    fn check_deployment(&self, tasks: &[Placement]) {
        for Placement { attempt: new, .. } in tasks {
            for tm in &self.tms {
                for (old, task) in tm.executor.iter().flatten() {
                    let other = (old.vertex, old.subtask) == (new.vertex, new.subtask) && old.attempt != new.attempt;
                    assert!(
                        !other || !task.is_alive() || tm.zombies.contains(old),
                        "{new} is told to run while {old} does"
                    );
                    assert!(
                        old.attempt >= self.log.first_attempt || !task.is_alive() || tm.zombies.contains(old),
                        "{new} is told to run while {old} of another parallelism does"
                    );
                }
            }
        }
    }

    /// Whatever has been told to be completed is in the log, what is to be taken is reserved, and the newest that counts is
    /// restored: never one before, whatever is on its way.
    fn check_checkpoints(&self, command: &Command) {
        let newest = self.log.completed.as_ref().map(|stored| stored.checkpoint());
        match command {
            Command::Deploy { restore, .. } => {
                assert_eq!(restore.as_ref().map(|stored| stored.checkpoint()), newest, "restored");
            }
            Command::TriggerCheckpoint { checkpoint, .. } => {
                assert!(self.log.in_flight.contains_key(checkpoint), "{checkpoint} is taken and not reserved");
            }
            Command::NotifyCheckpoint { completed, aborted } => {
                assert_eq!(*completed, newest, "told to be completed");
                // The leader of a job that ends completes nothing more, and its successor nothing that was in flight before it.
                let ends = matches!(self.job.phase, Phase::Ending { .. } | Phase::Recording { .. });
                let is_over = |aborted| !self.log.in_flight.contains_key(aborted);
                assert!(ends || aborted.iter().all(is_over), "told to be aborted");
            }
            Command::StartExecutor | Command::Cancel { .. } | Command::StopExecutor => {}
        }
    }

    fn commit(&mut self) {
        let Some(intent) = self.on_its_way.pop_front() else { return };
        self.log.index += 1;
        let (kind, log, checkpoints) = (intent.kind(), &mut self.log, self.job.checkpoints());
        let set = |log: &mut Log, status: JobStatus| {
            if log.status == JobStatus::Cancelling {
                return;
            }
            assert!(log.status == status || log.status.may_become(status), "{} -> {status}", log.status);
            log.restarts += u32::from(status == JobStatus::Restarting && log.status != status);
            log.status = status;
        };
        match intent {
            Intent::Placement(placements) => log.place(placements),
            Intent::Deployment => set(log, JobStatus::Created),
            Intent::Running => set(log, JobStatus::Running),
            Intent::Restarting { .. } => set(log, JobStatus::Restarting),
            Intent::Failing { .. } => set(log, JobStatus::Failing),
            Intent::FinishExecutions { attempts } => {
                for (placement, finished) in log.placed.values_mut() {
                    *finished |= attempts.contains(&placement.attempt);
                }
            }
            Intent::ReserveCheckpoint(snapshot) => {
                assert_eq!(snapshot.checkpoint.0, log.counter + 1, "every number is the next");
                let asked = |request| log.asked.iter().any(|asked| Some(asked.request) == request);
                assert!(snapshot.request.is_none() || asked(snapshot.request), "it was answered before");
                log.counter = snapshot.checkpoint.0;
                log.in_flight.insert(snapshot.checkpoint, snapshot);
            }
            Intent::CompleteCheckpoint(stored) => {
                let retained = checkpoints.retained(stored.checkpoint(), 1);
                log.complete(stored, retained);
            }
            Intent::AbortCheckpoint { checkpoint, fails, .. } => {
                log.in_flight.remove(&checkpoint);
                log.asked.retain(|asked| Some(asked.request) != fails);
            }
            Intent::RestartCount(count) => log.restarts = log.restarts.max(count),
            Intent::Exceptions => {}
            Intent::Rescale { request, advance } => {
                let rescale = log.rescale.as_mut().expect("there is a wish");
                assert_eq!(rescale.request, request);
                match advance {
                    RescaleMove::Stop { back } => {
                        let from = if back.is_some() { RescaleStep::Reshaped } else { RescaleStep::Wanted };
                        assert_eq!(rescale.step, from);
                        if back.is_some() {
                            assert!(rescale.given_up.is_none(), "there is no way back");
                            (rescale.wanted, rescale.before) = (rescale.before.clone(), rescale.wanted.clone());
                            rescale.given_up = back;
                        }
                        rescale.step = RescaleStep::Stopping;
                        // It counts as no restart.
                        if log.status.may_become(JobStatus::Restarting) {
                            log.status = JobStatus::Restarting;
                        }
                    }
                    RescaleMove::Reshape { first_attempt } => {
                        assert_eq!(rescale.step, RescaleStep::Stopping);
                        assert!(first_attempt > log.first_attempt, "attempts are used once");
                        log.graph.set_parallelism(&rescale.wanted);
                        log.first_attempt = first_attempt;
                        log.placed.clear();
                        rescale.step = RescaleStep::Reshaped;
                    }
                    RescaleMove::GiveUp { reason } => {
                        assert!(matches!(rescale.step, RescaleStep::Wanted | RescaleStep::Reshaped), "{rescale:?}");
                        (rescale.step, rescale.given_up) = (RescaleStep::Done, Some(reason));
                    }
                    RescaleMove::Finish => {
                        assert_eq!(rescale.step, RescaleStep::Reshaped);
                        rescale.step = RescaleStep::Done;
                        set(log, JobStatus::Running);
                    }
                }
            }
            Intent::End { status, .. } => {
                let is_last = log.completed.as_ref().is_some_and(|newest| newest.is_last());
                assert!(status != JobStatus::Finished || is_last, "what was written last is in no checkpoint");
                log.status = status;
                log.asked.clear();
            }
        }
        let index = log.index;
        self.tell(Event::Recorded { kind, index });
    }

    fn obey(&mut self, at: usize) {
        let taskmanager = tm(NAMES[at]);
        let tm = &mut self.tms[at];
        let Some(command) = tm.commands.pop_front() else { return };
        let (kind, address) = (command.kind(), tm.data_address(&taskmanager));
        let said =
            |attempt, state| Event::Execution { taskmanager: taskmanager.clone(), update: update(attempt, state) };
        match (command, &mut tm.executor) {
            (Command::StartExecutor, None) => {
                tm.starting += 1;
                return;
            }
            (Command::StartExecutor, Some(_)) => {
                let data_address = address;
                tm.events.push_back(Event::ExecutorReady { taskmanager, data_address });
                return;
            }
            (Command::Deploy { .. }, None) => {
                let reason = "the executor is not ready".to_owned();
                tm.events.push_back(Event::CommandFailed { taskmanager, command: kind, reason });
                return;
            }
            (Command::Deploy { executors, .. }, Some(_)) if !executors.contains(&(taskmanager.clone(), address)) => {
                let reason = "it is meant for an earlier executor".to_owned();
                tm.events.push_back(Event::CommandFailed { taskmanager, command: kind, reason });
                return;
            }
            (Command::Deploy { tasks, restore, .. }, Some(executor)) => {
                for task in tasks {
                    if executor.contains_key(&task.attempt) {
                        continue;
                    }
                    let assigned = restore.as_ref().map(|stored| {
                        checkpoint::StateAssigner::default()
                            .assign(stored, &self.log.graph, task.attempt)
                            .expect("the checkpoint fits the graph")
                    });
                    let same = |old: &ExecutionAttemptId| {
                        (old.vertex, old.subtask) == (task.attempt.vertex, task.attempt.subtask)
                    };
                    executor.retain(|old, task| !same(old) || task.is_alive());
                    let finished = assigned.is_some_and(|restore| restore.finished);
                    let state = match (finished, self.tasks_fail_at_start) {
                        (true, _) => ExecutionState::Finished,
                        (false, true) => ExecutionState::Failed,
                        (false, false) => ExecutionState::Running,
                    };
                    let (last, suspended) = (None, None);
                    executor.insert(task.attempt, Running { state, input_ended: finished, last, suspended });
                    tm.events.push_back(said(task.attempt, ExecutionState::Running));
                    if state.is_terminal() {
                        tm.events.push_back(said(task.attempt, state));
                    }
                }
            }
            (Command::Cancel { attempts }, Some(executor)) => {
                for attempt in attempts {
                    if let Some(task) = executor.get_mut(&attempt).filter(|task| task.is_alive()) {
                        task.state = ExecutionState::Canceled;
                        tm.events.push_back(said(attempt, ExecutionState::Canceled));
                    }
                }
            }
            (Command::Cancel { .. } | Command::TriggerCheckpoint { .. } | Command::NotifyCheckpoint { .. }, None) => {}
            (Command::TriggerCheckpoint { checkpoint, kind, .. }, Some(executor)) => {
                tm.asked.insert(checkpoint, kind);
                // Another one is taken, so the last one has come to nothing.
                executor.values_mut().for_each(|task| task.suspended = None);
            }
            (Command::NotifyCheckpoint { completed, aborted }, Some(executor)) => {
                let is_over = |asked: &CheckpointId, kind: &SnapshotKind| {
                    aborted.contains(asked) || (Some(*asked) <= completed && !kind.is_savepoint())
                };
                tm.asked.retain(|asked, kind| !is_over(asked, kind));
                for (attempt, task) in executor.iter_mut() {
                    task.suspended = task.suspended.filter(|suspended| !aborted.contains(suspended));
                    if completed.is_some_and(|completed| task.ends_with(completed)) {
                        task.state = ExecutionState::Finished;
                        tm.events.push_back(said(*attempt, task.state));
                    }
                }
            }
            (Command::StopExecutor, executor) => {
                *executor = None;
                for _ in 0..std::mem::take(&mut tm.starting) {
                    let (taskmanager, reason) = (taskmanager.clone(), "it was stopped".to_owned());
                    let command = CommandKind::StartExecutor;
                    tm.events.push_back(Event::CommandFailed { taskmanager, command, reason });
                }
            }
        }
        tm.events.push_back(Event::CommandDone { taskmanager, command: kind });
    }

    fn get_ready(&mut self, at: usize) {
        let tm = &mut self.tms[at];
        if tm.starting == 0 {
            return;
        }
        tm.start();
        for _ in 0..std::mem::take(&mut tm.starting) {
            let taskmanager = super::fixture::tm(NAMES[at]);
            let data_address = tm.data_address(&taskmanager);
            if tm.connected {
                tm.events.push_back(Event::ExecutorReady { taskmanager, data_address });
            }
        }
    }

    fn hear(&mut self, at: usize) {
        let tm = &mut self.tms[at];
        let Some(event) = tm.events.pop_front() else { return };
        if matches!(event, Event::TaskManagerHere { .. }) {
            // Of an earlier connection nothing is left to be heard.
            tm.heard = Some(tm.session);
            if self.closed {
                // No job owns what it has: its JobMaster or the Dispatcher stops it.
                tm.executor = None;
            }
        }
        self.tell(event);
    }

    /// Tasks of an executor answer for the oldest checkpoint it was asked for.
    fn answer(&mut self, at: usize, result: Result<(), Declined>) {
        let taskmanager = tm(NAMES[at]);
        let Tm { executor, asked, events, connected, .. } = &mut self.tms[at];
        let Some((checkpoint, kind)) = asked.pop_first() else { return };
        for (attempt, task) in executor.iter_mut().flatten().filter(|(_, task)| task.is_alive()) {
            let had_ended = task.input_ended;
            let result = result.clone().map(|()| task.take(checkpoint, kind));
            if !*connected {
                continue;
            }
            if task.input_ended && !had_ended {
                let (taskmanager, update) = (taskmanager.clone(), task.update(*attempt));
                events.push_back(Event::Execution { taskmanager, update });
            }
            events.push_back(Event::Snapshot {
                taskmanager: taskmanager.clone(),
                attempt: *attempt,
                checkpoint,
                result,
            });
        }
    }

    fn write(&mut self) {
        if let Some((Snapshot { checkpoint, kind, .. }, vertices, of)) = self.writes.pop_front() {
            let is_wanted = self.log.in_flight.contains_key(&checkpoint);
            let is_there = of.is_none_or(|of| self.log.kept.contains(&of));
            assert!(is_there || !is_wanted, "{of:?} is deleted while {checkpoint} is made of it");
            let mut stored = (*stored(checkpoint)).clone();
            (stored.kind, stored.metadata.kind, stored.metadata.vertices) = (kind, kind, vertices);
            self.tell(Event::MetadataWritten { checkpoint, result: Ok(Arc::new(stored)) });
        }
    }

    fn due(&mut self) {
        if let Some(timer) = self.timers.pop_front() {
            self.tell(Event::TimerFired(timer));
        }
    }

    fn grant(&mut self) {
        if let Some((slots, faults)) = self.relocation.take() {
            let moves = self.ledger.relocate(JOB, &slots, &faults, || {
                self.allocations += 1;
                AllocationId::from_bytes(self.allocations.to_be_bytes())
            });
            self.tell(Event::SlotsRelocated(moves));
        }
        let allocations = &mut self.allocations;
        let grants = self.ledger.grant(|| {
            *allocations += 1;
            AllocationId::from_bytes(allocations.to_be_bytes())
        });
        for grant in grants {
            self.tell(Event::SlotsGranted(grant.slots));
        }
    }

    fn wake(&mut self) {
        if let Some(wait) = self.waits.pop_front() {
            self.tell(Event::TimerFired(Timer::Restart(wait)));
        }
    }

    fn disconnect(&mut self, at: usize) {
        let tm = &mut self.tms[at];
        tm.connected = false;
        tm.asked.clear();
        tm.commands.clear();
        tm.events.clear();
        // Answers go with the stream by which the orders came; the executor starts all the same.
        if std::mem::take(&mut tm.starting) > 0 {
            tm.start();
        }
        self.ledger.lose(&TaskManagerId(NAMES[at].to_owned()));
    }

    fn come(&mut self, at: usize) {
        let taskmanager = tm(NAMES[at]);
        self.ledger.register(taskmanager.clone(), 2);
        let tm = &mut self.tms[at];
        tm.connected = true;
        tm.session += 1;
        let executor = tm.executor.as_ref().map(|executions| ExecutorState {
            data_address: tm.data_address(&taskmanager),
            executions: executions.iter().map(|(attempt, task)| task.update(*attempt)).collect(),
        });
        tm.events.push_back(Event::TaskManagerHere { taskmanager, executor });
    }

    fn act(&mut self, act: Act) {
        match act {
            Act::Commit => self.commit(),
            Act::Obey(at) => self.obey(at),
            Act::GetReady(at) => self.get_ready(at),
            Act::Hear(at) => self.hear(at),
            Act::Grant => self.grant(),
            Act::Wake => self.wake(),
            Act::KillExecutor(at) => {
                let tm = &mut self.tms[at];
                if tm.executor.take().is_some() && tm.connected {
                    let (taskmanager, cause) = (TaskManagerId(NAMES[at].to_owned()), "killed".to_owned());
                    tm.events.push_back(Event::ExecutorLost { taskmanager, cause, own_doing: false });
                }
            }
            Act::Break(at) if self.tms[at].connected => {
                self.disconnect(at);
                self.tms[at].events.push_back(Event::TaskManagerDetached { taskmanager: tm(NAMES[at]) });
            }
            Act::Return(at) if !self.tms[at].connected => self.come(at),
            Act::GiveUp(at) if !self.tms[at].connected => {
                let (taskmanager, reason) = (tm(NAMES[at]), "silent".to_owned());
                self.tms[at].events.push_back(Event::TaskManagerLost { taskmanager, reason });
            }
            Act::Fail(at, peer_lost) => self.change(at, |task, update| {
                task.state = ExecutionState::Failed;
                ExecutionUpdate { peer_lost, ..update(task) }
            }),
            Act::Cut(at) => self.change(at, |task, update| {
                task.state = ExecutionState::Failed;
                ExecutionUpdate { peer_lost: true, unreachable: Some(tm(NAMES[(at + 1) % 3])), ..update(task) }
            }),
            Act::Withdraw(at) => self.tell(Event::TaskManagerWithdrawn { taskmanager: tm(NAMES[at]) }),
            Act::EndInput(at) => self.change(at, |task, update| {
                task.input_ended = true;
                update(task)
            }),
            Act::Ack(at) => self.answer(at, Ok(())),
            Act::Decline(at) => self.answer(at, Err(Declined::Failed("no space".to_owned()))),
            Act::Write => self.write(),
            Act::Due => self.due(),
            Act::TakeOver => self.take_over(),
            Act::TakeOverWhileDeploying(at) => self.take_over_while_deploying(at),
            Act::EndReconciliation if std::mem::take(&mut self.reconciles) => {
                self.tell(Event::TimerFired(Timer::Reconciliation));
            }
            Act::Cancel => {
                self.log.index += 1;
                if !self.log.status.is_globally_terminal() {
                    self.log.status = JobStatus::Cancelling;
                }
                let index = self.log.index;
                self.tell(Event::CancelRequested { index });
            }
            Act::Rescale(parallelism) => self.want(parallelism),
            Act::EndSlotWait if self.job.rescaling.is_some() => {
                if let Some(wait) = self.slot_wait.take() {
                    self.tell(Event::TimerFired(Timer::Slots(wait)));
                }
            }
            Act::EndSlotWait => {}
            Act::WithdrawRescale => {
                if let Some(Rescale { request, step, .. }) = self.log.rescale {
                    self.tell(Event::RescaleWithdrawn { request, step });
                }
            }
            Act::Ask(kind) => self.ask(kind),
            Act::Break(_) | Act::Return(_) | Act::GiveUp(_) | Act::EndReconciliation => {}
        }
    }

    /// That a user wants a snapshot is committed.
    fn ask(&mut self, kind: SnapshotKind) {
        if self.log.status.is_globally_terminal() {
            return;
        }
        self.requests += 1;
        let request = RequestId::from_bytes([self.requests; 16]);
        let directory = kind.is_savepoint().then(|| "/s".to_owned());
        let asked = SnapshotRequest { request, kind, directory, salt: 1 };
        self.log.index += 1;
        self.log.asked.push(asked.clone());
        self.tell(Event::SnapshotRequested(asked));
    }

    /// A user's wish is committed, if there is none under way.
    fn want(&mut self, parallelism: u32) {
        let log = &mut self.log;
        let under_way = log.rescale.as_ref().is_some_and(Rescale::is_under_way);
        let ends = matches!(log.status, JobStatus::Cancelling | JobStatus::Failing);
        if under_way || ends || log.status.is_globally_terminal() {
            return;
        }
        self.requests += 1;
        let wanted = log.graph.at_parallelism(&Parallelism::Job(parallelism)).expect("it is possible");
        let before = log.graph.parallelism();
        let step = if wanted == before { RescaleStep::Done } else { RescaleStep::Wanted };
        let request = RequestId::from_bytes([self.requests; 16]);
        let wish = Rescale { request, wanted, before, step, given_up: None, at_ms: 1 };
        log.rescale = Some(wish.clone());
        log.index += 1;
        let index = log.index;
        self.tell(Event::RescaleRequested { index, wish });
    }

    /// Something happens to the first task there whose input has not ended, or else to the first that is alive.
    fn change(
        &mut self,
        at: usize,
        change: impl FnOnce(&mut Running, &dyn Fn(&Running) -> ExecutionUpdate) -> ExecutionUpdate,
    ) {
        let taskmanager = tm(NAMES[at]);
        let Tm { executor, events, connected, .. } = &mut self.tms[at];
        let alive = executor.iter_mut().flatten().filter(|(_, task)| task.is_alive());
        if let Some((attempt, task)) = alive.min_by_key(|(_, task)| task.input_ended) {
            let update = change(task, &|task| task.update(*attempt));
            if *connected {
                events.push_back(Event::Execution { taskmanager, update });
            }
        }
    }

    fn take_over_while_deploying(&mut self, at: usize) {
        let Some(deploy @ Command::Deploy { .. }) = self.tms[at].commands.front().cloned() else { return };
        self.take_over();
        self.tms[at].commands.push_front(deploy);
        self.obey(at);
        // The answer goes to the previous leader.
        self.tms[at].events.pop_back();
    }

    fn take_over(&mut self) {
        self.relocation = None;
        if self.log.status.is_globally_terminal() {
            return;
        }
        // A placement may have several entries, and the old leader may have written some of them.
        if let (Some(Intent::Placement(placements)), true) =
            (self.on_its_way.pop_front(), self.log.index.is_multiple_of(2))
        {
            let written = placements.len() / 2;
            self.log.place(placements.into_iter().take(written));
        }
        (self.on_its_way, self.waits, self.reconciles) = Default::default();
        (self.writes, self.timers) = Default::default();
        let executions: Vec<Recovered> = self
            .log
            .placed
            .values()
            .map(|(Placement { attempt, assignment }, finished)| Recovered {
                attempt: *attempt,
                assignment: assignment.clone(),
                finished: *finished,
            })
            .collect();
        let promises = executions.iter().map(|placed| (JOB, placed.assignment.clone(), placed.finished));
        let (ledger, lost_slots) = Ledger::recover(promises.collect());
        self.ledger = ledger;
        let record = Record {
            status: self.log.status,
            failure: None,
            cancel_requested: false,
            executions,
            lost_slots,
            deployed_ms: Some(1),
            restarted_ms: None,
            restarts: self.log.restarts,
            checkpoints: CheckpointRecord {
                counter: self.log.counter,
                in_flight: self.log.in_flight.keys().copied().collect(),
                completed: self.log.completed.clone(),
                requests: self.log.asked.clone(),
            },
            rescale: self.log.rescale.clone().map(|rescale| (rescale, self.log.first_attempt)),
            index: self.log.index,
        };
        let strategy = self.strategy.clone();
        self.slot_wait = None;
        self.job = Job::recover(self.log.graph.clone(), PATIENCE, strategy, every_second(), record);
        for at in 0..3 {
            self.tms[at].heard = None;
            let here = self.tms[at].connected;
            self.disconnect(at);
            if here {
                self.come(at);
            }
        }
        self.tell(Event::Start);
    }

    /// No more faults: everything that is on its way arrives, everybody comes, every wait ends.
    fn heal(&mut self) {
        for at in 0..3 {
            self.act(Act::Return(at));
        }
        for _ in 0..10_000 {
            for at in 0..3 {
                self.hear(at);
                self.obey(at);
                self.get_ready(at);
                self.act(Act::Ack(at));
            }
            self.commit();
            self.write();
            self.grant();
            let said = |tm: &Tm| tm.commands.is_empty() && tm.events.is_empty() && tm.starting == 0;
            let quiet = self.tms.iter().all(|tm| said(tm) && tm.asked.is_empty());
            if quiet && self.on_its_way.is_empty() && self.writes.is_empty() && self.relocation.is_none() {
                if self.waits.is_empty() {
                    return;
                }
                self.wake();
            }
        }
        panic!("it never comes to rest");
    }

    /// Time goes by, without faults, until this is so or nothing waits for a time. There is an end to that.
    fn pass(&mut self, until: impl Fn(&Self) -> bool) {
        for _ in 0..1_000 {
            if until(self) || self.timers.is_empty() {
                return;
            }
            self.act(Act::Due);
            self.heal();
        }
        panic!("time goes by and nothing comes of it: {:#?}", self.job);
    }

    fn alive(&self) -> BTreeSet<(TaskManagerId, ExecutionAttemptId)> {
        let tms = self.tms.iter().zip(NAMES);
        let all = tms.flat_map(|(at, name)| at.executor.iter().flatten().map(move |one| (tm(name), one)));
        all.filter(|(_, (_, task))| task.is_alive()).map(|(name, (attempt, _))| (name, *attempt)).collect()
    }
}

/// Runs the acts, heals, and checks that the job runs whole or is over; then has its inputs end or cancels it.
fn check_world(shape: Shape, strategy: RestartStrategy, ends: bool, acts: Vec<Act>) -> Result<(), TestCaseError> {
    let mut world = World::new(shape, strategy);
    for act in acts {
        world.act(act);
    }
    world.heal();
    let alive = world.alive();
    if world.closed {
        prop_assert!(world.log.status.is_globally_terminal());
        prop_assert!(alive.is_empty(), "{:?} run after the end", alive);
        return Ok(());
    }
    prop_assert_eq!(world.job.status(), JobStatus::Running, "{:#?}", world.job);
    prop_assert_eq!(world.log.status, JobStatus::Running);
    prop_assert_eq!(world.log.restarts, world.job.restarts(), "what is shown survives a take-over");
    prop_assert!(world.log.asked.is_empty(), "a user waits for ever: {:#?}", world.job.checkpoints());
    let expected: BTreeSet<_> = world
        .job
        .executions()
        .executions()
        .filter(|(_, execution)| execution.state() != ExecutionState::Finished)
        .map(|(attempt, execution)| (execution.assignment().unwrap().taskmanager.clone(), attempt))
        .collect();
    prop_assert_eq!(alive, expected, "what runs is what should run");
    let held: BTreeSet<_> = world.ledger.holdings().map(|(_, at)| at.allocation).collect();
    for at in world.job.held.iter().flatten() {
        prop_assert!(held.contains(&at.allocation), "{:?} is not held", at);
    }
    let before = world.log.completed.as_ref().map(|stored| stored.checkpoint());
    world.pass(|world| world.log.completed.as_ref().map(|stored| stored.checkpoint()) > before);
    let after = world.log.completed.as_ref().map(|stored| stored.checkpoint());
    prop_assert!(after > before, "no checkpoint after {:?}: {:#?}", before, world.job.checkpoints());
    prop_assert_eq!(&**world.job.graph(), &world.log.graph);
    match &world.log.rescale {
        Some(rescale) if rescale.is_under_way() => {
            prop_assert!(world.job.slots_for_rescale() > 0, "a rescale stands still: {:#?}", world.job);
        }
        Some(rescale) => {
            let now = if rescale.given_up.is_some() && rescale.wanted != world.log.graph.parallelism() {
                &rescale.before
            } else {
                &rescale.wanted
            };
            prop_assert_eq!(now, &world.log.graph.parallelism());
        }
        None => {}
    }
    if ends {
        for at in [0, 0, 1, 1, 2, 2] {
            world.act(Act::EndInput(at));
        }
        world.heal();
        // One that failed is repeated when its time has come.
        world.pass(|world| world.closed);
        prop_assert_eq!(world.log.status, JobStatus::Finished, "{:#?}", world.job);
    }
    world.act(Act::Cancel);
    world.heal();
    prop_assert!(world.closed && world.alive().is_empty(), "{:#?}", world.job);
    prop_assert_eq!(world.ledger.holdings().count(), 0, "slots are given back");
    Ok(())
}

proptest! {
    #![proptest_config(seeded(2000))]

    #[test]
    #[ignore = "slow: takes several CPU-seconds"]
    fn a_job_whose_tasks_fail_at_their_start_ends_whenever_the_leader_changes(
        joined in any::<bool>(),
        acts in proptest::collection::vec(
            prop_oneof![30 => act(), 1 => Just(Act::TakeOver), 4 => (0usize..3).prop_map(Act::TakeOverWhileDeploying)],
            0..200,
        ),
    ) {
        let mut world = World::new(if joined { Shape::Joined } else { Shape::Apart }, losses_only());
        world.tasks_fail_at_start = true;
        for act in acts {
            world.act(act);
        }
        world.heal();
        prop_assert_eq!(world.log.status, JobStatus::Failed, "{:#?}", world.job);
        prop_assert!(world.closed, "{:#?}", world.job);
    }

    #[test]
    #[ignore = "slow: takes several CPU-seconds"]
    fn whatever_happens_a_job_comes_to_rest_and_runs_nothing_twice(
        joined in any::<bool>(),
        patient in any::<bool>(),
        ends in any::<bool>(),
        acts in proptest::collection::vec(act(), 0..200),
    ) {
        let shape = if joined { Shape::Joined } else { Shape::Apart };
        check_world(shape, if patient { always() } else { losses_only() }, ends, acts)?;
    }
}
