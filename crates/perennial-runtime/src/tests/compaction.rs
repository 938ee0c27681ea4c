//! Large state, in the cluster's store and on external storage: checkpoints stay small, and restores are lazy and complete.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};
use std::{fs, io};

use perennial_state::{KeyedStore, SnapshotCount, StateHome};
use perennial_storage::{ClusterFiles, LocalDirectory, RetainedFiles, StorageResolver};
use perennial_test_seeds::seeds;
use perennial_types::{
    CheckpointId, DecodeError, ExecutionAttemptId, FileDigest, JobId, Key, KeyGroupRange, Location, MaxParallelism,
    OperatorId, OperatorRestore, Record, SnapshotKind, StateFile, VertexId, key_group,
};
use tempfile::TempDir;

use super::PATIENCE;
use crate::upload::{SnapshotOf, Taken, upload};
use crate::{ChainEvent, OperatorState, Restored, SnapshotWriter, StateContext, Sweeping, TaskError};

const VALUE_BYTES: usize = 200;
const UNLIMITED: u64 = u64::MAX;

/// The cluster's store. Downloads of whole runs can be held back; lookups and indexes always pass.
#[derive(Clone, Default)]
struct Store {
    files: Arc<Mutex<HashMap<FileDigest, Vec<u8>>>>,
    holds_downloads: Arc<(Mutex<bool>, Condvar)>,
    /// Whether background uploads end only when they are cancelled.
    stalls_uploads: bool,
    stalled_uploads: Arc<AtomicUsize>,
}

impl Store {
    fn add(&self, path: &Path) -> io::Result<FileDigest> {
        let (bytes, mut hasher) = (fs::read(path)?, DefaultHasher::new());
        bytes.hash(&mut hasher);
        let digest = FileDigest::from_bytes([hasher.finish().to_le_bytes(); 4].as_flattened().try_into().unwrap());
        self.files.lock().unwrap().insert(digest, bytes);
        Ok(digest)
    }

    fn upload(&self, path: &Path, is_cancelled: &AtomicBool) -> io::Result<FileDigest> {
        if !self.stalls_uploads {
            return self.add(path);
        }
        self.stalled_uploads.fetch_add(1, Ordering::Relaxed);
        while !is_cancelled.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
        self.stalled_uploads.fetch_sub(1, Ordering::Relaxed);
        Err(io::ErrorKind::Interrupted.into())
    }

    fn hold_downloads(&self, hold: bool) {
        *self.holds_downloads.0.lock().unwrap() = hold;
        self.holds_downloads.1.notify_all();
    }
}

impl ClusterFiles for Store {
    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let Range { start, end } = range.unwrap();
        if start == 0 && end >= 256 << 10 && self.files.lock().unwrap()[&digest].starts_with(b"PRNR") {
            let (held, changed) = &*self.holds_downloads;
            drop(changed.wait_while(held.lock().unwrap(), |held| *held).unwrap());
        }
        Ok(self.files.lock().unwrap()[&digest][start as usize..end as usize].to_vec())
    }
}

struct Subtask {
    of: SnapshotOf,
    context: StateContext,
    table: KeyedStore<u64, String>,
    count: SnapshotCount,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Storage {
    Cluster,
    External { is_incremental: bool },
}

const STORAGES: [Storage; 3] =
    [Storage::Cluster, Storage::External { is_incremental: true }, Storage::External { is_incremental: false }];

/// The subtasks of one operator, their TaskManager's and leader's part in a checkpoint, and what their state should be.
struct Job {
    storage: Storage,
    store: Store,
    directory: TempDir,
    subtasks: Vec<Subtask>,
    model: BTreeMap<u64, String>,
    checkpoint: u64,
    /// The files of the last checkpoint.
    files: Vec<StateFile>,
}

fn max_parallelism() -> MaxParallelism {
    MaxParallelism::new(128).unwrap()
}

impl Job {
    fn new(budget: u64) -> Self {
        Self::with(Storage::Cluster, budget)
    }

    fn with(storage: Storage, budget: u64) -> Self {
        let (store, directory) = (Store::default(), TempDir::new().unwrap());
        let (subtasks, model, files) = Default::default();
        let mut job = Self { storage, store, directory, subtasks, model, checkpoint: 0, files };
        job.restore(1, budget);
        job
    }

    /// With 4 MB of state in runs.
    fn compacted() -> Self {
        let mut job = Self::new(UNLIMITED);
        job.write(0..20_000);
        job.checkpoint(SnapshotKind::Checkpoint);
        job
    }

