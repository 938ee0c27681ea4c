//! Slow functions and sinks keep queues short. The tests count records: a slower machine only makes the queues shorter.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use perennial::prelude::*;
use perennial::testing::TestJob;

/// Counts the records that pass, and takes so long for each.
#[derive(Clone, Default)]
struct Step {
    each: Duration,
    passed: Arc<AtomicU64>,
}

impl Step {
    fn slow(each_ms: u64) -> Self {
        Self { each: Duration::from_millis(each_ms), ..Self::default() }
    }

    fn pass<T>(&self, record: T) -> T {
        std::thread::sleep(self.each);
        self.passed.fetch_add(1, Ordering::Relaxed);
        record
    }

    fn function<T>(&self) -> impl Fn(T) -> T + Clone + use<T> {
        let step = self.clone();
        move |record| step.pass(record)
    }

    fn passed(&self) -> u64 {
        self.passed.load(Ordering::Relaxed)
    }

    fn wait_for(&self, records: u64) {
        let deadline = Instant::now() + Duration::from_secs(120);
        while self.passed() < records {
            assert!(Instant::now() < deadline, "{} of {records} records have passed", self.passed());
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Sink<u64> for Step {
    fn write(&mut self, batch: &mut Vec<u64>) -> Result<(), UserError> {
        batch.drain(..).for_each(|_| self.pass(()));
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        true
    }
}

fn env(parallelism: u32) -> StreamExecutionEnvironment {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(parallelism);
    env
}

#[test]
fn few_records_wait_in_front_of_a_slow_function_sink_or_lookup() {
    for kind in ["function", "sink", "lookup"] {
        let (env, read, done) = (env(2), Step::default(), Step::slow(10));
        let numbers = env.generate(read.function()).key_by(|n| *n % 101).reduce(|_, last| last).rebalance();
        let step = done.clone();
        match kind {
            "function" => numbers.map(done.function()).discard(),
            "sink" => numbers.sink_to(move |_| step.clone()),
            _ => {
                let lookup = Blocking::new(1, move |_| {
                    let step = step.clone();
                    Ok::<_, UserError>(move |n: u64| Ok::<_, UserError>(vec![step.pass(n)]))
                });
                numbers.unordered_wait(AsyncSettings::new(Duration::from_secs(600)).with_capacity(5), lookup).discard()
            }
        };
        let job = TestJob::start(&env).unwrap();
        done.wait_for(300);
        // A preempted call makes a sink's queue longer until the next measurement. Queues that are not bounded by time stay full.
        let in_flight = || read.passed().saturating_sub(done.passed());
        while in_flight() > 800 {
            assert!(done.passed() < 3000, "{} records wait for a {kind}", in_flight());
            done.wait_for(done.passed() + 1);
        }
        job.checkpoint().unwrap();
    }
}

#[test]
fn a_flat_map_that_begins_to_fan_out_stops_in_the_middle_of_its_batch() {
    for is_chained in [true, false] {
        let (env, expanded, done) = (env(1), Step::default(), Step::slow(2));
        let count = expanded.function();
        let many = env.generate(|n| n).flat_map(move |n: u64, out| {
            if n >= 100_000 {
                out.extend(std::iter::repeat_n(count(n), 10_000));
            }
        });
        if is_chained { many } else { many.rebalance() }.map(done.function()).discard();
        let _job = TestJob::start(&env).unwrap();
        done.wait_for(100);
        assert!(expanded.passed() <= 20, "{} records were expanded", expanded.passed());
    }
}

/// Has one timer for each key.
#[derive(Clone)]
struct Timers;

impl KeyedProcessFunction<u64, u64, (), (u64, u64)> for Timers {
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, u64>,
        _: u64,
        _: &mut KeyState<'_, ()>,
        _: &mut Collector<'_, (u64, u64)>,
    ) -> Result<(), UserError> {
        ctx.register_event_time_timer(1);
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        ctx: &mut KeyContext<'_, u64>,
        _: &mut KeyState<'_, ()>,
        out: &mut Collector<'_, (u64, u64)>,
    ) -> Result<(), UserError> {
        out.collect((*ctx.key(), 1));
        Ok(())
    }
}

#[test]
fn windows_and_timers_fire_no_faster_than_their_results_are_taken() {
    const KEYS: u64 = 100_000;
    for kind in ["tumbling", "sliding", "session", "timer"] {
        let (env, fired, done, second) = (env(1), Step::default(), Step::slow(2), Duration::from_secs(1));
        let keys = env.from_sequence(0..KEYS).with_timestamps(|_| 0).key_by(|key| *key);
        let results = match kind {
            "tumbling" => keys.window(TumblingEventTimeWindows::of(second)).count(),
            "sliding" => keys.window(SlidingEventTimeWindows::of(second * 2, second)).count(),
            "session" => keys.window(EventTimeSessionWindows::with_gap(second)).count(),
            _ => keys.process_with(Timers),
        };
        results.map(fired.function()).rebalance().map(done.function()).discard();
        let _job = TestJob::start(&env).unwrap();
        done.wait_for(50);
        assert!(fired.passed() < KEYS / 2, "{} results of {kind} have fired", fired.passed());
    }
}

#[test]
fn a_function_that_turns_slow_is_cancelled_in_the_middle_of_its_batch() {
    let (env, done) = (env(1), Step::slow(100));
    let slow = done.function();
    env.generate(|n| n).rebalance().map(move |n| if n < 300_000 { n } else { slow(n) }).discard();
    let job = TestJob::start(&env).unwrap();
    done.wait_for(1);
    job.cancel().unwrap();
    assert!(done.passed() <= 100, "{} slow calls", done.passed());
}

/// Takes the same time for a batch of any size.
struct Requests {
    requests: Step,
    is_blocking: bool,
}

impl Sink<u64> for Requests {
    fn write(&mut self, _: &mut Vec<u64>) -> Result<(), UserError> {
        self.requests.pass(());
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        self.is_blocking
    }
}

#[test]
#[ignore = "depends on real time"]
fn a_sink_with_one_request_per_batch_keeps_large_batches() {
    for (is_blocking, each_ms) in [(false, 20), (true, 120)] {
        let (env, requests) = (env(1), Step::slow(each_ms));
        let counted = requests.clone();
        let numbers = env.from_sequence(0..20_000).rebalance().filter(|n| n % 10 == 0);
        numbers.sink_to(move |_| Requests { requests: counted.clone(), is_blocking });
        env.execute("requests").unwrap();
        assert!(requests.passed() <= 400, "{} requests for 2,000 records", requests.passed());
    }
}

/// Each key has a timer that is due again as soon as it has fired.
#[derive(Clone)]
struct Ticking {
    records: Step,
    timers: Step,
}

impl KeyedProcessFunction<u64, u64, (), u64> for Ticking {
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, u64>,
        number: u64,
        _: &mut KeyState<'_, ()>,
        _: &mut Collector<'_, u64>,
    ) -> Result<(), UserError> {
        if self.records.pass(number) < 3 {
            ctx.register_processing_time_timer(ctx.current_processing_time());
        }
        Ok(())
    }

    fn on_timer(
        &mut self,
        _: Timer,
        ctx: &mut KeyContext<'_, u64>,
        _: &mut KeyState<'_, ()>,
        _: &mut Collector<'_, u64>,
    ) -> Result<(), UserError> {
        ctx.register_processing_time_timer(ctx.current_processing_time() + 1);
        self.timers.pass(Ok(()))
    }
}

#[test]
fn timers_that_are_always_due_starve_neither_records_nor_barriers() {
    let (env, records, timers) = (env(1), Step::default(), Step::slow(3));
    let ticking = Ticking { records: records.clone(), timers: timers.clone() };
    env.generate(|n| n).key_by(|n| *n % 3).process_with(ticking).discard();
    let job = TestJob::start(&env).unwrap();
    timers.wait_for(10);
    records.wait_for(records.passed() + 100);
    job.checkpoint().unwrap();
}

#[test]
fn a_checkpoint_does_not_wait_for_the_results_of_lookups() {
    let (env, done) = (env(1), Step::slow(50));
    let lookup = Blocking::new(1, |_| Ok::<_, UserError>(|n: u64| Ok::<_, UserError>(vec![n])));
    let settings = AsyncSettings::new(Duration::from_secs(600)).with_capacity(1000);
    env.generate(|n| n).unordered_wait(settings, lookup).map(done.function()).discard();
    let job = TestJob::start(&env).unwrap();
    done.wait_for(10);
    let before = done.passed();
    job.checkpoint().unwrap();
    assert!(done.passed() - before <= 300, "{} results came before the checkpoint", done.passed() - before);
}
