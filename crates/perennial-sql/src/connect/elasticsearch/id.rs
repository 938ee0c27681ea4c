//! The id of a document: the primary key as Flink writes it, but escaped where Flink would give two keys the same id.

use perennial_sql_expr::{DataType, Row, Value, Zone, text};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::Table;

use crate::options::Options;

const ESCAPE: char = '\\';

pub(super) struct DocumentId {
    columns: Vec<(usize, DataType)>,
    delimiter: String,
    /// One string needs no escapes, if the other parts can be split off from both ends.
    last_string: Option<usize>,
}

impl DocumentId {
    /// `None` without a primary key.
    pub(super) fn of(table: &Table) -> Result<Option<Self>, SqlError> {
        // A key of one column has no delimiter in its id.
        let separates =
            |text: &&str| table.primary_key.len() < 2 || text.starts_with(|c: char| c != ESCAPE && !c.is_ascii_digit());
        let expected = "a string such as `_` that is not empty and begins with neither a digit nor a backslash";
        let delimiter = Options::new(table, "")
            .parse("document-id.key-delimiter", expected, |text| Some(text).filter(separates))?;
        let mut columns = Vec::new();
        for (index, column) in table.primary_key.iter().filter_map(|&index| Some((index, table.columns.get(index)?))) {
            if !has_plain_text(&column.ty) {
                return Err(SqlError::unsupported(
                    column.span,
                    format!("the type {} in a primary key that is used as the id of a document", column.ty),
                ));
            }
            columns.push((index, column.ty.clone()));
        }
        let delimiter = delimiter.unwrap_or("_");
        // A time omits zero seconds and fractions, so the next column could pass for them.
        let has_time = |(_, ty): &(usize, DataType)| ty.is_timestamp() || matches!(ty, DataType::Time(_));
        if delimiter.starts_with([':', '.']) && columns.iter().rev().skip(1).any(has_time) {
            return Err(Options::new(table, "").error(
                "document-id.key-delimiter",
                "cannot begin with `:` or `.` if it follows a time or timestamp column in the primary key",
            ));
        }
        let occurs_in_other_types = delimiter.starts_with(|c: char| c.is_alphabetic() || "+-.:".contains(c));
        let last_string = columns.iter().rposition(|(_, ty)| *ty == DataType::String);
        let last_string = last_string.filter(|position| !occurs_in_other_types || position + 1 == columns.len());
        Ok((!columns.is_empty()).then(|| Self { columns, delimiter: delimiter.to_owned(), last_string }))
    }

    pub(super) fn format(&self, row: &Row) -> String {
        let mut id = String::new();
        for (position, (column, ty)) in self.columns.iter().enumerate() {
            if position > 0 {
                id.push_str(&self.delimiter);
            }
            match row.get(*column) {
                Value::String(string) if Some(position) != self.last_string => {
                    for c in string.chars() {
                        id.extend((c == ESCAPE || self.delimiter.starts_with(c)).then_some(ESCAPE));
                        id.push(c);
                    }
                }
                value => id.push_str(&java_text(value, ty)),
            }
        }
        id
    }
}

pub(super) fn has_plain_text(ty: &DataType) -> bool {
    !matches!(ty, DataType::Bytes | DataType::Array(_) | DataType::Map(..) | DataType::Multiset(_) | DataType::Row(_))
}

/// As `toString()` in Java, which writes fractions of a second in groups of three digits, and no seconds if they are zero.
pub(super) fn java_text(value: &Value, ty: &DataType) -> String {
    let text = text::format(value, ty, &Zone::default());
    match (value, ty) {
        (Value::Null | Value::Bool(_), _) => text.to_lowercase(),
        (_, DataType::Time(_) | DataType::Timestamp(_) | DataType::TimestampLtz(_)) => {
            let text = text.replace(' ', "T");
            let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
            match fraction.trim_end_matches('0') {
                "" => whole.strip_suffix(":00").unwrap_or(whole).to_owned(),
                digits => format!("{whole}.{digits:0<width$}", width = digits.len().next_multiple_of(3)),
            }
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_as_in_java() {
        for (value, ty, expected) in [
            (Value::Bool(true), DataType::Boolean, "true"),
            (Value::Null, DataType::Date, "null"),
            (Value::Int(60_000), DataType::Time(0), "00:01"),
            (Value::timestamp(0), DataType::Timestamp(3), "1970-01-01T00:00"),
            (Value::timestamp(1500), DataType::Timestamp(6), "1970-01-01T00:00:01.500"),
            (Value::timestamp(0), DataType::TimestampLtz(3), "1970-01-01T00:00"),
        ] {
            assert_eq!(java_text(&value, &ty), expected);
        }
    }
}
