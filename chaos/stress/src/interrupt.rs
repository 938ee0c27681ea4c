//! Ctrl-C and SIGTERM end a run at its next step, so that what it has mounted and started is taken down.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::runtime::{Builder, Runtime};

/// Records these signals instead of dying of them. The returned runtime receives them.
pub(crate) fn listen() -> Result<Runtime> {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    runtime.block_on(async { perennial_chaos::listen() })?;
    Ok(runtime)
}

/// An error after such a signal.
pub(crate) fn check() -> Result<()> {
    ensure!(!perennial_chaos::is_interrupted(), "interrupted");
    Ok(())
}

/// [`perennial_tests::wait_for`] that ends at once after such a signal.
pub(crate) fn wait_for<T>(what: &str, limit: Duration, mut condition: impl FnMut() -> Result<T>) -> Result<T> {
    perennial_tests::wait_for(what, limit, || match check() {
        Ok(()) => condition().map(Ok),
        Err(interrupted) => Ok(Err(interrupted)),
    })?
}
