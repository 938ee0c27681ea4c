//! Reads the fields of CSV into values.

use std::borrow::Cow;
use std::sync::Arc;

use perennial_formats::names::match_columns;
use perennial_formats::{ColumnError, CsvFile, CsvFormat, CsvTable, FormatError};
use perennial_sql_expr::{DataType, Row, Value};
use perennial_sql_planner::SqlError;

use super::{DELIMITER, Dialect, HEADER, NULL, SKIP_BLANK, SKIP_FIRST};
use crate::formats::error::{Problem, RowError, utf8};
use crate::formats::node::{self, Member, Node};
use crate::formats::{Format, NulledFields, Transport, scalar};

#[derive(Clone)]
pub(in crate::formats) struct Decoder {
    dialect: Dialect,
    members: Vec<Member>,
    capacity: usize,
    /// Set with `ignore-parse-errors`.
    pub(in crate::formats) nulled: Option<NulledFields>,
    is_by_name: bool,
    skips_blank_rows: bool,
    /// Whether a header that was not declared is an error.
    rejects_header: bool,
    /// The same below the first row. In a single string column, the column's name is an ordinary value there.
    rejects_later_header: bool,
    /// The header that `targets` was made for.
    header: Vec<String>,
    /// For each field of a row, the index of its member.
    targets: Vec<Option<usize>>,
}

impl Decoder {
    pub(in crate::formats) fn new(format: &Format<'_>, members: Vec<Member>) -> Result<Self, SqlError> {
        let dialect = Dialect::new(format)?;
        let is_typed = format.columns.iter().any(|(_, column)| column.ty != DataType::String);
        let has_header: Option<bool> = format.options.get(HEADER.key)?;
        let rejects_header = has_header.is_none() && !format.skips_bad_rows && format.transport == Transport::Files;
        let mut decoder = Self {
            capacity: format.table.columns.len(),
            nulled: format.skips_bad_rows.then(NulledFields::default),
            is_by_name: has_header == Some(true),
            skips_blank_rows: format.options.flag(SKIP_BLANK.key)?,
            rejects_header,
            rejects_later_header: rejects_header && (is_typed || members.len() > 1),
            header: Vec::new(),
            targets: (0..members.len()).map(Some).collect(),
            dialect,
            members,
        };
        if decoder.is_by_name {
            // Which rows of a file are records must not depend on the columns that the query reads.
            let strict = Self { members: format.members(&[]), nulled: None, ..decoder.clone() };
            decoder.dialect.format.table = Some(Arc::new(strict));
        }
        Ok(decoder)
    }

    pub(in crate::formats) fn format(&self) -> &CsvFormat {
        &self.dialect.format
    }

    pub(in crate::formats) fn read_message(&self, message: &[u8], out: &mut Vec<Row>) -> Result<(), RowError> {
        let mut rest = message.strip_prefix("\u{feff}".as_bytes()).unwrap_or(message);
        while let Some(row) = self.format().next_row(&mut rest, true) {
            if !self.format().is_comment(row) {
                self.read(row, self.format(), out)?;
            }
            if rest.is_empty() {
                break;
            }
        }
        Ok(())
    }

    pub(in crate::formats) fn read_row(
        &mut self,
        row: &[u8],
        file: &CsvFile,
        out: &mut Vec<Row>,
    ) -> Result<(), FormatError> {
        if self.is_by_name && self.header != file.header() {
            self.match_header(file)?;
        }
        if file.check_row().is_err() {
            return Err(RowError::from(Problem::Header).hint("remove the repeated header from the file").into());
        }
        if file.is_first_record() && self.rejects_header {
            self.check_first_row(utf8(row)?, &file.format)?;
        }
        Ok(self.read(row, &file.format, out)?)
    }

    fn match_header(&mut self, file: &CsvFile) -> Result<(), FormatError> {
        let header = file.header();
        let columns = match_columns(&self.names(), header).map_err(ColumnError::from)?;
        self.targets =
            (0..header.len()).map(|field| columns.iter().position(|column| *column == Some(field))).collect();
        self.header = header.to_vec();
        Ok(())
    }

