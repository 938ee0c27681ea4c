//! How the rows of a file are written.

use std::borrow::Cow;
use std::error::Error;
use std::fmt;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use memchr::memchr;

use super::head::DELIMITERS;
use super::{CsvFile, CsvRowError};
use crate::{DateOrder, FieldNames};

/// What a CSV file is made of.
#[derive(Debug, Clone)]
pub struct CsvFormat {
    /// What stands between two fields.
    pub delimiter: u8,
    /// What stands around a field with a delimiter in it.
    pub quote: Option<u8>,
    /// What stands in front of a quote within a quoted field. The quote itself always may.
    pub escape: Option<u8>,
    /// What a line begins with that is no row.
    pub comment: Option<u8>,
    /// An unquoted field with this text is read as an empty one.
    pub null: Option<String>,
    /// Whether spaces around unquoted text are none of it.
    pub trim: bool,
    /// Whether spaces and tabs around unquoted text are ignored, provided that quotes could protect them.
    pub trims_padding: bool,
    /// Whether a row of only delimiters and padding is skipped.
    pub skips_blank_rows: bool,
    /// Whether numbers have a comma in front of their fraction.
    pub decimal_comma: bool,
    /// How dates with the year at the end are read. Without an order they are rejected.
    pub date_order: Option<DateOrder>,
    /// Whether text that a spreadsheet would run as a formula is written with a leading `'`.
    pub escapes_formulas: bool,
    /// Whether the first row names the columns.
    pub header: bool,
    /// Names of the fields of a record, where it has some.
    pub names: &'static [&'static str],
    /// Groups these names by field.
    pub group_names: fn(&'static [&'static str]) -> FieldNames,
    /// Whether a file needs a column for each of them.
    pub needs_all: bool,
    /// Whether a row can be read as a record.
    pub fits: fn(&str, &CsvFile) -> bool,
    /// The columns that a header must have, if they are known only at run time. Replaces `names`.
    pub table: Option<Arc<dyn CsvTable>>,
}

/// Columns that are known only at run time, and are read by the names in a header.
pub trait CsvTable: Send + Sync + RefUnwindSafe {
    /// The names of the columns.
    fn names(&self) -> Vec<&str>;

    /// Whether a row is valid below the header of this file.
    fn fits(&self, row: &str, file: &CsvFile) -> bool;

    /// Advice for a file that has none of the names.
    fn hint(&self) -> String;
}

impl fmt::Debug for dyn CsvTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

impl CsvFormat {
    /// Commas and double quotes.
    pub const RFC_4180: Self = Self {
        delimiter: b',',
        quote: Some(b'"'),
        escape: None,
        comment: None,
        null: None,
        trim: false,
        trims_padding: false,
        skips_blank_rows: false,
        decimal_comma: false,
        date_order: None,
        escapes_formulas: false,
        header: false,
        names: &[],
        group_names: |names| names.chunks(1).collect(),
        needs_all: true,
        fits: |_, _| true,
        table: None,
    };

    /// Reads files as people save them: with a header, blank rows, and spaces around fields.
    pub fn expect_header(&mut self) {
        (self.header, self.trims_padding, self.skips_blank_rows) = (true, true, true);
    }

    /// Whether an unquoted field starts or ends with padding that readers ignore.
    #[inline]
    pub(super) fn is_padded(&self, field: &[u8]) -> bool {
        let is_padding = |byte: Option<&u8>| byte.is_some_and(|byte| self.is_padding(*byte));
        self.trims_padding && (is_padding(field.first()) || is_padding(field.last())) && self.quote.is_some()
    }

