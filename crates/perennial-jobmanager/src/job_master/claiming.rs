//! How a job comes to the directory of its checkpoints: whose it is, the mark, and what the log has to learn from it.

use std::io;

use perennial_coordination::checkpoint::CheckpointRecord;
use perennial_meta::MetaStore;
use perennial_types::CheckpointId;
use tracing::warn;

use super::record;
use crate::checkpoints::{self, CannotClaim, JobDirectory, Look};
use crate::takeover::Takeover;

/// What has to be known for it.
pub(super) struct Claiming {
    pub(super) at: JobDirectory,
    pub(super) meta: MetaStore,
    pub(super) takeover: Takeover,
    pub(super) submitted_ms: u64,
    pub(super) retained: u32,
    /// The newest checkpoint that a TaskManager of the job was told of.
    pub(super) told: CheckpointId,
    /// Whether the log may have gone back in time. It has not, of a job that was submitted to this leader.
    pub(super) corrects: bool,
    /// Checkpoints move to another directory, which is read next unless this one corrects the log.
    pub(super) moves: bool,
}

impl Claiming {
    /// Ends with what the log says of the job's checkpoints, if it had to be corrected.
    pub(super) async fn run(self) -> Result<Option<CheckpointRecord>, CannotClaim> {
        let is_inherited = self.mark().await?;
        if !self.corrects {
            return Ok(None);
        }
        let (job, state) = (self.at.job, self.meta.state());
        let head = state.checkpoint_head(job).map_err(io::Error::other)?.unwrap_or_default();
        let (logged, first) = (head.counter, head.restored.map_or(CheckpointId(0), |restored| restored.checkpoint));
        // An earlier attempt may have replaced the mark and then failed. A correction raises the counter.
        let is_uncorrected = state.is_as_restored(job).map_err(io::Error::other)?;
        let is_last = !self.moves || self.at.path.is_cluster();
        let is_inherited = is_inherited || (is_uncorrected && is_last);
        let (path, told) = (self.at.path.clone(), self.told);
        let (submitted_ms, retained) = (self.submitted_ms, self.retained);
        let look = Look { job, path, submitted_ms, retained, first, logged, told, is_inherited };
        let resolver = self.at.resolver.clone();
        let Some(correction) = blocking(move || look.correction(&resolver)).await?? else { return Ok(None) };
        // Refused when the job has ended meanwhile.
        record(&self.meta, job, correction).await.map_err(io::Error::other)?;
        let (record, _) = checkpoints::recovered(&self.at.resolver, &state, job).map_err(io::Error::other)?;
        let newest = record.completed.as_ref().map(|newest| newest.checkpoint().0);
        warn!(
            job_id = %job,
            logged = logged.0,
            newest, "the cluster's metadata is older than the checkpoint directory; the job resumes from the newest checkpoint in that directory"
        );
        Ok(Some(record))
    }

    /// Marks the directory as this cluster's, if need be in place of one that is gone: then it is inherited.
    async fn mark(&self) -> Result<bool, CannotClaim> {
        let (resolver, path, this) = (self.at.resolver.clone(), self.at.path.clone(), self.at.cluster);
        let (directory, owner) = match blocking(move || checkpoints::claim(&resolver, &path, this)).await? {
            Err(CannotClaim::Other { directory, owner, .. }) => (directory, owner),
            claimed => return claimed.map(|()| false),
        };
        if self.meta.state().predecessors().map_err(io::Error::other)?.iter().all(|known| known.cluster != owner) {
            return Err(CannotClaim::Other { directory, owner, this });
        }
        if let Some(obstacle) = self.takeover.obstacle() {
            return Err(CannotClaim::Predecessor { obstacle });
        }
        let resolver = self.at.resolver.clone();
        blocking(move || checkpoints::take_over(&resolver, &directory, owner, this)).await??;
        Ok(true)
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    perennial_base::spawn_blocking(work).await.map_err(io::Error::other)
}
