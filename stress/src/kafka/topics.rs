//! What the job reads, and what it has to write.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial_kafka::consumer::find_positions;
use perennial_kafka::producer::{Producer, ProducerOptions, SendError};
use perennial_kafka::records::NewRecord;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, Consumer, Event, Start, TopicPartition};

use super::job::{INPUT, KEYS, OUTPUT, WINDOW_MS, WINDOW_RECORDS};

const PATIENCE: Duration = Duration::from_secs(60);

fn connect(broker: &str) -> Result<(Settings, Cluster)> {
    let settings = Settings::new([("bootstrap.servers", broker), ("isolation.level", "read_committed")])?;
    let cluster = Cluster::new(settings.bootstrap.clone(), settings.dial.clone());
    Ok((settings, cluster))
}

/// Writes the numbers from 0 on, in turn to each partition.
pub(super) fn fill(broker: &str, records: u64) -> Result<()> {
    let (settings, cluster) = connect(broker)?;
    let mut cluster = cluster.making_topics();
    let partitions = cluster.persist(PATIENCE, |cluster| cluster.partitions(INPUT))?.len() as u64;
    // The job keeps its rate by sleeping, and hears of checkpoints between some batches.
    let producer = Producer::start(cluster, ProducerOptions { batch_bytes: 512, ..settings.producer })?;
    // Brokers delete what is old.
    let timestamp = i64::try_from(perennial_base::unix_ms())?;
    for number in 0..records {
        let value = number.to_le_bytes();
        let record = NewRecord { timestamp, value: Some(&value), ..NewRecord::default() };
        let partition = u32::try_from(number % partitions)?;
        while let Err(error) = producer.send(INPUT, Some(partition), &record) {
            ensure!(matches!(error, SendError::Full), error);
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    producer.flush().wait(PATIENCE)?;
    Ok(())
}

/// What is wrong with the results.
#[derive(Default)]
pub(super) struct Found {
    pub(super) results: u64,
    pub(super) missing: u64,
    pub(super) doubled: u64,
    pub(super) wrong: u64,
}

/// Reads the committed results and compares them with what is to be there: each window has as many numbers of each key.
pub(super) fn judge(broker: &str, records: u64) -> Result<Found> {
    let (settings, mut cluster) = connect(broker)?;
    let mut seen = vec![0_u8; usize::try_from(records / WINDOW_RECORDS * KEYS)?];
    let mut found = Found::default();
    let partitions = cluster.persist(PATIENCE, |cluster| cluster.partitions(OUTPUT))?.into_iter();
    let ends = partitions.map(|partition| (TopicPartition { topic: OUTPUT.into(), partition }, Start::Latest));
    let (ends, mut left) = (ends.collect::<Vec<_>>(), BTreeMap::new());
    cluster.persist(PATIENCE, |cluster| find_positions(cluster, &settings.consumer, &ends, &mut left))?;
    let topics = vec![OUTPUT.to_owned()];
    let consumer = Consumer::new(settings.bootstrap, settings.dial, topics, settings.consumer, || {})?;
    consumer.assign(left.keys().map(|partition| (partition.clone(), Start::Earliest)));
    left.retain(|_, end| end.offset > 0);
    let mut unpacked = Vec::new();
    while !left.is_empty() {
        let event = consumer.wait(PATIENCE)?.context("committed results do not come")?;
        let Event::Fetched(mut fetched) = event else { continue };
        while fetched.read_batch(&mut unpacked, |record| {
            let parts: Vec<u64> = record
                .value
                .unwrap_or_default()
                .as_chunks::<8>()
                .0
                .iter()
                .map(|part| u64::from_le_bytes(*part))
                .collect();
            let [key, start, count] = parts[..] else { return found.wrong += 1 };
            found.results += 1;
            found.wrong += u64::from(count != WINDOW_RECORDS / KEYS);
            match usize::try_from(start / WINDOW_MS * KEYS + key).ok().and_then(|at| seen.get_mut(at)) {
                Some(seen) => *seen = seen.saturating_add(1),
                None => found.wrong += 1,
            }
        })? {}
        left.retain(|partition, end| *partition != fetched.partition || fetched.position().offset < end.offset);
    }
    found.missing = seen.iter().filter(|seen| **seen == 0).count() as u64;
    found.doubled = seen.iter().filter(|seen| **seen > 1).count() as u64;
    Ok(found)
}
