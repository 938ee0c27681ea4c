//! The vertices of a job: as a graph, or as a list when they are many. A click shows the subtasks of one.

use maud::{Markup, html};
use perennial_client::query::{JobOverview, Load, bottleneck};
use perennial_types::JobVertex;

use super::{hour, subtasks};
use crate::context::Context;
use crate::graph::{Sizes, draw, label, lay_out};
use crate::pages::View;
use crate::parts::{self, Paged};
use crate::{Section, link, load, units};

/// Vertices and edges of a graph that can be read as one.
const VERTICES_MAX: usize = 80;
const EDGES_MAX: usize = 400;

/// Height of a box below the name.
const FIGURES_HEIGHT: f64 = 88.0;

pub(super) fn sections(context: &Context<'_>, view: &View, job: &JobOverview) -> Vec<Section> {
    let slowest = bottleneck(&job.graph, job.vertices.iter().map(|task| &task.load));
    let is_large = job.graph.vertices.len() > VERTICES_MAX || job.graph.edges.len() > EDGES_MAX;
    let chosen =
        view.parameters.get("v").and_then(|id| job.graph.vertices.iter().find(|vertex| vertex.id.to_string() == *id));
    let subtasks = chosen.map(|vertex| Section::new("subtasks", subtasks::card(context, view, job, vertex)));
    if !is_large {
        let graph = html! { div.card { (super::legend(&[
            ("busy", context.text("busy", "忙碌")),
            ("backpressured", context.text("backpressured", "背壓")),
            ("idle", context.text("idle", "閒置")),
            ("", context.text("(share of time, for the busiest subtask of each vertex)", "（最忙的子任務）")),
        ])) (drawing(context, view, job, slowest)) } };
        let hour = Section::new("hour", hour::card(context, job.summary.job));
        return [Section::new("graph", graph), hour].into_iter().chain(subtasks).collect();
    }
    if let Some(subtasks) = subtasks {
        let back =
            html! { p { a href=(link::with(view, "v", "")) { "← " (context.text("All vertices", "所有 vertex")) } } };
        return vec![Section::new("back", back), subtasks];
    }
    let search = view.parameters.get("q").map_or("", |text| text.trim());
    vec![
        Section::new("hour", hour::card(context, job.summary.job)),
        Section::new("search", form(context, view, search)),
        Section::new("vertices", list(context, view, job, slowest, search)),
    ]
}

/// A total of records since the tasks started, with its rate while they run.
pub(super) fn records(load: &Load, total: u64, rate: f64) -> String {
    if load.states.is_empty() {
        "–".to_owned()
    } else if load.states.keys().all(|state| state.is_terminal()) {
        units::count(total)
    } else {
        format!("{} ({}/s)", units::count(total), units::short(rate))
    }
}

/// How far event time is behind the clock. Times of another age, such as those of a replay, are shown as they are.
pub(super) fn lag(watermark: Option<i64>) -> String {
    let Some(watermark) = watermark else { return "–".to_owned() };
    if watermark == i64::MAX {
        // After the last record.
        return "∞".to_owned();
    }
    match load::lag(watermark, perennial_base::unix_ms()) {
        Some(behind) => units::duration(behind),
        None => units::utc(u64::try_from(watermark).unwrap_or(0)),
    }
}

fn drawing(context: &Context<'_>, view: &View, job: &JobOverview, slowest: Option<usize>) -> Markup {
    let edges: Vec<(usize, usize)> = job.graph.edges.iter().map(|edge| (edge.source, edge.target)).collect();
    let height = label::height(job.graph.vertices.iter().map(|vertex| vertex.name.as_str())) + FIGURES_HEIGHT;
    let layout =
        lay_out(job.graph.vertices.len(), &edges, Sizes { width: label::WIDTH, height, gap_x: 46.0, gap_y: 22.0 });
    let nodes = job.graph.vertices.iter().zip(&job.vertices).zip(&layout.nodes).enumerate();
    let nodes = html! { @for (at, ((vertex, task), place)) in nodes {
        (node(context, view, vertex, &task.load, *place, height, slowest == Some(at)))
    } };
    let ships: Vec<String> = job.graph.edges.iter().map(|edge| format!("{:?}", edge.ship).to_uppercase()).collect();
    draw(context.text("Job graph", "作業執行圖"), &layout, &ships, &nodes)
}

