//! Reads JSON into values, in one pass and without a tree in between.

use perennial_formats::names::may_match_key;
use perennial_sql_expr::{DataType, Value, decimal, text};
use perennial_sql_planner::SqlError;

use super::scanner::Scanner;
use super::{FAIL_ON_MISSING, MULTI_LINE, TIMESTAMPS};
use crate::formats::error::{Problem, RowError, utf8};
use crate::formats::node::{self, Member, Node};
use crate::formats::{Format, Kind, NulledFields, Transport, debezium, scalar};

#[derive(Clone)]
pub(in crate::formats) struct Decoder {
    members: Vec<Member>,
    capacity: usize,
    prefix: String,
    is_iso: bool,
    /// Set with `ignore-parse-errors`.
    pub(in crate::formats) nulled: Option<NulledFields>,
    /// A whole file is one message.
    pub(in crate::formats) is_multi_line: bool,
    /// A line of a file is one message.
    reads_lines: bool,
    is_debezium: bool,
    fails_on_missing: bool,
}

impl Decoder {
    pub(in crate::formats) fn new(format: &Format<'_>, members: Vec<Member>) -> Result<Self, SqlError> {
        let fails_on_missing = format.options.flag(FAIL_ON_MISSING.key)?;
        if fails_on_missing && format.skips_bad_rows {
            return Err(format.options.error(FAIL_ON_MISSING.key, "cannot be combined with `ignore-parse-errors`"));
        }
        let is_multi_line = format.options.flag(MULTI_LINE.key)?;
        Ok(Self {
            members,
            capacity: format.table.columns.len(),
            prefix: format.prefix.clone(),
            is_iso: super::is_iso(format)?,
            nulled: format.skips_bad_rows.then(NulledFields::default),
            is_multi_line,
            reads_lines: format.transport == Transport::Files && !is_multi_line,
            is_debezium: format.spec.kind == Kind::Debezium,
            fails_on_missing,
        })
    }

