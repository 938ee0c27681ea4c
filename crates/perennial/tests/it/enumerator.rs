//! An enumerator shares its splits among the readers.

use std::time::Duration;

use perennial::CheckpointId;
use perennial::prelude::*;

use crate::local_env;

/// Finds ranges of numbers one after the other.
struct Ranges(u64);

impl Source<(u64, u64)> for Ranges {
    type Split = u64;

    fn open(&mut self, _: &RuntimeContext, _: Option<Vec<Self::Split>>) -> Result<(), UserError> {
        Ok(())
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<Self::Split>, UserError> {
        Ok(vec![self.0])
    }

    fn poll(&mut self, out: &mut SourceOutput<(u64, u64)>) -> Result<SourceStatus, UserError> {
        let start = self.0 * 10_000;
        out.collect((start, start + self.0 * 100));
        self.0 += 1;
        Ok(match self.0 {
            20 => SourceStatus::Finished,
            n if n % 5 == 0 => SourceStatus::Wait(Duration::from_millis(1)),
            _ => SourceStatus::More,
        })
    }
}

/// Reads the ranges it is given.
struct InRanges {
    subtask: u32,
    ranges: Vec<(u64, u64)>,
}

impl Source<(u32, u64)> for InRanges {
    type Split = (u64, u64);

    fn open(&mut self, _: &RuntimeContext, _: Option<Vec<Self::Split>>) -> Result<(), UserError> {
        Ok(())
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<Self::Split>, UserError> {
        Ok(self.ranges.clone())
    }

    fn poll(&mut self, out: &mut SourceOutput<(u32, u64)>) -> Result<SourceStatus, UserError> {
        let Some((next, end)) = self.ranges.last_mut() else { return Ok(SourceStatus::Finished) };
        let to = (*next + out.room() as u64).min(*end);
        out.records().extend((*next..to).map(|number| (self.subtask, number)));
        *next = to;
        if next == end {
            self.ranges.pop();
        }
        Ok(SourceStatus::More)
    }

    fn add_split(&mut self, split: (u64, u64)) -> Result<(), UserError> {
        self.ranges.push(split);
        Ok(())
    }
}

/// All that is enumerated is read once before the stream ends, by readers that get about the same.
#[test]
fn splits_of_an_enumerator_are_read_once_and_to_the_end() {
    for parallelism in 1..=4 {
        let numbers = local_env(parallelism)
            .add_enumerator("Ranges", |_| Ok::<_, UserError>(Ranges(0)), |(start, end)| end - start)
            .read_with(|context| Ok::<_, UserError>(InRanges { subtask: context.attempt.subtask, ranges: Vec::new() }));
        let read = numbers.map(|number| number).execute_and_collect().unwrap();
        let expect: Vec<u64> = (0..20).flat_map(|n| n * 10_000..n * 10_100).collect();
        let mut all: Vec<u64> = read.iter().map(|(_, number)| *number).collect();
        all.sort_unstable();
        assert!(all == expect, "{} numbers", read.len());
        for subtask in 0..parallelism {
            let share = read.iter().filter(|(by, _)| *by == subtask).count();
            assert!(share.abs_diff(expect.len() / parallelism as usize) < 2000, "{share} of {}", expect.len());
        }
    }
}
