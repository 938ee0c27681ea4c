//! A keyed count whose state is larger than its memory, beside the same job with all state in memory, and beside Flink with RocksDB.
//!
//! And a `put` into large maps on disk, beside a `put` into small ones.
//!
//! Each measurement is a process of its own with one slot, so that its memory can be seen. It first gives each key a count. Prints a table and
//! ends with exit code 1 when a bar is missed.

mod restore;
mod timers;

use std::process::{Command, ExitCode, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use perennial::prelude::*;
use perennial::state::MapState;
use perennial_bench::flink::Jobs;
use perennial_tests::Report;

/// Percent of the records that go to the hot keys, and the part of the speed in memory that has to be left.
const BARS: [(u64, f64); 3] = [(99, 0.5), (90, 0.12), (0, 0.015)];

/// Records a second, as a multiple of Flink's with RocksDB in as much memory.
const TIMES_MIN: f64 = 5.0;

/// Entries of a small map and of a large one, and how many times as long a `put` into the large one may take.
const MAP_ENTRIES: [u64; 2] = [10, 1_000_000];
const PUT_TIMES_MAX: f64 = 3.0;

/// Memory of a key and its count in a table that is full.
const KEY_BYTES: u64 = 20;

/// Records between two looks at the clock.
const LOOK_EVERY: u64 = 1024;

const PAUSE_MAX: Duration = Duration::from_millis(10);

/// State larger than memory. Exit code 1 when a bar is missed.
#[derive(Parser, Clone, Copy)]
struct Cli {
    /// Memory for state, in MiB.
    #[arg(long, default_value_t = 64)]
    budget: u64,
    /// How many times the state would fill that memory.
    #[arg(long, default_value_t = 10)]
    times: u64,
    /// Percent of the keys that are hot.
    #[arg(long, default_value_t = 2)]
    hot_keys: u64,
    /// Seconds of each measurement.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// Measures Flink too, which needs a JDK and Maven.
    #[arg(long)]
    flink: bool,
    /// Measures in this process, with so many percent of the records for the hot keys.
    #[arg(long, hide = true)]
    hot_records: Option<u64>,
    /// Has that job put its numbers into maps of so many entries.
    #[arg(long, hide = true)]
    map_entries: Option<u64>,
    /// Gives that job all the memory it wants.
    #[arg(long, hide = true)]
    in_memory: bool,
    #[command(subcommand)]
    other: Option<Other>,
}

/// Other measurements in the same memory.
#[derive(Subcommand, Clone, Copy)]
enum Other {
    /// Checkpoints on a cluster while 1 % of the keys change, and the time to the first output after a loss.
    Restore,
    /// Ten timers for each of so many keys: all wait, and then all fire.
    Timers { keys: u64 },
}

impl Cli {
    fn keys(self) -> u64 {
        (self.budget << 20) * self.times / KEY_BYTES
    }
}

fn main() -> Result<ExitCode> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    if JobRegistry::is_cluster_role(&arguments) {
        return Ok(JobRegistry::new().job(restore::JOB, restore::build).run_with(&arguments));
    }
    let cli = Cli::parse();
    match cli.other {
        Some(Other::Restore) => return Ok(restore::run(cli.budget, cli.keys())?.finish()),
        Some(Other::Timers { keys }) => return Ok(timers::run(cli.budget, keys)?.finish()),
        None => {}
    }
    if let Some(hot_records) = cli.hot_records {
        return count(cli, hot_records);
    }
    let mut report = Report::default();
    let mut flink = if cli.flink { flink(cli)? } else { Vec::new() }.into_iter();
    for (hot_records, bar) in BARS {
        let ([whole, whole_pause, _], [rate, pause, memory]) =
            (measure(hot_records, Some("--in-memory"))?, measure(hot_records, None)?);
        let what = match hot_records {
            0 => "all keys alike".to_owned(),
            _ => format!("{hot_records} % of the records to {} % of the keys", cli.hot_keys),
        };
        let seen = format!("{:.1} % ({:.2} of {:.1} M records/s)", 100.0 * rate / whole, rate / 1e6, whole / 1e6);
        report.row(format!("{what}: speed"), format!("≥ {} %", bar * 100.0), seen, rate / whole >= bar);
        if let Some(flink) = flink.next() {
            let (bar, times) = (format!("≥ {TIMES_MIN} times"), rate / flink);
            let seen = format!("{times:.1} times (Flink {:.2} M records/s)", flink / 1e6);
            report.row(format!("{what}: beside Flink with RocksDB"), bar, seen, times >= TIMES_MIN);
        }
        judge_memory(&mut report, &what, memory, cli.budget);
        for (how, pause) in [("", pause), (" in memory", whole_pause)] {
            report.timed(format!("{what}: longest pause{how}"), PAUSE_MAX, Duration::from_secs_f64(pause));
        }
    }
    let [small, large] = MAP_ENTRIES.map(|entries| measure(0, Some(&format!("--map-entries={entries}"))));
    let ([small, ..], [large, ..]) = (small?, large?);
    let seen = format!("{:.1} times ({:.1} and {:.1} µs)", small / large, 1e6 / large, 1e6 / small);
    let what = format!("a put into maps of {1} entries, beside maps of {0}", MAP_ENTRIES[0], MAP_ENTRIES[1]);
    report.row(what, format!("≤ {PUT_TIMES_MAX} times"), seen, small / large <= PUT_TIMES_MAX);
    Ok(report.finish())
}

