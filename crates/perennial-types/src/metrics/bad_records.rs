//! Counts of the records that a job has dropped, skipped or rejected.

use std::fmt;
use std::iter::Sum;
use std::ops::Add;

use serde::{Deserialize, Serialize};

use super::{FUTURE_TIMESTAMPS, INVALID_FIELDS, OperatorMetrics, REJECTED_ROWS, SEND_ERRORS, TaskMetrics};

/// How many records were not processed as usual, by cause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
#[non_exhaustive]
pub struct BadRecordCounts {
    /// Records that were dropped because they arrived behind the watermark.
    pub late: u64,
    /// Records that a source could not read, and skipped or passed on as errors.
    pub unreadable: u64,
    /// Records that a sink skipped because its server refused them.
    pub unwritable: u64,
    /// Rows in the rejects table of a SQL job, without the late ones.
    pub rejected: u64,
    /// Records whose timestamp was too far ahead of the clock to advance the watermark. They are not dropped.
    pub future: u64,
    /// Fields that `ignore-parse-errors` has read as null. Their rows are not dropped.
    pub invalid_fields: u64,
}

impl BadRecordCounts {
    /// Whether every count is 0.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The records that are missing from the job's results.
    pub fn dropped(&self) -> u64 {
        [self.late, self.unreadable, self.unwritable, self.rejected].into_iter().fold(0, u64::saturating_add)
    }
}

impl OperatorMetrics {
    /// The operator's bad records since its task started.
    pub fn bad_records(&self) -> BadRecordCounts {
        let count = |name| self.own_value(name).unwrap_or_default() as u64;
        BadRecordCounts {
            late: self.late_records_dropped,
            unreadable: self.records_in_errors,
            unwritable: count(SEND_ERRORS),
            rejected: count(REJECTED_ROWS),
            future: count(FUTURE_TIMESTAMPS),
            invalid_fields: count(INVALID_FIELDS),
        }
    }
}

impl TaskMetrics {
    /// The bad records of all its operators.
    pub fn bad_records(&self) -> BadRecordCounts {
        self.operators.iter().map(OperatorMetrics::bad_records).sum()
    }
}

impl Add for BadRecordCounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            late: self.late.saturating_add(other.late),
            unreadable: self.unreadable.saturating_add(other.unreadable),
            unwritable: self.unwritable.saturating_add(other.unwritable),
            rejected: self.rejected.saturating_add(other.rejected),
            future: self.future.saturating_add(other.future),
            invalid_fields: self.invalid_fields.saturating_add(other.invalid_fields),
        }
    }
}

impl Sum for BadRecordCounts {
    fn sum<I: Iterator<Item = Self>>(counts: I) -> Self {
        counts.fold(Self::default(), Add::add)
    }
}

/// The counts above 0, such as `3 late records dropped, 1 record rejected`.
impl fmt::Display for BadRecordCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            (self.late, "late record", "dropped"),
            (self.unreadable, "unreadable record", "skipped"),
            (self.unwritable, "record", "skipped by a sink"),
            (self.rejected, "record", "rejected"),
            (self.future, "timestamp", "too far in the future"),
            (self.invalid_fields, "invalid field", "read as null"),
        ];
        for (index, (count, noun, outcome)) in counts.into_iter().filter(|(count, ..)| *count > 0).enumerate() {
            let (comma, plural) = (if index > 0 { ", " } else { "" }, if count == 1 { "" } else { "s" });
            write!(f, "{comma}{count} {noun}{plural} {outcome}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_counts_above_zero_are_named_and_only_missing_records_are_dropped() {
        let counts = BadRecordCounts { late: 3, rejected: 1, future: 2, invalid_fields: 9, ..Default::default() };
        let expected = "3 late records dropped, 1 record rejected, 2 timestamps too far in the future, \
            9 invalid fields read as null";
        assert_eq!((counts.to_string().as_str(), counts.dropped()), (expected, 4));
        assert_eq!([counts, counts].into_iter().sum::<BadRecordCounts>().dropped(), 8);
    }
}
