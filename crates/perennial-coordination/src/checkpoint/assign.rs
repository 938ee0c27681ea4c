//! Which of a checkpoint's state goes to which subtask.
//!
//! State belongs to operators: it is found under their ids, whatever vertex they are chained into, then and now. Keyed state goes
//! where its key groups go now; the elements of lists are dealt out in turn, unless there are as many subtasks as before:
//! then each gets its own. Pending transactions and records that wait for a lookup have an order, which their division keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use perennial_types::layout::{REQUESTS, SPLITS, decoded, encoded};
use perennial_types::{
    CheckpointMetadata, ExecutionAttemptId, JobGraph, JobVertex, KeyGroupRange, Location, MaxParallelism, OperatorId,
    OperatorInfo, OperatorRestore, OperatorSnapshot, TaskRestore, VertexId, VertexSnapshot,
};

use super::StoredCheckpoint;
use super::changes::{Moves, stored};
use super::fit::{CannotRestore, adapt_vertex, taken_as};
use super::watermarks::Corrections;

/// Begins the union state of an operator that makes watermarks. A job may drop that state without asking, so the operator needs no uid.
pub const WATERMARKS_TAG: &[u8] = b"\xffwatermarks 1";

/// Name of a state without contents. An async operator declares it to get the waiting records of all subtasks, as union state.
pub const KEYED_REQUESTS: &str = "requests by key";

/// The bits of a split's number that choose the subtask of its waiting records, modulo the parallelism. Kafka's source assigns its
/// partitions in the same way.
const SPLIT_OWNER_MASK: u64 = (1 << 40) - 1;

/// Whether a snapshot holds only the watermarks that its operator has made.
pub(super) fn is_watermarks(snapshot: &OperatorSnapshot) -> bool {
    snapshot.union_list.first().is_some_and(|element| element.starts_with(WATERMARKS_TAG))
}

/// The vertex that an operator with state was part of.
pub(super) fn taken_with(metadata: &CheckpointMetadata, operator: OperatorId) -> Option<&VertexSnapshot> {
    metadata.vertices.iter().find(|vertex| snapshots(vertex, operator).any(|(_, snapshot)| !is_watermarks(snapshot)))
}

/// The vertex in which an operator has stored its watermarks.
fn watermarked_with<'a>(metadata: &'a CheckpointMetadata, operator: &OperatorInfo) -> Option<&'a VertexSnapshot> {
    let has_them =
        |vertex: &&VertexSnapshot| snapshots(vertex, operator.id).any(|(_, snapshot)| is_watermarks(snapshot));
    metadata.vertices.iter().find(has_them).filter(|_| operator.states.is_empty())
}

/// Whether the job has a source or keyed operator that starts empty. Stored watermarks would make the records of a new source late, and
/// would pass a wrong timestamp on to the operator that replaces its victim.
fn has_new_state(metadata: &CheckpointMetadata, moves: &Moves, graph: &JobGraph) -> bool {
    let stored = stored(metadata);
    let operators = graph.vertices.iter().flat_map(|vertex| &vertex.operators);
    operators
        .filter(|operator| operator.states.iter().any(|state| state.key.is_some() || state.name == SPLITS))
        .any(|operator| taken_as(metadata, moves, operator).is_none_or(|id| !stored.contains_key(&id)))
}

/// What the subtasks of a vertex have written of an operator, each with the number of its subtask.
fn snapshots(vertex: &VertexSnapshot, operator: OperatorId) -> impl Iterator<Item = (usize, &OperatorSnapshot)> {
    let subtasks = vertex.subtasks.iter().enumerate();
    subtasks.filter_map(move |(subtask, of)| Some((subtask, of.operators.iter().find(|at| at.operator == operator)?)))
}

/// Assigns the state of a checkpoint to the executions of one job.
///
/// It divides the state of a vertex once for all its subtasks, which share their union and broadcast state. It holds a copy of that
/// state, so it should be dropped when the job is deployed.
#[derive(Debug, Default)]
pub struct StateAssigner {
    vertices: BTreeMap<VertexId, Divided>,
}

