//! Requests have threads of their own.

use std::sync::{Arc, Barrier};
use std::time::Duration;

use perennial_rpc::attendance::{AttendanceClient, AttendanceGateway};
use perennial_rpc::dispatcher::{Ask, DispatcherClient, DispatcherGateway, query};
use perennial_rpc::taskmanager::Action;
use perennial_rpc::transport;
use perennial_types::TaskSnapshot;
use tempfile::tempdir;

use crate::fake_taskmanager::FakeTaskManager;
use crate::support::{job, single, stop, until, upload};

/// Frees the threads when it is dropped, also by a failed assertion.
struct Blocked(Arc<Barrier>);

impl Drop for Blocked {
    fn drop(&mut self) {
        self.0.wait();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_and_members_are_served_while_requests_occupy_all_their_threads() {
    let dir = tempdir().unwrap();
    let jobmanager = single(&dir, &[]).await;
    let address = jobmanager.rpc_address().to_string();
    let mut submission = job(upload(&jobmanager.artifacts()).await, 1);
    submission.graph.config.insert("execution.checkpointing.interval".to_owned(), "20 ms".to_owned());
    // The JobMaster is started from a thread of requests.
    let remote = DispatcherClient::new(transport::member(&address).unwrap(), &address);
    remote.submit_job(submission).await.unwrap();

    let runtime = jobmanager.request_runtime();
    let threads = runtime.metrics().num_workers();
    let barrier = Arc::new(Barrier::new(threads + 1));
    for _ in 0..threads {
        let barrier = Arc::clone(&barrier);
        runtime.spawn(async move { [barrier.wait(), barrier.wait()] });
    }
    barrier.wait();
    let blocked = Blocked(barrier);

    let taskmanager = FakeTaskManager::new("tm-a", 1).with_snapshots(|_| TaskSnapshot::default());
    let _attached = taskmanager.attach(address.clone());
    let triggers =
        || taskmanager.commands().iter().filter(|it| matches!(it.action, Action::TriggerCheckpoint(_))).count();
    until("checkpoints complete", async || triggers() > 2).await;
    let members = AttendanceClient::new(transport::member(&address).unwrap(), &address, Duration::from_secs(60));
    members.attending().await.unwrap();
    let request = tokio::time::timeout(Duration::from_millis(200), remote.ask(query::Cluster));
    assert!(request.await.is_err(), "a request was answered on the threads of heartbeats");
    drop(blocked);
    stop(jobmanager).await;
}
