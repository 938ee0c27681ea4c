//! Functions over keyed state that have timers: of one stream, and of two.

use std::sync::Arc;

use perennial_state::KeySelector;
use perennial_types::{Key, Record};

use super::collector::Collector;
use super::keyed_context::{KeyContext, KeyState};
use super::keyed_core::KeyedCore;
use super::lifecycle::{Operator, OperatorParts};
use super::ttl::StateTtlConfig;
use crate::batch::push_in_parts;
use crate::head::TwoInputs;
use crate::timers::Timer;
use crate::{ChainEvent, Output, RuntimeContext, TaskError, Timestamps, UserError};

/// A function over the records of a keyed stream, with state and timers per key. Flink's `KeyedProcessFunction`.
///
/// One instance serves all keys of a subtask: what belongs to a key is in its state `S`, which is in checkpoints; fields of the
/// function are not. An error fails the task with its text.
pub trait KeyedProcessFunction<K: Key, T, S, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics, reads options. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Takes a record.
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: T,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError>;

    /// A timer of the key has fired.
    fn on_timer(
        &mut self,
        timer: Timer,
        ctx: &mut KeyContext<'_, K>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        let _ = (timer, ctx, state, out);
        Ok(())
    }

    /// A function that prefetches the heap memory of a key's state shortly before its record. It must not read pages.
    #[doc(hidden)]
    fn state_prefetcher(&self) -> Option<fn(&S)> {
        None
    }

    /// Asked after each batch. With a predicate, the operator scans all its keys, and registers a processing-time timer at 0 for each
    /// state that matches. The predicate must not read pages.
    #[doc(hidden)]
    fn take_key_scan(&mut self) -> Option<StatePredicate<S>> {
        None
    }
}

type StatePredicate<S> = Box<dyn Fn(&S) -> bool>;

/// A function over two streams keyed alike, with one state per key that both share. Flink's `KeyedCoProcessFunction`.
pub trait KeyedCoProcessFunction<K: Key, A, B, S, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics, reads options. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Takes a record of the first stream.
    fn process_element1(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: A,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError>;

    /// Takes a record of the second stream.
    fn process_element2(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: B,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError>;

    /// A timer of the key has fired.
    fn on_timer(
        &mut self,
        timer: Timer,
        ctx: &mut KeyContext<'_, K>,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        let _ = (timer, ctx, state, out);
        Ok(())
    }

    /// A function that prefetches the heap memory of a key's state shortly before its record. It must not read pages.
    #[doc(hidden)]
    fn state_prefetcher(&self) -> Option<fn(&S)> {
        None
    }
}

/// How an operator reads one of its inputs: where the keys lie, and the timestamps if anybody knows.
pub struct KeyedInput<T, Sel> {
    selector: Sel,
    timestamps: Option<Arc<dyn Timestamps<T>>>,
    /// Of the batch at hand.
    times: Vec<i64>,
}

impl<T, Sel> KeyedInput<T, Sel> {
    /// An input whose keys `selector` finds.
    pub fn new(selector: Sel, timestamps: Option<Arc<dyn Timestamps<T>>>) -> Self {
        Self { selector, timestamps, times: Vec::new() }
    }

    pub(super) fn selector(&self) -> &Sel {
        &self.selector
    }

    /// Calls a function with each record of a batch, the key selector, the timestamp and the rest of the batch.
    #[inline(always)]
    pub(super) fn each(
        &mut self,
        batch: &mut Vec<T>,
        mut call: impl FnMut(T, &Sel, Option<i64>, &[T]) -> Result<(), TaskError>,
    ) -> Result<(), TaskError> {
        self.times.clear();
        if let Some(timestamps) = &self.timestamps {
            timestamps.timestamps(batch, &mut self.times);
        }
        let mut times = self.times.iter().copied();
        let mut records = batch.drain(..);
        while let Some(record) = records.next() {
            call(record, &self.selector, times.next(), records.as_slice())?;
        }
        Ok(())
    }
}

/// Runs a [`KeyedProcessFunction`].
pub struct KeyedProcess<T, Sel: KeySelector<T>, S, F, U> {
    core: KeyedCore<Sel::Key, S, U>,
    input: KeyedInput<T, Sel>,
    function: F,
}

impl<T, Sel, S, F, U> KeyedProcess<T, Sel, S, F, U>
where
    Sel: KeySelector<T>,
    S: Record + Default,
    F: KeyedProcessFunction<Sel::Key, T, S, U>,
{
    /// The operator with its restored state.
    pub fn new(
        parts: OperatorParts<U>,
        ttl: Option<StateTtlConfig>,
        input: KeyedInput<T, Sel>,
        function: F,
    ) -> Result<Self, TaskError> {
        Ok(Self { core: KeyedCore::new(parts, ttl)?, input, function })
    }
}

impl<T, Sel, S, F, U> Output<T> for KeyedProcess<T, Sel, S, F, U>
where
    T: Record,
    Sel: KeySelector<T>,
    S: Record + Default,
    F: KeyedProcessFunction<Sel::Key, T, S, U> + Operator<U>,
    U: Send,
{
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if batch.len() > self.core.batch_max() {
            return push_in_parts(batch, self.core.batch_max(), &mut |part| self.push(part));
        }
        let Self { core, input, function } = self;
        core.begin(batch, input.selector())?;
        let prefetcher = function.state_prefetcher();
        input.each(batch, |record, selector, timestamp, rest| {
            core.prefetch(rest, selector, prefetcher);
            core.record(record, selector, timestamp, |ctx, record, state, out| {
                function.process_element(ctx, record, state, out)
            })
        })?;
        core.end()?;
        function.take_key_scan().map_or(Ok(()), |is_selected| core.schedule_keys(&is_selected))
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.core.control(event, &mut self.function, F::on_timer)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.core.finish(&mut self.function)
    }
}

