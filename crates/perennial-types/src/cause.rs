//! Causes that travel as codes beside their texts. Decisions and scripts use the code, so a code never changes, and a text may.

use serde::{Deserialize, Serialize};

/// What a job waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum WaitCause {
    /// The delay before a restart.
    Restart,
    /// Slots for its tasks.
    Slots,
    /// Slots for a rescale. The job runs meanwhile.
    RescaleSlots,
    /// The checkpoint of a rescale, or the end of its tasks.
    Rescale,
    /// The registration of its TaskManagers with a new leader.
    Reconciliation,
    /// Its checkpoint directory, which is being checked or belongs to another cluster.
    CheckpointDirectory,
    /// The takeover of jobs that were restored from a backup.
    Takeover,
    /// A new artifact, because this release cannot run the job's own.
    ArtifactTooOld,
    /// A cause that another release has reported without a code, or with an unknown one.
    #[serde(other)]
    Other,
}
