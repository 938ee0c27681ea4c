//! Reads rows.

use std::borrow::Cow;

use perennial_types::CsvField;

use super::{Columns, CsvFormat, CsvRowError};
use crate::{dates, target};

/// Most fields are no longer, and a loop finds their end sooner than vector instructions.
const SHORT_BYTES: usize = 24;

/// Reads the fields of a row.
pub struct CsvReader<'a> {
    pub(super) format: &'a CsvFormat,
    fields: Fields<'a>,
    partition: &'a [Option<String>],
    /// Fields read.
    pub(super) count: usize,
}

enum Fields<'a> {
    /// What is left of the row; `None` behind the last field.
    InOrder(Option<&'a str>),
    /// All of them, and which is read when.
    ByName { fields: Vec<Field<'a>>, columns: &'a [usize] },
}

/// The text of a field without its quotes.
#[derive(Clone)]
struct Field<'a> {
    text: Cow<'a, str>,
    is_quoted: bool,
}

/// Why there is no next field.
enum NoField {
    Missing,
    Quote,
}

impl NoField {
    /// The same of the field with this number.
    fn at(self, index: usize) -> CsvRowError {
        match self {
            Self::Missing => CsvRowError::Missing { index },
            Self::Quote => CsvRowError::Quote { index },
        }
    }
}

impl<'a> CsvReader<'a> {
    /// Reads the row in `line`, which has no line break at its end.
    pub fn new(line: &'a str) -> Self {
        Self { format: &CsvFormat::RFC_4180, fields: Fields::InOrder(Some(line)), partition: &[], count: 0 }
    }

    /// Reads the next field.
    pub fn field<T: CsvField>(&mut self) -> Result<T, CsvRowError> {
        let text = self.text()?;
        self.value(&text).map_err(|problem| self.refused(text.into_owned(), problem))
    }

    /// The text of the next field.
    #[inline]
    pub(super) fn text(&mut self) -> Result<Cow<'a, str>, CsvRowError> {
        self.count += 1;
        if let Fields::InOrder(rest) = &mut self.fields
            && let Some(text) = take_plain(self.format, rest)
        {
            return Ok(text.into());
        }
        let field = match &mut self.fields {
            Fields::InOrder(rest) => next_field(self.format, rest),
            Fields::ByName { fields, columns } => {
                let column = columns.get(self.count - 1).and_then(|column| fields.get(*column));
                column.cloned().ok_or(NoField::Missing)
            }
        };
        let field = match (field, self.partition.get(self.count - 1)) {
            (Err(NoField::Missing), Some(Some(value))) => return Ok(value.into()),
            (field, _) => field.map_err(|problem| problem.at(self.column()))?,
        };
        let is_null = self.format.null.as_ref().is_some_and(|null| !field.is_quoted && *null == *field.text);
        Ok(if is_null { "".into() } else { field.text })
    }

    /// Makes a value of the text of a field.
    pub(super) fn value<T: CsvField>(&self, text: &str) -> Result<T, String> {
        if target::is_date::<T>() {
            return T::read_field(&dates::to_iso(text, self.format.date_order).map_err(|error| error.to_string())?);
        }
        if !self.format.decimal_comma || !T::HAS_FRACTION {
            return T::read_field(text);
        }
        // A point then stands between thousands. Swapped, it is refused.
        let swapped = |character| match character {
            ',' => '.',
            '.' => ',',
            other => other,
        };
        T::read_field(&text.chars().map(swapped).collect::<String>())
    }

    /// Number of the column that was read last, from 1.
    pub(super) fn column(&self) -> usize {
        match &self.fields {
            Fields::InOrder(_) => self.count,
            Fields::ByName { columns, .. } => columns.get(self.count - 1).map_or(self.count, |column| column + 1),
        }
    }

    /// Whether the row has no next field.
    #[cfg(feature = "csv")]
    pub(super) fn is_at_end(&self) -> bool {
        let is_past_row = match &self.fields {
            Fields::InOrder(rest) => rest.is_none(),
            Fields::ByName { fields, columns } => columns.get(self.count).is_none_or(|column| *column >= fields.len()),
        };
        is_past_row && self.partition.get(self.count).is_none_or(Option::is_none)
    }

    /// The error of the field that was read last.
    pub(super) fn refused(&self, text: String, problem: String) -> CsvRowError {
        CsvRowError::Field { index: self.column(), text, problem }
    }

    /// Reads a whole row, whose fields are in these columns.
    pub(super) fn row<T, E: From<CsvRowError>>(
        row: &'a str,
        format: &'a CsvFormat,
        columns: &'a Columns,
        read: impl FnOnce(&mut Self) -> Result<T, E>,
    ) -> Result<T, E> {
        let fields = if columns.of_fields.is_empty() {
            Fields::InOrder(Some(row))
        } else {
            let mut fields = all_fields(row, format)?;
            if fields.iter().skip(columns.count).any(|field| !field.text.trim().is_empty()) {
                return Err(CsvRowError::TooMany { count: columns.count }.into());
            }
            fields.truncate(columns.count);
            Fields::ByName { fields, columns: &columns.of_fields }
        };
        let mut reader = Self { format, fields, partition: &columns.partition, count: 0 };
        let record = read(&mut reader)?;
        match reader.fields {
            // Spreadsheets save as many delimiters as the widest row has.
            Fields::InOrder(Some(rest)) if !format.is_blank(rest.as_bytes()) => {
                Err(CsvRowError::TooMany { count: reader.count }.into())
            }
            _ => Ok(record),
        }
    }
}

