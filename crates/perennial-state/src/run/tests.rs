//! A run gives back what was written, and refuses everything else.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::{self, ThreadId};
use std::time::Duration;

use perennial_storage::{ClusterFiles, LocalDirectory, StorageResolver};
use perennial_test_seeds::seeded;
use perennial_types::{CheckpointId, FileDigest, Location};
use proptest::prelude::*;

use super::*;
use crate::{EntryBuffer, Frozen, StateHome, StateMeter, TimeQueue};

type Entries = BTreeMap<(Rank, Vec<u8>), Option<Vec<u8>>>;

/// Keys in three key groups. Every fifth is removed, and some values are empty or long.
fn sample(keys: u16) -> Entries {
    let entry = |number: u16| {
        let key = number.to_string().into_bytes();
        let value = (!number.is_multiple_of(5)).then(|| vec![number as u8; usize::from(number * 13 % 150)]);
        ((Rank::of(KeyGroup(number % 3), &key), key), value)
    };
    (0..keys).map(entry).collect()
}

fn write(home: &StateHome, entries: &Entries) -> Run {
    write_as(home, entries, RunShape { block_bytes: 200, filter_bytes_max: 1 << 20, precise_filter_bytes: 0 })
}

fn write_as(home: &StateHome, entries: &Entries, shape: RunShape) -> Run {
    let mut writer = RunWriter::new(home, entries.len() as u64, shape).unwrap();
    for ((rank, key), value) in entries {
        writer.push(Entry { rank: *rank, key, value: value.as_deref() }).unwrap();
    }
    writer.finish().unwrap()
}

/// Opens these bytes as the run that a checkpoint names, and reads all of it.
fn read(home: &StateHome, bytes: &[u8], file: &StateFile, groups: KeyGroupRange) -> Result<Entries, StateFileError> {
    let place = home.directory.new_file().unwrap();
    fs::write(&place.path, bytes).unwrap();
    let mut merged = Merged::new(&[Arc::new(Run::open(Arc::new(RunFile::new(place.into(), None)), file, groups)?)]);
    let mut all = Entries::new();
    while let Some(Entry { rank, key, value }) = merged.next()? {
        all.insert((rank, key.to_vec()), value.map(<[u8]>::to_vec));
    }
    Ok(all)
}

/// Looks for each key twice in one search, and compares what comes with the entries that have values.
fn find_all(runs: &[Arc<Run>], entries: &Entries, meter: &StateMeter) -> Result<(), StateFileError> {
    let (mut search, mut found) = (Search::default(), BTreeMap::new());
    for (rank, key) in entries.keys().chain(entries.keys()) {
        search.add(rank.group(), |out| out.extend(key));
    }
    search.finish(runs, meter, &mut |key, value| {
        assert!(found.insert(key.to_vec(), value.to_vec()).is_none(), "each key comes once");
        Ok(())
    })?;
    assert!(found == entries.iter().filter_map(|((_, key), value)| Some((key.clone(), value.clone()?))).collect());
    Ok(())
}

#[test]
fn each_key_is_found_and_few_strangers_cost_a_read() {
    let (home, entries) = (StateHome::alone(0), sample(2000));
    let (runs, reads) = ([Arc::new(write(&home, &entries))], || home.meter.disk_reads.swap(0, Ordering::Relaxed));
    find_all(&runs, &entries, &home.meter).unwrap();
    assert_eq!(reads(), 2000);
    let strangers = sample(4000).into_keys().filter(|key| !entries.contains_key(key));
    find_all(&runs, &strangers.map(|key| (key, None)).collect(), &home.meter).unwrap();
    assert!(reads() < 100);
}

#[test]
fn slow_reads_of_a_local_file_start_no_threads() {
    let (home, entries) = (StateHome::alone(0), sample(5000));
    let runs = [Arc::new(write(&home, &entries))];
    let wanted: Entries = entries.into_iter().step_by(250).collect();
    let file = fs::File::open(&runs[0].file.place.path).unwrap();
    file.sync_all().unwrap();
    let reads_of_this_thread = || -> usize {
        let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
        counters.lines().find_map(|line| line.strip_prefix("syscr: ")).unwrap().parse().unwrap()
    };
    for _ in 0..5 {
        rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        let before = reads_of_this_thread();
        find_all(&runs, &wanted, &home.meter).unwrap();
        assert!(reads_of_this_thread() - before >= wanted.len());
    }
}

