//! `SourceReader` and `SplitReader` still work.

#![expect(deprecated, reason = "tests the deprecated API")]

use std::time::Duration;

use perennial::prelude::*;
use perennial::testing::TestJob;
use perennial::{DecodeError, SplitReader};

use crate::local_env;

/// Finds ranges of numbers one after the other.
struct Ranges(u64);

impl SourceReader<(u64, u64)> for Ranges {
    fn poll(&mut self, out: &mut Vec<(u64, u64)>, _max: usize) -> Result<SourceStatus, UserError> {
        let start = self.0 * 10_000;
        out.push((start, start + self.0 * 100));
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

impl SourceReader<(u32, u64)> for InRanges {
    fn poll(&mut self, out: &mut Vec<(u32, u64)>, max: usize) -> Result<SourceStatus, UserError> {
        let Some((next, end)) = self.ranges.last_mut() else { return Ok(SourceStatus::Finished) };
        let to = (*next + max as u64).min(*end);
        out.extend((*next..to).map(|number| (self.subtask, number)));
        *next = to;
        if next == end {
            self.ranges.pop();
        }
        Ok(SourceStatus::More)
    }
}

impl SplitReader<(u64, u64), (u32, u64)> for InRanges {
    fn add_split(&mut self, split: (u64, u64)) -> Result<(), UserError> {
        self.ranges.push(split);
        Ok(())
    }
}

/// All that is enumerated is read once before the stream ends, by readers that get about the same.
#[test]
fn splits_of_an_enumerator_are_read_once_and_to_the_end() {
    for parallelism in 1..=4 {
        let numbers = local_env(parallelism).from_enumerated_source(
            "Ranges",
            |_| Ok::<_, UserError>(Ranges(0)),
            |(start, end)| end - start,
            |context| Ok::<_, UserError>(InRanges { subtask: context.attempt.subtask, ranges: Vec::new() }),
        );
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

/// Cannot decode its own position.
struct Undecodable;

impl SourceReader<u64> for Undecodable {
    fn poll(&mut self, _: &mut Vec<u64>, _: usize) -> Result<SourceStatus, UserError> {
        Ok(SourceStatus::Wait(Duration::from_secs(60)))
    }

    fn restore(&mut self, _: Vec<Vec<u8>>) -> Result<(), UserError> {
        Err(DecodeError::Invalid("position").into())
    }
}

#[test]
fn an_undecodable_position_is_a_failed_restore() {
    let env = local_env(1);
    env.from_single_source("Undecodable", |_| Ok::<_, UserError>(Undecodable)).discard();
    let savepoint = TestJob::start(&env).unwrap().stop().unwrap();
    let error = TestJob::start_from(&savepoint, &env).unwrap().wait().unwrap_err();
    let error = perennial_types::error_chain(&error);
    assert!(error.contains("cannot be restored: not a position"), "{error}");
}
