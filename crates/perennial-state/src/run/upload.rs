//! Puts the runs of a snapshot into its storage, as far as they are not there yet.
//!
//! No incremental checkpoint waits for a large compaction result: that is uploaded in the background, and checkpoints name its
//! inputs meanwhile. All that depends on the kind of storage is behind [`RunUploader`].

mod cluster;
mod external;
mod large_files;

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant};
use std::{io, thread};

use perennial_storage::{Storage, StorageResolver};
use perennial_types::{
    CheckpointId, Declined, FileDigest, Location, RetryCause, SHARED_DIRECTORY, SnapshotKind, StateFile, error_chain,
    lock,
};

use super::{FrozenRuns, Run, RunAt};
use crate::RunHeader;
use crate::background::{Background, Patience, drop_aside};
use cluster::ClusterUploader;
use external::ExternalUploader;
use large_files::SerialLargeFiles;

/// A smaller run is uploaded with the checkpoint that first names it; in the cluster's store, as part of a pack.
pub(super) const LARGE_BYTES_MIN: u64 = 256 << 10;

/// With more inputs of several compactions, uploads do not keep up, and a checkpoint stores the results of the earlier compactions.
const INPUTS_MAX: usize = 64;

/// A checkpoint that has to copy restored runs waits so long for them. Then it is declined, before it can expire and so fail the job.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);
const DOWNLOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How runs get into one kind of storage.
trait RunUploader: Sync {
    /// Whether a savepoint may name shared files.
    fn shares_savepoint_files(&self) -> bool;

    /// Whether a full snapshot may name the file that an earlier snapshot has written for this run.
    fn reuses_in_full_snapshot(&self, run: &Run) -> bool;

    /// Whether a stored copy is so old that it should be written again.
    fn is_stale(&self, run: &Run, copy: &StoredCopy) -> bool;

    /// The digest by which a shared file may name a run that is stored already.
    fn digest(&self, run: &Run) -> Option<FileDigest>;

    /// Starts a background upload, if the storage allows that. `interval` is the time since the last checkpoint.
    fn start(&self, upload: &RunUpload<'_>, run: Run, interval: Duration) -> io::Result<Option<BackgroundUpload>>;

    /// Stores the runs that the snapshot waits for. Blocks.
    fn store(&self, upload: &RunUpload<'_>, download_deadline: Instant) -> Result<(), Declined>;
}

type BackgroundUpload = Background<io::Result<Uploaded>>;

enum Uploaded {
    Blob(FileDigest),
    /// The file is garbage unless a checkpoint up to `deadline` names it.
    File {
        location: Location,
        deadline: CheckpointId,
    },
}

/// What checkpoints have of a run.
#[derive(Default)]
pub(super) struct Stored {
    /// Set once the cluster's store is known to have the file.
    pub(super) digest: Option<FileDigest>,
    /// The file that the last snapshot has named.
    pub(super) copy: Option<StoredCopy>,
    /// The runs that a compaction has replaced by this one, until it is stored.
    inputs: Vec<RunAt>,
    upload: Option<BackgroundUpload>,
}

impl Stored {
    /// Whether an incremental checkpoint would have to write the run. A run that is restored from the cluster's store has only a digest.
    fn is_new(&self) -> bool {
        self.digest.is_none() && self.copy.as_ref().is_none_or(|copy| copy.named_by == 0)
    }
}

#[derive(Clone)]
pub(super) struct StoredCopy {
    location: Location,
    written_at: Instant,
    named_at: Instant,
    /// The last incremental snapshot that has named the file, as [`SnapshotCount`] counts. 0 if none of this attempt has.
    named_by: u64,
}

impl StoredCopy {
    pub(super) fn new(location: Location, named_by: u64) -> Self {
        Self { location, written_at: Instant::now(), named_at: Instant::now(), named_by }
    }
}

impl Run {
    pub(super) fn stored(&self) -> MutexGuard<'_, Stored> {
        lock(&self.stored)
    }

    /// Records the inputs of the compaction that wrote this run, if an incremental checkpoint would upload much less by naming those.
    pub(crate) fn replaces(&self, merged: &mut dyn Iterator<Item = (&Self, u64)>) {
        let direct = Vec::from_iter(merged.map(|(run, consumed)| (Arc::new(run.without_index()), consumed)));
        let mut inputs = Vec::new();
        for (run, consumed) in &direct {
            match run.stored().inputs.as_slice() {
                [] => inputs.push((Arc::clone(run), *consumed)),
                earlier => inputs.extend_from_slice(earlier),
            }
        }
        if inputs.len() > INPUTS_MAX {
            inputs = direct;
        }
        let new_bytes: u64 = inputs.iter().filter(|(run, _)| run.stored().is_new()).map(|(run, _)| run.bytes).sum();
        if self.bytes >= LARGE_BYTES_MIN && new_bytes < self.bytes / 2 {
            self.stored().inputs = inputs;
        }
    }
}

/// Counts the incremental snapshots of one attempt. A shared file is garbage once a checkpoint omits it, so a snapshot may reuse only
/// the files of its predecessor.
#[derive(Debug, Clone, Default)]
pub struct SnapshotCount(Arc<AtomicU64>);

/// The snapshot that an upload belongs to.
pub struct Destination<'a> {
    /// The storages of this process.
    pub resolver: &'a StorageResolver,
    /// The directory of the checkpoint or savepoint.
    pub directory: &'a Location,
    /// Set if the job's checkpoints are incremental.
    pub incremental: Option<&'a SnapshotCount>,
    /// The kind of the snapshot.
    pub kind: SnapshotKind,
    /// Distinguishes the files of this attempt from all others of the job.
    pub owner: &'a str,
    /// The number of the snapshot.
    pub checkpoint: CheckpointId,
}

