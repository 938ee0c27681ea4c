//! Answers the lease requests of executors. [`perennial_coordination::lease`] decides.

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use perennial_coordination::lease::Grants;
use perennial_rpc::taskmanager::{LeaseGrant, LeaseRequest, ToTaskManager};
use perennial_types::{ExecutionAttemptId, JobId};
use tokio::sync::mpsc;

use super::Leader;
use crate::session::Session;

/// Requests that wait for the next round. Further ones are dropped, and their executors repeat them.
pub(super) const REQUESTS_MAX: usize = 4096;

/// Each round costs a message to every follower, so requests are collected for this long between two rounds.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);

pub(super) type Request = (Arc<Session>, LeaseRequest);

/// Runs until the leadership ends.
pub(super) async fn run(leader: Arc<Leader>, mut inbox: mpsc::Receiver<Request>) -> Result<(), Infallible> {
    let serve = async {
        let (mut grants, mut requests) = (Grants::default(), Vec::new());
        while inbox.recv_many(&mut requests, REQUESTS_MAX).await > 0 {
            let requests = std::mem::take(&mut requests);
            // A deposed leader does not know which attempts its successor has replaced.
            if leader.meta.read_barrier().await.is_ok() && leader.meta.leadership().borrow().epoch == leader.epoch {
                answer(&leader, &mut grants, requests);
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    };
    leader.token().run_until_cancelled(serve).await;
    Ok(())
}

fn answer(leader: &Leader, grants: &mut Grants, requests: Vec<Request>) {
    let by_executor = |(session, request): Request| ((request.job, session.incarnation), (session, request));
    let newest: HashMap<_, _> = requests.into_iter().map(by_executor).collect();
    let current = current_attempts(leader, newest.keys().map(|(job, _)| *job).chain(grants.jobs()).collect());
    let is_current = |job, attempt| current.contains(&(job, attempt));
    let now = leader.started.elapsed();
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
fn current_attempts(leader: &Leader, jobs: HashSet<JobId>) -> HashSet<(JobId, ExecutionAttemptId)> {
    let mut current = HashSet::new();
    for master in jobs.into_iter().filter_map(|job| leader.masters.get(job)) {
        let view = Arc::clone(&master.view.borrow());
        for task in view.executions.iter().filter(|task| !task.state.is_terminal()) {
            let attempt = ExecutionAttemptId { vertex: task.vertex, subtask: task.subtask, attempt: task.attempt };
            current.insert((master.about.job, attempt));
        }
    }
    current
}
