//! Lets a restore follow a deployment that was changed after the backup.
//!
//! ```text
//! {execution.checkpointing.dir}/deployment-{cluster}-{name}
//! ```
//! Each version is a job with its own directory, which the next version deletes. So the leader names the newest job in this JSON file
//! before it submits the job. After a restore, the job in the backup is cancelled, and the deployment gets the newest state. It restarts
//! by itself only if the backup has the newest version; otherwise an outdated version would write to the sinks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use perennial_base::{Sha256, spawn_blocking, unix_ms};
use perennial_coordination::deployment;
use perennial_meta::ReadError;
use perennial_rpc::dispatcher::{CancelJobError, DeploymentError};
use perennial_storage::{MetadataError, Storage, read_metadata};
use perennial_types::deployment::record::{Deployment, RestorePoint, Version};
use perennial_types::deployment::{DeploymentAction, DeploymentSpec, DeploymentState, RevisionOutcome, UpgradeMode};
use perennial_types::{ClusterId, FileDigest, JobId, Location, RequestId, error_chain};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{Deployments, observe};
use crate::checkpoints::{self, CannotClaim, STORAGE_DEADLINE};

/// Pause while the outdated job is being cancelled.
const POLL: Duration = Duration::from_millis(50);

/// Limit for finding the successor of one deployment, or for cancelling its job.
const TIMEOUT: Duration = Duration::from_secs(60);

/// What to do with a deployment whose newest state cannot be determined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnUnreadable {
    /// The takeover waits.
    Fail,
    /// Its job is cancelled with its checkpoints retained, so that the other jobs can start.
    Suspend,
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    /// When it was written, in milliseconds of the Unix epoch. Revisions of different clusters cannot be compared.
    at_ms: u64,
    /// The deployment's newest revision.
    revision: u64,
    /// The job that is about to be submitted.
    job: JobId,
    /// That job's `execution.checkpointing.dir`, if it is external.
    directory: Option<Location>,
    /// The deployment's state until that job has a checkpoint.
    restore: Option<Location>,
    /// SHA-256 of its artifact, arguments and options, which may be secret.
    program: FileDigest,
}

/// The state that a deployment has reached after the backup.
pub(crate) struct Successor {
    pub(crate) location: Location,
    /// The external directory of the job that has reached it.
    directory: Option<Location>,
    /// That job's program. `None` for the job in the backup, which a user has ended and which must not restart.
    program: Option<FileDigest>,
}

