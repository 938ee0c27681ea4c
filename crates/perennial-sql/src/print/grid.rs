//! A table with borders, whose rows arrive in batches.

use perennial_sql_expr::{Field, Value, Zone};
use perennial_types::terminal::printable_line;
use unicode_width::UnicodeWidthStr;

/// A longer value is printed in full, but does not widen its column further.
const WIDTH_MAX: usize = 120;

pub(super) struct Grid {
    columns: Vec<Field>,
    zone: Zone,
    widths: Vec<usize>,
    has_header: bool,
}

impl Grid {
    pub(super) fn new(columns: Vec<Field>, zone: Zone) -> Self {
        Self { widths: vec![0; columns.len()], columns, zone, has_header: false }
    }

    /// The lines of these rows, after the header if they are the first. Columns grow to fit them.
    pub(super) fn rows<'a>(&mut self, rows: impl Iterator<Item = &'a Vec<Value>>) -> String {
        let cells =
            |row: &Vec<Value>| row.iter().zip(&self.columns).map(|(value, column)| self.cell(value, column)).collect();
        let rows: Vec<Vec<String>> = rows.map(cells).collect();
        let header: Vec<String> = self.columns.iter().map(|column| printable_line(&column.name).into_owned()).collect();
        for row in rows.iter().chain([&header]) {
            self.widths.iter_mut().zip(row).for_each(|(width, cell)| *width = cell.width().clamp(*width, WIDTH_MAX));
        }
        let mut lines = String::new();
        if !std::mem::replace(&mut self.has_header, true) {
            lines.extend([self.border(), self.line(&header), self.border()]);
        }
        lines.extend(rows.iter().map(|row| self.line(row)));
        lines
    }

    pub(super) fn footer(&self, count: usize) -> String {
        match count {
            0 => "0 rows\n".to_owned(),
            1 => self.border() + "1 row\n",
            _ => format!("{}{count} rows\n", self.border()),
        }
    }

    fn cell(&self, value: &Value, column: &Field) -> String {
        match value {
            Value::Null => "<NULL>".to_owned(),
            _ => printable_line(&super::plain_text(value, &column.ty, &self.zone)).into_owned(),
        }
    }

    fn border(&self) -> String {
        self.widths.iter().fold("+".to_owned(), |line, width| line + &"-".repeat(width + 2) + "+") + "\n"
    }

    fn line(&self, cells: &[String]) -> String {
        let mut line = String::new();
        for ((cell, width), column) in cells.iter().zip(&self.widths).zip(&self.columns) {
            let padding = &" ".repeat(width.saturating_sub(cell.width()));
            line.extend(if column.ty.is_numeric() { ["| ", padding, cell, " "] } else { ["| ", cell, padding, " "] });
        }
        line + "|\n"
    }
}
