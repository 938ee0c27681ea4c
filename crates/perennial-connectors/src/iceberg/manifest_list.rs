//! The manifest list of a snapshot. It is written in format version 2 or 3, and also read in version 1, which an upgraded table may have.

use std::io;

use apache_avro::types::Value;
use perennial_formats::{AvroFile, DeserializationSchema};
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::avro::{self, optional, optional_field, record, record_type, required_field};
use super::error::IcebergError;
use super::schema::Primitive;
use super::value;

#[derive(Clone, Default, Deserialize)]
pub(super) struct Manifest {
    pub(super) manifest_path: String,
    pub(super) manifest_length: i64,
    pub(super) partition_spec_id: i32,
    /// A [`Content`](super::manifest::Content).
    #[serde(default)]
    pub(super) content: i32,
    #[serde(default)]
    pub(super) sequence_number: i64,
    #[serde(default)]
    pub(super) min_sequence_number: i64,
    pub(super) added_snapshot_id: i64,
    /// Older versions of Iceberg's Java library wrote the aliases.
    #[serde(alias = "added_data_files_count")]
    pub(super) added_files_count: i32,
    #[serde(alias = "existing_data_files_count")]
    pub(super) existing_files_count: i32,
    #[serde(alias = "deleted_data_files_count")]
    pub(super) deleted_files_count: i32,
    pub(super) added_rows_count: i64,
    pub(super) existing_rows_count: i64,
    pub(super) deleted_rows_count: i64,
    pub(super) partitions: Option<Vec<FieldSummary>>,
    pub(super) key_metadata: Option<Vec<u8>>,
    /// Since format version 3.
    pub(super) first_row_id: Option<i64>,
}

impl Manifest {
    pub(super) fn live_rows(&self) -> i64 {
        self.added_rows_count.saturating_add(self.existing_rows_count)
    }

    pub(super) fn live_files(&self) -> i32 {
        self.added_files_count.saturating_add(self.existing_files_count)
    }
}

/// The values that one partition field has in a manifest.
#[derive(Clone, Deserialize)]
pub(super) struct FieldSummary {
    contains_null: bool,
    contains_nan: Option<bool>,
    lower_bound: Option<Vec<u8>>,
    upper_bound: Option<Vec<u8>>,
}

impl FieldSummary {
    /// Of a single value. [`union`](Self::union) removes NaN from the bounds.
    pub(super) fn of(ty: Primitive, value: Option<&Vec<u8>>) -> Self {
        let contains_nan = Some(value.is_some_and(|value| value::is_nan(ty, value)));
        Self { contains_null: value.is_none(), contains_nan, lower_bound: value.cloned(), upper_bound: value.cloned() }
    }

    pub(super) fn union(ty: Primitive, parts: &[Self]) -> Self {
        let values = parts.iter().flat_map(|part| [part.lower_bound.as_deref(), part.upper_bound.as_deref()]).flatten();
        let (lower_bound, upper_bound) = value::bounds(ty, &Vec::from_iter(values)).unzip();
        let contains_nan = Some(parts.iter().any(|part| part.contains_nan != Some(false)));
        Self { contains_null: parts.iter().any(|part| part.contains_null), contains_nan, lower_bound, upper_bound }
    }
}

pub(super) fn decode(bytes: &[u8]) -> io::Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    AvroFile::new().deserialize(bytes, &mut manifests).map_err(io::Error::other)?;
    Ok(manifests)
}

pub(super) fn encode(
    format_version: u8,
    manifests: &[Manifest],
    metadata: &[(&str, String)],
) -> Result<Vec<u8>, IcebergError> {
    let has_row_ids = format_version >= 3;
    let mut entries = manifests.iter().map(|manifest| Ok(entry(manifest.clone(), has_row_ids)));
    avro::file(format_version, &entry_type(has_row_ids), metadata, &mut entries)
}

fn entry_type(has_row_ids: bool) -> Json {
    let summary = [
        required_field(509, "contains_null", "boolean"),
        optional_field(518, "contains_nan", "boolean"),
        optional_field(510, "lower_bound", "bytes"),
        optional_field(511, "upper_bound", "bytes"),
    ];
    let mut fields = vec![
        required_field(500, "manifest_path", "string"),
        required_field(501, "manifest_length", "long"),
        required_field(502, "partition_spec_id", "int"),
        required_field(517, "content", "int"),
        required_field(515, "sequence_number", "long"),
        required_field(516, "min_sequence_number", "long"),
        required_field(503, "added_snapshot_id", "long"),
        required_field(504, "added_files_count", "int"),
        required_field(505, "existing_files_count", "int"),
        required_field(506, "deleted_files_count", "int"),
        required_field(512, "added_rows_count", "long"),
        required_field(513, "existing_rows_count", "long"),
        required_field(514, "deleted_rows_count", "long"),
        optional_field(
            507,
            "partitions",
            json!({"type": "array", "element-id": 508, "items": record_type("r508", &summary)}),
        ),
        optional_field(519, "key_metadata", "bytes"),
    ];
    fields.extend(has_row_ids.then(|| optional_field(520, "first_row_id", "long")));
    record_type("manifest_file", &fields)
}

fn entry(manifest: Manifest, has_row_ids: bool) -> Value {
    let summary = |field: FieldSummary| {
        record(vec![
            ("contains_null", field.contains_null.into()),
            ("contains_nan", optional(field.contains_nan.map(Value::Boolean))),
            ("lower_bound", optional(field.lower_bound.map(Value::Bytes))),
            ("upper_bound", optional(field.upper_bound.map(Value::Bytes))),
        ])
    };
    let mut fields = vec![
        ("manifest_path", manifest.manifest_path.into()),
        ("manifest_length", manifest.manifest_length.into()),
        ("partition_spec_id", manifest.partition_spec_id.into()),
        ("content", manifest.content.into()),
        ("sequence_number", manifest.sequence_number.into()),
        ("min_sequence_number", manifest.min_sequence_number.into()),
        ("added_snapshot_id", manifest.added_snapshot_id.into()),
        ("added_files_count", manifest.added_files_count.into()),
        ("existing_files_count", manifest.existing_files_count.into()),
        ("deleted_files_count", manifest.deleted_files_count.into()),
        ("added_rows_count", manifest.added_rows_count.into()),
        ("existing_rows_count", manifest.existing_rows_count.into()),
        ("deleted_rows_count", manifest.deleted_rows_count.into()),
        (
            "partitions",
            optional(manifest.partitions.map(|fields| Value::Array(fields.into_iter().map(summary).collect()))),
        ),
        ("key_metadata", optional(manifest.key_metadata.map(Value::Bytes))),
    ];
    fields.extend(has_row_ids.then(|| ("first_row_id", optional(manifest.first_row_id.map(Value::Long)))));
    record(fields)
}
