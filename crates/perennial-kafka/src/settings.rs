//! A client's settings under the names that Kafka and Flink give them.

mod ignored;
mod jaas;
mod security;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use perennial_security::SecurityError;

use self::ignored::IGNORED;
use self::security::Security;
use crate::connection::Dial;
use crate::consumer::{ConsumerOptions, Reset};
use crate::producer::ProducerOptions;
use crate::records::Compression;

/// What a client is told: where the cluster is, who it is, and how it reads and writes.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `bootstrap.servers`.
    pub bootstrap: Vec<String>,
    /// How to connect.
    pub dial: Dial,
    /// How to read.
    pub consumer: ConsumerOptions,
    /// How to write.
    pub producer: ProducerOptions,
}

/// Why settings cannot be used. Values are not repeated: some are secret.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// The key is unknown, or belongs to a part of Kafka's Java client that is missing here.
    #[error("this Kafka client has no option {key}; did you mean {nearest}?")]
    Unknown {
        /// The key.
        key: String,
        /// The key that is most like it.
        nearest: &'static str,
    },
    /// The value is none for this key.
    #[error("the value of {key} is not {expected}")]
    Invalid {
        /// The key.
        key: String,
        /// What the value has to be.
        expected: &'static str,
    },
    /// An option is needed because of another one.
    #[error("{key} is missing; {because} needs it")]
    Missing {
        /// The key.
        key: &'static str,
        /// Who needs it.
        because: &'static str,
    },
    /// Certificates or keys cannot be used.
    #[error("the certificates for Kafka cannot be used")]
    Certificates(#[source] SecurityError),
}

/// `auto.commit.interval.ms`, unless set.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// What one key changes.
type Apply = fn(&mut Draft, &Value<'_>) -> Result<(), SettingsError>;

/// Settings that are being read. Some have a meaning only together.
#[derive(Default)]
struct Draft {
    bootstrap: Vec<String>,
    dial: Dial,
    consumer: ConsumerOptions,
    producer: ProducerOptions,
    security: Security,
    commits_by_time: bool,
    commit_interval: Option<Duration>,
}

/// The keys that this client follows.
const KNOWN: &[(&str, Apply)] = &[
    ("allow.auto.create.topics", |to, value| value.flag().map(|makes| to.consumer.makes_topics = makes)),
    ("auto.commit.interval.ms", |to, value| value.millis().map(|interval| to.commit_interval = Some(interval))),
    ("auto.offset.reset", |to, value| {
        let resets = [("earliest", Reset::Earliest), ("latest", Reset::Latest), ("none", Reset::Fail)];
        value.choose(&resets, "earliest, latest or none").map(|reset| to.consumer.reset = reset)
    }),
    ("batch.size", |to, value| value.number().map(|bytes| to.producer.batch_bytes = bytes)),
    ("bootstrap.servers", |to, value| {
        to.bootstrap = value.list();
        let is_address = |server: &String| server.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
        let is_valid = !to.bootstrap.is_empty() && to.bootstrap.iter().all(is_address);
        if is_valid { Ok(()) } else { Err(value.invalid("a list of HOST:PORT, separated by commas")) }
    }),
    ("buffer.memory", |to, value| value.number().map(|bytes| to.producer.buffer_bytes = bytes)),
    ("client.id", |to, value| put(&mut to.dial.client_id, value.text.to_owned())),
    ("client.id.prefix", |to, value| put(&mut to.consumer.client_id_prefix, Some(value.text.to_owned()))),
    ("client.rack", |to, value| put(&mut to.consumer.rack, value.text.to_owned())),
    ("commit.offsets.on.checkpoint", |to, value| value.flag().map(|commits| to.consumer.commits_checkpoints = commits)),
    ("compression.type", |to, value| {
        let all = [Compression::None, Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd];
        let names = ["none", "gzip", "snappy", "lz4", "zstd"];
        let choices: Vec<_> = names.into_iter().zip(all).collect();
        value.choose(&choices, "none, gzip, snappy, lz4 or zstd").map(|chosen| to.producer.compression = chosen)
    }),
    ("connections.max.idle.ms", |to, value| {
        value.interval().map(|idle| to.dial.idle_max = idle.unwrap_or(Duration::MAX))
    }),
    ("delivery.timeout.ms", |to, value| value.millis().map(|time| to.producer.delivery_timeout = time)),
    ("enable.auto.commit", |to, value| value.flag().map(|commits| to.commits_by_time = commits)),
    ("fetch.max.bytes", |to, value| value.number().map(|bytes| to.consumer.fetch_bytes_max = bytes)),
    ("fetch.max.wait.ms", |to, value| value.millis().map(|time| to.consumer.fetch_wait_max = time)),
    ("fetch.min.bytes", |to, value| value.number().map(|bytes| to.consumer.fetch_bytes_min = bytes)),
    ("group.id", |to, value| put(&mut to.consumer.group, Some(value.text.to_owned()))),
    ("isolation.level", |to, value| {
        let levels = [("read_committed", true), ("read_uncommitted", false)];
        value.choose(&levels, "read_committed or read_uncommitted").map(|level| to.consumer.read_committed = level)
    }),
    ("linger.ms", |to, value| value.millis().map(|time| to.producer.linger = time)),
    ("max.partition.fetch.bytes", |to, value| value.number().map(|bytes| to.consumer.partition_bytes_max = bytes)),
    ("max.request.size", |to, value| value.number().map(|bytes| to.producer.request_bytes_max = bytes)),
    ("metadata.max.age.ms", |to, value| value.millis().map(|age| to.producer.metadata_age = age)),
    ("partition.discovery.interval.ms", |to, value| {
        value.interval().map(|interval| to.consumer.discovery_interval = interval)
    }),
    ("partitioner.ignore.keys", |to, value| value.flag().map(|ignores| to.producer.ignore_keys = ignores)),
    ("request.timeout.ms", |to, value| value.millis().map(|time| to.dial.request_timeout = time)),
    ("sasl.jaas.config", |to, value| to.security.log_in(value)),
    ("sasl.mechanism", |to, value| to.security.choose_mechanism(value)),
    ("sasl.oauthbearer.token.endpoint.url", |to, value| to.security.token_file(value)),
    ("security.protocol", |to, value| to.security.choose_protocol(value)),
    ("sink.transactional-id-prefix", |to, value| match value.text.len() {
        1..=128 => put(&mut to.producer.transactional_id_prefix, Some(value.text.to_owned())),
        _ => Err(value.invalid("a string of 1 to 128 bytes")),
    }),
    ("socket.connection.setup.timeout.ms", |to, value| value.millis().map(|time| to.dial.connect_timeout = time)),
    ("ssl.enabled.protocols", |to, value| to.security.choose_versions(value)),
    ("ssl.endpoint.identification.algorithm", |to, value| {
        value
            .choose(
                &[("https", false), ("", true)],
                "`https` or an empty \
            value",
            )
            .map(|any| to.security.any_name = any)
    }),
    ("ssl.keystore.location", |to, value| put(&mut to.security.keystore.path, Some(value.text.into()))),
    ("ssl.keystore.password", |to, value| put(&mut to.security.keystore.password, Some(value.text.to_owned()))),
    ("ssl.truststore.location", |to, value| put(&mut to.security.truststore.path, Some(value.text.into()))),
    ("ssl.truststore.password", |to, value| put(&mut to.security.truststore.password, Some(value.text.to_owned()))),
    ("transaction.timeout.ms", |to, value| value.millis().map(|time| to.producer.transaction_timeout = time)),
];

fn put<T>(place: &mut T, value: T) -> Result<(), SettingsError> {
    *place = value;
    Ok(())
}

impl Settings {
    /// Reads settings from pairs of key and value. Keys of Kafka without a meaning here are said once and left out.
    pub fn new<'p>(properties: impl IntoIterator<Item = (&'p str, &'p str)>) -> Result<Self, SettingsError> {
        let (mut draft, mut ignored) = (Draft::default(), Vec::new());
        for (key, text) in properties {
            match KNOWN.iter().find(|(known, _)| *known == key) {
                Some((_, apply)) => apply(&mut draft, &Value { key, text: text.trim() })?,
                None if IGNORED.iter().any(|(known, _)| *known == key) => ignored.push(key),
                None => return Err(SettingsError::Unknown { key: key.to_owned(), nearest: nearest(key) }),
            }
        }
        if !ignored.is_empty() {
            tracing::info!(options = ignored.join(", "), "options of Kafka's Java client are ignored");
        }
        let Draft { bootstrap, mut dial, mut consumer, producer, security, commits_by_time, commit_interval } = draft;
        if bootstrap.is_empty() {
            return Err(SettingsError::Missing { key: "bootstrap.servers", because: "every Kafka client" });
        }
        consumer.commit_interval = commits_by_time.then(|| commit_interval.unwrap_or(COMMIT_INTERVAL));
        (dial.tls, dial.sasl) = security.finish()?;
        Ok(Self { bootstrap, dial, consumer, producer })
    }
}

