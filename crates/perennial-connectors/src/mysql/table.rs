//! A table as a job declares it, and as the server describes it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

use super::Address;
use super::column::{Column, literal};
use super::connection::{Access, Connection};
use super::error::{Failure, MySqlError};
use super::session::Session;
use super::staging::Tables;

/// It is displayed with quotes.
#[derive(Clone, Debug)]
pub struct TableName {
    /// None for the database of the address.
    pub database: Option<String>,
    pub table: String,
}

impl TableName {
    /// Parses `table` or `database.table`. Each part may be in backticks.
    pub fn parse(text: &str) -> Option<Self> {
        let mut is_quoted = false;
        let parts = text.split(|character| {
            is_quoted ^= character == '`';
            character == '.' && !is_quoted
        });
        let unquote = |part: &str| {
            let name = part.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
            let name = name.or((!part.contains(['`', '('])).then_some(part));
            name.filter(|name| !name.is_empty()).map(|name| name.replace("``", "`"))
        };
        let mut parts: Vec<String> = parts.map(unquote).collect::<Option<_>>()?;
        let name = Self { table: parts.pop()?, database: parts.pop() };
        parts.is_empty().then_some(name)
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.database.iter().try_for_each(|database| write!(out, "{}.", quote(database)))?;
        out.write_str(&quote(&self.table))
    }
}

pub(super) fn quote(name: &str) -> String {
    format!("`{}`", name.replace('`', "``"))
}

/// The server ignores case in the names of columns.
pub(super) fn is_same_name(a: &str, b: &str) -> bool {
    a.to_lowercase() == b.to_lowercase()
}

pub(super) fn list(items: impl IntoIterator<Item = String>) -> String {
    Vec::from_iter(items).join(", ")
}

/// The columns of a table that a job uses.
#[derive(Clone)]
pub struct Table {
    pub address: Address,
    pub name: TableName,
    pub columns: Vec<String>,
}

#[derive(Default)]
pub(super) struct UniqueIndex {
    pub(super) columns: Vec<String>,
    /// Whether it covers only the start of a column.
    pub(super) has_prefix: bool,
}

impl Table {
    async fn all_columns(&self, connection: &mut Connection) -> Result<Vec<Column>, Failure> {
        Ok(connection
            .texts(&format!("SHOW FULL COLUMNS FROM {}", self.name))
            .await?
            .into_iter()
            .map(Column::new)
            .collect())
    }

    /// The columns with these names, in this order.
    pub(super) async fn describe(&self, connection: &mut Connection, names: &[String]) -> Result<Vec<Column>, Failure> {
        let all = self.all_columns(connection).await?;
        let find = |name: &String| {
            all.iter().find(|column| is_same_name(&column.name, name)).cloned().ok_or_else(|| {
                let known = list(all.iter().map(|column| quote(&column.name)));
                Failure::unsuitable(
                    format!("{} has no column `{name}`", self.name),
                    format!("the columns visible to the database user are {known}"),
                )
            })
        };
        names.iter().map(find).collect()
    }

    /// By name. That of the primary key is `PRIMARY`.
    pub(super) async fn unique_indexes(
        &self,
        connection: &mut Connection,
    ) -> Result<BTreeMap<String, UniqueIndex>, Failure> {
        let mut indexes = BTreeMap::<_, UniqueIndex>::new();
        for [_, non_unique, name, _, column, _, _, prefix] in
            connection.texts(&format!("SHOW INDEX FROM {}", self.name)).await?
        {
            if non_unique == "0" {
                let index = indexes.entry(name).or_default();
                index.columns.push(column);
                index.has_prefix |= !prefix.is_empty();
            }
        }
        Ok(indexes)
    }

