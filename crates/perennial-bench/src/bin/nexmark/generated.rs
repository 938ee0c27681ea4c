//! Events that the job makes itself: processor time beside a plain loop and beside Flink.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use perennial::StreamExecutionEnvironment;
use perennial_bench::flink::Jobs;
use perennial_bench::processor::{QUIET_CORES, machine_seconds, seconds_of};
use perennial_bench::stats::{geometric_mean, median};
use perennial_bench::steady::{Input, STARTUP_EVENTS, steady_seconds};
use perennial_tests::Report;

use crate::event::{CHECKED, EVENTS_PER_SECOND, Generator};
use crate::options::{Options, this};
use crate::peer::Peer;
use crate::query::Query;

/// Events for each second of a processor, as a share of the loop's.
const SHARE_MIN: f64 = 0.75;

/// The same as a multiple of Flink's: of each query, and their geometric mean.
const TIMES_MIN: f64 = 2.0;
const MEAN_MIN: f64 = 5.0;

/// Runs a query in this process.
pub(crate) fn job(query: &str, events: u64, slots: u32) -> Result<()> {
    let env = StreamExecutionEnvironment::local();
    env.set_parallelism(slots);
    Query::named(query)?.work.discard(&Generator::new(EVENTS_PER_SECOND).stream(&env, events));
    env.execute(query)?;
    Ok(())
}

pub(crate) fn run(options: &Options) -> Result<Report> {
    let (flink, mut report, mut all_times) = (options.flink()?, Report::default(), Vec::new());
    for query in options.queries()? {
        let (ours, by_hand, flink) = measure(options, &query, flink.as_ref()).context(query.name)?;
        let seen = format!("{:.0} % ({ours:.2} M, the loop {by_hand:.2} M)", ours / by_hand * 100.0);
        let bar = format!("≥ {:.0} % of a plain loop's", SHARE_MIN * 100.0);
        report.row(format!("{query}; events for each second of a processor"), bar, seen, ours / by_hand >= SHARE_MIN);
        if let Some(flink) = flink {
            let times = ours / flink;
            let seen = format!("{times:.1} times (Flink {flink:.2} M)");
            report.row("the same", format!("≥ {TIMES_MIN} times Flink's"), seen, times >= TIMES_MIN);
            all_times.push(times);
        }
    }
    if let Some(mean) = geometric_mean(&all_times) {
        report.row(
            "geometric mean",
            format!("≥ {MEAN_MIN} times Flink's"),
            format!("{mean:.1} times"),
            mean >= MEAN_MIN,
        );
    }
    Ok(report)
}

/// The rates of the job, the loop and Flink, if they give the same results.
fn measure(options: &Options, query: &Query, flink: Option<&Jobs>) -> Result<(f64, f64, Option<f64>)> {
    let (name, (count, per_second)) = (query.name, CHECKED);
    let (generator, env) = (Generator::new(per_second), StreamExecutionEnvironment::local());
    // With one subtask the order of the events is known.
    env.set_parallelism(1);
    let expected = query.work.expected(&mut generator.events(count));
    let results = query.work.collect(&generator.stream(&env, count))?;
    ensure!(results == expected, "{results} are the results, not {expected}");
    let mut flink = flink.map(Peer::start).transpose()?;
    if let Some(flink) = &mut flink {
        let results = flink.run(&format!("check {name} {count} {per_second}"))?;
        ensure!(results == expected.to_string(), "{results} are the results of Flink, not {expected}");
    }

    let steady = |mut flink: Peer| {
        steady_seconds(&mut |input| {
            let events = if input == Input::Full { options.events } else { STARTUP_EVENTS };
            Ok(flink.run(&format!("run {name} {events} {EVENTS_PER_SECOND}"))?.parse()?)
        })
    };
    let flink = flink.map(steady).transpose()?.map(|seconds| options.rate(seconds));

    let events = options.events.to_string();
    let (mut ours, mut by_hand) = (Vec::new(), Vec::new());
    let (begun, before) = (Instant::now(), machine_seconds()?);
    // In turns: the speed of a machine may change with time.
    for _ in 0..options.rounds {
        ours.push(seconds_of(&mut this(&["job", name, &events, "2"])?)?);
        by_hand.push(seconds_of(&mut this(&["by-hand", name, &events])?)?);
    }
    let taken: f64 = ours.iter().chain(&by_hand).sum();
    let others = (machine_seconds()? - before - taken) / begun.elapsed().as_secs_f64();
    if others > QUIET_CORES {
        eprintln!("note: other processes used {others:.2} cores beside {name}");
    }
    Ok((options.rate(median(ours)), options.rate(median(by_hand)), flink))
}
