//! The report as one HTML file that needs no network. Style and drawings are those of the web UI.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use perennial::testing::wire::End;
use perennial_commands::output::thousands;
use perennial_ui::drawing::{Axis, Band, STYLE, VIEW_BOX, lane};

use super::{FAULT_HEAD, FAULTS_LISTED, FINDING_HEAD, Report, longest};
use crate::check::{Outcome, Timeline, Verdict};
use crate::evidence::{Evidence, Phase};

/// Points of a line.
const POINTS: u64 = 400;

/// The shortest time that a point is about.
const POINT_MS: u64 = 100;

const OWN_STYLE: &str = "main { max-width: 1200px; margin: 0 auto } svg.spark { height: 90px } .shade { opacity: .18 } \
                         .lanes > span { white-space: nowrap } .card { overflow-x: auto }";

pub(super) fn page(report: &Report, evidence: &Evidence, timeline: &Timeline<'_>) -> Markup {
    let (run, judgement) = (&report.run, &report.judgement);
    let tone = match judgement.verdict {
        Verdict::Pass => "good",
        Verdict::Fail => "bad",
        Verdict::Skipped | Verdict::Inconclusive | Verdict::Harness => "warn",
    };
    let figures = [
        ("Input records", thousands(report.records)),
        (
            "Faults, elections, restarts",
            format!("{}, {}, {}", judgement.faults.len(), report.elections, timeline.restarts.len()),
        ),
        ("Longest processing pause", longest(judgement.faults.iter().map(|effect| effect.processing_pause_ms))),
        ("Longest output pause", longest(judgement.faults.iter().map(|effect| Some(effect.output_pause_ms)))),
    ];
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (judgement.verdict) " · " (run.scenario) }
                style { (PreEscaped(STYLE)) (PreEscaped(OWN_STYLE)) }
            }
            body { main {
                h1 { (run.scenario) }
                p.verdict { span.badge.(tone) { (judgement.verdict) (judgement.caveat()) } " " (report.about) }
                @let explanation = judgement.explanation();
                @if !explanation.is_empty() { pre { (explanation) } }
                @if !judgement.findings.is_empty() {
                    div.cards { @for (name, figure) in figures { div.card { h2 { (name) } div.big { (figure) } } } }
                    div.card { h2 { "Over time" } (over_time(evidence, timeline)) }
                    div.card { (faults(report)) }
                    div.card { (findings(report)) }
                }
                div.card {
                    h2 { "Run it again" }
                    pre { (report.repeat) }
                    p.muted { "Perennial " (run.version) " · " (perennial_types::utc(run.started_ms as i64)) " UTC" " · took " (report.seconds) " s" }
                    details { summary { "The scenario" } pre { (evidence.scenario.text) } }
                }
            } }
        }
    }
}

