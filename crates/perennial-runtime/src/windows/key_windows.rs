//! The open windows of one key in a [`WindowOperator`](super::WindowOperator).
//!
//! The operator scans a key's windows for each record and timer. If a key has many, such as sessions behind a stalled watermark, those
//! that are not in use are parked in an index. The order of the list decides in which order sessions merge, so parking preserves it.

use perennial_types::heap::allocation;
use perennial_types::layout::{Shape, Types, kept};
use perennial_types::{DecodeError, Record};

use super::TimeWindow;
use super::parked::{ParkedIndex, Position};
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
    /// In the slots of the index.
    windows: Vec<Open<A, S>>,
    index: ParkedIndex,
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
        let mut next = match &self.parked {
            Some(parked) => parked.index.next_looks(),
            None => NEVER,
        };
        for open in &self.open {
            let other = open.next_looks(ends);
            next = Both { event: next.event.min(other.event), processing: next.processing.min(other.processing) };
        }
        next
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
            if let Some(rank) = parked.index.find(*window) {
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
        while let Some(parked) = &self.parked
            && let Some(rank) = parked.index.last_touching(window)
        {
            self.unpark(rank, ends);
        }
        for _ in 0..self.open.iter().filter(|open| open.window.intersects(window)).count() {
            let Some(rank) = self.parked.as_ref().and_then(|parked| parked.index.last_rank()) else { return };
            self.unpark(rank, ends);
        }
    }

    /// Removes the windows that are over at `time`, after [`select_due`](Self::select_due).
    pub(super) fn remove_over(&mut self, time: i64, ends: Ends) -> impl Iterator<Item = Open<A, S>> {
        if let Some(parked) = &mut self.parked {
            let mut open = self.open.iter();
            parked.index.open_ranks.retain(|_| open.next().is_some_and(|open| ends.of(&open.window) > time));
        }
        self.open.extract_if(.., move |open| ends.of(&open.window) <= time)
    }

    /// Ensures that `open` has the windows that have a timer, or are over, at `time`.
    pub(super) fn select_due(&mut self, domain: Domain, time: i64, ends: Ends) {
        self.park_unless(ends, |open| *open.next_looks(ends).of(domain) <= time);
        while let Some(parked) = &mut self.parked
            && let Some(rank) = parked.index.first_due(domain, time)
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
    #[inline(never)]
    fn park(&mut self, ends: Ends, is_needed: &dyn Fn(&Open<A, S>) -> bool) {
        let Parked { windows, index } = &mut **self
            .parked
            .get_or_insert_with(|| Box::new(Parked { windows: Vec::new(), index: ParkedIndex::default() }));
        index.resize_ranks(self.open.len());
        if self.open.len() <= SCANNED_MAX {
            return;
        }
        let mut ranks = std::mem::take(&mut index.open_ranks).into_iter();
        for open in std::mem::take(&mut self.open) {
            let Some(rank) = ranks.next() else { break };
            if is_needed(&open) {
                index.open_ranks.push(rank);
                self.open.push(open);
            } else {
                index.insert(rank, open.window, &open.next_looks(ends));
                windows.push(open);
            }
        }
        if windows.is_empty() {
            self.parked = None;
        }
    }

    #[cold]
    #[inline(never)]
    fn unpark(&mut self, rank: u64, ends: Ends) {
        let Some(Parked { windows, index }) = self.parked.as_deref_mut() else { return };
        let Some(slot) = index.remove_slot(rank) else { return };
        let open = windows.swap_remove(slot);
        self.open.insert(index.reopen(rank, open.window, &open.next_looks(ends)), open);
        if windows.is_empty() {
            self.parked = None;
        } else if windows.len() < windows.capacity() / 4 {
            windows.shrink_to_fit();
        }
    }

    /// Calls `each` with all windows, in the order that they would have without parking.
    fn for_each<'a>(&'a self, each: &mut dyn FnMut(&'a Open<A, S>)) {
        let Some(Parked { windows, index }) = self.parked.as_deref() else { return self.open.iter().for_each(each) };
        for position in index.order(self.open.len()) {
            let open = match position {
                Position::Open(at) => self.open.get(at),
                Position::Parked(slot) => windows.get(slot),
            };
            if let Some(open) = open {
                each(open);
            }
        }
    }
}

/// Heap memory of a list of windows.
#[inline(never)]
fn list_bytes<A: Record, S: Record>(windows: &Vec<Open<A, S>>) -> usize {
    let mut bytes = allocation(windows.capacity() * size_of::<Open<A, S>>());
    for Open { contents, trigger, timers, .. } in windows {
        bytes +=
            contents.heap_bytes() + trigger.heap_bytes() + timers.event.heap_bytes() + timers.processing.heap_bytes();
    }
    bytes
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
        let parked = self.parked.as_deref();
        list_bytes(&self.open) + parked.map_or(0, |parked| list_bytes(&parked.windows) + parked.index.heap_bytes())
    }

    fn encode(&self, out: &mut Vec<u8>) {
        let parked_count = self.parked.as_deref().map_or(0, |parked| parked.windows.len());
        ((self.open.len() + parked_count) as u32).encode(out);
        self.for_each(&mut |Open { window, contents, trigger, timers }| {
            window.encode(out);
            contents.encode(out);
            trigger.encode(out);
            timers.event.encode(out);
            timers.processing.encode(out);
        });
    }

    #[inline(never)]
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
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    fn add_session(open: &mut Vec<Open<(), ()>>, mut window: TimeWindow) {
        while let Some(at) = open.iter().position(|open| open.window.intersects(&window)) {
            window = window.cover(&open.swap_remove(at).window);
        }
        open.push(Open { window, contents: None, trigger: (), timers: Timers::default() });
    }

    proptest! {
        #![proptest_config(seeded(256))]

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
                let mut all = Vec::new();
                windows.for_each(&mut |open| all.push(open.window));
                prop_assert!(all.into_iter().eq(plain.iter().map(|open| open.window)));
            }
        }
    }
}
