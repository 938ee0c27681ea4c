//! What can be written to the replicated state, and what becomes of it.
//!
//! A command carries everything its application needs, times included, so that every member computes the same.
//!
//! Stored form: one version byte, then postcard. `JobGraph` and `PlanRequest` are JSON inside it, because they gain
//! fields over time and postcard cannot read a value that lacks one.

use perennial_rpc::dispatcher::SignOuts;
use perennial_rpc::dispatcher::query::OutageEvent;
use perennial_types::deployment::record::Deployment;
use perennial_types::sql_catalog::{Entry, Name};
use perennial_types::{
    ArtifactDigest, CheckpointId, ClusterId, ExecutionAttemptId, JobExceptions, JobGraph, JobId, JobManagerId,
    JobStatus, LeaderEpoch, Location, PlanRequest, RequestId, RescaleMove, SnapshotKind, SnapshotRequest,
    SplitArtifact, TakeOver, Upload, VertexParallelism,
};
use serde::{Deserialize, Serialize};

use crate::record::{CompletedCheckpoint, ExecutionRecord};

/// Version byte in front of an encoded command.
const VERSION: u8 = 1;

/// Largest encoded command in bytes: a JobGraph of some thousand vertices, or the end of 200,000 executions.
pub const COMMAND_BYTES_MAX: usize = 8 << 20;

/// The highest level of the log that this build reads. A release raises it when it writes something that the previous one cannot read.
pub const COMMANDS_READ: u32 = 8;

/// The level of release 0.1.5, the oldest whose members work with this one. A leader raises the log to it before anything else.
pub const BASE_LEVEL: u32 = 7;

