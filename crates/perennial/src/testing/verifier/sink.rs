//! Commits results as lines of text, in two phases.

use std::time::Duration;

use perennial_runtime::UserError;
use perennial_runtime::operators::{Prepared, SinkInit, TwoPhaseSink};
use perennial_types::CheckpointId;

use super::link::{Link, task};
use super::wire::{End, Said, Task};

pub(super) struct Results<T> {
    address: String,
    line: fn(&T) -> String,
    wraps_sink: bool,
    link: Option<Link>,
    lines: String,
}

impl<T> Results<T> {
    pub(super) fn new(address: &str, line: fn(&T) -> String, wraps_sink: bool) -> Self {
        Self { address: address.to_owned(), line, wraps_sink, link: None, lines: String::new() }
    }

    fn link(&mut self) -> Result<&mut Link, UserError> {
        Ok(self.link.as_mut().ok_or("the sink is not open")?)
    }
}

impl<T> TwoPhaseSink<T> for Results<T> {
    type Transaction = u64;

    fn is_blocking(&self) -> bool {
        true
    }

    fn initialize(&mut self, init: SinkInit<'_, u64>) -> Result<(), UserError> {
        let restored = init.restored.map(|restored| restored.checkpoint.0);
        self.link = Some(Link::open(
            &self.address,
            Task { restored, wraps_sink: self.wraps_sink, ..task(End::Sink, init.context) },
        )?);
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<T>) -> Result<(), UserError> {
        for result in batch.iter() {
            // One result is one line.
            self.lines += &(self.line)(result).replace('\n', "\\n");
            self.lines.push('\n');
        }
        self.link()?.count(batch.len(), Duration::ZERO)
    }

    /// An empty transaction is prepared too: its commit shows that the checkpoint is complete.
    fn prepare(&mut self, checkpoint: CheckpointId, _: bool) -> Result<Option<Prepared<u64>>, UserError> {
        let lines = std::mem::take(&mut self.lines);
        let prepare = Said::Prepare { checkpoint: checkpoint.0, bytes: lines.len() as u64 };
        let transaction = self.link()?.ask(&prepare, lines.as_bytes())?;
        Ok(Some(Prepared { transaction, durable: Box::new(|| Ok(())) }))
    }

    fn commit(&mut self, transaction: &u64) -> Result<(), UserError> {
        self.link()?.ask(&Said::Commit(*transaction), &[]).map(drop)
    }
}
