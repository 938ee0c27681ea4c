//! Keeps the halves of an update together in front of a keyed sink, where a deletion may cascade to other tables.
//!
//! A retraction waits, and is dropped if a row with its key follows. Later changes wait behind it, because their order matters to unique
//! constraints. A checkpoint's barrier follows both halves of every update, so it releases everything, and the operator has no state.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use perennial::operator::{Operator, OperatorSetup};
use perennial::{CheckpointId, Collector, DataStream, ProcessFunction, Record, RuntimeContext, UserError};
use perennial_sql_expr::{Row, RowKey};

const TICK: Duration = Duration::from_millis(100);

/// How long a retraction waits if the sink shows rows before their checkpoint.
const RETRACTION_DELAY: Duration = Duration::from_secs(1);

/// Beyond this, the oldest changes are released.
const BYTES_MAX: usize = 16 << 20;

/// How long changes wait.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Buffering {
    /// The sink shows nothing before the checkpoint, so retractions may wait for it.
    pub(crate) is_transactional: bool,
    /// `sink.buffer-flush.*`: other changes wait too, up to so many and so long, and only the last of each key is written.
    pub(crate) compaction: Option<(usize, Duration)>,
}

/// `rows` must be partitioned by `key`.
pub(crate) fn build(rows: &DataStream<Row>, key: &[usize], buffering: Buffering) -> DataStream<Row> {
    let setup = OperatorSetup::new("UpsertBuffer").stateless().with_tick_interval(TICK);
    rows.transform(setup, UpsertBuffer { key: key.to_vec(), buffering, ..UpsertBuffer::default() })
}

#[derive(Clone, Default)]
struct UpsertBuffer {
    key: Vec<usize>,
    buffering: Buffering,
    /// Changes with the tick of their arrival. `None` if a later change of the key has replaced it.
    queue: VecDeque<Option<(Row, u64)>>,
    /// The position of each key's change, if a later one may replace it. Positions count from the first change ever.
    positions: HashMap<RowKey, u64>,
    released: u64,
    row_bytes: usize,
    /// Ticks are skipped while the sink blocks the task, so that time does not count: the other half may wait in a channel.
    ticks: u64,
}

impl UpsertBuffer {
    fn add(&mut self, row: Row, out: &mut Vec<Row>) {
        if self.queue.is_empty() && !row.kind.is_retraction() && self.buffering.compaction.is_none() {
            return out.push(row);
        }
        let position = self.released + self.queue.len() as u64;
        let key = RowKey::new(&row.values, &self.key);
        let earlier =
            if self.is_replaceable(&row) { self.positions.insert(key, position) } else { self.positions.remove(&key) };
        if let Some(earlier) = earlier
            && let Some((replaced, _)) = self.queue.get_mut((earlier - self.released) as usize).and_then(Option::take)
        {
            self.row_bytes -= replaced.heap_bytes();
        }
        self.row_bytes += row.heap_bytes();
        self.queue.push_back(Some((row, self.ticks)));
        self.release(out, Self::is_due);
    }

    /// An upsert may free a unique value that the next row takes, so it is only dropped on request.
    fn is_replaceable(&self, row: &Row) -> bool {
        row.kind.is_retraction() || self.buffering.compaction.is_some()
    }

    fn is_due(&self, row: &Row, arrived: u64) -> bool {
        let age = TICK.saturating_mul(u32::try_from(self.ticks - arrived).unwrap_or(u32::MAX));
        let (rows_max, delay) = self.buffering.compaction.unwrap_or_default();
        let bytes = self.row_bytes + self.queue.len() * size_of::<(Option<(Row, u64)>, RowKey, u64)>();
        match row.kind.is_retraction() {
            _ if bytes > BYTES_MAX => true,
            true => !self.buffering.is_transactional && age >= delay.max(RETRACTION_DELAY),
            false => age >= delay || self.positions.len() > rows_max,
        }
    }

