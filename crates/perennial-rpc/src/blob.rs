//! The cluster's store of files: the state of checkpoints by its SHA-256.
//!
//! A TaskManager uploads a file to any JobManager, which has it copied to a majority before it answers. Everybody reads from any of them.

mod client;
mod grpc;
mod pause;
mod peers;

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use perennial_base::Backoff;
use perennial_types::{ByteSize, FileDigest};

use crate::artifact::{ArtifactBytes, PutScope};
use crate::dispatcher::Unavailable;

pub use client::{MemberError, StoreClient, StoreError, try_members};
pub use grpc::{BlobClient, BlobServer};
pub use pause::TransferPause;
pub use peers::BlobPeers;

/// A file of the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Blob {
    /// SHA-256 of its bytes.
    pub digest: FileDigest,
    /// Number of bytes.
    pub bytes: u64,
}

/// Reaches the store.
#[async_trait]
pub trait BlobGateway: Send + Sync + 'static {
    /// Which of these files the asked member has, or any voter if the scope is `Replicated`. They are kept
    /// for `keep` from now on, or until a checkpoint has named them; in any case until all checkpoints are over that are being taken now.
    async fn claim(&self, files: Vec<Blob>, keep: Duration, scope: PutScope) -> Result<Vec<bool>, Unavailable>;

    /// Stores a file, and keeps it as a claim does. Resolves once it is durable in the scope asked for. Bytes are taken only if they are
    /// needed.
    async fn put(&self, file: Blob, keep: Duration, scope: PutScope, bytes: ArtifactBytes) -> Result<(), PutBlobError>;

    /// Reads a file or a range of it; a member that lacks it passes on what another one has. The reader checks the digest.
    async fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> Result<BlobContent, GetBlobError>;

    /// The same from what the asked member itself has: JobManagers ask this of each other.
    async fn get_from_here(&self, digest: FileDigest, range: Option<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        self.get(digest, range).await
    }

    /// Concatenates ranges of the asked member's own replica, if they fit into a [batch](crate::executor::relay::batch_bytes).
    /// A member may refuse, or send no bytes. The ranges are then read one by one, which also finds other replicas.
    async fn get_ranges(&self, digest: FileDigest, _ranges: Vec<Range<u64>>) -> Result<BlobContent, GetBlobError> {
        Err(GetBlobError::NotFound { digest })
    }

    /// What the asked member itself has.
    async fn list(&self) -> Result<Vec<Blob>, Unavailable>;

    /// The same with the replicas that the member does not serve, such as quarantined ones. A member of 0.1.5 omits those.
    async fn list_all(&self) -> Result<Vec<Blob>, Unavailable> {
        self.list().await
    }
}

/// What is read.
pub struct BlobContent {
    /// Length of the whole file.
    pub size: u64,
    /// The bytes asked for, as far as the file has them.
    pub bytes: ArtifactBytes,
}

impl std::fmt::Debug for BlobContent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BlobContent").field("size", &self.size).finish_non_exhaustive()
    }
}

/// Stores the files of a checkpoint by `attempt`, and again after an error that `may_pass`. A member may die or be replaced during a transfer, and a
/// single checkpoint that fails restarts its job by default.
pub async fn persist<T, E, F: Future<Output = Result<T, E>>>(
    may_pass: fn(&E) -> bool,
    mut attempt: impl FnMut() -> F,
) -> Result<T, E> {
    const TRIES: u32 = 3;
    let mut backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(1));
    for _ in 1..TRIES {
        match attempt().await {
            Err(error) if may_pass(&error) => {}
            result => return result,
        }
        tokio::time::sleep(backoff.next_wait()).await;
    }
    attempt().await
}

/// Why a file was not stored. After "checkpoint 42 has" comes [`TooFewCopies`](Self::TooFewCopies).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PutBlobError {
    /// The bytes are not those that were announced.
    #[error("the bytes that arrived have the unexpected digest {actual}; the file changed, or was damaged in transit")]
    DigestMismatch {
        /// The digest they have.
        actual: FileDigest,
    },
    /// The asked member has too little room on its disk.
    #[error(
        "{member} has {} free on its disk and must keep {keeps} free (jobmanager.blobs.min-free-space)", ByteSize(free.0 >> 20 << 20))]
    NoRoom {
        /// Its name.
        member: String,
        /// What is free on its disk.
        free: ByteSize,
        /// What it leaves free there.
        keeps: ByteSize,
    },
    /// Too few members have taken it.
    #[error("only {copies} of {needed} required copies: {reason}")]
    TooFewCopies {
        /// How many members have it.
        copies: u32,
        /// How many have to.
        needed: u32,
        /// What the others said, each with its name.
        reason: String,
    },
    /// Nothing is known to have been stored; try again.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

/// Why a file was not read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum GetBlobError {
    /// No member that answers has it.
    #[error("file {digest} is not in the cluster's store of checkpoint files")]
    NotFound {
        /// The digest asked for.
        digest: FileDigest,
    },
    /// Try again, here or elsewhere.
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}
