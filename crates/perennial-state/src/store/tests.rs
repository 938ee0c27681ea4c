//! A store is a map, whatever part of it is in memory.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use perennial_test_seeds::seeded;
use proptest::prelude::*;

use super::*;
use crate::{ByOwned, ByRef, EntryBuffer, Frozen};

fn all<K: Key, V: Record>(store: &KeyedStore<K, V>) -> HashMap<K, V> {
    let mut all = HashMap::new();
    let each = |key: &K, value: &V| {
        assert!(all.insert(key.clone(), value.clone()).is_none(), "each key comes once");
        Ok::<_, StateFileError>(())
    };
    store.scan(each).unwrap();
    all
}

/// What a snapshot has, once its sweep is over.
fn thaw(frozen: Frozen) -> HashMap<u64, u64> {
    let mut all = HashMap::new();
    for (_, runs) in frozen.runs {
        let mut merged = crate::run::Merged::new(&Vec::from_iter(runs.wait().unwrap().into_iter().map(|(run, _)| run)));
        while let Some(entry) = merged.next().unwrap() {
            let key = decode::<u64, u64, u64>(entry.key).unwrap();
            all.extend(entry.value.map(|value| (key, decode::<u64, u64, u64>(value).unwrap())));
        }
    }
    let remove = |mut key: &[u8]| {
        all.remove(&u64::decode(&mut key).unwrap());
        Ok(())
    };
    frozen.removed.map(|keys| keys.for_each(remove)).transpose().unwrap();
    let set = |mut entry: &[u8]| {
        all.insert(u64::decode(&mut entry).unwrap(), u64::decode(&mut entry).unwrap());
        Ok(())
    };
    frozen.entries.for_each(set).unwrap();
    all
}

#[derive(Debug, Clone)]
enum Op {
    /// Counts so many keys from this one on, in batches.
    Count(u64, u64),
    Remove(u64, u64),
    Set(u64, Option<u64>),
    Freeze,
    Sweep,
    CollectGarbage,
    HalveBudget,
}

fn ops() -> impl Strategy<Value = Vec<Op>> {
    let key = 0u64..100_000;
    let op = prop_oneof![
        8 => (key.clone(), 1u64..40_000).prop_map(|(first, count)| Op::Count(first, count)),
        3 => (key.clone(), 1u64..10_000).prop_map(|(first, count)| Op::Remove(first, count)),
        3 => (key, any::<Option<u32>>()).prop_map(|(key, value)| Op::Set(key, value.map(u64::from))),
        3 => Just(Op::Freeze),
        2 => Just(Op::Sweep),
        3 => Just(Op::CollectGarbage),
        1 => Just(Op::HalveBudget),
    ];
    prop::collection::vec(op, 1..25)
}

proptest! {
    #![proptest_config(seeded(12))]

    /// Tables are large enough here to grow in pieces, and to be written and merged by other threads.
    #[test]
    #[ignore = "slow: takes several CPU-seconds"]
    fn growth_eviction_and_merges_change_no_entry_and_no_snapshot(
        ops in ops(),
        budget in prop_oneof![Just(500_000), Just(3_000_000), Just(u64::MAX)],
    ) {
        let home = StateHome::alone(budget);
        let (mut store, mut model, mut frozen) = (KeyedStore::<u64, u64>::new(&home), HashMap::new(), Vec::new());
        let selector = ByOwned::new(|key: &u64| *key);
        for op in ops {
            match op {
                Op::Count(first, count) => for batch in Vec::from_iter(first..first + count).chunks(700) {
                    store.begin(batch, &selector).unwrap();
                    for key in batch {
                        let (_, value, is_made) = store.entry(key, &selector, |_| 0);
                        *value += 1;
                        prop_assert_eq!(model.insert(*key, *value), (!is_made).then_some(*value - 1));
                    }
                },
                Op::Remove(first, count) => for key in first..first + count {
                    store.load(&key).unwrap();
                    prop_assert_eq!(store.remove(&key), model.remove(&key));
                },
                Op::Set(key, value) => {
                    store.set(key, value).unwrap();
                    model.remove(&key);
                    model.extend(value.map(|value| (key, value)));
                }
                Op::Freeze => {
                    let mut state = Frozen::whole(EntryBuffer::new::<u64, u64>());
                    let mut budget = UnsortedBudget { hot_bytes: 256 << 10, small_pane_bytes: 0 };
                    store.freeze(&mut state, None, &mut budget).unwrap();
                    frozen.push((state, model.clone()));
                }
                Op::Sweep => drop(store.sweep(Instant::now())),
                Op::CollectGarbage => store.collect_garbage().unwrap(),
                Op::HalveBudget if home.budget.used() > 400_000 => {
                    home.budget.halve();
                    store.tidy().unwrap();
                }
                Op::HalveBudget => {}
            }
        }
        prop_assert!(all(&store) == model);
        prop_assert!(!store.sweep(Instant::now() + Duration::from_secs(3600)) && !store.is_swept());
        for (frozen, expected) in frozen {
            prop_assert!(thaw(frozen) == expected);
        }
    }
}

