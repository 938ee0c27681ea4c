//! Assigns the runs of each slot to the TaskManager that would take the slot over. The answers to heartbeats carry the assignment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use perennial_coordination::slot::{Balancing, Bin, replacements, sharing};
use perennial_rpc::taskmanager::StoredRun;
use perennial_state::Run;
use perennial_types::{TaskManagerId, VertexId};
use tokio::sync::watch;

use super::ResourceManagerHandle;
use crate::job_master::masters::{JobView, Masters};
use crate::settings::Settings;

/// Time between two assignments.
const INTERVAL: Duration = Duration::from_secs(1);

/// Smaller runs are packed, and quick to download.
const RUN_BYTES_MIN: u64 = 256 << 10;

/// Runs for one TaskManager. They add about 50 kB to each answer.
const RUNS_MAX: usize = 1024;

/// The runs that each TaskManager prefetches: whole ones before indexes, and largest first.
pub(super) type Plan = HashMap<TaskManagerId, Vec<StoredRun>>;

/// The runs of each of a job's slots, by TaskManager, in the order in which the job fills its slots.
type JobSlots = HashMap<TaskManagerId, Vec<Vec<StoredRun>>>;

pub(super) async fn run(
    settings: Arc<Settings>,
    masters: Arc<Masters>,
    resources: ResourceManagerHandle,
    plans: watch::Sender<Plan>,
) {
    let balancing = if settings.provisioning.is_some() { Balancing::Pack } else { Balancing::Spread };
    loop {
        tokio::time::sleep(INTERVAL).await;
        let mut views: Vec<_> = masters.all().iter().map(|master| Arc::clone(&master.view.borrow())).collect();
        views.sort_by_key(|view| (view.summary.start_ms, view.summary.job));
        let mut plan = Plan::new();
        if views.iter().any(|view| view.newest_checkpoint.as_ref().is_some_and(|it| it.location.is_cluster())) {
            let taskmanagers = resources.describe().await.unwrap_or_default().into_iter();
            let bins =
                taskmanagers.map(|it| (it.id, Bin { total: it.slots, used: it.slots.saturating_sub(it.free_slots) }));
            let jobs: Vec<_> = views.iter().map(|view| slots_of(view)).collect();
            plan = assign(&bins.collect(), &jobs, balancing);
        }
        plans.send_replace(plan);
    }
}

fn slots_of(view: &JobView) -> JobSlots {
    let alive = view.executions.iter().filter(|execution| !execution.state.is_terminal());
    let hosts: HashMap<_, _> =
        alive.filter_map(|it| Some(((it.vertex, it.subtask), it.taskmanager.as_ref()?))).collect();
    let mut slots = JobSlots::new();
    for slot in sharing(&view.graph) {
        let subtasks = slot.subtasks.iter().filter_map(|(at, index)| Some((view.graph.vertices.get(*at)?.id, *index)));
        if let Some(host) = subtasks.clone().find_map(|subtask| hosts.get(&subtask).copied()) {
            let runs = subtasks.filter_map(|(vertex, index)| runs_of(view, vertex, index));
            slots.entry(host.clone()).or_default().push(runs.flatten().collect());
        }
    }
    slots
}

/// The large runs of a subtask, if the newest checkpoint is in the cluster's store.
fn runs_of(view: &JobView, vertex: VertexId, subtask: u32) -> Option<Vec<StoredRun>> {
    let metadata = &view.newest_checkpoint.as_ref().filter(|it| it.location.is_cluster())?.metadata;
    let snapshot = metadata.vertices.iter().find(|it| it.vertex == vertex)?.subtasks.get(subtask as usize)?;
    let files = snapshot.operators.iter().flat_map(|operator| &operator.keyed);
    let runs = files.filter(|file| file.bytes >= RUN_BYTES_MIN && file.packed.is_none() && file.is_run());
    let checkpoint_ms = metadata.at_ms;
    Some(
        runs.filter_map(|run| {
            Some(StoredRun { digest: run.digest?, bytes: run.bytes, checkpoint_ms, is_index_only: false })
        })
        .collect(),
    )
}

