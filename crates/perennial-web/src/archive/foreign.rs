//! Archives without a [`JobRecord`]: those of Flink, and of JobManagers that had no web UI. As much of a record as their answers of REST have.

use std::collections::BTreeMap;

use perennial_client::JobSummary;
use perennial_client::query::{AttemptOverview, JobOverview, Load, TaskOverview};
use perennial_types::{
    ArtifactDigest, CheckpointStatistics, ExceptionEntry, ExceptionKind, ExecutionState, JobEdge, JobException,
    JobGraph, JobId, JobStatus, JobVertex, MaxParallelism, PlanRequest, ShipStrategy, VertexId,
};
use serde::Deserialize;
use serde_json::Value;

use super::{Archive, JobRecord, items};

/// Flink's `JobDetails`: a line of a listing.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Line {
    jid: String,
    name: String,
    state: JobStatus,
    start_time: u64,
    end_time: i64,
    last_modification: u64,
    tasks: BTreeMap<String, u32>,
}

/// Flink's `JobVertexDetailsInfo`.
#[derive(Deserialize)]
struct Vertex {
    id: String,
    name: String,
    parallelism: u32,
    status: ExecutionState,
    #[serde(rename = "start-time")]
    start: i64,
    #[serde(rename = "end-time")]
    end: i64,
    tasks: BTreeMap<String, u32>,
    metrics: Counts,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Counts {
    read_records: u64,
    write_records: u64,
}

/// Flink's `RootExceptionInfo`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Failure {
    stacktrace: String,
    timestamp: u64,
}

/// A time that Flink gives as -1 when there is none.
fn known(ms: i64) -> Option<u64> {
    u64::try_from(ms).ok()
}

/// Tasks by state, whose names are lower case in a listing.
fn by_state(tasks: &BTreeMap<String, u32>) -> BTreeMap<ExecutionState, u32> {
    let count = |state: ExecutionState| tasks.iter().find(|(name, _)| name.eq_ignore_ascii_case(state.as_str()));
    ExecutionState::ALL
        .into_iter()
        .filter_map(|state| Some((state, *count(state)?.1)))
        .filter(|(_, n)| *n > 0)
        .collect()
}

/// A job in the listing of an archive.
pub(super) fn summary(line: &Value) -> Option<JobSummary> {
    let line = Line::deserialize(line).ok()?;
    Some(JobSummary {
        job: line.jid.parse().ok()?,
        name: line.name,
        status: line.state,
        start_ms: line.start_time,
        end_ms: known(line.end_time),
        modified_ms: line.last_modification,
        tasks: by_state(&line.tasks),
        slots_needed: 0,
        waiting_for: String::new(),
        wait_cause: None,
        failure: String::new(),
        restarts: 0,
    })
}

/// What an archive says of its job; `None` when it lacks what every archive has.
pub(super) fn record(archive: &Archive, job: JobId) -> Option<JobRecord> {
    let answer = |path: &str| serde_json::from_str::<Value>(archive.answer(&format!("/jobs/{job}{path}"))?).ok();
    let about = answer("")?;
    let summary = archive.overview().iter().find_map(summary)?;
    let vertices: Vec<Vertex> =
        items(&about, "vertices").iter().filter_map(|one| Vertex::deserialize(one).ok()).collect();
    let at = |id: &Value| vertices.iter().position(|vertex| Some(vertex.id.as_str()) == id.as_str());
    let nodes = about.get("plan").map(|plan| items(plan, "nodes")).unwrap_or_default();
    let edges = nodes.iter().flat_map(|node| {
        let target = node.get("id").and_then(at);
        let sources = items(node, "inputs").into_iter().filter_map(move |input| Some((at(input.get("id")?)?, target?)));
        sources.filter(|(source, target)| source < target).collect::<Vec<_>>()
    });
    let failures = answer("/exceptions").and_then(|all| Some(items(all.get("exceptionHistory")?, "entries")));
    let failures = failures.unwrap_or_default().into_iter().filter_map(|one| Failure::deserialize(one).ok());
    let exception = |(number, failure): (u64, Failure)| {
        let (at_ms, text) = (failure.timestamp, failure.stacktrace);
        ExceptionEntry::new(number, JobException { at_ms, kind: ExceptionKind::TaskFailed, text, task: None })
    };
    let overview = JobOverview {
        graph: JobGraph {
            name: summary.name.clone(),
            edges: edges.map(|(source, target)| JobEdge { source, target, ship: ShipStrategy::Forward }).collect(),
            vertices: vertices.iter().map(Vertex::described).collect::<Option<_>>()?,
            structural_hash: 0,
            config: BTreeMap::new(),
            run_version_max: None,
        },
        summary,
        artifact: ArtifactDigest::from_bytes([0; 32]),
        plan: PlanRequest::default(),
        rescale: None,
        checkpoint_directory: String::new(),
        vertices: vertices.iter().map(Vertex::overview).collect(),
        subtasks: BTreeMap::new(),
    };
    Some(JobRecord {
        overview,
        subtasks: Vec::new(),
        checkpoints: answer("/checkpoints").map(|all| counts(&all)).unwrap_or_default(),
        exceptions: (0..).zip(failures).map(exception).collect(),
        leaders: Vec::new(),
    })
}

