//! The captured table as the catalog describes it, and the statements that depend on its columns.

use std::collections::BTreeSet;

use postgres_protocol::escape::{escape_identifier, escape_literal};
use serde::Deserialize;

use super::Settings;
use super::connection::Connection;
use super::state::{TableIdentity, changed_column};
use super::unlogged::Versions;
use crate::cdc::{CdcError, NameFilter, Selection, find_shards};

#[derive(Deserialize)]
pub(super) struct Table {
    pub(super) identity: TableIdentity,
    pub(super) versions: Versions,
    /// As in a cast, with their collations.
    key_types: Vec<String>,
    /// Where the comparison operators of the key are defined.
    operator_schemas: Vec<String>,
    stored_generated: Vec<String>,
    virtual_generated: Vec<String>,
    /// Of the table and its partitions.
    without_full_identity: Vec<String>,
    without_key_identity: Vec<String>,
    unlogged: Vec<String>,
    /// The schemas and names of the tables that inherit directly from it.
    children: Vec<(String, String)>,
    /// Whether it has been rewritten since the transaction's snapshot, to which it then appears empty.
    pub(super) is_rewritten: bool,
    pub(super) is_partitioned: bool,
    pub(super) may_publish: bool,
    /// Whether the user may read all rows and columns. `latest-offset` does not need that.
    pub(super) may_select: bool,
    pub(super) server_version: u32,
}

/// The schemas and names of the tables that pass both filters. A partition is left out if its ancestor passes too.
pub(super) async fn find_tables(
    connection: &mut Connection,
    [schema, name]: [NameFilter<'_>; 2],
) -> Result<Vec<(String, String)>, CdcError> {
    #[derive(Deserialize)]
    struct Found {
        tables: Vec<(String, String)>,
    }
    let [schema, name] = [schema, name].map(|filter| match filter {
        NameFilter::Exact(name) => format!("= {}", escape_literal(name)),
        NameFilter::Pattern(pattern) => format!("~ {}", escape_literal(&format!("^(?:{pattern})$"))),
    });
    let sql = format!(
        "WITH matched AS (SELECT c.oid, nspname, relname FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
           WHERE nspname {schema} AND relname {name} AND relkind IN ('r', 'p') \
           AND nspname !~ '^(pg_|information_schema$)') \
         SELECT ARRAY(SELECT json_build_array(nspname, relname) FROM matched m WHERE NOT EXISTS ( \
           SELECT FROM pg_partition_ancestors(m.oid) WHERE relid <> m.oid AND relid IN (SELECT oid FROM matched)) \
           ORDER BY nspname, relname) AS tables"
    );
    Ok(connection.query::<Found>(&sql).await?.map(|found| found.tables).unwrap_or_default())
}

impl Table {
    /// Reads the catalog, and compares it with what the source has `known`.
    pub(super) async fn load(
        connection: &mut Connection,
        settings: &Settings,
        known: Option<&TableIdentity>,
    ) -> Result<Self, CdcError> {
        let (schema, name) = (escape_literal(&settings.schema), escape_literal(&settings.table));
        let sql = format!(
            "WITH RECURSIVE wanted (schema, name) AS (VALUES ({schema}, {name})), {}",
            include_str!("table.sql")
        );
        let mut table: Self = connection.query(&sql).await?.ok_or_else(|| match known {
            Some(_) => CdcError::Gap("the table was dropped or renamed".to_owned()),
            None => CdcError::NoTable(
                "there is no such table; check its name and schema, which are case-sensitive".to_owned(),
            ),
        })?;
        let TableIdentity { columns, key, .. } = &mut table.identity;
        let find = |name: &String| match columns.iter().find(|column| column.name == *name) {
            Some(column) => Ok(column.clone()),
            None if known.is_some_and(|known| known.columns.iter().any(|it| it.name == *name)) => {
                Err(changed_column(name))
            }
            None => {
                let names = Vec::from_iter(columns.iter().map(|column| column.name.as_str())).join(", ");
                Err(CdcError::setup(
                    format!("there is no column `{name}`"),
                    format!("the table has the columns {names}"),
                ))
            }
        };
        *columns = settings.columns.iter().chain(key.iter().map(|it| &it.name)).map(find).collect::<Result<_, _>>()?;
        table.versions.retain(&table.identity);
        known.map_or(Ok(()), |known| known.check(&table.identity, settings.skips_truncates))?;
        table.check_key(&settings.expected_key)?;
        Ok(table)
    }

    fn check_key(&self, expected: &[String]) -> Result<(), CdcError> {
        let key = BTreeSet::from_iter(self.identity.key.iter().map(|column| &column.name));
        if key.is_empty() {
            // Under a deferrable key, two rows can share a key in the middle of a transaction.
            return Err(CdcError::setup(
                "the table has no primary key, or its primary key is deferrable",
                "add a primary key that is NOT DEFERRABLE",
            ));
        }
        if !expected.is_empty() && key != BTreeSet::from_iter(expected) {
            return Err(CdcError::setup(
                format!("the table's primary key is ({}), which differs from the declared key", self.key_list()),
                "declare the same PRIMARY KEY as the PostgreSQL table has",
            ));
        }
        Ok(())
    }

