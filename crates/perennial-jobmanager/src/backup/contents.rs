//! Which checkpoints of a metadata snapshot belong in a backup.

use perennial_meta::{CompletedCheckpoint, Inventory, JobInventory};
use perennial_types::{Home, JobId};
use serde::{Deserialize, Serialize};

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
        JobSummary { id: job.head.job, name: job.head.name.clone(), checkpoint: newest.map(|it| it.location.clone()) }
    };
    running.map(summary).collect()
}

/// The checkpoints and savepoints of a job whose files the cluster stores.
pub(super) fn stored_checkpoints(job: &JobInventory) -> impl Iterator<Item = &CompletedCheckpoint> {
    job.checkpoints.iter().filter(|it| Home::of(&it.location) == Home::Cluster && !is_superseded_start(job, it))
}

fn is_start(job: &JobInventory, checkpoint: &CompletedCheckpoint) -> bool {
    job.checkpoint_head.restored.as_ref().is_some_and(|from| from.checkpoint == checkpoint.id)
}

/// Whether this is another job's savepoint that the job started from and no longer needs. The blob store keeps no files for such
/// an entry, so they are gone once the savepoint is disposed of.
fn is_superseded_start(job: &JobInventory, start: &CompletedCheckpoint) -> bool {
    let has_own = || job.checkpoints.iter().any(|own| own.id > start.id && !own.kind.is_savepoint());
    is_start(job, start)
        && start.kind.is_savepoint()
        && Home::job_at(&start.location) != Some(job.head.job)
        && Home::metadata_at(&start.location).is_none()
        && (job.head.status.is_globally_terminal() || has_own())
}
