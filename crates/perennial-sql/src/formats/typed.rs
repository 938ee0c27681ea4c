//! Converts what the Avro and Parquet readers give to the types of a table.

use std::borrow::Cow;
use std::ops::Range;

use perennial_formats::dynamic::{TableFile, Value as Input};
use perennial_formats::names::{match_columns, may_match_key};
use perennial_formats::{ColumnError, FileRecords, FormatError};
use perennial_sql_expr::{DataType, Row, Timestamp, Value};

use super::error::{Problem, RowError, excerpt, utf8};
use super::node::{self, Member, Node};
use super::pruning::Predicate;
use super::{Format, Kind, scalar};

const DAY_MILLIS: i64 = 86_400_000;

/// The years 0 to 9999, in days since 1970.
const DAYS: Range<i64> = -719_528..2_932_897;

type Fields<'a> = Vec<(Cow<'a, str>, Input<'a>)>;

#[derive(Clone)]
pub(super) struct Converter {
    members: Vec<Member>,
    capacity: usize,
    /// Whether an integer without a logical type passes for days or milliseconds, as in Flink's Avro formats.
    has_plain_times: bool,
    pub(super) predicate: Predicate,
}

impl Converter {
    pub(super) fn new(format: &Format<'_>, members: Vec<Member>) -> Self {
        Self {
            members,
            capacity: format.table.columns.len(),
            has_plain_times: format.spec.kind != Kind::Parquet,
            predicate: Predicate::Unknown,
        }
    }

    /// The rows of a file. A column that it lacks is null, so that a table can gain columns.
    pub(super) fn file(mut self, mut file: Box<dyn TableFile>) -> Result<FileRecords<Row>, FormatError> {
        let columns = file.columns();
        let names: Vec<&str> = self.members.iter().map(|member| member.name.as_str()).collect();
        let matches = match_columns(&names, &columns).map_err(ColumnError::from)?;
        if !columns.is_empty() && !names.is_empty() && matches.iter().all(Option::is_none) {
            return Err(RowError::from(Problem::NoColumn(excerpt(&columns.join(", ")))).for_whole_file());
        }
        let declared: Vec<String> = names.into_iter().map(str::to_owned).collect();
        for (member, column) in self.members.iter_mut().zip(matches) {
            if let Some(&name) = column.and_then(|column| columns.get(column)) {
                member.name = name.to_owned();
            }
        }
        let used = self.members.iter().filter(|member| member.is_used());
        file.select(&used.map(|member| member.name.as_str()).collect::<Vec<_>>());
        for (member, declared) in self.members.iter().zip(declared) {
            let Node::Scalar(ty) = &member.node else { continue };
            file.prune(&member.name, &|min, max| match (self.bound(min, ty), self.bound(max, ty)) {
                (Some(min), Some(max)) => min <= max && !self.predicate.may_hold(&declared, &min, &max),
                _ => false,
            });
        }
        Ok(Box::new(std::iter::from_fn(move || Some(file.next_row().transpose()?.and_then(|row| Ok(self.row(row)?))))))
    }

    /// Converts a bound of a column's values, if the conversion preserves their order.
    fn bound(&self, input: Input<'_>, ty: &DataType) -> Option<Value> {
        let preserves_order = match input {
            Input::Integer(_) => ty.is_integer(),
            Input::Text(_) => *ty == DataType::String,
            Input::Logical(_) => ty.is_timestamp() || matches!(ty, DataType::Date | DataType::Decimal(..)),
            _ => false,
        };
        self.scalar(input, ty).ok().filter(|_| preserves_order)
    }

    /// The row of a message, whose schema may be any.
    pub(super) fn message(&self, input: Input<'_>) -> Result<Row, RowError> {
        if let Input::Fields(fields) = &input
            && !self.members.is_empty()
            && fields.iter().all(|(name, _)| node::find(&self.members, name, 0).is_none())
            && !fields.iter().any(|(name, _)| self.members.iter().any(|member| may_match_key(&member.name, name)))
        {
            let names: Vec<&str> = fields.iter().map(|(name, _)| &**name).collect();
            return Err(Problem::NoColumn(excerpt(&names.join(", "))).into());
        }
        self.row(input)
    }

    fn row(&self, input: Input<'_>) -> Result<Row, RowError> {
        match input {
            Input::Branch { value, .. } => self.row(*value),
            Input::Fields(fields) => self.fields(fields, &self.members, self.capacity).map(Row::insert),
            other => Err(RowError::invalid(&text(&other), "record")),
        }
    }

    fn fields(&self, mut fields: Fields<'_>, members: &[Member], capacity: usize) -> Result<Vec<Value>, RowError> {
        let mut values = node::nulls(members.len(), capacity);
        let (mut next, mut found) = (0, 0);
        for (name, input) in &mut fields {
            if let Some((index, member)) = node::find(members, name, next)
                && let Some(slot) = values.get_mut(index)
            {
                *slot = self
                    .value(std::mem::replace(input, Input::Null), &member.node)
                    .map_err(|error| error.within(name))?;
                (next, found) = (index + 1, found + 1);
            }
        }
        if found < members.len().min(fields.len()) {
            self.fill_respelled(fields, members, &mut values)?;
        }
        Ok(values)
    }

