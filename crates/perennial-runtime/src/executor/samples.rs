//! Samples of one execution: the newest, and enough before it to say how fast things go.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_types::metrics::{
    CURRENT_CALL_TIME, LOOKUP_WAIT_TIME, MetricKind, NEXT_PROCESSING_TIMER, OperatorMetrics, RECENT_RECORDS_DROPPED,
    RECENT_RECORDS_IN, SINK_WAIT_TIME, SLOT_BLOCKED_TIME, SLOT_BUSY_TIME, STATE_DISK_READS,
    STATE_DISK_READS_PER_RECORD, UserMetric, WORK_TIME,
};
use perennial_types::{MetricValue, OperatorId, TaskCounts, TaskMetrics};

use super::busy_time::{self, BusyTime, Totals};
use super::drops::{DropHistory, Drops};
use crate::task::nanos;
use crate::{TaskClock, TaskMeters};

/// Samples that rates are made of: seconds. Shorter, they jump; longer, they come late.
const WINDOW: usize = 5;

/// Operators of a chain that are told of. Chains are as long as jobs are written, and the report has a bound.
const OPERATORS_MAX: usize = 64;

/// Counts at some time.
struct Sample {
    at: Instant,
    counts: TaskCounts,
    times: Totals,
    /// Records in, records out and disk reads of each operator.
    operators: Vec<(OperatorId, (u64, u64, f64))>,
}

/// See the [module](self).
pub(super) struct Samples {
    meters: Arc<TaskMeters>,
    /// Oldest first.
    earlier: VecDeque<Sample>,
    clock: TaskClock,
    time: BusyTime,
    drops: DropHistory,
    last: TaskMetrics,
}

/// Samples the tasks of one slot. Each comes with the time for which it has not returned from the job's code.
pub(super) fn sample_slot(tasks: &mut [(&mut Samples, Duration)], now: Instant) {
    let all: Vec<TaskMetrics> = tasks.iter_mut().map(|(task, _)| task.read(now)).collect();
    busy_time::settle(&mut tasks.iter_mut().map(|(task, _)| &mut task.time).collect::<Vec<_>>());
    for ((task, in_call), metrics) in tasks.iter_mut().zip(all) {
        task.keep(metrics, *in_call, now);
    }
}

impl Samples {
    /// Of an execution with these meters and this clock.
    pub(super) fn of(meters: Arc<TaskMeters>, clock: TaskClock) -> Self {
        Self {
            meters,
            earlier: VecDeque::new(),
            clock,
            time: BusyTime::default(),
            drops: DropHistory::default(),
            last: TaskMetrics::default(),
        }
    }

    /// The newest sample.
    pub(super) fn last(&self) -> &TaskMetrics {
        &self.last
    }

    fn read(&mut self, now: Instant) -> TaskMetrics {
        let metrics = self.meters.sample(now);
        self.time.read(self.meters.times(now), metrics.output_queue > 0);
        metrics
    }

    /// Completes a reading with the settled times and with rates, and makes it the newest sample.
    fn keep(&mut self, mut metrics: TaskMetrics, in_call: Duration, now: Instant) {
        let times @ Totals { busy_ms, back_pressured_ms, idle_ms, .. } = self.time.totals;
        metrics.total = TaskCounts { busy_ms, back_pressured_ms, idle_ms, ..metrics.total };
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
            self.add_gauges(&mut operators, &first.times, metrics.recent_ms, in_call);
        }
        self.drops.record(&operators, now);
        for one in &mut operators {
            if let Some(Drops { input, dropped }) = self.drops.recent(one) {
                add_gauge(one, RECENT_RECORDS_IN, input as f64);
                add_gauge(one, RECENT_RECORDS_DROPPED, dropped as f64);
            }
        }
        metrics.operators = operators.into();
        if self.earlier.len() == WINDOW {
            self.earlier.pop_front();
        }
        self.earlier.push_back(Sample { at: now, counts, times, operators: told });
        self.last = metrics;
    }

    /// Adds facts about the whole task. [`TaskMetrics`] is released and cannot gain fields, so operators carry them.
    fn add_gauges(&self, operators: &mut [OperatorMetrics], earlier: &Totals, recent_ms: u64, in_call: Duration) {
        let totals = &self.time.totals;
        let rate = |ms: fn(&Totals) -> u64| MetricValue::per_second(ms(totals) - ms(earlier), recent_ms).as_f64();
        for sink in operators.iter_mut().filter(|one| self.meters.is_sink(one.operator)) {
            add_gauge(sink, SINK_WAIT_TIME, rate(|times| times.sink_ms));
        }
        let Some(head) = operators.first_mut() else { return };
        add_gauge(head, WORK_TIME, rate(|times| times.work_ms));
        add_gauge(head, SLOT_BUSY_TIME, rate(|times| times.slot_busy_ms));
        add_gauge(head, SLOT_BLOCKED_TIME, rate(|times| times.slot_blocked_ms));
        add_gauge(head, CURRENT_CALL_TIME, in_call.as_millis() as f64);
        add_gauge(head, NEXT_PROCESSING_TIMER, self.clock.due().unwrap_or(0) as f64);
        if totals.lookup_ms > 0 {
            add_gauge(head, LOOKUP_WAIT_TIME, rate(|times| times.lookup_ms));
        }
    }

    /// The execution has ended: what it has done stays, and nothing goes on any more.
    pub(super) fn end(&mut self, now: Instant) {
        self.earlier.clear();
        sample_slot(&mut [(&mut *self, Duration::ZERO)], now);
        self.meters = Arc::default();
    }
}

