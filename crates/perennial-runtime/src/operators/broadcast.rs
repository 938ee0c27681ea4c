//! A stream beside one that every subtask gets all of: rules, settings, small tables.

use std::marker::PhantomData;

use perennial_state::KeySelector;
use perennial_types::layout::{StateLayout, encoded};
use perennial_types::{Key, Record};

use super::collector::Collector;
use super::keyed_context::{KeyContext, KeyState};
use super::keyed_core::KeyedCore;
use super::keyed_timed::KeyedInput;
use super::lifecycle::{Operator, OperatorParts};
use super::outputs::Outputs;
use super::ttl::StateTtlConfig;
use crate::batch::push_in_parts;
use crate::head::TwoInputs;
use crate::timers::Timer;
use crate::{ChainEvent, RuntimeContext, StateContext, TaskError, UserError};

/// A function over a stream and a broadcast one. Flink's `BroadcastProcessFunction`.
///
/// `M` is the broadcast state, most often a map. Only records of the broadcast stream change it: every subtask gets all of
/// them, so that all have the same state if the function does with each what follows from it and the state alone, in whichever
/// order records of different producers come.
pub trait BroadcastProcessFunction<A, B, M, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics, reads options. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Takes a record of the stream.
    fn process_element(&mut self, record: A, broadcast: &M, out: &mut Collector<'_, U>) -> Result<(), UserError>;

    /// Takes a record of the broadcast stream.
    fn process_broadcast_element(
        &mut self,
        record: B,
        broadcast: &mut M,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError>;
}

/// A function over a keyed stream and a broadcast one, with state and timers per key. Flink's `KeyedBroadcastProcessFunction`.
///
/// For the broadcast state holds what [`BroadcastProcessFunction`] says.
pub trait KeyedBroadcastProcessFunction<K: Key, A, B, S, M, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics, reads options. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Takes a record of the keyed stream.
    fn process_element(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: A,
        state: &mut KeyState<'_, S>,
        broadcast: &M,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError>;

    /// Takes a record of the broadcast stream.
    fn process_broadcast_element(
        &mut self,
        record: B,
        broadcast: &mut M,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError>;

    /// A timer of the key has fired.
    fn on_timer(
        &mut self,
        timer: Timer,
        ctx: &mut KeyContext<'_, K>,
        state: &mut KeyState<'_, S>,
        broadcast: &M,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        let _ = (timer, ctx, state, broadcast, out);
        Ok(())
    }
}

/// Name of the state.
const BROADCAST: &str = "broadcast";

/// What operators beside a broadcast stream keep of it.
pub fn broadcast_state<M: Record>() -> StateLayout {
    StateLayout::plain::<M>(BROADCAST)
}

/// The broadcast state of a checkpoint, or one to begin with.
fn restore<M: Record + Default>(of: &mut StateContext) -> Result<M, TaskError> {
    match of.take_broadcast() {
        None => Ok(M::default()),
        Some(bytes) => of.decode(BROADCAST, &bytes),
    }
}

/// Adds the broadcast state to a snapshot.
fn snapshot<M: Record>(of: &StateContext, broadcast: &M, event: &mut ChainEvent<'_>) {
    if let ChainEvent::Snapshot(writer) = event {
        writer.broadcast(of, encoded(broadcast));
    }
}

/// Runs a [`BroadcastProcessFunction`].
pub struct BroadcastProcess<A, B, M, F, U> {
    of: StateContext,
    broadcast: M,
    function: F,
    outputs: Outputs<U>,
    inputs: PhantomData<fn(A, B)>,
}

impl<A, B, M, F, U> BroadcastProcess<A, B, M, F, U>
where
    M: Record + Default,
    F: BroadcastProcessFunction<A, B, M, U>,
{
    /// The operator with its restored state.
    pub fn new(parts: OperatorParts<U>, function: F) -> Result<Self, TaskError> {
        let OperatorParts { mut of, outputs, .. } = parts;
        Ok(Self { broadcast: restore(&mut of)?, of, function, outputs, inputs: PhantomData })
    }
}

impl<A, B, M, F, U> TwoInputs<A, B> for BroadcastProcess<A, B, M, F, U>
where
    M: Record + Default,
    F: BroadcastProcessFunction<A, B, M, U>,
    U: Send,
{
    fn push1(&mut self, batch: &mut Vec<A>) -> Result<(), TaskError> {
        let Self { broadcast, function, outputs, .. } = self;
        outputs.call_each(batch, |record, out| function.process_element(record, broadcast, out))
    }

    fn push2(&mut self, batch: &mut Vec<B>) -> Result<(), TaskError> {
        let Self { broadcast, function, outputs, .. } = self;
        outputs.call_each(batch, |record, out| function.process_broadcast_element(record, broadcast, out))
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        snapshot(&self.of, &self.broadcast, event);
        self.outputs.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.outputs.finish()
    }
}

/// Broadcast functions handle no events of their subtask.
struct NoEvents;

impl<U> Operator<U> for NoEvents {}

/// Runs a [`KeyedBroadcastProcessFunction`].
pub struct KeyedBroadcastProcess<A, B, Sel: KeySelector<A>, S, M, F, U> {
    core: KeyedCore<Sel::Key, S, U>,
    input: KeyedInput<A, Sel>,
    broadcast: M,
    function: F,
    second: PhantomData<fn(B)>,
}

impl<A, B, Sel, S, M, F, U> KeyedBroadcastProcess<A, B, Sel, S, M, F, U>
where
    Sel: KeySelector<A>,
    S: Record + Default,
    M: Record + Default,
    F: KeyedBroadcastProcessFunction<Sel::Key, A, B, S, M, U>,
{
    /// The operator with its restored state.
    pub fn new(
        mut parts: OperatorParts<U>,
        ttl: Option<StateTtlConfig>,
        input: KeyedInput<A, Sel>,
        function: F,
    ) -> Result<Self, TaskError> {
        let broadcast = restore(&mut parts.of)?;
        let core = KeyedCore::new(parts, ttl)?;
        Ok(Self { core, input, broadcast, function, second: PhantomData })
    }
}

impl<A, B, Sel, S, M, F, U> TwoInputs<A, B> for KeyedBroadcastProcess<A, B, Sel, S, M, F, U>
where
    A: Record,
    Sel: KeySelector<A>,
    S: Record + Default,
    M: Record + Default,
    F: KeyedBroadcastProcessFunction<Sel::Key, A, B, S, M, U>,
    U: Send,
{
    fn push1(&mut self, batch: &mut Vec<A>) -> Result<(), TaskError> {
        if batch.len() > self.core.batch_max() {
            return push_in_parts(batch, self.core.batch_max(), &mut |part| self.push1(part));
        }
        let Self { core, input, broadcast, function, .. } = self;
        core.begin(batch, input.selector())?;
        input.each(batch, |record, selector, timestamp, _| {
            core.record(record, selector, timestamp, |ctx, record, state, out| {
                function.process_element(ctx, record, state, broadcast, out)
            })
        })?;
        core.end()
    }

    fn push2(&mut self, batch: &mut Vec<B>) -> Result<(), TaskError> {
        let Self { core, broadcast, function, .. } = self;
        core.outputs().call_each(batch, |record, out| function.process_broadcast_element(record, broadcast, out))?;
        core.end()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        let Self { core, broadcast, function, .. } = self;
        snapshot(core.of(), broadcast, event);
        core.control(event, &mut NoEvents, |_, timer, ctx, state, out| {
            function.on_timer(timer, ctx, state, broadcast, out)
        })
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.core.finish(&mut NoEvents)
    }
}
