//! Options of `sql`.

use std::path::PathBuf;

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use super::{Format, Restore};

/// Run Flink SQL from a file or in a shell: SELECT runs in this process, INSERT as a job on the cluster
#[derive(Debug, Parser)]
#[command(name = "sql")]
#[non_exhaustive]
pub struct Sql {
    /// Script to run up to its first error; `-` is standard input. Without one, a shell starts
    #[arg(value_name = "SCRIPT", conflicts_with_all = ["file", "execute"])]
    pub script: Option<PathBuf>,
    /// The same as SCRIPT, as in Flink's SQL client
    #[arg(short, long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Script to run first, such as table definitions. May be repeated
    #[arg(short, long, value_name = "FILE")]
    pub init: Vec<PathBuf>,
    /// Statements to run. Other users of this machine can see them, so keep passwords in a file
    #[arg(short, long, value_name = "SQL", conflicts_with = "file", allow_hyphen_values = true)]
    pub execute: Option<String>,
    /// Run INSERT statements in this process too, without a cluster
    #[arg(long)]
    pub local: bool,
    /// Wait for the end of each INSERT, as with table.dml-sync
    #[arg(long)]
    pub wait: bool,
    #[command(flatten)]
    pub restore: Restore,
    /// Format of results; json prints one object per line for each change
    #[arg(short, long, value_name = "FORMAT", default_value = "table", value_parser = formats())]
    pub output: Format,
}

fn formats() -> impl TypedValueParser<Value = Format> {
    PossibleValuesParser::new(["table", "json"]).map(|name| if name == "json" { Format::Json } else { Format::Table })
}
