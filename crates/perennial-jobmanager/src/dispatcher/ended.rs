//! What is known of ended jobs besides what the log keeps: how their tasks went, and their checkpoints.
//!
//! Only the JobMaster of a job knows these, and it ends with the job. So every JobManager keeps them in memory: the leader from its JobMasters, the others by
//! asking the leader when a job has ended. Whoever leads next shows the same, and a JobManager that was started again asks anew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use perennial_meta::MetaStore;
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, ExecutionSummary, JobSummary, Unavailable, query};
use perennial_types::{CheckpointStatistics, JobId};
use tracing::debug;

use crate::job_master::masters::JobView;

/// Time between two attempts to ask a leader that has just changed.
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// The last that was seen of a job.
#[derive(Debug, Clone)]
pub(crate) struct EndedJob {
    pub(crate) summary: JobSummary,
    pub(crate) executions: Vec<ExecutionSummary>,
    /// Earlier attempts.
    pub(crate) previous: Arc<Vec<ExecutionSummary>>,
    pub(crate) checkpoints: Arc<CheckpointStatistics>,
}

impl From<&JobView> for EndedJob {
    fn from(view: &JobView) -> Self {
        Self {
            summary: view.summary.clone(),
            executions: view.executions.clone(),
            previous: Arc::clone(&view.previous.1),
            checkpoints: Arc::clone(&view.checkpoints),
        }
    }
}

/// The ended jobs that this process knows. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct EndedJobs(Arc<RwLock<BTreeMap<JobId, Option<Arc<EndedJob>>>>>);

impl EndedJobs {
    /// What is known of a job.
    pub(crate) fn get(&self, job: JobId) -> Option<Arc<EndedJob>> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).get(&job).cloned().flatten()
    }

    /// A job has ended; none when nobody knows more than the log.
    pub(crate) fn insert(&self, job: JobId, ended: Option<EndedJob>) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).insert(job, ended.map(Arc::new));
    }

    /// Forgets all but these, and says which of them are new.
    fn retain(&self, jobs: &BTreeSet<JobId>) -> Vec<JobId> {
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        known.retain(|job, _| jobs.contains(job));
        jobs.iter().filter(|job| !known.contains_key(job)).copied().collect()
    }

    /// Keeps up with the log.
    pub(crate) async fn follow(self, meta: MetaStore, dispatcher: Arc<dyn DispatcherGateway>) {
        let mut changes = meta.ended_jobs();
        loop {
            changes.borrow_and_update();
            let asked = self.catch_up(&meta, &*dispatcher).await;
            let changed = changes.changed();
            if let Err(reason) = asked {
                debug!(reason, "ended jobs are asked for again");
                tokio::time::sleep(ASK_AGAIN).await;
            } else if changed.await.is_err() {
                return;
            }
        }
    }

    async fn catch_up(&self, meta: &MetaStore, dispatcher: &dyn DispatcherGateway) -> Result<(), String> {
        let heads = meta.state().job_heads().map_err(|error| error.to_string())?;
        let ended = heads.iter().filter(|head| head.ended_ms.is_some()).map(|head| head.job).collect();
        for job in self.retain(&ended) {
            let asked = ask(dispatcher, job).await.map_err(|error| error.to_string())?;
            // The JobMaster of this process may have said it meanwhile.
            if self.get(job).is_none() {
                self.insert(job, asked);
            }
        }
        Ok(())
    }
}

async fn ask(dispatcher: &dyn DispatcherGateway, job: JobId) -> Result<Option<EndedJob>, Unavailable> {
    let Some(details) = dispatcher.ask(query::Job(job)).await? else { return Ok(None) };
    // A leader that knows no more than the log does names no task.
    if details.executions.is_empty() {
        return Ok(None);
    }
    let checkpoints = dispatcher.ask(query::Checkpoints(job)).await?.unwrap_or_default();
    let (summary, executions, previous) = (details.summary, details.executions, details.previous);
    Ok(Some(EndedJob { summary, executions, previous, checkpoints: Arc::new(checkpoints) }))
}
