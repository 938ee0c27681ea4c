//! A cluster that answers from memory: one JobManager, one TaskManager, and as many jobs as a test wants.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use perennial_client::query::{
    CheckpointHistory, ClusterHealth, JobActivity, LeaderChange, ReasonKind, RunningTask, Symptoms,
};
use perennial_client::request::{self, AnyRequest, AnyResponse};
use perennial_client::{
    Answer, CancelJobError, ChangedMember, ClusterStatus, DeploymentError, DispatcherGateway, ErrorCode,
    ExecutionSummary, GroupError, GroupGateway, Hardware, Instruction, JobDetails, JobSummary, LeaderTransfer,
    LeadershipSummary, LeaseStep, MemberChange, MemberRole, MemberStatus, MemberSummary, Node, Place, Query,
    RequestError, RescaleJobError, SnapshotContent, Stale, StateAge, TaskManagerSummary, Unavailable, health, query,
};
use perennial_types::deployment::{
    DeploymentAction, DeploymentSpec, DeploymentStatus, Revision, RevisionOutcome, RolloutPhase,
};
use perennial_types::{
    ArtifactDigest, CertificateEnd, CheckpointStatistics, ExecutionState, JobEdge, JobGraph, JobId, JobManagerId,
    JobStatus, JobVertex, LeaderEpoch, MaxParallelism, Parallelism, PlanRequest, ProcessMetrics, RequestId, Rescale,
    ShipStrategy, TaskManagerId, TaskMetrics, VertexId,
};

/// What somebody calls a job who wants to know what the pages make of it.
pub(super) const NAME: &str = "<script>alert(1)</script>\"'&";

pub(super) struct Fake {
    pub(super) has_leader: AtomicBool,
    /// Whether any question but that about the members is answered.
    pub(super) answers: AtomicBool,
    pub(super) jobs: AtomicU8,
    /// Of each job.
    pub(super) vertices: usize,
    /// How often the first page was made: no other question is asked for it alone.
    pub(super) looks: AtomicUsize,
    pub(super) certificate: OnceLock<CertificateEnd>,
    pub(super) offers_slots: AtomicBool,
    pub(super) is_cancelled: AtomicBool,
    /// The newest rescale of every job.
    pub(super) rescale: OnceLock<Rescale>,
    /// The first rescale that was requested.
    pub(super) requested: OnceLock<Parallelism>,
}

impl Fake {
    pub(super) fn new(jobs: u8, vertices: usize) -> Arc<Self> {
        let (has_leader, looks, certificate) = (AtomicBool::new(true), AtomicUsize::new(0), OnceLock::new());
        let (offers_slots, (is_cancelled, rescale, requested)) = (true.into(), Default::default());
        Arc::new(Self {
            has_leader,
            answers: true.into(),
            jobs: jobs.into(),
            vertices,
            looks,
            certificate,
            offers_slots,
            is_cancelled,
            rescale,
            requested,
        })
    }

    fn leader(&self) -> Result<(), Unavailable> {
        let has_leader = self.has_leader.load(Relaxed);
        if has_leader { Ok(()) } else { Err(Unavailable::NoLeader { reason: "quorum is lost".to_owned() }) }
    }

    fn summaries(&self) -> Vec<JobSummary> {
        (1..=self.jobs.load(Relaxed)).map(|number| self.summary(JobId::from_bytes([number; 16]))).collect()
    }

    fn summary(&self, job: JobId) -> JobSummary {
        JobSummary {
            job,
            name: NAME.to_owned(),
            status: if self.is_cancelled.load(Relaxed) { JobStatus::Canceled } else { JobStatus::Running },
            start_ms: 1000,
            end_ms: None,
            modified_ms: 2000,
            tasks: BTreeMap::from([(ExecutionState::Running, self.vertices as u32)]),
            slots_needed: 1,
            waiting_for: NAME.to_owned(),
            wait_cause: Some(perennial_types::WaitCause::Other),
            failure: NAME.to_owned(),
            restarts: 2,
        }
    }

