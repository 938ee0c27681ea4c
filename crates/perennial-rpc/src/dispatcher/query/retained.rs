//! The checkpoints and savepoints that occupy storage.

use perennial_types::JobId;
use serde::{Deserialize, Serialize};

/// All checkpoints and savepoints that the leader can find.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct RetainedSnapshots {
    /// The oldest first.
    pub snapshots: Vec<RetainedSnapshot>,
    /// Why the list may be incomplete, such as a directory that cannot be read.
    pub problems: Vec<String>,
    /// Whether retained checkpoints outlive the deletion of their deployment, as they do since 0.1.5. Clients of that release require
    /// the field, so it can go in the release after 0.2.0.
    #[serde(default)]
    pub outlive_deployments: bool,
}

/// One checkpoint or savepoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct RetainedSnapshot {
    /// The location to restore it from.
    pub location: String,
    /// False for a checkpoint.
    pub is_savepoint: bool,
    /// The job that took it.
    pub job: JobId,
    /// The name of that job, unless the cluster has forgotten the job.
    pub job_name: Option<String>,
    /// When it was completed, in milliseconds of the Unix epoch.
    pub at_ms: u64,
    /// Bytes of its files, including those that it shares with other checkpoints.
    pub bytes: u64,
    /// Who deletes it.
    pub owner: SnapshotOwner,
    /// Of the last checkpoint of a job that has ended without a final commit: the uids of the sinks whose output may be incomplete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub uncommitted_sinks: Vec<String>,
}

impl RetainedSnapshot {
    /// A checkpoint that belongs to the user.
    pub fn new(location: String, job: JobId, at_ms: u64, bytes: u64) -> Self {
        let (owner, uncommitted_sinks) = (SnapshotOwner::User, Vec::new());
        Self { location, is_savepoint: false, job, job_name: None, at_ms, bytes, owner, uncommitted_sinks }
    }
}

/// Who deletes a checkpoint or savepoint.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum SnapshotOwner {
    /// Its running job, when a newer checkpoint replaces it.
    Job,
    /// The deployment with this name, when it no longer needs the checkpoint.
    Deployment(String),
    /// Nobody but a user.
    User,
}
