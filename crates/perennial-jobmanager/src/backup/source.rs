//! Reads a consistent set of files from a running cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::unix_ms;
use perennial_blobs::{CompletedCheckpoint, stored_files};
use perennial_meta::Inventory;
use perennial_rpc::artifact::{ArtifactBytes, ArtifactGateway};
use perennial_rpc::blob::{Blob, BlobGateway};
use perennial_rpc::blob_bytes;
use perennial_rpc::group::{GroupError, GroupGateway, LeaseStep};
use perennial_types::{ArtifactDigest, CheckpointMetadata, ClusterId, FileDigest, RequestId};
use tokio::runtime::Handle;
use tokio_stream::StreamExt;
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use super::contents::stored_checkpoints;
use super::lease::LEASE_TIMEOUT;
use super::manifest::FileKind;
use super::transfer::{Chunks, blob_of};
use super::{BackupError, JobSummary, OnDamage, Transfer, running_jobs};

const RENEWALS_PER_TIMEOUT: u32 = 6;
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const METADATA: &str = "the metadata";

/// The gateways that a backup reads from. It asks for one before each call, so they can follow a failover.
pub trait Cluster: Send + Sync + 'static {
    /// The JobManager group.
    fn group(&self) -> &dyn GroupGateway;
    /// The artifact store.
    fn artifacts(&self) -> Arc<dyn ArtifactGateway>;
    /// The store of checkpoint files.
    fn blobs(&self) -> Arc<dyn BlobGateway>;
}

/// What one backup has to copy.
pub(super) struct Plan {
    pub(super) cluster: ClusterId,
    pub(super) created_ms: u64,
    pub(super) jobs: Vec<JobSummary>,
    pub(super) files: Vec<PlannedFile>,
    /// Checkpoints whose metadata cannot be read.
    pub(super) missing: BTreeSet<String>,
    pub(super) on_damage: OnDamage,
}

pub(super) struct PlannedFile {
    pub(super) kind: FileKind,
    pub(super) blob: Blob,
    /// What it belongs to, for errors.
    pub(super) what: String,
}

pub(super) fn download_failed(what: &str, source: io::Error) -> BackupError {
    BackupError::Download { what: what.to_owned(), source }
}

/// A metadata snapshot, with a lease on the files that it references. All methods block.
pub(super) struct Source<'a> {
    cluster: &'a Arc<dyn Cluster>,
    transfer: &'a Transfer,
    lease: RequestId,
    renewal: Option<AbortOnDropHandle<()>>,
    snapshot: Vec<u8>,
}

impl<'a> Source<'a> {
    pub(super) fn open(cluster: &'a Arc<dyn Cluster>, transfer: &'a Transfer) -> Result<Self, BackupError> {
        let lease = RequestId::random();
        match wait(transfer, cluster.group().lease_files(lease, LeaseStep::Acquire))? {
            Err(GroupError::Refused(reason)) => {
                warn!(
                    reason,
                    "cannot protect checkpoint files from cleanup; the backup fails if they are deleted before it copies them"
                );
            }
            acquired => acquired?,
        }
        let mut source = Self { cluster, transfer, lease, renewal: None, snapshot: Vec::new() };
        let content = wait(transfer, cluster.group().save_snapshot())??;
        source.renewal = Some(AbortOnDropHandle::new(perennial_base::spawn(renew(Arc::clone(cluster), lease))));
        for chunk in chunks(transfer, content.bytes, METADATA) {
            source.snapshot.extend(chunk?);
        }
        Ok(source)
    }

