//! Upgrades and rollbacks on a TaskManager without a spare slot.

use perennial_jobmanager::JobManagerHandle;
use perennial_rpc::dispatcher::{ApplyDeployment, DeploymentError, DispatcherGateway};
use perennial_rpc::taskmanager::Action;
use perennial_types::deployment::{DeploymentAction, DeploymentSpec, DeploymentStatus, RevisionOutcome};
use perennial_types::{ArtifactDigest, CheckpointId, ExecutionState, JobId, JobStatus, TaskSnapshot};
use tempfile::tempdir;

use crate::fake_taskmanager::{FakeTaskManager, Manner};
use crate::support::{job, reach, single, stop, until, upload};

const OPTIONS: [(&str, &str); 1] = [("heartbeat.timeout", "1 h")];

/// Versions differ in their checkpoint interval.
fn version(artifact: ArtifactDigest, interval: &str) -> ApplyDeployment {
    let mut job = job(artifact, 1);
    job.plan.config.insert("execution.checkpointing.interval".to_owned(), interval.to_owned());
    ApplyDeployment::new("orders", DeploymentSpec::new(artifact, job.plan, job.graph))
}

async fn status(jobmanager: &JobManagerHandle) -> Option<DeploymentStatus> {
    jobmanager.dispatcher().deployments().await.ok()?.pop()
}

/// Waits until the newest revision has submitted a job and has this outcome, and returns the job that runs then.
async fn job_after(jobmanager: &JobManagerHandle, outcome: RevisionOutcome) -> JobId {
    until(&format!("the revision is {outcome}"), async || {
        let newest = status(jobmanager).await.and_then(|mut status| status.history.pop());
        newest.is_some_and(|newest| newest.outcome == outcome && newest.job.is_some())
    })
    .await;
    let job = status(jobmanager).await.unwrap().job.unwrap();
    reach(&jobmanager.dispatcher(), job, JobStatus::Running).await;
    job
}

fn restored(taskmanager: &FakeTaskManager, job: JobId) -> Option<CheckpointId> {
    taskmanager.commands().into_iter().find_map(|command| match command.action {
        Action::Deploy(mut deploy) if command.job == job => Some(deploy.tasks.pop()?.restore?.checkpoint),
        _ => None,
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upgrade_starts_its_executor_first_and_the_next_leader_rolls_it_back() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &OPTIONS).await;
    let taskmanager = FakeTaskManager::new("tm-a", 1).with_snapshots(|_| TaskSnapshot::default());
    let attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    let artifact = upload(&jobmanager.artifacts()).await;
    let apply = async |interval| jobmanager.dispatcher().apply_deployment(version(artifact, interval)).await;
    assert_eq!(apply("200 ms").await.unwrap().action, DeploymentAction::Start);
    let old = job_after(&jobmanager, RevisionOutcome::Deployed).await;
    assert_eq!(apply("200 ms").await.unwrap().action, DeploymentAction::Unchanged);

    // Neither this job nor the new version finds a free slot.
    let waiting = jobmanager.dispatcher().submit_job(job(artifact, 1)).await.unwrap();
    assert!(apply("1 h").await.unwrap().checked_against.is_some());
    assert!(matches!(apply("2 h").await, Err(DeploymentError::Busy { .. })));
    let new = job_after(&jobmanager, RevisionOutcome::InProgress).await;
    let commands = taskmanager.commands();
    let cancel = commands.iter().position(|it| it.job == old && matches!(it.action, Action::Cancel { .. })).unwrap();
    let starts =
        commands.iter().enumerate().filter(|(_, it)| it.job == new && matches!(it.action, Action::StartExecutor(_)));
    let [(early, standby), (_, own)] = starts.collect::<Vec<_>>()[..] else { panic!("{commands:?}") };
    assert!(early < cancel);
    assert_eq!(standby.action, own.action);
    stop(jobmanager).await;
    drop(attached);

    let jobmanager = single(&dir, &OPTIONS).await;
    let _attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    until("it has registered again", async || taskmanager.registrations() == 2).await;
    reach(&jobmanager.dispatcher(), new, JobStatus::Running).await;
    taskmanager.report(new, taskmanager.running(new).pop().unwrap(), ExecutionState::Failed).await;
    let previous = job_after(&jobmanager, RevisionOutcome::RolledBack).await;
    assert_eq!(restored(&taskmanager, previous).unwrap(), restored(&taskmanager, new).unwrap());

    assert!(jobmanager.dispatcher().delete_deployment("orders".to_owned()).await.unwrap());
    until("it is removed", async || jobmanager.dispatcher().deployments().await == Ok(Vec::new())).await;
    until("only the other job has an executor", async || taskmanager.executors() == [waiting]).await;
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_with_a_too_old_artifact_fails_before_the_running_job_is_stopped() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &OPTIONS).await;
    let taskmanager = FakeTaskManager::new("tm-a", 1).with_snapshots(|_| TaskSnapshot::default());
    let attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    let artifact = upload(&jobmanager.artifacts()).await;
    jobmanager.dispatcher().apply_deployment(version(artifact, "200 ms")).await.unwrap();
    let running = job_after(&jobmanager, RevisionOutcome::Deployed).await;

    drop(attached);
    let taskmanager = taskmanager.with_manner(Manner::RefusesArtifacts);
    let _attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    until("it has registered again", async || taskmanager.registrations() == 2).await;
    jobmanager.dispatcher().apply_deployment(version(artifact, "300 ms")).await.unwrap();
    let newest = async || status(&jobmanager).await.unwrap().history.pop().unwrap();
    until("the revision has a result", async || newest().await.reason.is_some()).await;
    let revision = newest().await;
    assert_eq!(revision.outcome, RevisionOutcome::Failed);
    assert!(revision.reason.unwrap().contains("built with a release before 0.1.4"));
    assert_eq!(status(&jobmanager).await.unwrap().job, Some(running));
    stop(jobmanager).await;
}
