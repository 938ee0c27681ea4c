//! Records that are written as they come.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use perennial::{Flushing, Lease, RuntimeContext, Sink, UserError, Waker};
use perennial_kafka::producer::FlushError;

use super::sink::Plan;
use super::writer::Writer;
use super::{KafkaError, KafkaRecordSerializationSchema};

/// Writes records. A checkpoint waits for their acknowledgements, and later records do not.
pub(super) struct AtLeastOnceSink<S> {
    plan: Arc<Plan>,
    /// Until the sink is open.
    schema: Option<S>,
    writer: Option<Writer<S>>,
    waker: Option<Waker>,
    lease: Option<Arc<Lease>>,
}

impl<S> AtLeastOnceSink<S> {
    pub(super) fn new(plan: Arc<Plan>, schema: S) -> Self {
        Self { plan, schema: Some(schema), writer: None, waker: None, lease: None }
    }
}

impl<T, S: KafkaRecordSerializationSchema<T>> Sink<T> for AtLeastOnceSink<S> {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        self.waker = Some(context.waker());
        let schema = self.schema.take().ok_or("internal error: the sink is already open")?;
        let (writer, lease) = (Writer::open(&self.plan, schema)?, Arc::new(context.lease(self.plan.mode)));
        self.lease = Some(Arc::clone(&lease));
        // Records wait in the producer's buffer, so its threads check the lease.
        writer.producer.set_gate(move |socket| {
            lease.watch(socket);
            lease.wait().map_err(io::Error::other)
        });
        self.writer = Some(writer);
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.writer.as_mut().map_or(Ok(()), |writer| writer.write(batch, &self.plan))
    }

    fn try_write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.writer.as_mut().map_or(Ok(()), |writer| writer.try_write(batch, &self.plan))
    }

    fn flush(&mut self) -> Result<(), UserError> {
        let Some(writer) = &self.writer else { return Ok(()) };
        // The wait for a quorum must not count against the timeout below.
        self.lease.as_deref().map_or(Ok(()), Lease::wait)?;
        let flushed = writer.producer.flush().wait(self.plan.settings.producer.delivery_timeout);
        let failed = |source| KafkaError::Flush { topic: self.plan.topic.clone(), source }.for_task();
        flushed.map_err(failed)?;
        Ok(())
    }

    fn begin_flush(&mut self) -> Result<Option<Flushing>, UserError> {
        let (Some(writer), Some(waker)) = (&self.writer, self.waker.clone()) else { return Ok(None) };
        let (flush, plan) = (writer.producer.flush_and_wake(move || waker.wake()), Arc::clone(&self.plan));
        Ok(Some(Box::new(move || match flush.wait(Duration::ZERO) {
            Ok(_) => Ok(true),
            // The producer fails by itself after `delivery.timeout.ms`.
            Err(FlushError::Timeout) => Ok(false),
            Err(source) => Err(KafkaError::Flush { topic: plan.topic.clone(), source }.for_task()),
        })))
    }

    fn is_blocking(&self) -> bool {
        true
    }
}
