//! Finds the rows that do not fit a sink, in an operator before it: a sink has no output for them.
//!
//! Only the rows that pass reach the sink and its transactions, so no checkpoint holds a row that a commit would refuse.

use std::sync::Arc;

use perennial::operator::{Operator, OperatorSetup};
use perennial::{Collector, DataStream, ProcessFunction, RuntimeContext, UserError};
use perennial_connectors::{OpenRecordCheck, RecordCheck};
use perennial_formats::{FormatError, Framing, SerializationSchema};
use perennial_sql_expr::{Row, RowKind, Value};
use perennial_sql_planner::table::{Changes, ColumnKind, Table};
use perennial_types::error_chain;

use super::columns::set;
use crate::formats::Writer;
use crate::operators::Context;
use crate::rejects::Rejector;

/// What a connector checks beyond the declared `NOT NULL`.
#[derive(Default)]
pub(super) struct Checks {
    /// Finds what the sink would find too late, or without naming the row.
    pub(super) always: Option<OpenRecordCheck<Row>>,
    /// Encodes each row a second time, so it runs only with a rejects table. Otherwise an [`Explainer`] words the sink's own error.
    pub(super) with_rejects: Option<OpenRecordCheck<Row>>,
}

/// The check that `open` makes for each subtask.
pub(super) fn opened_by<C>(
    open: impl Fn(&RuntimeContext) -> Result<C, UserError> + Send + Sync + 'static,
) -> Option<OpenRecordCheck<Row>>
where
    C: FnMut(&Row) -> Result<(), FormatError> + Send + Sync + 'static,
{
    Some(Arc::new(move |task: &RuntimeContext| open(task).map(|check| Box::new(check) as RecordCheck<Row>)))
}

/// The written columns that are declared `NOT NULL`.
pub(crate) fn required_columns(table: &Table) -> impl Iterator<Item = usize> {
    let columns = table.columns.iter().enumerate().filter(|(_, column)| {
        column.not_null && matches!(column.kind, ColumnKind::Physical | ColumnKind::Metadata { is_virtual: false, .. })
    });
    columns.map(|(index, _)| index)
}

/// The changes that the sink gets. `changes` says what it takes.
pub(super) fn add(
    rows: &DataStream<Row>,
    table: &Table,
    changes: Changes,
    checks: Checks,
    rejector: Rejector,
    context: &Context<'_>,
) -> DataStream<Row> {
    let named = |index: usize| Some((index, table.columns.get(index)?.name.clone()));
    let required = Vec::from_iter(required_columns(table).filter_map(named));
    let openers =
        Vec::from_iter(checks.always.into_iter().chain(checks.with_rejects.filter(|_| rejector.is_enabled())));
    if required.is_empty() && openers.is_empty() {
        return rows.clone();
    }
    let outside_key = |is_physical: bool| {
        let columns = table.columns.iter().enumerate().filter(|(index, _)| !table.primary_key.contains(index));
        columns.filter(|(_, it)| (it.kind == ColumnKind::Physical) == is_physical).map(|(index, _)| index).collect()
    };
    let upserts = (changes == Changes::Upsert && context.is_updating(0))
        .then(|| Upserts { values: outside_key(true), metadata: outside_key(false) });
    let rejector = if upserts.is_some() { rejector } else { rejector.matching(&context.inputs, context.steps) };
    let rules = Rules {
        table: table.name.clone(),
        required,
        drops_nulls: context.settings.drop_nulls,
        openers,
        upserts,
        rejector,
    };
    let operator = SinkCheck { rules: Arc::new(rules), task: None, checks: None };
    let checked = rows.transform(OperatorSetup::new("SinkCheck").stateless(), operator);
    context.rejects.add(&checked);
    checked
}

struct Rules {
    table: String,
    required: Vec<(usize, String)>,
    /// `table.exec.sink.not-null-enforcer` is `DROP`.
    drops_nulls: bool,
    openers: Vec<OpenRecordCheck<Row>>,
    /// For a sink that applies the query's updates by key.
    upserts: Option<Upserts>,
    rejector: Rejector,
}

/// The columns outside the primary key.
struct Upserts {
    values: Vec<usize>,
    metadata: Vec<usize>,
}

#[derive(Debug, thiserror::Error)]
#[error("the column `{column}` of `{table}` is NOT NULL, but a row has null there")]
struct NullViolation {
    table: String,
    column: String,
}

struct SinkCheck {
    rules: Arc<Rules>,
    task: Option<RuntimeContext>,
    /// They open at the first row, so that the sink itself reports a missing table or right.
    checks: Option<Vec<RecordCheck<Row>>>,
}

impl Clone for SinkCheck {
    fn clone(&self) -> Self {
        Self { rules: Arc::clone(&self.rules), task: None, checks: None }
    }
}

impl SinkCheck {
    fn null_column(&self, row: &Row) -> Option<&(usize, String)> {
        self.rules.required.iter().find(|(column, _)| row.get(*column).is_null())
    }

