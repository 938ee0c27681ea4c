//! What a [`VertexFactory`](crate::VertexFactory) builds its chain with.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use perennial_exchange::{Cork, Counters, EventTime, OutChannel, Room, Route, WriteError, Writer, WriterControl};
use perennial_state::{Budget, Run, SpillDirectory, StateHome};
use perennial_storage::StorageResolver;
use perennial_types::{KeyGroupRange, MaxParallelism, OperatorId, OperatorInfo, Record, TaskRestore};

use crate::batch::BatchLimit;
use crate::chain_thread::ChainThread;
use crate::event_time::{PausedSplits, StartingTask, WatermarkGroups};
use crate::lease::Leases;
use crate::settings::TaskSettings;
use crate::{
    ChainEvent, OperatorMeters, OperatorState, Output, Restored, RuntimeContext, StateContext, TaskClock, TaskContext,
    TaskError, TaskMeters, Waker, pacing,
};

/// Says that an operator has more than it can work off: the task reads nothing until all of them have room. Only its own thread says so.
#[derive(Debug, Default)]
pub struct Hold {
    held: Arc<AtomicUsize>,
    is_set: bool,
}

impl Hold {
    /// Whether the task has to wait for this operator.
    pub fn set(&mut self, hold: bool) {
        match (self.is_set, hold) {
            (false, true) => self.held.fetch_add(1, Ordering::Relaxed),
            (true, false) => self.held.fetch_sub(1, Ordering::Relaxed),
            _ => return,
        };
        self.is_set = hold;
    }
}

/// An exchange as the task holds it.
pub(crate) type SharedWriter = Arc<Mutex<dyn WriterControl>>;

/// The channels of one out-edge of a subtask.
pub(crate) struct OutEdge {
    /// Its index in the JobGraph.
    pub(crate) index: usize,
    /// One per connected subtask of the consumer, in their order.
    pub(crate) channels: Vec<OutChannel>,
    /// Key groups of the consumer.
    pub(crate) max_parallelism: MaxParallelism,
    /// Each channel gets one of so many equal shares of its gate's memory budget.
    pub(crate) gate_channels: usize,
}

/// Gives the chain of one subtask what it needs of its surroundings.
pub struct TaskBuilder {
    /// Which subtask is built.
    pub context: TaskContext,
    edges: Vec<OutEdge>,
    settings: TaskSettings,
    meters: Arc<TaskMeters>,
    /// The checkpoint to go on from.
    restore: Option<Arc<TaskRestore>>,
    resolver: StorageResolver,
    /// The budget of its slot, and where stores spill.
    memory: Option<(Arc<Budget>, Arc<SpillDirectory>)>,
    run_version_max: u32,
    clock: TaskClock,
    room: Arc<Room>,
    writers: Vec<SharedWriter>,
    threads: RefCell<Vec<ChainThread>>,
    held: Arc<AtomicUsize>,
    paused: Arc<AtomicUsize>,
    ended: Arc<AtomicBool>,
    /// Dropped with the builder, when the chain has joined its watermark groups.
    pub(crate) starting: StartingTask,
    /// Whether the task reads from exchanges.
    pub(crate) has_gate: bool,
    paused_splits: Arc<PausedSplits>,
    leases: Option<Arc<Leases>>,
}

impl TaskBuilder {
    pub(crate) fn new(
        context: TaskContext,
        edges: Vec<OutEdge>,
        settings: TaskSettings,
        meters: Arc<TaskMeters>,
        restore: Option<Arc<TaskRestore>>,
        room: Arc<Room>,
    ) -> Self {
        let (clock, writers, threads) = (TaskClock::new(), Vec::new(), RefCell::default());
        let (held, ended, resolver) = (Arc::default(), Arc::default(), StorageResolver::default());
        Self {
            context,
            edges,
            settings,
            meters,
            restore,
            resolver,
            memory: None,
            run_version_max: Run::VERSION,
            clock,
            room,
            writers,
            threads,
            held,
            paused: Arc::default(),
            ended,
            starting: WatermarkGroups::default().starting_task(),
            has_gate: false,
            paused_splits: Arc::default(),
            leases: None,
        }
    }

    /// With the places of its process, where the files of the checkpoint lie.
    pub(crate) fn with_resolver(self, resolver: StorageResolver) -> Self {
        Self { resolver, ..self }
    }

    /// With the watermark groups of its process.
    pub(crate) fn with_watermark_groups(self, groups: &WatermarkGroups, has_gate: bool) -> Self {
        Self { starting: groups.starting_task(), has_gate, ..self }
    }

    /// With the leases of its executor, if it runs in a cluster.
    pub(crate) fn with_leases(self, leases: Option<Arc<Leases>>) -> Self {
        Self { leases, ..self }
    }

