//! When which attempt of a task ran, with the changes of leader drawn through it: a job does not notice them.

mod lanes;

use maud::{Markup, html};
use perennial_client::Ask;
use perennial_client::query::{self, AttemptOverview, JobOverview, LeaderChange};

use self::lanes::{Lane, failures, of_subtasks, of_vertices};
use crate::context::Context;
use crate::graph::label::{readable, shorten};
use crate::pages::{Missing, View};
use crate::parts::{self, Paged, Tone};
use crate::{Section, link, units};

/// Lanes on one page.
const LINES: usize = 30;

/// Sizes of the drawing.
const LABELS: f64 = 230.0;
const WIDTH: f64 = 900.0;
const LANE: f64 = 24.0;
const TOP: f64 = 22.0;

/// Steps of the drawing in which time goes on: it is sent anew when it looks different, not with every second.
const STEPS: u64 = 500;

/// Between two labels of leaders, at least.
const LABEL_GAP: f64 = 70.0;

/// From when to when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Range {
    from_ms: u64,
    to_ms: u64,
}

impl Range {
    /// The life of a job until now, or its last minutes.
    fn new(start_ms: u64, end_ms: Option<u64>, now_ms: u64, minutes: Option<u64>) -> Self {
        let to_ms = end_ms.unwrap_or(now_ms).max(start_ms + 1);
        let from_ms =
            minutes.map_or(start_ms, |minutes| to_ms.saturating_sub(minutes.saturating_mul(60_000)).max(start_ms));
        if end_ms.is_some() {
            return Self { from_ms, to_ms };
        }
        let step = ((to_ms - from_ms) / STEPS).max(1).next_power_of_two();
        // Both ends move by whole steps.
        let from_ms = if from_ms == start_ms { start_ms } else { from_ms / step * step };
        Self { from_ms, to_ms: to_ms.div_ceil(step) * step }
    }

    /// Where a time is in the drawing.
    fn x(&self, at_ms: u64) -> f64 {
        let at = at_ms.clamp(self.from_ms, self.to_ms) - self.from_ms;
        LABELS + at as f64 * WIDTH / (self.to_ms - self.from_ms).max(1) as f64
    }

    fn contains(&self, at_ms: u64) -> bool {
        (self.from_ms..=self.to_ms).contains(&at_ms)
    }
}

pub(super) async fn sections(context: &Context<'_>, view: &View, job: &JobOverview) -> Result<Vec<Section>, Missing> {
    let summary = &job.summary;
    let changes = context.gateway.ask(query::Leaders(summary.job)).await?;
    // Without a leader the attempts are still there to see.
    let exceptions = context.ask_leader(query::Exceptions(summary.job)).await.ok().flatten().unwrap_or_default();
    let failures = failures(&exceptions);
    let minutes = view.parameters.get("last").and_then(|minutes| minutes.parse().ok());
    let range = Range::new(summary.start_ms, summary.end_ms, perennial_base::unix_ms(), minutes);
    let chosen =
        view.parameters.get("v").and_then(|id| job.graph.vertices.iter().find(|vertex| vertex.id.to_string() == *id));
    let lanes = match chosen {
        Some(vertex) => of_subtasks(job, vertex.id, &failures),
        None => of_vertices(job, &failures),
    };
    let paged = Paged::of(view, lanes, LINES);
    let html = html! { div.card {
        div.row.apart {
            p.verdict { (verdict(context, changes.len(), summary.restarts)) }
            (ranges(context, view))
        }
        @if let Some(vertex) = chosen {
            p { a href=(link::with(view, "v", "")) { "← " (context.text("All vertices", "所有 vertex")) } " · " strong { (readable(&vertex.name)) } }
        }
        (parts::wide(context.text("Execution attempts over time", "各次嘗試的時間軸"), drawing(context, view, range, &paged.items, &changes)))
        (super::legend(&[
            ("starting", context.text("deploying and restoring", "部署與還原")),
            ("good", context.text("running", "執行中")),
            ("bad", context.text("✕ failed", "✕ 失敗")),
            ("done", context.text("ended", "已結束")),
            ("", context.text("★ new leader", "★ 新的 leader")),
        ]))
        (paged.pager(context, view))
    } };
    Ok(vec![Section::new("timeline", html)])
}

fn verdict(context: &Context<'_>, changes: usize, restarts: u32) -> Markup {
    html! {
        (context.text("Leader changes during this job", "執行期間的 leader 更換")) ": " strong { (changes) } " · "
        (context.text("restarts", "重啟")) ": " strong { (restarts) }
        @if changes > 0 && restarts == 0 {
            " · " (parts::badge(Tone::Good, context.text("job unaffected", "作業完全不受影響")))
        }
    }
}

fn ranges(context: &Context<'_>, view: &View) -> Markup {
    let current = view.parameters.get("last").map_or("", String::as_str);
    let ranges = [("", context.text("All", "全部")), ("60", "1 h"), ("10", "10 min"), ("1", "1 min")];
    html! { nav.filters aria-label=(context.text("Time range", "顯示範圍")) { @for (key, label) in ranges {
        a href=(link::with(view, "last", key)) aria-current=[(key == current).then_some("true")] { (label) }
    } } }
}

