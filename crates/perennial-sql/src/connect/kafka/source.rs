//! Records of a topic as rows.

use std::time::Duration;

use perennial_connectors::{
    ConsumerRecord, Header, KafkaRecordDeserializationSchema, KafkaSource, KafkaSources, OffsetsInitializer,
};
use perennial_formats::{DeserializationSchema, FormatError};
use perennial_sql_expr::{DataType, Row, RowKind, Value};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table};

use super::{Topics, headers_type, split_list};
use crate::connect::columns::{Layout, fatal, set};
use crate::connect::watermark::Emit;
use crate::connect::{Scan, TableSource};
use crate::formats::Reader;
use crate::options::Options;

pub(super) fn source(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let topics = Topics::of(scan.table)?;
    let names = topics.names()?;
    let decoder = Decoder::new(scan, &topics)?;
    let mut source = KafkaSource::for_records(topics.servers()?, names.clone(), decoder);
    for (key, value) in topics.properties()? {
        source = source.with_property(key, value);
    }
    if let Some(interval) = topics.options.get::<Duration>("scan.topic-partition-discovery.interval")? {
        source = source.with_partition_discovery(interval);
    }
    if topics.value.format()?.skips_bad_rows() {
        source = source.skip_bad_records();
    }
    if topics.changes != Changes::Upsert {
        let start = Offsets::of(scan.table, Edge::Start, &names)?;
        source = source.with_starting_offsets(start.all.unwrap_or_else(OffsetsInitializer::earliest));
        for (topic, partition, offset) in start.specific {
            source = source.with_partition_start(topic, partition, offset);
        }
    }
    let stop = Offsets::of(scan.table, Edge::Stop, &names)?;
    if let Some(all) = stop.all {
        source = source.with_stopping_offsets(all);
    }
    for (topic, partition, offset) in stop.specific {
        source = source.with_partition_stop(topic, partition, offset);
    }
    Ok(TableSource {
        changes: topics.changes,
        emit: Emit::Periodic,
        is_serial: false,
        add: Box::new(|env, _| env.read_kafka(source)),
    })
}

enum Edge {
    Start,
    Stop,
}

#[derive(Clone, Copy)]
enum Mode {
    /// No limit on this side: from the earliest offset, or without an end.
    Open,
    Latest,
    Group,
    Timestamp,
    Specific,
}

/// Where reading starts or stops.
#[derive(Default)]
struct Offsets<'a> {
    all: Option<OffsetsInitializer>,
    /// Topic, partition and offset.
    specific: Vec<(&'a str, i32, i64)>,
}

impl<'a> Offsets<'a> {
    fn of(table: &Table, edge: Edge, topics: &[&'a str]) -> Result<Self, SqlError> {
        let (prefix, open, default) = match edge {
            Edge::Start => ("scan.startup.", "earliest-offset", Mode::Group),
            Edge::Stop => ("scan.bounded.", "unbounded", Mode::Open),
        };
        let options = Options::new(table, prefix);
        let modes = [
            (open, Mode::Open),
            ("latest-offset", Mode::Latest),
            ("group-offsets", Mode::Group),
            ("timestamp", Mode::Timestamp),
            ("specific-offsets", Mode::Specific),
        ];
        let all = match options.choice("mode", &modes)?.unwrap_or(default) {
            Mode::Open => return Ok(Self::default()),
            Mode::Latest => OffsetsInitializer::latest(),
            Mode::Group if table.option("properties.group.id").is_some() => OffsetsInitializer::committed_offsets(),
            Mode::Group => {
                let error = options.error("mode", "is `group-offsets`, which needs `properties.group.id`");
                return Err(error.hint(format!("add the group, or '{prefix}mode' = '{open}'")));
            }
            Mode::Timestamp => {
                let millis = options.parse("timestamp-millis", "milliseconds since 1970", non_negative)?;
                OffsetsInitializer::timestamp(millis.ok_or_else(|| options.missing("timestamp-millis"))?)
            }
            Mode::Specific => {
                let [topic] = topics else {
                    return Err(options.error("mode", "can be `specific-offsets` only for one topic"));
                };
                let expected = "of the form `partition:0,offset:42;partition:1,offset:7`";
                let specific = options.parse("specific-offsets", expected, |text| specific_offsets(topic, text))?;
                return Ok(Self { all: None, specific: specific.ok_or_else(|| options.missing("specific-offsets"))? });
            }
        };
        Ok(Self { all: Some(all), specific: Vec::new() })
    }
}

/// Negative timestamps and offsets have special meanings in Kafka's protocol.
fn non_negative(text: &str) -> Option<i64> {
    text.trim().parse().ok().filter(|number| *number >= 0)
}

fn specific_offsets<'a>(topic: &'a str, text: &str) -> Option<Vec<(&'a str, i32, i64)>> {
    let offsets = split_list(text).map(|entry| {
        let (partition, offset) = entry.strip_prefix("partition:")?.split_once(',')?;
        Some((topic, non_negative(partition)?.try_into().ok()?, non_negative(offset.trim().strip_prefix("offset:")?)?))
    });
    offsets.collect::<Option<Vec<_>>>().filter(|offsets| !offsets.is_empty())
}

