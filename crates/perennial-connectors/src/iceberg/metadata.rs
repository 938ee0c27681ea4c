//! The parts of a table's metadata that the sink needs.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::catalog::TableName;
use super::columns::ColumnNames;
use super::error::IcebergError;
use super::layout::Layout;
use super::partition::PartitionSpec;
use super::progress::COLUMNS_PROPERTY_PREFIX;
use super::schema::Schema;
use super::vended::Vended;

/// Format version 1 may lack the fields that have defaults.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Metadata {
    #[serde(skip)]
    pub(super) name: TableName,
    /// What a REST catalog says about the table's storage.
    #[serde(skip)]
    pub(super) vended: Vended,
    /// The bearer token that a REST catalog has issued for requests about this table.
    #[serde(skip)]
    pub(super) token: Option<String>,
    /// The number of the metadata file in a Hadoop catalog.
    #[serde(skip)]
    pub(super) version: u64,
    pub(super) format_version: u8,
    pub(super) table_uuid: String,
    pub(super) location: String,
    #[serde(default)]
    pub(super) last_sequence_number: i64,
    #[serde(default)]
    pub(super) next_row_id: i64,
    pub(super) last_updated_ms: i64,
    pub(super) current_schema_id: i32,
    /// Parsed on demand, because later format versions may have another form.
    pub(super) schemas: Vec<Value>,
    pub(super) default_spec_id: i32,
    pub(super) last_partition_id: Option<i32>,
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
    pub(super) fn check_supported(&self) -> Result<(), IcebergError> {
        match self.format_version {
            _ if self.properties.contains_key("encryption.key-id") => {
                Err(self.name.invalid("it is encrypted, and the sink cannot encrypt its files"))
            }
            2 | 3 => Ok(()),
            1 => Err(self
                .name
                .invalid("it has format version 1; set its property `format-version` to 2 with another engine")),
            other => Err(self.name.invalid(format!("it has format version {other}, and only 2 and 3 are supported"))),
        }
    }

    pub(super) fn has_row_ids(&self) -> bool {
        self.format_version >= 3
    }

    pub(super) fn current_snapshot_id(&self) -> Option<i64> {
        self.current_snapshot_id.filter(|id| *id != -1)
    }

    /// An update replaces the whole branch, which may have retention settings.
    pub(super) fn main_branch_at(&self, snapshot_id: i64) -> BTreeMap<String, Value> {
        let mut branch = self.refs.get("main").cloned().unwrap_or_default();
        branch.extend([("type".to_owned(), json!("branch")), ("snapshot-id".to_owned(), json!(snapshot_id))]);
        branch
    }

    /// The head of the main branch.
    pub(super) fn current_snapshot(&self) -> Result<Option<Snapshot>, IcebergError> {
        let Some(id) = self.current_snapshot_id() else { return Ok(None) };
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

    pub(super) fn schema(&self, id: i32) -> Result<Schema, IcebergError> {
        let found = self.schemas.iter().find(|schema| schema.get("schema-id") == Some(&id.into()));
        let schema = found.and_then(|schema| Schema::deserialize(schema).ok());
        schema.ok_or_else(|| self.name.invalid(format!("its schema {id} is missing or invalid")))
    }

    pub(super) fn spec(&self, id: i32) -> Option<&PartitionSpec> {
        self.partition_specs.iter().find(|spec| spec.spec_id == id)
    }

    /// The id that an unpartitioned spec has, or would get.
    pub(super) fn unpartitioned_spec_id(&self) -> i32 {
        let existing = self.partition_specs.iter().find(|spec| spec.fields.is_empty());
        let highest = self.partition_specs.iter().map(|spec| spec.spec_id).max();
        existing.map_or_else(|| highest.map_or(0, |id| id.saturating_add(1)), |spec| spec.spec_id)
    }

    pub(super) fn layout(&self, schema_id: i32, spec_id: i32) -> Result<Layout, IcebergError> {
        self.check_supported()?;
        let spec = match self.spec(spec_id) {
            Some(spec) => spec.clone(),
            None if spec_id == self.unpartitioned_spec_id() => PartitionSpec::unpartitioned(spec_id),
            None => return Err(self.name.invalid(format!("it has no partition spec {spec_id}"))),
        };
        Layout::new(&self.name, self.schema(schema_id)?, spec)
    }

    /// Each field of the current schema with each name that it has had, and all names under which jobs have written fields. Only the
    /// latter survive the removal of old schemas.
    pub(super) fn column_history(&self, current: &Schema) -> BTreeSet<(i32, String)> {
        let mut history = BTreeSet::new();
        for schema in self.schemas.iter().filter_map(|schema| Schema::deserialize(schema).ok()) {
            history.extend(schema.structs().into_iter().flatten().map(|field| (field.id, field.name.clone())));
        }
        let existing = current.field_ids();
        history.retain(|(id, _)| existing.contains(id));
        let recorded = self.properties.keys().filter(|key| key.starts_with(COLUMNS_PROPERTY_PREFIX));
        history.extend(recorded.flat_map(|key| self.recorded_columns(key)));
        history
    }

    /// Empty if the property is missing.
    pub(super) fn recorded_columns(&self, key: &str) -> ColumnNames {
        self.properties.get(key).and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }
}
