//! Uploads small state files in packs. A pack is a header and its members; the checkpoint's metadata has the offsets.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::io::Cursor;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use perennial_base::{Sha256, boxed, spawn_blocking};
use perennial_rpc::artifact::{ArtifactBytes, CHUNK_BYTES_MAX};
use perennial_rpc::blob::{Blob, persist};
use perennial_types::{CheckpointId, Declined, ExecutionAttemptId, FileDigest, JobId, Packed, StateFile};
use tokio::sync::SemaphorePermit;
use tokio::task::JoinSet;
use tokio_util::io::ReaderStream;

use super::{Courier, Parcel, Purpose, is_retryable};

/// From this size on, the bytes of a file cost more than its syncs and round trips.
const LARGE_FILE_BYTES: u64 = 1 << 20;

/// From this size on, a task starts without waiting for a run. It does wait for its packs.
const LARGE_RUN_BYTES: u64 = 256 << 10;

/// Magic and version. A release that knows no packs must not mistake one for its first member.
pub(super) const HEADER: &[u8] = b"PRNP\x01\0\0\0";

const PACK_BYTES_MAX: u64 = 8 << 20;

/// A pack is in memory during its transfer. To bound that memory, it counts as one transfer for so many bytes.
const BYTES_PER_PERMIT: u64 = 2 << 20;

/// Files with their digests. Those of a subtask are adjacent, so that a restore reads them as one range.
pub(super) type SmallFiles = Vec<(FileDigest, Parcel)>;

/// Where files are stored, by their digests.
pub(super) type Positions = HashMap<FileDigest, Position>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    pack: Blob,
    offset: u64,
}

impl Position {
    /// Records that a file with this digest is stored here. A pack of one file is that file.
    pub(super) fn record(self, digest: FileDigest, file: &mut StateFile) {
        let Self { pack, offset } = self;
        file.digest = Some(pack.digest);
        file.packed = (pack.digest != digest).then_some(Packed { digest, offset, pack_bytes: pack.bytes });
    }
}

pub(super) fn is_packable(file: &StateFile) -> bool {
    file.bytes < if file.is_run() { LARGE_RUN_BYTES } else { LARGE_FILE_BYTES }
}

/// The positions of those files that stay in their packs. A pack that is less than half used is abandoned, which limits space
/// amplification to two.
fn reusable(files: &SmallFiles, known: &Positions) -> Positions {
    let mut used = HashMap::<Blob, u64>::new();
    let mut positions = Positions::new();
    for (digest, file) in files {
        if let Some(position) = known.get(digest) {
            *used.entry(position.pack).or_default() += file.bytes;
            positions.insert(*digest, *position);
        }
    }
    positions.retain(|_, at| used.get(&at.pack).is_some_and(|used| used * 2 >= at.pack.bytes));
    positions
}

/// Divides the files that have no position among packs.
fn new_packs(files: &SmallFiles, stored: &Positions) -> Vec<SmallFiles> {
    let mut packs = Vec::<(u64, SmallFiles)>::new();
    for (digest, file) in files.iter().filter(|(digest, _)| !stored.contains_key(digest)).cloned() {
        match packs.last_mut() {
            Some((bytes, pack)) if *bytes + file.bytes <= PACK_BYTES_MAX => {
                *bytes += file.bytes;
                pack.push((digest, file));
            }
            _ => packs.push((file.bytes, vec![(digest, file)])),
        }
    }
    packs.into_iter().map(|(_, pack)| pack).collect()
}

impl Courier {
    /// Stores the small files of a subtask together with those of others. Returns their digests and positions by name.
    pub(super) async fn store_packed(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        attempt: ExecutionAttemptId,
        parcels: Vec<Parcel>,
        jobmanagers: &[String],
    ) -> Result<HashMap<String, (FileDigest, Position)>, Declined> {
        let mut own = SmallFiles::new();
        for file in parcels {
            let digest = match self.job(job, |job| job.sent.get(&file.name).copied().flatten()) {
                Some(digest) => digest,
                None => self.verified_digest(job, &file).await?,
            };
            own.push((digest, file));
        }
        let Some(batch) = self.job(job, |job| job.batches.join(checkpoint, attempt, own.clone())) else {
            return Ok(HashMap::new());
        };
        let upload = || async {
            let mut files = batch.files().await;
            // After a rescale, several subtasks have the same run.
            let mut seen = HashSet::new();
            files.retain(|(digest, _)| seen.insert(*digest));
            persist(is_retryable, || self.store_batch(job, checkpoint, &files, jobmanagers)).await
        };
        let positions = batch.uploaded.get_or_init(upload).await.as_ref().map_err(Declined::clone)?;
        self.job(job, |job| job.sent.extend(own.iter().map(|(digest, file)| (file.name.clone(), Some(*digest)))));
        Ok(own.into_iter().filter_map(|(digest, file)| Some((file.name, (digest, *positions.get(&digest)?)))).collect())
    }

