//! The leader: owns Dispatcher, ResourceManager and JobMasters while its epoch lasts.
//!
//! It is made when this member may command and dropped, with all its tasks, when it may not any more. Whatever it knows
//! beyond the log comes back from the TaskManagers, so nothing has to be handed over.

mod answers;
mod attach;
mod autoscale;
mod deployments;
mod history;
mod idle_slots;
mod jobs;
mod leases;
mod links;
mod metrics;
mod prefetch;
mod recover;
mod replication_slots;
mod rescale;
mod retained;
mod snapshots;
mod sql_defaults;
pub(crate) mod sql_gateway;
mod takeover;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use perennial_base::{OnError, TaskGroup};
use perennial_coordination::slot::Ledger;
use perennial_diagnosis::LinkMonitor;
use perennial_meta::{MetaStore, ReadError};
use perennial_rpc::taskmanager::Action;
use perennial_types::{ClusterId, JobId, LeaderEpoch, TaskManagerId};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, error, info, info_span};

use crate::alignment::GroupWatermarks;
use crate::checkpoints::{self, ClusterPlaces, InUse};
use crate::ended::{EndedJob, EndedJobs};
use crate::job_master::JobMaster;
use crate::masters::{JobMasterHandle, Masters};
use crate::resource_manager::{ResourceManager, ResourceManagerHandle};
use crate::retention;
use crate::session::Sessions;
use crate::settings::Settings;
use crate::takeover::Takeover;

pub(crate) use answers::{recorded_details, recorded_summary};
pub(crate) use attach::NotRegistered;
pub(crate) use jobs::{STORAGE_DEADLINE, to_the_end, unreadable, unwritten};

/// Time the tasks of a deposed leader have to end. They await nothing that takes long, so this is not reached.
const STOP_GRACE: Duration = Duration::from_secs(1);

/// One leadership. See the [module](self).
pub(crate) struct Leader {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) cluster: ClusterId,
    pub(crate) meta: MetaStore,
    pub(crate) settings: Arc<Settings>,
    pub(crate) masters: Arc<Masters>,
    /// Jobs that have ended, under this leader or another.
    pub(crate) ended: EndedJobs,
    pub(crate) resources: ResourceManagerHandle,
    /// Woken when a job has ended.
    pub(crate) job_ended: Notify,
    /// Woken when a deployment was written.
    deployment_changed: Notify,
    autoscalers: autoscale::Autoscalers,
    sql_gateway: sql_gateway::Gateway,
    pub(crate) idle_slots: idle_slots::IdleSlots,
    sessions: Arc<Sessions>,
    tasks: TaskGroup,
    /// A committed entry of this epoch: the intent behind stopping what no job owns.
    index: u64,
    next_session: AtomicU64,
    started: Instant,
    /// Where its jobs keep checkpoints.
    in_use: Arc<InUse>,
    pub(crate) takeover: Takeover,
    /// Held while the takeover is completed, which a user and the leader's own task may both begin.
    completing_takeover: tokio::sync::Mutex<()>,
    /// Whether all members know checkpoints that the cluster keeps itself.
    cluster_places: ClusterPlaces,
    /// Shared by the writes of requests, which may outlive `tasks`, so that [`stop`](Self::stop) can wait for them.
    writes: tokio::sync::RwLock<()>,
    /// When a write with an unknown outcome may last have been tried.
    unsure: std::sync::Mutex<Option<Instant>>,
    group_watermarks: std::sync::Mutex<GroupWatermarks>,
    lease_requests: mpsc::Sender<leases::Request>,
    links: std::sync::Mutex<LinkMonitor>,
    prefetch_plan: std::sync::Mutex<prefetch::Plan>,
}

impl Leader {
    /// Takes over: every job of the log that has not ended gets its JobMaster.
    pub(crate) async fn start(
        epoch: LeaderEpoch,
        meta: MetaStore,
        settings: Arc<Settings>,
        ended: EndedJobs,
    ) -> Result<Arc<Self>, ReadError> {
        let begun = Instant::now();
        let mut applied = meta.applied();
        let cluster = loop {
            if let Some(cluster) = meta.state().cluster_id()? {
                break cluster;
            }
            // The first leader names the cluster right after its election.
            if applied.changed().await.is_err() {
                return std::future::pending().await;
            }
        };
        let index = *applied.borrow();
        let (recovered, ledger, lost) = recover::read(&settings.places, &meta)?;
        let jobs = recovered.len();
        let unverified = deployments::unverified_jobs(&meta.state())?;
        let awaited = recover::awaited(&recovered);
        let expected = awaited.taskmanagers.clone();
        let this = Self::with_ledger((epoch, cluster, index), meta, settings, ended, ledger, expected)?;
        for job in recovered {
            this.take_over(job, &lost, &unverified);
        }
        this.tasks.spawn("deployments", OnError::Report, deployments::supervise(Arc::clone(&this)));
        this.tasks.spawn("takeover", OnError::Report, takeover::run(Arc::clone(&this)));
        this.record_take_over(awaited);
        this.clean_up_ended();
        info!(%epoch, jobs, elapsed_ms = begun.elapsed().as_millis() as u64, "leading");
        Ok(this)
    }

