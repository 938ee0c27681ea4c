//! Keeps the changes that cannot reach the top away from a top-N over updates, whose sorted state is expensive to change.
//!
//! For each partition, the buffer remembers the sort keys of the best rows that it has passed on. While enough of those rows remain to
//! fill all ranks, a change behind them cannot alter the result. Such a change waits, and a waiting row cancels with its retraction.
//! No result is delayed or skipped. A checkpoint releases all changes, so the buffer has no state.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::time::Duration;

use foldhash::HashMap;
use perennial::operator::{Operator, OperatorSetup};
use perennial::{CheckpointId, Collector, DataStream, DecodeError, ProcessFunction, Record, UserError};
use perennial_sql_expr::{Row, RowKey, RowKind, SortField, SortKey};
use perennial_sql_planner::physical::{self, Join, JoinStrategy, TopN};

use crate::operators::Context;
use crate::operators::batch::origin;
use crate::operators::rows::StoredRow;

/// A change waits for at most two ticks, which limits the work that a checkpoint's barrier has to wait for.
const TICK: Duration = Duration::from_secs(1);

/// Beyond this, the oldest changes are released, and no further partition is buffered.
const BYTES_MAX: usize = if cfg!(test) { 3000 } else { 32 << 20 };

/// The best keys are a sorted vector, which is slow for more ranks.
const RANKS_MAX: usize = 1000;

/// A partition remembers twice as many keys as there are ranks, and this many more, so that retractions rarely leave too few.
const SPARE_KEYS: usize = if cfg!(test) { 1 } else { 16 };

/// Returns `rows` unless each retraction is sure to come from the same subtask as its row, and no state expires.
pub(super) fn build(rows: &DataStream<Row>, spec: &TopN, context: &Context<'_>) -> DataStream<Row> {
    use physical::Operator::{Aggregate, Deduplicate, Normalize};
    let is_keyed = context.inputs.first().is_some_and(|input| {
        matches!(
            origin(input, context.steps).operator,
            Aggregate(_)
                | Deduplicate(_)
                | Normalize(_)
                | physical::Operator::Join(Join { strategy: JoinStrategy::Regular, .. })
        )
    });
    let ranks = usize::try_from(spec.last).unwrap_or(usize::MAX);
    if !is_keyed
        || context.refreshes_state()
        || ranks > RANKS_MAX
        || spec.order.is_empty()
        || spec.later_wins
        || spec.window.is_some()
    {
        return rows.clone();
    }
    let buffer = TopNBuffer { keys: spec.partition.clone(), order: spec.order.clone(), ranks, ..TopNBuffer::default() };
    rows.transform(OperatorSetup::new("TopNBuffer").stateless().with_tick_interval(TICK), buffer)
        .uid(&format!("{}/buffer", context.step.uid))
}

#[derive(Clone, Default)]
struct TopNBuffer {
    keys: Vec<usize>,
    order: Vec<SortField>,
    /// The last rank.
    ranks: usize,
    partitions: HashMap<RowKey, Partition>,
    /// Of all partitions.
    bytes: usize,
}

#[derive(Clone, Default)]
struct Partition {
    /// The keys of rows that were passed on and not retracted, in order.
    best: Vec<SortKey>,
    /// Changes behind this key wait. While it is set, `best` has a key for each rank, and none behind it.
    threshold: Option<SortKey>,
    /// The waiting changes in their order of arrival, which breaks ties. `None` for a row that was retracted.
    queue: VecDeque<Option<StoredRow>>,
    /// The position of each waiting row by the hash of its bytes. Positions count from the partition's first change.
    positions: HashMap<u64, u64>,
    released: u64,
    /// The end of the queue at the last tick.
    due: u64,
    /// Of `best` and `queue`.
    heap_bytes: usize,
}

impl Partition {
    fn bytes(&self) -> usize {
        size_of::<(RowKey, Self)>()
            + self.best.len() * size_of::<SortKey>()
            + self.queue.len() * size_of::<Option<StoredRow>>()
            + self.positions.len() * size_of::<(u64, u64)>()
            + self.heap_bytes
    }

    fn end(&self) -> u64 {
        self.released + self.queue.len() as u64
    }

    fn hash(&self, row: &StoredRow) -> u64 {
        self.positions.hasher().hash_one(row.bytes())
    }

