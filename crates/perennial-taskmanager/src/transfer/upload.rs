//! Uploads the files of a snapshot. This process verifies their checksums, and the JobManagers verify their digests.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::try_join_all;
use perennial_rpc::blob::{Blob, MemberError, PutBlobError, StoreError, persist};
use perennial_rpc::taskmanager::CheckpointReport;
use perennial_types::{CheckpointId, Declined, ExecutionAttemptId, FileDigest, RetryCause, StateFile, TaskSnapshot};

use super::cache::{Entry, Holder};
use super::disk::{self, Checksum};
use super::job::{FileState, JobTransfer};
use super::pack::{self, Position, Positions};

/// The store keeps a file until the checkpoints in flight are over, which suffices.
pub(super) const LEASE: Duration = Duration::ZERO;

/// Limits of the bytes that one report inlines, and so adds to the checkpoint's metadata. The second bounds the metadata at any
/// parallelism, by 64 KiB for a vertex with 128 key groups.
const INLINE_BYTES_MAX: u64 = 16 << 10;
const INLINE_BYTES_PER_KEY_GROUP: u64 = 512;

/// A file of a snapshot, with its digest.
#[derive(Clone)]
pub(super) struct HashedFile {
    pub(super) path: PathBuf,
    pub(super) blob: Blob,
    pub(super) reported: StateFile,
    /// What was known of it before this upload.
    pub(super) known: Option<FileState>,
}

impl HashedFile {
    /// Whether it is an inherited run that the task is still downloading or verifying.
    fn is_remote(&self) -> bool {
        self.reported.digest.is_some() && !self.path.exists()
    }
}

/// How files become blobs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Separate,
    Packed,
}

/// The upload of one checkpoint's files.
#[derive(Clone, Copy)]
pub(super) struct Upload<'a> {
    pub(super) job: &'a JobTransfer,
    pub(super) checkpoint: CheckpointId,
}

impl JobTransfer {
    /// Whether the leader may hear a report only after an upload.
    pub(crate) fn needs_upload(&self, report: &CheckpointReport) -> bool {
        report.result.as_ref().is_ok_and(has_files) && self.checkpoint_dir(report.checkpoint).exists()
    }

    /// Uploads the files of a snapshot, and records in the report where they are, or why the snapshot is declined.
    pub(crate) async fn upload(&self, mut report: CheckpointReport) -> CheckpointReport {
        let upload = Upload { job: self, checkpoint: report.checkpoint };
        if let Ok(snapshot) = &mut report.result
            && let Err(declined) = upload.run(report.attempt, snapshot).await
        {
            report.result = Err(declined);
        }
        report
    }

    /// The bytes of a checkpoint's new files whose upload has not ended.
    pub(crate) fn uploading_bytes(&self, checkpoint: CheckpointId) -> u64 {
        let state = self.state();
        let is_uploading = |path| matches!(state.files.get(path), Some(FileState::Hashed(_)));
        let files = state.referenced.get(&checkpoint).into_iter().flatten();
        files.filter_map(|(path, bytes)| is_uploading(path).then_some(bytes)).sum()
    }
}

