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
use crate::cdc::{CapturedRow, CdcError, Decode, Feed, Ranges, Reader, StartupMode, add_source};
use catalog::Catalog;
use state::State;

/// The empty `sql_mode` allows zero dates in keys. The server drops a reader that is back-pressured for `net_write_timeout`, which also
/// bounds how long the snapshot of a lost machine blocks `ALTER TABLE`.
const SETUP: &str = "SET sql_mode = '', sql_quote_show_create = 1, max_execution_time = 0, max_sort_length = 16384, \
                     net_write_timeout = 120, wait_timeout = 120, SESSION transaction_isolation = 'REPEATABLE-READ'";

const START_SNAPSHOT: &str = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY";

/// The rows of a table and then their changes, exactly once.
pub struct CdcSource {
    /// Its name has to include the database.
    pub table: Table,
    /// If not empty, the table must have this primary key.
    pub expected_key: Vec<String>,
    pub mode: StartupMode,
    pub skips_truncates: bool,
    /// Whether to accept foreign keys that change captured rows, which the log does not show.
    pub ignores_cascades: bool,
    /// Whether a snapshot always starts under a lock on the table, and not only to wait for prepared XA transactions.
    pub locks_table: bool,
}

impl CdcSource {
    pub fn add_to<T: Record>(
        self,
        env: &StreamExecutionEnvironment,
        decode: impl Fn(CapturedRow<'_>) -> Result<T, UserError> + Send + Sync + 'static,
    ) -> DataStream<T> {
        let decode: Decode<T> = Arc::new(decode);
        add_source(env, "MySQL CDC", self, decode)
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

impl Reader for CdcSource {
    type State = State;

    fn describe(&self) -> String {
        format!("{} from {}", self.table.name, self.table.address)
    }

    fn reads_log(&self) -> bool {
        self.mode != StartupMode::Snapshot
    }

    async fn check(&self) -> Result<(), CdcError> {
        let mut connection = self.connect().await?;
        let catalog = Catalog::read(self, &mut connection).await?;
        catalog::check_rights(self, &catalog, connection).await
    }

    async fn read(&self, state: Option<State>, feed: &mut Feed<State>) -> Result<(), CdcError> {
        if state.is_none() {
            // A missing right should not be noticed only after a long snapshot.
            self.check().await?;
        }
        let mut connection = self.connect().await?;
        let catalog = Catalog::read(self, &mut connection).await?;
        let mut state = match state {
            Some(state) => state,
            None if self.mode == StartupMode::LatestOffset => {
                tracing::warn!(
                    "the CDC source for {} has no stored position in the binary log and starts at the \
                    latest offset, so all changes until now are skipped",
                    self.describe()
                );
                let position = position::current(&mut connection, &catalog, catalog.naming).await?;
                catalog.confirm(self, &mut connection).await?;
                State::new(&catalog, Ranges::skipped(), Some(position))
            }
            None => State::new(&catalog, Ranges::unread(), None),
        };
        state.adopt(&catalog)?;
        if !state.ranges.is_complete() {
            snapshot::read(self, &catalog, &mut connection, &mut state, feed).await?;
            feed.send(&state).await;
        }
        if self.reads_log() { stream::read(self, &catalog, connection, state, feed).await } else { Ok(()) }
    }

    fn is_past_snapshot(state: &State) -> bool {
        state.ranges.is_passed()
    }
}

impl From<Failure> for CdcError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unsuitable { problem, remedy } => Self::Setup { problem, remedy },
            // The table was rebuilt after the snapshot began.
            Failure::Refused { code: 1412, .. } => Self::unavailable(failure),
            _ if failure.is_transient() => Self::unavailable(failure),
            _ => Self::Refused(failure.into()),
        }
    }
}

fn unreadable(cause: impl std::fmt::Display) -> CdcError {
    CdcError::Gap(format!("the binary log is unreadable: {cause}"))
}
