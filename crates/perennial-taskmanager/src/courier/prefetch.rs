//! Downloads the runs of the subtasks that this TaskManager would take over. A restore moves the files that it needs out of the
//! directory, and never waits for a download here.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use perennial_base::spawn_blocking;
use perennial_rpc::artifact::ArtifactBytes;
use perennial_rpc::blob::{Blob, TransferPause};
use perennial_rpc::taskmanager::StoredRun;
use perennial_types::FileDigest;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::StreamExt;
use tracing::info;

use super::{Check, Courier, PARTIAL, remove};
use crate::working_dir::is_memory_backed;

/// Beside the directories of the jobs. The files are not synced, so they must not outlive the process: every release deletes a
/// directory with this suffix when it starts.
pub(super) const DIRECTORY: &str = "prefetched.removed";

/// A run is downloaded once two checkpoints this far apart have named it. Hot state is rewritten sooner.
const AGE_MS_MIN: u64 = 5000;

/// How long a run is kept after it was last wanted. The leader stops naming a run before the deployment that needs it arrives.
pub(super) const RETENTION: Duration = Duration::from_secs(30);

/// Time before a failed download is tried again.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Time between two checks of the free space and the retention.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Downloads share the JobManagers' disks and network with checkpoints.
const BYTES_PER_SECOND_MAX: f64 = 64e6;

/// What to download, and from where.
#[derive(Debug, Clone, Default)]
pub(crate) struct WantedRuns {
    pub(crate) runs: Vec<StoredRun>,
    pub(crate) jobmanagers: Vec<String>,
}

