//! Reads files on a thread of its own: a server has to be waited for, and no slot may do so.
//!
//! The thread fetches, unpacks and decodes, some batches ahead of the task. Each batch says where the reader is behind it. So a checkpoint has the
//! position behind the last batch that the task has passed on, however far the thread is.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, SyncSender, TryRecvError, channel, sync_channel};
use std::thread;
use std::time::Duration;

use perennial::{CheckpointId, RuntimeContext, Source, SourceOutput, SourceStatus, UserError, Waker};

use super::BadRow;
use super::find::Split;
use super::read::FileReader;
use crate::sort::Sort;

/// Batches that wait for the task.
const BATCHES_MAX: usize = 4;

/// How long to wait for a batch before looking again. The thread wakes the task when there is one.
const IDLE_WAIT: Duration = Duration::from_secs(60);

/// Some records, and how things are behind them.
struct Batch<O> {
    records: Vec<O>,
    /// Splits that the thread has begun.
    begun: usize,
    /// What is left of the last of them.
    rest: Option<Split>,
    bad_rows: u64,
}

type Read<O> = Result<Batch<O>, UserError>;

/// What the thread reads, and what it has read.
type Queues<O> = (Sender<Split>, Receiver<Read<O>>);

/// Reads as a [`FileReader`] does, which its thread has.
pub(super) struct ReadAhead<S: Sort> {
    /// Until the thread has it.
    reader: Option<FileReader<S>>,
    waker: Option<Waker>,
    thread: Option<Queues<S::Output>>,
    /// Records that the task has asked for last. The thread makes batches of this size, because a batch has only one position.
    wanted: Arc<AtomicUsize>,
    /// What is left: of the split that is read, and those behind it.
    rest: Option<Split>,
    splits: VecDeque<Split>,
    /// Splits that are no longer among these.
    begun: usize,
}

impl<S: Sort<Bad = BadRow>> ReadAhead<S> {
    /// Gets its splits when it is opened, or later. `reader` has none.
    pub(super) fn new(reader: FileReader<S>) -> Self {
        let splits = VecDeque::new();
        Self { reader: Some(reader), waker: None, thread: None, wanted: Arc::default(), rest: None, splits, begun: 0 }
    }

    /// Starts the thread with all splits that there are. It ends when nobody takes its batches any more.
    fn start(&mut self) -> Result<(), UserError> {
        let (Some(reader), Some(waker)) = (self.reader.take(), self.waker.clone()) else { return Ok(()) };
        let (to_read, splits) = channel();
        let (read, batches) = sync_channel(BATCHES_MAX);
        let wanted = Arc::clone(&self.wanted);
        let run = move || run(reader, &splits, &read, &wanted, &waker);
        thread::Builder::new().name("file source".to_owned()).spawn(run)?;
        self.splits.iter().for_each(|split| _ = to_read.send(split.clone()));
        self.thread = Some((to_read, batches));
        Ok(())
    }
}

/// Reads splits as they come.
fn run<S: Sort<Bad = BadRow>>(
    mut reader: FileReader<S>,
    splits: &Receiver<Split>,
    read: &SyncSender<Read<S::Output>>,
    wanted: &AtomicUsize,
    waker: &Waker,
) {
    let mut given = 0;
    while let Ok(split) = splits.recv() {
        // Of one file it reads several at once, so it should know all that are there.
        for split in std::iter::once(split).chain(splits.try_iter()) {
            given += 1;
            reader.parts.add(split);
        }
        let mut has_more = true;
        while has_more {
            let mut records = Vec::new();
            let batch = reader.read(&mut records, wanted.load(Ordering::Relaxed)).map(|status| {
                has_more = status != SourceStatus::Finished;
                let (begun, rest) = (given - reader.parts.left(), reader.parts.rest());
                Batch { records, begun, rest, bad_rows: std::mem::take(&mut reader.bad_rows) }
            });
            let has_failed = batch.is_err();
            if read.send(batch).is_err() {
                return;
            }
            waker.wake();
            if has_failed {
                return;
            }
        }
    }
}

impl<S: Sort<Bad = BadRow>> Source<S::Output> for ReadAhead<S> {
    type Split = Split;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<Split>>) -> Result<(), UserError> {
        self.waker = Some(context.waker());
        if let Some(splits) = restored {
            self.splits = splits.into();
        }
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<S::Output>) -> Result<SourceStatus, UserError> {
        if self.rest.is_none() && self.splits.is_empty() {
            return Ok(SourceStatus::Finished);
        }
        self.wanted.store(out.room().max(1), Ordering::Relaxed);
        self.start()?;
        match self.thread.as_ref().map_or(Err(TryRecvError::Disconnected), |(_, batches)| batches.try_recv()) {
            Ok(batch) => {
                let mut batch = batch?;
                out.records().append(&mut batch.records);
                out.count_errors(batch.bad_rows);
                self.splits.drain(..batch.begun - self.begun);
                self.begun = batch.begun;
                self.rest = batch.rest;
                Ok(SourceStatus::More)
            }
            Err(TryRecvError::Empty) => Ok(SourceStatus::Wait(IDLE_WAIT)),
            Err(TryRecvError::Disconnected) => Err("the file reader thread panicked; see the log".into()),
        }
    }

    fn snapshot(&mut self, _: CheckpointId) -> Result<Vec<Split>, UserError> {
        Ok(self.rest.iter().chain(&self.splits).cloned().collect())
    }

    fn has_opaque_splits() -> bool {
        true
    }

    fn add_split(&mut self, split: Split) -> Result<(), UserError> {
        if let Some((to_read, _)) = &self.thread {
            // One that has ended has said why, or will.
            _ = to_read.send(split.clone());
        }
        self.splits.push_back(split);
        Ok(())
    }
}
