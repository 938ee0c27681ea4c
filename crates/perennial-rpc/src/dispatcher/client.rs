//! The Dispatcher of a JobManager that is reached over gRPC.

use std::time::Duration;

use async_trait::async_trait;
use perennial_types::deployment::{DeploymentPlan, DeploymentStatus};
use perennial_types::{CheckpointStatistics, ExceptionEntry, JobId, Parallelism, RequestId};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio_stream::StreamExt;
use tonic::{Code, Response, Status};

use super::convert::{exceptions_from_json, statistics_from_json};
use super::deployment::{self, ApplyDeployment, DeploymentError};
use super::{
    Answer, CancelJobError, ClusterStatus, DispatcherGateway, DisposeSavepointError, JobDetails, JobSummaries,
    JobSummary, LeadershipSummary, Query, RequestSnapshotError, RescaleJobError, RollBackDeployment, SnapshotOperation,
    Stale, SubmitJob, SubmitJobError, TakeSnapshot, TaskManagerSummary, Unavailable, query,
};
use crate::WireError;
use crate::group::GroupError;
use crate::group::Node;
use crate::grpc::MESSAGE_BYTES_MAX;
use crate::grpc::client::Caller;
use crate::taskmanager::{Finding, Inquiry};
use crate::transport::{Channel, explain, unanswered};
use crate::wire::pb;

/// Deadline of one call. A submission is recorded on a majority within it or counts as unavailable.
const CALL_DEADLINE: Duration = Duration::from_secs(10);

/// The Dispatcher as one JobManager offers it. Connects when first used and again after a loss.
///
/// Every call ends within 10 s; what goes wrong on the way is [`Unavailable::Unreachable`] with the endpoint and reason.
#[derive(Debug, Clone)]
pub struct DispatcherClient {
    client: pb::dispatcher_client::DispatcherClient,
    endpoint: String,
}

impl DispatcherClient {
    /// A client of the JobManager behind `channel`; `endpoint` names it in errors.
    pub fn new(channel: Channel, endpoint: impl Into<String>) -> Self {
        let caller = Caller::new(channel).with_token().message_bytes_max(MESSAGE_BYTES_MAX);
        Self { client: pb::dispatcher_client::DispatcherClient(caller), endpoint: endpoint.into() }
    }

    fn unreachable(&self, reason: impl std::fmt::Display) -> Unavailable {
        Unavailable::Unreachable { reason: format!("{}: {reason}", self.endpoint) }
    }

    fn not_understood(&self) -> impl Fn(WireError) -> Unavailable {
        move |error| self.unreachable(error)
    }

