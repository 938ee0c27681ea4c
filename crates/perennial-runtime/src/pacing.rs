//! Bounds work by time.
//!
//! A task calls its chain in [`Slice`]s of about 5 ms. Between slices it checks for commands and back-pressure, and the other tasks
//! of the slot run. An operator that is not done when its slice ends calls [`leave_unfinished`], and continues at
//! [`ChainEvent::Resume`](crate::ChainEvent::Resume). Until then the task reads no input and takes no snapshot.
//!
//! The current slice is thread-local: operators anywhere in a chain need it, and a thread runs one chain at a time. Outside a slice,
//! as under a test's standing clock, operators do all their work at once.

mod call_cost;
mod firing;
mod sliced;
mod window;

use std::cell::Cell;
use std::time::{Duration, Instant};

pub(crate) use self::call_cost::CallCost;
pub(crate) use self::firing::{Burst, Firing};
pub use self::sliced::Sliced;
pub(crate) use self::sliced::Slicer;
pub(crate) use self::window::Window;

/// Target duration of a slice.
pub(crate) const SLICE: Duration = Duration::from_millis(5);

/// The slice that this thread is in.
#[derive(Debug, Clone, Copy)]
struct Current {
    deadline: Instant,
    /// Whether operators measure their calls. Reading the clock costs a quick chain several percent.
    is_timed: bool,
    /// Time that smaller slices would not save.
    overhead: Duration,
    state_reads: Duration,
    /// An exchange or a sink thread takes no more batches.
    is_full: bool,
    is_unfinished: bool,
}

thread_local! {
    static CURRENT: Cell<Option<Current>> = const { Cell::new(None) };
}

fn update(change: impl FnOnce(&mut Current)) {
    if let Some(mut current) = CURRENT.get() {
        change(&mut current);
        CURRENT.set(Some(current));
    }
}

/// One slice of work on this thread.
pub(crate) struct Slice {
    started: Instant,
}

/// How long some work has taken.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Took {
    pub(crate) total: Duration,
    /// The part that smaller slices would not save.
    pub(crate) overhead: Duration,
    /// The part of the overhead that was spent reading state. Unlike the rest, it grows with the size of a large batch.
    pub(crate) state_reads: Duration,
}

impl Took {
    /// The time without the overhead.
    pub(crate) fn cost(self) -> Duration {
        self.total.saturating_sub(self.overhead)
    }
}

/// How a slice went.
pub(crate) struct SliceEnd {
    pub(crate) now: Instant,
    pub(crate) took: Took,
    pub(crate) is_unfinished: bool,
}

impl Slice {
    pub(crate) fn begin(now: Instant, is_timed: bool) -> Self {
        let (deadline, overhead, state_reads) = (now + SLICE, Duration::ZERO, Duration::ZERO);
        CURRENT.set(Some(Current { deadline, is_timed, overhead, state_reads, is_full: false, is_unfinished: false }));
        Self { started: now }
    }

    pub(crate) fn end(self) -> SliceEnd {
        let now = Instant::now();
        let state_reads = CURRENT.get().map_or(Duration::ZERO, |current| current.state_reads);
        let took = Took { total: now.saturating_duration_since(self.started), overhead: overhead(), state_reads };
        SliceEnd { now, took, is_unfinished: is_unfinished() }
    }
}

impl Drop for Slice {
    fn drop(&mut self) {
        CURRENT.set(None);
    }
}

/// While it lives, operators do all their work at once.
pub(crate) struct Unsliced(Option<Current>);

impl Unsliced {
    pub(crate) fn begin() -> Self {
        Self(CURRENT.take())
    }
}

impl Drop for Unsliced {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}

/// Whether an operator should stop: the time is up, the output is full, or an operator behind it has stopped.
pub(crate) fn should_yield() -> bool {
    CURRENT.get().is_some_and(|current| current.is_full || current.is_unfinished || Instant::now() >= current.deadline)
}

