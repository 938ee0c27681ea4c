//! Which subtask reads which partition, and how checkpoints have it.

use perennial::Record;
use perennial_kafka::{Position, TopicPartition};

/// A partition in a checkpoint.
#[derive(Debug, Clone, PartialEq, Eq, Record)]
pub(super) struct KafkaSplit {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// Where reading goes on.
    pub(super) offset: i64,
    /// Where a bounded source ends, whatever has been written since it began.
    pub(super) end: Option<i64>,
    /// What tells that the partition is still the one that was read, as in [`Position`].
    pub(super) epoch: Option<i32>,
    pub(super) topic_id: Option<u128>,
    pub(super) last_batch: Option<(i64, i64)>,
    /// Records that were there and not read.
    pub(super) lag: i64,
}

impl KafkaSplit {
    pub(super) fn partition(&self) -> TopicPartition {
        TopicPartition { topic: self.topic.as_str().into(), partition: self.partition }
    }

    pub(super) fn position(&self) -> Position {
        Position { offset: self.offset, epoch: self.epoch, topic_id: self.topic_id, last_batch: self.last_batch }
    }

    /// Whether it is this partition.
    pub(super) fn is(&self, partition: &TopicPartition) -> bool {
        *self.topic == *partition.topic && self.partition == partition.partition
    }
}

/// Whether this subtask reads the partition. Neighbouring partitions go to neighbouring subtasks, and topics begin with different ones.
pub(super) fn is_mine(partition: &TopicPartition, subtask: u32, parallelism: u32) -> bool {
    assignment_number(partition).checked_rem(u64::from(parallelism)) == Some(u64::from(subtask))
}

/// The number of a partition for watermarks, which changes only with `generation`. A rescale sends the records that wait for a lookup
/// to the subtask that its lower 40 bits choose, so these have to agree with [`is_mine`].
pub(super) fn split_number(partition: &TopicPartition, generation: u64) -> u64 {
    (xxhash_rust::xxh3::xxh3_64_with_seed(partition.topic.as_bytes(), generation) << 40) | assignment_number(partition)
}

fn assignment_number(partition: &TopicPartition) -> u64 {
    // FNV-1a: stays the same from one version to the next, so that a restart without a checkpoint reads as before.
    let hash =
        partition.topic.bytes().fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    u64::from(hash) + u64::from(partition.partition.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::{Conversion, Layout, encoded};

    use super::*;

    /// As checkpoints had it before they knew the ids of topics.
    #[derive(Clone, Record)]
    struct Former {
        topic: String,
        partition: i32,
        offset: i64,
        end: Option<i64>,
    }

    #[test]
    fn splits_of_former_checkpoints_are_read_and_the_other_way_round() {
        let (former, now) = (Layout::of::<Former>(), Layout::of::<KafkaSplit>());
        let convert = |from, to, value: Vec<u8>| {
            let mut converted = Vec::new();
            Conversion::new(from, to, None).unwrap().unwrap().convert(&mut &value[..], &mut converted).unwrap();
            converted
        };
        let written = encoded(&Former { topic: "orders".to_owned(), partition: 3, offset: 7, end: Some(9) });
        let split = KafkaSplit {
            topic: "orders".to_owned(),
            partition: 3,
            offset: 7,
            end: Some(9),
            epoch: None,
            topic_id: None,
            last_batch: None,
            lag: 0,
        };
        assert_eq!(KafkaSplit::decode(&mut &convert(&former, &now, written.clone())[..]).unwrap(), split);
        let split = KafkaSplit { epoch: Some(1), topic_id: Some(2), last_batch: Some((5, 6)), lag: 3, ..split };
        assert_eq!(convert(&now, &former, encoded(&split)), written);
    }

    fn partition(topic: &str, partition: i32) -> TopicPartition {
        TopicPartition { topic: topic.into(), partition }
    }

    #[test]
    fn every_partition_has_one_reader_and_readers_have_alike_many() {
        for parallelism in 1..6 {
            let mut counts = vec![0; parallelism as usize];
            for number in 0..60 {
                let partition = partition("orders", number);
                let readers: Vec<_> =
                    (0..parallelism).filter(|subtask| is_mine(&partition, *subtask, parallelism)).collect();
                let [reader] = readers[..] else { panic!("{readers:?}") };
                counts[reader as usize] += 1;
            }
            assert!(counts.iter().all(|count| *count == 60 / parallelism), "{counts:?}");
        }
    }
}
