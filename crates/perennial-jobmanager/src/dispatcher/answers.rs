//! What the leader answers: jobs as their JobMasters see them, jobs that have ended, TaskManagers.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use perennial_diagnosis::Symptoms;
use perennial_meta::{JobHead, PlacedExecution, ReadError, StateReader};
use perennial_rpc::dispatcher::query::{
    CheckpointHistory, Executions, Explanation, JobActivity, JobOverview, KeptCheckpoint, RunningTask,
};
use perennial_rpc::dispatcher::{
    Answer, ExecutionSummary, JobDetails, JobSummaries, JobSummary, Query, Unavailable, query,
};
use perennial_rpc::group::Node;
use perennial_rpc::taskmanager::{Finding, Inquiry, LogName};
use perennial_types::{
    CheckpointStatistics, ExceptionEntry, ExecutionState, JobId, JobStatus, Rescale, RescaleStep, StateTimes,
    TaskManagerId, TaskMetrics, VertexId, VertexParallelism, sql_result,
};
use tokio::sync::{mpsc, watch};
use tokio_stream::Stream;
use tokio_stream::wrappers::ReceiverStream;

use super::Dispatcher;
use crate::error::{unreadable, unwritten};
use crate::job_master::masters::{JobMasterHandle, JobView};

/// The time in which a JobMaster shows the end that the log has of its job. A large job's view lags by up to a second.
const END_SHOWN_TIMEOUT: Duration = Duration::from_secs(2);

impl Dispatcher {
    /// Answers what only the leader knows.
    pub(crate) async fn answer(&self, query: Query) -> Result<Answer, Unavailable> {
        Ok(match query {
            Query::Jobs(query::Jobs) => Answer::Jobs(self.list().await?),
            Query::Job(query::Job(job)) => Answer::Job(self.job(job).await?),
            Query::Exceptions(query::Exceptions(job)) => Answer::Exceptions(self.exceptions(job).await?),
            Query::Checkpoints(query::Checkpoints(job)) => {
                Answer::Checkpoints(self.checkpoints(job).await?.map(Arc::unwrap_or_clone))
            }
            Query::Snapshot(query::Snapshot(job, request)) => Answer::Snapshot(self.snapshot(job, request).await?),
            Query::TaskManagers(query::TaskManagers) => Answer::TaskManagers(self.taskmanagers.list().await?),
            // Viewers may read logs, but a result belongs to its session.
            Query::Inspect(query::Inspect(_, Inquiry::ReadLog { file: LogName::Named(name), .. }))
                if name.starts_with(sql_result::FILE_PREFIX) =>
            {
                Answer::Inspect(Some(Finding::Missing("there is no such log file".to_owned())))
            }
            Query::Inspect(query::Inspect(Node::TaskManager(taskmanager), inquiry)) => {
                Answer::Inspect(self.taskmanagers.inspect(&taskmanager, inquiry).await?)
            }
            Query::KeptCheckpoints(query::KeptCheckpoints(job)) => {
                Answer::KeptCheckpoints(self.kept_checkpoints(job).await?)
            }
            Query::Explain(query::Explain(job)) => Answer::Explain(self.explain(job).await?),
            Query::Metadata(query::Metadata(location)) => {
                Answer::Metadata(self.metadata(location.into()).await?.map(perennial_blobs::hide_packs))
            }
            Query::Activity(query::Activity) => Answer::Activity(self.activity()),
            Query::Tasks(query::Tasks(taskmanager)) => Answer::Tasks(self.tasks(&taskmanager)),
            Query::History(query::History(job, chosen)) => {
                let known = self.checkpoints(job).await?;
                Answer::History(known.map(|known| CheckpointHistory::new(&known, chosen)))
            }
            Query::Overview(query::Overview(job, vertex)) => Answer::Overview(self.overview(job, vertex).await?),
            _ => {
                return Err(Unavailable::Store {
                    reason: "the leader does not handle this kind of request (internal error)".to_owned(),
                });
            }
        })
    }

