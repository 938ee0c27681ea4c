//! Which checkpoints of a metadata snapshot belong in a backup.

use perennial_blobs::drop_outgrown;
use perennial_meta::{CompletedCheckpoint, Inventory, JobInventory};
use perennial_types::JobId;
use serde::{Deserialize, Serialize};

use crate::blobs::store_view;

/// A job that had not ended when the metadata was saved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct JobSummary {
    /// Its id.
    pub id: JobId,
    /// Its name.
    pub name: String,
    /// Location of the checkpoint that it would resume from.
    pub checkpoint: Option<String>,
}

/// The jobs of a metadata snapshot that have not ended.
pub fn running_jobs(inventory: &Inventory) -> Vec<JobSummary> {
    let running = inventory.jobs.iter().filter(|job| !job.head.status.is_globally_terminal());
    let summary = |job: &JobInventory| {
        let newest = job.checkpoints.iter().rfind(|it| it.kind.is_recovery_point() || is_start(job, it));
        JobSummary {
            id: job.head.job,
            name: job.head.name.clone(),
            checkpoint: newest.map(|it| it.location.to_string()),
        }
    };
    running.map(summary).collect()
}

/// The checkpoints and savepoints of a job whose files the cluster stores.
pub(super) fn stored_checkpoints(job: &JobInventory) -> impl Iterator<Item = perennial_blobs::CompletedCheckpoint> {
    let mut checkpoints = job.checkpoints.iter().cloned().map(store_view).collect();
    let restored = job.checkpoint_head.restored.as_ref().map(|from| from.checkpoint);
    drop_outgrown(job.head.job, job.head.status, restored, &mut checkpoints);
    checkpoints.into_iter().filter(|it| it.location.is_cluster())
}

fn is_start(job: &JobInventory, checkpoint: &CompletedCheckpoint) -> bool {
    job.checkpoint_head.restored.as_ref().is_some_and(|from| from.checkpoint == checkpoint.id)
}
