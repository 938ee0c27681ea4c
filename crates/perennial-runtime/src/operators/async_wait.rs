//! Functions whose results come later: look-ups in databases, calls of services. Flink's async I/O.

mod blocking;
mod function;
mod queue;
#[cfg(test)]
mod tests;

use std::borrow::Borrow;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use perennial_coordination::checkpoint::KEYED_REQUESTS;
use perennial_exchange::EventTime;
use perennial_state::KeySelector;
use perennial_types::layout::{REQUESTS, StateLayout, decoded, encoded};
use perennial_types::{Key, Record, key_group};

use self::queue::{Due, Marker, Queue};
use crate::builder::Hold;
use crate::{ChainEvent, Output, Restored, RuntimeContext, StateContext, TaskClock, TaskError, Waker, pacing};

pub use self::blocking::Blocking;
pub(crate) use self::function::Answer;
pub use self::function::{AsyncFunction, ResultFuture};

/// Longest wait between two attempts to emit results, while a stop waits for them.
const DRAIN_POLL: Duration = Duration::from_millis(10);

/// What an [`AsyncWait`] keeps.
pub fn requests_state<T: Record>() -> StateLayout {
    StateLayout::plain::<T>(REQUESTS)
}

/// What an [`AsyncWait`] on a keyed stream declares besides [`requests_state`]. It has to call [`claim_requests`].
pub fn keyed_requests_state() -> StateLayout {
    StateLayout::opaque(KEYED_REQUESTS)
}

/// Of the restored records of all subtasks, keeps those whose keys this subtask gets from now on.
pub fn claim_requests<T: Record, S: KeySelector<T>>(of: &mut StateContext, selector: &S) -> Result<(), TaskError> {
    let mut own = Vec::new();
    for bytes in of.take_union_list().unwrap_or_default() {
        let record: T = of.decode(REQUESTS, &bytes)?;
        let hash = Borrow::<S::Key>::borrow(&selector.key(&record)).key_hash();
        if of.home.groups.contains(key_group(hash, of.home.max_parallelism)) {
            own.push(bytes);
        }
    }
    if let Restored::From(state) = &mut of.restored {
        state.list.append(&mut own);
    }
    Ok(())
}

/// How an async function is called. Flink's parameters of `AsyncDataStream`, and its `AsyncRetryStrategy`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AsyncSettings {
    pub(crate) timeout: Duration,
    pub(crate) capacity: usize,
    pub(crate) retries: u32,
    pub(crate) delay: Duration,
    drains_on_stop: bool,
}

impl AsyncSettings {
    /// A record whose result takes longer than this, retries included, fails the task, unless the function has an answer for that.
    /// 100 records may wait for their results at a time.
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, capacity: 100, retries: 0, delay: Duration::ZERO, drains_on_stop: false }
    }

    /// How many records may wait for their results at a time. With so many the stream waits.
    pub fn with_capacity(self, capacity: usize) -> Self {
        Self { capacity: capacity.max(1), ..self }
    }

    /// Calls the function again for a record whose call has failed, up to so many times, each time after this delay.
    pub fn with_retries(self, retries: u32, delay: Duration) -> Self {
        Self { retries, delay, ..self }
    }

    /// A stop waits for all results before it takes its savepoint, so that the next version of the job may have another type of records.
    pub fn with_drain_on_stop(self) -> Self {
        Self { drains_on_stop: true, ..self }
    }
}

/// In which order results go on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ResultOrder {
    /// As their records came. After a rescale, the caller has to [claim](claim_requests) the waiting records by their keys.
    Ordered,
    /// The same for records without keys. A checkpoint waits for their results, unless they can move with their splits.
    OrderedWithoutKeys,
    /// As they come. No result overtakes a watermark, nor is overtaken by one.
    Unordered,
}

