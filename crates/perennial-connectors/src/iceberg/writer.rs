//! The operator that writes files, and emits their descriptions before each barrier. It has no state.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use perennial::operator::Operator;
use perennial::{CheckpointId, Collector, ProcessFunction, Record, RuntimeContext, UserError};
use perennial_formats::FormatError;
use perennial_formats::dynamic::ParquetRow;

use super::IcebergTable;
use super::data_file::WrittenFile;
use super::error::IcebergError;
use super::table_writer::TableWriter;
use crate::abbreviate::abbreviate;

/// The memory of a subtask for the upserts of one round.
const UPSERT_BYTES_MAX: usize = 64 << 20;

pub(super) type Encode<T> = Arc<dyn Fn(&T, &mut ParquetRow) -> Result<(), FormatError> + Send + Sync>;

type Output<'a> = Collector<'a, WrittenFile>;

pub(super) struct Writer<T> {
    table: Arc<IcebergTable>,
    encode: Encode<T>,
    is_deletion: fn(&T) -> bool,
    opened: Option<TableWriter>,
    upserts: Upserts<T>,
}

/// The last change of each key in this round. A round's deletes spare its own rows, so it must have at most one row for each key.
struct Upserts<T> {
    /// `None` for a deletion.
    rows: Vec<Option<T>>,
    positions: HashMap<Vec<u8>, usize>,
    bytes: usize,
}

impl<T: Record> Upserts<T> {
    fn new() -> Self {
        Self { rows: Vec::new(), positions: HashMap::new(), bytes: 0 }
    }

    /// Returns whether this is the key's first change.
    fn set(&mut self, key: Vec<u8>, row: Option<T>) -> bool {
        self.bytes += row.as_ref().map_or(0, T::heap_bytes);
        match self.positions.entry(key) {
            Entry::Occupied(entry) => {
                let replaced = self.rows.get_mut(*entry.get()).and_then(|earlier| std::mem::replace(earlier, row));
                self.bytes -= replaced.as_ref().map_or(0, T::heap_bytes);
                false
            }
            Entry::Vacant(entry) => {
                self.bytes += entry.key().len() + size_of::<(Vec<u8>, usize, Option<T>)>();
                entry.insert(self.rows.len());
                self.rows.push(row);
                true
            }
        }
    }
}

impl<T: Record> Writer<T> {
    pub(super) fn new(table: Arc<IcebergTable>, encode: Encode<T>, is_deletion: fn(&T) -> bool) -> Self {
        Self { table, encode, is_deletion, opened: None, upserts: Upserts::new() }
    }

    fn write(&mut self, record: T, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        let writer = self.opened.as_mut().ok_or(IcebergError::NotOpen)?;
        writer.follow_table()?;
        let Some(key) = writer.key() else {
            (self.encode)(&record, writer.row()).map_err(|error| misfit(&self.table, &error))?;
            return writer.append_row(out);
        };
        (self.encode)(&record, key).map_err(|error| misfit(&self.table, &error))?;
        if self.upserts.set(key.to_bytes(), Some(record).filter(|record| !(self.is_deletion)(record))) {
            writer.delete_key(out)?;
        } else {
            key.clear();
        }
        if self.upserts.bytes > UPSERT_BYTES_MAX { self.end_round(out) } else { Ok(()) }
    }

    fn end_round(&mut self, out: &mut Vec<WrittenFile>) -> Result<(), IcebergError> {
        let Some(writer) = &mut self.opened else { return Ok(()) };
        writer.store_deletes(out)?;
        for record in std::mem::replace(&mut self.upserts, Upserts::new()).rows.into_iter().flatten() {
            (self.encode)(&record, writer.row()).map_err(|error| misfit(&self.table, &error))?;
            writer.append_row(out)?;
        }
        writer.end_round(out)
    }
}

fn misfit(table: &IcebergTable, error: &FormatError) -> IcebergError {
    table.name.invalid(abbreviate(error.to_string()))
}

/// Each subtask clones the writer before opening it.
impl<T: Record> Clone for Writer<T> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.table), Arc::clone(&self.encode), self.is_deletion)
    }
}

impl<T: Record> ProcessFunction<T, WrittenFile> for Writer<T> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.opened = Some(TableWriter::open(&self.table, context).map_err(IcebergError::for_task)?);
        Ok(())
    }

    fn process_element(&mut self, record: T, out: &mut Output<'_>) -> Result<(), UserError> {
        self.write(record, out.records()).map_err(IcebergError::for_task)
    }
}

impl<T: Record> Operator<WrittenFile> for Writer<T> {
    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Output<'_>) -> Result<(), UserError> {
        self.finish(out)?;
        self.opened.iter_mut().for_each(TableWriter::expire_layout);
        Ok(())
    }

    fn finish(&mut self, out: &mut Output<'_>) -> Result<(), UserError> {
        self.end_round(out.records()).map_err(IcebergError::for_task)
    }
}
