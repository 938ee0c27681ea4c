//! Requests against a gateway that is a value.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use perennial_client::query::KeptCheckpoint;
use perennial_client::request::{self, AnyRequest, AnyResponse};
use perennial_client::{
    Answer, CancelJobError, ChangedMember, ClusterStatus, DispatcherGateway, ErrorCode, ExecutionSummary, GroupError,
    GroupGateway, Hardware, Instruction, JobDetails, JobSummary, LeaderTransfer, LeadershipSummary, LeaseStep,
    MemberChange, MemberSummary, Node, Place, Query, RequestError, RescaleJobError, SnapshotContent, SnapshotOperation,
    Stale, StateAge, SubmitJobError, TaskManagerSummary, Unavailable, query,
};
use perennial_types::config::Origin;
use perennial_types::{
    ArtifactDigest, CheckpointId, CheckpointProgress, CheckpointStatistics, CheckpointStats, ClusterId, Configuration,
    ElectionCause, ExceptionEntry, ExceptionKind, ExecutionAttemptId, ExecutionState, FailedTask, JobEdge,
    JobException, JobGraph, JobId, JobManagerId, JobStatus, JobVertex, LeaderEpoch, MaxParallelism, Parallelism,
    PlanRequest, ProcessMetrics, RequestId, RestoredCheckpoint, ShipStrategy, SubtaskCheckpoint, TakeOver,
    TaskManagerId, VertexCheckpoint, VertexId,
};
use serde_json::{Value, json};
use tokio::sync::watch;
use tower::ServiceExt;

use crate::router;

mod answers;
mod jars;
mod snapshots;

const RUNNING: JobId = JobId::from_bytes([1; 16]);
const ENDED: JobId = JobId::from_bytes([2; 16]);
/// It has ended as well, is not listed any more, and has checkpoints that were completed.
const UNLISTED: JobId = JobId::from_bytes([3; 16]);

const AGE: StateAge = StateAge { from: JobManagerId(1), applied: 17, age_ms: Some(250) };

/// One job that runs, one that has ended, one TaskManager; or no leader at all.
#[derive(Clone)]
struct Fake {
    leader: bool,
    founded: bool,
}

impl Fake {
    fn led(&self) -> Result<(), Unavailable> {
        if self.leader { Ok(()) } else { Err(Unavailable::NoLeader { reason: "quorum is lost".to_owned() }) }
    }
}

fn summary(job: JobId) -> JobSummary {
    let running = job == RUNNING;
    JobSummary {
        job,
        name: "words".to_owned(),
        status: if running { JobStatus::Running } else { JobStatus::Failed },
        start_ms: 1000,
        end_ms: (!running).then_some(3500),
        tasks: BTreeMap::from([(if running { ExecutionState::Running } else { ExecutionState::Failed }, 2)]),
        slots_needed: 2,
        waiting_for: String::new(),
        wait_cause: None,
        failure: if running { String::new() } else { "disk is full".to_owned() },
        restarts: 0,
        modified_ms: 3,
    }
}

fn graph() -> JobGraph {
    let vertex = |number: u8, name: &str| JobVertex {
        id: VertexId::from_bytes([number; 16]),
        name: name.to_owned(),
        parallelism: 1,
        max_parallelism: MaxParallelism::default_for(1),
        max_parallelism_is_set: false,
        slot_sharing_group: "default".to_owned(),
        operators: Vec::new(),
    };
    JobGraph {
        name: "words".to_owned(),
        vertices: vec![vertex(7, "Source: text"), vertex(8, "count -> Sink: print")],
        edges: vec![JobEdge { source: 0, target: 1, ship: ShipStrategy::Hash }],
        structural_hash: 0,
        config: BTreeMap::new(),
        run_version_max: None,
    }
}

impl Fake {
    async fn snapshot(&self, job: JobId, request: RequestId) -> Result<Option<SnapshotOperation>, Unavailable> {
        self.led()?;
        Ok(snapshots::status(job, request))
    }

    async fn list_jobs(&self) -> Result<Vec<JobSummary>, Unavailable> {
        self.led().map(|()| vec![summary(RUNNING), summary(ENDED)])
    }

    async fn job(&self, job: JobId) -> Result<Option<JobDetails>, Unavailable> {
        self.led()?;
        let execution = |vertex: u8, state, records_in, records_out| ExecutionSummary {
            vertex: VertexId::from_bytes([vertex; 16]),
            subtask: 0,
            attempt: 0,
            state,
            taskmanager: Some(TaskManagerId("tm-1".to_owned())),
            host: "127.0.0.1".to_owned(),
            endpoint: "127.0.0.1:4711".to_owned(),
            times: [(ExecutionState::Created, 1000), (ExecutionState::Scheduled, 1050), (state, 1100)]
                .into_iter()
                .collect(),
            start_ms: Some(1100),
            end_ms: None,
            metrics: perennial_types::TaskMetrics {
                total: perennial_types::TaskCounts { records_in, records_out, ..Default::default() },
                ..Default::default()
            },
            failure: String::new(),
        };
        Ok([RUNNING, UNLISTED].contains(&job).then(|| JobDetails {
            summary: summary(job),
            graph: graph(),
            artifact: ArtifactDigest::from_bytes([9; 32]),
            plan: PlanRequest::default(),
            executions: vec![
                ExecutionSummary { attempt: 1, ..execution(7, ExecutionState::Running, 0, 70) },
                execution(8, ExecutionState::Deploying, 60, 0),
            ],
            previous: Arc::new(vec![execution(7, ExecutionState::Failed, 0, 5)]),
            entered: BTreeMap::from([(JobStatus::Initializing, 1000), (JobStatus::Running, 1200)]),
            rescale: None,
            checkpoint_directory: format!("/checkpoints/{job}"),
        }))
    }