    /// The `ON DELETE` action of each foreign key that refers to the same table. MariaDB hides it from a user who has rights only on
    /// the table, and it then counts as `CASCADE`.
    pub(super) async fn rules_of_own_foreign_keys(&self, connection: &mut Connection) -> Result<Vec<String>, Failure> {
        let (database, table) = (literal(self.database()), literal(&self.name.table));
        let query = format!(
            "SELECT COALESCE((SELECT DELETE_RULE FROM information_schema.REFERENTIAL_CONSTRAINTS r \
             WHERE r.CONSTRAINT_SCHEMA = {database} AND r.TABLE_NAME = {table} AND r.CONSTRAINT_NAME = k.CONSTRAINT_NAME), 'CASCADE') \
             FROM information_schema.KEY_COLUMN_USAGE k WHERE k.TABLE_SCHEMA = {database} AND k.TABLE_NAME = {table} \
             AND k.REFERENCED_TABLE_SCHEMA = k.TABLE_SCHEMA AND k.REFERENCED_TABLE_NAME = k.TABLE_NAME"
        );
        Ok(connection.texts::<1>(&query).await?.concat())
    }

    /// `None` also for a view or a missing table.
    pub(super) async fn engine_without_transactions(
        &self,
        connection: &mut Connection,
    ) -> Result<Option<String>, Failure> {
        let (database, table) = (literal(self.database()), literal(&self.name.table));
        let query = format!(
            "SELECT t.ENGINE FROM information_schema.TABLES t JOIN information_schema.ENGINES e ON e.ENGINE = t.ENGINE \
             WHERE t.TABLE_SCHEMA = {database} AND t.TABLE_NAME = {table} AND e.TRANSACTIONS = 'NO'"
        );
        Ok(connection.texts::<1>(&query).await?.concat().pop())
    }

    pub(super) fn database(&self) -> &str {
        self.name.database.as_deref().or(self.address.database.as_deref()).unwrap_or_default()
    }

    /// Checks that the columns exist, and that the user may read them.
    pub fn check_readable(&self) -> Result<(), MySqlError> {
        Session::check(&self.address, Access::Read, async |connection| {
            self.readable_columns(connection).await.map(drop)
        })
    }

    /// Whether it exists and has a row. It asks only once.
    pub fn has_rows(&self) -> Result<bool, MySqlError> {
        const NO_SUCH_TABLE: u16 = 1146;
        let found = OnceLock::new();
        Session::check(&self.address, Access::Read, async |connection| {
            _ = found.set(match connection.rows(&format!("{} LIMIT 1", self.select(&[]))).await {
                Err(Failure::Refused { code: NO_SUCH_TABLE, .. }) => false,
                rows => !rows?.is_empty(),
            });
            Ok(())
        })?;
        found.into_inner().ok_or_else(|| Failure::Unavailable("it does not answer".to_owned()).at(&self.address))
    }

    pub(super) async fn readable_columns(&self, connection: &mut Connection) -> Result<Vec<Column>, Failure> {
        let columns = self.describe(connection, &self.columns).await?;
        connection.execute(&format!("{} LIMIT 0", self.select(&columns))).await?;
        Ok(columns)
    }

    pub(super) fn select(&self, columns: &[Column]) -> String {
        let selected = if columns.is_empty() { "1".to_owned() } else { list(columns.iter().map(Column::selected)) };
        format!("SELECT {selected} FROM {}", self.name)
    }

    /// Creates this table with the columns and indexes of `original`, but without its triggers and foreign keys.
    pub fn create_like(&self, original: &TableName) -> Result<(), MySqlError> {
        self.execute(&format!("CREATE TABLE IF NOT EXISTS {} LIKE {original}", self.name))
    }

    /// Drops this table, and the rows that an exactly-once sink keeps about it.
    pub fn drop_table(&self) -> Result<(), MySqlError> {
        let (tables, name) = (Tables::of(self), self.name.to_string());
        // Those tables need not exist.
        _ = Session::new(&self.address, Access::Write)
            .try_once(async |connection| tables.forget(connection, &name).await);
        self.execute(&format!("DROP TABLE IF EXISTS {}", self.name))
    }

    fn execute(&self, statement: &str) -> Result<(), MySqlError> {
        Session::new(&self.address, Access::Write).run(async |connection| connection.execute(statement).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_always_quoted() {
        let quoted = |text| TableName::parse(text).map(|name| name.to_string());
        assert_eq!(quoted("order").unwrap(), "`order`");
        assert_eq!(quoted("my-shop.`a.``b`").unwrap(), "`my-shop`.`a.``b`");
        assert_eq!(["", "a.", "a.b.c", "a`b", "(SELECT 1) t"].map(quoted), [const { None }; 5]);
    }
}
