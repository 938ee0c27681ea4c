//! What operators with keyed state and timers have in common, be it with one input or two.

use perennial_state::{KeySelector, KeyedStore, Pages};
use perennial_types::{Key, Record};

use super::collector::{Collector, SideOutputs};
use super::keyed_context::{KeyContext, KeyState};
use super::ttl::{StateTtlConfig, Ttl};
use crate::batch::flush_records;
use crate::held_time::HeldTime;
use crate::pacing::{self, Burst, Firing};
use crate::timers::{TimeDomain, Timer, Timers};
use crate::{ChainEvent, Output, StateContext, TaskClock, TaskError, UserError, cancellation};

/// The job's function for a timer that is due.
pub(super) trait OnTimer<K, S, U>:
    FnMut(Timer, &mut KeyContext<'_, K>, &mut KeyState<'_, S>, &mut Collector<'_, U>) -> Result<(), UserError>
{
}

impl<K, S, U, F> OnTimer<K, S, U> for F where
    F: FnMut(Timer, &mut KeyContext<'_, K>, &mut KeyState<'_, S>, &mut Collector<'_, U>) -> Result<(), UserError>
{
}

/// State, timers and outputs of an operator.
pub(super) struct KeyedCore<K, S, U> {
    of: StateContext,
    table: KeyedStore<K, S>,
    pages: Pages,
    timers: Timers<K>,
    ttl: Option<Ttl<K>>,
    clock: TaskClock,
    held: HeldTime,
    firing: Firing,
    watermark: i64,
    results: Vec<U>,
    sides: SideOutputs,
    next: Box<dyn Output<U>>,
}

impl<K: Key, S: Record + Default, U> KeyedCore<K, S, U> {
    /// With what the checkpoint has of it.
    pub(super) fn new(
        mut of: StateContext,
        clock: TaskClock,
        ttl: Option<StateTtlConfig>,
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Self, TaskError> {
        let ((table, pages), mut timers) = (of.take_values()?, Timers::restore(&mut of)?);
        let ttl = ttl.map(|config| Ttl::restore(&mut of, config, clock.clone(), &table)).transpose()?;
        let (held, watermark, results) = (HeldTime::new(&clock, timers.has_unread()?), i64::MIN, Vec::new());
        let firing = Firing::default();
        let core = Self { of, table, pages, timers, ttl, clock, held, firing, watermark, results, sides, next };
        core.ask_for_time();
        Ok(core)
    }

    /// Most records that [`begin`](Self::begin) should get.
    pub(super) fn batch_max(&self) -> usize {
        self.table.batch_max()
    }

    /// A batch begins: all that belongs to its keys is at hand from now on.
    pub(super) fn begin<T>(&mut self, batch: &[T], selector: &impl KeySelector<T, Key = K>) -> Result<(), TaskError> {
        pacing::as_overhead(|| {
            self.table.begin(batch, selector)?;
            self.pages.follow(&mut self.table);
            self.timers.begin(batch, selector)?;
            self.ttl.as_mut().map_or(Ok(()), |ttl| ttl.begin(batch, selector))
        })
    }

    /// Calls a function with a record and what belongs to its key.
    #[inline(always)]
    pub(super) fn record<T, Sel: KeySelector<T, Key = K>>(
        &mut self,
        record: T,
        selector: &Sel,
        timestamp: Option<i64>,
        call: impl FnOnce(&mut KeyContext<'_, K>, T, &mut KeyState<'_, S>, &mut Collector<'_, U>) -> Result<(), UserError>,
    ) -> Result<(), TaskError> {
        let Self { of, table, pages, timers, ttl, clock, watermark, results, sides, next, .. } = self;
        cancellation::check();
        let (key, value, is_made) = table.entry(&record, selector, |_| S::default());
        pages.begin(key, value);
        let mut is_new = is_made;
        if ttl.as_ref().is_some_and(|ttl| ttl.is_expired(key)) {
            *value = S::default();
            is_new = true;
        }
        let mut state = KeyState::new(value);
        let mut context = KeyContext { key, timestamp, watermark: *watermark, clock, timers };
        call(&mut context, record, &mut state, &mut Collector::new(results, sides))
            .map_err(|error| TaskError::user(&of.name, error))?;
        let (is_absent, is_written) = (state.is_absent(is_new), state.is_written());
        pages.end((!is_absent).then_some(value))?;
        if is_absent {
            let key = key.clone();
            if is_made {
                table.unmake(&key)
            } else {
                drop(table.remove(&key))
            }
            ttl.iter_mut().for_each(|ttl| ttl.is_gone(&key));
        } else if let Some(ttl) = ttl {
            ttl.was_used(key, is_written);
        }
        if results.len() >= flush_records::<U>() { next.push(results) } else { Ok(()) }
    }

    /// Whose state it is.
    pub(super) fn of(&self) -> &StateContext {
        &self.of
    }

    /// Calls a function that is about no key.
    pub(super) fn collect(
        &mut self,
        call: impl FnOnce(&mut Collector<'_, U>) -> Result<(), UserError>,
    ) -> Result<(), TaskError> {
        let Self { of, results, sides, next, .. } = self;
        cancellation::check();
        call(&mut Collector::new(results, sides)).map_err(|error| TaskError::user(&of.name, error))?;
        if results.len() >= flush_records::<U>() { next.push(results) } else { Ok(()) }
    }

    /// Fires what is due, in order; that may register more which is. Returns false if the slice has ended first.
    fn fire(&mut self, domain: TimeDomain, until: i64, call: &mut impl OnTimer<K, S, U>) -> Result<bool, TaskError> {
        self.ttl.iter_mut().for_each(Ttl::read_clock);
        let Self { of, table, pages, timers, ttl, clock, watermark, results, sides, next, .. } = self;
        let mut burst = Burst::new();
        while let Some((timer, key)) = timers.pop(domain, until)? {
            cancellation::check();
            table.load(&key)?;
            ttl.as_mut().map_or(Ok(()), |ttl| ttl.load(&key))?;
            let mut is_new = false;
            let value = table.get_or_insert_with(&key, || {
                is_new = true;
                S::default()
            });
            pages.begin(&key, value);
            let is_made = is_new;
            if ttl.as_ref().is_some_and(|ttl| ttl.is_expired(&key)) {
                *value = S::default();
                is_new = true;
            }
            let mut state = KeyState::new(value);
            let timestamp = (domain == TimeDomain::EventTime).then_some(timer.timestamp);
            let mut context = KeyContext { key: &key, timestamp, watermark: *watermark, clock, timers };
            call(timer, &mut context, &mut state, &mut Collector::new(results, sides))
                .map_err(|error| TaskError::user(&of.name, error))?;
            let (is_absent, is_written) = (state.is_absent(is_new), state.is_written());
            pages.end((!is_absent).then_some(value))?;
            if is_absent {
                if is_made {
                    table.unmake(&key)
                } else {
                    drop(table.remove(&key))
                }
                ttl.iter_mut().for_each(|ttl| ttl.is_gone(&key));
            } else if let Some(ttl) = ttl {
                ttl.was_used(&key, is_written);
            }
            if results.len() >= flush_records::<U>() {
                next.push(results)?;
            }
            if burst.should_stop() {
                return self.flush().map(|()| false);
            }
        }
        self.flush().map(|()| true)
    }

    /// A batch has ended: passes on what was emitted.
    pub(super) fn end(&mut self) -> Result<(), TaskError> {
        if let Some(ttl) = &mut self.ttl {
            ttl.end(&mut self.table, &mut self.pages)?;
        }
        self.of.meters.waits_for(self.timers.first(TimeDomain::EventTime));
        self.flush()
    }

    fn flush(&mut self) -> Result<(), TaskError> {
        if !self.results.is_empty() {
            self.next.push(&mut self.results)?;
        }
        self.sides.flush(&self.of.name)
    }

    /// An event of the chain: fires timers first, with `on_timer`, then passes it on.
    pub(super) fn control(
        &mut self,
        event: &mut ChainEvent<'_>,
        mut on_timer: impl OnTimer<K, S, U>,
    ) -> Result<(), TaskError> {
        if self.held.keeps(event, self.timers.has_unread()?) {
            return Ok(());
        }
        while let Some(mut earlier) = self.held.release() {
            self.sequence(&mut earlier, &mut on_timer)?;
        }
        self.sequence(event, &mut on_timer)
    }

    fn sequence(&mut self, event: &mut ChainEvent<'_>, on_timer: &mut impl OnTimer<K, S, U>) -> Result<(), TaskError> {
        Firing::sequence(self, |core| &mut core.firing, event, |core, event| core.act(event, on_timer))
    }

    fn act(&mut self, event: &mut ChainEvent<'_>, on_timer: &mut impl OnTimer<K, S, U>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(time) => {
                self.watermark = *time;
                if !self.fire(TimeDomain::EventTime, *time, on_timer)? {
                    self.firing.stopped(event);
                    return Ok(());
                }
                self.of.meters.waits_for(self.timers.first(TimeDomain::EventTime));
                // The clock may have been due in the meantime.
                self.ask_for_time();
            }
            ChainEvent::Time(now_ms) if !self.held.is_held() && !self.firing.is_stopped() => {
                if self.fire(TimeDomain::ProcessingTime, *now_ms, on_timer)? {
                    self.ask_for_time();
                } else {
                    self.firing.stopped(event);
                }
            }
            _ => {}
        }
        if let Some(ttl) = &mut self.ttl {
            ttl.control(&self.of, event, &mut self.table, &mut self.pages)?;
        }
        event.values(&self.of, &mut self.table, &self.pages)?;
        self.timers.control(&self.of, event)?;
        self.sides.control(event)?;
        self.next.control(event)
    }

    fn ask_for_time(&self) {
        if let Some(first) = self.timers.first(TimeDomain::ProcessingTime) {
            self.clock.wake_at(first);
        }
    }

    /// The input has ended.
    pub(super) fn finish(&mut self) -> Result<(), TaskError> {
        self.sides.finish()?;
        self.next.finish()
    }
}
