//! Ends a restore: watches the predecessors, and records the takeover of their jobs. In a drill it checks the jobs instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use perennial_base::{boxed, spawn_blocking, unix_ms};
use perennial_coordination::replication_slots::check_retained;
use perennial_meta::{Command, JobRecord, MetaStore, Predecessor, ReadError};
use perennial_rpc::dispatcher::Unavailable;
use perennial_rpc::group::GroupError;
use perennial_types::deployment::record::Deployment;
use perennial_types::{ClaimMode, ClusterId, JobId, Location, RestoreSettings, error_chain, format_duration};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{Finding, Phase, Takeover};
use crate::checkpoints::{self, Check, Observer, Verdict};
use crate::deployments::{Deployments, FollowError, OnUnreadable};
use crate::error::{unreadable, unwritten};
use crate::job_master::masters::Masters;
use crate::leadership::Leadership;
use crate::settings::Settings;
use crate::tasks::to_the_end;

/// Pause between two looks at the predecessors.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Pause before a drill checks the jobs again that could not resume. The original may have replaced a checkpoint meanwhile.
const DRILL_INTERVAL: Duration = Duration::from_secs(5);

/// Limit for one look, which reads from a storage that may not answer.
const STORAGE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug, thiserror::Error)]
enum TakeoverError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
    #[error("cannot read a checkpoint directory: {}", error_chain(.0))]
    Storage(#[from] std::io::Error),
    #[error(transparent)]
    Follow(#[from] FollowError),
    #[error("a checkpoint directory did not answer within {} s", STORAGE_TIMEOUT.as_secs())]
    TimedOut(#[from] tokio::time::error::Elapsed),
}

pub(crate) struct TakeoverCoordinator {
    pub(crate) takeover: Takeover,
    leadership: Arc<Leadership>,
    meta: MetaStore,
    settings: Arc<Settings>,
    masters: Arc<Masters>,
    deployments: Arc<Deployments>,
    /// Held while the takeover is completed, which a user and the leader's own task may both begin.
    completing: Mutex<()>,
}

impl TakeoverCoordinator {
    pub(crate) fn new(
        leadership: &Arc<Leadership>,
        settings: &Arc<Settings>,
        masters: &Arc<Masters>,
        deployments: &Arc<Deployments>,
        takeover: &Takeover,
    ) -> Arc<Self> {
        Arc::new(Self {
            takeover: takeover.clone(),
            leadership: Arc::clone(leadership),
            meta: leadership.meta.clone(),
            settings: Arc::clone(settings),
            masters: Arc::clone(masters),
            deployments: Arc::clone(deployments),
            completing: Mutex::default(),
        })
    }

    /// Runs until the log has the takeover.
    pub(crate) async fn run(self: Arc<Self>) {
        if self.takeover.is_drill() {
            return self.drill().await;
        }
        let mut observers = BTreeMap::new();
        loop {
            match self.advance_takeover(&mut observers).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => self.takeover.enter(Phase::Pending(format!(
                    "storage to become accessible ({error}), or for you to start the restored jobs with `perennial \
                     backup take-over`"
                ))),
            }
            sleep(LOOK_INTERVAL).await;
        }
    }

    /// A user declares the predecessors lost for good.
    pub(crate) async fn take_over_jobs(self: &Arc<Self>) -> Result<(), GroupError> {
        let this = Arc::clone(self);
        to_the_end(boxed(async move {
            let refused = |reason: String| Err(GroupError::Refused(reason));
            this.meta.read_barrier().await.map_err(unwritten)?;
            if this.takeover.is_drill() {
                return refused(
                    "this is a test restore of a backup, in which no job may run; restart the JobManagers without \
                     jobmanager.backup.drill first"
                        .to_owned(),
                );
            }
            if this.meta.state().predecessors().map_err(unreadable)?.is_empty() {
                return refused("this cluster was not restored from a backup".to_owned());
            }
            for known in this.meta.state().pending_predecessors().map_err(unreadable)? {
                if checkpoints::predecessor_answers(&known).await {
                    let Predecessor { cluster, members, .. } = known;
                    return refused(format!(
                        "cluster {cluster}, which the backup is from, still answers at one of the addresses {}; stop \
                         its JobManagers and TaskManagers first",
                        members.join(", ")
                    ));
                }
            }
            match this.complete_takeover(OnUnreadable::Suspend).await {
                Ok(()) => Ok(()),
                Err(TakeoverError::Unavailable(error)) => Err(error.into()),
                Err(error) => refused(error.to_string()),
            }
        }))
        .await
    }

    /// Looks at the predecessors once. Returns whether the log has the takeover.
    async fn advance_takeover(&self, observers: &mut BTreeMap<ClusterId, Observer>) -> Result<bool, TakeoverError> {
        if self.takeover.obstacle().is_none() {
            return self.complete_takeover(OnUnreadable::Fail).await.map(|()| true);
        }
        let (deployments, mut directories) = (Arc::clone(&self.deployments), self.inherited_directories()?);
        // A predecessor that has moved its jobs to another storage writes its heartbeat only there.
        let later = timeout(STORAGE_TIMEOUT, spawn_blocking(move || deployments.successor_directories())).await?;
        // An unreadable record is reported when the deployments are followed, and must not hide a predecessor that is alive.
        for directory in later.map_err(FollowError::from)?.unwrap_or_default() {
            directories.entry(directory).or_default();
        }
        let mut obstacle = None;
        for known in self.meta.state().pending_predecessors()? {
            let cluster = known.cluster;
            let observer = observers.entry(cluster).or_insert_with(Observer::new);
            let verdict = match known.was_met || observer.has_seen_it_alive() {
                // It may be down for an upgrade. Only a user knows that it will not come back.
                true => Verdict::Lives,
                false => {
                    timeout(STORAGE_TIMEOUT, observer.look(&self.settings.resolver, &known, &directories)).await??
                }
            };
            match verdict {
                Verdict::Gone => {}
                Verdict::Silent(rest) => {
                    let rest = format_duration(Duration::from_secs(rest.as_secs().max(1)));
                    obstacle.get_or_insert(format!(
                        "cluster {cluster}, which the backup is from, to stay unreachable for another {rest}"
                    ));
                }
                Verdict::Lives => {
                    if !known.was_met {
                        self.leadership.write(Command::MeetPredecessor { cluster }).await?;
                        info!(%cluster, "the cluster that this one was restored from is alive, so its jobs do not run here");
                    }
                    obstacle = Some(format!(
                        "`perennial backup take-over`: cluster {cluster}, which the backup is from, was seen alive; \
                         stop that cluster, then run the take-over command to start its jobs in the restored cluster"
                    ));
                }
            }
        }
        let Some(obstacle) = obstacle else { return self.complete_takeover(OnUnreadable::Fail).await.map(|()| true) };
        self.takeover.enter(Phase::Pending(obstacle));
        Ok(false)
    }

    /// Lets the inherited jobs start.
    async fn complete_takeover(&self, on_unreadable: OnUnreadable) -> Result<(), TakeoverError> {
        let _completing = self.completing.lock().await;
        if self.takeover.obstacle().is_some() {
            self.deployments.follow_successors(on_unreadable).await?;
        }
        for Predecessor { cluster, .. } in self.meta.state().pending_predecessors()? {
            self.leadership.write(Command::RetirePredecessor { cluster }).await?;
            info!(%cluster, "the jobs of the cluster that this one was restored from are taken over");
        }
        self.takeover.enter(Phase::Done);
        Ok(())
    }

    /// The inherited jobs that have yet to resume, or whose state a deployment needs.
    fn inherited_jobs(&self) -> Result<Vec<JobRecord>, ReadError> {
        let state = self.meta.state();
        let pinned: Vec<JobId> = state.deployments()?.iter().flat_map(Deployment::pinned_jobs).collect();
        let mut jobs = Vec::new();
        for head in state.job_heads()? {
            let is_needed = !head.status.is_globally_terminal() || pinned.contains(&head.job);
            if is_needed && state.is_as_restored(head.job)? {
                jobs.extend(state.job(head.job)?);
            }
        }
        Ok(jobs)
    }

    /// The external checkpoint directories that a job has used or is configured for, in this order.
    fn directories_of(&self, record: &JobRecord) -> Result<Vec<Location>, ReadError> {
        let checkpoints = self.meta.state().checkpoints(record.job)?;
        let newest = checkpoints.iter().rfind(|checkpoint| !checkpoint.kind.is_savepoint());
        let used = newest.map(|newest| newest.location.parent());
        let used = used.filter(|used| !used.is_cluster() && used.name().ends_with(&record.job.to_string()));
        let named = self.settings.external_directory(&record.plan, &record.graph).map(|all| all.join(record.job));
        let mut directories: Vec<Location> = used.into_iter().chain(named).collect();
        directories.dedup();
        Ok(directories)
    }

    /// The directories in which a predecessor may leave a trace, each with the checkpoint interval of its job.
    fn inherited_directories(&self) -> Result<BTreeMap<Location, Duration>, ReadError> {
        let mut directories = BTreeMap::new();
        for record in self.inherited_jobs()? {
            let interval = self.settings.checkpointing(&record.plan, &record.graph).when.interval;
            let interval = interval.filter(|_| !record.status.is_globally_terminal()).unwrap_or_default();
            directories.extend(self.directories_of(&record)?.into_iter().map(|directory| (directory, interval)));
        }
        Ok(directories)
    }

    /// Checks each job until it is found able to resume. Writes nothing.
    async fn drill(self: &Arc<Self>) {
        let mut verified = BTreeSet::new();
        loop {
            let jobs = self
                .meta
                .state()
                .jobs()
                .inspect_err(|error| warn!(%error, "cannot read the jobs from the metadata store"));
            // A job that cannot be recovered has no JobMaster, and its problem is already reported.
            for record in jobs.unwrap_or_default().into_iter().filter(|record| self.masters.get(record.job).is_some()) {
                let job = record.job;
                if !verified.contains(&job) {
                    let this = Arc::clone(self);
                    let finding = spawn_blocking(move || this.check_resumption(record)).await;
                    let finding = finding.unwrap_or_else(|panic| Err(panic.to_string()));
                    verified.extend(finding.is_ok().then_some(job));
                    self.takeover.report(job, finding);
                }
            }
            sleep(DRILL_INTERVAL).await;
        }
    }

    /// Finds the checkpoint that a job would resume from, and checks its files against the job. Blocks.
    fn check_resumption(&self, mut record: JobRecord) -> Finding {
        let (resolver, state) = (&self.settings.resolver, self.meta.state());
        let deployments = state.deployments().map_err(|error| error.to_string())?;
        if let Some(deployment) = deployments.iter().find(|deployment| deployment.job == Some(record.job))
            && let Some(successor) = self.deployments.find_successor(deployment).map_err(|error| error.to_string())?
        {
            return Ok(Some(format!(
                "{}, the state of a version that was deployed after the backup",
                successor.location
            )));
        }
        let (logged, _) = checkpoints::recovered(resolver, &state, record.job).map_err(|error| error.to_string())?;
        let mut location = logged.completed.map(|newest| newest.location.clone());
        for directory in self.directories_of(&record).map_err(|error| error.to_string())? {
            let newest =
                checkpoints::newest_complete(resolver, record.job, &directory).map_err(|error| error.to_string())?;
            location = newest.or(location);
        }
        let Some(path) = location.map(String::from) else { return Ok(None) };
        // The job's own checkpoint may have been restored with state for which it has no operator.
        let restore = RestoreSettings { path, allow_non_restored: true, claim: ClaimMode::NoClaim };
        let restored = checkpoints::open_restored(resolver, &restore, &mut record.graph, Check::StateOnly)
            .map_err(|error| error_chain(&error))?;
        // An external directory has the original's newest checkpoint. The backup has only one from its own time.
        if let Some(interval) = self.settings.checkpointing(&record.plan, &record.graph).when.interval
            && restored.location.is_cluster()
        {
            let age = Duration::from_millis(unix_ms().saturating_sub(restored.at_ms));
            check_retained(&record.graph.replication_slots(), interval, age).map_err(|error| error.to_string())?;
        }
        Ok(Some(restored.location.into()))
    }
}
