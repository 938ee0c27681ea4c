//! A job that is assembled from words, between the verifiable source and sink: `--graph 'rebalance,slow 10,map' --keys N --rate R`.
//! It is the workload of `perennial chaos explore`.
//!
//! ```text
//! numbers ─> watermarks ─┬─> rebalance ─> slow ─> key by ─┬─> operator ─┬─> sink
//! idle input ────────────┘                                └─> operator ─┘
//! ```
//! Number `n` has the event time `n`. The results do not depend on the order in which subtasks deliver.

mod operators;
mod reference;
pub mod upserts;

use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::{Verifier, wire};

use crate::keyed_count::keys;
use crate::running_sums::number_of;

/// Keyed state emits its count after so many records of a key, and its sum at the end of the input.
const COUNT_EVERY: u64 = 4;
/// Length of a tumbling window and of a timer's period; also the slide of a sliding window.
const WINDOW: u64 = 4000;
const SLIDING_WINDOW: u64 = 10_000;
const SESSION_GAP: u64 = 1500;
/// Numbers come in groups of this size with the same key. The join pairs the first of a group with the second of a nearby one.
const GROUP: u64 = 4;
const JOIN_DISTANCE: u64 = 10;

/// So many records, the first ones, go into the cold state.
const COLD_RECORDS: u64 = 1000;

const IDLENESS: Duration = Duration::from_secs(1);

/// The slow operator sleeps for `SLOW_MS` in each `SLOW_PERIOD_S` of input, summed over its subtasks, so the job catches up in between.
const SLOW_MS: u64 = 1500;
const SLOW_PERIOD_S: u64 = 5;

/// With `turns-slow`, an operator runs at full speed for `SLOW_PERIOD_S` of input, and then once takes this long for the next
/// records, summed over its subtasks. A barrier waits behind them.
pub const LONG_BURST: Duration = Duration::from_secs(26);
const LONG_BURST_RECORD_MS: u64 = 10;

/// A result: operator, key, a count or a time, and a checksum of the records behind it.
pub type Line = (String, u64, i64, u64);

/// A stateful branch of the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Value,
    List,
    Map,
    Timers,
    Tumbling,
    Sliding,
    Session,
    Join,
    /// Stands for the history of a job that has run for long. Nothing reads it before the end of the input.
    ColdState,
    /// The same with enough state for lazy restore and compaction in every subtask.
    LargeState,
}

impl Operator {
    /// Those that emit results throughout a run.
    const ACTIVE: [Self; 8] =
        [Self::Value, Self::List, Self::Map, Self::Timers, Self::Tumbling, Self::Sliding, Self::Session, Self::Join];

