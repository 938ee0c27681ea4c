//! Ends of chains that wait for others: each runs on a thread of its own, so that no server holds up a slot.
//!
//! The task hands batches and events over in their order. The queue is bounded like a channel, in batches and by the time that its
//! records take. While it is full, the task reads nothing. A snapshot is whole when the thread has added its part.
//!
//! While the thread has nothing to do the task may call the end of the chain itself, for what waits for nobody. To hand a batch over costs more than
//! many a sink takes to copy its records into a buffer.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use perennial_exchange::{Credit, Room, Usage};
use perennial_types::{CheckpointId, SnapshotKind, error_chain, lock};

use crate::pacing::{self, Pace, Slice, Window};
use crate::{ChainEvent, Output, SnapshotWriter, TaskClock, TaskError, panics};

/// Batches that may wait for the thread. One more is on its way when the last place is taken.
const QUEUE_BATCHES: u32 = 4;

/// Target duration of one write. A cancelled task waits for it.
const WRITE_TIME: Duration = Duration::from_millis(100);

/// What the thread is handed.
enum Message<T> {
    Batch {
        records: Vec<T>,
        /// Whether there was room for it: then there is again once it is written.
        credit: bool,
    },
    Snapshot {
        checkpoint: CheckpointId,
        kind: SnapshotKind,
        finished: bool,
        /// Takes what the thread adds.
        part: Sender<SnapshotWriter>,
    },
    Completed(CheckpointId),
    Aborted(CheckpointId),
    Finish,
    End,
}

/// The end of a chain, for the one of the two threads that may call it.
struct End<T> {
    /// Messages that the thread has not worked off.
    waiting: usize,
    /// There while the thread waits.
    output: Option<Box<dyn Output<T>>>,
}

/// Locked for moments, but for what the task itself has the output do.
type SharedEnd<T> = Arc<Mutex<End<T>>>;

/// The way to the thread.
struct Queue<T> {
    messages: Sender<Message<T>>,
    end: SharedEnd<T>,
}

impl<T> Queue<T> {
    /// A thread that is gone has failed: the task finds out at its next poll.
    fn send(&self, message: Message<T>) {
        lock(&self.end).waiting += 1;
        let _ = self.messages.send(message);
    }
}

/// The end of a chain that runs on a thread of its own, as the chain sees it.
struct Handover<T> {
    queue: Queue<T>,
    credit: Arc<Credit>,
    shared: Arc<Shared>,
    /// Memory of batches that are written.
    spare: Receiver<Vec<T>>,
}

impl<T: Send> Output<T> for Handover<T> {
    fn push(&mut self, batch: &mut Vec<T>) -> Result<(), TaskError> {
        if let End { waiting: 0, output: Some(output) } = &mut *lock(&self.queue.end) {
            output.try_push(batch)?;
        }
        if !batch.is_empty() {
            let records = std::mem::replace(batch, self.spare.try_recv().unwrap_or_default());
            self.shared.queued.fetch_add(records.len() as u64, Ordering::Relaxed);
            self.queue.send(Message::Batch { records, credit: self.credit.take() });
            if self.credit.available() == 0 {
                pacing::output_is_full();
            }
        }
        Ok(())
    }

    fn control(&mut self, event: &mut ChainEvent<'_>) -> Result<(), TaskError> {
        match event {
            ChainEvent::Snapshot(writer) => {
                let (part, later) = channel();
                let (checkpoint, kind, finished) = (writer.checkpoint(), writer.kind(), writer.is_finished());
                self.queue.send(Message::Snapshot { checkpoint, kind, finished, part });
                writer.add_later(later);
            }
            ChainEvent::Completed(checkpoint) => self.queue.send(Message::Completed(*checkpoint)),
            ChainEvent::Aborted(checkpoint) => self.queue.send(Message::Aborted(*checkpoint)),
            ChainEvent::End => self.queue.send(Message::End),
            // The thread has a clock of its own.
            _ => {}
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), TaskError> {
        self.queue.send(Message::Finish);
        Ok(())
    }
}

/// What the task knows of the thread.
pub(crate) struct ChainThread {
    shared: Arc<Shared>,
    credit: Arc<Credit>,
    usage: Usage,
    /// Tells it what has become of a checkpoint, past the chain.
    tell: Option<Box<dyn Fn(Decided) + Send>>,
    /// Whether the thread waits for messages.
    waits: Box<dyn Fn() -> bool + Send>,
}

/// What has become of a checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Decided {
    Completed(CheckpointId),
    Aborted(CheckpointId),
}

