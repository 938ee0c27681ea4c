//! A format of which a connector knows the records alone.

use std::sync::Arc;

use perennial_formats::{CsvFile, DeserializationSchema, FormatError, Framing, Partition, SerializationSchema};

/// Appends the records of a message. Rows of comma-separated values come with what their file says of them.
pub(crate) type Decode<T> =
    Box<dyn FnMut(&[u8], Option<&CsvFile>, &Partition, &mut Vec<T>) -> Result<(), FormatError> + Send>;

/// Appends the message of a record, with what stands between it and the next. The flag says that it is the first of its file or request.
pub(crate) type Encode<T> = Box<dyn FnMut(&T, bool, &mut Vec<u8>) -> Result<(), FormatError> + Send>;

/// Makes one for each subtask, once the framing is known.
pub(crate) type Encoder<T> = Arc<dyn Fn(Framing) -> Encode<T> + Send + Sync>;

/// Makes one for each subtask.
pub(crate) type ForEach<F> = Arc<dyn Fn() -> F + Send + Sync>;

/// The task fails, whatever it does with bad records.
pub(crate) fn unavailable(error: FormatError) -> FormatError {
    FormatError::Unavailable(error.into())
}

pub(crate) fn decode<T: 'static>(format: impl DeserializationSchema<T>) -> ForEach<Decode<T>> {
    Arc::new(move || {
        let (mut format, mut is_open) = (format.clone(), false);
        Box::new(move |message, file, partition, out| {
            if !is_open {
                format.open().map_err(unavailable)?;
                is_open = true;
            }
            match file {
                Some(file) => format.deserialize_row(message, file, out),
                None if partition.is_empty() => format.deserialize(message, out),
                None => format.deserialize_partitioned(message, partition, out),
            }
        })
    })
}

pub(crate) fn encode<T: 'static>(format: impl SerializationSchema<T>) -> Encoder<T> {
    Arc::new(move |framing| {
        let (mut format, mut is_open) = (format.clone(), false);
        Box::new(move |record, is_first, out| {
            if !is_open {
                format.open().map_err(unavailable)?;
                is_open = true;
            }
            if framing != Framing::Rows {
                return framing.write(out, |out| format.serialize(record, out));
            }
            if is_first {
                format.serialize_header(record, out)?;
            }
            framing.write(out, |out| format.serialize_row(record, out))
        })
    })
}

/// The format of a function that appends the bytes of a record.
#[derive(Clone)]
pub(crate) struct Appended<F>(pub(crate) F);

impl<T, F: Fn(&T, &mut Vec<u8>) + Clone + Send + Sync + 'static> SerializationSchema<T> for Appended<F> {
    fn serialize(&mut self, record: &T, out: &mut Vec<u8>) -> Result<(), FormatError> {
        (self.0)(record, out);
        Ok(())
    }
}
