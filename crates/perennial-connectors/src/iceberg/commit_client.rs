//! Applies the transactions of a sink to its table, each exactly once.

use std::cell::Cell;
use std::sync::Arc;

use perennial::{Gauge, RuntimeContext, UserError};
use serde_json::json;

use super::catalog::{Catalog, TableName, retry};
use super::columns::ColumnNames;
use super::compatibility::{self, Incompatibility, Stage};
use super::data_file::DataFile;
use super::error::IcebergError;
use super::layout::StoredLayout;
use super::metadata::Metadata;
use super::partition::PartitionSpec;
use super::progress::{CommitId, Progress, Relation, Transaction};
use super::schema::{Schema, Type};
use super::storage::Storage;
use super::{IcebergTable, delete_scope, snapshot};

pub(super) struct CommitClient {
    pub(super) context: RuntimeContext,
    table: Arc<IcebergTable>,
    catalog: Box<dyn Catalog>,
    delete_files: Gauge,
}

impl CommitClient {
    pub(super) fn new(table: &Arc<IcebergTable>, context: &RuntimeContext) -> Self {
        let delete_files = context.metrics().gauge("deleteFiles");
        Self { context: context.clone(), table: Arc::clone(table), catalog: table.catalog(context), delete_files }
    }

    pub(super) fn open(&mut self) -> Result<Metadata, IcebergError> {
        self.table.open(&mut *self.catalog, &self.context)
    }

    /// Passes if the catalog does not answer, because the commit checks again.
    pub(super) fn check_pending(&mut self, transaction: &Transaction) -> Result<(), IcebergError> {
        let progress = &transaction.progress;
        let table = self.catalog.load(&progress.table).ok().flatten();
        let Some(table) = table.filter(|table| table.table_uuid == progress.table_uuid) else { return Ok(()) };
        let outdated = |problem: String| IcebergError::Outdated { table: table.name.to_string(), problem };
        delete_scope::check(&self.table, &table, true).map_err(|error| outdated(error.to_string()))?;
        let files = assess(&table, transaction, &transaction.files, Stage::Prepare)
            .map_err(|error| outdated(error.to_string()))?;
        files.into_iter().try_for_each(|(_, verdict)| verdict).map_err(|problem| outdated(problem.to_string()))
    }

    /// Compares a table with the restored state, and commits what it lacks. Returns its newest commit.
    pub(super) fn resume(
        &mut self,
        table: &Metadata,
        state: &Progress,
        pending: &[Transaction],
    ) -> Result<CommitId, UserError> {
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
    pub(super) fn finish_previous_table(&mut self, state: &Progress, pending: &[Transaction]) -> Result<(), UserError> {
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
            // The job that made the later commits has applied the pending ones, or has read their rows again from an earlier state.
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
            if transaction.follows(&applied) && self.commit(table, &applied, transaction)? {
                applied.clone_from(&transaction.progress.commit);
            }
        }
        Ok(applied)
    }

    /// Each attempt checks the progress and builds its snapshot from the same version of the table, and the catalog rejects it for
    /// any later one. So at most one attempt is applied, however late its request arrives.
    ///
    /// Returns false if the table cannot be written, and the job accepts inexact output.
    pub(super) fn commit(
        &mut self,
        name: &TableName,
        parent: &CommitId,
        transaction: &Transaction,
    ) -> Result<bool, UserError> {
        let (progress, context) = (&transaction.progress, self.context.clone());
        let diverged = || IcebergError::Diverged(name.to_string());
        let mut existing = None;
        let columns =
            Some(transaction.columns()).filter(|columns| !columns.is_empty()).map(|columns| json!(columns).to_string());
        let has_vended_keys = Cell::new(false);
        let mut attempt = || {
            let table = self
                .catalog
                .load(name)?
                .filter(|table| table.table_uuid == progress.table_uuid)
                .ok_or_else(diverged)?;
            match progress.applied(&table)? {
                applied if applied == progress.commit => return Ok(()),
                applied if applied == *parent => {}
                _ => return Err(diverged()),
            }
            has_vended_keys.set(table.vended.has_keys());
            let storage = self.table.storage(&table, &context);
            let files = match &existing {
                Some(files) => files,
                None => &*existing.insert(self.existing_files(&storage, name, &transaction.files)?),
            };
            let files = self.readable_files(&table, transaction, files)?;
            let (mut commit, delete_files) = snapshot::build(&storage, &table, &files)?;
            commit.properties.insert(progress.property(), progress.commit.to_string());
            commit.properties.extend(progress.commit.columns_property().zip(columns.clone()));
            commit.properties.extend(delete_scope::marker(&self.table, &table));
            self.catalog.commit(&table, &commit)?;
            self.delete_files.set(delete_files as f64);
            Ok(())
        };
        let result = match retry(&context, &mut attempt) {
            // The credentials may have expired during the attempt. The next one gets new ones.
            Err(IcebergError::Storage { .. }) if has_vended_keys.get() => retry(&context, &mut attempt),
            result => result,
        };
        match result {
            // A restart would not help. The checkpoint keeps the files until the table is fixed or the user gives them up.
            Err(error @ IcebergError::Invalid { .. }) => context.on_inexact_output(&format!(
                "{error}. The rows of {} uncommitted files would be missing, among them {}. Fix the table and restore the job",
                transaction.files.len(),
                transaction.files.first().map_or("", |file| &file.location)
            )).map(|()| false),
            result => result.map(|()| true).map_err(IcebergError::for_task),
        }
    }

