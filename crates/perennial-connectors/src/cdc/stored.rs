//! What checkpoints store: one split for each table, under the operator of its output.

use std::sync::Arc;

use perennial::Record;

use super::{CapturedTable, Integrity, Progress, Selection, StartupMode, TableId};

const STATE_VERSION: u32 = 1;

#[derive(Clone, Copy, Record)]
pub(super) enum LogMode {
    InitialOrLatestOffset,
}

#[derive(Clone, Copy, Record)]
pub(super) enum SnapshotMode {
    Snapshot,
}

#[derive(Clone, Record)]
pub(super) struct Stored<S, M> {
    version: u32,
    /// [`LogMode`] or [`SnapshotMode`]. A finished source stores no value and is never reopened, so only the type of its state can keep
    /// a job that expects changes from restoring it and reading nothing.
    startup_mode: M,
    /// `None` before the first batch.
    pub(super) state: Option<S>,
    /// The schema and name of a table that a pattern has selected.
    shard: Option<(String, String)>,
    upserts: Option<Upserts>,
    checksum: Option<Checksum>,
    /// `None` in the state of releases before 0.2.0.
    has_skipped_rows: Option<bool>,
}

#[derive(Clone, Record)]
struct Checksum {
    /// The hash of a row covers these, in this order.
    columns: Vec<String>,
    sum: u64,
}

#[derive(Clone, Default, Record)]
struct Upserts {
    columns: Vec<String>,
    generation: u64,
    obsolete: Vec<u64>,
    is_outdated: bool,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RestoreError {
    #[error("the source's state has version {0}, which needs a newer release")]
    NewerVersion(u32),
    #[error(
        "the source's state is of another 'changelog-mode', and the job's rows would not match; empty the job's sinks \
         and start it without state"
    )]
    OtherChangelogMode,
    #[error(
        "the source's state began with the startup mode `latest-offset`, so the job lacks the table's earlier rows; keep \
         that mode, or empty the job's sinks and start it without state"
    )]
    SkippedRows,
}

/// The splits of a checkpoint, each with its output.
pub(super) fn store<S: Clone, M: Copy>(
    selections: &[Selection],
    tables: &[Progress<S>],
    startup_mode: M,
) -> Vec<(u32, Stored<S, M>)> {
    let empty = || Stored {
        version: STATE_VERSION,
        startup_mode,
        state: None,
        shard: None,
        upserts: None,
        checksum: None,
        has_skipped_rows: None,
    };
    if tables.is_empty() {
        // No splits would mean that the source has finished.
        return (0..).zip(selections).map(|(output, _)| (output, empty())).collect();
    }
    let split = |Progress { table, state, integrity }: &Progress<S>| {
        let CapturedTable { id, generation, obsolete, .. } = &**table;
        let Integrity { checksum, has_skipped_rows, is_outdated, .. } = *integrity;
        let selection = selections.get(id.output);
        let checksum = selection.zip(checksum).map(|(it, sum)| Checksum { columns: it.columns.clone(), sum });
        let columns = selection.and_then(|selection| selection.options.upsert_columns.clone());
        let upserts = columns.map(|columns| Upserts {
            columns,
            generation: *generation,
            obsolete: obsolete.clone(),
            is_outdated,
        });
        let shard = table.is_shard.then(|| (id.schema.clone(), id.name.clone()));
        let has_skipped_rows = Some(has_skipped_rows);
        (id.output as u32, Stored { state: state.clone(), shard, upserts, checksum, has_skipped_rows, ..empty() })
    };
    tables.iter().map(split).collect()
}

/// The table of a split. `None` if the job has no rows of it.
pub(super) fn restore<S, M>(
    selection: &Selection,
    output: usize,
    Stored { version, state, shard, upserts, checksum, has_skipped_rows, .. }: Stored<S, M>,
) -> Result<Option<Progress<S>>, RestoreError> {
    if version > STATE_VERSION {
        return Err(RestoreError::NewerVersion(version));
    }
    let (is_shard, is_upsert) = (shard.is_some(), upserts.is_some());
    let id = shard.map_or_else(|| selection.id(output), |(schema, name)| TableId { output, schema, name });
    let Upserts { columns, generation, obsolete, is_outdated } = upserts.unwrap_or_default();
    let table = CapturedTable { id, is_shard, is_late: false, is_upsert, generation, obsolete };
    let integrity = Integrity {
        checksum: checksum.filter(|it| selection.keeps_checksum() && it.columns == selection.columns).map(|it| it.sum),
        is_trusted: false,
        has_skipped_rows: has_skipped_rows.unwrap_or(selection.mode == StartupMode::LatestOffset),
        is_outdated,
    };
    let mut progress = Progress { table: Arc::new(table), state, integrity };
    if !progress.has_rows() {
        return Ok(None);
    }
    if is_upsert != selection.is_upsert() {
        return Err(RestoreError::OtherChangelogMode);
    }
    if integrity.has_skipped_rows && selection.mode == StartupMode::Initial {
        return Err(RestoreError::SkippedRows);
    }
    if selection.options.upsert_columns.iter().flatten().any(|column| !columns.contains(column)) {
        progress.start_repair();
    }
    Ok(Some(progress))
}
