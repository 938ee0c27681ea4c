//! Settings of a consumer.

use std::time::Duration;

/// Settings of a consumer, with Kafka's names and defaults.
#[derive(Debug, Clone)]
pub struct ConsumerOptions {
    /// `group.id`: whose committed offsets are read and written.
    pub group: Option<String>,
    /// `fetch.min.bytes`: a broker waits for as many.
    pub fetch_bytes_min: i32,
    /// `fetch.max.wait.ms`: a broker waits no longer than this for them.
    pub fetch_wait_max: Duration,
    /// `fetch.max.bytes`: about the most of one answer.
    pub fetch_bytes_max: i32,
    /// `max.partition.fetch.bytes`: about the most of one partition in an answer.
    pub partition_bytes_max: i32,
    /// `client.rack`: where the client is. Brokers that have a `replica.selector.class` for it send the client to a replica in the same
    /// place.
    pub rack: String,
    /// `isolation.level=read_committed`: leaves out the records of transactions that are open or aborted. It is the default, unlike in Kafka's
    /// own consumer.
    pub read_committed: bool,
    /// `auto.offset.reset`: where reading goes on when an offset is missing or its record has been deleted.
    pub reset: Reset,
    /// `partition.discovery.interval.ms`, an option of Flink: how often new partitions are looked for. `None`: never.
    pub discovery_interval: Option<Duration>,
    /// `allow.auto.create.topics`: has the brokers make topics that are to be read and are not there. Kafka's own consumer does so unless
    /// told not to; a name that is misspelt is a new topic then, and without any record.
    pub makes_topics: bool,
    /// `client.id.prefix`, an option of Flink: `client.id` is this and the number of the subtask.
    pub client_id_prefix: Option<String>,
    /// `commit.offsets.on.checkpoint`, an option of Flink: whether the group hears of completed checkpoints.
    pub commits_checkpoints: bool,
    /// `enable.auto.commit` and `auto.commit.interval.ms`: the group hears in such intervals of what was read. Never, unless set.
    pub commit_interval: Option<Duration>,
}

/// Where reading goes on when an offset is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reset {
    /// At the oldest record that is there.
    Earliest,
    /// After the newest record.
    Latest,
    /// Nowhere: the consumer fails. Records that are skipped in silence are lost.
    Fail,
}

impl Default for ConsumerOptions {
    fn default() -> Self {
        Self {
            group: None,
            fetch_bytes_min: 1,
            fetch_wait_max: Duration::from_millis(500),
            fetch_bytes_max: 50 << 20,
            partition_bytes_max: 1 << 20,
            rack: String::new(),
            read_committed: true,
            reset: Reset::Fail,
            discovery_interval: Some(Duration::from_secs(5 * 60)),
            makes_topics: false,
            client_id_prefix: None,
            commits_checkpoints: true,
            commit_interval: None,
        }
    }
}
