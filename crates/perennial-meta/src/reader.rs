//! Reads of the applied state.

use perennial_rpc::dispatcher::SignOuts;
use perennial_rpc::dispatcher::query::Outages;
use perennial_rpc::taskmanager::{ArtifactParts, Program};
use perennial_types::deployment::record::Deployment;
use perennial_types::sql_catalog::Catalog;
use perennial_types::{
    ArtifactDigest, CheckpointId, ClusterId, JobExceptions, JobId, LeaderEpoch, RequestId, Rescale, TakeOver, Upload,
};
use tokio::sync::watch;

use crate::kv::{self, StateError, list, read};
use crate::record::{
    ArtifactRecord, CheckpointHead, CompletedCheckpoint, DiscardedCheckpoint, JobArtifact, JobHead, JobRecord,
    LeadershipRecord, PlacedExecution, Predecessor, RequestedSnapshot,
};
use crate::state::{Shared, StateDb};

/// Why the state could not be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the metadata store: {0}")]
pub struct ReadError(String);

impl From<StateError> for ReadError {
    fn from(error: StateError) -> Self {
        Self(error.0)
    }
}

/// Reads what this member has applied. Cheap to clone.
///
/// On a standby it may be behind the leader. Each method reads a state as of some entry; two calls may see different
/// ones.
#[derive(Clone)]
pub struct StateReader {
    pub(crate) state: StateDb,
    pub(crate) applied: watch::Receiver<u64>,
}

impl StateReader {
    /// The cluster's name, once bootstrapped.
    pub fn cluster_id(&self) -> Result<Option<ClusterId>, ReadError> {
        Ok(read::<kv::cluster::Cluster>(&Shared(&self.state), &())?)
    }

    /// Which commands every member has to read: see [`Command::RequireLevel`](crate::Command::RequireLevel).
    pub fn level(&self) -> Result<u32, ReadError> {
        Ok(read::<kv::level::Level>(&Shared(&self.state), &())?.unwrap_or_default())
    }

    /// The clusters whose metadata this one began with, one restored from the other.
    pub fn predecessors(&self) -> Result<Vec<Predecessor>, ReadError> {
        Ok(list::<kv::predecessor::Predecessors>(&Shared(&self.state), &[])?)
    }

    /// If this cluster has inherited a job from a restored snapshot, the job's checkpoint counter in that snapshot.
    pub fn inherited(&self, job: JobId) -> Result<Option<CheckpointId>, ReadError> {
        let Some(head) = self.job_head(job)? else { return Ok(None) };
        Ok(read::<kv::inherited::Inherited>(&Shared(&self.state), &(job, head.submitted_ms))?)
    }

    /// The predecessors whose jobs this cluster has not taken over.
    pub fn pending_predecessors(&self) -> Result<Vec<Predecessor>, ReadError> {
        let mut pending = Vec::new();
        for predecessor in self.predecessors()? {
            if read::<kv::retired::Retired>(&Shared(&self.state), &predecessor.cluster)?.is_none() {
                pending.push(predecessor);
            }
        }
        Ok(pending)
    }

    /// Whether the log still has a job's checkpoints as the restored snapshot had them. Resuming the job raises its counter first.
    pub fn is_as_restored(&self, job: JobId) -> Result<bool, ReadError> {
        let Some(restored) = self.inherited(job)? else { return Ok(false) };
        Ok(self.checkpoint_head(job)?.unwrap_or_default().counter <= restored)
    }

    /// One job.
    pub fn job(&self, job: JobId) -> Result<Option<JobRecord>, ReadError> {
        self.job_head(job)?.map_or(Ok(None), |head| self.with_graph(head))
    }

    /// One job without its graph.
    pub fn job_head(&self, job: JobId) -> Result<Option<JobHead>, ReadError> {
        Ok(read::<kv::job::Job>(&Shared(&self.state), &job)?)
    }

    /// All jobs, ended ones included, ascending by id.
    pub fn jobs(&self) -> Result<Vec<JobRecord>, ReadError> {
        let heads = self.job_heads()?.into_iter();
        heads.filter_map(|head| self.with_graph(head).transpose()).collect()
    }

