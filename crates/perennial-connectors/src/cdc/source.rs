//! Runs a [`Reader`] as a source: its thread, its reconnections and its checkpoints.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{io, mem};

use perennial::{
    CheckpointId, DataStream, JobError, Record, RuntimeContext, Source, SourceOutput, SourceStatus,
    StreamExecutionEnvironment, SuppressRestarts, UserError,
};
use perennial_types::{JobGraph, error_chain};
use tokio::sync::mpsc::error::TryRecvError;
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use super::feed::Message;
use super::row::Rows;
use super::{CapturedRow, CdcError, Feed};
use crate::pauses::PAUSES;

/// With the size of a batch, this bounds the memory of a source.
const QUEUED_BATCHES: usize = 16;

/// Beyond this many incomplete checkpoints the oldest is forgotten, which can only delay the release of the log.
const PENDING_CHECKPOINTS_MAX: usize = 64;

/// How long the first checkpoint of a job waits for the database.
const RESUME_TIMEOUT: Duration = Duration::from_secs(15);

const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection that lasted this long resets the back-off. It exceeds the timeouts of a server that does not answer.
const STABLE_CONNECTION: Duration = Duration::from_secs(120);

/// The reader wakes the task, so this only bounds how late its panic is noticed.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

const STATE_VERSION: u32 = 1;

/// The split of all rows.
const ROWS: u64 = 0;
/// A split without rows, which holds the watermark back while it exists.
const WATERMARK_HOLD: u64 = 1;

/// Reads one table of a database. Its futures run on a single-threaded runtime of their own, and are dropped when the task ends.
pub(crate) trait Reader: Send + Sync + 'static {
    /// What checkpoints store.
    type State: Record;

    /// The table and its server, for messages. Never the password.
    fn describe(&self) -> String;

    /// False if it finishes after the snapshot.
    fn reads_log(&self) -> bool;

    /// Checks rights, settings and names at submission. Changes nothing in the database.
    async fn check(&self) -> Result<(), CdcError>;

    /// Checks at submission that the server can serve all sources of the job.
    async fn check_job(&self, _graph: &JobGraph) -> Result<(), CdcError> {
        Ok(())
    }

    /// Connects and reads from `state`, or from the start. Called again after [`CdcError::Unavailable`], with the last state sent.
    /// A reader sends a batch, even an empty one, as soon as it knows that it can continue from `state`.
    async fn read(&self, state: Option<Self::State>, feed: &mut Feed<Self::State>) -> Result<(), CdcError>;

    /// Whether the rows after this state are in commit order, so that watermarks may advance.
    fn is_past_snapshot(state: &Self::State) -> bool;

    /// By how many completed checkpoints [`Feed::committed`] lags.
    fn commit_delay(&self) -> usize {
        0
    }
}

