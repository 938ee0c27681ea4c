//! Writes each batch in a transaction, at least once.

use std::sync::Arc;
use std::time::Duration;

use perennial::{DataStream, DataStreamSink, Record, RuntimeContext, Sink, UserError, WriteMode};

use super::batch::{Batch, Order};
use super::column::{Column, Value, write_string};
use super::connection::{Access, Connection};
use super::error::{Failure, MySqlError};
use super::session::Session;
use super::table::{Table, list, quote};
use crate::batch_limits::BatchLimits;
use crate::fence::Fence;

const DUPLICATE_ENTRY: u16 = 1062;

pub struct Change {
    pub is_delete: bool,
    /// For each column of the [`Table`].
    pub values: Vec<Value>,
}

/// Appends rows, or upserts and deletes them by a key.
#[derive(Clone)]
pub struct TableSink {
    pub table: Table,
    /// Indexes into the columns of the table. Empty to append.
    pub key: Vec<usize>,
    pub batch_size: Option<usize>,
    pub batch_interval: Option<Duration>,
}

impl TableSink {
    pub fn add_to<T: Record>(
        self,
        records: &DataStream<T>,
        encode: impl Fn(T) -> Change + Send + Sync + 'static,
    ) -> DataStreamSink {
        let BatchLimits { records: size, interval } = BatchLimits::default();
        let limits =
            BatchLimits { records: self.batch_size.unwrap_or(size), interval: self.batch_interval.unwrap_or(interval) };
        let encode = Arc::new(encode);
        records.sink_to(move |_| Writer {
            session: Session::new(&self.table.address, Access::Write),
            sink: self.clone(),
            limits,
            encode: Arc::clone(&encode),
            opened: None,
        })
    }

    /// Checks names, rights and indexes without writing.
    pub fn check(&self) -> Result<(), MySqlError> {
        Session::check(&self.table.address, Access::Write, async |connection| {
            self.prepare(connection, 1).await.map(drop)
        })
    }

    /// An empty batch, and the warnings for a sink with so many subtasks.
    async fn prepare(&self, connection: &mut Connection, parallelism: u32) -> Result<(Batch, Vec<String>), Failure> {
        let columns = self.table.describe(connection, &self.table.columns).await?;
        let (mut warnings, order) =
            if self.key.is_empty() { (Vec::new(), Order::Key) } else { self.check_key(connection, &columns).await? };
        let table = &self.table.name;
        if order != Order::Key && parallelism > 1 {
            warnings.push(format!(
                "the rows of {table} depend on each other through a unique index or foreign key, and parallel subtasks \
                 write them in any order: set the table's 'sink.parallelism' to 1"
            ));
        }
        if connection.is_read_only().await? {
            warnings.push(format!(
                "the server of {table} is read-only; if it is a replica and the user may override `read_only`, the \
                 sink makes it diverge from its primary"
            ));
        }
        let values = vec![Value::Null; columns.len()];
        let mut batch = Batch::new(&self.table.name, columns, self.key.clone());
        batch.order = order;
        // The server checks rights when it prepares a statement.
        for is_delete in [false, true] {
            batch.push(&Change { is_delete, values: values.clone() });
            for statement in batch.statements(usize::MAX)? {
                let mut prepare = "PREPARE checked FROM ".to_owned();
                write_string(&statement, &mut prepare);
                connection.execute(&prepare).await?;
            }
            batch.clear();
        }
        Ok((batch, warnings))
    }

