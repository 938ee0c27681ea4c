//! Manifests, the lists of data files or of delete files.

use std::collections::BTreeMap;

use apache_avro::Reader;
use apache_avro::types::Value;
use serde_json::{Value as Json, json};

use super::avro::{self, optional, optional_field, record, record_type, required_field};
use super::data_file::{ColumnMetrics, DataFile};
use super::error::IcebergError;
use super::layout::Layout;
use super::manifest_list::Manifest;
use super::metadata::Metadata;
use super::partition::PartitionField;
use super::properties::MetricsMode;
use super::schema::Primitive;
use super::value;

const EXISTING: i32 = 0;
const ADDED: i32 = 1;

/// The `content` of a file.
const DATA: i32 = 0;
const EQUALITY_DELETES: i32 = 2;

/// The `content` of a manifest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Content {
    Data = 0,
    Deletes = 1,
}

pub(super) struct Encoder<'a> {
    pub(super) table: &'a Metadata,
    pub(super) layout: &'a Layout,
    pub(super) content: Content,
}

/// The type and the metrics mode of each column, by field id.
type MetricsModes = BTreeMap<i32, (Primitive, MetricsMode)>;

impl Encoder<'_> {
    /// A manifest of new files. They inherit their sequence numbers and row ids from the manifest list.
    pub(super) fn added(&self, snapshot_id: i64, files: &[&DataFile]) -> Result<Vec<u8>, IcebergError> {
        let modes = self.layout.leaves.iter().map(|leaf| (leaf.id, (leaf.ty, MetricsMode::of(self.table, &leaf.path))));
        let modes = modes.collect();
        let entry = |file: &&DataFile| {
            Ok(record(vec![
                ("status", ADDED.into()),
                ("snapshot_id", optional(Some(snapshot_id.into()))),
                ("sequence_number", optional(None)),
                ("file_sequence_number", optional(None)),
                ("data_file", self.data_file(file, &modes)),
            ]))
        };
        self.encode(&mut files.iter().map(entry))
    }

    /// Combines manifests that an equal encoder wrote.
    pub(super) fn merged(&self, manifests: &[(&Manifest, Vec<u8>)]) -> Result<Vec<u8>, IcebergError> {
        let mut inputs = Vec::new();
        for (manifest, bytes) in manifests {
            let mut next_row_id = manifest.first_row_id;
            let entries = Reader::new(bytes.as_slice())?;
            inputs.push(entries.map(move |entry| Ok(as_existing(entry?, manifest.sequence_number, &mut next_row_id))));
        }
        self.encode(&mut inputs.into_iter().flatten())
    }

    fn has_row_ids(&self) -> bool {
        self.content == Content::Data && self.table.has_row_ids()
    }

    fn encode(
        &self,
        entries: &mut dyn Iterator<Item = Result<Value, apache_avro::Error>>,
    ) -> Result<Vec<u8>, IcebergError> {
        let Layout { schema, spec, .. } = self.layout;
        let metadata = [
            ("schema", json!(schema).to_string()),
            ("schema-id", schema.schema_id.to_string()),
            ("partition-spec", json!(spec.fields).to_string()),
            ("partition-spec-id", spec.spec_id.to_string()),
            ("content", if self.content == Content::Data { "data" } else { "deletes" }.to_owned()),
        ];
        avro::file(self.table.format_version, &self.entry_type(), &metadata, entries)
    }

    fn entry_type(&self) -> Json {
        let partition = self.layout.spec.fields.iter().zip(&self.layout.partitioners).map(|(field, partitioner)| {
            optional_field(field.field_id, &avro_name(field), partition_type(partitioner.result, field.field_id))
        });
        let by_column = |id, name, key_id: i32, value: &str| {
            let fields = [required_field(key_id, "key", "int"), required_field(key_id + 1, "value", value)];
            let entry = record_type(&format!("k{key_id}_v{}", key_id + 1), &fields);
            optional_field(id, name, json!({"type": "array", "logicalType": "map", "items": entry}))
        };
        let mut data_file = vec![
            required_field(134, "content", "int"),
            required_field(100, "file_path", "string"),
            required_field(101, "file_format", "string"),
            required_field(102, "partition", record_type("r102", &Vec::from_iter(partition))),
            required_field(103, "record_count", "long"),
            required_field(104, "file_size_in_bytes", "long"),
            by_column(108, "column_sizes", 117, "long"),
            by_column(109, "value_counts", 119, "long"),
            by_column(110, "null_value_counts", 121, "long"),
            by_column(137, "nan_value_counts", 138, "long"),
            by_column(125, "lower_bounds", 126, "bytes"),
            by_column(128, "upper_bounds", 129, "bytes"),
        ];
        if self.content == Content::Deletes {
            let ids = json!({"type": "array", "element-id": 136, "items": "int"});
            data_file.push(optional_field(135, "equality_ids", ids));
        }
        data_file.extend(self.has_row_ids().then(|| optional_field(142, "first_row_id", "long")));
        let entry = [
            required_field(0, "status", "int"),
            optional_field(1, "snapshot_id", "long"),
            optional_field(3, "sequence_number", "long"),
            optional_field(4, "file_sequence_number", "long"),
            required_field(2, "data_file", record_type("r2", &data_file)),
        ];
        record_type("manifest_entry", &entry)
    }

    fn data_file(&self, file: &DataFile, modes: &MetricsModes) -> Value {
        let partition = self.layout.spec.fields.iter().zip(&self.layout.partitioners).zip(&file.partition).map(
            |((field, partitioner), value)| {
                (avro_name(field), optional(value.as_ref().map(|value| partition_value(partitioner.result, value))))
            },
        );
        let columns = Vec::from_iter(file.columns.iter().filter_map(|column| {
            let (ty, mode) = modes.get(&column.id).filter(|(_, mode)| *mode != MetricsMode::None)?;
            let bounds = column.bounds.as_ref().and_then(|bounds| mode.bounds(*ty, bounds));
            Some(ColumnMetrics { bounds, ..*column })
        }));
        let by_column = |metric: &dyn Fn(&ColumnMetrics) -> Option<Value>| {
            let entry =
                |column: &ColumnMetrics| Some(record(vec![("key", column.id.into()), ("value", metric(column)?)]));
            optional(Some(Value::Array(columns.iter().filter_map(entry).collect())))
        };
        let mut fields = vec![
            ("content", if file.is_delete_file() { EQUALITY_DELETES } else { DATA }.into()),
            ("file_path", file.location.as_str().into()),
            ("file_format", "PARQUET".into()),
            ("partition", Value::Record(partition.collect())),
            ("record_count", file.rows.into()),
            ("file_size_in_bytes", file.bytes.into()),
            ("column_sizes", by_column(&|column| Some(column.bytes.into()))),
            ("value_counts", by_column(&|_| Some(file.rows.into()))),
            ("null_value_counts", by_column(&|column| column.nulls.map(Value::Long))),
            ("nan_value_counts", by_column(&|column| column.nans.map(Value::Long))),
            ("lower_bounds", by_column(&|column| Some(Value::Bytes(column.bounds.clone()?.0)))),
            ("upper_bounds", by_column(&|column| Some(Value::Bytes(column.bounds.clone()?.1)))),
        ];
        if file.is_delete_file() {
            let ids = file.equality_ids.iter().copied().map(Value::Int).collect();
            fields.push(("equality_ids", optional(Some(Value::Array(ids)))));
        }
        fields.extend(self.has_row_ids().then(|| ("first_row_id", optional(None))));
        record(fields)
    }
}

