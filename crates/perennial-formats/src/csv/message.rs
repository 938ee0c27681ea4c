//! Messages of comma-separated values.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::fields::Fields;
use super::{CsvFile, CsvFormat, CsvWriter, record};
use crate::field_names::{field_names, fields};
use crate::text::text;
use crate::{DateOrder, DeserializationSchema, FieldNames, FormatError, Framing, SerializationSchema};

/// A record is a row of comma-separated values, as RFC 4180 has them, read and written by serde.
///
/// A message has one row or several, without a line break at its end or with one. Fields are read in the order of the columns, and an empty field is the
/// `None` of an `Option`. A row with more fields than the record is refused, unless these are blank. Numbers and flags are read in any common spelling, such
/// as `1,200.50` and `t`.
#[derive(Debug, Clone)]
pub struct Csv<T> {
    format: CsvFormat,
    /// The names in the header that was written last.
    header: Vec<&'static str>,
    /// Whether parts have different headers, as with a bucket for each variant. Which one a row is below is then unknown.
    has_mixed_headers: bool,
    record: PhantomData<fn() -> T>,
}

/// Why a message has no rows of the job's records.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}")]
pub struct CsvError {
    /// Line of the message in which the row ends, from 1.
    pub line: usize,
    problem: String,
}

/// A record that cannot be written as a row.
#[derive(Debug, thiserror::Error)]
#[error(
    "quoting is disabled, but the CSV row needs quotes: a field contains a delimiter or a line break, or all fields \
     are empty"
)]
struct NeedsQuotes;

/// A record of which no header can be made.
#[derive(Debug, thiserror::Error)]
#[error(
    "a header needs a struct as the CSV record type, with one value in each field: use such a struct, or write \
     without `with_header()`"
)]
struct NoNames;

impl<T> Csv<T> {
    /// Rows with commas between fields and `"` around text that has commas, quotes or line breaks.
    pub fn new() -> Self {
        Self {
            format: CsvFormat { needs_all: false, ..CsvFormat::RFC_4180 },
            header: Vec::new(),
            has_mixed_headers: false,
            record: PhantomData,
        }
    }

    /// The first row of each file, or of each message, names its columns. A header is written into each part of a file sink and each
    /// request of HTTP, and not into messages of Kafka.
    ///
    /// Fields are found by these names, wherever they stand. Upper case, spaces and punctuation make no difference: `Unit price` is `unit_price`.
    /// Titles above the header, blank rows, and spaces around unquoted fields are ignored.
    #[must_use]
    pub fn with_header(self) -> Self {
        self.with(CsvFormat::expect_header)
    }

    /// This ASCII character stands between two fields, such as `b';'` or `b'\t'`.
    #[must_use]
    pub fn with_delimiter(self, delimiter: u8) -> Self {
        self.with(|format| format.delimiter = delimiter)
    }

    /// This ASCII character quotes fields. With `None` quotes are text, and a record that needs them cannot be written.
    #[must_use]
    pub fn with_quote(self, quote: impl Into<Option<u8>>) -> Self {
        self.with(|format| format.quote = quote.into())
    }

    /// Lines that begin with this ASCII character, such as `b'#'`, are no rows.
    #[must_use]
    pub fn with_comment(self, comment: u8) -> Self {
        self.with(|format| format.comment = Some(comment))
    }

    /// A field with this text, such as `NULL`, is read as an empty one.
    #[must_use]
    pub fn with_null(self, text: &str) -> Self {
        self.with(|format| format.null = Some(text.to_owned()))
    }

    /// Spaces at both ends of a field are not part of it.
    #[must_use]
    pub fn with_trimmed_fields(self) -> Self {
        self.with(|format| format.trim = true)
    }

    /// This ASCII character stands in front of a quote within a quoted field, such as the backslash of Spark and MySQL. A doubled quote is
    /// read in any case, and is what is written.
    #[must_use]
    pub fn with_escape(self, escape: u8) -> Self {
        self.with(|format| format.escape = Some(escape))
    }

    /// Numbers have a comma in front of their fraction, as in `1,5`. Only reading heeds it.
    #[must_use]
    pub fn with_decimal_comma(self) -> Self {
        self.with(|format| format.decimal_comma = true)
    }

    /// Reads dates such as `01/02/2026` and `1.2.2026 9:30` into the types of `chrono` and `jiff`. Without an order they are rejected.
    #[must_use]
    pub fn with_date_order(self, order: DateOrder) -> Self {
        self.with(|format| format.date_order = Some(order))
    }

