//! Reads the records of a transaction back from their partitions. Kafka keeps aborted records in its logs, before the marker that ends them.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{ApiKey, FetchRequest, TopicName};
use kafka_protocol::protocol::StrBytes;

use super::PreparedTransaction;
use crate::consumer::NAMES_TOPICS;
use crate::records::{Batch, Batches, Control, NewRecord, RecordsError};
use crate::{Cluster, Error, Failure};

const FETCH_BYTES_MAX: i32 = 4 << 20;

/// Time between two searches for a marker. The coordinator answers before it writes markers.
const MARKER_PAUSE: Duration = Duration::from_millis(100);

/// The records of a transaction in one partition. Those of other producers may be between them.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Extent {
    /// Name of the topic.
    pub topic: String,
    /// Number of the partition.
    pub partition: i32,
    /// Offset of the first record.
    pub first_offset: i64,
    /// How many records there are.
    pub records: u32,
}

/// What the logs say of a transaction that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// A commit marker follows its records.
    Committed,
    /// An abort marker follows its records, and all of them are there.
    Aborted,
    /// Retention, compaction or an administrator has removed records.
    Incomplete,
    /// The logs end before its marker.
    Unconfirmed,
}

/// Where the scan of a partition has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    /// After the last record of the transaction.
    LastRecord,
    /// At the marker after its last record.
    Marker(Control),
    /// At the end of the log, after all records or before some.
    LogEnd { is_whole: bool },
    /// Records are missing.
    Gap,
}

impl PreparedTransaction {
    /// Finds out how the transaction has ended, and whether its records are still there. Waits for its marker until `timeout` is over.
    pub fn outcome(&self, cluster: &mut Cluster, timeout: Duration) -> Result<Outcome, Error> {
        let deadline = Instant::now() + timeout;
        loop {
            let (mut is_aborted, mut is_complete) = (false, true);
            for extent in &self.extents {
                // All markers of a transaction agree, and each may be far behind the records.
                match self.scan(cluster, timeout, extent, !is_aborted, |_| Ok::<_, Error>(()))? {
                    Stop::Marker(Control::Commit) => return Ok(Outcome::Committed),
                    Stop::Marker(marker) => is_aborted |= marker == Control::Abort,
                    Stop::LogEnd { is_whole } => is_complete &= is_whole,
                    Stop::LastRecord => {}
                    Stop::Gap => return Ok(Outcome::Incomplete),
                }
            }
            // A leader that has just started may show less than it has.
            match (is_aborted, is_complete) {
                (true, true) => return Ok(Outcome::Aborted),
                _ if Instant::now() < deadline => std::thread::sleep(MARKER_PAUSE),
                (_, false) => return Ok(Outcome::Incomplete),
                (false, true) => return Ok(Outcome::Unconfirmed),
            }
        }
    }

    /// Calls `each` with the records of the transaction, in the order of each partition. Returns whether all were there.
    pub fn read_back<E: From<Error>>(
        &self,
        cluster: &mut Cluster,
        timeout: Duration,
        mut each: impl FnMut(&Extent, &NewRecord<'_>) -> Result<(), E>,
    ) -> Result<bool, E> {
        let mut unpacked = Vec::new();
        for extent in &self.extents {
            let stop = self.scan(cluster, timeout, extent, false, |batch| {
                for record in batch.records(&mut unpacked).map_err(|error| damaged(extent, &error))? {
                    let record = record.map_err(|error| damaged(extent, &error))?;
                    let headers = Vec::from_iter(record.headers);
                    let headers = Vec::from_iter(headers.iter().map(|header| (&*header.name, header.value)));
                    let (timestamp, key, value) = (record.timestamp, record.key, record.value);
                    each(extent, &NewRecord { timestamp, key, value, headers: &headers })?;
                }
                Ok::<_, E>(())
            })?;
            if stop != Stop::LastRecord {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Calls `each` with the batches of the transaction in one partition.
    fn scan<E: From<Error>>(
        &self,
        cluster: &mut Cluster,
        timeout: Duration,
        extent: &Extent,
        seeks_marker: bool,
        mut each: impl FnMut(&Batch<'_>) -> Result<(), E>,
    ) -> Result<Stop, E> {
        let (mut offset, mut end, mut missing) = (extent.first_offset, i64::MAX, extent.records);
        while offset < end {
            let (bytes, high_watermark) = match cluster.persist(timeout, |cluster| fetch(cluster, extent, offset)) {
                Err(error) if is_removed(&error) => return Ok(Stop::Gap),
                fetched => fetched?,
            };
            let before = offset;
            for batch in Batches::new(&bytes) {
                let batch = batch.map_err(|error| damaged(extent, &error))?;
                offset = offset.max(batch.next_offset);
                if batch.producer_id != self.producer_id || batch.base_offset < extent.first_offset {
                    continue;
                }
                match batch.control().map_err(|error| damaged(extent, &error))? {
                    Some(marker) if missing == 0 => return Ok(Stop::Marker(marker)),
                    None if batch.producer_epoch == self.producer_epoch && batch.count <= missing => each(&batch)?,
                    _ => return Ok(Stop::Gap),
                }
                missing -= batch.count;
                if missing == 0 && !seeks_marker {
                    return Ok(Stop::LastRecord);
                }
            }
            end = if offset == before { offset } else { end.min(high_watermark) };
        }
        Ok(Stop::LogEnd { is_whole: missing == 0 })
    }
}

/// Batches from an offset on, committed or not, and the partition's high watermark.
fn fetch(cluster: &mut Cluster, extent: &Extent, offset: i64) -> Result<(Bytes, i64), Error> {
    let partition = FetchPartition::default()
        .with_partition(extent.partition)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(FETCH_BYTES_MAX);
    let name = TopicName(StrBytes::from_string(extent.topic.clone()));
    let topic = FetchTopic::default().with_topic(name).with_partitions(vec![partition]);
    let request =
        FetchRequest::default().with_max_bytes(FETCH_BYTES_MAX).with_session_epoch(-1).with_topics(vec![topic]);
    let leader = cluster.leader(&extent.topic, extent.partition)?;
    let connection = cluster.connection(leader)?;
    let version = connection.version::<FetchRequest>()?.min(NAMES_TOPICS);
    let answer = connection.call_as(&request, version)?;
    let about = format!("partition {} of {}", extent.partition, extent.topic);
    connection.refused::<FetchRequest>(answer.error_code, about.clone())?;
    let data = answer.responses.into_iter().flat_map(|topic| topic.partitions).next().unwrap_or_default();
    connection.refused::<FetchRequest>(data.error_code, about)?;
    Ok((data.records.unwrap_or_default(), data.high_watermark))
}

fn is_removed(error: &Error) -> bool {
    error.code() == Some(ResponseError::OffsetOutOfRange) || error.is_of_missing_topic()
}

fn damaged(extent: &Extent, error: &RecordsError) -> Error {
    let broker = format!("that leads partition {} of {}", extent.partition, extent.topic);
    Error::GiveUp(Failure::Malformed { broker, request: ApiKey::Fetch, reason: error.to_string() })
}
