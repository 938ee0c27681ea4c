//! A table as a job declares it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use perennial::{RuntimeContext, UserError};
use perennial_types::config::Misspelling;
use serde_json::{Value, json};

use super::catalog::{self, Catalog, HadoopCatalog, NewTable, RestCatalog, TableName};
use super::columns::{self, ColumnNames, Mismatch};
use super::error::IcebergError;
use super::layout::Layout;
use super::metadata::Metadata;
use super::partition::{PartitionField, PartitionSpec};
use super::properties::{self, TABLE_WIDE_DELETES, UPSERT_ENABLED};
use super::schema::{self, Field, Primitive, Schema, Type};
use super::storage::{self, Storage};
use super::vended::{self, REMOTE_SIGNING, SSE_TYPE, Vended};
use crate::http::client::parse_url;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// A user waits for requests that are sent before the job runs.
const PLANNING_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
enum CatalogKind {
    Rest { uri: String },
    Hadoop { warehouse: String },
}

/// A table in an Iceberg catalog. If it is missing, the sink creates it from the declared columns, partitions and properties.
#[derive(Clone)]
pub struct IcebergTable {
    catalog: CatalogKind,
    pub(super) name: TableName,
    catalog_properties: BTreeMap<String, String>,
    /// Name, type, and whether the column is required.
    columns: Vec<(String, String, bool)>,
    /// Column and transform.
    partitions: Vec<(String, String)>,
    properties: BTreeMap<String, String>,
    primary_key: Vec<String>,
    /// Whether the sink replaces and deletes rows by the primary key. `None` if the job appends without having been asked to.
    upserts: Option<bool>,
}

impl IcebergTable {
    /// The beginnings of the storage settings that are refused, and what to do instead. For Perennial's SQL.
    #[doc(hidden)]
    pub const REFUSED_SETTINGS: [(&str, &str); 2] = vended::REFUSED;

    /// A table in a REST catalog. `uri` is the catalog's address without `/v1`. Dots separate the levels of `namespace`.
    pub fn new(uri: &str, namespace: &str, name: &str) -> Self {
        Self {
            catalog: CatalogKind::Rest { uri: uri.trim_end_matches('/').to_owned() },
            name: TableName { namespace: namespace.to_owned(), name: name.to_owned() },
            catalog_properties: BTreeMap::new(),
            columns: Vec::new(),
            partitions: Vec::new(),
            properties: BTreeMap::new(),
            primary_key: Vec::new(),
            upserts: None,
        }
    }

    /// A table in a Hadoop catalog. `warehouse` is a directory that all TaskManagers share, or a location in S3.
    pub fn in_hadoop_catalog(warehouse: &str, namespace: &str, name: &str) -> Self {
        let catalog = CatalogKind::Hadoop { warehouse: warehouse.trim_end_matches('/').to_owned() };
        Self { catalog, ..Self::new("", namespace, name) }
    }

    /// Sets `warehouse`, `prefix`, `header.NAME`, `token`, `credential`, `scope`, `audience`, `resource`, `oauth2-server-uri`,
    /// `s3.endpoint`, `s3.path-style-access`, `s3.access-key-id`, `s3.secret-access-key`, `s3.session-token`, `s3.region` or
    /// `client.region`, as in Iceberg's own clients. `s3.remote-signing-enabled` can only be `false`, and `s3.sse.type` only `none`.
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

    /// Partitions a new table by `identity`, `year`, `month`, `day`, `hour`, `bucket[N]` or `truncate[N]` of a column.
    pub fn with_partition(mut self, column: &str, transform: &str) -> Self {
        self.partitions.push((column.to_owned(), transform.to_owned()));
        self
    }

    /// Sets a property of a new table, such as `format-version`. With `write.upsert.enabled` set to `false`, the sink also appends to
    /// an existing table that asks for upserts.
    pub fn with_property(mut self, key: &str, value: &str) -> Self {
        if key == UPSERT_ENABLED && value.eq_ignore_ascii_case("false") {
            self.upserts = Some(false);
        }
        self.properties.insert(key.to_owned(), value.to_owned());
        self
    }