/// Calls an [`AsyncFunction`] with each record and emits its results. Flink's `AsyncWaitOperator`.
///
/// Records without results are in checkpoints: after a restore the function is called with them again. After a rescale they have to
/// be in the subtask that gets the later records of their key or split, which would otherwise overtake them.
pub struct AsyncWait<T, U, F> {
    of: StateContext,
    function: F,
    queue: Queue<T, U>,
    answers: Receiver<Answer<U>>,
    /// Given to results, with what wakes the task.
    reply: (Sender<Answer<U>>, Waker),
    clock: TaskClock,
    hold: Hold,
    /// No record comes any more but what others of the chain have left for their end.
    is_ending: bool,
    drains_on_stop: bool,
    is_backfill: bool,
    order: ResultOrder,
    /// See [`ChainEvent::SplitsAssignedByNumber`].
    can_follow_splits: bool,
    /// Only a record in the queue can be retried.
    may_bypass_queue: bool,
    results: Vec<U>,
    /// Results that the rest of the chain takes within a slice.
    portion: usize,
    next: Box<dyn Output<U>>,
}

impl<T, U, F> AsyncWait<T, U, F>
where
    T: Record,
    U: Send,
    F: AsyncFunction<T, U>,
{
    /// The operator in front of `next`, with the records that `of` has of it. `function` is open.
    pub fn new(
        mut of: StateContext,
        function: F,
        (settings, order): (AsyncSettings, ResultOrder),
        (context, clock, hold): (&RuntimeContext, TaskClock, Hold),
        next: Box<dyn Output<U>>,
    ) -> Result<Self, TaskError> {
        let mut queue = Queue::new(settings, order);
        let splits = of.take_broadcast().map(|bytes| decoded::<Vec<Option<u64>>>(&bytes)).transpose();
        let mut splits = splits.map_err(|error| of.error(error))?.into_iter().flatten();
        let mut current = None;
        for bytes in of.take_list().unwrap_or_default() {
            if let Some(split) = splits.next().flatten().filter(|split| current != Some(*split)) {
                queue.turn_to(split);
                current = Some(split);
            }
            queue.push(of.decode(REQUESTS, &bytes)?);
        }
        let (sender, answers) = channel();
        let reply = (sender, context.waker());
        let (is_ending, results) = (false, Vec::new());
        let (drains_on_stop, portion) = (settings.drains_on_stop, 1);
        let mut operator = Self {
            of,
            function,
            queue,
            answers,
            reply,
            clock,
            hold,
            is_ending,
            drains_on_stop,
            is_backfill: context.task().is_backfill(),
            order,
            can_follow_splits: false,
            may_bypass_queue: settings.retries == 0,
            results,
            portion,
            next,
        };
        operator.proceed()?;
        Ok(operator)
    }

    /// Takes the answers that have come, emits what can go on, and calls the function for whom there is room.
    fn proceed(&mut self) -> Result<(), TaskError> {
        let now_ms = self.clock.now_ms();
        for Answer { call, result } in self.answers.try_iter() {
            self.queue.answer(call, result, now_ms).map_err(|error| TaskError::user(&self.of.name, error))?;
        }
        // What is done makes room for others.
        let mut is_over = false;
        loop {
            is_over = is_over || self.emit()?;
            let Some(due) = self.queue.next_due(now_ms) else { break };
            let user = |error| TaskError::user(&self.of.name, error);
            match due {
                Due::Call { call, record } => {
                    let result = ResultFuture::new(call, &self.reply);
                    self.function.async_invoke(record, result).map_err(user)?;
                }
                Due::TimedOut { call, record } => {
                    let results = self.function.timeout(&record).map_err(user)?;
                    self.queue.settle(call, results);
                }
            }
        }
        // Event time may have moved up that no record stands before.
        if is_over || self.emit()? {
            self.clock.wake_at(now_ms);
        }
        // The task ends when every answer is there, and has its thread work for others until then.
        self.hold.set(self.queue.is_full() || self.is_ending && !self.queue.is_empty());
        self.clock.wake_at(self.queue.due_at());
        Ok(())
    }

    /// Whether a rescale could separate a waiting record from its successors, which would then overtake it.
    fn could_be_overtaken(&self) -> bool {
        self.order == ResultOrder::OrderedWithoutKeys
            && !(self.can_follow_splits && self.queue.records().all(|(_, split)| split.is_some()))
    }

    /// Blocks until all results are emitted. The timeout bounds that.
    fn drain(&mut self, poll: Duration) -> Result<(), TaskError> {
        self.proceed()?;
        while !self.queue.is_empty() {
            let left = self.queue.due_at().saturating_sub(self.clock.now_ms());
            let wait = Duration::from_millis(u64::try_from(left).unwrap_or_default()).min(poll);
            if let Ok(Answer { call, result }) = self.answers.recv_timeout(wait) {
                let answered = self.queue.answer(call, result, self.clock.now_ms());
                answered.map_err(|error| TaskError::user(&self.of.name, error))?;
            }
            self.proceed()?;
        }
        Ok(())
    }

    /// Emits the results of leading records that need no call, while nothing is queued before them and the slice lasts.
    fn complete_at_once(&mut self, records: &mut impl Iterator<Item = T>) -> Result<(), TaskError> {
        while self.queue.is_empty()
            && let Some(record) = records.next()
        {
            let missed = self.function.try_complete(record, &mut self.results);
            if let Some(record) = missed.map_err(|error| TaskError::user(&self.of.name, error))? {
                self.queue.push(record);
            } else if self.results.len() >= self.portion {
                self.push_results()?;
                if pacing::should_yield() {
                    break;
                }
            }
        }
        self.push_results()
    }

    fn push_results(&mut self) -> Result<(), TaskError> {
        let count = self.results.len();
        if count > 0 {
            self.next.push(&mut self.results)?;
            let fit = if pacing::is_unfinished() { count / 2 } else { self.portion.max(count.saturating_mul(2)) };
            self.portion = fit.max(1);
        }
        Ok(())
    }

    /// Emits what can go on. Returns whether the slice has ended first. The other results then stay in the queue, where they do not delay a
    /// snapshot.
    fn emit(&mut self) -> Result<bool, TaskError> {
        loop {
            let most = if pacing::is_active() { self.portion } else { usize::MAX };
            let marker = self.queue.emit(&mut self.results, most);
            let count = self.results.len();
            self.push_results()?;
            match marker {
                Some(Marker::From(split)) => self.next.control(&mut ChainEvent::From(split))?,
                Some(Marker::Time(EventTime::Watermark(time))) => {
                    self.next.control(&mut ChainEvent::Watermark(time))?
                }
                Some(Marker::Time(EventTime::Idle)) => self.next.control(&mut ChainEvent::Idle)?,
                None if count < most => return Ok(false),
                None => {}
            }
            if pacing::should_yield() {
                return Ok(true);
            }
        }
    }
}

