//! Reads the unread rest of the table, in key order and as of a known position of the log.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::sleep;

use super::catalog::Table;
use super::connection::{Connection, data_row, malformed, text};
use super::reader::Capture;
use super::slot;
use super::state::{Lsn, State};
use crate::cdc::{CdcError, ChangeKind, Feed};

/// The longest time for which the snapshot delays DDL.
const LOCK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Gives up its lock for DDL, behind which all of the application's statements would queue. The next attempt resumes the snapshot.
pub(super) async fn read(
    capture: &Capture<'_>,
    connection: &mut Connection,
    control: &Mutex<Connection>,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    if capture.state.borrow().ranges.is_complete() {
        return Ok(());
    }
    let pid: i32 = connection.execute("SELECT pg_backend_pid()").await?.concat().parse().map_err(|_| malformed())?;
    let is_blocking = format!(
        "EXISTS (SELECT FROM pg_locks WHERE locktype = 'relation' AND NOT granted AND {pid} = ANY (pg_blocking_pids(pid)))"
    );
    let mut scan = Box::pin(scan(capture, connection, feed));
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

async fn scan(capture: &Capture<'_>, connection: &mut Connection, feed: &mut Feed<State>) -> Result<(), CdcError> {
    let Capture { settings, table, state } = capture;
    let State { ranges, log, .. } = state.borrow().clone();
    table.use_key_operators(connection).await?;
    connection.execute("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ").await?;
    let position = if log.is_some() { take_snapshot(connection).await? } else { Lsn::default() };
    if ranges.last_key().is_none() {
        // Every range contains the transactions before the first one's position.
        state.borrow_mut().position.lsn = position;
    }
    let select = table.select(settings, ranges.last_key());
    // A sort would delay the first row beyond any timeout. The empty query locks the table against DDL.
    connection.execute(&format!("SET LOCAL enable_sort = off; {select} LIMIT 0")).await?;
    if Table::load(connection, settings, Some(&table.identity)).await?.is_rewritten {
        return Err(CdcError::unavailable(
            "the table was rewritten (for example by ALTER TABLE) just as its snapshot began",
        ));
    }
    connection.start(&select).await?;
    while let Some(body) = connection.input.next_row().await? {
        let row = data_row(&body)?;
        let (values, key) = row.split_at_checked(settings.columns.len()).ok_or_else(malformed)?;
        feed.push(ChangeKind::Insert, None, values.iter().copied());
        if feed.is_full() {
            state.borrow_mut().ranges.advance(&position, Some(key.iter().copied().map(text).collect()));
            capture.send(feed).await;
        }
    }
    connection.execute("COMMIT").await?;
    state.borrow_mut().ranges.advance(&position, None);
    capture.send(feed).await;
    Ok(())
}

/// Makes the open transaction see exactly the commits before the returned position. Only the creation of a slot can do that.
async fn take_snapshot(replication: &mut Connection) -> Result<Lsn, CdcError> {
    let name = slot::temporary_name();
    let position = slot::create(replication, &name, "TEMPORARY LOGICAL pgoutput USE_SNAPSHOT").await?;
    replication.execute(&format!("DROP_REPLICATION_SLOT {name}")).await?;
    Ok(position)
}
