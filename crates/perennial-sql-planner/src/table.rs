//! Tables as `CREATE TABLE` declares them, and what the planner needs to know about their connectors.

use std::time::Duration;

use perennial_sql_expr::{DataType, Expr, Field};
use perennial_types::config::Misspelling;

use crate::{Span, SqlError};

/// The Kafka sink's default of `transaction.timeout.ms`.
pub(crate) const KAFKA_TRANSACTION_TIMEOUT: Duration = Duration::from_secs(900);

/// The option by which one changelog overrides [the session's](crate::session::options::REPEATED_CHANGES).
pub const TABLE_REPEATS_CHANGES: &str = "scan.cdc-events-duplicate";

/// Separates the declared topic of a rebuilt materialized table from its generation.
pub const TOPIC_GENERATION: &str = "-generation-";

/// A declared table, with `LIKE` and `OPTIONS` hints applied.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Table {
    /// Without catalog and database.
    pub name: String,
    /// Its database.
    pub database: String,
    /// Of the name in its declaration.
    pub span: Span,
    /// In declared order.
    pub columns: Vec<Column>,
    /// Empty if it has none.
    pub primary_key: Vec<usize>,
    /// The columns of `PARTITIONED BY`.
    pub partitioned_by: Vec<usize>,
    /// Its `WATERMARK FOR`.
    pub watermark: Option<Watermark>,
    /// Its `WITH`, each key once.
    pub options: Vec<TableOption>,
}

/// A column of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Column {
    /// Case-sensitive.
    pub name: String,
    /// Declared, or that of its expression.
    pub ty: DataType,
    /// Declared `NOT NULL`, or part of the primary key.
    pub not_null: bool,
    /// Where its values come from.
    pub kind: ColumnKind,
    /// Of the name.
    pub span: Span,
}

/// Where the values of a column come from.
#[derive(Clone, Debug, PartialEq)]
pub enum ColumnKind {
    /// The format, or a partition directory.
    Physical,
    /// The connector.
    Metadata {
        /// Such as `timestamp`.
        key: String,
        /// Read, but not written.
        is_virtual: bool,
    },
    /// An expression over the table's columns that are not computed.
    Computed(Expr),
}

/// Event time of a table.
#[derive(Clone, Debug, PartialEq)]
pub struct Watermark {
    /// The time attribute.
    pub column: usize,
    /// Over the table's columns that are not computed.
    pub expr: Expr,
}

/// One `'key' = 'value'`.
#[derive(Clone, Debug, PartialEq)]
pub struct TableOption {
    /// Without quotes.
    pub key: String,
    /// Without quotes. May be a secret.
    pub value: String,
    /// Of the key.
    pub key_span: Span,
    /// Of the value.
    pub value_span: Span,
}

impl TableOption {
    /// An option that no statement spells out.
    pub fn implied(key: &str, value: &str) -> Self {
        Self { key: key.to_owned(), value: value.to_owned(), key_span: Span::default(), value_span: Span::default() }
    }
}

impl Table {
    /// The names and types of all its columns.
    pub fn fields(&self) -> Vec<Field> {
        self.columns.iter().map(|column| Field::new(&column.name, column.ty.clone())).collect()
    }

    /// Whether its connector reads a database's snapshot and log.
    pub fn is_captured(&self) -> bool {
        self.option("connector").is_some_and(|option| option.value.ends_with("-cdc"))
    }

    /// Whether it is captured from its snapshot on, so that each retraction has its row.
    pub fn is_captured_in_full(&self) -> bool {
        self.is_captured()
            && self.option("scan.startup.mode").is_none_or(|mode| mode.value.eq_ignore_ascii_case("initial"))
    }

    /// The replication slot that reading it advances, with its server.
    pub fn replication_slot(&self) -> Option<String> {
        let option = |key| self.option(key).map(|option| option.value.as_str());
        let reads_log = option("scan.startup.mode").is_none_or(|mode| !mode.eq_ignore_ascii_case("snapshot"));
        reads_log.then_some(format!(
            "{}:{}/{}",
            option("hostname")?,
            option("port").unwrap_or("5432"),
            option("slot.name")?
        ))
    }

    /// The columns that a sink needs to find the row that a retraction removes: the primary key, and those that name an index.
    pub(crate) fn locating_columns(&self) -> impl Iterator<Item = usize> {
        let placeholders = self.option("index").into_iter().flat_map(|option| option.value.split('{').skip(1));
        let names = placeholders.filter_map(|placeholder| placeholder.split(['|', '}']).next());
        let in_index = names.filter_map(|name| self.columns.iter().position(|column| column.name == name.trim()));
        self.primary_key.iter().copied().chain(in_index)
    }

