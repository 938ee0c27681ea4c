//! Puts the runs of a snapshot into its storage, as far as they are not there yet.
//!
//! No incremental checkpoint waits for a large compaction result: that is uploaded in the background, and checkpoints name its
//! inputs meanwhile.

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use std::{io, thread};

use perennial_types::{CheckpointId, Declined, FileDigest, StateFile, error_chain};

use super::{FrozenRuns, Run, RunAt};
use crate::background::{Background, Patience, concurrently, drop_aside};
use crate::{Places, RunHeader, Storage};

/// A smaller run is uploaded with the checkpoint that first names it; in the cluster's store, as part of a pack.
pub(super) const LARGE_BYTES_MIN: u64 = 256 << 10;

/// In sequence, a checkpoint would wait for a slow storage once for each run.
const CONCURRENT_WRITES: usize = 16;

/// With more inputs, uploads do not keep up with compactions, and a checkpoint waits for them.
const INPUTS_MAX: usize = 64;

/// A checkpoint that has to copy restored runs waits so long for them. Then it is declined, before it can expire and so fail the job.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);
const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// External storage has no scrub. A run there is written again after this time, plus a second for each MiB.
const REWRITE_AFTER: Duration = Duration::from_secs(3600);

/// The rate that a background upload to external storage is expected to exceed, in bytes per millisecond.
const UPLOAD_RATE_MIN: u64 = 4 << 10;

/// Bounds the memory for the buffers of background uploads.
static BACKGROUND_WRITE: Mutex<()> = Mutex::new(());

/// What checkpoints have of a run.
#[derive(Default)]
pub(super) struct Stored {
    /// Set once the cluster's store is known to have the file.
    pub(super) digest: Option<FileDigest>,
    /// The file that the last snapshot has named.
    pub(super) copy: Option<StoredCopy>,
    /// The runs that a compaction has replaced by this one, until it is stored.
    inputs: Vec<RunAt>,
    upload: Option<Background<io::Result<Uploaded>>>,
}

#[derive(Clone)]
pub(super) struct StoredCopy {
    address: String,
    written_at: Instant,
    named_at: Instant,
    /// The last incremental snapshot that has named the file, as [`SnapshotCount`] counts. 0 if none of this attempt has.
    named_by: u64,
}

impl StoredCopy {
    pub(super) fn new(address: String, named_by: u64) -> Self {
        Self { address, written_at: Instant::now(), named_at: Instant::now(), named_by }
    }

    fn is_stale(&self, run: &Run) -> bool {
        self.written_at.elapsed() > REWRITE_AFTER + Duration::from_secs(run.bytes >> 20)
    }
}

enum Uploaded {
    InCluster(FileDigest),
    /// The file is garbage unless a checkpoint up to `deadline` names it.
    External {
        address: String,
        deadline: CheckpointId,
    },
}

impl Run {
    pub(super) fn stored(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the inputs of the compaction that wrote this run, if an incremental checkpoint would upload much less by naming those.
    pub(crate) fn replaces(&self, merged: &mut dyn Iterator<Item = (&Self, u64)>) {
        let mut inputs = Vec::new();
        for (run, consumed) in merged {
            match run.stored().inputs.as_slice() {
                [] => inputs.push((Arc::new(run.without_index()), consumed)),
                earlier => inputs.extend_from_slice(earlier),
            }
        }
        let is_new = |run: &Self| run.stored().copy.as_ref().is_none_or(|copy| copy.named_by == 0);
        let new_bytes: u64 = inputs.iter().filter(|(run, _)| is_new(run)).map(|(run, _)| run.bytes).sum();
        if self.bytes >= LARGE_BYTES_MIN && new_bytes < self.bytes / 2 && inputs.len() <= INPUTS_MAX {
            self.stored().inputs = inputs;
        }
    }
}

/// Counts the incremental snapshots of one attempt. A shared file is garbage once a checkpoint omits it, so a snapshot may reuse only
/// the files of its predecessor.
#[derive(Debug, Clone, Default)]
pub struct SnapshotCount(Arc<AtomicU64>);

/// Where a snapshot is written.
pub struct Destination<'a> {
    /// The storages of this process.
    pub places: &'a Places,
    /// The directory of the snapshot's files.
    pub directory: &'a str,
    /// The storage at that directory.
    pub storage: &'a dyn Storage,
    /// Set if the directory is that of the files which incremental checkpoints share.
    pub shared: Option<&'a SnapshotCount>,
    /// Whether the snapshot is a savepoint, or was requested as a full checkpoint.
    pub is_full: bool,
    /// Distinguishes the files of this attempt from all others of the job.
    pub owner: &'a str,
    /// The number of the snapshot.
    pub checkpoint: CheckpointId,
}