struct Shared {
    /// The task has ended: nothing is written any more, and the sink ends its transactions.
    closing: Arc<AtomicBool>,
    /// Whether there is something in `state` to look at.
    changed: AtomicBool,
    /// Records that were handed to the thread, in total.
    queued: AtomicU64,
    state: Mutex<State>,
    room: Arc<Room>,
}

#[derive(Default)]
struct State {
    ended: bool,
    failure: Option<TaskError>,
}

impl ChainThread {
    /// Starts the thread, which builds the end of the chain and runs it. Returns the task's end of it.
    pub(crate) fn start<T: Send + 'static>(
        name: &str,
        room: Arc<Room>,
        closing: Arc<AtomicBool>,
        build: impl FnOnce(TaskClock) -> Result<Box<dyn Output<T>>, TaskError> + Send + 'static,
    ) -> Result<(Self, Box<dyn Output<T>>), TaskError> {
        let (queue, messages) = channel();
        let end = Arc::new(Mutex::new(End { waiting: 0, output: None }));
        let (written, spare) = channel();
        let credit = Arc::new(Credit::new(QUEUE_BATCHES, Arc::clone(&room)));
        let (changed, queued) = (AtomicBool::new(false), AtomicU64::new(0));
        let shared = Arc::new(Shared { closing, changed, queued, state: Mutex::default(), room });
        let mut thread = Thread {
            messages,
            end: Arc::clone(&end),
            written,
            credit: Arc::clone(&credit),
            shared: Arc::clone(&shared),
            pace: Pace::new(WRITE_TIME),
            window: Window::new(1),
            taken: 0,
        };
        let started = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            let shared = Arc::clone(&thread.shared);
            let failure = panics::catch(|| thread.run(build)).err();
            if let (true, Some(error)) = (shared.closing.load(Ordering::Acquire), &failure) {
                tracing::warn!("a sink has failed after its task had ended: {}", error_chain(error));
            }
            shared.end(failure);
        });
        started.map_err(|error| TaskError::user(name, error))?;
        let past_the_chain = Queue { messages: queue.clone(), end: Arc::clone(&end) };
        // A thread that is gone has nothing to commit.
        let tell = move |decided| {
            past_the_chain.send(match decided {
                Decided::Completed(checkpoint) => Message::Completed(checkpoint),
                Decided::Aborted(checkpoint) => Message::Aborted(checkpoint),
            });
        };
        let of_thread = Arc::clone(&end);
        let waits = move || matches!(&*lock(&of_thread), End { waiting: 0, output: Some(_) });
        let queue = Queue { messages: queue, end };
        let handover = Handover { queue, credit: Arc::clone(&credit), shared: Arc::clone(&shared), spare };
        let usage = Usage::default();
        Ok((Self { shared, credit, usage, tell: Some(Box::new(tell)), waits: Box::new(waits) }, Box::new(handover)))
    }

    /// How many more input records of the task fit the queue's record limit. `inputs` is their number since the last call.
    pub(crate) fn capacity(&mut self, inputs: u64) -> usize {
        self.usage.capacity(self.shared.queued.load(Ordering::Relaxed), self.credit.limit(), inputs)
    }

    /// Whether the queue takes no more batches.
    pub(crate) fn is_full(&self) -> bool {
        self.credit.available() == 0
    }

    /// Tells the sink of a task whose chain is dropped what has become of a checkpoint.
    pub(crate) fn tell(&self, decided: Decided) {
        self.tell.iter().for_each(|tell| tell(decided));
    }

    /// Nothing comes any more: once the chain is dropped, too, the sink ends its transactions, and the thread ends.
    pub(crate) fn dismiss(&mut self) {
        self.tell = None;
    }

    /// Whether the thread has done all it was handed. An error of it is the task's.
    pub(crate) fn has_ended(&self) -> Result<bool, TaskError> {
        if !self.shared.changed.load(Ordering::Acquire) {
            return Ok(false);
        }
        let mut state = lock(&self.shared.state);
        match state.failure.take() {
            Some(error) => Err(error),
            None => Ok(state.ended),
        }
    }

    /// Whether the thread has ended, however it did.
    pub(crate) fn is_gone(&self) -> bool {
        lock(&self.shared.state).ended
    }

    /// Whether the thread has worked off all that it was handed.
    pub(crate) fn is_idle(&self) -> bool {
        self.is_gone() || (self.waits)()
    }
}

