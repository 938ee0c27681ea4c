//! The statements on the two tables of the [transactional sink](crate::transactional).
//!
//! A staged batch is a sequence of encoded [`Change`]s and no SQL, so a user who may write these tables cannot run statements as another.

use std::fmt::Write;

use perennial::Record;

use super::column::literal;
use super::connection::{Connection, cell};
use super::error::Failure;
use super::table::{Table, TableName};
use super::{Change, TableSink};
use crate::transactional::{Obstacle, Part, Share, StagedTransaction, Staging, Writer};

const NO_SUCH_TABLE: u16 = 1146;

const STAGED: &str = "(writer binary(36), `transaction` bigint, part bigint, row_count bigint NOT NULL, records longblob NOT NULL, \
                      PRIMARY KEY (writer, `transaction`, part)) ENGINE = InnoDB";

const COMMITS: &str = "(writer binary(36) PRIMARY KEY, job varbinary(64) NOT NULL, task blob NOT NULL, attempt bigint NOT NULL, \
                       `transaction` bigint NOT NULL DEFAULT 0, checkpoint bigint NOT NULL DEFAULT 0) ENGINE = InnoDB";

/// Covers the statement around a staged batch.
const STATEMENT_OVERHEAD_BYTES: usize = 512;

/// The largest batch that can be staged. It is sent in hexadecimal.
pub(super) fn part_bytes_max(connection: &Connection) -> usize {
    connection.statement_bytes_max.saturating_sub(STATEMENT_OVERHEAD_BYTES) / 2
}

/// Encoded changes, as one row of the staged table.
#[derive(Default)]
pub(super) struct Encoded {
    pub(super) rows: i64,
    pub(super) bytes: Vec<u8>,
}

/// They are in the database of the connection, or else in that of the target.
pub(super) struct Tables {
    staged: TableName,
    commits: TableName,
    /// A temporary table, in which values are checked.
    pub(super) checked: TableName,
}

impl Tables {
    pub(super) fn of(target: &Table) -> Self {
        let database = target.address.database.clone().or_else(|| target.name.database.clone());
        let name = |table: &str| TableName { database: database.clone(), table: table.to_owned() };
        Self {
            staged: name("perennial_staged"),
            commits: name("perennial_commits"),
            checked: name("perennial_checked"),
        }
    }

    /// Checks engines and rights without writing. Returns the statements that create the missing tables.
    pub(super) async fn check(&self, connection: &mut Connection, target: &Table) -> Result<Vec<String>, Failure> {
        for name in [&target.name, &self.staged, &self.commits] {
            let table = Table { name: name.clone(), ..target.clone() };
            if let Some(engine) = table.engine_without_transactions(connection).await? {
                return Err(Obstacle::Engine { table: name.to_string(), engine }.into());
            }
        }
        let mut missing = Vec::new();
        for (name, columns) in [(&self.staged, STAGED), (&self.commits, COMMITS)] {
            let uses = [
                format!("INSERT INTO {name} (writer) SELECT writer FROM {name}"),
                format!("UPDATE {name} SET writer = ''"),
                format!("DELETE FROM {name}"),
            ];
            let mut is_missing = false;
            // The server checks rights before it looks for the table.
            for statement in uses {
                match connection.check(&statement).await {
                    Err(Failure::Refused { code: NO_SUCH_TABLE, .. }) => is_missing = true,
                    checked => checked.map_err(denied)?,
                }
            }
            if is_missing {
                let create = format!("CREATE TABLE IF NOT EXISTS {name} {columns}");
                connection.check(&create).await.map_err(denied)?;
                missing.push(create);
            }
        }
        Ok(missing)
    }

    pub(super) async fn create(&self, connection: &mut Connection, target: &Table) -> Result<(), Failure> {
        for statement in self.check(connection, target).await? {
            connection.execute(&statement).await.map_err(denied)?;
        }
        Ok(())
    }

    /// Leaves its transaction open.
    pub(super) async fn register(
        &self,
        connection: &mut Connection,
        writer: &Writer,
        id: Option<&str>,
    ) -> Result<String, Failure> {
        let [new] = connection.first("SELECT UUID()").await?;
        let id = id.map_or(new, str::to_owned);
        let (job, task, attempt) = (literal(&writer.job), literal(&writer.task), writer.attempt);
        let insert = format!(
            "INSERT INTO {} (writer, job, task, attempt) VALUES ({}, {job}, {task}, {attempt}) \
             ON DUPLICATE KEY UPDATE attempt = {attempt}",
            self.commits,
            literal(&id)
        );
        connection.execute("BEGIN").await?;
        connection.execute(&insert).await.map(|()| id)
    }

