//! The JobMasters of one leadership by job.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::{Duration, Instant};

use perennial_coordination::checkpoint::{Progress, StoredCheckpoint};
use perennial_coordination::job::Event;
use perennial_diagnosis::Symptoms;
use perennial_rpc::dispatcher::{ExecutionSummary, JobDetails, JobSummary};
use perennial_rpc::taskmanager::Program;
use perennial_types::{
    CheckpointId, CheckpointStatistics, ExceptionEntry, ExecutionAttemptId, JobGraph, JobId, RequestId, TaskMetrics,
};
use tokio::sync::{mpsc, watch};

use super::About;
use crate::resource_manager::session::Session;

/// Programs that spare TaskManagers are told of.
const PROGRAMS_MAX: usize = 64;

/// Every heartbeat is answered with the programs, so their list is made no more often than this.
const PROGRAMS_REFRESH: Duration = Duration::from_millis(500);

/// What a JobMaster is told.
pub(crate) enum Mail {
    /// Something happened.
    Event(Event),
    /// A TaskManager registered, and this event says what it runs; `checkpoint` is the newest one that the job was told of there.
    Here { session: Arc<Session>, event: Event, checkpoint: CheckpointId },
    /// What is measured of running executions.
    Progress(Vec<(ExecutionAttemptId, Box<TaskMetrics>)>),
}

/// A job as it is shown.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct JobView {
    pub(crate) summary: JobSummary,
    pub(crate) executions: Vec<ExecutionSummary>,
    /// Earlier attempts, and which of the core's lists of them this is.
    pub(crate) previous: (u64, Arc<Vec<ExecutionSummary>>),
    /// The plan, at the parallelism it has now.
    pub(crate) graph: Arc<JobGraph>,
    /// What has failed, oldest first.
    pub(crate) exceptions: Arc<Vec<ExceptionEntry>>,
    /// What is known of its checkpoints.
    pub(crate) checkpoints: Arc<CheckpointStatistics>,
    /// Where they go; empty when none are taken.
    pub(crate) checkpoint_directory: String,
    /// When the first checkpoint was completed under this leader.
    pub(crate) first_checkpoint: Option<Instant>,
    /// The checkpoint that a restart would restore.
    pub(crate) newest_checkpoint: Option<Arc<StoredCheckpoint>>,
    /// The snapshot that a user has asked for and that is served, and how far it is.
    pub(crate) requested: Option<(RequestId, Progress)>,
}

impl JobView {
    /// The time since the barrier of its last completed checkpoint, from which a restart replays.
    pub(crate) fn checkpoint_age(&self, now_ms: u64) -> Option<Duration> {
        let trigger_ms = self.checkpoints.latest_completed.as_ref()?.trigger_ms;
        Some(Duration::from_millis(now_ms.saturating_sub(trigger_ms)))
    }

    /// What the job is diagnosed from. `summary` may be newer than the view's own.
    pub(crate) fn symptoms<'a>(&'a self, summary: &'a JobSummary, now_ms: u64) -> Symptoms<'a> {
        let Self { graph, executions, checkpoints, exceptions, .. } = self;
        let takes_checkpoints = !self.checkpoint_directory.is_empty();
        Symptoms { summary, graph, executions, checkpoints, takes_checkpoints, exceptions, now_ms }
    }
}

/// Reaches a JobMaster and what it shows.
#[derive(Clone)]
pub(crate) struct JobMasterHandle {
    pub(crate) about: Arc<About>,
    pub(crate) inbox: mpsc::Sender<Mail>,
    pub(crate) view: watch::Receiver<Arc<JobView>>,
}

impl JobMasterHandle {
    /// The job with its vertices, as it is shown now; when it entered which status is in the log.
    pub(crate) fn details(&self) -> JobDetails {
        let view = Arc::clone(&self.view.borrow());
        JobDetails {
            summary: view.summary.clone(),
            graph: (*view.graph).clone(),
            artifact: self.about.artifact.digest,
            plan: self.about.plan.clone(),
            executions: view.executions.clone(),
            previous: Arc::clone(&view.previous.1),
            entered: BTreeMap::new(),
            rescale: None,
            checkpoint_directory: view.checkpoint_directory.clone(),
        }
    }
}

/// The JobMasters of one leadership.
#[derive(Default)]
pub(crate) struct Masters {
    live: RwLock<HashMap<JobId, JobMasterHandle>>,
    /// The last result of [`programs`](Self::programs), and when it was made.
    programs: Mutex<Option<(Instant, Vec<Program>)>>,
}

impl Masters {
    /// Adds a JobMaster, unless the job has one.
    pub(crate) fn insert(&self, handle: JobMasterHandle) -> bool {
        let mut live = self.live.write().unwrap_or_else(PoisonError::into_inner);
        match live.entry(handle.about.job) {
            std::collections::hash_map::Entry::Occupied(_) => false,
            std::collections::hash_map::Entry::Vacant(vacant) => {
                vacant.insert(handle);
                true
            }
        }
    }

    /// The JobMaster of a job.
    pub(crate) fn get(&self, job: JobId) -> Option<JobMasterHandle> {
        self.live.read().unwrap_or_else(PoisonError::into_inner).get(&job).cloned()
    }

    /// Every JobMaster.
    pub(crate) fn all(&self) -> Vec<JobMasterHandle> {
        self.live.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// The programs of the jobs that complete checkpoints, that of the oldest job first.
    pub(crate) fn programs(&self) -> Vec<Program> {
        let mut cached = self.programs.lock().unwrap_or_else(PoisonError::into_inner);
        cached.take_if(|(made, _)| made.elapsed() >= PROGRAMS_REFRESH);
        cached.get_or_insert_with(|| (Instant::now(), self.list_programs())).1.clone()
    }

    fn list_programs(&self) -> Vec<Program> {
        let mut jobs = self.all();
        jobs.retain(|job| job.view.borrow().first_checkpoint.is_some());
        jobs.sort_by_key(|job| (job.about.submitted_ms, job.about.job));
        let mut programs = Vec::new();
        for program in jobs.iter().flat_map(|job| job.about.artifact.stored()) {
            if programs.len() < PROGRAMS_MAX && !programs.contains(&program) {
                programs.push(program);
            }
        }
        programs
    }

    /// A JobMaster is done. Gives the last that was seen of its job.
    pub(crate) fn retire(&self, job: JobId) -> Option<Arc<JobView>> {
        let retired = self.live.write().unwrap_or_else(PoisonError::into_inner).remove(&job);
        retired.map(|handle| Arc::clone(&handle.view.borrow()))
    }

    /// Tells one job. Nothing happens when it has no JobMaster.
    pub(crate) async fn tell(&self, job: JobId, mail: Mail) {
        if let Some(handle) = self.get(job) {
            _ = handle.inbox.send(mail).await;
        }
    }

    /// Tells one job, unless it has more to read than it can: for what will be said again anyway.
    pub(crate) fn mention(&self, job: JobId, mail: Mail) {
        if let Some(handle) = self.get(job) {
            _ = handle.inbox.try_send(mail);
        }
    }

    /// Tells every job.
    pub(crate) async fn tell_all(&self, mut event: impl FnMut() -> Event) {
        for handle in self.all() {
            _ = handle.inbox.send(Mail::Event(event())).await;
        }
    }
}