fn node(
    context: &Context<'_>,
    view: &View,
    vertex: &JobVertex,
    load: &Load,
    (x, y): (f64, f64),
    height: f64,
    is_slowest: bool,
) -> Markup {
    let (bar, right) = (label::WIDTH - 20.0, label::WIDTH - 10.0);
    let (busy, pressured) = load::parts_of(load, bar);
    let id = vertex.id.to_string();
    let is_chosen = view.parameters.get("v") == Some(&id);
    let troubled = load.states.iter().find(|(state, _)| parts::tone_of_execution(**state) == parts::Tone::Bad);
    html! {
        a.node.slowest[is_slowest] href=(link::with(view, "v", if is_chosen { "" } else { &id })) aria-current=[is_chosen.then_some("true")]
            transform={ "translate(" (format!("{x:.0}")) "," (format!("{y:.1}")) ")" } {
            rect.box width=(label::WIDTH) height=(height) rx="8" {}
            (label::draw(&vertex.name))
            g transform={ "translate(0," (height - FIGURES_HEIGHT) ")" } {
                text.muted x="10" y="20" { (context.text("parallelism", "平行度")) " " (vertex.parallelism) }
                @let lag = lag(load.watermark);
                @if let Some((state, count)) = troubled {
                    text.alarm x=(right) y="20" text-anchor="end" { "▲ " (count) " " (state) }
                } @else if is_slowest {
                    text.alarm x=(right) y="20" text-anchor="end" { "▲ " (context.text("bottleneck", "瓶頸")) }
                } @else if load.watermark.is_some() && lag.len() < 12 {
                    // A date would not fit.
                    text.muted x=(right) y="20" text-anchor="end" { (context.text("lag", "落後")) " " (lag) }
                }
                text.muted x="10" y="35" { (context.text("records in", "輸入")) }
                text.value x=(right) y="35" text-anchor="end" { (records(load, load.total_in, load.rate_in)) }
                text.muted x="10" y="50" { (context.text("records out", "輸出")) }
                text.value x=(right) y="50" text-anchor="end" { (records(load, load.total_out, load.rate_out)) }
                @if !load.states.is_empty() { text.muted x="10" y="65" { (load::words(context, load)) } }
                rect.idle x="10" y="72" width=(bar) height="7" rx="3" {}
                rect.busy x="10" y="72" width=(format!("{busy:.1}")) height="7" rx="3" {}
                rect.backpressured x=(format!("{:.1}", 10.0 + busy)) y="72" width=(format!("{pressured:.1}")) height="7" {}
            }
        }
    }
}

fn form(context: &Context<'_>, view: &View, search: &str) -> Markup {
    let label = context.text("Vertex name", "vertex 名稱");
    html! { form.filters method="get" action=(link::below(&view.path)) {
        input type="search" name="q" value=(search) placeholder=(label) aria-label=(label);
        button { (context.text("Search", "搜尋")) }
    } }
}

/// The vertices by how busy they are, the bottleneck first.
fn list(context: &Context<'_>, view: &View, job: &JobOverview, slowest: Option<usize>, search: &str) -> Markup {
    let search = search.to_lowercase();
    let all = job.graph.vertices.iter().zip(job.vertices.iter().map(|task| &task.load)).enumerate();
    let mut found: Vec<(usize, (&JobVertex, &Load))> =
        all.filter(|(_, (vertex, _))| vertex.name.to_lowercase().contains(&search)).collect();
    found.sort_by_key(|(at, (_, load))| (slowest != Some(*at), std::cmp::Reverse(subtasks::step(load.busy)), *at));
    let paged = Paged::new(view, found);
    let table = html! { table {
        thead { tr {
            th scope="col" { (context.text("Vertex", "Vertex")) }
            th scope="col" { (context.text("Parallelism", "平行度")) }
            th scope="col" { (context.text("Load", "負載")) }
            th scope="col" { (context.text("Records in", "輸入記錄數")) }
            th scope="col" { (context.text("Records out", "輸出記錄數")) }
            th scope="col" { (context.text("Watermark lag", "Watermark 落後")) }
        } }
        tbody { @for (at, (vertex, load)) in &paged.items { tr {
            td { a href=(link::with(view, "v", &vertex.id.to_string())) { (label::readable(&vertex.name)) }
                @if slowest == Some(*at) { " " (parts::badge(parts::Tone::Bad, context.text("bottleneck", "瓶頸"))) } }
            td { (vertex.parallelism) }
            td { (load::bar(context, load)) }
            td.nowrap { (records(load, load.total_in, load.rate_in)) }
            td.nowrap { (records(load, load.total_out, load.rate_out)) }
            td.nowrap { (lag(load.watermark)) }
        } } }
    } };
    html! { div.card {
        @if paged.items.is_empty() {
            p.empty { (context.text("No matching vertices.", "沒有符合名稱的 vertex。")) }
        } @else {
            (parts::wide("Vertices", table))
            (paged.pager(context, view))
        }
    } }
}