#[test]
fn a_table_whose_keys_come_slowly_grows_only_when_it_is_nearly_full() {
    let (mut store, selector) =
        (KeyedStore::<u64, u64>::new(&StateHome::alone(u64::MAX)), ByOwned::new(|key: &u64| *key));
    for first in (0..100_000).step_by(32) {
        let batch = Vec::from_iter(first..first + 1024);
        store.begin(&batch, &selector).unwrap();
        batch.iter().for_each(|key| *store.entry(key, &selector, |_| 0).1 += 1);
    }
    assert!(matches!(store.behind, Behind::Nothing) && store.table.len() > store.table.capacity() / 8 * 7);
}

/// Most of this state lies beside the table.
#[test]
fn texts_count_against_the_budget() {
    let (home, selector) = (StateHome::alone(2_000_000), ByRef::new(|word: &String| word));
    let (mut store, mut most) = (KeyedStore::<String, Vec<u8>>::new(&home), 0);
    let words: Vec<String> = (0..10_000).map(|number| format!("word {number}")).collect();
    for batch in words.chunks(50) {
        store.begin(batch, &selector).unwrap();
        batch.iter().for_each(|word| store.entry(word, &selector, |_| Vec::new()).1.resize(1000, 7));
        most = home.budget.used().max(most);
    }
    assert!((1_000_000..2_500_000).contains(&most), "{most}");
    assert!(home.meter.disk_bytes.load(Ordering::Relaxed) > 5_000_000);
    assert_eq!(all(&store).len(), words.len());
}

/// Large values are seldom measured.
#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn a_few_values_that_grow_are_noticed_before_they_outgrow_the_budget() {
    for (keys, step) in [(3, 16), (100, 16), (3, 200)] {
        let home = StateHome::alone(100_000_000);
        let (mut store, mut bytes) = (KeyedStore::<u64, Vec<u8>>::new(&home), 0);
        for key in (0..keys).cycle().take_while(|_| !home.budget.has_spilled()) {
            store.load(&key).unwrap();
            store.get_or_insert_with(&key, Vec::new).extend(std::iter::repeat_n(0, step));
            bytes += step;
            // Capacities double.
            assert!(bytes < 55_000_000, "{keys} values grow by {step} bytes");
        }
    }
}

/// Its capacity counts once in the table, and three times more in the copies.
#[test]
fn a_single_large_value_spills_while_its_copies_fit() {
    let (mut store, mut bytes) = (KeyedStore::<u64, Vec<u8>>::new(&StateHome::alone(10_000_000)), 0);
    while store.unspilled().is_some() {
        store.load(&0).unwrap();
        store.get_or_insert_with(&0, Vec::new).extend([0; 16]);
        bytes += 16;
    }
    assert!((1_500_000..2_200_000).contains(&bytes), "{bytes}");
}

/// The keys of one batch have more than the budget here.
#[test]
fn keys_that_every_batch_uses_are_not_written_again_and_again() {
    let (home, selector, batch) = (StateHome::alone(100_000), ByOwned::new(|key: &u64| *key), Vec::from_iter(0..64));
    let mut store = KeyedStore::<u64, Vec<u8>>::new(&home);
    for _ in 0..200 {
        store.begin(&batch, &selector).unwrap();
        batch.iter().for_each(|key| store.entry(key, &selector, |_| vec![0; 10_000]).1.push(1));
    }
    assert!(store.unspilled().is_none() && all(&store).values().all(|value| value.len() == 10_200));
    let files = home.directory.new_file().unwrap().number;
    assert!(files < 5, "{files} files");
}

