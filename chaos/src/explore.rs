//! `perennial chaos explore`: runs random scenarios, and shrinks the first that fails.
//!
//! ```text
//! seed ─> generate ─> case ─> scenario file ─> play and check
//!                       ^                           │ FAIL
//!                       └───────── shrink ──────────┘
//! ```
//! A case is an ordinary scenario once it is written, so `chaos run` repeats it.

mod case;
mod faults;
mod generate;
mod pause;
mod shrink;

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use anyhow::{Context, Result};
use perennial_commands::args::ChaosExplore;

use self::case::Case;
use self::generate::Space;
use self::shrink::Shrinker;
use crate::check::Verdict;
use crate::conclusion::announce;
use crate::report::Report;
use crate::runner::{Runner, in_parallel};
use crate::scenario::Scenario;
use crate::wording::counted;
use crate::{console, doctor, fresh_seed};

/// Returns the report of each run, and of the shrunk failure. Only runs that did not pass keep their directories.
pub(crate) fn explore(runner: &Runner<'_>, options: &ChaosExplore) -> Result<(Vec<Report>, Option<Report>)> {
    let space = space(options);
    let start = Instant::now();
    let has_failed = AtomicBool::new(false);
    let first = options.seed.map_or_else(fresh_seed, u64::from);
    let seeds = (first..first + u64::from(options.runs.unwrap_or(u32::MAX))).take_while(|_| {
        start.elapsed() < options.duration && (options.keep_going || !has_failed.load(Ordering::Relaxed))
    });
    let reports = in_parallel(options.parallel, seeds, |seed| {
        let report = run(runner, "explore", &generate::case(seed, &space));
        has_failed
            .fetch_or(!report.as_ref().is_ok_and(|it| it.judgement.verdict < Verdict::Harness), Ordering::Relaxed);
        let report = report?;
        announce(options.output.format, &report.headline());
        if report.judgement.verdict == Verdict::Pass {
            fs::remove_dir_all(&report.directory)?;
        }
        Ok(report)
    })?;
    announce(options.output.format, &summary(&reports));
    let failed = (first..).zip(&reports).find(|(_, it)| it.judgement.verdict == Verdict::Fail);
    let shrunk =
        failed.map(|(seed, failed)| shrink(runner, generate::case(seed, &space), failed, options)).transpose()?;
    shrunk.iter().for_each(|report| announce(options.output.format, &report.text()));
    Ok((reports, shrunk))
}

fn space(options: &ChaosExplore) -> Space {
    let works = |what: &str, tried: Result<()>| {
        tried.inspect_err(|why| eprintln!("{what} will not be tested: {why:#}")).is_ok()
    };
    Space {
        has_user_job: options.workload.job.is_some(),
        has_network: works("network faults", doctor::network()),
        has_disks: works("full disks and power cuts", doctor::disks()),
        has_strace: works("slow and failing disks", doctor::strace()),
        has_seccomp: works("lost writes", doctor::seccomp()),
        has_cc: works("clock jumps and slow name lookups", doctor::program("cc")),
        max_memory: options.max_memory,
        max_disk: options.max_disk,
    }
}

fn run(runner: &Runner<'_>, name: &str, case: &Case) -> Result<Report> {
    runner.run(&Scenario::parse(name, &case.to_string())?, case.seed, false)
}

fn summary(reports: &[Report]) -> String {
    let mut verdicts = BTreeMap::<Verdict, usize>::new();
    reports.iter().for_each(|report| *verdicts.entry(report.judgement.verdict).or_default() += 1);
    let verdicts = Vec::from_iter(verdicts.iter().map(|(verdict, count)| format!("{count} {verdict}")));
    let faults = Vec::from_iter(reports.iter().flat_map(|report| &report.judgement.faults));
    let restarts: u64 = faults.iter().map(|fault| fault.restarts).sum();
    let (runs, faults) = (counted(reports.len(), "run"), counted(faults.len(), "fault"));
    format!("\n{runs} with {faults} and {}: {}", counted(restarts, "restart"), verdicts.join(", "))
}

/// Returns the report of the smallest case that fails in the same way.
fn shrink(runner: &Runner<'_>, case: Case, failed: &Report, options: &ChaosExplore) -> Result<Report> {
    let start = Instant::now();
    let mut shrinker = Shrinker::new(case.parts.len());
    let mut smallest: Option<Report> = None;
    while start.elapsed() < options.shrink && !console::is_interrupted() {
        let candidates = shrinker.candidates(options.parallel as usize);
        if candidates.is_empty() {
            break;
        }
        eprintln!(
            "minimizing the failing scenario of seed {}: reduced to {} of its {} parts so far",
            case.seed,
            shrinker.len(),
            case.parts.len()
        );
        let reports = in_parallel(options.parallel, candidates.iter(), |kept| run(runner, "shrunk", &case.with(kept)))?;
        let fails = Vec::from_iter(reports.iter().map(|it| it.judgement.violation() == failed.judgement.violation()));
        let accepted = shrinker.update(&fails);
        for (index, report) in reports.into_iter().enumerate() {
            let obsolete = if accepted == Some(index) { smallest.replace(report) } else { Some(report) };
            obsolete
                .map_or(Ok(()), |it| fs::remove_dir_all(it.directory))
                .context("cannot remove the directory of a chaos run")?;
        }
    }
    Ok(smallest.unwrap_or_else(|| failed.clone()))
}