/// How many checkpoints there were.
fn counts(all: &Value) -> CheckpointStatistics {
    let count = |name: &str| all.pointer(&format!("/counts/{name}")).and_then(Value::as_u64).unwrap_or_default();
    CheckpointStatistics {
        completed: count("completed"),
        failed: count("failed"),
        restored: count("restored"),
        ..CheckpointStatistics::default()
    }
}

impl Vertex {
    fn described(&self) -> Option<JobVertex> {
        let id: VertexId = self.id.parse().ok()?;
        Some(JobVertex {
            id,
            name: self.name.clone(),
            parallelism: self.parallelism,
            max_parallelism: MaxParallelism::default_for(self.parallelism),
            max_parallelism_is_set: false,
            slot_sharing_group: String::new(),
            operators: Vec::new(),
        })
    }

    fn overview(&self) -> TaskOverview {
        let load = Load {
            total_in: self.metrics.read_records,
            total_out: self.metrics.write_records,
            states: by_state(&self.tasks),
            ..Load::default()
        };
        let attempt = AttemptOverview {
            attempt: 0,
            subtasks: self.parallelism,
            taskmanager: None,
            start_ms: known(self.start),
            running_ms: known(self.start),
            end_ms: known(self.end),
            state: self.status,
        };
        TaskOverview { load, attempts: vec![attempt] }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// As Flink 1.20 archives a job of two vertices that has failed.
    #[test]
    fn an_archive_of_flink_has_graph_times_and_failures() {
        let (job, one, two) = ("0a".repeat(16), "01".repeat(16), "02".repeat(16));
        let vertex = |id: &str, read: u64| {
            json!({
                "id": id, "name": format!("vertex {read}"), "maxParallelism": 128, "parallelism": 2, "status": "FAILED",
                "start-time": 1500, "end-time": 1900, "duration": 400, "tasks": { "CANCELED": 1, "FAILED": 1, "RUNNING": 0 },
                "metrics": { "read-bytes": 1, "read-records": read, "write-bytes": 2, "write-records": 7 },
            })
        };
        let line = json!({
            "jid": job, "name": "orders", "state": "FAILED", "start-time": 1000, "end-time": 2000, "duration": 1000,
            "last-modification": 2000, "tasks": { "total": 4, "canceled": 2, "failed": 2 },
        });
        let inputs = json!([{ "num": 0, "id": one, "ship_strategy": "HASH", "exchange": "pipelined_bounded" }]);
        let nodes = json!([{ "id": one, "parallelism": 2 }, { "id": two, "parallelism": 2, "inputs": inputs }]);
        let failure = json!({ "exceptionName": "java.io.IOException", "stacktrace": "java.io.IOException: full", "timestamp": 1900 });
        let answers = [
            ("/jobs/overview".to_owned(), json!({ "jobs": [line] })),
            (
                format!("/jobs/{job}"),
                json!({ "vertices": [vertex(&one, 0), vertex(&two, 7)], "plan": { "nodes": nodes } }),
            ),
            (format!("/jobs/{job}/exceptions"), json!({ "exceptionHistory": { "entries": [failure] } })),
            (format!("/jobs/{job}/checkpoints"), json!({ "counts": { "completed": 3, "failed": 1, "restored": 0 } })),
        ];
        let archive = answers.map(|(path, json)| json!({ "path": path, "json": json.to_string() }));
        let archive: Archive = serde_json::from_value(json!({ "archive": archive })).unwrap();
        let record = archive.record(job.parse().unwrap()).unwrap();
        let overview = &record.overview;
        assert_eq!((overview.summary.name.as_str(), overview.summary.end_ms), ("orders", Some(2000)));
        assert_eq!(
            overview.summary.tasks,
            BTreeMap::from([(ExecutionState::Canceled, 2), (ExecutionState::Failed, 2)])
        );
        assert_eq!(overview.graph.edges.iter().map(|edge| (edge.source, edge.target)).collect::<Vec<_>>(), [(0, 1)]);
        assert_eq!(overview.vertices[1].load.total_in, 7);
        assert_eq!(record.exceptions[0].root.text, "java.io.IOException: full");
        assert_eq!((record.checkpoints.completed, record.checkpoints.failed), (3, 1));
    }
}
