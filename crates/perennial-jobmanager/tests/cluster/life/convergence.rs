//! Compares what the operator has asked for with what the cluster does and says.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use perennial_rpc::dispatcher::query::{ClusterHealth, ReasonKind};
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, JobSummary, query};
use perennial_types::deployment::{DeploymentAction, DeploymentState, DeploymentStatus, RevisionOutcome};
use perennial_types::{JobId, JobStatus};

use super::Checked;
use super::cluster::Cluster;
use super::output::{Output, Task, Writer};

/// Checkpoints that a deployment needs: the latest, the one being replaced, and the one before a stateless upgrade. Each lost cluster
/// and each deleted deployment may leave as many behind.
const CHECKPOINTS_MAX: usize = 3;

/// An error is a difference that may still go away.
type Converged = Result<(), String>;

/// The running tasks, and their last commit when they were first seen.
pub(super) type Progress = Option<(BTreeSet<Task>, Option<u64>)>;

/// What the accepted commands have asked for, beyond the deployment's own status.
#[derive(Default)]
pub(super) struct Desired {
    /// Jobs that the operator has asked to stop or cancel.
    pub(super) ended: BTreeSet<JobId>,
    /// The job that was asked to stop, if no deploy has followed.
    pub(super) stopped: Option<JobId>,
    /// The parallelism of jobs that were rescaled by hand; `None` if another command may have come first.
    pub(super) rescaled: BTreeMap<JobId, Option<u32>>,
    /// The newest revision with its highest parallelism, if it has an autoscaler.
    pub(super) parallelism_limit: Option<(u64, u32)>,
    pub(super) backups_fail: bool,
    /// Whether the operator has removed all causes for which a change may wait.
    pub(super) is_recovering: bool,
    /// Requests to delete the deployment. Dropping a materialized table does not count, because it leaves no state.
    pub(super) deletions: usize,
    restores: usize,
}

struct Actual {
    status: DeploymentStatus,
    jobs: Vec<JobSummary>,
    health: ClusterHealth,
}

impl Actual {
    async fn of(cluster: &Cluster) -> Option<Self> {
        let dispatcher = cluster.dispatcher();
        let status = dispatcher.deployments().await.ok()?.pop().unwrap_or_default();
        let (jobs, health) = (dispatcher.ask(query::Jobs).await.ok()?, dispatcher.health().await.ok()?);
        // A change in between would mix two states.
        (dispatcher.deployments().await.ok()?.pop().unwrap_or_default() == status).then_some(Self {
            status,
            jobs,
            health,
        })
    }

    fn job(&self, job: Option<JobId>) -> Option<&JobSummary> {
        self.jobs.iter().find(|summary| Some(summary.job) == job)
    }

    fn names(&self, kinds: &[ReasonKind]) -> bool {
        self.health.reasons.iter().any(|reason| kinds.contains(&reason.kind))
    }
}

fn require(holds: bool, otherwise: &str) -> Converged {
    if holds { Ok(()) } else { Err(otherwise.to_owned()) }
}

impl Desired {
    pub(super) fn forget_rescales(&mut self) {
        self.rescaled.values_mut().for_each(|wanted| *wanted = None);
    }

    /// A restored cluster does not know the commands after its backup.
    pub(super) fn restored(&mut self) {
        self.forget_rescales();
        (self.stopped, self.parallelism_limit, self.backups_fail) = (None, None, false);
        self.restores += 1;
    }

    /// Whether no command can still restart or end the tasks of a job.
    pub(super) fn leaves_alone(&self, job: JobId, output: &Output) -> bool {
        !self.ended.contains(&job) && self.rescaled.get(&job) != Some(&None) && !output.model().has_outage
    }

    pub(super) async fn compare(
        &self,
        cluster: &Cluster,
        output: &Output,
        checkpoints: &Path,
        progress: &mut Progress,
    ) -> Checked<Converged> {
        let Some(actual) = Actual::of(cluster).await else { return Ok(Err("the leader does not answer".to_owned())) };
        let details = |problem| {
            let jobs: Vec<_> = actual.jobs.iter().map(|it| (it.job, it.status, &it.waiting_for, &it.failure)).collect();
            format!("{problem}\n{:?}\n{jobs:?}\n{:?}", actual.status, actual.health.reasons)
        };
        self.check_revisions(&actual, output).map_err(details)?;
        let mut converged =
            self.job(&actual, cluster.number, output, progress).and(self.automation(&actual, cluster, output));
        if converged.is_ok() {
            converged = self.storage(&actual, cluster, checkpoints).await;
        }
        Ok(converged.map_err(details))
    }