    fn details(&self, job: JobId) -> Option<JobDetails> {
        let id = |number: usize| VertexId::from_bytes((number as u128).to_le_bytes());
        let vertex = |number| JobVertex {
            id: id(number),
            name: NAME.to_owned(),
            parallelism: 1,
            max_parallelism: MaxParallelism::default_for(1),
            max_parallelism_is_set: false,
            slot_sharing_group: "default".to_owned(),
            operators: Vec::new(),
        };
        let execution = |number| ExecutionSummary {
            vertex: id(number),
            subtask: 0,
            attempt: 0,
            state: ExecutionState::Running,
            taskmanager: Some(TaskManagerId("tm-1".to_owned())),
            host: "127.0.0.1".to_owned(),
            endpoint: "127.0.0.1:1".to_owned(),
            times: [(ExecutionState::Running, 1100)].into_iter().collect(),
            start_ms: Some(1100),
            end_ms: None,
            metrics: TaskMetrics::default(),
            failure: String::new(),
        };
        // Each vertex feeds the next one and one that is further on.
        let edge = |source, target| JobEdge { source, target, ship: ShipStrategy::Hash };
        let edges = (0..self.vertices).flat_map(|at| [edge(at, at + 1), edge(at, at + 7)]);
        let graph = JobGraph {
            name: NAME.to_owned(),
            vertices: (0..self.vertices).map(vertex).collect(),
            edges: edges.filter(|edge| edge.target < self.vertices).collect(),
            structural_hash: 0,
            config: BTreeMap::new(),
            run_version_max: None,
        };
        self.summaries().into_iter().find(|summary| summary.job == job).map(|summary| JobDetails {
            summary,
            graph,
            artifact: ArtifactDigest::from_bytes([9; 32]),
            plan: PlanRequest::default(),
            executions: (0..self.vertices).map(execution).collect(),
            previous: Arc::default(),
            entered: BTreeMap::from([(JobStatus::Running, 1200)]),
            rescale: self.rescale.get().cloned(),
            checkpoint_directory: String::new(),
        })
    }

    fn taskmanagers(&self) -> Vec<TaskManagerSummary> {
        let (slots, free_slots) = if self.offers_slots.load(Relaxed) { (4, 2) } else { (0, 0) };
        vec![TaskManagerSummary {
            id: TaskManagerId("tm-1".to_owned()),
            host: "127.0.0.1".to_owned(),
            pid: 42,
            slots,
            free_slots,
            heartbeat_age_ms: 10,
            stale_commands: 0,
            allocated: self.summaries().into_iter().take(2).map(|job| job.job).collect(),
            hardware: Hardware {
                cpu_cores: 8,
                memory_bytes: 1 << 33,
                free_memory_bytes: 1 << 32,
                managed_memory_bytes: 1 << 31,
            },
            process: ProcessMetrics::default(),
            unfit: None,
        }]
    }

    fn cluster(&self) -> ClusterStatus {
        let id = JobManagerId(1);
        let name = "jm-1".to_owned();
        ClusterStatus {
            cluster: None,
            from: id,
            epoch: LeaderEpoch(3),
            leader: self.has_leader.load(Relaxed).then_some(id),
            applied: 17,
            members: vec![MemberSummary { id, name, address: "127.0.0.1:1".to_owned(), voter: true, lag: None }],
            own: MemberStatus {
                role: MemberRole::Leader,
                certificate: self.certificate.get().cloned(),
                ..Default::default()
            },
            age_ms: Some(250),
        }
    }
}

/// Revision 3 was rolled back: its job is the second, and the first runs revision 2 again.
fn deployment() -> DeploymentStatus {
    let (vertices, edges, config) = Default::default();
    let graph = JobGraph { name: NAME.to_owned(), vertices, edges, structural_hash: 0, config, run_version_max: None };
    let spec = DeploymentSpec::new(ArtifactDigest::from_bytes([9; 32]), PlanRequest::default(), graph);
    let revision = |number, outcome, job| {
        let mut revision = Revision::new(number, RequestId::random(), 1000, DeploymentAction::Upgrade, &spec);
        (revision.outcome, revision.job) = (outcome, Some(JobId::from_bytes([job; 16])));
        revision.reason = Some(NAME.to_owned());
        revision
    };
    let mut status = DeploymentStatus::default();
    (status.name, status.revision, status.previous_revisions) = ("orders".to_owned(), Some(2), vec![1]);
    (status.job, status.job_status) = (Some(JobId::from_bytes([1; 16])), Some(JobStatus::Running));
    status.history = vec![
        revision(1, RevisionOutcome::Deployed, 201),
        revision(2, RevisionOutcome::Deployed, 202),
        revision(3, RevisionOutcome::RolledBack, 2),
    ];
    status
}

