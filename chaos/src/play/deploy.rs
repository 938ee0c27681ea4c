//! The `deploy` steps. In a scenario that has one, the verified job is a deployment.

use std::io::Write;

use anyhow::{Context, ensure};
use perennial_types::deployment::RevisionOutcome;
use perennial_types::{JobId, private};
use serde_json::{Value, json};

use super::Play;
use super::commands::json_in;
use crate::evidence::Stop;
use crate::scenario::Change;

/// What the run has asked of its deployment.
#[derive(Debug, Default)]
pub(super) struct Rollout {
    /// Part of the job's name, so that any job can be upgraded.
    version: u64,
    /// The number that the newest revision must have.
    revision: u64,
    /// The version and parallelism that were last deployed.
    deployed: (u64, u32),
    /// What was deployed before that.
    previous: Option<(u64, u32)>,
    /// The job before the last change.
    previous_job: Option<JobId>,
    /// The change whose outcome is not checked yet.
    pending: Option<Change>,
    /// Another fault may have hit tasks since the cluster was last whole, so a good change may fail too.
    pub(super) is_disturbed: bool,
}

impl Play<'_> {
    /// Unique, because several runs may share a cluster.
    fn deployment_name(&self) -> String {
        self.scratch.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Replaces the deployment if there is one, because only a new one starts from `initial-savepoint`.
    pub(super) fn create_deployment(&mut self, savepoint: Option<&str>) -> Result<(), Stop> {
        let name = self.deployment_name();
        let exists = self.journal.now().deployment.replace(name.clone()).is_some();
        if exists {
            self.run(self.perennial().args(["deployment", "delete", &name]))?
                .context("cannot delete the deployment")?;
        }
        let answer = self.apply(None, savepoint)?;
        let deployed = (self.rollout.version, self.load.parallelism);
        self.rollout = Rollout { revision: 1, deployed, previous: None, ..self.rollout };
        let job = answer.get("job").and_then(|job| job.as_str()?.parse().ok());
        let mut now = self.journal.now();
        now.job = Some(job.with_context(|| format!("the response to the deployment has no job ID: {answer}"))?);
        now.seen = None;
        Ok(())
    }

    /// Returns once the leader has accepted the change, so that the next faults hit its rollout.
    pub(super) fn deploy(&mut self, change: Change) -> Result<(), Stop> {
        self.check_rollout()?;
        let is_disturbed = self.rollout.is_disturbed || self.has_damaged_state;
        let text = match change {
            Change::Upgrade => {
                self.rollout.version += 1;
                format!("deploy version {}", self.rollout.version)
            }
            Change::Aborted => {
                self.rollout.version += 1;
                format!("deploy version {} and abort it", self.rollout.version)
            }
            Change::Rollback => {
                let Some(previous) = self.rollout.previous else { return Ok(()) };
                (self.rollout.version, self.load.parallelism) = previous;
                format!("roll back to version {}", self.rollout.version)
            }
            Change::Broken => "deploy a broken version".to_owned(),
            Change::Parallelism(parallelism) => {
                self.load.parallelism = parallelism;
                format!("deploy parallelism {parallelism}")
            }
        };
        self.begin(text, true);
        // Its own change excuses nothing.
        self.rollout.is_disturbed = is_disturbed;
        self.rollout.previous_job = self.journal.now().job;
        if change == Change::Rollback {
            self.run(self.perennial().args(["deployment", "rollback", "-d", &self.deployment_name()]))?
                .map_err(|error| Stop::Failed(format!("`perennial deployment rollback` failed: {error:#}")))?;
        } else {
            self.apply(Some(change), None)?;
        }
        if change == Change::Aborted {
            // It fails if the revision is deployed first, which `check_rollout` accepts.
            _ = self.run(self.perennial().args(["deployment", "abort", &self.deployment_name()]))?;
        }
        if change == Change::Broken || self.rollout.deployed != (self.rollout.version, self.load.parallelism) {
            self.rollout.revision += 1;
            self.rollout.pending = Some(change);
        }
        Ok(())
    }

    fn apply(&mut self, change: Option<Change>, savepoint: Option<&str>) -> Result<Value, Stop> {
        let job = self.plan.job;
        let mut arguments = job.arguments(&self.load, &self.store);
        if change == Some(Change::Broken) {
            // Planning does not parse the store's address, but every verifiable source and sink does when it opens.
            let [_, address] = self.store.arguments();
            arguments.iter_mut().filter(|it| **it == address).for_each(|it| *it = "broken".to_owned());
        }
        let mut options = self.load.job_options();
        options.insert("pipeline.name".to_owned(), format!("{}-{}", job.name(&self.load), self.rollout.version));
        let needs_savepoint = self.armed.as_ref().is_some_and(|point| point.starts_with("deploy-savepoint"));
        let file = json!({
            "name": self.deployment_name(),
            "artifact": std::path::absolute(&job.artifact).context("cannot find the job's \
                executable")?.to_string_lossy(),
            "entry": job.name(&self.load),
            "arguments": arguments,
            "parallelism": self.load.parallelism,
            "options": options,
            "upgrade-mode": needs_savepoint.then_some("savepoint"),
            "initial-savepoint": savepoint,
        });
        let path = self.scratch.join("deployment.yaml");
        private::create(&path).and_then(|mut to| write!(to, "{file:#}")).context("cannot write the job file")?;
        let printed = self.run(self.perennial().args(["deploy", "-o", "json"]).args(change.map(|_| "-d")).arg(path))?;
        let printed = printed.map_err(|error| Stop::Failed(format!("`perennial deploy` failed: {error:#}")))?;
        Ok(json_in(&printed)
            .with_context(|| format!("the output of `perennial deploy` is not valid JSON: {printed}"))?)
    }

    /// Waits for the outcome of the last change. It must be exactly one revision, which is rolled back if it is broken.
    pub(super) fn check_rollout(&mut self) -> Result<(), Stop> {
        let Some(change) = self.rollout.pending.take() else { return Ok(()) };
        let number = self.rollout.revision;
        let last = self.wait(&format!("the outcome of deployment revision {number}"), |play, now| {
            let fresh = now.deployment_status.as_ref().filter(|(asked, _)| *asked > play.changed);
            let (_, status) = fresh.context("no leading JobManager responds")?;
            let last = status.history.last().context("the deployment has no revision")?;
            ensure!(
                last.outcome != RevisionOutcome::InProgress,
                "its rollout is still in progress{}",
                status.phase.map(|phase| format!(" (in the rollout step `{phase:?}`)")).unwrap_or_default()
            );
            Ok(last.clone())
        })?;
        if last.outcome == RevisionOutcome::Deployed {
            let deployed = (self.rollout.version, self.load.parallelism);
            self.rollout.previous = Some(std::mem::replace(&mut self.rollout.deployed, deployed));
            if change == Change::Upgrade && self.journal.now().job == self.rollout.previous_job {
                return Err(Stop::Failed(format!(
                    "revision {number} is deployed, but the job of the previous revision \
                    still runs"
                )));
            }
        }
        let expected = if change == Change::Broken { RevisionOutcome::RolledBack } else { RevisionOutcome::Deployed };
        let is_excused =
            (self.rollout.is_disturbed || change == Change::Aborted) && last.outcome != RevisionOutcome::Deployed;
        if last.number == number && (last.outcome == expected || is_excused) {
            return Ok(());
        }
        let reason = last.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        Err(Stop::Failed(format!(
            "expected revision {number} to be {expected}, but revision {} is {}{reason}",
            last.number, last.outcome
        )))
    }
}
