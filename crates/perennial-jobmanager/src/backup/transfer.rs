//! Progress, cancellation and verification of the bytes that a backup or restore moves.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use perennial_base::Sha256;
use perennial_rpc::blob::Blob;
use perennial_types::FileDigest;
use tokio_util::sync::CancellationToken;

use super::BackupError;

/// The content of a file. Reading blocks, and must stop at the first error.
pub(super) type Chunks<'a> = Box<dyn Iterator<Item = Result<Vec<u8>, BackupError>> + 'a>;

/// Observes and cancels a running backup, verification or restore. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Transfer {
    done: Arc<AtomicU64>,
    total: Arc<AtomicU64>,
    pub(super) cancellation: CancellationToken,
}

impl Transfer {
    /// Bytes done, and bytes in all; 0 until that is known.
    pub fn progress(&self) -> (u64, u64) {
        (self.done.load(Ordering::Relaxed), self.total.load(Ordering::Relaxed))
    }

    /// Makes it end with [`BackupError::Cancelled`] at the next chunk.
    pub fn cancel(&self) {
        self.cancellation.cancel();
    }

    pub(super) fn begin(&self, total: u64) {
        self.done.store(0, Ordering::Relaxed);
        self.total.store(total, Ordering::Relaxed);
    }

    pub(super) fn advance(&self, bytes: u64) -> Result<(), BackupError> {
        self.done.fetch_add(bytes, Ordering::Relaxed);
        self.check()
    }

    pub(super) fn check(&self) -> Result<(), BackupError> {
        if self.cancellation.is_cancelled() { Err(BackupError::Cancelled) } else { Ok(()) }
    }

    /// Runs blocking work, and cancels it if the caller stops waiting.
    pub(super) async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce(&Self) -> Result<T, BackupError> + Send + 'static,
    ) -> Result<T, BackupError> {
        let _cancel = self.cancellation.clone().drop_guard();
        perennial_base::spawn_blocking(move || work(&self)).await.map_err(io::Error::other)?
    }
}

pub(super) fn blob_of(content: &[u8]) -> Blob {
    Blob { digest: FileDigest::from_bytes(Sha256::digest(content)), bytes: content.len() as u64 }
}

/// The same chunks, followed by `mismatch` unless they have this digest.
pub(super) fn verified(mut chunks: Chunks<'_>, digest: FileDigest, mismatch: BackupError) -> Chunks<'_> {
    let mut pending = Some((Sha256::new(), mismatch));
    Box::new(std::iter::from_fn(move || {
        let (hash, _) = pending.as_mut()?;
        if let Some(chunk) = chunks.next() {
            return Some(chunk.inspect(|chunk| hash.update(chunk)));
        }
        let (hash, mismatch) = pending.take()?;
        (FileDigest::from_bytes(hash.finalize()) != digest).then_some(Err(mismatch))
    }))
}
