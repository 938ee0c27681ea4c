//! What is measured here, for Prometheus and for the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use perennial_base::exposition::{Exposition, Kind, Labels};
use perennial_rpc::executor::JobNames;
use perennial_rpc::taskmanager::TaskProgress;
use perennial_types::{
    ExecutionAttemptId, JobId, MetricValue, NamedMetrics, ProcessMetrics, TaskManagerId, TaskMetrics,
};

use super::Owner;

/// What is measured of an executor.
#[derive(Debug, Clone)]
pub(super) struct MeasuredExecutor {
    pid: u32,
    names: Arc<JobNames>,
    /// The newest sample of each task that has not ended.
    tasks: BTreeMap<ExecutionAttemptId, TaskMetrics>,
}

impl MeasuredExecutor {
    pub(super) fn new(pid: u32, names: JobNames) -> Self {
        Self { pid, names: Arc::new(names), tasks: BTreeMap::new() }
    }

    pub(super) fn note(&mut self, tasks: &[TaskProgress]) {
        self.tasks.extend(tasks.iter().map(|task| (task.attempt, (*task.metrics).clone())));
    }

    pub(super) fn forget(&mut self, attempt: ExecutionAttemptId) {
        self.tasks.remove(&attempt);
    }
}

impl Owner {
    pub(super) fn measured(&mut self, job: JobId) -> Option<&mut MeasuredExecutor> {
        self.executors.get_mut(&job)?.measured.as_mut()
    }

    /// Looks at what this process and the executors use.
    pub(super) fn sample_processes(&mut self) {
        let executors = self.executors.values().filter_map(|executor| Some(executor.measured.as_ref()?.pid));
        self.process = self.meter.sample(executors.chain([std::process::id()]), Instant::now());
        self.process.memory_bytes = self.process.memory_bytes.min(self.settings.memory_bytes);
    }

    pub(super) fn measure(&self) -> Measured {
        let jobs = self.executors.iter().filter_map(|(job, executor)| Some((*job, executor.measured.clone()?)));
        Measured {
            id: self.dir.id().clone(),
            host: self.host.clone(),
            process: self.process,
            segment_bytes: self.settings.segment_bytes,
            damaged_count: self.transfer.damaged_count.load(Ordering::Relaxed),
            jobs: jobs.collect(),
        }
    }
}

/// What is measured of a TaskManager and its executors.
#[derive(Debug)]
pub(crate) struct Measured {
    id: TaskManagerId,
    host: String,
    process: ProcessMetrics,
    /// Size of a batch between tasks.
    segment_bytes: u64,
    damaged_count: u64,
    jobs: Vec<(JobId, MeasuredExecutor)>,
}

impl Measured {
    /// Batches on their way between tasks, as Flink tells of its network memory.
    fn segments(&self) -> NamedMetrics {
        let tasks = self.jobs.iter().flat_map(|(_, job)| job.tasks.values());
        let (used, all) = tasks.fold((0, 0), |(used, all), task| {
            let queued = u64::from(task.input_queue) + u64::from(task.output_queue);
            (used + queued, all + u64::from(task.input_capacity) + u64::from(task.output_capacity))
        });
        let free = all.saturating_sub(used);
        let (count, bytes) = (MetricValue::count, |segments: u64| MetricValue::count(segments * self.segment_bytes));
        vec![
            ("Status.Shuffle.Netty.TotalMemorySegments", count(all)),
            ("Status.Shuffle.Netty.UsedMemorySegments", count(used)),
            ("Status.Shuffle.Netty.AvailableMemorySegments", count(free)),
            ("Status.Shuffle.Netty.TotalMemory", bytes(all)),
            ("Status.Shuffle.Netty.UsedMemory", bytes(used)),
            ("Status.Shuffle.Netty.AvailableMemory", bytes(free)),
        ]
    }

    /// All of it.
    pub(crate) fn exposition(&self) -> Exposition {
        let mut all = Exposition::default();
        let labels = Labels::default().with("host", &self.host).with("tm_id", &self.id);
        all.add("taskmanager", &labels, self.process.values());
        all.add("taskmanager", &labels, self.segments());
        let help = "Times that this TaskManager or its tasks have found a local state file damaged or missing.";
        all.add_own("local_state_damaged_total", help, Kind::Counter, &labels, MetricValue::count(self.damaged_count));
        for (job, MeasuredExecutor { names, tasks, .. }) in &self.jobs {
            let labels = labels.with("job_id", job).with("job_name", &names.job);
            for (attempt, metrics) in tasks {
                show(&mut all, &labels, names, *attempt, metrics);
            }
        }
        all
    }
}

/// Adds a task and its operators.
fn show(all: &mut Exposition, job: &Labels, names: &JobNames, attempt: ExecutionAttemptId, metrics: &TaskMetrics) {
    // Its executor has named every vertex that it runs.
    let Some(vertex) = names.vertices.iter().find(|vertex| vertex.vertex == attempt.vertex) else { return };
    let labels = job.with("task_id", attempt.vertex).with("task_name", &vertex.name);
    let labels = labels.with("task_attempt_id", attempt).with("task_attempt_num", attempt.attempt);
    let labels = labels.with("subtask_index", attempt.subtask);
    all.add("taskmanager_job_task", &labels, metrics.values());
    for operator in metrics.operators.iter() {
        let Some((id, name)) = vertex.operators.iter().find(|(id, _)| *id == operator.operator) else { continue };
        let labels = labels.with("operator_id", id).with("operator_name", name);
        all.add("taskmanager_job_task_operator", &labels, operator.values(metrics));
        all.add("taskmanager_job_task_operator", &labels, operator.own_values());
    }
}
