//! Carries out actions, and remembers what they have asked for.
//!
//! The cluster may refuse any command, for example during another change. Only what it accepts counts as desired.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Debug, Write};
use std::time::{Duration, Instant};

use perennial_rpc::dispatcher::{
    ApplyDeployment, Ask, DeploymentError, DispatcherGateway, RequestSnapshotError, RollBackDeployment, SnapshotStatus,
    TakeSnapshot, query,
};
use perennial_rpc::group::{GroupGateway, Instruction, Node};
use perennial_types::deployment::{
    DeploymentAction, DeploymentPlan, DeploymentState, DeploymentStatus, Revision, RevisionOutcome, UpgradeMode,
};
use perennial_types::sql_catalog;
use perennial_types::{JobId, Parallelism, RequestId, SnapshotKind, TaskManagerId};
use tempfile::TempDir;
use tokio::time::sleep;

use super::action::{Action, Change, Life, Step};
use super::catalog::{self, Tables};
use super::cluster::{Cluster, POLL};
use super::convergence::Desired;
use super::output::{Commit, Output, Task};
use super::version::{AUTOSCALER_LIMIT, NAME, Version};
use super::{Checked, LIMIT};

/// The timeout of a rollout. On a busy machine it may fail a sound version, which violates no invariant.
const ROLLOUT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Backup {
    location: String,
    /// The deployment's output, and what was committed to it before the backup.
    output: u32,
    commit: Commit,
    has_deployment: bool,
    tables: Option<Tables>,
}

pub(super) struct Operator {
    /// External checkpoints and savepoints.
    shared: TempDir,
    has_external_checkpoints: bool,
    output: Output,
    cluster: Cluster,
    /// A restored cluster that runs beside its original.
    copy: Option<(Cluster, Backup)>,
    lost: Vec<Cluster>,
    clusters_started: u32,
    version: Version,
    deletions: u32,
    /// The catalog, if the deployment is a materialized table.
    tables: Option<Tables>,
    backup: Option<Backup>,
    savepoint: Option<(JobId, RequestId)>,
    desired: Desired,
    /// Whether the cluster has converged since the last action.
    has_converged: bool,
    started: Instant,
    log: String,
}

impl Operator {
    pub(super) async fn start(life: &Life) -> Checked<Self> {
        let (shared, output) = (TempDir::new().unwrap(), Output::default());
        let mut options = BTreeMap::new();
        if life.has_external_checkpoints {
            for (key, name) in [
                ("execution.checkpointing.dir", "checkpoints"),
                ("execution.checkpointing.savepoint-dir", "savepoints"),
            ] {
                options.insert(key, shared.path().join(name).display().to_string());
            }
        }
        Ok(Self {
            cluster: Cluster::start(0, life.members, options, None, &output).await?,
            shared,
            has_external_checkpoints: life.has_external_checkpoints,
            output,
            copy: None,
            lost: Vec::new(),
            clusters_started: 1,
            version: Version::first(life.has_transactions),
            deletions: 0,
            tables: life.uses_catalog.then(Tables::default),
            backup: None,
            savepoint: None,
            desired: Desired::default(),
            has_converged: false,
            started: Instant::now(),
            log: String::new(),
        })
    }

    /// Stops all clusters, and returns the log of the actions.
    pub(super) async fn stop(mut self) -> String {
        let copy = self.copy.iter_mut().map(|(copy, _)| copy);
        for cluster in copy.chain(&mut self.lost).chain([&mut self.cluster]) {
            cluster.stop().await;
        }
        self.log
    }

    pub(super) async fn play(&mut self, steps: &[Step]) -> Checked {
        let first = Step { action: Action::Deploy(Change::Nothing), pause: None };
        for Step { action, pause } in [&first].into_iter().chain(steps) {
            self.cluster.leader().await?;
            self.note(action);
            let had_converged = std::mem::take(&mut self.has_converged);
            Box::pin(self.act(*action, had_converged)).await?;
            match pause {
                Some(pause) => sleep(*pause).await,
                None => self.converge().await?,
            }
            self.provide()?;
        }
        Box::pin(self.recover()).await
    }

    fn note(&mut self, event: impl Debug) {
        writeln!(self.log, "{:7.3} {event:?}", self.started.elapsed().as_secs_f64()).unwrap();
    }

    /// Lets the providers work, and checks the output.
    fn provide(&mut self) -> Checked {
        self.cluster.provide();
        self.copy.iter_mut().for_each(|(copy, _)| copy.provide());
        self.output.check()
    }

