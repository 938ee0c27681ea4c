//! Which slots of a job move to other TaskManagers, so that it avoids the faults that it has met.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use perennial_types::TaskManagerId;

/// Something that would make tasks fail again if they restarted in the same slots.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fault {
    /// The executors on these two TaskManagers cannot exchange data.
    Link(TaskManagerId, TaskManagerId),
    /// This TaskManager is unfit, its disk is full, or it could not start the job's executor.
    TaskManager(TaskManagerId),
}

impl Fault {
    /// Whether it affects a job that runs on the TaskManagers for which `is_used` holds.
    pub fn affects(&self, is_used: impl Fn(&TaskManagerId) -> bool) -> bool {
        match self {
            Self::Link(one, other) => is_used(one) && is_used(other),
            Self::TaskManager(one) => is_used(one),
        }
    }
}

/// Numbers of slots, by TaskManager.
pub(super) type Counts<'a> = BTreeMap<&'a TaskManagerId, u32>;

/// The TaskManagers that a job may use, or `None` if no set without a fault has enough slots. It holds `held`, and `free` are free.
///
/// The best set is a maximum-weight independent set. Faults are few, so a greedy search from each end of a broken link is enough. Of
/// its results the one that keeps most slots is taken: those tasks restore from local state. But a TaskManager with several broken
/// links is probably isolated, and trying it with each of the others would use up the job's restart attempts.
pub(super) fn usable<'a>(
    held: &Counts<'a>,
    free: &Counts<'a>,
    faults: &[Fault],
) -> Option<BTreeSet<&'a TaskManagerId>> {
    avoiding(held, free, faults).or_else(|| {
        // A TaskManager that offers slots again may have recovered, which is better than a fault that the job has just met.
        let is_current = |fault: &&Fault| !matches!(fault, Fault::TaskManager(name) if !held.contains_key(name));
        avoiding(held, free, &faults.iter().filter(is_current).cloned().collect::<Vec<_>>())
    })
}

fn avoiding<'a>(held: &Counts<'a>, free: &Counts<'a>, faults: &[Fault]) -> Option<BTreeSet<&'a TaskManagerId>> {
    let count = |counts: &Counts<'_>, name: &TaskManagerId| counts.get(name).copied().unwrap_or(0);
    let total =
        |counts: &Counts<'_>, set: &BTreeSet<&TaskManagerId>| set.iter().map(|name| count(counts, name)).sum::<u32>();
    let all: BTreeSet<&TaskManagerId> = held.keys().chain(free.keys()).copied().collect();
    let mut order: Vec<&TaskManagerId> = all.into_iter().collect();
    order.sort_by_key(|name| Reverse((count(held, name), count(free, name))));
    let broken_links = |name: &TaskManagerId| {
        faults.iter().filter(|fault| matches!(fault, Fault::Link(one, other) if one == name || other == name)).count()
    };
    let greedy = |first: Option<&'a TaskManagerId>| {
        let mut set = BTreeSet::new();
        for name in first.into_iter().chain(order.iter().copied()) {
            if !faults.iter().any(|fault| fault.affects(|other| other == name || set.contains(other))) {
                set.insert(name);
            }
        }
        set
    };
    let needed: u32 = held.values().sum();
    let sets =
        std::iter::once(None).chain(order.iter().copied().filter(|name| broken_links(name) > 0).map(Some)).map(greedy);
    sets.filter(|set| total(held, set) + total(free, set) >= needed)
        .min_by_key(|set| (set.iter().any(|name| broken_links(name) > 1), Reverse(total(held, set))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tm(name: char) -> TaskManagerId {
        TaskManagerId(name.to_string())
    }

    #[test]
    fn a_job_keeps_most_of_its_slots_and_avoids_every_fault() {
        let names = ['a', 'b', 'c'].map(tm);
        let link = |one, other| Fault::Link(tm(one), tm(other));
        let table = [
            // Held and free on a, b and c, the faults, and the result.
            ([1, 1, 0], [0, 0, 1], vec![link('a', 'b')], Some("ac")),
            ([1, 2, 0], [0, 0, 2], vec![link('a', 'b')], Some("bc")),
            ([2, 1, 0], [0, 2, 0], vec![link('a', 'b')], Some("bc")),
            ([1, 1, 0], [0, 0, 0], vec![link('a', 'b')], None),
            ([1, 1, 0], [0, 0, 1], vec![link('a', 'b'), link('c', 'a')], Some("bc")),
            ([1, 1, 1], [2, 0, 0], vec![link('a', 'b'), link('a', 'c')], Some("a")),
            ([1, 0, 0], [3, 1, 0], vec![Fault::TaskManager(tm('a'))], Some("bc")),
            ([1, 0, 0], [3, 0, 0], vec![Fault::TaskManager(tm('a'))], None),
            ([2, 0, 1], [2, 2, 0], vec![link('a', 'b'), link('a', 'c')], Some("bc")),
            ([1, 1, 0], [0, 0, 1], vec![link('a', 'b'), Fault::TaskManager(tm('c'))], Some("ac")),
        ];
        for (held, free, faults, expected) in table {
            let set = usable(
                &names.iter().zip(held).filter(|(_, count)| *count > 0).collect(),
                &names.iter().zip(free).collect(),
                &faults,
            );
            let set = set.map(|set| set.iter().map(|name| name.0.as_str()).collect::<String>());
            assert_eq!(set.as_deref(), expected, "{held:?} {free:?} {faults:?}");
        }
    }
}
