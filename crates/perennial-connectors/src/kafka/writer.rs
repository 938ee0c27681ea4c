//! Hands records to a producer.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use perennial::{SuppressRestarts, UserError};
use perennial_formats::FormatError;
use perennial_kafka::producer::{Producer, SendError, name_record};
use perennial_kafka::records::NewRecord;

use super::sink::Plan;
use super::{KafkaError, KafkaRecordSerializationSchema, ProducerRecord, cluster};

/// Messages that are handed over at once. Their bytes stay in the processor's cache until then.
const MESSAGES_AT_ONCE: usize = 16;

/// Values that are handed over at once. The producer's thread cannot send meanwhile.
const VALUES_AT_ONCE: usize = 128;

/// Longest pause before a producer that was full is asked again. Usually it says when it has room.
const FULL_PAUSE: Duration = Duration::from_millis(10);

/// Makes messages of records and hands them to a producer. Waits while that has no room.
pub(super) struct Writer<S> {
    pub(super) producer: Producer,
    schema: S,
    /// Memory for messages.
    messages: Vec<ProducerRecord>,
    /// Records so far.
    written: u64,
}

impl<S> Writer<S> {
    /// A writer with a producer of its own.
    pub(super) fn open<T>(plan: &Plan, mut schema: S) -> Result<Self, UserError>
    where
        S: KafkaRecordSerializationSchema<T>,
    {
        schema.open()?;
        let producer = Producer::start(cluster(&plan.settings), plan.settings.producer.clone())?;
        Ok(Self { producer, schema, messages: Vec::new(), written: 0 })
    }

    /// Writes a batch. Waits while the producer has no room.
    pub(super) fn write<T>(&mut self, batch: &mut Vec<T>, plan: &Plan) -> Result<(), UserError>
    where
        S: KafkaRecordSerializationSchema<T>,
    {
        self.try_write(batch, plan)?;
        while !batch.is_empty() {
            self.producer.wait_for_room(FULL_PAUSE);
            self.try_write(batch, plan)?;
        }
        Ok(())
    }

    /// Takes records off the front of the batch for as long as the producer has room.
    pub(super) fn try_write<T>(&mut self, batch: &mut Vec<T>, plan: &Plan) -> Result<(), UserError>
    where
        S: KafkaRecordSerializationSchema<T>,
    {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = i64::try_from(now.as_millis()).unwrap_or(i64::MAX);
        let mut written = 0;
        while let Some(next) = batch.get(written) {
            let rest = batch.get(written..).unwrap_or_default();
            let taken = if self.schema.as_value(next).is_some() {
                let values = rest.iter().take(VALUES_AT_ONCE).map_while(|record| self.schema.as_value(record));
                self.hand_over_values(values, plan, now_ms).map_err(KafkaError::for_task)?
            } else {
                let records = rest.get(..MESSAGES_AT_ONCE).unwrap_or(rest);
                self.serialize(records, plan)?;
                let messages = self.messages.get(..records.len()).unwrap_or_default();
                self.hand_over(messages, plan, now_ms).map_err(KafkaError::for_task)?
            };
            if taken == 0 {
                break;
            }
            written += taken;
            self.written += taken as u64;
        }
        batch.drain(..written);
        Ok(())
    }

    /// Makes messages of records.
    fn serialize<T>(&mut self, records: &[T], plan: &Plan) -> Result<(), UserError>
    where
        S: KafkaRecordSerializationSchema<T>,
    {
        if self.messages.len() < records.len() {
            self.messages.resize_with(records.len(), ProducerRecord::default);
        }
        for (record, message) in records.iter().zip(&mut self.messages) {
            message.clear();
            self.schema.serialize(record, message).map_err(|error| match error {
                FormatError::BadRecord(reason) => {
                    let reason = crate::abbreviate::abbreviate_error(reason);
                    let (topic, reason) = (plan.topic.clone(), reason.to_string());
                    SuppressRestarts::new(KafkaError::Unwritable { topic, reason }).into()
                }
                FormatError::Unavailable(error) => error,
            })?;
        }
        Ok(())
    }

    /// Gives values to the producer for as long as it has room. Returns how many it has taken.
    fn hand_over_values<'v>(
        &self,
        values: impl Iterator<Item = &'v [u8]>,
        plan: &Plan,
        now_ms: i64,
    ) -> Result<usize, KafkaError> {
        let problem = |source| self.problem(&plan.topic, source, None, 0);
        let mut intake = self.producer.intake();
        let mut topic = match intake.topic(&plan.topic) {
            Err(SendError::Full) => return Ok(0),
            topic => topic.map_err(problem)?,
        };
        let mut taken = 0;
        for value in values {
            match topic.send(None, &NewRecord { timestamp: now_ms, value: Some(value), ..NewRecord::default() }) {
                Err(SendError::Full) => break,
                sent => sent.map_err(|source| self.problem(&plan.topic, source, None, taken))?,
            }
            taken += 1;
        }
        Ok(taken)
    }

    /// Does the same with messages.
    fn hand_over(&self, messages: &[ProducerRecord], plan: &Plan, now_ms: i64) -> Result<usize, KafkaError> {
        let mut intake = self.producer.intake();
        let mut taken = 0;
        for messages in messages.chunk_by(|one, next| one.topic == next.topic) {
            let name = messages.first().and_then(|message| message.topic.as_deref()).unwrap_or(&plan.topic);
            let mut topic = match intake.topic(name) {
                Err(SendError::Full) => return Ok(taken),
                topic => topic.map_err(|source| self.problem(name, source, None, taken))?,
            };
            for message in messages {
                let headers: Vec<_> =
                    message.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect();
                let record = NewRecord {
                    timestamp: message.timestamp.unwrap_or(now_ms),
                    key: message.written_key(),
                    value: message.written_value(),
                    headers: &headers,
                };
                match topic.send(message.partition, &record) {
                    Err(SendError::Full) => return Ok(taken),
                    sent => sent.map_err(|source| self.problem(name, source, record.key, taken))?,
                }
                taken += 1;
            }
        }
        Ok(taken)
    }

    /// Why a record was not taken that comes so many records after those that are counted.
    #[cold]
    fn problem(&self, topic: &str, source: SendError, key: Option<&[u8]>, taken: usize) -> KafkaError {
        let topic = topic.to_owned();
        match source {
            SendError::TooLarge { .. } => {
                let number = self.written + taken as u64 + 1;
                let record = name_record(key, || format!("record {number} since the task started"));
                KafkaError::LargeRecord { topic, record, source }
            }
            _ => KafkaError::Send { topic, source },
        }
    }
}
