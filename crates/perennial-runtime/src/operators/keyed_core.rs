//! What operators with keyed state and timers have in common, be it with one input or two.

use perennial_state::{KeySelector, KeyedStore, Pages};
use perennial_types::{Key, Record};

use super::collector::Collector;
use super::keyed_context::{KeyContext, KeyState};
use super::lifecycle::{Lifecycle, Operator, OperatorParts};
use super::outputs::Outputs;
use super::ttl::{StateTtlConfig, Ttl};
use crate::pacing::{self, Burst, Firing};
use crate::timers::{TimeDomain, Timer, Timers};
use crate::windows::progress::Progress;
use crate::{ChainEvent, StateContext, TaskClock, TaskError, UserError, cancellation};

/// The state of a whole batch would not stay in the CPU's cache and TLB until it is used.
const PREFETCHED_RECORDS: usize = 32;

/// The job's function for a timer that is due.
pub(super) trait OnTimer<O, K, S, U>:
    FnMut(&mut O, Timer, &mut KeyContext<'_, K>, &mut KeyState<'_, S>, &mut Collector<'_, U>) -> Result<(), UserError>
{
}

impl<O, K, S, U, F> OnTimer<O, K, S, U> for F where
    F: FnMut(
        &mut O,
        Timer,
        &mut KeyContext<'_, K>,
        &mut KeyState<'_, S>,
        &mut Collector<'_, U>,
    ) -> Result<(), UserError>
{
}

/// State, timers and outputs of an operator.
pub(super) struct KeyedCore<K, S, U> {
    of: StateContext,
    table: KeyedStore<K, S>,
    scope: CallScope<K, U>,
    firing: Firing,
    lifecycle: Lifecycle,
}

/// What a call of the user's function needs besides its key and value, which are borrowed from the table.
struct CallScope<K, U> {
    pages: Pages,
    timers: Timers<K>,
    ttl: Option<Ttl<K>>,
    clock: TaskClock,
    watermark: i64,
    restored: Progress,
    /// Dropped since they were last reported.
    late_records: usize,
    outputs: Outputs<U>,
}

impl<K: Key, U> CallScope<K, U> {
    /// Calls a function with the state of a key. `is_made` says that the value was inserted for this call. Returns whether the key
    /// has state afterwards.
    #[inline(always)]
    fn call<S: Record + Default>(
        &mut self,
        key: &K,
        value: &mut S,
        is_made: bool,
        timestamp: Option<i64>,
        function: impl FnOnce(&mut KeyContext<'_, K>, &mut KeyState<'_, S>, &mut Collector<'_, U>) -> Result<(), UserError>,
    ) -> Result<bool, TaskError> {
        let Self { pages, timers, ttl, clock, watermark, restored, late_records, outputs } = self;
        pages.begin(key, value);
        let is_expired = ttl.as_ref().is_some_and(|ttl| ttl.is_expired(key));
        if is_expired {
            *value = S::default();
        }
        let mut state = KeyState::new(value);
        let watermark = restored.of_key(key, *watermark);
        let mut context = KeyContext { key, timestamp, watermark, clock, timers, progress: restored, late_records };
        outputs.call(|out| function(&mut context, &mut state, out))?;
        let has_state = !state.is_absent(is_made || is_expired);
        let is_written = state.is_written();
        pages.end(has_state.then_some(value))?;
        match ttl {
            Some(ttl) if has_state => ttl.was_used(key, is_written),
            Some(ttl) => ttl.is_gone(key),
            None => {}
        }
        Ok(has_state)
    }
}

impl<K: Key, S: Record + Default, U> KeyedCore<K, S, U> {
    /// With what the checkpoint has of it.
    pub(super) fn new(parts: OperatorParts<U>, ttl: Option<StateTtlConfig>) -> Result<Self, TaskError> {
        let OperatorParts { mut of, clock, tick_interval, outputs } = parts;
        let ((table, pages), timers) = (of.take_values()?, Timers::restore(&mut of)?);
        let ttl = ttl.map(|config| Ttl::restore(&mut of, config, clock.clone(), &table)).transpose()?;
        let lifecycle = Lifecycle::new(clock.clone(), tick_interval);
        let restored = Progress::restore_if_saved(&mut of);
        let watermark = restored.lowest();
        let scope = CallScope { pages, timers, ttl, clock, watermark, restored, late_records: 0, outputs };
        let core = Self { of, table, scope, firing: Firing::default(), lifecycle };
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
            self.scope.pages.follow(&mut self.table);
            self.scope.timers.begin(batch, selector)?;
            self.scope.ttl.as_mut().map_or(Ok(()), |ttl| ttl.begin(batch, selector))
        })
    }

    /// Precedes each record, with the records that follow it. Prefetches the state of the next few, so that their cache misses overlap.
    #[inline(always)]
    pub(super) fn prefetch<T>(&self, rest: &[T], selector: &impl KeySelector<T, Key = K>, prefetcher: Option<fn(&S)>) {
        if let Some(prefetcher) = prefetcher
            && rest.len().is_multiple_of(PREFETCHED_RECORDS)
            && let Some(next) = rest.get(..PREFETCHED_RECORDS)
        {
            self.table.prefetch_values(next, selector, prefetcher);
        }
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
        cancellation::check();
        let (key, value, is_made) = self.table.entry(&record, selector, |_| S::default());
        if !self.scope.call(key, value, is_made, timestamp, |ctx, state, out| call(ctx, record, state, out))? {
            let key = key.clone();
            self.remove(&key, is_made);
        }
        self.scope.outputs.push_if_full().map(drop)
    }

    #[inline(always)]
    fn remove(&mut self, key: &K, is_made: bool) {
        if is_made { self.table.unmake(key) } else { drop(self.table.remove(key)) }
    }

    /// Whose state it is.
    pub(super) fn of(&self) -> &StateContext {
        &self.of
    }

    /// For calls that are about no key.
    pub(super) fn outputs(&mut self) -> &mut Outputs<U> {
        &mut self.scope.outputs
    }

    /// Fires what is due, in order; that may register more which is. Returns false if the slice has ended first.
    fn fire<O>(
        &mut self,
        domain: TimeDomain,
        until: i64,
        operator: &mut O,
        call: &mut impl OnTimer<O, K, S, U>,
    ) -> Result<bool, TaskError> {
        self.scope.ttl.iter_mut().for_each(Ttl::read_clock);
        let mut burst = Burst::new();
        while let Some((timer, key)) = self.scope.timers.pop(domain, until)? {
            cancellation::check();
            self.table.load(&key)?;
            self.scope.ttl.as_mut().map_or(Ok(()), |ttl| ttl.load(&key))?;
            let mut is_made = false;
            let value = self.table.get_or_insert_with(&key, || {
                is_made = true;
                S::default()
            });
            let timestamp = (domain == TimeDomain::EventTime).then_some(timer.timestamp);
            timestamp.into_iter().for_each(|time| self.scope.restored.note_fired(time));
            let has_state = self
                .scope
                .call(&key, value, is_made, timestamp, |ctx, state, out| call(operator, timer, ctx, state, out))?;
            if !has_state {
                self.remove(&key, is_made);
            }
            self.scope.outputs.push_if_full()?;
            if burst.should_stop() {
                return self.scope.outputs.flush().map(|()| false);
            }
        }
        self.scope.outputs.flush().map(|()| true)
    }

    /// A batch has ended: passes on what was emitted.
    pub(super) fn end(&mut self) -> Result<(), TaskError> {
        if let Some(ttl) = &mut self.scope.ttl {
            ttl.end(&mut self.table, &mut self.scope.pages)?;
        }
        self.report_next_timer();
        report_late(&self.of, &mut self.scope.late_records);
        self.scope.outputs.flush()
    }

    /// Between two batches: scans all keys, and registers a processing-time timer at 0 for those whose state is selected.
    #[cold]
    pub(super) fn schedule_keys(&mut self, is_selected: &dyn Fn(&S) -> bool) -> Result<(), TaskError> {
        let timers = &mut self.scope.timers;
        self.table.scan(|key, value| {
            cancellation::check();
            if is_selected(value) { timers.load_and_register(key, Timer::processing_time(0)) } else { Ok(()) }
        })?;
        self.ask_for_time();
        Ok(())
    }

    /// An event of the chain: fires timers first, with `on_timer`, then passes it on.
    pub(super) fn control<O: Operator<U>>(
        &mut self,
        event: &mut ChainEvent<'_>,
        operator: &mut O,
        mut on_timer: impl OnTimer<O, K, S, U>,
    ) -> Result<(), TaskError> {
        Firing::sequence(self, |core| &mut core.firing, event, |core, event| core.act(event, operator, &mut on_timer))
    }

    fn act<O: Operator<U>>(
        &mut self,
        event: &mut ChainEvent<'_>,
        operator: &mut O,
        on_timer: &mut impl OnTimer<O, K, S, U>,
    ) -> Result<(), TaskError> {
        match event {
            ChainEvent::Watermark(time) => {
                self.scope.watermark = self.scope.watermark.max(*time);
                if !self.fire(TimeDomain::EventTime, *time, operator, on_timer)? {
                    self.firing.stopped(event);
                    return Ok(());
                }
                self.report_next_timer();
                // The clock may have been due in the meantime.
                self.ask_for_time();
            }
            ChainEvent::Time(now_ms) if !self.firing.is_stopped() => {
                if self.fire(TimeDomain::ProcessingTime, *now_ms, operator, on_timer)? {
                    self.ask_for_time();
                } else {
                    self.firing.stopped(event);
                }
            }
            ChainEvent::Snapshot(writer) if operator.checkpoints_watermark() => {
                let CallScope { watermark, restored, .. } = &self.scope;
                if restored.highest().max(*watermark) > i64::MIN {
                    restored.save(writer, &self.of, *watermark);
                }
            }
            _ => {}
        }
        report_late(&self.of, &mut self.scope.late_records);
        self.lifecycle.notify(event, operator, &mut self.scope.outputs)?;
        if let Some(ttl) = &mut self.scope.ttl {
            ttl.control(&self.of, event, &mut self.table, &mut self.scope.pages)?;
        }
        event.values(&self.of, &mut self.table, &self.scope.pages)?;
        self.scope.timers.control(&self.of, event)?;
        self.lifecycle.forward(event, &mut self.scope.outputs)
    }

    /// A timer for the end of the input is not reported: it would look like a stalled watermark.
    fn report_next_timer(&mut self) {
        self.of.meters.waits_for(self.scope.timers.first(TimeDomain::EventTime).filter(|time| *time != i64::MAX));
    }

    fn ask_for_time(&self) {
        if let Some(first) = self.scope.timers.first(TimeDomain::ProcessingTime) {
            self.scope.clock.wake_at(first);
        }
    }

    /// The input has ended.
    pub(super) fn finish(&mut self, operator: &mut dyn Operator<U>) -> Result<(), TaskError> {
        self.scope.outputs.call(|out| operator.finish(out))?;
        self.scope.outputs.finish()
    }
}

/// Warns only when the total gains a digit, so that a steady loss does not flood the log.
fn report_late(of: &StateContext, unreported: &mut usize) {
    let count = std::mem::take(unreported);
    if count == 0 {
        return;
    }
    let dropped = of.meters.dropped_late(count);
    if dropped.checked_ilog10() > (dropped - count as u64).checked_ilog10() {
        tracing::warn!(
            operator = of.name,
            dropped,
            "late records were dropped: allow more out-of-orderness in the watermark strategy"
        );
    }
}