    /// Calls `emit` with the values of each object in the message.
    #[inline]
    pub(in crate::formats) fn read(
        &self,
        message: &[u8],
        mut emit: impl FnMut(Vec<Value>) -> Result<(), RowError>,
    ) -> Result<(), RowError> {
        let mut json = Scanner::new(utf8(message)?);
        json.eat("\u{feff}");
        let mut row = |json: &mut Scanner<'_>| match json.peek() {
            Some(b'{') => emit(self.object(json, &self.members, self.capacity)?),
            _ => Err(json.error("an object")),
        };
        while let Some(first) = json.peek() {
            let read = if first == b'[' { json.items(b']', &mut row) } else { row(&mut json) };
            read.map_err(|error| self.with_line_hint(error, message))?;
        }
        Ok(())
    }

    #[cold]
    fn with_line_hint(&self, error: RowError, line: &[u8]) -> RowError {
        if !self.reads_lines || !error.is_syntax() || !matches!(line.trim_ascii_end().last(), Some(b'[' | b'{' | b','))
        {
            return error;
        }
        error.hint(format!(
            "a row must be complete within its line; for an array or objects over several lines, set '{}{}' = 'true'",
            self.prefix, MULTI_LINE.key
        ))
    }

    fn object(&self, json: &mut Scanner<'_>, members: &[Member], capacity: usize) -> Result<Vec<Value>, RowError> {
        let start = *json;
        let mut values = node::nulls(members.len(), capacity);
        let (mut next, mut local, mut has_similar_key) = (0, start, false);
        local.items(b'}', |json| {
            let found = match members.get(next) {
                Some(member) if json.eat_key(&member.key) => Some((next, member)),
                _ => json.with_copy(|json| other_key(json, members, next, &mut has_similar_key))?,
            };
            let Some((index, member)) = found else { return json.skip() };
            next = index + 1;
            match values.get_mut(index).filter(|_| member.is_used()) {
                Some(slot) => self.value(json, &member.node, slot),
                None => json.skip(),
            }
            .map_err(|error| error.within(&member.name))
        })?;
        json.advance_to(local);
        if has_similar_key {
            self.fill_respelled(start, members, &mut values)?;
        }
        if self.fails_on_missing {
            check_complete(start, members, &values)?;
        }
        Ok(values)
    }

    #[cold]
    fn fill_respelled(
        &self,
        mut object: Scanner<'_>,
        members: &[Member],
        values: &mut [Value],
    ) -> Result<(), RowError> {
        let (mut keys, mut scanners) = (Vec::new(), Vec::new());
        object.items(b'}', |json| {
            keys.push(json.string()?);
            json.colon()?;
            scanners.push(*json);
            json.skip()
        })?;
        for (index, key) in node::respelled(members, &keys)? {
            if let (Some(member), Some(slot), Some(json)) =
                (members.get(index), values.get_mut(index), scanners.get_mut(key))
                && member.is_used()
            {
                self.any_value(json, &member.node, slot).map_err(|error| error.within(&member.name))?;
            }
        }
        Ok(())
    }

    /// Writes to `slot`, because returning the value would copy it at each level.
    #[inline(always)]
    fn value(&self, json: &mut Scanner<'_>, node: &Node, slot: &mut Value) -> Result<(), RowError> {
        let mut ahead = *json;
        if let Node::Scalar(ty) = node
            && self.plain_value(&mut ahead, ty, slot).is_some()
        {
            json.advance_to(ahead);
            return Ok(());
        }
        json.with_copy(|json| self.any_value(json, node, slot))
    }

    /// The fast path for the usual spelling of the common types.
    #[inline(always)]
    fn plain_value(&self, json: &mut Scanner<'_>, ty: &DataType, slot: &mut Value) -> Option<()> {
        if json.peek()? == b'"' {
            let separator = if self.is_iso { b'T' } else { b' ' };
            match (ty, json.plain_string()?) {
                (DataType::String, text) => slot.fill(Value::String(text.into())),
                (DataType::Timestamp(digits), text) if text.as_bytes().get(scalar::DATE_BYTES) == Some(&separator) => {
                    slot.fill(Value::Timestamp(text::parse_padded_timestamp(text.as_bytes())?.truncate(*digits)));
                }
                _ => return None,
            }
            return Some(());
        }
        match (ty, json.plain_number()?) {
            (DataType::BigInt, (number, 0)) => slot.fill(Value::Int(number)),
            (DataType::Decimal(precision, to_scale), (number, scale)) => {
                slot.fill(Value::Decimal(decimal::rescale(number.into(), scale, *precision, *to_scale)?));
            }
            (DataType::Double, (number, scale)) if number.unsigned_abs() < 1 << f64::MANTISSA_DIGITS => {
                slot.fill(Value::Float(decimal::to_f64(number.into(), scale)));
            }
            (_, (number, 0)) if scalar::is_integral(ty) && ty.wrap(number) == number => slot.fill(Value::Int(number)),
            _ => return None,
        }
        Some(())
    }

    #[inline(never)]
    fn any_value(&self, json: &mut Scanner<'_>, node: &Node, slot: &mut Value) -> Result<(), RowError> {
        let first = json.peek();
        if json.eat("null") {
            *slot = Value::Null;
            return Ok(());
        }
        match (node, first) {
            (Node::Presence, _) => *slot = json.skip().map(|()| Value::Bool(true))?,
            (Node::Scalar(DataType::String), Some(b'"')) => *slot = Value::String(json.string()?.into()),
            (Node::Scalar(DataType::String), _) => *slot = Value::String(json.compact()?.into()),
            (Node::Scalar(ty), Some(b'"')) => *slot = self.tolerate(self.quoted(&json.string()?, ty), node)?,
            (Node::Scalar(ty), _) if !matches!(ty, DataType::Bytes) => {
                *slot = self.tolerate(scalar::parse(json.raw()?, ty), node)?;
            }
            (Node::Row(members), Some(b'{')) => slot.fill(Value::List(self.object(json, members, 0)?)),
            (Node::Array(element), Some(b'[')) => *slot = self.array(json, element)?,
            (Node::Map(_, value), Some(b'{')) => *slot = self.map(json, value)?,
            _ => *slot = self.tolerate(Err(RowError::invalid(json.raw()?, node)), node)?,
        }
        Ok(())
    }

    /// Only errors of conversion pass through here: after a syntax error the rest of the row has no meaning.
    #[inline]
    fn tolerate(&self, value: Result<Value, RowError>, node: &Node) -> Result<Value, RowError> {
        value.or_else(|error| {
            let error = if self.is_debezium { debezium::with_hint(error, node) } else { error };
            self.nulled.as_ref().map(|nulled| nulled.replace(&error)).ok_or(error)
        })
    }

    #[inline]
    fn quoted(&self, text: &str, ty: &DataType) -> Result<Value, RowError> {
        let (other_separator, other_standard) = if self.is_iso { (b' ', "SQL") } else { (b'T', "ISO-8601") };
        if text.as_bytes().get(scalar::DATE_BYTES) == Some(&other_separator) && ty.is_timestamp() {
            let hint = format!(
                "to read timestamps in this form, set '{}{}' = '{other_standard}'",
                self.prefix, TIMESTAMPS.key
            );
            return Err(RowError::invalid(text, ty).hint(hint));
        }
        scalar::parse(text, ty)
    }

    fn array(&self, json: &mut Scanner<'_>, element: &Node) -> Result<Value, RowError> {
        let mut elements = Vec::new();
        json.items(b']', |json| self.value(json, element, elements.push_mut(Value::Null)))?;
        Ok(Value::List(elements))
    }

    fn map(&self, json: &mut Scanner<'_>, value: &Node) -> Result<Value, RowError> {
        let mut entries = Vec::new();
        json.items(b'}', |json| {
            let (_, slot) = entries.push_mut((Value::String(json.string()?.into()), Value::Null));
            json.colon()?;
            self.value(json, value, slot)
        })?;
        Ok(Value::map(entries))
    }
}

