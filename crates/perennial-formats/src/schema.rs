//! What a format is to a connector.

use crate::csv::{CsvFile, CsvFormat};
use crate::file::OpenFile;
use crate::{FieldNames, FormatError, Framing, Partition};

/// Makes records of the bytes of a message. Flink's `DeserializationSchema`.
///
/// Each subtask has its own clone.
pub trait DeserializationSchema<T>: Clone + Send + Sync + 'static {
    /// Called once in each subtask, before the first message: compiles a schema, or asks a registry for it.
    fn open(&mut self) -> Result<(), FormatError> {
        Ok(())
    }

    /// Appends the records of a message to `out`: usually one, none for a message without content, several for a list.
    ///
    /// After an error `out` is as it was before: a message is read as a whole or not at all.
    fn deserialize(&mut self, message: &[u8], out: &mut Vec<T>) -> Result<(), FormatError>;

    /// How its messages stand in a file or on a connection, unless the job says otherwise.
    fn framing(&self) -> Framing {
        Framing::Lines
    }

    /// The fields that partition columns can fill.
    #[doc(hidden)]
    fn partition_fields(&self) -> FieldNames {
        Vec::new()
    }

    /// Reads a message of a file that has partition columns.
    #[doc(hidden)]
    fn deserialize_partitioned(&mut self, message: &[u8], _: &Partition, out: &mut Vec<T>) -> Result<(), FormatError> {
        self.deserialize(message, out)
    }

    /// How rows of comma-separated values are found, of which a file has one header for all.
    #[doc(hidden)] // for the connectors of Perennial
    fn rows(&self) -> Option<CsvFormat> {
        None
    }

    /// Reads one of these rows.
    #[doc(hidden)]
    fn deserialize_row(&mut self, row: &[u8], file: &CsvFile, out: &mut Vec<T>) -> Result<(), FormatError> {
        let _ = file;
        self.deserialize(row, out)
    }

    /// How a file is read whose records are not to be in memory all at once, where each message is a file.
    #[doc(hidden)]
    fn file(&self) -> Option<OpenFile<T>> {
        None
    }
}

/// Makes the bytes of a message of a record. Flink's `SerializationSchema`.
///
/// Each subtask has its own clone.
pub trait SerializationSchema<T>: Clone + Send + Sync + 'static {
    /// Called once in each subtask, before the first record: compiles a schema, or registers it.
    fn open(&mut self) -> Result<(), FormatError> {
        Ok(())
    }

    /// Appends the bytes of the record's message to `out`.
    ///
    /// After an error the bytes behind the former end of `out` mean nothing: the caller removes them.
    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError>;

    /// How its messages stand in a file or in a request, unless the job says otherwise.
    fn framing(&self) -> Framing {
        Framing::Lines
    }

    /// Appends the line that stands above rows of comma-separated values, if there is one. `first` is the record of the first row.
    #[doc(hidden)] // for the connectors of Perennial
    fn serialize_header(&mut self, first: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        let _ = (first, out);
        Ok(())
    }

    /// Appends a row below that line.
    #[doc(hidden)]
    fn serialize_row(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        self.serialize(record, out)
    }

    /// Appends a single message of all records, where each message is a file.
    #[doc(hidden)]
    fn serialize_all(&mut self, records: &[T], out: &mut Vec<u8>) -> Result<(), FormatError> {
        records.iter().try_for_each(|record| self.serialize(record, out))
    }

    /// The bytes of the record's message where they are part of the record. Then connectors copy them once instead of twice, and do not call
    /// [`serialize`](Self::serialize).
    fn as_bytes<'r>(&self, record: &'r T) -> Option<&'r [u8]> {
        let _ = record;
        None
    }
}
