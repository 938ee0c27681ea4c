//! Writes rows.

use super::{CsvField, CsvFormat, CsvRow};

/// What a file may begin with that is no part of its first field: a byte-order mark, and the line with which Excel names the delimiter.
const MARKS: [&[u8]; 2] = ["\u{feff}".as_bytes(), b"sep="];

/// Writes the fields of a row.
pub struct CsvWriter<'a> {
    pub(super) format: &'a CsvFormat,
    line: &'a mut Vec<u8>,
    /// Where the row begins in `line`.
    start: usize,
    /// Fields written.
    pub(super) count: usize,
    /// Whether a field needed quotes, and the format has none.
    lacks_quotes: bool,
}

impl<'a> CsvWriter<'a> {
    /// Writes a row at the end of `line`.
    pub fn new(line: &'a mut Vec<u8>) -> Self {
        Self::of(&CsvFormat::RFC_4180, line)
    }

    pub(super) fn of(format: &'a CsvFormat, line: &'a mut Vec<u8>) -> Self {
        Self { format, start: line.len(), line, count: 0, lacks_quotes: false }
    }

    /// Writes the next field.
    pub fn field(&mut self, value: &impl CsvField) {
        self.append(|line| value.write_field(line));
    }

    /// Writes the next field, whose text `write` appends.
    #[inline]
    pub(super) fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if self.count > 0 {
            self.line.push(self.format.delimiter);
        }
        self.count += 1;
        let start = self.line.len();
        write(self.line);
        if self.format.escapes_formulas && is_formula(self.line.get(start..).unwrap_or_default()) {
            self.line.insert(start, b'\'');
        }
        if self.needs_quotes(self.line.get(start..).unwrap_or_default()) {
            self.quote(start);
        }
    }

    #[inline]
    fn needs_quotes(&self, field: &[u8]) -> bool {
        let CsvFormat { delimiter, quote, comment, .. } = *self.format;
        let special = [delimiter, b'\n', b'\r', quote.unwrap_or(delimiter), comment.unwrap_or(delimiter)];
        // Without an early end, vector instructions look at many bytes at once.
        let has_special =
            field.iter().fold(false, |has, byte| special.iter().fold(has, |has, one| has | (one == byte)));
        let has_mark = || self.count == 1 && MARKS.iter().any(|mark| field.starts_with(mark));
        has_special
            || self.format.is_padded(field)
            || quote.is_some() && (has_mark() || !self.format.is_plain() && self.is_changed_by_reader(field))
    }

    /// Whether a reader with this format would trim the field or take it for null, unless it is quoted.
    fn is_changed_by_reader(&self, field: &[u8]) -> bool {
        let is_null = self.format.null.as_ref().is_some_and(|null| !null.is_empty() && null.as_bytes() == field);
        is_null || self.format.trim && str::from_utf8(field).is_ok_and(|text| text.trim() != text)
    }

    /// Puts the end of the line into quotes.
    fn quote(&mut self, start: usize) {
        let Some(quote) = self.format.quote else {
            self.lacks_quotes = true;
            return;
        };
        let plain = self.line.split_off(start);
        self.line.push(quote);
        let mut from = 0;
        for at in memchr::memchr2_iter(quote, self.format.escape.unwrap_or(quote), &plain) {
            // The byte at `at` ends this piece and begins the next one, so it is doubled.
            self.line.extend_from_slice(plain.get(from..=at).unwrap_or_default());
            from = at;
        }
        self.line.extend_from_slice(plain.get(from..).unwrap_or_default());
        self.line.push(quote);
    }

    /// Ends the row, without a line break. `false` if it cannot be read back, because the format has no quotes.
    pub(super) fn end(self) -> bool {
        // Readers would skip an empty line or a blank row.
        let row = self.line.get(self.start..).unwrap_or_default();
        if row.is_empty() || self.format.is_skipped(row) {
            let Some(quote) = self.format.quote else { return false };
            self.line.splice(self.start..self.start, [quote; 2]);
        }
        !self.lacks_quotes
    }
}

/// Whether a spreadsheet would evaluate the field. A negative number is harmless, and has to stay a number.
fn is_formula(field: &[u8]) -> bool {
    match field.trim_ascii_start().first() {
        Some(b'-') => !str::from_utf8(field).is_ok_and(|text| text.parse::<f64>().is_ok()),
        Some(b'=' | b'+' | b'@') => true,
        _ => matches!(field.first(), Some(b'\t' | b'\r')),
    }
}

/// Appends a record's row without a line break at its end.
pub fn write_row<T: CsvRow>(record: &T, line: &mut Vec<u8>) {
    write_row_as(&CsvFormat::RFC_4180, record, line);
}

/// The same in another format that has quotes.
#[inline]
pub fn write_row_as<T: CsvRow>(format: &CsvFormat, record: &T, line: &mut Vec<u8>) {
    let mut row = CsvWriter::of(format, line);
    record.write_row(&mut row);
    row.end();
}