#[test]
fn the_newest_run_that_has_a_key_decides_in_a_search_and_in_a_merge() {
    let (home, mut expected) = (StateHome::alone(0), Entries::new());
    let runs = [1, 7, 2, 3, 500].map(|step: usize| {
        let changed = |(at, (key, _))| (key, (at % 4 != step % 4).then(|| vec![step as u8]));
        let entries: Entries = sample(900).into_iter().step_by(step).enumerate().map(changed).collect();
        expected.extend(entries.clone());
        Arc::new(write(&home, &entries))
    });
    find_all(&runs, &expected, &home.meter).unwrap();
    let (mut merged, mut expected) = (Merged::new(&runs), expected.iter());
    while let Some(entry) = merged.next().unwrap() {
        let ((rank, key), value) = expected.next().unwrap();
        assert_eq!(entry, Entry { rank: *rank, key, value: value.as_deref() });
    }
    assert!(expected.next().is_none());
}

/// [`sample`], and a key group with entries that are worth packing.
fn sample_with_counts(keys: u16, counts: u64) -> Entries {
    let count = |number: u64| {
        let key = (number * 1000).to_le_bytes().to_vec();
        let value = (number % 7 != 3).then(|| (number % 5).to_le_bytes().to_vec());
        ((Rank::of(KeyGroup(0), &key), key), value)
    };
    sample(keys).into_iter().filter(|((rank, _), _)| rank.group().0 > 0).chain((0..counts).map(count)).collect()
}

fn home_of_version(run_version: u32) -> StateHome {
    StateHome { run_version, ..StateHome::alone(0) }
}

/// These bytes are read for ever. Key groups of other subtasks do not count.
fn check_fixture(version: u32, mut entries: Entries) {
    let home = home_of_version(version);
    let run = write(&home, &entries);
    let (written, file) = (fs::read(&run.file.place.path).unwrap(), run.as_file("a", CheckpointId(1), false));
    let fixture = fs::read(format!("{}/fixtures/run-v{version}.bin", env!("CARGO_MANIFEST_DIR"))).unwrap();
    assert_eq!((&written, file.crc), (&fixture, crc32fast::hash(&fixture)));
    assert_eq!(read(&home, &fixture, &file, home.groups).unwrap(), entries);
    entries.retain(|(rank, _), _| rank.group().0 == 1);
    assert_eq!(read(&home, &fixture, &file, KeyGroupRange { first: 1, last: 1 }).unwrap(), entries);
}

#[test]
fn version_1_is_its_fixture_and_foreign_key_groups_do_not_count() {
    check_fixture(1, sample(12));
}

#[test]
fn packed_runs_keep_their_bytes() {
    check_fixture(2, sample_with_counts(12, 60));
}

#[test]
fn a_run_that_is_changed_or_cut_off_is_refused_wherever_that_is() {
    for version in 1..=Run::VERSION {
        let home = home_of_version(version);
        let run = write(&home, &sample_with_counts(12, 60));
        let (bytes, file) = (fs::read(&run.file.place.path).unwrap(), run.as_file("a", CheckpointId(1), false));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1 << (at % 8);
            assert!(read(&home, &changed, &file, home.groups).is_err(), "byte {at} is free");
            for bytes_named in [at as u64, file.bytes] {
                let file = StateFile { bytes: bytes_named, ..file.clone() };
                assert!(read(&home, &bytes[..at], &file, home.groups).is_err(), "{at} bytes");
            }
        }
        let mut of_other_version = bytes;
        of_other_version[4] ^= 3;
        let error = read(&home, &of_other_version, &file, home.groups).unwrap_err();
        assert!(error.to_string().contains("the checksum of the index is wrong"), "{error}");
    }
}

/// Keys of up to 25 bits with counts of up to 3 bits.
fn counts(keys: impl Iterator<Item = u64>, count: impl Fn(u64) -> Option<u64>) -> Entries {
    let entry = |number: u64| {
        let key = (number * 7919 % 30_000_001).to_le_bytes().to_vec();
        let value = count(number).map(|count| (count % 8).to_le_bytes().to_vec());
        ((Rank::of(KeyGroup(number as u16 % 3), &key), key), value)
    };
    keys.map(entry).collect()
}

