//! Offsets that brokers know: where partitions begin and end, and how far a group has come.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::{
    BrokerId, GroupId, ListOffsetsRequest, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;

use super::{ConsumerOptions, Position, Reset, Start, TopicPartition};
use crate::api::Api;
use crate::cluster::{Cluster, Coordinated};
use crate::error::{Error, Failure};

/// Times that Kafka gives a meaning of their own.
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;

/// Times or starts, by partition.
type Wanted<'p, T> = Vec<(&'p TopicPartition, T)>;

/// Finds where reading some partitions begins, and adds that to `found`. After an error the partitions that are missing there can be asked for again.
pub fn find(
    cluster: &mut Cluster,
    options: &ConsumerOptions,
    starts: &[(TopicPartition, Start)],
    found: &mut BTreeMap<TopicPartition, Position>,
) -> Result<(), Error> {
    let mut starts: Wanted<'_, Start> = starts.iter().map(|(partition, start)| (partition, *start)).collect();
    starts.retain(|(partition, _)| !found.contains_key(*partition));
    starts.sort_unstable_by_key(|(partition, _)| *partition);
    let is_of_group = |start: &Start| matches!(start, Start::Committed | Start::CommittedOrEarliest);
    let of_group: Wanted<'_, Start> = starts.extract_if(.., |(_, start)| is_of_group(start)).collect();
    if !of_group.is_empty() {
        let committed = committed(cluster, options, &Vec::from_iter(of_group.iter().map(|(partition, _)| *partition)))?;
        for (partition, start) in of_group {
            let start = match committed.get(partition) {
                Some(position) => Start::At(Position { topic_id: cluster.topic_id(&partition.topic)?, ..*position }),
                None if start == Start::CommittedOrEarliest => Start::Earliest,
                None => options.reset.start(partition)?,
            };
            starts.push((partition, start));
        }
    }
    let mut times = Vec::new();
    for (partition, start) in starts {
        match start {
            Start::At(position) => drop(found.insert(partition.clone(), position)),
            Start::Timestamp(time) => times.push((partition, time.max(0))),
            Start::Latest => times.push((partition, LATEST)),
            Start::Earliest | Start::Committed | Start::CommittedOrEarliest => times.push((partition, EARLIEST)),
        }
    }
    let mut later = Vec::new();
    let mut done = list(cluster, options.read_committed, times, |partition, position| match position {
        Some(position) => drop(found.insert(partition.clone(), position)),
        // It has no record with this timestamp or a later one.
        None => later.push((partition, LATEST)),
    });
    if !later.is_empty() {
        let ends = list(cluster, options.read_committed, later, |partition, position| {
            found.extend(position.map(|position| (partition.clone(), position)));
        });
        done = done.and(ends);
    }
    done
}

/// The offsets that a partition has.
pub(super) fn log(cluster: &mut Cluster, partition: &TopicPartition) -> Result<Range<i64>, Error> {
    let mut at = |time| {
        let mut offset = 0;
        let found = |_: &TopicPartition, position: Option<Position>| {
            offset = position.map_or(0, |position| position.offset);
        };
        list(cluster, false, vec![(partition, time)], found).map(|()| offset)
    };
    Ok(at(EARLIEST)?..at(LATEST)?)
}

impl Reset {
    /// Where reading goes on, unless the consumer has to fail.
    pub(super) fn start(self, partition: &TopicPartition) -> Result<Start, Error> {
        match self {
            Self::Earliest => Ok(Start::Earliest),
            Self::Latest => Ok(Start::Latest),
            Self::Fail => Err(Error::GiveUp(Failure::NoOffset { partition: partition.to_string() })),
        }
    }
}

/// Asks each broker once, for the first records with these times or later ones in the partitions that it leads. What one of them does not answer holds
/// up nothing else.
fn list<'p>(
    cluster: &mut Cluster,
    read_committed: bool,
    mut times: Wanted<'p, i64>,
    mut found: impl FnMut(&'p TopicPartition, Option<Position>),
) -> Result<(), Error> {
    times.sort_unstable();
    let mut done = Ok(());
    let mut led = BTreeMap::<BrokerId, Wanted<'p, i64>>::new();
    for (partition, time) in times {
        match cluster.leader(&partition.topic, partition.partition) {
            Ok(leader) => led.entry(leader).or_default().push((partition, time)),
            Err(error) => done = worse(done, error),
        }
    }
    for (leader, times) in led {
        if let Err(error) = list_of(cluster, leader, read_committed, &times, &mut found) {
            done = worse(done, error);
        }
    }
    done
}

/// What is the same each time weighs more than what may pass.
fn worse(done: Result<(), Error>, error: Error) -> Result<(), Error> {
    if matches!(done, Err(Error::GiveUp(_))) { done } else { Err(error) }
}

