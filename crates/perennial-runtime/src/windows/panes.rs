//! Tumbling and sliding windows that fire when time has passed them.

use std::borrow::Borrow;
use std::mem;
use std::ops::ControlFlow;
use std::vec::Drain;

use perennial_state::{KeySelector, KeyedStore, ScanCursor, StateFileError, StateHome, Visitor};
use perennial_types::layout::{Shape, StateLayout, kept};
use perennial_types::{Key, Record};

use super::buffer::{attach_pages, delete_pages};
use super::geometry::{Pane, Panes};
use super::pages::RecordPages;
use super::progress::Progress;
use super::results::{Results, WindowContext, WindowSetup};
use super::{AggregateFunction, TimeWindow};
use crate::operators::{Collector, SideOutputs};
use crate::pacing::{self, Burst, Firing};
use crate::restore::Stores;
use crate::{ChainEvent, Output, TaskError, UserError, cancellation};

/// Emptied tables that are kept for the panes to come: one that is filled while another is read, and one for out-of-order records.
const SPARE_TABLES: usize = 2;

/// Name of the state that holds the accumulators of each key, one entry per pane.
const PANES: &str = "panes";

/// What a [`PaneOperator`] keeps of each key.
pub fn panes_state<K: Key, A: Record>() -> StateLayout {
    StateLayout::keyed::<K, (i64, A)>(PANES, |types| Shape::Tuple(vec![Shape::I64, kept::<A>(types)]))
}

/// A pane and the accumulators of its keys.
type Open<K, A> = (Pane, KeyedStore<K, A>);

/// How far a window has fired.
struct Scan<K, A> {
    source: Source<K, A>,
    cursor: ScanCursor,
}

/// The store that is scanned to fire a window.
enum Source<K, A> {
    /// Its only pane.
    Pane,
    /// The merged accumulators of its panes.
    Merged(KeyedStore<K, A>),
    /// Its keys, each with the [bits](pane_bit) of its panes. Used when a merged copy of the records might not fit into memory.
    Keys(KeyedStore<K, u64>),
}

/// Aggregates the records of each key by panes, and emits the windows made of them once they are complete.
///
/// A window that is complete fires for all its keys at once; within its allowed lateness it fires for a key again with each record
/// that comes for it.
pub struct PaneOperator<T, Sel: KeySelector<T>, A: AggregateFunction<T>, E, U> {
    setup: WindowSetup<T>,
    windows: Panes,
    selector: Sel,
    aggregate: A,
    emit: E,
    /// Those with records in them, in the order of time.
    panes: Vec<Open<Sel::Key, A::Accumulator>>,
    /// Of panes that are over since a snapshot, and not encoded for it yet.
    leaving: Vec<KeyedStore<Sel::Key, A::Accumulator>>,
    /// Empty.
    spare: Vec<KeyedStore<Sel::Key, A::Accumulator>>,
    pages: RecordPages,
    /// Every window up to here has fired.
    progress: i64,
    /// The keys for which later windows had fired in the checkpoint.
    fired: Progress,
    firing: Firing,
    /// Of the first window after `progress`, if the slice has ended in the middle of it.
    scan: Option<Scan<Sel::Key, A::Accumulator>>,
    /// Of the first pane, if the slice has ended while its pages were deleted.
    deletion: Option<ScanCursor>,
    watermark: i64,
    times: Vec<i64>,
    results: Results<U>,
}