/// Makes a record of a row, on the task's thread.
pub(crate) type Decode<T> = Arc<dyn Fn(CapturedRow<'_>) -> Result<T, UserError> + Send + Sync>;

pub(crate) fn add_source<T: Record, R: Reader>(
    env: &StreamExecutionEnvironment,
    name: &str,
    reader: R,
    decode: Decode<T>,
) -> DataStream<T> {
    if reader.reads_log() {
        add_in_mode(env, name, reader, decode, LogMode::InitialOrLatestOffset)
    } else {
        add_in_mode(env, name, reader, decode, SnapshotMode::Snapshot)
    }
}

fn add_in_mode<T: Record, R: Reader, M: Record + Copy>(
    env: &StreamExecutionEnvironment,
    name: &str,
    reader: R,
    decode: Decode<T>,
    startup_mode: M,
) -> DataStream<T> {
    let reader = Arc::new(reader);
    let checked = Arc::clone(&reader);
    env.check_graph_at_submission(move |graph| check(&*checked, graph));
    env.add_single_source(name, move |_| {
        Ok::<_, UserError>(CdcSource {
            reader: Arc::clone(&reader),
            decode: Arc::clone(&decode),
            startup_mode,
            running: None,
            state: None,
            holds_watermark: None,
            pending: VecDeque::new(),
            completed: VecDeque::new(),
            committed: watch::Sender::new(None),
        })
    })
}

/// Passes without a definite answer: the task repeats all checks.
fn check(reader: &impl Reader, graph: &JobGraph) -> Result<(), JobError> {
    let both = async || {
        reader.check().await?;
        reader.check_job(graph).await
    };
    let ask = || block_on(async { timeout(CHECK_TIMEOUT, Box::pin(both())).await.ok()?.err() }).ok()?;
    // The job's `main` may itself run in an asynchronous runtime.
    match thread::scope(|scope| scope.spawn(ask).join()) {
        Ok(None | Some(CdcError::Unavailable(_))) | Err(_) => Ok(()),
        Ok(Some(error)) => Err(JobError::other(failure(reader, error))),
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot capture changes to the table {table}")]
struct CaptureFailure {
    table: String,
    source: UserError,
}

fn failure(reader: &impl Reader, source: impl Into<UserError>) -> UserError {
    CaptureFailure { table: reader.describe(), source: source.into() }.into()
}

fn block_on<O>(future: impl Future<Output = O>) -> io::Result<O> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let output = runtime.block_on(future);
    // Dropping the runtime would wait for a pending DNS lookup.
    runtime.shutdown_background();
    Ok(output)
}

async fn read_with_retries<R: Reader>(reader: &R, feed: &mut Feed<R::State>) -> Result<(), UserError> {
    let retries = feed.context.metrics().counter("retries");
    let mut pauses = PAUSES.iter();
    loop {
        let start = Instant::now();
        feed.rows = Rows::default();
        let error = match reader.read(feed.sent.clone(), feed).await {
            Ok(()) => return Ok(()),
            Err(CdcError::Unavailable(error)) => error,
            Err(CdcError::Refused(error)) if feed.sent.is_some() => return Err(failure(reader, error)),
            Err(error) => return Err(SuppressRestarts(failure(reader, error)).into()),
        };
        if mem::take(&mut feed.has_sent_rows) || start.elapsed() > STABLE_CONNECTION {
            pauses = PAUSES.iter();
        }
        let Some(pause) = pauses.next() else { return Err(failure(reader, error)) };
        tracing::warn!(
            "cannot capture changes to the table {}, retrying in {} ms: {}",
            reader.describe(),
            pause.as_millis(),
            error_chain(&*error)
        );
        retries.inc();
        feed.must_resume.store(true, Ordering::Relaxed);
        sleep(*pause).await;
    }
}

/// The body of the reader's thread.
fn run<R: Reader>(reader: &R, mut feed: Feed<R::State>) {
    let queue = feed.queue.clone();
    let result = block_on(async {
        tokio::select! {
            result = read_with_retries(reader, &mut feed) => result,
            () = queue.closed() => Ok(()),
        }
    });
    _ = queue.blocking_send(Message::End(result.unwrap_or_else(|error| Err(failure(reader, error)))));
    feed.context.waker().wake();
}

#[derive(Clone, Copy, Record)]
enum LogMode {
    InitialOrLatestOffset,
}

#[derive(Clone, Copy, Record)]
enum SnapshotMode {
    Snapshot,
}

#[derive(Clone, Record)]
struct Stored<S, M> {
    version: u32,
    /// [`LogMode`] or [`SnapshotMode`]. A finished source stores no value and is never reopened, so only the type of its state can keep
    /// a job that expects changes from restoring it and reading nothing.
    startup_mode: M,
    /// `None` before the first batch.
    state: Option<S>,
}

struct Running<S> {
    queue: mpsc::Receiver<Message<S>>,
    thread: JoinHandle<()>,
    /// Until the first checkpoint of a job.
    resumed: Option<Receiver<()>>,
    must_resume: Arc<AtomicBool>,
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
                "the CDC source has not resumed reading in time; the TaskManager's log has the \
                cause",
            )),
        }
    }
}

struct CdcSource<T, R: Reader, M> {
    reader: Arc<R>,
    decode: Decode<T>,
    startup_mode: M,
    running: Option<Running<R::State>>,
    /// After the last emitted row.
    state: Option<R::State>,
    /// `None` before the first poll.
    holds_watermark: Option<bool>,
    pending: VecDeque<(CheckpointId, R::State)>,
    /// The states of completed checkpoints within the commit delay.
    completed: VecDeque<R::State>,
    committed: watch::Sender<Option<R::State>>,
}

