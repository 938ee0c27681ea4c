//! Closures and process functions as operators.

use super::Operator;
use crate::{
    Collector, FunctionInitializationContext, FunctionSnapshotContext, Key, KeyContext, KeyState,
    KeyedCoProcessFunction, KeyedProcessFunction, ProcessFunction, RuntimeContext, Timer, UserError,
};

/// A closure as a process function without timers. Whether it writes to the state is not known: it counts as if it did.
#[derive(Clone)]
pub(crate) struct ByClosure<F>(pub(crate) F);

impl<K, T, S, U, E, F> KeyedProcessFunction<K, T, S, U> for ByClosure<F>
where
    K: Key,
    E: Into<UserError>,
    F: FnMut(&K, T, &mut S, &mut Collector<'_, U>) -> Result<(), E> + Send,
{
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: T,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        (self.0)(ctx.key(), record, &mut *state, out).map_err(Into::into)
    }
}

impl<T, U, E, F> ProcessFunction<T, U> for ByClosure<F>
where
    E: Into<UserError>,
    F: FnMut(T, &mut Collector<'_, U>) -> Result<(), E> + Send,
{
    #[inline(always)]
    fn process_element(&mut self, record: T, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        (self.0)(record, out).map_err(Into::into)
    }
}

impl<U, F: Send> Operator<U> for ByClosure<F> {}

/// A process function that handles no events of its subtask.
#[derive(Clone)]
pub(crate) struct Plain<F>(pub(crate) F);

impl<U, F: Send> Operator<U> for Plain<F> {}

impl<T, U, F: ProcessFunction<T, U>> ProcessFunction<T, U> for Plain<F> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.0.open(context)
    }

    fn initialize_state(&mut self, state: &FunctionInitializationContext) -> Result<(), UserError> {
        self.0.initialize_state(state)
    }

    #[inline(always)]
    fn process_element(&mut self, record: T, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        self.0.process_element(record, out)
    }

    fn snapshot_state(&mut self, state: &mut FunctionSnapshotContext) -> Result<(), UserError> {
        self.0.snapshot_state(state)
    }
}

impl<K: Key, T, S, U, F: KeyedProcessFunction<K, T, S, U>> KeyedProcessFunction<K, T, S, U> for Plain<F> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.0.open(context)
    }

    #[inline(always)]
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: T,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        self.0.process_element(ctx, record, state, out)
    }

    #[inline(always)]
    fn on_timer(
        &mut self,
        timer: Timer,
        ctx: &mut KeyContext<'_, K>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        self.0.on_timer(timer, ctx, state, out)
    }
}

impl<K: Key, A, B, S, U, F: KeyedCoProcessFunction<K, A, B, S, U>> KeyedCoProcessFunction<K, A, B, S, U> for Plain<F> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.0.open(context)
    }

    #[inline(always)]
    fn process_element1(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: A,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        self.0.process_element1(ctx, record, state, out)
    }

    #[inline(always)]
    fn process_element2(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: B,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        self.0.process_element2(ctx, record, state, out)
    }

    #[inline(always)]
    fn on_timer(
        &mut self,
        timer: Timer,
        ctx: &mut KeyContext<'_, K>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        self.0.on_timer(timer, ctx, state, out)
    }
}