#[test]
fn an_integer_key_with_a_count_takes_about_five_bytes_and_blocks_keep_their_size() {
    let home = StateHome::alone(u64::MAX);
    let entries = counts(0..20_000, Some);
    let shape = RunShape::for_restore(&home, 16 * 20_000);
    let run = write_as(&home, &entries, shape);
    assert!(run.bytes < 20_000 * 11 / 2, "{} bytes", run.bytes);
    let block_bytes = run.extent(0..run.ranks.len()).end / run.ranks.len() as u64;
    assert!(block_bytes.abs_diff(shape.block_bytes) < shape.block_bytes / 8, "{block_bytes} bytes");
    let live = sample_live(&[Arc::new(run)]).unwrap();
    assert_eq!(HashSet::<_>::from_iter(live.iter().map(|entry| &entry.key)).len(), SAMPLED_BYTES);
}

proptest! {
    #![proptest_config(seeded(16))]

    #[test]
    fn runs_of_both_versions_are_searched_and_merged_together(
        runs in prop::collection::vec((1..=Run::VERSION, 0..300_u64, 1..400_u64, 1..9_u64), 1..6),
    ) {
        let mut expected = Entries::new();
        let mut written = Vec::new();
        for (version, first, keys, step) in runs {
            let entries = counts(first..first + keys, |key| (key % (step * step) != 1).then_some(key + step));
            written.push(Arc::new(write(&home_of_version(version), &entries)));
            expected.extend(entries);
        }
        let absent = counts(1000..1200, |_| None);
        find_all(&written, &expected.clone().into_iter().chain(absent).collect(), &StateMeter::default()).unwrap();
        let mut merged = Merged::new(&written);
        for ((rank, key), value) in &expected {
            prop_assert_eq!(merged.next().unwrap(), Some(Entry { rank: *rank, key, value: value.as_deref() }));
        }
        prop_assert_eq!(merged.next().unwrap(), None);
    }
}

#[test]
fn an_index_of_several_pieces_is_read_whole() {
    let (home, keys) = (StateHome::alone(0), (0..70_000u32).map(|number| number.to_le_bytes().to_vec()));
    let entries: Entries = keys.map(|key| ((Rank::of(KeyGroup(0), &key), key), Some(vec![7; 200]))).collect();
    let run = write(&home, &entries);
    assert!(ROW_BYTES * run.ranks.len() as u64 > TAIL_PIECE_BYTES);
    let file = run.as_file("a", CheckpointId(1), false);
    let opened = Run::open(Arc::new(RunFile::new(Arc::clone(&run.file.place), None)), &file, home.groups).unwrap();
    assert!(opened.ranks == run.ranks && opened.offsets == run.offsets && opened.filter.0 == run.filter.0);
}

#[test]
fn files_and_their_directory_go_with_their_last_user() {
    let home = StateHome::alone(0);
    let (directory, run) = (home.directory.path().to_owned(), write(&home, &sample(1)));
    drop(home);
    assert!(run.file.place.path.exists());
    drop(run);
    assert!(!directory.exists());
}

/// A cluster that gives blocks after a moment, and notes who has asked. It gives the whole file, or refuses it, when the test says so.
struct Slow(Vec<u8>, Arc<OnceLock<bool>>, Arc<Mutex<HashSet<ThreadId>>>);

impl ClusterFiles for Slow {
    fn get(&self, _: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let bytes = range.map(|range| &self.0[range.start as usize..range.end as usize]).unwrap();
        self.2.lock().unwrap().insert(thread::current().id());
        thread::sleep(Duration::from_micros(100));
        if bytes.len() == self.0.len() && !self.1.wait() {
            Err(io::Error::new(io::ErrorKind::NotFound, "it is gone"))
        } else {
            Ok(bytes.to_vec())
        }
    }
}

