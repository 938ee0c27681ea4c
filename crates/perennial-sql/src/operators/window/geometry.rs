//! Which windows a time belongs to, and when they are complete.

use perennial::Record;
use perennial_sql_expr::{Value, Zone};
use perennial_sql_planner::calls::{Window, WindowKind};

/// Times and durations up to this many milliseconds can be added a few times without overflow.
const MILLIS_MAX: u64 = 1 << 60;

/// Why a row cannot be placed in time.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TimeError {
    #[error("the event time of a row is null: filter such rows with IS NOT NULL")]
    Null,
    #[error(
        "a deletion in the versioned table has no event time, so the temporal join cannot tell which rows are \
         earlier: declare the table's WATERMARK for a METADATA column, such as 'timestamp' of Kafka or 'op_ts' of change \
         capture. To keep the job's state and let such deletions apply to earlier rows too, set \
         execution.state-recovery.accept-inexact-output=true"
    )]
    UntimedDeletion,
    #[error("a time or duration of {0} ms is out of range for a window")]
    OutOfRange(i64),
}

pub(super) fn in_range(millis: i64) -> Result<i64, TimeError> {
    if millis.unsigned_abs() <= MILLIS_MAX { Ok(millis) } else { Err(TimeError::OutOfRange(millis)) }
}

/// The milliseconds of a time attribute.
pub(crate) fn event_time(value: &Value) -> Result<i64, TimeError> {
    in_range(value.as_millis().ok_or(TimeError::Null)?)
}

/// The other functions of this module rely on this check.
pub(super) fn check(window: &Window) -> Result<(), TimeError> {
    [window.size, window.offset, step(window)].into_iter().try_for_each(|millis| in_range(millis).map(drop))
}

/// A window or a pane in local time, without its end. Those that are complete earlier sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Record)]
pub(super) struct Bounds {
    pub(super) end: i64,
    pub(super) start: i64,
}

impl Bounds {
    pub(super) fn new(start: i64, size: i64) -> Self {
        Self { end: start + size, start }
    }

    /// Appends `window_start`, `window_end` and `window_time`.
    pub(super) fn append_columns(self, zone: &Zone, row: &mut Vec<Value>) {
        row.extend([self.start, self.end, zone.to_instant(self.end - 1)].map(Value::timestamp));
    }
}

/// The distance between the ends of successive windows.
fn step(window: &Window) -> i64 {
    match window.kind {
        WindowKind::Hop(step) | WindowKind::Cumulate(step) => step,
        WindowKind::Tumble | WindowKind::Session => window.size,
    }
}

fn floor(time: i64, unit: i64, offset: i64) -> i64 {
    time - (time - offset).rem_euclid(unit)
}

/// The longest duration that no window boundary cuts.
pub(super) fn pane_size(window: &Window) -> i64 {
    fn gcd(a: i64, b: i64) -> i64 {
        if b == 0 { a } else { gcd(b, a % b) }
    }
    gcd(window.size, step(window))
}

pub(super) fn pane(window: &Window, pane_size: i64, time: i64) -> Bounds {
    Bounds::new(floor(time, pane_size, window.offset), pane_size)
}

/// The first window that ends after `time`. It starts after `time` too if that falls between two hopping windows.
pub(super) fn first_window(window: &Window, time: i64) -> Bounds {
    let Window { kind, size, offset } = *window;
    match kind {
        WindowKind::Tumble => Bounds::new(floor(time, size, offset), size),
        WindowKind::Hop(slide) => Bounds::new(floor(time - size, slide, offset) + slide, size),
        WindowKind::Cumulate(step) => {
            Bounds { start: floor(time, size, offset), end: floor(time, step, offset) + step }
        }
        WindowKind::Session => Bounds::new(time, size),
    }
}

/// The windows that contain `time`, by ascending end.
pub(super) fn windows(window: &Window, time: i64) -> impl Iterator<Item = Bounds> {
    std::iter::successors(Some(first_window(window, time)), |previous| Some(first_window(window, previous.end)))
        .take_while(move |bounds| bounds.start <= time)
}

/// The first window that contains `time` and is not complete at `watermark`.
pub(super) fn first_open_window(window: &Window, time: i64, zone: &Zone, watermark: i64) -> Option<Bounds> {
    let is_open = |bounds: Bounds| zone.window_deadline(bounds.end) > watermark;
    let first = first_window(window, time);
    let nth = |index: i64| first_window(window, time + index * step(window));
    if is_open(first) {
        return (first.start <= time).then_some(first);
    }
    // A binary search, since a late row can be in millions of windows.
    let mut candidates = 1..window.size / step(window) + 1;
    while !candidates.is_empty() {
        let middle = candidates.start.midpoint(candidates.end);
        candidates = if is_open(nth(middle)) { candidates.start..middle } else { middle + 1..candidates.end };
    }
    Some(nth(candidates.start)).filter(|bounds| bounds.start <= time)
}