/// Keeps the metrics in the order of their names. A metric of the job's code with the same name takes precedence.
fn add_gauge(operator: &mut OperatorMetrics, name: &str, value: f64) {
    if let Err(at) = operator.own.binary_search_by(|metric| metric.name.as_str().cmp(name)) {
        operator.own.insert(at, UserMetric { name: name.to_owned(), kind: MetricKind::Gauge, bits: value.to_bits() });
    }
}

/// The gauge of an operator with keyed state, and its place among the others.
fn disk_reads(operator: &OperatorMetrics) -> Option<(usize, &UserMetric)> {
    operator.own.iter().enumerate().find(|(_, metric)| metric.name == STATE_DISK_READS)
}

#[cfg(test)]
mod tests {
    use perennial_exchange::Counters;

    use super::*;
    use crate::meters::Wait;

    #[test]
    fn rates_are_of_the_last_seconds() {
        let meters = Arc::<TaskMeters>::default();
        let mut samples = Samples::of(Arc::clone(&meters), TaskClock::new());
        let begin = Instant::now();
        for second in 0..20 {
            Counters::add(&meters.counters().records_in, if second < 10 { 1000 } else { 10 });
            sample_slot(&mut [(&mut samples, Duration::ZERO)], begin + Duration::from_secs(second));
        }
        let last = samples.last();
        assert_eq!((last.total.records_in, last.recent.records_in, last.recent_ms), (10_100, 50, 5000));
        samples.end(begin + Duration::from_secs(20));
        let last = samples.last();
        assert_eq!((last.total.records_in, last.recent.records_in, last.recent_ms), (10_100, 0, 0));
    }

    /// 10 records arrive each second. Those of the 11th minute are late.
    #[test]
    fn drops_are_of_the_last_minutes() {
        let meters = Arc::<TaskMeters>::default();
        let window = meters.operator(OperatorId::from_bytes([1; 16]));
        let mut samples = Samples::of(Arc::clone(&meters), TaskClock::new());
        let (begin, mut seen) = (Instant::now(), Vec::new());
        for second in 0..=1000 {
            Counters::add(&meters.counters().records_in, 10);
            window.dropped_late(if (600..660).contains(&second) { 10 } else { 0 });
            sample_slot(&mut [(&mut samples, Duration::ZERO)], begin + Duration::from_secs(second));
            seen.push(
                [RECENT_RECORDS_DROPPED, RECENT_RECORDS_IN].map(|name| samples.last().operators[0].own_value(name)),
            );
        }
        let expected = [[None, None], [Some(600.0), Some(3000.0)], [Some(0.0), Some(3000.0)]];
        assert_eq!([seen[590], seen[700], seen[1000]], expected);
    }

    #[test]
    fn a_task_that_waits_for_its_sink_is_busy_and_says_why() {
        let meters = Arc::<TaskMeters>::default();
        let id = |number| OperatorId::from_bytes([number; 16]);
        let edge = meters.operator(id(1)).output(false);
        meters.operator(id(2)).reads(&edge);
        let mut samples = Samples::of(Arc::clone(&meters), TaskClock::new());
        meters.start();
        // Times before the first one that was measured are not told apart.
        let begin = Instant::now() + Duration::from_secs(10);
        meters.waits(Wait::Sink, begin);
        for second in 0..3 {
            sample_slot(&mut [(&mut samples, Duration::from_secs(second))], begin + Duration::from_secs(second));
        }
        let TaskMetrics { recent, operators, .. } = samples.last();
        assert_eq!((recent.busy_ms, recent.back_pressured_ms, recent.idle_ms), (2000, 0, 0));
        let values = |name| operators.iter().map(|one| one.own_value(name)).collect::<Vec<_>>();
        assert_eq!(values(SINK_WAIT_TIME), [None, Some(1000.0)]);
        assert_eq!(values(CURRENT_CALL_TIME), [Some(2000.0), None]);
        assert_eq!(values(LOOKUP_WAIT_TIME), [None, None]);
    }
}
