//! Takes the bad rows out of a source or a lookup, in a job with a rejects table.
//!
//! If the new version of a changelog's row is bad, the old version is deleted: the table then has exactly its good rows.

use perennial::operator::{Operator, OperatorSetup};
use perennial::{CheckpointId, Collector, DataStream, ProcessFunction, UserError};
use perennial_sql_expr::{Row, RowKind, Value};
use perennial_sql_planner::physical;
use perennial_sql_planner::table::{Changes, ColumnKind};

use super::Scan;
use super::watermark::EventTime;
use crate::formats::OldRows;
use crate::operators::{Context, calc};
use crate::rejects::{self, Rejector, Stage, mark};

/// How the changes of a source refer to earlier rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Inserts,
    /// By key, for an operator that has the old rows.
    Upserts,
    /// The same for a [`table_copy`](crate::operators::table_copy), which needs the value after the columns.
    Copy,
    /// A `-U` precedes its `+U`.
    Pairs,
    /// The same by key, but the `-U` may be missing.
    OptionalPairs,
}

/// Has to run in the source's task. `time` is what its watermarks need.
pub(super) fn of_source(
    rows: &DataStream<Row>,
    scan: &Scan<'_>,
    time: Option<EventTime>,
    has_copy: bool,
    context: &Context<'_>,
) -> DataStream<Row> {
    let mode = match context.step.changes {
        Changes::InsertOnly => Mode::Inserts,
        Changes::Upsert => Mode::Upserts,
        Changes::Retract if has_copy => Mode::Copy,
        Changes::Retract if scan.old_rows == OldRows::Optional && !scan.table.is_captured() => Mode::OptionalPairs,
        Changes::Retract => Mode::Pairs,
    };
    let columns = scan.table.columns.iter().enumerate();
    // Without a rejects table, such nulls pass. A job may therefore have rows with them, and must get their retractions.
    let checks_nulls = matches!(mode, Mode::Inserts | Mode::Upserts);
    let required = columns.filter(|(index, column)| {
        checks_nulls && column.not_null && column.kind == ColumnKind::Physical && scan.uses(*index)
    });
    let has_whole_retractions = mode == Mode::Pairs && scan.old_rows == OldRows::Whole;
    let rejector = context.rejector(Stage::Decoding, &rejects::shown_columns(context.step));
    let check = SourceCheck {
        mode,
        has_whole_retractions,
        width: scan.table.columns.len(),
        key: scan.table.primary_key.clone(),
        required: required.map(|(index, column)| (index, column.name.clone())).collect(),
        time,
        keeps_position: mode == Mode::Copy || is_only_projected(context),
        rejector: if has_whole_retractions { rejector.matching(&[context.step], context.steps) } else { rejector },
        old: None,
        read: 0,
    };
    // The watermarks of splits are stored under a uid that is generated from the operator before them, otherwise a `Map`.
    let checked = rows.transform(OperatorSetup::new("Map").stateless(), check);
    context.rejecting(checked.name("BadRows").require_chaining())
}

/// Whether each consumer of the step builds new rows, and so drops the values after the columns.
fn is_only_projected(context: &Context<'_>) -> bool {
    let is_step = |input: &usize| context.steps.get(*input).is_some_and(|input| input.uid == context.step.uid);
    context.steps.iter().filter(|consumer| consumer.inputs.iter().any(is_step)).all(|consumer| {
        matches!(&consumer.operator, physical::Operator::Calc(it) if !calc::is_identity(it, context.step.columns.len()))
    })
}

#[derive(Clone)]
struct SourceCheck {
    mode: Mode,
    /// Otherwise the consumers use only their keys.
    has_whole_retractions: bool,
    width: usize,
    key: Vec<usize>,
    /// The `NOT NULL` columns, with their names.
    required: Vec<(usize, String)>,
    time: Option<EventTime>,
    keeps_position: bool,
    rejector: Rejector,
    /// A `-U` that waits for its `+U`. No barrier comes between the two.
    old: Option<Row>,
    /// The rows that are not counted yet.
    read: u64,
}

