//! Random jobs of the public operators, with random speeds, fan-outs, skew and parallelism. Their input is within its watermark bound, so
//! their results equal those of a model that knows no time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use perennial::prelude::*;
use perennial_test_seeds::seeded;
use proptest::prelude::*;

/// Key, event time and value. Times are odd, so no record lies exactly at the end of a session.
type Row = (u64, u64, u64);

const ROWS: u64 = 400;

/// Stages that would exceed this are left out.
const ROWS_MAX: usize = 20_000;

const WINDOW: u64 = 40;
const GAP: u64 = 15;
const JOINED: u64 = 6;

#[derive(Debug, Clone, Copy)]
enum Stage {
    Map,
    Filter,
    /// So many results for each row, and that many for one row in a hundred.
    FlatMap(u64, u64),
    SideOutput,
    Connect,
    Rebalance,
    OwnSlots,
    Keyed,
    Lookup {
        is_ordered: bool,
    },
    Tumbling,
    Sliding,
    Sessions,
    Timers,
    IntervalJoin,
}

/// Sleeps for longer than a time slice at some of its first calls.
#[derive(Debug, Clone)]
struct Delay {
    every: u64,
    calls: Arc<AtomicU64>,
}

impl Delay {
    fn pass<T>(&self, value: T) -> T {
        let call = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        if call.is_multiple_of(self.every) && call / self.every <= 8 {
            std::thread::sleep(Duration::from_millis(6));
        }
        value
    }
}

/// Sums the values of each key and window with timers.
#[derive(Clone)]
struct Sums(Delay);

impl KeyedProcessFunction<u64, Row, MapState<u64, u64>, Row> for Sums {
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, u64>,
        (_, time, value): Row,
        state: &mut KeyState<'_, MapState<u64, u64>>,
        _: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        let last = time / WINDOW * WINDOW + WINDOW - 1;
        *state.get_or_insert_with(last, || 0) += value;
        ctx.register_event_time_timer(last as i64);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        ctx: &mut KeyContext<'_, u64>,
        state: &mut KeyState<'_, MapState<u64, u64>>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        let last = timer.timestamp as u64;
        out.collect(self.0.pass((*ctx.key(), last, state.remove(&last).ok_or("a timer without a sum")?)));
        Ok(())
    }
}

fn copies((key, time, value): Row, (usual, rare): (u64, u64)) -> impl Iterator<Item = Row> {
    (0..if value % 100 == 37 { rare } else { usual }).map(move |copy| (key + copy, time, value))
}

/// Sums of each key in windows that begin at multiples of `slide`.
fn windows(rows: &[Row], slide: u64) -> Vec<Row> {
    let mut sums = BTreeMap::new();
    for (key, time, value) in rows {
        for later in 1..=WINDOW / slide {
            *sums.entry((*key, (time / slide + later) * slide - 1)).or_default() += value;
        }
    }
    sums.into_iter().map(|((key, last), sum)| (key, last, sum)).collect()
}

impl Stage {
    /// What the stage makes of all its input.
    fn model(self, rows: &[Row]) -> Vec<Row> {
        let all = rows.iter().copied();
        match self {
            Self::Map => all.map(|(key, time, value)| (key / 2, time, value + 1)).collect(),
            Self::Filter => all.filter(|row| row.2 % 3 != 0).collect(),
            Self::FlatMap(usual, rare) => all.flat_map(|row| copies(row, (usual, rare))).take(ROWS_MAX + 1).collect(),
            Self::SideOutput | Self::Connect | Self::Rebalance | Self::OwnSlots | Self::Keyed | Self::Lookup { .. } => {
                all.collect()
            }
            Self::Tumbling | Self::Timers => windows(rows, WINDOW),
            Self::Sliding => windows(rows, WINDOW / 2),
            Self::Sessions => {
                let mut sessions: Vec<Row> = Vec::new();
                for (key, time, value) in sorted(rows.to_vec()) {
                    match sessions.last_mut().filter(|last| last.0 == key && time <= last.1) {
                        Some(last) => *last = (key, time + GAP - 1, last.2 + value),
                        None => sessions.push((key, time + GAP - 1, value)),
                    }
                }
                sessions
            }
            Self::IntervalJoin => {
                let rows = sorted(rows.to_vec());
                let pairs = rows.chunk_by(|first, second| first.0 == second.0).flat_map(|of_key| {
                    let near = |left: &Row, right: &Row| left.1.abs_diff(right.1) <= JOINED;
                    of_key.iter().flat_map(move |left| {
                        of_key.iter().filter(move |right| near(left, right)).map(move |right| pair(left, right))
                    })
                });
                pairs.take(ROWS_MAX + 1).collect()
            }
        }
    }

