//! The record of outages.

use std::time::Duration;

use perennial_base::unix_ms;
use perennial_jobmanager::JobManagerHandle;
use perennial_rpc::dispatcher::query::{Outages, QuorumLoss, ReasonKind, Verdict};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, query};
use perennial_types::JobStatus;
use tempfile::{TempDir, tempdir};

use crate::fake_taskmanager::FakeTaskManager;
use crate::support::{job, reach, single, stop, until, upload};
use crate::takeover::free_port;

/// Longer than an ordinary failover.
const OUTAGE: Duration = Duration::from_millis(2500);

async fn outages(jobmanager: &JobManagerHandle) -> Outages {
    jobmanager.dispatcher().request(request::Outages).await.unwrap()
}

async fn warns(jobmanager: &JobManagerHandle, kind: ReasonKind) -> bool {
    jobmanager.dispatcher().health().await.is_ok_and(|health| health.reasons.iter().any(|reason| reason.kind == kind))
}

/// Waits until a loss of the quorum is recorded that includes this period.
async fn loss_around(jobmanager: &JobManagerHandle, start_ms: u64, end_ms: u64) -> QuorumLoss {
    let find = async || {
        let mut losses = outages(jobmanager).await.quorum_losses.into_iter();
        losses.find(|loss| loss.start_ms <= start_ms && end_ms <= loss.end_ms)
    };
    until("the whole outage is recorded", async || find().await.is_some()).await;
    find().await.unwrap()
}

/// Waits until a member has stored a contact with the current leader.
async fn contact_is_stored(dir: &TempDir) {
    let stored = || std::fs::read(dir.path().join("data/last-leader-contact")).unwrap();
    for _ in 0..2 {
        let before = stored();
        until("the contact is stored", async || stored() != before).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_lost_taskmanager_is_a_warning_that_outlives_the_leader() {
    let (dir, options) = (tempdir().unwrap(), [("heartbeat.timeout", "2 s")]);
    let jobmanager = single(&dir, &options).await;
    let [a, b] = ["tm-a", "tm-b"].map(|name| FakeTaskManager::new(name, 1).with_heartbeats());
    let attached = a.attach(jobmanager.rpc_address().to_string());
    let id = jobmanager.dispatcher().submit_job(job(upload(&jobmanager.artifacts()).await, 1)).await.unwrap();
    reach(&jobmanager.dispatcher(), id, JobStatus::Running).await;
    let second = b.attach(jobmanager.rpc_address().to_string());
    drop(attached);
    until("tm-a is lost", async || outages(&jobmanager).await.missing("tm-a").is_some()).await;
    until("the job has moved and the cluster is healthy", async || {
        !b.running(id).is_empty() && jobmanager.dispatcher().health().await.unwrap().verdict() == Verdict::Healthy
    })
    .await;
    assert!(warns(&jobmanager, ReasonKind::TaskmanagerLost).await);

    stop(jobmanager).await;
    drop(second);
    let jobmanager = single(&dir, &options).await;
    until("tm-b is lost with the leader", async || outages(&jobmanager).await.missing("tm-b").is_some()).await;
    assert!(outages(&jobmanager).await.missing("tm-a").unwrap().reason.contains("no heartbeat for 2 s"));
    let _attached = a.attach(jobmanager.rpc_address().to_string());
    until("tm-a is back", async || outages(&jobmanager).await.missing("tm-a").is_none()).await;
    stop(jobmanager).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "depends on real time"]
async fn a_lost_quorum_is_recorded_with_its_whole_length() {
    let dirs = [(); 3].map(|()| tempdir().unwrap());
    let ports = [(); 3].map(|()| free_port().to_string());
    let peers = ports.each_ref().map(|port| format!("127.0.0.1:{port}")).join(",");
    let start = async |at: usize| {
        single(&dirs[at], &[("jobmanager.rpc.port", &ports[at]), ("jobmanager.raft.peers", &peers)]).await
    };
    let mut members = vec![start(0).await, start(1).await, start(2).await];
    let is_led = async |member: &JobManagerHandle| member.dispatcher().ask(query::Cluster).await.unwrap().leader;
    until("there is a leader", async || is_led(&members[0]).await.is_some()).await;
    for dir in &dirs {
        contact_is_stored(dir).await;
    }

    // The leader survives its followers.
    let mut leader = 0;
    until("a member leads", async || {
        leader = (leader + 1) % 3;
        is_led(&members[leader]).await == Some(members[leader].id())
    })
    .await;
    let survivor = members.remove(leader);
    for member in members.drain(..) {
        stop(member).await;
    }
    let start_ms = unix_ms();
    tokio::time::sleep(OUTAGE).await;
    let end_ms = unix_ms();
    members.extend([start((leader + 1) % 3).await, start((leader + 2) % 3).await]);
    loss_around(&survivor, start_ms, end_ms).await;
    until("the verdict has it", async || warns(&survivor, ReasonKind::QuorumLost).await).await;
    for dir in &dirs {
        contact_is_stored(dir).await;
    }

    // No process survives, and one returns long before the others.
    members.push(survivor);
    for member in members.drain(..) {
        stop(member).await;
    }
    let start_ms = unix_ms();
    tokio::time::sleep(OUTAGE).await;
    members.push(start(0).await);
    let age_ms = members[0].dispatcher().ask(query::Cluster).await.unwrap().age_ms;
    assert!(age_ms >= Some(OUTAGE.as_millis() as u64), "{age_ms:?}");
    let end_ms = unix_ms();
    members.extend([start(1).await, start(2).await]);
    let loss = loss_around(&members[0], start_ms, end_ms).await;
    until("the leadership has the same start", async || {
        let leaderships = members[0].dispatcher().ask(query::Leaderships).await.unwrap();
        leaderships.iter().filter_map(|one| one.take_over).any(|take_over| take_over.lost_ms == loss.start_ms)
    })
    .await;
    for member in members {
        stop(member).await;
    }
}