/// The quorum was lost for 49 s, and then the TaskManager `tm-2`.
fn outages() -> query::Outages {
    let (epoch, taskmanager, reason) = (LeaderEpoch(3), TaskManagerId("tm-2".to_owned()), NAME.to_owned());
    query::Outages {
        quorum_losses: vec![query::QuorumLoss { epoch, start_ms: 2000, end_ms: 51_000 }],
        taskmanager_losses: vec![query::TaskManagerLoss {
            taskmanager,
            epoch,
            at_ms: 61_000,
            reason,
            returned_ms: None,
        }],
    }
}

/// The JobManager has a log of 48 KB, and no output.
fn log(inquiry: &perennial_client::Inquiry) -> perennial_client::Finding {
    use perennial_client::{Finding, Inquiry, LogFile, LogName};
    let text = "INFO a line\n".repeat(4096);
    match inquiry {
        Inquiry::ReadLog { file, offset } => {
            let text = if matches!(file, LogName::Output) { "" } else { text.as_str() };
            let bytes = text.as_bytes().get(*offset as usize..).unwrap_or_default().to_vec().into();
            Finding::Chunk { bytes, size: text.len() as u64 }
        }
        _ => Finding::LogFiles(vec![LogFile { name: "other.log".to_owned(), size: text.len() as u64, modified_ms: 0 }]),
    }
}

fn refused() -> GroupError {
    GroupError::Refused(NAME.to_owned())
}

#[async_trait]
impl DispatcherGateway for Fake {
    async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
        let refused = DeploymentError::Refused { reason: NAME.to_owned() };
        Ok(match request {
            AnyRequest::Query(query) => AnyResponse::Query(Box::new(self.query(query)?)),
            AnyRequest::Cancel(request::Cancel(job, _)) => AnyResponse::Cancel(Err(CancelJobError::UnknownJob { job })),
            AnyRequest::Snapshot(_) => AnyResponse::Snapshot(Ok(self.leader()?)),
            AnyRequest::Dispose(_) => AnyResponse::Dispose(Ok(self.leader()?)),
            AnyRequest::Rescale(request::Rescale(job, _, wanted)) => {
                _ = self.requested.set(wanted);
                AnyResponse::Rescale(Err(RescaleJobError::UnknownJob { job }))
            }
            AnyRequest::Deployments(_) => {
                self.leader()?;
                let mut changing = deployment();
                (changing.name, changing.phase) = ("changing".to_owned(), Some(RolloutPhase::Verifying));
                AnyResponse::Deployments(vec![deployment(), changing])
            }
            AnyRequest::RollBack(_) => AnyResponse::RollBack(Err(refused)),
            AnyRequest::Abort(_) => AnyResponse::Abort(Err(refused)),
            AnyRequest::Outages(_) => AnyResponse::Outages(outages()),
            AnyRequest::Autoscaling(_) => AnyResponse::Autoscaling(None),
            AnyRequest::Health(_) => AnyResponse::Health(self.leader().map(|()| self.verdict())?),
            other => return Err(RequestError::refused(ErrorCode::Unsupported, other.name())),
        })
    }
}

impl Fake {
    /// A leader's verdict that has only the reasons about members.
    fn verdict(&self) -> ClusterHealth {
        let cluster = self.cluster();
        let mut health = health::without_leader(&cluster, &[(cluster.from, Ok(cluster.clone()))].into());
        health.reasons.retain(|reason| reason.kind != ReasonKind::NoLeader);
        health.leader = cluster.leader;
        health
    }

