//! The directory of the job's checkpoints: whether it is this cluster's, and whether it knows more than the log.
//!
//! The metadata of a cluster may go back in time: somebody restores a backup, makes a member that lagged the only one, or puts a virtual
//! machine back to a snapshot. The directory did not go back. So a new leader looks there first. Until it has looked, no task is told to
//! run and no checkpoint is begun; tasks that run go on.
//!
//! ```text
//! Sought ── ours ──> Granted         the numbers of checkpoints and attempts go on behind all that were used
//!    └── another's ──> Denied ── ours ──> Granted
//!            (nothing of the job runs)
//! ```

use std::time::Duration;

use perennial_types::{ExceptionKind, WaitCause};

use crate::checkpoint::{self, CheckpointRecord};

use super::{Effect, Job, Phase, Step};

/// A job restarts less often than it could be given so many numbers of checkpoints.
const NUMBERS_PER_ATTEMPT: u64 = 10;

/// What is known of the directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Directory {
    /// It is being looked at. Said before [`Event::Start`](super::Event::Start), if at all.
    Sought,
    /// The job may use it. If the log had gone back behind what lies there, this is what the log says after it was corrected.
    Ours(Option<CheckpointRecord>),
    /// It belongs to another cluster, for this reason: the job must not run.
    Denied(String),
    /// The job comes from a backup and must not start yet, for this reason.
    Awaited(WaitCause, String),
    /// Checkpoints go to another one from now on. The newest one stays where it is until there is another.
    Moved,
}

/// Whether the job may run as far as its directory is concerned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Access {
    Sought,
    Granted,
    Denied(String),
    Awaited(WaitCause, String),
}

impl Job {
    /// Whether tasks may be told to run, and checkpoints be begun.
    pub(super) fn may_run(&self) -> bool {
        self.access == Access::Granted && !self.is_artifact_too_old()
    }

    pub(super) fn on_directory(&mut self, directory: Directory, now_ms: u64, out: &mut Vec<Effect>) {
        match directory {
            Directory::Sought => self.access = Access::Sought,
            Directory::Ours(corrected) => {
                self.access = Access::Granted;
                if let Some(record) = corrected {
                    self.correct(record, now_ms, out);
                }
                // Only now is it known what an earlier leader has really left.
                self.coordinate(checkpoint::Event::Started, out);
                self.touched.extend(self.regions.all());
            }
            Directory::Awaited(cause, reason) => self.access = Access::Awaited(cause, reason),
            Directory::Moved => self.coordinate(checkpoint::Event::Moved, out),
            Directory::Denied(reason) => {
                let was_denied = matches!(self.access, Access::Denied(_));
                self.access = Access::Denied(reason.clone());
                if self.phase == Phase::Active && !was_denied {
                    self.stop_regions(&reason, now_ms, out);
                }
            }
        }
    }

    /// Takes what the directory knows better than the log did.
    fn correct(&mut self, record: CheckpointRecord, now_ms: u64, out: &mut Vec<Effect>) {
        // The counter follows from the age of the job. Attempts have run that the log does not know, and their hidden files must not meet those of
        // new ones.
        let unknown = u32::try_from(record.counter / NUMBERS_PER_ATTEMPT).unwrap_or(u32::MAX);
        self.coordinate(checkpoint::Event::Corrected(record), out);
        self.executions.skip_attempts(self.executions.newest_attempt().saturating_add(unknown));
        for region in self.regions.unplaced().clone() {
            for task in self.regions.tasks(region).to_vec() {
                self.executions.renew(task, now_ms);
            }
        }
    }

    /// Every task that runs or is about to ends. They run again when the job [may run](Self::may_run).
    fn stop_regions(&mut self, reason: &str, now_ms: u64, out: &mut Vec<Effect>) {
        let stops = |region: &usize| !matches!(self.regions.step(*region), Step::Unplaced | Step::Restarting { .. });
        let regions: Vec<usize> = self.regions.all().filter(stops).collect();
        if !regions.is_empty() {
            let failure = self.describe_failure(ExceptionKind::JobFailed, reason.to_owned(), &[]);
            let number = self.open_exception(&failure, reason, now_ms);
            self.restart(&regions, reason, Some(number), Duration::ZERO, now_ms, out);
        }
    }
}
