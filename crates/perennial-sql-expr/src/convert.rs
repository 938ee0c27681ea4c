//! What a cast does to a value.

use std::collections::BTreeMap;

use compact_str::{ToCompactString, format_compact};

use crate::DataType as T;
use crate::calendar::DAY;
use crate::coercion::{exact, is_temporal};
use crate::{DataType, EvalContext, EvalError, Timestamp, Value, Zone, decimal, overflow, text};

/// The types must be castable.
pub(crate) fn convert(
    value: &Value,
    from: &DataType,
    to: &DataType,
    context: &EvalContext,
) -> Result<Value, EvalError> {
    let EvalContext { zone, wraps_integers, .. } = context;
    let fitting =
        |number: Option<Value>| number.ok_or_else(|| overflow::of_cast(value, from, to, context.has_legacy_functions));
    Ok(match (value, from, to) {
        (Value::Null, ..) => Value::Null,
        (Value::String(string), ..) => text::parse(string, to, zone).ok_or_else(|| EvalError::cast(string, to))?,
        (Value::Int(number), T::Int | T::BigInt, T::String) => Value::String(number.to_compact_string()),
        (Value::Bytes(bytes), _, T::String) => match str::from_utf8(bytes) {
            Ok(text) => Value::String(text.into()),
            Err(_) => return Err(EvalError::cast(&bytes.escape_ascii().to_string(), to)),
        },
        (_, _, T::String) => Value::String(text::format(value, from, zone).into()),
        (Value::Timestamp(time), T::TimestampLtz(_), T::TimestampLtz(digits)) => {
            Value::Timestamp(time.truncate(*digits))
        }
        // A `TIME` holds only milliseconds, even if its type promises more digits.
        (Value::Timestamp(time), _, T::Time(digits @ 4..)) if time.truncate(*digits).nanos != 0 => {
            return Err(EvalError::cast(&text::format(value, from, zone), to));
        }
        _ if is_temporal(from) => from_local(to_local(value, from, zone), to, zone),
        (Value::Bool(truth), ..) => fitting(from_integer(i64::from(*truth), to, false))?,
        (Value::Int(number), ..) => fitting(from_integer(*number, to, *wraps_integers))?,
        (Value::Float(number), ..) if !number.is_finite() && exact(to).is_some() => {
            return Err(EvalError::cast(&text::format(value, from, zone), to));
        }
        (Value::Float(number), ..) => fitting(from_float(*number, to))?,
        (Value::Decimal(number), T::Decimal(_, scale), _) => {
            fitting(from_decimal(*number, *scale, to, *wraps_integers))?
        }
        _ => return convert_parts(value, from, to, context),
    })
}

fn convert_parts(value: &Value, from: &DataType, to: &DataType, context: &EvalContext) -> Result<Value, EvalError> {
    let part = |value, from, to| convert(value, from, to, context);
    match (value, from, to) {
        (Value::List(items), T::Array(from), T::Array(to)) => {
            items.iter().map(|item| part(item, from, to)).collect::<Result<_, _>>().map(Value::List)
        }
        (Value::List(items), T::Row(from), T::Row(to)) => {
            let fields = items.iter().zip(from).zip(to).map(|((item, from), to)| part(item, &from.ty, &to.ty));
            fields.collect::<Result<_, _>>().map(Value::List)
        }
        (Value::Map(entries), T::Map(from_key, from_value), T::Map(to_key, to_value)) => {
            let converted = entries
                .iter()
                .map(|(key, value)| Ok((part(key, from_key, to_key)?, part(value, from_value, to_value)?)));
            match Value::map(converted.collect::<Result<_, EvalError>>()?) {
                Value::Map(kept) if kept.len() < entries.len() => {
                    let reason = format!("two of its keys are equal as {to_key}");
                    Err(EvalError::argument("map", &text::format(value, from, &context.zone), &reason))
                }
                map => Ok(map),
            }
        }
        (Value::Map(entries), T::Multiset(from), T::Multiset(to)) => {
            let mut counts = BTreeMap::new();
            for (item, count) in entries {
                let sum = counts.entry(part(item, from, to)?).or_insert(0_i64);
                *sum = sum.saturating_add(count.as_int().unwrap_or(0));
            }
            Ok(Value::Map(counts.into_iter().map(|(item, count)| (item, Value::Int(count))).collect()))
        }
        _ => Ok(value.clone()),
    }
}

/// `None` if the number does not fit, as in the next two functions.
#[inline]
fn from_integer(number: i64, to: &DataType, wraps: bool) -> Option<Value> {
    match to {
        T::Boolean => Some(Value::Bool(number != 0)),
        T::Float => Some(Value::Float((number as f32).into())),
        T::Double => Some(Value::Float(number as f64)),
        T::Decimal(..) => from_decimal(number.into(), 0, to, wraps),
        _ => from_whole(number.into(), to, wraps),
    }
}

/// An infinity fits a floating-point type, but a finite number must stay finite.
#[inline]
pub(crate) fn from_float(number: f64, to: &DataType) -> Option<Value> {
    match to {
        T::Boolean => Some(Value::Bool(number != 0.0)),
        T::Float => {
            let narrow = number as f32;
            (narrow.is_finite() == number.is_finite()).then(|| Value::Float(narrow.into()))
        }
        T::Double => Some(Value::Float(number)),
        // Like Java, this rounds the shortest decimal form, so that 1.005 becomes 1.01.
        T::Decimal(precision, scale) => {
            decimal::parse(&format_compact!("{number:e}"), *precision, *scale).map(Value::Decimal)
        }
        _ if number.is_nan() => None,
        _ => from_whole(number as i128, to, false),
    }
}

pub(crate) fn from_decimal(number: i128, from_scale: u8, to: &DataType, wraps: bool) -> Option<Value> {
    match to {
        T::Boolean => Some(Value::Bool(number != 0)),
        T::Float | T::Double => from_float(decimal::to_f64(number, from_scale), to),
        T::Decimal(precision, scale) => decimal::rescale(number, from_scale, *precision, *scale).map(Value::Decimal),
        _ => from_whole(number / decimal::power(from_scale), to, wraps),
    }
}

/// To an integer or an interval. Only integers wrap.
#[inline]
pub(crate) fn from_whole(number: i128, to: &DataType, wraps: bool) -> Option<Value> {
    let wrapped = to.wrap(number as i64);
    (i128::from(wrapped) == number || wraps && to.is_integer()).then_some(Value::Int(wrapped))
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
