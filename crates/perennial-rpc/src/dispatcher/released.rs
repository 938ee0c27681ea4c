//! Adapts the released methods of [`DispatcherGateway`] to requests, in both directions.

use super::request::{self, AnyRequest, AnyResponse};
use super::{DeploymentError, DispatcherGateway, ErrorCode, RequestError, Unavailable, split_unavailable};

/// Implements [`DispatcherGateway`] for a type whose method `$dispatch` handles every request.
#[macro_export]
macro_rules! dispatcher_gateway {
    ($gateway:ty, $dispatch:ident) => {
        const _: () = {
            use perennial_types::{JobId, Parallelism, RequestId};
            use $crate::dispatcher::request::{self, AnyRequest, AnyResponse, SendRequest};
            use $crate::dispatcher::{
                Answer, CancelJobError, DispatcherGateway, DisposeSavepointError, JobSummaries, Query, RequestError,
                RequestSnapshotError, RescaleJobError, SubmitJob, SubmitJobError, TakeSnapshot, Unavailable,
                join_unavailable,
            };

            #[async_trait::async_trait]
            impl DispatcherGateway for $gateway {
                async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
                    self.$dispatch(request).await
                }

                async fn submit_job(&self, job: SubmitJob) -> Result<JobId, SubmitJobError> {
                    join_unavailable(self.request(request::Submit(Box::new(job))).await)
                }

                async fn cancel_job(&self, job: JobId, id: RequestId) -> Result<(), CancelJobError> {
                    join_unavailable(self.request(request::Cancel(job, id)).await)
                }

                async fn request_snapshot(&self, take: TakeSnapshot) -> Result<(), RequestSnapshotError> {
                    join_unavailable(self.request(request::Snapshot(take)).await)
                }

                async fn dispose_savepoint(&self, path: String) -> Result<(), DisposeSavepointError> {
                    join_unavailable(self.request(request::Dispose(path)).await)
                }

                async fn rescale_job(&self, job: JobId, id: RequestId, to: Parallelism) -> Result<(), RescaleJobError> {
                    join_unavailable(self.request(request::Rescale(job, id, to)).await)
                }

                async fn watch_job(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
                    Ok(self.request(request::Watch(job)).await?)
                }

                async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
                    Ok(self.request(query).await?)
                }
            }
        };
    };
}

/// Handles a request with the required methods of a gateway that knows no requests. The provided methods are not used, because
/// they call this function by default.
pub(super) async fn dispatch<G: DispatcherGateway + ?Sized>(
    gateway: &G,
    request: AnyRequest,
) -> Result<AnyResponse, RequestError> {
    Ok(match request {
        AnyRequest::Query(query) => AnyResponse::Query(Box::new(gateway.answer(query).await?)),
        AnyRequest::Submit(request::Submit(job)) => {
            AnyResponse::Submit(split_unavailable(gateway.submit_job(*job).await)?)
        }
        AnyRequest::Cancel(request::Cancel(job, id)) => {
            AnyResponse::Cancel(split_unavailable(gateway.cancel_job(job, id).await)?)
        }
        AnyRequest::Snapshot(request::Snapshot(take)) => {
            AnyResponse::Snapshot(split_unavailable(gateway.request_snapshot(take).await)?)
        }
        AnyRequest::Dispose(request::Dispose(path)) => {
            AnyResponse::Dispose(split_unavailable(gateway.dispose_savepoint(path).await)?)
        }
        AnyRequest::Rescale(request::Rescale(job, id, to)) => {
            AnyResponse::Rescale(split_unavailable(gateway.rescale_job(job, id, to).await)?)
        }
        AnyRequest::Watch(request::Watch(job)) => AnyResponse::Watch(gateway.watch_job(job).await?),
        _ => {
            return Err(RequestError::refused(
                ErrorCode::Unsupported,
                "the JobManager runs an older version that does not support this request",
            ));
        }
    })
}

/// An older release has nothing to report for a request that it does not know.
pub(super) fn or_default<T: Default>(response: Result<T, RequestError>) -> Result<T, Unavailable> {
    match response {
        Err(RequestError::Refused { code: ErrorCode::Unsupported, .. }) => Ok(T::default()),
        response => Ok(response?),
    }
}

pub(super) fn of_deployment<T>(
    response: Result<Result<T, DeploymentError>, RequestError>,
) -> Result<T, DeploymentError> {
    response.map_err(|error| match error {
        RequestError::Refused { code: ErrorCode::Unsupported, message } => {
            DeploymentError::Unsupported { reason: message }
        }
        RequestError::Refused { message, .. } => DeploymentError::Refused { reason: message },
        RequestError::Unavailable(error) => error.into(),
    })?
}
