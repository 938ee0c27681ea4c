//! Plays a scenario with a SQL job. Each run writes to its own copies of the sinks, which are read back when it has ended.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};

use super::{Plan, play_phases, require_deterministic};
use crate::check::final_rows;
use crate::console;
use crate::evidence::{EXPECTED, SINK, SINK_EXPECTED, Stop};
use crate::journal::Journal;
use crate::sql::SinkCopies;

/// The final rows of a run without faults.
struct Reference {
    results: String,
    /// What its copies contained. A format may store a value differently from how the results show it.
    tables: Option<String>,
}

/// The input does not depend on the run, so the runs without faults come first, and a job that cannot be tested ends early.
pub(super) fn play(plan: Plan<'_>, scratch: &Path, journal: &Journal) -> Result<(), Stop> {
    plan.tell(journal, "running the job twice without faults to compute the expected results");
    let (expected, again) = (reference(plan, scratch)?, reference(plan, scratch)?);
    require_deterministic(plan, &expected.results, &again.results)?;
    if let Some((first, second)) = expected.tables.as_ref().zip(again.tables.as_ref()) {
        require_deterministic(plan, first, second)?;
    }
    let (job, copies) = plan.job.with_copies(scratch)?;
    play_phases(Plan { job: &job, ..plan }, scratch, journal)?;
    let write =
        |name, rows: &str| fs::write(plan.directory.join(name), rows).context("cannot write the recorded test data");
    if let Some((copies, tables)) = copies.zip(expected.tables) {
        plan.tell(journal, "reading the results from the sink tables");
        write(SINK_EXPECTED, &tables)?;
        write(SINK, &read(&*copies)?)?;
    }
    Ok(write(EXPECTED, &expected.results)?)
}

fn reference(plan: Plan<'_>, scratch: &Path) -> Result<Reference> {
    let (job, copies) = plan.job.with_copies(scratch)?;
    let job = if copies.is_some() { job } else { job.without_own_sinks() };
    let results = job.run_locally(&plan.scenario.file.load, 0)?;
    Ok(Reference { results, tables: copies.as_deref().map(read).transpose()? })
}

fn read(copies: &dyn SinkCopies) -> Result<String> {
    Ok(final_rows(&copies.read(console::is_interrupted)?))
}
