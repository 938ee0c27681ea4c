//! What runs, in a line each: a job, or a subtask on a TaskManager.

use perennial_types::metrics::PENDING_RECORDS;
use perennial_types::{BadRecordCounts, CheckpointStatistics, JobGraph, JobId, TaskManagerId};
use serde::{Deserialize, Serialize};

use super::Load;
use crate::dispatcher::ExecutionSummary;

/// What a running job does.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct JobActivity {
    /// Name and load of the vertex with the busiest subtask.
    pub busiest: Option<(String, Load)>,
    /// Largest share of its time that any subtask waits for room downstream, 0 to 1.
    pub back_pressured: f64,
    /// When the newest completed checkpoint was triggered and when it was completed, in milliseconds of the Unix epoch.
    pub checkpoint: Option<(u64, u64)>,
    /// How many checkpoints have failed since one was completed.
    pub failed_checkpoints: u32,
    /// Why the newest of them did.
    pub checkpoint_failure: String,
    /// Records per second of the vertex that reads or writes the most.
    #[serde(default)]
    pub records: f64,
    /// How far event time is where it is last, in milliseconds since 1970; `None` without any, and after the end of the input.
    #[serde(default)]
    pub watermark: Option<i64>,
    /// Records that sources know of and have not read; `None` when none of them knows.
    #[serde(default)]
    pub pending: Option<f64>,
    /// Its bad records since its tasks last started.
    #[serde(default, skip_serializing_if = "BadRecordCounts::is_empty")]
    pub bad_records: BadRecordCounts,
}

impl JobActivity {
    /// Of a job with these executions, vertex by vertex.
    pub fn new(graph: &JobGraph, executions: &[ExecutionSummary], checkpoints: &CheckpointStatistics) -> Self {
        let by_vertex = executions.chunk_by(|one, next| one.vertex == next.vertex);
        let loads = by_vertex.filter_map(|executions| Some((executions.first()?.vertex, Load::of(executions))));
        let loads: Vec<_> = loads.collect();
        let busiest = loads.iter().max_by(|(_, one), (_, other)| one.busy.total_cmp(&other.busy));
        let name = |vertex| graph.vertices.iter().find(|known| known.id == vertex).map(|vertex| vertex.name.clone());
        let completed = checkpoints.latest_completed.as_ref();
        let own = executions.iter().flat_map(|one| one.metrics.operators.iter()).flat_map(|one| one.own_values());
        let pending = own.filter(|(name, _)| *name == PENDING_RECORDS).map(|(_, value)| value.as_f64());
        let (failed_checkpoints, why) = checkpoints.failed_in_a_row();
        Self {
            busiest: busiest.and_then(|(vertex, load)| Some((name(*vertex)?, load.clone()))),
            back_pressured: loads.iter().map(|(_, load)| load.back_pressured).fold(0.0, f64::max),
            checkpoint: completed.and_then(|completed| Some((completed.trigger_ms, completed.end_ms?))),
            failed_checkpoints,
            checkpoint_failure: why.to_owned(),
            records: loads.iter().map(|(_, load)| load.rate_in.max(load.rate_out)).fold(0.0, f64::max),
            watermark: loads.iter().filter_map(|(_, load)| load.watermark).filter(|time| *time != i64::MAX).min(),
            pending: pending.reduce(|one, other| one + other),
            bad_records: loads.iter().map(|(_, load)| load.bad_records).sum(),
        }
    }
}

/// A subtask that runs on a TaskManager.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RunningTask {
    /// Its job.
    pub job: JobId,
    /// Name of the job.
    pub job_name: String,
    /// Name of its vertex.
    pub vertex: String,
    /// Which copy of it.
    pub subtask: u32,
    /// What it does.
    pub load: Load,
}

impl RunningTask {
    /// Those of a job with these executions that run on this TaskManager.
    pub fn of<'a>(
        job: JobId,
        graph: &'a JobGraph,
        executions: &'a [ExecutionSummary],
        taskmanager: &'a TaskManagerId,
    ) -> impl Iterator<Item = Self> + 'a {
        let runs_here =
            move |one: &&ExecutionSummary| one.taskmanager.as_ref() == Some(taskmanager) && !one.state.is_terminal();
        executions.iter().filter(runs_here).map(move |execution| {
            let vertex = graph.vertices.iter().find(|vertex| vertex.id == execution.vertex);
            Self {
                job,
                job_name: graph.name.clone(),
                vertex: vertex.map_or_else(String::new, |vertex| vertex.name.clone()),
                subtask: execution.subtask,
                load: Load::of(std::slice::from_ref(execution)),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use perennial_types::{CheckpointId, CheckpointProgress, CheckpointStats};

    use super::*;

    #[test]
    fn only_failures_after_the_last_completed_checkpoint_count() {
        use CheckpointProgress::{Completed, Failed, InProgress};
        let graph = JobGraph {
            name: String::new(),
            vertices: Vec::new(),
            edges: Vec::new(),
            structural_hash: 0,
            config: BTreeMap::new(),
            run_version_max: None,
        };
        let count = |history: &[CheckpointProgress]| {
            let stats = |progress: &CheckpointProgress| CheckpointStats {
                checkpoint: CheckpointId(1),
                savepoint: false,
                progress: *progress,
                trigger_ms: 0,
                end_ms: None,
                location: None,
                discarded: false,
                failure: None,
                failure_cause: None,
                vertices: Vec::new(),
            };
            let history = history.iter().map(stats).collect();
            let statistics = CheckpointStatistics { history, ..Default::default() };
            JobActivity::new(&graph, &[], &statistics).failed_checkpoints
        };
        assert_eq!(count(&[InProgress, Failed, Failed, Failed, Completed]), 3);
        assert_eq!(count(&[Failed, Completed, Failed]), 1);
        assert_eq!(count(&[Completed, Failed, Failed]), 0);
        assert_eq!(count(&[]), 0);
    }
}