    /// Writes `'` before a field that starts with `=`, `+`, `-`, `@`, a tab or a carriage return, so that spreadsheets do not run it as a
    /// formula. Negative numbers are unchanged. Reading does not remove the `'`.
    #[must_use]
    pub fn with_formula_escaping(self) -> Self {
        self.with(|format| format.escapes_formulas = true)
    }

    fn with(mut self, change: impl FnOnce(&mut CsvFormat)) -> Self {
        change(&mut self.format);
        self
    }
}

impl<T> Default for Csv<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: DeserializeOwned + Clone + 'static> DeserializationSchema<T> for Csv<T> {
    fn partition_fields(&self) -> FieldNames {
        fields::<T>()
    }

    fn deserialize(&mut self, message: &[u8], out: &mut Vec<T>) -> Result<(), FormatError> {
        // If lines end with `\r` alone, the whole message would pass for its header.
        if self.format.header && !message.contains(&b'\n') && message.contains(&b'\r') {
            return self.deserialize(text(message)?.replace('\r', "\n").as_bytes(), out);
        }
        let message = message.strip_prefix("\u{feff}".as_bytes()).unwrap_or(message);
        let (whole, mut rest, before) = (text(message)?, message, out.len());
        let mut file = CsvFile::of_message(
            self.format.header.then(|| self.rows()).flatten().unwrap_or_else(|| self.format.clone()),
        );
        let mut read = || -> Result<(), String> {
            while !rest.is_empty() {
                let row = file.format.next_row(&mut rest, true).unwrap_or_default();
                if row.is_empty() || !file.has_record(row)? {
                    continue;
                }
                // The row is a part of the message, whose text is checked.
                let start = row.as_ptr().addr() - whole.as_ptr().addr();
                match record::read(whole.get(start..start + row.len()).unwrap_or_default(), &file) {
                    Ok(record) => out.push(record),
                    Err(_) if file.format.is_blank(row) => {}
                    Err(error) => return Err(file.format.explain(&*error, row, false)),
                }
            }
            file.end()
        };
        read().map_err(|problem| {
            out.truncate(before);
            let read = message.get(..message.len() - rest.len()).unwrap_or_default();
            let line = memchr::memchr_iter(b'\n', read.strip_suffix(b"\n").unwrap_or(read)).count() + 1;
            CsvError { line, problem }.into()
        })
    }

    fn framing(&self) -> Framing {
        Framing::Rows
    }

    fn rows(&self) -> Option<CsvFormat> {
        let fits = |row: &str, file: &CsvFile| record::read::<T>(row, file).is_ok();
        Some(CsvFormat { names: field_names::<T>(), group_names: |_| fields::<T>(), fits, ..self.format.clone() })
    }

    fn deserialize_row(&mut self, row: &[u8], file: &CsvFile, out: &mut Vec<T>) -> Result<(), FormatError> {
        out.push(record::read(text(row)?, file).map_err(FormatError::BadRecord)?);
        Ok(())
    }
}

impl<T: Serialize + Clone + 'static> SerializationSchema<T> for Csv<T> {
    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        write(&self.format, None, record, out)
    }

    fn serialize_row(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        let header: &[&'static str] = if self.has_mixed_headers { &[] } else { &self.header };
        write(&self.format, self.format.header.then_some(header), record, out)
    }

    fn serialize_header(&mut self, first: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        if self.format.header {
            let mut row = Vec::new();
            let mut fields = Fields::new(CsvWriter::of(&self.format, &mut row));
            fields.names = Some(Vec::new());
            first.serialize(&mut fields)?;
            let header = fields.names.filter(|names| names.len() == fields.row.count).ok_or(NoNames)?;
            self.has_mixed_headers |= !self.header.is_empty() && self.header != header;
            self.header = header;
            Framing::Rows.write(out, |out| write(&self.format, None, &self.header, out))?;
        }
        Ok(())
    }

    fn framing(&self) -> Framing {
        Framing::Rows
    }
}

/// Appends a row without a line break.
fn write(
    format: &CsvFormat,
    header: Option<&[&'static str]>,
    record: &impl Serialize,
    out: &mut Vec<u8>,
) -> Result<(), FormatError> {
    let mut fields = Fields::new(CsvWriter::of(format, out));
    fields.header = header;
    record.serialize(&mut fields)?;
    if fields.row.end() { Ok(()) } else { Err(NeedsQuotes.into()) }
}

#[cfg(test)]
mod tests;