    async fn store_batch(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        files: &SmallFiles,
        jobmanagers: &[String],
    ) -> Result<Positions, Declined> {
        let reused = self.job(job, |job| reusable(files, &job.positions));
        let upload = self.put_packs(job, checkpoint, new_packs(files, &reused), jobmanagers);
        let (mut stored, claimed) = tokio::try_join!(upload, self.claim_packs(reused, jobmanagers))?;
        stored.extend(claimed);
        // What is left was in packs that are lost, or were deleted after an aborted checkpoint.
        let repacked = self.put_packs(job, checkpoint, new_packs(files, &stored), jobmanagers).await?;
        stored.extend(repacked);
        Ok(stored)
    }

    /// Leases the packs of these files, and returns the files whose packs are still stored.
    async fn claim_packs(&self, mut files: Positions, jobmanagers: &[String]) -> Result<Positions, Declined> {
        if !files.is_empty() {
            let packs: HashSet<Blob> = files.values().map(|at| at.pack).collect();
            let stored = self.claim_blobs(Vec::from_iter(packs), jobmanagers).await?;
            files.retain(|_, at| stored.contains(&at.pack));
        }
        Ok(files)
    }

    async fn put_packs(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        packs: Vec<SmallFiles>,
        jobmanagers: &[String],
    ) -> Result<Positions, Declined> {
        let mut uploads = JoinSet::new();
        for files in packs {
            let this = self.clone();
            let jobmanagers = jobmanagers.to_vec();
            uploads.spawn(boxed(async move { this.put_pack(job, checkpoint, files, &jobmanagers).await }));
        }
        let mut stored = Positions::new();
        while let Some(done) = uploads.join_next().await {
            stored.extend(done.map_err(|panic| Declined::Failed(panic.to_string()))??);
        }
        Ok(stored)
    }

    async fn put_pack(
        &self,
        job: JobId,
        checkpoint: CheckpointId,
        files: SmallFiles,
        jobmanagers: &[String],
    ) -> Result<Positions, Declined> {
        let bytes = files.iter().map(|(_, file)| file.bytes).sum();
        let unsent = Arc::default();
        self.track_unsent(job, checkpoint, &unsent);
        unsent.store(bytes, Ordering::Relaxed);
        let _permit = self.pack_permit(bytes).await;
        let this = self.clone();
        let built = spawn_blocking(move || this.build_pack(job, &files)).await;
        let (pack, content, positions) = built.map_err(|panic| Declined::Failed(panic.to_string()))??;
        let read = || {
            let chunks = ReaderStream::with_capacity(Cursor::new(Arc::clone(&content)), CHUNK_BYTES_MAX);
            std::future::ready(Ok(Box::pin(chunks) as ArtifactBytes))
        };
        self.put_blob(Purpose::Checkpoint(checkpoint), pack, read, jobmanagers).await?;
        self.job(job, |job| job.positions.extend(&positions));
        Ok(positions)
    }

    /// Concatenates files. Each is verified again, because JobManagers check only the digest of the pack. Blocks.
    fn build_pack(&self, job: JobId, files: &SmallFiles) -> Result<(Blob, Arc<[u8]>, Positions), Declined> {
        let mut content = if files.len() > 1 { HEADER.to_vec() } else { Vec::new() };
        let mut offsets = Vec::new();
        for (digest, file) in files {
            let bytes = fs::read(&file.path).map_err(|error| file.declined(&error))?;
            self.verify(job, file, bytes.len() as u64, crc32fast::hash(&bytes))?;
            offsets.push((*digest, content.len() as u64));
            content.extend_from_slice(&bytes);
        }
        let digest = match files.as_slice() {
            [(digest, _)] => *digest,
            _ => FileDigest::from_bytes(Sha256::digest(&content)),
        };
        let pack = Blob { digest, bytes: content.len() as u64 };
        let positions = offsets.into_iter().map(|(digest, offset)| (digest, Position { pack, offset }));
        Ok((pack, content.into(), positions.collect()))
    }

    /// Waits until so many bytes of a pack may be transferred.
    pub(super) async fn pack_permit(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        // The semaphore is never closed.
        self.under_way.acquire_many(bytes.min(PACK_BYTES_MAX).div_ceil(BYTES_PER_PERMIT) as u32).await.ok()
    }
}