    fn name(self) -> &'static str {
        match self {
            Self::Value => "value",
            Self::List => "list",
            Self::Map => "map",
            Self::Timers => "timers",
            Self::Tumbling => "tumbling",
            Self::Sliding => "sliding",
            Self::Session => "session",
            Self::Join => "join",
            Self::ColdState => "cold-state",
            Self::LargeState => "large-state",
        }
    }

    fn line(self, key: u64, position: i64, sum: u64) -> Line {
        (self.name().to_owned(), key, position, sum)
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Keys {
    count: u64,
    /// The share of the records that has key 0.
    hot_percent: u64,
}

impl Keys {
    fn of(self, number: u64) -> u64 {
        let hash = number_of(number / GROUP);
        if hash % 100 < self.hot_percent { 0 } else { hash / 100 % self.count }
    }
}

/// The shape of the job.
#[derive(Debug, Clone, Default)]
pub struct Graph {
    keys: Keys,
    has_idle_input: bool,
    rebalances: bool,
    /// Time for each slow record.
    slow_ms: Option<u64>,
    turns_slow: bool,
    has_upserts: bool,
    operators: Vec<Operator>,
}

impl Graph {
    /// The words for stateful operators.
    pub fn operators() -> impl Iterator<Item = &'static str> {
        Operator::ACTIVE.into_iter().map(Operator::name)
    }

    /// Parses comma-separated words. Without an operator, the job has `value`.
    pub fn parse(words: &str, keys: u64) -> Result<Self, JobError> {
        let mut graph = Self { keys: Keys { count: keys.max(1), hot_percent: 0 }, ..Self::default() };
        for word in words.split(',').map(str::trim).filter(|word| !word.is_empty()) {
            graph.add(word).ok_or_else(|| JobError::Argument {
                name: "graph".to_owned(),
                problem: format!(
                    "has `{word}`: expected idle-input, rebalance, slow MS, turns-slow, upserts, hot-key PERCENT, or once each of cold-state, large-state, {}",
                    Vec::from_iter(Self::operators()).join(", ")
                ),
            })?;
        }
        if graph.operators.iter().all(|it| !Operator::ACTIVE.contains(it)) {
            graph.operators.push(Operator::Value);
        }
        Ok(graph)
    }

    fn add(&mut self, word: &str) -> Option<()> {
        let up_to = |text: &str, most: u64| text.parse().ok().filter(|number| (1..=most).contains(number));
        match word.split_once(' ').unwrap_or((word, "")) {
            ("idle-input", "") => self.has_idle_input = true,
            ("rebalance", "") => self.rebalances = true,
            ("slow", ms) => self.slow_ms = Some(up_to(ms, SLOW_MS)?),
            ("turns-slow", "") => self.turns_slow = true,
            ("upserts", "") => self.has_upserts = true,
            ("hot-key", percent) => self.keys.hot_percent = up_to(percent, 100)?,
            _ => {
                let mut all = Operator::ACTIVE.into_iter().chain([Operator::ColdState, Operator::LargeState]);
                let operator = all.find(|it| it.name() == word && !self.operators.contains(it))?;
                self.operators.push(operator);
            }
        }
        Some(())
    }

    /// Whether the job has a [`LONG_BURST`].
    pub fn turns_slow(&self) -> bool {
        self.turns_slow
    }

    /// Whether the job also writes [`upserts`].
    pub fn has_upserts(&self) -> bool {
        self.has_upserts
    }

    /// The results of so many records, computed without the engine.
    pub fn expected(&self, records: u64) -> Vec<Line> {
        reference::results(self, records)
    }

    /// `source` adds a source of the numbers, which arrive at `rate` per second.
    fn input(&self, source: impl Fn() -> DataStream<u64>, rate: u64) -> DataStream<u64> {
        let mut strategy =
            WatermarkStrategy::for_monotonous_timestamps().with_timestamp_assigner(|number: &u64| *number as i64);
        if self.has_idle_input {
            strategy = strategy.with_idleness(IDLENESS);
        }
        let mut numbers = source().uid("numbers").assign_timestamps_and_watermarks(strategy.clone());
        if self.has_idle_input {
            let idle = source().uid("idle").filter(|_| false).assign_timestamps_and_watermarks(strategy);
            numbers = numbers.union([&idle]);
        }
        if self.rebalances {
            numbers = numbers.rebalance();
        }
        if let Some(ms) = self.slow_ms {
            let period = rate.max(1).saturating_mul(SLOW_PERIOD_S);
            numbers = numbers.filter(move |number| {
                if period - number % period <= SLOW_MS / ms {
                    std::thread::sleep(Duration::from_millis(ms));
                }
                true
            });
        }
        if self.turns_slow {
            let first = rate.saturating_mul(SLOW_PERIOD_S);
            let burst = first..first.saturating_add(LONG_BURST.as_secs() * 1000 / LONG_BURST_RECORD_MS);
            let sleep_in_burst = move |number: &u64| {
                if burst.contains(number) {
                    std::thread::sleep(Duration::from_millis(LONG_BURST_RECORD_MS));
                }
                true
            };
            numbers = numbers.filter(sleep_in_burst).name("turns slow");
        }
        numbers
    }

    fn results(&self, numbers: &DataStream<u64>) -> Option<DataStream<Line>> {
        let branches = self.operators.iter().map(|it| operators::apply(*it, numbers, self.keys).uid(it.name()));
        branches.reduce(|all, branch| all.union([&branch]))
    }
}

/// Builds the job.
pub fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let verifier = Verifier::new(args)?;
    let graph = Graph::parse(args.get("graph").unwrap_or_default(), keys(args)?)?;
    let numbers = graph.input(|| verifier.source(env, |number| number), args.parse_or("rate", 1000)?);
    if graph.has_upserts {
        upserts::add(&numbers, args.require(wire::ARGUMENT)?);
    }
    if let Some(results) = graph.results(&numbers) {
        verifier.sink(&results).uid("results");
    }
    Ok(())
}
