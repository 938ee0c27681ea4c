//! Metrics of a vertex, its subtasks and their operators.

use std::ops::RangeInclusive;

use axum::extract::{Path, Query, State};
use perennial_base::unix_ms;
use perennial_client::{ExecutionSummary, JobDetails};
use perennial_types::{JobVertex, MetricValue};
use serde::Serialize;

use super::aggregate::{self, Aggregated};
use super::{Metric, Metrics, collection, find_vertex, owned};
use crate::answer::{Answer, Parameters, Refusal, part};
use crate::{Shared, read};

/// Shares of time under pressure up to which a task is well, and up to which it is hardly held back: Flink's.
const OK_MAX: f64 = 0.10;
const LOW_MAX: f64 = 0.5;

/// The name as part of a metric's id, where dots part: Flink's `MetricQueryService.replaceInvalidChars`.
fn in_id(name: &str) -> String {
    name.replace([' ', '.', ':', ','], "_")
}

/// Metrics of a subtask, those of its operators behind their names.
fn of_subtask(vertex: &JobVertex, execution: &ExecutionSummary) -> Metrics {
    let mut all = owned(execution.metrics.values());
    for operator in execution.metrics.operators.iter() {
        let Some(about) = vertex.operators.iter().find(|about| about.id == operator.operator) else { continue };
        let name = in_id(&about.name);
        let values = operator.values(&execution.metrics).into_iter().chain(operator.own_values());
        all.extend(values.map(|(metric, value)| (format!("{name}.{metric}"), value)));
    }
    all
}

fn subtasks<'a>(job: &'a JobDetails, vertex: &JobVertex) -> impl Iterator<Item = &'a ExecutionSummary> {
    let id = vertex.id;
    job.executions.iter().filter(move |execution| execution.vertex == id)
}

/// All metrics of all subtasks, behind their numbers.
pub(crate) async fn metrics(
    State(web): Shared,
    Path((job, vertex)): Path<(String, String)>,
    Query(parameters): Parameters,
) -> Result<Answer<Vec<Metric>>, Refusal> {
    read::job(&*web.gateway, &job, &parameters).await?.try_answer(|job| {
        let vertex = find_vertex(job, &vertex)?;
        let numbered = |execution: &ExecutionSummary| {
            let number = execution.subtask;
            of_subtask(vertex, execution).into_iter().map(move |(name, value)| (format!("{number}.{name}"), value))
        };
        let all: Metrics = subtasks(job, vertex).flat_map(numbered).collect();
        Ok(collection(all, &parameters))
    })
}

pub(crate) async fn subtask(
    State(web): Shared,
    Path((job, vertex, subtask)): Path<(String, String, String)>,
    Query(parameters): Parameters,
) -> Result<Answer<Vec<Metric>>, Refusal> {
    read::job(&*web.gateway, &job, &parameters).await?.try_answer(|job| {
        let vertex = find_vertex(job, &vertex)?;
        let number: u32 = part("subtaskindex", &subtask)?;
        let found = subtasks(job, vertex).find(|execution| execution.subtask == number);
        let unknown = || Refusal::not_found(format!("Invalid subtask index for vertex {}", vertex.id));
        Ok(collection(of_subtask(vertex, found.ok_or_else(unknown)?), &parameters))
    })
}

/// What the subtasks come to together: all, or those of `subtasks=0,2-4`.
pub(crate) async fn all_subtasks(
    State(web): Shared,
    Path((job, vertex)): Path<(String, String)>,
    Query(parameters): Parameters,
) -> Result<Answer<Vec<Aggregated>>, Refusal> {
    read::job(&*web.gateway, &job, &parameters).await?.try_answer(|job| {
        let vertex = find_vertex(job, &vertex)?;
        let chosen = parameters.get("subtasks").map(|text| ranges(text)).transpose()?;
        let is_chosen = |execution: &&ExecutionSummary| {
            chosen.as_ref().is_none_or(|ranges| ranges.iter().any(|range| range.contains(&execution.subtask)))
        };
        let all: Vec<Metrics> =
            subtasks(job, vertex).filter(is_chosen).map(|execution| of_subtask(vertex, execution)).collect();
        aggregate::answer(&all, &parameters)
    })
}

fn ranges(text: &str) -> Result<Vec<RangeInclusive<u32>>, Refusal> {
    let parse = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.trim().parse().ok()?..=last.trim().parse().ok()?)
    };
    let refused = |part: &str| {
        Refusal::bad_request(format!("subtasks `{part}` is invalid: expected numbers and ranges such as 0,2-4"))
    };
    let parts = text.split(',').filter(|part| !part.is_empty());
    parts.map(|part| parse(part).ok_or_else(|| refused(part))).collect()
}

