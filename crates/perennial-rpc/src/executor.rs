//! TaskManager and executor: length-delimited protobuf over a Unix socket on which the *executor* listens.
//!
//! The executor owns the socket, so that a restarted TaskManager finds it again by path. One TaskManager is connected
//! at a time; a newer connection replaces an older one. On each connection the executor first says [`FromExecutor::Hello`]
//! with all it runs. Reports made while nobody is connected are kept, the latest state of each execution.

mod framing;
pub mod relay;
#[cfg(test)]
mod tests;
mod wire;

pub use framing::{
    MESSAGE_BYTES_MAX, ReadError, read_from_executor, read_to_executor, write_from_executor, write_to_executor,
};
#[cfg(feature = "grpc")]
pub use framing::{receive_from_executor, send_to_executor};

use perennial_types::{ExecutionAttemptId, Fence, JobGraph, JobId, OperatorId, VertexId};

use crate::taskmanager::{
    CheckpointReport, CommandError, Deploy, ExecutionReport, GroupWatermark, LeaseGrant, LeaseRequest,
    NotifyCheckpoint, TaskProgress, TriggerCheckpoint,
};

/// From an executor to its TaskManager.
#[derive(Debug, Clone, PartialEq)]
pub enum FromExecutor {
    /// First message on a connection.
    Hello(Hello),
    /// Answer to a command.
    Answer {
        /// Number of the command.
        id: u64,
        /// What became of it.
        result: Result<(), CommandError>,
    },
    /// An execution changed its state.
    Execution(ExecutionReport),
    /// Counters of running executions, once a second, also when there is none: so the executor shows that it lives.
    Progress(Vec<TaskProgress>),
    /// The minimum watermark of an alignment group in one executor, once per update interval.
    GroupWatermark(GroupWatermark),
    /// Asks the leader to confirm the attempts of sinks.
    Lease(LeaseRequest),
    /// What became of a checkpoint in one execution. Kept until it is settled, and said again in the next hello.
    Checkpoint(CheckpointReport),
}

/// Who an executor is and what it runs.
#[derive(Debug, Clone, PartialEq)]
pub struct Hello {
    /// Newest version of the artifact protocol it speaks; 0 for a job that was built before [`OLDEST_JOB`](perennial_types::OLDEST_JOB).
    pub protocol: u32,
    /// The job it runs.
    pub job: JobId,
    /// Its process id.
    pub pid: u32,
    /// Port its data listener has on the TaskManager's host.
    pub data_port: u16,
    /// Highest fencing token it has seen.
    pub fence: Fence,
    /// Every execution it knows.
    pub executions: Vec<ExecutionReport>,
    /// Commands of deposed leaders it has refused since it started.
    pub stale_commands: u64,
    /// What its job is called: the TaskManager does not know the job's plan.
    pub names: JobNames,
    /// Whether it reads runs through the [`relay`]. Any other executor needs all files on its machine before a task begins.
    pub uses_relay: bool,
    /// Whether leases keep its sinks from overwriting the output of a later attempt.
    pub has_leases: bool,
}

/// What people call a job and its parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobNames {
    /// The job.
    pub job: String,
    /// Its vertices.
    pub vertices: Vec<VertexNames>,
}

/// What people call a vertex and its parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VertexNames {
    /// Which.
    pub vertex: VertexId,
    /// Its name.
    pub name: String,
    /// Its operators.
    pub operators: Vec<(OperatorId, String)>,
}

impl From<&JobGraph> for JobNames {
    fn from(graph: &JobGraph) -> Self {
        let vertices = graph.vertices.iter().map(|vertex| VertexNames {
            vertex: vertex.id,
            name: vertex.name.clone(),
            operators: vertex.operators.iter().map(|operator| (operator.id, operator.name.clone())).collect(),
        });
        Self { job: graph.name.clone(), vertices: vertices.collect() }
    }
}

/// From a TaskManager to an executor.
#[derive(Debug, Clone, PartialEq)]
pub struct ToExecutor {
    /// Who orders it.
    pub fence: Fence,
    /// Number to answer to.
    pub id: u64,
    /// What to do.
    pub action: ExecutorAction,
}

/// What an executor can be told to do. Each is idempotent.
#[derive(Debug, Clone, PartialEq)]
pub enum ExecutorAction {
    /// Run these executions.
    Deploy(Deploy),
    /// Cancel these executions.
    Cancel {
        /// Attempts to end.
        attempts: Vec<ExecutionAttemptId>,
    },
    /// Cancel everything and exit.
    Stop,
    /// Says that the TaskManager lives.
    Heartbeat {
        /// Whether it is registered at no leader.
        leaderless: bool,
    },
    /// Answers the report of an alignment group with the minimum watermark of all other executors.
    GroupWatermark(GroupWatermark),
    /// Answers a lease request.
    Lease(LeaseGrant),
    /// Begin a checkpoint.
    TriggerCheckpoint(TriggerCheckpoint),
    /// Settle checkpoints.
    NotifyCheckpoint(NotifyCheckpoint),
}

/// What an executor is started with: one JSON document in the file named by `exec --spec FILE`.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ExecutorSpec {
    /// The job it runs.
    pub job: JobId,
    /// The cluster it works for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<perennial_types::ClusterId>,
    /// The directory whose files the TaskManager uploads to the JobManagers.
    #[serde(rename = "carried")]
    pub staging_dir: std::path::PathBuf,
    /// The socket of the TaskManager's [`relay`], if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relay: Option<std::path::PathBuf>,
    /// Always set. Jobs of 0.1.4 and 0.1.5 [upload](relay::Upload) runs through the relay only then.
    pub uploads_runs: bool,
    /// What the state of its slots may take.
    pub state: StateSpec,
    /// Path of the Unix socket to listen on.
    pub socket: std::path::PathBuf,
    /// Address its data port listens on.
    pub bind_host: String,
    /// Name or address under which other executors reach this one.
    pub host: String,
    /// Data port; 0 takes a free one.
    pub data_port: u16,
    /// Name of its TaskManager, which names it among the job's executors.
    pub taskmanager: String,
    /// What the JobGraph was planned from.
    pub request: perennial_types::PlanRequest,
    /// Hash the rebuilt JobGraph must have.
    pub structural_hash: u64,
    /// Effective options of the job, under Flink's keys.
    pub config: std::collections::BTreeMap<String, String>,
}

/// What the state of an executor's slots may take. These are no options of the job, because a released executor refuses options that it does not know.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StateSpec {
    /// Where state goes that does not fit into memory.
    pub dir: std::path::PathBuf,
    /// Memory for the state of each slot.
    pub managed_bytes: u64,
    /// Each slot's part of the memory of the container or machine.
    pub resident_bytes: u64,
}
