//! Operators with timers take records and fire, once, while their files are still on the way.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_state::StateHome;
use perennial_storage::{ClusterFiles, StorageResolver};
use perennial_types::{
    CheckpointId, Declined, ExecutionAttemptId, FileDigest, JobId, Location, MaxParallelism, OperatorId,
    OperatorRestore, SnapshotKind, TaskSnapshot, VertexId,
};

use super::PATIENCE;
use crate::operators::{
    Collector, KeyContext, KeyState, KeyedInput, KeyedProcess, KeyedProcessFunction, Operator, OperatorParts,
    SideOutputs, StateTtlConfig,
};
use crate::timers::Timer;
use crate::upload::{SnapshotOf, Taken, upload};
use crate::windows::{
    CountOf, EventTimeTrigger, IntervalJoin, IntervalJoinSetup, JoinContext, Side, Sided, WindowContext,
    WindowOperator, WindowSetup, Windows,
};
use crate::{
    ByOwned, ChainEvent, OperatorState, Output, Restored, SnapshotWriter, StateContext, Sweeping, TaskClock, TaskError,
    UserError,
};

/// Enough for runs that are too large to be copied at once.
const KEYS: u64 = 60_000;
const BUDGET: u64 = 2 << 20;

/// A key and a time.
type Event = (u64, i64);

/// A watermark among the results has this key.
const WATERMARK: u64 = u64::MAX;

#[derive(Clone, Default)]
struct Results(Arc<Mutex<Vec<Event>>>);