fn drawing(context: &Context<'_>, view: &View, range: Range, lanes: &[Lane], changes: &[LeaderChange]) -> Markup {
    let rows: usize = lanes.iter().map(|lane| lane.rows.len().max(1)).sum();
    let bottom = TOP + rows as f64 * LANE;
    let mut y = TOP;
    let placed: Vec<(f64, &Lane)> = lanes
        .iter()
        .map(|lane| {
            let at = y;
            y += lane.rows.len().max(1) as f64 * LANE;
            (at, lane)
        })
        .collect();
    html! {
        svg.timeline viewBox={ "0 0 " (LABELS + WIDTH + 10.0) " " (bottom + 24.0) } {
            @for quarter in 0..=4 {
                @let at_ms = range.from_ms + (range.to_ms - range.from_ms) / 4 * quarter;
                line.grid x1=(number(range.x(at_ms))) x2=(number(range.x(at_ms))) y1=(TOP - 4.0) y2=(bottom) {}
                text.muted x=(number(range.x(at_ms))) y=(bottom + 16.0) text-anchor=(if quarter == 4 { "end" } else { "middle" }) {
                    (units::utc(at_ms).get(11..).unwrap_or_default()) @if quarter == 0 { " UTC" }
                }
            }
            @for (y, lane) in &placed {
                @match &lane.vertex {
                    Some(vertex) => a href=(link::with(view, "v", &vertex.to_string())) { title { (lane.label) } text x="0" y=(y + 15.0) { (shorten(&readable(&lane.label), 32)) } },
                    None => text x="0" y=(y + 15.0) { (lane.label) },
                }
                @for (row, attempts) in lane.rows.iter().enumerate() {
                    @for attempt in attempts { (bar(range, attempt, y + row as f64 * LANE)) }
                }
                @for at_ms in lane.failures.iter().filter(|at_ms| range.contains(**at_ms)) {
                    text.failed x=(number(range.x(*at_ms))) y=(y + 15.0) text-anchor="middle" { "✕" title { (units::utc(*at_ms)) " UTC" } }
                }
            }
            (leaders(context, range, changes, bottom))
        }
    }
}

fn number(value: f64) -> String {
    format!("{value:.1}")
}

/// One attempt: first what it took to deploy it, then its run.
fn bar(range: Range, attempt: &AttemptOverview, y: f64) -> Markup {
    let to_ms = attempt.end_ms.unwrap_or(range.to_ms);
    let Some(from_ms) = attempt.start_ms.filter(|_| to_ms >= range.from_ms) else { return html! {} };
    let running_ms = attempt.running_ms.unwrap_or(to_ms).clamp(from_ms, to_ms.max(from_ms));
    let (from, running, to) = (range.x(from_ms), range.x(running_ms), range.x(to_ms));
    let tone = parts::tone_of_execution(attempt.state);
    let place = match (attempt.subtasks, &attempt.taskmanager) {
        (1, Some(taskmanager)) => taskmanager.0.clone(),
        (subtasks, _) => format!("({subtasks}×)"),
    };
    let words = format!(
        "#{} {place} {}, {} – {}",
        attempt.attempt,
        attempt.state,
        units::utc(from_ms),
        attempt.end_ms.map_or("…".to_owned(), units::utc)
    );
    html! { g {
        title { (words) }
        rect.starting x=(number(from)) y=(y + 3.0) width=(number(running - from)) height=(LANE - 8.0) {}
        rect.(tone.class()) x=(number(running)) y=(y + 3.0) width=(number((to - running).max(1.5))) height=(LANE - 8.0) rx="2" {}
    } }
}

/// A line through all lanes for each new leader. Names that would lie on each other are left out.
fn leaders(context: &Context<'_>, range: Range, changes: &[LeaderChange], bottom: f64) -> Markup {
    let mut last = f64::NEG_INFINITY;
    let shown = changes.iter().filter(|one| range.contains(one.at_ms)).map(|one| {
        let x = range.x(one.at_ms);
        let is_named = x - last >= LABEL_GAP;
        if is_named {
            last = x;
        }
        (x, is_named, one)
    });
    html! { @for (x, is_named, one) in shown {
        g.leader {
            title { (context.text("leader", "leader")) " " (one.leader) ", " (units::utc(one.at_ms)) " UTC" }
            line.casing x1=(number(x)) x2=(number(x)) y1="14" y2=(bottom) {}
            line x1=(number(x)) x2=(number(x)) y1="14" y2=(bottom) {}
            @if is_named { text x=(number(x)) y="11" text-anchor=(if x > LABELS + WIDTH - 40.0 { "end" } else { "middle" }) { "★ " (one.leader) } }
        }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_goes_on_in_steps() {
        let at = |now_ms| Range::new(1_000_000, None, now_ms, None);
        assert_eq!(at(2_000_000), at(2_000_500), "nothing is to be seen of half a second");
        assert_ne!(at(2_000_000), at(2_010_000));
        assert_eq!(Range::new(5, Some(5), 9, None), Range { from_ms: 5, to_ms: 6 });
        let last = Range::new(0, Some(600_000), 0, Some(1));
        assert_eq!((last.x(0), last.x(570_000), last.x(600_000)), (LABELS, LABELS + WIDTH / 2.0, LABELS + WIDTH));
    }
}
