//! Runs the script of `--check`. Its answer becomes evidence, so judging a stored run executes nothing.

use std::fs;
use std::path::{Path, absolute};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::check::{Timeline, results_of};
use crate::console;
use crate::evidence::{EXPECTED, Evidence, RESULTS, Stop, What};
use crate::shell::Program;

const TIMEOUT: Duration = Duration::from_secs(600);

/// Characters of the script's output that are kept.
const OUTPUT_MAX: usize = 2000;

/// `reference` has the results of a run without faults.
pub(super) fn run(script: &str, directory: &Path, reference: &Path, records: u64) -> Result<What, Stop> {
    let results = directory.join(RESULTS);
    let evidence = Evidence::read(directory)?;
    fs::write(&results, results_of(&evidence, &Timeline::of(&evidence)))
        .context("cannot write the results file for the --check script")?;
    let rejection = check(script, &results, reference, records)?;
    // Only now: without the script's answer, the results would be compared with this file.
    fs::rename(reference, directory.join(EXPECTED)).context("cannot rename the file with the expected results")?;
    Ok(What::Checked { rejection })
}

fn check(script: &str, results: &Path, reference: &Path, records: u64) -> Result<Option<String>, Stop> {
    let rejection = |results: &Path| -> Result<Option<String>> {
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail", "-c", script]).env("RECORDS", records.to_string());
        let mut program =
            Program::start(command.env("RESULTS", absolute(results)?).env("EXPECTED", absolute(reference)?))?;
        match program.wait(TIMEOUT, console::is_interrupted) {
            Ok(_) => Ok(None),
            Err(error) if program.ended().is_none() => {
                Err(error.context("the script given with --check did not finish"))
            }
            Err(output) => Ok(Some(output.to_string().chars().take(OUTPUT_MAX).collect())),
        }
    };
    match rejection(reference)? {
        Some(output) => Err(Stop::Inconclusive(format!(
            "the script given with --check rejects even a run without faults: {output}"
        ))),
        None => Ok(rejection(results)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_counts_only_if_the_reference_is_accepted() {
        let directory = tempfile::tempdir().unwrap();
        let [results, reference] = ["6", "7"].map(|text| {
            fs::write(directory.path().join(text), text).unwrap();
            directory.path().join(text)
        });
        let check = |script| check(script, &results, &reference, 7);
        assert_eq!(check(r#"(($(<"$RESULTS") <= $(<"$EXPECTED")))"#), Ok(None));
        assert_eq!(check(r#"cat "$RESULTS"; grep -q $RECORDS "$RESULTS""#), Ok(Some("6".to_owned())));
        assert!(matches!(check("false"), Err(Stop::Inconclusive(_))));
    }
}