    /// Returns warnings, and the order that the table's constraints need.
    async fn check_key(
        &self,
        connection: &mut Connection,
        columns: &[Column],
    ) -> Result<(Vec<String>, Order), Failure> {
        let table = &self.table.name;
        let key = Vec::from_iter(self.key.iter().filter_map(|index| columns.get(*index)));
        let mut warnings = Vec::new();
        let mut is_unique = false;
        for (name, index) in self.table.unique_indexes(connection).await? {
            let covers_key = key.iter().all(|column| index.columns.contains(&column.name));
            is_unique |= covers_key && index.columns.len() == key.len();
            // A primary key that the job does not write is generated, and so never collides.
            let is_generated = name == "PRIMARY" && !columns.iter().any(|column| index.columns.contains(&column.name));
            if (!covers_key || index.has_prefix) && !is_generated {
                warnings.push(format!(
                    "if rows with different primary keys collide in the unique index `{name}` of {table}, an upsert \
                     overwrites the row of another key, or fails"
                ));
            }
        }
        if !is_unique {
            let key = list(key.iter().map(|column| quote(&column.name)));
            let problem = format!(
                "{table} has no unique index on the declared primary key, so upserts would add rows \
                instead of updating them"
            );
            return Err(Failure::unsuitable(problem, format!("run ALTER TABLE {table} ADD UNIQUE ({key})")));
        }
        let order = match (self.table.refers_to_itself(connection).await?, warnings.is_empty()) {
            (true, _) => Order::Arrival,
            (false, false) => Order::Upserts,
            (false, true) => Order::Key,
        };
        for Column { name, collation, .. } in key.into_iter().filter(|column| column.collation.ends_with("_ci")) {
            warnings.push(format!(
                "the key column `{name}` of {table} has the collation {collation}, so keys such as 'a' and 'A' share \
                 a row: give the column a binary collation"
            ));
        }
        Ok((warnings, order))
    }

    fn fence(&self, task: &RuntimeContext) -> Fence {
        let mode = if self.key.is_empty() { WriteMode::Append } else { WriteMode::Upsert };
        Fence::new(task, &format!("{}.{}", self.table.database(), self.table.name.table), mode)
    }

    /// Leaves its transaction open.
    async fn write(&self, connection: &mut Connection, batch: &Batch) -> Result<(), Failure> {
        let statements = batch.statements(connection.statement_bytes_max)?;
        connection.execute("BEGIN").await?;
        let write_all = async {
            for statement in &statements {
                connection.execute(statement).await?;
            }
            Ok(())
        };
        match write_all.await {
            // After a restart, the table may have some of the rows already. They are accepted if writing them changes nothing.
            Err(duplicate @ Failure::Refused { code: DUPLICATE_ENTRY, .. }) if self.key.is_empty() => {
                connection.execute("ROLLBACK AND CHAIN").await?;
                for statement in batch.appends_as_upserts(connection.statement_bytes_max)? {
                    connection.execute(&statement).await?;
                    if has_changed_rows(connection) {
                        return Err(duplicate);
                    }
                }
            }
            written => written?,
        }
        Ok(())
    }
}

/// Whether the last upsert changed an existing row. For several rows, the server reports `Records: 3  Duplicates: 1  Warnings: 0` in its
/// own language, where only changed rows count as duplicates. A single changed row counts as two affected rows.
fn has_changed_rows(connection: &Connection) -> bool {
    let info = connection.client.info();
    let changed = info.split(|it: char| !it.is_ascii_digit()).filter(|digits| !digits.is_empty()).nth(1);
    changed.map_or(connection.client.affected_rows() > 1, |count| count != "0")
}

struct Writer<F> {
    sink: TableSink,
    session: Session,
    limits: BatchLimits,
    encode: Arc<F>,
    opened: Option<Batch>,
}

