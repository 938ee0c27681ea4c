//! The sinks that need nothing but this process.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::{Write, stdout};
use std::sync::{Arc, Mutex};

use perennial_runtime::operators::{Prepared, Sink, TwoPhaseSink};
use perennial_runtime::{TaskContext, UserError};
use perennial_types::terminal::write_records;
use perennial_types::{CheckpointId, lock};

/// Prints lines to standard output.
pub(crate) struct PrintSink {
    prefix: String,
    lines: Vec<u8>,
}

impl PrintSink {
    /// Flink's prefixes: the identifier, and the subtask when there are several.
    pub(crate) fn new(identifier: Option<&str>, context: &TaskContext) -> Self {
        let subtask = (context.parallelism > 1).then(|| context.attempt.subtask + 1);
        let prefix = match (identifier, subtask) {
            (None, None) => String::new(),
            (None, Some(subtask)) => format!("{subtask}> "),
            (Some(identifier), None) => format!("{identifier}> "),
            (Some(identifier), Some(subtask)) => format!("{identifier}:{subtask}> "),
        };
        Self { prefix, lines: Vec::new() }
    }
}

impl<T: Debug + 'static> Sink<T> for PrintSink {
    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.lines.clear();
        for record in batch.drain(..) {
            self.lines.extend_from_slice(self.prefix.as_bytes());
            match (&record as &dyn Any).downcast_ref::<String>() {
                Some(text) => self.lines.extend_from_slice(text.as_bytes()),
                None => write!(self.lines, "{record:?}")?,
            }
            self.lines.push(b'\n');
        }
        // One lock for the batch: lines of subtasks do not mix.
        Ok(write_records(stdout().lock(), &self.lines)?)
    }
}

/// Drops records.
pub(crate) struct DiscardingSink;

impl<T> Sink<T> for DiscardingSink {
    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        batch.clear();
        Ok(())
    }
}

/// What a stream's [`collect`](crate::DataStream::collect) kept. Clones are the same records.
pub struct Collected<T>(Arc<Mutex<Kept<T>>>);

struct Kept<T> {
    visible: Vec<T>,
    /// Records that become visible with a checkpoint, by the number of their transaction.
    prepared: BTreeMap<u64, Vec<T>>,
    transactions: u64,
}

impl<T> Clone for Collected<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Default for Collected<T> {
    fn default() -> Self {
        Self(Arc::new(Mutex::new(Kept { visible: Vec::new(), prepared: BTreeMap::new(), transactions: 0 })))
    }
}

impl<T> Collected<T> {
    /// Takes the records that have arrived and leaves none.
    pub fn take(&self) -> Vec<T> {
        std::mem::take(&mut lock(&self.0).visible)
    }
}

/// Keeps records for [`Collected`].
pub(crate) struct Collect<T> {
    into: Collected<T>,
    /// Of the transaction at hand, if it writes in some.
    open: Vec<T>,
}

impl<T> Collect<T> {
    pub(crate) fn new(into: Collected<T>) -> Self {
        Self { into, open: Vec::new() }
    }
}

impl<T: Send> Sink<T> for Collect<T> {
    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        lock(&self.into.0).visible.append(batch);
        Ok(())
    }
}

impl<T: Send> TwoPhaseSink<T> for Collect<T> {
    type Transaction = u64;

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        self.open.append(batch);
        Ok(())
    }

    fn prepare(&mut self, _checkpoint: CheckpointId, _end_of_input: bool) -> Result<Option<Prepared<u64>>, UserError> {
        if self.open.is_empty() {
            return Ok(None);
        }
        let mut kept = lock(&self.into.0);
        kept.transactions += 1;
        let transaction = kept.transactions;
        kept.prepared.insert(transaction, std::mem::take(&mut self.open));
        Ok(Some(Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &u64) -> Result<(), UserError> {
        let mut kept = lock(&self.into.0);
        // Committed before, or by the job that this one was started from a savepoint of.
        let records = kept.prepared.remove(transaction).unwrap_or_default();
        kept.visible.extend(records);
        Ok(())
    }
}
