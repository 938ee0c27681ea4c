//! Incremental checkpoints: what is restored from their runs is what there was.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use perennial_state::{KeyedStore, SnapshotCount, StateHome};
use perennial_test_seeds::seeded;
use perennial_types::{
    CheckpointId, Declined, ExecutionAttemptId, JobId, KeyGroupRange, Location, MaxParallelism, OperatorId,
    OperatorRestore, SnapshotKind, StateFile, VertexId,
};
use proptest::prelude::*;

use crate::upload::{SnapshotOf, Taken, upload};
use crate::{ChainEvent, OperatorState, Restored, SnapshotWriter, StateContext, Sweeping};

const MAX_PARALLELISM: u32 = 128;

/// The operator in a subtask of several, with so many bytes of memory.
fn context(subtask: u32, parallelism: u32, budget: u64) -> StateContext {
    let groups = KeyGroupRange::of_subtask(subtask, MaxParallelism::new(MAX_PARALLELISM).unwrap(), parallelism);
    let home = StateHome { groups, ..StateHome::alone(budget) };
    StateContext { home, ..StateContext::fresh(OperatorId::of_uid("count"), "count") }
}

/// A subtask of several that has a table, and takes incremental checkpoints of it.
struct Subtask {
    of: SnapshotOf,
    state: StateContext,
    table: KeyedStore<u64, u64>,
    model: BTreeMap<u64, u64>,
    count: SnapshotCount,
}

impl Subtask {
    fn new(subtask: u32, parallelism: u32) -> Self {
        Self::of(context(subtask, parallelism, u64::MAX), subtask, parallelism)
    }

    fn of(mut state: StateContext, subtask: u32, parallelism: u32) -> Self {
        let attempt = ExecutionAttemptId { vertex: VertexId::from_bytes([1; 16]), subtask, attempt: 0 };
        let max_parallelism = MaxParallelism::new(MAX_PARALLELISM).unwrap();
        let of = SnapshotOf { job: JobId::from_bytes([2; 16]), attempt, parallelism, max_parallelism };
        let table = state.take_store("state").unwrap();
        Self { of, state, table, model: BTreeMap::new(), count: SnapshotCount::default() }
    }

    fn take(&mut self, checkpoint: u64, kind: SnapshotKind) -> Taken {
        let mut writer = SnapshotWriter::new(CheckpointId(checkpoint), kind);
        ChainEvent::Snapshot(&mut writer).keyed(&self.state, "state", &mut self.table).unwrap();
        Taken {
            of: self.of,
            writer,
            incremental: Some(self.count.clone()),
            align: Duration::ZERO,
            sync: Duration::ZERO,
        }
    }

    fn write(&mut self, key: u64, value: u64) {
        self.table.load(&key).unwrap();
        assert_eq!(self.table.get(&key), self.model.get(&key));
        *self.table.get_or_insert_with(&key, || 0) = value;
        self.model.insert(key, value);
    }

    fn remove(&mut self, key: u64) {
        self.table.load(&key).unwrap();
        assert_eq!(self.table.remove(&key), self.model.remove(&key));
    }

    fn sweep(&mut self) {
        loop {
            let mut sweeping = Sweeping::new(Instant::now());
            ChainEvent::Sweep(&mut sweeping).keyed(&self.state, "state", &mut self.table).unwrap();
            if !sweeping.more() {
                return;
            }
        }
    }
}

/// A subtask of several that goes on from these files.
pub(super) fn restoring(
    files: &[StateFile],
    directory: &str,
    subtask: u32,
    parallelism: u32,
    budget: u64,
) -> StateContext {
    let of = context(subtask, parallelism, budget);
    let keyed = files.iter().map(|file| (file.location(&Location::new(directory)), file.clone())).collect();
    let (list, union_list) = (Vec::new(), Vec::new());
    let restore = OperatorRestore {
        operator: of.info.id,
        taken: None,
        keyed,
        list,
        union_list: union_list.into(),
        broadcast: None,
    };
    let state = OperatorState::open(&Default::default(), &restore, CheckpointId(1), of.home.groups).unwrap();
    StateContext { restored: Restored::From(state), ..of }
}

/// What subtasks of this parallelism find in the files, all together.
fn restored(files: &[StateFile], directory: &str, parallelism: u32) -> BTreeMap<u64, u64> {
    let mut all = BTreeMap::new();
    for subtask in 0..parallelism {
        let mut of = restoring(files, directory, subtask, parallelism, u64::MAX);
        for (key, value) in of.take_entries("state").unwrap() {
            assert!(all.insert(key, value).is_none());
        }
    }
    all
}

