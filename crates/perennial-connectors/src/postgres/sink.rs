//! What a PostgreSQL sink of the user's is made of.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use perennial::{SuppressRestarts, UserError};
use serde::Serialize;
use tokio_postgres::Config;
use tokio_postgres::types::Type;

use super::address::parse;
use super::batch::Batch;
use super::error::{Failure, PostgresError};
use super::floats::AllFloats;
use super::row::ColumnTypes;
use super::session::{Session, Transaction};
use super::statement::Table;
use crate::DeliveryGuarantee;

/// Bytes of records after which a batch is written, however few they are.
const BATCH_BYTES: usize = 4 << 20;

/// Name and type of each column of a table.
const COLUMN_TYPES: &str = "SELECT ARRAY[attname::text, coalesce(nullif(typbasetype, 0), atttypid)::regtype::text] \
                            FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid WHERE attrelid = $1::regclass";

/// Says of a record whether it removes its row.
type Deletes<T> = Arc<dyn Fn(&T) -> bool + Send + Sync>;

/// Writes records to PostgreSQL, in batches. Flink's `JdbcSink`.
///
/// A record is anything that serde can write. Fields of a struct go to the columns of their [names](perennial_formats::names), those of a tuple to the columns in their
/// order. The server makes values of the columns' types of them, as it does with text: numbers, dates, `jsonb`, arrays and so on. Text that is an object or
/// a list of JSON is this document in a column of `json` or `jsonb`, and any other text is a text there.
///
/// ```
/// # use perennial::prelude::*;
/// # use perennial_connectors::prelude::*;
/// # fn write(counts: &DataStream<(String, u64)>) {
/// let sink = PostgresSink::table("postgresql://etl:secret@db/shop", "visits", ["page", "count"])
///     .with_key(["page"])
///     .with_delivery_guarantee(DeliveryGuarantee::ExactlyOnce);
/// counts.sink_to_postgres(sink).uid("visits");
/// # }
/// ```
pub struct PostgresSink<T> {
    address: String,
    target: Target,
    deletes: Option<Deletes<T>>,
    batch_size: usize,
    batch_interval: Duration,
    guarantee: DeliveryGuarantee,
}

enum Target {
    Table(Table),
    Statement(String),
}

impl<T> PostgresSink<T> {
    /// A row of a table for each record. The table is named as in SQL, such as `shop.visits`; columns are named as they are.
    ///
    /// The address is that of libpq: `postgresql://USER:PASSWORD@HOST:PORT/DATABASE`, with several hosts and options if need be.
    pub fn table<C: Into<String>>(address: &str, table: &str, columns: impl IntoIterator<Item = C>) -> Self {
        let columns = columns.into_iter().map(Into::into).collect();
        Self::to(address, Target::Table(Table { name: table.to_owned(), columns, key: Vec::new() }))
    }

    /// Whatever a statement makes of a batch. Its parameter `$1` is a JSON array of records, which `json_to_recordset` and its like turn into rows.
    ///
    /// ```
    /// # use perennial_connectors::prelude::*;
    /// let sink = PostgresSink::<(String, u64)>::statement(
    ///     "postgresql://etl@db/shop",
    ///     "INSERT INTO totals AS total (page, count)
    ///      SELECT visit ->> 0, sum((visit ->> 1)::bigint) FROM json_array_elements($1::json) AS visit GROUP BY 1
    ///      ON CONFLICT (page) DO UPDATE SET count = total.count + excluded.count",
    /// );
    /// ```
    pub fn statement(address: &str, statement: &str) -> Self {
        Self::to(address, Target::Statement(statement.to_owned()))
    }

    fn to(address: &str, target: Target) -> Self {
        Self {
            address: address.to_owned(),
            target,
            deletes: None,
            batch_size: 1000,
            batch_interval: Duration::from_secs(1),
            guarantee: DeliveryGuarantee::default(),
        }
    }

    /// Columns that identify a row: a record replaces the row that has the same. The table needs a primary key or a unique index of them.
    pub fn with_key<C: Into<String>>(mut self, key: impl IntoIterator<Item = C>) -> Self {
        if let Target::Table(table) = &mut self.target {
            table.key = key.into_iter().map(Into::into).collect();
        }
        self
    }

    /// Records that remove the row with their key.
    pub fn with_deletes(self, deletes: impl Fn(&T) -> bool + Send + Sync + 'static) -> Self {
        Self { deletes: Some(Arc::new(deletes)), ..self }
    }

    /// Records that are written at once, if they come quickly: 1000, unless it is said here.
    pub fn with_batch_size(self, records: usize) -> Self {
        Self { batch_size: records, ..self }
    }

