//! Random calls with maps and lists in pages, beside plain ones. Pages and the bounds for them are tiny in these tests.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow, RangeBounds};

use perennial_state::{KeyedStore, Pages, StateFileError, StateHome};
use perennial_test_seeds::seeded;
use perennial_types::Record;
use perennial_types::layout::decoded;
use proptest::prelude::*;

use super::{ListState, MapState};

type State = (MapState<u16, String>, MapState<u16, String>, ListState<u32>);
type Plain = (BTreeMap<u16, String>, BTreeMap<u16, String>, Vec<u32>);

fn bytes(value: &impl Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.encode(&mut bytes);
    bytes
}

/// Does one thing with a state and with its model. `aside` outlives the call, as a field of a function does.
fn act((what, from, count): (u8, u16, u16), state: &mut State, plain: &mut Plain, aside: &mut (State, Plain)) {
    let (keys, value) = ((from..from + count).map(|key| key * 7 % 300), "x".repeat(usize::from(count % 5)));
    match what {
        0..=5 => keys.for_each(|key| assert_eq!(state.0.put(key, value.clone()), plain.0.insert(key, value.clone()))),
        6 => (from..from + 4 * count).for_each(|key| assert_eq!(state.0.remove(&key), plain.0.remove(&key))),
        7 => keys.for_each(|key| assert_eq!(state.0.get(&key), plain.0.get(&key))),
        8 => keys.for_each(|key| {
            state.0.get_mut(&key).into_iter().chain(plain.0.get_mut(&key)).for_each(|value| value.push('m'));
        }),
        9 => keys.for_each(|key| {
            state.0.get_or_insert_with(key, String::new).push('i');
            plain.0.entry(key).or_default().push('i');
        }),
        10..=14 => keys.map(u32::from).for_each(|value| {
            state.2.add(value);
            plain.2.push(value);
        }),
        15 => assert_eq!(state.2.get(), plain.2),
        16 => [state.2.get_mut(), &mut plain.2].into_iter().for_each(|values| values.retain(|value| value % 3 > 0)),
        17 => assert_eq!(state.2.take(), std::mem::take(&mut plain.2)),
        18 => {
            std::mem::swap(&mut state.0, &mut state.1);
            std::mem::swap(&mut plain.0, &mut plain.1);
        }
        19 => {
            std::mem::swap(state, &mut aside.0);
            std::mem::swap(plain, &mut aside.1);
        }
        20 => *aside = (state.clone(), plain.clone()),
        21 => (*state, *plain) = Default::default(),
        22..=25 => scan(from, count, &mut state.0, &mut plain.0),
        _ => {
            let (map, plain) = (&state.0, &plain.0);
            assert_eq!((map.keys().min(), map.keys().max()), (plain.keys().min(), plain.keys().max()));
            assert_eq!((map.values().last(), map.values().max()), (plain.values().last(), plain.values().max()));
            assert!(std::panic::catch_unwind(|| state.0.entries().eq(plain)).unwrap());
        }
    }
}

/// Scans a range, which may be inverted, and stops after some entries.
fn scan(from: u16, count: u16, map: &mut MapState<u16, String>, plain: &mut BTreeMap<u16, String>) {
    let bound = |kind: u16, key| [Bound::Included(key), Bound::Excluded(key), Bound::Unbounded][usize::from(kind % 3)];
    let range = (bound(from, from), bound(from / 3, (from + 3 * count).saturating_sub(15)));
    let limit = usize::from(count) + 1;
    let visit = |seen: &mut Vec<u16>, key: &u16| {
        seen.push(*key);
        if seen.len() == limit { ControlFlow::Break(*key) } else { ControlFlow::Continue(()) }
    };
    let change = |key: &u16, value: &mut String| value.extend(key.is_multiple_of(9).then_some('s'));
    let keys: Vec<u16> = plain.keys().copied().filter(|key| range.contains(key)).collect();
    let [mut ascending, mut descending, mut changed] = [const { Vec::new() }; 3];
    assert_eq!(map.scan(range, |key, _| visit(&mut ascending, key)), keys.get(limit - 1).copied());
    map.scan_rev(range, |key, _| visit(&mut descending, key));
    map.scan_mut(range, |key, value| {
        change(key, value);
        visit(&mut changed, key)
    });
    assert!(ascending.iter().eq(keys.iter().take(limit)) && descending.iter().eq(keys.iter().rev().take(limit)));
    assert_eq!(changed, ascending);
    changed.iter().for_each(|key| change(key, plain.get_mut(key).unwrap()));
    assert_eq!((map.first(), map.last()), (plain.first_key_value(), plain.last_key_value()));
}

proptest! {
    #![proptest_config(seeded(64))]

    #[test]
    fn collections_in_pages_equal_plain_ones_and_leave_no_page_behind(
        calls in prop::collection::vec((0..3u8, prop::collection::vec((0..27u8, 0..300u16, 0..60u16), 0..4)), 1..80),
        budget in prop::sample::select(vec![1, 1 << 20]),
    ) {
        let home = StateHome::alone(budget);
        let (mut values, mut pages) = (KeyedStore::<u8, State>::new(&home), Pages::new(&home, Some(KeyedStore::new(&home))));
        let (mut model, mut aside) = (BTreeMap::<u8, Plain>::new(), Default::default());
        for (key, acts) in calls {
            values.load(&key).unwrap();
            let (state, plain) = (values.get_or_insert_with(&key, State::default), model.entry(key).or_default());
            pages.begin(&key, state);
            acts.iter().for_each(|one| act(*one, state, plain, &mut aside));
            assert_eq!((bytes(state), state.0.len()), (bytes(plain), plain.0.len()));
            pages.end(Some(state)).unwrap();
            assert!(plain.0.len() <= 32 || bytes(&state.0).starts_with(&[0xff; 4]), "a large map is in pages");
            // As after an eviction.
            match acts.len() {
                0 => *state = state.clone(),
                1 => *state = decoded(&bytes(state)).unwrap(),
                _ => {}
            }
            assert_eq!(bytes(&aside.0), bytes(&aside.1));
        }
        for (key, plain) in model {
            values.load(&key).unwrap();
            let mut listed = Vec::new();
            pages.read(&key, values.get(&key).unwrap(), |state| state.2.for_each(|value| listed.push(*value)));
            assert_eq!(listed, plain.2);
            assert_eq!(pages.read(&key, values.get(&key).unwrap(), bytes), bytes(&plain));
            pages.remove(&mut values, key).unwrap();
        }
        pages.store().unwrap().scan(|page, _| -> Result<(), StateFileError> { panic!("{page:?} is left") }).unwrap();
    }
}

/// An index that does not stay in memory is read and written whole for each `put`.
#[test]
fn the_index_of_a_large_map_is_small() {
    let home = StateHome::alone(64 << 20);
    let mut pages = Pages::new(&home, Some(KeyedStore::new(&home)));
    let mut map = MapState::<u64, u64>::default();
    for call in 0..1000 {
        pages.begin(&0u8, &mut map);
        (call * 50..(call + 1) * 50).for_each(|key| _ = map.put(key, key));
        pages.end(Some(&mut map)).unwrap();
    }
    assert!(map.heap_bytes() < 2 * map.len(), "{} bytes", map.heap_bytes());
}
