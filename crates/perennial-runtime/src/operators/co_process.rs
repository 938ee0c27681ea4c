//! Functions over two streams without keys.

use super::collector::Collector;
use super::outputs::Outputs;
use crate::head::TwoInputs;
use crate::{ChainEvent, RuntimeContext, TaskError, UserError};

/// A function over two streams. Flink's `CoProcessFunction`, `CoMapFunction` and `CoFlatMapFunction`.
///
/// An error fails the task with its text.
pub trait CoProcessFunction<A, B, U>: Send {
    /// Called once, first, where the subtask runs: connects to servers, registers metrics, reads options. What is open is closed by `Drop`.
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        let _ = context;
        Ok(())
    }

    /// Takes a record of the first stream.
    fn process_element1(&mut self, record: A, out: &mut Collector<'_, U>) -> Result<(), UserError>;

    /// Takes a record of the second stream.
    fn process_element2(&mut self, record: B, out: &mut Collector<'_, U>) -> Result<(), UserError>;
}

/// Runs a [`CoProcessFunction`].
pub struct CoProcess<F, U> {
    function: F,
    outputs: Outputs<U>,
}

impl<F, U> CoProcess<F, U> {
    /// The operator in front of its outputs.
    pub fn new(function: F, outputs: Outputs<U>) -> Self {
        Self { function, outputs }
    }
}

impl<A, B, F, U> TwoInputs<A, B> for CoProcess<F, U>
where
    F: CoProcessFunction<A, B, U>,
    U: Send,
{
    fn push1(&mut self, batch: &mut Vec<A>) -> Result<(), TaskError> {
        self.outputs.call_each(batch, |record, out| self.function.process_element1(record, out))
    }

    fn push2(&mut self, batch: &mut Vec<B>) -> Result<(), TaskError> {
        self.outputs.call_each(batch, |record, out| self.function.process_element2(record, out))
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.outputs.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.outputs.finish()
    }
}
