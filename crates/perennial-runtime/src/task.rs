//! One subtask while it runs: input, chain, exchanges.

mod checkpoints;
mod input;
mod output;
mod pacer;

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use perennial_exchange::{Cork, EventTime, Room};
use perennial_types::CheckpointId;

pub(crate) use self::checkpoints::Checkpointing;
use self::checkpoints::SWEEP_TIME;
pub(crate) use self::input::Input;
use self::input::{Batch, Read};
pub(crate) use self::pacer::Pacer;
use crate::batch::BatchLimit;
use crate::builder::SharedWriter;
use crate::cancellation::Cancellation;
use crate::chain_thread::ChainThread;
use crate::meters::{TaskMeters, Wait};
use crate::pacing::{Slice, Took};
use crate::presence::Presence;
use crate::valve::Valve;
use crate::{ChainEvent, Head, TaskClock, TaskError};

/// Slices that a task may run at one poll before its neighbours in the slot get their turn.
const SLICES_PER_POLL: usize = 16;

/// After this time a task begins no further slice at one poll.
const POLL_TIME: Duration = Duration::from_millis(1);

/// The same while tables are being encoded for a snapshot. They have to be through soon: each key that is written before costs more than
/// their own way over it.
const SWEPT_POLL_TIME: Duration = Duration::from_micros(750);

/// Time between two [`ChainEvent::Maintenance`]. Freeing disk space takes about ten of them.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(1);

/// What a poll of a task came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Polled {
    /// It worked and may be able to go on.
    Worked,
    /// It has no input, until woken or until this time, which its source or an operator has named.
    Idle(Option<Instant>),
    /// A channel it writes to has no room.
    Blocked,
    /// Its input has ended, and it begins to wait for its last checkpoint. Comes once.
    InputEnded,
    /// It is finished.
    Finished,
}

/// How far a task is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It works.
    Working,
    /// It goes on from a checkpoint in which its chain was finished.
    Finished,
    /// Its chain is finished, but not everything it has done is in a completed checkpoint: it takes part in them until one of
    /// which it has taken its part since then is complete.
    Waiting {
        /// Whether it has said so.
        told: bool,
        /// The first and the newest checkpoint that it has taken since then.
        taken: Option<(CheckpointId, CheckpointId)>,
    },
    /// It has taken its part in this savepoint, with which the job is to be stopped: it reads and emits nothing until it hears what has
    /// become of that.
    Suspended(CheckpointId),
    /// What is left is to send what waits.
    Leaving,
}

/// One subtask while it runs.
pub(crate) struct Task {
    pub(crate) vertex_name: String,
    pub(crate) head: Box<dyn Head>,
    pub(crate) input: Input,
    pub(crate) writers: Vec<SharedWriter>,
    /// Channels of all its writers.
    pub(crate) out_channels: u32,
    pub(crate) batch_limit: BatchLimit,
    /// None while all state of its slot is in memory.
    pub(crate) next_maintenance: Option<Instant>,
    /// Ends of the chain that run on their own. They are dropped behind `head`, from which they hear that nothing comes.
    pub(crate) threads: Vec<ChainThread>,
    pub(crate) room: Arc<Room>,
    /// Operators of the chain that have more than they can work off.
    pub(crate) held: Arc<AtomicUsize>,
    /// Operators of the chain that pause its source.
    pub(crate) paused: Arc<AtomicUsize>,
    pub(crate) meters: Arc<TaskMeters>,
    pub(crate) clock: TaskClock,
    pub(crate) valve: Valve,
    pub(crate) cancelled: Arc<Cancellation>,
    /// Set when the task ends: its threads write nothing more.
    pub(crate) ended: Arc<AtomicBool>,
    pub(crate) stage: Stage,
    /// It has read all of its input's channels, or polled its source, since the clock was last due.
    pub(crate) input_was_read: bool,
    /// Its source has nothing more.
    pub(crate) source_ended: bool,
    /// Its operators know that no record comes any more.
    pub(crate) end_is_told: bool,
    /// Whether it stays until a checkpoint has all that it has done.
    pub(crate) last_checkpoint: bool,
    /// Batches may be open in the exchanges.
    pub(crate) unflushed: bool,
    /// When it has to flush again, for a watermark that an exchange holds.
    pub(crate) watermark_due: Option<Instant>,
    pub(crate) pacer: Pacer,
    /// An operator has stopped at the end of a slice, and waits for [`ChainEvent::Resume`].
    pub(crate) is_unfinished: bool,
    /// Reads that the input gets before the clock is handled again. Timers that are always due would otherwise starve it.
    pub(crate) reads_owed: usize,
    pub(crate) batch: Option<Batch>,
    /// Event time that waits until the chain has finished its work.
    pub(crate) next_time: Option<EventTime>,
    /// Until then its neighbours in the slot go first, if they have work.
    pub(crate) yields_until: Option<Instant>,
    pub(crate) checkpointing: Checkpointing,
}

impl Task {
    /// Whether its thread is in the job's code.
    pub(crate) fn presence(&self) -> &Presence {
        self.checkpointing.presence()
    }

