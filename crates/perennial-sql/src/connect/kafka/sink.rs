//! Rows as records of a topic.

use std::time::Duration;

use perennial_connectors::{DeliveryGuarantee, KafkaRecordSerializationSchema, KafkaSink, KafkaSinks, ProducerRecord};
use perennial_formats::{FormatError, SerializationSchema};
use perennial_sql_expr::{DataType, Evaluator, Row, Value};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table};

use super::{Part, Topics, admin, headers_type};
use crate::connect::columns::written_metadata;
use crate::connect::registry::{default_guarantee, delivery_guarantee};
use crate::connect::sink_check::{Checks, Explainer, opened_by};
use crate::connect::{TableSink, Target};
use crate::formats::Writer;
use crate::operators::upserts::Buffering;

pub(super) fn sink(
    &Target { table, zone, needs_transactions, is_backfill, ref explainer, .. }: &Target<'_>,
) -> Result<TableSink, SqlError> {
    let topics = Topics::of(table)?;
    let Topics { options, changes, key, value, .. } = &topics;
    options.choice("sink.partitioner", &[("default", ()), ("round-robin", ())])?;
    let offered = [
        ("topic", DataType::String, Metadata::Topic),
        ("timestamp", DataType::TimestampLtz(3), Metadata::Timestamp),
        ("headers", headers_type(), Metadata::Headers),
    ];
    let metadata = written_metadata(table, &offered, zone)?;
    let names = topics.names()?;
    if names.len() > 1 && !metadata.iter().any(|(kind, _)| matches!(kind, Metadata::Topic)) {
        let error = options.error("topic", "lists several topics, so the sink cannot tell which one to write to");
        return Err(error.hint("name one topic, or add a column `topic` STRING METADATA that selects each row's topic"));
    }
    let first = names.first().copied().unwrap_or_default();
    let writer = |part: &Part<'_>, role| {
        let subject = (names.len() == 1).then(|| format!("{first}-{role}"));
        part.format()?.writer(subject.as_deref()).map(|writer| writer.with_positions(part.columns.clone()))
    };
    let bytes_max = configured(&topics, first, ())?.record_bytes_max().unwrap_or(usize::MAX);
    let encoder = Encoder {
        key: key.as_ref().map(|key| writer(key, "key")).transpose()?,
        value: writer(value, "value")?,
        metadata,
        changes: *changes,
        topics: names.iter().map(|name| (*name).to_owned()).collect(),
        rebuilt: is_backfill.then(|| table.clone()),
        bytes_max,
        explainer: explainer.clone(),
    };
    let checked = Encoder { rebuilt: None, ..encoder.clone() };
    let with_rejects = opened_by(move |_| {
        let mut encoder = checked.clone();
        encoder.open()?;
        Ok(move |row: &Row| encoder.encode(row, &mut ProducerRecord::default()))
    });
    let guarantee = delivery_guarantee(options)?.unwrap_or(default_guarantee(*changes, needs_transactions));
    let mut sink = configured(&topics, first, encoder)?.with_delivery_guarantee(guarantee);
    if *changes == Changes::Upsert {
        sink = sink.with_upserts();
    }
    let rows_max = options.get::<u32>("sink.buffer-flush.max-rows")?.filter(|rows| *rows > 0);
    let delay = options.get::<Duration>("sink.buffer-flush.interval")?.filter(|delay| !delay.is_zero());
    let compaction = rows_max.map(|rows| rows as usize).zip(delay);
    Ok(TableSink {
        order_key: key.as_ref().map(|key| key.columns.clone()).unwrap_or_default(),
        buffering: Buffering { is_transactional: guarantee == DeliveryGuarantee::ExactlyOnce, compaction },
        checks: Checks { always: None, with_rejects },
        ..TableSink::new(*changes, Box::new(|rows| rows.sink_to_kafka(sink)))
    })
}

