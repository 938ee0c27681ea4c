//! Limits the batches of a throttled source. At a low rate, a full batch would stand for the input of many checkpoints.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use perennial_runtime::{ChainEvent, Delivered, Head, Payload, SourceStatus, TaskError};

use crate::graph::code::BuildHead;

/// The most records in a batch. The throttle sets it, and the source reads it.
#[derive(Clone)]
pub(super) struct BatchLimit(Arc<AtomicUsize>);

impl BatchLimit {
    pub(super) fn unlimited() -> Self {
        Self(Arc::new(AtomicUsize::new(usize::MAX)))
    }

    pub(super) fn set(&self, records: usize) {
        self.0.store(records.max(1), Ordering::Relaxed);
    }

    fn cap(&self, records: usize) -> usize {
        records.min(self.0.load(Ordering::Relaxed))
    }

    /// The same source, with this limit.
    pub(super) fn apply(&self, build: BuildHead) -> BuildHead {
        let limit = self.clone();
        Arc::new(move |context, outputs| {
            Ok(Box::new(Limited { source: build(context, outputs)?, limit: limit.clone() }))
        })
    }
}

struct Limited {
    source: Box<dyn Head>,
    limit: BatchLimit,
}

impl Head for Limited {
    fn deliver(&mut self, input: usize, payload: &mut Payload) -> Result<Delivered, TaskError> {
        self.source.deliver(input, payload)
    }

    fn poll_source(&mut self, max: usize) -> Result<SourceStatus, TaskError> {
        self.source.poll_source(self.limit.cap(max))
    }

    fn proceed(&mut self, max: usize) -> Result<SourceStatus, TaskError> {
        self.source.proceed(self.limit.cap(max))
    }

    fn has_more(&self) -> bool {
        self.source.has_more()
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        self.source.control(event)
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.source.finish()
    }
}