impl<T, Sel, A, E, U> PaneOperator<T, Sel, A, E, U>
where
    T: Record,
    Sel: KeySelector<T>,
    A: AggregateFunction<T>,
    U: Send,
    E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError>,
{
    /// The operator in front of `next` and its side outputs. `emit` is called for each window and key that fires.
    pub fn new(
        mut setup: WindowSetup<T>,
        windows: Panes,
        selector: Sel,
        (aggregate, emit): (A, E),
        sides: SideOutputs,
        next: Box<dyn Output<U>>,
    ) -> Result<Self, TaskError> {
        let fired = Progress::restore(&mut setup.of)?;
        let progress = fired.lowest();
        let watermark = if setup.is_event_time() { progress } else { i64::MIN };
        let results = Results::new(&setup.of, sides, next);
        let (restored, pages) = setup.of.take_buffer_parts(PANES, A::BUFFERS_RECORDS)?;
        let mut operator = Self {
            setup,
            windows,
            selector,
            aggregate,
            emit,
            panes: Vec::new(),
            leaving: Vec::new(),
            spare: Vec::new(),
            pages,
            progress,
            fired,
            firing: Firing::default(),
            scan: None,
            deletion: None,
            watermark,
            times: Vec::new(),
            results,
        };
        operator.restore(restored)?;
        operator.schedule();
        Ok(operator)
    }

    #[cold]
    #[inline(never)]
    fn restore(&mut self, restored: Stores<Sel::Key, A::Accumulator>) -> Result<(), TaskError> {
        let Self { windows, aggregate, panes, pages, .. } = self;
        for (start, store) in restored {
            let pane = windows.pane(start);
            // Panes of windows of another size, from before the job was changed, may meet in one pane.
            match panes.last_mut().filter(|(last, _)| *last == pane) {
                Some((_, merged)) => store.scan(|key, part| {
                    cancellation::check();
                    merged.load(key)?;
                    let whole = merged.get_or_insert_with(key, || aggregate.create_accumulator());
                    aggregate.merge(whole, part);
                    A::page_out(whole, key, pages)
                })?,
                None => panes.push((pane, store)),
            }
        }
        Ok(())
    }

    /// Does its part in an event of the chain: the panes are in the snapshot, each key of each as an entry of its own.
    fn keep(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        let Self { setup, panes, leaving, spare, pages, scan, deletion, .. } = self;
        pages.control(&setup.of, event)?;
        // Tidying and loading would move entries past the cursor.
        let is_scanning = scan.is_some() || deletion.is_some();
        if is_scanning && matches!(event, ChainEvent::Completed(_) | ChainEvent::Maintenance) {
            return Ok(());
        }
        if let ChainEvent::Sweep(sweeping) = event {
            sweeping.sweep(leaving.iter_mut());
            leaving.extract_if(.., |table| !table.is_swept()).for_each(|table| recycle(table, spare));
            if !is_scanning {
                sweeping.load(&mut || continue_loading(panes))?;
            }
        }
        event.keyed_parts(&setup.of, PANES, panes.iter_mut().map(|(pane, table)| (pane.start, table)))
    }

    /// Whether no window of a pane takes records any more.
    #[inline(always)]
    fn is_over(&self, pane: Pane, progress: i64) -> bool {
        self.windows.last_of_windows(pane.start).saturating_add(self.setup.allowed_lateness) <= progress
    }

    /// Takes in so many records, which all lie in one pane.
    #[inline(always)]
    fn take(&mut self, pane: Pane, rest: &mut Drain<'_, T>, count: usize) -> Result<(), TaskError> {
        if self.is_over(pane, self.progress) {
            self.results.late(self.setup.late.as_ref(), rest.take(count));
            return Ok(());
        }
        let fired = self.progress.max(self.fired.highest());
        if self.windows.windows(pane.start).next().is_some_and(|first| first.max_timestamp() <= fired) {
            return rest.take(count).try_for_each(|record| self.take_late(pane, record));
        }
        let Self { setup, panes, spare, pages, selector, aggregate, .. } = self;
        let table = open(panes, spare, pane, &setup.of.home)?;
        let mut left = count;
        while left > 0 {
            let part = left.min(table.batch_max());
            pacing::as_overhead(|| table.begin(rest.as_slice().get(..part).unwrap_or_default(), selector))?;
            if A::BUFFERS_RECORDS {
                pages.follow(table);
            }
            add(table, pages, selector, aggregate, rest, part)?;
            left -= part;
        }
        Ok(())
    }

    /// Takes in a record some of whose windows may have fired, and fires those again that still may.
    #[cold]
    #[inline(never)]
    fn take_late(&mut self, pane: Pane, record: T) -> Result<(), TaskError> {
        let progress = self.fired.of_key(Borrow::<Sel::Key>::borrow(&self.selector.key(&record)), self.progress);
        if self.is_over(pane, progress) {
            self.results.late(self.setup.late.as_ref(), std::iter::once(record));
            return Ok(());
        }
        self.fired.note_fired(self.windows.last_of_windows(pane.start).min(progress));
        let Self { setup, windows, selector, aggregate, emit, panes, spare, pages, watermark, results, .. } = self;
        let watermark = if setup.is_event_time() { progress.max(*watermark) } else { *watermark };
        let table = open(panes, spare, pane, &setup.of.home)?;
        table.begin(std::slice::from_ref(&record), selector)?;
        pages.follow(table);
        let (key, accumulator, _) = table.entry(&record, selector, |_| aggregate.create_accumulator());
        aggregate.add(accumulator, record);
        if pages.is_paging() {
            A::page_out(accumulator, key, pages)?;
        }
        let key = key.clone();
        let over = progress.saturating_sub(setup.allowed_lateness);
        let fired = windows.windows_after(pane.start, over).take_while(|window| window.max_timestamp() <= progress);
        for window in fired {
            let whole = gather(aggregate, &key, within(panes, &window), u64::MAX)?;
            attach_pages::<T, A>(&whole, pages);
            let context = WindowContext { window, watermark };
            results.emit(|out| emit(&key, &context, &whole, out))?;
        }
        Ok(())
    }

    /// Time has come to `progress`: fires the windows that have become complete, those that end first first, and forgets those
    /// that are over. Returns false if the slice has ended first.
    fn advance(&mut self, progress: i64) -> Result<bool, TaskError> {
        let mut burst = Burst::new();
        let windows = due(&self.windows, &mut starts(&self.panes), self.progress, progress);
        for window in windows {
            if self.fire(window, &mut burst)?.is_break() {
                return Ok(false);
            }
            self.progress = window.max_timestamp();
            self.fired.note_fired(self.progress);
        }
        self.progress = self.progress.max(progress);
        let Self { setup, windows, panes, leaving, spare, pages, deletion, fired, .. } = self;
        let is_over =
            |pane: &Pane| windows.last_of_windows(pane.start).saturating_add(setup.allowed_lateness) <= progress;
        let over = panes.partition_point(|(pane, _)| is_over(pane));
        let mut deleted = if pages.is_used() { 0 } else { over };
        for (_, table) in panes.iter().take(over).skip(deleted) {
            let delete: Visitor<'_, _, _, TaskError> = &mut |_, accumulator| {
                delete_pages::<T, A>(accumulator, pages)?;
                Ok(if burst.should_stop() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
            };
            if table.scan_from(deletion.get_or_insert_default(), delete)?.is_break() {
                break;
            }
            *deletion = None;
            deleted += 1;
        }
        for (pane, table) in panes.drain(..deleted) {
            // Within its allowed lateness, a window would fire again without these records.
            fired.note_fired(windows.last_of_windows(pane.start).saturating_add(setup.allowed_lateness));
            if table.is_swept() { leaving.push(table) } else { recycle(table, spare) }
        }
        Ok(deleted == over)
    }

    /// Fires a window, or the rest of it, until the slice ends.
    fn fire(&mut self, window: TimeWindow, burst: &mut Burst) -> Result<ControlFlow<()>, TaskError> {
        let Self { setup, aggregate, emit, panes, spare, pages, scan, progress, fired, watermark, results, .. } = self;
        let context = WindowContext { window, watermark: *watermark };
        let parts = within(panes, &window);
        let home = &setup.of.home;
        let start = |source| Scan { source, cursor: ScanCursor::default() };
        let Scan { source, mut cursor } = match scan.take() {
            Some(scan) => scan,
            None if parts.len() == 1 => start(Source::Pane),
            None if A::BUFFERS_RECORDS
                && (home.budget.has_spilled() || home.budget.used() > home.budget.limit() / 2) =>
            {
                start(Source::Keys(keys_of(parts, home)?))
            }
            None => {
                let mut merged = spare.pop().unwrap_or_else(|| KeyedStore::new(home));
                parts.iter().try_for_each(|(_, part)| merge::<T, _, _>(aggregate, &mut merged, part))?;
                start(Source::Merged(merged))
            }
        };
        let mut fire_key = |key: &Sel::Key, whole: &A::Accumulator| {
            if fired.of_key(key, *progress) < window.max_timestamp() {
                attach_pages::<T, A>(whole, pages);
                results.emit(|out| emit(key, &context, whole, out))?;
            }
            Ok::<_, TaskError>(if burst.should_stop() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        };
        let flow = match (&source, parts.first()) {
            (Source::Merged(table), _) | (Source::Pane, Some((_, table))) => table.scan_from(&mut cursor, fire_key)?,
            (Source::Pane, None) => ControlFlow::Continue(()),
            (Source::Keys(keys), _) => {
                let fire: Visitor<'_, _, u64, _> =
                    &mut |key, bits| fire_key(key, &gather(aggregate, key, parts, *bits)?);
                keys.scan_from(&mut cursor, fire)?
            }
        };
        if flow.is_break() {
            *scan = Some(Scan { source, cursor });
        } else if let Source::Merged(merged) = source {
            recycle(merged, spare);
        }
        Ok(flow)
    }

    #[inline(never)]
    fn act(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if let ChainEvent::Watermark(time) = event {
            self.watermark = self.watermark.max(*time);
        }
        if let Some(progress) = self.setup.progress(event).filter(|_| !self.firing.is_stopped()) {
            let is_done = self.advance(progress)?;
            self.results.flush()?;
            if is_done {
                self.schedule();
            } else {
                self.firing.stopped(event);
                if matches!(event, ChainEvent::Watermark(_)) {
                    return Ok(());
                }
            }
        }
        self.keep(event)?;
        if let ChainEvent::Snapshot(writer) = event {
            self.fired.save(writer, &self.setup.of, self.progress);
        }
        self.results.control(event)
    }

    /// Says when the next window is complete: in event time to whoever asks, in processing time to the clock, which comes back then.
    #[inline(never)]
    fn schedule(&self) {
        match next_end(&self.windows, &mut starts(&self.panes), self.progress) {
            next if self.setup.is_event_time() => self.results.waits_for(next),
            Some(last) => self.setup.clock.wake_at(last.saturating_add(1)),
            None => {}
        }
    }
}

/// Where each pane starts. Functions take this as a trait object, so that they are not compiled for each type of state.
fn starts<X>(panes: &[(Pane, X)]) -> impl Iterator<Item = i64> {
    panes.iter().map(|(pane, _)| pane.start)
}

/// The windows of these panes that end after `fired` and up to `progress`.
fn due(windows: &Panes, starts: &mut dyn Iterator<Item = i64>, fired: i64, progress: i64) -> Vec<TimeWindow> {
    let mut due: Vec<TimeWindow> = Vec::new();
    for start in starts {
        // Panes are in order, so windows of this one that were not met before end after those that were.
        let after = due.last().map_or(fired, TimeWindow::max_timestamp);
        due.extend(windows.windows_after(start, after).take_while(|window| window.max_timestamp() <= progress));
    }
    due
}

/// The last timestamp of the first window of these panes that ends after `fired`.
fn next_end(windows: &Panes, starts: &mut dyn Iterator<Item = i64>, fired: i64) -> Option<i64> {
    starts.filter_map(|start| Some(windows.windows_after(start, fired).next()?.max_timestamp())).min()
}

/// The store of a pane, made when there is none.
#[inline(never)]
fn open<'a, K: Key, V: Record>(
    panes: &'a mut Vec<Open<K, V>>,
    spare: &mut Vec<KeyedStore<K, V>>,
    pane: Pane,
    home: &StateHome,
) -> Result<&'a mut KeyedStore<K, V>, TaskError> {
    let at = panes.partition_point(|(other, _)| other.start < pane.start);
    if panes.get(at).is_none_or(|(other, _)| *other != pane) {
        panes.insert(at, (pane, spare.pop().unwrap_or_else(|| KeyedStore::new(home))));
        // Earlier panes get no more records, and would keep their memory.
        if home.budget.used() > home.budget.limit() / 2 {
            panes.iter_mut().try_for_each(|(_, store)| store.tidy())?;
        }
    }
    #[expect(clippy::indexing_slicing, reason = "found or inserted at this index")]
    Ok(&mut panes[at].1)
}

