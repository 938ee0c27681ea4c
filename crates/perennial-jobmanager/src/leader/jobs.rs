//! The Dispatcher on the leader: accepts, cancels and shows jobs.
//!
//! Every change is one entry of the log, and is answered after its commit. A request is carried out by a task of its own,
//! so a client that goes away leaves nothing half done.

use std::io::ErrorKind;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use perennial_base::unix_ms;
use perennial_coordination::job::Event;
use perennial_coordination::validate;
use perennial_meta::{Command, CompletedCheckpoint, Outcome, ReadError, WriteError};
use perennial_rpc::dispatcher::{CancelJobError, SubmitJob, SubmitJobError, Unavailable};
use perennial_state::Places;
use perennial_types::config::options;
use perennial_types::{ClaimMode, JobGraph, JobId, PlanRequest, RequestId, RestoreSettings, error_chain};
use tracing::warn;

use super::Leader;
use crate::checkpoints::{self, CannotClaim};
use crate::leader::sql_defaults;
use crate::masters::Mail;
use crate::settings::{STORE_OPTIONS, checkpointing};

/// For so long after a write with an unknown outcome the log is searched for what came of it. The metadata store gives up
/// a write well before.
const UNSURE: Duration = Duration::from_secs(30);

/// Time a storage has to say whose checkpoints lie there, before a job is accepted without that.
pub(crate) const STORAGE_DEADLINE: Duration = Duration::from_secs(5);

pub(crate) fn unreadable(error: ReadError) -> Unavailable {
    Unavailable::Store { reason: error.to_string() }
}

pub(crate) fn unwritten(error: WriteError) -> Unavailable {
    match error {
        WriteError::NotLeader { .. } => Unavailable::NoLeader { reason: error.to_string() },
        _ => Unavailable::Store { reason: error.to_string() },
    }
}