    /// Running and ended jobs.
    async fn list(&self) -> Result<Vec<JobSummary>, Unavailable> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        self.summaries()
    }

    /// The same without asking a majority whether this is still the leader.
    pub(crate) fn summaries(&self) -> Result<Vec<JobSummary>, Unavailable> {
        let heads = self.meta.state().job_heads().map_err(unreadable)?;
        Ok(heads.into_iter().map(|head| self.summary(head)).collect())
    }

    /// The predicate of a sentence about a job that waits.
    pub(crate) fn describe_wait(&self, job: JobId) -> Option<String> {
        let view = Arc::clone(&self.masters.get(job)?.view.borrow());
        Some(perennial_diagnosis::describe_wait(view.summary.wait_cause?, &view.summary.waiting_for))
    }

    /// One job.
    async fn job(&self, job: JobId) -> Result<Option<JobDetails>, Unavailable> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        let head = self.meta.state().job_head(job).map_err(unreadable)?;
        // Followers and the archive store what they get of an ended job, so it must not be from before the end.
        let has_ended = head.as_ref().is_some_and(|head| head.status.is_globally_terminal());
        if let Some(handle) = self.masters.get(job)
            && (!has_ended || shows_end(handle.view.clone()).await)
        {
            let details = handle.details();
            let summary = up_to_date(details.summary.clone(), head.as_ref());
            let entered = head.map_or_else(BTreeMap::new, |head| head.status_times.into_iter().collect());
            let rescale = self.meta.state().rescale(job).map_err(unreadable)?;
            let rescale = rescale.map(|(rescale, _)| as_shown(rescale, &details.graph.parallelism()));
            return Ok(Some(JobDetails { summary, entered, rescale, ..details }));
        }
        let recorded = recorded_details(&self.meta.state(), job).map_err(unreadable)?;
        Ok(recorded.map(|details| match self.ended.get(job) {
            Some(ended) => JobDetails {
                summary: JobSummary { modified_ms: details.summary.modified_ms, ..ended.summary.clone() },
                executions: ended.executions.clone(),
                previous: Arc::clone(&ended.previous),
                ..details
            },
            None => details,
        }))
    }

    /// One job summed up. Of one that runs no execution is copied.
    async fn overview(&self, job: JobId, vertex: Option<VertexId>) -> Result<Option<JobOverview>, Unavailable> {
        let Some(handle) = self.masters.get(job) else {
            let exceptions = self.exceptions(job).await?.unwrap_or_default();
            return Ok(self.job(job).await?.map(|details| details.overview(vertex, &exceptions)));
        };
        self.meta.read_barrier().await.map_err(unwritten)?;
        let view = Arc::clone(&handle.view.borrow());
        let executions =
            Executions { current: &view.executions, previous: &view.previous.1, exceptions: &view.exceptions };
        let rescale = self.meta.state().rescale(job).map_err(unreadable)?;
        Ok(Some(JobOverview {
            summary: up_to_date(view.summary.clone(), self.meta.state().job_head(job).map_err(unreadable)?.as_ref()),
            graph: (*view.graph).clone(),
            artifact: handle.about.artifact.digest,
            plan: handle.about.plan.clone(),
            rescale: rescale.map(|(rescale, _)| as_shown(rescale, &view.graph.parallelism())),
            checkpoint_directory: view.checkpoint_directory.clone(),
            vertices: executions.vertices(&view.graph),
            subtasks: vertex.map(|vertex| executions.subtasks(vertex)).unwrap_or_default(),
        }))
    }

    /// What holds one job up.
    async fn explain(&self, job: JobId) -> Result<Option<Explanation>, Unavailable> {
        let now_ms = perennial_base::unix_ms();
        if let Some(handle) = self.masters.get(job) {
            let view = Arc::clone(&handle.view.borrow());
            return Ok(Some(view.symptoms(&view.summary, now_ms).explain()));
        }
        let Some(JobDetails { summary, graph, executions, .. }) = self.job(job).await? else { return Ok(None) };
        let exceptions = &self.exceptions(job).await?.unwrap_or_default();
        let checkpoints = &self.checkpoints(job).await?.unwrap_or_default();
        let (summary, graph, executions, takes_checkpoints) = (&summary, &graph, &executions, false);
        let known = Symptoms { summary, graph, executions, checkpoints, takes_checkpoints, exceptions, now_ms };
        Ok(Some(known.explain()))
    }

    /// What the jobs do that have not ended. It is measured, and so a little old in any case: no majority is asked whether this is still the
    /// leader.
    fn activity(&self) -> BTreeMap<JobId, JobActivity> {
        let activity = |handle: JobMasterHandle| {
            let view = Arc::clone(&handle.view.borrow());
            (handle.about.job, JobActivity::new(&view.graph, &view.executions, &view.checkpoints))
        };
        self.masters.all().into_iter().map(activity).collect()
    }

    /// The subtasks that run on a TaskManager, as they were measured.
    fn tasks(&self, taskmanager: &TaskManagerId) -> Vec<RunningTask> {
        let mut tasks = Vec::new();
        for handle in self.masters.all() {
            let view = Arc::clone(&handle.view.borrow());
            tasks.extend(RunningTask::of(handle.about.job, &view.graph, &view.executions, taskmanager));
        }
        tasks
    }

    /// What has failed of one job, newest first.
    async fn exceptions(&self, job: JobId) -> Result<Option<Vec<ExceptionEntry>>, Unavailable> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        let live = self.masters.get(job).map(|handle| Arc::clone(&handle.view.borrow()));
        let mut entries = match live {
            Some(view) => view.exceptions.to_vec(),
            None => {
                let state = self.meta.state();
                if state.job_head(job).map_err(unreadable)?.is_none() {
                    return Ok(None);
                }
                state.exceptions(job).map_err(unreadable)?.unwrap_or_default().entries
            }
        };
        entries.reverse();
        Ok(Some(entries))
    }

    /// What is known of one job's checkpoints.
    async fn checkpoints(&self, job: JobId) -> Result<Option<Arc<CheckpointStatistics>>, Unavailable> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        let live = self.masters.get(job).map(|handle| Arc::clone(&handle.view.borrow()));
        let known = live.map(|view| Arc::clone(&view.checkpoints));
        if let Some(checkpoints) = known.or_else(|| Some(Arc::clone(&self.ended.get(job)?.checkpoints))) {
            return Ok(Some(checkpoints));
        }
        let head = self.meta.state().job_head(job).map_err(unreadable)?;
        Ok(head.map(|_| Arc::default()))
    }

    /// Checkpoints and savepoints from which a job can be started now, newest first.
    async fn kept_checkpoints(&self, job: JobId) -> Result<Option<Vec<KeptCheckpoint>>, Unavailable> {
        self.meta.read_barrier().await.map_err(unwritten)?;
        let state = self.meta.state();
        let Some(head) = state.job_head(job).map_err(unreadable)? else { return Ok(None) };
        let mut logged = state.checkpoints(job).map_err(unreadable)?;
        // The log keeps the last savepoint of an ended job after its deletion.
        if let Some(last) = logged.last().filter(|last| head.status.is_globally_terminal() && last.kind.is_savepoint())
            && self.is_deleted(&last.location).await
        {
            logged.pop();
        }
        let kept = logged.into_iter().rev().map(|checkpoint| KeptCheckpoint {
            id: checkpoint.id,
            savepoint: checkpoint.kind.is_savepoint(),
            at_ms: checkpoint.at_ms,
            bytes: checkpoint.bytes,
            location: checkpoint.location.into(),
        });
        Ok(Some(kept.collect()))
    }

    /// Follows one job until it ends.
    pub(crate) async fn watch(&self, job: JobId) -> Result<Option<JobSummaries>, Unavailable> {
        if let Some(handle) = self.masters.get(job) {
            return Ok(Some(follow(handle.view)));
        }
        self.meta.read_barrier().await.map_err(unwritten)?;
        let head = self.meta.state().job_head(job).map_err(unreadable)?;
        Ok(head.map(|head| Box::pin(tokio_stream::once(Ok(self.summary(head)))) as JobSummaries))
    }

    /// What is known of a job: live, else remembered, else recorded.
    fn summary(&self, head: JobHead) -> JobSummary {
        let live = self.masters.get(head.job).map(|handle| handle.view.borrow().summary.clone());
        match live.or_else(|| Some(self.ended.get(head.job)?.summary.clone())) {
            // The restart is not committed yet, so the log has the time when the job began to run.
            Some(summary) if (summary.status, head.status) == (JobStatus::Restarting, JobStatus::Running) => {
                JobSummary { modified_ms: perennial_base::unix_ms(), ..summary }
            }
            Some(summary) => JobSummary { modified_ms: modified_ms(&head), ..up_to_date(summary, Some(&head)) },
            None => recorded_summary(head),
        }
    }
}

