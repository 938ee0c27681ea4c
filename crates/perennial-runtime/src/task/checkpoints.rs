//! A task's part in checkpoints: commands, barrier alignment and snapshots.

use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_exchange::{Barrier, Cork};
use perennial_state::SnapshotCount;
use perennial_types::{CheckpointId, Declined, RetryCause, SnapshotKind};

use super::{Input, Stage, Task};
use crate::align::{Aligner, Step};
use crate::chain_thread::Decided;
use crate::leaving::Undecided;
use crate::mailbox::{Mailbox, TaskCommand};
use crate::pacing::Unsliced;
use crate::presence::Presence;
use crate::upload::{SnapshotOf, Taken};
use crate::{ChainEvent, SnapshotWriter, Sweeping, TaskError};

/// Time for tables that are being encoded, at one poll. A record meets several tasks, and may wait so long for each.
pub(super) const SWEEP_TIME: Duration = Duration::from_micros(500);

/// How long a backfill keeps a checkpoint waiting. While any checkpoint is pending, the JobManagers delete no file of any job.
const BACKFILL_WAIT_MAX: Duration = Duration::from_secs(20);

/// Where a task is with the job's checkpoints.
pub(crate) struct Checkpointing {
    of: SnapshotOf,
    mailbox: Arc<Mailbox>,
    aligner: Aligner,
    aligning_since: Option<Instant>,
    /// Triggers that wait until the chain has finished its work. The leader has few checkpoints in progress at a time.
    deferred: Vec<Barrier>,
    /// Whether the next snapshot is the first of a backfill, which waits for the existing input.
    pub(crate) is_backfilling: bool,
    /// The pending checkpoints of that backfill, with the times of their triggers.
    backfill_triggers: Vec<(CheckpointId, Instant)>,
    incremental: Option<SnapshotCount>,
    /// Tables are being encoded for the last snapshot.
    pub(crate) sweeping: bool,
    /// Snapshots that the owner of the slot is to be given, oldest first.
    cuts: Vec<Taken>,
    /// Checkpoints that have none, of which it is to be told.
    pub(crate) declined: Vec<(CheckpointId, Declined)>,
    /// Those that may still commit what sinks have prepared.
    pub(crate) undecided: Undecided,
}

impl Checkpointing {
    /// Whether the task's thread is in the job's code.
    pub(crate) fn presence(&self) -> &Presence {
        &self.mailbox.presence
    }

    /// Whether channels are blocked until the barriers of the others have come.
    pub(super) fn is_aligning(&self) -> bool {
        self.aligner.is_aligning()
    }

    /// Asks sinks about the flushes that snapshots wait for.
    pub(crate) fn poll_flushes(&mut self) -> Result<(), TaskError> {
        self.cuts.iter_mut().try_for_each(|taken| taken.writer.poll_flushes())
    }

    /// Whether a snapshot waits for a sink.
    pub(crate) fn awaits_sinks(&self) -> bool {
        !self.cuts.is_empty()
    }

    /// The snapshots that the owner of the slot is to be given now: those that are whole, in their order.
    pub(crate) fn take_whole(&mut self) -> impl Iterator<Item = Taken> {
        let whole = self.cuts.iter_mut().map(|taken| taken.writer.gather()).take_while(|whole| *whole).count();
        self.cuts.drain(..whole)
    }

    /// Of a task that reads `input` and is told of checkpoints through `mailbox`.
    pub(crate) fn new(of: SnapshotOf, mailbox: Arc<Mailbox>, input: &Input, is_incremental: bool) -> Self {
        let undecided = Undecided::new(Arc::clone(&mailbox));
        Self {
            of,
            mailbox,
            aligner: Aligner::new(input.channels()),
            aligning_since: None,
            deferred: Vec::new(),
            is_backfilling: false,
            backfill_triggers: Vec::new(),
            incremental: is_incremental.then(SnapshotCount::default),
            sweeping: false,
            cuts: Vec::new(),
            declined: Vec::new(),
            undecided,
        }
    }
}