/// The state of a vertex by subtask.
#[derive(Debug)]
struct Divided {
    checkpoint: Arc<StoredCheckpoint>,
    max_parallelism: MaxParallelism,
    subtasks: Vec<TaskRestore>,
}

impl StateAssigner {
    /// What an execution starts from, operator by operator.
    ///
    /// Every operator that the checkpoint knows gets a state, be it an empty one, so that none starts from scratch when it should
    /// resume. Fails when the checkpoint does not fit the graph.
    pub fn assign(
        &mut self,
        of: &Arc<StoredCheckpoint>,
        graph: &JobGraph,
        attempt: ExecutionAttemptId,
    ) -> Result<TaskRestore, CannotRestore> {
        let unknown = || CannotRestore::UnknownTask { checkpoint: of.metadata.checkpoint, attempt };
        let vertex = graph.vertices.iter().find(|vertex| vertex.id == attempt.vertex).ok_or_else(unknown)?;
        let max_parallelism = vertex.max_parallelism;
        let is_current = |divided: &Divided| {
            Arc::ptr_eq(&divided.checkpoint, of)
                && divided.subtasks.len() == vertex.parallelism as usize
                && divided.max_parallelism == max_parallelism
        };
        if !self.vertices.get(&vertex.id).is_some_and(is_current) {
            let subtasks = divide(of, graph, vertex)?;
            self.vertices.insert(vertex.id, Divided { checkpoint: Arc::clone(of), max_parallelism, subtasks });
        }
        let divided = self.vertices.get(&vertex.id);
        divided.and_then(|divided| divided.subtasks.get(attempt.subtask as usize)).cloned().ok_or_else(unknown)
    }
}

/// What each subtask of a vertex starts from.
fn divide(of: &StoredCheckpoint, graph: &JobGraph, vertex: &JobVertex) -> Result<Vec<TaskRestore>, CannotRestore> {
    let StoredCheckpoint { metadata, location, .. } = of;
    let moves = &Moves::new(metadata, graph);
    let finished = finished_tasks(metadata, moves, graph);
    adapt_vertex(metadata, moves, &mut JobVertex { max_parallelism_is_set: true, ..vertex.clone() })?;
    let stateless = |subtask| TaskRestore {
        checkpoint: metadata.checkpoint,
        job_went_on: !metadata.kind.is_recovery_point(),
        origin: None,
        operators: Vec::new(),
        // A job that was stopped has nothing to do but to commit what it has written.
        finished: of.kind.ends_job() || finished.contains(&(vertex.id, subtask)),
    };
    let mut tasks: Vec<TaskRestore> = (0..vertex.parallelism).map(stateless).collect();
    let corrections = Corrections::new(metadata, graph);
    for operator in &vertex.operators {
        let Some(id) = taken_as(metadata, moves, operator) else { continue };
        let are_valid = || !corrections.resets_generators(vertex) && !has_new_state(metadata, moves, graph);
        let watermarks = || watermarked_with(metadata, operator).filter(|_| are_valid());
        let Some(taken) = taken_with(metadata, id).or_else(watermarks) else { continue };
        let mut common = OperatorRestore {
            operator: operator.id,
            taken: taken.operators.iter().find(|info| info.id == id).cloned(),
            keyed: Vec::new(),
            list: Vec::new(),
            union_list: snapshots(taken, id).flat_map(|(_, snapshot)| &snapshot.union_list).cloned().collect(),
            broadcast: snapshots(taken, id).find_map(|(_, snapshot)| snapshot.broadcast.as_deref()).map(Arc::from),
        };
        // A job that cannot correct a watermark of its own checkpoint keeps it. `adapt` has refused any other.
        if let Ok(Some(corrected)) = corrections.correct(operator, &common.union_list) {
            common.union_list = corrected.into();
        }
        let mut shares = vec![common; tasks.len()];
        divide_keyed(taken, id, vertex, location, &mut shares);
        let has = |name| operator.states.iter().any(|state| state.name == name);
        if has(KEYED_REQUESTS) {
            share_requests(taken, id, &mut shares);
        } else if has(REQUESTS) {
            divide_requests(taken, id, &mut shares);
        } else if operator.has_transactions() {
            divide_transactions(taken, id, &mut shares);
        } else {
            divide_list(taken, id, &mut shares);
            keep_own_broadcast(taken, id, &mut shares);
        }
        for (task, share) in tasks.iter_mut().zip(shares) {
            task.operators.push(share);
        }
    }
    Ok(tasks)
}

