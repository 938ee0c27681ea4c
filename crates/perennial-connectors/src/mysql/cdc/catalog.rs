//! What the server says about its settings and the table, and whether they allow change capture.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::definition::Definition;
use super::position::{self, Naming, Request};
use super::statement::Watched;
use super::value::Charset;
use super::{CdcSource, stream};
use crate::cdc::{CdcError, NameFilter, StartupMode};
use crate::mysql::TableName;
use crate::mysql::column::{Column, Kind};
use crate::mysql::connection::Connection;
use crate::mysql::error::Failure;
use crate::mysql::table::is_same_name;

const REQUIRED_SETTINGS: [(&str, &str); 5] = [
    ("log_bin", "ON"),
    ("binlog_format", "ROW"),
    ("binlog_row_image", "FULL"),
    ("binlog_row_value_options", ""),
    ("log_replica_updates", "ON"),
];

pub(super) const IGNORE_CASCADES: &str =
    "accept that the job misses these changes with 'scan.cascading-foreign-keys' = 'ignore'";

pub(super) struct Catalog {
    /// The emitted columns, followed by the other columns of the primary key.
    pub(super) columns: Vec<Column>,
    /// Indexes into `columns`, in the order of the primary key.
    pub(super) key: Vec<usize>,
    /// The supported character sets, by the ids of their collations.
    pub(super) charsets: HashMap<u16, Charset>,
    pub(super) watched: Watched,
    /// Of the server. Behind one host name, a second connection may reach another.
    pub(super) uuid: String,
    /// All columns of the table.
    pub(super) definition: Arc<Definition>,
    /// For a new source.
    pub(super) naming: Naming,
    /// Whether transactions become visible in the order of the log.
    pub(super) orders_commits: bool,
}

impl Catalog {
    pub(super) async fn read(source: &CdcSource, connection: &mut Connection) -> Result<Self, CdcError> {
        let table = &source.table;
        let [_, create_table] = match connection.first(&format!("SHOW CREATE TABLE {}", table.name)).await {
            Err(Failure::Refused { code: 1049 | 1146, .. }) => {
                return Err(CdcError::NoTable(
                    "the table does not exist; check the name, and if the table was dropped, empty the job's sinks and \
                     start it without state"
                        .to_owned(),
                ));
            }
            row => row?,
        };
        let key_names = primary_key(source, connection).await?;
        let mut names = table.columns.clone();
        let mut key = Vec::new();
        for name in key_names {
            key.push(names.iter().position(|other| is_same_name(other, &name)).unwrap_or(names.len()));
            names.extend((key.last() == Some(&names.len())).then_some(name));
        }
        let columns = table.describe(connection, &names).await?;
        let definition = Arc::new(read_definition(source, connection).await?);
        let settings = "SELECT @@server_uuid, @@lower_case_table_names, @@gtid_mode, @@binlog_order_commits, @@binlog_row_metadata";
        let [uuid, folding, gtid_mode, orders_commits, metadata] = connection.first(settings).await?;
        let naming = if gtid_mode == "ON" { Naming::Gtids } else { Naming::FileOffsets };
        let (database, table) = (table.name.database.clone().unwrap_or_default(), table.name.table.clone());
        let watched = Watched {
            database,
            table,
            columns: names,
            ignores_case: folding != "0",
            ignores_cascades: source.ignores_cascades,
        };
        if source.reads_log() {
            check_settings(connection, &watched).await?;
            check_definition(&create_table, &columns, &watched)?;
            if metadata != "FULL" {
                check_labels(&definition, &columns)?;
            }
        }
        let collations = connection.texts("SELECT ID, COLLATION_NAME FROM information_schema.COLLATIONS").await?;
        let charsets = collations.iter().filter_map(|[id, name]| id.parse().ok().zip(Charset::of(name))).collect();
        Ok(Self { columns, key, charsets, watched, uuid, definition, naming, orders_commits: orders_commits == "1" })
    }

    /// Checks that the table still has its definition, which therefore holds at a position that was taken in between.
    pub(super) async fn confirm(&self, source: &CdcSource, connection: &mut Connection) -> Result<(), CdcError> {
        let is_same = read_definition(source, connection).await? == *self.definition;
        if is_same { Ok(()) } else { Err(CdcError::unavailable("the table was altered while the source started")) }
    }

    pub(super) fn key_columns(&self) -> impl Iterator<Item = &Column> {
        self.key.iter().filter_map(|index| self.columns.get(*index))
    }
}

