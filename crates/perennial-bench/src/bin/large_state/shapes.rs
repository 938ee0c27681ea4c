//! Peak memory for shapes of state whose memory differs much from their encoding, or from key to key.

use std::collections::HashSet;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use anyhow::{Context, Result, anyhow, ensure};
use clap::ValueEnum;
use perennial::prelude::*;
use perennial_tests::{Report, usage_of};

/// The sum of a job's results, which depend on the state that was read.
static CHECKSUM: AtomicU64 = AtomicU64::new(0);

/// Keys beside a hot one.
const COLD_KEYS: u64 = 20_000;

#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Shape {
    Strings,
    SmallMaps,
    SmallSets,
    SpareCapacity,
    SparseRows,
    WideStructs,
    Json,
    LargeValues,
    RareLargeValues,
    ManyLongLists,
    HotList,
    HotMap,
}

fn text(number: u64, bytes: usize) -> String {
    format!("{:08x}", number as u32).repeat(bytes / 8)
}

fn hot_key(number: u64) -> u64 {
    if number < COLD_KEYS || number.is_multiple_of(100) { number % COLD_KEYS } else { COLD_KEYS }
}

/// A job whose state takes about so many bytes if all of it is in memory.
struct Job<'a> {
    env: &'a StreamExecutionEnvironment,
    bytes: u64,
}

impl Job<'_> {
    /// Gives each key a value of `key_bytes`, then uses a quarter of the keys again.
    fn values<S: Record + Default>(&self, key_bytes: u64, change: fn(u64, &mut S) -> usize) {
        let keys = self.bytes / key_bytes + 1;
        self.keyed(keys + keys / 4, move |number| number % keys, change);
    }

    fn keyed<S: Record + Default>(
        &self,
        records: u64,
        key: impl Fn(u64) -> u64 + Copy + Send + Sync + 'static,
        change: fn(u64, &mut S) -> usize,
    ) {
        let process = move |_: &u64, number: u64, state: &mut S, _: &mut Collector<'_, ()>| {
            CHECKSUM.fetch_add(number * change(number, state) as u64, Relaxed);
            Ok::<_, UserError>(())
        };
        let numbers = self.env.generate(|number| number).count(records);
        numbers.key_by(move |number| key(*number)).process_with_end(process, |_, _, _| Ok(())).discard();
    }

    fn build(&self, shape: Shape) {
        let add = |number, list: &mut ListState<String>| {
            list.add(text(number, 200));
            let mut len = 0;
            if number % 500_000 == 1 {
                list.for_each(|_| len += 1);
            }
            len
        };
        match shape {
            Shape::Strings => self.values(260, |n, old: &mut String| std::mem::replace(old, text(n, 200)).len()),
            Shape::SmallMaps => self.values(720, |n, map: &mut MapState<String, String>| {
                map.put(text(n, 8), text(!n, 8));
                map.len()
            }),
            Shape::SmallSets => self.values(400, |n, set: &mut HashSet<u64>| {
                set.extend(n..n + 15);
                set.len()
            }),
            Shape::SpareCapacity => self.values(1060, |n, list: &mut Vec<u64>| {
                list.reserve(120);
                list.push(n);
                list.len()
            }),
            Shape::SparseRows => self.values(1320, |n, row: &mut Vec<Option<String>>| {
                row.resize(49, None);
                row.insert(n as usize % 49, Some(text(n, 8)));
                row.shrink_to_fit();
                row.iter().flatten().count()
            }),
            Shape::WideStructs => self.values(1550, |n, [first, _]: &mut [[Option<String>; 32]; 2]| {
                first[0].replace(text(n, 8)).map_or(0, |old| old.len())
            }),
            Shape::Json => self.values(850, |n, json: &mut perennial::Serde<serde_json::Value>| {
                usize::from(
                    std::mem::replace(&mut json.0, serde_json::json!({ "id": n, "tags": [1, 2, 3, 4] })).is_null(),
                )
            }),
            Shape::LargeValues => {
                self.values(100_000, |n, old: &mut String| std::mem::replace(old, text(n, 100_000)).len())
            }
            Shape::RareLargeValues => self.values(300, |n, old: &mut String| {
                std::mem::replace(old, text(n, if n % 401 == 400 { 100_000 } else { 16 })).len()
            }),
            Shape::ManyLongLists => self.keyed(self.bytes / 240, |number| number % 1000, add),
            Shape::HotList => self.keyed(self.bytes / 240, hot_key, add),
            Shape::HotMap => self.keyed(self.bytes / 280, hot_key, |n, map: &mut MapState<u64, String>| {
                map.put(n, text(n, 200));
                map.get(&(n / 2 / 1000 * 1000 + 1)).map_or(0, String::len)
            }),
        }
    }
}

/// Runs one job in this process, and returns its peak memory and the checksum of its results. Sizes are in MiB.
pub(crate) fn run_job(shape: Shape, state: u64, budget: Option<u64>) -> Result<(u64, u64)> {
    let directory = tempfile::tempdir()?;
    let path = directory.path().display().to_string();
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(1).set_option("io.tmp.dirs", &path);
    if let Some(budget) = budget {
        env.set_option("taskmanager.memory.managed.size", &format!("{budget} mb"));
        env.set_option("execution.checkpointing.dir", &path);
        env.set_option("execution.checkpointing.interval", "2 s");
        env.set_option("execution.checkpointing.incremental", "true");
    }
    Job { env: &env, bytes: state << 20 }.build(shape);
    env.execute("shape").map_err(|error| anyhow!("{error}"))?;
    Ok((usage_of(std::process::id())?.peak_rss_kib << 10, CHECKSUM.load(Relaxed)))
}

fn measure(shape: &str, state: u64, budget: Option<u64>) -> Result<(u64, u64)> {
    let sizes = [state].into_iter().chain(budget).map(|size| size.to_string());
    let mut command = Command::new(std::env::current_exe()?);
    let done = command.args(["shape", shape]).args(sizes).stderr(Stdio::inherit()).output()?;
    serde_json::from_slice(&done.stdout).context("the job has failed")
}

pub(crate) fn run(budget: u64, times: u64) -> Result<Report> {
    let mut report = Report::default();
    for shape in Shape::value_variants().iter().filter_map(Shape::to_possible_value) {
        let shape = shape.get_name();
        let (idle, _) = measure(shape, 0, Some(budget))?;
        let (unlimited, expected) = measure(shape, times * budget, None)?;
        let (peak, checksum) = measure(shape, times * budget, Some(budget))?;
        ensure!(checksum == expected, "{shape}: the results differ from those without a budget");
        let budgets = |bytes: u64| bytes.saturating_sub(idle) as f64 / (budget << 20) as f64;
        let seen = format!("{:.2} ({:.1} without a limit)", budgets(peak), budgets(unlimited));
        report.row(format!("{shape}: budgets above an idle process"), "≤ 1.25".to_owned(), seen, budgets(peak) <= 1.25);
    }
    Ok(report)
}
