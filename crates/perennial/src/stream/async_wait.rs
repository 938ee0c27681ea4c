//! Results that come later.

use perennial_runtime::operators::{AsyncFunction, AsyncSettings, AsyncWait, ResultOrder, requests_state};
use perennial_types::Record;

use super::DataStream;
use crate::graph::code::erased;

impl<T: Record> DataStream<T> {
    /// Asks somebody outside the job about each record, many at a time, and gives the results in the order of the records. Flink's
    /// `AsyncDataStream.orderedWait`.
    ///
    /// Records that wait for their results are in checkpoints, and are asked for again after a failure.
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
        self.async_wait((settings, ResultOrder::Ordered), function)
    }

    /// As [`ordered_wait`](Self::ordered_wait), but a result goes on as soon as it is there. Results and watermarks do not overtake each other.
    /// Flink's `AsyncDataStream.unorderedWait`.
    pub fn unordered_wait<U, F>(&self, settings: AsyncSettings, function: F) -> DataStream<U>
    where
        U: Record,
        F: AsyncFunction<T, U> + Clone + Sync + 'static,
    {
        self.async_wait((settings, ResultOrder::Unordered), function)
    }

    fn async_wait<U, F>(&self, settings: (AsyncSettings, ResultOrder), function: F) -> DataStream<U>
    where
        U: Record,
        F: AsyncFunction<T, U> + Clone + Sync + 'static,
    {
        let results = self.add_operator("async wait operator", move |context, outputs| {
            let function = context.opened(function.clone(), F::open)?;
            let (runtime, builder) = (context.runtime(), context.builder);
            let surroundings = (&runtime, builder.clock(), builder.hold());
            Ok(erased::<T>(AsyncWait::new(context.state()?, function, settings, surroundings, outputs.split()?.0)?))
        });
        results.keeping(vec![requests_state::<T>()])
    }
}