    pub(super) fn plan(&self, on_damage: OnDamage) -> Result<Plan, BackupError> {
        let created_ms = unix_ms();
        let inventory =
            Inventory::read(&mut self.snapshot.as_slice()).map_err(|error| download_failed(METADATA, error))?;
        let cluster = inventory.cluster.ok_or_else(|| {
            download_failed(METADATA, io::Error::other("the cluster is still starting and has no cluster id yet"))
        })?;
        let mut state = BTreeMap::new();
        let mut missing = BTreeSet::new();
        for checkpoint in inventory.jobs.iter().flat_map(stored_checkpoints) {
            let what = &checkpoint.location.to_string();
            let blobs = wait(self.transfer, self.files_of(&checkpoint))?.map_err(|error| download_failed(what, error));
            for blob in on_damage.tolerate(blobs, &mut missing)?.unwrap_or_default() {
                state.insert(blob.digest, PlannedFile { kind: FileKind::State, blob, what: what.clone() });
            }
        }
        let artifacts = inventory.artifacts.iter().map(|artifact| PlannedFile {
            kind: FileKind::Artifact,
            blob: Blob { digest: FileDigest::from_bytes(*artifact.digest.as_bytes()), bytes: artifact.size },
            what: format!("artifact {}", artifact.name),
        });
        let metadata =
            PlannedFile { kind: FileKind::Metadata, blob: blob_of(&self.snapshot), what: METADATA.to_owned() };
        // State first: without a lease, it disappears soonest.
        let files = state.into_values().chain(artifacts).chain([metadata]).collect();
        Ok(Plan { cluster, created_ms, jobs: running_jobs(&inventory), files, missing, on_damage })
    }

    /// The state files of a checkpoint, and its metadata if that is a file too.
    async fn files_of(&self, checkpoint: &CompletedCheckpoint) -> io::Result<Vec<Blob>> {
        let file = match checkpoint.location.metadata_blob() {
            Some(digest) => Some(blob_bytes::read(&*self.cluster.blobs(), digest, None).await?),
            None => None,
        };
        let encoded = checkpoint.inline.as_ref().or(file.as_ref()).ok_or(io::ErrorKind::NotFound)?;
        let metadata: CheckpointMetadata = serde_json::from_slice(encoded)?;
        Ok(stored_files(&metadata).into_iter().chain(file.as_deref().map(blob_of)).collect())
    }

    pub(super) fn read<'b>(&'b self, file: &'b PlannedFile) -> Result<Chunks<'b>, BackupError> {
        let digest = file.blob.digest;
        let bytes = match file.kind {
            FileKind::Metadata => return Ok(Box::new(std::iter::once(Ok(self.snapshot.clone())))),
            FileKind::Artifact => {
                let digest = ArtifactDigest::from_bytes(*digest.as_bytes());
                let content = wait(self.transfer, self.cluster.artifacts().get(digest))?;
                content.map(|content| content.bytes).map_err(io::Error::other)
            }
            FileKind::State => {
                let content = wait(self.transfer, self.cluster.blobs().get(digest, None))?;
                content.map(|content| content.bytes).map_err(io::Error::other)
            }
        };
        Ok(chunks(self.transfer, bytes.map_err(|error| download_failed(&file.what, error))?, &file.what))
    }
}

impl Drop for Source<'_> {
    fn drop(&mut self) {
        self.renewal = None;
        let cluster = Arc::clone(self.cluster);
        let lease = self.lease;
        // A task, because the runtime may be shutting down. A lease that is not released expires.
        let release = perennial_base::spawn(async move {
            _ = tokio::time::timeout(RELEASE_TIMEOUT, cluster.group().lease_files(lease, LeaseStep::Release)).await;
        });
        _ = Handle::current().block_on(release);
    }
}

async fn renew(cluster: Arc<dyn Cluster>, lease: RequestId) {
    loop {
        if let Err(error) = cluster.group().lease_files(lease, LeaseStep::Renew).await {
            debug!(%error, "the lease on checkpoint files was not renewed");
        }
        tokio::time::sleep(LEASE_TIMEOUT / RENEWALS_PER_TIMEOUT).await;
    }
}

/// Waits for a call of a gateway, which has its own deadline.
fn wait<T>(transfer: &Transfer, call: impl Future<Output = T>) -> Result<T, BackupError> {
    Handle::current().block_on(transfer.cancellation.run_until_cancelled(call)).ok_or(BackupError::Cancelled)
}

fn chunks<'a>(transfer: &'a Transfer, mut bytes: ArtifactBytes, what: &'a str) -> Chunks<'a> {
    Box::new(std::iter::from_fn(move || {
        let chunk = wait(transfer, bytes.next()).transpose()?;
        Some(chunk.and_then(|chunk| chunk.map(Vec::from).map_err(|error| download_failed(what, error))))
    }))
}
