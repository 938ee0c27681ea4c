//! The port that Prometheus asks for what a process measures: Flink's reporter `prom`.

use axum::Router;
use axum::http::header;
use axum::routing::get;
use perennial_base::exposition::{CONTENT_TYPE, Exposition};
use perennial_base::{OnError, TaskGroup};
use perennial_types::Configuration;
use perennial_types::config::{PortRanges, options};
use tracing::{info, warn};

use super::{certificate, listener};

/// Flink's port of this reporter, when it is asked for without one.
const PORT: u16 = 9249;

/// The ports to choose from; none without a reporter.
fn ports(config: &Configuration) -> Option<PortRanges> {
    let is_named = config.get(&options::METRICS_PROM_FACTORY).is_some();
    config.get(&options::METRICS_PROM_PORT).or_else(|| is_named.then(|| PORT.into()))
}

/// Serves what `measure` reads on the first port that is free, if a reporter is wanted. As in Flink, a process without a free port
/// goes on without it: others need its work more than its metrics.
pub(crate) async fn start<F, M>(config: &Configuration, host: &str, tasks: &TaskGroup, measure: M)
where
    M: Fn() -> F + Clone + Send + Sync + 'static,
    F: Future<Output = Exposition> + Send + 'static,
{
    let Some(ports) = ports(config) else { return };
    let listener = match listener::first_free(host, &ports).await {
        Ok(listener) => listener,
        Err(error) => {
            warn!(%error, "no port of metrics.reporter.prom.port is free, so this process exports no Prometheus \
                metrics");
            return;
        }
    };
    let address = listener.local_addr().map(|address| address.to_string()).unwrap_or_default();
    info!(address, "metrics for Prometheus are served");
    let answer = move || {
        let measured = measure();
        async move {
            let mut all = measured.await;
            certificate::show(&mut all);
            ([(header::CONTENT_TYPE, CONTENT_TYPE)], all.to_string())
        }
    };
    // Whatever the path, as Flink's.
    let routes = Router::new().fallback(get(answer));
    // An open port is scraped under names that only Prometheus knows.
    let is_local = listener.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let routes = if is_local { perennial_web::guard_metrics(routes, config) } else { routes };
    tasks.spawn("metrics", OnError::Report, listener::serve(listener, None, routes, tasks.token().clone()));
}
