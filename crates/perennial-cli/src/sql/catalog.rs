//! Changes of the cluster's catalog, as the shell and the SQL gateway both make them.

use perennial_client::Prepared;
use perennial_rpc::dispatcher::sql::CatalogOutcome;
use perennial_rpc::dispatcher::{DispatcherGateway, ErrorCode, RequestError};
use perennial_types::PlanRequest;
use perennial_types::config::ConfigValue;
use perennial_types::config::options::{STATE_RECOVERY_IGNORE_UNCLAIMED, STATE_RECOVERY_PATH};
use perennial_types::deployment::{DeploymentAction, DeploymentSpec, RevisionOutcome, StateFit};
use perennial_types::sql_catalog::{Change, Entry};

/// Prefixes of the options that `ALTER MATERIALIZED TABLE` does not keep: derived ones, and permissions for one change.
const NOT_KEPT: [&str; 2] = ["pipeline.sql.", "execution.state-recovery."];

pub(super) fn refused(message: impl ToString) -> RequestError {
    RequestError::refused(ErrorCode::Other, message)
}

/// The change that deploys a materialized table with its planned job.
pub(super) fn materialize(mut entry: Box<Entry>, prepared: &Prepared) -> Change {
    let mut spec =
        DeploymentSpec::new(prepared.artifact.digest(), prepared.request.clone(), prepared.plan.graph.clone());
    let PlanRequest { config, .. } = &mut spec.plan;
    // The spec has fields for these, and a statement that differs only in them must not restart the job.
    spec.initial_savepoint = config.remove(STATE_RECOVERY_PATH.key);
    spec.allow_non_restored_state =
        config.remove(STATE_RECOVERY_IGNORE_UNCLAIMED.key).and_then(|it| bool::parse(&it)) == Some(true);
    entry.options.extend(config.clone().into_iter().filter(|(key, _)| !NOT_KEPT.iter().any(|it| key.starts_with(it))));
    spec.table = Some(entry);
    Change::Materialize(Box::new(spec))
}

/// The request to plan a materialized table again, if the leader has refused it because its state needs an older plan.
pub(super) fn older_plan(prepared: &Prepared, response: &Result<CatalogOutcome, RequestError>) -> Option<PlanRequest> {
    let Err(RequestError::Refused { message, .. }) = response else { return None };
    prepared.request_for_older_plan(message)
}

/// The lines that report an accepted change, or `None` while it is rolled out. A rollback is a refusal.
pub(super) async fn report(
    dispatcher: &dyn DispatcherGateway,
    outcome: &CatalogOutcome,
) -> Result<Option<Vec<String>>, RequestError> {
    let (name, plan) = match outcome {
        CatalogOutcome::Rollout(name, plan) => (name, plan),
        CatalogOutcome::Done(jobs) => {
            let remedy =
                "keeps the connection's old options; submit the job again, or upgrade the job with CREATE OR ALTER";
            return Ok(Some(jobs.iter().map(|(job, name)| format!("warning: job {job} ({name}) {remedy}")).collect()));
        }
        _ => return Err(refused("the catalog change was not accepted; try again")),
    };
    let status = dispatcher.deployments().await?.into_iter().find(|it| it.name == *name && !it.is_deleting);
    let is_first = status.as_ref().is_some_and(|status| status.revision.is_none());
    let revision = status.and_then(|status| status.history.into_iter().find(|it| it.number == plan.revision));
    let revision =
        revision.ok_or_else(|| refused(format!("the materialized table `{name}` was dropped in the meantime")))?;
    let (subject, reason) = (format!("revision {} of `{name}`", plan.revision), revision.reason.unwrap_or_default());
    let state = match (revision.outcome, plan.action) {
        (RevisionOutcome::InProgress, _) => return Ok(None),
        (RevisionOutcome::Deployed, DeploymentAction::Unchanged) => "up to date",
        (RevisionOutcome::Deployed, DeploymentAction::Suspend) => "suspended",
        (RevisionOutcome::Deployed, _) => "deployed",
        (RevisionOutcome::RolledBack, _) => return Err(refused(format!("{subject} was rolled back: {reason}"))),
        _ if is_first => {
            let hint = format!(
                "no table was created; correct the statement, or remove the failed attempt with `perennial \
                 deployment delete {name}`"
            );
            return Err(refused(format!("{subject} failed: {reason}\nhint: {hint}")));
        }
        _ => return Err(refused(format!("{subject} failed: {reason}"))),
    };
    let warnings = plan.differences.iter().map(|difference| format!("warning: {difference}"));
    let dropped = plan.operators.iter().filter(|operator| operator.state == StateFit::Dropped);
    let warnings = warnings.chain(dropped.map(|operator| {
        format!(
            "warning: the state of the operator `{}` is \
        dropped",
            operator.uid
        )
    }));
    Ok(Some([format!("{subject} is {state}")].into_iter().chain(warnings).collect()))
}
