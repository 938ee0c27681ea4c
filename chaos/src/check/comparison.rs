//! Weaker comparisons than equality: upserts, floats with a tolerance, and at-least-once.
//!
//! Each rewrites the lines so that an acceptable output becomes equal to the expected one.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet, VecDeque};

use perennial_cluster::Difference;
use perennial_commands::args::ChaosRun;
use serde::{Deserialize, Serialize};

/// The default demands the same lines, each as often.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub(crate) struct Comparison {
    /// So many comma-separated fields are the key, and only the last line of each key counts.
    pub(crate) upsert_key: Option<u16>,
    pub(crate) tolerance: Option<f64>,
    pub(crate) at_least_once: bool,
}

/// The lines that an output is compared with.
pub(crate) struct Reference<'a> {
    comparison: Comparison,
    text: Cow<'a, str>,
}

impl Comparison {
    pub(crate) fn of(options: &ChaosRun) -> Self {
        Self {
            upsert_key: options.workload.upsert_key,
            tolerance: options.workload.tolerance,
            at_least_once: options.workload.at_least_once,
        }
    }

    pub(crate) fn with(self, expected: &str) -> Reference<'_> {
        let text = self.upsert_key.map_or(Cow::Borrowed(expected), |fields| {
            let mut lines = expected.lines().map(|line| ((), line)).collect();
            keep_last(&mut lines, fields);
            lines.into_iter().flat_map(|((), line)| [line, "\n"]).collect()
        });
        Reference { comparison: self, text }
    }

    /// The invariant in words, such as "each result is committed exactly once".
    pub(super) fn rule(self, noun: &str, place: &str) -> String {
        let within = self.tolerance.map(|tolerance| format!(", within {tolerance:?}")).unwrap_or_default();
        match self.upsert_key {
            Some(_) => format!("the last {noun} of each key is {place}{within}"),
            None if self.at_least_once => format!("each {noun} is {place} at least once{within}"),
            None => format!("each {noun} is {place} exactly once{within}"),
        }
    }
}

impl Reference<'_> {
    /// `pieces` are in the order in which they were written.
    pub(crate) fn difference<'a, P: Copy>(
        &'a self,
        pieces: impl IntoIterator<Item = (P, &'a str)>,
    ) -> Difference<'a, P> {
        if self.comparison == Comparison::default() {
            return Difference::of(&self.text, pieces);
        }
        let mut lines: Vec<_> =
            pieces.into_iter().flat_map(|(piece, text)| text.lines().map(move |line| (piece, line))).collect();
        if let Some(fields) = self.comparison.upsert_key {
            keep_last(&mut lines, fields);
        }
        if let Some(tolerance) = self.comparison.tolerance {
            match_floats(&mut lines, &self.text, tolerance);
        }
        if self.comparison.at_least_once {
            drop_duplicates(&mut lines, &self.text);
        }
        // An empty piece would have no line at all.
        Difference::of(
            &self.text,
            lines.into_iter().map(|(piece, line)| (piece, if line.is_empty() { "\n" } else { line })),
        )
    }
}

fn keep_last<P>(lines: &mut Vec<(P, &str)>, fields: u16) {
    let mut keys = HashSet::new();
    lines.reverse();
    lines.retain(|&(_, line)| keys.insert(key(line, fields)));
    lines.reverse();
}

/// A comma in double quotes separates no fields.
fn key(line: &str, fields: u16) -> Vec<&str> {
    let mut is_quoted = false;
    let mut is_escaped = false;
    let is_separator = |letter| {
        is_quoted ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        letter == ',' && !is_quoted
    };
    line.split(is_separator).take(fields.into()).collect()
}

fn drop_duplicates<P>(lines: &mut Vec<(P, &str)>, expected: &str) {
    let mut missing = HashMap::<&str, i64>::new();
    expected.lines().for_each(|line| *missing.entry(line).or_default() += 1);
    lines.retain(|(_, line)| {
        missing.get_mut(*line).is_none_or(|count| {
            *count -= 1;
            *count >= 0
        })
    });
}

