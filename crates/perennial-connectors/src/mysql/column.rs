//! How the values of a column are written in statements and read from results.

use std::fmt::Write;

use perennial::Record;

use super::table::quote;
use crate::upsert_key::Precision;

/// A value for the server, which converts it to the type of its column. Staged batches store its encoding.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Record)]
pub enum Value {
    Null,
    /// Also numbers, dates and times.
    Text(String),
    Bytes(Vec<u8>),
    /// A `TIMESTAMP` column takes `utc`, and any other column takes `local`.
    Timestamp {
        local: String,
        utc: String,
    },
}

/// Checkpoints of change capture store these by their numbers: add new ones at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Also `BIT` and `YEAR`.
    Integer,
    Decimal,
    Float,
    Double,
    Date,
    DateTime,
    Timestamp,
    Time,
    Json,
    Text,
    /// Also `SET`.
    Enum,
    Binary,
}

#[derive(Clone, Debug)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) kind: Kind,
    /// Fractional digits, or the length of `BINARY`: the part of a type that changes the text of values.
    pub(super) scale: u8,
    /// Empty unless the column holds text.
    pub(super) collation: String,
    /// The declared length of a `VARCHAR`, which keeps trailing spaces up to that length.
    varchar_length: Option<usize>,
}

impl Column {
    /// From a row of `SHOW FULL COLUMNS`.
    pub(super) fn new([name, ty, collation]: [String; 3]) -> Self {
        let kind = match ty.split(['(', ' ']).next().unwrap_or_default() {
            "tinyint" | "smallint" | "mediumint" | "int" | "bigint" | "bit" | "year" => Kind::Integer,
            "decimal" => Kind::Decimal,
            "float" => Kind::Float,
            "double" => Kind::Double,
            "date" => Kind::Date,
            "datetime" => Kind::DateTime,
            "timestamp" => Kind::Timestamp,
            "time" => Kind::Time,
            "json" => Kind::Json,
            "uuid" | "inet4" | "inet6" => Kind::Text,
            _ if collation.is_empty() => Kind::Binary,
            "enum" | "set" => Kind::Enum,
            _ => Kind::Text,
        };
        let has_scale =
            matches!(kind, Kind::Decimal | Kind::DateTime | Kind::Timestamp | Kind::Time) || ty.starts_with("binary");
        let scale = ty.rsplit(['(', ',', ')']).nth(1).filter(|_| has_scale).and_then(|it| it.parse().ok()).unwrap_or(0);
        let varchar_length = ty.strip_prefix("varchar(").and_then(|rest| rest.split(')').next()?.parse().ok());
        Self { name, kind, scale, collation, varchar_length }
    }

    /// The expression that reads the column. Without the addition, the server pads `ZEROFILL` columns, sends `BIT` as bytes and rounds
    /// `FLOAT` to six digits.
    pub(super) fn selected(&self) -> String {
        quote(&self.name)
            + match self.kind {
                Kind::Integer | Kind::Decimal => " + 0",
                Kind::Float | Kind::Double => " + 0e0",
                _ => "",
            }
    }

    /// Appends the text of a value of [`selected`](Self::selected).
    pub(super) fn write_text(&self, value: &[u8], out: &mut String) {
        let text = || String::from_utf8_lossy(value);
        let number = || text().parse().unwrap_or(f64::NAN);
        match self.kind {
            Kind::Binary => {
                out.push_str("\\x");
                out.push_str(&perennial_types::hex(value));
            }
            Kind::Float => _ = write!(out, "{:?}", number() as f32),
            Kind::Double => _ = write!(out, "{:?}", number()),
            Kind::Timestamp => out.extend([&text(), "+00"]),
            _ => out.push_str(&text()),
        }
    }

    pub(super) fn is_zero_date(&self, text: &str) -> bool {
        matches!(self.kind, Kind::Date | Kind::DateTime | Kind::Timestamp) && text.starts_with("0000-00-00")
    }

