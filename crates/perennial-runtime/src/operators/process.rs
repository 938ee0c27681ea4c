//! One record in, anything out: any number of records, on the main output and on side outputs.

use std::marker::PhantomData;

use super::lifecycle::{Lifecycle, Operator, OperatorParts};
use super::{FunctionInitializationContext, FunctionSnapshotContext, Outputs, ProcessFunction};
use crate::{ChainEvent, Output, StateContext, TaskError, cancellation, pacing};

/// Runs a [`ProcessFunction`]. Its lists are restored and stored only if the operator declares state.
///
/// When a batch has so many results that the slice ends, the operator leaves the other records to the [`Sliced`](crate::Sliced) that
/// has to stand in front of it.
pub struct Process<T, U, F> {
    of: StateContext,
    function: F,
    lifecycle: Lifecycle,
    outputs: Outputs<U>,
    input: PhantomData<fn(T)>,
}

impl<T, U, F: ProcessFunction<T, U>> Process<T, U, F> {
    /// The operator with its restored state.
    pub fn new(parts: OperatorParts<U>, mut function: F) -> Result<Self, TaskError> {
        let OperatorParts { mut of, clock, tick_interval, outputs } = parts;
        if !of.info.states.is_empty() {
            let state = FunctionInitializationContext::take(&mut of)?;
            function.initialize_state(&state).map_err(|error| of.error(error))?;
        }
        Ok(Self { of, function, lifecycle: Lifecycle::new(clock, tick_interval), outputs, input: PhantomData })
    }

    #[cfg(test)]
    pub(super) fn function(&self) -> &F {
        &self.function
    }
}

impl<T: Send, U: Send, F: ProcessFunction<T, U> + Operator<U>> Output<T> for Process<T, U, F> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        let Self { function, outputs, .. } = self;
        let mut records = batch.drain(..);
        for record in records.by_ref() {
            cancellation::check();
            outputs.call(|out| function.process_element(record, out))?;
            if outputs.push_if_full()? && pacing::should_yield() {
                break;
            }
        }
        let mut rest: Vec<T> = records.collect();
        batch.append(&mut rest);
        outputs.call(|out| function.on_batch_end(out))?;
        outputs.flush()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.lifecycle.notify(event, &mut self.function, &mut self.outputs)?;
        if let ChainEvent::Snapshot(writer) = event
            && !self.of.info.states.is_empty()
        {
            let mut state = FunctionSnapshotContext::default();
            self.function.snapshot_state(&mut state).map_err(|error| TaskError::user(&self.of.name, error))?;
            let (list, union_list) = state.into_lists();
            writer.list(&self.of, list);
            writer.union_list(&self.of, union_list);
        }
        self.lifecycle.forward(event, &mut self.outputs)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.outputs.call(|out| self.function.finish(out))?;
        self.outputs.finish()
    }
}
