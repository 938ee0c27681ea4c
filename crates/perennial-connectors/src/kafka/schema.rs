//! What the records of a topic are to a job.

use perennial_formats::{DeserializationSchema, FormatError, SerializationSchema};
use perennial_kafka::records::{NewRecord, Record as ConsumerRecord};

/// Makes records of the job of those of a topic, of their keys, headers and timestamps too. Flink's interface of this name.
///
/// A function `|record, out| …` is one.
pub trait KafkaRecordDeserializationSchema<T>: Clone + Send + Sync + 'static {
    /// Called once in each subtask, before the first record.
    fn open(&mut self) -> Result<(), FormatError> {
        Ok(())
    }

    /// Says which partition the next records are from.
    fn set_partition(&mut self, topic: &str, partition: i32) {
        let _ = (topic, partition);
    }

    /// Appends what the record means to `out`.
    fn deserialize(&mut self, record: &ConsumerRecord<'_>, out: &mut Vec<T>) -> Result<(), FormatError>;
}

impl<T, F> KafkaRecordDeserializationSchema<T> for F
where
    F: FnMut(&ConsumerRecord<'_>, &mut Vec<T>) -> Result<(), FormatError> + Clone + Send + Sync + 'static,
{
    fn deserialize(&mut self, record: &ConsumerRecord<'_>, out: &mut Vec<T>) -> Result<(), FormatError> {
        self(record, out)
    }
}

/// Reads the values of records by a format. A record without a value, which deletes its key, gives nothing.
#[derive(Debug, Clone)]
pub struct ValueOnly<S>(pub(super) S);

impl<T, S: DeserializationSchema<T>> KafkaRecordDeserializationSchema<T> for ValueOnly<S> {
    fn open(&mut self) -> Result<(), FormatError> {
        self.0.open()
    }

    fn deserialize(&mut self, record: &ConsumerRecord<'_>, out: &mut Vec<T>) -> Result<(), FormatError> {
        record.value.map_or(Ok(()), |value| self.0.deserialize(value, out))
    }
}

/// Makes records of a topic of those of the job. Flink's interface of this name.
///
/// A function `|record, out| …` is one.
pub trait KafkaRecordSerializationSchema<T>: Clone + Send + Sync + 'static {
    /// Called once in each subtask, before the first record.
    fn open(&mut self) -> Result<(), FormatError> {
        Ok(())
    }

    /// Says what is written for a record of the job.
    fn serialize(&mut self, record: &T, out: &mut ProducerRecord) -> Result<(), FormatError>;

    /// The value where it is part of the record and goes alone to the sink's topic. Then it is copied once instead of twice, and
    /// [`serialize`](Self::serialize) is not called.
    fn as_value<'r>(&self, record: &'r T) -> Option<&'r [u8]> {
        let _ = record;
        None
    }
}

impl<T, F> KafkaRecordSerializationSchema<T> for F
where
    F: FnMut(&T, &mut ProducerRecord) -> Result<(), FormatError> + Clone + Send + Sync + 'static,
{
    fn serialize(&mut self, record: &T, out: &mut ProducerRecord) -> Result<(), FormatError> {
        self(record, out)
    }
}

/// A record that is to be written to a topic. Flink's, and Kafka's, `ProducerRecord`.
#[derive(Debug, Default)]
pub struct ProducerRecord {
    pub(super) topic: Option<String>,
    pub(super) partition: Option<u32>,
    pub(super) timestamp: Option<i64>,
    key: Vec<u8>,
    has_key: bool,
    value: Vec<u8>,
    has_value: bool,
    pub(super) headers: Vec<(String, Option<Vec<u8>>)>,
}

impl ProducerRecord {
    /// Makes it an empty record for the sink's topic. Its memory is used again.
    #[inline]
    pub(super) fn clear(&mut self) {
        (self.topic, self.partition, self.timestamp) = (None, None, None);
        (self.has_key, self.has_value) = (false, false);
        self.key.clear();
        self.value.clear();
        self.headers.clear();
    }

    /// The bytes of its key, to append to. Records of one key go to one partition.
    #[inline]
    pub fn key(&mut self) -> &mut Vec<u8> {
        self.has_key = true;
        &mut self.key
    }

    /// The bytes of its value, to append to. A record without a value deletes its key where the topic is compacted.
    #[inline]
    pub fn value(&mut self) -> &mut Vec<u8> {
        self.has_value = true;
        &mut self.value
    }

    /// Writes it to another topic than the sink's.
    pub fn set_topic(&mut self, topic: impl Into<String>) {
        self.topic = Some(topic.into());
    }

    /// Writes it to this partition. Without, its key decides.
    pub fn set_partition(&mut self, partition: u32) {
        self.partition = Some(partition);
    }

    /// Gives it a timestamp, in ms since 1970. Without, it is the time of writing.
    pub fn set_timestamp(&mut self, timestamp_ms: i64) {
        self.timestamp = Some(timestamp_ms);
    }

    /// Adds a header.
    pub fn add_header(&mut self, name: impl Into<String>, value: Option<&[u8]>) {
        self.headers.push((name.into(), value.map(<[u8]>::to_vec)));
    }

    /// The size that the producer compares with `max.request.size`. For Perennial's SQL.
    #[doc(hidden)]
    #[inline]
    pub fn bytes_max(&self) -> usize {
        let headers = Vec::from_iter(self.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())));
        NewRecord { timestamp: 0, key: self.written_key(), value: self.written_value(), headers: &headers }.bytes_max()
    }

    pub(super) fn written_key(&self) -> Option<&[u8]> {
        self.has_key.then_some(&self.key)
    }

    pub(super) fn written_value(&self) -> Option<&[u8]> {
        self.has_value.then_some(&self.value)
    }
}

/// Writes records as values of a format, without keys.
#[derive(Debug, Clone)]
pub struct WithValue<S>(pub(super) S);

impl<T, S: SerializationSchema<T>> KafkaRecordSerializationSchema<T> for WithValue<S> {
    fn open(&mut self) -> Result<(), FormatError> {
        self.0.open()
    }

    fn serialize(&mut self, record: &T, out: &mut ProducerRecord) -> Result<(), FormatError> {
        self.0.serialize(record, out.value())
    }

    fn as_value<'r>(&self, record: &'r T) -> Option<&'r [u8]> {
        self.0.as_bytes(record)
    }
}

/// Gives records a key beside what another schema writes.
#[derive(Debug, Clone)]
pub struct WithKey<S, F> {
    pub(super) schema: S,
    pub(super) key: F,
}

impl<T, K, S, F> KafkaRecordSerializationSchema<T> for WithKey<S, F>
where
    K: AsRef<[u8]>,
    S: KafkaRecordSerializationSchema<T>,
    F: Fn(&T) -> K + Clone + Send + Sync + 'static,
{
    fn open(&mut self) -> Result<(), FormatError> {
        self.schema.open()
    }

    fn serialize(&mut self, record: &T, out: &mut ProducerRecord) -> Result<(), FormatError> {
        self.schema.serialize(record, out)?;
        out.key().extend_from_slice((self.key)(record).as_ref());
        Ok(())
    }
}
