//! What a second slot brings to the queries that have keys, by the clock on the wall.

use std::time::Instant;

use anyhow::Result;
use perennial_bench::processor::seconds_of;
use perennial_bench::stats::median;
use perennial_tests::Report;

use crate::options::{Options, this};

/// Events for each second with two slots, as a multiple of those with one.
const TIMES_MIN: f64 = 1.8;

/// The queries that group by no key.
const WITHOUT_KEYS: [&str; 4] = ["q0", "q1", "q2", "q7"];

pub(crate) fn run(options: &Options) -> Result<Report> {
    let (events, mut report) = (options.events.to_string(), Report::default());
    for query in options.queries()? {
        let (mut one, mut two) = (Vec::new(), Vec::new());
        // In turns: the speed of a machine may change with time.
        for _ in 0..options.rounds {
            for (slots, rates) in [("1", &mut one), ("2", &mut two)] {
                let begun = Instant::now();
                seconds_of(&mut this(&["job", query.name, &events, slots])?)?;
                rates.push(options.rate(begun.elapsed().as_secs_f64()));
            }
        }
        let (one, two) = (median(one), median(two));
        let what = format!("{query}; events for each second with two slots");
        let seen = format!("{:.2} times ({two:.2} M, with one {one:.2} M)", two / one);
        if WITHOUT_KEYS.contains(&query.name) {
            report.information(what, seen);
        } else {
            report.row(what, format!("≥ {TIMES_MIN} times those with one"), seen, two / one >= TIMES_MIN);
        }
    }
    Ok(report)
}
