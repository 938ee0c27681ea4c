//! Finds a small subset of a case's parts that still fails, by delta debugging.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;

pub(super) struct Shrinker {
    kept: BTreeSet<usize>,
    /// Disjoint ranges of parts whose removal is still to be tried.
    queue: VecDeque<Range<usize>>,
}

impl Shrinker {
    pub(super) fn new(parts: usize) -> Self {
        let mut shrinker = Self { kept: (0..parts).collect(), queue: VecDeque::new() };
        shrinker.split(0..parts);
        shrinker
    }

    pub(super) fn len(&self) -> usize {
        self.kept.len()
    }

    /// The subsets to run next; none if nothing is left to try.
    pub(super) fn candidates(&self, most: usize) -> Vec<BTreeSet<usize>> {
        let without = |range: &Range<usize>| self.kept.iter().copied().filter(|part| !range.contains(part)).collect();
        self.queue.iter().take(most).map(without).collect()
    }

    /// Takes whether each candidate still fails. Returns the one that is the smallest case now.
    pub(super) fn update(&mut self, fails: &[bool]) -> Option<usize> {
        let accepted = fails.iter().position(|fails| *fails);
        for (index, fails) in fails.iter().enumerate() {
            let range = self.queue.pop_front()?;
            if accepted == Some(index) {
                self.kept.retain(|part| !range.contains(part));
            } else if *fails {
                // The failure may need one of the two ranges.
                self.queue.push_back(range);
            } else {
                self.split(range);
            }
        }
        accepted
    }

    fn split(&mut self, range: Range<usize>) {
        if range.len() > 1 {
            let middle = range.start.midpoint(range.end);
            // Later parts first: without the steps after a failure, runs that pass end sooner.
            self.queue.extend([middle..range.end, range.start..middle]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_needed_parts_are_left() {
        let fails = |kept: &BTreeSet<usize>| kept.contains(&7) && (kept.contains(&2) || kept.contains(&17));
        for parallel in 1..=5 {
            let mut shrinker = Shrinker::new(20);
            while let candidates @ [_, ..] = &shrinker.candidates(parallel)[..] {
                if let Some(accepted) = shrinker.update(&Vec::from_iter(candidates.iter().map(fails))) {
                    assert_eq!(candidates.get(accepted), Some(&shrinker.kept));
                }
            }
            assert!(fails(&shrinker.kept) && shrinker.len() == 2, "{:?}", shrinker.kept);
        }
    }
}
