//! Commits the files of all writers, with one snapshot for each checkpoint that has rows.

use std::sync::Arc;

use perennial::{CheckpointId, Prepared, RuntimeContext, SinkInit, SuppressRestarts, TwoPhaseSink, UserError};
use xxhash_rust::xxh3::xxh3_128;

use super::catalog::{Catalog, REQUEST_TIMEOUT, TableName, retry};
use super::data_file::DataFile;
use super::error::IcebergError;
use super::metadata::Metadata;
use super::progress::{CommitId, Progress, Relation, Transaction};
use super::storage::Storage;
use super::{IcebergTable, snapshot, unique_name};
use crate::turn::Turn;

const NOT_OPEN: &str = "internal error: the sink is not open";

pub(super) struct Committer {
    table: Arc<IcebergTable>,
    /// With the newest prepared commit.
    opened: Option<(Client, Progress)>,
    files: Vec<DataFile>,
    /// The restored commits, which `initialize` has dealt with.
    recovered: Vec<CommitId>,
}

impl Committer {
    pub(super) fn new(table: Arc<IcebergTable>) -> Self {
        Self { table, opened: None, files: Vec::new(), recovered: Vec::new() }
    }
}

impl TwoPhaseSink<DataFile> for Committer {
    type Transaction = Transaction;

    fn initialize(&mut self, init: SinkInit<'_, Transaction>) -> Result<(), UserError> {
        let SinkInit { context, restored, notes, .. } = init;
        let pending = restored.as_ref().map_or(&[][..], |restored| restored.transactions);
        let unreadable =
            || SuppressRestarts::new("the sink's state is from another kind of sink or a newer version, or is damaged");
        let state = notes.first().map(|bytes| Progress::from_state(bytes).ok_or_else(unreadable)).transpose()?;
        let state = state.or_else(|| Some(pending.last()?.progress.clone()));

        let (catalog, storage) =
            (Catalog::new(&self.table, REQUEST_TIMEOUT), Storage::new(&self.table, context.task()));
        let mut client = Client { catalog, storage, context: context.clone() };
        let table = self.table.open(&mut client.catalog, context).map_err(IcebergError::for_task)?;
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
        self.recovered = pending.iter().map(|transaction| transaction.progress.commit.clone()).collect();
        self.opened = Some((client, progress));
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        true
    }

    fn note(&self) -> Option<Vec<u8>> {
        self.opened.as_ref().map(|(_, progress)| progress.to_state())
    }

    fn write(&mut self, files: &mut Vec<DataFile>) -> Result<(), UserError> {
        self.files.append(files);
        Ok(())
    }

