//! What checkpoints store, and whether a server can continue from it.

use std::fmt;
use std::sync::Arc;

use perennial::Record;
use serde::Deserialize;

use super::column_type::ColumnType;
use super::unlogged::Versions;
use crate::cdc::{CdcError, Ranges, ReaderState};

/// A position in the write-ahead log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Record)]
pub(super) struct Lsn(pub(super) u64);

impl Lsn {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (high, low) = text.split_once('/')?;
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        Some(Self(half(high)? << 32 | half(low)?))
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

/// Rows share LSNs, so a position inside a transaction counts its changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Record)]
pub(super) struct Position {
    /// All transactions that committed before it have been read.
    pub(super) lsn: Lsn,
    /// So many changes to the table have been read of the transaction that commits at `lsn`.
    pub(super) changes: u64,
}

/// The state of one table. Each batch has a copy, so its large parts are shared.
#[derive(Clone, Record)]
pub(super) struct State {
    pub(super) table: Arc<TableIdentity>,
    /// `None` if the source reads only a snapshot.
    pub(super) log: Option<Arc<LogIdentity>>,
    pub(super) position: Position,
    pub(super) ranges: Ranges<Lsn>,
    /// Empty in the state of release 0.1.4.
    pub(super) versions: Arc<Versions>,
}

impl ReaderState for State {
    fn is_snapshot_complete(&self) -> bool {
        self.ranges.is_complete()
    }

    fn is_past_snapshot(&self) -> bool {
        self.ranges.is_passed()
    }

    fn is_in_transaction(&self) -> bool {
        self.position.changes > 0
    }

    fn has_position_of(&self, other: &Self) -> bool {
        self.position == other.position
    }

    fn trust(&mut self, verified: &Self) {
        (self.table, self.versions) = (Arc::clone(&verified.table), Arc::clone(&verified.versions));
    }
}

impl State {
    /// Records that all transactions before `lsn` have been read.
    pub(super) fn reach(&mut self, lsn: Lsn) {
        self.position = self.position.max(Position { lsn, changes: 0 });
        self.ranges.forget_if(|snapshot| self.position.lsn >= *snapshot);
    }

    /// The log before this position has contributed to the emitted rows.
    pub(super) fn horizon(&self) -> Lsn {
        let streamed = Lsn(self.position.lsn.0 + u64::from(self.position.changes > 0));
        streamed.max(self.ranges.last_position().copied().unwrap_or_default())
    }
}

#[derive(Clone, Record)]
pub(super) struct LogIdentity {
    pub(super) system: String,
    pub(super) timeline: u32,
    /// See [`super::publication::version`].
    pub(super) publication: String,
}

/// The log is silent about most DDL, so the source compares these catalog entries instead.
#[derive(Clone, Record, Deserialize)]
pub(super) struct TableIdentity {
    pub(super) oid: u32,
    /// The columns that the job reads, followed by those of the primary key.
    pub(super) columns: Vec<Column>,
    pub(super) key: Vec<KeyColumn>,
    pub(super) partitions: Vec<Partition>,
}

#[derive(Clone, Record, Deserialize)]
pub(super) struct Column {
    pub(super) name: String,
    /// Differs after the column was dropped and added again.
    pub(super) number: i32,
    pub(super) ty: ColumnType,
}

#[derive(Clone, PartialEq, Record, Deserialize)]
pub(super) struct KeyColumn {
    pub(super) name: String,
    collation: u32,
}

#[derive(Clone, Record, Deserialize)]
pub(super) struct Partition {
    pub(super) oid: u32,
    /// Changes when it is truncated, rewritten or attached again. `None` while only the log has mentioned it.
    pub(super) version: Option<String>,
}

impl Partition {
    /// A version begins with the number of the file. That is at first the OID, or 0 for a partition that has partitions.
    fn has_first_file(&self) -> bool {
        let file = self.version.as_ref().and_then(|version| version.split('/').next()?.parse().ok());
        file == Some(self.oid) || file == Some(0)
    }

    /// The rest of its version: the transactions that attached it and its ancestors.
    fn attachments(&self) -> Option<&str> {
        Some(self.version.as_ref()?.split_once('/')?.1)
    }
}

pub(super) fn changed_column(name: &str) -> CdcError {
    CdcError::Gap(format!("the column `{name}` was dropped, renamed or given another type"))
}

impl TableIdentity {
    /// Whether the catalog has shown this partition before.
    fn knows(&self, partition: &Partition) -> bool {
        self.partitions.iter().any(|it| it.oid == partition.oid && it.version.is_some())
    }

    /// The same, unless it has been detached and attached again since.
    pub(super) fn knows_attachment(&self, partition: &Partition) -> bool {
        self.partitions.iter().any(|it| it.oid == partition.oid && it.attachments() == partition.attachments())
    }

    /// Checks that the table is still the one whose rows were emitted.
    pub(super) fn check(&self, now: &Self, skips_truncates: bool) -> Result<(), CdcError> {
        if self.oid != now.oid {
            return Err(CdcError::Gap("the table was dropped or replaced".to_owned()));
        }
        if self.key != now.key {
            return Err(CdcError::Gap("the primary key has changed".to_owned()));
        }
        // A wider integer gives each partition a new file, with the same rows.
        let mut expects_new_files = false;
        for column in &now.columns {
            let Some(before) = self.columns.iter().find(|before| before.name == column.name) else { continue };
            if before.number != column.number || !before.ty.keeps_text(column.ty) {
                return Err(changed_column(&column.name));
            }
            expects_new_files |= before.ty.needs_rewrite(column.ty);
        }
        let remains = |known: &Partition| {
            let is_same = |it: &Partition| {
                known.version == it.version || (expects_new_files && known.attachments() == it.attachments())
            };
            now.partitions.iter().any(|it| it.oid == known.oid && (known.version.is_none() || is_same(it)))
        };
        // A new partition has no version to compare with, so it must still have its first file.
        let is_intact =
            |partition: &Partition| expects_new_files || partition.has_first_file() || self.knows(partition);
        if !(skips_truncates || (self.partitions.iter().all(remains) && now.partitions.iter().all(is_intact))) {
            return Err(CdcError::Truncated("a partition was dropped, detached, truncated or rewritten".to_owned()));
        }
        Ok(())
    }
}

/// Where a server left `timeline`, according to its timeline history file.
pub(super) fn fork(history: &str, timeline: u32) -> Option<Lsn> {
    history.lines().find_map(|line| {
        let mut words = line.split_whitespace();
        words.next().filter(|parent| parent.parse() == Ok(timeline))?;
        Lsn::parse(words.next()?)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_history_names_the_forks_of_its_ancestors() {
        let history = "1\t0/3000158\tno recovery target specified\n\n3\t1A/F0\tno recovery target specified\n";
        assert_eq!([1, 2, 3].map(|it| fork(history, it)), [Some(Lsn(0x300_0158)), None, Some(Lsn(0x1A_0000_00F0))]);
        assert_eq!(Lsn(0x1A_0000_00F0).to_string(), "1A/F0");
    }
}
