//! Data types. Every type admits null; `NOT NULL` is a constraint of a table's column.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The type of a column or an expression. [`Value`](crate::Value) says how each is represented.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DataType {
    /// Of the literal `NULL`, before its context gives it a type.
    Null,
    /// `BOOLEAN`.
    Boolean,
    /// 8 bits.
    TinyInt,
    /// 16 bits.
    SmallInt,
    /// 32 bits.
    Int,
    /// 64 bits.
    BigInt,
    /// 32-bit floating point.
    Float,
    /// 64-bit floating point.
    Double,
    /// Precision (at most 38) and scale.
    Decimal(u8, u8),
    /// `STRING`, `VARCHAR` and `CHAR`. Only a cast applies a declared length.
    String,
    /// `BYTES`, `VARBINARY` and `BINARY`.
    Bytes,
    /// `DATE`.
    Date,
    /// A time of day with this many fractional digits.
    Time(u8),
    /// A date and time without a zone, with this many fractional digits.
    Timestamp(u8),
    /// An instant, shown in the session's time zone, with this many fractional digits.
    TimestampLtz(u8),
    /// An interval of years and months.
    IntervalMonths,
    /// An interval of days, hours, minutes and seconds.
    IntervalMillis,
    /// `ARRAY<element>`.
    Array(Box<DataType>),
    /// `MAP<key, value>`.
    Map(Box<DataType>, Box<DataType>),
    /// `MULTISET<element>`.
    Multiset(Box<DataType>),
    /// `ROW<fields>`.
    Row(Vec<Field>),
}

/// A column of a relation, or a field of a `ROW`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Field {
    /// Case-sensitive.
    pub name: String,
    /// Its type.
    pub ty: DataType,
}

impl Field {
    /// A field of this name and type.
    pub fn new(name: impl Into<String>, ty: DataType) -> Self {
        Self { name: name.into(), ty }
    }
}

impl DataType {
    /// Whether it is one of `TINYINT` to `BIGINT`.
    pub fn is_integer(&self) -> bool {
        matches!(self, Self::TinyInt | Self::SmallInt | Self::Int | Self::BigInt)
    }

    /// Whether it is an integer, floating-point or decimal type.
    pub fn is_numeric(&self) -> bool {
        self.is_integer() || matches!(self, Self::Float | Self::Double | Self::Decimal(..))
    }

    /// Whether it is `TIMESTAMP` or `TIMESTAMP_LTZ`.
    pub fn is_timestamp(&self) -> bool {
        matches!(self, Self::Timestamp(_) | Self::TimestampLtz(_))
    }

    /// Wraps `value` into the range of this integer type, as Java's arithmetic does.
    #[inline]
    pub fn wrap(&self, value: i64) -> i64 {
        match self {
            Self::TinyInt => i64::from(value as i8),
            Self::SmallInt => i64::from(value as i16),
            Self::Int => i64::from(value as i32),
            _ => value,
        }
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("NULL"),
            Self::Boolean => f.write_str("BOOLEAN"),
            Self::TinyInt => f.write_str("TINYINT"),
            Self::SmallInt => f.write_str("SMALLINT"),
            Self::Int => f.write_str("INT"),
            Self::BigInt => f.write_str("BIGINT"),
            Self::Float => f.write_str("FLOAT"),
            Self::Double => f.write_str("DOUBLE"),
            Self::String => f.write_str("STRING"),
            Self::Bytes => f.write_str("BYTES"),
            Self::Date => f.write_str("DATE"),
            Self::Decimal(precision, scale) => write!(f, "DECIMAL({precision}, {scale})"),
            Self::Time(digits) => write!(f, "TIME({digits})"),
            Self::Timestamp(digits) => write!(f, "TIMESTAMP({digits})"),
            Self::TimestampLtz(digits) => write!(f, "TIMESTAMP_LTZ({digits})"),
            Self::IntervalMonths => f.write_str("INTERVAL YEAR TO MONTH"),
            Self::IntervalMillis => f.write_str("INTERVAL DAY TO SECOND"),
            Self::Array(element) => write!(f, "ARRAY<{element}>"),
            Self::Map(key, value) => write!(f, "MAP<{key}, {value}>"),
            Self::Multiset(element) => write!(f, "MULTISET<{element}>"),
            Self::Row(fields) => {
                let fields: Vec<String> = fields.iter().map(|field| format!("`{}` {}", field.name, field.ty)).collect();
                write!(f, "ROW<{}>", fields.join(", "))
            }
        }
    }
}
