//! What the measurements of all queries have in common.

use std::process::Command;

use anyhow::Result;
use perennial_bench::flink::Jobs;

use crate::peer;
use crate::query::Query;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// Measures these queries only, such as `q5,q7`.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Events in each run.
    #[arg(long, default_value_t = 4_000_000)]
    pub(crate) events: u64,
    /// Runs of each program. Flink runs until its rate is steady, and for at least 30 s.
    #[arg(long, default_value_t = 3)]
    pub(crate) rounds: usize,
    /// Leaves Flink out.
    #[arg(long)]
    no_flink: bool,
}

impl Options {
    /// The queries that are asked for.
    pub(crate) fn queries(&self) -> Result<Vec<Query>> {
        if self.only.is_empty() {
            return Ok(Query::all().into());
        }
        self.only.iter().map(|name| Query::named(name)).collect()
    }

    /// Whether the query of this name is asked for.
    pub(crate) fn includes(&self, name: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    /// Flink's jobs, unless Flink is left out.
    pub(crate) fn flink(&self) -> Result<Option<Jobs>> {
        (!self.no_flink).then(peer::compile).transpose()
    }

    /// Million events for each second of a run.
    pub(crate) fn rate(&self, seconds: f64) -> f64 {
        self.events as f64 / seconds / 1e6
    }
}

/// This program with other arguments: what is measured has a process of its own.
pub(crate) fn this(arguments: &[&str]) -> Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(arguments);
    Ok(command)
}
