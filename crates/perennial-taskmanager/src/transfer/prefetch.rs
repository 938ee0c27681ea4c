//! Caches the runs of the subtasks that this TaskManager would take over. A restore never waits for these downloads.
//!
//! The index and filter of a run are downloaded separately, as soon as a checkpoint references the run. A restore must read them before
//! its task starts, and they are about a hundredth of the run, whose own download may take minutes.

use std::collections::{HashMap, HashSet};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::spawn_blocking;
use perennial_rpc::artifact::ArtifactBytes;
use perennial_rpc::blob::{Blob, BlobGateway, StoreClient};
use perennial_rpc::executor::relay::RANGE_BYTES_MAX;
use perennial_rpc::taskmanager::StoredRun;
use perennial_state::Run;
use perennial_types::FileDigest;
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_stream::StreamExt;
use tracing::info;

use super::cache::{Entry, Holder};
use super::download::write_verified;
use super::{Transfer, disk};
use crate::working_dir::is_memory_backed;

/// A whole run is downloaded once two checkpoints this far apart have referenced it. Hot state is rewritten sooner.
const AGE_MS_MIN: u64 = 5000;

/// The index of a smaller run takes no longer to read than its footer.
const INDEXED_RUN_BYTES_MIN: u64 = 2 << 20;

/// How long an unwanted copy is kept. The leader stops listing a run before the deployment that needs it arrives.
const RETENTION: Duration = Duration::from_secs(30);

/// The shortest time between two downloads of a copy that stays wanted.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Time between two checks of the free space and the retention.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Downloads share the JobManagers' disks and network with checkpoints.
const BYTES_PER_SECOND_MAX: f64 = 64e6;

/// Prefetches the wanted runs and their indexes, and ends with the sender.
pub(crate) async fn prefetch(transfer: Arc<Transfer>, wanted: watch::Receiver<Vec<StoredRun>>) {
    // On tmpfs, the files would take the tasks' memory.
    if !is_memory_backed(&transfer.dir) {
        let run = |holder| Prefetcher::new(Arc::clone(&transfer), holder, wanted.clone()).run();
        tokio::join!(run(Holder::PrefetchedIndex), run(Holder::PrefetchedRun));
    }
}

#[derive(Clone, Copy, Default)]
pub(super) struct DiskSpace {
    pub(super) free_bytes: u64,
    pub(super) total_bytes: u64,
}

impl DiskSpace {
    fn of(dir: &Path) -> Option<Self> {
        let disk = rustix::fs::statvfs(dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(disk.f_frsize);
        // As in the percentage of `df`, reserved blocks do not count.
        let usable = disk.f_blocks.saturating_sub(disk.f_bfree).saturating_add(disk.f_bavail);
        Some(Self { free_bytes: bytes(disk.f_bavail), total_bytes: bytes(usable) })
    }

    /// With less free space, all prefetched files are deleted. A kubelet evicts pods below 15 %.
    fn reserve(self) -> u64 {
        (self.total_bytes / 5).max(1 << 30)
    }

    fn is_low(self) -> bool {
        self.free_bytes < self.reserve()
    }

    /// Leaves more than the reserve, so that downloads and deletions do not alternate.
    fn fits(self, bytes: u64) -> bool {
        self.free_bytes.saturating_sub(bytes) >= self.reserve() / 2 * 3
    }
}

type MeasureDisk<'a> = &'a (dyn Fn() -> DiskSpace + Sync);

/// A run that is wanted, or was until recently.
struct Candidate {
    first_checkpoint_ms: u64,
    next_download: Instant,
    unwanted_since: Option<Instant>,
}

/// Fills the cache for one holder, with one download at a time.
pub(super) struct Prefetcher {
    transfer: Arc<Transfer>,
    /// For whole runs, whose throttled downloads would fill the flow-control window of a shared connection.
    throttled_client: StoreClient,
    holder: Holder,
    candidates: HashMap<FileDigest, Candidate>,
    wanted: watch::Receiver<Vec<StoredRun>>,
}

impl Prefetcher {
    pub(super) fn new(transfer: Arc<Transfer>, holder: Holder, wanted: watch::Receiver<Vec<StoredRun>>) -> Self {
        Self { throttled_client: transfer.client.separate(), transfer, holder, candidates: HashMap::new(), wanted }
    }

    async fn run(mut self) {
        let dir = self.transfer.dir.clone();
        while self.wanted.has_changed().is_ok() {
            if !self.step(Instant::now(), &|| DiskSpace::of(&dir).unwrap_or_default()).await {
                _ = timeout(CHECK_INTERVAL, self.wanted.changed()).await;
            }
        }
    }

