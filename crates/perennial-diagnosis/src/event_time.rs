//! Why windows give nothing: event time that stands still, is of another unit, or has gone on before the records came.

use perennial_types::metrics::{NEXT_EVENT_TIMER, NO_WATERMARK, OperatorMetrics, SILENT_SPLITS};
use perennial_types::utc;

use super::tasks::{Task, Vertex, own, subtasks};
use super::{Cause, new_cause, span};

/// Milliseconds that event time may differ between subtasks, or be ahead of the clock, and be well.
const SLACK_MS: i64 = 10_000;

/// The same for the clock of another machine, and for times of the next minutes.
const AHEAD_MS: i64 = 600_000;

/// A year.
const YEAR_MS: i64 = 365 * 86_400_000;

/// 1990: no event that somebody counts is older.
const OLDEST_MS: i64 = 20 * YEAR_MS;

/// All of them, the most important first. `late` is the cause about late records.
pub(super) fn causes(vertices: &[Vertex<'_>], late: Option<Cause>, now_ms: u64) -> Vec<Cause> {
    let now_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
    let seen = vertices.iter().flat_map(|vertex| &vertex.tasks).map(|task| task.metrics().output_watermark);
    let furthest = seen.filter(|time| is_time(*time)).max();
    let of_clock = furthest.and_then(|time| unit(time, now_ms).or_else(|| ahead(time, now_ms)));
    let is_misread = of_clock.as_ref().is_some_and(|cause| cause.kind == "time-unit");
    let waits = if is_misread { None } else { wait(vertices) };
    of_clock.into_iter().chain(late).chain(waits).collect()
}

/// Whether a watermark says how far event time is: there is one, and the input goes on.
pub(super) fn is_time(watermark: i64) -> bool {
    watermark != NO_WATERMARK && watermark != i64::MAX
}

/// Whether a time is further ahead of the clock than the clocks of two machines differ.
pub(super) fn is_ahead(time: i64, now_ms: u64) -> bool {
    time > i64::try_from(now_ms).unwrap_or(i64::MAX).saturating_add(AHEAD_MS)
}

/// Timestamps in seconds, microseconds or nanoseconds.
fn unit(time: i64, now_ms: i64) -> Option<Cause> {
    let is_near = |ms: i64| (OLDEST_MS..now_ms.saturating_add(YEAR_MS)).contains(&ms);
    let (unit, mend) = if is_near(time.saturating_mul(1000)) {
        ("seconds", "multiply the timestamps by 1000")
    } else if is_near(time / 1000) {
        ("microseconds", "divide the timestamps by 1000")
    } else if is_near(time / 1_000_000) {
        ("nanoseconds", "divide the timestamps by 1,000,000")
    } else {
        return None;
    };
    let cause = format!("Event time is at {}: the timestamps are {unit}, not milliseconds.", utc(time));
    Some(new_cause("time-unit", cause, format!("In the timestamp assigner, {mend}.")))
}

/// A time in the future has moved event time.
fn ahead(time: i64, now_ms: i64) -> Option<Cause> {
    let ahead = u64::try_from(time.saturating_sub(now_ms)).ok().filter(|_| is_ahead(time, now_ms.unsigned_abs()))?;
    let cause = format!(
        "Event time is {} ahead of the clock, at {}: records have times in the future.",
        span(ahead),
        utc(time)
    );
    let next = "Filter out records with future timestamps before timestamps are assigned. If event time is ahead by \
        whole hours, check the time zone.";
    Some(new_cause("future", cause, next))
}

/// An operator with windows or timers that wait for event time, in one subtask.
struct Waiting<'a> {
    vertex: usize,
    operator: &'a OperatorMetrics,
    /// When the first is over.
    until: i64,
}