#[derive(Clone, Copy)]
enum Metadata {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Headers,
}

#[derive(Debug, thiserror::Error)]
enum KeyError {
    #[error("the record has no valid key, which upsert-kafka requires")]
    Missing,
    #[error("the key at offset {offset} of {topic}-{partition} cannot be read")]
    Invalid { topic: String, partition: i32, offset: i64, source: perennial::UserError },
}

#[derive(Clone)]
struct KeyDecoder {
    reader: Reader,
    columns: Vec<usize>,
    ignores_errors: bool,
    /// Of the current record; empty if it has no key.
    rows: Vec<Row>,
}

#[derive(Clone)]
struct Decoder {
    key: Option<KeyDecoder>,
    value: Reader,
    layout: Layout<Metadata>,
    is_upsert: bool,
    topic: String,
    partition: i32,
}

impl Decoder {
    fn new(scan: &Scan<'_>, topics: &Topics<'_>) -> Result<Self, SqlError> {
        let Topics { key, value, changes, .. } = topics;
        let offered = [
            ("topic", DataType::String, Metadata::Topic),
            ("partition", DataType::Int, Metadata::Partition),
            ("offset", DataType::BigInt, Metadata::Offset),
            ("timestamp", DataType::TimestampLtz(3), Metadata::Timestamp),
            ("headers", headers_type(), Metadata::Headers),
        ];
        let (layout, reader) = Layout::new(scan, &value.format()?, value.columns.clone(), "value.", &offered)?;
        let is_upsert = *changes == Changes::Upsert;
        // Columns that are in both parts come from the value, as in Flink. Upserts use the key, because that is all a delete has.
        let key = match key {
            Some(key) if is_upsert || key.columns.iter().any(|column| !value.columns.contains(column)) => {
                Some(KeyDecoder {
                    reader: key.format()?.reader(scan.usage, &[])?,
                    columns: key.columns.clone(),
                    ignores_errors: key.format()?.skips_bad_rows(),
                    rows: Vec::new(),
                })
            }
            _ => None,
        };
        Ok(Self { key, value: reader, layout, is_upsert, topic: String::new(), partition: 0 })
    }

    /// Returns whether the record is to be read. The key's format decides about a bad key, whatever the value's ignores.
    fn read_key(&mut self, record: &ConsumerRecord<'_>) -> Result<bool, FormatError> {
        let Some(key) = &mut self.key else { return Ok(true) };
        key.rows.clear();
        let source = match record.key.map_or(Ok(()), |bytes| key.reader.deserialize(bytes, &mut key.rows)) {
            Ok(()) if self.is_upsert && key.rows.is_empty() => KeyError::Missing.into(),
            Ok(()) => return Ok(true),
            Err(FormatError::BadRecord(problem)) => problem,
            Err(unavailable) => return Err(unavailable),
        };
        if key.ignores_errors {
            return Ok(!self.is_upsert);
        }
        Err(fatal(KeyError::Invalid {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: record.offset,
            source,
        }))
    }
}

impl KafkaRecordDeserializationSchema<Row> for Decoder {
    fn open(&mut self) -> Result<(), FormatError> {
        self.key.iter_mut().try_for_each(|key| key.reader.open())?;
        self.value.open()
    }

    fn set_partition(&mut self, topic: &str, partition: i32) {
        topic.clone_into(&mut self.topic);
        self.partition = partition;
    }

    fn deserialize(&mut self, record: &ConsumerRecord<'_>, out: &mut Vec<Row>) -> Result<(), FormatError> {
        if !self.read_key(record)? {
            return Ok(());
        }
        let before = out.len();
        match record.value {
            Some(bytes) => self.value.deserialize(bytes, out)?,
            None => out.extend(self.is_upsert.then(|| Row::new(RowKind::Delete, Vec::new()))),
        }
        for row in out.iter_mut().skip(before) {
            self.layout.complete(row, |metadata| match metadata {
                Metadata::Topic => Value::String(self.topic.as_str().into()),
                Metadata::Partition => Value::Int(self.partition.into()),
                Metadata::Offset => Value::Int(record.offset),
                Metadata::Timestamp => Value::timestamp(record.timestamp),
                Metadata::Headers => Value::map(record.headers.into_iter().map(header).collect()),
            })?;
            if let Some(KeyDecoder { columns, rows, .. }) = &self.key
                && let Some(key) = rows.first()
            {
                columns
                    .iter()
                    .zip(&key.values)
                    .for_each(|(column, value)| set(&mut row.values, *column, value.clone()));
            }
        }
        Ok(())
    }
}

fn header(Header { name, value }: Header<'_>) -> (Value, Value) {
    (Value::String(name.into()), value.map_or(Value::Null, |bytes| Value::Bytes(bytes.to_vec())))
}
