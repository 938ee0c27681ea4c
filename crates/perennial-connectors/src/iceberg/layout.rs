//! How a file is written: a schema, a partition spec, and the names by which the job knows the columns.

use serde::Deserialize;
use serde_json::json;

use super::catalog::TableName;
use super::columns::ColumnNames;
use super::error::IcebergError;
use super::parquet_schema::{self, Leaf};
use super::partition::{PartitionSpec, Partitioner};
use super::schema::Schema;

/// A schema and a partition spec that the sink can write.
pub(super) struct Layout {
    pub(super) schema: Schema,
    pub(super) spec: PartitionSpec,
    /// One for each column of a Parquet file.
    pub(super) leaves: Vec<Leaf>,
    /// One for each field of the spec.
    pub(super) partitioners: Vec<Partitioner>,
}

impl Layout {
    pub(super) fn new(table: &TableName, schema: Schema, spec: PartitionSpec) -> Result<Self, IcebergError> {
        let leaves = parquet_schema::leaves(&schema).map_err(|error| table.invalid(error))?;
        let partitioners = spec.fields.iter().map(|field| Partitioner::new(field, &leaves));
        let partitioners = partitioners.collect::<Result<_, _>>().map_err(|error| table.invalid(error))?;
        Ok(Self { schema, spec, leaves, partitioners })
    }

    /// A [`StoredLayout`].
    pub(super) fn to_json(&self, declared: &ColumnNames) -> String {
        json!({"schema": self.schema, "spec": self.spec, "declared": declared}).to_string()
    }
}

/// Checkpoints store this with their pending files, because maintenance may remove the schema and the spec from the table.
#[derive(Deserialize)]
pub(super) struct StoredLayout {
    pub(super) schema: Schema,
    pub(super) spec: PartitionSpec,
    /// Empty if the job declares no columns.
    pub(super) declared: ColumnNames,
}