impl<T, F: Fn(T) -> Change + Send + Sync> Sink<T> for Writer<F> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.session.retries.count(context);
        self.session.retries.end_with(context);
        self.session.fence = Some(self.sink.fence(context));
        let prepare = async |connection: &mut Connection| self.sink.prepare(connection, context.parallelism()).await;
        let (batch, warnings) = self.session.run(prepare).map_err(MySqlError::for_task)?;
        warnings.iter().filter(|_| context.subtask() == 0).for_each(|warning| tracing::warn!("{warning}"));
        self.opened = Some(batch);
        Ok(())
    }

    fn write(&mut self, records: &mut Vec<T>) -> Result<(), UserError> {
        for record in records.drain(..) {
            let batch = self.opened.as_mut().ok_or("internal error: the sink is not open")?;
            batch.push(&(self.encode)(record));
            if self.limits.are_reached(batch.records, batch.bytes) {
                self.flush()?;
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> Result<(), UserError> {
        if let Some(batch) = self.opened.as_mut().filter(|batch| batch.records > 0) {
            self.session
                .run_and_commit(async |connection| self.sink.write(connection, batch).await)
                .map_err(MySqlError::for_task)?;
            batch.clear();
        }
        Ok(())
    }

    fn flush_interval(&self) -> Option<Duration> {
        Some(self.limits.interval)
    }

    fn is_blocking(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_servers::mysql::{PASSWORD, Server};

    use super::*;
    use crate::mysql::{Address, TableName};

    fn keyed_sink(server: &Server) -> (Session, TableSink) {
        let mut address = Address::parse(&format!("etl@{}/shop", server.address())).unwrap();
        address.password = Some(PASSWORD.to_owned());
        let session = Session::new(&address, Access::Write);
        let table = Table { address, name: TableName::parse("t").unwrap(), columns: vec!["k".into(), "v".into()] };
        (session, TableSink { table, key: vec![0], batch_size: None, batch_interval: None })
    }

    #[test]
    #[ignore = "needs MySQL and MariaDB; tests/run runs it"]
    fn a_delete_spares_a_row_whose_key_is_equal_only_in_the_collation() {
        for server in [Server::mysql(), Server::mariadb()] {
            let (mut session, sink) = keyed_sink(&server);
            for (ty, stored, deleted, remaining) in [
                ("varchar(2)", "a", "A", "1"),
                ("varchar(2)", "a", "a ", "1"),
                ("varchar(2)", "é ", "é ", "0"),
                ("varchar(2)", "a ", "a  ", "0"),
                ("char(2)", "a ", "a ", "0"),
            ] {
                server.sql(&format!(
                    "SET NAMES utf8mb4; DROP TABLE IF EXISTS t; CREATE TABLE t (k {ty} COLLATE utf8mb4_general_ci PRIMARY KEY, v int);
                     INSERT INTO t VALUES ('{stored}', 1)"
                ));
                let delete = async |connection: &mut Connection| {
                    let (mut batch, _) = sink.prepare(connection, 1).await?;
                    batch.push(&Change { is_delete: true, values: vec![Value::Text(deleted.to_owned()), Value::Null] });
                    for statement in batch.statements(usize::MAX)? {
                        connection.execute(&statement).await?;
                    }
                    connection.execute("COMMIT").await
                };
                session.run(delete).unwrap();
                assert_eq!(server.sql("SELECT COUNT(*) FROM t").trim(), remaining, "{ty}: `{stored}`, `{deleted}`");
            }
        }
    }

    #[test]
    #[ignore = "needs MySQL and MariaDB; tests/run runs it"]
    fn collations_and_indexes_that_merge_keys_get_a_warning() {
        for server in [Server::mysql(), Server::mariadb()] {
            let (mut session, sink) = keyed_sink(&server);
            for (columns, expected) in [
                ("k varchar(9) COLLATE utf8mb4_bin PRIMARY KEY, v int, UNIQUE (v, k)", None),
                ("id int AUTO_INCREMENT PRIMARY KEY, k int UNIQUE, v int", None),
                ("k varchar(9) PRIMARY KEY, v int", Some("the key column `k`")),
                ("k int PRIMARY KEY, v int, UNIQUE by_v (v)", Some("the unique index `by_v`")),
                ("k blob, v int, PRIMARY KEY (k(5))", Some("the unique index `PRIMARY`")),
            ] {
                server.sql(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t ({columns})"));
                let (_, warnings) = session.run(async |connection| sink.prepare(connection, 1).await).unwrap();
                assert_eq!(warnings.len(), usize::from(expected.is_some()), "{columns}");
                assert!(warnings.concat().contains(expected.unwrap_or_default()), "{warnings:?}");
            }
            server.sql("DROP TABLE t; CREATE TABLE t (k int PRIMARY KEY, v int, FOREIGN KEY (v) REFERENCES t (k))");
            let (_, warnings) = session.run(async |connection| sink.prepare(connection, 2).await).unwrap();
            assert!(warnings.concat().contains("'sink.parallelism'"), "{warnings:?}");
        }
    }
}
