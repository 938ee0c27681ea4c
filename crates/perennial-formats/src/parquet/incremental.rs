//! Writes files row by row, for sinks that choose a row's file by its converted values.

use std::sync::Arc;

use parquet::basic::Compression;
use parquet::errors::ParquetError;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{SchemaDescriptor, TypePtr};
use serde::Serialize;

use super::tree::Node;
use super::values::Column;
use super::write::{write, write_row_group};
use crate::FormatError;

/// Estimates what the footer needs in memory for one column of one row group.
const CHUNK_METADATA_BYTES: usize = 1 << 10;

fn buffers(schema: &SchemaDescriptor) -> Vec<Column> {
    schema.columns().iter().cloned().map(Column::new).collect()
}

/// One record, converted to the types of the columns.
pub struct ParquetRow {
    schema: TypePtr,
    record: Node,
    columns: Vec<Column>,
}

impl ParquetRow {
    /// An empty row.
    pub fn new(schema: TypePtr) -> Self {
        let mut record = Node::record(&schema);
        record.set_strict();
        Self { record, columns: buffers(&SchemaDescriptor::new(Arc::clone(&schema))), schema }
    }

    /// Fills an empty row. A field without a column is an error. After an error, the row must not be used.
    pub fn fill(&mut self, record: &impl Serialize) -> Result<(), FormatError> {
        Ok(write(record, &self.record, 0, &mut self.columns)?)
    }

    /// The value of a leaf column in the encoding of Parquet's statistics, or `None` for null.
    pub fn value(&self, column: usize) -> Option<&[u8]> {
        self.columns.get(column)?.first()
    }
}

/// A file in memory, compressed with Snappy.
pub struct ParquetFile {
    writer: SerializedFileWriter<Vec<u8>>,
    /// The current row group. Empty while that has no rows.
    columns: Vec<Column>,
}

impl ParquetFile {
    /// A file for rows with this one's schema.
    pub fn new(row: &ParquetRow) -> Result<Self, ParquetError> {
        let properties = WriterProperties::builder().set_compression(Compression::SNAPPY).build();
        let writer = SerializedFileWriter::new(Vec::new(), Arc::clone(&row.schema), properties.into())?;
        Ok(Self { writer, columns: Vec::new() })
    }

    /// Moves a row into the current row group. Returns how many bytes of memory it uses there.
    pub fn append(&mut self, row: &mut ParquetRow) -> usize {
        if self.columns.is_empty() {
            self.columns = buffers(self.writer.schema_descr());
        }
        self.columns.iter_mut().zip(&mut row.columns).map(|(to, from)| to.append(from)).sum()
    }

    /// Encodes and compresses the current row group.
    pub fn end_row_group(&mut self) -> Result<(), ParquetError> {
        let mut columns = std::mem::take(&mut self.columns);
        if columns.is_empty() { Ok(()) } else { write_row_group(&mut self.writer, &mut columns) }
    }

    /// The memory that the ended row groups use.
    pub fn encoded_bytes(&self) -> usize {
        let chunks = self.writer.flushed_row_groups().len() * self.writer.schema_descr().num_columns();
        self.writer.bytes_written() + chunks * CHUNK_METADATA_BYTES
    }

    /// The complete file and its footer.
    pub fn finish(mut self) -> Result<(Vec<u8>, ParquetMetaData), ParquetError> {
        self.end_row_group()?;
        let footer = self.writer.finish()?;
        self.writer.flush()?;
        Ok((std::mem::take(self.writer.inner_mut()), footer))
    }
}
