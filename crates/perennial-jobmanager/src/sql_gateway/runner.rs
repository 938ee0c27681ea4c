//! What the SQL gateway needs from the program around the JobManager, which has the planner.

use std::collections::BTreeMap;

use perennial_base::BoxFuture;
use perennial_rpc::dispatcher::sql::{CatalogOutcome, Output, Statement};
use perennial_rpc::dispatcher::{DispatcherGateway, RequestError};
use perennial_types::{ArtifactDigest, JobId, PlanRequest, ReplicationSlot, RequestId};
use serde::{Deserialize, Serialize};

/// Plans and starts statements. After [`RequestError::Unavailable`] or a failover, a call is repeated.
pub trait StatementRunner: Send + Sync {
    /// Plans a statement, and sends the requests that it needs. Returns the session's new state.
    fn start<'a>(
        &'a self,
        dispatcher: &'a dyn DispatcherGateway,
        task: Task<'a>,
    ) -> BoxFuture<'a, Result<(SessionState, Started), RequestError>>;

    /// The result of a started statement, or `None` while it has none.
    fn poll<'a>(
        &'a self,
        dispatcher: &'a dyn DispatcherGateway,
        state: &'a SessionState,
        wait: &'a Wait,
    ) -> BoxFuture<'a, Result<Option<Output>, RequestError>>;

    /// Connects to the databases of a SQL job, drops those of its slots that are among `dropped`, and returns all its slots. Their
    /// `retained_bytes` are `None` if they do not exist.
    fn replication_slots(
        &self,
        job: SubmittedJob,
        dropped: Vec<ReplicationSlot>,
    ) -> BoxFuture<'_, Result<Vec<ReplicationSlot>, RequestError>>;
}

/// The stored artifact that has a job's attached files, such as its script, and what the job was planned with.
pub type SubmittedJob = (ArtifactDigest, PlanRequest);

/// A statement to start.
pub struct Task<'a> {
    /// The id for its requests, so that a repetition changes nothing.
    pub request: RequestId,
    /// The statement.
    pub statement: Statement,
    /// What earlier statements have declared.
    pub state: SessionState,
    /// Counts a `SELECT` against the limit of queries, and returns the id for its job.
    pub admit_query: &'a (dyn Fn() -> Result<JobId, RequestError> + Sync),
    /// Refuses once the operation is cancelled. To be called just before a request, because planning takes time.
    pub check_cancelled: &'a (dyn Fn() -> Result<(), RequestError> + Sync),
}

/// What the statements of a session have declared.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionState {
    /// The options that it was opened with, which `RESET` restores.
    pub properties: BTreeMap<String, String>,
    /// The options in effect.
    pub options: BTreeMap<String, String>,
    /// Its tables, views and current database, in the planner's format. Empty at first.
    pub objects: String,
    /// The warnings of the `INSERT` that the session waits for. Older members could not read them in [`Wait::Job`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// What a started statement has become.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Started {
    /// It has its result.
    Finished(Output),
    /// The cluster is still carrying it out.
    Waiting(Wait),
    /// A job whose result has these columns, as a JSON array of Flink's column descriptions.
    Query(String),
}

/// What the result of a statement depends on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wait {
    /// The end of this job.
    Job(JobId),
    /// This savepoint of a job.
    Savepoint(JobId, RequestId),
    /// The rollout of a change that the catalog has accepted, if it has one, with the planner's warnings.
    Change(CatalogOutcome, Vec<String>),
}