impl Upload<'_> {
    async fn run(self, attempt: ExecutionAttemptId, snapshot: &mut TaskSnapshot) -> Result<(), Declined> {
        let Self { job, checkpoint } = self;
        let listed = Vec::from_iter(snapshot.operators.iter().flat_map(|operator| &operator.keyed));
        let inlined = inlined(&listed);
        // The operators of a subtask share their files.
        let files = BTreeMap::from_iter(listed.into_iter().map(|file| (job.path(checkpoint, file), file.clone())));
        let lengths = files.iter().map(|(path, file)| (path.clone(), file.bytes));
        job.state().referenced.entry(checkpoint).or_default().extend(lengths);
        let generation = job.state().generation;

        let mut results = HashMap::new();
        let mut hashing = Vec::new();
        for (path, file) in files {
            if inlined.contains(&file.name) {
                let inline = Some(self.read(&path, &file).await?);
                results.insert(file.name.clone(), StateFile { inline, digest: None, ..file });
            } else {
                hashing.push(self.hash(path, file));
            }
        }
        let files = try_join_all(hashing).await?;
        let has_packs = job.state().batches.is_packed(checkpoint);
        let (small, large) = files.iter().cloned().partition(|file| has_packs && pack::is_packable(&file.reported));
        let (mut positions, separate) =
            tokio::try_join!(self.store_in_batch(attempt, small), self.store(large, Layout::Separate))?;
        positions.extend(separate);
        for file in files {
            let Some(position) = positions.get(&file.blob.digest) else { continue };
            results.insert(file.reported.name.clone(), position.locate(&file));
            self.record(&file, *position, generation);
        }
        for file in snapshot.operators.iter_mut().flat_map(|operator| &mut operator.keyed) {
            if let Some(result) = results.get(&file.name) {
                file.clone_from(result);
            }
        }
        Ok(())
    }

    /// Reads a small file, and verifies it.
    pub(super) async fn read(self, path: &Path, file: &StateFile) -> Result<Vec<u8>, Declined> {
        let content = tokio::fs::read(path).await.map_err(|error| self.unreadable(path, error))?;
        self.job.verify(path, Checksum::reported(file), Checksum::of(&content))?;
        Ok(content)
    }

    async fn hash(self, path: PathBuf, reported: StateFile) -> Result<HashedFile, Declined> {
        // A task knows the digest of a run that it has inherited, or has had uploaded in the background.
        let known = reported.digest.map(FileState::Uploaded).or_else(|| self.job.state().files.get(&path).copied());
        let digest = match known.and_then(FileState::digest) {
            Some(digest) => digest,
            None => {
                let (digest, found) = disk::hash(&path).await.map_err(|error| self.unreadable(&path, error))?;
                self.job.verify(&path, Checksum::reported(&reported), found)?;
                self.job.state().files.insert(path.clone(), FileState::Hashed(digest));
                digest
            }
        };
        Ok(HashedFile { path, blob: Blob { digest, bytes: reported.bytes }, reported, known })
    }

    /// Leases the files that the store already has, and uploads the others.
    pub(super) async fn store(self, mut files: Vec<HashedFile>, layout: Layout) -> Result<Positions, Declined> {
        // After a rescale, several subtasks have the same run.
        let mut seen = HashSet::new();
        files.retain(|file| seen.insert(file.blob.digest));
        let attempt = || async {
            let expected = match layout {
                Layout::Packed => pack::reusable(&files, &self.job.state().positions),
                Layout::Separate => files.iter().filter_map(earlier_upload).collect(),
            };
            let (mut stored, claimed) =
                tokio::try_join!(self.put_others(&files, &expected, layout), self.claim(&expected))?;
            stored.extend(claimed);
            // The remaining files were lost, or were deleted after an aborted checkpoint.
            let replaced = self.put_others(&files, &stored, layout).await?;
            stored.extend(replaced);
            Ok(stored)
        };
        persist(|declined| matches!(declined, Declined::Failed(_)), attempt).await
    }

    /// Leases the blobs at these positions, and returns the positions that are still valid.
    async fn claim(self, expected: &Positions) -> Result<Positions, Declined> {
        let mut valid = expected.clone();
        let blobs = Vec::from_iter(expected.values().map(|position| position.blob).collect::<HashSet<_>>());
        if !blobs.is_empty() {
            let stored = self.job.transfer.client.claim(&blobs, LEASE).await.map_err(|error| self.refused(error))?;
            valid.retain(|_, position| stored.contains(&position.blob));
        }
        Ok(valid)
    }

    /// Uploads the files that are not among `stored`.
    async fn put_others(self, files: &[HashedFile], stored: &Positions, layout: Layout) -> Result<Positions, Declined> {
        let others = files.iter().filter(|file| !stored.contains_key(&file.blob.digest)).cloned().collect();
        let uploads = Vec::from_iter(pack::group(others, layout).into_iter().map(|files| self.put(files, layout)));
        Ok(try_join_all(uploads).await?.into_iter().flatten().collect())
    }

    /// Uploads files as one blob.
    async fn put(self, files: Vec<HashedFile>, layout: Layout) -> Result<Positions, Declined> {
        let positions = match files.as_slice() {
            [file] => self.put_file(file).await.map(|()| Positions::from([Position::separate(file.blob)]))?,
            _ => self.put_pack(files).await?,
        };
        if layout == Layout::Packed {
            self.job.state().positions.extend(&positions);
        }
        Ok(positions)
    }

    async fn put_file(self, file: &HashedFile) -> Result<(), Declined> {
        // Only a local copy can replace a lost file. Without one, the leader fails the checkpoint.
        if file.is_remote() {
            return Ok(());
        }
        // The file may have been damaged since an earlier checkpoint hashed it.
        if file.known.and_then(FileState::digest).is_some() {
            let found = Checksum::of_file(&file.path).await.map_err(|error| self.unreadable(&file.path, error))?;
            self.job.verify(&file.path, Checksum::reported(&file.reported), found)?;
        }
        let _permit = self.job.transfer.permits.acquire().await;
        let put = self.job.transfer.client.put(file.blob, LEASE, || disk::read_chunks(&file.path));
        put.await.map_err(|error| match error {
            StoreError::Local(error) => self.unreadable(&file.path, error),
            error => self.refused(error),
        })
    }

    /// Remembers an uploaded file for later checkpoints and restores. `generation` is from before the upload.
    pub(super) fn record(self, file: &HashedFile, position: Position, generation: u64) {
        let Self { job, checkpoint } = self;
        let digest = file.blob.digest;
        if file.is_remote() {
            return job.transfer.cache.renew(digest, Holder::Job(job.id), checkpoint);
        }
        let mut state = job.state();
        if state.generation == generation {
            state.files.insert(file.path.clone(), FileState::Uploaded(digest));
            if file.reported.is_run() && position.blob == file.blob {
                let entry = Entry { path: file.path.clone(), offset: 0, checkpoint, is_verified: true };
                job.transfer.cache.insert(digest, Holder::Job(job.id), entry);
            }
        }
    }

    pub(super) fn unreadable(self, path: &Path, error: io::Error) -> Declined {
        let path = path.display();
        match error.kind() {
            io::ErrorKind::NotFound => Declined::Retry(RetryCause::FileDeleted(path.to_string())),
            _ => Declined::Failed(format!("checkpoint {} is incomplete: cannot read {path}: {error}", self.checkpoint)),
        }
    }

    pub(super) fn refused(self, error: StoreError) -> Declined {
        let too_few = error.members(|error| matches!(error, MemberError::Put(PutBlobError::TooFewCopies { .. })));
        Declined::Failed(match too_few.last() {
            Some((_, error)) => format!("checkpoint {} has {error}", self.checkpoint),
            None => format!("cannot upload the checkpoint's files to any JobManager: {error}"),
        })
    }
}

