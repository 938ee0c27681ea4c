//! Assigns the runs of each slot to the TaskManager that would take the slot over. The answers to heartbeats carry the assignment.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use perennial_coordination::slot::{Balancing, Bin, replacements, sharing};
use perennial_rpc::taskmanager::StoredRun;
use perennial_types::{Home, TaskManagerId, VertexId};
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

/// The runs that each TaskManager prefetches, largest first.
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
        if views
            .iter()
            .any(|view| view.newest_checkpoint.as_ref().is_some_and(|it| Home::of(&it.location) == Home::Cluster))
        {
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
    let metadata = &view.newest_checkpoint.as_ref().filter(|it| Home::of(&it.location) == Home::Cluster)?.metadata;
    let snapshot = metadata.vertices.iter().find(|it| it.vertex == vertex)?.subtasks.get(subtask as usize)?;
    let files = snapshot.operators.iter().flat_map(|operator| &operator.keyed);
    let runs = files.filter(|file| file.bytes >= RUN_BYTES_MIN && file.packed.is_none() && file.is_run());
    let checkpoint_ms = metadata.at_ms;
    Some(runs.filter_map(|run| Some(StoredRun { digest: run.digest?, bytes: run.bytes, checkpoint_ms })).collect())
}

/// Prepares for the loss of any one TaskManager. `jobs` has the oldest first.
fn assign(taskmanagers: &BTreeMap<TaskManagerId, Bin>, jobs: &[JobSlots], balancing: Balancing) -> Plan {
    let (names, bins): (Vec<&TaskManagerId>, Vec<Bin>) = taskmanagers.iter().map(|(name, bin)| (name, *bin)).unzip();
    let mut plan = Plan::new();
    for (lost, name) in names.iter().enumerate() {
        let affected: Vec<_> = jobs.iter().filter_map(|job| job.get(*name)).collect();
        if affected.iter().copied().flatten().all(Vec::is_empty) {
            continue;
        }
        let needs: Vec<u32> = affected.iter().map(|slots| slots.len() as u32).collect();
        for (slots, spares) in affected.into_iter().zip(replacements(&bins, lost, &needs, balancing)) {
            for (runs, spare) in slots.iter().zip(spares.into_iter().filter_map(|at| names.get(at).copied())) {
                plan.entry(spare.clone()).or_default().extend(runs);
            }
        }
    }
    for runs in plan.values_mut() {
        runs.sort_by_key(|run| (Reverse(run.bytes), *run.digest.as_bytes()));
        runs.dedup_by_key(|run| run.digest);
        runs.truncate(RUNS_MAX);
    }
    plan
}

#[cfg(test)]
mod tests {
    use perennial_types::FileDigest;

    use super::*;

    #[test]
    fn a_spare_gets_each_run_of_the_slots_that_it_would_take_over_once() {
        let name = |name: &str| TaskManagerId(name.to_owned());
        let run = |id: u8| StoredRun { digest: FileDigest::from_bytes([id; 32]), bytes: id.into(), checkpoint_ms: 0 };
        let bins =
            [("a", 2), ("b", 2), ("c", 0), ("d", 0), ("e", 0)].map(|(id, used)| (name(id), Bin { total: 2, used }));
        let job = JobSlots::from([
            (name("a"), vec![vec![run(1)], vec![run(2)]]),
            (name("b"), vec![vec![run(1), run(3)], vec![]]),
        ]);
        let expected = Plan::from([(name("c"), vec![run(3), run(1)]), (name("d"), vec![run(2)])]);
        assert_eq!(assign(&bins.into(), &[job], Balancing::Spread), expected);
    }
}
