//! Exactly once: the committed lines are the expected ones, each as often.

use std::collections::HashMap;
use std::fmt::Write;

use perennial_cluster::Difference;
use perennial_examples::running_sums::number_of;
use perennial_examples::verified_graph::upserts;

use super::timeline::Transaction;
use super::{Finding, Outcome, Timeline, at, changelog};
use crate::evidence::{Evidence, Part, What};
use crate::parts::KEYS;

/// Returns the findings, and a diagnosis of the first that is violated.
pub(super) fn check(evidence: &Evidence, timeline: &Timeline<'_>) -> (Vec<Finding>, Vec<String>) {
    let comparison = evidence.run.comparison;
    let mut findings = Vec::new();
    let mut diagnosis = Vec::new();
    let checked = evidence.events.iter().find_map(|event| match &event.what {
        What::Checked { rejection } => Some((rejection, results_of(evidence, timeline))),
        _ => None,
    });
    if let Some((rejection, output)) = &checked {
        let witness = rejection.as_ref().map(|text| {
            format!(
                "the script given with --check rejects the \
            results: {text}"
            )
        });
        findings.push(Finding::new("--check accepts the results", output.lines().count(), "result", witness));
    } else if let Some(expected) = &evidence.expected {
        let reference = comparison.with(expected);
        let difference = reference.difference(committed(evidence, timeline));
        findings.push(results(&comparison.rule("result", "committed"), &difference, evidence, timeline));
        diagnosis.extend(difference.surplus.map(|(_, first, _)| preceding_fault(first, timeline)));
        diagnosis.extend(cause_in_job(&difference).filter(|_| evidence.run.has_user_job && !evidence.run.is_sql));
        diagnosis.extend(cause_in_script(&difference).filter(|_| evidence.run.is_sql));
    }
    findings.extend(evidence.parts.as_deref().map(|all| parts(all, evidence.scenario.file.load.parallelism.into())));
    findings.extend(length_of_parts(evidence));
    findings.extend(upsert_table(evidence).into_iter().flatten());
    // A job with its own check may not be deterministic, so its sink must have the results of this very run.
    let output = checked.map(|(_, output)| output);
    let expected = evidence.sink_expected.as_ref().or(output.as_ref()).or(evidence.expected.as_ref());
    if let Some((lines, expected)) = evidence.sink.as_ref().zip(expected) {
        let reference = comparison.with(expected);
        let difference = reference.difference([((), lines.as_str())]);
        if findings.iter().all(|finding| finding.outcome == Outcome::Holds) {
            diagnosis.extend(cause_in_sink(&difference, evidence));
        }
        let rule = comparison.rule("line", "in the sink");
        findings.push(finding(&rule, &difference, |()| "in the sink".to_owned(), |_| " by the sink".to_owned()));
    }
    (findings, diagnosis)
}

/// The committed results, each with its transaction.
fn committed<'a>(evidence: &Evidence, timeline: &'a Timeline<'a>) -> Vec<(&'a Transaction<'a>, &'a str)> {
    let pieces = timeline.committed().map(|(_, transaction)| (transaction, transaction.lines));
    if evidence.run.is_sql { changelog::apply(pieces) } else { pieces.collect() }
}

/// The committed results, in order.
pub(crate) fn results_of(evidence: &Evidence, timeline: &Timeline<'_>) -> String {
    committed(evidence, timeline).into_iter().map(|(_, lines)| lines).collect()
}

/// Faults that hit no task cannot change a result.
fn preceding_fault(wrong: &Transaction<'_>, timeline: &Timeline<'_>) -> String {
    match timeline.faults.iter().rfind(|fault| fault.explains_until_us > 0 && fault.from_us <= wrong.prepared_us) {
        Some(fault) => {
            format!(
                "the last fault that hit a task before the first wrong or duplicate result: \
                {}, at {}",
                fault.text,
                at(fault.from_us)
            )
        }
        None => "no fault had hit a task before the first wrong or duplicate result".to_owned(),
    }
}

fn cause_in_job<P>(difference: &Difference<'_, P>) -> Option<String> {
    let cause = match (difference.lost, difference.doubled, difference.foreign) {
        (0, 0, 0) => return None,
        (0, _, 0) => "a source restores an offset that is too early, or deduplication state is not checkpointed",
        (_, 0, 0) => {
            "a source restores an offset that is too late, or a buffer or filter has state outside checkpoints"
        }
        _ => {
            "the job keeps state outside checkpoints (in a plain field or a static variable), or computes a key or \
             result that is not deterministic"
        }
    };
    Some(format!("likely cause: {cause}"))
}

fn cause_in_script<P>(difference: &Difference<'_, P>) -> Option<String> {
    let cause =
        "likely cause: the input changed, or the query depends on timing (late rows, processing time, state TTL)";
    (difference.lost + difference.doubled + difference.foreign > 0).then(|| cause.to_owned())
}

