//! Recognizes the time bounds of an interval join.

use perennial_sql_expr::{DataType, Expr};

use super::stream::Stream;
use crate::physical::{JoinStrategy, Time};
use crate::plan::exprs::{self, Bounds};

/// Removes the conditions that bound the difference of two time attributes, if they do so in both directions.
pub(super) fn extract(conditions: &mut Vec<Expr>, left: &Stream, right: &Stream) -> Option<JoinStrategy> {
    let found: Vec<_> = conditions.iter().filter_map(|condition| time_bounds(condition, left, right)).collect();
    let (times, lower, upper) = found.iter().find_map(|(times, _)| {
        let same_times = found.iter().filter(|(other, _)| other == times);
        let bounds = same_times.fold(Bounds::default(), |all, (_, bounds)| all.intersect(*bounds));
        Some((*times, bounds.lower?, bounds.upper?))
    })?;
    conditions.retain(|condition| time_bounds(condition, left, right).is_none_or(|(other, _)| other != times));
    if lower > upper {
        conditions.insert(0, exprs::boolean(false));
    }
    Some(JoinStrategy::Interval(times.0, times.1, lower..=upper.max(lower)))
}

/// The two clocks that a condition compares, and its bounds on the left one minus the right one.
fn time_bounds(condition: &Expr, left: &Stream, right: &Stream) -> Option<((Time, Time), Bounds)> {
    exprs::comparisons(condition).into_iter().find_map(|(a, name, b)| {
        let (a, a_offset) = shifted_column(a)?;
        let (b, b_offset) = shifted_column(b)?;
        let times = (left.time(a)?, right.time(b.checked_sub(left.tree.width())?)?);
        let same_clock = (times.0 == Time::Processing) == (times.1 == Time::Processing);
        same_clock.then_some((times, Bounds::of(name, b_offset.checked_sub(a_offset)?)?))
    })
}

/// A column and the constant milliseconds that are added to it.
fn shifted_column(expr: &Expr) -> Option<(usize, i64)> {
    let is_interval = |expr: &Expr| expr.ty == DataType::IntervalMillis;
    let (time, shift) = match exprs::as_call(expr) {
        Some(("+", [time, shift] | [shift, time])) if is_interval(shift) => (time, exprs::constant(shift)?),
        Some(("-", [time, shift])) if is_interval(shift) => (time, exprs::constant(shift)?.checked_neg()?),
        _ => return Some((expr.as_column()?, 0)),
    };
    let (column, offset) = shifted_column(time)?;
    Some((column, offset.checked_add(shift)?))
}
