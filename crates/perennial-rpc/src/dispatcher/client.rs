//! The Dispatcher of a JobManager that is reached over gRPC.

use std::time::Duration;

use async_trait::async_trait;
use perennial_types::{CheckpointStatistics, ExceptionEntry, JobId, RequestId};
use tokio_stream::StreamExt;
use tonic::{Code, Response, Status};

use super::convert::{exceptions_from_json, statistics_from_json};
use super::request::{self, AnyRequest, AnyResponse};
use super::{
    Answer, ClusterStatus, DispatcherGateway, ErrorCode, JobDetails, JobSummaries, JobSummary, LeadershipSummary,
    MaybeUnavailable, Query, RequestError, SnapshotOperation, Stale, TaskManagerSummary, Unavailable, query,
    split_unavailable,
};
use crate::WireError;
use crate::group::Node;
use crate::grpc::MESSAGE_BYTES_MAX;
use crate::grpc::client::Caller;
use crate::grpc::file::Peer;
use crate::taskmanager::{Finding, Inquiry};
use crate::transport::{Channel, explain};
use crate::wire::pb;

/// Deadline of one call. A submission is recorded on a majority within it or counts as unavailable.
const CALL_DEADLINE: Duration = Duration::from_secs(10);

/// The Dispatcher as one JobManager offers it. Connects when first used and again after a loss.
///
/// Every call ends within 10 s; what goes wrong on the way is [`Unavailable::Unreachable`] with the endpoint and reason.
#[derive(Debug, Clone)]
pub struct DispatcherClient {
    client: pb::dispatcher_client::DispatcherClient,
    peer: Peer,
}

impl DispatcherClient {
    /// A client of the JobManager behind `channel`; `endpoint` names it in errors.
    pub fn new(channel: Channel, endpoint: impl Into<String>) -> Self {
        let caller = Caller::new(channel).with_token().message_bytes_max(MESSAGE_BYTES_MAX);
        Self { client: pb::dispatcher_client::DispatcherClient(caller), peer: Peer(endpoint.into()) }
    }

    fn not_understood(&self) -> impl Fn(WireError) -> Unavailable {
        move |error| self.peer.unreachable(error)
    }

