//! Starts background tasks and the tasks of requests.

use std::convert::Infallible;

use perennial_base::{OnError, TaskGroup};
use perennial_rpc::dispatcher::Unavailable;

/// Runs `work` as a task of the group, and drops it when the group stops.
pub(crate) fn spawn_until_stopped(
    tasks: &TaskGroup,
    name: &'static str,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let work = tasks.token().clone().run_until_cancelled_owned(perennial_base::boxed(work));
    tasks.spawn(name, OnError::Report, async move {
        work.await;
        Ok::<(), Infallible>(())
    });
}

/// Runs a request to its end, whether or not somebody still waits for it.
pub(crate) async fn to_the_end<T, E>(work: impl Future<Output = Result<T, E>> + Send + 'static) -> Result<T, E>
where
    T: Send + 'static,
    E: From<Unavailable> + Send + 'static,
{
    match perennial_base::spawn(work).await {
        Ok(result) => result,
        Err(error) => Err(Unavailable::Store { reason: format!("{error} (internal error)") }.into()),
    }
}
