//! Actions on jobs. The page that a button leads back to says what becomes of the wish.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Form, Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::post;
use perennial_client::{Ask, CancelJobError, TakeSnapshot, query};
use perennial_types::config::options;
use perennial_types::{JobId, JobStatus, Parallelism, RequestId, SnapshotKind};
use serde::Deserialize;

use super::refused;
use crate::context::Reader;
use crate::{Shared, Ui};

pub(super) fn routes() -> Router<Arc<Ui>> {
    Router::new()
        .route("/ui/jobs/{job}/cancel", post(cancel))
        .route("/ui/jobs/{job}/rescale", post(rescale))
        .route("/ui/jobs/{job}/savepoint", post(savepoint))
        .route("/ui/jobs/{job}/stop", post(stop))
        .route("/ui/jobs/{job}/checkpoint", post(checkpoint))
        .route("/ui/jobs/{job}/withdraw-rescale", post(withdraw_rescale))
}

/// What a form has to say of a savepoint.
#[derive(Deserialize)]
struct Savepoint {
    #[serde(default)]
    directory: String,
    #[serde(default)]
    drain: bool,
}

#[derive(Deserialize)]
struct Rescale {
    parallelism: u32,
}

async fn cancel(State(ui): Shared, Path(job): Path<JobId>, reader: Reader) -> Response {
    if !ui.config.get(&options::WEB_CANCEL_ENABLE) {
        let reason = "cancelling jobs in the web UI is disabled (web.cancel.enable)";
        return refuse(&ui, &reader, job, &reason);
    }
    match ui.gateway.cancel_job(job, RequestId::random()).await {
        // A second click.
        Ok(()) | Err(CancelJobError::AlreadyEnded { status: JobStatus::Canceled, .. }) => back(job, None),
        Err(error) => refuse(&ui, &reader, job, &error),
    }
}

async fn rescale(State(ui): Shared, Path(job): Path<JobId>, reader: Reader, Form(form): Form<Rescale>) -> Response {
    rescale_to(&ui, &reader, job, Parallelism::Job(form.parallelism)).await
}

async fn withdraw_rescale(State(ui): Shared, Path(job): Path<JobId>, reader: Reader) -> Response {
    match ui.gateway.ask(query::Job(job)).await.map(|details| details?.parallelism_before_rescale()) {
        Ok(Some(before)) => rescale_to(&ui, &reader, job, before).await,
        // A second click, or the rescale has just ended. The job's page shows how.
        Ok(None) => back(job, None),
        Err(error) => refuse(&ui, &reader, job, &error),
    }
}

async fn rescale_to(ui: &Ui, reader: &Reader, job: JobId, wanted: Parallelism) -> Response {
    match ui.gateway.rescale_job(job, RequestId::random(), wanted).await {
        Ok(()) => back(job, None),
        Err(error) => refuse(ui, reader, job, &error),
    }
}

async fn savepoint(ui: Shared, job: Path<JobId>, reader: Reader, Form(form): Form<Savepoint>) -> Response {
    take(ui, job, reader, SnapshotKind::Savepoint, form.directory).await
}

async fn stop(ui: Shared, job: Path<JobId>, reader: Reader, Form(form): Form<Savepoint>) -> Response {
    take(ui, job, reader, SnapshotKind::Suspend { drain: form.drain }, form.directory).await
}

async fn checkpoint(ui: Shared, job: Path<JobId>, reader: Reader) -> Response {
    take(ui, job, reader, SnapshotKind::Checkpoint, String::new()).await
}

async fn take(
    State(ui): Shared,
    Path(job): Path<JobId>,
    reader: Reader,
    kind: SnapshotKind,
    directory: String,
) -> Response {
    let request = RequestId::random();
    let directory = Some(directory.trim().to_owned()).filter(|directory| !directory.is_empty());
    match ui.gateway.request_snapshot(TakeSnapshot { job, request, kind, directory }).await {
        Ok(()) => back(job, Some(request)),
        Err(error) => refuse(&ui, &reader, job, &error),
    }
}

/// To the job's page, which shows how far this request is.
fn back(job: JobId, request: Option<RequestId>) -> Response {
    let request = request.map(|request| format!("?request={request}")).unwrap_or_default();
    Redirect::to(&format!("/ui/jobs/{job}{request}")).into_response()
}

/// Why it was not done.
fn refuse(ui: &Ui, reader: &Reader, job: JobId, reason: &dyn std::fmt::Display) -> Response {
    refused(ui, reader, StatusCode::CONFLICT, reason.to_string(), &format!("/ui/jobs/{job}"))
}
