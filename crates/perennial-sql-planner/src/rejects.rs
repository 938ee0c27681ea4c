//! The rejects table: where a job writes the rows that it cannot process.

use std::sync::Arc;

use perennial_sql_expr::DataType;

use crate::SqlError;
use crate::table::{Column, ColumnKind, Table};

/// The rejects table of a job.
#[derive(Clone, Debug)]
pub struct RejectsTable {
    /// As it is declared.
    pub table: Arc<Table>,
    /// For each of its columns; `None` for those that are not written.
    pub contents: Vec<Option<Content>>,
    /// The share of the input, from 0 to 1, that may be rejected.
    pub max_rate: f64,
}

/// What a column of the rejects table gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Where in the job the row has failed.
    Stage,
    /// The sources of the row, or its sink.
    TableName,
    /// The row's place in its source, if that is known.
    Position,
    /// The message as it was read, or the operator's input as JSON.
    RawRow,
    /// The cause.
    Error,
    /// `+I`, `-U`, `+U` or `-D`.
    Kind,
    /// The operator's name.
    Operator,
    /// The job's name.
    JobName,
    /// The processing time.
    RejectedAt,
}

const COLUMNS: [(&str, Content); 9] = [
    ("stage", Content::Stage),
    ("table_name", Content::TableName),
    ("position", Content::Position),
    ("raw_row", Content::RawRow),
    ("error", Content::Error),
    ("kind", Content::Kind),
    ("operator", Content::Operator),
    ("job_name", Content::JobName),
    ("rejected_at", Content::RejectedAt),
];

impl RejectsTable {
    /// Refuses a table that could not take every rejected row.
    pub(crate) fn new(table: Arc<Table>, max_rate: f64) -> Result<Self, SqlError> {
        if !table.primary_key.is_empty() {
            let message = format!("the rejects table `{}` cannot have a PRIMARY KEY", table.name);
            return Err(SqlError::new(table.span, message).hint("remove the key: rejected rows are only appended"));
        }
        let contents: Vec<_> = table.columns.iter().map(content).collect::<Result<_, _>>()?;
        if !contents.contains(&Some(Content::Error)) {
            let message = format!("the rejects table `{}` needs the column `error`", table.name);
            return Err(SqlError::new(table.span, message)
                .hint("declare (stage STRING, table_name STRING, `position` STRING, raw_row STRING, error STRING)"));
        }
        Ok(Self { table, contents, max_rate })
    }
}

fn content(Column { name, ty, not_null, kind, span }: &Column) -> Result<Option<Content>, SqlError> {
    if matches!(kind, ColumnKind::Computed(_) | ColumnKind::Metadata { is_virtual: true, .. }) {
        return Ok(None);
    }
    let Some(&(_, content)) = COLUMNS.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)) else {
        let names = COLUMNS.map(|(name, _)| name).join(", ");
        return Err(SqlError::new(*span, format!("a rejects table has no column `{name}`"))
            .hint(format!("use any of these columns: {names}")));
    };
    let (fits, expected) = match content {
        Content::RawRow => (matches!(ty, DataType::String | DataType::Bytes), "STRING or BYTES"),
        Content::RejectedAt => (matches!(ty, DataType::TimestampLtz(_)), "TIMESTAMP_LTZ"),
        Content::Position => (*ty == DataType::String && !not_null, "STRING, without NOT NULL"),
        _ => (*ty == DataType::String, "STRING"),
    };
    if !fits {
        return Err(SqlError::new(*span, format!("the column `{name}` of a rejects table must be {expected}")));
    }
    Ok(Some(content))
}

/// Reads a percentage such as `0.5%`.
pub(crate) fn parse_rate(text: &str) -> Option<f64> {
    let percent: f64 = text.strip_suffix('%')?.trim().parse().ok()?;
    (0.0..=100.0).contains(&percent).then_some(percent / 100.0)
}
