//! The format `debezium-json`: changes in an envelope of `before`, `after` and `op`.

use perennial_sql_expr::{DataType, Field, Row, RowKind, Value};
use perennial_sql_planner::SqlError;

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
        json::TIMESTAMPS,
        json::NULL_KEY_MODE,
        json::NULL_KEY_LITERAL,
        json::PLAIN_DECIMALS,
        json::IGNORE_NULLS,
    ],
    kind: Kind::Debezium,
};

const SCHEMA_INCLUDE: OptionSpec =
    OptionSpec::new("schema-include", "false", "Reads messages that have the change in `payload`, beside `schema`.");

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

#[derive(Clone)]
pub(super) struct Decoder {
    json: json::Decoder,
    has_schema: bool,
    metadata: Vec<Metadata>,
    prefix: String,
}

impl Decoder {
    pub(super) fn new(format: &Format<'_>, columns: Vec<Member>, keys: &[&str]) -> Result<Self, SqlError> {
        let find = |key: &&str| match METADATA.iter().find(|(known, _)| known == key) {
            Some((_, metadata)) => Ok(*metadata),
            None => Err(SqlError::unsupported(format.table.span, format!("the metadata `{key}`"))),
        };
        let metadata: Vec<Metadata> = keys.iter().map(find).collect::<Result<_, _>>()?;
        let optional = |name, ty, is_used| Member::of(name, if is_used { Node::new(&ty, None) } else { Node::Unused });
        let mut members = vec![
            Member::of("before", Node::Row(columns.clone())),
            Member::of("after", Node::Row(columns)),
            optional("source", Metadata::SourceProperties.ty(), keys.iter().any(|key| key.starts_with("source."))),
            Member::of("op", Node::Scalar(DataType::String)),
            optional("ts_ms", DataType::BigInt, metadata.contains(&Metadata::IngestionTime)),
        ];
        let has_schema = format.options.flag(SCHEMA_INCLUDE.key)?;
        if has_schema {
            let schema = optional("schema", DataType::String, metadata.contains(&Metadata::Schema));
            members = vec![schema, Member::of("payload", Node::Row(members))];
        }
        Ok(Self { json: json::Decoder::new(format, members)?, has_schema, metadata, prefix: format.prefix.clone() })
    }

    pub(super) fn read(&self, message: &[u8], out: &mut Vec<Row>) -> Result<(), RowError> {
        self.json.read(message, |mut envelope| match envelope.as_mut_slice() {
            change if !self.has_schema => self.change(change, &Value::Null, out),
            [schema, Value::List(change)] => self.change(change, schema, out),
            _ => Err(self.other_envelope("payload")),
        })
    }

    fn change(&self, change: &mut [Value], schema: &Value, out: &mut Vec<Row>) -> Result<(), RowError> {
        let [before, after, source, Value::String(op), time] = change else { return Err(self.other_envelope("op")) };
        let mut emit =
            |kind: RowKind, row: &mut Value| match std::mem::take(row) {
                Value::List(mut values) => {
                    values.extend(self.metadata.iter().map(|key| key.read(schema, time, source).unwrap_or_default()));
                    out.push(Row::new(kind, values));
                    Ok(())
                }
                _ if kind.is_retraction() => Err(RowError::from(Problem::Incomplete("before"))
                    .hint("a PostgreSQL table needs REPLICA IDENTITY FULL")),
                _ => Err(Problem::Incomplete("after").into()),
            };
        match op.as_str() {
            "c" | "r" => emit(RowKind::Insert, after),
            "u" => emit(RowKind::UpdateBefore, before).and_then(|()| emit(RowKind::UpdateAfter, after)),
            "d" => emit(RowKind::Delete, before),
            other => Err(RowError::invalid(other, "`op`").hint("expected c, r, u or d")),
        }
    }

    fn other_envelope(&self, missing: &'static str) -> RowError {
        let hint = format!("it may need '{}{}' = '{}'", self.prefix, SCHEMA_INCLUDE.key, !self.has_schema);
        RowError::from(Problem::Incomplete(missing)).hint(hint)
    }
}

pub(super) fn encoder(format: &Format<'_>) -> Result<json::Encoder, SqlError> {
    if format.options.flag(SCHEMA_INCLUDE.key)? {
        return Err(format.options.error(SCHEMA_INCLUDE.key, "is only for reading"));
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
