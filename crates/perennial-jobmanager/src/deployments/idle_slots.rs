//! The replication slots of SQL deployments that no task reads: measures the log that they retain, and drops them on request.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use perennial_meta::StateReader;
use perennial_rpc::dispatcher::{ErrorCode, RequestError};
use perennial_types::deployment::record::Deployment;
use perennial_types::deployment::{DeploymentSpec, DeploymentStatus};
use perennial_types::{ReplicationSlot, lock};

use crate::dispatcher::replication_slots::check_slots_are_free;
use crate::sql_gateway::runner::{StatementRunner, SubmittedJob};

/// How often the leader looks for deployments whose job has ended.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Each measurement starts a process and connects to the database.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(30);

/// The client asks just after a deletion, so only the latest ones matter.
const DELETED_MAX: usize = 16;

pub(crate) struct IdleSlots {
    metadata: StateReader,
    runner: OnceLock<Arc<dyn StatementRunner>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// By deployment, with the time of the last attempt. Empty if that has failed.
    measured: BTreeMap<String, (Instant, Vec<ReplicationSlot>)>,
    /// The versions of deleted deployments, newest first. They have the passwords, which the log no longer has.
    deleted: VecDeque<(String, Vec<SubmittedJob>)>,
}

impl IdleSlots {
    pub(super) fn new(metadata: StateReader) -> Self {
        Self { metadata, runner: OnceLock::new(), state: Mutex::default() }
    }

    fn submitted(&self, spec: &DeploymentSpec) -> SubmittedJob {
        let parts = self.metadata.job_artifact(spec.artifact).ok().flatten().and_then(|artifact| artifact.parts);
        (parts.map_or(spec.artifact, |parts| parts.attachments.artifact), spec.plan.clone())
    }

    pub(super) fn remember_deleted(&self, deployment: &Deployment) {
        let latest = deployment.rollout.iter().map(|rollout| &rollout.target).chain(&deployment.current);
        let specs = latest.chain(deployment.previous.iter().rev()).map(|version| &version.spec);
        let plans = specs.filter(|spec| !spec.graph.replication_slots().is_empty()).map(|spec| self.submitted(spec));
        let plans = Vec::from_iter(plans);
        if !plans.is_empty() {
            let deleted = &mut lock(&self.state).deleted;
            deleted.push_front((deployment.name.clone(), plans));
            deleted.truncate(DELETED_MAX);
        }
    }

    /// Adds the retained bytes to the slots of a deployment, and removes the slots that do not exist.
    pub(crate) fn add_measurements(&self, status: &mut DeploymentStatus) {
        let state = lock(&self.state);
        let Some((_, measured)) = state.measured.get(&status.name) else { return };
        status.replication_slots.retain_mut(|slot| {
            let Some(found) = measured.iter().find(|it| it.name == slot.name && it.shares_server(slot)) else {
                return true;
            };
            slot.retained_bytes = found.retained_bytes;
            found.retained_bytes.is_some()
        });
    }

    /// Never returns.
    pub(crate) async fn watch(&self, runner: &Arc<dyn StatementRunner>) {
        self.runner.get_or_init(|| Arc::clone(runner));
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let idle = self.idle_deployments();
            lock(&self.state).measured.retain(|name, _| idle.contains_key(name));
            for (name, plan) in idle {
                let last = lock(&self.state).measured.get(&name).map(|(at, _)| *at);
                if last.is_none_or(|at| at.elapsed() >= MEASUREMENT_INTERVAL) {
                    let slots = runner.replication_slots(plan, Vec::new()).await;
                    let slots = slots.inspect_err(
                        |error| tracing::debug!(deployment = name, %error, "cannot measure replication slots"),
                    );
                    lock(&self.state).measured.insert(name, (Instant::now(), slots.unwrap_or_default()));
                }
            }
        }
    }

    /// The deployments that have slots but no job, by name.
    fn idle_deployments(&self) -> BTreeMap<String, SubmittedJob> {
        let state = &self.metadata;
        let is_idle = |known: &Deployment| {
            let head = known.job.and_then(|job| state.job_head(job).ok()?);
            known.rollout.is_none() && head.is_none_or(|head| head.status.is_globally_terminal())
        };
        let idle = state.deployments().unwrap_or_default().into_iter().filter(is_idle);
        let specs = idle.filter_map(|known| Some((known.name, known.current?.spec)));
        specs
            .filter(|(_, spec)| !spec.graph.replication_slots().is_empty())
            .map(|(name, spec)| (name, self.submitted(&spec)))
            .collect()
    }

    /// Drops slots of a deployment that this leader has just deleted, and returns those that no longer exist.
    pub(crate) async fn drop_slots(
        &self,
        name: &str,
        mut slots: Vec<ReplicationSlot>,
    ) -> Result<Vec<ReplicationSlot>, RequestError> {
        let refused = |reason: String| RequestError::refused(ErrorCode::Other, reason);
        let plans = lock(&self.state).deleted.iter().find(|(deleted, _)| deleted == name).map(|it| it.1.clone());
        let (Some(plans), Some(runner)) = (plans, self.runner.get()) else {
            return Err(refused("the leader no longer has the deployment's connections".to_owned()));
        };
        let is_free = check_slots_are_free(&self.metadata, &slots, None).map_err(|error| refused(error.to_string()))?;
        is_free.map_err(|owned| refused(owned.to_string()))?;
        let mut gone = Vec::new();
        for plan in plans {
            if slots.is_empty() {
                break;
            }
            let mut found = runner.replication_slots(plan, slots.clone()).await?;
            found.retain(|slot| slot.retained_bytes.is_none());
            gone.extend(slots.extract_if(.., |slot| slot.is_among(&found)));
        }
        Ok(gone)
    }
}