    /// Waits for an answer within the deadline.
    async fn answer<T>(
        &self,
        call: impl Future<Output = Result<Response<T>, Status>> + Send,
    ) -> Result<T, Unavailable> {
        self.peer.answer_within(CALL_DEADLINE, call).await.map(Response::into_inner)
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
            None => Err(self.peer.unreachable(WireError::missing("get_job.result"))),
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
            None => Err(self.peer.unreachable(WireError::missing("get_exceptions.result"))),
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
            None => Err(self.peer.unreachable(WireError::missing("get_checkpoints.result"))),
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
            None => Err(self.peer.unreachable(WireError::missing("cluster_status.result"))),
        }
    }

    async fn inspect(&self, node: Node, inquiry: Inquiry) -> Result<Option<Finding>, Unavailable> {
        use pb::inspect_response::Result as Answer;
        let request = pb::InspectRequest { node: Some(node.into()), inquiry: Some(inquiry.into()) };
        match self.answer(self.client.inspect(request)).await?.result {
            Some(Answer::Finding(finding)) => finding.try_into().map(Some).map_err(self.not_understood()),
            Some(Answer::UnknownNode(_)) => Ok(None),
            Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(self.not_understood())),
            None => Err(self.peer.unreachable(WireError::missing("inspect.result"))),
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
            None => Err(self.peer.unreachable(WireError::missing("list_leaderships.result"))),
        }
    }

    async fn send_json(&self, request: &AnyRequest) -> Result<AnyResponse, RequestError> {
        use pb::get_answer_response::Result as Answer;
        let (name, json) = (request.name(), request.to_json().map_err(|error| self.peer.unreachable(error))?);
        let message = pb::GetAnswerRequest { question: name.to_owned(), asked: json.into() };
        let call = async {
            match self.client.get_answer(message).await {
                // As `Unavailable`, a request that the JobManager cannot read would be retried until the caller's timeout.
                Err(status) if matches!(status.code(), Code::Unimplemented | Code::InvalidArgument) => {
                    Ok(Response::new(None))
                }
                response => response.map(|response| response.map(Some)),
            }
        };
        let Some(response) = self.answer(call).await? else {
            let message = format!(
                "the JobManager at {} or its leader runs an older version that does not support this request",
                self.peer.0
            );
            return Err(RequestError::refused(ErrorCode::Unsupported, message));
        };
        match response.result {
            Some(Answer::Answer(json)) => {
                Ok(AnyResponse::from_json(name, &json).map_err(|error| self.peer.unreachable(error))?)
            }
            Some(Answer::Refusal(refusal)) => {
                Err(RequestError::refused(ErrorCode::from_name(&refusal.code), refusal.message))
            }
            Some(Answer::Unavailable(error)) => {
                Err(Unavailable::try_from(error).unwrap_or_else(self.not_understood()).into())
            }
            None => Err(self.peer.unreachable(WireError::missing("get_answer.result")).into()),
        }
    }

    /// What the member has applied, with the age that it says.
    fn applied<T>(&self, (value, age): (T, Option<pb::StateAge>)) -> Result<Stale<T>, Unavailable> {
        let age = age.ok_or_else(|| self.peer.unreachable(WireError::missing("age")))?;
        Ok(Stale { value, age: age.into() })
    }

    /// Makes a call whose response has an error type of its own.
    async fn change<M, T, E: MaybeUnavailable>(
        &self,
        call: impl Future<Output = Result<Response<M>, Status>> + Send,
    ) -> Result<Result<T, E>, Unavailable>
    where
        Result<T, E>: TryFrom<M, Error = WireError>,
    {
        split_unavailable(Result::try_from(self.answer(call).await?).map_err(self.not_understood())?)
    }

    async fn watch(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
        let request = pb::GetJobRequest { job: job.as_bytes().to_vec().into(), stale: false };
        let mut responses = self.answer(self.client.watch_job(request)).await?;
        let this = self.clone();
        let read = move |message: Result<pb::WatchJobResponse, Status>| {
            use pb::watch_job_response::Result as Answer;
            match message.map_err(|status| this.peer.unreachable(explain(&status)))?.result {
                Some(Answer::Summary(summary)) => summary.try_into().map(Some).map_err(this.not_understood()),
                Some(Answer::UnknownJob(_)) => Ok(None),
                Some(Answer::Unavailable(error)) => Err(error.try_into().unwrap_or_else(this.not_understood())),
                None => Err(this.peer.unreachable(WireError::missing("watch_job.result"))),
            }
        };
        let first = match tokio::time::timeout(CALL_DEADLINE, responses.next()).await {
            Ok(Some(message)) => read(message)?,
            Ok(None) => {
                return Err(self.peer.unreachable("the JobManager ended the response before its first message"));
            }
            Err(_) => {
                return Err(self.peer.unreachable(format_args!("no answer within {} s", CALL_DEADLINE.as_secs())));
            }
        };
        let Some(first) = first else { return Ok(None) };
        // The server's messages have no deadline of their own: a job may run for months without a change. A dead
        // connection is found by HTTP/2 pings.
        Ok(Some(Box::pin(
            tokio_stream::once(Ok(first)).chain(responses.filter_map(move |message| read(message).transpose())),
        )))
    }

    async fn query(&self, query: Query) -> Result<AnyResponse, RequestError> {
        let answer = match query {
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
            query => return self.send_json(&query.into()).await,
        };
        Ok(AnyResponse::Query(Box::new(answer)))
    }
}

#[async_trait]
impl DispatcherGateway for DispatcherClient {
    async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
        let bytes = |id: &[u8; 16]| id.to_vec().into();
        Ok(match request {
            AnyRequest::Submit(request::Submit(job)) => {
                AnyResponse::Submit(self.change(self.client.submit_job(pb::SubmitJobRequest::from(*job))).await?)
            }
            AnyRequest::Cancel(request::Cancel(job, id)) => {
                let message = pb::CancelJobRequest { job: bytes(job.as_bytes()), request: bytes(id.as_bytes()) };
                AnyResponse::Cancel(self.change(self.client.cancel_job(message)).await?)
            }
            AnyRequest::Snapshot(request::Snapshot(take)) => {
                let message = pb::RequestSnapshotRequest::from(take);
                AnyResponse::Snapshot(self.change(self.client.request_snapshot(message)).await?)
            }
            AnyRequest::Dispose(request::Dispose(path)) => {
                let message = pb::DisposeSavepointRequest { path };
                AnyResponse::Dispose(self.change(self.client.dispose_savepoint(message)).await?)
            }
            AnyRequest::Rescale(request::Rescale(job, id, wanted)) => {
                let (job, request) = (bytes(job.as_bytes()), bytes(id.as_bytes()));
                let message = pb::RescaleJobRequest { job, request, wanted: Some(wanted.into()) };
                AnyResponse::Rescale(self.change(self.client.rescale_job(message)).await?)
            }
            AnyRequest::Watch(request::Watch(job)) => AnyResponse::Watch(self.watch(job).await?),
            AnyRequest::Query(query) => return self.query(query).await,
            request => return self.send_json(&request).await,
        })
    }
}
