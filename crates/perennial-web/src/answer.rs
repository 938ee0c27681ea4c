//! Answers and refusals: Flink's `{"errors": ["…"]}` and its status codes, and how old an answer is.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::Query;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use perennial_client::{CancelJobError, GroupError, StateAge, Unavailable};
use perennial_types::{JobId, RequestId};
use serde::Serialize;
use serde_json::json;

/// Milliseconds since the member that answers from what it has applied last heard from a leader. Absent: up to date.
pub(crate) const AGE: HeaderName = HeaderName::from_static("perennial-age-ms");

/// Index of the last log entry that such an answer knows of.
pub(crate) const APPLIED: HeaderName = HeaderName::from_static("perennial-applied-index");

/// A request that was not carried out.
#[derive(Debug)]
pub(crate) struct Refusal {
    status: StatusCode,
    text: String,
    /// What else to do.
    next: Option<&'static str>,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, text: impl Into<String>) -> Self {
        Self { status, text: text.into(), next: None }
    }

    pub(crate) fn not_found(text: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, text)
    }

    pub(crate) fn bad_request(text: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, text)
    }

    pub(crate) fn no_such_job(job: JobId) -> Self {
        Self::not_found(format!("Job {job} not found"))
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let errors: Vec<&str> = std::iter::once(self.text.as_str()).chain(self.next).collect();
        (self.status, Json(json!({ "errors": errors }))).into_response()
    }
}

/// What can be done while there is no leader.
const WITHOUT_LEADER: &str = "to see the jobs and Raft members as this JobManager last knew them, add ?stale=true to \
    the URL, or use `perennial list --stale` or `perennial status --stale`";

/// Of a read.
impl From<Unavailable> for Refusal {
    fn from(error: Unavailable) -> Self {
        let Self { status, text, .. } = unavailable(&error);
        Self { status, text, next: Some(WITHOUT_LEADER) }
    }
}

fn unavailable(error: &Unavailable) -> Refusal {
    Refusal::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}

impl From<CancelJobError> for Refusal {
    fn from(error: CancelJobError) -> Self {
        match error {
            CancelJobError::UnknownJob { job } => Self::no_such_job(job),
            CancelJobError::AlreadyEnded { .. } => Self::new(StatusCode::CONFLICT, error.to_string()),
            CancelJobError::Unavailable(error) => unavailable(&error),
        }
    }
}

impl From<GroupError> for Refusal {
    fn from(error: GroupError) -> Self {
        match error {
            GroupError::UnknownMember(text) => Self::not_found(text),
            GroupError::Refused(text) => Self::new(StatusCode::CONFLICT, text),
            GroupError::Unavailable(error) => unavailable(&error),
        }
    }
}

/// Parameters of a request.
pub(crate) type Parameters = Query<BTreeMap<String, String>>;

/// What is answered when something was done and there is no more to say.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Done {}

/// An answer of which is known how old it is.
pub(crate) struct Answer<T> {
    pub(crate) value: T,
    /// Of an answer from what the member has applied.
    pub(crate) age: Option<StateAge>,
}

impl<T: Serialize> IntoResponse for Answer<T> {
    fn into_response(self) -> Response {
        let mut response = Json(self.value).into_response();
        if let Some(age) = self.age {
            let headers = response.headers_mut();
            headers.insert(APPLIED, HeaderValue::from(age.applied));
            // One that has never heard from a leader says nothing, which is as old as it gets.
            headers.insert(AGE, HeaderValue::from(age.age_ms.unwrap_or(u64::MAX)));
        }
        response
    }
}

/// The address under which a client reaches us.
pub(crate) fn own_address(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
    format!("http://{host}")
}

/// An id in the form of a UUID.
pub(crate) fn uuid(id: RequestId) -> String {
    let mut text = id.to_string();
    [20, 16, 12, 8].into_iter().for_each(|at| text.insert(at, '-'));
    text
}

/// Reads a part of the path.
pub(crate) fn part<T: std::str::FromStr<Err: std::fmt::Display>>(name: &str, text: &str) -> Result<T, Refusal> {
    let wrong =
        |error| Refusal::bad_request(format!("Cannot resolve path parameter ({name}) from value `{text}`: {error}"));
    text.parse().map_err(wrong)
}

/// Reads the id of a job.
pub(crate) fn job_id(text: &str) -> Result<JobId, Refusal> {
    part("jobid", text)
}