    async fn list_jobs_stale(&self) -> Result<Stale<Vec<JobSummary>>, Unavailable> {
        Ok(Stale { value: vec![summary(RUNNING)], age: AGE })
    }

    async fn job_stale(&self, job: JobId) -> Result<Stale<Option<JobDetails>>, Unavailable> {
        Ok(Stale { value: Fake { leader: true, founded: true }.job(job).await?, age: AGE })
    }

    async fn exceptions(&self, job: JobId) -> Result<Option<Vec<ExceptionEntry>>, Unavailable> {
        self.led()?;
        let failed = |number: u64, subtask: u32| JobException {
            at_ms: 1000 + number,
            kind: ExceptionKind::TaskFailed,
            text: format!("failure {number} of {subtask}"),
            task: Some(FailedTask {
                attempt: ExecutionAttemptId { vertex: VertexId::from_bytes([7; 16]), subtask, attempt: number as u32 },
                name: format!("map ({}/2) - execution #{number}", subtask + 1),
                taskmanager: Some(TaskManagerId("tm-1".to_owned())),
                endpoint: (subtask == 0).then(|| "127.0.0.1:4711".to_owned()),
            }),
        };
        let mut newest = ExceptionEntry::new(1, failed(1, 0));
        newest.add(failed(1, 1));
        let whole = JobException { kind: ExceptionKind::JobFailed, task: None, ..failed(0, 0) };
        Ok(match job {
            RUNNING => Some(Vec::new()),
            ENDED => Some(vec![newest, ExceptionEntry::new(0, whole)]),
            _ => None,
        })
    }

    async fn checkpoints(&self, job: JobId) -> Result<Option<CheckpointStatistics>, Unavailable> {
        self.led()?;
        let said = SubtaskCheckpoint {
            ack_ms: 1500,
            state_bytes: 100,
            written_bytes: 40,
            sync_ms: 2,
            async_ms: 30,
            align_ms: 4,
        };
        let vertex = VertexId::from_bytes([7; 16]);
        let stats = |number: u64, said| CheckpointStats {
            checkpoint: CheckpointId(number),
            savepoint: false,
            progress: CheckpointProgress::InProgress,
            trigger_ms: 1400,
            end_ms: None,
            location: None,
            discarded: false,
            failure: None,
            failure_cause: None,
            vertices: vec![VertexCheckpoint { vertex, subtasks: vec![(0, Some(said)), (1, None)] }],
        };
        let failed = CheckpointStats {
            progress: CheckpointProgress::Failed,
            end_ms: Some(1600),
            failure: Some("it took too long".to_owned()),
            ..stats(0, said)
        };
        if job == UNLISTED {
            let completed = |number| CheckpointStats {
                progress: CheckpointProgress::Completed,
                end_ms: Some(1700),
                location: Some("/c/chk-2".to_owned()),
                vertices: vec![VertexCheckpoint { vertex, subtasks: vec![(0, Some(said))] }],
                ..stats(number, said)
            };
            let savepoint = CheckpointStats { savepoint: true, discarded: true, ..completed(3) };
            return Ok(Some(CheckpointStatistics {
                completed: 2,
                history: vec![savepoint.clone(), completed(2)],
                latest_completed: Some(completed(2)),
                latest_savepoint: Some(savepoint),
                ..CheckpointStatistics::default()
            }));
        }
        Ok((job == RUNNING).then(|| CheckpointStatistics {
            failed: 1,
            restored: 1,
            history: vec![stats(1, said), failed.clone()],
            latest_failed: Some(failed),
            latest_restored: Some(RestoredCheckpoint {
                checkpoint: CheckpointId(9),
                at_ms: 1300,
                savepoint: true,
                location: "file:///s".to_owned(),
            }),
            window: vec![(10, 100, 40), (30, 200, 60)],
            ..CheckpointStatistics::default()
        }))
    }

    async fn taskmanagers(&self) -> Result<Vec<TaskManagerSummary>, Unavailable> {
        self.led().map(|()| {
            vec![TaskManagerSummary {
                id: TaskManagerId("tm-1".to_owned()),
                host: "127.0.0.1".to_owned(),
                pid: 42,
                slots: 4,
                free_slots: 2,
                heartbeat_age_ms: 10,
                stale_commands: 3,
                allocated: vec![RUNNING, RUNNING],
                hardware: Hardware {
                    cpu_cores: 8,
                    memory_bytes: 1 << 33,
                    free_memory_bytes: 1 << 32,
                    managed_memory_bytes: 1 << 31,
                },
                process: ProcessMetrics { data_bytes: 1 << 20, ..ProcessMetrics::default() },
                unfit: None,
            }]
        })
    }

