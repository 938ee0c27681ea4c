//! Has the TaskManagers probe each other. [`LinkMonitor`] chooses the probes and evaluates them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use perennial_diagnosis::{LinkEndpoint, LinkMonitor};
use perennial_rpc::taskmanager::ToTaskManager;
use perennial_types::{TaskManagerId, with_port};

use super::ResourceManagerHandle;
use super::session::Sessions;

#[derive(Default)]
pub(crate) struct Links(Mutex<LinkMonitor>);

impl Links {
    pub(crate) fn monitor(&self) -> MutexGuard<'_, LinkMonitor> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn probe(
        self: Arc<Self>,
        interval: Duration,
        resources: ResourceManagerHandle,
        sessions: Arc<Sessions>,
    ) {
        loop {
            tokio::time::sleep(interval).await;
            let endpoints = endpoints(&resources, &sessions).await;
            let round = self.monitor().next_round(endpoints);
            for (source, probes) in round {
                if let Some(session) = sessions.get(&source).filter(|session| session.probe_port.is_some()) {
                    session.send(ToTaskManager::ProbeLinks(probes));
                }
            }
        }
    }
}

/// The connected TaskManagers that offer slots. No new task depends on the links of the others.
async fn endpoints(resources: &ResourceManagerHandle, sessions: &Sessions) -> BTreeMap<TaskManagerId, LinkEndpoint> {
    let taskmanagers = resources.describe().await.unwrap_or_default();
    let endpoints = taskmanagers.into_iter().filter_map(|taskmanager| {
        let session = sessions.get(&taskmanager.id).filter(|session| session.slots > 0)?;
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
