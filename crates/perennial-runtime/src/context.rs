//! What sources, sinks and functions of a job may use of their surroundings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use perennial_exchange::Room;
use perennial_types::config::options;
use perennial_types::{ExecutionAttemptId, JobId, JobOrigin, MaxParallelism, OperatorId, VertexId};

use crate::event_time::PausedSplits;
use crate::lease::{Lease, Leases, WriteMode};
use crate::metrics::MetricGroup;
use crate::{SuppressRestarts, TaskClock, TaskContext, UserError};

/// Gives code of the job its surroundings: which subtask it runs in, its options, metrics of its own. Flink's `RuntimeContext`.
#[derive(Clone)]
pub struct RuntimeContext {
    task: TaskContext,
    operator: OperatorId,
    metrics: MetricGroup,
    waker: Waker,
    ended: Arc<AtomicBool>,
    origin: Option<JobOrigin>,
    paused_splits: Arc<PausedSplits>,
    leases: Option<Arc<Leases>>,
    state_memory_bytes: u64,
}

impl RuntimeContext {
    /// The context of an operator of this task.
    pub fn new(task: TaskContext, operator: OperatorId, metrics: MetricGroup, waker: Waker) -> Self {
        Self {
            task,
            operator,
            metrics,
            waker,
            ended: Arc::default(),
            origin: None,
            paused_splits: Arc::default(),
            leases: None,
            state_memory_bytes: u64::MAX,
        }
    }

    /// The same for an operator that begins with what the job was started from.
    pub fn starting_from(self, origin: Option<JobOrigin>) -> Self {
        Self { origin, ..self }
    }

    /// With the flag that says that the task has ended.
    pub(crate) fn ending_with(self, ended: Arc<AtomicBool>) -> Self {
        Self { ended, ..self }
    }

    /// With the paused splits that all operators of the task share.
    pub(crate) fn with_paused_splits(self, paused_splits: Arc<PausedSplits>) -> Self {
        Self { paused_splits, ..self }
    }

    /// With the leases of its executor, if it runs in a cluster.
    pub(crate) fn with_leases(self, leases: Option<Arc<Leases>>) -> Self {
        Self { leases, ..self }
    }

    pub(crate) fn with_state_memory(self, state_memory_bytes: u64) -> Self {
        Self { state_memory_bytes, ..self }
    }

    /// The memory for the keyed state of its slot, by which built-in operators size their buffers. Not a stable API.
    #[doc(hidden)]
    pub fn state_memory_bytes(&self) -> u64 {
        self.state_memory_bytes
    }

    /// A lease for a built-in sink that retries or buffers writes. Not a stable API.
    #[doc(hidden)]
    pub fn lease(&self, mode: WriteMode) -> Lease {
        Lease::new(self.leases.as_ref(), self.task.attempt, mode, Arc::clone(&self.ended))
    }

    pub(crate) fn paused_splits(&self) -> Arc<PausedSplits> {
        Arc::clone(&self.paused_splits)
    }

    /// The context of the only subtask of a job that nobody runs: for tests of sources, sinks and functions.
    pub fn for_tests() -> Self {
        let task = TaskContext {
            job: JobId::from_bytes([0; 16]),
            cluster: None,
            vertex_name: "test".to_owned(),
            attempt: ExecutionAttemptId { vertex: VertexId::from_bytes([0; 16]), subtask: 0, attempt: 0 },
            parallelism: 1,
            max_parallelism: MaxParallelism::default_for(1),
            config: Arc::default(),
        };
        Self::new(
            task,
            OperatorId::of_uid("test"),
            MetricGroup::default(),
            Waker { clock: TaskClock::new(), room: None },
        )
    }

    /// The same with an option of the job, for tests.
    pub fn with_option(mut self, key: &str, value: &str) -> Self {
        Arc::make_mut(&mut self.task.config).insert(key.to_owned(), value.to_owned());
        self
    }

    /// Job, vertex and attempt.
    pub fn task(&self) -> &TaskContext {
        &self.task
    }

    /// What the job was started from: a savepoint or checkpoint of another one. `None` when the operator begins anew, or with a checkpoint
    /// of the job's own.
    pub fn origin(&self) -> Option<&JobOrigin> {
        self.origin.as_ref()
    }

    /// Whether the task may be the first to write after the job was started from a savepoint or checkpoint. Then a sink looks whether
    /// somebody has written since.
    pub fn starts_job(&self) -> bool {
        self.origin.is_some() || self.task.attempt.attempt == 0
    }

    /// What to do when the output has more than a job was started from, for people: `start from …` with the newest checkpoint or
    /// savepoint that is known, if there is one.
    pub fn where_to_start(&self) -> String {
        match self.origin.as_ref().and_then(|origin| origin.newer.as_ref()) {
            Some(newer) => format!("start from {newer}"),
            None => "start from a later savepoint or checkpoint, if there is one".to_owned(),
        }
    }

    /// The operator: its id follows from its `uid`, and stays the same from one version of the job to the next.
    pub fn operator(&self) -> OperatorId {
        self.operator
    }

    /// Which copy of the operator this is, from 0.
    pub fn subtask(&self) -> u32 {
        self.task.attempt.subtask
    }

    /// How many copies of the operator there are.
    pub fn parallelism(&self) -> u32 {
        self.task.parallelism
    }

    /// Effective options of the job, under Flink's keys.
    pub fn config(&self) -> &BTreeMap<String, String> {
        &self.task.config
    }

    /// Metrics of the operator's own: they are in REST and in Prometheus beside those of the system.
    pub fn metrics(&self) -> &MetricGroup {
        &self.metrics
    }

    /// Whether the task has ended: it was cancelled, say. What it has not written is written by the next attempt, so whoever still tries to, on
    /// another thread, should stop.
    pub fn has_ended(&self) -> bool {
        self.ended.load(Ordering::Acquire)
    }

    /// For a sink that finds that its output would miss records or have some twice. It fails the job, before anything is written, unless
    /// `execution.state-recovery.accept-inexact-output` is set: then the job goes on, and the problem is logged.
    ///
    /// `problem` names the records and their place, and says what to do about it: `3 parts in /out are … ; start from a later savepoint`.
    pub fn on_inexact_output(&self, problem: &str) -> Result<(), UserError> {
        let option = options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT.key;
        if self.task.accepts_inexact_output() {
            tracing::error!("{problem}. The job continues anyway: {option} is set");
            return Ok(());
        }
        let refused = format!("{problem}. To continue anyway, set {option}=true");
        Err(SuppressRestarts::new(refused).into())
    }

    /// Lets another thread wake the task. Only a source needs it: its next `poll` then comes at once.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }
}

/// Wakes a task that waits, from any thread. A wake-up is never lost: it may come before the task waits.
#[derive(Clone)]
pub struct Waker {
    clock: TaskClock,
    /// None in tests, where no slot thread listens.
    room: Option<Arc<Room>>,
}

impl Waker {
    pub(crate) fn new(clock: TaskClock, room: Arc<Room>) -> Self {
        Self { clock, room: Some(room) }
    }

    /// Has the task polled, and its operators told the time.
    pub fn wake(&self) {
        self.clock.wake_at(i64::MIN);
        if let Some(room) = &self.room {
            room.signal().wake();
        }
    }
}
