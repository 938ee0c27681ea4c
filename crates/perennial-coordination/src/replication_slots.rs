//! Who may read a PostgreSQL replication slot. A slot has one position: a second reader releases the log that its owner needs to resume.

use std::time::Duration;

use perennial_types::{JobId, ReplicationSlot, format_duration};

/// What needs a slot to stay where it is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Owner {
    /// The deployment of this name, whether or not its job runs.
    Deployment(String),
    /// A job that has not ended.
    Job(JobId),
}

/// A slot that a job may not take.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the replication slot {slot} belongs to {}", match owner {
    Owner::Deployment(name) => format!(
        "the deployment {name}, which could not resume after another reader; choose another slot name, or delete that \
         deployment first"
    ),
    Owner::Job(job) => format!("the job {job}; choose another slot name, or stop that job first"),
})]
pub struct Owned {
    slot: ReplicationSlot,
    owner: Owner,
}

/// Refuses a job that would start to read a slot of one of the `owners`.
pub fn check_free(wanted: &[ReplicationSlot], owners: &[(Owner, Vec<ReplicationSlot>)]) -> Result<(), Owned> {
    let taken = owners.iter().find_map(|(owner, slots)| Some((owner, wanted.iter().find(|it| it.is_among(slots))?)));
    taken.map_or(Ok(()), |(owner, slot)| Err(Owned { slot: slot.clone(), owner: owner.clone() }))
}

/// The `slots` that are not among the `others`.
pub fn difference(slots: &[ReplicationSlot], others: &[ReplicationSlot]) -> Vec<ReplicationSlot> {
    slots.iter().filter(|slot| !slot.is_among(others)).cloned().collect()
}

/// The `slots` of one version that another version does not need, so that a user may be told to drop them. An equal name counts as the
/// same slot, because a server's address may change. A version without any may have been built before jobs declared their slots.
pub fn unneeded(slots: &[ReplicationSlot], other_version: &[ReplicationSlot]) -> Vec<ReplicationSlot> {
    let is_needed =
        |slot: &ReplicationSlot| other_version.is_empty() || other_version.iter().any(|it| it.name == slot.name);
    slots.iter().filter(|slot| !is_needed(slot)).cloned().collect()
}

/// A checkpoint whose log a slot has released, if the job has continued after it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "its checkpoint is older than the {} for which the replication slot {slot} retains the log of a running job; store \
     checkpoints outside the cluster, or raise 'scan.lsn-commit.checkpoints-num-delay'",
    format_duration(*retention)
)]
pub struct Expired {
    slot: ReplicationSlot,
    retention: Duration,
}

/// Checks a checkpoint of this `age` against the slots of a job that takes one in each `interval`.
pub fn check_retained(slots: &[ReplicationSlot], interval: Duration, age: Duration) -> Result<(), Expired> {
    let Some(slot) = slots.iter().filter(|slot| !slot.is_replaceable).min_by_key(|slot| slot.commit_delay) else {
        return Ok(());
    };
    let retention = interval.saturating_mul(u32::try_from(slot.commit_delay).unwrap_or(u32::MAX).saturating_add(1));
    if age < retention { Ok(()) } else { Err(Expired { slot: slot.clone(), retention }) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slot(name: &str, servers: &str, commit_delay: u64) -> ReplicationSlot {
        ReplicationSlot::new(name, servers.split(',').map(str::to_owned).collect(), commit_delay)
    }

    #[test]
    fn a_slot_is_owned_on_each_of_its_servers() {
        let owners = [(Owner::Deployment("orders".to_owned()), vec![slot("shop", "a:5432,b:5432", 3)])];
        for (wanted, is_free) in [
            (slot("shop", "B:5432", 9), false),
            (slot("shop", "a:5433", 3), true),
            (slot("other", "a:5432,b:5432", 3), true),
        ] {
            assert_eq!(check_free(std::slice::from_ref(&wanted), &owners).is_ok(), is_free, "{wanted}");
        }
    }

    #[test]
    fn a_slot_stays_needed_after_a_change_of_address_and_by_a_version_that_declares_none() {
        let old = [slot("shop", "a:5432", 3), slot("stock", "a:5432", 3)];
        assert_eq!(unneeded(&old, &[slot("shop", "b:5432", 3)]), old[1..]);
        assert_eq!(unneeded(&old, &[]), []);
    }

    #[test]
    fn a_checkpoint_expires_with_the_shortest_commit_delay() {
        let slots = [slot("long", "a:5432", u64::MAX), slot("short", "a:5432", 3)];
        let is_retained = |slots, age| check_retained(slots, Duration::from_secs(10), Duration::from_secs(age)).is_ok();
        assert!(is_retained(&slots, 39) && !is_retained(&slots, 40));
        assert!(is_retained(&slots[..1], 1_000_000) && is_retained(&[], 1_000_000));
        let mut replaceable = slots.clone();
        replaceable[1].is_replaceable = true;
        assert!(is_retained(&replaceable, 1_000_000));
    }
}
