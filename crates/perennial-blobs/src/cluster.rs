//! What the store needs of its cluster: the log and the other members. The simulation substitutes both.

use std::sync::Arc;
use std::time::Duration;

use perennial_rpc::artifact::{ArtifactClient, ArtifactGateway};
use perennial_rpc::blob::{Blob, BlobGateway, BlobPeers};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{CheckpointId, JobId, JobManagerId, JobStatus, Location, SnapshotKind};
use tokio::sync::watch;

/// The log, as far as this member has applied it. Entries may be applied between any two calls.
pub trait Log: Send + Sync {
    /// The index of the last applied entry.
    fn applied(&self) -> watch::Receiver<u64>;
    /// All that was committed so long ago is applied here. `None` while this member cannot know: it is behind, or has no leader.
    fn staleness(&self) -> Option<Duration>;
    /// All jobs, ended ones included.
    fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError>;
    /// `None` before the first checkpoint of a job.
    fn checkpoint_head(&self, job: JobId) -> Result<Option<CheckpointHead>, ReadError>;
    /// A job's retained checkpoints and savepoints, oldest first.
    fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError>;
    /// The recorded artifacts.
    fn artifacts(&self) -> Result<Vec<Artifact>, ReadError>;
    /// Whether the feature gate is open, so that no member runs the previous release again.
    fn is_upgraded(&self) -> bool;
}

/// An artifact that the log names.
#[derive(Debug, Clone)]
pub struct Artifact {
    /// Its blob.
    pub file: Blob,
    /// The members at which 0.1.5 looks for it.
    pub holders: Vec<JobManagerId>,
}

/// Why the log could not be read.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ReadError(pub String);

/// Which checkpoints a job is taking, and which it started from.
#[derive(Debug, Clone, Default)]
pub struct CheckpointHead {
    /// Reserved, and neither completed nor aborted yet; ascending.
    pub in_flight: Vec<CheckpointId>,
    /// The checkpoint or savepoint that the job was started from.
    pub restored: Option<CheckpointId>,
}

/// A retained checkpoint or savepoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompletedCheckpoint {
    /// Unique within its job.
    pub id: CheckpointId,
    /// Whether it is a checkpoint or a savepoint.
    pub kind: SnapshotKind,
    /// Begins with `cluster:` if its files are in this store.
    pub location: Location,
    /// CRC-32 of its metadata: the JSON of a `CheckpointMetadata`.
    pub metadata_crc: u32,
    /// That JSON; `None` when it is too large for the log and only in its file.
    pub inline: Option<Vec<u8>>,
}

/// A JobManager of the group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Never reused.
    pub id: JobManagerId,
    /// Its name in messages.
    pub name: String,
    /// RPC address, `host:port`.
    pub address: String,
    /// Only voters receive replicas.
    pub voter: bool,
}

/// The other members, by address. See [`BlobPeers`].
pub(super) trait Peers: Send + Sync {
    fn client(&self, address: &str) -> Result<Arc<dyn BlobGateway>, Unavailable>;
    fn artifacts(&self, address: &str) -> Result<Arc<dyn ArtifactGateway>, Unavailable>;
    fn mark_silent(&self, address: &str);
    fn is_silent(&self, address: &str) -> bool;

    /// Changes while bytes arrive from a member.
    fn progress(&self, _address: &str) -> watch::Receiver<u64> {
        watch::channel(0).1
    }
}

impl Peers for BlobPeers {
    fn client(&self, address: &str) -> Result<Arc<dyn BlobGateway>, Unavailable> {
        Ok(Arc::new(BlobPeers::client(self, address)?))
    }

    fn artifacts(&self, address: &str) -> Result<Arc<dyn ArtifactGateway>, Unavailable> {
        Ok(Arc::new(ArtifactClient::new(self.channel(address)?, address)))
    }

    fn mark_silent(&self, address: &str) {
        BlobPeers::mark_silent(self, address);
    }

    fn is_silent(&self, address: &str) -> bool {
        BlobPeers::is_silent(self, address)
    }

    fn progress(&self, address: &str) -> watch::Receiver<u64> {
        BlobPeers::client(self, address).map_or_else(|_| watch::channel(0).1, |client| client.progress())
    }
}
