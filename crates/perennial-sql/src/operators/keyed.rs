//! Runs keyed functions behind `dyn`, so that the engine's keyed operator is compiled once for each type of state.

use std::fmt::Display;
use std::sync::Arc;

use perennial::operator::Operator;
use perennial::{
    Collector, KeyContext, KeyState, KeyedCoProcessFunction, KeyedProcessFunction, Record, Timer, UserError,
};
use perennial_sql_expr::Row;

use super::window::TimeError;
use super::{Context, StateKey};
use crate::rejects::{LATE, Rejected, Rejector, Stage};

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
    /// For the rejects table.
    pub(super) rejected: &'a mut Vec<Rejected>,
    /// That of the input.
    rejector: &'a Rejector,
}

impl Call<'_, '_> {
    /// Reports a bad row of the input, which the caller drops. Fails without a rejects table.
    #[cold]
    pub(super) fn reject(&mut self, stage: Stage, row: &Row, cause: impl Display) -> Result<(), UserError> {
        self.rejected.push(self.rejector.at(stage).rejected(row, cause)?);
        Ok(())
    }

    /// Reports a late row, which the caller drops.
    pub(super) fn reject_late(&mut self, row: &Row) -> Result<(), UserError> {
        self.key.count_late_record();
        if self.has_rejects_table() { self.reject(Stage::Late, row, LATE) } else { Ok(()) }
    }

    pub(super) fn has_rejects_table(&self) -> bool {
        self.rejector.is_enabled()
    }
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
    rejectors: [Rejector; 2],
    /// Those of the current call.
    rejected: Vec<Rejected>,
}

impl<S> Keyed<S> {
    pub(super) fn new(function: impl RowFunction<S>) -> Self {
        Self { function: Arc::new(function), times: [None; 2], rejectors: Default::default(), rejected: Vec::new() }
    }

    /// For a function that reports bad or late rows. The operator has to be [connected](Context::rejecting) too.
    pub(super) fn rejecting(self, context: &Context<'_>) -> Self {
        Self { rejectors: [0, 1].map(|input| context.input_rejector(Stage::EventTime, input)), ..self }
    }

    /// Rejects a row whose event time in this column is null, which would otherwise be dropped as late.
    pub(super) fn requiring_time(mut self, side: Side, column: Option<usize>) -> Self {
        let [left, right] = &mut self.times;
        *side.pick(left, right) = column;
        self
    }

    #[inline]
    fn on_row(
        &mut self,
        side: Side,
        key: &mut KeyContext<'_, StateKey>,
        row: Row,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError>
    where
        S: 'static,
    {
        let Self { function, times: [left, right], rejectors: [of_left, of_right], rejected } = self;
        let mut call = Call { key, out: out.records(), side, rejected, rejector: side.pick(&*of_left, &*of_right) };
        // A deletion may have only its key.
        if side.pick(*left, *right).is_some_and(|column| row.get(column).is_null()) && !row.kind.is_retraction() {
            call.reject(Stage::EventTime, &row, TimeError::Null)?;
        } else {
            function.on_row(row, state, call)?;
        }
        self.emit_rejected(out);
        Ok(())
    }

    #[inline(always)]
    fn emit_rejected(&mut self, out: &mut Collector<'_, Row>) {
        if !self.rejected.is_empty() {
            self.rejected.drain(..).for_each(|rejected| rejected.emit(out));
        }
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
        self.on_row(Side::Left, key, row, state, out)
    }

    fn on_timer(
        &mut self,
        timer: Timer,
        key: &mut KeyContext<'_, StateKey>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, Row>,
    ) -> Result<(), UserError> {
        let Self { function, rejectors: [rejector, _], rejected, .. } = self;
        function.on_timer(timer, state, Call { key, out: out.records(), side: Side::Left, rejected, rejector })?;
        self.emit_rejected(out);
        Ok(())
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
        self.on_row(Side::Right, key, row, state, out)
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