/// Runs a [`KeyedCoProcessFunction`].
pub struct KeyedCoProcess<A, B, SelA: KeySelector<A>, SelB, S, F, U> {
    core: KeyedCore<SelA::Key, S, U>,
    first: KeyedInput<A, SelA>,
    second: KeyedInput<B, SelB>,
    function: F,
}

impl<A, B, SelA, SelB, S, F, U> KeyedCoProcess<A, B, SelA, SelB, S, F, U>
where
    SelA: KeySelector<A>,
    S: Record + Default,
{
    /// The operator with its restored state.
    pub fn new(
        parts: OperatorParts<U>,
        ttl: Option<StateTtlConfig>,
        first: KeyedInput<A, SelA>,
        second: KeyedInput<B, SelB>,
        function: F,
    ) -> Result<Self, TaskError> {
        Ok(Self { core: KeyedCore::new(parts, ttl)?, first, second, function })
    }
}

impl<A, B, SelA, SelB, S, F, U> TwoInputs<A, B> for KeyedCoProcess<A, B, SelA, SelB, S, F, U>
where
    A: Record,
    B: Record,
    SelA: KeySelector<A>,
    SelB: KeySelector<B, Key = SelA::Key>,
    S: Record + Default,
    F: KeyedCoProcessFunction<SelA::Key, A, B, S, U> + Operator<U>,
    U: Send,
{
    fn push1(&mut self, batch: &mut Vec<A>) -> Result<(), TaskError> {
        if batch.len() > self.core.batch_max() {
            return push_in_parts(batch, self.core.batch_max(), &mut |part| self.push1(part));
        }
        let Self { core, first, function, .. } = self;
        core.begin(batch, first.selector())?;
        let prefetcher = function.state_prefetcher();
        first.each(batch, |record, selector, timestamp, rest| {
            core.prefetch(rest, selector, prefetcher);
            core.record(record, selector, timestamp, |ctx, record, state, out| {
                function.process_element1(ctx, record, state, out)
            })
        })?;
        core.end()
    }

    fn push2(&mut self, batch: &mut Vec<B>) -> Result<(), TaskError> {
        if batch.len() > self.core.batch_max() {
            return push_in_parts(batch, self.core.batch_max(), &mut |part| self.push2(part));
        }
        let Self { core, second, function, .. } = self;
        core.begin(batch, second.selector())?;
        let prefetcher = function.state_prefetcher();
        second.each(batch, |record, selector, timestamp, rest| {
            core.prefetch(rest, selector, prefetcher);
            core.record(record, selector, timestamp, |ctx, record, state, out| {
                function.process_element2(ctx, record, state, out)
            })
        })?;
        core.end()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.core.control(event, &mut self.function, F::on_timer)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.core.finish(&mut self.function)
    }
}

#[cfg(test)]
mod tests;
