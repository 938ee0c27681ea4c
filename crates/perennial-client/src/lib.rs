//! Reaches a cluster from outside: finds a JobManager that answers, plans and submits jobs, follows them.
//!
//! A [`Client`] is a [`DispatcherGateway`] over a list of endpoints. Any JobManager will do, since one that does not lead
//! forwards; the client tries them in turn and again while the cluster has no leader. [`Client::submit`] is the whole
//! way from a file to a running job. Nothing here prints: the command line and REST do.

mod artifact;
mod client;
mod clusters;
mod digest_cache;
mod follow;
pub mod health;
mod members;
mod older_plan;
pub mod query;
pub mod rest;
mod roles;
mod submit;
#[doc(hidden)]
pub mod tables;

pub use artifact::{Artifact, ArtifactFileError};
pub use client::Client;
pub use clusters::SeveralClusters;
pub use members::Members;
pub use older_plan::{request_for_state, submit_for_state};
pub use perennial_rpc::artifact::{
    ArtifactBytes, ArtifactContent, ArtifactGateway, GetArtifactError, PutArtifact, PutArtifactError,
};
pub use perennial_rpc::dispatcher::{
    Answer, ApplyDeployment, Ask, CancelJobError, ClusterStatus, DeploymentError, DispatcherGateway,
    DisposeSavepointError, ExecutionSummary, JobDetails, JobSummaries, JobSummary, LeadershipSummary, MemberRole,
    MemberStatus, MemberSummary, PlannedRestore, Query, RequestSnapshotError, RescaleJobError, RollBackDeployment,
    SnapshotOperation, SnapshotProgress, SnapshotStatus, Stale, StateAge, SubmitJob, SubmitJobError, TakeSnapshot,
    TaskManagerSummary, Unavailable, cluster_metrics,
};
pub use perennial_rpc::dispatcher::{ErrorCode, RequestError, SignOuts, request, sql};
pub use perennial_rpc::group::{
    ChangedMember, GroupError, GroupGateway, GroupMember, Instruction, LeaderTransfer, LeaseStep, MemberChange, Node,
    Place, SnapshotContent,
};
pub use perennial_rpc::taskmanager::{Finding, Hardware, Inquiry, LogFile, LogLevel, LogName, ThreadState, look};
pub use perennial_rpc::transport::{AddressError, GetError};
pub use perennial_rpc::upload::{AddUploadError, UploadGateway};
pub use roles::{Plan, RoleError};
pub use submit::{PrepareError, Prepared, SubmitError, describe, examine};

#[cfg(test)]
mod testing;
