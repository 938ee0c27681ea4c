//! The parts of a table's metadata that an append needs.

use std::collections::BTreeMap;

use parquet::schema::types::TypePtr;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::catalog::TableName;
use super::error::IcebergError;
use super::parquet_schema::{self, Leaf};
use super::partition::{PartitionSpec, Partitioner};
use super::schema::Schema;

/// Format version 1 may lack the fields that have defaults.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Metadata {
    #[serde(skip)]
    pub(super) name: TableName,
    pub(super) format_version: u8,
    pub(super) table_uuid: String,
    pub(super) location: String,
    #[serde(default)]
    pub(super) last_sequence_number: i64,
    pub(super) last_updated_ms: i64,
    pub(super) current_schema_id: i32,
    /// Parsed on demand, because later format versions have other types.
    pub(super) schemas: Vec<Value>,
    pub(super) default_spec_id: i32,
    pub(super) partition_specs: Vec<PartitionSpec>,
    #[serde(default)]
    pub(super) properties: BTreeMap<String, String>,
    pub(super) current_snapshot_id: Option<i64>,
    #[serde(default)]
    pub(super) refs: BTreeMap<String, BTreeMap<String, Value>>,
    /// Parsed on demand, because there may be thousands.
    #[serde(default)]
    pub(super) snapshots: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Snapshot {
    pub(super) snapshot_id: i64,
    pub(super) manifest_list: String,
    #[serde(default)]
    pub(super) summary: BTreeMap<String, String>,
}

impl Metadata {
    /// The head of the main branch.
    pub(super) fn current_snapshot(&self) -> Result<Option<Snapshot>, IcebergError> {
        let Some(id) = self.current_snapshot_id.filter(|id| *id != -1) else { return Ok(None) };
        let mut snapshots =
            self.snapshots.iter().rev().filter_map(|text| serde_json::from_str::<Snapshot>(text.get()).ok());
        let current = snapshots.find(|snapshot| snapshot.snapshot_id == id);
        current.map(Some).ok_or_else(|| self.name.invalid(format!("its current snapshot {id} has no manifest list")))
    }

    /// Where new files of a kind, `data` or `metadata`, are stored.
    pub(super) fn directory(&self, kind: &str) -> String {
        match self.properties.get(&format!("write.{kind}.path")) {
            Some(path) => path.trim_end_matches('/').to_owned(),
            None => format!("{}/{kind}", self.location.trim_end_matches('/')),
        }
    }

    /// The current schema replaces one that was removed with its snapshots: it can read all older files.
    pub(super) fn layout(&self, schema_id: i32, spec_id: i32) -> Result<Layout, IcebergError> {
        if self.format_version != 2 {
            return Err(self
                .name
                .invalid(format!("it has format version {}, and only version 2 is supported", self.format_version)));
        }
        let find = |id: i32| self.schemas.iter().find(|schema| schema.get("schema-id") == Some(&id.into()));
        let schema =
            find(schema_id).or(find(self.current_schema_id)).and_then(|schema| Schema::deserialize(schema).ok());
        let schema = schema.ok_or_else(|| self.name.invalid("its schema is not valid for format version 2"))?;
        let spec = self.partition_specs.iter().find(|spec| spec.spec_id == spec_id);
        let spec = spec.ok_or_else(|| self.name.invalid(format!("its partition spec {spec_id} was removed")))?;
        Layout::new(&self.name, schema, spec.clone())
    }
}

/// A schema and a partition spec that the sink can write.
pub(super) struct Layout {
    pub(super) schema: Schema,
    pub(super) spec: PartitionSpec,
    pub(super) parquet: TypePtr,
    /// One for each column of a Parquet file.
    pub(super) leaves: Vec<Leaf>,
    /// One for each field of the spec.
    pub(super) partitioners: Vec<Partitioner>,
}

impl Layout {
    pub(super) fn new(table: &TableName, schema: Schema, spec: PartitionSpec) -> Result<Self, IcebergError> {
        let (parquet, leaves) = parquet_schema::of(&schema).map_err(|error| table.invalid(error))?;
        let partitioners = spec.fields.iter().map(|field| Partitioner::new(field, &leaves));
        let partitioners = partitioners.collect::<Result<_, _>>().map_err(|error| table.invalid(error))?;
        Ok(Self { schema, spec, parquet, leaves, partitioners })
    }
}
