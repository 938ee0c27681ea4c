//! Changes as lines of text. `perennial chaos` applies them, and compares the rows that remain.
//!
//! `+ROW` adds a row and `-ROW` removes an equal one. `=KEY<tab>ROW` sets the row of a key and `!KEY` deletes it.
//! A row is its comma-separated physical columns.

use std::fmt;

use perennial::Record;
use perennial_sql_expr::{Row, Value, Zone, text};
use perennial_sql_planner::table::{Changes, Column, ColumnKind, Table};

/// The verifier prints results with `Debug`, which would quote a `String`.
#[derive(Clone, Record)]
pub(super) struct Line(pub(super) String);

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone)]
pub(super) struct Encoder {
    /// Distinguishes the tables of a statement set.
    prefix: String,
    columns: Vec<Column>,
    physical: Vec<usize>,
    /// Empty unless the changes are upserts.
    key: Vec<usize>,
    zone: Zone,
}

impl Encoder {
    pub(super) fn new(table: &Table, changes: Changes, has_name: bool, zone: &Zone) -> Self {
        let physical = table.columns.iter().enumerate().filter(|(_, column)| column.kind == ColumnKind::Physical);
        Self {
            prefix: if has_name { format!("{}: ", quoted(table.name.clone())) } else { String::new() },
            columns: table.columns.clone(),
            physical: physical.map(|(index, _)| index).collect(),
            key: if changes == Changes::Upsert { table.primary_key.clone() } else { Vec::new() },
            zone: zone.clone(),
        }
    }

    pub(super) fn line(&self, row: &Row) -> Line {
        let key = || self.fields(row, &self.key).replace('\\', "\\\\").replace('\t', "\\t");
        Line(match (self.key.is_empty(), row.kind.is_retraction()) {
            (true, false) => format!("+{}", self.fields(row, &self.physical)),
            (true, true) => format!("-{}", self.fields(row, &self.physical)),
            (false, false) => format!("={}\t{}", key(), self.fields(row, &self.physical)),
            (false, true) => format!("!{}", key()),
        })
    }

    fn fields(&self, row: &Row, indexes: &[usize]) -> String {
        let fields = indexes.iter().map(|index| match (row.get(*index), self.columns.get(*index)) {
            (Value::Null, _) | (_, None) => String::new(),
            (value, Some(column)) => quoted(text::format(value, &column.ty, &self.zone)),
        });
        format!("{}{}", self.prefix, Vec::from_iter(fields).join(","))
    }
}

/// Quotes a field as CSV does, so that `--upsert-key` counts columns. A result must also stay on one line.
fn quoted(field: String) -> String {
    if field.contains([',', '"', '\n', '\r']) {
        format!("\"{}\"", field.replace('"', "\"\"").replace('\n', "\\n").replace('\r', "\\r"))
    } else {
        field
    }
}