/// Waits until a JobMaster shows that its job has ended. Returns false if it has panicked, or takes too long.
async fn shows_end(mut view: watch::Receiver<Arc<JobView>>) -> bool {
    let shown = view.wait_for(|view| view.summary.status.is_globally_terminal());
    matches!(tokio::time::timeout(END_SHOWN_TIMEOUT, shown).await, Ok(Ok(_)))
}

/// The JobMaster's view lags behind the log, so a rescale is done only once the view has the new parallelism.
fn as_shown(mut rescale: Rescale, shown: &VertexParallelism) -> Rescale {
    let is_stale = *shown == rescale.before && *shown != rescale.wanted;
    if is_stale && rescale.step == RescaleStep::Done && rescale.given_up.is_none() {
        rescale.step = RescaleStep::Reshaped;
    }
    rescale
}

/// A cancellation is acknowledged when it is in the log, and the JobMaster hears of it afterwards. Reads in between have to show it.
fn up_to_date(mut shown: JobSummary, recorded: Option<&JobHead>) -> JobSummary {
    let is_cancelled = recorded.is_some_and(|head| matches!(head.status, JobStatus::Cancelling | JobStatus::Canceled));
    if is_cancelled && !shown.status.is_globally_terminal() {
        shown.status = JobStatus::Cancelling;
    }
    shown
}

