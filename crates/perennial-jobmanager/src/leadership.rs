//! What the services of one leadership share: its epoch, its tasks, and its right to write to the log.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use perennial_base::TaskGroup;
use perennial_meta::{Command, MetaStore, WriteError, Written};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{ClusterId, LeaderEpoch};
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::error::unwritten;

/// Time the tasks of a deposed leader have to end. They await nothing that takes long, so this is not reached.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// For so long after a write with an unknown outcome the log is searched for what came of it. The metadata store gives up
/// a write well before.
const UNSURE: Duration = Duration::from_secs(30);

pub(crate) struct Leadership {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) cluster: ClusterId,
    /// A committed entry of this epoch: the intent behind stopping what no job owns.
    pub(crate) index: u64,
    pub(crate) started: Instant,
    pub(crate) meta: MetaStore,
    pub(crate) tasks: TaskGroup,
    /// Shared by the writes of requests, which may outlive `tasks`, so that [`stop`](Self::stop) can wait for them.
    writes: RwLock<()>,
    /// When a write with an unknown outcome may last have been tried.
    unsure: Mutex<Option<Instant>>,
}

impl Leadership {
    pub(crate) fn new(epoch: LeaderEpoch, cluster: ClusterId, index: u64, meta: MetaStore) -> Self {
        let tasks = TaskGroup::new();
        let (writes, unsure) = Default::default();
        Self { epoch, cluster, index, started: Instant::now(), meta, tasks, writes, unsure }
    }

    /// Cancelled when this leadership is over.
    pub(crate) fn token(&self) -> &CancellationToken {
        self.tasks.token()
    }

    /// Runs a task that is dropped when this leadership is over.
    pub(crate) fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_until_stopped(name, work);
    }

    /// Writes an entry while this leadership lasts. If this member leads again, Raft would accept a later write too, but the new leader
    /// would not act on it.
    pub(crate) async fn write(&self, command: Command) -> Result<Written, Unavailable> {
        let _writing = self.writes.read().await;
        let written = tokio::select! {
            // Polling the write may propose the entry.
            biased;
            () = self.token().cancelled() => {
                let reason = "the leader has changed while the request was in progress".to_owned();
                return Err(Unavailable::NoLeader { reason });
            }
            written = self.meta.write(command) => written,
        };
        written.map_err(|error| {
            if matches!(error, WriteError::Unavailable(_)) {
                *self.unsure.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            }
            unwritten(error)
        })
    }

    /// Whether a write may have been committed that nobody here knows of.
    pub(crate) fn is_unsure(&self) -> bool {
        let unsure = self.unsure.lock().unwrap_or_else(PoisonError::into_inner);
        unsure.is_some_and(|since| since.elapsed() < UNSURE)
    }

    /// Ends everything this leadership does here. TaskManagers are told nothing.
    pub(crate) async fn stop(&self) {
        info!(epoch = %self.epoch, "no longer leading");
        self.tasks.shutdown(STOP_GRACE).await;
        _ = tokio::time::timeout(STOP_GRACE, self.writes.write()).await;
    }
}
