//! Slot threads: one thread per slot, cooperative over the tasks that share the slot.
//!
//! The thread polls its tasks in turn, each for some slices. A task that has run for long then lets the others run for as long. A task that finds no input sends its open batches at
//! once, a busy one as often as that costs little, and at the latest after the buffer timeout. When no task can do anything the thread waits to be woken: by
//! an element that arrives, by credit that comes back, by a command, or by the clock: of a source or of an operator. A task
//! that has taken a snapshot encodes its tables between its batches, a piece per turn; until it is through, all send what they have each turn.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use perennial_exchange::{Cork, Signal};
use perennial_types::{ExecutionAttemptId, ExecutionState};

use crate::builder::TaskBuilder;
use crate::cancellation::Cancellation;
use crate::chain_thread::ChainThread;
use crate::leaving::Leaving;
use crate::mailbox::Mailbox;
use crate::pacing::SLICE;
use crate::panics;
use crate::settings::TaskSettings;
use crate::task::{Checkpointing, Input, Pacer, Polled, Stage, Task};
use crate::upload::{SnapshotOf, Taken, Uploaded};
use crate::valve::Valve;
use crate::{TaskError, VertexFactory};

/// A busy slot sends its open batches after so much time for each of its channels. A batch takes a few microseconds to send.
const FLUSH_PER_CHANNEL: Duration = Duration::from_micros(100);

/// A poll that takes longer could not be cut into slices: single records are slow.
const LONG_POLL: Duration = SLICE.saturating_mul(2);

/// A subtask that is to be built and run.
pub(crate) struct NewTask {
    pub(crate) attempt: ExecutionAttemptId,
    pub(crate) builder: TaskBuilder,
    pub(crate) factory: Arc<dyn VertexFactory>,
    pub(crate) input: Input,
    pub(crate) cancelled: Arc<Cancellation>,
    pub(crate) mailbox: Arc<Mailbox>,
    /// Whether it stays until a checkpoint has all that it has done.
    pub(crate) last_checkpoint: bool,
}

/// An execution changed its state, or its input has ended.
pub(crate) struct TaskEvent {
    pub(crate) attempt: ExecutionAttemptId,
    pub(crate) state: ExecutionState,
    /// Whether it waits for its last checkpoint.
    pub(crate) input_ended: bool,
    /// Why; only with FAILED.
    pub(crate) error: Option<TaskError>,
}

impl TaskEvent {
    fn new(attempt: ExecutionAttemptId, state: ExecutionState, error: Option<TaskError>) -> Self {
        Self { attempt, state, input_ended: false, error }
    }
}

#[derive(Default)]
struct Inbox {
    tasks: Mutex<Vec<NewTask>>,
    closing: AtomicBool,
}

/// A slot thread. Dropped, it takes no more tasks, and ends when those it has do.
pub(crate) struct Slot {
    signal: Arc<Signal>,
    inbox: Arc<Inbox>,
    thread: Option<JoinHandle<()>>,
}

impl Slot {
    /// Starts the thread. States of its tasks, and their snapshots or that there are none, go to `events`.
    pub(crate) fn start<E>(name: &str, settings: TaskSettings, events: Sender<E>) -> std::io::Result<Self>
    where
        E: From<TaskEvent> + From<Taken> + From<Uploaded> + Send + 'static,
    {
        let (mut slot, mut tasks) = Self::without_thread(settings, events);
        slot.thread = Some(std::thread::Builder::new().name(name.to_owned()).spawn(move || tasks.run())?);
        Ok(slot)
    }

    /// A slot whose tasks run when somebody has them take a [`SlotThread::step`].
    pub(crate) fn without_thread<E>(settings: TaskSettings, events: Sender<E>) -> (Self, SlotThread)
    where
        E: From<TaskEvent> + From<Taken> + From<Uploaded> + Send + 'static,
    {
        let signal = Arc::new(Signal::new());
        let inbox = Arc::new(Inbox::default());
        let (cuts, declined) = (events.clone(), events.clone());
        let tasks = SlotThread {
            signal: Arc::clone(&signal),
            inbox: Arc::clone(&inbox),
            tasks: Vec::new(),
            leaving: Vec::new(),
            had_work: false,
            settings,
            // Nobody listens any more: whoever started the slot has gone, and nobody is left to tell.
            tell: Box::new(move |event| drop(events.send(event.into()))),
            tell_cut: Box::new(move |cut| drop(cuts.send(cut.into()))),
            tell_declined: Box::new(move |uploaded| drop(declined.send(uploaded.into()))),
        };
        (Self { signal, inbox, thread: None }, tasks)
    }