/// Prepares for the loss of any one TaskManager. `jobs` has the oldest first.
///
/// A second loss may follow before anything can be downloaded. So the spares that come next get what a restore reads first.
fn assign(taskmanagers: &BTreeMap<TaskManagerId, Bin>, jobs: &[JobSlots], balancing: Balancing) -> Plan {
    let (names, bins): (Vec<&TaskManagerId>, Vec<Bin>) = taskmanagers.iter().map(|(name, bin)| (name, *bin)).unzip();
    let mut plan = Plan::new();
    for (lost, name) in names.iter().enumerate() {
        let affected: Vec<_> = jobs.iter().filter_map(|job| job.get(*name)).collect();
        if affected.iter().copied().flatten().all(Vec::is_empty) {
            continue;
        }
        let needs: Vec<u32> = affected.iter().map(|slots| slots.len() as u32).collect();
        let first = replacements(&bins, lost, &needs, balancing);
        let mut others = bins.clone();
        for spare in first.iter().flatten() {
            others.get_mut(*spare).into_iter().for_each(|bin| bin.used = bin.total);
        }
        for (choice, is_second) in [(first, false), (replacements(&others, lost, &needs, balancing), true)] {
            for (runs, spare) in affected.iter().zip(choice).flat_map(|(slots, spares)| slots.iter().zip(spares)) {
                let wanted = |run: &StoredRun| StoredRun {
                    is_index_only: is_second && run.bytes >= Run::DEFERRED_BYTES_MIN,
                    ..*run
                };
                if let Some(spare) = names.get(spare).copied() {
                    plan.entry(spare.clone()).or_default().extend(runs.iter().map(wanted));
                }
            }
        }
    }
    for runs in plan.values_mut() {
        runs.sort_by_key(|run| (Reverse(run.bytes), *run.digest.as_bytes(), run.is_index_only));
        runs.dedup_by_key(|run| run.digest);
        runs.sort_by_key(|run| run.is_index_only);
        runs.truncate(RUNS_MAX);
    }
    plan
}

#[cfg(test)]
mod tests {
    use perennial_types::FileDigest;

    use super::*;

    fn name(name: &str) -> TaskManagerId {
        TaskManagerId(name.to_owned())
    }

    fn run(megabytes: u8) -> StoredRun {
        let (digest, bytes) = (FileDigest::from_bytes([megabytes; 32]), u64::from(megabytes) << 20);
        StoredRun { digest, bytes, checkpoint_ms: 0, is_index_only: false }
    }

    #[test]
    fn a_spare_gets_each_run_of_the_slots_that_it_would_take_over_once() {
        let bins =
            [("a", 2), ("b", 2), ("c", 0), ("d", 0), ("e", 0)].map(|(id, used)| (name(id), Bin { total: 2, used }));
        let job = JobSlots::from([
            (name("a"), vec![vec![run(1)], vec![run(2)]]),
            (name("b"), vec![vec![run(1), run(3)], vec![]]),
        ]);
        let expected = Plan::from([
            (name("c"), vec![run(3), run(1)]),
            (name("d"), vec![run(2)]),
            (name("e"), vec![run(3), run(2), run(1)]),
        ]);
        assert_eq!(assign(&bins.into(), &[job], Balancing::Spread), expected);
    }

    #[test]
    fn the_second_spare_gets_the_small_runs_and_the_indexes_of_the_large_ones() {
        let bins =
            [("a", 1), ("b", 1), ("c", 0), ("d", 0), ("e", 0)].map(|(id, used)| (name(id), Bin { total: 1, used }));
        let job = JobSlots::from([(name("a"), vec![vec![run(100), run(1)]]), (name("b"), vec![vec![run(16)]])]);
        let index = |megabytes| StoredRun { is_index_only: true, ..run(megabytes) };
        let expected = Plan::from([
            (name("c"), vec![run(100), run(16), run(1)]),
            (name("d"), vec![run(1), index(100), index(16)]),
        ]);
        assert_eq!(assign(&bins.into(), &[job], Balancing::Spread), expected);
    }

    #[test]
    fn a_spare_that_is_first_for_one_slot_and_second_for_another_gets_their_shared_run_whole() {
        let bins = [("a", 2, 2), ("b", 1, 1), ("c", 1, 0), ("d", 1, 0)];
        let bins = bins.map(|(id, total, used)| (name(id), Bin { total, used }));
        let job = JobSlots::from([(name("a"), vec![vec![], vec![run(50)]]), (name("b"), vec![vec![run(50)]])]);
        let expected = Plan::from([(name("c"), vec![run(50)]), (name("d"), vec![run(50)])]);
        assert_eq!(assign(&bins.into(), &[job], Balancing::Spread), expected);
    }
}
