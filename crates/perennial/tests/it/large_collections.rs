//! Maps and lists under one key that are larger than the memory for state.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::state::{ListState, MapState};
use perennial::testing::{Savepoint, TestJob};

use crate::on_disk::{Numbers, TimedNumbers, has_file_with};

const KEYS: u64 = 3;
const RECORDS: u64 = 60_000;

#[derive(Clone, Default, Record)]
struct Seen {
    count: u64,
    squares: MapState<u32, u32>,
    numbers: ListState<u32>,
}

/// The same with other fields, and wider numbers.
#[derive(Clone, Default, Record)]
struct Wider {
    numbers: ListState<u64>,
    note: Option<String>,
    squares: MapState<u64, u64>,
}

/// The same layout without pages.
#[derive(Clone, Default, Record)]
struct Plain {
    count: u64,
    squares: BTreeMap<u32, u32>,
    numbers: Vec<u32>,
}

/// The same layout, with pages for the map alone.
#[derive(Clone, Default, Record)]
struct Mixed {
    count: u64,
    squares: MapState<u32, u32>,
    numbers: Vec<u32>,
}

type Contents = (Vec<(u64, u64)>, Vec<u64>);

trait Kept: Record + Default {
    fn add(&mut self, number: u32);
    fn contents(&self) -> Contents;
}

macro_rules! kept {
    ($($state:ty: $put:ident, $add:ident, $entries:ident, $all:ident;)*) => { $(
        #[allow(clippy::useless_conversion, reason = "for one of the types")]
        impl Kept for $state {
            fn add(&mut self, number: u32) {
                assert!(self.squares.$put(number.into(), number.pow(2).into()).is_none(), "{number} comes twice");
                self.numbers.$add(number.into());
            }

            fn contents(&self) -> Contents {
                let squares = self.squares.$entries().map(|(number, square)| ((*number).into(), (*square).into()));
                (squares.collect(), self.numbers.$all().iter().map(|number| (*number).into()).collect())
            }
        }
    )* };
}
kept! { Seen: put, add, entries, get; Wider: put, add, entries, get; Plain: insert, push, iter, as_slice; }
kept! { Mixed: put, push, entries, as_slice; }

/// Keeps the numbers from those of the savepoint up to `until`, and checks all that each key has then.
#[expect(clippy::unwrap_used, reason = "a test fails where it stands")]
fn keep<S: Kept>(from: Option<&Savepoint>, until: u64, parallelism: u32, ttl: bool) -> Savepoint {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism).set_option("taskmanager.memory.managed.size", "64 kb");
    env.set_option("execution.checkpointing.incremental", "true");
    let directory = tempfile::tempdir().unwrap();
    env.set_option("execution.checkpointing.dir", directory.path().to_str().unwrap());
    let numbers =
        env.add_single_source("Numbers", move |_| Ok::<_, UserError>(Numbers { next: 0, until, ends: false }));
    let mut keyed = numbers.uid("numbers").key_by(|number| number % KEYS);
    if ttl {
        keyed = keyed.with_state_ttl(StateTtlConfig::new(Duration::from_secs(3600)));
    }
    let contents = keyed.process(move |key, number, kept: &mut S, out| {
        kept.add(number as u32);
        if number + KEYS >= until {
            out.collect((*key, kept.contents()));
        }
        Ok::<_, UserError>(())
    });
    let contents = contents.uid("kept").collect();
    let job = from.map_or_else(|| TestJob::start(&env), |from| TestJob::start_from(from, &env)).unwrap();
    let (mut all, end) = (Vec::new(), Instant::now() + Duration::from_secs(120));
    while all.len() < KEYS as usize {
        assert!(Instant::now() < end, "{} keys have come", all.len());
        job.checkpoint().unwrap();
        all.extend(contents.take());
    }
    for (key, (squares, numbers)) in all {
        let expected = (key..until).step_by(KEYS as usize);
        assert!(squares.into_iter().eq(expected.clone().map(|number| (number, number * number))), "the map of {key}");
        assert!(numbers.into_iter().eq(expected), "the list of {key}");
    }
    job.checkpoint().unwrap();
    assert!(S::STATE_PARTS == 0 || has_file_with(directory.path(), b"pages of "), "the collections are in pages");
    job.fail_all().unwrap();
    job.stop().unwrap()
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn pages_go_through_checkpoints_savepoints_rescales_and_new_types() {
    let first = keep::<Seen>(None, RECORDS / 2, 1, false);
    let second = keep::<Seen>(Some(&first), RECORDS / 4 * 3, 3, true);
    let third = keep::<Seen>(Some(&second), RECORDS, 2, false);
    keep::<Wider>(Some(&third), RECORDS + 1500, 3, false);
    keep::<Mixed>(Some(&third), RECORDS + 1500, 2, true);
    keep::<Plain>(Some(&third), RECORDS + KEYS, 1, false);
}

/// Keeps each number in its key's map for half of the records. Its timer takes it out, and emits it with its square.
#[derive(Clone)]
struct Delay;

impl KeyedProcessFunction<u64, u64, MapState<u64, u64>, (u64, u64)> for Delay {
    fn process_element(
        &mut self,
        context: &mut KeyContext<'_, u64>,
        number: u64,
        squares: &mut KeyState<'_, MapState<u64, u64>>,
        _: &mut Collector<'_, (u64, u64)>,
    ) -> Result<(), UserError> {
        squares.put(number, number * number);
        context.register_event_time_timer((number + RECORDS / 2) as i64);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        _: &mut KeyContext<'_, u64>,
        squares: &mut KeyState<'_, MapState<u64, u64>>,
        out: &mut Collector<'_, (u64, u64)>,
    ) -> Result<(), UserError> {
        let number = timer.timestamp as u64 - RECORDS / 2;
        out.collect((number, squares.remove(&number).ok_or("the number of a timer is not in the map")?));
        Ok(())
    }
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn timers_read_and_change_maps_in_pages() {
    let (directory, numbers) = (tempfile::tempdir().unwrap(), TimedNumbers::default());
    let job = |parallelism, until| {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(parallelism).set_option("taskmanager.memory.managed.size", "64 kb");
        env.set_option("execution.checkpointing.dir", directory.path().to_str().unwrap());
        let keyed = numbers.stream(&env, until, until == RECORDS).key_by(|number| number % KEYS);
        let squares = keyed.process_with(Delay).uid("delay").collect();
        (env, squares)
    };

    let (env, squares) = job(1, RECORDS / 4 * 3);
    let first = numbers.run_until(&env, RECORDS / 4 * 3);
    assert!(has_file_with(directory.path(), b"pages of "), "the maps are in pages");
    let savepoint = first.stop().unwrap();
    let mut all = squares.take();
    let (env, squares) = job(2, RECORDS);
    TestJob::start_from(&savepoint, &env).unwrap().wait().unwrap();
    all.extend(squares.take());
    all.sort_unstable();
    assert!(all.into_iter().eq((0..RECORDS).map(|number| (number, number * number))));
}
