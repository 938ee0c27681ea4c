//! Writes values as JSON.

use perennial_sql_expr::Value;
use perennial_sql_planner::SqlError;

use super::{IGNORE_NULLS, NULL_KEY_LITERAL, NULL_KEY_MODE, PLAIN_DECIMALS};
use crate::formats::Format;
use crate::formats::error::{Problem, RowError};
use crate::formats::node::{Node, RowView};
use crate::formats::scalar::{self, Style};

#[derive(Clone, Copy)]
enum NullKey {
    Fail,
    Drop,
    Literal,
}

#[derive(Clone)]
pub(in crate::formats) struct Encoder {
    style: Style,
    pub(in crate::formats) ignores_nulls: bool,
    null_key: NullKey,
    null_key_literal: String,
    prefix: String,
}

impl Encoder {
    pub(in crate::formats) fn new(format: &Format<'_>) -> Result<Self, SqlError> {
        let options = &format.options;
        let modes = [("FAIL", NullKey::Fail), ("DROP", NullKey::Drop), ("LITERAL", NullKey::Literal)];
        Ok(Self {
            style: Style { is_iso: super::is_iso(format)?, plain_decimals: options.flag(PLAIN_DECIMALS.key)? },
            ignores_nulls: options.flag(IGNORE_NULLS.key)?,
            null_key: options.choice(NULL_KEY_MODE.key, &modes)?.unwrap_or(NullKey::Fail),
            null_key_literal: options.text(NULL_KEY_LITERAL.key).unwrap_or(NULL_KEY_LITERAL.default).to_owned(),
            prefix: format.prefix.clone(),
        })
    }

    pub(in crate::formats) fn object(&self, row: RowView<'_>, out: &mut String) -> Result<(), RowError> {
        out.push('{');
        for (member, value) in row.fields().filter(|(_, value)| !(self.ignores_nulls && value.is_null())) {
            out.push_str(&member.quoted);
            out.push(':');
            self.item(value, &member.node, out).map_err(|error| error.within(&member.name))?;
        }
        close('}', out);
        Ok(())
    }

    /// Appends a value and a comma.
    fn item(&self, value: &Value, node: &Node, out: &mut String) -> Result<(), RowError> {
        match (value, node) {
            (Value::Null, _) => out.push_str("null"),
            (Value::String(text), _) => string(text, out),
            (_, Node::Scalar(ty)) if scalar::is_bare(value, ty) => scalar::write(value, ty, self.style, out),
            (_, Node::Scalar(ty)) => {
                out.push('"');
                scalar::write(value, ty, self.style, out);
                out.push('"');
            }
            (Value::List(values), Node::Row(members)) => self.object(RowView::new(members, values), out)?,
            (Value::List(values), Node::Array(element)) => {
                out.push('[');
                values.iter().try_for_each(|value| self.item(value, element, out))?;
                close(']', out);
            }
            (Value::Map(entries), Node::Map(_, node)) => self.map(entries, node, out)?,
            _ => return Err(RowError::invalid(&format!("{value:?}"), node)),
        }
        out.push(',');
        Ok(())
    }

    fn map(&self, entries: &[(Value, Value)], node: &Node, out: &mut String) -> Result<(), RowError> {
        out.push('{');
        for (key, value) in entries {
            match (key.as_str(), self.null_key) {
                (Some(key), _) => string(key, out),
                (None, NullKey::Literal) => string(&self.null_key_literal, out),
                (None, NullKey::Drop) => continue,
                (None, NullKey::Fail) => {
                    let hint = format!("set '{}{}' to 'DROP' or 'LITERAL'", self.prefix, NULL_KEY_MODE.key);
                    return Err(RowError::from(Problem::NullKey).hint(hint));
                }
            }
            out.push(':');
            self.item(value, node, out)?;
        }
        close('}', out);
        Ok(())
    }
}

/// Replaces the comma after the last item.
#[inline]
fn close(bracket: char, out: &mut String) {
    if out.ends_with(',') {
        out.pop();
    }
    out.push(bracket);
}

#[inline]
pub(super) fn string(text: &str, out: &mut String) {
    // Without an early exit, the loop is vectorized.
    let needs_escapes =
        text.bytes().fold(false, |needs, byte| needs | (byte < b' ') | (byte == b'"') | (byte == b'\\'));
    if needs_escapes {
        out.push_str(&serde_json::Value::from(text).to_string());
    } else {
        out.push('"');
        out.push_str(text);
        out.push('"');
    }
}