    async fn converge(&mut self) -> Checked {
        let (deadline, checkpoints) = (Instant::now() + LIMIT, self.shared.path().join("checkpoints"));
        let mut since = None;
        loop {
            self.provide()?;
            match self.desired.compare(&self.cluster, &self.output, &checkpoints, &mut since).await? {
                Ok(()) => break,
                Err(difference) if Instant::now() > deadline => return Err(format!("no convergence: {difference}")),
                Err(_) => sleep(POLL).await,
            }
        }
        if let Some(tables) = &self.tables {
            tables.check(&self.cluster).await?;
        }
        self.has_converged = true;
        self.note("converged");
        self.output.check()
    }

    /// Removes the causes of trouble, and deploys a sound version.
    async fn recover(&mut self) -> Checked {
        self.note("recovery");
        self.output.model().has_outage = false;
        self.declare_lost().await;
        self.desired.is_recovering = true;
        self.converge().await?;
        // A stop that has waited for its job to run ends the next change too.
        let job = self.status().await.and_then(|status| status.job);
        let may_stop = job.is_some_and(|job| self.desired.ended.contains(&job));
        let mut last = self.deploy_sound_version().await?;
        if may_stop && last.reason.as_ref().is_some_and(|reason| reason.contains("the job was stopped")) {
            last = self.deploy_sound_version().await?;
        }
        if last.outcome == RevisionOutcome::Deployed {
            Ok(())
        } else {
            Err(format!("the last deploy has failed: {last:?}"))
        }
    }

    async fn deploy_sound_version(&mut self) -> Checked<Revision> {
        let has_state = self.commit().state > 0;
        let mode = if has_state { UpgradeMode::LastState } else { UpgradeMode::Stateless };
        let deadline = Instant::now() + LIMIT;
        // On a busy machine the leader may change at any time.
        while self.deploy(Change::Program(mode), LIMIT).await.is_none() {
            if Instant::now() > deadline {
                return Err("the last deploy is refused".to_owned());
            }
            sleep(ROLLOUT_TIMEOUT).await;
        }
        self.converge().await?;
        // A suspended table stays suspended when it is altered.
        if self.tables.is_some() && self.set_state(DeploymentState::Running).await.is_some() {
            self.converge().await?;
        }
        let last = self.status().await.and_then(|mut status| status.history.pop());
        last.ok_or_else(|| "the last deploy has no revision".to_owned())
    }

    async fn status(&self) -> Option<DeploymentStatus> {
        self.cluster.leader().await.ok()?;
        self.cluster.dispatcher().deployments().await.ok()?.pop()
    }

    fn commit(&self) -> Commit {
        self.output.model().commits.get(&self.version.program.output).copied().unwrap_or_default()
    }

