//! Counts the rows that a materialized table has in its target, so that a rebuild can tell whether another writer has rows there.
//!
//! Each write changes the count in the same statement. A count that is missing or wrong only makes a rebuild need `FORCE`.

use super::error::Failure;
use super::session::Transaction;
use super::staging::LOCK;
use super::statement::{Table, list, literal, quoted};

/// Sessions add to different rows, so that parallel subtasks rarely wait for each other.
const SHARDS: u32 = 64;

const CREATE: &str = "CREATE TABLE perennial_row_counts (
  target regclass, writer text, shard int, row_count bigint NOT NULL, PRIMARY KEY (target, writer, shard))";

const IS_PUBLISHED: &str = "SELECT EXISTS (SELECT FROM pg_publication_tables \
                            WHERE schemaname = current_schema() AND tablename = 'perennial_row_counts')";

/// Creates the table of counts, unless a publication would send it to subscribers, which would fail for lack of the table.
pub(super) async fn create_table(transaction: &Transaction<'_>) -> Result<(), Failure> {
    transaction.control(LOCK).await?;
    let is_missing = "SELECT to_regclass('perennial_row_counts') IS NULL";
    if transaction.query_one(is_missing, &[]).await? == Some(true) {
        transaction.control(CREATE).await?;
        if transaction.query_one(IS_PUBLISHED, &[]).await? == Some(true) {
            transaction.control("DROP TABLE perennial_row_counts").await?;
        }
    }
    Ok(())
}

/// The statements about one writer's count in one table.
#[derive(Clone, Copy)]
pub(super) struct RowCount<'a> {
    pub(super) table: &'a Table,
    pub(super) writer: &'a str,
}

impl RowCount<'_> {
    /// Extends an `INSERT`. Its outer query sees the table as it was before, which tells new rows from updated ones.
    /// `OFFSET 0` keeps the server from scanning the table instead of looking up each key.
    pub(super) fn inserting(self, insert: &str) -> String {
        let Table { name, key, .. } = self.table;
        if key.is_empty() {
            return format!(
                "WITH perennial_changed AS ({insert} RETURNING 1) {}",
                self.add("count(*) FROM perennial_changed")
            );
        }
        let same = Vec::from_iter(key.iter().map(|column| format!("old.{0} = new.{0}", quoted(column)))).join(" AND ");
        let added = format!(
            "count(*) FROM perennial_changed AS new WHERE NOT EXISTS (SELECT FROM {name} AS old WHERE {same} OFFSET 0)"
        );
        format!("WITH perennial_changed AS ({insert} RETURNING {}) {}", list(key, |column| column), self.add(&added))
    }

    /// Extends a `DELETE`.
    pub(super) fn deleting(self, delete: &str) -> String {
        format!("WITH perennial_changed AS ({delete} RETURNING 1) {}", self.add("-count(*) FROM perennial_changed"))
    }

    /// An expression with the count.
    pub(super) fn total(self) -> String {
        let (target, writer) = (literal(&self.table.name), literal(self.writer));
        format!(
            "(SELECT coalesce(sum(row_count), 0) FROM perennial_row_counts WHERE target = {target}::regclass AND writer = {writer})"
        )
    }

    /// Attributes all rows of the table to the writer.
    pub(super) fn reset(self) -> [String; 2] {
        let name = &self.table.name;
        let forget = format!("DELETE FROM perennial_row_counts WHERE target = {}::regclass", literal(name));
        [forget, self.add(&format!("count(*) FROM {name}"))]
    }

    fn add(self, count: &str) -> String {
        let (target, writer) = (literal(&self.table.name), literal(self.writer));
        format!(
            "INSERT INTO perennial_row_counts AS counted \
             SELECT {target}::regclass, {writer}, pg_backend_pid() % {SHARDS}, {count} HAVING count(*) > 0 \
             ON CONFLICT (target, writer, shard) DO UPDATE SET row_count = counted.row_count + excluded.row_count"
        )
    }
}
