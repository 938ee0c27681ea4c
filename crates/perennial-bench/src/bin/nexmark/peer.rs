//! Flink's side of the measurements.

use anyhow::{Result, anyhow};
use perennial_bench::flink::{Jobs, Machine};

/// The queries as a Flink user writes them.
pub(crate) const QUERIES: &str = include_str!("Queries.java");

const FILES: [(&str, &str); 7] = [
    ("Digest.java", include_str!("Digest.java")),
    ("Events.java", include_str!("Events.java")),
    ("Kafka.java", include_str!("Kafka.java")),
    ("Latency.java", include_str!("Latency.java")),
    ("Peer.java", include_str!("Peer.java")),
    ("Queries.java", QUERIES),
    ("Sql.java", include_str!("Sql.java")),
];

/// Some queries keep a gigabyte.
const HEAP: &str = "4g";

/// Fetches Flink and compiles its jobs.
pub(crate) fn compile() -> Result<Jobs> {
    Jobs::fetch(&FILES)
}

/// A cluster of Flink with two slots.
pub(crate) struct Peer(Machine);

impl Peer {
    /// Each query gets a cluster of its own, so that Java compiles its code for this query alone.
    pub(crate) fn start(jobs: &Jobs) -> Result<Self> {
        Machine::start(jobs.java(HEAP).arg("nexmark.Peer")).map(Self)
    }

    /// Runs the job that `Peer.java` knows by this line, and gives its answer.
    pub(crate) fn run(&mut self, job: &str) -> Result<String> {
        self.0.ask(job, |line| match line.split_once(' ')? {
            ("done", answer) => Some(Ok(answer.to_owned())),
            ("failed", reason) => Some(Err(anyhow!("Flink's job `{job}` has failed: {reason}"))),
            _ => None,
        })?
    }
}
