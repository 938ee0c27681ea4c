//! The connectors `kafka` and `upsert-kafka`: their options, and which columns are in the key and the value of a record.

pub(super) mod admin;
pub(super) mod probe;
mod sink;
mod source;

use std::borrow::Cow;

use perennial_kafka::settings::{Settings, SettingsError, effective_keys};
use perennial_sql_expr::DataType;
use perennial_sql_planner::SqlError;
use perennial_sql_planner::table::{Changes, Table, TableOption};
use perennial_types::config::Misspelling;
use perennial_types::{Warning, WarningKind};

use super::columns::physical;
use super::{ConnectorSpec, SCAN_PARALLELISM, SINK_PARALLELISM, watermark};
use crate::formats::{Format, Transport};
use crate::options::{OptionSpec, Options};

pub(super) const KAFKA: ConnectorSpec = ConnectorSpec {
    name: "kafka",
    description: "Reads and writes topics. Each partition has its own watermark. Records without a value are skipped. \
                  A changelog keeps its order for each value of `key.fields`; without that option, all of it \
                  is written to partition 0.",
    metadata: "`timestamp` (TIMESTAMP_LTZ(3)), `headers` (MAP<STRING, BYTES>) and `topic` (STRING); read-only: `partition` \
         (INT), `offset` (BIGINT), and the metadata of the value format, with the prefix `value.`.",
    options: &[COMMON_OPTIONS, KAFKA_OPTIONS, watermark::OPTIONS, watermark::ALIGNMENT_OPTIONS],
    unsupported: &[],
    table_keys: |table| {
        let Topics { key, value, .. } = Topics::of(table)?;
        let formats: Vec<_> = key.iter().chain([&value]).map(Part::format).collect::<Result<_, _>>()?;
        Ok(formats.iter().flat_map(Format::option_keys).collect())
    },
    source: Some(source::source),
    sink: Some(sink::sink),
};

pub(super) const UPSERT_KAFKA: ConnectorSpec = ConnectorSpec {
    name: "upsert-kafka",
    description: "A topic as a table, read from its beginning. The key of a record is the primary key, and a record without a \
                  value deletes its row. It requires `key.format` and `value.format`.",
    options: &[COMMON_OPTIONS, UPSERT_OPTIONS, watermark::OPTIONS, watermark::ALIGNMENT_OPTIONS],
    ..KAFKA
};

const COMMON_OPTIONS: &[OptionSpec] = &[
    OptionSpec::new(
        "topic",
        "",
        "The topic, or several separated by semicolons. A sink with several topics needs the metadata column `topic`",
    ),
    OptionSpec::new(
        "topic-pattern",
        "",
        "A regular expression that a source uses instead of `topic`; it must match the whole topic name. Topics \
         created later are read from their beginning",
    ),
    OptionSpec::new(
        "properties.bootstrap.servers",
        "",
        "Required: the brokers, as a comma-separated list of `host:port`",
    ),
    OptionSpec::new("properties.group.id", "", "The consumer group for which offsets are committed at each checkpoint"),
    OptionSpec::new("properties.*", "", "Any other [Kafka client property](kafka.md#connections-and-security)"),
    OptionSpec::new("key.format", "", "The format of record keys. Its options begin with `key.`"),
    OptionSpec::new(
        "key.fields-prefix",
        "",
        "A prefix of the key columns' names, which is removed when the key is serialized. Requires \
         `value.fields-include` to be `EXCEPT_KEY`",
    ),
    OptionSpec::new("value.format", "", "The format of values. Its options begin with `value.`"),
    OptionSpec::new("value.fields-include", "ALL", "With `EXCEPT_KEY`, values omit the key columns"),
    OptionSpec::new(
        "scan.bounded.mode",
        "unbounded",
        "Where the source stops reading: `latest-offset`, `group-offsets`, `timestamp` or `specific-offsets`",
    ),
    OptionSpec::new(
        "scan.bounded.timestamp-millis",
        "",
        "The end time for the mode `timestamp`, in epoch milliseconds",
    ),
    OptionSpec::new(
        "scan.bounded.specific-offsets",
        "",
        "The offsets to stop at, such as `partition:0,offset:42;partition:1,offset:7`. Other partitions stop at their \
         latest offset",
    ),
    OptionSpec::new(
        "scan.topic-partition-discovery.interval",
        "5 min",
        "How often to look for new topics and partitions; 0 for never",
    ),
    OptionSpec::new(
        "sink.delivery-guarantee",
        "",
        "`exactly-once` commits transactions with checkpoints. It is the default, except for upserts that \
         [a replay makes exact](sql-queries.md#delivery-guarantees). `none` behaves like `at-least-once`",
    ),
    OptionSpec::new(
        "sink.transactional-id-prefix",
        "",
        "Prefix of the transactional ids. Optional, and jobs may share it",
    ),
    SINK_PARALLELISM,
];

