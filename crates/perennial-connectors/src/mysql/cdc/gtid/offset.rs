//! Positions on a server without GTIDs.
//!
//! A transaction gets a substitute GTID, whose number is made of its file and offset. A position is then the set of all lower numbers,
//! so states and snapshot ranges need no second form.

use std::fmt;

use super::{Gtid, GtidSet};
use crate::cdc::CdcError;
use crate::mysql::cdc::unreadable;

/// No real GTID can have this tag. Checkpoints store it.
const TAG: &str = "(file)";

/// A file exceeds `max_binlog_size` by its last transaction, which can have many gigabytes.
const OFFSET_BITS: u32 = 40;

/// A point in the binary log of one server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::mysql::cdc) struct FileOffset {
    /// The server's UUID.
    pub(in crate::mysql::cdc) server: u128,
    /// The number in the file's name.
    pub(in crate::mysql::cdc) file: u64,
    pub(in crate::mysql::cdc) offset: u64,
}

impl FileOffset {
    pub(in crate::mysql::cdc) fn new(server: u128, name: &str, offset: u64) -> Result<Self, CdcError> {
        let file = name.rsplit('.').next().and_then(|number| number.parse().ok());
        let file = file.filter(|file| *file <= u64::MAX >> OFFSET_BITS);
        Ok(Self {
            server,
            file: file.ok_or_else(|| unreadable(format!("`{name}` is not a supported file name")))?,
            offset,
        })
    }

    /// Where a transaction begins. None for a real GTID.
    pub(in crate::mysql::cdc) fn of(Gtid { origin: (server, tag), number }: &Gtid) -> Option<Self> {
        (tag == TAG).then(|| Self { server: *server, file: number >> OFFSET_BITS, offset: number % (1 << OFFSET_BITS) })
    }

    /// The point before which the set has all transactions. None for real GTIDs.
    pub(in crate::mysql::cdc) fn end_of(set: &GtidSet) -> Option<Self> {
        let (origin, intervals) = set.intervals.first_key_value()?;
        Self::of(&Gtid { origin: origin.clone(), number: intervals.first()?.1 })
    }

    /// Of the transaction that begins here.
    pub(in crate::mysql::cdc) fn gtid(self) -> Gtid {
        Gtid { origin: (self.server, TAG.to_owned()), number: self.file << OFFSET_BITS | self.offset }
    }

    /// Adds all transactions before this point.
    pub(in crate::mysql::cdc) fn add_earlier_to(self, set: &mut GtidSet) {
        let Gtid { origin, number } = self.gtid();
        set.add(&origin, 0, number.saturating_sub(1));
    }

    /// All transactions before this point.
    pub(in crate::mysql::cdc) fn earlier(self) -> GtidSet {
        let mut set = GtidSet::default();
        self.add_earlier_to(&mut set);
        set
    }
}

impl fmt::Display for FileOffset {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "offset {} of file {:06}", self.offset, self.file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_contains_the_transactions_before_it() {
        let at = |name, offset| FileOffset::new(7, name, offset).unwrap();
        let position = at("db.bin.000012", 500).earlier();
        assert_eq!(FileOffset::end_of(&position), Some(at("db.bin.000012", 500)));
        assert!(position.contains(&at("b.000011", 5 << 32).gtid()) && position.contains(&at("b.000012", 499).gtid()));
        assert!(!position.contains(&at("b.000012", 500).gtid()) && !position.contains(&at("b.000013", 4).gtid()));
        assert_eq!(FileOffset::end_of(&GtidSet::parse("7:1-5").unwrap()), None);
        assert!(FileOffset::new(7, "b.99999999", 4).is_err());
    }
}
