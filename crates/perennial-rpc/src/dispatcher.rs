//! Clients and the Dispatcher. Any JobManager answers; one that does not lead forwards to the leader.

mod access;
mod client;
mod convert;
mod deployment;
mod disk;
mod error;
mod metrics;
pub mod query;
pub mod request;
mod rescale;
mod server;
mod sign_outs;
mod snapshot;
pub mod sql;

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use tokio_stream::Stream;

use perennial_types::deployment::{DeploymentPlan, DeploymentStatus};
use perennial_types::{
    ArtifactDigest, CertificateEnd, ClusterId, ExecutionState, JobGraph, JobId, JobManagerId, JobStatus, LeaderEpoch,
    Parallelism, PlanRequest, ProcessMetrics, RequestId, Rescale, RestoreSettings, StateTimes, TakeOver, TaskManagerId,
    TaskMetrics, VertexId, WaitCause,
};

use crate::group::GroupError;
use crate::taskmanager::Hardware;
use request::{AnyRequest, AnyResponse, SendRequest};

pub use client::DispatcherClient;
pub use deployment::{ApplyDeployment, DeploymentError, PlannedRestore, RollBackDeployment};
pub use disk::DiskTimes;
pub use error::{ErrorCode, MaybeUnavailable, RequestError, join_unavailable, split_unavailable};
pub use metrics::cluster_metrics;
pub use query::{Answer, Ask, Query};
pub use server::DispatcherServer;
pub use sign_outs::SignOuts;
pub use snapshot::{
    DisposeSavepointError, RequestSnapshotError, SnapshotOperation, SnapshotProgress, SnapshotStatus, TakeSnapshot,
};

/// A job's summary now and after every change. Ends after the summary of a terminal state, or after an error.
pub type JobSummaries = Pin<Box<dyn Stream<Item = Result<JobSummary, Unavailable>> + Send>>;

