//! Windows of any kind: sessions, global windows, and whatever has a trigger of its own.

use std::mem;
use std::sync::Arc;

use perennial_state::{KeySelector, KeyedStore, TimeQueue};
use perennial_types::layout::StateLayout;
use perennial_types::{Key, Record};

use super::AggregateFunction;
use super::buffer::{attach_pages, delete_pages};
use super::geometry::{Panes, TimeWindow};
use super::key_windows::{Ends, KeyWindows, Open, UNKNOWN};
use super::pages::RecordPages;
use super::progress::Progress;
use super::results::{Results, WindowContext, WindowSetup};
use super::trigger::{Both, Domain, Timers, Trigger, TriggerContext, TriggerResult};
use crate::batch::push_in_parts;
use crate::operators::{Collector, SideOutputs};
use crate::pacing::{self, Burst, Firing};
use crate::{ChainEvent, Output, StateContext, TaskError, UserError, cancellation};

/// Name of the state that holds the open windows of each key.
const WINDOWS: &str = "windows";

/// Which windows a record is in.
pub enum Windows<T> {
    /// Windows whose bounds are the same for all keys.
    Aligned(Panes),
    /// Records of a key with less than so many ms between them are one session. The function is asked for each record.
    Sessions(Arc<dyn Fn(&T) -> i64 + Send + Sync>),
    /// All records of a key are in one.
    Global,
}

impl<T> Clone for Windows<T> {
    fn clone(&self) -> Self {
        match self {
            Self::Aligned(panes) => Self::Aligned(*panes),
            Self::Sessions(gap) => Self::Sessions(Arc::clone(gap)),
            Self::Global => Self::Global,
        }
    }
}

/// What a [`WindowOperator`] keeps of each key, when its trigger remembers `S`.
pub fn windows_state<K: Key, A: Record, S: Record>() -> StateLayout {
    StateLayout::keyed::<K, KeyWindows<A, S>>(WINDOWS, KeyWindows::<A, S>::shape)
}

/// Keeps the open windows of each key, and fires them when their trigger says so.
///
/// Nothing looks at all keys when time goes on: for each key it is known when to look at it next, and a window that only grows, as
/// sessions do, costs nothing until then.
pub struct WindowOperator<T, Sel: KeySelector<T>, A: AggregateFunction<T>, Tr: Trigger<T>, E, U> {
    windows: Windows<T>,
    selector: Sel,
    table: KeyedStore<Sel::Key, KeyWindows<A::Accumulator, Tr::State>>,
    /// Keys by the times when they are looked at, in event and in processing time. Some have been put off since.
    looks: Both<TimeQueue<Sel::Key>>,
    firing: Firing,
    times: Vec<i64>,
    core: Core<T, A, Tr, E, U>,
}

/// The part that does not know where windows lie.
struct Core<T, A, Tr, E, U> {
    setup: WindowSetup<T>,
    ends: Ends,
    pages: RecordPages,
    aggregate: A,
    trigger: Tr,
    emit: E,
    /// That of the subtask, or of the current key while that is ahead.
    watermark: i64,
    restored: Progress,
    now_ms: i64,
    results: Results<U>,
}

