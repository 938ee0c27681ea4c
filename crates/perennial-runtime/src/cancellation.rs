//! Cancels a task in the middle of a batch.
//!
//! Slices are sized by what records have cost so far. When a function suddenly becomes slow, a slice of thousands of records can take
//! minutes. So operators [`check`] before each call of the job's code, and a cancelled task unwinds from there.

use std::cell::RefCell;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

/// Tasks of this process that were cancelled and still run. While it is 0, a check is one load and one branch.
static CANCELLING: AtomicUsize = AtomicUsize::new(0);

/// The quickest loops check once for so many records. A check for each makes a `map` of numbers half as slow again.
pub(crate) const GROUP: usize = 4;

thread_local! {
    /// Of the task that this thread is polling.
    static CURRENT: RefCell<Option<Arc<Cancellation>>> = const { RefCell::new(None) };
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    /// Counted in [`CANCELLING`].
    Cancelling,
    Ended,
}

/// Whether a task was asked to stop.
#[derive(Debug, Default)]
pub(crate) struct Cancellation {
    is_requested: AtomicBool,
    phase: Mutex<Phase>,
}

/// The payload with which a cancelled task unwinds.
struct Interrupted;

impl Cancellation {
    /// Asks the task to stop. Its thread has to be woken afterwards.
    pub(crate) fn request(&self) {
        self.is_requested.store(true, Ordering::Relaxed);
        let mut phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        if *phase == Phase::Running {
            *phase = Phase::Cancelling;
            CANCELLING.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }

    /// The task runs no more, so other tasks of the process need not look whether they are meant.
    pub(crate) fn ended(&self) {
        let mut phase = self.phase.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *phase, Phase::Ended) == Phase::Cancelling {
            CANCELLING.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Runs `work`, unless the cancellation interrupts it. Other panics pass.
    pub(crate) fn interruptible<R>(self: Arc<Self>, work: impl FnOnce() -> R) -> Option<R> {
        CURRENT.set(Some(self));
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
        CURRENT.set(None);
        match result {
            Ok(result) => Some(result),
            Err(payload) if payload.is::<Interrupted>() => None,
            Err(payload) => std::panic::resume_unwind(payload),
        }
    }
}

impl Drop for Cancellation {
    fn drop(&mut self) {
        self.ended();
    }
}

/// Unwinds if the current task was cancelled. An error in place of unwinding would keep loops over a batch from
/// knowing their length.
#[inline(always)]
pub(crate) fn check() {
    if CANCELLING.load(Ordering::Relaxed) != 0 {
        interrupt();
    }
}

/// Whether this thread is polling a task that was cancelled.
pub(crate) fn is_current_cancelled() -> bool {
    CURRENT.with_borrow(|current| current.as_ref().is_some_and(|task| task.is_requested()))
}

#[cold]
#[inline(never)]
fn interrupt() {
    if cfg!(panic = "unwind") && is_current_cancelled() {
        std::panic::resume_unwind(Box::new(Interrupted));
    }
}
