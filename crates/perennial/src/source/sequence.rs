//! Numbers in a range.

use std::collections::VecDeque;
use std::ops::Range;

use perennial_runtime::{RuntimeContext, Source, SourceOutput, SourceStatus, UserError};
use perennial_types::CheckpointId;

use super::divide::{Assigned, Share};
use crate::{DataStream, StreamExecutionEnvironment};

impl StreamExecutionEnvironment {
    /// The numbers of a range; each subtask emits a contiguous share in order. Flink's `fromSequence`, but the end of the
    /// range is not part of it, as everywhere in Rust.
    pub fn from_sequence(&self, range: Range<u64>) -> DataStream<u64> {
        let ends = range.end < u64::MAX;
        let stream = self.add_source("Sequence Source", move |context| {
            let share = Share::of(context);
            Ok::<_, UserError>(Sequence { share, left: part_of(std::slice::from_ref(&range), share).into() })
        });
        if ends { stream.declare_bounded() } else { stream }
    }
}

/// The part of one subtask: all parts together are the ranges, in their order, and differ by one number at most.
fn part_of(ranges: &[Range<u64>], share: Share) -> Vec<Range<u64>> {
    let numbers = |range: &Range<u64>| range.end.saturating_sub(range.start);
    let total: u128 = ranges.iter().map(|range| u128::from(numbers(range))).sum();
    let cut = |index: u32| total * u128::from(index) / u128::from(share.parallelism);
    let (from, to) = (cut(share.subtask), cut(share.subtask + 1));
    let (mut part, mut offset) = (Vec::new(), 0);
    for range in ranges {
        let end = offset + u128::from(numbers(range));
        // Both are within the range, so their distance to its start is a number of its own.
        let [first, last] = [from, to].map(|at| range.start + (at.clamp(offset, end) - offset) as u64);
        if first < last {
            part.push(first..last);
        }
        offset = end;
    }
    part
}

/// A split is a range: the first of them up to its end.
struct Sequence {
    share: Share,
    left: VecDeque<Range<u64>>,
}

impl Source<u64> for Sequence {
    type Split = Assigned<(u64, u64)>;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<Self::Split>>) -> Result<(), UserError> {
        let Some(splits) = restored else { return Ok(()) };
        let left = self.share.restore(splits, |mut all: Vec<(u64, u64)>| {
            all.sort_unstable();
            let all: Vec<Range<u64>> = all.into_iter().map(|(start, end)| start..end).collect();
            part_of(&all, self.share).into_iter().map(|range| (range.start, range.end)).collect()
        });
        self.left = left.into_iter().map(|(start, end)| start..end).collect();
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<u64>) -> Result<SourceStatus, UserError> {
        let max = out.room();
        if let Some(first) = self.left.front_mut() {
            let end = first.start.saturating_add(max as u64).min(first.end);
            out.records().extend(first.start..end);
            first.start = end;
            if first.is_empty() {
                self.left.pop_front();
            }
        }
        Ok(if self.left.is_empty() { SourceStatus::Finished } else { SourceStatus::More })
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<Self::Split>, UserError> {
        Ok(self.share.snapshot(self.left.iter().map(|range| (range.start, range.end))))
    }

    fn divides_all(&self) -> bool {
        true
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

#[cfg(test)]
#[expect(clippy::single_range_in_vec_init, reason = "a sequence has a list of splits, also of one")]
mod tests {
    use super::*;

    fn sequence(ranges: &[Range<u64>], subtask: u32, parallelism: u32) -> Sequence {
        let share = Share { subtask, parallelism };
        Sequence { share, left: part_of(ranges, share).into() }
    }

    #[test]
    fn parts_make_up_the_range() {
        for (range, parallelism) in
            [(0..10, 3), (5..6, 4), (7..7, 2), (0..u64::MAX, 7), (Range { start: 9, end: 1 }, 2)]
        {
            let parts =
                (0..parallelism).flat_map(|subtask| sequence(std::slice::from_ref(&range), subtask, parallelism).left);
            let end = parts.fold(range.start, |end, part| {
                assert_eq!(part.start, end);
                part.end
            });
            assert_eq!(end, range.end.max(range.start));
        }
    }

    /// Emits up to so many numbers, in one go.
    fn poll(reader: &mut Sequence, max: usize) -> Vec<u64> {
        let mut out = SourceOutput::new(max);
        reader.poll(&mut out).unwrap();
        std::mem::take(out.records())
    }

    #[test]
    fn a_sequence_goes_on_where_its_snapshot_was_taken() {
        let mut reader = sequence(&[10..20], 0, 1);
        assert_eq!(poll(&mut reader, 3), [10, 11, 12]);
        let splits = reader.snapshot(CheckpointId(1)).unwrap();
        assert_eq!(poll(&mut reader, 100), [13, 14, 15, 16, 17, 18, 19]);
        let mut other = sequence(&[10..20], 0, 1);
        other.open(&RuntimeContext::for_tests(), Some(splits)).unwrap();
        assert_eq!(poll(&mut other, 100), [13, 14, 15, 16, 17, 18, 19]);
        // At its end it has nothing to keep, and nothing to do after a restore.
        let splits = reader.snapshot(CheckpointId(1)).unwrap();
        assert!(splits.is_empty());
        let mut other = sequence(&[10..20], 0, 1);
        other.open(&RuntimeContext::for_tests(), Some(splits)).unwrap();
        assert!(poll(&mut other, 100).is_empty());
    }

    /// Each subtask has the same to do, up and down, and each number comes once.
    #[test]
    fn what_is_left_is_divided_among_any_number_of_subtasks() {
        let (mut seen, mut snapshot, mut left) = (Vec::new(), Vec::new(), 1000);
        for parallelism in [1, 3, 2, 2, 7] {
            let taken = std::mem::take(&mut snapshot);
            for subtask in 0..parallelism {
                let mut reader = sequence(&[0..1000], subtask, parallelism);
                if left < 1000 {
                    reader.open(&RuntimeContext::for_tests(), Some(taken.clone())).unwrap();
                }
                let has: u64 = reader.left.iter().map(|range| range.end - range.start).sum();
                assert!(has.abs_diff(left / u64::from(parallelism)) <= 12, "{has} of {left} at {parallelism}");
                // Some are faster than others.
                seen.extend(poll(&mut reader, 10 + subtask as usize));
                snapshot.extend(reader.snapshot(CheckpointId(1)).unwrap());
            }
            left = 1000 - seen.len() as u64;
        }
        let mut last = sequence(&[], 0, 1);
        last.open(&RuntimeContext::for_tests(), Some(snapshot)).unwrap();
        while !last.left.is_empty() {
            seen.extend(poll(&mut last, 1000));
        }
        seen.sort_unstable();
        assert_eq!(seen, (0..1000).collect::<Vec<_>>());
    }
}
