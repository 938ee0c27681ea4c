//! What a producer and its thread share.

use std::fmt;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use super::accumulator::{self, Accumulator, Work};
use super::broker::Answer;
use super::delivery::{Batch, Delivery};
use super::gate::Gate;
use super::{PreparedTransaction, ProducerOptions, SendError};
use crate::Error;
use crate::records::NewRecord;

/// Hears of the end of a flush.
#[derive(Debug)]
pub(super) struct Flushed {
    // First: whoever is woken finds the answer, or that none will come.
    pub(super) answer: SyncSender<Option<PreparedTransaction>>,
    _wake: Wake,
}

impl Flushed {
    pub(super) fn new(answer: SyncSender<Option<PreparedTransaction>>, wake: impl Fn() + Send + 'static) -> Self {
        Self { answer, _wake: Wake(Box::new(wake)) }
    }
}

/// Wakes somebody when it is dropped.
struct Wake(Box<dyn Fn() + Send>);

impl Drop for Wake {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl fmt::Debug for Wake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Wake")
    }
}

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) gate: OnceLock<Gate>,
    state: Mutex<State>,
    /// Wakes the thread.
    news: Condvar,
    /// Wakes who waits for room.
    room: Condvar,
}

#[derive(Debug)]
struct State {
    /// Records that wait for the producer's thread, or the reason why it has ended.
    records: Result<Accumulator<Flushed>, Arc<Error>>,
    /// What brokers have said since the thread has looked.
    answers: Vec<Answer>,
    /// Whether the thread must send nothing more.
    is_abandoned: bool,
}

/// What the producer's thread does next.
pub(super) enum Next {
    /// Take over what brokers say.
    Answers(Vec<Answer>),
    /// Something for the records, or nothing but to look again what can be sent.
    Work(Work<Flushed>),
}

impl Shared {
    pub(super) fn new(options: ProducerOptions) -> Self {
        let state = State { records: Ok(Accumulator::new(options)), answers: Vec::new(), is_abandoned: false };
        Self { gate: OnceLock::new(), state: Mutex::new(state), news: Condvar::new(), room: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Why the thread has ended, if a failure has ended it.
    pub(super) fn failure(&self) -> Option<Arc<Error>> {
        self.state().records.as_ref().err().cloned()
    }

    pub(super) fn intake(&self) -> Intake<'_> {
        Intake { state: self.state(), news: News { of: &self.news, are_there: false } }
    }

    /// Drops `flushed` if the thread has ended.
    pub(super) fn flush(&self, flushed: Flushed, next: Option<Arc<str>>) {
        if let Ok(accumulator) = self.state().records.as_mut() {
            accumulator.flush(flushed, next);
        }
        self.news.notify_one();
    }

    pub(super) fn close(&self) {
        if let Ok(accumulator) = self.state().records.as_mut() {
            accumulator.close();
        }
        self.news.notify_one();
    }

    pub(super) fn abandon(&self) {
        self.state().is_abandoned = true;
        self.news.notify_one();
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.state().is_abandoned
    }

    /// Tells the producer's thread what a broker says.
    pub(super) fn answer(&self, answer: Answer) {
        self.leave(answer);
        self.news.notify_one();
    }

    /// Leaves an answer for the producer's thread, without waking it.
    pub(super) fn leave(&self, answer: Answer) {
        self.state().answers.push(answer);
    }

    /// Waits for the next thing to do.
    pub(super) fn next(&self, delivery: &Delivery) -> Next {
        let mut state = self.state();
        loop {
            let State { records, answers, is_abandoned: false } = &mut *state else { return Next::Work(Work::Stop) };
            if !answers.is_empty() {
                return Next::Answers(std::mem::take(answers));
            }
            let Ok(accumulator) = records else { return Next::Work(Work::Stop) };
            let now = Instant::now();
            let until = match accumulator.next(now, delivery) {
                Work::Wait(until) => until.into_iter().chain(delivery.retry_at()).min(),
                work => return Next::Work(work),
            };
            state = match until {
                None => self.news.wait(state).unwrap_or_else(PoisonError::into_inner),
                Some(until) if until <= now => return Next::Work(Work::Wait(None)),
                Some(until) => self.news.wait_timeout(state, until - now).unwrap_or_else(PoisonError::into_inner).0,
            };
        }
    }

    pub(super) fn know(&self, topic: Arc<str>, partitions: usize) {
        if let Ok(accumulator) = self.state().records.as_mut() {
            accumulator.know(topic, partitions);
        }
        self.room.notify_all();
    }

    pub(super) fn limit(&self, topic: &str, bytes_max: usize) {
        if let Ok(accumulator) = self.state().records.as_mut() {
            accumulator.limit(topic, bytes_max);
        }
    }

    /// Frees what an acknowledged batch had reserved.
    pub(super) fn release(&self, Batch { place, bytes, reserved, .. }: Batch) {
        let memory = bytes.try_into_mut().map(Vec::from).unwrap_or_default();
        if self.state().records.as_mut().is_ok_and(|accumulator| accumulator.release(&place, reserved, memory)) {
            self.room.notify_all();
        }
    }

    /// Waits until there is room again, at most for this time.
    pub(super) fn wait_for_room(&self, timeout: Duration) {
        drop(self.room.wait_timeout(self.state(), timeout));
    }

    /// Ends all work. Whoever waits for a flush is told.
    pub(super) fn fail(&self, error: Error) {
        self.state().records = Err(Arc::new(error));
        self.room.notify_all();
    }
}

/// Takes records while the producer's thread waits, which costs less than to stop it for each of them.
#[derive(Debug)]
pub struct Intake<'p> {
    // First, or the thread would wake up to wait for the lock.
    state: MutexGuard<'p, State>,
    news: News<'p>,
}

/// Wakes the producer's thread at the end if it has to hear of what was taken.
#[derive(Debug)]
struct News<'p> {
    of: &'p Condvar,
    are_there: bool,
}

impl Intake<'_> {
    /// Takes records of one topic, or says at once why not.
    pub fn topic(&mut self, topic: &str) -> Result<TopicIntake<'_>, SendError> {
        let accumulator = self.state.records.as_mut().map_err(|error| SendError::Failed(error.clone()))?;
        let topic = accumulator.topic(topic);
        self.news.are_there |= topic.is_none();
        Ok(TopicIntake { topic: topic.ok_or(SendError::Full)?, is_news: &mut self.news.are_there })
    }
}

/// Takes records of one topic.
#[derive(Debug)]
pub struct TopicIntake<'i> {
    topic: accumulator::TopicIntake<'i>,
    is_news: &'i mut bool,
}

impl TopicIntake<'_> {
    /// Takes a record, or says at once why not. Without a partition, the key decides as in Kafka's own client.
    #[inline(always)]
    pub fn send(&mut self, partition: Option<u32>, record: &NewRecord<'_>) -> Result<(), SendError> {
        let taken = self.topic.append(partition, record, Instant::now);
        *self.is_news |= matches!(taken, Ok(true) | Err(SendError::Full));
        taken.map(|_| ())
    }
}

impl Drop for News<'_> {
    fn drop(&mut self) {
        if self.are_there {
            self.of.notify_one();
        }
    }
}