    async fn cluster_status(&self) -> Result<ClusterStatus, Unavailable> {
        let leader = self.leader.then_some(JobManagerId(1));
        let member = MemberSummary {
            id: JobManagerId(1),
            name: "jm-1".to_owned(),
            address: "127.0.0.1:6123".to_owned(),
            voter: true,
            lag: None,
        };
        let (from, epoch) = (JobManagerId(1), LeaderEpoch(3));
        Ok(ClusterStatus {
            cluster: self.founded.then_some(ClusterId::from_bytes([6; 16])),
            from,
            epoch,
            leader,
            applied: 17,
            members: vec![member],
            own: Default::default(),
            age_ms: Some(250),
        })
    }

    async fn leaderships(&self) -> Result<Vec<LeadershipSummary>, Unavailable> {
        let take_over = TakeOver {
            cause: ElectionCause::ProcessGone,
            lost_ms: 1000,
            elected_us: 1500,
            first_commit_us: 2250,
            attached_us: Some(3000),
            adopted_us: None,
            first_checkpoint_us: None,
            taskmanagers: 2,
            jobs_adopted: 1,
            jobs_restarted: 0,
        };
        let summary = |epoch, take_over| LeadershipSummary {
            epoch: LeaderEpoch(epoch),
            leader: JobManagerId(1),
            at_ms: 999 + epoch,
            take_over,
        };
        Ok(vec![summary(3, Some(take_over)), summary(2, None)])
    }
}

#[async_trait]
impl DispatcherGateway for Fake {
    async fn dispatch(&self, request: AnyRequest) -> Result<AnyResponse, RequestError> {
        Ok(match request {
            AnyRequest::Query(query) => AnyResponse::Query(Box::new(self.query(query).await?)),
            AnyRequest::Deployments(_) => AnyResponse::Deployments(self.list_deployments()?),
            AnyRequest::Submit(request::Submit(job)) => {
                AnyResponse::Submit(Err(SubmitJobError::UnknownArtifact { digest: job.artifact }))
            }
            AnyRequest::Cancel(request::Cancel(job, _)) => AnyResponse::Cancel(self.cancel(job)),
            AnyRequest::Snapshot(request::Snapshot(take)) => {
                self.led()?;
                AnyResponse::Snapshot(snapshots::request(take))
            }
            AnyRequest::Dispose(request::Dispose(path)) => {
                self.led()?;
                AnyResponse::Dispose(snapshots::dispose(path))
            }
            AnyRequest::Autoscaling(request::Autoscaling(job)) => {
                let mut report = query::Autoscaling::default();
                report.decisions.push(query::ScalingDecision::new(5, "scale-up", "why".to_owned()));
                AnyResponse::Autoscaling((job == RUNNING).then_some(report))
            }
            AnyRequest::Rescale(request::Rescale(job, _, wanted)) => AnyResponse::Rescale(self.rescale(job, wanted)),
            AnyRequest::Watch(_) => AnyResponse::Watch(None),
            other => return Err(RequestError::refused(ErrorCode::Unsupported, other.name())),
        })
    }
}

impl Fake {
    fn list_deployments(&self) -> Result<Vec<perennial_types::deployment::DeploymentStatus>, Unavailable> {
        self.led()?;
        let revision = json!({
            "number": 1, "request": RequestId::from_bytes([2; 16]), "at_ms": 3, "action": "start", "parallelism": 2,
            "artifact": perennial_types::ArtifactDigest::from_bytes([4; 32]), "outcome": "deployed", "job": RUNNING,
        });
        let status = json!({
            "name": "orders", "revision": 1, "state": "running", "job": RUNNING, "job_status": JobStatus::Running,
            "is_deleting": false, "history": [revision],
        });
        Ok(vec![serde_json::from_str(&status.to_string()).unwrap()])
    }

    fn cancel(&self, job: JobId) -> Result<(), CancelJobError> {
        self.led()?;
        match job {
            RUNNING => Ok(()),
            ENDED => Err(CancelJobError::AlreadyEnded { job, status: JobStatus::Failed }),
            job => Err(CancelJobError::UnknownJob { job }),
        }
    }

    fn rescale(&self, job: JobId, wanted: Parallelism) -> Result<(), RescaleJobError> {
        self.led()?;
        match (job, wanted) {
            (RUNNING, Parallelism::Vertices(wanted)) if wanted.values().all(|parallelism| *parallelism <= 128) => {
                Ok(())
            }
            (RUNNING, _) => Err(RescaleJobError::Refused { reason: "above the max parallelism".to_owned() }),
            (ENDED, _) => Err(RescaleJobError::AlreadyEnded { job, status: JobStatus::Failed }),
            (job, _) => Err(RescaleJobError::UnknownJob { job }),
        }
    }

