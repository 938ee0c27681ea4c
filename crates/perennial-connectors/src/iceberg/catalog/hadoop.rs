//! Iceberg's `hadoop` catalog: a table is a directory, and a commit creates its next file `metadata/vN.metadata.json`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{Catalog, Commit, NewTable, TableName};
use crate::clock::now_ms;
use crate::iceberg::error::IcebergError;
use crate::iceberg::metadata::Metadata;
use crate::iceberg::storage::Storage;
use crate::iceberg::{properties, unique_name};

const VERSION_HINT: &str = "version-hint.text";

/// The highest partition field id of a table that has never had partitions.
const NO_PARTITION_ID: i32 = 999;

pub(in crate::iceberg) struct HadoopCatalog {
    warehouse: String,
    storage: Storage,
}

/// The fields of a metadata file that a commit extends. All others are kept as they are.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Document {
    partition_specs: Vec<Value>,
    #[serde(default)]
    properties: BTreeMap<String, String>,
    #[serde(default)]
    refs: BTreeMap<String, Value>,
    #[serde(default)]
    snapshots: Vec<Value>,
    #[serde(default)]
    snapshot_log: Vec<Value>,
    #[serde(default)]
    metadata_log: Vec<Value>,
    #[serde(flatten)]
    others: BTreeMap<String, Value>,
}

impl HadoopCatalog {
    pub(in crate::iceberg) fn new(warehouse: &str, storage: Storage) -> Self {
        Self { warehouse: warehouse.to_owned(), storage }
    }

    fn location(&self, table: &TableName) -> String {
        format!("{}/{}/{}", self.warehouse, table.namespace.replace('.', "/"), table.name)
    }

    fn file(&self, table: &TableName, name: &str) -> String {
        format!("{}/metadata/{name}", self.location(table))
    }

    fn version_file(&self, table: &TableName, version: u64) -> String {
        self.file(table, &format!("v{version}.metadata.json"))
    }

    /// A compressed file of the same version has another name, so a commit would not conflict with it.
    fn has_version(&self, table: &TableName, version: u64) -> Result<bool, IcebergError> {
        if self.storage.size(&self.file(table, &format!("v{version}.gz.metadata.json")))?.is_some() {
            return Err(compressed(table));
        }
        Ok(self.storage.size(&self.version_file(table, version))?.is_some())
    }

    /// 0 if there is no table. The hint may be outdated, and is missing while Iceberg's Java library replaces it.
    fn newest_version(&self, table: &TableName) -> Result<u64, IcebergError> {
        let hint = self.storage.read(&self.file(table, VERSION_HINT)).ok();
        let mut version = match hint.and_then(|bytes| String::from_utf8(bytes).ok()?.trim().parse().ok()) {
            Some(version) if self.has_version(table, version)? => version,
            _ => {
                let names = self.storage.list(&self.file(table, "v"))?;
                let version = |name: &String| name.strip_prefix('v')?.split_once('.')?.0.parse::<u64>().ok();
                names.iter().filter_map(version).max().map_or(0, |newest| newest.saturating_sub(1))
            }
        };
        while self.has_version(table, version.saturating_add(1))? {
            version = version.saturating_add(1);
        }
        Ok(version)
    }

    fn publish(&self, table: &TableName, version: u64, document: &Value) -> Result<(), IcebergError> {
        self.storage.create(&self.version_file(table, version), document.to_string().into())?;
        if let Err(error) = self.storage.replace(&self.file(table, VERSION_HINT), version.to_string().into()) {
            tracing::warn!(%table, %error, "cannot update the version hint of an Iceberg table");
        }
        Ok(())
    }
}

impl Catalog for HadoopCatalog {
    fn load(&mut self, table: &TableName) -> Result<Option<Metadata>, IcebergError> {
        let version = self.newest_version(table)?;
        if version == 0 {
            return Ok(None);
        }
        let metadata = parse(table, &self.storage.read(&self.version_file(table, version))?)?;
        Ok(Some(Metadata { name: table.clone(), version, ..metadata }))
    }

