//! Reads the good half of a Debezium change that cannot be read whole, so that the table continues without only the bad row.

use perennial::SuppressRestarts;
use perennial_formats::{DeserializationSchema, FormatError};
use perennial_sql_expr::{Row, RowKind};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::physical::Usage;
use perennial_sql_planner::table::Changes;

use super::debezium::Image;
use super::error::RowError;
use super::{Format, OldRows, Reader};

#[derive(Debug, thiserror::Error)]
#[error("{0}; it cannot go to the rejects table, because the job could not tell which rows remain")]
struct Inseparable(String);

#[derive(Clone)]
pub(crate) struct Salvage {
    /// Reads the before image as a deletion. If the changes apply by key, it reads the keys of both images instead.
    old: Reader,
    /// Reads the after image as an insertion.
    new: Reader,
    is_by_key: bool,
}

impl Format<'_> {
    /// For the messages that its [`source_reader`](Self::source_reader) refuses. `None` if it has no changes.
    pub(crate) fn salvage(
        &self,
        usage: &[Usage],
        metadata: &[&str],
        old_rows: OldRows,
    ) -> Result<Option<Salvage>, SqlError> {
        if self.changes() != Changes::Retract {
            return Ok(None);
        }
        let half = |image| Format { image: Some(image), ..self.clone() }.source_reader(usage, metadata, old_rows);
        let is_by_key = old_rows != OldRows::Whole;
        let key_usage = (0..self.table.columns.len()).map(|column| match usage.get(column) {
            _ if !self.table.primary_key.contains(&column) => Usage::Unused,
            usage => usage.cloned().unwrap_or(Usage::Whole),
        });
        let old = if is_by_key {
            self.source_reader(&Vec::from_iter(key_usage), metadata, OldRows::Omitted)?
        } else {
            half(Image::Before)?
        };
        Ok(Some(Salvage { old, new: half(Image::After)?, is_by_key }))
    }
}

impl Salvage {
    /// Appends the changes that remain of a message with this error. Returns the kind of the change that is bad.
    pub(crate) fn read(&mut self, message: &[u8], error: &str, out: &mut Vec<Row>) -> Result<RowKind, FormatError> {
        let inseparable = || FormatError::Unavailable(SuppressRestarts::new(Inseparable(error.to_owned())).into());
        let is_by_key = self.is_by_key;
        let read = |reader: &mut Reader, rows_max: usize| {
            let mut rows = Vec::new();
            match reader.deserialize(message, &mut rows) {
                // The message has several changes.
                Ok(()) if rows.len() > rows_max => Err(inseparable()),
                Ok(()) => Ok(Some(rows)),
                Err(FormatError::BadRecord(problem)) => match problem.downcast_ref::<RowError>() {
                    Some(problem) if problem.lacks_values() && !is_by_key => Err(inseparable()),
                    _ => Ok(None),
                },
                Err(unavailable) => Err(unavailable),
            }
        };
        let (old, new) = (read(&mut self.old, 1 + usize::from(is_by_key))?, read(&mut self.new, 1)?);
        // A deletion without a readable key is bad in itself.
        let is_old_row_bad = new.as_ref().is_some_and(|rows| !is_by_key || old.is_some() || !rows.is_empty());
        let is_replaced = |row: &Row| new.is_some() && !row.kind.is_retraction();
        let removed = old.into_iter().flatten().filter(|row| !is_replaced(row));
        out.extend(removed.map(|row| Row::new(RowKind::Delete, row.values)));
        out.extend(new.into_iter().flatten());
        Ok(if is_old_row_bad { RowKind::Delete } else { RowKind::Insert })
    }
}