    /// An unquoted field without the padding that readers ignore.
    #[inline]
    pub fn without_padding<'a>(&self, field: &'a str) -> &'a str {
        let is_padding = |character: char| character.is_ascii() && self.is_padding(character as u8);
        if self.is_padded(field.as_bytes()) { field.trim_matches(is_padding) } else { field }
    }

    /// Whether readers skip a row as blank. A writer keeps a row of empty fields by quoting one.
    #[inline]
    pub fn is_skipped(&self, row: &[u8]) -> bool {
        self.skips_blank_rows && row.iter().all(|byte| *byte == self.delimiter || self.is_padding(*byte))
    }

    /// Whether a byte may stand between a delimiter and a quote.
    pub fn is_padding(&self, byte: u8) -> bool {
        (byte == b' ' || byte == b'\t') && byte != self.delimiter
    }

    /// Whether a quote behind this part of a quoted field is text.
    pub fn is_escaped(&self, before: &[u8]) -> bool {
        let escape = self.escape.filter(|_| self.escape != self.quote);
        escape.is_some_and(|escape| before.iter().rev().take_while(|byte| **byte == escape).count() % 2 == 1)
    }

    /// A part of a quoted field as text.
    pub fn unescaped<'a>(&self, part: &'a str) -> Cow<'a, str> {
        match self.escape.map(char::from) {
            Some(escape) if part.contains(escape) => {
                part.replace(&format!("{escape}{escape}"), &escape.to_string()).into()
            }
            _ => part.into(),
        }
    }

    /// Whether an unquoted field is read as it stands in the file.
    pub fn is_plain(&self) -> bool {
        self.null.is_none() && !self.trim && !self.decimal_comma
    }

    /// Takes the first row off the front of `bytes`, without the line break at its end. `None` if the row may go on.
    pub fn next_row<'a>(&self, bytes: &mut &'a [u8], is_end: bool) -> Option<&'a [u8]> {
        self.next_of_rows(bytes, is_end, &mut 0)
    }

    /// The same for a reader that continues after bad rows. `searched` starts at 0, and counts the bytes ahead in which an open quote
    /// is known to stay open. Searching them again for each line would take quadratic time.
    pub fn next_of_rows<'a>(&self, bytes: &mut &'a [u8], is_end: bool, searched: &mut usize) -> Option<&'a [u8]> {
        let (mut quotes, mut end, mut first) = (Quotes::default(), 0, None);
        let length = loop {
            let line = memchr(b'\n', bytes.get(end..)?);
            end = if let Some(length) = line { end + length + 1 } else { Some(bytes.len()).filter(|_| is_end)? };
            let (row, first) = (bytes.get(..end)?, *first.get_or_insert(end));
            match if end < *searched || self.is_comment(row) { RowEnd::Here } else { quotes.follow(row, self) } {
                RowEnd::Here => break end,
                RowEnd::Later if end < bytes.len() => {}
                RowEnd::Later if !is_end => return None,
                // Its quotes are wrong. Whoever reads the first line alone finds that, and loses no other row.
                RowEnd::Later | RowEnd::Broken => {
                    *searched = end;
                    break first;
                }
            }
        };
        let (row, behind) = bytes.split_at_checked(length)?;
        *bytes = behind;
        *searched = searched.saturating_sub(length);
        let row = row.strip_suffix(b"\n").unwrap_or(row);
        Some(row.strip_suffix(b"\r").unwrap_or(row))
    }

    /// Whether a row has no text in any field, as spreadsheets save empty rows.
    pub fn is_blank(&self, row: &[u8]) -> bool {
        let is_text = |byte: &u8| *byte != self.delimiter && Some(*byte) != self.quote && !byte.is_ascii_whitespace();
        !row.iter().any(is_text)
    }

    /// Whether a line is a comment.
    pub fn is_comment(&self, line: &[u8]) -> bool {
        self.comment.is_some() && line.first().copied() == self.comment
    }

    /// What is wrong with a row, and what the job may have to say so that it can be read.
    pub fn explain(&self, problem: &(dyn Error + Send + Sync + 'static), row: &[u8], is_first: bool) -> String {
        let error = problem.downcast_ref();
        let hint = error.map(|error| self.hint(error, &String::from_utf8_lossy(row), is_first));
        format!("{problem}{}", hint.unwrap_or_default())
    }

    fn hint(&self, error: &CsvRowError, row: &str, is_first: bool) -> String {
        let other = DELIMITERS.into_iter().find(|other| memchr(*other, row.as_bytes()).is_some());
        let has_one_field = memchr(self.delimiter, row.as_bytes()).is_none();
        let is_number =
            |text: &str| text.contains(',') && text.bytes().all(|byte| byte.is_ascii_digit() || b" ,-".contains(&byte));
        match (error, other.map(char::from)) {
            (CsvRowError::Missing { .. }, Some(other)) if has_one_field => {
                format!("; the row's fields seem to be separated by {other:?}: use `with_delimiter({other:?})`")
            }
            (CsvRowError::Quote { .. }, _) if self.escape.is_none() && row.contains("\\\"") => {
                "; if a quote within a field has a backslash in front of it: use `with_escape('\\\\')`".to_owned()
            }
            (CsvRowError::Field { text, .. }, _) if text.trim().is_empty() => {
                "; a field that may be empty must be an `Option`".to_owned()
            }
            (CsvRowError::Field { text, .. }, _) if !self.decimal_comma && is_number(text) => {
                "; if the number has a decimal comma: use `with_decimal_comma()`".to_owned()
            }
            _ if is_first && !self.header => "; if this line is the header: use `with_header()`".to_owned(),
            _ => String::new(),
        }
    }
}