impl CsvFormat {
    /// Takes a field off the front of a row, which is `None` after its last field. Returns its text and whether it was quoted, or
    /// `None` if it is missing or quoted badly.
    #[inline]
    pub fn take_field<'a>(&self, rest: &mut Option<&'a str>) -> Option<(Cow<'a, str>, bool)> {
        match take_plain(self, rest) {
            Some(text) => Some((text.into(), false)),
            None => next_field(self, rest).ok().map(|field| (field.text, field.is_quoted)),
        }
    }
}

/// The fields of a row as text.
pub(super) fn texts(row: &str, format: &CsvFormat) -> Result<Vec<String>, CsvRowError> {
    Ok(all_fields(row, format)?.into_iter().map(|field| field.text.into_owned()).collect())
}

fn all_fields<'a>(row: &'a str, format: &CsvFormat) -> Result<Vec<Field<'a>>, CsvRowError> {
    let (mut rest, mut fields) = (Some(row), Vec::new());
    while rest.is_some() {
        fields.push(next_field(format, &mut rest).map_err(|problem| problem.at(fields.len() + 1))?);
    }
    Ok(fields)
}

/// Takes a field off the front of `rest` that is read as it stands there, as most are.
#[inline]
fn take_plain<'a>(format: &CsvFormat, rest: &mut Option<&'a str>) -> Option<&'a str> {
    let row = (*rest)?;
    let first = row.as_bytes().first()?;
    if !format.is_plain() || Some(*first) == format.quote || format.is_padding(*first) {
        return None;
    }
    Some(format.without_padding(take_unquoted(format, row, rest)))
}

#[inline]
fn take_unquoted<'a>(format: &CsvFormat, row: &'a str, rest: &mut Option<&'a str>) -> &'a str {
    let end = row.bytes().take(SHORT_BYTES).position(|byte| byte == format.delimiter);
    let end = end.or_else(|| Some(SHORT_BYTES + memchr::memchr(format.delimiter, row.as_bytes().get(SHORT_BYTES..)?)?));
    // A delimiter is ASCII, so both sides of it are text.
    *rest = end.and_then(|end| row.get(end + 1..));
    end.map_or(row, |end| row.get(..end).unwrap_or_default())
}

