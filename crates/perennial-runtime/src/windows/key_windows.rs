//! The open windows of one key in a [`WindowOperator`](super::WindowOperator).
//!
//! The operator scans a key's windows for each record and timer. If a key has many, such as sessions behind a stalled watermark, those
//! that are not in use are parked in an index.

use std::collections::{BTreeMap, BTreeSet};

use perennial_types::heap::{allocation, btree};
use perennial_types::layout::{Shape, Types, kept};
use perennial_types::{DecodeError, Record};

use super::TimeWindow;
use super::trigger::{Both, Domain, Timers};

/// Most windows of a key that are scanned.
const SCANNED_MAX: usize = if cfg!(test) { 2 } else { 256 };

/// No time to look at a key.
const NEVER: Both<i64> = Both { event: i64::MAX, processing: i64::MAX };

/// The look of a key that was read from a file. The queue has an entry for it that is early enough.
pub(super) const UNKNOWN: i64 = i64::MIN;

/// One window of one key.
#[derive(Clone)]
pub(super) struct Open<A, S> {
    pub(super) window: TimeWindow,
    /// Nothing when it has been purged.
    pub(super) contents: Option<A>,
    pub(super) trigger: S,
    pub(super) timers: Timers,
}

impl<A, S> Open<A, S> {
    /// Gives a session other bounds. Its timers were set for the former ones.
    pub(super) fn reshape(&mut self, window: TimeWindow) {
        self.window = window;
        self.timers.event.clear();
        self.timers.processing.clear();
    }

    /// When its next timer is due, or it is over.
    #[inline]
    fn next_looks(&self, ends: Ends) -> Both<i64> {
        let mut next = Both {
            event: self.timers.event.first_time().unwrap_or(i64::MAX),
            processing: self.timers.processing.first_time().unwrap_or(i64::MAX),
        };
        let end = if ends.is_event_time { &mut next.event } else { &mut next.processing };
        *end = ends.of(&self.window).min(*end);
        next
    }
}

/// When the windows of an operator are dropped.
#[derive(Clone, Copy)]
pub(super) struct Ends {
    pub(super) is_event_time: bool,
    pub(super) allowed_lateness: i64,
}

impl Ends {
    /// When a window is dropped, in the time it is of.
    #[inline]
    pub(super) fn of(self, window: &TimeWindow) -> i64 {
        if self.is_event_time { window.max_timestamp().saturating_add(self.allowed_lateness) } else { window.end }
    }
}

/// The windows of one key.
#[derive(Clone)]
pub(super) struct KeyWindows<A, S> {
    /// The windows that are not parked.
    pub(super) open: Vec<Open<A, S>>,
    /// Never empty.
    parked: Option<Box<Parked<A, S>>>,
    /// When the operator looks at this key next, in event and in processing time; `i64::MAX` when it does not. Not encoded: see
    /// [`UNKNOWN`].
    pub(super) looks: Both<i64>,
}

#[derive(Clone)]
struct Parked<A, S> {
    windows: BTreeMap<TimeWindow, Open<A, S>>,
    by_look: Both<BTreeSet<(i64, TimeWindow)>>,
}

impl<A, S> Default for KeyWindows<A, S> {
    fn default() -> Self {
        Self { open: Vec::new(), parked: None, looks: NEVER }
    }
}