/// Replaces each line by an expected one within the tolerance, preferably one that no other line has matched.
fn match_floats<'a, P>(lines: &mut [(P, &'a str)], expected: &'a str, tolerance: f64) {
    let is_near = |(a, b): (&f64, &f64)| (a - b).abs() <= tolerance * a.abs().max(b.abs()).max(1.0);
    let is_below = |a: &[f64], b: &[f64]| a.first().zip(b.first()).is_some_and(|(a, b)| a < b && !is_near((a, b)));
    let expected = by_template(expected.lines().map(|line| (line, line)));
    for (template, actual) in by_template(lines.iter_mut().map(|(_, line)| (*line, line))) {
        let Some(all) = expected.get(&template) else { continue };
        let mut unmatched: VecDeque<_> = all.iter().collect();
        for (floats, line) in actual {
            let is_in_range = |it: &&(Vec<f64>, &str)| !is_below(&floats, &it.0);
            let matches = |it: &(Vec<f64>, &str)| it.0.iter().zip(&floats).all(is_near);
            unmatched.drain(..unmatched.partition_point(|it| is_below(&it.0, &floats)));
            let index = unmatched.iter().copied().take_while(is_in_range).position(matches);
            let found = index.and_then(|index| unmatched.remove(index)).or_else(|| {
                let first = all.partition_point(|it| is_below(&it.0, &floats));
                all.iter().skip(first).take_while(is_in_range).find(|it| matches(it))
            });
            if let Some((_, expected)) = found {
                *line = expected;
            }
        }
    }
}

/// Groups lines by their text without the floats, and sorts each group by them. Integers are keys, counts and times, so they stay exact.
fn by_template<'a, T>(lines: impl Iterator<Item = (&'a str, T)>) -> HashMap<String, Vec<(Vec<f64>, T)>> {
    let is_separator = |letter: char| !letter.is_alphanumeric() && !"._+-".contains(letter);
    let mut groups = HashMap::<_, Vec<_>>::new();
    for (line, value) in lines {
        let mut template = String::new();
        let mut floats = Vec::new();
        for token in line.split_inclusive(is_separator) {
            let word = token.trim_end_matches(is_separator);
            match word.parse::<f64>() {
                // `12e3` may be a hexadecimal id.
                Ok(float) if float.is_finite() && (word.contains('.') || word.contains("e-")) => {
                    floats.push(float);
                    template.extend(["\n", token.trim_start_matches(word)]);
                }
                _ => template.push_str(token),
            }
        }
        groups.entry(template).or_default().push((floats, value));
    }
    for group in groups.values_mut() {
        group.sort_by(|(a, _), (b, _)| a.partial_cmp(b).unwrap_or(std::cmp::Ordering::Equal));
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_comparison_accepts_only_what_it_names() {
        let upsert = |fields| Comparison { upsert_key: Some(fields), ..Comparison::default() };
        let near = Comparison { tolerance: Some(0.01), ..Comparison::default() };
        let at_least_once = Comparison { at_least_once: true, ..Comparison::default() };
        // The numbers are the lost, duplicate and wrong lines.
        for (comparison, expected, actual, counts) in [
            (upsert(1), "a,1;b,2;a,3", "a,2;a,3;b,2", [0, 0, 0]),
            (upsert(1), "a,1;a,3", "a,3;a,1", [1, 0, 1]),
            (upsert(2), "a,x,1;a,y,2", "a,y,2", [1, 0, 0]),
            (upsert(1), r#"("\",x", 1);("\",y", 2)"#, r#"("\",y", 2)"#, [1, 0, 0]),
            (at_least_once, "a;;b", "b;a;;b;a", [0, 0, 0]),
            (at_least_once, "a;a;b", "a;b;b;c", [1, 0, 1]),
            (near, "(7, -100.0, 0.0);x", "x;(7, -100.5, 1e-17)", [0, 0, 0]),
            (near, "(7, 1.0, 100.0)", "(7, 1.0, 102.0)", [1, 0, 1]),
            (near, "1000,1.0;1000e1;2.0", "1001,1.0;1001e1;NaN", [3, 0, 3]),
            (near, "100.0;100.9", "101.8;100.9", [0, 0, 0]),
            (near, "1.0 5.0;1.001 9.0", "1.0 9.0;1.001 5.0", [0, 0, 0]),
            (near, "1.0;2.0", "2.001;1.999", [1, 1, 0]),
            (Comparison { at_least_once: true, ..near }, "2.0", "2.001;1.999", [0, 0, 0]),
            (Comparison { upsert_key: Some(1), ..near }, "a,1.0;a,3.0", "a,2.0;a,3.001", [0, 0, 0]),
        ] {
            let [expected, actual] = [expected, actual].map(|text| text.replace(';', "\n"));
            let reference = comparison.with(&expected);
            let found = reference.difference([((), actual.as_str())]);
            assert_eq!([found.lost, found.doubled, found.foreign], counts, "{comparison:?}: {actual}");
        }
    }
}