    /// Waits for an answer within the deadline.
    async fn answer<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>> + Send,
    ) -> Result<T, Unavailable> {
        match tokio::time::timeout(CALL_DEADLINE, call).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(unanswered(&self.endpoint, &status)),
            Err(_) => Err(self.unreachable(format_args!("no answer within {} s", CALL_DEADLINE.as_secs()))),
        }
    }

    async fn list(&self, stale: bool) -> Result<(Vec<JobSummary>, Option<pb::StateAge>), Unavailable> {
        let response = self.answer(self.client.list_jobs(pb::ListJobsRequest { stale })).await?;
        if let Some(error) = response.unavailable {
            return Err(error.try_into().unwrap_or_else(self.not_understood()));
        }
        let jobs = response.jobs.into_iter().map(TryInto::try_into).collect::<Result<_, _>>();
        Ok((jobs.map_err(self.not_understood())?, response.age))
    }

    async fn get(&self, job: JobId, stale: bool) -> Result<(Option<JobDetails>, Option<pb::StateAge>), Unavailable> {
        use pb::get_job_response::Result as Answer;
        let request = pb::GetJobRequest { job: job.as_bytes().to_vec().into(), stale };
        let response = self.answer(self.client.get_job(request)).await?;
        match response.result {
            Some(Answer::Details(details)) => {
                Ok((Some(details.try_into().map_err(self.not_understood())?), response.age))
            }
            Some(Answer::UnknownJob(_)) => Ok((None, response.age)),
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("get_job.result"))),
        }
    }

    async fn snapshot(&self, job: JobId, request: RequestId) -> Result<Option<SnapshotOperation>, Unavailable> {
        let (job, request) = (job.as_bytes().to_vec().into(), request.as_bytes().to_vec().into());
        let response = self.answer(self.client.get_snapshot(pb::GetSnapshotRequest { job, request })).await?;
        Result::try_from(response).map_err(self.not_understood())?
    }

    async fn exceptions(&self, job: JobId) -> Result<Option<Vec<ExceptionEntry>>, Unavailable> {
        use pb::get_exceptions_response::Result as Answer;
        let request = pb::GetExceptionsRequest { job: job.as_bytes().to_vec().into() };
        let response = self.answer(self.client.get_exceptions(request)).await?;
        match response.result {
            Some(Answer::Entries(json)) => exceptions_from_json(&json).map(Some).map_err(self.not_understood()),
            Some(Answer::UnknownJob(_)) => Ok(None),
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("get_exceptions.result"))),
        }
    }

    async fn checkpoints(&self, job: JobId) -> Result<Option<CheckpointStatistics>, Unavailable> {
        use pb::get_checkpoints_response::Result as Answer;
        let request = pb::GetCheckpointsRequest { job: job.as_bytes().to_vec().into() };
        let response = self.answer(self.client.get_checkpoints(request)).await?;
        match response.result {
            Some(Answer::Statistics(json)) => statistics_from_json(&json).map(Some).map_err(self.not_understood()),
            Some(Answer::UnknownJob(_)) => Ok(None),
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("get_checkpoints.result"))),
        }
    }

    async fn taskmanagers(&self) -> Result<Vec<TaskManagerSummary>, Unavailable> {
        let response = self.answer(self.client.list_task_managers(pb::ListTaskManagersRequest {})).await?;
        if let Some(error) = response.unavailable {
            return Err(error.try_into().unwrap_or_else(self.not_understood()));
        }
        let all = response.taskmanagers.into_iter().map(TryInto::try_into).collect::<Result<_, _>>();
        all.map_err(self.not_understood())
    }

    async fn cluster_status(&self) -> Result<ClusterStatus, Unavailable> {
        use pb::get_cluster_status_response::Result as Answer;
        let response = self.answer(self.client.get_cluster_status(pb::GetClusterStatusRequest {})).await?;
        match response.result {
            Some(Answer::Status(status)) => status.try_into().map_err(self.not_understood()),
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("cluster_status.result"))),
        }
    }

    async fn inspect(&self, node: Node, inquiry: Inquiry) -> Result<Option<Finding>, Unavailable> {
        use pb::inspect_response::Result as Answer;
        let request = pb::InspectRequest { node: Some(node.into()), inquiry: Some(inquiry.into()) };
        match self.answer(self.client.inspect(request)).await?.result {
            Some(Answer::Finding(finding)) => finding.try_into().map(Some).map_err(self.not_understood()),
            Some(Answer::UnknownNode(_)) => Ok(None),
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("inspect.result"))),
        }
    }

    async fn leaderships(&self) -> Result<Vec<LeadershipSummary>, Unavailable> {
        use pb::list_leaderships_response::Result as Answer;
        let response = self.answer(self.client.list_leaderships(pb::ListLeadershipsRequest {})).await?;
        match response.result {
            Some(Answer::Leaderships(list)) => {
                let leaderships = list.leaderships.into_iter().map(TryInto::try_into).collect::<Result<_, _>>();
                leaderships.map_err(self.not_understood())
            }
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("list_leaderships.result"))),
        }
    }

    async fn ask_by_json(&self, query: &Query) -> Result<Answer, Unavailable> {
        let (question, asked) = query.to_json().map_err(|error| self.unreachable(error))?;
        let json = self.get_answer(question, asked, matches!(query, Query::Stored(_))).await?;
        Answer::from_json(question, &json).map_err(|error| self.unreachable(error))
    }

    /// The answer as JSON. If the question `is_optional`, a release that does not know it gives `null`.
    async fn get_answer(&self, question: &str, asked: Vec<u8>, is_optional: bool) -> Result<Vec<u8>, Unavailable> {
        use pb::get_answer_response::Result as Response;
        let request = pb::GetAnswerRequest { question: question.to_owned(), asked: asked.into() };
        let call = async {
            match self.client.get_answer(request).await {
                // An older release does not know the query. As an error, it would be retried until the caller's timeout.
                Err(status) if matches!(status.code(), Code::InvalidArgument | Code::Unimplemented) && is_optional => {
                    Ok(tonic::Response::new(None))
                }
                response => response.map(|response| response.map(Some)),
            }
        };
        let Some(response) = self.answer(call).await? else {
            return Ok(b"null".to_vec());
        };
        match response.result {
            Some(Response::Answer(json)) => Ok(json.into()),
            Some(Response::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("get_answer.result"))),
        }
    }

    async fn change_deployment<T: DeserializeOwned>(
        &self,
        change: &str,
        arguments: impl Serialize,
    ) -> Result<T, DeploymentError> {
        let asked = serde_json::to_vec(&arguments).map_err(|error| self.unreachable(error))?;
        let request = pb::GetAnswerRequest { question: change.to_owned(), asked: asked.into() };
        let result = self.json_if_supported(self.client.change_deployment(request)).await?;
        result.unwrap_or_else(|| Err(DeploymentError::unsupported_by(&self.endpoint)))
    }

    /// The JSON response to a call; `None` if the member's release does not know the call.
    async fn json_if_supported<T: DeserializeOwned>(
        &self,
        call: impl Future<Output = Result<Response<pb::GetAnswerResponse>, Status>> + Send,
    ) -> Result<Option<T>, Unavailable> {
        use pb::get_answer_response::Result as Answer;
        let call = async {
            match call.await {
                Err(status) if status.code() == Code::Unimplemented => Ok(Response::new(None)),
                response => response.map(|response| response.map(Some)),
            }
        };
        let Some(response) = self.answer(call).await? else { return Ok(None) };
        match response.result {
            Some(Answer::Answer(json)) => {
                serde_json::from_slice(&json).map(Some).map_err(|error| self.unreachable(error))
            }
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.unreachable(WireError::missing("get_answer.result"))),
        }
    }

    /// What the member has applied, with the age that it says.
    fn applied<T>(&self, (value, age): (T, Option<pb::StateAge>)) -> Result<Stale<T>, Unavailable> {
        let age = age.ok_or_else(|| self.unreachable(WireError::missing("age")))?;
        Ok(Stale { value, age: age.into() })
    }
}

