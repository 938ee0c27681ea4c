//! Reads the rows of the table in key order, at a known position of the log.

use std::sync::Arc;
use std::time::Duration;

use mysql_async::prelude::Queryable;
use tokio::time::sleep;

use super::catalog::{self, Catalog};
use super::gtid::GtidSet;
use super::key::Comparer;
use super::layout::{Images, Target};
use super::overlay::{Overlay, Row};
use super::position::{self, Naming};
use super::reader::Capture;
use super::state::State;
use super::{CdcSource, START_SNAPSHOT, json, key};
use crate::cdc::{CdcError, ChangeKind, Feed, TableId};
use crate::mysql::column::{Column, Kind};
use crate::mysql::connection::{Connection, cell, wait};
use crate::mysql::error::Failure;

/// The server sorts the whole table first if the index has another order. TCP keepalives notice a lost server sooner.
const ROW_TIMEOUT: Duration = Duration::from_secs(600);

const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// Other sessions wait while the lock is held, or requested for writing. The server ends both waits, even if this process freezes.
const LOCK_SETUP: &str = "SET lock_wait_timeout = 1, wait_timeout = 2";

pub(super) async fn read(
    capture: &Capture,
    connection: &mut Connection,
    state: &mut State,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    let Capture { id, source, catalog, .. } = capture;
    let (position, overlay) = if source.reads_log() {
        let (position, overlay) = Box::pin(begin(id, source, catalog, connection, state)).await?;
        state.passed.get_or_insert_with(|| Arc::new(position.clone()));
        (position, overlay)
    } else {
        Default::default()
    };
    let id = connection.client.id();
    tokio::select! {
        result = Box::pin(read_rows(capture, connection, &position, overlay, state, feed)) => result,
        result = Box::pin(yield_to_ddl(source, catalog, id)) => result,
    }
}

/// Starts the snapshot's transaction, if possible without a lock, and returns its position.
async fn begin(
    id: &TableId,
    source: &CdcSource,
    catalog: &Catalog,
    connection: &mut Connection,
    state: &mut State,
) -> Result<(GtidSet, Overlay), CdcError> {
    if !source.needs_lock(connection) {
        let second = second_connection(source, catalog).await?;
        if let Some(begun) = Overlay::begin(id, source, catalog, state, connection, second).await? {
            if state.passed.is_none() {
                state.prepared = Some(Vec::new());
            }
            return Ok(begun);
        }
        if !catalog::may_lock(source, connection).await {
            return Err(CdcError::setup(
                "the server uses XA transactions, and the snapshot needs a brief table lock to wait for prepared ones",
                "GRANT LOCK TABLES on the database",
            ));
        }
        tracing::info!("the snapshot of {} starts under a lock, because the server uses XA", source.table.name);
    }
    let lock = second_connection(source, catalog).await?;
    Ok((begin_with_lock(source, catalog, state.naming(catalog), connection, lock).await?, Overlay::default()))
}

/// `ALTER TABLE` waits for the snapshot, and all other sessions wait behind it. If a probe has to wait too, this ends the snapshot's
/// connection `id`. It only returns errors.
async fn yield_to_ddl(source: &CdcSource, catalog: &Catalog, id: u32) -> Result<(), CdcError> {
    let mut probe = second_connection(source, catalog).await?;
    // Longer than another source waits for its lock.
    probe.execute("SET lock_wait_timeout = 2").await?;
    loop {
        sleep(PROBE_INTERVAL).await;
        match probe.execute(&format!("{} LIMIT 0", source.table.select(&[]))).await {
            Err(Failure::Refused { code: 1205, .. }) => {
                // The connection may be gone already.
                _ = probe.execute(&format!("KILL {id}")).await;
                return Err(CdcError::unavailable(
                    "the table snapshot is paused so that another statement can lock the table",
                ));
            }
            result => result?,
        }
    }
}

async fn second_connection(source: &CdcSource, catalog: &Catalog) -> Result<Connection, CdcError> {
    let mut connection = source.connect().await?;
    if connection.first("SELECT @@server_uuid").await? != [catalog.uuid.as_str()] {
        return Err(CdcError::unavailable(
            "the source's two connections have reached different servers, but a snapshot needs both on the same one; \
             connect to one server directly",
        ));
    }
    Ok(connection)
}

