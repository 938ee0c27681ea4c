//! What a cast does to a value.

use std::collections::BTreeMap;

use compact_str::{ToCompactString, format_compact};

use crate::DataType as T;
use crate::calendar::DAY;
use crate::coercion::is_temporal;
use crate::{DataType, EvalError, Timestamp, Value, Zone, decimal, text};

/// The types must be castable.
pub(crate) fn convert(value: &Value, from: &DataType, to: &DataType, zone: &Zone) -> Result<Value, EvalError> {
    Ok(match (value, from, to) {
        (Value::Null, ..) => Value::Null,
        (Value::String(string), ..) => text::parse(string, to, zone).ok_or_else(|| EvalError::cast(string, to))?,
        (Value::Int(number), T::Int | T::BigInt, T::String) => Value::String(number.to_compact_string()),
        (_, _, T::String) => Value::String(text::format(value, from, zone).into()),
        (Value::Timestamp(time), T::TimestampLtz(_), T::TimestampLtz(digits)) => {
            Value::Timestamp(time.truncate(*digits))
        }
        _ if is_temporal(from) => from_local(to_local(value, from, zone), to, zone),
        (Value::Bool(truth), ..) => from_integer(i64::from(*truth), to),
        (Value::Int(number), ..) => from_integer(*number, to),
        (Value::Float(number), _, T::Decimal(..)) if !number.is_finite() => {
            return Err(EvalError::cast(&text::format(value, from, zone), to));
        }
        (Value::Float(number), ..) => from_float(*number, to),
        (Value::Decimal(number), T::Decimal(_, scale), _) => from_decimal(*number, *scale, to),
        _ => return convert_parts(value, from, to, zone),
    })
}

fn convert_parts(value: &Value, from: &DataType, to: &DataType, zone: &Zone) -> Result<Value, EvalError> {
    match (value, from, to) {
        (Value::List(items), T::Array(from), T::Array(to)) => {
            items.iter().map(|item| convert(item, from, to, zone)).collect::<Result<_, _>>().map(Value::List)
        }
        (Value::List(items), T::Row(from), T::Row(to)) => {
            let fields = items.iter().zip(from).zip(to).map(|((item, from), to)| convert(item, &from.ty, &to.ty, zone));
            fields.collect::<Result<_, _>>().map(Value::List)
        }
        (Value::Map(entries), T::Map(from_key, from), T::Map(to_key, to)) => {
            let entries = entries
                .iter()
                .map(|(key, value)| Ok((convert(key, from_key, to_key, zone)?, convert(value, from, to, zone)?)));
            entries.collect::<Result<_, _>>().map(Value::map)
        }
        (Value::Map(entries), T::Multiset(from), T::Multiset(to)) => {
            let mut counts = BTreeMap::new();
            for (item, count) in entries {
                let sum = counts.entry(convert(item, from, to, zone)?).or_insert(0_i64);
                *sum = sum.saturating_add(count.as_int().unwrap_or(0));
            }
            Ok(Value::Map(counts.into_iter().map(|(item, count)| (item, Value::Int(count))).collect()))
        }
        _ => Ok(value.clone()),
    }
}

fn from_integer(number: i64, to: &DataType) -> Value {
    match to {
        T::Boolean => Value::Bool(number != 0),
        T::Float => Value::Float((number as f32).into()),
        T::Double => Value::Float(number as f64),
        T::Decimal(..) => from_decimal(number.into(), 0, to),
        _ => Value::Int(to.wrap(number)),
    }
}

#[inline]
pub(crate) fn from_float(number: f64, to: &DataType) -> Value {
    match to {
        T::Boolean => Value::Bool(number != 0.0),
        T::Float => Value::Float((number as f32).into()),
        T::Double => Value::Float(number),
        // Like Java, this rounds the shortest decimal form, so that 1.005 becomes 1.01.
        T::Decimal(precision, scale) => {
            decimal::parse(&format_compact!("{number:e}"), *precision, *scale).map_or(Value::Null, Value::Decimal)
        }
        T::BigInt => Value::Int(number as i64),
        _ => Value::Int(to.wrap((number as i32).into())),
    }
}

pub(crate) fn from_decimal(number: i128, from_scale: u8, to: &DataType) -> Value {
    match to {
        T::Boolean => Value::Bool(number != 0),
        T::Float | T::Double => from_float(decimal::to_f64(number, from_scale), to),
        T::Decimal(precision, scale) => {
            decimal::rescale(number, from_scale, *precision, *scale).map_or(Value::Null, Value::Decimal)
        }
        _ => Value::Int(to.wrap((number / decimal::power(from_scale)) as i64)),
    }
}

/// A date, time or timestamp on the session's clock.
#[inline]
pub(crate) fn to_local(value: &Value, ty: &DataType, zone: &Zone) -> Timestamp {
    match (value, ty) {
        (Value::Timestamp(time), T::TimestampLtz(_)) => Timestamp { millis: zone.to_local(time.millis), ..*time },
        (Value::Timestamp(time), _) => *time,
        (Value::Int(days), T::Date) => Timestamp { millis: days.saturating_mul(DAY), nanos: 0 },
        _ => Timestamp { millis: value.as_int().unwrap_or(0), nanos: 0 },
    }
}

/// The inverse of [`to_local`].
pub(crate) fn from_local(time: Timestamp, ty: &DataType, zone: &Zone) -> Value {
    match ty {
        T::Time(digits) => Value::Int(time.truncate(*digits).millis.rem_euclid(DAY)),
        T::Timestamp(digits) => Value::Timestamp(time.truncate(*digits)),
        T::TimestampLtz(digits) => {
            Value::Timestamp(Timestamp { millis: zone.to_instant(time.millis), ..time }.truncate(*digits))
        }
        _ => Value::Int(time.millis.div_euclid(DAY)),
    }
}