    /// Wakes the thread; what its tasks read and write has to be attached to this.
    pub(crate) fn signal(&self) -> &Arc<Signal> {
        &self.signal
    }

    /// Hands a task to the thread.
    pub(crate) fn run(&self, task: NewTask) {
        self.inbox.tasks.lock().unwrap_or_else(PoisonError::into_inner).push(task);
        self.signal.wake();
    }

    /// Waits until all tasks have ended.
    pub(crate) fn join(mut self) {
        self.close();
        if let Some(thread) = self.thread.take() {
            // The thread catches panics of tasks; one of its own has been printed by the hook.
            let _ = thread.join();
        }
    }

    fn close(&self) {
        self.inbox.closing.store(true, Ordering::Release);
        self.signal.wake();
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.close();
    }
}

/// The tasks of a slot, and what its thread does with them.
pub(crate) struct SlotThread {
    signal: Arc<Signal>,
    inbox: Arc<Inbox>,
    tasks: Vec<(ExecutionAttemptId, Task)>,
    leaving: Vec<Leaving>,
    /// Whether a task did something in the last turn.
    had_work: bool,
    settings: TaskSettings,
    tell: Box<dyn Fn(TaskEvent) + Send>,
    tell_cut: Box<dyn Fn(Taken) + Send>,
    tell_declined: Box<dyn Fn(Uploaded) + Send>,
}

impl SlotThread {
    fn run(&mut self) {
        self.signal.attach();
        let mut now = Instant::now();
        let mut flushed = now;
        loop {
            self.signal.clear();
            let closing = self.inbox.closing.load(Ordering::Acquire);
            self.take_new_tasks();
            if closing && self.tasks.is_empty() && self.leaving.is_empty() {
                return;
            }
            // A task that always finds input, for the thread takes long to come back to it, would keep what it emits until its batches are full.
            let sweeping = self.tasks.iter().any(|(_, task)| task.checkpointing.sweeping);
            let channels = self.tasks.iter().map(|(_, task)| task.out_channels).sum();
            let interval = FLUSH_PER_CHANNEL.saturating_mul(channels).min(self.settings.buffer_timeout);
            let must_flush = sweeping || now.saturating_duration_since(flushed) >= interval;
            if must_flush {
                flushed = now;
            }
            let (worked, wake_at) = self.turn(&mut now, must_flush);
            if !worked {
                self.signal.wait(wake_at.map(|time| time.saturating_duration_since(now)));
                now = Instant::now();
            }
        }
    }

    /// Polls each task that is not stalled once, without a thread of the slot's own, and has it send what it emits. Returns whether any
    /// did something.
    pub(crate) fn step(&mut self, is_stalled: &dyn Fn(ExecutionAttemptId) -> bool) -> bool {
        self.signal.clear();
        self.take_new_tasks();
        let stalled = Vec::from_iter(self.tasks.extract_if(.., |(attempt, _)| is_stalled(*attempt)));
        let (worked, _) = self.turn(&mut Instant::now(), true);
        self.tasks.extend(stalled);
        worked
    }

    /// Whether no sink on a thread of its own has anything to do, and no snapshot waits for a sink.
    pub(crate) fn has_idle_sinks(&self) -> bool {
        let is_idle = |task: &Task| task.threads.iter().all(ChainThread::is_idle) && !task.checkpointing.awaits_sinks();
        self.leaving.iter().all(Leaving::is_idle) && self.tasks.iter().all(|(_, task)| is_idle(task))
    }

