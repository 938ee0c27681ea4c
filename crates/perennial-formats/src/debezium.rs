//! Changes of rows in databases, as Debezium reports them.

mod envelope;
mod record;
mod row_kind;
mod unavailable;

use serde::{Deserialize, Serialize};

pub use row_kind::RowKind;
pub use unavailable::UnavailableValue;

/// A change of a row: what Debezium puts into a message. `Json<Debezium<Order>>` reads it, whether its schema is in the message or not.
///
/// `T` has the columns that the job needs. An update or deletion has the whole row in `before` only if the database keeps it: PostgreSQL does with
/// `REPLICA IDENTITY FULL`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "envelope::Message<T>")]
pub struct Debezium<T> {
    /// The row before the change; `None` for one that is new.
    pub before: Option<T>,
    /// The row after the change; `None` for one that was deleted.
    pub after: Option<T>,
    /// What happened to it.
    pub op: DebeziumOp,
    /// Where it is.
    pub source: DebeziumSource,
    /// When Debezium saw the change, in milliseconds since 1970. The database made it at the time in `source`.
    pub ts_ms: Option<i64>,
}

/// What happened to a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DebeziumOp {
    /// It was there when Debezium began.
    #[serde(rename = "r")]
    Read,
    /// It is new.
    #[serde(rename = "c")]
    Create,
    /// It has other values.
    #[serde(rename = "u")]
    Update,
    /// It is gone.
    #[serde(rename = "d")]
    Delete,
    /// All rows of the table are gone.
    #[serde(rename = "t")]
    Truncate,
}

/// Where a change comes from. Not every database has all of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DebeziumSource {
    /// The database.
    pub db: Option<String>,
    /// The schema of the table.
    pub schema: Option<String>,
    /// The table.
    pub table: Option<String>,
    /// When the database made the change, in milliseconds since 1970.
    pub ts_ms: Option<i64>,
}

/// A truncation names no rows, so a job that keeps one row for each key cannot retract them.
#[derive(Debug, thiserror::Error)]
#[error(
    "the table was truncated, and Debezium names no rows for that; start without state, or filter such events out to keep the rows"
)]
#[non_exhaustive]
pub struct TruncatedTable;

impl<T> Debezium<T> {
    /// The row that has the key of the change; `None` for a truncated table.
    pub fn row(&self) -> Option<&T> {
        self.after.as_ref().or(self.before.as_ref())
    }

    /// The change as Flink's changelog, given the `last` row of its key, which becomes the new row.
    ///
    /// Each retraction is a row that was returned earlier, also if Debezium repeats the change, or `before` has only the key. Debezium
    /// reports a new key as a deletion and an insertion.
    pub fn into_changes_by_key(
        self,
        last: &mut Option<T>,
    ) -> Result<impl Iterator<Item = (RowKind, T)> + use<T>, TruncatedTable>
    where
        T: Clone,
    {
        let new = match self.op {
            DebeziumOp::Truncate => return Err(TruncatedTable),
            DebeziumOp::Delete => None,
            DebeziumOp::Read | DebeziumOp::Create | DebeziumOp::Update => self.after,
        };
        let old = std::mem::replace(last, new.clone());
        let (gone, come) = match (&old, &new) {
            (Some(_), Some(_)) => (RowKind::UpdateBefore, RowKind::UpdateAfter),
            _ => (RowKind::Delete, RowKind::Insert),
        };
        Ok(old.map(|row| (gone, row)).into_iter().chain(new.map(|row| (come, row))))
    }

    /// The rows of the message with their kinds, for a consumer that replaces and deletes rows by key. One that subtracts old rows needs
    /// [`into_changes_by_key`](Self::into_changes_by_key).
    ///
    /// A table with a key needs no [`UpdateBefore`](RowKind::UpdateBefore): the row after it takes its place. A truncated table gives nothing.
    pub fn into_changes(self) -> impl Iterator<Item = (RowKind, T)> {
        let is_new = matches!(self.op, DebeziumOp::Read | DebeziumOp::Create);
        let (gone, come) = match self.op {
            DebeziumOp::Update => (RowKind::UpdateBefore, RowKind::UpdateAfter),
            _ => (RowKind::Delete, RowKind::Insert),
        };
        let before = self.before.filter(|_| !is_new).map(|row| (gone, row));
        before.into_iter().chain(self.after.map(|row| (come, row)))
    }
}

#[cfg(test)]
mod tests;