    fn with_ledger(
        (epoch, cluster, index): (LeaderEpoch, ClusterId, u64),
        meta: MetaStore,
        settings: Arc<Settings>,
        ended: EndedJobs,
        ledger: Ledger,
        expected: BTreeSet<TaskManagerId>,
    ) -> Result<Arc<Self>, ReadError> {
        let takeover = Takeover::new(meta.state(), settings.is_drill)?;
        let tasks = TaskGroup::new();
        let masters = Arc::new(Masters::default());
        let sessions = Arc::new(Sessions::new(epoch, settings.command_deadline, settings.blobs.transfer_pause()));
        let (manager, resources) = ResourceManager::new(
            (cluster, epoch),
            &settings,
            ledger,
            expected,
            Arc::clone(&sessions),
            Arc::clone(&masters),
            tasks.token().clone(),
        );
        tasks.spawn("resource-manager", OnError::Report, manager.run());
        if let Some(provisioning) = &settings.provisioning {
            provisioning.spawn(&tasks, resources.clone(), meta.clone());
        }
        let in_use = Arc::<InUse>::default();
        let signs = checkpoints::leave_signs(settings.places.clone(), Arc::clone(&in_use), cluster);
        let token = tasks.token().clone();
        tasks.spawn("signs-of-life", OnError::Report, async move {
            token.run_until_cancelled(signs).await;
            Ok::<(), std::convert::Infallible>(())
        });
        let (lease_requests, lease_inbox) = mpsc::channel(leases::REQUESTS_MAX);
        let this = Arc::new(Self {
            cluster_places: ClusterPlaces::watch(&tasks, meta.clone()),
            epoch,
            cluster,
            in_use,
            takeover,
            completing_takeover: tokio::sync::Mutex::default(),
            meta,
            settings,
            masters,
            ended,
            resources,
            job_ended: Notify::new(),
            deployment_changed: Notify::new(),
            autoscalers: autoscale::Autoscalers::default(),
            sql_gateway: sql_gateway::Gateway::default(),
            idle_slots: idle_slots::IdleSlots::default(),
            sessions,
            tasks: tasks.clone(),
            index,
            next_session: AtomicU64::new(1),
            started: Instant::now(),
            group_watermarks: std::sync::Mutex::default(),
            lease_requests,
            writes: tokio::sync::RwLock::default(),
            unsure: std::sync::Mutex::default(),
            links: std::sync::Mutex::default(),
            prefetch_plan: std::sync::Mutex::default(),
        });
        tasks.spawn("leases", OnError::Report, leases::run(Arc::clone(&this), lease_inbox));
        tasks.spawn("autoscaler", OnError::Report, autoscale::run(Arc::clone(&this)));
        tasks.spawn("link-probes", OnError::Report, links::run(Arc::clone(&this)));
        tasks.spawn("prefetch", OnError::Report, prefetch::run(Arc::clone(&this)));
        tasks.spawn("retention", OnError::Report, retention::run(Arc::clone(&this), tasks.token().clone()));
        Ok(this)
    }

    /// Ends everything this leadership does here. TaskManagers are told nothing.
    pub(crate) async fn stop(&self) {
        info!(epoch = %self.epoch, "no longer leading");
        self.tasks.shutdown(STOP_GRACE).await;
        _ = tokio::time::timeout(STOP_GRACE, self.writes.write()).await;
    }

    /// Resolves when a task of this leadership has panicked.
    pub(crate) async fn failed(&self) -> perennial_base::TaskFailure {
        self.tasks.failed().await
    }

    /// Cancelled when this leadership is over.
    pub(crate) fn token(&self) -> &CancellationToken {
        self.tasks.token()
    }

    /// Runs a JobMaster until its job is over. Without effect when the job has one.
    fn run_master(self: &Arc<Self>, master: JobMaster, handle: JobMasterHandle) {
        let job = handle.about.job;
        if !self.masters.insert(handle) {
            return;
        }
        let this = Arc::clone(self);
        self.tasks.spawn("job-master", OnError::Report, async move {
            let span = info_span!(parent: None, "job", job_id = %job, epoch = %this.epoch);
            // A task of its own, so that a panic ends one job and not its supervision.
            let running = AbortOnDropHandle::new(perennial_base::spawn(master.run().instrument(span)));
            tokio::select! {
                () = this.token().cancelled() => return Ok::<(), std::convert::Infallible>(()),
                ended = running => if let Err(panic) = ended {
                    this.bury(job, &panic.to_string()).await;
                },
            }
            if let Some(view) = this.masters.retire(job) {
                this.ended.insert(job, Some(EndedJob::from(&*view)));
            }
            this.job_ended.notify_one();
            this.token().run_until_cancelled(this.clean_up_late_uploads(job)).await;
            Ok(())
        });
    }

    /// Ends a job whose JobMaster has failed: a bug here costs one job.
    async fn bury(&self, job: JobId, reason: &str) {
        error!(job_id = %job, reason, "JobMaster failed");
        self.end_unstarted(job, &format!("its JobMaster failed: {reason}")).await;
        for taskmanager in self.sessions.names() {
            self.stop_orphan(&taskmanager, job);
        }
    }

    /// Has an executor stopped that no job owns.
    fn stop_orphan(&self, taskmanager: &TaskManagerId, job: JobId) {
        if let Some(session) = self.sessions.get(taskmanager) {
            self.sessions.command(&session, self.index, job, None, Action::StopExecutor);
        }
    }

    fn next_session(&self) -> u64 {
        self.next_session.fetch_add(1, Ordering::Relaxed)
    }
}