/// When a job last changed its status.
fn modified_ms(head: &JobHead) -> u64 {
    head.status_times.iter().map(|(_, at_ms)| *at_ms).max().unwrap_or(head.submitted_ms)
}

/// A job as the log has it: without what only its JobMaster knows.
pub(crate) fn recorded_summary(head: JobHead) -> JobSummary {
    JobSummary {
        modified_ms: modified_ms(&head),
        job: head.job,
        name: head.name,
        status: head.status,
        start_ms: head.submitted_ms,
        end_ms: head.ended_ms,
        tasks: Default::default(),
        slots_needed: 0,
        waiting_for: String::new(),
        wait_cause: None,
        failure: head.failure.filter(|_| head.status == JobStatus::Failed).unwrap_or_default(),
        restarts: head.restarts,
    }
}

/// The same with its graph and where its tasks were placed. That they run is as much as is recorded of them.
pub(crate) fn recorded_details(state: &StateReader, job: JobId) -> Result<Option<JobDetails>, ReadError> {
    let (Some(record), Some(head)) = (state.job(job)?, state.job_head(job)?) else { return Ok(None) };
    let execution = |placed: PlacedExecution| ExecutionSummary {
        vertex: placed.record.attempt.vertex,
        subtask: placed.record.attempt.subtask,
        attempt: placed.record.attempt.attempt,
        state: if placed.finished { ExecutionState::Finished } else { ExecutionState::Reconciling },
        taskmanager: Some(placed.record.taskmanager),
        host: String::new(),
        endpoint: String::new(),
        times: StateTimes::default(),
        start_ms: None,
        end_ms: None,
        metrics: TaskMetrics::default(),
        failure: String::new(),
    };
    Ok(Some(JobDetails {
        entered: head.status_times.iter().copied().collect(),
        previous: Arc::default(),
        summary: recorded_summary(head),
        graph: record.graph,
        artifact: record.artifact,
        plan: record.plan,
        executions: state.executions(job)?.into_iter().map(execution).collect(),
        rescale: state.rescale(job)?.map(|(rescale, _)| rescale),
        checkpoint_directory: String::new(),
    }))
}

/// Every change of a job's summary until a terminal one. Changes that come faster than they are read are skipped.
fn follow(mut view: watch::Receiver<Arc<JobView>>) -> JobSummaries {
    let (sender, receiver) = mpsc::channel(1);
    perennial_base::spawn(async move {
        let mut last = None;
        loop {
            let summary = view.borrow_and_update().summary.clone();
            let ended = summary.status.is_globally_terminal();
            if last.as_ref() != Some(&summary) {
                if sender.send(Ok(summary.clone())).await.is_err() {
                    return;
                }
                last = Some(summary);
            }
            if ended {
                return;
            }
            tokio::select! {
                () = sender.closed() => return,
                changed = view.changed() => if changed.is_err() {
                    let reason = "the leader has changed while the job's status was being followed; try again".to_owned();
                    _ = sender.send(Err(Unavailable::NoLeader { reason })).await;
                    return;
                },
            }
        }
    });
    let summaries: Pin<Box<dyn Stream<Item = _> + Send>> = Box::pin(ReceiverStream::new(receiver));
    summaries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rescale_is_done_once_the_view_has_its_parallelism() {
        let at = |parallelism| VertexParallelism::from([(VertexId::from_bytes([0; 16]), parallelism)]);
        let (request, step) = (perennial_types::RequestId::random(), RescaleStep::Done);
        let done = Rescale { request, wanted: at(3), before: at(1), step, given_up: None, at_ms: 0 };
        assert!(as_shown(done.clone(), &at(1)).is_under_way());
        assert!(!as_shown(done.clone(), &at(3)).is_under_way());
        assert!(!as_shown(Rescale { given_up: Some("no slots".to_owned()), ..done }, &at(1)).is_under_way());
    }
}