fn list_of<'p>(
    cluster: &mut Cluster,
    leader: BrokerId,
    read_committed: bool,
    times: &Wanted<'p, i64>,
    found: &mut impl FnMut(&'p TopicPartition, Option<Position>),
) -> Result<(), Error> {
    let topics = by_topic(times).map(|times| {
        let asked = times.iter().map(|(partition, time)| {
            ListOffsetsPartition::default().with_partition_index(partition.partition).with_timestamp(*time)
        });
        ListOffsetsTopic::default().with_name(name(times)).with_partitions(asked.collect())
    });
    let request = ListOffsetsRequest::default()
        .with_replica_id((-1).into())
        .with_isolation_level(read_committed.into())
        .with_topics(topics.collect());
    let connection = cluster.connection(leader)?;
    let answer = connection.call(&request)?;
    let broker = connection.broker().to_owned();
    let mut done = Ok(());
    for topic in &answer.topics {
        let topic_id = cluster.topic_id(&topic.name)?;
        for data in &topic.partitions {
            let is_this = |(partition, _): &&(&TopicPartition, i64)| {
                partition.partition == data.partition_index && *partition.topic == **topic.name
            };
            let Some((partition, _)) = times.iter().find(is_this) else { continue };
            if let Some(code) = ResponseError::try_from_code(data.error_code) {
                let refused = Error::refused(&broker, ListOffsetsRequest::KEY, code, Some(partition.to_string()));
                done = worse(done, refused);
                continue;
            }
            let epoch = Some(data.leader_epoch).filter(|epoch| *epoch >= 0);
            let position = Position { epoch, topic_id, ..Position::new(data.offset) };
            found(partition, (data.offset >= 0).then_some(position));
        }
    }
    done
}

/// The offsets that the group has committed.
fn committed(
    cluster: &mut Cluster,
    options: &ConsumerOptions,
    partitions: &[&TopicPartition],
) -> Result<BTreeMap<TopicPartition, Position>, Error> {
    let Some(group) = &options.group else { return Err(Error::GiveUp(Failure::NoGroup)) };
    let partitions: Wanted<'_, ()> = partitions.iter().map(|partition| (*partition, ())).collect();
    let topics = by_topic(&partitions).map(|partitions| {
        let indexes = partitions.iter().map(|(partition, ())| partition.partition);
        OffsetFetchRequestTopic::default().with_name(name(partitions)).with_partition_indexes(indexes.collect())
    });
    let request = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(Some(topics.collect()));
    let connection = cluster.coordinator(&Coordinated::Group(group.clone()))?;
    let answer = connection.call(&request)?;
    connection.refused::<OffsetFetchRequest>(answer.error_code, format!("group {group}"))?;
    let mut committed = BTreeMap::new();
    for topic in &answer.topics {
        let name = Arc::<str>::from(topic.name.as_str());
        for data in &topic.partitions {
            let partition = TopicPartition { topic: Arc::clone(&name), partition: data.partition_index };
            connection.refused::<OffsetFetchRequest>(data.error_code, partition.to_string())?;
            if data.committed_offset >= 0 {
                let epoch = Some(data.committed_leader_epoch).filter(|epoch| *epoch >= 0);
                committed.insert(partition, Position { epoch, ..Position::new(data.committed_offset) });
            }
        }
    }
    Ok(committed)
}

/// Tells the group how far it has come, without being a member.
pub(super) fn commit(cluster: &mut Cluster, group: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<(), Error> {
    let offsets: Wanted<'_, i64> = offsets.iter().map(|(partition, offset)| (partition, *offset)).collect();
    let topics = by_topic(&offsets).map(|offsets| {
        let done = offsets.iter().map(|(partition, offset)| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(partition.partition)
                .with_committed_offset(*offset)
        });
        OffsetCommitRequestTopic::default().with_name(name(offsets)).with_partitions(done.collect())
    });
    let request = OffsetCommitRequest::default().with_group_id(group_id(group)).with_topics(topics.collect());
    let connection = cluster.coordinator(&Coordinated::Group(group.to_owned()))?;
    let answer = connection.call(&request)?;
    for done in answer.topics.iter().flat_map(|topic| &topic.partitions) {
        connection.refused::<OffsetCommitRequest>(done.error_code, format!("group {group}"))?;
    }
    Ok(())
}

/// Those of one topic together, where they are next to each other.
fn by_topic<'w, 'p, T>(wanted: &'w Wanted<'p, T>) -> impl Iterator<Item = &'w [(&'p TopicPartition, T)]> {
    wanted.chunk_by(|(one, _), (next, _)| one.topic == next.topic)
}

/// The topic of some partitions.
fn name<T>(partitions: &[(&TopicPartition, T)]) -> TopicName {
    let name = partitions.first().map(|(partition, _)| partition.topic.to_string());
    TopicName(StrBytes::from_string(name.unwrap_or_default()))
}

pub(crate) fn group_id(group: &str) -> GroupId {
    GroupId(StrBytes::from_string(group.to_owned()))
}
