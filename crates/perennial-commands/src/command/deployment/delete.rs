//! `perennial deployment delete`. The leader leaves retained checkpoints to the user, so `--delete-state` disposes of them afterwards.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use perennial_client::query::RetainedSnapshot;
use perennial_client::{Client, DispatcherGateway, DisposeSavepointError};
use perennial_rpc::dispatcher::request::{DropSlots, SendRequest};
use perennial_types::deployment::{DeploymentStatus, Revision, RevisionOutcome};
use perennial_types::{JobId, ReplicationSlot, Warning, WarningKind};

use super::{POLL, find};
use crate::failure::{Exit, Failure};
use crate::output;

const DISPOSE_HINT: &str =
    "`perennial savepoint list` shows the retained checkpoints, and `perennial savepoint -d LOCATION` deletes one";

pub(super) async fn run(
    client: &Client,
    name: &str,
    timeout: Duration,
    deletes_state: bool,
    drops_slots: bool,
) -> Result<(), Failure> {
    let mut slots = Vec::new();
    let mut result = match deletes_state {
        true => with_state(client, name, timeout, &mut slots).await,
        false => keeping_state(client, name, timeout, &mut slots).await,
    };
    if drops_slots && result.is_ok() {
        result = drop_slots(client, name, &mut slots).await;
    }
    slots.iter().for_each(|slot| WarningKind::NextStep.warning(slot.drop_advice()).print());
    result
}

/// Leaves in `slots` those that still exist.
async fn drop_slots(client: &Client, name: &str, slots: &mut Vec<ReplicationSlot>) -> Result<(), Failure> {
    if slots.is_empty() {
        WarningKind::NoEffect
            .warning(format!(
                "{name} owns no replication slot, so none was dropped; jobs built with 0.1.4 declare none"
            ))
            .print();
        return Ok(());
    }
    let failed = |cause: String| Failure::new(Exit::Failed, anyhow!("replication slots of {name} are left: {cause}"));
    let gone = client.request(DropSlots(name.to_owned(), slots.clone())).await.map_err(|it| failed(it.to_string()))?;
    slots.retain(|slot| !slot.is_among(&gone));
    gone.iter().try_for_each(|slot| output::line(format_args!("Dropped replication slot {slot}")))?;
    if slots.is_empty() { Ok(()) } else { Err(failed("none of its stored versions connects to them".to_owned())) }
}

async fn keeping_state(
    client: &Client,
    name: &str,
    timeout: Duration,
    slots: &mut Vec<ReplicationSlot>,
) -> Result<(), Failure> {
    if !client.retained_snapshots().await?.outlive_deployments {
        let error =
            anyhow!("a JobManager runs a release before 0.1.5, which would delete the deployment's checkpoints");
        return Err(Failure::new(Exit::Refused, error).hint("nothing was changed; upgrade the JobManagers first"));
    }
    let jobs = remove(client, name, timeout, slots).await?;
    // The deletion has succeeded, even if the list is unavailable.
    let listed = client.retained_snapshots().await;
    let listed = listed.inspect_err(|error| {
        WarningKind::Unavailable.warning(format!("cannot list the retained checkpoints: {error}")).print()
    });
    let snapshots = listed.unwrap_or_default().snapshots;
    uncommitted_output(&jobs, &snapshots).iter().for_each(Warning::print);
    let kept = checkpoints_of(&jobs, snapshots);
    kept.iter().try_for_each(|location| output::line(format_args!("Kept checkpoint {location}")))?;
    if !kept.is_empty() {
        eprintln!("hint: {DISPOSE_HINT}");
    }
    Ok(())
}