    async fn query(&self, query: Query) -> Result<Answer, Unavailable> {
        Ok(match query {
            Query::Snapshot(query::Snapshot(job, request)) => Answer::Snapshot(self.snapshot(job, request).await?),
            Query::Jobs(_) => Answer::Jobs(self.list_jobs().await?),
            Query::Job(query::Job(job)) => Answer::Job(self.job(job).await?),
            Query::AppliedJobs(_) => Answer::AppliedJobs(self.list_jobs_stale().await?),
            Query::AppliedJob(query::AppliedJob(job)) => Answer::AppliedJob(self.job_stale(job).await?),
            Query::Exceptions(query::Exceptions(job)) => Answer::Exceptions(self.exceptions(job).await?),
            Query::Checkpoints(query::Checkpoints(job)) => Answer::Checkpoints(self.checkpoints(job).await?),
            Query::TaskManagers(_) => Answer::TaskManagers(self.taskmanagers().await?),
            Query::Cluster(_) => Answer::Cluster(self.cluster_status().await?),
            Query::Leaderships(_) => Answer::Leaderships(self.leaderships().await?),
            Query::KeptCheckpoints(query::KeptCheckpoints(job)) => {
                let location = "/savepoints/3".to_owned();
                let kept = KeptCheckpoint { id: CheckpointId(3), savepoint: true, at_ms: 5, bytes: 70, location };
                Answer::KeptCheckpoints((job == RUNNING).then(|| vec![kept]))
            }
            other => return Err(Unavailable::Store { reason: format!("no test asks {other:?}") }),
        })
    }
}

/// The group is told to end, and nothing else.
#[async_trait]
impl GroupGateway for Fake {
    async fn shut_down(&self) -> Result<(), GroupError> {
        self.led().map_err(GroupError::from)
    }

    async fn transfer_leader(&self, to: Option<String>) -> Result<LeaderTransfer, GroupError> {
        Err(GroupError::UnknownMember(to.unwrap_or_default()))
    }

    async fn change_member(&self, _: MemberChange) -> Result<ChangedMember, GroupError> {
        Err(GroupError::Refused("not here".to_owned()))
    }

    async fn find_place(&self, _: String) -> Result<Option<Place>, GroupError> {
        Ok(None)
    }

    async fn lease_files(&self, _: RequestId, _: LeaseStep) -> Result<(), GroupError> {
        Err(GroupError::Refused("not here".to_owned()))
    }

    async fn instruct(&self, _: Node, _: Instruction) -> Result<(), GroupError> {
        Err(GroupError::Refused("not here".to_owned()))
    }

    async fn save_snapshot(&self) -> Result<SnapshotContent, GroupError> {
        Err(GroupError::Refused("not here".to_owned()))
    }
}

fn app(leader: bool) -> Router {
    configured(leader, &Configuration::new())
}

fn configured(leader: bool, config: &Configuration) -> Router {
    served(Fake { leader, founded: true }, config)
}

fn served(fake: Fake, config: &Configuration) -> Router {
    let process = watch::channel(ProcessMetrics { cpu_ns: 7, ..ProcessMetrics::default() }).1;
    let workbench = std::env::temp_dir().join(format!("perennial-web-{}", RequestId::random()));
    let fake = Arc::new(fake);
    router(fake.clone(), fake.clone(), fake, config, process, workbench)
}

async fn ask(app: Router, method: &str, path: &str) -> (StatusCode, Value) {
    let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
    let response = app.oneshot(request).await.unwrap();
    let status = response.status();
    let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
    (status, serde_json::from_slice(&body).unwrap_or_else(|_| json!(String::from_utf8_lossy(&body))))
}

async fn get(path: &str) -> Value {
    let (status, body) = ask(app(true), "GET", path).await;
    assert_eq!(status, StatusCode::OK, "{path}: {body}");
    body
}

#[tokio::test]
async fn paths_answer_alike_with_and_without_the_version() {
    for path in ["/overview", "/config", "/jobs", "/taskmanagers/tm-1", "/jobmanager/config", "/cluster/members"] {
        assert_eq!(get(path).await.to_string().len(), get(&format!("/v1{path}")).await.to_string().len(), "{path}");
    }
}

#[tokio::test]
async fn the_overview_counts_slots_and_jobs() {
    let overview = get("/overview").await;
    for (key, value) in [
        ("taskmanagers", 1),
        ("slots-total", 4),
        ("slots-available", 2),
        ("jobs-running", 1),
        ("jobs-finished", 0),
        ("jobs-cancelled", 0),
        ("jobs-failed", 1),
    ] {
        assert_eq!(overview[key], value, "{key}");
    }
}

#[tokio::test]
async fn listings_have_flinks_fields() {
    assert_eq!(get("/jobs").await["jobs"][0], json!({ "id": RUNNING, "status": "RUNNING" }));
    let jobs = get("/jobs/overview").await;
    let (running, ended) = (&jobs["jobs"][0], &jobs["jobs"][1]);
    assert_eq!((&running["jid"], &running["end-time"]), (&json!(RUNNING), &json!(-1)));
    assert_eq!((&running["tasks"]["running"], &running["tasks"]["total"]), (&json!(2), &json!(2)));
    assert_eq!((&ended["state"], &ended["duration"]), (&json!("FAILED"), &json!(2500)));
    assert_eq!(running["last-modification"], 3);
    assert_eq!(get("/cluster/jobs").await["jobs"][1]["failure"], "disk is full");
    let taskmanagers = get("/cluster/taskmanagers").await;
    assert_eq!(
        (&taskmanagers["taskmanagers"][0]["id"], &taskmanagers["taskmanagers"][0]["freeSlots"]),
        (&json!("tm-1"), &json!(2))
    );
    assert_eq!(taskmanagers["taskmanagers"][0]["staleCommandsRejected"], 3);
    let taskmanager = get("/taskmanagers/tm-1").await;
    assert_eq!((&taskmanager["hardware"]["cpuCores"], &taskmanager["pid"]), (&json!(8), &Value::Null));
    assert_eq!(taskmanager["allocatedSlots"].as_array().unwrap().len(), 2);
}