    /// Fails if the row has the names of most columns. A query that reads only strings would take it for data.
    #[cold]
    fn check_first_row(&self, row: &str, format: &CsvFormat) -> Result<(), RowError> {
        let (named, count) = (self.count_names(row, format), self.members.len());
        let has_number =
            fields(row, format).any(|field| field.trim_start().starts_with(|it: char| it.is_ascii_digit()));
        if named > 0 && named == count || 2 * named > count && !has_number {
            return Err(self.explain(Problem::Header.into(), row, format));
        }
        Ok(())
    }

    fn read(&self, row: &[u8], format: &CsvFormat, out: &mut Vec<Row>) -> Result<(), RowError> {
        // In a single column, an empty line is an empty field.
        if (!row.is_empty() || self.targets.len() == 1) && !(self.skips_blank_rows && format.is_blank(row)) {
            let row = utf8(row)?;
            out.push(Row::insert(self.values(row, format).map_err(|error| self.explain(error, row, format))?));
        }
        Ok(())
    }

    fn values(&self, row: &str, format: &CsvFormat) -> Result<Vec<Value>, RowError> {
        let mut values = node::nulls(self.members.len(), self.capacity);
        let mut rest = Some(row);
        let mut found = 0;
        let mut has_surplus = false;
        while rest.is_some() {
            let target = self.targets.get(found).copied().flatten();
            let target = target.and_then(|index| self.members.get(index).zip(values.get_mut(index)));
            let field = self.take_field(format, &mut rest);
            found += 1;
            let Some((member, slot)) = target else {
                // Spreadsheets pad rows with delimiters.
                has_surplus |= !field.ok_or(Problem::Quote)?.0.is_empty() && found > self.targets.len();
                continue;
            };
            let (text, is_quoted) = field.ok_or_else(|| RowError::from(Problem::Quote).within(&member.name))?;
            // A query that reads only strings would not notice the header.
            if found == 1
                && self.rejects_later_header
                && text.eq_ignore_ascii_case(&member.name)
                && self.count_names(row, format) == self.members.len()
            {
                return Err(Problem::Header.into());
            }
            if member.is_used() {
                *slot = self.value(&text, is_quoted, &member.node).map_err(|error| error.within(&member.name))?;
            }
        }
        let expected = self.targets.len();
        if has_surplus || found < expected && self.nulled.is_none() {
            return Err(Problem::FieldCount { expected, found }.into());
        }
        Ok(values)
    }

