//! Scheduled backups, which the leader writes.

use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_base::unix_ms;
use perennial_diagnosis::Backups;
use perennial_meta::MetaStore;
use perennial_rpc::artifact::ArtifactGateway;
use perennial_rpc::blob::BlobGateway;
use perennial_rpc::group::GroupGateway;
use perennial_types::config::options;
use perennial_types::{Configuration, error_chain};
use tokio::sync::watch;
use tracing::{error, info};

use super::{BackupError, Cluster, Created, Repository, Transfer, create};

/// Longest wait after a failed backup.
const RETRY: Duration = Duration::from_secs(60);

/// What the metrics and the health verdict show.
#[derive(Debug, Clone, Default)]
pub(crate) struct ScheduleStatus {
    pub(crate) failures: u64,
    /// Time of the newest backup that this member knows; 0 if it knows none.
    pub(crate) newest_ms: u64,
    /// The interval, and since when this member has been leading; `None` before it has led a schedule.
    scheduled: Option<(Duration, Instant)>,
    /// Failures under this leadership since the last success, and the last error.
    recent_failures: (u32, String),
}

impl ScheduleStatus {
    pub(crate) fn backups(&self) -> Option<Backups<'_>> {
        let (interval, since) = self.scheduled?;
        let age = (self.newest_ms > 0).then(|| Duration::from_millis(unix_ms().saturating_sub(self.newest_ms)));
        let (failures, error) = &self.recent_failures;
        Some(Backups { interval, age, scheduled_for: since.elapsed(), failures: *failures, error })
    }
}

pub(crate) struct Schedule {
    pub(crate) config: Configuration,
    pub(crate) meta: MetaStore,
    pub(crate) group: Arc<dyn GroupGateway>,
    pub(crate) artifacts: Arc<dyn ArtifactGateway>,
    pub(crate) blobs: Arc<dyn BlobGateway>,
    pub(crate) status: watch::Sender<ScheduleStatus>,
}

impl Cluster for Schedule {
    fn group(&self) -> &dyn GroupGateway {
        &*self.group
    }

    fn artifacts(&self) -> Arc<dyn ArtifactGateway> {
        Arc::clone(&self.artifacts)
    }

    fn blobs(&self) -> Arc<dyn BlobGateway> {
        Arc::clone(&self.blobs)
    }
}

impl Schedule {
    /// Writes backups for as long as this future is polled, if the options ask for them.
    pub(crate) async fn run(self: Arc<Self>) {
        let interval = self.config.get(&options::JOBMANAGER_BACKUP_INTERVAL);
        let directory = self.config.get(&options::JOBMANAGER_BACKUP_DIR);
        let is_drill = self.config.get(&options::JOBMANAGER_BACKUP_DRILL);
        let Some(directory) = directory.filter(|_| !interval.is_zero() && !is_drill) else { return };
        let status = &self.status;
        status.send_modify(|status| {
            status.scheduled = Some((interval, Instant::now()));
            status.recent_failures = Default::default();
        });
        // A new leader continues the schedule. Otherwise frequent elections would postpone backups, or prune the older ones early.
        if let Some(newest_ms) = self.newest_ms(directory.clone()).await {
            status.send_modify(|status| status.newest_ms = newest_ms);
            let age = Duration::from_millis(unix_ms().saturating_sub(newest_ms));
            tokio::time::sleep(interval.saturating_sub(age)).await;
        }
        loop {
            let began = Instant::now();
            let pause = match self.back_up(&directory).await {
                Ok(Created { location, manifest, copied_bytes }) => {
                    status.send_modify(|status| {
                        status.newest_ms = manifest.created_ms;
                        status.recent_failures = Default::default();
                    });
                    let elapsed_ms = began.elapsed().as_millis();
                    info!(location, bytes = manifest.bytes(), copied_bytes, elapsed_ms, "backup completed");
                    interval.saturating_sub(began.elapsed())
                }
                Err(error) => {
                    status.send_modify(|status| {
                        status.failures += 1;
                        status.recent_failures = (status.recent_failures.0.saturating_add(1), error_chain(&error));
                    });
                    error!(directory, error = error_chain(&error), "backup failed");
                    // A quick retry would only write another incomplete backup.
                    if matches!(error, BackupError::Incomplete(_)) { interval } else { interval.min(RETRY) }
                }
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Time of this cluster's newest backup. If the directory cannot be read, the next backup reports why.
    async fn newest_ms(&self, directory: String) -> Option<u64> {
        let config = self.config.clone();
        let read = perennial_base::spawn_blocking(move || {
            Repository::find(&config, &directory).and_then(|(repository, number)| repository.manifest(number))
        });
        let manifest = read.await.ok()?.ok()?;
        (self.meta.cluster() == Some(manifest.cluster) && manifest.missing.is_empty()).then_some(manifest.created_ms)
    }

    async fn back_up(self: &Arc<Self>, directory: &str) -> Result<Created, BackupError> {
        let repository = Repository::open(&self.config, directory)?;
        let retained = self.config.get(&options::JOBMANAGER_BACKUP_RETAINED);
        create(Arc::<Self>::clone(self), repository, Some(retained), Transfer::default()).await
    }
}
