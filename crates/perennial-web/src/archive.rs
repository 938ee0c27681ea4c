//! What is kept of a job for the time after its cluster: Flink's archives.
//!
//! An archive is one file for each job, under its id: `{"archive": [{"path": "/jobs/…", "json": "…"}]}`, every answer of REST about the
//! job as it was at the job's end. So either side can be Flink's. One more answer is for our own pages.

mod foreign;
mod record;

use std::collections::BTreeSet;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use perennial_base::BoxFuture;
use perennial_client::{DispatcherGateway, JobSummary, Unavailable};
use perennial_types::JobId;
use perennial_types::config::secret::{mask_job, shown_text};
use perennial_types::config::shown;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::operations::{OPERATIONS, Of};

pub(crate) use record::JobRecord;

/// The listing of jobs: an archive has that of its job alone.
const OVERVIEW: &str = "/jobs/overview";

/// Largest answer that is kept. Those of a job with thousands of subtasks are some megabytes.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// Parts of paths that ask for what is now: of a job that has ended there is none.
const OF_NOW: [&str; 7] =
    ["{triggerid}", "metrics", "watermarks", "backpressure", "flamegraph", "log-url", "resource-requirements"];

/// The answers about one job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archive {
    archive: Vec<Answered>,
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Answered {
    path: String,
    /// Its text.
    #[serde(deserialize_with = "without_passwords")]
    json: String,
}

/// Flink's archives, and those of earlier releases, have passwords in options and messages.
fn without_passwords<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let text = shown_text(&String::deserialize(from)?).into_owned();
    let answer = text.contains("user-config").then(|| serde_json::from_str::<Value>(&text).ok());
    let Some(mut answer) = answer.flatten() else { return Ok(text) };
    let options = answer.pointer_mut("/execution-config/user-config").and_then(Value::as_object_mut);
    for (key, value) in options.into_iter().flatten() {
        if let Value::String(value) = value {
            *value = shown(key, value).into_owned();
        }
    }
    Ok(answer.to_string())
}

/// Why a job has no archive yet.
#[derive(Debug, thiserror::Error)]
pub enum NotAnswered {
    /// REST refuses.
    #[error("the REST endpoint {path} returned {status}")]
    Refused {
        /// The question.
        path: String,
        /// The answer.
        status: StatusCode,
    },
    /// No leader answers.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// What the parameters of paths stand for.
#[derive(Default)]
struct Parts {
    /// Id of each vertex, and of each of its subtasks the number and the attempt.
    vertices: Vec<(String, Vec<(u64, u64)>)>,
    checkpoints: BTreeSet<u64>,
}

impl Archive {
    /// Asks for all there is about a job. `routes` are those of a JobManager that knows it, `dispatcher` is its own.
    pub fn of_job<'a>(
        routes: &'a Router,
        dispatcher: &'a dyn DispatcherGateway,
        job: JobId,
    ) -> BoxFuture<'a, Result<Self, NotAnswered>> {
        Box::pin(async move {
            let about = format!("/jobs/{job}");
            let mut parts = Parts::default();
            for vertex in items(&ask(routes, &about).await?, "vertices") {
                let Some(id) = vertex.get("id").and_then(Value::as_str) else { continue };
                let subtasks = items(&ask(routes, &format!("{about}/vertices/{id}")).await?, "subtasks");
                let subtasks = subtasks.iter().filter_map(|at| Some((number(at, "subtask")?, number(at, "attempt")?)));
                parts.vertices.push((id.to_owned(), subtasks.collect()));
            }
            let checkpoints = ask(routes, &format!("{about}/checkpoints")).await.map(|all| items(&all, "history"));
            parts.checkpoints = checkpoints.unwrap_or_default().iter().filter_map(|one| number(one, "id")).collect();

            let own = items(&ask(routes, OVERVIEW).await?, "jobs")
                .into_iter()
                .filter(|one| one.get("jid") == Some(&json!(job)));
            let overview = json!({ "jobs": own.collect::<Vec<_>>() });
            let mut archive = vec![Answered { path: OVERVIEW.to_owned(), json: overview.to_string() }];
            for path in paths(&parts) {
                let path = path.replace("{jobid}", &job.to_string());
                // What a job does not have, such as the details of a checkpoint that is forgotten, is not answered later either.
                if let Ok(answer) = ask(routes, &path).await {
                    archive.push(Answered { path, json: answer.to_string() });
                }
            }
            if let Some(record) = JobRecord::ask(dispatcher, job).await?.and_then(|it| serde_json::to_string(&it).ok())
            {
                archive.push(Answered { path: page(job), json: record });
            }
            Ok(Self { archive })
        })
    }

    /// What was answered at a path.
    pub fn answer(&self, path: &str) -> Option<&str> {
        self.archive.iter().find(|answered| answered.path == path).map(|answered| answered.json.as_str())
    }

    /// What the web UI shows of the job; `None` when the archive lacks what every archive has.
    pub fn record(&self, job: JobId) -> Option<JobRecord> {
        let ours = self.answer(&page(job)).and_then(|text| serde_json::from_str(text).ok());
        let mut record: JobRecord = ours.or_else(|| foreign::record(self, job))?;
        // Earlier releases archived the arguments as they were.
        mask_job(&mut record.overview.plan, &mut record.overview.graph);
        Some(record)
    }

    /// The job as the web UI lists it.
    pub fn summary(&self, job: JobId) -> Option<JobSummary> {
        self.record(job).map(|record| record.overview.summary)
    }

    /// Its lines in the listing of jobs.
    pub fn overview(&self) -> Vec<Value> {
        let listed = self.answer(OVERVIEW).and_then(|text| serde_json::from_str(text).ok());
        listed.map(|listed| items(&listed, "jobs")).unwrap_or_default()
    }
}

