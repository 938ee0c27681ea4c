//! The job goes on: checkpoints never go back, follow each change of leader, and faults of JobManagers touch no task.

use std::collections::{BTreeMap, BTreeSet};

use perennial::testing::wire::End;
use perennial_types::JobStatus;

use super::{Finding, Timeline, at};
use crate::evidence::{Evidence, What};
use crate::wording::counted;

/// Time without any fault in which a checkpoint has to follow a change of leader.
const RECOVERY_US: u64 = 30_000_000;

/// `is_whole` says that the run has come to its end.
pub(super) fn findings(evidence: &Evidence, timeline: &Timeline<'_>, is_whole: bool) -> impl Iterator<Item = Finding> {
    let progress = (is_whole && timeline.elections().next().is_some()).then(|| progress(evidence, timeline));
    [never_back(timeline), untouched(evidence, timeline)].into_iter().chain(progress)
}

fn never_back(timeline: &Timeline<'_>) -> Finding {
    // Checkpoint 0 stands for the end of the input.
    let committed = || timeline.committed().filter(|(_, transaction)| transaction.checkpoint > 0);
    let mut newest = BTreeMap::new();
    let falls = committed().find_map(|(us, transaction)| {
        let (task, checkpoint) = (transaction.task, transaction.checkpoint);
        // A task that was replaced may commit beside its successor, which commits the same transactions in the same order.
        let before =
            newest.insert((&task.operator, task.subtask), checkpoint).filter(|before| *before >= checkpoint)?;
        Some(format!(
            "at {} sink subtask {} commits checkpoint {checkpoint} after checkpoint {before}, which is out of order",
            at(us),
            task.subtask
        ))
    });
    let mut attempts = BTreeMap::new();
    let mut sinks = timeline.tasks.iter().filter(|(_, task)| task.end == End::Sink);
    let goes_back = sinks.find_map(|(opened_us, task)| {
        let highest = attempts.entry((&task.job, &task.operator, task.subtask)).or_insert(task.attempt);
        // An attempt that was replaced before it connected commits nothing new.
        (task.attempt >= *highest).then(|| *highest = task.attempt)?;
        let before =
            committed().take_while(|(us, _)| us < opened_us).map(|(_, transaction)| transaction.checkpoint).max()?;
        let from = task.restored.map_or("nothing".to_owned(), |restored| format!("checkpoint {restored}"));
        let text =
            format!("at {} a sink resumes from {from}, although checkpoint {before} is committed", at(*opened_us));
        (task.restored.unwrap_or_default() < before).then_some(text)
    });
    let count = committed().map(|(_, transaction)| transaction.checkpoint).collect::<BTreeSet<_>>().len();
    Finding::new(
        "checkpoint numbers increase, and each restart restores the latest checkpoint",
        count,
        "checkpoint",
        goes_back.or(falls),
    )
}

fn untouched(evidence: &Evidence, timeline: &Timeline<'_>) -> Finding {
    let is_explained =
        |us: u64| timeline.faults.iter().any(|fault| (fault.from_us..fault.explains_until_us).contains(&us));
    let after =
        |us: u64| timeline.faults.iter().rfind(|fault| fault.from_us <= us).map_or("no fault", |fault| fault.text);
    let mut placements = BTreeMap::new();
    let moved = evidence.events.iter().filter(|event| event.us < timeline.until_us).find_map(|event| {
        let What::Job { job, status: JobStatus::Running, placement, .. } = &event.what else { return None };
        let before =
            placements.insert(job, placement).filter(|_| event.us >= timeline.from_us && !is_explained(event.us))?;
        let changed = placement.iter().find(|task| !before.contains(task))?;
        Some(format!(
            "at {} a task was redeployed after {}, although tasks should have kept running: \
            {changed}",
            at(event.us),
            after(event.us)
        ))
    });
    // The autoscaler replaces tasks without a fault. Its rescales do not count as restarts, so those are still checked.
    let is_fixed = !(evidence.run.is_autoscaled || evidence.scenario.is_autoscaled());
    let moved = moved.filter(|_| is_fixed);
    let opened = timeline.tasks.iter().map(|(us, _)| *us).filter(|_| is_fixed);
    let mut anew =
        timeline.restarts.iter().copied().chain(opened).filter(|us| *us >= timeline.from_us && !is_explained(*us));
    let restarted = anew.next().map(|us| {
        format!(
            "at {} the job restarts after {}, although its tasks should have \
        kept running",
            at(us),
            after(us)
        )
    });
    let restarts = format!(", {}", counted(timeline.restarts.len(), "restart"));
    Finding::new("tasks restart only after a fault on a task", timeline.faults.len(), "fault", restarted.or(moved))
        .with_detail(&restarts)
}

fn progress(evidence: &Evidence, timeline: &Timeline<'_>) -> Finding {
    // A user's job or a window may have rare results. Its empty transactions show that checkpoints complete.
    let has_rare_results = evidence.may_have_rare_results();
    let outputs: Vec<_> = timeline.committed().filter(|(_, it)| has_rare_results || !it.lines.is_empty()).collect();
    let witness = timeline.elections().find_map(|reign| {
        let later = outputs.get(outputs.partition_point(|(us, _)| *us < reign.from_us)..).unwrap_or_default();
        let next_us = later.iter().find(|(_, transaction)| transaction.prepared_us >= reign.from_us).map(|(us, _)| *us);
        let before = |next_us: u64| timeline.faults.iter().filter(move |fault| fault.from_us < next_us);
        let calm_from = |next_us| before(next_us).map(|fault| fault.until_us).fold(reign.from_us, u64::max);
        let is_in_time = next_us.is_some_and(|next_us| next_us <= calm_from(next_us) + RECOVERY_US);
        (!is_in_time).then(|| {
            format!(
                "no new results are committed within 30 s after {} took over at {}",
                reign.leader,
                at(reign.from_us)
            )
        })
    });
    let rule = "each new leader commits a checkpoint";
    Finding::new(rule, timeline.elections().count(), "leader change", witness)
}