    /// Polls each task once. Returns whether any did something, and if not, when one wants to be asked again.
    fn turn(&mut self, now: &mut Instant, must_flush: bool) -> (bool, Option<Instant>) {
        let (mut any_worked, mut any_yielded) = (false, false);
        let mut wake_at: Option<Instant> = None;
        let mut i = 0;
        while let Some((attempt, task)) = self.tasks.get_mut(i) {
            let before = *now;
            if self.had_work && task.yields_until.is_some_and(|until| before < until) && !task.cancelled.is_requested()
            {
                any_yielded = true;
                i += 1;
                continue;
            }
            task.meters.turn(before);
            task.presence().turn();
            let result = panics::catch(|| poll_or_cancel(task, before, must_flush));
            task.presence().turn();
            *now = Instant::now();
            let took = now.saturating_duration_since(before);
            task.yields_until = (took > LONG_POLL && !task.clock.stands()).then(|| *now + took);
            task.checkpointing.take_whole().for_each(&self.tell_cut);
            // Before it may be told that the task has finished, which could be taken for an answer.
            for (checkpoint, reason) in task.checkpointing.declined.drain(..) {
                (self.tell_declined)(Uploaded { attempt: *attempt, checkpoint, result: Err(reason) });
            }
            wake_at = wake_at.into_iter().chain(task.watermark_due).min();
            let end = match result {
                Ok(Some(Polled::Worked)) => {
                    any_worked = true;
                    task.meters.worked(*now);
                    i += 1;
                    continue;
                }
                // It has nothing else to do, so it goes on with its snapshot at once.
                Ok(Some(Polled::Idle(_) | Polled::Blocked)) if task.checkpointing.sweeping => {
                    task.meters.busy.stop(*now);
                    any_worked = true;
                    i += 1;
                    continue;
                }
                Ok(Some(Polled::Idle(time))) => {
                    task.meters.busy.discard();
                    wake_at = [wake_at, time].into_iter().flatten().min();
                    i += 1;
                    continue;
                }
                Ok(Some(Polled::Blocked)) => {
                    task.meters.busy.discard();
                    i += 1;
                    continue;
                }
                Ok(Some(Polled::InputEnded)) => {
                    task.meters.busy.discard();
                    any_worked = true;
                    let event = TaskEvent::new(*attempt, ExecutionState::Running, None);
                    (self.tell)(TaskEvent { input_ended: true, ..event });
                    i += 1;
                    continue;
                }
                Ok(Some(Polled::Finished)) => (ExecutionState::Finished, None),
                Ok(None) => (ExecutionState::Canceled, None),
                Err(TaskError::Panic { message }) => {
                    let message = format!("{message}, {}", task.meters.position());
                    (ExecutionState::Failed, Some(TaskError::Panic { message }))
                }
                Err(error) => (ExecutionState::Failed, Some(error)),
            };
            any_worked = true;
            task.meters.busy.stop(*now);
            let attempt = *attempt;
            let (_, task) = self.tasks.remove(i);
            self.end(attempt, task, end);
        }
        any_worked |= self.let_go(*now);
        self.had_work = any_worked;
        (any_worked || any_yielded, self.leaving.iter().map(Leaving::until).chain(wake_at).min())
    }

    /// Drops what is left of a task and says how it ended: a failure at once, else when its sinks have ended their transactions.
    fn end(
        &mut self,
        attempt: ExecutionAttemptId,
        mut task: Task,
        (state, error): (ExecutionState, Option<TaskError>),
    ) {
        task.input.close();
        task.cancelled.ended();
        task.ended.store(true, Ordering::Release);
        let threads = std::mem::take(&mut task.threads);
        let undecided = std::mem::take(&mut task.checkpointing.undecided);
        let dropped = panics::catch(|| {
            let _cork = Cork::begin();
            drop(task);
            Ok(())
        });
        // The user's destructors belong to the task: it failed if they panic, unless it had failed before.
        let event = match (error, dropped) {
            (None, Err(error)) if state == ExecutionState::Finished => {
                TaskEvent::new(attempt, ExecutionState::Failed, Some(error))
            }
            (error, _) => TaskEvent::new(attempt, state, error),
        };
        if event.state == ExecutionState::Failed {
            (self.tell)(event);
            self.leaving.push(Leaving::failed(threads, undecided));
        } else {
            self.leaving.push(Leaving::told_later(event, threads));
        }
    }

    /// Forgets tasks whose sinks have ended, or have had the time for it. Returns whether there was any.
    fn let_go(&mut self, now: Instant) -> bool {
        self.leaving.iter_mut().for_each(Leaving::listen);
        let gone: Vec<Leaving> = self.leaving.extract_if(.., |leaving| leaving.is_gone(now)).collect();
        let any = !gone.is_empty();
        gone.into_iter().filter_map(|leaving| leaving.event).for_each(&self.tell);
        any
    }

