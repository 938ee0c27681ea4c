//! Runs a [`Reader`] as a source: emits its batches in whole transactions, and takes its checkpoints.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use perennial::{
    CheckpointId, DataStream, Record, RuntimeContext, Source, SourceOutput, SourceStatus, StreamExecutionEnvironment,
    SuppressRestarts, UserError,
};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};

use super::feed::{Batch, Message, Tables};
use super::reader::{self, failure};
use super::row::Rows;
use super::stored::{self, LogMode, SnapshotMode, Stored};
use super::{CapturedRow, Feed, Progress, Reader, ReaderState};

/// With the size of a batch, this bounds the memory of the queue.
const QUEUED_BATCHES: usize = 16;

/// Beyond this many incomplete checkpoints the oldest is forgotten, which can only delay the release of the log.
const PENDING_CHECKPOINTS_MAX: usize = 64;

/// How long the first checkpoint of a job waits for the database.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);

/// The reader wakes the task, so this only bounds how late its panic is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The split of all rows.
const ROWS: u64 = 0;
/// A split without rows, which holds the watermark back while it exists.
const WATERMARK_HOLD: u64 = 1;

/// Makes a record of a row, on the task's thread.
pub(crate) type Decode<T> = Arc<dyn Fn(CapturedRow<'_>) -> Result<T, UserError> + Send + Sync>;

/// Returns a stream for each output of the reader. `decoders` has a function for each.
pub(crate) fn add_source<T: Record, R: Reader>(
    env: &StreamExecutionEnvironment,
    name: &str,
    reader: R,
    decoders: Vec<Decode<T>>,
) -> Vec<DataStream<T>> {
    if reader.reads_log() {
        add_in_mode(env, name, reader, decoders, LogMode::InitialOrLatestOffset)
    } else {
        add_in_mode(env, name, reader, decoders, SnapshotMode::Snapshot)
    }
}

fn add_in_mode<T: Record, R: Reader, M: Record + Copy>(
    env: &StreamExecutionEnvironment,
    name: &str,
    reader: R,
    decoders: Vec<Decode<T>>,
    startup_mode: M,
) -> Vec<DataStream<T>> {
    let reader = Arc::new(reader);
    let checked = Arc::clone(&reader);
    env.check_graph_at_submission(move |graph| reader::check(&*checked, graph));
    env.add_shared_source(name, decoders.len(), move || CdcSource {
        reader: Arc::clone(&reader),
        decoders: decoders.clone(),
        startup_mode,
        running: None,
        tables: Tables::default(),
        buffer: TransactionBuffer::new(true),
        holds_watermark: None,
        pending: VecDeque::new(),
        completed: VecDeque::new(),
        committed: watch::Sender::default(),
    })
}

fn is_past_snapshots<S: ReaderState>(tables: &[Progress<S>]) -> bool {
    !tables.is_empty() && tables.iter().all(|it| it.state.as_ref().is_some_and(S::is_past_snapshot))
}

/// Whether the rows so far are those of whole transactions. The snapshot of a single table may be seen in part.
fn is_consistent<S: ReaderState>(tables: &[Progress<S>]) -> bool {
    let states = || tables.iter().flat_map(|it| &it.state);
    let is_aligned = || is_past_snapshots(tables) && states().zip(states().skip(1)).all(|(a, b)| a.has_position_of(b));
    !states().any(S::is_in_transaction) && (tables.len() < 2 || is_aligned())
}

/// Holds batches back until one is [consistent](is_consistent), so that no barrier comes between them.
struct TransactionBuffer<S> {
    batches: Vec<Batch<S>>,
    /// When the first batch arrived.
    since: Instant,
    /// False after a limit was exceeded, until the next consistent batch.
    is_output_consistent: bool,
}

impl<S: ReaderState> TransactionBuffer<S> {
    /// These bound its memory, and how long one poll delays a checkpoint.
    const ROWS_MAX: usize = 10_000;
    const BYTES_MAX: usize = 16 << 20;
    /// A reader that waits for the rest of a transaction fails sooner.
    const DELAY_MAX: Duration = Duration::from_secs(120);

    fn new(is_output_consistent: bool) -> Self {
        Self { batches: Vec::new(), since: Instant::now(), is_output_consistent }
    }

    /// Adds a batch, and returns whether all batches have to be emitted now.
    fn add(&mut self, batch: Batch<S>) -> bool {
        let is_consistent = is_consistent(&batch.tables);
        if self.batches.is_empty() {
            self.since = Instant::now();
        }
        self.batches.pop_if(|last| last.rows.is_empty());
        self.batches.push(batch);
        let sizes = self.batches.iter().map(|batch| batch.rows.size());
        let (rows, bytes) = sizes.fold((0, 0), |sum, size| (sum.0 + size.0, sum.1 + size.1));
        let is_exceeded = rows > Self::ROWS_MAX || bytes > Self::BYTES_MAX || self.since.elapsed() > Self::DELAY_MAX;
        self.is_output_consistent = is_consistent || (self.is_output_consistent && !is_exceeded);
        is_consistent || !self.is_output_consistent || self.batches.iter().all(|batch| batch.rows.is_empty())
    }
}

struct Running<S> {
    queue: mpsc::Receiver<Message<S>>,
    thread: JoinHandle<()>,
    /// Until the first checkpoint of a job.
    resumed: Option<Receiver<()>>,
    must_resume: Arc<AtomicBool>,
    is_checkpointed: Arc<AtomicBool>,
}

impl<S> Running<S> {
    /// An upgrade is final with its first checkpoint, so a wrong address or an expired savepoint has to fail before it.
    fn await_resumption(&mut self, reader: &impl Reader) -> Result<(), UserError> {
        let Some(resumed) = self.resumed.take() else { return Ok(()) };
        match resumed.recv_timeout(RESUME_TIMEOUT) {
            Ok(()) => return Ok(()),
            // A new source may have to wait for the transactions that were open when it connected.
            Err(RecvTimeoutError::Timeout) if !self.must_resume.load(Ordering::Relaxed) => return Ok(()),
            Err(_) => {}
        }
        match self.queue.try_recv() {
            Ok(Message::End(Err(error))) => Err(error),
            _ => Err(failure(
                reader,
                None,
                "the CDC source has not resumed reading in time; the TaskManager's log has the cause",
            )),
        }
    }
}

struct CdcSource<T, R: Reader, M> {
    reader: Arc<R>,
    decoders: Vec<Decode<T>>,
    startup_mode: M,
    running: Option<Running<R::State>>,
    /// After the last emitted row. Empty before the first batch of a new source.
    tables: Tables<R::State>,
    buffer: TransactionBuffer<R::State>,
    /// `None` before the first poll.
    holds_watermark: Option<bool>,
    pending: VecDeque<(CheckpointId, Tables<R::State>)>,
    /// The tables of completed checkpoints within the commit delay.
    completed: VecDeque<Tables<R::State>>,
    committed: watch::Sender<Tables<R::State>>,
}

impl<T, R: Reader, M> CdcSource<T, R, M> {
    fn stop(&mut self) {
        if let Some(Running { queue, thread, .. }) = self.running.take() {
            drop(queue);
            _ = thread.join();
        }
    }

    fn emit_buffered(&mut self, out: &mut SourceOutput<(u32, T)>) -> Result<(), UserError> {
        for Batch { rows, tables } in self.buffer.batches.drain(..) {
            for row in rows.iter(&tables) {
                let table = &row.table().id;
                let Some(decode) = self.decoders.get(table.output) else { continue };
                let record =
                    decode(row).map_err(|error| SuppressRestarts(failure(&*self.reader, Some(table), error)))?;
                out.collect((table.output as u32, record));
            }
            self.tables = tables;
        }
        Ok(())
    }

    /// Each output has at least one table, except after a restore in which it had no rows.
    fn is_past_snapshots(&self) -> bool {
        let outputs = self.tables.chunk_by(|a, b| a.table.id.output == b.table.id.output).count();
        outputs == self.decoders.len() && is_past_snapshots(&self.tables)
    }
}

impl<T, R: Reader, M: Record + Copy> Source<(u32, T)> for CdcSource<T, R, M> {
    type Split = (u32, Stored<R::State, M>);

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<Self::Split>>) -> Result<(), UserError> {
        // A source that has finished stores nothing.
        if restored.as_ref().is_some_and(Vec::is_empty) {
            return Ok(());
        }
        let latest_state = restored.iter().flatten().find_map(|(_, split)| split.state.clone());
        let mut tables = Vec::new();
        for (output, split) in restored.into_iter().flatten() {
            let output = output as usize;
            let Some(selection) = self.reader.selections().get(output) else { continue };
            let refuse = |error| SuppressRestarts(failure(&*self.reader, Some(&selection.id(output)), error));
            tables.extend(stored::restore(selection, output, split).map_err(refuse)?);
        }
        // A job has its own checkpoint as its origin after the restore of a backup.
        if context.origin().is_some_and(|origin| origin.newer.is_some() || origin.job == Some(context.task().job)) {
            tables.iter_mut().for_each(|it| it.integrity.is_outdated = it.table.is_upsert);
        }
        self.buffer = TransactionBuffer::new(is_consistent(&tables));
        self.tables = Arc::new(tables);
        let has_state = !self.tables.is_empty();
        let (sender, queue) = mpsc::channel(QUEUED_BATCHES);
        let (signal, resumed) = sync_channel(1);
        let must_resume = Arc::new(AtomicBool::new(self.tables.iter().any(|it| it.state.is_some())));
        let is_checkpointed = Arc::new(AtomicBool::new(has_state));
        let feed = Feed {
            has_created_slot: false,
            is_detached: false,
            is_checkpointed: Arc::clone(&is_checkpointed),
            context: context.clone(),
            committed: self.committed.subscribe(),
            tables: Arc::clone(&self.tables),
            queue: sender,
            rows: Rows::default(),
            sent: Arc::clone(&self.tables),
            latest_state,
            has_started: has_state,
            has_sent_rows: false,
            has_split_transaction: false,
            resumed: Some(signal),
            must_resume: Arc::clone(&must_resume),
        };
        let reader = Arc::clone(&self.reader);
        let thread = thread::Builder::new().name("cdc-reader".to_owned()).spawn(move || reader::run(&*reader, feed))?;
        // A reader that only takes a snapshot may end without a batch.
        let awaits_batch = context.starts_job() && (has_state || self.reader.reads_log());
        self.running =
            Some(Running { queue, thread, resumed: awaits_batch.then_some(resumed), must_resume, is_checkpointed });
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<(u32, T)>) -> Result<SourceStatus, UserError> {
        let Some(running) = &mut self.running else { return Ok(SourceStatus::Finished) };
        let message = running.queue.try_recv();
        let holds = !self.is_past_snapshots();
        if self.holds_watermark.replace(holds) != Some(holds) {
            out.set_splits([ROWS].into_iter().chain(holds.then_some(WATERMARK_HOLD)));
        }
        out.from_split(ROWS);
        match message {
            Ok(Message::Batch(batch)) => {
                if self.buffer.add(batch) {
                    self.emit_buffered(out)?;
                }
                Ok(SourceStatus::More)
            }
            Ok(Message::End(result)) => {
                self.stop();
                result?;
                self.emit_buffered(out)?;
                Ok(SourceStatus::Finished)
            }
            Err(TryRecvError::Empty) => Ok(SourceStatus::Wait(POLL_INTERVAL)),
            Err(TryRecvError::Disconnected) => Err(failure(&*self.reader, None, "the CDC reader thread has panicked")),
        }
    }

    fn backlog(&self) -> Vec<u64> {
        if self.holds_watermark == Some(false) { Vec::new() } else { vec![ROWS, WATERMARK_HOLD] }
    }

    fn has_stable_split_numbers(&self) -> bool {
        true
    }

    fn has_initial_input(&self) -> bool {
        // The poll after the snapshot releases the watermark.
        !self.reader.reads_log() || self.holds_watermark != Some(false)
    }

    fn snapshot(&mut self, checkpoint: CheckpointId) -> Result<Vec<Self::Split>, UserError> {
        let Some(running) = &mut self.running else { return Ok(Vec::new()) };
        running.await_resumption(&*self.reader)?;
        if self.pending.len() == PENDING_CHECKPOINTS_MAX {
            self.pending.pop_front();
        }
        if self.tables.iter().any(|it| it.state.is_some()) {
            running.is_checkpointed.store(true, Ordering::Relaxed);
            self.pending.push_back((checkpoint, Arc::clone(&self.tables)));
        }
        Ok(stored::store(self.reader.selections(), &self.tables, self.startup_mode))
    }

    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        let covered = self.pending.partition_point(|(pending, _)| *pending <= checkpoint);
        self.completed.extend(self.pending.drain(..covered).next_back().map(|(_, tables)| tables));
        if self.completed.len() > self.reader.commit_delay() {
            self.committed.send_replace(self.completed.pop_front().unwrap_or_default());
        }
        Ok(())
    }
}

impl<T, R: Reader, M> Drop for CdcSource<T, R, M> {
    fn drop(&mut self) {
        self.stop();
    }
}