    fn release(&mut self, out: &mut Vec<Row>, is_due: fn(&Self, &Row, u64) -> bool) {
        while self.queue.front().is_some_and(|first| first.as_ref().is_none_or(|(row, at)| is_due(self, row, *at))) {
            self.released += 1;
            if let Some((row, _)) = self.queue.pop_front().flatten() {
                if self.is_replaceable(&row) {
                    self.positions.remove(&RowKey::new(&row.values, &self.key));
                }
                self.row_bytes -= row.heap_bytes();
                out.push(row);
            }
        }
    }

    fn tick(&mut self, out: &mut Vec<Row>) {
        self.ticks += 1;
        self.release(out, Self::is_due);
    }
}

impl ProcessFunction<Row, Row> for UpsertBuffer {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        // Without checkpoints, no barrier would release a retraction.
        self.buffering.is_transactional &= context.task().checkpointing_interval().is_some();
        Ok(())
    }

    fn process_element(&mut self, row: Row, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.add(row, out.records());
        Ok(())
    }
}

impl Operator<Row> for UpsertBuffer {
    fn on_tick(&mut self, _: i64, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.tick(out.records());
        Ok(())
    }

    fn prepare_snapshot(&mut self, _: CheckpointId, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.finish(out)
    }

    fn finish(&mut self, out: &mut Collector<'_, Row>) -> Result<(), UserError> {
        self.release(out.records(), |_, _, _| true);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use perennial_sql_expr::{RowKind, Value};

    use super::*;

    /// `+1` adds the key 1, `-1` retracts it, `.` is a second, and `|` a barrier. The marks are repeated in the output.
    fn play(buffering: Buffering, events: &str) -> String {
        let mut buffer = UpsertBuffer { key: vec![0], buffering, ..UpsertBuffer::default() };
        let mut shown = Vec::new();
        for event in events.split(' ') {
            let mut out = Vec::new();
            match event.split_at(1) {
                (".", _) => (0..10).for_each(|_| buffer.tick(&mut out)),
                ("|", _) => buffer.release(&mut out, |_, _, _| true),
                (sign, key) => {
                    let kind = if sign == "+" { RowKind::Insert } else { RowKind::UpdateBefore };
                    buffer.add(Row::new(kind, vec![Value::Int(key.parse().unwrap())]), &mut out);
                }
            }
            let sign = |row: &Row| if row.kind.is_retraction() { '-' } else { '+' };
            shown.extend(out.iter().map(|row| format!("{}{}", sign(row), row.get(0).as_int().unwrap())));
            shown.extend((event.len() == 1).then(|| event.to_owned()));
        }
        shown.join(" ")
    }

    #[test]
    fn a_retraction_waits_for_a_row_with_its_key_and_keeps_its_place() {
        let plain = Buffering::default();
        let transactional = Buffering { is_transactional: true, ..plain };
        let compacting = Buffering { compaction: Some((2, Duration::from_secs(2))), ..plain };
        for (buffering, events, expected) in [
            (plain, "+1 -1 +1", "+1 +1"),
            (plain, "-1 -2 +2 +1", "+2 +1"),
            (plain, "-1 +2", ""),
            (plain, "-1 +2 . +1", "-1 +2 . +1"),
            (transactional, "-1 +2 . . +1", ". . +2 +1"),
            (transactional, "-1 +2 | +1", "-1 +2 | +1"),
            (transactional, "-3 +2 +1 -2 +2 |", "-3 +2 +1 +2 |"),
            (compacting, "+1 +1 . +2 -2 . .", ". +1 . -2 ."),
            (compacting, "+1 +2 +1 +3", "+2"),
        ] {
            assert_eq!(play(buffering, events), expected, "{events}");
        }
    }

    #[test]
    fn the_buffer_is_bounded() {
        let buffering = Buffering { is_transactional: true, compaction: None };
        let (mut buffer, mut out) = (UpsertBuffer { key: vec![0], buffering, ..UpsertBuffer::default() }, Vec::new());
        for key in 0..20 {
            buffer.add(Row::new(RowKind::Delete, vec![Value::Int(key), Value::Bytes(vec![0; 1 << 20])]), &mut out);
        }
        assert_eq!((out.len(), buffer.queue.len()), (5, 15));
    }
}
