//! Work beside a task: each piece has a thread of its own, so no store waits for the work of another store.

use std::any::Any;
use std::io;
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

/// Work on fewer entries is done at once: a thread would take longer to start.
pub(crate) const ASIDE_MIN: usize = 1 << 12;

/// Results lose their type on the way, so that threads and channels are compiled once and not for each type of state.
type Outcome = Box<dyn Any + Send>;

/// The result of some work, which may still be under way. If it is dropped, the thread drops the result.
pub(crate) struct Background<T> {
    coming: Receiver<std::thread::Result<Outcome>>,
    result: PhantomData<fn() -> T>,
}

/// How long a task waits for work beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Patience {
    /// Not at all.
    None,
    /// The result is needed soon. Many short waits slow the task down, where a single long wait would stop it.
    Moment,
    /// The task cannot go on without the result.
    Endless,
}

const MOMENT: Duration = Duration::from_millis(3);

impl<T: Send + 'static> Background<T> {
    /// Begins work on so many entries.
    pub(crate) fn start(entries: usize, work: impl FnOnce() -> T + Send + 'static) -> io::Result<Self> {
        Ok(Self { coming: start(entries, Box::new(move || Box::new(work())))?, result: PhantomData })
    }

    /// The result, once. A panic of the work goes on in the caller, because it comes from the job's own types.
    pub(crate) fn take(&self, patience: Patience) -> Option<T> {
        take(&self.coming, patience)?.downcast().ok().map(|result| *result)
    }
}

fn start(
    entries: usize,
    work: Box<dyn FnOnce() -> Outcome + Send>,
) -> io::Result<Receiver<std::thread::Result<Outcome>>> {
    let (done, coming) = sync_channel(1);
    let work = move || drop(done.send(catch_unwind(AssertUnwindSafe(work))));
    match entries < ASIDE_MIN {
        true => work(),
        false => drop(std::thread::Builder::new().name("state".to_owned()).spawn(work)?),
    }
    Ok(coming)
}

fn take(coming: &Receiver<std::thread::Result<Outcome>>, patience: Patience) -> Option<Outcome> {
    let outcome = match patience {
        Patience::None => coming.try_recv().ok(),
        Patience::Moment => coming.recv_timeout(MOMENT).ok(),
        Patience::Endless => coming.recv().ok(),
    };
    outcome.map(|outcome| outcome.unwrap_or_else(|panic| resume_unwind(panic)))
}

/// Frees so many entries beside the task. Without a thread they are freed here.
pub(crate) fn drop_aside(entries: usize, value: impl Send + 'static) {
    drop(Background::start(entries, move || drop(value)));
}