/// Does a step of the lazy restore of the first pane that has one. Returns whether there was one.
#[inline(never)]
fn continue_loading<K: Key, V: Record>(panes: &mut [Open<K, V>]) -> Result<bool, StateFileError> {
    for (_, store) in panes {
        if store.continue_loading()? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Adds so many records to the accumulators of their keys. In a function of its own, the loop has the registers for itself.
#[inline(never)]
fn add<T, Sel: KeySelector<T>, A: AggregateFunction<T>>(
    table: &mut KeyedStore<Sel::Key, A::Accumulator>,
    pages: &mut RecordPages,
    selector: &Sel,
    aggregate: &A,
    records: &mut Drain<'_, T>,
    count: usize,
) -> Result<(), TaskError> {
    for record in records.take(count) {
        cancellation::check();
        let (key, accumulator, _) = table.entry(&record, selector, |_| aggregate.create_accumulator());
        aggregate.add(accumulator, record);
        if A::BUFFERS_RECORDS && pages.is_paging() {
            A::page_out(accumulator, key, pages)?;
        }
    }
    Ok(())
}

/// Stands for the pane with this index in its window. Panes share bits if there are more than 64.
fn pane_bit(index: usize) -> u64 {
    1 << (index % 64)
}

/// The keys of these panes, each with the bits of the panes that have it.
#[inline(never)]
fn keys_of<K: Key, V: Record>(panes: &[Open<K, V>], home: &StateHome) -> Result<KeyedStore<K, u64>, TaskError> {
    let mut keys = KeyedStore::new(home);
    for (index, (_, pane)) in panes.iter().enumerate() {
        pane.scan(|key, _| {
            cancellation::check();
            keys.load(key).map(|()| *keys.get_or_insert_with(key, || 0) |= pane_bit(index))
        })?;
    }
    Ok(keys)
}

/// Merges the accumulators of one key in the panes with these bits.
#[inline(never)]
fn gather<T, K: Key, A: AggregateFunction<T>>(
    aggregate: &A,
    key: &K,
    panes: &mut [Open<K, A::Accumulator>],
    bits: u64,
) -> Result<A::Accumulator, TaskError> {
    let mut whole = aggregate.create_accumulator();
    for (_, (_, pane)) in panes.iter_mut().enumerate().filter(|(index, _)| bits & pane_bit(*index) != 0) {
        pane.peek(std::slice::from_ref(key), |_, part| aggregate.merge(&mut whole, part))?;
    }
    Ok(whole)
}

/// Adds the accumulators of a pane to those of the same keys.
fn merge<T, K: Key, A: AggregateFunction<T>>(
    aggregate: &A,
    merged: &mut KeyedStore<K, A::Accumulator>,
    pane: &KeyedStore<K, A::Accumulator>,
) -> Result<(), TaskError> {
    pane.scan(|key, part| {
        cancellation::check();
        merged.load(key)?;
        aggregate.merge(merged.get_or_insert_with(key, || aggregate.create_accumulator()), part);
        Ok(())
    })
}

/// Keeps the room of a store for a pane to come.
#[inline(never)]
fn recycle<K: Key, V: Record>(mut store: KeyedStore<K, V>, spare: &mut Vec<KeyedStore<K, V>>) {
    if spare.len() >= SPARE_TABLES {
        store.retire();
    } else if store.recycle() {
        spare.push(store);
    }
}

/// The panes of a window that have records in them.
fn within<'a, X>(panes: &'a mut [(Pane, X)], window: &TimeWindow) -> &'a mut [(Pane, X)] {
    let from = panes.partition_point(|(pane, _)| pane.start < window.start);
    let to = panes.partition_point(|(pane, _)| pane.start <= window.max_timestamp());
    panes.get_mut(from..to).unwrap_or_default()
}

