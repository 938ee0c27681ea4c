//! TaskManager and JobManager: one stream in each direction, opened by the TaskManager to every JobManager.
//!
//! A JobManager first says who leads ([`ToTaskManager::Leadership`]) and says it again at every change. A TaskManager
//! registers where the leader is, with all that really runs on it, then sends heartbeats and reports. Commands come
//! fenced; the TaskManager admits those of an epoch at least as high as any it has seen and refuses the others.

mod alignment;
#[cfg(test)]
pub(crate) mod arbitrary;
mod checkpoint;
#[cfg(feature = "grpc")]
mod gateway;
mod inquiry;
mod lease;
mod links;
#[cfg(feature = "grpc")]
mod look;
mod recovery;
mod registrar;
#[cfg(test)]
mod tests;
pub(crate) mod wire;

pub use alignment::GroupWatermark;
pub use checkpoint::{CheckpointReport, NotifyCheckpoint, TriggerCheckpoint};
#[cfg(feature = "grpc")]
pub use gateway::{AttachError, Attached, Incoming, STREAM_CAPACITY, TaskManagerGateway, TaskManagerServer, attach};
pub use inquiry::{Finding, Inquiry, LOG_CHUNK_BYTES_MAX, LogFile, LogName, ThreadState};
pub use lease::{LeaseGrant, LeaseRequest};
pub use links::{LinkProbe, LinkProbeResult, ProbePort};
#[cfg(feature = "grpc")]
pub use look::look;
pub use recovery::{PULSE_INTERVAL, Program, Pulse, StoredRun};
pub use registrar::{Decision, Registrar, StreamId};

use std::time::Duration;

use perennial_types::{
    AllocationId, ArtifactDigest, CheckpointId, ClusterId, ExecutionAttemptId, ExecutionState, Fence, Incarnation,
    JobId, JobManagerId, JobVertex, LeaderEpoch, MaxParallelism, PlanRequest, ProcessMetrics, SlotIndex, TaskManagerId,
    TaskMetrics, TaskRestore, VertexId,
};

/// From a TaskManager to a JobManager.
#[derive(Debug, Clone, PartialEq)]
pub enum FromTaskManager {
    /// First message to a leader of an epoch not registered at before.
    Register(Registration),
    /// Sent every `heartbeat.interval` to every JobManager, and right after a registration was accepted.
    Heartbeat {
        /// Who lives, for the JobManagers it is not registered at; none from one of an older version.
        from: Option<TaskManagerId>,
        /// Commands of deposed leaders that it and its executors have refused since they started.
        stale_commands: u64,
        /// What it uses of its machine, with its executors.
        process: ProcessMetrics,
        /// The newest leadership it has followed; 0 before the first, and from one of an older version.
        epoch: LeaderEpoch,
    },
    /// Sent every [`PULSE_INTERVAL`] to every JobManager.
    Pulse(Pulse),
    /// Answer to a command.
    Answer(CommandAnswer),
    /// An execution changed its state.
    Execution(ExecutionReport),
    /// How running executions stand, once a second.
    Progress(Vec<TaskProgress>),
    /// The minimum watermark of an alignment group in one executor, once per update interval.
    GroupWatermark(GroupWatermark),
    /// Asks the leader to confirm the attempts of sinks.
    Lease(LeaseRequest),
    /// An executor process ended; its executions that were not terminal have failed with it.
    ExecutorLost {
        /// The job it ran.
        job: JobId,
        /// How it ended, such as `killed by signal 9`.
        cause: String,
        /// Whether its code ended it, by an abort, a fault or an exit, and nobody from outside.
        own_doing: bool,
    },
    /// What became of a checkpoint in one execution.
    Checkpoint(CheckpointReport),
    /// Answers [`ToTaskManager::ProbeLinks`]. Inconclusive probes are left out.
    LinksProbed(Vec<LinkProbeResult>),
    /// Answer to an inquiry.
    Found {
        /// Number of the inquiry.
        id: u64,
        /// The answer.
        finding: Finding,
    },
}

/// What a TaskManager offers and what runs on it.
#[derive(Debug, Clone, PartialEq)]
pub struct Registration {
    /// The cluster it belongs to; none before its first registration.
    pub cluster: Option<ClusterId>,
    /// Its name, stable across restarts.
    pub id: TaskManagerId,
    /// This life of its process.
    pub incarnation: Incarnation,
    /// Name or address under which its executors are reached.
    pub host: String,
    /// Number of slots.
    pub slots: u32,
    /// Architecture and operating system, such as `x86_64-linux`.
    pub target: String,
    /// Process id, for people.
    pub pid: u32,
    /// Every executor alive, with its executions.
    pub executors: Vec<ExecutorReport>,
    /// The machine it runs on.
    pub hardware: Hardware,
    /// Whether it offers none of its slots for now.
    pub drained: bool,
    /// Why it cannot start executors: it offers no slots until it can. What runs there goes on.
    pub unfit: Option<String>,
    /// Its release and commit; `None` from releases before 0.1.5, which the leader refuses.
    pub version: Option<String>,
    /// `None` if it takes no part in link probes.
    pub probe_port: Option<ProbePort>,
}

