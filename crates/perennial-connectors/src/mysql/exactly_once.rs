//! MySQL's dialect of the [transactional sink](crate::transactional).

use perennial::{Record, RuntimeContext, UserError};
use perennial_types::layout::encoded;

use super::batch::Batch;
use super::connection::{Access, Connection};
use super::error::{Failure, MySqlError};
use super::session::Session;
use super::sink::{Encode, KeyCheck, NOT_OPEN};
use super::staging::{Commit, Encoded, Tables, part_bytes_max};
use super::table::{Table, TableName, list, quote};
use super::{Change, TableSink};
use crate::transactional::{self, Database, EarlierRows, Loss, Obstacle, Part, Share, StagedTransaction, Writer};

/// Stages batches as encoded changes, and makes statements of them at the commit.
pub(super) struct MySql<T> {
    sink: TableSink,
    encode: Encode<T>,
    name: String,
    tables: Tables,
    session: Session,
    buffer: Option<Buffer>,
}

/// The changes that are not staged yet.
struct Buffer {
    key_check: KeyCheck,
    /// Their rows, for the temporary table.
    checked: Batch,
    parts: Vec<Encoded>,
    part_bytes_max: usize,
}

impl Buffer {
    fn push(&mut self, change: &Change) -> Result<(), Failure> {
        let bytes = encoded(change);
        if bytes.len() > self.part_bytes_max {
            return Err(Failure::too_large(bytes.len()));
        }
        match self.parts.last_mut() {
            Some(last) if last.bytes.len() + bytes.len() <= self.part_bytes_max => {
                last.rows += 1;
                last.bytes.extend(bytes);
            }
            _ => self.parts.push(Encoded { rows: 1, bytes }),
        }
        self.checked.push(change);
        Ok(())
    }

    /// Writes the rows to a temporary table with the target's types, if the user may create one. A trial in the target itself would run
    /// its triggers and use up its generated ids.
    async fn check_values(&self, connection: &mut Connection, target: &Table, name: &TableName) -> Result<(), Failure> {
        let columns = list(target.columns.iter().map(|column| quote(column)));
        // The outer join makes all columns nullable: the target may generate a value for null.
        let create = format!(
            "CREATE TEMPORARY TABLE {name} SELECT {columns} FROM (SELECT 1 AS perennial_one) AS perennial_one \
             LEFT JOIN {} ON FALSE LIMIT 0",
            target.name
        );
        match connection.execute(&create).await {
            Err(failure @ Failure::Refused { .. }) if !failure.is_transient() => return Ok(()),
            created => created?,
        }
        for statement in self.checked.statements(connection.statement_bytes_max)? {
            connection.execute(&statement).await?;
        }
        connection.execute(&format!("DROP TEMPORARY TABLE {name}")).await
    }
}

impl<T> MySql<T> {
    pub(super) fn new(sink: TableSink, encode: Encode<T>) -> Self {
        let (name, tables) = (sink.table.name.to_string(), Tables::of(&sink.table));
        let session = Session::new(&sink.table.address, Access::Write);
        Self { sink, encode, name, tables, session, buffer: None }
    }
}

/// What a transaction stores of its sink: the table, the indexes of the key, and then the columns.
fn describe_target(sink: &TableSink) -> Vec<String> {
    let key = Vec::from_iter(sink.key.iter().map(usize::to_string)).join(" ");
    [sink.table.name.to_string(), key].into_iter().chain(sink.table.columns.iter().cloned()).collect()
}

/// The same sink with the target of a transaction.
fn with_target(sink: &TableSink, described: &[String]) -> Option<TableSink> {
    let [name, key, columns @ ..] = described else { return None };
    let table = Table { address: sink.table.address.clone(), name: TableName::parse(name)?, columns: columns.to_vec() };
    let key = key.split_whitespace().map(|index| index.parse().ok()).collect::<Option<_>>()?;
    Some(TableSink { table, key, ..sink.clone() })
}

impl<T: Record> Database for MySql<T> {
    type Record = T;

    fn server(&self) -> String {
        self.sink.table.address.to_string()
    }

    fn table(&self) -> &str {
        &self.name
    }

