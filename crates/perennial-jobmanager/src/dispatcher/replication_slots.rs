//! Finds the owners of replication slots in the metadata. The rules are in `perennial_coordination::replication_slots`.

use perennial_coordination::replication_slots::{Owned, Owner, check_free};
use perennial_meta::{ReadError, StateReader};
use perennial_types::ReplicationSlot;

/// Checks the slots that a job starts to read without a savepoint. `deployment` is the name of its own, if it has one.
///
/// Two concurrent submissions can both pass. Their sources then find each other's lock in the database.
pub(crate) fn check_slots_are_free(
    state: &StateReader,
    wanted: &[ReplicationSlot],
    deployment: Option<&str>,
) -> Result<Result<(), Owned>, ReadError> {
    if wanted.is_empty() {
        return Ok(Ok(()));
    }
    let deployments = state.deployments()?;
    let others = deployments.iter().filter(|known| !known.is_deleting && Some(known.name.as_str()) != deployment);
    let mut owners =
        Vec::from_iter(others.map(|known| (Owner::Deployment(known.name.clone()), known.replication_slots())));
    for head in state.job_heads()? {
        if !head.desired.ends(head.status) && deployments.iter().all(|known| known.job != Some(head.job)) {
            owners.extend(state.job(head.job)?.map(|it| (Owner::Job(it.job), it.graph.replication_slots())));
        }
    }
    Ok(check_free(wanted, &owners))
}