/// Takes a field off the front of `rest`.
fn next_field<'a>(format: &CsvFormat, rest: &mut Option<&'a str>) -> Result<Field<'a>, NoField> {
    let row = rest.ok_or(NoField::Missing)?;
    let begin = row.as_bytes().iter().position(|byte| !format.is_padding(*byte)).unwrap_or(0);
    let Some(quote) = format.quote.filter(|quote| row.as_bytes().get(begin) == Some(quote)) else {
        let text = take_unquoted(format, row, rest);
        let text = if format.trim { text.trim() } else { format.without_padding(text) };
        return Ok(Field { text: text.into(), is_quoted: false });
    };
    let is_padding = |character: char| character.is_ascii() && format.is_padding(character as u8);
    let (quote, delimiter) = (char::from(quote), char::from(format.delimiter));
    let mut quoted = row.get(begin + 1..).unwrap_or_default();
    let mut text = Cow::Borrowed("");
    loop {
        let (part, behind) = quoted.split_once(quote).ok_or(NoField::Quote)?;
        let is_escaped = format.is_escaped(part.as_bytes());
        text += format.unescaped(part.get(..part.len() - usize::from(is_escaped)).unwrap_or_default());
        if let Some(behind) = if is_escaped { Some(behind) } else { behind.strip_prefix(quote) } {
            text.to_mut().push(quote);
            quoted = behind;
            continue;
        }
        let behind = behind.trim_start_matches(is_padding);
        *rest = behind.strip_prefix(delimiter);
        if rest.is_none() && !behind.is_empty() {
            return Err(NoField::Quote);
        }
        return Ok(Field { text, is_quoted: true });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::csv::{CsvRow, write_row};

    type Row = (String, Option<i32>, f64, bool);

    fn read_as<T: CsvRow>(row: &str, format: &CsvFormat, columns: &Columns) -> Result<T, CsvRowError> {
        CsvReader::row(row, format, columns, T::read_row)
    }

    fn read<T: CsvRow>(row: &str) -> Result<T, CsvRowError> {
        read_as(row, &CsvFormat::RFC_4180, &Columns::default())
    }

    #[test]
    fn rows_round_trip() {
        for row in [
            ("plain".to_owned(), Some(-3), 1.5, true),
            ("with, comma and \"quotes\"".to_owned(), None, 0.0, false),
            (String::new(), Some(0), -0.25, true),
        ] {
            let mut line = Vec::new();
            write_row(&row, &mut line);
            let line = String::from_utf8(line).unwrap();
            assert_eq!(read::<Row>(&line), Ok(row), "{line}");
        }
    }

    #[test]
    fn errors_name_the_field() {
        let error = |line| read::<(u8, String)>(line).unwrap_err().to_string();
        assert_eq!(error("1"), "field 2 is missing");
        assert_eq!(error("1,a,b"), "the row has more than 2 fields");
        assert_eq!(error("300,a"), "field 1 `300`: number too large to fit in target type");
        assert_eq!(error("1,\"a"), "field 2 is quoted badly");
        assert_eq!(error("1,\"a\"b"), "field 2 is quoted badly");
    }

    /// What spreadsheets and people add to fields is none of their text.
    #[test]
    fn fields_are_read_as_spreadsheets_save_them() {
        for (line, expect) in [
            ("a, 3.0 ,1.50,TRUE", ("a", Some(3), 1.5, true)),
            ("\"a\",\"3\",\"1.5\",\"false\"", ("a", Some(3), 1.5, false)),
            (" \"a, b\" , \"\",1,true,,", ("a, b", None, 1.0, true)),
            (" a , ,1,true", (" a ", None, 1.0, true)),
            ("5\" pipe,,1,true", ("5\" pipe", None, 1.0, true)),
            ("a,\"1,234,567\",\"1,200.50\",t", ("a", Some(1_234_567), 1200.5, true)),
            ("a,1.771E3,1,0", ("a", Some(1771), 1.0, false)),
        ] {
            let (text, number, float, flag) = expect;
            assert_eq!(read::<Row>(line), Ok((text.to_owned(), number, float, flag)), "{line}");
        }
    }

    #[test]
    fn a_fraction_may_stand_behind_a_comma() {
        let format = CsvFormat { delimiter: b';', decimal_comma: true, ..CsvFormat::RFC_4180 };
        let read = |row: &str| {
            read_as::<(Option<f64>, String, i32)>(row, &format, &Columns::default()).map_err(|error| error.to_string())
        };
        assert_eq!(read("-1,5;1,5;3"), Ok((Some(-1.5), "1,5".to_owned(), 3)));
        assert_eq!(read("1.234,5;;1.234.567,0"), Ok((Some(1234.5), String::new(), 1_234_567)));
        for number in ["1.5", "1.234"] {
            let error = read(&format!("{number};;3")).unwrap_err();
            assert!(error.starts_with(&format!("field 1 `{number}`")), "{error}");
        }
        assert!(read("1;;3.000").is_err(), "three thousand");
    }

    #[test]
    fn a_format_says_how_fields_are_written() {
        let format = CsvFormat {
            delimiter: b';',
            quote: Some(b'\''),
            escape: Some(b'\\'),
            null: Some("NULL".to_owned()),
            trim: true,
            ..CsvFormat::RFC_4180
        };
        let row = r" a\b ;NULL;' c;''d\'\e\\'";
        let expect = (r"a\b".to_owned(), None, r" c;'d'\e\".to_owned());
        assert_eq!(read_as::<(String, Option<u8>, String)>(row, &format, &Columns::default()), Ok(expect));
        let expect = (r" c;'d'\e\".to_owned(), None);
        let swapped = Columns { of_fields: vec![2, 1], count: 3, ..Columns::default() };
        assert_eq!(read_as::<(String, Option<u8>)>(row, &format, &swapped), Ok(expect));
        let error = read_as::<(String, Option<u8>)>("a;b", &format, &swapped).unwrap_err();
        assert_eq!(error, CsvRowError::Missing { index: 3 });
    }
}
