//! From evidence to a verdict. Everything here is a pure function.

mod bounds;
mod changelog;
mod comparison;
mod coverage;
mod metadata;
mod output;
mod recovery;
mod steady;
#[cfg(test)]
mod tests;
mod timeline;

use std::fmt;

use serde::Serialize;

pub(crate) use self::bounds::excess;
pub(crate) use self::changelog::final_rows;
pub(crate) use self::comparison::Comparison;
use self::coverage::Exercised;
pub(crate) use self::output::results_of;
pub(crate) use self::timeline::{Effect, Timeline};
use crate::evidence::{Evidence, Phase, Stop, What};
use crate::wording::counted;

/// Stands for a pause that cannot be measured.
pub(crate) const CANNOT_TELL: &str = "cannot tell";

/// The best comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "UPPERCASE")]
pub(crate) enum Verdict {
    Pass,
    Skipped,
    Inconclusive,
    Harness,
    Fail,
}

/// What one check has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Finding {
    /// What has to hold.
    pub(crate) rule: String,
    /// What was looked at, with its count.
    pub(crate) seen: String,
    pub(crate) outcome: Outcome,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    Holds,
    /// With the first witness.
    Broken(String),
    /// The run has not shown what the check is about.
    Untested,
    /// A bound of time is missed in a run that does not judge times.
    Untimed,
    /// A pause has a bound, but the records of this job do not flow steadily enough to measure it.
    Unmeasured,
}

/// The verdict of a run, with its reasons.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Judgement {
    pub(crate) verdict: Verdict,
    /// The first witness of a failure, or why there is no pass.
    pub(crate) reason: String,
    /// Further lines that explain the verdict.
    pub(crate) notes: Vec<String>,
    /// Whether the run is inconclusive only because a check has found nothing to look at.
    #[serde(skip)]
    pub(crate) is_untested: bool,
    /// Whether a PASS has left a claim untested.
    #[serde(skip)]
    is_partial: bool,
    exercised: Exercised,
    pub(crate) findings: Vec<Finding>,
    pub(crate) faults: Vec<Effect>,
}

impl Judgement {
    /// The rule that a FAIL violates, without the details that differ between two runs.
    pub(crate) fn violation(&self) -> Option<String> {
        let broken = self.findings.iter().find(|finding| matches!(finding.outcome, Outcome::Broken(_)));
        let stopped = || self.reason.chars().take_while(|it| *it != ':').filter(|it| !it.is_ascii_digit()).collect();
        (self.verdict == Verdict::Fail).then(|| broken.map_or_else(stopped, |finding| finding.rule.clone()))
    }

    /// Marks a PASS that has left a claim about the user's job untested.
    pub(crate) fn caveat(&self) -> &'static str {
        if self.is_partial { " (partial)" } else { "" }
    }

    /// The reason and the notes, a line each.
    pub(crate) fn explanation(&self) -> String {
        format!("{}\n{}", self.reason, self.notes.join("\n")).trim().to_owned()
    }
}

impl Finding {
    /// A check that has looked at nothing is untested.
    fn new(rule: impl Into<String>, count: usize, noun: &str, witness: Option<String>) -> Self {
        let outcome = witness.map_or(if count == 0 { Outcome::Untested } else { Outcome::Holds }, Outcome::Broken);
        Self { rule: rule.into(), seen: counted(count, noun), outcome }
    }

    /// Appends text to the count.
    fn with_detail(self, detail: &str) -> Self {
        Self { seen: self.seen + detail, ..self }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_uppercase())
    }
}

impl Outcome {
    /// The answer to "does it hold?".
    pub(crate) fn word(&self) -> &'static str {
        match self {
            Self::Holds => "yes",
            Self::Broken(_) => "NO",
            Self::Untested => "not tested",
            Self::Untimed => "no (ignored with --untimed)",
            Self::Unmeasured => CANNOT_TELL,
        }
    }
}

pub(crate) fn judge(evidence: &Evidence, timeline: &Timeline<'_>) -> Judgement {
    let faults = timeline.effects();
    let is_whole = evidence.began(Phase::Finished).is_some();
    let mut findings = Vec::new();
    let mut diagnosis = Vec::new();
    if evidence.began(Phase::Faults).is_some() {
        (findings, diagnosis) = output::check(evidence, timeline);
        findings.extend(coverage::findings(evidence, timeline, is_whole));
        findings.extend(metadata::findings(evidence, timeline));
        findings.extend(recovery::findings(evidence, timeline, is_whole));
    }
    if is_whole {
        findings.extend(bounds::findings(evidence, timeline, &faults));
    }
    let stop =
        evidence.events.iter().find_map(|event| if let What::Stopped(stop) = &event.what { Some(stop) } else { None });
    let broken = findings
        .iter()
        .find_map(|finding| if let Outcome::Broken(witness) = &finding.outcome { Some(witness) } else { None });
    let untested = findings.iter().find(|finding| finding.outcome == Outcome::Untested);
    let (verdict, reason) = match (broken, stop, untested) {
        (Some(why), ..) | (_, Some(Stop::Failed(why)), _) => (Verdict::Fail, why.clone()),
        (_, Some(Stop::Harness(why)), _) => {
            (Verdict::Harness, format!("the test tool or its setup failed, so there is no result: {why}"))
        }
        (_, Some(Stop::Skipped(why)), _) => (Verdict::Skipped, why.clone()),
        (_, Some(Stop::Inconclusive(why)), _) => (Verdict::Inconclusive, why.clone()),
        _ if !is_whole || evidence.expected.is_none() => {
            (Verdict::Harness, "the recorded test data is incomplete, so the test has no result".to_owned())
        }
        (.., Some(Finding { rule, seen, .. })) => (Verdict::Inconclusive, format!("not tested: {rule} ({seen})")),
        _ => (Verdict::Pass, String::new()),
    };
    let exercised = Exercised::of(evidence, timeline);
    let (mut notes, mut gaps) = match verdict {
        Verdict::Pass if evidence.run.has_user_job => {
            (vec![format!("exercised: {exercised}")], exercised.gaps(evidence, timeline))
        }
        Verdict::Pass => (Vec::new(), Vec::new()),
        _ => (diagnosis.into_iter().chain(exception(evidence)).collect(), Vec::new()),
    };
    let unmeasured = findings.iter().filter(|it| it.outcome == Outcome::Unmeasured && verdict == Verdict::Pass);
    gaps.extend(unmeasured.map(|it| format!("that {}; raise --rate", it.rule)));
    notes.extend(gaps.iter().map(|gap| format!("NOT tested: {gap}")));
    let is_untested = verdict == Verdict::Inconclusive && stop.is_none();
    Judgement { verdict, reason, notes, is_untested, is_partial: !gaps.is_empty(), exercised, findings, faults }
}

fn exception(evidence: &Evidence) -> Option<String> {
    evidence.events.iter().rev().find_map(|event| {
        let What::Exception(text) = &event.what else { return None };
        Some(format!("the job's last exception, at {}: {}", at(event.us), text.replace(char::is_control, " ")))
    })
}

/// A time of the run, for a witness.
fn at(us: u64) -> String {
    format!("{:.3} s", us as f64 / 1e6)
}