const KAFKA_OPTIONS: &[OptionSpec] = &[
    OptionSpec::new("format", "", "The format of record values. Either this option or `value.format` is required"),
    OptionSpec::new("key.fields", "", "The columns that form the Kafka record's key, separated by semicolons"),
    OptionSpec::new(
        "scan.startup.mode",
        "group-offsets",
        "Where the source starts reading: `group-offsets`, `earliest-offset`, `latest-offset`, `timestamp` or \
         `specific-offsets`",
    ),
    OptionSpec::new(
        "scan.startup.timestamp-millis",
        "",
        "The start time for the mode `timestamp`, in epoch milliseconds",
    ),
    OptionSpec::new(
        "scan.startup.specific-offsets",
        "",
        "The offsets to start at, in the form of `scan.bounded.specific-offsets`. Other partitions start at the \
         group's offset, or else at their earliest",
    ),
    OptionSpec::new(
        "sink.partitioner",
        "default",
        "`default` or `round-robin`. Both partition records by key, and spread records without a key over the \
         partitions",
    ),
    OptionSpec::new("sink.semantic", "", "The former name of `sink.delivery-guarantee`"),
    SCAN_PARALLELISM,
    super::REPEATS_CHANGES,
];

const UPSERT_OPTIONS: &[OptionSpec] = &[
    OptionSpec::new(
        "sink.buffer-flush.max-rows",
        "",
        "Together with `sink.buffer-flush.interval`, buffers up to this many keys and writes only the last change of \
         each",
    ),
    OptionSpec::new("sink.buffer-flush.interval", "", "How long the sink buffers a change before writing it"),
];

/// The key or the value of a record.
struct Part<'a> {
    /// With the column names that the format sees.
    table: Cow<'a, Table>,
    format_key: &'static str,
    columns: Vec<usize>,
}

impl Part<'_> {
    fn format(&self) -> Result<Format<'_>, SqlError> {
        Format::new(&self.table, self.format_key, &self.columns, Transport::Messages)
    }
}

/// What sources and sinks have in common.
struct Topics<'a> {
    options: Options<'a>,
    table: &'a Table,
    changes: Changes,
    key: Option<Part<'a>>,
    value: Part<'a>,
}

impl<'a> Topics<'a> {
    fn of(table: &'a Table) -> Result<Self, SqlError> {
        let options = Options::new(table, "");
        let is_upsert = options.text("connector") == Some("upsert-kafka");
        if is_upsert && table.primary_key.is_empty() {
            let error =
                SqlError::new(table.span, format!("the upsert-kafka table `{}` needs a primary key", table.name));
            return Err(error.hint("add PRIMARY KEY (…) NOT ENFORCED"));
        }
        let key_columns = if is_upsert { table.primary_key.clone() } else { key_fields(table, &options)? };
        let omits_key =
            options.choice("value.fields-include", &[("ALL", false), ("EXCEPT_KEY", true)])?.unwrap_or(false);
        if !omits_key && options.text("key.fields-prefix").is_some_and(|prefix| !prefix.is_empty()) {
            return Err(options.error("key.fields-prefix", "requires 'value.fields-include' = 'EXCEPT_KEY'"));
        }
        let format_key = match (options.text("format"), options.text("value.format")) {
            (Some(_), Some(_)) => return Err(options.error("format", "cannot be combined with `value.format`")),
            (_, None) if !is_upsert => "format",
            _ => "value.format",
        };
        let columns = physical(table).map(|(index, _)| index);
        let columns: Vec<_> = columns.filter(|index| !(omits_key && key_columns.contains(index))).collect();
        let value = Part { table: Cow::Borrowed(table), format_key, columns };
        let changes = match value.format()?.changes() {
            Changes::InsertOnly if is_upsert => Changes::Upsert,
            _ if is_upsert => {
                return Err(options
                    .error(format_key, "must not be a changelog format")
                    .hint("for a changelog format, use 'connector' = 'kafka'"));
            }
            Changes::InsertOnly if !table.primary_key.is_empty() => {
                let message =
                    format!("the kafka table `{}` has only inserts, so it cannot have a primary key", table.name);
                return Err(SqlError::new(table.span, message)
                    .hint("remove the PRIMARY KEY, or use 'connector' = 'upsert-kafka'"));
            }
            changes => changes,
        };
        let key = (!key_columns.is_empty()).then(|| key(table, &options, key_columns)).transpose()?;
        Ok(Self { options, table, changes, key, value })
    }