    /// One missing file would make the whole table unreadable.
    fn existing_files(
        &self,
        storage: &Storage,
        table: &TableName,
        files: &[DataFile],
    ) -> Result<Vec<DataFile>, IcebergError> {
        let mut existing = Vec::new();
        for file in files {
            if self.context.has_ended() {
                return Err(IcebergError::Task("the task was cancelled".into()));
            }
            if storage.size(&file.location)? == Some(file.bytes.cast_unsigned()) {
                existing.push(file.clone());
            } else {
                let problem = "is gone or damaged. Orphan file cleanup may have removed it, or the TaskManagers do not share that directory";
                self.skip(table, file, problem)?;
            }
        }
        Ok(existing)
    }

    fn readable_files(
        &self,
        table: &Metadata,
        transaction: &Transaction,
        files: &[DataFile],
    ) -> Result<Vec<DataFile>, IcebergError> {
        let mut readable = Vec::new();
        for (file, verdict) in assess(table, transaction, files, Stage::Commit)? {
            match verdict {
                Ok(()) => readable.push(file),
                Err(problem) => {
                    let problem = format!("no longer fits the table: {problem}. Undo that change and restore the job");
                    self.skip(&table.name, &file, &problem)?;
                }
            }
        }
        Ok(readable)
    }

    /// Ends the job, unless it accepts inexact output.
    fn skip(&self, table: &TableName, file: &DataFile, problem: &str) -> Result<(), IcebergError> {
        let effect =
            if file.is_delete_file() { "updated and deleted rows would stay" } else { "rows would be missing" };
        let text = format!("{effect} in the Iceberg table `{table}`: the uncommitted file {} {problem}", file.location);
        self.context.on_inexact_output(&text).map_err(IcebergError::Task)
    }
}

type Assessment = (DataFile, Result<(), Incompatibility>);

/// Compares each file with the table. A file loses its partition if the table no longer has the spec, or a source column of the spec.
fn assess(
    table: &Metadata,
    transaction: &Transaction,
    files: &[DataFile],
    stage: Stage,
) -> Result<Vec<Assessment>, IcebergError> {
    table.check_supported()?;
    let (current, layouts) = (table.schema(table.current_schema_id)?, transaction.layouts()?);
    let usable_specs = Vec::from_iter(table.partition_specs.iter().filter(|spec| {
        files.iter().any(|file| file.spec_id == spec.spec_id) && table.layout(current.schema_id, spec.spec_id).is_ok()
    }));
    let assess_file = |file: &DataFile| {
        let spec = usable_specs.iter().find(|spec| spec.spec_id == file.spec_id);
        let from_table;
        let layout = match file.layout.and_then(|index| layouts.get(index as usize)) {
            Some(layout) => layout,
            None => {
                from_table = StoredLayout {
                    schema: table.schema(file.schema_id).unwrap_or_else(|_| inferred_schema(&current, file)),
                    spec: spec.map_or_else(|| PartitionSpec::unpartitioned(file.spec_id), |spec| (*spec).clone()),
                    declared: ColumnNames::new(),
                };
                &from_table
            }
        };
        let verdict = compatibility::check(file, layout, &current, stage);
        let keeps_spec =
            spec.is_some_and(|spec| spec.partitions_like(&layout.spec) && spec.fields.len() == file.partition.len());
        let spec_id = if keeps_spec { file.spec_id } else { PartitionSpec::UNASSIGNED_ID };
        (DataFile { spec_id, ..file.clone() }, verdict)
    };
    Ok(files.iter().map(assess_file).collect())
}

/// For a file of release 0.1.4 whose schema was removed: its metrics tell which primitive columns it has.
fn inferred_schema(current: &Schema, file: &DataFile) -> Schema {
    let mut schema = current.clone();
    let is_written = |id| file.columns.iter().any(|column| column.id == id);
    schema.fields.retain(|field| !matches!(field.ty, Type::Primitive(_)) || is_written(field.id));
    schema.fields.iter_mut().filter(|field| is_written(field.id)).for_each(|field| field.required = false);
    schema
}