impl Shared {
    fn end(&self, failure: Option<TaskError>) {
        // First, so that `has_ended` never lags behind `is_gone`.
        self.changed.store(true, Ordering::Release);
        *lock(&self.state) = State { ended: true, failure };
        self.room.signal().wake();
    }
}

/// The thread's side.
struct Thread<T> {
    messages: Receiver<Message<T>>,
    end: SharedEnd<T>,
    written: Sender<Vec<T>>,
    credit: Arc<Credit>,
    shared: Arc<Shared>,
    pace: Pace,
    window: Window,
    /// Records that it has taken from the queue, in total.
    taken: u64,
}

/// What the thread does next.
enum Next<T> {
    Message(Message<T>),
    /// A time has come that the output has asked for.
    Time(i64),
    /// The task is gone.
    End,
}

impl<T: Send> Thread<T> {
    fn run(&mut self, build: impl FnOnce(TaskClock) -> Result<Box<dyn Output<T>>, TaskError>) -> Result<(), TaskError> {
        let clock = TaskClock::new();
        let mut output = build(clock.clone())?;
        loop {
            lock(&self.end).output = Some(output);
            let next = self.next(&clock);
            // Nobody else takes it away.
            let Some(back) = lock(&self.end).output.take() else { return Ok(()) };
            output = back;
            match next {
                Next::Message(message) => {
                    if !self.obey(message, &mut *output)? {
                        return Ok(());
                    }
                    lock(&self.end).waiting -= 1;
                }
                Next::End => return Ok(()),
                Next::Time(now_ms) => output.control(&mut ChainEvent::Time(now_ms))?,
            }
        }
    }

