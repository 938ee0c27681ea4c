//! A change as one line of JSON.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use perennial_sql_expr::{DataType, Field, Row, Value, Zone, text};

/// How times are written.
#[derive(Clone, Copy)]
pub(crate) struct Times<'a> {
    pub(crate) zone: &'a Zone,
    /// As Flink's SQL gateway does: timestamps in ISO 8601, and intervals as numbers.
    pub(crate) is_for_gateway: bool,
}

pub(super) fn change(out: &mut Vec<u8>, row: &Row, columns: &[Field], zone: &Zone) -> io::Result<()> {
    let times = Times { zone, is_for_gateway: false };
    write!(out, "{{\"op\":\"{}\",", row.kind.symbol())?;
    fields(out, &row.values, columns, times)?;
    out.write_all(b"\n")
}

/// The rest of an object that is already open.
fn fields(out: &mut Vec<u8>, values: &[Value], fields: &[Field], times: Times<'_>) -> io::Result<()> {
    values.iter().zip(fields).try_for_each(|(item, field)| member(out, &field.name, item, &field.ty, times))?;
    close(out, b"}")
}

pub(crate) fn member(out: &mut Vec<u8>, name: &str, item: &Value, ty: &DataType, times: Times<'_>) -> io::Result<()> {
    string(out, name)?;
    out.push(b':');
    value(out, item, ty, times)?;
    out.write_all(b",")
}

pub(crate) fn close(out: &mut Vec<u8>, bracket: &[u8]) -> io::Result<()> {
    out.pop_if(|last| *last == b',');
    out.write_all(bracket)
}

fn string(out: &mut Vec<u8>, text: &str) -> io::Result<()> {
    Ok(serde_json::to_writer(out, text)?)
}

pub(crate) fn value(out: &mut Vec<u8>, item: &Value, ty: &DataType, times: Times<'_>) -> io::Result<()> {
    match (item, ty) {
        (Value::Null, _) => out.write_all(b"null"),
        (Value::Bool(truth), _) => write!(out, "{truth}"),
        (Value::String(text), _) => string(out, text),
        (Value::Bytes(bytes), _) => string(out, &BASE64_STANDARD.encode(bytes)),
        (Value::Float(number), _) if !number.is_finite() => string(out, &text::format(item, ty, times.zone)),
        (Value::Timestamp(_), _) if times.is_for_gateway => {
            // Flink shifts an instant to the session's zone too, and its clients require the `Z` nevertheless.
            let suffix = if matches!(ty, DataType::TimestampLtz(_)) { "Z" } else { "" };
            string(out, &(text::format(item, ty, times.zone).replacen(' ', "T", 1) + suffix))
        }
        (Value::Int(count), DataType::IntervalMillis | DataType::IntervalMonths) if times.is_for_gateway => {
            write!(out, "{count}")
        }
        _ if ty.is_numeric() => out.write_all(text::format(item, ty, times.zone).as_bytes()),
        (Value::List(values), DataType::Row(columns)) => {
            out.push(b'{');
            fields(out, values, columns, times)
        }
        (Value::List(elements), DataType::Array(element_type)) => {
            out.push(b'[');
            for element in elements {
                value(out, element, element_type, times)?;
                out.push(b',');
            }
            close(out, b"]")
        }
        (Value::Map(entries), DataType::Map(key_type, _) | DataType::Multiset(key_type)) => {
            let value_type: &DataType = if let DataType::Map(_, value_type) = ty { value_type } else { &DataType::Int };
            out.push(b'{');
            for (key, item) in entries {
                let name = if key.is_null() { "null".to_owned() } else { text::format(key, key_type, times.zone) };
                member(out, &name, item, value_type, times)?;
            }
            close(out, b"}")
        }
        _ => string(out, &text::format(item, ty, times.zone)),
    }
}
