//! Timers and window panes in incremental checkpoints, through restores at other parallelisms.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use perennial_state::{KeyedStore, SnapshotCount};
use perennial_test_seeds::seeds;
use perennial_types::{
    CheckpointId, ExecutionAttemptId, JobId, Key, Location, SnapshotKind, StateFile, VertexId, key_group, murmur,
};
use tempfile::TempDir;

use super::PATIENCE;
use super::incremental::restoring;
use crate::timers::{TimeDomain, Timer, Timers};
use crate::upload::{SnapshotOf, Taken, upload};
use crate::{ByOwned, ChainEvent, SnapshotWriter, StateContext, Sweeping, TaskError};

/// The subtasks of an operator whose state is an `S`.
struct Job<S> {
    directory: TempDir,
    subtasks: Vec<(StateContext, S, SnapshotCount)>,
    checkpoint: u64,
    files: Vec<StateFile>,
    restore: fn(&mut StateContext) -> Result<S, TaskError>,
    control: fn(&mut S, &StateContext, &mut ChainEvent<'_>) -> Result<(), TaskError>,
}

impl<S> Job<S> {
    fn new(
        restore: fn(&mut StateContext) -> Result<S, TaskError>,
        control: fn(&mut S, &StateContext, &mut ChainEvent<'_>) -> Result<(), TaskError>,
    ) -> Self {
        let directory = TempDir::new().unwrap();
        let mut job = Self { directory, subtasks: Vec::new(), checkpoint: 0, files: Vec::new(), restore, control };
        job.restart(1, u64::MAX);
        job
    }

    fn location(&self) -> String {
        self.directory.path().join("chk").display().to_string()
    }

    fn restart(&mut self, parallelism: u32, budget: u64) {
        self.subtasks.clear();
        for subtask in 0..parallelism {
            let mut context = restoring(&self.files, &self.location(), subtask, parallelism, budget);
            let state = (self.restore)(&mut context).unwrap();
            self.subtasks.push((context, state, SnapshotCount::default()));
        }
    }

    fn owner(&mut self, key: u64) -> &mut (StateContext, S, SnapshotCount) {
        let owns = |of: &StateContext| of.home.groups.contains(key_group(key.key_hash(), of.home.max_parallelism));
        self.subtasks.iter_mut().find(|(of, ..)| owns(of)).unwrap()
    }

    /// Returns the written bytes.
    fn checkpoint(&mut self) -> u64 {
        self.checkpoint += 1;
        self.files.clear();
        let (location, parallelism, mut bytes) = (self.location(), self.subtasks.len() as u32, 0);
        for (subtask, (context, state, count)) in (0..).zip(&mut self.subtasks) {
            let mut writer = SnapshotWriter::incremental(CheckpointId(self.checkpoint), SnapshotKind::Checkpoint);
            (self.control)(state, context, &mut ChainEvent::Snapshot(&mut writer)).unwrap();
            (self.control)(state, context, &mut ChainEvent::Sweep(&mut Sweeping::new(Instant::now() + PATIENCE)))
                .unwrap();
            let attempt =
                ExecutionAttemptId { vertex: VertexId::from_bytes([1; 16]), subtask, attempt: self.checkpoint as u32 };
            let max_parallelism = context.home.max_parallelism;
            let of = SnapshotOf { job: JobId::from_bytes([2; 16]), attempt, parallelism, max_parallelism };
            let taken =
                Taken { of, writer, incremental: Some(count.clone()), align: Duration::ZERO, sync: Duration::ZERO };
            let mut snapshot = upload(&Default::default(), taken, &Location::new(&location)).unwrap();
            self.files.append(&mut snapshot.operators[0].keyed);
            bytes += snapshot.bytes;
        }
        bytes
    }
}

impl Job<Timers<u64>> {
    fn timers(&mut self, key: u64) -> &mut Timers<u64> {
        let timers = &mut self.owner(key).1;
        timers.begin(&[key], &ByOwned::new(|key: &u64| *key)).unwrap();
        timers
    }

