//! Rows that are no records.

use std::error::Error;
use std::fmt;

use perennial::{Record, UserError};
use perennial_formats::CsvFile;

use super::FileError;
use crate::abbreviate::abbreviate;
use crate::sort::Bad;

/// A row of a file, or a message on a connection, that is not what the job reads, with its place.
///
/// As text it is what the log says of it: `line 3 of /data/orders.csv is not a row: field 2 is missing`.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub struct BadRow {
    /// The file, or the address of the server.
    pub path: String,
    /// Number of its first line, from 1. `None` deep in a large file, whose lines would have to be counted first.
    pub line: Option<u64>,
    /// Where it begins: bytes of the file, or of the UTF-8 text that was made of it.
    pub offset: u64,
    /// The row without its line break. Bytes that are not UTF-8 are `�`.
    pub text: String,
    /// What is wrong with it, such as `is not a row: field 2 is missing`.
    pub problem: String,
}

/// What is wrong with a row, as [`BadRow::problem`] has it. `None` if it is not meant to be a record.
pub(crate) fn explain(
    problem: &(dyn Error + Send + Sync + 'static),
    row: &[u8],
    csv: Option<&CsvFile>,
    is_first: bool,
) -> Option<String> {
    Some(abbreviate(match csv {
        Some(csv) if csv.format.is_blank(row) => return None,
        Some(csv) => format!("is not a row: {}", csv.format.explain(problem, row, is_first)),
        // It is always the first line that a parser has seen.
        None => format!("is not a valid record: {}", problem.to_string().replacen(" at line 1", " at", 1)),
    }))
}

impl fmt::Display for BadRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line} of {} {}", self.path, self.problem),
            None => write!(f, "the line at byte {} of {} {}", self.offset, self.path, self.problem),
        }
    }
}

impl Bad for BadRow {
    fn into_error(self) -> UserError {
        FileError::Row(self).into()
    }
}
