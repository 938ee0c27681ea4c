//! Debezium's changes, in an envelope of `before`, `after` and `op`, and the format `debezium-json`.

use perennial_formats::UnavailableValue;
use perennial_sql_expr::{DataType, Field, Row, RowKind, Value};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::session::options::REPEATED_CHANGES;

use super::error::{Problem, RowError};
use super::node::{Member, Node, RowView};
use super::{Format, FormatSpec, IGNORE_PARSE_ERRORS, Kind, json};
use crate::options::OptionSpec;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "debezium-json",
    description: "Changes of a database table. An update is written as a deletion and an insertion.",
    options: &[
        SCHEMA_INCLUDE,
        IGNORE_PARSE_ERRORS,
        json::MULTI_LINE,
        json::TIMESTAMPS,
        json::NULL_KEY_MODE,
        json::NULL_KEY_LITERAL,
        json::PLAIN_DECIMALS,
        json::IGNORE_NULLS,
    ],
    kind: Kind::Debezium,
};

const SCHEMA_INCLUDE: OptionSpec = OptionSpec::new(
    "schema-include",
    "false",
    "Reads messages that include their schema, with the change event in the `payload` field.",
);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Metadata {
    Schema,
    IngestionTime,
    SourceTime,
    /// A field of `source`.
    Source(&'static str),
    SourceProperties,
}

const METADATA: [(&str, Metadata); 7] = [
    ("schema", Metadata::Schema),
    ("ingestion-timestamp", Metadata::IngestionTime),
    ("source.timestamp", Metadata::SourceTime),
    ("source.database", Metadata::Source("db")),
    ("source.schema", Metadata::Source("schema")),
    ("source.table", Metadata::Source("table")),
    ("source.properties", Metadata::SourceProperties),
];

impl Metadata {
    fn ty(self) -> DataType {
        match self {
            Self::Schema | Self::Source(_) => DataType::String,
            Self::IngestionTime | Self::SourceTime => DataType::TimestampLtz(3),
            Self::SourceProperties => DataType::Map(DataType::String.into(), DataType::String.into()),
        }
    }

    fn read(self, schema: &Value, time: &Value, source: &Value) -> Option<Value> {
        let property = |name| {
            let Value::Map(entries) = source else { return None };
            entries.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value)
        };
        match self {
            Self::Schema => Some(schema.clone()),
            Self::IngestionTime => time.as_int().map(Value::timestamp),
            Self::SourceTime => property("ts_ms")?.as_str()?.parse().ok().map(Value::timestamp),
            Self::Source(name) => property(name).cloned(),
            Self::SourceProperties => Some(source.clone()),
        }
    }
}

pub(super) fn metadata() -> Vec<Field> {
    METADATA.iter().map(|(key, metadata)| Field::new(*key, metadata.ty())).collect()
}

/// What a plan needs of the before images of a changelog.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OldRows {
    /// Whole rows. A later operator [checks that](crate::operators::old_rows), so unread columns have values too.
    Whole,
    /// Only the keys, although an update has its `-U` if it has a before image.
    Optional,
    /// Only the keys: the source gives upserts.
    Omitted,
}

/// One of the two rows in a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Image {
    Before,
    After,
}

/// Turns the fields of an envelope into changes.
#[derive(Clone)]
pub(super) struct Envelope {
    /// The positions of the primary key's columns in a row, if the query reads them.
    key: Vec<usize>,
    pub(super) old_rows: OldRows,
    /// The only one that is read, as a deletion or an insertion.
    image: Option<Image>,
    metadata: Vec<Metadata>,
}