/// The machine a TaskManager runs on, for people. All zero when it did not say.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hardware {
    /// Processors its processes may use.
    pub cpu_cores: u32,
    /// Memory of the machine, in bytes.
    pub memory_bytes: u64,
    /// How much of it was free when the TaskManager registered.
    pub free_memory_bytes: u64,
    /// Bytes that the keyed state of all its slots may take.
    pub managed_memory_bytes: u64,
}

/// A live executor.
#[derive(Debug, Clone, PartialEq)]
pub struct ExecutorReport {
    /// The job it runs.
    pub job: JobId,
    /// Where its data port listens, `host:port`.
    pub data_address: String,
    /// What it was given to run and has not forgotten yet.
    pub executions: Vec<ExecutionReport>,
    /// The newest checkpoint it was told of, whatever became of it; 0 before the first.
    pub checkpoint: CheckpointId,
}

/// State of one execution.
#[derive(Debug, Clone, PartialEq)]
pub struct ExecutionReport {
    /// Its job.
    pub job: JobId,
    /// Which attempt.
    pub attempt: ExecutionAttemptId,
    /// Where it stands.
    pub state: ExecutionState,
    /// Why it failed, with the whole chain of causes; only with FAILED.
    pub failure: Option<String>,
    /// What it has done in all; with a terminal state.
    pub progress: Option<TaskProgress>,
    /// It failed because another executor of the job is gone or cannot be reached: an echo of something else.
    pub peer_lost: bool,
    /// The TaskManager whose executor it could not reach; only with `peer_lost`.
    pub unreachable: Option<TaskManagerId>,
    /// It failed for a reason that stays: whoever starts it again gets the same.
    pub unrecoverable: bool,
    /// When it was deployed, by its executor's clock, in milliseconds of the Unix epoch: a new leader shows the same.
    pub start_ms: Option<u64>,
    /// What it has said about checkpoints that no leader has settled yet.
    pub checkpoints: Vec<CheckpointReport>,
    /// Its input is over, and it waits for its last checkpoint.
    pub ended: bool,
}

/// What is measured of one execution.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskProgress {
    /// Its job.
    pub job: JobId,
    /// Which attempt.
    pub attempt: ExecutionAttemptId,
    /// How it stands.
    pub metrics: Box<TaskMetrics>,
}

/// From a JobManager to a TaskManager.
#[derive(Debug, Clone, PartialEq)]
pub enum ToTaskManager {
    /// Who leads, as far as this JobManager knows.
    Leadership(Leadership),
    /// The registration was accepted.
    Registered {
        /// The cluster; a TaskManager of another cluster refuses it.
        cluster: ClusterId,
        /// Whether the leader answers lease requests. Releases before 0.1.5 do not, and TaskManagers refuse them.
        grants_leases: bool,
    },
    /// The registration was refused, for a reason only a person can mend.
    Refused {
        /// What is wrong and what to do.
        reason: String,
    },
    /// Answers a heartbeat.
    Heartbeat,
    /// Answers a heartbeat with the files that a TaskManager with free slots downloads in advance.
    Prefetch {
        /// The programs of running jobs.
        programs: Vec<Program>,
        /// The runs of the subtasks that this TaskManager would take over.
        runs: Vec<StoredRun>,
    },
    /// Tasks are restarting, here or elsewhere: pause background transfers briefly. Older TaskManagers see a heartbeat.
    PauseTransfers,
    /// Answers the report of an alignment group with the minimum watermark of all other executors.
    GroupWatermark(GroupWatermark),
    /// Answers a lease request.
    Lease(LeaseGrant),
    /// Something to do.
    Command(Command),
    /// Offer no slots, until this process ends or is told otherwise. Answered by a registration.
    Drain {
        /// Who orders it.
        fence: Fence,
        /// Or offer them again.
        on: bool,
    },
    /// Log more or less for a while.
    LogLevel(LogLevel),
    /// Test the links to other TaskManagers. Sent only to a TaskManager that has registered a probe port.
    ProbeLinks(Vec<LinkProbe>),
    /// Something to tell.
    Inquiry {
        /// Number of the inquiry within the stream.
        id: u64,
        /// What is wanted.
        inquiry: Inquiry,
    },
}

/// What a process logs for a while, before it logs again as it was started.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLevel {
    /// A level, or a filter such as `info,perennial_meta=debug`.
    pub filter: String,
    /// For how long, in whole milliseconds.
    pub lasts: Duration,
}

/// Who leads the JobManager group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leadership {
    /// The cluster, once it is known.
    pub cluster: Option<ClusterId>,
    /// The JobManager that says so.
    pub from: JobManagerId,
    /// The newest epoch it knows.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, if it is known and serving.
    pub leader: Option<JobManagerId>,
    /// RPC address of the leader, `host:port`; empty when there is none.
    pub leader_address: String,
    /// RPC address of every member, `host:port`, as far as this JobManager knows.
    pub jobmanagers: Vec<String>,
}