/// Collects the runs of one snapshot. The snapshots of a subtask have to be uploaded in order.
pub struct RunUpload<'a> {
    to: Destination<'a>,
    uploader: Box<dyn RunUploader>,
    /// The directory of the files: that of the snapshot, or the shared one.
    directory: Location,
    storage: SerialLargeFiles,
    /// Set if the files are shared.
    shared: Option<&'a SnapshotCount>,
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
    pub fn new(to: Destination<'a>) -> io::Result<Self> {
        let uploader: Box<dyn RunUploader> = match to.resolver.is_staged(to.directory) {
            true => Box::new(ClusterUploader { blobs: to.resolver.blob_uploader() }),
            false => Box::new(ExternalUploader),
        };
        let shared = to.incremental.filter(|_| !to.kind.is_savepoint() || uploader.shares_savepoint_files());
        let directory =
            if shared.is_some() { to.directory.parent().join(SHARED_DIRECTORY) } else { to.directory.trimmed() };
        let storage = SerialLargeFiles(to.resolver.open(&directory)?);
        let previous = shared.map_or(0, |count| count.0.load(Ordering::Relaxed));
        let (existing, reused, missing, files) = Default::default();
        Ok(Self { to, uploader, directory, storage, shared, existing, previous, reused, missing, files })
    }

    /// The storage for all files of the snapshot.
    pub fn storage(&self) -> &dyn Storage {
        &self.storage
    }

    /// Whether the files of the snapshot are in the shared directory.
    pub fn is_shared(&self) -> bool {
        self.shared.is_some()
    }

    /// Whether the snapshot is a savepoint, or was requested as a full checkpoint.
    pub fn is_full(&self) -> bool {
        self.to.kind != SnapshotKind::Checkpoint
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
                let version = (run.version > 1).then_some(run.version);
                named
                    .push((RunHeader { name: file.name.clone(), part, key_groups, entries, bytes, version }, consumed));
                self.files.push(file);
            }
        }
        Ok(named)
    }

    fn may_reuse(&self, run: &Run) -> bool {
        self.is_shared() && (!self.is_full() || self.uploader.reuses_in_full_snapshot(run))
    }

    /// The run, or its inputs while it is uploaded in the background.
    fn substitute(&mut self, (run, consumed): RunAt) -> io::Result<Vec<RunAt>> {
        let mut stored = run.stored();
        // A self-contained savepoint leaves the upload running, or the next checkpoint would wait for the whole run.
        if !self.is_shared() && stored.upload.is_some() {
            return Ok(vec![(Arc::clone(&run), consumed)]);
        }
        let is_stale = stored.copy.as_ref().is_some_and(|copy| self.uploader.is_stale(&run, copy));
        if !self.may_reuse(&run) {
            stored.upload = None;
        } else if let Some(mut upload) = stored.upload.take_if(Background::is_finished) {
            match upload.take(Patience::NONE) {
                Some(Ok(Uploaded::Blob(digest))) => stored.digest = Some(digest),
                Some(Ok(Uploaded::File { location, deadline })) if self.to.checkpoint <= deadline => {
                    stored.copy = Some(StoredCopy::new(location, self.previous));
                    // The file may be newer than the listing.
                    self.existing = None;
                }
                // This snapshot writes the run itself, and reports an error that persists.
                _ => stored.copy = None,
            }
        } else if stored.upload.is_none() && (is_stale || !stored.inputs.is_empty()) {
            let copies = stored.inputs.iter().filter_map(|(input, _)| input.stored().copy.clone());
            let interval = copies.chain(stored.copy.clone()).map(|copy| copy.named_at.elapsed()).min();
            // The thread must not keep its own handle alive.
            let detached = Run { stored: Arc::default(), ..run.without_index() };
            stored.upload = self.uploader.start(self, detached, interval.unwrap_or_default())?;
        }
        if stored.upload.is_none() && !stored.inputs.is_empty() {
            // It takes long to remove a large file.
            drop_aside(usize::MAX, std::mem::take(&mut stored.inputs));
        }
        Ok(if stored.inputs.is_empty() { vec![(Arc::clone(&run), consumed)] } else { stored.inputs.clone() })
    }

    fn name(&mut self, run: &Arc<Run>) -> io::Result<StateFile> {
        let digest = self.shared.and_then(|_| self.uploader.digest(run));
        let file = StateFile { digest, ..run.as_file(self.to.owner, self.to.checkpoint, self.is_shared()) };
        let may_reuse = self.may_reuse(run);
        if may_reuse && self.existing.is_none() {
            self.existing = Some(HashSet::from_iter(self.storage.list("")?));
        }
        if let Some(copy) = run.stored().copy.as_ref().filter(|copy| may_reuse && copy.named_by == self.previous)
            && copy.location.parent() == self.directory
        {
            if self.existing.as_ref().is_some_and(|existing| existing.contains(copy.location.name())) {
                self.reused.push(Arc::clone(run));
                return Ok(StateFile { name: copy.location.name().to_owned(), ..file });
            }
            tracing::warn!("the checkpoint file {} was deleted externally, and is written again", copy.location);
        }
        // A run with a digest is stored already. Its local name serves restarts here, and the repair of replicas.
        if digest.is_none() || !run.is_under_way() {
            self.missing.push((Arc::clone(run), file.clone()));
        }
        Ok(file)
    }

    /// Stores the missing runs, and returns their bytes. Their names are durable with the next file that is put beside them. Blocks.
    pub fn finish(&self) -> Result<u64, Declined> {
        self.shared.inspect(|count| count.0.store(self.previous + 1, Ordering::Relaxed));
        for run in &self.reused {
            if let Some(copy) = &mut run.stored().copy {
                copy.named_at = Instant::now();
                copy.named_by = self.previous + 1;
            }
        }
        self.uploader.store(self, Instant::now() + DOWNLOAD_TIMEOUT)?;
        Ok(self.missing.iter().filter(|(_, file)| file.digest.is_none()).map(|(_, file)| file.bytes).sum())
    }

    fn new_copy(&self, file: &StateFile) -> StoredCopy {
        StoredCopy::new(self.directory.join(&file.name), self.shared.map_or(0, |_| self.previous + 1))
    }

    /// Waits for a restored run until the deadline. A full snapshot has none, and waits when it reads the run.
    fn await_download(&self, run: &Run, deadline: Instant) -> Result<(), Declined> {
        run.file.end_head_start();
        while !self.is_full() && run.is_under_way() {
            if Instant::now() > deadline {
                return Err(Declined::Retry(RetryCause::RestoreInProgress));
            }
            thread::sleep(DOWNLOAD_POLL_INTERVAL);
        }
        Ok(())
    }

    /// Records the outcome of writing a run.
    fn on_written(&self, run: &Run, file: &StateFile, result: io::Result<()>) -> Result<(), Declined> {
        result.map_err(|error| match run.verify() {
            // A restart would discard the state in memory, from which the next snapshot is written.
            Err(damage) if run.stored().copy.is_some() => {
                Declined::Retry(RetryCause::FileDamaged(error_chain(&damage)))
            }
            _ => error.into(),
        })?;
        run.stored().copy = Some(self.new_copy(file));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::KeyGroup;

    use super::*;
    use crate::StateHome;
    use crate::run::{Entry, Rank, RunShape, RunWriter};

    /// Small runs pile up while restored ones are downloaded, and while a large compaction or its upload is under way.
    #[test]
    fn no_checkpoint_uploads_a_large_compaction_of_restored_runs_and_many_small_ones() {
        let home = StateHome::alone(0);
        let write = |bytes: u64| {
            let mut writer = RunWriter::new(&home, 1, RunShape::for_restore(&home, 0)).unwrap();
            let value = vec![0; bytes as usize];
            writer.push(Entry { rank: Rank::of(KeyGroup(0), b"k"), key: b"k", value: Some(&value) }).unwrap();
            writer.finish().unwrap()
        };
        let stored = |bytes| {
            let run = write(bytes);
            run.stored().digest = Some(FileDigest::from_bytes([1; 32]));
            run
        };
        let compact = |inputs: &[Run], bytes| {
            let run = write(bytes);
            run.replaces(&mut inputs.iter().map(|input| (input, 0)));
            run
        };
        let named_bytes = |run: &Run| Vec::from_iter(run.stored().inputs.iter().map(|(input, _)| input.bytes));
        let pending = compact(&Vec::from_iter((0..=INPUTS_MAX).map(|_| stored(1))), LARGE_BYTES_MIN);
        assert_eq!(named_bytes(&pending).len(), INPUTS_MAX + 1);
        let inputs = [stored(4 * LARGE_BYTES_MIN), pending];
        assert_eq!(named_bytes(&compact(&inputs, 5 * LARGE_BYTES_MIN)), inputs.each_ref().map(Run::bytes));
    }
}