    /// Works for some slices, as long as there is input and its outputs take more.
    pub(crate) fn poll(&mut self, mut now: Instant) -> Result<Polled, TaskError> {
        self.pacer.polled(now);
        // Before anything else: also a source that finds no room has to make barriers.
        let has_obeyed = self.obey_all()?;
        if let Some(error) = self.room.failure() {
            return Err(error.clone().into());
        }
        let mut threads_ended = true;
        for thread in &self.threads {
            threads_ended &= thread.has_ended()?;
        }
        let begun = now;
        if self.checkpointing.sweeping {
            self.sweep(now + SWEEP_TIME)?;
        }
        if has_obeyed || self.checkpointing.sweeping {
            // That time is no part of the first slice.
            now = Instant::now();
        }
        match self.stage {
            Stage::Working => self.work(begun, now),
            _ => self.wind_down(threads_ended, now),
        }
    }

    fn work(&mut self, begun: Instant, mut now: Instant) -> Result<Polled, TaskError> {
        let capacity = match (self.lacks_credit()?, self.capacity()) {
            (_, Err(wait)) => {
                self.pacer.throttled(now);
                return Ok(self.blocked(wait, now));
            }
            (Some(wait), Ok(_)) => return Ok(self.blocked(wait, now)),
            (None, Ok(capacity)) => capacity,
        };
        self.meters.resumes(now);
        if self.is_spent() {
            return self.finish(now);
        }
        // Reading follows in the same poll: beside a slow task the clock is due at every poll, and the input would starve.
        let mut worked = self.tell_time(&mut now)?;
        self.limit_batches();
        self.maintain(&mut now)?;
        if self.is_held() {
            self.pacer.throttled(now);
            self.meters.waits(Wait::Lookup, now);
            return Ok(if worked { Polled::Worked } else { Polled::Idle(self.earliest(None, now)) });
        }
        // A channel that waits for the barriers of the others is not read.
        self.input_was_read |= !self.checkpointing.is_aligning() && !self.is_paused() && !self.is_unfinished;
        for _ in 0..SLICES_PER_POLL {
            if self.is_spent() {
                return self.finish(now);
            }
            let left = capacity.saturating_sub(usize::try_from(self.pacer.inputs()).unwrap_or(usize::MAX));
            match self.read(left.max(1), &mut now)? {
                Read::Nothing(until) if !worked && !self.is_unfinished && !self.has_trigger_due() => {
                    return Ok(Polled::Idle(self.earliest(until, now)));
                }
                Read::Nothing(_) => break,
                // The next poll first sends barriers that wait behind batches. Later records could use up the credit of a channel whose
                // consumer waits for such a barrier, and neither task would proceed.
                Read::Barrier => break,
                Read::Something => worked = true,
            }
            if self.is_poll_over(capacity, now.saturating_duration_since(begun)) {
                break;
            }
        }
        Ok(Polled::Worked)
    }

    /// Whether a poll that began with this capacity has to end after this time.
    fn is_poll_over(&self, capacity: usize, time: Duration) -> bool {
        let most = if self.checkpointing.sweeping { SWEPT_POLL_TIME } else { POLL_TIME };
        let is_full = !self.room.is_free() || self.pacer.inputs() >= capacity as u64;
        is_full || self.is_held() || self.has_trigger_due() || (time >= most && !self.clock.stands())
    }

    /// A task that is done needs no room, only that nothing waits: credit of a channel that has ended never comes back.
    fn wind_down(&mut self, threads_ended: bool, now: Instant) -> Result<Polled, TaskError> {
        if !self.drain()? {
            return Ok(self.blocked(Wait::Channel, now));
        }
        self.meters.resumes(now);
        match self.stage {
            Stage::Waiting { told: false, taken } => {
                self.stage = Stage::Waiting { told: true, taken };
                Ok(Polled::InputEnded)
            }
            Stage::Waiting { .. } => self.wait(),
            Stage::Finished => {
                self.write(|exchange| exchange.finish())?;
                self.leave()?;
                Ok(Polled::Worked)
            }
            Stage::Leaving if threads_ended => Ok(Polled::Finished),
            Stage::Working | Stage::Suspended(_) | Stage::Leaving => Ok(Polled::Idle(None)),
        }
    }

    /// Calls the chain for one slice that begins at `now`, and moves `now` to its end. Also returns how long it took.
    fn in_slice<R>(
        &mut self,
        now: &mut Instant,
        call: impl FnOnce(&mut dyn Head) -> Result<R, TaskError>,
    ) -> Result<(R, Took), TaskError> {
        self.unflushed = true;
        // A test with a standing clock takes the same course each time.
        if self.clock.stands() {
            return Ok((call(&mut *self.head)?, Took::default()));
        }
        // Frames and credit must not wait for slow user code.
        if self.pacer.last_slice() > POLL_TIME {
            Cork::flush();
        }
        let slice = Slice::begin(*now, self.pacer.is_timed());
        let result = call(&mut *self.head)?;
        let end = slice.end();
        self.pacer.sliced(end.took);
        self.is_unfinished |= end.is_unfinished;
        *now = end.now;
        Ok((result, end.took))
    }