    /// Why the connector refuses the change.
    #[inline]
    fn refusal(&mut self, row: &Row) -> Result<Option<UserError>, UserError> {
        let checks = match &mut self.checks {
            Some(checks) => checks,
            None => {
                let task = self.task.as_ref().ok_or("internal error: the check of the sink is not open")?;
                let opened = self.rules.openers.iter().map(|open| open(task)).collect::<Result<_, _>>()?;
                self.checks.insert(opened)
            }
        };
        match checks.iter_mut().try_for_each(|check| check(row)) {
            Ok(()) => Ok(None),
            Err(FormatError::BadRecord(cause)) => Ok(Some(cause)),
            Err(FormatError::Unavailable(error)) => Err(error),
        }
    }

    /// Deletes the key of a row that does not fit, so that no earlier version stays. A key that does not fit was never written.
    #[cold]
    fn delete_key(&mut self, mut row: Row, upserts: &Upserts, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        if !row.kind.is_retraction() {
            row.kind = RowKind::Delete;
        }
        // Metadata may say where the deletion goes, or may be what does not fit.
        for columns in [&upserts.values, &upserts.metadata] {
            columns.iter().for_each(|column| set(&mut row.values, *column, Value::Null));
            let is_in_key = |column| !upserts.values.contains(column) && !upserts.metadata.contains(column);
            let has_key = self.rules.required.iter().all(|(it, _)| !is_in_key(it) || !row.get(*it).is_null());
            if has_key && self.refusal(&row)?.is_none() {
                out.collect(row);
                break;
            }
        }
        Ok(())
    }

    #[cold]
    fn reject(&mut self, row: Row, cause: UserError, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        let rules = Arc::clone(&self.rules);
        let upserts = rules.upserts.as_ref();
        // A deletion by key fails no job. One that has only its key, as after a TTL, need not be that of a bad row.
        let is_excused = upserts.filter(|_| row.kind.is_retraction()).is_some_and(|upserts| {
            !rules.rejector.is_enabled() || upserts.values.iter().all(|column| row.get(*column).is_null())
        });
        let is_dropped = rules.drops_nulls && cause.is::<NullViolation>();
        if !is_excused && !is_dropped {
            rules.rejector.reject(&row, error_chain(&*cause), out)?;
        }
        match upserts {
            Some(upserts) if !is_dropped || row.kind.is_retraction() => self.delete_key(row, upserts, out),
            _ => Ok(()),
        }
    }
}

impl ProcessFunction<Row, Row> for SinkCheck {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.task = Some(context.clone());
        Ok(())
    }

    #[inline]
    fn process_element(&mut self, mut row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        if let Some((_, column)) = self.null_column(&row) {
            let cause = NullViolation { table: self.rules.table.clone(), column: column.clone() };
            return self.reject(row, cause.into(), out);
        }
        // A retraction gets the verdict of its row.
        let kind = std::mem::replace(&mut row.kind, RowKind::Insert);
        let refusal = self.refusal(&row)?;
        row.kind = kind;
        match refusal {
            Some(cause) => return self.reject(row, cause, out),
            None => out.collect(row),
        }
        Ok(())
    }
}

impl Operator<Row> for SinkCheck {}

/// Adds the row, and the way to a rejects table, to the error of a sink's own encoder.
#[derive(Clone, Default)]
pub(super) struct Explainer(Option<Rejector>);

impl Explainer {
    pub(super) fn new(rejector: &Rejector) -> Self {
        Self((!rejector.is_enabled()).then(|| rejector.clone()))
    }

    pub(super) fn has_rejects_table(&self) -> bool {
        self.0.is_none()
    }

    #[cold]
    pub(super) fn explain(&self, row: &Row, error: FormatError) -> FormatError {
        let (Some(rejector), FormatError::BadRecord(cause)) = (&self.0, &error) else { return error };
        let explained = rejector.rejected(row, error_chain(&**cause)).err();
        explained.map_or(error, |explained| FormatError::BadRecord(error_chain(&*explained).into()))
    }
}

/// The format of a file sink, with explained errors.
#[derive(Clone)]
pub(super) struct ExplainedWriter(pub(super) Writer, pub(super) Explainer);

impl SerializationSchema<Row> for ExplainedWriter {
    fn open(&mut self) -> Result<(), FormatError> {
        self.0.open()
    }

    #[inline]
    fn serialize(&mut self, row: &Row, out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.0.serialize(row, out).map_err(|error| self.1.explain(row, error))
    }

    fn framing(&self) -> Framing {
        self.0.framing()
    }

    fn serialize_header(&mut self, first: &Row, out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.0.serialize_header(first, out)
    }

    fn serialize_all(&mut self, rows: &[Row], out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.0.serialize_all(rows, out).map_err(|error| {
            let mut check = self.0.clone().into_check();
            rows.iter().find_map(|row| Some(self.1.explain(row, check(row).err()?))).unwrap_or(error)
        })
    }
}
