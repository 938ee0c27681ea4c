//! Every metric of a vertex, custom ones included. A click on one adds a chart of it.

use std::collections::BTreeMap;

use maud::{Markup, html};
use perennial_client::ExecutionSummary;
use perennial_client::query::{self, JobOverview};
use perennial_types::{JobId, JobVertex, MetricValue};

use crate::chart::Chart;
use crate::context::Context;
use crate::graph::label::{readable, shorten};
use crate::pages::View;
use crate::parts::{self, Paged};
use crate::series::Sample;
use crate::{Section, link, units};

/// Separates the charted metrics in the parameter `m`.
const SEPARATOR: &str = "|";

/// A further chart replaces the oldest.
const CHARTS_MAX: usize = 6;

/// An open page samples every second, so a longer pause means that it was closed or had no leader.
const GAP_MS: u64 = 10_000;

/// Characters of a vertex's name in the drop-down list.
const NAME_COLUMNS: usize = 60;

/// How the subtasks' values are combined: its value in the parameter `agg`, its English and Chinese name, and the function.
type Aggregation = (&'static str, &'static str, &'static str, fn(&Sample) -> f64);

const SUM: Aggregation = ("sum", "Sum", "總和", |sample| sample.sum);
const AGGREGATIONS: [Aggregation; 4] = [
    SUM,
    ("min", "Min", "最小", |sample| sample.min),
    ("avg", "Average", "平均", |sample| sample.sum / f64::from(sample.count)),
    ("max", "Max", "最大", |sample| sample.max),
];

type Metrics = BTreeMap<String, Sample>;

fn parameter<'v>(view: &'v View, name: &str) -> &'v str {
    view.parameters.get(name).map_or("", |value| value.trim())
}

fn aggregation(view: &View) -> Aggregation {
    AGGREGATIONS.into_iter().find(|(key, ..)| *key == parameter(view, "agg")).unwrap_or(SUM)
}

fn charted(view: &View) -> Vec<&str> {
    let names = view.parameters.get("m").map_or("", String::as_str).split(SEPARATOR);
    names.filter(|name| !name.is_empty()).take(CHARTS_MAX).collect()
}

pub(super) async fn sections(context: &Context<'_>, view: &View, job: &JobOverview) -> Vec<Section> {
    let vertices = &job.graph.vertices;
    let chosen = vertices.iter().find(|vertex| vertex.id.to_string() == parameter(view, "v"));
    let Some(vertex) = chosen.or(vertices.first()) else { return Vec::new() };
    let (charts, table) = match context.ask_leader(query::Job(job.summary.job)).await {
        Ok(details) => {
            let metrics = collect(vertex, details.as_ref().map_or(&[][..], |details| &details.executions[..]));
            (charts(context, view, job.summary.job, vertex, &metrics), table(context, view, &metrics))
        }
        Err(_) => (
            html! {},
            html! { p.note.warn { (context.text("Metrics cannot be shown: no leading JobManager is reachable.", "需要 leader 才能顯示指標。")) } },
        ),
    };
    vec![
        Section::new("filter", form(context, view, vertices, vertex)),
        Section::new("charts", charts),
        Section::new("metrics", table),
    ]
}

/// The metrics of the vertex's tasks, and those of its operators after the operator's name.
fn collect(vertex: &JobVertex, executions: &[ExecutionSummary]) -> Metrics {
    let mut seen = BTreeMap::<&str, u32>::new();
    let mut prefixes = BTreeMap::new();
    for operator in &vertex.operators {
        // A chain may have several operators of one name.
        let count = *seen.entry(&operator.name).and_modify(|count| *count += 1).or_insert(1);
        let suffix = if count > 1 { format!(" #{count}") } else { String::new() };
        prefixes.insert(operator.id, format!("{}{suffix}.", readable(&operator.name)));
    }
    let mut all = Metrics::new();
    let mut add = |prefix: &str, name: &str, value: MetricValue| {
        // The extremes stand for no watermark and for the end of the input.
        if !matches!(value, MetricValue::Whole(i64::MIN | i64::MAX)) && value.as_f64().is_finite() {
            all.entry(format!("{prefix}{name}").replace(SEPARATOR, "_")).or_insert(Sample::EMPTY).add(value.as_f64());
        }
    };
    for ExecutionSummary { metrics, .. } in executions.iter().filter(|execution| execution.vertex == vertex.id) {
        metrics.values().into_iter().for_each(|(name, value)| add("", name, value));
        for operator in metrics.operators.iter() {
            let Some(prefix) = prefixes.get(&operator.operator) else { continue };
            operator.values(metrics).into_iter().for_each(|(name, value)| add(prefix, name, value));
            operator.own_values().for_each(|(name, value)| add(prefix, name, value));
        }
    }
    all
}

