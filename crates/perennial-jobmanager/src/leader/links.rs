//! Has the TaskManagers probe each other. [`LinkMonitor`] chooses the probes and evaluates them.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, MutexGuard, PoisonError};

use perennial_diagnosis::{LinkEndpoint, LinkMonitor};
use perennial_rpc::taskmanager::{LinkProbeResult, ToTaskManager};
use perennial_types::{TaskManagerId, with_port};

use super::Leader;

/// Runs until the leadership ends.
pub(super) async fn run(leader: Arc<Leader>) -> Result<(), Infallible> {
    let Some(interval) = leader.settings.link_probe_interval else { return Ok(()) };
    while leader.token().run_until_cancelled(tokio::time::sleep(interval)).await.is_some() {
        let endpoints = leader.link_endpoints().await;
        let round = leader.links().next_round(endpoints);
        for (source, probes) in round {
            if let Some(session) = leader.sessions.get(&source).filter(|session| session.probe_port.is_some()) {
                session.send(ToTaskManager::ProbeLinks(probes));
            }
        }
    }
    Ok(())
}

impl Leader {
    pub(crate) fn links(&self) -> MutexGuard<'_, LinkMonitor> {
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn record_link_probes(&self, source: &TaskManagerId, results: Vec<LinkProbeResult>) {
        self.links().record(source, results);
    }

    /// The connected TaskManagers that offer slots. No new task depends on the links of the others.
    async fn link_endpoints(&self) -> BTreeMap<TaskManagerId, LinkEndpoint> {
        let taskmanagers = self.resources.describe().await.unwrap_or_default();
        let endpoints = taskmanagers.into_iter().filter_map(|taskmanager| {
            let session = self.sessions.get(&taskmanager.id).filter(|session| session.slots > 0)?;
            let port = session.probe_port?;
            let endpoint = LinkEndpoint {
                address: with_port(&session.host, port.port),
                incarnation: session.incarnation,
                is_data_port: port.is_data_port,
                has_jobs: !taskmanager.allocated.is_empty(),
            };
            Some((taskmanager.id, endpoint))
        });
        endpoints.collect()
    }
}
