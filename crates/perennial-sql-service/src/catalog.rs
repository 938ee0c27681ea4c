//! What the executor asks of the cluster's catalog and jobs, and how it reports their changes.

use std::collections::BTreeSet;
use std::time::Duration;

use perennial_client::Prepared;
use perennial_client::tables::Observed;
use perennial_commands::args::Format;
use perennial_commands::sql::{jobs_of, slots_of_failure, uncommitted_output};
use perennial_commands::{Failure, output};
use perennial_rpc::dispatcher::request::{self, SendRequest};
use perennial_rpc::dispatcher::sql::CatalogOutcome;
use perennial_rpc::dispatcher::{Ask, DispatcherGateway, ErrorCode, RequestError, query};
use perennial_sql_planner::session::Rows;
use perennial_types::config::options::{STATE_RECOVERY_IGNORE_UNCLAIMED, STATE_RECOVERY_PATH};
use perennial_types::deployment::{
    DeploymentAction, DeploymentSpec, DeploymentStatus, Revision, RevisionOutcome, StateFit,
};
use perennial_types::sql_catalog::{Catalog, Change, Entry, Kind, Name};
use perennial_types::{Configuration, JobId, Warning, WarningKind, format_duration};
use tokio::time::{Instant, sleep};

use crate::statement::restore_of;
use crate::with_options;

/// Prefixes of the options that `ALTER MATERIALIZED TABLE` does not keep: derived ones, and permissions for one change.
const NOT_KEPT: [&str; 2] = ["pipeline.sql.", "execution.state-recovery."];

/// How long `DROP` waits for the table's job: longer than the leader waits for its sinks.
const DROP_TIMEOUT: Duration = Duration::from_secs(45);
const DROP_INTERVAL: Duration = Duration::from_millis(50);

const NOT_ENDED: &str =
    "its job may not have ended yet; if it cannot commit its output, `perennial savepoint list` shows its checkpoint";

const PARTIAL_CASCADE: &str = "hint: the tables that were not rebuilt keep the old rows of their inputs, and differ from their \
    queries until you rebuild them. SHOW CREATE MATERIALIZED TABLE names the new outputs of the others";

pub(crate) fn refused(message: impl ToString) -> RequestError {
    RequestError::refused(ErrorCode::Other, message)
}

/// The spec that deploys a materialized table with its planned job.
pub(crate) fn table_spec(mut entry: Box<Entry>, prepared: &Prepared) -> Result<Box<DeploymentSpec>, Failure> {
    let mut spec =
        DeploymentSpec::new(prepared.artifact.digest(), prepared.request.clone(), prepared.plan.graph.clone());
    let config = with_options(Configuration::new(), &spec.plan.config);
    spec.initial_savepoint = restore_of(&config)?.map(|restore| restore.path);
    spec.allow_non_restored_state = config.get(&STATE_RECOVERY_IGNORE_UNCLAIMED);
    // A statement that differs only in these two must not restart the job.
    let config = &mut spec.plan.config;
    config.retain(|key, _| key != STATE_RECOVERY_PATH.key && key != STATE_RECOVERY_IGNORE_UNCLAIMED.key);
    entry.options.extend(config.clone().into_iter().filter(|(key, _)| !NOT_KEPT.iter().any(|it| key.starts_with(it))));
    spec.table = Some(entry);
    Ok(Box::new(spec))
}