    /// False after the last message.
    fn obey(&mut self, message: Message<T>, output: &mut dyn Output<T>) -> Result<bool, TaskError> {
        match message {
            Message::Completed(checkpoint) => output.control(&mut ChainEvent::Completed(checkpoint))?,
            Message::Aborted(checkpoint) => output.control(&mut ChainEvent::Aborted(checkpoint))?,
            _ if self.shared.closing.load(Ordering::Acquire) => {}
            Message::Batch { mut records, credit } => {
                self.write(&mut records, output)?;
                self.credit.give(u32::from(credit));
                let _ = self.written.send(records);
            }
            Message::Snapshot { checkpoint, kind, finished, part } => {
                let mut writer = match finished {
                    true => SnapshotWriter::of_finished(checkpoint, kind),
                    false => SnapshotWriter::new(checkpoint, kind),
                };
                output.control(&mut ChainEvent::Snapshot(&mut writer))?;
                let _ = part.send(writer);
                self.shared.room.signal().wake();
            }
            Message::Finish => output.finish()?,
            Message::End => {
                output.control(&mut ChainEvent::End)?;
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Writes a batch in slices. When the task has ended, the rest is dropped.
    fn write(&mut self, records: &mut Vec<T>, output: &mut dyn Output<T>) -> Result<(), TaskError> {
        while !records.is_empty() && !self.shared.closing.load(Ordering::Acquire) {
            let count = records.len().min(self.pace.records());
            let mut rest = records.split_off(count);
            self.taken += count as u64;
            self.credit.set_limit(self.taken + self.window.per_channel());
            let slice = Slice::begin(Instant::now(), true);
            output.push(records)?;
            let took = slice.end().took;
            self.pace.measured(count, took);
            self.window.spent(took.cost());
            self.window.processed(count);
            records.append(&mut rest);
        }
        records.clear();
        self.credit.set_limit(self.taken + self.window.per_channel());
        Ok(())
    }

    fn next(&self, clock: &TaskClock) -> Next<T> {
        let wait = || self.messages.recv().map_or(Next::End, Next::Message);
        loop {
            if self.shared.closing.load(Ordering::Acquire) {
                return wait();
            }
            if let Some(now_ms) = clock.take_due() {
                return Next::Time(now_ms);
            }
            let Some(due) = clock.due() else { return wait() };
            let left = u64::try_from(due.saturating_sub(clock.now_ms())).unwrap_or_default();
            match self.messages.recv_timeout(Duration::from_millis(left)) {
                Ok(message) => return Next::Message(message),
                Err(RecvTimeoutError::Disconnected) => return Next::End,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::ThreadId;

    use perennial_exchange::Signal;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(120);

    /// Each number, and which thread has written it.
    type Written = Arc<Mutex<Vec<(u64, ThreadId)>>>;

    /// Waits for multiples of ten, and takes other numbers at once.
    struct Tens(Written);

    impl Tens {
        fn write(&self, numbers: impl Iterator<Item = u64>) {
            let here = std::thread::current().id();
            self.0.lock().unwrap().extend(numbers.map(|number| (number, here)));
        }
    }

    impl Output<u64> for Tens {
        fn push(&mut self, batch: &mut Vec<u64>) -> Result<(), TaskError> {
            self.write(batch.drain(..));
            Ok(())
        }

        fn try_push(&mut self, batch: &mut Vec<u64>) -> Result<(), TaskError> {
            let at_once = batch.iter().take_while(|number| !number.is_multiple_of(10)).count();
            self.write(batch.drain(..at_once));
            Ok(())
        }

        fn control(&mut self, _: &mut ChainEvent<'_>) -> Result<(), TaskError> {
            Ok(())
        }

        fn finish(&mut self) -> Result<(), TaskError> {
            Ok(())
        }
    }

    #[test]
    fn the_task_writes_what_waits_for_nobody_and_the_thread_the_rest_in_order() {
        let (written, room) = (Written::default(), Arc::new(Room::new(Arc::new(Signal::default()))));
        let sink = Box::new(Tens(Arc::clone(&written)));
        let (thread, mut output) = ChainThread::start("tens", room, Arc::default(), move |_| Ok(sink)).unwrap();
        let here = std::thread::current().id();
        let until = Instant::now() + PATIENCE;
        let mut next = 0;
        while written.lock().unwrap().iter().filter(|(_, by)| *by == here).count() < 1000 {
            assert!(Instant::now() < until, "the thread always had something to do");
            output.push(&mut (next..next + 5).collect()).unwrap();
            next += 5;
        }
        output.finish().unwrap();
        output.control(&mut ChainEvent::End).unwrap();
        while !thread.has_ended().unwrap() {
            assert!(Instant::now() < until);
            std::thread::yield_now();
        }
        let written = written.lock().unwrap();
        assert!(written.iter().map(|(number, _)| *number).eq(0..next));
        assert!(written.iter().all(|(number, by)| !number.is_multiple_of(10) || *by != here));
    }
}
