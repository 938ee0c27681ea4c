//! Change capture from MySQL's binary log.
//!
//! Positions are sets of GTIDs, so a job can continue on another server of the same replication group. On a server without GTIDs they
//! stand for offsets in its files. The snapshot and the log have to give the same text for the same value: otherwise a
//! retraction would not match its row.

mod catalog;
mod definition;
mod gtid;
mod json;
mod key;
mod layout;
mod overlay;
mod position;
mod reader;
mod snapshot;
mod state;
mod statement;
mod stream;
#[cfg(test)]
mod tests;
mod value;

use std::sync::Arc;

use perennial::{DataStream, Record, StreamExecutionEnvironment, UserError};

use super::Table;
use super::connection::{Access, Connection};
use super::error::Failure;
use crate::cdc::{CapturedRow, CdcError, OutputOptions, StartupMode, add_source};
use reader::MySqlReader;

/// The empty `sql_mode` allows zero dates in keys. The server drops a reader that is back-pressured for `net_write_timeout`, which also
/// bounds how long the snapshot of a lost machine blocks `ALTER TABLE`.
const SETUP: &str = "SET sql_mode = '', sql_quote_show_create = 1, max_execution_time = 0, max_sort_length = 16384, \
                     net_write_timeout = 120, wait_timeout = 120, SESSION transaction_isolation = 'REPEATABLE-READ'";

const START_SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";

/// Makes a record of a row.
pub type CdcDecoder<T> = Arc<dyn Fn(CapturedRow<'_>) -> Result<T, UserError> + Send + Sync>;

/// The rows of a table and then their changes, exactly once.
#[derive(Clone)]
pub struct CdcSource {
    /// Its name has to include the database. Both parts may be patterns.
    pub table: Table,
    /// If not empty, the table must have this primary key.
    pub expected_key: Vec<String>,
    pub mode: StartupMode,
    pub skips_truncates: bool,
    /// Whether to accept foreign keys that change captured rows, which the log does not show.
    pub ignores_cascades: bool,
    /// Whether a snapshot always starts under a lock on the table, and not only to wait for prepared XA transactions.
    pub locks_table: bool,
    pub options: OutputOptions,
}

impl CdcSource {
    /// Reads tables through one connection to the first one's server, and returns a stream for each. A source that reads only a
    /// snapshot has to be alone.
    pub fn read_together<T: Record>(
        env: &StreamExecutionEnvironment,
        sources: Vec<(Self, CdcDecoder<T>)>,
    ) -> Vec<DataStream<T>> {
        let (sources, decoders): (Vec<_>, _) = sources.into_iter().unzip();
        MySqlReader::new(sources).map(|reader| add_source(env, "MySQL CDC", reader, decoders)).unwrap_or_default()
    }

    fn reads_log(&self) -> bool {
        self.mode != StartupMode::Snapshot
    }

    /// A snapshot without a lock sorts keys with `VALUES`, which older servers lack.
    fn needs_lock(&self, connection: &Connection) -> bool {
        self.locks_table || connection.client.server_version() < (8, 0, 19)
    }

    async fn connect(&self) -> Result<Connection, CdcError> {
        let mut connection = Connection::open(&self.table.address, Access::Read).await?;
        let [version] = connection.first("SELECT VERSION()").await?;
        if version.contains("MariaDB") || version.starts_with("5.") {
            let remedy = "use MySQL 8 or later, or capture the changes with Debezium and read them from Kafka";
            return Err(CdcError::setup(format!("the server's version {version} is not supported"), remedy));
        }
        connection.execute(SETUP).await?;
        Ok(connection)
    }
}

impl From<Failure> for CdcError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unsuitable { problem, remedy } => Self::Setup { problem, remedy },
            // The table was rebuilt or dropped, or has lost a column, since its catalog was read. The next attempt reads that again.
            Failure::Refused { code: 1054 | 1146 | 1412, .. } => Self::unavailable(failure),
            _ if failure.is_transient() => Self::unavailable(failure),
            _ => Self::Refused(failure.into()),
        }
    }
}

fn unreadable(cause: impl std::fmt::Display) -> CdcError {
    CdcError::Gap(format!("the binary log is unreadable: {cause}"))
}