fn configured<S>(topics: &Topics<'_>, topic: &str, schema: S) -> Result<KafkaSink<S>, SqlError> {
    let mut sink = KafkaSink::for_records(topics.servers()?, topic, schema);
    for (key, value) in topics.properties()? {
        sink = sink.with_property(key, value);
    }
    Ok(sink)
}

#[derive(Debug, thiserror::Error)]
#[error("the record is too large: it has {bytes} bytes, and 'properties.max.request.size' is {bytes_max}")]
struct TooLarge {
    bytes: usize,
    bytes_max: usize,
}

#[derive(Clone, Copy)]
enum Metadata {
    Topic,
    Timestamp,
    Headers,
}

#[derive(Debug, thiserror::Error)]
enum MetadataError {
    #[error("a row's `topic` metadata column is `{0}`, which is not listed in the table option `topic`")]
    Topic(String),
    #[error("the timestamp of a Kafka record cannot be before 1970")]
    Timestamp,
}

#[derive(Clone)]
struct Encoder {
    key: Option<Writer>,
    value: Writer,
    metadata: Vec<(Metadata, Evaluator)>,
    changes: Changes,
    topics: Vec<String>,
    /// The table whose new topic a backfill has to create.
    rebuilt: Option<Table>,
    bytes_max: usize,
    explainer: Explainer,
}

impl Encoder {
    #[inline]
    fn encode(&mut self, row: &Row, out: &mut ProducerRecord) -> Result<(), FormatError> {
        match self.key.as_mut().filter(|key| !key.is_null(row)) {
            Some(key) => key.serialize(row, out.key())?,
            // In another partition, a retraction could overtake the row that it removes.
            None if self.changes == Changes::Retract => out.set_partition(0),
            None => {}
        }
        let is_delete = self.changes == Changes::Upsert && row.kind.is_retraction();
        if !is_delete && !self.value.is_null(row) {
            self.value.serialize(row, out.value())?;
        }
        for (kind, value) in &self.metadata {
            self.write_metadata(*kind, value.eval(&row.values)?, out)?;
        }
        let (bytes, bytes_max) = (out.bytes_max(), self.bytes_max);
        if bytes > bytes_max { Err(TooLarge { bytes, bytes_max }.into()) } else { Ok(()) }
    }

    fn write_metadata(&self, kind: Metadata, value: Value, out: &mut ProducerRecord) -> Result<(), MetadataError> {
        match (kind, value) {
            (Metadata::Topic, Value::Null) if self.topics.len() == 1 => {}
            (Metadata::Topic, Value::String(name)) if self.topics.iter().any(|topic| topic == name.as_str()) => {
                out.set_topic(name)
            }
            (Metadata::Topic, other) => return Err(MetadataError::Topic(other.as_str().unwrap_or("NULL").to_owned())),
            (Metadata::Timestamp, Value::Timestamp(time)) if time.millis < 0 => return Err(MetadataError::Timestamp),
            (Metadata::Timestamp, Value::Timestamp(time)) => out.set_timestamp(time.millis),
            (Metadata::Headers, Value::Map(headers)) => {
                for (name, value) in headers.iter().filter_map(|(name, value)| Some((name.as_str()?, value))) {
                    out.add_header(name, if let Value::Bytes(bytes) = value { Some(bytes) } else { None });
                }
            }
            (Metadata::Timestamp | Metadata::Headers, _) => {}
        }
        Ok(())
    }
}

impl KafkaRecordSerializationSchema<Row> for Encoder {
    fn open(&mut self) -> Result<(), FormatError> {
        self.rebuilt.iter().try_for_each(admin::create_generation).map_err(FormatError::Unavailable)?;
        self.key.iter_mut().try_for_each(Writer::open)?;
        self.value.open()
    }

    fn serialize(&mut self, row: &Row, out: &mut ProducerRecord) -> Result<(), FormatError> {
        self.encode(row, out).map_err(|error| self.explainer.explain(row, error))
    }
}