#[async_trait]
impl DispatcherGateway for DispatcherClient {
    async fn submit_job(&self, job: SubmitJob) -> Result<JobId, SubmitJobError> {
        let response = self.answer(self.client.submit_job(pb::SubmitJobRequest::from(job))).await?;
        Result::try_from(response).map_err(self.not_understood())?
    }

    async fn cancel_job(&self, job: JobId, request: RequestId) -> Result<(), CancelJobError> {
        let (job, request) = (job.as_bytes().to_vec().into(), request.as_bytes().to_vec().into());
        let response = self.answer(self.client.cancel_job(pb::CancelJobRequest { job, request })).await?;
        Result::try_from(response).map_err(self.not_understood())?
    }

    async fn request_snapshot(&self, take: TakeSnapshot) -> Result<(), RequestSnapshotError> {
        let response = self.answer(self.client.request_snapshot(pb::RequestSnapshotRequest::from(take))).await?;
        Result::try_from(response).map_err(self.not_understood())?
    }

    async fn dispose_savepoint(&self, path: String) -> Result<(), DisposeSavepointError> {
        let response = self.answer(self.client.dispose_savepoint(pb::DisposeSavepointRequest { path })).await?;
        Result::try_from(response).map_err(self.not_understood())?
    }

    async fn rescale_job(&self, job: JobId, request: RequestId, wanted: Parallelism) -> Result<(), RescaleJobError> {
        let (job, request) = (job.as_bytes().to_vec().into(), request.as_bytes().to_vec().into());
        let wanted = Some(wanted.into());
        let response = self.answer(self.client.rescale_job(pb::RescaleJobRequest { job, request, wanted })).await?;
        Result::try_from(response).map_err(self.not_understood())?
    }

    async fn apply_deployment(&self, apply: ApplyDeployment) -> Result<DeploymentPlan, DeploymentError> {
        let change = if apply.from_savepoint.is_some() { deployment::APPLY_FROM_SAVEPOINT } else { deployment::APPLY };
        self.change_deployment(change, apply).await
    }

    async fn roll_back_deployment(&self, roll_back: RollBackDeployment) -> Result<DeploymentPlan, DeploymentError> {
        self.change_deployment(deployment::ROLL_BACK, roll_back).await
    }

    async fn abort_deployment(&self, name: String, revision: u64) -> Result<(), DeploymentError> {
        self.change_deployment(deployment::ABORT, (name, revision)).await
    }

