//! The history server's REST: Flink's paths about jobs whose cluster may be gone, answered from their archives.

mod gateway;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use axum::extract::{Path, State};
use axum::http::{Uri, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use perennial_client::JobSummary;
use perennial_types::JobId;
use serde_json::{Value, json};

use crate::answer::{Refusal, job_id};
use crate::archive::{Archive, JobRecord};
use crate::cluster::{Dashboard, Features};
use crate::{cluster, not_found};

pub use gateway::HistoryGateway;

/// Reads the archive of a job from where it is.
type Open = dyn Fn(JobId) -> Result<Archive, String> + Send + Sync;

/// The archives there are. What is listed is in memory; the rest is read when somebody asks, so that it does not matter how many there are.
pub struct History {
    listed: RwLock<BTreeMap<JobId, Listed>>,
    /// What pages were last asked about.
    last: Mutex<Option<(JobId, Arc<JobRecord>)>>,
    open: Box<Open>,
}

/// A job in listings.
#[derive(Clone)]
struct Listed {
    /// As REST has it.
    lines: Vec<Value>,
    /// As the web UI has it.
    summary: Option<JobSummary>,
}

impl History {
    /// None yet. `open` blocks while it reads an archive, and fails with a text for people.
    pub fn new(open: impl Fn(JobId) -> Result<Archive, String> + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { listed: RwLock::default(), last: Mutex::default(), open: Box::new(open) })
    }

    /// These jobs have archives, and no others. Those that are new are read: it blocks. Returns them, each with what is wrong with its
    /// archive if that cannot be read: then it is not listed, and read again the next time.
    pub fn set_jobs(&self, jobs: impl Iterator<Item = JobId>) -> Vec<(JobId, Result<(), String>)> {
        let known = self.listed.read().unwrap_or_else(PoisonError::into_inner).clone();
        let (mut listed, mut news) = (BTreeMap::new(), Vec::new());
        for job in jobs {
            if let Some(one) = known.get(&job) {
                listed.insert(job, one.clone());
                continue;
            }
            let read = (self.open)(job).map(|archive| {
                listed.insert(job, Listed { lines: archive.overview(), summary: archive.summary(job) });
            });
            news.push((job, read));
        }
        *self.listed.write().unwrap_or_else(PoisonError::into_inner) = listed;
        news
    }

    fn overview(&self) -> Value {
        let listed = self.listed.read().unwrap_or_else(PoisonError::into_inner);
        json!({ "jobs": listed.values().flat_map(|one| &one.lines).collect::<Vec<_>>() })
    }

    fn summaries(&self) -> Vec<JobSummary> {
        let listed = self.listed.read().unwrap_or_else(PoisonError::into_inner);
        listed.values().filter_map(|one| one.summary.clone()).collect()
    }
}

/// All routes of a history server.
pub fn router(history: Arc<History>) -> Router {
    let api = Router::new()
        .route("/config", get(config))
        .route("/jobs/overview", get(overview))
        .route("/jobs/{id}", get(about_job))
        .route("/jobs/{id}/{*rest}", get(about_job))
        .with_state(history);
    Router::new().route("/livez", get(cluster::alive)).nest("/v1", api.clone()).merge(api).fallback(not_found)
}

async fn config() -> Json<Dashboard> {
    Json(Features { web_history: true, ..Features::default() }.into())
}

async fn overview(State(history): State<Arc<History>>) -> Json<Value> {
    Json(history.overview())
}

async fn about_job(
    State(history): State<Arc<History>>,
    Path(parts): Path<Vec<String>>,
    uri: Uri,
) -> Result<Response, Refusal> {
    let job = job_id(parts.first().map_or("", String::as_str))?;
    let path = uri.path().strip_prefix("/v1").unwrap_or(uri.path()).to_owned();
    let read = move || match (history.open)(job) {
        Ok(archive) => {
            archive.answer(&path).map(str::to_owned).ok_or(format!("Not found: {path} is not in the job's archive"))
        }
        Err(reason) => Err(reason),
    };
    match perennial_base::spawn_blocking(read).await {
        Ok(Ok(answer)) => Ok(([(header::CONTENT_TYPE, "application/json")], answer).into_response()),
        Ok(Err(reason)) => Err(Refusal::not_found(reason)),
        Err(panicked) => std::panic::resume_unwind(panicked.into_panic()),
    }
}

#[cfg(test)]
mod tests {
    use axum::body::{Body, to_bytes};
    use axum::http::Request;
    use tower::ServiceExt;

    use super::*;

    #[tokio::test]
    async fn archived_answers_are_under_their_paths_and_the_listing_has_all_jobs() {
        let open = |job: JobId| match job.as_bytes()[0] {
            9 => Err("damaged".to_owned()),
            _ => {
                let overview = json!({ "jobs": [{ "jid": job }] }).to_string();
                let archive = [("/jobs/overview".to_owned(), overview), (format!("/jobs/{job}/plan"), "{}".to_owned())];
                let archive = archive.map(|(path, json)| json!({ "path": path, "json": json }));
                Ok(serde_json::from_value(json!({ "archive": archive })).unwrap())
            }
        };
        let history = History::new(open);
        let job = |number: u8| JobId::from_bytes([number; 16]);
        let news = history.set_jobs([job(1), job(2), job(9)].into_iter());
        assert_eq!(news, [(job(1), Ok(())), (job(2), Ok(())), (job(9), Err("damaged".to_owned()))]);
        assert_eq!(history.set_jobs([job(2), job(9)].into_iter()).len(), 1, "a damaged one is read again");
        let routes = router(history);
        let ask = async |path: String| {
            let response = routes.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap();
            let status = response.status().as_u16();
            let body = to_bytes(response.into_body(), 9999).await.unwrap();
            (status, serde_json::from_slice::<Value>(&body).unwrap())
        };
        let listed = ask("/v1/jobs/overview".to_owned()).await;
        assert_eq!(listed, (200, json!({ "jobs": [{ "jid": job(2) }] })));
        for version in ["", "/v1"] {
            assert_eq!(ask(format!("{version}/jobs/{}/plan", job(1))).await, (200, json!({})));
        }
        assert_eq!(ask(format!("/jobs/{}", job(1))).await.0, 404);
        assert_eq!(ask(format!("/jobs/{}/plan", job(9))).await, (404, json!({ "errors": ["damaged"] })));
        assert_eq!(ask("/jobs/7".to_owned()).await.0, 400);
        assert_eq!(ask("/config".to_owned()).await.1["features"]["web-history"], json!(true));
    }
}
