//! Bugs that are planted on purpose, to show that the scenarios of `perennial chaos` find bugs.
//!
//! Only a build with the feature `planted-bugs` has them, and there a bug is off unless [`VARIABLE`] names it. In every other build
//! [`Bug::is_planted`] is the constant `false`.

use std::sync::LazyLock;

/// Whether this build has the bugs.
pub const ARE_COMPILED: bool = cfg!(feature = "planted-bugs");

/// The variable of the environment that names the bug of a process.
pub const VARIABLE: &str = "PERENNIAL_PLANTED_BUG";

/// A bug that systems of this kind have had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// The metadata log acknowledges entries without a sync.
    LogSkipsSync,
    /// A repeated submission makes a second job.
    RequestIdForgotten,
    /// A follower answers questions about a job from its own state.
    FollowerAnswersReads,
    /// A new leader restarts running jobs.
    TakeOverRestartsJobs,
    /// A new leader takes no checkpoints.
    TakeOverStopsCheckpoints,
    /// A new leader numbers checkpoints from 1.
    TakeOverResetsNumbers,
    /// A new leader does not know the newest checkpoint.
    TakeOverForgetsCheckpoint,
    /// Tasks that were replaced run on.
    ReplacedTasksRunOn,
    /// A TaskManager obeys a deposed leader.
    FenceIgnored,
    /// A task reads on behind a barrier while it waits for the others.
    BarriersNotAligned,
    /// A restored source begins anew.
    SourceForgetsPosition,
    /// A sink commits before its checkpoint is complete.
    SinkCommitsEarly,
    /// A restored sink does not commit the transactions of its checkpoint.
    SinkForgetsTransactions,
    /// Time in which a source cannot read counts towards its idleness.
    BackPressureCountsAsIdle,
    /// A connection between TaskManagers waits for a silent peer for ever.
    DataLinkHasNoTimeout,
    /// The leader discards the response to a heartbeat after one heartbeat interval.
    LateHeartbeatsDiscarded,
    /// A TaskManager uploads state files without verifying them.
    UploadUnverified,
    /// A JobManager serves ranges of a damaged replica, so readers never get another one.
    DamagedReplicaServed,
    /// A TaskManager withdraws its slots from all jobs when the artifact of one is lost.
    LostArtifactBlocksSlots,
}

impl Bug {
    /// Whether this process has the bug.
    #[inline]
    pub fn is_planted(self) -> bool {
        static NAMED: LazyLock<Option<String>> = LazyLock::new(|| std::env::var(VARIABLE).ok());
        ARE_COMPILED && NAMED.as_ref().is_some_and(|named| *named == format!("{self:?}"))
    }
}