    /// All jobs without their graphs, ascending by id: what a listing needs.
    pub fn job_heads(&self) -> Result<Vec<JobHead>, ReadError> {
        Ok(list::<kv::job::Job>(&Shared(&self.state), &[])?)
    }

    /// The job a request made.
    pub fn request(&self, request: RequestId) -> Result<Option<JobId>, ReadError> {
        Ok(read::<kv::request::Request>(&Shared(&self.state), &request)?)
    }

    /// The SQL catalog, with its secrets.
    pub fn catalog(&self) -> Result<Catalog, ReadError> {
        Ok(kv::catalog::get(&Shared(&self.state))?)
    }

    /// Whether a recent change of the SQL catalog had this request id.
    pub fn has_changed_catalog(&self, request: RequestId) -> Result<bool, ReadError> {
        Ok(kv::catalog::head(&Shared(&self.state))?.requests.contains(&request))
    }

    /// A session of the SQL gateway: the log index of its last change, and its JSON.
    pub fn sql_session(&self, id: RequestId) -> Result<Option<(u64, String)>, ReadError> {
        Ok(read::<kv::sql_session::SqlSessions>(&Shared(&self.state), &id)?.map(|(_, index, json)| (index, json)))
    }

    /// The handles of all sessions of the SQL gateway.
    pub fn sql_sessions(&self) -> Result<Vec<RequestId>, ReadError> {
        Ok(list::<kv::sql_session::SqlSessions>(&Shared(&self.state), &[])?.into_iter().map(|(id, ..)| id).collect())
    }

    /// One deployment.
    pub fn deployment(&self, name: &str) -> Result<Option<Deployment>, ReadError> {
        Ok(kv::deployment::get(&Shared(&self.state), name)?)
    }

    /// All deployments, ascending by name.
    pub fn deployments(&self) -> Result<Vec<Deployment>, ReadError> {
        Ok(kv::deployment::all(&Shared(&self.state))?)
    }

    /// What a job's digest stands for. If the artifact is stored both whole and split, the whole one is used.
    pub fn job_artifact(&self, digest: ArtifactDigest) -> Result<Option<JobArtifact>, ReadError> {
        if let Some(ArtifactRecord { name, size, .. }) = self.artifact(digest)? {
            return Ok(Some(JobArtifact { digest, name, size, parts: None }));
        }
        let split = read::<kv::split_artifact::SplitArtifacts>(&Shared(&self.state), &digest)?;
        let Some(split) = split else { return Ok(None) };
        let Some(program) = self.artifact(split.program)? else { return Ok(None) };
        let Some(attachments) = self.artifact(split.attachments)? else { return Ok(None) };
        let part = |record: &ArtifactRecord| Program { artifact: record.digest, size: record.size };
        let parts = ArtifactParts { program: part(&program), attachments: part(&attachments) };
        Ok(Some(JobArtifact { digest, name: program.name, size: split.size, parts: Some(parts) }))
    }

    /// One stored artifact. A split artifact has no such record, but each of its parts has.
    pub fn artifact(&self, digest: ArtifactDigest) -> Result<Option<ArtifactRecord>, ReadError> {
        Ok(read::<kv::artifact::Artifact>(&Shared(&self.state), &digest)?)
    }

    /// All artifacts, ascending by digest.
    pub fn artifacts(&self) -> Result<Vec<ArtifactRecord>, ReadError> {
        Ok(list::<kv::artifact::Artifact>(&Shared(&self.state), &[])?)
    }

    /// Artifacts that were uploaded to be run later, in no order that means anything.
    pub fn uploads(&self) -> Result<Vec<Upload>, ReadError> {
        Ok(list::<kv::upload::Uploads>(&Shared(&self.state), &[])?)
    }

    /// Newest placements of a job's subtasks, ascending by vertex id and subtask.
    pub fn executions(&self, job: JobId) -> Result<Vec<PlacedExecution>, ReadError> {
        Ok(list::<kv::execution::Execution>(&Shared(&self.state), job.as_bytes())?)
    }

    /// What failed of a job last; `None` when nothing has, or there is no such job.
    pub fn exceptions(&self, job: JobId) -> Result<Option<JobExceptions>, ReadError> {
        Ok(read::<kv::exceptions::Exceptions>(&Shared(&self.state), &job)?)
    }

