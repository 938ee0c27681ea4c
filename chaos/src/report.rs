//! What is told of a judged run: in the terminal, as a page, as JSON and for JUnit.

mod page;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use maud::{PreEscaped, html};
use perennial::testing::wire::End;
use perennial_commands::output::{table, thousands};
use serde::Serialize;

use crate::check::{CANNOT_TELL, Judgement, Timeline, Verdict, judge};
use crate::evidence::{Evidence, Run, SCENARIO, What};
use crate::scenario::BUILT_IN;

/// Faults that a table lists. Of more, it lists those with the longest pauses.
const FAULTS_LISTED: usize = 40;

const FAULT_HEAD: [&str; 7] =
    ["At", "Fault", "Failover", "Restarts", "Processing paused", "Output paused", "Delayed records"];

const FINDING_HEAD: [&str; 3] = ["Invariant", "Observed", "Holds"];

/// The content of `result.json`.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Report {
    #[serde(skip)]
    pub(crate) directory: PathBuf,
    run: Run,
    about: String,
    /// The command that runs it again.
    repeat: String,
    seconds: f64,
    records: u64,
    elections: usize,
    #[serde(flatten)]
    pub(crate) judgement: Judgement,
}

impl Report {
    /// Judges a stored run. With `is_written` the files of the report are written beside the evidence.
    pub(crate) fn of(directory: &Path, is_written: bool) -> Result<Self> {
        let evidence = Evidence::read(directory)?;
        let timeline = Timeline::of(&evidence);
        let input = evidence
            .events
            .iter()
            .find_map(|event| if let What::Input(records) = event.what { Some(records) } else { None });
        let read = timeline.slices.iter().filter(|(_, end, _)| *end == End::Source);
        let report = Self {
            directory: directory.to_owned(),
            run: evidence.run.clone(),
            about: evidence.scenario.file.about.clone(),
            repeat: repeat_line(&evidence, directory),
            seconds: (evidence.end_us() / 100_000) as f64 / 10.0,
            // The length of a user's input is not known. Records that were read again after a restart count twice then.
            records: input.unwrap_or_else(|| read.map(|(.., slice)| slice.records).sum()),
            elections: timeline.elections().count(),
            judgement: judge(&evidence, &timeline),
        };
        if is_written {
            let files = [
                ("report.html", page::page(&report, &evidence, &timeline).into_string()),
                ("result.json", serde_json::to_string_pretty(&report)?),
                ("junit.xml", junit(std::slice::from_ref(&report))),
            ];
            for (name, text) in files {
                fs::write(directory.join(name), text)
                    .with_context(|| format!("cannot write to {}", directory.display()))?;
            }
        }
        Ok(report)
    }

    /// One line, with the explanation below it.
    pub(crate) fn headline(&self) -> String {
        let Self { run: Run { scenario, seed, .. }, judgement: Judgement { verdict, .. }, seconds, .. } = self;
        let reason = self.judgement.explanation();
        let line = format!("{verdict} {scenario}, seed {seed}, {seconds} s{}", self.judgement.caveat());
        if reason.is_empty() { line } else { format!("{line}\n  {}", reason.replace('\n', "\n  ")) }
    }

    /// All that a terminal shows of a single run.
    pub(crate) fn text(&self) -> String {
        let findings =
            self.judgement.findings.iter().map(|it| [it.rule.clone(), it.seen.clone(), it.outcome.word().to_owned()]);
        let tables = format!("\n{}\n\n{}\n\n", table(FAULT_HEAD, self.fault_rows()), table(FINDING_HEAD, findings));
        let tables = if self.judgement.findings.is_empty() { "" } else { &tables };
        format!(
            "{tables}{}\nreport: {}\nrepeat: {}",
            self.headline(),
            self.directory.join("report.html").display(),
            self.repeat
        )
    }

    fn fault_rows(&self) -> impl Iterator<Item = [String; 7]> {
        let mut faults: Vec<_> = self.judgement.faults.iter().enumerate().collect();
        faults.sort_by_key(|(_, effect)| std::cmp::Reverse((effect.output_pause_ms, effect.processing_pause_ms)));
        faults.truncate(FAULTS_LISTED);
        faults.sort_by_key(|(number, _)| *number);
        let ms = |ms: u64| format!("{} ms", thousands(ms));
        faults.into_iter().map(move |(_, effect)| {
            [
                format!("{:.1} s", effect.at_ms as f64 / 1e3),
                effect.fault.clone(),
                effect.failover_ms.map_or("-".to_owned(), ms),
                effect.restarts.to_string(),
                effect.processing_pause_ms.map_or(CANNOT_TELL.to_owned(), ms),
                ms(effect.output_pause_ms),
                thousands(effect.late),
            ]
        })
    }
}

