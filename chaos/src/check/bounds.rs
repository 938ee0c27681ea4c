//! What a scenario expects beside the invariants.

use std::collections::BTreeMap;

use super::{Effect, Finding, Outcome, Timeline, at};
use crate::evidence::{Evidence, What};
use crate::scenario::{Expect, Size};
use crate::wording::counted;

/// Growth of a process that still counts as flat: a tenth, or what an allocator keeps at hand.
const GROWTH_KIB: u64 = 8 << 10;

pub(super) fn findings(evidence: &Evidence, timeline: &Timeline<'_>, effects: &[Effect]) -> Vec<Finding> {
    let expect = &evidence.scenario.file.expect;
    let missed = |witness: String| if evidence.run.is_timed { Outcome::Broken(witness) } else { Outcome::Untimed };
    let mut findings = Vec::new();
    if let Some(count) = expect.restarts {
        let seen = timeline.restarts.len() as u64;
        let outcome = match seen {
            _ if seen > count.most => Outcome::Broken(format!(
                "the job restarted {}, but the scenario \
                    expects {count}",
                counted(seen, "time")
            )),
            _ if seen < count.least => Outcome::Untested,
            _ => Outcome::Holds,
        };
        findings.push(Finding { rule: format!("restarts: {count}"), seen: seen.to_string(), outcome });
    }
    if let Some(count) = expect.elections {
        let seen = timeline.elections().count() as u64;
        let outcome = match seen {
            // An overloaded machine loses leaders by itself.
            _ if seen > count.most => {
                missed(format!("the leader changed {}, but the scenario expects {count}", counted(seen, "time")))
            }
            _ if seen < count.least => Outcome::Untested,
            _ => Outcome::Holds,
        };
        findings.push(Finding { rule: format!("leader changes: {count}"), seen: seen.to_string(), outcome });
    }
    type Measure = fn(&Effect) -> Option<u64>;
    let untested = ("none", Outcome::Untested);
    let unsteady = if effects.is_empty() { &untested } else { &("no steady flow of records", Outcome::Unmeasured) };
    // The last two of each: whether the median counts instead of the longest, and the finding if nothing was measured.
    let times: [(_, &str, Measure, bool, _); 5] = [
        // With a driver the time from the event to the fault is not known.
        (
            expect.failover.filter(|_| !evidence.run.has_driver),
            "a failover",
            |effect| effect.failover_ms,
            false,
            &untested,
        ),
        (expect.processing_pause, "a processing pause", |effect| effect.processing_pause_ms, false, unsteady),
        (
            expect.median_processing_pause,
            "the median processing pause",
            |effect| effect.processing_pause_ms,
            true,
            unsteady,
        ),
        (expect.output_pause, "an output pause", |effect| Some(effect.output_pause_ms), false, &untested),
        (expect.late, "a delay at the source", |effect| Some(effect.waited_ms), false, &untested),
    ];
    for (bound, what, measure, is_median, missing) in times {
        let Some(most) = bound.map(|bound| bound.most_ms) else { continue };
        let mut times: Vec<_> = effects.iter().filter_map(|effect| Some((measure(effect)?, &effect.fault))).collect();
        times.sort_unstable();
        let (seen, outcome) = match if is_median { times.get(times.len() / 2) } else { times.last() }.copied() {
            None => (missing.0.to_owned(), missing.1.clone()),
            Some((ms, _)) if ms <= most => (format!("{ms} ms"), Outcome::Holds),
            Some((ms, fault)) => (
                format!("{ms} ms"),
                missed(format!(
                    "{what} took {ms} ms after the fault `{fault}`; the limit is \
                    {most} ms"
                )),
            ),
        };
        findings.push(Finding { rule: format!("{what} takes at most {most} ms"), seen, outcome });
    }
    if let Some(most) = expect.commit_pause.map(|bound| bound.most_ms) {
        let (seen, outcome) = match timeline.longest_commit_pause().map(|(us, start_us)| (us / 1000, start_us)) {
            None => ("none".to_owned(), Outcome::Untested),
            Some((ms, _)) if ms <= most => (format!("{ms} ms"), Outcome::Holds),
            Some((ms, start_us)) => {
                let witness =
                    format!("starting at {}, nothing was committed for {ms} ms; the limit is {most} ms", at(start_us));
                (format!("{ms} ms"), missed(witness))
            }
        };
        findings.push(Finding {
            rule: format!("while no fault is active, commits pause for at most {most} ms"),
            seen,
            outcome,
        });
    }
    if let Some(most) = expect.tries {
        let requests = evidence
            .events
            .iter()
            .filter_map(|event| if let What::Request(request) = &event.what { Some(request) } else { None });
        let tries = requests.map(|request| request.tries).max().unwrap_or_default();
        let outcome = if tries == 0 {
            Outcome::Untested
        } else if tries <= most {
            Outcome::Holds
        } else {
            missed(format!("a test client's request needed {tries} attempts; the limit is {most}"))
        };
        findings.push(Finding {
            rule: format!("a request needs at most {}", counted(most, "attempt")),
            seen: tries.to_string(),
            outcome,
        });
    }
    findings.extend(expect.flat_memory.then(|| flat_memory(evidence, timeline)));
    findings.extend((expect.memory.is_some() || expect.disk.is_some()).then(|| usage(evidence)));
    findings
}

/// Describes a sample of memory or disk space that is above its bound.
pub(crate) fn excess(sample: &What, expect: &Expect) -> Option<String> {
    let (who, kib, Size(most), resource) = match sample {
        What::Memory { process, kib } => (process, *kib, expect.memory?, "memory"),
        What::Disk { machine, kib } => (machine, *kib, expect.disk?, "disk space"),
        _ => return None,
    };
    (kib > most.0 >> 10).then(|| {
        format!(
            "too much {resource}: {who} uses {} MB, more than the scenario's limit \
        of {most}",
            kib >> 10
        )
    })
}

fn usage(evidence: &Evidence) -> Finding {
    let events = evidence.events.iter().map(|event| &event.what);
    let samples = Vec::from_iter(events.filter(|what| matches!(what, What::Memory { .. } | What::Disk { .. })));
    let witness = samples.iter().find_map(|sample| excess(sample, &evidence.scenario.file.expect));
    Finding::new("memory and disk space stay within their bounds", samples.len(), "sample", witness)
}

fn flat_memory(evidence: &Evidence, timeline: &Timeline<'_>) -> Finding {
    let (mut before, mut count, mut witness) = (BTreeMap::new(), 0, None);
    for event in evidence.events.iter().take_while(|event| event.us < timeline.until_us) {
        let What::Memory { process, kib } = &event.what else { continue };
        if process.starts_with("jm-") {
            continue;
        }
        if timeline.faults.first().is_none_or(|first| event.us < first.from_us) {
            before.insert(process, *kib);
        } else if let Some(before) = before.get(process) {
            count += 1;
            let has_grown = *kib > before + GROWTH_KIB.max(before / 10);
            witness = witness
                .or(has_grown
                    .then(|| format!("the memory of {process} grew from {} MB to {} MB", before >> 10, kib >> 10)));
        }
    }
    Finding::new(
        "the memory of each TaskManager and job process grows by at most 10 % or 8 MB",
        count,
        "sample",
        witness,
    )
}