fn form(context: &Context<'_>, view: &View, vertices: &[JobVertex], chosen: &JobVertex) -> Markup {
    let search = context.text("Metric name", "指標名稱");
    html! { form.filters method="get" action=(link::below(&view.path)) {
        (parts::hidden("tab", "metrics")) (parts::hidden("m", &charted(view).join(SEPARATOR)))
        select name="v" aria-label="Vertex" { @for vertex in vertices {
            option value=(vertex.id) selected[vertex.id == chosen.id] { (shorten(&readable(&vertex.name), NAME_COLUMNS)) }
        } }
        select name="agg" aria-label=(context.text("Aggregation of subtasks", "子任務的彙總方式")) { @for (key, english, chinese, _) in AGGREGATIONS {
            option value=(key) selected[key == aggregation(view).0] { (context.text(english, chinese)) }
        } }
        input type="search" name="q" value=(parameter(view, "q")) placeholder=(search) aria-label=(search);
        button { (context.text("Show", "顯示")) }
    } }
}

fn charts(context: &Context<'_>, view: &View, job: JobId, vertex: &JobVertex, metrics: &Metrics) -> Markup {
    let (_, english, chinese, aggregate) = aggregation(view);
    let chart = |name: &str| {
        let key = (job, vertex.id, name.to_owned());
        let samples = context.series.record(key, perennial_base::unix_ms(), *metrics.get(name)?);
        let samples: Vec<(u64, f64)> = samples.iter().map(|(at_ms, sample)| (*at_ms, aggregate(sample))).collect();
        let name = format!("{name} · {}", context.text(english, chinese));
        Some(
            Chart { name: &name, samples: &samples, range: range(&samples), gap_ms: GAP_MS, format: units::number }
                .card(),
        )
    };
    let charts: Vec<Markup> = charted(view).into_iter().filter_map(chart).collect();
    html! { @if charts.is_empty() {
        p.muted { (context.text("Click a metric to chart it. Charts are recorded while the page is open.", "點選指標即可繪製圖表。圖表只在頁面開啟時記錄。")) }
    } @else {
        div.halves { @for chart in charts { (chart) } }
    } }
}

/// Includes zero, unless that would flatten the line, as for a watermark or a large counter.
fn range(samples: &[(u64, f64)]) -> (f64, f64) {
    let mut all = Sample::EMPTY;
    samples.iter().for_each(|(_, value)| all.add(*value));
    let spread = all.max - all.min;
    if spread >= 1.0 && spread < all.max / 100.0 { (all.min, all.max) } else { (all.min.min(0.0), all.max.max(0.0)) }
}

/// The parameter `m` with this metric added or removed.
fn toggled(charted: &[&str], name: &str) -> String {
    let mut names: Vec<&str> = charted.iter().copied().filter(|other| *other != name).collect();
    if !charted.contains(&name) {
        names.insert(0, name);
        names.truncate(CHARTS_MAX);
    }
    names.join(SEPARATOR)
}

fn table(context: &Context<'_>, view: &View, metrics: &Metrics) -> Markup {
    let (search, charted) = (parameter(view, "q").to_lowercase(), charted(view));
    let mut found: Vec<_> = metrics.iter().filter(|(name, _)| name.to_lowercase().contains(&search)).collect();
    // Record counts, other task metrics, operators, network. An order by value would move rows under the pointer.
    found.sort_by_key(|(name, _)| (name.starts_with("Shuffle."), name.contains('.'), !name.starts_with("numRecords")));
    let paged = Paged::new(view, found);
    let table = html! { table {
        thead { tr {
            th scope="col" { (context.text("Metric", "指標")) }
            @for (_, english, chinese, _) in AGGREGATIONS { th.num scope="col" { (context.text(english, chinese)) } }
        } }
        tbody { @for (name, sample) in &paged.items { tr data-key=(name) {
            td { a href=(link::with(view, "m", &toggled(&charted, name))) aria-current=[charted.contains(&name.as_str()).then_some("true")] { (name) } }
            @for (.., aggregate) in AGGREGATIONS { td.num { (units::number(aggregate(sample))) } }
        } } }
    } };
    html! { div.card {
        @if paged.items.is_empty() {
            p.empty { (context.text("No matching metrics.", "沒有符合的指標。")) }
        } @else {
            (parts::wide(context.text("Metrics", "指標"), table))
            (paged.pager(context, view))
        }
    } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_click_adds_or_removes_a_chart() {
        assert_eq!([toggled(&["a"], "b"), toggled(&["b", "a"], "a")], ["b|a", "b"]);
        assert_eq!(toggled(&["6", "5", "4", "3", "2", "1"], "7"), "7|6|5|4|3|2");
    }

    #[test]
    fn the_axis_includes_zero_unless_the_line_would_be_flat() {
        assert_eq!(range(&[(0, 40.0), (1, 50.0)]), (0.0, 50.0));
        assert_eq!(range(&[(0, -2.0)]), (-2.0, 0.0));
        assert_eq!(range(&[(0, 1e12), (1, 1e12 + 9.0)]), (1e12, 1e12 + 9.0));
    }
}