#[derive(Debug, Clone)]
enum Op {
    /// Writes so many keys from this one on.
    Write(u64, u64),
    Remove(u64, u64),
    /// A checkpoint; whether it comes to be written.
    Checkpoint(bool),
    Savepoint,
    /// A checkpoint from which the job goes on, with this parallelism and budget.
    Restart(u32, u64),
}

/// None, one that some hundred keys fill, and one that all keys fit into.
fn budgets() -> impl Strategy<Value = u64> {
    prop_oneof![Just(0), Just(6_000), Just(u64::MAX)]
}

proptest! {
    #![proptest_config(seeded(20))]

    /// Subtasks take many checkpoints, some of which are lost and some are savepoints; each that was written gives back the
    /// state at its barrier, to subtasks of another number and with another budget.
    #[test]
    fn each_checkpoint_gives_back_its_state_at_any_parallelism(
        ops in prop::collection::vec(prop_oneof![
            12 => (0u64..600, 1u64..40).prop_map(|(key, count)| Op::Write(key, count)),
            6 => (0u64..600, 1u64..40).prop_map(|(key, count)| Op::Remove(key, count)),
            5 => (0u8..5).prop_map(|n| Op::Checkpoint(n > 0)),
            1 => Just(Op::Savepoint),
            2 => (1u32..4, budgets()).prop_map(|(parallelism, budget)| Op::Restart(parallelism, budget)),
        ], 1..60),
        parallelism in 1u32..5,
        budget in budgets(),
    ) {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path().join("job");
        let mut subtasks = Vec::from([0, 1].map(|subtask| Subtask::of(context(subtask, 2, budget), subtask, 2)));
        fn owner(subtasks: &mut [Subtask], key: u64) -> &mut Subtask {
            let group = perennial_types::key_group(key as u32, MaxParallelism::new(MAX_PARALLELISM).unwrap());
            subtasks.iter_mut().find(|subtask| subtask.state.home.groups.contains(group)).unwrap()
        }
        (0..600).for_each(|key| owner(&mut subtasks, key).write(key, 0));
        for (number, op) in (1..).zip(ops) {
            let (kind, is_written) = match op {
                Op::Write(first, count) => {
                    (first..first + count).for_each(|key| owner(&mut subtasks, key).write(key, number));
                    continue;
                }
                Op::Remove(first, count) => {
                    (first..first + count).for_each(|key| owner(&mut subtasks, key).remove(key));
                    continue;
                }
                Op::Checkpoint(is_written) => (SnapshotKind::Checkpoint, is_written),
                Op::Restart(..) => (SnapshotKind::Checkpoint, true),
                Op::Savepoint => (SnapshotKind::Savepoint, true),
            };
            let chk = directory.join(format!("chk-{number}"));
            let chk = chk.to_str().unwrap();
            let (mut files, mut expected, mut whole) = (Vec::new(), BTreeMap::new(), true);
            for subtask in &mut subtasks {
                let taken = subtask.take(number, kind);
                expected.append(&mut subtask.model.clone());
                let keys: Vec<u64> = subtask.model.keys().copied().take(number as usize % 30).collect();
                keys.into_iter().for_each(|key| subtask.write(key, number));
                subtask.sweep();
                // That of the first subtask is lost.
                if is_written || subtask.of.attempt.subtask > 0 {
                    let snapshot = upload(&Default::default(), taken, &Location::new(chk)).unwrap();
                    let keyed = snapshot.operators[0].keyed.clone();
                    prop_assert!(keyed.iter().filter(|file| !file.is_run()).count() == 1 || !kind.is_savepoint());
                    files.extend(keyed);
                } else {
                    whole = false;
                }
            }
            if whole {
                prop_assert_eq!(&restored(&files, chk, parallelism), &expected);
            }
            if let Op::Restart(all, budget) = op {
                let restart = |subtask| Subtask::of(restoring(&files, chk, subtask, all, budget), subtask, all);
                subtasks = (0..all).map(restart).collect();
                expected.into_iter().for_each(|(key, value)| _ = owner(&mut subtasks, key).model.insert(key, value));
            }
        }
    }
}

