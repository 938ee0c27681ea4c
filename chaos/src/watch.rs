//! Watches from outside who leads and how the job stands, and tells the web UI of the faults.

use std::time::{Duration, Instant};

use anyhow::Result;
use perennial_client::{Ask, ClusterStatus, ExecutionSummary, JobDetails, query};
use perennial_rpc::dispatcher::{DispatcherClient, DispatcherGateway};
use perennial_rpc::transport::channel;
use perennial_types::{ExceptionEntry, ExceptionKind, ExecutionState, JobId};
use perennial_ui::faults;
use tokio::time::{sleep, timeout};

use crate::evidence::What;
use crate::journal::{Journal, Registration, Seen, View};

/// Time between two requests for the health verdict, and for its response: the leader first waits for silent members.
const HEALTH_EVERY: Duration = Duration::from_millis(500);
const HEALTH_LIMIT: Duration = Duration::from_secs(10);

/// Time for an answer. A paused member never answers.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// One JobManager. It is asked once for each request, without the retries of a client.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) endpoint: String,
    pub(crate) client: DispatcherClient,
}

impl Member {
    /// Needs a tokio runtime.
    pub(crate) fn at(endpoint: &str) -> Result<Self> {
        Ok(Self { endpoint: endpoint.to_owned(), client: DispatcherClient::new(channel(endpoint)?, endpoint) })
    }

    pub(crate) async fn ask<Q: query::Question>(&self, question: Q) -> Option<Q::Answer> {
        timeout(ANSWER_LIMIT, self.client.ask(question)).await.ok()?.ok()
    }
}

/// Notes what a member says of the group.
pub(crate) async fn group(member: Member, journal: Journal, poll: Duration) {
    let mut last: Option<View> = None;
    loop {
        let asked = Instant::now();
        let answer = member.ask(query::Cluster).await.and_then(|status| view(&status, asked));
        // A member that does not answer names no leader.
        if let Some(view) = answer.clone().or_else(|| Some(View { leader: None, ..last.clone()? })) {
            let said = |view: View| What::View {
                member: view.member,
                cluster: view.cluster,
                epoch: view.epoch,
                leader: view.leader,
            };
            if last.replace(view.clone()).map(said) != Some(said(view.clone())) {
                journal.record(said(view));
            }
        }
        if let (None, Some(last)) = (&answer, &last) {
            journal.now().unanswered.insert(last.member.clone(), Instant::now());
        }
        match answer {
            Some(view) => journal.now().views.insert(member.endpoint.clone(), view),
            None => journal.now().views.remove(&member.endpoint),
        };
        sleep(poll).await;
    }
}

fn view(status: &ClusterStatus, asked: Instant) -> Option<View> {
    let name = |id| status.members.iter().find(|member| member.id == id).map(|member| member.name.clone());
    let (cluster, leader) = (status.cluster?.to_string(), status.leader.and_then(name));
    Some(View { member: name(status.from)?, cluster, epoch: status.epoch.0, leader, applied: status.applied, asked })
}

/// Notes what the leader says of the job. Any member passes the questions on.
pub(crate) async fn job(members: Vec<Member>, journal: Journal, poll: Duration) {
    let mut last = None;
    let mut last_exception = None;
    for member in members.iter().cycle() {
        loop {
            sleep(poll * 5 / 2).await;
            let (asked, Some(job)) = (Instant::now(), journal.now().job) else { continue };
            let Some(details) = member.ask(query::Job(job)).await else { break };
            // Asked second, so that a job that an upgrade has cancelled never counts as the current one.
            let Some(is_current) = follow_deployment(member, &journal, job).await else { break };
            if !is_current {
                continue;
            }
            let Some(details) = details else { break };
            let Some(taskmanagers) = member.ask(query::TaskManagers).await else { break };
            let what = changed(job, &details);
            let has_changed = journal.now().job == Some(job) && last.replace(what.clone()).as_ref() != Some(&what);
            if has_changed {
                journal.record(what);
            }
            if has_changed
                && let Some(Some(history)) = member.ask(query::Exceptions(job)).await
                && let Some(text) = newest_exception(&history)
                && last_exception.replace(text.clone()).as_ref() != Some(&text)
            {
                journal.record(What::Exception(text));
            }
            let mut now = journal.now();
            if now.job != Some(job) {
                continue;
            }
            // A subtask without input, as with a single file, finishes at once. A fault on its TaskManager would hit nothing.
            let unfinished = details.executions.iter().filter(|task| task.state != ExecutionState::Finished);
            let hosts = unfinished.filter_map(|task| Some(task.taskmanager.as_ref()?.to_string())).collect();
            let registered = taskmanagers
                .iter()
                .map(|it| {
                    (
                        it.id.to_string(),
                        Registration {
                            host: it.host.clone(),
                            pid: it.pid,
                            heartbeat_age: Duration::from_millis(it.heartbeat_age_ms),
                        },
                    )
                })
                .collect();
            let (status, restarts, failure) =
                (details.summary.status, details.summary.restarts, details.summary.failure);
            now.seen = Some(Seen { status, restarts, failure, hosts, registered, asked });
        }
    }
}