/// Reaches the Dispatcher, wherever the leader is.
///
/// Every call answers within the implementation's deadline. All of them are safe to repeat.
#[async_trait]
pub trait DispatcherGateway: Send + Sync + 'static {
    /// Handles any request. [`request`] has the types, and the other methods are shorthands for them.
    async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError>;

    /// Records a job. Resolves once the entry is committed; the job runs later.
    async fn submit_job(&self, job: SubmitJob) -> Result<JobId, SubmitJobError> {
        join_unavailable(self.request(request::Submit(Box::new(job))).await)
    }

    /// Asks a job to end, if possible after a final commit of its sinks. Resolves once the wish is recorded; the tasks may end later.
    async fn cancel_job(&self, job: JobId, request: RequestId) -> Result<(), CancelJobError> {
        join_unavailable(self.request(request::Cancel(job, request)).await)
    }

    /// Asks for a savepoint, a stop or a checkpoint of a job. Resolves once the wish is recorded; it is taken later, also under
    /// another leader. The same request id again is the same wish.
    async fn request_snapshot(&self, take: TakeSnapshot) -> Result<(), RequestSnapshotError> {
        join_unavailable(self.request(request::Snapshot(take)).await)
    }

    /// Deletes the savepoint in this directory. Resolves once its files are gone; said again it is missing.
    async fn dispose_savepoint(&self, path: String) -> Result<(), DisposeSavepointError> {
        join_unavailable(self.request(request::Dispose(path)).await)
    }

    /// Asks a job to run at another parallelism. Resolves once the wish is recorded; it is carried out later, and
    /// [`JobDetails::rescale`] says how far it is. It replaces a rescale that still waits for slots or for its checkpoint.
    async fn rescale_job(&self, job: JobId, request: RequestId, wanted: Parallelism) -> Result<(), RescaleJobError> {
        join_unavailable(self.request(request::Rescale(job, request, wanted)).await)
    }

    /// Checks and stores the desired state of a deployment. Resolves once it is committed; the leader reaches it later, and
    /// [`deployments`](Self::deployments) has the outcome.
    async fn apply_deployment(&self, apply: ApplyDeployment) -> Result<DeploymentPlan, DeploymentError> {
        join_unavailable(self.request(request::Apply(Box::new(apply))).await)
    }

    /// Cancels a deployment's job and then removes the deployment. Resolves once the request is committed, with whether the
    /// deployment exists.
    async fn delete_deployment(&self, name: String) -> Result<bool, DeploymentError> {
        join_unavailable(self.request(request::Delete(name)).await)
    }

    /// Like [`apply_deployment`](Self::apply_deployment), with a version that the deployment has stored.
    async fn roll_back_deployment(&self, roll_back: RollBackDeployment) -> Result<DeploymentPlan, DeploymentError> {
        join_unavailable(self.request(request::RollBack(roll_back)).await)
    }

    /// Ends a revision that is in progress, and restarts the previous version if that was stopped. Resolves once the request is
    /// committed. Without effect if the revision has ended.
    async fn abort_deployment(&self, name: String, revision: u64) -> Result<(), DeploymentError> {
        join_unavailable(self.request(request::Abort(name, revision)).await)
    }

    /// Declares the cluster that this one was restored from lost for good. Resolves once the inherited jobs may run.
    async fn take_over_jobs(&self) -> Result<(), GroupError> {
        self.request(request::TakeOver).await.map_err(|error| match error {
            RequestError::Refused { message, .. } => GroupError::Refused(message),
            RequestError::Unavailable(error) => error.into(),
        })
    }

    /// All retained checkpoints and savepoints.
    async fn retained_snapshots(&self) -> Result<query::RetainedSnapshots, Unavailable> {
        Ok(self.request(request::Retained).await?)
    }

    /// All deployments, ordered by name.
    async fn deployments(&self) -> Result<Vec<DeploymentStatus>, Unavailable> {
        Ok(self.request(request::Deployments).await?)
    }

    /// Answers a question; [`Ask::ask`] gives the answer its type.
    async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
        Ok(self.request(query).await?)
    }

    /// The autoscaler's decisions for a job; `None` if there is no such job.
    async fn autoscaling(&self, job: JobId) -> Result<Option<query::Autoscaling>, Unavailable> {
        Ok(self.request(request::Autoscaling(job)).await?)
    }

    /// The health of the cluster.
    async fn health(&self) -> Result<query::ClusterHealth, Unavailable> {
        Ok(self.request(request::Health).await?)
    }

    /// Follows one job; `None` when there is no such job.
    async fn watch_job(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
        Ok(self.request(request::Watch(job)).await?)
    }
}

/// An answer of one member from what it has applied.
#[derive(Debug, Clone, PartialEq)]
pub struct Stale<T> {
    /// The answer.
    pub value: T,
    /// How old it may be.
    pub age: StateAge,
}

/// How old a member's applied state may be: everything committed before is in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateAge {
    /// The member that answers.
    pub from: JobManagerId,
    /// Index of the last entry applied there.
    pub applied: u64,
    /// Milliseconds since that member last heard from a leader, or as the leader from a quorum; none before the first
    /// time.
    pub age_ms: Option<u64>,
}

/// A job to run.
#[derive(Debug, Clone, PartialEq)]
pub struct SubmitJob {
    /// The client's name for this submission: the same id again gives the same job.
    pub request: RequestId,
    /// The job's id, when the user fixed it.
    pub job: Option<JobId>,
    /// The executable, already in the artifact store.
    pub artifact: ArtifactDigest,
    /// What the graph was planned from.
    pub plan: PlanRequest,
    /// The plan.
    pub graph: JobGraph,
    /// What it starts from; anew without.
    pub restore: Option<RestoreSettings>,
}