/// A value that takes all its eight bytes in a packed run.
fn scrambled(key: u64) -> u64 {
    key.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// A run is stored once, and again when somebody has removed it.
#[test]
fn runs_are_stored_once() {
    let directory = tempfile::tempdir().unwrap();
    let chk = directory.path().join("chk-1").display().to_string();
    let mut subtask = Subtask::of(context(0, 1, 20_000), 0, 1);
    (0..4_000).for_each(|key| subtask.write(key, scrambled(key)));
    let mut take = |checkpoint| {
        subtask.write(7, checkpoint);
        let taken = subtask.take(checkpoint, SnapshotKind::Checkpoint);
        subtask.sweep();
        upload(&Default::default(), taken, &Location::new(&chk)).unwrap()
    };
    let [first, second] = [take(1), take(2)];
    assert!(first.bytes > 4_000 * 10 && second.bytes < first.bytes / 10, "{} and {} bytes", first.bytes, second.bytes);
    let run = second.operators[0].keyed.iter().find(|file| file.is_run()).unwrap();
    std::fs::remove_file(run.location(&Location::new(&chk)).as_str()).unwrap();
    assert_eq!(restored(&take(3).operators[0].keyed, &chk, 1).len(), 4_000);
}

/// The file is removed, with or without the local copy. Or both are damaged, which a full checkpoint finds. No task has to restart.
#[test]
fn after_a_file_was_removed_or_damaged_the_next_checkpoint_is_whole() {
    for (keys, removes_local, damages) in
        [(100, false, false), (10_000, false, false), (10_000, true, false), (10_000, false, true)]
    {
        let directory = tempfile::tempdir().unwrap();
        let chk = directory.path().join("chk-1").display().to_string();
        let mut subtask = Subtask::new(0, 1);
        let local = subtask.state.home.directory.path().to_owned();
        (0..keys).for_each(|key| subtask.write(key, key));
        let mut checkpoint = |checkpoint, kind| {
            subtask.write(7, checkpoint);
            let taken = subtask.take(checkpoint, kind);
            subtask.sweep();
            upload(&Default::default(), taken, &Location::new(&chk))
                .map(|mut snapshot| snapshot.operators.remove(0).keyed)
        };
        let path = checkpoint(1, SnapshotKind::Checkpoint).unwrap()[0].location(&Location::new(&chk)).to_string();
        if damages { std::fs::write(path, "damaged") } else { std::fs::remove_file(path) }.unwrap();
        if removes_local {
            std::fs::remove_dir_all(local).unwrap();
        }
        if removes_local || damages {
            let result = checkpoint(2, if damages { SnapshotKind::FullCheckpoint } else { SnapshotKind::Checkpoint });
            assert!(matches!(result, Err(Declined::Retry(_))), "{result:?}");
        }
        let files = checkpoint(3, SnapshotKind::Checkpoint).unwrap();
        assert!(restored(&files, &chk, 1) == subtask.model);
    }
}

/// A checkpoint writes as much as has changed, and its files are few however many there were.
#[test]
fn bytes_follow_the_change() {
    let directory = tempfile::tempdir().unwrap();
    let chk = directory.path().join("chk-1");
    let mut subtask = Subtask::new(0, 1);
    subtask.table.expect(100_000, 0);
    (0..50_000).for_each(|key| subtask.write(key, scrambled(key)));
    let (mut checkpoint, mut bytes, begun) = (0, Vec::new(), Instant::now());
    for round in 1..=40u64 {
        let mut written = 0;
        // Compactions take their time.
        loop {
            checkpoint += 1;
            let taken = subtask.take(checkpoint, SnapshotKind::Checkpoint);
            subtask.sweep();
            let snapshot = upload(&Default::default(), taken, &Location::new(chk.to_str().unwrap())).unwrap();
            let files = &snapshot.operators[0].keyed;
            written += snapshot.bytes - files.last().unwrap().bytes;
            assert!(files.iter().all(|file| file.shared) && begun.elapsed() < super::PATIENCE);
            if files.len() <= 10 {
                break;
            }
        }
        bytes.push(written);
        (0..500).for_each(|n| subtask.write((round * 500 + n) % 50_000, round));
    }
    // An entry with its lengths and its bits in the filter; and a block for each key group.
    let (entry, frame) = (20, 128 * 20);
    let (whole, changes) = bytes.split_first().unwrap();
    assert!(changes[..2].iter().all(|bytes| *bytes < 500 * entry + frame), "{changes:?}");
    // Later checkpoints also write the results of compactions, but never all state.
    assert!(*whole > 50_000 * 10 && changes.iter().all(|bytes| *bytes < whole / 2), "{bytes:?}");
    assert!(changes.iter().sum::<u64>() < 5 * 39 * (500 * entry + frame), "{changes:?}");
}
