//! A keyed count with one slot in this process. It gives each key a count, and then goes through loads with more or less hot keys.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use perennial::prelude::*;
use perennial::state::MapState;
use perennial_tests::usage_of;
use serde::{Deserialize, Serialize};

use crate::PAUSE_MAX;

/// Records between two looks at the clock.
const LOOK_EVERY: u64 = 1024;

/// A job whose source stands still for so long has failed.
const PATIENCE: Duration = Duration::from_secs(60);

/// What the job does.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Plan {
    /// MiB for state. None is as much as the job wants.
    pub(crate) budget: Option<u64>,
    pub(crate) keys: u64,
    pub(crate) hot_keys: u64,
    /// Records of the first load before its window begins.
    pub(crate) warm_up_records: u64,
    /// The job puts its numbers into maps of so many entries, and counts nothing.
    pub(crate) map_entries: Option<u64>,
    pub(crate) checkpoint_interval: Option<Duration>,
    /// Percent of the records that go to the hot keys, in each window of time.
    pub(crate) loads: Vec<u64>,
    pub(crate) window: Duration,
    /// Each pause that is too long is printed.
    pub(crate) is_verbose: bool,
}

/// What was measured.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Seen {
    /// Records a second in each window.
    pub(crate) rates: Vec<f64>,
    /// Times between two looks of the source: how many there were, how many of them were too long, and the longest.
    pub(crate) pauses: u64,
    pub(crate) long_pauses: u64,
    pub(crate) longest_pause: Duration,
    pub(crate) most_bytes: u64,
}

#[derive(Default)]
struct Watch {
    seen: Seen,
    last: Option<Instant>,
    /// When the window began, and the number of the record then.
    window: Option<(Instant, u64)>,
}

static WATCH: Mutex<Option<Watch>> = Mutex::new(None);

static HOT_RECORDS: AtomicU64 = AtomicU64::new(0);

pub(crate) fn run(plan: &Plan) -> Result<Seen> {
    let (env, dir) = (StreamExecutionEnvironment::local(), tempfile::tempdir()?);
    env.set_parallelism(1).set_option("io.tmp.dirs", &dir.path().display().to_string());
    if let Some(budget) = plan.budget {
        env.set_option("taskmanager.memory.managed.size", &format!("{budget} mb"));
    }
    if let Some(interval) = plan.checkpoint_interval {
        env.enable_checkpointing(interval).set_option("execution.checkpointing.incremental", "true");
    }
    let (keys, hot_keys, watched) = (plan.keys, plan.hot_keys, plan.clone());
    let records = env.generate(move |index| {
        if index.is_multiple_of(LOOK_EVERY) {
            look(index, &watched);
        }
        let random = perennial_bench_jobs::running_sums::number_of(index);
        let among = if random % 100 < HOT_RECORDS.load(Relaxed) { hot_keys } else { keys };
        if index < keys { index } else { ((u128::from(random) * u128::from(among)) >> 64) as u64 }
    });
    if let Some(entries) = plan.map_entries {
        let maps = records.key_by(move |number| number / entries);
        let put = maps.process(move |_, number, map: &mut MapState<u64, u64>, _: &mut Collector<'_, ()>| {
            map.put(number % entries, number);
            Ok::<_, UserError>(())
        });
        put.discard();
    } else {
        records.key_by(|key| *key).count().discard();
    }
    let (job, begun, mut most_bytes) = (perennial::testing::TestJob::start(&env)?, Instant::now(), 0);
    loop {
        std::thread::sleep(Duration::from_millis(20));
        most_bytes = (usage_of(std::process::id())?.anonymous_kib << 10).max(most_bytes);
        let mut watch = WATCH.lock().ok().context("the source has panicked")?;
        ensure!(
            watch.as_ref().and_then(|watch| watch.last).unwrap_or(begun).elapsed() < PATIENCE,
            "the job stands still"
        );
        if let Some(Watch { seen, .. }) = watch.take_if(|watch| watch.seen.rates.len() >= plan.loads.len()) {
            drop(watch);
            job.cancel()?;
            return Ok(Seen { most_bytes, ..seen });
        }
    }
}

#[cold]
fn look(index: u64, plan: &Plan) {
    let (Ok(mut watch), now) = (WATCH.lock(), Instant::now()) else { return };
    let Watch { seen, last, window } = watch.get_or_insert_default();
    let pause = last.replace(now).map_or(Duration::ZERO, |last| now - last);
    seen.pauses += 1;
    seen.long_pauses += u64::from(pause > PAUSE_MAX);
    if pause > PAUSE_MAX && plan.is_verbose {
        eprintln!("a pause of {pause:.1?} before record {index}, in window {}", seen.rates.len());
    }
    seen.longest_pause = pause.max(seen.longest_pause);
    HOT_RECORDS.store(plan.loads.get(seen.rates.len()).copied().unwrap_or_default(), Relaxed);
    if index < plan.keys + plan.warm_up_records {
        return;
    }
    let (since, first) = *window.get_or_insert((now, index));
    if now - since >= plan.window {
        seen.rates.push((index - first) as f64 / (now - since).as_secs_f64());
        *window = Some((now, index));
    }
}
