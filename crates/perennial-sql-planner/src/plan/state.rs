//! What each step keeps, by which key, and for how long.

use super::explain::duration;
use super::exprs;
use crate::calls::{AggregateCall, AggregateFunction, Frame};
use crate::physical::{Join, JoinStrategy, Operator, Plan, Source, Step, Time};
use crate::table::Changes;

const UNTIL_WINDOW_ENDS: &str = "until the window ends";

impl Plan {
    /// The state of a step in words, or nothing if it keeps none that `EXPLAIN` should show.
    pub fn state(&self, step: usize) -> Option<String> {
        let step = self.steps.get(step)?;
        if matches!(step.operator, Operator::Source(_)) {
            return Some("read positions".to_owned());
        }
        let keys = self.key_names(step);
        let place = if keys.is_empty() { "in one subtask".to_owned() } else { format!("by {keys}") };
        Some(format!("{}; {place}; kept {}", self.contents(step)?, self.retention(step)))
    }

    /// What is likely to become a problem when the job runs for long.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for step in &self.steps {
            let Operator::Join(Join { strategy: JoinStrategy::Regular, keys, .. }) = &step.operator else { continue };
            let uid = &step.uid;
            if self.settings.state_ttl.is_none() {
                warnings
                    .push(format!("`{uid}` keeps both inputs forever: set 'table.exec.state.ttl', or add time bounds"));
            }
            if keys.is_empty() {
                warnings.push(format!("`{uid}` has no equality to partition by, so one subtask compares all pairs"));
            }
        }
        let assigns_by_clock =
            |step: &Step| matches!(&step.operator, Operator::AssignWindows(assign) if assign.time == Time::Processing);
        if self.steps.iter().any(assigns_by_clock) && self.settings.state_ttl.is_none() {
            let warning = "only a GROUP BY directly above a processing-time window frees its state when the window ends: \
                           for other uses, set 'table.exec.state.ttl' or use event time";
            warnings.push(warning.to_owned());
        }
        warnings.extend(self.steps.iter().filter_map(|step| self.idleness_warning(step)));
        warnings
    }

    /// A subtask without a file is not idle by itself: the next file could have earlier rows, which would then be late.
    fn idleness_warning(&self, step: &Step) -> Option<String> {
        let Operator::Source(Source { table, .. }) = &step.operator else { return None };
        let has_timeout = self.settings.idle_timeout.is_some_and(|timeout| !timeout.is_zero())
            || table.option("scan.watermark.idle-timeout").is_some();
        let is_serial = step.changes != Changes::InsertOnly
            || table.option("scan.parallelism").is_some_and(|option| option.value == "1");
        let is_monitored = table.option("source.monitor-interval").is_some();
        (is_monitored && table.watermark.is_some() && !has_timeout && !is_serial).then(|| {
            format!(
                "at a parallelism above 1, the watermark of `{}` stops while a subtask gets no file: set 'table.exec.source.idle-timeout'",
                table.name
            )
        })
    }

    /// The columns by which a step's first input is partitioned.
    pub(super) fn key_names(&self, step: &Step) -> String {
        let keys = match &step.operator {
            Operator::Normalize(keys) | Operator::Materialize(keys) => keys,
            Operator::Aggregate(aggregate) => &aggregate.keys,
            Operator::WindowAggregate(window) => &window.aggregate.keys,
            Operator::Over(over) => &over.partition,
            Operator::Deduplicate(rows) => &rows.keys,
            Operator::TopN(top) => &top.partition,
            Operator::Join(join) => &join.keys.iter().map(|key| key.left).collect(),
            _ => &Vec::new(),
        };
        exprs::names(self.input_columns(step, 0), keys)
    }

    fn contents(&self, step: &Step) -> Option<&'static str> {
        let retracts = self.steps.get(*step.inputs.first()?)?.changes != Changes::InsertOnly;
        Some(match &step.operator {
            Operator::Normalize(_) => "the last row",
            Operator::Aggregate(aggregate) => accumulators(&aggregate.calls, retracts),
            Operator::WindowAggregate(window) => accumulators(&window.aggregate.calls, retracts),
            Operator::Over(over) => match over.frame {
                Frame::Rows(None) | Frame::Range(None) => accumulators(&over.calls, false),
                _ => "the rows of the frame",
            },
            Operator::Deduplicate(rows) if rows.keep_last => "the last row",
            Operator::Deduplicate(rows) if rows.time == Time::Processing => "a flag",
            Operator::Deduplicate(_) => "the first row until the watermark passes it, then a flag",
            Operator::TopN(top) if top.order.is_empty() && !retracts => "a row count",
            Operator::TopN(_) if !retracts => "the rows up to the last rank",
            Operator::TopN(_) | Operator::TemporalSort(_) | Operator::Materialize(_) => "all rows",
            Operator::Join(Join { strategy: JoinStrategy::Temporal(..), .. }) => {
                "left rows and versions of the right row"
            }
            Operator::Join(_) => "all rows of both inputs",
            _ => return None,
        })
    }

    fn retention(&self, step: &Step) -> String {
        let by_ttl = match self.settings.state_ttl {
            Some(ttl) => {
                format!("for {} after the last write", duration(ttl.as_millis().try_into().unwrap_or(i64::MAX)))
            }
            None => "forever".to_owned(),
        };
        match &step.operator {
            Operator::WindowAggregate(_) => UNTIL_WINDOW_ENDS.to_owned(),
            Operator::TopN(top) if top.window.is_some() => UNTIL_WINDOW_ENDS.to_owned(),
            Operator::TopN(top) if top.partition.is_empty() && step.changes == Changes::InsertOnly => {
                "forever".to_owned()
            }
            Operator::TemporalSort(_) => "until the watermark passes them".to_owned(),
            Operator::Over(over) => match over.frame {
                Frame::Range(Some(millis)) => format!("for {}", duration(millis)),
                _ => by_ttl,
            },
            Operator::Join(join) => match join.strategy {
                JoinStrategy::Regular => by_ttl,
                JoinStrategy::Interval(..) => "until time has passed their bounds".to_owned(),
                JoinStrategy::Window(..) => UNTIL_WINDOW_ENDS.to_owned(),
                JoinStrategy::Temporal(..) => format!("until the watermark passes them, the latest version {by_ttl}"),
            },
            _ => by_ttl,
        }
    }
}

fn accumulators(calls: &[AggregateCall], retracts: bool) -> &'static str {
    use AggregateFunction::{Collect, FirstValue, LastValue, ListAgg, Max, Min};
    let keeps_values = |call: &AggregateCall| match call.function {
        Collect | ListAgg(_) => true,
        Min | Max | FirstValue | LastValue => retracts,
        _ => call.distinct,
    };
    match calls {
        [] => "a row count",
        _ if calls.iter().any(keeps_values) => "accumulators and the aggregated values",
        _ => "accumulators",
    }
}
