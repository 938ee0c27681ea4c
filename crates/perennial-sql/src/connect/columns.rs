//! Where the values of a table's columns come from: a format, or metadata.

use std::mem;

use perennial::{SuppressRestarts, UserError};
use perennial_formats::FormatError;
use perennial_sql_expr::{DataType, Evaluator, Expr, Row, RowKind, Value, Zone, functions};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Column, ColumnKind, Table};
use perennial_types::error_chain;

use super::Scan;
use crate::formats::{Format, Reader, Salvage};
use crate::rejects::{Hint, mark};

/// The columns that are neither computed nor metadata, with their indexes.
pub(super) fn physical(table: &Table) -> impl Iterator<Item = (usize, &Column)> {
    table.columns.iter().enumerate().filter(|(_, column)| column.kind == ColumnKind::Physical)
}

#[inline(always)]
pub(super) fn set(values: &mut [Value], column: usize, value: Value) {
    if let Some(slot) = values.get_mut(column) {
        slot.fill(value);
    }
}

/// The metadata that a connector offers: key, type, and the connector's own name for it.
pub(super) type Offered<M> = (&'static str, DataType, M);

pub(super) fn metadata(table: &Table) -> impl Iterator<Item = (usize, &Column, &str)> {
    table.columns.iter().enumerate().filter_map(|(index, column)| match &column.kind {
        ColumnKind::Metadata { key, .. } => Some((index, column, key.as_str())),
        ColumnKind::Physical | ColumnKind::Computed(_) => None,
    })
}

pub(super) fn cast(value: Expr, to: &DataType, column: &Column, zone: &Zone) -> Result<Evaluator, SqlError> {
    match functions::cast(value, to) {
        Ok(cast) => Ok(Evaluator::new(&cast, zone)),
        Err(error) => Err(SqlError::new(
            column.span,
            format!("the metadata column `{}` has the wrong type: {error}", column.name),
        )),
    }
}

/// The metadata that a sink writes, each with what computes it from a row.
pub(super) fn written_metadata<M: Copy>(
    table: &Table,
    offered: &[Offered<M>],
    zone: &Zone,
) -> Result<Vec<(M, Evaluator)>, SqlError> {
    let mut written = Vec::new();
    for (index, column, key) in metadata(table) {
        if matches!(column.kind, ColumnKind::Metadata { is_virtual: true, .. }) {
            continue;
        }
        let Some((_, ty, kind)) = offered.iter().find(|offered| offered.0 == key) else {
            let error = SqlError::new(column.span, format!("the metadata `{key}` cannot be written"));
            return Err(error.hint("add VIRTUAL to the column"));
        };
        written.push((*kind, cast(Expr::column(index, column.ty.clone()), ty, column, zone)?));
    }
    Ok(written)
}

/// Turns the rows of a format into rows of the table.
#[derive(Clone)]
pub(super) struct Layout<M> {
    width: usize,
    /// The column of each value that the format gives.
    positions: Vec<usize>,
    /// Each value is already at its column.
    is_in_place: bool,
    /// The used columns that the connector fills.
    pub(super) metadata: Vec<(usize, M)>,
    /// For metadata columns that are declared with another type.
    casts: Vec<(usize, Evaluator)>,
    /// See [`Scan::marks_bad_rows`].
    pub(super) marks_bad_rows: bool,
    pub(super) hint: Hint,
    /// Set for a changelog whose bad rows are marked.
    salvage: Option<Box<Salvage>>,
}

impl<M: Copy> Layout<M> {
    /// The layout and the reader for a format that has these columns. `prefix` begins the keys of the format's metadata.
    pub(super) fn new(
        scan: &Scan<'_>,
        format: &Format<'_>,
        mut positions: Vec<usize>,
        prefix: &str,
        offered: &[Offered<M>],
    ) -> Result<(Self, Reader), SqlError> {
        let of_format = format.metadata();
        let mut requested = Vec::new();
        let mut filled = Vec::new();
        let mut casts = Vec::new();
        for (index, column, key) in metadata(scan.table).filter(|(index, ..)| scan.uses(*index)) {
            let ty = if let Some((_, ty, kind)) = offered.iter().find(|offered| offered.0 == key) {
                filled.push((index, *kind));
                ty
            } else if let Some(field) = of_format.iter().find(|field| key.strip_prefix(prefix) == Some(&field.name)) {
                requested.push(field.name.as_str());
                positions.push(index);
                &field.ty
            } else {
                let keys = offered.iter().map(|offered| offered.0.to_owned());
                let keys = keys.chain(of_format.iter().map(|field| format!("{prefix}{}", field.name)));
                return Err(
                    SqlError::new(column.span, format!("this table has no metadata `{key}`")).suggest(key, keys)
                );
            };
            if *ty != column.ty {
                casts.push((index, cast(Expr::column(index, ty.clone()), &column.ty, column, scan.zone)?));
            }
        }
        let is_in_place = positions.iter().copied().eq(0..positions.len());
        let marks_bad_rows = scan.marks_bad_rows;
        let salvage =
            if marks_bad_rows { format.salvage(scan.usage, &requested, scan.old_rows)?.map(Box::new) } else { None };
        let layout = Self {
            width: scan.table.columns.len(),
            marks_bad_rows,
            hint: scan.hint,
            salvage,
            positions,
            is_in_place,
            metadata: filled,
            casts,
        };
        Ok((layout, format.source_reader(scan.usage, &requested, scan.old_rows)?.counting(&scan.nulled)))
    }

    /// Moves the values of a row to their columns, and adds metadata. Other columns are null.
    #[inline]
    pub(super) fn complete(&self, row: &mut Row, metadata: impl Fn(M) -> Value) -> Result<(), FormatError> {
        if self.is_in_place {
            row.values.resize_with(self.width, Value::default);
        } else {
            let values = mem::replace(&mut row.values, vec![Value::Null; self.width]);
            self.positions.iter().zip(values).for_each(|(column, value)| set(&mut row.values, *column, value));
        }
        self.metadata.iter().for_each(|(column, kind)| set(&mut row.values, *column, metadata(*kind)));
        for (column, cast) in &self.casts {
            let value = cast.eval(&row.values).map_err(|error| self.unskippable(error))?;
            set(&mut row.values, *column, value);
        }
        Ok(())
    }

    /// An error of one row that `ignore-parse-errors` does not cover, but a rejects table does.
    pub(super) fn unskippable(&self, error: impl Into<UserError>) -> FormatError {
        let error: UserError = error.into();
        if self.marks_bad_rows {
            FormatError::BadRecord(error)
        } else {
            fatal(format!("{}; {}", error_chain(&*error), self.hint))
        }
    }

    /// Appends the changes that remain of a bad message, as the format would give them. Returns the kind for its [mark](Self::mark).
    pub(super) fn salvage(&mut self, message: &[u8], error: &str, out: &mut Vec<Row>) -> Result<RowKind, FormatError> {
        self.salvage.as_mut().map_or(Ok(RowKind::Insert), |salvage| salvage.read(message, error, out))
    }

    /// The stand-in for a bad message.
    pub(super) fn mark(&self, kind: RowKind, message: &[u8], position: String, error: &str) -> Row {
        mark::bad_row(kind, self.width, message, Some(position), error)
    }
}

/// An error that `ignore-parse-errors` does not cover, and that a restart would meet again.
pub(super) fn fatal<E: Into<UserError>>(error: E) -> FormatError {
    FormatError::Unavailable(SuppressRestarts::new(error).into())
}
