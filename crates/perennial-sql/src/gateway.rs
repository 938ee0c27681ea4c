//! The sink of a `SELECT` that runs on a cluster for the SQL gateway. It serves its rows to the TaskManager, and waits for the reader.

mod buffer;
mod wire;

use std::io::{self, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::thread::JoinHandle;
use std::time::Duration;

use buffer::Buffer;
use perennial::{DataStream, RuntimeContext, Sink, UserError};
use perennial_sql_expr::Row;
use perennial_sql_planner::Job;
use perennial_types::lock;
use perennial_types::sql_result::{SINK_UID, SOCKET_VARIABLE};
pub use wire::columns;

/// How soon a sink that waits for its reader notices a cancellation.
const CANCEL_INTERVAL: Duration = Duration::from_millis(50);

/// Time for the TaskManager to send a request, and to take the page.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(3);
const REQUEST_BYTES_MAX: u64 = 1024;

#[derive(Debug, thiserror::Error)]
enum ResultError {
    #[error("the query was restarted, so its result would contain duplicate rows; run the query again")]
    Restarted,
    #[error("the TaskManager that runs the query is too old to return the result; upgrade that TaskManager")]
    NoSocket,
    #[error("the query was cancelled")]
    Cancelled,
}

pub(crate) fn serve(rows: &DataStream<Row>, job: &Job) {
    let columns = job.result_columns().unwrap_or_default().to_vec();
    let empty = Buffer::new(columns, job.plan.settings.zone.clone(), job.plan.result_limit());
    let shared = move || Arc::new(Shared { buffer: Mutex::new(empty.clone()), was_read: Condvar::new() });
    let sink = rows.sink_to(move |_| ResultSink { shared: shared(), opened: None });
    sink.name("Result").uid(SINK_UID).set_parallelism(1);
}

struct Shared {
    buffer: Mutex<Buffer>,
    was_read: Condvar,
}

impl Shared {
    fn answer(&self, mut stream: UnixStream) -> io::Result<()> {
        stream.set_read_timeout(Some(SOCKET_TIMEOUT))?;
        stream.set_write_timeout(Some(SOCKET_TIMEOUT))?;
        let request = serde_json::from_reader(io::BufReader::new((&stream).take(REQUEST_BYTES_MAX)))?;
        let page = lock(&self.buffer).page(request);
        self.was_read.notify_one();
        stream.write_all(&serde_json::to_vec(&page)?)
    }
}

struct ResultSink {
    /// Dropped before the server, whose thread ends when it finds no buffer.
    shared: Arc<Shared>,
    opened: Option<(RuntimeContext, Server)>,
}

struct Server {
    socket: PathBuf,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    fn start(socket: PathBuf, shared: Weak<Shared>) -> io::Result<Self> {
        let listener = UnixListener::bind(&socket)?;
        let serve = move || {
            for stream in listener.incoming() {
                let Some(shared) = shared.upgrade() else { return };
                // The leader repeats a request that fails.
                _ = stream.and_then(|stream| shared.answer(stream));
            }
        };
        Ok(Self { socket, thread: Some(std::thread::Builder::new().name("sql-result".to_owned()).spawn(serve)?) })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The connection wakes the thread.
        if let (Ok(_), Some(thread)) = (UnixStream::connect(&self.socket), self.thread.take()) {
            _ = thread.join();
        }
    }
}

impl ResultSink {
    /// The gateway cancels the job of a reader that is idle for too long.
    fn wait_until(&self, is_ready: fn(&Buffer) -> bool) -> Result<MutexGuard<'_, Buffer>, ResultError> {
        let mut buffer = lock(&self.shared.buffer);
        while !is_ready(&buffer) {
            if self.opened.as_ref().is_none_or(|(context, _)| context.has_ended()) {
                return Err(ResultError::Cancelled);
            }
            buffer =
                self.shared.was_read.wait_timeout(buffer, CANCEL_INTERVAL).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(buffer)
    }
}

impl Sink<Row> for ResultSink {
    fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
        if context.task().attempt.attempt > 0 {
            return Err(ResultError::Restarted.into());
        }
        let socket = std::env::var_os(SOCKET_VARIABLE).ok_or(ResultError::NoSocket)?;
        self.opened = Some((context.clone(), Server::start(socket.into(), Arc::downgrade(&self.shared))?));
        Ok(())
    }

    fn write(&mut self, batch: &mut Vec<Row>) -> Result<(), UserError> {
        self.wait_until(Buffer::has_capacity)?.extend(batch);
        Ok(())
    }

    fn is_blocking(&self) -> bool {
        true
    }

    fn finish(&mut self) -> Result<(), UserError> {
        lock(&self.shared.buffer).end();
        Ok(self.wait_until(Buffer::is_released).map(drop)?)
    }
}