/// Makes the deployment's job the verified one. Returns whether that is still `job` and no rollout is in progress.
async fn follow_deployment(member: &Member, journal: &Journal, job: JobId) -> Option<bool> {
    let Some(name) = journal.now().deployment.clone() else { return Some(true) };
    let asked = Instant::now();
    let all = timeout(ANSWER_LIMIT, member.client.deployments()).await.ok()?.ok()?;
    let status = all.into_iter().find(|status| status.name == name)?;
    let is_current = status.phase.is_none() && status.job == Some(job);
    let mut now = journal.now();
    now.job = status.job.or(now.job);
    now.deployment_status = Some((asked, status));
    Some(is_current)
}

/// Notes the health verdict of a member while it leads.
pub(crate) async fn health(member: Member, journal: Journal) {
    loop {
        sleep(HEALTH_EVERY).await;
        let asked = Instant::now();
        let leads = journal.now().views.get(&member.endpoint).is_some_and(|it| it.leader.as_ref() == Some(&it.member));
        if leads && let Ok(Ok(health)) = timeout(HEALTH_LIMIT, member.client.health()).await {
            journal.now().health = Some((asked, health.reasons));
        }
    }
}

fn newest_exception(history: &[ExceptionEntry]) -> Option<String> {
    let all = history.iter().flat_map(|entry| entry.concurrent.iter().chain([&entry.root]));
    let own = all.filter(|it| matches!(it.kind, ExceptionKind::TaskFailed | ExceptionKind::ExecutorFailed));
    let newest = own.max_by_key(|it| it.at_ms)?;
    Some(newest.task.as_ref().map_or_else(|| newest.text.clone(), |task| format!("{}: {}", task.name, newest.text)))
}

/// `None` for a finished task: a new leader shows the start of its deployment until the task's TaskManager has reported.
fn placement(task: &ExecutionSummary) -> Option<String> {
    let (host, start_ms) = (task.taskmanager.as_ref()?, task.start_ms?);
    (task.state != ExecutionState::Finished)
        .then(|| format!("{}/{} attempt {} on {host} since {start_ms}", task.vertex, task.subtask, task.attempt))
}

fn changed(job: JobId, details: &JobDetails) -> What {
    let placement = details.executions.iter().filter_map(placement);
    let (status, restarts) = (details.summary.status, details.summary.restarts);
    What::Job { job: job.to_string(), status, restarts, placement: placement.collect() }
}

/// Tells a member of the faults every second. A member with TLS or tokens refuses that, and its page shows none.
pub(crate) async fn tell_ui(endpoint: String, journal: Journal) {
    let address = endpoint.trim_start_matches("http://").trim_end_matches('/');
    if address.contains("://") {
        return;
    }
    let url = format!("http://{address}{}", faults::PATH);
    let config = ureq::Agent::config_builder().timeout_global(Some(ANSWER_LIMIT)).proxy(None).max_redirects(0);
    let agent = config.build().new_agent();
    loop {
        let mut shown = {
            let now = journal.now();
            now.faults.iter().skip(now.faults.len().saturating_sub(faults::KEPT)).cloned().collect::<Vec<_>>()
        };
        shown.iter_mut().for_each(|fault| fault.until_ms = fault.until_ms.min(perennial_base::unix_ms()));
        if !shown.is_empty() {
            let request = agent.put(&url);
            _ = perennial_base::spawn_blocking(move || _ = request.send_json(shown)).await;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use perennial_types::{TaskManagerId, VertexId};

    use super::*;

    #[test]
    fn another_start_time_is_a_redeployment_unless_the_task_has_finished() {
        for (state, is_redeployed) in [(ExecutionState::Running, true), (ExecutionState::Finished, false)] {
            let [before, after] = [1100, 1000].map(|start_ms| {
                placement(&ExecutionSummary {
                    vertex: VertexId::from_bytes([1; 16]),
                    subtask: 1,
                    attempt: 0,
                    state,
                    taskmanager: Some(TaskManagerId("tm-2".to_owned())),
                    host: String::new(),
                    endpoint: String::new(),
                    times: Default::default(),
                    start_ms: Some(start_ms),
                    end_ms: None,
                    metrics: Default::default(),
                    failure: String::new(),
                })
            });
            assert_eq!(before != after, is_redeployed, "{state:?}");
        }
    }
}
