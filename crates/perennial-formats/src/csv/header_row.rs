//! Recognizes the header of a CSV file among its later rows, however they spell its names.

use super::CsvFormat;
use super::reader::texts;
use crate::names::are_similar;

/// The header of a file.
#[derive(Debug, Clone)]
pub(super) struct HeaderRow {
    row: String,
    names: Vec<String>,
    /// The [`initial`] of each name, which rules out most records.
    initials: u128,
}

impl HeaderRow {
    /// `None` for a single name, which a record may well equal.
    pub(super) fn new(row: String, columns: &[String]) -> Option<Self> {
        let initials = columns.iter().fold(0, |initials, name| initials | initial(name.as_bytes()));
        let has_several = columns.iter().filter(|name| !name.is_empty()).count() > 1;
        has_several.then(|| Self { row, names: without_empty_end(columns).to_vec(), initials })
    }

    /// Fails if the row has the names in another order, because the records below it would be read into the wrong fields.
    #[inline]
    pub(super) fn is_repeated_by(&self, row: &[u8], format: &CsvFormat) -> Result<bool, String> {
        if self.initials & initial(row) == 0 {
            return Ok(false);
        }
        if self.row.as_bytes() == row {
            return Ok(true);
        }
        let first = row.split(|byte| *byte == format.delimiter).next().unwrap_or_default();
        let first = str::from_utf8(first).unwrap_or_default().trim_matches([' ', '"']);
        if has_name(&self.names, first) { self.compare(&String::from_utf8_lossy(row), format) } else { Ok(false) }
    }

    #[cold]
    fn compare(&self, row: &str, format: &CsvFormat) -> Result<bool, String> {
        let fields = texts(row, format).unwrap_or_default();
        let (fields, names) = (without_empty_end(&fields), self.names.as_slice());
        if fields.len() == names.len() && fields.iter().zip(names).all(|(field, name)| is_name(field, name)) {
            return Ok(true);
        }
        if fields.iter().all(|field| has_name(names, field)) && names.iter().all(|name| has_name(fields, name)) {
            return Err(format!(
                "repeats its header {:?} with the columns in another order, as {row:?}; split the file at that row",
                self.row
            ));
        }
        Ok(false)
    }
}

/// A bit for the first letter or digit, whatever its case. Characters beyond ASCII share one.
#[inline]
fn initial(text: &[u8]) -> u128 {
    let first = text.iter().find(|byte| byte.is_ascii_alphanumeric() || !byte.is_ascii());
    1 << first.filter(|byte| byte.is_ascii()).map_or(0, u8::to_ascii_lowercase)
}

fn is_name(text: &str, name: &str) -> bool {
    are_similar(text, name) || text == name
}

fn has_name(names: &[String], text: &str) -> bool {
    names.iter().any(|name| is_name(text, name))
}

fn without_empty_end(fields: &[String]) -> &[String] {
    let count = fields.iter().rposition(|field| !field.is_empty()).map_or(0, |last| last + 1);
    fields.get(..count).unwrap_or_default()
}
