//! Files that are messages as a whole, such as tables: their records are read and written in Perennial's own encoding, one after the other.

use std::io::{self, ErrorKind, Read};
use std::sync::Arc;

use perennial::Record;
use perennial_formats::{
    ColumnError, FileRecords, FormatError, Framing, OpenFile, Partition, SeekRead, SerializationSchema, SkippedRecord,
};

use crate::abbreviate::abbreviate_error;
use crate::format::{Decode, ForEach};

/// Makes a stream of a file's records: each behind its length, and behind a one. What is no record has a zero, and the cause.
/// A skipped record is empty.
pub(super) type Open = Arc<dyn Fn(Box<dyn SeekRead>, &Partition) -> io::Result<Box<dyn Read + Send>> + Send + Sync>;

/// Makes a file of records.
pub(super) type Pack = Arc<dyn Fn(&[u8], &mut Vec<u8>) -> io::Result<()> + Send + Sync>;

struct Encoded<T> {
    records: FileRecords<T>,
    record: Vec<u8>,
    /// How much of it was read.
    read: usize,
}

impl<T: Record> Read for Encoded<T> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.read == self.record.len() {
            let Some(record) = self.records.next() else { return Ok(0) };
            self.read = 0;
            self.record.clear();
            let written = Framing::LengthPrefixed.write(&mut self.record, |out| {
                if matches!(&record, Err(FormatError::BadRecord(problem)) if problem.is::<SkippedRecord>()) {
                    return Ok(());
                }
                out.push(u8::from(record.is_ok()));
                match record {
                    Ok(record) => record.encode(out),
                    Err(FormatError::BadRecord(problem)) if !problem.is::<ColumnError>() => {
                        out.extend_from_slice(problem.to_string().as_bytes())
                    }
                    Err(error) => return Err(error),
                }
                Ok(())
            });
            written.map_err(io::Error::other)?;
        }
        let count = self.record.get(self.read..).unwrap_or_default().read(out)?;
        self.read += count;
        Ok(count)
    }
}

pub(super) fn open<T: Record>(open: OpenFile<T>) -> Open {
    Arc::new(move |file, partition| {
        let records = open(file, partition).map_err(io::Error::other)?;
        Ok(Box::new(Encoded { records, record: Vec::new(), read: 0 }))
    })
}

pub(super) fn decode<T: Record>() -> ForEach<Decode<T>> {
    Arc::new(|| {
        Box::new(|message, _, _, out| match message.split_first() {
            Some((1, mut record)) => {
                out.push(T::decode(&mut record)?);
                Ok(())
            }
            Some((_, problem)) => Err(FormatError::BadRecord(String::from_utf8_lossy(problem).into())),
            None => Ok(()),
        })
    })
}

pub(super) fn pack<T: Record>(format: impl SerializationSchema<T>) -> Pack {
    Arc::new(move |mut encoded, out| {
        let (mut format, mut records) = (format.clone(), Vec::new());
        while !encoded.is_empty() {
            records.push(T::decode(&mut encoded).map_err(io::Error::other)?);
        }
        let written = format.open().and_then(|()| format.serialize_all(&records, out));
        written.map_err(|error| match error {
            // Nobody can write such a record.
            FormatError::BadRecord(problem) => io::Error::new(ErrorKind::InvalidData, abbreviate_error(problem)),
            FormatError::Unavailable(error) => io::Error::other(error),
        })
    })
}