    /// The newest wish for another parallelism of a job, and the attempt number its subtasks began with then; `None` before the
    /// first.
    pub fn rescale(&self, job: JobId) -> Result<Option<(Rescale, u32)>, ReadError> {
        let known = read::<kv::rescale::RescalesOfJobs>(&Shared(&self.state), &job)?;
        Ok(known.map(|known| (known.newest, known.first_attempt)))
    }

    /// The ids of a job's last rescale requests, oldest first.
    pub fn rescale_requests(&self, job: JobId) -> Result<Vec<RequestId>, ReadError> {
        let known = read::<kv::rescale::RescalesOfJobs>(&Shared(&self.state), &job)?;
        Ok(known.map(|known| known.requests()).unwrap_or_default())
    }

    /// Whether a wish for another parallelism of a job is known.
    pub fn knows_rescale(&self, job: JobId, request: RequestId) -> Result<bool, ReadError> {
        let known = read::<kv::rescale::RescalesOfJobs>(&Shared(&self.state), &job)?;
        Ok(known.is_some_and(|known| known.knows(request)))
    }

    /// Which numbers of checkpoints a job has used, and which it is taking; `None` before the first.
    pub fn checkpoint_head(&self, job: JobId) -> Result<Option<CheckpointHead>, ReadError> {
        Ok(read::<kv::checkpoint_head::CheckpointHeads>(&Shared(&self.state), &job)?)
    }

    /// Completed checkpoints and savepoints of a job, ascending by number.
    pub fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
        Ok(list::<kv::checkpoint::Checkpoints>(&Shared(&self.state), job.as_bytes())?)
    }

    /// The same without the savepoints that were taken while the job kept running. Cheap however many of those there are.
    pub fn recovery_points(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
        Ok(kv::checkpoint::recovery_points(&Shared(&self.state), job)?)
    }

    /// The numbers of [`StateReader::checkpoints`], without reading them.
    pub fn checkpoint_ids(&self, job: JobId) -> Vec<perennial_types::CheckpointId> {
        Shared(&self.state).checkpoint_ids(job)
    }

    /// Checkpoints of a job whose files are to be deleted, ascending by number.
    pub fn discarded(&self, job: JobId) -> Result<Vec<DiscardedCheckpoint>, ReadError> {
        Ok(list::<kv::discarded::Discarded>(&Shared(&self.state), job.as_bytes())?)
    }

    /// Snapshots of a job that users have asked for, oldest first; open ones, and the newest of those with an answer.
    pub fn snapshot_requests(&self, job: JobId) -> Result<Vec<RequestedSnapshot>, ReadError> {
        Ok(read::<kv::snapshot_requests::SnapshotRequests>(&Shared(&self.state), &job)?.unwrap_or_default())
    }

    /// The newest leaderships, oldest first.
    pub fn leaderships(&self) -> Result<Vec<LeadershipRecord>, ReadError> {
        Ok(list::<kv::leadership::Leadership>(&Shared(&self.state), &[])?)
    }

    /// How a leadership began, if its leader recorded it.
    pub fn take_over(&self, epoch: LeaderEpoch) -> Result<Option<TakeOver>, ReadError> {
        Ok(read::<kv::take_over::TakeOvers>(&Shared(&self.state), &epoch)?)
    }

    /// The latest losses of the quorum and of TaskManagers.
    pub fn outages(&self) -> Result<Outages, ReadError> {
        Ok(read::<kv::outages::OutageRecord>(&Shared(&self.state), &())?.unwrap_or_default())
    }

    /// The ended sessions of the web UI.
    pub fn sign_outs(&self) -> Result<SignOuts, ReadError> {
        Ok(read::<kv::sign_outs::SignOutRecord>(&Shared(&self.state), &())?.unwrap_or_default())
    }

    /// Log index of the last entry applied.
    pub fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    /// `None` when the job was forgotten since its head was read.
    fn with_graph(&self, head: JobHead) -> Result<Option<JobRecord>, ReadError> {
        let planned = read::<kv::job_graph::JobGraphs>(&Shared(&self.state), &head.job)?;
        Ok(planned.map(|planned| JobRecord::join(head, planned.plan, planned.graph)))
    }
}
