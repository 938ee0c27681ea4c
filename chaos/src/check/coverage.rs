//! Whether a run has tested what a PASS would claim.

use std::collections::BTreeSet;
use std::fmt;

use serde::Serialize;

use super::{Finding, Outcome, Timeline};
use crate::evidence::{Evidence, What};
use crate::wording::counted;

/// How often the job went through each recovery path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Exercised {
    restores: usize,
    aborted_transactions: usize,
    repeated_commits: usize,
}

impl Exercised {
    pub(super) fn of(evidence: &Evidence, timeline: &Timeline<'_>) -> Self {
        // An empty transaction cannot expose a bug in the user's sink. But the rate of a SQL job is limited by its input, so a
        // window may have results in few checkpoints. Its PASS is then partial.
        Self::count(evidence, timeline, evidence.sink.is_some() && !evidence.run.is_sql)
    }

    fn count(evidence: &Evidence, timeline: &Timeline<'_>, needs_results: bool) -> Self {
        let restores = timeline.tasks.iter().filter_map(|(_, task)| Some((&task.job, task.restored?)));
        let repeated = evidence.events.iter().filter_map(|event| match event.what {
            What::Recommitted(number) => timeline.transactions.get(number),
            _ => None,
        });
        let aborted = timeline.transactions.iter().filter(|it| it.committed_us.is_none());
        let counts = |lines: &str| !needs_results || !lines.is_empty();
        Self {
            restores: restores.collect::<BTreeSet<_>>().len(),
            aborted_transactions: aborted.filter(|it| counts(it.lines)).count(),
            repeated_commits: repeated.filter(|it| counts(it.lines)).count(),
        }
    }

    /// What a PASS of a user's job does not cover.
    pub(super) fn gaps(self, evidence: &Evidence, timeline: &Timeline<'_>) -> Vec<String> {
        let with_results = Self::count(evidence, timeline, true);
        let has_sink = evidence.sink.is_some();
        let advice = if evidence.scenario.file.expect.recovery {
            "to test it, give the job more input, so that it is writing output when a fault interrupts a checkpoint"
        } else {
            "to test it, run the scenario `job-recovery`"
        };
        let gaps = [
            (self.restores == 0, "that state is restored"),
            (has_sink && with_results.aborted_transactions == 0, "that the sink publishes output only on commit"),
            (has_sink && with_results.repeated_commits == 0, "that the sink's commit is idempotent"),
        ];
        let gaps = gaps.iter().filter(|(is_gap, _)| *is_gap).map(|(_, claim)| format!("{claim}; {advice}"));
        gaps.chain(evidence.run.untested.iter().cloned()).collect()
    }

    fn finding(self) -> Finding {
        let is_shown = ![self.restores, self.aborted_transactions, self.repeated_commits].contains(&0);
        finding("each recovery path is exercised", self.to_string(), is_shown)
    }
}

impl fmt::Display for Exercised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { restores, aborted_transactions, repeated_commits } = self;
        let (aborted, repeated) =
            (counted(*aborted_transactions, "aborted transaction"), counted(*repeated_commits, "repeated commit"));
        write!(f, "{}, {aborted}, {repeated}", counted(*restores, "restore"))
    }
}

pub(super) fn findings(evidence: &Evidence, timeline: &Timeline<'_>, is_whole: bool) -> Vec<Finding> {
    let mut findings = Vec::from_iter(driver(evidence));
    if !is_whole {
        return findings;
    }
    if evidence.sink.is_none() && timeline.tasks.iter().any(|(_, task)| task.wraps_sink) {
        findings.push(finding(
            "whether the results reach the job's own sink",
            "the sink was not read; pass --committed with a script that prints the sink's contents".to_owned(),
            false,
        ));
    }
    let first_fault_us = timeline.faults.first().map_or(0, |fault| fault.from_us);
    if timeline.committed().all(|(us, it)| us < first_fault_us || it.lines.is_empty()) {
        let seen = "the job committed no results after the first fault; raise --rate or `load.records`".to_owned();
        findings.push(finding("results after a fault are correct", seen, false));
    }
    let recovery = || Exercised::of(evidence, timeline).finding();
    findings.extend(evidence.scenario.file.expect.recovery.then(recovery));
    findings
}

fn finding(rule: &str, seen: String, is_shown: bool) -> Finding {
    Finding { rule: rule.to_owned(), seen, outcome: if is_shown { Outcome::Holds } else { Outcome::Untested } }
}

fn driver(evidence: &Evidence) -> Option<Finding> {
    let mut claims = Vec::new();
    for event in &evidence.events {
        match &event.what {
            What::Claimed(text) => claims.push(Some(text)),
            What::Confirmed(number) => _ = claims.get_mut(*number).map(Option::take),
            _ => {}
        }
    }
    let unconfirmed = claims.iter().flatten().next();
    let seen = match unconfirmed {
        Some(text) => format!(
            "the fault `{text}` had no visible effect; check the --driver script, or use a \
            longer fault"
        ),
        None => format!("{} observed", claims.len()),
    };
    (!claims.is_empty()).then(|| finding("each fault takes effect", seen, unconfirmed.is_none()))
}