/// Gives each subtask the files with its key groups, each with its location.
fn divide_keyed(
    taken: &VertexSnapshot,
    operator: OperatorId,
    vertex: &JobVertex,
    location: &Location,
    shares: &mut [OperatorRestore],
) {
    let range_of = |subtask| KeyGroupRange::of_subtask(subtask, vertex.max_parallelism, vertex.parallelism);
    let ranges: Vec<KeyGroupRange> = (0..vertex.parallelism).map(range_of).collect();
    for file in snapshots(taken, operator).flat_map(|(_, snapshot)| &snapshot.keyed) {
        let owners = file.key_groups.map_or(0..ranges.len(), |groups| {
            ranges.partition_point(|range| range.last < groups.first)
                ..ranges.partition_point(|range| range.first <= groups.last)
        });
        for share in shares.get_mut(owners).unwrap_or_default() {
            share.keyed.push((file.location(location), file.clone()));
        }
    }
}

/// Gives each subtask its own elements, or distributes all round-robin when there were more or fewer subtasks.
fn divide_list(taken: &VertexSnapshot, operator: OperatorId, shares: &mut [OperatorRestore]) {
    let is_rescaled = taken.subtasks.len() != shares.len();
    let elements = snapshots(taken, operator)
        .flat_map(|(owner, snapshot)| snapshot.list.iter().map(move |element| (owner, element)));
    for ((owner, element), next) in elements.zip((0..shares.len()).cycle()) {
        if let Some(share) = shares.get_mut(if is_rescaled { next } else { owner }) {
            share.list.push(element.clone());
        }
    }
}

/// Gives all pending transactions of a subtask to one subtask, which commits them oldest first. Several subtasks would commit them
/// concurrently, and an older value of a key could overwrite a newer one.
fn divide_transactions(taken: &VertexSnapshot, operator: OperatorId, shares: &mut [OperatorRestore]) {
    for (owner, snapshot) in snapshots(taken, operator) {
        if let Some(share) = owner.checked_rem(shares.len()).and_then(|subtask| shares.get_mut(subtask)) {
            share.list.extend_from_slice(&snapshot.list);
        }
    }
}

/// Gives the waiting records of all subtasks to each, in their order. Only the job can compute their keys.
fn share_requests(taken: &VertexSnapshot, operator: OperatorId, shares: &mut [OperatorRestore]) {
    let all: Arc<[Vec<u8>]> = snapshots(taken, operator).flat_map(|(_, snapshot)| &snapshot.list).cloned().collect();
    for share in shares {
        (share.union_list, share.broadcast) = (Arc::clone(&all), None);
    }
}

/// Divides waiting records that have no key. After a rescale they follow their splits, and the others of a subtask stay together.
///
/// The broadcast state of each subtask has the split of each of its records.
fn divide_requests(taken: &VertexSnapshot, operator: OperatorId, shares: &mut [OperatorRestore]) {
    let is_rescaled = taken.subtasks.len() != shares.len();
    let mut divided: Vec<Vec<(Vec<u8>, Option<u64>)>> = vec![Vec::new(); shares.len()];
    for (owner, snapshot) in snapshots(taken, operator) {
        let splits = snapshot.broadcast.as_deref().and_then(|bytes| decoded::<Vec<Option<u64>>>(bytes).ok());
        for (record, split) in snapshot.list.iter().zip(splits.into_iter().flatten().chain(std::iter::repeat(None))) {
            let number = split.filter(|_| is_rescaled).map_or(owner as u64, |split| split & SPLIT_OWNER_MASK);
            if let Some(share) =
                number.checked_rem(shares.len() as u64).and_then(|subtask| divided.get_mut(subtask as usize))
            {
                share.push((record.clone(), split));
            }
        }
    }
    for (share, requests) in shares.iter_mut().zip(divided) {
        let (list, splits): (Vec<_>, Vec<_>) = requests.into_iter().unzip();
        share.list = list;
        share.broadcast = splits.iter().any(Option::is_some).then(|| encoded(&splits).into());
    }
}

