//! Every request to the Dispatcher, each declared once.
//!
//! ```text
//! Client ──> DispatcherClient ══gRPC══> DispatcherServer ──> DispatcherHandle ──> handler
//! retries    deadline, encoding         authorization        forwarding
//! ```
//! Each stage passes an [`AnyRequest`] on through [`DispatcherGateway::dispatch`], so a new request needs only its declaration here and its
//! handler in the JobManager. Every request must be safe to repeat.

use std::collections::BTreeMap;

use perennial_security::Role;
use perennial_types::deployment::{DeploymentPlan, DeploymentStatus};
use perennial_types::layout::OlderPlan;
use perennial_types::{
    ArtifactDigest, ClusterId, JobId, JobManagerId, LeaderEpoch, Parallelism, ReplicationSlot, RequestId,
    SplitArtifact, TaskManagerId, sql_catalog,
};
use serde::{Deserialize, Serialize};

use super::{
    Answer, ApplyDeployment, CancelJobError, DeploymentError, DispatcherGateway, DisposeSavepointError, JobSummaries,
    Query, RequestError, RequestSnapshotError, RescaleJobError, RollBackDeployment, SubmitJob, SubmitJobError,
    TakeSnapshot, Unavailable, access, query, sql,
};
use crate::group::Node;

/// Which member answers a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Responder {
    /// The leader; other members forward the request.
    Leader,
    /// The member that receives it, with or without a leader.
    AnyMember,
}

/// A request, with the type of its response.
pub trait Request: Into<AnyRequest> + Send {
    /// What it is answered with.
    type Response: Send;

    /// `None` if this is the response to another type of request.
    fn response(response: AnyResponse) -> Option<Self::Response>;
}

/// Sends typed requests through any gateway.
pub trait SendRequest: DispatcherGateway {
    /// Sends a request, and waits for its response.
    fn request<R: Request>(&self, request: R) -> impl Future<Output = Result<R::Response, RequestError>> + Send {
        let response = self.dispatch(request.into());
        async move { typed::<R>(response.await?) }
    }
}

impl<G: DispatcherGateway + ?Sized> SendRequest for G {}

pub(super) fn typed<R: Request>(response: AnyResponse) -> Result<R::Response, RequestError> {
    let mismatch = || Unavailable::Unreachable {
        reason: "internal error: the response belongs to a different request".to_owned(),
    };
    Ok(R::response(response).ok_or_else(mismatch)?)
}

