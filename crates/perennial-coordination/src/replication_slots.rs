//! Who may read a PostgreSQL replication slot. A slot has one position: a second reader releases the log that its owner needs to resume.

use perennial_types::{JobId, ReplicationSlot};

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
}