impl<T, U, F> Output<T> for AsyncWait<T, U, F>
where
    T: Record,
    U: Send,
    F: AsyncFunction<T, U>,
{
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        let mut records = batch.drain(..);
        if self.may_bypass_queue {
            self.complete_at_once(&mut records)?;
        }
        records.for_each(|record| self.queue.push(record));
        self.proceed()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(time) => {
                self.is_ending |= *time == i64::MAX;
                self.queue.time(EventTime::Watermark(*time));
                return self.proceed();
            }
            ChainEvent::Idle => {
                self.queue.time(EventTime::Idle);
                return self.proceed();
            }
            ChainEvent::From(split) => {
                self.queue.turn_to(*split);
                return self.proceed();
            }
            // The results get no watermarks per split.
            ChainEvent::Splits(_) | ChainEvent::StableSplits | ChainEvent::Backlog(_) => return Ok(()),
            ChainEvent::SplitsAssignedByNumber => self.can_follow_splits = true,
            ChainEvent::Time(_) => self.proceed()?,
            ChainEvent::Snapshot(writer) => {
                if self.is_backfill || self.could_be_overtaken() || self.drains_on_stop && writer.kind().ends_job() {
                    self.drain(DRAIN_POLL)?;
                }
                let (records, splits): (Vec<_>, Vec<_>) =
                    self.queue.records().map(|(record, split)| (encoded(record), split)).unzip();
                writer.list(&self.of, records);
                if splits.iter().any(Option::is_some) {
                    writer.broadcast(&self.of, encoded(&splits));
                }
            }
            _ => {}
        }
        self.next.control(event)
    }

    /// Waits for results of records that came at the very end, or in a job that is stopped with a savepoint.
    fn finish(&mut self) -> Result<(), TaskError> {
        self.drain(Duration::MAX)?;
        self.next.finish()
    }
}