impl Envelope {
    /// Also returns the fields to read. `keys` are those of the requested metadata.
    pub(super) fn new(
        format: &Format<'_>,
        columns: Vec<Member>,
        keys: &[&str],
    ) -> Result<(Self, Vec<Member>), SqlError> {
        let find = |key: &&str| match METADATA.iter().find(|(known, _)| known == key) {
            Some((_, metadata)) => Ok(*metadata),
            None => Err(SqlError::unsupported(format.table.span, format!("the metadata `{key}`"))),
        };
        let metadata: Vec<Metadata> = keys.iter().map(find).collect::<Result<_, _>>()?;
        let is_key =
            |((index, _), member): (&(usize, _), &Member)| format.table.primary_key.contains(index) && member.is_used();
        let key = format.columns.iter().zip(&columns).map(is_key).enumerate();
        let key = key.filter_map(|(position, is_key)| is_key.then_some(position)).collect();
        let mut members = required_members(columns);
        if let Some(other) = format.image.and_then(|image| members.get_mut(usize::from(image == Image::Before))) {
            other.node = Node::Unused;
        }
        members.extend([
            optional("source", &Metadata::SourceProperties.ty(), keys.iter().any(|key| key.starts_with("source."))),
            optional("ts_ms", &DataType::BigInt, metadata.contains(&Metadata::IngestionTime)),
        ]);
        Ok((Self { key, old_rows: OldRows::Whole, image: format.image, metadata }, members))
    }

    pub(super) fn read(&self, fields: &mut [Value], schema: &Value, out: &mut Vec<Row>) -> Result<(), RowError> {
        let [before, after, Value::String(op), source, time] = fields else {
            return Err(Problem::Incomplete("op").into());
        };
        if op.as_str() == "u" && has_placeholder(after) {
            return Err(Problem::Unavailable(UnavailableValue).into());
        }
        let is_by_key = self.old_rows != OldRows::Whole;
        let lacks_key = |old: &[Value]| self.key.iter().any(|at| Value::at(old, *at).is_null());
        let (has_old_key, changes_key) = match (&*before, &*after) {
            (Value::List(old), _) if lacks_key(old) => (false, false),
            (Value::List(old), Value::List(new)) => (true, self.key.iter().any(|at| old.get(*at) != new.get(*at))),
            (before, _) => (!before.is_null(), false),
        };
        let mut emit = |kind: RowKind, row: &mut Value| {
            let Value::List(mut values) = std::mem::take(row) else { return Err(missing_row(kind)) };
            values.extend(self.metadata.iter().map(|key| key.read(schema, time, source).unwrap_or_default()));
            out.push(Row::new(kind, values));
            Ok(())
        };
        match op.as_str() {
            "c" | "r" if self.image == Some(Image::Before) => Ok(()),
            "d" if self.image == Some(Image::After) => Ok(()),
            "u" if self.image == Some(Image::Before) => emit(RowKind::Delete, before),
            "u" if self.image == Some(Image::After) => emit(RowKind::UpdateAfter, after),
            "c" | "r" => emit(RowKind::Insert, after),
            "u" if is_by_key && changes_key => {
                emit(RowKind::Delete, before).and_then(|()| emit(RowKind::Insert, after))
            }
            "u" if self.old_rows == OldRows::Omitted || (is_by_key && !has_old_key) => {
                emit(RowKind::UpdateAfter, after)
            }
            "u" => emit(RowKind::UpdateBefore, before).and_then(|()| emit(RowKind::UpdateAfter, after)),
            "d" if is_by_key && !has_old_key => Err(missing_key()),
            "d" => emit(RowKind::Delete, before),
            other => Err(RowError::invalid(other, "`op`").hint("expected c, r, u or d")),
        }
    }
}

/// Columns that the query does not read are null here.
fn has_placeholder(value: &Value) -> bool {
    match value {
        Value::List(values) => values.iter().any(has_placeholder),
        Value::Bytes(bytes) => bytes == UnavailableValue::PLACEHOLDER.as_bytes(),
        _ => value.as_str() == Some(UnavailableValue::PLACEHOLDER),
    }
}

/// The fields that every envelope has.
pub(super) fn required_members(columns: Vec<Member>) -> Vec<Member> {
    vec![
        Member::of("before", Node::Row(columns.clone())),
        Member::of("after", Node::Row(columns)),
        Member::of("op", Node::Scalar(DataType::String)),
    ]
}

/// The values of the [`required_members`] for a change.
pub(super) fn required_values(kind: RowKind, row: RowView<'_>) -> [Value; 3] {
    let row = Value::List(row.fields().map(|(_, value)| value.clone()).collect());
    if kind.is_retraction() {
        [row, Value::Null, Value::String("d".into())]
    } else {
        [Value::Null, row, Value::String("c".into())]
    }
}