    fn fire(&mut self, until: i64) -> Vec<(i64, u64)> {
        let mut all = Vec::new();
        for (_, timers, _) in &mut self.subtasks {
            let due = std::iter::from_fn(|| timers.pop(TimeDomain::EventTime, until).unwrap());
            let due = Vec::from_iter(due.map(|(timer, key)| (timer.timestamp, key)));
            assert!(due.is_sorted_by_key(|(time, _)| *time));
            all.extend(due);
        }
        all.sort_unstable();
        all
    }
}

#[test]
fn restored_timers_are_not_written_again() {
    let mut job = Job::new(Timers::restore, Timers::control);
    (0..10_000).for_each(|key| assert!(job.timers(key).register(&key, Timer::event_time(key as i64))));
    assert!(job.checkpoint() > 50_000);
    for (round, parallelism) in (0..).zip([1, 3, 2]) {
        job.restart(parallelism, u64::MAX);
        assert_eq!(job.fire(round), [(round, round as u64)]);
        assert!(job.checkpoint() < 10_000);
    }
    assert!(job.fire(i64::MAX).into_iter().eq((3..10_000).map(|key| (key as i64, key))));
}

#[test]
fn a_queue_whose_file_is_missing_is_rebuilt_from_the_state() {
    let mut job = Job::new(Timers::restore, Timers::control);
    (0..3000).for_each(|key| assert!(job.timers(key).register(&key, Timer::event_time(key as i64))));
    job.checkpoint();
    let [_store, queue, _state] = &job.files[..] else { panic!("{:?}", job.files) };
    std::fs::remove_file(queue.location(&job.location().into()).as_str()).unwrap();
    job.restart(2, u64::MAX);
    assert!(job.fire(i64::MAX).into_iter().eq((0..3000).map(|key| (key as i64, key))));
}

/// The leader may be deleting such a file.
#[test]
fn a_file_that_one_checkpoint_has_omitted_is_not_named_again() {
    let mut job = Job::new(Timers::restore, Timers::control);
    let [first, hot, last] = [(1, 3000), (2, 3000), (3, 0)].map(|(time, keys)| {
        (0..keys).for_each(|key| assert!(job.timers(key).register(&key, Timer::event_time(time))));
        job.checkpoint();
        BTreeSet::from_iter(job.files.iter().map(|file| file.name.clone()))
    });
    assert_eq!([first.len(), hot.len(), last.len()], [3, 1, 4]);
    assert!(first.is_disjoint(&last), "{first:?} {last:?}");
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn random_changes_checkpoints_and_restores_fire_each_timer_once() {
    for seed in seeds(2) {
        let mut draws = (seed as u32) << 20;
        let mut below = |limit: u32| {
            draws += 1;
            murmur(draws) % limit
        };
        let (mut job, mut model) = (Job::new(Timers::restore, Timers::control), BTreeSet::new());
        for now in 0..80 {
            for _ in 0..if below(10) == 0 { 8000 } else { below(600) } {
                let (key, time) = (u64::from(below(20_000)), now + i64::from(below(100)));
                assert_eq!(job.timers(key).register(&key, Timer::event_time(time)), model.insert((time, key)));
                if let Some((time, key)) = model.range((time + 1, key)..).next().copied().filter(|_| below(4) == 0) {
                    assert!(job.timers(key).delete(&key, Timer::event_time(time)) && model.remove(&(time, key)));
                }
            }
            assert!(job.fire(now).into_iter().eq(model.extract_if(..(now + 1, 0), |_| true)), "seed {seed} at {now}");
            job.checkpoint();
            if below(12) == 0 {
                job.restart(1 + below(3), if below(3) == 0 { 500_000 } else { u64::MAX });
            }
        }
        assert!(job.fire(i64::MAX).into_iter().eq(model), "seed {seed}");
    }
}

/// Counts by pane and key, and what they should be.
struct Counts {
    job: Job<BTreeMap<i64, KeyedStore<u64, u64>>>,
    model: BTreeMap<(i64, u64), u64>,
}

impl Counts {
    fn new() -> Self {
        let job = Job::<BTreeMap<_, _>>::new(
            |of| Ok(of.take_parts("panes")?.into_iter().collect()),
            |panes, of, event| event.keyed_parts(of, "panes", panes.iter_mut().map(|(start, store)| (*start, store))),
        );
        Self { job, model: BTreeMap::new() }
    }

    /// Checks and increments the counts of the first `keys` keys.
    fn count(&mut self, pane: i64, keys: u64) {
        for key in 0..keys {
            let (of, panes, _) = self.job.owner(key);
            let store = panes.entry(pane).or_insert_with(|| KeyedStore::new(&of.home));
            store.load(&key).unwrap();
            let (value, expected) = (store.get_or_insert_with(&key, || 0), self.model.entry((pane, key)).or_default());
            assert_eq!(value, expected);
            (*value, *expected) = (*value + 1, *expected + 1);
        }
    }
}

#[test]
fn a_checkpoint_writes_only_the_changes_of_large_panes_also_after_a_restore() {
    let mut counts = Counts::new();
    let sizes = [(-10, 15_000), (0, 20), (10, 15_000)];
    sizes.into_iter().for_each(|(pane, keys)| counts.count(pane, keys));
    assert!(counts.job.checkpoint() + counts.job.checkpoint() > 100_000);
    for parallelism in [1, 3, 2] {
        sizes.into_iter().for_each(|(pane, _)| counts.count(pane, 10));
        assert!(counts.job.checkpoint() < 20_000);
        counts.job.restart(parallelism, u64::MAX);
    }
    sizes.into_iter().for_each(|(pane, keys)| counts.count(pane, keys));
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn many_small_panes_are_not_written_by_every_checkpoint() {
    let (mut counts, panes, keys) = (Counts::new(), 0..200, 2000);
    panes.clone().for_each(|pane| counts.count(pane, keys));
    let all_bytes = counts.job.checkpoint();
    // This checkpoint finds the panes unchanged, and sorts them.
    counts.job.checkpoint();
    for parallelism in [1, 2, 1] {
        counts.count(100, 10);
        let bytes = counts.job.checkpoint();
        assert!(bytes < all_bytes / 2, "{bytes} of {all_bytes} bytes");
        counts.job.restart(parallelism, u64::MAX);
    }
    panes.for_each(|pane| counts.count(pane, keys));
}
