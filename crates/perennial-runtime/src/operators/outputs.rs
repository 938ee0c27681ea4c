//! The outputs of an operator that runs a user's function.

use super::collector::{Collector, SideOutputs};
use crate::batch::flush_records;
use crate::{ChainEvent, Output, TaskError, UserError, cancellation};

/// Buffers what a function emits, and passes it on in portions that fit the caches.
pub struct Outputs<U> {
    /// The operator's name, for errors.
    name: String,
    records: Vec<U>,
    sides: SideOutputs,
    next: Box<dyn Output<U>>,
}

impl<U> Outputs<U> {
    /// The outputs of the operator `name`.
    pub fn new(name: &str, next: Box<dyn Output<U>>, sides: SideOutputs) -> Self {
        Self { name: name.to_owned(), records: Vec::new(), sides, next }
    }

    /// Calls user code that may emit.
    #[inline(always)]
    pub(super) fn call<R>(
        &mut self,
        function: impl FnOnce(&mut Collector<'_, U>) -> Result<R, UserError>,
    ) -> Result<R, TaskError> {
        let result = function(&mut Collector::new(&mut self.records, &mut self.sides));
        result.map_err(|error| TaskError::user(&self.name, error))
    }

    /// Calls user code for each record of a batch, and flushes.
    #[inline(always)]
    pub(super) fn call_each<T>(
        &mut self,
        batch: &mut Vec<T>,
        mut function: impl FnMut(T, &mut Collector<'_, U>) -> Result<(), UserError>,
    ) -> Result<(), TaskError> {
        for record in batch.drain(..) {
            cancellation::check();
            self.call(|out| function(record, out))?;
            self.push_if_full()?;
        }
        self.flush()
    }

    /// Passes on the main output if its buffer is full. Returns whether it was.
    #[inline(always)]
    pub(super) fn push_if_full(&mut self) -> Result<bool, TaskError> {
        if self.records.len() < flush_records::<U>() {
            return Ok(false);
        }
        self.next.push(&mut self.records)?;
        Ok(true)
    }

    pub(super) fn flush(&mut self) -> Result<(), TaskError> {
        if !self.records.is_empty() {
            self.next.push(&mut self.records)?;
        }
        self.sides.flush(&self.name)
    }

    /// Passes on an event, after everything that was emitted before it.
    pub(super) fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.flush()?;
        self.sides.control(event)?;
        self.next.control(event)
    }

    pub(super) fn finish(&mut self) -> Result<(), TaskError> {
        self.flush()?;
        self.sides.finish()?;
        self.next.finish()
    }
}