/// One entry of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Names the cluster. Proposed by the first leader; without effect once the cluster has a name.
    Bootstrap {
        /// The name.
        cluster: ClusterId,
    },
    /// The first entry of each leadership; its term is the epoch.
    Lead {
        /// Who leads.
        leader: JobManagerId,
        /// When, by the leader's clock, in milliseconds of the Unix epoch.
        at_ms: u64,
    },
    /// Records who holds an artifact's bytes. Said again with other holders, they are added.
    AddArtifact {
        /// SHA-256 of the bytes.
        digest: ArtifactDigest,
        /// File name, for people.
        name: String,
        /// Size in bytes.
        size: u64,
        /// JobManagers that hold the bytes.
        holders: Vec<JobManagerId>,
    },
    /// Accepts a job in state INITIALIZING. The same request again finds the same job.
    SubmitJob {
        /// The client's name for the submission.
        request: RequestId,
        /// The job's id.
        job: JobId,
        /// Its executable, recorded before.
        artifact: ArtifactDigest,
        /// What the graph was planned from.
        #[serde(with = "json")]
        plan: PlanRequest,
        /// The plan.
        #[serde(with = "json")]
        graph: JobGraph,
        /// What it starts from; a checkpoint belongs to the job from now on, a savepoint does not.
        restored: Option<Box<CompletedCheckpoint>>,
        /// When, in milliseconds of the Unix epoch.
        at_ms: u64,
    },
    /// Moves a job to a state that is not terminal. RESTARTING counts a restart.
    SetStatus {
        /// The job.
        job: JobId,
        /// Its new state.
        status: JobStatus,
        /// When.
        at_ms: u64,
        /// Why, when the reason is a failure; the last one given is kept.
        failure: Option<String>,
    },
    /// Records where executions run. A placement replaces the one of an earlier attempt of its subtask.
    PlaceExecutions {
        /// The job.
        job: JobId,
        /// The placements.
        executions: Vec<ExecutionRecord>,
        /// When.
        at_ms: u64,
    },
    /// Remembers that these attempts have finished.
    FinishExecutions {
        /// The job.
        job: JobId,
        /// The attempts; those not placed are ignored.
        attempts: Vec<ExecutionAttemptId>,
    },
    /// The user wants the job to end: desired state `Canceled`, status CANCELLING.
    CancelJob {
        /// The job.
        job: JobId,
        /// The client's name for the request; the same again is answered like the first time.
        request: RequestId,
        /// When.
        at_ms: u64,
    },
    /// The one terminal result of a job; its executions are dropped, and its checkpoints discarded unless they are retained. Its
    /// savepoints stay in any case.
    EndJob {
        /// The job.
        job: JobId,
        /// FINISHED, CANCELED or FAILED.
        status: JobStatus,
        /// When.
        at_ms: u64,
        /// Why it failed.
        failure: Option<String>,
        /// Whether its completed checkpoints stay; they are the user's then.
        retain_checkpoints: bool,
    },
    /// Forgets ended jobs with their requests and checkpoints, and artifacts that no job uses any more. Other jobs are left
    /// alone.
    ForgetJobs {
        /// The jobs.
        jobs: Vec<JobId>,
    },
    /// Records how a leadership began. Without effect unless that leadership itself says so.
    RecordTakeOver {
        /// The leadership.
        epoch: LeaderEpoch,
        /// Its beginning.
        take_over: TakeOver,
    },
    /// Takes the next number for a checkpoint, which is in flight then. The same again is without effect while it is.
    ReserveCheckpoint {
        /// The job.
        job: JobId,
        /// The number: one more than the last one used, whatever became of that.
        checkpoint: CheckpointId,
        /// What for.
        kind: SnapshotKind,
        /// Of a checkpoint: the directory of all of the job's checkpoints. Of a savepoint: its own. Absolute.
        directory: Location,
        /// The client's name for the request, of a savepoint.
        request: Option<RequestId>,
        /// Discarded checkpoints whose files are gone; those not discarded are ignored.
        deleted: Vec<CheckpointId>,
        /// When, in milliseconds of the Unix epoch.
        at_ms: u64,
    },
    /// Makes a checkpoint in flight exist. The same again is without effect while it does.
    ///
    /// Discards the checkpoints in flight that are older, and the oldest completed ones; savepoints stay.
    CompleteCheckpoint {
        /// The job.
        job: JobId,
        /// The checkpoint; all its files are durable.
        completed: CompletedCheckpoint,
        /// Completed checkpoints that are kept, this one included; the newest always is.
        retained: u32,
    },
    /// Discards checkpoints in flight: they never come to exist. Others are left alone.
    AbortCheckpoint {
        /// The job.
        job: JobId,
        /// The checkpoints.
        checkpoints: Vec<CheckpointId>,
        /// Why, for people.
        reason: String,
    },
    /// Remembers what has failed of a job, in one entry with what follows from it. Of a job that has ended nothing is added.
    RecordExceptions {
        /// The job.
        job: JobId,
        /// Entries of its history that are new or have changed, and what its restart strategy remembers now.
        news: JobExceptions,
        /// Entries that are kept, these included.
        kept: u32,
        /// What follows, about the same job; the outcome is that of this one.
        then: Option<Box<Command>>,
    },
    /// A user wants a snapshot of a job: it is open until a checkpoint that was reserved for it is completed, it fails or the job
    /// ends. The same request again finds the first.
    RequestSnapshot {
        /// The job.
        job: JobId,
        /// What is wanted.
        request: SnapshotRequest,
        /// When.
        at_ms: u64,
    },
    /// Answers a request for a snapshot with a failure, and discards what is in flight for it. Without effect when it has an answer.
    FailSnapshot {
        /// The job.
        job: JobId,
        /// The request.
        request: RequestId,
        /// Why, for people.
        reason: String,
    },
    /// A user wants the job to run at another parallelism. Refused while an earlier wish is under way; the same request again is
    /// without effect.
    RescaleJob {
        /// The job.
        job: JobId,
        /// The client's name for the wish.
        request: RequestId,
        /// What every vertex is to have, as the plan allows.
        wanted: VertexParallelism,
        /// When, in milliseconds of the Unix epoch.
        at_ms: u64,
    },
    /// Moves the job's wish for another parallelism on.
    AdvanceRescale {
        /// The job.
        job: JobId,
        /// Which wish.
        request: RequestId,
        /// How.
        advance: RescaleMove,
        /// When, in milliseconds of the Unix epoch.
        at_ms: u64,
    },
    /// Lists an artifact, recorded before, to run jobs from. The same again is without effect.
    AddUpload(Upload),
    /// Takes it from the list, and forgets the artifact when nothing else uses it. Without effect when it is not listed.
    RemoveUpload {
        /// Its name in the cluster.
        upload: RequestId,
    },
    /// The metadata went back in time, and the directory of a job's checkpoints did not. Numbers go on behind those used there, and what was
    /// found takes the place of what is known. Without effect when the job has used such a number already.
    CorrectCheckpoints {
        /// The job.
        job: JobId,
        /// Highest number that may have been used.
        counter: CheckpointId,
        /// Complete checkpoints in the directory; if there are none, those known stay.
        found: Vec<CompletedCheckpoint>,
    },
    /// A cluster whose metadata this one began with was seen alive. Without effect for others.
    MeetPredecessor {
        /// Which.
        cluster: ClusterId,
    },
    /// Nobody wants a checkpoint or savepoint any more that the cluster keeps. Without effect when it is not known.
    DisposeCheckpoint {
        /// The job.
        job: JobId,
        /// Its number.
        checkpoint: CheckpointId,
    },
    /// Only in logs of older releases: raises the level.
    Raise {
        /// As [`COMMANDS_READ`] counts them.
        level: u32,
    },
    /// Only in logs of older releases: raises the level to 3.
    EnablePacks,
    /// Only in logs of older releases: raises the level to 4.
    EnableDeployments,
    /// Creates or replaces a deployment. Without effect unless its `index` is that of the stored one.
    ///
    /// The jobs that a deployment pins retain their checkpoints when they end, and are not forgotten.
    StoreDeployment {
        /// The new value.
        #[serde(with = "json")]
        deployment: Box<Deployment>,
        /// A [`Command::SubmitJob`]. Both take effect, or neither.
        submit: Option<Box<Command>>,
        /// Whether the checkpoints of the jobs that are unpinned stay; they belong to the user then.
        retain_checkpoints: bool,
    },
    /// Removes a deployment. Its retained checkpoints belong to the user then.
    RemoveDeployment {
        /// Its name.
        name: String,
        /// Without effect unless this is the index of the stored one.
        index: u64,
    },
    /// Only in logs of older releases: raises the level to 5.
    EnableRevisions,
    /// This cluster takes over the jobs of a cluster that it was restored from, for good. Without effect for other clusters.
    RetirePredecessor {
        /// The predecessor.
        cluster: ClusterId,
    },
    /// Only in logs of older releases: raises the level to 6.
    EnableSql,
    /// Changes the SQL catalog. Without effect unless the catalog has this version.
    ChangeCatalog {
        /// The version that the change was planned against.
        version: u64,
        /// The client's id for the change, which the catalog remembers.
        request: RequestId,
        /// What changes.
        write: CatalogWrite,
    },
    /// Creates, replaces or removes a session of the SQL gateway.
    StoreSqlSession {
        /// Its handle.
        id: RequestId,
        /// Without effect unless this is the index of the stored session, or 0 while there is none.
        index: u64,
        /// The session as JSON; `None` removes it.
        json: Option<String>,
    },
    /// Raises the level to [`BASE_LEVEL`]. Members of releases before 0.1.5 stop at this entry.
    EnableRebuilds,
    /// Raises the level. A member that reads a lower one stops at this entry, or at a snapshot that includes it. Members of 0.1.5 stop
    /// at the entry too, whereas they would apply any [`Command::Raise`].
    RequireLevel {
        /// As [`COMMANDS_READ`] counts.
        level: u32,
    },
    /// Raises the restart count of a job that has failed again while RESTARTING. Needs level 8.
    CountRestarts {
        /// The job.
        job: JobId,
        /// Its restarts since its submission.
        restarts: u32,
    },
    /// Adds to the record of outages. Needs level 8.
    RecordOutage(OutageEvent),
    /// Adds to the ended sessions of the web UI. Needs level 8.
    RecordSignOuts(SignOuts),
    /// Records an artifact whose parts were recorded before. Needs level 8.
    AddSplitArtifact(SplitArtifact),
}

