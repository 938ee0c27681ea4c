//! Counts of words: those the job wrote, and our own to compare them with.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context;

use crate::failure::Failure;

/// The words of a line: runs of letters and digits, in lower case.
pub fn words(line: &str) -> impl Iterator<Item = String> {
    line.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()).map(str::to_lowercase)
}

/// Counts the words of a text that is read so often, in one plain loop over its characters.
pub fn count(text: &str, rounds: u64) -> BTreeMap<String, u64> {
    let mut counts = BTreeMap::new();
    let mut word = String::new();
    for c in text.chars().chain(std::iter::once(' ')) {
        if c.is_alphanumeric() {
            word.push(c);
        } else if !word.is_empty() {
            *counts.entry(word.to_lowercase()).or_insert(0) += rounds;
            word.clear();
        }
    }
    counts
}

/// What the job has written so far: `word count` lines in files `part-N`.
pub fn read(directory: &Path) -> Result<BTreeMap<String, u64>, Failure> {
    let mut counts = BTreeMap::new();
    let entries = fs::read_dir(directory).with_context(|| format!("cannot read {}", directory.display()))?;
    for entry in entries.flatten() {
        let path = entry.path();
        if path.extension().is_some() {
            continue;
        }
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
        for line in text.lines() {
            let (word, count) = line.rsplit_once(' ').unwrap_or((line, ""));
            let count: u64 = count
                .parse()
                .with_context(|| format!("`{line}` in {} is not a word followed by its count", path.display()))?;
            *counts.entry(word.to_owned()).or_insert(0) += count;
        }
    }
    Ok(counts)
}

/// Fails with the first count that is not the expected one.
pub fn verify(expected: &BTreeMap<String, u64>, counted: &BTreeMap<String, u64>) -> anyhow::Result<()> {
    let lines = |counts: &BTreeMap<String, u64>| -> String {
        counts.iter().map(|(word, count)| format!("{word} {count}\n")).collect()
    };
    perennial_cluster::verify_exact(&lines(expected), [("the job's counts", lines(counted).as_str())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_ways_to_count_agree() {
        let text = "One two, two!\n\nthree-THREE three\u{a0}ÉTÉ été x1";
        let mut by_line = BTreeMap::new();
        text.lines().flat_map(words).for_each(|word| *by_line.entry(word).or_insert(0) += 1);
        verify(&count(text, 1), &by_line).unwrap();
        assert_eq!(by_line["three"], 3);
    }

    #[test]
    fn a_wrong_count_is_named() {
        let error = verify(&count("a b b", 1), &count("a b", 1)).unwrap_err().to_string();
        assert!(error.starts_with("`b 1` is wrong in the job's counts"), "{error}");
    }
}
