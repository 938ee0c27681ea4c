//! What a sink has to know about its table, and how it writes a batch.

use std::sync::Arc;
use std::time::Duration;

use perennial::{DataStream, DataStreamSink, Record, RuntimeContext, SuppressRestarts, UserError, WriteMode};

use super::at_least_once::AtLeastOnceSink;
use super::batch::{Batch, Order};
use super::column::{Column, Value};
use super::connection::{Access, Connection};
use super::error::{Failure, MySqlError};
use super::exactly_once::MySql;
use super::session::Session;
use super::staging::Tables;
use super::table::{Table, list, quote};
use crate::DeliveryGuarantee;
use crate::batch_limits::BatchLimits;
use crate::fence::Fence;
use crate::resumable::Resumable;
use crate::transactional::ExactlyOnceSink;
use crate::upsert_key::{KeyError, warn_of_dependent_rows};

const DUPLICATE_ENTRY: u16 = 1062;

pub(super) const NOT_OPEN: &str = "internal error: the sink is not open";

pub(super) type Encode<T> = Arc<dyn Fn(T) -> Change + Send + Sync>;

/// Staged batches store its encoding.
#[derive(Clone, Debug, PartialEq, Eq, Record)]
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
    pub guarantee: DeliveryGuarantee,
}

/// A sink's table, as the server describes it.
pub(super) struct Target {
    /// Empty.
    pub(super) batch: Batch,
    /// Whether a deletion changes other rows of the table.
    cascades: bool,
}

/// Refuses the changes whose values the server would alter, or that could affect the row of another key unnoticed.
pub(super) struct KeyCheck {
    /// Each with whether it is part of the key.
    columns: Vec<(Column, bool)>,
    refuses_deletions: bool,
}

impl KeyCheck {
    pub(super) fn check(&self, change: &Change) -> Result<(), UserError> {
        if change.is_delete && self.refuses_deletions {
            return Err(KeyError::UnorderedCascade.for_task());
        }
        for ((column, is_key), value) in self.columns.iter().zip(&change.values) {
            if *is_key || !change.is_delete {
                column.check(value, *is_key).map_err(SuppressRestarts::new)?;
            }
        }
        Ok(())
    }
}

impl TableSink {
    pub fn add_to<T: Record>(
        self,
        records: &DataStream<T>,
        encode: impl Fn(T) -> Change + Send + Sync + 'static,
    ) -> DataStreamSink {
        let encode: Encode<T> = Arc::new(encode);
        match self.guarantee {
            DeliveryGuarantee::AtLeastOnce => {
                records.sink_to(move |_| AtLeastOnceSink::new(self.clone(), Arc::clone(&encode)))
            }
            DeliveryGuarantee::ExactlyOnce => records.two_phase_sink_to(move |context| {
                let database = MySql::new(self.clone(), Arc::clone(&encode));
                Ok::<_, UserError>(Resumable(ExactlyOnceSink::new(database, context)))
            }),
        }
    }

    /// Checks names, rights, engines and indexes without writing.
    pub fn check(&self) -> Result<(), MySqlError> {
        Session::check(&self.table.address, Access::Write, async |connection| {
            self.prepare(connection).await?;
            if self.guarantee == DeliveryGuarantee::ExactlyOnce {
                Tables::of(&self.table).check(connection, &self.table).await?;
            }
            Ok(())
        })
    }

    pub(super) fn limits(&self) -> BatchLimits {
        let BatchLimits { records, interval } = BatchLimits::default();
        BatchLimits { records: self.batch_size.unwrap_or(records), interval: self.batch_interval.unwrap_or(interval) }
    }

    /// Checks the table for a subtask, and returns an empty batch.
    pub(super) fn open(&self, session: &mut Session, task: &RuntimeContext) -> Result<(Batch, KeyCheck), UserError> {
        let Target { batch, cascades } =
            session.run(async |connection| self.prepare(connection).await).map_err(MySqlError::for_task)?;
        let is_parallel = task.parallelism() > 1;
        if batch.order != Order::Key && is_parallel && task.subtask() == 0 {
            warn_of_dependent_rows(&self.table.name.to_string());
        }
        let columns = batch.columns.iter().enumerate();
        let columns = columns.map(|(index, column)| (column.clone(), self.key.contains(&index))).collect();
        Ok((batch, KeyCheck { columns, refuses_deletions: cascades && is_parallel }))
    }

    /// Describes the table, and checks the rights on it.
    async fn prepare(&self, connection: &mut Connection) -> Result<Target, Failure> {
        let mut target = self.describe(connection).await?;
        for is_delete in [false, true] {
            target.batch.push(&Change { is_delete, values: vec![Value::Null; self.table.columns.len()] });
            for statement in target.batch.statements(usize::MAX)? {
                connection.check(&statement).await?;
            }
            target.batch.clear();
        }
        Ok(target)
    }

    pub(super) async fn describe(&self, connection: &mut Connection) -> Result<Target, Failure> {
        let columns = self.table.describe(connection, &self.table.columns).await?;
        let mut batch = Batch::new(&self.table.name, columns, self.key.clone());
        if self.key.is_empty() {
            return Ok(Target { batch, cascades: false });
        }
        let has_second_index = self.check_indexes(connection, &batch).await?;
        let delete_rules = self.table.rules_of_own_foreign_keys(connection).await?;
        batch.order = match (delete_rules.is_empty(), has_second_index) {
            (false, _) => Order::Arrival,
            (true, true) => Order::Upserts,
            (true, false) => Order::Key,
        };
        if has_second_index || batch.key_columns().any(|(_, column)| !column.collation.is_empty()) {
            batch.guard_upserts(&self.table.name);
        }
        Ok(Target { batch, cascades: delete_rules.iter().any(|rule| rule == "CASCADE" || rule == "SET NULL") })
    }