/// Why a deployment was not followed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FollowError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot read {path}, which names the newest job of a deployment: {}", error_chain(.source))]
    Record { path: String, source: io::Error },
    #[error(transparent)]
    Directory(#[from] CannotClaim),
    #[error(transparent)]
    Metadata(#[from] MetadataError),
    #[error(transparent)]
    Cancel(#[from] CancelJobError),
    #[error(transparent)]
    Store(#[from] DeploymentError),
    #[error(transparent)]
    Panic(#[from] tokio::task::JoinError),
    #[error("restoring the newest state of a deployment took more than {} s", TIMEOUT.as_secs())]
    TimedOut(#[from] tokio::time::error::Elapsed),
}

fn file_name(cluster: ClusterId, deployment: &str) -> String {
    format!("deployment-{cluster}-{deployment}")
}

fn program(spec: &DeploymentSpec) -> FileDigest {
    FileDigest::from_bytes(Sha256::digest(&serde_json::to_vec(&(spec.artifact, &spec.plan)).unwrap_or_default()))
}

impl Deployments {
    /// Names the job that is submitted next in the external directories of the old and the new version.
    pub(super) async fn record_successor(&self, before: &Deployment, next: &Deployment, version: &Version) {
        let Some(job) = next.job else { return };
        let record = Record {
            at_ms: unix_ms(),
            revision: next.history.last().map_or(0, |revision| revision.number),
            job,
            directory: self.settings.external_directory(&version.spec.plan, &version.spec.graph),
            restore: next.restore.as_ref().map(|restore| Location::new(&restore.location)),
            program: program(&version.spec),
        };
        self.update_records(before, move |storage, name| {
            storage.put(name, &mut [serde_json::to_vec(&record)?].into_iter())
        })
        .await;
    }

    /// Names the savepoint if the newest job was stopped. That job may have no checkpoint, and the state that it has started from is
    /// about to be deleted.
    pub(super) async fn record_stop(&self, before: &Deployment, next: &Deployment) -> Result<(), ReadError> {
        let stopped = observe::job(&self.meta.state(), next)?.filter(|job| job.is_stopped);
        if let (Some(job), Some(version), None) = (stopped, &next.current, &next.rollout) {
            let mut with_savepoint = next.clone();
            with_savepoint.restore = deployment::latest_state(next, Some(&job));
            self.record_successor(before, &with_savepoint, version).await;
        }
        Ok(())
    }

    pub(super) async fn delete_successor_records(&self, deployment: &Deployment) {
        self.update_records(deployment, |storage, name| storage.delete_all(name)).await;
    }

    /// A storage that is down must not prevent a change, which may move the job away from it.
    async fn update_records(
        &self,
        deployment: &Deployment,
        update: impl Fn(&dyn Storage, &str) -> io::Result<()> + Send + 'static,
    ) {
        let (resolver, directories) = (self.settings.resolver.clone(), self.external_directories(deployment));
        if directories.is_empty() {
            return;
        }
        let name = file_name(self.leadership.cluster, &deployment.name);
        let updating = spawn_blocking(move || {
            for directory in directories {
                if let Err(error) = resolver.open(&directory).and_then(|storage| update(&*storage, &name)) {
                    warn!(
                        %directory,
                        name,
                        error = error_chain(&error),
                        "cannot update the deployment's record in the checkpoint directory, so existing backups \
                         cannot restore the deployment any more; create a new backup"
                    );
                }
            }
        });
        if timeout(STORAGE_DEADLINE, updating).await.is_err() {
            warn!(
                deployment = deployment.name,
                "updating the deployment's record in the checkpoint directory timed out, so existing backups may be \
                 unable to restore the deployment; create a new backup"
            );
        }
    }

    fn external_directories(&self, deployment: &Deployment) -> BTreeSet<Location> {
        let versions = deployment.current.iter().chain(deployment.rollout.as_ref().map(|rollout| &rollout.target));
        versions
            .filter_map(|version| self.settings.external_directory(&version.spec.plan, &version.spec.graph))
            .collect()
    }

    /// The newest state of an inherited deployment, unless its job finds that itself when it resumes. Blocks.
    pub(crate) fn find_successor(&self, deployment: &Deployment) -> Result<Option<Successor>, FollowError> {
        self.find_replacement(deployment)?.map_or_else(|| self.find_unlogged(deployment), |found| Ok(Some(found)))
    }

    /// The newest checkpoint of an inherited job that has ended before it resumed, if the log lacks that checkpoint. Blocks.
    fn find_unlogged(&self, deployment: &Deployment) -> Result<Option<Successor>, FollowError> {
        let (state, resolver) = (self.meta.state(), &self.settings.resolver);
        let Some(record) = deployment.job.map(|job| state.job(job)).transpose()?.flatten() else { return Ok(None) };
        if !record.status.is_globally_terminal() || !state.is_as_restored(record.job)? {
            return Ok(None);
        }
        let Some(all) = self.settings.external_directory(&record.plan, &record.graph) else { return Ok(None) };
        let directory = all.join(record.job);
        let Some(location) = checkpoints::newest_complete(resolver, record.job, &directory)? else { return Ok(None) };
        let found = read_metadata(resolver, &location)?.metadata.checkpoint;
        let mut logged = state.checkpoints(record.job)?.into_iter().filter(|known| known.kind.is_recovery_point());
        let is_newer = logged.all(|known| known.id < found);
        Ok(is_newer.then_some(Successor { location, directory: Some(directory), program: None }))
    }

    /// The state of the job with which a predecessor has replaced the one in the backup. Blocks.
    fn find_replacement(&self, deployment: &Deployment) -> Result<Option<Successor>, FollowError> {
        let (state, resolver) = (self.meta.state(), &self.settings.resolver);
        if deployment.job.is_some_and(|job| state.is_as_restored(job) == Ok(false)) {
            return Ok(None);
        }
        let deployed = deployment.current.as_ref().map_or(0, |current| current.revision);
        // An earlier deployment of this name may have failed to delete its record.
        let created_ms = deployment.history.first().filter(|_| !deployment.has_run).map_or(0, |first| first.at_ms);
        let is_current = |record: &Record| record.revision >= deployed && record.at_ms >= created_ms;
        let Some(record) = self.newest_record(deployment)?.filter(is_current) else { return Ok(None) };
        // A record that could not be updated may be older than the backup.
        if state.job_head(record.job)?.is_some() {
            return Ok(None);
        }
        let directory = record.directory.as_ref().map(|all| all.join(record.job));
        let own = directory
            .as_ref()
            .map(|directory| checkpoints::newest_complete(resolver, record.job, directory))
            .transpose()?;
        let Some(location) = own.flatten().or(record.restore.clone()) else { return Ok(None) };
        if deployment.job.is_none()
            && deployment.restore.as_ref().is_some_and(|known| known.location == location.as_str())
        {
            return Ok(None);
        }
        match read_metadata(resolver, &location) {
            Ok(_) => Ok(Some(Successor { location, directory, program: Some(record.program) })),
            Err(MetadataError::Missing { .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// The directories of the jobs that the predecessors have submitted last for the inherited deployments. Blocks.
    pub(crate) fn successor_directories(&self) -> Result<Vec<Location>, FollowError> {
        let mut directories = Vec::new();
        for deployment in self.meta.state().deployments()? {
            if let Some(Record { directory: Some(all), job, .. }) = self.newest_record(&deployment)? {
                directories.push(all.join(job));
            }
        }
        Ok(directories)
    }

    /// Reads the predecessors' files, also in the directories that later versions have moved to. Blocks.
    fn newest_record(&self, deployment: &Deployment) -> Result<Option<Record>, FollowError> {
        let predecessors = self.meta.state().pending_predecessors()?;
        let mut seen = self.external_directories(deployment);
        let mut unread = Vec::from_iter(seen.clone());
        let mut newest = BTreeMap::<String, Record>::new();
        while let Some(directory) = unread.pop() {
            for name in predecessors.iter().map(|known| file_name(known.cluster, &deployment.name)) {
                let bytes = self.settings.resolver.open(&directory).and_then(|storage| storage.get(&name, None));
                match bytes.and_then(|bytes| Ok(serde_json::from_slice::<Record>(&bytes)?)) {
                    Ok(record) => {
                        unread.extend(record.directory.clone().filter(|next| seen.insert(next.clone())));
                        if newest.get(&name).is_none_or(|other| other.revision <= record.revision) {
                            newest.insert(name, record);
                        }
                    }
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(source) => return Err(FollowError::Record { path: format!("{directory}/{name}"), source }),
                }
            }
        }
        Ok(newest.into_values().max_by_key(|record| record.at_ms))
    }

    /// Gives each inherited deployment the state that it has reached after the backup. Can be repeated after any step.
    pub(crate) async fn follow_successors(self: &Arc<Self>, on_unreadable: OnUnreadable) -> Result<(), FollowError> {
        for known in self.meta.state().deployments()?.into_iter().filter(|known| !known.is_deleting) {
            self.follow(known, Self::find_successor, on_unreadable).await?;
        }
        Ok(())
    }

    /// The same before a change of a deployment, whose job a user may have cancelled between the takeover and its resumption.
    pub(super) async fn follow_ended_job(self: &Arc<Self>, name: &str) -> Result<(), FollowError> {
        match self.meta.state().deployment(name)? {
            Some(known) if !known.is_deleting && known.rollout.is_none() && self.takeover.obstacle().is_none() => {
                self.follow(known, Self::find_unlogged, OnUnreadable::Fail).await
            }
            _ => Ok(()),
        }
    }

    async fn follow(
        self: &Arc<Self>,
        known: Deployment,
        find: fn(&Self, &Deployment) -> Result<Option<Successor>, FollowError>,
        on_unreadable: OnUnreadable,
    ) -> Result<(), FollowError> {
        let (this, name, job) = (Arc::clone(self), known.name.clone(), known.job);
        let finding = spawn_blocking(move || {
            let successor = find(&this, &known)?;
            successor.iter().flat_map(|it| &it.directory).try_for_each(|directory| this.claim_successor(directory))?;
            Ok(successor)
        });
        let successor = match async { timeout(TIMEOUT, finding).await?? }.await {
            Ok(None) => return Ok(()),
            Ok(Some(successor)) => Ok(successor),
            Err(error) if on_unreadable == OnUnreadable::Suspend => Err(error),
            Err(error) => return Err(error),
        };
        timeout(TIMEOUT, self.replace_job(&name, job, successor.as_ref())).await?
    }

    /// Cancels the job that the backup has, and then stores the deployment without it.
    async fn replace_job(
        &self,
        name: &str,
        job: Option<JobId>,
        successor: Result<&Successor, &FollowError>,
    ) -> Result<(), FollowError> {
        if let Some(job) = job {
            match self.dispatcher.cancel(job, RequestId::random()).await {
                Ok(()) | Err(CancelJobError::AlreadyEnded { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let state = self.meta.state();
        while let Some(mut known) = state.deployment(name)?.filter(|known| known.job == job && !known.is_deleting) {
            let outdated = observe::job(&state, &known)?;
            if outdated.as_ref().is_none_or(|job| !job.is_live()) {
                known.restore = deployment::latest_state(&known, outdated.as_ref());
                if self.store(Box::new(self.with_successor(known, successor)), None, true).await? {
                    info!(deployment = name, "the job in the backup may be outdated, and was cancelled");
                    break;
                }
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Replaces the predecessor's marker in the successor's directory, so that the job stops if that cluster returns. Blocks.
    fn claim_successor(&self, directory: &Location) -> Result<(), CannotClaim> {
        let resolver = &self.settings.resolver;
        let predecessors = self.meta.state().predecessors().map_err(io::Error::other)?;
        match checkpoints::check(resolver, directory, self.leadership.cluster) {
            Err(CannotClaim::Other { owner, .. }) if predecessors.iter().any(|known| known.cluster == owner) => {
                checkpoints::take_over(resolver, directory, owner, self.leadership.cluster)
            }
            checked => checked.map(drop),
        }
    }

    /// The deployment with the successor's state, and a revision that says what happened.
    fn with_successor(&self, mut known: Deployment, successor: Result<&Successor, &FollowError>) -> Deployment {
        let interrupted = known.rollout.take().map(|rollout| rollout.target);
        if let Some(last) = known.history.last_mut().filter(|_| interrupted.is_some()) {
            last.outcome = RevisionOutcome::Failed;
            last.reason =
                Some("this change was still in progress in the backup from which the cluster was restored".to_owned());
        }
        known.job = None;
        let obstacle = match successor {
            Ok(Successor { location, program, .. }) => {
                known.restore = Some(RestorePoint { location: location.to_string(), job: None });
                known.has_run = true;
                match program {
                    Some(_) => format!(
                        "the deployment's newest version is not in the backup; deploy that version to \
                         resume from {location}"
                    ),
                    None => {
                        format!(
                            "after the backup was restored, the deployment's job was ended before it could run again; \
                             deploy it again to resume from {location}"
                        )
                    }
                }
            }
            Err(error) => {
                // The checkpoint in the backup may be outdated, so a plain deploy must not resume from it. It is retained.
                (known.restore, known.has_run) = (None, true);
                format!(
                    "the deployment's newest state is unknown ({error}); deploy it with --from-savepoint to choose \
                     the savepoint or checkpoint to resume from"
                )
            }
        };
        let stored = || known.current.iter().chain(&interrupted).chain(&known.previous);
        let same = stored().find(|version| successor.is_ok_and(|it| Some(program(&version.spec)) == it.program));
        let Some(mut spec) = same.or(stored().next()).map(|version| version.spec.clone()) else { return known };
        let is_stored = same.is_some();
        (spec.state, spec.upgrade_mode) = (DeploymentState::Running, UpgradeMode::LastState);
        let interval = self.checkpoint_interval(&spec);
        let target = deployment::version(&known, None, spec, None);
        let (mut revision, rollout) = self.new_revision(RequestId::random(), DeploymentAction::Start, target, interval);
        let restarts = is_stored && interval.is_some();
        if !restarts {
            revision.outcome = RevisionOutcome::Failed;
            revision.reason = Some(obstacle);
        }
        let mut next = deployment::begin(known, None, revision, rollout);
        next.rollout = next.rollout.filter(|_| restarts);
        next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_of_version_1_is_read_in_full() {
        let (job, program) = ("01".repeat(16), "02".repeat(32));
        let json = format!(
            r#"{{"at_ms":5,"revision":2,"job":"{job}","directory":"/c","restore":"/c/a/chk-3","program":"{program}"}}"#
        );
        assert_eq!(serde_json::to_string(&serde_json::from_str::<Record>(&json).unwrap()).unwrap(), json);
    }
}
