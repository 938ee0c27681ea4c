//! What TaskManagers and JobManagers exchange so that a job recovers quickly from a lost TaskManager.

use std::time::Duration;

use perennial_types::{ArtifactDigest, FileDigest, JobId, TaskManagerId};

use super::wire::raw;
use crate::wire::{WireError, id, pb};

/// Time between two pulses.
pub const PULSE_INTERVAL: Duration = Duration::from_millis(100);

/// Says that a TaskManager's process runs. Unlike a heartbeat it is small, gets no answer, and does not depend on the disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pulse {
    /// Its sender.
    pub from: TaskManagerId,
    /// The data address of each job's executor, in the first pulse of a stream and after a change. A new leader probes them if the
    /// TaskManager has crashed together with the old one.
    pub executors: Option<Vec<(JobId, String)>>,
    /// The jobs whose executors [have leases](crate::executor::Hello::has_leases). Sent together with `executors`.
    pub jobs_with_leases: Vec<JobId>,
}

/// The executable of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Program {
    /// Its SHA-256.
    pub artifact: ArtifactDigest,
    /// Its length in bytes.
    pub size: u64,
}

/// A sorted run in the cluster's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredRun {
    /// Its SHA-256.
    pub digest: FileDigest,
    /// Its length.
    pub bytes: u64,
    /// The time of the newest checkpoint that names it, in milliseconds of the Unix epoch.
    pub checkpoint_ms: u64,
    /// Whether only its index and filter are prefetched.
    pub is_index_only: bool,
}

impl From<Pulse> for pb::Pulse {
    fn from(Pulse { from, executors, jobs_with_leases }: Pulse) -> Self {
        let has_executors = executors.is_some();
        let port = |(job, data_address): (JobId, String)| pb::ExecutorPort { job: raw(job.as_bytes()), data_address };
        Self {
            taskmanager: from.0,
            has_executors,
            executors: executors.into_iter().flatten().map(port).collect(),
            jobs_with_leases: jobs_with_leases.iter().map(|job| raw(job.as_bytes())).collect(),
        }
    }
}

impl TryFrom<pb::Pulse> for Pulse {
    type Error = WireError;

    fn try_from(pulse: pb::Pulse) -> Result<Self, WireError> {
        let port = |port: pb::ExecutorPort| Ok((id(&port.job, "pulse.executors.job")?, port.data_address));
        let executors = pulse.executors.into_iter().map(port).collect::<Result<_, WireError>>()?;
        let jobs = pulse.jobs_with_leases.iter().map(|job| id(job, "pulse.jobs_with_leases"));
        let jobs_with_leases = jobs.collect::<Result<_, WireError>>()?;
        Ok(Self {
            from: TaskManagerId(pulse.taskmanager),
            executors: pulse.has_executors.then_some(executors),
            jobs_with_leases,
        })
    }
}

impl From<Program> for pb::Program {
    fn from(Program { artifact, size }: Program) -> Self {
        Self { artifact: raw(artifact.as_bytes()), size }
    }
}

impl TryFrom<pb::Program> for Program {
    type Error = WireError;

    fn try_from(program: pb::Program) -> Result<Self, WireError> {
        Ok(Self { artifact: id(&program.artifact, "program.artifact")?, size: program.size })
    }
}

impl From<StoredRun> for pb::StoredRun {
    fn from(StoredRun { digest, bytes, checkpoint_ms, is_index_only }: StoredRun) -> Self {
        Self { digest: raw(digest.as_bytes()), bytes, checkpoint_ms, is_index_only }
    }
}

impl TryFrom<pb::StoredRun> for StoredRun {
    type Error = WireError;

    fn try_from(
        pb::StoredRun { digest, bytes, checkpoint_ms, is_index_only }: pb::StoredRun,
    ) -> Result<Self, WireError> {
        Ok(Self { digest: id(&digest, "run.digest")?, bytes, checkpoint_ms, is_index_only })
    }
}