#[test]
fn keys_are_found_before_the_file_is_here_and_a_checkpoint_waits_for_it() {
    let (home, entries, next) = (StateHome::alone(0), sample_with_counts(5000, 10_000), tempfile::tempdir().unwrap());
    let written = write(&home, &entries);
    let (bytes, file) = (fs::read(&written.file.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    let address = Location::cluster().join(FileDigest::from_bytes([1; 32]));
    for arrives in [false, true] {
        let (gate, readers) = (Arc::new(OnceLock::new()), Arc::default());
        let resolver =
            StorageResolver::default().with_cluster(Slow(bytes.clone(), Arc::clone(&gate), Arc::clone(&readers)));
        let run = Arc::new(Run::restore(&resolver, &file, &address, &home.directory, home.groups).unwrap());
        let find_all = || find_all(&[Arc::clone(&run)], &entries, &home.meter);
        find_all().unwrap();
        assert!(readers.lock().unwrap().len() > 10, "remote blocks are read concurrently");
        assert!(!run.file.place.path.exists());
        gate.set(arrives).unwrap();
        let stored = run.store(&file, &LocalDirectory::new(next.path()));
        assert_eq!((stored.is_ok(), find_all().is_ok()), (arrives, arrives), "{stored:?}");
        assert_eq!(fs::read(next.path().join(&file.name)).ok(), arrives.then(|| bytes.clone()));
    }
}

/// A cluster that reads 100 blocks with one request until it has had so many batches. It counts its other requests.
struct Batching(Slow, Arc<[AtomicUsize; 2]>);

impl ClusterFiles for Batching {
    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        self.1[1].fetch_add(usize::from(range != Some(0..self.0.0.len() as u64)), Ordering::Relaxed);
        self.0.get(digest, range)
    }

    fn get_batch(&self, _: FileDigest, ranges: &mut dyn Iterator<Item = Range<u64>>) -> Vec<Vec<u8>> {
        let count =
            self.1[0].fetch_update(Ordering::Relaxed, Ordering::Relaxed, |left| left.checked_sub(1)).map_or(0, |_| 100);
        ranges.take(count).map(|range| self.0.0[range.start as usize..range.end as usize].to_vec()).collect()
    }
}

#[test]
fn remote_blocks_are_read_in_batches_and_singly_after_a_refusal() {
    let (home, entries) = (StateHome::alone(0), sample(5000));
    let written = write(&home, &entries);
    let (bytes, file) = (fs::read(&written.file.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    let (gate, counts) = (Arc::new(OnceLock::new()), Arc::<[AtomicUsize; 2]>::default());
    let cluster = Batching(Slow(bytes, Arc::clone(&gate), Arc::default()), Arc::clone(&counts));
    let (resolver, address) =
        (StorageResolver::default().with_cluster(cluster), Location::cluster().join(FileDigest::from_bytes([1; 32])));
    let runs = [Arc::new(Run::restore(&resolver, &file, &address, &home.directory, home.groups).unwrap())];
    let single_reads = |batches| {
        counts[0].store(batches, Ordering::Relaxed);
        counts[1].store(0, Ordering::Relaxed);
        find_all(&runs, &entries, &home.meter).unwrap();
        counts[1].load(Ordering::Relaxed)
    };
    let unbatched = single_reads(0);
    assert_eq!([single_reads(3), single_reads(usize::MAX)], [unbatched - 300, 0]);
    gate.set(true).unwrap();
}

#[test]
fn a_download_continues_from_a_newer_checkpoint_when_the_restored_one_is_deleted() {
    let (home, entries, newer) = (StateHome::alone(0), sample(5000), tempfile::tempdir().unwrap());
    let written = write(&home, &entries);
    let (bytes, file) = (fs::read(&written.file.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    let (gate, address) = (Arc::new(OnceLock::new()), Location::cluster().join(FileDigest::from_bytes([1; 32])));
    let resolver = StorageResolver::default().with_cluster(Slow(bytes.clone(), Arc::clone(&gate), Arc::default()));
    let run = Run::restore(&resolver, &file, &address, &home.directory, home.groups).unwrap();
    fs::write(newer.path().join("completed"), bytes).unwrap();
    for name in ["aborted", "completed"] {
        run.file.add_source(&resolver, &file, &Location::new(newer.path().join(name).to_str().unwrap())).unwrap();
    }
    gate.set(false).unwrap();
    run.verify().unwrap();
}

#[test]
fn a_restored_run_keeps_no_file_open_and_waits_for_no_large_download() {
    let home = StateHome::alone(0);
    let written = write(&home, &sample(5000));
    let (file, address) = (written.as_file("a", CheckpointId(1), false), written.file.place.path.to_str().unwrap());
    let _large_download = home.directory.turn(true);
    let run = Run::restore(&StorageResolver::default(), &file, &address.into(), &home.directory, home.groups).unwrap();
    run.file.wait_until_here().unwrap();
    let path = run.file.place.path.canonicalize().unwrap();
    let mut open = fs::read_dir("/proc/self/fd").unwrap().filter_map(|entry| fs::read_link(entry.ok()?.path()).ok());
    assert!(open.all(|open| open != path));
}

#[test]
fn the_snapshot_of_an_unsorted_store_names_its_queue_until_that_is_downloaded() {
    let home = StateHome::alone(u64::MAX);
    let entry = |key: u64| ((Rank(key), key.to_le_bytes().to_vec()), Some(key.to_le_bytes().to_vec()));
    let written = write(&home, &(0..100_000).map(entry).collect());
    assert!(written.bytes > 256 << 10, "a smaller run would arrive at once");
    let (bytes, file) = (fs::read(&written.file.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    let (gate, address) = (Arc::new(OnceLock::new()), Location::cluster().join(FileDigest::from_bytes([1; 32])));
    let resolver = StorageResolver::default().with_cluster(Slow(bytes, Arc::clone(&gate), Arc::default()));
    let run = Run::restore(&resolver, &file, &address, &home.directory, home.groups).unwrap();
    let local = Arc::clone(&run.file);
    let mut queue = TimeQueue::<u64>::open("timers", &home, vec![(run, 0)]).unwrap();
    let mut named_queues = || {
        let mut state = Frozen::whole(EntryBuffer::new::<u64, ()>());
        queue.freeze(&mut state).unwrap();
        state.queue_runs.len()
    };
    assert_eq!(named_queues(), 1);
    gate.set(true).unwrap();
    local.wait_until_here().unwrap();
    assert_eq!(named_queues(), 0);
}

#[test]
fn a_damaged_run_of_this_disk_gets_into_no_checkpoint() {
    let (home, next) = (StateHome::alone(0), tempfile::tempdir().unwrap());
    let written = write(&home, &sample(5000));
    let (mut bytes, file) = (fs::read(&written.file.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    bytes[1000] ^= 1;
    fs::write(&written.file.place.path, bytes).unwrap();
    let run = Run::restore(
        &StorageResolver::default(),
        &file,
        &written.file.place.path.to_str().unwrap().into(),
        &home.directory,
        home.groups,
    );
    let stored = run.and_then(|run| run.store(&file, &LocalDirectory::new(next.path())).map_err(StateFileError::Write));
    assert!(perennial_types::error_chain(&stored.unwrap_err()).contains("its checksum is wrong"));
}

/// Any other error of a restore fails the job for good.
#[test]
fn a_copy_with_a_damaged_index_is_a_read_error() {
    let home = StateHome::alone(0);
    let written = write(&home, &sample(5000));
    let (mut bytes, file) = (fs::read(&written.file.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    bytes[file.bytes as usize - 100] ^= 1;
    let resolver = StorageResolver::default().with_cluster(Slow(bytes, Arc::new(OnceLock::from(true)), Arc::default()));
    let address = Location::cluster().join(FileDigest::from_bytes([1; 32]));
    let error = Run::restore(&resolver, &file, &address, &home.directory, home.groups).unwrap_err();
    assert!(matches!(error, StateFileError::Read(_)), "{error:?}");
}

#[test]
fn a_run_of_a_newer_version_is_not_called_damaged() {
    let home = StateHome::alone(0);
    let written = write(&home, &sample(10));
    let path = &written.file.place.path;
    let mut bytes = fs::read(path).unwrap();
    bytes[4] += 1;
    let mut file = written.as_file("a", CheckpointId(1), false);
    file.crc = crc32fast::hash(&bytes);
    fs::write(path, bytes).unwrap();
    let error =
        Run::restore(&StorageResolver::default(), &file, &path.to_str().unwrap().into(), &home.directory, home.groups)
            .unwrap_err();
    assert!(matches!(error, StateFileError::Newer { version: 3, .. }), "{error:?}");
}

#[test]
fn the_filter_of_a_small_run_passes_few_other_keys_and_stays_a_small_part_of_it() {
    let (keys, home) = (20_000u64, StateHome::alone(u64::MAX));
    let rank = |key: u64| Rank::of(KeyGroup(0), &key.to_le_bytes());
    for (entry_bytes, bits_per_key, false_positives_max) in [(20, 10, 3000), (128, 32, 100), (4000, 32, 100)] {
        let mut filter = Filter::new(RunShape::for_restore(&home, keys * entry_bytes).filter_bytes(keys));
        (0..keys).for_each(|key| filter.add(rank(key)));
        assert_eq!(filter.bytes() * 8 / keys, bits_per_key);
        let false_positives = (keys..keys + 100_000).filter(|key| filter.may_have(rank(*key))).count();
        assert!(false_positives <= false_positives_max, "{false_positives} with entries of {entry_bytes} bytes");
    }
}
