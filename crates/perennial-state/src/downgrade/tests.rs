//! Downgraded state, read by the rules of 0.1.1, equals the state that was written.

use std::fs;

use perennial_types::layout::{Layout, encoded};
use perennial_types::pages::{Page, PageId, PageList};
use perennial_types::{CheckpointId, JobId, Key, Record, VertexId, key_group};
use tempfile::TempDir;

use super::*;
use crate::run::{Rank, RunShape, RunWriter};
use crate::{EntryBuffer, EntryOrder, Frozen, KeyedState, StateHome, write_state_file};

const OPERATOR: OperatorId = OperatorId::from_bytes([1; 16]);
const ALL: KeyGroupRange = KeyGroupRange { first: 0, last: 127 };
const HALVES: [KeyGroupRange; 2] = [KeyGroupRange { first: 0, last: 63 }, KeyGroupRange { first: 64, last: 127 }];

/// The files that one subtask wrote.
struct Checkpoint {
    directory: TempDir,
    home: StateHome,
    operator: OperatorRestore,
}

impl Checkpoint {
    fn new() -> Self {
        let (keyed, list, union_list) = Default::default();
        let operator = OperatorRestore { operator: OPERATOR, taken: None, keyed, list, union_list, broadcast: None };
        Self { directory: TempDir::new().unwrap(), home: StateHome::alone(u64::MAX), operator }
    }

    fn add(&mut self, file: StateFile) {
        self.operator.keyed.push((self.directory.path().join(&file.name).display().to_string(), file));
    }

    fn run<K: Key, V: Record>(&mut self, entries: impl IntoIterator<Item = (K, Option<V>)>) -> RunHeader {
        let mut sorted = BTreeMap::new();
        for (key, value) in entries {
            let rank = Rank::of(key_group(key.key_hash(), self.home.max_parallelism), &encoded(&key));
            sorted.insert((rank, encoded(&key)), value.as_ref().map(encoded));
        }
        let shape = RunShape { block_bytes: 1 << 10, filter_bytes_max: 1 << 12, precise_filter_bytes: 0 };
        let mut writer = RunWriter::new(&self.home, sorted.len() as u64, shape).unwrap();
        for ((rank, key), value) in &sorted {
            writer.push(Entry { rank: *rank, key, value: value.as_deref() }).unwrap();
        }
        let run = writer.finish().unwrap();
        let file = run.as_file("task", CheckpointId(1), false);
        run.store(&file, &LocalDirectory::of_copies(self.directory.path())).unwrap();
        self.add(file.clone());
        RunHeader { name: file.name, part: None, key_groups: ALL, entries: run.entries(), bytes: file.bytes }
    }

    fn file(&mut self, states: Vec<KeyedState>) {
        let header = StateFileHeader {
            job: JobId::from_bytes([2; 16]),
            checkpoint: CheckpointId(1),
            vertex: VertexId::from_bytes([3; 16]),
            subtask: 0,
            max_parallelism: self.home.max_parallelism,
            key_groups: ALL,
            states: Vec::new(),
        };
        let name = format!("{}.state", self.operator.keyed.len());
        let storage = LocalDirectory::of_copies(self.directory.path());
        let WrittenFile { bytes, crc, .. } =
            write_state_file(&storage, &name, header, states, EntryOrder::AsSwept).unwrap();
        let key_groups = Some(ALL);
        self.add(StateFile { name, shared: false, bytes, crc, key_groups, digest: None, inline: None, packed: None });
    }

    /// Whether jobs of 0.1.1 and of 0.1.2 need a downgrade.
    fn needs_downgrade(&self) -> [bool; 2] {
        [LegacyFormat::Plain, LegacyFormat::WithoutRecordPages]
            .map(|format| format.needs_downgrade(&Places::default(), &self.operator).unwrap())
    }

    fn downgrade(&self, groups: KeyGroupRange) -> Result<Vec<StateFileReader>, DowngradeError> {
        let (places, directory) = (Places::default(), self.directory.path().join("downgraded"));
        let keyed = Downgrade::new(&places, &self.operator, groups, &directory, &|| false).run()?;
        for (location, _) in &keyed {
            assert!(fs::read(location).unwrap().starts_with(b"PRNS\x03\0\0\0"));
        }
        Ok(open_files(&places, &OperatorRestore { keyed, ..self.operator.clone() })?)
    }

    /// Checks the entries that one subtask restores, and those of two subtasks together.
    fn expect<V: Record + Ord + std::fmt::Debug>(&self, name: &str, expected: impl IntoIterator<Item = (u64, V)>) {
        let expected = Vec::from_iter(expected);
        for subtasks in [&[ALL][..], &HALVES] {
            let mut found: Vec<(u64, V)> = subtasks.iter().flat_map(|groups| self.restore(name, *groups)).collect();
            found.sort();
            assert_eq!(found, expected, "{subtasks:?}");
        }
    }

