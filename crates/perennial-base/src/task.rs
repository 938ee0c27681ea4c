//! Futures behind one type.
//!
//! The compiler makes tokio's code for a task anew for each type of future, twice: once for each of its schedulers. It also
//! compiles the body of an `async fn` where the future is polled and not where it is written. A box ends both: crates return
//! boxed futures from what others call, and tasks are started by these functions.

use std::pin::Pin;

use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle, JoinSet};

/// A future of which only the output is known.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Hides what is known of a future, for a set of tasks.
pub fn boxed<'a, T>(future: impl Future<Output = T> + Send + 'a) -> BoxFuture<'a, T> {
    Box::pin(future)
}

/// Starts a task, as `tokio::spawn` does.
#[expect(clippy::disallowed_methods, reason = "this is what stands in for it")]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(boxed(task))
}

/// Waits for something on a thread of its own, for code that blocks and may be inside the runtime that does the work.
pub fn wait<T: Send>(runtime: &Handle, work: impl Future<Output = T> + Send) -> std::thread::Result<T> {
    std::thread::scope(|scope| scope.spawn(|| runtime.block_on(boxed(work))).join())
}

/// Runs code that may block on a thread for that, as `tokio::task::spawn_blocking` does.
#[expect(clippy::disallowed_methods, reason = "this is what stands in for it")]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work)
}

/// The output of the next task that ends; `None` if the set is empty. A task's panic continues in the caller, and aborted tasks are
/// skipped. Cancel-safe.
pub async fn next_output<T: 'static>(tasks: &mut JoinSet<T>) -> Option<T> {
    loop {
        match tasks.join_next().await?.map_err(JoinError::try_into_panic) {
            Ok(output) => return Some(output),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_aborted)) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_reaches_the_owner_of_the_set_and_an_abort_does_not() {
        let owner = spawn(async {
            let mut tasks = JoinSet::new();
            tasks.spawn(boxed(std::future::pending::<()>())).abort();
            assert_eq!(next_output(&mut tasks).await, None);
            tasks.spawn(boxed(async { panic!("in the task") }));
            next_output(&mut tasks).await
        });
        assert!(owner.await.unwrap_err().to_string().contains("in the task"));
    }
}