    async fn act(&mut self, action: Action, had_converged: bool) -> Checked {
        let status = self.status().await.unwrap_or_default();
        match (action, status.job) {
            (Action::Deploy(change), _) => _ = self.deploy(change, ROLLOUT_TIMEOUT).await,
            (Action::RollBack, _) => {
                let plan = self.cluster.dispatcher().roll_back_deployment(RollBackDeployment::new(NAME)).await;
                self.changed(plan, None);
            }
            (Action::Abort, _) => {
                let revision = status.history.last().map_or(0, |last| last.number);
                self.note(self.cluster.dispatcher().abort_deployment(NAME.to_owned(), revision).await);
            }
            (Action::Delete, _) => {
                if self.tables.is_some() {
                    self.note(catalog::send(&self.cluster, sql_catalog::Change::Drop(catalog::name(NAME))).await);
                    // A table whose sink could not commit leaves its checkpoint.
                    self.desired.deletions += usize::from(self.version.has_transactions);
                } else {
                    self.note(self.cluster.dispatcher().delete_deployment(NAME.to_owned()).await);
                    self.desired.deletions += 1;
                }
                self.deletions += 1;
                self.version.program.output = self.deletions;
                self.desired.parallelism_limit = None;
            }
            (Action::Rescale(wanted), Some(job)) => self.rescale(job, wanted).await,
            (Action::ReplaceRescale(first, second), Some(job)) => {
                self.rescale(job, first).await;
                self.rescale(job, second).await;
            }
            (Action::Stop, Some(job)) => {
                if self.snapshot(job, SnapshotKind::Suspend { drain: false }).await.is_some() {
                    self.desired.stopped = Some(job);
                }
                self.desired.ended.insert(job);
            }
            (Action::Cancel, Some(job)) => {
                self.note(self.cluster.dispatcher().cancel_job(job, RequestId::random()).await);
                self.desired.ended.insert(job);
            }
            (Action::Savepoint, Some(job)) => {
                self.savepoint = self.snapshot(job, SnapshotKind::Savepoint).await.map(|request| (job, request));
            }
            (Action::BackUp, _) => self.backup = Some(self.back_up().await?),
            (Action::StartCopy, _) if self.copy.is_none() => self.copy = Some(self.start_restored(false).await?),
            (Action::Restore { declares_it_lost }, _) => self.restore(declares_it_lost).await?,
            (Action::OldJobManagerReturns, _) => {
                if let Some(lost) = self.lost.last_mut() {
                    lost.start_member(0).await?;
                }
            }
            (Action::Failover, _) => self.change_leader(had_converged, false).await?,
            (Action::ReplaceMember, _) if self.cluster.size() > 1 => self.change_leader(had_converged, true).await?,
            (Action::ReplaceTaskManager { drains }, _) => self.replace_taskmanager(drains).await?,
            (Action::Provider(is_on), _) if is_on != self.cluster.has_provider() => {
                self.cluster.set_provider(is_on);
                self.cluster.restart_members().await?;
            }
            (Action::ScheduleBackups { is_writable }, _) => {
                let directory =
                    if is_writable { self.cluster.dir().join("scheduled") } else { "/dev/null/backups".into() };
                self.cluster.options.insert("jobmanager.backup.dir", directory.display().to_string());
                self.cluster.options.insert("jobmanager.backup.interval", "1 s".to_owned());
                self.desired.backups_fail = !is_writable;
                self.cluster.restart_members().await?;
            }
            (Action::CreateTable(number) | Action::DropTable(number), _) => {
                let exists = matches!(action, Action::CreateTable(_));
                self.tables.get_or_insert_default().set(&self.cluster, number, exists).await?;
                self.has_converged = had_converged;
            }
            (Action::SetState(state), _) => _ = self.set_state(state).await,
            (Action::Outage(is_down), _) => self.output.model().has_outage = is_down,
            _ => self.has_converged = had_converged,
        }
        Ok(())
    }

    async fn deploy(&mut self, change: Change, timeout: Duration) -> Option<DeploymentPlan> {
        let dispatcher = self.cluster.dispatcher();
        let mut from_savepoint = None;
        if matches!(change, Change::FromSavepoint) {
            // No statement restores a savepoint into an existing table.
            self.tables.is_none().then_some(())?;
            let (job, request) = self.savepoint?;
            let status = dispatcher.ask(query::Snapshot(job, request)).await.ok()??.status;
            let SnapshotStatus::Completed { location, .. } = status else { return None };
            from_savepoint = Some(location);
        }
        self.version.apply(change);
        let artifact = match self.version.program.attached_file() {
            Some(rules) => self.cluster.split_artifact(&rules).await,
            None => self.cluster.artifact().await,
        };
        let artifact = artifact.map_err(|error| self.note(error)).ok()?;
        let mut apply = ApplyDeployment::new(NAME, self.version.spec(artifact, timeout));
        apply.from_savepoint = from_savepoint;
        let limit = self.version.has_autoscaler.then_some(AUTOSCALER_LIMIT.max(self.version.parallelism));
        let plan = match self.tables {
            Some(_) => catalog::roll_out(&self.cluster, catalog::materialize(apply.spec)).await,
            None => dispatcher.apply_deployment(apply).await,
        };
        self.changed(plan, limit)
    }

    async fn set_state(&mut self, state: DeploymentState) -> Option<DeploymentPlan> {
        let plan = catalog::roll_out(&self.cluster, sql_catalog::Change::SetState(catalog::name(NAME), state)).await;
        self.changed(plan, None)
    }

    /// Takes the answer to a deploy or a rollback.
    fn changed(&mut self, plan: Result<DeploymentPlan, DeploymentError>, limit: Option<u32>) -> Option<DeploymentPlan> {
        self.note(plan.as_ref().map(|plan| (plan.action, plan.revision)));
        // It may have been stored.
        if matches!(plan, Err(DeploymentError::Unavailable(_))) {
            self.desired.stopped = None;
            self.desired.forget_rescales();
        }
        let plan = plan.ok().filter(|plan| plan.action != DeploymentAction::Unchanged)?;
        self.desired.stopped = None;
        self.desired.parallelism_limit = limit.map(|limit| (plan.revision, limit));
        if plan.action == DeploymentAction::Rescale {
            self.desired.forget_rescales();
        }
        Some(plan)
    }

    async fn rescale(&mut self, job: JobId, wanted: u32) {
        let rescaled = self.cluster.dispatcher().rescale_job(job, RequestId::random(), Parallelism::Job(wanted)).await;
        self.desired.rescaled.insert(job, rescaled.is_ok().then_some(wanted));
        self.note(rescaled);
    }

