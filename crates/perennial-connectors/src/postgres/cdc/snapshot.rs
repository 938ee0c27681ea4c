//! Reads the unread rest of each table, in key order and as of a known position of the log.

use std::time::Duration;

use postgres_protocol::escape::escape_literal;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::capture::{self, Capture};
use super::catalog::Table;
use super::connection::{Connection, data_row, malformed, text};
use super::slot;
use super::state::{Lsn, State};
use crate::cdc::{CdcError, ChangeKind, Feed, InTable, Ranges, StartupMode};

/// The longest time for which the snapshot delays DDL.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Gives up its lock for DDL, behind which all of the application's statements would queue. The next attempt resumes the snapshot.
pub(super) async fn read(
    captures: &[Capture],
    connection: &mut Connection,
    control: &Mutex<Connection>,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    if captures.iter().all(is_complete) {
        return Ok(());
    }
    let pid: i32 = connection.execute("SELECT pg_backend_pid()").await?.concat().parse().map_err(|_| malformed())?;
    let is_blocking = format!(
        "EXISTS (SELECT FROM pg_locks WHERE locktype = 'relation' AND NOT granted AND {pid} = ANY (pg_blocking_pids(pid)))"
    );
    let mut scan = Box::pin(scan_all(captures, connection, feed));
    loop {
        tokio::select! {
            result = &mut scan => return result,
            () = sleep(LOCK_CHECK_INTERVAL) => {}
        }
        // Outside of `select!`, because a cancelled query would leave its answer in the shared connection.
        if control.lock().await.is_true(&is_blocking).await? {
            return Err(CdcError::unavailable(
                "the table snapshot is interrupted, because another statement is waiting for a lock on the table",
            ));
        }
    }
}

/// One transaction reads all tables, so that their rows are of the same moment.
async fn scan_all(captures: &[Capture], connection: &mut Connection, feed: &mut Feed<State>) -> Result<(), CdcError> {
    Table::use_key_operators(captures.iter().map(|it| &it.table), connection).await?;
    connection.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
    let reads_log = captures.iter().any(|it| it.state.borrow().log.is_some());
    let position = if reads_log { take_snapshot(connection).await? } else { Lsn::default() };
    for capture in captures.iter().filter(|it| !it.has_begun()) {
        let state = &mut *capture.state.borrow_mut();
        // Every range contains the transactions before the first one's position.
        state.position.lsn = position;
        if capture.settings.mode == StartupMode::LatestOffset {
            state.ranges = Ranges::skipped();
        }
    }
    for (index, capture) in captures.iter().enumerate().filter(|(_, it)| !is_complete(it)) {
        let Capture { source, settings, state, .. } = capture;
        start_scan(capture, connection).await.in_table(&source.id)?;
        while let Some(body) = connection.input.next_row().await.in_table(&source.id)? {
            let row = data_row(&body)?;
            let (values, key) = row.split_at_checked(settings.columns.len()).ok_or_else(malformed)?;
            feed.push(index, ChangeKind::Insert, None, values.iter().copied());
            if feed.is_full() {
                state.borrow_mut().ranges.advance(&position, Some(key.iter().copied().map(text).collect()));
                capture::send(captures, feed).await;
            }
        }
        state.borrow_mut().ranges.advance(&position, None);
        capture::send(captures, feed).await;
    }
    connection.execute("COMMIT").await.map(drop)
}

fn is_complete(capture: &Capture) -> bool {
    capture.state.borrow().ranges.is_complete()
}

/// Locks a table against DDL, and sends the query for its unread rows.
async fn start_scan(
    Capture { settings, table, state, .. }: &Capture,
    connection: &mut Connection,
) -> Result<(), CdcError> {
    let select = table.select(settings, state.borrow().ranges.last_key());
    // A sort would delay the first row beyond any timeout.
    match connection.execute(&format!("SET LOCAL enable_sort = off; {select} LIMIT 0")).await {
        // The table has changed since its checks, which the next attempt repeats.
        Err(CdcError::Refused(error)) => return Err(CdcError::Unavailable(error)),
        locked => locked?,
    };
    // Unlike the catalog's rows, names are resolved outside the transaction's snapshot.
    let is_replaced = format!("{}::regclass::oid <> {}", escape_literal(&settings.quoted_table()), table.identity.oid);
    if connection.is_true(&is_replaced).await?
        || Table::load(connection, settings, Some(&table.identity)).await?.is_rewritten
    {
        return Err(CdcError::unavailable(
            "the table was rewritten (for example by ALTER TABLE) just as its snapshot began",
        ));
    }
    connection.start(&select).await
}

/// Makes the open transaction see exactly the commits before the returned position. Only the creation of a slot can do that.
async fn take_snapshot(replication: &mut Connection) -> Result<Lsn, CdcError> {
    let name = slot::temporary_name();
    let position = slot::create(replication, &name, "TEMPORARY LOGICAL pgoutput USE_SNAPSHOT").await?;
    replication.execute(&format!("DROP_REPLICATION_SLOT {name}")).await?;
    Ok(position)
}
