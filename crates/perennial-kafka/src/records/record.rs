//! A batch as records.

use std::borrow::Cow;

use bytes::Bytes;

use super::RecordsError;
use super::batch::Batch;
use super::wire::Cursor;

/// A record of a partition, borrowed from its batch.
#[derive(Debug, Clone, Copy)]
pub struct Record<'a> {
    /// Place in the partition.
    pub offset: i64,
    /// Milliseconds since 1970: when the record was made, or appended if the topic says so.
    pub timestamp: i64,
    /// The key, if there is any.
    pub key: Option<&'a [u8]>,
    /// The value. Where a topic is compacted, null deletes the key.
    pub value: Option<&'a [u8]>,
    /// What else the producer wrote beside the value.
    pub headers: Headers<'a>,
    /// Memory that holds the record, if others may keep it.
    pub(crate) memory: Option<&'a Bytes>,
}

impl Record<'_> {
    /// The value without a copy of its bytes, unless its batch was compressed.
    ///
    /// All that was fetched with it stays in memory for as long as it is kept: copy what goes into state.
    #[inline]
    pub fn shared_value(&self) -> Option<Bytes> {
        let value = self.value?;
        let shared = self.memory.and_then(|memory| {
            let start = value.as_ptr().addr().checked_sub(memory.as_ptr().addr())?;
            let end = start.checked_add(value.len()).filter(|end| *end <= memory.len())?;
            Some(memory.slice(start..end))
        });
        Some(shared.unwrap_or_else(|| Bytes::copy_from_slice(value)))
    }
}

/// The records of one batch, in the order of their offsets.
#[derive(Debug, Clone)]
pub struct Records<'a> {
    rest: Cursor<'a>,
    left: u32,
    base_offset: i64,
    base_timestamp: i64,
    append_time: Option<i64>,
    memory: Option<&'a Bytes>,
}

/// A place in the records of a batch that does not borrow them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bookmark {
    bytes_left: usize,
    left: u32,
    base_offset: i64,
    base_timestamp: i64,
    append_time: Option<i64>,
}

impl Bookmark {
    /// The records from this place on. `bytes` ends with the uncompressed records of the batch.
    pub(crate) fn records(self, bytes: &[u8]) -> Records<'_> {
        let Self { bytes_left, left, base_offset, base_timestamp, append_time } = self;
        let rest = Cursor(bytes.get(bytes.len().saturating_sub(bytes_left)..).unwrap_or_default());
        Records { rest, left, base_offset, base_timestamp, append_time, memory: None }
    }
}

impl<'a> Records<'a> {
    pub(super) fn new(batch: &Batch<'_>, body: &'a [u8]) -> Self {
        Self {
            rest: Cursor(body),
            left: batch.count,
            base_offset: batch.base_offset,
            base_timestamp: batch.base_timestamp,
            append_time: batch.append_time(),
            memory: None,
        }
    }

    /// The place of the next record.
    pub(crate) fn bookmark(&self) -> Bookmark {
        let Self { left, base_offset, base_timestamp, append_time, .. } = *self;
        Bookmark { bytes_left: self.rest.0.len(), left, base_offset, base_timestamp, append_time }
    }

    /// Lets others keep the records: `memory` has them, unless they were compressed.
    pub(crate) fn sharing(self, memory: &'a Bytes) -> Self {
        Self { memory: Some(memory), ..self }
    }

    #[inline(always)]
    fn decode(&mut self) -> Option<Record<'a>> {
        let length = usize::try_from(self.rest.varint()?).ok()?;
        let mut record = Cursor(self.rest.take(length)?);
        let _attributes: [u8; 1] = record.array()?;
        let timestamp = self.base_timestamp.checked_add(record.varlong()?)?;
        let offset = self.base_offset.checked_add(i64::from(record.varint()?))?;
        let (key, value) = (record.nullable()?, record.nullable()?);
        let headers = Headers::decode(record)?;
        Some(Record {
            offset,
            timestamp: self.append_time.unwrap_or(timestamp),
            key,
            value,
            headers,
            memory: self.memory,
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = Result<Record<'a>, RecordsError>;

    /// After an error there are no more records.
    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let what = match self.left.checked_sub(1) {
            None if self.rest.0.is_empty() => return None,
            None => "the batch has data after its last record",
            Some(left) => match self.decode() {
                Some(record) => {
                    self.left = left;
                    return Some(Ok(record));
                }
                None => "a record has an invalid length field",
            },
        };
        (self.rest, self.left) = (Cursor(&[]), 0);
        Some(Err(RecordsError::Damaged { offset: self.base_offset, what }))
    }
}

/// A name and a value beside a record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header<'a> {
    /// The name. A record may have several headers of one name.
    pub name: Cow<'a, str>,
    /// The value, if there is any.
    pub value: Option<&'a [u8]>,
}

/// The headers of a record, in their order. Their lengths were checked with the record.
#[derive(Debug, Clone, Copy, Default)]
pub struct Headers<'a> {
    rest: &'a [u8],
}

impl<'a> Headers<'a> {
    /// Takes the last part of a record. `None` if the headers do not fill it.
    #[inline(always)]
    fn decode(record: Cursor<'a>) -> Option<Self> {
        // Most records have none.
        if *record.0 == [0] { Some(Self::default()) } else { Self::decode_some(record) }
    }

    fn decode_some(mut record: Cursor<'a>) -> Option<Self> {
        let count = record.varint()?;
        let rest = record.0;
        for _ in 0..count {
            record.nullable()??;
            record.nullable()?;
        }
        (count >= 0 && record.0.is_empty()).then_some(Self { rest })
    }
}

impl<'a> Iterator for Headers<'a> {
    type Item = Header<'a>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut cursor = Cursor(self.rest);
        let name = String::from_utf8_lossy(cursor.nullable()??);
        let value = cursor.nullable()?;
        self.rest = cursor.0;
        Some(Header { name, value })
    }
}
