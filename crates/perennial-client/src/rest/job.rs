//! Jobs: a line of a listing, and one job with its vertices.

use std::collections::BTreeMap;

use perennial_base::unix_ms;
use perennial_rpc::dispatcher::{ExecutionSummary, JobDetails, JobSummary};
use perennial_types::{ArtifactDigest, ExecutionState, JobId, JobStatus, JobVertex, VertexId, WaitCause};
use serde::Serialize;

use super::subtask::{ByState, IoMetrics, Span, Subtask, aggregate, count};
use super::{Plan, or_unknown};

/// A job in a listing: Flink's `JobDetails`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct JobLine {
    jid: JobId,
    name: String,
    start_time: u64,
    end_time: i64,
    duration: u64,
    state: JobStatus,
    last_modification: u64,
    /// How many there are, and how many in each state.
    #[serde(serialize_with = "super::fields")]
    tasks: Vec<(String, u32)>,
    /// Flink 2 counts here what its SQL planner has not decided yet.
    pending_operators: u32,
    #[serde(flatten)]
    ours: Option<Ours>,
}

/// What only we say of a job.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct Ours {
    slots_needed: u32,
    waiting_for: String,
    wait_cause: Option<WaitCause>,
    failure: String,
    restarts: u32,
}

impl From<&JobSummary> for JobLine {
    fn from(job: &JobSummary) -> Self {
        let total = ("total".to_owned(), job.tasks.values().sum());
        let in_state = |state: ExecutionState| {
            (state.as_str().to_ascii_lowercase(), job.tasks.get(&state).copied().unwrap_or_default())
        };
        Self {
            jid: job.job,
            name: job.name.clone(),
            start_time: job.start_ms,
            end_time: or_unknown(job.end_ms),
            duration: duration(job),
            state: job.status,
            last_modification: job.modified_ms,
            tasks: std::iter::once(total).chain(ExecutionState::ALL.map(in_state)).collect(),
            pending_operators: 0,
            ours: None,
        }
    }
}

impl JobLine {
    /// With fields of our own: slots, restarts, what it waits for and why it failed.
    pub fn with_ours(job: &JobSummary) -> Self {
        Self { ours: Some(job.into()), ..job.into() }
    }
}

impl From<&JobSummary> for Ours {
    fn from(job: &JobSummary) -> Self {
        let (waiting_for, failure) = (job.waiting_for.clone(), job.failure.clone());
        Self {
            slots_needed: job.slots_needed,
            waiting_for,
            wait_cause: job.wait_cause,
            failure,
            restarts: job.restarts,
        }
    }
}

/// Milliseconds from the start of a job to its end, or to now.
pub fn duration(job: &JobSummary) -> u64 {
    job.end_ms.unwrap_or_else(unix_ms).saturating_sub(job.start_ms)
}

/// A job with its vertices: Flink's `JobDetailsInfo`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct Job {
    jid: JobId,
    name: String,
    #[serde(rename = "isStoppable")]
    is_stoppable: bool,
    state: JobStatus,
    job_type: &'static str,
    start_time: u64,
    end_time: i64,
    duration: u64,
    #[serde(rename = "maxParallelism")]
    max_parallelism: i64,
    now: u64,
    timestamps: BTreeMap<&'static str, u64>,
    vertices: Vec<Vertex>,
    /// Vertices in each state, where a listing counts tasks.
    status_counts: ByState<usize>,
    pending_operators: u32,
    plan: Plan,
    #[serde(flatten)]
    ours: Option<Ours>,
    #[serde(skip_serializing_if = "Option::is_none")]
    artifact: Option<ArtifactDigest>,
    /// Where its checkpoints go.
    #[serde(skip_serializing_if = "Option::is_none")]
    checkpoint_directory: Option<String>,
}

/// Flink's `JobVertexDetailsInfo`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Vertex {
    id: VertexId,
    slot_sharing_group_id: String,
    name: String,
    max_parallelism: u32,
    parallelism: u32,
    status: ExecutionState,
    #[serde(flatten)]
    span: Span,
    tasks: ByState<usize>,
    metrics: IoMetrics,
    #[serde(skip_serializing_if = "Option::is_none")]
    subtasks: Option<Vec<Subtask>>,
}

impl From<&JobDetails> for Job {
    fn from(details: &JobDetails) -> Self {
        let (job, graph) = (&details.summary, &details.graph);
        let entered = |status: JobStatus| (status.as_str(), details.entered.get(&status).copied().unwrap_or_default());
        let vertex = |vertex| Vertex::new(job.job, vertex, &of_vertex(details, vertex.id));
        let vertices: Vec<Vertex> = graph.vertices.iter().map(vertex).collect();
        let in_state = |state| vertices.iter().filter(|vertex| vertex.status == state).count();
        let max_parallelism = vertices.iter().map(|vertex| i64::from(vertex.max_parallelism)).max().unwrap_or(-1);
        Self {
            jid: job.job,
            name: job.name.clone(),
            is_stoppable: false,
            state: job.status,
            job_type: "STREAMING",
            start_time: job.start_ms,
            end_time: or_unknown(job.end_ms),
            duration: duration(job),
            max_parallelism,
            now: unix_ms(),
            timestamps: JobStatus::ALL.map(entered).into(),
            status_counts: ExecutionState::ALL.map(|state| (state.as_str(), in_state(state))).into(),
            vertices,
            pending_operators: 0,
            plan: Plan::new(job.job, graph),
            ours: None,
            artifact: None,
            checkpoint_directory: None,
        }
    }
}

impl Job {
    /// With fields of our own: those of a listing, its artifact, the place of its checkpoints and every subtask.
    pub fn with_ours(details: &JobDetails) -> Self {
        let mut job = Self::from(details);
        for vertex in &mut job.vertices {
            vertex.subtasks = Some(of_vertex(details, vertex.id).into_iter().map(Subtask::with_ours).collect());
        }
        let checkpoint_directory = Some(details.checkpoint_directory.clone()).filter(|directory| !directory.is_empty());
        Self { ours: Some((&details.summary).into()), artifact: Some(details.artifact), checkpoint_directory, ..job }
    }
}

fn of_vertex(job: &JobDetails, vertex: VertexId) -> Vec<&ExecutionSummary> {
    job.executions.iter().filter(|execution| execution.vertex == vertex).collect()
}

impl Vertex {
    fn new(job: JobId, vertex: &JobVertex, executions: &[&ExecutionSummary]) -> Self {
        Self {
            id: vertex.id,
            slot_sharing_group_id: group_id(job, &vertex.slot_sharing_group),
            name: vertex.name.clone(),
            max_parallelism: vertex.max_parallelism.get(),
            parallelism: vertex.parallelism,
            status: aggregate(executions),
            span: Span::of(executions),
            tasks: count(executions),
            metrics: IoMetrics::of(executions),
            subtasks: None,
        }
    }
}

/// An id for a slot-sharing group, which has a name here: 32 hexadecimal digits, the same whoever is asked (FNV-1a).
fn group_id(job: JobId, name: &str) -> String {
    const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let bytes = job.as_bytes().iter().chain(name.as_bytes());
    format!("{:032x}", bytes.fold(OFFSET, |hash, byte| (hash ^ u128::from(*byte)).wrapping_mul(PRIME)))
}
