//! Feeds each job's autoscaler with metrics, and requests the rescales that it decides on.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use perennial_base::unix_ms;
use perennial_diagnosis::{Autoscaler, Observation, ScalingRequest};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::dispatcher::query::Autoscaling;
use perennial_types::deployment::record::Deployment;
use perennial_types::{JobId, Parallelism, lock};
use tracing::{info, warn};

use super::Dispatcher;
use crate::error::{unreadable, unwritten};
use crate::job_master::masters::JobMasterHandle;
use crate::settings::autoscaling;

/// Tasks are sampled as often.
const PERIOD: Duration = Duration::from_secs(1);

pub(crate) struct Autoscalers {
    dispatcher: Arc<Dispatcher>,
    /// The autoscaler of each running job; `None` where it is disabled.
    by_job: Mutex<HashMap<JobId, Option<Autoscaler>>>,
}

impl Autoscalers {
    pub(crate) fn new(dispatcher: Arc<Dispatcher>) -> Self {
        Self { dispatcher, by_job: Mutex::default() }
    }

    pub(crate) async fn run(self: Arc<Self>) {
        loop {
            tokio::time::sleep(PERIOD).await;
            self.autoscale().await;
        }
    }

    /// Calls the job's autoscaler, if it is enabled.
    fn with<T>(&self, handle: &JobMasterHandle, call: impl FnOnce(&mut Autoscaler) -> T) -> Option<T> {
        let about = &handle.about;
        let create = || autoscaling(&about.config, &about.plan.config).map(Autoscaler::new);
        lock(&self.by_job).entry(about.job).or_insert_with(create).as_mut().map(call)
    }

    /// The decisions for a job; `None` if there is no such job.
    pub(crate) async fn autoscaling(&self, job: JobId) -> Result<Option<Autoscaling>, Unavailable> {
        self.dispatcher.meta.read_barrier().await.map_err(unwritten)?;
        let state = self.dispatcher.meta.state();
        let Some(handle) = self.dispatcher.masters.get(job) else {
            return Ok(state.job_head(job).map_err(unreadable)?.map(|_| Autoscaling::default()));
        };
        let requests = state.rescale_requests(job).map_err(unreadable)?;
        let graph = Arc::clone(&handle.view.borrow().graph);
        Ok(Some(self.with(&handle, |autoscaler| autoscaler.report(&graph, &requests)).unwrap_or_default()))
    }

    /// Slots that a job can get in addition to its own.
    async fn available_slots(&self) -> u32 {
        let resources = &self.dispatcher.taskmanagers.resources;
        let taskmanagers = resources.describe().await.unwrap_or_default();
        let free: u32 = taskmanagers.iter().filter(|one| one.unfit.is_none()).map(|one| one.free_slots).sum();
        let provider_works = resources.provider_status().await.is_some_and(|status| status.failure().is_none());
        let provisioning = self.dispatcher.settings.provisioning.as_ref().filter(|_| provider_works);
        free.saturating_add(provisioning.map_or(0, |it| it.policy.headroom(taskmanagers.len() as u32)))
    }

    async fn autoscale(&self) {
        let Dispatcher { meta, masters, .. } = &*self.dispatcher;
        lock(&self.by_job).retain(|job, _| masters.get(*job).is_some());
        let mut jobs = masters.all();
        jobs.retain(|handle| self.with(handle, |_| ()).is_some());
        if jobs.is_empty() {
            return;
        }
        let available_slots = self.available_slots().await;
        let leaderships = meta.state().leaderships().unwrap_or_default();
        let elections_ms: Vec<u64> = leaderships.iter().map(|leadership| leadership.at_ms).collect();
        let deployments = meta.state().deployments().unwrap_or_default();
        // One rescale per period, so that two jobs do not count on the same slots.
        let first = jobs.iter().find_map(|handle| {
            Some((handle, self.evaluate_load(handle, available_slots, &elections_ms, &deployments)?))
        });
        let Some((handle, ScalingRequest { id, parallelism, reason })) = first else { return };
        let job = handle.about.job;
        match self.dispatcher.rescale(job, id, Parallelism::Vertices(parallelism)).await {
            Ok(()) => info!(job_id = %job, reason, "the autoscaler rescales the job"),
            Err(error) => {
                warn!(job_id = %job, %error, "the autoscaler cannot rescale the job");
                self.with(handle, |autoscaler| autoscaler.request_failed(unix_ms(), &error.to_string()));
            }
        }
    }

    fn evaluate_load(
        &self,
        handle: &JobMasterHandle,
        available_slots: u32,
        elections_ms: &[u64],
        deployments: &[Deployment],
    ) -> Option<ScalingRequest> {
        let rescale = self.dispatcher.meta.state().rescale(handle.about.job).ok()?.map(|(rescale, _)| rescale);
        let view = Arc::clone(&handle.view.borrow());
        // A rescale would abort the savepoint or stop that a user waits for.
        if view.requested.is_some() {
            return None;
        }
        let job = view.symptoms(&view.summary, unix_ms());
        let deployment = deployments.iter().find(|deployment| deployment.job == Some(handle.about.job));
        // The load of a backfill says nothing about that of the regular job.
        if deployment
            .and_then(|deployment| deployment.rollout.as_ref())
            .is_some_and(|rollout| rollout.rebuild.is_some())
        {
            return None;
        }
        let undone_scale_up = deployment.and_then(|deployment| deployment.undone_scale_up);
        let observation =
            Observation { job, rescale: rescale.as_ref(), undone_scale_up, available_slots, elections_ms };
        self.with(handle, |autoscaler| autoscaler.observe(&observation))?
    }
}
