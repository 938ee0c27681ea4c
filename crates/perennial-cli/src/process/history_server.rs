//! `perennial history-server`: what there was to know of jobs whose cluster may be gone.

use perennial_commands::{Exit, Failure, StopSignals, output};
use perennial_storage::{Storage, StorageResolver};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context;
use perennial_base::{OnError, TaskGroup};
use perennial_security::Tokens;
use perennial_types::config::options;
use perennial_types::{Configuration, JobId, Location, with_port};
use perennial_web::Server;
use perennial_web::archive::Archive;
use perennial_web::history::{History, HistoryGateway, router};
use tokio::net::TcpListener;
use tracing::{info, warn};

use super::listener;
use super::service::Service;

/// Time open requests have to end.
const GRACE: Duration = Duration::from_secs(2);

/// The directories that archives are read from, and which job is in which.
struct Archives {
    directories: Vec<(String, Arc<dyn Storage>)>,
    places: Mutex<BTreeMap<JobId, usize>>,
}

impl Archives {
    fn open(resolver: &StorageResolver, names: Vec<String>) -> Result<Self, Failure> {
        let open = |name: String| {
            let opened = resolver.open(&Location::new(&name)).context("historyserver.archive.fs.dir");
            Ok((name, opened.map_err(|error| Failure::new(Exit::Usage, error))?))
        };
        let directories: Vec<_> = names.into_iter().map(open).collect::<Result<_, Failure>>()?;
        if directories.is_empty() {
            let nothing =
                anyhow::anyhow!("no archive directory is configured: historyserver.archive.fs.dir is not set");
            let hint = "set it to the JobManagers' jobmanager.archive.fs.dir, for example: perennial history-server \
                -D historyserver.archive.fs.dir=/archives";
            return Err(Failure::new(Exit::Usage, nothing).hint(hint));
        }
        Ok(Self { directories, places: Mutex::default() })
    }

    fn read(&self, job: JobId) -> Result<Archive, String> {
        let at = self.places.lock().unwrap_or_else(PoisonError::into_inner).get(&job).copied();
        let Some((_, directory)) = at.and_then(|at| self.directories.get(at)) else {
            return Err(format!("Job {job} not found"));
        };
        let bytes = directory.get(&job.to_string(), None).map_err(|error| error.to_string())?;
        serde_json::from_slice(&bytes).map_err(|error| format!("the archive of job {job} cannot be read: {error}"))
    }

    /// Looks which there are. A directory that cannot be listed has those it had.
    fn look(&self) -> Vec<(&str, io::Error)> {
        let mut failed = Vec::new();
        for (at, (name, directory)) in self.directories.iter().enumerate() {
            match directory.list("") {
                Ok(files) => {
                    let mut places = self.places.lock().unwrap_or_else(PoisonError::into_inner);
                    places.retain(|_, place| *place != at);
                    places.extend(files.iter().filter_map(|file| Some((file.parse().ok()?, at))));
                }
                Err(error) => failed.push((name.as_str(), error)),
            }
        }
        failed
    }

    fn jobs(&self) -> Vec<JobId> {
        self.places.lock().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }
}

pub(crate) async fn run(config: &Configuration, host: &str) -> Result<Exit, Failure> {
    let mut signals = StopSignals::listen()?;
    let service = Service::of_this_process()?;
    let archives =
        Arc::new(Archives::open(&StorageResolver::new(config), config.get(&options::HISTORYSERVER_ARCHIVE_DIRS))?);
    let tokens = Tokens::new(config).map_err(Failure::of_token_file)?;
    let listener = bind(config, host).await?;
    let address = listener.local_addr().map_err(anyhow::Error::from)?;
    let read = Arc::clone(&archives);
    let history = History::new(move |job| read.read(job));
    refresh(&archives, &history).await;

    let tasks = TaskGroup::new();
    let interval = config.get(&options::HISTORYSERVER_REFRESH_INTERVAL).max(Duration::from_millis(10));
    let gateway = Arc::new(HistoryGateway(Arc::clone(&history)));
    let routes = router(Arc::clone(&history)).merge(perennial_ui::history(gateway.clone(), gateway));
    let routes = perennial_web::guard(routes, config, tokens, Server::History);
    let stop = tasks.token().clone();
    tasks.spawn("rest", OnError::StopProcess, listener::serve(listener, None, routes, stop.clone()));
    tasks.spawn("archives", OnError::StopProcess, async move {
        let refreshing = async {
            loop {
                tokio::time::sleep(interval).await;
                refresh(&archives, &history).await;
            }
        };
        stop.run_until_cancelled(refreshing).await;
        Ok::<(), io::Error>(())
    });
    output::line(format_args!("History server ready: REST http://{}", listener::from_here(address)))?;
    service.ready();
    let (cause, ended) = tokio::select! {
        (name, _) = signals.next() => (name, Ok(Exit::Done)),
        failure = tasks.failed() => {
            ("a failure", Err(Failure::new(Exit::Failed, anyhow::anyhow!(failure.to_string()))))
        }
    };
    info!(cause, "stopping");
    service.stopping();
    signals.unless_again(tasks.shutdown(GRACE)).await;
    ended
}

async fn bind(config: &Configuration, host: &str) -> Result<TcpListener, Failure> {
    let address = with_port(host, config.get(&options::HISTORYSERVER_WEB_PORT));
    TcpListener::bind(&address).await.map_err(|error| {
        let what = format!("cannot listen on {address} (historyserver.web.address, historyserver.web.port)");
        Failure::new(Exit::Failed, anyhow::Error::from(error).context(what))
            .hint("choose another port with -D historyserver.web.port=N; 0 picks a free port")
    })
}

/// Finds the archives that are new, and forgets those that are gone.
async fn refresh(archives: &Arc<Archives>, history: &Arc<History>) {
    let (archives, history) = (Arc::clone(archives), Arc::clone(history));
    let looked = perennial_base::spawn_blocking(move || {
        for (directory, error) in archives.look() {
            warn!(directory, %error, "cannot list the job archives");
        }
        for (job, read) in history.set_jobs(archives.jobs().into_iter()) {
            match read {
                Ok(()) => info!(%job, "found an archive"),
                Err(error) => warn!(%job, error, "skipping an unreadable archive"),
            }
        }
    });
    if let Err(panicked) = looked.await {
        std::panic::resume_unwind(panicked.into_panic());
    }
}
