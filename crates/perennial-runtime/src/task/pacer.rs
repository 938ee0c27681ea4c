//! What a task has measured of its own speed.

use std::time::{Duration, Instant};

use perennial_exchange::Credit;

use crate::pacing::{Pace, SLICE, Took, Window};

/// A slice that takes longer has the next ones timed operator by operator.
const QUICK_SLICE: Duration = Duration::from_millis(1);

/// Timing ends after so many quick slices in a row.
const TIMED_SLICES: u32 = 64;

/// Reads of state shrink the window only above so many records for each channel. Smaller batches take no less time, because their reads
/// overlap.
const READ_BATCH_RECORDS: u64 = 32;

/// The records of one input channel.
#[derive(Debug, Clone, Copy)]
struct Channel {
    taken: u64,
    /// The limit that its producer was told last.
    limit: u64,
}

/// Sizes the polls of a task's source, and the record limits of its input channels.
#[derive(Debug)]
pub(crate) struct Pacer {
    pub(super) source: Pace,
    window: Window,
    channels: Vec<Channel>,
    timed_slices: u32,
    last_slice: Duration,
    /// Input records since the outputs were last asked for their capacity.
    inputs: u64,
    /// Since when the task waits for a consumer that is slow, rather than for one that wants larger batches.
    throttled_since: Option<Instant>,
}

impl Pacer {
    pub(crate) fn new(channels: usize) -> Self {
        Self {
            source: Pace::new(SLICE),
            window: Window::new(channels),
            channels: vec![Channel { taken: 0, limit: Credit::RECORDS_MIN }; channels],
            timed_slices: TIMED_SLICES,
            last_slice: Duration::ZERO,
            inputs: 0,
            throttled_since: None,
        }
    }

    pub(super) fn is_timed(&self) -> bool {
        self.timed_slices > 0
    }

    pub(crate) fn last_slice(&self) -> Duration {
        self.last_slice
    }

    /// A slice has ended.
    pub(super) fn sliced(&mut self, took: Took) {
        self.timed_slices = if took.total > QUICK_SLICE { TIMED_SLICES } else { self.timed_slices.saturating_sub(1) };
        self.last_slice = took.total;
        let has_large_batches = self.window.per_channel() > READ_BATCH_RECORDS;
        self.window.spent(took.cost() + if has_large_batches { took.state_reads } else { Duration::ZERO });
    }

    /// The task waits for a slow consumer. That time counts as its own work, so short queues propagate up to the sources.
    pub(super) fn throttled(&mut self, now: Instant) {
        self.throttled_since = Some(now);
    }

    /// A poll begins.
    pub(super) fn polled(&mut self, now: Instant) {
        if let Some(since) = self.throttled_since.take() {
            self.window.spent(now.saturating_duration_since(since));
        }
    }

    pub(super) fn read(&mut self, records: usize) {
        self.inputs += records as u64;
    }

    pub(super) fn inputs(&self) -> u64 {
        self.inputs
    }

    pub(super) fn take_inputs(&mut self) -> u64 {
        std::mem::take(&mut self.inputs)
    }

    /// A batch from the gate is through the chain.
    pub(super) fn processed(&mut self, records: usize) {
        self.window.processed(records);
    }

    /// So many more records were taken from a channel. Returns its new limit, if that differs enough to tell the producer.
    ///
    /// Once all records within the old limit are taken, the new one is a whole window higher. So no producer waits for ever.
    pub(super) fn taken(&mut self, channel: usize, records: usize) -> Option<u64> {
        let (at, window) = (self.channels.get_mut(channel)?, self.window.per_channel());
        at.taken += records as u64;
        let limit = at.taken + window;
        (limit.abs_diff(at.limit) >= window.div_ceil(4)).then(|| {
            at.limit = limit;
            limit
        })
    }
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn slow_state_reads_shorten_the_queues_but_leave_batches_whose_reads_overlap() {
        // Channels, milliseconds for each 16 reads, and the records for each channel.
        for (channels, each_ms, expected) in [(1, 16, 200..350), (2, 1, 1000..2100), (64, 30, 20..40)] {
            let mut pacer = Pacer::new(channels);
            for _ in 0..2000 {
                let records = pacer.window.per_channel().min(64);
                let time = Duration::from_millis(each_ms * records.div_ceil(16));
                pacer.sliced(Took { total: time, overhead: time, state_reads: time });
                pacer.processed(records as usize);
            }
            let records = pacer.window.per_channel();
            assert!(expected.contains(&records), "{channels} channels: {records}");
        }
    }

    proptest! {
        #![proptest_config(seeded(256))]

        /// Whatever batches come and however long they take.
        #[test]
        fn a_channel_whose_records_are_all_taken_is_below_its_limit(
            batches in prop::collection::vec((0usize..3, 1usize..5000, 0u64..3000), 1..200),
        ) {
            let (mut pacer, mut pushed, mut limits) = (Pacer::new(3), [0; 3], [Credit::RECORDS_MIN; 3]);
            for (channel, records, ms) in batches {
                pushed[channel] += records as u64;
                limits[channel] = pacer.taken(channel, records).unwrap_or(limits[channel]);
                prop_assert!(pushed[channel] < limits[channel]);
                pacer.sliced(Took { total: Duration::from_millis(ms), ..Took::default() });
                pacer.processed(records);
            }
        }
    }
}
