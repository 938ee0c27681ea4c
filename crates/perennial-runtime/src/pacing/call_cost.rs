//! The fixed cost of calls that take a whole batch: `write` of a sink, `poll` of a source.
//!
//! A sink that makes one request per batch is as slow for one record as for a thousand. Smaller slices would only lower its throughput,
//! so the fixed part of a call counts as overhead.

use std::time::{Duration, Instant};

use super::SLICE;
use crate::UserError;

/// A call may take this multiple of its fixed cost. So at most a fifth of the time goes to fixed costs.
const FIXED_MULTIPLE: u32 = 5;

/// One in so many slow calls has a single record, to measure the fixed cost.
const PROBE_EVERY: u32 = 16;

/// After so many calls with a single record, the estimate from the last larger call has expired.
const SINGLES_MAX: u32 = 32;

/// Estimates the fixed cost of a call by comparing calls of one record with larger ones.
#[derive(Debug, Default)]
pub(crate) struct CallCost {
    /// Duration of a call with one record.
    single: Option<Duration>,
    fixed: Option<Duration>,
    slow_calls: u32,
    singles: u32,
}

/// A call that has begun.
pub(crate) struct Call {
    /// The most records that it should have.
    pub(crate) records: usize,
    started: Option<Instant>,
}

impl CallCost {
    /// Begins a call with up to so many records.
    pub(crate) fn begin(&self, records: usize) -> Call {
        let started = super::start_timing();
        let is_probe = started.is_some() && self.slow_calls >= PROBE_EVERY;
        Call { records: if is_probe { records.min(1) } else { records }, started }
    }

    /// The call has returned, and had so many records.
    pub(crate) fn end(&mut self, call: Call, records: usize) {
        if let Some(started) = call.started {
            super::add_overhead(self.overhead(call.records == 1, records, started.elapsed()));
        }
    }

    /// Has a sink write the batch, and leaves it empty.
    pub(crate) fn write<T>(
        &mut self,
        batch: &mut Vec<T>,
        write: &mut dyn FnMut(&mut Vec<T>) -> Result<(), UserError>,
    ) -> Result<(), UserError> {
        loop {
            let call = self.begin(batch.len());
            let (records, mut rest) = (call.records, batch.split_off(call.records));
            let written = write(batch);
            batch.clear();
            self.end(call, records);
            if written.is_err() || rest.is_empty() {
                return written;
            }
            batch.append(&mut rest);
        }
    }

    /// The part of a call's time that counts as overhead.
    fn overhead(&mut self, asked_for_one: bool, records: usize, time: Duration) -> Duration {
        if records == 0 {
            return time;
        }
        let single = if asked_for_one || records == 1 {
            self.slow_calls = 0;
            time
        } else {
            self.slow_calls += u32::from(time > SLICE);
            self.single.map_or(time, |single| single.min(time))
        };
        self.single = Some(single);
        if records > 1 {
            let each = time.saturating_sub(single).div_f64((records - 1) as f64);
            (self.fixed, self.singles) = (Some(single.saturating_sub(each)), 0);
        } else {
            self.singles = self.singles.saturating_add(1);
        }
        // Without an estimate all of it counts, so that slices grow until there is one.
        let fixed = self.fixed.filter(|_| self.singles <= SINGLES_MAX).unwrap_or(time);
        time.min(fixed * FIXED_MULTIPLE)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Pace, Took};
    use super::*;

    /// The usual size of a slice after some hundred calls, each of which takes `fixed_us` plus `each_us` per record.
    fn settled(cost: &mut CallCost, pace: &mut Pace, (fixed_us, each_us): (u64, u64)) -> usize {
        let mut call = |_| {
            let records = if cost.slow_calls >= PROBE_EVERY { 1 } else { pace.records().min(4096) };
            let time = Duration::from_micros(fixed_us + each_us * records as u64);
            let overhead = cost.overhead(records == 1, records, time);
            pace.measured(records, Took { total: time, overhead, ..Took::default() });
            records
        };
        let mut sizes: Vec<usize> = (0..300).map(&mut call).skip(200).collect();
        sizes.sort_unstable();
        sizes[sizes.len() / 2]
    }

    #[test]
    fn slices_shrink_for_a_cost_per_record_and_not_for_a_cost_per_call() {
        let (mut cost, mut pace) = (CallCost::default(), Pace::new(SLICE));
        // One sink whose behaviour changes.
        let phases = [
            ((20_000, 1), 4096..4097),
            ((0, 10_000), 1..2),
            ((500_000, 0), 4096..4097),
            ((0, 100), 45..55),
            ((100_000, 1000), 300..500),
        ];
        for (phase, expect) in phases {
            let size = settled(&mut cost, &mut pace, phase);
            assert!(expect.contains(&size), "{phase:?}: {size}");
        }
    }
}
