//! A change as one line of JSON.

use std::io::{self, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use perennial_sql_expr::{DataType, Field, Row, Value, Zone, text};

pub(super) fn change(out: &mut Vec<u8>, row: &Row, columns: &[Field], zone: &Zone) -> io::Result<()> {
    write!(out, "{{\"op\":\"{}\",", row.kind.symbol())?;
    fields(out, &row.values, columns, zone)?;
    out.write_all(b"\n")
}

/// The rest of an object that is already open.
fn fields(out: &mut Vec<u8>, values: &[Value], fields: &[Field], zone: &Zone) -> io::Result<()> {
    values.iter().zip(fields).try_for_each(|(item, field)| member(out, &field.name, item, &field.ty, zone))?;
    close(out, b"}")
}

fn member(out: &mut Vec<u8>, name: &str, item: &Value, ty: &DataType, zone: &Zone) -> io::Result<()> {
    string(out, name)?;
    out.push(b':');
    value(out, item, ty, zone)?;
    out.write_all(b",")
}

fn close(out: &mut Vec<u8>, bracket: &[u8]) -> io::Result<()> {
    out.pop_if(|last| *last == b',');
    out.write_all(bracket)
}

fn string(out: &mut Vec<u8>, text: &str) -> io::Result<()> {
    Ok(serde_json::to_writer(out, text)?)
}

fn value(out: &mut Vec<u8>, item: &Value, ty: &DataType, zone: &Zone) -> io::Result<()> {
    match (item, ty) {
        (Value::Null, _) => out.write_all(b"null"),
        (Value::Bool(truth), _) => write!(out, "{truth}"),
        (Value::String(text), _) => string(out, text),
        (Value::Bytes(bytes), _) => string(out, &BASE64_STANDARD.encode(bytes)),
        (Value::Float(number), _) if !number.is_finite() => string(out, &text::format(item, ty, zone)),
        _ if ty.is_numeric() => out.write_all(text::format(item, ty, zone).as_bytes()),
        (Value::List(values), DataType::Row(columns)) => {
            out.push(b'{');
            fields(out, values, columns, zone)
        }
        (Value::List(elements), DataType::Array(element_type)) => {
            out.push(b'[');
            for element in elements {
                value(out, element, element_type, zone)?;
                out.push(b',');
            }
            close(out, b"]")
        }
        (Value::Map(entries), DataType::Map(key_type, _) | DataType::Multiset(key_type)) => {
            let value_type: &DataType = if let DataType::Map(_, value_type) = ty { value_type } else { &DataType::Int };
            out.push(b'{');
            for (key, item) in entries {
                let name = if key.is_null() { "null".to_owned() } else { text::format(key, key_type, zone) };
                member(out, &name, item, value_type, zone)?;
            }
            close(out, b"}")
        }
        _ => string(out, &text::format(item, ty, zone)),
    }
}
