//! A cluster of brokers: who leads a partition, who coordinates a group or a transaction, and the connections to them.

mod configs;
mod links;
mod metadata;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{BrokerId, FindCoordinatorRequest, MetadataRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

pub(crate) use self::configs::Of;
pub(crate) use self::links::Links;
use self::metadata::{Metadata, topic_id};
use crate::connection::{Connection, Dial};
use crate::consumer::TopicPartition;
use crate::error::{Error, Failure};

/// Time before a failed request is sent again; it doubles up to the maximum.
const RETRY_BACKOFF: Duration = Duration::from_millis(20);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(1);

/// How alike two names have to be for one to be taken for a misspelt form of the other.
const LIKENESS_MIN: f64 = 0.85;

/// A cluster as one thread sees it. Each thread has its own, with connections of its own.
#[derive(Debug)]
pub struct Cluster {
    bootstrap: Vec<String>,
    links: Links,
    metadata: Metadata,
    /// Whether the leaders in `metadata` are to be asked for again.
    is_stale: bool,
    makes_topics: bool,
    coordinators: HashMap<Coordinated, BrokerId>,
    disturbances: u32,
}

/// Who leads a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) broker: BrokerId,
    /// Grows with each change of the leader.
    pub(crate) epoch: i32,
}

/// What all brokers together say of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Survey {
    /// It is there, with this id. Brokers before 2.8 tell none.
    There(Option<u128>),
    /// None of them knows it.
    Missing,
    /// Not all of them have heard of a change yet.
    Divided,
}

/// What a broker coordinates.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Coordinated {
    /// The offsets of a consumer group, by `group.id`.
    Group(String),
    /// A transaction, by `transactional.id`.
    Transaction(String),
}

impl Cluster {
    /// A cluster that is known by some of its brokers, each as `host:port`. Nothing is dialled before it is needed.
    pub fn new(bootstrap: Vec<String>, dial: Dial) -> Self {
        Self {
            bootstrap,
            links: Links::new(dial),
            metadata: Metadata::default(),
            is_stale: true,
            makes_topics: false,
            coordinators: HashMap::new(),
            disturbances: 0,
        }
    }

    /// Has brokers make the topics that are asked for and are not there, if `auto.create.topics.enable` allows it. For those who write.
    pub fn making_topics(self) -> Self {
        Self { makes_topics: true, ..self }
    }

    /// Waits for no answer longer than this, whatever `request.timeout.ms` is.
    pub(crate) fn waiting_at_most(self, timeout: Duration) -> Self {
        let request_timeout = self.dial().request_timeout.min(timeout);
        Self { links: Links::new(Dial { request_timeout, ..self.dial().clone() }), ..self }
    }

    /// How to connect.
    pub(crate) fn dial(&self) -> &Dial {
        &self.links.dial
    }

    /// Repeats an action until it succeeds, fails for good, or `timeout` has passed. Between two attempts the leaders and
    /// coordinators are looked up again if one of them has moved.
    pub fn persist<T>(
        &mut self,
        timeout: Duration,
        mut action: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let deadline = Instant::now() + timeout;
        let mut backoff = RETRY_BACKOFF;
        loop {
            let error = match action(self) {
                Err(error @ (Error::Retry(_) | Error::Moved(_))) if Instant::now() + backoff < deadline => error,
                result => return result,
            };
            // A broker that does not answer may have lost what it led.
            if matches!(error, Error::Moved(_)) || !matches!(error.failure(), Failure::Refused { .. }) {
                self.forget();
            }
            tracing::debug!(%error, "asking Kafka again");
            thread::sleep(backoff);
            backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
        }
    }

    /// Leaders and coordinators are asked for again when they are needed next.
    pub fn forget(&mut self) {
        self.is_stale = true;
        self.coordinators.clear();
        self.disturbances = self.disturbances.wrapping_add(1);
    }

    /// A number that changes whenever a broker was gone, or had lost what it led.
    pub fn disturbances(&self) -> u32 {
        self.disturbances
    }

    /// The partitions of a topic, as they are now.
    pub fn partitions(&mut self, topic: &str) -> Result<Vec<i32>, Error> {
        self.refresh(topic)?;
        Ok(self.metadata.topic(topic).into_iter().flat_map(|topic| topic.partitions.keys().copied()).collect())
    }