/// Collects the runs of one snapshot. The snapshots of a subtask have to be uploaded in order.
pub struct RunUpload<'a> {
    to: &'a Destination<'a>,
    /// Whether the directory is the staging area of the cluster's store.
    is_in_cluster: bool,
    /// The names in a shared directory, once they are needed. Somebody may have deleted a file.
    existing: Option<HashSet<String>>,
    /// The count of the previous snapshot.
    previous: u64,
    reused: Vec<Arc<Run>>,
    missing: Vec<(Arc<Run>, StateFile)>,
    files: Vec<StateFile>,
}

impl<'a> RunUpload<'a> {
    /// An upload without runs.
    pub fn new(to: &'a Destination<'a>) -> Self {
        let previous = to.shared.map_or(0, |count| count.0.load(Ordering::Relaxed));
        let (existing, reused, missing, files) = Default::default();
        Self { to, is_in_cluster: !to.storage.is_durable(), existing, previous, reused, missing, files }
    }

    /// The files that were named since the last call.
    pub fn take_files(&mut self) -> Vec<StateFile> {
        std::mem::take(&mut self.files)
    }

    /// Names the runs of a store or a queue, each with its consumed entries. Blocks until they are written to the local disk.
    pub(crate) fn add(&mut self, runs: FrozenRuns, part: Option<i64>) -> io::Result<Vec<(RunHeader, u64)>> {
        let mut named = Vec::new();
        for current in runs.wait()? {
            for (run, consumed) in self.substitute(current)? {
                let file = self.name(&run)?;
                let Run { groups: key_groups, entries, bytes, .. } = *run;
                named.push((RunHeader { name: file.name.clone(), part, key_groups, entries, bytes }, consumed));
                self.files.push(file);
            }
        }
        Ok(named)
    }

    /// Whether the snapshot may name files of earlier ones. The cluster's store scrubs its files, so a full snapshot gains nothing
    /// there by writing them again.
    fn reuses_files(&self) -> bool {
        self.to.shared.is_some() && (self.is_in_cluster || !self.to.is_full)
    }

    /// The run, or its inputs while it is uploaded in the background.
    fn substitute(&mut self, (run, consumed): RunAt) -> io::Result<Vec<RunAt>> {
        let mut stored = run.stored();
        // A self-contained savepoint leaves the upload running, or the next checkpoint would wait for the whole run.
        if self.to.shared.is_none() && stored.upload.is_some() {
            return Ok(vec![(Arc::clone(&run), consumed)]);
        }
        let is_stale = !self.is_in_cluster && stored.copy.as_ref().is_some_and(|copy| copy.is_stale(&run));
        if !self.reuses_files() {
            stored.upload = None;
        } else if let Some(mut upload) = stored.upload.take_if(Background::is_finished) {
            match upload.take(Patience::NONE) {
                Some(Ok(Uploaded::InCluster(digest))) => stored.digest = Some(digest),
                Some(Ok(Uploaded::External { address, deadline })) if self.to.checkpoint <= deadline => {
                    stored.copy = Some(StoredCopy::new(address, self.previous));
                    // The file may be newer than the listing.
                    self.existing = None;
                }
                // This snapshot writes the run itself, and reports an error that persists.
                _ => stored.copy = None,
            }
        } else if stored.upload.is_none() && (is_stale || !stored.inputs.is_empty()) {
            let copies = stored.inputs.iter().filter_map(|(input, _)| input.stored().copy.clone());
            let interval = copies.chain(stored.copy.clone()).map(|copy| copy.named_at.elapsed()).min();
            stored.upload = self.start_upload(&run, interval.unwrap_or_default())?;
        }
        if stored.upload.is_none() && !stored.inputs.is_empty() {
            // It takes long to remove a large file.
            drop_aside(usize::MAX, std::mem::take(&mut stored.inputs));
        }
        Ok(if stored.inputs.is_empty() { vec![(Arc::clone(&run), consumed)] } else { stored.inputs.clone() })
    }

    /// `interval` is the time since the last checkpoint. None if the TaskManager is too old for background uploads.
    fn start_upload(&self, run: &Run, interval: Duration) -> io::Result<Option<Background<io::Result<Uploaded>>>> {
        let Destination { places, directory, owner, checkpoint, .. } = *self.to;
        // The thread must not keep its own handle alive.
        let run = Run { stored: Arc::default(), ..run.without_index() };
        if self.is_in_cluster {
            let Some(uploader) = places.uploader(directory).cloned() else { return Ok(None) };
            let upload = move |stop: &AtomicBool| {
                uploader(&std::path::absolute(&run.file.place.path)?, run.bytes, run.crc, stop).map(Uploaded::InCluster)
            };
            return Background::start_stoppable(usize::MAX, upload).map(Some);
        }
        // The leader deletes no file whose name has the number of a future checkpoint.
        let checkpoints = run.bytes / UPLOAD_RATE_MIN / (interval.as_millis() as u64).max(100);
        let deadline = CheckpointId(checkpoint.0 + 2 + checkpoints);
        // That checkpoint may write the run itself, and must not share a name with this upload.
        let file = run.as_file(&format!("{owner}-after{checkpoint}"), deadline, true);
        let (storage, address) = (places.open(directory)?, self.address(&file));
        let upload = move |stop: &AtomicBool| {
            let _guard = BACKGROUND_WRITE.lock().unwrap_or_else(PoisonError::into_inner);
            run.verify()?;
            let stored = run.store_while(&file, &*storage, &|| !stop.load(Ordering::Relaxed));
            stored.inspect_err(|_| _ = storage.delete_all(&file.name))?;
            Ok(Uploaded::External { address, deadline })
        };
        Background::start_stoppable(usize::MAX, upload).map(Some)
    }

