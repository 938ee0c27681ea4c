//! Records that are computed, as fast as possible or at a rate.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use perennial_runtime::{RuntimeContext, Source, SourceOutput, SourceStatus, UserError};
use perennial_types::{CheckpointId, Record};

use super::divide::{Assigned, Share};
use crate::{DataStream, JobError, StreamExecutionEnvironment};

/// How far a source catches up after it could not keep its rate. What is beyond is given up, so that a pause downstream is
/// not followed by a flood.
const LONGEST_BACKLOG: Duration = Duration::from_secs(1);

/// A generated stream. It is a [`DataStream`] that can still be given a rate and an end.
pub struct Generated<T> {
    stream: DataStream<T>,
    settings: Arc<Settings>,
}

/// What readers look at when they are opened, after the builder is done.
struct Settings {
    /// Number of records over all subtasks.
    count: AtomicU64,
    /// Records per second over all subtasks, as bits of an `f64`; zero is no limit.
    rate: AtomicU64,
}

impl StreamExecutionEnvironment {
    /// Computes records from their index, from 0, without end and as fast as possible. Flink's `DataGeneratorSource`.
    ///
    /// Subtask `s` of `p` makes the indices `s`, `s + p`, `s + 2p` and so on, each once. Set the rate and the number of records before
    /// anything else:
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// # fn numbers(env: &StreamExecutionEnvironment) -> DataStream<u64> {
    /// env.generate(|index| index % 1000).count(1_000_000).rate(50_000.0).filter(|n| n % 2 == 0)
    /// # }
    /// ```
    pub fn generate<T, F>(&self, function: F) -> Generated<T>
    where
        T: Record,
        F: FnMut(u64) -> T + Clone + Send + Sync + 'static,
    {
        let settings = Arc::new(Settings { count: AtomicU64::new(u64::MAX), rate: AtomicU64::new(0) });
        let at_open = settings.clone();
        let stream = self.add_source("Data Generator", move |context| {
            Ok::<_, UserError>(Generator::new(function.clone(), &at_open, Share::of(context)))
        });
        Generated { stream, settings }
    }
}

impl<T: Record> Generated<T> {
    /// Ends the stream after `count` records over all subtasks.
    pub fn count(self, count: u64) -> Self {
        self.settings.count.store(count, Ordering::Relaxed);
        if count < u64::MAX {
            _ = self.stream.declare_bounded();
        }
        self
    }

    /// Makes so many records per second over all subtasks, evenly. More than zero.
    pub fn rate(self, records_per_second: f64) -> Self {
        if records_per_second > 0.0 && records_per_second.is_finite() {
            self.settings.rate.store(records_per_second.to_bits(), Ordering::Relaxed);
        } else {
            let problem = format!("{records_per_second} records per second is not a valid rate");
            let error =
                JobError::operator("Data Generator", problem, "specify a rate above zero, or none for full speed");
            self.stream.environment().fail(error);
        }
        self
    }
}

impl<T> Deref for Generated<T> {
    type Target = DataStream<T>;

    fn deref(&self) -> &DataStream<T> {
        &self.stream
    }
}

/// Some indices, at equal distances.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Split {
    /// Index of the next record, and the distance to the one after it.
    index: u64,
    step: u64,
    /// Records still to be made. Not zero.
    left: u64,
}

impl Split {
    fn new(index: u64, step: u64, left: u64) -> Option<Self> {
        (left > 0).then_some(Self { index, step, left })
    }

    /// Index of the last record.
    fn last(&self) -> u64 {
        self.index + (self.left - 1) * self.step
    }

    /// What is before this index, and the rest.
    fn cut(self, at: u64) -> (Option<Self>, Option<Self>) {
        let before = at.saturating_sub(self.index).div_ceil(self.step).min(self.left);
        let rest = self.left - before;
        (
            Self::new(self.index, self.step, before),
            Self::new(self.index + before * self.step * u64::from(rest > 0), self.step, rest),
        )
    }

    /// Every so many-th index, as many parts as there are subtasks.
    fn part(self, share: Share) -> Option<Self> {
        let (subtask, parallelism) = (u64::from(share.subtask), u64::from(share.parallelism));
        let left = self.left.saturating_sub(subtask).div_ceil(parallelism);
        let index = if left > 0 { self.index + subtask * self.step } else { 0 };
        Self::new(index, self.step.saturating_mul(parallelism), left)
    }
}

