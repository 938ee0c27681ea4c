//! One job: how it stands, what can be done with it, and one of several views.

mod autoscaling;
mod causes;
mod checkpoint;
mod checkpoints;
pub(super) mod configuration;
mod exceptions;
pub(crate) mod forms;
mod graph;
mod head;
mod hour;
mod metrics;
mod savepoints;
mod subtasks;
mod timeline;

use maud::{Markup, html};
use perennial_client::query;

use self::savepoints::Savepoints;
use super::{Missing, View, deployments, jobs};
use crate::context::Context;
use crate::{Page, Section, parts};

pub(super) async fn page(context: &Context<'_>, view: &View, id: &str) -> Result<Page, Missing> {
    let id = id.parse().map_err(|_| Missing::NotFound)?;
    let vertex = view.parameters.get("v").and_then(|vertex| vertex.parse().ok());
    let (known, explained, deployed) =
        tokio::join!(context.job(id, vertex), context.ask_leader(query::Explain(id)), context.deployments());
    let may_have_deployment = !deployed.as_ref().is_ok_and(|all| deployments::of_job(all, id).is_none());
    let deployed = deployed.unwrap_or_default();
    let deployment = deployments::of_job(&deployed, id);
    let known = known?;
    let mut job = known.value.ok_or(Missing::NotFound)?;
    if known.age.is_some() {
        // Only the leader has metrics, and zeros would look like a stalled job.
        job.vertices.iter_mut().for_each(|vertex| vertex.load = query::Load::default());
    }
    let tabs = parts::tabs(
        context,
        view,
        &[
            ("graph", context.text("Graph", "執行圖")),
            ("metrics", context.text("Metrics", "指標")),
            ("checkpoints", context.text("Checkpoints", "檢查點")),
            ("exceptions", context.text("Exceptions", "例外")),
            ("timeline", context.text("Timeline", "時間軸")),
            ("autoscaling", context.text("Autoscaling", "自動調整")),
            ("configuration", context.text("Configuration", "設定")),
        ],
    );
    let tab = view.parameters.get("tab").map_or("", String::as_str);
    let savepoints = Savepoints::of(context, &job, tab == "checkpoints", may_have_deployment).await;
    let actions = match job.summary.status.is_globally_terminal() {
        true => savepoints.start(context),
        false => head::actions(context, &job, deployment),
    };
    let mut sections = vec![
        Section::new("job", head::summary(context, &job, known.age)),
        Section::new("deployment", deployments::note(context, &deployed, id).unwrap_or_default()),
        Section::new("causes", causes::list(context, &job.summary, explained.ok().flatten())),
        Section::new("actions", actions),
        Section::new("asked", head::asked(context, view, id).await),
        Section::new("tabs", tabs),
    ];
    sections.extend(match tab {
        "metrics" => metrics::sections(context, view, &job).await,
        "checkpoints" => checkpoints::sections(context, view, &job, savepoints.list(context, view)).await?,
        "exceptions" => exceptions::sections(context, &job).await?,
        "timeline" => timeline::sections(context, view, &job).await?,
        "autoscaling" => autoscaling::sections(context, id).await,
        "configuration" => configuration::sections(context, &job),
        _ => graph::sections(context, view, &job),
    });
    Ok(Page { title: job.summary.name, sections })
}

/// What a view shows that needs a leader while there is none. The stream never puts it in the place of what was there before.
fn unanswered(context: &Context<'_>) -> Vec<Section> {
    let text = context.text(
        "This page needs a leading JobManager, and none is reachable. Reload in a moment.",
        "這些資料只有 leader 知道，但目前沒有 leader 回應。請稍後重新載入。",
    );
    vec![Section::new("unanswered", html! { p.note.warn { (text) } })]
}

/// What the colours of a drawing mean, by their classes. A text without a class stands for itself.
fn legend(entries: &[(&str, &str)]) -> Markup {
    html! { p.legend.muted { @for (class, text) in entries { span {
        @if !class.is_empty() {
            svg.sample viewBox="0 0 10 10" aria-hidden="true" { rect class=(class) width="10" height="10" rx="2" {} } " "
        }
        (text)
    } } } }
}

#[cfg(test)]
mod testing {
    use std::collections::BTreeMap;

    use perennial_client::query::{JobOverview, TaskOverview};
    use perennial_types::{
        ArtifactDigest, JobEdge, JobGraph, JobStatus, JobVertex, MaxParallelism, PlanRequest, ShipStrategy, VertexId,
    };

    use super::jobs::testing;

    fn vertex_id(number: usize) -> VertexId {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&(number as u64).to_le_bytes());
        VertexId::from_bytes(bytes)
    }

    /// A job that runs, with so many vertices that do nothing.
    pub(super) fn job(vertices: usize, edges: &[(usize, usize)]) -> JobOverview {
        let vertex = |number: usize| JobVertex {
            id: vertex_id(number),
            name: format!("vertex {number}"),
            parallelism: 1,
            max_parallelism: MaxParallelism::default_for(1),
            max_parallelism_is_set: false,
            slot_sharing_group: "default".to_owned(),
            operators: Vec::new(),
        };
        let edge =
            |(source, target): &(usize, usize)| JobEdge { source: *source, target: *target, ship: ShipStrategy::Hash };
        let graph = JobGraph {
            name: "job".to_owned(),
            vertices: (0..vertices).map(vertex).collect(),
            edges: edges.iter().map(edge).collect(),
            structural_hash: 0,
            config: BTreeMap::new(),
            run_version_max: None,
        };
        JobOverview {
            summary: testing::job(1, "job", JobStatus::Running),
            graph,
            artifact: ArtifactDigest::from_bytes([1; 32]),
            plan: PlanRequest::default(),
            rescale: None,
            checkpoint_directory: String::new(),
            vertices: vec![TaskOverview::default(); vertices],
            subtasks: BTreeMap::new(),
        }
    }
}
