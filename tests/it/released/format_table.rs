//! Each row of the format table in the design pages names the files that prove that today's code reads that format.
//!
//! A released format names fixtures. A format of the next release has none yet, so it names a golden test, which fixes its bytes.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};

use super::releases;
use crate::root;

const NEXT_VERSION: &str = env!("CARGO_PKG_VERSION");
const HEADER: &str = "| Data | Location | Version | Fixture | Code |";

/// The version and the fixture directory of each release, newest first.
type Recorded = Vec<(String, PathBuf)>;

/// Fails if a section of the changelog, other than that of the next release, has no fixtures.
fn recorded(changelog: &str) -> Result<Recorded> {
    let directories = Vec::from_iter(releases()?.into_iter().map(|release| release.0));
    let headings = changelog.lines().filter_map(|line| line.strip_prefix("## "));
    let mut found = Vec::new();
    for heading in headings.filter(|heading| *heading != NEXT_VERSION) {
        let (version, commit) = heading.split_once(" (").with_context(|| format!("{heading} names no commit"))?;
        let directory = commit.get(..7).and_then(|name| directories.iter().find(|path| path.ends_with(name)));
        found.push((version.to_owned(), directory.with_context(|| format!("{heading} has no fixtures"))?.clone()));
    }
    Ok(found)
}

/// The source of the tests that open fixtures, without this file.
fn readers() -> Result<String> {
    let mut source = fs::read_to_string(root().join("tests/it/released.rs"))?;
    for entry in fs::read_dir(root().join("tests/it/released"))? {
        let path = entry?.path();
        if !path.ends_with("format_table.rs") {
            source += &fs::read_to_string(path)?;
        }
    }
    Ok(source)
}

/// A fixture is a file name in backticks. A golden test is a link whose text is the name of the test.
fn check_row(row: &str, recorded: &Recorded, readers: &str) -> Result<()> {
    let cells = Vec::from_iter(row.split(" | "));
    let [_, _, versions, proofs, _] = cells[..] else { bail!("it does not have five cells") };
    let writer = match versions.split_once("written only by ") {
        Some((_, rest)) => recorded.iter().find(|(version, _)| rest.starts_with(version)),
        None => recorded.first(),
    };
    let (version, directory) = writer.context("no release has written it")?;
    let mut has_golden_test = false;
    for proof in proofs.split(", ") {
        if let Some((test, link)) = proof.strip_prefix("[`").and_then(|link| link.split_once("`](")) {
            let source = fs::read_to_string(root().join("docs/design").join(link.trim_end_matches(')')))?;
            ensure!(source.contains(&format!("fn {test}(")), "there is no test {test}");
            has_golden_test = true;
        } else {
            let file = proof.strip_prefix('`').and_then(|rest| rest.strip_suffix('`'));
            let file = file.context("it names neither a fixture nor a golden test")?;
            ensure!(directory.join(file).is_file(), "{version} has no fixture {file}");
            let stem = file.trim_end_matches(".tar.gz").trim_end_matches(".json");
            ensure!([file, stem].iter().any(|name| readers.contains(&format!("\"{name}\""))), "no test opens {file}");
        }
    }
    match (versions.contains(NEXT_VERSION), has_golden_test) {
        (true, false) => bail!("it changes in {NEXT_VERSION}, so it needs a golden test"),
        (false, true) => bail!("it is released, so a fixture has to replace its golden test"),
        _ => Ok(()),
    }
}

fn recorded_releases() -> Result<Recorded> {
    recorded(&fs::read_to_string(root().join("CHANGELOG.md"))?)
}

#[test]
fn each_format_names_a_fixture_or_a_golden_test() -> Result<()> {
    let (recorded, readers) = (recorded_releases()?, readers()?);
    let page = fs::read_to_string(root().join("docs/design/log.md"))?;
    let table = page.lines().skip_while(|line| *line != HEADER).take_while(|line| !line.is_empty());
    let rows = Vec::from_iter(table.skip(2));
    ensure!(!rows.is_empty(), "the page has no table with the header {HEADER}");
    rows.iter().try_for_each(|row| check_row(row, &recorded, &readers).with_context(|| (*row).to_owned()))
}

#[test]
fn a_format_or_a_release_without_proof_is_reported() -> Result<()> {
    let (releases, readers) = (recorded_releases()?, readers()?);
    let check = |versions: &str, proofs: &str| {
        check_row(&format!("| data | file | {versions} | {proofs} | code |"), &releases, &readers)
            .map_err(|error| error.to_string())
    };
    let golden = "[`counts_equal_coreutils_at_any_parallelism`](../../tests/it/wordcount.rs)";
    let next = format!("2 since {NEXT_VERSION}");
    assert_eq!(check(&next, golden), Ok(()));
    for (versions, proofs, complaint) in [
        ("1", "none", "neither a fixture nor a golden test"),
        ("1", "`absent.tar.gz`", "has no fixture absent.tar.gz"),
        ("written only by 0.1.0", "`sql.tar.gz`", "0.1.0 has no fixture"),
        ("1", golden, "a fixture has to replace"),
        (&next, "`sql.tar.gz`", "needs a golden test"),
        (&next, "[`absent`](../../tests/it/wordcount.rs)", "there is no test absent"),
    ] {
        let result = check(versions, proofs);
        assert!(result.as_ref().is_err_and(|error| error.contains(complaint)), "{proofs}: {result:?}");
    }
    assert!(check_row("| data | file | 1 | `sql.tar.gz` | code |", &releases, "").is_err(), "no test opens it");
    assert!(recorded("## 0.0.1 (fffffff)").is_err());
    assert!(recorded("## 0.0.1").is_err());
    Ok(())
}
