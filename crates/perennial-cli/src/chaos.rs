//! Gives `perennial chaos` the SQL planner.

use std::fs::File;
use std::path::Path;

use anyhow::{Context, Result};
use perennial_chaos::{SinkCopies, SqlScript};
use perennial_sql::verify::{Copies, Script};
use perennial_types::WarningKind;

pub(crate) fn plan_script(path: &Path, functions: Option<&str>) -> Result<Box<dyn SqlScript>> {
    functions
        .map(Script::declare_functions)
        .transpose()
        .context("cannot read the signatures of the program's functions")?;
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let text = perennial_sql::read_script(&name, File::open(path))?;
    let working_directory = std::env::current_dir().context("cannot find the working directory")?;
    Ok(Box::new(Planned(Script::plan(&name, &text, &working_directory)?)))
}

#[derive(Debug)]
struct Planned(Script);

impl SqlScript for Planned {
    fn arguments(&self, writes_real_sinks: bool) -> Vec<String> {
        self.0.arguments(writes_real_sinks)
    }

    fn count_input(&self, is_cancelled: fn() -> bool) -> Result<u64> {
        Ok(self.0.count_input(is_cancelled)?)
    }

    fn tolerance(&self) -> Option<f64> {
        self.0.tolerance()
    }

    fn stored_tables(&self, has_directory: bool) -> Vec<(String, Option<&'static str>)> {
        self.0.stored_tables(has_directory)
    }

    fn create_copies(&self, directory: Option<&Path>) -> Result<Box<dyn SinkCopies>> {
        let mut copies = Temporary(self.0.copies(directory));
        copies.0.create()?;
        Ok(Box::new(copies))
    }
}

struct Temporary(Copies);

impl SinkCopies for Temporary {
    fn arguments(&self) -> Vec<String> {
        self.0.arguments()
    }

    fn read(&self, is_cancelled: fn() -> bool) -> Result<String> {
        Ok(self.0.read(is_cancelled)?)
    }
}

impl Drop for Temporary {
    fn drop(&mut self) {
        for error in self.0.remove() {
            WarningKind::NextStep.warning(format!("{:#}", anyhow::Error::from(error))).print();
        }
    }
}
