//! A keyed count on a cluster that keeps its checkpoints: what they write when little has changed, and how soon output follows a loss.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial::prelude::*;
use perennial_bench_jobs::running_sums::number_of;
use perennial_tests::{Cluster, ClusterBuilder, Report, Submission, binary_under_test, send_signal, wait_for};
use rustix::process::Signal;

pub(crate) const JOB: &str = "count";

/// Time between checkpoints. Once each key has a count, 1 % of the keys get a record in this time.
const INTERVAL: Duration = Duration::from_secs(10);

/// Checkpoints whose bytes are compared, and the part of the state that their median may write.
const CHECKPOINTS: usize = 5;
const WRITTEN_MAX: f64 = 0.03;

/// Records between two sleeps of the source.
const SLEEP_EVERY: u64 = 256;

const FIRST_OUTPUT_MAX: Duration = Duration::from_secs(1);

const PATIENCE: Duration = Duration::from_secs(900);

/// Each attempt leaves a file `output` with its first result, and the source a file `filled`.
pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let (keys, signs) = (args.parse_or("keys", 1_u64)?, PathBuf::from(args.require("signs")?));
    env.enable_checkpointing(INTERVAL).set_option("execution.checkpointing.incremental", "true");
    env.set_option("restart-strategy.type", "fixed-delay").set_option("restart-strategy.fixed-delay.attempts", "2");
    env.set_option("restart-strategy.fixed-delay.delay", "0 s");
    let (sleep, filled) = (INTERVAL.mul_f64((100 * SLEEP_EVERY) as f64 / keys as f64), signs.join("filled"));
    let numbers = env.generate(|index| index).try_map(move |index| {
        if index == keys {
            std::fs::write(&filled, "")?;
        } else if index > keys && index.is_multiple_of(SLEEP_EVERY) {
            std::thread::sleep(sleep);
        }
        Ok::<_, std::io::Error>(if index < keys { index } else { number_of(index) % keys })
    });
    let mut output = Some(signs.join("output"));
    let keyed = numbers.key_by(|key| *key);
    let counts = match args.parse_or("timers", false)? {
        true => keyed.with_state_ttl(StateTtlConfig::new(Duration::from_secs(86_400))).process_with(CountWithTimer),
        false => keyed.count(),
    };
    counts.try_map(move |_| output.take().map_or(Ok(()), |output| std::fs::write(output, ""))).discard();
    Ok(())
}

/// Counts, and gives each key a timer that is not due before the input ends.
#[derive(Clone)]
struct CountWithTimer;

impl KeyedProcessFunction<u64, u64, u64, (u64, u64)> for CountWithTimer {
    fn process_element(
        &mut self,
        context: &mut KeyContext<'_, u64>,
        key: u64,
        count: &mut KeyState<'_, u64>,
        out: &mut Collector<'_, (u64, u64)>,
    ) -> Result<(), UserError> {
        **count += 1;
        context.register_event_time_timer((key / 1000) as i64);
        out.collect((key, **count));
        Ok(())
    }
}

pub(crate) fn run(budget: u64, keys: u64, has_timers: bool) -> Result<Report> {
    let cluster = ClusterBuilder::new(binary_under_test(None)?).jobmanagers(1).taskmanagers(2, 1);
    let mut cluster = cluster.config("taskmanager.memory.managed.size", &format!("{budget} mb")).start()?;
    let signs = cluster.dir().to_owned();
    let args =
        ["--keys", &keys.to_string(), "--signs", &signs.display().to_string(), "--timers", &has_timers.to_string()];
    let job = cluster.submit_artifact(&std::env::current_exe()?, JOB, 1, &args)?;
    wait_for_file(&signs.join("filled"))?;
    // The checkpoint under way and the next one still have keys of the beginning.
    (0..2).try_for_each(|_| next_checkpoint(&cluster, &job).map(drop))?;
    let mut sizes = (0..CHECKPOINTS).map(|_| next_checkpoint(&cluster, &job)).collect::<Result<Vec<_>>>()?;
    let mut report = Report::default();
    let all: Vec<String> = sizes.iter().map(|(written, _)| (written / 1_000_000).to_string()).collect();
    sizes.sort_unstable();
    let (written, state) = sizes.get(CHECKPOINTS / 2).copied().context("there are checkpoints")?;
    let (part, what) = (written as f64 / state as f64, format!("median checkpoint after 1 % of {keys} keys changed"));
    let seen = format!("{:.1} % of {} MB (each: {} MB)", 100.0 * part, state / 1_000_000, all.join(", "));
    report.row(what, format!("≤ {} % of the state", 100.0 * WRITTEN_MAX), seen, part <= WRITTEN_MAX);
    for (restarts, loses_machine) in [(1, false), (2, true)] {
        if loses_machine {
            next_checkpoint(&cluster, &job)?;
        }
        std::fs::remove_file(signs.join("output"))?;
        let (host, lost) = (usize::from(cluster.executors_on(0).is_empty()), Instant::now());
        match loses_machine {
            true => cluster.kill_whole_taskmanager(host)?,
            false => cluster.executors().into_iter().try_for_each(|pid| send_signal(pid, Signal::KILL))?,
        }
        // A start begins when the leader knows of the loss. That is no earlier than the last question to which it has said no.
        let mut begun = lost;
        wait_for("the restart", PATIENCE, || {
            let asked = Instant::now();
            let is_known = cluster.restarts(&job)? >= restarts;
            begun = if is_known { begun } else { asked };
            is_known.then_some(()).context("the loss is not known")
        })?;
        wait_for_file(&signs.join("output"))?;
        let (since_start, since_loss) = (begun.elapsed(), lost.elapsed());
        let place = if cluster.executors_on(host).is_empty() { "another" } else { "the same" };
        report.timed(format!("first output after a start on {place} machine"), FIRST_OUTPUT_MAX, since_start);
        report.information(format!("first output on {place} machine, since the loss"), format!("{since_loss:.2?}"));
        next_checkpoint(&cluster, &job)?;
        report.information(format!("first checkpoint on {place} machine"), format!("{} s", lost.elapsed().as_secs()));
    }
    Ok(report)
}

fn wait_for_file(file: &Path) -> Result<()> {
    wait_for(&file.display().to_string(), PATIENCE, || file.exists().then_some(()).context("it is not there"))
}

/// Waits for a checkpoint. Gives the bytes that it has written, and those of its state.
fn next_checkpoint(cluster: &Cluster, job: &Submission) -> Result<(u64, u64)> {
    let before = cluster.completed_checkpoints()?.len();
    wait_for("a checkpoint", PATIENCE, || {
        ensure!(cluster.completed_checkpoints()?.len() > before, "none is completed");
        Ok(())
    })?;
    let all = cluster.rest(&format!("/jobs/{}/checkpoints", job.job))?;
    let size = |name| all.pointer("/latest/completed")?.get(name)?.as_u64();
    size("checkpointed_size").zip(size("state_size")).with_context(|| all.to_string())
}
