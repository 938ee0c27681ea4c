//! `PERCENTILE`, over a multiset of numbers or of pairs of number and frequency.
//!
//! Each percentage has a cursor in the multiset. A change moves it past a few entries, so no result needs a scan of the group.

use std::ops::ControlFlow::{Break, Continue};

use perennial_sql_expr::{DataType, Value, decimal};

use super::multisets::Multisets;
use super::numeric;

/// How many numbers `count` occurrences of an entry stand for.
fn weight(entry: &Value, count: i64) -> i128 {
    let frequency = if let Value::List(pair) = entry { Value::at(pair, 1).as_int().unwrap_or_default() } else { 1 };
    i128::from(frequency) * i128::from(count)
}

fn number(entry: &Value, scale: u8) -> f64 {
    match entry {
        Value::List(pair) => number(Value::at(pair, 0), scale),
        Value::Decimal(number) => decimal::to_f64(*number, scale),
        _ => numeric::float(entry),
    }
}

fn wide_integer(value: Option<&Value>) -> i128 {
    if let Some(Value::Decimal(number)) = value { *number } else { 0 }
}

/// A place in the multiset. Its entry need not be there.
struct Cursor {
    entry: Value,
    /// The weight of all lesser entries.
    below: i128,
}

impl Cursor {
    /// Moves to the entry that has the number with this rank, counted from 1.
    fn seek(&mut self, rank: i128, set: i64, sets: &Multisets) {
        let below = &mut self.below;
        let found = if rank <= *below {
            sets.scan_below(set, self.entry.clone(), &mut |entry, count| {
                *below -= weight(entry, count);
                if *below < rank { Break(()) } else { Continue(()) }
            })
        } else {
            sets.scan_from(set, self.entry.clone(), &mut |entry, count| {
                if *below + weight(entry, count) >= rank {
                    return Break(());
                }
                *below += weight(entry, count);
                Continue(())
            })
        };
        self.entry = found.unwrap_or_default();
    }
}

/// The value of an accumulator: the weight of all entries, then the entry and the weight below it for each cursor.
struct Cursors {
    total: i128,
    cursors: Vec<Cursor>,
}

impl Cursors {
    fn of(value: &Value, count: usize) -> Self {
        let parts = if let Value::List(parts) = value { parts.as_slice() } else { &[] };
        let cursor = |index| Cursor {
            entry: Value::at(parts, 2 * index + 1).clone(),
            below: wide_integer(parts.get(2 * index + 2)),
        };
        Self { total: wide_integer(parts.first()), cursors: (0..count).map(cursor).collect() }
    }

    fn into_value(self) -> Value {
        let cursors = self.cursors.into_iter().flat_map(|cursor| [cursor.entry, Value::Decimal(cursor.below)]);
        Value::List([Value::Decimal(self.total)].into_iter().chain(cursors).collect())
    }
}

/// The rank at or before a percentage of `total` numbers, and the share of the next rank in the result.
fn position(percentage: f64, total: i128) -> (i128, f64) {
    let position = percentage * (total - 1) as f64 + 1.0;
    ((position as i128).min(total), position.fract())
}

/// Moves the cursors after `count` occurrences of `entry` were added to the multiset, or removed if it is negative.
pub(super) fn update(value: &mut Value, percentages: &[f64], entry: &Value, count: i64, set: i64, sets: &Multisets) {
    let (mut state, change) = (Cursors::of(value, percentages.len()), weight(entry, count));
    state.total += change;
    for (cursor, percentage) in state.cursors.iter_mut().zip(percentages) {
        if *entry < cursor.entry {
            cursor.below += change;
        }
        if state.total > 0 {
            cursor.seek(position(*percentage, state.total).0, set, sets);
        }
    }
    *value = state.into_value();
}

/// Interpolates between the two nearest numbers, which have `scale` if they are decimals.
pub(super) fn result(
    value: &Value,
    percentages: &[f64],
    scale: u8,
    ty: &DataType,
    set: i64,
    sets: &Multisets,
) -> Value {
    let Cursors { total, cursors } = Cursors::of(value, percentages.len());
    if total <= 0 {
        return Value::Null;
    }
    let mut results = cursors.into_iter().zip(percentages).map(|(mut cursor, percentage)| {
        let (rank, share) = position(*percentage, total);
        let lower = number(&cursor.entry, scale);
        if share == 0.0 {
            return Value::Float(lower);
        }
        cursor.seek(rank + 1, set, sets);
        let upper = number(&cursor.entry, scale);
        Value::Float(if lower == upper { lower } else { (1.0 - share) * lower + share * upper })
    });
    if matches!(ty, DataType::Array(_)) { Value::List(results.collect()) } else { results.next().unwrap_or_default() }
}
