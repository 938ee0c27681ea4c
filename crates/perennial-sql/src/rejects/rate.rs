//! Fails a job that rejects too much of its input.
//!
//! Counts and rejected rows arrive through different channels. They match at a barrier and at the end of the input. Between barriers,
//! the rows that were rejected by the previous tick are compared with the rows that have been read by now.

use std::time::Duration;

use perennial::operator::{Operator, OperatorSetup};
use perennial::{
    CheckpointId, Collector, Counter, DataStream, FunctionInitializationContext, FunctionSnapshotContext,
    ProcessFunction, Record, RuntimeContext, SuppressRestarts, UserError,
};
use perennial_sql_planner::session::options::ERRORS_MAX_RATE;
use perennial_types::layout::SQL_REJECTS_UID;
use perennial_types::metrics::REJECTED_ROWS;

use super::{Rejected, Report, Stage};

/// An unbounded job is judged by at least this many recent rows, so that a long good history does not hide a broken input.
const WINDOW_ROWS: u64 = 10_000;

/// Fewer rows count as this many: the first few say little about a stream.
const SAMPLE_ROWS_MIN: u64 = 1000;

/// The same for a bounded job, which is judged once, by all its rows.
const BOUNDED_ROWS_MIN: u64 = 100;

const TICK: Duration = Duration::from_secs(1);

/// Checkpoints contain this name.
const STATE: &str = "counts";

const STAGES: [(Stage, &str); 5] = [
    (Stage::Decoding, "Decoding"),
    (Stage::Expression, "Expression"),
    (Stage::EventTime, "EventTime"),
    (Stage::Late, "Late"),
    (Stage::Sink, "Sink"),
];

#[derive(Debug, thiserror::Error)]
#[error(
    "the job has rejected {rejected} rows while it read {read}, which is more than '{ERRORS_MAX_RATE}' = '{}%'; correct \
     the input or the query, or raise that option{}",
    (max_rate * 1e8).round() / 1e6,
    latest.as_ref().map(|error| format!(". The latest error: {error}")).unwrap_or_default()
)]
struct TooManyRejected {
    rejected: u64,
    read: u64,
    max_rate: f64,
    latest: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Record)]
struct Counts {
    read: u64,
    rejected: u64,
}

/// The counts since the job has had a rejects table, and their values at two earlier moments.
#[derive(Clone, Copy, Debug, Default, Record)]
struct Window {
    total: Counts,
    start: Counts,
    next_start: Counts,
}

impl Window {
    /// The counts of the window if they exceed the rate, given a recent total of rejected rows.
    fn excess(&self, rejected: u64, max_rate: f64, rows_min: u64) -> Option<Counts> {
        let counts = Counts {
            read: self.total.read.saturating_sub(self.start.read),
            rejected: rejected.saturating_sub(self.start.rejected),
        };
        // A join can reject more rows than the job reads.
        let is_exceeded = max_rate < 1.0 && counts.rejected as f64 / counts.read.max(rows_min) as f64 > max_rate;
        is_exceeded.then_some(counts)
    }

    fn slide(&mut self) {
        if self.total.read.saturating_sub(self.next_start.read) >= WINDOW_ROWS {
            self.start = std::mem::replace(&mut self.next_start, self.total);
        }
    }
}

/// Passes on the rejected rows.
pub(super) fn build(reports: &DataStream<Report>, max_rate: f64, is_bounded: bool) -> DataStream<Rejected> {
    let check = RateCheck { max_rate, is_bounded, ..RateCheck::default() };
    let rejected = reports.global().transform(OperatorSetup::new("Rejects").with_tick_interval(TICK), check);
    rejected.uid(&format!("{SQL_REJECTS_UID}rate")).set_parallelism(1).set_max_parallelism(1)
}

#[derive(Clone, Default)]
struct RateCheck {
    max_rate: f64,
    is_bounded: bool,
    window: Window,
    rejected_at_tick: u64,
    latest: Option<String>,
    /// Of all rows that count for the rate.
    counter: Option<Counter>,
    stage_counters: Vec<(Stage, Counter)>,
}