    /// The next field, and whether it is quoted or escaped.
    #[inline]
    fn take_field<'a>(&self, format: &CsvFormat, rest: &mut Option<&'a str>) -> Option<(Cow<'a, str>, bool)> {
        let row = (*rest)?;
        let field = format.take_field(rest)?;
        let Some(escape) = format.escape.map(char::from) else { return Some(field) };
        let written = row.get(..row.len() - rest.map_or(0, |rest| rest.len() + 1))?;
        if !written.contains(escape) || self.dialect.null.as_deref() == Some(format.without_padding(written)) {
            return Some(field);
        }
        // Flink also has escapes outside quotes, and for more characters.
        let quote = format.quote.map(char::from).filter(|_| field.1);
        let mut characters = match quote {
            Some(quote) => written.split_once(quote)?.1.rsplit_once(quote)?.0.chars(),
            None => {
                *rest = None;
                let padding = written.find(format.without_padding(written))?;
                row.get(padding..)?.chars()
            }
        };
        let mut text = String::new();
        while let Some(character) = characters.next() {
            if quote.is_none() && character == char::from(format.delimiter) {
                *rest = Some(characters.as_str());
                break;
            }
            let is_escape = character == escape || Some(character) == quote;
            text.push(if is_escape { unescape(characters.next()?) } else { character });
        }
        Some((text.into(), true))
    }

    fn value(&self, text: &str, is_quoted: bool, node: &Node) -> Result<Value, RowError> {
        let is_text = matches!(node, Node::Scalar(DataType::String | DataType::Bytes));
        let can_be_quoted = is_text || matches!(node, Node::Array(_) | Node::Row(_));
        if self.dialect.null.as_deref() == Some(text) && !(is_quoted && can_be_quoted) {
            return Ok(Value::Null);
        }
        let parts = || text.split(&self.dialect.element_delimiter);
        let value = match node {
            Node::Scalar(ty) if is_text || !text.trim_ascii().is_empty() => scalar::parse(text, ty).map_err(|error| {
                if matches!(text, "NULL" | "null" | "NA" | "N/A" | r"\N") {
                    return error.hint(format!(
                        "to read this value as null, set '{}{}' = '{text}'",
                        self.dialect.prefix, NULL.key
                    ));
                }
                error
            }),
            Node::Array(_) if text.is_empty() => Ok(Value::List(Vec::new())),
            Node::Array(element) => {
                parts().map(|part| self.value(part, false, element)).collect::<Result<_, _>>().map(Value::List)
            }
            Node::Row(members) if !text.is_empty() => self.nested_row(text, members),
            _ => Ok(Value::Null),
        };
        value.or_else(|error| self.nulled.as_ref().map(|nulled| nulled.replace(&error)).ok_or(error))
    }

    fn nested_row(&self, text: &str, members: &[Member]) -> Result<Value, RowError> {
        let parts = text.split(&self.dialect.element_delimiter);
        let found = parts.clone().count();
        if found != members.len() && self.nulled.is_none() {
            return Err(Problem::FieldCount { expected: members.len(), found }.into());
        }
        let mut values = node::nulls(members.len(), 0);
        for ((member, slot), part) in members.iter().zip(&mut values).zip(parts) {
            *slot = self.value(part, false, &member.node).map_err(|error| error.within(&member.name))?;
        }
        Ok(Value::List(values))
    }

    /// How many of the columns a row names.
    fn count_names(&self, row: &str, format: &CsvFormat) -> usize {
        let fields = Vec::from_iter(fields(row, format));
        match_columns(&self.names(), &fields).map_or(0, |columns| columns.iter().flatten().count())
    }

    /// Names the option that the table seems to lack.
    #[cold]
    fn explain(&self, error: RowError, row: &str, format: &CsvFormat) -> RowError {
        if let Some(hint) = self.delimiter_hint(row, format) {
            return error.hint(hint);
        }
        let named = self.count_names(row, format);
        if !self.rejects_header || named == 0 && (error.has_hint() || row.bytes().any(|byte| byte.is_ascii_digit())) {
            return error;
        }
        let [header, skip_first] =
            [HEADER, SKIP_FIRST].map(|option| format!("'{}{}'", self.dialect.prefix, option.key));
        let advice = match (named == self.members.len(), format.header) {
            (true, false) => format!("set {header} = 'true'"),
            (true, true) => format!("set {header} = 'true' instead of {skip_first}"),
            (false, false) => format!("set {skip_first} = 'true'"),
            (false, true) => format!("remove it, because {skip_first} skips only one line"),
        };
        let otherwise =
            if error.is_header() { format!("; if it is data, set {header} = 'false'") } else { String::new() };
        error.hint(format!("if this line is a header, {advice}{otherwise}"))
    }

    fn delimiter_hint(&self, row: &str, format: &CsvFormat) -> Option<String> {
        let is_enough = |delimiter: &char| row.split(*delimiter).count() >= self.members.len();
        let other =
            [',', ';', '\t', '|'].into_iter().find(is_enough).filter(|_| !is_enough(&format.delimiter.into()))?;
        Some(format!("the table may need '{}{}' = {other:?}", self.dialect.prefix, DELIMITER.key))
    }
}

impl CsvTable for Decoder {
    fn names(&self) -> Vec<&str> {
        self.members.iter().map(|member| member.name.as_str()).collect()
    }

    fn fits(&self, row: &str, file: &CsvFile) -> bool {
        let mut decoder = self.clone();
        decoder.match_header(file).is_ok() && decoder.values(row, &file.format).is_ok()
    }

    fn hint(&self) -> String {
        format!(
            "to read columns by position, remove '{0}{1}', and set '{0}{2}' = 'true' if the file has a header",
            self.dialect.prefix, HEADER.key, SKIP_FIRST.key
        )
    }
}

/// The fields of a row, up to one that is quoted badly.
fn fields<'a>(row: &'a str, format: &CsvFormat) -> impl Iterator<Item = Cow<'a, str>> {
    let mut rest = Some(row);
    std::iter::from_fn(move || Some(format.take_field(&mut rest)?.0))
}

fn unescape(character: char) -> char {
    match character {
        '0' => '\0',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        other => other,
    }
}
