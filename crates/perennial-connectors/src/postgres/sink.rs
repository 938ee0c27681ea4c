//! What a PostgreSQL sink of the user's is made of.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use perennial::{RuntimeContext, SuppressRestarts, UserError, WriteMode};
use serde::Serialize;
use tokio_postgres::Config;
use tokio_postgres::config::TargetSessionAttrs;
use tokio_postgres::types::Type;

use super::address::parse;
use super::batch::Batch;
use super::constraints::{self, Dependency};
use super::error::{Failure, PostgresError};
use super::floats::AllFloats;
use super::key::Columns;
use super::precision::NarrowColumn;
use super::row::{ColumnTypes, DOCUMENT_TEXT, FieldMapping};
use super::row_count::{self, RowCount};
use super::session::{Session, Transaction};
use super::statement::Table;
use super::swap::Swap;
use crate::DeliveryGuarantee;
use crate::batch_limits::BatchLimits;
use crate::fence::Fence;
use crate::upsert_key::{KeyError, warn_of_dependent_rows};

/// Name and type of each column of a table.
const COLUMN_TYPES: &str = "SELECT ARRAY[attname::text, coalesce(nullif(typbasetype, 0), atttypid)::regtype::text] \
                            FROM pg_attribute JOIN pg_type ON pg_type.oid = atttypid WHERE attrelid = $1::regclass";

/// Says of a record whether it removes its row.
type Deletes<T> = Arc<dyn Fn(&T) -> bool + Send + Sync>;

/// Writes records to PostgreSQL, in batches. Flink's `JdbcSink`.
///
/// A record is anything that serde can write. Fields of a struct go to the columns of their [names](perennial_formats::names), those of a tuple to the columns in their
/// order. The server makes values of the columns' types of them, as it does with text: numbers, dates, `jsonb`, arrays and so on. Text that is an object or
/// a list of JSON is this document in a column of `json` or `jsonb`, and any other text is a text there. A value that its column would round or cut off
/// fails the job.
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
    limits: BatchLimits,
    guarantee: Option<DeliveryGuarantee>,
    json_strings: JsonStrings,
    materialized_table: Option<String>,
}

/// Which strings are parsed as documents in a column of `json` or `jsonb`. The others are stored as JSON strings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum JsonStrings {
    ObjectsAndArrays,
    Valid,
    /// Like `Valid`, and a value may have a second spelling for such a column.
    Paired,
    All,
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
        let table = Table { name: table.to_owned(), columns, ..Table::default() };
        Self::to(address, Target::Table(table))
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
            limits: BatchLimits::default(),
            guarantee: None,
            json_strings: JsonStrings::ObjectsAndArrays,
            materialized_table: None,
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
        Self { limits: BatchLimits { records, ..self.limits }, ..self }
    }

    /// How long a record may wait for its batch to fill up: a second, unless it is said here.
    pub fn with_batch_interval(self, interval: Duration) -> Self {
        Self { limits: BatchLimits { interval, ..self.limits }, ..self }
    }

    /// What holds after failures. The default is exactly once, unless the sink has a key and no deletes: a replay makes such upserts exact.
    pub fn with_delivery_guarantee(self, guarantee: DeliveryGuarantee) -> Self {
        Self { guarantee: Some(guarantee), ..self }
    }

    /// A string for a column of `json` or `jsonb` is always the text of a document, so `42` is a number and malformed JSON is refused.
    pub fn with_documents_as_text(self) -> Self {
        Self { json_strings: JsonStrings::All, ..self }
    }

    /// Like [`with_documents_as_text`](Self::with_documents_as_text), but a string that is not valid JSON is stored as a JSON string.
    pub fn with_documents_or_plain_text(self) -> Self {
        Self { json_strings: JsonStrings::Valid, ..self }
    }

    /// Like [`with_documents_or_plain_text`](Self::with_documents_or_plain_text), but a list is a pair of strings: a column of `json` or
    /// `jsonb` takes the second, and any other column the first. For `perennial sql`: not a stable API.
    #[doc(hidden)]
    pub fn with_paired_documents(self) -> Self {
        Self { json_strings: JsonStrings::Paired, ..self }
    }

    /// Counts the written rows under this name. In a backfill, the first commit of subtask 0 replaces them, so that subtask has to get
    /// all records. For `perennial sql`: not a stable API.
    #[doc(hidden)]
    pub fn of_materialized_table(self, name: &str) -> Self {
        Self { materialized_table: Some(name.to_owned()), ..self }
    }

    /// What the tasks work with, or what is wrong with it.
    pub(super) fn build(self) -> Result<Settings<T>, String> {
        let Self { address, target, deletes, limits, guarantee, json_strings, materialized_table } = self;
        let mut config = parse(&address).map_err(|error| error.to_string())?;
        // A standby accepts the login, and then refuses every write.
        if config.get_hosts().len() > 1 && config.get_target_session_attrs() == TargetSessionAttrs::Any {
            config.target_session_attrs(TargetSessionAttrs::ReadWrite);
        }
        if limits.records == 0 {
            return Err("the batch size is 0, but a batch must hold at least one record".to_owned());
        }
        let (name, declared) = match target {
            Target::Statement(_) if deletes.is_some() => {
                return Err(
                    "the sink's delete option is not supported with a custom SQL statement, which must handle \
                    deletes itself"
                        .to_owned(),
                );
            }
            Target::Statement(statement) => {
                let output = Output { statements: vec![statement], ..Output::default() };
                (
                    "the tables of the sink's SQL statement".to_owned(),
                    Statements { output, check: Output::default(), table: None, counted_as: None },
                )
            }
            Target::Table(table) => {
                table.check()?;
                if deletes.is_some() && table.key.is_empty() {
                    return Err("deleting rows needs a key, and the sink has no key columns".to_owned());
                }
                (table.name.clone(), Statements::of(table, deletes.is_some(), None, Dependency::None))
            }
        };
        // A replay overwrites the rows of upserts, but need not delete the same rows again.
        let is_idempotent = !declared.output.key.is_empty() && deletes.is_none();
        let default = if is_idempotent { DeliveryGuarantee::AtLeastOnce } else { DeliveryGuarantee::ExactlyOnce };
        Ok(Settings {
            config,
            name,
            declared,
            opened: OnceLock::new(),
            json_strings,
            deletes,
            limits,
            guarantee: guarantee.unwrap_or(default),
            materialized_table,
        })
    }
}

