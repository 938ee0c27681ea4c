//! Runs keyed functions behind `dyn`, so that the engine's keyed operator is compiled once for each type of state.

use std::sync::Arc;

use perennial::operator::Operator;
use perennial::{
    Collector, KeyContext, KeyState, KeyedCoProcessFunction, KeyedProcessFunction, Record, SuppressRestarts, Timer,
    UserError,
};
use perennial_sql_expr::Row;

use super::StateKey;
use super::window::TimeError;

/// The rows that one call emits or changes before it leaves the rest to a timer. Both stay in memory until the call returns, and
/// the task observes backpressure only between calls.
pub(super) const ROWS_PER_CALL: usize = if cfg!(test) { 3 } else { 256 };

/// An input of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Record)]
pub(super) enum Side {
    Left,
    Right,
}

impl Side {
    pub(super) fn pick<T>(self, left: T, right: T) -> T {
        if self == Self::Left { left } else { right }
    }

    pub(super) fn other(self) -> Self {
        self.pick(Self::Right, Self::Left)
    }
}

/// The timers of the current key, and the output.
pub(super) struct Call<'a, 'b> {
    pub(super) key: &'a mut KeyContext<'b, StateKey>,
    pub(super) out: &'a mut Vec<Row>,
    /// The input that the row comes from. A single input is the left one.
    pub(super) side: Side,
}

/// A function over rows, with an `S` for each key.
pub(super) trait RowFunction<S>: Send + Sync + 'static {
    fn on_row(&self, row: Row, state: &mut KeyState<'_, S>, call: Call<'_, '_>) -> Result<(), UserError>;

    fn on_timer(&self, _: Timer, _: &mut KeyState<'_, S>, _: Call<'_, '_>) -> Result<(), UserError> {
        Ok(())
    }

    /// Prefetches the heap memory that most rows need of their key's state.
    fn state_prefetcher(&self) -> Option<fn(&S)> {
        None
    }

    /// Whether the watermark decides which rows are late, so that it must survive a restore.
    fn uses_event_time(&self) -> bool {
        false
    }

    /// By how many milliseconds the output's watermark trails that of the input.
    fn watermark_delay(&self) -> i64 {
        0
    }
}

/// A [`RowFunction`] as an operator with one or two inputs.
#[derive(Clone)]
pub(super) struct Keyed<S> {
    function: Arc<dyn RowFunction<S>>,
    /// For each input, the column of an event time that must not be null.
    times: [Option<usize>; 2],
}

impl<S> Keyed<S> {
    pub(super) fn new(function: impl RowFunction<S>) -> Self {
        Self { function: Arc::new(function), times: [None; 2] }
    }

    /// Fails at a row whose event time in this column is null, which would otherwise be dropped as late.
    pub(super) fn requiring_time(mut self, side: Side, column: Option<usize>) -> Self {
        let [left, right] = &mut self.times;
        *side.pick(left, right) = column;
        self
    }

    #[inline]
    fn on_row(&self, row: Row, state: &mut KeyState<'_, S>, call: Call<'_, '_>) -> Result<(), UserError>
    where
        S: 'static,
    {
        let [left, right] = self.times;
        // A deletion may have only its key.
        if call.side.pick(left, right).is_some_and(|column| row.get(column).is_null()) && !row.kind.is_retraction() {
            return Err(SuppressRestarts::new(TimeError::Null).into());
        }
        self.function.on_row(row, state, call)
    }
}

impl<S: 'static> Operator<Row> for Keyed<S> {
    fn on_watermark(&mut self, watermark: i64, _: &mut Collector<'_, Row>) -> Result<i64, UserError> {
        Ok(watermark.saturating_sub(self.function.watermark_delay()))
    }

    fn checkpoints_watermark(&self) -> bool {
        self.function.uses_event_time()
    }
}

impl<S: 'static> KeyedProcessFunction<StateKey, Row, S, Row> for Keyed<S> {
    fn process_element(
        &mut self,
        key: &mut KeyContext<'_, StateKey>,
        row: Row,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        self.on_row(row, state, Call { key, out: out.records(), side: Side::Left })
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        key: &mut KeyContext<'_, StateKey>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        self.function.on_timer(timer, state, Call { key, out: out.records(), side: Side::Left })
    }

    fn state_prefetcher(&self) -> Option<fn(&S)> {
        self.function.state_prefetcher()
    }
}

impl<S: 'static> KeyedCoProcessFunction<StateKey, Row, Row, S, Row> for Keyed<S> {
    fn process_element1(
        &mut self,
        key: &mut KeyContext<'_, StateKey>,
        row: Row,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        self.process_element(key, row, state, out)
    }

    fn process_element2(
        &mut self,
        key: &mut KeyContext<'_, StateKey>,
        row: Row,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        self.on_row(row, state, Call { key, out: out.records(), side: Side::Right })
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        key: &mut KeyContext<'_, StateKey>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        KeyedProcessFunction::on_timer(self, timer, key, state, out)
    }

    fn state_prefetcher(&self) -> Option<fn(&S)> {
        self.function.state_prefetcher()
    }
}
