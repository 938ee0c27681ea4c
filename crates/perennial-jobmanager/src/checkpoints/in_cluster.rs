//! Checkpoints that the cluster keeps itself, as files: the log has their metadata, and the store the rest.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use perennial_base::Sha256;
use perennial_storage::ClusterFiles;

use perennial_meta::{CompletedCheckpoint, StateReader};
use perennial_rpc::blob::BlobGateway;
use perennial_rpc::blob_bytes;
use perennial_types::{CheckpointMetadata, FileDigest, JobStatus, Location, PreparedOutput};
use tokio::runtime::Handle;

/// Refuses a checkpoint that could not be restored: each file must be in the store, or inline with the checksum that its task
/// computed.
pub(super) fn check_uploaded(metadata: &CheckpointMetadata) -> io::Result<()> {
    for file in metadata.files() {
        let problem = match (&file.inline, file.digest) {
            (Some(content), _) if crc32fast::hash(content) != file.crc => "is damaged: its checksum is wrong",
            (None, None) => "was not uploaded; was it removed from the TaskManager's process.working-dir?",
            _ => continue,
        };
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("state file {} {problem}", file.name)));
    }
    Ok(())
}

/// What this member reads and writes for the cluster.
pub(crate) struct InCluster {
    state: StateReader,
    blobs: Arc<dyn BlobGateway>,
    runtime: Handle,
}

impl InCluster {
    /// Must be called inside a tokio runtime.
    pub(crate) fn new(state: StateReader, blobs: impl BlobGateway) -> Self {
        Self { state, blobs: Arc::new(blobs), runtime: Handle::current() }
    }

    fn wait<T: Send>(&self, work: impl Future<Output = io::Result<T>> + Send) -> io::Result<T> {
        perennial_base::wait(&self.runtime, work).unwrap_or_else(|_| Err(io::Error::other("a thread has panicked")))
    }

    /// Whether a checkpoint has ended its job. Its sinks have committed everything then.
    fn has_finished_job(&self, completed: &CompletedCheckpoint) -> io::Result<bool> {
        let Some(job) = completed.location.cluster_job() else { return Ok(false) };
        if !completed.kind.ends_job() {
            return Ok(
                super::final_checkpoint::committed(&self.state, job).map_err(io::Error::other)? == Some(completed.id)
            );
        }
        let head = self.state.job_head(job).map_err(io::Error::other)?;
        Ok(head.is_some_and(|head| head.status == JobStatus::Finished))
    }
}

impl ClusterFiles for InCluster {
    fn metadata(&self, location: &Location) -> io::Result<Vec<u8>> {
        let known =
            location.cluster_job().map(|job| self.state.checkpoints(job)).transpose().map_err(io::Error::other)?;
        let known = known.into_iter().flatten().find(|completed| completed.location == *location);
        let has_finished_job = known.as_ref().map_or(Ok(false), |known| self.has_finished_job(known))?;
        let encoded = match (location.metadata_blob(), known.and_then(|known| known.inline)) {
            (Some(digest), _) => self.get(digest, None)?,
            (None, Some(inline)) => inline,
            (None, None) => return Err(io::Error::new(io::ErrorKind::NotFound, location.to_string())),
        };
        if !has_finished_job {
            return Ok(encoded);
        }
        let metadata: CheckpointMetadata = serde_json::from_slice(&encoded)?;
        let output = Some(PreparedOutput::Committed);
        Ok(serde_json::to_vec(&CheckpointMetadata { output, ..metadata })?)
    }

    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        self.wait(async { blob_bytes::read(&*self.blobs, digest, range).await })
    }

    fn put(&self, bytes: Vec<u8>) -> io::Result<FileDigest> {
        let digest = FileDigest::from_bytes(Sha256::digest(&bytes));
        self.wait(async { blob_bytes::store(&*self.blobs, digest, bytes).await })?;
        Ok(digest)
    }
}
