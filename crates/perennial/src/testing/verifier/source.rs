//! Reads numbers like the partitions of a topic.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::time::Duration;

use perennial_runtime::{Gauge, RuntimeContext, Source, SourceOutput, SourceStatus, UserError};
use perennial_types::CheckpointId;
use perennial_types::metrics::{ASSIGNED_SPLITS, PENDING_RECORDS};

use super::link::{Inputs, Link, task};
use super::wire::{End, PARTITIONS};

/// Time between two looks for new numbers.
const POLL: Duration = Duration::from_millis(2);

pub(super) struct Numbers<F> {
    address: String,
    /// The record at a position, if there is one.
    record: F,
    /// Positions per input number: 1, or one in each partition if the key decides which of them has the record.
    stride: u64,
    /// The next position of each partition that this subtask reads, in rising order. A position names its partition.
    next: Vec<u64>,
    open: Option<Open>,
}

struct Open {
    link: Link,
    inputs: Inputs,
    pending_records: Gauge,
}

impl<F> Numbers<F> {
    pub(super) fn new(address: &str, stride: u64, record: F) -> Self {
        Self { address: address.to_owned(), record, stride, next: Vec::new(), open: None }
    }
}

/// Maps positions to records for a stride of [`PARTITIONS`]: only the partition of its key has a number's record.
pub(super) fn by_key<T, K: Hash>(record: impl Fn(u64) -> T, key: impl Fn(&T) -> K) -> impl FnMut(u64) -> Option<T> {
    // The partitions ask for the same number in a row.
    let mut last = None;
    move |position| {
        let number = position / PARTITIONS;
        // Unseeded, so all processes of one executable agree.
        let hash = || BuildHasherDefault::<DefaultHasher>::default().hash_one(key(&record(number)));
        last.take_if(|(known, _)| *known != number);
        let (_, partition) = *last.get_or_insert_with(|| (number, hash() % PARTITIONS));
        (partition == position % PARTITIONS).then(|| record(number))
    }
}

impl<T, F: FnMut(u64) -> Option<T> + Send> Source<T> for Numbers<F> {
    type Split = u64;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<u64>>) -> Result<(), UserError> {
        let (subtask, parallelism) = (u64::from(context.subtask()), u64::from(context.parallelism()));
        self.next = restored.unwrap_or_else(|| (0..PARTITIONS).collect());
        self.next.retain(|number| number % PARTITIONS % parallelism == subtask);
        self.next.sort_unstable();
        let link = Link::open(&self.address, task(End::Source, context))?;
        context.metrics().gauge(ASSIGNED_SPLITS).set(self.next.len() as f64);
        let pending_records = context.metrics().gauge(PENDING_RECORDS);
        self.open = Some(Open { inputs: link.listen()?, link, pending_records });
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        let open = self.open.as_mut().ok_or("the source is not open")?;
        let Some((heard, input)) = open.inputs.newest()? else { return Ok(SourceStatus::Wait(POLL)) };
        let Some(first) = self.next.first().map(|position| position / self.stride) else {
            return Ok(SourceStatus::Finished);
        };
        let elapsed = Duration::from_micros(input.elapsed_us) + heard.elapsed();
        let rate = input.rate.max(1) as f64;
        let arrived = if input.is_whole { input.limit } else { input.limit.min((elapsed.as_secs_f64() * rate) as u64) };
        if first >= arrived {
            return Ok(if input.is_whole { SourceStatus::Finished } else { SourceStatus::Wait(POLL) });
        }
        let (room, records) = (out.room(), out.records());
        let before = records.len();
        let end = arrived.saturating_mul(self.stride);
        let scanned = take(&mut self.next, end, room, |position| records.extend((self.record)(position)));
        let count = records.len() - before;
        let pending = self.next.iter().map(|next| end.saturating_sub(*next).div_ceil(PARTITIONS) as f64);
        open.pending_records.set(pending.sum::<f64>() / self.stride as f64);
        open.link.count(count, elapsed.saturating_sub(Duration::from_secs_f64(first as f64 / rate)))?;
        Ok(if scanned < room { SourceStatus::Wait(POLL) } else { SourceStatus::More })
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<u64>, UserError> {
        Ok(self.next.clone())
    }

    fn divides_all(&self) -> bool {
        true
    }
}

/// Gives about `room` of the numbers below `arrived`, in rising order, and moves the partitions on. Returns how many.
fn take(next: &mut [u64], arrived: u64, room: usize, mut give: impl FnMut(u64)) -> usize {
    let mut given = 0;
    while let Some(&first) = next.first().filter(|first| **first < arrived && given < room) {
        let end = arrived.min(first + PARTITIONS);
        for number in next.iter_mut().take_while(|number| **number < end) {
            give(*number);
            *number += PARTITIONS;
            given += 1;
        }
        next.sort_unstable();
    }
    given
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_come_in_rising_order_also_from_partitions_that_stand_apart() {
        let (mut next, mut given) = ([1, 5, 39], Vec::new());
        take(&mut next, 20, 100, |number| given.push(number));
        assert_eq!((&given[..], next), (&[1, 5, 13, 17][..], [25, 29, 39]));
        take(&mut next, 52, 100, |number| given.push(number));
        assert_eq!(given[4..], [25, 29, 37, 39, 41, 49, 51]);
        take(&mut next, u64::MAX, 1, |number| given.push(number));
        assert_eq!(given[11..], [53, 61, 63], "a round of the partitions ends the batch");
    }

    #[test]
    fn each_key_is_read_once_and_in_order_across_a_rescale() {
        let mut positions: Vec<u64> = (0..PARTITIONS).collect();
        let mut read = Vec::new();
        // Each subtask stops at a number of its own.
        for ends in [&[100, 170][..], &[300, 300, 300]] {
            let restored = std::mem::take(&mut positions);
            for (subtask, end) in (0..).zip(ends) {
                let mut next = restored.clone();
                next.retain(|position| position % PARTITIONS % ends.len() as u64 == subtask);
                next.sort_unstable();
                let mut record = by_key(|number| number, |number| number % 17);
                take(&mut next, end * PARTITIONS, usize::MAX, |position| read.extend(record(position)));
                positions.extend(next);
            }
        }
        for key in 0..17 {
            assert!(read.iter().copied().filter(|number| number % 17 == key).eq((key..300).step_by(17)), "{key}");
        }
    }
}
