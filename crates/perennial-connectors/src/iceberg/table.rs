//! A table as a job declares it.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial::{RuntimeContext, UserError};
use serde_json::{Value, json};

use super::catalog::{self, Catalog, TableName};
use super::error::IcebergError;
use super::metadata::{Layout, Metadata};
use super::partition::{PartitionField, PartitionSpec};
use super::schema::{self, Field, Schema};
use super::storage;
use crate::http::client::parse_url;

/// A user waits for requests that are sent before the job runs.
const PLANNING_TIMEOUT: Duration = Duration::from_secs(5);

/// A table in an Iceberg REST catalog. If it is missing, the sink creates it from the declared columns, partitions and properties.
#[derive(Clone)]
pub struct IcebergTable {
    pub(super) uri: String,
    pub(super) name: TableName,
    pub(super) catalog_properties: BTreeMap<String, String>,
    /// Name, type, and whether the column is required.
    columns: Vec<(String, String, bool)>,
    /// Column and transform.
    partitions: Vec<(String, String)>,
    properties: BTreeMap<String, String>,
}

impl IcebergTable {
    /// `uri` is the catalog's address without `/v1`. Dots separate the levels of `namespace`.
    pub fn new(uri: &str, namespace: &str, name: &str) -> Self {
        Self {
            uri: uri.trim_end_matches('/').to_owned(),
            name: TableName { namespace: namespace.to_owned(), name: name.to_owned() },
            catalog_properties: BTreeMap::new(),
            columns: Vec::new(),
            partitions: Vec::new(),
            properties: BTreeMap::new(),
        }
    }

    /// Sets `warehouse`, `token`, `credential`, `scope`, `oauth2-server-uri`, `s3.endpoint`, `s3.path-style-access`,
    /// `s3.access-key-id`, `s3.secret-access-key` or `client.region`, as in Iceberg's own clients.
    pub fn with_catalog_property(mut self, key: &str, value: &str) -> Self {
        self.catalog_properties.insert(key.to_owned(), value.to_owned());
        self
    }

    /// Declares an optional column. The type is a name such as `long` or `decimal(10, 2)`, or the JSON of a nested type without ids:
    /// `{"type": "list", "element": "string"}`. An existing table must have the column, with this type or a wider one.
    pub fn with_column(mut self, name: &str, ty: &str) -> Self {
        self.columns.push((name.to_owned(), ty.to_owned(), false));
        self
    }

    /// Declares a column that is never null.
    pub fn with_required_column(mut self, name: &str, ty: &str) -> Self {
        self.columns.push((name.to_owned(), ty.to_owned(), true));
        self
    }

    /// Partitions a new table by `identity`, `year`, `month`, `day` or `hour` of a column.
    pub fn with_partition(mut self, column: &str, transform: &str) -> Self {
        self.partitions.push((column.to_owned(), transform.to_owned()));
        self
    }

    /// Sets a property of a new table.
    pub fn with_property(mut self, key: &str, value: &str) -> Self {
        self.properties.insert(key.to_owned(), value.to_owned());
        self
    }

    /// The current schema in Iceberg's JSON, if the table exists. For Perennial's SQL.
    #[doc(hidden)]
    pub fn load_schema(&self) -> Result<Option<Value>, UserError> {
        self.validate()?;
        let Some(metadata) = Catalog::new(self, PLANNING_TIMEOUT).load(&self.name)? else { return Ok(None) };
        Ok(Some(json!(self.layout(&metadata)?.schema)))
    }

    /// Whether the table exists and has records. For Perennial's SQL.
    #[doc(hidden)]
    pub fn has_records(&self) -> Result<bool, UserError> {
        self.validate()?;
        let Some(metadata) = Catalog::new(self, PLANNING_TIMEOUT).load(&self.name)? else { return Ok(false) };
        let Some(snapshot) = metadata.current_snapshot()? else { return Ok(false) };
        // Writers may omit the totals.
        Ok(snapshot.summary.get("total-records").is_none_or(|total| total != "0"))
    }

    /// Finds the mistakes that need no catalog.
    pub(super) fn validate(&self) -> Result<(), IcebergError> {
        if parse_url(&self.uri).is_none() {
            return Err(self.name.invalid("the catalog's URI must have the form https://HOST/PATH"));
        }
        let is_known = |key: &str| catalog::PROPERTIES.contains(&key) || storage::PROPERTIES.contains(&key);
        if let Some(key) = self.catalog_properties.keys().find(|key| !is_known(key)) {
            return Err(self.name.invalid(format!("the catalog property `{key}` is not supported")));
        }
        self.declared().map(drop)
    }

    /// Compares the declaration with the existing table. The catalog may be reachable only from TaskManagers.
    pub(super) fn check(&self) -> Result<(), IcebergError> {
        match Catalog::new(self, PLANNING_TIMEOUT).load(&self.name) {
            Ok(Some(metadata)) => self.layout(&metadata).map(drop),
            Ok(None) => self.creation_request().map(drop),
            Err(IcebergError::Unavailable { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Loads the table, and creates it first if it is missing.
    pub(super) fn open(&self, catalog: &mut Catalog, task: &RuntimeContext) -> Result<Metadata, IcebergError> {
        catalog::retry(task, &mut || match catalog.load(&self.name)? {
            Some(metadata) => Ok(metadata),
            None => catalog.create(&self.name, &self.creation_request()?),
        })
    }

    /// How new files of the table are written, if the declared columns fit it.
    pub(super) fn layout(&self, metadata: &Metadata) -> Result<Layout, IcebergError> {
        let layout = metadata.layout(metadata.current_schema_id, metadata.default_spec_id)?;
        if !self.columns.is_empty() {
            schema::check_fields(&self.declared()?.schema.fields, &layout.schema.fields, "")
                .map_err(|misfit| self.name.invalid(misfit))?;
        }
        Ok(layout)
    }

    fn declared(&self) -> Result<Layout, IcebergError> {
        let field = |(name, ty, required): &(String, String, bool)| {
            let invalid = || self.name.invalid(format!("the column `{name}` has an unsupported type: {ty}"));
            Ok(Field { id: 0, name: name.clone(), required: *required, ty: schema::parse(ty).ok_or_else(invalid)? })
        };
        let schema = Schema::with_new_ids(self.columns.iter().map(field).collect::<Result<_, IcebergError>>()?);
        let mut fields = Vec::new();
        for ((column, transform), field_id) in self.partitions.iter().zip(1000..) {
            let source = schema.fields.iter().find(|field| field.name == *column);
            let source =
                source.ok_or_else(|| self.name.invalid(format!("the partition column `{column}` is not declared")))?;
            let name = if transform == "identity" { column.clone() } else { format!("{column}_{transform}") };
            fields.push(PartitionField { source_id: source.id, field_id, name, transform: transform.clone() });
        }
        Layout::new(&self.name, schema, PartitionSpec { spec_id: 0, fields })
    }

    fn creation_request(&self) -> Result<Value, IcebergError> {
        if self.columns.is_empty() {
            return Err(self.name.invalid("it does not exist; create it, or declare its columns with `with_column`"));
        }
        let Layout { schema, spec, .. } = self.declared()?;
        let mut properties = self.properties.clone();
        properties.insert("format-version".to_owned(), "2".to_owned());
        Ok(
            json!({"name": self.name.name, "schema": schema, "partition-spec": spec, "properties": properties, "stage-create": false}),
        )
    }
}
