//! Log lines on their way to a disk or a pipe.
//!
//! A thread of their own writes them. A disk that keeps an append waiting, or a container's daemon that does not read, would
//! else hold up whoever logs, an election among them. So the queue is bounded, and lines that find it full are left out and
//! counted.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use tracing_subscriber::fmt::MakeWriter;

/// Lines that wait: a quarter of a megabyte.
const LINES_WAITING_MAX: usize = 1024;

/// Time the last lines have to be written when the process ends.
const FLUSH_WAIT: Duration = Duration::from_millis(200);

/// What a line is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Of the log.
    Log,
    /// Printed by a job.
    Output,
}

#[derive(Debug)]
enum Message {
    Line(Kind, Vec<u8>),
    Flush(SyncSender<()>),
}

/// Leads to the thread that writes. The thread ends with the last of these and of their writers.
#[derive(Debug, Clone)]
pub(crate) struct LineQueue {
    to: SyncSender<Message>,
    missing: Arc<AtomicU64>,
}

impl LineQueue {
    /// Starts a thread of this name that writes each line with `write`. `cause` says why lines may be missing.
    pub(crate) fn start(
        name: &str,
        cause: &'static str,
        write: impl FnMut(Kind, &[u8]) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let (to, lines) = sync_channel(LINES_WAITING_MAX);
        let missing = Arc::new(AtomicU64::new(0));
        let left_out = Arc::clone(&missing);
        std::thread::Builder::new().name(name.to_owned()).spawn(move || write_all(&lines, cause, write, &left_out))?;
        Ok(Self { to, missing })
    }

    /// Waits a moment until what was logged is written.
    pub(crate) fn flush(&self) {
        let (done, written) = sync_channel(1);
        if self.to.try_send(Message::Flush(done)).is_ok() {
            _ = written.recv_timeout(FLUSH_WAIT);
        }
    }

    /// Takes lines of this kind.
    pub(crate) fn writer(&self, kind: Kind) -> LineWriter {
        LineWriter { kind, queue: self.clone() }
    }
}

fn write_all(
    lines: &Receiver<Message>,
    cause: &str,
    mut write: impl FnMut(Kind, &[u8]) -> io::Result<()>,
    missing: &AtomicU64,
) {
    for message in lines {
        match message {
            Message::Line(kind, line) => {
                let left_out = missing.swap(0, Ordering::Relaxed);
                if left_out > 0 {
                    _ = write(Kind::Log, format!("{left_out} lines are missing here, {cause}\n").as_bytes());
                }
                if write(kind, &line).is_err() {
                    missing.fetch_add(left_out + 1, Ordering::Relaxed);
                }
            }
            Message::Flush(done) => _ = done.try_send(()),
        }
    }
}

/// Gives whole lines to the queue, and never waits.
#[derive(Debug, Clone)]
pub(crate) struct LineWriter {
    kind: Kind,
    queue: LineQueue,
}

impl Write for LineWriter {
    /// The formatter gives each event in one piece.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.queue.to.try_send(Message::Line(self.kind, line.to_vec())).is_err() {
            self.queue.missing.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<'a> MakeWriter<'a> for LineWriter {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        self.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;
    use std::sync::mpsc::channel;

    use super::*;

    #[test]
    fn nobody_waits_for_a_reader_and_what_is_missing_is_counted() {
        let (read, may_write) = channel::<()>();
        let written = Arc::new(Mutex::new(Vec::new()));
        let to = Arc::clone(&written);
        let write = move |_, line: &[u8]| {
            may_write.recv().map_err(io::Error::other)?;
            to.lock().unwrap().extend_from_slice(line);
            Ok(())
        };
        let queue = LineQueue::start("test", "standard error was not read fast enough", write).unwrap();
        let mut writer = queue.writer(Kind::Log);
        // The thread holds one, the queue has room for so many more, and five are left out.
        while queue.missing.load(Ordering::Relaxed) < 5 {
            writer.write_all(b"line\n").unwrap();
        }
        for _ in 0..LINES_WAITING_MAX + 10 {
            read.send(()).unwrap();
        }
        // Everything before is written: this waits as long as it takes.
        let (done, flushed) = sync_channel(1);
        queue.to.send(Message::Flush(done)).unwrap();
        flushed.recv().unwrap();
        let text = String::from_utf8(written.lock().unwrap().clone()).unwrap();
        assert!(text.contains("5 lines are missing here, standard error was not read fast enough\n"), "{text}");
    }
}