impl RateCheck {
    fn check(&mut self, rejected: u64) -> Result<(), UserError> {
        let rows_min = if self.is_bounded { BOUNDED_ROWS_MIN } else { SAMPLE_ROWS_MIN };
        if let Some(Counts { read, rejected }) = self.window.excess(rejected, self.max_rate, rows_min) {
            let error = TooManyRejected { rejected, read, max_rate: self.max_rate, latest: self.latest.take() };
            return Err(SuppressRestarts::new(error).into());
        }
        self.window.slide();
        Ok(())
    }
}

impl ProcessFunction<Report, Rejected> for RateCheck {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let counter = |suffix: &str| context.metrics().counter(&format!("{REJECTED_ROWS}{suffix}"));
        self.counter = Some(counter(""));
        self.stage_counters = STAGES.map(|(stage, suffix)| (stage, counter(suffix))).into();
        Ok(())
    }

    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        self.window = state.list_state(STATE)?.pop().unwrap_or_default();
        Ok(())
    }

    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        state.list_state(STATE, [self.window]);
        Ok(())
    }

    fn process_element(&mut self, report: Report, out: &mut Collector<'_, Rejected>) -> Result<(), UserError> {
        match report {
            Report::Read(rows) => self.window.total.read += rows,
            Report::Rejected(rejected) => {
                if rejected.is_repetition {
                    out.collect(rejected);
                    return Ok(());
                }
                self.stage_counters.iter().filter(|(stage, _)| *stage == rejected.stage).for_each(|(_, it)| it.inc());
                // Late rows do not fail a job without a rejects table either.
                if rejected.stage != Stage::Late {
                    self.counter.iter().for_each(Counter::inc);
                    self.window.total.rejected += 1;
                    self.latest = Some(rejected.error.clone());
                }
                out.collect(rejected);
            }
        }
        Ok(())
    }
}

impl Operator<Rejected> for RateCheck {
    fn on_tick(&mut self, _: i64, _: &mut Collector<'_, Rejected>) -> Result<(), UserError> {
        let rejected = std::mem::replace(&mut self.rejected_at_tick, self.window.total.rejected);
        if self.is_bounded { Ok(()) } else { self.check(rejected) }
    }

    fn prepare_snapshot(&mut self, _: CheckpointId, _: &mut Collector<'_, Rejected>) -> Result<(), UserError> {
        if self.is_bounded { Ok(()) } else { self.check(self.window.total.rejected) }
    }

    fn finish(&mut self, _: &mut Collector<'_, Rejected>) -> Result<(), UserError> {
        self.check(self.window.total.rejected)
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::encoded;

    use super::*;

    /// The number of the first check that fails. Each comes after so many further rows, and rejected ones among them.
    fn first_failure(max_rate: f64, input: impl IntoIterator<Item = (u64, u64)>) -> Option<usize> {
        let mut check = RateCheck { max_rate, ..RateCheck::default() };
        input.into_iter().position(|(read, rejected)| {
            check.window.total.read += read;
            check.window.total.rejected += rejected;
            check.check(check.window.total.rejected).is_err()
        })
    }

    #[test]
    fn a_small_sample_fails_only_with_as_many_bad_rows_as_a_large_one() {
        assert_eq!(first_failure(0.01, [(1, 1); 20]), Some(10));
        assert_eq!(first_failure(0.0, [(5000, 0), (1, 1)]), Some(1));
        assert_eq!(first_failure(1.0, [(5000, 9000)]), None);
    }

    #[test]
    fn a_steady_rate_passes_up_to_the_limit() {
        assert_eq!(first_failure(0.01, [(700, 7); 100]), None);
        assert_eq!(first_failure(0.01, [(700, 8); 100]), Some(1));
    }

    #[test]
    fn a_good_history_does_not_hide_a_broken_input() {
        let failure = first_failure(0.1, [(1000, 0); 1000].into_iter().chain([(100, 100); 100])).unwrap();
        assert!((1010..1025).contains(&failure), "{failure}");
    }

    #[test]
    fn the_counts_keep_their_bytes() {
        let [total, start, next_start] = [1, 3, 5].map(|read| Counts { read, rejected: read + 1 });
        assert_eq!(encoded(&Window { total, start, next_start }), [1u64, 2, 3, 4, 5, 6].map(u64::to_le_bytes).concat());
    }
}
