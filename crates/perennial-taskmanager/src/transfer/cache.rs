//! Finds local copies of checkpoint files by digest, because each attempt and each job renames the files it inherits.
//!
//! A restore does not read cached runs: the task verifies them while it works. If anything fails before that, the unverified copies are
//! evicted, and the next attempt reads from the JobManagers. So a damaged copy causes one restart, whatever error it leads to.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use perennial_base::spawn_blocking;
use perennial_rpc::blob::Blob;
use perennial_types::{CheckpointId, FileDigest, JobId, lock};
use tokio::task::JoinHandle;

use super::disk;

/// Why a copy is cached. A job never uses another job's copies, because its failures could not evict those.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Holder {
    /// The index and filter of a run that may be restored here.
    PrefetchedIndex,
    /// A whole run that may be restored here.
    PrefetchedRun,
    /// A file of a cancelled job, which this job may be the next version of.
    Successor(JobId),
    /// A run in the directory of this job. The cache deletes no such file.
    Job(JobId),
}

#[derive(Default)]
pub(super) struct Entry {
    pub(super) path: PathBuf,
    /// Where the copy starts in the whole file.
    pub(super) offset: u64,
    /// The newest checkpoint of its job that references the file.
    pub(super) checkpoint: CheckpointId,
    /// Whether a task has written or verified the copy since it was last restored.
    pub(super) is_verified: bool,
}

pub(super) struct Cache {
    /// Has the files of all holders but [`Holder::Job`].
    pub(super) dir: PathBuf,
    entries: Mutex<BTreeMap<(FileDigest, Holder), Entry>>,
}

impl Cache {
    pub(super) fn new(dir: PathBuf) -> Self {
        Self { dir, entries: Mutex::default() }
    }

    /// Where to put a copy that is in no job's directory.
    pub(super) fn path(&self, digest: FileDigest, holder: Holder) -> PathBuf {
        self.dir.join(match holder {
            Holder::PrefetchedIndex => format!("{digest}.index"),
            Holder::PrefetchedRun => digest.to_string(),
            Holder::Successor(job) | Holder::Job(job) => format!("{digest}.{job}"),
        })
    }

    pub(super) fn insert(&self, digest: FileDigest, holder: Holder, mut entry: Entry) {
        let mut entries = lock(&self.entries);
        if let Some(old) = entries.get(&(digest, holder)) {
            entry.checkpoint = entry.checkpoint.max(old.checkpoint);
        }
        entries.insert((digest, holder), entry);
    }

    /// Keeps a copy, if there is one, until a later checkpoint than this one completes.
    pub(super) fn renew(&self, digest: FileDigest, holder: Holder, checkpoint: CheckpointId) {
        if let Some(entry) = lock(&self.entries).get_mut(&(digest, holder)) {
            entry.checkpoint = entry.checkpoint.max(checkpoint);
        }
    }

    /// Whether a prefetch for `holder` is needless. A run that a restore has just taken still counts.
    pub(super) fn contains(&self, digest: FileDigest, holder: Holder) -> bool {
        let entries = lock(&self.entries);
        let mut copies = entries.range((digest, holder)..).take_while(|((other, _), _)| *other == digest);
        copies.any(|((_, other), entry)| match other {
            Holder::Job(_) => holder == Holder::PrefetchedRun && !entry.is_verified && entry.path.exists(),
            _ => *other == holder,
        })
    }

    /// The copies in the directory of a job.
    pub(super) fn runs_of(&self, job: JobId) -> Vec<(PathBuf, FileDigest)> {
        let entries = lock(&self.entries);
        let runs = entries.iter().filter(|((_, holder), _)| *holder == Holder::Job(job));
        runs.map(|((digest, _), entry)| (entry.path.clone(), *digest)).collect()
    }

    /// Moves or links a copy of a file to `path`, without reading it. Returns whether there was a copy.
    pub(super) fn restore(&self, job: JobId, file: Blob, path: &Path) -> bool {
        let copy_of = |holder| {
            let source = lock(&self.entries).get(&(file.digest, holder))?.path.clone();
            fs::metadata(&source).is_ok_and(|found| found.len() == file.bytes).then_some(source)
        };
        // These copies move to the job, so that its failures evict them.
        for holder in [Holder::Successor(job), Holder::PrefetchedRun] {
            if copy_of(holder).is_some_and(|source| disk::rename(&source, path).is_ok()) {
                lock(&self.entries).remove(&(file.digest, holder));
                return true;
            }
        }
        copy_of(Holder::Job(job)).is_some_and(|source| source == path || disk::link(&source, path).is_ok())
    }

    /// A range of a run, if its prefetched index covers it. The executor verifies the bytes.
    pub(super) async fn read_index(&self, digest: FileDigest, range: Range<u64>) -> Option<Vec<u8>> {
        let key = (digest, Holder::PrefetchedIndex);
        let offset = range.start.checked_sub(lock(&self.entries).get(&key)?.offset)?;
        let path = self.path(digest, Holder::PrefetchedIndex);
        let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
        let read = spawn_blocking(move || File::open(path)?.read_exact_at(&mut bytes, offset).map(|()| bytes));
        let bytes = read.await.ok()?.ok();
        if bytes.is_none() {
            self.evict(|digest, holder, _| (digest, holder) == key);
        }
        bytes
    }

    /// Removes entries at once, and deletes their files in the background.
    pub(super) fn evict(&self, is_evicted: impl Fn(FileDigest, Holder, &Entry) -> bool) -> Option<JoinHandle<()>> {
        let mut entries = lock(&self.entries);
        let evicted = entries.extract_if(.., |(digest, holder), entry| is_evicted(*digest, *holder, entry));
        let owned = Vec::from_iter(evicted.map(|(_, entry)| entry.path).filter(|path| path.starts_with(&self.dir)));
        (!owned.is_empty()).then(|| spawn_blocking(move || owned.iter().for_each(|path| disk::remove(path))))
    }
}
