//! Savepoints, stops and checkpoints that are asked for: Flink's asynchronous operations, under a trigger id that the client may choose.
//!
//! Their answers are in the metadata log, so every JobManager knows them, also after a failover, for as long as it knows the job.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use perennial_client::rest::uri;
use perennial_client::{
    Ask, DispatcherGateway, DisposeSavepointError, RequestSnapshotError, SnapshotStatus, TakeSnapshot, query,
};
use perennial_types::{CheckpointId, JobId, RequestId, SnapshotKind};
use serde::Serialize;
use serde_json::{Map, Value};

use crate::answer::{Refusal, job_id};
use crate::job::QueueStatus;
use crate::throwable::{Cause, cause};
use crate::{Shared, cancel_with_savepoint};

type Accepted = (StatusCode, Json<Triggered>);

/// Flink's `TriggerResponse`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Triggered {
    request_id: RequestId,
}

/// Flink's `AsynchronousOperationResult`: nothing more while an operation is in progress. The command line tells how far it is.
#[derive(Debug, Serialize)]
pub(crate) struct Operation<T> {
    status: QueueStatus,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<T>,
}

/// What came of a savepoint, or of the disposal of one.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Savepoint {
    #[serde(skip_serializing_if = "Option::is_none")]
    location: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    failure_cause: Option<Cause>,
}

/// What came of a checkpoint.
#[derive(Debug, Serialize)]
#[serde(untagged, rename_all_fields = "camelCase")]
pub(crate) enum Checkpoint {
    Completed { checkpoint_id: u64 },
    Failed { failure_cause: Cause },
}

/// The checkpoint and its location, or why there is none.
type Ended = Result<(CheckpointId, String), String>;

impl From<Ended> for Savepoint {
    fn from(ended: Ended) -> Self {
        match ended {
            Ok((_, location)) => Self { location: Some(uri(&location)), failure_cause: None },
            Err(reason) => Self { location: None, failure_cause: Some(cause("SavepointFailed", &reason)) },
        }
    }
}

impl From<Ended> for Checkpoint {
    fn from(ended: Ended) -> Self {
        match ended {
            Ok((checkpoint, _)) => Self::Completed { checkpoint_id: checkpoint.0 },
            Err(reason) => Self::Failed { failure_cause: cause("CheckpointFailed", &reason) },
        }
    }
}

/// Answers of disposals that are kept: who asks for one does so at once.
const DISPOSALS_KEPT: usize = 256;

pub(crate) async fn savepoint(State(web): Shared, Path(id): Path<String>, body: Bytes) -> Result<Accepted, Refusal> {
    let body = Fields::read(&body, &["target-directory", "targetDirectory", "cancel-job", "formatType", "triggerId"])?;
    body.check_format()?;
    if !body.bool("cancel-job")? {
        return take(&*web.gateway, &id, &body, SnapshotKind::Savepoint).await;
    }
    if body.text("triggerId")?.is_some() {
        return Err(Refusal::bad_request("a triggerId cannot be chosen together with cancel-job; omit the triggerId"));
    }
    let (job, request) = (job_id(&id)?, cancel_with_savepoint::request());
    let accepted = order(&*web.gateway, job, request, &body, SnapshotKind::Savepoint).await?;
    cancel_with_savepoint::watch(&web.tasks, Arc::clone(&web.gateway), job, request);
    Ok(accepted)
}

pub(crate) async fn stop(State(web): Shared, Path(id): Path<String>, body: Bytes) -> Result<Accepted, Refusal> {
    let body = Fields::read(&body, &["targetDirectory", "target-directory", "drain", "formatType", "triggerId"])?;
    body.check_format()?;
    take(&*web.gateway, &id, &body, SnapshotKind::Suspend { drain: body.bool("drain")? }).await
}

/// What came of the newest disposals. A disposal is over when it is answered, and said again it does no harm, so nobody but the
/// JobManager that was asked knows of it, as in Flink.
#[derive(Debug, Default)]
pub(crate) struct Disposals(Mutex<VecDeque<(RequestId, Option<String>)>>);

