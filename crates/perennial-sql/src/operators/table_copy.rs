//! The job's copy of a table that is captured in upsert mode. It turns upserts into retractions, and a new snapshot into differences.
//!
//! An input row has the table's columns, then the *generation* of its snapshot, then the indexes of the columns that an update has left
//! out. After a repeated snapshot, a [`marker`] ends the previous generation: the rows that still have it were deleted in the meantime.

use std::collections::BTreeMap;
use std::mem;

use perennial::operator::{DynamicRecord, Operator, OperatorSetup, RecordLayout};
use perennial::{
    Collector, DataStream, DecodeError, Key, KeyContext, KeyState, KeyedProcessFunction, Record, Timer, UserError,
};
use perennial_sql_expr::{Row, RowKey, RowKind, Value};
use perennial_types::layout::SQL_SIGNATURE;
use perennial_types::{MaxParallelism, key_group};

use super::{Context, SIGNATURE, STATE_FORMAT, StateKey, key_by};
use crate::rejects::{Rejector, Stage, shown_columns};

/// Fixed, so that the source's task knows which keys reach all subtasks.
const KEY_GROUPS: u32 = 720;

/// Upserts have no old rows, so their kind is free.
const MARKER: RowKind = RowKind::UpdateBefore;

/// The time at which a key scan registers its timers.
const REMOVAL_TIME: i64 = 0;

const LACKS_VALUES: &str =
    "the update leaves out unchanged large values, and the job has no earlier version of the row";

#[derive(Clone)]
pub(crate) struct TableCopy {
    /// The number of the table's columns.
    pub(crate) width: usize,
    pub(crate) key: Vec<usize>,
    /// The columns that the source reads. A restore matches them by their descriptions.
    pub(crate) columns: Vec<(usize, String)>,
    /// Those with the metadata `op_ts`.
    pub(crate) commit_times: Vec<usize>,
}

/// Appends to the values of an upsert what the copy has to know.
pub(crate) fn annotate(values: &mut Vec<Value>, generation: u64, unchanged: impl Iterator<Item = usize>) {
    values.push(Value::Int(generation.cast_signed()));
    values.extend(unchanged.map(|column| Value::Int(column as i64)));
}

/// The row that ends a generation.
pub(crate) fn marker(width: usize, generation: u64) -> Row {
    let mut values = vec![Value::Null; width];
    annotate(&mut values, generation, std::iter::empty());
    Row::new(MARKER, values)
}

/// Copies of a marker, with a key of each key group. They follow the snapshot's rows through the same channels.
fn spread(marker: &Row, key: &[usize]) -> Vec<Row> {
    let (mut copies, mut copy) = (BTreeMap::new(), marker.clone());
    let groups = MaxParallelism::new(KEY_GROUPS).unwrap_or(MaxParallelism::MIN);
    for number in 0.. {
        let Some(value) = key.first().and_then(|column| copy.values.get_mut(*column)) else { break };
        *value = Value::Int(number);
        copies.entry(key_group(RowKey::new(&copy.values, key).key_hash(), groups)).or_insert_with(|| copy.clone());
        if copies.len() == groups.get() as usize {
            break;
        }
    }
    copies.into_values().collect()
}

/// Has to run in the source's task, in front of [`build`].
pub(crate) fn spread_markers(upserts: &DataStream<Row>, copy: &TableCopy) -> DataStream<Row> {
    let key = copy.key.clone();
    let spread = move |row: Row, out: &mut Vec<Row>| {
        if row.kind == MARKER { out.extend(spread(&row, &key)) } else { out.push(row) }
    };
    upserts.flat_map(spread).name("RepairMarkers")
}

pub(crate) fn build(upserts: &DataStream<Row>, copy: TableCopy, context: &Context<'_>) -> DataStream<Row> {
    let describe =
        |index: &usize| copy.columns.iter().find(|(column, _)| column == index).map(|(_, text)| text.as_str());
    let key = Vec::from_iter(copy.key.iter().filter_map(describe)).join(", ");
    let signature =
        RecordLayout::new().with_field::<()>(&format!("{SQL_SIGNATURE}{STATE_FORMAT}, table copy by ({key})"));
    let fields = copy.columns.iter().fold(RecordLayout::new(), |fields, (_, name)| fields.with_field::<Value>(name));
    let setup = OperatorSetup::new("TableCopy").with_layout::<0>(fields).with_layout::<SIGNATURE>(signature);
    let keyed = key_by(upserts, &copy.key, None);
    let rejector = context.rejector(Stage::Decoding, &shown_columns(context.step));
    let operator =
        Copier { copy, rejector, skips_unchanged: !context.refreshes_state(), ended: Vec::new(), last_ended: None };
    context.rejecting(
        keyed.transform(setup, operator).uid(&format!("{}/copy", context.step.uid)).set_max_parallelism(KEY_GROUPS),
    )
}

#[derive(Clone, Record)]
struct CopiedRow {
    generation: i64,
    values: DynamicRecord,
}