    /// An entry replaces only those of earlier files, so duplicates within a file show.
    fn restore<V: Record>(&self, name: &str, groups: KeyGroupRange) -> Vec<(u64, V)> {
        let files = self.downgrade(groups).unwrap();
        let mut table: Vec<(u64, V)> = Vec::new();
        for (file, state) in layers_by_state(&files, OPERATOR).unwrap().remove(name).unwrap() {
            for block in file.removed(state, groups) {
                block.unwrap().read(None, |key: u64, ()| table.retain(|entry| entry.0 != key)).unwrap();
            }
            let mut entries = Vec::new();
            for block in file.blocks(state, groups) {
                block.unwrap().read(None, |key: u64, value: V| entries.push((key, value))).unwrap();
            }
            table.retain(|old| entries.iter().all(|new| new.0 != old.0));
            table.extend(entries);
        }
        table
    }
}

fn buffer<K: Key, V: Record>(entries: impl IntoIterator<Item = (K, V)>) -> EntryBuffer {
    let mut buffer = EntryBuffer::new::<K, V>();
    entries.into_iter().for_each(|(key, value)| buffer.push(&key, &value));
    buffer
}

fn base<K: Key, V: Record>(name: &str, runs: &[RunHeader], entries: impl IntoIterator<Item = (K, V)>) -> KeyedState {
    let mut frozen = Frozen::whole(buffer(entries));
    frozen.named = runs.to_vec();
    KeyedState { operator: OPERATOR, uid: "uid".to_owned(), name: name.to_owned(), version: 0, layout: None, frozen }
}

fn delta(mut state: KeyedState, removed: impl IntoIterator<Item = u64>) -> KeyedState {
    state.frozen.base = false;
    state.frozen.removed = Some(buffer(removed.into_iter().map(|key| (key, ()))).into());
    state
}

fn declared<V: Record>(state: KeyedState) -> KeyedState {
    KeyedState { layout: Some((Layout::of::<u64>(), Layout::of::<V>())), ..state }
}

/// A list whose first elements are in pages.
#[derive(Clone)]
struct Paged(Vec<u8>);

impl Record for Paged {
    const FIXED_BYTES: Option<usize> = None;

    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
    }

    fn decode(_: &mut &[u8]) -> Result<Self, DecodeError> {
        unreachable!("a downgrade knows no types")
    }
}

fn paged<E: Record>(key: u64, numbers: &[u64], notes: &[u8], rest: Vec<E>) -> Paged {
    let mut bytes = Vec::new();
    PageList { key_hash: key.key_hash(), numbers: numbers.to_vec() }.encode_head(notes, &mut bytes);
    rest.encode(&mut bytes);
    Paged(bytes)
}

fn page<E: Record>(key: u64, number: u64, elements: Vec<E>) -> (PageId, Page) {
    (PageId { key_hash: key.key_hash(), number }, Page(encoded(&elements).into()))
}

#[test]
fn state_without_runs_and_pages_needs_no_downgrade() {
    let mut checkpoint = Checkpoint::new();
    checkpoint.file(vec![base("state", &[], [(1_u64, 1_u64)])]);
    assert_eq!(checkpoint.needs_downgrade(), [false, false]);
}

#[test]
fn newer_runs_and_files_replace_and_remove_entries_without_a_layout() {
    let mut checkpoint = Checkpoint::new();
    let runs = [
        checkpoint.run((0..60_u64).map(|key| (key, Some(1_u64)))),
        checkpoint.run((10..60_u64).map(|key| (key, (key < 50).then_some(2_u64)))),
    ];
    checkpoint.file(vec![base("state", &[], [(99_u64, 0_u64)]), base("timers", &[], [(7_u64, 7_u64)])]);
    checkpoint.file(vec![base("state", &runs[..1], (20..45_u64).map(|key| (key, 3_u64)))]);
    checkpoint.file(vec![delta(base("state", &runs, (30..40_u64).map(|key| (key, 4_u64))), 35..50)]);
    assert_eq!(checkpoint.needs_downgrade(), [true, false]);
    checkpoint.expect("state", (0..40).map(|key| (key, key / 10 + 1)));
    checkpoint.expect("timers", [(7, 7_u64)]);
}

#[test]
fn a_run_counts_only_for_its_key_groups_and_is_required_for_them() {
    let mut checkpoint = Checkpoint::new();
    let run = RunHeader { key_groups: HALVES[0], ..checkpoint.run((0..40_u64).map(|key| (key, Some(key)))) };
    checkpoint.file(vec![base::<u64, u64>("state", &[run], [])]);
    let counts = |key: &u64| HALVES[0].contains(key_group(key.key_hash(), checkpoint.home.max_parallelism));
    checkpoint.expect("state", (0..40).filter(counts).map(|key| (key, key)));
    checkpoint.operator.keyed.remove(0);
    assert!(matches!(checkpoint.downgrade(HALVES[0]), Err(DowngradeError::Missing(_))));
    assert!(checkpoint.downgrade(HALVES[1]).is_ok());
}

