//! Who led while a job lived.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use perennial_types::{JobManagerId, LeaderEpoch};
use serde::{Deserialize, Serialize};

use crate::dispatcher::LeadershipSummary;

/// The beginning of a leadership.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderChange {
    /// Which leadership.
    pub epoch: LeaderEpoch,
    /// When it began, in milliseconds of the Unix epoch.
    pub at_ms: u64,
    /// Name of the member that leads; its number if it is a member no more.
    pub leader: String,
}

impl LeaderChange {
    /// Those in this time, the oldest first.
    pub fn during(
        time: &RangeInclusive<u64>,
        all: &[LeadershipSummary],
        names: &BTreeMap<JobManagerId, String>,
    ) -> Vec<Self> {
        let mut changes: Vec<Self> = all
            .iter()
            .filter(|one| time.contains(&one.at_ms))
            .map(|one| Self {
                epoch: one.epoch,
                at_ms: one.at_ms,
                leader: names.get(&one.leader).cloned().unwrap_or_else(|| format!("#{}", one.leader.0)),
            })
            .collect();
        changes.sort_by_key(|one| one.epoch);
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_leaders_of_its_life_concern_a_job() {
        let leader = |epoch, at_ms| LeadershipSummary {
            epoch: LeaderEpoch(epoch),
            leader: JobManagerId(1),
            at_ms,
            take_over: None,
        };
        let all = [leader(3, 30), leader(2, 20), leader(1, 10)];
        let epochs = |time| {
            let changes = LeaderChange::during(&time, &all, &BTreeMap::new());
            changes.iter().map(|one| one.epoch.0).collect::<Vec<_>>()
        };
        assert_eq!(epochs(15..=u64::MAX), [2, 3]);
        assert_eq!(epochs(5..=25), [1, 2]);
    }
}