/// What is done with a batch.
pub(super) struct Statements {
    pub(super) output: Output,
    /// What finds values that are none of their columns', and writes nothing.
    pub(super) check: Output,
    /// None if records are written as they are.
    pub(super) table: Option<Table>,
    /// The writer whose rows `output` counts.
    counted_as: Option<String>,
}

impl Statements {
    pub(super) fn row_count(&self) -> Option<RowCount<'_>> {
        Some(RowCount { table: self.table.as_ref()?, writer: self.counted_as.as_ref()? })
    }

    fn of(table: Table, deletes: bool, counted_as: Option<String>, dependency: Dependency) -> Self {
        let (delete, insert) = match counted_as.as_deref().map(|writer| RowCount { table: &table, writer }) {
            Some(count) => (count.deleting(&table.delete()), count.inserting(&table.insert())),
            None => (table.delete(), table.insert()),
        };
        let mut statements = Vec::from_iter(deletes.then_some(delete).into_iter().chain([insert]));
        // Otherwise a deletion would cascade to the rows that this batch gives another parent.
        if matches!(dependency, Dependency::ForeignKey { .. }) {
            statements.reverse();
        }
        let check = Output { statements: vec![table.check_values()], ..Output::default() };
        Self {
            output: Output { statements, key: table.key.clone(), dependency },
            check,
            table: Some(table),
            counted_as,
        }
    }
}

/// What the server has said about a table.
struct Opened {
    statements: Statements,
    /// Of the columns whose values are converted here.
    types: ColumnTypes,
    narrow: Vec<NarrowColumn>,
}

/// A [`PostgresSink`] in which nothing is wrong.
pub(super) struct Settings<T> {
    pub(super) config: Config,
    /// The table, for people.
    pub(super) name: String,
    /// Without regard to the types of columns.
    declared: Statements,
    /// For a table, once a subtask is open.
    opened: OnceLock<Opened>,
    json_strings: JsonStrings,
    deletes: Option<Deletes<T>>,
    pub(super) limits: BatchLimits,
    pub(super) guarantee: DeliveryGuarantee,
    pub(super) materialized_table: Option<String>,
}

impl<T> Settings<T> {
    pub(super) fn statements(&self) -> &Statements {
        self.opened.get().map_or(&self.declared, |opened| &opened.statements)
    }

    /// The fence for at-least-once delivery. A custom statement counts as appending.
    pub(super) fn fence(&self, task: &RuntimeContext) -> Fence {
        let mode = if self.declared.output.key.is_empty() { WriteMode::Append } else { WriteMode::Upsert };
        Fence::new(task, &self.name, mode)
    }

