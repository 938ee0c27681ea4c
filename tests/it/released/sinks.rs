//! A release has copied numbers to exactly-once sinks. Each fixture has a `savepoint` to continue from, an `earlier` snapshot whose
//! restore would repeat rows, and the content of the other system.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_kafka::connection::Dial;
use perennial_kafka::kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use perennial_kafka::kafka_protocol::messages::{GroupId, OffsetCommitRequest, TopicName};
use perennial_kafka::records::Record;
use perennial_kafka::{Cluster, Consumer, ConsumerOptions, Coordinated, Event, Start};
use perennial_test_servers::kafka;
use perennial_tests::{Process, wait_for};
use serde::Deserialize;

use super::releases_with;
use super::sql_job::{restore_locally, wait_refused, write_input, write_script};
use crate::LIMIT;

const CHECKPOINTS: &str = "execution.checkpointing.interval=200ms";

/// The release's sink had two subtasks.
const RESCALE: (&str, &str) = ("'sink.parallelism' = '2'", "'sink.parallelism' = '3'");

/// Runs the job of an unpacked fixture from its `earlier` snapshot.
fn restore_earlier(dir: &Path, options: &[&str]) -> Result<Process> {
    let other = dir.join("from-earlier");
    fs::create_dir_all(other.join("input"))?;
    fs::rename(dir.join("earlier"), other.join("savepoint"))?;
    fs::copy(dir.join("job.sql"), other.join("job.sql"))?;
    restore_locally(&other, "earlier", options)
}

/// Waits until the output has each number from 1 to `last` once.
fn wait_numbers(job: &mut Process, last: u32, mut read: impl FnMut() -> Result<Vec<String>>) -> Result<()> {
    wait_for("each number once", LIMIT, || {
        job.check_alive()?;
        let mut numbers = read()?.iter().map(|line| line.trim().parse()).collect::<Result<Vec<u32>, _>>()?;
        numbers.sort_unstable();
        ensure!(numbers == Vec::from_iter(1..=last), "{numbers:?}");
        Ok(())
    })
}

/// An entry of `offsets.json`.
#[derive(Deserialize)]
struct Offset {
    group: String,
    topic: String,
    partition: i32,
    offset: i64,
    metadata: String,
}

fn commit_offset(cluster: &mut Cluster, Offset { group, topic, partition, offset, metadata }: Offset) -> Result<()> {
    let partition = OffsetCommitRequestPartition::default()
        .with_partition_index(partition)
        .with_committed_offset(offset)
        .with_committed_metadata(Some(metadata.into()));
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName(topic.into())).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId(group.clone().into())).with_topics(vec![topic]);
    Ok(cluster.persist(LIMIT, |cluster| {
        let connection = cluster.coordinator(&Coordinated::Group(group.clone()))?;
        let response = connection.call(&request)?;
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|partition| connection.refused::<OffsetCommitRequest>(partition.error_code, None))
    })?)
}

/// This broker has never seen the transactions of the checkpoints. Only the notes in its offsets, compared with those in a checkpoint, show
/// that they were committed, and how many records have followed.
#[test]
#[ignore = "needs Apache Kafka"]
fn a_kafka_sink_continues_from_the_notes_of_a_release() -> Result<()> {
    for release in releases_with("kafka.tar.gz")? {
        let (files, broker) = (release.unpacked("kafka")?, kafka::broker());
        let (dir, bootstrap) = (files.path(), vec![broker.address.clone()]);
        let offsets: Vec<Offset> = serde_json::from_slice(&fs::read(dir.join("offsets.json"))?)?;
        let topic = offsets.first().context("the fixture has no offsets")?.topic.clone();
        broker.make_topic(&topic, 1 << 20);
        let mut cluster = Cluster::new(bootstrap.clone(), Dial::default());
        cluster.persist(LIMIT, |cluster| cluster.partitions(&topic))?;
        offsets.into_iter().try_for_each(|offset| commit_offset(&mut cluster, offset))?;
        write_script(dir, &[("${BROKER}", &broker.address), RESCALE])?;
        wait_refused(restore_earlier(dir, &[CHECKPOINTS])?, "has 4 records from after checkpoint")?;

        write_input(dir, 9..=12)?;
        let mut job = restore_locally(dir, "kafka", &[CHECKPOINTS])?;
        // A sink never reads records, so those of the release need not be in the topic.
        let mut records = Vec::from_iter(fs::read_to_string(dir.join("records"))?.lines().map(str::to_owned));
        let consumer = Consumer::new(bootstrap, Dial::default(), vec![topic], ConsumerOptions::default(), || {})?;
        wait_numbers(&mut job, 12, || {
            let mut add =
                |record: Record<'_>| records.push(String::from_utf8_lossy(record.value.unwrap_or_default()).into());
            while let Some(event) = consumer.wait(Duration::ZERO)? {
                if let Event::Partitions(found) = event {
                    consumer.assign(found.into_iter().map(|partition| (partition, Start::Earliest)));
                } else if let Event::Fetched(mut fetched) = event {
                    while fetched.read_batch(&mut Vec::new(), &mut add)? {}
                }
            }
            Ok(records.clone())
        })?;
    }
    Ok(())
}

/// The bucket has markers of two jobs. The lineage in the savepoint accounts for both, and that of the earlier one only for the first.
#[cfg(feature = "s3")]
#[test]
#[ignore = "needs an S3 server"]
fn a_file_sink_completes_the_s3_uploads_of_a_release() -> Result<()> {
    use crate::s3::ServerExt;

    for release in releases_with("s3.tar.gz")? {
        let (files, server) = (release.unpacked("s3")?, perennial_test_servers::s3::Server::start());
        let dir = files.path();
        for entry in fs::read_dir(dir.join("buckets"))? {
            let entry = entry?;
            fs::rename(entry.path(), server.dir.path().join("buckets").join(entry.file_name()))?;
        }
        let access = server.options().map(|(key, value)| format!("{key}={value}"));
        let options = Vec::from_iter(access.iter().map(String::as_str).chain([CHECKPOINTS]));
        write_script(dir, &[RESCALE])?;
        wait_refused(restore_earlier(dir, &options)?, "numbers has parts of job")?;

        write_input(dir, 13..=16)?;
        wait_numbers(&mut restore_locally(dir, "s3", &options)?, 16, || Ok(server.lines("numbers")))?;
    }
    Ok(())
}
