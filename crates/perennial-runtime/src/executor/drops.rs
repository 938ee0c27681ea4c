//! How many records the operators of a task have dropped in the last minutes.
//!
//! The executor keeps this history, so a new leader can judge a job at once.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use perennial_types::OperatorId;
use perennial_types::metrics::{DROP_WINDOW_MS, OperatorMetrics};

const WINDOW: Duration = Duration::from_millis(DROP_WINDOW_MS);

/// The window advances in steps of this length.
const STEP: Duration = Duration::from_secs(10);

/// Records of one operator.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Drops {
    pub(super) input: u64,
    pub(super) dropped: u64,
}

impl Drops {
    fn total(operator: &OperatorMetrics) -> Self {
        let input = operator.records_in.saturating_add(operator.records_in_errors);
        Self { input, dropped: operator.bad_records().dropped() }
    }
}

#[derive(Default)]
pub(super) struct DropHistory {
    /// The totals at the start of the window; empty while the task is younger than the window.
    baseline: Vec<(OperatorId, Drops)>,
    /// Later totals, oldest first.
    steps: VecDeque<(Instant, Vec<(OperatorId, Drops)>)>,
}

impl DropHistory {
    pub(super) fn record(&mut self, operators: &[OperatorMetrics], now: Instant) {
        if self.steps.back().is_none_or(|(at, _)| now.saturating_duration_since(*at) >= STEP) {
            self.steps.push_back((now, operators.iter().map(|one| (one.operator, Drops::total(one))).collect()));
        }
        while self.steps.front().is_some_and(|(at, _)| now.saturating_duration_since(*at) >= WINDOW) {
            self.baseline = self.steps.pop_front().map(|(_, totals)| totals).unwrap_or_default();
        }
    }

    /// The records within the window; `None` if the operator has never dropped one.
    pub(super) fn recent(&self, operator: &OperatorMetrics) -> Option<Drops> {
        let total = Some(Drops::total(operator)).filter(|total| total.dropped > 0)?;
        let baseline = self.baseline.iter().find(|(id, _)| *id == operator.operator);
        let Drops { input, dropped } = baseline.map(|(_, drops)| *drops).unwrap_or_default();
        Some(Drops { input: total.input.saturating_sub(input), dropped: total.dropped.saturating_sub(dropped) })
    }
}
