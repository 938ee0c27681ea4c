//! A job whose source is much faster than its last operator.

use std::time::Duration;

use perennial::prelude::*;
use perennial_base::unix_ms;

pub(crate) const NAME: &str = "slow";

/// The parameters of the job.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shape {
    /// What the last operator sleeps for each record.
    pub(crate) millis: u64,
    pub(crate) shuffles: u64,
    pub(crate) parallelism: u32,
    /// For so long after the submission, the operator does not sleep.
    pub(crate) fast_for: Duration,
}

impl Shape {
    /// The arguments that [`build`] reads, for a job that is submitted now.
    pub(crate) fn arguments(&self) -> [String; 6] {
        let slow_from = Duration::from_millis(unix_ms()) + self.fast_for;
        [
            "--millis".to_owned(),
            self.millis.to_string(),
            "--shuffles".to_owned(),
            self.shuffles.to_string(),
            "--slow-from".to_owned(),
            slow_from.as_secs().to_string(),
        ]
    }
}

/// Each shuffle leads to an operator that keeps the last record of each key. `Peer.java` is the same job with one shuffle.
pub(crate) fn build(env: &StreamExecutionEnvironment, args: &Args) -> Result<(), JobError> {
    let delay = Duration::from_millis(args.parse_or("millis", 1)?);
    let slow_from = Duration::from_secs(args.parse_or("slow-from", 0)?);
    // Only the checkpoints that are measured are taken.
    env.enable_checkpointing(Duration::from_secs(1000 * 3600));
    let mut rows = env.generate(|index| (index % 10_007, index, "x".repeat(80))).uid("rows");
    for shuffle in 0..args.parse_or("shuffles", 1_u64)? {
        rows = rows.key_by(move |row| row.0 + shuffle).reduce(|_, last| last).uid(&format!("last-{shuffle}"));
    }
    let slow = rows.map(move |row| {
        if Duration::from_millis(unix_ms()) >= slow_from {
            std::thread::sleep(delay);
        }
        row.0
    });
    slow.discard();
    Ok(())
}