impl<T, Sel, A, E, U> Output<T> for PaneOperator<T, Sel, A, E, U>
where
    T: Record,
    Sel: KeySelector<T>,
    A: AggregateFunction<T>,
    U: Send,
    E: FnMut(&Sel::Key, &WindowContext, &A::Accumulator, &mut Collector<'_, U>) -> Result<(), UserError> + Send,
{
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if let Some((mut earlier, _unsliced)) = self.firing.complete() {
            self.act(&mut earlier)?;
        }
        let mut times = mem::take(&mut self.times);
        self.setup.times(batch, self.progress.max(self.fired.highest()), &mut times);
        let open = self.panes.len();
        let mut records = batch.drain(..);
        let mut rest = times.as_slice();
        // Records come nearly in order: whole batches lie in one pane.
        while let Some(first) = rest.first() {
            let pane = self.windows.pane(*first);
            let run = pane.leading(rest);
            rest = rest.get(run..).unwrap_or_default();
            if self.windows.windows(pane.start).next().is_none() {
                // Between two windows.
                records.by_ref().take(run).for_each(drop);
            } else {
                self.take(pane, &mut records, run)?;
            }
        }
        drop(records);
        self.times = times;
        if self.panes.len() != open {
            self.schedule();
        }
        self.results.flush()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        Firing::sequence(self, |operator| &mut operator.firing, event, Self::act)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.results.finish()
    }
}
