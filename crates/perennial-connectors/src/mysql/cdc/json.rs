//! One text for a JSON document, whether the server printed it or the log has it in binary.
//!
//! It is the server's text, except for fractions: their notation is not documented, so both sides rewrite them.

use std::fmt::Write;

use mysql_async::binlog::jsonb::{JsonContainer, JsonDom, JsonNumber, JsonScalar};

/// A number with more significant digits is a `DECIMAL`, and stays as it is.
const DOUBLE_DIGITS_MAX: usize = 17;

const BASE64_LINE_CHARS: usize = 76;

pub(super) fn write_printed(mut text: &str, out: &mut String) {
    let (mut is_quoted, mut is_escaped) = (false, false);
    while let Some(first) = text.chars().next() {
        let is_number = !is_quoted && first.is_ascii_digit();
        let length = if is_number { text.find([',', ']', '}']).unwrap_or(text.len()) } else { first.len_utf8() };
        let token;
        (token, text) = text.split_at(length);
        let is_double = || {
            token.contains('e')
                || token.contains('.') && token.replace('.', "").trim_matches('0').len() <= DOUBLE_DIGITS_MAX
        };
        match (is_number && is_double()).then(|| token.parse::<f64>()) {
            Some(Ok(number)) => _ = write!(out, "{number:?}"),
            _ => out.push_str(token),
        }
        is_quoted ^= first == '"' && !is_escaped;
        is_escaped = first == '\\' && !is_escaped;
    }
}

/// The server limits the depth of documents to 100.
pub(super) fn write_logged(document: JsonDom, out: &mut String) {
    match document {
        JsonDom::Container(JsonContainer::Array(items)) => {
            out.push('[');
            for (index, item) in items.into_iter().enumerate() {
                out.extend((index > 0).then_some(", "));
                write_logged(item, out);
            }
            out.push(']');
        }
        JsonDom::Container(JsonContainer::Object(fields)) => {
            let mut fields = Vec::from_iter(fields);
            fields.sort_by_key(|(key, _)| key.len());
            out.push('{');
            for (index, (key, value)) in fields.into_iter().enumerate() {
                out.extend((index > 0).then_some(", "));
                _ = write!(out, "{}: ", serde_json::Value::String(key));
                write_logged(value, out);
            }
            out.push('}');
        }
        JsonDom::Scalar(JsonScalar::Number(JsonNumber::Double(number))) => _ = write!(out, "{number:?}"),
        JsonDom::Scalar(JsonScalar::Number(JsonNumber::Decimal(number))) => {
            write_printed(&number.to_string(), out);
        }
        JsonDom::Scalar(JsonScalar::Opaque(opaque)) => {
            let text = opaque.to_string();
            let (prefix, base64) = text.rsplit_once(':').unwrap_or_default();
            let lines = Vec::from_iter(base64.as_bytes().chunks(BASE64_LINE_CHARS).map(String::from_utf8_lossy));
            _ = write!(out, "\"{prefix}:{}\"", lines.join("\\n"));
        }
        JsonDom::Scalar(scalar) => _ = write!(out, "{}", serde_json::Value::from(scalar)),
    }
}
