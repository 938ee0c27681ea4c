//! More timers than fit into memory. All are registered before the first is due.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use perennial::prelude::*;
use perennial_tests::{Report, usage_of};

use crate::judge_memory;

const TIMERS_PER_KEY: u64 = 10;

/// Timers that have fired in their order, and others. Only the thread of the slot writes them.
static IN_ORDER: AtomicU64 = AtomicU64::new(0);
static OTHERS: AtomicU64 = AtomicU64::new(0);

/// Number `n` has a timer at `n` ms.
#[derive(Clone)]
struct Alarms;

impl KeyedProcessFunction<u64, u64, (), ()> for Alarms {
    fn process_element(
        &mut self,
        context: &mut KeyContext<'_, u64>,
        number: u64,
        _: &mut KeyState<'_, ()>,
        _: &mut Collector<'_, ()>,
    ) -> Result<(), UserError> {
        context.register_event_time_timer(number as i64);
        Ok(())
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        _: &mut KeyContext<'_, u64>,
        _: &mut KeyState<'_, ()>,
        _: &mut Collector<'_, ()>,
    ) -> Result<(), UserError> {
        (if timer.timestamp as u64 == IN_ORDER.load(Relaxed) { &IN_ORDER } else { &OTHERS }).fetch_add(1, Relaxed);
        Ok(())
    }
}

pub(crate) fn run(budget: u64, keys: u64) -> Result<Report> {
    let (timers, dir, begun) = (keys * TIMERS_PER_KEY, tempfile::tempdir()?, Instant::now());
    let place = dir.path().display().to_string();
    let job = std::thread::spawn(move || {
        let env = StreamExecutionEnvironment::local();
        env.set_parallelism(1).set_option("io.tmp.dirs", &place);
        env.set_option("taskmanager.memory.managed.size", &format!("{budget} mb"));
        // The only watermark is the one at the end of the input.
        env.generate(|number| number)
            .count(timers)
            .key_by(|number| number / TIMERS_PER_KEY)
            .process_with(Alarms)
            .discard();
        env.execute("timers").map(drop).map_err(|error| anyhow!("{error}"))
    });
    let mut memory = 0;
    while !job.is_finished() {
        memory = (usage_of(std::process::id())?.anonymous_kib << 10).max(memory);
        std::thread::sleep(Duration::from_millis(20));
    }
    job.join().map_err(|_| anyhow!("the job has panicked"))??;
    let (mut report, in_order, others) = (Report::default(), IN_ORDER.load(Relaxed), OTHERS.load(Relaxed));
    let seen = format!("{in_order} and {others}, in {} s", begun.elapsed().as_secs());
    report.row(
        "timers that fire in their order, and others",
        format!("{timers} and 0"),
        seen,
        (in_order, others) == (timers, 0),
    );
    judge_memory(&mut report, memory, budget);
    Ok(report)
}
