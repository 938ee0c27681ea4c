//! Prints results as they arrive, in bounded memory.

mod grid;
pub(crate) mod json;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use grid::Grid;
use perennial_sql_expr::{DataType, Field, Row, SortField, SortKey, Value, Zone, text};
use perennial_types::terminal::printable;

/// A table holds rows back for this long, or until it has [`PENDING_ROWS_MAX`], to fit its columns to them.
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
const PENDING_ROWS_MAX: usize = 1000;

/// The rows that a materialized result may have.
const MATERIALIZED_ROWS_MAX: usize = 100_000;

/// The rows that are redrawn while a query runs: with the borders, they fit on a terminal of 24 lines.
const LIVE_ROWS: usize = 18;

/// How a result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// An object for each change.
    Json,
    /// A table of changes, with the column `op`.
    Changelog,
    /// A table of rows that are only inserted.
    Listing,
    /// The rows that remain at the end, by [`Printer::with_order`] and then by arrival.
    Materialized {
        /// Redraw the first rows meanwhile. For terminals.
        live: bool,
    },
}

/// A value other than null, as Flink's SQL client shows it.
pub(crate) fn plain_text(value: &Value, ty: &DataType, zone: &Zone) -> String {
    match value {
        Value::Bytes(bytes) => format!("x'{}'", perennial_types::hex(bytes)),
        _ => text::format(value, ty, zone),
    }
}

/// Prints a whole result whose values are all strings.
pub fn print_strings(out: &mut dyn Write, style: Style, header: Vec<String>, rows: Vec<Vec<String>>) -> io::Result<()> {
    let columns = Vec::from_iter(header.iter().map(|name| Field::new(name, DataType::String)));
    let row = |cells: Vec<String>| Row::insert(cells.into_iter().map(|cell| Value::String(cell.into())).collect());
    let mut printer = Printer::new(out, style, &columns, None);
    printer.push(rows.into_iter().map(row).collect())?;
    printer.finish()
}

/// Prints one result.
pub struct Printer<'a> {
    out: &'a mut dyn Write,
    style: Style,
    columns: &'a [Field],
    zone: Zone,
    grid: Grid,
    pending: Vec<Vec<Value>>,
    /// When the oldest change arrived that is not shown yet.
    changed: Option<Instant>,
    received: usize,
    /// Each row with the number of the change that added it.
    materialized: BTreeSet<(Vec<Value>, usize)>,
    order: Vec<SortField>,
    /// Lines that the next redraw replaces.
    live_lines: usize,
}

impl<'a> Printer<'a> {
    /// Prints nothing yet. Without a zone, instants are shown in UTC.
    pub fn new(out: &'a mut dyn Write, style: Style, columns: &'a [Field], zone: Option<&Zone>) -> Self {
        let zone = zone.cloned().unwrap_or_default();
        let op = (style == Style::Changelog).then(|| Field::new("op", DataType::String));
        let grid = Grid::new(op.iter().chain(columns).cloned().collect(), zone.clone());
        let materialized = BTreeSet::new();
        Self {
            out,
            style,
            columns,
            zone,
            grid,
            pending: Vec::new(),
            changed: None,
            received: 0,
            materialized,
            order: Vec::new(),
            live_lines: 0,
        }
    }

    /// Sorts a materialized result.
    pub fn with_order(self, order: Vec<SortField>) -> Self {
        Self { order, ..self }
    }

    /// Takes the next changes. Call it also while there are none, so that rows are not held back for long.
    pub fn push(&mut self, rows: Vec<Row>) -> io::Result<()> {
        self.changed = self.changed.or_else(|| rows.first().map(|_| Instant::now()));
        let mut lines = Vec::new();
        for row in rows {
            self.received += 1;
            match self.style {
                Style::Json => json::change(&mut lines, &row, self.columns, &self.zone)?,
                Style::Changelog => {
                    self.pending
                        .push([Value::String(row.kind.symbol().into())].into_iter().chain(row.values).collect());
                }
                Style::Listing => self.pending.push(row.values),
                Style::Materialized { .. } => self.materialize(row)?,
            }
        }
        let mut lines = printable(&String::from_utf8_lossy(&lines)).into_owned();
        if self.pending.len() >= PENDING_ROWS_MAX || self.changed.is_some_and(|at| at.elapsed() >= REFRESH_INTERVAL) {
            self.changed = None;
            lines += &self.refresh();
        }
        self.out.write_all(lines.as_bytes())?;
        self.out.flush()
    }

