//! Records that a reader would pass over, because the log does not go on where it was left.

use std::fmt;
use std::ops::Range;

use super::{Position, Reset, Start, TopicPartition};
use crate::error::{Error, Failure};

/// Why reading a partition cannot go on at its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset that would have been read next.
    pub offset: i64,
    /// The offsets that the log has.
    pub log: Range<i64>,
    /// What became of the records.
    pub cause: Cause,
}

/// What became of records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// They were deleted before they were read, by the topic's retention for example.
    Deleted,
    /// The log was cut off and written anew. Its records are others than those that were read, from this position on if the broker says so.
    Rewritten(Option<Position>),
}

impl Gap {
    /// Judges a position that the partition's leader has refused. `common` is how far its log has the records that were read.
    pub(super) fn new(partition: TopicPartition, offset: i64, common: Option<Position>, log: Range<i64>) -> Self {
        let cause = if offset < log.start { Cause::Deleted } else { Cause::Rewritten(common) };
        Self { partition, offset, log, cause }
    }

    /// What becomes of the records that the log has when reading goes on all the same, for people.
    pub(super) fn price(&self, reset: Reset) -> String {
        let Range { start, end } = self.log;
        match (reset, self.cause) {
            (Reset::Latest, Cause::Rewritten(Some(common))) => {
                format!("up to {} records of the partition are skipped", (end - common.offset.max(start)).max(0))
            }
            (Reset::Latest, _) => format!("up to {} records of the partition are skipped", end - start),
            (_, Cause::Rewritten(None)) => {
                format!("up to {} records are read a second time", self.offset.min(end) - start)
            }
            _ => "each record that is now in the partition is read once".to_owned(),
        }
    }

    /// Where reading goes on all the same, unless the consumer has to fail.
    pub(super) fn bridge(self, reset: Reset) -> Result<Start, Error> {
        match (reset, self.cause) {
            (Reset::Fail, _) => Err(Error::GiveUp(Failure::Gap(Box::new(self)))),
            (Reset::Latest, _) => Ok(Start::Latest),
            // What lies before was read.
            (Reset::Earliest, Cause::Rewritten(Some(common))) if common.offset >= self.log.start => {
                Ok(Start::At(common))
            }
            (Reset::Earliest, _) => Ok(Start::Earliest),
        }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { partition, offset, log, cause } = self;
        match cause {
            Cause::Deleted => {
                let (count, start) = (log.start - offset, log.start);
                write!(
                    f,
                    "up to {count} records of the partition {partition} were deleted before they were read: the next \
                     offset to read is {offset}, but the oldest remaining offset is {start}"
                )
            }
            Cause::Rewritten(common) => {
                write!(f, "the partition {partition} was read up to the offset {offset}, and its log ")?;
                match common {
                    Some(common) => write!(f, "now has different records from offset {} on", common.offset)?,
                    None => f.write_str("does not have these records")?,
                }
                write!(f, " (it ends at offset {}): the log was truncated, or restored from an older copy", log.end)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_reading_goes_on_behind_a_gap() {
        let common = Position { epoch: Some(3), ..Position::new(50) };
        let table = [
            // Offset, what the log has in common with what was read, the log; where `earliest` goes on.
            (10, None, 20..90, Start::Earliest, "up to 10 records"),
            (10, Some(common), 20..90, Start::Earliest, "up to 10 records"),
            (80, Some(common), 20..90, Start::At(common), "different records from offset 50 on (it ends at offset 90)"),
            (95, Some(common), 60..90, Start::Earliest, "different records from offset 50 on"),
            (95, None, 0..90, Start::Earliest, "does not have these records (it ends at offset 90)"),
        ];
        for (offset, common, log, earliest, text) in table {
            let partition = TopicPartition { topic: "orders".into(), partition: 1 };
            let gap = Gap::new(partition, offset, common, log);
            assert!(gap.to_string().contains(text), "{gap}");
            assert_eq!(gap.clone().bridge(Reset::Earliest).unwrap(), earliest, "{gap}");
            assert_eq!(gap.clone().bridge(Reset::Latest).unwrap(), Start::Latest, "{gap}");
            assert!(matches!(gap.bridge(Reset::Fail), Err(Error::GiveUp(Failure::Gap(_)))));
        }
    }

    #[test]
    fn records_that_are_left_out_or_read_twice_are_counted() {
        for (offset, common, earliest, latest) in [
            (10, None, "read once", "up to 70 records of the partition are skipped"),
            (80, Some(Position::new(50)), "read once", "up to 40 records of the partition are skipped"),
            (80, None, "up to 60 records are read a second time", "up to 70 records of the partition are skipped"),
        ] {
            let gap = Gap::new(TopicPartition { topic: "orders".into(), partition: 1 }, offset, common, 20..90);
            assert!(gap.price(Reset::Earliest).contains(earliest), "{gap}");
            assert_eq!(gap.price(Reset::Latest), latest, "{gap}");
        }
    }
}
