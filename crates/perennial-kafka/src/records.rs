//! Batches of records, as brokers store them and as clients send them.
//!
//! Records are borrowed from the bytes of a fetch: reading one allocates nothing. [`Batches`] divides a fetch,
//! [`Batch::records`] goes through one batch, and [`AbortedTransactions`] says which batches a reader of committed records
//! leaves out. [`BatchBuilder`] writes a batch.
//!
//! ```text
//! batch    i64 first offset, i32 bytes that follow, i32 epoch of the partition's leader, i8 2 ("magic"),
//!          u32 CRC-32C of all that follows, i16 attributes, i32 last offset − first, i64 first timestamp,
//!          i64 largest timestamp, i64 producer id, i16 its epoch, i32 first sequence number, i32 count, records
//! record   varint bytes that follow, i8 0, varint timestamp − first, varint offset − first,
//!          varint length and bytes of the key, the same of the value, varint count and headers
//! header   varint length and bytes of the name, the same of the value
//! ```
//!
//! Integers are big endian, varints are zigzag, and the length −1 stands for null. The records of a batch may be
//! compressed together. Brokers before Kafka 0.11 wrote two other formats: [`RecordsError::OldFormat`] refuses them.

mod aborted;
mod batch;
mod builder;
mod compression;
mod record;
mod wire;

pub use aborted::AbortedTransactions;
pub use batch::{Batch, Batches, Control};
pub use builder::{BatchBuilder, NewRecord, ProducerStamp};
pub use compression::Compression;
pub(crate) use record::Bookmark;
pub use record::{Header, Headers, Record, Records};

/// Why records could not be read.
#[derive(Debug, thiserror::Error)]
pub enum RecordsError {
    /// The topic has messages from before Kafka 0.11. A broker converts them when it compacts or copies the topic.
    #[error(
        "the batch at offset {offset} is in the old message format {magic}; only format 2 (Kafka 0.11 and later) is \
         supported"
    )]
    OldFormat {
        /// First offset of the batch.
        offset: i64,
        /// The number of the format.
        magic: i8,
    },
    /// The bytes are damaged. A second fetch may bring good ones.
    #[error("the batch at offset {offset} is damaged: {what}")]
    Damaged {
        /// First offset of the batch.
        offset: i64,
        /// What does not fit.
        what: &'static str,
    },
    /// The records of a batch could not be decompressed.
    #[error("the batch at offset {offset} is not valid {compression} data")]
    Decompress {
        /// First offset of the batch.
        offset: i64,
        /// How the batch says that it is compressed.
        compression: Compression,
        /// What the decompressor says.
        source: std::io::Error,
    },
}

#[cfg(test)]
mod tests;