/// The part of one subtask when there were more or fewer before.
///
/// From the index on that the fastest of them had come to, nothing is made yet: that is one split, which is divided anew. What the others have
/// left before it are few records, and are divided as they are.
fn part_of(mut all: Vec<Split>, share: Share) -> Vec<Split> {
    all.sort_unstable_by_key(|split| split.index);
    let (from, to) = (all.last().map_or(0, |split| split.index), all.iter().map(Split::last).max().unwrap_or(0));
    let (before, rest): (Vec<_>, Vec<_>) = all.iter().map(|split| split.cut(from)).unzip();
    let count: u128 = rest.iter().flatten().map(|split| u128::from(split.left)).sum();
    let is_whole = !all.is_empty() && count == u128::from(to - from) + 1;
    // Some subtasks had ended when it is not.
    let (old, new) = if is_whole {
        (before.into_iter().flatten().collect(), Split::new(from, 1, to - from + 1))
    } else {
        (all, None)
    };
    let few = old.len() < share.parallelism as usize;
    let old = old.into_iter().zip(0..).filter_map(|(split, number): (Split, u32)| match few {
        true => split.part(share),
        false => (number % share.parallelism == share.subtask).then_some(split),
    });
    old.chain(new.and_then(|new| new.part(share))).collect()
}

/// The index, step and remaining count of a split.
type StoredSplit = Assigned<(u64, u64, u64)>;

struct Generator<F> {
    function: F,
    numbers: Numbers,
}

impl<F> Generator<F> {
    fn new(function: F, settings: &Settings, share: Share) -> Self {
        Self { function, numbers: Numbers::new(settings, share) }
    }
}

impl<T, F: FnMut(u64) -> T + Send> Source<T> for Generator<F> {
    type Split = StoredSplit;

