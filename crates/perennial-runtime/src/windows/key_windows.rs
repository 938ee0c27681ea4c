//! The open windows of one key in a [`WindowOperator`](super::WindowOperator).
//!
//! The operator scans a key's windows for each record and timer. If a key has many, such as sessions behind a stalled watermark, those
//! that are not in use are parked in an index. The order of the list decides in which order sessions merge, so parking preserves it.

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
    /// By rank, which ascends with the position in the list of all windows.
    windows: BTreeMap<u64, Open<A, S>>,
    by_window: BTreeSet<(TimeWindow, u64)>,
    by_look: Both<BTreeSet<(i64, u64)>>,
    /// The rank of each position in `open`, as of the last selection.
    open_ranks: Vec<u64>,
}

impl<A, S> Parked<A, S> {
    fn last_rank(&self) -> Option<u64> {
        self.windows.keys().next_back().copied()
    }

    /// Follows `open`, which has grown or shrunk at its end.
    fn resize_ranks(&mut self, len: usize) {
        self.open_ranks.truncate(len);
        let next = self.last_rank().max(self.open_ranks.last().copied()).map_or(0, |last| last + 1);
        self.open_ranks.extend((next..).take(len - self.open_ranks.len()));
    }
}

impl<A, S> Default for KeyWindows<A, S> {
    fn default() -> Self {
        Self { open: Vec::new(), parked: None, looks: NEVER }
    }
}

