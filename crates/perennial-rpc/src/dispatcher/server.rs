//! Offers a gateway over gRPC.

use std::sync::Arc;

use perennial_security::Role;
use tokio::runtime::Handle;
use tokio_stream::StreamExt;
use tonic::service::RoutesBuilder;
use tonic::{Request, Response, Status};

use super::access::{authorize, redact};
use super::convert::{exceptions_to_json, statistics_to_json};
use super::request::{self, AnyRequest, AnyResponse};
use super::rescale::parallelism;
use super::{Ask, DispatcherGateway, RequestError, SubmitJob, TakeSnapshot, join_unavailable, query};
use crate::WireError;
use crate::grpc::MESSAGE_BYTES_MAX;
use crate::grpc::server::Answers;
use crate::transport::{HeldBack, malformed};
use crate::wire::{id, pb};

/// Offers a gateway as a gRPC service.
#[derive(Clone)]
pub struct DispatcherServer {
    gateway: Arc<dyn DispatcherGateway>,
    runtime: Option<Handle>,
}

impl DispatcherServer {
    /// Offers this gateway.
    pub fn new(gateway: impl DispatcherGateway) -> Self {
        Self { gateway: Arc::new(gateway), runtime: None }
    }

    /// Answers on this runtime instead of the listener's.
    pub fn on(self, runtime: Handle) -> Self {
        Self { runtime: Some(runtime), ..self }
    }

    /// Adds the service to a listener's routes.
    pub fn add_to(self, routes: &mut RoutesBuilder) {
        let runtime = self.runtime.clone();
        routes.add_service(pb::dispatcher_server::serve(self).message_bytes_max(MESSAGE_BYTES_MAX).on(runtime));
    }

    async fn serve(
        &self,
        role: Option<Role>,
        request: AnyRequest,
    ) -> Result<Result<AnyResponse, RequestError>, Status> {
        authorize(role, &request)?;
        Ok(self.gateway.dispatch(request).await)
    }

    /// Serves a change that has a gRPC method of its own.
    async fn serve_typed<R: request::Request>(
        &self,
        role: Option<Role>,
        request: R,
    ) -> Result<Result<R::Response, RequestError>, Status> {
        Ok(self.serve(role, request.into()).await?.and_then(request::typed::<R>))
    }

    async fn serve_json(&self, call: Request<pb::GetAnswerRequest>) -> Result<Response<pb::GetAnswerResponse>, Status> {
        use pb::get_answer_response::Result as Answer;
        let role = role_of(&call);
        let pb::GetAnswerRequest { question, asked } = call.into_inner();
        // Release 0.1.5 sends this name, and the method `ChangeDeployment`. Both can go in the release after 0.2.0.
        let name = if question == "ApplyFromSavepoint" { "Apply" } else { &question };
        let request = AnyRequest::from_json(name, &asked)
            .ok_or_else(|| {
                Status::unimplemented(format!("the JobManager's version does not know the request {question}"))
            })?
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let answer = match self.serve(role, request).await? {
            Ok(mut response) => {
                if let AnyResponse::Query(answer) = &mut response
                    && let query::Answer::Overview(Some(job)) = &mut **answer
                {
                    redact(role, &mut job.plan, &mut job.graph);
                }
                Answer::Answer(response.to_json().map_err(|error| Status::internal(error.to_string()))?.into())
            }
            Err(RequestError::Unavailable(error)) => Answer::Unavailable(error.into()),
            Err(RequestError::Refused { code, message }) => {
                Answer::Refusal(pb::RequestRefusal { code: code.as_str().to_owned(), message })
            }
        };
        Ok(Response::new(pb::GetAnswerResponse { result: Some(answer) }))
    }
}

fn role_of<T>(call: &Request<T>) -> Option<Role> {
    call.extensions().get().copied()
}