    fn resolver(&self) -> StorageResolver {
        if self.storage != Storage::Cluster {
            return StorageResolver::default();
        }
        let store = self.store.clone();
        let resolver = StorageResolver::default();
        let uploader = move |path: &Path, _, _, is_cancelled: &AtomicBool| store.upload(path, is_cancelled);
        resolver
            .with_cluster(self.store.clone())
            .with_staging(self.directory.path().to_owned(), Some(Arc::new(uploader)))
    }

    fn checkpoint_directory(&self) -> String {
        format!("{}/chk-{}", self.directory.path().display(), self.checkpoint)
    }

    /// Starts again from the last checkpoint, on a machine that has none of its files.
    fn restore(&mut self, parallelism: u32, budget: u64) {
        self.subtasks.clear();
        let mut location = self.checkpoint_directory();
        if self.storage == Storage::Cluster {
            self.directory = TempDir::new().unwrap();
            location = "cluster:/job/chk".to_owned();
        }
        let directory = StateHome::alone(budget).directory;
        for subtask in 0..parallelism {
            let groups = KeyGroupRange::of_subtask(subtask, max_parallelism(), parallelism);
            let home = StateHome { groups, directory: Arc::clone(&directory), ..StateHome::alone(budget) };
            let mut context = StateContext { home, ..StateContext::fresh(OperatorId::of_uid("count"), "count") };
            let overlaps = |file: &&StateFile| {
                file.key_groups.is_some_and(|own| own.first <= groups.last && groups.first <= own.last)
            };
            let keyed =
                self.files.iter().filter(overlaps).map(|file| (file.location(&Location::new(&location)), file.clone()));
            let restore = OperatorRestore {
                operator: context.info.id,
                taken: None,
                keyed: keyed.collect(),
                list: Vec::new(),
                union_list: Arc::default(),
                broadcast: None,
            };
            let state = OperatorState::open(&self.resolver(), &restore, CheckpointId(self.checkpoint), groups);
            context.restored = Restored::From(state.unwrap());
            let attempt =
                ExecutionAttemptId { vertex: VertexId::from_bytes([1; 16]), subtask, attempt: self.checkpoint as u32 };
            let of = SnapshotOf {
                job: JobId::from_bytes([2; 16]),
                attempt,
                parallelism,
                max_parallelism: max_parallelism(),
            };
            let table = context.take_store("state").unwrap();
            self.subtasks.push(Subtask { of, context, table, count: SnapshotCount::default() });
        }
    }

    fn table(&mut self, key: u64) -> &mut KeyedStore<u64, String> {
        let group = key_group(key.key_hash(), max_parallelism());
        &mut self.subtasks.iter_mut().find(|it| it.context.home.groups.contains(group)).unwrap().table
    }

    fn load(&mut self, key: u64) -> &mut KeyedStore<u64, String> {
        let expected = self.model.get(&key).cloned();
        let table = self.table(key);
        table.load(&key).unwrap();
        assert_eq!(table.get(&key), expected.as_ref(), "key {key}");
        table
    }

    fn write(&mut self, keys: Range<u64>) {
        for key in keys {
            let value = format!("{key} {} ", self.checkpoint).chars().cycle().take(VALUE_BYTES).collect::<String>();
            *self.load(key).get_or_insert_with(&key, String::new) = value.clone();
            self.model.insert(key, value);
        }
    }

    fn remove(&mut self, keys: Range<u64>) {
        for key in keys {
            self.load(key).remove(&key);
            self.model.remove(&key);
        }
    }

    /// Sets or removes keys without reading them.
    fn set(&mut self, keys: Range<u64>, value: Option<&str>) {
        for key in keys {
            self.table(key).set(key, value.map(str::to_owned)).unwrap();
            self.model.remove(&key);
            self.model.extend(value.map(|value| (key, value.to_owned())));
        }
    }

    /// Takes a checkpoint, and returns the bytes that it had to wait for.
    fn checkpoint(&mut self, kind: SnapshotKind) -> u64 {
        self.snapshot(kind, self.storage != Storage::External { is_incremental: false })
    }