    /// With a limit to the memory of its state.
    pub(crate) fn with_memory(self, memory: (Arc<Budget>, Arc<SpillDirectory>)) -> Self {
        Self { memory: Some(memory), ..self }
    }

    /// With the newest version of runs that its JobManagers read.
    pub(crate) fn with_run_version_max(self, run_version_max: u32) -> Self {
        Self { run_version_max, ..self }
    }

    pub(crate) fn batch_limit(&self) -> BatchLimit {
        BatchLimit::new(self.memory.as_ref().map(|(budget, _)| Arc::clone(budget)), self.restore.is_some())
    }

    /// With another clock than that of the machine.
    pub(crate) fn with_clock(self, clock: TaskClock) -> Self {
        Self { clock, ..self }
    }

    /// The end of the chain that writes to an exchange: `edge` is its index in
    /// [`JobGraph::edges`](perennial_types::JobGraph::edges).
    ///
    /// Called once for each out-edge of the vertex; a second time, or for an edge of another vertex, is
    /// [`TaskError::WrongJob`].
    pub fn exchange<T: Record>(&mut self, edge: usize, route: Route<T>) -> Result<Box<dyn Output<T>>, TaskError> {
        let OutEdge { channels, max_parallelism, gate_channels, .. } = self.take_edge(edge)?;
        let mut writer = Writer::new(channels, route, max_parallelism, self.settings.writer, self.counters());
        // A test with a standing clock takes the same course each time.
        if !self.clock.stands() {
            writer = writer.with_gate_channels(gate_channels).with_watermark_interval(self.settings.watermark_interval);
        }
        let writer = Arc::new(Mutex::new(writer));
        self.writers.push(Arc::clone(&writer) as SharedWriter);
        Ok(Box::new(ExchangeOutput {
            writer,
            room: Arc::clone(&self.room),
            vertex_name: self.context.vertex_name.clone(),
        }))
    }

    fn take_edge(&mut self, edge: usize) -> Result<OutEdge, TaskError> {
        match self.edges.iter().position(|of| of.index == edge) {
            Some(at) => Ok(self.edges.swap_remove(at)),
            None => {
                let name = &self.context.vertex_name;
                let reason =
                    format!("`{name}` writes to edge {edge} of the job graph, which is not one of its outputs");
                Err(TaskError::WrongJob { reason })
            }
        }
    }

    /// What an operator with state is built with. `name` is for errors.
    ///
    /// Opens the files of its state, if there are any: to be called where the chain is built.
    pub fn state_of(&self, operator: &OperatorInfo, name: &str) -> Result<StateContext, TaskError> {
        let mut of = StateContext::of(operator, name);
        of.meters = self.operator(operator.id);
        let TaskContext { attempt, parallelism, max_parallelism, .. } = self.context;
        let groups = KeyGroupRange::of_subtask(attempt.subtask, max_parallelism, parallelism);
        let (budget, directory) = self.memory.clone().unwrap_or((of.home.budget, of.home.directory));
        let run_version = self.run_version_max.clamp(1, Run::VERSION);
        of.home = StateHome { budget, directory, groups, max_parallelism, meter: of.home.meter, run_version };
        let restore = self.restore.as_ref().and_then(|all| {
            let of = all.operators.iter().find(|one| one.operator == operator.id)?;
            Some((all, of))
        });
        if let Some((all, restore)) = restore {
            let state = OperatorState::open(&self.resolver, restore, all.checkpoint, groups);
            let mut state = state.map_err(|error| of.error(error))?;
            (state.job_went_on, state.origin) = (all.job_went_on, all.origin.clone());
            of.restored = Restored::From(state);
        }
        Ok(of)
    }