    /// Requires a unique index on the key. Returns whether rows with different keys can collide in an index.
    async fn check_indexes(&self, connection: &mut Connection, batch: &Batch) -> Result<bool, Failure> {
        let key = Vec::from_iter(batch.key_columns().map(|(_, column)| &column.name));
        let (mut is_unique, mut can_collide) = (false, false);
        for (name, index) in self.table.unique_indexes(connection).await? {
            let covers_key = key.iter().all(|column| index.columns.contains(*column));
            is_unique |= covers_key && index.columns.len() == key.len();
            // A primary key that the job does not write is generated, and so never collides.
            let is_written = batch.columns.iter().any(|column| index.columns.contains(&column.name));
            can_collide |= (!covers_key || index.has_prefix) && (name != "PRIMARY" || is_written);
        }
        if !is_unique {
            let (table, key) = (&self.table.name, list(key.iter().map(|column| quote(column))));
            let problem = format!(
                "{table} has no unique index on the declared primary key, so upserts would add rows \
                instead of updating them"
            );
            return Err(Failure::unsuitable(problem, format!("run ALTER TABLE {table} ADD UNIQUE ({key})")));
        }
        Ok(can_collide)
    }

    pub(super) fn fenced_session(&self, task: &RuntimeContext) -> Session {
        let mode = if self.key.is_empty() { WriteMode::Append } else { WriteMode::Upsert };
        let mut session = Session::new(&self.table.address, Access::Write);
        session.retries.end_with(task);
        session.fence = Some(Fence::new(task, &format!("{}.{}", self.table.database(), self.table.name.table), mode));
        session
    }

    /// Writes a batch within an open transaction.
    pub(super) async fn write(&self, connection: &mut Connection, batch: &Batch) -> Result<(), Failure> {
        let statements = batch.statements(connection.statement_bytes_max)?;
        if self.key.is_empty() {
            connection.execute("SAVEPOINT batch").await?;
        }
        let write_all = async {
            for statement in &statements {
                connection.execute(statement).await?;
            }
            Ok(())
        };
        match write_all.await {
            // At-least-once delivery may have written some of the rows already. They are accepted if writing them changes nothing.
            Err(duplicate @ Failure::Refused { code: DUPLICATE_ENTRY, .. }) if self.key.is_empty() => {
                connection.execute("ROLLBACK TO batch").await?;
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

#[cfg(test)]
mod tests {
    use perennial_test_servers::mysql::{PASSWORD, Server};

    use super::*;
    use crate::mysql::{Address, TableName};

    /// Applies a change with this key to a new table `t` that has the row `(stored, 1)`. Returns the number of rows, and their sum.
    fn apply(server: &Server, columns: &str, stored: &str, key: &str, is_delete: bool) -> Result<String, String> {
        server.sql(&format!(
            "SET NAMES utf8mb4; DROP TABLE IF EXISTS t; CREATE TABLE t ({columns}); INSERT INTO t (k, v) VALUES ('{stored}', 1)"
        ));
        let mut address = Address::parse(&format!("etl@{}/shop", server.address())).unwrap();
        address.password = Some(PASSWORD.to_owned());
        let mut session = Session::new(&address, Access::Write);
        let table = Table { address, name: TableName::parse("t").unwrap(), columns: vec!["k".into(), "v".into()] };
        let guarantee = DeliveryGuarantee::AtLeastOnce;
        let sink = TableSink { table, key: vec![0], batch_size: None, batch_interval: None, guarantee };
        let write = async |connection: &mut Connection| {
            let mut batch = sink.prepare(connection).await?.batch;
            batch.push(&Change { is_delete, values: [key, "2"].map(|text| Value::Text(text.to_owned())).into() });
            sink.write(connection, &batch).await
        };
        session.run(write).map_err(|error| error.to_string())?;
        Ok(server.sql("SELECT COUNT(*), COALESCE(SUM(v), 0) FROM t"))
    }

    #[test]
    #[ignore = "needs MySQL and MariaDB; tests/run runs it"]
    fn a_change_affects_only_the_row_with_exactly_its_key() {
        for server in [Server::mysql(), Server::mariadb()] {
            let loose = |ty: &str| format!("k {ty} COLLATE utf8mb4_general_ci PRIMARY KEY, v int");
            for (columns, stored, key, is_same) in [
                (loose("varchar(2)"), "a", "A", false),
                (loose("varchar(2)"), "a", "á", false),
                (loose("varchar(2)"), "a", "a ", false),
                (loose("varchar(2)"), "é ", "é ", true),
                (loose("char(2)"), "a ", "a ", true),
                ("k varchar(2) CHARSET latin1 PRIMARY KEY, v int".to_owned(), "é", "é", true),
                ("k blob, v int, PRIMARY KEY (k(1))".to_owned(), "ab", "ac", false),
                (
                    "k datetime(3) PRIMARY KEY, v int UNIQUE".to_owned(),
                    "2025-01-01 00:00:00.5",
                    "2025-01-01 00:00:00.5",
                    true,
                ),
                ("k int PRIMARY KEY, v int, c int DEFAULT 0 UNIQUE".to_owned(), "1", "2", false),
            ] {
                let case = format!("{columns}: `{stored}`, `{key}`");
                let remaining = apply(&server, &columns, stored, key, true).unwrap();
                assert_eq!(remaining, if is_same { "0|0" } else { "1|1" }, "{case}");
                match apply(&server, &columns, stored, key, false) {
                    Ok(rows) => assert!(is_same && rows == "1|2", "{case}: {rows}"),
                    Err(error) => assert!(!is_same && error.contains("`t` has the key ("), "{case}: {error}"),
                }
            }
        }
    }
}