    fn take_new_tasks(&mut self) {
        let new = std::mem::take(&mut *self.inbox.tasks.lock().unwrap_or_else(PoisonError::into_inner));
        for NewTask { attempt, mut builder, factory, input, cancelled, mailbox, last_checkpoint } in new {
            (self.tell)(TaskEvent::new(attempt, ExecutionState::Initializing, None));
            if builder.has_nothing_to_do() {
                input.close();
                cancelled.ended();
                builder.end_outputs();
                (self.tell)(TaskEvent::new(attempt, ExecutionState::Running, None));
                (self.tell)(TaskEvent::new(attempt, ExecutionState::Finished, None));
                continue;
            }
            let vertex_name = builder.context.vertex_name.clone();
            let (meters, clock, out_channels) = (builder.meters(), builder.clock(), builder.out_channels());
            let (room, held, ended) = (Arc::clone(builder.room()), builder.held(), builder.ended());
            let mut checkpointing =
                Checkpointing::new(SnapshotOf::new(&builder.context), mailbox, &input, self.settings.incremental);
            checkpointing.is_backfilling = builder.context.is_backfill();
            let (pacer, paused) = (Pacer::new(input.channels()), builder.paused());
            let valve = Valve::new(input.channels()).with_origins(factory.watermark_origins(), input.producers());
            let batch_limit = builder.batch_limit();
            let stage = if builder.was_finished() { Stage::Finished } else { Stage::Working };
            checkpointing.presence().turn();
            let built = panics::catch(|| {
                let head = factory.build(&mut builder)?;
                let (writers, threads) = builder.into_parts()?;
                Ok((head, writers, threads))
            });
            checkpointing.presence().turn();
            match built {
                Ok((head, writers, threads)) => {
                    let unflushed = false;
                    meters.start();
                    let task = Task {
                        vertex_name,
                        head,
                        input,
                        writers,
                        out_channels,
                        batch_limit,
                        next_maintenance: None,
                        threads,
                        room,
                        held,
                        paused,
                        meters,
                        clock,
                        valve,
                        cancelled,
                        ended,
                        stage,
                        input_was_read: false,
                        source_ended: false,
                        end_is_told: false,
                        last_checkpoint,
                        unflushed,
                        watermark_due: None,
                        pacer,
                        is_unfinished: false,
                        reads_owed: 0,
                        batch: None,
                        next_time: None,
                        yields_until: None,
                        checkpointing,
                    };
                    (self.tell)(TaskEvent::new(attempt, ExecutionState::Running, None));
                    self.tasks.push((attempt, task));
                }
                Err(error) => {
                    input.close();
                    cancelled.ended();
                    ended.store(true, Ordering::Release);
                    (self.tell)(TaskEvent::new(attempt, ExecutionState::Failed, Some(error)));
                }
            }
        }
    }
}

/// Polls a task and has it send what it emits. `None` when it is cancelled.
fn poll_or_cancel(task: &mut Task, now: Instant, must_flush: bool) -> Result<Option<Polled>, TaskError> {
    let _cork = Cork::begin();
    let cancellation = Arc::clone(&task.cancelled);
    let polled = if cancellation.is_requested() { None } else { cancellation.interruptible(|| task.poll(now)) };
    let Some(polled) = polled.transpose()? else { return task.obey_last().map(|()| None) };
    task.checkpointing.poll_flushes()?;
    // After a long poll the task yields, and its output must not wait for that.
    if must_flush || matches!(polled, Polled::Idle(_) | Polled::Blocked) || task.pacer.last_slice() > LONG_POLL {
        task.flush()?;
    }
    Ok(Some(polled))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use perennial_exchange::{ChannelKey, Network, Peer, Room};
    use perennial_types::JobId;

    use super::*;

    #[test]
    fn a_task_names_the_peer_that_its_channel_cannot_reach() {
        let [own, silent] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let network =
            Network::start(own, JobId::random(), "a".to_owned(), 2, None, Duration::from_millis(100)).unwrap();
        let peer = Peer { name: "b".to_owned(), address: silent.local_addr().unwrap().to_string() };
        let room = Arc::new(Room::new(Arc::default()));
        let key = ChannelKey { edge: 0, producer: (0, 0), consumer: (0, 0) };
        let _sender = network.open(&peer, &key, Arc::clone(&room)).unwrap();
        let deadline = Instant::now() + Duration::from_secs(60);
        while room.failure().is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(10));
        }
        let error = TaskError::from(room.failure().unwrap().clone());
        assert!(matches!(&error, TaskError::Unreachable { taskmanager, .. } if taskmanager.0 == "b"), "{error:?}");
        assert_eq!(error.to_string(), room.failure().unwrap().to_string());
    }
}
