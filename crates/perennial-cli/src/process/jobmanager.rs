//! `perennial jobmanager`.

use perennial_commands::bind::{self, Port};
use perennial_commands::{Exit, Failure, StopSignals, output, settings};
use perennial_storage::StorageResolver;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use perennial_base::{OnError, TaskGroup};
use perennial_jobmanager::{JobManager, StartError, backup};
use perennial_rpc::artifact::ArtifactServer;
use perennial_rpc::blob::BlobServer;
use perennial_rpc::dispatcher::DispatcherServer;
use perennial_rpc::group::GroupServer;
use perennial_rpc::transport;
use perennial_security::{RestServer, Tokens, Usage};
use perennial_types::Configuration;
use perennial_types::config::options;
use perennial_web::Server;
use tonic::service::RoutesBuilder;
use tracing::{info, warn};

use super::reporter;
use super::service::Service;
use super::standalone_job::{self, Application};
use super::{archivist, listener, migrate};

/// Time the REST listener has to end its requests, beyond what it gives them itself.
const LISTENER_GRACE: Duration = Duration::from_secs(2);

/// Where the ports of a JobManager listen.
pub(crate) struct Hosts {
    rpc: String,
    rest: String,
    metrics: String,
}

impl Hosts {
    pub(crate) fn new(config: &Configuration) -> Result<Self, Failure> {
        let [rpc, rest, metrics] = bind::hosts(config, [Port::Rpc, Port::Rest, Port::Metrics])?;
        Ok(Self { rpc, rest, metrics })
    }
}

/// What a JobManager uses its certificate for. Without peers, it only accepts connections.
pub(crate) fn usages(config: &Configuration) -> &'static [Usage] {
    let has_peers = config.get(&options::JOBMANAGER_RAFT_PEERS).len() > 1;
    if has_peers { &[Usage::Server, Usage::Client] } else { &[Usage::Server] }
}