    fn snapshot(&mut self, kind: SnapshotKind, is_incremental: bool) -> u64 {
        self.checkpoint += 1;
        let (resolver, mut bytes) = (self.resolver(), 0);
        let directory = self.checkpoint_directory();
        self.files.clear();
        for Subtask { of, context, table, count } in &mut self.subtasks {
            let mut writer = SnapshotWriter::new(CheckpointId(self.checkpoint), kind);
            ChainEvent::Snapshot(&mut writer).keyed(context, "state", table).unwrap();
            for _ in 0..4 {
                ChainEvent::Sweep(&mut Sweeping::new(Instant::now() + PATIENCE))
                    .keyed(context, "state", table)
                    .unwrap();
            }
            let incremental = is_incremental.then(|| count.clone());
            let taken = Taken { of: *of, writer, incremental, align: Duration::ZERO, sync: Duration::ZERO };
            let mut snapshot = upload(&resolver, taken, &Location::new(&directory)).unwrap();
            ChainEvent::Completed(CheckpointId(self.checkpoint)).keyed(context, "state", table).unwrap();
            bytes += snapshot.bytes;
            for mut file in snapshot.operators.remove(0).keyed {
                let path = file.location(&Location::new(&directory));
                if self.storage == Storage::Cluster && file.digest.is_none() {
                    file.digest = Some(self.store.add(Path::new(path.as_str())).unwrap());
                }
                self.files.push(file);
            }
        }
        let (newest, shared) =
            (CheckpointId(self.checkpoint), self.files.iter().map(|file| file.name.clone()).collect());
        let kept = RetainedFiles { checkpoints: [newest].into(), shared, newest };
        kept.delete_orphans(&LocalDirectory::new(self.directory.path())).unwrap();
        bytes
    }

    /// Takes a snapshot that is never uploaded, and whose sweep continues while the state changes.
    fn lose_snapshot(&mut self) {
        for Subtask { context, table, .. } in &mut self.subtasks {
            SnapshotWriter::new(CheckpointId(0), SnapshotKind::Checkpoint).keyed(context, "state", table).unwrap();
        }
    }

    /// Takes checkpoints until the condition holds, and returns the bytes of the largest.
    fn checkpoint_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> u64 {
        let (begun, mut largest) = (Instant::now(), 0);
        while !holds(self) {
            assert!(begun.elapsed() < PATIENCE, "{what}: {:?}", self.files);
            largest = largest.max(self.checkpoint(SnapshotKind::Checkpoint));
            std::thread::sleep(Duration::from_millis(20));
        }
        largest
    }

    fn bytes(&self, of_runs: bool) -> u64 {
        self.files.iter().filter(|file| file.is_run() == of_runs).map(|file| file.bytes).sum()
    }

    fn is_loaded(&self) -> bool {
        self.subtasks.iter().all(|subtask| subtask.table.unspilled().is_some())
    }

