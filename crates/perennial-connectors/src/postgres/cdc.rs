//! Change capture from PostgreSQL, by logical replication. `reader.rs` has the sequence of a connection attempt.

mod capture;
mod catalog;
mod column_type;
mod connection;
mod login;
mod monitor;
mod pgoutput;
mod publication;
mod reader;
#[cfg(test)]
mod released;
mod slot;
mod snapshot;
mod start;
mod state;
mod stream;
mod unlogged;

use std::sync::Arc;

use perennial::{DataStream, JobError, Record, StreamExecutionEnvironment, UserError};
use perennial_types::ReplicationSlot;
use postgres_protocol::escape::escape_identifier;

use self::reader::PostgresReader;
use super::address;
use crate::cdc::{CapturedRow, Decode, Integrity, OutputOptions, Selection, StartupMode, add_source, block_on};

/// The operator, unless the program names it.
const NAME: &str = "PostgreSQL CDC";

/// The server truncates longer names.
const NAME_BYTES_MAX: usize = 63;

/// Reads the rows of a table and then their changes, exactly once. The table needs a primary key and `REPLICA IDENTITY FULL`.
pub struct PostgresCdcSource<T> {
    address: String,
    slot: SlotSettings,
    settings: Settings,
    options: OutputOptions,
    decode: Decode<T>,
}

/// What the tables of a reader share.
struct SlotSettings {
    /// `None` for a temporary slot.
    name: Option<String>,
    is_failover: bool,
    commit_delay: usize,
}

/// How one table is read.
#[derive(Clone, Default)]
struct Settings {
    schema: String,
    table: String,
    columns: Vec<String>,
    /// Empty if any primary key will do.
    expected_key: Vec<String>,
    /// `None` for the table's own publication.
    publication: Option<String>,
    mode: StartupMode,
    skips_truncates: bool,
    is_upsert: bool,
    integrity: Integrity,
}

impl Settings {
    fn publication(&self) -> String {
        self.publication.clone().unwrap_or_else(|| publication::default_name(&self.schema, &self.table))
    }

    fn quoted_table(&self) -> String {
        format!("{}.{}", escape_identifier(&self.schema), escape_identifier(&self.table))
    }
}

impl<T> PostgresCdcSource<T> {
    /// Reads `columns` of a table at an address such as `postgresql://user:password@host/database`. Names are case-sensitive and have no
    /// quotes. Unless a table has exactly these names, one with any of `*+?[({|\` is a regular expression, and selects all matching tables.
    /// An error of `decode` fails the job permanently.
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
            ..Settings::default()
        };
        let slot = SlotSettings { name: None, is_failover: false, commit_delay: 3 };
        Self {
            address: address.to_owned(),
            slot,
            settings,
            options: OutputOptions::default(),
            decode: Arc::new(decode),
        }
    }

    /// Names the replication slot, which is created if necessary and outlives the job. The job then needs checkpoints.
    ///
    /// Without this call the slot is temporary: a restart or a lost connection fails the job.
    pub fn with_slot(mut self, name: &str) -> Self {
        self.slot.name = Some(name.to_owned());
        self
    }

    /// Creates or alters the slot so that standbys synchronize it. Needs PostgreSQL 17.
    pub fn with_slot_failover(mut self) -> Self {
        self.slot.is_failover = true;
        self
    }

    /// Names the publication, which is created if necessary. The default is `perennial_SCHEMA_TABLE`.
    pub fn with_publication(mut self, name: &str) -> Self {
        self.settings.publication = Some(name.to_owned());
        self
    }

    /// Chooses what a job without state reads. State that began with [`StartupMode::LatestOffset`] is refused in the other modes.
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
        self.slot.commit_delay = checkpoints;
        self
    }

    /// Continues after `TRUNCATE` and after the removal of a partition. Their rows are never retracted.
    ///
    /// The source then keeps no checksum of the table, and fails at other DDL that may have changed rows without logging them.
    pub fn skip_truncates(mut self) -> Self {
        self.settings.skips_truncates = true;
        self
    }

    /// For `perennial-sql`.
    #[doc(hidden)]
    pub fn with_output_options(mut self, options: OutputOptions) -> Self {
        self.options = options;
        self
    }

    /// Drops the source's slot if it is among `dropped`, and returns it. Its `retained_bytes` are `None` if it does not exist. Blocks.
    /// For `perennial-sql`.
    #[doc(hidden)]
    pub fn inspect_slot(self, dropped: &[ReplicationSlot]) -> Result<ReplicationSlot, UserError> {
        let config = address::parse(&self.address)?;
        let reader = PostgresReader { config, slot: self.slot, selections: Vec::new(), outputs: Vec::new() };
        let slot = reader.permanent_slot().filter(|slot| slot::is_valid_name(&slot.name));
        let mut slot = slot.ok_or("the source has no valid replication slot name")?;
        slot.retained_bytes = block_on(reader.inspect_slot(&slot.name, slot.is_among(dropped)))??;
        Ok(slot)
    }
}