/// Why a job was not accepted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitJobError {
    /// The artifact has to be uploaded first.
    #[error("artifact {digest} is not in the artifact store (the cluster's store of job executables)")]
    UnknownArtifact {
        /// Its digest.
        digest: ArtifactDigest,
    },
    /// Another submission has this job id.
    #[error("job {job} exists already")]
    Duplicate {
        /// The id.
        job: JobId,
    },
    /// The graph makes no sense.
    #[error("the job graph is not valid: {reason}")]
    InvalidGraph {
        /// What is wrong with it.
        reason: String,
    },
    /// What it is to be started from cannot be used. Nothing was changed.
    #[error("{reason}")]
    CannotRestore {
        /// What is wrong with it, and what to do.
        reason: String,
    },
    /// It cannot use the location of its checkpoints, or it conflicts with another job. Nothing was changed.
    #[error("{reason}")]
    CannotCheckpoint {
        /// Why, and what to do.
        reason: String,
    },
    /// Nothing is known to have been written; try again with the same request id.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a job could not be cancelled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CancelJobError {
    /// No such job.
    #[error("no job {job}")]
    UnknownJob {
        /// The id.
        job: JobId,
    },
    /// It has ended before.
    #[error("job {job} has ended already: {status}")]
    AlreadyEnded {
        /// The id.
        job: JobId,
        /// How it ended.
        status: JobStatus,
    },
    /// Nothing is known to have been written; try again.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a job will not run at another parallelism. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RescaleJobError {
    /// No such job.
    #[error("no job {job}")]
    UnknownJob {
        /// The id.
        job: JobId,
    },
    /// It has ended before, or is about to.
    #[error("job {job} is {status}, so it cannot be rescaled")]
    AlreadyEnded {
        /// The id.
        job: JobId,
        /// Where it stands.
        status: JobStatus,
    },
    /// It cannot be done.
    #[error("{reason}")]
    Refused {
        /// Why, and what to do.
        reason: String,
    },
    /// Nothing is known to have been written; try again with the same request id.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// The cluster cannot answer now. Always safe to try again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Unavailable {
    /// There is no leader, or it is not reached.
    #[error("no leader: {reason}")]
    NoLeader {
        /// What was tried, each endpoint with its reason.
        reason: String,
    },
    /// The leader could not record the request.
    #[error("the JobManager could not complete the request: {reason}")]
    Store {
        /// Why.
        reason: String,
    },
    /// Nobody answered, or the answer made no sense.
    #[error("no JobManager answers: {reason}")]
    Unreachable {
        /// Each endpoint that was tried with its reason.
        reason: String,
    },
    /// The connection or the request was refused for who asks. Trying again does not help.
    #[error("not allowed: {reason}")]
    Denied {
        /// Each endpoint that was tried with what is wrong and what to do.
        reason: String,
    },
    /// A disk is nearly full: new work is refused, everything else goes on.
    #[error("not enough disk space for new jobs and their executables: {reason}")]
    NoRoom {
        /// Which directory, how much is free, and the option.
        reason: String,
    },
}

impl Unavailable {
    /// Why `address` was not reached, for readers who see the address beside it.
    pub fn reason_at(&self, address: &str) -> &str {
        let (Self::NoLeader { reason }
        | Self::Store { reason }
        | Self::Unreachable { reason }
        | Self::Denied { reason }
        | Self::NoRoom { reason }) = self;
        reason.strip_prefix(address).and_then(|rest| rest.strip_prefix(": ")).unwrap_or(reason)
    }
}

/// One line of a job listing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct JobSummary {
    /// The job.
    pub job: JobId,
    /// Its name.
    pub name: String,
    /// Where it stands.
    pub status: JobStatus,
    /// When it was submitted, in milliseconds of the Unix epoch.
    pub start_ms: u64,
    /// When it ended.
    pub end_ms: Option<u64>,
    /// When its status last changed.
    pub modified_ms: u64,
    /// Subtasks by state.
    pub tasks: BTreeMap<ExecutionState, u32>,
    /// Sum of the slots it holds or waits for.
    pub slots_needed: u32,
    /// What it waits for, such as `needs 8 slots, 4 are free`; empty when it waits for nothing.
    pub waiting_for: String,
    /// The code of that wait. Archives have only ended jobs, and so never this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_cause: Option<WaitCause>,
    /// Why it failed; empty when it did not.
    pub failure: String,
    /// How often it was restarted.
    pub restarts: u32,
}

