//! Timestamps of records, and the watermarks that are made of them.

mod alignment;
mod generator;
mod group;
mod groups;
mod horizon;
mod saved;
mod splits;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use perennial_types::OperatorId;
use perennial_types::planted::Bug;

use self::alignment::Alignment;
use self::horizon::Horizon;
use self::saved::{Saved, Subtask};
use self::splits::Splits;
use crate::{ChainEvent, Counter, Gauge, OperatorMeters, Output, StateContext, TaskBuilder, TaskClock, TaskError};

pub use self::alignment::AlignmentSettings;
pub(crate) use self::alignment::PausedSplits;
pub use self::generator::{GeneratorFactory, WatermarkGenerator};
pub(crate) use self::groups::{StartingTask, WatermarkGroups};

/// Where the event time of a stream's records lies: the virtual call is per batch, what finds the time of a record is
/// monomorphised inside. Times are ms since 1970.
pub trait Timestamps<T>: Send + Sync {
    /// Appends the time of each record.
    fn timestamps(&self, batch: &[T], out: &mut Vec<i64>);

    /// The latest time of a batch; `i64::MIN` of an empty one.
    fn latest(&self, batch: &[T]) -> i64;
}

impl<T, F: Fn(&T) -> i64 + Send + Sync> Timestamps<T> for F {
    fn timestamps(&self, batch: &[T], out: &mut Vec<i64>) {
        out.extend(batch.iter().map(self));
    }

    fn latest(&self, batch: &[T]) -> i64 {
        batch.iter().map(self).fold(i64::MIN, i64::max)
    }
}

/// When the watermark of an [`AssignWatermarks`] is emitted, and what it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatermarkSettings {
    /// How far behind the latest record a record may come: the watermark is the latest time minus this minus 1 ms. Without, no
    /// watermark is made before the end of the input.
    pub out_of_orderness: Option<Duration>,
    /// Time without data after which nobody shall wait for the watermark. Time in which the input is not read does not count.
    pub idleness: Option<Duration>,
    /// How often the watermark is emitted; zero is never.
    pub interval: Duration,
}

/// Makes watermarks from the records that pass. Flink's `TimestampsAndWatermarksOperator`.
///
/// A source that says which split its records are from gets a watermark for each split, and the least of them goes on. So a split that is
/// far behind the others makes none of its records late. Other operators may stand in between, if none of them is behind an exchange.
///
/// Checkpoints have the watermark and the idle time of each split, so event time continues after a restore without new records.
///
/// Watermarks from before end here, for those made here say more; but not the one at the end of the input.
pub struct AssignWatermarks<T> {
    timestamps: Arc<dyn Timestamps<T>>,
    settings: WatermarkSettings,
    clock: TaskClock,
    /// When the clock is to be looked at next.
    due_ms: i64,
    splits: Splits<T>,
    /// What was emitted last.
    watermark: i64,
    idle: bool,
    /// The task has not read its input since the clock was last due.
    input_paused: bool,
    is_backfill: bool,
    /// Times of the records of a batch, for a generator of the user's.
    times: Vec<i64>,
    /// How far the latest record of a batch is behind the clock, in ms.
    lag: Option<Gauge>,
    /// Until the input ends, if the source is aligned.
    alignment: Option<Alignment>,
    meters: Arc<OperatorMeters>,
    /// Whose state the watermarks are.
    state: Option<(StateContext, Subtask)>,
    /// The restored watermark is not emitted yet.
    is_restoring: bool,
    next: Box<dyn Output<T>>,
}

impl<T> AssignWatermarks<T> {
    /// The operator in front of `next`.
    pub fn new(
        timestamps: Arc<dyn Timestamps<T>>,
        settings: WatermarkSettings,
        clock: TaskClock,
        next: Box<dyn Output<T>>,
    ) -> Self {
        Self::with_generator(timestamps, settings, None, clock, next)
    }