/// A subtask whose broadcast state differed from the common one gets its own back.
fn keep_own_broadcast(taken: &VertexSnapshot, operator: OperatorId, shares: &mut [OperatorRestore]) {
    for (subtask, snapshot) in snapshots(taken, operator) {
        if let (Some(share), Some(own)) = (shares.get_mut(subtask), snapshot.broadcast.as_deref())
            && share.broadcast.as_deref() != Some(own)
        {
            share.broadcast = Some(own.into());
        }
    }
}

/// The subtasks that had finished, as had all their producers. In a changed graph, a producer may be one that is still running.
fn finished_tasks(metadata: &CheckpointMetadata, moves: &Moves, graph: &JobGraph) -> BTreeSet<(VertexId, u32)> {
    let mut finished = BTreeSet::new();
    if !metadata.vertices.iter().flat_map(|vertex| &vertex.subtasks).any(|subtask| subtask.finished) {
        return finished;
    }
    for (index, vertex) in graph.vertices.iter().enumerate() {
        let mut own: BTreeSet<u32> =
            (0..vertex.parallelism).filter(|subtask| had_finished(metadata, moves, vertex, *subtask)).collect();
        let inputs = graph.edges.iter().filter(|edge| edge.target == index);
        for (source, ship) in inputs.filter_map(|edge| Some((graph.vertices.get(edge.source)?, edge.ship))) {
            for running in (0..source.parallelism).filter(|producer| !finished.contains(&(source.id, *producer))) {
                let fed = ship.targets(running, source.parallelism, vertex.parallelism);
                own.retain(|subtask| !fed.contains(subtask));
            }
        }
        finished.extend(own.into_iter().map(|subtask| (vertex.id, subtask)));
    }
    finished
}

/// Whether the input of a subtask had ended: its own, or that of all subtasks when there were more or fewer.
fn had_finished(metadata: &CheckpointMetadata, moves: &Moves, vertex: &JobVertex, subtask: u32) -> bool {
    let head = vertex.operators.first();
    let origin = head.map(|head| moves.origin(head.id));
    if origin == Some(None) {
        return false;
    }
    let holds_head = |taken: &&VertexSnapshot| {
        let heads = [origin.flatten(), head.and_then(|head| head.numbered_id())];
        taken.operators.iter().any(|operator| heads.contains(&Some(operator.id)))
    };
    let by_id = || metadata.vertices.iter().find(|taken| taken.vertex == vertex.id);
    let Some(taken) = metadata.vertices.iter().find(holds_head).or_else(by_id) else { return false };
    if taken.subtasks.len() == vertex.parallelism as usize {
        return taken.subtasks.get(subtask as usize).is_some_and(|own| own.finished);
    }
    !taken.subtasks.is_empty() && taken.subtasks.iter().all(|subtask| subtask.finished)
}

#[cfg(test)]
mod tests {
    use perennial_types::layout::{StateLayout, TRANSACTIONS};
    use perennial_types::{
        CheckpointId, JobEdge, JobId, OperatorInfo, ShipStrategy, SnapshotKind, StateFile, TaskSnapshot,
    };

    use super::super::fit::{Taken, adapt, compare};
    use super::*;
    use crate::job::testing::graph;

    fn assign(
        of: &StoredCheckpoint,
        graph: &JobGraph,
        attempt: ExecutionAttemptId,
    ) -> Result<TaskRestore, CannotRestore> {
        StateAssigner::default().assign(&Arc::new(of.clone()), graph, attempt)
    }

    fn operator(uid: &str) -> OperatorInfo {
        OperatorInfo::new(uid, uid)
    }

    /// A job of these vertices, each with its parallelism and the uids of its chain.
    fn job(vertices: &[(u32, &[&str])]) -> JobGraph {
        let named: Vec<_> = vertices.iter().map(|(parallelism, uids)| (uids[0], *parallelism, "default")).collect();
        let mut graph = graph(&named);
        for (vertex, (_, uids)) in graph.vertices.iter_mut().zip(vertices) {
            vertex.operators = uids.iter().map(|uid| operator(uid)).collect();
        }
        graph
    }

