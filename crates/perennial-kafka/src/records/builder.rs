//! Writes a batch.

use bytes::Bytes;

use super::batch::{CHECKED_FROM, HEADER_BYTES, MAGIC, PREFIX_BYTES, TRANSACTIONAL};
use super::compression::Compression;
use super::wire::{Room, nullable_bytes, varlong_bytes};

/// A record to be written.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewRecord<'a> {
    /// Milliseconds since 1970.
    pub timestamp: i64,
    /// The key, if there is any.
    pub key: Option<&'a [u8]>,
    /// The value. Where a topic is compacted, null deletes the key.
    pub value: Option<&'a [u8]>,
    /// Names and values beside it.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

/// Most bytes of a record's own length, its attributes, two differences, the number of headers, and the lengths of key and value.
const FIELDS_BYTES_MAX: usize = 5 + 1 + 10 + 5 + 5 + 5 + 5;

impl NewRecord<'_> {
    /// Most bytes that the record takes in a batch, before compression.
    #[inline(always)]
    pub fn bytes_max(&self) -> usize {
        // A header has two lengths.
        let headers = self.headers.iter().map(|(name, value)| 10 + name.len() + value.map_or(0, <[u8]>::len));
        FIELDS_BYTES_MAX + self.key.map_or(0, <[u8]>::len) + self.value.map_or(0, <[u8]>::len) + headers.sum::<usize>()
    }
}

/// Who writes a batch, and its place among all batches of this producer in the partition. A broker knows a repeated batch
/// by these numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProducerStamp {
    /// Id that the broker gave.
    pub producer_id: i64,
    /// Epoch that the broker gave.
    pub producer_epoch: i16,
    /// Number of the batch's first record.
    pub base_sequence: i32,
    /// Whether the batch belongs to the producer's open transaction.
    pub transactional: bool,
}

impl ProducerStamp {
    /// For a producer without an id: a repeated batch is there twice.
    pub const NONE: Self = Self { producer_id: -1, producer_epoch: -1, base_sequence: -1, transactional: false };
}

/// Memory that is filled with zeros at once, where the batch has as much left.
const GROWTH_BYTES: usize = 4 << 10;

/// A batch that takes records until it is finished.
#[derive(Debug, Clone)]
pub struct BatchBuilder {
    /// Place for the header, the records so far, and memory for others.
    memory: Vec<u8>,
    /// Where the next record goes.
    end: usize,
    count: u32,
    base_timestamp: i64,
    max_timestamp: i64,
}

impl BatchBuilder {
    /// An empty batch in this memory. What the memory has is written over.
    pub fn in_memory(memory: Vec<u8>) -> Self {
        Self { memory, end: HEADER_BYTES, count: 0, base_timestamp: 0, max_timestamp: 0 }
    }

    /// Appends a record.
    #[inline(always)]
    pub fn push(&mut self, record: &NewRecord<'_>) {
        if self.count == 0 {
            (self.base_timestamp, self.max_timestamp) = (record.timestamp, record.timestamp);
        }
        self.max_timestamp = self.max_timestamp.max(record.timestamp);
        let timestamp = record.timestamp.wrapping_sub(self.base_timestamp);
        let offset = i64::from(self.count);
        let headers = record.headers.iter();
        let headers = headers.map(|(name, value)| nullable_bytes(Some(name.as_bytes())) + nullable_bytes(*value));
        // The attributes are one byte.
        let length = 1
            + varlong_bytes(timestamp)
            + varlong_bytes(offset)
            + nullable_bytes(record.key)
            + nullable_bytes(record.value)
            + varlong_bytes(record.headers.len() as i64)
            + headers.sum::<usize>();
        let end = self.end + varlong_bytes(length as i64) + length;
        if end > self.memory.len() {
            self.memory.resize((end + GROWTH_BYTES).min(self.memory.capacity()).max(end), 0);
        }
        let mut room = Room(self.memory.get_mut(self.end..end).unwrap_or_default());
        room.varlong(length as i64);
        room.array([0]);
        room.varlong(timestamp);
        room.varlong(offset);
        room.nullable(record.key);
        room.nullable(record.value);
        room.varlong(record.headers.len() as i64);
        for (name, value) in record.headers {
            room.nullable(Some(name.as_bytes()));
            room.nullable(*value);
        }
        self.end = end;
        self.count += 1;
    }

    /// Records so far.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Bytes so far, before compression and with the header.
    pub fn bytes(&self) -> usize {
        self.end
    }

    /// The batch as it is sent. One that compression does not make smaller stays as it is. Brokers refuse a batch without
    /// records.
    pub fn finish(mut self, stamp: ProducerStamp, compression: Compression) -> Bytes {
        self.memory.resize(self.end, 0);
        let packed = compression.pack(&self.memory, HEADER_BYTES).filter(|packed| packed.len() < self.end);
        let (mut bytes, compression) = packed.map_or((self.memory, Compression::None), |packed| (packed, compression));
        let transactional = if stamp.transactional { TRANSACTIONAL } else { 0 };
        // The broker gives the first offset and the leader's epoch. The checksum follows when all behind it is there.
        let mut header = Vec::with_capacity(HEADER_BYTES);
        header.extend(0i64.to_be_bytes());
        header.extend(((bytes.len() - PREFIX_BYTES) as i32).to_be_bytes());
        header.extend((-1i32).to_be_bytes());
        header.extend(MAGIC.to_be_bytes());
        header.extend(0u32.to_be_bytes());
        header.extend((compression.attributes() | transactional).to_be_bytes());
        header.extend((self.count.saturating_sub(1) as i32).to_be_bytes());
        header.extend(self.base_timestamp.to_be_bytes());
        header.extend(self.max_timestamp.to_be_bytes());
        header.extend(stamp.producer_id.to_be_bytes());
        header.extend(stamp.producer_epoch.to_be_bytes());
        header.extend(stamp.base_sequence.to_be_bytes());
        header.extend((self.count as i32).to_be_bytes());
        for (to, from) in bytes.iter_mut().zip(header) {
            *to = from;
        }
        if let Some((front, checked)) = bytes.split_at_mut_checked(CHECKED_FROM)
            && let Some(checksum) = front.last_chunk_mut()
        {
            *checksum = crc_fast::crc32_iscsi(checked).to_be_bytes();
        }
        bytes.into()
    }
}
