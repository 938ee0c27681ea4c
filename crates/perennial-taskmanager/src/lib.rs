//! The TaskManager: a process that offers slots and runs the executors of jobs in them.
//!
//! It keeps a stream to every JobManager, registers with the leader of the highest epoch, fetches artifacts, and starts
//! one executor process for each job that has tasks here. It never links user code and never looks at a record. Tasks
//! go on without a leader, and the next leader is told what has happened since. Tasks also go on without their
//! TaskManager: executors are processes of their own, and the next TaskManager in the same working directory adopts
//! them.
//!
//! ```text
//!  JobManagers        attachment tasks ──┐                         ┌── executor tasks ── executor processes
//!  (gRPC streams)     one per JobManager │  owner: registrar,      │   one per job       (Unix sockets)
//!                                        └─ slots, ledger, fence ──┘
//! ```
//! Start with [`TaskManager::start`]; inside, with `owner.rs`. What decides is pure: `slots.rs`, `ledger.rs`,
//! and [`Registrar`](perennial_rpc::taskmanager::Registrar), which says where to register.

mod artifacts;
mod attachment;
mod executor;
mod fitness;
mod hardware;
mod host;
mod ledger;
mod links;
mod owner;
mod prefetch;
mod settings;
mod slots;
mod sql_result;
mod transfer;
mod working_dir;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::exposition::Exposition;
use perennial_base::{BoxFuture, OnError, TaskGroup};
use perennial_types::{Configuration, TaskManagerId};
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use owner::{Event, Events, Owner};
use settings::Settings;
use working_dir::WorkingDir;

pub use owner::{Fatal, TaskManagerStatus};
pub use working_dir::WorkingDirError;

/// Time the tasks of a TaskManager have to end; none of them waits for a peer without watching for the end.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Time the leader has to take a checkpoint, to start all tasks elsewhere and to stop them here, before the TaskManager stops them itself.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(3);

/// Time all executors have to be gone, when they are stopped with the TaskManager: their grace, and that after a kill.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a TaskManager did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its working directory cannot be had.
    #[error(transparent)]
    WorkingDir(#[from] WorkingDirError),
}

/// A TaskManager.
#[derive(Debug)]
pub struct TaskManager;

impl TaskManager {
    /// Starts a TaskManager inside the current tokio runtime: takes its working directory, adopts the executors an
    /// earlier process left there, and begins to dial the JobManagers. Does not wait for any of them.
    pub fn start(config: &Configuration) -> BoxFuture<'_, Result<TaskManagerHandle, StartError>> {
        Box::pin(async move {
            // What whoever started this process had open is not for the programs of users. What Rust opens is closed for them already.
            close_fds::set_fds_cloexec_threadsafe(FIRST_INHERITED, &[]);
            let settings = Arc::new(Settings::read(config).await);
            let dir = WorkingDir::open(&settings)?;
            let id = dir.id().clone();
            let temporary = dir.is_temporary().then(|| dir.path().to_owned());
            info!(
                taskmanager = %id, slots = settings.slots, host = %settings.host.get(), dir = %dir.path().display(),
                jobmanagers = settings.jobmanagers.join(","), "TaskManager starting"
            );
            let tasks = TaskGroup::new();
            let leave = CancellationToken::new();
            let directories = vec![dir.executors(), dir.artifacts(), dir.output()];
            let (owner, events, status) = Owner::new(Arc::clone(&settings), dir, tasks.clone(), leave.clone());
            let (examined, stop) = (events.clone(), tasks.token().clone());
            tasks.spawn("fitness", OnError::Report, async move {
                fitness::watch(directories, settings, examined, stop).await;
                Ok::<(), std::convert::Infallible>(())
            });
            let (fatal, ended) = watch::channel(None);
            let stop = tasks.token().clone();
            tasks.spawn("taskmanager", OnError::Report, async move {
                let outcome = owner.run(stop).await;
                if let Err(error) = &outcome {
                    fatal.send_replace(Some(error.clone()));
                }
                outcome
            });
            Ok(TaskManagerHandle { id, temporary, tasks, leave, events, status, ended })
        })
    }
}

