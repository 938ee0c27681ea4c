//! Stores an artifact, so that the log may name it. From then on it is a blob like any other.
//!
//! The log announces the files of a checkpoint, but not an upload. A lease therefore protects an artifact until it is recorded.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::{BoxFuture, boxed};
use perennial_rpc::artifact::ArtifactBytes;
use perennial_rpc::blob::{Blob, PutBlobError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_types::JobManagerId;
use tokio::sync::OwnedRwLockReadGuard;

use super::BlobHandle;

/// How long a member keeps an artifact before its record, and after it: the leader reads the script of a deleted deployment to drop its
/// replication slots. The simulation's uploads must be able to outlast the lease.
pub(super) const LEASE: Duration = Duration::from_secs(if cfg!(test) { 10 } else { 600 });

/// An artifact that is on a majority of the voters. Keep it until the log has the record: the removal of a member waits for that.
pub struct StoredArtifact {
    /// The members that took the upload.
    pub holders: Vec<JobManagerId>,
    _recording: OwnedRwLockReadGuard<()>,
}

impl BlobHandle {
    /// Stores an artifact on a majority of the voters. This member leads.
    pub fn store_artifact(
        &self,
        file: Blob,
        bytes: ArtifactBytes,
    ) -> BoxFuture<'_, Result<StoredArtifact, Unavailable>> {
        boxed(async move {
            let this = Self { upload: Some(file), ..self.clone() };
            let holders = this.spread(file, LEASE, bytes).await.map_err(|error| self.refusal(file, &error))?;
            let recording = Arc::clone(&self.recording).read_owned().await;
            // During a slow transfer, the first leases may have expired, and the voters may have changed.
            let confirmed = tokio::time::timeout(LEASE / 2, this.secure_for(LEASE, &[file], &HashSet::new())).await;
            let confirmed =
                confirmed.unwrap_or_else(|_| Err("the JobManagers are still copying the artifact".to_owned()));
            confirmed.map_err(|reason| Unavailable::Store { reason })?;
            Ok(StoredArtifact { holders, _recording: recording })
        })
    }

    /// A client does not retry if disks are full.
    fn refusal(&self, file: Blob, error: &PutBlobError) -> Unavailable {
        let reason = format!("the artifact has {error}");
        match self.store.check_room(file.bytes) {
            Ok(()) => Unavailable::Store { reason },
            Err(_) => Unavailable::NoRoom { reason },
        }
    }
}
