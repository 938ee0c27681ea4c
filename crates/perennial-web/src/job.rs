//! Jobs: listings, one job, how it ended, cancelling.

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use perennial_client::rest::{Job, JobLine, Plan, duration};
use perennial_client::{CancelJobError, DispatcherGateway, JobSummary};
use perennial_types::{JobId, JobStatus, RequestId};
use serde::Serialize;

use crate::answer::{Answer, Done, Parameters, Refusal, job_id};
use crate::throwable::{Cause, cause};
use crate::{Shared, read};

/// A listing.
#[derive(Debug, Serialize)]
pub(crate) struct Jobs<T> {
    jobs: Vec<T>,
}

impl<T> Jobs<T> {
    pub(crate) fn new<'a>(jobs: &'a [JobSummary], line: impl Fn(&'a JobSummary) -> T) -> Self {
        Self { jobs: jobs.iter().map(line).collect() }
    }
}

#[derive(Debug, Serialize)]
pub(crate) struct IdWithStatus {
    id: JobId,
    status: JobStatus,
}

pub(crate) async fn ids(
    State(web): Shared,
    Query(parameters): Parameters,
) -> Result<Answer<Jobs<IdWithStatus>>, Refusal> {
    let id = |job: &JobSummary| IdWithStatus { id: job.job, status: job.status };
    Ok(read::jobs(&*web.gateway, &parameters).await?.answer(|jobs| Jobs::new(jobs, id)))
}

pub(crate) async fn overview(
    State(web): Shared,
    Query(parameters): Parameters,
) -> Result<Answer<Jobs<JobLine>>, Refusal> {
    Ok(read::jobs(&*web.gateway, &parameters).await?.answer(|jobs| Jobs::new(jobs, JobLine::from)))
}

pub(crate) async fn details(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Job>, Refusal> {
    Ok(read::job(&*web.gateway, &id, &parameters).await?.answer(Job::from))
}

#[derive(Debug, Serialize)]
pub(crate) struct Status {
    status: JobStatus,
}

pub(crate) async fn status(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Status>, Refusal> {
    let job = read::job(&*web.gateway, &id, &parameters).await?;
    Ok(job.answer(|job| Status { status: job.summary.status }))
}

#[derive(Debug, Serialize)]
pub(crate) struct Planned {
    pub(crate) plan: Plan,
}

pub(crate) async fn plan(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Planned>, Refusal> {
    let job = read::job(&*web.gateway, &id, &parameters).await?;
    Ok(job.answer(|job| Planned { plan: Plan::new(job.summary.job, &job.graph) }))
}

/// How far an operation is that is asked for again until it is over: Flink's `QueueStatus`.
#[derive(Debug, Serialize)]
#[serde(tag = "id", rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum QueueStatus {
    InProgress,
    Completed,
}

/// Flink's `JobExecutionResultResponseBody`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Execution {
    status: QueueStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    job_execution_result: Option<ExecutionResult>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ExecutionResult {
    id: JobId,
    application_status: &'static str,
    accumulator_results: Done,
    net_runtime: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_cause: Option<Cause>,
}

/// How the job ended, once it has. A client that is attached asks until it is told.
pub(crate) async fn execution_result(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Execution>, Refusal> {
    Ok(read::job(&*web.gateway, &id, &parameters).await?.answer(|details| {
        let job = &details.summary;
        let application_status = match job.status {
            JobStatus::Finished => "SUCCEEDED",
            JobStatus::Failed => "FAILED",
            JobStatus::Canceled => "CANCELED",
            _ => return Execution { status: QueueStatus::InProgress, job_execution_result: None },
        };
        let result = ExecutionResult {
            id: job.job,
            application_status,
            accumulator_results: Done {},
            net_runtime: duration(job),
            failure_cause: (job.status == JobStatus::Failed).then(|| cause("JobFailed", &job.failure)),
        };
        Execution { status: QueueStatus::Completed, job_execution_result: Some(result) }
    }))
}

/// Accumulators of all tasks: user code has none here.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Accumulators {
    job_accumulators: [(); 0],
    user_task_accumulators: [(); 0],
    serialized_user_task_accumulators: Done,
}

pub(crate) async fn accumulators(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<Answer<Accumulators>, Refusal> {
    Ok(read::job(&*web.gateway, &id, &parameters).await?.answer(|_| Accumulators::default()))
}

/// `PATCH /jobs/:id?mode=cancel`; cancel is the default and the only mode.
pub(crate) async fn cancel(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<(StatusCode, Json<Done>), Refusal> {
    let job = job_id(&id)?;
    let mode = parameters.get("mode").filter(|mode| !mode.eq_ignore_ascii_case("cancel"));
    if mode.is_some_and(|mode| mode.eq_ignore_ascii_case("stop")) {
        let text =
            format!("mode=stop is not supported: jobs are stopped by POST /jobs/{job}/stop, which takes a savepoint");
        return Err(Refusal::new(StatusCode::PERMANENT_REDIRECT, text));
    }
    if let Some(mode) = mode {
        return Err(Refusal::bad_request(format!("mode `{mode}` is invalid: expected cancel")));
    }
    cancelled(&*web.gateway, job).await
}

/// `GET /jobs/:id/yarn-cancel`: the button of Flink's dashboard.
pub(crate) async fn cancel_by_button(
    State(web): Shared,
    Path(id): Path<String>,
) -> Result<(StatusCode, Json<Done>), Refusal> {
    let job = job_id(&id)?;
    if !web.features.web_cancel {
        return Err(Refusal::new(
            StatusCode::FORBIDDEN,
            "cancelling jobs from the dashboard is disabled (web.cancel.enable)",
        ));
    }
    cancelled(&*web.gateway, job).await
}

async fn cancelled(gateway: &dyn DispatcherGateway, job: JobId) -> Result<(StatusCode, Json<Done>), Refusal> {
    match gateway.cancel_job(job, RequestId::random()).await {
        // Said again, as in Flink.
        Ok(()) | Err(CancelJobError::AlreadyEnded { status: JobStatus::Canceled, .. }) => {}
        Err(error) => return Err(error.into()),
    }
    Ok((StatusCode::ACCEPTED, Json(Done {})))
}

/// An attached client lives. No job here ends with its client, so nobody has to know.
pub(crate) async fn client_heartbeat(
    State(web): Shared,
    Path(id): Path<String>,
    Query(parameters): Parameters,
) -> Result<(StatusCode, Json<Done>), Refusal> {
    read::job(&*web.gateway, &id, &parameters).await?;
    Ok((StatusCode::ACCEPTED, Json(Done {})))
}
