//! How long connectors wait for servers in trouble.

use std::error::Error;
use std::thread;
use std::time::Duration;

use perennial::RuntimeContext;
use perennial_types::error_chain;

/// Waits between attempts. A server is restarted, or has a successor, in this time.
pub(crate) const PAUSES: [Duration; 7] = [
    Duration::from_millis(100),
    Duration::from_millis(300),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(15),
];

/// How long it takes to notice that the task has ended.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// Waits before the next attempt, and says in the log what for. False when the task has ended: what it has not written is written by the next
/// attempt, and would replace newer rows if it came later.
pub(crate) fn wait(
    pause: Duration,
    server: &str,
    problem: &(dyn Error + 'static),
    task: Option<&RuntimeContext>,
) -> bool {
    let text = error_chain(problem);
    tracing::warn!("retrying {server} in {} ms after this error: {text}", pause.as_millis());
    let has_ended = || task.is_some_and(RuntimeContext::has_ended);
    let mut left = pause;
    while !left.is_zero() && !has_ended() {
        let step = left.min(LOOK_AGAIN);
        thread::sleep(step);
        left -= step;
    }
    !has_ended()
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::{Arc, Mutex};

    use perennial::{Sink, StreamExecutionEnvironment, UserError};

    use super::*;

    /// Keeps what it was opened with.
    struct Keeps(Arc<Mutex<Option<RuntimeContext>>>);

    impl Sink<u64> for Keeps {
        fn open(&mut self, context: &RuntimeContext) -> Result<(), UserError> {
            *self.0.lock().unwrap() = Some(context.clone());
            Ok(())
        }

        fn write(&mut self, _: &mut Vec<u64>) -> Result<(), UserError> {
            assert!(self.0.lock().unwrap().as_ref().is_some_and(|context| !context.has_ended()));
            Ok(())
        }
    }

    #[test]
    fn nothing_is_tried_again_for_a_task_that_has_ended() {
        let (env, kept) = (StreamExecutionEnvironment::local(), Arc::<Mutex<Option<RuntimeContext>>>::default());
        let context = Arc::clone(&kept);
        env.set_parallelism(1);
        env.from_collection([1_u64]).sink_to(move |_| Keeps(Arc::clone(&context)));
        env.execute("keeps").unwrap();
        let (problem, task) = (io::Error::other("gone"), kept.lock().unwrap().take());
        assert!(wait(Duration::ZERO, "the server", &problem, None));
        assert!(!wait(Duration::from_secs(3600), "the server", &problem, task.as_ref()));
    }
}
