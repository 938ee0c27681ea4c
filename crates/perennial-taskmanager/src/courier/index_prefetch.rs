//! Downloads the index and filter of a wanted run as soon as a checkpoint names the run. A restore must read them before its task starts,
//! and they are about a hundredth of the run, whose own download may take minutes.
//!
//! The relay answers from these files, so executors of all releases benefit.

use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use perennial_base::spawn_blocking;
use perennial_rpc::executor::relay::RANGE_BYTES_MAX;
use perennial_rpc::taskmanager::StoredRun;
use perennial_state::Run;
use perennial_types::{FileDigest, lock};
use tokio::io::AsyncWriteExt;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::info;

use super::prefetch::{CHECK_INTERVAL, DIRECTORY, DiskSpace, RETENTION, RETRY_INTERVAL, WantedRuns, delete};
use super::{Courier, relay};
use crate::working_dir::is_memory_backed;

/// The index of a smaller run takes no longer to read than its footer.
const RUN_BYTES_MIN: u64 = 2 << 20;

/// For each run whose index is on the local disk, the range of the run that the file holds.
pub(super) type PrefetchedIndexes = Arc<Mutex<HashMap<FileDigest, Range<u64>>>>;

impl Courier {
    /// A range of a run, if a prefetched index has it. The executor verifies the bytes.
    pub(super) async fn read_prefetched_index(&self, digest: FileDigest, range: Range<u64>) -> Option<Vec<u8>> {
        let stored = lock(&self.prefetched_indexes).get(&digest).cloned()?;
        if range.start < stored.start || range.end > stored.end {
            return None;
        }
        let path = self.index_path(digest);
        let read = move || {
            let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
            File::open(path)?.read_exact_at(&mut bytes, range.start - stored.start).map(|()| bytes)
        };
        spawn_blocking(read).await.ok()?.ok()
    }

    fn index_path(&self, digest: FileDigest) -> PathBuf {
        self.dir.join(DIRECTORY).join(format!("{digest}.index"))
    }
}

struct Entry {
    last_wanted: Instant,
    /// The earliest time for a download, if the index is missing.
    due: Instant,
}

/// Owns the files of prefetched indexes.
pub(crate) struct IndexPrefetcher {
    courier: Courier,
    entries: HashMap<FileDigest, Entry>,
    wanted: watch::Receiver<WantedRuns>,
}

impl IndexPrefetcher {
    /// `courier` is the one of the relay.
    pub(crate) fn new(courier: Courier, wanted: watch::Receiver<WantedRuns>) -> Self {
        Self { courier, entries: HashMap::new(), wanted }
    }

    /// Ends with the sender. On tmpfs it does nothing, because the files would take the tasks' memory.
    pub(crate) async fn run(mut self) {
        if is_memory_backed(&self.courier.dir) {
            return;
        }
        while self.wanted.has_changed().is_ok() {
            self.step(Instant::now(), DiskSpace::of(&self.courier.dir).unwrap_or_default()).await;
            _ = timeout(CHECK_INTERVAL, self.wanted.changed()).await;
        }
    }

    /// Downloads the missing indexes, and deletes those of expired runs, or all if disk space is low.
    pub(super) async fn step(&mut self, now: Instant, disk: DiskSpace) {
        let WantedRuns { runs, jobmanagers } = self.wanted.borrow_and_update().clone();
        let runs = if disk.is_low() { Vec::new() } else { runs };
        for run in runs.into_iter().filter(|run| run.bytes >= RUN_BYTES_MIN) {
            // The prefetcher of whole runs may have deleted the directory.
            let is_stored = lock(&self.courier.prefetched_indexes).contains_key(&run.digest)
                && self.courier.index_path(run.digest).exists();
            let entry = self.entries.entry(run.digest).or_insert(Entry { last_wanted: now, due: now });
            entry.last_wanted = now;
            if now < entry.due || is_stored {
                continue;
            }
            entry.due = now + RETRY_INTERVAL;
            if let Err(error) = self.download(run, &jobmanagers).await {
                info!(digest = %run.digest, %error, "cannot prefetch the index of a state file");
            }
        }
        let expired = self.entries.extract_if(|_, entry| now >= entry.last_wanted + RETENTION);
        let mut unwanted = Vec::from_iter(expired.map(|(digest, _)| digest));
        if disk.is_low() {
            // Their entries stay, so that downloads and deletions do not alternate faster than retries.
            unwanted.extend(lock(&self.courier.prefetched_indexes).keys());
        }
        for digest in unwanted {
            lock(&self.courier.prefetched_indexes).remove(&digest);
            delete(self.courier.index_path(digest)).await;
        }
    }

    async fn download(&self, StoredRun { digest, bytes, .. }: StoredRun, jobmanagers: &[String]) -> io::Result<()> {
        lock(&self.courier.prefetched_indexes).remove(&digest);
        let footer_at = bytes - Run::FOOTER_BYTES;
        let footer = self.read(digest, footer_at..bytes, jobmanagers).await?;
        let index_at = Run::index_offset(&footer, footer_at).ok_or(io::ErrorKind::InvalidData)?;
        tokio::fs::create_dir_all(self.courier.dir.join(DIRECTORY)).await?;
        let mut file = tokio::fs::File::create(self.courier.index_path(digest)).await?;
        for start in (index_at..bytes).step_by(RANGE_BYTES_MAX as usize) {
            file.write_all(&self.read(digest, start..bytes.min(start + RANGE_BYTES_MAX), jobmanagers).await?).await?;
        }
        file.flush().await?;
        lock(&self.courier.prefetched_indexes).insert(digest, index_at..bytes);
        Ok(())
    }

    async fn read(&self, digest: FileDigest, range: Range<u64>, jobmanagers: &[String]) -> io::Result<Vec<u8>> {
        self.courier.transfer_pause.wait().await;
        relay::read_remote(&self.courier, digest, range, jobmanagers).await.map_err(io::Error::other)
    }
}
