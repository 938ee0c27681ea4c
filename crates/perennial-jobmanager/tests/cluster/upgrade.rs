//! Peers and jobs of releases that are too old, and jobs that cannot start.

use perennial_jobmanager::{JobManager, JobManagerHandle, StartError};
use perennial_rpc::attendance::{AttendanceGateway, AttendanceServer, Attending};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::{DispatcherGateway, TakeSnapshot, Unavailable};
use perennial_rpc::transport::{self, Port};
use perennial_types::{JobId, JobStatus, RequestId, SnapshotKind, TaskSnapshot};
use tempfile::{TempDir, tempdir};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::RoutesBuilder;

use crate::fake_taskmanager::{FakeTaskManager, Manner};
use crate::support::{config, follow, job, reach, single, stop, until, upload};

/// A JobManager of release 0.1.2.
struct OldMember;

#[async_trait::async_trait]
impl AttendanceGateway for OldMember {
    async fn attending(&self) -> Result<Attending, Unavailable> {
        Ok(Attending { attendants: Vec::new(), cluster: None, commands_read: 2 })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_jobmanager_does_not_start_beside_a_member_that_is_too_old() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (old, mut routes, token) = (listener.local_addr().unwrap(), RoutesBuilder::default(), CancellationToken::new());
    AttendanceServer::new(OldMember).add_to(&mut routes);
    perennial_base::spawn(transport::serve(listener, Port::Members, routes.routes(), token.clone()));
    let _stop = token.drop_guard();

    let (dir, peers) = (tempdir().unwrap(), format!("new=127.0.0.1:1,old={old}"));
    let options = [("jobmanager.raft.peers", peers.as_str()), ("jobmanager.resource-id", "new")];
    let Err(StartError::Outdated(error)) = JobManager::start(&config(&dir, &options)).await else {
        panic!("it was not refused as outdated")
    };
    assert!(error.to_string().contains(&format!("runs at {old}")), "{error}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_taskmanager_that_is_too_old_is_refused() {
    let dir = tempdir().unwrap();
    let (old, jobmanager) = (FakeTaskManager::new("tm-a", 1).without_version(), single(&dir, &[]).await);
    let _attached = old.attach(jobmanager.rpc_address().to_string());
    until("it is refused", async || old.refusal().is_some()).await;
    assert!(old.refusal().unwrap().contains("runs a release before 0.1.5"));
    assert_eq!(old.registrations(), 0);
    stop(jobmanager).await;
}

async fn retained(jobmanager: &JobManagerHandle) -> Vec<String> {
    let retained = jobmanager.dispatcher().request(request::Retained).await.unwrap();
    retained.snapshots.into_iter().map(|snapshot| snapshot.location).collect()
}

/// Leaves a running job with a checkpoint in `dir`. With its options, a job that has started loses its checkpoint when it is cancelled.
async fn job_with_checkpoint(dir: &TempDir, restarts: &str) -> JobId {
    let jobmanager = single(dir, &[]).await;
    let taskmanager = FakeTaskManager::new("tm-a", 1).with_snapshots(|_| TaskSnapshot::default());
    let _attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    let mut submission = job(upload(&jobmanager.artifacts()).await, 1);
    for (key, value) in [
        ("execution.checkpointing.interval", "50 ms"),
        ("execution.checkpointing.externalized-checkpoint-retention", "NO_EXTERNALIZED_CHECKPOINTS"),
        ("restart-strategy.type", restarts),
    ] {
        submission.graph.config.insert(key.to_owned(), value.to_owned());
    }
    let id = jobmanager.dispatcher().submit_job(submission).await.unwrap();
    until("a checkpoint is complete", async || !retained(&jobmanager).await.is_empty()).await;
    stop(jobmanager).await;
    id
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_with_a_too_old_artifact_waits_under_each_leader_and_keeps_its_checkpoint() {
    let dir = tempdir().unwrap();
    let id = job_with_checkpoint(&dir, "fixed-delay").await;
    for is_last in [false, true] {
        let jobmanager = single(&dir, &[]).await;
        let taskmanager = FakeTaskManager::new("tm-a", 1).with_manner(Manner::RefusesArtifacts);
        let _attached = taskmanager.attach(jobmanager.rpc_address().to_string());
        let (dispatcher, location) = (jobmanager.dispatcher(), retained(&jobmanager).await.pop().unwrap());
        assert!(location.starts_with(&format!("cluster:/{id}/chk-")), "{location}");
        let command = format!("`perennial cancel {id}`, then `perennial run -s {location} ");
        let summary = follow(&dispatcher, id, |summary| summary.waiting_for.contains(&command)).await;
        assert_eq!(summary.status, JobStatus::Restarting);

        let kind = SnapshotKind::Suspend { drain: false };
        let take = TakeSnapshot { job: id, request: RequestId::random(), kind, directory: None };
        let refusal = dispatcher.request_snapshot(take).await.unwrap_err().to_string();
        assert!(refusal.contains(&command), "{refusal}");
        if is_last {
            dispatcher.cancel_job(id, RequestId::random()).await.unwrap();
            reach(&dispatcher, id, JobStatus::Canceled).await;
            assert_eq!(retained(&jobmanager).await, [location]);
        }
        stop(jobmanager).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_ends_before_it_could_start_again_keeps_its_checkpoint() {
    for (restarts, end) in [("fixed-delay", JobStatus::Canceled), ("none", JobStatus::Failed)] {
        let dir = tempdir().unwrap();
        let id = job_with_checkpoint(&dir, restarts).await;
        let jobmanager = single(&dir, &[]).await;
        let (dispatcher, before) = (jobmanager.dispatcher(), retained(&jobmanager).await);
        if end == JobStatus::Canceled {
            dispatcher.cancel_job(id, RequestId::random()).await.unwrap();
        }
        let _attached = FakeTaskManager::new("tm-a", 1).attach(jobmanager.rpc_address().to_string());
        reach(&dispatcher, id, end).await;
        assert_eq!((before.len(), retained(&jobmanager).await), (1, before), "{end}");
        stop(jobmanager).await;
    }
}
