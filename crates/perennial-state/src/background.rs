//! Work beside a task: each piece has a thread of its own, so no store waits for the work of another store.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

/// Work on fewer entries is done at once: a thread would take longer to start.
pub(crate) const ASIDE_MIN: usize = 1 << 12;

/// The work on entries with so many bytes, as a number of small entries.
pub(crate) fn effort(entries: usize, bytes: u64) -> usize {
    entries.max(usize::try_from(bytes >> 10).unwrap_or(usize::MAX))
}

/// Work beside a task has a third of the task's weight, so the kernel leaves the task a core of its own where it can.
const NICENESS: i32 = 5;

/// Results lose their type on the way, so that threads and channels are compiled once and not for each type of state.
type Outcome = Box<dyn Any + Send>;

/// The result of some work, which may still be under way. If it is dropped, the thread drops the result.
pub(crate) struct Background<T> {
    work: Work,
    result: PhantomData<fn() -> T>,
}

/// A [`Background`] without the type of its result.
struct Work {
    coming: Receiver<std::thread::Result<Outcome>>,
    come: Option<std::thread::Result<Outcome>>,
    is_unwanted: Arc<AtomicBool>,
}

impl Drop for Work {
    fn drop(&mut self) {
        self.is_unwanted.store(true, Ordering::Relaxed);
    }
}

/// How long a task waits for work beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// No longer than this.
    For(Duration),
    /// The task cannot go on without the result.
    Endless,
}

/// The longest wait of a task that can go on.
const MOMENT: Duration = Duration::from_millis(3);

impl Patience {
    pub(crate) const NONE: Self = Self::For(Duration::ZERO);

    /// For a task that needs the result when no room is left. The waits begin when room is `scarce`, and grow as it shrinks. Many short
    /// waits slow a task down, where a single long wait would stop it.
    pub(crate) fn with_room(room: usize, scarce: usize) -> Self {
        Self::For(MOMENT.mul_f64(scarce.saturating_sub(room) as f64 / scarce.max(1) as f64))
    }
}

impl<T: Send + 'static> Background<T> {
    /// Begins work on so many entries.
    pub(crate) fn start(entries: usize, work: impl FnOnce() -> T + Send + 'static) -> io::Result<Self> {
        Self::start_stoppable(entries, |_| work())
    }

    /// The same for long work. Its flag is set when nobody wants the result any more.
    pub(crate) fn start_stoppable(
        entries: usize,
        work: impl FnOnce(&AtomicBool) -> T + Send + 'static,
    ) -> io::Result<Self> {
        let work = Work::start(entries, Box::new(move |is_unwanted| Box::new(work(is_unwanted))))?;
        Ok(Self { work, result: PhantomData })
    }

    /// Waits for the result, and leaves it here.
    pub(crate) fn peek(&mut self, patience: Patience) -> Option<&T> {
        self.work.peek(patience)?.downcast_ref()
    }

    /// Whether [`take`](Self::take) would not wait.
    pub(crate) fn is_finished(&mut self) -> bool {
        self.work.peek(Patience::NONE);
        self.work.come.is_some()
    }

    /// The result, once. A panic of the work goes on in the caller, because it comes from the job's own types.
    pub(crate) fn take(&mut self, patience: Patience) -> Option<T> {
        Some(*self.work.take(patience)?.downcast().ok()?)
    }
}

impl Work {
    fn start(entries: usize, work: Box<dyn FnOnce(&AtomicBool) -> Outcome + Send>) -> io::Result<Self> {
        let is_unwanted = Arc::<AtomicBool>::default();
        let flag = Arc::clone(&is_unwanted);
        let (done, coming) = sync_channel(1);
        let work = move || drop(done.send(catch_unwind(AssertUnwindSafe(|| work(&flag)))));
        match entries < ASIDE_MIN {
            true => work(),
            false => drop(thread().spawn(move || {
                // On Linux this changes one thread.
                _ = rustix::process::nice(NICENESS);
                work();
            })?),
        }
        Ok(Self { coming, come: None, is_unwanted })
    }

    fn peek(&mut self, patience: Patience) -> Option<&Outcome> {
        self.come = self.come.take().or_else(|| receive(&self.coming, patience));
        self.come.as_ref()?.as_ref().ok()
    }

    fn take(&mut self, patience: Patience) -> Option<Outcome> {
        self.peek(patience);
        Some(self.come.take()?.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

/// A thread that works for a store.
pub(crate) fn thread() -> std::thread::Builder {
    std::thread::Builder::new().name("state".to_owned())
}

fn receive<T>(coming: &Receiver<T>, patience: Patience) -> Option<T> {
    match patience {
        Patience::For(Duration::ZERO) => coming.try_recv().ok(),
        Patience::For(time) => coming.recv_timeout(time).ok(),
        Patience::Endless => coming.recv().ok(),
    }
}

/// Frees so many entries beside the task. Without a thread they are freed here.
pub(crate) fn drop_aside(entries: usize, value: impl Send + 'static) {
    drop_boxed(entries, Box::new(value));
}

fn drop_boxed(entries: usize, value: Box<dyn Send>) {
    drop(Background::start(entries, move || drop(value)));
}
