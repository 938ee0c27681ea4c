//! Samples of one execution: the newest, and enough before it to say how fast things go.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use perennial_types::metrics::{OperatorMetrics, STATE_DISK_READS, STATE_DISK_READS_PER_RECORD, UserMetric};
use perennial_types::{OperatorId, TaskCounts, TaskMetrics};

use crate::TaskMeters;
use crate::task::nanos;

/// Samples that rates are made of: seconds. Shorter, they jump; longer, they come late.
const WINDOW: usize = 5;

/// Operators of a chain that are told of. Chains are as long as jobs are written, and the report has a bound.
const OPERATORS_MAX: usize = 64;

/// Counts at some time.
struct Sample {
    at: Instant,
    counts: TaskCounts,
    /// Records in, records out and disk reads of each operator.
    operators: Vec<(OperatorId, (u64, u64, f64))>,
}

/// See the [module](self).
pub(super) struct Samples {
    meters: Arc<TaskMeters>,
    /// Oldest first.
    earlier: VecDeque<Sample>,
    /// Milliseconds it has waited for its turn, and how many of them with output that nobody had worked off.
    queued_ms: u64,
    held_back_ms: u64,
    last: TaskMetrics,
}

impl Samples {
    /// Of an execution on which these meters are.
    pub(super) fn of(meters: Arc<TaskMeters>) -> Self {
        Self { meters, earlier: VecDeque::new(), queued_ms: 0, held_back_ms: 0, last: TaskMetrics::default() }
    }

    /// The newest sample.
    pub(super) fn last(&self) -> &TaskMetrics {
        &self.last
    }

    /// Takes one.
    pub(super) fn take(&mut self, now: Instant) {
        let mut metrics = self.meters.sample(now);
        self.hold_back(&mut metrics, now);
        let mut operators: Vec<_> = metrics.operators.iter().take(OPERATORS_MAX).cloned().collect();
        let counts = metrics.total;
        let reads = |one: &OperatorMetrics| disk_reads(one).map_or(0.0, |(_, reads)| f64::from_bits(reads.bits));
        let told = operators.iter().map(|one| (one.operator, (one.records_in, one.records_out, reads(one)))).collect();
        if let Some(first) = self.earlier.front() {
            metrics.recent = counts.since(&first.counts);
            metrics.recent_ms = nanos(now.saturating_duration_since(first.at)) / 1_000_000;
            for one in &mut operators {
                let known = first.operators.iter().find(|(operator, ..)| *operator == one.operator);
                let (records_in, records_out, earlier_reads) = known.map(|(_, known)| *known).unwrap_or_default();
                one.recent_in = one.records_in.saturating_sub(records_in);
                one.recent_out = one.records_out.saturating_sub(records_out);
                if let Some((at, gauge)) = disk_reads(one) {
                    // Timers read the disk, too, also while no record comes.
                    let recent = if one.recent_in > 0 { reads(one) - earlier_reads } else { 0.0 };
                    let bits = (recent / one.recent_in.max(1) as f64).to_bits();
                    let gauge = UserMetric { name: STATE_DISK_READS_PER_RECORD.to_owned(), kind: gauge.kind, bits };
                    one.own.insert(at + 1, gauge);
                }
            }
        }
        metrics.operators = operators.into();
        if self.earlier.len() == WINDOW {
            self.earlier.pop_front();
        }
        self.earlier.push_back(Sample { at: now, counts, operators: told });
        self.last = metrics;
    }

    /// Tasks of a slot share a thread, so a slow one keeps those before it from their turn long before there is no room for what they
    /// write. That is back-pressure, too, and not idleness.
    fn hold_back(&mut self, metrics: &mut TaskMetrics, now: Instant) {
        let queued_ms = self.meters.queued_ms(now);
        if metrics.output_queue > 0 {
            self.held_back_ms += queued_ms.saturating_sub(self.queued_ms);
        }
        self.queued_ms = queued_ms;
        metrics.total.back_pressured_ms += self.held_back_ms;
        metrics.total.idle_ms = metrics.total.idle_ms.saturating_sub(self.held_back_ms);
    }

    /// The execution has ended: what it has done stays, and nothing goes on any more.
    pub(super) fn end(&mut self, now: Instant) {
        self.earlier.clear();
        self.take(now);
        self.meters = Arc::default();
    }
}

/// The gauge of an operator with keyed state, and its place among the others.
fn disk_reads(operator: &OperatorMetrics) -> Option<(usize, &UserMetric)> {
    operator.own.iter().enumerate().find(|(_, metric)| metric.name == STATE_DISK_READS)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use perennial_exchange::Counters;

    use super::*;

    #[test]
    fn rates_are_of_the_last_seconds() {
        let meters = Arc::<TaskMeters>::default();
        let mut samples = Samples::of(Arc::clone(&meters));
        let begin = Instant::now();
        for second in 0..20 {
            Counters::add(&meters.counters().records_in, if second < 10 { 1000 } else { 10 });
            samples.take(begin + Duration::from_secs(second));
        }
        let last = samples.last();
        assert_eq!((last.total.records_in, last.recent.records_in, last.recent_ms), (10_100, 50, 5000));
        samples.end(begin + Duration::from_secs(20));
        let last = samples.last();
        assert_eq!((last.total.records_in, last.recent.records_in, last.recent_ms), (10_100, 0, 0));
    }

    #[test]
    fn waiting_for_a_turn_is_back_pressure_while_output_is_not_worked_off() {
        let meters = Arc::<TaskMeters>::default();
        let mut samples = Samples::of(Arc::clone(&meters));
        // Times before the first one that was measured are not told apart.
        let begin = Instant::now() + Duration::from_secs(1);
        meters.worked(begin);
        let mut told = |output_queue, seconds| {
            let total = TaskCounts { idle_ms: 1000 * seconds, ..TaskCounts::default() };
            let mut metrics = TaskMetrics { output_queue, total, ..TaskMetrics::default() };
            samples.hold_back(&mut metrics, begin + Duration::from_secs(seconds));
            (metrics.total.back_pressured_ms, metrics.total.idle_ms)
        };
        assert_eq!([told(0, 1), told(3, 3), told(0, 4)], [(0, 1000), (2000, 1000), (2000, 2000)]);
    }
}
