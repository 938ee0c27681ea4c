//! `perennial taskmanager`.

use perennial_commands::bind::{self, Port};
use perennial_commands::{Exit, Failure, StopSignals, output};
use std::time::Duration;

use perennial_base::TaskGroup;
use perennial_security::Usage;
use perennial_taskmanager::TaskManager;
use perennial_types::Configuration;
use perennial_types::config::options;
use tracing::info;

use super::service::Service;
use super::{listener, probes, reporter};

/// Time that whoever reads the metrics has to end.
const REPORTER_GRACE: Duration = Duration::from_secs(1);

/// Where the ports of a TaskManager listen.
pub(crate) struct Hosts {
    data: String,
    probes: String,
    metrics: String,
}

impl Hosts {
    pub(crate) fn new(config: &Configuration) -> Result<Self, Failure> {
        let [data, probes, metrics] = bind::hosts(config, [Port::Data, Port::Probes, Port::Metrics])?;
        Ok(Self { data, probes, metrics })
    }
}

/// What a TaskManager uses its certificate for. Its executors accept data connections with the same one.
pub(crate) fn usages(config: &Configuration) -> &'static [Usage] {
    let has_data_tls = config.get(&options::TASKMANAGER_DATA_SSL_ENABLED);
    if has_data_tls { &[Usage::Client, Usage::Server] } else { &[Usage::Client] }
}

pub(crate) async fn run(config: &Configuration, hosts: &Hosts) -> Result<Exit, Failure> {
    let mut signals = StopSignals::listen()?;
    let service = Service::of_this_process()?;
    let bound = listener::with_host(config, options::TASKMANAGER_BIND_HOST.key, &hosts.data)?;
    let taskmanager = TaskManager::start(&bound).await.map_err(|error| {
        Failure::new(Exit::Failed, error).hint(
            "if the TaskManager's working directory is the problem, change process.working-dir (its parent directory) \
             or taskmanager.resource-id (its name)",
        )
    })?;
    let (tasks, metrics) = (TaskGroup::new(), taskmanager.metrics());
    reporter::start(config, &hosts.metrics, &tasks, move || {
        let metrics = metrics.clone();
        async move { metrics.exposition().await }
    })
    .await;
    let mut status = taskmanager.status();
    probes::start(config, &hosts.probes, &tasks, status.clone()).await;
    // It waits for a JobManager from here on.
    service.ready();
    let registered = async {
        // The sender lives as long as the TaskManager.
        match status.wait_for(|status| status.leader.is_some()).await {
            Ok(status) => status.leader,
            Err(_) => std::future::pending().await,
        }
    };
    let (name, fatal) = {
        let slots = output::counted(config.get(&options::TASKMANAGER_SLOTS).get().into(), "slot");
        let told = async {
            if let Some((_, epoch)) = registered.await {
                output::line(format_args!(
                    "TaskManager {} ready: {slots}, registered at the leader (leader epoch {epoch})",
                    taskmanager.id()
                ))?;
            }
            std::future::pending::<Result<(), Failure>>().await
        };
        tokio::select! {
            (name, _) = signals.next() => (name, None),
            fatal = taskmanager.failed() => ("a failure", Some(fatal)),
            failure = told => return failure.map(|()| Exit::Done),
        }
    };
    info!(cause = name, "stopping");
    service.stopping();
    signals.unless_again(taskmanager.shutdown()).await;
    signals.unless_again(tasks.shutdown(REPORTER_GRACE)).await;
    match fatal {
        None => Ok(Exit::Done),
        Some(fatal) => Err(Failure::new(Exit::Unavailable, fatal)
            .hint("taskmanager.jobmanagers (or jobmanager.raft.peers) must list the JobManagers' RPC addresses")),
    }
}
