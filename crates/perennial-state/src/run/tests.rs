//! A run gives back what was written, and refuses everything else.

use std::collections::BTreeMap;
use std::fs;
use std::sync::{Arc, OnceLock};

use perennial_types::{CheckpointId, FileDigest};

use super::*;
use crate::{ClusterFiles, LocalDirectory, Places, StateHome};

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
    let shape = RunShape { block_bytes: 200, filter_bytes_max: 1 << 20 };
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
    let mut merged = Merged::new(&[Arc::new(Run::open(place.into(), None, file, groups)?)]);
    let mut all = Entries::new();
    while let Some(Entry { rank, key, value }) = merged.next()? {
        all.insert((rank, key.to_vec()), value.map(<[u8]>::to_vec));
    }
    Ok(all)
}

#[test]
fn each_key_is_found_and_few_strangers_cost_a_read() {
    let (home, entries) = (StateHome::alone(0), sample(2000));
    let (run, mut buffer) = (write(&home, &entries), Vec::new());
    for ((rank, key), value) in &entries {
        let found = run.find(run.block_of(*rank).unwrap(), key, &mut buffer).unwrap().unwrap();
        assert_eq!(found.map(|found| buffer[found].to_vec()), *value);
    }
    let strangers = (2000..4000).map(|number: u16| number.to_string().into_bytes());
    let blocks = strangers.filter_map(|key| Some((run.block_of(Rank::of(KeyGroup(1), &key))?, key)));
    let read = blocks.inspect(|(block, key)| assert_eq!(run.find(*block, key, &mut buffer).unwrap(), None)).count();
    assert!(read < 100, "{read}");
}

/// The bytes of this version are read for ever.
#[test]
fn version_1_is_its_fixture_and_foreign_key_groups_do_not_count() {
    let (home, mut entries) = (StateHome::alone(0), sample(12));
    let run = write(&home, &entries);
    let (written, file) = (fs::read(&run.place.path).unwrap(), run.as_file("a", CheckpointId(1), false));
    let fixture = fs::read(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/run-v1.bin")).unwrap();
    assert_eq!((&written, file.crc), (&fixture, crc32fast::hash(&fixture)));
    assert_eq!(read(&home, &fixture, &file, home.groups).unwrap(), entries);
    entries.retain(|(rank, _), _| rank.group().0 == 1);
    assert_eq!(read(&home, &fixture, &file, KeyGroupRange { first: 1, last: 1 }).unwrap(), entries);
}

#[test]
fn a_run_that_is_changed_or_cut_off_is_refused_wherever_that_is() {
    let home = StateHome::alone(0);
    let run = write(&home, &sample(12));
    let (bytes, file) = (fs::read(&run.place.path).unwrap(), run.as_file("a", CheckpointId(1), false));
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1 << (at % 8);
        assert!(read(&home, &changed, &file, home.groups).is_err(), "byte {at} is free");
        for bytes_named in [at as u64, file.bytes] {
            let file = StateFile { bytes: bytes_named, ..file.clone() };
            assert!(read(&home, &bytes[..at], &file, home.groups).is_err(), "{at} bytes");
        }
    }
}

#[test]
fn files_and_their_directory_go_with_their_last_user() {
    let home = StateHome::alone(0);
    let (directory, run) = (home.directory.path().to_owned(), write(&home, &sample(1)));
    drop(home);
    assert!(run.place.path.exists());
    drop(run);
    assert!(!directory.exists());
}

/// A cluster that gives blocks at once. It gives the whole file, or refuses it, when the test says so.
struct Slow(Vec<u8>, Arc<OnceLock<bool>>);

impl ClusterFiles for Slow {
    fn metadata(&self, _: &str) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn get(&self, _: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let bytes = range.map(|range| &self.0[range.start as usize..range.end as usize]).unwrap();
        if bytes.len() == self.0.len() && !self.1.wait() {
            Err(io::Error::other("it is gone"))
        } else {
            Ok(bytes.to_vec())
        }
    }

    fn put(&self, _: Vec<u8>) -> io::Result<FileDigest> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

#[test]
fn keys_are_found_before_the_file_is_here_and_a_checkpoint_waits_for_it() {
    let (home, entries, next) = (StateHome::alone(0), sample(5000), tempfile::tempdir().unwrap());
    let written = write(&home, &entries);
    let (bytes, file) = (fs::read(&written.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    let address = format!("cluster:/{}", FileDigest::from_bytes([1; 32]));
    for arrives in [false, true] {
        let gate = Arc::new(OnceLock::new());
        let places = Places::default().with_cluster(Slow(bytes.clone(), Arc::clone(&gate)));
        let run = Run::restore(&places, &file, &address, &home.directory, home.groups).unwrap();
        let find_all = || {
            entries.iter().try_for_each(|((rank, key), value)| {
                let mut buffer = Vec::new();
                let found = run.find(run.block_of(*rank).unwrap(), key, &mut buffer)?.unwrap();
                assert_eq!(found.map(|found| buffer[found].to_vec()), *value);
                Ok::<_, StateFileError>(())
            })
        };
        find_all().unwrap();
        assert!(!run.place.path.exists());
        gate.set(arrives).unwrap();
        let stored = run.store(&file, &LocalDirectory::new(next.path()));
        assert_eq!((stored.is_ok(), find_all().is_ok()), (arrives, arrives), "{stored:?}");
        assert_eq!(fs::read(next.path().join(&file.name)).ok(), arrives.then(|| bytes.clone()));
    }
}

#[test]
fn a_damaged_run_of_this_disk_gets_into_no_checkpoint() {
    let (home, next) = (StateHome::alone(0), tempfile::tempdir().unwrap());
    let written = write(&home, &sample(5000));
    let (mut bytes, file) = (fs::read(&written.place.path).unwrap(), written.as_file("a", CheckpointId(1), false));
    bytes[1000] ^= 1;
    fs::write(&written.place.path, bytes).unwrap();
    let run =
        Run::restore(&Places::default(), &file, written.place.path.to_str().unwrap(), &home.directory, home.groups);
    let stored = run.and_then(|run| run.store(&file, &LocalDirectory::new(next.path())).map_err(StateFileError::Write));
    assert!(perennial_types::error_chain(&stored.unwrap_err()).contains("its checksum is wrong"));
}