impl Task {
    /// Does what the executor has said since the last poll. Returns whether there was anything.
    pub(super) fn obey_all(&mut self) -> Result<bool, TaskError> {
        let mut any = false;
        if self.has_trigger_due() {
            for barrier in std::mem::take(&mut self.checkpointing.deferred) {
                self.obey(TaskCommand::Trigger(barrier))?;
                any = true;
            }
        }
        for command in self.checkpointing.mailbox.take().unwrap_or_default() {
            if let (TaskCommand::Trigger(barrier), true) = (&command, self.checkpointing.is_backfilling) {
                self.checkpointing.backfill_triggers.push((barrier.checkpoint, Instant::now()));
            }
            self.obey(command)?;
            any = true;
        }
        if self.checkpointing.is_backfilling && (self.is_reading_initial_input() || self.head.has_more()) {
            self.decline_overdue();
        }
        Ok(any)
    }

    fn decline_overdue(&mut self) {
        let Checkpointing { backfill_triggers, declined, .. } = &mut self.checkpointing;
        for (checkpoint, _) in backfill_triggers.extract_if(.., |(_, since)| since.elapsed() >= BACKFILL_WAIT_MAX) {
            declined.push((checkpoint, Declined::Retry(RetryCause::BackfillInProgress)));
        }
    }

    /// Whether a trigger has waited for the chain, and can be obeyed now.
    pub(super) fn has_trigger_due(&self) -> bool {
        !self.checkpointing.deferred.is_empty() && !self.defers_triggers()
    }

    fn defers_triggers(&self) -> bool {
        self.is_unfinished || self.is_reading_initial_input()
    }

    fn is_reading_initial_input(&self) -> bool {
        let is_backfill_source = self.checkpointing.is_backfilling && matches!(self.input, Input::Source(_));
        // The chain of a source that has ended still has its last windows to fire.
        is_backfill_source && self.stage == Stage::Working && (self.source_ended || self.head.has_initial_input())
    }

    /// Does what the executor said.
    fn obey(&mut self, command: TaskCommand) -> Result<(), TaskError> {
        if self.stage == Stage::Leaving {
            // All of it is in a completed checkpoint.
            return Ok(());
        }
        match command {
            TaskCommand::Trigger(barrier) if self.defers_triggers() => {
                self.checkpointing.deferred.push(barrier);
                Ok(())
            }
            TaskCommand::Trigger(barrier) => {
                // Another one is taken, so the last one has come to nothing.
                self.resume_if(|suspended| suspended < barrier.checkpoint);
                let steps = self.checkpointing.aligner.trigger(barrier);
                self.perform(steps)
            }
            TaskCommand::Completed(checkpoint) => {
                self.checkpointing.undecided.settle(Decided::Completed(checkpoint));
                self.head.control(&mut ChainEvent::Completed(checkpoint))?;
                match self.stage {
                    // One taken without this attempt is of the attempt that has replaced it.
                    Stage::Waiting { taken: Some((first, newest)), .. } if (first..=newest).contains(&checkpoint) => {
                        self.leave()
                    }
                    Stage::Suspended(suspended) if suspended == checkpoint => self.leave(),
                    _ => Ok(()),
                }
            }
            TaskCommand::Aborted(checkpoint) => {
                self.checkpointing.undecided.settle(Decided::Aborted(checkpoint));
                self.checkpointing.backfill_triggers.retain(|(pending, _)| *pending != checkpoint);
                self.checkpointing.deferred.retain(|barrier| barrier.checkpoint != checkpoint);
                self.resume_if(|suspended| suspended == checkpoint);
                let steps = self.checkpointing.aligner.abort(checkpoint);
                self.perform(steps)?;
                self.head.control(&mut ChainEvent::Aborted(checkpoint))
            }
            TaskCommand::Leaderless => {
                let steps = self.checkpointing.aligner.leaderless();
                self.perform(steps)
            }
        }
    }

    /// The savepoint that was to stop the job will not be: the task goes on where it stands.
    fn resume_if(&mut self, is_over: impl Fn(CheckpointId) -> bool) {
        if matches!(self.stage, Stage::Suspended(suspended) if is_over(suspended)) {
            self.stage = Stage::Working;
        }
    }

