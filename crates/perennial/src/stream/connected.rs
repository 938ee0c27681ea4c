//! Two streams of different types that one operator reads.

use std::any::type_name;
use std::marker::PhantomData;
use std::sync::Arc;

use perennial_runtime::operators::{
    CoProcess, CoProcessFunction, Collector, KeyContext, KeyState, KeyedCoProcess, KeyedCoProcessFunction, KeyedInput,
    OperatorParts, Outputs,
};
use perennial_runtime::{KeySelector, TaskError, TwoInputHead, TwoInputs, UserError};
use perennial_types::{Key, Record};

use super::{DataStream, KeyedStream, Port};
use crate::JobError;
use crate::graph::NodeKind;
use crate::graph::code::{NodeCode, NodeOutputs, OperatorContext, Records};
use crate::operator::{Operator, OperatorSetup, Plain};

/// Adds an operator that reads two streams.
pub(crate) fn two_inputs<A: Record, B: Record, U: Record, O: TwoInputs<A, B> + 'static>(
    (first, second): (&DataStream<A>, &DataStream<B>),
    name: &str,
    build: impl Fn(&OperatorContext<'_>, NodeOutputs) -> Result<O, TaskError> + Send + Sync + 'static,
) -> DataStream<U> {
    let env = first.environment();
    if !second.environment().is_same(env) {
        let problem = "two connected streams belong to different environments";
        env.fail(JobError::job(problem, "create all streams of a job in one environment"));
    }
    let first_edges = first.ports().len();
    let code = NodeCode::Head(Arc::new(move |context, outputs| {
        Ok(Box::new(TwoInputHead::new(first_edges, build(context, outputs)?)))
    }));
    let output = Some((type_name::<U>(), Records::<U>::code()));
    let node = env.add_node(NodeKind::Operator, name, code, type_name::<(A, B)>(), output);
    // In this order: the operator tells its inputs apart by it.
    env.connect(first.ports(), node);
    env.connect(second.ports(), node);
    DataStream::new(env.clone(), vec![Port::main(node)])
}

/// Two streams of any types that one operator reads. Flink's `ConnectedStreams`.
///
/// Their records come in no order among each other; event time is how far both are.
pub struct ConnectedStreams<A, B> {
    first: DataStream<A>,
    second: DataStream<B>,
}

impl<A: Record> DataStream<A> {
    /// Puts this stream beside another one, for an operator that reads both.
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// # fn both(names: &DataStream<String>, numbers: &DataStream<u64>) -> DataStream<String> {
    /// names.connect(numbers).map(|name| name, |number| format!("number {number}"))
    /// # }
    /// ```
    pub fn connect<B: Record>(&self, other: &DataStream<B>) -> ConnectedStreams<A, B> {
        ConnectedStreams { first: self.clone(), second: other.clone() }
    }
}

