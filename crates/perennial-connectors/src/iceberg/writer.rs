//! Writes data files, and emits their descriptions before each barrier. It has no state.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use perennial::operator::Operator;
use perennial::{CheckpointId, Collector, ProcessFunction, RuntimeContext, UserError};
use perennial_formats::FormatError;
use perennial_formats::dynamic::{ParquetFile, ParquetRow};

use super::catalog::{Catalog, REQUEST_TIMEOUT};
use super::data_file::{self, DataFile};
use super::error::IcebergError;
use super::metadata::Layout;
use super::partition::Partition;
use super::storage::Storage;
use super::{IcebergTable, unique_name};
use crate::abbreviate::abbreviate;

/// The memory of a subtask for rows that are not encoded yet.
const BUFFERED_BYTES_MAX: usize = 32 << 20;

/// The memory of a subtask for the row groups of its open files.
const ENCODED_BYTES_MAX: usize = 64 << 20;

const OPEN_FILES_MAX: usize = 1000;

pub(super) type Encode<T> = Arc<dyn Fn(&T, &mut ParquetRow) -> Result<(), FormatError> + Send + Sync>;

type Output<'a> = Collector<'a, DataFile>;

pub(super) struct Writer<T> {
    table: Arc<IcebergTable>,
    encode: Encode<T>,
    files: Option<OpenFiles>,
}

impl<T> Writer<T> {
    pub(super) fn new(table: Arc<IcebergTable>, encode: Encode<T>) -> Self {
        Self { table, encode, files: None }
    }
}

/// Each subtask clones the writer before opening it.
impl<T> Clone for Writer<T> {
    fn clone(&self) -> Self {
        Self::new(Arc::clone(&self.table), Arc::clone(&self.encode))
    }
}

impl<T> ProcessFunction<T, DataFile> for Writer<T> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.files = Some(OpenFiles::new(&self.table, context).map_err(IcebergError::for_task)?);
        Ok(())
    }

    fn process_element(&mut self, record: T, out: &mut Output<'_>) -> Result<(), UserError> {
        let files = self.files.as_mut().ok_or("internal error: the sink is not open")?;
        (self.encode)(&record, &mut files.row)
            .map_err(|error| self.table.name.invalid(abbreviate(error.to_string())).for_task())?;
        Ok(files.append_row(out)?)
    }
}

impl<T> Operator<DataFile> for Writer<T> {
    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Output<'_>) -> Result<(), UserError> {
        self.finish(out)
    }

    fn finish(&mut self, out: &mut Output<'_>) -> Result<(), UserError> {
        Ok(self.files.iter_mut().try_for_each(|files| files.close_all(out))?)
    }
}

/// One file for each partition that has rows.
struct OpenFiles {
    storage: Storage,
    table_uuid: String,
    directory: String,
    layout: Layout,
    row: ParquetRow,
    files: BTreeMap<Partition, ParquetFile>,
    buffered_bytes: usize,
}

impl OpenFiles {
    fn new(table: &IcebergTable, context: &RuntimeContext) -> Result<Self, IcebergError> {
        let metadata = table.open(&mut Catalog::new(table, REQUEST_TIMEOUT), context)?;
        let (layout, directory) = (table.layout(&metadata)?, metadata.directory("data"));
        let storage = Storage::new(table, context.task());
        if !storage.supports(&directory) {
            return Err(table.name.invalid(format!(
                "its location {directory} is not supported; use an absolute path, or S3 in a job built with the Cargo \
                 feature `s3`"
            )));
        }
        let row = ParquetRow::new(Arc::clone(&layout.parquet));
        Ok(Self {
            storage,
            table_uuid: metadata.table_uuid,
            directory,
            layout,
            row,
            files: BTreeMap::new(),
            buffered_bytes: 0,
        })
    }

    fn append_row(&mut self, out: &mut Output<'_>) -> Result<(), IcebergError> {
        let partition = self.layout.partitioners.iter().map(|field| field.apply(&self.row)).collect();
        let file = match self.files.entry(partition) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(ParquetFile::new(&self.row)?),
        };
        self.buffered_bytes += file.append(&mut self.row);
        if self.files.len() > OPEN_FILES_MAX {
            self.close_all(out)?;
        } else if self.buffered_bytes > BUFFERED_BYTES_MAX {
            self.end_row_groups(out)?;
        }
        Ok(())
    }

    /// The strings of all partitions share allocations, so only ending all row groups frees them.
    fn end_row_groups(&mut self, out: &mut Output<'_>) -> Result<(), IcebergError> {
        self.files.values_mut().try_for_each(ParquetFile::end_row_group)?;
        self.buffered_bytes = 0;
        while self.files.values().map(ParquetFile::encoded_bytes).sum::<usize>() > ENCODED_BYTES_MAX
            && let Some(largest) =
                self.files.iter().max_by_key(|(_, file)| file.encoded_bytes()).map(|(key, _)| key.clone())
            && let Some(file) = self.files.remove(&largest)
        {
            out.collect(self.store(largest, file)?);
        }
        Ok(())
    }

    fn close_all(&mut self, out: &mut Output<'_>) -> Result<(), IcebergError> {
        while let Some((partition, file)) = self.files.pop_first() {
            out.collect(self.store(partition, file)?);
        }
        self.buffered_bytes = 0;
        Ok(())
    }

    /// Manifests have the partition, so no value becomes part of a path.
    fn store(&self, partition: Partition, file: ParquetFile) -> Result<DataFile, IcebergError> {
        let (bytes, footer) = file.finish()?;
        let file = DataFile {
            location: format!("{}/{}.parquet", self.directory, unique_name()?),
            table_uuid: self.table_uuid.clone(),
            schema_id: self.layout.schema.schema_id,
            spec_id: self.layout.spec.spec_id,
            partition,
            rows: footer.file_metadata().num_rows(),
            bytes: bytes.len() as i64,
            columns: data_file::metrics(&footer, &self.layout.leaves),
        };
        self.storage.write(&file.location, bytes)?;
        Ok(file)
    }
}