/// The keys that have an effect on this client.
pub fn effective_keys() -> impl Iterator<Item = &'static str> {
    KNOWN.iter().map(|(known, _)| *known)
}

/// The key that somebody may have meant.
fn nearest(key: &str) -> &'static str {
    let known = effective_keys().chain(IGNORED.iter().map(|(known, _)| *known));
    let likeness = |known: &&str| strsim::jaro_winkler(known, key);
    known.max_by(|one, other| likeness(one).total_cmp(&likeness(other))).unwrap_or_default()
}

/// A value with its key, for errors.
struct Value<'v> {
    key: &'v str,
    text: &'v str,
}

impl Value<'_> {
    fn invalid(&self, expected: &'static str) -> SettingsError {
        SettingsError::Invalid { key: self.key.to_owned(), expected }
    }

    fn number<N: FromStr + PartialOrd + Default>(&self) -> Result<N, SettingsError> {
        let number = self.text.parse::<N>().ok().filter(|number| *number >= N::default());
        number.ok_or_else(|| {
            self.invalid("a whole number of bytes without a unit, such as 16384, not negative and not too large")
        })
    }

    fn millis(&self) -> Result<Duration, SettingsError> {
        // More than Kafka's own range would not fit into a request.
        let millis = self.text.parse::<u32>().ok().filter(|millis| *millis <= i32::MAX.unsigned_abs());
        millis
            .map(|millis| Duration::from_millis(millis.into()))
            .ok_or_else(|| self.invalid("a number of milliseconds"))
    }

    /// None for 0 and less: never.
    fn interval(&self) -> Result<Option<Duration>, SettingsError> {
        let millis = self.text.parse::<i64>().map_err(|_| self.invalid("a number of milliseconds"))?;
        let millis = u64::try_from(millis).ok().filter(|millis| *millis > 0);
        Ok(millis.map(Duration::from_millis))
    }

    fn flag(&self) -> Result<bool, SettingsError> {
        self.choose(&[("true", true), ("false", false)], "true or false")
    }

    fn choose<T: Copy>(&self, choices: &[(&str, T)], expected: &'static str) -> Result<T, SettingsError> {
        let chosen = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(self.text));
        chosen.map(|(_, chosen)| *chosen).ok_or_else(|| self.invalid(expected))
    }

    fn list(&self) -> Vec<String> {
        self.text.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }
}

/// Shows the key alone.
impl fmt::Debug for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.key)
    }
}

#[cfg(test)]
mod tests;
