//! The formats `avro`, `avro-confluent` and `debezium-avro-confluent`: their options, and the schema that Flink derives from a table.

use std::collections::BTreeSet;

use perennial_formats::{Avro, AvroConfluent, AvroFile, FormatError};
use perennial_sql_expr::{DataType, Field};
use perennial_sql_planner::SqlError;
use serde_json::{Value as Json, json};

use super::{Format, FormatSpec, Kind, registry};
use crate::options::OptionSpec;

pub(super) const SPEC: FormatSpec = FormatSpec {
    name: "avro",
    description: "Avro container files, or plain Avro messages (no schema id). The schema of messages is derived \
                  from the table.",
    options: &[
        CODEC,
        ENCODING,
        LEGACY_TIMESTAMPS,
        OptionSpec::new(
            SCHEMA.key,
            "",
            "The schema of messages and written files, instead of the one derived from the table. Not in Flink.",
        ),
    ],
    kind: Kind::Avro,
};

pub(super) const CONFLUENT_SPEC: FormatSpec = FormatSpec {
    name: "avro-confluent",
    description: "Avro messages whose schemas are in a Confluent schema registry.",
    options: &[
        registry::URL,
        SUBJECT,
        SCHEMA,
        registry::CREDENTIALS,
        registry::USER_INFO,
        registry::TOKEN_SOURCE,
        registry::TOKEN,
        registry::TRUSTSTORE,
        registry::TRUSTSTORE_PASSWORD,
        registry::KEYSTORE,
        registry::KEYSTORE_PASSWORD,
        registry::PROPERTIES,
        registry::OLD_URL,
        OLD_SUBJECT,
    ],
    kind: Kind::AvroConfluent,
};

pub(super) const DEBEZIUM_SPEC: FormatSpec = FormatSpec {
    name: "debezium-avro-confluent",
    description: "Debezium change events as in `debezium-json`, but encoded as `avro-confluent`. Has no metadata columns.",
    kind: Kind::DebeziumAvro,
    ..CONFLUENT_SPEC
};

const CODEC: OptionSpec =
    OptionSpec::new("codec", "deflate", "The compression of written files. Only `deflate` is supported.");
const ENCODING: OptionSpec = OptionSpec::new("encoding", "binary", "The Avro encoding. Only `binary` is supported.");
const LEGACY_TIMESTAMPS: OptionSpec = OptionSpec::new(
    "timestamp_mapping.legacy",
    "true",
    "Maps `TIMESTAMP` to the Avro type `timestamp-*` rather than `local-timestamp-*`.",
);
const SUBJECT: OptionSpec = OptionSpec::new(
    "subject",
    "",
    "The subject under which a sink registers its schema, instead of `TOPIC-value` or `TOPIC-key`.",
);
const SCHEMA: OptionSpec = OptionSpec::new(
    "schema",
    "",
    "The Avro schema that a source reads with and a sink registers, instead of the one derived from the table.",
);
const OLD_SUBJECT: OptionSpec = OptionSpec::new("schema-registry.subject", "", "The former name of `subject`.");

/// A registry compares record names, so a subject that Flink has written needs the same one.
const RECORD_NAME: &str = "org.apache.flink.avro.generated.record";

pub(super) fn messages(format: &Format<'_>) -> Result<Avro<()>, SqlError> {
    with_schema(format, Avro::new)
}

pub(super) fn file_writer(format: &Format<'_>) -> Result<AvroFile<()>, SqlError> {
    format.options.choice(CODEC.key, &[(CODEC.default, ())])?;
    with_schema(format, |schema| AvroFile::new().with_schema(schema))
}

pub(super) fn confluent_reader(format: &Format<'_>) -> Result<AvroConfluent<()>, SqlError> {
    let avro = confluent(format)?;
    match format.options.text(SCHEMA.key) {
        Some(_) => with_schema(format, |schema| avro.with_reader_schema(schema)),
        None => Ok(avro),
    }
}

pub(super) fn confluent_writer(
    format: &Format<'_>,
    default_subject: Option<&str>,
) -> Result<AvroConfluent<()>, SqlError> {
    let options = &format.options;
    let subject = options.text(SUBJECT.key).or(options.text(OLD_SUBJECT.key)).or(default_subject);
    let subject = subject.ok_or_else(|| options.missing(SUBJECT.key))?;
    let avro = confluent(format)?;
    with_schema(format, |schema| avro.with_subject(subject, schema))
}

