//! Whether a run has tested what a PASS would claim.

use super::{Finding, Outcome, Timeline};
use crate::evidence::{Evidence, What};

pub(super) fn findings(evidence: &Evidence, timeline: &Timeline<'_>, is_whole: bool) -> Vec<Finding> {
    let mut findings = Vec::from_iter(driver(evidence));
    if !is_whole {
        return findings;
    }
    if evidence.sink.is_none() && timeline.tasks.iter().any(|(_, task)| task.wraps_sink) {
        findings.push(finding(
            "the wrapped sink has the results",
            "it was not read; pass --committed".to_owned(),
            false,
        ));
    }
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
        Some(text) => format!("`{text}` had no visible effect; check the driver, or use a longer fault"),
        None => format!("{} observed", claims.len()),
    };
    (!claims.is_empty()).then(|| finding("each fault takes effect", seen, unconfirmed.is_none()))
}
