//! A fetch as batches.

use super::RecordsError;
use super::compression::Compression;
use super::record::Records;
use super::wire::Cursor;

/// Bytes of a batch before the field that says how many follow, this field included.
pub(super) const PREFIX_BYTES: usize = 12;

/// Bytes of a batch before its records.
pub(super) const HEADER_BYTES: usize = 61;

/// Where the bytes begin that the checksum covers.
pub(super) const CHECKED_FROM: usize = 21;

/// The only format that is read and written here.
pub(super) const MAGIC: i8 = 2;

/// Attribute: the largest timestamp holds for all records, because the broker gave it.
const LOG_APPEND_TIME: i16 = 1 << 3;
/// Attribute: the records belong to a transaction.
pub(super) const TRANSACTIONAL: i16 = 1 << 4;
/// Attribute: the batch has the end of a transaction in place of records.
const CONTROL: i16 = 1 << 5;

/// The batches of a fetch, in their order.
///
/// A broker cuts its answer where the fetch has enough bytes. The part of a batch that is left at the end is not an error:
/// the next fetch brings it again, whole.
#[derive(Debug, Clone)]
pub struct Batches<'a> {
    rest: &'a [u8],
}

impl<'a> Batches<'a> {
    /// The batches in `bytes`, the records of one partition in the answer to a fetch.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    /// The bytes after the batches that were taken.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<Batch<'a>, RecordsError>;

    /// After an error there are no more batches.
    fn next(&mut self) -> Option<Self::Item> {
        let rest = std::mem::take(&mut self.rest);
        let mut cursor = Cursor(rest);
        let offset = i64::from_be_bytes(cursor.array()?);
        let length = i32::from_be_bytes(cursor.array()?);
        let leader_epoch = i32::from_be_bytes(cursor.array()?);
        let magic = i8::from_be_bytes(cursor.array()?);
        if magic != MAGIC {
            return Some(Err(match magic {
                0 | 1 => RecordsError::OldFormat { offset, magic },
                _ => RecordsError::Damaged { offset, what: "the batch format is unknown" },
            }));
        }
        let Some(bytes) = usize::try_from(length).ok().and_then(|length| length.checked_add(PREFIX_BYTES)) else {
            return Some(Err(RecordsError::Damaged { offset, what: "the batch length is negative" }));
        };
        if bytes < HEADER_BYTES {
            return Some(Err(RecordsError::Damaged { offset, what: "the batch is shorter than its header" }));
        }
        let (batch, rest) = rest.split_at_checked(bytes)?;
        match Batch::decode(offset, leader_epoch, batch) {
            Ok(batch) => {
                self.rest = rest;
                Some(Ok(batch))
            }
            Err(what) => Some(Err(RecordsError::Damaged { offset, what })),
        }
    }
}

/// One batch, with its checksum found right. Its records are still as they came, perhaps compressed.
#[derive(Debug, Clone, Copy)]
pub struct Batch<'a> {
    /// Offset of the first record that was written. Compaction may have removed it since.
    pub base_offset: i64,
    /// Offset after the last record that was written: where reading goes on.
    pub next_offset: i64,
    /// Epoch of the partition's leader that wrote it.
    pub leader_epoch: i32,
    /// Id of the idempotent or transactional producer, or −1.
    pub producer_id: i64,
    /// Epoch of this producer, or −1.
    pub producer_epoch: i16,
    /// Sequence number of the first record, or −1.
    pub base_sequence: i32,
    /// Records in the batch.
    pub count: u32,
    /// Largest timestamp, in milliseconds since 1970.
    pub max_timestamp: i64,
    /// Timestamp of the first record, in milliseconds since 1970.
    pub base_timestamp: i64,
    attributes: i16,
    compression: Compression,
    body: &'a [u8],
}

/// How a transaction ended in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Control {
    /// Its records are to be left out.
    Abort,
    /// Its records are to be read.
    Commit,
    /// An entry of the broker's own, to be skipped.
    Other,
}

impl<'a> Batch<'a> {
    fn decode(base_offset: i64, leader_epoch: i32, bytes: &'a [u8]) -> Result<Self, &'static str> {
        const SHORT: &str = "the batch is shorter than its header";
        let mut cursor = Cursor(bytes.get(CHECKED_FROM - 4..).ok_or(SHORT)?);
        let checksum = u32::from_be_bytes(cursor.array().ok_or(SHORT)?);
        if crc_fast::crc32_iscsi(cursor.0) != checksum {
            return Err("its checksum is wrong");
        }
        let attributes = i16::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let last_delta = i32::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let base_timestamp = i64::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let max_timestamp = i64::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let producer_id = i64::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let producer_epoch = i16::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let base_sequence = i32::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let count = i32::from_be_bytes(cursor.array().ok_or(SHORT)?);
        let next_offset = base_offset
            .checked_add(i64::from(last_delta) + 1)
            .filter(|&next| base_offset >= 0 && next > base_offset)
            .ok_or("the batch's offsets are out of range")?;
        Ok(Self {
            base_offset,
            next_offset,
            leader_epoch,
            producer_id,
            producer_epoch,
            base_sequence,
            count: count.try_into().map_err(|_| "the batch's record count is negative")?,
            max_timestamp,
            base_timestamp,
            attributes,
            compression: Compression::from_attributes(attributes).ok_or("the batch's compression is unknown")?,
            body: cursor.0,
        })
    }

    /// Whether the records belong to a transaction.
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether this is the end of a transaction: it has no records for a reader.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// How the records are compressed.
    pub fn compression(&self) -> Compression {
        self.compression
    }

    /// The timestamp of all records, if the broker gave them theirs.
    pub(super) fn append_time(&self) -> Option<i64> {
        (self.attributes & LOG_APPEND_TIME != 0).then_some(self.max_timestamp)
    }

    /// What a control batch says. `None` for a batch of records.
    pub fn control(&self) -> Result<Option<Control>, RecordsError> {
        if !self.is_control() {
            return Ok(None);
        }
        let mut unpacked = Vec::new();
        let marker = self.records(&mut unpacked)?.next().transpose()?;
        let mut key = Cursor(marker.and_then(|record| record.key).unwrap_or_default());
        let _version: Option<[u8; 2]> = key.array();
        Ok(Some(match key.array().map(i16::from_be_bytes) {
            Some(0) => Control::Abort,
            Some(1) => Control::Commit,
            _ => Control::Other,
        }))
    }

    /// The records. Compressed ones are unpacked into `unpacked`, which a caller keeps from one batch to the next for its
    /// memory.
    pub fn records<'s>(&self, unpacked: &'s mut Vec<u8>) -> Result<Records<'s>, RecordsError>
    where
        'a: 's,
    {
        let body = if self.compression == Compression::None {
            self.body
        } else {
            unpacked.clear();
            let (offset, compression) = (self.base_offset, self.compression);
            compression.unpack(self.body, unpacked).map_err(|source| RecordsError::Decompress {
                offset,
                compression,
                source,
            })?;
            unpacked
        };
        Ok(Records::new(self, body))
    }
}
