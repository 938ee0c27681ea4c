//! Time from a bid's creation to the new count of its auction, through an exchange, at shares of Flink's full rate.

use std::sync::mpsc::{Sender, channel};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use perennial::prelude::*;
use perennial_bench::stats::{Samples, ms};
use perennial_tests::Report;
use serde::Deserialize;

use crate::event::{EVENTS_PER_SECOND, Event, Generator};
use crate::peer::{self, Peer};

/// Perennial's default. `Latency.java` sets it too.
const BUFFER_TIMEOUT: Duration = Duration::from_millis(5);

/// Events of a run that finds Flink's full rate, and the number of such runs: the first ones warm the virtual machine up.
const FULL_RUNS: (u64, usize) = (5_000_000, 3);

/// Length of a run at a given rate. Its first quarter only warms up.
const SECONDS: f64 = 8.0;

/// Flink's p99 as a multiple of ours.
const TIMES_MIN: u64 = 3;

/// What a run has seen.
#[derive(Deserialize)]
struct Measured {
    results: u64,
    /// The rate of events that was reached.
    per_second: f64,
    p50_us: u64,
    p99_us: u64,
}

impl Measured {
    /// If there is a result for each bid: 46 of 50 events are bids.
    fn checked(self, events: u64) -> Result<Self> {
        ensure!(self.results == events / 50 * 46, "{} results have come of {events} events", self.results);
        Ok(self)
    }

    fn show(&self) -> String {
        let [p50, p99] = [self.p50_us, self.p99_us].map(|us| ms(Duration::from_micros(us)));
        format!("{p99} ms, p50 {p50} ms, at {:.2} M/s", self.per_second / 1e6)
    }
}

pub(crate) fn run() -> Result<Report> {
    let jobs = peer::compile()?;
    let mut peer = Peer::start(&jobs)?;
    let mut flink = |events: u64, per_second: f64| {
        serde_json::from_str::<Measured>(&peer.run(&format!("latency {events} {per_second}"))?)?.checked(events)
    };
    let ((events, runs), mut full) = (FULL_RUNS, 0.0_f64);
    for _ in 0..runs {
        full = full.max(flink(events, f64::MAX)?.per_second);
    }
    let mut report = Report::default();
    report.information("Flink's full rate", format!("{:.2} M events/s", full / 1e6));
    for percent in [10.0, 50.0, 90.0] {
        let per_second = full * percent / 100.0;
        // Each of the two subtasks makes whole rounds of the three kinds of events.
        let events = ((per_second * SECONDS) as u64).next_multiple_of(100);
        let (theirs, ours) = (flink(events, per_second)?, job(events, per_second)?.checked(events)?);
        let (what, bar) = (format!("p99 at {percent} % of it"), format!("≤ 1/{TIMES_MIN} of Flink's"));
        let seen = format!("{} (Flink {})", ours.show(), theirs.show());
        report.row(what, bar, seen, ours.p99_us * TIMES_MIN <= theirs.p99_us);
    }
    Ok(report)
}

/// An auction, its bids so far, and when the last one was made, since the job was built.
type Counted = (u64, u64, Duration);

fn job(events: u64, per_second: f64) -> Result<Measured> {
    let (env, generator) = (StreamExecutionEnvironment::local(), Generator::new(EVENTS_PER_SECOND));
    env.set_parallelism(2).set_buffer_timeout(BUFFER_TIMEOUT);
    let (built, (done, stopwatches)) = (Instant::now(), channel());
    let made = env.generate(move |number| (built.elapsed(), generator.event(number))).count(events).rate(per_second);
    made.filter_map(|(at, event)| if let Event::Bid(bid) = event { Some((bid.auction, 1, at)) } else { None })
        .key_by(|bid: &Counted| bid.0)
        .reduce(|before, bid| (bid.0, before.1 + 1, bid.2))
        .sink_to(move |_| Stopwatch { built, ages: Vec::with_capacity(events as usize), done: done.clone() });
    let begun = Instant::now();
    env.execute("latency")?;
    let per_second = events as f64 / begun.elapsed().as_secs_f64();
    let all: Vec<Vec<Duration>> = stopwatches.try_iter().collect();
    let steady: Samples = all.iter().flat_map(|ages| ages.iter().skip(ages.len() / 4).copied()).collect();
    let [p50_us, p99_us] = [steady.p50(), steady.p99()].map(|age| age.as_micros() as u64);
    Ok(Measured { results: all.iter().map(|ages| ages.len() as u64).sum(), per_second, p50_us, p99_us })
}

/// Notes how old each result is.
struct Stopwatch {
    built: Instant,
    ages: Vec<Duration>,
    done: Sender<Vec<Duration>>,
}

impl Sink<Counted> for Stopwatch {
    fn write(&mut self, batch: &mut Vec<Counted>) -> Result<(), UserError> {
        let now = self.built.elapsed();
        self.ages.extend(batch.drain(..).map(|(_, _, made)| now.saturating_sub(made)));
        Ok(())
    }

    fn finish(&mut self) -> Result<(), UserError> {
        Ok(self.done.send(std::mem::take(&mut self.ages))?)
    }
}