    /// The same with watermarks that code of the user's makes. The bound of the settings does not count then.
    pub fn with_generator(
        timestamps: Arc<dyn Timestamps<T>>,
        settings: WatermarkSettings,
        generator: Option<GeneratorFactory<T>>,
        clock: TaskClock,
        next: Box<dyn Output<T>>,
    ) -> Self {
        let makes_any = generator.is_some() || settings.out_of_orderness.is_some() || settings.idleness.is_some();
        let mut operator = Self {
            timestamps,
            settings,
            clock,
            due_ms: i64::MAX,
            splits: Splits::new(settings, generator),
            watermark: i64::MIN,
            idle: false,
            input_paused: false,
            is_backfill: false,
            times: Vec::new(),
            lag: None,
            alignment: None,
            meters: Arc::default(),
            state: None,
            is_restoring: false,
            next,
        };
        if makes_any && !settings.interval.is_zero() {
            operator.look_again(operator.clock.now_ms());
        }
        operator
    }

    /// Keeps times that are more than `skew` ahead of the clock from the watermark, and counts them. Zero is no limit. It also applies
    /// to what [`checkpointed`](Self::checkpointed) restores afterwards.
    pub fn with_max_future_skew(mut self, skew: Duration, beyond: Counter) -> Self {
        if !skew.is_zero() {
            self.splits.horizon = Horizon::new(skew, self.clock.clone(), beyond);
        }
        self
    }

    /// Keeps the watermarks in checkpoints, and continues from those that `of` has. `subtask` is its index and the parallelism.
    pub fn checkpointed(mut self, mut of: StateContext, subtask: (u32, u32)) -> Result<Self, TaskError> {
        let elements = of.take_union_list().unwrap_or_default();
        if let Some(saved) = Saved::restore(&elements, subtask).map_err(|error| of.error(error))? {
            let saved = saved.within(&mut self.splits.horizon);
            self.splits.restore(saved);
            self.is_restoring = true;
            self.clock.wake_at(self.clock.now_ms());
        }
        Ok(Self { state: Some((of, subtask)), ..self })
    }

    /// Shows how far records are behind the clock. Flink's `currentEmitEventTimeLag`.
    pub fn showing_lag(self, lag: Gauge) -> Self {
        Self { lag: Some(lag), ..self }
    }

    /// Pauses the source at the head of the chain while it is too far ahead of its group. Flink's watermark alignment.
    pub fn aligned(self, settings: Option<&AlignmentSettings>, builder: &TaskBuilder, operator: OperatorId) -> Self {
        let is_backfill = builder.context.is_backfill();
        // In a backfill, a source that has sent its barrier is blocked until the others have caught up, so none may wait for it.
        let alignment = settings.filter(|_| !is_backfill).map(|settings| Alignment::new(settings, builder, operator));
        Self { alignment, is_backfill, ..self }
    }

    fn align(&mut self) {
        if let Some(alignment) = &mut self.alignment {
            alignment.update(&mut self.splits);
        }
    }

    fn came(&self, latest: i64) {
        if let Some(lag) = self.lag.as_ref().filter(|_| latest > i64::MIN) {
            lag.set(self.clock.now_ms().saturating_sub(latest) as f64);
        }
    }

    /// Says there what it measures.
    pub fn measured_by(self, meters: Arc<OperatorMeters>) -> Self {
        Self { meters, ..self }
    }

    fn look_again(&mut self, now_ms: i64) {
        self.due_ms = now_ms.saturating_add(millis(self.settings.interval).max(1));
        self.clock.wake_at(self.due_ms);
    }

    /// Emits how far all splits are, if this is news.
    fn tell(&mut self) -> Result<(), TaskError> {
        let active = self.splits.watermark();
        // When all splits are idle, the result must not depend on which of them became idle last.
        let watermark = active.unwrap_or_else(|| self.splits.highest_watermark());
        if watermark > self.watermark {
            self.watermark = watermark;
            // A watermark makes the channel active again.
            self.idle = false;
            self.next.control(&mut ChainEvent::Watermark(watermark))?;
        }
        let was_idle = std::mem::replace(&mut self.idle, active.is_none());
        if self.idle && !was_idle {
            self.next.control(&mut ChainEvent::Idle)?;
        }
        Ok(())
    }