#[tonic::async_trait]
impl pb::dispatcher_server::Dispatcher for DispatcherServer {
    async fn submit_job(
        &self,
        request: Request<pb::SubmitJobRequest>,
    ) -> Result<Response<pb::SubmitJobResponse>, Status> {
        let role = role_of(&request);
        let job = SubmitJob::try_from(request.into_inner()).map_err(malformed)?;
        Ok(Response::new(join_unavailable(self.serve_typed(role, request::Submit(Box::new(job))).await?).into()))
    }

    async fn cancel_job(
        &self,
        request: Request<pb::CancelJobRequest>,
    ) -> Result<Response<pb::CancelJobResponse>, Status> {
        let (role, request) = (role_of(&request), request.into_inner());
        let job = id(&request.job, "cancel_job.job").map_err(malformed)?;
        let request = id(&request.request, "cancel_job.request").map_err(malformed)?;
        Ok(Response::new(join_unavailable(self.serve_typed(role, request::Cancel(job, request)).await?).into()))
    }

    async fn request_snapshot(
        &self,
        request: Request<pb::RequestSnapshotRequest>,
    ) -> Result<Response<pb::RequestSnapshotResponse>, Status> {
        let role = role_of(&request);
        let take = TakeSnapshot::try_from(request.into_inner()).map_err(malformed)?;
        Ok(Response::new(join_unavailable(self.serve_typed(role, request::Snapshot(take)).await?).into()))
    }

    async fn get_snapshot(
        &self,
        request: Request<pb::GetSnapshotRequest>,
    ) -> Result<Response<pb::GetSnapshotResponse>, Status> {
        let request = request.into_inner();
        let job = id(&request.job, "get_snapshot.job").map_err(malformed)?;
        let request = id(&request.request, "get_snapshot.request").map_err(malformed)?;
        Ok(Response::new(self.gateway.ask(query::Snapshot(job, request)).await.into()))
    }

    async fn dispose_savepoint(
        &self,
        request: Request<pb::DisposeSavepointRequest>,
    ) -> Result<Response<pb::DisposeSavepointResponse>, Status> {
        let (role, path) = (role_of(&request), request.into_inner().path);
        Ok(Response::new(join_unavailable(self.serve_typed(role, request::Dispose(path)).await?).into()))
    }

    async fn rescale_job(
        &self,
        request: Request<pb::RescaleJobRequest>,
    ) -> Result<Response<pb::RescaleJobResponse>, Status> {
        let (role, request) = (role_of(&request), request.into_inner());
        let job = id(&request.job, "rescale_job.job").map_err(malformed)?;
        let name = id(&request.request, "rescale_job.request").map_err(malformed)?;
        let wanted = parallelism(request.wanted).map_err(malformed)?;
        Ok(Response::new(join_unavailable(self.serve_typed(role, request::Rescale(job, name, wanted)).await?).into()))
    }

    async fn change_deployment(
        &self,
        request: Request<pb::GetAnswerRequest>,
    ) -> Result<Response<pb::GetAnswerResponse>, Status> {
        self.serve_json(request).await
    }

    async fn list_jobs(&self, request: Request<pb::ListJobsRequest>) -> Result<Response<pb::ListJobsResponse>, Status> {
        let answer = match request.into_inner().stale {
            false => self.gateway.ask(query::Jobs).await.map(|jobs| (jobs, None)),
            true => self.gateway.ask(query::AppliedJobs).await.map(|stale| (stale.value, Some(stale.age))),
        };
        Ok(Response::new(match answer {
            Ok((jobs, age)) => pb::ListJobsResponse {
                jobs: jobs.into_iter().map(Into::into).collect(),
                unavailable: None,
                age: age.map(Into::into),
            },
            Err(error) => pb::ListJobsResponse { unavailable: Some(error.into()), ..Default::default() },
        }))
    }

