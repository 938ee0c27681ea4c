//! Writes values as CSV. Flink quotes more fields than it has to, and the same ones are quoted here.

use perennial_formats::CsvFormat;
use perennial_sql_expr::{DataType, Value};
use perennial_sql_planner::SqlError;

use super::{Dialect, ELEMENT_DELIMITER, ESCAPE, NULL, SCIENTIFIC};
use crate::formats::Format;
use crate::formats::error::{Problem, RowError, excerpt};
use crate::formats::node::{Member, Node, RowView};
use crate::formats::scalar::{self, Style};

/// Flink quotes any longer text.
const UNQUOTED_CHARS_MAX: usize = 24;

#[derive(Clone)]
pub(in crate::formats) struct Encoder {
    dialect: Dialect,
    style: Style,
}

impl Encoder {
    pub(in crate::formats) fn new(format: &Format<'_>) -> Result<Self, SqlError> {
        let plain_decimals = format.options.get(SCIENTIFIC.key)? == Some(false);
        Ok(Self { dialect: Dialect::new(format)?, style: Style { is_iso: false, plain_decimals } })
    }

    /// Appends the header and its line break, if files have one.
    pub(in crate::formats) fn header(&self, members: &[Member], out: &mut String) -> Result<(), RowError> {
        if self.dialect.format.header {
            for member in members {
                let start = out.len();
                out.push_str(&member.name);
                self.protect(start, false, out)?;
                out.push(self.dialect.format.delimiter.into());
            }
            out.pop();
            out.push('\n');
        }
        Ok(())
    }

    pub(in crate::formats) fn row(&self, row: RowView<'_>, out: &mut String) -> Result<(), RowError> {
        let start = out.len();
        for (member, value) in row.fields() {
            self.field(value, &member.node, out).map_err(|error| error.within(&member.name))?;
            out.push(self.dialect.format.delimiter.into());
        }
        out.pop();
        if self.dialect.format.is_skipped(out.as_bytes().get(start..).unwrap_or_default()) {
            return self.protect_blank_row(row.members, start, out);
        }
        Ok(())
    }

    /// Quotes a field of the blank row at `start`, so that readers do not skip the row. The field must still be read as the same value.
    #[cold]
    fn protect_blank_row(&self, members: &[Member], start: usize, out: &mut String) -> Result<(), RowError> {
        let depends_on_quotes = |member: &Member| {
            self.dialect.null.is_some()
                && matches!(member.node, Node::Scalar(DataType::String | DataType::Bytes) | Node::Array(_))
        };
        let (Some(quote), Some(field)) =
            (self.dialect.format.quote, members.iter().position(|it| !depends_on_quotes(it)))
        else {
            let hint = format!("set '{}{}' to a text such as 'NULL'", self.dialect.prefix, NULL.key);
            return Err(RowError::from(Problem::BlankRow).hint(hint));
        };
        (0..2).for_each(|_| out.insert(start + field, quote.into()));
        Ok(())
    }

    fn field(&self, value: &Value, node: &Node, out: &mut String) -> Result<(), RowError> {
        let start = out.len();
        match (value, node) {
            (Value::List(values), Node::Array(element)) => self.list(values, std::iter::repeat(&**element), out)?,
            (Value::List(values), Node::Row(members)) => {
                self.list(values, members.iter().map(|member| &member.node), out)?
            }
            _ => self.scalar(value, node, out),
        }
        if value.is_null() {
            return Ok(());
        }
        // Without a literal for null, an empty field has several meanings anyway.
        if let (Value::List(values), Node::Array(_), Some(_)) = (value, node, &self.dialect.null)
            && values.len() == 1
            && out.len() == start
        {
            return Err(Problem::EmptyElement.into());
        }
        self.protect(start, matches!(node, Node::Scalar(ty) if scalar::is_bare(value, ty)), out)
    }

    fn scalar(&self, value: &Value, node: &Node, out: &mut String) {
        match node {
            Node::Scalar(ty) if !value.is_null() => scalar::write(value, ty, self.style, out),
            _ => out.extend(self.dialect.null.as_deref()),
        }
    }

    fn list<'n>(
        &self,
        values: &[Value],
        nodes: impl Iterator<Item = &'n Node>,
        out: &mut String,
    ) -> Result<(), RowError> {
        let delimiter = &self.dialect.element_delimiter;
        for (index, (value, node)) in values.iter().zip(nodes).enumerate() {
            if index > 0 {
                out.push_str(delimiter);
            }
            let start = out.len();
            self.scalar(value, node, out);
            if let Some(element) = out.get(start..).filter(|element| element.contains(delimiter)) {
                return Err(self.unreadable(element, ELEMENT_DELIMITER.key));
            }
            // Elements have no quotes, which tell a field from null.
            if !value.is_null() && self.dialect.null.as_deref().filter(|null| !null.is_empty()) == out.get(start..) {
                return Err(self.null_literal());
            }
        }
        Ok(())
    }

    /// Quotes or escapes the field at the end of `out`, if it needs that.
    fn protect(&self, start: usize, is_bare: bool, out: &mut String) -> Result<(), RowError> {
        let CsvFormat { delimiter, quote, escape, .. } = self.dialect.format;
        let field = out.get(start..).unwrap_or_default();
        let is_comment = start == 0 && self.dialect.format.is_comment(field.as_bytes());
        let is_special = |byte| [delimiter, b'\n', b'\r'].contains(&byte) || Some(byte) == escape;
        let must = is_comment || field.bytes().any(is_special);
        match (quote, escape) {
            (Some(quote), _) if must || !is_bare && self.is_quoted(field, quote) => {
                let field = out.split_off(start);
                out.push(quote.into());
                let doubled = [quote, escape.unwrap_or(quote)].map(char::from);
                for part in field.split_inclusive(doubled) {
                    out.push_str(part);
                    out.extend(part.chars().next_back().filter(|last| doubled.contains(last)));
                }
                out.push(quote.into());
            }
            (None, Some(escape)) if must => {
                for character in out.split_off(start).chars() {
                    if character == '#' || u8::try_from(character).is_ok_and(is_special) {
                        out.push(escape.into());
                    }
                    out.push(match character {
                        '\n' => 'n',
                        '\r' => 'r',
                        other => other,
                    });
                }
            }
            _ if must => return Err(self.unreadable(field, ESCAPE.key)),
            _ if !field.is_empty() && self.dialect.null.as_deref() == Some(field) => return Err(self.null_literal()),
            _ => {}
        }
        Ok(())
    }

    fn is_quoted(&self, field: &str, quote: u8) -> bool {
        let highest = self.dialect.format.delimiter.max(quote);
        field.chars().nth(UNQUOTED_CHARS_MAX).is_some()
            || field.bytes().any(|byte| byte <= highest)
            || self.dialect.null.as_deref() == Some(field)
            // Readers drop these at the start of a file.
            || field.starts_with('\u{feff}')
            || field.starts_with("sep=")
    }

    fn null_literal(&self) -> RowError {
        let hint = format!("set '{}{}' to a text that is no value", self.dialect.prefix, NULL.key);
        RowError::from(Problem::NullLiteral(self.dialect.null.clone().unwrap_or_default())).hint(hint)
    }

    fn unreadable(&self, text: &str, option: &str) -> RowError {
        RowError::from(Problem::Delimiter(excerpt(text))).hint(format!("set '{}{option}'", self.dialect.prefix))
    }
}