    fn build(self, rows: &DataStream<Row>, delay: Delay) -> DataStream<Row> {
        let by_key = || rows.key_by(|row| row.0);
        let (ms, own) = (Duration::from_millis, delay.clone());
        let sum = move |key: &u64, context: &WindowContext, all: &[Row], out: &mut Collector<'_, Row>| {
            out.collect(own.pass((*key, context.window.end as u64 - 1, all.iter().map(|row| row.2).sum())));
            Ok::<_, UserError>(())
        };
        let results = match self {
            Self::Map => rows.map(move |(key, time, value)| delay.pass((key / 2, time, value + 1))),
            Self::Filter => rows.filter(move |row| delay.pass(row.2 % 3 != 0)),
            Self::FlatMap(usual, rare) => {
                rows.flat_map(move |row, out| out.extend(copies(delay.pass(row), (usual, rare))))
            }
            Self::SideOutput => {
                let (tag, read) = (OutputTag::<Row>::new("odd"), OutputTag::<Row>::new("odd"));
                let even = rows.process(move |row: Row, out| {
                    if delay.pass(row.2 % 2 == 1) {
                        out.output(&tag, row)
                    } else {
                        out.collect(row)
                    }
                    Ok::<_, UserError>(())
                });
                even.union([&even.get_side_output(&read)])
            }
            Self::Connect => {
                let (even, odd) = (rows.filter(|row| row.2 % 2 == 0), rows.filter(|row| row.2 % 2 == 1));
                even.connect(&odd).map(move |row| delay.pass(row), |row| row)
            }
            Self::Rebalance => rows.rebalance().map(move |row| delay.pass(row)),
            Self::OwnSlots => rows.map(move |row| delay.pass(row)).slot_sharing_group("own"),
            Self::Keyed => by_key().reduce(move |_, last| delay.pass(last)),
            Self::Lookup { is_ordered } => {
                let function = Blocking::new(3, move |_| {
                    let delay = delay.clone();
                    Ok::<_, UserError>(move |row: Row| Ok::<_, UserError>(vec![delay.pass(row)]))
                });
                let settings = AsyncSettings::new(Duration::from_secs(600)).with_capacity(20);
                if is_ordered { rows.ordered_wait(settings, function) } else { rows.unordered_wait(settings, function) }
            }
            Self::Tumbling => by_key().window(TumblingEventTimeWindows::of(ms(WINDOW))).process(sum),
            Self::Sliding => by_key().window(SlidingEventTimeWindows::of(ms(WINDOW), ms(WINDOW / 2))).process(sum),
            Self::Sessions => by_key().window(EventTimeSessionWindows::with_gap(ms(GAP))).process(sum),
            Self::Timers => by_key().process_with(Sums(delay)),
            Self::IntervalJoin => {
                let joined = by_key().interval_join(&by_key()).between(-(JOINED as i64), JOINED as i64);
                joined.process(move |left, right, _, out| {
                    out.collect(delay.pass(pair(left, right)));
                    Ok::<_, UserError>(())
                })
            }
        };
        results.with_timestamps(|row: &Row| row.1 as i64)
    }
}

fn pair(left: &Row, right: &Row) -> Row {
    (left.0, left.1.max(right.1), (left.2 + 2 * right.2) % 1000)
}

fn sorted(mut rows: Vec<Row>) -> Vec<Row> {
    rows.sort_unstable();
    rows
}

fn stage() -> impl Strategy<Value = Stage> {
    use Stage::*;
    let plain = vec![Map, Filter, SideOutput, Connect, Rebalance, OwnSlots, Keyed];
    prop_oneof![
        3 => prop::sample::select(plain),
        2 => (0u64..4, prop::sample::select(vec![1, 50, 4200])).prop_map(|(usual, rare)| FlatMap(usual, rare)),
        1 => any::<bool>().prop_map(|is_ordered| Lookup { is_ordered }),
        4 => prop::sample::select(vec![Tumbling, Sliding, Sessions, Timers, IntervalJoin]),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { max_shrink_iters: 40, ..seeded(40) })]

    #[test]
    #[ignore = "slow: takes several CPU-seconds"]
    fn results_do_not_depend_on_speed(
        stages in prop::collection::vec((stage(), prop::sample::select(vec![1, 7, 60, u64::MAX])), 1..6),
        parallelism in 1u32..5,
        hot_percent in prop::sample::select(vec![0, 50, 100]),
        fails_at in prop::option::of(0u64..200),
    ) {
        let env = crate::local_env(parallelism);
        env.set_auto_watermark_interval(Duration::from_millis(1)).enable_checkpointing(Duration::from_millis(10));
        env.set_option("restart-strategy.type", "fixed-delay").set_option("restart-strategy.fixed-delay.delay", "1 ms");
        env.set_option("restart-strategy.fixed-delay.attempts", "1");
        // Up to 8 ms out of order.
        let row = move |n: u64| (if n * 37 % 100 < hot_percent { 0 } else { n % 13 }, 2 * (n + n * 3 % 5) + 1, n);
        let mut expect: Vec<Row> = (0..ROWS).map(row).collect();
        // After a restore, the subtasks of a parallel generator may get numbers out of order.
        let readers = if fails_at.is_some() { 1 } else { parallelism };
        let source = env.generate(row).count(ROWS).name("Rows").set_parallelism(readers);
        let strategy = WatermarkStrategy::for_bounded_out_of_orderness(Duration::from_millis(8))
            .with_timestamp_assigner(|row: &Row| row.1 as i64)
            .with_idleness(Duration::from_millis(5));
        let mut rows = source.assign_timestamps_and_watermarks(strategy).set_parallelism(readers);
        for (stage, every) in stages {
            let results = stage.model(&expect);
            if results.len() <= ROWS_MAX {
                (expect, rows) = (results, stage.build(&rows, Delay { every, calls: Arc::default() }));
            }
        }
        let seen = Arc::new(AtomicU64::new(0));
        let results = rows.try_map(move |row| {
            if Some(seen.fetch_add(1, Ordering::Relaxed)) == fails_at { Err("a failure of the test") } else { Ok(row) }
        });
        let (results, expect) = (sorted(results.execute_and_collect().unwrap()), sorted(expect));
        let first = results.iter().zip(&expect).find(|(result, expected)| result != expected);
        prop_assert!(results == expect, "{} results for {}; first difference: {first:?}", results.len(), expect.len());
    }
}