    async fn get_job(&self, request: Request<pb::GetJobRequest>) -> Result<Response<pb::GetJobResponse>, Status> {
        use pb::get_job_response::Result as Answer;
        let role = role_of(&request);
        let pb::GetJobRequest { job, stale } = request.into_inner();
        let job = id(&job, "get_job.job").map_err(malformed)?;
        let answer = match stale {
            false => self.gateway.ask(query::Job(job)).await.map(|details| (details, None)),
            true => self.gateway.ask(query::AppliedJob(job)).await.map(|stale| (stale.value, Some(stale.age))),
        };
        let (answer, age) = match answer {
            Ok((Some(mut details), age)) => {
                redact(role, &mut details.plan, &mut details.graph);
                (Answer::Details(details.into()), age)
            }
            Ok((None, age)) => (Answer::UnknownJob(pb::UnknownJob {}), age),
            Err(error) => (Answer::Unavailable(error.into()), None),
        };
        Ok(Response::new(pb::GetJobResponse { result: Some(answer), age: age.map(Into::into) }))
    }

    async fn get_exceptions(
        &self,
        request: Request<pb::GetExceptionsRequest>,
    ) -> Result<Response<pb::GetExceptionsResponse>, Status> {
        use pb::get_exceptions_response::Result as Answer;
        let job = id(&request.into_inner().job, "get_exceptions.job").map_err(malformed)?;
        let answer = match self.gateway.ask(query::Exceptions(job)).await {
            Ok(Some(entries)) => Answer::Entries(exceptions_to_json(&entries)),
            Ok(None) => Answer::UnknownJob(pb::UnknownJob {}),
            Err(error) => Answer::Unavailable(error.into()),
        };
        Ok(Response::new(pb::GetExceptionsResponse { result: Some(answer) }))
    }

    async fn get_checkpoints(
        &self,
        request: Request<pb::GetCheckpointsRequest>,
    ) -> Result<Response<pb::GetCheckpointsResponse>, Status> {
        use pb::get_checkpoints_response::Result as Answer;
        let job = id(&request.into_inner().job, "get_checkpoints.job").map_err(malformed)?;
        let answer = match self.gateway.ask(query::Checkpoints(job)).await {
            Ok(Some(statistics)) => Answer::Statistics(statistics_to_json(&statistics)),
            Ok(None) => Answer::UnknownJob(pb::UnknownJob {}),
            Err(error) => Answer::Unavailable(error.into()),
        };
        Ok(Response::new(pb::GetCheckpointsResponse { result: Some(answer) }))
    }

    async fn watch_job(
        &self,
        request: Request<pb::GetJobRequest>,
    ) -> Result<Response<Answers<pb::WatchJobResponse>>, Status> {
        use pb::watch_job_response::Result as Answer;
        // A client that sees an answer only when it has ended asks for the next summary in another call.
        let summaries_max = if request.extensions().get::<HeldBack>().is_some() { 1 } else { usize::MAX };
        let job = id(&request.into_inner().job, "watch_job.job").map_err(malformed)?;
        let one = |answer| tokio_stream::once(Ok(pb::WatchJobResponse { result: Some(answer) }));
        Ok(Response::new(match self.gateway.watch_job(job).await {
            Ok(Some(summaries)) => Box::pin(summaries.take(summaries_max).map(|summary| {
                let answer = match summary {
                    Ok(summary) => Answer::Summary(summary.into()),
                    Err(error) => Answer::Unavailable(error.into()),
                };
                Ok(pb::WatchJobResponse { result: Some(answer) })
            })),
            Ok(None) => Box::pin(one(Answer::UnknownJob(pb::UnknownJob {}))),
            Err(error) => Box::pin(one(Answer::Unavailable(error.into()))),
        }))
    }

    async fn list_task_managers(
        &self,
        _: Request<pb::ListTaskManagersRequest>,
    ) -> Result<Response<pb::ListTaskManagersResponse>, Status> {
        Ok(Response::new(match self.gateway.ask(query::TaskManagers).await {
            Ok(found) => pb::ListTaskManagersResponse {
                taskmanagers: found.into_iter().map(Into::into).collect(),
                ..Default::default()
            },
            Err(error) => pb::ListTaskManagersResponse { unavailable: Some(error.into()), ..Default::default() },
        }))
    }

