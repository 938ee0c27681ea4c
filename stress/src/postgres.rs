//! Rows in PostgreSQL that a job replaces, while everything is killed: each record has changed its row once, and the newest is there.

mod job;
#[path = "../../crates/perennial-connectors/src/postgres/tests/server.rs"]
#[expect(clippy::unwrap_used, dead_code, reason = "it belongs to the connector's tests")]
mod server;

use std::path::Path;

use anyhow::{Context, Result};
use clap::Args;
use perennial_tests::{Cluster, Report};

use self::job::KEYS;
use self::server::Server;
use crate::LIMIT;
use crate::assault::{self, until_end};
use crate::strikes::{Strikes, on_cluster};

pub(crate) use self::job::{NAME as JOB, build};

/// Subtasks of the job. There are two slots more.
const PARALLELISM: u32 = 4;

#[derive(Args)]
pub(crate) struct Options {
    /// Number of records; rounded up to as many for each key.
    #[arg(long, default_value_t = 5_000_000)]
    records: u64,
    /// Records per second.
    #[arg(long, default_value_t = 20_000)]
    rate: u64,
    /// Time between checkpoints, in milliseconds.
    #[arg(long, default_value_t = 1000)]
    interval_ms: u64,
    /// Choices of an earlier run.
    #[arg(long)]
    seed: Option<u64>,
    /// Leave the directory with all logs, also when everything holds.
    #[arg(long)]
    keep: bool,
}

impl assault::Server for Server {
    const NAME: &str = "PostgreSQL";

    fn crash_and_restart(&mut self) -> Result<()> {
        self.kill();
        eprintln!("PostgreSQL is killed");
        self.restart();
        Ok(())
    }
}

/// Runs and reports.
pub(crate) fn run(binary: &Path, options: &Options) -> Result<Report> {
    on_cluster(binary, options.seed, options.keep, |cluster, seed| {
        strike_on(cluster, &mut Server::start(), options, seed)
    })
}

fn strike_on(cluster: &mut Cluster, server: &mut Server, options: &Options, seed: u64) -> Result<Report> {
    server.sql("CREATE TABLE totals (key bigint PRIMARY KEY, newest bigint NOT NULL, writes bigint NOT NULL)");
    let records = options.records.next_multiple_of(KEYS);
    let address = server.address();
    let numbers = [("--records", records), ("--rate", options.rate), ("--interval-ms", options.interval_ms)];
    let numbers: Vec<(&str, String)> = numbers.map(|(name, number)| (name, number.to_string())).to_vec();
    let args = numbers.iter().flat_map(|(name, number)| [*name, number.as_str()]).chain(["--address", &address]);
    let args: Vec<&str> = args.collect();
    let job = cluster.submit_artifact(&std::env::current_exe()?, JOB, PARALLELISM, &args)?;
    cluster.wait_state(&job, "RUNNING", LIMIT)?;

    let mut report = until_end(cluster, &job, Strikes::new(seed), seed, Some(&mut *server))?;
    let rows = server.sql("SELECT key, newest, writes FROM totals ORDER BY key");
    let (found, each) = (rows.lines().map(row).collect::<Result<Vec<_>>>()?, records / KEYS);
    report.row("rows", KEYS.to_string(), found.len().to_string(), (0..KEYS).eq(found.iter().map(|[key, ..]| *key)));
    for (at, what) in [(1, "rows whose newest record is another"), (2, "rows written more or less often")] {
        let wrong = found.iter().filter(|row| row.get(at) != Some(&each)).count();
        report.row(what, "0", wrong.to_string(), wrong == 0);
    }
    Ok(report)
}

/// Key, newest count and number of writes of a row, as `psql` prints them.
fn row(line: &str) -> Result<[u64; 3]> {
    let parts = line.split('|').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
    parts.try_into().ok().with_context(|| format!("`{line}` is no row"))
}