async fn with_state(
    client: &Client,
    name: &str,
    timeout: Duration,
    slots: &mut Vec<ReplicationSlot>,
) -> Result<(), Failure> {
    let jobs = remove(client, name, timeout, slots).await?;
    let retained = client.retained_snapshots().await?;
    let mut problems = retained.problems;
    // The flag is about state. Output goes only when the user names its checkpoint.
    problems.extend(uncommitted_output(&jobs, &retained.snapshots).iter().map(|it| it.text().to_owned()));
    let committed = retained.snapshots.into_iter().filter(|it| it.uncommitted_sinks.is_empty()).collect();
    for location in checkpoints_of(&jobs, committed) {
        match client.dispose_savepoint(location.clone()).await {
            Ok(()) | Err(DisposeSavepointError::Missing { .. }) => {
                output::line(format_args!("Deleted checkpoint {location}"))?;
            }
            Err(DisposeSavepointError::Refused { reason }) => problems.push(reason),
            Err(DisposeSavepointError::Unavailable(error)) => return Err(Failure::from(error).hint(DISPOSE_HINT)),
        }
    }
    if problems.is_empty() {
        return Ok(());
    }
    let error = anyhow!("checkpoints of the deployment {name} may be left: {}", problems.join("; "));
    Err(Failure::new(Exit::Failed, error).hint(DISPOSE_HINT))
}

/// Deletes a deployment, waits until it is gone, and returns its jobs. Sets the `slots` that it leaves, also if the wait fails.
async fn remove(
    client: &Client,
    name: &str,
    timeout: Duration,
    slots: &mut Vec<ReplicationSlot>,
) -> Result<BTreeSet<JobId>, Failure> {
    // The response to a retried deletion cannot tell whether the deployment existed.
    let status = find(client, name).await?;
    let others = client.deployments().await?.into_iter().filter(|other| other.name != name);
    let left = left_slots(&status, others.flat_map(|other| other.replication_slots).collect());
    let mut jobs: BTreeSet<JobId> = jobs_of(status).collect();
    client.delete_deployment(name.to_owned()).await?;
    *slots = left;
    let start = Instant::now();
    while let Some(status) = client.deployments().await?.into_iter().find(|it| it.name == name && it.is_deleting) {
        if start.elapsed() > timeout {
            let error = anyhow!("the job of deployment {name} has not ended yet");
            return Err(Failure::new(Exit::TimedOut, error)
                .hint("the deletion continues in the background, and keeps the retained checkpoints"));
        }
        jobs.extend(jobs_of(status));
        tokio::time::sleep(POLL).await;
    }
    output::line(format_args!("Deleted deployment {name}."))?;
    Ok(jobs)
}

/// The slots that any revision of a deployment may have created, except those that others have `taken`.
fn left_slots(status: &DeploymentStatus, mut taken: Vec<ReplicationSlot>) -> Vec<ReplicationSlot> {
    let count = taken.len();
    for slot in status.replication_slots.iter().chain(status.history.iter().flat_map(|it| &it.added_slots)) {
        if !slot.is_among(&taken) {
            taken.push(slot.clone());
        }
    }
    taken.split_off(count)
}

/// A warning for each slot that a revision may have created before it failed.
pub fn slots_of_failure(revision: &Revision) -> Vec<Warning> {
    let has_failed = matches!(revision.outcome, RevisionOutcome::Failed | RevisionOutcome::RolledBack);
    let slots = revision.added_slots.iter().filter(|_| has_failed);
    slots
        .map(|slot| {
            WarningKind::NextStep
                .warning(format!("if the failed job has created it and could not drop it, {}", slot.drop_advice()))
        })
        .collect()
}

/// A warning for each checkpoint of these jobs whose output may not be committed.
pub fn uncommitted_output(jobs: &BTreeSet<JobId>, snapshots: &[RetainedSnapshot]) -> Vec<Warning> {
    let pending = snapshots.iter().filter(|it| jobs.contains(&it.job) && !it.uncommitted_sinks.is_empty());
    pending
        .map(|it| perennial_coordination::deployment::uncommitted_output(&it.uncommitted_sinks, &it.location))
        .map(|text| WarningKind::NextStep.warning(text))
        .collect()
}

/// All jobs of a deployment. Only the history names those that an older release has replaced.
pub fn jobs_of(status: DeploymentStatus) -> impl Iterator<Item = JobId> {
    status.history.into_iter().filter_map(|revision| revision.job).chain(status.earlier_jobs).chain(status.job)
}

fn checkpoints_of(jobs: &BTreeSet<JobId>, snapshots: Vec<RetainedSnapshot>) -> Vec<String> {
    snapshots.into_iter().filter(|it| !it.is_savepoint && jobs.contains(&it.job)).map(|it| it.location).collect()
}