    fn query(&self, query: Query) -> Result<Answer, Unavailable> {
        if !self.answers.load(Relaxed) && !matches!(query, Query::Cluster(_)) {
            return Err(Unavailable::NoLeader { reason: "no answer".to_owned() });
        }
        let age = StateAge { from: JobManagerId(1), applied: 17, age_ms: Some(250) };
        let ours = match &query {
            Query::Cluster(_) => Some(Answer::Cluster(self.cluster())),
            Query::AppliedJobs(_) => Some(Answer::AppliedJobs(Stale { value: self.summaries(), age })),
            Query::AppliedJob(query::AppliedJob(job)) => {
                Some(Answer::AppliedJob(Stale { value: self.details(*job), age }))
            }
            Query::Inspect(query::Inspect(Node::JobManager(_), inquiry)) => Some(Answer::Inspect(Some(log(inquiry)))),
            Query::Leaders(_) => {
                let change = LeaderChange { epoch: LeaderEpoch(3), at_ms: 1500, leader: NAME.to_owned() };
                Some(Answer::Leaders(vec![change]))
            }
            Query::Leaderships(_) => {
                self.looks.fetch_add(1, Relaxed);
                let leader = JobManagerId(1);
                let leadership = LeadershipSummary { epoch: LeaderEpoch(3), leader, at_ms: 1000, take_over: None };
                Some(Answer::Leaderships(vec![leadership]))
            }
            _ => None,
        };
        if let Some(answer) = ours {
            return Ok(answer);
        }
        self.leader()?;
        Ok(match query {
            Query::Jobs(_) => Answer::Jobs(self.summaries()),
            Query::Tasks(query::Tasks(taskmanager)) => {
                let details = self.summaries().into_iter().filter_map(|job| self.details(job.job));
                let tasks = details.flat_map(|job| {
                    let tasks = RunningTask::of(job.summary.job, &job.graph, &job.executions, &taskmanager);
                    tasks.collect::<Vec<_>>()
                });
                Answer::Tasks(tasks.collect())
            }
            Query::History(query::History(_, chosen)) => {
                Answer::History(Some(CheckpointHistory::new(&CheckpointStatistics::default(), chosen)))
            }
            Query::Activity(_) => {
                let activity = |job: JobSummary| {
                    let details = self.details(job.job).unwrap_or_else(|| unreachable!("it is one of them"));
                    (job.job, JobActivity::new(&details.graph, &details.executions, &CheckpointStatistics::default()))
                };
                Answer::Activity(self.summaries().into_iter().map(activity).collect())
            }
            Query::Overview(query::Overview(job, vertex)) => {
                Answer::Overview(self.details(job).map(|job| job.overview(vertex, &[])))
            }
            Query::Explain(query::Explain(job)) => Answer::Explain(self.details(job).map(|job| {
                let JobDetails { summary, graph, executions, .. } = &job;
                let (checkpoints, takes_checkpoints) = (&CheckpointStatistics::default(), false);
                Symptoms { summary, graph, executions, checkpoints, takes_checkpoints, exceptions: &[], now_ms: 2000 }
                    .explain()
            })),
            Query::TaskManagers(_) => Answer::TaskManagers(self.taskmanagers()),
            Query::Exceptions(_) => Answer::Exceptions(Some(Vec::new())),
            Query::Snapshot(_) => Answer::Snapshot(None),
            Query::Stored(_) => Answer::Stored(None),
            Query::Job(query::Job(job)) => Answer::Job(self.details(job)),
            Query::Checkpoints(_) => Answer::Checkpoints(None),
            _ => Answer::Inspect(None),
        })
    }
}

#[async_trait]
impl GroupGateway for Fake {
    async fn shut_down(&self) -> Result<(), GroupError> {
        Err(refused())
    }

    async fn transfer_leader(&self, _: Option<String>) -> Result<LeaderTransfer, GroupError> {
        Err(refused())
    }

    async fn change_member(&self, _: MemberChange) -> Result<ChangedMember, GroupError> {
        Err(refused())
    }

    async fn find_place(&self, _: String) -> Result<Option<Place>, GroupError> {
        Ok(None)
    }

    async fn lease_files(&self, _: RequestId, _: LeaseStep) -> Result<(), GroupError> {
        Err(refused())
    }

    async fn instruct(&self, _: Node, _: Instruction) -> Result<(), GroupError> {
        Err(refused())
    }

    async fn save_snapshot(&self) -> Result<SnapshotContent, GroupError> {
        Err(refused())
    }
}