    /// The latest time of a batch that has future timestamps, without those. Such records do not keep their split from becoming idle.
    #[cold]
    fn latest_admitted(&mut self, batch: &[T]) -> Option<i64> {
        self.times.clear();
        self.timestamps.timestamps(batch, &mut self.times);
        self.times.iter().copied().filter(|time| self.splits.horizon.admits(*time)).max()
    }

    /// Shows each record to the generator, and emits a watermark right behind the record that has brought it.
    fn push_generated(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        self.times.clear();
        self.timestamps.timestamps(batch, &mut self.times);
        self.came(self.times.iter().copied().max().unwrap_or(i64::MIN));
        let mut pushed = 0;
        while let Some(behind) = self.splits.generate(batch, self.times.get(pushed..).unwrap_or_default()) {
            let mut rest = batch.split_off(behind);
            pushed += behind;
            self.next.push(batch)?;
            self.tell()?;
            batch.append(&mut rest);
        }
        self.align();
        self.next.push(batch)
    }
}

impl<T: Send> Output<T> for AssignWatermarks<T> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if self.splits.is_generated() {
            return self.push_generated(batch);
        }
        if !batch.is_empty() {
            let latest = self.timestamps.latest(batch);
            self.came(latest);
            let latest = if self.splits.horizon.contains(latest) { Some(latest) } else { self.latest_admitted(batch) };
            latest.into_iter().for_each(|latest| self.splits.came(latest));
            self.align();
        }
        self.next.push(batch)
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(i64::MAX) | ChainEvent::End => {
                self.alignment = None;
                self.next.control(event)
            }
            ChainEvent::Watermark(_) | ChainEvent::Idle => Ok(()),
            ChainEvent::Splits(splits) => {
                self.splits.set(splits);
                self.align();
                Ok(())
            }
            ChainEvent::From(split) => {
                self.splits.turn_to(*split);
                // An async operator stores the splits of its waiting records.
                self.next.control(event)
            }
            ChainEvent::StableSplits => {
                self.splits.set_stable();
                Ok(())
            }
            ChainEvent::Backlog(splits) => {
                self.splits.set_backlog(splits);
                Ok(())
            }
            ChainEvent::InputPaused => {
                self.input_paused = true;
                self.next.control(event)
            }
            ChainEvent::Snapshot(writer) if !writer.is_finished() => {
                // The windows that the existing input closes belong to the first checkpoint of a backfill.
                if self.is_backfill {
                    self.splits.look(Duration::ZERO);
                    self.tell()?;
                }
                if let Some((of, subtask)) = &self.state
                    && let Some(saved) = self.splits.save(self.watermark)
                {
                    writer.union_list(of, vec![saved.encode(*subtask)]);
                }
                self.next.control(event)
            }
            ChainEvent::Time(now_ms) => {
                let now_ms = *now_ms;
                let input_paused = std::mem::take(&mut self.input_paused);
                if std::mem::take(&mut self.is_restoring) {
                    self.tell()?;
                }
                if now_ms < self.due_ms {
                    self.clock.wake_at(self.due_ms);
                } else {
                    self.splits.look(if input_paused { Duration::ZERO } else { self.settings.interval });
                    if Bug::BackPressureCountsAsIdle.is_planted() {
                        self.splits.look(Duration::from_millis(now_ms.abs_diff(self.due_ms)));
                    }
                    self.meters.set_silent_splits(self.splits.silent());
                    self.tell()?;
                    self.look_again(now_ms);
                }
                // The group wakes a paused subtask with this event.
                self.align();
                self.next.control(event)
            }
            _ => self.next.control(event),
        }
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.next.finish()
    }
}

fn millis(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}
