//! Collects what the health verdict is derived from. The rules are in `perennial_diagnosis::health`.
//!
//! The leader polls the other members for their status, so that a scrape of the metrics waits for nobody. A query asks them again:
//! a script that has just stopped a member must not see the verdict from before.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_base::{TaskGroup, boxed, next_output, unix_ms};
use perennial_blobs::Lagging;
use perennial_diagnosis::{
    Automation, Facts, LeaderFacts, Reply, health, with_artifacts, with_automation, with_blocked_rollouts, with_drill,
    with_outages, with_provisioning, with_rollouts, with_storage,
};
use perennial_meta::MetaStore;
use perennial_rpc::dispatcher::query::{self, ClusterHealth};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::{Ask, DiskTimes, DispatcherClient, JobSummary, Unavailable};
use perennial_rpc::transport;
use perennial_types::{JobManagerId, lock};
use tokio::task::JoinSet;

use crate::dispatcher::Local;
use crate::error::unreadable;
use crate::lag::LagMonitor;
use crate::leader::Leader;
use crate::provisioning::Status;
use crate::role::{Role, RoleWatch};
use crate::takeover::{Phase, UNCHECKED};

/// Pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// A member that does not answer a poll within this time is unreachable.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a query waits for a member before it uses the last poll. Well below the time that the web UI waits for the leader.
const QUERY_TIMEOUT: Duration = Duration::from_millis(300);

type Replies = BTreeMap<JobManagerId, Reply>;

/// The status of the other members, as the leader has polled it. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Peers {
    meta: MetaStore,
    pub(crate) lag: LagMonitor,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// By RPC address.
    clients: HashMap<String, DispatcherClient>,
    polled: Replies,
    /// Of the members that have answered the last poll, the leader included.
    disks: BTreeMap<JobManagerId, DiskTimes>,
    /// Of each other member that lacks log entries: the last index that it has acknowledged, and since when. Of the leader, while
    /// it has uncommitted entries: the commit index.
    lagging: BTreeMap<JobManagerId, (u64, Instant)>,
}

impl Peers {
    /// Polls while this member leads, until the group of tasks stops.
    pub(crate) fn spawn(tasks: &TaskGroup, meta: MetaStore, mut role: RoleWatch, lagging: Lagging) -> Self {
        let peers = Self { lag: LagMonitor::new(meta.clone(), lagging), meta, state: Arc::default() };
        let this = peers.clone();
        tasks.spawn_until_stopped("poll-members", async move {
            loop {
                let leader = match &*role.borrow_and_update() {
                    Role::Leader(leader) => Some(leader.leadership.token().clone()),
                    Role::Standby(_) => None,
                };
                if let Some(leadership) = leader {
                    let lag = this.lag.run(|address| this.client(address).ok());
                    leadership.run_until_cancelled(async { tokio::join!(this.poll(), lag) }).await;
                    *lock(&this.state) = State::default();
                }
                if role.changed().await.is_err() {
                    return;
                }
            }
        });
        peers
    }