/// Where the web UI has its page about a job.
fn page(job: JobId) -> String {
    format!("/ui/jobs/{job}")
}

/// The elements of a field.
fn items(of: &Value, field: &str) -> Vec<Value> {
    of.get(field).and_then(Value::as_array).cloned().unwrap_or_default()
}

/// A field that is a number.
fn number(of: &Value, field: &str) -> Option<u64> {
    of.get(field).and_then(Value::as_u64)
}

async fn ask(routes: &Router, path: &str) -> Result<Value, NotAnswered> {
    let refused = |status| NotAnswered::Refused { path: path.to_owned(), status };
    let request = Request::get(path).body(Body::empty()).map_err(|_| refused(StatusCode::BAD_REQUEST))?;
    let response = match routes.clone().oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    };
    if response.status() != StatusCode::OK {
        return Err(refused(response.status()));
    }
    let body = to_bytes(response.into_body(), ANSWER_BYTES_MAX).await;
    let body = body.map_err(|_| refused(StatusCode::PAYLOAD_TOO_LARGE))?;
    serde_json::from_slice(&body).map_err(|_| refused(StatusCode::INTERNAL_SERVER_ERROR))
}

/// Every path about one job that is served, and says something after the job's end.
fn paths(parts: &Parts) -> Vec<String> {
    let about = |path: &str| path.starts_with("/jobs/{jobid}") && !OF_NOW.iter().any(|now| path.contains(now));
    let served = OPERATIONS
        .iter()
        .filter(|one| one.of == Of::Document && one.method == "GET" && one.refused().is_none() && about(one.path));
    served.flat_map(|operation| filled_in(operation.path, parts)).collect()
}

/// A path for each thing that its parameters, but for the job, can stand for.
fn filled_in(path: &str, parts: &Parts) -> Vec<String> {
    let mut paths = vec![path.to_owned()];
    if path.contains("{checkpointid}") {
        let of = |id: &u64| path.replace("{checkpointid}", &id.to_string());
        paths = parts.checkpoints.iter().map(of).collect();
    }
    if !path.contains("{vertexid}") {
        return paths;
    }
    let mut filled = Vec::new();
    for (path, (vertex, subtasks)) in paths.iter().flat_map(|path| parts.vertices.iter().map(move |of| (path, of))) {
        let path = path.replace("{vertexid}", vertex);
        if path.contains("{subtaskindex}") {
            filled.extend(subtasks.iter().map(|(subtask, attempt)| {
                path.replace("{subtaskindex}", &subtask.to_string()).replace("{attempt}", &attempt.to_string())
            }));
        } else {
            filled.push(path);
        }
    }
    filled
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_parameter_is_filled_in_with_all_it_can_stand_for() {
        let vertices = vec![("v".to_owned(), vec![(0, 3), (1, 0)]), ("w".to_owned(), vec![(0, 0)])];
        let parts = Parts { vertices, checkpoints: BTreeSet::from([4, 7]) };
        let paths = paths(&parts);
        for expect in [
            "/jobs/{jobid}",
            "/jobs/{jobid}/plan",
            "/jobs/{jobid}/exceptions",
            "/jobs/{jobid}/vertices/w/subtasktimes",
            "/jobs/{jobid}/vertices/v/subtasks/0/attempts/3",
            "/jobs/{jobid}/checkpoints/details/7/subtasks/w",
        ] {
            assert!(paths.iter().any(|path| path == expect), "{expect} is not in {paths:#?}");
        }
        assert!(paths.iter().all(|path| path.matches('{').count() == 1), "{paths:#?}");
        assert!(!paths.iter().any(|path| path.contains("savepoints")));
    }

    #[test]
    fn passwords_in_an_old_archive_are_masked() {
        let options = json!({ "execution-config": { "user-config": { "db.password": "hunter2", "user": "me" } } });
        let failure = json!({ "root-exception": "cannot reach \"http://me:hunter2@host\"" });
        for answer in [options, failure] {
            let stored = json!({ "archive": [{ "path": "/jobs/7", "json": answer.to_string() }] });
            let archive: Archive = serde_json::from_value(stored).unwrap();
            assert_eq!(archive.answer("/jobs/7").unwrap(), answer.to_string().replace("hunter2", "******"));
        }
    }

    /// As Flink's `FsJobArchivist` writes it.
    #[test]
    fn archives_are_flinks() {
        let text = r#"{"archive":[{"path":"/jobs/overview","json":"{\"jobs\":[{\"jid\":\"7\"}]}"},{"path":"/jobs/7","json":"{}"}]}"#;
        let archive: Archive = serde_json::from_str(text).unwrap();
        assert_eq!((archive.answer("/jobs/7"), archive.answer("/jobs/8")), (Some("{}"), None));
        assert_eq!(archive.overview(), [json!({ "jid": "7" })]);
        assert_eq!(serde_json::to_string(&archive).unwrap(), text);
    }
}