    /// The option with this key.
    pub fn option(&self, key: &str) -> Option<&TableOption> {
        self.options.iter().find(|option| option.key == key)
    }
}

/// The supported types of Iceberg catalogs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IcebergCatalog {
    /// A server with Iceberg's REST API.
    Rest,
    /// A directory for each table.
    Hadoop,
}

impl IcebergCatalog {
    /// Refuses other types. Flink's default is Hive.
    pub fn of(options: &[TableOption], at: Span) -> Result<Self, SqlError> {
        let chosen =
            ["catalog-impl", "catalog-type"].iter().find_map(|key| options.iter().find(|option| option.key == *key));
        let (name, at) = chosen.map_or(("hive", at), |option| (&option.value, option.value_span));
        match name.to_ascii_lowercase().as_str() {
            "rest" | "org.apache.iceberg.rest.restcatalog" => Ok(Self::Rest),
            "hadoop" | "org.apache.iceberg.hadoop.hadoopcatalog" => Ok(Self::Hadoop),
            _ => Err(SqlError::unsupported(at, format!("the Iceberg catalog type `{name}`")).hint(
                "use 'catalog-type' = 'rest' with the 'uri' of a REST server for this catalog, or 'hadoop' with a 'warehouse'",
            )),
        }
    }
}

/// What a catalog says about an existing Iceberg table.
pub struct IcebergSchema {
    /// In the table's order.
    pub columns: Vec<Field>,
    /// The names of its identifier fields.
    pub primary_key: Vec<String>,
    /// The options by which it asks for upserts, if it does.
    pub options: Vec<(String, String)>,
}

/// The kinds of changes in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Changes {
    /// Only `+I`.
    InsertOnly,
    /// By primary key: `+I` and `+U` replace the key's row, `-D` and `-U` remove it and may carry only the key.
    Upsert,
    /// `+I` and `+U` add a row; `-U` and `-D` remove an equal one that was added before.
    Retract,
}

/// Validates a table's options for one use. Only the methods that ask a server do I/O.
pub trait Connectors {
    /// The changes that reading it gives.
    fn source(&self, table: &Table) -> Result<Changes, SqlError>;

    /// The table as batch mode reads it: with the options that end its input. An error if its input cannot end.
    fn bounded(&self, table: &Table) -> Result<Table, SqlError> {
        Ok(table.clone())
    }

    /// The changes that it accepts.
    fn sink(&self, table: &Table) -> Result<Changes, SqlError>;

    /// Checks that it can be the right side of a lookup join.
    fn lookup(&self, table: &Table) -> Result<(), SqlError>;

    /// Asks an Iceberg catalog about a table of which only the options are known. `None` if it has no such table.
    fn iceberg_schema(&self, _table: &Table) -> Result<Option<IcebergSchema>, SqlError> {
        Ok(None)
    }

    /// Creates a table in its Iceberg catalog, unless it exists. Otherwise the first job that writes the table creates it.
    fn create_iceberg_table(&self, _table: &Table) -> Result<(), SqlError> {
        Ok(())
    }

    /// Whether an option of an Iceberg catalog is neither used nor refused.
    fn ignores_iceberg_option(&self, _key: &str) -> bool {
        false
    }

    /// Why an option of an Iceberg catalog must be refused instead of ignored.
    fn misspelled_iceberg_option(&self, _key: &str) -> Option<Misspelling<&'static str>> {
        None
    }

    /// The same for a table option of a family that [`check_keys`](Self::check_keys) accepts as a whole, such as `properties.*`.
    fn misspelled_property(&self, _key: &str) -> Option<Misspelling<String>> {
        None
    }

    /// Checks that its connector exists and knows the keys of its options.
    fn check_keys(&self, _table: &Table) -> Result<(), SqlError> {
        Ok(())
    }

    /// Whether any connector or format has an option with this key.
    fn knows_option(&self, _key: &str) -> bool {
        true
    }

    /// Asks the store of a sink whether it has rows. A missing output has none, and planning without I/O assumes an empty one.
    fn has_rows(&self, _table: &Table) -> Result<bool, SqlError> {
        Ok(false)
    }

    /// The generation for a rebuild at this version of the catalog. No earlier rebuild may have had it.
    fn generation(&self, version: u64) -> u64 {
        version
    }
}