    pub(super) async fn written(
        &self,
        connection: &mut Connection,
        line: &str,
        table: &str,
    ) -> Result<Vec<Share>, Failure> {
        let turn = "SUBSTRING_INDEX(SUBSTRING_INDEX(task, ' ', 3), ' ', -1)";
        let query = format!(
            "SELECT CONCAT(checkpoint, '-', {turn}, ' ', writer, ' ', `transaction`) FROM {} WHERE `transaction` > 0 \
             AND task = CONCAT_WS(' ', SUBSTRING_INDEX(task, ' ', 1), {}, {turn}, {})",
            self.commits,
            literal(line),
            literal(table)
        );
        Ok(connection.texts::<1>(&query).await?.iter().filter_map(|[text]| Share::parse(text)).collect())
    }

    /// The clauses that select the earlier attempts of a subtask.
    fn predecessors(&self, Writer { job, task, attempt }: &Writer) -> String {
        let (job, task) = (literal(job), literal(task));
        format!("FROM {} WHERE job = {job} AND task = {task} AND attempt < {attempt}", self.commits)
    }

    pub(super) async fn has_committed_at_end(
        &self,
        connection: &mut Connection,
        writer: &Writer,
    ) -> Result<bool, Failure> {
        let query = format!("SELECT 1 {} AND `transaction` > 0 AND checkpoint = 0", self.predecessors(writer));
        Ok(!connection.rows(&query).await?.is_empty())
    }

    pub(super) async fn committed_rows(
        &self,
        connection: &mut Connection,
        writers: &[&str],
    ) -> Result<Vec<i64>, Failure> {
        let writers = String::from_iter(writers.iter().flat_map(|writer| [", ".to_owned(), literal(writer)]));
        let query = format!("SELECT `transaction` FROM {} WHERE writer IN (NULL{writers})", self.commits);
        Ok(numbers::<1>(connection, &query).await?.concat())
    }

    /// Leaves its transaction open. Doing it again changes nothing.
    pub(super) async fn stage(
        &self,
        connection: &mut Connection,
        Part { writer, number, index }: Part<'_>,
        parts: &[Encoded],
    ) -> Result<(), Failure> {
        connection.execute("BEGIN").await?;
        for (index, Encoded { rows, bytes }) in (index..).zip(parts) {
            let (staged, writer, records) = (&self.staged, literal(writer), perennial_types::hex(bytes));
            let insert = format!(
                "INSERT INTO {staged} VALUES ({writer}, {number}, {index}, {rows}, x'{records}') \
                 ON DUPLICATE KEY UPDATE part = part"
            );
            connection.execute(&insert).await?;
        }
        Ok(())
    }

    /// The clauses that select the batches of a transaction.
    fn batches(&self, writer: &str, number: i64) -> String {
        format!("FROM {} WHERE writer = {} AND `transaction` = {number}", self.staged, literal(writer))
    }

    pub(super) async fn staged_parts(
        &self,
        connection: &mut Connection,
        writer: &str,
        number: i64,
    ) -> Result<i64, Failure> {
        let query = format!("SELECT COUNT(*) {}", self.batches(writer, number));
        Ok(numbers::<1>(connection, &query).await?.concat().iter().sum())
    }

    /// Leaves its transaction open.
    pub(super) async fn discard(&self, connection: &mut Connection, writer: &str, number: i64) -> Result<(), Failure> {
        connection.execute("BEGIN").await?;
        connection.execute(&format!("DELETE {}", self.batches(writer, number))).await
    }

    /// Leaves its transaction open.
    pub(super) async fn sweep(&self, connection: &mut Connection, writer: &Writer) -> Result<(), Failure> {
        self.remove(connection, &self.predecessors(writer), "`transaction` = 0").await
    }

    /// Removes all traces of the writers of a table, and leaves its transaction open.
    pub(super) async fn forget(&self, connection: &mut Connection, table: &str) -> Result<(), Failure> {
        let end = literal(&format!(" {table}"));
        let writers = format!("FROM {} WHERE RIGHT(task, LENGTH({end})) = {end}", self.commits);
        self.remove(connection, &writers, "TRUE").await
    }

    /// Deletes the staged batches of these writers, and those of them that meet the condition. A deletion that scanned the tables would
    /// wait for the commits of all other writers.
    async fn remove(&self, connection: &mut Connection, writers: &str, condition: &str) -> Result<(), Failure> {
        let writers = connection.texts::<1>(&format!("SELECT writer {writers}")).await?;
        connection.execute("BEGIN").await?;
        for [writer] in writers {
            let writer = literal(&writer);
            connection.execute(&format!("DELETE FROM {} WHERE writer = {writer}", self.staged)).await?;
            connection
                .execute(&format!("DELETE FROM {} WHERE writer = {writer} AND {condition}", self.commits))
                .await?;
        }
        Ok(())
    }
}

/// Explains a refusal for lack of rights on a database, table or column.
fn denied(failure: Failure) -> Failure {
    match failure {
        Failure::Refused { code: 1044 | 1142 | 1143, .. } => Obstacle::Rights(failure.to_string()).into(),
        other => other,
    }
}

