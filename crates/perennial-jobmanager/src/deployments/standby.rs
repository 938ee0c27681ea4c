//! Slots and executors of a job that is not submitted yet.
//!
//! None of this is in the log. A new leader stops such executors as orphans, and prepares again.

use std::collections::{BTreeMap, BTreeSet};

use perennial_base::unix_ms;
use perennial_coordination::slot::Priority;
use perennial_meta::{ReadError, StateReader};
use perennial_rpc::taskmanager::Action;
use perennial_types::deployment::record::Version;
use perennial_types::{JobId, JobStatus, TaskManagerId};
use tokio::sync::watch;

use super::Deployments;
use crate::job_master::wire;
use crate::resource_manager::Offer;
use crate::resource_manager::session::Call;
use crate::settings::{Settings, default_to_incremental};

/// Attempts to start the executors. One may fail because a JobManager dies during the download.
const START_ATTEMPTS: u32 = 3;

#[derive(Debug, thiserror::Error)]
#[error("TaskManager {taskmanager} cannot start the new version of the job: {reason}")]
pub(super) struct StartFailed {
    taskmanager: TaskManagerId,
    reason: String,
    pub(super) is_transient: bool,
}

/// What is held for one job.
#[derive(Default)]
pub(super) struct Standby {
    /// The answer to the request for additional slots.
    offer: Option<watch::Receiver<Offer>>,
    /// Whether the slots are granted and all commands are sent.
    is_requested: bool,
    /// The latest command to start each executor; none if it has to be repeated.
    executors: BTreeMap<TaskManagerId, Option<Call>>,
    failed_rounds: u32,
}

impl Standby {
    pub(super) fn is_prepared(&self) -> bool {
        self.is_requested
            && self
                .executors
                .values()
                .all(|call| call.as_ref().is_none_or(|call| call.over.is_cancelled() && call.failure.get().is_none()))
    }

    /// Reports executors that have failed to start. The next preparation starts them again.
    pub(super) fn check_executors(&mut self) -> Result<(), StartFailed> {
        let mut failed = None;
        for (taskmanager, call) in &mut self.executors {
            if let Some(reason) = call.as_ref().and_then(|call| call.failure.get().cloned()) {
                failed = Some((taskmanager.clone(), reason));
                *call = None;
            }
        }
        let Some((taskmanager, reason)) = failed else { return Ok(()) };
        self.is_requested = false;
        self.failed_rounds += 1;
        Err(StartFailed { taskmanager, reason, is_transient: self.failed_rounds < START_ATTEMPTS })
    }

    /// Reserves the slots that `job` needs beyond those of `old`, and starts its executors where it will run. Waits for neither.
    pub(super) async fn prepare(
        &mut self,
        deployments: &Deployments,
        old: JobId,
        job: JobId,
        version: &Version,
    ) -> Result<(), ReadError> {
        let (state, resources) = (deployments.meta.state(), &deployments.taskmanagers.resources);
        let held = state.job(old)?.map_or(0, |old| old.graph.slots_needed());
        let missing = version.graph().slots_needed().saturating_sub(held);
        if missing > 0 && self.offer.is_none() {
            let (sender, offer) = watch::channel(Offer::default());
            resources.request(job, missing, Priority { since_ms: unix_ms(), idle_slots: None }, sender).await;
            self.offer = Some(offer);
        }
        let granted = self.offer.as_ref().map(|offer| offer.borrow().granted.clone()).unwrap_or_default();
        self.is_requested = missing == 0 || !granted.is_empty();
        let shortage = self.offer.as_ref().and_then(|offer| offer.borrow().missing.clone());
        deployments.set_shortage(job, shortage.filter(|_| !self.is_requested));

        let mut taskmanagers = taskmanagers_of(&state, old)?;
        taskmanagers.extend(granted.into_iter().map(|slot| slot.assignment.taskmanager));
        taskmanagers.retain(|taskmanager| self.executors.get(taskmanager).is_none_or(Option::is_none));
        let Some(start) = start_executor(&state, &deployments.settings, version)? else { return Ok(()) };
        for taskmanager in taskmanagers {
            if let Some(session) = deployments.taskmanagers.session(&taskmanager).await {
                let call = deployments.taskmanagers.sessions.call(&session, state.applied(), job, start.clone());
                self.executors.insert(taskmanager, Some(call));
            }
        }
        Ok(())
    }

    /// Frees what the job does not use, after it was submitted or abandoned. Returns false while that is not known.
    pub(super) async fn release(&self, deployments: &Deployments, job: JobId) -> Result<bool, ReadError> {
        let (state, taskmanagers) = (deployments.meta.state(), &deployments.taskmanagers);
        deployments.set_shortage(job, None);
        match state.job_head(job)?.map(|head| head.status) {
            None => taskmanagers.resources.release(job).await,
            Some(status) if status.is_globally_terminal() => taskmanagers.resources.release(job).await,
            Some(JobStatus::Running) => {}
            Some(_) => return Ok(false),
        }
        let used = taskmanagers_of(&state, job)?;
        for unused in self.executors.keys().filter(|taskmanager| !used.contains(taskmanager)) {
            taskmanagers.stop_orphan(unused, job);
        }
        Ok(true)
    }
}

fn taskmanagers_of(state: &StateReader, job: JobId) -> Result<BTreeSet<TaskManagerId>, ReadError> {
    Ok(state.executions(job)?.into_iter().map(|placed| placed.record.taskmanager).collect())
}

/// The command that the job's JobMaster will send, which then finds the executor running.
fn start_executor(state: &StateReader, settings: &Settings, version: &Version) -> Result<Option<Action>, ReadError> {
    let spec = &version.spec;
    let mut request = spec.plan.clone();
    settings.drop_cluster_directory(&mut request);
    let mut config = settings.effective_config(&request, &spec.graph);
    default_to_incremental(&mut config);
    Ok(state
        .job_artifact(spec.artifact)?
        .map(|artifact| wire::start_executor(&artifact, &request, &spec.graph, &config)))
}
