//! Records of a topic as rows.

use std::collections::BTreeMap;
use std::time::Duration;

use perennial_connectors::{
    ConsumerRecord, Header, KafkaRecordDeserializationSchema, KafkaSource, KafkaSources, OffsetsInitializer,
};
use perennial_formats::{DeserializationSchema, FormatError};
use perennial_sql_expr::{DataType, Row, RowKind, Value, java_regex};
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table};
use perennial_types::error_chain;
use serde_json::value::RawValue;

use super::{Topics, headers_type, split_list};
use crate::connect::columns::{Layout, set};
use crate::connect::watermark::Emit;
use crate::connect::{Input, Scan, TableSource};
use crate::formats::{NulledFields, Reader};
use crate::options::Options;
use crate::rejects::mark;

pub(super) fn source(scan: &Scan<'_>) -> Result<TableSource, SqlError> {
    let topics = Topics::of(scan.table)?;
    let pattern = topics.options.text("topic-pattern").filter(|_| topics.options.text("topic").is_none());
    let names = if pattern.is_some() { Vec::new() } else { topics.names()? };
    let decoder = Decoder::new(scan, &topics)?;
    let mut source = KafkaSource::for_records(topics.servers()?, names.clone(), decoder);
    if let Some(pattern) = pattern {
        let regex = java_regex(pattern).and_then(|_| java_regex(&format!("^(?:{pattern})$")));
        let regex = regex.map_err(|error| topics.options.error("topic-pattern", format!("is invalid: {error}")))?;
        source = source.with_topics_matching(move |name| regex.is_match(name));
    }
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
        let mut others = start.all.unwrap_or_else(OffsetsInitializer::earliest);
        // As in Flink, the partitions that `specific-offsets` does not name continue where their group is.
        if !start.specific.is_empty() && scan.table.option("properties.group.id").is_some() {
            others = match scan.table.option("properties.auto.offset.reset") {
                Some(_) => OffsetsInitializer::committed_offsets(),
                None => OffsetsInitializer::committed_offsets_or_earliest(),
            };
        }
        source = source.with_starting_offsets(others);
        for (topic, partition, offset) in start.specific {
            source = source.with_partition_start(topic, partition, offset);
        }
    }
    let stop = Offsets::of(scan.table, Edge::Stop, &names)?;
    let is_bounded = stop.all.is_some() || !stop.specific.is_empty();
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
        is_bounded,
        input: Input::Own(Box::new(|env, _| env.read_kafka(source))),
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
                return Err(error.hint(format!("set '{prefix}mode' = '{open}', or set 'properties.group.id'")));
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
    #[error("the record's primary key `{0}` is null")]
    Null(String),
    #[error("the key at offset {offset} of {topic}-{partition} cannot be read")]
    Invalid { topic: String, partition: i32, offset: i64, source: perennial::UserError },
}

#[derive(Clone)]
struct KeyDecoder {
    reader: Reader,
    columns: Vec<usize>,
    /// Counts the invalid keys, if they are ignored.
    ignored: Option<NulledFields>,
    is_json: bool,
    /// The columns of an upsert's primary key that the query reads, with their names.
    required: Vec<(usize, String)>,
    /// Of the current record; empty if it has no key.
    rows: Vec<Row>,
}

impl KeyDecoder {
    fn read(&mut self, bytes: &[u8]) -> Result<(), FormatError> {
        self.reader.deserialize(bytes, &mut self.rows)?;
        let is_empty = self.rows.iter().flat_map(|row| &row.values).all(Value::is_null);
        // Kafka Connect wraps keys unless `key.converter.schemas.enable` is false.
        if self.is_json
            && is_empty
            && let Ok(envelope) = serde_json::from_slice::<BTreeMap<&str, &RawValue>>(bytes)
            && let Some(payload) = envelope.get("payload").filter(|_| envelope.contains_key("schema"))
        {
            self.rows.clear();
            return self.reader.deserialize(payload.get().as_bytes(), &mut self.rows);
        }
        Ok(())
    }

    /// Fills the key's columns that the value has left null. As in Flink, the value wins.
    fn complete(&self, row: &mut Row) -> Result<(), KeyError> {
        for (column, value) in self.columns.iter().zip(self.rows.first().into_iter().flat_map(|key| &key.values)) {
            if row.get(*column).is_null() {
                set(&mut row.values, *column, value.clone());
            }
        }
        let null = self.required.iter().find(|(column, _)| row.get(*column).is_null());
        null.map_or(Ok(()), |(_, name)| Err(KeyError::Null(name.clone())))
    }
}