#[derive(Clone)]
struct Copier {
    copy: TableCopy,
    rejector: Rejector,
    /// With a TTL, an unchanged row is emitted again to keep downstream state alive.
    skips_unchanged: bool,
    /// The generations that have ended in the current batch.
    ended: Vec<i64>,
    /// A subtask gets a marker for each of its key groups, and scans once.
    last_ended: Option<i64>,
}

impl Copier {
    fn encode(&self, values: &[Value]) -> DynamicRecord {
        let mut bytes = Vec::new();
        self.copy.columns.iter().for_each(|(column, _)| Value::at(values, *column).encode(&mut bytes));
        bytes.shrink_to_fit();
        DynamicRecord::new(bytes)
    }

    fn decode(&self, stored: &CopiedRow) -> Result<Vec<Value>, DecodeError> {
        let (mut values, mut bytes) = (vec![Value::Null; self.copy.width], stored.values.bytes());
        for (column, _) in &self.copy.columns {
            let value = Value::decode(&mut bytes)?;
            values.get_mut(*column).into_iter().for_each(|slot| slot.clone_from(&value));
        }
        Ok(values)
    }

    /// Whether the job need not see that `row` replaces `old`. A row of a snapshot has no commit time to tell.
    fn is_redundant(&self, row: &Row, old: &[Value]) -> bool {
        let is_ignored = |column| row.kind == RowKind::Insert && self.copy.commit_times.contains(column);
        let mut columns = self.copy.columns.iter().map(|(column, _)| column);
        self.skips_unchanged && columns.all(|column| is_ignored(column) || row.get(*column) == Value::at(old, *column))
    }
}

fn copy_value(from: &[Value], to: &mut [Value], column: usize) {
    if let Some(slot) = to.get_mut(column) {
        slot.clone_from(Value::at(from, column));
    }
}

impl Operator<Row> for Copier {}

impl KeyedProcessFunction<StateKey, Row, Option<CopiedRow>, Row> for Copier {
    fn process_element(
        &mut self,
        key: &mut KeyContext<'_, StateKey>,
        mut row: Row,
        state: &mut KeyState<'_, Option<CopiedRow>>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        let width = self.copy.width;
        let generation = row.get(width).as_int().unwrap_or_default();
        if row.kind == MARKER {
            self.ended.extend((self.last_ended.replace(generation) != Some(generation)).then_some(generation));
            return Ok(());
        }
        let old = state.as_ref().map(|stored| self.decode(stored)).transpose()?;
        while row.values.len() > width + 1 {
            // The job has rejected this row, or has missed it and a repair is about to read all of it.
            let Some(old) = &old else {
                return if self.rejector.is_enabled() { self.rejector.reject(&row, LACKS_VALUES, out) } else { Ok(()) };
            };
            let column = row.values.pop().and_then(|column| column.as_int()).unwrap_or_default();
            copy_value(old, &mut row.values, column as usize);
        }
        row.values.truncate(width);
        key.delete_processing_time_timer(REMOVAL_TIME);
        let is_deleted = row.kind == RowKind::Delete;
        match old {
            Some(old) if !is_deleted && self.is_redundant(&row, &old) => {
                if state.as_ref().is_some_and(|stored| stored.generation != generation) {
                    state.iter_mut().for_each(|stored| stored.generation = generation);
                }
                return Ok(());
            }
            Some(mut old) => {
                for &column in &self.copy.commit_times {
                    // A row of a snapshot has no time, and a temporal join would take it for older than the row that it replaces.
                    if row.kind == RowKind::Insert && row.get(column) < Value::at(&old, column) {
                        copy_value(&old, &mut row.values, column);
                    }
                    // As without upsert mode, a retraction has the time of its own transaction.
                    copy_value(&row.values, &mut old, column);
                }
                out.collect(Row::new(if is_deleted { RowKind::Delete } else { RowKind::UpdateBefore }, old));
                row.kind = RowKind::UpdateAfter;
            }
            None => row.kind = RowKind::Insert,
        }
        if is_deleted {
            state.clear();
        } else {
            **state = Some(CopiedRow { generation, values: self.encode(&row.values) });
            out.collect(row);
        }
        Ok(())
    }

    fn take_key_scan(&mut self) -> Option<Box<dyn Fn(&Option<CopiedRow>) -> bool>> {
        let ended = Some(mem::take(&mut self.ended)).filter(|ended| !ended.is_empty())?;
        Some(Box::new(move |stored| stored.as_ref().is_some_and(|row| ended.contains(&row.generation))))
    }

    fn on_timer(
        &mut self,
        _: Timer,
        _: &mut KeyContext<'_, StateKey>,
        state: &mut KeyState<'_, Option<CopiedRow>>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        if let Some(stored) = &**state {
            out.collect(Row::new(RowKind::Delete, self.decode(stored)?));
        }
        state.clear();
        Ok(())
    }
}