    fn tell(&mut self, mut event: ChainEvent<'_>, now: &mut Instant) -> Result<(), TaskError> {
        self.in_slice(now, |head| head.control(&mut event)).map(drop)
    }

    /// Passes processing time through the chain if it is due. Returns whether it was.
    fn tell_time(&mut self, now: &mut Instant) -> Result<bool, TaskError> {
        // Only the clock ends a hold.
        if self.reads_owed > 0 && !self.is_held() {
            return Ok(false);
        }
        let Some(now_ms) = self.clock.take_due() else { return Ok(false) };
        let was_unfinished = self.is_unfinished;
        // Its source may be the one that woke it.
        if let Input::Source(not_before) = &mut self.input {
            *not_before = None;
        }
        if !std::mem::take(&mut self.input_was_read) {
            self.head.control(&mut ChainEvent::InputPaused)?;
        }
        self.tell(ChainEvent::Time(now_ms), now)?;
        // A source may block in the read that follows.
        Cork::flush();
        if self.is_unfinished && !was_unfinished {
            self.reads_owed = SLICES_PER_POLL;
        }
        Ok(true)
    }

    fn maintain(&mut self, now: &mut Instant) -> Result<(), TaskError> {
        if self.batch_limit.has_spilled() && self.next_maintenance.is_none_or(|due| due <= *now) && !self.clock.stands()
        {
            self.head.control(&mut ChainEvent::Maintenance)?;
            *now = Instant::now();
            self.next_maintenance = Some(*now + MAINTENANCE_INTERVAL);
        }
        Ok(())
    }

    fn limit_batches(&mut self) {
        if let Some(records) = self.batch_limit.change(self.meters.counters().records_out.load(Ordering::Relaxed)) {
            for writer in &self.writers {
                writer.lock().unwrap_or_else(PoisonError::into_inner).limit_batches(records);
            }
        }
    }

    /// Whether an operator has more than it can work off. Then the task reads nothing, and its operators are told the time.
    fn is_held(&self) -> bool {
        self.held.load(Ordering::Relaxed) > 0
    }

    fn blocked(&self, wait: Wait, now: Instant) -> Polled {
        self.meters.waits(wait, now);
        Polled::Blocked
    }

    /// When the task has to be polled again though nothing arrives.
    fn earliest(&self, source: Option<Instant>, now: Instant) -> Option<Instant> {
        let due = self.clock.due().and_then(|due| {
            let left = u64::try_from(due.saturating_sub(self.clock.now_ms())).unwrap_or_default();
            // Beyond what the clock of the system can say is never.
            now.checked_add(Duration::from_millis(left))
        });
        [source, due, self.next_maintenance].into_iter().flatten().min()
    }

    /// Whether nothing is left to work on. While a checkpoint is being aligned the chain is not finished: those who have sent their
    /// barrier already may not have finished in it, and so neither may this task.
    fn is_spent(&self) -> bool {
        let has_ended = self.source_ended || matches!(self.input, Input::Gate { open: 0, .. });
        // What an operator cannot take yet is worked off between turns, and not in `finish`.
        let is_busy = self.is_held() || self.is_unfinished;
        has_ended && !is_busy && !self.checkpointing.is_aligning() && !self.head.has_more()
    }

    fn finish(&mut self, mut now: Instant) -> Result<Polled, TaskError> {
        if let Some(end) = self.end_of_time() {
            self.tell(end, &mut now)?;
        }
        if !self.is_spent() {
            // An operator still fires windows or waits for answers. The other tasks of the slot go on meanwhile.
            return Ok(Polled::Worked);
        }
        self.end_input()?;
        if self.last_checkpoint {
            self.stage = Stage::Waiting { told: false, taken: None };
        } else {
            self.leave()?;
        }
        Ok(Polled::Worked)
    }

    /// Its input has ended: the chain emits what it has held back for that.
    fn end_input(&mut self) -> Result<(), TaskError> {
        // Nothing comes to a chain after its end, so the snapshot is brought to its own first.
        while self.checkpointing.sweeping {
            self.sweep(Instant::now() + SWEEP_TIME)?;
        }
        if let Some(mut end) = self.end_of_time() {
            self.head.control(&mut end)?;
        }
        self.head.finish()
    }

    /// The last watermark, unless the chain has had it.
    fn end_of_time(&mut self) -> Option<ChainEvent<'static>> {
        if std::mem::replace(&mut self.end_is_told, true) {
            return None;
        }
        (self.unflushed, self.next_time) = (true, None);
        self.meters.input_watermark.set(i64::MAX);
        Some(ChainEvent::Watermark(i64::MAX))
    }

    /// Nothing keeps the task any more but what it has not sent yet.
    fn leave(&mut self) -> Result<(), TaskError> {
        self.head.control(&mut ChainEvent::End)?;
        self.write(|exchange| exchange.end())?;
        self.stage = Stage::Leaving;
        Ok(())
    }
}

pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
