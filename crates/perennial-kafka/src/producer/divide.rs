//! Batches that are larger than a topic allows, as several smaller ones.

use super::accumulator::Place;
use super::delivery::Batch;
use super::identity::sequence_after;
use crate::records::{BatchBuilder, Batches, Compression, NewRecord, ProducerStamp};

/// A batch that a broker has refused as too large.
#[derive(Debug)]
pub(super) struct Refused {
    pub(super) place: Place,
    pub(super) bytes: usize,
    /// The record, if the batch has no other: nothing makes it smaller.
    pub(super) record: Option<String>,
}

impl Refused {
    pub(super) fn new(batch: &Batch) -> Self {
        Self { place: batch.place.clone(), bytes: batch.bytes.len(), record: only_record(batch) }
    }
}

/// Longest part of a key that errors have.
const KEY_CHARS_MAX: usize = 100;

/// How people find a record: by its key, or else by its place.
pub fn name_record(key: Option<&[u8]>, place: impl FnOnce() -> String) -> String {
    match key {
        Some(key) => {
            let key: String = String::from_utf8_lossy(key).chars().take(KEY_CHARS_MAX).collect();
            format!("the record's key is `{key}`")
        }
        None => format!("the record has no key, and is {}", place()),
    }
}

/// Names the record of a batch that has no other.
fn only_record(batch: &Batch) -> Option<String> {
    let whole = Batches::new(&batch.bytes).next()?.ok().filter(|whole| whole.count == 1)?;
    let mut unpacked = Vec::new();
    let record = whole.records(&mut unpacked).ok()?.next()?.ok()?;
    let number = i64::from(whole.base_sequence) + 1;
    let (partition, since) =
        (batch.place.partition, if whole.is_transactional() { "the last checkpoint" } else { "the task started" });
    Some(name_record(record.key, || {
        format!(
            "record {number} of those that the task has sent to partition {partition} \
        since {since}"
        )
    }))
}

/// Divides a batch into some of at most `bytes_max` bytes each, unless a record alone has more. The records keep their numbers, so a broker
/// takes none of them twice.
pub(super) fn divide(batch: Batch, bytes_max: usize, compression: Compression) -> Vec<Batch> {
    if batch.bytes.len() <= bytes_max {
        return vec![batch];
    }
    let mut parts = parts(&batch, bytes_max, compression).unwrap_or_default();
    match parts.last_mut() {
        // What the whole had reserved is free when the last part is written.
        Some(last) => last.reserved = batch.reserved,
        None => parts.push(batch),
    }
    parts
}

fn parts(batch: &Batch, bytes_max: usize, compression: Compression) -> Option<Vec<Batch>> {
    let whole = Batches::new(&batch.bytes).next()?.ok().filter(|whole| whole.count > 1)?;
    let (mut parts, mut unpacked, mut done) = (Vec::new(), Vec::new(), 0);
    let mut end = |records: BatchBuilder| {
        let stamp = ProducerStamp {
            producer_id: whole.producer_id,
            producer_epoch: whole.producer_epoch,
            base_sequence: sequence_after(whole.base_sequence, done),
            transactional: whole.is_transactional(),
        };
        done += records.count();
        let bytes = records.finish(stamp, compression);
        parts.push(Batch { bytes, reserved: 0, ..batch.clone() });
    };
    let mut next = BatchBuilder::in_memory(Vec::new());
    for record in whole.records(&mut unpacked).ok()? {
        let record = record.ok()?;
        let headers: Vec<_> = record.headers.collect();
        let headers: Vec<_> = headers.iter().map(|header| (&*header.name, header.value)).collect();
        let record = NewRecord { timestamp: record.timestamp, key: record.key, value: record.value, headers: &headers };
        if next.count() > 0 && next.bytes() + record.bytes_max() > bytes_max {
            end(std::mem::replace(&mut next, BatchBuilder::in_memory(Vec::new())));
        }
        next.push(&record);
    }
    end(next);
    Some(parts)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    #[test]
    fn the_parts_of_a_batch_have_its_records_with_their_numbers() {
        for compression in [Compression::None, Compression::Lz4] {
            let mut records = BatchBuilder::in_memory(Vec::new());
            let value = |number: u8| vec![number; usize::from(number)];
            for number in 0..100 {
                let (headers, value) = ([("from", Some(&b"a test"[..]))], value(number));
                let record = NewRecord { timestamp: number.into(), key: None, value: Some(&value), headers: &headers };
                records.push(&record);
            }
            let stamp =
                ProducerStamp { producer_id: 7, producer_epoch: 3, base_sequence: i32::MAX - 9, transactional: true };
            let place = Place { topic: "topic".into(), partition: 1 };
            let bytes = records.finish(stamp, Compression::None);
            let batch = Batch { place, section: 0, bytes, since: Instant::now(), reserved: 10_000 };
            let parts = divide(batch.clone(), 1000, compression);
            assert!(parts.len() > 5 && parts.iter().all(|part| part.bytes.len() <= 1000));
            assert_eq!(parts.iter().map(|part| part.reserved).sum::<usize>(), 10_000);
            let (mut number, mut sequence) = (0, stamp.base_sequence);
            for part in &parts {
                let whole = Batches::new(&part.bytes).next().unwrap().unwrap();
                assert_eq!((whole.producer_id, whole.producer_epoch, whole.is_transactional()), (7, 3, true));
                assert_eq!(whole.base_sequence, sequence);
                sequence = sequence_after(sequence, whole.count);
                for record in whole.records(&mut Vec::new()).unwrap() {
                    let mut record = record.unwrap();
                    assert_eq!((record.timestamp, record.value), (number.into(), Some(&value(number)[..])));
                    assert_eq!(record.headers.next().unwrap().value, Some(&b"a test"[..]));
                    number += 1;
                }
            }
            assert_eq!(number, 100);
            assert_eq!(divide(batch.clone(), batch.bytes.len(), compression), [batch]);
        }
    }
}