    async fn get_cluster_status(
        &self,
        _: Request<pb::GetClusterStatusRequest>,
    ) -> Result<Response<pb::GetClusterStatusResponse>, Status> {
        use pb::get_cluster_status_response::Result as Answer;
        let answer = match self.gateway.ask(query::Cluster).await {
            Ok(status) => Answer::Status(status.into()),
            Err(error) => Answer::Unavailable(error.into()),
        };
        Ok(Response::new(pb::GetClusterStatusResponse { result: Some(answer) }))
    }

    async fn inspect(&self, request: Request<pb::InspectRequest>) -> Result<Response<pb::InspectResponse>, Status> {
        use pb::inspect_response::Result as Answer;
        let pb::InspectRequest { node, inquiry } = request.into_inner();
        let node = node.ok_or(WireError::missing("inspect.node")).and_then(TryInto::try_into);
        let inquiry = inquiry.ok_or(WireError::missing("inspect.inquiry")).and_then(TryInto::try_into);
        let question = query::Inspect(node.map_err(malformed)?, inquiry.map_err(malformed)?);
        let answer = match self.gateway.ask(question).await {
            Ok(Some(finding)) => Answer::Finding(finding.into()),
            Ok(None) => Answer::UnknownNode(true),
            Err(error) => Answer::Unavailable(error.into()),
        };
        Ok(Response::new(pb::InspectResponse { result: Some(answer) }))
    }

    async fn list_leaderships(
        &self,
        _: Request<pb::ListLeadershipsRequest>,
    ) -> Result<Response<pb::ListLeadershipsResponse>, Status> {
        use pb::list_leaderships_response::Result as Answer;
        let answer = match self.gateway.ask(query::Leaderships).await {
            Ok(leaderships) => {
                let leaderships = leaderships.into_iter().map(Into::into).collect();
                Answer::Leaderships(pb::Leaderships { leaderships })
            }
            Err(error) => Answer::Unavailable(error.into()),
        };
        Ok(Response::new(pb::ListLeadershipsResponse { result: Some(answer) }))
    }

    async fn get_answer(
        &self,
        request: Request<pb::GetAnswerRequest>,
    ) -> Result<Response<pb::GetAnswerResponse>, Status> {
        self.serve_json(request).await
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::deployment::DeploymentSpec;
    use perennial_types::{ArtifactDigest, JobGraph, PlanRequest};

    use super::*;
    use crate::dispatcher::{ApplyDeployment, DeploymentError};
    use crate::wire::pb::dispatcher_server::Dispatcher;

    /// Refuses a deployment with the location of its savepoint.
    struct Echo;

    #[tonic::async_trait]
    impl DispatcherGateway for Echo {
        async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
            let AnyRequest::Apply(request::Apply(apply)) = request else { panic!("{request:?}") };
            Ok(AnyResponse::Apply(Err(DeploymentError::Refused { reason: apply.from_savepoint.unwrap() })))
        }
    }

    #[tokio::test]
    async fn a_deployment_is_accepted_as_the_previous_release_sends_it() {
        let (vertices, edges, config) = Default::default();
        let graph =
            JobGraph { name: "job".to_owned(), vertices, edges, structural_hash: 0, config, run_version_max: None };
        let spec = DeploymentSpec::new(ArtifactDigest::from_bytes([1; 32]), PlanRequest::default(), graph);
        let apply = ApplyDeployment { from_savepoint: Some("/s".to_owned()), ..ApplyDeployment::new("orders", spec) };
        let call = |name: &str| {
            let asked = serde_json::to_vec(&apply).unwrap().into();
            Request::new(pb::GetAnswerRequest { question: name.to_owned(), asked })
        };
        let server = DispatcherServer::new(Echo);
        let expected = pb::get_answer_response::Result::Answer(r#"{"Err":{"Refused":{"reason":"/s"}}}"#.into());
        let responses = [
            server.get_answer(call("ApplyFromSavepoint")).await,
            server.change_deployment(call("Apply")).await,
            server.get_answer(call("Apply")).await,
        ];
        for response in responses {
            assert_eq!(response.unwrap().into_inner().result.as_ref(), Some(&expected));
        }
    }
}