    /// The partitions of all topics whose names pass a test, except internal ones.
    pub(crate) fn partitions_of_topics(
        &mut self,
        matches: &dyn Fn(&str) -> bool,
    ) -> Result<BTreeSet<TopicPartition>, Error> {
        let answer = self.any()?.call(&MetadataRequest::default().with_topics(None))?;
        let mut found = BTreeSet::new();
        for topic in answer.topics.iter().filter(|topic| !topic.is_internal) {
            let Some(name) = topic.name.as_ref().filter(|name| matches(name)) else { continue };
            let name: Arc<str> = name.as_str().into();
            let numbers = topic.partitions.iter().map(|partition| partition.partition_index);
            found.extend(numbers.map(|partition| TopicPartition { topic: Arc::clone(&name), partition }));
        }
        Ok(found)
    }

    /// How many partitions a topic has, as far as that is known.
    pub(crate) fn partition_count(&mut self, topic: &str) -> Result<usize, Error> {
        self.know(topic)?;
        Ok(self.metadata.topic(topic).map_or(0, |topic| topic.partitions.len()))
    }

    /// All brokers, as they are now.
    pub fn brokers(&mut self) -> Result<Vec<BrokerId>, Error> {
        let answer = self.any()?.call(&MetadataRequest::default().with_topics(Some(Vec::new())))?;
        self.metadata.update(&answer);
        Ok(answer.brokers.iter().map(|broker| broker.node_id).collect())
    }

    /// The broker that leads a partition.
    pub fn leader(&mut self, topic: &str, partition: i32) -> Result<BrokerId, Error> {
        self.leader_in_epoch(topic, partition).map(|leader| leader.broker)
    }

    /// The same with the epoch of the leadership.
    pub(crate) fn leader_in_epoch(&mut self, topic: &str, partition: i32) -> Result<Leader, Error> {
        self.know(topic)?;
        let known = self.metadata.topic(topic).and_then(|topic| topic.partitions.get(&partition));
        let leader = known.and_then(|known| Some(Leader { broker: known.broker?, epoch: known.epoch }));
        leader.ok_or_else(|| Error::Moved(Failure::Leaderless { topic: topic.to_owned(), partition }))
    }

    /// The id of a topic: one that is deleted and made anew has another. Brokers before 2.8 tell none.
    pub(crate) fn topic_id(&mut self, topic: &str) -> Result<Option<u128>, Error> {
        self.know(topic)?;
        Ok(self.metadata.topic(topic).and_then(|topic| topic.id))
    }

    fn know(&mut self, topic: &str) -> Result<(), Error> {
        if self.is_stale || self.metadata.topic(topic).is_none() { self.refresh(topic) } else { Ok(()) }
    }

    /// Asks every broker that answers about a topic: one of them alone may be behind. The newest leaders are known afterwards.
    pub(crate) fn survey(&mut self, topic: &str) -> Result<Survey, Error> {
        let mut addresses: Vec<_> = self.metadata.addresses().cloned().collect();
        if addresses.is_empty() {
            addresses.clone_from(&self.bootstrap);
        }
        let request = self.metadata_request([topic.to_owned()]);
        self.metadata.forget(topic);
        let (mut told, mut failure) = (None, Error::GiveUp(Failure::NoBootstrap));
        for address in addresses {
            let answer = self.links.get(&address).and_then(|connection| {
                let answer = connection.call(&request)?;
                let found = answer.topics.into_iter().next();
                let code = found.as_ref().map_or(0, |topic| topic.error_code);
                match connection.refused::<MetadataRequest>(code, format!("topic {topic}")) {
                    Err(error) if error.is_of_missing_topic() => Ok(None),
                    known => known.map(|()| found),
                }
            });
            let this = match answer {
                Ok(Some(found)) => {
                    self.metadata.merge(topic, &found);
                    Survey::There(topic_id(&found))
                }
                Ok(None) => Survey::Missing,
                Err(error @ Error::GiveUp(_)) => return Err(error),
                Err(error) => {
                    failure = error;
                    continue;
                }
            };
            told = Some(if told.is_none_or(|told| told == this) { this } else { Survey::Divided });
        }
        told.ok_or(failure)
    }