impl SourceCheck {
    /// Reports a bad row, and returns whether it is one.
    fn reject(&self, row: &mut Row, out: &mut Collector<'_, Row>) -> Result<bool, UserError> {
        if mark::is_marked(&row.values, self.width) {
            mark::take(row, self.width, &self.rejector).emit(out);
            return Ok(true);
        }
        let time = self.time.as_ref().map_or(Ok(()), |time| time.compute(row));
        // It may have only its key, and a key without a row does no harm.
        if row.kind.is_retraction() && !self.has_whole_retractions {
            return Ok(false);
        }
        if let Some((_, name)) = self.required.iter().find(|(column, _)| row.get(*column).is_null()) {
            self.rejector.reject(row, format_args!("column `{name}`: it is NOT NULL, but the value is null"), out)?;
            return Ok(true);
        }
        let Err(error) = time else { return Ok(false) };
        self.rejector.at(Stage::EventTime).reject(row, error, out)?;
        Ok(true)
    }

    /// The change of a row with only its key.
    fn key_of(&self, kind: RowKind, row: &Row) -> Option<Row> {
        let value = |column| if self.key.contains(&column) { row.get(column).clone() } else { Value::Null };
        let has_key = !self.key.is_empty() && self.key.iter().all(|column| !row.get(*column).is_null());
        has_key.then(|| Row::new(kind, (0..self.width).map(value).collect()))
    }

    /// What removes the previous version of a bad row.
    #[cold]
    fn deletion(&mut self, mut row: Row) -> Option<Row> {
        match self.mode {
            Mode::Inserts => None,
            Mode::Pairs => self.old.take().map(|old| Row::new(RowKind::Delete, old.values)),
            Mode::OptionalPairs => {
                self.old = None;
                self.key_of(RowKind::Delete, &row)
            }
            Mode::Upserts | Mode::Copy => {
                self.key_of(RowKind::Delete, &row)?;
                row.values.truncate(self.width + usize::from(self.mode == Mode::Copy));
                Some(Row::new(RowKind::Delete, row.values))
            }
        }
    }
}

impl ProcessFunction<Row, Row> for SourceCheck {
    fn process_element(&mut self, mut row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.read += u64::from(row.kind != RowKind::UpdateBefore);
        if self.reject(&mut row, out)? {
            out.extend(self.deletion(row));
            return Ok(());
        }
        if !self.keeps_position {
            row.values.truncate(self.width);
        }
        match (self.mode, row.kind) {
            (Mode::Pairs | Mode::OptionalPairs, RowKind::UpdateBefore) => {
                out.extend(self.old.replace(row));
                return Ok(());
            }
            // If a later operator rejects the row, the `-U` deletes its previous version.
            (Mode::OptionalPairs, RowKind::UpdateAfter) if self.old.is_none() => {
                out.extend(self.key_of(RowKind::UpdateBefore, &row));
            }
            _ => out.extend(self.old.take()),
        }
        out.collect(row);
        Ok(())
    }
}

impl Operator<Row> for SourceCheck {
    fn on_batch_end(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        if self.read > 0 {
            rejects::count_read(std::mem::take(&mut self.read), out);
        }
        Ok(())
    }

    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.finish(out)
    }

    fn finish(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        out.extend(self.old.take());
        Ok(())
    }
}

/// Follows the operator of a lookup. Its marks have a position only if the table's row cannot be decoded.
pub(super) fn of_lookup(joined: &DataStream<Row>, context: &Context<'_>) -> DataStream<Row> {
    let (width, rejector) = (context.step.columns.len(), context.rejector(Stage::Expression, &[]));
    let checked = joined.process(move |mut row: Row, out| {
        if mark::is_marked(&row.values, width) {
            let (position, _) = mark::position_and_error(&row.values, width);
            let stage = if position.is_some() { Stage::Decoding } else { Stage::Expression };
            mark::take(&mut row, width, &rejector.at(stage)).emit(out);
        } else {
            out.collect(row);
        }
        Ok::<_, UserError>(())
    });
    context.rejecting(checked.name("BadRows"))
}
