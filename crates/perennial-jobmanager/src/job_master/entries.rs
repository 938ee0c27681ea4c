//! Translates the job's intents into commands of the metadata log.

use perennial_base::unix_ms;
use perennial_coordination::checkpoint::Snapshot;
use perennial_coordination::conflicts::skips_state;
use perennial_coordination::execution_graph::Placement;
use perennial_coordination::job::{Intent, IntentKind};
use perennial_meta::{Command, ExecutionRecord, ReadError};
use perennial_types::{CheckpointId, Incarnation, JobStatus, Location};
use tracing::warn;

use super::log_writer::Entries;
use super::{JobMaster, crash_points};
use crate::checkpoints::{self, final_checkpoint};
use crate::upgrade::is_upgraded;

/// Placements in one entry: with the longest names of TaskManagers they take less than the log accepts.
const PLACEMENTS_MAX: usize = 20_000;

impl JobMaster {
    /// Starts writing the next intent, unless a write is in progress.
    pub(super) fn record_next(&mut self) {
        let Some(mut intent) = self.log.pop() else { return };
        let kind = intent.kind();
        if matches!(intent, Intent::End { .. }) {
            self.ended_ms = Some(unix_ms());
        }
        if let Intent::AbortCheckpoint { checkpoint, reason, cause, .. } = &intent {
            warn!(checkpoint = checkpoint.0, reason, "checkpoint aborted");
            self.statistics.aborting(*checkpoint, *cause, reason);
        }
        let first = self.first_commands(&mut intent);
        let stop_savepoint = self.stopped_with(&intent);
        // A failure first aborts the pending checkpoint. A leader that found the failure in the log without the restart
        // would count that attempt a second time.
        let precedes_failure = match intent {
            Intent::AbortCheckpoint { .. } => true,
            Intent::Restarting { .. } | Intent::Failing { .. } => false,
            _ => self.log.has_queued_failure(),
        };
        let (last, exceptions_revision) = match self.command_of(intent) {
            last if precedes_failure && !matches!(last, Command::RecordExceptions { .. }) => {
                (last, self.log.exceptions_revision())
            }
            last => (self.with_exceptions(last), self.job.exceptions_revision()),
        };
        self.log.write(Entries { kind, stop_savepoint, first, last, exceptions_revision });
        match kind {
            IntentKind::CompleteCheckpoint(checkpoint) => {
                crash_points::reach_of("completing", self.job.checkpoints().is_requested(checkpoint));
            }
            IntentKind::Reshape => crash_points::reach("rescale-stopped"),
            _ => {}
        }
    }

    /// The snapshot that a job was stopped with, when it is about to be recorded that all its tasks have finished.
    fn stopped_with(&self, intent: &Intent) -> Option<Location> {
        let has_finished = matches!(intent, Intent::End { .. }) && self.job.has_finished();
        let newest = self.job.checkpoints().completed().filter(|newest| has_finished && newest.kind.ends_job());
        newest.map(|newest| newest.location.clone())
    }

    /// Whether the job ends with output that only a restore of its checkpoint can commit. In doubt, it does.
    fn leaves_uncommitted_output(&self) -> bool {
        !self.job.has_finished()
            && final_checkpoint::has_output_in_checkpoint(&self.meta.state(), self.about.job).unwrap_or(true)
    }

    /// Whether a new start of the job would miss the rows in its state. A deployment decides about the state of its jobs itself.
    fn leaves_state_behind_offsets(&self) -> Result<bool, ReadError> {
        let (state, job) = (self.meta.state(), self.about.job);
        Ok(state.job(job)?.is_some_and(|record| skips_state(&record.graph, &record.graph))
            && state.deployments()?.iter().all(|deployment| deployment.job != Some(job)))
    }

    /// Splits off the commands that precede the intent's last entry.
    ///
    /// A large placement needs several entries; a new leader that finds only some of them withdraws them. A failed request needs its
    /// checkpoint aborted separately, because the log does not know that the checkpoint was taken for a savepoint.
    fn first_commands(&self, intent: &mut Intent) -> Vec<Command> {
        let placements = match intent {
            Intent::Placement(placements) => placements,
            Intent::AbortCheckpoint { checkpoint, reason, fails: Some(_), .. } => {
                return vec![self.abort_command(*checkpoint, reason.clone())];
            }
            _ => return Vec::new(),
        };
        let mut first = Vec::new();
        while placements.len() > PLACEMENTS_MAX {
            let rest = placements.split_off(PLACEMENTS_MAX);
            first.push(self.place_executions(std::mem::replace(placements, rest)));
        }
        first
    }