/// Why the first window or timer does not fire.
fn wait(vertices: &[Vertex<'_>]) -> Option<Cause> {
    vertices.iter().enumerate().find_map(|(at, vertex)| {
        let waiting = vertex.operators().filter_map(|operator| {
            let until = own(operator, NEXT_EVENT_TIMER) as i64;
            (until != 0).then_some(Waiting { vertex: at, operator, until })
        });
        why(vertices, &waiting.min_by_key(|one| one.operator.input_watermark)?)
    })
}

fn why(vertices: &[Vertex<'_>], waiting: &Waiting<'_>) -> Option<Cause> {
    let watermark = waiting.operator.input_watermark;
    let window = vertices.get(waiting.vertex)?.name_of(waiting.operator);
    let idleness =
        "Add `.with_idleness(timeout)` to the watermark strategy: event time then advances without idle inputs.";
    let (at, behind) = last(vertices, waiting.vertex, watermark);
    let input = vertices.get(at)?;
    let name = input.name();
    if !behind.is_empty() {
        let who = subtasks(&behind, &name);
        let verb = if behind.len() == 1 { "holds" } else { "hold" };
        if behind.iter().all(|task| task.is_quiet() || task.metrics().output_watermark == NO_WATERMARK) {
            let cause = format!(
                "{who} {verb} back the watermark without emitting records, so the operator \
                {window} waits."
            );
            return Some(new_cause("idle-input", cause, idleness));
        }
        let cause = format!(
            "{who} {verb} back the watermark with older records than the other subtasks, so the operator \
                {window} waits."
        );
        return Some(new_cause("old-input", cause, "Wait until the older records are read."));
    }
    let silent = input.operators().map(|one| own(one, SILENT_SPLITS)).sum::<f64>();
    if silent > 0.0 {
        let cause = format!(
            "{silent} of the partitions or splits of {name} are idle and hold back the watermark, so the operator \
             {window} waits."
        );
        return Some(new_cause("idle-input", cause, idleness));
    }
    let is_quiet = input.tasks.iter().all(Task::is_quiet);
    if watermark == NO_WATERMARK {
        let cause = format!(
            "The operator {window} has records and gets no watermarks, so its windows and timers \
            never fire."
        );
        let next = "Call `assign_timestamps_and_watermarks` after the source, with `for_bounded_out_of_orderness`; \
            `pipeline.auto-watermark-interval` must not be 0.";
        return (!is_quiet).then(|| new_cause("no-watermarks", cause, next));
    }
    let (until, now) = (utc(waiting.until), utc(watermark));
    if is_quiet {
        let cause = format!(
            "{window} waits for event time {until}, but the watermark stays at {now} because no more records arrive."
        );
        let next =
            "Only a later record advances the watermark: send records regularly, or use processing-time windows.";
        return Some(new_cause("open-window", cause, next));
    }
    let has_far_to_go = waiting.until.saturating_sub(watermark) > SLACK_MS;
    let cause =
        format!("{window} has emitted nothing yet: its first window ends at {until}, and event time is at {now}.");
    let next = "Wait, or have the window fire earlier with a trigger.";
    (waiting.operator.records_out == 0 && has_far_to_go).then(|| new_cause("open-window", cause, next))
}

/// The vertex that event time comes from for this one, and those of its subtasks that are behind the others and are waited for.
fn last<'a>(vertices: &'a [Vertex<'a>], mut at: usize, watermark: i64) -> (usize, Vec<Task<'a>>) {
    let mut is_behind = false;
    // The graph has no circles, so this is its longest path at most.
    for _ in 0..vertices.len() {
        let Some(inputs) = vertices.get(at).map(|vertex| &vertex.inputs).filter(|inputs| !inputs.is_empty()) else {
            break;
        };
        let of = |input: &usize| vertices.get(*input).into_iter().flat_map(|vertex| &vertex.tasks);
        let time = |task: &Task<'_>| task.metrics().output_watermark;
        let first = inputs.iter().flat_map(of).map(time).filter(|time| *time != i64::MAX).max().unwrap_or(NO_WATERMARK);
        // One that is marked as idle may be further behind than the watermark.
        let is_last = |task: &Task<'_>| {
            time(task) < first.saturating_sub(SLACK_MS) && time(task) >= watermark.saturating_sub(SLACK_MS)
        };
        let slowest = inputs.iter().min_by_key(|input| of(input).map(time).min().unwrap_or(i64::MAX));
        let Some(next) = slowest.copied() else { break };
        at = next;
        let behind: Vec<Task<'a>> = of(&next).copied().filter(is_last).collect();
        if of(&next).count() != behind.len() && !behind.is_empty() {
            return (at, behind);
        }
        // All its subtasks are alike: whoever is before them knows why.
        is_behind |= !behind.is_empty();
    }
    let all = vertices.get(at).map(|vertex| vertex.tasks.clone()).filter(|_| is_behind);
    (at, all.unwrap_or_default())
}
