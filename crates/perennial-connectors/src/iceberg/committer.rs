//! Commits the files of all writers, with one commit for each checkpoint that has rows.

use std::sync::Arc;

use perennial::{CheckpointId, Prepared, RuntimeContext, SinkInit, SuppressRestarts, TwoPhaseSink, UserError};
use xxhash_rust::xxh3::xxh3_128;

use super::columns::{self, ColumnNames, Mismatch};
use super::commit_client::CommitClient;
use super::data_file::WrittenFile;
use super::error::IcebergError;
use super::pending::PendingFiles;
use super::progress::{CommitId, Progress, Transaction};
use super::{IcebergTable, delete_scope};
use crate::turn::Turn;

pub(super) struct Committer {
    table: Arc<IcebergTable>,
    /// With the newest prepared commit.
    opened: Option<(CommitClient, Progress)>,
    pending: PendingFiles,
    /// Of the newest prepared commit.
    columns: ColumnNames,
    /// The restored commits, which `initialize` has dealt with.
    recovered: Vec<CommitId>,
}

impl Committer {
    pub(super) fn new(table: Arc<IcebergTable>) -> Self {
        Self {
            table,
            opened: None,
            pending: PendingFiles::default(),
            columns: ColumnNames::new(),
            recovered: Vec::new(),
        }
    }
}

impl TwoPhaseSink<WrittenFile> for Committer {
    type Transaction = Transaction;

    fn initialize(&mut self, init: SinkInit<'_, Transaction>) -> Result<(), UserError> {
        let SinkInit { context, restored, notes, .. } = init;
        let pending = restored.as_ref().map_or(&[][..], |restored| restored.transactions);
        let unreadable =
            || SuppressRestarts::new("the sink's state is from another kind of sink or a newer version, or is damaged");
        let state = notes.first().map(|bytes| Progress::from_state(bytes).ok_or_else(unreadable)).transpose()?;
        let state = state.or_else(|| Some(pending.last()?.progress.clone()));

        let mut client = CommitClient::new(&self.table, context);
        let table = client.open().map_err(IcebergError::for_task)?;
        let has_upserted = restored.is_some() && notes.first().is_none_or(|bytes| Progress::is_of_upserts(bytes));
        delete_scope::check(&self.table, &table, has_upserted).map_err(IcebergError::for_task)?;
        let mut progress =
            state.as_ref().map_or_else(|| Progress::new(writer_id(context), &table), |state| state.moved_to(&table));
        progress.commit = match state {
            Some(state) if state.table_uuid == table.table_uuid => client.resume(&table, &state, pending)?,
            Some(state) => {
                // A table of the same name with another UUID has lost the earlier rows.
                if !pending.is_empty() || state.table == table.name {
                    client.finish_previous_table(&state, pending)?;
                }
                client.resume(&table, &progress, &[])?
            }
            // The sink had finished, and had committed everything.
            None if restored.is_some() => progress.applied(&table)?,
            None => client.resume(&table, &progress, &[])?,
        };
        self.columns = match pending.iter().rfind(|transaction| transaction.progress.commit == progress.commit) {
            Some(transaction) => transaction.columns(),
            None => progress.commit.columns_property().map(|key| table.recorded_columns(&key)).unwrap_or_default(),
        };
        self.recovered = pending.iter().map(|transaction| transaction.progress.commit.clone()).collect();
        self.opened = Some((client, progress));
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        true
    }

    fn note(&self) -> Option<Vec<u8>> {
        self.opened.as_ref().map(|(_, progress)| progress.to_state(self.table.has_upserts()))
    }

    fn write(&mut self, files: &mut Vec<WrittenFile>) -> Result<(), UserError> {
        files.drain(..).for_each(|file| self.pending.add(file));
        Ok(())
    }

    /// Files that do not fit the table are rejected here, while their rows can still be read again from the previous checkpoint.
    fn prepare(&mut self, _: CheckpointId, _: bool) -> Result<Option<Prepared<Transaction>>, UserError> {
        let (client, progress) = self.opened.as_mut().ok_or(IcebergError::NotOpen)?;
        let PendingFiles { files, layouts, .. } = std::mem::take(&mut self.pending);
        if files.is_empty() {
            return Ok(None);
        }
        if files.iter().any(|file| file.table_uuid != progress.table_uuid) {
            return Err(IcebergError::Diverged(progress.table.to_string()).into());
        }
        let mut transaction =
            Transaction { parent: progress.commit.clone(), progress: progress.clone(), files, layouts };
        for layout in transaction.layouts()? {
            if let Some((name, renamed)) = columns::reassigned(&self.columns, &layout.declared, &layout.schema) {
                let problem = Mismatch::Reassigned { name: name.to_owned(), renamed: renamed.to_owned() };
                client.context.on_inexact_output(&progress.table.invalid(problem).to_string())?;
            }
            self.columns = layout.declared;
        }
        client.check_pending(&transaction)?;
        progress.commit = progress.commit.next(&self.columns)?;
        transaction.progress.clone_from(progress);
        Ok(Some(Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), UserError> {
        let (client, _) = self.opened.as_mut().ok_or(IcebergError::NotOpen)?;
        if self.recovered.contains(&transaction.progress.commit) {
            return Ok(());
        }
        client.commit(&self.table.name, &transaction.parent, transaction).map(drop)
    }
}

/// The same in each attempt, so that a job without checkpoints notices the commit of an earlier attempt.
fn writer_id(context: &RuntimeContext) -> String {
    let sink = format!("{}-{}", Turn::first(context.task()).name(), context.operator());
    format!("{:032x}", xxh3_128(sink.as_bytes()))
}
