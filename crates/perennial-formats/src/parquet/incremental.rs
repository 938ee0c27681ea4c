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
    record: Node,
    columns: Vec<Column>,
}

impl ParquetRow {
    /// An empty row. A field without a column is an error.
    pub fn new(schema: &TypePtr) -> Self {
        let mut row = Self::projection(schema);
        row.record.set_strict();
        row
    }

    /// An empty row that ignores the fields without a column.
    pub fn projection(schema: &TypePtr) -> Self {
        Self { record: Node::record(schema), columns: buffers(&SchemaDescriptor::new(Arc::clone(schema))) }
    }

    /// Sets the value of a leaf column for records that lack its field: text, or the bytes of a binary value.
    pub fn set_default(&mut self, column: usize, value: &[u8]) {
        self.columns.get_mut(column).into_iter().for_each(|column| column.default = Some(value.to_vec()));
    }

    /// Fills an empty row. After an error, the row must not be used.
    pub fn fill(&mut self, record: &impl Serialize) -> Result<(), FormatError> {
        Ok(write(record, &self.record, 0, &mut self.columns)?)
    }

    /// Makes the row empty.
    pub fn clear(&mut self) {
        self.columns.iter_mut().for_each(Column::clear);
    }

    /// Bytes that are equal for equal rows, if the schema has no lists or maps.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for value in self.columns.iter().map(Column::first) {
            bytes.extend(value.map_or(u32::MAX, |value| value.len() as u32).to_le_bytes());
            bytes.extend(value.unwrap_or_default());
        }
        bytes
    }

    /// The value of a leaf column in the encoding of Parquet's statistics, or `None` for null.
    pub fn value(&self, column: usize) -> Option<&[u8]> {
        self.columns.get(column)?.first()
    }
}

/// A file in memory.
pub struct ParquetFile {
    writer: SerializedFileWriter<Vec<u8>>,
    /// The current row group. Empty while that has no rows.
    columns: Vec<Column>,
}

impl ParquetFile {
    /// A file for rows whose schema differs from this one at most in its names.
    pub fn new(schema: &TypePtr, compression: Compression) -> Result<Self, ParquetError> {
        let properties = WriterProperties::builder().set_compression(compression).build();
        let writer = SerializedFileWriter::new(Vec::new(), Arc::clone(schema), properties.into())?;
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