/// The table has room for 57,344 keys, and the next one would not fit.
#[test]
fn a_table_is_used_up_before_state_goes_to_disk_also_after_a_restore() {
    for is_restored in [false, true] {
        let mut store = KeyedStore::new(&StateHome::alone(2_400_000));
        if is_restored {
            store.expect(54_000, 1000);
        }
        (0..54_000u64).for_each(|key| store.set(key, Some(key)).unwrap());
        assert!(store.unspilled().is_some());
    }
}

/// Else another store of the slot would take their memory before it is free.
#[test]
fn evicted_entries_count_until_they_are_freed() {
    static MAY_FREE: std::sync::OnceLock<()> = std::sync::OnceLock::new();
    static FREES: AtomicBool = AtomicBool::new(false);
    #[derive(Clone)]
    struct Slow(Vec<u8>);
    impl Drop for Slow {
        fn drop(&mut self) {
            if std::thread::current().name() == Some("state") {
                FREES.store(true, Ordering::Relaxed);
                MAY_FREE.wait();
            }
        }
    }
    impl Record for Slow {
        const FIXED_BYTES: Option<usize> = None;

        fn encode(&self, out: &mut Vec<u8>) {
            self.0.encode(out);
        }

        fn decode(input: &mut &[u8]) -> Result<Self, perennial_types::DecodeError> {
            Vec::decode(input).map(Self)
        }
    }
    let home = StateHome::alone(10_000_000);
    let mut store = KeyedStore::new(&home);
    for key in (0u64..).take_while(|_| !home.budget.has_spilled()) {
        store.set(key, Some(Slow(vec![0; 200]))).unwrap();
    }
    let mut wait_for = |is_done: &dyn Fn() -> bool| {
        let end = Instant::now() + Duration::from_secs(60);
        while !is_done() {
            assert!(Instant::now() < end, "{} bytes", home.budget.used());
            store.tidy().unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    wait_for(&|| FREES.load(Ordering::Relaxed));
    let meanwhile = home.budget.used();
    MAY_FREE.set(()).unwrap();
    assert!(meanwhile > 8_000_000, "{meanwhile}");
    wait_for(&|| home.budget.used() < 3_000_000);
}

#[test]
fn a_store_that_has_adopted_a_run_takes_memory_only_for_its_keys_and_counts_it() {
    let home = StateHome::alone(8_000_000);
    let shape = crate::run::RunShape { block_bytes: 1000, filter_bytes_max: 0, precise_filter_bytes: 0 };
    let mut store = KeyedStore::<u64, u64>::new(&home);
    store.open(vec![crate::run::RunWriter::new(&home, 0, shape).unwrap().finish().unwrap()], Some(u64::MAX));
    store.tidy().unwrap();
    assert!(home.budget.used() < 1000, "{}", home.budget.used());
    store.expect(1000, 16_000);
    let capacity = store.table.capacity() as u64;
    (0..1000).for_each(|key| store.set(key, Some(key)).unwrap());
    store.tidy().unwrap();
    assert!(home.budget.used() < 100_000, "{}", home.budget.used());
    (1000..capacity).for_each(|key| store.set(key, Some(key)).unwrap());
    store.tidy().unwrap();
    assert!(home.budget.used() > 2_000_000, "the next table counts: {}", home.budget.used());
}

/// A store whose run is on the local disk, and of which nothing is loaded yet.
pub(super) fn restored(keys: u64) -> KeyedStore<u64, u64> {
    let home = StateHome::alone(u64::MAX);
    let mut entries = EntryBuffer::new::<u64, u64>();
    (0..keys).for_each(|key| entries.push(&key, &key));
    let shape = crate::run::RunShape::for_restore(&home, 0);
    let run = crate::run::sort(EntryBuffer::new::<u64, ()>().into(), entries.into(), 0, &home, shape).unwrap();
    let mut store = KeyedStore::new(&home);
    store.open(Vec::from_iter(run), Some(0));
    store
}

#[test]
fn state_that_had_spilled_starts_spilled_unless_it_fits_however_well_it_packs() {
    for (budget, has_spilled) in [(2 << 20, true), (32 << 20, false)] {
        let home = StateHome::alone(budget);
        let mut entries = EntryBuffer::new::<u64, Vec<u8>>();
        (0..10_000_u64).for_each(|key| entries.push(&key, &vec![7_u8; 200]));
        let shape = crate::run::RunShape::for_restore(&home, 0);
        let run = crate::run::sort(EntryBuffer::new::<u64, ()>().into(), entries.into(), 0, &home, shape).unwrap();
        assert!(run.as_ref().is_some_and(|run| run.bytes() < 200_000));
        let mut store = KeyedStore::<u64, Vec<u8>>::new(&home);
        store.open(Vec::from_iter(run), None);
        assert_eq!(store.has_spilled(), has_spilled);
    }
}

#[test]
fn a_restored_store_loads_no_entries_until_its_snapshot_is_swept() {
    let mut store = restored(20_000);
    while store.table.len() < 5000 {
        assert!(store.continue_loading().unwrap());
    }
    store.set(7, Some(0)).unwrap();
    let mut state = Frozen::whole(EntryBuffer::new::<u64, u64>());
    store.freeze(&mut state, None, &mut UnsortedBudget::new(true)).unwrap();
    let loaded = store.table.len();
    while store.is_swept() {
        store.begin(&[7; LOOK_EVERY], &ByOwned::new(|key: &u64| *key)).unwrap();
        store.continue_loading().unwrap();
        assert_eq!(store.table.len(), loaded);
        store.sweep(Instant::now());
    }
    assert!(store.continue_loading().unwrap() && store.table.len() > loaded);
    assert!(thaw(state) == (0..20_000).map(|key| (key, if key == 7 { 0 } else { key })).collect());
}

#[test]
fn a_disk_that_takes_nothing_is_named_with_the_way_out() {
    let home = StateHome { directory: crate::SpillDirectory::below("/proc/nowhere"), ..StateHome::alone(0) };
    let mut store = KeyedStore::new(&home);
    let error = (0..1000u64).try_for_each(|key| store.set(key, Some(key))).unwrap_err().to_string();
    assert!(error.contains("/proc/nowhere") && error.contains("taskmanager.memory.managed.size"), "{error}");
}

/// The most heap memory that the entries in memory own, while `change` gets each number with the value of its key.
fn peak_heap<V: Record + Default>(budget: u64, count: u64, key_of: fn(&u64) -> u64, change: fn(u64, &mut V)) -> u64 {
    let mut store = KeyedStore::<u64, V>::new(&StateHome::alone(budget));
    let selector = ByOwned::new(key_of);
    let mut peak = 0;
    for (number, batch) in Vec::from_iter(0..count).chunks(100).enumerate() {
        store.begin(batch, &selector).unwrap();
        batch.iter().for_each(|record| change(*record, store.entry(record, &selector, |_| V::default()).1));
        if number % 8 == 0 {
            peak = store.in_memory().map(|(_, value)| value.heap_bytes() as u64).sum::<u64>().max(peak);
        }
    }
    peak
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn the_budget_holds_however_memory_relates_to_the_encoding() {
    const BUDGET: u64 = 8 << 20;
    type Map = std::collections::BTreeMap<String, String>;
    let peaks = [
        peak_heap(BUDGET, 60_000, |n| *n, |n, map: &mut Map| drop(map.insert(n.to_string(), n.to_string()))),
        peak_heap(BUDGET, 60_000, |n| *n, |_, list: &mut Vec<u64>| list.reserve(100)),
        peak_heap(BUDGET, 60_000, |n| *n, |_, row: &mut Vec<Option<String>>| row.resize(40, None)),
        peak_heap(BUDGET, 200_000, |n| *n, |n, rare: &mut Vec<u8>| rare.reserve(if n % 100 == 7 { 20_000 } else { 9 })),
        peak_heap(BUDGET, 90_000, |n| *n, |n, late: &mut Vec<u8>| late.reserve(if n > 70_000 { 2000 } else { 9 })),
    ];
    assert!(peaks.iter().all(|peak| (BUDGET / 4..BUDGET + BUDGET / 4).contains(peak)), "{peaks:?}");
}

#[test]
fn one_growing_key_among_many_is_noticed() {
    let mut store = KeyedStore::<u64, Vec<String>>::new(&StateHome::alone(32 << 20));
    (0..100_000).for_each(|key| store.set(key, Some(Vec::new())).unwrap());
    while store.unspilled().is_some() {
        store.load(&7).unwrap();
        let list = store.get_mut(&7).unwrap();
        list.push("x".repeat(200));
        assert!(list.len() < 60_000);
    }
}

#[test]
fn a_table_of_few_wide_entries_does_not_double_beyond_the_budget() {
    let mut store = KeyedStore::<u64, [u64; 128]>::new(&StateHome::alone(5 << 20));
    for key in 0..10_000 {
        store.set(key, Some([key; 128])).unwrap();
        assert!(store.table.bytes(0) < 5 << 20);
    }
}

#[test]
fn batches_are_smaller_where_values_are_large() {
    let mut store = KeyedStore::new(&StateHome::alone(16 << 20));
    (0..400u64).for_each(|key| store.set(key, Some(vec![0u8; 64 << 10])).unwrap());
    assert!((8..=40).contains(&store.batch_max()), "{}", store.batch_max());
}

#[test]
fn removed_and_emptied_values_leave_the_disk_without_further_records() {
    for (kept_every, replacement) in [(u64::MAX, None), (20, None), (20, Some(Vec::new()))] {
        let home = StateHome::alone(4 << 20);
        let mut store = KeyedStore::new(&home);
        let mut model = HashMap::new();
        (1..=10_000u64).for_each(|key| store.set(key, Some(vec![1u8; 1000])).unwrap());
        for key in 1..=10_000 {
            if key % kept_every == 0 {
                model.insert(key, vec![1; 1000]);
            } else {
                store.set(key, replacement.clone()).unwrap();
                model.extend(replacement.clone().map(|value| (key, value)));
            }
        }
        let live: u64 = model.values().map(|value| 20 + value.len() as u64).sum();
        let deadline = Instant::now() + Duration::from_secs(60);
        while home.meter.disk_bytes.load(Ordering::Relaxed) > 4 * live {
            assert!(Instant::now() < deadline, "{:?} for {live} live bytes", home.meter);
            store.collect_garbage().unwrap();
            std::thread::sleep(Duration::from_millis(1));
        }
        assert!(all(&store) == model);
    }
}

#[test]
fn a_giant_value_that_is_no_longer_used_leaves_memory() {
    let home = StateHome::alone(8 << 20);
    let mut store = KeyedStore::new(&home);
    store.set(0u64, Some(vec![0u8; 3 << 20])).unwrap();
    (0..100).for_each(|_| store.set(1, Some(Vec::new())).unwrap());
    assert!(home.meter.disk_bytes.load(Ordering::Relaxed) > 3 << 20);
    assert_eq!(store.in_memory().count(), 1);
}

#[test]
fn a_store_for_pages_spills_within_a_quarter_of_the_budget() {
    let mut store = KeyedStore::for_pages(&StateHome::alone(8 << 20));
    (0..2048u64).for_each(|key| store.set(key, Some(vec![0u8; 1024])).unwrap());
    assert!(store.unspilled().is_none());
}

#[test]
fn a_large_store_is_freed_by_another_thread_than_the_one_that_drops_it() {
    thread_local!(static FREED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) });

    #[derive(Clone)]
    struct Counted;

    impl Drop for Counted {
        fn drop(&mut self) {
            FREED.set(FREED.get() + 1);
        }
    }

    impl Record for Counted {
        const FIXED_BYTES: Option<usize> = None;

        fn encode(&self, out: &mut Vec<u8>) {
            out.push(0);
        }

        fn decode(input: &mut &[u8]) -> Result<Self, perennial_types::DecodeError> {
            u8::decode(input).map(|_| Self)
        }
    }

    for (entries, freed_here) in [(100, 100), (FREED_IN_BACKGROUND_MIN, 0)] {
        let mut store = KeyedStore::new(&StateHome::alone(u64::MAX));
        (0..entries).for_each(|key| store.set(key, Some(Counted)).unwrap());
        FREED.set(0);
        drop(store);
        assert_eq!(FREED.get(), freed_here);
    }
}

#[test]
fn hot_keys_do_not_make_a_growing_table_spill() {
    let selector = ByOwned::new(|key: &u64| *key);
    let mut store = KeyedStore::<u64, Vec<u8>>::new(&StateHome::alone(200 << 20));
    // 500 hot keys have 20 kB each, and all others nothing: 30 MB with the tables.
    for batch in 0..600 {
        let keys = Vec::from_iter((0..500).chain(500 * batch..500 * (batch + 1)));
        store.begin(&keys, &selector).unwrap();
        keys.iter().for_each(|key| _ = store.entry(key, &selector, |key| vec![0; if *key < 500 { 20_000 } else { 0 }]));
    }
    assert!(!store.has_spilled());
}
