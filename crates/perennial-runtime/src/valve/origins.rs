//! Which channels of a task carry the watermarks of the same generators.
//!
//! When an idle source gets records, its watermark reaches a task on several paths, one after the other. The paths that are still idle
//! are about to emit what that watermark releases, such as windows. A task that did not wait for them would drop those results as late.

use std::collections::BTreeMap;
use std::ops::Range;

use perennial_types::ShipStrategy;

/// Which subtasks of a watermark generator decide the event time of a subtask downstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Reach {
    /// The one with the same index.
    Same,
    Several,
    All,
}

/// The watermark generators that decide the event time of a stream.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatermarkOrigins(BTreeMap<usize, Reach>);

impl WatermarkOrigins {
    /// Those of the output of a generator, which has this number in its job.
    pub fn generator(number: usize) -> Self {
        Self([(number, Reach::Same)].into())
    }

    /// Adds the origins of an input that arrives in this way.
    pub fn add_input(&mut self, input: &Self, ship: ShipStrategy) {
        let least = match ship {
            ShipStrategy::Forward => Reach::Same,
            ShipStrategy::Rescale => Reach::Several,
            _ => Reach::All,
        };
        for (generator, reach) in &input.0 {
            let known = self.0.entry(*generator).or_insert(least);
            *known = least.max(*known).max(*reach);
        }
    }

    /// Whether each subtask gets all watermarks that any subtask of `other` gets, or with `is_pairwise` the one with the same index.
    fn cover(&self, other: &Self, is_pairwise: bool) -> bool {
        let is_covered = |(generator, theirs): (&usize, &Reach)| match self.0.get(generator) {
            Some(Reach::All) => true,
            Some(Reach::Same) => is_pairwise && *theirs == Reach::Same,
            Some(Reach::Several) | None => false,
        };
        !other.0.is_empty() && other.0.iter().all(is_covered)
    }
}

/// Channels that become active whenever others do.
#[derive(Debug, Clone)]
pub(super) struct Dependency {
    pub(super) followers: Range<usize>,
    pub(super) leaders: Range<usize>,
    /// Each follower depends only on the leader at the same position.
    pub(super) is_pairwise: bool,
}

/// The dependencies among the channels of a task. Each input has its origins and its producing subtasks, with one channel for each.
pub(super) fn dependencies(origins: &[WatermarkOrigins], producers: &[Range<u32>]) -> Vec<Dependency> {
    let mut inputs = Vec::new();
    let mut first = 0;
    for (origins, producers) in origins.iter().zip(producers) {
        inputs.push((origins, producers, first));
        first += producers.len();
    }
    let mut found = Vec::new();
    for (origins, producers, first) in &inputs {
        for (other, of_other, other_first) in &inputs {
            let common = producers.start.max(of_other.start)..producers.end.min(of_other.end);
            if origins.cover(other, false) {
                let (followers, leaders) =
                    (*first..first + producers.len(), *other_first..other_first + of_other.len());
                found.push(Dependency { followers, leaders, is_pairwise: false });
            } else if first != other_first && origins.cover(other, true) {
                let channels = |first: usize, producers: &Range<u32>| {
                    let start = first + (common.start - producers.start) as usize;
                    start..start + common.len()
                };
                let (followers, leaders) = (channels(*first, producers), channels(*other_first, of_other));
                found.push(Dependency { followers, leaders, is_pairwise: true });
            }
        }
    }
    found
}