    /// Counters of the subtask. A sink adds what it wrote to `records_out`, once per batch; exchanges count by themselves.
    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(self.meters.counters())
    }

    /// What is measured of the subtask.
    pub(crate) fn meters(&self) -> Arc<TaskMeters> {
        Arc::clone(&self.meters)
    }

    /// What is measured of an operator of the chain.
    pub fn operator(&self, operator: OperatorId) -> Arc<OperatorMeters> {
        self.meters.operator(operator)
    }

    /// Processing time of the subtask.
    pub fn clock(&self) -> TaskClock {
        self.clock.clone()
    }

    /// What the code of an operator may use of its surroundings.
    pub fn runtime_context(&self, operator: OperatorId) -> RuntimeContext {
        let waker = Waker::new(self.clock(), Arc::clone(&self.room));
        let context = RuntimeContext::new(self.context.clone(), operator, self.operator(operator).own.clone(), waker);
        context
            .ending_with(Arc::clone(&self.ended))
            .with_paused_splits(Arc::clone(&self.paused_splits))
            .with_leases(self.leases.clone())
            .with_state_memory(self.memory.as_ref().map_or(u64::MAX, |(budget, _)| budget.limit()))
    }

    /// Has the end of a chain run on a thread of its own, where `build` makes it with the clock of that thread.
    pub fn on_own_thread<T: Send + 'static>(
        &self,
        name: &str,
        build: impl FnOnce(TaskClock) -> Result<Box<dyn Output<T>>, TaskError> + Send + 'static,
    ) -> Result<Box<dyn Output<T>>, TaskError> {
        let (thread, output) = ChainThread::start(name, Arc::clone(&self.room), Arc::clone(&self.ended), build)?;
        self.threads.borrow_mut().push(thread);
        Ok(output)
    }

    /// For an operator that may have to keep the task from reading.
    pub fn hold(&self) -> Hold {
        Hold { held: Arc::clone(&self.held), is_set: false }
    }

    /// Operators that keep the task from reading.
    pub(crate) fn held(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.held)
    }

    /// For an operator that may have to pause the task's source. Barriers still pass, and the time counts as idle.
    pub fn pause(&self) -> Hold {
        Hold { held: Arc::clone(&self.paused), is_set: false }
    }

    /// Operators that pause the task's source.
    pub(crate) fn paused(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.paused)
    }

    /// What says that the task has ended, once it is set.
    pub(crate) fn ended(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.ended)
    }

    /// The room of the task in front of its exchanges and threads.
    pub(crate) fn room(&self) -> &Arc<Room> {
        &self.room
    }

    /// Channels of all exchanges that the chain has not asked for yet.
    pub(crate) fn out_channels(&self) -> u32 {
        u32::try_from(self.edges.iter().map(|edge| edge.channels.len()).sum::<usize>()).unwrap_or(u32::MAX)
    }

    /// Whether the chain was finished in the checkpoint that it goes on from.
    pub(crate) fn was_finished(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| restore.finished)
    }

    /// Whether it also had nothing to commit: then it need not be built.
    pub(crate) fn has_nothing_to_do(&self) -> bool {
        let restored = self.restore.iter().flat_map(|restore| &restore.operators);
        self.was_finished() && restored.map(|one| &one.list).all(Vec::is_empty)
    }

    /// Tells the consumers of a chain that is not built that nothing comes.
    pub(crate) fn end_outputs(self) {
        let _cork = Cork::begin();
        self.edges.into_iter().flat_map(|edge| edge.channels).for_each(OutChannel::end);
    }

    /// The exchanges of the chain, once all of them were asked for, and its threads.
    pub(crate) fn into_parts(self) -> Result<(Vec<SharedWriter>, Vec<ChainThread>), TaskError> {
        match self.edges.first() {
            None => Ok((self.writers, self.threads.into_inner())),
            Some(OutEdge { index, .. }) => {
                let reason = format!("`{}` does not write to its output edge {index}", self.context.vertex_name);
                Err(TaskError::WrongJob { reason })
            }
        }
    }
}

/// An exchange as the chain holds it. The lock is only ever taken by the thread of the slot.
struct ExchangeOutput<T> {
    writer: Arc<Mutex<Writer<T>>>,
    room: Arc<Room>,
    vertex_name: String,
}

/// An exchange's error as the task's.
pub(crate) fn write_error(vertex_name: &str, error: WriteError) -> TaskError {
    match error {
        WriteError::Exchange(error) => error.into(),
        WriteError::NoSuchSubtask { .. } => TaskError::user(vertex_name, error),
    }
}

impl<T: Record> Output<T> for ExchangeOutput<T> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.push(batch).map_err(|error| write_error(&self.vertex_name, error))?;
        if !self.room.is_free() {
            pacing::output_is_full();
        }
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        let time = match event {
            ChainEvent::Watermark(time) => EventTime::Watermark(*time),
            ChainEvent::Idle => EventTime::Idle,
            // The task sends barriers itself, once the whole chain has taken its snapshot.
            _ => return Ok(()),
        };
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.watermark(time).map_err(|error| write_error(&self.vertex_name, error))
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        let mut writer = self.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.finish().map_err(|error| write_error(&self.vertex_name, error))
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::Configuration;

    use super::*;

    #[test]
    fn a_task_writes_the_newest_runs_that_its_jobmanagers_read() {
        for (run_version_max, written) in [(0, 1), (1, 1), (2, 2), (u32::MAX, Run::VERSION)] {
            let context = RuntimeContext::for_tests().task().clone();
            let settings = TaskSettings::new(&Configuration::new());
            let room = Arc::new(Room::new(Arc::default()));
            let builder = TaskBuilder::new(context, Vec::new(), settings, Arc::default(), None, room);
            let state = builder.with_run_version_max(run_version_max).state_of(&OperatorInfo::new("a", "a"), "a");
            assert_eq!(state.unwrap().home.run_version, written);
        }
    }
}