    /// Evicts what has to go, and downloads the next copy. Returns whether a download succeeded.
    pub(super) async fn step(&mut self, now: Instant, measure: MeasureDisk<'_>) -> bool {
        let disk = measure();
        let mut runs = self.wanted.borrow_and_update().clone();
        runs.retain(|run| self.is_wanted(run));
        self.update_candidates(&runs, now);
        // Runs must age again. Indexes keep their retry times, so that downloads and deletions do not alternate.
        if disk.is_low() && self.holder == Holder::PrefetchedRun {
            self.candidates.clear();
        }
        let is_kept = |digest| !disk.is_low() && self.candidates.contains_key(&digest);
        let deleting = self.transfer.cache.evict(|digest, holder, _| holder == self.holder && !is_kept(digest));
        if let Some(deleting) = deleting {
            if disk.is_low() {
                info!(free_bytes = disk.free_bytes, "disk space is low, deleting prefetched state files");
            }
            _ = deleting.await;
        }
        let Some(run) = runs.into_iter().find(|run| !disk.is_low() && self.is_due(run, now, disk)) else {
            return false;
        };
        let is_cached = self.download(run, measure).await;
        if let Some(candidate) = self.candidates.get_mut(&run.digest) {
            candidate.next_download = now.max(Instant::now()) + RETRY_INTERVAL;
        }
        is_cached
    }

    fn is_wanted(&self, run: &StoredRun) -> bool {
        if self.holder == Holder::PrefetchedIndex { run.bytes >= INDEXED_RUN_BYTES_MIN } else { !run.is_index_only }
    }

    fn update_candidates(&mut self, runs: &[StoredRun], now: Instant) {
        for run in runs {
            let new = Candidate { first_checkpoint_ms: run.checkpoint_ms, next_download: now, unwanted_since: None };
            let candidate = self.candidates.entry(run.digest).or_insert(new);
            // Its download may have been cancelled meanwhile.
            if candidate.unwanted_since.take().is_some() {
                candidate.next_download = now;
            }
        }
        let wanted: HashSet<_> = runs.iter().map(|run| run.digest).collect();
        self.candidates.retain(|digest, candidate| {
            wanted.contains(digest) || now < *candidate.unwanted_since.get_or_insert(now) + RETENTION
        });
    }

    fn is_due(&self, run: &StoredRun, now: Instant, disk: DiskSpace) -> bool {
        let Some(candidate) = self.candidates.get(&run.digest) else { return false };
        let age_ms = run.checkpoint_ms.saturating_sub(candidate.first_checkpoint_ms);
        let is_worthwhile = self.holder == Holder::PrefetchedIndex || (age_ms >= AGE_MS_MIN && disk.fits(run.bytes));
        is_worthwhile && now >= candidate.next_download && !self.transfer.cache.contains(run.digest, self.holder)
    }

    /// Returns whether the copy was cached. Gives up when the run is no longer wanted, or disk space becomes low.
    async fn download(&self, StoredRun { digest, bytes, .. }: StoredRun, measure: MeasureDisk<'_>) -> bool {
        let path = self.transfer.cache.path(digest, self.holder);
        let mut wanted = self.wanted.clone();
        let is_unwanted = |runs: &Vec<StoredRun>| !runs.iter().any(|run| run.digest == digest && self.is_wanted(run));
        let low_space = async {
            while !measure().is_low() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let result = tokio::select! {
            // A download must not begin without space.
            biased;
            () = low_space => None,
            // An index is small, and may be unwanted because the restore that needs it is about to begin.
            () = async { _ = wanted.wait_for(is_unwanted).await }, if self.holder == Holder::PrefetchedRun => None,
            result = self.write(Blob { digest, bytes }, &path) => Some(result),
        };
        match result {
            Some(Ok(offset)) => {
                self.transfer.cache.insert(digest, self.holder, Entry { path, offset, ..Entry::default() });
                return true;
            }
            Some(Err(error)) => info!(%digest, %error, "cannot prefetch a state file"),
            None => {}
        }
        _ = spawn_blocking(move || disk::remove(&path)).await;
        false
    }

    /// Writes the copy of a run, and returns where it starts in the run.
    async fn write(&self, run: Blob, path: &Path) -> io::Result<u64> {
        tokio::fs::create_dir_all(&self.transfer.cache.dir).await?;
        if self.holder == Holder::PrefetchedIndex {
            return self.write_index(run, path).await;
        }
        let download = self.throttled_client.call(|member| async move {
            let chunks = self.transfer.pause.apply(member.get(run.digest, None).await?.bytes);
            write_verified(throttle(chunks), run, path).await
        });
        download.await.map_err(io::Error::other)?;
        info!(digest = %run.digest, bytes = run.bytes, "state file prefetched");
        Ok(0)
    }

    async fn write_index(&self, Blob { digest, bytes }: Blob, path: &Path) -> io::Result<u64> {
        let read = |range| async move {
            self.transfer.pause.wait().await;
            self.transfer.client.read_range(digest, range).await.map_err(io::Error::other)
        };
        let footer_at = bytes - Run::FOOTER_BYTES;
        let index_at =
            Run::index_offset(&read(footer_at..bytes).await?, footer_at).ok_or(io::ErrorKind::InvalidData)?;
        let mut file = tokio::fs::File::create(path).await?;
        for start in (index_at..bytes).step_by(RANGE_BYTES_MAX as usize) {
            file.write_all(&read(start..bytes.min(start + RANGE_BYTES_MAX)).await?).await?;
        }
        file.flush().await?;
        Ok(index_at)
    }
}

fn throttle(chunks: ArtifactBytes) -> ArtifactBytes {
    let mut due = Instant::now();
    Box::pin(chunks.then(move |chunk| {
        let bytes = chunk.as_ref().map_or(0, |chunk| chunk.len());
        due = Instant::now().max(due + Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND_MAX));
        async move {
            sleep_until(due).await;
            chunk
        }
    }))
}