/// The longest of the pauses, each of which is `None` if it could not be measured.
fn longest(pauses_ms: impl Iterator<Item = Option<u64>>) -> String {
    match pauses_ms.max() {
        None => "-".to_owned(),
        Some(None) => CANNOT_TELL.to_owned(),
        Some(Some(ms)) => format!("{} ms", thousands(ms)),
    }
}

fn repeat_line(evidence: &Evidence, directory: &Path) -> String {
    let (run, scenario) = (&evidence.run, &evidence.scenario);
    let is_built_in = BUILT_IN.contains(&(&scenario.name, &scenario.text));
    let name = if is_built_in { scenario.name.clone() } else { directory.join(SCENARIO).display().to_string() };
    let is_plain = |word: &str| {
        !word.is_empty() && word.chars().all(|letter| letter.is_alphanumeric() || "-_./:,=".contains(letter))
    };
    let quoted =
        |word: &String| if is_plain(word) { word.clone() } else { format!("'{}'", word.replace('\'', r"'\''")) };
    let words: Vec<String> =
        [name, "--seed".to_owned(), run.seed.to_string()].iter().chain(&run.flags).map(quoted).collect();
    format!("perennial chaos run {}", words.join(" "))
}

/// One row for each scenario, with the worst of its runs.
pub(crate) fn summary(reports: &[Report]) -> String {
    let rows = reports.chunk_by(|one, next| one.run.scenario == next.run.scenario).map(|runs| {
        let effects = || runs.iter().flat_map(|run| &run.judgement.faults);
        let worst = runs.iter().map(|run| run.judgement.verdict).max().unwrap_or(Verdict::Skipped);
        let alike = runs.iter().filter(|run| run.judgement.verdict == worst).count();
        let caveat = runs.iter().filter(|run| run.judgement.verdict == worst).map(|run| run.judgement.caveat()).max();
        [
            runs.first().map(|run| run.run.scenario.clone()).unwrap_or_default(),
            format!("{worst} {alike}/{}{}", runs.len(), caveat.unwrap_or_default()),
            effects().count().to_string(),
            runs.iter().map(|run| run.elections).sum::<usize>().to_string(),
            effects().map(|effect| effect.restarts).sum::<u64>().to_string(),
            longest(effects().map(|effect| effect.processing_pause_ms)),
            longest(effects().map(|effect| Some(effect.output_pause_ms))),
        ]
    });
    table(["Scenario", "Verdict", "Faults", "Elections", "Restarts", "Max processing pause", "Max output pause"], rows)
}

/// A run that has shown nothing is an error there, never a pass.
pub(crate) fn junit(reports: &[Report]) -> String {
    let count =
        |verdicts: &[Verdict]| reports.iter().filter(|report| verdicts.contains(&report.judgement.verdict)).count();
    // XML has no way to write most control characters.
    let printable = |text: &str| text.replace(|letter: char| letter.is_control() && letter != '\n', " ");
    let errors = count(&[Verdict::Inconclusive, Verdict::Harness]);
    let suite = html! {
        (PreEscaped("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n"))
        testsuite name="perennial chaos" tests=(reports.len()) failures=(count(&[Verdict::Fail])) errors=(errors) skipped=(count(&[Verdict::Skipped])) {
            @for report in reports {
                @let (verdict, reason) = (report.judgement.verdict, printable(&report.judgement.explanation()));
                testcase classname=(report.run.scenario) name={ "seed " (report.run.seed) } time=(report.seconds) {
                    @match verdict {
                        Verdict::Pass => {}
                        Verdict::Skipped => skipped message=(reason) {},
                        Verdict::Fail => failure message=(reason) { (report.repeat) },
                        Verdict::Inconclusive | Verdict::Harness => error type=(verdict) message=(reason) { (report.repeat) },
                    }
                }
            }
        }
    };
    suite.into_string()
}
