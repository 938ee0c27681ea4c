//! Watches the catalog and the slot beside the snapshot and the stream, also under back pressure.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::sleep;

use super::capture::Capture;
use super::catalog::{self, Table};
use super::connection::Connection;
use super::reader::PostgresReader;
use super::slot::{Retention, Slot};
use super::state::{Lsn, State};
use super::{publication, unlogged};
use crate::cdc::{Attempt, CdcError, InTable, find_shards};

const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// Bounds the load that many tables put on the server.
const TABLE_INTERVAL: Duration = Duration::from_millis(100);

/// Returns when a pattern matches a new table, if it `discovers_shards`.
pub(super) async fn run(
    reader: &PostgresReader,
    captures: &[Capture],
    control: &Mutex<Connection>,
    slot: &str,
    mut retention: Retention,
    discovers_shards: bool,
) -> Result<Attempt, CdcError> {
    let mut has_warned = vec![false; captures.len()];
    loop {
        // Copied before the pause: the log can mention a new partition just before queries see it.
        let known = Vec::from_iter(captures.iter().map(|capture| capture.state.borrow().clone()));
        sleep(ROUND_INTERVAL - TABLE_INTERVAL).await;
        for ((capture, known), has_warned) in captures.iter().zip(&known).zip(&mut has_warned) {
            sleep(TABLE_INTERVAL).await;
            check_table(reader, capture, known, &mut *control.lock().await, has_warned)
                .await
                .in_table(&capture.source.id)?;
        }
        let control = &mut *control.lock().await;
        retention.report(&Slot::require(control, slot, Lsn(u64::MAX)).await?);
        publication::check_partitions(control, captures).await?;
        if discovers_shards {
            let shards = find_shards(&reader.selections, async |filters| catalog::find_tables(control, filters).await);
            if shards.await?.iter().any(|shard| captures.iter().all(|capture| capture.source.id != *shard)) {
                return Ok(Attempt::Reconnect);
            }
        }
    }
}

async fn check_table(
    reader: &PostgresReader,
    Capture { settings, state, .. }: &Capture,
    known: &State,
    control: &mut Connection,
    has_warned: &mut bool,
) -> Result<(), CdcError> {
    let table = Table::load(control, settings, Some(&known.table)).await?;
    table.check_logged()?;
    table.check_children(control, &reader.selections).await?;
    unlogged::check(control, settings, &known.table, &known.versions, &table).await?;
    if let Some(log) = &known.log {
        publication::check_version(control, settings, known.table.oid, &log.publication).await?;
    }
    let identity = table.check_replica_identity(settings);
    if let Some(problem) = identity.as_ref().err().filter(|_| !*has_warned) {
        tracing::warn!("the source will stop at the next update or deletion, because {problem}");
    }
    *has_warned = identity.is_err();
    let state = &mut *state.borrow_mut();
    state.versions = Arc::new(table.versions);
    let stored = Arc::make_mut(&mut state.table);
    stored.columns = table.identity.columns;
    // The next round checks the partitions that the stream has added meanwhile.
    let (current, partitions) = (table.identity.partitions, &mut stored.partitions);
    partitions.drain(..known.table.partitions.len());
    partitions.retain(|added| current.iter().all(|it| it.oid != added.oid));
    partitions.extend(current);
    Ok(())
}