/// The databases and names of the tables that pass both filters.
pub(super) async fn find_tables(
    connection: &mut Connection,
    [database, name]: [NameFilter<'_>; 2],
) -> Result<Vec<(String, String)>, CdcError> {
    let condition = |column: &str, filter| {
        let (NameFilter::Exact(text) | NameFilter::Pattern(text)) = filter;
        let text = if let NameFilter::Exact(_) = filter { format!("\\Q{text}\\E") } else { text.to_owned() };
        let hex = perennial_types::hex(format!("^(?:{text})$").as_bytes());
        format!(
            "REGEXP_LIKE(CONVERT({column} USING utf8mb4), CONVERT(X'{hex}' USING utf8mb4), IF(@@lower_case_table_names, 'i', 'c'))"
        )
    };
    let query = format!(
        "SELECT TABLE_SCHEMA, TABLE_NAME FROM information_schema.TABLES WHERE TABLE_TYPE = 'BASE TABLE' AND {} AND {} \
         AND TABLE_SCHEMA NOT IN ('mysql', 'performance_schema', 'sys') ORDER BY 1, 2",
        condition("TABLE_SCHEMA", database),
        condition("TABLE_NAME", name)
    );
    Ok(connection.texts(&query).await?.into_iter().map(|[database, name]| (database, name)).collect())
}

async fn read_definition(source: &CdcSource, connection: &mut Connection) -> Result<Definition, Failure> {
    Ok(Definition::new(connection.texts(&format!("SHOW COLUMNS FROM {}", source.table.name)).await?))
}

fn check_labels(definition: &Definition, columns: &[Column]) -> Result<(), CdcError> {
    match columns.iter().find(|column| column.kind == Kind::Enum && definition.labels_of(&column.name).is_empty()) {
        Some(Column { name, .. }) => Err(CdcError::setup(
            format!("the server's catalog does not show the labels of the column `{name}` exactly"),
            "configure the server with binlog_row_metadata=FULL",
        )),
        None => Ok(()),
    }
}

async fn primary_key(source: &CdcSource, connection: &mut Connection) -> Result<Vec<String>, CdcError> {
    let key = source.table.unique_indexes(connection).await?.remove("PRIMARY");
    let key = key.ok_or_else(|| CdcError::setup("the table has no primary key", "add one"))?.columns;
    let expected = &source.expected_key;
    if expected.is_empty()
        || key.iter().all(|name| expected.iter().any(|other| is_same_name(name, other))) && key.len() == expected.len()
    {
        return Ok(key);
    }
    Err(CdcError::setup(
        format!("the table's primary key is ({}), which differs from the declared key", key.join(", ")),
        "declare the same PRIMARY KEY as the MySQL table has",
    ))
}

async fn check_settings(connection: &mut Connection, watched: &Watched) -> Result<(), CdcError> {
    // `SHOW VARIABLES` has the former name of `log_replica_updates` before 8.0.26.
    let rows = connection.texts("SHOW GLOBAL VARIABLES").await?.into_iter();
    let settings = BTreeMap::from_iter(rows.map(|[name, value]| (name.replace("slave", "replica"), value)));
    let wrong = REQUIRED_SETTINGS.iter().filter(|(name, value)| settings.get(*name).is_none_or(|it| it != value));
    let wrong = Vec::from_iter(wrong.map(|(name, value)| format!("{name}={value}"))).join(", ");
    if !wrong.is_empty() {
        return Err(CdcError::setup(
            "the binary log is not configured for change capture",
            format!("configure the server with {wrong}"),
        ));
    }
    let [_, _, included, excluded] = position::status(connection).await?;
    let is_in = |list: &str| list.split(',').any(|database| watched.is_database(database));
    if if included.is_empty() { is_in(&excluded) } else { !is_in(&included) } {
        return Err(CdcError::setup(
            "the binary log omits this database",
            "change `binlog-do-db` or `binlog-ignore-db` on the MySQL server to include it",
        ));
    }
    Ok(())
}

/// `definition` is the result of `SHOW CREATE TABLE`, which unlike `information_schema` shows foreign keys to a user who can only read.
fn check_definition(definition: &str, columns: &[Column], watched: &Watched) -> Result<(), CdcError> {
    if !definition.lines().any(|line| line.starts_with(')') && line.contains(" ENGINE=InnoDB")) {
        return Err(CdcError::setup(
            "the table's storage engine does not support consistent snapshots",
            "convert the table to InnoDB",
        ));
    }
    if let Some(constraint) = watched.cascade(definition) {
        let problem = format!(
            "MySQL does not log the changes made by the cascading foreign key {}",
            constraint.trim_matches([' ', ','])
        );
        return Err(CdcError::setup(problem, format!("change the foreign key to RESTRICT, or {IGNORE_CASCADES}")));
    }
    match columns.iter().find(|it| matches!(it.kind, Kind::Text | Kind::Enum) && Charset::of(&it.collation).is_none()) {
        Some(Column { name, collation, .. }) => {
            let problem = format!("the character set of the column `{name}` ({collation}) is not supported");
            Err(CdcError::setup(problem, "convert the column to utf8mb4"))
        }
        None => Ok(()),
    }
}

/// The server checks the right on the database before it looks for the table, so this locks nothing.
pub(super) async fn may_lock(source: &CdcSource, connection: &mut Connection) -> bool {
    let absent = TableName { table: "perennial: no such table".to_owned(), ..source.table.name.clone() };
    let locked = connection.execute(&format!("LOCK TABLES {absent} READ")).await;
    !matches!(locked, Err(Failure::Refused { code: 1044, .. }))
}

fn missing(right: &str) -> CdcError {
    CdcError::setup("the database user lacks a required privilege", format!("GRANT {right}"))
}

/// Tries each right, because grants can come from roles and patterns.
pub(super) async fn check_rights(
    source: &CdcSource,
    catalog: &Catalog,
    connection: &mut Connection,
) -> Result<(), CdcError> {
    if source.mode != StartupMode::LatestOffset {
        connection.execute(&format!("{} LIMIT 0", source.table.select(&catalog.columns))).await?;
    }
    if source.mode == StartupMode::Initial && source.needs_lock(connection) && !may_lock(source, connection).await {
        return Err(missing("LOCK TABLES on the database"));
    }
    Ok(())
}

pub(super) async fn check_log_right(catalog: &Catalog, mut connection: Connection) -> Result<(), CdcError> {
    let (end, name) = position::log_end(&mut connection, catalog).await?;
    match stream::open(connection, &Request::From(end, name)).await {
        Err(Failure::Refused { code: 1045 | 1227, .. }) => Err(missing("REPLICATION SLAVE ON *.*")),
        opened => Ok(opened.map(drop)?),
    }
}
