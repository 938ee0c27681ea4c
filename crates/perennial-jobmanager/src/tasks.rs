//! Runs requests in tasks of their own.

use perennial_rpc::dispatcher::Unavailable;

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
