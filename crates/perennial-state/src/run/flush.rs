//! Runs that are not written yet, but already have their position in a store or a queue.

use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use perennial_types::error_chain;

use super::Run;

pub(crate) type WriteRuns = Box<dyn FnOnce() -> io::Result<Vec<Run>> + Send>;

/// The first thread that needs the runs writes them. So a snapshot that is never uploaded loses no changes.
pub(crate) struct Flush {
    write: Mutex<Option<WriteRuns>>,
    result: OnceLock<io::Result<Vec<Arc<Run>>>>,
}

impl Flush {
    pub(crate) fn new(write: WriteRuns) -> Arc<Self> {
        Arc::new(Self { write: Mutex::new(Some(write)), result: OnceLock::new() })
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.result.get().is_some()
    }

    /// Writes the runs, or waits for the thread that does.
    pub(crate) fn finish(&self) -> io::Result<Vec<Arc<Run>>> {
        let result = self.result.get_or_init(|| {
            let write = self.write.lock().unwrap_or_else(PoisonError::into_inner).take();
            let write = write.ok_or_else(|| io::Error::other("the thread that wrote a state file has panicked"))?;
            Ok(write()?.into_iter().map(Arc::new).collect())
        });
        result.as_ref().cloned().map_err(|error| io::Error::new(error.kind(), error_chain(error)))
    }
}

/// A run, and how many of its first entries a queue has consumed. In a store that is 0.
pub(crate) type RunAt = (Arc<Run>, u64);

/// The runs of a store or a queue at a barrier, oldest first.
pub(crate) struct FrozenRuns {
    pub(crate) written: Vec<RunAt>,
    pub(crate) flushes: Vec<Arc<Flush>>,
}

impl FrozenRuns {
    /// Finishes the flushes.
    pub(crate) fn wait(mut self) -> io::Result<Vec<RunAt>> {
        for flush in self.flushes {
            self.written.extend(flush.finish()?.into_iter().map(|run| (run, 0)));
        }
        Ok(self.written)
    }
}
