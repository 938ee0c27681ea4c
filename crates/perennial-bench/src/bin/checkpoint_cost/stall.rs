//! How long tasks stand still for a checkpoint: what they say themselves, and what a probe in the stream sees.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use perennial_bench::stats::{median, unix_us};
use perennial_bench_jobs::gap_probe::Line;
use perennial_tests::Report;

use crate::{Bench, SLOTS, metadata};

/// Longest standstill that a checkpoint may cost.
const STALL_MAX_MS: f64 = 5.0;

/// Records per second: what two slots take beside all else on a machine with two cores.
const RATE: u64 = 200_000;

/// Seconds of a window that does not end before the measurement does, but by chance.
const ENDLESS: &str = "86400";

pub(super) fn measure(bench: &mut Bench, report: &mut Report) -> Result<()> {
    let without = run(bench, "without", &[])?;
    let with = run(bench, "with", &[])?;
    let windows = run(bench, "windows", &["--window", ENDLESS])?;
    for (what, standstills) in [("counts", with.standstills), ("windows", windows.standstills)] {
        ensure!(!standstills.is_empty(), "no checkpoint was seen in {}", bench.directory().display());
        let longest = standstills.iter().copied().fold(0.0, f64::max);
        let (count, usual) = (standstills.len(), median(standstills));
        let seen = format!("{longest:.2} ms in {count} snapshots (median {usual:.2} ms)");
        let what = format!("longest standstill that a task reports, {what}");
        report.row(what, format!("≤ {STALL_MAX_MS} ms"), seen, longest <= STALL_MAX_MS);
    }
    let [without, with] = [without.pauses, with.pauses];
    let longest = |pauses: &[f64]| pauses.iter().copied().fold(0.0, f64::max);
    let (ordinary, most) = (longest(&without), longest(&with));
    let [usual_without, usual_with] = [without, with].map(median);
    report.information(
        "longest pause of any second in the stream, median: without, with checkpoints",
        format!("{usual_without:.2}, {usual_with:.2} ms"),
    );
    let seen = format!("{:.2} ms ({most:.2} ms with, {ordinary:.2} ms without)", (most - ordinary).max(0.0));
    let bar = format!("≤ {STALL_MAX_MS} ms beyond that without");
    report.row("longest pause in the stream", bar, seen, most - ordinary <= STALL_MAX_MS);
    Ok(())
}

/// What was seen of one run, in milliseconds.
struct Seen {
    /// The longest pause of each second, of all subtasks.
    pauses: Vec<f64>,
    /// How long each subtask with keyed state says that it stood for each checkpoint.
    standstills: Vec<f64>,
}

/// Runs the job `gap_probe` for a while once every key is there.
fn run(bench: &mut Bench, name: &str, more: &[&str]) -> Result<Seen> {
    let checkpoints = name != "without";
    let keys = bench.options.keys * u64::from(SLOTS);
    let probes = bench.cluster.dir().join(format!("probes-{name}"));
    std::fs::create_dir(&probes)?;
    let (keys_arg, rate) = (keys.to_string(), RATE.to_string());
    let args = ["--probes", &probes.display().to_string(), "--keys", &keys_arg, "--rate", &rate];
    let job = bench.start("gap_probe", checkpoints.then_some(&[]), &[&args, more].concat())?;
    // Until every key is there, and a second more.
    std::thread::sleep(Duration::from_secs_f64(keys as f64 / RATE as f64 + 1.0));
    let from_us = unix_us();
    let found = metadata::of_checkpoints(&bench.directory().join(&job.job), bench.window())?;
    let to_us = unix_us();
    bench.end(&job)?;
    let subtasks = found.iter().flat_map(|metadata| &metadata.vertices).flat_map(|vertex| &vertex.subtasks);
    let keyed = subtasks.filter(|subtask| subtask.operators.iter().any(|operator| !operator.keyed.is_empty()));
    let standstills = keyed.map(|subtask| subtask.sync_us as f64 / 1000.0).collect();
    let mut longest = BTreeMap::<u64, u64>::new();
    for entry in std::fs::read_dir(&probes)? {
        let text = std::fs::read_to_string(entry?.path())?;
        // A line without its end was being written when its task ended.
        let whole = text.rsplit_once('\n').map_or("", |(whole, _)| whole);
        for line in whole.lines() {
            let line: Line = line.parse()?;
            if (from_us..=to_us).contains(&line.unix_us) {
                let of_second = longest.entry(line.unix_us / 1_000_000).or_default();
                *of_second = (*of_second).max(line.pause_us);
            }
        }
    }
    ensure!(!longest.is_empty(), "no probe has written anything");
    let pauses = longest.into_values().map(|us| us as f64 / 1000.0).collect();
    Ok(Seen { pauses, standstills })
}
