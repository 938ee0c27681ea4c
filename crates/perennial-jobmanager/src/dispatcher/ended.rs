//! What is known of ended jobs besides what the log keeps: how their tasks went, and their checkpoints.
//!
//! Only the JobMaster of a job knows these, and it ends with the job. So every JobManager keeps them in memory: the leader from its JobMasters, the others by
//! asking the leader when a job has ended. Whoever leads next shows the same, and a JobManager that was started again asks anew.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use perennial_base::Backoff;
use perennial_meta::MetaStore;
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, ExecutionSummary, JobSummary, Unavailable, query};
use perennial_types::{CheckpointStatistics, JobId};
use tracing::debug;

use crate::job_master::masters::JobView;

/// The first and the longest time between two requests to a leader that has just changed, or does not show a job's end yet.
const RETRY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// The last that was seen of a job.
#[derive(Debug, Clone)]
pub(crate) struct EndedJob {
    pub(crate) summary: JobSummary,
    pub(crate) executions: Vec<ExecutionSummary>,
    /// Earlier attempts.
    pub(crate) previous: Arc<Vec<ExecutionSummary>>,
    pub(crate) checkpoints: Arc<CheckpointStatistics>,
}

impl EndedJob {
    /// A JobMaster that has panicked leaves a view from before the end.
    fn shows_end(&self) -> bool {
        self.summary.status.is_globally_terminal()
    }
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

    /// A job has ended; none when nobody knows more than the log. A view from before the end is dropped: it would hide the log's status.
    pub(crate) fn insert(&self, job: JobId, ended: Option<EndedJob>) {
        let ended = ended.filter(EndedJob::shows_end);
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
        let (mut changes, mut backoff) = (meta.ended_jobs(), Backoff::new(RETRY.0, RETRY.1));
        loop {
            changes.borrow_and_update();
            let asked = self.catch_up(&meta, &*dispatcher).await;
            if let Err(reason) = asked {
                debug!(reason, "ended jobs are asked for again");
                tokio::time::sleep(backoff.next_wait()).await;
                continue;
            }
            backoff.reset();
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn catch_up(&self, meta: &MetaStore, dispatcher: &dyn DispatcherGateway) -> Result<(), String> {
        let heads = meta.state().job_heads().map_err(|error| error.to_string())?;
        let ended = heads.iter().filter(|head| head.ended_ms.is_some()).map(|head| head.job).collect();
        let mut result = Ok(());
        for job in self.retain(&ended) {
            if !self.accept_answer(job, ask(dispatcher, job).await.map_err(|error| error.to_string())?) {
                result = Err(format!("the leader does not show the end of job {job} yet"));
            }
        }
        result
    }

    /// Stores what the leader has answered. Returns false if the leader has to be asked again.
    fn accept_answer(&self, job: JobId, answer: Option<EndedJob>) -> bool {
        let is_final = answer.as_ref().is_none_or(EndedJob::shows_end);
        // The JobMaster of this process may have said it meanwhile.
        if is_final && self.get(job).is_none() {
            self.insert(job, answer);
        }
        is_final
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

#[cfg(test)]
mod tests {
    use perennial_types::JobStatus;

    use super::*;

    const JOB: JobId = JobId::from_bytes([1; 16]);

    fn view(status: JobStatus) -> Option<EndedJob> {
        let summary = JobSummary {
            job: JOB,
            name: String::new(),
            status,
            start_ms: 0,
            end_ms: None,
            modified_ms: 0,
            tasks: BTreeMap::new(),
            slots_needed: 0,
            waiting_for: String::new(),
            wait_cause: None,
            failure: String::new(),
            restarts: 0,
        };
        Some(EndedJob { summary, executions: Vec::new(), previous: Arc::default(), checkpoints: Arc::default() })
    }

    #[test]
    fn a_follower_asks_again_until_the_leader_shows_the_end() {
        let jobs = EndedJobs::default();
        for status in [JobStatus::Created, JobStatus::Running, JobStatus::Cancelling, JobStatus::Failing] {
            assert!(!jobs.accept_answer(JOB, view(status)), "{status}");
            assert!(jobs.get(JOB).is_none(), "{status}");
            assert_eq!(jobs.retain(&[JOB].into()), [JOB], "{status}");
        }
        assert!(jobs.accept_answer(JOB, view(JobStatus::Finished)));
        assert_eq!(jobs.get(JOB).unwrap().summary.status, JobStatus::Finished);
        assert_eq!(jobs.retain(&[JOB].into()), []);
    }

    #[test]
    fn the_last_view_of_a_failed_jobmaster_does_not_hide_the_log() {
        let jobs = EndedJobs::default();
        jobs.insert(JOB, view(JobStatus::Running));
        assert!(jobs.get(JOB).is_none());
    }
}