fn cause_in_sink(difference: &Difference<'_, ()>, evidence: &Evidence) -> Option<String> {
    let is_copy = evidence.run.is_sql && !evidence.run.flags.iter().any(|flag| flag == "--committed");
    let cause = match (difference.lost, difference.doubled, difference.foreign) {
        (0, 0, 0) => return None,
        (0, 1.., 0) if evidence.run.is_sql => {
            "the sink is at-least-once; set 'sink.delivery-guarantee' = 'exactly-once', or accept duplicates with --at-least-once"
        }
        _ if is_copy => "the sink is not exactly-once, or the last row of a key depends on the order of the input",
        (_, _, 1..) if evidence.run.is_sql => {
            "the script given with --committed must print each row as comma-separated columns"
        }
        (_, _, 1..) => {
            "the script given with --committed prints a different format than the job's output lines, or the sink \
             has partial writes"
        }
        (_, 1.., 0) => "the sink publishes before the commit, or its commit is not idempotent",
        _ => "the sink does not make its data durable at a checkpoint, or drops restored transactions",
    };
    Some(format!("likely cause: {cause}"))
}

fn finding<P: Copy>(
    rule: &str,
    difference: &Difference<'_, P>,
    place: impl Fn(P) -> String,
    fate: impl Fn(&str) -> String,
) -> Finding {
    Finding::new(rule, difference.expected, "result", difference.witness(place, fate))
        .with_detail(&format!(": {difference}"))
}

fn results(
    rule: &str,
    difference: &Difference<'_, &Transaction<'_>>,
    evidence: &Evidence,
    timeline: &Timeline<'_>,
) -> Finding {
    let place = |of: &Transaction<'_>| {
        let (task, when) = (of.task, at(of.committed_us.unwrap_or(of.prepared_us)));
        format!("in checkpoint {} of sink subtask {}, attempt {}, at {when}", of.checkpoint, task.subtask, task.attempt)
    };
    let fate = |line: &str| {
        // The row of a SQL job may also have been committed, and then retracted.
        if evidence.run.is_sql {
            return String::new();
        }
        let mut prepared = timeline.transactions.iter().filter(|transaction| transaction.committed_us.is_none());
        let last = prepared.rfind(|transaction| transaction.lines.lines().any(|one| one == line));
        last.map_or(": no sink pre-committed this result".to_owned(), |last| {
            format!(": this result was pre-committed {}, and never committed", place(last))
        })
    };
    finding(rule, difference, place, fate)
}

fn upsert_table(evidence: &Evidence) -> Option<[Finding; 2]> {
    let (records, rows) = evidence.events.iter().find_map(|event| match &event.what {
        What::UpsertTable { records, rows } => Some((*records, rows)),
        _ => None,
    })?;
    let line = |(key, value): upserts::Row| format!("{key},{value}\n");
    let expected = String::from_iter(upserts::expected(records).map(line));
    let actual = String::from_iter(rows.iter().copied().map(line));
    let difference = Difference::of(&expected, [((), actual.as_str())]);
    let rule = "the upsert table has the last value of each key";
    // The final table misses an overwrite that a later update has repaired.
    let stale = evidence.events.iter().find_map(|event| {
        let What::StaleUpsert { key } = event.what else { return None };
        Some(format!("at {} a replaced attempt overwrote its successor's value of key {key}", at(event.us)))
    });
    Some([
        finding(rule, &difference, |()| "in the upsert table".to_owned(), |_| " by the upsert sink".to_owned()),
        Finding::new("no replaced attempt overwrites its successor", rows.len(), "key", stale),
    ])
}

fn length_of_parts(evidence: &Evidence) -> Option<Finding> {
    let lines: usize = evidence.parts.as_ref()?.iter().map(|part| part.lines.lines().count()).sum();
    let records = evidence
        .events
        .iter()
        .find_map(|event| if let What::FilesInput(records) = event.what { Some(records) } else { None })?;
    let witness =
        (lines as u64 != records).then(|| format!("the output files have {lines} lines for {records} input records"));
    Some(Finding::new("the output files have one line per input record", lines, "line", witness))
}

/// The job with the file sink is stopped somewhere. So each subtask of its source is expected up to the highest number that a line shows.
fn parts(parts: &[Part], parallelism: u64) -> Finding {
    let lines = || parts.iter().flat_map(|part| part.lines.lines());
    // A wrong line must not make the loop below endless.
    let most = lines().count() as u64 * parallelism + 2 * KEYS;
    let mut ends = HashMap::<u64, u64>::new();
    for line in lines() {
        let mut numbers = line.split(',').map(str::parse::<u64>);
        if let (Some(Ok(key)), Some(Ok(count @ 1..))) = (numbers.next(), numbers.next()) {
            let end = ends.entry(key % parallelism).or_default();
            *end = (count - 1).saturating_mul(KEYS).saturating_add(key).saturating_add(1).min(most).max(*end);
        }
    }
    let mut expected = String::new();
    for key in 0..KEYS {
        let (end, mut sum) = (ends.get(&(key % parallelism)).copied().unwrap_or_default(), 0_u64);
        for (count, number) in (1_u64..).zip((key..end).step_by(KEYS as usize)) {
            sum = sum.wrapping_add(number_of(number));
            _ = writeln!(expected, "{key},{count},{sum}");
        }
    }
    let difference = Difference::of(&expected, parts.iter().map(|part| (&part.name, part.lines.as_str())));
    finding("each line is in the files exactly once", &difference, |name| format!("in {name}"), |_| String::new())
}
