//! How many bytes an incremental checkpoint writes: as many as has changed, however large the state is.

use std::time::Duration;

use anyhow::{Result, ensure};
use perennial_bench::stats::median;
use perennial_tests::Report;

use crate::{Bench, SLOTS, metadata};

/// Keys of the job, and of one with a larger state. With fewer, each checkpoint would be written whole.
const KEYS: u64 = 400_000;
const LARGER: u64 = 4;

/// Records per second, each of another key than those of some seconds before.
const RATE: u64 = 40_000;

/// What a checkpoint may write of a key that has changed, against what one writes of each key that has all of them.
const PER_KEY_MAX: f64 = 1.5;

/// What it may write of a larger state of which as many keys have changed, against that of the smaller one.
const GROWTH_MAX: f64 = 1.25;

/// Bytes that one subtask writes for a checkpoint.
struct Bytes {
    whole: f64,
    changes: f64,
}

pub(super) fn measure(bench: &mut Bench, report: &mut Report) -> Result<()> {
    let slots = f64::from(SLOTS);
    let changed = RATE as f64 * bench.options.interval_ms as f64 / 1000.0 / slots;
    let small = bytes(bench, KEYS)?;
    let large = bytes(bench, KEYS * LARGER)?;
    for (bytes, keys) in [(&small, KEYS), (&large, KEYS * LARGER)] {
        let of_each = bytes.whole / (keys as f64 / slots);
        let of_changed = bytes.changes / changed;
        let seen =
            format!("{:.0} of {:.0} kB: {of_changed:.1} against {of_each:.1}", bytes.changes / 1e3, bytes.whole / 1e3);
        let what = format!(
            "bytes for a key that has changed, {:.0} of {} k in a slot, against a whole checkpoint",
            changed / 1e3,
            keys / u64::from(SLOTS) / 1000
        );
        report.row(what, format!("≤ {PER_KEY_MAX} times"), seen, of_changed <= of_each * PER_KEY_MAX);
    }
    let growth = large.changes / small.changes;
    let what = format!("incremental checkpoint of a state {LARGER} times as large, as many keys changed");
    report.row(what, format!("≤ {GROWTH_MAX} times"), format!("{growth:.2} times"), growth <= GROWTH_MAX);
    Ok(())
}

/// What subtasks of a job with so many keys say that they have written, in the middle.
fn bytes(bench: &mut Bench, keys: u64) -> Result<Bytes> {
    let probes = bench.cluster.dir().join(format!("probes-files-{keys}"));
    std::fs::create_dir(&probes)?;
    let (keys_arg, rate) = (keys.to_string(), RATE.to_string());
    let args = ["--probes", &probes.display().to_string(), "--keys", &keys_arg, "--rate", &rate];
    let incremental = ["-D", "execution.checkpointing.incremental=true"];
    let job = bench.start("gap_probe", Some(&incremental), &args)?;
    std::thread::sleep(Duration::from_secs_f64(keys as f64 / RATE as f64 + 1.0));
    let found = metadata::of_checkpoints(&bench.directory().join(&job.job), 2 * bench.window())?;
    bench.end(&job)?;
    let (mut whole, mut changes) = (u64::MAX, Vec::new());
    for subtask in found.iter().flat_map(|metadata| &metadata.vertices).flat_map(|vertex| &vertex.subtasks) {
        let runs = subtask.operators.iter().flat_map(|operator| &operator.keyed).filter(|file| file.is_run());
        let bytes: u64 = runs.map(|run| run.bytes).sum();
        if bytes > 0 {
            // The smallest snapshot has the least garbage.
            whole = whole.min(bytes);
            changes.push(subtask.bytes as f64);
        }
    }
    ensure!(!changes.is_empty(), "no incremental snapshot was seen");
    Ok(Bytes { whole: whole as f64, changes: median(changes) })
}