    async fn take_over_jobs(&self) -> Result<(), GroupError> {
        let call = self.client.take_over_jobs(pb::GetAnswerRequest::default());
        let refusal = self.json_if_supported(call).await?;
        let outdated = || Some(format!("{} is of an older version", self.endpoint));
        refusal.unwrap_or_else(outdated).map_or(Ok(()), |reason| Err(GroupError::Refused(reason)))
    }

    async fn retained_snapshots(&self) -> Result<Option<query::RetainedSnapshots>, Unavailable> {
        let json = self.get_answer(query::RETAINED_SNAPSHOTS, b"null".to_vec(), true).await?;
        serde_json::from_slice(&json).map_err(|error| self.unreachable(error))
    }

    async fn delete_deployment(&self, name: String) -> Result<bool, DeploymentError> {
        self.change_deployment(deployment::DELETE, name).await
    }

    async fn deployments(&self) -> Result<Vec<DeploymentStatus>, Unavailable> {
        let json = self.get_answer(deployment::LIST, b"null".to_vec(), true).await?;
        serde_json::from_slice(&json).map(Option::unwrap_or_default).map_err(|error| self.unreachable(error))
    }

    async fn watch_job(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
        let request = pb::GetJobRequest { job: job.as_bytes().to_vec().into(), stale: false };
        let mut responses = self.answer(self.client.watch_job(request)).await?;
        let this = self.clone();
        let read = move |message: Result<pb::WatchJobResponse, Status>| {
            use pb::watch_job_response::Result as Answer;
            match message.map_err(|status| this.unreachable(explain(&status)))?.result {
                Some(Answer::Summary(summary)) => summary.try_into().map(Some).map_err(this.not_understood()),
                Some(Answer::UnknownJob(_)) => Ok(None),
                Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(this.not_understood())),
                None => Err(this.unreachable(WireError::missing("watch_job.result"))),
            }
        };
        let first = match tokio::time::timeout(CALL_DEADLINE, responses.next()).await {
            Ok(Some(message)) => read(message)?,
            Ok(None) => return Err(self.unreachable("it ended the answer before it began")),
            Err(_) => return Err(self.unreachable(format_args!("no answer within {} s", CALL_DEADLINE.as_secs()))),
        };
        let Some(first) = first else { return Ok(None) };
        // The server's messages have no deadline of their own: a job may run for months without a change. A dead
        // connection is found by HTTP/2 pings.
        Ok(Some(Box::pin(
            tokio_stream::once(Ok(first)).chain(responses.filter_map(move |message| read(message).transpose())),
        )))
    }

    async fn autoscaling(&self, job: JobId) -> Result<Option<query::Autoscaling>, Unavailable> {
        let asked = serde_json::to_vec(&job).map_err(|error| self.unreachable(error))?;
        let json = self.get_answer(query::AUTOSCALING, asked, true).await?;
        serde_json::from_slice(&json).map_err(|error| self.unreachable(error))
    }

    async fn health(&self) -> Result<Option<query::ClusterHealth>, Unavailable> {
        let json = self.get_answer(query::HEALTH, b"null".to_vec(), true).await?;
        serde_json::from_slice(&json).map_err(|error| self.unreachable(error))
    }

    async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
        Ok(match query {
            Query::Jobs(query::Jobs) => Answer::Jobs(self.list(false).await?.0),
            Query::Job(query::Job(job)) => Answer::Job(self.get(job, false).await?.0),
            Query::Exceptions(query::Exceptions(job)) => Answer::Exceptions(self.exceptions(job).await?),
            Query::Checkpoints(query::Checkpoints(job)) => Answer::Checkpoints(self.checkpoints(job).await?),
            Query::Snapshot(query::Snapshot(job, request)) => Answer::Snapshot(self.snapshot(job, request).await?),
            Query::TaskManagers(query::TaskManagers) => Answer::TaskManagers(self.taskmanagers().await?),
            Query::Inspect(query::Inspect(node, inquiry)) => Answer::Inspect(self.inspect(node, inquiry).await?),
            Query::AppliedJobs(query::AppliedJobs) => Answer::AppliedJobs(self.applied(self.list(true).await?)?),
            Query::AppliedJob(query::AppliedJob(job)) => Answer::AppliedJob(self.applied(self.get(job, true).await?)?),
            Query::Cluster(query::Cluster) => Answer::Cluster(self.cluster_status().await?),
            Query::Leaderships(query::Leaderships) => Answer::Leaderships(self.leaderships().await?),
            query => self.ask_by_json(&query).await?,
        })
    }
}
