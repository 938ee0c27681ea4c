//! Plans a SQL job again if the leader refuses it because its state needs an older plan.

use std::borrow::Borrow;

use perennial_rpc::dispatcher::request::{PlannerVersion, SendRequest};
use perennial_rpc::dispatcher::{DispatcherGateway, PlannedRestore, SubmitJob, SubmitJobError, Unavailable};
use perennial_types::{JobId, PlanRequest};

use crate::Prepared;

/// The request that gives the plan which the state of a refused job needs. `None` if no other plan would help.
pub async fn request_for_state(
    dispatcher: &dyn DispatcherGateway,
    refused: PlannedRestore,
    request: &PlanRequest,
) -> Result<Option<PlanRequest>, Unavailable> {
    Ok(dispatcher.request(PlannerVersion(refused)).await?.and_then(|plan| plan.request(request)))
}

/// Submits a job with the plan that its savepoint needs, and leaves that plan in `job`. The outer error is that of `prepare`, which
/// plans the same artifact again.
pub async fn submit_for_state<P: Borrow<Prepared>, E, F: Future<Output = Result<P, E>>>(
    dispatcher: &dyn DispatcherGateway,
    job: &mut SubmitJob,
    prepare: impl Fn(PlanRequest) -> F,
) -> Result<Result<JobId, SubmitJobError>, E> {
    loop {
        let submitted = dispatcher.submit_job(job.clone()).await;
        let Err(SubmitJobError::CannotRestore { .. }) = submitted else { return Ok(submitted) };
        let request =
            match request_for_state(dispatcher, PlannedRestore::job(job.restore.as_ref(), &job.graph), &job.plan).await
            {
                Ok(Some(request)) => request,
                Ok(None) => return Ok(submitted),
                Err(error) => return Ok(Err(error.into())),
            };
        *job = prepare(request).await?.borrow().submission(job.request, job.job, job.restore.clone());
    }
}
