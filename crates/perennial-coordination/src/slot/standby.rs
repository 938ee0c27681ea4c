//! Predicts where slots move when a TaskManager is lost, so that their state can be downloaded in advance.

use super::{Bin, pack, spread};

/// How the [`Ledger`](super::Ledger) chooses among free slots.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Balancing {
    /// The emptiest TaskManager first.
    Spread,
    /// The fullest TaskManager first.
    Pack,
}

/// The bins that replace the slots of the bin `lost`, if only that bin is lost.
///
/// `bins` are in the order of their TaskManagers' names. `needs` has each job's number of slots in `lost`, oldest job first. The result
/// has a bin for each of those slots, or none for a job that would have to wait.
pub fn replacements(bins: &[Bin], lost: usize, needs: &[u32], balancing: Balancing) -> Vec<Vec<usize>> {
    let mut bins = bins.to_vec();
    if let Some(lost) = bins.get_mut(lost) {
        lost.used = lost.total;
    }
    let place = match balancing {
        Balancing::Spread => spread,
        Balancing::Pack => pack,
    };
    let grant = |need: &u32| {
        let chosen = place(*need, &bins).unwrap_or_default();
        for position in &chosen {
            if let Some(bin) = bins.get_mut(*position) {
                bin.used += 1;
            }
        }
        chosen
    };
    needs.iter().map(grant).collect()
}

#[cfg(test)]
mod tests {
    use perennial_test_seeds::seeded;
    use perennial_types::{AllocationId, JobId, TaskManagerId};
    use proptest::prelude::*;

    use super::*;
    use crate::slot::Ledger;

    #[test]
    fn a_job_that_does_not_fit_leaves_the_free_slots_to_the_next() {
        let bins = [(8, 5), (1, 0), (1, 0)].map(|(total, used)| Bin { total, used });
        assert_eq!(replacements(&bins, 0, &[3, 1, 1], Balancing::Spread), [vec![], vec![1], vec![2]]);
    }

    proptest! {
        #![proptest_config(seeded(256))]

        #[test]
        fn the_ledger_grants_the_predicted_slots(
            totals in prop::collection::vec(1..6_u32, 3..8),
            sizes in prop::collection::vec(1..6_u32, 1..4),
            lost in 0..3_usize,
            balancing in prop::sample::select(vec![Balancing::Spread, Balancing::Pack]),
        ) {
            let name = |position: usize| TaskManagerId(format!("tm-{position}"));
            let job = |position: usize| JobId::from_bytes([position as u8; 16]);
            let grant = |ledger: &mut Ledger, position: usize, need: u32| {
                ledger.request(job(position), need);
                let grants = ledger.grant(|| AllocationId::from_bytes([0; 16]));
                Vec::from_iter(grants.into_iter().flat_map(|grant| grant.slots).map(|slot| slot.taskmanager))
            };
            let mut ledger = Ledger::default();
            if balancing == Balancing::Pack {
                ledger.enable_packing();
            }
            totals.iter().enumerate().for_each(|(position, total)| ledger.register(name(position), *total));
            let held = sizes.iter().enumerate().map(|(position, size)| grant(&mut ledger, position, *size));
            let needs = Vec::from_iter(held.map(|slots| slots.iter().filter(|at| **at == name(lost)).count() as u32));
            let predicted = replacements(&Vec::from_iter(ledger.usage(0).into_values()), lost, &needs, balancing);
            ledger.lose(&name(lost));
            for (position, (need, bins)) in needs.into_iter().zip(predicted).enumerate() {
                prop_assert_eq!(grant(&mut ledger, position, need), Vec::from_iter(bins.into_iter().map(name)));
            }
        }
    }
}