    fn open(&mut self, _: &RuntimeContext, restored: Option<Vec<StoredSplit>>) -> Result<(), UserError> {
        if let Some(splits) = restored {
            self.numbers.restore(splits);
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        loop {
            let max = out.room();
            let Some(batch) = self.numbers.take(max as u64) else { return Ok(SourceStatus::Finished) };
            let Batch { index, step, count, .. } = batch;
            let function = &mut self.function;
            if step == 1 {
                out.records().extend((index..index + count).map(function));
            } else {
                out.records().extend((0..count).map(|n| function(index + n * step)));
            }
            if !batch.yields_to_other_split {
                return Ok(self.numbers.after(&batch));
            }
        }
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<StoredSplit>, UserError> {
        Ok(self.numbers.snapshot())
    }

    fn divides_all(&self) -> bool {
        true
    }

    fn has_opaque_splits() -> bool {
        true
    }
}

/// Indices of records that are made now: `count` of them, `step` apart.
struct Batch {
    index: u64,
    step: u64,
    count: u64,
    /// Whether more could have been made.
    is_full: bool,
    split_is_over: bool,
    /// More records are due, and the next index is in another split.
    yields_to_other_split: bool,
}

/// Which records a subtask makes, and when.
struct Numbers {
    share: Share,
    /// What this subtask still makes. There are several after a change of the parallelism.
    splits: Vec<Split>,
    pace: Option<Pace>,
}

impl Numbers {
    fn new(settings: &Settings, share: Share) -> Self {
        let all = Split::new(0, 1, settings.count.load(Ordering::Relaxed));
        let splits = all.and_then(|all| all.part(share)).into_iter().collect();
        let rate = f64::from_bits(settings.rate.load(Ordering::Relaxed)) / f64::from(share.parallelism);
        let pace = (rate > 0.0).then(|| Pace::new(rate, Instant::now()));
        Self { share, splits, pace }
    }

    /// The split that is furthest behind: event time waits for it.
    fn next(&self) -> Option<usize> {
        (0..).zip(&self.splits).min_by_key(|(_, split)| split.index).map(|(at, _)| at)
    }

    /// Takes what is due, up to `max`; `None` at the end.
    fn take(&mut self, max: u64) -> Option<Batch> {
        let due = match &mut self.pace {
            None => max,
            Some(pace) => pace.due(Instant::now()).min(max),
        };
        let next = self.next()?;
        let other = (0..).zip(&self.splits).filter(|(at, _)| *at != next).map(|(_, split)| split.index).min();
        let split = self.splits.get_mut(next)?;
        // Indices must rise: if event time follows them, the records of an overtaken split would be late.
        let in_order = other.map_or(u64::MAX, |other| (other - split.index).div_ceil(split.step).max(1));
        let (index, step, count) = (split.index, split.step, due.min(split.left).min(in_order));
        split.index = index.wrapping_add(count * step);
        split.left -= count;
        let split_is_over = split.left == 0;
        if split_is_over {
            self.splits.swap_remove(next);
        }
        if let Some(pace) = &mut self.pace {
            pace.made += count;
        }
        Some(Batch {
            index,
            step,
            count,
            is_full: count == max,
            split_is_over,
            yields_to_other_split: other.is_some() && count < due,
        })
    }

    /// When there are more, once these were made.
    fn after(&self, batch: &Batch) -> SourceStatus {
        match &self.pace {
            _ if self.splits.is_empty() => SourceStatus::Finished,
            _ if batch.split_is_over => SourceStatus::More,
            Some(pace) if !batch.is_full => SourceStatus::Wait(pace.until_next(Instant::now())),
            _ => SourceStatus::More,
        }
    }

    fn snapshot(&self) -> Vec<StoredSplit> {
        self.share.snapshot(self.splits.iter().map(|split| (split.index, split.step, split.left)))
    }

    fn restore(&mut self, splits: Vec<StoredSplit>) {
        let split = |(index, step, left)| Split::new(index, step, left);
        let left = self.share.restore(splits, |all: Vec<(u64, u64, u64)>| {
            let mine = part_of(all.into_iter().filter_map(split).collect(), self.share);
            mine.into_iter().map(|split| (split.index, split.step, split.left)).collect()
        });
        self.splits = left.into_iter().filter_map(split).collect();
    }
}

/// When records are due: record `n` at `since + n / rate`.
struct Pace {
    rate: f64,
    since: Instant,
    made: u64,
}

impl Pace {
    fn new(rate: f64, since: Instant) -> Self {
        Self { rate, since, made: 0 }
    }

    /// Number of records that should have been made by `now` and are not.
    fn due(&mut self, now: Instant) -> u64 {
        let wanted = (now.saturating_duration_since(self.since).as_secs_f64() * self.rate) as u64 + 1;
        let most = (LONGEST_BACKLOG.as_secs_f64() * self.rate).max(1.0) as u64;
        if wanted.saturating_sub(self.made) > most {
            (self.since, self.made) = (now.checked_sub(LONGEST_BACKLOG).unwrap_or(now), 0);
            return most;
        }
        wanted.saturating_sub(self.made)
    }

    /// Time until the next record is due.
    fn until_next(&self, now: Instant) -> Duration {
        let at = Duration::try_from_secs_f64(self.made as f64 / self.rate).unwrap_or(Duration::MAX);
        at.saturating_sub(now.saturating_duration_since(self.since))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pace_keeps_its_rate_and_forgets_a_long_backlog() {
        let start = Instant::now();
        let mut pace = Pace::new(100.0, start);
        let mut made = 0;
        for ms in 0..1000 {
            let due = pace.due(start + Duration::from_millis(ms));
            pace.made += due;
            made += due;
        }
        assert_eq!(made, 100);
        assert_eq!(pace.until_next(start + Duration::from_millis(995)), Duration::from_millis(5));
        assert_eq!(pace.due(start + Duration::from_secs(60)), 100);
        assert!(pace.due(start + Duration::from_secs(60)) <= 101);
    }

    fn poll(source: &mut impl Source<u64>, records: &mut Vec<u64>, max: usize) -> SourceStatus {
        let mut out = SourceOutput::new(max);
        let status = source.poll(&mut out).unwrap();
        records.append(out.records());
        status
    }

    fn generator(count: u64, subtask: u32, parallelism: u32) -> Generator<fn(u64) -> u64> {
        let settings = Settings { count: AtomicU64::new(count), rate: AtomicU64::new(0) };
        Generator::new(|index| index, &settings, Share { subtask, parallelism })
    }

    #[test]
    fn a_generator_goes_on_where_its_snapshot_was_taken() {
        let mut reader = generator(14, 1, 3);
        let mut out = Vec::new();
        assert_eq!(poll(&mut reader, &mut out, 2), SourceStatus::More);
        let snapshot = reader.snapshot(CheckpointId(1)).unwrap();
        assert_eq!(poll(&mut reader, &mut out, 100), SourceStatus::Finished);
        assert_eq!(out, [1, 4, 7, 10, 13]);
        assert!(reader.snapshot(CheckpointId(1)).unwrap().is_empty());
        let mut other = generator(14, 1, 3);
        // Splits of another subtask are not its own.
        other
            .open(
                &RuntimeContext::for_tests(),
                Some([snapshot, generator(14, 2, 3).snapshot(CheckpointId(1)).unwrap()].concat()),
            )
            .unwrap();
        out.clear();
        assert_eq!(poll(&mut other, &mut out, 100), SourceStatus::Finished);
        assert_eq!(out, [7, 10, 13]);
        // Nothing left is not everything again.
        other.open(&RuntimeContext::for_tests(), Some(Vec::new())).unwrap();
        assert_eq!(poll(&mut other, &mut out, 100), SourceStatus::Finished);
        assert_eq!(out.len(), 3);
    }

    /// Through any changes of the parallelism each index is made once, every subtask has work, and there are never many splits.
    #[test]
    fn what_is_left_is_divided_among_any_number_of_subtasks() {
        for (count, ends) in [(100_000, false), (u64::MAX, false), (4000, true)] {
            let (mut seen, mut snapshot) = (Vec::new(), Vec::new());
            for (round, parallelism) in [1, 3, 2, 5, 5, 4, 12, 1, 7].into_iter().enumerate() {
                let taken = std::mem::take(&mut snapshot);
                for subtask in 0..parallelism {
                    let mut reader = generator(count, subtask, parallelism);
                    if round > 0 {
                        reader.open(&RuntimeContext::for_tests(), Some(taken.clone())).unwrap();
                    }
                    assert!(
                        ends || !reader.numbers.splits.is_empty(),
                        "subtask {subtask} of {parallelism} has nothing"
                    );
                    assert!(reader.numbers.splits.len() <= 20, "{:?}", reader.numbers.splits);
                    // Some are faster than others, and where it ends one has ended already.
                    let polls = if ends && subtask == 0 && round > 1 { 1000 } else { 3 + subtask };
                    for _ in 0..polls {
                        poll(&mut reader, &mut seen, 20);
                    }
                    snapshot.extend(reader.snapshot(CheckpointId(1)).unwrap());
                }
            }
            if count < u64::MAX {
                let mut last = generator(count, 0, 1);
                last.open(&RuntimeContext::for_tests(), Some(snapshot)).unwrap();
                while poll(&mut last, &mut seen, 1000) == SourceStatus::More {}
                assert_eq!(seen.len() as u64, count);
            }
            let made = seen.len();
            seen.sort_unstable();
            seen.dedup();
            assert_eq!(seen.len(), made);
        }
    }

    #[test]
    fn indices_rise_when_a_subtask_takes_over_several_splits() {
        let (mut before, mut after, mut snapshot) = (Vec::new(), Vec::new(), Vec::new());
        for (subtask, records) in [(0, 5), (1, 9), (2, 60)] {
            let mut reader = generator(300, subtask, 3);
            poll(&mut reader, &mut before, records);
            snapshot.extend(reader.snapshot(CheckpointId(1)).unwrap());
        }
        let mut reader = generator(300, 0, 1);
        reader.open(&RuntimeContext::for_tests(), Some(snapshot)).unwrap();
        poll(&mut reader, &mut after, 20);
        assert_eq!(after.len(), 20);
        while poll(&mut reader, &mut after, 20) == SourceStatus::More {}
        assert_eq!(after, Vec::from_iter((0..300).filter(|index| !before.contains(index))));
    }

    #[test]
    fn the_rate_is_the_same_at_another_parallelism() {
        for parallelism in [1, 3, 8] {
            let settings = Settings { count: AtomicU64::new(10), rate: AtomicU64::new(90.0_f64.to_bits()) };
            let of = |subtask| Generator::new(|index: u64| index, &settings, Share { subtask, parallelism });
            let rate: f64 = (0..parallelism).filter_map(|subtask| Some(of(subtask).numbers.pace?.rate)).sum();
            assert!((rate - 90.0).abs() < 1e-9, "{rate}");
        }
    }
}
