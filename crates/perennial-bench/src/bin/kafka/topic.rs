//! Topics with numbers, and who reads and writes them.

use std::time::Duration;

use anyhow::{Result, ensure};
use perennial_bench::stats::unix_us;
use perennial_kafka::producer::{Producer, SendError};
use perennial_kafka::records::NewRecord;
use perennial_kafka::settings::Settings;
use perennial_kafka::{Cluster, TopicPartition};

/// Partitions of every topic: what `deploy/kafka/start` has brokers make.
pub(crate) const PARTITIONS: i32 = 4;

/// Longest wait for a broker.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Bytes of a value. The first eight are its number.
pub(crate) const VALUE_BYTES: usize = 100;

/// Pause before a producer that was full is asked again.
const FULL_PAUSE: Duration = Duration::from_millis(1);

/// The value that begins with some numbers.
pub(crate) fn value<const N: usize>(numbers: [u64; N]) -> [u8; VALUE_BYTES] {
    let mut value = [b'x'; VALUE_BYTES];
    for (part, number) in value.as_chunks_mut().0.iter_mut().zip(numbers) {
        *part = number.to_le_bytes();
    }
    value
}

/// The number of a value.
#[inline]
pub(crate) fn number(value: Option<&[u8]>) -> u64 {
    let [number] = numbers(value);
    number
}

/// The numbers that a value begins with; 0 for those that it does not have.
#[inline]
pub(crate) fn numbers<const N: usize>(value: Option<&[u8]>) -> [u64; N] {
    let parts = value.unwrap_or_default().as_chunks().0;
    std::array::from_fn(|index| parts.get(index).map_or(0, |part| u64::from_le_bytes(*part)))
}

/// All partitions of a topic.
pub(crate) fn partitions(topic: &str) -> impl Iterator<Item = TopicPartition> {
    (0..PARTITIONS).map(move |partition| TopicPartition { topic: topic.into(), partition })
}

/// The cluster that settings name.
pub(crate) fn cluster(settings: &Settings) -> Cluster {
    Cluster::new(settings.bootstrap.clone(), settings.dial.clone())
}

/// Writes the numbers below `records`. `partition` chooses where each goes.
pub(crate) fn fill(
    settings: &Settings,
    topic: &str,
    records: u64,
    partition: impl Fn(u64) -> Option<u32>,
) -> Result<()> {
    let producer = Producer::start(cluster(settings), settings.producer.clone())?;
    for number in 0..records {
        let (value, timestamp) = (value([number]), (unix_us() / 1000) as i64);
        let record = NewRecord { timestamp, value: Some(&value), ..NewRecord::default() };
        send(&producer, topic, partition(number), &record)?;
    }
    producer.flush().wait(PATIENCE)?;
    Ok(())
}

/// Hands a record to a producer, and waits while it is full.
pub(crate) fn send(producer: &Producer, topic: &str, partition: Option<u32>, record: &NewRecord<'_>) -> Result<()> {
    while let Err(error) = producer.send(topic, partition, record) {
        ensure!(matches!(error, SendError::Full), error);
        std::thread::sleep(FULL_PAUSE);
    }
    Ok(())
}
