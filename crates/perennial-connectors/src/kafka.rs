//! Topics of Apache Kafka as sources and sinks.

mod ages;
mod at_least_once;
mod bad_record;
mod error;
mod exactly_once;
mod hidden;
mod inexact;
mod judge;
mod leftovers;
mod migrate;
mod names;
mod progress;
mod reader;
mod schema;
mod sink;
mod slots;
mod source;
mod split;
#[cfg(test)]
mod tests;
mod transaction;
mod writer;

use std::collections::BTreeMap;
use std::sync::Arc;

use perennial::{DataStream, DataStreamSink, JobError, Record, StreamExecutionEnvironment, UserError};

use perennial_kafka::Cluster;
use perennial_kafka::settings::{Settings, SettingsError};
use perennial_types::error_chain;

use self::reader::KafkaReader;
use crate::DeliveryGuarantee;
use crate::resumable::Resumable;
use crate::sort::{Records, RecordsAndBad, Sort};

pub use self::bad_record::BadRecord;
pub use self::error::KafkaError;
pub use self::schema::{
    KafkaRecordDeserializationSchema, KafkaRecordSerializationSchema, ProducerRecord, ValueOnly, WithKey, WithValue,
};
pub use self::sink::KafkaSink;
pub use self::source::{KafkaSource, OffsetsInitializer};
pub use perennial_kafka::records::{Header, Headers, Record as ConsumerRecord};

/// Reads properties.
fn settings(properties: &BTreeMap<String, String>) -> Result<Settings, SettingsError> {
    Settings::new(properties.iter().map(|(key, value)| (key.as_str(), value.as_str())))
}

/// The cluster that settings name.
fn cluster(settings: &Settings) -> Cluster {
    Cluster::new(settings.bootstrap.clone(), settings.dial.clone())
}

/// Sources that read topics of Apache Kafka. [`KafkaSource`] says which and how.
pub trait KafkaSources {
    /// The records of topics. One that cannot be read fails the job with its place, unless the source skips such records.
    fn read_kafka<T, D>(&self, source: KafkaSource<D>) -> DataStream<T>
    where
        T: Record,
        D: KafkaRecordDeserializationSchema<T>;

    /// The records of topics, and beside them those that cannot be read.
    fn read_kafka_and_bad_records<T, D>(&self, source: KafkaSource<D>) -> (DataStream<T>, DataStream<BadRecord>)
    where
        T: Record,
        D: KafkaRecordDeserializationSchema<T>;
}

impl KafkaSources for StreamExecutionEnvironment {
    fn read_kafka<T, D>(&self, source: KafkaSource<D>) -> DataStream<T>
    where
        T: Record,
        D: KafkaRecordDeserializationSchema<T>,
    {
        let sort = Records::new(source.skip_bad_records);
        read(self, source, sort)
    }

    fn read_kafka_and_bad_records<T, D>(&self, source: KafkaSource<D>) -> (DataStream<T>, DataStream<BadRecord>)
    where
        T: Record,
        D: KafkaRecordDeserializationSchema<T>,
    {
        RecordsAndBad::divide(&read(self, source, RecordsAndBad::new()), "Bad Records")
    }
}

/// Reads what a source describes.
fn read<S, D>(env: &StreamExecutionEnvironment, source: KafkaSource<D>, sort: S) -> DataStream<S::Output>
where
    S: Sort<Bad = BadRecord>,
    D: KafkaRecordDeserializationSchema<S::Record>,
{
    let (plan, schema) = source.plan();
    let plan = plan.map(Arc::new).map_err(|problem| error_chain(&problem));
    if let Err(problem) = &plan {
        let (operator, remedy) = ("Kafka Source".to_owned(), "correct the settings of the source".to_owned());
        env.fail(JobError::Operator { operator, problem: problem.clone(), remedy });
    }
    let is_bounded = plan.as_ref().is_ok_and(|plan| plan.bounded);
    let records = env.add_source("Kafka Source", move |_| {
        Ok::<_, UserError>(KafkaReader::new(plan.clone()?, schema.clone(), sort.clone()))
    });
    if is_bounded { records.declare_bounded() } else { records }
}

/// Sinks that write to topics of Apache Kafka.
pub trait KafkaSinks<T: Record> {
    /// Writes what the sink describes.
    fn sink_to_kafka<S: KafkaRecordSerializationSchema<T>>(&self, sink: KafkaSink<S>) -> DataStreamSink;
}

impl<T: Record> KafkaSinks<T> for DataStream<T> {
    fn sink_to_kafka<S: KafkaRecordSerializationSchema<T>>(&self, sink: KafkaSink<S>) -> DataStreamSink {
        let env = self.environment();
        let (plan, schema) = sink.plan();
        let plan = match plan {
            Ok(plan) => Arc::new(plan),
            Err(problem) => {
                let (operator, remedy) = ("Kafka Sink".to_owned(), "correct the settings of the sink".to_owned());
                env.fail(JobError::Operator { operator, problem: error_chain(&problem), remedy });
                return self.discard();
            }
        };
        let sink = match plan.guarantee {
            DeliveryGuarantee::AtLeastOnce => {
                self.sink_to(move |_| at_least_once::AtLeastOnceSink::new(Arc::clone(&plan), schema.clone()))
            }
            DeliveryGuarantee::ExactlyOnce => self.two_phase_sink_to(move |context| {
                exactly_once::ExactlyOnceSink::new(Arc::clone(&plan), schema.clone(), context).map(Resumable)
            }),
        };
        sink.name("Kafka Sink")
    }
}
