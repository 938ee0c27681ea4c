//! Results that come later.

use perennial_runtime::operators::{
    AsyncFunction, AsyncSettings, AsyncWait, ResultOrder, claim_requests, keyed_requests_state, requests_state,
};
use perennial_runtime::{KeySelector, StateContext, TaskError};
use perennial_types::Record;

use super::{DataStream, KeyedStream};
use crate::graph::code::erased;

impl<T: Record> DataStream<T> {
    /// Asks somebody outside the job about each record, many at a time, and gives the results in the order of the records. Flink's
    /// `AsyncDataStream.orderedWait`.
    ///
    /// The order also holds through a rescale. For that, each checkpoint waits for the outstanding results, unless the operator is
    /// chained to a Kafka source. [`KeyedStream::ordered_wait`] stores the waiting records in the checkpoint instead.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use perennial::prelude::*;
    /// # struct Database;
    /// # impl Database {
    /// #     fn connect() -> Result<Self, UserError> { Ok(Self) }
    /// #     fn name_of(&mut self, _id: u64) -> Result<String, UserError> { Ok(String::new()) }
    /// # }
    /// # fn names(ids: &DataStream<u64>) -> DataStream<String> {
    /// // Eight connections in each subtask.
    /// let names = Blocking::new(8, |_| {
    ///     let mut database = Database::connect()?;
    ///     Ok::<_, UserError>(move |id| Ok::<_, UserError>(vec![database.name_of(id)?]))
    /// });
    /// ids.ordered_wait(AsyncSettings::new(Duration::from_secs(5)).with_retries(3, Duration::from_millis(100)), names)
    /// # }
    /// ```
    pub fn ordered_wait<U, F>(&self, settings: AsyncSettings, function: F) -> DataStream<U>
    where
        U: Record,
        F: AsyncFunction<T, U> + Clone + Sync + 'static,
    {
        let results = self.async_wait((settings, ResultOrder::OrderedWithoutKeys), function, |_| Ok(()));
        results.keeping(vec![requests_state::<T>()])
    }

    /// As [`ordered_wait`](Self::ordered_wait), but a result goes on as soon as it is there. Results and watermarks do not overtake each other.
    /// Flink's `AsyncDataStream.unorderedWait`.
    pub fn unordered_wait<U, F>(&self, settings: AsyncSettings, function: F) -> DataStream<U>
    where
        U: Record,
        F: AsyncFunction<T, U> + Clone + Sync + 'static,
    {
        self.async_wait((settings, ResultOrder::Unordered), function, |_| Ok(())).keeping(vec![requests_state::<T>()])
    }

    /// `prepare` gets the restored state before the operator.
    fn async_wait<U, F>(
        &self,
        settings: (AsyncSettings, ResultOrder),
        function: F,
        prepare: impl Fn(&mut StateContext) -> Result<(), TaskError> + Send + Sync + 'static,
    ) -> DataStream<U>
    where
        U: Record,
        F: AsyncFunction<T, U> + Clone + Sync + 'static,
    {
        self.add_operator("async wait operator", move |context, outputs| {
            let function = context.opened(function.clone(), F::open)?;
            let (runtime, builder) = (context.runtime(), context.builder);
            let surroundings = (&runtime, builder.clock(), builder.hold());
            let mut state = context.state()?;
            prepare(&mut state)?;
            Ok(erased::<T>(AsyncWait::new(state, function, settings, surroundings, outputs.split()?.0)?))
        })
    }
}

impl<T: Record, S: KeySelector<T> + Clone + Sync> KeyedStream<T, S> {
    /// As [`DataStream::ordered_wait`], but no checkpoint waits for results: it stores the waiting records, which move with
    /// their keys in a rescale.
    pub fn ordered_wait<U, F>(&self, settings: AsyncSettings, function: F) -> DataStream<U>
    where
        U: Record,
        F: AsyncFunction<T, U> + Clone + Sync + 'static,
    {
        let selector = self.selector().clone();
        let claim = move |state: &mut StateContext| claim_requests::<T, S>(state, &selector);
        let results = self.stream().async_wait((settings, ResultOrder::Ordered), function, claim);
        results.keeping(vec![requests_state::<T>(), keyed_requests_state()])
    }
}