/// The first descriptor behind standard input, output and error.
const FIRST_INHERITED: i32 = 3;

/// Reads what is measured of a TaskManager. Cheap to clone.
#[derive(Debug, Clone)]
pub struct TaskManagerMetrics {
    events: Events,
}

impl TaskManagerMetrics {
    /// All of it, for Prometheus; nothing once the TaskManager has ended.
    pub fn exposition(&self) -> BoxFuture<'_, Exposition> {
        Box::pin(async move {
            let (answer, measured) = oneshot::channel();
            self.events.tell(Event::Measure(answer)).await;
            measured.await.map(|measured| measured.exposition()).unwrap_or_default()
        })
    }
}

/// Reaches a running TaskManager. Dropping it leaves the TaskManager running.
#[derive(Debug)]
pub struct TaskManagerHandle {
    id: TaskManagerId,
    /// A directory to remove in the end.
    temporary: Option<PathBuf>,
    tasks: TaskGroup,
    leave: CancellationToken,
    events: Events,
    status: watch::Receiver<TaskManagerStatus>,
    ended: watch::Receiver<Option<Fatal>>,
}

impl TaskManagerHandle {
    /// Its name.
    pub fn id(&self) -> &TaskManagerId {
        &self.id
    }

    /// How it stands, now and whenever that changes.
    pub fn status(&self) -> watch::Receiver<TaskManagerStatus> {
        self.status.clone()
    }

    /// Reads what is measured of it, of its executors and their tasks.
    pub fn metrics(&self) -> TaskManagerMetrics {
        TaskManagerMetrics { events: self.events.clone() }
    }

    /// Resolves when the TaskManager cannot go on and the process should end; never otherwise. Cancel-safe.
    pub async fn failed(&self) -> Fatal {
        let mut ended = self.ended.clone();
        let fatal = ended.wait_for(Option::is_some).await.ok().and_then(|fatal| fatal.clone());
        match fatal {
            Some(fatal) => fatal,
            None => std::future::pending().await,
        }
    }

    /// Hands the tasks over, stops what is left of the executors, then the TaskManager: what a person means who ends the
    /// process. Takes at most half a minute; executors that do not end within five seconds are killed. A TaskManager that
    /// has [`failed`](Self::failed) is only detached: what it could not tell a leader goes on.
    pub fn shutdown(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let (done, emptied) = oneshot::channel();
            self.events.tell(Event::HandOver(done)).await;
            // Without a leader there is nobody to hand over to; executors that remain are stopped next.
            _ = tokio::time::timeout(HANDOVER_TIMEOUT, emptied).await;
            let (done, stopped) = oneshot::channel();
            self.events.tell(Event::StopExecutors(done)).await;
            let all_gone = match tokio::time::timeout(STOP_TIMEOUT, stopped).await {
                Ok(told) => told.is_ok(),
                Err(_) => {
                    warn!("the TaskManager is shutting down, but not all job processes have exited in time");
                    false
                }
            };
            let temporary = self.temporary.take().filter(|_| all_gone);
            self.detach().await;
            if let Some(dir) = temporary
                && let Err(error) = std::fs::remove_dir_all(&dir)
            {
                warn!(dir = %dir.display(), %error, "cannot remove the temporary working directory");
            }
        })
    }

    /// Stops the TaskManager and leaves its executors running, for the next TaskManager in the same working directory:
    /// an upgrade in place. Executors that nobody adopts stop after `executor.orphan-timeout`.
    pub fn detach(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.leave.cancel();
            self.tasks.shutdown(SHUTDOWN_GRACE).await;
            info!(taskmanager = %self.id, "TaskManager stopped");
        })
    }
}