impl<T: Record> PostgresCdcSource<T> {
    /// Reads several tables through one connection and one replication slot, and returns a stream for each source. All sources need the
    /// same address and slot, and none may read only a snapshot.
    ///
    /// Each stream stores the position of its table under its own uid, so an upgrade can add and remove tables.
    pub fn read_together(env: &StreamExecutionEnvironment, sources: Vec<Self>) -> Vec<DataStream<T>> {
        let refuse = |problem: String, remedy: &str| {
            env.fail(JobError::Operator { operator: NAME.to_owned(), problem, remedy: remedy.to_owned() });
            sources.iter().map(|_| env.from_collection(Vec::new())).collect()
        };
        let Some((first, others)) = sources.split_first() else { return Vec::new() };
        let reads_log = |source: &Self| source.settings.mode != StartupMode::Snapshot;
        let differs = |other: &Self| (&other.address, &other.slot.name) != (&first.address, &first.slot.name);
        if others.iter().any(|other| differs(other) || !reads_log(other) || !reads_log(first)) {
            let problem = "sources that are read together differ in address or slot, or read only a snapshot";
            return refuse(problem.to_owned(), "read those sources separately");
        }
        if let Some(name) = first.slot.name.as_ref().filter(|name| !slot::is_valid_name(name)) {
            return refuse(
                format!("`{name}` is not a valid replication slot name"),
                "use 1 to 63 lower-case letters, digits and underscores",
            );
        }
        let config = match address::parse(&first.address) {
            Ok(config) => config,
            Err(error) => return refuse(error.to_string(), "correct the connection URL"),
        };
        let slot = SlotSettings {
            name: first.slot.name.clone(),
            is_failover: sources.iter().any(|it| it.slot.is_failover),
            commit_delay: sources.iter().map(|it| it.slot.commit_delay).max().unwrap_or_default(),
        };
        let (mut reader, mut decoders) =
            (PostgresReader { config, slot, selections: Vec::new(), outputs: Vec::new() }, Vec::new());
        for Self { settings, options, decode, .. } in sources {
            reader.selections.push(Selection {
                schema: settings.schema.clone(),
                table: settings.table.clone(),
                columns: settings.columns.clone(),
                mode: settings.mode,
                is_verifiable: !settings.skips_truncates && reader.slot.name.is_some(),
                options,
            });
            reader.outputs.push(settings);
            decoders.push(decode);
        }
        let slot = reader.permanent_slot();
        let streams = add_source(env, NAME, reader, decoders);
        if let Some((slot, first)) = slot.zip(streams.first()) {
            first.reading_slot(&slot);
        }
        streams
    }
}

/// Sources that capture changes from PostgreSQL.
pub trait PostgresCdcSources {
    /// A source with one subtask. Partition its records by key, to keep the changes of each row in order.
    fn read_postgres_changes<T: Record>(&self, source: PostgresCdcSource<T>) -> DataStream<T>;
}

impl PostgresCdcSources for StreamExecutionEnvironment {
    fn read_postgres_changes<T: Record>(&self, source: PostgresCdcSource<T>) -> DataStream<T> {
        PostgresCdcSource::read_together(self, vec![source]).pop().unwrap_or_else(|| self.from_collection(Vec::new()))
    }
}