    /// The topic that is there and whose name is most like this one, if any is like it.
    pub(crate) fn similar_topic(&mut self, name: &str) -> Result<Option<String>, Error> {
        let answer = self.any()?.call(&MetadataRequest::default().with_topics(None))?;
        let names = answer.topics.into_iter().filter(|topic| !topic.is_internal).filter_map(|topic| topic.name);
        let likeness = names.map(|known| (strsim::jaro_winkler(&known, name), known.to_string()));
        let similar = likeness.filter(|(likeness, _)| *likeness >= LIKENESS_MIN);
        Ok(similar.max_by(|one, other| one.0.total_cmp(&other.0)).map(|(_, name)| name))
    }

    fn metadata_request(&self, topics: impl IntoIterator<Item = String>) -> MetadataRequest {
        let topic = |name| MetadataRequestTopic::default().with_name(Some(TopicName(StrBytes::from_string(name))));
        MetadataRequest::default()
            .with_topics(Some(topics.into_iter().map(topic).collect()))
            .with_allow_auto_topic_creation(self.makes_topics)
    }

    /// A connection to the broker that coordinates a group or a transaction.
    pub fn coordinator(&mut self, of: &Coordinated) -> Result<&mut Connection, Error> {
        let broker = match self.coordinators.get(of) {
            Some(broker) => *broker,
            None => {
                let broker = self.find_coordinator(of)?;
                self.coordinators.insert(of.clone(), broker);
                broker
            }
        };
        self.connection(broker)
    }

    fn find_coordinator(&mut self, of: &Coordinated) -> Result<BrokerId, Error> {
        let (kind, key) = match of {
            Coordinated::Group(id) => (0, id),
            Coordinated::Transaction(id) => (1, id),
        };
        let request =
            FindCoordinatorRequest::default().with_key(StrBytes::from_string(key.clone())).with_key_type(kind);
        let connection = self.any()?;
        let answer = connection.call(&request)?;
        connection.refused::<FindCoordinatorRequest>(answer.error_code, key.clone())?;
        self.metadata.add(answer.node_id, &answer.host, answer.port);
        Ok(answer.node_id)
    }

    /// A connection to a broker that [`Cluster::leader`] has named.
    pub fn connection(&mut self, broker: BrokerId) -> Result<&mut Connection, Error> {
        let address = self.address(broker)?.to_owned();
        self.links.get(&address)
    }

    /// Where a broker listens.
    pub(crate) fn address(&self, broker: BrokerId) -> Result<&str, Error> {
        self.metadata.address(broker).ok_or(Error::Moved(Failure::Gone { broker: broker.0 }))
    }

    /// Asks for all topics of interest, this one included.
    fn refresh(&mut self, topic: &str) -> Result<(), Error> {
        let names: BTreeSet<_> = self.metadata.topics().cloned().chain([topic.to_owned()]).collect();
        let request = self.metadata_request(names);
        let connection = self.any()?;
        let answer = connection.call(&request)?;
        let asked = answer.topics.iter().find(|answer| answer.name.as_ref().is_some_and(|name| ***name == *topic));
        let asked = asked.map_or(0, |topic| topic.error_code);
        let refused = connection.refused::<MetadataRequest>(asked, format!("topic {topic}"));
        self.metadata.update(&answer);
        self.is_stale = false;
        let (metadata, bootstrap) = (&self.metadata, &self.bootstrap);
        self.links.retain(|address| metadata.addresses().chain(bootstrap).any(|known| known == address));
        refused
    }

    /// A connection to any broker: one that is there, else one that can be made.
    pub(crate) fn any(&mut self) -> Result<&mut Connection, Error> {
        let mut known: Vec<_> = self.metadata.addresses().chain(&self.bootstrap).cloned().collect();
        known.sort_by_key(|address| !self.links.is_open(address));
        let mut last = Error::GiveUp(Failure::NoBootstrap);
        for address in known {
            match self.links.get(&address) {
                Ok(_) => return self.links.get(&address),
                // The next broker would accept the connection, and close it at the first request.
                Err(error @ Error::GiveUp(Failure::LoginRequired { .. })) => return Err(error),
                Err(error) => last = error,
            }
        }
        Err(last)
    }
}