    /// A checkpoint of it: subtask `s` of each operator has a file `uid-s` and the elements `s0`, `s1`, but for those that
    /// have finished.
    fn taken(graph: &JobGraph, stateless: &[&str], finished: &[(usize, usize)]) -> StoredCheckpoint {
        let vertices = graph.vertices.iter().enumerate().map(|(at, vertex)| VertexSnapshot {
            vertex: vertex.id,
            name: vertex.name.clone(),
            operators: vertex.operators.clone(),
            max_parallelism: vertex.max_parallelism.get(),
            subtasks: (0..vertex.parallelism)
                .map(|subtask| {
                    if finished.contains(&(at, subtask as usize)) {
                        return TaskSnapshot { finished: true, ..TaskSnapshot::default() };
                    }
                    let groups = KeyGroupRange::of_subtask(subtask, vertex.max_parallelism, vertex.parallelism);
                    let with_state =
                        vertex.operators.iter().filter(|operator| !stateless.contains(&operator.uid.as_str()));
                    let operators = with_state.map(|operator| OperatorSnapshot {
                        operator: operator.id,
                        keyed: vec![StateFile {
                            name: format!("{}-{subtask}", operator.uid),
                            shared: false,
                            bytes: 10,
                            crc: 3,
                            key_groups: Some(groups),
                            digest: None,
                            inline: None,
                            packed: None,
                        }],
                        list: (0..2).map(|element| vec![subtask as u8, element]).collect(),
                        union_list: vec![vec![subtask as u8, 9]],
                        // The first subtask has ended, say.
                        broadcast: (subtask > 0).then(|| vec![subtask as u8]),
                    });
                    TaskSnapshot { operators: operators.collect(), bytes: 10, ..TaskSnapshot::default() }
                })
                .collect(),
        });
        let metadata = CheckpointMetadata {
            job: JobId::from_bytes([1; 16]),
            checkpoint: CheckpointId(3),
            kind: SnapshotKind::Savepoint,
            at_ms: 9,
            vertices: vertices.collect(),
            counts: Default::default(),
            output: None,
        };
        let (encoded, location) = (Arc::from([]), "file:///c".into());
        let kind = SnapshotKind::Savepoint;
        StoredCheckpoint { id: CheckpointId(3), metadata, kind, started_ms: 0, encoded, crc: 0, location }
    }

    /// What a subtask of the first vertex gets of its first operator: files, elements, and whether it has finished.
    fn share(of: &StoredCheckpoint, graph: &JobGraph, subtask: u32) -> (Vec<String>, Vec<Vec<u8>>, bool) {
        let attempt = ExecutionAttemptId { vertex: graph.vertices[0].id, subtask, attempt: 7 };
        let restore = assign(of, graph, attempt).unwrap();
        assert_eq!(restore.checkpoint, CheckpointId(3));
        let first = restore.operators.first();
        let files = first.into_iter().flat_map(|first| &first.keyed).map(|(at, file)| {
            assert_eq!(at.as_str(), format!("file:///c/{}", file.name));
            file.name.clone()
        });
        (files.collect(), first.map(|first| first.list.clone()).unwrap_or_default(), restore.finished)
    }

    #[test]
    fn as_many_subtasks_get_their_own_state_each() {
        let graph = job(&[(2, &["count"])]);
        let stored = taken(&graph, &[], &[(0, 1)]);
        assert_eq!(share(&stored, &graph, 0), (vec!["count-0".to_owned()], vec![vec![0, 0], vec![0, 1]], false));
        let attempt = ExecutionAttemptId { vertex: graph.vertices[0].id, subtask: 1, attempt: 0 };
        let finished = assign(&stored, &graph, attempt).unwrap();
        assert!(finished.finished);
        let [of_count] = finished.operators.as_slice() else { panic!("a known operator never starts anew") };
        assert!(of_count.operator == operator("count").id && of_count.keyed.is_empty() && of_count.list.is_empty());
    }

