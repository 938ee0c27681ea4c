//! The pause in processing when `perennial deploy` upgrades or rescales a job.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use perennial::prelude::*;
use perennial_base::unix_ms;
use perennial_bench_jobs::running_sums::number_of;
use perennial_tests::{ClusterBuilder, Report, binary_under_test, wait_for};
use serde_json::json;

pub(crate) const JOB: &str = "probed";

/// Each key has 1,000 incompressible bytes.
const VALUE_WORDS: u64 = 125;
const KEYS_PER_MEGABYTE: u64 = 1000;

/// The first keys log when they are processed. They are spread over the subtasks, so the slowest one counts.
const PROBES: u64 = 8;

const TIMEOUT: Duration = Duration::from_secs(600);

/// Each of the first records fills a megabyte. Each later one updates a random key and all probes.
pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let megabytes = args.parse_or("megabytes", 1_u64)?.max(1);
    let log = PathBuf::from(args.require("log")?);
    let keys = env.generate(|index| index).rate(200.0).uid("ticks").flat_map(move |index: u64, out: &mut Vec<u64>| {
        if index < megabytes {
            out.extend((0..KEYS_PER_MEGABYTE).map(|key| PROBES + index * KEYS_PER_MEGABYTE + key));
        } else {
            out.push(PROBES + number_of(index) % (megabytes * KEYS_PER_MEGABYTE));
            out.extend(0..PROBES);
        }
    });
    let update = move |_: &u64, key: u64, value: &mut Vec<u64>, _: &mut Collector<'_, ()>| {
        *value = (0..VALUE_WORDS).map(|word| number_of(key * VALUE_WORDS + word)).collect();
        if key < PROBES {
            File::options()
                .create(true)
                .append(true)
                .open(&log)?
                .write_all(format!("{key} {}\n", unix_ms()).as_bytes())?;
        }
        Ok::<_, UserError>(())
    };
    keys.key_by(|key| *key).process(update).uid("values").discard();
    Ok(())
}

pub(crate) fn run(budget: u64, sizes: &[u64], mode: &str) -> Result<Report> {
    let mut report = Report::default();
    for &megabytes in sizes {
        let cluster = ClusterBuilder::new(binary_under_test(None)?).jobmanagers(1).taskmanagers(2, 1);
        let cluster = cluster.config("taskmanager.memory.managed.size", &format!("{budget} mb"));
        let cluster = cluster.config("client.timeout", &format!("{} s", TIMEOUT.as_secs())).start()?;
        let log = cluster.dir().join("probes");
        let deploy = |version: u32, parallelism: u32| -> Result<Duration> {
            let file = json!({
                "name": JOB, "artifact": std::env::current_exe()?, "entry": JOB, "parallelism": parallelism,
                "arguments": ["--megabytes", megabytes, "--log", log], "upgrade-mode": mode,
                "options": {
                    "pipeline.name": format!("version-{version}"),
                    "execution.checkpointing.interval": "2 s",
                    "execution.checkpointing.incremental": true,
                },
            });
            fs::write(cluster.dir().join("job.yaml"), format!("{file:#}"))?;
            let start_ms = unix_ms();
            cluster.run_cli(&["deploy", "job.yaml"])?;
            wait_for("the state to be filled", TIMEOUT, || Ok(fs::metadata(&log)?))?;
            // A lazy restore may stall processing later, and the next change should find the state uploaded.
            let job = cluster.run_cli(&["list", "-o", "name"])?;
            cluster.run_cli(&["checkpoint", job.trim()])?;
            let end_ms = unix_ms();
            wait_for("all probes", TIMEOUT, || longest_pause(&log, start_ms, end_ms))
        };
        deploy(1, 1)?;
        let bar = Duration::from_secs(if megabytes <= 10 { 1 } else { 2 });
        report.timed(format!("pause at an upgrade with {megabytes} MB"), bar, deploy(2, 1)?);
        report.timed(format!("pause at a rescale from 1 to 2 with {megabytes} MB"), bar, deploy(2, 2)?);
    }
    Ok(report)
}

/// The longest time between two records of one probe. Fails until each has a record after `end_ms`.
fn longest_pause(log: &Path, start_ms: u64, end_ms: u64) -> Result<Duration> {
    let mut latest = BTreeMap::new();
    let mut longest_ms = 0;
    let text = fs::read_to_string(log)?;
    for line in text.lines() {
        let (probe, ms) = line.split_once(' ').context("a line is incomplete")?;
        let ms = ms.parse::<u64>()?.max(start_ms);
        longest_ms = ms.saturating_sub(latest.insert(probe, ms).unwrap_or(ms)).max(longest_ms);
    }
    ensure!(latest.values().filter(|ms| **ms > end_ms).count() as u64 == PROBES, "a subtask has not resumed");
    Ok(Duration::from_millis(longest_ms))
}
