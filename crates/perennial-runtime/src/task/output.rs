//! A task's exchanges and sink threads: whether they take more records.

use std::sync::PoisonError;

use perennial_exchange::{WriteError, WriterControl};

use super::Task;
use crate::TaskError;
use crate::builder::write_error;
use crate::chain_thread::ChainThread;
use crate::meters::Wait;

impl Task {
    /// What has no credit for another batch, if anything. Sends what has waited for credit.
    pub(super) fn lacks_credit(&mut self) -> Result<Option<Wait>, TaskError> {
        // Also while another channel is blocked: a reserved batch that is not sent keeps other producers waiting.
        if self.drain()? && self.room.is_free() {
            return Ok(None);
        }
        Ok(Some(if self.threads.iter().any(ChainThread::is_full) { Wait::Sink } else { Wait::Channel }))
    }

    /// How many input records fit the record limits of all outputs, or what is at its limit. Then a higher limit wakes the task.
    pub(super) fn capacity(&mut self) -> Result<usize, Wait> {
        // A test with a standing clock takes the same course each time.
        if self.clock.stands() {
            return Ok(usize::MAX);
        }
        self.read_limits().or_else(|_| {
            self.room.await_limit();
            self.read_limits()
        })
    }

    fn read_limits(&mut self) -> Result<usize, Wait> {
        let inputs = self.pacer.take_inputs();
        let sinks = self.threads.iter_mut().map(|thread| thread.capacity(inputs)).min();
        let writers = self.writers.iter().map(|writer| writer.lock().unwrap_or_else(PoisonError::into_inner));
        let channels = writers.map(|mut writer| writer.capacity(inputs)).min();
        match (sinks.unwrap_or(usize::MAX), channels.unwrap_or(usize::MAX)) {
            (0, _) => Err(Wait::Sink),
            (_, 0) => Err(Wait::Channel),
            (sinks, channels) => Ok(sinks.min(channels)),
        }
    }

    pub(super) fn write(
        &self,
        mut what: impl FnMut(&mut dyn WriterControl) -> Result<(), WriteError>,
    ) -> Result<(), TaskError> {
        self.writers.iter().try_for_each(|exchange| {
            let mut exchange = exchange.lock().unwrap_or_else(PoisonError::into_inner);
            what(&mut *exchange).map_err(|error| write_error(&self.vertex_name, error))
        })
    }

    /// Sends what waits in the exchanges for room; true when nothing waits any more.
    pub(super) fn drain(&mut self) -> Result<bool, TaskError> {
        let mut empty = true;
        for writer in &self.writers {
            let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
            empty &= writer.drain().map_err(|error| write_error(&self.vertex_name, error))?;
        }
        Ok(empty)
    }

    /// Sends batches that are not full, and held watermarks that are due.
    pub(crate) fn flush(&mut self) -> Result<(), TaskError> {
        if self.unflushed {
            self.watermark_due = None;
            let mut empty = true;
            for writer in &self.writers {
                let mut writer = writer.lock().unwrap_or_else(PoisonError::into_inner);
                empty &= writer.flush().map_err(|error| write_error(&self.vertex_name, error))?;
                self.watermark_due = self.watermark_due.into_iter().chain(writer.watermark_due()).min();
            }
            self.unflushed = !empty;
        }
        Ok(())
    }
}
