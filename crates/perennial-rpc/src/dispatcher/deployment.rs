//! The arguments and errors of requests that change deployments.

use perennial_types::deployment::DeploymentSpec;
use perennial_types::{ArtifactDigest, JobGraph, RequestId, RestoreSettings};
use serde::{Deserialize, Serialize};

use super::Unavailable;

/// A desired state to apply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ApplyDeployment {
    /// The same id again finds the same revision.
    pub request: RequestId,
    /// Name of the deployment, which is created if it does not exist.
    pub name: String,
    /// The desired state. Its artifact must be uploaded, except for a dry run.
    pub spec: DeploymentSpec,
    /// Whether to check and plan only.
    pub dry_run: bool,
    /// A savepoint or checkpoint to start from instead of the latest state. If the version fails, the latest state is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_savepoint: Option<String>,
}

impl ApplyDeployment {
    /// A request with a new id.
    pub fn new(name: impl Into<String>, spec: DeploymentSpec) -> Self {
        Self { request: RequestId::random(), name: name.into(), spec, dry_run: false, from_savepoint: None }
    }
}

/// A planned job, with the state that it is to start from.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[non_exhaustive]
pub enum PlannedRestore {
    /// A job with the location of its savepoint.
    Job(Option<String>, Box<JobGraph>),
    /// A version of a deployment, whose state the leader knows.
    Deployment(Box<ApplyDeployment>),
}

impl PlannedRestore {
    /// A job that is submitted with these settings.
    pub fn job(restore: Option<&RestoreSettings>, graph: &JobGraph) -> Self {
        Self::Job(restore.map(|restore| restore.path.clone()), Box::new(graph.clone()))
    }
}

/// Deploys an earlier version again, as a new revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RollBackDeployment {
    /// The same id again finds the same revision.
    pub request: RequestId,
    /// Name of the deployment.
    pub name: String,
    /// The revision of the version; by default the one before the current version.
    pub revision: Option<u64>,
    /// A savepoint or checkpoint to start from instead of the latest state.
    pub from_savepoint: Option<String>,
    /// Whether state without an operator in that version is dropped.
    pub allow_non_restored_state: bool,
    /// Whether exactly-once sinks may write again what they have committed since the savepoint.
    pub accept_inexact_output: bool,
    /// Whether to check and plan only.
    pub dry_run: bool,
}

impl RollBackDeployment {
    /// A request with a new id, for the previous version with the latest state.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            request: RequestId::random(),
            name: name.into(),
            revision: None,
            from_savepoint: None,
            allow_non_restored_state: false,
            accept_inexact_output: false,
            dry_run: false,
        }
    }
}

/// Why a deployment was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[non_exhaustive]
pub enum DeploymentError {
    /// The artifact has to be uploaded first.
    #[error("artifact {digest} is not in the artifact store (the cluster's store of job executables)")]
    UnknownArtifact {
        /// Its digest.
        digest: ArtifactDigest,
    },
    /// Another revision or a deletion is in progress; try again later.
    #[error("another change of deployment {name} is in progress")]
    Busy {
        /// The deployment.
        name: String,
    },
    /// The state does not fit the new version, or cannot be read.
    #[error("{reason}")]
    CannotRestore {
        /// Why, and what to do.
        reason: String,
    },
    /// The spec is not valid in this cluster.
    #[error("{reason}")]
    Refused {
        /// Why, and what to do.
        reason: String,
    },
    /// Nothing is known to have been written; try again with the same request id.
    #[error(transparent)]
    #[serde(skip)]
    Unavailable(#[from] Unavailable),
}