    fn add(&mut self, row: Row, key: SortKey, ranks: usize, out: &mut Vec<Row>) -> Result<(), DecodeError> {
        if self.threshold.as_ref().is_some_and(|threshold| key > *threshold) {
            self.hold(row);
            return Ok(());
        }
        if !row.kind.is_retraction() {
            self.remember(key, 2 * ranks + SPARE_KEYS);
        } else if let Ok(index) = self.best.binary_search(&key) {
            self.heap_bytes -= self.best.remove(index).heap_bytes();
            if self.best.len() < ranks {
                self.threshold = None;
                self.release_until(self.end(), out)?;
            }
        }
        out.push(row);
        Ok(())
    }

    fn remember(&mut self, key: SortKey, count: usize) {
        self.heap_bytes += key.heap_bytes();
        self.best.insert(self.best.partition_point(|other| *other <= key), key);
        if self.best.len() > count {
            self.heap_bytes -= self.best.pop().map_or(0, |worst| worst.heap_bytes());
            self.threshold = self.best.last().cloned();
        }
    }

    fn hold(&mut self, mut row: Row) {
        let is_retraction = std::mem::replace(&mut row.kind, RowKind::Insert).is_retraction();
        let mut stored = StoredRow::new(&row);
        let hash = self.hash(&stored);
        if !is_retraction {
            self.positions.insert(hash, self.end());
        } else if let Some(position) = self.positions.remove(&hash)
            && let Some(entry) = self.queue.get_mut((position - self.released) as usize)
            && entry.take_if(|waiting| waiting.bytes() == stored.bytes()).is_some()
        {
            self.heap_bytes -= stored.heap_bytes();
            return;
        } else {
            row.kind = RowKind::Delete;
            stored = StoredRow::new(&row);
        }
        self.heap_bytes += stored.heap_bytes();
        self.queue.push_back(Some(stored));
    }

    fn release_until(&mut self, end: u64, out: &mut Vec<Row>) -> Result<(), DecodeError> {
        while self.released < end
            && let Some(entry) = self.queue.pop_front()
        {
            if let Some(stored) = entry {
                let hash = self.hash(&stored);
                if self.positions.get(&hash) == Some(&self.released) {
                    self.positions.remove(&hash);
                }
                self.heap_bytes -= stored.heap_bytes();
                out.push(stored.row()?);
            }
            self.released += 1;
        }
        Ok(())
    }
}

impl TopNBuffer {
    fn add(&mut self, row: Row, out: &mut Vec<Row>) -> Result<(), DecodeError> {
        let key = RowKey::new(&row.values, &self.keys);
        let partition = match self.partitions.get_mut(&key) {
            Some(partition) => partition,
            None if self.bytes >= BYTES_MAX => {
                out.push(row);
                return Ok(());
            }
            None => {
                self.bytes += key.heap_bytes() + Partition::default().bytes();
                self.partitions.entry(key).or_default()
            }
        };
        let others = self.bytes - partition.bytes();
        let sort_key = SortKey::new(&row.values, &self.order);
        partition.add(row, sort_key, self.ranks, out)?;
        while others + partition.bytes() > BYTES_MAX && !partition.queue.is_empty() {
            partition.release_until(partition.released + 1, out)?;
        }
        if others + partition.bytes() > BYTES_MAX {
            *partition = Partition::default();
        }
        self.bytes = others + partition.bytes();
        Ok(())
    }

    /// Releases the changes of each partition up to a position, and forgets the partitions in which nothing waits then.
    fn release(&mut self, end: fn(&Partition) -> u64, out: &mut Vec<Row>) -> Result<(), DecodeError> {
        for partition in self.partitions.values_mut() {
            partition.release_until(end(partition), out)?;
            partition.due = partition.end();
        }
        self.partitions.retain(|_, partition| !partition.queue.is_empty());
        self.bytes = self.partitions.iter().map(|(key, partition)| key.heap_bytes() + partition.bytes()).sum();
        Ok(())
    }
}

impl ProcessFunction<Row, Row> for TopNBuffer {
    fn process_element(&mut self, row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        Ok(self.add(row, out.records())?)
    }
}