#[tokio::test]
async fn a_job_has_its_vertices_counters_and_plan() {
    let job = get(&format!("/jobs/{RUNNING}")).await;
    assert_eq!(job["state"], "RUNNING");
    let (source, sink) = (&job["vertices"][0], &job["vertices"][1]);
    assert_eq!((&source["name"], &source["status"]), (&json!("Source: text"), &json!("RUNNING")));
    assert_eq!((&sink["status"], &sink["metrics"]["read-records"]), (&json!("DEPLOYING"), &json!(60)));
    assert_eq!((&sink["tasks"]["DEPLOYING"], &sink["tasks"]["RUNNING"]), (&json!(1), &json!(0)));
    // Vertices in each state, where a listing counts tasks.
    assert_eq!((&job["status-counts"]["RUNNING"], &job["status-counts"]["DEPLOYING"]), (&json!(1), &json!(1)));
    assert_eq!((&job["timestamps"]["RUNNING"], &job["timestamps"]["FAILED"]), (&json!(1200), &json!(0)));
    assert_eq!(get(&format!("/cluster/jobs/{RUNNING}")).await["vertices"][1]["subtasks"][0]["status"], "DEPLOYING");
    let input = &job["plan"]["nodes"][1]["inputs"][0];
    assert_eq!((&input["id"], &input["ship_strategy"]), (&source["id"], &json!("HASH")));
    assert_eq!(get(&format!("/jobs/{RUNNING}/plan")).await["plan"], job["plan"]);
    assert_eq!(get(&format!("/jobs/{RUNNING}/status")).await, json!({ "status": "RUNNING" }));
}

#[tokio::test]
async fn members_name_the_leader() {
    let leaderships = get("/v1/cluster/leaderships").await;
    assert_eq!(
        leaderships["leaderships"],
        json!([
            {
                "epoch": 3, "leader": 1, "start-time": 1002, "cause": "process-gone", "lost-contact-time": 1000,
                "phases-ms": {
                    "elected": 1.5, "first-commit": 2.25, "taskmanagers-attached": 3.0, "jobs-adopted": null,
                    "first-checkpoint": null
                },
                "taskmanagers": 2, "jobs-adopted": 1, "jobs-restarted": 0
            },
            { "epoch": 2, "leader": 1, "start-time": 1001 }
        ])
    );
    assert!(get("/openapi.json").await["paths"]["/v1/cluster/members"]["get"].is_object());
    let members = get("/v1/cluster/members").await;
    assert_eq!((&members["leader"], &members["epoch"], &members["applied"]), (&json!(1), &json!(3), &json!(17)));
    assert_eq!((&members["members"][0]["name"], &members["members"][0]["leader"]), (&json!("jm-1"), &json!(true)));
}

#[tokio::test]
async fn requests_are_refused_in_flinks_form() {
    let job = |job: JobId| format!("/jobs/{job}?mode=cancel");
    for (method, path, leader, status, text) in [
        ("GET", "/jobs/12".to_owned(), true, 400, "`12` is not a job id"),
        ("GET", format!("/jobs/{ENDED}"), true, 404, "not found"),
        ("GET", "/nowhere".to_owned(), true, 404, "Not found: /nowhere"),
        ("GET", "/jobs/05050505050505050505050505050505/exceptions".to_owned(), true, 404, "not found"),
        ("GET", format!("/jobs/{ENDED}/exceptions?maxExceptions=few"), true, 400, "maxExceptions `few`"),
        ("GET", format!("/jobs/{ENDED}/exceptions?failureLabelFilter=x"), true, 400, "failureLabelFilter `x`"),
        ("GET", "/taskmanagers/tm-9".to_owned(), true, 404, "TaskManager tm-9 not found"),
        ("POST", "/v1/cluster/transfer?to=jm-9".to_owned(), true, 404, "jm-9"),
        ("DELETE", "/cluster".to_owned(), false, 503, "quorum is lost"),
        ("GET", format!("/jobs/{RUNNING}/vertices/12"), true, 400, "(vertexid) from value `12`"),
        (
            "GET",
            "/jobmanager/profiler".to_owned(),
            true,
            404,
            "/jobmanager/profiler is not served: stack sampling is not supported: there is no Java",
        ),
        ("DELETE", "/overview".to_owned(), true, 405, "/overview does not support the HTTP method DELETE"),
        ("PATCH", job(ENDED), true, 409, "has ended already: FAILED"),
        ("PATCH", job(JobId::from_bytes([5; 16])), true, 404, "not found"),
        ("PATCH", format!("/jobs/{RUNNING}?mode=stop"), true, 308, "/stop"),
        ("PATCH", format!("/jobs/{RUNNING}?mode=end"), true, 400, "mode `end` is invalid"),
        ("GET", "/overview".to_owned(), false, 503, "quorum is lost"),
        ("PATCH", job(RUNNING), false, 503, "quorum is lost"),
        ("GET", "/readyz".to_owned(), false, 503, "no leader"),
    ] {
        let (seen, body) = ask(app(leader), method, &path).await;
        assert_eq!(seen.as_u16(), status, "{method} {path}: {body}");
        assert!(body["errors"][0].as_str().is_some_and(|error| error.contains(text)), "{method} {path}: {body}");
    }
}