impl Results {
    fn take(&self) -> Vec<Event> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

impl Output<Event> for Results {
    fn push(&mut self, batch: &mut Vec<Event>) -> Result<(), TaskError> {
        self.0.lock().unwrap().append(batch);
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        if let ChainEvent::Watermark(time) = event { self.push(&mut vec![(WATERMARK, *time)]) } else { Ok(()) }
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        Ok(())
    }
}

/// A cluster that gives blocks at once, and whole files when its gate is open. The first byte of a digest is the number of a file.
struct Gated(Vec<File>, Arc<AtomicBool>);

impl ClusterFiles for Gated {
    fn get(&self, digest: FileDigest, range: Option<Range<u64>>) -> io::Result<Vec<u8>> {
        let (range, end) = (range.unwrap(), Instant::now() + PATIENCE);
        while range.start == 0 && range.end >= 256 << 10 && !self.1.load(Ordering::Relaxed) {
            if Instant::now() > end {
                return Err(io::Error::other("the operator waits for its files"));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        let mut bytes = vec![0; (range.end - range.start) as usize];
        self.0[usize::from(digest.as_bytes()[0])].read_exact_at(&mut bytes, range.start).map(|()| bytes)
    }
}

fn checkpoint<T>(operator: &mut dyn Output<T>, location: &str) -> Result<TaskSnapshot, Declined> {
    let mut writer = SnapshotWriter::new(CheckpointId(1), SnapshotKind::Checkpoint);
    operator.control(&mut ChainEvent::Snapshot(&mut writer)).unwrap();
    operator.control(&mut ChainEvent::Sweep(&mut Sweeping::new(Instant::now() + 100 * PATIENCE))).unwrap();
    let attempt = ExecutionAttemptId { vertex: VertexId::from_bytes([2; 16]), subtask: 0, attempt: 0 };
    let (job, max_parallelism) = (JobId::from_bytes([3; 16]), MaxParallelism::default_for(1));
    let of = SnapshotOf { job, attempt, parallelism: 1, max_parallelism };
    upload(
        &StorageResolver::default(),
        Taken { of, writer, incremental: None, align: Duration::ZERO, sync: Duration::ZERO },
        &Location::new(location),
    )
}

/// An operator whose runs are behind a gate.
struct Arriving<T> {
    operator: Box<dyn Output<T>>,
    clock: TaskClock,
    results: Results,
    gate: Arc<AtomicBool>,
}

impl<T> Drop for Arriving<T> {
    fn drop(&mut self) {
        self.gate.store(true, Ordering::Relaxed);
    }
}

impl<T> Arriving<T> {
    /// Gives an operator a record for each key, and restores a second operator from its checkpoint.
    fn new(record: fn(u64) -> T, build: impl Fn(StateContext, TaskClock, Results) -> Box<dyn Output<T>>) -> Self {
        let fresh =
            || StateContext { home: StateHome::alone(BUDGET), ..StateContext::fresh(OperatorId::of_uid("a"), "a") };
        // Packed runs would need five times the keys to stay behind the gate.
        let home = StateHome { run_version: 1, ..fresh().home };
        let mut first = build(StateContext { home: home.clone(), ..fresh() }, TaskClock::new(), Results::default());
        (0..KEYS).step_by(500).for_each(|key| first.push(&mut (key..key + 500).map(record).collect()).unwrap());
        let directory = tempfile::tempdir().unwrap();
        let location = directory.path().to_str().unwrap();
        let state = checkpoint(&mut *first, location).unwrap().operators.remove(0);

        let mut keyed: Vec<_> =
            state.keyed.into_iter().map(|file| (file.location(&Location::new(location)), file)).collect();
        let mut cluster = Gated(Vec::new(), Arc::default());
        for (number, (address, _)) in keyed.iter_mut().filter(|(_, file)| file.is_run()).enumerate() {
            cluster.0.push(File::open(address.as_str()).unwrap());
            *address = Location::cluster().join(FileDigest::from_bytes([number as u8; 32]));
        }
        assert!(keyed.iter().any(|(_, file)| file.is_run() && file.bytes >= 256 << 10), "a run stays behind the gate");
        let (operator, list, union_list) = (state.operator, state.list, state.union_list);
        let restore =
            OperatorRestore { operator, taken: None, keyed, list, union_list: union_list.into(), broadcast: None };
        let (gate, resolver) = (Arc::clone(&cluster.1), StorageResolver::default().with_cluster(cluster));
        let restored = Restored::From(OperatorState::open(&resolver, &restore, CheckpointId(1), home.groups).unwrap());
        let (clock, results) = (TaskClock::new(), Results::default());
        let operator = build(StateContext { restored, ..fresh() }, clock.clone(), results.clone());
        Self { operator, clock, results, gate }
    }

    /// The results of a record, and of a watermark and the time behind it.
    fn answer(&mut self, record: T, watermark: i64) -> Vec<Event> {
        self.operator.push(&mut vec![record]).unwrap();
        self.operator.control(&mut ChainEvent::Watermark(watermark)).unwrap();
        self.tell_time();
        self.results.take()
    }

    fn tell_time(&mut self) {
        self.clock.take_due().into_iter().for_each(|now| self.operator.control(&mut ChainEvent::Time(now)).unwrap());
    }
}

/// Whether each key comes once, with this number.
fn has_all(results: &mut [Event], number: impl Fn(u64) -> i64) -> bool {
    results.sort_unstable();
    results.iter().copied().eq((0..KEYS).map(|key| (key, number(key))))
}

/// Emits how many records a key has had. A key has a timer at the time of its record, and one in the past of processing time.
#[derive(Clone)]
struct Count;

impl KeyedProcessFunction<u64, Event, i64, Event> for Count {
    fn process_element(
        &mut self,
        context: &mut KeyContext<'_, u64>,
        (key, time): Event,
        count: &mut KeyState<'_, i64>,
        out: &mut Collector<'_, Event>,
    ) -> Result<(), UserError> {
        **count += 1;
        context.register_event_time_timer(time);
        context.register_processing_time_timer(1);
        out.collect((key, **count));
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        context: &mut KeyContext<'_, u64>,
        _: &mut KeyState<'_, i64>,
        out: &mut Collector<'_, Event>,
    ) -> Result<(), UserError> {
        out.collect((*context.key(), timer.timestamp));
        Ok(())
    }
}

impl Operator<Event> for Count {}

fn counts() -> Arriving<Event> {
    let build = |of, clock, results| -> Box<dyn Output<Event>> {
        let input = KeyedInput::new(ByOwned::new(|event: &Event| event.0), Some(Arc::new(|event: &Event| event.1)));
        let ttl = StateTtlConfig::new(Duration::from_secs(3600));
        Box::new(KeyedProcess::new(OperatorParts::for_tests(of, clock, results), Some(ttl), input, Count).unwrap())
    };
    Arriving::new(|key| (key, 10 + key as i64 % 7), build)
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn a_function_with_timers_and_a_time_to_live_answers_records_and_fires() {
    let mut count = counts();
    let mut results = count.answer((7, 10), 20);
    assert_eq!(results.remove(0), (7, 2));
    let (event_time, rest) = results.split_at_mut(KEYS as usize);
    assert!(event_time.is_sorted_by_key(|(_, time)| *time) && has_all(event_time, |key| 10 + key as i64 % 7));
    assert!(rest[0] == (WATERMARK, 20) && has_all(&mut rest[1..], |_| 1));
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn overdue_timers_of_both_times_fire_before_the_end_of_the_input() {
    let mut count = counts();
    // A task does this before it reads its input.
    count.tell_time();
    count.operator.control(&mut ChainEvent::Watermark(i64::MAX)).unwrap();
    let mut results = count.results.take();
    assert_eq!(results.pop(), Some((WATERMARK, i64::MAX)));
    let (processing_time, event_time) = results.split_at_mut(KEYS as usize);
    assert!(has_all(processing_time, |_| 1) && has_all(event_time, |key| 10 + key as i64 % 7));
}

#[test]
#[ignore = "slow: takes several CPU-seconds"]
fn sessions_take_records_and_fire() {
    let build = |of, clock, results| -> Box<dyn Output<Event>> {
        let timestamps = Some(Arc::new(|event: &Event| event.1) as _);
        let setup = WindowSetup { of, timestamps, clock, allowed_lateness: 0, late: None };
        let emit = |key: &u64, _: &WindowContext, count: &u64, out: &mut Collector<'_, Event>| {
            out.collect((*key, *count as i64));
            Ok(())
        };
        let (sessions, key) = (Windows::Sessions(Arc::new(|_| 5)), ByOwned::new(|event: &Event| event.0));
        let functions = (CountOf, EventTimeTrigger, emit);
        Box::new(
            WindowOperator::new(setup, sessions, key, functions, SideOutputs::default(), Box::new(results)).unwrap(),
        )
    };
    let mut sessions = Arriving::new(|key| (key, 10), build);
    let mut results = sessions.answer((7, 12), 20);
    assert_eq!(results.pop(), Some((WATERMARK, 20)));
    assert!(has_all(&mut results, |key| 1 + i64::from(key == 7)));
}

#[test]
fn an_interval_join_finds_pairs_and_passes_the_watermark_on() {
    let build = |of, _, results| -> Box<dyn Output<Sided<u64, u64>>> {
        let setup = IntervalJoinSetup { of, lower: 0, upper: 5, left_late: None, right_late: None };
        let key = ByOwned::new(|record: &Sided<u64, u64>| match record.side {
            Side::Left(key) | Side::Right(key) => key,
        });
        let pair = |left: &u64, _: &u64, times: &JoinContext, out: &mut Collector<'_, Event>| {
            out.collect((*left, times.left_timestamp));
            Ok(())
        };
        Box::new(IntervalJoin::new(setup, key, pair, SideOutputs::default(), Box::new(results)).unwrap())
    };
    let mut join = Arriving::new(|key| Sided { time: 10, side: Side::Left(key) }, build);
    let right = |key, time| Sided { time, side: Side::Right(key) };
    assert_eq!(join.answer(right(7, 12), 20), [(7, 10), (WATERMARK, 20)]);
    assert_eq!(join.answer(right(8, 21), 30), [(WATERMARK, 30)]);
}
