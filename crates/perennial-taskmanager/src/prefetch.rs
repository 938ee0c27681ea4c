//! Downloads the programs of running jobs in advance, so that a job which moves here does not wait for its program.

use std::time::Duration;

use perennial_rpc::taskmanager::Program;
use perennial_types::error_chain;
use tokio::sync::watch;
use tracing::info;

use crate::artifacts::ArtifactCache;

/// Time before a failed download is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// What to download, and from where.
#[derive(Debug, Clone, Default)]
pub(crate) struct Wanted {
    pub(crate) programs: Vec<Program>,
    pub(crate) jobmanagers: Vec<String>,
}

/// Keeps the wanted programs in the cache. Downloads one at a time, and ends with the sender.
pub(crate) async fn run(cache: ArtifactCache, mut wanted: watch::Receiver<Wanted>) {
    // The cache evicts no artifact that is held.
    let mut held = Vec::new();
    loop {
        let Wanted { programs, jobmanagers } = wanted.borrow_and_update().clone();
        let previous = std::mem::take(&mut held);
        for Program { artifact, size } in &programs {
            match cache.get(*artifact, *size, &jobmanagers).await {
                Ok(program) => held.push(program),
                Err(error) => info!(error = error_chain(&error), "a job's program was not downloaded in advance"),
            }
        }
        drop(previous);
        tokio::select! {
            changed = wanted.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(RETRY_INTERVAL), if held.len() < programs.len() => {}
        }
    }
}