    /// A task that was cancelled still hears what has become of checkpoints: its sinks commit what they have prepared, or give it up.
    pub(crate) fn obey_last(&mut self) -> Result<(), TaskError> {
        for command in self.checkpointing.mailbox.take().unwrap_or_default() {
            match command {
                TaskCommand::Completed(_) => self.obey(command)?,
                TaskCommand::Aborted(checkpoint) => self.head.control(&mut ChainEvent::Aborted(checkpoint))?,
                TaskCommand::Trigger(_) | TaskCommand::Leaderless => {}
            }
        }
        Ok(())
    }

    pub(super) fn on_barrier(&mut self, channel: usize, barrier: Barrier) -> Result<(), TaskError> {
        let steps = self.checkpointing.aligner.barrier(channel, barrier);
        if self.checkpointing.aligner.is_aligning() {
            self.checkpointing.aligning_since.get_or_insert_with(Instant::now);
        }
        self.perform(steps)
    }

    pub(super) fn on_end(&mut self, channel: usize) -> Result<(), TaskError> {
        let steps = self.checkpointing.aligner.ended(channel);
        self.perform(steps)
    }

    fn perform(&mut self, steps: Vec<Step>) -> Result<(), TaskError> {
        for step in steps {
            match (step, &self.input) {
                (Step::Block(channel), Input::Gate { gate, .. }) => gate.block(channel),
                (Step::Unblock, Input::Gate { gate, .. }) => gate.unblock_all(),
                (Step::Block(_) | Step::Unblock, Input::Source(_)) => {}
                (Step::Cut(barrier), _) => self.cut(barrier)?,
                (Step::Decline(checkpoint), _) => self.checkpointing.declined.push((checkpoint, Declined::Leaderless)),
            }
        }
        if !self.checkpointing.aligner.is_aligning() {
            self.checkpointing.aligning_since = None;
        }
        Ok(())
    }

    /// Takes the snapshot of the chain, head to tail, then sends the barrier on; nothing is pushed in between.
    fn cut(&mut self, barrier: Barrier) -> Result<(), TaskError> {
        let (started, _unsliced) = (Instant::now(), Unsliced::begin());
        let align = self.checkpointing.aligning_since;
        self.checkpointing.is_backfilling = false;
        if barrier.kind == (SnapshotKind::Suspend { drain: true }) && self.stage == Stage::Working {
            // All in front of it has ended its input before this barrier, so it has no more either.
            self.end_input()?;
            self.stage = Stage::Waiting { told: false, taken: None };
        }
        let aligned = align.map(|since| started.saturating_duration_since(since)).unwrap_or_default();
        self.meters.cut(barrier.triggered_ms, aligned);
        let mut writer = if let Stage::Waiting { taken, .. } = &mut self.stage {
            let (first, newest) = taken.unwrap_or((barrier.checkpoint, barrier.checkpoint));
            *taken = Some((first, newest.max(barrier.checkpoint)));
            SnapshotWriter::of_finished(barrier.checkpoint, barrier.kind)
        } else if self.checkpointing.incremental.is_some() {
            SnapshotWriter::incremental(barrier.checkpoint, barrier.kind)
        } else {
            SnapshotWriter::new(barrier.checkpoint, barrier.kind)
        };
        self.head.control(&mut ChainEvent::Snapshot(&mut writer))?;
        self.write(|exchange| exchange.barrier(barrier))?;
        Cork::flush();
        if barrier.kind.ends_job() && self.stage == Stage::Working {
            self.stage = Stage::Suspended(barrier.checkpoint);
        }
        self.checkpointing.undecided.add(barrier.checkpoint);
        self.checkpointing.sweeping = true;
        self.checkpointing.cuts.push(Taken {
            of: self.checkpointing.of,
            writer,
            incremental: self.checkpointing.incremental.clone(),
            align: aligned,
            sync: started.elapsed(),
        });
        Ok(())
    }

    /// Goes on with the tables of the last snapshot.
    pub(super) fn sweep(&mut self, until: Instant) -> Result<(), TaskError> {
        let mut sweeping = Sweeping::new(until);
        self.head.control(&mut ChainEvent::Sweep(&mut sweeping))?;
        self.checkpointing.sweeping = sweeping.more();
        Ok(())
    }
}
