//! A keyed count whose state is larger than its memory, beside the same job with all state in memory, and beside Flink with RocksDB.
//!
//! And a `put` into large maps on disk, beside a `put` into small ones.
//!
//! Each measurement is a process of its own with one slot, so that its memory can be seen. It first gives each key a count. Prints a table and
//! ends with exit code 1 when a bar is missed.

mod count;
mod shapes;
mod timers;

use std::process::{Command, ExitCode, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Parser, Subcommand};
use perennial_bench::flink::Jobs;
use perennial_tests::Report;

use crate::count::{Plan, Seen};

/// Percent of the records that go to the hot keys, and the part of the speed in memory that has to be left.
const BARS: [(u64, f64); 3] = [(99, 0.5), (90, 0.12), (0, 0.015)];

/// Records a second, as a multiple of Flink's with RocksDB in as much memory.
const TIMES_MIN: f64 = 5.0;

/// Records for each hot key before anything is measured, after which 99 % of these keys have been read. A fixed time would warm only the
/// faster engine's cache.
const WARM_UP_PER_HOT_KEY: u64 = 5;

/// Entries of a small map and of a large one, and how many times as long a `put` into the large one may take.
const MAP_ENTRIES: [u64; 2] = [10, 1_000_000];
const PUT_TIMES_MAX: f64 = 3.0;

/// Memory of a key and its count in a table that is full.
const KEY_BYTES: u64 = 20;

const PAUSE_MAX: Duration = Duration::from_millis(10);

/// State larger than memory. Exit code 1 when a bar is missed.
#[derive(Parser)]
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
    /// Prints each pause that is too long.
    #[arg(long)]
    verbose: bool,
    #[command(subcommand)]
    other: Option<Other>,
}

/// Other measurements in the same memory.
#[derive(Subcommand)]
enum Other {
    /// Ten timers for each of so many keys: all wait, and then all fire.
    Timers { keys: u64 },
    /// Memory and pauses of the count for so many minutes, with all loads in turns.
    Endurance {
        minutes: u64,
        /// Seconds between incremental checkpoints.
        #[arg(long)]
        checkpoint_interval: Option<u64>,
    },
    /// Peak memory for twelve shapes of state, with checkpoints.
    Shapes,
    /// Runs the job of one shape in this process. Sizes are in MiB.
    #[command(hide = true)]
    Shape { shape: shapes::Shape, state: u64, budget: Option<u64> },
    /// Carries out a plan in this process, and prints what it has seen.
    #[command(hide = true)]
    Carry { plan: String },
}

impl Cli {
    fn keys(&self) -> u64 {
        (self.budget << 20) * self.times / KEY_BYTES
    }

    /// The count within the budget. Each load has two windows, and the cache adapts to it during the first.
    fn plan(&self) -> Plan {
        let hot_keys = self.keys() * self.hot_keys / 100;
        Plan {
            budget: Some(self.budget),
            keys: self.keys(),
            hot_keys,
            warm_up_records: WARM_UP_PER_HOT_KEY * hot_keys,
            map_entries: None,
            checkpoint_interval: None,
            loads: BARS.into_iter().flat_map(|(hot_records, _)| [hot_records; 2]).collect(),
            window: Duration::from_secs(self.seconds),
            is_verbose: self.verbose,
        }
    }
}

fn main() -> Result<ExitCode> {
    let cli = Cli::parse();
    let report = match &cli.other {
        None => compare(&cli)?,
        Some(Other::Timers { keys }) => timers::run(cli.budget, *keys)?,
        Some(Other::Endurance { minutes, checkpoint_interval }) => endure(&cli, *minutes, *checkpoint_interval)?,
        Some(Other::Shapes) => shapes::run(cli.budget, cli.times)?,
        Some(Other::Shape { shape, state, budget }) => {
            println!("{}", serde_json::to_string(&shapes::run_job(*shape, *state, *budget)?)?);
            return Ok(ExitCode::SUCCESS);
        }
        Some(Other::Carry { plan }) => {
            println!("{}", serde_json::to_string(&count::run(&serde_json::from_str(plan)?)?)?);
            return Ok(ExitCode::SUCCESS);
        }
    };
    Ok(report.finish())
}