    #[test]
    fn every_subtask_gets_the_union_of_all_and_a_copy_of_what_all_have_alike() {
        let two = job(&[(2, &["count"])]);
        let stored = taken(&two, &[], &[]);
        for parallelism in 1..=3 {
            let graph = job(&[(parallelism, &["count"])]);
            for subtask in 0..parallelism {
                let attempt = ExecutionAttemptId { vertex: graph.vertices[0].id, subtask, attempt: 0 };
                let restore = assign(&stored, &graph, attempt).unwrap().operators.remove(0);
                assert_eq!(*restore.union_list, [[0, 9], [1, 9]], "{subtask} of {parallelism}");
                assert_eq!(restore.broadcast, Some(vec![1].into()), "{subtask} of {parallelism}");
            }
        }
    }

    #[test]
    fn subtasks_share_one_copy_of_equal_state() {
        let graph = job(&[(3, &["count"])]);
        let stored = Arc::new(taken(&graph, &[], &[]));
        let mut assigner = StateAssigner::default();
        let [first, second, third] = [0, 1, 2].map(|subtask| {
            let attempt = ExecutionAttemptId { vertex: graph.vertices[0].id, subtask, attempt: 0 };
            assigner.assign(&stored, &graph, attempt).unwrap().operators.remove(0)
        });
        assert!(Arc::ptr_eq(&first.union_list, &third.union_list));
        assert!(Arc::ptr_eq(&first.broadcast.unwrap(), &second.broadcast.unwrap()));
        assert_eq!(third.broadcast, Some(vec![2].into()));
    }

    #[test]
    fn another_checkpoint_or_parallelism_is_divided_again() {
        let [two, three] = [2, 3].map(|parallelism| job(&[(parallelism, &["count"])]));
        let [older, newer] = [&two, &three].map(|graph| Arc::new(taken(graph, &[], &[])));
        let attempt = ExecutionAttemptId { vertex: two.vertices[0].id, subtask: 1, attempt: 0 };
        let mut assigner = StateAssigner::default();
        for (stored, graph) in [(&older, &two), (&older, &three), (&newer, &three)] {
            assert_eq!(assigner.assign(stored, graph, attempt), assign(stored, graph, attempt));
        }
    }

    #[test]
    fn other_subtasks_get_the_files_of_their_key_groups_and_every_so_many_th_element() {
        let (two, three, one) = (job(&[(2, &["count"])]), job(&[(3, &["count"])]), job(&[(1, &["count"])]));
        let stored = taken(&two, &[], &[]);
        let (first, second) = ("count-0".to_owned(), "count-1".to_owned());
        assert_eq!(share(&stored, &three, 0), (vec![first.clone()], vec![vec![0, 0], vec![1, 1]], false));
        assert_eq!(share(&stored, &three, 1), (vec![first.clone(), second.clone()], vec![vec![0, 1]], false));
        assert_eq!(share(&stored, &three, 2), (vec![second.clone()], vec![vec![1, 0]], false));
        let all = vec![vec![0, 0], vec![0, 1], vec![1, 0], vec![1, 1]];
        assert_eq!(share(&stored, &one, 0), (vec![first, second], all, false));
    }

    #[test]
    fn the_transactions_of_a_subtask_stay_together_and_in_order() {
        let sink = |parallelism| {
            let mut graph = job(&[(parallelism, &["sink"])]);
            graph.vertices[0].operators[0].states = vec![StateLayout::opaque(TRANSACTIONS)];
            graph
        };
        let stored = taken(&sink(3), &[], &[]);
        let owners: [&[&[u8]]; 4] = [&[&[0, 1, 2]], &[&[0, 2], &[1]], &[&[0], &[1], &[2]], &[&[0], &[1], &[2], &[]]];
        for (parallelism, owners) in (1..).zip(owners) {
            for (subtask, owners) in (0..).zip(owners) {
                let expected: Vec<_> = owners.iter().flat_map(|owner| [[*owner, 0], [*owner, 1]]).collect();
                assert_eq!(share(&stored, &sink(parallelism), subtask).1, expected, "{subtask} of {parallelism}");
            }
        }
    }

    /// A job of one operator that declares these states.
    fn declaring(parallelism: u32, states: &[&str]) -> JobGraph {
        let mut graph = job(&[(parallelism, &["ask"])]);
        graph.vertices[0].operators[0].states = states.iter().map(|name| StateLayout::opaque(name)).collect();
        graph
    }