/// A change of the SQL catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CatalogWrite {
    /// Creates or replaces an entry.
    Put(#[serde(with = "json")] Box<Entry>),
    /// Removes an entry.
    Delete(#[serde(with = "json")] Name),
    /// Stores the deployment of a materialized table, as [`Command::StoreDeployment`] does.
    Deployment(#[serde(with = "json")] Box<Deployment>),
    /// Stores the deployments of several materialized tables, or none if one is refused.
    Deployments(#[serde(with = "json")] Vec<Deployment>),
}

/// What became of a command. Everything but an error of the store is an outcome, and is the same on every member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// It was recorded.
    Done,
    /// It was without effect, as its documentation says.
    Ignored,
    /// The job was accepted.
    Accepted(JobId),
    /// The request had been seen before and made this job.
    SameRequest(JobId),
    /// Another submission has this job id.
    DuplicateJob(JobId),
    /// The artifact is not recorded.
    UnknownArtifact(ArtifactDigest),
    /// There is no such job.
    UnknownJob(JobId),
    /// The job has ended before, in this state.
    AlreadyEnded(JobId, JobStatus),
    /// A job in this state cannot go to that one.
    IllegalStatus {
        /// The job.
        job: JobId,
        /// Where it stands.
        from: JobStatus,
        /// Where it was to go.
        to: JobStatus,
    },
    /// The jobs were forgotten.
    Forgotten {
        /// Those that were; others were unknown or have not ended.
        jobs: Vec<JobId>,
        /// Artifacts no job uses any more; their records are gone, their bytes may go.
        artifacts: Vec<ArtifactDigest>,
    },
    /// A checkpoint of the job cannot have this number.
    CheckpointIdTaken {
        /// The number the next one has.
        next: CheckpointId,
    },
    /// The checkpoint is not in flight: it was never reserved, or was discarded, and must not exist.
    CheckpointUnknown(CheckpointId),
    /// Too many requests of the job wait for their answer.
    TooManyRequests(JobId),
    /// An earlier wish for another parallelism is under way.
    RescaleUnderWay(JobId),
    /// There is no wish for another parallelism that could go on like this.
    NoSuchRescale(JobId),
}

/// Bytes that are no command of a version known here.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("an entry of the JobManager's Raft log cannot be decoded: {0}")]
pub struct DecodeCommandError(String);

impl Command {
    /// The stored form.
    pub fn encode(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![VERSION]).expect("a Vec grows, and no field of a command refuses to serialize")
    }

    /// Reads the stored form.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeCommandError> {
        match bytes {
            [VERSION, body @ ..] => match postcard::take_from_bytes(body) {
                Ok((command, [])) => Ok(command),
                Ok((_, rest)) => Err(DecodeCommandError(format!("{} unexpected trailing bytes", rest.len()))),
                Err(error) => Err(DecodeCommandError(error.to_string())),
            },
            [version, ..] => Err(DecodeCommandError(format!(
                "it has format version {version}, but this build reads version {VERSION}"
            ))),
            [] => Err(DecodeCommandError("it is empty".to_owned())),
        }
    }

    /// Its name, for logs.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Bootstrap { .. } => "Bootstrap",
            Self::Lead { .. } => "Lead",
            Self::AddArtifact { .. } => "AddArtifact",
            Self::SubmitJob { .. } => "SubmitJob",
            Self::SetStatus { .. } => "SetStatus",
            Self::PlaceExecutions { .. } => "PlaceExecutions",
            Self::FinishExecutions { .. } => "FinishExecutions",
            Self::RecordExceptions { then: Some(then), .. } => then.name(),
            Self::RecordExceptions { .. } => "RecordExceptions",
            Self::CancelJob { .. } => "CancelJob",
            Self::EndJob { .. } => "EndJob",
            Self::ForgetJobs { .. } => "ForgetJobs",
            Self::RecordTakeOver { .. } => "RecordTakeOver",
            Self::ReserveCheckpoint { .. } => "ReserveCheckpoint",
            Self::CompleteCheckpoint { .. } => "CompleteCheckpoint",
            Self::AbortCheckpoint { .. } => "AbortCheckpoint",
            Self::RequestSnapshot { .. } => "RequestSnapshot",
            Self::FailSnapshot { .. } => "FailSnapshot",
            Self::RescaleJob { .. } => "RescaleJob",
            Self::AdvanceRescale { .. } => "AdvanceRescale",
            Self::AddUpload(_) => "AddUpload",
            Self::RemoveUpload { .. } => "RemoveUpload",
            Self::CorrectCheckpoints { .. } => "CorrectCheckpoints",
            Self::MeetPredecessor { .. } => "MeetPredecessor",
            Self::DisposeCheckpoint { .. } => "DisposeCheckpoint",
            Self::Raise { .. } => "Raise",
            Self::EnablePacks => "EnablePacks",
            Self::EnableDeployments => "EnableDeployments",
            Self::StoreDeployment { .. } => "StoreDeployment",
            Self::RemoveDeployment { .. } => "RemoveDeployment",
            Self::EnableRevisions => "EnableRevisions",
            Self::RetirePredecessor { .. } => "RetirePredecessor",
            Self::EnableSql => "EnableSql",
            Self::EnableRebuilds => "EnableRebuilds",
            Self::RequireLevel { .. } => "RequireLevel",
            Self::CountRestarts { .. } => "CountRestarts",
            Self::RecordOutage(_) => "RecordOutage",
            Self::RecordSignOuts(_) => "RecordSignOuts",
            Self::AddSplitArtifact(_) => "AddSplitArtifact",
            Self::ChangeCatalog { .. } => "ChangeCatalog",
            Self::StoreSqlSession { .. } => "StoreSqlSession",
        }
    }
}

impl Command {
    /// Whether jobs that have ended are others after it.
    pub(crate) fn ends_jobs(&self) -> bool {
        match self {
            Self::EndJob { .. } | Self::ForgetJobs { .. } => true,
            Self::RecordExceptions { then: Some(then), .. } => then.ends_jobs(),
            _ => false,
        }
    }
}

/// A field stored as JSON text.
pub(crate) mod json {
    use serde::de::DeserializeOwned;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<T: Serialize, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serde_json::to_string(value).map_err(serde::ser::Error::custom)?.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, T: DeserializeOwned, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
        serde_json::from_str(<&str>::deserialize(deserializer)?).map_err(serde::de::Error::custom)
    }
}