/// A file keeps what it has inherited: its sequence numbers, so that the same deletes apply to it, and its row ids.
fn as_existing(mut entry: Value, sequence_number: i64, next_row_id: &mut Option<i64>) -> Value {
    for (name, value) in members(&mut entry) {
        match (name.as_str(), &*value) {
            ("status", _) => *value = EXISTING.into(),
            ("sequence_number" | "file_sequence_number", Value::Union(0, _)) => {
                *value = optional(Some(sequence_number.into()));
            }
            ("data_file", _) => next_row_id.iter_mut().for_each(|next| inherit_row_id(value, next)),
            _ => {}
        }
    }
    entry
}

fn inherit_row_id(file: &mut Value, next_row_id: &mut i64) {
    let mut rows = 0;
    for (name, value) in members(file) {
        match (name.as_str(), &*value) {
            ("record_count", Value::Long(count)) => rows = *count,
            ("first_row_id", Value::Union(0, _)) => {
                *value = optional(Some(Value::Long(*next_row_id)));
                *next_row_id = next_row_id.saturating_add(rows);
            }
            _ => {}
        }
    }
}

fn members(record: &mut Value) -> &mut [(String, Value)] {
    if let Value::Record(fields) = record { fields } else { &mut [] }
}

/// Avro allows fewer characters than Iceberg. Readers go by the field id.
fn avro_name(PartitionField { name, field_id, .. }: &PartitionField) -> String {
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_valid { name.clone() } else { format!("_{field_id}") }
}

fn partition_type(ty: Primitive, field_id: i32) -> Json {
    let name = format!("fixed_{field_id}");
    match ty {
        Primitive::Boolean
        | Primitive::Int
        | Primitive::Long
        | Primitive::Float
        | Primitive::Double
        | Primitive::String => json!(ty),
        Primitive::Decimal(precision, scale) => {
            let size = value::decimal_bytes(precision);
            json!({"type": "fixed", "name": name, "size": size, "logicalType": "decimal", "precision": precision, "scale": scale})
        }
        Primitive::Date => json!({"type": "int", "logicalType": "date"}),
        Primitive::Time => json!({"type": "long", "logicalType": "time-micros"}),
        Primitive::Timestamp | Primitive::Timestamptz => {
            json!({"type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": ty == Primitive::Timestamptz})
        }
        Primitive::Uuid => json!({"type": "fixed", "name": name, "size": 16, "logicalType": "uuid"}),
        Primitive::Fixed(size) => json!({"type": "fixed", "name": name, "size": size}),
        Primitive::Binary => "bytes".into(),
    }
}

fn partition_value(ty: Primitive, bytes: &[u8]) -> Value {
    match ty {
        Primitive::Boolean => Value::Boolean(bytes != [0]),
        Primitive::Int => Value::Int(value::integer(bytes) as i32),
        Primitive::Long => Value::Long(value::integer(bytes)),
        Primitive::Float => Value::Float(value::float(bytes) as f32),
        Primitive::Double => Value::Double(value::float(bytes)),
        Primitive::Decimal(precision, _) => {
            let size = value::decimal_bytes(precision);
            Value::Fixed(size, value::fixed_decimal(bytes, size))
        }
        Primitive::Date => Value::Date(value::integer(bytes) as i32),
        Primitive::Time => Value::TimeMicros(value::integer(bytes)),
        Primitive::Timestamp | Primitive::Timestamptz => Value::TimestampMicros(value::integer(bytes)),
        Primitive::String => Value::String(String::from_utf8_lossy(bytes).into_owned()),
        Primitive::Uuid | Primitive::Fixed(_) => Value::Fixed(bytes.len(), bytes.to_vec()),
        Primitive::Binary => Value::Bytes(bytes.to_vec()),
    }
}
