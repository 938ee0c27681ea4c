//! What the store needs of its cluster: the log and the other members. The simulation substitutes both.

use std::sync::Arc;
use std::time::Duration;

use perennial_meta::{CheckpointHead, CompletedCheckpoint, MetaStore, ReadError};
use perennial_rpc::blob::{BlobGateway, BlobPeers};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::{JobId, JobStatus};
use tokio::sync::watch;

/// The log, as far as this member has applied it. Entries may be applied between any two calls.
pub(crate) trait Log: Send + Sync {
    /// The index of the last applied entry.
    fn applied(&self) -> watch::Receiver<u64>;
    /// See [`MetaStore::staleness`].
    fn staleness(&self) -> Option<Duration>;
    fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError>;
    fn checkpoint_head(&self, job: JobId) -> Result<Option<CheckpointHead>, ReadError>;
    fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError>;
}

impl Log for MetaStore {
    fn applied(&self) -> watch::Receiver<u64> {
        MetaStore::applied(self)
    }

    fn staleness(&self) -> Option<Duration> {
        MetaStore::staleness(self)
    }

    fn jobs(&self) -> Result<Vec<(JobId, JobStatus)>, ReadError> {
        Ok(self.state().job_heads()?.into_iter().map(|head| (head.job, head.status)).collect())
    }

    fn checkpoint_head(&self, job: JobId) -> Result<Option<CheckpointHead>, ReadError> {
        self.state().checkpoint_head(job)
    }

    fn checkpoints(&self, job: JobId) -> Result<Vec<CompletedCheckpoint>, ReadError> {
        self.state().checkpoints(job)
    }
}

/// The other members, by address. See [`BlobPeers`].
pub(super) trait Peers: Send + Sync {
    fn client(&self, address: &str) -> Result<Arc<dyn BlobGateway>, Unavailable>;
    fn mark_silent(&self, address: &str);
    fn is_silent(&self, address: &str) -> bool;
}

impl Peers for BlobPeers {
    fn client(&self, address: &str) -> Result<Arc<dyn BlobGateway>, Unavailable> {
        Ok(Arc::new(BlobPeers::client(self, address)?))
    }

    fn mark_silent(&self, address: &str) {
        BlobPeers::mark_silent(self, address);
    }

    fn is_silent(&self, address: &str) -> bool {
        BlobPeers::is_silent(self, address)
    }
}
