//! How the values of a column are written in statements and read from results.

use std::borrow::Cow;
use std::fmt::Write;

use perennial::Record;
use perennial_formats::Precision;

use super::table::quote;
use crate::rounding::Rounded;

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
    /// Empty if the column stores each value that it accepts, apart from padding.
    precisions: Vec<Precision>,
    /// Those labels of an `ENUM` or `SET` that are numbers. The server takes any other number as a position.
    numeric_labels: Vec<String>,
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
        let scale: u8 =
            ty.rsplit(['(', ',', ')']).nth(1).filter(|_| has_scale).and_then(|it| it.parse().ok()).unwrap_or(0);
        let varchar_length = ty.strip_prefix("varchar(").and_then(|rest| rest.split(')').next()?.parse().ok());
        let mut precisions = Vec::from_iter(match kind {
            Kind::Integer if ty.starts_with("year") => Some(Precision::Year),
            Kind::Integer if ty.starts_with("bit") => Some(Precision::Bits),
            Kind::Integer | Kind::Decimal => Some(Precision::Digits(i32::from(scale))),
            Kind::DateTime | Kind::Timestamp => Some(Precision::Timestamp(usize::from(scale))),
            Kind::Time => Some(Precision::Time(usize::from(scale))),
            Kind::Date => Some(Precision::Days),
            Kind::Float => Some(Precision::Float),
            Kind::Double => Some(Precision::Double),
            Kind::Json => Some(Precision::JsonNumbers),
            Kind::Text if ty == "tinytext" || ty == "text" => {
                let length = if ty == "text" { usize::from(u16::MAX) } else { usize::from(u8::MAX) };
                Some(if collation.starts_with("utf8") { Precision::Bytes(length) } else { Precision::Chars(length) })
            }
            Kind::Text => varchar_length.map(Precision::Chars),
            Kind::Enum | Kind::Binary => None,
        });
        // `FLOAT(M, D)` also rounds to D digits.
        let digits = ty.split([',', ')']).nth(1).filter(|_| matches!(kind, Kind::Float | Kind::Double));
        precisions.extend(digits.and_then(|digits| digits.parse().ok()).map(Precision::Digits));
        let numeric_labels = ty.split('\'').filter(|label| is_number(label)).map(str::to_owned).collect();
        Self { name, kind, scale, collation, varchar_length, precisions, numeric_labels }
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

    /// Refuses a value that the server would change without an error, even in strict mode.
    pub(super) fn check(&self, value: &Value, is_key: bool) -> Result<(), Rounded> {
        let text = match value {
            Value::Text(text) | Value::Timestamp { local: text, .. } => Cow::Borrowed(text.as_str()),
            Value::Bytes(bytes) if !matches!(self.kind, Kind::Binary | Kind::Integer) => String::from_utf8_lossy(bytes),
            Value::Bytes(_) | Value::Null => return Ok(()),
        };
        let is_position = self.kind == Kind::Enum
            && is_number(text.trim_ascii().trim_start_matches('+'))
            && !self.numeric_labels.iter().any(|label| *label == text);
        if is_position || !self.precisions.iter().all(|precision| precision.keeps(&text)) {
            return Err(Rounded::new(&self.name, &text, is_key));
        }
        Ok(())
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
    fn a_value_that_the_server_would_change_is_refused() {
        for (ty, kept, changed) in [
            ("decimal(5,1) unsigned", "1.20", "1.26"),
            ("double(5,1)", "1.2", "1.25"),
            ("float", "1.25", "16777217"),
            ("datetime", "2025-01-01 10:00:00.000", "2025-01-01 10:00:00.600"),
            ("year", "2025", "25"),
            ("enum('a','7')", "7", "1"),
            ("varchar(2)", "a ", "ab "),
        ] {
            let column = Column::new(["c", ty, "utf8mb4_bin"].map(str::to_owned));
            let is_kept = |text: &str| column.check(&Value::Text(text.to_owned()), false).is_ok();
            assert!(is_kept(kept) && !is_kept(changed), "{ty}");
        }
    }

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