    async fn poll(&self) {
        let silent = || Err(format!("no answer within {} s", POLL_TIMEOUT.as_secs()));
        loop {
            let (replies, ()) = tokio::join!(self.ask(POLL_TIMEOUT), self.poll_disks());
            let replies = replies.into_iter();
            lock(&self.state).polled = replies.map(|(id, reply)| (id, reply.unwrap_or_else(silent))).collect();
            self.track_lag();
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn poll_disks(&self) {
        let mut asked = JoinSet::new();
        for member in self.meta.members().into_iter().filter(|member| member.id != self.meta.this()) {
            let Ok(client) = self.client(&member.address) else { continue };
            asked.spawn(boxed(async move {
                let times = tokio::time::timeout(POLL_TIMEOUT, client.request(request::Disks)).await;
                Some((member.id, times.ok()?.ok()?))
            }));
        }
        let mut disks = BTreeMap::from([(self.meta.this(), disk_times(&self.meta))]);
        while let Some(answer) = next_output(&mut asked).await {
            disks.extend(answer);
        }
        lock(&self.state).disks = disks;
    }

    fn track_lag(&self) {
        let standing = self.meta.standing();
        let others = self.meta.members().into_iter().filter(|member| member.id != self.meta.this());
        let acknowledged = others.filter_map(|member| Some((member.id, standing.last_log.saturating_sub(member.lag?))));
        let indexes = acknowledged.chain([(self.meta.this(), standing.committed)]);
        let mut state = lock(&self.state);
        let lagging = indexes.filter(|(_, index)| *index < standing.last_log).map(|(id, index)| {
            let unchanged = state.lagging.get(&id).copied().filter(|(before, _)| index <= *before);
            (id, unchanged.unwrap_or((index, Instant::now())))
        });
        state.lagging = lagging.collect();
    }

    fn stalls(&self) -> BTreeMap<JobManagerId, Duration> {
        lock(&self.state).lagging.iter().map(|(id, (_, since))| (*id, since.elapsed())).collect()
    }

    /// The replies to the last poll.
    pub(crate) fn polled(&self) -> Replies {
        lock(&self.state).polled.clone()
    }

    /// The same, updated for the members that answer or refuse the connection right now.
    pub(crate) async fn current(&self) -> Replies {
        let current = self.ask(QUERY_TIMEOUT).await;
        let mut replies = self.polled();
        replies.extend(current.into_iter().filter_map(|(id, reply)| Some((id, reply?))));
        replies
    }

    /// Asks all other members at once. `None` stands for a timeout.
    async fn ask(&self, timeout: Duration) -> Vec<(JobManagerId, Option<Reply>)> {
        let members = self.meta.members();
        lock(&self.state).clients.retain(|address, _| members.iter().any(|member| member.address == *address));
        let mut asked = JoinSet::new();
        for member in members.into_iter().filter(|member| member.id != self.meta.this()) {
            let client = self.client(&member.address);
            asked.spawn(boxed(async move {
                let status = async {
                    client?.ask(query::Cluster).await.map_err(|error| error.reason_at(&member.address).to_owned())
                };
                (member.id, tokio::time::timeout(timeout, status).await.ok())
            }));
        }
        let mut replies = Vec::new();
        while let Some(reply) = next_output(&mut asked).await {
            replies.push(reply);
        }
        replies
    }

    fn client(&self, address: &str) -> Result<DispatcherClient, String> {
        let clients = &mut lock(&self.state).clients;
        if let Some(client) = clients.get(address) {
            return Ok(client.clone());
        }
        let client = DispatcherClient::new(transport::member(address).map_err(|error| error.to_string())?, address);
        clients.insert(address.to_owned(), client.clone());
        Ok(client)
    }
}

pub(crate) fn disk_times(meta: &MetaStore) -> DiskTimes {
    let (gate, mut times) = (meta.gate(), DiskTimes::default());
    (times.log_syncs, times.writes, times.oldest_write) =
        (gate.log_sync_times(), gate.write_times(), gate.oldest_write());
    times
}

/// The verdict of this member as the leader, given the replies of the others.
pub(crate) async fn assess(local: &Local, leader: &Leader, mut replies: Replies) -> Result<ClusterHealth, Unavailable> {
    let (taskmanagers, jobs) = (leader.taskmanagers.list().await?, leader.dispatcher.summaries()?);
    let cluster = local.cluster_status()?;
    replies.insert(cluster.from, Ok(cluster.clone()));
    let (count, now_ms) = (local.repair.count(), unix_ms());
    let views = jobs.iter().filter_map(|job| Some((job, Arc::clone(&leader.masters.get(job.job)?.view.borrow()))));
    let views: Vec<_> = views.collect();
    let running = views.iter().map(|(summary, view)| view.symptoms(summary, now_ms));
    let round_trips = cluster.members.iter().filter_map(|member| Some((member.id, local.meta.round_trip(member.id)?)));
    let known = LeaderFacts {
        round_trips: &round_trips.collect(),
        round_trip_warning: local.meta.round_trip_warning(),
        stalls: &local.peers.stalls(),
        delays: &local.peers.lag.delays(),
        taskmanagers: &taskmanagers,
        heartbeat_timeout: leader.settings.heartbeat_timeout,
        jobs: &jobs,
        running: &running.collect::<Vec<_>>(),
        stored: count.stored.as_ref(),
    };
    let verdict = health(&Facts { cluster: &cluster, replies: &replies, leader: Some(known), now_ms });
    let switching = leader.deployments.switching()?;
    let rollouts =
        switching.iter().filter_map(|(name, id)| Some((name.as_str(), jobs.iter().find(|job| job.job == *id)?)));
    let mut verdict = with_rollouts(verdict, &rollouts.collect::<Vec<_>>(), now_ms);
    verdict = with_blocked_rollouts(verdict, &leader.deployments.blocked_rollouts()?);
    verdict = with_storage(verdict, &lock(&local.peers.state).disks, &count.backlogs);
    verdict = with_artifacts(verdict, &count.short_artifacts);
    verdict = with_outages(verdict, &local.meta.state().outages().map_err(unreadable)?, &jobs, now_ms);
    verdict = leader.taskmanagers.links.monitor().add_reasons(verdict);
    let mut requested = None;
    if leader.settings.provisioning.is_some() {
        let status = leader.taskmanagers.resources.provider_status().await;
        verdict = with_provisioning(verdict, status.as_ref().and_then(Status::failure));
        requested = leader.taskmanagers.resources.requested_taskmanagers().await;
    }
    let schedule = local.backups.borrow().clone();
    let mut deployments = leader.deployments.statuses()?;
    deployments.iter_mut().for_each(|deployment| leader.deployments.idle_slots.add_measurements(deployment));
    let automation = Automation {
        deployments: &deployments,
        taskmanagers: requested.map(|requested| (requested, taskmanagers.len() as u32)),
        backups: schedule.backups(),
    };
    let verdict = with_automation(verdict, &automation);
    let Phase::Drill(findings) = leader.restore.takeover.phase() else { return Ok(verdict) };
    let problem = |job: &JobSummary| match findings.get(&job.job) {
        Some(finding) => finding.clone().err(),
        None => (!job.status.is_globally_terminal()).then(|| UNCHECKED.to_owned()),
    };
    let problems = jobs.iter().filter_map(|job| Some((job.job, job.name.as_str(), problem(job)?)));
    Ok(with_drill(verdict, &problems.collect::<Vec<_>>()))
}