    fn prepare(&mut self, _: CheckpointId, _: bool) -> Result<Option<Prepared<Transaction>>, UserError> {
        let (_, progress) = self.opened.as_mut().ok_or(NOT_OPEN)?;
        if self.files.is_empty() {
            return Ok(None);
        }
        if self.files.iter().any(|file| file.table_uuid != progress.table_uuid) {
            return Err(IcebergError::Diverged(progress.table.to_string()).into());
        }
        let next = CommitId { number: progress.commit.number.saturating_add(1), nonce: unique_name()? };
        let parent = std::mem::replace(&mut progress.commit, next);
        let transaction = Transaction { parent, progress: progress.clone(), files: std::mem::take(&mut self.files) };
        Ok(Some(Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &Transaction) -> Result<(), UserError> {
        let (client, _) = self.opened.as_mut().ok_or(NOT_OPEN)?;
        if self.recovered.contains(&transaction.progress.commit) {
            return Ok(());
        }
        client.commit(&self.table.name, &transaction.parent, transaction)
    }
}

/// The same in each attempt, so that a job without checkpoints notices the commit of an earlier attempt.
fn writer_id(context: &RuntimeContext) -> String {
    let sink = format!("{}-{}", Turn::first(context.task()).name(), context.operator());
    format!("{:032x}", xxh3_128(sink.as_bytes()))
}

struct Client {
    catalog: Catalog,
    storage: Storage,
    context: RuntimeContext,
}

impl Client {
    /// Compares a table with the restored state, and commits what it lacks. Returns its newest commit.
    fn resume(&mut self, table: &Metadata, state: &Progress, pending: &[Transaction]) -> Result<CommitId, UserError> {
        let (name, applied) = (&table.name, state.applied(table)?);
        match state.relation(pending, &applied) {
            Relation::Consistent => {}
            Relation::Ahead => self.context.on_inexact_output(&format!(
                "the Iceberg table `{name}` has rows from after the restored checkpoint or savepoint, which this job \
                 would write again. Write into another table, or {}",
                self.context.where_to_start()
            ))?,
            Relation::Behind => self.report_gap(name, state, &applied)?,
        }
        self.commit_after(name, applied, pending)
    }

    fn report_gap(&self, table: &TableName, state: &Progress, applied: &CommitId) -> Result<(), UserError> {
        self.context.on_inexact_output(&format!(
            "rows may be missing in the Iceberg table `{table}`: the table property `{}`, which counts this sink's \
             commits, is at commit {}, but the restored state is at commit {}",
            state.property(),
            applied.number,
            state.commit.number
        ))
    }

    /// The job now writes another table. Pending files have the field ids of the previous one, so they are committed there.
    fn finish_previous_table(&mut self, state: &Progress, pending: &[Transaction]) -> Result<(), UserError> {
        let name = &state.table;
        let table = retry(&self.context, &mut || self.catalog.load(name))?;
        let Some(table) = table.filter(|table| table.table_uuid == state.table_uuid) else {
            return self.context.on_inexact_output(&format!(
                "the Iceberg table `{name}` was dropped, renamed or replaced, so the rows written before the restored \
                 checkpoint or savepoint would be missing"
            ));
        };
        let applied = state.applied(&table)?;
        match state.relation(pending, &applied) {
            Relation::Consistent => {}
            Relation::Behind => self.report_gap(name, state, &applied)?,
            Relation::Ahead if pending.iter().any(|transaction| transaction.follows(&applied)) => {
                self.context.on_inexact_output(&format!(
                    "another job has committed to the Iceberg table `{name}` since the restored checkpoint or \
                     savepoint, so committing that state's pending files may duplicate rows"
                ))?;
            }
            // The table keeps only the newest commit of a chain, so it cannot tell whether that job has applied the pending ones.
            Relation::Ahead if !pending.is_empty() => tracing::warn!(
                "the Iceberg table `{name}` has later commits than the restored state; the sink assumes that the \
                 state's pending files are already committed and skips them. If they were not committed, their rows \
                 are missing from the table"
            ),
            Relation::Ahead => {}
        }
        self.commit_after(name, applied, pending).map(drop)
    }

    fn commit_after(
        &mut self,
        table: &TableName,
        mut applied: CommitId,
        pending: &[Transaction],
    ) -> Result<CommitId, UserError> {
        for transaction in pending {
            if transaction.follows(&applied) {
                self.commit(table, &applied, transaction)?;
                applied.clone_from(&transaction.progress.commit);
            }
        }
        Ok(applied)
    }

    /// Each attempt checks the progress and builds its snapshot from the same version of the table, and the catalog rejects it for
    /// any later one. So at most one attempt is applied, however late its request arrives.
    fn commit(&mut self, name: &TableName, parent: &CommitId, transaction: &Transaction) -> Result<(), UserError> {
        let (files, progress) = (self.existing_files(name, &transaction.files)?, &transaction.progress);
        let diverged = || IcebergError::Diverged(name.to_string());
        // No error ends the job for good, because only its checkpoint has these files.
        Ok(retry(&self.context, &mut || {
            let table = self
                .catalog
                .load(name)?
                .filter(|table| table.table_uuid == progress.table_uuid)
                .ok_or_else(diverged)?;
            match progress.applied(&table)? {
                applied if applied == progress.commit => Ok(()),
                applied if applied == *parent => {
                    let request = snapshot::append(
                        &self.storage,
                        &table,
                        &files,
                        (&progress.property(), &progress.commit.to_string()),
                    )?;
                    self.catalog.commit(name, &request)
                }
                _ => Err(diverged()),
            }
        })?)
    }

    /// One missing file would make the whole table unreadable.
    fn existing_files(&self, table: &TableName, files: &[DataFile]) -> Result<Vec<DataFile>, UserError> {
        let mut existing = Vec::new();
        for file in files {
            if self.context.has_ended() {
                return Err("the task was cancelled".into());
            }
            if self.storage.size(&file.location)? == Some(file.bytes.cast_unsigned()) {
                existing.push(file.clone());
            } else {
                self.context.on_inexact_output(&format!(
                    "rows would be missing in the Iceberg table `{table}`: the uncommitted file {} is gone or damaged. Orphan file \
                     cleanup may have removed it, or the TaskManagers do not share that directory",
                    file.location
                ))?;
            }
        }
        Ok(existing)
    }
}