    /// What must hold at any time.
    fn check_revisions(&self, actual: &Actual, output: &Output) -> Checked {
        let model = output.model();
        for revision in &actual.status.history {
            // Any other revision is deployed by a checkpoint of its job.
            let is_deployed =
                revision.outcome == RevisionOutcome::Deployed && revision.action == DeploymentAction::Rescale;
            let has_run = |job| model.has_run.iter().any(|(ran, tasks)| *ran == job && *tasks >= revision.parallelism);
            if is_deployed && revision.job.is_some_and(|job| !has_run(job) && !self.rescaled.contains_key(&job)) {
                return Err(format!("revision {} is deployed but has never run", revision.number));
            }
            if self
                .parallelism_limit
                .is_some_and(|(number, limit)| number == revision.number && revision.parallelism > limit)
            {
                return Err(format!("revision {} exceeds the autoscaler's limit", revision.number));
            }
        }
        let is_stopped = actual.job(self.stopped).is_some_and(|job| job.status == JobStatus::Finished);
        let runs_again = model.running.iter().any(|task| Some(task.writer.job) != self.stopped);
        require(!(is_stopped && runs_again), "a stopped job was started again")
    }

    fn job(&self, actual: &Actual, cluster: u32, output: &Output, progress: &mut Progress) -> Converged {
        let (status, model) = (&actual.status, output.model());
        let job = actual.job(status.job).filter(|job| !job.status.is_globally_terminal());
        let is_explained = (model.has_outage && actual.names(&[ReasonKind::JobRestarting]))
            || (self.restores > 0 && actual.names(&[ReasonKind::JobDown, ReasonKind::Deployment]));
        let is_changing = status.phase.is_some() || status.is_deleting;
        // A change waits for a takeover, but times out in an outage.
        let awaits_takeover = actual.health.reasons.iter().any(|reason| reason.detail.contains("take-over"));
        let must_end = (model.has_outage && !awaits_takeover) || self.is_recovering;
        if is_explained && model.running.is_empty() && !(is_changing && must_end) {
            return Ok(());
        }
        require(!is_changing, "a change is in progress")?;
        let last = status.history.last();
        let Some(job) = job else {
            require(actual.jobs.iter().all(|job| job.status.is_globally_terminal()), "a job is left")?;
            require(model.running.is_empty(), "tasks run without a job")?;
            let is_asked_for =
                status.state == DeploymentState::Suspended || status.job.is_some_and(|job| self.ended.contains(&job));
            return require(
                is_asked_for || last.is_none_or(|last| last.outcome == RevisionOutcome::Failed),
                "no job runs",
            );
        };
        require(status.state == DeploymentState::Running, "a suspended deployment has a job")?;
        let tasks = model.running.len() as u32;
        let deployed = last.filter(|last| last.outcome == RevisionOutcome::Deployed).map(|last| last.parallelism);
        let wanted = self.rescaled.get(&job.job).copied().unwrap_or(deployed);
        if model.has_outage && actual.names(&[ReasonKind::JobRestarting]) && tasks < job.slots_needed {
            return Ok(());
        }
        require(job.status == JobStatus::Running && tasks == job.slots_needed, "the job does not run")?;
        require(wanted.is_none_or(|wanted| wanted == tasks), &format!("{tasks} tasks run instead of {wanted:?}"))?;
        let committed = model.committed_by(Writer { cluster, job: job.job });
        progress.take_if(|(running, _)| *running != model.running);
        let (_, first) = progress.get_or_insert_with(|| (model.running.clone(), committed));
        require(committed > *first, "the job commits nothing")
    }

    fn automation(&self, actual: &Actual, cluster: &Cluster, output: &Output) -> Converged {
        require(!self.backups_fail || actual.names(&[ReasonKind::Backup]), "backups fail unnoticed")?;
        let is_running = !output.model().running.is_empty();
        if !cluster.has_provider() || !is_running {
            return Ok(());
        }
        if cluster.has_foreign_taskmanager() {
            return require(actual.names(&[ReasonKind::Provisioning]), "a foreign TaskManager goes unnoticed");
        }
        require(cluster.taskmanagers.iter().all(|it| !it.fake.executors().is_empty()), "an idle TaskManager is kept")
    }

    async fn storage(&self, actual: &Actual, cluster: &Cluster, directory: &Path) -> Converged {
        let stored = || {
            let list =
                |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
            let checkpoints = list(directory).flat_map(|job| list(&job));
            checkpoints.filter(|checkpoint| checkpoint.join("_metadata").exists()).collect::<BTreeSet<PathBuf>>()
        };
        let before = stored();
        let limit = CHECKPOINTS_MAX * (self.restores + self.deletions + usize::from(!actual.status.name.is_empty()));
        require(before.len() <= limit, &format!("too many checkpoints are retained: {before:?}"))?;
        let listed = cluster.dispatcher().retained_snapshots().await.unwrap_or_default().snapshots;
        let is_listed = |checkpoint: &&PathBuf| listed.iter().any(|it| Path::new(&it.location) == *checkpoint);
        let after = stored();
        let unlisted: Vec<_> = before.intersection(&after).filter(|checkpoint| !is_listed(checkpoint)).collect();
        require(unlisted.is_empty(), &format!("retained checkpoints are not listed: {unlisted:?}"))
    }
}
