//! Answers the lease requests of executors. [`perennial_coordination::lease`] decides.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use perennial_coordination::lease::Grants;
use perennial_rpc::taskmanager::{LeaseGrant, LeaseRequest, ToTaskManager};
use perennial_types::{ExecutionAttemptId, JobId};
use tokio::sync::mpsc;

use super::session::Session;
use crate::job_master::masters::Masters;
use crate::leadership::Leadership;

/// Requests that wait for the next round. Further ones are dropped, and their executors repeat them.
pub(super) const REQUESTS_MAX: usize = 4096;

/// Each round costs a message to every follower, so requests are collected for this long between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);

pub(super) type Request = (Arc<Session>, LeaseRequest);

pub(super) async fn run(leadership: Arc<Leadership>, masters: Arc<Masters>, mut inbox: mpsc::Receiver<Request>) {
    let Leadership { meta, epoch, started, .. } = &*leadership;
    let (mut grants, mut requests) = (Grants::default(), Vec::new());
    while inbox.recv_many(&mut requests, REQUESTS_MAX).await > 0 {
        let requests = std::mem::take(&mut requests);
        // A deposed leader does not know which attempts its successor has replaced.
        if meta.read_barrier().await.is_ok() && meta.leadership().borrow().epoch == *epoch {
            answer(&masters, *started, &mut grants, requests);
        }
        tokio::time::sleep(ROUND_INTERVAL).await;
    }
}

fn answer(masters: &Masters, started: Instant, grants: &mut Grants, requests: Vec<Request>) {
    let by_executor = |(session, request): Request| ((request.job, session.incarnation), (session, request));
    let newest: HashMap<_, _> = requests.into_iter().map(by_executor).collect();
    let current = current_attempts(masters, newest.keys().map(|(job, _)| *job).chain(grants.jobs()).collect());
    let is_current = |job, attempt| current.contains(&(job, attempt));
    let now = started.elapsed();
    for (executor, (_, request)) in &newest {
        grants.renew(now, *executor, &request.exclusive, is_current);
    }
    let delay = grants.delay(now, is_current);
    for (session, LeaseRequest { job, sent, mut attempts, .. }) in newest.into_values() {
        attempts.retain(|attempt| is_current(job, *attempt));
        session.send(ToTaskManager::Lease(LeaseGrant { job, sent, attempts, delay }));
    }
}

/// The view of a job may lag. That is safe, because a successor is confirmed only from a view that no longer has its predecessor.
fn current_attempts(masters: &Masters, jobs: HashSet<JobId>) -> HashSet<(JobId, ExecutionAttemptId)> {
    let mut current = HashSet::new();
    for master in jobs.into_iter().filter_map(|job| masters.get(job)) {
        let view = Arc::clone(&master.view.borrow());
        for task in view.executions.iter().filter(|task| !task.state.is_terminal()) {
            let attempt = ExecutionAttemptId { vertex: task.vertex, subtask: task.subtask, attempt: task.attempt };
            current.insert((master.about.job, attempt));
        }
    }
    current
}