impl<A, S> KeyWindows<A, S> {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty() && self.parked.is_none()
    }

    /// When the next timer is due, or the next window is over.
    #[inline(always)]
    pub(super) fn next_looks(&self, ends: Ends) -> Both<i64> {
        let first = |looks: &BTreeSet<(i64, u64)>| looks.first().map_or(i64::MAX, |(time, _)| *time);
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
        for window in windows {
            let Some(parked) = &self.parked else { return };
            if let Some(&(_, rank)) = parked.by_window.range((*window, 0)..=(*window, u64::MAX)).next() {
                self.unpark(rank, ends);
            }
        }
    }

    /// Ensures that `open` has the sessions that touch a window, and those that `swap_remove` moves to their positions.
    #[inline]
    pub(super) fn select_sessions(&mut self, window: &TimeWindow, ends: Ends) {
        self.park_unless(ends, |open| open.window.intersects(window));
        if self.parked.is_some() {
            self.unpark_sessions(window, ends);
        }
    }

    #[cold]
    fn unpark_sessions(&mut self, window: &TimeWindow, ends: Ends) {
        let bound = (TimeWindow { start: window.end, end: i64::MAX }, u64::MAX);
        while let Some(parked) = &self.parked
            && let Some(&(last, rank)) = parked.by_window.range(..=bound).next_back()
            && last.intersects(window)
        {
            self.unpark(rank, ends);
        }
        for _ in 0..self.open.iter().filter(|open| open.window.intersects(window)).count() {
            let Some(rank) = self.parked.as_ref().and_then(|parked| parked.last_rank()) else { return };
            self.unpark(rank, ends);
        }
    }

    /// Removes the windows that are over at `time`, after [`select_due`](Self::select_due).
    pub(super) fn remove_over(&mut self, time: i64, ends: Ends) -> impl Iterator<Item = Open<A, S>> {
        if let Some(parked) = &mut self.parked {
            let mut open = self.open.iter();
            parked.open_ranks.retain(|_| open.next().is_some_and(|open| ends.of(&open.window) > time));
        }
        self.open.extract_if(.., move |open| ends.of(&open.window) <= time)
    }

    /// Ensures that `open` has the windows that have a timer, or are over, at `time`.
    pub(super) fn select_due(&mut self, domain: Domain, time: i64, ends: Ends) {
        self.park_unless(ends, |open| *open.next_looks(ends).of(domain) <= time);
        while let Some(parked) = &mut self.parked
            && let Some(&(_, rank)) = parked.by_look.of(domain).first().filter(|(look, _)| *look <= time)
        {
            self.unpark(rank, ends);
        }
    }

    #[inline]
    fn park_unless(&mut self, ends: Ends, is_needed: impl Fn(&Open<A, S>) -> bool) {
        if self.open.len() > SCANNED_MAX || self.parked.is_some() {
            self.park(ends, &is_needed);
        }
    }

    #[cold]
    fn park(&mut self, ends: Ends, is_needed: &dyn Fn(&Open<A, S>) -> bool) {
        let parked = self.parked.get_or_insert_with(|| {
            Box::new(Parked {
                windows: BTreeMap::new(),
                by_window: BTreeSet::new(),
                by_look: Both::default(),
                open_ranks: Vec::new(),
            })
        });
        parked.resize_ranks(self.open.len());
        if self.open.len() <= SCANNED_MAX {
            return;
        }
        for (rank, open) in std::mem::take(&mut parked.open_ranks).into_iter().zip(std::mem::take(&mut self.open)) {
            if is_needed(&open) {
                parked.open_ranks.push(rank);
                self.open.push(open);
                continue;
            }
            let looks = open.next_looks(ends);
            parked.by_look.event.insert((looks.event, rank));
            parked.by_look.processing.insert((looks.processing, rank));
            parked.by_window.insert((open.window, rank));
            parked.windows.insert(rank, open);
        }
        self.parked.take_if(|parked| parked.windows.is_empty());
    }

    #[cold]
    fn unpark(&mut self, rank: u64, ends: Ends) {
        let Some(parked) = &mut self.parked else { return };
        let Some(open) = parked.windows.remove(&rank) else { return };
        let looks = open.next_looks(ends);
        parked.by_look.event.remove(&(looks.event, rank));
        parked.by_look.processing.remove(&(looks.processing, rank));
        parked.by_window.remove(&(open.window, rank));
        let position = parked.open_ranks.partition_point(|other| *other < rank);
        parked.open_ranks.insert(position, rank);
        self.open.insert(position, open);
        self.parked.take_if(|parked| parked.windows.is_empty());
    }

    fn parked_count(&self) -> usize {
        self.parked.as_ref().map_or(0, |parked| parked.windows.len())
    }

    /// All windows, in the order that they would have without parking.
    fn all(&self) -> impl Iterator<Item = &Open<A, S>> {
        let ranks = self.parked.as_ref().map_or(&[][..], |parked| &parked.open_ranks);
        let mut parked = self.parked.iter().flat_map(|parked| &parked.windows).peekable();
        let mut open = ranks.iter().chain(std::iter::repeat(&u64::MAX)).zip(&self.open).peekable();
        std::iter::from_fn(move || {
            let earlier = parked.next_if(|(rank, _)| open.peek().is_none_or(|(other, _)| rank < other));
            earlier.or_else(|| open.next()).map(|(_, open)| open)
        })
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
            btree(windows.len(), size_of::<(u64, Open<A, S>)>())
                + btree(windows.len(), size_of::<(TimeWindow, u64)>())
                + 2 * btree(windows.len(), size_of::<(i64, u64)>())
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn add_session(open: &mut Vec<Open<(), ()>>, mut window: TimeWindow) {
        while let Some(at) = open.iter().position(|open| open.window.intersects(&window)) {
            window = window.cover(&open.swap_remove(at).window);
        }
        open.push(Open { window, contents: None, trigger: (), timers: Timers::default() });
    }

    proptest! {
        #[test]
        fn parking_bounds_the_scan_and_keeps_the_order(steps in prop::collection::vec((0i64..500, 0i64..8), 0..200)) {
            let ends = Ends { is_event_time: true, allowed_lateness: 0 };
            let mut windows = KeyWindows::default();
            let mut plain = Vec::<Open<(), ()>>::new();
            for (start, gap) in steps {
                if gap == 0 {
                    windows.select_due(Domain::Event, start / 4, ends);
                    windows.remove_over(start / 4, ends).for_each(drop);
                    plain.retain(|open| ends.of(&open.window) > start / 4);
                } else {
                    let window = TimeWindow { start, end: start + gap };
                    windows.select_sessions(&window, ends);
                    add_session(&mut windows.open, window);
                    add_session(&mut plain, window);
                }
                prop_assert!(windows.open.len() <= SCANNED_MAX + 6);
                prop_assert!(windows.all().map(|open| open.window).eq(plain.iter().map(|open| open.window)));
            }
        }
    }
}