    /// `None` if the column stores each value that it accepts, apart from padding.
    pub(super) fn precision(&self) -> Option<Precision> {
        match self.kind {
            Kind::Integer | Kind::Decimal => Some(Precision::Digits(self.scale.into())),
            Kind::DateTime | Kind::Timestamp | Kind::Time => Some(Precision::Seconds(self.scale.into())),
            Kind::Date => Some(Precision::Days),
            Kind::Float => Some(Precision::Float),
            Kind::Double => Some(Precision::Double),
            Kind::Text => self.varchar_length.map(Precision::Chars),
            Kind::Json | Kind::Enum | Kind::Binary => None,
        }
    }

    /// Appends a condition for the row that was written with this key, which the server may have padded.
    pub(super) fn write_match(&self, value: &Value, out: &mut String) {
        let name = quote(&self.name);
        // If a key changes from 'a' to 'A', another subtask may write the new row before this one deletes the old row.
        if self.kind == Kind::Text && !self.collation.is_empty() {
            _ = write!(out, "CONVERT({name} USING utf8mb4) COLLATE utf8mb4_bin = ");
            self.write_literal(value, out);
            out.push_str(" AND ");
        }
        // The same goes for 'a ' and 'a', which that collation does not tell apart.
        if let (Some(length), Value::Text(text)) = (self.varchar_length, value) {
            _ = write!(out, "CHAR_LENGTH({name}) = {} AND ", text.chars().count().min(length));
        }
        _ = write!(out, "{name} = ");
        let ty = match self.kind {
            Kind::Decimal => "DECIMAL(65, ",
            Kind::DateTime | Kind::Timestamp => "DATETIME(",
            Kind::Time => "TIME(",
            Kind::Binary if self.scale > 0 => "BINARY(",
            _ => return self.write_literal(value, out),
        };
        out.push_str("CAST(");
        self.write_literal(value, out);
        _ = write!(out, " AS {ty}{}))", self.scale);
    }

    /// Appends a literal of the column's kind. The server would compare a number with a string as two imprecise floats.
    pub(super) fn write_literal(&self, value: &Value, out: &mut String) {
        match (value, self.kind) {
            (Value::Null, _) => out.push_str("NULL"),
            (Value::Bytes(bytes), _) => {
                out.push_str("_binary x'");
                out.push_str(&perennial_types::hex(bytes));
                out.push('\'');
            }
            (Value::Text(text), Kind::Integer | Kind::Decimal) if is_number(text) => out.push_str(text),
            // The server widens the column for a comparison.
            (Value::Text(text), Kind::Float) => match text.parse::<f32>() {
                Ok(number) if number.is_finite() => _ = write!(out, "{:e}", f64::from(number)),
                _ => write_string(text, out),
            },
            (Value::Timestamp { utc: text, .. }, Kind::Timestamp)
            | (Value::Timestamp { local: text, .. } | Value::Text(text), _) => write_string(text, out),
        }
    }
}

fn is_number(text: &str) -> bool {
    let mut parts = text.strip_prefix('-').unwrap_or(text).splitn(2, '.');
    parts.all(|digits| !digits.is_empty() && digits.bytes().all(|digit| digit.is_ascii_digit()))
}

pub(super) fn literal(text: &str) -> String {
    let mut literal = String::new();
    write_string(text, &mut literal);
    literal
}

pub(super) fn write_string(text: &str, out: &mut String) {
    out.push('\'');
    for character in text.chars() {
        if matches!(character, '\'' | '\\') {
            out.push(character);
        }
        out.push(character);
    }
    out.push('\'');
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_for_numeric_columns_are_not_quoted() {
        for (ty, text, expected) in [
            ("bigint unsigned", "18446744073709551615", "18446744073709551615"),
            ("decimal(5,2)", "-1.50", "-1.50"),
            ("int", "1 OR 1", "'1 OR 1'"),
            ("int", "--1", "'--1'"),
            ("int", "", "''"),
            ("float", "NaN", "'NaN'"),
            ("varchar(5)", "1", "'1'"),
            ("text", r"\'", r"'\\'''"),
        ] {
            let mut literal = String::new();
            Column::new(["c", ty, "utf8mb4_bin"].map(str::to_owned))
                .write_literal(&Value::Text(text.to_owned()), &mut literal);
            assert_eq!(literal, expected);
        }
    }
}