    /// Returns `None` if the job had ended before.
    async fn snapshot(&mut self, job: JobId, kind: SnapshotKind) -> Option<RequestId> {
        let take = TakeSnapshot { job, request: RequestId::random(), kind, directory: None };
        let requested = self.cluster.dispatcher().request_snapshot(take.clone()).await;
        self.note(&requested);
        (!matches!(requested, Err(RequestSnapshotError::AlreadyEnded { .. }))).then_some(take.request)
    }

    async fn back_up(&self) -> Checked<Backup> {
        let (output, commit) = (self.version.program.output, self.commit());
        let has_deployment = commit.state > 0 || self.status().await.is_some_and(|status| !status.is_deleting);
        Ok(Backup {
            location: self.cluster.back_up().await?,
            output,
            commit,
            has_deployment,
            tables: self.tables.clone(),
        })
    }

    /// Restores the cluster's last backup, or a new one if it has none.
    async fn start_restored(&mut self, is_original_lost: bool) -> Checked<(Cluster, Backup)> {
        let backup = match self.backup.take() {
            Some(backup) => backup,
            None => self.back_up().await?,
        };
        if is_original_lost {
            self.cluster.stop().await;
        }
        let (number, size, options) = (self.clusters_started, self.cluster.size(), self.cluster.options.clone());
        self.clusters_started += 1;
        Ok((Cluster::start(number, size, options, Some(&backup.location), &self.output).await?, backup))
    }

    async fn restore(&mut self, declares_it_lost: bool) -> Checked {
        let (restored, backup) = match self.copy.take() {
            Some(copy) => copy,
            None => self.start_restored(true).await?,
        };
        self.cluster.stop().await;
        self.lost.push(std::mem::replace(&mut self.cluster, restored));
        // The manual says what a restore cannot bring back: checkpoints in the cluster, deployments and stops after the backup.
        let latest = self.commit();
        let is_followed = self.has_external_checkpoints && backup.has_deployment && !latest.is_stop;
        let commit = match backup.output == self.version.program.output {
            true if is_followed => latest,
            false if self.has_external_checkpoints => Commit::default(),
            _ => backup.commit,
        };
        self.version.program.output = backup.output;
        self.output.model().commits.insert(backup.output, commit);
        self.tables = backup.tables;
        self.desired.restored();
        (self.backup, self.savepoint) = (None, None);
        if declares_it_lost {
            self.declare_lost().await;
        }
        Ok(())
    }

    async fn declare_lost(&mut self) {
        for lost in &mut self.lost {
            lost.stop().await;
        }
        if !self.lost.is_empty() {
            self.note(self.cluster.dispatcher().take_over_jobs().await);
        }
    }

    /// Restarts or replaces the leader. Tasks that ran undisturbed before must still run afterwards.
    async fn change_leader(&mut self, had_converged: bool, loses_directory: bool) -> Checked {
        let running = |output: &Output| output.model().running.clone();
        let before: BTreeSet<Task> = running(&self.output);
        match loses_directory {
            true => self.cluster.replace_leader().await?,
            false => self.cluster.restart_member(self.cluster.leader().await?).await?,
        }
        if had_converged && before.first().is_some_and(|task| self.desired.leaves_alone(task.writer.job, &self.output))
        {
            self.converge().await?;
            let after = running(&self.output);
            if after != before {
                return Err(format!("a failover has restarted tasks: {before:?} became {after:?}"));
            }
        }
        Ok(())
    }

    async fn replace_taskmanager(&mut self, drains: bool) -> Checked {
        let Some(name) = self.cluster.taskmanagers.first().map(|oldest| oldest.fake.name) else { return Ok(()) };
        if !self.cluster.has_provider() {
            self.cluster.add_taskmanager(false);
        }
        if drains {
            let (node, deadline) =
                (Node::TaskManager(TaskManagerId(name.to_owned())), Instant::now() + ROLLOUT_TIMEOUT);
            let is_busy = |output: &Output| output.model().running.iter().any(|task| task.taskmanager == name);
            let mut is_drained = false;
            while is_busy(&self.output) && Instant::now() < deadline {
                let group = self.cluster.jobmanager().group();
                is_drained = is_drained || group.instruct(node.clone(), Instruction::Maintenance(true)).await.is_ok();
                self.provide()?;
                sleep(POLL).await;
            }
        }
        self.cluster.taskmanagers.retain(|it| it.fake.name != name);
        Ok(())
    }
}
