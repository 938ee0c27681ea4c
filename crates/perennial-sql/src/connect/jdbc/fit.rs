//! Which values certainly fit a column of PostgreSQL, so that the check before a sink need not convert them to text.

use perennial_sql_expr::{DataType, Value};

/// The fractional digits of a `timestamp` whose type names none.
const DEFAULT_DIGITS: u8 = 6;

/// The values of a declared type that a column is known to store unchanged.
#[derive(Clone, Copy)]
pub(super) enum Fit {
    All,
    /// Timestamps with at most so many fractional digits. A parsed time can have more digits than its type.
    Digits(u8),
    Unknown,
}

impl Fit {
    /// `column_type` is spelled as by `format_type`.
    pub(super) fn of(declared: &DataType, column_type: &str) -> Self {
        let modifiers = column_type.split(['(', ')']).nth(1);
        match (declared, column_type) {
            (DataType::TinyInt | DataType::SmallInt, "smallint" | "integer" | "bigint")
            | (DataType::Int, "integer" | "bigint")
            | (DataType::BigInt, "bigint")
            | (DataType::Decimal(..), "numeric")
            | (DataType::Boolean, "boolean")
            | (DataType::Double, "double precision") => Self::All,
            (DataType::Decimal(precision, scale), _) if column_type == format!("numeric({precision},{scale})") => {
                Self::All
            }
            (DataType::Timestamp(_) | DataType::TimestampLtz(_), _)
                if column_type.starts_with("timestamp") && column_type.ends_with(" time zone") =>
            {
                modifiers.map_or(Ok(DEFAULT_DIGITS), str::parse).map_or(Self::Unknown, Self::Digits)
            }
            _ => Self::Unknown,
        }
    }

    /// Null is never certain, because a column may refuse it.
    pub(super) fn is_certain(self, value: &Value) -> bool {
        match (self, value) {
            (Self::All, _) => !value.is_null(),
            (Self::Digits(digits), Value::Timestamp(time)) => time.truncate(digits) == *time,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::Timestamp;

    use super::*;

    #[test]
    fn only_values_that_a_column_cannot_change_are_certain() {
        let time = |millis, nanos| Value::Timestamp(Timestamp { millis, nanos });
        for (declared, column_type, value, is_certain) in [
            (DataType::Int, "bigint", Value::Int(1), true),
            (DataType::Int, "bigint", Value::Null, false),
            (DataType::BigInt, "integer", Value::Int(1), false),
            (DataType::Double, "real", Value::Float(0.5), false),
            (DataType::Decimal(12, 2), "numeric(12,2)", Value::Decimal(1), true),
            (DataType::Decimal(12, 2), "numeric(12,1)", Value::Decimal(1), false),
            (DataType::Timestamp(3), "timestamp(3) without time zone", time(1, 0), true),
            (DataType::Timestamp(3), "timestamp(3) without time zone", time(1, 1000), false),
            (DataType::Timestamp(3), "timestamp(0) with time zone", time(1, 0), false),
            (DataType::Timestamp(9), "timestamp with time zone", time(1, 1), false),
            (DataType::Timestamp(3), "timestamp with time zone[]", time(1, 0), false),
        ] {
            assert_eq!(Fit::of(&declared, column_type).is_certain(&value), is_certain, "{value:?} in {column_type}");
        }
    }
}