    fn has_key(&self) -> bool {
        !self.sink.key.is_empty()
    }

    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.session.retries.count(context);
        let (batch, key_check) = self.sink.open(&mut self.session, context)?;
        let part_bytes_max = self.session.run(async |connection| Ok(part_bytes_max(connection)))?;
        let checked = batch.appending_to(&self.tables.checked);
        self.buffer = Some(Buffer { key_check, checked, parts: Vec::new(), part_bytes_max });
        Ok(())
    }

    fn create_tables(&mut self) -> Result<Option<Obstacle>, UserError> {
        Ok(self.session.run(async |connection| match self.tables.create(connection, &self.sink.table).await {
            Err(Failure::Obstacle(obstacle)) => Ok(Some(obstacle)),
            created => created.map(|()| None),
        })?)
    }

    fn fence_direct_writers(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        Ok(self.sink.fenced_session(context).run(async |connection| connection.execute("DO 0").await)?)
    }

    fn register(&mut self, writer: &Writer, id: Option<&str>) -> Result<String, UserError> {
        Ok(self.session.run_and_commit(async |connection| self.tables.register(connection, writer, id).await)?)
    }

    fn written(&mut self, line: &str) -> Result<Vec<Share>, UserError> {
        Ok(self.session.run(async |connection| self.tables.written(connection, line, &self.name).await)?)
    }

    fn has_committed_at_end(&mut self, writer: &Writer) -> Result<bool, UserError> {
        Ok(self.session.run(async |connection| self.tables.has_committed_at_end(connection, writer).await)?)
    }

    fn committed_rows(&mut self, writers: &[&str]) -> Result<Vec<i64>, UserError> {
        Ok(self.session.run(async |connection| self.tables.committed_rows(connection, writers).await)?)
    }

    fn try_committed_rows(&mut self, writer: &str) -> Result<Vec<i64>, UserError> {
        Ok(self.session.try_once(async |connection| self.tables.committed_rows(connection, &[writer]).await)?)
    }

    fn add(&mut self, record: T) -> Result<bool, UserError> {
        let (buffer, change) = (self.buffer.as_mut().ok_or(NOT_OPEN)?, (self.encode)(record));
        buffer.key_check.check(&change)?;
        buffer.push(&change).map_err(|failure| failure.at(&self.sink.table.address).for_task())?;
        let bytes = buffer.parts.iter().map(|part| part.bytes.len()).sum();
        Ok(self.sink.limits().are_reached(buffer.checked.records, bytes))
    }

    fn stage(&mut self, first: Part<'_>) -> Result<i64, UserError> {
        let Some(buffer) = self.buffer.as_mut().filter(|buffer| !buffer.parts.is_empty()) else { return Ok(0) };
        let stage = async |connection: &mut Connection| {
            buffer.check_values(connection, &self.sink.table, &self.tables.checked).await?;
            self.tables.stage(connection, first, &buffer.parts).await
        };
        self.session.run_and_commit(stage).map_err(MySqlError::for_task)?;
        buffer.checked.clear();
        Ok(std::mem::take(&mut buffer.parts).len().try_into()?)
    }

    fn staged_parts(&mut self, writer: &str, number: i64) -> Result<i64, UserError> {
        Ok(self.session.run(async |connection| self.tables.staged_parts(connection, writer, number).await)?)
    }

    fn prepare(&mut self) -> Result<Vec<String>, UserError> {
        Ok(describe_target(&self.sink))
    }

    fn commit(&mut self, prepared: &StagedTransaction, earlier: EarlierRows) -> Result<Loss, UserError> {
        let sink = with_target(&self.sink, &prepared.statements)
            .ok_or("the checkpoint has a transaction for another kind of database")?;
        let commit = async |connection: &mut Connection| {
            let mut open = Commit { connection, tables: &self.tables, sink: &sink };
            open.begin().await?;
            transactional::commit(&mut open, prepared, earlier).await
        };
        self.session.run_and_commit(commit).map_err(MySqlError::for_task)
    }

    fn try_discard(&mut self, writer: &str, number: i64) -> Result<(), UserError> {
        Ok(self.session.try_once(async |connection| self.tables.discard(connection, writer, number).await)?)
    }

    fn sweep(&mut self, writer: &Writer) -> Result<(), UserError> {
        Ok(self.session.run_and_commit(async |connection| self.tables.sweep(connection, writer).await)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DeliveryGuarantee;
    use crate::mysql::Address;

    #[test]
    fn the_target_of_a_transaction_keeps_its_form() {
        let table = Table { address: Address::default(), name: TableName::parse("t").unwrap(), columns: Vec::new() };
        let guarantee = DeliveryGuarantee::ExactlyOnce;
        let sink = TableSink { table, key: Vec::new(), batch_size: None, batch_interval: None, guarantee };
        let stored = ["`shop`.`a.b`", "2 0", "k", "v", "day"].map(str::to_owned);
        let restored = with_target(&sink, &stored).unwrap();
        assert_eq!((restored.table.name.table.as_str(), &restored.key[..]), ("a.b", &[2, 0][..]));
        assert_eq!(describe_target(&restored), stored);
        assert!(with_target(&sink, &["INSERT INTO t".to_owned()]).is_none());
    }
}