    fn restored(of: &StoredCheckpoint, graph: &JobGraph, subtask: u32) -> Vec<OperatorRestore> {
        let attempt = ExecutionAttemptId { vertex: graph.vertices[0].id, subtask, attempt: 0 };
        assign(of, graph, attempt).unwrap().operators
    }

    #[test]
    fn waiting_records_follow_their_splits_or_stay_together() {
        let mut stored = taken(&declaring(2, &[REQUESTS]), &[], &[]);
        let splits = vec![Some((7_u64 << 40) + 2), Some(3)];
        stored.metadata.vertices[0].subtasks[0].operators[0].broadcast = Some(encoded(&splits));
        let lists = |parallelism| {
            let graph = declaring(parallelism, &[REQUESTS]);
            Vec::from_iter((0..parallelism).map(|subtask| share(&stored, &graph, subtask).1))
        };
        assert_eq!(lists(1), [[[0, 0], [0, 1], [1, 0], [1, 1]]]);
        assert_eq!(lists(2), [[[0, 0], [0, 1]], [[1, 0], [1, 1]]]);
        assert_eq!(lists(3), [vec![[0, 1]], vec![[1, 0], [1, 1]], vec![[0, 0]]]);
        let first = restored(&stored, &declaring(3, &[REQUESTS]), 0).remove(0);
        assert_eq!(decoded(&first.broadcast.unwrap()), Ok(vec![Some(3_u64)]), "for the next rescale");
    }

    #[test]
    fn a_keyed_operator_gets_all_waiting_records_also_of_one_that_had_no_keys() {
        let stored = taken(&declaring(2, &[REQUESTS]), &[], &[]);
        for parallelism in [2, 3] {
            let share = restored(&stored, &declaring(parallelism, &[REQUESTS, KEYED_REQUESTS]), 1).remove(0);
            assert!(share.list.is_empty());
            assert_eq!(*share.union_list, [[0, 0], [0, 1], [1, 0], [1, 1]]);
        }
    }

    #[test]
    fn watermarks_are_restored_unless_a_source_is_new_and_never_missed() {
        let before = job(&[(2, &["watermarks"])]);
        let mut stored = taken(&before, &[], &[]);
        for subtask in &mut stored.metadata.vertices[0].subtasks {
            let snapshot = &mut subtask.operators[0];
            (snapshot.keyed, snapshot.list, snapshot.broadcast) = (Vec::new(), Vec::new(), None);
            snapshot.union_list = vec![WATERMARKS_TAG.to_vec()];
        }
        assert_eq!(restored(&stored, &job(&[(3, &["watermarks"])]), 2)[0].union_list.len(), 2);
        let mut with_source = job(&[(2, &["watermarks", "source"])]);
        with_source.vertices[0].operators[1].states = vec![StateLayout::opaque(SPLITS)];
        assert!(restored(&stored, &with_source, 0).is_empty());
        let taken = Taken { metadata: &stored.metadata, keyed: &[] };
        assert_eq!(adapt(&taken, &mut job(&[(2, &["other"])]), false), Ok(()));
    }

    #[test]
    fn what_had_finished_has_finished_when_all_of_it_had() {
        let (two, three) = (job(&[(2, &["count"])]), job(&[(3, &["count"])]));
        assert!(share(&taken(&two, &[], &[(0, 0), (0, 1)]), &three, 2).2);
        let partly = taken(&two, &[], &[(0, 0)]);
        assert_eq!(share(&partly, &three, 1), (vec!["count-1".to_owned()], vec![vec![1, 1]], false));
    }

    #[test]
    fn a_finished_task_runs_again_behind_a_running_producer() {
        let mut graph = job(&[(1, &["backfill"]), (1, &["live"]), (1, &["sink"])]);
        let stored = taken(&graph, &[], &[(0, 0), (2, 0)]);
        let attempt = ExecutionAttemptId { vertex: graph.vertices[2].id, subtask: 0, attempt: 0 };
        for (source, is_finished) in [(0, true), (1, false)] {
            graph.edges = vec![JobEdge { source, target: 2, ship: ShipStrategy::Hash }];
            assert_eq!(assign(&stored, &graph, attempt).unwrap().finished, is_finished);
        }
    }