/// Without a leader a read of jobs is answered from what the member has applied, and its headers say so; a reader who wants
/// no such answer is refused.
#[tokio::test]
async fn without_a_leader_reads_say_how_old_they_are() {
    let details = format!("/v1/jobs/{RUNNING}");
    let vertex = format!("{details}/vertices/07070707070707070707070707070707");
    for path in ["/v1/jobs", "/jobs/overview", &details, &vertex, "/v1/cluster/jobs"] {
        for (leader, query, aged) in [
            (true, "", false),
            (true, "?stale=false", false),
            (true, "?stale=true", true),
            (false, "", true),
            (false, "?stale=true", true),
        ] {
            let request = Request::builder().uri(format!("{path}{query}")).body(Body::empty()).unwrap();
            let response = app(leader).oneshot(request).await.unwrap();
            assert_eq!(response.status(), StatusCode::OK, "{path}{query}");
            let header = |name: &str| response.headers().get(name).map(|value| value.to_str().unwrap().to_owned());
            let seen = (header("perennial-age-ms"), header("perennial-applied-index"));
            let expect = if aged { (Some("250".to_owned()), Some("17".to_owned())) } else { (None, None) };
            assert_eq!(seen, expect, "{path}{query}");
        }
        let (status, body) = ask(app(false), "GET", &format!("{path}?stale=false")).await;
        assert_eq!((status.as_u16(), body["errors"][0].as_str()), (503, Some("no leader: quorum is lost")), "{path}");
        assert!(body["errors"][1].as_str().unwrap().contains("?stale=true"), "{path}: {body}");
    }
    let (_, body) = ask(app(false), "GET", "/cluster/members").await;
    assert_eq!((&body["members"][0]["name"], &body["age-ms"]), (&json!("jm-1"), &json!(250)));
    assert_eq!(ask(app(true), "GET", "/jobs?stale=yes").await.0.as_u16(), 400);
}

/// A subtask with the attempt that runs and the one that has failed.
#[tokio::test]
async fn subtasks_have_their_attempts_times_and_places() {
    let vertex = format!("/jobs/{RUNNING}/vertices/07070707070707070707070707070707");
    let subtask = get(&format!("{vertex}/subtasks/0")).await;
    assert_eq!((&subtask["attempt"], &subtask["status"]), (&json!(1), &json!("RUNNING")));
    assert_eq!((&subtask["endpoint"], &subtask["taskmanager-id"]), (&json!("127.0.0.1:4711"), &json!("tm-1")));
    let spent = &subtask["status-duration"];
    assert_eq!((&spent["CREATED"], &spent["SCHEDULED"], &spent["DEPLOYING"]), (&json!(50), &json!(50), &json!(-1)));
    assert!(spent["RUNNING"].as_i64().unwrap() > 1000, "{spent}");
    let failed = get(&format!("{vertex}/subtasks/0/attempts/0")).await;
    assert_eq!((&failed["status"], &failed["metrics"]["write-records"]), (&json!("FAILED"), &json!(5)));
    let times = get(&format!("{vertex}/subtasktimes")).await;
    let times = &times["subtasks"][0]["timestamps"];
    assert_eq!((&times["SCHEDULED"], &times["FINISHED"]), (&json!(1050), &json!(0)));
    let places = get(&format!("{vertex}/taskmanagers")).await;
    assert_eq!(places["taskmanagers"][0]["status-counts"]["RUNNING"], 1);
    let details = get(&vertex).await;
    assert_eq!(details["aggregated"]["metrics"]["write-records"]["max"], 70);
    let (status, body) = ask(app(true), "GET", &format!("{vertex}/subtasks/1")).await;
    assert_eq!((status.as_u16(), body["errors"][0].as_str().unwrap().contains("subtask index")), (404, true));
    assert_eq!(ask(app(true), "GET", &format!("{vertex}/subtasks/0/attempts/7")).await.0.as_u16(), 404);
}

