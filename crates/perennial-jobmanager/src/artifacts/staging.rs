//! The uploads that this leader is receiving or replicating. Their files have no names, so nothing is left after a crash.

use std::collections::HashMap;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use perennial_base::{Sha256, TaskGroup, spawn_blocking};
use perennial_blobs::OpenFile;
use perennial_rpc::artifact::{ArtifactBytes, PutArtifactError, file_bytes};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{ArtifactDigest, lock};
use tokio::time::{Instant, sleep};

use super::inspect::Inspection;

/// How long the pieces of an interrupted upload are kept, at least.
const RESUME_WITHIN: Duration = Duration::from_secs(600);

/// Cheap to clone.
#[derive(Clone)]
pub(crate) struct Staging {
    dir: PathBuf,
    bytes_max: u64,
    transfers: Arc<Mutex<HashMap<ArtifactDigest, (Transfer, Instant)>>>,
}

/// What the concurrent uploads of one artifact share.
#[derive(Clone, Default)]
pub(super) struct Transfer {
    /// The pieces so far. Locked during the replication too, so that a repeated upload does not halve its bandwidth.
    pub(super) pieces: Arc<tokio::sync::Mutex<Option<Staged>>>,
    /// The bytes that the blob store has taken.
    pub(super) sent_bytes: Arc<AtomicU64>,
}

/// The bytes of an upload, as far as they have arrived.
pub(super) struct Staged {
    file: Arc<OpenFile>,
    pub(super) bytes: u64,
    hash: Sha256,
    inspection: Inspection,
}

impl Staging {
    /// Stages in `dir`, and drops abandoned uploads until the group of tasks stops.
    pub(crate) fn spawn(tasks: &TaskGroup, dir: PathBuf, bytes_max: u64) -> Self {
        let staging = Self { dir, bytes_max, transfers: Arc::default() };
        let transfers = Arc::clone(&staging.transfers);
        tasks.spawn_until_stopped("upload-expiry", async move {
            loop {
                sleep(RESUME_WITHIN).await;
                lock(&transfers)
                    .retain(|_, (it, used)| used.elapsed() < RESUME_WITHIN || it.pieces.try_lock().is_err());
            }
        });
        staging
    }

    pub(super) fn join(&self, digest: ArtifactDigest) -> Transfer {
        let mut transfers = lock(&self.transfers);
        let (transfer, _) = transfers.remove(&digest).unwrap_or_else(|| (Transfer::default(), Instant::now()));
        transfers.insert(digest, (transfer.clone(), Instant::now()));
        transfer
    }

    pub(super) fn sent_bytes(&self, digest: ArtifactDigest) -> u64 {
        lock(&self.transfers).get(&digest).map_or(0, |(transfer, _)| transfer.sent_bytes.load(Ordering::Relaxed))
    }

    fn check_size(&self, size: u64) -> Result<(), PutArtifactError> {
        if size > self.bytes_max { Err(PutArtifactError::TooLarge { size, limit: self.bytes_max }) } else { Ok(()) }
    }

    /// Begins an upload of the announced size.
    pub(super) fn begin(&self, size: u64) -> Result<Staged, PutArtifactError> {
        self.check_size(size)?;
        let file = Arc::new(OpenFile::new(tempfile::tempfile_in(&self.dir).map_err(|error| self.failed(&error))?));
        Ok(Staged { file, bytes: 0, hash: Sha256::new(), inspection: Inspection::default() })
    }

    /// Cancel-safe: a chunk counts only once it is written.
    pub(super) async fn append(&self, staged: &mut Staged, chunk: Bytes) -> Result<(), PutArtifactError> {
        let at = staged.bytes;
        self.check_size(at + chunk.len() as u64)?;
        let file = Arc::clone(&staged.file);
        let written = spawn_blocking(move || file.get()?.write_all_at(&chunk, at).map(|()| chunk)).await;
        let chunk = written.map_err(io::Error::other).flatten().map_err(|error| self.failed(&error))?;
        staged.bytes += chunk.len() as u64;
        staged.hash.update(&chunk);
        staged.inspection.add(&chunk);
        Ok(())
    }

    /// The bytes of a complete upload, if they have the announced digest and are an artifact for this cluster.
    pub(super) fn finish(&self, staged: Staged, digest: ArtifactDigest) -> Result<ArtifactBytes, PutArtifactError> {
        let actual = ArtifactDigest::from_bytes(staged.hash.finalize());
        if actual != digest {
            return Err(PutArtifactError::DigestMismatch { actual });
        }
        staged.inspection.judge()?;
        staged.file.get().and_then(std::fs::File::try_clone).map(file_bytes).map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &io::Error) -> PutArtifactError {
        Unavailable::Store { reason: format!("the artifact cannot be written to {}: {error}", self.dir.display()) }
            .into()
    }
}
