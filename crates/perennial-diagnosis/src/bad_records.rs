//! Records that a job has dropped, skipped or rejected, and timestamps that it has ignored.

use perennial_types::metrics::{
    DROP_WINDOW_MS, LATE_UPDATES, OperatorMetrics, RECENT_RECORDS_DROPPED, RECENT_RECORDS_IN,
};
use perennial_types::{BadRecordCounts, utc};

use super::event_time::{is_ahead, is_time};
use super::tasks::{Task, Vertex, own};
use super::{Cause, new_cause, quoted};

/// An operator that drops this share of its recent input has a fault, and not just a few bad records.
const SHARE_MAX: f64 = 0.25;

/// A share of fewer dropped records may be chance.
const DROPPED_MIN: f64 = 20.0;

/// One operator over all its subtasks, including those that have ended.
pub(super) struct OperatorDrops {
    pub(super) name: String,
    pub(super) counts: BadRecordCounts,
    records_in: u64,
    late_updates: u64,
    /// The highest watermark of its subtasks.
    watermark: Option<i64>,
    /// Records that it has dropped in the last [`DROP_WINDOW_MS`].
    pub(super) recent_dropped: f64,
    /// The input that these records were part of.
    recent_input: f64,
}

impl OperatorDrops {
    /// The operators of a job that have had bad records.
    pub(super) fn all(vertices: &[Vertex<'_>]) -> Vec<Self> {
        let sources = vertices.iter().filter(|vertex| vertex.is_source()).flat_map(|vertex| &vertex.tasks);
        let heads = sources.filter_map(|task| Some(recent(task, task.metrics().operators.first()?).1));
        let job_input: f64 = heads.sum();
        let mut all = Vec::new();
        for (vertex, about) in vertices.iter().flat_map(|vertex| vertex.chain().iter().map(move |it| (vertex, it))) {
            let subtasks = || vertex.operators_with_ended().filter(|one| one.operator == about.id);
            let counts: BadRecordCounts = subtasks().map(OperatorMetrics::bad_records).sum();
            if counts.is_empty() {
                continue;
            }
            let running = vertex.tasks.iter().filter_map(|task| {
                Some(recent(task, task.metrics().operators.iter().find(|one| one.operator == about.id)?))
            });
            let (recent_dropped, input) = running.fold((0.0, 0.0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
            all.push(Self {
                name: quoted(&about.name),
                counts,
                records_in: subtasks().map(|one| one.records_in).fold(0, u64::saturating_add),
                late_updates: subtasks().map(|one| own(one, LATE_UPDATES)).sum::<f64>() as u64,
                watermark: subtasks().map(|one| one.input_watermark).filter(|time| is_time(*time)).max(),
                recent_dropped,
                // The operator of the rejects table receives the bad rows of the whole job.
                recent_input: if counts.rejected > 0 { job_input } else { input },
            });
        }
        all
    }

    /// The share of its recent input that it has dropped, 0 to 1.
    pub(super) fn recent_share(&self) -> f64 {
        // A window counts each row of a combined record.
        self.recent_dropped / self.recent_input.max(self.recent_dropped).max(1.0)
    }

    pub(super) fn drops_much(&self) -> bool {
        self.recent_dropped >= DROPPED_MIN && self.recent_share() >= SHARE_MAX
    }
}

/// The dropped records and the input of a subtask's operator in the last [`DROP_WINDOW_MS`]. An operator reports them once it has
/// dropped a record. Without a report, the averages since the task's start stand in.
pub(super) fn recent(task: &Task<'_>, operator: &OperatorMetrics) -> (f64, f64) {
    let reported = operator.own_value(RECENT_RECORDS_DROPPED).zip(operator.own_value(RECENT_RECORDS_IN));
    reported.unwrap_or_else(|| {
        let part = DROP_WINDOW_MS as f64 / task.age_ms().max(DROP_WINDOW_MS) as f64;
        let input = operator.records_in.saturating_add(operator.records_in_errors);
        (operator.bad_records().dropped() as f64 * part, input as f64 * part)
    })
}

/// A cause for each kind of bad record but the late ones. It names the operator that has the most.
pub(super) fn causes(operators: &[OperatorDrops], is_sql: bool) -> Vec<Cause> {
    let cause = |kind, count: fn(&BadRecordCounts) -> u64, sentence: fn(&str, u64) -> String, next: &str| {
        let operator = most(operators, count)?;
        Some(new_cause(kind, sentence(&operator.name, count(&operator.counts)), next))
    };
    let unreadable = if is_sql {
        "Check the table's format and columns. To see the rows and their errors, replace `ignore-parse-errors` with \
         `SET 'table.exec.errors.table' = 'TABLE'`."
    } else {
        "Check the source's format. To see the records and their errors, read them as a stream instead of skipping them."
    };
    [
        cause(
            "unreadable-records",
            |counts| counts.unreadable,
            |name, count| format!("{name} could not read {}.", records(count)),
            unreadable,
        ),
        cause(
            "rejected-records",
            |counts| counts.rejected,
            |_, count| format!("The job has written {} to its rejects table.", records(count)),
            "The table that `table.exec.errors.table` names has each row with its error.",
        ),
        cause(
            "unwritable-records",
            |counts| counts.unwritable,
            |name, count| format!("{name} has skipped {} that its server refused.", records(count)),
            "The TaskManager's log shows the errors: `perennial log tail NAME`.",
        ),
        cause(
            "future-timestamps",
            |counts| counts.future,
            |name, count| {
                format!("{name} has seen {} too far in the future to advance the watermark.", records(count))
            },
            "Correct the producer's clock or the unit of the timestamps. If such times are intended, raise \
             `pipeline.watermark.max-future-skew`.",
        ),
        cause(
            "invalid-fields",
            |counts| counts.invalid_fields,
            |_, count| format!("`ignore-parse-errors` has read invalid fields as null: {count} so far."),
            "Check the types of the table's columns. The TaskManager's log names such fields: `perennial log tail NAME`.",
        ),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Records that came too late for their windows.
pub(super) fn late(operators: &[OperatorDrops], is_sql: bool, now_ms: u64) -> Option<Cause> {
    let operator @ OperatorDrops { name, counts, records_in, .. } = most(operators, |counts| counts.late)?;
    let (dropped, all) = (counts.late, counts.late.max(*records_in));
    let cause = format!(
        "{name} has dropped {dropped} of {all} records: they arrived after the watermark had passed their window."
    );
    Some(new_cause("late-records", cause, late_advice(operator, is_sql, now_ms)))
}

fn late_advice(operator: &OperatorDrops, is_sql: bool, now_ms: u64) -> String {
    // A wrong time zone also puts the watermark ahead of the clock, but all records with it, so few of them are late.
    let ahead = operator.watermark.filter(|time| is_ahead(*time, now_ms) && operator.recent_share() > 0.5);
    if let Some(watermark) = ahead {
        return format!(
            "A timestamp in the future has moved the watermark to {}. Filter out or correct such timestamps, or lower \
             `pipeline.watermark.max-future-skew`, and deploy the job again.",
            utc(watermark)
        );
    }
    if operator.late_updates > operator.counts.late / 2 {
        return "Most of them are updates or deletions of rows whose window has closed. To follow changes of any age, \
            replace the window with a plain aggregate, such as `GROUP BY FLOOR(ts TO HOUR)`."
            .to_owned();
    }
    let delay = if is_sql {
        "increase the delay in the table's WATERMARK clause, such as `WATERMARK FOR ts AS ts - INTERVAL '1' MINUTE`"
    } else {
        "allow more out-of-orderness with `for_bounded_out_of_orderness`, and assign timestamps right after the source"
    };
    let watermark = operator.watermark.map(|time| format!(", which is at {}", utc(time))).unwrap_or_default();
    format!(
        "If they are only a little older than the watermark{watermark}: {delay}. Otherwise check the order of the input."
    )
}

fn most(operators: &[OperatorDrops], count: fn(&BadRecordCounts) -> u64) -> Option<&OperatorDrops> {
    operators.iter().filter(|one| count(&one.counts) > 0).max_by_key(|one| count(&one.counts))
}

fn records(count: u64) -> String {
    format!("{count} record{}", if count == 1 { "" } else { "s" })
}