/// The fields that are not in the schemas by chance: counts, what was restored, who has not answered.
#[tokio::test]
async fn checkpoints_tell_how_far_they_are_and_who_is_missing() {
    let path = format!("/jobs/{RUNNING}/checkpoints");
    let all = get(&path).await;
    let counts = json!({ "restored": 1, "total": 2, "in_progress": 1, "completed": 0, "failed": 1 });
    assert_eq!(all["counts"], counts);
    assert_eq!((&all["latest"]["completed"], &all["latest"]["restored"]["is_savepoint"]), (&Value::Null, &json!(true)));
    assert_eq!(all["latest"]["failed"]["failure_message"], "it took too long");
    assert_eq!(all["summary"]["end_to_end_duration"]["avg"], 20);
    let newest = &all["history"][0];
    assert_eq!((&newest["className"], &newest["num_acknowledged_subtasks"]), (&json!("in_progress"), &json!(1)));
    let vertex = "07070707070707070707070707070707";
    let details = get(&format!("{path}/details/1")).await;
    assert_eq!(details["tasks"][vertex]["status"], "IN_PROGRESS");
    let subtasks = get(&format!("{path}/details/1/subtasks/{vertex}")).await;
    let (said, missing) = (&subtasks["subtasks"][0], &subtasks["subtasks"][1]);
    assert_eq!((&said["checkpoint"]["async"], &said["alignment"]["duration"]), (&json!(30), &json!(4)));
    assert_eq!((&missing["className"], &missing["index"]), (&json!("pending"), &json!(1)));
    assert_eq!(ask(app(true), "GET", &format!("{path}/details/7")).await.0.as_u16(), 404);
}

#[tokio::test]
async fn slashes_too_many_are_passed_over() {
    for path in ["/jobs/", "/jobs/overview/", "//overview", "/v1//jobs/?stale=true"] {
        assert_eq!(ask(app(true), "GET", path).await.0, StatusCode::OK, "{path}");
    }
}

/// What is not served is refused with the reason of the table; what is served has none there.
#[tokio::test]
async fn the_table_of_operations_is_what_the_router_does() {
    for operation in crate::operations::OPERATIONS {
        let path: Vec<&str> = operation
            .path
            .split('/')
            .map(|part| match part {
                "{jobid}" => "01010101010101010101010101010101",
                "{vertexid}" => "07070707070707070707070707070707",
                "{taskmanagerid}" => "tm-1",
                "{checkpointid}" => "1",
                part if part.starts_with('{') => "0",
                part => part,
            })
            .collect();
        for path in [path.join("/"), format!("/v1{}", path.join("/"))] {
            let (status, body) = ask(app(true), operation.method, &path).await;
            match operation.refused() {
                Some(reason) => {
                    let text = body["errors"][0].as_str().unwrap_or_default();
                    assert!(
                        status == StatusCode::NOT_FOUND && text.ends_with(reason),
                        "{} {path}: {body}",
                        operation.method
                    );
                }
                // Whether what is asked for exists, and in what form it is asked, is another matter.
                None => {
                    let unknown = body["errors"][0].as_str().is_some_and(|text| text.starts_with("Not found: "));
                    let known = status != StatusCode::METHOD_NOT_ALLOWED && !unknown;
                    assert!(known, "{} {path}: {status} {body}", operation.method);
                }
            }
        }
    }
}

#[tokio::test]
async fn the_button_cancels_unless_that_is_switched_off() {
    let path = format!("/jobs/{RUNNING}/yarn-cancel");
    assert_eq!(ask(app(true), "GET", &path).await, (StatusCode::ACCEPTED, json!({})));
    let mut config = Configuration::new();
    config.set("web.cancel.enable", "false", Origin::Default).unwrap();
    let (status, body) = ask(configured(true, &config), "GET", &path).await;
    assert!(status == StatusCode::FORBIDDEN && body.to_string().contains("web.cancel.enable"), "{body}");
    assert_eq!(ask(configured(true, &config), "GET", "/config").await.1["features"]["web-cancel"], false);
    let patch = ask(configured(true, &config), "PATCH", &format!("/jobs/{RUNNING}")).await;
    assert_eq!(patch.0, StatusCode::ACCEPTED);
}

#[tokio::test]
async fn cancelling_is_accepted_and_health_does_not_need_a_leader() {
    assert_eq!(ask(app(true), "PATCH", &format!("/v1/jobs/{RUNNING}")).await, (StatusCode::ACCEPTED, json!({})));
    assert_eq!(ask(app(false), "GET", "/livez").await.0, StatusCode::OK);
    assert_eq!(ask(app(true), "GET", "/readyz").await.0, StatusCode::OK);
    let first = served(Fake { leader: false, founded: false }, &Configuration::new());
    assert_eq!(ask(first, "GET", "/readyz").await.0, StatusCode::OK, "it waits for members that may wait for it");
    assert_eq!(ask(app(false), "GET", "/v1/cluster/members").await.0, StatusCode::OK);
}