fn confluent(format: &Format<'_>) -> Result<AvroConfluent<()>, SqlError> {
    Ok(AvroConfluent::new(registry::client(&format.options)?))
}

/// Calls `build` with the declared schema, or else with the derived one.
fn with_schema<T>(format: &Format<'_>, build: impl FnOnce(&str) -> Result<T, FormatError>) -> Result<T, SqlError> {
    let options = &format.options;
    options.choice(ENCODING.key, &[(ENCODING.default, ())])?;
    if let Some(schema) = options.text(SCHEMA.key) {
        return build(schema).map_err(|error| options.error(SCHEMA.key, format!("is not a valid schema: {error}")));
    }
    let mut schema =
        Derivation { is_legacy: options.get(LEGACY_TIMESTAMPS.key)?.unwrap_or(true), names: BTreeSet::new() };
    let columns = format.columns.iter().map(|(_, column)| (column.name.as_str(), &column.ty, column.not_null));
    let record = if format.spec.kind == Kind::DebeziumAvro {
        let row = DataType::Row(columns.map(|(name, ty, _)| Field::new(name, ty.clone())).collect());
        let envelope = [("before", &row, false), ("after", &row, false), ("op", &DataType::String, false)];
        schema.record(RECORD_NAME, envelope.into_iter())
    } else {
        schema.record(RECORD_NAME, columns)
    };
    build(&record.to_string())
        .map_err(|error| SqlError::new(format.table.span, format!("the table has no valid Avro schema: {error}")))
}

struct Derivation {
    is_legacy: bool,
    /// Of the records so far: the paths `a.b` and `a_b` would get the same.
    names: BTreeSet<String>,
}

impl Derivation {
    /// `fields` gives name, type and whether it is `NOT NULL`.
    fn record<'a>(&mut self, name: &str, fields: impl Iterator<Item = (&'a str, &'a DataType, bool)>) -> Json {
        let mut name = name.to_owned();
        while !self.names.insert(name.clone()) {
            name.push('_');
        }
        let fields = fields.map(|(field, ty, not_null)| {
            let ty = self.schema(ty, &format!("{name}_{field}"));
            if not_null {
                json!({"name": field, "type": ty})
            } else {
                json!({"name": field, "type": ["null", ty], "default": null})
            }
        });
        json!({"type": "record", "name": name, "fields": fields.collect::<Json>()})
    }

    fn schema(&mut self, ty: &DataType, name: &str) -> Json {
        let logical = |stored: &str, logical: &str| json!({"type": stored, "logicalType": logical});
        match ty {
            DataType::Null => "null".into(),
            DataType::Boolean => "boolean".into(),
            DataType::TinyInt | DataType::SmallInt | DataType::Int | DataType::IntervalMonths => "int".into(),
            DataType::BigInt | DataType::IntervalMillis => "long".into(),
            DataType::Float => "float".into(),
            DataType::Double => "double".into(),
            DataType::String => "string".into(),
            DataType::Bytes => "bytes".into(),
            DataType::Decimal(precision, scale) => {
                json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
            }
            DataType::Date => logical("int", "date"),
            DataType::Time(_) => logical("int", "time-millis"),
            DataType::Timestamp(digits) | DataType::TimestampLtz(digits) => {
                let local = if self.is_legacy || matches!(ty, DataType::TimestampLtz(_)) { "" } else { "local-" };
                let unit = match digits {
                    0..=3 => "millis",
                    4..=6 => "micros",
                    _ => "nanos",
                };
                logical("long", &format!("{local}timestamp-{unit}"))
            }
            DataType::Array(element) => json!({"type": "array", "items": ["null", self.schema(element, name)]}),
            DataType::Map(_, value) => json!({"type": "map", "values": ["null", self.schema(value, name)]}),
            DataType::Multiset(_) => json!({"type": "map", "values": ["null", "int"]}),
            DataType::Row(fields) => {
                self.record(name, fields.iter().map(|field| (field.name.as_str(), &field.ty, false)))
            }
        }
    }
}