impl<T, R: Reader, M> CdcSource<T, R, M> {
    fn stop(&mut self) {
        if let Some(Running { queue, thread, .. }) = self.running.take() {
            drop(queue);
            _ = thread.join();
        }
    }
}

impl<T, R: Reader, M: Record + Copy> Source<T> for CdcSource<T, R, M> {
    type Split = Stored<R::State, M>;

    fn open(&mut self, context: &RuntimeContext, restored: Option<Vec<Self::Split>>) -> Result<(), UserError> {
        if let Some(mut restored) = restored {
            // A source that has finished stores nothing.
            let Some(Stored { version, state, .. }) = restored.pop() else { return Ok(()) };
            if version > STATE_VERSION {
                let problem = format!("the source's state has version {version}, which needs a newer release");
                return Err(SuppressRestarts(failure(&*self.reader, problem)).into());
            }
            self.state = state;
        }
        let (sender, queue) = mpsc::channel(QUEUED_BATCHES);
        let (signal, resumed) = sync_channel(1);
        let must_resume = Arc::new(AtomicBool::new(self.state.is_some()));
        let feed = Feed {
            context: context.clone(),
            committed: self.committed.subscribe(),
            queue: sender,
            rows: Rows::default(),
            sent: self.state.clone(),
            has_sent_rows: false,
            resumed: Some(signal),
            must_resume: Arc::clone(&must_resume),
        };
        let reader = Arc::clone(&self.reader);
        let thread = thread::Builder::new().name("cdc-reader".to_owned()).spawn(move || run(&*reader, feed))?;
        // A reader that only takes a snapshot may end without a batch.
        let awaits_batch = context.starts_job() && (self.state.is_some() || self.reader.reads_log());
        self.running = Some(Running { queue, thread, resumed: awaits_batch.then_some(resumed), must_resume });
        Ok(())
    }

    fn poll(&mut self, out: &mut SourceOutput<T>) -> Result<SourceStatus, UserError> {
        let Some(running) = &mut self.running else { return Ok(SourceStatus::Finished) };
        let holds = !self.state.as_ref().is_some_and(R::is_past_snapshot);
        if self.holds_watermark.replace(holds) != Some(holds) {
            out.set_splits([ROWS].into_iter().chain(holds.then_some(WATERMARK_HOLD)));
        }
        out.from_split(ROWS);
        match running.queue.try_recv() {
            Ok(Message::Batch(rows, state)) => {
                for row in rows.iter() {
                    out.collect((self.decode)(row).map_err(|error| SuppressRestarts(failure(&*self.reader, error)))?);
                }
                self.state = Some(state);
                Ok(SourceStatus::More)
            }
            Ok(Message::End(result)) => {
                self.stop();
                result.map(|()| SourceStatus::Finished)
            }
            Err(TryRecvError::Empty) => Ok(SourceStatus::Wait(POLL_INTERVAL)),
            Err(TryRecvError::Disconnected) => Err(failure(&*self.reader, "the CDC reader thread has panicked")),
        }
    }

    fn backlog(&self) -> Vec<u64> {
        if self.holds_watermark == Some(false) { Vec::new() } else { vec![ROWS, WATERMARK_HOLD] }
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
        self.pending.extend(self.state.clone().map(|state| (checkpoint, state)));
        Ok(vec![Stored { version: STATE_VERSION, startup_mode: self.startup_mode, state: self.state.clone() }])
    }

    fn notify_checkpoint_complete(&mut self, checkpoint: CheckpointId) -> Result<(), UserError> {
        let covered = self.pending.partition_point(|(pending, _)| *pending <= checkpoint);
        self.completed.extend(self.pending.drain(..covered).next_back().map(|(_, state)| state));
        if self.completed.len() > self.reader.commit_delay() {
            self.committed.send_replace(self.completed.pop_front());
        }
        Ok(())
    }
}

impl<T, R: Reader, M> Drop for CdcSource<T, R, M> {
    fn drop(&mut self) {
        self.stop();
    }
}
