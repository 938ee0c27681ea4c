//! REST in Flink's paths and JSON, at the root and under `/v1`, so that Flink's own tools can look and cancel.
//!
//! Reaches the cluster only through gateways, so every JobManager can serve it; it never redirects. An answer has
//! Flink's fields and no others, because Flink's clients refuse fields that they do not know. Answers of our own are
//! under `/v1/cluster/`. As in Flink, times are milliseconds of the Unix epoch, durations are milliseconds, and a
//! number that is not known is -1. A field that Flink would fill with `null` is left out, as in Flink's document.
//!
//! Reads are linearizable, whichever member is asked. Without a leader, answers about jobs say how old they may be
//! (`read`). One table lists all operations (`operations`).

mod access;
mod answer;
pub mod archive;
mod cancel_with_savepoint;
mod checkpoints;
mod cluster;
mod deployments;
mod exceptions;
pub mod history;
mod jars;
mod job;
mod jobmanager;
mod logs;
mod metrics;
mod openapi;
pub mod operations;
mod options;
mod ours;
mod read;
mod resources;
mod snapshots;
mod sql_gateway;
mod taskmanager;
mod throwable;
mod vertex;

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::http::{Method, StatusCode, Uri};
use axum::routing::get;
use perennial_base::TaskGroup;
use perennial_client::{DispatcherGateway, GroupGateway};
use perennial_types::config::options as keys;
use perennial_types::{Configuration, ProcessMetrics};
use tokio::sync::watch;
use tower::ServiceExt;

pub use access::{Server, guard, guard_metrics};
use answer::Refusal;
pub use jars::JarStore;

/// What every request may use.
struct Web {
    gateway: Arc<dyn DispatcherGateway>,
    group: Arc<dyn GroupGateway>,
    /// None with `web.submit.enable=false`.
    jars: Option<Arc<jars::Jars>>,
    /// Effective options of the JobManager that serves this.
    config: Configuration,
    features: cluster::Features,
    /// What its process uses.
    process: watch::Receiver<ProcessMetrics>,
    disposals: snapshots::Disposals,
    tasks: TaskGroup,
}

type Shared = axum::extract::State<Arc<Web>>;

/// All routes, for a JobManager with this configuration, whose process uses this. What is uploaded lies below `workbench` until it
/// is stored.
pub fn router(
    gateway: Arc<dyn DispatcherGateway>,
    group: Arc<dyn GroupGateway>,
    artifacts: Arc<dyn JarStore>,
    config: &Configuration,
    process: watch::Receiver<ProcessMetrics>,
    workbench: PathBuf,
) -> Router {
    let features = cluster::Features {
        web_submit: config.get(&keys::WEB_SUBMIT_ENABLE),
        web_cancel: config.get(&keys::WEB_CANCEL_ENABLE),
        ..Default::default()
    };
    let jars =
        features.web_submit.then(|| jars::Jars::new(gateway.clone(), artifacts, config, workbench)).map(Arc::new);
    let (disposals, tasks) = (Default::default(), TaskGroup::new());
    let web = Arc::new(Web { gateway, group, jars, config: config.clone(), features, process, disposals, tasks });
    let api = operations::routes(|_| true);
    let gateway = operations::routes(|operation| operation.of == operations::Of::Gateway);
    let served = sql_gateway::LATER_VERSIONS
        .iter()
        .fold(Router::new(), |routes, version| routes.nest(version, gateway.clone()))
        .route("/livez", get(cluster::alive))
        .route("/readyz", get(cluster::ready))
        .nest("/v1", api.clone())
        .merge(api)
        .with_state(web)
        .fallback(not_found)
        .method_not_allowed_fallback(not_taken);
    // What is not found is looked up again without slashes too many.
    served.clone().fallback(async |mut request: Request| {
        let uri = without_empty_parts(request.uri());
        *request.uri_mut() = uri;
        served.oneshot(request).await
    })
}

/// The path without trailing and doubled slashes, as Flink reads it.
fn normalized(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    format!("/{}", parts.join("/"))
}

fn without_empty_parts(uri: &Uri) -> Uri {
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}{query}", normalized(uri.path())).parse().unwrap_or_else(|_| uri.clone())
}

async fn not_found(uri: Uri) -> Refusal {
    Refusal::not_found(format!("Not found: {}", uri.path()))
}

async fn not_taken(method: Method, uri: Uri) -> Refusal {
    Refusal::new(StatusCode::METHOD_NOT_ALLOWED, format!("{} does not support the HTTP method {method}", uri.path()))
}

#[cfg(test)]
mod tests;