/// From the baseline to the end of the faults. The rest of the input is read at full speed, and would dwarf the lines.
fn over_time(evidence: &Evidence, timeline: &Timeline<'_>) -> Markup {
    let from_ms = evidence.began(Phase::Baseline).unwrap_or_default() / 1000;
    let end_ms = evidence.began(Phase::Drain).unwrap_or(evidence.end_us()) / 1000;
    let axis = Axis { from_ms, span_ms: end_ms.saturating_sub(from_ms) };
    let band = |from_us: u64, until_ms, tone, label: String| Band {
        from_ms: from_us / 1000,
        until_ms,
        tone,
        title: label.clone(),
        label,
    };
    let faults: Vec<Band> = timeline
        .faults
        .iter()
        .map(|fault| band(fault.from_us, fault.until_us / 1000, "warn", fault.text.to_owned()))
        .collect();
    let restarts: Vec<Band> = timeline.restarts.iter().map(|us| band(*us, 0, "bad", "restart".to_owned())).collect();
    let mut leaders: Vec<&str> = timeline.reigns.iter().map(|reign| reign.leader).collect();
    leaders.sort_unstable();
    leaders.dedup();
    let led = |leader: &str| -> Vec<Band> {
        let reigns = timeline.reigns.iter().filter(|reign| reign.leader == leader && reign.until_us / 1000 > from_ms);
        reigns
            .map(|reign| band(reign.from_us, reign.until_us / 1000, "good", format!("leader epoch {}", reign.epoch)))
            .collect()
    };
    let read =
        timeline.slices.iter().filter(|(_, end, _)| *end == End::Source).map(|(us, _, slice)| (*us, slice.records));
    let committed = timeline.committed().map(|(us, transaction)| (us, transaction.lines.lines().count() as u64));
    html! { div.lanes {
        (rates(axis, "records read", &read.collect::<Vec<_>>(), &faults))
        (rates(axis, "results committed", &committed.collect::<Vec<_>>(), &faults))
        @for leader in leaders { (lane(axis, &format!("{leader} is leader"), &led(leader))) }
        (lane(axis, "faults", &faults))
        (lane(axis, "restarts", &restarts))
        span {}
        div.axis { @for quarter in 0..=4 { span { (format!("{:.1} s", (from_ms + axis.span_ms * quarter / 4) as f64 / 1e3)) } } }
    } }
}

/// A line of counts per second, with the faults shaded behind it.
fn rates(axis: Axis, name: &str, counts: &[(u64, u64)], faults: &[Band]) -> Markup {
    let step_ms = (axis.span_ms / POINTS).max(POINT_MS);
    let mut points: Vec<(u64, f32)> =
        (1..=axis.span_ms / step_ms).map(|step| (axis.from_ms + step * step_ms, 0.0)).collect();
    for (us, count) in counts {
        let point = (us / 1000).checked_sub(axis.from_ms).and_then(|ms| points.get_mut((ms / step_ms) as usize));
        point.into_iter().for_each(|(_, rate)| *rate += *count as f32 * 1000.0 / step_ms as f32);
    }
    let most = points.iter().map(|(_, rate)| *rate).fold(0.0, f32::max);
    html! {
        span { (name) br; span.muted { "up to " (thousands(most as u64)) " / s" } }
        svg.spark viewBox=(VIEW_BOX) preserveAspectRatio="none" role="img" aria-label=(name) {
            @for fault in faults {
                @let (x, width) = axis.band(fault.from_ms, fault.until_ms);
                rect.warn.shade x={ (format!("{x:.2}")) "%" } width={ (format!("{width:.2}")) "%" } height="100%" { title { (fault.title) } }
            }
            polyline points=(axis.points(&points, most)) {}
        }
    }
}

fn faults(report: &Report) -> Markup {
    let all = report.judgement.faults.len();
    html! {
        h2 { "Effect of each fault" @if all > FAULTS_LISTED { ": the " (FAULTS_LISTED) " longest pauses of " (all) " faults" } }
        table {
            thead { tr { @for name in FAULT_HEAD { th { (name) } } } }
            tbody { @for row in report.fault_rows() { tr { @for cell in row { td { (cell) } } } } }
        }
        p.muted { "Processing pauses are measured where records flow steadily, minus the usual gap there. Output \
            pauses include the checkpoint interval. Delayed records waited at the source for over a second." }
    }
}

fn findings(report: &Report) -> Markup {
    html! {
        h2 { "Invariants" }
        table {
            thead { tr { @for name in FINDING_HEAD { th { (name) } } } }
            tbody { @for finding in &report.judgement.findings { tr {
                td { (finding.rule) @if let Outcome::Broken(witness) = &finding.outcome { div.bad { (witness) } } }
                td { (finding.seen) }
                @let tone = match finding.outcome { Outcome::Holds => "good", Outcome::Broken(_) => "bad", _ => "warn" };
                td { span.badge.(tone) { (finding.outcome.word()) } }
            } } }
        }
    }
}
