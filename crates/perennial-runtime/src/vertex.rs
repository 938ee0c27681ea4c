//! How the library tells the runtime to build a subtask.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use perennial_exchange::Payload;
use perennial_types::config::{ConfigOption, Origin, options};
use perennial_types::{ClusterId, Configuration, ExecutionAttemptId, JobGraph, JobId, MaxParallelism};

use crate::{ChainEvent, SourceStatus, TaskError, WatermarkOrigins};

/// A job that can run: the plan and the code behind each vertex.
#[derive(Clone)]
pub struct ExecutableJob {
    /// The plan.
    pub graph: Arc<JobGraph>,
    /// One factory per vertex of the plan, in its order.
    pub vertices: Vec<Arc<dyn VertexFactory>>,
}

/// Builds the chain of one vertex for one subtask.
pub trait VertexFactory: Send + Sync {
    /// Builds the chain. Its exchanges come from `builder`, once for each out-edge of the vertex.
    fn build(&self, builder: &mut crate::TaskBuilder) -> Result<Box<dyn Head>, TaskError>;

    /// The origins of the watermarks that the producers of each in-edge emit. Without them, all channels count as independent.
    fn watermark_origins(&self) -> &[WatermarkOrigins] {
        &[]
    }
}

/// Which subtask an operator is part of.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct TaskContext {
    /// The job.
    pub job: JobId,
    /// The cluster that runs the job. Two clusters may have jobs with the same id. `None` for a job in one process.
    pub cluster: Option<ClusterId>,
    /// Name of the vertex.
    pub vertex_name: String,
    /// Which attempt of which subtask.
    pub attempt: ExecutionAttemptId,
    /// Number of subtasks of the vertex.
    pub parallelism: u32,
    /// Number of key groups of the vertex.
    pub max_parallelism: MaxParallelism,
    /// Effective options of the job, under Flink's keys.
    pub config: Arc<BTreeMap<String, String>>,
}

impl TaskContext {
    /// How often a checkpoint of the job is taken; `None` when none is.
    pub fn checkpointing_interval(&self) -> Option<Duration> {
        self.option(&options::CHECKPOINTING_INTERVAL)?.checkpointing_interval()
    }

    /// Whether the job rebuilds a materialized table, so that its first checkpoint has to contain the results of all existing input.
    #[doc(hidden)]
    pub fn is_backfill(&self) -> bool {
        let option = &options::PIPELINE_SQL_BACKFILL;
        self.option(option).is_some_and(|config| config.get(option))
    }

    /// Whether that rebuild may lose rows.
    #[doc(hidden)]
    pub fn is_forced_backfill(&self) -> bool {
        let option = &options::PIPELINE_SQL_BACKFILL_FORCED;
        self.option(option).is_some_and(|config| config.get(option))
    }

    /// Whether the job goes on although its output will miss records or have some twice
    /// (`execution.state-recovery.accept-inexact-output`). A sink fails such a job else, before it writes anything.
    pub fn accepts_inexact_output(&self) -> bool {
        let option = &options::STATE_RECOVERY_ACCEPT_INEXACT_OUTPUT;
        self.option(option).is_some_and(|config| config.get(option))
    }

    /// How far a timestamp may be ahead of the clock and still advance the watermark; zero is no limit.
    #[doc(hidden)]
    pub fn max_future_skew(&self) -> Duration {
        let option = &options::WATERMARK_MAX_FUTURE_SKEW;
        self.option(option).unwrap_or_default().get(option)
    }

    /// A configuration with one option of the job, if it is set.
    fn option<T>(&self, option: &ConfigOption<T>) -> Option<Configuration> {
        let mut config = Configuration::new();
        config.set(option.key, self.config.get(option.key)?, Origin::Flag("job".to_owned())).ok()?;
        Some(config)
    }
}

/// What a chain was handed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Delivered {
    /// Records.
    pub records: usize,
    /// Their bytes: as they lay in memory, or came from another process.
    pub bytes: usize,
    /// Elements of the batch. Splits for a source are elements, but no records.
    pub elements: usize,
}

impl Delivered {
    pub(crate) fn of(records: usize, bytes: usize) -> Self {
        Self { records, bytes, elements: records }
    }
}

/// The upper end of a chain: what the task feeds.
pub trait Head: Send {
    /// Hands over what arrived on one input; `input` counts the vertex's in-edges in the order of `JobGraph::edges`.
    ///
    /// Leaves a local payload empty, so that its memory is used again. Returns what it took. Records that do not fit the time slice are
    /// processed at the next [`ChainEvent::Resume`].
    /// Only for chains that begin with an exchange.
    fn deliver(&mut self, input: usize, payload: &mut Payload) -> Result<Delivered, TaskError>;

    /// Lets a source emit up to about `max` records into the chain, fewer of large ones. Only for chains that begin with a source.
    fn poll_source(&mut self, max: usize) -> Result<SourceStatus, TaskError>;

    /// Goes on with what was handed over and is not worked off, when nothing else has arrived: emits up to about `max` records.
    /// `Finished` is until something arrives.
    ///
    /// For chains that begin with an exchange; others have nothing of the kind.
    fn proceed(&mut self, max: usize) -> Result<SourceStatus, TaskError> {
        let _ = max;
        Ok(SourceStatus::Finished)
    }

    /// Whether [`proceed`](Self::proceed) has something left: the end of the inputs is not yet that of the chain.
    fn has_more(&self) -> bool {
        false
    }

    /// Whether the source has not yet emitted all input that existed when it was opened.
    fn has_initial_input(&self) -> bool {
        false
    }

    /// Passes an event through the chain. A source adds where it is to a snapshot.
    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError>;

    /// Every input ended, or the source did. Called once, last.
    fn finish(&mut self) -> Result<(), TaskError>;
}