impl<T, Sel, A, Tr, E, U> WindowOperator<T, Sel, A, Tr, E, U>
where
    T: Record,
    Sel: KeySelector<T>,
    A: AggregateFunction<T>,
    Tr: Trigger<T>,
    U: Send,
    E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
{
    /// The operator in front of `next` and its side outputs. `emit` is called for each window and key that fires.
    pub fn new(
        mut setup: WindowSetup<T>,
        windows: Windows<T>,
        selector: Sel,
        (aggregate, trigger, emit): (A, Tr, E),
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Self, TaskError> {
        let restored =
            if setup.is_event_time() { Progress::restore(&mut setup.of)? } else { Progress::none(&setup.of) };
        let watermark = restored.lowest();
        let (now_ms, results) = (setup.clock.now_ms(), Results::new(&setup.of, sides, next));
        let ends = Ends { is_event_time: setup.is_event_time(), allowed_lateness: setup.allowed_lateness };
        let (mut table, pages) =
            setup.of.take_buffers::<Sel::Key, KeyWindows<A::Accumulator, Tr::State>>(WINDOWS, A::BUFFERS_RECORDS)?;
        let mut queue = |domain| restore_queue(&setup.of, &mut table, ends, domain);
        let looks = Both { event: queue(Domain::Event)?, processing: queue(Domain::Processing)? };
        let core = Core { setup, ends, pages, aggregate, trigger, emit, watermark, restored, now_ms, results };
        let operator = Self { windows, selector, table, looks, firing: Firing::default(), times: Vec::new(), core };
        operator.schedule();
        Ok(operator)
    }

    fn take(&mut self, record: T, time: i64) -> Result<(), TaskError> {
        let Self { windows, selector, table, looks, core, .. } = self;
        let (key, of_key, _) = table.entry(&record, selector, |_| KeyWindows::default());
        let queued = of_key.queued_looks(core.ends);
        let watermark = core.turn_to(key);
        let taken = match windows {
            Windows::Global => {
                of_key.select(&[TimeWindow::GLOBAL], core.ends);
                core.add(key, of_key, TimeWindow::GLOBAL, record, time)
            }
            Windows::Sessions(gap) => {
                let end = time.saturating_add(gap(&record).max(1));
                core.add_to_session(key, of_key, TimeWindow { start: time, end }, record, time)
            }
            Windows::Aligned(panes) => {
                let mut open = panes.windows(time).filter(|window| !core.is_over(window)).collect::<Vec<_>>();
                of_key.select(&open, core.ends);
                match open.pop() {
                    Some(last) => open
                        .into_iter()
                        .try_for_each(|window| core.add(key, of_key, window, record.clone(), time))
                        .and_then(|()| core.add(key, of_key, last, record, time)),
                    None if panes.windows(time).next().is_none() => Ok(()),
                    None => {
                        core.late(record);
                        Ok(())
                    }
                }
            }
        };
        core.watermark = watermark;
        if A::BUFFERS_RECORDS && (core.pages.is_paging() || core.pages.is_used()) {
            let mut contents = of_key.open.iter_mut().flat_map(|open| &mut open.contents);
            contents.try_for_each(|contents| A::page_out(contents, key, &mut core.pages))?;
        }
        core.look_again(key, of_key, queued, looks);
        if of_key.is_empty() {
            let key = key.clone();
            table.remove(&key);
        }
        taken
    }

    #[inline(never)]
    fn act(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        event.keyed(&self.core.setup.of, WINDOWS, &mut self.table)?;
        event.queue(&self.core.setup.of, WINDOWS, &mut self.looks.event)?;
        event.queue(&self.core.setup.of, WINDOWS, &mut self.looks.processing)?;
        self.core.pages.control(&self.core.setup.of, event)?;
        match event {
            ChainEvent::Watermark(time) if *time >= self.core.watermark => {
                self.core.watermark = *time;
                let mut is_done = self.advance(Domain::Event, *time)?;
                if is_done && *time == i64::MAX && !self.core.setup.is_event_time() {
                    self.core.now_ms = i64::MAX;
                    is_done = self.advance(Domain::Processing, i64::MAX)?;
                }
                self.fired(is_done, event)?;
                if !is_done {
                    return Ok(());
                }
            }
            ChainEvent::Time(now_ms) if !self.firing.is_stopped() => {
                self.core.now_ms = self.core.now_ms.max(*now_ms);
                let is_done = self.advance(Domain::Processing, self.core.now_ms)?;
                self.fired(is_done, event)?;
            }
            ChainEvent::Snapshot(writer) => self.core.restored.save(writer, &self.core.setup.of, self.core.watermark),
            _ => {}
        }
        self.core.results.control(event)
    }

    /// All that `event` makes due has fired, or as much as fits the slice.
    fn fired(&mut self, is_done: bool, event: &ChainEvent<'_>) -> Result<(), TaskError> {
        self.core.results.flush()?;
        if is_done {
            self.schedule()
        } else {
            self.firing.stopped(event)
        }
        Ok(())
    }

    /// Time has come to `until`: asks the triggers of all timers up to there, and drops the windows that are over. Returns false if the
    /// slice has ended first.
    fn advance(&mut self, domain: Domain, until: i64) -> Result<bool, TaskError> {
        let Self { table, looks, core, .. } = self;
        let mut burst = Burst::new();
        while let Some((time, key)) = looks.of(domain).pop(until)? {
            tidy(looks)?;
            table.load(&key)?;
            let Some(of_key) = table.get_mut(&key) else { continue };
            // A look too many does no harm.
            if ![time, UNKNOWN].contains(of_key.looks.of(domain)) {
                continue;
            }
            *of_key.looks.of(domain) = i64::MAX;
            let mut queued = of_key.queued_looks(core.ends);
            *queued.of(domain) = i64::MAX;
            if domain == Domain::Event {
                core.restored.note_fired(time);
            }
            let watermark = core.turn_to(&key);
            core.fire_timers(&key, of_key, domain, time)?;
            core.watermark = watermark;
            core.look_again(&key, of_key, queued, looks);
            if of_key.is_empty() {
                table.remove(&key);
            }
            if burst.should_stop() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Says when it has to look at a key next.
    #[inline(never)]
    fn schedule(&self) {
        // Windows without an end are over at the end of the input.
        let event = self.looks.event.first();
        self.core.results.waits_for(event.filter(|time| *time != i64::MAX));
        if let Some(time) = self.looks.processing.first() {
            self.core.setup.clock.wake_at(time);
        }
    }
}

/// The keys of a restored store, by the time at which each has a timer or a window is over.
#[inline(never)]
fn restore_queue<K: Key, A: Record, S: Record>(
    of: &StateContext,
    table: &mut KeyedStore<K, KeyWindows<A, S>>,
    ends: Ends,
    domain: Domain,
) -> Result<TimeQueue<K>, TaskError> {
    let time = |is_event_time| if is_event_time { "event" } else { "processing" };
    let (timers, windows) = (time(domain == Domain::Event), time(ends.is_event_time));
    let name = format!("{timers} time of {windows}-time windows with a lateness of {} ms", ends.allowed_lateness);
    of.take_queue(WINDOWS, &name, table, &|of_key, due| {
        let next = *of_key.next_looks(ends).of(domain);
        if next < i64::MAX {
            due(next);
        }
    })
}

/// Has both queues keep to the budget.
fn tidy<K: Key>(looks: &mut Both<TimeQueue<K>>) -> Result<(), TaskError> {
    looks.event.tidy()?;
    Ok(looks.processing.tidy()?)
}

impl<T, A, Tr, E, U> Core<T, A, Tr, E, U>
where
    T: Record,
    A: AggregateFunction<T>,
    Tr: Trigger<T>,
    U: Send,
{
    /// Takes on the watermark of a key. Returns that of the subtask, which the caller puts back.
    #[inline(always)]
    fn turn_to(&mut self, key: &impl Key) -> i64 {
        let of_key = self.restored.of_key(key, self.watermark);
        std::mem::replace(&mut self.watermark, of_key)
    }

    /// Whether a window takes no more records.
    fn is_over(&self, window: &TimeWindow) -> bool {
        self.setup.is_event_time() && self.ends.of(window) <= self.watermark
    }

    #[cold]
    #[inline(never)]
    fn late(&mut self, record: T) {
        self.results.late(self.setup.late.as_ref(), std::iter::once(record));
    }

    /// Adds a record to a window that is not over.
    #[inline(never)]
    fn add<K>(
        &mut self,
        key: &K,
        of_key: &mut KeyWindows<A::Accumulator, Tr::State>,
        window: TimeWindow,
        record: T,
        time: i64,
    ) -> Result<(), TaskError>
    where
        E: FnMut(&K, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
    {
        let at = of_key.open.iter().position(|open| open.window == window).unwrap_or_else(|| {
            let (contents, trigger, timers) = (None, Tr::State::default(), Timers::default());
            if of_key.open.is_empty() {
                // Most keys have one window, and a `Vec` would allocate for four.
                of_key.open.reserve_exact(1);
            }
            of_key.open.push(Open { window, contents, trigger, timers });
            of_key.open.len() - 1
        });
        of_key.open.get_mut(at).map_or(Ok(()), |open| self.add_to_open(key, open, record, time))
    }

    /// Adds a record to a window that the key has.
    #[inline(always)]
    fn add_to_open<K>(
        &mut self,
        key: &K,
        open: &mut Open<A::Accumulator, Tr::State>,
        record: T,
        time: i64,
    ) -> Result<(), TaskError>
    where
        E: FnMut(&K, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
    {
        let mut context = TriggerContext { watermark: self.watermark, now_ms: self.now_ms, timers: &mut open.timers };
        let result = self.trigger.on_element(&record, time, &open.window, &mut open.trigger, &mut context);
        self.aggregate.add(open.contents.get_or_insert_with(|| self.aggregate.create_accumulator()), record);
        if result == TriggerResult::Continue { Ok(()) } else { self.obey(result, key, open) }
    }

    /// Adds a record to the session around it, which may join several.
    fn add_to_session<K>(
        &mut self,
        key: &K,
        of_key: &mut KeyWindows<A::Accumulator, Tr::State>,
        window: TimeWindow,
        record: T,
        time: i64,
    ) -> Result<(), TaskError>
    where
        E: FnMut(&K, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
    {
        of_key.select_sessions(&window, self.ends);
        let touched = of_key.open.iter().filter(|open| open.window.intersects(&window));
        let whole = touched.fold(window, |whole, open| whole.cover(&open.window));
        if self.is_over(&whole) {
            self.late(record);
            return Ok(());
        }
        // Most keys have one session, which the record lies in or makes longer.
        if let [only] = of_key.open.as_mut_slice()
            && only.window.intersects(&window)
        {
            if only.window != whole {
                only.reshape(whole);
                self.tell_merge(only, Tr::State::default());
            }
            return self.add_to_open(key, only, record, time);
        }
        if !of_key.open.iter().any(|open| open.window == whole) {
            self.join_sessions(&mut of_key.open, whole);
        }
        self.add(key, of_key, whole, record, time)
    }

    /// Makes one session of those that touch `whole`, if there are any.
    #[inline(never)]
    fn join_sessions(&mut self, open: &mut Vec<Open<A::Accumulator, Tr::State>>, whole: TimeWindow) {
        let touches = |open: &Open<A::Accumulator, Tr::State>| open.window.intersects(&whole);
        let Some(at) = open.iter().position(touches) else { return };
        let mut joined = open.swap_remove(at);
        joined.reshape(whole);
        loop {
            let part = open.iter().position(touches).map(|at| open.swap_remove(at));
            let is_last = part.is_none();
            let (contents, trigger) = part.map(|part| (part.contents, part.trigger)).unwrap_or_default();
            match (&mut joined.contents, contents) {
                (Some(into), Some(part)) => self.aggregate.merge(into, &part),
                (into @ None, part) => *into = part,
                (Some(_), None) => {}
            }
            self.tell_merge(&mut joined, trigger);
            if is_last {
                open.push(joined);
                return;
            }
        }
    }

    /// Tells the trigger that a session has grown, by a part whose trigger has this state.
    fn tell_merge(&self, open: &mut Open<A::Accumulator, Tr::State>, part: Tr::State) {
        let mut context = TriggerContext { watermark: self.watermark, now_ms: self.now_ms, timers: &mut open.timers };
        self.trigger.on_merge(&open.window, &mut open.trigger, part, &mut context);
    }

    /// Does what a trigger said.
    #[inline(never)]
    fn obey<K>(
        &mut self,
        result: TriggerResult,
        key: &K,
        open: &mut Open<A::Accumulator, Tr::State>,
    ) -> Result<(), TaskError>
    where
        E: FnMut(&K, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
    {
        if result.fires()
            && let Some(contents) = &open.contents
        {
            let context = WindowContext { window: open.window, watermark: self.watermark };
            attach_pages::<T, A>(contents, &self.pages);
            self.results.emit(|out| (self.emit)(key, &context, contents, out))?;
        }
        if result.purges()
            && let Some(contents) = open.contents.take()
        {
            delete_pages::<T, A>(&contents, &mut self.pages)?;
        }
        Ok(())
    }

    /// Asks the triggers of a key whose timers are due, and drops what is over.
    #[inline(never)]
    fn fire_timers<K>(
        &mut self,
        key: &K,
        of_key: &mut KeyWindows<A::Accumulator, Tr::State>,
        domain: Domain,
        time: i64,
    ) -> Result<(), TaskError>
    where
        E: FnMut(&K, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
    {
        of_key.select_due(domain, time, self.ends);
        for open in &mut of_key.open {
            let timers = open.timers.of(domain);
            let due: Vec<i64> = timers.iter().copied().take_while(|timer| *timer <= time).collect();
            timers.remove_while(|timer| timer <= time);
            for timer in due {
                let mut context =
                    TriggerContext { watermark: self.watermark, now_ms: self.now_ms, timers: &mut open.timers };
                let (window, state) = (open.window, &mut open.trigger);
                let result = match domain {
                    Domain::Event => self.trigger.on_event_time(timer, &window, state, &mut context),
                    Domain::Processing => self.trigger.on_processing_time(timer, &window, state, &mut context),
                };
                self.obey(result, key, open)?;
            }
        }
        if self.setup.is_event_time() == (domain == Domain::Event) {
            for contents in of_key.remove_over(time, self.ends).filter_map(|open| open.contents) {
                delete_pages::<T, A>(&contents, &mut self.pages)?;
            }
        }
        Ok(())
    }

    /// Sees to it that a key is looked at when its next timer is due or its next window is over, unless it is `queued` by then.
    #[inline(always)]
    fn look_again<K: Key>(
        &self,
        key: &K,
        of_key: &mut KeyWindows<A::Accumulator, Tr::State>,
        mut queued: Both<i64>,
        looks: &mut Both<TimeQueue<K>>,
    ) {
        let mut next = of_key.next_looks(self.ends);
        for domain in [Domain::Event, Domain::Processing] {
            let (next, look) = (*next.of(domain), of_key.looks.of(domain));
            if next < *queued.of(domain) {
                *look = next;
                looks.of(domain).push(next, key);
            } else if *look == UNKNOWN && next == i64::MAX {
                *look = next;
            }
        }
    }
}

impl<T, Sel, A, Tr, E, U> Output<T> for WindowOperator<T, Sel, A, Tr, E, U>
where
    T: Record,
    Sel: KeySelector<T>,
    A: AggregateFunction<T>,
    Tr: Trigger<T>,
    U: Send,
    E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError> + Send,
{
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if batch.len() > self.table.batch_max() {
            return push_in_parts(batch, self.table.batch_max(), &mut |part| self.push(part));
        }
        self.core.now_ms = self.core.now_ms.max(self.core.setup.clock.now_ms());
        tidy(&mut self.looks)?;
        pacing::as_overhead(|| self.table.begin(batch, &self.selector))?;
        if A::BUFFERS_RECORDS {
            self.core.pages.follow(&self.table);
        }
        let mut times = mem::take(&mut self.times);
        self.core.setup.times(batch, self.core.now_ms.saturating_sub(1), &mut times);
        for (record, time) in batch.drain(..).zip(times.iter()) {
            cancellation::check();
            self.take(record, *time)?;
        }
        self.times = times;
        self.schedule();
        self.core.results.flush()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        Firing::sequence(self, |operator| &mut operator.firing, event, Self::act)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.core.results.finish()
    }
}