    #[test]
    fn state_follows_its_operator_into_another_chain() {
        let before = job(&[(2, &["source", "count"]), (2, &["sink"])]);
        let after = job(&[(1, &["source"]), (2, &["count", "new", "sink"])]);
        let stored = taken(&before, &["source"], &[]);
        let attempt = ExecutionAttemptId { vertex: after.vertices[1].id, subtask: 1, attempt: 0 };
        let restored = assign(&stored, &after, attempt).unwrap().operators;
        let found: Vec<_> = restored.iter().map(|operator| (operator.operator, &operator.keyed[0].1.name)).collect();
        assert_eq!(
            found,
            [(operator("count").id, &"count-1".to_owned()), (operator("sink").id, &"sink-1".to_owned())],
            "the new one begins anew"
        );
    }

    fn adapted(before: &JobGraph, mut after: JobGraph, allow: bool) -> Result<u32, String> {
        let stored = taken(before, &["source"], &[]);
        let taken = Taken { metadata: &stored.metadata, keyed: &[] };
        adapt(&taken, &mut after, allow).map_err(|error| error.to_string())?;
        Ok(after.vertices.last().unwrap().max_parallelism.get())
    }

    #[test]
    fn the_number_of_key_groups_is_that_of_the_savepoint() {
        let with = |parallelism: u32, max: u32, is_set: bool| {
            let mut graph = job(&[(2, &["source"]), (parallelism, &["count"])]);
            let vertex = &mut graph.vertices[1];
            (vertex.max_parallelism, vertex.max_parallelism_is_set) = (MaxParallelism::new(max).unwrap(), is_set);
            graph
        };
        let before = with(2, 64, false);
        assert_eq!(adapted(&before, with(64, 128, false), false), Ok(64));
        assert_eq!(adapted(&before, with(3, 64, true), false), Ok(64));
        assert_eq!(
            adapted(&before, with(3, 128, true), false).unwrap_err(),
            "the vertex `count` is set to max parallelism 128, but its state was taken with 64, which cannot be \
             changed; set the max parallelism to 64, or leave it unset"
        );
        assert_eq!(
            adapted(&before, with(65, 128, false), false).unwrap_err(),
            "the vertex `count` has parallelism 65, but its state was taken with max parallelism 64; lower the \
             parallelism to that value or less"
        );
        let mut mixed = job(&[(2, &["source"]), (2, &["count"]), (2, &["sink"])]);
        mixed.vertices[2].max_parallelism = MaxParallelism::new(7).unwrap();
        assert_eq!(
            adapted(&mixed, job(&[(2, &["source"]), (2, &["count", "sink"])]), false).unwrap_err(),
            "the operators chained in `count` have state with different max parallelism, 128 and 7; do not chain \
             them: call `start_new_chain` to separate them"
        );
    }

    #[test]
    fn state_without_an_operator_is_named_and_left_out_only_when_told_so() {
        let (before, after) = (job(&[(2, &["source", "a"]), (1, &["b"])]), job(&[(2, &["source", "c"])]));
        let refused = adapted(&before, after.clone(), false).unwrap_err();
        let (a, b) = (refused.find("`a`"), refused.find("`b`"));
        assert!(a.is_some() && b.is_some() && refused.contains("--allowNonRestoredState"), "{refused}");
        assert!(!refused.contains("source"), "what has no state is not missed: {refused}");
        assert_eq!(adapted(&before, after.clone(), true), Ok(128));
        let stored = taken(&before, &["source"], &[]);
        let fits: BTreeMap<_, _> = compare(&Taken { metadata: &stored.metadata, keyed: &[] }, &after)
            .into_iter()
            .map(|fit| (fit.uid, (fit.taken, fit.wanted)))
            .collect();
        let expect =
            [("a", (Some(2), None)), ("b", (Some(1), None)), ("c", (None, Some(2))), ("source", (None, Some(2)))];
        assert_eq!(fits, expect.into_iter().map(|(uid, fit)| (uid.to_owned(), fit)).collect());
    }
}
