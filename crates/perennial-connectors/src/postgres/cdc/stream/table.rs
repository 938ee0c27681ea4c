//! Turns the messages about one table into its rows.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::Mutex;

use crate::cdc::{CdcError, ChangeKind, Feed, Filter, update_kinds};
use crate::postgres::cdc::capture::Capture;
use crate::postgres::cdc::connection::{Connection, Tuple, malformed, text};
use crate::postgres::cdc::pgoutput::{Change, Relation};
use crate::postgres::cdc::state::{Column, Lsn, Partition, Position, State};

#[derive(Clone, Copy)]
pub(super) struct Transaction {
    pub(super) commit: Lsn,
    pub(super) commit_ms: i64,
}

pub(super) struct TableStream<'a> {
    /// Among the tables of the feed.
    index: usize,
    pub(super) capture: &'a Capture,
    /// After the latest change that the server has sent.
    received: Position,
    /// Where the log's rows have the columns that are read, followed by those of the key.
    columns: Option<Vec<usize>>,
    /// With the number of columns that their old rows do have.
    partitions_without_old_rows: BTreeMap<u32, usize>,
}

impl<'a> TableStream<'a> {
    pub(super) fn new(index: usize, capture: &'a Capture) -> Self {
        Self {
            index,
            capture,
            received: Position::default(),
            columns: None,
            partitions_without_old_rows: BTreeMap::new(),
        }
    }

    pub(super) fn oid(&self) -> u32 {
        self.capture.table.identity.oid
    }

    pub(super) fn describe(&mut self, relation: &Relation) -> Result<(), CdcError> {
        let find = |column: &Column| {
            // The log may be behind the catalog or ahead of it. The monitor checks the direction of a change.
            let index = relation
                .columns
                .iter()
                .position(|(name, ty)| *name == column.name && (ty.keeps_text(column.ty) || column.ty.keeps_text(*ty)));
            index.ok_or_else(|| missing_column(&column.name))
        };
        self.columns = Some(self.capture.state.borrow().table.columns.iter().map(find).collect::<Result<_, _>>()?);
        self.check_old_keys(relation)
    }

    pub(super) fn describe_partition(&mut self, relation: &Relation) -> Result<(), CdcError> {
        if !self.capture.table.is_partitioned {
            return Ok(());
        }
        let table = &mut self.capture.state.borrow_mut().table;
        if table.partitions.iter().all(|known| known.oid != relation.oid) {
            Arc::make_mut(table).partitions.push(Partition { oid: relation.oid, version: None });
        }
        match relation.identity_columns {
            Some(count) => self.partitions_without_old_rows.insert(relation.oid, count),
            None => self.partitions_without_old_rows.remove(&relation.oid),
        };
        self.check_old_keys(relation)
    }

    /// An update that changes the key would otherwise leave the old row in the job.
    fn check_old_keys(&self, relation: &Relation) -> Result<(), CdcError> {
        if self.capture.settings.is_upsert && !relation.has_old_keys {
            return Err(CdcError::Gap("the table's replica identity is not its primary key".to_owned()));
        }
        Ok(())
    }

    pub(super) async fn change(
        &mut self,
        change: &Change<'_>,
        Transaction { commit, commit_ms }: Transaction,
        control: &Mutex<Connection>,
        feed: &mut Feed<State>,
    ) -> Result<(), CdcError> {
        let Capture { settings, table, state, .. } = self.capture;
        let earlier_changes = if self.received.lsn == commit { self.received.changes } else { 0 };
        self.received = Position { lsn: commit, changes: earlier_changes + 1 };
        // The server repeats an interrupted transaction from its start.
        if self.received <= state.borrow().position {
            return Ok(());
        }
        state.borrow_mut().position = self.received;
        let bound = match state.borrow().ranges.filter(|snapshot| commit < *snapshot) {
            Filter::Nothing => return Ok(()),
            Filter::UpTo(key) => Some(key.to_vec()),
            Filter::All => None,
        };
        let columns = self.columns.as_deref().ok_or_else(malformed)?;
        let (read, key) = columns.split_at_checked(settings.columns.len()).ok_or_else(malformed)?;
        let Change { old, new, is_partial, unchanged, .. } = change;
        let keeps_key = match (old, new) {
            (Some(old), Some(new)) => project(old, key).eq(project(new, key)),
            (None, Some(_)) => *is_partial,
            (_, None) => false,
        };
        if !settings.is_upsert {
            self.check_old_row(change, columns)?;
        } else if unchanged.iter().any(|index| key.contains(index) || (!keeps_key && read.contains(index))) {
            // Another subtask may have stored the row of the old key.
            return Err(CdcError::Gap(
                "an update has changed the key of a row with a large value, which the log omits without REPLICA \
                 IDENTITY FULL"
                    .to_owned(),
            ));
        }
        let mut is_emitted = None;
        for (row, kind) in [old, new].into_iter().zip(update_kinds(keeps_key)) {
            let Some(row) = row else { continue };
            if let Some(bound) = bound.as_ref().filter(|_| is_emitted.is_none() || !keeps_key) {
                let key = Vec::from_iter(project(row, key).map(text));
                is_emitted = Some(table.is_at_most(&mut *control.lock().await, &key, bound).await?);
            }
            if is_emitted != Some(false) {
                feed.push(self.index, kind, Some(commit_ms), project(row, read));
                if kind == ChangeKind::UpdateAfter && !unchanged.is_empty() {
                    let omitted = read.iter().enumerate().filter(|(_, index)| unchanged.contains(index));
                    omitted.for_each(|(column, _)| feed.mark_unchanged(column));
                }
            }
        }
        Ok(())
    }

    fn check_old_row(&self, Change { old, is_partial, .. }: &Change<'_>, columns: &[usize]) -> Result<(), CdcError> {
        // A change does not name its partition, and a partial old row looks like a complete one with nulls.
        let may_be_partial = |old: &Tuple<'_>| {
            self.partitions_without_old_rows.values().any(|count| old.iter().flatten().count() <= *count)
                && project(old, columns).any(|value| value.is_none())
        };
        if *is_partial || old.as_ref().is_some_and(may_be_partial) {
            return Err(CdcError::Gap(
                "a change in the write-ahead log lacks its old row; set REPLICA IDENTITY FULL on the table and all its \
                 partitions"
                    .to_owned(),
            ));
        }
        Ok(())
    }
}

fn project<'a>(row: &Tuple<'a>, columns: &[usize]) -> impl Iterator<Item = Option<&'a [u8]>> {
    columns.iter().map(|index| row.get(*index).copied().flatten())
}

fn missing_column(name: &str) -> CdcError {
    CdcError::Gap(format!(
        "the column `{name}` was dropped, renamed or given another type (if the column is new, first run the job \
         without the column until the job has caught up)"
    ))
}