/// Declares requests. Each becomes a type, and a variant of [`AnyRequest`] and of [`AnyResponse`].
macro_rules! requests {
    (protobuf { $($protobuf:tt)* } json { $($json:tt)* }) => {
        requests!(@types [] $($protobuf)*);
        requests!(@types [Serialize, Deserialize] $($json)*);
        requests!(@enums $($protobuf)* $($json)*);
        requests!(@json $($json)*);
    };
    (@types $derives:tt $($(#[$about:meta])* $type:ident $(($($part:ty),+))? { $($_:tt)* })*) => {
        $(requests!(@type $derives $(#[$about])* $type $(($($part),+))?);)*
    };
    (@type [$($derive:ident),*] $(#[$about:meta])* $type:ident $(($($part:ty),+))?) => {
        $(#[$about])*
        #[derive(Debug, Clone, $($derive),*)]
        pub struct $type $(($(pub $part),+))?;
    };
    (@enums $(
        $(#[$about:meta])* $type:ident $(($($part:ty),+))? {
            name: $name:literal, role: $role:ident, responder: $responder:ident, response: $response:ty
        }
    )*) => {
        /// Any request. It is exhaustive, so that a request without a handler does not compile.
        #[derive(Debug, Clone)]
        #[expect(missing_docs, reason = "each variant holds a type that has them")]
        pub enum AnyRequest {
            Query(Query),
            $($type($type),)*
        }

        /// The response to the request of the same name.
        #[expect(missing_docs, reason = "each variant answers a type that has them")]
        pub enum AnyResponse {
            Query(Box<Answer>),
            $($type($response),)*
        }

        impl AnyRequest {
            /// Its name on the wire and in messages.
            pub fn name(&self) -> &'static str {
                match self {
                    Self::Query(query) => query.name(),
                    $(Self::$type(_) => $name,)*
                }
            }

            /// The lowest role that may send it.
            pub(super) fn role(&self) -> Role {
                match self {
                    Self::Query(query) => access::needed(query),
                    $(Self::$type(_) => Role::$role,)*
                }
            }

            /// Which member answers it.
            pub fn responder(&self) -> Responder {
                match self {
                    Self::Query(query) => responder_of(query),
                    $(Self::$type(_) => Responder::$responder,)*
                }
            }
        }

        $(
            impl From<$type> for AnyRequest {
                fn from(request: $type) -> Self {
                    Self::$type(request)
                }
            }

            impl Request for $type {
                type Response = $response;

                fn response(response: AnyResponse) -> Option<$response> {
                    if let AnyResponse::$type(response) = response { Some(response) } else { None }
                }
            }
        )*
    };
    (@json $($(#[$about:meta])* $type:ident $(($($part:ty),+))? { name: $name:literal, $($_:tt)* })*) => {
        impl AnyRequest {
            pub(super) fn to_json(&self) -> serde_json::Result<Vec<u8>> {
                match self {
                    $(Self::$type(request) => serde_json::to_vec(request),)*
                    Self::Query(query) => query.to_json(),
                    _ => Err(serde::ser::Error::custom(
                        "internal error: this request is encoded as protobuf, not as JSON"
                    )),
                }
            }

            /// `None` if this release has no JSON request of that name.
            #[deny(unreachable_patterns, reason = "names must be unique")]
            pub(super) fn from_json(name: &str, json: &[u8]) -> Option<serde_json::Result<Self>> {
                Some(match name {
                    $($name => serde_json::from_slice(json).map(Self::$type),)*
                    _ => Query::from_json(name, json)?.map(Self::Query),
                })
            }
        }

        impl AnyResponse {
            pub(super) fn to_json(&self) -> serde_json::Result<Vec<u8>> {
                match self {
                    $(Self::$type(response) => serde_json::to_vec(response),)*
                    Self::Query(answer) => answer.to_json(),
                    _ => Err(serde::ser::Error::custom(
                        "internal error: this response is encoded as protobuf, not as JSON"
                    )),
                }
            }

            /// The response to the request of this name.
            pub(super) fn from_json(name: &str, json: &[u8]) -> serde_json::Result<Self> {
                match name {
                    $($name => serde_json::from_slice(json).map(Self::$type),)*
                    _ => Answer::from_json(name, json).map(|answer| Self::Query(Box::new(answer))),
                }
            }
        }
    };
}

// A response that is a `Result` has an error type of its own. New requests refuse with a code in `RequestError` instead.
requests! {
    protobuf {
        /// See [`DispatcherGateway::submit_job`].
        Submit(Box<SubmitJob>) { name: "SubmitJob", role: Submitter, responder: Leader, response: Result<JobId, SubmitJobError> }
        /// See [`DispatcherGateway::cancel_job`].
        Cancel(JobId, RequestId) { name: "CancelJob", role: Submitter, responder: Leader, response: Result<(), CancelJobError> }
        /// See [`DispatcherGateway::request_snapshot`].
        Snapshot(TakeSnapshot) {
            name: "RequestSnapshot", role: Submitter, responder: Leader, response: Result<(), RequestSnapshotError>
        }
        /// See [`DispatcherGateway::dispose_savepoint`].
        Dispose(String) {
            name: "DisposeSavepoint", role: Submitter, responder: Leader, response: Result<(), DisposeSavepointError>
        }
        /// See [`DispatcherGateway::rescale_job`].
        Rescale(JobId, RequestId, Parallelism) {
            name: "RescaleJob", role: Submitter, responder: Leader, response: Result<(), RescaleJobError>
        }
        /// See [`DispatcherGateway::watch_job`].
        Watch(JobId) { name: "WatchJob", role: Viewer, responder: Leader, response: Option<JobSummaries> }
    }
    json {
        /// See [`DispatcherGateway::apply_deployment`].
        Apply(Box<ApplyDeployment>) {
            name: "Apply", role: Submitter, responder: Leader, response: Result<DeploymentPlan, DeploymentError>
        }
        /// See [`DispatcherGateway::delete_deployment`].
        Delete(String) { name: "Delete", role: Submitter, responder: Leader, response: Result<bool, DeploymentError> }
        /// See [`DispatcherGateway::roll_back_deployment`].
        RollBack(RollBackDeployment) {
            name: "RollBack", role: Submitter, responder: Leader, response: Result<DeploymentPlan, DeploymentError>
        }
        /// See [`DispatcherGateway::abort_deployment`].
        Abort(String, u64) { name: "Abort", role: Submitter, responder: Leader, response: Result<(), DeploymentError> }
        /// See [`DispatcherGateway::deployments`].
        Deployments { name: "Deployments", role: Viewer, responder: Leader, response: Vec<DeploymentStatus> }
        /// See [`DispatcherGateway::take_over_jobs`].
        TakeOver { name: "TakeOver", role: Operator, responder: Leader, response: () }
        /// See [`DispatcherGateway::retained_snapshots`].
        Retained { name: "RetainedSnapshots", role: Viewer, responder: Leader, response: query::RetainedSnapshots }
        /// See [`DispatcherGateway::autoscaling`].
        Autoscaling(JobId) { name: "Autoscaling", role: Viewer, responder: Leader, response: Option<query::Autoscaling> }
        /// See [`DispatcherGateway::health`].
        Health { name: "Health", role: Viewer, responder: Leader, response: query::ClusterHealth }
        /// The release and commit of each connected TaskManager that reports them.
        TaskManagerVersions {
            name: "TaskManagerVersions", role: Viewer, responder: Leader, response: BTreeMap<TaskManagerId, String>
        }
        /// How fast the disks of the asked member are.
        Disks { name: "Disks", role: Viewer, responder: AnyMember, response: super::DiskTimes }
        /// The leader tells a member which members of its cluster lag in the log.
        Lagging(Option<ClusterId>, Vec<JobManagerId>) { name: "Lagging", role: Operator, responder: AnyMember, response: () }
        /// How many bytes of an artifact the leader has sent to other members, while it copies the artifact to a majority.
        ReplicatedBytes(ArtifactDigest) { name: "ReplicatedBytes", role: Submitter, responder: Leader, response: u64 }
        /// Records an artifact as its parts, or else returns a part that has to be uploaded first. After a refusal, the client uploads the
        /// artifact whole.
        AddSplitArtifact(SplitArtifact) {
            name: "AddSplitArtifact", role: Submitter, responder: Leader, response: Option<ArtifactDigest>
        }
        /// The record of outages, as the asked member has applied it.
        Outages { name: "Outages", role: Viewer, responder: AnyMember, response: query::Outages }
        /// Records sessions of the web UI as ended.
        RecordSignOuts(super::SignOuts) { name: "RecordSignOuts", role: Operator, responder: Leader, response: () }
        /// Whether the asked member has applied the sign-out of a session, given by its token's name and its start.
        IsSignedOut(String, u64) { name: "IsSignedOut", role: Operator, responder: AnyMember, response: bool }
        /// The last contact of the asked member with the leader of an epoch, if it remembers one.
        LastContact(LeaderEpoch) {
            name: "LastContact", role: Viewer, responder: AnyMember, response: Option<query::LeaderContact>
        }
        /// Checks that the leader can read the checkpoint or savepoint at a location. Refused with
        /// [`ErrorCode::NotFound`](super::ErrorCode::NotFound) if there is none.
        CheckSavepoint(String) { name: "CheckSavepoint", role: Submitter, responder: Leader, response: () }
        /// The older SQL plan that a savepoint or a deployment's state needs. `None` if the job's own plan fits, or there is no readable state.
        PlannerVersion(super::PlannedRestore) {
            name: "PlannerVersion", role: Submitter, responder: Leader, response: Option<OlderPlan>
        }
        /// Drops replication slots that a deployment has left, just after its deletion. Returns those that no longer exist.
        DropSlots(String, Vec<ReplicationSlot>) {
            name: "DropSlots", role: Submitter, responder: Leader, response: Vec<ReplicationSlot>
        }
        /// Reads the SQL catalog with its secrets masked.
        MaskedCatalog { name: "MaskedCatalog", role: Viewer, responder: Leader, response: sql_catalog::Catalog }
        /// Reads the SQL catalog with its secrets.
        Catalog { name: "Catalog", role: Submitter, responder: Leader, response: sql_catalog::Catalog }
        /// Changes the SQL catalog.
        ChangeCatalog(sql::CatalogChange) {
            name: "ChangeCatalog", role: Submitter, responder: Leader, response: sql::CatalogOutcome
        }
        /// Acts on a session of the SQL gateway. The leader trusts the owner and the restriction in it, which the REST handler sets.
        SqlSession(Box<sql::SessionRequest>) {
            name: "SqlSession", role: Operator, responder: Leader, response: sql::SessionResponse
        }
    }
}

impl From<Query> for AnyRequest {
    fn from(query: Query) -> Self {
        Self::Query(query)
    }
}

impl Request for Query {
    type Response = Answer;

    fn response(response: AnyResponse) -> Option<Answer> {
        if let AnyResponse::Query(answer) = response { Some(*answer) } else { None }
    }
}

fn responder_of(query: &Query) -> Responder {
    match query {
        Query::AppliedJobs(_)
        | Query::AppliedJob(_)
        | Query::Cluster(_)
        | Query::Leaderships(_)
        | Query::Leaders(_)
        | Query::Inspect(query::Inspect(Node::JobManager(_), _)) => Responder::AnyMember,
        _ => Responder::Leader,
    }
}