pub(super) fn has_files(snapshot: &TaskSnapshot) -> bool {
    snapshot.operators.iter().any(|operator| !operator.keyed.is_empty())
}

/// The position of a file that this process or an earlier one may have uploaded as a blob of its own.
fn earlier_upload(file: &HashedFile) -> Option<(FileDigest, Position)> {
    matches!(file.known, Some(FileState::Unverified | FileState::Uploaded(_))).then(|| Position::separate(file.blob))
}

/// The names of the files that a report inlines, which then cost no sync but that of the log. The oldest files of an incremental
/// checkpoint come first, so each stays inlined or not. A file counts once for each operator that lists it, as in the metadata.
pub(super) fn inlined(listed: &[&StateFile]) -> BTreeSet<String> {
    let mut inlined = BTreeSet::new();
    let mut inlined_bytes = 0_u64;
    for file in listed {
        let groups = file.key_groups.map_or(1, |groups| u64::from(groups.last.saturating_sub(groups.first)) + 1);
        let times = listed.iter().filter(|other| other.name == file.name).count() as u64;
        let total = inlined_bytes.saturating_add(file.bytes.saturating_mul(times));
        if total > INLINE_BYTES_MAX.min(groups * INLINE_BYTES_PER_KEY_GROUP) {
            // The deltas of a large state would be repeated in the log entry of every later checkpoint.
            break;
        }
        if inlined.insert(file.name.clone()) {
            inlined_bytes = total;
        }
    }
    inlined
}