#[derive(Clone)]
struct Decoder {
    key: Option<KeyDecoder>,
    value: Reader,
    layout: Layout<Metadata>,
    is_upsert: bool,
    skips_bad_values: bool,
    /// Whether rows get their offsets, for a rejects table.
    has_positions: bool,
    /// The topic with its partition.
    split: Value,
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
        // Upserts always read the key, because that is all a delete has.
        let key = match key {
            Some(key) if is_upsert || key.columns.iter().any(|column| !value.columns.contains(column)) => {
                let required = key.columns.iter().filter(|column| is_upsert && scan.uses(**column));
                let named = |column: &usize| Some((*column, scan.table.columns.get(*column)?.name.clone()));
                Some(KeyDecoder {
                    reader: key.format()?.reader(scan.usage, &[])?.counting(&scan.nulled),
                    is_json: topics.options.text("key.format") == Some("json"),
                    required: required.filter_map(named).collect(),
                    columns: key.columns.clone(),
                    ignored: key.format()?.skips_bad_rows().then(|| scan.nulled.clone()),
                    rows: Vec::new(),
                })
            }
            _ => None,
        };
        let skips_bad_values = value.format()?.skips_bad_rows();
        let has_positions = scan.marks_bad_rows && *changes == Changes::InsertOnly;
        Ok(Self {
            key,
            value: reader,
            layout,
            is_upsert,
            skips_bad_values,
            has_positions,
            split: Value::Null,
            topic: String::new(),
            partition: 0,
        })
    }

    /// Returns whether the record is to be read. The key's format decides about a bad key, whatever the value's ignores.
    fn read_key(&mut self, record: &ConsumerRecord<'_>) -> Result<bool, FormatError> {
        let Some(key) = &mut self.key else { return Ok(true) };
        key.rows.clear();
        let source = match record.key.map_or(Ok(()), |bytes| key.read(bytes)) {
            Ok(()) if self.is_upsert && key.rows.is_empty() => KeyError::Missing.into(),
            Ok(()) => return Ok(true),
            Err(FormatError::BadRecord(problem)) => problem,
            Err(unavailable) => return Err(unavailable),
        };
        if let Some(ignored) = &key.ignored {
            ignored.count(&source);
            return Ok(!self.is_upsert);
        }
        Err(self.invalid_key(record, source))
    }

    fn invalid_key(&self, record: &ConsumerRecord<'_>, source: perennial::UserError) -> FormatError {
        self.layout.unskippable(KeyError::Invalid {
            topic: self.topic.clone(),
            partition: self.partition,
            offset: record.offset,
            source,
        })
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
        if self.has_positions {
            self.split = Value::String(format!("{topic}-{partition}").into());
        }
    }

    fn deserialize(&mut self, record: &ConsumerRecord<'_>, out: &mut Vec<Row>) -> Result<(), FormatError> {
        let before = out.len();
        match self.read(record, out) {
            Err(FormatError::BadRecord(problem)) => {
                out.truncate(before);
                self.recover(record, problem, out)
            }
            read => read,
        }
    }
}

impl Decoder {
    #[inline]
    fn read(&mut self, record: &ConsumerRecord<'_>, out: &mut Vec<Row>) -> Result<(), FormatError> {
        if !self.read_key(record)? {
            return Ok(());
        }
        let before = out.len();
        match record.value {
            Some(bytes) => self.value.deserialize(bytes, out)?,
            None => out.extend(self.is_upsert.then(|| Row::new(RowKind::Delete, Vec::new()))),
        }
        self.complete(record, out, before)
    }

    /// With a rejects table, appends the changes that remain of a bad record, and its mark.
    #[cold]
    fn recover(
        &mut self,
        record: &ConsumerRecord<'_>,
        problem: perennial::UserError,
        out: &mut Vec<Row>,
    ) -> Result<(), FormatError> {
        let error = error_chain(&*problem);
        if !self.layout.marks_bad_rows {
            return Err(FormatError::BadRecord(if self.skips_bad_values {
                problem
            } else {
                format!("{error}; {}", self.layout.hint).into()
            }));
        }
        let position = format!("{}-{}:{}", self.topic, self.partition, record.offset);
        let (mut remaining, mut kind) = (Vec::new(), RowKind::Insert);
        let has_bad_key = problem.is::<KeyError>();
        if self.is_upsert && !has_bad_key {
            remaining.push(Row::new(RowKind::Delete, Vec::new()));
        } else if let Some(value) = record.value.filter(|_| !has_bad_key) {
            kind = self.layout.salvage(
                value,
                &format!("the record {position} cannot be read: {error}"),
                &mut remaining,
            )?;
        }
        match self.complete(record, &mut remaining, 0) {
            Ok(()) => out.append(&mut remaining),
            Err(_) => kind = RowKind::Insert,
        }
        out.push(self.layout.mark(kind, record.value.or(record.key).unwrap_or_default(), position, &error));
        Ok(())
    }

    /// Adds metadata and the key to the rows from `before` on.
    #[inline]
    fn complete(&self, record: &ConsumerRecord<'_>, out: &mut Vec<Row>, before: usize) -> Result<(), FormatError> {
        for row in out.iter_mut().skip(before) {
            self.layout.complete(row, |metadata| match metadata {
                Metadata::Topic => Value::String(self.topic.as_str().into()),
                Metadata::Partition => Value::Int(self.partition.into()),
                Metadata::Offset => Value::Int(record.offset),
                Metadata::Timestamp => Value::timestamp(record.timestamp),
                Metadata::Headers => Value::map(record.headers.into_iter().map(header).collect()),
            })?;
            if self.has_positions {
                mark::append_position(row, self.split.clone(), Some(record.offset));
            }
        }
        let Some(key) = &self.key else { return Ok(()) };
        let Err(error) = out.iter_mut().skip(before).try_for_each(|row| key.complete(row)) else { return Ok(()) };
        out.truncate(before);
        let Some(ignored) = &key.ignored else { return Err(self.invalid_key(record, error.into())) };
        ignored.count(&error);
        Ok(())
    }
}

fn header(Header { name, value }: Header<'_>) -> (Value, Value) {
    (Value::String(name.into()), value.map_or(Value::Null, |bytes| Value::Bytes(bytes.to_vec())))
}