    /// Refuses an inheritance child that the reader does not read too. The server logs its changes under its own name, and the
    /// parent's key does not hold across it, so its rows cannot count as the parent's.
    pub(super) async fn check_children(
        &self,
        connection: &mut Connection,
        selections: &[Selection],
    ) -> Result<(), CdcError> {
        if self.children.is_empty() {
            return Ok(());
        }
        let shards = find_shards(selections, async |filters| find_tables(connection, filters).await).await?;
        let named = selections.iter().map(|it| (&it.schema, &it.table));
        let read = BTreeSet::from_iter(named.chain(shards.iter().map(|it| (&it.schema, &it.name))));
        let Some((schema, name)) = self.children.iter().find(|(schema, name)| !read.contains(&(schema, name))) else {
            return Ok(());
        };
        Err(CdcError::setup(
            format!("the table has the inheritance child {schema}.{name}, whose rows the job would miss"),
            "match the table and all its children with a pattern as the table's name, read each child through the same \
             replication slot, or detach the child with ALTER TABLE … NO INHERIT",
        ))
    }

    /// Checks that the log has the columns that are read, and that publishing the table breaks no `UPDATE`.
    pub(super) fn check_logged(&self) -> Result<(), CdcError> {
        if let Some(name) = self.unlogged.first() {
            return Err(CdcError::setup(
                format!("{name} is unlogged, so its changes are not in the write-ahead log"),
                format!("run ALTER TABLE {name} SET LOGGED"),
            ));
        }
        if let Some(name) = self.virtual_generated.first() {
            let problem = format!("PostgreSQL rejects updates of a published table with the virtual column `{name}`");
            return Err(CdcError::setup(problem, "make it a STORED column, or drop the table's publication"));
        }
        match self.identity.columns.iter().find(|column| self.stored_generated.contains(&column.name)) {
            Some(column) if self.server_version < 18 => Err(CdcError::setup(
                format!("PostgreSQL before 18 does not publish the generated column `{}`", column.name),
                "compute the column in the job",
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn check_replica_identity(&self, settings: &Settings) -> Result<(), CdcError> {
        let (tables, identity, needed) = if settings.is_upsert {
            (&self.without_key_identity, "DEFAULT", "keys")
        } else {
            (&self.without_full_identity, "FULL", "values")
        };
        let alter = |name| format!("ALTER TABLE {name} REPLICA IDENTITY {identity}");
        match tables.iter().map(alter).collect::<Vec<_>>().as_slice() {
            [] => Ok(()),
            all => Err(CdcError::setup(
                format!("the write-ahead log would lack the old {needed} of changed rows"),
                format!("run {}", all.join("; ")),
            )),
        }
    }

    fn key_list(&self) -> String {
        Vec::from_iter(self.identity.key.iter().map(|column| escape_identifier(&column.name))).join(", ")
    }

    fn key_literals(&self, key: &[String]) -> String {
        Vec::from_iter(key.iter().zip(&self.key_types).map(|(text, ty)| format!("{}::{ty}", escape_literal(text))))
            .join(", ")
    }

    /// Makes `<` agree with `ORDER BY`. Otherwise an extension's type, such as `citext`, may be compared as text.
    pub(super) async fn use_key_operators(
        tables: impl Iterator<Item = &Self>,
        connection: &mut Connection,
    ) -> Result<(), CdcError> {
        let schemas = BTreeSet::from_iter(tables.flat_map(|table| &table.operator_schemas).map(String::as_str));
        let schemas = escape_literal(&Vec::from_iter(schemas).join(","));
        let path = format!("concat_ws(',', 'pg_catalog', nullif(current_setting('search_path'), ''), {schemas})");
        connection.execute(&format!("SELECT set_config('search_path', {path}, false)")).await.map(drop)
    }

    /// The query for the rows after a key, in key order.
    pub(super) fn select(&self, settings: &Settings, after: Option<&[String]>) -> String {
        let columns = Vec::from_iter(self.identity.columns.iter().map(|it| escape_identifier(&it.name))).join(", ");
        // Inheritance children are read as tables of their own.
        let only = if self.is_partitioned { "" } else { "ONLY" };
        let key = self.key_list();
        let filter = after.map(|after| format!("WHERE ({key}) > ({})", self.key_literals(after))).unwrap_or_default();
        format!("SELECT {columns} FROM {only} {} {filter} ORDER BY {key}", settings.quoted_table())
    }

    /// Whether `key <= bound`. Only the server knows the order of other types than integers and UUIDs.
    pub(super) async fn is_at_most(
        &self,
        connection: &mut Connection,
        key: &[String],
        bound: &[String],
    ) -> Result<bool, CdcError> {
        if self.key_types.iter().all(|ty| matches!(ty.as_str(), "smallint" | "integer" | "bigint")) {
            let number = |text: &String| text.parse::<i64>().ok();
            return Ok(key.iter().map(number).le(bound.iter().map(number)));
        }
        if self.key_types == ["uuid"] {
            return Ok(key <= bound);
        }
        connection.is_true(&format!("({}) <= ({})", self.key_literals(key), self.key_literals(bound))).await
    }
}
