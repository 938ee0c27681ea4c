//! The end of a command: the verdict of all its runs, as output and as exit code.

use std::path::Path;

use perennial_commands::args::Format;
use perennial_commands::{Exit, Failure, output};
use serde::Serialize;

use crate::check::Verdict;
use crate::report::Report;

/// What `-o json` prints.
#[derive(Serialize)]
pub(crate) struct Conclusion<'a> {
    verdict: Verdict,
    runs: Vec<StoredRun<'a>>,
    /// The smallest failing run that `explore` has found.
    #[serde(skip_serializing_if = "Option::is_none")]
    shrunk: Option<StoredRun<'a>>,
}

#[derive(Serialize)]
struct StoredRun<'a> {
    /// `explore` removes it after a PASS.
    directory: Option<&'a Path>,
    #[serde(flatten)]
    report: &'a Report,
}

impl<'a> StoredRun<'a> {
    fn of(report: &'a Report) -> Self {
        Self { directory: Some(report.directory.as_path()).filter(|path| path.exists()), report }
    }
}

impl<'a> Conclusion<'a> {
    /// The verdict is the worst of the runs that count. A skipped run counts only if no other has run.
    pub(crate) fn of(reports: &'a [Report], shrunk: Option<&'a Report>, counts: fn(&Report) -> bool) -> Self {
        let verdict = |it: &Report| it.judgement.verdict;
        let worst = reports.iter().filter(|it| counts(it)).map(verdict).filter(|it| *it != Verdict::Skipped).max();
        Self {
            verdict: worst.or_else(|| reports.iter().map(verdict).max()).unwrap_or(Verdict::Skipped),
            runs: reports.iter().map(StoredRun::of).collect(),
            shrunk: shrunk.map(StoredRun::of),
        }
    }

    /// Prints it in a format for programs; people have read the reports. Returns the exit code.
    pub(crate) fn print(&self, format: Format) -> Result<Exit, Failure> {
        if !format.is_for_people() {
            let directories = self.runs.iter().chain(&self.shrunk).filter_map(|run| run.directory);
            output::show(format, directories.map(Path::display), self, String::new)?;
        }
        Ok(match self.verdict {
            Verdict::Pass => Exit::Done,
            Verdict::Fail => Exit::Failed,
            Verdict::Harness => Exit::Harness,
            Verdict::Inconclusive | Verdict::Skipped => Exit::Inconclusive,
        })
    }
}

/// Prints text for people. It goes to standard error if a program reads the output.
pub(crate) fn announce(format: Format, text: &str) {
    if format.is_for_people() {
        _ = output::line(text);
    } else {
        eprintln!("{text}");
    }
}
