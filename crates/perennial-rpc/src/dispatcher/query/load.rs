//! How hard tasks work.

use std::collections::BTreeMap;

use perennial_types::metrics::{NO_WATERMARK, STATE_DISK_BYTES, STATE_MEMORY_BYTES};
use perennial_types::{BadRecordCounts, ExecutionState, MetricValue, OperatorId, TaskMetrics};
use serde::{Deserialize, Serialize};

use crate::dispatcher::ExecutionSummary;

/// What executions do, all of them together.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Load {
    /// Largest share of its time that one works, 0 to 1.
    pub busy: f64,
    /// Largest share of its time that one waits for room downstream.
    pub back_pressured: f64,
    /// Records per second that they read.
    pub rate_in: f64,
    /// Records per second that they write.
    pub rate_out: f64,
    /// Records that they have read since their start.
    pub total_in: u64,
    /// Records that they have written.
    pub total_out: u64,
    /// How far the event time of the last one is; `None` while one has none.
    pub watermark: Option<i64>,
    /// How many are in each state.
    pub states: BTreeMap<ExecutionState, u32>,
    /// How large the keyed state is, of the operators that have some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keyed: BTreeMap<OperatorId, StateSize>,
    /// Their bad records since their start.
    #[serde(default, skip_serializing_if = "BadRecordCounts::is_empty")]
    pub bad_records: BadRecordCounts,
}

/// Where the keyed state of an operator is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateSize {
    /// Estimated bytes in memory.
    pub memory_bytes: u64,
    /// Bytes of its files on the local disks.
    pub disk_bytes: u64,
}

impl Load {
    /// What these executions do.
    pub(super) fn of(executions: &[ExecutionSummary]) -> Self {
        let mut load = Self::default();
        executions.iter().for_each(|execution| load.add(execution.state, &execution.metrics));
        load
    }

    /// Adds one execution.
    pub(super) fn add(&mut self, state: ExecutionState, metrics: &TaskMetrics) {
        let TaskMetrics { total, recent, recent_ms, .. } = metrics;
        let share = |ms: u64| MetricValue::share(ms.min(*recent_ms), *recent_ms).as_f64();
        let rate = |records: u64| MetricValue::per_second(records, *recent_ms).as_f64();
        self.busy = self.busy.max(share(recent.busy_ms));
        self.back_pressured = self.back_pressured.max(share(recent.back_pressured_ms));
        self.rate_in += rate(recent.records_in);
        self.rate_out += rate(recent.records_out);
        self.total_in = self.total_in.saturating_add(total.records_in);
        self.total_out = self.total_out.saturating_add(total.records_out);
        self.bad_records = self.bad_records + metrics.bad_records();
        let watermark = watermark(metrics);
        self.watermark = if self.states.is_empty() { watermark } else { self.watermark.min(watermark) };
        *self.states.entry(state).or_default() += 1;
        for operator in metrics.operators.iter() {
            let bytes = |name| operator.own_value(name).map(|bytes| bytes as u64);
            if let (Some(memory), Some(disk)) = (bytes(STATE_MEMORY_BYTES), bytes(STATE_DISK_BYTES)) {
                let size = self.keyed.entry(operator.operator).or_default();
                size.memory_bytes = size.memory_bytes.saturating_add(memory);
                size.disk_bytes = size.disk_bytes.saturating_add(disk);
            }
        }
    }
}

/// How far the event time of a task is: that of its output, which a source has too.
fn watermark(metrics: &TaskMetrics) -> Option<i64> {
    [metrics.input_watermark, metrics.output_watermark].into_iter().find(|watermark| *watermark != NO_WATERMARK)
}

#[cfg(test)]
mod tests {
    use perennial_types::TaskCounts;

    use super::*;

    #[test]
    fn together_they_are_as_busy_as_the_busiest_and_as_late_as_the_last() {
        let metrics = |busy_ms, input_watermark| TaskMetrics {
            recent_ms: 2000,
            recent: TaskCounts { busy_ms, records_in: 100, ..TaskCounts::default() },
            input_watermark,
            ..TaskMetrics::default()
        };
        let mut load = Load::default();
        load.add(ExecutionState::Running, &metrics(500, 7));
        load.add(ExecutionState::Running, &metrics(1500, 5));
        assert_eq!((load.busy, load.rate_in, load.watermark), (0.75, 100.0, Some(5)));
        load.add(ExecutionState::Running, &metrics(0, NO_WATERMARK));
        assert_eq!(load.watermark, None, "one has none yet");
    }
}