async fn numbers<const N: usize>(connection: &mut Connection, query: &str) -> Result<Vec<[i64; N]>, Failure> {
    let mut rows = Vec::new();
    for texts in connection.texts::<N>(query).await? {
        let mut row = [0; N];
        for (number, text) in row.iter_mut().zip(texts) {
            *number = text.parse().map_err(|_| Failure::Client(format!("`{query}` returned `{text}`")))?;
        }
        rows.push(row);
    }
    Ok(rows)
}

fn decode(mut bytes: &[u8]) -> Result<Vec<Change>, Failure> {
    let mut changes = Vec::new();
    while !bytes.is_empty() {
        changes.push(Change::decode(&mut bytes).map_err(|error| {
            Failure::unsuitable(format!("a staged batch is damaged ({error})"), "restore an earlier savepoint")
        })?);
    }
    Ok(changes)
}

/// A commit in progress.
pub(super) struct Commit<'a> {
    pub(super) connection: &'a mut Connection,
    pub(super) tables: &'a Tables,
    /// The sink that has staged the transaction.
    pub(super) sink: &'a TableSink,
}

impl Commit<'_> {
    /// Gap locks would make the long transactions of parallel subtasks deadlock. Only a log of statements needs them.
    pub(super) async fn begin(&mut self) -> Result<(), Failure> {
        let [logs_statements] = self.connection.first("SELECT @@log_bin AND @@binlog_format = 'STATEMENT'").await?;
        let level = if logs_statements == "1" { "REPEATABLE READ" } else { "READ COMMITTED" };
        self.connection.execute(&format!("SET TRANSACTION ISOLATION LEVEL {level}")).await?;
        self.connection.execute("BEGIN").await
    }
}

impl Staging for Commit<'_> {
    type Error = Failure;

    async fn lock(&mut self, writer: &str) -> Result<Option<i64>, Failure> {
        let (commits, writer) = (&self.tables.commits, literal(writer));
        let query = format!("SELECT `transaction` FROM {commits} WHERE writer = {writer} FOR UPDATE");
        Ok(numbers::<1>(self.connection, &query).await?.concat().pop())
    }

    async fn staged_between(&mut self, writer: &str, after: i64, before: i64) -> Result<Vec<[i64; 3]>, Failure> {
        let (staged, writer) = (&self.tables.staged, literal(writer));
        let query = format!(
            "SELECT `transaction`, part, row_count FROM {staged} \
             WHERE writer = {writer} AND `transaction` > {after} AND `transaction` < {before} ORDER BY 1, 2"
        );
        numbers(self.connection, &query).await
    }

    async fn staged_parts(&mut self, writer: &str, number: i64) -> Result<i64, Failure> {
        self.tables.staged_parts(self.connection, writer, number).await
    }

    async fn publish(&mut self, prepared: &StagedTransaction, batches: &[(i64, i64)]) -> Result<(), Failure> {
        // The table may have been altered since the rows were staged, for example to resolve a collision.
        let mut batch = self.sink.describe(self.connection).await?.batch;
        for (number, part) in batches {
            let mut staged = self.tables.batches(&prepared.writer, *number);
            _ = write!(staged, " AND part = {part}");
            for row in self.connection.rows(&format!("SELECT records {staged}")).await? {
                decode(cell(&row, 0).unwrap_or_default())?.iter().for_each(|change| batch.push(change));
            }
            self.sink.write(self.connection, &batch).await?;
            self.connection.execute(&format!("DELETE {staged}")).await?;
            batch.clear();
        }
        Ok(())
    }

    async fn advance(&mut self, writer: &str, row: i64, checkpoint: i64) -> Result<(), Failure> {
        let (commits, writer) = (&self.tables.commits, literal(writer));
        let update = format!(
            "UPDATE {commits} SET `transaction` = GREATEST(`transaction`, {row}), \
             checkpoint = GREATEST(checkpoint, {checkpoint}) WHERE writer = {writer}"
        );
        self.connection.execute(&update).await
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::encoded;

    use super::*;
    use crate::mysql::Value;

    #[test]
    fn a_staged_batch_keeps_its_bytes() {
        let time = Value::Timestamp { local: "l".to_owned(), utc: "u".to_owned() };
        let changes = [
            Change { is_delete: false, values: vec![Value::Text("é".to_owned()), Value::Bytes(vec![255]), time] },
            Change { is_delete: true, values: vec![Value::Null] },
        ];
        let bytes = b"\0\x03\0\0\0\x01\0\0\0\x02\0\0\0\xc3\xa9\x02\0\0\0\x01\0\0\0\xff\x03\0\0\0\x01\0\0\0l\x01\0\0\0u\
            \x01\x01\0\0\0\0\0\0\0";
        assert_eq!(changes.each_ref().map(encoded).concat(), bytes);
        assert_eq!(decode(bytes).unwrap(), changes);
        assert!(decode(&bytes[..bytes.len() - 1]).is_err());
    }
}