/// A fenced command with a number to answer to.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// Who orders it: a committed entry of the epoch's leader.
    pub fence: Fence,
    /// Number of the command within the stream.
    pub id: u64,
    /// The job it is about.
    pub job: JobId,
    /// What to do.
    pub action: Action,
}

/// What a TaskManager can be told to do. Each is idempotent.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Fetch the artifact and start the job's executor, unless it runs. Answered with its data address.
    StartExecutor(StartExecutor),
    /// Run these executions. Answered when the executor has accepted them; their states follow as reports.
    Deploy(Deploy),
    /// Cancel these executions.
    Cancel {
        /// Attempts to end.
        attempts: Vec<ExecutionAttemptId>,
    },
    /// End the executor and forget the job.
    StopExecutor,
    /// Begin a checkpoint. Answered when the executor knows of it; what becomes of it follows as reports.
    TriggerCheckpoint(TriggerCheckpoint),
    /// Settle checkpoints.
    NotifyCheckpoint(NotifyCheckpoint),
}

/// The stored parts of a split artifact.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ArtifactParts {
    /// The program, which runs without the other part.
    pub program: Program,
    /// The attached files.
    pub attachments: Program,
}

/// All an executor needs to rebuild its job.
#[derive(Debug, Clone, PartialEq)]
pub struct StartExecutor {
    /// The job's executable.
    pub artifact: ArtifactDigest,
    /// Its size in bytes.
    pub artifact_size: u64,
    /// Its file name, for people.
    pub artifact_name: String,
    /// What to download instead, if the artifact is [split](perennial_types::SplitArtifact).
    pub parts: Option<ArtifactParts>,
    /// What the JobGraph was planned from.
    pub request: PlanRequest,
    /// Hash the rebuilt JobGraph must have.
    pub structural_hash: u64,
    /// Effective options of the job, under Flink's keys.
    pub config: std::collections::BTreeMap<String, String>,
}

/// Executions for one TaskManager, and where all the others are.
#[derive(Debug, Clone, PartialEq)]
pub struct Deploy {
    /// What this TaskManager runs.
    pub tasks: Vec<TaskDeployment>,
    /// Where every execution of the job runs, these included.
    pub placement: Vec<TaskPlacement>,
    /// Every executor of the job, this one included.
    pub executors: Vec<ExecutorAddress>,
    /// How many subtasks and key groups the vertices have; those not named as planned. Another number comes from a savepoint,
    /// or from a change of the parallelism of a running job.
    pub vertices: Vec<VertexShape>,
    /// The newest version of sorted state files that all JobManagers read. Processes of 0.1.5 send 0, which means 1.
    pub run_version_max: u32,
}

/// How finely a vertex is divided.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VertexShape {
    /// Which.
    pub vertex: VertexId,
    /// Number of its subtasks.
    pub parallelism: u32,
    /// Number of its key groups.
    pub max_parallelism: MaxParallelism,
}

impl From<&JobVertex> for VertexShape {
    fn from(vertex: &JobVertex) -> Self {
        let JobVertex { id, parallelism, max_parallelism, .. } = vertex;
        Self { vertex: *id, parallelism: *parallelism, max_parallelism: *max_parallelism }
    }
}

/// One execution and its slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskDeployment {
    /// Which attempt.
    pub attempt: ExecutionAttemptId,
    /// The slot that runs it.
    pub slot: SlotIndex,
    /// The promise under which the job holds the slot.
    pub allocation: AllocationId,
    /// What it begins with; none begins anew.
    pub restore: Option<TaskRestore>,
}

/// Where one execution runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TaskPlacement {
    /// Which attempt.
    pub attempt: ExecutionAttemptId,
    /// Index in [`Deploy::executors`].
    pub executor: u32,
}

/// An executor of the job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecutorAddress {
    /// The TaskManager it belongs to.
    pub taskmanager: TaskManagerId,
    /// Where its data port listens, `host:port`.
    pub data_address: String,
}

/// Answer to the command of the same number.
#[derive(Debug, Clone, PartialEq)]
pub struct CommandAnswer {
    /// Number of the command.
    pub id: u64,
    /// What became of it.
    pub result: Result<CommandDone, CommandError>,
}

/// A command was carried out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandDone {
    /// The executor takes commands; its data port listens here, `host:port`.
    ExecutorReady {
        /// Where its data port listens.
        data_address: String,
    },
    /// Nothing to tell.
    Done,
}

/// A command was not carried out.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    /// A leader of a higher epoch has spoken. The sender is deposed and must stop commanding.
    #[error(
        "stale leader: the command came from a former JobManager leader; this TaskManager already follows a newer \
         one (Raft term/log index {seen})"
    )]
    Stale {
        /// The highest token seen.
        seen: Fence,
    },
    /// It was tried and failed.
    #[error("{0}")]
    Failed(String),
    /// This TaskManager cannot, whatever the job.
    #[error("{0}")]
    Unfit(String),
    /// No TaskManager of this release can run the job's executable.
    #[error("the job's executable was built with a release before {}", perennial_types::OLDEST_JOB)]
    ArtifactTooOld,
}