    fn verify(&self) {
        let mut found = BTreeMap::new();
        for Subtask { table, .. } in &self.subtasks {
            let each = |key: &u64, value: &String| {
                assert!(found.insert(*key, value.clone()).is_none(), "key {key} comes once");
                Ok::<_, TaskError>(())
            };
            table.scan(each).unwrap();
        }
        let keys = found.keys().chain(self.model.keys());
        let wrong: Vec<&u64> = keys.filter(|key| found.get(key) != self.model.get(key)).take(5).collect();
        assert_eq!(wrong, [&0; 0], "after checkpoint {}", self.checkpoint);
    }
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn no_checkpoint_writes_all_of_a_large_state_again_even_while_its_table_grows() {
    let mut job = Job::new(UNLIMITED);
    job.write(0..20_000);
    assert!(job.checkpoint(SnapshotKind::Checkpoint) > 4_000_000);
    assert!(job.bytes(false) < 10_000);
    for first in (20_000..70_000).step_by(1000) {
        job.write(first..first + 1000);
        job.remove(first - 20_000..first - 19_990);
        assert!(job.checkpoint(SnapshotKind::Checkpoint) < 500_000, "with {first} keys");
    }
    job.checkpoint_until("the files are few", |job| job.files.len() < 20);
    job.restore(1, UNLIMITED);
    job.verify();
}

#[test]
fn a_restored_subtask_works_and_takes_small_checkpoints_before_its_runs_are_downloaded() {
    let mut job = Job::compacted();
    job.store.hold_downloads(true);
    for (round, parallelism) in (0..).zip([1, 3, 2]) {
        job.restore(parallelism, UNLIMITED);
        job.write(round * 100..round * 100 + 50);
        job.remove(5000 + round * 10..5020 + round * 10);
        job.set(6000 + round..6010, None);
        assert!(job.checkpoint(SnapshotKind::Checkpoint) < 100_000);
        assert!(!job.is_loaded());
    }
    job.store.hold_downloads(false);
    assert!(job.checkpoint_until("the state is in memory", Job::is_loaded) < 100_000);
    job.verify();
    job.restore(1, UNLIMITED);
    job.verify();
}

#[test]
fn the_upload_of_a_compaction_result_outlasts_a_savepoint_and_ends_with_its_task() {
    let mut job = Job::new(UNLIMITED);
    job.store.stalls_uploads = true;
    for first in (0..4000).step_by(1000) {
        job.write(first..first + 1000);
        job.checkpoint(SnapshotKind::Checkpoint);
    }
    let uploads = |job: &Job| job.store.stalled_uploads.load(Ordering::Relaxed);
    job.checkpoint_until("the upload begins", |job| uploads(job) > 0);
    let runs = |job: &Job| job.files.iter().filter(|file| file.is_run()).count();
    let inputs = runs(&job);
    job.snapshot(SnapshotKind::Savepoint, false);
    assert!(runs(&job) < inputs, "the savepoint has the result");
    job.checkpoint(SnapshotKind::Checkpoint);
    assert_eq!((runs(&job), uploads(&job)), (inputs, 1));
    job.subtasks.clear();
    let begun = Instant::now();
    while uploads(&job) > 0 {
        assert!(begun.elapsed() < PATIENCE, "the upload continues without its task");
        std::thread::sleep(Duration::from_millis(5));
    }
    job.restore(1, UNLIMITED);
    job.verify();
}

#[test]
fn a_restore_right_after_a_bulk_load_or_a_savepoint_writes_nothing_again() {
    let stop = SnapshotKind::Suspend { drain: false };
    for (storage, kind) in
        [(STORAGES[0], SnapshotKind::FullCheckpoint), (STORAGES[0], stop), (STORAGES[1], SnapshotKind::FullCheckpoint)]
    {
        let mut job = Job::with(storage, UNLIMITED);
        job.write(0..12_000);
        job.checkpoint(SnapshotKind::Checkpoint);
        job.restore(1, UNLIMITED);
        assert!(job.checkpoint(SnapshotKind::Checkpoint) < 2000, "{storage:?}");
        assert_eq!(job.checkpoint(kind) < 2000, storage == Storage::Cluster);
        for parallelism in [3, 2] {
            job.restore(parallelism, UNLIMITED);
            assert!(job.checkpoint(SnapshotKind::Checkpoint) < 5000, "{storage:?} after {kind:?}");
        }
        job.verify();
    }
}

#[test]
fn a_state_that_grows_fast_is_compacted_and_one_that_is_overwritten_is_not() {
    let mut growing = Job::new(UNLIMITED);
    for first in (0..30_000).step_by(6000) {
        growing.write(first..first + 6000);
        assert!(growing.checkpoint(SnapshotKind::Checkpoint) < 1_500_000, "with {first} keys");
    }
    let mut hot = Job::new(UNLIMITED);
    for _ in 0..10 {
        hot.write(0..6000);
        hot.checkpoint(SnapshotKind::Checkpoint);
        assert!(hot.files.len() <= 2, "{:?}", hot.files);
    }
}

#[test]
fn the_runs_of_a_state_that_has_shrunk_are_freed() {
    let mut job = Job::compacted();
    for first in (0..19_000).step_by(1000) {
        job.remove(first..first + 1000);
        job.checkpoint(SnapshotKind::Checkpoint);
    }
    job.checkpoint_until("garbage is collected", |job| job.bytes(true) < 1 << 20);
    job.restore(1, UNLIMITED);
    job.verify();
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn the_checkpoints_of_a_spilled_state_stay_small_across_evictions() {
    let mut job = Job::new(4 << 20);
    job.write(0..30_000);
    job.checkpoint(SnapshotKind::Checkpoint);
    assert!(job.subtasks[0].table.has_spilled());
    for first in (30_000..60_000).step_by(200) {
        job.write(first..first + 200);
        assert!(job.checkpoint(SnapshotKind::Checkpoint) < 600_000, "with {first} keys");
    }
    let live = (job.model.len() * VALUE_BYTES) as u64;
    job.checkpoint_until("flushed runs are dropped", |job| job.bytes(true) + job.bytes(false) < live / 2 * 3);
    job.restore(2, 4 << 20);
    job.verify();
}

#[test]
#[ignore = "slow: all seeds"]
fn random_changes_checkpoints_and_restores_keep_the_state() {
    play_random_changes(4);
}

#[test]
fn the_first_seed_of_random_changes_keeps_the_state() {
    play_random_changes(1);
}

fn play_random_changes(default_runs: u64) {
    for seed in seeds(default_runs) {
        let mut draws = 0_u64;
        let mut below = |limit: u64| {
            let mut hasher = DefaultHasher::new();
            draws += 1;
            (seed, draws).hash(&mut hasher);
            hasher.finish() % limit
        };
        println!("seed {seed}");
        let budgets = [UNLIMITED, UNLIMITED, 8 << 20, 2 << 20];
        let mut job = Job::with(STORAGES[seed as usize % 3], budgets[seed as usize % 4]);
        job.write(0..16_000);
        for _ in 0..120 {
            for _ in 0..below(4) {
                let (first, most) = (below(24_000), if below(30) == 0 { 8000 } else { 400 });
                let keys = first..first + below(most);
                match below(8) {
                    0 | 1 => job.remove(keys),
                    2 => job.set(keys, None),
                    3 => job.set(keys, Some("set")),
                    _ => job.write(keys),
                }
                if below(8) == 0 {
                    job.lose_snapshot();
                }
            }
            job.checkpoint(if below(60) == 0 { SnapshotKind::FullCheckpoint } else { SnapshotKind::Checkpoint });
            match below(24) {
                0 => job.restore(1 + below(3) as u32, budgets[below(4) as usize]),
                1 => job.restore(1, budgets[seed as usize % 4]),
                2 => job.verify(),
                // Gives the background work time to finish.
                _ => std::thread::sleep(Duration::from_millis(below(8))),
            }
        }
        job.restore(2, UNLIMITED);
        job.verify();
    }
}

#[test]
fn keys_that_may_be_equal_with_different_encodings_are_never_searched_in_runs() {
    /// Only the first field counts. Decoding changes the second, as it may change the order of a hash set.
    #[derive(Clone, Eq)]
    struct Manual(u64, u8);

    impl PartialEq for Manual {
        fn eq(&self, other: &Self) -> bool {
            self.0 == other.0
        }
    }

    impl Hash for Manual {
        fn hash<H: Hasher>(&self, hasher: &mut H) {
            self.0.hash(hasher);
        }
    }

    impl Record for Manual {
        const FIXED_BYTES: Option<usize> = None;

        fn encode(&self, out: &mut Vec<u8>) {
            (self.0, self.1).encode(out);
        }

        fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
            <(u64, u8)>::decode(input).map(|(id, variant)| Self(id, variant + 1))
        }
    }

    impl Key for Manual {
        fn key_hash(&self) -> u32 {
            self.0.key_hash()
        }
    }

    assert!(<(u64, Option<String>, Vec<u8>)>::has_unique_encoding() && !<(u64, Option<Manual>)>::has_unique_encoding());
    let mut job = Job::new(UNLIMITED);
    let (Subtask { of, mut context, count, .. }, directory) = (job.subtasks.remove(0), job.checkpoint_directory());
    let mut table = KeyedStore::new(&context.home);
    (0..12_000).for_each(|key| table.set(Manual(key, 0), Some("v".repeat(VALUE_BYTES))).unwrap());
    for checkpoint in 1..=6 {
        table.load(&Manual(checkpoint, 99)).unwrap();
        assert!(table.remove(&Manual(checkpoint, 99)).is_some());
        let mut writer = SnapshotWriter::new(CheckpointId(checkpoint), SnapshotKind::Checkpoint);
        ChainEvent::Snapshot(&mut writer).keyed(&context, "state", &mut table).unwrap();
        assert!(!table.sweep(Instant::now() + PATIENCE));
        let taken = Taken { of, writer, incremental: Some(count.clone()), align: Duration::ZERO, sync: Duration::ZERO };
        let snapshot = upload(&StorageResolver::default(), taken, &Location::new(&directory)).unwrap();
        if checkpoint % 2 == 0 {
            assert!(snapshot.bytes < 2000, "checkpoints between restores are incremental");
            context = super::incremental::restoring(&snapshot.operators[0].keyed, &directory, 0, 1, UNLIMITED);
            table = context.take_store("state").unwrap();
            assert_eq!(table.unspilled().unwrap().count() as u64, 12_000 - checkpoint);
        }
    }
}