    /// `None` for a custom statement.
    pub(super) fn swap(&self, is_forced: bool) -> Option<Swap<'_>> {
        let statements = self.statements();
        let table = statements.table.as_ref()?;
        Some(Swap { table, count: statements.row_count(), is_forced })
    }

    /// A materialized table needs no further rights, so it does without counts if the server refuses them.
    fn counting_if_possible(&self, session: &mut Session, table: Table) -> Result<Statements, PostgresError> {
        let deletes = self.deletes.is_some();
        let dependency = session.request(async |request: &Transaction<'_>| Dependency::of(request, &table).await)?;
        if let Some(name) = &self.materialized_table {
            let counting = Statements::of(table.clone(), deletes, Some(name.clone()), dependency);
            let created =
                session.transaction(async |transaction: &Transaction<'_>| row_count::create_table(transaction).await);
            match created.and_then(|()| counting.output.rehearse(session, "[]")) {
                Err(error @ PostgresError::Refused { .. }) => {
                    tracing::info!(%error, "the rows of `{name}` are not counted, so a rebuild of it needs FORCE");
                }
                checked => return checked.map(|()| counting),
            }
        }
        Ok(Statements::of(table, deletes, None, dependency))
    }

    /// Checks the table for a subtask, and returns an empty batch.
    pub(super) fn open(&self, session: &mut Session, task: &RuntimeContext) -> Result<Batch, PostgresError> {
        self.describe(session)?;
        let (dependency, is_parallel) = (self.statements().output.dependency, task.parallelism() > 1);
        if matches!(dependency, Dependency::Index | Dependency::ForeignKey { .. }) && is_parallel && task.subtask() == 0
        {
            warn_of_dependent_rows(&self.name);
        }
        let refuses_deletions = is_parallel && dependency == Dependency::ForeignKey { cascades: true };
        let narrow = self.opened.get().map(|opened| opened.narrow.clone()).unwrap_or_default();
        Ok(Batch::new(FieldMapping::new(narrow, self.json_strings == JsonStrings::Paired), refuses_deletions))
    }

    /// Asks the server what it wants. What is wrong with tables and rights is said at once.
    fn describe(&self, session: &mut Session) -> Result<(), PostgresError> {
        self.statements().output.rehearse(session, "[]")?;
        let Some(table) = self.declared.table.as_ref().filter(|_| self.opened.get().is_none()) else { return Ok(()) };
        let columns = session.request(async |request: &Transaction<'_>| {
            request.query::<Vec<String>>(COLUMN_TYPES, &[(&self.name, Type::TEXT)]).await
        })?;
        let columns = columns.into_iter().filter_map(|pair| <[String; 2]>::try_from(pair).ok()).map(Into::into);
        let (documents, mut types): (ColumnTypes, ColumnTypes) = columns.partition(|(_, ty): &(String, String)| {
            self.json_strings != JsonStrings::ObjectsAndArrays && matches!(ty.as_str(), "json" | "jsonb")
        });
        if matches!(self.json_strings, JsonStrings::Valid | JsonStrings::Paired) {
            types.extend(documents.keys().map(|column| (column.clone(), DOCUMENT_TEXT.to_owned())));
        }
        let Columns { loose, narrow } =
            session.request(async |request: &Transaction<'_>| Columns::of(request, table).await)?;
        let statements = self.counting_if_possible(session, Table { documents, loose_key: loose, ..table.clone() })?;
        // Another subtask may have asked at the same time.
        let _ = self.opened.set(Opened { statements, types, narrow });
        Ok(())
    }
}

impl<T: Serialize> Settings<T> {
    /// Adds a record to a batch. True when the batch is to be written.
    pub(super) fn add(&self, record: &T, batch: &mut Batch) -> Result<bool, UserError> {
        let mut json = serde_json::to_string(&AllFloats(record))?;
        if let Some(Table { columns, .. }) = &self.declared.table {
            let deleted = self.deletes.as_ref().is_some_and(|deletes| deletes(record));
            if deleted && batch.refuses_deletions {
                return Err(KeyError::UnorderedCascade.for_task());
            }
            let Opened { types, .. } = self.opened.get().ok_or("internal error: the sink is not open")?;
            json = batch.mapping.row(&json, columns, types, deleted).map_err(SuppressRestarts::new)?;
        }
        batch.push(&json);
        Ok(self.limits.are_reached(batch.records, batch.bytes()))
    }
}

/// How a batch is written.
#[derive(Clone, Default)]
pub(super) struct Output {
    /// One after the other, on the same batch.
    pub(super) statements: Vec<String>,
    /// Columns by which a record is named in errors.
    pub(super) key: Vec<String>,
    pub(super) dependency: Dependency,
}

impl Output {
    pub(super) async fn write(&self, transaction: &Transaction<'_>, json: &str) -> Result<(), Failure> {
        // Savepoints burden the server, so other tables do without.
        match self.dependency {
            Dependency::None => transaction.write_all(&self.statements, json).await,
            _ => constraints::write_in_order(transaction, &self.statements, json).await,
        }
    }

    /// Writes a batch and undoes it.
    pub(super) fn rehearse(&self, session: &mut Session, json: &str) -> Result<(), PostgresError> {
        session.rehearsal(async |transaction: &Transaction<'_>| self.write(transaction, json).await)
    }
}
