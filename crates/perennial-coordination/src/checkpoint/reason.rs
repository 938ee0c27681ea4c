//! Why a checkpoint is given up.

use std::time::Duration;

use perennial_types::{CheckpointId, Declined, ExecutionAttemptId, TaskManagerId};

/// Why a checkpoint is given up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// An execution had no share to give.
    Declined {
        /// Which.
        attempt: ExecutionAttemptId,
        /// What it says.
        reason: Declined,
    },
    /// It took too long.
    TimedOut {
        /// Which.
        checkpoint: CheckpointId,
        /// Executions that had not answered; none when the metadata was waited for.
        missing: Vec<ExecutionAttemptId>,
        /// `execution.checkpointing.timeout`.
        after: Duration,
    },
    /// Its metadata could not be written, or no file at all where it should be.
    NotWritten(String),
    /// The metadata log refused it.
    Refused,
    /// A TaskManager did not pass on that it is to be taken.
    NotTriggered(String),
    /// Tasks that took it failed or were lost, and restart.
    TasksLost,
    /// A TaskManager with tasks that had not taken it lost its connection to the leader.
    TaskManagerAway(TaskManagerId),
    /// An earlier leader began it, and nobody knows how far it came.
    LeaderChanged,
}

impl Reason {
    /// Whether it is the fault of a checkpoint, and not of what happened to the job, its leader or earlier files meanwhile: only these use
    /// up what `execution.checkpointing.tolerable-failed-checkpoints` allows. Tasks that lack an earlier file have all state in memory, and a
    /// restart would lose it.
    pub fn counts(&self) -> bool {
        match self {
            Self::Declined { reason: Declined::Failed(_), .. } | Self::TimedOut { .. } | Self::NotWritten(_) => true,
            Self::Declined { reason: Declined::Leaderless | Declined::Retry(_), .. } | Self::Refused => false,
            Self::NotTriggered(_) | Self::TasksLost | Self::TaskManagerAway(_) | Self::LeaderChanged => false,
        }
    }
}