impl JobSummary {
    /// The job's newest rescale, if the job is still carrying it out. The log keeps the last step of one that the job's end has interrupted.
    pub fn pending_rescale<'a>(&self, rescale: Option<&'a Rescale>) -> Option<&'a Rescale> {
        let ends =
            self.status.is_globally_terminal() || matches!(self.status, JobStatus::Cancelling | JobStatus::Failing);
        rescale.filter(|rescale| rescale.is_under_way() && !ends)
    }
}

/// A job with its vertices.
#[derive(Debug, Clone, PartialEq)]
pub struct JobDetails {
    /// The same as in a listing.
    pub summary: JobSummary,
    /// The plan.
    pub graph: JobGraph,
    /// The executable.
    pub artifact: ArtifactDigest,
    /// What the graph was planned from.
    pub plan: PlanRequest,
    /// Every subtask's current execution.
    pub executions: Vec<ExecutionSummary>,
    /// Earlier attempts that are remembered, oldest first within each subtask.
    pub previous: Arc<Vec<ExecutionSummary>>,
    /// When it last entered each status, in milliseconds of the Unix epoch, as far as the leader has seen.
    pub entered: BTreeMap<JobStatus, u64>,
    /// The newest wish for another parallelism, with what has become of it.
    pub rescale: Option<Rescale>,
    /// Where its checkpoints go; empty when it takes none, or has ended.
    pub checkpoint_directory: String,
}

impl JobDetails {
    /// The parallelism to ask for in order to withdraw the pending rescale. `None` if there is none, or the job is already going back.
    pub fn parallelism_before_rescale(&self) -> Option<Parallelism> {
        let pending = self.summary.pending_rescale(self.rescale.as_ref()).filter(|it| it.given_up.is_none())?;
        Some(Parallelism::Vertices(pending.before.iter().copied().collect()))
    }
}

/// One execution.
#[derive(Debug, Clone, PartialEq)]
pub struct ExecutionSummary {
    /// Its vertex.
    pub vertex: VertexId,
    /// Which copy of it.
    pub subtask: u32,
    /// Which attempt.
    pub attempt: u32,
    /// Where it stands.
    pub state: ExecutionState,
    /// Where it runs.
    pub taskmanager: Option<TaskManagerId>,
    /// Where its TaskManager's executors are reached.
    pub host: String,
    /// Where its executor's data port is or was, `host:port`; empty when it has not been known.
    pub endpoint: String,
    /// When it entered which state.
    pub times: StateTimes,
    /// When it was deployed, in milliseconds of the Unix epoch.
    pub start_ms: Option<u64>,
    /// When it ended.
    pub end_ms: Option<u64>,
    /// What is measured of it.
    pub metrics: TaskMetrics,
    /// Why it failed; empty when it did not.
    pub failure: String,
}

/// A registered TaskManager.
#[derive(Debug, Clone, PartialEq)]
pub struct TaskManagerSummary {
    /// Its name.
    pub id: TaskManagerId,
    /// Where its executors are reached.
    pub host: String,
    /// Process id.
    pub pid: u32,
    /// Slots it offers.
    pub slots: u32,
    /// Slots no job holds.
    pub free_slots: u32,
    /// Milliseconds since its last heartbeat.
    pub heartbeat_age_ms: u64,
    /// Commands of deposed leaders that it and its executors have refused since they started.
    pub stale_commands: u64,
    /// The jobs that hold its slots, one entry for each slot.
    pub allocated: Vec<JobId>,
    /// The machine it runs on.
    pub hardware: Hardware,
    /// What it uses of that, with its executors.
    pub process: ProcessMetrics,
    /// Why it cannot start executors, and offers no slots.
    pub unfit: Option<String>,
}