    fn name(&mut self, run: &Arc<Run>) -> io::Result<StateFile> {
        let Destination { places, directory, storage, shared, is_full, owner, checkpoint } = *self.to;
        let digest = run.stored().digest.filter(|_| shared.is_some() && places.uploader(directory).is_some());
        let file = StateFile { digest, ..run.as_file(owner, checkpoint, shared.is_some()) };
        // A savepoint must not keep the pack of a small run.
        let may_reuse = self.reuses_files() && (!is_full || run.bytes >= LARGE_BYTES_MIN);
        if may_reuse && self.existing.is_none() {
            self.existing = Some(HashSet::from_iter(storage.list("")?));
        }
        if let Some(copy) = run.stored().copy.as_ref().filter(|copy| may_reuse && copy.named_by == self.previous)
            && let Some((stored_in, name)) = copy.address.rsplit_once('/')
            && stored_in == directory
        {
            if self.existing.as_ref().is_some_and(|existing| existing.contains(name)) {
                self.reused.push(Arc::clone(run));
                return Ok(StateFile { name: name.to_owned(), ..file });
            }
            tracing::warn!("the checkpoint file {} was deleted externally, and is written again", copy.address);
        }
        // The cluster's store has a run with a digest. Its local name serves restarts here, and the repair of replicas.
        if digest.is_none() || !run.is_under_way() {
            self.missing.push((Arc::clone(run), file.clone()));
        }
        Ok(file)
    }

    fn address(&self, file: &StateFile) -> String {
        format!("{}/{}", self.to.directory, file.name)
    }

    /// Stores the missing runs, and returns their bytes. Their names are durable with the next file that is put beside them. Blocks.
    pub fn finish(self) -> Result<u64, Declined> {
        self.to.shared.inspect(|count| count.0.store(self.previous + 1, Ordering::Relaxed));
        for run in &self.reused {
            if let Some(copy) = &mut run.stored().copy {
                (copy.named_at, copy.named_by) = (Instant::now(), self.previous + 1);
            }
        }
        let (deadline, large_write) = (Instant::now() + DOWNLOAD_TIMEOUT, Mutex::new(()));
        let store = |(run, file): &(Arc<Run>, StateFile)| self.store(run, file, deadline, &large_write);
        concurrently(&self.missing, if self.is_in_cluster { 1 } else { CONCURRENT_WRITES }, &store)?;
        Ok(self.missing.iter().filter(|(_, file)| file.digest.is_none()).map(|(_, file)| file.bytes).sum())
    }

    fn store(&self, run: &Run, file: &StateFile, deadline: Instant, large_write: &Mutex<()>) -> Result<(), Declined> {
        let Destination { places, storage, is_full, .. } = *self.to;
        let (address, named_by) = (self.address(file), self.to.shared.map_or(0, |_| self.previous + 1));
        let earlier = run.stored().copy.clone().filter(|_| !self.is_in_cluster);
        // Staged files are not synced.
        let is_source = |copy: &&StoredCopy| !is_full && !copy.is_stale(run) && !places.is_carried(&copy.address);
        if let Some(copy) = earlier.as_ref().filter(is_source)
            && storage.adopt(&file.name, &copy.address, file.bytes)?
        {
            run.file.add_source(places, file, &address)?;
            run.stored().copy = Some(StoredCopy { written_at: copy.written_at, ..StoredCopy::new(address, named_by) });
            return Ok(());
        }
        run.file.end_head_start();
        while !is_full && run.is_under_way() {
            if Instant::now() > deadline {
                return Err(Declined::BaseGone("the restored state is still being downloaded".to_owned()));
            }
            thread::sleep(DOWNLOAD_POLL_INTERVAL);
        }
        let synced = if self.is_in_cluster { Ok(()) } else { run.file.sync() };
        let _guard = (run.bytes >= LARGE_BYTES_MIN).then(|| large_write.lock());
        // A hard link reads nothing, so it would pass on the damage that this write is to repair.
        let verified = synced.and_then(|()| if earlier.is_some() { run.verify() } else { Ok(()) });
        verified.and_then(|()| run.store(file, storage)).map_err(|error| match run.verify() {
            // A restart would discard the state in memory, from which the next snapshot is written.
            Err(damage) if run.stored().copy.is_some() => Declined::BaseGone(error_chain(&damage)),
            _ => error.into(),
        })?;
        run.stored().copy = Some(StoredCopy::new(address, named_by));
        Ok(())
    }
}