    /// The property that a key is a misspelling of. Users may store any other key, also in the namespace `security`. For
    /// Perennial's SQL.
    #[doc(hidden)]
    pub fn intended_property(key: &str) -> Option<&'static str> {
        match Misspelling::find(key, properties::EFFECTIVE)? {
            Misspelling::Of(intended) if intended != key => Some(intended),
            Misspelling::Of(_) | Misspelling::Security => None,
        }
    }

    /// Names the declared columns that identify a row. For Perennial's SQL.
    #[doc(hidden)]
    pub fn with_primary_key(self, primary_key: Vec<String>) -> Self {
        Self { primary_key, ..self }
    }

    /// Overrides the table's `write.upsert.enabled`. Upserts must be partitioned by the primary key. For Perennial's SQL.
    #[doc(hidden)]
    pub fn with_upserts(self, upserts: bool) -> Self {
        Self { upserts: Some(upserts), ..self }
    }

    /// The current schema in Iceberg's JSON, and the table's `write.upsert.enabled`, if it exists. For Perennial's SQL.
    #[doc(hidden)]
    pub fn load_schema(&self) -> Result<Option<(Value, Option<bool>)>, UserError> {
        let Some(metadata) = self.planning_catalog()?.load(&self.name)? else { return Ok(None) };
        Ok(Some((json!(metadata.schema(metadata.current_schema_id)?), properties::expects_upserts(&metadata))))
    }

    /// Whether the table exists and has records. For Perennial's SQL.
    #[doc(hidden)]
    pub fn has_records(&self) -> Result<bool, UserError> {
        let Some(metadata) = self.planning_catalog()?.load(&self.name)? else { return Ok(false) };
        let Some(snapshot) = metadata.current_snapshot()? else { return Ok(false) };
        // Writers may omit the totals.
        Ok(snapshot.summary.get("total-records").is_none_or(|total| total != "0"))
    }

    /// Creates the table unless it exists. For Perennial's SQL.
    #[doc(hidden)]
    pub fn create_if_missing(&self) -> Result<(), UserError> {
        Ok(self.load_or_create(&mut *self.planning_catalog()?).map(drop)?)
    }

    pub(super) fn has_upserts(&self) -> bool {
        self.upserts == Some(true)
    }

    pub(super) fn declares_table_wide_deletes(&self) -> bool {
        self.properties.get(TABLE_WIDE_DELETES).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Does no I/O.
    pub(super) fn catalog(&self, task: &RuntimeContext) -> Box<dyn Catalog> {
        self.connect(task.config(), REQUEST_TIMEOUT)
    }

    /// For the client or the JobManager, which do not have the TaskManagers' settings.
    fn planning_catalog(&self) -> Result<Box<dyn Catalog>, IcebergError> {
        self.validate()?;
        let is_in_s3 = matches!(&self.catalog, CatalogKind::Hadoop { warehouse } if storage::is_in_s3(warehouse));
        if is_in_s3 && !self.catalog_properties.contains_key(storage::ACCESS_KEY) {
            let problem =
                format!("without the option `{}`, only TaskManagers can reach its warehouse", storage::ACCESS_KEY);
            return Err(IcebergError::Unavailable { action: format!("load the table `{}`", self.name), problem });
        }
        Ok(self.connect(&BTreeMap::new(), PLANNING_TIMEOUT))
    }

    fn connect(&self, process: &BTreeMap<String, String>, timeout: Duration) -> Box<dyn Catalog> {
        match &self.catalog {
            CatalogKind::Rest { uri } => Box::new(RestCatalog::new(uri, &self.catalog_properties, timeout)),
            CatalogKind::Hadoop { warehouse } => {
                let storage = Storage::new(&self.catalog_properties, &Vended::default(), process);
                Box::new(HadoopCatalog::new(warehouse, storage))
            }
        }
    }

    pub(super) fn storage(&self, metadata: &Metadata, task: &RuntimeContext) -> Storage {
        Storage::new(&self.catalog_properties, &metadata.vended, task.config())
    }

    /// Finds the mistakes that need no catalog.
    pub(super) fn validate(&self) -> Result<(), IcebergError> {
        let mut directories = self.name.namespace.split('.').chain([self.name.name.as_str()]);
        match &self.catalog {
            CatalogKind::Rest { uri } if parse_url(uri).is_none() => {
                return Err(self.name.invalid("the catalog's URI must have the form https://HOST/PATH"));
            }
            CatalogKind::Hadoop { .. }
                if directories.any(|name| name.contains('/') || ["", ".", ".."].contains(&name)) =>
            {
                return Err(self
                    .name
                    .invalid("in a Hadoop catalog, each part of its name must be a valid directory name"));
            }
            CatalogKind::Hadoop { warehouse } => self.check_location(warehouse)?,
            CatalogKind::Rest { .. } => {}
        }
        let is_known = |key: &str, value: &str| match key {
            SSE_TYPE => value.eq_ignore_ascii_case("none"),
            REMOTE_SIGNING => value.eq_ignore_ascii_case("false"),
            _ => catalog::is_property(key, value) || storage::PROPERTIES.contains(&key),
        };
        if let Some((key, _)) = self.catalog_properties.iter().find(|(key, value)| !is_known(key, value)) {
            return Err(self.name.invalid(format!("the catalog property `{key}` is not supported")));
        }
        if let Some((key, intended)) = self.properties.keys().find_map(|key| Some((key, Self::intended_property(key)?)))
        {
            return Err(self.name.invalid(format!("there is no property `{key}`; did you mean `{intended}`?")));
        }
        self.declared().map(drop)
    }

    fn check_location(&self, location: &str) -> Result<(), IcebergError> {
        if storage::supports(location) {
            return Ok(());
        }
        Err(self.name.invalid(format!("its location {location} is not supported; {}", storage::LOCATION_HINT)))
    }

    /// Only a task knows whether its process has keys.
    pub(super) fn check_signing(&self, metadata: &Metadata, task: &RuntimeContext) -> Result<(), IcebergError> {
        let options = &self.catalog_properties;
        let signs_itself = options.contains_key(REMOTE_SIGNING) || storage::has_own_keys(options, task.config());
        if signs_itself || !metadata.vended.needs_remote_signing() || !storage::is_in_s3(&metadata.directory("data")) {
            return Ok(());
        }
        Err(self.name.invalid(format!(
            "its catalog asks for remote signing (`{REMOTE_SIGNING}`), which is not supported. Let the catalog vend \
             credentials, or set `{}`. To use the credentials of the TaskManagers' environment, set `{REMOTE_SIGNING}` to false",
            storage::ACCESS_KEY
        )))
    }

    /// Compares the declaration with the existing table. The catalog may be reachable only from TaskManagers.
    pub(super) fn check(&self) -> Result<(), IcebergError> {
        match self.planning_catalog().and_then(|mut catalog| catalog.load(&self.name)) {
            Ok(Some(metadata)) => self.layout(&metadata).map(drop),
            Ok(None) => self.definition().map(drop),
            Err(IcebergError::Unavailable { .. } | IcebergError::Storage { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Loads the table, and creates it first if it is missing.
    pub(super) fn open(&self, catalog: &mut dyn Catalog, task: &RuntimeContext) -> Result<Metadata, IcebergError> {
        catalog::retry(task, &mut || self.load_or_create(catalog))
    }

    fn load_or_create(&self, catalog: &mut dyn Catalog) -> Result<Metadata, IcebergError> {
        match catalog.load(&self.name)? {
            Some(metadata) => Ok(metadata),
            None => catalog.create(&self.name, &self.definition()?),
        }
    }

    /// How new files of the table are written, and the field id of each declared column, if the job fits the table.
    pub(super) fn layout(&self, metadata: &Metadata) -> Result<(Layout, ColumnNames), IcebergError> {
        let layout = metadata.layout(metadata.current_schema_id, metadata.default_spec_id)?;
        self.check_location(&metadata.directory("data"))?;
        if let Some((key, remedy)) =
            metadata.vended.refused(&self.catalog_properties).filter(|_| storage::is_in_s3(&metadata.directory("data")))
        {
            return Err(self
                .name
                .invalid(format!("its catalog sends the setting `{key}`, which is not supported; {remedy}")));
        }
        let mut fields = layout.schema.structs().into_iter().flatten();
        let names = match fields.find(|field| field.required && !field.ty.is_writable()) {
            Some(field) => Err(Mismatch::Missing(field.name.clone())),
            None if self.columns.is_empty() => Ok(ColumnNames::new()),
            None => columns::resolve(
                &self.declared()?.schema.fields,
                &layout.schema,
                &metadata.column_history(&layout.schema),
            ),
        };
        let names = names.map_err(|mismatch| self.name.invalid(mismatch))?;
        let has_key = !layout.schema.identifier_field_ids.is_empty();
        if self.upserts.is_none() && has_key && properties::expects_upserts(metadata) == Some(true) {
            return Err(self.name.invalid(format!(
                "its property `{UPSERT_ENABLED}` asks for upserts, and appending would duplicate keys. In SQL, declare its PRIMARY KEY \
                 and '{UPSERT_ENABLED}' = 'true'. To append anyway, declare that property as false"
            )));
        }
        self.upsert_key(&layout.schema, &names)?;
        Ok((layout, names))
    }

    /// The field ids by which rows are replaced. `None` if the sink appends.
    pub(super) fn upsert_key(&self, schema: &Schema, names: &ColumnNames) -> Result<Option<Vec<i32>>, IcebergError> {
        if !self.has_upserts() {
            return Ok(None);
        }
        let is_key = |field: &&Field| names.get(&field.id).is_some_and(|name| self.primary_key.contains(name));
        let key = Vec::from_iter(schema.fields.iter().filter(is_key).map(|field| field.id));
        let identifiers = &schema.identifier_field_ids;
        if !identifiers.is_empty() && BTreeSet::from_iter(identifiers) != BTreeSet::from_iter(&key) {
            let fields = schema.structs().into_iter().flatten().filter(|field| identifiers.contains(&field.id));
            let names = Vec::from_iter(fields.map(|field| field.name.as_str())).join(", ");
            return Err(self
                .name
                .invalid(format!("its identifier fields are ({names}); declare them as the PRIMARY KEY")));
        }
        Ok(Some(key))
    }

    fn declared(&self) -> Result<Layout, IcebergError> {
        let field = |(name, ty, required): &(String, String, bool)| {
            let invalid = || self.name.invalid(format!("the column `{name}` has an unsupported type: {ty}"));
            let ty = schema::parse(ty).ok_or_else(invalid)?;
            Ok(Field { id: 0, name: name.clone(), required: *required, ty, initial_default: None, write_default: None })
        };
        let mut schema = Schema::with_new_ids(self.columns.iter().map(field).collect::<Result<_, IcebergError>>()?);
        schema.identifier_field_ids = self.identifier_field_ids(&schema)?;
        let mut fields = Vec::new();
        for ((column, transform), field_id) in self.partitions.iter().zip(1000..) {
            let source = schema.fields.iter().find(|field| field.name == *column);
            let source =
                source.ok_or_else(|| self.name.invalid(format!("the partition column `{column}` is not declared")))?;
            let name = match transform.split('[').next().unwrap_or_default() {
                "identity" => column.clone(),
                "truncate" => format!("{column}_trunc"),
                other => format!("{column}_{other}"),
            };
            fields.push(PartitionField { source_id: source.id, field_id, name, transform: transform.clone() });
        }
        Layout::new(&self.name, schema, PartitionSpec { spec_id: 0, fields })
    }

    /// A sink that appends does not use its key, so it omits one that Iceberg does not allow.
    fn identifier_field_ids(&self, schema: &Schema) -> Result<Vec<i32>, IcebergError> {
        let key = Vec::from_iter(schema.fields.iter().filter(|field| self.primary_key.contains(&field.name)));
        let is_allowed =
            |ty: &Type| matches!(ty, Type::Primitive(ty) if !matches!(ty, Primitive::Float | Primitive::Double));
        match key.iter().find(|field| !is_allowed(&field.ty)) {
            None => Ok(key.iter().map(|field| field.id).collect()),
            Some(Field { name, ty, .. }) if self.has_upserts() => Err(self.name.invalid(format!(
                "the key column `{name}` has the type {ty}, and Iceberg allows neither floating-point nor nested keys; cast it to a \
                 decimal or a string, or append rows with '{UPSERT_ENABLED}' = 'false'"
            ))),
            Some(_) => Ok(Vec::new()),
        }
    }

    fn definition(&self) -> Result<NewTable, IcebergError> {
        if self.columns.is_empty() {
            return Err(self.name.invalid("it does not exist; create it, or declare its columns with `with_column`"));
        }
        let mut properties = self.properties.clone();
        let format_version =
            if properties.remove("format-version").is_some_and(|version| version == "3") { 3 } else { 2 };
        Ok(NewTable { layout: self.declared()?, format_version, properties })
    }
}