impl WantedRuns {
    fn whole(&self) -> impl Iterator<Item = StoredRun> {
        self.runs.iter().copied().filter(|run| !run.is_index_only)
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct DiskSpace {
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
}

impl DiskSpace {
    pub(super) fn of(dir: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        // As in the percentage of `df`, reserved blocks do not count.
        let usable = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_add(disk.f_bavail);
        Some(Self { free_bytes: bytes(disk.f_bavail), total_bytes: bytes(usable) })
    }

    /// With less free space, all prefetched runs are deleted. A kubelet evicts pods below 15 %.
    fn reserve(self) -> u64 {
        (self.total_bytes / 5).max(1 << 30)
    }

    pub(super) fn is_low(self) -> bool {
        self.free_bytes < self.reserve()
    }

    /// Leaves more than the reserve, so that downloads and deletions do not alternate.
    fn fits(self, bytes: u64) -> bool {
        self.free_bytes.saturating_sub(bytes) >= self.reserve() / 2 * 3
    }
}

type MeasureDisk<'a> = &'a (dyn Fn() -> DiskSpace + Sync);

struct Entry {
    first_checkpoint_ms: u64,
    /// The earliest time for a download. None after a successful one, even if a restore has taken the file.
    due: Option<Instant>,
    unwanted_since: Option<Instant>,
}

/// Owns the directory of prefetched runs.
pub(crate) struct RunPrefetcher {
    /// Not the one that uploads checkpoints, whose permits must stay free.
    courier: Courier,
    dir: PathBuf,
    entries: HashMap<FileDigest, Entry>,
    wanted: watch::Receiver<WantedRuns>,
}

impl RunPrefetcher {
    /// `restorer` is the [`Courier`] that restores the runs.
    pub(crate) fn new(restorer: &Courier, wanted: watch::Receiver<WantedRuns>) -> Self {
        let transfer_pause = restorer.transfer_pause.clone();
        Self {
            dir: restorer.dir.join(DIRECTORY),
            courier: Courier { throttle, transfer_pause, ..Courier::new(restorer.dir.clone()) },
            entries: HashMap::new(),
            wanted,
        }
    }

    /// Downloads one run at a time, and ends with the sender. On tmpfs it does nothing, because the runs would take the tasks' memory.
    pub(crate) async fn run(mut self) {
        let checkpoints = self.courier.dir.clone();
        if is_memory_backed(&checkpoints) {
            return;
        }
        let measure = || DiskSpace::of(&checkpoints).unwrap_or_default();
        while self.wanted.has_changed().is_ok() {
            if !self.step(Instant::now(), &measure).await {
                _ = timeout(CHECK_INTERVAL, self.wanted.changed()).await;
            }
        }
    }

    /// Deletes what has to go, and downloads the next run. Returns whether a download succeeded.
    pub(super) async fn step(&mut self, now: Instant, measure: MeasureDisk<'_>) -> bool {
        let wanted = self.wanted.borrow_and_update().clone();
        let (runs, disk) = (Vec::from_iter(wanted.whole()), measure());
        if disk.is_low() {
            if !std::mem::take(&mut self.entries).is_empty() {
                info!(free_bytes = disk.free_bytes, "disk space is low, deleting prefetched state files");
                delete(self.dir.clone()).await;
            }
            return false;
        }
        for expired in self.update(&runs, now) {
            delete(self.dir.join(expired.to_string())).await;
        }
        let Some(run) = runs.into_iter().find(|run| self.is_due(run, now) && disk.fits(run.bytes)) else {
            return false;
        };
        let is_stored = self.download(run, &wanted.jobmanagers, measure).await;
        if let Some(entry) = self.entries.get_mut(&run.digest) {
            entry.due = (!is_stored).then(|| Instant::now() + RETRY_INTERVAL);
        }
        is_stored
    }

    /// Notes which runs are wanted, and returns those whose retention is over.
    fn update(&mut self, runs: &[StoredRun], now: Instant) -> Vec<FileDigest> {
        for run in runs {
            let new = Entry { first_checkpoint_ms: run.checkpoint_ms, due: Some(now), unwanted_since: None };
            let entry = self.entries.entry(run.digest).or_insert(new);
            // The subtask may have run here meanwhile.
            if entry.unwanted_since.take().is_some() && !self.dir.join(run.digest.to_string()).exists() {
                entry.due = Some(now);
            }
        }
        let wanted: HashSet<_> = runs.iter().map(|run| run.digest).collect();
        let expired = self.entries.extract_if(|digest, entry| {
            !wanted.contains(digest) && now >= *entry.unwanted_since.get_or_insert(now) + RETENTION
        });
        expired.map(|(digest, _)| digest).collect()
    }

    fn is_due(&self, run: &StoredRun, now: Instant) -> bool {
        self.entries.get(&run.digest).is_some_and(|entry| {
            let age_ms = run.checkpoint_ms.saturating_sub(entry.first_checkpoint_ms);
            age_ms >= AGE_MS_MIN && entry.due.is_some_and(|due| due <= now)
        })
    }

    /// Returns whether the run was stored. Gives up when the run is no longer wanted, or other writers have used the free space.
    async fn download(&self, run: StoredRun, jobmanagers: &[String], measure: MeasureDisk<'_>) -> bool {
        let StoredRun { digest, bytes, .. } = run;
        let path = self.dir.join(digest.to_string());
        let mut wanted = self.wanted.clone();
        let unwanted = async { _ = wanted.wait_for(|wanted| wanted.whole().all(|run| run.digest != digest)).await };
        let low_space = async {
            while !measure().is_low() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let download = self.courier.fetch(&path, Blob { digest, bytes }, Check::Digest, jobmanagers);
        let result = tokio::select! {
            biased;
            () = low_space => None,
            () = unwanted => None,
            result = download => Some(result),
        };
        match result {
            Some(Ok(_)) => {
                info!(%digest, bytes, "state file prefetched");
                return true;
            }
            Some(Err(error)) => info!(%digest, error, "cannot prefetch a state file"),
            None => {}
        }
        delete(path.with_extension(PARTIAL)).await;
        false
    }
}

fn throttle(pause: &TransferPause, chunks: ArtifactBytes) -> ArtifactBytes {
    let mut due = Instant::now();
    Box::pin(pause.apply(chunks).then(move |chunk| {
        let bytes = chunk.as_ref().map_or(0, |chunk| chunk.len());
        due = Instant::now().max(due + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MAX));
        async move {
            sleep_until(due).await;
            chunk
        }
    }))
}

pub(super) async fn delete(path: PathBuf) {
    _ = spawn_blocking(move || remove(&path)).await;
}