    fn create(&mut self, table: &TableName, definition: &NewTable) -> Result<Metadata, IcebergError> {
        let NewTable { layout, format_version, properties } = definition;
        if properties.get("write.metadata.compression-codec").is_some_and(|codec| !codec.eq_ignore_ascii_case("none")) {
            return Err(compressed(table));
        }
        let last_partition_id = layout.spec.fields.iter().map(|field| field.field_id).max();
        let mut document = BTreeMap::from([
            ("format-version", json!(format_version)),
            ("table-uuid", json!(random_uuid()?)),
            ("location", json!(self.location(table))),
            ("last-sequence-number", json!(0)),
            ("last-updated-ms", json!(now_ms())),
            ("last-column-id", json!(layout.leaves.iter().map(|leaf| leaf.id).max())),
            ("current-schema-id", json!(layout.schema.schema_id)),
            ("schemas", json!([layout.schema])),
            ("default-spec-id", json!(layout.spec.spec_id)),
            ("partition-specs", json!([layout.spec])),
            ("last-partition-id", json!(last_partition_id.unwrap_or(NO_PARTITION_ID))),
            ("default-sort-order-id", json!(0)),
            ("sort-orders", json!([{"order-id": 0, "fields": []}])),
            ("properties", json!(properties)),
            ("snapshots", json!([])),
        ]);
        document.extend((*format_version >= 3).then(|| ("next-row-id", json!(0))));
        let document = json!(document);
        self.publish(table, 1, &document)?;
        Ok(Metadata { name: table.clone(), version: 1, ..parse(table, document.to_string().as_bytes())? })
    }

    fn commit(&mut self, base: &Metadata, commit: &Commit) -> Result<(), IcebergError> {
        // Old versions may be deleted. Reading the base again ensures that its successor has not been deleted too.
        let (table, base_file) = (&base.name, self.version_file(&base.name, base.version));
        let mut document: Document = parse(table, &self.storage.read(&base_file)?)?;
        if document.others.get("table-uuid") != Some(&json!(base.table_uuid)) {
            return Err(IcebergError::Diverged(table.to_string()));
        }
        document.apply(base, commit);
        document.metadata_log.push(json!({"timestamp-ms": base.last_updated_ms, "metadata-file": base_file}));
        let excess = document.metadata_log.len().saturating_sub(properties::previous_versions_max(base));
        let expired = Vec::from_iter(document.metadata_log.drain(..excess));
        self.publish(table, base.version.saturating_add(1), &json!(document))?;
        if properties::deletes_old_metadata(base) {
            for location in expired.iter().filter_map(|entry| entry.get("metadata-file")?.as_str()) {
                if let Err(error) = self.storage.remove(location) {
                    tracing::warn!(%table, %error, "cannot delete an old metadata file of an Iceberg table");
                }
            }
        }
        Ok(())
    }
}

impl Document {
    fn apply(&mut self, base: &Metadata, commit: &Commit) {
        if let Some(id) = commit.unpartitioned_spec.filter(|id| base.spec(*id).is_none()) {
            self.partition_specs.push(json!({"spec-id": id, "fields": []}));
        }
        self.snapshots.extend(commit.snapshots.iter().cloned());
        self.refs.insert("main".to_owned(), json!(base.main_branch_at(commit.head)));
        self.properties.extend(commit.properties.clone());
        let last = |key: &str| commit.snapshots.last()?.get(key)?.as_i64();
        self.snapshot_log.push(json!({"timestamp-ms": last("timestamp-ms"), "snapshot-id": commit.head}));
        for (key, value) in [
            ("current-snapshot-id", Some(commit.head)),
            ("last-sequence-number", last("sequence-number")),
            ("last-updated-ms", last("timestamp-ms")),
            ("next-row-id", last("first-row-id").zip(last("added-rows")).map(|(first, rows)| first + rows)),
        ] {
            self.others.extend(value.map(|value| (key.to_owned(), json!(value))));
        }
    }
}

fn compressed(table: &TableName) -> IcebergError {
    table.invalid("its metadata files are compressed, which only a REST catalog supports")
}

/// A file that another engine is still writing is invalid too, so the load is repeated.
fn parse<'a, T: Deserialize<'a>>(table: &TableName, bytes: &'a [u8]) -> Result<T, IcebergError> {
    serde_json::from_slice(bytes).map_err(|error| IcebergError::Unavailable {
        action: format!("load the table `{table}`"),
        problem: format!("its metadata file is invalid: {error}"),
    })
}

fn random_uuid() -> Result<String, IcebergError> {
    let mut text = unique_name()?;
    [20, 16, 12, 8].into_iter().for_each(|position| text.insert(position, '-'));
    Ok(text)
}
