//! Exactly once: the committed lines are the expected ones, each as often.

use std::collections::HashMap;
use std::fmt::Write;

use perennial_examples::running_sums::number_of;

use super::timeline::Transaction;
use super::{Finding, Timeline, at};
use crate::evidence::{Evidence, Part};
use crate::parts::{KEYS, SumsShape};

pub(super) fn findings(evidence: &Evidence, timeline: &Timeline<'_>) -> impl Iterator<Item = Finding> {
    let results = evidence.expected.as_ref().map(|expected| results(expected, timeline));
    results.into_iter().chain(evidence.parts.as_deref().map(|all| {
        parts(all, SumsShape { keys: KEYS, every: 1, parallelism: evidence.scenario.file.load.parallelism.into() })
    }))
}

/// Whether two texts have the same lines, in any order.
pub(crate) fn are_same_lines(one: &str, other: &str) -> bool {
    let compared = Compared::of(one, [((), other)]);
    compared.lost + compared.doubled + compared.foreign == 0
}

/// How an output differs from the expected one. `P` names a piece of the output.
#[derive(Debug)]
struct Compared<'a, P> {
    expected: usize,
    lost: usize,
    doubled: usize,
    /// Lines that no input explains.
    foreign: usize,
    /// The first line that is too many, with its piece, and whether it is expected at all.
    surplus: Option<(&'a str, P, bool)>,
    first_lost: Option<&'a str>,
}

impl<'a, P: Copy> Compared<'a, P> {
    fn of(expected: &'a str, pieces: impl IntoIterator<Item = (P, &'a str)>) -> Self {
        let mut left = HashMap::<&str, usize>::new();
        expected.lines().for_each(|line| *left.entry(line).or_default() += 1);
        let mut compared =
            Self { expected: left.values().sum(), lost: 0, doubled: 0, foreign: 0, surplus: None, first_lost: None };
        for (piece, line) in pieces.into_iter().flat_map(|(piece, lines)| lines.lines().map(move |line| (piece, line)))
        {
            match left.get_mut(line) {
                Some(count @ 1..) => *count -= 1,
                known => {
                    *(if known.is_some() { &mut compared.doubled } else { &mut compared.foreign }) += 1;
                    compared.surplus.get_or_insert((line, piece, known.is_some()));
                }
            }
        }
        compared.lost = left.values().sum();
        compared.first_lost = expected.lines().find(|line| left.get(line).is_some_and(|count| *count > 0));
        compared
    }

    /// `place` says where a piece is, and `fate` what became of a lost line.
    fn finding(&self, rule: &str, place: impl Fn(P) -> String, fate: impl Fn(&str) -> String) -> Finding {
        let Self { lost, doubled, foreign, .. } = self;
        let witness = match (self.surplus, self.first_lost) {
            (Some((line, piece, true)), _) => Some(format!("`{line}` is doubled {}", place(piece))),
            (Some((line, piece, false)), _) => {
                Some(format!("`{line}` is wrong {}: no run without faults has it", place(piece)))
            }
            (None, lost) => lost.map(|line| format!("`{line}` is lost{}", fate(line))),
        };
        Finding::new(rule, self.expected, &format!("results: {lost} lost, {doubled} doubled, {foreign} wrong"), witness)
    }
}

fn results(expected: &str, timeline: &Timeline<'_>) -> Finding {
    let place = |of: &Transaction<'_>| {
        let (task, when) = (of.task, at(of.committed_us.unwrap_or(of.prepared_us)));
        format!("in checkpoint {} of sink subtask {}, attempt {}, at {when}", of.checkpoint, task.subtask, task.attempt)
    };
    let fate = |line: &str| {
        let mut prepared = timeline.transactions.iter().filter(|transaction| transaction.committed_us.is_none());
        let last = prepared.rfind(|transaction| transaction.lines.lines().any(|one| one == line));
        last.map_or(": no sink has prepared it".to_owned(), |last| {
            format!(": it was prepared {}, and never committed", place(last))
        })
    };
    let committed = timeline.committed().map(|(_, transaction)| (transaction, transaction.lines));
    Compared::of(expected, committed).finding("each result is committed exactly once", place, fate)
}

/// The job with the file sink is stopped somewhere. So each subtask of its source is expected up to the highest number that a line shows.
pub(crate) fn parts(parts: &[Part], shape: SumsShape) -> Finding {
    let SumsShape { keys, every, parallelism } = shape;
    let lines = || parts.iter().flat_map(|part| part.lines.lines());
    // A wrong line must not make the loop below endless.
    let most = (lines().count() as u64 * parallelism + 2 * keys) * every;
    let mut ends = HashMap::<u64, u64>::new();
    for line in lines() {
        let mut numbers = line.split(',').map(str::parse::<u64>);
        if let (Some(Ok(key)), Some(Ok(count @ 1..))) = (numbers.next(), numbers.next()) {
            let end = ends.entry(key % parallelism).or_default();
            *end = (count - 1).saturating_mul(keys).saturating_add(key).saturating_add(1).min(most).max(*end);
        }
    }
    let mut expected = String::new();
    for key in 0..keys {
        let (end, mut sum) = (ends.get(&(key % parallelism)).copied().unwrap_or_default(), 0_u64);
        for (count, number) in (1_u64..).zip((key..end).step_by(keys as usize)) {
            sum = sum.wrapping_add(number_of(number));
            if count % every == 0 {
                _ = writeln!(expected, "{key},{count},{sum}");
            }
        }
    }
    let compared = Compared::of(&expected, parts.iter().map(|part| (&part.name, part.lines.as_str())));
    compared.finding("each line is in the files exactly once", |name| format!("in {name}"), |_| String::new())
}