    fn abort_command(&self, checkpoint: CheckpointId, reason: String) -> Command {
        Command::AbortCheckpoint { job: self.about.job, checkpoints: vec![checkpoint], reason }
    }

    fn place_executions(&self, placements: Vec<Placement>) -> Command {
        let executions = placements.into_iter().map(|placement| self.execution_record(placement)).collect();
        Command::PlaceExecutions { job: self.about.job, executions, at_ms: unix_ms() }
    }

    /// The last entry of an intent.
    fn command_of(&mut self, intent: Intent) -> Command {
        let (job, at_ms) = (self.about.job, unix_ms());
        match intent {
            Intent::Placement(placements) => self.place_executions(placements),
            Intent::Deployment => Command::SetStatus { job, status: JobStatus::Created, at_ms, failure: None },
            Intent::Running => Command::SetStatus { job, status: JobStatus::Running, at_ms, failure: None },
            Intent::Restarting { cause } => {
                Command::SetStatus { job, status: JobStatus::Restarting, at_ms, failure: Some(cause) }
            }
            Intent::Failing { cause } => {
                Command::SetStatus { job, status: JobStatus::Failing, at_ms, failure: Some(cause) }
            }
            Intent::FinishExecutions { attempts } => Command::FinishExecutions { job, attempts },
            Intent::End { status, failure } => {
                let retain_checkpoints = self.about.checkpointing.externalized.keeps(status)
                    || self.job.ends_unstarted()
                    || self.leaves_uncommitted_output()
                    || status != JobStatus::Finished && self.leaves_state_behind_offsets().unwrap_or(true);
                Command::EndJob { job, status, at_ms: self.ended_ms.unwrap_or(at_ms), failure, retain_checkpoints }
            }
            Intent::ReserveCheckpoint(Snapshot { checkpoint, kind, request, location }) => Command::ReserveCheckpoint {
                job,
                checkpoint,
                kind: final_checkpoint::stored_kind(kind, location.as_deref()),
                directory: location.map_or_else(|| self.claim.directory.join(job), Location::new),
                request,
                deleted: std::mem::take(&mut self.deleted),
                at_ms,
            },
            Intent::CompleteCheckpoint(stored) => Command::CompleteCheckpoint {
                job,
                completed: checkpoints::completed(&stored),
                retained: self.job.checkpoints().retained(stored.checkpoint(), self.about.checkpointing.retained),
            },
            Intent::AbortCheckpoint { reason, fails: Some(request), .. } => {
                Command::FailSnapshot { job, request, reason }
            }
            Intent::AbortCheckpoint { checkpoint, reason, fails: None, .. } => self.abort_command(checkpoint, reason),
            Intent::Rescale { request, advance } => Command::AdvanceRescale { job, request, advance, at_ms },
            Intent::RestartCount(restarts) if is_upgraded(&self.meta) => Command::CountRestarts { job, restarts },
            Intent::RestartCount(_) | Intent::Exceptions => self.record_exceptions(None),
        }
    }

    /// Adds the failures since the last entry to the next one.
    fn with_exceptions(&self, command: Command) -> Command {
        let has_news = !self.job.exceptions_since(self.log.exceptions_revision()).entries.is_empty();
        match command {
            Command::RecordExceptions { .. } => command,
            _ if has_news => self.record_exceptions(Some(Box::new(command))),
            _ => command,
        }
    }

    /// The log keeps as many entries as the job, which limits their number and their size.
    fn record_exceptions(&self, then: Option<Box<Command>>) -> Command {
        let news = self.job.exceptions_since(self.log.exceptions_revision());
        let kept = u32::try_from(self.job.exceptions().len()).unwrap_or(u32::MAX);
        Command::RecordExceptions { job: self.about.job, news, kept, then }
    }

    fn execution_record(&self, Placement { attempt, assignment }: Placement) -> ExecutionRecord {
        let place = self.places.get(&assignment.taskmanager);
        ExecutionRecord {
            attempt,
            incarnation: place.map_or(Incarnation::from_bytes([0; 16]), |place| place.incarnation),
            taskmanager: assignment.taskmanager,
            slot: assignment.slot,
            allocation: assignment.allocation,
        }
    }
}
