//! Parses values as PostgreSQL prints them.

use perennial_sql_expr::{DataType, Value, Zone};

use crate::connect::cdc::Dialect;
use crate::connect::jdbc::values::{is_supported, read_text};

pub(super) const DIALECT: Dialect =
    Dialect { is_supported, parse: |bytes, ty, zone| parse(str::from_utf8(bytes).ok()?, ty, zone) };

fn parse(text: &str, ty: &DataType, zone: &Zone) -> Option<Value> {
    match ty {
        DataType::String => Some(Value::String(text.into())),
        DataType::Array(element) => {
            // An array whose first index is not 1 begins with its bounds: `[0:1]={a,b}`.
            let mut rest = if text.starts_with('[') { text.split_once('=')?.1 } else { text };
            array(&mut rest, element, zone).filter(|_| rest.is_empty())
        }
        _ if text.ends_with(" BC") => None,
        _ => read_text(text, ty, zone),
    }
}

/// Consumes an array from the start of `rest`.
fn array(rest: &mut &str, element: &DataType, zone: &Zone) -> Option<Value> {
    *rest = rest.strip_prefix('{')?;
    let mut items = Vec::new();
    while !rest.starts_with('}') {
        if !items.is_empty() {
            *rest = rest.strip_prefix(',')?;
        }
        items.push(match element {
            DataType::Array(inner) => array(rest, inner, zone)?,
            _ if rest.starts_with('"') => parse(&quoted(rest)?, element, zone)?,
            _ => {
                let (text, after) = rest.split_at(rest.find([',', '{', '}'])?);
                *rest = after;
                if text == "NULL" { Value::Null } else { parse(text, element, zone)? }
            }
        });
    }
    *rest = rest.strip_prefix('}')?;
    Some(Value::List(items.into_iter().collect()))
}

fn quoted(rest: &mut &str) -> Option<String> {
    let (mut characters, mut text) = (rest.strip_prefix('"')?.chars(), String::new());
    loop {
        match characters.next()? {
            '"' => break,
            '\\' => text.push(characters.next()?),
            other => text.push(other),
        }
    }
    *rest = characters.as_str();
    Some(text)
}
