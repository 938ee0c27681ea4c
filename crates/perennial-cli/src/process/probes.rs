//! The port at which Kubernetes and others ask whether a TaskManager lives.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use perennial_base::{OnError, TaskGroup};
use perennial_taskmanager::TaskManagerStatus;
use perennial_types::Configuration;
use perennial_types::config::options;
use tokio::sync::watch;
use tracing::warn;

use super::listener;

/// Answers at `taskmanager.rpc.port`, if it is set. JobManagers never dial a TaskManager, so nothing depends on it.
pub(crate) async fn start(
    config: &Configuration,
    host: &str,
    tasks: &TaskGroup,
    status: watch::Receiver<TaskManagerStatus>,
) {
    let bound = config.get(&options::TASKMANAGER_RPC_BIND_PORT);
    let Some(ports) = bound.or_else(|| config.get(&options::TASKMANAGER_RPC_PORT)) else { return };
    let listener = match listener::first_free(host, &ports).await {
        Ok(listener) => listener,
        Err(error) => {
            warn!(%error, "no port of taskmanager.rpc.port is free, so this TaskManager cannot answer health probes");
            return;
        }
    };
    let is_ready = move || {
        let accepted = status.borrow().leader.is_some();
        async move {
            if accepted {
                (StatusCode::OK, "registered\n")
            } else {
                (StatusCode::SERVICE_UNAVAILABLE, "no JobManager has accepted this TaskManager\n")
            }
        }
    };
    let routes = Router::new().route("/readyz", get(is_ready)).fallback(get(async || "alive\n"));
    tasks.spawn("probes", OnError::Report, listener::serve(listener, None, routes, tasks.token().clone()));
}
