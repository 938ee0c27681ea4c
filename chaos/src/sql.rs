//! A SQL script as the job under test. The binary provides the planner, because SQL is an optional feature of it.

use std::fmt::Debug;
use std::path::Path;

use anyhow::{Result, ensure};
use perennial_commands::args::ChaosRun;

use crate::command::has_driver;
use crate::console;
use crate::wording::counted;

/// Fewer rows would run out during the faults, even at one row per second.
const INPUT_ROWS_MIN: u64 = 100;

/// Plans the script in a file, with the signatures that a program with functions has printed. It fails if a source is unbounded.
pub type PlanScript = fn(&Path, Option<&str>) -> Result<Box<dyn SqlScript>>;

/// A planned script.
pub trait SqlScript: Debug + Send + Sync {
    /// Arguments for every run. Without `writes_real_sinks` or those of [`SinkCopies`], the job writes no table.
    fn arguments(&self, writes_real_sinks: bool) -> Vec<String>;

    /// The rows of the largest source that can be throttled.
    fn count_input(&self, is_cancelled: fn() -> bool) -> Result<u64>;

    /// The relative error that the order of floating-point additions can cause in its results.
    fn tolerance(&self) -> Option<f64>;

    /// Each sink that stores rows, with the reason if it cannot have a copy.
    fn stored_tables(&self, has_directory: bool) -> Vec<(String, Option<&'static str>)>;

    /// Creates empty copies of the sinks. Files go below `directory`.
    fn create_copies(&self, directory: Option<&Path>) -> Result<Box<dyn SinkCopies>>;
}

/// Temporary tables that stand in for the sinks of a script. Dropping this value removes them.
pub trait SinkCopies {
    /// The arguments that make the job write to them.
    fn arguments(&self) -> Vec<String>;

    /// Their committed changes, a line each.
    fn read(&self, is_cancelled: fn() -> bool) -> Result<String>;
}

/// A script, and what the flags make of it.
#[derive(Debug)]
pub(crate) struct Sql {
    pub(crate) script: Box<dyn SqlScript>,
    /// The rows to spread over the run, unless `--rate` is given.
    pub(crate) input_rows: Option<u64>,
    /// The sinks that are replaced by copies.
    pub(crate) copied: Vec<String>,
    /// A claim for each sink that is not written.
    pub(crate) untested: Vec<String>,
    /// Whether tasks share the temporary directory of the command.
    pub(crate) has_directory: bool,
}

impl Sql {
    /// Reads the input once, so a missing file or server is reported before a cluster starts.
    pub(crate) fn new(script: Box<dyn SqlScript>, options: &ChaosRun) -> Result<Self> {
        eprintln!("counting the input rows");
        let rows = script.count_input(console::is_interrupted)?;
        let input_rows = options.workload.rate.is_none().then_some(rows);
        ensure!(
            input_rows.is_none_or(|rows| rows >= INPUT_ROWS_MIN),
            "the input must last until the faults end, so a file, Kafka or datagen source needs at least {INPUT_ROWS_MIN} rows; \
             the largest has {}",
            counted(rows, "row")
        );
        let has_directory = !has_driver(options) && options.compose.is_none();
        let (mut copied, mut untested) = (Vec::new(), Vec::new());
        // With `--committed`, the job writes to the real sinks.
        for (table, obstacle) in script.stored_tables(has_directory).into_iter().filter(|_| options.committed.is_none())
        {
            match options
                .workload
                .check
                .as_ref()
                .map(|_| "the script given with --check receives only the results, not the input")
                .or(obstacle)
            {
                Some(why) => untested.push(format!("the sink `{table}`, because {why}")),
                None => copied.push(table),
            }
        }
        Ok(Self { script, input_rows, copied, untested, has_directory })
    }
}

pub(crate) fn is_script(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("sql"))
}