impl<A: Record, B: Record> ConnectedStreams<A, B> {
    /// Applies one function to the records of the first stream and another one to those of the second.
    pub fn map<U, F, G>(&self, first: F, second: G) -> DataStream<U>
    where
        U: Record,
        F: FnMut(A) -> U + Clone + Send + Sync + 'static,
        G: FnMut(B) -> U + Clone + Send + Sync + 'static,
    {
        let (mut first, mut second) = (first, second);
        let first = move |record: A, out: &mut Collector<'_, U>| out.collect(first(record));
        self.process_named(
            "Co-Map",
            Both(first, move |record: B, out: &mut Collector<'_, U>| out.collect(second(record))),
        )
    }

    /// Makes any number of records of each, with one function for either stream.
    pub fn flat_map<U, F, G>(&self, first: F, second: G) -> DataStream<U>
    where
        U: Record,
        F: FnMut(A, &mut Collector<'_, U>) + Clone + Send + Sync + 'static,
        G: FnMut(B, &mut Collector<'_, U>) + Clone + Send + Sync + 'static,
    {
        self.process_named("Co-Flat Map", Both(first, second))
    }

    /// Does anything with the records of both streams. The function is cloned for every subtask; what it holds is not in
    /// checkpoints.
    pub fn process_with<U, F>(&self, function: F) -> DataStream<U>
    where
        U: Record,
        F: CoProcessFunction<A, B, U> + Clone + Sync + 'static,
    {
        self.process_named("Co-Process", function)
    }

    fn process_named<U, F>(&self, name: &str, function: F) -> DataStream<U>
    where
        U: Record,
        F: CoProcessFunction<A, B, U> + Clone + Sync + 'static,
    {
        two_inputs((&self.first, &self.second), name, move |context, outputs| {
            let (next, sides) = outputs.split()?;
            Ok(CoProcess::new(context.opened(function.clone(), F::open)?, Outputs::new(context.name, next, sides)))
        })
    }
}

/// One function for either stream.
#[derive(Clone)]
struct Both<F, G>(F, G);

impl<A, B, U, F, G> CoProcessFunction<A, B, U> for Both<F, G>
where
    F: FnMut(A, &mut Collector<'_, U>) + Send,
    G: FnMut(B, &mut Collector<'_, U>) + Send,
{
    fn process_element1(&mut self, record: A, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        self.0(record, out);
        Ok(())
    }

    fn process_element2(&mut self, record: B, out: &mut Collector<'_, U>) -> Result<(), UserError> {
        self.1(record, out);
        Ok(())
    }
}

/// Whether the functions write to the state is not known: it counts as if they did.
impl<K, A, B, S, U, E, F, G> KeyedCoProcessFunction<K, A, B, S, U> for Both<F, G>
where
    K: Key,
    E: Into<UserError>,
    F: FnMut(&K, A, &mut S, &mut Collector<'_, U>) -> Result<(), E> + Send,
    G: FnMut(&K, B, &mut S, &mut Collector<'_, U>) -> Result<(), E> + Send,
{
    fn process_element1(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: A,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        (self.0)(ctx.key(), record, &mut *state, out).map_err(Into::into)
    }

    fn process_element2(
        &mut self,
        ctx: &mut KeyContext<'_, K>,
        record: B,
        state: &mut KeyState<'_, S>,
        out: &mut Collector<'_, U>,
    ) -> Result<(), UserError> {
        (self.1)(ctx.key(), record, &mut *state, out).map_err(Into::into)
    }
}

/// Two streams whose records come to the subtask that owns their key, and share its state. Flink's `ConnectedStreams` of two
/// keyed streams.
pub struct KeyedConnectedStreams<A, SelA, B, SelB> {
    first: KeyedStream<A, SelA>,
    second: KeyedStream<B, SelB>,
    records: PhantomData<fn() -> (A, B)>,
}

impl<A: Record, SelA: KeySelector<A> + Clone + Sync> KeyedStream<A, SelA> {
    /// Puts this stream beside another one with keys of the same type, for an operator that reads both. How long state lives is
    /// what was said of this one.
    pub fn connect<B, SelB>(&self, other: &KeyedStream<B, SelB>) -> KeyedConnectedStreams<A, SelA, B, SelB>
    where
        B: Record,
        SelB: KeySelector<B, Key = SelA::Key> + Clone + Sync,
    {
        KeyedConnectedStreams { first: self.clone(), second: other.clone(), records: PhantomData }
    }
}

impl<A, SelA, B, SelB> KeyedConnectedStreams<A, SelA, B, SelB>
where
    A: Record,
    SelA: KeySelector<A> + Clone + Sync,
    B: Record,
    SelB: KeySelector<B, Key = SelA::Key> + Clone + Sync,
{
    /// Does anything with the records of both streams and the state of their key, which both share: one function for either stream.
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// # fn job(users: &DataStream<(u32, String)>, clicks: &DataStream<(u32, String)>) -> DataStream<(String, String)> {
    /// // Names the clicks of users whose names have come before them.
    /// users.key_by(|user| user.0).connect(&clicks.key_by(|click| click.0)).process(
    ///     |_, (_, name), known: &mut ValueState<String>, _| {
    ///         known.update(name);
    ///         Ok::<_, UserError>(())
    ///     },
    ///     |_, (_, page), known, out| {
    ///         out.extend(known.value().map(|name| (name.clone(), page)));
    ///         Ok(())
    ///     },
    /// )
    /// # }
    /// ```
    pub fn process<S, U, E, F, G>(&self, first: F, second: G) -> DataStream<U>
    where
        S: Record + Default,
        U: Record,
        E: Into<UserError> + 'static,
        F: FnMut(&SelA::Key, A, &mut S, &mut Collector<'_, U>) -> Result<(), E> + Clone + Send + Sync + 'static,
        G: FnMut(&SelA::Key, B, &mut S, &mut Collector<'_, U>) -> Result<(), E> + Clone + Send + Sync + 'static,
    {
        self.process_with(Both(first, second))
    }

    /// Does anything with the records of both streams, the state of their key, which both share, and its timers.
    ///
    /// ```
    /// # use perennial::prelude::*;
    /// /// Names the clicks of users whose names have come before them.
    /// #[derive(Clone)]
    /// struct Named;
    ///
    /// impl KeyedCoProcessFunction<u32, (u32, String), (u32, String), ValueState<String>, (String, String)> for Named {
    ///     fn process_element1(
    ///         &mut self,
    ///         _: &mut KeyContext<'_, u32>,
    ///         (_, name): (u32, String),
    ///         state: &mut KeyState<'_, ValueState<String>>,
    ///         _: &mut Collector<'_, (String, String)>,
    ///     ) -> Result<(), UserError> {
    ///         state.update(name);
    ///         Ok(())
    ///     }
    ///
    ///     fn process_element2(
    ///         &mut self,
    ///         _: &mut KeyContext<'_, u32>,
    ///         (_, page): (u32, String),
    ///         state: &mut KeyState<'_, ValueState<String>>,
    ///         out: &mut Collector<'_, (String, String)>,
    ///     ) -> Result<(), UserError> {
    ///         out.extend(state.value().map(|name| (name.clone(), page)));
    ///         Ok(())
    ///     }
    /// }
    ///
    /// # fn job(users: &DataStream<(u32, String)>, clicks: &DataStream<(u32, String)>) -> DataStream<(String, String)> {
    /// users.key_by(|user| user.0).connect(&clicks.key_by(|click| click.0)).process_with(Named)
    /// # }
    /// ```
    pub fn process_with<S, U, F>(&self, function: F) -> DataStream<U>
    where
        S: Record + Default,
        U: Record,
        F: KeyedCoProcessFunction<SelA::Key, A, B, S, U> + Clone + Sync + 'static,
    {
        self.transform(OperatorSetup::new("Keyed Co-Process"), Plain(function))
    }

    /// Adds a [custom operator](crate::operator) with two inputs, keyed state and timers. It is cloned for every subtask.
    pub fn transform<S, U, O>(&self, setup: OperatorSetup, operator: O) -> DataStream<U>
    where
        S: Record + Default,
        U: Record,
        O: KeyedCoProcessFunction<SelA::Key, A, B, S, U> + Operator<U> + Clone + Sync + 'static,
    {
        let first = self.first.clone_parts();
        let second = self.second.clone_parts();
        let ttl = self.first.ttl();
        let states = setup.keyed_states::<SelA::Key, S>(self.first.stream().environment());
        let processed =
            two_inputs((self.first.stream(), self.second.stream()), &setup.name, move |context, outputs| {
                let parts = OperatorParts { tick_interval: setup.tick_interval, ..context.parts(outputs)? };
                let first = KeyedInput::new(first.0.clone(), first.1.clone());
                let second = KeyedInput::new(second.0.clone(), second.1.clone());
                KeyedCoProcess::new(parts, ttl, first, second, context.opened(operator.clone(), O::open)?)
            });
        processed.keeping(states)
    }
}