#[test]
fn a_damaged_run_fails_the_downgrade() {
    let mut checkpoint = Checkpoint::new();
    let run = checkpoint.run([(1_u64, Some(1_u64))]);
    checkpoint.file(vec![base::<u64, u64>("state", &[run], [])]);
    let path = &checkpoint.operator.keyed[0].0;
    let mut bytes = fs::read(path).unwrap();
    bytes[12] ^= 1;
    fs::write(path, bytes).unwrap();
    assert!(matches!(checkpoint.downgrade(ALL), Err(DowngradeError::File(_))));
}

#[test]
fn spilled_panes_become_one_file_with_each_entry_once() {
    let mut checkpoint = Checkpoint::new();
    let runs = [100, 200]
        .map(|part| RunHeader { part: Some(part), ..checkpoint.run((0..20_u64).map(|key| (key, Some(1_u64)))) });
    let panes = || base("panes", &runs, (0..20_u64).flat_map(|key| [(key, (200_i64, 2_u64)), (key, (300, 3))]));
    checkpoint.file(vec![panes()]);
    assert!(matches!(checkpoint.downgrade(ALL), Err(DowngradeError::Layout(_))));
    checkpoint.file(vec![declared::<(i64, u64)>(panes())]);
    assert_eq!(checkpoint.downgrade(ALL).unwrap().len(), 1);
    checkpoint.expect("panes", (0..20).flat_map(|key| [(100_i64, 1_u64), (200, 2), (300, 3)].map(|pane| (key, pane))));
}

#[test]
fn paged_lists_are_inlined_although_replaced_values_have_lost_their_pages() {
    let mut checkpoint = Checkpoint::new();
    let pages = [checkpoint.run((0..20).map(|key| page(key, 1, vec![key])).map(|(id, page)| (id, Some(page))))];
    let current = |key| paged(key, &[1, 5], &[], vec![200_u64]);
    let stale = |key| paged(key, &[9], &[], vec![0_u64]);
    let runs = [checkpoint.run((0..30).map(|key| (key, Some(if key < 10 { current(key) } else { stale(key) }))))];
    checkpoint.file(vec![
        declared::<Vec<u64>>(base("state", &runs, (15..25).map(|key| (key, stale(key))))),
        base("pages of 1", &pages, (0..20).map(|key| page(key, 5, vec![100_u64]))),
    ]);
    let newest = declared::<Vec<u64>>(base("state", &runs, (10..20).map(|key| (key, current(key)))));
    checkpoint.file(vec![delta(newest, 20..30)]);
    assert_eq!(checkpoint.needs_downgrade(), [true, false]);
    checkpoint.expect("state", (0..20).map(|key| (key, vec![key, 100, 200])));
}

#[test]
fn paged_panes_without_runs_keep_all_panes_of_a_key() {
    let mut checkpoint = Checkpoint::new();
    let pane = |start: i64, first| (1_u64, (start, paged(1, &[first], &encoded(&1_u32), vec![0_u64])));
    let panes = || declared::<(i64, Vec<u64>)>(base("panes", &[], [pane(100, 1), pane(200, 2)]));
    checkpoint.file(vec![panes(), base(Pages::RECORDS, &[], [page(1, 1, vec![1_u64]), page(1, 2, vec![2_u64])])]);
    assert_eq!(checkpoint.needs_downgrade(), [true, true]);
    checkpoint.expect("panes", [(1, (100_i64, vec![1_u64, 0])), (1, (200, vec![2, 0]))]);
    checkpoint.file(vec![panes(), base(Pages::RECORDS, &[], [page(1, 1, vec![1_u64])])]);
    assert!(checkpoint.downgrade(ALL).is_err(), "a page is missing");
}

#[test]
fn the_records_of_an_interval_join_are_sorted_by_time() {
    type Side = Vec<(i64, String)>;
    let at = |times: &[i64]| -> Side { times.iter().map(|time| (*time, time.to_string())).collect() };
    let mut checkpoint = Checkpoint::new();
    let value = (at(&[4]), paged(1, &[7], &encoded(&2_u32), at(&[2])));
    checkpoint.file(vec![
        declared::<(Side, Side)>(base(Pages::INTERVAL_JOIN_STATE, &[], [(1_u64, value)])),
        base(Pages::RECORDS, &[], [page(1, 7, at(&[3, 300])), page(1, 8, at(&[-1, 5]))]),
    ]);
    checkpoint.expect(Pages::INTERVAL_JOIN_STATE, [(1, (at(&[4]), at(&[-1, 2, 3, 5, 300])))]);
}