async fn read_rows(
    &Capture { index: table, ref source, ref catalog, .. }: &Capture,
    connection: &mut Connection,
    position: &GtidSet,
    mut overlay: Overlay,
    state: &mut State,
    feed: &mut Feed<State>,
) -> Result<(), CdcError> {
    let mut comparer = Comparer::new(source, catalog);
    // The log will bring the changes of the keys that were read before.
    if let Some(last_key) = state.ranges.last_key() {
        overlay.take_up_to(Some(last_key), &mut comparer).await?;
    }
    let query =
        format!("{} {}", source.table.select(&catalog.columns), key::rows_after(catalog, state.ranges.last_key()));
    let mut rows = wait(ROW_TIMEOUT, connection.client.query_iter(query)).await?;
    let mut images = Images::new(source, catalog);
    let mut targets = Vec::new();
    for (index, Column { name, kind, scale, .. }) in catalog.columns.iter().enumerate() {
        targets.push(Target { column: index, original_scale: state.original_scale(name, *kind, *scale)? });
    }
    while let Some(row) = wait(ROW_TIMEOUT, rows.next()).await? {
        images.clear();
        images.add_row();
        for (column, target) in catalog.columns.iter().zip(&targets) {
            let Some(value) = cell(&row, target.column) else { continue };
            images.set(*target, |out| match column.kind {
                Kind::Json => json::write_printed(&String::from_utf8_lossy(value), out),
                _ => column.write_text(value, out),
            });
        }
        let key = || Vec::from_iter(images.key(0).map(str::to_owned));
        match if overlay.is_empty() { None } else { overlay.take(&key()) } {
            None => feed.push(table, ChangeKind::Insert, None, images.emitted(0)),
            Some(changed) => push_all(table, changed, feed),
        }
        if feed.is_full() {
            let last_key = key();
            push_all(table, overlay.take_up_to(Some(&last_key), &mut comparer).await?, feed);
            state.ranges.advance(position, Some(last_key));
            feed.update(table, state.clone());
            feed.send().await;
        }
    }
    // This also reports an error that ended the result early.
    connection.execute("COMMIT").await?;
    push_all(table, overlay.take_up_to(None, &mut comparer).await?, feed);
    state.ranges.advance(position, None);
    state.forget_passed_ranges();
    feed.update(table, state.clone());
    feed.send().await;
    Ok(())
}

fn push_all(table: usize, rows: impl IntoIterator<Item = Row>, feed: &mut Feed<State>) {
    rows.into_iter().for_each(|row| feed.push(table, ChangeKind::Insert, None, row));
}

/// Starts a transaction, and returns the position that it sees. MySQL cannot do both atomically, so the connection `lock` keeps writers
/// away from the table in the meantime.
async fn begin_with_lock(
    source: &CdcSource,
    catalog: &Catalog,
    naming: Naming,
    connection: &mut Connection,
    mut lock: Connection,
) -> Result<GtidSet, CdcError> {
    lock.execute(LOCK_SETUP).await?;
    let mut locked = lock.execute(&format!("LOCK TABLES {} READ", source.table.name)).await;
    // New writers overtake a waiting read lock, so overlapping transactions starve it. A write lock has priority, but stalls readers too.
    if matches!(locked, Err(Failure::Refused { code: 1205, .. })) {
        locked = lock.execute(&format!("LOCK TABLES {} WRITE", source.table.name)).await;
    }
    match locked {
        // A timeout, or a read-only server.
        Err(Failure::Refused { code: 1205 | 1290, .. }) => {
            return Err(CdcError::unavailable(
                "open transactions on the table delay the snapshot, which needs a brief \
                table lock to start",
            ));
        }
        locked => locked?,
    }
    connection.execute(START_SNAPSHOT).await?;
    let position = position::current(connection, catalog, naming).await?;
    // Success proves that the lock was held until now.
    lock.execute("UNLOCK TABLES").await?;
    catalog.confirm(source, &mut lock).await?;
    Ok(position)
}