    /// Whether no change has arrived.
    pub fn is_empty(&self) -> bool {
        self.received == 0
    }

    /// Prints the rest.
    pub fn finish(mut self) -> io::Result<()> {
        let lines = match self.style {
            Style::Json => String::new(),
            Style::Changelog | Style::Listing => self.refresh() + &self.grid.footer(self.received),
            Style::Materialized { .. } => self.redraw(usize::MAX),
        };
        self.out.write_all(lines.as_bytes())?;
        self.out.flush()
    }

    fn refresh(&mut self) -> String {
        match self.style {
            Style::Changelog | Style::Listing => self.grid.rows(std::mem::take(&mut self.pending).iter()),
            // Line wrapping is off meanwhile, so that the lines to erase can be counted.
            Style::Materialized { live: true } => format!("\x1b[?7l{}\x1b[?7h", self.redraw(LIVE_ROWS)),
            Style::Materialized { live: false } | Style::Json => String::new(),
        }
    }

    fn materialize(&mut self, row: Row) -> io::Result<()> {
        let key = (row.values, self.received);
        if !row.kind.is_retraction() {
            self.materialized.insert(key);
        } else if let Some(added) = self.materialized.range(..&key).next_back().filter(|added| added.0 == key.0) {
            self.materialized.remove(&(key.0, added.1));
        }
        if self.materialized.len() > MATERIALIZED_ROWS_MAX {
            let message =
                format!("the result mode 'table' holds at most {MATERIALIZED_ROWS_MAX} rows; use mode 'tableau'");
            return Err(io::Error::other(message));
        }
        Ok(())
    }

    fn redraw(&mut self, limit: usize) -> String {
        let mut rows: Vec<_> = self.materialized.iter().collect();
        rows.sort_by_cached_key(|(row, arrival)| (SortKey::new(row, &self.order), *arrival));
        let mut grid = Grid::new(self.columns.to_vec(), self.zone.clone());
        let table = grid.rows(rows.iter().map(|(row, _)| row).take(limit)) + &grid.footer(rows.len());
        match std::mem::replace(&mut self.live_lines, table.lines().count()) {
            0 => table,
            lines => format!("\x1b[{lines}F\x1b[J{table}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::RowKind;

    use super::*;

    fn printed(style: Style) -> String {
        let columns = [Field::new("s", DataType::String), Field::new("n", DataType::Double)];
        let row = |kind, text: &str, number| Row::new(kind, vec![Value::String(text.into()), number]);
        let mut out = Vec::new();
        let mut printer = Printer::new(&mut out, style, &columns, None);
        let [added, removed] = [RowKind::Insert, RowKind::Delete].map(|kind| row(kind, "a\n", Value::Null));
        printer.push(vec![added, row(RowKind::Insert, "台北", Value::Float(f64::NAN)), removed]).unwrap();
        printer.finish().unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn each_style_shows_the_changes() {
        assert!(printed(Style::Json).ends_with("\"n\":\"NaN\"}\n{\"op\":\"-D\",\"s\":\"a\\n\",\"n\":null}\n"));
        let changes = "| +I | 台北 |    NaN |\n| -D | a\\n  | <NULL> |\n+----+------+--------+\n3 rows\n";
        assert!(printed(Style::Changelog).ends_with(changes));
        let table = "+------+-----+\n| s    |   n |\n+------+-----+\n| 台北 | NaN |\n+------+-----+\n1 row\n";
        assert_eq!(printed(Style::Materialized { live: false }), table);
    }

    #[test]
    fn a_materialized_result_is_bounded() {
        let mut out = io::sink();
        let mut printer = Printer::new(&mut out, Style::Materialized { live: false }, &[], None);
        printer.push(vec![Row::default(); MATERIALIZED_ROWS_MAX]).unwrap();
        assert!(printer.push(vec![Row::default()]).is_err());
    }
}