/// Coordinators of operators run in the JobManager in Flink. Here none does, so there is never a metric of one.
pub(crate) async fn coordinator_metrics(
    State(web): Shared,
    Path((job, vertex)): Path<(String, String)>,
    Query(parameters): Parameters,
) -> Result<Answer<Vec<Metric>>, Refusal> {
    let job = read::job(&*web.gateway, &job, &parameters).await?;
    job.try_answer(|job| find_vertex(job, &vertex).map(|_| Vec::new()))
}

/// How far the event time of every subtask is.
pub(crate) async fn watermarks(
    State(web): Shared,
    Path((job, vertex)): Path<(String, String)>,
    Query(parameters): Parameters,
) -> Result<Answer<Vec<Metric>>, Refusal> {
    read::job(&*web.gateway, &job, &parameters).await?.try_answer(|job| {
        let vertex = find_vertex(job, &vertex)?;
        let watermark = |execution: &ExecutionSummary| {
            let id = format!("{}.currentInputWatermark", execution.subtask);
            Metric { id, value: Some(execution.metrics.input_watermark.to_string()) }
        };
        Ok(subtasks(job, vertex).map(watermark).collect())
    })
}

/// Flink's `JobVertexBackPressureInfo`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct BackPressure {
    status: &'static str,
    #[serde(rename = "backpressureLevel")]
    level: Level,
    end_timestamp: u64,
    subtasks: Vec<OfSubtask>,
    /// The level once more, under the name that Flink's dashboard reads.
    #[serde(rename = "backpressure-level")]
    level_of_dashboard: Level,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct OfSubtask {
    subtask: u32,
    #[serde(rename = "attempt-number")]
    attempt: u32,
    #[serde(rename = "backpressureLevel")]
    level: Level,
    ratio: f64,
    idle_ratio: f64,
    busy_ratio: f64,
    #[serde(rename = "backpressure-level")]
    level_of_dashboard: Level,
}

/// How much tasks are held back.
#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Ok,
    Low,
    High,
}

impl Level {
    fn of(ratio: f64) -> Self {
        match ratio {
            ratio if ratio <= OK_MAX => Self::Ok,
            ratio if ratio <= LOW_MAX => Self::Low,
            _ => Self::High,
        }
    }
}

/// How much of its time each subtask has worked, waited for room and waited for input.
pub(crate) async fn backpressure(
    State(web): Shared,
    Path((job, vertex)): Path<(String, String)>,
    Query(parameters): Parameters,
) -> Result<Answer<BackPressure>, Refusal> {
    read::job(&*web.gateway, &job, &parameters).await?.try_answer(|job| {
        let vertex = find_vertex(job, &vertex)?;
        let mut worst: f64 = 0.0;
        let mut told = Vec::new();
        for execution in subtasks(job, vertex) {
            let metrics = &execution.metrics;
            let share = |ms: u64| MetricValue::share(ms, metrics.recent_ms).as_f64().min(1.0);
            let ratio = share(metrics.recent.back_pressured_ms);
            worst = worst.max(ratio);
            told.push(OfSubtask {
                subtask: execution.subtask,
                attempt: execution.attempt,
                level: Level::of(ratio),
                ratio,
                idle_ratio: share(metrics.recent.idle_ms),
                busy_ratio: share(metrics.recent.busy_ms),
                level_of_dashboard: Level::of(ratio),
            });
        }
        let level = Level::of(worst);
        let (end_timestamp, level_of_dashboard) = (unix_ms(), level);
        Ok(BackPressure { status: "ok", level, end_timestamp, subtasks: told, level_of_dashboard })
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::json;

    use super::*;

    #[test]
    fn subtasks_are_chosen_by_numbers_and_ranges() {
        assert_eq!(ranges("0,2-4").unwrap(), [0..=0, 2..=4]);
        assert!(ranges("x").is_err() && ranges("1-").is_err());
    }

    #[test]
    fn names_are_written_as_in_flink() {
        assert_eq!(in_id("Source: Custom Source"), "Source__Custom_Source");
    }

    #[test]
    fn levels_are_flinks() {
        let levels = [0.0, 0.10, 0.11, 0.5, 0.51].map(Level::of);
        assert_eq!(json!(levels), json!(["ok", "ok", "low", "low", "high"]));
    }

    /// Parameters are read before anything is asked.
    #[test]
    fn a_list_of_names_chooses_values() {
        let all: Metrics = vec![("a".to_owned(), MetricValue::Whole(1)), ("b".to_owned(), MetricValue::Number(2.0))];
        let asked = |get: &str| BTreeMap::from([("get".to_owned(), get.to_owned())]);
        let told = |parameters| json!(collection(all.clone(), &parameters));
        assert_eq!(told(BTreeMap::new()), json!([{ "id": "a" }, { "id": "b" }]));
        assert_eq!(told(asked("b,c")), json!([{ "id": "b", "value": "2.0" }]));
    }
}