    fn names(&self) -> Result<Vec<&'a str>, SqlError> {
        if self.options.text("topic-pattern").is_some() {
            return Err(self.options.error(
                "topic-pattern",
                "is only for a source without `topic`; for a sink, or if both options are set, use only `topic`",
            ));
        }
        let is_legal = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
        let mut names: Vec<_> = split_list(self.options.require("topic")?).collect();
        if names.is_empty() || !names.iter().all(|name| name.chars().all(is_legal)) {
            return Err(self
                .options
                .error("topic", "must be topic names of letters, digits, `.`, `_` and `-`, separated by semicolons"));
        }
        names.sort_unstable();
        names.dedup();
        Ok(names)
    }

    fn servers(&self) -> Result<&'a str, SqlError> {
        self.options.require("properties.bootstrap.servers")
    }

    /// The properties of the client. Each is checked alone, which gives errors a position and reads no certificate.
    fn properties(&self) -> Result<Vec<(&'a str, &'a str)>, SqlError> {
        let mut properties = Vec::new();
        for option in &self.table.options {
            let key = match option.key.strip_prefix("properties.") {
                Some(key) => key,
                None if option.key == "sink.transactional-id-prefix" => &option.key,
                None => continue,
            };
            match Settings::new([(key, option.value.as_str())]) {
                Err(SettingsError::Unknown { .. }) => {}
                Err(SettingsError::Invalid { expected, .. }) => {
                    return Err(self.options.error(&option.key, format!("must be {expected}")));
                }
                _ => properties.push((key, option.value.as_str())),
            }
        }
        Ok(properties)
    }
}

/// Keys of librdkafka and of brokers, which would otherwise count as misspelled.
const OF_OTHER_PROGRAMS: [&str; 2] = ["sasl.mechanisms", "security.inter.broker.protocol"];

/// Why an option `properties.*` must be refused instead of ignored.
pub(super) fn misspelled_property(key: &str) -> Option<Misspelling<String>> {
    let property = key.strip_prefix("properties.").filter(|property| !OF_OTHER_PROGRAMS.contains(property))?;
    let Err(SettingsError::Unknown { .. }) = Settings::new([(property, "")]) else { return None };
    Some(match Misspelling::find(property, effective_keys())? {
        Misspelling::Of(intended) => Misspelling::Of(format!("properties.{intended}")),
        Misspelling::Security => Misspelling::Security,
    })
}

/// A warning for each property that the client does not know. Java's client ignores those too.
pub(super) fn unknown_properties(table: &Table) -> Vec<Warning> {
    let warning = |option: &TableOption| {
        let key = option.key.strip_prefix("properties.")?;
        let Err(SettingsError::Unknown { nearest, .. }) = Settings::new([(key, option.value.as_str())]) else {
            return None;
        };
        Some(WarningKind::NoEffect.warning(format!(
            "the Kafka property `{key}` of `{}` is unknown, and has no effect; did you mean `{nearest}`?",
            table.name
        )))
    };
    table.options.iter().filter_map(warning).collect()
}

fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(';').map(str::trim).filter(|item| !item.is_empty())
}

fn key_fields(table: &Table, options: &Options<'_>) -> Result<Vec<usize>, SqlError> {
    let mut columns = Vec::new();
    for name in split_list(options.text("key.fields").unwrap_or_default()) {
        match physical(table).find(|(_, column)| column.name == name) {
            Some((index, _)) if columns.contains(&index) => {
                return Err(options.error("key.fields", format!("names `{name}` twice")));
            }
            Some((index, _)) => columns.push(index),
            None => {
                let error = options.error("key.fields", format!("names `{name}`, which is not a physical column"));
                return Err(error.suggest(name, physical(table).map(|(_, column)| &column.name)));
            }
        }
    }
    if columns.is_empty() && options.text("key.format").is_some() {
        Err(options.missing("key.fields"))
    } else {
        Ok(columns)
    }
}

fn key(table: &Table, options: &Options<'_>, columns: Vec<usize>) -> Result<Part<'static>, SqlError> {
    let prefix = options.text("key.fields-prefix").unwrap_or_default();
    let mut renamed = table.clone();
    for (_, column) in renamed.columns.iter_mut().enumerate().filter(|(index, _)| columns.contains(index)) {
        let Some(name) = column.name.strip_prefix(prefix) else {
            return Err(
                options.error("key.fields-prefix", format!("is not a prefix of the key column `{}`", column.name))
            );
        };
        column.name = name.to_owned();
    }
    let key = Part { table: Cow::Owned(renamed), format_key: "key.format", columns };
    if key.format()?.changes() != Changes::InsertOnly {
        return Err(options.error("key.format", "must not be a changelog format"));
    }
    Ok(key)
}

fn headers_type() -> DataType {
    DataType::Map(Box::new(DataType::String), Box::new(DataType::Bytes))
}
