//! Change capture from PostgreSQL, by logical replication. `reader.rs` has the sequence of a connection attempt.

mod catalog;
mod column_type;
mod connection;
mod login;
mod pgoutput;
mod publication;
mod reader;
#[cfg(test)]
mod released;
mod slot;
mod snapshot;
mod state;
mod stream;
mod unlogged;

use std::sync::Arc;

use perennial::{DataStream, JobError, Record, StreamExecutionEnvironment, UserError};
use postgres_protocol::escape::escape_identifier;

use self::reader::PostgresReader;
use super::address;
use crate::cdc::{CapturedRow, Decode, StartupMode, add_source};

/// The operator, unless the program names it.
const NAME: &str = "PostgreSQL CDC";

/// The server truncates longer names.
const NAME_BYTES_MAX: usize = 63;

/// Reads the rows of a table and then their changes, exactly once. The table needs a primary key and `REPLICA IDENTITY FULL`.
pub struct PostgresCdcSource<T> {
    address: String,
    settings: Settings,
    decode: Decode<T>,
}

#[derive(Default)]
struct Settings {
    schema: String,
    table: String,
    columns: Vec<String>,
    /// Empty if any primary key will do.
    expected_key: Vec<String>,
    /// `None` for a temporary slot.
    slot: Option<String>,
    is_failover_slot: bool,
    publication: String,
    mode: StartupMode,
    skips_truncates: bool,
    commit_delay: usize,
}

impl Settings {
    fn quoted_table(&self) -> String {
        format!("{}.{}", escape_identifier(&self.schema), escape_identifier(&self.table))
    }
}

impl<T> PostgresCdcSource<T> {
    /// Reads `columns` of a table at an address such as `postgresql://user:password@host/database`. Names are case-sensitive and have no
    /// quotes. An error of `decode` fails the job permanently.
    pub fn new(
        address: &str,
        schema: &str,
        table: &str,
        columns: impl IntoIterator<Item = impl Into<String>>,
        decode: impl Fn(CapturedRow<'_>) -> Result<T, UserError> + Send + Sync + 'static,
    ) -> Self {
        let settings = Settings {
            schema: schema.to_owned(),
            table: table.to_owned(),
            columns: columns.into_iter().map(Into::into).collect(),
            publication: publication::default_name(schema, table),
            commit_delay: 3,
            ..Settings::default()
        };
        Self { address: address.to_owned(), settings, decode: Arc::new(decode) }
    }

    /// Names the replication slot, which is created if necessary and outlives the job. The job then needs checkpoints.
    ///
    /// Without this call the slot is temporary: a restart or a lost connection fails the job.
    pub fn with_slot(mut self, name: &str) -> Self {
        self.settings.slot = Some(name.to_owned());
        self
    }

    /// Creates the slot so that standbys synchronize it. Needs PostgreSQL 17.
    pub fn with_slot_failover(mut self) -> Self {
        self.settings.is_failover_slot = true;
        self
    }

    /// Names the publication, which is created if necessary. The default is `perennial_SCHEMA_TABLE`.
    pub fn with_publication(mut self, name: &str) -> Self {
        name.clone_into(&mut self.settings.publication);
        self
    }

    /// Chooses what a job without state reads.
    pub fn with_startup_mode(mut self, mode: StartupMode) -> Self {
        self.settings.mode = mode;
        self
    }

    /// Refuses a table whose primary key has other columns than these.
    pub fn with_expected_key(mut self, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.settings.expected_key = columns.into_iter().map(Into::into).collect();
        self
    }

    /// Retains the log for this many checkpoints before the latest, so that they can be restored too. The default is 3.
    pub fn with_commit_delay(mut self, checkpoints: usize) -> Self {
        self.settings.commit_delay = checkpoints;
        self
    }

    /// Continues after `TRUNCATE` and after the removal of a partition. Their rows are never retracted.
    ///
    /// Other DDL that changes rows without logging them, such as attaching a partition with rows, then only gives a warning.
    pub fn skip_truncates(mut self) -> Self {
        self.settings.skips_truncates = true;
        self
    }
}

/// Sources that capture changes from PostgreSQL.
pub trait PostgresCdcSources {
    /// A source with one subtask. Partition its records by key, to keep the changes of each row in order.
    fn read_postgres_changes<T: Record>(&self, source: PostgresCdcSource<T>) -> DataStream<T>;
}

impl PostgresCdcSources for StreamExecutionEnvironment {
    fn read_postgres_changes<T: Record>(&self, source: PostgresCdcSource<T>) -> DataStream<T> {
        let PostgresCdcSource { address, settings, decode } = source;
        let refuse = |problem: String, remedy: &str| {
            self.fail(JobError::Operator { operator: NAME.to_owned(), problem, remedy: remedy.to_owned() });
            self.from_collection(Vec::new())
        };
        if let Some(name) = settings.slot.as_ref().filter(|name| !slot::is_valid_name(name)) {
            return refuse(
                format!("`{name}` is not a valid replication slot name"),
                "use 1 to 63 lower-case letters, digits and underscores",
            );
        }
        match address::parse(&address) {
            Ok(config) => {
                let reader = PostgresReader { config, settings };
                let slot = reader.slot();
                let rows = add_source(self, NAME, reader, decode);
                slot.map_or_else(|| rows.clone(), |slot| rows.reading_slot(&slot))
            }
            Err(error) => refuse(error.to_string(), "correct the connection URL"),
        }
    }
}