/// Whether an operator has stopped in this slice.
pub(crate) fn is_unfinished() -> bool {
    CURRENT.get().is_some_and(|current| current.is_unfinished)
}

/// Asks the task for a [`ChainEvent::Resume`](crate::ChainEvent::Resume).
pub(crate) fn leave_unfinished() {
    update(|current| current.is_unfinished = true);
}

/// Reports that an end of the chain takes no more batches.
pub(crate) fn output_is_full() {
    update(|current| current.is_full = true);
}

/// Runs `work` and counts its time as overhead. For reads of state on disk, which are cheaper per record in large batches.
#[inline(always)]
pub(crate) fn as_overhead<R>(work: impl FnOnce() -> R) -> R {
    let started = start_timing();
    let result = work();
    if let Some(time) = started.map(|started| started.elapsed()) {
        add_overhead(time);
        update(|current| current.state_reads += time);
    }
    result
}

/// Whether this thread is in a slice.
pub(crate) fn is_active() -> bool {
    CURRENT.get().is_some()
}

/// The time, if this slice is timed.
fn start_timing() -> Option<Instant> {
    CURRENT.get().is_some_and(|current| current.is_timed).then(Instant::now)
}

fn overhead() -> Duration {
    CURRENT.get().map_or(Duration::ZERO, |current| current.overhead)
}

fn add_overhead(time: Duration) {
    update(|current| current.overhead += time);
}

/// How many records take a target time. Begins with one, and at most doubles from call to call.
#[derive(Debug)]
pub(crate) struct Pace {
    target: Duration,
    records: usize,
}

impl Pace {
    pub(crate) fn new(target: Duration) -> Self {
        Self { target, records: 1 }
    }

    pub(crate) fn records(&self) -> usize {
        self.records
    }

    /// So many records took this long.
    pub(crate) fn measured(&mut self, records: usize, took: Took) {
        if records > 0 {
            // A call that is mostly overhead must not shrink as if all its time were the excess.
            let overhead = if took.cost() > self.target { took.overhead } else { Duration::ZERO };
            let fit = (records as f64 * (self.target + overhead).div_duration_f64(took.cost() + overhead)) as usize;
            self.records = fit.clamp(1, self.records.max(records.saturating_mul(2)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn micros(us: u64) -> Took {
        Took { total: Duration::from_micros(us), ..Took::default() }
    }

    /// Sizes of successive slices when a record takes so many microseconds.
    fn sizes(pace: &mut Pace, each_us: u64, count: usize) -> Vec<usize> {
        let next = |_| {
            pace.measured(pace.records(), micros(each_us * pace.records() as u64));
            pace.records()
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn slices_double_up_to_the_target_and_shrink_at_once() {
        let mut pace = Pace::new(SLICE);
        assert_eq!(sizes(&mut pace, 0, 3), [2, 4, 8]);
        assert_eq!(sizes(&mut pace, 300, 3), [16, 16, 16]);
        pace.measured(1, micros(1));
        assert_eq!(pace.records(), 16, "a short batch is no reason to shrink");
        assert_eq!(sizes(&mut pace, 100_000, 2), [1, 1]);
    }

    #[test]
    fn a_slice_reports_its_state_reads_as_part_of_its_overhead() {
        let (slice, time) = (Slice::begin(Instant::now(), true), Duration::from_millis(1));
        as_overhead(|| std::thread::sleep(time));
        let took = slice.end().took;
        assert!(took.state_reads >= time && took.state_reads == took.overhead, "{took:?}");
    }

    #[test]
    fn operators_yield_only_within_a_slice() {
        leave_unfinished();
        assert!(!should_yield());
        let slice = Slice::begin(Instant::now(), false);
        leave_unfinished();
        assert!(should_yield());
        let unsliced = Unsliced::begin();
        assert!(!should_yield());
        drop(unsliced);
        assert!(slice.end().is_unfinished && !should_yield());
    }
}