impl Operator<Row> for TopNBuffer {
    fn on_tick(&mut self, _: i64, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        Ok(self.release(|partition| partition.due, out.records())?)
    }

    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.finish(out)
    }

    fn finish(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        Ok(self.release(Partition::end, out.records())?)
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;
    use perennial_sql_expr::Value;
    use perennial_test_seeds::{seed_or, seeds};

    use super::*;
    use crate::operators::aggregate::model::{Query, retraction};
    use crate::operators::test_driver::{KEY, NUMBER, Table, apply, row, sorted};

    fn buffer(ranks: usize) -> TopNBuffer {
        TopNBuffer { keys: vec![KEY], order: vec![SortField::ascending(NUMBER)], ranks, ..TopNBuffer::default() }
    }

    /// The first rows of each partition. The sort is stable, so the order of arrival breaks ties.
    fn top(table: &Table, ranks: usize) -> Table {
        let mut rows = table.clone();
        rows.sort_by(|a, b| a[..=NUMBER].cmp(&b[..=NUMBER]));
        rows.chunk_by(|a, b| a[KEY] == b[KEY]).flat_map(|partition| partition.iter().take(ranks)).cloned().collect()
    }

    #[test]
    fn the_output_always_has_the_top_of_the_input() {
        for seed in seeds(40) {
            let mut rng = Rng::with_seed(seed);
            let (ranks, partitions, has_duplicates) = (rng.usize(..4), rng.i64(1..8), seed % 4 == 0);
            let (mut buffer, mut input, mut output) = (buffer(ranks), Table::new(), Table::new());
            for step in 0..400 {
                let old = rng.choice(input.iter()).filter(|_| rng.u8(..10) < if step % 200 < 120 { 3 } else { 7 });
                let change = old.map(|old| retraction(Row::insert(old.clone()))).unwrap_or_else(|| {
                    let mut new = row(rng.i64(0..partitions), rng.i64(0..20), if has_duplicates { 0 } else { step });
                    new.values.push(Value::String("x".repeat(seed as usize % 40).into()));
                    new
                });
                apply(&mut input, [change.clone()]);
                let mut out = Vec::new();
                buffer.add(change, &mut out).unwrap();
                if rng.u8(..50) == 0 {
                    buffer.release(|partition| partition.due, &mut out).unwrap();
                }
                apply(&mut output, out);
                assert_eq!(top(&output, ranks), top(&input, ranks), "seed {seed}, step {step}");
                assert!(buffer.bytes <= BYTES_MAX + Partition::default().bytes());
            }
            let mut out = Vec::new();
            buffer.release(Partition::end, &mut out).unwrap();
            apply(&mut output, out);
            assert_eq!((sorted(output), buffer.bytes), (sorted(input), 0), "seed {seed}");
        }
    }

    #[test]
    fn updates_behind_the_top_cancel_and_the_last_leaves_at_the_second_tick() {
        let (mut buffer, mut out) = (buffer(1), Vec::new());
        (0..4).chain([10]).for_each(|number| buffer.add(row(0, number, 0), &mut out).unwrap());
        out.clear();
        for number in 10..30 {
            buffer.add(retraction(row(0, number, 0)), &mut out).unwrap();
            buffer.add(row(0, number + 1, 0), &mut out).unwrap();
        }
        for expected in [vec![], vec![row(0, 30, 0)]] {
            buffer.release(|partition| partition.due, &mut out).unwrap();
            assert_eq!(out, expected);
        }
    }

    #[test]
    fn a_top_n_of_sums_is_current_after_each_row_and_through_restores() {
        let rng = &mut Rng::with_seed(seed_or(1));
        let mut query = Query::start("SELECT SUM(n) AS s, k FROM inserts GROUP BY k ORDER BY s, k LIMIT 2 OFFSET 1");
        let (mut sums, mut output) = (std::collections::BTreeMap::<i64, i64>::new(), Table::new());
        for _ in 0..400 {
            let (key, number) = (rng.i64(0..30), rng.i64(-9..10));
            *sums.entry(key).or_default() += number;
            apply(&mut output, query.send(row(key, number, 0)));
            let all = sorted(sums.iter().map(|(key, sum)| vec![Value::Int(*sum), Value::Int(*key)]).collect());
            assert_eq!(sorted(output.clone()), Vec::from_iter(all.into_iter().skip(1).take(2)));
            query.sometimes_restore(rng);
        }
    }
}
