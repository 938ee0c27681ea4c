//! Real JobManagers, and a TaskManager that only pretends to run what they deploy.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial_client::{Ask, Client, DispatcherGateway, JobSummary, Prepared, SubmitJob, query};
use perennial_rpc::taskmanager::{FromTaskManager, TaskProgress};
use perennial_tests::fake_taskmanager::{Attached, FakeTaskManager};
use perennial_tests::{Cluster, ClusterBuilder, Endpoint, Process};
use perennial_types::{
    ExecutionState, JobEdge, JobGraph, JobId, JobStatus, JobVertex, MaxParallelism, PlanRequest, RequestId,
    ShipStrategy, TaskCounts, TaskMetrics, VertexId,
};

/// More than any job here needs.
const SLOTS: u32 = 1000;

/// Nothing here takes this long.
const PATIENCE: Duration = Duration::from_secs(60);

/// Milliseconds that a sample of a task is about.
const RECENT_MS: u64 = 2000;

/// A cluster of three JobManagers.
pub(crate) struct Scene {
    cluster: Cluster,
    taskmanager: FakeTaskManager,
    _attached: Vec<Attached>,
    pub(crate) client: Client,
    /// What is submitted, but for its graph.
    job: SubmitJob,
}

impl Scene {
    pub(crate) async fn new(binary: &Path) -> Result<Self> {
        let cluster = ClusterBuilder::new(binary)
            .config("execution.checkpointing.interval", "0")
            .jobmanagers(3)
            .taskmanagers(0, 1)
            .start()?;
        let taskmanager = FakeTaskManager::new("tm-a", SLOTS).with_heartbeats();
        let attached = cluster.rpc_addresses().into_iter().map(|address| taskmanager.attach(address)).collect();
        let endpoints: Vec<String> = cluster.endpoints().split(',').map(str::to_owned).collect();
        let client = Client::new(&endpoints, PATIENCE)?;
        let plan = PlanRequest { job: Some("idle".to_owned()), ..PlanRequest::default() };
        let prepared = Prepared::new(binary, plan.clone(), PATIENCE).await?;
        client.upload(&prepared.artifact).await.context("the artifact was not stored")?;
        let job = SubmitJob {
            request: RequestId::random(),
            job: None,
            artifact: prepared.artifact.digest(),
            plan,
            graph: prepared.plan.graph,
            restore: None,
        };
        Ok(Self { cluster, taskmanager, _attached: attached, client, job })
    }

    /// Submits so many jobs of this shape, and waits until all their tasks run.
    pub(crate) async fn submit(&self, jobs: usize, vertices: usize, parallelism: u32) -> Result<Vec<JobId>> {
        let mut submitted = Vec::with_capacity(jobs);
        for number in 0..jobs {
            let graph = graph(number, vertices, parallelism);
            let job = SubmitJob { request: RequestId::random(), graph, ..self.job.clone() };
            submitted.push(self.client.submit_job(job).await?);
        }
        let tasks = u32::try_from(vertices)? * parallelism;
        let runs = |job: &JobSummary| {
            job.status == JobStatus::Running && job.tasks.get(&ExecutionState::Running).copied() == Some(tasks)
        };
        self.wait_for(&submitted, runs).await?;
        for job in &submitted {
            self.report(*job, 0).await;
        }
        Ok(submitted)
    }

    /// Cancels these jobs, and waits until they have ended.
    pub(crate) async fn cancel(&self, jobs: &[JobId]) -> Result<()> {
        for job in jobs {
            self.client.cancel_job(*job, RequestId::random()).await?;
        }
        self.wait_for(jobs, |job| job.status.is_globally_terminal()).await
    }

    async fn wait_for(&self, jobs: &[JobId], holds: impl Fn(&JobSummary) -> bool) -> Result<()> {
        let start = Instant::now();
        loop {
            let known = self.client.ask(query::Jobs).await?;
            let there = known.iter().filter(|job| jobs.contains(&job.job) && holds(job)).count();
            if there == jobs.len() {
                return Ok(());
            }
            ensure!(start.elapsed() < PATIENCE, "only {there} of {} jobs got there: {known:?}", jobs.len());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Says what the tasks of a job do. Other numbers for each `round`, as they would be.
    pub(crate) async fn report(&self, job: JobId, round: u64) {
        let tasks = self.taskmanager.running(job).into_iter().enumerate().map(|(at, attempt)| {
            let recent = TaskCounts {
                records_in: 40_000 + 997 * round,
                records_out: 20_000 + 499 * round,
                busy_ms: (at as u64 * 131 + round * 57) % RECENT_MS,
                ..TaskCounts::default()
            };
            let total = TaskCounts { records_in: 20_000 * round, records_out: 10_000 * round, ..recent };
            TaskProgress {
                job,
                attempt,
                metrics: Box::new(TaskMetrics { total, recent, recent_ms: RECENT_MS, ..TaskMetrics::default() }),
            }
        });
        self.taskmanager.say(FromTaskManager::Progress(tasks.collect())).await;
    }

    /// The leader and another member: the REST port and the process of each.
    pub(crate) fn members(&self) -> Result<[(Endpoint, &Process); 2]> {
        let (leader, _) = self.cluster.leader(PATIENCE)?;
        let member = |index: usize| {
            Ok::<_, anyhow::Error>((
                self.cluster.endpoint(index)?,
                self.cluster.processes().nth(index).context("it is not up")?,
            ))
        };
        Ok([member(leader)?, member(usize::from(leader == 0))?])
    }

    /// Epoch of the leader.
    pub(crate) fn epoch(&self) -> Result<u64> {
        Ok(self.cluster.leader(PATIENCE)?.1)
    }
}

/// A line of vertices, each of which sends to the next by key.
fn graph(number: usize, vertices: usize, parallelism: u32) -> JobGraph {
    let vertex = |at: usize| JobVertex {
        id: VertexId::from_bytes((at as u128 + 1).to_le_bytes()),
        name: format!("KeyedProcess {at} -> Map -> Filter"),
        parallelism,
        max_parallelism: MaxParallelism::default_for(parallelism),
        max_parallelism_is_set: false,
        slot_sharing_group: "default".to_owned(),
        operators: Vec::new(),
    };
    JobGraph {
        name: format!("orders by region, part {number}"),
        vertices: (0..vertices).map(vertex).collect(),
        edges: (1..vertices).map(|at| JobEdge { source: at - 1, target: at, ship: ShipStrategy::Hash }).collect(),
        structural_hash: 1,
        config: BTreeMap::new(),
        run_version_max: None,
    }
}