/// The fields of Flink 1.20's `JobExceptionsInfoWithHistory`, newest first.
#[tokio::test]
async fn exceptions_are_told_as_flink_does() {
    let first = json!({
        "exceptionName": "TaskFailed", "stacktrace": "failure 1 of 0", "timestamp": 1001, "failureLabels": {},
        "taskName": "map (1/2) - execution #1", "taskManagerId": "tm-1", "endpoint": "127.0.0.1:4711",
        "location": "127.0.0.1:4711",
        "concurrentExceptions": [{
            "exceptionName": "TaskFailed", "stacktrace": "failure 1 of 1", "timestamp": 1001, "failureLabels": {},
            "taskName": "map (2/2) - execution #1", "taskManagerId": "tm-1"
        }]
    });
    let second = json!({
        "exceptionName": "JobFailed", "stacktrace": "failure 0 of 0", "timestamp": 1000, "failureLabels": {},
        "concurrentExceptions": []
    });
    let task = |name: &str, text: &str, endpoint: &str| {
        json!({
            "exception": text, "task": name, "location": endpoint, "endpoint": endpoint, "timestamp": 1001,
            "taskManagerId": "tm-1"
        })
    };
    let tasks = [
        task("map (1/2) - execution #1", "failure 1 of 0", "127.0.0.1:4711"),
        task("map (2/2) - execution #1", "failure 1 of 1", "(unassigned)"),
    ];
    let whole = json!({
        "root-exception": "failure 1 of 0", "timestamp": 1001, "all-exceptions": tasks, "truncated": false,
        "exceptionHistory": { "entries": [first, second], "truncated": false }
    });
    assert_eq!(get(&format!("/v1/jobs/{ENDED}/exceptions")).await, whole);
    let one = get(&format!("/jobs/{ENDED}/exceptions?maxExceptions=1")).await;
    assert_eq!(one["exceptionHistory"], json!({ "entries": [first], "truncated": true }));
    let labelled = get(&format!("/jobs/{ENDED}/exceptions?failureLabelFilter=type:user")).await;
    assert_eq!(labelled["exceptionHistory"]["entries"], json!([]));
    assert_eq!(
        get(&format!("/jobs/{RUNNING}/exceptions")).await,
        json!({
            "all-exceptions": [], "truncated": false,
            "exceptionHistory": { "entries": [], "truncated": false }
        })
    );
}

#[tokio::test]
async fn checkpoints_to_start_from_are_listed() {
    let kept = json!({ "id": 3, "savepoint": true, "at-ms": 5, "bytes": 70, "location": "/savepoints/3" });
    assert_eq!(get(&format!("/v1/cluster/jobs/{RUNNING}/checkpoints")).await, json!({ "checkpoints": [kept] }));
    assert_eq!(ask(app(true), "GET", &format!("/v1/cluster/jobs/{ENDED}/checkpoints")).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn a_job_is_rescaled_by_the_upper_bounds_of_all_its_vertices() {
    let path = format!("/jobs/{RUNNING}/resource-requirements");
    let (source, sink) = (VertexId::from_bytes([7; 16]).to_string(), VertexId::from_bytes([8; 16]).to_string());
    let bounds = |lower: u32, upper: u32| json!({ "parallelism": { "lowerBound": lower, "upperBound": upper } });
    assert_eq!(get(&path).await, json!({ &source: bounds(1, 1), &sink: bounds(1, 1) }));
    let put = async |body: Value| {
        let request = Request::put(&path).body(Body::from(body.to_string())).unwrap();
        let response = app(true).oneshot(request).await.unwrap();
        let status = response.status();
        (status, String::from_utf8(to_bytes(response.into_body(), 1 << 20).await.unwrap().to_vec()).unwrap())
    };
    assert_eq!(put(json!({ &source: bounds(1, 1), &sink: bounds(1, 4) })).await, (StatusCode::OK, "{}".to_owned()));
    for (body, text) in [
        (json!({ &sink: bounds(1, 4) }), "has no entry for vertex 0707"),
        (json!({ &source: bounds(1, 1), &sink: bounds(5, 4) }), "are not a valid range"),
        (json!({ &source: bounds(1, 1), &sink: bounds(1, 129) }), "above the max parallelism"),
        (json!({ &source: { "parallelism": 4 } }), "the body is not"),
    ] {
        let (status, error) = put(body).await;
        assert_eq!(status, StatusCode::BAD_REQUEST);
        assert!(error.contains(text), "{error}");
    }
    let unknown = format!("/jobs/{}/resource-requirements", JobId::from_bytes([9; 16]));
    assert_eq!(ask(app(true), "GET", &unknown).await.0, StatusCode::NOT_FOUND);
}

#[tokio::test]
async fn processes_are_measured_with_or_without_a_leader() {
    let process = "/jobmanager/metrics?get=Status.JVM.CPU.Time,taskSlotsTotal";
    let cpu = json!({ "id": "Status.JVM.CPU.Time", "value": "7" });
    assert_eq!(get(process).await, json!([cpu, { "id": "taskSlotsTotal", "value": "4" }]));
    assert_eq!(ask(app(false), "GET", process).await, (StatusCode::OK, json!([cpu])));
    let heap = "get=Status.JVM.Memory.Heap.Used";
    let one = json!([{ "id": "Status.JVM.Memory.Heap.Used", "value": "1048576" }]);
    assert_eq!(get(&format!("/taskmanagers/tm-1/metrics?{heap}")).await, one);
    let all = json!([{ "id": "Status.JVM.Memory.Heap.Used", "max": 1_048_576.0 }]);
    assert_eq!(get(&format!("/taskmanagers/metrics?{heap}&agg=max&taskmanagers=tm-1,tm-2")).await, all);
    assert_eq!(get(&format!("/taskmanagers/metrics?{heap}&taskmanagers=tm-2")).await, json!([]));
}
