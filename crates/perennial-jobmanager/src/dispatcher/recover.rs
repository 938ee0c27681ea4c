//! From the log to JobMasters: every job that has not ended is taken over; one that cannot be does not hold up the others.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::{OnError, unix_ms};
use perennial_coordination::checkpoint::CheckpointRecord;
use perennial_coordination::execution_graph::{Assignment, Recovered};
use perennial_coordination::job::{Job, Record};
use perennial_coordination::restart_strategy::RestartStrategy;
use perennial_coordination::slot::Ledger;
use perennial_coordination::validate;
use perennial_meta::{Command, DesiredState, JobArtifact, JobRecord, MetaStore, PlacedExecution, ReadError};
use perennial_storage::StorageResolver;
use perennial_types::config::options;
use perennial_types::{
    AllocationId, ExceptionEntry, ExceptionKind, JobException, JobExceptions, JobId, JobStatus, Location, Rescale,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{Instrument, error, info_span, warn};

use super::Dispatcher;
use super::ended::EndedJob;
use crate::checkpoints::{self, CannotRecover, JobDirectory};
use crate::deployments::unverified_jobs;
use crate::job_master::masters::JobMasterHandle;
use crate::job_master::{About, JobMaster};
use crate::leader::Awaited;
use crate::settings::{
    checkpointing, default_to_incremental, job_defaults, needs_backed_up_checkpoint, restart_policy,
};

/// Time for an object store to complete the requests that an executor had sent when it ended.
const LATE_UPLOADS: Duration = Duration::from_secs(10);

/// A job as a new leader finds it.
pub(crate) struct Found {
    record: JobRecord,
    executions: Vec<PlacedExecution>,
    artifact: Option<JobArtifact>,
    /// Its checkpoints, with the directory they are below, or why they are not known.
    checkpoints: Result<(CheckpointRecord, Option<Location>), CannotRecover>,
    exceptions: JobExceptions,
    /// The newest wish for another parallelism, with the attempt number of the parallelism now.
    rescale: Option<(Rescale, u32)>,
    index: u64,
    /// Whether a user has just submitted it to this leader.
    is_new: bool,
    /// Whether it comes from a restored snapshot.
    is_inherited: bool,
}

/// Reads every job that has not ended, which slots they hold, and which they have lost.
pub(crate) fn read(
    resolver: &StorageResolver,
    meta: &MetaStore,
) -> Result<(Vec<Found>, Ledger, BTreeSet<AllocationId>), ReadError> {
    let state = meta.state();
    let (mut jobs, mut promises) = (Vec::new(), Vec::new());
    for head in state.job_heads()?.into_iter().filter(|head| !head.status.is_globally_terminal()) {
        let Some(found) = find(resolver, meta, head.job)? else { continue };
        promises.extend(found.executions.iter().map(|placed| (head.job, assignment(placed), placed.finished)));
        jobs.push(found);
    }
    let (ledger, lost) = Ledger::recover(promises);
    Ok((jobs, ledger, lost))
}

/// What the take-over of these jobs is complete with.
pub(crate) fn awaited(jobs: &[Found]) -> Awaited {
    let mut awaited = Awaited::default();
    for found in jobs {
        let running = found.executions.iter().filter(|placed| !placed.finished);
        awaited.taskmanagers.extend(running.map(|placed| placed.record.taskmanager.clone()));
        if !found.executions.is_empty() {
            awaited.jobs.push((found.record.job, found.record.restarts));
        }
    }
    awaited
}

fn find(resolver: &StorageResolver, meta: &MetaStore, job: JobId) -> Result<Option<Found>, ReadError> {
    let state = meta.state();
    let Some(record) = state.job(job)? else { return Ok(None) };
    let artifact = state.job_artifact(record.artifact)?;
    let checkpoints = match checkpoints::recovered(resolver, &state, job) {
        Err(CannotRecover::Read(error)) => return Err(error),
        checkpoints => checkpoints,
    };
    let (executions, exceptions) = (state.executions(job)?, state.exceptions(job)?.unwrap_or_default());
    let rescale = state.rescale(job)?;
    let (index, is_new) = (state.applied(), false);
    let is_inherited = state.inherited(job)?.is_some();
    Ok(Some(Found { executions, artifact, checkpoints, exceptions, rescale, record, index, is_new, is_inherited }))
}

fn assignment(placed: &PlacedExecution) -> Assignment {
    Assignment {
        taskmanager: placed.record.taskmanager.clone(),
        slot: placed.record.slot,
        allocation: placed.record.allocation,
    }
}

/// When a job has last entered a state.
fn time_of(record: &JobRecord, entered: JobStatus) -> Option<u64> {
    record.status_times.iter().find_map(|(status, at_ms)| (*status == entered).then_some(*at_ms))
}

impl Dispatcher {
    /// Gives a job of the log its JobMaster, or ends it with the reason why it cannot have one. `lost` are promises that hold no slot.
    /// `unverified` are jobs that are rolled back unless they complete a checkpoint.
    pub(crate) fn take_over(self: &Arc<Self>, found: Found, lost: &BTreeSet<AllocationId>, unverified: &[JobId]) {
        let Found { record, executions, artifact, checkpoints, exceptions, rescale, index, is_new, is_inherited } =
            found;
        let job_id = record.job;
        let mut config = self.settings.effective_config(&record.plan, &record.graph);
        let problem = match (validate(&record.graph), &artifact, &checkpoints) {
            (Err(error), ..) => Some(format!("the job cannot be recovered: {error}")),
            (_, None, _) => Some(format!("the job cannot be recovered: its executable (artifact {}) is not recorded \
                in the metadata store", record.artifact)),
            (.., Err(error)) => Some(format!("the job cannot be recovered: {error}")),
            (.., Ok((checkpoints, recorded))) if is_inherited && checkpoints.completed.is_none() && needs_backed_up_checkpoint(&config, recorded.as_ref()) => Some(
                "the job had no checkpoint yet when the restored backup was taken, and starting over could duplicate its \
                 output; check the output, then submit the job again".to_owned()),
            _ => None,
        };
        let (None, Some(artifact), Ok((checkpoints, recorded))) = (&problem, artifact, checkpoints) else {
            let problem = problem.unwrap_or_default();
            error!(%job_id, problem, "the new leader cannot recover a job");
            // A job that has ended would no longer count against the drill.
            if self.takeover.is_drill() {
                return self.takeover.report(job_id, Err(problem));
            }
            let this = Arc::clone(self);
            self.leadership.tasks.spawn("end-job", OnError::Report, async move {
                this.end_unstarted(job_id, &problem).await;
                Ok::<(), Infallible>(())
            });
            return;
        };
        let places: Vec<_> =
            executions.iter().map(|placed| (placed.record.taskmanager.clone(), placed.record.incarnation)).collect();
        let recovered = executions
            .iter()
            .map(|placed| Recovered {
                attempt: placed.record.attempt,
                assignment: assignment(placed),
                finished: placed.finished,
            })
            .collect();
        let known = Record {
            status: record.status,
            failure: record.failure.clone(),
            cancel_requested: record.desired == DesiredState::Canceled,
            executions: recovered,
            lost_slots: lost.clone(),
            // CREATED is recorded right before tasks are deployed, RESTARTING before they are again.
            deployed_ms: time_of(&record, JobStatus::Created),
            restarted_ms: time_of(&record, JobStatus::Restarting),
            restarts: record.restarts,
            checkpoints,
            rescale,
            index,
        };
        let checkpointing = checkpointing(&config);
        default_to_incremental(&mut config);
        let moves_from = recorded.filter(|recorded| *recorded != checkpointing.directory.trimmed());
        if let Some(previous) = &moves_from {
            // Tasks may still restore from it, and an executor gets the credentials of S3 only if an option names a bucket.
            config.entry(options::CHECKPOINTING_DIR.key.to_owned()).or_insert_with(|| previous.to_string());
        }
        let seed = u64::from_le_bytes(*job_id.as_bytes().first_chunk().unwrap_or(&[0; 8]));
        let policy = restart_policy(&config, checkpointing.when.interval.is_some());
        let strategy = RestartStrategy::new(policy, exceptions.memory, seed)
            .with_attempts_without_progress(job_defaults::attempts_without_progress(&config));
        let job = Job::recover(record.graph, self.settings.patience, strategy, checkpointing.when, known);
        let mut job = job.with_exceptions(exceptions.entries, self.settings.exceptions_kept as usize);
        if unverified.contains(&job_id) {
            job.delay_first_checkpoint();
        }
        let origin =
            checkpoints::origin(&self.meta.state(), job_id, job.checkpoints().completed().map(|newest| &**newest));
        let origin = origin.unwrap_or_else(|error| {
            warn!(%job_id, %error, "cannot determine which savepoint or checkpoint the job was started from");
            None
        });
        let about = About {
            job: job_id,
            origin,
            cluster: self.leadership.cluster,
            config,
            plan: record.plan,
            artifact,
            submitted_ms: record.submitted_ms,
            checkpointing,
            resolver: self.settings.resolver.clone(),
            blobs: self.settings.blobs.clone(),
            // A job that has fallen back keeps doing so when its JobManager gets peers.
            may_fall_back: self.settings.is_single || moves_from.as_ref().is_some_and(Location::is_cluster),
            moves_from,
            checkpoints_shown: self.settings.checkpoints_shown,
            is_found: !is_new,
            in_use: Arc::clone(&self.in_use),
            takeover: self.takeover.clone(),
        };
        let (resources, sessions) = (self.taskmanagers.resources.clone(), Arc::clone(&self.taskmanagers.sessions));
        let (master, handle) = JobMaster::new(about, job, places, self.meta.clone(), resources, sessions);
        self.run_master(master, handle);
    }

    /// Runs a JobMaster until its job is over. Without effect when the job has one.
    fn run_master(self: &Arc<Self>, master: JobMaster, handle: JobMasterHandle) {
        let job = handle.about.job;
        if !self.masters.insert(handle) {
            return;
        }
        let this = Arc::clone(self);
        self.leadership.tasks.spawn("job-master", OnError::Report, async move {
            let span = info_span!(parent: None, "job", job_id = %job, epoch = %this.leadership.epoch);
            // A task of its own, so that a panic ends one job and not its supervision.
            let running = AbortOnDropHandle::new(perennial_base::spawn(master.run().instrument(span)));
            tokio::select! {
                () = this.leadership.token().cancelled() => return Ok::<(), Infallible>(()),
                ended = running => if let Err(panic) = ended {
                    this.bury(job, &panic.to_string()).await;
                },
            }
            if let Some(view) = this.masters.retire(job) {
                this.ended.insert(job, Some(EndedJob::from(&*view)));
            }
            this.job_ended.notify_one();
            this.leadership.token().run_until_cancelled(this.clean_up_late_uploads(job)).await;
            Ok(())
        });
    }

    /// Ends a job whose JobMaster has failed: a bug here costs one job.
    async fn bury(&self, job: JobId, reason: &str) {
        error!(job_id = %job, reason, "JobMaster failed");
        self.end_unstarted(job, &format!("its JobMaster failed: {reason}")).await;
        for taskmanager in self.taskmanagers.sessions.names() {
            self.taskmanagers.stop_orphan(&taskmanager, job);
        }
    }

    /// Deletes what the checkpoints of ended jobs have left: a leader that dies right after such an end does not come to it.
    pub(crate) fn clean_up_ended(self: &Arc<Self>) {
        let this = Arc::clone(self);
        self.leadership.tasks.spawn("clean-up", OnError::Report, async move {
            let cleaning = perennial_base::spawn_blocking(move || {
                this.meta.state().job_heads()?.into_iter().try_for_each(|head| this.clean_up_if_ended(head.job))
            });
            match cleaning.await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => warn!(%error, "cannot read the ended jobs from the metadata store"),
                Err(error) => warn!(%error, "cannot clean up the files of ended jobs"),
            }
            Ok::<(), Infallible>(())
        });
    }

    /// Repeats the cleanup of a job's checkpoints in an object store, which may complete an upload after its sender has ended.
    async fn clean_up_late_uploads(self: &Arc<Self>, job: JobId) {
        let head = self.meta.state().checkpoint_head(job).ok().flatten().unwrap_or_default();
        if head.directory.bucket_and_key().is_none() {
            return;
        }
        tokio::time::sleep(LATE_UPLOADS).await;
        self.start_clean_up(job);
    }

    /// Deletes the files of an ended job's checkpoints that the log does not retain, in the background.
    pub(crate) fn start_clean_up(self: &Arc<Self>, job: JobId) {
        let this = Arc::clone(self);
        drop(perennial_base::spawn_blocking(move || {
            if let Err(error) = this.clean_up_if_ended(job) {
                warn!(job_id = %job, %error, "the checkpoints of an ended job were not deleted");
            }
        }));
    }

    /// Blocks.
    fn clean_up_if_ended(&self, job: JobId) -> Result<(), ReadError> {
        let state = self.meta.state();
        if state.job_head(job)?.is_some_and(|head| head.status.is_globally_terminal())
            && let Some(head) = state.checkpoint_head(job)?
        {
            let resolver = self.settings.resolver.clone();
            checkpoints::clean_up(
                &state,
                &JobDirectory { job, cluster: self.leadership.cluster, path: head.directory, resolver },
            );
        }
        Ok(())
    }

    /// Makes sure that a job of the log has its JobMaster and that the JobMaster knows what the user wants.
    pub(crate) async fn catch_up(self: &Arc<Self>, job: JobId) -> Result<(), ReadError> {
        if self.masters.get(job).is_none() {
            match find(&self.settings.resolver, &self.meta, job)? {
                // It was submitted to this leader, and has no place yet.
                Some(found) if !found.record.status.is_globally_terminal() => {
                    self.take_over(
                        Found { is_new: true, ..found },
                        &BTreeSet::new(),
                        &unverified_jobs(&self.meta.state())?,
                    );
                }
                _ => return Ok(()),
            }
        }
        // Between the read and the JobMaster's start somebody may have cancelled, and found nobody to tell.
        let state = self.meta.state();
        if state.job_head(job)?.is_some_and(|head| head.desired == DesiredState::Canceled) {
            self.tell_cancelled(job, state.applied()).await;
        }
        self.tell_rescale(job, state.applied()).await?;
        // The same of what they want to be taken.
        self.tell_requests(job).await
    }

    /// Looks for jobs of the log without a JobMaster, after a write whose outcome was not known.
    pub(super) async fn catch_up_all(self: &Arc<Self>) {
        let heads = match self.meta.state().job_heads() {
            Ok(heads) => heads,
            Err(error) => return warn!(%error, "cannot read the jobs from the metadata store"),
        };
        for head in heads.into_iter().filter(|head| !head.status.is_globally_terminal()) {
            if let Err(error) = self.catch_up(head.job).await {
                warn!(job_id = %head.job, %error, "cannot read a job from the metadata store");
            }
        }
    }

    /// Records the end of a job that has no JobMaster, and frees its slots.
    async fn end_unstarted(&self, job: JobId, failure: &str) {
        let (status, at_ms) = (JobStatus::Failed, unix_ms());
        // Without its exception history it ends all the same.
        let known = self.meta.state().exceptions(job).ok().flatten().unwrap_or_default();
        let number = known.entries.last().map_or(0, |newest| newest.number + 1);
        let root = JobException { at_ms, kind: ExceptionKind::JobFailed, text: failure.to_owned(), task: None };
        let news = JobExceptions { entries: vec![ExceptionEntry::new(number, root)], memory: known.memory };
        // Nobody knows what is wrong with it: its checkpoints are not thrown away.
        let end = Command::EndJob { job, status, at_ms, failure: Some(failure.to_owned()), retain_checkpoints: true };
        let command =
            Command::RecordExceptions { job, news, kept: self.settings.exceptions_kept, then: Some(Box::new(end)) };
        let write = crate::job_master::record(&self.meta, job, command);
        if let Some(Err(reason)) = self.leadership.token().run_until_cancelled(write).await {
            warn!(job_id = %job, reason, "cannot record that the job has ended");
        }
        self.taskmanagers.resources.release(job).await;
        self.job_ended.notify_one();
    }
}
