//! Which sinks have to commit their output before a deployment's job ends, and how a deletion or a cancellation ends a job.

use std::time::Duration;

use perennial_types::deployment::record::Version;
use perennial_types::deployment::{DeploymentState, UpgradeMode};
use perennial_types::layout::{Definition, DefinitionPart};
use perennial_types::{JobId, JobStatus, OperatorInfo, RequestId};

use super::{JobState, Observed, RequestState, Step};

/// How long a deletion or a cancellation waits for the sinks. It is below the default of `client.timeout`, so that the command
/// succeeds either way.
pub const FINAL_COMMIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a version starts from the latest state.
pub(super) fn continues_state(version: &Version) -> bool {
    version.savepoint.is_none() && version.spec.upgrade_mode != UpgradeMode::Stateless
}

/// The uids of those `sinks` whose transactions `target` does not restore and commit at once.
pub(super) fn unrestored_sinks<'a>(sinks: &'a [OperatorInfo], target: &Version) -> Vec<&'a str> {
    let is_restored = |old: &OperatorInfo| successor(old, target).is_some_and(|new| has_same_output(old, new));
    sinks.iter().filter(|sink| !is_restored(sink)).map(|sink| sink.uid.as_str()).collect()
}

/// The sink of `target` that gets the transactions of `sink` at once.
pub(super) fn successor<'a>(sink: &OperatorInfo, target: &'a Version) -> Option<&'a OperatorInfo> {
    let restores = target.spec.state == DeploymentState::Running && continues_state(target);
    let mut operators = target.spec.graph.vertices.iter().flat_map(|vertex| &vertex.operators);
    operators.find(|new| restores && new.id == sink.id && new.has_transactions())
}

/// A SQL sink keeps its uid when its table gets another path, topic or server.
fn has_same_output(old: &OperatorInfo, new: &OperatorInfo) -> bool {
    let Some((old, new)) = old.definition().zip(new.definition()) else { return true };
    let is_option = |name: &str| matches!(DefinitionPart::decode(name), DefinitionPart::TableOption(_));
    let options = |it: &Definition| Vec::from_iter(it.parts.clone().into_iter().filter(|(name, _)| is_option(name)));
    options(&old) == options(&new) && (old.table.is_none() || old.table == new.table)
}

/// The warning about a checkpoint whose output these sinks may not have committed.
pub fn uncommitted_output(sinks: &[impl AsRef<str>], checkpoint: &str) -> String {
    let sinks = Vec::from_iter(sinks.iter().map(|uid| format!("`{}`", uid.as_ref()))).join(", ");
    format!(
        "the job has ended without a final commit, so output of {sinks} may be missing. The checkpoint {checkpoint} \
         is retained: to commit that output, start the old job or query from it, and end it with `perennial stop`"
    )
}

/// The id of the request with which a deletion stops a job. A deletion has no rollout that could store one.
pub fn deletion_request(job: JobId) -> RequestId {
    RequestId::from_bytes(*job.as_bytes())
}

/// The next step for the live job of a deployment that is being deleted.
pub(super) fn end_deleted_job(job: &JobState, observed: &Observed) -> Step {
    let waited = Duration::from_millis(observed.requested_ms.map_or(0, |since| observed.now_ms.abs_diff(since)));
    match observed.request {
        RequestState::Absent if job.status == JobStatus::Running && !observed.pending_sinks.is_empty() => {
            Step::Stop { job: job.id, request: deletion_request(job.id), successor: None }
        }
        _ if awaits_final_commit(job.status, &observed.request, waited) => Step::Wait,
        _ => Step::Cancel { job: job.id, successor: None },
    }
}

/// Whether a job that has to end may still commit the final checkpoint that was requested `waited` ago. Otherwise it is cancelled, and
/// retains its last checkpoint.
pub fn awaits_final_commit(status: JobStatus, request: &RequestState, waited: Duration) -> bool {
    let can_commit = match request {
        RequestState::Pending => status == JobStatus::Running,
        // The job restarts until its sinks have committed.
        RequestState::Completed(_) => true,
        _ => false,
    };
    can_commit && waited < FINAL_COMMIT_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_final_commit_is_awaited_while_it_can_succeed_and_only_until_its_deadline() {
        let (running, restarting, soon) = (JobStatus::Running, JobStatus::Restarting, Duration::from_secs(1));
        for (status, request, waited, expected) in [
            (running, RequestState::Pending, soon, true),
            (restarting, RequestState::Completed(None), soon, true),
            (restarting, RequestState::Pending, soon, false),
            (running, RequestState::Failed(String::new()), soon, false),
            (running, RequestState::Pending, FINAL_COMMIT_TIMEOUT, false),
            (restarting, RequestState::Completed(None), FINAL_COMMIT_TIMEOUT, false),
        ] {
            assert_eq!(awaits_final_commit(status, &request, waited), expected, "{status} {request:?} {waited:?}");
        }
    }
}
