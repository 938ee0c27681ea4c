//! The constants of a job, which its JobMaster shares with the other services.

use std::collections::BTreeMap;
use std::sync::Arc;

use perennial_blobs::BlobHandle;
use perennial_meta::JobArtifact;
use perennial_storage::StorageResolver;
use perennial_types::{CheckpointId, ClusterId, JobId, JobOrigin, Location, PlanRequest};

use crate::checkpoints::InUse;
use crate::settings::Checkpointing;
use crate::takeover::Takeover;

/// What does not change about a job.
pub(crate) struct About {
    pub(crate) job: JobId,
    pub(crate) cluster: ClusterId,
    pub(crate) plan: PlanRequest,
    pub(crate) artifact: JobArtifact,
    pub(crate) submitted_ms: u64,
    /// Effective options of the job.
    pub(crate) config: BTreeMap<String, String>,
    /// What it was started from, with its number.
    pub(crate) origin: Option<(CheckpointId, JobOrigin)>,
    /// How its checkpoints are taken and kept.
    pub(crate) checkpointing: Checkpointing,
    /// Where checkpoints and savepoints may lie.
    pub(crate) resolver: StorageResolver,
    /// The files of those that the cluster keeps.
    pub(crate) blobs: BlobHandle,
    /// Directory of all jobs' checkpoints in which the newest one of this job lies, if they go to another one now.
    pub(crate) moves_from: Option<Location>,
    /// Whether checkpoints go to the cluster's store if a TaskManager does not share their directory.
    pub(crate) may_fall_back: bool,
    /// Checkpoints of it that are shown after their end.
    pub(crate) checkpoints_shown: u32,
    /// Whether this leader has found it in the log, and was not given it by a user.
    pub(crate) is_found: bool,
    /// Where jobs of this leader keep checkpoints.
    pub(crate) in_use: Arc<InUse>,
    /// Whether jobs from a backup may start.
    pub(crate) takeover: Takeover,
}

impl About {
    /// Directory of a checkpoint below that of all jobs; a savepoint has one of its own.
    pub(super) fn location(&self, all: &Location, checkpoint: CheckpointId, own: Option<String>) -> Location {
        own.map_or_else(|| all.join(self.job).checkpoint(checkpoint), Location::new)
    }
}