/// Passes a key that is long, unknown, out of order or after white space, and its colon.
#[inline(never)]
fn other_key<'m>(
    json: &mut Scanner<'_>,
    members: &'m [Member],
    next: usize,
    has_similar_key: &mut bool,
) -> Result<Option<(usize, &'m Member)>, RowError> {
    /// Writers often leave out the fields that are null.
    const LOOKAHEAD: usize = 4;
    json.peek();
    if let Some(found) =
        members.iter().enumerate().skip(next).take(LOOKAHEAD).find(|(_, member)| json.eat_key(&member.key))
    {
        return Ok(Some(found));
    }
    let key = json.string()?;
    let found = node::find(members, &key, next);
    *has_similar_key |= found.is_none() && node::is_similar(members, &key);
    json.colon()?;
    Ok(found)
}

/// Scans an object again if it has nulls, to tell explicit ones from missing fields.
fn check_complete(mut json: Scanner<'_>, members: &[Member], values: &[Value]) -> Result<(), RowError> {
    let nulls = members.iter().zip(values).filter(|(member, value)| member.is_used() && value.is_null());
    let mut missing: Vec<&str> = nulls.map(|(member, _)| member.name.as_str()).collect();
    if !missing.is_empty() {
        json.items(b'}', |json| {
            let key = json.string()?;
            let is_own = members.iter().any(|member| member.name == key);
            missing.retain(|name| *name != key && (is_own || !may_match_key(name, &key)));
            json.colon()?;
            json.skip()
        })?;
    }
    missing.first().map_or(Ok(()), |name| Err(RowError::from(Problem::Missing).within(name)))
}
