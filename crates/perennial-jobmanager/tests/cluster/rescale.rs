//! Rescales that wait for slots.

use perennial_rpc::dispatcher::{Ask, DispatcherGateway, RescaleJobError, query};
use perennial_types::{JobStatus, Parallelism, RequestId, TaskSnapshot, WaitCause};
use tempfile::tempdir;

use crate::fake_taskmanager::FakeTaskManager;
use crate::support::{follow, job, reach, single, stop, until, upload};

const OPTIONS: [(&str, &str); 2] = [("execution.checkpointing.interval", "50 ms"), ("slot.request.timeout", "1 h")];

#[tokio::test(flavor = "multi_thread")]
async fn a_rescale_that_waits_for_slots_is_replaced_or_withdrawn() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &OPTIONS).await;
    let taskmanager = FakeTaskManager::new("tm-a", 3).with_snapshots(|_| TaskSnapshot::default());
    let _attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    let dispatcher = jobmanager.dispatcher();
    let id = dispatcher.submit_job(job(upload(&jobmanager.artifacts()).await, 1)).await.unwrap();
    reach(&dispatcher, id, JobStatus::Running).await;
    let details = async || dispatcher.ask(query::Job(id)).await.unwrap().unwrap();
    let rescale = async |request, wanted| dispatcher.rescale_job(id, request, Parallelism::Job(wanted)).await;

    let first = RequestId::random();
    rescale(first, 10).await.unwrap();
    follow(&dispatcher, id, |summary| summary.wait_cause == Some(WaitCause::RescaleSlots)).await;
    rescale(first, 10).await.unwrap();
    assert!(matches!(rescale(RequestId::random(), 200).await, Err(RescaleJobError::Refused { .. })));
    let before = details().await.parallelism_before_rescale().expect("neither request has withdrawn it");
    dispatcher.rescale_job(id, RequestId::random(), before).await.unwrap();
    follow(&dispatcher, id, |summary| summary.wait_cause.is_none()).await;
    assert!(details().await.executions.iter().all(|task| task.attempt == 0), "the tasks have not noticed");

    rescale(RequestId::random(), 10).await.unwrap();
    rescale(RequestId::random(), 3).await.unwrap();
    until("it is rescaled", async || !details().await.rescale.unwrap().is_under_way()).await;
    let details = details().await;
    assert_eq!((details.graph.slots_needed(), details.summary.restarts), (3, 0));
    stop(jobmanager).await;
}

/// A job that does not run gets its new graph at once, and then waits for the slots.
#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_lacks_slots_is_rescaled_until_it_fits() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &OPTIONS).await;
    let taskmanager = FakeTaskManager::new("tm-a", 2).with_snapshots(|_| TaskSnapshot::default());
    let _attached = taskmanager.attach(jobmanager.rpc_address().to_string());
    let dispatcher = jobmanager.dispatcher();
    let id = dispatcher.submit_job(job(upload(&jobmanager.artifacts()).await, 4)).await.unwrap();
    dispatcher.rescale_job(id, RequestId::random(), Parallelism::Job(3)).await.unwrap();
    follow(&dispatcher, id, |summary| summary.slots_needed == 3 && summary.wait_cause == Some(WaitCause::Slots)).await;
    let no_smaller = dispatcher.rescale_job(id, RequestId::random(), Parallelism::Job(3)).await;
    assert!(matches!(no_smaller, Err(RescaleJobError::Refused { .. })), "{no_smaller:?}");
    dispatcher.rescale_job(id, RequestId::random(), Parallelism::Job(2)).await.unwrap();
    assert_eq!(reach(&dispatcher, id, JobStatus::Running).await.slots_needed, 2);
    stop(jobmanager).await;
}
