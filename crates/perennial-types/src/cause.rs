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

/// Why a checkpoint has failed, or is late.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum CheckpointCause {
    /// It has not completed within `execution.checkpointing.timeout`.
    Timeout,
    /// A task could not take its snapshot.
    Declined,
    /// The leader cannot write it to the storage or the log, or that write is slow.
    Storage,
    /// A task, a TaskManager or the leader was lost, or a newer checkpoint has completed first.
    Interrupted,
    /// It takes much longer than usual, and waits for a subtask that is busy.
    BusySubtask,
    /// It takes much longer than usual, and waits for a subtask that is not busy.
    SilentSubtask,
    /// The job has been trying to complete one for a minute or more.
    Stuck,
    /// A cause of a later release.
    #[serde(other)]
    Other,
}