    /// How long a record may wait for its batch to fill up: a second, unless it is said here.
    pub fn with_batch_interval(self, interval: Duration) -> Self {
        Self { batch_interval: interval, ..self }
    }

    /// What holds after failures: at least once, unless it is said here.
    pub fn with_delivery_guarantee(self, guarantee: DeliveryGuarantee) -> Self {
        Self { guarantee, ..self }
    }

    /// What the tasks work with, or what is wrong with it.
    pub(super) fn build(self) -> Result<Settings<T>, String> {
        let Self { address, target, deletes, batch_size, batch_interval, guarantee } = self;
        let config = parse(&address).map_err(|error| error.to_string())?;
        if batch_size == 0 {
            return Err("a batch needs a record".to_owned());
        }
        let output = match &target {
            Target::Statement(_) if deletes.is_some() => {
                return Err("a statement deletes by itself".to_owned());
            }
            Target::Statement(statement) => Output { statements: vec![statement.clone()], key: Vec::new() },
            Target::Table(table) => {
                table.check()?;
                if deletes.is_some() && table.key.is_empty() {
                    return Err("rows are deleted by their key, and there is none".to_owned());
                }
                let delete = deletes.is_some().then(|| table.delete());
                Output { statements: delete.into_iter().chain([table.insert()]).collect(), key: table.key.clone() }
            }
        };
        let (name, check, table) = match target {
            Target::Table(table) => (table.name.clone(), vec![table.check_values()], Some(table)),
            Target::Statement(_) => ("the tables of its statement".to_owned(), Vec::new(), None),
        };
        let check = Output { statements: check, key: Vec::new() };
        let types = OnceLock::new();
        Ok(Settings { config, name, output, check, table, types, deletes, batch_size, batch_interval, guarantee })
    }
}

/// A [`PostgresSink`] in which nothing is wrong.
pub(super) struct Settings<T> {
    pub(super) config: Config,
    /// The table, for people.
    pub(super) name: String,
    pub(super) output: Output,
    /// What finds values that are none of their columns', and writes nothing.
    pub(super) check: Output,
    /// None if records are written as they are.
    pub(super) table: Option<Table>,
    /// Known once a subtask is open.
    types: OnceLock<ColumnTypes>,
    deletes: Option<Deletes<T>>,
    batch_size: usize,
    pub(super) batch_interval: Duration,
    pub(super) guarantee: DeliveryGuarantee,
}

impl<T> Settings<T> {
    /// Asks the server what it wants. What is wrong with tables and rights is said at once.
    pub(super) fn open(&self, session: &mut Session) -> Result<(), PostgresError> {
        self.output.rehearse(session, "[]")?;
        if self.table.is_some() && self.types.get().is_none() {
            let columns = session.request(async |request: &Transaction<'_>| {
                request.query::<Vec<String>>(COLUMN_TYPES, &[(&self.name, Type::TEXT)]).await
            })?;
            // Another subtask may have asked at the same time.
            let _ = self.types.set(
                columns.into_iter().filter_map(|pair| <[String; 2]>::try_from(pair).ok()).map(Into::into).collect(),
            );
        }
        Ok(())
    }
}

impl<T: Serialize> Settings<T> {
    /// Adds a record to a batch. True when the batch is to be written.
    pub(super) fn add(&self, record: &T, batch: &mut Batch) -> Result<bool, UserError> {
        let mut json = serde_json::to_string(&AllFloats(record))?;
        if let Some(Table { columns, .. }) = &self.table {
            let deleted = self.deletes.as_ref().is_some_and(|deletes| deletes(record));
            let types = self.types.get().ok_or("the sink is not open")?;
            json = batch.mapping.row(&json, columns, types, deleted).map_err(SuppressRestarts::new)?;
        }
        batch.push(&json);
        Ok(batch.records >= self.batch_size || batch.bytes() >= BATCH_BYTES)
    }
}

/// How a batch is written.
#[derive(Clone)]
pub(super) struct Output {
    /// One after the other, on the same batch.
    pub(super) statements: Vec<String>,
    /// Columns by which a record is named in errors.
    pub(super) key: Vec<String>,
}

impl Output {
    pub(super) async fn write(&self, transaction: &Transaction<'_>, json: &str) -> Result<(), Failure> {
        for statement in &self.statements {
            transaction.write(statement, json).await?;
        }
        Ok(())
    }

    /// Writes a batch and undoes it.
    pub(super) fn rehearse(&self, session: &mut Session, json: &str) -> Result<(), PostgresError> {
        session.rehearsal(async |transaction: &Transaction<'_>| self.write(transaction, json).await)
    }
}