impl TaskManagerSummary {
    /// Whether it offers no slots on request, and jobs still hold some.
    pub fn is_draining(&self) -> bool {
        self.slots == 0 && self.unfit.is_none() && !self.allocated.is_empty()
    }

    /// Whether it offers no slots on request, and all tasks have left, so that it can be stopped.
    pub fn is_drained(&self) -> bool {
        self.slots == 0 && self.unfit.is_none() && self.allocated.is_empty()
    }

    /// The slots that it offers, or those that jobs still hold while it offers none.
    pub fn total_slots(&self) -> u32 {
        self.slots.max(self.allocated.len() as u32)
    }
}

/// The JobManager group as one member sees it.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterStatus {
    /// The cluster, once bootstrapped.
    pub cluster: Option<ClusterId>,
    /// Who answers.
    pub from: JobManagerId,
    /// Newest epoch.
    pub epoch: LeaderEpoch,
    /// Who leads.
    pub leader: Option<JobManagerId>,
    /// Index of the last entry applied here.
    pub applied: u64,
    /// Every member.
    pub members: Vec<MemberSummary>,
    /// How the member that answers stands.
    pub own: MemberStatus,
    /// Milliseconds since the member that answers last heard from a leader, or as the leader from a quorum.
    pub age_ms: Option<u64>,
}

impl ClusterStatus {
    /// The name of a member; `#4` for one that has left the group, because `jm-4` may be the name of another.
    pub fn name_of(&self, id: JobManagerId) -> String {
        let member = self.members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("#{}", id.0), |member| member.name.clone())
    }

    /// Whether the member that answers is the leader in Raft, but no quorum acknowledges it, so that it serves nothing.
    pub fn lacks_quorum(&self) -> bool {
        self.own.role == MemberRole::Leader && self.leader != Some(self.from)
    }

    /// Of several answers the greatest by this knows most: of the leader, else of the newest epoch.
    pub fn knowledge(&self) -> impl Ord + use<> {
        (self.epoch, self.leader == Some(self.from), self.leader.is_some(), self.applied)
    }
}

/// How a member stands, as it says itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// What it is in Raft.
    pub role: MemberRole,
    /// Index of the last entry of its log.
    pub last_log: u64,
    /// Index of the last entry it knows to be committed.
    pub committed: u64,
    /// Index of the last entry in its newest snapshot; 0 without one.
    pub snapshot: u64,
    /// A leader's: milliseconds since a quorum last acknowledged it.
    pub quorum_ack_ms: Option<u64>,
    /// Version of its build.
    pub version: String,
    /// Milliseconds since its process started.
    pub uptime_ms: u64,
    /// Whether it is in maintenance, and hands on a leadership that comes to it.
    pub maintenance: bool,
    /// When its process has to have another certificate; none without TLS.
    pub certificate: Option<CertificateEnd>,
}

/// What a member is in Raft.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum MemberRole {
    /// It leads.
    Leader,
    /// It votes and follows.
    #[default]
    Follower,
    /// It stands for election.
    Candidate,
    /// It follows without a vote.
    Learner,
}

impl MemberRole {
    /// Its name in listings.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Candidate => "candidate",
            Self::Learner => "learner",
        }
    }
}

/// A member of the JobManager group.
#[derive(Debug, Clone, PartialEq)]
pub struct MemberSummary {
    /// Its number.
    pub id: JobManagerId,
    /// Its name in the peer list.
    pub name: String,
    /// RPC address.
    pub address: String,
    /// Whether it votes.
    pub voter: bool,
    /// Entries it is behind the leader, as far as the answering member knows.
    pub lag: Option<u64>,
}

/// A leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeadershipSummary {
    /// Its epoch.
    pub epoch: LeaderEpoch,
    /// Who led.
    pub leader: JobManagerId,
    /// When it began, by the leader's clock, in milliseconds of the Unix epoch.
    pub at_ms: u64,
    /// How it began. `None` before that is recorded, and for good when the leader ended before.
    pub take_over: Option<TakeOver>,
}
