//! The Parquet files that a writer is filling, one for each partition.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use parquet::basic::Compression;
use parquet::schema::types::TypePtr;
use perennial_formats::dynamic::{ParquetFile, ParquetRow};

use super::data_file::{self, DataFile};
use super::error::IcebergError;
use super::layout::Layout;
use super::metadata::Metadata;
use super::partition::Partition;
use super::{parquet_schema, properties};

/// The memory for rows that are not encoded yet.
const BUFFERED_BYTES_MAX: usize = 32 << 20;

/// The memory for the row groups of the open files.
const ENCODED_BYTES_MAX: usize = 64 << 20;

const OPEN_FILES_MAX: usize = 1000;

/// Stores a finished file, and sets its location.
pub(super) type Store<'a> = dyn FnMut(DataFile, Vec<u8>) -> Result<(), IcebergError> + 'a;

pub(super) struct OpenFiles {
    /// The next row.
    pub(super) row: ParquetRow,
    layout: Layout,
    /// What all files have in common.
    template: DataFile,
    file_schema: TypePtr,
    compression: Compression,
    target_bytes: usize,
    files: BTreeMap<Partition, ParquetFile>,
    buffered_bytes: usize,
}

impl OpenFiles {
    /// `equality_ids` is empty for data files.
    pub(super) fn new(
        table: &Metadata,
        layout: Layout,
        row: ParquetRow,
        equality_ids: Vec<i32>,
    ) -> Result<Self, IcebergError> {
        let template = DataFile {
            table_uuid: table.table_uuid.clone(),
            schema_id: layout.schema.schema_id,
            spec_id: layout.spec.spec_id,
            equality_ids,
            ..DataFile::default()
        };
        Ok(Self {
            row,
            template,
            file_schema: parquet_schema::of_file(&layout.schema)?,
            layout,
            compression: properties::compression(table),
            target_bytes: properties::target_file_bytes(table),
            files: BTreeMap::new(),
            buffered_bytes: 0,
        })
    }

    /// Moves [`row`](Self::row) into the file of its partition.
    pub(super) fn append_row(&mut self, store: &mut Store<'_>) -> Result<(), IcebergError> {
        let partition = self.layout.partitioners.iter().map(|field| field.apply(&self.row)).collect();
        let file = match self.files.entry(partition) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(ParquetFile::new(&self.file_schema, self.compression)?),
        };
        self.buffered_bytes += file.append(&mut self.row);
        if self.files.len() > OPEN_FILES_MAX {
            self.close_all(store)?;
        } else if self.buffered_bytes > BUFFERED_BYTES_MAX.min(self.target_bytes) {
            self.end_row_groups(store)?;
        }
        Ok(())
    }

    /// The strings of all partitions share allocations, so only ending all row groups frees them.
    fn end_row_groups(&mut self, store: &mut Store<'_>) -> Result<(), IcebergError> {
        self.files.values_mut().try_for_each(ParquetFile::end_row_group)?;
        self.buffered_bytes = 0;
        while let Some(partition) = self.partition_to_close()
            && let Some(file) = self.files.remove(&partition)
        {
            self.close(partition, file, store)?;
        }
        Ok(())
    }

    /// The largest file, if it has reached the target size or the files use too much memory.
    fn partition_to_close(&self) -> Option<Partition> {
        let (partition, largest) = self.files.iter().max_by_key(|(_, file)| file.encoded_bytes())?;
        let total: usize = self.files.values().map(ParquetFile::encoded_bytes).sum();
        (largest.encoded_bytes() >= self.target_bytes || total > ENCODED_BYTES_MAX).then(|| partition.clone())
    }

    pub(super) fn close_all(&mut self, store: &mut Store<'_>) -> Result<(), IcebergError> {
        while let Some((partition, file)) = self.files.pop_first() {
            self.close(partition, file, store)?;
        }
        self.buffered_bytes = 0;
        Ok(())
    }

    fn close(&self, partition: Partition, file: ParquetFile, store: &mut Store<'_>) -> Result<(), IcebergError> {
        let (bytes, footer) = file.finish()?;
        let file = DataFile {
            partition,
            rows: footer.file_metadata().num_rows(),
            bytes: bytes.len() as i64,
            columns: data_file::metrics(&footer, &self.layout.leaves),
            ..self.template.clone()
        };
        store(file, bytes)
    }
}
