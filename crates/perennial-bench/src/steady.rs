//! Repeats a job of Flink until the JVM has compiled it, so that a comparison does not profit from the warm-up.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

/// The job is repeated for at least this long.
const DURATION_MIN: Duration = Duration::from_secs(30);

/// A run that costs less than this share of every earlier run shows that the JVM is still warming up.
const WARMING_BELOW: f64 = 0.9;

/// So few events measure what it costs to start and end a job.
pub const STARTUP_EVENTS: u64 = 1000;

/// The input of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Input {
    /// The events whose cost is measured.
    Full,
    /// [`STARTUP_EVENTS`] events.
    Startup,
}

/// The CPU seconds of the cheapest run once the rate is steady, less the job's startup. `run` returns the CPU seconds of one run.
pub fn steady_seconds(run: &mut dyn FnMut(Input) -> Result<f64>) -> Result<f64> {
    let begun = Instant::now();
    let mut costs = Vec::new();
    while !is_steady(&costs, begun.elapsed()) {
        costs.push(run(Input::Full)?);
    }
    let (full, startup) = (cheapest(&costs), run(Input::Startup)?);
    ensure!(startup < full / 2.0, "starting Flink's job takes {startup:.1} of {full:.1} CPU-seconds; use more events");
    Ok(full - startup)
}

fn is_steady(costs: &[f64], elapsed: Duration) -> bool {
    let Some((last, earlier)) = costs.split_last() else { return false };
    elapsed >= DURATION_MIN && *last >= WARMING_BELOW * cheapest(earlier)
}

fn cheapest(costs: &[f64]) -> f64 {
    costs.iter().copied().fold(f64::INFINITY, f64::min)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_are_repeated_until_they_stop_getting_cheaper() {
        let cases: [(&[f64], u64, bool); 6] = [
            (&[], 60, false),
            (&[50.0], 60, false),
            (&[9.0, 5.0, 5.0], 29, false),
            (&[9.0, 5.0, 4.0], 30, false),
            (&[9.0, 5.0, 4.8], 30, true),
            (&[9.0, 4.0, 6.0], 30, true),
        ];
        for (costs, seconds, expected) in cases {
            assert_eq!(is_steady(costs, Duration::from_secs(seconds)), expected, "{costs:?} after {seconds} s");
        }
    }
}