impl Disposals {
    fn add(&self, request: RequestId, failure: Option<String>) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.push_back((request, failure));
        if known.len() > DISPOSALS_KEPT {
            known.pop_front();
        }
    }

    /// Why it failed, if it did; `None` when it is not known.
    fn find(&self, request: RequestId) -> Option<Option<String>> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.iter().find(|(known, _)| *known == request).map(|(_, failure)| failure.clone())
    }
}

pub(crate) async fn dispose(State(web): Shared, body: Bytes) -> Result<Json<Triggered>, Refusal> {
    let body = Fields::read(&body, &["savepoint-path"])?;
    let path = body
        .text("savepoint-path")?
        .ok_or_else(|| Refusal::bad_request("savepoint-path is missing from the request body"))?;
    let failure = match web.gateway.dispose_savepoint(path.to_owned()).await {
        Ok(()) => None,
        Err(DisposeSavepointError::Unavailable(error)) => return Err(error.into()),
        Err(error) => Some(error.to_string()),
    };
    let request = RequestId::random();
    web.disposals.add(request, failure);
    Ok(Json(Triggered { request_id: request }))
}

pub(crate) async fn disposal_status(
    State(web): Shared,
    Path(trigger): Path<String>,
) -> Result<Json<Operation<Savepoint>>, Refusal> {
    let request = trigger_id(&trigger)?;
    let unknown =
        || Refusal::not_found(format!("There is no savepoint disposal with triggerId={request} at this JobManager"));
    let failure = web.disposals.find(request).ok_or_else(unknown)?;
    let failure_cause = failure.map(|reason| cause("SavepointDisposalFailed", &reason));
    let operation = Some(Savepoint { location: None, failure_cause });
    Ok(Json(Operation { status: QueueStatus::Completed, operation }))
}

pub(crate) async fn checkpoint(State(web): Shared, Path(id): Path<String>, body: Bytes) -> Result<Accepted, Refusal> {
    let body = Fields::read(&body, &["checkpointType", "triggerId"])?;
    let kind = match body.text("checkpointType")? {
        None | Some("CONFIGURED") => SnapshotKind::Checkpoint,
        Some("FULL") => SnapshotKind::FullCheckpoint,
        Some(other) => {
            let text = format!("checkpointType `{other}` is invalid: expected CONFIGURED or FULL");
            return Err(Refusal::bad_request(text));
        }
    };
    take(&*web.gateway, &id, &body, kind).await
}

async fn take(
    gateway: &dyn DispatcherGateway,
    id: &str,
    body: &Fields,
    kind: SnapshotKind,
) -> Result<Accepted, Refusal> {
    let job = job_id(id)?;
    let request = body.text("triggerId")?.map_or_else(|| Ok(RequestId::random()), trigger_id)?;
    order(gateway, job, request, body, kind).await
}

/// Asks for a snapshot under this id.
async fn order(
    gateway: &dyn DispatcherGateway,
    job: JobId,
    request: RequestId,
    body: &Fields,
    kind: SnapshotKind,
) -> Result<Accepted, Refusal> {
    gateway.request_snapshot(TakeSnapshot { job, request, kind, directory: body.directory()? }).await?;
    Ok((StatusCode::ACCEPTED, Json(Triggered { request_id: request })))
}

pub(crate) async fn savepoint_status(
    State(web): Shared,
    Path((id, trigger)): Path<(String, String)>,
) -> Result<Json<Operation<Savepoint>>, Refusal> {
    status(&*web.gateway, &id, &trigger, SnapshotKind::is_savepoint).await
}

pub(crate) async fn checkpoint_status(
    State(web): Shared,
    Path((id, trigger)): Path<(String, String)>,
) -> Result<Json<Operation<Checkpoint>>, Refusal> {
    status(&*web.gateway, &id, &trigger, |kind| !kind.is_savepoint()).await
}