    /// Reads the fields whose names differ from those of their members.
    #[inline(never)]
    fn fill_respelled(&self, mut fields: Fields<'_>, members: &[Member], values: &mut [Value]) -> Result<(), RowError> {
        if !fields.iter().any(|(name, _)| node::find(members, name, 0).is_none() && node::is_similar(members, name)) {
            return Ok(());
        }
        let matches = node::respelled(members, &Vec::from_iter(fields.iter().map(|(name, _)| name)))?;
        for (index, field) in matches {
            if let (Some(member), Some(slot), Some((name, input))) =
                (members.get(index), values.get_mut(index), fields.get_mut(field))
            {
                *slot = self
                    .value(std::mem::replace(input, Input::Null), &member.node)
                    .map_err(|error| error.within(name))?;
            }
        }
        Ok(())
    }

    fn value(&self, input: Input<'_>, node: &Node) -> Result<Value, RowError> {
        match (input, node) {
            (Input::Null, _) | (_, Node::Unused) => Ok(Value::Null),
            (Input::Branch { value, .. }, _) => self.value(*value, node),
            (_, Node::Presence) => Ok(Value::Bool(true)),
            (Input::Fields(fields), Node::Row(members)) => self.fields(fields, members, 0).map(Value::List),
            (Input::List(items), Node::Array(element)) => {
                items.into_iter().map(|item| self.value(item, element)).collect::<Result<_, _>>().map(Value::List)
            }
            (Input::Fields(entries), Node::Map(ty, node)) => {
                let entries =
                    entries.into_iter().map(|(key, value)| Ok((from_text(&key, ty)?, self.value(value, node)?)));
                entries.collect::<Result<_, _>>().map(Value::map)
            }
            (input, Node::Scalar(ty)) => self.scalar(input, ty),
            (input, _) => Err(RowError::invalid(&text(&input), node)),
        }
    }

    fn scalar(&self, input: Input<'_>, ty: &DataType) -> Result<Value, RowError> {
        match (input, ty) {
            (Input::Flag(flag), DataType::Boolean) => Ok(Value::Bool(flag)),
            (Input::Float(number), DataType::Double) => Ok(Value::Float(number)),
            (Input::Float(number), DataType::Float) if (number as f32).is_finite() => {
                Ok(Value::Float((number as f32).into()))
            }
            (Input::Text(text), DataType::String) => Ok(Value::String(text.into())),
            (Input::Text(text), DataType::Bytes) => Ok(Value::Bytes(text.into())),
            (Input::Text(text), _) => scalar::parse(&text, ty),
            (Input::Bytes(bytes), DataType::Bytes) => Ok(Value::Bytes(bytes)),
            (Input::Bytes(bytes), DataType::String) => Ok(Value::String(utf8(&bytes)?.into())),
            (Input::Logical(logical), _) => match (ty, logical.plain()) {
                (DataType::Bytes, Input::Bytes(bytes)) => Ok(Value::Bytes(bytes)),
                (DataType::Bytes, _) => Err(RowError::invalid(&logical.text(), ty)),
                (_, plain @ Input::Integer(_)) if ty.is_integer() => self.scalar(plain, ty),
                _ => from_text(&logical.exact_text(), ty),
            },
            (input @ (Input::List(_) | Input::Fields(_) | Input::Bytes(_)), _) | (input, DataType::Bytes) => {
                Err(RowError::invalid(&text(&input), ty))
            }
            (Input::Integer(number), _) => {
                self.integer(number, ty).map_or_else(|| scalar::parse(&number.to_string(), ty), Ok)
            }
            (input, _) => scalar::parse(&text(&input), ty),
        }
    }

    fn integer(&self, number: i64, ty: &DataType) -> Option<Value> {
        let time = Timestamp { millis: number, nanos: 0 };
        match ty {
            _ if scalar::is_integral(ty) => scalar::integer(number, ty),
            _ if !self.has_plain_times => None,
            DataType::Date if DAYS.contains(&number) => Some(Value::Int(number)),
            DataType::Time(digits) if (0..DAY_MILLIS).contains(&number) => {
                Some(Value::Int(time.truncate(*digits).millis))
            }
            DataType::Timestamp(digits) | DataType::TimestampLtz(digits)
                if DAYS.contains(&number.div_euclid(DAY_MILLIS)) =>
            {
                Some(Value::Timestamp(time.truncate(*digits)))
            }
            _ => None,
        }
    }
}

/// Reads the text of a logical value. Writers disagree on which timestamps are marked as UTC, so either kind fits either type.
fn from_text(text: &str, ty: &DataType) -> Result<Value, RowError> {
    let (DataType::Timestamp(digits) | DataType::TimestampLtz(digits)) = ty else { return scalar::parse(text, ty) };
    let time = scalar::timestamp(text.trim_end_matches('Z')).ok_or_else(|| RowError::invalid(text, ty))?;
    Ok(Value::Timestamp(time.truncate(*digits)))
}

fn text(input: &Input<'_>) -> String {
    match input {
        Input::Flag(flag) => flag.to_string(),
        Input::Integer(number) => number.to_string(),
        Input::Float(number) => format!("{number:?}"),
        Input::Number(text) | Input::Text(text) => text.clone(),
        Input::Logical(logical) => logical.text(),
        Input::Bytes(_) => "x'…'".to_owned(),
        Input::List(_) => "[…]".to_owned(),
        Input::Fields(_) => "{…}".to_owned(),
        _ => "null".to_owned(),
    }
}