fn optional(name: &str, ty: &DataType, is_used: bool) -> Member {
    Member::of(name, if is_used { Node::new(ty, None) } else { Node::Unused })
}

#[cold]
fn missing_row(kind: RowKind) -> RowError {
    if !kind.is_retraction() {
        return Problem::Incomplete("after").into();
    }
    let hint = format!(
        "a PostgreSQL table needs REPLICA IDENTITY FULL to send it; alternatively, declare a PRIMARY KEY on the SQL \
         table, and start the job without state and without '{REPEATED_CHANGES}' = 'false'"
    );
    RowError::from(Problem::Incomplete("before")).hint(hint)
}

#[cold]
fn missing_key() -> RowError {
    RowError::from(Problem::KeylessDeletion)
        .hint("declare the database's own key as the PRIMARY KEY, or give a PostgreSQL table REPLICA IDENTITY FULL")
}

#[derive(Clone)]
pub(super) struct Decoder {
    pub(super) json: json::Decoder,
    pub(super) envelope: Envelope,
    has_schema: bool,
    prefix: String,
}

impl Decoder {
    pub(super) fn new(format: &Format<'_>, columns: Vec<Member>, keys: &[&str]) -> Result<Self, SqlError> {
        let (envelope, mut members) = Envelope::new(format, columns, keys)?;
        let has_schema = format.options.flag(SCHEMA_INCLUDE.key)?;
        if has_schema {
            let schema = optional("schema", &DataType::String, envelope.metadata.contains(&Metadata::Schema));
            members = vec![schema, Member::of("payload", Node::Row(members))];
        }
        Ok(Self { json: json::Decoder::new(format, members)?, envelope, has_schema, prefix: format.prefix.clone() })
    }

    pub(super) fn read(&self, message: &[u8], out: &mut Vec<Row>) -> Result<(), RowError> {
        self.json.read(message, |mut fields| match fields.as_mut_slice() {
            [_, _, Value::Null, ..] => Err(self.other_envelope("op")),
            fields if !self.has_schema => self.envelope.read(fields, &Value::Null, out),
            [schema, Value::List(fields)] => self.envelope.read(fields, schema, out),
            _ => Err(self.other_envelope("payload")),
        })
    }

    fn other_envelope(&self, missing: &'static str) -> RowError {
        let hint = format!("the table may need '{}{}' = '{}'", self.prefix, SCHEMA_INCLUDE.key, !self.has_schema);
        RowError::from(Problem::Incomplete(missing)).hint(hint)
    }
}

/// Names the setting of Debezium by whose default a value of this type cannot be read.
#[cold]
pub(super) fn with_hint(error: RowError, node: &Node) -> RowError {
    match node {
        Node::Scalar(DataType::Decimal(..)) => error
            .hint("Debezium writes decimals in binary by default: set Debezium's `decimal.handling.mode` to `string`"),
        Node::Scalar(DataType::Date | DataType::Time(_)) => error.hint(
            "Debezium writes days since 1970, or time since midnight: declare a BIGINT and convert it, or set \
             Debezium's `time.precision.mode` to `isostring`",
        ),
        _ => error,
    }
}

pub(super) fn encoder(format: &Format<'_>) -> Result<json::Encoder, SqlError> {
    if format.options.flag(SCHEMA_INCLUDE.key)? {
        return Err(format.options.error(SCHEMA_INCLUDE.key, "is supported only for reading"));
    }
    json::Encoder::new(format)
}

pub(super) fn write(json: &json::Encoder, kind: RowKind, row: RowView<'_>, out: &mut String) -> Result<(), RowError> {
    let null = |field| if json.ignores_nulls { "" } else { field };
    if kind.is_retraction() {
        out.push_str(r#"{"before":"#);
        json.object(row, out)?;
        out.extend([null(r#","after":null"#), r#","op":"d"}"#]);
    } else {
        out.extend(["{", null(r#""before":null,"#), r#""after":"#]);
        json.object(row, out)?;
        out.push_str(r#","op":"c"}"#);
    }
    Ok(())
}