/// Runs until it is told to stop, or until the job of its application has ended.
pub(crate) async fn run(
    config: &Configuration,
    hosts: &Hosts,
    application: Option<&Application>,
) -> Result<Exit, Failure> {
    let mut signals = StopSignals::listen()?;
    let tls = RestServer::new(config)?;
    let scheme = if tls.is_some() { "https" } else { "http" };
    let service = Service::of_this_process()?;
    let archives =
        config.get(&options::JOBMANAGER_ARCHIVE_DIR).filter(|_| !config.get(&options::JOBMANAGER_BACKUP_DRILL));
    let archives = archives.map(|directory| StorageResolver::new(config).open(&directory.into()));
    let archives = archives.transpose().context("jobmanager.archive.fs.dir");
    let archives = archives.map_err(|error| Failure::new(Exit::Usage, error))?;
    for problem in settings::unserved_places(config) {
        warn!(problem, "a configured storage location cannot be used, so jobs that need it are rejected");
    }
    tokio::select! {
        restored = backup::restore_at_startup(config) => restored.map_err(anyhow::Error::from)?,
        (name, _) = signals.next() => {
            info!(cause = name, "stopping before it had started");
            return Ok(Exit::Done);
        }
    }
    // Early, so that requests wait in the listener's queue instead of being refused while the store opens.
    let rest = listener::bind(config, &hosts.rest).await?;
    let rest_address = rest.local_addr().map_err(anyhow::Error::from)?;
    let bound = listener::with_host(config, options::JOBMANAGER_BIND_HOST.key, &hosts.rpc)?;
    // One that joins a group waits until it was added, and may be told to give up.
    let started = tokio::select! {
        started = JobManager::start(&bound) => started,
        (name, _) = signals.next() => {
            info!(cause = name, "stopping before it had started");
            return Ok(Exit::Done);
        }
    };
    let jobmanager = started.map_err(|error| {
        let hint = match &error {
            StartError::Bind { .. } => "choose another port with -D jobmanager.rpc.port=N; 0 picks a free port",
            StartError::Config(_) => {
                "jobmanager.raft.peers must list all JobManagers as name=host:port, and \
                jobmanager.resource-id must be one of these names"
            }
            StartError::Outdated(_) => {
                "this JobManager has changed nothing, and can be started with its old release again"
            }
            StartError::Threads(_) => "raise the limit of processes and threads",
            StartError::Provisioning(_) => "perennial config show --origin shows where each option is set",
            StartError::Owner(_) => {
                "check that the volume of jobmanager.data-dir is mounted. Each JobManager needs a \
                jobmanager.blobs.dir of its own; if the files in jobmanager.blobs.dir are not needed, empty that \
                directory"
            }
            StartError::Meta(_) | StartError::Files { .. } => {
                "the data directory is set by jobmanager.data-dir (or process.working-dir); nothing in it was changed"
            }
        };
        Failure::new(Exit::Failed, error).hint(hint)
    })?;
    let metrics = jobmanager.metrics();
    let on_request_threads = jobmanager.request_runtime().enter();
    let mut services = RoutesBuilder::default();
    DispatcherServer::new(jobmanager.dispatcher()).add_to(&mut services);
    GroupServer::new(jobmanager.group()).add_to(&mut services);
    ArtifactServer::new(jobmanager.artifacts()).add_to(&mut services);
    BlobServer::new(jobmanager.blobs()).add_to(&mut services);
    let routes = services.routes().into_axum_router().reset_fallback();
    let rest_routes = perennial_web::router(
        Arc::new(jobmanager.dispatcher()),
        Arc::new(jobmanager.group()),
        Arc::new(jobmanager.artifacts()),
        config,
        metrics.watch_process(),
        jobmanager.data_dir().join("uploads"),
    );
    let tasks = TaskGroup::new();
    if let Some(archives) = archives {
        let (keep, stop) =
            (archivist::keep(rest_routes.clone(), jobmanager.dispatcher(), archives), tasks.token().clone());
        tasks.spawn("archivist", OnError::Report, async move {
            stop.run_until_cancelled(keep).await;
            Ok::<(), std::io::Error>(())
        });
    }
    #[cfg(feature = "sql")]
    let runner = perennial_sql_service::gateway::Runner::new(jobmanager.artifacts(), config);
    #[cfg(not(feature = "sql"))]
    let runner = crate::no_sql::Runner;
    let (serve_sql, stop) = (jobmanager.dispatcher().serve_sql(Arc::new(runner)), tasks.token().clone());
    tasks.spawn("sql-gateway", OnError::Report, async move {
        stop.run_until_cancelled(serve_sql).await;
        Ok::<(), std::io::Error>(())
    });
    let (dispatcher, group) = (Arc::new(jobmanager.dispatcher()), Arc::new(jobmanager.group()));
    let ui = perennial_ui::router(dispatcher, group, rest_routes.clone(), config);
    let mut routes = rest_routes.merge(ui).merge(routes);
    if migrate::is_served(config) {
        routes = routes.merge(migrate::routes(jobmanager.state()));
    }
    let tokens = Tokens::new(config).map_err(Failure::of_token_file)?.map(|tokens| tokens.with_own(transport::token()));
    let routes = perennial_web::guard(routes, config, tokens, Server::JobManager(Arc::new(jobmanager.dispatcher())));
    tasks.spawn("rest", OnError::StopProcess, listener::serve(rest, tls, routes, tasks.token().clone()));
    drop(on_request_threads);
    reporter::start(config, &hosts.metrics, &tasks, move || {
        let metrics = metrics.clone();
        async move { metrics.exposition().await }
    })
    .await;
    output::line(format_args!(
        "JobManager {} ({}) ready: REST {scheme}://{}, RPC {}",
        jobmanager.name(),
        jobmanager.id(),
        listener::advertised(config, rest_address),
        jobmanager.advertised_address()
    ))?;
    service.ready();
    let local = listener::from_here(rest_address).to_string();
    let job = async {
        match application {
            Some(application) => application.see_through(&jobmanager, &local).await,
            None => std::future::pending().await,
        }
    };
    let failed = |reason: String| Err(Failure::new(Exit::Failed, anyhow::anyhow!(reason)));
    let (cause, ended) = tokio::select! {
        (name, _) = signals.next() => (name, Ok(Exit::Done)),
        () = jobmanager.told_to_end() => ("a request", Ok(Exit::Done)),
        reason = jobmanager.fatal() => ("a failure", failed(reason)),
        failure = tasks.failed() => ("a failure", failed(failure.to_string())),
        job = job => ("the end of the application", job.and_then(|summary| standalone_job::ended(&summary))),
    };
    info!(cause, "stopping");
    service.stopping();
    // The JobManager first: while it hands over its leadership, this member still forwards what clients ask.
    signals.unless_again(jobmanager.shutdown()).await;
    signals.unless_again(tasks.shutdown(LISTENER_GRACE)).await;
    ended
}