/// How far an operation is.
async fn status<T: From<Ended>>(
    gateway: &dyn DispatcherGateway,
    id: &str,
    trigger: &str,
    is_meant: impl Fn(SnapshotKind) -> bool,
) -> Result<Json<Operation<T>>, Refusal> {
    let (job, request) = (job_id(id)?, trigger_id(trigger)?);
    let found = gateway.ask(query::Snapshot(job, request)).await?.filter(|found| is_meant(found.kind));
    let found = found.ok_or_else(|| no_such_operation(job, request))?;
    cancel_with_savepoint::see_to(gateway, job, request, &found.status).await?;
    let ended = match found.status {
        SnapshotStatus::InProgress(_) => {
            return Ok(Json(Operation { status: QueueStatus::InProgress, operation: None }));
        }
        SnapshotStatus::Completed { checkpoint, location } => Ok((checkpoint, location)),
        SnapshotStatus::Failed { reason } => Err(reason),
    };
    Ok(Json(Operation { status: QueueStatus::Completed, operation: Some(T::from(ended)) }))
}

fn no_such_operation(job: JobId, request: RequestId) -> Refusal {
    Refusal::not_found(format!("There is no operation with triggerId={request} for job {job}"))
}

fn trigger_id(text: &str) -> Result<RequestId, Refusal> {
    text.parse().map_err(|error| Refusal::bad_request(format!("Cannot resolve triggerId: {error}")))
}

/// The fields of a request's body.
struct Fields(Map<String, Value>);

impl Fields {
    /// Reads a body that may have these fields; one without bytes has none.
    fn read(body: &[u8], known: &[&str]) -> Result<Self, Refusal> {
        if body.iter().all(u8::is_ascii_whitespace) {
            return Ok(Self(Map::new()));
        }
        let fields: Map<String, Value> = serde_json::from_slice(body)
            .map_err(|error| Refusal::bad_request(format!("the body is not a JSON object: {error}")))?;
        match fields.keys().find(|field| !known.contains(&field.as_str())) {
            Some(other) => Err(Refusal::bad_request(format!(
                "the body has an unknown field `{other}`: expected {}",
                known.join(", ")
            ))),
            None => Ok(Self(fields)),
        }
    }

    fn of_type<'a, T>(
        &'a self,
        name: &str,
        read: impl Fn(&'a Value) -> Option<T>,
        expected: &str,
    ) -> Result<Option<T>, Refusal> {
        match self.0.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => {
                let text = || Refusal::bad_request(format!("{name} `{value}` is invalid: expected {expected}"));
                read(value).map(Some).ok_or_else(text)
            }
        }
    }

    fn text(&self, name: &str) -> Result<Option<&str>, Refusal> {
        self.of_type(name, Value::as_str, "a string")
    }

    fn bool(&self, name: &str) -> Result<bool, Refusal> {
        Ok(self.of_type(name, Value::as_bool, "true or false")?.unwrap_or_default())
    }

    /// Where a savepoint goes. Flink has another name for it in each operation.
    fn directory(&self) -> Result<Option<String>, Refusal> {
        let directory = self.text("target-directory")?.or(self.text("targetDirectory")?);
        Ok(directory.map(str::to_owned))
    }

    /// There is one format, which any backend reads; so both of Flink's names are right.
    fn check_format(&self) -> Result<(), Refusal> {
        match self.text("formatType")? {
            None | Some("CANONICAL" | "NATIVE") => Ok(()),
            Some(other) => {
                Err(Refusal::bad_request(format!("formatType `{other}` is invalid: expected CANONICAL or NATIVE")))
            }
        }
    }
}

impl From<RequestSnapshotError> for Refusal {
    fn from(error: RequestSnapshotError) -> Self {
        let status = match error {
            RequestSnapshotError::UnknownJob { job } => return Self::no_such_job(job),
            RequestSnapshotError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            RequestSnapshotError::AlreadyEnded { .. } => StatusCode::CONFLICT,
            RequestSnapshotError::TooMany { .. } => StatusCode::TOO_MANY_REQUESTS,
            RequestSnapshotError::NoDirectory { .. } | RequestSnapshotError::InvalidDirectory { .. } => {
                StatusCode::BAD_REQUEST
            }
        };
        Self::new(status, error.to_string())
    }
}