/// Where a file has the fields of a record, as its header says.
#[derive(Debug, Clone, Default)]
pub(super) struct Columns {
    /// In the order of the record; empty when they stand in that order themselves.
    pub(super) of_fields: Vec<usize>,
    /// What the record calls these fields.
    pub(super) names: Vec<String>,
    /// Names of the fields that have no column.
    pub(super) absent: Vec<&'static str>,
    /// Number of columns of the file.
    pub(super) count: usize,
    /// In the order of the record: the partition column's value, for a field that the row does not have.
    pub(super) partition: Vec<Option<String>>,
    /// The header, if it has several names.
    pub(super) header: Option<super::header_row::HeaderRow>,
}

/// Where a row ends of which some lines were read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RowEnd {
    /// With the last line.
    Here,
    /// In a later line: a quoted field has a line break.
    Later,
    /// Something follows a closing quote, so it is no row.
    Broken,
}

/// Follows the quotes of a row while its lines are read.
#[derive(Debug, Default)]
pub struct Quotes {
    /// How far the row was looked at.
    at: usize,
    is_open: bool,
}

impl Quotes {
    /// Looks at the lines that were added to `row`, which have their line breaks.
    pub fn follow(&mut self, row: &[u8], format: &CsvFormat) -> RowEnd {
        let Some(quote) = format.quote else { return RowEnd::Here };
        let is_text = |byte: &&u8| !format.is_padding(**byte);
        while let Some(found) = row.get(self.at..).and_then(|rest| memchr(quote, rest)) {
            let (before, behind) = row.split_at(self.at + found);
            let behind = behind.get(1..).unwrap_or_default();
            self.at += found + 1;
            if !self.is_open {
                // In the middle of a field a quote is text.
                self.is_open = before.iter().rev().find(is_text).is_none_or(|byte| *byte == format.delimiter);
            } else if format.is_escaped(before) {
                continue;
            } else if behind.first() == Some(&quote) {
                self.at += 1;
            } else {
                self.is_open = false;
                let next = behind.iter().find(is_text);
                if next.is_some_and(|byte| *byte != format.delimiter && !b"\r\n".contains(byte)) {
                    return RowEnd::Broken;
                }
            }
        }
        self.at = row.len();
        if self.is_open { RowEnd::Later } else { RowEnd::Here }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lines are given one after the other, as they are read.
    #[test]
    fn a_row_ends_where_no_quote_is_open() {
        use RowEnd::{Broken, Here, Later};
        for (lines, ends) in [
            (&["plain,1\n"][..], &[Here][..]),
            (&["\"two\r\n", "lines\",3\r\n"], &[Later, Here]),
            (&["1, \"a\n", "\n", "b\" ,2\n"], &[Later, Later, Here]),
            (&["\"with \"\"quotes\"\"\n", "\"\"\"\n"], &[Later, Here]),
            (&["5\" pipe,\"\",a \"b\" c\n"], &[Here]),
            (&["\"not closed\n", "2,\"b\"\n"], &[Later, Broken]),
            (&["\"a\"b,1\n"], &[Broken]),
            (&["\"at the end\""], &[Here]),
        ] {
            let (mut quotes, mut row) = (Quotes::default(), Vec::new());
            for (line, end) in lines.iter().zip(ends) {
                row.extend_from_slice(line.as_bytes());
                assert_eq!(quotes.follow(&row, &CsvFormat::RFC_4180), *end, "{lines:?}");
            }
        }
        let format = CsvFormat { escape: Some(b'\\'), ..CsvFormat::RFC_4180 };
        for (line, end) in [("\"12\\\"\",7\n", Here), ("\"12\\\\\",7\n", Here), ("\"12\\\",7\n", Later)] {
            assert_eq!(Quotes::default().follow(line.as_bytes(), &format), end, "{line}");
        }
    }
}
