//! Uploads small state files in packs. A pack is a header and its files; the checkpoint's metadata has the offsets.

use std::collections::HashMap;
use std::io::{self, Cursor};
use std::sync::Arc;

use perennial_base::{Sha256, spawn_blocking};
use perennial_rpc::artifact::{ArtifactBytes, CHUNK_BYTES_MAX};
use perennial_rpc::blob::Blob;
use perennial_types::{Declined, ExecutionAttemptId, FileDigest, Packed, StateFile};
use tokio::sync::SemaphorePermit;
use tokio_util::io::ReaderStream;

use super::Transfer;
use super::upload::{HashedFile, LEASE, Layout, Upload};

/// From this size on, the bytes of a file cost more than its syncs and round trips.
const LARGE_FILE_BYTES: u64 = 1 << 20;

/// From this size on, a task starts without waiting for a run. It does wait for its packs.
const LARGE_RUN_BYTES: u64 = 256 << 10;

/// Magic and version.
pub(super) const HEADER: &[u8] = b"PRNP\x01\0\0\0";

const PACK_BYTES_MAX: u64 = 8 << 20;

/// A pack is in memory during its transfer. To bound that memory, it counts as one transfer for so many bytes.
const BYTES_PER_PERMIT: u64 = 2 << 20;

/// Where files are stored, by their digests.
pub(super) type Positions = HashMap<FileDigest, Position>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Position {
    /// A pack, or the file itself.
    pub(super) blob: Blob,
    offset: u64,
}

impl Position {
    pub(super) fn separate(file: Blob) -> (FileDigest, Self) {
        (file.digest, Self { blob: file, offset: 0 })
    }

    /// A file at this position, as the checkpoint's metadata describes it.
    pub(super) fn locate(self, file: &HashedFile) -> StateFile {
        let packed = Packed { digest: file.blob.digest, offset: self.offset, pack_bytes: self.blob.bytes };
        let packed = (self.blob != file.blob).then_some(packed);
        StateFile { digest: Some(self.blob.digest), packed, ..file.reported.clone() }
    }
}

pub(super) fn is_packable(file: &StateFile) -> bool {
    file.digest.is_none() && file.bytes < if file.is_run() { LARGE_RUN_BYTES } else { LARGE_FILE_BYTES }
}

/// The positions of those files that stay in their packs. A pack that is less than half used is abandoned, which limits space
/// amplification to two.
pub(super) fn reusable(files: &[HashedFile], known: &Positions) -> Positions {
    let mut used = HashMap::<Blob, u64>::new();
    let mut positions = Positions::new();
    for Blob { digest, bytes } in files.iter().map(|file| file.blob) {
        if let Some(position) = known.get(&digest) {
            *used.entry(position.blob).or_default() += bytes;
            positions.insert(digest, *position);
        }
    }
    positions.retain(|_, at| used.get(&at.blob).is_some_and(|used| used * 2 >= at.blob.bytes));
    positions
}

/// Divides files among blobs. Those of a subtask stay adjacent, so that a restore reads them as one range.
pub(super) fn group(files: Vec<HashedFile>, layout: Layout) -> Vec<Vec<HashedFile>> {
    let mut blobs = Vec::<Vec<HashedFile>>::new();
    let mut last_bytes = 0;
    for file in files {
        last_bytes += file.blob.bytes;
        match blobs.last_mut() {
            Some(pack) if layout == Layout::Packed && last_bytes <= PACK_BYTES_MAX => pack.push(file),
            _ => {
                last_bytes = file.blob.bytes;
                blobs.push(vec![file]);
            }
        }
    }
    blobs
}

impl Upload<'_> {
    /// Stores the small files of a subtask together with those of other subtasks.
    pub(super) async fn store_in_batch(
        self,
        attempt: ExecutionAttemptId,
        files: Vec<HashedFile>,
    ) -> Result<Positions, Declined> {
        let batch = self.job.state().batches.join(self.checkpoint, attempt, files);
        let Some(batch) = batch else { return Ok(Positions::new()) };
        batch.uploaded.get_or_init(|| async { self.store(batch.files().await, Layout::Packed).await }).await.clone()
    }

    pub(super) async fn put_pack(self, files: Vec<HashedFile>) -> Result<Positions, Declined> {
        let _permit = self.job.transfer.pack_permit(files.iter().map(|file| file.blob.bytes).sum()).await;
        let mut content = HEADER.to_vec();
        let mut offsets = Vec::new();
        for file in files {
            offsets.push((file.blob.digest, content.len() as u64));
            // This verifies the file again, because JobManagers check only the digest of the pack.
            content.extend(self.read(&file.path, &file.reported).await?);
        }
        let hashing = spawn_blocking(move || (Sha256::digest(&content), Arc::<[u8]>::from(content)));
        let (digest, content) = hashing.await.map_err(io::Error::from)?;
        let blob = Blob { digest: FileDigest::from_bytes(digest), bytes: content.len() as u64 };
        let open = || async {
            Ok(Box::pin(ReaderStream::with_capacity(Cursor::new(content.clone()), CHUNK_BYTES_MAX)) as ArtifactBytes)
        };
        self.job.transfer.client.put(blob, LEASE, open).await.map_err(|error| self.refused(error))?;
        Ok(offsets.into_iter().map(|(digest, offset)| (digest, Position { blob, offset })).collect())
    }
}

impl Transfer {
    /// Waits until so many bytes of a pack may be transferred.
    pub(super) async fn pack_permit(&self, bytes: u64) -> Option<SemaphorePermit<'_>> {
        self.permits.acquire_many(bytes.min(PACK_BYTES_MAX).div_ceil(BYTES_PER_PERMIT) as u32).await.ok()
    }
}