impl<A, S> KeyWindows<A, S> {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && !self.has_parked()
    }

    pub(super) fn has_parked(&self) -> bool {
        self.parked.is_some()
    }

    /// When the next timer is due, or the next window is over.
    #[inline]
    pub(super) fn next_looks(&self, ends: Ends) -> Both<i64> {
        let first = |looks: &BTreeSet<(i64, TimeWindow)>| looks.first().map_or(i64::MAX, |(time, _)| *time);
        let parked = self.parked.as_deref().map_or(NEVER, |Parked { by_look, .. }| Both {
            event: first(&by_look.event),
            processing: first(&by_look.processing),
        });
        self.open.iter().map(|open| open.next_looks(ends)).fold(parked, |next, other| Both {
            event: next.event.min(other.event),
            processing: next.processing.min(other.processing),
        })
    }

    /// Times by which the operator's queues are certain to return this key. Valid while the windows are unchanged.
    #[inline]
    pub(super) fn queued_looks(&self, ends: Ends) -> Both<i64> {
        let Both { event, processing } = self.looks;
        if event == UNKNOWN || processing == UNKNOWN { self.next_looks(ends) } else { self.looks.clone() }
    }

    /// Ensures that `open` has the existing ones of these sorted windows.
    #[inline]
    pub(super) fn select(&mut self, windows: &[TimeWindow], ends: Ends) {
        self.park_unless(ends, |open| windows.binary_search(&open.window).is_ok());
        if self.has_parked() {
            windows.iter().for_each(|window| self.unpark(*window, ends));
        }
    }

    /// Ensures that `open` has the sessions that touch a window.
    #[inline]
    pub(super) fn select_sessions(&mut self, window: &TimeWindow, ends: Ends) {
        self.park_unless(ends, |open| open.window.intersects(window));
        while let Some(parked) = &self.parked
            && let Some((&last, _)) =
                parked.windows.range(..=TimeWindow { start: window.end, end: i64::MAX }).next_back()
            && last.intersects(window)
        {
            self.unpark(last, ends);
        }
    }

    /// Ensures that `open` has the windows that have a timer, or are over, at `time`.
    pub(super) fn select_due(&mut self, domain: Domain, time: i64, ends: Ends) {
        self.park_unless(ends, |open| *open.next_looks(ends).of(domain) <= time);
        while let Some(parked) = &mut self.parked
            && let Some(&(_, window)) = parked.by_look.of(domain).first().filter(|(look, _)| *look <= time)
        {
            self.unpark(window, ends);
        }
    }

    #[inline]
    fn park_unless(&mut self, ends: Ends, is_needed: impl Fn(&Open<A, S>) -> bool) {
        if self.open.len() > SCANNED_MAX {
            self.park(ends, &is_needed);
        }
    }

    #[cold]
    fn park(&mut self, ends: Ends, is_needed: &dyn Fn(&Open<A, S>) -> bool) {
        for open in std::mem::take(&mut self.open) {
            // Sessions that were restored from overlapping windows can grow to the same bounds.
            if is_needed(&open) || self.parked.as_ref().is_some_and(|it| it.windows.contains_key(&open.window)) {
                self.open.push(open);
                continue;
            }
            let empty = || Box::new(Parked { windows: BTreeMap::new(), by_look: Both::default() });
            let parked = self.parked.get_or_insert_with(empty);
            let looks = open.next_looks(ends);
            parked.by_look.event.insert((looks.event, open.window));
            parked.by_look.processing.insert((looks.processing, open.window));
            parked.windows.insert(open.window, open);
        }
    }

    #[cold]
    fn unpark(&mut self, window: TimeWindow, ends: Ends) {
        let Some(parked) = &mut self.parked else { return };
        let Some(open) = parked.windows.remove(&window) else { return };
        let looks = open.next_looks(ends);
        parked.by_look.event.remove(&(looks.event, window));
        parked.by_look.processing.remove(&(looks.processing, window));
        self.parked.take_if(|parked| parked.windows.is_empty());
        self.open.push(open);
    }

    fn parked_count(&self) -> usize {
        self.parked.as_ref().map_or(0, |parked| parked.windows.len())
    }

    fn all(&self) -> impl Iterator<Item = &Open<A, S>> {
        self.parked.iter().flat_map(|parked| parked.windows.values()).chain(&self.open)
    }
}

impl<A: Record, S: Record> Record for KeyWindows<A, S> {
    const FIXED_BYTES: Option<usize> = None;
    const STATE_PARTS: usize = A::STATE_PARTS;

    fn shape(types: &mut Types) -> Shape {
        let contents = Shape::Option(Box::new(kept::<A>(types)));
        let timers = <Vec<i64>>::shape(types);
        let window = [TimeWindow::shape(types), contents, S::shape(types), timers.clone(), timers];
        Shape::List(Box::new(Shape::Tuple(window.into())))
    }

    fn heap_bytes(&self) -> usize {
        let parked = self.parked.as_deref().map_or(0, |Parked { windows, .. }| {
            btree(windows.len(), size_of::<(TimeWindow, Open<A, S>)>())
                + 2 * btree(windows.len(), size_of::<(i64, TimeWindow)>())
        });
        let owned = self.all().map(|Open { contents, trigger, timers, .. }| {
            contents.heap_bytes() + trigger.heap_bytes() + timers.event.heap_bytes() + timers.processing.heap_bytes()
        });
        allocation(self.open.capacity() * size_of::<Open<A, S>>()) + parked + owned.sum::<usize>()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        ((self.open.len() + self.parked_count()) as u32).encode(out);
        for Open { window, contents, trigger, timers } in self.all() {
            window.encode(out);
            contents.encode(out);
            trigger.encode(out);
            timers.event.encode(out);
            timers.processing.encode(out);
        }
    }

    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        // Most keys have one window, and a `Vec` would allocate for four.
        let mut open = Vec::with_capacity(1);
        for _ in 0..u32::decode(input)? {
            let (window, contents, trigger) = (Record::decode(input)?, Record::decode(input)?, Record::decode(input)?);
            let timers = Timers { event: Record::decode(input)?, processing: Record::decode(input)? };
            open.push(Open { window, contents, trigger, timers });
        }
        Ok(Self { open, parked: None, looks: Both { event: UNKNOWN, processing: UNKNOWN } })
    }
}