/// The lines that report an accepted change, or `None` while it is rolled out. A rollback is a refusal.
pub async fn report(
    dispatcher: &dyn DispatcherGateway,
    outcome: &CatalogOutcome,
) -> Result<Option<Vec<String>>, RequestError> {
    let (name, plan) = match outcome {
        CatalogOutcome::Rollout(name, plan) => (name, plan),
        CatalogOutcome::Done(jobs) => {
            let remedy =
                "keeps the connection's old options; submit the job again, or upgrade the job with CREATE OR ALTER";
            let warnings =
                jobs.iter().map(|(job, name)| WarningKind::NextStep.warning(format!("job {job} ({name}) {remedy}")));
            return Ok(Some(warnings.map(|warning| warning.to_string()).collect()));
        }
        _ => return Err(refused("the catalog change was not accepted; try again")),
    };
    let deployments = dispatcher.deployments().await?;
    let status = deployments.iter().find(|it| it.name == *name && !it.is_deleting);
    let revision = status.and_then(|status| status.history.iter().find(|it| it.number == plan.revision));
    let (status, revision) = status
        .zip(revision)
        .ok_or_else(|| refused(format!("the materialized table `{name}` was dropped in the meantime")))?;
    // A cascade has a revision with the same request in each of its tables.
    let others = deployments.iter().filter(|other| other.name != *name && plan.action != DeploymentAction::Unchanged);
    let others =
        others.filter_map(|other| Some((other, other.history.iter().find(|it| it.request == revision.request)?)));
    let revisions = Vec::from_iter([(status, revision)].into_iter().chain(others));
    if revisions.iter().any(|(_, revision)| revision.outcome == RevisionOutcome::InProgress) {
        return Ok(None);
    }
    let results = Vec::from_iter(revisions.iter().map(|(status, revision)| describe(status, revision, plan.action)));
    let mut lines = Vec::from_iter(results.iter().map(|(Ok(line) | Err(line))| line.clone()));
    if results.iter().any(Result::is_err) {
        if revisions.len() > 1 && revisions.iter().any(|(_, revision)| revision.outcome == RevisionOutcome::Deployed) {
            lines.push(PARTIAL_CASCADE.to_owned());
        }
        let slots = revisions.iter().flat_map(|(_, revision)| slots_of_failure(revision));
        lines.extend(slots.map(|warning| warning.to_string()));
        return Err(refused(lines.join("\n")));
    }
    let uncommitted = revisions.iter().flat_map(|(_, revision)| &revision.uncommitted_output);
    lines.extend(uncommitted.map(|text| WarningKind::NextStep.warning(text).to_string()));
    // The user has accepted these, or the leader would have refused the change.
    lines.extend(plan.differences.iter().map(|difference| format!("note: {difference}")));
    let dropped = plan.operators.iter().filter(|operator| operator.state == StateFit::Dropped);
    lines.extend(dropped.map(|operator| format!("note: the state of the operator `{}` is dropped", operator.uid)));
    Ok(Some(lines))
}

/// The line that reports the success or the failure of a revision that has ended.
fn describe(status: &DeploymentStatus, revision: &Revision, action: DeploymentAction) -> Result<String, String> {
    let (name, reason) = (&status.name, revision.reason.as_deref().unwrap_or_default());
    let subject = format!("revision {} of `{name}`", revision.number);
    match (revision.outcome, action) {
        (RevisionOutcome::Deployed, DeploymentAction::Unchanged) => Ok(format!("{subject} is up to date")),
        (RevisionOutcome::Deployed, DeploymentAction::Suspend) => Ok(format!("{subject} is suspended")),
        (RevisionOutcome::Deployed, _) if reason.is_empty() => Ok(format!("{subject} is deployed")),
        (RevisionOutcome::Deployed, _) => Err(format!(
            "{subject} is deployed, but its rebuilt rows may not be committed: {reason}\nhint: fix the cause, \
             and then RESUME the table or rebuild it again"
        )),
        (RevisionOutcome::RolledBack, _) => Err(format!("{subject} was rolled back: {reason}")),
        _ if status.revision.is_none() => Err(format!(
            "{subject} failed: {reason}\nhint: no table was created; correct the statement, or remove the failed attempt \
             with `perennial deployment delete {name}`"
        )),
        _ => Err(format!("{subject} failed: {reason}")),
    }
}

/// A materialized table that is about to be dropped.
pub(crate) struct Dropping {
    name: String,
    jobs: BTreeSet<JobId>,
}

