//! Values go to PostgreSQL as text and come back as JSON, so the server converts between its types and the declared ones.

use perennial::Record;
use perennial_sql_expr::{DataType, Timestamp, Value, Zone, text};
use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

pub(crate) fn is_supported(ty: &DataType) -> bool {
    match ty {
        DataType::Array(element) => is_supported(element),
        DataType::Map(..)
        | DataType::Multiset(_)
        | DataType::Row(_)
        | DataType::IntervalMillis
        | DataType::IntervalMonths => false,
        _ => true,
    }
}

/// A value for the sink, which knows the type of its column.
#[derive(Clone, Record)]
pub(super) enum Spelling {
    Null,
    Text(String),
    /// A column of `json` or `jsonb` takes `json`, and any other column takes `text`.
    Pair {
        text: String,
        json: String,
    },
}

impl Serialize for Spelling {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_none(),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Pair { text, json } => (text, json).serialize(serializer),
        }
    }
}

pub(super) fn spell(value: &Value, ty: &DataType, zone: &Zone) -> Spelling {
    match (write(value, ty, zone), value) {
        (None, _) => Spelling::Null,
        (Some(text), Value::Bool(_) | Value::List(_)) => Spelling::Pair { text, json: json(value, ty, zone) },
        (Some(text), _) => Spelling::Text(text),
    }
}

fn json(value: &Value, ty: &DataType, zone: &Zone) -> String {
    match (value, ty) {
        (Value::Bool(flag), _) => flag.to_string(),
        (Value::List(items), DataType::Array(element)) => {
            format!("[{}]", Vec::from_iter(items.iter().map(|item| json(item, element, zone))).join(","))
        }
        (Value::Float(number), _) if number.is_finite() => text::format(value, ty, zone),
        (Value::Int(_) | Value::Decimal(_), _) if ty.is_numeric() => text::format(value, ty, zone),
        _ => serde_json::Value::from(write(value, ty, zone)).to_string(),
    }
}

/// The input syntax of a value, or none for null.
pub(super) fn write(value: &Value, ty: &DataType, zone: &Zone) -> Option<String> {
    Some(match (value, ty) {
        (Value::Null, _) => return None,
        (Value::Bytes(bytes), _) => format!("\\x{}", perennial_types::hex(bytes)),
        (Value::Timestamp(time), DataType::TimestampLtz(_)) => {
            with_offset(Timestamp { millis: zone.to_local(time.millis), ..*time }, time.millis)
        }
        (Value::Timestamp(time), _) => with_offset(*time, zone.to_instant(time.millis)),
        (Value::List(items), DataType::Array(element)) => {
            let item = |item| match write(item, element, zone) {
                None => "NULL".to_owned(),
                Some(inner) if matches!(**element, DataType::Array(_)) => inner,
                Some(text) => format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
            };
            format!("{{{}}}", items.iter().map(item).collect::<Vec<_>>().join(","))
        }
        _ => text::format(value, ty, zone),
    })
}

/// A `timestamp` column ignores the offset and a `timestamptz` column applies it, so the server's time zone never matters.
/// The offset always has seconds: the sink refuses other offsets for a `timestamp` column.
fn with_offset(local: Timestamp, instant_ms: i64) -> String {
    let mut text = String::with_capacity(40);
    text::write_timestamp(&mut text, local, 0);
    if local.millis == instant_ms {
        return text + "+00:00:00";
    }
    let sign = if local.millis < instant_ms { '-' } else { '+' };
    let seconds = local.millis.abs_diff(instant_ms) / 1000;
    format!("{text}{sign}{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// A value from its JSON, or none if it is not of this type.
pub(super) fn read(json: &str, ty: &DataType, zone: &Zone) -> Option<Value> {
    if json == "null" {
        return Some(Value::Null);
    }
    let text: String = if json.starts_with('"') { serde_json::from_str(json).ok()? } else { json.to_owned() };
    match ty {
        DataType::Array(element) => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            items.iter().map(|item| read(item.get(), element, zone)).collect::<Option<_>>().map(Value::List)
        }
        _ => read_text(&text, ty, zone),
    }
}

/// A value other than an array from its text, or none if it is not of this type.
pub(crate) fn read_text(text: &str, ty: &DataType, zone: &Zone) -> Option<Value> {
    match ty {
        DataType::Bytes => {
            let byte = |digits| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
            text.strip_prefix("\\x")?.as_bytes().chunks(2).map(byte).collect::<Option<_>>().map(Value::Bytes)
        }
        DataType::Timestamp(digits) | DataType::TimestampLtz(digits) => {
            let (local, offset) = split_timestamp(text)?;
            let local = local.truncate(*digits);
            let millis = match (offset, ty) {
                ("", DataType::Timestamp(_)) => local.millis,
                ("", _) => zone.to_instant(local.millis),
                (_, DataType::Timestamp(_)) => zone.to_local(local.millis - offset_ms(offset)?),
                _ => local.millis - offset_ms(offset)?,
            };
            Some(Value::Timestamp(Timestamp { millis, ..local }))
        }
        // A cast would take the number 12 for a year or an hour, and ignore an era after the date.
        DataType::Date if text.matches('-').nth(1).is_none() || text.len() > 10 && split_timestamp(text).is_none() => {
            None
        }
        DataType::Time(_) if !text.contains(':') => None,
        // A cast would drop the fraction.
        _ if ty.is_integer()
            && text.split_once('.').is_some_and(|(_, fraction)| fraction.contains(|digit| digit != '0')) =>
        {
            None
        }
        _ => text::parse(text, ty, zone),
    }
}

/// The local time, and the offset after it, which may be empty.
fn split_timestamp(text: &str) -> Option<(Timestamp, &str)> {
    // Change capture reads in UTC, so nearly all of its values have this form.
    let (local, offset) = text.strip_suffix("+00").map_or((text, ""), |local| (local, "+00"));
    if matches!(local.as_bytes().get(10), Some(b' ' | b'T'))
        && let Some(local) = text::parse_padded_timestamp(local.as_bytes())
    {
        return Some((local, offset));
    }
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00:00"));
    let (clock, offset) = time.split_at(time.find(['+', '-']).unwrap_or(time.len()));
    Some((text::parse_timestamp(format!("{date} {clock}").trim_ascii())?, offset))
}

/// Parses `+HH[:MM[:SS]]`.
fn offset_ms(text: &str) -> Option<i64> {
    let (sign, digits) = text.split_at_checked(1)?;
    let parts = digits.split(':').zip([3_600_000, 60_000, 1000]);
    let millis: i64 = parts.map(|(part, unit)| Some(i64::from(part.parse::<u8>().ok()?) * unit)).sum::<Option<_>>()?;
    Some(if sign == "-" { -millis } else { millis })
}
