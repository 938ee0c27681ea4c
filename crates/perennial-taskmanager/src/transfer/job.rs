//! The directory of one job: which files it has, and when they are deleted.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use perennial_base::spawn_blocking;
use perennial_types::{CLUSTER_MARK, CheckpointId, ClusterId, FileDigest, JobId, SHARED_DIRECTORY, StateFile, lock};

use super::batch::Batches;
use super::cache::{Entry, Holder};
use super::pack::Positions;
use super::{Transfer, disk};

/// The transfers of one job.
pub(crate) struct JobTransfer {
    pub(super) transfer: Arc<Transfer>,
    pub(super) id: JobId,
    pub(super) dir: PathBuf,
    pub(super) state: Arc<Mutex<JobState>>,
}

/// What this process knows of a local file. Remembering the digest saves hashing it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FileState {
    /// It may be in the store, but has to be hashed: an earlier process has left it, or it may be damaged.
    Unverified,
    /// Its upload has not succeeded yet.
    Hashed(FileDigest),
    Uploaded(FileDigest),
}

impl FileState {
    pub(super) fn digest(self) -> Option<FileDigest> {
        match self {
            Self::Unverified => None,
            Self::Hashed(digest) | Self::Uploaded(digest) => Some(digest),
        }
    }
}

#[derive(Default)]
pub(crate) struct JobState {
    pub(super) files: HashMap<PathBuf, FileState>,
    /// The files of each checkpoint with their lengths, from the newest completed checkpoint on.
    pub(super) referenced: BTreeMap<CheckpointId, HashMap<PathBuf, u64>>,
    /// Where the files are that were uploaded in packs.
    pub(super) positions: Positions,
    pub(crate) batches: Batches,
    /// Grows when the job's files are evicted from the cache, so that an upload from before cannot add them again.
    pub(super) generation: u64,
    /// Describes a file that an upload has found damaged, until the owner takes it.
    pub(crate) damage: Option<String>,
    /// The checkpoint that tasks have last restored, and the attempts that have found its local copies damaged.
    pub(super) restored: Option<(CheckpointId, BTreeSet<u32>)>,
}

impl JobState {
    /// Takes over the files that an earlier process has left in a job's directory.
    pub(super) fn adopt(dir: &Path) -> Self {
        let mut state = Self::default();
        for directory in disk::names(dir).into_iter().map(|name| dir.join(name)) {
            let paths = disk::names(&directory).into_iter().map(|name| directory.join(name));
            state.files.extend(paths.map(|path| (path, FileState::Unverified)));
        }
        state
    }
}

impl JobTransfer {
    pub(crate) fn state(&self) -> MutexGuard<'_, JobState> {
        lock(&self.state)
    }

    pub(super) fn checkpoint_dir(&self, checkpoint: CheckpointId) -> PathBuf {
        self.dir.join(checkpoint.directory_name())
    }

    pub(super) fn path(&self, checkpoint: CheckpointId, file: &StateFile) -> PathBuf {
        let directory = if file.shared { self.dir.join(SHARED_DIRECTORY) } else { self.checkpoint_dir(checkpoint) };
        directory.join(&file.name)
    }

    /// Creates the directory to which executors write a checkpoint. It also tells a later process to upload the files.
    pub(crate) fn create_checkpoint_dir(&self, cluster: ClusterId, checkpoint: CheckpointId) -> io::Result<String> {
        let directory = self.checkpoint_dir(checkpoint);
        fs::create_dir_all(&directory)?;
        File::create(self.dir.join(format!("{CLUSTER_MARK}{cluster}")))?;
        let not_text = || io::Error::other(format!("the path {} is not valid UTF-8", directory.display()));
        directory.to_str().map(str::to_owned).ok_or_else(not_text)
    }

    /// Deletes the files that neither a completed checkpoint nor a later one needs.
    pub(crate) fn on_checkpoint_completed(&self, newest: CheckpointId) {
        let needed = self.forget_older_files(newest);
        let dir = self.dir.clone();
        // The next checkpoint deletes whatever is left.
        drop(spawn_blocking(move || {
            for name in disk::names(&dir) {
                if CheckpointId::from_directory_name(&name).is_some_and(|number| number < newest) {
                    disk::remove(&dir.join(name));
                }
            }
            let Some(needed) = needed else { return };
            let shared = dir.join(SHARED_DIRECTORY);
            for name in disk::names(&shared) {
                let path = shared.join(&name);
                if StateFile::checkpoint_of(&name).is_some_and(|number| number <= newest) && !needed.contains(&path) {
                    disk::remove(&path);
                }
            }
        }));
    }

    /// Returns the files that are still needed, or none if this process has not seen the snapshots of `newest`.
    fn forget_older_files(&self, newest: CheckpointId) -> Option<HashSet<PathBuf>> {
        let mut state = self.state();
        state.referenced = state.referenced.split_off(&newest);
        state.referenced.get(&newest)?;
        let mut needed: HashSet<PathBuf> = state.referenced.values().flat_map(HashMap::keys).cloned().collect();
        state.files.retain(|path, _| needed.contains(path));
        let digests: HashSet<FileDigest> = state.files.values().filter_map(|file| file.digest()).collect();
        state.positions.retain(|digest, _| digests.contains(digest));
        let cache = &self.transfer.cache;
        cache.evict(|_, holder, entry| holder == Holder::Job(self.id) && entry.checkpoint < newest);
        // A run keeps its old name until its task has verified it.
        needed.extend(cache.runs_of(self.id).into_iter().map(|(path, _)| path));
        Some(needed)
    }

    /// Hard-links the uploaded files into the cache for a job that may replace this one. This job's directory is deleted with its
    /// executor, possibly before the successor is deployed.
    pub(crate) fn offer_files(&self, successor: JobId) {
        let cache = &self.transfer.cache;
        let mut files = cache.runs_of(self.id);
        files.extend(self.state().files.iter().filter_map(|(path, file)| Some((path.clone(), file.digest()?))));
        _ = fs::create_dir_all(&cache.dir);
        for (source, digest) in files {
            let path = cache.path(digest, Holder::Successor(successor));
            if fs::hard_link(source, &path).is_ok() {
                cache.insert(digest, Holder::Successor(successor), Entry { path, ..Entry::default() });
            }
        }
    }

    /// Deletes the files that were offered to this job, and that its restore has not taken.
    pub(crate) fn drop_offered_files(&self) {
        self.transfer.cache.evict(|_, holder, _| holder == Holder::Successor(self.id));
    }
}