impl Dropping {
    /// To be called before the change is sent: afterwards the table's jobs may not be listed any more.
    pub(crate) async fn of(dispatcher: &dyn DispatcherGateway, change: &Change) -> Result<Option<Self>, RequestError> {
        let Change::Drop(name @ Name::Relation(..)) = change else { return Ok(None) };
        let catalog = dispatcher.request(request::MaskedCatalog).await?;
        if catalog.entry(name).is_none_or(|entry| entry.kind != Kind::MaterializedTable) {
            return Ok(None);
        }
        let name = name.to_string();
        let status = dispatcher.deployments().await?.into_iter().find(|it| it.name == name);
        Ok(status.map(|status| Self { name, jobs: jobs_of(status).collect() }))
    }

    /// Waits until the job has ended, and returns the warnings about its output. The table is dropped whatever fails here.
    pub(crate) async fn warnings(mut self, dispatcher: &dyn DispatcherGateway) -> Vec<Warning> {
        let (name, deadline) = (self.name.clone(), Instant::now() + DROP_TIMEOUT);
        let ended = async {
            while let Some(status) =
                dispatcher.deployments().await?.into_iter().find(|it| it.name == name && it.is_deleting)
            {
                self.jobs.extend(jobs_of(status));
                sleep(DROP_INTERVAL).await;
            }
            dispatcher.retained_snapshots().await
        };
        let warnings = match tokio::time::timeout_at(deadline, ended).await {
            Ok(Ok(retained)) => uncommitted_output(&self.jobs, &retained.snapshots),
            _ => vec![WarningKind::NextStep.warning(NOT_ENDED)],
        };
        warnings.iter().map(|it| it.kind().warning(format!("`{name}` is dropped, but {}", it.text()))).collect()
    }
}

/// The result of `SHOW JOBS`.
pub(crate) async fn job_rows(dispatcher: &dyn DispatcherGateway, format: Format) -> Result<Rows, RequestError> {
    let mut jobs = dispatcher.ask(query::Jobs).await?;
    jobs.sort_by_key(|job| job.start_ms);
    let date = if format == Format::Json { output::flink_date } else { output::date };
    let rows = jobs
        .into_iter()
        .map(|job| [job.job.to_string(), job.name, job.status.to_string(), date(job.start_ms) + " UTC"]);
    Ok(Rows::new(["job id", "job name", "status", "start time"], rows))
}

/// The result of `SHOW MATERIALIZED TABLES`.
pub(crate) async fn table_rows(dispatcher: &dyn DispatcherGateway, names: &[Name]) -> Result<Rows, RequestError> {
    // A session without the cluster's catalog has no such tables, and needs no cluster.
    let (catalog, deployments, jobs, activity) = if names.is_empty() {
        <(Catalog, _, _, _)>::default()
    } else {
        let catalog = dispatcher.request(request::MaskedCatalog).await?;
        (
            catalog,
            dispatcher.deployments().await?,
            dispatcher.ask(query::Jobs).await?,
            dispatcher.ask(query::Activity).await?,
        )
    };
    let observed =
        Observed { deployments: &deployments, jobs: &jobs, activity: &activity, now_ms: perennial_base::unix_ms() };
    let row = |name: &Name| {
        let (Name::Relation(_, own), status) = (name, observed.status(&catalog, catalog.entry(name)?)) else {
            return None;
        };
        let freshness = status.freshness.map(|age| format_duration(Duration::from_secs(age.as_secs())));
        let (error, readers, outdated) =
            (status.last_error, status.readers.join(", "), status.outdated_inputs.join(", "));
        Some([own.clone(), status.status, freshness.unwrap_or_default(), error.unwrap_or_default(), readers, outdated])
    };
    let header = ["materialized table name", "status", "freshness", "last error", "readers", "changed inputs"];
    Ok(Rows::new(header, names.iter().filter_map(row)))
}