fn compare(cli: &Cli) -> Result<Report> {
    let mut report = Report::default();
    let mut flink = if cli.flink { flink(cli)? } else { Vec::new() }.into_iter();
    let (in_memory, on_disk) = (measure(&Plan { budget: None, ..cli.plan() })?, measure(&cli.plan())?);
    let rates = in_memory.rates.iter().zip(&on_disk.rates).skip(1).step_by(2);
    for ((hot_records, bar), (whole, rate)) in BARS.into_iter().zip(rates) {
        let what = match hot_records {
            0 => "all keys alike".to_owned(),
            _ => format!("{hot_records} % of the records to {} % of the keys", cli.hot_keys),
        };
        let seen = format!("{:.1} % ({:.2} of {:.1} M records/s)", 100.0 * rate / whole, rate / 1e6, whole / 1e6);
        report.row(format!("{what}: speed"), format!("≥ {} %", bar * 100.0), seen, rate / whole >= bar);
        if let Some([first, second]) = flink.next() {
            let flink = first.max(second);
            let (bar, times) = (format!("≥ {TIMES_MIN} times"), rate / flink);
            let seen = format!("{times:.1} times (Flink {:.3}, then {:.3} M records/s)", first / 1e6, second / 1e6);
            report.row(format!("{what}: beside Flink with RocksDB"), bar, seen, times >= TIMES_MIN);
        }
    }
    judge_memory(&mut report, on_disk.most_bytes, cli.budget);
    judge_pauses(&mut report, "on disk", &on_disk);
    judge_pauses(&mut report, "in memory", &in_memory);
    let [small, large] = MAP_ENTRIES.map(|entries| {
        let seen = measure(&Plan { map_entries: Some(entries), loads: vec![0], warm_up_records: 0, ..cli.plan() })?;
        seen.rates.first().copied().context("the job has measured nothing")
    });
    let (small, large) = (small?, large?);
    let seen = format!("{:.1} times ({:.1} and {:.1} µs)", small / large, 1e6 / large, 1e6 / small);
    let what = format!("a put into maps of {1} entries, beside maps of {0}", MAP_ENTRIES[0], MAP_ENTRIES[1]);
    report.row(what, format!("≤ {PUT_TIMES_MAX} times"), seen, small / large <= PUT_TIMES_MAX);
    Ok(report)
}

fn endure(cli: &Cli, minutes: u64, checkpoint_interval: Option<u64>) -> Result<Report> {
    let windows = (60 * minutes).div_ceil(cli.seconds.max(1)) as usize;
    let loads = cli.plan().loads.into_iter().cycle().take(windows).collect();
    let seen =
        measure(&Plan { loads, checkpoint_interval: checkpoint_interval.map(Duration::from_secs), ..cli.plan() })?;
    let mut report = Report::default();
    report.information("records", format!("{:.0} M", seen.rates.iter().sum::<f64>() * cli.seconds as f64 / 1e6));
    judge_memory(&mut report, seen.most_bytes, cli.budget);
    judge_pauses(&mut report, "on disk", &seen);
    Ok(report)
}

fn judge_memory(report: &mut Report, bytes: u64, budget: u64) {
    let (memory, most) = (bytes as f64 / f64::from(1 << 20), budget as f64 * 1.1);
    report.row("most memory", format!("≤ {most:.1} MiB"), format!("{memory:.1} MiB"), memory <= most);
}

fn judge_pauses(report: &mut Report, how: &str, seen: &Seen) {
    report.timed(format!("longest pause with state {how}"), PAUSE_MAX, seen.longest_pause);
    report.information(format!("longer pauses with state {how}"), format!("{} of {}", seen.long_pauses, seen.pauses));
}

/// Flink's records a second in two successive windows, for each of the bars. With a warm cache they are about equal.
fn flink(cli: &Cli) -> Result<Vec<[f64; 2]>> {
    let jobs = Jobs::fetch(&[("Peer.java", include_str!("Peer.java"))])?;
    let numbers = [cli.budget, cli.keys(), cli.plan().hot_keys, cli.plan().warm_up_records, cli.seconds];
    let numbers = numbers.into_iter().chain(BARS.map(|(hot_records, _)| hot_records));
    let done = jobs.java("1g").arg("Peer").args(numbers.map(|number| number.to_string())).output()?;
    let printed = String::from_utf8_lossy(&done.stdout);
    let rates: Vec<f64> = printed.lines().filter_map(|line| line.parse().ok()).filter(|rate| *rate > 0.0).collect();
    ensure!(rates.len() == 2 * BARS.len(), "Flink's job has failed: {printed}");
    Ok(rates.as_chunks().0.to_vec())
}

fn measure(plan: &Plan) -> Result<Seen> {
    let mut command = Command::new(std::env::current_exe()?);
    let done = command.arg("carry").arg(serde_json::to_string(plan)?).stderr(Stdio::inherit()).output()?;
    serde_json::from_slice(&done.stdout).context("the job has failed")
}