fn judge_memory(report: &mut Report, what: &str, bytes: f64, budget: u64) {
    let (memory, most) = (bytes / f64::from(1 << 20), budget as f64 * 1.1);
    report.row(format!("{what}: most memory"), format!("≤ {most:.0} MiB"), format!("{memory:.0} MiB"), memory <= most);
}

/// Flink's records a second, for each of the bars.
fn flink(cli: Cli) -> Result<Vec<f64>> {
    let jobs = Jobs::fetch(&[("Peer.java", include_str!("Peer.java"))])?;
    let numbers = [cli.budget, cli.keys(), cli.keys() * cli.hot_keys / 100, cli.seconds];
    let numbers = numbers.into_iter().chain(BARS.map(|(hot_records, _)| hot_records));
    let done = jobs.java("1g").arg("Peer").args(numbers.map(|number| number.to_string())).output()?;
    let printed = String::from_utf8_lossy(&done.stdout);
    let rates: Vec<f64> = printed.lines().filter_map(|line| line.parse().ok()).filter(|rate| *rate > 0.0).collect();
    ensure!(rates.len() == BARS.len(), "Flink's job has failed: {printed}");
    Ok(rates)
}

/// Records a second, the longest pause in seconds, and the most bytes that the process had.
fn measure(hot_records: u64, flag: Option<&str>) -> Result<[f64; 3]> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(std::env::args_os().skip(1)).arg(format!("--hot-records={hot_records}"));
    let done = command.args(flag).stderr(Stdio::inherit()).output()?;
    let printed = String::from_utf8_lossy(&done.stdout);
    let figures: Vec<f64> = printed.split_whitespace().filter_map(|figure| figure.parse().ok()).collect();
    figures.try_into().ok().with_context(|| format!("the job has failed: {printed}"))
}

/// What the source has seen of the time.
struct Watch {
    last: Option<Instant>,
    pause: Duration,
    /// When every key had been counted once, and the number of the record then.
    filled: Option<(Instant, u64)>,
    rate: Option<f64>,
}

static WATCH: Mutex<Watch> = Mutex::new(Watch { last: None, pause: Duration::ZERO, filled: None, rate: None });

fn count(cli: Cli, hot_records: u64) -> Result<ExitCode> {
    let keys = cli.keys();
    let (env, dir) = (StreamExecutionEnvironment::local(), tempfile::tempdir()?);
    env.set_parallelism(1).set_option("io.tmp.dirs", &dir.path().display().to_string());
    if !cli.in_memory {
        env.set_option("taskmanager.memory.managed.size", &format!("{} mb", cli.budget));
    }
    let records = env.generate(move |index| {
        if index.is_multiple_of(LOOK_EVERY) {
            look(index, keys, Duration::from_secs(cli.seconds));
        }
        let random = perennial_examples::running_sums::number_of(index);
        let among = if random % 100 < hot_records { keys * cli.hot_keys / 100 } else { keys };
        if index < keys { index } else { ((u128::from(random) * u128::from(among)) >> 64) as u64 }
    });
    if let Some(entries) = cli.map_entries {
        let maps = records.key_by(move |number| number / entries);
        let put = maps.process(move |_, number, map: &mut MapState<u64, u64>, _: &mut Collector<'_, ()>| {
            map.put(number % entries, number);
            Ok::<_, UserError>(())
        });
        put.discard();
    } else {
        records.key_by(|key| *key).count().discard();
    }
    let job = perennial::testing::TestJob::start(&env)?;
    let mut memory = 0;
    loop {
        std::thread::sleep(Duration::from_millis(20));
        memory = resident_bytes().context("the memory of this process is not known")?.max(memory);
        let Ok(watch) = WATCH.lock() else { break };
        if let Some(rate) = watch.rate {
            println!("{rate} {} {memory}", watch.pause.as_secs_f64());
            break;
        }
    }
    job.cancel()?;
    Ok(ExitCode::SUCCESS)
}

#[cold]
fn look(index: u64, keys: u64, window: Duration) {
    let (Ok(mut watch), now) = (WATCH.lock(), Instant::now()) else { return };
    watch.pause = watch.last.replace(now).map_or(Duration::ZERO, |last| now - last).max(watch.pause);
    if index >= keys {
        let (since, first) = *watch.filled.get_or_insert((now, index));
        watch.rate =
            watch.rate.or((now - since >= window).then(|| (index - first) as f64 / (now - since).as_secs_f64()));
    }
}

/// Memory of this process without its program.
fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kilobytes = status.lines().find_map(|line| line.strip_prefix("RssAnon:")?.split_whitespace().next())?;
    Some(kilobytes.parse::<u64>().ok()? << 10)
}