/// Runs a request to its end, whether or not somebody still waits for it.
pub(crate) async fn to_the_end<T, E>(work: impl Future<Output = Result<T, E>> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<Unavailable> + Send + 'static,
{
    match perennial_base::spawn(work).await {
        Ok(result) => result,
        Err(error) => Err(Unavailable::Store { reason: format!("{error} (internal error)") }.into()),
    }
}

impl Leader {
    /// Accepts a job.
    pub(crate) async fn submit(self: &Arc<Self>, submit: SubmitJob) -> Result<JobId, SubmitJobError> {
        validate(&submit.graph).map_err(|error| SubmitJobError::InvalidGraph { reason: error.to_string() })?;
        let this = Arc::clone(self);
        to_the_end(async move { this.write_submission(submit).await }).await
    }

    async fn write_submission(self: Arc<Self>, submit: SubmitJob) -> Result<JobId, SubmitJobError> {
        // A savepoint may be the owner's own state, and a repeated request would find its job as the owner.
        let same_id = submit.job.map(|job| self.meta.state().job_head(job)).transpose().map_err(unreadable)?.flatten();
        let is_repeated = same_id.is_some() || self.meta.state().request(submit.request).map_err(unreadable)?.is_some();
        if submit.restore.is_none() && !is_repeated {
            let checked = self.check_slots_are_free(&submit.graph.replication_slots(), None).map_err(unreadable)?;
            checked.map_err(|owned| SubmitJobError::CannotCheckpoint { reason: owned.to_string() })?;
        }
        let command = self.submission_entry(submit).await?;
        let job = match self.write(command).await?.outcome {
            Outcome::Accepted(job) | Outcome::SameRequest(job) => job,
            Outcome::DuplicateJob(job) => return Err(SubmitJobError::Duplicate { job }),
            Outcome::UnknownArtifact(digest) => return Err(SubmitJobError::UnknownArtifact { digest }),
            outcome => return Err(unexpected(&outcome).into()),
        };
        self.catch_up(job).await.map_err(unreadable)?;
        Ok(job)
    }

    /// Checks a submission, and returns its log entry.
    pub(super) async fn submission_entry(&self, mut submit: SubmitJob) -> Result<Command, SubmitJobError> {
        let restored = match submit.restore.take() {
            // Said again, it finds its job, whatever has become of the files since.
            Some(_) if self.meta.state().request(submit.request).map_err(unreadable)?.is_some() => None,
            Some(restore) => {
                if restore.claim == ClaimMode::Claim
                    && let Some(reason) = self.claim_refusal(&restore.path).await?
                {
                    return Err(SubmitJobError::CannotRestore { reason });
                }
                Some(open_restored(self.settings.places.clone(), restore, &mut submit.graph).await?)
            }
            None => None,
        };
        self.drop_cluster_directory(&mut submit.plan);
        self.default_to_checkpoints(&submit.plan, &mut submit.graph, sql_defaults::Origin::Submission);
        // Its first checkpoint may be due before a member that is down has failed to answer.
        self.cluster_places.known().await;
        let job = submit.job.unwrap_or_else(JobId::random);
        self.check_checkpoint_directory(job, &submit).await?;
        Ok(Command::SubmitJob {
            request: submit.request,
            job,
            artifact: submit.artifact,
            plan: submit.plan,
            graph: submit.graph,
            restored: restored.map(Box::new),
            at_ms: unix_ms(),
        })
    }

    /// A client with the configuration of the cluster sends what that says. The directory is the cluster's then and not the job's, which
    /// follows the cluster to another one.
    pub(super) fn drop_cluster_directory(&self, plan: &mut PlanRequest) {
        let directory = options::CHECKPOINTING_DIR.key;
        if plan.config.get(directory) == self.settings.cluster_options.get(directory) {
            plan.config.remove(directory);
        }
    }

    /// Refuses a job whose checkpoints would lie where those of another cluster do, or at no place there is for them here. That a
    /// storage is not reached is no news of the job: it runs, and its checkpoints fail.
    pub(super) async fn check_checkpoint_directory(
        &self,
        job: JobId,
        submit: &SubmitJob,
    ) -> Result<(), SubmitJobError> {
        let mut own = submit.plan.config.keys().chain(submit.graph.config.keys());
        if let Some(key) = own.find(|key| key.starts_with(STORE_OPTIONS)) {
            let reason = format!(
                "`{key}` is not a job option: JobManagers and TaskManagers access the object store with their own \
                 configuration; move the option to that configuration"
            );
            return Err(SubmitJobError::CannotCheckpoint { reason });
        }
        let config = self.effective_config(&submit.plan, &submit.graph);
        let checkpointing = checkpointing(&config, &self.settings.checkpoint_dir);
        if checkpointing.when.interval.is_none() {
            return Ok(());
        }
        let (directory, cluster) = (checkpoints::directory(&checkpointing.directory, job), self.cluster);
        let places = self.settings.places.clone();
        let checking = perennial_base::spawn_blocking(move || checkpoints::check(&places, &directory, cluster));
        match tokio::time::timeout(STORAGE_DEADLINE, checking).await {
            Ok(Ok(Err(error @ CannotClaim::Other { .. }))) => {
                Err(SubmitJobError::CannotCheckpoint { reason: error.to_string() })
            }
            Ok(Ok(Err(CannotClaim::Storage(error))))
                if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::InvalidInput) =>
            {
                let reason = format!("execution.checkpointing.dir: {}", error_chain(&error));
                Err(SubmitJobError::CannotCheckpoint { reason })
            }
            Ok(Ok(Err(CannotClaim::Storage(error)))) => {
                warn!(job_id = %job, error = error_chain(&error), "cannot access the job's checkpoint directory");
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Records the wish to cancel a job.
    pub(crate) async fn cancel(self: &Arc<Self>, job: JobId, request: RequestId) -> Result<(), CancelJobError> {
        let this = Arc::clone(self);
        to_the_end(async move {
            let written = this.write(Command::CancelJob { job, request, at_ms: unix_ms() }).await?;
            match written.outcome {
                Outcome::Done | Outcome::Ignored => {
                    this.tell_cancelled(job, written.index).await;
                    Ok(())
                }
                Outcome::UnknownJob(job) => Err(CancelJobError::UnknownJob { job }),
                Outcome::AlreadyEnded(job, status) => Err(CancelJobError::AlreadyEnded { job, status }),
                outcome => Err(unexpected(&outcome).into()),
            }
        })
        .await
    }

    pub(super) async fn tell_cancelled(&self, job: JobId, index: u64) {
        self.masters.tell(job, Mail::Event(Event::CancelRequested { index })).await;
    }

    /// Writes an entry while this leadership lasts. If this member leads again, Raft would accept a later write too, but the new leader
    /// would not act on it.
    pub(super) async fn write(&self, command: Command) -> Result<perennial_meta::Written, Unavailable> {
        let _writing = self.writes.read().await;
        let written = tokio::select! {
            // Polling the write may propose the entry.
            biased;
            () = self.token().cancelled() => {
                let reason = "the leader has changed while the request was in progress".to_owned();
                return Err(Unavailable::NoLeader { reason });
            }
            written = self.meta.write(command) => written,
        };
        written.map_err(|error| {
            if matches!(error, WriteError::Unavailable(_)) {
                *self.unsure.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
            }
            unwritten(error)
        })
    }

    /// Whether a write may have been committed that nobody here knows of.
    pub(crate) fn is_unsure(&self) -> bool {
        let unsure = self.unsure.lock().unwrap_or_else(PoisonError::into_inner);
        unsure.is_some_and(|since| since.elapsed() < UNSURE)
    }
}

/// Looks at what a job is to be started from, and makes the job fit.
async fn open_restored(
    places: Places,
    restore: RestoreSettings,
    graph: &mut JobGraph,
) -> Result<CompletedCheckpoint, SubmitJobError> {
    let mut adapted = graph.clone();
    let opening = perennial_base::spawn_blocking(move || {
        let restored = checkpoints::open_restored(&places, &restore, &mut adapted);
        restored.map(|restored| (restored, adapted))
    });
    let refused = |reason: String| SubmitJobError::CannotRestore { reason };
    let opened = opening.await.map_err(|panic| refused(panic.to_string()))?;
    let (restored, adapted) = opened.map_err(|error| refused(error.to_string()))?;
    *graph = adapted;
    Ok(restored)
}

pub(super) fn unexpected(outcome: &Outcome) -> Unavailable {
    Unavailable::Store {
        reason: format!("the metadata store returned the unexpected result `{outcome:?}` (internal error)"),
    }
}
