//! Starts a snapshot at a known position without a lock.
//!
//! MySQL does not tell which transactions a snapshot sees. It sees all that were committed before it began, and none that were logged
//! after it began. The source reads the short part of the log in between, and its last image of each key replaces the snapshot's row.
//! The result is the table at the end of that part.
//!
//! A prepared XA transaction is the exception: the log has its rows long before its commit. Only a lock waits for it.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::catalog::Catalog;
use super::gtid::{self, Gtid, GtidSet};
use super::key::{self, Comparer};
use super::layout::Images;
use super::position::{self, Naming, Request};
use super::state::State;
use super::stream::{Log, Output, TableLog};
use super::{CdcSource, START_SNAPSHOT};
use crate::cdc::{CdcError, ChangeKind, TableId};
use crate::mysql::connection::Connection;

const START_TIMEOUT: Duration = Duration::from_secs(20);

const COMMIT_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A larger transaction has just been committed, so the next attempt will probably find less.
const BYTES_MAX: usize = 16 << 20;

/// The memory of a value besides its text.
const VALUE_BYTES: usize = 32;

/// Few of the remaining keys belong to the next batch of the snapshot.
const COMPARED_KEYS: usize = 16;

pub(super) type Row = Vec<Option<String>>;

/// The rows that changed while a snapshot began.
#[derive(Default)]
pub(super) struct Overlay {
    /// By key. None if the row was deleted, or has been taken.
    rows: HashMap<Vec<String>, Option<Row>>,
    /// The keys of the rows that the snapshot has not passed yet, in the server's order.
    ahead: VecDeque<Vec<String>>,
}

impl Overlay {
    /// Starts the snapshot's transaction on `connection`, and returns the position of the snapshot with the overlay. `second` is
    /// another connection to the same server. None, without a transaction, if the snapshot needs a lock.
    pub(super) async fn begin(
        id: &TableId,
        source: &CdcSource,
        catalog: &Catalog,
        state: &State,
        connection: &mut Connection,
        second: Connection,
    ) -> Result<Option<(GtidSet, Self)>, CdcError> {
        let read = Box::pin(read_changes(id, source, catalog, state, connection, second));
        let changes = timeout(START_TIMEOUT, read).await.map_err(|_| postponed("unfinished commits"))??;
        let Some((position, rows)) = changes else { return Ok(None) };
        let keys = rows.iter().filter(|(_, row)| row.is_some()).map(|(key, _)| key.clone()).collect();
        Ok(Some((position, Self { rows, ahead: key::sort(connection, catalog, keys).await?.into() })))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Takes what replaces the snapshot's row with this key. None if the snapshot's row stands.
    pub(super) fn take(&mut self, key: &[String]) -> Option<Option<Row>> {
        self.rows.get_mut(key).map(Option::take)
    }

    /// Takes the remaining rows up to a key, or with `None` to the end of the table.
    pub(super) async fn take_up_to(
        &mut self,
        bound: Option<&[String]>,
        comparer: &mut Comparer<'_>,
    ) -> Result<Vec<Row>, CdcError> {
        let mut rows = Vec::new();
        while !self.ahead.is_empty() {
            let keys = Vec::from_iter(self.ahead.iter().take(COMPARED_KEYS).cloned());
            let count = match bound {
                Some(bound) => comparer.are_at_most(&keys, bound).await?.into_iter().take_while(|it| *it).count(),
                None => keys.len(),
            };
            rows.extend(self.ahead.drain(..count).filter_map(|key| self.rows.get_mut(&key)?.take()));
            if count < keys.len() {
                break;
            }
        }
        Ok(rows)
    }
}

async fn read_changes(
    id: &TableId,
    source: &CdcSource,
    catalog: &Catalog,
    state: &State,
    connection: &mut Connection,
    second: Connection,
) -> Result<Option<(GtidSet, HashMap<Vec<String>, Option<Row>>)>, CdcError> {
    // File offsets serve on every server: a transaction is visible before `gtid_executed` has it, but not before the log has it.
    let (start, name) = position::log_end(connection, catalog).await?;
    catalog.confirm(source, connection).await?;
    let table = TableLog::new(id, source, catalog, state.at(start, catalog));
    let mut log = Log::open(vec![table], second, &Request::From(start, name)).await?;
    let mut changes = Changes::default();
    // Waits until all transactions before `start` are committed. With ordered commits, the uncommitted ones are the last of the log.
    while position::committing(connection).await? > if catalog.orders_commits { changes.transactions } else { 0 } {
        sleep(COMMIT_POLL_INTERVAL).await;
        log.read_to(&position::log_end(connection, catalog).await?.0.earlier(), &mut changes).await?;
    }
    // After an interruption, the source reads the log from the first position, and meets each transaction that was prepared since.
    let is_first = state.passed.is_none();
    if is_first && position::suspects_prepared(connection).await? {
        return Ok(None);
    }
    let naming = state.naming(catalog);
    if naming == Naming::Gtids {
        changes.gtids.insert_all(&gtid::executed(connection).await?);
    }
    connection.execute(START_SNAPSHOT).await?;
    let (end, _) = position::log_end(connection, catalog).await?;
    log.read_to(&end.earlier(), &mut changes).await?;
    if is_first && changes.has_two_phases {
        connection.execute("ROLLBACK").await?;
        return Ok(None);
    }
    Ok(Some((if naming == Naming::Gtids { changes.gtids } else { end.earlier() }, changes.rows)))
}

fn postponed(cause: &str) -> CdcError {
    CdcError::unavailable(format!(
        "{cause} delay the start of the table snapshot; if this lasts, set 'debezium.snapshot.locking.mode' = 'minimal'"
    ))
}

#[derive(Default)]
struct Changes {
    rows: HashMap<Vec<String>, Option<Row>>,
    bytes: usize,
    transactions: usize,
    gtids: GtidSet,
    has_two_phases: bool,
}

impl Output for Changes {
    fn begin(&mut self, gtid: Option<&Gtid>) {
        self.transactions += 1;
        gtid.into_iter().for_each(|gtid| self.gtids.insert(gtid));
    }

    fn note_two_phases(&mut self) {
        self.has_two_phases = true;
    }

    fn accept_ddl(&self) -> Result<(), CdcError> {
        Err(postponed("DDL statements"))
    }

    fn add(&mut self, _: usize, kind: ChangeKind, _: i64, images: &Images<'_>, row: usize) -> Result<(), CdcError> {
        let values = images.emitted(row).flatten().chain(images.key(row));
        self.bytes += values.map(|value| value.len() + VALUE_BYTES).sum::<usize>();
        let image =
            (!kind.is_retraction()).then(|| images.emitted(row).map(|value| value.map(str::to_owned)).collect());
        self.rows.insert(images.key(row).map(str::to_owned).collect(), image);
        if self.bytes > BYTES_MAX { Err(postponed("large transactions")) } else { Ok(()) }
    }

    async fn flush_if_full(&mut self, _: &mut Log<'_>) {}
}
